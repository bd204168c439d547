//! All replicas of a node, and the requests of other nodes to them.

mod disk;
mod exclusion;
mod force;
mod founding;
mod health;
mod memory;
mod outdated;
mod placement;
mod processor;
mod remove;
mod timer_delays;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryFutureExt, stream};
use tiebeam_metrics::{Histogram, Scrape};
use tiebeam_storage::{SnapshotStore, Wal};
use tiebeam_wire::{GroupId, NodeId, Role, codec};
use tiebeam_world::shards::TaskGroup;
use tiebeam_world::{ReadMostly, TaskGuard, lock};

use self::disk::DiskWatch;
pub use self::force::{ReplicaLog, ReplicaLogState};
use self::memory::Memory;
use self::processor::ProcessorWatch;
use crate::StateMachine;
use crate::active_replicas::ActiveReplicas;
use crate::admission::AwaitedAdmission;
use crate::config::{GROUPS_MAX, GroupConfig};
use crate::elections::Elections;
use crate::group::{ChangeError, Group, GroupStatus, Holders, OpenError, Parts, Recovery, Refusal, Replica};
use crate::heartbeats::{HeartbeatAnswers, HeartbeatBatcher, PendingReads};
use crate::idle_leaders::IdleLeaders;
use crate::message::{Kind, WIRE_VERSION, open_envelope, peek_envelope};
use crate::network::EarlyAppends;
use crate::placement_rules::PlacementRules;
use crate::starts::Starts;
use crate::transport::{Asker, Channel, Transport};
use crate::type_config::LogId;

/// The maximum number of groups of a node that bring new replicas up to date at the same time: each takes memory and
/// bandwidth.
const BEHIND_MAX: usize = 4;

/// The maximum number of groups that transfer their leadership, or ask their leader, at the same time.
const CONCURRENT_GROUPS_MAX: usize = 256;

/// A group that this node leads and whose members differ from the nodes that are to hold it.
#[derive(Clone, Debug)]
pub struct Misplaced {
    group: GroupId,
    since: LogId,
}

impl Misplaced {
    /// Returns the group.
    #[must_use]
    pub const fn group(&self) -> GroupId {
        self.group
    }
}

/// The replicas of a node. Cheap to clone.
#[derive(Clone)]
pub struct Groups {
    inner: Arc<Inner>,
}

struct Inner {
    node: NodeId,
    wal: Arc<Wal>,
    snapshots: SnapshotStore,
    disk_watch: Mutex<DiskWatch>,
    processor_watch: Mutex<ProcessorWatch>,
    /// Held while the disk is probed.
    probe_turn: Arc<tokio::sync::Mutex<()>>,
    memory: Memory,
    recovery: Arc<Recovery>,
    transport: Arc<dyn Transport>,
    heartbeats: Arc<HeartbeatBatcher>,
    /// Answers the heartbeats that other nodes have batched.
    heartbeat_tasks: TaskGroup,
    early_appends: Arc<EarlyAppends>,
    /// The time from proposal to application of entries proposed here, in seconds.
    committed: Arc<Histogram>,
    active: Arc<ActiveReplicas>,
    idle_leaders: Arc<IdleLeaders>,
    rules: Arc<PlacementRules>,
    elections: Arc<Elections>,
    /// None if the disk isn't verified.
    starts: Option<Arc<Starts>>,
    /// See [`Parts::has_all_logs`].
    has_all_logs: Arc<AtomicBool>,
    verification: Mutex<Option<TaskGuard>>,
    open: ReadMostly<BTreeMap<GroupId, Arc<Replica>>>,
}

impl fmt::Debug for Groups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Groups").field("node", &self.inner.node).finish_non_exhaustive()
    }
}

/// A pending answer, or an error message.
type ResponseFuture = BoxFuture<'static, Result<Bytes, String>>;

impl Groups {
    /// Starts to answer the requests of other nodes for groups of this node.
    pub fn start(node: NodeId, wal: Arc<Wal>, snapshots: SnapshotStore, transport: Arc<dyn Transport>) -> Self {
        Self::start_with(node, wal, snapshots, transport, None)
    }

    /// As [`Groups::start`], but no replica with an existing log votes or takes entries until another node has
    /// confirmed that the disk isn't an older copy. If it is, its replicas leave their groups and rejoin as new
    /// members.
    pub fn start_verified(
        node: NodeId,
        wal: Arc<Wal>,
        snapshots: SnapshotStore,
        transport: Arc<dyn Transport>,
        mut starts: Starts,
    ) -> Self {
        let held = wal.groups();
        starts.admission.begin(&*transport, &held);
        let starts = Arc::new(starts);
        let groups = Self::start_with(node, wal, snapshots, Arc::clone(&transport), Some(Arc::clone(&starts)));

        let weak = Arc::downgrade(&groups.inner);
        let verify = async move {
            let peers = || weak.upgrade().map(|inner| inner.peers());
            let stored = || weak.upgrade().map(|inner| inner.wal.groups());
            futures::future::join(starts.verify(transport, held, peers), starts.admission.finish(stored)).await;
        };
        let task = tiebeam_world::spawn("log.starts", verify).into_guard();
        *lock(&groups.inner.verification) = Some(task);
        groups
    }

    /// Finishes interrupted removals, and then serves the requests of `transport`. `starts` is given if the disk is to
    /// be verified.
    fn start_with(
        node: NodeId,
        wal: Arc<Wal>,
        snapshots: SnapshotStore,
        transport: Arc<dyn Transport>,
        starts: Option<Arc<Starts>>,
    ) -> Self {
        wal.never_block_callers();
        remove::finish_interrupted(&wal, &snapshots);

        let inner = Arc::new(Inner {
            node,
            wal,
            snapshots,
            disk_watch: Mutex::default(),
            processor_watch: Mutex::default(),
            probe_turn: Arc::default(),
            memory: Memory::default(),
            recovery: Arc::new(Recovery::new(transport.exclusions())),
            heartbeats: HeartbeatBatcher::new(Arc::clone(&transport)),
            heartbeat_tasks: TaskGroup::movable(),
            early_appends: Arc::default(),
            committed: Arc::new(Histogram::seconds()),
            active: Arc::default(),
            idle_leaders: Arc::default(),
            rules: Arc::default(),
            elections: Arc::default(),
            transport: Arc::clone(&transport),
            starts,
            has_all_logs: Arc::default(),
            verification: Mutex::default(),
            open: ReadMostly::default(),
        });

        for channel in [Channel::Raft, Channel::Group] {
            let weak = Arc::downgrade(&inner);
            let handler = move |asker: Asker, body: Bytes| match weak.upgrade() {
                Some(inner) => inner.serve(channel, asker, body),
                None => futures::future::ready(Err("node is stopping".to_owned())).boxed(),
            };
            transport.serve(channel, Arc::new(handler));

            let weak = Arc::downgrade(&inner);
            transport.place(channel, Arc::new(move |request| weak.upgrade()?.task_group_for(request)));
        }

        let weak = Arc::downgrade(&inner);
        transport.on_loss(Arc::new(move |node| {
            if let Some(inner) = weak.upgrade() {
                inner.open.read().values().for_each(|replica| replica.on_node_lost(node));
            }
        }));
        Self { inner }
    }

    /// Opens this node's replica of `group` from its log. If there is none, creates a replica among `members`: the
    /// founders of the group, or with [`Founding::Never`](crate::Founding::Never) its current holders.
    /// [`Groups::move_replicas`] makes it a voter.
    ///
    /// All founders must get the same `members`. `new_state` creates the empty state; it is called again if the replica
    /// has to be rebuilt.
    ///
    /// Waits while 64 replicas that were opened in the last second have no leader yet.
    ///
    /// # Errors
    /// [`OpenError`]; the node's other groups continue.
    pub async fn open<S: StateMachine>(
        &self,
        group: GroupId,
        members: &[NodeId],
        config: GroupConfig,
        new_state: impl Fn() -> S + Send + Sync + 'static,
    ) -> Result<Group<S>, OpenError> {
        let inner = &self.inner;
        {
            let open = inner.open.read();
            if open.contains_key(&group) {
                return Err(OpenError::Open(group));
            }
            if open.len() >= GROUPS_MAX {
                return Err(OpenError::TooMany(group));
            }
        }

        let removed = self.finish_failed_removal(group).await;
        removed
            .map_err(|error| OpenError::Raft { group, reason: format!("its removal can't be finished: {error}") })?;

        let (wal, snapshots) = inner.storage(group);
        let parts = Parts {
            node: inner.node,
            tasks: inner.heartbeat_tasks.sibling(),
            members: members.to_vec(),
            config,
            log: wal.group(group),
            wal,
            snapshots,
            recovery: Arc::clone(&inner.recovery),
            transport: Arc::clone(&inner.transport),
            reads: Arc::new(PendingReads::new(Arc::clone(&inner.heartbeats))),
            followers: Arc::default(),
            early_appends: Arc::clone(&inner.early_appends),
            committed: Arc::clone(&inner.committed),
            active: Arc::clone(&inner.active),
            idle_leaders: Arc::clone(&inner.idle_leaders),
            rules: Arc::clone(&inner.rules),
            elections: Arc::clone(&inner.elections),
            starts: inner.starts.clone(),
            has_all_logs: Arc::clone(&inner.has_all_logs),
            new_state: Box::new(move || Box::new(new_state())),
        };
        inner.open_replica(group, parts).await.map(Group::new)
    }

    /// Sets how many idle leaders keep their Raft core instead of hibernating: those that were used last. Default 64.
    pub fn limit_idle_leaders(&self, max: usize) {
        self.inner.idle_leaders.set_max(max);
    }

    /// Sets, for each replica of this node, the nodes that are to hold its group. `holders` gets the group and the
    /// members that it was opened with; if it returns none, these members are to hold it. Returns the groups that this
    /// node leads and whose members differ from these nodes, for [`Groups::move_replicas`].
    pub fn set_holders(&self, holders: impl Fn(GroupId, &[NodeId]) -> Option<Holders>) -> Vec<Misplaced> {
        let open = self.inner.open.read();
        let set_holders = |(group, replica): (&GroupId, &Arc<Replica>)| {
            Some(Misplaced { group: *group, since: replica.set_holders(holders(*group, replica.founders()))? })
        };
        open.iter().filter_map(set_holders).collect()
    }

    /// Takes the next step to move each of these groups to `members`. Returns whether there was one. `members` must be
    /// as new as the call of [`Groups::set_holders`] that returned the groups; otherwise this could undo the change of
    /// an earlier leader.
    pub async fn move_replicas(
        &self,
        misplaced: Vec<Misplaced>,
        members: impl Fn(GroupId, &[NodeId]) -> Option<BTreeSet<NodeId>>,
    ) -> bool {
        let mut has_changed = false;
        let mut behind = 0;
        for Misplaced { group, since } in misplaced {
            let replica = self.inner.open.read().get(&group).cloned();
            let Some(replica) = replica else { continue };

            let members = members(group, replica.founders());
            match replica.advance_membership(since, members).await {
                Ok(is_step) => has_changed |= is_step,
                Err(ChangeError::Behind(reason)) => {
                    tracing::debug!(%group, reason, "new replica isn't ready to vote");
                    behind += 1;
                }
                Err(ChangeError::NotYet(reason)) => tracing::debug!(%group, reason, "members can't change yet"),
                Err(ChangeError::Propose(error)) => {
                    tracing::debug!(%group, %error, "members don't change, because this replica no longer leads");
                }
            }

            if behind == BEHIND_MAX {
                tracing::debug!(behind, "further groups move later, because enough new replicas are catching up");
                break;
            }
        }
        has_changed
    }

    /// Returns whether any group still has a member on this node, according to the groups' leaders. If none has, the
    /// node can be removed. A group on the disk that isn't open counts as needed.
    pub fn is_needed(&self) -> BoxFuture<'_, bool> {
        if self.stored().iter().any(|group| !self.inner.open.read().contains_key(group)) {
            return std::future::ready(true).boxed();
        }
        let ask = |replica: Arc<Replica>| async move { replica.is_needed().await }.boxed();
        let questions: Vec<_> = self.inner.replicas().into_iter().map(ask).collect();
        // Each question wakes a group, so the first yes ends them.
        stream::iter(questions).buffer_unordered(CONCURRENT_GROUPS_MAX).any(std::future::ready).boxed()
    }

    /// Transfers the leadership of all groups that this node leads to replicas that are reached and can write, within
    /// 1.5 s for each 256 groups. Call it before [`Groups::stop`]; otherwise the others need an election timeout to
    /// notice.
    pub fn transfer_leadership(&self) -> BoxFuture<'_, ()> {
        *lock(&self.inner.rules.stepped_down_at) = Some(tiebeam_world::now());
        let transfer = |replica: Arc<Replica>| async move { replica.transfer_leadership().await };
        stream::iter(self.inner.replicas()).for_each_concurrent(CONCURRENT_GROUPS_MAX, transfer).boxed()
    }

    /// Stops all replicas and closes their log, which stays on disk. Later requests are refused.
    pub fn stop(&self) -> BoxFuture<'_, ()> {
        async move {
            drop(lock(&self.inner.verification).take());
            let open = std::mem::take(&mut *self.inner.open.write());
            futures::future::join_all(open.values().map(|replica| replica.stop())).await;
            // Handles that still exist must not prevent an orderly end.
            let wal = Arc::clone(&self.inner.wal);
            if let Err(error) = tiebeam_world::blocking(move || wal.close()).await {
                tracing::error!(%error, "write-ahead log wasn't closed cleanly");
            }
        }
        .boxed()
    }

    /// Returns why this node can't write at the moment, for instance a full or a hung disk. It continues by itself.
    #[must_use]
    pub fn blocked(&self) -> Option<String> {
        self.inner.wal.blocked().map(|blocked| blocked.to_string()).or_else(|| self.hung_disk())
    }

    /// Writes the metrics of all replicas together and of their disk. [`Groups::status`] returns those of each replica.
    pub fn measure(&self, scrape: &mut Scrape) {
        self.inner.wal.measure(scrape);
        self.inner.recovery.measure(scrape);
        self.measure_health(scrape);
        let help = "Time until an entry was committed and applied, on leaders.";
        scrape.histogram("tiebeam_log_commit_seconds", help, &self.inner.committed);

        let replicas = self.inner.replicas();
        let quiesced = replicas.iter().filter(|replica| replica.is_quiesced());
        let (hibernating, quiesced): (Vec<_>, Vec<_>) = quiesced.partition(|replica| replica.is_hibernating());
        let active = replicas.len() - hibernating.len() - quiesced.len();
        let states = [("active", active), ("quiesced", quiesced.len()), ("hibernating", hibernating.len())];
        let help = "Replicas on this node: `active`, `quiesced` (no timers) or `hibernating` (memory freed too).";
        scrape.gauges("tiebeam_log_replicas", help, ["state"], states.map(|(state, count)| ([state], count as u64)));
    }

    /// Declares that the node has opened the replicas that it had at its start. [`Groups::unfinished_start`] ignores
    /// later ones.
    pub fn finish_opening(&self) {
        self.inner.recovery.finish_opening();
    }

    /// Returns why the other nodes can't rely on this one yet, if so: replicas are being opened, or are catching up.
    #[must_use]
    pub fn unfinished_start(&self) -> Option<String> {
        let unadmitted = self.inner.starts.as_ref().and_then(|starts| starts.admission.unfinished_start());
        unadmitted.or_else(|| self.inner.recovery.unfinished_start())
    }

    /// Returns what this node waits for, if its data directory is a [copy](Starts::mark_as_copy) that too few voters
    /// have admitted.
    #[must_use]
    pub fn awaited_admission(&self) -> Option<AwaitedAdmission> {
        self.inner.starts.as_ref()?.admission.awaited()
    }

    /// Waits until this node has taken over the leadership of a group. Returns all such groups since the last call,
    /// each with its previous leader if that is known. For a single caller. Cancel safe.
    #[doc(hidden)]
    pub async fn elections_won(&self) -> BTreeMap<GroupId, Option<NodeId>> {
        self.inner.elections.take().await
    }

    /// Returns the number of open replicas.
    #[must_use]
    pub fn count(&self) -> usize {
        self.inner.open.read().len()
    }

    /// Returns the status of the node's replicas, in the order of their groups.
    #[must_use]
    pub fn status(&self) -> Vec<GroupStatus> {
        let open = self.inner.open.read();
        open.values().map(|replica| replica.status()).collect()
    }

    /// Returns the status of this node's replica of `group`, if it is open.
    #[must_use]
    pub fn status_of(&self, group: GroupId) -> Option<GroupStatus> {
        self.inner.open.read().get(&group).map(|replica| replica.status())
    }

    /// Returns for each replica its group, the number of applied entries, and the CRC-32C of its encoded state. This
    /// takes as long as a snapshot of each. The numbers are reliable for groups that are idle. A replica that is
    /// installing a snapshot is left out.
    pub fn checksums(&self) -> BoxFuture<'static, Vec<(GroupId, u64, u32)>> {
        let replicas: Vec<Arc<Replica>> = self.inner.open.read().values().cloned().collect();
        let checksum = |replica: Arc<Replica>| {
            let applied = *replica.shared.applied().borrow();
            (replica.id, applied, replica.shared.checksum())
        };
        let is_settled = |replica: &Arc<Replica>| !replica.shared.is_installing.load(Ordering::Acquire);
        let all = tiebeam_world::blocking(move || replicas.into_iter().filter(is_settled).map(checksum).collect());
        all.map(Result::unwrap_or_default).boxed()
    }
}

impl Inner {
    fn open_replica(&self, group: GroupId, parts: Parts) -> BoxFuture<'_, Result<Arc<Replica>, OpenError>> {
        async move {
            let replica = Replica::open(group, parts).await?;
            self.open.write().insert(group, Arc::clone(&replica));
            Ok(replica)
        }
        .boxed()
    }

    fn replicas(&self) -> Vec<Arc<Replica>> {
        self.open.read().values().cloned().collect()
    }

    /// Returns the other nodes that hold replicas of groups of this node.
    ///
    /// There are none until a replica has taken part. If a start on an empty directory were announced before that,
    /// the node's real disk would count as an older copy although it lacks nothing.
    fn peers(&self) -> BTreeSet<NodeId> {
        let open = self.open.read();
        if !open.values().any(|replica| replica.has_taken_part()) {
            return BTreeSet::new();
        }
        open.values().flat_map(|replica| replica.others()).collect()
    }

    /// Returns the tasks among which [`Inner::serve`] answers `request` without changing the thread.
    fn task_group_for(&self, request: &[u8]) -> Option<TaskGroup> {
        match peek_envelope(request)? {
            (_, Kind::Heartbeats) => Some(self.heartbeat_tasks.clone()),
            (group, _) => self.open.read().get(&group).map(|replica| replica.tasks().clone()),
        }
    }

    /// Answers a request about the node as a whole itself, and passes any other to the replica of its group.
    fn serve(&self, channel: Channel, asker: Asker, body: Bytes) -> ResponseFuture {
        // The transport checks this too, by the stream's service. Votes are worth a second check.
        if channel == Channel::Raft && asker.role != Role::Core {
            tracing::warn!(node = %asker.node, role = %asker.role, "raft request refused: only core nodes vote");
            let text = format!("node {} has role {}; only core nodes take part in raft", asker.node, asker.role);
            return futures::future::ready(Err(text)).boxed();
        }

        let request = open_envelope(body);
        // The question for the voters changes nothing, and reveals a second founding.
        if self.transport.is_foreign(asker.node) && !matches!(request, Some((_, Kind::Voters, _))) {
            return self.refuse_foreign(asker);
        }
        let Some((group, kind, body)) = request else {
            return futures::future::ready(Err("request has no valid envelope".to_owned())).boxed();
        };

        if kind == Kind::Heartbeats && channel == Channel::Raft {
            return self.serve_heartbeats(asker.node, &body);
        }
        if kind == Kind::TimerDelay && channel == Channel::Raft {
            return futures::future::ready(Ok(self.serve_timer_delay())).boxed();
        }
        if kind == Kind::Start && channel == Channel::Raft {
            let Some(starts) = self.starts.clone() else {
                return futures::future::ready(Err("this node records no starts".to_owned())).boxed();
            };
            return async move { starts.answer(asker.node, &body).await.map_err(|error| error.to_string()) }.boxed();
        }
        if kind == Kind::Admit
            && channel == Channel::Raft
            && let Some(starts) = self.starts.clone()
        {
            let transport = Arc::clone(&self.transport);
            return async move { Ok(starts.admission.answer(&*transport, asker.node, &body).await) }.boxed();
        }
        if kind == Kind::PeerLog && channel == Channel::Raft {
            return futures::future::ready(self.describe_log(group, asker.node).map_err(|error| error.to_string()))
                .boxed();
        }
        if kind == Kind::CommittedUpTo && channel == Channel::Raft {
            return self.find_committed(group, body).map_err(|error| error.to_string()).boxed();
        }

        let replica = self.open.read().get(&group).cloned();
        let Some(replica) = replica else {
            tracing::debug!(%group, ?kind, from = %asker.node, "request refused, because the group isn't open here");
            return futures::future::ready(Err(format!("group {group} is not open on node {}", self.node))).boxed();
        };
        let refuse = move |refusal: Refusal| report_refusal(group, kind, asker.node, &refusal);
        let tasks = replica.tasks().clone();
        let answer = match channel {
            Channel::Raft => async move { replica.serve_raft(kind, asker.node, &body).await.map_err(refuse) }.boxed(),
            Channel::Group => {
                let lone_meta = self.lone_meta_asked_by(asker);
                async move {
                    if let Some(meta) = lone_meta {
                        Box::pin(meta.refuse_earlier_member(asker.node)).await.map_err(refuse)?;
                    }
                    replica.serve_group(kind, asker, body).await.map_err(refuse)
                }
                .boxed()
            }
        };
        async move { tasks.run("log.request", answer).await }.boxed()
    }

    /// Refuses a core of another cluster. Raft would take the different entries of two logs for the same ones, and a
    /// core that read this cluster's keys would remove the replicas that they don't name.
    fn refuse_foreign(&self, asker: Asker) -> ResponseFuture {
        tracing::debug!(from = %asker.node, "request refused, because its sender has the data of another cluster");
        let lone_meta = self.lone_meta_asked_by(asker);
        async move {
            if let Some(meta) = lone_meta {
                // This records a second founding. The request is refused either way.
                let _ = meta.refuse_earlier_member(asker.node).await;
            }
            Err("the two cores have the data of different clusters".to_owned())
        }
        .boxed()
    }

    /// Returns the replica of `meta` if it has always been alone, and `asker` is another core.
    fn lone_meta_asked_by(&self, asker: Asker) -> Option<Arc<Replica>> {
        if asker.role != Role::Core || asker.node == self.node {
            return None;
        }
        self.open.read().get(&GroupId::META).filter(|meta| meta.has_always_been_alone()).cloned()
    }

    /// Passes each heartbeat to the replica of its group.
    fn serve_heartbeats(&self, from: NodeId, body: &[u8]) -> ResponseFuture {
        let heartbeats: Vec<Bytes> = match codec::decode(WIRE_VERSION, body) {
            Ok(heartbeats) => heartbeats,
            Err(error) => return futures::future::ready(Err(format!("heartbeats can't be decoded: {error}"))).boxed(),
        };

        let answer = |heartbeat| match open_envelope(heartbeat) {
            Some((group, Kind::Append, body)) => {
                let replica = self.open.read().get(&group).cloned();
                let Some(replica) = replica else {
                    return futures::future::ready(Err(format!("group {group} is not open"))).boxed();
                };
                let refuse = move |refusal: Refusal| report_refusal(group, Kind::Append, from, &refusal);
                async move { replica.serve_raft(Kind::Append, from, &body).await.map_err(refuse) }.boxed()
            }
            _ => futures::future::ready(Err("not a heartbeat".to_owned())).boxed(),
        };

        let answers = futures::future::join_all(heartbeats.into_iter().take(GROUPS_MAX).map(answer));
        async move { Ok(codec::encode::<HeartbeatAnswers>(WIRE_VERSION, &answers.await).into()) }.boxed()
    }
}

/// Logs why a replica has refused the request of the node `from`, and returns the text for that node.
fn report_refusal(group: GroupId, kind: Kind, from: NodeId, refusal: &Refusal) -> String {
    tracing::debug!(%group, ?kind, %from, %refusal, "replica refused a request");
    refusal.to_string()
}
