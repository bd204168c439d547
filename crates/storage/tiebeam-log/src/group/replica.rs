//! A replica: opened on its log, it takes commands, confirms reads and reports its leadership until it is stopped.
//!
//! The Raft algorithm itself runs in a task of openraft, which this crate calls the *core*. A command takes this way:
//!
//! 1. [`Replica::propose`] hands it to the leader's core.
//! 2. The core appends it to the node's write-ahead log (`store.rs`), and sends it to the followers (`network.rs`).
//! 3. Once a majority has synced it, each replica applies it to its state machine (`state_machine_adapter.rs`).
//! 4. The leader's state machine returns the reply, which completes `propose`.
//!
//! All of that runs on one thread, apart from the sync ([`Parts::tasks`]).
//!
//! An idle replica first *quiesces*, which stops its timers (`quiesce.rs`), and later *hibernates*, which ends its core
//! (`lifecycle.rs`). A request undoes both. The other files of this folder each add one concern to [`Replica`].

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::ReadPolicy;
use openraft::errors::{ClientWriteError, Fatal, ForwardReason, LinearizableReadError, RaftError};
use tiebeam_metrics::Histogram;
use tiebeam_storage::{Blocked, GroupLog, SnapshotStore, Wal};
use tiebeam_wire::{GroupId, Instant, NodeId};
use tiebeam_world::shards::TaskGroup;
use tiebeam_world::{TaskGuard, lock};
use tokio::sync::{Notify, OwnedSemaphorePermit, watch};
use tracing::{Instrument as _, Span};

use crate::active_replicas::{ActiveReplicas, STARTING_TIME_MAX, log_lifecycle};
use crate::config::{GroupConfig, Snapshots};
use crate::disk_check::DiskCheck;
use crate::elections::Elections;
use crate::followers::Followers;
use crate::group::append_order::AppendOrder;
use crate::group::batching::ProposalBatcher;
use crate::group::error::{OpenError, ProposeError};
use crate::group::lifecycle::Started;
use crate::group::quiesce::Activity;
use crate::group::raft_slot::{Raft, RaftSlot};
use crate::group::read_rounds::ReadRounds;
use crate::group::recovery::Recovery;
use crate::group::sequencer::Sequencer;
use crate::group::status::{GroupStatus, Holders, Leadership, Term};
use crate::group::timers::ElectionTimer;
use crate::heartbeats::PendingReads;
use crate::idle_leaders::IdleLeaders;
use crate::lag::CommitHistory;
use crate::message::COMMAND_BYTES_MAX;
use crate::network::EarlyAppends;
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

/// The pause before a new leader tries again to confirm that it leads.
const CONFIRMATION_PAUSE: Duration = Duration::from_millis(20);

/// How long a leader waits for a majority to confirm that it leads, before it serves a linearizable read or takes a
/// command after its lease has expired.
pub(super) const LINEARIZE_TIMEOUT: Duration = Duration::from_secs(2);

/// The parts of a replica that outlive a restart of its Raft core.
pub(crate) struct Parts {
    /// The node on which the replica runs.
    pub(crate) node: NodeId,
    /// Keeps the core, the replica's own tasks and its requests on one thread.
    pub(crate) tasks: TaskGroup,
    /// The members that the replica was opened with: the group's founders, unless it joins an existing group.
    pub(crate) members: Vec<NodeId>,
    pub(crate) config: GroupConfig,
    /// The log that all groups of the node share.
    pub(crate) wal: Arc<Wal>,
    /// The group's part of it. Looking that up would take a lock that all groups share.
    pub(crate) log: GroupLog,
    pub(crate) snapshots: SnapshotStore,
    /// Counts the node's replicas that still catch up, and knows whether the node may serve.
    pub(crate) recovery: Arc<Recovery>,
    pub(crate) transport: Arc<dyn Transport>,
    /// The reads that wait for a heartbeat. While there is one, heartbeats aren't batched.
    pub(crate) reads: Arc<PendingReads>,
    /// What each follower has acknowledged to this replica.
    pub(crate) followers: Arc<Followers>,
    pub(crate) early_appends: Arc<EarlyAppends>,
    /// The times from proposal to reply, in seconds.
    pub(crate) committed: Arc<Histogram>,
    /// Limits how many replicas of the node start, wake and campaign at once.
    pub(crate) active: Arc<ActiveReplicas>,
    /// Limits how many idle leaders of the node keep their core.
    pub(crate) idle_leaders: Arc<IdleLeaders>,
    pub(crate) rules: Arc<PlacementRules>,
    /// Collects the groups whose leadership has passed to this node.
    pub(crate) elections: Arc<Elections>,
    /// None if the disk isn't verified.
    pub(crate) starts: Option<Arc<Starts>>,
    /// Whether the node has run since the cluster was founded, and has removed no replica. Then none of its empty
    /// replicas has ever had an entry.
    pub(crate) has_all_logs: Arc<AtomicBool>,
    /// Makes an empty state machine, at the start and after a panic of the core.
    pub(crate) new_state: Box<dyn Fn() -> Box<dyn AnyStateMachine> + Send + Sync>,
}

/// One replica. Other crates await its futures through [`Group`](crate::Group) and [`Groups`](crate::Groups): those are
/// boxed, because otherwise each of these crates would compile openraft again.
pub(crate) struct Replica {
    pub(crate) id: GroupId,
    pub(super) parts: Parts,
    /// The state machine, which the core writes and requests read.
    pub(crate) shared: Arc<SharedState>,
    /// Holds the core, unless the replica hibernates or has stopped.
    pub(super) slot: RaftSlot,
    /// The membership that a core last reported.
    pub(super) last_membership: watch::Sender<Arc<StoredMembership>>,
    /// The term and the leader, as [`Replica::publish`] last set them.
    leadership: watch::Sender<Leadership>,
    /// The newest leader that it has known. Unlike `leadership`, this stays during an election.
    last_leader: Mutex<Option<NodeId>>,
    /// Dropping a guard ends its task.
    guards: Mutex<Vec<TaskGuard>>,
    /// The snapshot that is being received, if any.
    pub(super) incoming: tokio::sync::Mutex<Option<IncomingSnapshot>>,
    /// Notified whenever a chunk takes its turn at `incoming`.
    pub(super) chunk_turns: Notify,
    pub(super) append_order: AppendOrder,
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
    /// Whether its timers run, or it is quiesced.
    pub(super) activity: watch::Sender<Activity>,
    pub(super) election_timer: ElectionTimer,
    /// The last term in which it began to transfer its leadership. It takes no more commands in that term.
    pub(super) transferred_term: AtomicU64,
    /// Lets concurrent reads share one confirmation of the leadership.
    pub(super) read_rounds: ReadRounds,
    /// Combines the proposals of other nodes into one entry, if the state machine's owner has asked for that.
    pub(super) proposal_batcher: ProposalBatcher,
    /// Takes proposals before the state machine sees them.
    pub(super) interceptor: ProposalBatcher,
    /// Puts the proposals of each sender in order.
    pub(super) sequencer: Sequencer,
    /// Whether it has caught up with its group since it was opened.
    pub(super) has_caught_up: AtomicBool,
    /// When entries were committed, from which [`Replica::lag`] follows.
    pub(super) commit_history: Mutex<CommitHistory>,
}

/// Returns the span of a replica's tasks. It has no parent, because they outlive whatever has opened the replica.
///
/// Spans that are made within [`filtered`] are dropped, so this must be called outside of it.
fn group_span(group: GroupId) -> Span {
    tracing::debug_span!(parent: None, "group", %group)
}

/// What the disk said about a replica before its core started.
#[derive(Clone, Copy)]
struct LogAtStart {
    /// Whether it was the leader when its node stopped.
    has_led: bool,
    /// Whether it had any entry.
    has_log: bool,
}

impl Replica {
    /// Restores the state machine from the disk, starts the core, and spawns the replica's tasks. Doesn't wait for a
    /// leader.
    pub(crate) async fn open(id: GroupId, parts: Parts) -> Result<Arc<Self>, OpenError> {
        let starting = parts.active.turn_to_start().await;
        if parts.starts.as_ref().is_some_and(|starts| starts.has_founded_again()) {
            parts.recovery.record_second_founding();
        }

        let shared = Arc::new(SharedState::new((parts.new_state)()));
        let store = Store::new(parts.log.clone(), parts.config.append_bytes_max);
        // A new replica gets entries as soon as its core runs.
        let has_led = store.has_led(parts.node);
        let has_log = store.count() > 0;

        tracing::debug!(group = %id, first = store.first(), entries = store.count(), has_led, "opening a replica");

        // The core's task inherits this span, unless openraft's lines are `filtered`.
        let start = Started::from_disk(id, &parts, &shared).instrument(group_span(id));
        let core = parts.tasks.scope(Box::pin(start)).await?;
        // The first leader of a new group is no change, nor is a leader that continues after its restart.
        let last_leader = (has_led || !has_log).then_some(parts.node);
        let replica = Arc::new(Self::new(id, parts, shared, core.raft.clone(), last_leader));

        replica.spawn_tasks(core, LogAtStart { has_led, has_log }, starting);
        Ok(replica)
    }

    fn new(id: GroupId, parts: Parts, shared: Arc<SharedState>, raft: Raft, last_leader: Option<NodeId>) -> Self {
        let (_, election_timeout_max) = parts.config.election_timeout;
        Self {
            id,
            parts,
            shared,
            slot: RaftSlot::new(raft),
            last_membership: watch::Sender::default(),
            leadership: watch::Sender::new(Leadership::default()),
            last_leader: Mutex::new(last_leader),
            guards: Mutex::default(),
            incoming: tokio::sync::Mutex::default(),
            chunk_turns: Notify::new(),
            append_order: AppendOrder::default(),
            installation: Arc::default(),
            holders: Mutex::default(),
            takes_part: AtomicBool::new(false),
            disk_check: Mutex::new(DiskCheck::new(election_timeout_max)),
            was_only_voter: AtomicBool::new(false),
            has_accepted_founding: AtomicBool::new(false),
            may_campaign: AtomicBool::new(false),
            activity: watch::Sender::new(Activity::Active),
            election_timer: ElectionTimer::new(),
            transferred_term: AtomicU64::new(0),
            read_rounds: ReadRounds::default(),
            proposal_batcher: ProposalBatcher::default(),
            interceptor: ProposalBatcher::default(),
            sequencer: Sequencer::new(),
            has_caught_up: AtomicBool::new(false),
            commit_history: Mutex::default(),
        }
    }

    /// Spawns the tasks that run until [`Replica::stop`]. `starting` is this replica's turn among those of the node.
    fn spawn_tasks(self: &Arc<Self>, core: Started, log: LogAtStart, starting: OwnedSemaphorePermit) {
        let replica = || Arc::clone(self);

        // Tasks that end early are boxed, because a guard keeps the memory of a task that has ended.
        let mut tasks = vec![
            self.spawn("log.watch", replica().run_cores(core)),
            self.spawn("log.join", replica().join_group(log.has_led).boxed()),
            self.spawn("log.prefer_leader", replica().transfer_to_preferred_leader()),
            self.spawn("log.recovery", replica().recover(log.has_log).boxed()),
        ];

        if self.parts.config.snapshots != Snapshots::Never {
            tasks.push(self.spawn("log.compact", replica().compact()));
        }
        if let Some(files) = self.shared.files.get().cloned() {
            tasks.push(self.spawn("log.store", replica().maintain_store(files)));
        }

        if let Some(after) = self.parts.config.rest_after {
            // This task runs the timers whenever the replica is active.
            tasks.push(self.spawn("log.quiesce", replica().quiesce_when_idle(after)));
            tasks.push(self.spawn("log.starting", replica().hold_until_led(starting).boxed()));
        } else {
            let replica = replica();
            tasks.push(self.spawn("log.timers", async move { replica.run_timers().await }));
        }

        *lock(&self.guards) = tasks;
    }

    fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + Send + 'static) -> TaskGuard {
        self.tasks().spawn(name, task.instrument(group_span(self.id)).boxed()).into_guard()
    }

    pub(crate) const fn tasks(&self) -> &TaskGroup {
        &self.parts.tasks
    }

    /// Lets the node's next replica start once this one has a leader, or has waited for [`STARTING_TIME_MAX`].
    async fn hold_until_led(self: Arc<Self>, starting: OwnedSemaphorePermit) {
        let _ = tiebeam_world::timeout(STARTING_TIME_MAX, self.until_led()).await;
        drop(starting);
    }

    /// Stops the replica; its log stays on disk. Its tasks end first, because they would take the stop for a fault.
    pub(crate) fn stop(&self) -> BoxFuture<'_, ()> {
        async move {
            tracing::debug!(group = %self.id, "stopping a replica");
            let tasks = std::mem::take(&mut *lock(&self.guards));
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

    /// Returns this group's part of the write-ahead log, as Raft's entries and votes. Cheap.
    pub(crate) fn store(&self) -> Store {
        Store::new(self.parts.log.clone(), self.parts.config.append_bytes_max)
    }

    pub(crate) fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.subscribe()
    }

    pub(crate) fn leadership(&self) -> Leadership {
        self.leadership.borrow().clone()
    }

    /// Appends `command` to the log, and returns the state machine's reply once a majority has synced the entry. See
    /// [`Group::propose`](crate::Group::propose).
    pub(crate) fn propose(&self, command: Bytes) -> BoxFuture<'_, Result<Bytes, ProposeError>> {
        async move {
            // Followers would refuse it and all entries behind it.
            if command.len() > COMMAND_BYTES_MAX {
                return Err(ProposeError::TooLarge { group: self.id, size: command.len() });
            }
            if let Err(reason) = self.check_writes() {
                tracing::debug!(group = %self.id, %reason, "command refused");
                return Err(self.stopped(&reason));
            }
            if let Some(blocked) = self.parts.wal.blocked() {
                return Err(self.refuse_while_blocked(&blocked).await);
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
                        tracing::debug!(group = %self.id, "command waits until a majority renews the leader's lease");
                        self.linearize(ReadPolicy::ReadIndex).await?;
                    }
                    Err(error) => return Err(self.propose_error(error)),
                }
            }
        }
        .boxed()
    }

    /// Passes the leadership on, because the disk of another node may work. Returns the error for the proposer, which
    /// names the new leader if there is one.
    async fn refuse_while_blocked(&self, blocked: &Blocked) -> ProposeError {
        tracing::debug!(group = %self.id, %blocked, "command refused, because the disk takes no writes");
        self.transfer_leadership().await;

        match self.leadership().leader {
            Some(leader) if leader != self.parts.node => self.not_leader(Some(leader.0)),
            _ => self.stopped(blocked),
        }
    }

    /// Notes that a command which was proposed at `begun` is committed.
    pub(super) fn record_commit(&self, begun: Instant) {
        // The group may have quiesced before the entry reached the log.
        self.wake("a command was committed");
        self.parts.committed.record(tiebeam_world::now().since(begun).as_secs_f64());
    }

    /// Asks a majority to confirm that this replica leads, which also renews its lease. Gives up after
    /// [`LINEARIZE_TIMEOUT`].
    pub(crate) fn linearize(&self, policy: ReadPolicy) -> BoxFuture<'_, Result<(), ProposeError>> {
        async move {
            if tiebeam_world::mutation("read-without-majority") {
                return Ok(());
            }

            match tiebeam_world::timeout(LINEARIZE_TIMEOUT, self.confirm_leadership(policy)).await {
                Ok(confirmed) => confirmed,
                Err(_) => {
                    tracing::debug!(group = %self.id, "no majority has confirmed the leader in time");
                    Err(self.not_leader(None))
                }
            }
        }
        .boxed()
    }

    /// Returns once a majority has answered a heartbeat, and all that was committed before is applied here. Without a
    /// majority it tries for ever.
    async fn confirm_leadership(&self, policy: ReadPolicy) -> Result<(), ProposeError> {
        self.parts.recovery.check_serving().map_err(|reason| self.stopped(&reason))?;
        if self.is_hung_follower() {
            tracing::debug!(group = %self.id, "read refused, because this follower's disk hangs");
            return Err(self.not_leader(self.leadership().leader.map(|leader| leader.0)));
        }

        self.wake_for_request().await?;
        let _pending_read = self.parts.reads.begin();

        loop {
            match self.raft().await?.ensure_linearizable(policy.clone()).await {
                Ok(_) => return Ok(()),
                // No majority answered within one lease. Some followers may only be slow.
                Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(error))) => {
                    tracing::debug!(group = %self.id, %error, "read waits for a majority to confirm the leader");
                }
                Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to))) => {
                    return Err(self.not_leader(to.leader_id));
                }
                Err(RaftError::Fatal(fatal)) => return Err(self.stopped(&fatal)),
            }
        }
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

    /// Waits until this replica leads and has applied all that earlier leaders committed. Returns its term.
    pub(crate) fn wait_until_leader(&self) -> BoxFuture<'_, Term> {
        async move {
            let mut leadership = self.leadership.subscribe();
            loop {
                let now = leadership.borrow_and_update().clone();
                if now.leader != Some(self.parts.node) {
                    if leadership.changed().await.is_err() {
                        std::future::pending::<()>().await;
                    }
                    continue;
                }

                // A new leader's own blank entry must be committed, and all entries before it applied.
                let barrier = tiebeam_world::timeout(LINEARIZE_TIMEOUT, self.linearize(ReadPolicy::ReadIndex)).await;
                // The barrier may have ended a hibernation, and with it the term.
                if matches!(barrier, Ok(Ok(()))) && self.leadership() == now {
                    return Term(now.term);
                }

                if !leadership.has_changed().unwrap_or(true) {
                    tiebeam_world::sleep(CONFIRMATION_PAUSE).await;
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

    /// Waits until this replica no longer leads in `term`.
    pub(crate) fn deposed(&self, term: Term) -> BoxFuture<'_, ()> {
        async move {
            let mut leadership = self.leadership.subscribe();
            let node = self.parts.node;
            let is_over = |now: &Leadership| now.term != term.0 || now.leader != Some(node) || now.stopped.is_some();

            // An error means that the group is gone, which ends the term as well.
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

    /// Advances the history from which [`Replica::lag`] follows. Called with each tick of the node.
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
                tracing::debug!(group = %self.id, "replica campaigns at once, because it led before its start");
                self.stand_for_election(&raft).await;
            }
            tiebeam_world::sleep(CANDIDACY_PAUSE).await;
        }
    }

    /// Makes `now` the leadership that requests and waiting tasks see. Returns whether it has changed.
    pub(super) fn publish(&self, now: Leadership) -> bool {
        self.leadership.send_if_modified(|old| {
            if *old == now {
                return false;
            }

            self.log_leadership(&now);
            if let Some(leader) = now.leader {
                self.record_leader(leader);
            }

            *old = now;
            true
        })
    }

    fn log_leadership(&self, now: &Leadership) {
        // Each end of a hibernation begins a term, so a new term of the same leader is no news.
        if now.leader.is_none()
            || (self.has_caught_up.load(Ordering::Acquire) && now.leader == *lock(&self.last_leader))
        {
            tracing::debug!(group = %self.id, term = now.term, leader = ?now.leader, "term changed");
        } else {
            log_lifecycle!(self, term = now.term, leader = ?now.leader, "leadership changed");
        }
    }

    /// Remembers `leader`. If that is this replica, its log is complete, and the node learns of a change of leader.
    fn record_leader(&self, leader: NodeId) {
        let leads = leader == self.parts.node;
        if leads {
            lock(&self.disk_check).on_up_to_date();
        }

        let previous = lock(&self.last_leader).replace(leader);
        if leads && previous != Some(leader) {
            self.parts.elections.add(self.id, previous);
        }
    }
}
