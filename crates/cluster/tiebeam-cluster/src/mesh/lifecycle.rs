//! Starts a session when its connection was chosen, and reports its end.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tiebeam_crdt::ReplicaId;
use tiebeam_net::{Features, Peer, Reason, Refusal, Side, Trust};
use tiebeam_wire::Role;
use tiebeam_world::lock;
use tracing::Instrument as _;

use super::inbound::inbound_handler;
use super::pending::QueuedSignal;
use super::session::Session;
use super::{on_demand, pair_lock, paths, peer_span};
use crate::member::{Member, Reach};
use crate::node::Node;
use crate::{gossip, reach};

/// Makes `peer` the connection to its node. Requires the pair lock, and that no session with the node exists.
pub(super) fn start(node: &Arc<Node>, peer: Peer) {
    if peer.identity().role == Role::Core {
        node.first_epochs.write().record(peer.node(), peer.incarnation(), peer.first_epoch());
    }

    if peer.trust() == Trust::Full {
        lock(&node.confinement.edges).remove(&peer.node());
    } else {
        lock(&node.confinement.edges).insert(peer.node());
    }

    let serial = node.next_serial.fetch_add(1, Ordering::Relaxed);
    let session = Arc::new(Session::new(&peer, serial));
    let member = Member::new(
        peer.node(),
        peer.identity().name.clone(),
        peer.identity().role,
        peer.address(),
        peer.incarnation(),
    );
    node.learn(member.clone());

    register(node, &session);
    node.note_acceptance(peer.node());

    let member = Member { live: true, reach: Reach::Connected, ..member };
    {
        let mut view = node.view();
        view.dialler.connected(peer.node());
        view.connected.insert(peer.node(), member.clone());
    }
    node.publish_reachability(peer.node());
    reach::announce_connected(node, &member);
    tracing::info!(peer = %peer.identity(), incarnation = %peer.incarnation(), address = %peer.address(), "node up");

    // Only now, so that the registries know the node before its first frame is handled.
    peer.serve(inbound_handler(node, &peer));
    gossip::gossip_with(node, peer.address());
    node.links.gossip_due.notify_one();

    let watching = watch(Arc::clone(node), session).instrument(peer_span(peer.node()));
    drop(tiebeam_world::spawn("cluster.session", watching));
}

/// Adds a session to the map, after sending the signals that waited for it.
fn register(node: &Arc<Node>, session: &Arc<Session>) {
    let peer = session.peer.node();
    loop {
        // Report earlier failures first, so that nothing on this connection can be reported as lost with them.
        on_demand::report_failed(node, peer);

        let mut sessions = node.sessions_mut();
        let Some(waiting) = lock(&node.pending).take_connected(peer) else { continue };

        for QueuedSignal { lane, frame } in waiting {
            // If this fails the connection is gone, and its end notifies all senders.
            let _ = session.signal_lanes[lane].send(frame);
        }
        sessions.insert(peer, Arc::clone(session));
        return;
    }
}

/// Maintains the path of the connection until it ends, and reports the end.
async fn watch(node: Arc<Node>, session: Arc<Session>) {
    tokio::select! {
        biased;
        () = session.peer.drained() => {}
        () = paths::maintain(&node, &session.peer), if session.supports_paths => {}
    }

    node.links.set_fault(session.peer.node(), None);
    session.drained.send_replace(true);

    let pair = pair_lock(&node, session.peer.node());
    let _ended = pair.lock().await;
    end(&node, &session);
}

/// Reports the end of a session whose frames were all delivered. A second call has no effect. Requires the pair lock.
pub(super) fn end(node: &Node, session: &Session) {
    let peer = &session.peer;
    {
        let mut sessions = node.sessions_mut();
        if sessions.get(&peer.node()).is_none_or(|current| current.serial != session.serial) {
            return;
        }
        sessions.remove(&peer.node());
        lock(&node.pending).disconnected(peer.node(), peer.incarnation());
    }

    // From here on nothing is queued on the session, so that what follows covers all lost signals.
    on_demand::report_failed(node, peer.node());
    node.quorum.core_disconnected(peer.node());

    let end = peer.close_reason();
    if let Some(end) = &end {
        tracing::debug!(
            peer = %peer.node(),
            reason = %end.reason,
            by = ?end.by,
            detail = end.detail,
            is_relayed = peer.path().is_relayed(),
            "connection has ended"
        );

        node.note_refusal(peer.identity(), end);
    }
    record_loss(node, peer, end.as_ref());

    node.publish_reachability(peer.node());
    reach::withdraw_connected(node, ReplicaId::new(peer.node(), peer.incarnation()));
    node.dial_due.notify_one();

    let (reason, detail) = end.map_or((Reason::Unknown, String::new()), |end| (end.reason, end.detail));
    tracing::info!(peer = %peer.identity(), incarnation = %peer.incarnation(), %reason, detail, "node down");
}

/// Removes a peer from the connected members, notes whether its absence is a fault, and schedules the next dial.
fn record_loss(node: &Node, peer: &Peer, end: Option<&Refusal>) {
    let view = &mut *node.view();
    view.connected.remove(&peer.node());

    let has_shut_down = end.is_some_and(|end| end.reason == Reason::Shutdown && end.by != Side::Local);
    if has_shut_down {
        view.left.retain(|node, _| view.known.contains_key(node));
        view.left.insert(peer.node(), peer.incarnation());
    }
    if peer.identity().role == Role::Edge && peer.agreed().features.contains(Features::TEMPORARY) {
        view.temporary.retain(|node, _| view.known.contains_key(node));
        view.temporary.insert(peer.node(), peer.incarnation());
    }

    view.dialler.disconnected(tiebeam_world::now(), peer.node(), tiebeam_world::random());
}
