//! Checks records against registered schemas, and converts them to and from JSON.
//!
//! Writers do the checks, because a partition's leader neither decompresses batches nor waits for the key store.

use std::fmt;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use futures::future::BoxFuture;

use crate::batch::{self, Record};
use crate::catalog::TOPIC_NAME_BYTES_MAX;
use crate::item::ItemId;
use crate::settings::TopicSettings;

/// Why a topic that validates its records doesn't take one.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SchemaError {
    /// The key or the value matches no schema of its subject.
    #[error("it matches no schema of the subject {subject}: {reason}")]
    Mismatch {
        /// The topic's name with `-key` or `-value`.
        subject: String,
        /// The reason. It may name a field, but has none of the record's values.
        reason: String,
    },
    /// The schemas can't be read at the moment.
    #[error("schemas can't be read: {0}")]
    Unavailable(String),
    /// The records of one request are too large once they are encoded.
    #[error("the records up to it have more than {bytes_max} bytes when encoded; hint: publish fewer at once")]
    TooLarge {
        /// The most bytes that the encoded records of one request may have together.
        bytes_max: usize,
    },
}

/// The most topics whose schemas one record may have. Each copy and each failure adds one, and later ones don't count.
const TOPICS_MAX: usize = 8;

/// The header of a copy that names a topic whose schemas it has.
const SCHEMA_TOPIC_HEADER: &str = "tiebeam-schema-topic";

/// A part of a record that can have a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(clippy::exhaustive_enums, reason = "a record has one key and one value")]
pub enum RecordPart {
    /// The key.
    Key,
    /// The value.
    Value,
}

impl RecordPart {
    /// Returns the subject that is named after `topic` and this part.
    #[must_use]
    pub fn subject(self, topic: &str) -> String {
        match self {
            Self::Key => format!("{topic}-key"),
            Self::Value => format!("{topic}-value"),
        }
    }
}

/// A key or a value that may have been written with a schema.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct EncodedPart {
    /// The topic of the record, and those from which it came as a copy or a dead letter. Empty if the data has no schema id.
    pub topics: Vec<Arc<str>>,
    /// Which part of the record it is.
    pub part: RecordPart,
    /// The bytes, if the record has this part.
    pub data: Option<Bytes>,
}

impl EncodedPart {
    /// Takes `part` of a record that was read from `topic`.
    #[must_use]
    pub fn of(topic: &str, record: &Record, part: RecordPart) -> Self {
        let data = match part {
            RecordPart::Key => record.key.clone(),
            RecordPart::Value => record.value.clone(),
        };
        if !data.as_ref().is_some_and(is_in_wire_format) {
            return Self { topics: Vec::new(), part, data };
        }

        let names = [batch::ORIGIN_TOPIC_HEADER, SCHEMA_TOPIC_HEADER];
        let origins = record.headers.iter().filter(|header| names.contains(&header.key.as_str()));
        let origins = origins.filter_map(|header| str::from_utf8(header.value.as_deref()?).ok());
        let origins = origins.filter(|origin| origin.len() <= TOPIC_NAME_BYTES_MAX);
        Self { topics: [topic].into_iter().chain(origins).take(TOPICS_MAX).map(Arc::from).collect(), part, data }
    }
}

/// Lets a `record` that is copied from `topic` keep that topic's schemas, also when the route is gone.
pub fn keep_schemas(record: &mut Record, topic: &str) {
    let has_schema = [&record.key, &record.value].into_iter().flatten().any(is_in_wire_format);
    let header = batch::Header { key: SCHEMA_TOPIC_HEADER.to_owned(), value: Some(topic.to_owned().into()) };
    let named = record.headers.iter().filter(|other| other.key == SCHEMA_TOPIC_HEADER);
    if has_schema && named.count() < TOPICS_MAX && !record.headers.contains(&header) {
        record.headers.push(header);
    }
}

/// Confluent's wire format begins with a zero.
fn is_in_wire_format(data: &Bytes) -> bool {
    data.first() == Some(&0)
}

/// A schema registry.
pub trait SchemaSource: Send + Sync + 'static {
    /// Checks that `data` names a schema of `subject`, and matches it.
    fn check<'a>(&'a self, subject: &'a str, data: &'a [u8]) -> BoxFuture<'a, Result<(), SchemaError>>;

    /// As [`Schemas::to_json`].
    fn to_json(&self, data: Vec<Option<Bytes>>) -> BoxFuture<'_, Result<Vec<Option<Bytes>>, SchemaError>>;

    /// As [`Schemas::decode`]. By default the topics don't count.
    fn decode(&self, parts: Vec<EncodedPart>) -> BoxFuture<'_, Result<Vec<Option<Bytes>>, SchemaError>> {
        self.to_json(parts.into_iter().map(|part| part.data).collect())
    }

    /// Encodes `json` with the latest schema of `subject`. By default it stays as it is, for the check to judge.
    fn encode<'a>(&'a self, _subject: &'a str, json: Bytes) -> BoxFuture<'a, Result<Bytes, SchemaError>> {
        Box::pin(async move { Ok(json) })
    }
}

/// The schemas of a cluster, if this program can read them. Cheap to clone; clones share their source.
#[derive(Clone, Default)]
pub struct Schemas(Arc<OnceLock<Box<dyn SchemaSource>>>);

impl SchemaError {
    /// Returns whether the same record can be taken later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Unavailable(_))
    }
}

impl Schemas {
    /// Sets the source, unless there is one.
    pub fn install(&self, source: impl SchemaSource) {
        self.0.get_or_init(|| Box::new(source));
    }

    /// Checks `record` as the `settings` of `topic` ask. A missing key or value passes.
    ///
    /// # Errors
    /// [`SchemaError`]. A program without a source can't write to such a topic.
    pub async fn check(&self, topic: &str, settings: &TopicSettings, record: &Record) -> Result<(), SchemaError> {
        let parts = [
            (RecordPart::Key, settings.validates_keys, &record.key),
            (RecordPart::Value, settings.validates_values, &record.value),
        ];
        for (part, is_validated, data) in parts {
            let Some(data) = data.as_ref().filter(|_| is_validated) else { continue };
            let missing = || SchemaError::Unavailable("this program was built without the feature schemas".to_owned());
            self.0.get().ok_or_else(missing)?.check(&part.subject(topic), data).await?;
        }
        Ok(())
    }

    /// Encodes the parts of `record` that `topic` validates, unless they are in Confluent's wire format already.
    pub(crate) async fn encode(
        &self,
        topic: &str,
        settings: &TopicSettings,
        record: &mut Record,
    ) -> Result<(), SchemaError> {
        // Without a source, the check refuses the record.
        let Some(source) = self.0.get() else { return Ok(()) };
        let item = ItemId::carried_by(record);
        let parts = [
            (RecordPart::Key, settings.validates_keys, &mut record.key),
            (RecordPart::Value, settings.validates_values, &mut record.value),
        ];
        for (part, is_validated, data) in parts {
            if is_validated
                && let Some(data) = data
                && !is_in_wire_format(data)
            {
                *data = source.encode(&part.subject(topic), data.clone()).await?;
            }
        }

        // The header is bound to the bytes of the key and the value.
        if let Some(item) = item {
            item.attach(record);
        }
        Ok(())
    }

    /// Returns the JSON of each part whose schema is registered for its topic, and `None` for the others. If that would
    /// take too much memory, it stops early, after at least two parts.
    ///
    /// # Errors
    /// [`SchemaError::Unavailable`].
    pub async fn decode(&self, parts: Vec<EncodedPart>) -> Result<Vec<Option<Bytes>>, SchemaError> {
        match self.0.get() {
            Some(source) if parts.iter().any(|part| !part.topics.is_empty()) => source.decode(parts).await,
            _ => Ok(vec![None; parts.len()]),
        }
    }

    /// As [`Schemas::decode`], but with any schema that has the id. Data from another cluster can get the wrong one.
    ///
    /// # Errors
    /// [`SchemaError::Unavailable`].
    pub async fn to_json(&self, data: Vec<Option<Bytes>>) -> Result<Vec<Option<Bytes>>, SchemaError> {
        match self.0.get() {
            Some(source) if data.iter().flatten().any(is_in_wire_format) => source.to_json(data).await,
            _ => Ok(vec![None; data.len()]),
        }
    }
}

impl fmt::Debug for Schemas {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Schemas").field("has_source", &self.0.get().is_some()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn copy_of_a_copy_has_the_schemas_of_all_its_topics() {
        let mut record = Record::new(&b"\0\0\0\0\x07"[..]);
        for source in ["a", "b", "a"] {
            keep_schemas(&mut record, source);
        }
        assert_eq!(EncodedPart::of("c", &record, RecordPart::Value).topics, ["c", "a", "b"].map(Arc::from));
    }

    #[test]
    fn copy_without_a_schema_gets_no_header() {
        let mut record = Record::new("{}").with_key("ada");
        keep_schemas(&mut record, "a");
        assert_eq!(record.headers, []);
    }
}
