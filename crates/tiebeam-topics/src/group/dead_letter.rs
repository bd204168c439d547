//! Publishes records whose attempts are used up to a dead-letter topic, with headers about the failure, and reads
//! such letters back.

use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_resilience::Backoff;

use super::delivery::Delivery;
use crate::batch::{
    BATCH_BYTES_MAX, BATCH_HEADER_BYTES, HEADERS_MAX, Header, LARGE_BATCH_BYTES_MAX, PLAIN_HEADERS_MAX, PushError,
    Record,
};
use crate::catalog::{NewTopic, Retention, TopicError};
use crate::settings::SettingChanges;
use crate::{Cursor, Offset, Position, PublishError, ReadError, ReadOptions, Topics};

/// Names the topic in which the record failed.
pub const ORIGIN_TOPIC_HEADER: &str = "tiebeam-origin-topic";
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

/// The timestamp of the record, since the letter may get another one. It also tells the record from another one at its
/// offset, after its topic has begun again. Letters of earlier releases may lack it.
const ORIGIN_TIMESTAMP_HEADER: &str = "tiebeam-origin-timestamp";

/// Most bytes of an error in a header.
const ERROR_BYTES_MAX: usize = 1_024;

/// Most bytes that the headers of a letter add to its record.
const HEADERS_BYTES_MAX: usize = 4 * 1024;

/// Pauses between attempts to publish a dead letter.
const RETRY: Backoff = Backoff { first: Duration::from_millis(200), max: Duration::from_secs(10) };

/// The dead-letter topic of a group or a queue.
pub(crate) struct DeadLetters<'a> {
    pub(crate) topics: &'a Topics,
    /// The topic in which records fail.
    pub(crate) topic: &'a str,
    /// The value of [`GROUP_HEADER`].
    pub(crate) group: &'a str,
    pub(crate) name: &'a str,
    pub(crate) has_default_name: bool,
}

/// The topic that gets the records which `group` could not handle.
#[must_use]
pub fn dead_letter_topic(topic: &str, group: &str) -> String {
    // Only the topics of events may have colons in their names.
    format!("{}.{group}.dead-letter", topic.replace(':', "-"))
}

impl Topics {
    /// Publishes a record that `group` can't move from or to `topic` to the topic `dead_letters`, as a group does. It
    /// retries until that succeeds.
    #[doc(hidden)]
    pub fn publish_dead_letter<'a>(
        &'a self,
        (topic, group): (&'a str, &'a str),
        dead_letters: &'a str,
        failed: &'a Delivery,
        error: &'a str,
    ) -> BoxFuture<'a, ()> {
        let letters = DeadLetters { topics: self, topic, group, name: dead_letters, has_default_name: true };
        Box::pin(async move { publish(&letters, failed, error).await })
    }
}

/// Publishes a failed record to the dead-letter topic, which is created if there is none. Retries until it succeeds,
/// since the record would be lost otherwise.
pub(crate) async fn publish(letters: &DeadLetters<'_>, failed: &Delivery, error: &str) {
    let DeadLetters { topics, name: dead_letters, .. } = letters;
    let mut letter = letter(letters.topic, letters.group, failed, error);
    let (mut attempt, mut is_shortened) = (0, false);
    // A topic that the program has named may serve other purposes, so its settings stay.
    let mut may_raise_limit = letters.has_default_name;
    loop {
        let error = match topics.publish(dead_letters, letter.clone()).await {
            Ok(at) => {
                tracing::warn!(
                    topic = letters.topic, group = letters.group, partition = failed.partition,
                    offset = %failed.offset, error,
                    "record went to {dead_letters}, offset {}", at.offset
                );
                return;
            }
            Err(PublishError::Topic(TopicError::NotFound(_))) => match create(letters).await {
                Ok(()) => continue,
                Err(error) => error.to_string(),
            },
            // The dead-letter topic limits timestamps. A record without one gets the present time.
            Err(PublishError::Record { source: PushError::TooOld { .. } | PushError::TooNew { .. }, .. }) => {
                letter.timestamp_ms = -1;
                continue;
            }
            Err(PublishError::Record { source: PushError::TooLarge { size, .. }, .. })
                if may_raise_limit && BATCH_HEADER_BYTES + size <= LARGE_BATCH_BYTES_MAX =>
            {
                let bytes_max = (BATCH_HEADER_BYTES + size).next_power_of_two().min(LARGE_BATCH_BYTES_MAX);
                let settings = SettingChanges::new().set("max.message.bytes", bytes_max);
                match topics.alter_settings(dead_letters, settings).await {
                    Ok(_) => continue,
                    // The cluster's version allows no other limit.
                    Err(TopicError::Setting(_)) => {
                        may_raise_limit = false;
                        continue;
                    }
                    Err(error) => error.to_string(),
                }
            }
            // The letter exceeds a limit that can't be raised.
            Err(PublishError::Record { .. }) if !is_shortened => {
                (letter.value, is_shortened) = (None, true);
                letter.headers.retain(|header| header.key.starts_with("tiebeam-"));
                letter = letter.with_header(VALUE_OMITTED_HEADER, "true");
                continue;
            }
            // The key alone exceeds the limit of the dead-letter topic.
            Err(PublishError::Record { .. }) if letter.key.is_some() => {
                letter.key = None;
                continue;
            }
            Err(error) => error.to_string(),
        };
        tracing::warn!(topic = dead_letters, error, "dead letter can't be published, trying again");
        tiebeam_world::sleep(RETRY.delay(attempt, tiebeam_world::random())).await;
        attempt = attempt.saturating_add(1);
    }
}

/// Creates the dead-letter topic unless it exists.
pub(crate) async fn create(letters: &DeadLetters<'_>) -> Result<(), TopicError> {
    let origin = letters.topics.entry(letters.topic).await?;
    let replicas = letters.topics.admin().replication(letters.topic).await?;
    let (name, retention) = (letters.name.to_owned(), Retention::default());
    let new = NewTopic { name, partitions: 1, replicas, retention };
    let created = match origin.settings.batch_bytes_max {
        ..=BATCH_BYTES_MAX => letters.topics.create_with(new).await.map(drop),
        large => {
            let bytes_max = (large + HEADERS_BYTES_MAX).min(LARGE_BATCH_BYTES_MAX);
            let settings = SettingChanges::new().set("max.message.bytes", bytes_max);
            letters.topics.create_with_settings(new, settings).await.map(drop)
        }
    };
    match created {
        // An existing topic keeps its settings.
        Ok(()) | Err(TopicError::Exists(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

fn letter(topic: &str, group: &str, failed: &Delivery, error: &str) -> Record {
    let about = [
        (ORIGIN_TOPIC_HEADER, topic.to_owned()),
        (ORIGIN_PARTITION_HEADER, failed.partition.to_string()),
        (ORIGIN_OFFSET_HEADER, failed.offset.to_string()),
        (ORIGIN_TIMESTAMP_HEADER, failed.timestamp_ms.to_string()),
        (GROUP_HEADER, group.to_owned()),
        (ERROR_HEADER, error[..error.floor_char_boundary(ERROR_BYTES_MAX)].to_owned()),
        (ATTEMPTS_HEADER, failed.attempt.to_string()),
    ];
    let mut letter = failed.record.clone();
    // A record may already have such headers from an earlier failure. They stay, within the limit for all headers.
    // Only a record beyond the lower limit shows that the cluster has the higher one.
    let limit = if letter.headers.len() > PLAIN_HEADERS_MAX as usize { HEADERS_MAX } else { PLAIN_HEADERS_MAX };
    letter.headers.truncate(limit as usize - about.len());
    letter.headers.extend(about.map(|(key, value)| Header { key: key.to_owned(), value: Some(value.into()) }));
    letter
}

/// Returns whether a letter is about a failure of this group. Several groups may share a dead-letter topic.
pub(crate) fn is_of(letters: &DeadLetters<'_>, letter: &Record) -> bool {
    last_header(letter, ORIGIN_TOPIC_HEADER) == Some(letters.topic)
        && last_header(letter, GROUP_HEADER) == Some(letters.group)
}

/// Returns the record that a letter is about, and its partition.
pub(crate) fn original(mut letter: Record) -> (u32, Record) {
    let Position { partition, offset } = origin(&letter);
    let timestamp_ms = origin_timestamp_ms(&letter).unwrap_or(letter.timestamp_ms);
    letter.headers.truncate(first_added_header(&letter));
    (partition, Record { offset, timestamp_ms, ..letter })
}

/// Completes a letter that was too large with the value and the headers of its record; `None` if that is deleted.
pub(crate) async fn with_original_value(
    letters: &DeadLetters<'_>,
    mut letter: Record,
) -> Result<Option<Record>, ReadError> {
    let Position { partition, offset } = origin(&letter);
    let options = ReadOptions { records_max: 1, ..ReadOptions::default() };
    let mut page = letters.topics.read(letters.topic, &Cursor([(partition, offset)].into()), &options).await?;
    let timestamp_ms = origin_timestamp_ms(&letter);
    let is_original =
        |record: &Record| record.offset == offset && timestamp_ms.is_none_or(|at| at == record.timestamp_ms);
    let Some((_, mut record)) = page.records.pop().filter(|(_, record)| is_original(record)) else {
        let DeadLetters { topic, group, .. } = letters;
        tracing::warn!(topic, group, partition, %offset, "dead letter has no value and its record is deleted, skipping");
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

    /// Publishing gives a letter the present time if its record has no timestamp.
    #[test]
    fn record_comes_back_as_it_was_whatever_the_timestamp_of_its_letter() {
        let record = Record { offset: Offset::ZERO.advance(7), ..Record::new("tea").with_header("shop", "paris") };
        let failed = Delivery { record: record.clone(), partition: 2, attempt: 1 };
        let stored = Record { timestamp_ms: 1_000, offset: Offset::ZERO, ..letter("orders", "billing", &failed, "no") };
        assert_eq!((record.timestamp_ms, original(stored)), (-1, (2, record)));
    }
}
