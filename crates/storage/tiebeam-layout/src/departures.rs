//! Gives a node that goes down while it is leaving time to come back. It may have the only replica of a group.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tiebeam_wire::{Instant, NodeId};

/// How long such a node has for a restart. One that was down before it was to leave gets no time.
const RETURN_TIME_MAX: Duration = Duration::from_secs(60);

/// When each leaving node was last known to be up.
#[derive(Debug, Default)]
pub(crate) struct Departures(Option<BTreeMap<NodeId, Instant>>);

impl Departures {
    /// Records which of the `leaving` nodes are `up`. At the first call all count as up, since their past is unknown.
    pub(crate) fn observe(&mut self, leaving: &BTreeSet<NodeId>, up: &BTreeSet<NodeId>, now: Instant) {
        let is_first = self.0.is_none();
        let seen = self.0.get_or_insert_default();
        seen.extend(leaving.iter().filter(|node| is_first || up.contains(node)).map(|node| (*node, now)));
        seen.retain(|_, seen| now.since(*seen) < RETURN_TIME_MAX);
    }

    pub(crate) fn may_return(&self, node: NodeId) -> bool {
        self.0.as_ref().is_none_or(|seen| seen.contains_key(&node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_was_up_while_it_left_is_awaited_and_only_for_a_while() {
        let mut departures = Departures::default();
        let start = tiebeam_world::now();
        let mut observe = |seconds, leaving: &[u64], up: &[u64]| {
            let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId).collect();
            departures.observe(&nodes(leaving), &nodes(up), start + Duration::from_secs(seconds));
            [1, 2, 3].map(|id| departures.may_return(NodeId(id)))
        };
        assert_eq!(observe(0, &[1], &[]), [true, false, false]);
        assert_eq!(observe(30, &[1, 2, 3], &[2]), [true, true, false]);
        assert_eq!(observe(60, &[1, 2, 3], &[]), [false, true, false]);
        assert_eq!(observe(90, &[1, 2, 3], &[]), [false, false, false]);
    }
}
