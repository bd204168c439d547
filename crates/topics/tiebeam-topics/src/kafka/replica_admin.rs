//! The interface through which a broker reads and changes the placement of replicas.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use tiebeam_wire::{GroupId, NodeId};

use crate::catalog::{Mode, NewTopic, TopicEntry, TopicError, TopicMeta};
use crate::settings::SettingChanges;

/// Places the replicas and the leaders of partitions. The node that hosts topics implements it.
///
/// A list `chosen` has the nodes of each new partition. If it is empty, the cluster chooses them.
pub trait ReplicaAdmin: Send + Sync + 'static {
    /// Creates a topic on the `chosen` nodes. Fails if it exists, also with the same settings.
    fn create_topic<'a>(
        &'a self,
        topic: NewTopic,
        settings: SettingChanges,
        chosen: &'a [Vec<NodeId>],
        mode: Mode,
    ) -> BoxFuture<'a, Result<Arc<TopicEntry>, AssignError>>;

    /// Adds partitions on the `chosen` nodes to `topic`, until it has `partitions`.
    fn add_partitions<'a>(
        &'a self,
        topic: &'a str,
        partitions: u32,
        chosen: &'a [Vec<NodeId>],
        mode: Mode,
    ) -> BoxFuture<'a, Result<Arc<TopicEntry>, AssignError>>;

    /// Returns the assignments of all partitions of `topics`. Reflects every change that was acknowledged before.
    fn assignments<'a>(
        &'a self,
        topics: &'a [TopicMeta],
    ) -> BoxFuture<'a, Result<BTreeMap<GroupId, Assignment>, TopicError>>;

    /// Stores new assignments for partitions of `topic`, whose replicas move afterwards. Returns for each why it was
    /// refused, if it was.
    fn reassign<'a>(
        &'a self,
        topic: &'a str,
        changes: Vec<(GroupId, Assignment)>,
    ) -> BoxFuture<'a, Result<Vec<Result<(), String>>, TopicError>>;

    /// Tries to make each of these nodes the leader of its partition. Returns the leaders before and afterwards.
    fn elect<'a>(
        &'a self,
        wanted: &'a [(GroupId, NodeId)],
    ) -> BoxFuture<'a, Result<Vec<[Option<NodeId>; 2]>, TopicError>>;

    /// Returns the directories in which this node keeps records.
    fn log_dirs(&self) -> BoxFuture<'_, Vec<LogDir>>;
}

/// The nodes that are to hold a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "the listener has to answer with all of it")]
pub struct Assignment {
    /// The first is the preferred leader.
    pub nodes: Vec<NodeId>,
    /// The nodes that held it before, while it moves.
    pub moves_from: Option<Vec<NodeId>>,
}

/// Why partitions were not created.
#[derive(Debug, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "each variant needs one of Kafka's error codes")]
pub enum AssignError {
    /// The chosen nodes can't hold them, for this reason.
    #[error("{0}")]
    Nodes(String),
    /// The catalog has refused them, or can't be reached.
    #[error(transparent)]
    Topic(#[from] TopicError),
}

/// A directory in which a node keeps records.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "the listener has to answer with all of it")]
pub struct LogDir {
    /// Where the directory is in the node's file system.
    pub path: String,
    /// The size of its volume and the bytes that records may still take there; `None` if it can't be measured.
    pub total_and_usable_bytes: Option<(u64, u64)>,
    /// The size in bytes of each replica in it, by topic and partition.
    pub replicas: BTreeMap<String, BTreeMap<u32, u64>>,
}
