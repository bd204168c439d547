//! What the controller knows about the cores and the groups in one round. Does no IO.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tiebeam_wire::{GroupId, Instant, NodeId};

use crate::group_source::GroupSpec;
use crate::layout::Layout;
use crate::protocol::{Extent, Led, Report};

/// How long a core that is still opening or catching up its replicas gets no further ones. Some may never catch up.
const START_TIME_MAX: Duration = Duration::from_secs(60);

/// Whether each core is up, and since when that has been so for this controller.
#[derive(Clone, Debug, Default)]
pub(super) struct Presence(BTreeMap<NodeId, CorePresence>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct CorePresence {
    is_up: bool,
    since: Instant,
}

impl Presence {
    /// Records which of the nodes of `layout` are `up`. Returns whether that has changed.
    pub(super) fn observe(&mut self, layout: &Layout, up: &BTreeSet<NodeId>, now: Instant) -> bool {
        let observe = |node: &NodeId| {
            let is_up = up.contains(node);
            let unchanged = self.0.get(node).copied().filter(|known| known.is_up == is_up);
            (*node, unchanged.unwrap_or(CorePresence { is_up, since: now }))
        };
        let next: BTreeMap<_, _> = layout.cores.union(&layout.leaving).map(observe).collect();
        let has_changed = next != self.0;
        self.0 = next;
        has_changed
    }

    pub(super) fn up(&self) -> BTreeSet<NodeId> {
        self.0.iter().filter(|(_, core)| core.is_up).map(|(node, _)| *node).collect()
    }
}

/// The cluster at one moment.
pub(super) struct Survey {
    pub(super) layout: Arc<Layout>,
    /// The cores and the leaving nodes.
    pub(super) cores: BTreeMap<NodeId, CoreFacts>,
    pub(super) groups: BTreeMap<GroupId, GroupFacts>,
    pub(super) meta_leader: Option<NodeId>,
    /// The voters that the leader of `meta` reports; empty while they change.
    pub(super) meta_voters: BTreeSet<NodeId>,
    pub(super) now: Instant,
}

pub(super) struct CoreFacts {
    pub(super) is_up: bool,
    /// For how long it has been up or down.
    pub(super) duration: Duration,
    /// Without its groups.
    pub(super) report: Option<Report>,
}

pub(super) struct GroupFacts {
    pub(super) spec: GroupSpec,
    /// The nodes that are to hold it.
    pub(super) nodes: Vec<NodeId>,
    /// Other nodes that may hold it.
    pub(super) before: Vec<NodeId>,
    /// Its leader, if a majority of the voters is up.
    pub(super) leader: Option<(NodeId, Led)>,
    /// Whether its leader has confirmed that `nodes` are its members. Only asked for groups that move.
    pub(super) has_arrived: bool,
    /// How much each replica has. Only asked for groups that move.
    pub(super) extents: BTreeMap<NodeId, Extent>,
}

impl Survey {
    /// Combines the cores' reports. The leader of a group is the one with the highest term, and only counts while a
    /// majority of its voters is up.
    pub(super) fn new(
        layout: Arc<Layout>,
        specs: Vec<GroupSpec>,
        mut reports: BTreeMap<NodeId, Report>,
        presence: &Presence,
        now: Instant,
    ) -> Self {
        let mut leaders = BTreeMap::<GroupId, (NodeId, Led)>::new();
        let mut confirmed = BTreeSet::new();
        let mut extents = BTreeMap::<GroupId, BTreeMap<NodeId, Extent>>::new();
        for (node, report) in &mut reports {
            for (group, extent) in std::mem::take(&mut report.extents) {
                extents.entry(group).or_default().insert(*node, extent);
            }
            confirmed.extend(std::mem::take(&mut report.confirmed));
            for led in std::mem::take(&mut report.led) {
                if leaders.get(&led.group).is_none_or(|(_, other)| other.term < led.term) {
                    leaders.insert(led.group, (*node, led));
                }
            }
        }

        let up = presence.up();
        leaders.retain(|_, (_, led)| has_majority(&led.voters, |node| up.contains(&node)));

        let core = |(node, CorePresence { is_up, since }): (&NodeId, &CorePresence)| {
            (*node, CoreFacts { is_up: *is_up, duration: now.since(*since), report: reports.remove(node) })
        };
        let group = |spec: GroupSpec| {
            let (nodes, before) = layout.locate(spec.id, &spec.founders);
            let leader = leaders.remove(&spec.id);
            let has_arrived = confirmed.contains(&spec.id);
            let extents = extents.remove(&spec.id).unwrap_or_default();
            (spec.id, GroupFacts { spec, nodes, before, leader, has_arrived, extents })
        };

        let cores = presence.0.iter().map(core).collect();
        let groups = specs.into_iter().map(group).collect();
        let meta = leaders.get(&GroupId::META);
        let settled = meta.map(|(_, led)| led).filter(|led| !led.is_changing);
        let meta_voters = settled.iter().flat_map(|led| &led.voters).copied().collect();
        Self { layout, cores, groups, meta_leader: meta.map(|(node, _)| *node), meta_voters, now }
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.cores.get(&node).is_some_and(|core| core.is_up)
    }

    pub(super) fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        Some(self.groups.get(&group)?.leader.as_ref()?.0)
    }

    /// Returns whether `group` has no leader, and can get none until a node returns.
    pub(super) fn is_offline(&self, group: &GroupFacts) -> bool {
        let moving = self.layout.placement.assignments.get(group.spec.id).filter(|assignment| assignment.is_moving());
        let voters = moving.map_or(&group.nodes, |assignment| &assignment.origin);
        group.leader.is_none() && !has_majority(voters, |node| self.is_up(node))
    }
}

impl CoreFacts {
    /// Returns whether the core answers, and has finished its start.
    pub(super) fn is_ready(&self) -> bool {
        self.report.as_ref().is_some_and(|report| !report.is_starting || self.duration >= START_TIME_MAX)
    }

    pub(super) fn free_bytes(&self) -> u64 {
        self.report.as_ref().and_then(|report| report.free_bytes).unwrap_or(u64::MAX)
    }

    pub(super) fn has_hung_disk(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.has_hung_disk)
    }

    pub(super) fn has_stepped_down(&self) -> bool {
        self.report.as_ref().is_some_and(|report| report.has_stepped_down)
    }
}

impl GroupFacts {
    pub(super) fn bytes(&self) -> u64 {
        self.leader.as_ref().map_or(0, |(_, led)| led.bytes)
    }

    /// Returns whether its leader reports `nodes` as the voters, and no change.
    pub(super) fn is_in_place(&self) -> bool {
        let is_same =
            |voters: &[NodeId]| voters.len() == self.nodes.len() && self.nodes.iter().all(|n| voters.contains(n));
        self.leader.as_ref().is_some_and(|(_, led)| is_same(&led.voters) && !led.is_changing)
    }

    /// Returns whether `node` may have a replica.
    pub(super) fn is_on(&self, node: NodeId) -> bool {
        self.nodes.contains(&node) || self.before.contains(&node)
    }
}

fn has_majority(voters: &[NodeId], is_up: impl Fn(NodeId) -> bool) -> bool {
    2 * voters.iter().filter(|node| is_up(**node)).count() > voters.len()
}
