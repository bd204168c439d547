//! Keeps the clone of a running node, for example a copied virtual machine, from displacing it.
//!
//! A clone has a later incarnation, as after a restart, but an outdated disk. The difference is that the earlier
//! incarnation still answers.
//!
//! A node that has just started doesn't know that incarnation. Two rules keep it from admitting the clone: it first
//! dials the address that it knows, and a clone that a core has refused accepts no other peer.

use std::time::Duration;

use tiebeam_crdt::ReplicaId;
use tiebeam_net::{Candidate, Peer, Reason, Refusal, Side};
use tiebeam_wire::Role;
use tiebeam_world::lock;

use super::displaced;
use super::rejection::Rejection;
use crate::member::RefusedClone;
use crate::node::Node;

/// How many pings the earlier incarnation gets. A restart at a new address waits for them, 0.5 s by default.
const PINGS_MAX: u32 = 8;
/// How long a clone is remembered after its last attempt: three times the longest default delay between dials.
const REMEMBERED_FOR: Duration = Duration::from_secs(15);

/// Refuses the candidate if it is a clone, or if this node is one.
pub(super) async fn check(node: &Node, candidate: &Candidate) -> Result<(), Rejection> {
    let id = candidate.identity().node;
    if is_fenced_from(node, ReplicaId::new(id, candidate.incarnation())) {
        let detail = format!("cores take this process for a clone of {}", node.me.node);
        return Err(Rejection::new(Reason::Duplicate, detail));
    }
    check_not_displaced(node, candidate)?;

    // Edges change their addresses often, and a node that has just started knows only those of cores.
    if candidate.identity().role == Role::Core || node.voters.now().nodes.contains(&id) {
        wait_for_known_address(node, candidate).await;
    }
    if !detect_clone(node, candidate).await {
        return Ok(());
    }

    // A close discards unsent data, and the clone must learn from the hello who refuses it.
    tiebeam_world::sleep(node.config.probe_interval()).await;
    Err(Rejection::new(Reason::AlreadyRunning, format!("{id} is running at another address; hint: stop its clone")))
}

/// Refuses an original whose clone got in during a split and still runs. The reason lets it wait, see [`displaced`].
fn check_not_displaced(node: &Node, candidate: &Candidate) -> Result<(), Rejection> {
    let id = candidate.identity().node;
    let replica = ReplicaId::new(id, candidate.incarnation());
    if !displaced::has_running_successor(node, replica) {
        return Ok(());
    }

    // A core that still has the original reports the other process, which is the one to stop.
    if !node.is_reached_by_a_core(replica) {
        let refused = RefusedClone { node: id, address: candidate.direct_path().address() };
        lock(&node.clones).insert(id, (refused, tiebeam_world::now()));
    }
    Err(Rejection::new(Reason::Duplicate, format!("a later incarnation of {id} is running")))
}

/// Remembers whether `core` takes this node for a clone, from the result of a handshake with it.
pub(super) fn note_verdict(node: &Node, core: ReplicaId, joined: &Result<(), Refusal>) {
    let mut refusals = lock(&node.links.refusals_as_clone);
    match joined {
        // That core has found the original gone.
        Ok(()) if refusals.contains_key(&core) => refusals.clear(),
        Err(Refusal { reason: Reason::AlreadyRunning, by: Side::Peer, .. }) => {
            tracing::debug!(%core, "core takes this node for a clone, so other peers are refused");
            refusals.insert(core, tiebeam_world::now());
        }
        _ => {}
    }
}

/// Returns whether cores refuse this node as a clone, and `peer` isn't one of them. Only they can tell when the
/// original is gone.
fn is_fenced_from(node: &Node, peer: ReplicaId) -> bool {
    let mut refusals = lock(&node.links.refusals_as_clone);
    refusals.retain(|_, refused_at| tiebeam_world::now().since(*refused_at) < REMEMBERED_FOR);
    !refusals.is_empty() && !refusals.contains_key(&peer)
}

/// Gives a core time to answer at its known address, if a new incarnation comes from another one.
async fn wait_for_known_address(node: &Node, candidate: &Candidate) {
    let id = candidate.identity().node;
    let is_new = node.latest_incarnation(id).is_none_or(|known| known < candidate.incarnation());
    if !is_new || !node.view().dialler.expects_elsewhere(id, candidate.direct_path().address()) {
        return;
    }

    tracing::debug!(peer = %id, "new incarnation comes from another address, trying the known one first");
    node.view().dialler.retry_node_now(tiebeam_world::now(), id);
    node.dial_due.notify_one();

    for _ in 0..PINGS_MAX {
        if node.sessions().contains_key(&id) {
            return;
        }
        tiebeam_world::sleep(node.config.probe_interval()).await;
    }
}

/// Returns whether the candidate is a clone, and remembers it if so.
async fn detect_clone(node: &Node, candidate: &Candidate) -> bool {
    let id = candidate.identity().node;
    let clone = RefusedClone { node: id, address: candidate.direct_path().address() };

    // The connection comes first: a core on the other side of a split may have let the clone in, and reported it.
    let original = node.sessions().get(&id).map(|session| session.peer.clone());
    let known = original.as_ref().map(Peer::incarnation).or_else(|| node.latest_incarnation(id));
    let is_twin = original.as_ref().is_some_and(|original| has_started_together(original, candidate));
    let Some(earlier) = known.filter(|known| is_twin || *known < candidate.incarnation()) else {
        lock(&node.clones).retain(|_, (refused, _)| *refused != clone);
        return false;
    };

    let is_clone = if recent(node).contains(&clone) {
        // A clone tries again and again, and must not get in while the original pauses or reconnects.
        original.is_some() || node.is_reached_by_a_core(ReplicaId::new(id, earlier))
    } else if let Some(original) = original {
        original.direct_path().address() != clone.address && answers_pings(node, &original).await
    } else {
        false
    };

    tracing::debug!(
        peer = %id,
        %earlier,
        address = %clone.address,
        is_clone,
        "checked whether the known incarnation still runs"
    );
    if is_clone {
        lock(&node.clones).insert(id, (clone, tiebeam_world::now()));
    } else {
        lock(&node.clones).remove(&id);
    }
    is_clone
}

/// Returns whether two processes have the same incarnation, because they have started within the same second. A process
/// never changes the address that it advertises.
fn has_started_together(original: &Peer, candidate: &Candidate) -> bool {
    original.incarnation() == candidate.incarnation() && original.address() != candidate.address()
}

/// Returns the clones that have tried to connect lately.
pub(crate) fn recent(node: &Node) -> Vec<RefusedClone> {
    let mut clones = lock(&node.clones);
    clones.retain(|_, (_, refused_at)| tiebeam_world::now().since(*refused_at) < REMEMBERED_FOR);
    clones.values().map(|(clone, _)| *clone).collect()
}

/// Returns whether a peer is heard after two pings. A single datagram may be the last one of a process that has died.
async fn answers_pings(node: &Node, peer: &Peer) -> bool {
    let mut answers = 0;
    for _ in 0..PINGS_MAX {
        let received = peer.datagrams_received();
        peer.ping();
        if tiebeam_world::timeout(node.config.probe_interval(), peer.closed()).await.is_ok() {
            return false;
        }

        answers += u32::from(peer.datagrams_received() > received);
        if answers == 2 {
            return true;
        }
    }
    false
}
