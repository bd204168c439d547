//! Proposes where replicas and leaders should be.
//!
//! The planner is a pure function: it has no clock, no random numbers and no memory. The same cores and groups give the
//! same plan, in whatever order they are listed. Its goals are, in this order:
//!
//! 1. Each group has its wanted number of replicas, on cores that stay. Only a core that is up and has room gets one.
//! 2. The replicas of a group are spread over the zones as evenly as the cores allow.
//! 3. The numbers of replicas on two cores differ by at most one, as far as the zones allow.
//! 4. Among equally good moves, it prefers those that spread a family, then those that even out bytes and free disk.
//! 5. The numbers of leaders on two cores differ by at most one, as far as their replicas allow.
//!
//! A plan copies as few replicas as these goals allow, so goal 4 never causes a move of its own. The caller may carry
//! out any of the moves and then ask again: the remaining moves would still reach the goals, so the next plan is
//! shorter, and the plans come to rest.

mod balance;
mod placement;
mod repair;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use tiebeam_wire::{GroupId, NodeId};

use self::placement::Placement;

/// A core node, as the planner sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Core {
    /// The id of the node.
    pub id: NodeId,
    /// The zone of the node. Nodes without a zone share the zone `""`.
    pub zone: String,
    /// Whether the node runs, and whether it stays.
    pub state: CoreState,
    /// How many bytes further replicas may take, after any reserve. A core with 0 is full. Use `u64::MAX` if unknown.
    pub free_bytes: u64,
}

/// Whether a core runs, and whether it stays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CoreState {
    /// It runs and stays. Only such a core gets replicas and leaders.
    Up,
    /// It is down, but expected back. It keeps its replicas, and their groups are not moved for the sake of balance.
    Down,
    /// It runs, and is to be emptied.
    Draining,
    /// It is down, and is to be emptied. A replica on a node that is not among the cores counts as lost, too.
    Lost,
}

/// A replicated group, as the planner sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The id of the group.
    pub id: GroupId,
    /// The nodes that hold it. For a group that is `moving`, the nodes that will hold it afterwards.
    pub replicas: Vec<NodeId>,
    /// How many replicas it should have. It gets fewer if there are too few cores.
    pub wanted: usize,
    /// Its leader. The planner proposes no transfer for a group whose leader is unknown.
    pub leader: Option<NodeId>,
    /// The size of one replica, or 0 if unknown.
    pub bytes: u64,
    /// Groups with the same number, such as the partitions of one topic, are spread over the cores.
    pub family: u64,
    /// The only cores that may hold it, or `None` for all.
    pub allowed: Option<Vec<NodeId>>,
    /// Whether a move is under way. Such a group counts towards the load of its cores, but is left as it is.
    pub moving: bool,
}

/// Why a group moves. The most urgent reason comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// A replica is on a lost core.
    Lost,
    /// The group has fewer replicas than it should have.
    TooFew,
    /// A replica is on a core that is draining, or that is not allowed to hold it.
    Drain,
    /// The replicas can be spread over the zones more evenly.
    Zones,
    /// The group has more replicas than it should have.
    TooMany,
    /// A core holds more replicas than another.
    Balance,
}

impl std::fmt::Display for Reason {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Lost => "a replica is on a lost node",
            Self::TooFew => "too few replicas",
            Self::Drain => "a replica must leave its node",
            Self::Zones => "to spread over the zones",
            Self::TooMany => "too many replicas",
            Self::Balance => "to even out the nodes",
        })
    }
}

/// A change of the nodes that hold one group.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Move {
    /// The group that changes.
    pub group: GroupId,
    /// The nodes that hold it afterwards: those that stay, in their order, and then those of `add`.
    pub replicas: Vec<NodeId>,
    /// The nodes that get a replica.
    pub add: Vec<NodeId>,
    /// The nodes that lose their replica.
    pub remove: Vec<NodeId>,
    /// The most urgent reason for the change.
    pub reason: Reason,
}

/// A transfer of leadership between two replicas that exist and run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Transfer {
    /// The group whose leader changes.
    pub group: GroupId,
    /// The core that leads now, and is asked to transfer the leadership.
    pub from: NodeId,
    /// The core that takes over. It is up, and has a replica of the group.
    pub to: NodeId,
}

/// What should change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Plan {
    /// The moves, the most urgent first; at most one for each group.
    pub moves: Vec<Move>,
    /// The transfers; at most one for each group, and none for a group that moves.
    pub transfers: Vec<Transfer>,
    /// The groups that, even after the moves, have too few replicas or one on a core that it must leave, because no
    /// other core can take it. A replica is never given up without a replacement, unless the group has too many.
    pub blocked: Vec<GroupId>,
}

/// Proposes the moves and transfers that bring `groups` to their goals.
///
/// The planner doesn't check that a group has the majority that a move needs. Mark a group without one as `moving`.
pub fn plan(cores: &[Core], groups: &[Group]) -> Plan {
    let placement = solve(cores, &BTreeMap::new(), groups);
    let moves = placement.moves();
    let moved: BTreeSet<GroupId> = moves.iter().map(|change| change.group).collect();
    let running: BTreeSet<NodeId> = cores
        .iter()
        .filter(|core| matches!(core.state, CoreState::Up | CoreState::Draining))
        .map(|core| core.id)
        .collect();
    let leaders = groups.iter().filter(|group| group.leader.is_some_and(|leader| running.contains(&leader)));
    let leaders = leaders.map(|group| Group { moving: group.moving || moved.contains(&group.id), ..group.clone() });
    let transfers = choose_leaders(cores, leaders.collect())
        .into_iter()
        .map(|change| Transfer { group: change.group, from: change.remove[0], to: change.add[0] })
        .collect();
    Plan { moves, transfers, blocked: placement.blocked() }
}

/// Chooses the nodes of the groups `new`, beside the groups `existing`, which stay where they are.
///
/// The `replicas`, `leader` and `moving` of a new group are ignored, and its id must differ from all others. The result
/// has one list for each new group, in their order, and the first node of a list should lead. A list is shorter than
/// `wanted`, or even empty, if too few cores are up and have room.
pub fn place(cores: &[Core], existing: &[Group], new: &[Group]) -> Vec<Vec<NodeId>> {
    place_beside(cores, &BTreeMap::new(), existing, new)
}

/// As [`place`], on cores that hold as many further replicas as `others` counts. Those take no time.
pub(crate) fn place_beside(
    cores: &[Core],
    others: &BTreeMap<NodeId, usize>,
    existing: &[Group],
    new: &[Group],
) -> Vec<Vec<NodeId>> {
    let fixed = existing.iter().map(|group| Group { moving: true, ..group.clone() });
    let empty = new.iter().map(|group| Group { replicas: Vec::new(), leader: None, moving: false, ..group.clone() });
    let mut groups: Vec<Group> = fixed.chain(empty).collect();
    let mut placed: BTreeMap<GroupId, Vec<NodeId>> =
        solve(cores, others, &groups).moves().into_iter().map(|change| (change.group, change.replicas)).collect();
    for group in &mut groups[existing.len()..] {
        group.replicas = placed.get(&group.id).cloned().unwrap_or_default();
    }
    for change in choose_leaders(cores, groups) {
        placed.entry(change.group).and_modify(|nodes| nodes.sort_by_key(|node| !change.add.contains(node)));
    }
    new.iter().map(|group| placed.remove(&group.id).unwrap_or_default()).collect()
}

fn solve<'a>(cores: &[Core], others: &BTreeMap<NodeId, usize>, groups: &'a [Group]) -> Placement<'a> {
    let mut placement = Placement::new(cores, groups);
    placement.cores.iter_mut().for_each(|core| core.others = others.get(&core.id).copied().unwrap_or(0));
    repair::repair(&mut placement);
    balance::balance(&mut placement);
    placement
}

/// Treats each leadership as a group of one replica that needs no disk, and may only be where its group is.
fn choose_leaders(cores: &[Core], mut groups: Vec<Group>) -> Vec<Move> {
    let cores: Vec<Core> =
        cores.iter().map(|core| Core { zone: String::new(), free_bytes: u64::MAX, ..core.clone() }).collect();
    for group in &mut groups {
        group.allowed = Some(std::mem::replace(&mut group.replicas, Vec::from_iter(group.leader)));
        group.wanted = 1;
        group.bytes = 0;
    }
    solve(&cores, &BTreeMap::new(), &groups).moves()
}
