//! The metadata, a text, that a client may commit with an offset. Partitions can't store it, so it is in the key store:
//!
//! ```text
//! kafka/offsets/GROUP/TOPIC/PARTITION    OFFSET TEXT
//! ```
//!
//! Metadata is valid only while its offset is the committed one. An offset without a text costs no write here.

use std::collections::BTreeMap;

use bytes::Bytes;
use tiebeam_kv_client::{Kv, KvError, OPS_MAX, Op, Txn};
use tiebeam_topics::Offset;
use tiebeam_topics::kafka::OFFSET_METADATA_PREFIX as PREFIX;

use crate::topic_partition::TopicPartition;

/// The largest metadata in bytes; Kafka's default of `offset.metadata.max.bytes`.
pub(super) const METADATA_BYTES_MAX: usize = 4_096;

/// The metadata that a client has committed with an offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OffsetMetadata {
    pub(crate) offset: Offset,
    pub(crate) text: String,
}

impl OffsetMetadata {
    fn encode(&self) -> String {
        format!("{} {}", self.offset, self.text)
    }

    fn decode(value: &[u8]) -> Option<Self> {
        let (offset, text) = std::str::from_utf8(value).ok()?.split_once(' ')?;
        Some(Self { offset: offset.parse().ok().and_then(Offset::new)?, text: text.to_owned() })
    }
}

pub(super) async fn write(
    kv: &Kv,
    group: &str,
    target: TopicPartition<'_>,
    metadata: &OffsetMetadata,
) -> Result<(), KvError> {
    kv.put(&key(group, target), metadata.encode()).await.map(drop)
}

/// Returns the key and the value that [`write`] would store.
pub(crate) fn pair(group: &str, target: TopicPartition<'_>, metadata: &OffsetMetadata) -> (String, Bytes) {
    (key(group, target), metadata.encode().into())
}

/// Returns the metadata of a group by topic and partition.
pub(super) async fn read(kv: &Kv, group: &str) -> Result<BTreeMap<(String, i32), OffsetMetadata>, KvError> {
    let prefix = format!("{PREFIX}{group}/");
    let pairs = kv.list(&prefix).await?;
    Ok(pairs.into_iter().filter_map(|pair| entry(pair.key.strip_prefix(&prefix)?, &pair.value)).collect())
}

pub(super) async fn delete(kv: &Kv, group: &str, target: TopicPartition<'_>) -> Result<(), KvError> {
    kv.delete(key(group, target)).await.map(drop)
}

/// Deletes the metadata of a group. The keys of a group `a/b` begin like those of `a`, so they are deleted one by one.
pub(crate) async fn delete_all(kv: &Kv, group: &str) -> Result<(), KvError> {
    let found = read(kv, group).await?.into_keys();
    let ops: Vec<Op> =
        found.map(|(topic, partition)| Op::Delete(key(group, TopicPartition::new(&topic, partition)).into())).collect();
    for ops in ops.chunks(OPS_MAX) {
        kv.txn(&Txn::of(ops.to_vec())).await?;
    }
    Ok(())
}

fn key(group: &str, TopicPartition { topic, index }: TopicPartition<'_>) -> String {
    format!("{PREFIX}{group}/{topic}/{index}")
}

/// Decodes a key without its prefix, and its value. Returns nothing if the key belongs to another group, whose name has
/// a slash.
fn entry(key: &str, value: &[u8]) -> Option<((String, i32), OffsetMetadata)> {
    let (topic, partition) = key.split_once('/')?;
    Some(((topic.to_owned(), partition.parse().ok()?), OffsetMetadata::decode(value)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored in keys: later versions must read this format.
    #[test]
    fn bytes_are_golden() {
        let metadata = OffsetMetadata { offset: Offset::ZERO.advance(300), text: "a @text".into() };
        assert_eq!(metadata.encode(), "300 a @text");
        assert_eq!(entry("orders/7", b"300 a @text"), Some((("orders".to_owned(), 7), metadata)));
        assert_eq!(entry("other/orders/7", b"300 a text"), None);
    }
}
