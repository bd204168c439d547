//! The header that says from where a record was copied.

use tiebeam_topics::Offset;
use tiebeam_topics::batch::{Header, Record};

/// The header that a Kafka bridge appends to each record that it copies.
///
/// Its value is `CLUSTER/TOPIC/PARTITION/OFFSET/GENERATION`. The generation is a hexadecimal number that changes when
/// the offsets begin again, so two records with equal values are copies of the same one.
pub const SOURCE_HEADER: &str = "tiebeam-source";

/// Follows the [`SOURCE_HEADER`] of a dead letter that was sent again. It may have overtaken earlier records, so it says
/// nothing about the bridge's position.
pub(crate) const REDRIVEN_HEADER: &str = "tiebeam-redriven";

/// The value of a [`SOURCE_HEADER`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Provenance<'a> {
    pub(crate) cluster: &'a str,
    pub(crate) topic: &'a str,
    pub(crate) partition: u32,
    pub(crate) offset: Offset,
    pub(crate) generation: u64,
}

impl<'a> Provenance<'a> {
    /// Returns the places from which `record` was copied, the latest first.
    pub(crate) fn of(record: &'a Record) -> impl Iterator<Item = Self> {
        let headers = record.headers.iter().rev().filter(|header| header.key == SOURCE_HEADER);
        headers.filter_map(|header| Self::parse(header.value.as_deref()?))
    }

    /// Returns where `record` was stored in `topic` of `cluster`, if it was copied from there.
    pub(crate) fn within(record: &'a Record, cluster: &str, topic: &str) -> Option<Self> {
        Self::of(record).find(|from| from.cluster == cluster && from.topic == topic)
    }

    pub(crate) fn to_header(self) -> Header {
        let Self { cluster, topic, partition, offset, generation } = self;
        let value = format!("{cluster}/{topic}/{partition}/{offset}/{generation:x}");
        Header { key: SOURCE_HEADER.to_owned(), value: Some(value.into()) }
    }

    fn parse(value: &'a [u8]) -> Option<Self> {
        // Only the cluster's id may contain a slash.
        let mut parts = std::str::from_utf8(value).ok()?.rsplitn(5, '/');
        let generation = u64::from_str_radix(parts.next()?, 16).ok()?;
        let offset = Offset::new(parts.next()?.parse().ok()?)?;
        let partition = parts.next()?.parse().ok()?;
        let topic = parts.next()?;
        let cluster = parts.next()?;
        Some(Self { cluster, topic, partition, offset, generation })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored with records, and read by the bridges of other clusters.
    #[test]
    fn header_is_golden_and_others_of_its_name_are_ignored() {
        let offset = Offset::ZERO.advance(17);
        let from = Provenance { cluster: "eu/1", topic: "orders", partition: 2, offset, generation: 255 };
        let record = Record::new("tea").with_header("tiebeam-source", "eu/1/orders/2/17/ff");
        assert_eq!(record.headers, [from.to_header()]);
        let record = record.with_header(SOURCE_HEADER, "orders/2/17/ff").with_header(SOURCE_HEADER, vec![0xff]);
        assert_eq!(Provenance::of(&record).collect::<Vec<_>>(), [from]);
        assert_eq!(Provenance::within(&record, "eu/1", "orders"), Some(from));
        assert_eq!(Provenance::within(&record, "eu/1", "replies"), None);
    }
}
