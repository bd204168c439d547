//! Notices the moves that make no progress, and remembers those that were given up. Does no IO.
//!
//! Progress means that a new replica lacks less than ever before. Received bytes wouldn't do: a replica that copies
//! more slowly than its topic grows receives some for ever.

use std::collections::BTreeMap;
use std::time::Duration;

use tiebeam_wire::{GroupId, Instant, NodeId};

use super::survey::{GroupFacts, Survey};
use crate::protocol::Extent;

/// How long a move may make no progress until it no longer counts towards the limits of its cores.
pub(super) const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// How long it may make none until it is given up. The transfer of a snapshot shows no progress before its end.
pub(super) const GIVE_UP_TIMEOUT: Duration = Duration::from_secs(300);

/// How long the group then gets no replica on the core that didn't catch up.
pub(super) const RETRY_PAUSE: Duration = Duration::from_mins(15);

/// A replica that lacks less isn't blamed for a stall. Cores report at different moments.
const LACK_MIN: Extent = Extent { entries: 1_000, bytes: 16 * 1024 * 1024 };

/// The progress of the moves under way, and the moves that were given up.
#[derive(Clone, Debug, Default)]
pub(super) struct Stalls {
    moves: BTreeMap<GroupId, Progress>,
    /// When each group gave up its move to a core.
    given_up: BTreeMap<(GroupId, NodeId), Instant>,
}

#[derive(Clone, Debug)]
struct Progress {
    /// The nodes to which the group moves, and its voters.
    step: (Vec<NodeId>, Vec<NodeId>),
    /// The least that the new replicas have lacked together during this step.
    lack_min: Extent,
    /// When the move last made progress.
    at: Instant,
}

impl Stalls {
    /// Records the progress that `survey` shows.
    pub(super) fn observe(&mut self, survey: &Survey) {
        self.given_up.retain(|_, at| survey.now.since(*at) < RETRY_PAUSE);
        let mut before = std::mem::take(&mut self.moves);
        for (id, _) in survey.layout.placement.assignments.iter().filter(|(_, assignment)| assignment.is_moving()) {
            // An offline group can't move, whatever its new replicas do.
            let Some(group) = survey.groups.get(&id).filter(|group| !survey.is_offline(group)) else { continue };
            self.moves.extend(advance(before.remove(&id), group, survey.now).map(|progress| (id, progress)));
        }
    }

    /// Returns whether the move of `group` has made no progress for `time`.
    pub(super) fn has_stalled(&self, group: GroupId, time: Duration, now: Instant) -> bool {
        self.moves.get(&group).is_some_and(|progress| now.since(progress.at) >= time)
    }

    /// Records that `group` has given up its move to `core`, and begins to move back.
    pub(super) fn give_up(&mut self, group: GroupId, core: NodeId, now: Instant) {
        self.moves.remove(&group);
        self.given_up.insert((group, core), now);
    }

    /// Returns the cores to which `group` has lately given up a move.
    pub(super) fn avoided(&self, group: GroupId) -> Vec<NodeId> {
        let all = self.given_up.range((group, NodeId(0))..=(group, NodeId(u64::MAX)));
        all.map(|((_, core), _)| *core).collect()
    }
}

/// Returns the new replica for which the leader of `group` waits; none if all of them vote. The leader brings them up
/// to date in the order of their ids.
pub(super) fn awaited(group: &GroupFacts) -> Option<NodeId> {
    let is_behind = |(node, lack): &(NodeId, Extent)| {
        let is_empty = group.extents.get(node).is_none_or(|extent| extent.entries == 0);
        is_empty || lack.entries > LACK_MIN.entries || lack.bytes > LACK_MIN.bytes
    };
    lacks(group).min_by_key(|new| (!is_behind(new), new.0)).map(|(node, _)| node)
}

fn advance(before: Option<Progress>, group: &GroupFacts, now: Instant) -> Option<Progress> {
    let Some((_, led)) = &group.leader else { return before };
    let step = (group.nodes.clone(), led.voters.clone());
    let add = |sum: Extent, (_, lack): (NodeId, Extent)| Extent {
        entries: sum.entries.saturating_add(lack.entries),
        bytes: sum.bytes.saturating_add(lack.bytes),
    };
    let lack = lacks(group).fold(Extent::default(), add);
    let Some(before) = before.filter(|before| before.step == step) else {
        return Some(Progress { step, lack_min: lack, at: now });
    };
    let lack_min =
        Extent { entries: lack.entries.min(before.lack_min.entries), bytes: lack.bytes.min(before.lack_min.bytes) };
    Some(Progress { step, lack_min, at: if lack_min == before.lack_min { before.at } else { now } })
}

/// Returns the new replicas that don't vote yet, each with what it lacks of the leader's.
fn lacks(group: &GroupFacts) -> impl Iterator<Item = (NodeId, Extent)> {
    let extent = |node: &NodeId| group.extents.get(node).copied().unwrap_or_default();
    group.leader.iter().flat_map(move |(leader, led)| {
        group.nodes.iter().filter(|node| !led.voters.contains(node)).map(move |node| {
            let all = extent(leader);
            let own = extent(node);
            let entries = all.entries.saturating_sub(own.entries);
            let bytes = all.bytes.saturating_sub(own.bytes);
            (*node, Extent { entries, bytes })
        })
    })
}
