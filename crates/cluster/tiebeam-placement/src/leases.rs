//! Leases that a majority of the [`Voters`] grants without writing to disk.

mod acceptor;
mod confined;
mod fence;
mod holder;

mod message;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_actor::Deadline;
use tiebeam_net::Service;
use tiebeam_registry::context::{NodeContext, spawn};
use tiebeam_registry::replicated::{ClusterRegistryError, NAME_BYTES_MAX, check_name};
use tiebeam_registry::request::PeerIdentity;
use tiebeam_wire::{Instant, NodeId, codec};
use tiebeam_world::{TaskGuard, lock};
use tokio::sync::{Notify, watch};

use self::acceptor::Acceptor;
pub use self::confined::{ConfinedLeaseError, answer_confined};
pub use self::fence::Fence;
use self::holder::{Holder, LeaseTimes, Output, WANTED_LEASES_MAX};
use self::message::{Decision, LeaseId, Refusal, Request, Response, VERSION};
use crate::voters::{Voters, VotersCell};

/// How often a restarted voter asks the others for the highest fence they know.
const FENCE_QUERY_INTERVAL: Duration = Duration::from_millis(250);

/// How long a node that leaves waits for voters to confirm the release of its leases.
const LEAVE_MAX: Duration = Duration::from_millis(500);

/// Acquires leases in the name of this node.
#[derive(Clone)]
pub struct Leases {
    node: Arc<dyn LeasesContext>,
}

/// A resource that this node holds until the lease is released, dropped or lost.
pub struct Lease {
    claim: Claim,
    fence: Fence,
}

/// Describes why a resource could not be acquired.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LeaseError {
    /// The cluster has no voters, so nothing in it can be decided by a majority.
    #[error("cluster has no voters")]
    NoVoters,
    /// Another part of this node holds the resource or waits for it.
    #[error("resource {0:?} is already held or requested on this node")]
    Taken(String),
    /// No majority of the voters has granted the resource before the timeout.
    #[error("resource {resource:?} could not be acquired in time, last known holder is {holder:?}")]
    Timeout {
        /// The name that was passed to [`Leases::acquire`].
        resource: String,
        /// The holder, as a voter reported last. `None` if no voter responded, or none grants leases yet.
        holder: Option<NodeId>,
    },
    /// The node already requests its maximum number of resources.
    #[error("node already requests {limit} resources, the limit")]
    TooMany {
        /// How many resources a node may hold and request together.
        limit: usize,
    },
    /// The resource name is too long.
    #[error("resource has {size} bytes, more than the limit of {limit}")]
    TooLong {
        /// Its size in bytes.
        size: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The node has left the cluster.
    #[error("node has left the cluster")]
    Left,
}

impl LeaseError {
    /// Returns whether a retry can succeed.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Taken(_) | Self::Timeout { .. } | Self::TooMany { .. })
    }
}

impl Leases {
    /// Gives access to the leases of a node.
    #[must_use]
    #[doc(hidden)]
    pub const fn new(node: Arc<dyn LeasesContext>) -> Self {
        Self { node }
    }

    /// Waits until this node holds the resource, for at most `timeout`. Dropping the future cancels the request.
    ///
    /// # Errors
    /// Each [`LeaseError`] describes why the resource isn't held.
    pub async fn acquire(&self, resource: &str, timeout: Duration) -> Result<Lease, LeaseError> {
        tiebeam_world::consume_budget().await;
        let mut claim = Claim::new(&self.node, resource)?;
        // The state decides, because the lease may be granted just after the timeout.
        let _ = tiebeam_world::timeout(timeout, claim.held()).await;
        match claim.state() {
            ClaimState::Held(fence) => Ok(Lease { claim, fence }),
            ClaimState::Pending { holder } => Err(LeaseError::Timeout { resource: resource.to_owned(), holder }),
            ClaimState::Ended => Err(LeaseError::Left),
        }
    }

    /// Returns how long a voter grants a lease. The resource of a dead holder becomes available after this time.
    #[must_use]
    pub fn lease_time(&self) -> Duration {
        self.node.leases().lease_time
    }
}

impl Lease {
    /// Returns the fence of this holding period.
    #[must_use]
    pub const fn fence(&self) -> Fence {
        self.fence
    }

    /// Returns whether this node holds the resource now and for another eighth of a lease. Once this is false it stays
    /// false.
    #[must_use]
    pub fn is_held(&self) -> bool {
        !self.claim.deadline().has_passed() && self.claim.state() == ClaimState::Held(self.fence)
    }

    /// Returns the time until which the lease is held; each renewal extends it. An actor can be started with it as its
    /// [limit](tiebeam_actor::Starter::until).
    #[must_use]
    pub fn deadline(&self) -> Deadline {
        self.claim.deadline().clone()
    }

    /// Waits until the lease is lost because no majority renewed it in time. Cancel safe.
    pub async fn lost(&mut self) {
        tiebeam_world::consume_budget().await;
        self.claim.ended().await;
    }

    /// Releases the resource, so that other nodes can acquire it at once. Dropping the lease does the same.
    pub fn release(self) {}
}

impl fmt::Debug for Leases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Leases").field("node", &self.node.me().node).finish_non_exhaustive()
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lease")
            .field("resource", &self.claim.resource)
            .field("fence", &self.fence)
            .field("deadline", self.claim.deadline())
            .finish_non_exhaustive()
    }
}

/// The progress of a request for a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClaimState {
    /// Voters are being asked; `holder` is the current one, as a voter reported last.
    Pending { holder: Option<NodeId> },
    /// This node holds the resource.
    Held(Fence),
    /// This node has lost or released the resource, or is leaving the cluster.
    Ended,
}

#[derive(Debug)]
struct Entry {
    deadline: Deadline,
    state: watch::Sender<ClaimState>,
}

/// Requests a resource, and holds it once granted, until dropped.
pub(crate) struct Claim {
    node: Arc<dyn LeasesContext>,
    resource: String,
    entry: Arc<Entry>,
    watch: watch::Receiver<ClaimState>,
}

impl Claim {
    pub(crate) fn new(node: &Arc<dyn LeasesContext>, resource: &str) -> Result<Self, LeaseError> {
        if let Err(ClusterRegistryError::TooLarge { size, limit, .. }) = check_name("resource", resource) {
            return Err(LeaseError::TooLong { size, limit });
        }
        if node.voters().now().nodes.is_empty() {
            return Err(LeaseError::NoVoters);
        }

        let (state, watch) = watch::channel(ClaimState::Pending { holder: None });
        let entry = Arc::new(Entry { deadline: Deadline::new(Instant::default()), state });

        node.leases().apply_and_wake(node, |local| {
            if local.has_left {
                return Err(LeaseError::Left);
            }
            if local.entries.contains_key(resource) {
                return Err(LeaseError::Taken(resource.to_owned()));
            }
            if !local.holder.start_acquiring(tiebeam_world::now(), resource) {
                return Err(LeaseError::TooMany { limit: WANTED_LEASES_MAX });
            }
            local.entries.insert(resource.to_owned(), Arc::clone(&entry));
            Ok(())
        })?;

        Ok(Self { node: Arc::clone(node), resource: resource.to_owned(), entry, watch })
    }

    pub(crate) fn deadline(&self) -> &Deadline {
        &self.entry.deadline
    }

    pub(crate) fn watch(&self) -> watch::Receiver<ClaimState> {
        self.watch.clone()
    }

    pub(crate) fn state(&self) -> ClaimState {
        *self.watch.borrow()
    }

    /// Waits until the resource is held; returns `None` if it never will be. Cancel safe.
    pub(crate) async fn held(&mut self) -> Option<Fence> {
        let state = self.watch.wait_for(|state| !matches!(state, ClaimState::Pending { .. })).await;
        match state.map(|state| *state) {
            Ok(ClaimState::Held(fence)) => Some(fence),
            _ => None,
        }
    }

    /// Waits until the claim has ended. Cancel safe.
    pub(crate) async fn ended(&mut self) {
        let _ = self.watch.wait_for(|state| *state == ClaimState::Ended).await;
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.node.leases().apply_and_wake(&self.node, |local| {
            // A later claim of the same resource belongs to another caller.
            if local.entries.get(&self.resource).is_some_and(|entry| Arc::ptr_eq(entry, &self.entry)) {
                tracing::debug!(resource = self.resource, "lease or request for it is released");
                local.entries.remove(&self.resource);
                local.holder.release(&self.resource);
            }
        });
    }
}

/// A node that holds leases, and grants them if it is a voter.
pub trait LeasesContext: NodeContext {
    /// Returns the leases of this node.
    fn leases(&self) -> &LeaseManager;

    /// Returns the voters that this node knows.
    fn voters(&self) -> &VotersCell;
}

/// Manages the leases of a node, both as a holder and as a voter.
pub struct LeaseManager {
    lease_time: Duration,
    local: Mutex<LocalLeases>,
    acceptor: Mutex<Acceptor>,
    /// Signals the tasks that a deadline may have become earlier.
    holder_due: Notify,
    acceptor_due: Notify,
    /// Signals a leaving node that a voter has answered a release.
    release_answered: Notify,
}

impl fmt::Debug for LeaseManager {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeaseManager").field("lease_time", &self.lease_time).finish_non_exhaustive()
    }
}

/// The leases that this node requests and holds.
struct LocalLeases {
    holder: Holder,
    entries: BTreeMap<String, Arc<Entry>>,
    /// The number of release requests without a response.
    releases_pending: usize,
    has_left: bool,
}

impl LeaseManager {
    /// Creates the state of a node that holds nothing. A voter grants a lease for the time `lease`.
    #[must_use]
    pub fn new(node: NodeId, lease: Duration, voters: Voters) -> Self {
        let local = LocalLeases {
            holder: Holder::new(lease, Arc::new(voters.clone()), tiebeam_world::random()),
            entries: BTreeMap::new(),
            releases_pending: 0,
            has_left: false,
        };
        Self {
            lease_time: lease,
            local: Mutex::new(local),
            acceptor: Mutex::new(Acceptor::new(tiebeam_world::now(), node, lease, voters)),
            holder_due: Notify::new(),
            acceptor_due: Notify::new(),
            release_answered: Notify::new(),
        }
    }

    /// Returns how many resources this node holds.
    #[must_use]
    pub fn held(&self) -> usize {
        let local = lock(&self.local);
        local.entries.values().filter(|entry| matches!(*entry.state.borrow(), ClaimState::Held(_))).count()
    }

    /// Applies `change` and then performs the resulting outputs, in order.
    fn apply<T>(&self, node: &Arc<dyn LeasesContext>, change: impl FnOnce(&mut LocalLeases) -> T) -> T {
        let mut local = lock(&self.local);
        let result = change(&mut local);

        while let Some(output) = local.holder.next_output() {
            match output {
                Output::Send { to, round, request } => {
                    local.releases_pending += usize::from(matches!(request, Request::Release { .. }));
                    drop(spawn(node.runtime(), "cluster.lease", send(Arc::clone(node), to, round, request)));
                }
                Output::Held { resource, fence, until } => {
                    if let Some(entry) = local.entries.get(&resource) {
                        entry.deadline.extend(until);
                        let held = ClaimState::Held(fence);
                        let is_new = entry.state.send_if_modified(|state| std::mem::replace(state, held) != held);
                        if is_new {
                            tracing::debug!(
                                resource,
                                %fence,
                                "lease acquired: a majority of the voters has granted it"
                            );
                        }
                    }
                }
                Output::Lost { resource, fence } => {
                    tracing::warn!(resource, %fence, "lease lost, no majority renewed it in time");
                    if let Some(entry) = local.entries.remove(&resource) {
                        entry.state.send_replace(ClaimState::Ended);
                    }
                }
                Output::Denied { resource, holder } => {
                    tracing::debug!(resource, ?holder, "no majority has granted the lease, retrying");

                    if let Some(entry) = local.entries.get(&resource) {
                        entry.state.send_replace(ClaimState::Pending { holder });
                    }
                }
            }
        }

        result
    }

    /// Does the same as [`LeaseManager::apply`], then wakes the task that waits for the next deadline.
    fn apply_and_wake<T>(&self, node: &Arc<dyn LeasesContext>, change: impl FnOnce(&mut LocalLeases) -> T) -> T {
        let result = self.apply(node, change);
        self.holder_due.notify_one();
        result
    }
}

/// Sends a request to a voter and handles the response.
async fn send(node: Arc<dyn LeasesContext>, to: NodeId, round: Option<u64>, request: Request) {
    let timeout = LeaseTimes { lease: node.leases().lease_time }.response_timeout();
    let is_release = matches!(request, Request::Release { .. });
    let answer = send_request(&node, to, &request, timeout).await;
    log_refusals(to, &request, answer.as_ref());
    if let Some(Response::Refused(Refusal::Voters { version })) = answer {
        node.voters().report_version(version);
    }

    node.leases().apply_and_wake(&node, |local| {
        local.releases_pending -= usize::from(is_release);
        if let Some(round) = round {
            local.holder.handle_response(tiebeam_world::now(), round, to, answer.as_ref());
        }
    });
    if is_release {
        node.leases().release_answered.notify_waiters();
    }
}

/// Logs why `voter` hasn't granted or renewed leases. The refusals explain each lease that is denied or lost.
fn log_refusals(voter: NodeId, request: &Request, answer: Option<&Response>) {
    let Request::Acquire(acquire) = request else { return };
    if !tracing::enabled!(tracing::Level::DEBUG) {
        return;
    }

    match answer {
        Some(Response::Decided(decisions)) => {
            for (LeaseId { resource, fence }, decision) in acquire.lease_ids.iter().zip(decisions) {
                if *decision != Decision::Granted {
                    tracing::debug!(%voter, resource, %fence, ?decision, "voter refuses a lease");
                }
            }
        }
        Some(Response::Refused(refusal)) => {
            tracing::debug!(
                %voter,
                ?refusal,
                voters_version = acquire.voters_version,
                lease_ms = acquire.lease_ms,
                "voter refuses all leases: it knows other voters or another lease time"
            );
        }
        // A missing answer was logged with its error.
        Some(Response::Fences { .. } | Response::Done) | None => {}
    }
}

async fn send_request(
    node: &Arc<dyn LeasesContext>,
    to: NodeId,
    request: &Request,
    timeout: Duration,
) -> Option<Response> {
    let body = codec::encode(VERSION, request).into();
    let answer = Arc::clone(node).request(to, Service::LEASE, body, timeout).await;
    match answer {
        Ok(body) => codec::decode(VERSION, &body)
            .inspect_err(|error| tracing::debug!(voter = %to, %error, "voter's response is invalid"))
            .ok(),
        Err(error) => {
            tracing::debug!(voter = %to, %error, "voter doesn't respond");

            None
        }
    }
}

/// Serves requests for leases, and starts the holder's and the voter's tasks.
pub fn start(node: &Arc<dyn LeasesContext>) -> [TaskGuard; 2] {
    let weak = Arc::downgrade(node);
    let serve = move |from: PeerIdentity, body: Bytes| {
        let node = Weak::clone(&weak);
        async move {
            let node = node.upgrade().ok_or_else(|| "node has stopped".to_owned())?;
            let request = codec::decode::<Request>(VERSION, &body).map_err(|error| error.to_string())?;
            Ok(Bytes::from(codec::encode(VERSION, &handle_request(&node, &from, request))))
        }
        .boxed()
    };
    node.serve(Service::LEASE, Arc::new(serve));

    [
        spawn(node.runtime(), "cluster.leases", run_holder(Arc::clone(node))).into_guard(),
        spawn(node.runtime(), "cluster.voter", run_acceptor(Arc::clone(node))).into_guard(),
    ]
}

fn handle_request(node: &Arc<dyn LeasesContext>, from: &PeerIdentity, request: Request) -> Response {
    let leases = node.leases();
    let now = tiebeam_world::now();
    let holder = (from.node, from.incarnation);

    let answer = match request {
        Request::Acquire(acquire) => lock(&leases.acceptor).handle_acquire(now, holder, &acquire),
        Request::Release { were_held, lease_ids } => {
            let to_notify = lock(&leases.acceptor).handle_release(now, holder, were_held, &lease_ids);
            for (to, resource) in to_notify {
                let available = Request::Available { resource };
                drop(spawn(node.runtime(), "cluster.lease", send(Arc::clone(node), to, None, available)));
            }
            Response::Done
        }
        Request::Available { resource } => {
            leases.apply_and_wake(node, |local| local.holder.resource_available(now, &resource));
            Response::Done
        }
        Request::QueryFences => lock(&leases.acceptor).highest_fence(),
    };

    leases.acceptor_due.notify_one();
    answer
}

/// Handles a request as if it came from a peer, for fuzzing.
#[cfg(feature = "testkit")]
pub fn decode(bytes: &[u8]) {
    let now = Instant::default();
    let me = NodeId(1);
    let voters = Voters { version: 0, nodes: [me].into() };
    let mut acceptor = Acceptor::new(now, me, Duration::from_secs(4), voters);
    let holder = (NodeId(2), tiebeam_wire::Incarnation(1));
    match codec::decode::<Request>(VERSION, bytes) {
        Ok(Request::Acquire(acquire)) => drop(acceptor.handle_acquire(now, holder, &acquire)),
        Ok(Request::Release { were_held, lease_ids }) => {
            drop(acceptor.handle_release(now, holder, were_held, &lease_ids))
        }
        Ok(Request::Available { .. } | Request::QueryFences) | Err(_) => {}
    }
}

async fn run_holder(node: Arc<dyn LeasesContext>) {
    let mut voters = node.voters().watch();
    loop {
        let now_voters: Arc<Voters> = Arc::clone(&voters.borrow_and_update());
        let wall_ms = u64::try_from(tiebeam_world::wall_clock_ms()).unwrap_or(0);
        let deadline = node.leases().apply(&node, |local| {
            let now = tiebeam_world::now();
            local.holder.set_voters(now, &now_voters);
            local.holder.handle_timeout(now, wall_ms);
            local.holder.deadline()
        });

        tokio::select! {
            () = tiebeam_world::sleep_until_deadline(deadline) => {}
            () = node.leases().holder_due.notified() => {}
            _ = voters.changed() => {}
        }
    }
}

async fn run_acceptor(node: Arc<dyn LeasesContext>) {
    let mut voters = node.voters().watch();
    let mut query_at = Instant::default();
    loop {
        let now_voters: Arc<Voters> = Arc::clone(&voters.borrow_and_update());
        let now = tiebeam_world::now();
        let (mut deadline, others) = {
            let mut acceptor = lock(&node.leases().acceptor);
            acceptor.set_voters(now, &now_voters);
            acceptor.handle_timeout(now);
            // It may read its clock earlier than it must, and then shares the wake-ups of other periodic work.
            let deadline = acceptor.deadline().map(|deadline| deadline.min(tiebeam_world::next_tick(acceptor::TICK)));
            (deadline, acceptor.voters_to_query())
        };

        if !others.is_empty() {
            if query_at <= now {
                query_at = now + FENCE_QUERY_INTERVAL;
                for other in others {
                    drop(spawn(node.runtime(), "cluster.recall", query_fences(Arc::clone(&node), other)));
                }
            }
            deadline = Some(deadline.map_or(query_at, |deadline| deadline.min(query_at)));
        }

        tokio::select! {
            () = tiebeam_world::sleep_until_deadline(deadline) => {}
            () = node.leases().acceptor_due.notified() => {}
            _ = voters.changed() => {}
        }
    }
}

/// Returns the latest version of the voters that `voter` knows. It grants no leases under earlier versions.
async fn known_voters_version(node: &Arc<dyn LeasesContext>, voter: NodeId) -> Option<u64> {
    match send_request(node, voter, &Request::QueryFences, FENCE_QUERY_INTERVAL * 4).await {
        Some(Response::Fences { voters_version, .. }) => Some(voters_version),
        _ => None,
    }
}

async fn query_fences(node: Arc<dyn LeasesContext>, from: NodeId) {
    let answer = send_request(&node, from, &Request::QueryFences, FENCE_QUERY_INTERVAL * 4).await;
    if let Some(Response::Fences { voters_version, remembers, fence }) = answer {
        lock(&node.leases().acceptor).learn_fences(tiebeam_world::now(), from, voters_version, remembers, fence);
        node.leases().acceptor_due.notify_one();
    }
}

/// Releases all leases, and waits briefly until the voters have confirmed.
pub fn release_all(node: &Arc<dyn LeasesContext>) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let leases = node.leases();
        leases.apply_and_wake(node, |local| {
            local.has_left = true;
            for (resource, entry) in std::mem::take(&mut local.entries) {
                local.holder.release(&resource);
                entry.state.send_replace(ClaimState::Ended);
            }
        });

        let all_released = async {
            loop {
                // Register for the notification before the check, so that none is missed.
                let answered = leases.release_answered.notified();
                if lock(&leases.local).releases_pending == 0 {
                    return;
                }
                answered.await;
            }
        };

        if tiebeam_world::timeout(LEAVE_MAX, all_released).await.is_err() {
            tracing::debug!("leaving before all voters have confirmed the releases; their grants expire instead");
        }
    })
}

/// Returns whether a majority of the voters knows the latest change that this node knows.
pub async fn majority_knows_voters(node: &Arc<dyn LeasesContext>) -> bool {
    let voters = node.voters().now();
    let versions = voters.nodes.iter().map(|voter| known_voters_version(node, *voter));
    let versions = futures::future::join_all(versions).await;
    versions.into_iter().flatten().filter(|version| *version >= voters.version).count() >= voters.majority()
}

const _: () = assert!(NAME_BYTES_MAX == 255, "the documentation of leases states this limit");
