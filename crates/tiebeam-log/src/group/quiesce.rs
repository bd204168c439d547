//! Stops the timers of an idle group, so that it costs nothing.
//!
//! A leader sends heartbeats several times a second, and its followers run election timers, whether anything happens or
//! not. With hundreds of groups, that is most of an idle node's work. So when nothing was written for
//! [`GroupConfig::rest_after`](crate::GroupConfig::rest_after), the leader asks its followers to quiesce. A follower
//! that has applied all entries agrees and stops its timers. When none refuses, the leader stops its own. It keeps
//! asking those that gave no answer, and resumes when one of them is back and lacks entries.
//!
//! A quiesced replica resumes when it gets a request, or when its leader's node is lost, and wakes the others. For one
//! election timeout no replica becomes a candidate, because by their timers the leader was silent for long and needs
//! time for a heartbeat.
//!
//! Raft's safety doesn't depend on timers, so quiescing can't break it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_wire::{NodeId, codec};

use super::replica::Replica;
use super::status::Leadership;
use crate::message::{Kind, WIRE_VERSION, envelope};
use crate::transport::Channel;

/// How long a replica waits for the answers of the others.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// Which timers of a replica run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Activity {
    /// All of them.
    Active,
    /// None. On the leader, `absent` are the members that gave no answer.
    Quiesced { absent: Vec<NodeId> },
    /// All but the election timer.
    Resuming { wakes_others: bool },
}

impl Activity {
    const fn is_quiesced(&self) -> bool {
        matches!(self, Self::Quiesced { .. })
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
        let mut changes = self.activity.subscribe();
        loop {
            let activity = changes.borrow_and_update().clone();
            let _active = (!activity.is_quiesced()).then(|| self.parts.active.enter());
            let step = async {
                // Boxed, so that a quiesced replica doesn't have their memory.
                match activity {
                    Activity::Active => Box::pin(self.quiesce_group(after)).await,
                    Activity::Quiesced { absent } if absent.is_empty() => std::future::pending().await,
                    Activity::Quiesced { absent } => Box::pin(self.ask_absent(absent, after)).await,
                    Activity::Resuming { wakes_others } => Box::pin(self.resume(wakes_others)).await,
                }
            };
            tokio::select! {
                biased;
                _ = changes.changed() => {}
                () = step => {}
            }
        }
    }

    /// Resumes if this replica is quiesced, and wakes the others. Every request to the replica calls this.
    pub(crate) fn wake(&self) {
        self.change_activity(Activity::is_quiesced, Activity::Resuming { wakes_others: true });
    }

    /// Resumes if this replica is quiesced, because the leader is active.
    pub(super) fn wake_alone(&self) {
        self.change_activity(Activity::is_quiesced, Activity::Resuming { wakes_others: false });
    }

    pub(crate) fn is_quiesced(&self) -> bool {
        self.activity.borrow().is_quiesced()
    }

    /// Returns whether this leader has quiesced without an answer of `node`.
    pub(super) fn is_absent(&self, node: NodeId) -> bool {
        matches!(&*self.activity.borrow(), Activity::Quiesced { absent } if absent.contains(&node))
    }

    pub(super) async fn until_quiesced(&self) {
        // The sender lives as long as `self`.
        let _ = self.activity.subscribe().wait_for(Activity::is_quiesced).await;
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
            self.change_activity(|now| !now.is_quiesced(), Activity::Quiesced { absent: Vec::new() });
        }
        agrees
    }

    /// Returns the state of this replica if no entry is in flight.
    pub(super) fn idle_state(&self) -> Option<IdleState> {
        let Leadership { term, leader, stopped: None } = self.leadership() else { return None };
        let entries = self.store().count();
        let is_applied = *self.shared.applied().borrow() == entries;
        leader.filter(|_| is_applied).map(|leader| IdleState { term, leader, entries })
    }

    /// Starts and stops the timers of the core, after a new core has started or elections were allowed.
    pub(super) fn set_timers(&self) {
        self.activity.send_if_modified(|activity| {
            self.set_timers_for(activity);
            false
        });
    }

    /// The caller holds the lock of the activity, so that it and the timers agree.
    fn set_timers_for(&self, activity: &Activity) {
        if let Some(raft) = self.slot.running() {
            raft.runtime_config().elect(*activity == Activity::Active && self.may_campaign.load(Ordering::Acquire));
            raft.runtime_config().tick(!activity.is_quiesced());
        }
    }

    fn change_activity(&self, from: impl FnOnce(&Activity) -> bool, to: Activity) {
        self.activity.send_if_modified(|activity| {
            let is_changed = from(activity);
            if is_changed {
                self.set_timers_for(&to);
                *activity = to;
            }
            is_changed
        });
    }

    /// Returns once this replica led, the group was idle for `after`, and the replicas have quiesced.
    async fn quiesce_group(&self, after: Duration) {
        loop {
            let state = self.until_idle(after).await;
            let Some(absent) = self.ask_to_quiesce(self.other_members(), state).await else { continue };
            self.change_activity(|_| true, Activity::Quiesced { absent });
            // A request in between didn't wake this replica, because it wasn't quiesced yet.
            if self.idle_state() != Some(state) {
                self.wake();
            }
            return;
        }
    }

    /// Waits until this replica leads and nothing was written for `after`. While the node has many active replicas, one
    /// heartbeat interval is enough.
    async fn until_idle(&self, after: Duration) -> IdleState {
        let (mut before, mut since) = (self.idle_state(), tiebeam_world::now());
        loop {
            self.until_elected().await;
            tiebeam_world::sleep(after.min(self.parts.config.heartbeat_interval)).await;
            let (state, now) = (self.idle_state(), tiebeam_world::now());
            if state != before {
                (before, since) = (state, now);
            } else if let Some(state) = state.filter(|state| state.leader == self.parts.node)
                // If a transfer fails, only the timers of the followers end the term.
                && state.term != self.transferred_term.load(Ordering::Relaxed)
                && (now.since(since) >= after || self.parts.active.are_many())
            {
                return state;
            }
        }
    }

    /// Asks the `absent` members again after `pause`, and resumes if one refuses.
    async fn ask_absent(&self, absent: Vec<NodeId>, pause: Duration) {
        tiebeam_world::sleep(pause).await;
        let Some(state) = self.idle_state() else { return self.wake() };
        match self.ask_to_quiesce(absent, state).await {
            Some(absent) => self.change_activity(Activity::is_quiesced, Activity::Quiesced { absent }),
            None => self.wake(),
        }
    }

    /// Returns those of `nodes` that gave no answer, or `None` if one refused.
    async fn ask_to_quiesce(&self, nodes: Vec<NodeId>, state: IdleState) -> Option<Vec<NodeId>> {
        let answers = self.ask(&nodes, Kind::Quiesce, &codec::encode(WIRE_VERSION, &state)).await;
        let absent = nodes.into_iter().zip(&answers).filter(|(_, answer)| answer.is_none());
        (!answers.contains(&Some(false))).then(|| absent.map(|(node, _)| node).collect())
    }

    async fn resume(&self, wakes_others: bool) {
        let leads = self.leadership().leader == Some(self.parts.node);
        let wake_others = async {
            if wakes_others || leads {
                self.ask_others(Kind::Wake, &[]).await;
            }
        };
        let wait_for_heartbeat = async {
            // This starts the core if the replica hibernates.
            if self.raft().await.is_ok() && !leads {
                tiebeam_world::sleep(self.parts.config.election_timeout.0).await;
            }
        };
        futures::future::join(wake_others, wait_for_heartbeat).await;
        self.change_activity(|now| matches!(now, Activity::Resuming { .. }), Activity::Active);
    }

    /// Sends a request to all other members, and waits for their answers.
    pub(super) async fn ask_others(&self, kind: Kind, body: &[u8]) {
        self.ask(&self.other_members(), kind, body).await;
    }

    fn other_members(&self) -> Vec<NodeId> {
        self.membership().nodes().map(|(id, _)| NodeId(*id)).filter(|id| *id != self.parts.node).collect()
    }

    /// Returns for each of `nodes` whether it agreed, or `None` if it gave no answer.
    async fn ask(&self, nodes: &[NodeId], kind: Kind, body: &[u8]) -> Vec<Option<bool>> {
        let request = envelope(self.id, kind, body);
        let ask = |node: &NodeId| self.parts.transport.request(*node, Channel::Raft, request.clone(), ASK_TIMEOUT);
        let answers = futures::future::join_all(nodes.iter().map(ask)).await;
        answers.into_iter().map(|answer| codec::decode(WIRE_VERSION, &answer.ok()?).ok()).collect()
    }
}
