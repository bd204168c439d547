//! Routes signals between actors of different nodes. Each pair of actors uses one lane, so that its signals stay in
//! order.
//!
//! [`LaneRouter::route`] only queues a signal. The lane's frames are sent together when the actor system calls
//! [`LaneRouter::flush`], and the other node hands them to its actors in `mesh/inbound.rs`.

use std::sync::Weak;
use std::sync::atomic::Ordering;

use tiebeam_actor::{NoConnection, Pid, Polled, RemoteSignal, RoomFuture, Router};
use tiebeam_net::{Features, LANES, LaneSender};
use tiebeam_wire::message::Format;
use tiebeam_wire::{ClusterVersion, NodeId};

use crate::mesh::on_demand;
use crate::node::Node;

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

        // Keep the lock until the frame is queued: see `Node::sessions`.
        let sessions = node.sessions();
        let Some(session) = sessions.get(&to) else {
            // Whether that node knows trace contexts is known only when it is connected.
            signal.remove_trace();
            if format_of_all(&node) == Format::Plain {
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
        let features = node.sessions().get(&to).map(|session| session.peer.agreed().features);
        match features {
            Some(features) if features.contains(Features::CHECKED_MESSAGES) => Format::Checked,
            Some(_) => Format::Plain,
            None => format_of_all(&node),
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
fn format_of_all(node: &Node) -> Format {
    if node.cluster_version.load(Ordering::Acquire) >= ClusterVersion::V3.0 { Format::Checked } else { Format::Plain }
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
