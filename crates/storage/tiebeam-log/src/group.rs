//! A node's replica of a replicated log, and the handle to it.

mod append_order;
mod batching;
mod candidacy;
mod compact;
mod conflict;
mod copied;
mod error;
mod exclusion;
mod first_entry;
mod force;
mod held_founding;
mod in_sequence;
mod join_point;
mod lifecycle;
mod majority;
mod membership;
mod ordered;
mod outdated;
mod quiesce;
mod raft_slot;
mod read_rounds;
mod recovery;
mod reelection;
mod refusal;
mod replica;
mod second_founding;
mod sequencer;
mod serve;
mod status;
mod store_files;
mod timers;

use std::fmt;
use std::future::Future;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::EntryPayload;
use openraft::ReadPolicy;
use tiebeam_wire::{ClusterVersion, GroupId, NodeId};
use tiebeam_world::ClusterClock;

pub use self::batching::{BatchedReply, BatchingGuard};
pub(crate) use self::error::ChangeError;
pub use self::error::{OpenError, ProposeError};
pub use self::force::{ForceError, ForceVoter, LogPosition};
#[cfg(test)]
pub(crate) use self::majority::VoterSets;
pub use self::membership::Rejoining;
pub use self::ordered::Appended;
pub(crate) use self::recovery::Recovery;
pub(crate) use self::refusal::Refusal;
pub(crate) use self::replica::{Parts, Replica};
pub use self::status::{GroupStatus, Holders, LedGroup, Term};
use crate::StateMachine;

/// The maximum size of the entries that one call of [`Group::commands`] reads, in bytes.
const COMMANDS_BYTES_MAX: usize = 8 * 1024 * 1024;

/// A handle to this node's replica of a group. Cheap to clone; dropping it stops nothing.
pub struct Group<S: StateMachine> {
    replica: Arc<Replica>,
    state: PhantomData<fn() -> S>,
}

impl<S: StateMachine> Clone for Group<S> {
    fn clone(&self) -> Self {
        Self { replica: Arc::clone(&self.replica), state: PhantomData }
    }
}

impl<S: StateMachine> fmt::Debug for Group<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Group").field("id", &self.replica.id).finish_non_exhaustive()
    }
}

/// Commands read back from the log.
#[derive(Clone, Debug, Default)]
pub struct Commands {
    /// Raft index and command, in order; indexes may jump over entries that are Raft's own.
    pub items: Vec<(u64, Bytes)>,
    /// The index from which to continue reading.
    pub next: u64,
}

/// Why commands can't be read back.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum CommandsError {
    /// Entries before `first` were purged.
    #[error("group {group} has entries from {first} on, but entry {asked} was requested")]
    Purged {
        /// The group whose log was read.
        group: GroupId,
        /// The first index that is still there.
        first: u64,
        /// The Raft index from which the caller wanted to read.
        asked: u64,
    },
    /// The log could not be read.
    #[error("log of group {group} can't be read")]
    Io {
        /// The group whose log was read or written.
        group: GroupId,
        /// The error of the disk.
        #[source]
        source: std::io::Error,
    },
}

/// Waits until `is_reached` holds for the state of `group`. It is called on the group's thread after entries were
/// applied, so that those which don't matter wake no other thread. Keep it short.
pub fn wait_for_state<S: StateMachine>(
    group: &Group<S>,
    mut is_reached: impl FnMut(&S) -> bool + Send + 'static,
) -> BoxFuture<'_, ()> {
    let watched = group.clone();
    let wait = async move {
        let mut applied = watched.applied();
        while !watched.read(&mut is_reached) {
            applied = watched.applied_past(applied).await;
        }
    };
    Box::pin(group.replica.tasks().run("log.wait_for_state", Box::pin(wait)))
}

impl<S: StateMachine> Group<S> {
    /// The state of `replica` must be of type `S`.
    pub(crate) const fn new(replica: Arc<Replica>) -> Self {
        Self { replica, state: PhantomData }
    }

    /// Commits `command` and returns the state machine's reply.
    ///
    /// If a caller awaits each command before it proposes the next one, they are applied in that order. Dropping the
    /// future doesn't undo the proposal, which may still commit. There is no time limit once the entry is in the log:
    /// without a quorum this waits until there is one again, or until the leader changes. A leader that hasn't heard
    /// from a quorum recently first waits for one, for up to 2 s, and refuses the command if there is none.
    ///
    /// # Errors
    /// [`ProposeError::NotLeader`], [`ProposeError::TooLarge`]: nothing was done. [`ProposeError::Stopped`]: the
    /// outcome is unknown.
    pub async fn propose(&self, command: Bytes) -> Result<Bytes, ProposeError> {
        self.replica.propose(command).await
    }

    /// Appends the command of a client to this leader's log, and returns without waiting for its commit. With
    /// `in_term`, the term of the caller's previous command, this one is committed only after that one.
    ///
    /// Returns `None` if this replica doesn't lead in that term, refuses the command, or has stopped or stalled; in
    /// the last two cases the command may still be committed. The caller should then wait for its earlier commands, and
    /// use a [`Client`](crate::Client), which finds the leader or the reason.
    pub async fn append(&self, command: Bytes, in_term: Option<Term>) -> Option<Appended<'_>> {
        self.replica.append_command(command, in_term).await
    }

    /// As [`Group::append`], but waits for a replica that has stalled, as [`Group::propose`] does. For a caller that
    /// can't turn to another replica, and would only append a copy.
    #[doc(hidden)]
    pub async fn append_patiently(&self, command: Bytes, term: Term) -> Option<Appended<'_>> {
        self.replica.append_patiently(command, term).await
    }

    /// Passes proposals of other nodes and clients to `batch`, which can commit many of them in one entry. A command
    /// that it returns as an error is proposed alone. Ends when the guard is dropped.
    ///
    /// If the reply is an error, the command may be committed or not.
    pub fn batch_proposals(
        &self,
        batch: impl Fn(Bytes) -> Result<BatchedReply, Bytes> + Send + Sync + 'static,
    ) -> BatchingGuard {
        self.replica.proposal_batcher.set(batch)
    }

    /// Passes proposals of other nodes and clients to `serve` before [`StateMachine::prepare`] sees them. Those that it
    /// takes never enter the log, so a service beside the leader gets its requests by the routing and the retries of
    /// proposals. Ends when the guard is dropped.
    pub fn intercept_proposals(
        &self,
        serve: impl Fn(Bytes) -> Result<BatchedReply, Bytes> + Send + Sync + 'static,
    ) -> BatchingGuard {
        self.replica.interceptor.set(serve)
    }

    /// Reads the applied state of this replica, which may lag behind the leader's. Keep `read` short: it holds up
    /// apply.
    pub fn read<R>(&self, read: impl FnOnce(&S) -> R) -> R {
        self.replica.shared.read_as(read)
    }

    /// Waits until everything that was committed when this was called is applied here, and makes sure that this replica
    /// leads at that time (Raft thesis 6.4: read index, confirmed by a quorum).
    ///
    /// # Errors
    /// As [`Group::propose`]; nothing is ever changed.
    pub async fn linearize(&self) -> Result<(), ProposeError> {
        self.replica.linearize(ReadPolicy::ReadIndex).await
    }

    /// Waits until this replica leads and has applied everything that earlier leaders committed; returns its term.
    pub async fn wait_until_leader(&self) -> Term {
        self.replica.wait_until_leader().await
    }

    /// Waits until this replica no longer leads in `term`. It doesn't hibernate meanwhile, since that would end the
    /// term.
    pub async fn deposed(&self, term: Term) {
        let _core = self.replica.slot.running();
        self.replica.deposed(term).await;
    }

    /// Returns the leader of the group, if this replica knows it.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.replica.leadership().leader
    }

    /// Returns whether this replica leads, as far as it knows.
    #[must_use]
    #[doc(hidden)]
    pub fn is_leader(&self) -> bool {
        self.leader() == Some(self.replica.parts.node)
    }

    /// Returns the number of entries applied here: the Raft index of the last one plus one.
    #[must_use]
    pub fn applied(&self) -> u64 {
        *self.replica.shared.applied().borrow()
    }

    /// Waits until more than `count` entries were applied here; returns how many there are then.
    pub fn applied_past(&self, count: u64) -> impl Future<Output = u64> + Send + use<S> {
        let mut applied = self.replica.shared.applied();
        async move {
            if let Ok(now) = applied.wait_for(|now| *now > count).await.map(|now| *now) {
                return now;
            }
            // The replica was stopped, so no further entry will be applied.
            std::future::pending().await
        }
    }

    /// Reads back applied commands from Raft index `from` on: at least one if there is any, at most about `bytes_max`
    /// (capped at 8 MiB) bytes of entries.
    ///
    /// # Errors
    /// [`CommandsError::Purged`] if `from` is gone; [`CommandsError::Io`] if the disk failed or an entry is corrupt.
    pub fn commands(&self, from: u64, bytes_max: usize) -> Result<Commands, CommandsError> {
        let group = self.replica.id;
        let store = self.replica.store();
        if from < store.first() {
            return Err(CommandsError::Purged { group, first: store.first(), asked: from });
        }

        let entries = store
            .read(from, self.applied(), bytes_max.min(COMMANDS_BYTES_MAX))
            .map_err(|source| CommandsError::Io { group, source })?;

        let next = entries.last().map_or(from, |entry| entry.log_id.index() + 1);
        let items = entries.into_iter().filter_map(|entry| match entry.payload {
            EntryPayload::Normal(command) => Some((entry.log_id.index(), command.0)),
            EntryPayload::Blank | EntryPayload::Membership(_) => None,
        });
        Ok(Commands { items: items.collect(), next })
    }

    /// Returns whether the [commands](Group::commands) from index `from` on are in memory, so that reading them doesn't
    /// wait for the disk, and take at most about `bytes_max`.
    #[must_use]
    pub fn is_cached(&self, from: u64, bytes_max: usize) -> bool {
        self.replica.store().is_cached(from, bytes_max)
    }

    /// Replaces applied commands in this replica's log, by index, with others that would have led to the same state and
    /// replies. Frees room on the disk; replicas that are behind, and this one after a restart, apply the new ones.
    /// Commands that were purged meanwhile are left out.
    ///
    /// # Errors
    /// [`CommandsError::Io`] if the disk failed. Some commands may be replaced then.
    pub async fn replace_commands(&self, commands: Vec<(u64, Bytes)>) -> Result<(), CommandsError> {
        let store = self.replica.store();
        let applied = self.applied();
        let replaced = store.replace(commands.into_iter().filter(|(index, _)| *index < applied).collect()).await;
        replaced.map_err(|source| CommandsError::Io { group: self.replica.id, source })
    }

    /// Writes a snapshot of the applied state, unless there is one, and purges the entries that
    /// [keep old segments](Group::keeps_old_segments). Returns false if the snapshot has failed, which is logged, or
    /// takes longer than a minute. Meant for state machines that [need no log](StateMachine::needed_log).
    pub async fn shorten_log(&self) -> bool {
        self.replica.shorten_log().await
    }

    /// Returns whether this replica has entries outside the four newest segments of the node's log. Each start of the
    /// node reads such segments. Blobs count too, 20 seconds after the last one.
    #[must_use]
    pub fn keeps_old_segments(&self) -> bool {
        self.replica.keeps_old_segments()
    }

    /// Returns whether this replica has caught up with its group since it was opened, or has found no leader for a
    /// while.
    #[must_use]
    pub fn has_caught_up(&self) -> bool {
        self.replica.has_caught_up.load(std::sync::atomic::Ordering::Acquire)
    }

    /// Returns the cluster's version as far as it is known here; the real one may be higher. A command that came with a
    /// later version must not be proposed.
    #[must_use]
    pub fn cluster_version(&self) -> ClusterVersion {
        self.replica.parts.transport.cluster_version()
    }

    /// Returns the clock for the times in commands, and for decisions by wall-clock time.
    #[must_use]
    pub fn clock(&self) -> ClusterClock {
        self.replica.parts.transport.clock()
    }

    /// Returns the group's id.
    #[must_use]
    pub fn id(&self) -> GroupId {
        self.replica.id
    }
}
