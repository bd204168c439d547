//! The placement that the planner works on, with the load of each core. Cores and groups are named by their index.

use std::collections::{BTreeMap, BTreeSet};

use tiebeam_wire::{GroupId, NodeId};

use super::{Core, CoreState, Group, Move, Reason};

/// Where the replicas will be after the moves chosen so far.
pub(super) struct Placement<'a> {
    pub(super) cores: Vec<CoreLoad>,
    /// In an order that looks random, so that any few neighbours are a fair sample of families and cores.
    pub(super) groups: Vec<Assignment<'a>>,
}

/// A core, and what it will hold.
pub(super) struct CoreLoad {
    pub(super) id: NodeId,
    pub(super) zone: usize,
    pub(super) state: CoreState,
    pub(super) groups: BTreeSet<usize>,
    /// The number of its replicas of groups that aren't part of the placement.
    pub(super) others: usize,
    /// The number of replicas of each family.
    pub(super) families: Vec<i32>,
    pub(super) bytes: i128,
    /// The free disk before the plan.
    free_bytes: u64,
    /// The size of the replicas that the plan adds. Those that it removes free no disk, since they may move later.
    added_bytes: u64,
}

/// A group, and the cores that will hold it.
pub(super) struct Assignment<'a> {
    pub(super) group: &'a Group,
    pub(super) family: usize,
    pub(super) before: Vec<usize>,
    pub(super) after: Vec<usize>,
    pub(super) reason: Reason,
    pub(super) allowed: Option<Vec<usize>>,
}

impl<'a> Placement<'a> {
    pub(super) fn new(cores: &[Core], groups: &'a [Group]) -> Self {
        let known: BTreeMap<NodeId, &Core> = cores.iter().map(|core| (core.id, core)).collect();
        let nodes = numbered(known.keys().chain(groups.iter().flat_map(|group| &group.replicas)).copied());
        let zones = numbered(cores.iter().map(|core| core.zone.as_str()));
        let families = numbered(groups.iter().map(|group| group.family));

        let load = |id: &NodeId| CoreLoad {
            id: *id,
            zone: known.get(id).map_or(zones.len(), |core| zones[core.zone.as_str()]),
            state: known.get(id).map_or(CoreState::Lost, |core| core.state),
            groups: BTreeSet::new(),
            others: 0,
            families: vec![0; families.len()],
            bytes: 0,
            free_bytes: known.get(id).map_or(0, |core| core.free_bytes),
            added_bytes: 0,
        };

        let indices = |ids: &[NodeId]| {
            let mut indices: Vec<usize> = ids.iter().filter_map(|id| nodes.get(id).copied()).collect();
            indices.sort_unstable();
            indices.dedup();
            indices
        };
        let assignment = |group: &'a Group| Assignment {
            group,
            family: families[&group.family],
            before: indices(&group.replicas),
            after: Vec::new(),
            reason: Reason::Balance,
            allowed: group.allowed.as_deref().map(indices),
        };

        let mut placement =
            Self { cores: nodes.keys().map(load).collect(), groups: groups.iter().map(assignment).collect() };
        placement.groups.sort_by_cached_key(|assignment| scramble(assignment.group.id.0));

        for group in 0..groups.len() {
            for core in placement.groups[group].before.clone() {
                placement.add(group, core);
            }
        }
        placement
    }

    pub(super) fn add(&mut self, group: usize, core: usize) {
        let assignment = &mut self.groups[group];
        let load = &mut self.cores[core];
        assignment.after.push(core);
        load.groups.insert(group);
        load.families[assignment.family] += 1;
        load.bytes += i128::from(assignment.group.bytes);
        if assignment.is_new_on(core) {
            load.added_bytes += assignment.group.bytes;
        }
    }

    pub(super) fn remove(&mut self, group: usize, core: usize) {
        let assignment = &mut self.groups[group];
        let load = &mut self.cores[core];
        assignment.after.retain(|other| *other != core);
        load.groups.remove(&group);
        load.families[assignment.family] -= 1;
        load.bytes -= i128::from(assignment.group.bytes);
        if assignment.is_new_on(core) {
            load.added_bytes -= assignment.group.bytes;
        }
    }

    /// Returns whether a replica of the group may remain on the core.
    pub(super) fn may_stay(&self, group: usize, core: usize) -> bool {
        matches!(self.cores[core].state, CoreState::Up | CoreState::Down)
            && self.groups[group].allowed.as_ref().is_none_or(|allowed| allowed.contains(&core))
    }

    /// Returns whether the core could be added to the group, if the plan added nothing else to that core.
    pub(super) fn may_add(&self, group: usize, core: usize) -> bool {
        let assignment = &self.groups[group];
        let load = &self.cores[core];
        let fits = load.state == CoreState::Up && load.free_bytes >= assignment.group.bytes.max(1);
        (fits || !assignment.is_new_on(core)) && self.may_stay(group, core) && !assignment.after.contains(&core)
    }

    /// Returns whether the group fits on the core beside what the plan already adds to it.
    pub(super) fn has_room(&self, group: usize, core: usize) -> bool {
        let assignment = &self.groups[group];
        !assignment.is_new_on(core) || self.cores[core].room_bytes() >= assignment.group.bytes
    }

    /// Counts the replicas of the group in the zone of the core.
    pub(super) fn in_zone_of(&self, group: usize, core: usize) -> usize {
        let zone = self.cores[core].zone;
        self.groups[group].after.iter().filter(|other| self.cores[**other].zone == zone).count()
    }

    /// Returns the most replicas that the group has in one zone.
    pub(super) fn in_zone_max(&self, group: usize) -> usize {
        self.groups[group].after.iter().map(|core| self.in_zone_of(group, *core)).max().unwrap_or(0)
    }

    /// Counts the cores among `cores` that are in the state.
    pub(super) fn count(&self, cores: &[usize], state: CoreState) -> usize {
        cores.iter().filter(|core| self.cores[**core].state == state).count()
    }

    /// Lists the differences to the placement before; of equal reasons, the group with the fewest safe replicas first.
    pub(super) fn moves(&self) -> Vec<Move> {
        let mut changed: Vec<&Assignment<'_>> = self.groups.iter().filter(|group| group.has_changed()).collect();
        changed.sort_by_cached_key(|group| (group.reason, self.count(&group.before, CoreState::Up)));
        let difference = |these: &[usize], those: &[usize]| -> Vec<NodeId> {
            these.iter().filter(|core| !those.contains(core)).map(|core| self.cores[*core].id).collect()
        };
        let to_move = |Assignment { group, before, after, reason, .. }: &Assignment<'_>| {
            let add = difference(after, before);
            let remove = difference(before, after);
            let replicas = group.replicas.iter().filter(|node| !remove.contains(node)).chain(&add).copied().collect();
            Move { group: group.id, replicas, add, remove, reason: *reason }
        };
        changed.into_iter().map(to_move).collect()
    }

    pub(super) fn blocked(&self) -> Vec<GroupId> {
        let is_blocked = |(index, assignment): &(usize, &Assignment<'_>)| {
            let staying = assignment.after.iter().filter(|core| self.may_stay(*index, **core)).count();
            !assignment.group.moving && staying < assignment.wanted()
        };
        let mut blocked: Vec<GroupId> =
            self.groups.iter().enumerate().filter(is_blocked).map(|(_, assignment)| assignment.group.id).collect();
        blocked.sort_unstable();
        blocked
    }
}

impl CoreLoad {
    pub(super) fn replicas(&self) -> usize {
        self.groups.len() + self.others
    }

    pub(super) fn room_bytes(&self) -> u64 {
        self.free_bytes - self.added_bytes
    }
}

impl Assignment<'_> {
    /// Returns the wanted number of replicas. Moving replicas never deletes a group, so it is at least one.
    pub(super) fn wanted(&self) -> usize {
        self.group.wanted.max(1)
    }

    pub(super) fn is_new_on(&self, core: usize) -> bool {
        !self.before.contains(&core)
    }

    fn has_changed(&self) -> bool {
        self.after.len() != self.before.len() || self.after.iter().any(|core| self.is_new_on(*core))
    }
}

/// Maps numbers one to one to numbers that look random (the last step of SplitMix64).
pub(super) fn scramble(number: u64) -> u64 {
    let number = (number ^ (number >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let number = (number ^ (number >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    number ^ (number >> 31)
}

/// Numbers the distinct items in ascending order.
fn numbered<T: Ord>(items: impl Iterator<Item = T>) -> BTreeMap<T, usize> {
    items.collect::<BTreeSet<T>>().into_iter().zip(0..).collect()
}
