//! Gives each group its number of replicas, on cores that stay and spread over the zones, with the fewest copies.

use std::cmp::Reverse;

use super::placement::{Placement, scramble};
use super::{CoreState, Reason};

pub(super) fn repair(placement: &mut Placement<'_>) {
    let mut up: Vec<usize> = (0..placement.cores.len()).collect();
    up.retain(|core| placement.cores[*core].state == CoreState::Up);
    up.sort_by_key(|core| placement.cores[*core].zone);
    up.dedup_by_key(|core| placement.cores[*core].zone);
    let mut needs: Vec<(Reason, usize)> =
        (0..placement.groups.len()).filter_map(|group| Some((need(placement, group, &up)?, group))).collect();
    // Where disk is scarce, the most urgent groups get it.
    needs.sort_unstable();
    for (reason, group) in needs {
        choose_cores(placement, group);
        let assignment = &mut placement.groups[group];
        let copies = assignment.after.iter().any(|core| assignment.is_new_on(*core));
        if copies || assignment.after.len() != assignment.before.len() {
            assignment.reason = reason;
        }
    }
}

/// Returns why the group may need other cores. `zones` has one core of each zone that is up.
fn need(placement: &Placement<'_>, group: usize, zones: &[usize]) -> Option<Reason> {
    let assignment = &placement.groups[group];
    let cores = &assignment.before;
    if assignment.group.moving {
        None
    } else if placement.count(cores, CoreState::Lost) > 0 {
        Some(Reason::Lost)
    } else if cores.len() < assignment.wanted() {
        Some(Reason::TooFew)
    } else if cores.iter().any(|core| !placement.may_stay(group, *core)) {
        Some(Reason::Drain)
    } else if cores.len() > assignment.wanted() {
        Some(Reason::TooMany)
    } else {
        let most = placement.in_zone_max(group);
        let uneven = zones.iter().any(|core| placement.in_zone_of(group, *core) + 1 < most);
        (uneven && placement.count(cores, CoreState::Down) == 0).then_some(Reason::Zones)
    }
}

/// Chooses all cores of the group anew, one after the other. It prefers those that already hold the group.
fn choose_cores(placement: &mut Placement<'_>, group: usize) {
    let mut before = placement.groups[group].before.clone();
    for core in &before {
        placement.remove(group, *core);
    }
    // Without a replacement, a replica stays even on a core that it should leave.
    before.sort_by_key(|core| placement.cores[*core].state == CoreState::Lost);
    for _ in 0..placement.groups[group].wanted() {
        let best = (0..placement.cores.len())
            .filter(|core| placement.may_add(group, *core) && placement.has_room(group, *core))
            .min_by_key(|core| rank(placement, group, *core));
        let unreplaced = || before.iter().copied().find(|core| !placement.groups[group].after.contains(core));
        let Some(core) = best.or_else(unreplaced) else { break };
        placement.add(group, core);
    }
}

/// Ranks a core for the next replica of the group; the least is the best.
fn rank(placement: &Placement<'_>, group: usize, core: usize) -> impl Ord + use<> {
    let assignment = &placement.groups[group];
    let load = &placement.cores[core];
    (
        placement.in_zone_of(group, core),
        assignment.is_new_on(core),
        load.state == CoreState::Down,
        load.replicas(),
        load.families[assignment.family],
        // Sizes count by their magnitude, and the rest is left to chance. If small differences decided, the same few
        // cores would always be chosen together, and would take all the load when one of them fails.
        load.bytes.checked_ilog2(),
        Reverse(load.room_bytes().checked_ilog2()),
        scramble(scramble(assignment.group.id.0) ^ load.id.0),
    )
}
