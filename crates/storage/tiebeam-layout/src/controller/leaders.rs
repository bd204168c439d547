//! Decides when leaders are evened out. Each transfer wakes a group and interrupts its work, so small differences stay.

use std::collections::BTreeMap;
use std::time::Duration;

use tiebeam_wire::{GroupId, Instant, NodeId};

use super::survey::{CoreFacts, Survey};
use crate::planner::{self, Core, CoreState, Transfer};

/// How long a core must be up until it gets leaders.
const SETTLE_TIME: Duration = Duration::from_secs(3);

/// How long no core may have come or gone until leaders are evened out unasked.
const CALM_TIME: Duration = Duration::from_secs(30);

/// The difference between the leaders of two cores that is tolerated: this many, or a tenth of the larger number.
const DIFFERENCE_MAX: usize = 2;

/// How long transfers may bring no progress, and for how long none is tried then.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);
const STALL_PAUSE: Duration = Duration::from_mins(5);

/// The most leaderships that one core transfers in a round.
const TRANSFERS_PER_CORE_MAX: usize = 32;

/// The progress of evening out the leaders.
#[derive(Clone, Debug, Default)]
pub(super) enum LeaderBalancer {
    #[default]
    Idle,
    /// At `since`, only `left` transfers were left for the first time.
    Active { left: usize, since: Instant },
    /// Transfers have stopped to bring progress at `since`.
    Stalled { since: Instant },
}

impl LeaderBalancer {
    /// Returns whether to carry out the `count` transfers that are planned. `is_asked` is true at the end of a
    /// rebalancing.
    pub(super) fn admits(&mut self, survey: &Survey, count: usize, is_asked: bool) -> bool {
        let now = survey.now;
        // The leaders of a core that gave no report are unknown.
        if survey.cores.values().any(|core| core.is_up && core.report.is_none()) {
            return false;
        }
        *self = match *self {
            _ if count == 0 => Self::Idle,
            Self::Active { left, .. } if count < left => Self::Active { left: count, since: now },
            Self::Active { since, .. } if now.since(since) >= STALL_TIMEOUT => Self::Stalled { since: now },
            Self::Active { left, since } => Self::Active { left, since },
            Self::Stalled { since } if now.since(since) < STALL_PAUSE => Self::Stalled { since },
            _ if is_asked || is_uneven(survey) => Self::Active { left: count, since: now },
            _ => Self::Idle,
        };
        matches!(self, Self::Active { .. })
    }
}

/// Returns whether `core` has been up for long enough to get leaders.
pub(super) fn has_settled(core: &CoreFacts) -> bool {
    core.is_ready() && core.duration >= SETTLE_TIME
}

/// Returns the transfers that even out the leaders while the replicas stay where they are. A pinned group keeps its
/// leader, which an operator chooses, too.
pub(super) fn plan(survey: &Survey, mut cores: Vec<Core>, mut groups: Vec<planner::Group>) -> Vec<Transfer> {
    for group in &mut groups {
        group.moving |=
            survey.groups.get(&group.id).is_some_and(|facts| facts.spec.pinned_in(&survey.layout).is_some());
    }
    for core in &mut cores {
        let facts = &survey.cores[&core.id];
        if core.state == CoreState::Up && (!has_settled(facts) || facts.has_stepped_down() || core.free_bytes == 0) {
            core.state = CoreState::Down;
        }
        core.free_bytes = 0;
    }
    planner::plan(&cores, &groups).transfers
}

/// Returns the transfers that make the `wanted` nodes lead their groups, as far as they vote and are up.
pub(super) fn requested(survey: &Survey, wanted: &[(GroupId, NodeId)]) -> Vec<Transfer> {
    let transfer = |&(group, to): &(GroupId, NodeId)| {
        let (from, led) = survey.groups.get(&group)?.leader.as_ref()?;
        (*from != to && led.voters.contains(&to) && survey.is_up(to)).then_some(Transfer { group, from: *from, to })
    };
    wanted.iter().filter_map(transfer).collect()
}

/// Returns the first of `transfers` for each core that leads.
pub(super) fn next_batch(transfers: &[Transfer]) -> BTreeMap<NodeId, Vec<(GroupId, NodeId)>> {
    let mut batches: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
    for Transfer { group, from, to } in transfers {
        let batch = batches.entry(*from).or_default();
        if batch.len() < TRANSFERS_PER_CORE_MAX {
            batch.push((*group, *to));
        }
    }
    batches
}

fn is_uneven(survey: &Survey) -> bool {
    let may_lead = |node: &NodeId| {
        survey.cores.get(node).is_some_and(|core| core.is_up && !core.has_stepped_down() && !core.has_hung_disk())
            && !survey.layout.placement.draining.contains(node)
    };
    let mut counts: BTreeMap<NodeId, usize> =
        survey.layout.cores.iter().filter(|n| may_lead(n)).map(|n| (*n, 0)).collect();
    for (leader, _) in survey.groups.values().filter_map(|group| group.leader.as_ref()) {
        counts.entry(*leader).and_modify(|count| *count += 1);
    }
    let least = counts.values().min().unwrap_or(&0);
    let most = counts.values().max().unwrap_or(&0);
    most - least > DIFFERENCE_MAX.max(most / 10) && survey.cores.values().all(|core| core.duration >= CALM_TIME)
}
