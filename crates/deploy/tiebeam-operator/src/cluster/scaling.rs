//! Decides which nodes a cluster has. It does no input or output.

use super::state::{Location, Node, Phase, State};
use crate::resource::{Pending, Storage};

/// A cluster starts only when all its founders run, so further cores join later.
const FOUNDERS_MAX: usize = 3;

/// Returns the location of each node of a group, with the zones in turn.
pub(super) fn locations(replicas: u32, zones: &[String], storage: Option<&Storage>) -> Vec<Location> {
    let location = |index: usize| Location {
        zone: zones.get(index % zones.len().max(1)).cloned(),
        has_volume: storage.is_some(),
        storage_class: storage.and_then(|storage| storage.class_name.clone()),
    };
    (0..replicas as usize).map(location).collect()
}

/// Corrects the locations of founders that no machine takes, as after a mistake in a zone. New cores can't replace
/// them, because the cluster doesn't exist without them.
pub(super) fn relocate_founders(state: &mut State, wanted: &[Location], is_unscheduled: impl Fn(&Node) -> bool) {
    if state.group(None).any(|core| core.phase == Phase::Member) {
        return;
    }
    let mut free = wanted.to_vec();
    let mut misplaced = Vec::new();
    for founder in state.nodes.iter_mut().filter(|node| node.id <= state.founders) {
        match free.iter().position(|location| *location == founder.location) {
            Some(index) => {
                free.remove(index);
            }
            None => misplaced.extend(is_unscheduled(founder).then_some(founder)),
        }
    }
    misplaced.into_iter().zip(free).for_each(|(founder, location)| founder.location = location);
}

/// Adds a node for each wanted location that has none, and lets the other nodes of the group leave. Returns why one
/// can't leave yet.
///
/// Growth never waits, since it may be what repairs the cluster. Cores leave one at a time, and only while all that
/// stay are ready.
pub(super) fn resize(
    state: &mut State,
    pool: Option<&str>,
    mut wanted: Vec<Location>,
    replaced: &[u64],
    is_ready: impl Fn(&Node) -> bool,
) -> Option<Pending> {
    let mut present: Vec<Node> = state.group(pool).filter(|node| node.phase <= Phase::Member).cloned().collect();
    present.sort_by_key(|node| (node.phase != Phase::Member, node.id));
    let mut staying = Vec::new();
    let mut surplus = Vec::new();
    for node in present {
        match wanted.iter().position(|location| *location == node.location && !replaced.contains(&node.id)) {
            Some(index) => {
                wanted.remove(index);
                staying.push(node);
            }
            None => surplus.push(node),
        }
    }
    if state.last_id == 0 {
        state.founders = wanted.len().min(FOUNDERS_MAX) as u64;
    }
    for location in wanted {
        state.last_id += 1;
        let pool = pool.map(str::to_owned);
        staying.push(Node { id: state.last_id, pool, location, phase: Phase::Joining, waits_since_ms: None });
        state.nodes.extend(staying.last().cloned());
    }

    let unready = staying.iter().find(|node| node.phase != Phase::Member || (node.is_core() && !is_ready(node)));
    let mut waiting = None;
    // A core that is down goes first: it only raises the majority.
    surplus.sort_by_key(|node| (is_ready(node), u64::MAX - node.id));
    for node in surplus {
        let is_founder = node.id <= state.founders;
        let leaving =
            state.group(None).find(|core| node.is_core() && matches!(core.phase, Phase::Leaving | Phase::Draining));
        let awaited = if unready.is_some() { "ready" } else { "gone" };
        match unready.or(leaving).filter(|_| node.phase == Phase::Member || is_founder) {
            Some(first) => waiting = Some(format!("{} leaves when {} is {awaited}", node.name(), first.name())),
            None => state.node_mut(node.id).phase = Phase::Leaving,
        }
    }
    waiting.map(|message| Pending::new("Scaling", message))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn resize_cores(state: &mut State, replicas: u32, zones: &[&str], replaced: &[u64], down: u64) -> String {
        let zones: Vec<String> = zones.iter().map(|zone| (*zone).to_owned()).collect();
        resize(state, None, locations(replicas, &zones, None), replaced, |node| node.id != down);
        let describe = |node: &Node| {
            format!("{}{}{}", node.id, node.location.zone.as_deref().unwrap_or(""), &format!("{:?}", node.phase)[..1])
        };
        state.nodes.iter().map(describe).collect::<Vec<_>>().join(" ")
    }

    /// Completes what has begun.
    fn settle(state: &mut State) {
        state.nodes.retain(|node| node.phase <= Phase::Member);
        state.nodes.iter_mut().for_each(|node| node.phase = Phase::Member);
    }

    #[test]
    fn cores_leave_one_at_a_time_and_their_ids_are_never_used_again() {
        let mut state = State::default();
        assert_eq!(resize_cores(&mut state, 5, &[], &[], 0), "1J 2J 3J 4J 5J");
        assert_eq!(state.founders, 3);
        settle(&mut state);
        assert_eq!(resize_cores(&mut state, 3, &[], &[], 2), "1M 2M 3M 4M 5M", "a core that stays is down");
        assert_eq!(resize_cores(&mut state, 3, &[], &[], 0), "1M 2M 3M 4M 5L");
        assert_eq!(resize_cores(&mut state, 3, &[], &[], 0), "1M 2M 3M 4M 5L");
        assert_eq!(resize_cores(&mut state, 5, &[], &[], 2), "1M 2M 3M 4M 5L 6J", "growth doesn't wait");
    }

    #[test]
    fn founder_in_a_zone_that_does_not_exist_is_moved() {
        let mut state = State::default();
        resize_cores(&mut state, 3, &["a", "b", "typo"], &[], 0);
        relocate_founders(&mut state, &locations(3, &["a".into(), "b".into(), "c".into()], None), |node| node.id == 3);
        assert_eq!(resize_cores(&mut state, 3, &["a", "b", "c"], &[], 0), "1aJ 2bJ 3cJ");
        settle(&mut state);
        relocate_founders(&mut state, &locations(3, &["a".into()], None), |_| true);
        assert_eq!(resize_cores(&mut state, 3, &["a", "b", "c"], &[], 0), "1aM 2bM 3cM", "members keep their volumes");
    }

    #[test]
    fn core_that_never_joined_leaves_at_once() {
        let mut state = State::default();
        resize_cores(&mut state, 3, &[], &[], 0);
        settle(&mut state);
        resize_cores(&mut state, 5, &[], &[], 0);
        assert_eq!(resize_cores(&mut state, 3, &[], &[], 1), "1M 2M 3M 4L 5L");
    }

    #[test]
    fn replacement_joins_before_the_old_core_leaves() {
        let mut state = State::default();
        resize_cores(&mut state, 3, &["a"], &[], 0);
        settle(&mut state);
        assert_eq!(resize_cores(&mut state, 3, &["a", "b", "c"], &[1], 1), "1aM 2aM 3aM 4bJ 5cJ");
        settle(&mut state);
        assert_eq!(resize_cores(&mut state, 3, &["a", "b", "c"], &[1], 1), "1aL 2aM 3aM 4bM 5cM");
        settle(&mut state);
        assert_eq!(resize_cores(&mut state, 3, &["a", "b", "c"], &[1], 1), "2aM 3aL 4bM 5cM");
    }
}
