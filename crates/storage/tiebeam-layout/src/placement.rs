//! The part of the layout that the controller works with, and the choice of the cores that vote.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tiebeam_wire::NodeId;

use crate::assignments::Assignments;
use crate::error::CORE_NODES_MAX;

/// The fewest voters that survive the loss of one.
const VOTERS_MIN: usize = 3;

/// The fewest zones of which one can fail without the majority.
const ZONES_MIN: usize = 3;

/// The replica assignments, and the zones and states of the cores. Empty before cluster version 3.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Placement {
    /// Whether replicas move only by assignments. The history of changes doesn't grow from then on.
    pub is_controlled: bool,
    /// Whether replicas move just to even out the cores. A change of the cores sets it, and the controller clears it.
    pub is_rebalancing: bool,
    /// The zones of the cores that have one.
    pub zones: BTreeMap<NodeId, String>,
    /// The cores that are to hold no replicas, and the leaving nodes that still hold some.
    pub draining: BTreeSet<NodeId>,
    /// The cores that have been down for so long that their replicas are replaced.
    pub lost: BTreeSet<NodeId>,
    /// The cores that have no room for further replicas.
    pub full: BTreeSet<NodeId>,
    /// The cores that are up and whose disk hangs, if they are a minority. They get no replicas, and count for no
    /// majority.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub hung: BTreeSet<NodeId>,
    /// The cores that get the log of `meta` without voting.
    pub non_voters: BTreeSet<NodeId>,
    /// The founders by zone, if the groups of workflows were founded over zones.
    pub(crate) founder_zones: Vec<Vec<NodeId>>,
    pub(crate) assignments: Assignments,
}

impl Placement {
    pub(crate) fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns the zone of `node`. Zones count only if most of the `cores` have one: otherwise the first node that got
    /// a zone would get a replica of every group.
    pub(crate) fn zone_of(&self, node: NodeId, cores: &BTreeSet<NodeId>) -> &str {
        let count = cores.iter().filter(|core| self.zones.contains_key(core)).count();
        self.zones.get(&node).filter(|_| 2 * count > cores.len()).map_or("", String::as_str)
    }

    /// Makes the groups of workflows begin in three zones each, if the `founders` have that many.
    pub(crate) fn found_over_zones(&mut self, founders: &BTreeSet<NodeId>) {
        let by_zone = self.by_zone(founders.iter().copied());
        if by_zone.len() >= ZONES_MIN && !by_zone.contains_key(&None) {
            self.founder_zones = by_zone.into_values().collect();
        }
    }

    /// Chooses the voters among `cores`: the zones take turns, and the present `voters` come first. Up to nine vote,
    /// but fewer if only then a majority survives the loss of any zone.
    pub(crate) fn choose_voters(&mut self, cores: &BTreeSet<NodeId>, voters: &BTreeSet<NodeId>) {
        let mut ranked: Vec<NodeId> = cores.iter().copied().collect();
        let is_unfit = |node: &NodeId| self.lost.contains(node) || self.draining.contains(node);
        ranked.sort_by_key(|node| (is_unfit(node), !voters.contains(node), self.non_voters.contains(node)));
        ranked.truncate(ranked.iter().filter(|node| !is_unfit(node)).count().max(VOTERS_MIN));
        let by_zone = self.by_zone(ranked.iter().copied());
        let mut turns: Vec<(usize, NodeId)> =
            by_zone.values().flat_map(|nodes| nodes.iter().copied().enumerate()).collect();
        turns.sort_by_key(|(turn, node)| (*turn, !voters.contains(node), *node));
        turns.truncate(CORE_NODES_MAX);
        if by_zone.len() >= ZONES_MIN && !by_zone.contains_key(&None) {
            // The last one is in the zone with the most voters.
            while turns.last().is_some_and(|(turn, _)| 2 * (turn + 1) >= turns.len()) {
                turns.pop();
            }
        }
        let chosen: BTreeSet<NodeId> = turns.into_iter().map(|(_, node)| node).collect();
        self.non_voters = cores - &chosen;
    }

    /// Drops what is known about nodes other than `known`.
    pub(crate) fn retain(&mut self, known: &BTreeSet<NodeId>) {
        self.zones.retain(|node, _| known.contains(node));
        for nodes in [&mut self.draining, &mut self.lost, &mut self.full, &mut self.hung, &mut self.non_voters] {
            nodes.retain(|node| known.contains(node));
        }
    }

    fn by_zone(&self, nodes: impl Iterator<Item = NodeId>) -> BTreeMap<Option<&String>, Vec<NodeId>> {
        let mut by_zone: BTreeMap<_, Vec<NodeId>> = BTreeMap::new();
        nodes.for_each(|node| by_zone.entry(self.zones.get(&node)).or_default().push(node));
        by_zone
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the cores that don't vote. Core 1 is in the zone that the first letter names, and so on.
    fn non_voters(zones: &str, voters: &[u64], lost: &[u64]) -> Vec<u64> {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect();
        let named = (1..).map(NodeId).zip(zones.chars()).filter(|(_, zone)| *zone != '-');
        let mut placement = Placement { lost: ids(lost), ..Placement::default() };
        placement.zones = named.map(|(node, zone)| (node, zone.to_string())).collect();
        placement.choose_voters(&(1..=zones.len() as u64).map(NodeId).collect(), &ids(voters));
        placement.non_voters.iter().map(|node| node.0).collect()
    }

    #[test]
    fn up_to_nine_cores_vote_and_present_voters_stay() {
        assert_eq!(non_voters("----", &[], &[]), [0; 0]);
        assert_eq!(non_voters("-----------", &[2, 3, 4, 5, 6, 7, 8, 9, 11], &[]), [1, 10]);
        assert_eq!(non_voters("aaaaaaaabbcc", &[1, 2, 3, 4, 5, 6, 7, 8, 9], &[]), [4, 5, 6, 7, 8]);
    }

    #[test]
    fn majority_of_the_voters_survives_the_loss_of_any_zone() {
        assert_eq!(non_voters("aabbcc", &[], &[]), [0; 0]);
        assert_eq!(non_voters("aabbc", &[], &[]), [0; 0]);
        assert_eq!(non_voters("abca", &[1, 2, 3], &[]), [4]);
        assert_eq!(non_voters("aaabc", &[3], &[]), [1, 2]);
    }

    #[test]
    fn lost_core_keeps_its_vote_only_among_three() {
        assert_eq!(non_voters("---", &[1, 2, 3], &[2]), [0; 0]);
        assert_eq!(non_voters("-----", &[1, 2, 3, 4, 5], &[2]), [2]);
    }
}
