//! The lifecycle of a replica: opened on its log, restarted when its Raft core panics, stopped for good when its disk
//! fails.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, RwLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::ReadPolicy;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{ClientWriteError, Fatal, ForwardReason, LinearizableReadError, RaftError};
use tiebeam_metrics::Histogram;
use tiebeam_storage::{SnapshotStore, Wal};
use tiebeam_wire::{GroupId, Instant, NodeId};
use tiebeam_world::{TaskGuard, lock, read_lock, write_lock};
use tokio::sync::watch;

use crate::config::{GroupConfig, Snapshots};
use crate::group::batching::ProposalBatcher;
use crate::group::error::{OpenError, ProposeError};
use crate::group::quiesce::Quiescence;
use crate::group::recovery::{Recovery, RecoveryTarget};
use crate::group::status::{GroupStatus, Holders, Leadership, Term};
use crate::heartbeats::PendingReads;
use crate::message::{COMMAND_BYTES_MAX, Kind};
use crate::network::NetworkFactory;
use crate::raft_logging::filtered;
use crate::snapshot::IncomingSnapshot;
use crate::starts::Starts;
use crate::state_machine::AnyStateMachine;
use crate::state_machine_adapter::{SharedState, StateMachineAdapter};
use crate::store::Store;
use crate::transport::Transport;
use crate::type_config::{Command, RaftTypes};

pub(crate) type Raft = openraft::Raft<RaftTypes, StateMachineAdapter>;

/// The maximum number of restarts within [`RESTART_PERIOD`]. More wouldn't help, because the core panics on the same
/// state.
const RESTARTS_MAX: usize = 3;
const RESTART_PERIOD: Duration = Duration::from_secs(60);

/// How often a replica that led before its start becomes a candidate, and the pause in between. Afterwards its election
/// timer decides, as for any follower. That is long enough to reach the other nodes when a whole cluster starts.
const CANDIDACIES_MAX: u32 = 10;
const CANDIDACY_PAUSE: Duration = Duration::from_millis(100);

/// How long a leader waits for a majority to confirm that it leads, before it serves a linearizable read or takes a
/// command after its lease has expired.
pub(super) const LINEARIZE_TIMEOUT: Duration = Duration::from_secs(2);

/// The parts of a replica that outlive a restart of its Raft core.
pub(crate) struct Parts {
    pub(crate) node: NodeId,
    pub(crate) members: Vec<NodeId>,
    pub(crate) config: GroupConfig,
    pub(crate) wal: Arc<Wal>,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) recovery: Arc<Recovery>,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) reads: Arc<PendingReads>,
    pub(crate) committed: Arc<Histogram>,
    /// None if the disk isn't verified.
    pub(crate) starts: Option<Arc<Starts>>,
    pub(crate) new_state: Box<dyn Fn() -> Box<dyn AnyStateMachine> + Send + Sync>,
}

/// One replica. Other crates await its futures through [`Group`](crate::Group) and [`Groups`](crate::Groups): those are
/// boxed, because otherwise each of these crates would compile openraft again.
pub(crate) struct Replica {
    pub(crate) id: GroupId,
    pub(super) parts: Parts,
    pub(crate) shared: Arc<SharedState>,
    raft: RwLock<Raft>,
    leadership: watch::Sender<Leadership>,
    tasks: Mutex<Vec<TaskGuard>>,
    /// The snapshot that is being received, if any.
    pub(super) incoming: tokio::sync::Mutex<Option<IncomingSnapshot>>,
    /// The nodes that are to hold the group, if the caller has named them.
    pub(super) holders: Mutex<Option<Holders>>,
    /// Whether it votes and takes entries. It doesn't while it may have forgotten votes or acknowledged entries.
    pub(super) takes_part: AtomicBool,
    /// Whether it may become a candidate.
    pub(super) may_campaign: AtomicBool,
    /// Whether its timers are stopped, because the group is idle.
    pub(super) quiescence: Quiescence,
    pub(super) proposal_batcher: ProposalBatcher,
    pub(super) recovery_target: RecoveryTarget,
}

impl Replica {
    pub(crate) async fn open(id: GroupId, parts: Parts) -> Result<Arc<Self>, OpenError> {
        let shared = Arc::new(SharedState::new((parts.new_state)()));
        let store = Store::new(parts.wal.group(id), parts.config.append_bytes_max);
        let has_led = store.has_led(parts.node);
        let raft = start(id, &parts, &shared, false).await?;
        let replica = Arc::new(Self {
            id,
            parts,
            shared,
            raft: RwLock::new(raft),
            leadership: watch::Sender::new(Leadership::default()),
            tasks: Mutex::default(),
            incoming: tokio::sync::Mutex::default(),
            holders: Mutex::default(),
            takes_part: AtomicBool::new(false),
            may_campaign: AtomicBool::new(false),
            quiescence: Quiescence::default(),
            proposal_batcher: ProposalBatcher::default(),
            recovery_target: RecoveryTarget::default(),
        });
        let mut tasks = vec![
            tiebeam_world::spawn("log.watch", Arc::clone(&replica).watch()).into_guard(),
            tiebeam_world::spawn("log.join", Arc::clone(&replica).join_group(has_led)).into_guard(),
            tiebeam_world::spawn("log.prefer_leader", Arc::clone(&replica).transfer_to_preferred_leader()).into_guard(),
        ];
        if store.count() > 0 {
            let recovery = Arc::clone(&replica).measure_recovery().boxed();
            tasks.push(tiebeam_world::spawn("log.recovery", recovery).into_guard());
        }
        if let Snapshots::Every(entries) = replica.parts.config.snapshots {
            tasks.push(tiebeam_world::spawn("log.compact", Arc::clone(&replica).compact(entries)).into_guard());
        }
        if let Some(after) = replica.parts.config.rest_after {
            tasks.push(tiebeam_world::spawn("log.quiesce", Arc::clone(&replica).quiesce_when_idle(after)).into_guard());
        }
        *lock(&replica.tasks) = tasks;
        Ok(replica)
    }

    /// Stops the replica; its log stays on disk. Its tasks end first, because they would take the stop for a fault.
    pub(crate) fn stop(&self) -> BoxFuture<'_, ()> {
        async move {
            lock(&self.tasks).clear();
            self.publish(Leadership {
                leader: None,
                stopped: Some("node is stopping".to_owned()),
                ..self.leadership()
            });
            if let Err(error) = filtered(self.raft().shutdown()).await {
                tracing::warn!(group = %self.id, %error, "raft core didn't stop cleanly");
            }
        }
        .boxed()
    }

    pub(crate) fn raft(&self) -> Raft {
        read_lock(&self.raft).clone()
    }

    pub(crate) fn store(&self) -> Store {
        Store::new(self.parts.wal.group(self.id), self.parts.config.append_bytes_max)
    }

    pub(crate) fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    pub(crate) fn leadership(&self) -> Leadership {
        self.leadership.borrow().clone()
    }

    pub(crate) fn propose(&self, command: Bytes) -> BoxFuture<'_, Result<Bytes, ProposeError>> {
        async move {
            // Followers would refuse it and all entries behind it.
            if command.len() > COMMAND_BYTES_MAX {
                return Err(ProposeError::TooLarge { group: self.id, size: command.len() });
            }
            if let Some(blocked) = self.parts.wal.blocked() {
                // Another node may have room on its disk.
                self.transfer_leadership().await;
                let Leadership { leader, .. } = self.leadership();
                let others = leader.filter(|leader| *leader != self.parts.node);
                return Err(others.map_or_else(|| self.stopped(&blocked), |other| self.not_leader(Some(other.0))));
            }
            self.wake();
            let begun = tiebeam_world::now();
            loop {
                match self.raft().client_write(Command(command.clone())).await {
                    Ok(response) => {
                        self.parts.committed.record(tiebeam_world::now().since(begun).as_secs_f64());
                        return Ok(response.data.0);
                    }
                    // The entry wasn't appended. After a quiet time this is no sign of trouble: a quiesced leader sends
                    // no heartbeats, so its lease runs out although every follower still follows it.
                    Err(RaftError::APIError(ClientWriteError::ForwardToLeader(to)))
                        if to.reason == ForwardReason::LeaseExpired =>
                    {
                        self.linearize(ReadPolicy::ReadIndex).await?;
                    }
                    Err(error) => return Err(self.propose_error(error)),
                }
            }
        }
        .boxed()
    }

    /// Asks a majority to confirm that this replica leads, which also renews its lease. Gives up after
    /// [`LINEARIZE_TIMEOUT`].
    pub(crate) fn linearize(&self, policy: ReadPolicy) -> BoxFuture<'_, Result<(), ProposeError>> {
        async move {
            if tiebeam_world::mutation("read-without-majority") {
                return Ok(());
            }
            self.wake();
            let _pending_read = self.parts.reads.begin();
            let confirmed = async {
                loop {
                    match self.raft().ensure_linearizable(policy.clone()).await {
                        Ok(_) => return Ok(()),
                        // No majority answered within one lease. Some followers may only be slow.
                        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => {}
                        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => {
                            return Err(self.not_leader(to.leader_id));
                        }
                        Err(RaftError::Fatal(fatal)) => return Err(self.stopped(&fatal)),
                    }
                }
            };
            let confirmed = tiebeam_world::timeout(LINEARIZE_TIMEOUT, confirmed).await;
            confirmed.unwrap_or_else(|_| Err(self.not_leader(None)))
        }
        .boxed()
    }

    /// Returns whether this node's writes wait for disk space, file handles or memory.
    pub(super) fn is_blocked(&self) -> bool {
        self.parts.wal.is_blocked()
    }

    pub(super) fn not_leader(&self, leader: Option<u64>) -> ProposeError {
        ProposeError::NotLeader { group: self.id, leader: leader.map(NodeId) }
    }

    pub(super) fn stopped(&self, reason: &dyn std::fmt::Display) -> ProposeError {
        ProposeError::Stopped { group: self.id, reason: reason.to_string() }
    }

    pub(crate) fn wait_until_leader(&self) -> BoxFuture<'_, Term> {
        async move {
            let mut leadership = self.leadership.subscribe();
            loop {
                let now = leadership.borrow_and_update().clone();
                if now.leader == Some(self.parts.node) {
                    // A new leader's own blank entry must be committed, and all entries before it applied.
                    let barrier =
                        tiebeam_world::timeout(LINEARIZE_TIMEOUT, self.linearize(ReadPolicy::ReadIndex)).await;
                    if matches!(barrier, Ok(Ok(()))) {
                        return Term(now.term);
                    }
                    if !leadership.has_changed().unwrap_or(true) {
                        tiebeam_world::sleep(Duration::from_millis(20)).await;
                        continue;
                    }
                }
                if leadership.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        }
        .boxed()
    }

    pub(crate) fn deposed(&self, term: Term) -> BoxFuture<'_, ()> {
        async move {
            let mut leadership = self.leadership.subscribe();
            let node = self.parts.node;
            // An error means that the group is gone, which ends the term as well.
            let is_over = |now: &Leadership| now.term != term.0 || now.leader != Some(node) || now.stopped.is_some();
            let _ = leadership.wait_for(is_over).await;
        }
        .boxed()
    }

    pub(crate) fn status(&self) -> GroupStatus {
        let Leadership { term, leader, stopped } = self.leadership();
        let applied = *self.shared.applied().borrow();
        let (members, holders) = (self.voters(), self.members().into_iter().collect());
        GroupStatus { group: self.id, members, holders, term, leader, applied, stopped, rests: self.is_quiesced() }
    }

    /// Becomes a candidate right after the start, because this replica led before. If the whole cluster was down, that
    /// saves an election timeout. Otherwise the others refuse until they miss their leader.
    pub(super) async fn campaign(&self) {
        for _ in 0..CANDIDACIES_MAX {
            let Leadership { leader: None, stopped: None, .. } = self.leadership() else { return };
            // An error means that the core has ended, which `watch` takes care of.
            let _ = self.raft().trigger().elect(true).await;
            tiebeam_world::sleep(CANDIDACY_PAUSE).await;
        }
    }

    /// Watches the Raft core: publishes the leadership, and restarts the core after a panic.
    async fn watch(self: Arc<Self>) {
        let mut panics = VecDeque::new();
        loop {
            let raft = self.raft();
            let fatal = self.follow(&raft).await;
            let stop = match fatal {
                // Only `stop` does that, and publishes it itself.
                Fatal::Stopped => return,
                Fatal::StorageError(error) => {
                    Some(self.shared.halted.get().cloned().unwrap_or_else(|| format!("storage failed: {error}")))
                }
                Fatal::Panicked if record_panic_and_check_limit(&mut panics, tiebeam_world::now()) => {
                    Some("panicked too often".to_owned())
                }
                Fatal::Panicked => self.restart().await.err().map(|e| e.to_string()),
            };
            if let Some(reason) = stop {
                tracing::error!(group = %self.id, reason, "replica stopped for good");
                self.publish(Leadership { stopped: Some(reason), ..self.leadership() });
                // Quiesced replicas rely on this one to wake them.
                self.ask_others(Kind::Wake, &[]).await;
                return;
            }
        }
    }

    async fn follow(&self, raft: &Raft) -> Fatal<RaftTypes> {
        let mut metrics = raft.server_metrics();
        loop {
            let now = {
                let m = metrics.borrow_watched();
                Leadership { term: m.vote.leader_id().term, leader: m.current_leader.map(NodeId), stopped: None }
            };
            self.publish(now);
            if metrics.changed().await.is_err() {
                let state = raft.metrics().borrow_watched().running_state.clone();
                return state.err().unwrap_or(Fatal::Panicked);
            }
        }
    }

    fn publish(&self, now: Leadership) {
        self.leadership.send_if_modified(|old| {
            if *old == now {
                return false;
            }
            tracing::info!(group = %self.id, term = now.term, leader = ?now.leader, "leadership changed");
            *old = now;
            true
        });
    }

    async fn restart(&self) -> Result<(), OpenError> {
        tracing::error!(group = %self.id, "raft core panicked, restarting the replica from its log");
        self.publish(Leadership { leader: None, ..self.leadership() });
        self.shared.replace((self.parts.new_state)());
        let may_campaign = self.may_campaign.load(Ordering::Acquire);
        let raft = start(self.id, &self.parts, &self.shared, may_campaign).await?;
        *write_lock(&self.raft) = raft;
        self.wake();
        Ok(())
    }
}

async fn start(id: GroupId, parts: &Parts, shared: &Arc<SharedState>, may_campaign: bool) -> Result<Raft, OpenError> {
    let config =
        parts.config.raft(id, may_campaign).map_err(|e| OpenError::Config { group: id, reason: e.to_string() })?;
    let machine = StateMachineAdapter::open(
        Arc::clone(shared),
        parts.snapshots.clone(),
        parts.wal.group(id),
        parts.config.clone(),
    )
    .await
    .map_err(|source| OpenError::Snapshot { group: id, source })?;
    let network =
        NetworkFactory { group: id, transport: Arc::clone(&parts.transport), reads: Arc::clone(&parts.reads) };
    let store = Store::new(parts.wal.group(id), parts.config.append_bytes_max);
    let raft = filtered(Box::pin(openraft::Raft::new(parts.node.0, config, network, store, machine))).await;
    raft.map_err(|e| OpenError::Raft {
        group: id,
        reason: shared.halted.get().cloned().unwrap_or_else(|| e.to_string()),
    })
}

/// Records a panic at `now`; returns whether there were too many recently.
fn record_panic_and_check_limit(panics: &mut VecDeque<Instant>, now: Instant) -> bool {
    panics.retain(|at| now.since(*at) < RESTART_PERIOD);
    panics.push_back(now);
    panics.len() > RESTARTS_MAX
}
