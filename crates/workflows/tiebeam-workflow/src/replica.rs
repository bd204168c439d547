//! The interface of an engine to its replicated log, which tests replace by a log in memory.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use tiebeam_log::{BatchedReply, BatchingGuard, Group, Term};
use tiebeam_wire::{ClusterVersion, GroupId};
use tiebeam_world::ClusterClock;

use crate::partition::Partition;
use crate::proposer::OutcomeUnknown;

/// The outcome of a command that is in the log. After an error it may or may not be committed.
pub(crate) type PendingReply<'a> = BoxFuture<'a, Result<Bytes, OutcomeUnknown>>;

/// Answers the command of a client, or gives it back to be proposed alone.
pub(crate) type Serve = Box<dyn Fn(Bytes) -> Result<BatchedReply, Bytes> + Send + Sync>;

/// This node's replica of a partition. Cheap to clone.
pub(crate) trait Replica: Clone + Send + Sync + 'static {
    /// See [`Replica::batch_proposals`].
    type BatchingGuard: Send + 'static;

    /// The maximum time between reads of the wall clock, which may be set in the meantime.
    const ALARM_PAUSE_MAX: Duration = Duration::from_hours(1);

    /// Returns the Raft group, for the log. A replica in a test kit has none.
    fn group(&self) -> Option<GroupId> {
        None
    }

    /// Commits a command. After an error it may or may not be committed.
    fn propose(&self, command: Bytes) -> impl Future<Output = Result<Bytes, OutcomeUnknown>> + Send;

    /// Appends a command after the earlier ones of `term`, without waiting for its commit. After `None` the caller must
    /// [propose](Replica::propose) it, and it may be committed twice. A log without delays needs only that way.
    fn append(&self, _command: Bytes, _term: u64) -> impl Future<Output = Option<PendingReply<'_>>> + Send {
        std::future::ready(None)
    }

    /// Reads the applied state.
    fn read<T>(&self, read: impl FnOnce(&Partition) -> T) -> T;

    /// Waits until this replica leads and has applied everything of earlier terms; returns the term.
    fn wait_until_leader(&self) -> impl Future<Output = u64> + Send;

    /// Waits until this replica doesn't lead in `term` any more.
    fn wait_until_deposed(&self, term: u64) -> impl Future<Output = ()> + Send;

    /// Passes the proposals of other nodes and clients to `serve`, until the guard is dropped.
    fn batch_proposals(&self, serve: Serve) -> Self::BatchingGuard;

    /// Returns the clock on which the cores agree.
    fn clock(&self) -> ClusterClock;

    /// Returns the current version of the cluster.
    fn cluster_version(&self) -> ClusterVersion;

    /// Waits until more than `count` entries are applied.
    fn applied_past(&self, count: u64) -> impl Future<Output = u64> + Send;
}

impl Replica for Group<Partition> {
    type BatchingGuard = BatchingGuard;

    fn group(&self) -> Option<GroupId> {
        Some(self.id())
    }

    async fn propose(&self, command: Bytes) -> Result<Bytes, OutcomeUnknown> {
        Self::propose(self, command).await.map_err(|e| OutcomeUnknown(e.to_string()))
    }

    async fn append(&self, command: Bytes, term: u64) -> Option<PendingReply<'_>> {
        let appended = Partition::append_own(self, command, Term(term)).await?;
        Some(appended.reply.map_err(|error| OutcomeUnknown(error.to_string())).boxed())
    }

    fn read<T>(&self, read: impl FnOnce(&Partition) -> T) -> T {
        Self::read(self, read)
    }

    async fn wait_until_leader(&self) -> u64 {
        Self::wait_until_leader(self).await.0
    }

    async fn wait_until_deposed(&self, term: u64) {
        Self::deposed(self, Term(term)).await;
    }

    fn batch_proposals(&self, serve: Serve) -> BatchingGuard {
        Self::batch_proposals(self, serve)
    }

    fn clock(&self) -> ClusterClock {
        Self::clock(self)
    }

    fn cluster_version(&self) -> ClusterVersion {
        Self::cluster_version(self)
    }

    async fn applied_past(&self, count: u64) -> u64 {
        Self::applied_past(self, count).await
    }
}
