//! Reports up, suspect and down nodes to an actor, like OTP's `net_kernel:monitor_nodes` with an additional early
//! warning.
//!
//! The events of one incarnation come in this order, each once: `Up`, then `Suspect` and `Back` alternately, then
//! `Down`. A node that was lost and has returned is reported as `Down` and `Up`. While the actor's mailbox is full
//! nothing is queued: changes that are undone in the meantime aren't reported, but a loss always is.
//!
//! A connected node is suspect when no datagram from it has arrived for half of the idle timeout, 1.5 s by default,
//! and at most an eighth of the timeout later. A healthy node sends at least one datagram per second. A node that was
//! itself paused doesn't suspect others for that time.

mod silence;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tiebeam_actor::{Addr, Handler};
use tiebeam_registry::context::spawn;
use tiebeam_registry::watch::{MonitorHandle, WatchError};
use tiebeam_wire::{Incarnation, NodeId};

use self::silence::{ReportedNodes, SilenceDetector};
use crate::member::Member;
use crate::node::Node;

/// How many actors of a node may monitor nodes.
pub const NODE_MONITORS_MAX: usize = 256;

/// Reports a change of a node, as this node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "events are rare and soon consumed")]
pub enum NodeEvent {
    /// The node is reachable.
    Up(Member),
    /// The node is still connected, but nothing was received from it for a while. It may be gone, paused, or behind a
    /// broken network.
    Suspect(NodeId, Incarnation),
    /// The node was suspect, and was heard from again.
    Back(NodeId, Incarnation),
    /// The connection is lost. Links and monitors across it were notified before.
    Down(NodeId, Incarnation),
}

/// One of at most [`NODE_MONITORS_MAX`] monitors; dropping it frees the slot.
struct MonitorSlot(Arc<Node>);

impl MonitorSlot {
    fn take(node: &Arc<Node>) -> Result<Self, WatchError> {
        let count = &node.node_monitors;
        let reserved =
            count.try_update(Ordering::Relaxed, Ordering::Relaxed, |n| (n < NODE_MONITORS_MAX).then_some(n + 1));
        reserved.map(|_| Self(Arc::clone(node))).map_err(|_| WatchError::TooMany { limit: NODE_MONITORS_MAX })
    }
}

impl Drop for MonitorSlot {
    fn drop(&mut self) {
        self.0.node_monitors.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Starts to report to an actor of this node.
pub(crate) fn start<A>(node: &Arc<Node>, watcher: &Addr<A>) -> Result<MonitorHandle, WatchError>
where
    A: Handler<NodeEvent, Reply = ()>,
{
    let slot = MonitorSlot::take(node)?;
    let watcher = watcher.clone();
    let ended = node.system.wait(watcher.pid());

    let task = spawn(&node.runtime, "cluster.monitor", async move {
        tokio::select! {
            () = report(&slot.0, &watcher) => {}
            _ = ended => {}
        }
        drop(slot);
    });
    Ok(MonitorHandle::new(task))
}

/// Reports events until the cluster is shut down.
async fn report<A: Handler<NodeEvent, Reply = ()>>(node: &Node, watcher: &Addr<A>) {
    let silence_max = node.config.net.idle_timeout / 2;
    let period = (silence_max / 4).max(Duration::from_millis(1));

    let mut version = node.version.subscribe();
    let mut reported = ReportedNodes::default();
    let mut detector = SilenceDetector::new(silence_max, period);

    loop {
        // Mark the version as seen before reading the state, so that a concurrent change triggers another read.
        let stopped = version.borrow_and_update().stopped;
        let suspects = detector.observe(tiebeam_world::now(), &datagrams_received(node));
        while let Some(event) = next_event(node, &mut reported, &suspects) {
            watcher.cast(event).await;
        }
        if stopped {
            return;
        }

        tokio::select! {
            () = tiebeam_world::sleep(period) => {}
            changed = version.changed() => if changed.is_err() { return },
        }
    }
}

fn next_event(node: &Node, reported: &mut ReportedNodes, suspects: &BTreeSet<u64>) -> Option<NodeEvent> {
    reported.next_event(&node.view().live, suspects)
}

/// Returns how many datagrams have arrived from each connected member, by the member's serial. A session's serial
/// differs from that once a member was reachable without a connection.
fn datagrams_received(node: &Node) -> BTreeMap<u64, u64> {
    let peers: Vec<_> = node.sessions().values().map(|session| session.peer.clone()).collect();

    let mut received = BTreeMap::new();
    for peer in peers {
        // No lock is held while a connection is queried, because each may be busy.
        let serial = node.view().live.get(&peer.node()).map(|live| live.serial);
        if let Some(serial) = serial {
            received.insert(serial, peer.datagrams_received());
        }
    }
    received
}
