//! Starts and ends the Raft core of a replica: it is restarted after a panic, and ended while the replica hibernates.
//!
//! A core has up to ten tasks, and their channels and buffers. So a replica that has stayed quiesced for another
//! [`GroupConfig::rest_after`](crate::GroupConfig::rest_after) hibernates: it ends its core and keeps only its state
//! machine. The next request that needs the core starts a new one from the log.
//!
//! To Raft this is a restart in which nothing was lost. So a leader needs a [new term](super::reelection) afterwards.
//! That makes the request slow, so [some idle leaders](crate::idle_leaders) keep their cores.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use openraft::metrics::RaftServerMetrics;
use tiebeam_wire::{GroupId, Instant, NodeId};
use tokio::sync::oneshot;

use super::error::OpenError;
use super::quiesce::IdleState;
use super::raft_slot::{LentMachine, Raft};
use super::replica::{Parts, Replica};
use super::status::Leadership;
use crate::checkpoints::wait_until_flushed;
use crate::message::Kind;
use crate::network::NetworkFactory;
use crate::raft_logging::filtered;
use crate::shared_state::SharedState;
use crate::state_machine_adapter::StateMachineAdapter;
use crate::store::Store;
use crate::type_config::{RaftTypes, StoredMembership};

/// The maximum number of restarts within [`RESTART_PERIOD`]. More wouldn't help, because the core panics on the same
/// state.
const RESTARTS_MAX: usize = 3;
const RESTART_PERIOD: Duration = Duration::from_secs(60);

/// A Raft core, and its state machine once the core has ended.
pub(super) struct Started {
    pub(super) raft: Raft,
    machine: oneshot::Receiver<StateMachineAdapter>,
}

impl Started {
    /// Starts a core with the state that the disk has.
    pub(super) async fn from_disk(id: GroupId, parts: &Parts, shared: &Arc<SharedState>) -> Result<Self, OpenError> {
        let machine = StateMachineAdapter::open(
            Arc::clone(shared),
            parts.snapshots.clone(),
            parts.log.clone(),
            parts.config.clone(),
        )
        .await
        .map_err(|source| OpenError::Snapshot { group: id, source })?;
        Self::with(id, parts, shared, machine).await
    }

    /// Starts a core with `machine`.
    async fn with(
        id: GroupId,
        parts: &Parts,
        shared: &SharedState,
        machine: StateMachineAdapter,
    ) -> Result<Self, OpenError> {
        let config =
            parts.config.raft(id).map_err(|error| OpenError::Config { group: id, reason: error.to_string() })?;
        let network = NetworkFactory {
            group: id,
            transport: Arc::clone(&parts.transport),
            reads: Arc::clone(&parts.reads),
            followers: Arc::clone(&parts.followers),
            early_appends: Arc::clone(&parts.early_appends),
            batch_wait: parts.config.heartbeat_interval / 5,
            is_peeked: shared.read().is_peeked(),
        };
        let store = Store::new(parts.log.clone(), parts.config.append_bytes_max);
        let store = store.with_external(shared.read().external());

        let (lent, machine) = LentMachine::new(machine);
        let raft = filtered(Box::pin(openraft::Raft::new(parts.node.0, config, network, store, lent))).await;
        let raft = raft.map_err(|error| OpenError::Raft {
            group: id,
            reason: shared.halted.get().cloned().unwrap_or_else(|| error.to_string()),
        })?;
        Ok(Self { raft, machine })
    }
}

impl Replica {
    /// Runs one core after the other, until the replica stops. The larger futures are boxed, so that a hibernating
    /// replica doesn't have their memory.
    pub(super) async fn run_cores(self: Arc<Self>, mut core: Started) {
        let mut panics = VecDeque::new();
        let reason = loop {
            let ended = Box::pin(self.run_core(&core.raft)).await;
            let next = match ended {
                Ok(state) => self.hibernate(core, state).await,
                Err(Fatal::Stopped) => match self.shared.halted.get() {
                    Some(reason) => break reason.clone(),
                    // `stop` has done that, and publishes it itself.
                    None => return,
                },
                Err(Fatal::StorageError(error)) => {
                    break self.shared.halted.get().cloned().unwrap_or_else(|| format!("storage failed: {error}"));
                }
                Err(Fatal::Panicked) if record_panic_and_check_limit(&mut panics, tiebeam_world::now()) => {
                    break "panicked too often".to_owned();
                }
                Err(Fatal::Panicked) => Box::pin(self.restart()).await,
            };

            match next {
                Ok(next) => core = next,
                Err(error) => {
                    drop(self.slot.close());
                    break error.to_string();
                }
            }
            self.slot.fill(core.raft.clone());
        };

        tracing::error!(group = %self.id, reason, "replica stopped for good");
        self.publish(Leadership { stopped: Some(reason), ..self.leadership() });
        // Quiesced replicas rely on this one to wake them.
        Box::pin(self.ask_others(Kind::Wake, &[])).await;
    }

    /// Returns when the core has failed, or has been taken out of its slot to hibernate.
    async fn run_core(&self, raft: &Raft) -> Result<IdleState, Fatal<RaftTypes>> {
        tokio::select! {
            biased;
            fatal = self.follow(raft) => Err(fatal),
            state = self.until_unused() => Ok(state),
        }
    }

    /// Publishes the leadership and the membership that the core reports.
    ///
    /// A leader counts as deposed as soon as a later leader is heard. The core reports that only after it has stored
    /// the new vote, and while the disk stalls, readers would stay with a replica that gets nothing new. A follower
    /// whose log hangs would send clients to a former leader.
    async fn follow(&self, raft: &Raft) -> Fatal<RaftTypes> {
        let mut metrics = raft.server_metrics();
        let mut heard_leader = self.election_timer.watch_heard_leader();
        loop {
            let (mut now, membership) = reported_by(&metrics.borrow_watched());
            if let Some((term, leader)) = *heard_leader.borrow_and_update()
                && (now.leader == Some(self.parts.node) || self.parts.wal.is_hung())
                && (now.term, now.leader) < (term, Some(leader))
            {
                tracing::debug!(group = %self.id, term, %leader, "a later leader was heard before the core knows it");
                now.term = term;
                now.leader = Some(leader);
            }

            // The core reports after each append.
            if self.last_membership.borrow().log_id() != membership.log_id() {
                tracing::debug!(group = %self.id, %membership, "replica has a new membership");
                let before = self.last_membership.send_replace(membership);
                if before.log_id().is_none() {
                    self.was_only_voter.store(self.is_only_voter(), Ordering::Release);
                }
            }
            // A quiesced replica relies on the leader that it agreed with.
            if self.publish(now) {
                self.election_timer.restart_after(Duration::ZERO);
                self.wake_alone("the leadership has changed");
            }

            let has_ended = tokio::select! {
                biased;
                changed = metrics.changed() => changed.is_err(),
                _ = heard_leader.changed() => false,
            };
            if has_ended {
                let state = raft.metrics().borrow_watched().running_state.clone();
                return state.err().unwrap_or(Fatal::Panicked);
            }
        }
    }

    /// Waits until the replica is quiesced and nobody has used its core for a while, and empties the slot.
    async fn until_unused(&self) -> IdleState {
        let Some(after) = self.parts.config.rest_after else { return std::future::pending().await };
        loop {
            self.until_quiesced().await;
            self.slot.clear_used();
            let before = self.idle_state();
            tiebeam_world::sleep(after).await;

            let Some(state) = before.filter(|_| self.slot.is_unused()) else { continue };
            // For an absent member, the core would read and encode the missing entries again every second.
            if state.leader == self.parts.node && !self.has_absent_members() {
                tracing::debug!(group = %self.id, "idle leader keeps its core until later ones need its place");
                tokio::select! {
                    biased;
                    () = self.until_resumed() => continue,
                    () = self.parts.idle_leaders.until_displaced() => {}
                }
            }

            // The next core counts every entry of the log as durable, and wouldn't learn of a snapshot that is under
            // way.
            if !self.shared.snapshots.is_building()
                && wait_until_flushed(&self.parts.log).await
                && self.is_quiesced()
                && self.idle_state() == before
                && self.slot.hibernate()
            {
                return state;
            }
        }
    }

    /// Ends the core, and starts the next one when it is wanted.
    async fn hibernate(&self, Started { raft, machine }: Started, state: IdleState) -> Result<Started, OpenError> {
        let failed = |reason: String| OpenError::Raft { group: self.id, reason };
        Box::pin(filtered(raft.shutdown())).await.map_err(|error| failed(error.to_string()))?;
        drop(raft);
        let machine = machine.await.map_err(|error| failed(error.to_string()))?;

        tracing::debug!(group = %self.id, term = state.term, "replica hibernates, because nothing has used its core");
        self.slot.until_wanted().await;
        tracing::debug!(group = %self.id, "hibernation ends, because the raft core is needed");

        let core = Box::pin(Started::with(self.id, &self.parts, &self.shared, machine)).await?;
        // A new core reports no members and no leader at first.
        let mut metrics = core.raft.server_metrics();
        while metrics.borrow_watched().membership_config.log_id().is_none() {
            if metrics.changed().await.is_err() {
                break;
            }
        }

        if state.leader == self.parts.node {
            Box::pin(self.lead_again(&core.raft, state.term)).await;
            // The requests that have waited for the core need its term.
            let (now, _) = reported_by(&metrics.borrow_watched());
            self.publish(now);
            self.wake("the leader's hibernation has ended");
        } else {
            // The core refuses all elections during the lease with which it begins.
            let (timeout_min, lease) = self.parts.config.election_timeout;
            self.election_timer.restart_after(lease.saturating_sub(timeout_min));
        }
        Ok(core)
    }

    async fn restart(&self) -> Result<Started, OpenError> {
        tracing::error!(group = %self.id, "raft core panicked, restarting the replica from its log");
        self.publish(Leadership { leader: None, ..self.leadership() });
        self.shared.replace((self.parts.new_state)());
        let core = Started::from_disk(self.id, &self.parts, &self.shared).await?;
        self.wake("the raft core was restarted");
        Ok(core)
    }
}

fn reported_by(metrics: &RaftServerMetrics<RaftTypes>) -> (Leadership, Arc<StoredMembership>) {
    let leader = metrics.current_leader.map(NodeId);
    let leadership = Leadership { term: metrics.vote.leader_id().term, leader, stopped: None };
    (leadership, Arc::clone(&metrics.membership_config))
}

/// Records a panic at `now`; returns whether there were too many recently.
fn record_panic_and_check_limit(panics: &mut VecDeque<Instant>, now: Instant) -> bool {
    panics.retain(|at| now.since(*at) < RESTART_PERIOD);
    panics.push_back(now);
    panics.len() > RESTARTS_MAX
}
