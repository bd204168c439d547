//! Stops the timers of an idle group, so that it costs nothing.
//!
//! A leader sends heartbeats several times a second, and its followers run election timers, whether anything happens or
//! not. With hundreds of groups, that is most of an idle node's work. So when nothing was written for
//! [`GroupConfig::rest_after`](crate::GroupConfig::rest_after), the leader asks its followers to quiesce. A follower
//! that has applied all entries agrees and stops its timers. When all have agreed, the leader stops its own.
//!
//! A quiesced replica resumes when it gets a request, or when its leader's node is lost, and wakes the others. For one
//! election timeout no replica becomes a candidate, because by their timers the leader was silent for long and needs
//! time for a heartbeat.
//!
//! Raft's safety doesn't depend on timers, so quiescing can't break it.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use serde::{Deserialize, Serialize};
use tiebeam_wire::{NodeId, codec};
use tiebeam_world::lock;
use tokio::sync::Notify;

use super::replica::Replica;
use super::status::Leadership;
use crate::message::{Kind, WIRE_VERSION, envelope};
use crate::transport::Channel;

/// How long a replica waits for the answers of the others.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether a replica is quiesced. The lock is held while its timers are stopped or started, so that both agree.
#[derive(Default)]
pub(super) struct Quiescence {
    is_quiesced: Mutex<bool>,
    woken: Notify,
}

impl Quiescence {
    fn lock(&self) -> MutexGuard<'_, bool> {
        lock(&self.is_quiesced)
    }
}

/// The state that all replicas of a quiesced group share.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IdleState {
    pub(crate) term: u64,
    pub(crate) leader: NodeId,
    /// The number of entries in the log; all are applied.
    pub(crate) entries: u64,
}

impl Replica {
    /// Quiesces the group whenever it was idle for `after`, and resumes when woken, for as long as the replica lives.
    pub(super) async fn quiesce_when_idle(self: Arc<Self>, after: Duration) {
        loop {
            tokio::select! {
                () = self.quiescence.woken.notified() => self.resume().await,
                () = self.quiesce_group(after) => {}
            }
        }
    }

    /// Resumes if this replica is quiesced. Every request to the replica calls this.
    pub(crate) fn wake(&self) {
        if std::mem::take(&mut *self.quiescence.lock()) {
            // The permit is kept if the task doesn't wait yet.
            self.quiescence.woken.notify_one();
        }
    }

    pub(crate) fn is_quiesced(&self) -> bool {
        *self.quiescence.lock()
    }

    /// Resumes if the lost `node` is the leader: nobody else would notice.
    pub(crate) fn on_node_lost(&self, node: NodeId) {
        if self.leadership().leader == Some(node) {
            self.wake();
        }
    }

    /// Quiesces if this replica is in the leader's state; returns whether it is. A replica that never quiesces refuses,
    /// because it has no task that would resume it.
    pub(super) fn agree_to_quiesce(&self, leader: IdleState) -> bool {
        let agrees = self.parts.config.rest_after.is_some() && self.idle_state() == Some(leader);
        if agrees {
            self.stop_timers();
        }
        agrees
    }

    /// Returns the state of this replica if no entry is in flight.
    fn idle_state(&self) -> Option<IdleState> {
        let Leadership { term, leader, stopped: None } = self.leadership() else { return None };
        let entries = self.store().count();
        let is_applied = *self.shared.applied().borrow() == entries;
        leader.filter(|_| is_applied).map(|leader| IdleState { term, leader, entries })
    }

    fn stop_timers(&self) {
        let mut is_quiesced = self.quiescence.lock();
        self.raft().runtime_config().tick(false);
        *is_quiesced = true;
    }

    /// Returns once this replica led, the group was idle for `after`, and all replicas have quiesced.
    async fn quiesce_group(&self, after: Duration) {
        loop {
            let before = self.idle_state();
            tiebeam_world::sleep(after).await;
            let Some(state) = before.filter(|state| state.leader == self.parts.node && !self.is_quiesced()) else {
                continue;
            };
            let body = codec::encode(WIRE_VERSION, &state);
            if self.idle_state() == before && self.ask_others(Kind::Quiesce, &body).await {
                self.stop_timers();
                // A request in between didn't wake this replica, because it wasn't quiesced yet.
                if self.idle_state() != before {
                    self.wake();
                }
                return;
            }
        }
    }

    async fn resume(&self) {
        let raft = self.raft();
        {
            let is_quiesced = self.quiescence.lock();
            // The replica has quiesced again in the meantime.
            if *is_quiesced {
                return;
            }
            raft.runtime_config().elect(false);
            raft.runtime_config().tick(true);
        }
        // Wait as long as a follower waits for a heartbeat.
        let timeout = tiebeam_world::sleep(self.parts.config.election_timeout.0);
        futures::future::join(self.ask_others(Kind::Wake, &[]), timeout).await;
        raft.runtime_config().elect(self.may_campaign.load(Ordering::Acquire));
    }

    /// Asks all other members; returns whether all agreed.
    pub(super) async fn ask_others(&self, kind: Kind, body: &[u8]) -> bool {
        let others: Vec<u64> = {
            let raft = self.raft();
            let metrics = raft.server_metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.nodes().map(|(id, _)| *id).filter(|id| *id != self.parts.node.0).collect()
        };
        let request = envelope(self.id, kind, body);
        let ask = |id| self.parts.transport.request(NodeId(id), Channel::Raft, request.clone(), ASK_TIMEOUT);
        let answers = futures::future::join_all(others.into_iter().map(ask)).await;
        answers.into_iter().all(|answer| matches!(answer.map(|yes| codec::decode(WIRE_VERSION, &yes)), Ok(Ok(true))))
    }
}
