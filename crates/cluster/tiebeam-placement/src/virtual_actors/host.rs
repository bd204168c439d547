//! Hosts virtual actors on a node: performs the outputs of the [`ActivationManager`] of each kind.

mod moves;

use std::collections::BTreeMap;
use std::fmt;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, OnceLock, RwLock};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use tiebeam_actor::message_types::{forward_call_from, forward_cast_from};
use tiebeam_actor::{Addr, CallError, ExitReason, Pid, Starter};
use tiebeam_registry::context::spawn;
use tiebeam_registry::groups::{self, Groups, GroupsContext};
use tiebeam_wire::{Instant, NodeId};
use tiebeam_world::{TaskGuard, lock, read_lock, write_lock};
use tokio::sync::Notify;

pub(super) use self::moves::receive_state;
use super::activation_manager::{
    ActivationId, ActivationManager, DRAIN_MAX, Output, PendingMessage, RejectReason, Rules,
};
use super::gateway::{Gateway, MAILBOX_MESSAGES_MAX, Mode, Refusal};
use super::handover::{HANDOVER_TIME_MAX, Handover};
use super::ring::{HashRing, SHARDS, shard_of};
use super::{Activation, HostError, SCOPE};
use crate::leases::{Claim, ClaimState, LeaseError, LeasesContext};

/// How long a node that leaves waits for its actors after their own time is over.
const LEAVE_MARGIN: Duration = Duration::from_secs(2);
/// The delay before a lease is requested again that could not be requested at all.
const CLAIM_RETRY_DELAY: Duration = Duration::from_millis(200);

/// The tag of a message that only activates its actor. No table can contain it.
const ACTIVATE_TAG: u32 = u32::MAX;

/// A message to a virtual actor of this node.
pub(crate) struct IncomingMessage {
    /// The node that has encoded the message.
    pub(super) from: NodeId,
    pub(super) mode: Mode,
    pub(super) tag: u32,
    pub(super) body: Bytes,
    pub(super) deadline: Instant,
    pub(super) answer: Box<dyn FnOnce(Result<Bytes, Refusal>) + Send>,
}

impl PendingMessage for IncomingMessage {
    fn is_awaited(&self, now: Instant) -> bool {
        now < self.deadline
    }
}

/// Starts an actor of a kind.
pub(super) type Start = Arc<dyn Fn(Activation, Starter) -> BoxFuture<'static, Result<Pid, ExitReason>> + Send + Sync>;

/// Gets `KIND/KEY` of an actor whose handover has failed, and the reason.
type LostStateObserver = Box<dyn Fn(&str, &str) + Send + Sync>;

/// A node that hosts virtual actors.
pub trait VirtualActorsContext: GroupsContext + LeasesContext {
    /// Returns the virtual actors of this node.
    fn virtual_actors(&self) -> &VirtualActorHosts;
}

/// The kinds that this node hosts, and what it knows about the hosts of others.
#[derive(Default)]
pub struct VirtualActorHosts {
    hosts: RwLock<BTreeMap<&'static str, Arc<KindHost>>>,
    gateway: tokio::sync::Mutex<Option<Addr<Gateway>>>,
    rings: Mutex<BTreeMap<String, Arc<HashRing>>>,
    /// The last known host of each shard. Kinds are constants of the program, which bounds their number.
    pub(super) last_owners: Mutex<BTreeMap<(&'static str, u16), NodeId>>,
    pub(super) lost_state_observer: OnceLock<LostStateObserver>,
}

impl fmt::Debug for VirtualActorHosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("VirtualActorHosts").field("activations", &self.activations()).finish_non_exhaustive()
    }
}

impl VirtualActorHosts {
    pub(super) fn host(&self, kind: &str) -> Option<Arc<KindHost>> {
        read_lock(&self.hosts).get(kind).cloned()
    }

    fn all(&self) -> Vec<Arc<KindHost>> {
        read_lock(&self.hosts).values().cloned().collect()
    }

    /// Returns how many actors of each kind run here.
    #[must_use]
    pub fn activations(&self) -> Vec<(&'static str, usize)> {
        let hosts = read_lock(&self.hosts);
        hosts.iter().map(|(kind, host)| (*kind, host.activations())).collect()
    }

    /// Returns the current assignment of the shards of a kind to nodes.
    pub(super) fn ring(&self, node: &dyn VirtualActorsContext, kind: &str) -> Arc<HashRing> {
        let hosts = groups::members(node, &(SCOPE.to_owned(), kind.to_owned()));
        let hosts: BTreeMap<NodeId, Pid> = hosts.into_iter().map(|(pid, _)| (pid.node, pid)).collect();
        let mut rings = lock(&self.rings);
        match rings.get(kind).filter(|ring| *ring.hosts() == hosts) {
            Some(ring) => Arc::clone(ring),
            None => {
                let ring = Arc::new(HashRing::new(hosts));
                rings.insert(kind.to_owned(), Arc::clone(&ring));
                ring
            }
        }
    }
}

/// Hosts one kind.
pub(crate) struct KindHost {
    kind: &'static str,
    start: Start,
    handover: Option<Handover>,
    state: Mutex<HostState>,
    wake: Notify,
    /// Signals that no shard is held or requested any more.
    became_empty: Notify,
    tasks: Mutex<Vec<TaskGuard>>,
}

struct HostState {
    manager: ActivationManager<IncomingMessage>,
    claims: BTreeMap<u16, (u64, Option<Claim>)>,
    serial: u64,
}

/// Starts to host a kind.
pub(super) async fn open(
    node: &Arc<dyn VirtualActorsContext>,
    kind: &'static str,
    rules: Rules,
    (start, handover): (Start, Option<Handover>),
) -> Result<(), HostError> {
    let virtual_actors = node.virtual_actors();
    let gateway = {
        let mut gateway = virtual_actors.gateway.lock().await;
        match gateway.as_ref().filter(|gateway| node.system().is_alive(gateway.pid())) {
            Some(gateway) => gateway.clone(),
            None => {
                let starter = node.system().starter().mailbox_messages_max(MAILBOX_MESSAGES_MAX);
                let started = starter.spawn::<Gateway>(Arc::downgrade(node)).await.map_err(HostError::Start)?;
                gateway.insert(started).clone()
            }
        }
    };

    let manager = ActivationManager::new(tiebeam_world::now(), node.me().node, rules);
    let state = HostState { manager, claims: BTreeMap::new(), serial: 0 };
    let wake = Notify::new();
    let became_empty = Notify::new();
    let tasks = Mutex::default();
    let host = Arc::new(KindHost { kind, start, handover, state: Mutex::new(state), wake, became_empty, tasks });

    {
        let mut hosts = write_lock(&virtual_actors.hosts);
        if hosts.contains_key(kind) {
            return Err(HostError::Hosted(kind));
        }
        hosts.insert(kind, Arc::clone(&host));
    }

    let group = Groups::new(Arc::<dyn VirtualActorsContext>::clone(node)).scope(SCOPE).group::<Gateway>(kind);
    let events = group.events().map_err(HostError::Watch).and_then(|events| {
        group.join(&gateway)?;
        Ok(events)
    });
    let events = events.inspect_err(|_| {
        write_lock(&virtual_actors.hosts).remove(kind);
    })?;

    let tasks = [
        spawn(node.runtime(), "cluster.virtual", watch_hosts(Arc::clone(node), Arc::clone(&host), events)).into_guard(),
        spawn(node.runtime(), "cluster.virtual", run(Arc::clone(node), Arc::clone(&host))).into_guard(),
    ];
    lock(&host.tasks).extend(tasks);
    tracing::debug!(kind, "hosting a kind of virtual actors");

    tiebeam_world::undo::record("virtual actors", || {
        let node = Arc::clone(node);
        async move { close_in_time(&node, &host).await }
    });
    Ok(())
}

/// Stops hosting a kind after its actors have ended.
pub(super) async fn close(node: &Arc<dyn VirtualActorsContext>, kind: &str) -> bool {
    let Some(host) = node.virtual_actors().host(kind) else { return false };
    tracing::debug!(kind, "no longer hosting a kind, stopping its actors");
    host.stop_receiving().await;

    let gateway = node.virtual_actors().gateway.lock().await.clone();
    if let Some(gateway) = gateway {
        let group = Groups::new(Arc::<dyn VirtualActorsContext>::clone(node)).scope(SCOPE).group::<Gateway>(host.kind);
        // This fails only if the gateway has ended, which also removes it from the group.
        let _ = group.leave(&gateway);
    }

    host.apply_and_wake(node, |state| state.manager.close(tiebeam_world::now()));
    host.send_received(node).await;

    loop {
        // Register for the notification before the check, so that none is missed.
        let became_empty = host.became_empty.notified();
        if lock(&host.state).manager.has_no_shards() {
            break;
        }
        became_empty.await;
    }

    lock(&host.tasks).clear();
    write_lock(&node.virtual_actors().hosts).remove(kind);
    true
}

/// Prepares all kinds for the node's withdrawal from their rings.
pub(super) async fn stop_receiving(node: &Arc<dyn VirtualActorsContext>) {
    let hosts = node.virtual_actors().all();
    join_all(hosts.iter().map(|host| host.stop_receiving())).await;
}

/// Shuts down all virtual actors of a node that leaves, and releases their shards. The actors have as much time as when
/// their shard moves: 5 s to end, or 10 s to hand over their states.
pub fn close_all(node: &Arc<dyn VirtualActorsContext>) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let hosts = node.virtual_actors().all();
        join_all(hosts.iter().map(|host| close_in_time(node, host))).await;
    })
}

/// Stops hosting a kind, and gives up on actors that don't end in time.
async fn close_in_time(node: &Arc<dyn VirtualActorsContext>, host: &Arc<KindHost>) {
    let limit = if host.handover.is_some() { HANDOVER_TIME_MAX } else { DRAIN_MAX } + LEAVE_MARGIN;
    if tiebeam_world::timeout(limit, close(node, host.kind)).await.is_ok() {
        return;
    }

    tracing::warn!(kind = host.kind, ?limit, "node leaves before all virtual actors have ended");
    if host.handover.is_some() {
        let keys = lock(&host.state).manager.keys();
        for key in keys {
            host.report_lost(node, &key, "its node has stopped before the handover ended");
        }
    }
    lock(&host.tasks).clear();
    write_lock(&node.virtual_actors().hosts).remove(host.kind);
}

/// Ends the gateway of a node that has left. While connections exist, it must tell callers to try another node.
pub async fn stop_gateway(node: &dyn VirtualActorsContext) {
    if let Some(gateway) = node.virtual_actors().gateway.lock().await.take() {
        node.system().exit(gateway.pid(), ExitReason::Shutdown);
    }
}

/// Delivers a message from this node or another one.
pub(crate) fn deliver(node: &Arc<dyn VirtualActorsContext>, kind: &str, key: &str, message: IncomingMessage) {
    let Some(host) = node.virtual_actors().host(kind) else { return (message.answer)(Err(Refusal::NoKind)) };
    let shard = shard_of(key);
    let owner = node.virtual_actors().ring(&**node, kind).owner(kind, shard);
    host.apply_and_wake(node, |state| {
        state.manager.is_overloaded = node.system().is_overloaded();
        state.manager.deliver(tiebeam_world::now(), shard, key, message, owner);
    });
}

impl KindHost {
    /// Returns how many actors of the kind run here.
    pub(super) fn activations(&self) -> usize {
        lock(&self.state).manager.activations()
    }

    /// Applies `change` and then performs the resulting outputs, in order.
    fn apply<T>(self: &Arc<Self>, node: &Arc<dyn VirtualActorsContext>, change: impl FnOnce(&mut HostState) -> T) -> T {
        let mut answers = Vec::new();
        let result = {
            let mut state = lock(&self.state);
            let result = change(&mut state);
            while let Some(output) = state.manager.next_output() {
                match output {
                    Output::Claim(shard) => {
                        tracing::debug!(kind = self.kind, shard, "requesting the lease of a shard");
                        self.claim(node, &mut state, shard);
                    }
                    Output::Release(shard) => {
                        tracing::debug!(kind = self.kind, shard, "giving up a shard: it is unused or moves");
                        state.claims.remove(&shard);
                    }
                    Output::Start { activation } => self.start_actor(node, &state, activation),
                    Output::Deliver { activation, pid, message } => {
                        if let Err(message) = forward_to_actor(node, pid, message) {
                            state.manager.undelivered(&activation, pid, message);
                        }
                    }
                    Output::Refuse { message, why } => answers.push((message.answer, Err(refusal(why)))),
                    Output::Move(pid) if let Some(handover) = &self.handover => {
                        handover.stop(node.runtime(), node.system(), pid);
                    }
                    Output::Stop(pid) | Output::Move(pid) => {
                        let addr = node.system().addr::<Gateway>(pid);
                        drop(spawn(node.runtime(), "cluster.virtual", async move {
                            // The type doesn't matter for stopping an actor.
                            let _ = addr.stop(ExitReason::Shutdown).await;
                        }));
                    }
                    Output::Kill(pid) => {
                        tracing::debug!(
                            kind = self.kind,
                            %pid,
                            "killing a virtual actor: its lease is lost, or it stops too slowly"
                        );
                        node.system().exit(pid, ExitReason::Kill);
                    }
                }
            }

            if state.manager.has_no_shards() {
                self.became_empty.notify_waiters();
            }
            result
        };

        // Call these without the lock, because they run the caller's code.
        for (answer, refused) in answers {
            answer(refused);
        }
        result
    }

    /// Does the same as [`KindHost::apply`], then wakes the task that waits for the next deadline.
    fn apply_and_wake<T>(
        self: &Arc<Self>,
        node: &Arc<dyn VirtualActorsContext>,
        change: impl FnOnce(&mut HostState) -> T,
    ) -> T {
        let result = self.apply(node, change);
        self.wake.notify_one();
        result
    }

    fn claim(self: &Arc<Self>, node: &Arc<dyn VirtualActorsContext>, state: &mut HostState, shard: u16) {
        state.serial += 1;
        let serial = state.serial;
        state.claims.insert(shard, (serial, None));
        let maintained = maintain_claim(Arc::clone(node), Arc::clone(self), shard, serial);
        drop(spawn(node.runtime(), "cluster.claim", maintained));
    }

    /// Spawns a task that starts the actor, bound to the deadline of its shard's lease, and tells the manager of its
    /// start and its end. Does nothing without a claim of the shard.
    fn start_actor(self: &Arc<Self>, node: &Arc<dyn VirtualActorsContext>, state: &HostState, id: ActivationId) {
        let Some((_, Some(claim))) = state.claims.get(&id.shard) else { return };
        let starter = node.system().starter().until(claim.deadline().clone());
        let activation = Activation { key: id.key.clone(), fence: id.fence };
        let host = Arc::clone(self);
        let node = Arc::clone(node);

        drop(spawn(node.clone().runtime(), "cluster.virtual", async move {
            // Creating the arguments runs the user's code, which may panic.
            let start = AssertUnwindSafe(host.import_or_start(&node, activation, starter));
            let started = start.catch_unwind().await;
            let started = started.unwrap_or_else(|panic| Err(ExitReason::Panic(tiebeam_world::panic_message(&*panic))));
            let pid = started.as_ref().ok().copied();
            if let Err(reason) = &started {
                tracing::warn!(kind = host.kind, key = id.key, %reason, "virtual actor does not start");
            }
            host.apply_and_wake(&node, |state| state.manager.started(tiebeam_world::now(), &id, started));

            let Some(pid) = pid else { return };
            node.system().wait(pid).await;
            // The shard's lease stays until the state has arrived.
            host.send_exported(&node, &id.key, pid).await;
            host.apply_and_wake(&node, |state| state.manager.ended(tiebeam_world::now(), &id, pid));
            if let Some(handover) = &host.handover {
                handover.forget(pid);
            }
        }));
    }
}

/// Puts a message into an actor's mailbox. Returns it if the actor has ended.
fn forward_to_actor(
    node: &Arc<dyn VirtualActorsContext>,
    pid: Pid,
    message: IncomingMessage,
) -> Result<(), IncomingMessage> {
    let now = tiebeam_world::now();
    if !message.is_awaited(now) {
        (message.answer)(Err(Refusal::Call(CallError::Timeout)));
        return Ok(());
    }
    if message.tag == ACTIVATE_TAG {
        (message.answer)(Ok(Bytes::new()));
        return Ok(());
    }

    let system = &node.system();
    let body = message.body.clone();
    let forwarded = match message.mode {
        Mode::Cast => forward_cast_from(system, message.from, pid, message.tag, body).map(|()| None),
        Mode::Call => {
            forward_call_from(system, message.from, pid, message.tag, body, message.deadline.since(now)).map(Some)
        }
    };

    match forwarded {
        Ok(None) => (message.answer)(Ok(Bytes::new())),
        Ok(Some(answer)) => {
            let answered = async move { (message.answer)(answer.await.map_err(Refusal::Call)) };
            drop(spawn(node.runtime(), "cluster.virtual", answered));
        }
        Err(CallError::NoProc) => return Err(message),
        Err(error) => (message.answer)(Err(Refusal::Call(error))),
    }
    Ok(())
}

fn refusal(why: RejectReason) -> Refusal {
    match why {
        RejectReason::Moved(to) => Refusal::Moved(to),
        RejectReason::Overloaded => Refusal::Overloaded,
        RejectReason::Start(reason) => Refusal::Start(reason),
    }
}

/// Returns the name of a shard's lease.
fn lease_name(kind: &str, shard: u16) -> String {
    format!("virtual/{kind}/{shard}")
}

/// Requests the lease of a shard, and reports its state until the claim ends or is dropped.
async fn maintain_claim(node: Arc<dyn VirtualActorsContext>, host: Arc<KindHost>, shard: u16, serial: u64) {
    let leases: Arc<dyn LeasesContext> = Arc::<dyn VirtualActorsContext>::clone(&node);
    let is_current = |state: &HostState| state.claims.get(&shard).is_some_and(|(current, _)| *current == serial);

    let (mut changes, first) = loop {
        let claimed = host.apply(&node, |state| {
            if !is_current(state) {
                return None;
            }
            Some(Claim::new(&leases, &lease_name(host.kind, shard)).map(|claim| {
                let watch = (claim.watch(), claim.state());
                state.claims.insert(shard, (serial, Some(claim)));
                watch
            }))
        });
        match claimed {
            None => return,
            Some(Ok(watch)) => break watch,
            Some(Err(LeaseError::Left)) => return,
            Some(Err(error)) => {
                tracing::debug!(kind = host.kind, shard, %error, "lease of shard can't be requested");
                tiebeam_world::sleep(CLAIM_RETRY_DELAY).await;
            }
        }
    };

    let mut claim_state = first;
    loop {
        let is_ended = claim_state == ClaimState::Ended;
        let ring = node.virtual_actors().ring(&*node, host.kind);
        let is_still_claimed = host.apply_and_wake(&node, |state| {
            if !is_current(state) {
                return false;
            }
            let now = tiebeam_world::now();
            match claim_state {
                ClaimState::Held(fence) => state.manager.lease_acquired(now, shard, fence),
                ClaimState::Pending { holder } => {
                    let holder = holder.filter(|holder| *holder != node.me().node && ring.gateway(*holder).is_some());
                    state.manager.lease_denied(now, shard, holder);
                }
                ClaimState::Ended => {
                    state.claims.remove(&shard);
                    tracing::debug!(kind = host.kind, shard, "lease of a shard has ended, evicting its actors");
                    state.manager.lease_lost(shard);
                    // Requests the lease again. Otherwise a singleton would not run again until the set of hosts
                    // changes.
                    state.manager.owners_changed(now, |shard| ring.owner(host.kind, shard));
                }
            }
            true
        });

        if is_ended || !is_still_claimed || changes.changed().await.is_err() {
            return;
        }
        claim_state = *changes.borrow_and_update();
    }
}

/// Reports changes of the shard assignment when hosts are added or removed.
async fn watch_hosts(node: Arc<dyn VirtualActorsContext>, host: Arc<KindHost>, mut events: groups::GroupEvents) {
    loop {
        let ring = node.virtual_actors().ring(&*node, host.kind);
        let owners: Vec<Option<NodeId>> = (0..SHARDS).map(|shard| ring.owner(host.kind, shard)).collect();
        host.apply_and_wake(&node, |state| {
            state
                .manager
                .owners_changed(tiebeam_world::now(), |shard| owners.get(usize::from(shard)).copied().flatten());
        });
        if events.next().await.is_none() {
            return;
        }
    }
}

async fn run(node: Arc<dyn VirtualActorsContext>, host: Arc<KindHost>) {
    loop {
        let deadline = host.apply(&node, |state| {
            let now = tiebeam_world::now();
            state.manager.note_activity(now, |pid| node.system().process_info(pid).map(|info| info.handled));
            state.manager.handle_timeout(now);
            state.manager.deadline()
        });
        tokio::select! {
            () = tiebeam_world::sleep_until_deadline(deadline) => {}
            () = host.wake.notified() => {}
        }
    }
}
