//! The parts that the engines and the outboxes of a node share.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};

use futures::future::BoxFuture;
use tiebeam_actor::Addr;
use tiebeam_cluster::Cluster;
use tiebeam_log::Group;
use tiebeam_topics::producer::{OpenError, Producer};
use tiebeam_wire::{Instant, NodeId};
use tiebeam_workflow::{Partition, Workflows};

use crate::client::DurableActors;
use crate::commit_limit::CommitLimit;
use crate::distance::{Distance, Distances};
use crate::effects::{Destination, Publication};
use crate::host::{Codes, DurableHost, hosts_of};
use crate::job::Reply;

/// Opens a producer, for the name of a topic and the name of the producer.
pub type OpenProducer = Box<dyn Fn(String, String) -> BoxFuture<'static, Result<Producer, OpenError>> + Send + Sync>;

/// The records of a test, by topic, time of the commit, partition of the actor, and number in the outbox.
pub(crate) type MemoryRecords = Arc<Mutex<BTreeMap<(String, i64, u32, u64), Publication>>>;

/// The receiver of published records.
pub(crate) enum Topics {
    Cluster(OpenProducer),
    Memory(MemoryRecords),
}

pub(crate) struct Shared {
    /// `None` in a test kit.
    pub(crate) cluster: Option<Cluster>,
    /// The hosts of a test kit, by kind.
    pub(crate) kit_hosts: BTreeMap<String, Addr<DurableHost>>,
    pub(crate) distances: Distances,
    pub(crate) codes: Codes,
    pub(crate) client: DurableActors,
    pub(crate) workflows: Workflows,
    pub(crate) topics: Topics,
    /// Returns why the node takes no new work.
    pub(crate) overload: Box<dyn Fn() -> Option<String> + Send + Sync>,
    pub(crate) commit_limit: CommitLimit,
    pub(crate) counters: Counters,
    /// The calls, and the attempts of messages, for which no code could read the actor.
    pub(crate) unreadable: AtomicU64,
    /// The partitions that this node leads, for metrics.
    pub(crate) led: Mutex<BTreeMap<u32, Group<Partition>>>,
    /// Why the last attempt to empty an outbox of those partitions has failed.
    pub(crate) problems: Mutex<BTreeMap<(u32, Destination), Blockage>>,
}

/// A series of failed attempts to empty an outbox.
pub(crate) struct Blockage {
    /// When the first one began.
    pub(crate) since: Instant,
    /// The error of the last one.
    pub(crate) error: String,
}

/// The methods that have run for the partitions of this node, by [`OUTCOMES`].
#[derive(Debug, Default)]
pub(crate) struct Counters(pub(crate) [AtomicU64; 3]);

pub(crate) const OUTCOMES: [&str; 3] = ["ok", "refused", "failed"];

impl Shared {
    /// Makes the parts of engines that have no cluster, and are never overloaded.
    pub(crate) fn new(codes: Codes, client: DurableActors, workflows: Workflows, topics: Topics) -> Self {
        Self {
            cluster: None,
            kit_hosts: BTreeMap::new(),
            distances: Distances::default(),
            codes,
            client,
            workflows,
            topics,
            overload: Box::new(|| None),
            commit_limit: CommitLimit::of_runtime(),
            counters: Counters::default(),
            unreadable: AtomicU64::new(0),
            led: Mutex::default(),
            problems: Mutex::default(),
        }
    }

    pub(crate) fn hosts_of(&self, kind: &str) -> Vec<Addr<DurableHost>> {
        match &self.cluster {
            Some(cluster) => hosts_of(cluster, kind),
            None => self.kit_hosts.get(kind).cloned().into_iter().collect(),
        }
    }

    pub(crate) fn distance_of(&self, node: NodeId) -> Distance {
        self.cluster.as_ref().map_or(Distance::ThisNode, |cluster| self.distances.of(cluster, node))
    }
}

impl Counters {
    pub(crate) const fn of(&self, reply: &Reply) -> &AtomicU64 {
        match reply {
            Reply::Value(_) => &self.0[0],
            Reply::Refused(_) => &self.0[1],
            Reply::Failed(_) => &self.0[2],
        }
    }
}
