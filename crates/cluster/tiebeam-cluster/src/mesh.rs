//! Keeps at most one connection to every other node, and restores it after a loss. An edge connects to each core, and
//! to another edge only when one of them sends the other something ([`on_demand`]).
//!
//! Each node dials the addresses that it knows. If two nodes dial each other, one of them decides which connection is
//! kept (see [`Candidate`]). A connection in use is never replaced by another one between the same incarnations, so
//! that links and monitors don't break when both nodes dial. A later incarnation replaces the earlier one, whose end
//! is reported first, unless it is a clone ([`clones`]).
//!
//! A connection passes these steps:
//!
//! 1. [`dial`] or [`accept`] creates it, and the endpoint authenticates the peer. The result is a [`Candidate`].
//! 2. [`establish`] refuses clones and outdated incarnations, and agrees with the peer on one connection.
//! 3. [`lifecycle`] starts its [`session`] and reports the node as up. [`inbound`] dispatches what arrives.
//! 4. While it lasts, [`paths`] moves it to a [`relay`] if the direct path fails.
//! 5. When it ends, [`lifecycle`] reports the node as down, and the [`dialler`] schedules the next dial.

pub(crate) mod clones;
pub(crate) mod dialler;
pub(crate) mod displaced;
mod inbound;
mod lifecycle;
mod loss;
pub(crate) mod on_demand;
pub(crate) mod paths;
pub(crate) mod pending;
mod rejection;
pub(crate) mod relay;
pub(crate) mod session;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use tiebeam_crdt::ReplicaId;
use tiebeam_net::{Candidate, Peer, Reason, Refusal, Trust};
use tiebeam_wire::{Incarnation, NodeId, Role};
use tiebeam_world::lock;
use tracing::Instrument as _;

use self::dialler::{Dial, Outcome};
use self::rejection::Rejection;
use crate::node::{KnownMember, Node};
use crate::seed::lookup;

/// The maximum number of connected administrators. They are not members: they don't replace each other's connections,
/// and don't gossip. Further ones are refused.
pub(crate) const ADMINS_MAX: usize = 64;

/// Held while the connection to one peer is chosen or ended, so that the two never overlap.
type PairLock = tokio::sync::Mutex<()>;

/// Dials every address that is due. Runs for ever.
pub(crate) async fn dial(node: Arc<Node>) {
    loop {
        let (due, deadline) = {
            let mut view = node.view();
            let due = view.dialler.take_due(tiebeam_world::now());
            (due, view.dialler.deadline())
        };

        for dial in due {
            drop(tiebeam_world::spawn("cluster.dial", dial_one(Arc::clone(&node), dial)));
        }

        tokio::select! {
            () = tiebeam_world::sleep_until_deadline(deadline) => {}
            () = node.dial_due.notified() => {}
        }
    }
}

/// Dials one address, and tells the dialler the outcome, from which it computes the time of the next attempt.
async fn dial_one(node: Arc<Node>, dial: Dial) {
    if let Some(to) = dial.expected {
        spawn_relayed_dial(&node, to, dial.address);
    }

    let Dial { address, expected } = dial;
    let peer = expected.map(tracing::field::display);
    tracing::debug!(%address, peer, "dialling");
    let dialled = node.endpoint.dial(address, expected).await;
    let outcome = finish_dial(&node, dialled).await;

    let pause = node.view().dialler.ended(tiebeam_world::now(), address, outcome, tiebeam_world::random());
    match outcome {
        Outcome::Answered(_) => {}
        Outcome::OwnAddress => tracing::debug!(%address, "address is this node's own, and isn't dialled again"),
        Outcome::Failed => tracing::debug!(%address, peer, ?pause, "dial failed, retrying"),
        Outcome::Refused => {
            tracing::debug!(%address, peer, ?pause, "dial refused, retrying slowly: it needs an operator")
        }
    }

    node.dial_due.notify_one();
}

/// Accompanies a dial of `address` by one through a relay, if the direct path turns out not to work.
fn spawn_relayed_dial(node: &Arc<Node>, to: NodeId, address: SocketAddr) {
    // Edges that are gone are dialled for minutes, and there may be hundreds.
    let may_run = node.config.peers.iter().any(|(peer, _)| *peer == to)
        || node.links.fault(to).is_some()
        || node.latest_incarnation(to).is_some_and(|latest| node.is_reached_by_a_core(ReplicaId::new(to, latest)));
    if !may_run {
        return;
    }

    let is_only_search = lock(&node.links.dialling).insert(to);
    if !is_only_search {
        return;
    }

    let node = Arc::clone(node);
    let search = async move {
        if paths::needs_relay(&node, to, address).await {
            finish_dial(&node, node.endpoint.dial_relayed(to).await).await;
        }

        if node.links.fault(to).is_some() {
            // Only a later dial can clear the fault.
            node.view().dialler.keep(tiebeam_world::now(), address);
        }
        lock(&node.links.dialling).remove(&to);
    };
    drop(tiebeam_world::spawn("cluster.dial", search.instrument(peer_span(to))));
}

/// Turns a successful dial into the connection to its node, or refuses it.
async fn finish_dial(node: &Arc<Node>, dialled: Result<Candidate, Refusal>) -> Outcome {
    let candidate = match dialled {
        Ok(candidate) => candidate,
        Err(refusal) => return handle_failed_handshake(node, &refusal),
    };

    let answered = candidate.identity().node;
    match establish(node, candidate).await {
        Ok(()) => Outcome::Answered(answered),
        // The node has chosen the other connection of the pair, or is about to.
        Err(refusal) if refusal.reason == Reason::Duplicate => Outcome::Answered(answered),
        Err(_) => Outcome::Failed,
    }
}

/// Classifies a dial that has produced no candidate, and notes whether cores take this node for removed or outdated.
fn handle_failed_handshake(node: &Node, refusal: &Refusal) -> Outcome {
    if refusal.reason == Reason::DialledItself {
        return Outcome::OwnAddress;
    }

    if refusal.reason.needs_operator() {
        if let Some(peer) = &refusal.peer {
            node.note_refusal(peer, refusal);
        }
        return Outcome::Refused;
    }

    // The refusal may overtake the peer's hello.
    if let Some(core) = refusal.peer.as_ref().filter(|peer| peer.role == Role::Core) {
        displaced::note_verdict(node, core.node, Err(refusal));
    }
    Outcome::Failed
}

/// Accepts connections and authenticates them. Runs for ever. The endpoint limits the number of concurrent handshakes.
pub(crate) async fn accept(node: Arc<Node>) {
    while let Some(incoming) = node.endpoint.accept().await {
        let node = Arc::clone(&node);
        drop(tiebeam_world::spawn("cluster.accept", async move {
            if let Ok(candidate) = incoming.authenticate().await {
                // `establish` has logged the error and notified the peer.
                let _ = establish(&node, candidate).await;
            }
        }));
    }
}

/// Makes a candidate the connection to its node, or refuses it.
async fn establish(node: &Arc<Node>, candidate: Candidate) -> Result<(), Refusal> {
    if candidate.identity().role == Role::Admin {
        return admit_admin(node, candidate).await;
    }

    let peer = candidate.identity().node;
    let pair = pair_lock(node, peer);
    let is_core = candidate.identity().role == Role::Core;
    let replica = ReplicaId::new(peer, candidate.incarnation());

    tracing::debug!(
        %peer,
        incarnation = %replica.incarnation,
        decides = candidate.decides(),
        "peer is authenticated, choosing a connection"
    );
    let checked = clones::check(node, &candidate).await;
    let joined = match checked {
        Err(rejection) => Err(rejection.close(candidate)),
        Ok(()) if candidate.decides() => keep_when_offered(node, &pair, candidate).await,
        Ok(()) => offer_unless_connected(node, &pair, candidate).await,
    };

    if is_core {
        clones::note_verdict(node, replica, &joined);
        displaced::note_verdict(node, peer, joined.as_ref().copied());
    }

    if let Err(refusal) = &joined {
        log_refusal(peer, refusal);
    }
    joined
}

/// Plays the part of the node that decides: waits for the peer's offer, and keeps the connection if it is admitted.
async fn keep_when_offered(node: &Arc<Node>, pair: &PairLock, mut candidate: Candidate) -> Result<(), Refusal> {
    // Don't hold the lock while waiting for the offer: a silent connection would block a good one.
    candidate.wait_for_offer().await?;

    let _chosen = pair.lock().await;
    if let Err(rejection) = check_admission(node, &candidate) {
        return Err(rejection.close(candidate));
    }

    // An offer means that the peer has no connection, so that any existing session here is dead.
    close_existing(node, candidate.identity().node).await;
    let peer = candidate.keep().await?;
    start_session(node, peer).await
}

/// Plays the part of the node that doesn't decide: offers the connection, unless another one is in use.
async fn offer_unless_connected(node: &Arc<Node>, pair: &PairLock, candidate: Candidate) -> Result<(), Refusal> {
    let _chosen = pair.lock().await;
    if let Err(rejection) = check_admission(node, &candidate).and_then(|()| check_not_connected(node, &candidate)) {
        return Err(rejection.close(candidate));
    }

    close_existing(node, candidate.identity().node).await;
    let peer = candidate.offer().await?;
    start_session(node, peer).await
}

/// Starts the session of a peer, unless a later incarnation was reported since the admission check: the last step of a
/// handshake takes a round trip, and subscribers must never hear of an earlier incarnation after a later one. Requires
/// the pair lock.
async fn start_session(node: &Arc<Node>, peer: Peer) -> Result<(), Refusal> {
    if let Some(detail) = superseded_by(node, peer.node(), peer.incarnation()) {
        peer.close(Reason::StaleIncarnation, &detail);
        return Err(peer.closed().await);
    }
    if node.close_if_outdated(&peer) {
        return Err(peer.closed().await);
    }

    lifecycle::start(node, peer);
    Ok(())
}

/// Returns a description of the later incarnation, if one is known.
fn superseded_by(node: &Node, peer: NodeId, incarnation: Incarnation) -> Option<String> {
    let latest = displaced::successor(node, ReplicaId::new(peer, incarnation))?;
    Some(format!("{peer} {incarnation} is outdated, {latest} is known"))
}

/// Returns the span of a task that works for one peer. It has no parent: the task outlives the one that starts it.
fn peer_span(peer: NodeId) -> tracing::Span {
    tracing::debug_span!(parent: None, "peer", %peer)
}

fn pair_lock(node: &Node, peer: NodeId) -> Arc<PairLock> {
    // There is one entry for each node that has proved its id and hasn't departed.
    Arc::clone(lock(&node.pair_locks).entry(peer).or_default())
}

/// Refuses outdated incarnations, members beyond the limit, and confined edges that claim the address of a core.
fn check_admission(node: &Node, candidate: &Candidate) -> Result<(), Rejection> {
    let peer = candidate.identity().node;
    let incarnation = candidate.incarnation();
    if let Some(detail) = superseded_by(node, peer, incarnation) {
        return Err(Rejection::new(Reason::StaleIncarnation, detail));
    }

    // This node would expect the edge there, and no longer reach the core.
    if candidate.trust() != Trust::Full && is_address_of_core(node, candidate.address()) {
        let detail = format!("{} is the address of a core; hint: set listen.advertise", candidate.address());
        return Err(Rejection::new(Reason::Protocol, detail));
    }

    let sessions = node.sessions();
    if !sessions.contains_key(&peer) && sessions.len() + 1 >= node.config.members_max {
        return Err(Rejection::new(
            Reason::Full,
            format!("cluster has {} members, the limit", node.config.members_max),
        ));
    }
    Ok(())
}

fn is_address_of_core(node: &Node, address: SocketAddr) -> bool {
    let voters = node.voters.now();
    let is_voter_there = |(at, expected): (SocketAddr, Option<NodeId>)| {
        at == address && expected.is_some_and(|expected| voters.nodes.contains(&expected))
    };
    let is_core_there = |known: &KnownMember| known.member.role == Role::Core && known.member.address == address;

    lookup::addresses(&node.config).any(is_voter_there) || node.view().known.values().any(is_core_there)
}

/// Refuses a second connection to the same incarnation while the first one is in use.
fn check_not_connected(node: &Node, candidate: &Candidate) -> Result<(), Rejection> {
    let sessions = node.sessions();
    let used = sessions.get(&candidate.identity().node).filter(|session| session.peer.close_reason().is_none());
    match used {
        Some(session) if session.peer.incarnation() == candidate.incarnation() => {
            Err(Rejection::new(Reason::Duplicate, "another connection to the node is in use".to_owned()))
        }
        _ => Ok(()),
    }
}

/// Closes the session with `peer`, if there is one, and waits until its end was reported. Requires the pair lock.
async fn close_existing(node: &Arc<Node>, peer: NodeId) {
    let session = node.sessions().get(&peer).cloned();
    if let Some(session) = session {
        tracing::debug!(%peer, incarnation = %session.peer.incarnation(), "a newer connection replaces the session");
        session.peer.close(Reason::Replaced, "replaced by a newer connection");
        session.drained().await;
        lifecycle::end(node, &session);
    }
}

/// Serves an administrator until its connection ends, unless [`ADMINS_MAX`] are connected.
async fn admit_admin(node: &Arc<Node>, candidate: Candidate) -> Result<(), Refusal> {
    if node.admin_count.fetch_add(1, Ordering::Relaxed) >= ADMINS_MAX {
        node.admin_count.fetch_sub(1, Ordering::Relaxed);
        tracing::debug!(peer = %candidate.identity(), limit = ADMINS_MAX, "admin refused: too many are connected");
        return Err(candidate.reject(Reason::Full, &format!("{ADMINS_MAX} admins are connected, the limit")));
    }

    let confirmed = candidate.settle().await;
    match &confirmed {
        Ok(peer) => serve_admin(node, peer).await,
        Err(refusal) => tracing::debug!(%refusal, "admin hasn't completed its handshake"),
    }
    node.admin_count.fetch_sub(1, Ordering::Relaxed);
    confirmed.map(drop)
}

async fn serve_admin(node: &Arc<Node>, peer: &Peer) {
    tracing::info!(peer = %peer.identity(), "admin connected");
    peer.serve(inbound::inbound_handler(node, peer));
    let end = peer.closed().await;
    tracing::info!(peer = %peer.identity(), reason = %end.reason, "admin disconnected");
}

fn log_refusal(peer: NodeId, refusal: &Refusal) {
    let Refusal { reason, by, detail, .. } = refusal;
    if reason.is_normal() || *reason == Reason::Lost {
        tracing::debug!(%peer, %reason, ?by, detail, "connection not established");
    } else {
        tracing::warn!(%peer, %reason, ?by, detail, "connection not established");
    }
}
