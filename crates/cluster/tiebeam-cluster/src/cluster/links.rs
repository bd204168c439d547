//! Tells which nodes reach which, and which clones were refused.

use std::collections::{BTreeMap, BTreeSet};

use tiebeam_wire::{Incarnation, NodeId, Role};
use tiebeam_world::lock;

use super::Cluster;
use crate::links::reports::PathFault;
use crate::links::{Link, LinkState};
use crate::member::RefusedClone;
use crate::mesh::clones;
use crate::node::Node;

impl Cluster {
    /// Returns both directions of the links between running nodes, ordered by sender and receiver, as far as gossip
    /// has reported them. A link between two other edges is listed only if it has a fault.
    #[must_use]
    pub fn links(&self) -> Vec<Link> {
        let node = self.inner();
        let connections = Connections::known_to(node);
        let mut links = connections.links();

        let reports = lock(&node.links.reports);
        for report in reports.since(0).filter(|report| connections.up.get(&report.node) == Some(&report.incarnation)) {
            for (&to, fault) in &report.faults {
                // A node that answers small probes runs, even if nobody can connect to it.
                if !fault.is_mtu_too_small && !connections.up.contains_key(&to) {
                    continue;
                }

                let PathFault { relay, is_mtu_too_small, is_lossy } = *fault;
                let state = match relay {
                    Some(via) => LinkState::Relayed { via },
                    None if is_lossy && !is_mtu_too_small => LinkState::Direct,
                    None => LinkState::Broken,
                };
                links.insert((report.node, to), Link { from: report.node, to, state, is_mtu_too_small, is_lossy });
            }
        }

        links.into_values().collect()
    }

    /// Returns whether `core` is this node or connected to it, and offers to relay between any two members.
    #[doc(hidden)]
    #[must_use]
    pub fn can_relay(&self, core: NodeId) -> bool {
        let node = self.inner();
        if core == node.me.node {
            return node.me.role == Role::Core && node.config.relay;
        }
        let Some(session) = node.sessions().get(&core).cloned() else { return false };
        let is_off = lock(&node.links.reports)
            .get(core)
            .is_some_and(|report| report.is_relay_off && report.incarnation == session.peer.incarnation());
        session.peer.identity().role == Role::Core && session.supports_paths && !is_off
    }

    /// Returns the nodes that this node's large requests or responses keep taking more than 5 s to reach.
    #[doc(hidden)]
    #[must_use]
    pub fn slow_links(&self) -> Vec<NodeId> {
        let sessions = self.inner().sessions();
        sessions.iter().filter(|(_, session)| session.peer.is_link_too_slow()).map(|(node, _)| *node).collect()
    }

    /// Returns the clones of running nodes that keep trying to connect to this node.
    #[must_use]
    pub fn clones(&self) -> Vec<RefusedClone> {
        clones::recent(self.inner())
    }
}

/// The connections of this node and of the cores that it reaches.
#[derive(Default)]
struct Connections {
    /// The nodes at either end of any connection, and this node.
    up: BTreeMap<NodeId, Incarnation>,
    cores: BTreeSet<NodeId>,
    /// The peers of each node whose connections are known.
    peers: BTreeMap<NodeId, BTreeSet<NodeId>>,
}

impl Connections {
    fn known_to(node: &Node) -> Self {
        let mut connections = Self::default();
        node.registries.reach.read(|state| {
            for member in state.entries.topics() {
                for (core, profile) in state.entries.of_topic(member) {
                    connections.add(core.node, member.node, member.incarnation, profile.role);
                }
            }
        });
        for member in node.view().connected.values().chain([&node.me]) {
            connections.add(node.me.node, member.node, member.incarnation, member.role);
        }
        connections
    }

    fn add(&mut self, from: NodeId, to: NodeId, incarnation: Incarnation, role: Role) {
        self.peers.entry(from).or_default().insert(to);
        self.up.insert(to, incarnation);
        if role == Role::Core {
            self.cores.insert(to);
        }
    }

    /// Returns the links as if no connection were relayed.
    fn links(&self) -> BTreeMap<(NodeId, NodeId), Link> {
        let mut links = BTreeMap::new();
        for (&from, peers) in &self.peers {
            for &to in self.up.keys().filter(|to| **to != from) {
                let state = if peers.contains(&to) {
                    LinkState::Direct
                } else if self.cores.contains(&from) || self.cores.contains(&to) {
                    LinkState::Broken
                } else {
                    // Edges connect on demand.
                    continue;
                };
                links.insert((from, to), Link::new(from, to, state));
                links.entry((to, from)).or_insert_with(|| Link::new(to, from, state));
            }
        }
        links
    }
}
