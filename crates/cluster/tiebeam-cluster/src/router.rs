//! Routes signals between actors of different nodes. Each pair of actors uses one lane, so that its signals stay in
//! order.
//!
//! [`LaneRouter::route`] only queues a signal. The lane's frames are sent together when the actor system calls
//! [`LaneRouter::flush`], and the other node hands them to its actors in `mesh/inbound.rs`.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use tiebeam_actor::{NoConnection, Pid, Polled, RemoteSignal, RoomFuture, Router};
use tiebeam_crdt::ReplicaId;
use tiebeam_net::{Features, LANES, LaneSender};
use tiebeam_registry::multicast::Multicast;
use tiebeam_wire::message::{self, Format};
use tiebeam_wire::{ClusterVersion, NodeId, Role};

use crate::mesh::on_demand;
use crate::mesh::session::Session;
use crate::node::{Node, supported_version};

type Sessions = BTreeMap<NodeId, Arc<Session>>;

/// Connects the actor system to the sessions of its node.
pub(crate) struct LaneRouter {
    /// Weak, because the node owns the system that owns the router.
    pub(crate) node: Weak<Node>,
}

impl Router for LaneRouter {
    fn route(&self, to: NodeId, mut signal: RemoteSignal) -> Result<Option<RoomFuture>, NoConnection> {
        let node = self.node.upgrade().ok_or(NoConnection)?;
        let (sender, receiver) = signal.pair();
        let lane = lane_of(sender, receiver);
        if let Some(message) = signal.body_mut() {
            describe_for(&node, &[to], message);
        }

        // Keep the lock until the frame is queued: see `Node::sessions`.
        let sessions = node.sessions();
        let Some(session) = sessions.get(&to) else {
            // Whether that node knows trace contexts is known only when it is connected.
            signal.remove_trace();
            if format_of_all(&node, &sessions) == Format::Plain {
                signal.remove_fingerprint();
            }
            return on_demand::queue_signal(&node, to, lane, &signal).map(|()| None);
        };
        // A node of an earlier release must get nothing that it can't decode.
        let features = session.peer.agreed().features;
        if !features.contains(Features::TRACES) {
            signal.remove_trace();
        }
        if !features.contains(Features::CHECKED_MESSAGES) {
            signal.remove_fingerprint();
        }
        let is_pressure = matches!(signal, RemoteSignal::Full { .. } | RemoteSignal::Room { .. });
        if is_pressure && !features.contains(Features::PRESSURE) {
            return Ok(None);
        }

        queue_on_lane(&session.signal_lanes[lane], to, &signal)
    }

    fn route_checked(&self, to: NodeId, signal: RemoteSignal) -> Result<Option<RoomFuture>, NoConnection> {
        self.route(to, signal)
    }

    fn format_for(&self, to: NodeId) -> Format {
        let Some(node) = self.node.upgrade() else { return Format::Plain };
        let sessions = node.sessions();
        match sessions.get(&to).map(|session| session.peer.agreed().features) {
            Some(features) if features.contains(Features::CHECKED_MESSAGES) => Format::Checked,
            Some(_) => Format::Plain,
            None => format_of_all(&node, &sessions),
        }
    }

    fn describe_for(&self, to: &[NodeId], message: &mut Bytes) {
        if let Some(node) = self.node.upgrade() {
            describe_for(&node, to, message);
        }
    }

    fn flush(&self) {
        if let Some(node) = self.node.upgrade() {
            node.endpoint.flush();
        }
    }

    fn look(&self) {
        if let Some(node) = self.node.upgrade() {
            node.endpoint.look();
        }
    }

    fn poll(&self) -> Polled {
        let polled = self.node.upgrade().map(|node| node.endpoint.poll());
        match polled {
            Some(tiebeam_net::Polled::Arrived) => Polled::Arrived,
            Some(tiebeam_net::Polled::Hot) => Polled::Hot,
            Some(tiebeam_net::Polled::Quiet) | None => Polled::Quiet,
        }
    }
}

/// Queues a signal. If the lane is congested, returns a future that the sender awaits before its next signal.
#[inline]
fn queue_on_lane(lane: &LaneSender, to: NodeId, signal: &RemoteSignal) -> Result<Option<RoomFuture>, NoConnection> {
    match lane.queue(HEADER_BYTES + signal.body_bytes(), |buffer| signal.write(buffer)) {
        Ok(waiting_bytes) if waiting_bytes > BUSY_BYTES => {
            let lane = lane.clone();
            Ok(Some(Box::pin(async move { lane.wait_until_below(BUSY_BYTES / 2).await })))
        }
        Ok(_) => Ok(None),
        Err(error) => {
            tracing::debug!(%to, %error, "signal not sent");
            Err(NoConnection)
        }
    }
}

/// Returns the format that every node of the cluster reads, also those that are not connected.
fn format_of_all(node: &Node, sessions: &Sessions) -> Format {
    if likely_version(node, sessions) >= ClusterVersion::V3 { Format::Checked } else { Format::Plain }
}

/// Returns the cluster's version. An edge that hasn't been told yet takes the newest that its cores support: the oldest
/// format would fail messages between equal programs at each start.
fn likely_version(node: &Node, sessions: &Sessions) -> ClusterVersion {
    let known = known_version(node);
    if !*node.expects_version.borrow() {
        return known;
    }

    let cores = sessions.values().filter(|session| session.peer.identity().role == Role::Core);
    cores.map(|session| supported_version(session.peer.agreed().features)).min().unwrap_or(known)
}

fn known_version(node: &Node) -> ClusterVersion {
    ClusterVersion(node.cluster_version.load(Ordering::Acquire))
}

/// Attaches the shape of its type to a message, unless all of `to` have confirmed that they have the type.
#[inline]
fn describe_for(node: &Node, to: &[NodeId], message: &mut Bytes) {
    let Some(fingerprint) = message::fingerprint_without_shape(message) else { return };
    let is_needed = to.iter().any(|peer| !node.registries.peer_types.is_confirmed(*peer, fingerprint));
    if is_needed && message::is_known(fingerprint) && all_read_shapes(node, to) {
        message::attach_shape(message);
        to.iter().for_each(|peer| ask_for_type(node, *peer, fingerprint));
    }
}

#[cold]
fn all_read_shapes(node: &Node, to: &[NodeId]) -> bool {
    let sessions = node.sessions();
    to.iter().all(|peer| match sessions.get(peer) {
        Some(session) => session.peer.agreed().features.contains(Features::CLUSTER_VERSION_5),
        // Upgraded cores don't prove that an edge is upgraded too.
        None => known_version(node) >= ClusterVersion::V5,
    })
}

/// Asks a node that reads shapes whether it has a type, unless it was just asked.
#[cold]
fn ask_for_type(node: &Node, peer: NodeId, fingerprint: u32) {
    let connected = node.sessions().get(&peer).map(|session| session.peer.incarnation());
    // An earlier release would close its connection at the question, so a likely version isn't enough.
    let through_cores = || node.incarnation_through_cores(peer).filter(|_| known_version(node) >= ClusterVersion::V5);
    let Some(incarnation) = connected.or_else(through_cores) else { return };

    let peer = ReplicaId::new(peer, incarnation);
    if node.registries.peer_types.begin_asking(tiebeam_world::now(), peer, fingerprint) {
        tracing::debug!(%peer, fingerprint, "messages carry their shape until the peer confirms their type");
        let from = node.own_pid();
        node.multicast([peer].into_iter(), from, &Multicast::AskForType { from, fingerprint });
    }
}

/// How many bytes may wait in a lane before senders wait. Distributed Erlang suspends senders from 1 MiB on, for all
/// signals to a node together (`+zdbbl`).
const BUSY_BYTES: usize = 256 * 1024;

/// The maximum size of a signal without its body: two pids, a reference and some small numbers.
const HEADER_BYTES: usize = 127;

/// Returns the lane for a pair of actors, which is the same on every machine and in every version.
fn lane_of(sender: Pid, receiver: Option<Pid>) -> usize {
    let receiver = receiver.map_or(0, |pid| pid.serial);
    // Fibonacci hashing: the upper bits of a product with the golden ratio are spread evenly over consecutive serials.
    let mixed = (sender.serial.rotate_left(32) ^ receiver).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    usize::try_from(mixed >> 32).unwrap_or(0) % usize::from(LANES)
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::Incarnation;

    use super::*;

    /// With a bad hash function, a caller with a thousand workers would leave lanes idle and stall pairs behind each
    /// other.
    #[test]
    fn pairs_spread_over_all_lanes() {
        let pid = |serial| Pid { node: NodeId(1), incarnation: Incarnation(1), serial };
        let mut counts = [0; LANES as usize];
        for serial in 0..1600 {
            counts[lane_of(pid(5), Some(pid(serial)))] += 1;
            assert_eq!(lane_of(pid(5), Some(pid(serial))), lane_of(pid(5), Some(pid(serial))));
        }
        assert!(counts.iter().all(|count| (50..150).contains(count)), "{counts:?}");
    }
}
