use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_log::Group;
use tiebeam_topics::batch::Record;
use tiebeam_topics::consumer::{ProcessError, Processor, TopicPartition};
use tiebeam_topics::partition::{Partition, STATE_BYTES_MAX};
use tiebeam_topics::{Offset, Topics};
use tiebeam_wire::{ClusterVersion, GroupId, codec};
use tiebeam_world::TaskGuard;

use super::checkpoint::{Cause, ResultId};
use super::identity::Causes;
use super::letters::FlowLetters;
use super::operators::{BoxOperator, CreateOperator, Input, Operator, Panicked, try_apply};
use super::output::{Contents, Output, Written};
use crate::flow_metrics::FlowCounters;
use crate::node_topics::NodeTopics;
use crate::pipelines::state_format::StateFormat;

/// The naming scheme for the producers of a partition's flow. It never changes once a state is committed. The value is
/// the format version of [`Committed`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Naming {
    /// The source's topic and partition, for flows that began before cluster version 3.
    Partition = 1,
    /// The source's Raft group. A source that was created again, as topics in memory are, has another one. So its first
    /// results aren't taken for those that the target has already.
    Group = 2,
}

/// Describes a flow, apart from its functions and its target.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    pub(super) name: String,
    pub(super) late_topics: Vec<Arc<str>>,
    /// The longest idle time of its windows.
    pub(super) idle_time: Option<Duration>,
}

/// Runs the functions of a flow on one partition, and writes each resulting record once.
pub(super) struct ExactlyOnce {
    node: NodeTopics,
    plan: Plan,
    target: Arc<str>,
    create: CreateOperator<Record>,
    operator: BoxOperator<Record>,
    counters: Arc<FlowCounters>,
    naming: Naming,
    written: Written,
    /// By topic. Each is opened when it is first needed.
    outputs: BTreeMap<Arc<str>, Output>,
    /// The encoded [`Committed`] after the last records. Encoding can fail, which [`Processor::state`] can't report.
    state: Bytes,
    /// Sends the dead letters of all partitions again. Only the first partition has it.
    _redrive: Option<TaskGuard>,
}

/// What the functions have made of the inputs since the last commit.
#[derive(Default)]
struct Results {
    by_topic: BTreeMap<Arc<str>, Vec<(ResultId, Record)>>,
    late_events: u64,
    /// The records that have become dead letters, in ascending order.
    given_up: Vec<Offset>,
}

/// The consumer's state, which is committed together with its offset.
#[derive(Debug, Serialize, Deserialize)]
struct Committed {
    written: Written,
    states: Vec<Vec<u8>>,
}

impl Results {
    /// Gives ids to the results of `records`. Both are in the order of their offsets.
    async fn identify(
        &mut self,
        topics: &Topics,
        flow: &str,
        source: &TopicPartition,
        records: &[Record],
    ) -> Result<(), ProcessError> {
        if self.by_topic.is_empty() {
            return Ok(());
        }
        let Some(causes) = Causes::find(topics, flow, &source.topic).await? else {
            return Ok(());
        };

        for results in self.by_topic.values_mut() {
            let mut records = records.iter();
            for of_one_cause in results.chunk_by_mut(|(one, _), (next, _)| one.offset == next.offset) {
                let ResultId { offset, cause, .. } = of_one_cause[0].0;
                let cause = match cause {
                    Cause::Idle => causes.of_pause(source.partition, offset).await?,
                    Cause::Record => {
                        let record = records.find(|record| record.offset == offset);
                        causes.of_record(source.partition, record.expect("each result has its record's offset"))
                    }
                };
                for (id, result) in of_one_cause {
                    causes.identify(cause, id.number, result);
                }
            }
        }
        Ok(())
    }
}

impl Naming {
    fn producer(self, node: &NodeTopics, flow: &str, source: &TopicPartition) -> Result<String, ProcessError> {
        if self == Self::Partition {
            return Ok(format!("flow/{flow}/{source}"));
        }
        // Not from the catalog, whose cache may still have the deleted topic.
        Ok(flow_producer(flow, local_replica(node, source)?.id()))
    }
}

fn local_replica(node: &NodeTopics, source: &TopicPartition) -> Result<Group<Partition>, ProcessError> {
    let hosted = node.consumers.partitions().into_iter().find(|hosted| hosted.name == *source);
    Ok(hosted.ok_or("partition was removed from this node")?.group)
}

/// Returns the name of the producers of a flow for the partition `source`.
pub(crate) fn flow_producer(flow: &str, source: GroupId) -> String {
    format!("flow/{flow}/#{}", source.0)
}

/// Returns the state of a flow whose partitions have become the `new` groups. It forgets what it has written to others.
pub(crate) fn with_groups_replaced(state: &Bytes, new: &BTreeMap<GroupId, GroupId>) -> Bytes {
    let decode = |naming: Naming| codec::decode::<Committed>(naming as u8, state).ok();
    let Some(mut committed) = decode(Naming::Group).or_else(|| decode(Naming::Partition)) else { return state.clone() };
    let records = committed.written.records.into_iter();
    committed.written.records = records.filter_map(|(group, count)| Some((*new.get(&group)?, count))).collect();
    codec::encode(Naming::Group as u8, &committed).into()
}

impl ExactlyOnce {
    pub(super) fn new(
        node: NodeTopics,
        source: &TopicPartition,
        plan: Plan,
        target: Arc<str>,
        create: &CreateOperator<Record>,
    ) -> Self {
        let counters = node.flows.of(&plan.name);
        let naming = if node.cluster.version() >= ClusterVersion::V3 { Naming::Group } else { Naming::Partition };
        let redrive = (source.partition == 0).then(|| {
            let letters = FlowLetters::new(&node, &source.topic, &plan.name);
            let task = letters.redrive(Arc::clone(&target), plan.late_topics.clone(), Arc::clone(create));
            tiebeam_world::spawn("flow.redrive", task).into_guard()
        });

        Self {
            node,
            plan,
            target,
            create: Arc::clone(create),
            operator: create(),
            counters,
            naming,
            written: Written::default(),
            outputs: BTreeMap::new(),
            state: Bytes::new(),
            _redrive: redrive,
        }
    }

    /// Adds what the functions make of `input` to `results`, numbered from `first`. Adds nothing if one panics.
    fn apply(
        &mut self,
        input: Input,
        first: ResultId,
        timestamp_ms: i64,
        results: &mut Results,
    ) -> Result<(), Panicked> {
        let mut made = Vec::new();
        let target = &self.target;
        let late = try_apply(&mut *self.operator, input, &mut |record| made.push((Arc::clone(target), record)))?;
        results.late_events += late.count;
        let mut id = first;
        for (topic, mut record) in made.into_iter().chain(late.records) {
            if record.timestamp_ms <= 0 {
                record.timestamp_ms = timestamp_ms;
            }
            results.by_topic.entry(topic).or_default().push((id, record));
            id = id.successor();
        }
        Ok(())
    }

    /// Returns to the state before a panic, and saves it. `unsaved` are the good records since the last saved state.
    fn roll_back(&mut self, unsaved: &[Record]) -> Result<(), ProcessError> {
        self.node.cluster.version().require(ClusterVersion::V4, "a dead letter of a flow")?;
        self.load_saved()?;
        for record in unsaved {
            try_apply(&mut *self.operator, Input::Record(record.clone()), &mut |_| {})?;
        }
        self.save()?;
        // Each later record would close such a window again, so all of them would become dead letters.
        if try_apply(&mut *self.operator, Input::CloseWindows, &mut |_| {}).is_err() {
            return Err("a window can't be closed, so the partition waits; hint: correct the flow's code".into());
        }
        self.load_saved()
    }

    fn load_saved(&mut self) -> Result<(), ProcessError> {
        self.operator = (self.create)();
        let state = self.state.clone();
        if state.is_empty() { Ok(()) } else { self.restore(&state) }
    }

    /// Writes the results and the late events.
    async fn write_results(&mut self, partition: &TopicPartition, mut results: Results) -> Result<(), ProcessError> {
        // Topics for late events are opened at once, so that a wrong name doesn't stop the flow weeks later.
        for topic in &self.plan.late_topics {
            results.by_topic.entry(Arc::clone(topic)).or_default();
        }
        if self.naming == Naming::Partition && self.state.is_empty() {
            // A flow that must wait for the next cluster version writes nothing, since it gets another name then.
            self.save()?;
        }

        for (topic, records) in results.by_topic {
            let output = match self.outputs.entry(topic) {
                Entry::Occupied(entry) => entry.into_mut(),
                Entry::Vacant(entry) => {
                    let contents = if *entry.key() == self.target { Contents::Results } else { Contents::LateEvents };
                    let name = self.naming.producer(&self.node, &self.plan.name, partition)?;
                    let output =
                        Output::open(&self.node, &self.plan.name, name, partition, entry.key(), contents).await?;
                    entry.insert(output)
                }
            };
            output.write(records, &results.given_up, &mut self.written).await?;
        }

        self.counters.late.fetch_add(results.late_events, Ordering::Relaxed);
        Ok(())
    }

    fn committed_offset(&self, source: &TopicPartition) -> Result<Offset, ProcessError> {
        let offset = |partition: &Partition| partition.consumer(&self.plan.name).map(|consumer| consumer.offset);
        Ok(local_replica(&self.node, source)?.read(offset).unwrap_or_default())
    }

    fn save(&mut self) -> Result<(), ProcessError> {
        self.state = encode_state(&*self.operator, &self.written, self.naming, self.node.cluster.version())?;
        Ok(())
    }
}

impl Processor for ExactlyOnce {
    async fn process(&mut self, partition: &TopicPartition, records: &[Record]) -> Result<(), ProcessError> {
        self.node.cluster.clock().wait_while_pending().await;

        let mut results = Results::default();
        let mut failed = Vec::new();
        let mut first_unsaved = 0;
        for (index, record) in records.iter().enumerate() {
            let first = ResultId { offset: record.offset, cause: Cause::Record, number: 0 };
            if let Err(panic) = self.apply(Input::Record(record.clone()), first, record.timestamp_ms, &mut results) {
                self.roll_back(&records[first_unsaved..index]).map_err(|error| format!("{panic}; {error}"))?;
                first_unsaved = index + 1;
                failed.push((record, panic));
                tiebeam_world::consume_budget().await;
            }
        }

        results.identify(self.node.topics(), &self.plan.name, partition, records).await?;

        if !failed.is_empty() {
            // Opens the topics, so that the attempts that fail for a missing one don't repeat the letters.
            let by_topic = results.by_topic.keys().map(|topic| (Arc::clone(topic), Vec::new())).collect();
            self.write_results(partition, Results { by_topic, ..Results::default() }).await?;
        }

        // The letters come first: once a later result is written, the next attempt skips the results of their records.
        for (record, panic) in failed {
            let letters = FlowLetters::new(&self.node, &partition.topic, &self.plan.name);
            letters.publish_record(partition.partition, record.clone(), &panic.to_string()).await;
            results.given_up.push(record.offset);
        }
        self.write_results(partition, results).await?;

        if let Some(first) = records.first().filter(|first| first.timestamp_ms > 0) {
            let latency_ms = self.node.cluster.clock().now_ms().saturating_sub(first.timestamp_ms).max(0);
            self.counters.latency.record(latency_ms as f64 / 1_000.0);
        }

        for output in self.outputs.values_mut() {
            output.use_new_partitions(&mut self.written).await?;
        }
        self.save()
    }

    fn idle_time(&self) -> Option<Duration> {
        self.plan.idle_time
    }

    async fn idle(&mut self, partition: &TopicPartition) -> Result<(), ProcessError> {
        self.node.cluster.clock().wait_while_pending().await;
        let now_ms = self.node.cluster.clock().now_ms();
        let first = ResultId { offset: self.committed_offset(partition)?, cause: Cause::Idle, number: 0 };
        let mut results = Results::default();
        self.apply(Input::Idle, first, now_ms, &mut results)?;
        results.identify(self.node.topics(), &self.plan.name, partition, &[]).await?;
        // New partitions of the outputs aren't used yet: this state isn't committed if a record has come meanwhile.
        self.write_results(partition, results).await?;
        self.save()
    }

    fn state(&self) -> Bytes {
        self.state.clone()
    }

    fn restore(&mut self, state: &Bytes) -> Result<(), ProcessError> {
        self.naming = if state.first() == Some(&(Naming::Group as u8)) { Naming::Group } else { Naming::Partition };
        let Committed { written, states } = codec::decode(self.naming as u8, state)?;
        self.written = written;
        self.state = state.clone();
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
    naming: Naming,
    version: ClusterVersion,
) -> Result<Bytes, ProcessError> {
    let encode = |format| {
        let mut states = Vec::new();
        operator.save(format, &mut states)?;
        Ok::<Bytes, ProcessError>(codec::encode(naming as u8, &Committed { written: written.clone(), states }).into())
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

    use super::super::operators::{ByKey, Late, Source};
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
        operator.apply(Input::Record(Record::default()), &mut Late::default(), &mut |_| {});
        let bytes = encode_state(&*operator, &Written::default(), Naming::Partition, version)?;
        Ok(codec::decode::<Committed>(Naming::Partition as u8, &bytes)?.states)
    }

    #[test]
    fn json_state_is_restored_from_cluster_version_3_on_and_refused_before() {
        let state = json!({ "total": 7, "tags": ["a"] });
        let mut restored = keeping(json!(null));
        restored.load(&mut saved(state.clone(), ClusterVersion::V3).unwrap().into_iter()).unwrap();
        let mut emitted = Vec::new();
        restored.apply(Input::Record(Record::default()), &mut Late::default(), &mut |(_, state)| emitted.push(state));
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
        let committed = Committed { written, states: vec![vec![1, 2], Vec::new()] };
        let state = |naming: Naming| codec::encode(naming as u8, &committed);
        assert_eq!(state(Naming::Partition), [1, 3, 2, 251, 44, 1, 7, 251, 45, 1, 0, 2, 2, 1, 2, 0]);
        assert_eq!(state(Naming::Group), [2, 3, 2, 251, 44, 1, 7, 251, 45, 1, 0, 2, 2, 1, 2, 0]);
    }
}
