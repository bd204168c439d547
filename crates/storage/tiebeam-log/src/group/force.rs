//! Makes one replica the only voter of a group that has lost its majority for good.
//!
//! The replica hands its own Raft core the append of a leader that doesn't exist: a much later term, and a membership
//! in which it votes alone. So the change is an ordinary entry, which is durable and replicated like any other, and the
//! node needs no restart.
//!
//! Raft's guarantees end here. Entries that only the lost replicas had are gone, and those replicas could still elect a
//! leader among themselves. The caller must make sure that they never reach a surviving replica again.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use openraft::entry::RaftEntry;
use openraft::raft::AppendEntriesRequest;
use openraft::vote::RaftLeaderId;
use openraft::{LogIdOptionExt, Membership};
use serde::{Deserialize, Serialize};
use tiebeam_wire::{GroupId, NodeId};
use tiebeam_world::lock;

use super::error::ProposeError;
use super::majority::VoterSets;
use super::replica::Replica;
use crate::disk_check::DiskCheck;
use crate::raft_logging::filtered;
use crate::type_config::{Command, Entry, LogId, RaftTypes, Vote};

/// By how much the term grows. The lost replicas may have had later terms than any survivor knows of: each end of a
/// hibernation begins one.
const TERM_GAP: u64 = 100_000;

/// The leader that the forced entries name. No node has this id.
pub(super) const NO_NODE: u64 = 0;

/// How long the only voter may take to lead. It first applies its whole log.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);

/// Identifies an entry of a group's log. Of two logs, the one whose last entry is greater is the more advanced one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogPosition {
    /// The term of the leader that wrote the entry.
    pub term: u64,
    /// That leader.
    pub leader: NodeId,
    /// The Raft index of the entry.
    pub index: u64,
}

impl LogPosition {
    pub(crate) fn of(id: LogId) -> Self {
        let leader = id.committed_leader_id();
        Self { term: leader.term, leader: NodeId(leader.node_id), index: id.index() }
    }
}

/// The order to make a replica the only voter of its group; see [`Groups::force_voter`](crate::Groups::force_voter).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForceVoter {
    /// The group that is to continue from this node's replica alone.
    pub group: GroupId,
    /// The other nodes with a surviving replica. They get the log as learners.
    pub learners: BTreeSet<NodeId>,
    /// The last entry that any surviving replica knows to be committed.
    pub committed: Option<LogPosition>,
    /// A command that is applied before any new one.
    pub command: Option<Bytes>,
}

/// Why a replica doesn't lead after [`Groups::force_voter`](crate::Groups::force_voter).
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ForceError {
    /// The log lacks [`ForceVoter::committed`], which another replica may have applied. Nothing was changed.
    #[error("this replica of group {0} lacks an entry that another one has committed")]
    LacksCommitted(GroupId),
    /// The call can be repeated.
    #[error("group {group} can't be recovered yet: {reason}")]
    NotYet {
        /// The group that wasn't forced.
        group: GroupId,
        /// What stands in the way, such as a founding in progress or an error of the disk.
        reason: String,
    },
}

impl Replica {
    pub(crate) async fn force_voter(&self, order: ForceVoter) -> Result<(), ForceError> {
        let not_yet = |reason: &dyn ToString| ForceError::NotYet { group: self.id, reason: reason.to_string() };
        if let Some(committed) = order.committed
            && !self.has_entry(committed).map_err(|error| not_yet(&error))?
        {
            return Err(ForceError::LacksCommitted(self.id));
        }
        if self.store().is_blank() && self.needs_no_force().await {
            return Err(not_yet(&"it is being founded, or another replica has its log"));
        }

        if !self.is_only_voter() {
            self.append_membership(order).await.map_err(|error| not_yet(&error))?;
            tracing::warn!(group = %self.id, entries = self.store().count(), "group continues from this replica alone");
        }
        if let Some(starts) = &self.parts.starts {
            starts.rejoined(self.id).await.map_err(|error| not_yet(&error))?;
        }

        let (_, election_timeout_max) = self.parts.config.election_timeout;
        // The entries that its peers have named are given up.
        *lock(&self.disk_check) = DiskCheck::new(election_timeout_max);
        self.takes_part.store(true, Ordering::Release);
        self.allow_elections();

        let raft = self.raft().await.map_err(|error| not_yet(&error))?;
        raft.trigger().elect(false).await.map_err(|error| not_yet(&error))?;
        let leads = tiebeam_world::timeout(LEADER_TIMEOUT, self.wait_until_leader()).await;
        leads.map(drop).map_err(|_| not_yet(&"its replica doesn't lead yet"))
    }

    /// Returns whether this replica votes alone.
    pub(super) fn is_only_voter(&self) -> bool {
        self.voters() == [self.parts.node]
    }

    /// Returns the sets of voters that each need a majority: two while the voters change.
    pub(crate) fn voter_sets(&self) -> Vec<BTreeSet<NodeId>> {
        VoterSets::of(&self.membership()).sets
    }

    /// Purged entries were committed, so they can't differ from another committed one.
    fn has_entry(&self, wanted: LogPosition) -> std::io::Result<bool> {
        let store = self.store();
        if wanted.index < store.first() {
            return Ok(true);
        }
        let found = store.read(wanted.index, wanted.index + 1, 1)?.pop();
        Ok(found.is_some_and(|entry| LogPosition::of(entry.log_id) == wanted))
    }

    async fn append_membership(&self, order: ForceVoter) -> Result<(), ProposeError> {
        self.wake_alone("a recovery forces this replica to vote alone");
        let joined_in = self.store().join_point().map_or(0, |join_point| LogPosition::of(join_point).term);
        let vote = Vote::new_committed(self.leadership().term.max(joined_in) + TERM_GAP, NO_NODE);
        // The later term comes first. From then on no other leader changes the log, so its end stays where it is.
        self.append(vote, None, Vec::new()).await?;
        let (last, _) = self.store().last_and_committed().map_err(|error| self.stopped(&error))?;
        let mut ids = (last.next_index()..).map(|index| LogId::new(vote.leader_id().to_committed(), index));
        let mut next_id = || ids.next().expect("the range has no end");
        let mut entries = Vec::from_iter(order.command.map(|command| Entry::new_normal(next_id(), Command(command))));
        let voters = vec![BTreeSet::from([self.parts.node.0])];
        let membership = Membership::new_with_defaults(voters, order.learners.iter().map(|node| node.0));
        entries.push(Entry::new_membership(next_id(), membership));
        self.append(vote, last, entries).await
    }

    /// Appends and commits `entries`, and returns when they are on the disk.
    async fn append(&self, vote: Vote, prev_log_id: Option<LogId>, entries: Vec<Entry>) -> Result<(), ProposeError> {
        let leader_commit = entries.last().map(|entry| entry.log_id);
        self.append_locally(AppendEntriesRequest { vote, prev_log_id, entries, leader_commit }).await
    }

    /// Hands `request` to this replica's own Raft core, and returns when its vote and entries are on the disk.
    pub(super) async fn append_locally(&self, request: AppendEntriesRequest<RaftTypes>) -> Result<(), ProposeError> {
        let raft = self.raft().await?;
        match filtered(Box::pin(raft.append_entries(request))).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(refusal)) => Err(self.stopped(&refusal)),
            Err(error) => Err(self.stopped(&error)),
        }
    }
}
