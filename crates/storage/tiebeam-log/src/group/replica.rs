//! A replica: opened on its log, it takes commands, confirms reads and reports its leadership until it is stopped.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::ReadPolicy;
use openraft::errors::{ClientWriteError, Fatal, ForwardReason, LinearizableReadError, RaftError};
use tiebeam_metrics::Histogram;
use tiebeam_storage::{SnapshotStore, Wal};
use tiebeam_wire::{GroupId, Instant, NodeId};
use tiebeam_world::{TaskGuard, lock};
use tokio::sync::watch;

use crate::active_replicas::{ActiveReplicas, STARTING_TIME_MAX, log_lifecycle};
use crate::config::{GroupConfig, Snapshots};
use crate::disk_check::DiskCheck;
use crate::elections::Elections;
use crate::followers::Followers;
use crate::group::batching::ProposalBatcher;
use crate::group::error::{OpenError, ProposeError};
use crate::group::lifecycle::Started;
use crate::group::quiesce::Activity;
use crate::group::raft_slot::{Raft, RaftSlot};
use crate::group::read_rounds::ReadRounds;
use crate::group::recovery::Recovery;
use crate::group::status::{GroupStatus, Holders, Leadership, Term};
use crate::group::timers::ElectionTimer;
use crate::heartbeats::PendingReads;
use crate::lag::CommitHistory;
use crate::message::COMMAND_BYTES_MAX;
use crate::placement_rules::PlacementRules;
use crate::raft_logging::filtered;
use crate::shared_state::SharedState;
use crate::snapshot::IncomingSnapshot;
use crate::starts::Starts;
use crate::state_machine::AnyStateMachine;
use crate::store::Store;
use crate::transport::Transport;
use crate::type_config::{Command, RaftTypes, StoredMembership};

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
    pub(crate) followers: Arc<Followers>,
    pub(crate) committed: Arc<Histogram>,
    pub(crate) active: Arc<ActiveReplicas>,
    pub(crate) rules: Arc<PlacementRules>,
    pub(crate) elections: Arc<Elections>,
    /// None if the disk isn't verified.
    pub(crate) starts: Option<Arc<Starts>>,
    /// Whether the node has run since the cluster was founded, and has removed no replica. Then none of its empty
    /// replicas has ever had an entry.
    pub(crate) has_all_logs: Arc<AtomicBool>,
    pub(crate) new_state: Box<dyn Fn() -> Box<dyn AnyStateMachine> + Send + Sync>,
}

/// One replica. Other crates await its futures through [`Group`](crate::Group) and [`Groups`](crate::Groups): those are
/// boxed, because otherwise each of these crates would compile openraft again.
pub(crate) struct Replica {
    pub(crate) id: GroupId,
    pub(super) parts: Parts,
    pub(crate) shared: Arc<SharedState>,
    pub(super) slot: RaftSlot,
    /// The membership that a core last reported.
    pub(super) last_membership: watch::Sender<Arc<StoredMembership>>,
    leadership: watch::Sender<Leadership>,
    /// The newest leader that it has known. Unlike `leadership`, this stays during an election.
    last_leader: Mutex<Option<NodeId>>,
    tasks: Mutex<Vec<TaskGuard>>,
    /// The snapshot that is being received, if any.
    pub(super) incoming: tokio::sync::Mutex<Option<IncomingSnapshot>>,
    /// Locked while a received snapshot is installed.
    pub(super) installation: Arc<tokio::sync::Mutex<()>>,
    /// The nodes that are to hold the group, if the caller has named them.
    pub(super) holders: Mutex<Option<Holders>>,
    /// Whether it votes and takes entries. It doesn't while it may have forgotten votes or acknowledged entries.
    pub(super) takes_part: AtomicBool,
    pub(super) disk_check: Mutex<DiskCheck>,
    /// Whether it was the only voter when it was opened.
    pub(super) was_only_voter: AtomicBool,
    /// Whether it has agreed, since it was opened, that the group is new.
    pub(super) has_accepted_founding: AtomicBool,
    /// Whether it may become a candidate.
    pub(super) may_campaign: AtomicBool,
    pub(super) activity: watch::Sender<Activity>,
    pub(super) election_timer: ElectionTimer,
    /// The last term in which it began to transfer its leadership. It takes no more commands in that term.
    pub(super) transferred_term: AtomicU64,
    pub(super) read_rounds: ReadRounds,
    pub(super) proposal_batcher: ProposalBatcher,
    /// Takes proposals before the state machine sees them.
    pub(super) interceptor: ProposalBatcher,
    /// Whether it has caught up with its group since it was opened.
    pub(super) has_caught_up: AtomicBool,
    pub(super) commit_history: Mutex<CommitHistory>,
}

impl Replica {
    pub(crate) async fn open(id: GroupId, parts: Parts) -> Result<Arc<Self>, OpenError> {
        let starting = parts.active.turn_to_start().await;
        if parts.starts.as_ref().is_some_and(|starts| starts.has_founded_again()) {
            parts.recovery.record_second_founding();
        }
        let shared = Arc::new(SharedState::new((parts.new_state)()));
        let store = Store::new(parts.wal.group(id), parts.config.append_bytes_max);
        // A new replica gets entries as soon as its core runs.
        let has_led = store.has_led(parts.node);
        let has_log = store.count() > 0;
        // The first leader of a new group is no change, nor is a leader that continues after its restart.
        let last_leader = Mutex::new((has_led || !has_log).then_some(parts.node));
        let core = Started::from_disk(id, &parts, &shared).await?;
        let disk_check = Mutex::new(DiskCheck::new(parts.config.election_timeout.1));
        let replica = Arc::new(Self {
            id,
            parts,
            shared,
            slot: RaftSlot::new(core.raft.clone()),
            last_membership: watch::Sender::default(),
            leadership: watch::Sender::new(Leadership::default()),
            last_leader,
            tasks: Mutex::default(),
            incoming: tokio::sync::Mutex::default(),
            installation: Arc::default(),
            holders: Mutex::default(),
            takes_part: AtomicBool::new(false),
            disk_check,
            was_only_voter: AtomicBool::new(false),
            has_accepted_founding: AtomicBool::new(false),
            may_campaign: AtomicBool::new(false),
            activity: watch::Sender::new(Activity::Active),
            election_timer: ElectionTimer::new(),
            transferred_term: AtomicU64::new(0),
            read_rounds: ReadRounds::default(),
            proposal_batcher: ProposalBatcher::default(),
            interceptor: ProposalBatcher::default(),
            has_caught_up: AtomicBool::new(false),
            commit_history: Mutex::default(),
        });
        let mut tasks = vec![
            tiebeam_world::spawn("log.watch", Arc::clone(&replica).run_cores(core)).into_guard(),
            // Boxed, because the guard keeps the memory of a task that has ended.
            tiebeam_world::spawn("log.join", Arc::clone(&replica).join_group(has_led).boxed()).into_guard(),
            tiebeam_world::spawn("log.prefer_leader", Arc::clone(&replica).transfer_to_preferred_leader()).into_guard(),
        ];
        tasks.push(tiebeam_world::spawn("log.recovery", Arc::clone(&replica).recover(has_log).boxed()).into_guard());
        if replica.parts.config.snapshots != Snapshots::Never {
            tasks.push(tiebeam_world::spawn("log.compact", Arc::clone(&replica).compact()).into_guard());
        }
        if let Some(files) = replica.shared.files.get().cloned() {
            tasks.push(tiebeam_world::spawn("log.store", Arc::clone(&replica).maintain_store(files)).into_guard());
        }
        if let Some(after) = replica.parts.config.rest_after {
            tasks.push(tiebeam_world::spawn("log.quiesce", Arc::clone(&replica).quiesce_when_idle(after)).into_guard());
            let replica = Arc::clone(&replica);
            let release = async move {
                let _ = tiebeam_world::timeout(STARTING_TIME_MAX, replica.until_led()).await;
                drop(starting);
            };
            tasks.push(tiebeam_world::spawn("log.starting", release.boxed()).into_guard());
        } else {
            let replica = Arc::clone(&replica);
            tasks.push(tiebeam_world::spawn("log.timers", async move { replica.run_timers().await }).into_guard());
        }
        *lock(&replica.tasks) = tasks;
        Ok(replica)
    }

    /// Stops the replica; its log stays on disk. Its tasks end first, because they would take the stop for a fault.
    pub(crate) fn stop(&self) -> BoxFuture<'_, ()> {
        async move {
            let tasks = std::mem::take(&mut *lock(&self.tasks));
            futures::future::join_all(tasks.into_iter().map(TaskGuard::stop)).await;
            self.publish(Leadership {
                leader: None,
                stopped: Some("node is stopping".to_owned()),
                ..self.leadership()
            });
            let Some(raft) = self.slot.close() else { return };
            if let Err(error) = filtered(raft.shutdown()).await {
                tracing::warn!(group = %self.id, %error, "raft core didn't stop cleanly");
            }
        }
        .boxed()
    }

    /// Returns the Raft core, which is started first if the replica hibernates. It stays while the result is held.
    pub(crate) async fn raft(&self) -> Result<Arc<Raft>, ProposeError> {
        self.slot.get().await.ok_or_else(|| self.stopped(&Fatal::<RaftTypes>::Stopped))
    }

    pub(crate) fn is_hibernating(&self) -> bool {
        self.slot.is_hibernating()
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
            self.check_writes().map_err(|reason| self.stopped(&reason))?;
            if let Some(blocked) = self.parts.wal.blocked() {
                // The disk of another node may work.
                self.transfer_leadership().await;
                let Leadership { leader, .. } = self.leadership();
                let others = leader.filter(|leader| *leader != self.parts.node);
                return Err(others.map_or_else(|| self.stopped(&blocked), |other| self.not_leader(Some(other.0))));
            }
            let begun = tiebeam_world::now();
            self.wake_for_request().await?;
            loop {
                match self.raft().await?.client_write(Command(command.clone())).await {
                    Ok(response) => {
                        self.record_commit(begun);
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

    /// Notes that a command which was proposed at `begun` is committed.
    pub(super) fn record_commit(&self, begun: Instant) {
        // The group may have quiesced before the entry reached the log.
        self.wake();
        self.parts.committed.record(tiebeam_world::now().since(begun).as_secs_f64());
    }

    /// Asks a majority to confirm that this replica leads, which also renews its lease. Gives up after
    /// [`LINEARIZE_TIMEOUT`].
    pub(crate) fn linearize(&self, policy: ReadPolicy) -> BoxFuture<'_, Result<(), ProposeError>> {
        async move {
            if tiebeam_world::mutation("read-without-majority") {
                return Ok(());
            }
            let confirmed = async {
                self.parts.recovery.check_serving().map_err(|reason| self.stopped(&reason))?;
                if self.is_hung_follower() {
                    return Err(self.not_leader(self.leadership().leader.map(|leader| leader.0)));
                }
                self.wake_for_request().await?;
                let _pending_read = self.parts.reads.begin();
                loop {
                    match self.raft().await?.ensure_linearizable(policy.clone()).await {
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

    /// Returns whether the log hangs and this replica doesn't lead. It gets nothing new then, and its Raft core may
    /// answer nothing, because it waits until a vote is stored.
    pub(super) fn is_hung_follower(&self) -> bool {
        self.parts.wal.is_hung() && self.leadership().leader != Some(self.parts.node)
    }

    /// Returns whether this node's writes wait for disk space, file handles, memory or a hung disk.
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
                    // The barrier may have ended a hibernation, and with it the term.
                    if matches!(barrier, Ok(Ok(()))) && self.leadership() == now {
                        return Term(now.term);
                    }
                    if !leadership.has_changed().unwrap_or(true) {
                        tiebeam_world::sleep(Duration::from_millis(20)).await;
                    }
                    continue;
                }
                if leadership.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            }
        }
        .boxed()
    }

    /// Waits until this replica believes that it leads. Unlike [`Replica::wait_until_leader`], this wakes nobody.
    pub(super) async fn until_elected(&self) {
        // The sender lives as long as `self`.
        let _ = self.leadership.subscribe().wait_for(|now| now.leader == Some(self.parts.node)).await;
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
        let members = self.voters();
        let holders = self.members().into_iter().collect();
        GroupStatus { group: self.id, members, holders, term, leader, applied, stopped, rests: self.is_quiesced() }
    }

    pub(crate) fn tick_lag(&self) {
        let applied = *self.shared.applied().borrow();
        let Leadership { term, leader, .. } = self.leadership();
        let mut history = lock(&self.commit_history);
        // A leader that was forced may lack entries that its predecessor has announced.
        if leader == Some(self.parts.node) {
            history.announce(term, applied);
        }
        history.tick(applied);
    }

    /// Returns the age of the oldest committed entry that isn't applied here. A replica that doesn't vote yet has no
    /// lag: it is expected to be behind.
    pub(crate) fn lag(&self) -> Duration {
        let applied = *self.shared.applied().borrow();
        let lag = lock(&self.commit_history).lag(applied);
        if lag.is_zero() || self.voters().contains(&self.parts.node) { lag } else { Duration::ZERO }
    }

    /// Becomes a candidate right after the start, because this replica led before. If the whole cluster was down, that
    /// saves an election timeout. Otherwise the others refuse until they miss their leader.
    pub(super) async fn campaign(&self) {
        for _ in 0..CANDIDACIES_MAX {
            let Leadership { leader: None, stopped: None, .. } = self.leadership() else { return };
            if self.may_lead().await {
                let Ok(raft) = self.raft().await else { return };
                self.stand_for_election(&raft).await;
            }
            tiebeam_world::sleep(CANDIDACY_PAUSE).await;
        }
    }

    /// Returns whether the leadership has changed.
    pub(super) fn publish(&self, now: Leadership) -> bool {
        self.leadership.send_if_modified(|old| {
            if *old == now {
                return false;
            }
            // Each end of a hibernation begins a term.
            if now.leader.is_none()
                || (self.has_caught_up.load(Ordering::Acquire) && now.leader == *lock(&self.last_leader))
            {
                tracing::debug!(group = %self.id, term = now.term, leader = ?now.leader, "term changed");
            } else {
                log_lifecycle!(self, term = now.term, leader = ?now.leader, "leadership changed");
            }
            if now.leader == Some(self.parts.node) {
                lock(&self.disk_check).on_up_to_date();
            }
            if let Some(leader) = now.leader {
                let previous = lock(&self.last_leader).replace(leader);
                if leader == self.parts.node && previous != now.leader {
                    self.parts.elections.add(self.id, previous);
                }
            }
            *old = now;
            true
        })
    }
}
