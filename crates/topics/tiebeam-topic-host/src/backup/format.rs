//! The pieces that topics have in a backup. `GROUP` is the Raft group of a partition in the cluster that was saved, so
//! a topic that is created again shares no piece with its predecessor.
//!
//! ```text
//! topics/NAME          a SavedTopic
//! consumers/GROUP/N    consumers with their offsets and states
//! consumers/GROUP/+    those that transactions have moved since; a restore keeps the first state of each
//! queues/GROUP/N       a queue with its open jobs
//! producers/GROUP/all  producers with the numbers of their records
//! kafka-offsets/N      keys with the metadata that Kafka's clients have committed
//! kafka-offsets/xN     those that transactions have written since; a restore keeps the last value of each
//! flow-checkpoints/N   SavedCheckpoints
//! records/GROUP/..     batches with their base offsets, one after the other; see RecordsName
//! ```

use std::fmt;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiebeam_subsystem::backup::{BackupError, BackupReader};
use tiebeam_topics::Offset;
use tiebeam_topics::settings::TopicConfig;
use tiebeam_wire::{GroupId, codec};

use crate::pipelines::Checkpoint;

/// First byte of all pieces but those with records.
const VERSION: u8 = 1;

pub(super) const TOPICS: &str = "topics/";
pub(super) const KAFKA_OFFSETS: &str = "kafka-offsets/";
pub(super) const FLOW_CHECKPOINTS: &str = "flow-checkpoints/";

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedTopic {
    pub(super) name: String,
    pub(super) config: TopicConfig,
    /// The number of replicas that it asked for; `None` for the default.
    pub(super) replicas: Option<usize>,
    pub(super) partitions: Vec<SavedPartition>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SavedPartition {
    pub(super) group: GroupId,
    pub(super) start: Offset,
    pub(super) end: Offset,
    /// The consumers that are flows. Their states name groups, which a restore changes.
    pub(super) flows: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum SavedProducer {
    Named(String),
    /// Writes the results that a flow computes from one partition.
    Flow {
        flow: String,
        source: GroupId,
    },
}

/// Tells a restored flow which of its results were refused.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct SavedCheckpoint {
    pub(super) key: String,
    pub(super) flow: String,
    pub(super) source: GroupId,
    pub(super) checkpoint: Checkpoint,
}

/// Describes a piece with records. The next backup learns everything about it from its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct RecordsName {
    pub(super) group: GroupId,
    /// The end of the piece before it. Offsets without a batch were compacted.
    pub(super) from: Offset,
    /// The end of its last batch.
    pub(super) to: Offset,
    pub(super) records: u64,
    /// How far the partition was compacted when the piece was read.
    pub(super) compacted_to: Offset,
    /// The base offset and the CRC-32C of its last batch.
    pub(super) last: (Offset, u32),
}

impl RecordsName {
    pub(super) fn prefix(group: GroupId) -> String {
        format!("records/{}/", group.0)
    }

    pub(super) fn parse(name: &str) -> Option<Self> {
        let numbers = name.strip_prefix("records/")?.split(['/', '-']).map(|number| number.parse().ok());
        let [group, from, to, records, compacted_to, last, crc] = numbers.collect::<Option<Vec<u64>>>()?[..] else {
            return None;
        };
        let from = Offset::new(from)?;
        let to = Offset::new(to)?;
        let compacted_to = Offset::new(compacted_to)?;
        let last = (Offset::new(last)?, crc.try_into().ok()?);
        Some(Self { group: GroupId(group), from, to, records, compacted_to, last })
    }
}

impl fmt::Display for RecordsName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { group, from, to, records, compacted_to, last: (last, crc) } = self;
        write!(f, "{}{:019}-{to}-{records}-{compacted_to}-{last}-{crc}", Self::prefix(*group), from.get())
    }
}

pub(super) fn consumers_prefix(group: GroupId) -> String {
    format!("consumers/{}/", group.0)
}

pub(super) fn queues_prefix(group: GroupId) -> String {
    format!("queues/{}/", group.0)
}

pub(super) fn producers_name(group: GroupId) -> String {
    format!("producers/{}/all", group.0)
}

pub(super) fn encode(value: &impl Serialize) -> Bytes {
    codec::encode(VERSION, value).into()
}

/// Reads a piece that [`encode`] has made.
pub(super) async fn read<T: DeserializeOwned>(from: &dyn BackupReader, name: &str) -> Result<T, BackupError> {
    codec::decode(VERSION, &from.get(name).await?)
        .map_err(|error| BackupError::Damaged(format!("piece {name} of topics can't be decoded: {error}")))
}

#[cfg(test)]
mod tests {
    use tiebeam_topics::catalog::Retention;

    use super::*;

    /// Later versions must restore these backups.
    #[test]
    fn pieces_are_golden() {
        let at = |offset| Offset::ZERO.advance(offset);
        let name = RecordsName {
            group: GroupId(17),
            from: at(5),
            to: at(9),
            records: 3,
            compacted_to: at(6),
            last: (at(8), 77),
        };
        assert_eq!(name.to_string(), "records/17/0000000000000000005-9-3-6-8-77");
        assert_eq!(RecordsName::parse(&name.to_string()), Some(name));

        let partition = SavedPartition { group: GroupId(17), start: at(5), end: at(9), flows: vec!["f".to_owned()] };
        let config = Retention { max_age_ms: Some(4), ..Retention::default() }.into();
        let topic = SavedTopic { name: "t".to_owned(), config, replicas: Some(3), partitions: vec![partition] };
        assert_eq!(encode(&topic)[..], *b"\x01\x01t\x01\x0cretention.ms\x014\x01\x03\x01\x11\x05\x09\x01\x01f");
        let checkpoint: Checkpoint = codec::decode(1, b"\x01\x01p\x28\x09\x07\x01\x02\x05").unwrap();
        let saved =
            vec![SavedCheckpoint { key: "k".to_owned(), flow: "f".to_owned(), source: GroupId(17), checkpoint }];
        assert_eq!(encode(&saved)[..], *b"\x01\x01\x01k\x01f\x11\x01p\x28\x09\x07\x01\x02\x05");
        let flow = SavedProducer::Flow { flow: "f".to_owned(), source: GroupId(17) };
        let producers = vec![(SavedProducer::Named("p".to_owned()), 2_u64), (flow, 3)];
        assert_eq!(encode(&producers)[..], *b"\x01\x02\x00\x01p\x02\x01\x01f\x11\x03");
    }
}
