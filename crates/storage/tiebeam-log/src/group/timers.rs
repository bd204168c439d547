//! Sends the heartbeats and starts the elections of a group.
//!
//! openraft's own timers start an election whenever one is due. With
//! thousands of groups that takes all processor time: votes time out, and no group ever gets a leader. Here a follower
//! sleeps until its election is due, and only a few replicas of a node campaign at the same time.
//!
//! Raft's safety doesn't depend on timers. openraft still checks leases, and asks for pre-votes first.

use std::sync::Mutex;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tiebeam_wire::{GroupId, Instant, NodeId};
use tiebeam_world::lock;
use tokio::sync::watch;

use super::raft_slot::Raft;
use super::replica::Replica;
use crate::message::Kind;

/// When the election timeout of a replica begins.
pub(super) struct ElectionTimer {
    start: Mutex<Instant>,
    /// The latest leader that has sent an append, with its term. In openraft, a leader with a higher id can replace
    /// another within one term, so these pairs are ordered as their leaders are.
    heard_leader: watch::Sender<Option<(u64, NodeId)>>,
}

impl ElectionTimer {
    pub(super) fn new() -> Self {
        Self { start: Mutex::new(tiebeam_world::now()), heard_leader: watch::Sender::new(None) }
    }

    /// Lets the timeout begin again after `delay`, unless it begins later anyway.
    pub(super) fn restart_after(&self, delay: Duration) {
        let mut start = lock(&self.start);
        *start = (*start).max(tiebeam_world::now() + delay);
    }

    pub(super) fn watch_heard_leader(&self) -> watch::Receiver<Option<(u64, NodeId)>> {
        self.heard_leader.subscribe()
    }

    fn start(&self) -> Instant {
        *lock(&self.start)
    }
}

impl Replica {
    /// Records an append of the leader of `term`. The election timeout begins when that leader's lease ends.
    pub(super) fn on_append(&self, term: u64, leader: NodeId) {
        if term >= self.leadership().term {
            let (_, election_timeout_max) = self.parts.config.election_timeout;
            self.election_timer.restart_after(election_timeout_max);
            self.election_timer.heard_leader.send_if_modified(|heard| {
                let is_later = heard.is_none_or(|known| known < (term, leader));
                if is_later {
                    *heard = Some((term, leader));
                }
                is_later
            });
        }
    }

    /// Publishes a leader that was heard before the log was known to hang.
    pub(crate) fn recall_heard_leader(&self) {
        let known = self.leadership();
        let is_later = |(term, leader): (u64, NodeId)| (known.term, known.leader) < (term, Some(leader));
        self.election_timer.heard_leader.send_if_modified(|heard| heard.is_some_and(is_later));
    }

    /// Waits until this replica leads, or has heard from a leader since it was opened.
    pub(super) async fn until_led(&self) {
        let mut heard_leader = self.election_timer.watch_heard_leader();
        tokio::select! {
            biased;
            () = self.until_elected() => {}
            _ = heard_leader.wait_for(Option::is_some) => {}
        }
    }

    /// Sends heartbeats while this replica leads, and otherwise campaigns when no leader is heard. Never returns.
    pub(super) async fn run_timers(&self) {
        loop {
            tokio::select! {
                biased;
                () = self.until_elected() => {
                    self.until_heartbeat_is_due().await;
                    self.send_heartbeat().await;
                }
                () = self.campaign_when_due() => {}
            }
        }
    }

    async fn until_heartbeat_is_due(&self) {
        let interval = self.parts.config.heartbeat_interval;
        match self.id {
            // It never quiesces, so its heartbeats share the wake-ups of the node's periodic checks.
            GroupId::META => tiebeam_world::tick(interval).await,
            // Thousands of groups must not send theirs at the same moment.
            _ => tiebeam_world::sleep(interval).await,
        }
    }

    async fn send_heartbeat(&self) {
        if let Ok(raft) = self.raft().await {
            // An error means that the core has ended, which `run_cores` takes care of.
            let _ = raft.trigger().heartbeat().await;

            let is_transferring = self.transferred_term.load(Ordering::Relaxed) == self.leadership().term;
            if is_transferring && !self.parts.wal.is_hung() {
                tracing::debug!(group = %self.id, "transfer of the leadership is pending; it ends if it has expired");
                end_expired_transfer(&raft).await;
            }
        }
    }

    /// Waits for one election timeout, and becomes a candidate unless the timer was restarted meanwhile.
    async fn campaign_when_due(&self) {
        let timer = &self.election_timer;
        let (min, max) = self.parts.config.election_timeout;
        let start = timer.start();
        let share = (tiebeam_world::random() % 1_000) as u32;
        tiebeam_world::sleep_until(start + min + max.saturating_sub(min) * share / 1_000).await;

        if timer.start() != start {
            return;
        }

        match self.obstacle_to_campaign() {
            None => self.campaign_in_turn(start).await,
            Some(reason) => tracing::debug!(group = %self.id, reason, "no leader is heard, but replica can't campaign"),
        }
        timer.restart_after(Duration::ZERO);
    }

    fn obstacle_to_campaign(&self) -> Option<&'static str> {
        if !self.may_campaign.load(Ordering::Acquire) {
            Some("its disk isn't verified, or it isn't a voter yet")
        } else if self.leadership().stopped.is_some() {
            Some("it has stopped")
        } else if self.parts.wal.is_hung() {
            Some("its disk hangs")
        } else {
            None
        }
    }

    /// Campaigns in this replica's turn, unless the election timer that began at `start` is restarted before that.
    async fn campaign_in_turn(&self, start: Instant) {
        // `meta` doesn't wait for thousands of partitions.
        let _turn = match self.parts.config.rest_after {
            Some(_) => Some(self.parts.active.turn_to_campaign().await),
            None => None,
        };
        if self.election_timer.start() != start {
            return;
        }

        // A replica that can't win must not keep others waiting.
        if !self.reaches_another(Kind::IsAvailable).await {
            tracing::debug!(group = %self.id, "no leader is heard, but no other replica answers either");
        } else if self.election_timer.start() == start {
            self.campaign_once().await;
        }
    }

    /// Becomes a candidate, and waits a moment for the outcome.
    async fn campaign_once(&self) {
        if !self.may_lead().await {
            return;
        }

        let mut leadership = self.watch_leadership();
        let term = self.leadership().term;
        let Ok(raft) = self.raft().await else { return };
        tracing::debug!(group = %self.id, term, "replica campaigns, because it has heard no leader in time");
        self.stand_for_election(&raft).await;

        let is_decided = leadership.wait_for(|now| now.term > term && now.leader.is_some());
        if tiebeam_world::timeout(self.parts.config.heartbeat_interval, is_decided).await.is_err() {
            tracing::debug!(group = %self.id, term, "election has no winner yet");
        }
    }
}

/// Lets a leader whose transfer hasn't completed in time stand for election. It takes no commands until its term ends.
async fn end_expired_transfer(raft: &Raft) {
    /// Also turns the elections off if the caller is cancelled.
    struct OwnElections<'a>(&'a Raft);

    impl Drop for OwnElections<'_> {
        fn drop(&mut self) {
            self.0.runtime_config().elect(false);
        }
    }

    // The core ends a transfer only by its own election timer.
    raft.runtime_config().elect(true);
    let _elections = OwnElections(raft);

    // The core handles its requests in order. An error means that it has ended, which `run_cores` takes care of.
    let _ = raft.trigger().tick().await;
    let _ = raft.with_raft_state(|_| ()).await;
}
