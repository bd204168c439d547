//! The state that a node's tasks share about paths and relays.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::sync::atomic::AtomicU64;

use tiebeam_crdt::ReplicaId;
use tiebeam_wire::{Incarnation, Instant, NodeId};
use tiebeam_world::lock;
use tokio::sync::Notify;

use super::reports::{PathFault, Reports};

#[derive(Debug, Default)]
pub(crate) struct Links {
    /// The direct paths from this node that don't work.
    pub(crate) faults: Mutex<BTreeMap<NodeId, PathFault>>,
    /// The faults that all nodes have reported, this one included.
    pub(crate) reports: Mutex<Reports>,
    /// Wakes the task that sends reports.
    pub(crate) gossip_due: Notify,
    /// The core through which each node was last heard. It carries handshakes.
    pub(crate) last_relays: Mutex<BTreeMap<NodeId, NodeId>>,
    /// The unconnected nodes for which a relay is being sought.
    pub(crate) dialling: Mutex<BTreeSet<NodeId>>,
    /// The cores that take this node for a clone, each with the time of its last refusal.
    pub(crate) refusals_as_clone: Mutex<BTreeMap<ReplicaId, Instant>>,
    pub(crate) displacements: Mutex<Displacements>,
    /// The bytes that this core has relayed for other nodes.
    pub(crate) forwarded_bytes: AtomicU64,
    /// The datagrams that were dropped because the lane to or from a relay was full.
    pub(crate) dropped_datagrams: AtomicU64,
}

/// Which incarnations are outdated although no later one may be known.
#[derive(Debug, Default)]
pub(crate) struct Displacements {
    /// The earliest incarnation that is accepted of each node whose copy was admitted.
    pub(crate) earliest: BTreeMap<NodeId, Incarnation>,
    /// The cores that refuse this node as outdated, each with the time of its last refusal.
    pub(crate) refusals: BTreeMap<NodeId, Instant>,
}

impl Links {
    pub(crate) fn fault(&self, to: NodeId) -> Option<PathFault> {
        lock(&self.faults).get(&to).copied()
    }

    /// Drops all that is known about the paths of a node that has departed.
    pub(crate) fn remove_node(&self, node: NodeId) {
        self.set_fault(node, None);
        lock(&self.reports).remove(node);
        lock(&self.last_relays).remove(&node);
    }

    /// Records or clears the fault of the path to a node. Returns whether that is a change.
    pub(crate) fn set_fault(&self, to: NodeId, fault: Option<PathFault>) -> bool {
        let before = match fault {
            Some(fault) => lock(&self.faults).insert(to, fault),
            None => lock(&self.faults).remove(&to),
        };

        let is_changed = before != fault;
        if is_changed {
            tracing::debug!(peer = %to, ?before, now = ?fault, "fault of the direct path has changed");

            self.gossip_due.notify_one();
        }
        is_changed
    }
}
