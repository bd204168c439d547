//! Lets a dead letter remember the incarnation of its source, which may be deleted before the redrive.
//!
//! An [`ItemId`](super::ItemId) in the record wouldn't do: a route has sent the record under a key that names its place.

use tiebeam_wire::checksum::crc32c;

use super::content_checksums;
use crate::batch::{Header, Record};

/// The header that holds `INCARNATION.CHECKSUM`. The checksum covers the record's place and content, so the header
/// counts for no copy of the record.
const HEADER: &str = "tiebeam-incarnation";

/// Returns the incarnation that first stored a record of `partition` of `topic`, if its dead letter has noted that.
#[must_use]
pub fn noted(topic: &str, partition: u32, record: &Record) -> Option<u64> {
    let header = str::from_utf8(record.header(HEADER)?).ok()?;
    let incarnation = header.split_once('.')?.0.parse().ok()?;
    (header == header_for(incarnation, topic, partition, record)).then_some(incarnation)
}

/// Writes `incarnation` into a record that was read from `partition` of `topic`.
pub(crate) fn note(incarnation: u64, topic: &str, partition: u32, record: &mut Record) {
    let value = Some(header_for(incarnation, topic, partition, record).into());
    record.headers.retain(|header| header.key != HEADER);
    record.headers.push(Header { key: HEADER.to_owned(), value });
}

/// Removes the header if it names the `present` incarnation, so that a redriven record is as it was.
pub(crate) fn remove_if_present(present: u64, record: &mut Record) {
    let prefix = format!("{present}.");
    let is_present = |header: &Header| header.value.as_ref().is_some_and(|value| value.starts_with(prefix.as_bytes()));
    record.headers.retain(|header| header.key != HEADER || !is_present(header));
}

fn header_for(incarnation: u64, topic: &str, partition: u32, record: &Record) -> String {
    let place = [incarnation, partition.into(), record.offset.get(), record.timestamp_ms.cast_unsigned()];
    let place = place.map(u64::to_be_bytes);
    let checksum = crc32c(&[place.as_flattened(), &content_checksums(record), topic.as_bytes()].concat());
    format!("{incarnation}.{checksum:08x}")
}
