use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tiebeam_wire::{GroupId, NodeId};

use crate::error::{CORE_NODES_MAX, InvalidChange};
use crate::placement::Placement;

/// The group of the first workflow partition. The other partitions use the next ids.
const FIRST_WORKFLOW_GROUP: u64 = 2;

/// The number of workflow partitions of a cluster that was founded without `cluster.workflow_partitions`.
pub const WORKFLOW_PARTITIONS: u32 = 16;

/// The first group id for topics. Smaller ids belong to the cluster itself.
pub const FIRST_TOPIC_GROUP: GroupId = GroupId(1_000);

/// The largest number of replicas of a workflow partition. Three replicas survive the loss of one.
pub(crate) const WORKFLOW_REPLICAS_MAX: usize = 3;

/// Returns the group of a workflow partition.
#[must_use]
pub const fn workflow_group(partition: u32) -> GroupId {
    GroupId(FIRST_WORKFLOW_GROUP + partition as u64)
}

/// The nodes that vote and hold replicas, now and after all steps are done. All nodes derive the same placement from
/// it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layout {
    /// The nodes that hold replicas, and of which up to nine vote. Commands change this set.
    pub cores: BTreeSet<NodeId>,
    /// The nodes that vote now. This set follows [`Layout::intended_voters`], one node at a time.
    pub voters: BTreeSet<NodeId>,
    /// Counts the changes of `voters`.
    pub version: u64,
    /// The nodes that founded the cluster and the groups of workflows.
    #[serde(default)]
    pub founders: BTreeSet<NodeId>,
    /// The changes of `cores` before cluster version 3, in order.
    #[serde(default)]
    pub changes: Vec<Change>,
    /// The nodes that are to leave for good as soon as no group needs them.
    #[serde(default)]
    pub leaving: BTreeSet<NodeId>,
    /// The nodes that have left for good. Their ids are never accepted again.
    #[serde(default)]
    pub removed: BTreeSet<NodeId>,
    /// The state of the replica controller, from cluster version 3 on.
    #[serde(default, skip_serializing_if = "Placement::is_empty")]
    pub placement: Placement,
}

/// A change of `cores`. The placement of groups that have no assignment is derived from these changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Change {
    /// A core was added. Groups with too few replicas get one here.
    Came(NodeId),
    /// A core was removed. Its replicas move to its replacement. If there is none, or it has a replica already, they
    /// move to another core.
    Went {
        /// The core whose replicas move away. Its id is never used again.
        node: NodeId,
        /// The core that replaces it, if any.
        heir: Option<NodeId>,
        /// The other cores at that time.
        others: BTreeSet<NodeId>,
    },
}

/// Whether a core node votes, and whether that is about to change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoterStatus {
    /// The node is a voter of `meta`, and is to stay one.
    Votes,
    /// The node is about to become a voter.
    Joins,
    /// The node votes, but is about to stop.
    Leaves,
    /// The node doesn't vote. Unless it is among the layout's cores, it can replace one that is lost.
    Spare,
}

impl Layout {
    /// Returns the layout of a new cluster.
    #[must_use]
    pub fn founded(cores: BTreeSet<NodeId>) -> Self {
        Self { voters: cores.clone(), founders: cores.clone(), cores, ..Self::default() }
    }

    /// Makes `node` a core. `up` are the core nodes that are up. This change and the others are idempotent.
    ///
    /// # Errors
    /// Returns [`InvalidChange`]. The layout is unchanged then.
    pub fn add(&self, node: NodeId, up: &BTreeSet<NodeId>) -> Result<Self, InvalidChange> {
        let mut next = self.clone();
        next.add_core(node, up)?;
        next.choose_voters();
        next.check_quorums(up)
    }

    /// Removes `node` for good, whether or not it is a core.
    ///
    /// # Errors
    /// Returns [`InvalidChange`]. The layout is unchanged then.
    pub fn remove(&self, node: NodeId, up: &BTreeSet<NodeId>) -> Result<Self, InvalidChange> {
        let mut next = self.clone();
        next.remove_core(node, None);
        if next.cores.is_empty() {
            return Err(InvalidChange::Last(node));
        }
        next.choose_voters();
        next.check_quorums(up)
    }

    /// Makes `new` a core in place of `old`, which is removed for good.
    ///
    /// # Errors
    /// Returns [`InvalidChange`]. The layout is unchanged then.
    pub fn replace(&self, old: NodeId, new: NodeId, up: &BTreeSet<NodeId>) -> Result<Self, InvalidChange> {
        let mut next = self.clone();
        if !next.is_or_was_core(old) {
            return Err(InvalidChange::Unknown(old));
        }
        next.remove_core(old, Some(new));
        next.add_core(new, up)?;
        next.choose_voters();
        next.check_quorums(up)
    }

    /// Marks the core `node` as one that is to hold no replicas.
    pub(crate) fn drain(&self, node: NodeId, up: &BTreeSet<NodeId>) -> Result<Self, InvalidChange> {
        self.change_draining(node, up, |draining| draining.insert(node))
    }

    /// Lets the core `node` hold replicas again.
    pub(crate) fn cancel_drain(&self, node: NodeId, up: &BTreeSet<NodeId>) -> Result<Self, InvalidChange> {
        self.change_draining(node, up, |draining| draining.remove(&node))
    }

    fn change_draining(
        &self,
        node: NodeId,
        up: &BTreeSet<NodeId>,
        change: impl FnOnce(&mut BTreeSet<NodeId>) -> bool,
    ) -> Result<Self, InvalidChange> {
        if !self.cores.contains(&node) {
            return Err(InvalidChange::NoCore(node));
        }
        let mut next = self.clone();
        next.placement.is_rebalancing |= change(&mut next.placement.draining);
        next.choose_voters();
        next.check_quorums(up)
    }

    /// Returns the layout in which the nodes `lost` are removed, whatever they vote in or hold.
    pub(crate) fn without(&self, lost: &BTreeSet<NodeId>) -> Self {
        let mut next = self.clone();
        lost.iter().for_each(|node| next.remove_core(*node, None));
        next.voters = &next.voters - lost;
        next.leaving = &next.leaving - lost;
        next.removed = &next.removed | lost;
        next.placement.retain(&(&next.cores | &next.leaving));
        next
    }

    /// Lets only the controller move replicas from now on. Needs cluster version 3.
    pub(crate) fn take_control(&mut self) {
        if !std::mem::replace(&mut self.placement.is_controlled, true) {
            self.placement.draining.extend(&self.leaving);
        }
    }

    /// Chooses the cores that are to vote. Without a controller all do.
    pub(crate) fn choose_voters(&mut self) {
        if self.placement.is_controlled {
            self.placement.choose_voters(&self.cores, &self.voters);
        }
    }

    /// Returns the cores that are to vote in `meta`.
    #[must_use]
    pub fn intended_voters(&self) -> BTreeSet<NodeId> {
        &self.cores - &self.placement.non_voters
    }

    /// Returns the nodes that are to get the log of `meta` without voting: they read their topics from it.
    pub(crate) fn learners(&self) -> BTreeSet<NodeId> {
        if self.placement.is_controlled {
            &(&self.cores | &self.placement.draining) - &self.voters
        } else {
            BTreeSet::new()
        }
    }

    /// Returns a node that can replace a lost core: it is up, and has never been a core.
    #[must_use]
    pub fn spare(&self, up: &BTreeSet<NodeId>) -> Option<NodeId> {
        up.iter().copied().find(|node| !self.is_or_was_core(*node))
    }

    /// Returns whether `node` is a core or was removed.
    pub(crate) fn is_or_was_core(&self, node: NodeId) -> bool {
        self.cores.contains(&node) || self.was_removed(node)
    }

    fn was_removed(&self, node: NodeId) -> bool {
        self.removed.contains(&node) || self.leaving.contains(&node)
    }

    fn add_core(&mut self, node: NodeId, up: &BTreeSet<NodeId>) -> Result<(), InvalidChange> {
        if self.was_removed(node) {
            return Err(InvalidChange::Gone(node));
        }
        if !up.contains(&node) && !self.cores.contains(&node) {
            return Err(InvalidChange::Away(node));
        }
        if self.placement.is_controlled {
            self.placement.is_rebalancing |= self.cores.insert(node);
            return Ok(());
        }
        if self.cores.insert(node) {
            self.changes.push(Change::Came(node));
        }
        if self.cores.len() > CORE_NODES_MAX { Err(InvalidChange::TooMany) } else { Ok(()) }
    }

    fn remove_core(&mut self, node: NodeId, heir: Option<NodeId>) {
        let was_core = self.cores.remove(&node);
        if was_core && self.placement.is_controlled {
            self.placement.draining.insert(node);
            self.placement.is_rebalancing = true;
        } else if was_core {
            self.changes.push(Change::Went { node, heir, others: self.cores.clone() });
        }
        if !self.removed.contains(&node) {
            self.leaving.insert(node);
        }
    }

    /// Checks that each set of voters on the way to the new layout has a majority that is up and can write.
    pub(crate) fn check_quorums(self, up: &BTreeSet<NodeId>) -> Result<Self, InvalidChange> {
        let up = &(up - &self.placement.hung);
        let mut step = self.clone();
        loop {
            let up_count = step.voters.intersection(up).count();
            if up_count <= step.voters.len() / 2 {
                let numbers = |nodes: &BTreeSet<NodeId>| nodes.iter().map(|node| node.0).collect();
                let up = numbers(&(&step.voters & up));
                return Err(InvalidChange::Lost { group: "meta", voters: numbers(&step.voters), up });
            }
            match step.next_voters(up) {
                Some(next) => step.voters = next,
                None => return Ok(self),
            }
        }
    }

    /// Returns the next set of voters, which differs by one node, or none if there is no step to take now. Voters that
    /// are down go first, since they only raise the majority. Then new voters are added, and then the other old ones
    /// are removed.
    #[must_use]
    pub fn next_voters(&self, up: &BTreeSet<NodeId>) -> Option<BTreeSet<NodeId>> {
        let up = up - &self.placement.hung;
        let mut next = self.voters.clone();
        let intended = self.intended_voters();
        let mut old = self.voters.difference(&intended);
        let mut new = intended.difference(&self.voters).peekable();
        if let Some(dead) = old.clone().find(|node| !up.contains(node)) {
            next.remove(dead);
        } else if new.peek().is_some() {
            next.insert(*new.find(|node| up.contains(node))?);
        } else {
            next.remove(old.next()?);
        }
        Some(next)
    }

    /// Marks nodes as removed that are leaving and no longer vote, if `is_free` says that no group needs them. Returns
    /// none if there are no such nodes.
    #[must_use]
    pub fn with_departed(&self, is_free: impl Fn(&NodeId) -> bool) -> Option<Self> {
        let emptied = &self.leaving - &self.placement.draining;
        let gone: BTreeSet<_> = emptied.difference(&self.voters).copied().filter(is_free).collect();
        let next = Self { leaving: &self.leaving - &gone, removed: &self.removed | &gone, ..self.clone() };
        (!gone.is_empty()).then_some(next)
    }

    /// Returns the nodes that are to hold `group`. `founders` are the nodes on which it was created; for the cluster's
    /// own groups the layout knows them.
    #[must_use]
    pub fn replica_nodes(&self, group: GroupId, founders: &[NodeId]) -> Vec<NodeId> {
        let (nodes, _) = self.locate(group, founders);
        nodes
    }

    /// Returns the nodes that are to hold `group`, and the other nodes that may hold it until it has moved.
    #[must_use]
    pub fn locate(&self, group: GroupId, founders: &[NodeId]) -> (Vec<NodeId>, Vec<NodeId>) {
        if group == GroupId::META {
            return (self.voters.iter().copied().collect(), Vec::new());
        }
        if let Some(assignment) = self.placement.assignments.get(group) {
            return (assignment.nodes.clone(), assignment.before());
        }

        let mut before = Vec::new();
        let mut holders = self.founders_of(group, founders);
        let full = if group < FIRST_TOPIC_GROUP { WORKFLOW_REPLICAS_MAX } else { holders.len() };

        for change in &self.changes {
            match change {
                Change::Came(node) if holders.len() < full && !holders.contains(node) => holders.push(*node),
                Change::Came(_) => {}
                Change::Went { node, heir, others } => {
                    let Some(at) = holders.iter().position(|holder| holder == node) else { continue };
                    if self.leaving.contains(node) {
                        before.push(*node);
                    }

                    let others = rotated(others, group.0).take(others.len());
                    match heir.iter().copied().chain(others).find(|next| !holders.contains(next)) {
                        Some(next) => holders[at] = next,
                        None => _ = holders.remove(at),
                    }
                }
            }
        }
        (holders, before)
    }

    /// Returns whether the controller has chosen the nodes of `group`. The group exists then, and is never founded
    /// again.
    #[must_use]
    pub fn is_assigned(&self, group: GroupId) -> bool {
        self.placement.assignments.get(group).is_some()
    }

    /// Returns whether the controller has begun a move of `group` that hasn't ended.
    pub(crate) fn is_moving(&self, group: GroupId) -> bool {
        self.placement.assignments.get(group).is_some_and(|assignment| assignment.is_moving())
    }

    /// Returns the nodes that held `group` when its move began, if it is moving.
    #[must_use]
    pub fn origin(&self, group: GroupId) -> Option<&[NodeId]> {
        self.placement.assignments.get(group).filter(|at| at.is_moving()).map(|at| &*at.origin)
    }

    /// Returns whether `node` is a core that is neither draining nor lost.
    #[must_use]
    pub fn may_hold(&self, node: NodeId) -> bool {
        self.cores.contains(&node) && !self.placement.draining.contains(&node) && !self.placement.lost.contains(&node)
    }

    /// Returns whether a group that is pinned to `nodes` is to be there. If one of them is being emptied, the
    /// controller chooses: a pin must not keep a group from being repaired.
    #[must_use]
    pub fn honors(&self, nodes: &[NodeId]) -> bool {
        nodes.iter().all(|node| self.may_hold(*node))
    }

    /// Returns whether the controller has chosen the nodes of any group.
    #[must_use]
    pub fn has_assignments(&self) -> bool {
        self.placement.assignments.iter().next().is_some()
    }

    /// Returns whether `group` has completed a move, and `node` is no member of it.
    #[must_use]
    pub fn has_moved_off(&self, group: GroupId, node: NodeId) -> bool {
        self.placement.assignments.get(group).is_some_and(|at| !at.is_moving() && !at.nodes.contains(&node))
    }

    /// Returns the nodes on which `group` was created. For a topic's group these are `founders`.
    #[must_use]
    pub fn founders_of(&self, group: GroupId, founders: &[NodeId]) -> Vec<NodeId> {
        if group >= FIRST_TOPIC_GROUP {
            return founders.to_vec();
        }
        let partition = group.0.saturating_sub(FIRST_WORKFLOW_GROUP);
        let zones = &self.placement.founder_zones;
        if zones.is_empty() {
            return rotated(&self.founders, partition).take(self.founders.len().min(WORKFLOW_REPLICAS_MAX)).collect();
        }
        // The zones take turns, and so do the nodes of each zone.
        let node = |turn: usize| {
            let zone = &zones[turn % zones.len()];
            zone[turn / zones.len() % zone.len()]
        };
        (partition as usize * WORKFLOW_REPLICAS_MAX..).take(WORKFLOW_REPLICAS_MAX).map(node).collect()
    }

    /// Returns whether the core node `node` votes, and whether that is about to change.
    #[must_use]
    pub fn voter_status(&self, node: NodeId) -> VoterStatus {
        match (self.voters.contains(&node), self.cores.contains(&node) && !self.placement.non_voters.contains(&node)) {
            (true, true) => VoterStatus::Votes,
            (false, true) => VoterStatus::Joins,
            (true, false) => VoterStatus::Leaves,
            (false, false) => VoterStatus::Spare,
        }
    }
}

/// Repeats `nodes` for ever, starting with a different node for each group.
fn rotated(nodes: &BTreeSet<NodeId>, by: u64) -> impl Iterator<Item = NodeId> {
    nodes.iter().copied().cycle().skip((by % nodes.len().max(1) as u64) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(numbers: &[u64]) -> BTreeSet<NodeId> {
        numbers.iter().copied().map(NodeId).collect()
    }

    /// Returns all sets of voters on the way to `layout`. Checks that each has a majority that is up, and that
    /// consecutive sets differ by one node.
    fn voter_steps(mut layout: Layout, up: &[u64]) -> Vec<Vec<u64>> {
        let mut sets = vec![layout.voters.clone()];
        while let Some(next) = layout.next_voters(&nodes(up)) {
            assert_eq!(layout.voters.symmetric_difference(&next).count(), 1);
            assert!((&next & &nodes(up)).len() > next.len() / 2, "{next:?} has no majority");
            layout.voters = next.clone();
            sets.push(next);
        }
        assert_eq!(layout.voters, layout.cores);
        sets.into_iter().map(|set| set.into_iter().map(|node| node.0).collect()).collect()
    }

    /// Fails if two voters change at once, since the majorities before and after may then have no node in common. A
    /// voter that is down must go first: a set of four would need three that are up.
    #[test]
    fn voters_change_one_at_a_time() {
        let three = Layout::founded(nodes(&[1, 2, 3]));
        let replaced = |up: &[u64]| three.replace(NodeId(3), NodeId(4), &nodes(up)).unwrap();
        assert_eq!(voter_steps(replaced(&[1, 2, 4]), &[1, 2, 4]), [vec![1, 2, 3], vec![1, 2], vec![1, 2, 4]]);
        let up = [1, 2, 3, 4];
        assert_eq!(voter_steps(replaced(&up), &up), [vec![1, 2, 3], vec![1, 2, 3, 4], vec![1, 2, 4]]);
        let grown =
            three.add(NodeId(4), &nodes(&[1, 2, 3, 4, 5])).and_then(|l| l.add(NodeId(5), &nodes(&[1, 2, 3, 4, 5])));
        assert_eq!(voter_steps(grown.unwrap(), &[1, 2, 3, 4, 5]).last(), Some(&vec![1, 2, 3, 4, 5]));
    }

    #[test]
    fn change_that_loses_a_majority_is_refused() {
        let three = Layout::founded(nodes(&[1, 2, 3]));
        let lost = three.remove(NodeId(1), &nodes(&[1, 3])).unwrap_err();
        assert_eq!(lost.to_string(), "group meta would lose its majority: of its voters [2, 3] only [3] are up");
        assert!(three.remove(NodeId(2), &nodes(&[1, 3])).is_ok());
        assert_eq!(Layout::founded(nodes(&[1])).remove(NodeId(1), &nodes(&[1])), Err(InvalidChange::Last(NodeId(1))));
        assert_eq!(three.add(NodeId(4), &nodes(&[1, 2, 3])), Err(InvalidChange::Away(NodeId(4))));
    }

    #[test]
    fn removed_node_never_comes_back() {
        let up = nodes(&[1, 2, 3]);
        let mut two = Layout::founded(up.clone()).remove(NodeId(3), &up).unwrap();
        assert_eq!(
            (two.voter_status(NodeId(3)), two.with_departed(|_| true)),
            (VoterStatus::Leaves, None),
            "it still votes"
        );
        assert_eq!(two.add(NodeId(3), &up), Err(InvalidChange::Gone(NodeId(3))));
        two.voters = two.next_voters(&up).unwrap();
        assert_eq!(two.with_departed(|node| *node != NodeId(3)), None, "a group still needs it");
        let departed = two.with_departed(|_| true).unwrap();
        assert_eq!((departed.removed.clone(), departed.leaving.clone()), (nodes(&[3]), nodes(&[])));
        assert_eq!(departed.add(NodeId(3), &up), Err(InvalidChange::Gone(NodeId(3))));
        assert_eq!(departed.remove(NodeId(3), &up), Ok(departed.clone()), "removal is idempotent");
    }
    fn holders(layout: &Layout, group: GroupId, founders: &[u64]) -> Vec<u64> {
        let founders: Vec<_> = founders.iter().copied().map(NodeId).collect();
        layout.replica_nodes(group, &founders).into_iter().map(|node| node.0).collect()
    }

    /// Fails if the order of the nodes changes, since another node would then derive another group.
    #[test]
    fn workflows_are_spread_and_replicated() {
        let four = Layout::founded(nodes(&[1, 2, 3, 4]));
        assert_eq!(holders(&four, workflow_group(0), &[]), [1, 2, 3]);
        assert_eq!(holders(&four, workflow_group(3), &[]), [4, 1, 2]);
        let one = Layout::founded(nodes(&[1]));
        assert_eq!(holders(&one, workflow_group(5), &[]), [1]);
        let grown = one.add(NodeId(2), &nodes(&[1, 2])).unwrap();
        assert_eq!(holders(&grown, workflow_group(5), &[]), [1, 2]);
    }

    #[test]
    fn workflows_are_founded_in_three_zones_each() {
        let mut five = Layout::founded(nodes(&[1, 2, 3, 4, 5]));
        five.placement.zones = (1..).map(NodeId).zip(["a", "a", "b", "b", "c"].map(str::to_owned)).collect();
        five.placement.found_over_zones(&five.founders);
        assert_eq!([0, 1].map(|partition| holders(&five, workflow_group(partition), &[])), [[1, 3, 5], [2, 4, 5]]);
    }

    /// The key store contains these bytes. Nodes of version 2 must find nothing new in them.
    #[test]
    fn encoding_matches_golden_bytes() {
        let mut layout = Layout::founded(nodes(&[1]));
        let plain = r#"{"cores":[1],"voters":[1],"version":0,"founders":[1],"changes":[],"leaving":[],"removed":[]"#;
        assert_eq!(serde_json::to_string(&layout).unwrap(), format!("{plain}}}"));
        layout.take_control();
        layout.placement.zones.insert(NodeId(1), "a".to_owned());
        let placement = concat!(
            r#"{"is_controlled":true,"is_rebalancing":false,"zones":{"1":"a"},"draining":[],"lost":[],"full":[],"#,
            r#""non_voters":[],"founder_zones":[],"assignments":{"version":0,"shards":{}}}"#
        );
        assert_eq!(serde_json::to_string(&layout).unwrap(), format!(r#"{plain},"placement":{placement}}}"#));
    }

    #[test]
    fn tenth_core_is_refused_without_a_controller_and_does_not_vote_with_one() {
        let up = nodes(&[1, 2, 3, 4, 5, 6, 7, 8, 9, 10]);
        let mut nine = Layout::founded(&up - &nodes(&[10]));
        assert_eq!(nine.add(NodeId(10), &up), Err(InvalidChange::TooMany));
        nine.take_control();
        let ten = nine.add(NodeId(10), &up).unwrap();
        assert_eq!((ten.next_voters(&up), ten.learners()), (None, nodes(&[10])));
        assert_eq!(ten.remove(NodeId(1), &up).unwrap().intended_voters(), &up - &nodes(&[1]));
    }

    #[test]
    fn replicas_move_to_the_replacement_or_to_a_free_core() {
        let topic = FIRST_TOPIC_GROUP;
        let up = nodes(&[1, 2, 3, 4, 5]);
        let three = Layout::founded(nodes(&[1, 2, 3]));
        let replaced = three.replace(NodeId(2), NodeId(4), &up).unwrap();
        assert_eq!(holders(&replaced, topic, &[1, 2]), [1, 4]);
        assert_eq!(holders(&replaced, topic, &[1, 3]), [1, 3]);
        assert_eq!(replaced.locate(topic, &[NodeId(2)]), (vec![NodeId(4)], vec![NodeId(2)]), "it may still hold data");
        let fewer = three.remove(NodeId(2), &up).unwrap();
        assert_eq!((holders(&fewer, topic, &[1, 2]), holders(&fewer, topic, &[1, 2, 3])), (vec![1, 3], vec![1, 3]));
        let again = fewer.add(NodeId(4), &up).unwrap();
        assert_eq!((holders(&again, topic, &[1, 2]), holders(&again, topic, &[1, 2, 3])), (vec![1, 3], vec![1, 3, 4]));
    }

    /// Fails if placement depends only on the current set of cores, since data would then move with each change.
    #[test]
    fn core_that_stays_keeps_its_replicas() {
        let up = nodes(&(1..60).collect::<Vec<_>>());
        let mut layout = Layout::founded(nodes(&[1, 2, 3, 4, 5]));
        let groups: Vec<(GroupId, Vec<u64>)> =
            (0..5).map(|n| (GroupId(FIRST_TOPIC_GROUP.0 + n), (n..n + 3).map(|core| core % 5 + 1).collect())).collect();
        let mut draw = 7_u64;
        for new in 6..60 {
            draw = draw.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let cores: Vec<NodeId> = layout.cores.iter().copied().collect();
            let old = cores[(draw >> 33) as usize % cores.len()];
            let next = match (draw >> 60) % 3 {
                0 if cores.len() > 3 => layout.remove(old, &up),
                1 if cores.len() < CORE_NODES_MAX => layout.add(NodeId(new), &up),
                _ => layout.replace(old, NodeId(new), &up),
            };
            let next = next.unwrap();
            for (group, founders) in &groups {
                let before = holders(&layout, *group, founders);
                let after = holders(&next, *group, founders);
                assert!(before.iter().all(|node| after.contains(node) || *node == old.0), "{before:?}, then {after:?}");
                assert!(after.iter().all(|node| next.cores.contains(&NodeId(*node))));
                assert_eq!(nodes(&after).len(), 3, "cores were free");
            }
            layout = next;
            layout.voters.clone_from(&layout.cores);
        }
    }
}
