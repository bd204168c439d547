//! Lets edges that nobody expects back leave the members, and frees what was kept for them.
//!
//! Only a core sees how an edge's connection ends. If the edge has shut down in order or is temporary, and stays away,
//! the core removes its entries from the registries. Every incarnation has an entry in `node_info`, so the removal of
//! that entry is the news of the departure, and it reaches each node as any change of a registry does.
//!
//! A departure bans nothing. An edge that was only cut off connects again, and restores its entries. What remains of
//! an edge is one range of numbers in each shard to which it has written.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_crdt::ReplicaId;
use tiebeam_wire::{Instant, NodeId, Role};
use tiebeam_world::lock;

use crate::node::Node;
use crate::quorum::QuorumStatus;

/// How long an edge is away until it departs. Most restarts take less, and their edge remains a member.
const DEPARTS_AFTER: Duration = Duration::from_secs(30);

/// The time between two looks at the absent edges.
const INTERVAL: Duration = Duration::from_secs(5);

/// Declares departures if this node is a core, and follows those that any core has declared. Runs for ever.
pub(crate) async fn run(node: Arc<Node>) {
    let mut absences = Absences::default();
    loop {
        tiebeam_world::tick(INTERVAL).await;
        let absent = absent_edges(&node);

        // A core that is cut off can't tell who is away.
        let may_declare = node.me.role == Role::Core && !matches!(node.quorum.now(), QuorumStatus::CutOff { .. });
        let may_depart =
            |edge: &ReplicaId| may_declare && !node.is_reached_by_a_core(*edge) && node.view().may_be_absent(*edge);
        for edge in absences.update(tiebeam_world::now(), absent.iter().copied().filter(may_depart)) {
            declare(&node, edge);
        }

        for edge in absent.into_iter().filter(|edge| has_departed(&node, edge.node)) {
            evict(&node, edge);
        }
    }
}

/// Makes an edge depart now, here and soon on all nodes.
pub(crate) fn declare(node: &Node, edge: ReplicaId) {
    tracing::debug!(peer = %edge.node, incarnation = %edge.incarnation, "edge isn't expected back");
    node.registries.remove_entries_of(node, edge);
    evict(node, edge);
}

/// Returns whether the latest incarnation of `edge` has departed, and hasn't returned.
pub(crate) fn has_departed(node: &Node, edge: NodeId) -> bool {
    let without_entry = node.registries.node_info.read(|state| {
        let latest = state.incarnations_of(edge).pop_last()?;
        (!state.has_entries_of(ReplicaId::new(edge, latest))).then_some(latest)
    });
    let Some(departed) = without_entry else { return false };

    let has_restarted = node.latest_incarnation(edge).is_some_and(|known| known > departed);
    !has_restarted && !node.view().live.contains_key(&edge)
}

fn absent_edges(node: &Node) -> Vec<ReplicaId> {
    let view = node.view();
    let members = view.known.values().map(|known| &known.member);
    let absent = members.filter(|member| member.role == Role::Edge && !view.live.contains_key(&member.node));
    absent.map(|member| ReplicaId::new(member.node, member.incarnation)).collect()
}

/// Drops what this node keeps for an edge, unless it has just returned.
fn evict(node: &Node, edge: ReplicaId) {
    {
        let mut view = node.view();
        let is_latest = view.known.get(&edge.node).is_some_and(|known| known.member.incarnation == edge.incarnation);
        if !is_latest || view.connected.contains_key(&edge.node) || view.live.contains_key(&edge.node) {
            return;
        }

        view.known.remove(&edge.node);
        view.left.remove(&edge.node);
        view.temporary.remove(&edge.node);
        view.dialler.remove_node(edge.node);
    }

    node.links.remove_node(edge.node);
    lock(&node.pending).forget(edge.node);
    // A lock that somebody holds or awaits must remain the only one of its pair.
    lock(&node.pair_locks).retain(|peer, pair| *peer != edge.node || Arc::strong_count(pair) > 1);
    tracing::info!(peer = %edge.node, incarnation = %edge.incarnation, "edge has departed, and is no longer a member");
}

/// Since when each edge that may depart is away.
#[derive(Default)]
struct Absences(BTreeMap<ReplicaId, Instant>);

impl Absences {
    /// Records which edges are away now. Returns those that were away at each look for [`DEPARTS_AFTER`].
    fn update(&mut self, now: Instant, away: impl Iterator<Item = ReplicaId>) -> Vec<ReplicaId> {
        self.0 = away.map(|edge| (edge, self.0.get(&edge).copied().unwrap_or(now))).collect();

        let overdue = self.0.iter().filter(|(_, since)| now.since(**since) >= DEPARTS_AFTER);
        overdue.map(|(edge, _)| *edge).collect()
    }
}
