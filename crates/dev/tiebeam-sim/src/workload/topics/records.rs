//! The records of the producers, readers and consumers of all nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};

use tiebeam_topics::batch::Record;
use tiebeam_wire::{Incarnation, NodeId};
use tiebeam_world::lock;

use super::partition_log::{PartitionLog, RecordId};
use crate::node_context::NodeContext;
use crate::workload::FinalState;

/// The topic that keeps all records.
pub(super) const ORDERS: Topic = Topic { name: "orders", partitions: 3 };
/// The topic that deletes records after [`AGE_MS_MAX`].
pub(super) const EVENTS: Topic = Topic { name: "events", partitions: 1 };
/// How long [`EVENTS`] keeps its records.
pub(super) const AGE_MS_MAX: u64 = 8_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Topic {
    pub(super) name: &'static str,
    pub(super) partitions: u32,
}

/// The offsets that a partition keeps. Extents are ordered by their starts, and then by their ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Extent {
    pub(super) start: u64,
    /// The offset after the last record.
    pub(super) end: u64,
}

#[derive(Debug, Default)]
pub(super) struct Partition {
    pub(super) log: PartitionLog,
    /// The offset after the last record that was acknowledged to its producer.
    pub(super) acknowledged: u64,
    /// The offsets that are kept, as the leader last reported them.
    pub(super) extent: Extent,
    /// The offset of the reader on each node.
    pub(super) readers: BTreeMap<NodeId, u64>,
    /// How far each node that has a replica has read it.
    pub(super) replicas: BTreeMap<NodeId, u64>,
    /// The committed offset of the consumer.
    pub(super) consumed: u64,
    /// The offsets that a member of the consumer group has handled.
    pub(super) handled: BTreeSet<u64>,
}

#[derive(Debug, Default)]
pub(super) struct Records {
    partitions: BTreeMap<(Topic, u32), Partition>,
    /// The timestamp of each record that was published, whatever became of it.
    pub(super) published: BTreeMap<RecordId, i64>,
    /// The producers that had a record acknowledged after all faults had ended, and have stopped.
    pub(super) finished: BTreeSet<(Topic, u64, Incarnation)>,
}

impl fmt::Display for Records {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("topics:")?;
        for ((topic, number), partition) in &self.partitions {
            let Extent { start, end } = partition.extent;
            write!(f, " {}/{number} has offsets {:?}", topic.name, start..end)?;
        }
        Ok(())
    }
}

impl Records {
    /// Describes a producer, reader or consumer that hasn't finished.
    pub(super) fn unfinished(&self, end: &FinalState) -> Option<String> {
        for (&node, &incarnation) in &end.latest {
            for (topic, producer) in [(ORDERS, node.0), (EVENTS, node.0), (ORDERS, resuming_producer(node))] {
                if !self.finished.contains(&(topic, producer, incarnation)) {
                    return Some(format!("producer {producer} of {} on {node} gets no acknowledgement", topic.name));
                }
            }
        }
        self.partitions.iter().find_map(|((topic, number), partition)| {
            Some(format!("{}/{number}: {}", topic.name, partition.unfinished(*topic, end)?))
        })
    }
}

impl Partition {
    fn unfinished(&self, topic: Topic, state: &FinalState) -> Option<String> {
        let Extent { start, end } = self.extent;
        if end < self.log.end() {
            return Some(format!("the leader's end is {end}, before {}", self.log.end()));
        }

        for node in state.latest.keys() {
            let read = self.readers.get(node).copied().unwrap_or(0);
            let replica = self.replicas.get(node);
            if read < end {
                return Some(format!("the reader on {node} is at {read} of {end}"));
            }
            if let Some(read) = replica.filter(|read| **read < end) {
                return Some(format!("the replica on {node} has {read} of {end} records"));
            }
        }

        if topic == EVENTS {
            return (start < end).then(|| format!("records {start} to {end} aren't deleted"));
        }

        if self.consumed < end {
            return Some(format!("the consumer is at {} of {end}", self.consumed));
        }
        let missed = (0..end).find(|offset| !self.handled.contains(offset))?;
        Some(format!("the consumer group hasn't handled offset {missed}"))
    }
}

/// Returns the number of the node's producer that resumes its sequence. The node's other producer has the node's id.
pub(super) const fn resuming_producer(node: NodeId) -> u64 {
    1_000 + node.0
}

#[derive(Clone, Debug, Default)]
pub(super) struct SharedRecords(Arc<Mutex<Records>>);

impl SharedRecords {
    pub(super) fn lock(&self) -> MutexGuard<'_, Records> {
        lock(&self.0)
    }

    pub(super) fn client(&self, node_ctx: &NodeContext, topic: Topic) -> Client {
        Client { node_ctx: node_ctx.clone(), topic, records: self.clone() }
    }
}

/// Records what one node sees of one topic.
#[derive(Clone, Debug)]
pub(super) struct Client {
    pub(super) node_ctx: NodeContext,
    pub(super) topic: Topic,
    pub(super) records: SharedRecords,
}

impl Client {
    pub(super) fn partition<T>(&self, number: u32, change: impl FnOnce(&mut Partition) -> T) -> T {
        change(self.records.lock().partitions.entry((self.topic, number)).or_default())
    }

    /// Reports a violated invariant of a partition.
    pub(super) fn fail(&self, partition: u32, text: &str) {
        self.node_ctx.env.fail(format!("{}/{partition} on {}: {text}", self.topic.name, self.node_ctx.node()));
    }

    /// Records that `id` is at `offset`.
    pub(super) fn observe(&self, partition: u32, offset: u64, id: RecordId) {
        if let Err(broken) = self.partition(partition, |partition| partition.log.observe(offset, id)) {
            self.fail(partition, &broken.to_string());
        }
    }

    /// Records a record that was read, and returns its id.
    pub(super) fn observe_read(&self, partition: u32, record: &Record) -> Option<RecordId> {
        let id = RecordId::of(record);
        match id {
            Some(id) => self.observe(partition, record.offset.get(), id),
            None => self.fail(partition, &format!("offset {} has a record that nobody sent", record.offset)),
        }
        id
    }
}
