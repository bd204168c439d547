//! Defines the admin API: its operations, and the data that they take and return.
//!
//! Each [`Operation`] is declared once, in [`operations`](mod@operations), with its method, path, role and types. The
//! router of a node, its role check, the [`openapi`] description and the typed client all follow from that declaration.
//!
//! The types are sent as JSON to browsers, to scripts and between nodes. New fields may be added with a default, and
//! existing ones never change, so nodes of neighbouring versions understand each other. Only the types for actors use a
//! positional encoding between nodes.

mod actor;
mod alert;
mod analytics;
mod audit;
mod backup;
pub mod bridge;
mod cache;
pub mod certificate;
mod chaos;
pub mod declared;
pub mod deployment;
mod epoch;
mod event;
mod health;
mod join_token;
mod key;
pub mod links;
mod log;
mod loss;
mod metric;
pub mod model;
mod nesting;
pub mod node_name;
pub mod openapi;
pub mod operation;
pub mod operations;
mod pipeline;
mod problem;
pub mod problems;
mod queue;
mod recovery;
pub mod rights;
pub mod route;
pub mod schedule;
mod service;
mod setting;
pub mod shared_data;
mod task;
mod topic;
mod topic_settings;
mod topic_transaction;
mod upgrade;
mod workflow;

use std::cmp::Reverse;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
#[doc(inline)]
pub use tiebeam_views::{
    ActorEvent, ActorTies, ActorView, CacheUsage, ChildView, CoreLoadView, CrashView, EventView, MoveView,
    RebalanceView, SupervisedView, TreeLine, actor_tree, binding, durable,
};

pub use self::actor::{ActorControl, ActorDetail, ActorRank, ActorState};
pub use self::alert::{AlertList, AlertRule, AlertRuleOrigin, AlertRuleView, AlertView};
pub use self::analytics::{
    DurationPercentiles, ExportFormat, ExportedWorkflow, TrendBucket, WorkflowSummary, WorkflowTrends,
};
pub use self::audit::AuditEntry;
pub use self::backup::{BackupJobKind, BackupJobStatus, BackupJobView, BackupView};
pub use self::cache::{CacheList, CacheView};
pub use self::chaos::{ChaosCounts, ChaosLevel, ChaosNodeView, ChaosRun, ChaosView, ParseChaosLevelError};
pub use self::epoch::EpochView;
pub use self::event::{EventOrder, EventPage, NewEvent, is_kind_within};
pub use self::health::{
    ClusterHealth, ExpectedGroup, GroupHealth, HealthProblem, LOG_HANGS, ProblemKind, ReplicaHealth, ReplicaState,
    StopCheck, TopicHealth, UnreadPartitions,
};
pub use self::join_token::{JoinRole, JoinTokenView, NewJoinToken, ParseJoinRoleError};
pub use self::key::{
    KeyPage, KeyView, LeaseView, RESERVED_PREFIXES, RevisionView, SCHEMAS_PREFIX, Transaction, TransactionCondition,
    TransactionOperation, TransactionResult, holds_secret, reserves,
};
pub use self::log::{LOG_FILTER_SETTING, LogFilters, LogLevel, LogLine, LogPage, ParseLogLevelError};
pub use self::loss::{LossView, OffsetRange};
pub use self::metric::{
    Aggregation, InvalidMetricQuery, LabelMatcher, MatchOperator, MetricFunction, MetricKind, MetricList, MetricQuery,
    MetricResult, MetricSeries, MetricView, UnansweredNode,
};
pub use self::operation::{Declaration, Operation, Role};
pub use self::pipeline::{PipelineView, StageView};
pub use self::problem::ProblemDetails;
pub use self::queue::{JobCountsView, JobView, QueueChange, QueuePartitionView, QueueView, Receipts};
pub use self::recovery::{RecoveredGroup, RecoveryRequest, RecoveryView};
pub use self::service::{InstanceView, NewInstance, ServiceView};
pub use self::setting::{MASK, SECRETS_PREFIX, SettingVersion, SettingView, StoredSetting};
pub use self::task::{TaskList, TaskView};
pub use self::topic::{
    Data, DelayedRecords, Deleted, GroupPartitionView, GroupReset, GroupView, HeaderView, NewRecord, NewRecords,
    NewTopic, RecordCount, RecordPosition, RecordView, RecordsPage, RetentionView, TopicChange, TopicDetails,
    TopicPartitionView, TopicView,
};
pub use self::topic_settings::{TopicOptions, TopicPreset, TopicSettingView, TopicUpdate};
pub use self::topic_transaction::{TopicTransactionState, TopicTransactionView};
pub use self::upgrade::{NodeVersionView, StateChecksum, UpgradeView};
pub use self::workflow::{
    AnswerView, AttributeFilter, BulkAction, BulkView, DefinitionView, DeployedView, DryRunView, InputAndPayload,
    MapItemView, MapRunView, PlaceView, RefusedInstanceView, SignalView, StartedView, WaitView, WorkflowEvent,
    WorkflowView,
};

/// One replica of a group, as its node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupStatus {
    /// The group's id.
    pub group: u64,
    /// What the group holds: `meta`, `flights/3`, `workflow/12`.
    pub name: String,
    /// The node ids of its voters.
    pub members: Vec<u64>,
    /// The node ids that are to be its voters. They differ from `members` while replicas move.
    #[serde(default)]
    pub holders: Vec<u64>,
    /// The newest term that the replica knows.
    pub term: u64,
    /// Node id of the leader, if known.
    pub leader: Option<u64>,
    /// Entries applied by this replica.
    pub applied: u64,
    /// Why the replica has stopped permanently, if it has.
    pub stopped: Option<String>,
    /// Whether the replica is idle because there are no writes.
    #[serde(default)]
    pub rests: bool,
}

impl GroupStatus {
    /// Returns the nodes to which the group's replicas are moving, in order of id; none if they are in place.
    #[must_use]
    pub fn moves_to(&self) -> Option<&[u64]> {
        (!self.holders.is_empty() && self.holders != self.members).then_some(&*self.holders)
    }
}

/// A consumer of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ConsumerStatus {
    /// The name under which the consumer commits its offset.
    pub name: String,
    /// The offset of the next record that it will read.
    pub offset: u64,
}

/// A partition, as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PartitionStatus {
    /// The name of the topic to which the partition belongs.
    pub topic: String,
    /// The partition's number in the topic, from 0.
    pub partition: u32,
    /// The offset of the next record.
    pub end_offset: u64,
    /// The number of batches that a producer repeated and that were not stored again.
    pub duplicates: u64,
    /// Its consumers, in order of name.
    pub consumers: Vec<ConsumerStatus>,
    /// The offset of the oldest record that is kept.
    #[serde(default)]
    pub start_offset: u64,
    /// The size of the records that are kept.
    #[serde(default)]
    pub bytes: u64,
}

/// The number of workflow instances by state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WorkflowCounts {
    /// All instances ever started.
    pub started: u64,
    /// Instances that haven't ended.
    pub running: u64,
    /// Instances that succeeded.
    pub completed: u64,
    /// Instances that failed, after all compensations were done.
    pub compensated: u64,
    /// Instances that failed without anything to compensate.
    pub failed: u64,
    /// Instances that were cancelled without anything to compensate.
    #[serde(default)]
    pub cancelled: u64,
    /// Unfinished instances whose journal is more than half full.
    #[serde(default)]
    pub large_journals: u64,
    /// Instances that a bug in their code has stopped. They need manual intervention.
    pub stuck: u64,
    /// Failed attempts of steps that were retried.
    pub retries: u64,
    /// Requests to start an instance that already existed.
    pub duplicates: u64,
}

impl WorkflowCounts {
    /// Returns the sum of two counts.
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            started: self.started + other.started,
            running: self.running + other.running,
            completed: self.completed + other.completed,
            compensated: self.compensated + other.compensated,
            failed: self.failed + other.failed,
            cancelled: self.cancelled + other.cancelled,
            large_journals: self.large_journals + other.large_journals,
            stuck: self.stuck + other.stuck,
            retries: self.retries + other.retries,
            duplicates: self.duplicates + other.duplicates,
        }
    }
}

/// A workflow partition, as its leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WorkflowPartition {
    /// The partition's number, from 0.
    pub partition: u32,
    /// The numbers of the instances in this partition, by status.
    pub counts: WorkflowCounts,
}

/// A resource of a node that is running out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ResourceAlarm {
    /// `cpu`, `memory`, `disk` or `files`.
    pub resource: String,
    /// How much of it is in use, in words.
    pub what: String,
    /// Whether the node refuses new work because of it.
    pub refuses_work: bool,
}

/// The status of a node, as it reports it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeStatus {
    /// The id by which Raft groups name the node as a leader or a voter.
    pub id: u64,
    /// The name from the node's configuration. Commands take it in place of the id.
    pub name: String,
    /// `core` or `edge`.
    pub role: String,
    /// Numbers the node's starts; grows with each.
    pub incarnation: u64,
    /// Milliseconds since it started.
    pub uptime_ms: u64,
    /// The number of actors.
    pub processes: u64,
    /// Its replicas, in order of group.
    pub groups: Vec<GroupStatus>,
    /// The partitions that it leads.
    pub partitions: Vec<PartitionStatus>,
    /// The workflow partitions that it leads.
    pub workflows: Vec<WorkflowPartition>,
    /// The faults that chaos mode has injected; none if the node's configuration doesn't allow it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub chaos: Option<ChaosCounts>,
    /// How much memory its process has; 0 if unknown.
    #[serde(default)]
    pub memory_bytes: u64,
    /// The size of the disk with its directory; 0 if unknown.
    #[serde(default)]
    pub disk_bytes: u64,
    /// How much the node may still write to that disk.
    #[serde(default)]
    pub disk_free_bytes: u64,
    /// Whether a volume or the memory for topics has only its reserve left, so that the node's partitions refuse records.
    #[serde(default)]
    pub refuses_records: bool,
    /// The number of its replicas with a damaged or missing segment that wasn't copied again yet.
    #[serde(default)]
    pub damaged_replicas: u64,
    /// How much more free space it needs before the cluster's version can be raised.
    #[serde(default)]
    pub upgrade_lacks_bytes: u64,
    /// The ids of the groups whose replicas on this node know that they lack data, or don't vote yet.
    #[serde(default)]
    pub catching_up: Vec<u64>,
    /// The [failures](BackupJobView::failures) of the cluster's backups, if this node makes backups.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub backup_failures: Vec<String>,
    /// Whether its backups have a schedule, and none has succeeded for two intervals.
    #[serde(default)]
    pub is_backup_overdue: bool,
    /// The problem of each degraded deployment, if this node runs the orchestrator.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub degraded_deployments: Vec<String>,
    /// The resources that are running out; none if its program has no resource monitor.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alarms: Option<Vec<ResourceAlarm>>,
}

impl NodeStatus {
    /// Returns whether it has an alarm for its disk. Without a resource monitor: whether less than a tenth is free.
    #[must_use]
    pub fn is_disk_almost_full(&self) -> bool {
        match &self.alarms {
            Some(alarms) => alarms.iter().any(|alarm| alarm.resource == "disk"),
            None => self.disk_free_bytes < self.disk_bytes / 10,
        }
    }
}

/// A member of the cluster, as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MemberView {
    /// The id by which Raft groups name the node as a leader or a voter.
    pub id: u64,
    /// The name from the node's configuration. Commands take it in place of the id.
    pub name: String,
    /// `core` or `edge`.
    pub role: String,
    /// Where it listens.
    pub address: String,
    /// Numbers the node's starts; grows with each.
    pub incarnation: u64,
    /// Whether it is up.
    pub up: bool,
    /// Its last status; none if it didn't answer in time.
    pub status: Option<NodeStatus>,
    /// The version of its program, from gossip; empty if unknown.
    #[serde(default)]
    pub version: String,
    /// Its zone; empty if it has none.
    #[serde(default)]
    pub zone: String,
    /// Whether it is ready, from gossip; none if unknown.
    #[serde(default)]
    pub ready: Option<bool>,
    /// Why it isn't ready; empty if it is.
    #[serde(default)]
    pub unready_why: String,
    /// Its load in percent, from gossip, in steps of ten.
    #[serde(default)]
    pub load_percent: u32,
    /// The role of a core node in votes: `votes`, `joins` if it is about to vote, `leaves` if it is about to stop,
    /// `stores` if it only holds replicas, `drains` if it is to hold none, or `spare`. Empty for edge nodes.
    #[serde(default)]
    pub duty: String,
}

/// The cluster, as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterView {
    /// The cluster's name.
    pub cluster: String,
    /// The id of the node whose view this is.
    pub seen_by: u64,
    /// All members, in order of id.
    pub members: Vec<MemberView>,
}

impl ClusterView {
    /// Returns all groups in order of id, each as its leader sees it. Without a leader's answer, the replica with the
    /// newest term counts.
    #[must_use]
    pub fn groups(&self) -> Vec<&GroupStatus> {
        best_views(self.statuses().flat_map(|status| status.groups.iter().map(|group| (status.id, group))))
    }

    /// Returns the partitions of all topics, in order of topic and number.
    #[must_use]
    pub fn partitions(&self) -> Vec<&PartitionStatus> {
        let mut all: Vec<_> = self.statuses().flat_map(|s| &s.partitions).collect();
        all.sort_by(|a, b| (&a.topic, a.partition, b.end_offset).cmp(&(&b.topic, b.partition, a.end_offset)));
        all.dedup_by(|a, b| (&a.topic, a.partition) == (&b.topic, b.partition));
        all
    }

    /// Returns the number of workflow instances in all groups whose leader answered.
    #[must_use]
    pub fn workflows(&self) -> WorkflowCounts {
        let mut all: Vec<_> = self.statuses().flat_map(|s| &s.workflows).collect();
        // A deposed leader that doesn't know of its successor answers as well. It has counted fewer starts.
        all.sort_by_key(|w| (w.partition, Reverse(w.counts.started)));
        all.dedup_by_key(|w| w.partition);
        all.into_iter().fold(WorkflowCounts::default(), |sum, partition| sum.plus(partition.counts))
    }

    fn statuses(&self) -> impl Iterator<Item = &NodeStatus> {
        self.members.iter().filter_map(|m| m.status.as_ref())
    }
}

/// Selects one of the views that nodes have of each group: that with the newest term, and within it the leader's.
fn best_views<'a>(views: impl Iterator<Item = (u64, &'a GroupStatus)>) -> Vec<&'a GroupStatus> {
    let mut views: Vec<_> = views.collect();
    views.sort_by_key(|(node, view)| (view.group, Reverse((view.term, view.leader == Some(*node)))));
    views.dedup_by_key(|(_, view)| view.group);
    views.into_iter().map(|(_, view)| view).collect()
}

/// A change of the core nodes that vote and hold replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum CoreChange {
    /// Makes this node a core node that votes.
    Add(u64),
    /// Removes this node for good, whether or not it is a core node.
    Remove(u64),
    /// Makes `new` a core node in place of `old`, which is removed for good.
    Replace {
        /// The node to remove.
        old: u64,
        /// The node to add.
        new: u64,
    },
}

const fn default_true() -> bool {
    true
}

/// The answer of `/api/health` and `/api/live`: HTTP 200 if the node is `ready` or `live`, else 503.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Health {
    /// Readiness: whether the node accepts requests. Its replicas have then caught up since its start and vote,
    /// none has stopped, the disk has space, and the node isn't cut off.
    pub ready: bool,
    /// Liveness: whether the node can become ready without a restart. That is also the case with a full disk or without
    /// a majority.
    #[serde(default = "default_true")]
    pub live: bool,
    /// The node's id.
    pub node: u64,
    /// Why the node isn't ready; empty if it is.
    pub reasons: Vec<String>,
    /// `majority` if the node reaches a majority of the core nodes, `cut off` if it has lost it, and `unknown` if it
    /// hasn't reached one since its start.
    #[serde(default)]
    pub standing: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn view(term: u64, leader: u64, applied: u64) -> GroupStatus {
        let name = String::new();
        let members = Vec::new();
        let holders = Vec::new();
        GroupStatus {
            group: 1,
            name,
            members,
            holders,
            term,
            leader: Some(leader),
            applied,
            stopped: None,
            rests: false,
        }
    }

    #[test]
    fn group_is_shown_as_the_leader_of_the_newest_term_sees_it() {
        let deposed = view(1, 1, 5);
        let leader = view(2, 2, 9);
        let follower = view(2, 2, 7);
        assert_eq!(best_views([(1, &deposed), (2, &leader), (3, &follower)].into_iter()), [&leader]);
        assert_eq!(best_views([(3, &follower), (2, &leader), (1, &deposed)].into_iter()), [&leader]);
        assert_eq!(best_views([(1, &deposed), (3, &follower)].into_iter()), [&follower]);
    }
}
