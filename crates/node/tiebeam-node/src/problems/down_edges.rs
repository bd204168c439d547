//! Remembers the edges that are down. No layout names them, and a core that restarts no longer has them as members.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tiebeam_api::problems::ClusterProblem;
use tiebeam_api::{MemberView, ProblemKind};
use tiebeam_wire::{Incarnation, NodeId};

/// The number of edges that are remembered. Beyond it, those that are no longer members are forgotten.
const DOWN_EDGES_MAX: usize = 4_096;

/// The edges that are down, by id.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct DownEdges(BTreeMap<u64, DownEdge>);

#[derive(Clone, Serialize, Deserialize)]
struct DownEdge {
    name: String,
    incarnation: u64,
    /// Whether it ought to run: it isn't temporary, hasn't left in order, and was neither replaced nor dismissed.
    is_expected: bool,
}

impl DownEdges {
    /// Follows the `members`. `left` has the ids and incarnations of the nodes that have stopped in order, or are
    /// temporary.
    pub(super) fn update(&mut self, members: &[MemberView], left: &[(u64, u64)], removed: &BTreeSet<NodeId>) {
        for MemberView { id, name, incarnation, up, role, .. } in members {
            if *up {
                self.0.remove(id);
            } else if role == "edge" && self.0.get(id).is_none_or(|known| known.incarnation < *incarnation) {
                self.0.insert(*id, DownEdge { name: name.clone(), incarnation: *incarnation, is_expected: true });
            }
        }
        for (id, edge) in self.0.iter_mut().filter(|(_, edge)| edge.is_expected) {
            let is_replaced = members.iter().any(|member| member.up && member.name == edge.name);
            if is_replaced || left.contains(&(*id, edge.incarnation)) || removed.contains(&NodeId(*id)) {
                edge.is_expected = false;
            }
        }
        if self.0.len() > DOWN_EDGES_MAX {
            self.0.retain(|id, _| members.iter().any(|member| member.id == *id));
        }
    }

    /// Forgets the edges that have left the members of all nodes.
    pub(super) fn remove_departed(&mut self, has_departed: impl Fn(NodeId) -> bool) {
        self.0.retain(|id, _| !has_departed(NodeId(*id)));
    }

    /// Stops expecting the edges with this name or id, until they are up again. Returns those that are down.
    pub(super) fn dismiss(&mut self, name: &str) -> Vec<(NodeId, Incarnation)> {
        let mut dismissed = Vec::new();
        for (id, edge) in self.0.iter_mut().filter(|(id, edge)| edge.name == name || id.to_string() == name) {
            edge.is_expected = false;
            dismissed.push((NodeId(*id), Incarnation(edge.incarnation)));
        }
        dismissed
    }

    pub(super) fn problems(&self) -> impl Iterator<Item = ClusterProblem> {
        self.0.values().filter(|edge| edge.is_expected).map(|DownEdge { name, .. }| {
            let remedy = format!("start it; if it never comes back: tiebeam cluster dismiss {name}");
            ProblemKind::NodeDown.problem_type().of(name, format!("{name} is down, or can't be reached"), remedy)
        })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn down(incarnation: u64) -> MemberView {
        let edge =
            json!({ "id": 4, "name": "e", "role": "edge", "address": "", "incarnation": incarnation, "up": false });
        serde_json::from_value(edge).unwrap()
    }

    fn count_after(edges: &mut DownEdges, members: &[MemberView], left: &[(u64, u64)]) -> usize {
        edges.update(members, left, &BTreeSet::new());
        edges.problems().count()
    }

    #[test]
    fn killed_edge_outlasts_its_membership_until_it_is_dismissed() {
        let edges = &mut DownEdges::default();
        assert_eq!(count_after(edges, &[down(1)], &[]), 1);
        assert_eq!(count_after(edges, &[], &[]), 1);
        assert_eq!(edges.dismiss("e"), [(NodeId(4), Incarnation(1))]);
        assert!(edges.dismiss("f").is_empty());
        assert_eq!(count_after(edges, &[down(1)], &[]), 0);
        assert_eq!(count_after(edges, &[down(2)], &[]), 1, "it came back and died again");
    }

    /// The ledger goes to each voter in each round, so it must not grow with the edges that ever ran.
    #[test]
    fn nothing_is_kept_of_a_departed_edge() {
        let edges = &mut DownEdges::default();
        assert_eq!(count_after(edges, &[down(1), MemberView { id: 5, ..down(1) }], &[]), 2);
        edges.remove_departed(|edge| edge == NodeId(4));
        assert!(edges.0.keys().eq(&[5]));
    }

    #[test]
    fn edge_that_has_left_returned_or_was_replaced_is_no_problem() {
        let edges = &mut DownEdges::default();
        assert_eq!(count_after(edges, &[down(1)], &[(4, 1)]), 0);
        assert_eq!(count_after(edges, &[down(1)], &[]), 0, "the cores that saw it leave have restarted");
        assert_eq!(count_after(edges, &[down(2)], &[(4, 1)]), 1);
        assert_eq!(count_after(edges, &[MemberView { up: true, ..down(2) }], &[]), 0);
        assert_eq!(count_after(edges, &[down(2), MemberView { id: 5, up: true, ..down(1) }], &[]), 0);
    }
}
