//! The format of a dead letter: the record that failed, with headers about the failure.

use super::delivery::Delivery;
use crate::batch::{self, Header, Record};
use crate::catalog::{PartitionMeta, TopicEntry, TopicError};
use crate::item::incarnation;
use crate::{Cursor, Offset, Position, ReadError, ReadOptions, Topics};

/// Names the topic in which the record failed.
pub const ORIGIN_TOPIC_HEADER: &str = batch::ORIGIN_TOPIC_HEADER;
/// Names the partition in which the record failed.
pub const ORIGIN_PARTITION_HEADER: &str = "tiebeam-origin-partition";
/// The offset at which the record failed.
pub const ORIGIN_OFFSET_HEADER: &str = "tiebeam-origin-offset";
/// The group that could not handle the record.
pub const GROUP_HEADER: &str = "tiebeam-group";
/// The error of the last attempt, cut after 1,024 bytes.
pub const ERROR_HEADER: &str = "tiebeam-error";
/// How many attempts there were.
pub const ATTEMPTS_HEADER: &str = "tiebeam-attempts";
/// Present if the record would be too large with these headers. Only the original record has the value then.
pub const VALUE_OMITTED_HEADER: &str = "tiebeam-value-omitted";

/// The timestamp of the record, since the letter has its own. It also tells the record from another one at its
/// offset, after its topic has begun again. Letters of earlier releases may lack it.
const ORIGIN_TIMESTAMP_HEADER: &str = "tiebeam-origin-timestamp";

/// Most bytes of an error in a header.
const ERROR_BYTES_MAX: usize = 1_024;

/// Most bytes that the headers of a letter add to its record.
pub(super) const HEADERS_BYTES_MAX: usize = 4 * 1024;

/// The topic that gets the records which `group` could not handle.
#[must_use]
pub fn dead_letter_topic(topic: &str, group: &str) -> String {
    // Only the topics of events may have colons in their names.
    format!("{}.{group}.dead-letter", topic.replace(':', "-"))
}

/// Makes the letter about a record. It has no timestamp, so that retention counts from its publication.
pub(super) fn letter(topic: &str, group: &str, failed: &Delivery, error: &str, headers_max: u32) -> Record {
    let about = [
        (ORIGIN_TOPIC_HEADER, topic.to_owned()),
        (ORIGIN_PARTITION_HEADER, failed.partition.to_string()),
        (ORIGIN_OFFSET_HEADER, failed.offset.to_string()),
        (ORIGIN_TIMESTAMP_HEADER, failed.timestamp_ms.to_string()),
        (GROUP_HEADER, group.to_owned()),
        (ERROR_HEADER, error[..error.floor_char_boundary(ERROR_BYTES_MAX)].to_owned()),
        (ATTEMPTS_HEADER, failed.attempt.to_string()),
    ];
    let mut letter = Record { timestamp_ms: -1, ..failed.record.clone() };
    // A record may already have such headers from an earlier failure. They stay, within the limit for all headers.
    letter.headers.truncate(headers_max as usize - about.len());
    letter.headers.extend(about.map(|(key, value)| Header { key: key.to_owned(), value: Some(value.into()) }));
    letter
}

/// Returns the topic in which the record of a letter failed.
#[must_use]
pub fn origin_topic(letter: &Record) -> Option<&str> {
    last_header(letter, ORIGIN_TOPIC_HEADER)
}

/// Returns the reader that wrote a letter.
pub(super) fn reader(letter: &Record) -> Option<&str> {
    last_header(letter, GROUP_HEADER)
}

/// Returns the record that a letter is about, and its partition.
pub(crate) fn original(mut letter: Record) -> (u32, Record) {
    let Position { partition, offset } = origin(&letter);
    let timestamp_ms = origin_timestamp_ms(&letter).unwrap_or(letter.timestamp_ms);
    letter.headers.truncate(first_added_header(&letter));
    (partition, Record { offset, timestamp_ms, ..letter })
}

/// Removes the incarnation from a letter that needs none, since `source` still knows it.
pub(crate) fn remove_known_incarnation(letter: &mut Record, source: &TopicEntry) {
    if origin_topic(letter) == Some(&source.meta.name) {
        let Position { partition, offset } = origin(letter);
        incarnation::remove_if_present(source.incarnation_at(partition, offset), letter);
    }
}

/// Completes a letter that was too large with the value and the headers of its record; `None` if that is deleted.
/// The partition that the letter is `stored_in` has counted it as lost then.
pub(crate) async fn with_original_value(
    topics: &Topics,
    stored_in: &PartitionMeta,
    mut letter: Record,
) -> Result<Option<Record>, ReadError> {
    let Position { partition, offset } = origin(&letter);
    let options = ReadOptions { records_max: 1, ..ReadOptions::default() };
    let topic = origin_topic(&letter).unwrap_or_default();
    let found = match topics.read(topic, &Cursor([(partition, offset)].into()), &options).await {
        Err(ReadError::Topic(TopicError::NotFound(_)) | ReadError::Partition { .. }) => None,
        page => page?.records.pop(),
    };

    let timestamp_ms = origin_timestamp_ms(&letter);
    let is_original = |record: &Record| {
        record.offset == offset && timestamp_ms.is_none_or(|origin_ms| origin_ms == record.timestamp_ms)
    };
    let Some((_, mut record)) = found.filter(|(_, record)| is_original(record)) else {
        let group = reader(&letter).unwrap_or_default();
        let noted = topics.note_skipped_letter(stored_in, group, letter.offset).await;
        noted.map_err(|reason| TopicError::Unavailable(reason.into()))?;
        tracing::warn!(
            topic,
            group,
            partition,
            %offset,
            "dead letter has no value and its record is deleted, skipping"
        );
        return Ok(None);
    };

    record.headers.extend(letter.headers.split_off(first_added_header(&letter)));
    Ok(Some(Record { offset: letter.offset, ..record }))
}

fn origin(letter: &Record) -> Position {
    let partition = last_header(letter, ORIGIN_PARTITION_HEADER).and_then(|text| text.parse().ok());
    let offset = last_header(letter, ORIGIN_OFFSET_HEADER).and_then(|text| Offset::new(text.parse().ok()?));
    Position { partition: partition.unwrap_or_default(), offset: offset.unwrap_or_default() }
}

fn origin_timestamp_ms(letter: &Record) -> Option<i64> {
    last_header(letter, ORIGIN_TIMESTAMP_HEADER)?.parse().ok()
}

fn first_added_header(letter: &Record) -> usize {
    letter.headers.iter().rposition(|header| header.key == ORIGIN_TOPIC_HEADER).unwrap_or(letter.headers.len())
}

/// Earlier headers with the same key belong to the record itself.
fn last_header<'a>(letter: &'a Record, key: &str) -> Option<&'a str> {
    std::str::from_utf8(letter.headers.iter().rfind(|header| header.key == key)?.value.as_ref()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_comes_back_as_it_was_whatever_the_timestamp_of_its_letter() {
        let record = Record { offset: Offset::ZERO.advance(7), ..Record::new("tea").with_header("shop", "paris") };
        let failed = Delivery { record: record.clone(), partition: 2, attempt: 1 };
        let stored =
            Record { timestamp_ms: 1_000, offset: Offset::ZERO, ..letter("orders", "billing", &failed, "no", 256) };
        assert_eq!((record.timestamp_ms, original(stored)), (-1, (2, record)));
    }
}
