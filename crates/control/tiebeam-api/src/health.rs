//! The health of a cluster's data: the one model behind commands, pages, metrics and Kafka's metadata.
//!
//! [`ClusterHealth::assess`] computes it from what the nodes report and from the groups that ought to exist.

mod assess;
mod listed;
mod problems;
#[cfg(test)]
mod tests;

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The number of groups, and of other obstacles, that a [`StopCheck`] names. The rest are only counted.
const STOP_GROUPS_MAX: usize = 100;

/// The first reason why a core whose log hangs isn't ready. Other nodes read it from gossip, which works without a
/// majority, so the words must stay.
#[doc(hidden)]
pub const LOG_HANGS: &str = "replicas take no entries";

/// The health of the cluster, as one node sees it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ClusterHealth {
    /// The problems, worst first; empty in a healthy cluster. After 20 of a kind, one more counts the rest.
    pub problems: Vec<HealthProblem>,
    /// All Raft groups in order of id, also those whose replicas are all down.
    pub groups: Vec<GroupHealth>,
    /// All topics in order of name.
    pub topics: Vec<TopicHealth>,
}

/// Something that is wrong with a node or with data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct HealthProblem {
    /// The category of the problem, for programs. `what` describes it for people.
    pub kind: ProblemKind,
    /// The id of the node, if it is about one.
    pub node: Option<u64>,
    /// The topic, if it is about one.
    pub topic: Option<String>,
    /// The name of its [object](crate::problems::ProblemObject); empty in the answer of an earlier release.
    #[serde(default)]
    pub object: String,
    /// What is wrong, in words.
    pub what: String,
    /// What to do.
    pub hint: String,
}

impl HealthProblem {
    /// Makes the problem for one of the [failures](crate::BackupJobView::failures) of backups.
    #[must_use]
    pub fn of_backup(failure: String) -> Self {
        // A failure begins with the kind of its job.
        let job = failure.split(' ').next().unwrap_or_default().to_owned();
        let hint = match job.as_str() {
            "verify" => "fix the cause, then run tiebeam backup verify",
            _ => "fix the cause, then run tiebeam backup create",
        };
        problems::problem(ProblemKind::BackupFailed, &job, failure, hint)
    }
}

/// The kinds of problems, the worst first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ProblemKind {
    /// A Raft group has no leader, so it can be neither read nor written. A group with a majority gets 0.3 s to elect
    /// one.
    Offline,
    /// No node reaches a core, or a permanent edge that hasn't stopped cleanly. `tiebeam cluster dismiss` ends the
    /// problem for an edge that won't return.
    NodeDown,
    /// A node is up but isn't ready, for example because it is cut off or one of its children keeps failing.
    NodeNotReady,
    /// A node has no room for records.
    StorageFull,
    /// A node refuses new work, because its memory or file handles are about to run out.
    Overloaded,
    /// A node has damaged or missing segments.
    Damaged,
    /// A replica has stopped until its node is restarted.
    Stopped,
    /// Instances of a deployment can't be placed, or fail.
    DeploymentDegraded,
    /// A Raft group has fewer replicas in sync than it should have.
    UnderReplicated,
    /// A replica is still receiving its data.
    CatchingUp,
    /// All replicas of a Raft group are in one zone, although the cluster has several.
    SingleZone,
    /// A node is up, but didn't report in time.
    NodeSilent,
    /// A node's disk is almost full.
    DiskAlmostFull,
    /// A node's CPU, memory or file handles are running out.
    ResourceLow,
    /// Exactly two cores vote, so the cluster stops if either of them fails.
    TwoVoters,
    /// The newest backup, or a verification after it, has failed. The next good backup ends the problem.
    BackupFailed,
    /// No backup has succeeded for two intervals of the schedule.
    BackupOverdue,
    /// A consumer group has been committing for 70 s, but never in a partition whose records have waited that long.
    Unread,
}

impl ProblemKind {
    /// Returns whether something doesn't work. The other kinds are warnings: the cluster works, but needs attention.
    #[must_use]
    pub fn is_critical(self) -> bool {
        self <= Self::Stopped
    }

    /// Returns whether it is about groups or topics. The other kinds are about nodes, backups or deployments.
    #[must_use]
    pub const fn is_about_data(self) -> bool {
        use ProblemKind::{CatchingUp, Offline, SingleZone, Stopped, UnderReplicated, Unread};
        matches!(self, Offline | Stopped | UnderReplicated | CatchingUp | SingleZone | Unread)
    }
}

/// Writes the words for people, such as `under-replicated`.
impl fmt::Display for ProblemKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Offline => "offline",
            Self::NodeDown => "down",
            Self::NodeNotReady => "not ready",
            Self::StorageFull => "storage full",
            Self::Overloaded => "overloaded",
            Self::Damaged => "damaged",
            Self::Stopped => "replica stopped",
            Self::DeploymentDegraded => "deployment degraded",
            Self::UnderReplicated => "under-replicated",
            Self::CatchingUp => "catching up",
            Self::SingleZone => "all in one zone",
            Self::NodeSilent => "no answer",
            Self::DiskAlmostFull => "disk almost full",
            Self::ResourceLow => "low on resources",
            Self::TwoVoters => "two voters",
            Self::BackupFailed => "backup failed",
            Self::BackupOverdue => "backup overdue",
            Self::Unread => "unread",
        })
    }
}

/// A Raft group that ought to exist, whether or not a node reports it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ExpectedGroup {
    /// The id of the Raft group, under which nodes report their replicas of it.
    pub group: u64,
    /// What it holds: `meta`, `flights/3`, `workflow/12`.
    pub name: String,
    /// The topic and the number of its partition, if it holds one.
    pub partition: Option<(String, u32)>,
    /// The ids of the nodes to which it is assigned.
    pub replicas: Vec<u64>,
    /// Those of them that were removed from the cluster permanently, and can't be started again.
    pub removed: Vec<u64>,
    /// How many replicas it should have, even if fewer are assigned; 0 if that is unknown.
    pub wanted: usize,
}

impl ExpectedGroup {
    /// Describes a group that isn't a partition of a topic.
    #[must_use]
    pub fn new(group: u64, name: impl Into<String>, replicas: impl IntoIterator<Item = u64>) -> Self {
        let replicas = replicas.into_iter().collect();
        Self { group, name: name.into(), partition: None, replicas, removed: Vec::new(), wanted: 0 }
    }

    /// Describes a partition of a topic.
    #[must_use]
    pub fn of_topic(group: u64, topic: &str, partition: u32, replicas: impl IntoIterator<Item = u64>) -> Self {
        let described = Self::new(group, format!("{topic}/{partition}"), replicas);
        Self { partition: Some((topic.to_owned(), partition)), ..described }
    }
}

/// The health of a Raft group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct GroupHealth {
    /// The id of the Raft group, under which nodes report their replicas of it.
    pub group: u64,
    /// What it holds: `meta`, `flights/3`, `workflow/12`.
    pub name: String,
    /// The topic, if it is a partition of one.
    pub topic: Option<String>,
    /// The number of that partition.
    pub partition: Option<u32>,
    /// The node id of its leader; none if it has none that can commit.
    pub leader: Option<u64>,
    /// Its voters and the replicas that are to become voters, in order of node.
    pub replicas: Vec<ReplicaHealth>,
    /// What is wrong with it, the worst first: `offline`, `stopped`, `under_replicated`, `catching_up`, `single_zone`.
    pub conditions: Vec<ProblemKind>,
}

impl GroupHealth {
    /// Returns whether `condition` is among its conditions.
    #[must_use]
    pub fn is(&self, condition: ProblemKind) -> bool {
        self.conditions.contains(&condition)
    }

    /// Returns its conditions in words, or `healthy`. That an offline group is under-replicated goes without saying.
    #[must_use]
    pub fn summary(&self) -> String {
        let is_implied = |kind: &ProblemKind| *kind == ProblemKind::UnderReplicated && self.is(ProblemKind::Offline);
        let words: Vec<_> = self.conditions.iter().filter(|kind| !is_implied(kind)).map(ToString::to_string).collect();
        if words.is_empty() { "healthy".to_owned() } else { words.join(", ") }
    }

    /// Returns the ids of the nodes whose replicas are in `state`.
    pub fn nodes(&self, state: ReplicaState) -> impl Iterator<Item = u64> {
        self.replicas.iter().filter(move |replica| replica.state == state).map(|replica| replica.node)
    }

    /// Returns whether too few of its voters work to elect a leader. Otherwise an offline group is only electing one.
    #[must_use]
    pub fn lacks_majority(&self) -> bool {
        !self.has_majority(|replica| replica.state.may_vote())
    }

    /// Returns whether it lacks a majority because replicas are down or have stopped, so that a request would only wait
    /// for its timeout. A group that is being founded lacks one too, but only for a moment.
    #[must_use]
    pub fn has_lost_majority(&self) -> bool {
        let is_lost = |replica: &ReplicaHealth| matches!(replica.state, ReplicaState::Down | ReplicaState::Stopped);
        self.lacks_majority() && self.replicas.iter().any(is_lost)
    }

    fn has_majority(&self, counts: impl Fn(&ReplicaHealth) -> bool) -> bool {
        let voters = || self.replicas.iter().filter(|replica| replica.votes);
        2 * voters().filter(|replica| counts(replica)).count() > voters().count()
    }
}

/// A replica of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ReplicaHealth {
    /// The id of its node.
    pub node: u64,
    /// Whether the replica is up and has the group's data.
    pub state: ReplicaState,
    /// Whether the group counts it among its voters.
    pub votes: bool,
    /// Whether it is to stay. Otherwise it is being moved away.
    pub stays: bool,
}

/// The state of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ReplicaState {
    /// It votes, and has the group's data.
    InSync,
    /// It lacks data, or doesn't vote yet.
    CatchingUp,
    /// Its node is up, but hasn't opened it, or it has received nothing yet.
    Empty,
    /// It has stopped until its node is restarted.
    Stopped,
    /// Its node is down or can't be reached, or the log of that node hangs.
    Down,
    /// Its node is up, but didn't report its status in time.
    Unknown,
}

impl ReplicaState {
    const fn may_vote(self) -> bool {
        matches!(self, Self::InSync | Self::CatchingUp | Self::Unknown)
    }
}

/// Writes the words for people, such as `in sync`.
impl fmt::Display for ReplicaState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::InSync => "in sync",
            Self::CatchingUp => "catching up",
            Self::Empty => "empty",
            Self::Stopped => "stopped",
            Self::Down => "down",
            Self::Unknown => "unknown",
        })
    }
}

/// The size and the health of a topic. The sums leave out partitions whose leader didn't report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TopicHealth {
    /// The name of the topic whose partitions are summed up here.
    pub topic: String,
    /// How many partitions it has.
    pub partitions: u32,
    /// How many of them are part of the sums.
    pub reported_partitions: u32,
    /// The size of the records that it keeps, on one replica.
    pub bytes: u64,
    /// The number of offsets that it keeps. A compacted topic has fewer records.
    pub records: u64,
    /// The number of records ever written. Two answers with equal `reported_partitions` give its rate.
    pub written_records: u64,
    /// The conditions of its partitions, the worst first.
    pub conditions: Vec<ProblemKind>,
    /// Its consumer groups that have never committed in partitions with records, in order of name.
    pub unread: Vec<UnreadPartitions>,
}

/// The partitions with records in which a consumer group has never committed, although it has in others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct UnreadPartitions {
    /// The name of the consumer group that doesn't read these partitions.
    pub group: String,
    /// How many such partitions there are.
    pub partitions: u32,
    /// The records that wait in them.
    pub records: u64,
}

/// Whether a node can be stopped now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct StopCheck {
    /// The id of the node.
    pub node: u64,
    /// Whether each group in which it votes has a majority in sync without it, and there is no other obstacle.
    pub can_stop: bool,
    /// The number of groups that would be offline without it.
    pub offline_count: usize,
    /// The names of the first 100 of them.
    pub offline: Vec<String>,
    /// What else forbids the stop, in sentences.
    #[serde(default)]
    pub obstacles: Vec<String>,
}

impl StopCheck {
    /// Separates an obstacle that doesn't end by itself from what to do about it.
    pub const NEEDS_ACTION: &str = "; waiting won't help: ";

    /// Returns whether there are obstacles, and none of them ends by itself.
    #[must_use]
    pub fn needs_action(&self) -> bool {
        !self.obstacles.is_empty() && self.obstacles.iter().all(|obstacle| obstacle.contains(Self::NEEDS_ACTION))
    }

    /// Adds reasons that forbid the stop.
    #[must_use]
    pub fn with_obstacles(mut self, obstacles: Vec<String>) -> Self {
        self.can_stop &= obstacles.is_empty();
        self.obstacles.extend(obstacles);
        self.obstacles.truncate(STOP_GROUPS_MAX);
        self
    }
}

impl ClusterHealth {
    /// Returns the group with the id `group`.
    #[must_use]
    pub fn group(&self, group: u64) -> Option<&GroupHealth> {
        self.groups.get(self.groups.binary_search_by_key(&group, |group| group.group).ok()?)
    }

    /// Returns the groups that hold the partitions of `topic`.
    pub fn partitions_of<'a>(&'a self, topic: &'a str) -> impl Iterator<Item = &'a GroupHealth> {
        self.groups.iter().filter(move |group| group.topic.as_deref() == Some(topic))
    }

    /// Checks whether the groups let `node` stop. Only replicas that are known to be in sync count.
    #[must_use]
    pub fn can_stop(&self, node: u64) -> StopCheck {
        let needs_node = |group: &&GroupHealth| {
            group.replicas.iter().any(|replica| replica.node == node && replica.votes)
                && !group.has_majority(|replica| replica.node != node && replica.state == ReplicaState::InSync)
        };
        let groups: Vec<_> = self.groups.iter().filter(needs_node).collect();
        let offline = groups.iter().take(STOP_GROUPS_MAX).map(|group| group.name.clone()).collect();
        StopCheck { node, can_stop: groups.is_empty(), offline_count: groups.len(), offline, obstacles: Vec::new() }
    }
}
