//! How subsystems tell the controller which groups they have.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tiebeam_kv::KvState;
use tiebeam_wire::{GroupId, NodeId};

use crate::layout::{Layout, WORKFLOW_REPLICAS_MAX, workflow_group};
use crate::planner::{self, Core, CoreState};

/// A subsystem with groups whose replicas the controller places.
pub trait GroupSource: Send + Sync + 'static {
    /// Returns all groups of the subsystem in the whole cluster, according to `keys`.
    fn groups(&self, keys: &KvState) -> Vec<GroupSpec>;

    /// Returns those of `groups` that were deleted for good, according to `keys`. Default: none.
    fn deleted(&self, keys: &KvState, groups: &[GroupId]) -> Vec<GroupId> {
        let _ = (keys, groups);
        Vec::new()
    }

    /// Returns the size of this node's replica of `group`. Default: unknown.
    fn bytes(&self, group: GroupId) -> Option<u64> {
        let _ = group;
        None
    }

    /// As [`bytes`](Self::bytes), including the data that a new replica has copied and can't use yet. It shows whether
    /// a move makes progress. Default: the same.
    fn received_bytes(&self, group: GroupId) -> Option<u64> {
        self.bytes(group)
    }

    /// Returns how many bytes further replicas may take on this node. Default: unknown.
    fn free_bytes(&self) -> Option<u64> {
        None
    }
}

/// A group, and what it asks of its placement.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct GroupSpec {
    /// The Raft group whose replicas are placed.
    pub id: GroupId,
    /// The topic of which it is a partition; `None` for a partition of workflows.
    pub topic: Option<Arc<str>>,
    /// The number of the partition.
    pub partition: u32,
    /// The nodes on which a topic's partition was created.
    pub founders: Vec<NodeId>,
    /// How many replicas it is to have, if there are that many cores.
    pub replicas: usize,
    /// The only cores that may hold it; `None` for all.
    pub allowed: Option<Vec<NodeId>>,
    /// The cores that an operator has chosen for it, as many as `replicas`. It is there while the layout
    /// [honors](Layout::honors) them.
    pub pinned: Option<Vec<NodeId>>,
}

impl GroupSpec {
    /// Describes a partition of workflows.
    #[must_use]
    pub const fn of_workflows(partition: u32) -> Self {
        let id = workflow_group(partition);
        Self {
            id,
            topic: None,
            partition,
            founders: Vec::new(),
            replicas: WORKFLOW_REPLICAS_MAX,
            allowed: None,
            pinned: None,
        }
    }

    /// Describes a partition of `topic` that was created on `founders`, and is to have as many replicas.
    #[must_use]
    pub const fn of_topic(topic: Arc<str>, partition: u32, id: GroupId, founders: Vec<NodeId>) -> Self {
        Self { id, topic: Some(topic), partition, replicas: founders.len(), founders, allowed: None, pinned: None }
    }

    pub(crate) fn name(&self) -> String {
        format!("{}/{}", self.topic.as_deref().unwrap_or("workflow"), self.partition)
    }

    /// Returns the nodes to which the group is pinned, if `layout` honors them.
    pub(crate) fn pinned_in(&self, layout: &Layout) -> Option<&Vec<NodeId>> {
        self.pinned.as_ref().filter(|nodes| layout.honors(nodes))
    }

    /// Returns the group for the planner, where `layout` has it.
    pub(crate) fn planned(&self, layout: &Layout) -> planner::Group {
        let checksum = |topic: &Arc<str>| 1 + u64::from(tiebeam_wire::checksum::crc32c(topic.as_bytes()));
        planner::Group {
            id: self.id,
            replicas: layout.replica_nodes(self.id, &self.founders),
            wanted: self.replicas.min(layout.cores.len()),
            leader: None,
            bytes: 0,
            family: self.topic.as_ref().map_or(0, checksum),
            allowed: self.pinned_in(layout).or(self.allowed.as_ref()).cloned(),
            moving: false,
        }
    }
}

/// Chooses the nodes of each of the groups `new` among the cores that are `up`, and neither draining nor hung: over the
/// zones first, and then where replicas are fewest. Those are the replicas of the `existing` groups, and as many
/// further ones as `others` counts for each core. A group gets fewer nodes than it asks for if there are too few.
#[must_use]
pub fn place_groups(
    layout: &Layout,
    up: &BTreeSet<NodeId>,
    others: &BTreeMap<NodeId, usize>,
    existing: &[GroupSpec],
    new: &[GroupSpec],
) -> Vec<Vec<NodeId>> {
    let placement = &layout.placement;
    let usable = &(&layout.cores & up) - &(&placement.draining | &placement.hung);
    // A full core refuses records until it has room again, which is better than a missing replica.
    let avoids_full = new.iter().all(|group| {
        let is_allowed = |node: &&NodeId| group.allowed.as_ref().is_none_or(|allowed| allowed.contains(node));
        usable.difference(&placement.full).filter(is_allowed).count() >= group.replicas
    });
    let core = |id: &NodeId| Core {
        id: *id,
        zone: placement.zone_of(*id, &layout.cores).to_owned(),
        state: if usable.contains(id) { CoreState::Up } else { CoreState::Down },
        free_bytes: if avoids_full && placement.full.contains(id) { 0 } else { u64::MAX },
    };
    let planned = |groups: &[GroupSpec]| groups.iter().map(|group| group.planned(layout)).collect::<Vec<_>>();
    planner::place_beside(&layout.cores.iter().map(core).collect::<Vec<_>>(), others, &planned(existing), &planned(new))
}
