//! Stops the timers of an idle group, so that it costs nothing.
//!
//! A leader sends heartbeats several times a second, and its followers run election timers, whether anything happens or
//! not. With hundreds of groups, that is most of an idle node's work. So when nothing was written for
//! [`GroupConfig::rest_after`](crate::GroupConfig::rest_after), the leader asks its followers to quiesce. A follower
//! that has applied all entries agrees and stops its timers. When none refuses, the leader stops its own. It keeps
//! asking those that gave no answer, and resumes when one of them is back and lacks entries.
//!
//! A quiesced replica resumes when it leads and gets a request, or when its leader's node is lost, and wakes the
//! others. Its election timeout begins anew then, because the leader needs time for a heartbeat.
//!
//! Raft's safety doesn't depend on timers, so quiescing can't break it.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::StreamExt;
use futures::future::{BoxFuture, FutureExt, try_join};
use futures::stream::FuturesUnordered;
use openraft::ReadPolicy;
use serde::{Deserialize, Serialize};
use tiebeam_wire::{NodeId, codec};
use tiebeam_world::lock;

use super::error::ProposeError;
use super::replica::Replica;
use super::status::Leadership;
use crate::message::{Kind, WIRE_VERSION, envelope};
use crate::transport::Channel;

/// How long a replica waits for the answers of the others.
const ASK_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether the timers of a replica run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Activity {
    Active,
    /// On the leader, `absent` are the members that gave no answer.
    Quiesced {
        absent: Vec<NodeId>,
    },
    /// It waits for its turn to wake the others, or for their answers.
    Waking,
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
                    Activity::Active => Box::pin(self.run_until_idle(after)).await,
                    Activity::Quiesced { absent } if absent.is_empty() => std::future::pending().await,
                    Activity::Quiesced { absent } => Box::pin(self.ask_absent(absent, after)).await,
                    Activity::Waking => Box::pin(self.resume()).await,
                }
            };

            tokio::select! {
                biased;
                _ = changes.changed() => {}
                () = step => {}
            }
        }
    }

    /// Resumes if this replica is quiesced, and wakes the others. `reason` is for the log.
    pub(crate) fn wake(&self, reason: &'static str) {
        self.change_activity(Activity::is_quiesced, Activity::Waking, reason);
    }

    /// Waits until a leader has resumed. A quiesced follower names its leader instead.
    pub(super) async fn wake_for_request(&self) -> Result<(), ProposeError> {
        if *self.activity.borrow() == Activity::Active {
            return Ok(());
        }

        if let Some(leader) = self.leadership().leader.filter(|leader| *leader != self.parts.node) {
            self.wake_unless_available(leader).await;
            return Err(self.not_leader(Some(leader.0)));
        }

        self.wake("a request has arrived");
        let mut activity = self.activity.subscribe();
        let mut leadership = self.watch_leadership();
        // The core of a replica that has stopped refuses the request.
        tokio::select! {
            biased;
            _ = activity.wait_for(|now| *now != Activity::Waking) => {}
            _ = leadership.wait_for(|now| now.stopped.is_some()) => {}
        }
        Ok(())
    }

    /// Resumes if `leader` can't serve a request. If this follower resumed in any case, it would start an election while
    /// the leader waits for its turn.
    async fn wake_unless_available(&self, leader: NodeId) {
        // Thousands of checks would delay each other and the votes, until working leaders seem lost. A request that
        // the leader doesn't serve comes back.
        let Some(_turn) = self.parts.active.try_turn_to_check_leader() else {
            tracing::debug!(group = %self.id, %leader, "redirecting without a check, because other checks are under way");
            return;
        };

        if self.ask(leader, Kind::IsAvailable, &[]).await != Some(true) {
            self.wake("a request has arrived, and the leader isn't available");
        }
    }

    /// Resumes if this replica is quiesced, because the leader is active.
    pub(super) fn wake_alone(&self, reason: &'static str) {
        self.change_activity(|now| *now != Activity::Active, Activity::Active, reason);
    }

    pub(crate) fn is_quiesced(&self) -> bool {
        self.activity.borrow().is_quiesced()
    }

    /// Returns whether this leader has quiesced without an answer of `node`.
    pub(super) fn is_absent(&self, node: NodeId) -> bool {
        matches!(&*self.activity.borrow(), Activity::Quiesced { absent } if absent.contains(&node))
    }

    /// Returns whether this leader has quiesced without the answer of some member.
    pub(super) fn has_absent_members(&self) -> bool {
        matches!(&*self.activity.borrow(), Activity::Quiesced { absent } if !absent.is_empty())
    }

    pub(super) async fn until_quiesced(&self) {
        // The sender lives as long as `self`.
        let _ = self.activity.subscribe().wait_for(Activity::is_quiesced).await;
    }

    pub(super) async fn until_resumed(&self) {
        // The sender lives as long as `self`.
        let _ = self.activity.subscribe().wait_for(|activity| !activity.is_quiesced()).await;
    }

    /// Resumes if the lost `node` is the leader: nobody else would notice.
    pub(crate) fn on_node_lost(&self, node: NodeId) {
        if self.last_membership.borrow().get_node(&node.0).is_some() {
            lock(&self.disk_check).on_connection_lost(node);
        }

        if self.leadership().leader == Some(node) {
            self.wake("the connection to the leader is lost");
        }
    }

    /// Quiesces if this replica is in the leader's state; returns whether it is. A replica that never quiesces refuses,
    /// because it has no task that would resume it.
    pub(super) fn agree_to_quiesce(&self, leader: IdleState) -> bool {
        let agrees = self.parts.config.rest_after.is_some() && self.idle_state() == Some(leader);
        if agrees {
            let quiesced = Activity::Quiesced { absent: Vec::new() };
            self.change_activity(|now| !now.is_quiesced(), quiesced, "the leader says that the group is idle");
        } else {
            tracing::debug!(group = %self.id, ?leader, own = ?self.idle_state(), "replica refuses to quiesce");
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

    /// Sets the activity to `to` if `from` accepts the present one.
    fn change_activity(&self, from: impl FnOnce(&Activity) -> bool, to: Activity, reason: &'static str) {
        self.activity.send_if_modified(|activity| {
            let is_changed = from(activity);
            if is_changed && *activity != to {
                tracing::debug!(group = %self.id, from = ?*activity, ?to, reason, "activity changed");
                *activity = to;
            }
            is_changed
        });
    }

    async fn run_until_idle(&self, after: Duration) {
        self.election_timer.restart_after(Duration::ZERO);
        tokio::select! {
            biased;
            () = self.run_timers() => {}
            () = self.quiesce_group(after) => {}
        }
    }

    /// Returns once this replica led, the group was idle for `after`, and the replicas have quiesced.
    async fn quiesce_group(&self, after: Duration) {
        loop {
            let state = self.until_idle(after).await;
            let Some(absent) = self.ask_to_quiesce(self.other_members(), state).await else { continue };
            self.change_activity(|_| true, Activity::Quiesced { absent }, "the group is idle, and no follower objects");

            // A request in between didn't wake this replica, because it wasn't quiesced yet.
            if self.idle_state() != Some(state) {
                self.wake("a request arrived while the group quiesced");
            }
            return;
        }
    }

    /// Waits until this replica leads and nothing was written for `after`. While the node has many active replicas, one
    /// heartbeat interval is enough.
    async fn until_idle(&self, after: Duration) -> IdleState {
        let mut before = self.idle_state();
        let mut since = tiebeam_world::now();
        loop {
            self.until_elected().await;
            tiebeam_world::sleep(after.min(self.parts.config.heartbeat_interval)).await;

            let state = self.idle_state();
            let now = tiebeam_world::now();
            if state != before {
                before = state;
                since = now;
            } else if let Some(state) = state.filter(|state| state.leader == self.parts.node)
                // If a transfer fails, only the timers end the term.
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
        let Some(state) = self.idle_state() else { return self.wake("the log or the leadership has changed") };
        match self.ask_to_quiesce(absent, state).await {
            Some(absent) => {
                let quiesced = Activity::Quiesced { absent };
                self.change_activity(Activity::is_quiesced, quiesced, "an absent member is back, and has all entries");
            }
            None => self.wake("an absent member is back, and refuses to quiesce"),
        }
    }

    /// Returns those of `nodes` that gave no answer, or `None` if one refused.
    async fn ask_to_quiesce(&self, nodes: Vec<NodeId>, state: IdleState) -> Option<Vec<NodeId>> {
        let body = codec::encode(WIRE_VERSION, &state);
        let answers = futures::future::join_all(nodes.iter().map(|node| self.ask(*node, Kind::Quiesce, &body))).await;

        if answers.contains(&Some(false)) {
            tracing::debug!(group = %self.id, ?nodes, ?answers, "group stays active: a follower refuses to quiesce");
            return None;
        }

        let absent = nodes.into_iter().zip(&answers).filter(|(_, answer)| answer.is_none());
        Some(absent.map(|(node, _)| node).collect())
    }

    async fn resume(&self) {
        let _turn = self.parts.active.turn_to_wake().await;
        let leads = self.leadership().leader == Some(self.parts.node);

        let is_reached = if !leads {
            let is_reached = self.reaches_another(Kind::Wake).await;
            if is_reached {
                // A new core begins with a lease, which must be over when an election is due.
                drop(self.raft().await);
            }
            is_reached
        } else if self.is_hibernating() {
            // It wakes the others when it asks for their votes.
            self.renew_lease().await;
            true
        } else {
            // The heartbeat doesn't wait for the answers, which would cost the request a round trip.
            let woken = async { self.reaches_another(Kind::Wake).await.then_some(()).ok_or(()) };
            try_join(woken, self.renew_lease().map(Ok)).await.is_ok()
        };

        let reason = if is_reached { "the others are woken" } else { "no other replica answers" };
        self.change_activity(|now| *now == Activity::Waking, Activity::Active, reason);
    }

    /// A leader's turn to wake lasts until it has its lease again. On a busy node, that would time out for all at once.
    async fn renew_lease(&self) {
        let Ok(raft) = self.raft().await else { return };
        let _pending_read = self.parts.reads.begin();
        // The request that has woken the group tries again, and reports a failure.
        let _ = tiebeam_world::timeout(ASK_TIMEOUT, raft.ensure_linearizable(ReadPolicy::ReadIndex)).await;
    }

    /// Sends a request to all other members, and returns at the first answer. Returns false if all requests have
    /// failed.
    pub(super) async fn reaches_another(&self, kind: Kind) -> bool {
        let others = self.other_members();
        let mut answers: FuturesUnordered<_> = others.iter().map(|node| self.ask(*node, kind, &[])).collect();
        while let Some(answer) = answers.next().await {
            if answer.is_some() {
                // Dropping the other requests would cancel them.
                drop(self.tasks().spawn("log.ask", Box::pin(answers.count())));
                return true;
            }
        }
        others.is_empty()
    }

    /// Sends a request to all other members, and waits for their answers.
    pub(super) async fn ask_others(&self, kind: Kind, body: &[u8]) {
        futures::future::join_all(self.other_members().into_iter().map(|node| self.ask(node, kind, body))).await;
    }

    fn other_members(&self) -> Vec<NodeId> {
        self.membership().nodes().map(|(id, _)| NodeId(*id)).filter(|id| *id != self.parts.node).collect()
    }

    /// Returns whether `node` agreed, or `None` if it gave no answer.
    pub(super) fn ask(&self, node: NodeId, kind: Kind, body: &[u8]) -> BoxFuture<'static, Option<bool>> {
        let answer = self.parts.transport.request(node, Channel::Raft, envelope(self.id, kind, body), ASK_TIMEOUT);
        answer.map(|answer| codec::decode(WIRE_VERSION, &answer.ok()?).ok()).boxed()
    }
}
