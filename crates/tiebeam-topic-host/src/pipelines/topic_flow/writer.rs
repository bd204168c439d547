use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_topics::batch::Record;
use tiebeam_topics::consumer::{ProcessError, Processor, TopicPartition};
use tiebeam_topics::partition::STATE_BYTES_MAX;
use tiebeam_topics::partition_of;
use tiebeam_topics::producer::{Producer, ProducerConfig};
use tiebeam_wire::{ClusterVersion, GroupId, codec};

use super::operators::{BoxOperator, Operator};
use crate::node_topics::NodeTopics;
use crate::pipelines::state_format::StateFormat;

/// The format version of [`Committed`].
const VERSION: u8 = 1;

/// Runs the functions of a flow on one partition, and writes each resulting record once.
pub(super) struct ExactlyOnce {
    node: NodeTopics,
    flow: Arc<str>,
    target: Arc<str>,
    operator: BoxOperator<Record>,
    written: Written,
    /// `None` until there are records.
    output: Option<Output>,
    /// The encoded [`Committed`] after the last records. Encoding can fail, which [`Processor::state`] can't report.
    state: Bytes,
}

/// How many records the flow has written for this partition of its source. After a crash it skips as many.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Written {
    /// The number of the target's partitions that decides where a key goes; 0 before the first record.
    partitions: u32,
    /// By Raft group and not by partition number, because a topic that was deleted and created again is empty.
    records: BTreeMap<GroupId, u64>,
}

/// The consumer's state, which is committed together with its offset.
#[derive(Debug, Serialize, Deserialize)]
struct Committed {
    written: Written,
    states: Vec<Vec<u8>>,
}

struct Output {
    producer: Producer,
    /// How many records each partition had when the producer was opened. Earlier producers can't add any.
    appended: BTreeMap<u32, u64>,
}

impl ExactlyOnce {
    pub(super) fn new(node: NodeTopics, flow: Arc<str>, target: Arc<str>, operator: BoxOperator<Record>) -> Self {
        Self { node, flow, target, operator, written: Written::default(), output: None, state: Bytes::new() }
    }
}

impl Output {
    /// Opens the producer that belongs to one partition of the source.
    async fn open(node: &NodeTopics, flow: &str, target: &str, from: &TopicPartition) -> Result<Self, ProcessError> {
        let name = format!("flow/{flow}/{from}");
        let producer = node.producer(target, &name, ProducerConfig::default()).await?;
        Ok(Self { producer, appended: BTreeMap::new() })
    }

    /// Writes a record unless the partition already has it.
    async fn write(&mut self, partition: u32, record: Record, written: &mut Written) -> Result<(), ProcessError> {
        let appended = match self.appended.get(&partition) {
            Some(appended) => *appended,
            None => {
                let appended = self.producer.appended(partition).await?;
                *self.appended.entry(partition).or_insert(appended)
            }
        };
        let group = self.producer.topic().partitions[partition as usize].group;
        let before = written.records.entry(group).or_default();
        if *before >= appended {
            self.producer.send_to(partition, record).await?;
        }
        *before += 1;
        Ok(())
    }
}

impl ExactlyOnce {
    /// Applies the functions to `records`, and writes the results.
    async fn write_results(&mut self, partition: &TopicPartition, records: &[Record]) -> Result<(), ProcessError> {
        let mut made = Vec::new();
        for record in records {
            let timestamp_ms = record.timestamp_ms;
            self.operator.apply(record.clone(), &mut |mut record| {
                if record.timestamp_ms <= 0 {
                    record.timestamp_ms = timestamp_ms;
                }
                made.push(record);
            });
        }
        if made.is_empty() {
            return Ok(());
        }
        if self.output.is_none() {
            self.output = Some(Output::open(&self.node, &self.flow, &self.target, partition).await?);
        }
        let Some(output) = &mut self.output else { return Ok(()) };
        if self.written.partitions == 0 {
            self.written.partitions = output.producer.partitions();
        }
        let partitions = self.written.partitions.min(output.producer.partitions());
        for record in made {
            let to = match &record.key {
                Some(key) => partition_of(key, partitions),
                None => partition.partition % partitions,
            };
            output.write(to, record, &mut self.written).await?;
        }
        output.producer.flush().await?;
        // If the target has new partitions, they are used from the next commit on. Records that are read again before
        // that commit must go to the same partitions as before.
        self.written.partitions = output.producer.partitions();
        Ok(())
    }
}

impl Processor for ExactlyOnce {
    async fn process(&mut self, partition: &TopicPartition, records: &[Record]) -> Result<(), ProcessError> {
        self.write_results(partition, records).await?;
        self.state = encode_state(&*self.operator, &self.written, self.node.cluster.version())?;
        Ok(())
    }

    fn state(&self) -> Bytes {
        self.state.clone()
    }

    fn restore(&mut self, state: &Bytes) -> Result<(), ProcessError> {
        let Committed { written, states } = codec::decode(VERSION, state)?;
        (self.written, self.state) = (written, state.clone());
        let mut states = states.into_iter();
        self.operator.load(&mut states)?;
        match states.next() {
            None => Ok(()),
            Some(_) => Err("flow had more functions with a state; hint: give the changed flow a new name".into()),
        }
    }
}

/// Encodes a [`Committed`] that all nodes of a cluster with `version` can read.
fn encode_state<T>(
    operator: &dyn Operator<T>,
    written: &Written,
    version: ClusterVersion,
) -> Result<Bytes, ProcessError> {
    let encode = |format| {
        let mut states = Vec::new();
        operator.save(format, &mut states)?;
        Ok::<Bytes, ProcessError>(codec::encode(VERSION, &Committed { written: written.clone(), states }).into())
    };
    if let Err(needed) = version.require(ClusterVersion::V3, "the type of this flow's state") {
        return encode(StateFormat::Compact).map_err(|_| needed.into());
    }
    let state = encode(StateFormat::SelfDescribing)?;
    if state.len() <= STATE_BYTES_MAX {
        return Ok(state);
    }
    // The names of fields take room. A state that was within the limit without them must not stop its flow.
    Ok(encode(StateFormat::Compact).unwrap_or(state))
}

#[cfg(test)]
mod tests {
    use serde::de::DeserializeOwned;
    use serde_json::json;
    use tiebeam_wire::value;

    use super::super::operators::{ByKey, Source};
    use super::*;

    /// Returns an operator that keeps `initial` for its only key.
    fn keeping<S: Clone + Serialize + DeserializeOwned + Send + 'static>(initial: S) -> BoxOperator<(u8, S)> {
        let source: BoxOperator<Record> = Box::new(Source);
        Box::new(ByKey::new(source, |_: &Record| 0_u8, move || initial.clone(), |_: &mut S, _: Record| {}))
    }

    /// Returns the states that such an operator commits after one record.
    fn saved<S: Clone + Serialize + DeserializeOwned + Send + 'static>(
        state: S,
        version: ClusterVersion,
    ) -> Result<Vec<Vec<u8>>, ProcessError> {
        let mut operator = keeping(state);
        operator.apply(Record::default(), &mut |_| {});
        let bytes = encode_state(&*operator, &Written::default(), version)?;
        Ok(codec::decode::<Committed>(VERSION, &bytes)?.states)
    }

    #[test]
    fn json_state_is_restored_from_cluster_version_3_on_and_refused_before() {
        let state = json!({ "total": 7, "tags": ["a"] });
        let mut restored = keeping(json!(null));
        restored.load(&mut saved(state.clone(), ClusterVersion::V3).unwrap().into_iter()).unwrap();
        let mut emitted = Vec::new();
        restored.apply(Record::default(), &mut |(_, state)| emitted.push(state));
        assert_eq!(emitted.pop().as_ref(), Some(&state));

        let error = saved(state, ClusterVersion::V2).unwrap_err().to_string();
        assert!(error.contains("tiebeam upgrade finalize"), "{error}");
    }

    /// Fails if an earlier release couldn't continue a flow, or if raising the version made a state too large.
    #[test]
    fn state_is_compact_before_cluster_version_3_and_if_it_fits_only_so() {
        let is_described = |count, version| value::is_marked(&saved(vec![100_u32; count], version).unwrap()[0]);
        assert!(!is_described(1, ClusterVersion::V2));
        assert!(is_described(1, ClusterVersion::V3));
        assert!(!is_described(STATE_BYTES_MAX * 3 / 4, ClusterVersion::V3));
    }

    /// Fails if a flow can't continue with the state that an earlier release has committed.
    #[test]
    fn committed_state_keeps_its_format() {
        let written = Written { partitions: 3, records: [(GroupId(300), 7), (GroupId(301), 0)].into() };
        let state = codec::encode(VERSION, &Committed { written, states: vec![vec![1, 2], Vec::new()] });
        assert_eq!(state, [1, 3, 2, 251, 44, 1, 7, 251, 45, 1, 0, 2, 2, 1, 2, 0]);
    }
}
