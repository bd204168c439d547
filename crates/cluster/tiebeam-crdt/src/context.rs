use std::collections::BTreeMap;

use tiebeam_wire::{Incarnation, NodeId};

use crate::ranges::Ranges;
use crate::replica::mix;
use crate::{Dot, ReplicaId};

/// Describes why a replica can't write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError {
    /// The replica was forgotten. Its writes would count as removed before anybody saw them.
    #[error("replica {replica} was forgotten and can't write any more")]
    Forgotten {
        /// The replica that tried to write.
        replica: ReplicaId,
    },
    /// The replica's counter has reached its maximum, which doesn't happen in normal operation.
    #[error("replica {replica} has used all its write numbers")]
    Exhausted {
        /// The replica that tried to write.
        replica: ReplicaId,
    },
}

/// A set of dots, stored as ranges for each replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DotSet(BTreeMap<ReplicaId, Ranges>);

impl DotSet {
    pub(crate) const EMPTY: Self = Self(BTreeMap::new());

    /// Adds one dot.
    pub fn insert(&mut self, dot: Dot) {
        self.insert_range(dot.replica, dot.counter, dot.counter);
    }

    pub(crate) fn insert_range(&mut self, replica: ReplicaId, first: u64, last: u64) {
        self.0.entry(replica).or_default().insert(first, last);
    }

    /// Adds the decoded ranges of a replica. Returns false if the replica is already present.
    pub(crate) fn insert_ranges(&mut self, replica: ReplicaId, ranges: Ranges) -> bool {
        !ranges.is_empty() && self.0.insert(replica, ranges).is_none()
    }

    fn union(&mut self, other: &Self) {
        for (replica, ranges) in &other.0 {
            self.0.entry(*replica).or_default().union(ranges);
        }
    }

    /// Returns whether the set contains `dot`.
    #[must_use]
    pub fn contains(&self, dot: &Dot) -> bool {
        self.0.get(&dot.replica).is_some_and(|ranges| ranges.contains(dot.counter))
    }

    /// Returns whether the set is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the dots as ranges `(replica, first, last)`, in order.
    pub fn ranges(&self) -> impl Iterator<Item = (ReplicaId, u64, u64)> + '_ {
        self.0.iter().flat_map(|(replica, ranges)| ranges.as_slice().iter().map(|(a, b)| (*replica, *a, *b)))
    }

    pub(crate) fn replicas(&self) -> impl Iterator<Item = (ReplicaId, &Ranges)> + '_ {
        self.0.iter().map(|(replica, ranges)| (*replica, ranges))
    }

    /// Returns the dots after `after` up to and including `upto`; `None` removes a bound.
    fn between(&self, after: Option<Dot>, upto: Option<Dot>) -> Self {
        let mut part = Self::default();
        for (replica, ranges) in &self.0 {
            if after.is_some_and(|dot| *replica < dot.replica) || upto.is_some_and(|dot| *replica > dot.replica) {
                continue;
            }
            let first = after.filter(|dot| dot.replica == *replica).map_or(1, |dot| dot.counter.saturating_add(1));
            let last = upto.filter(|dot| dot.replica == *replica).map_or(u64::MAX, |dot| dot.counter);
            part.insert_ranges(*replica, ranges.intersection(first, last));
        }
        part
    }
}

/// The causal context of a state: every dot that was seen, which means that its effect is included in the state.
///
/// If all writes of a replica have arrived, they are a single number, like in a version vector. Writes that arrived
/// early are stored as separate ranges until the gap is filled. All dots of a forgotten replica count as seen. For
/// that, each node needs one number: its highest forgotten incarnation, which includes all lower ones. So the context
/// grows by one number for each node that was ever forgotten, which is necessary to never restore its entries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CausalContext {
    dots: DotSet,
    forgotten: BTreeMap<NodeId, Incarnation>,
}

impl CausalContext {
    /// Creates a context from its parts. Returns `None` if it contains dots of a forgotten replica.
    pub(crate) fn from_parts(dots: DotSet, forgotten: BTreeMap<NodeId, Incarnation>) -> Option<Self> {
        let context = Self { dots, forgotten };
        let clean = context.dots.0.keys().all(|replica| !context.is_forgotten(*replica));
        clean.then_some(context)
    }

    /// Records that `dot` was seen.
    pub fn insert(&mut self, dot: Dot) {
        if !self.is_forgotten(dot.replica) {
            self.dots.insert(dot);
        }
    }

    /// Records that `last` and all earlier writes of its replica were seen.
    pub(crate) fn insert_up_to(&mut self, last: Dot) {
        if !self.is_forgotten(last.replica) {
            self.dots.insert_range(last.replica, 1, last.counter);
        }
    }

    /// Adds everything that `other` has seen.
    pub fn merge(&mut self, other: &Self) {
        for (node, incarnation) in &other.forgotten {
            self.forget(ReplicaId::new(*node, *incarnation));
        }
        self.dots.union(&other.dots);
        if !self.forgotten.is_empty() {
            let forgotten = &self.forgotten;
            self.dots.0.retain(|replica, _| !is_forgotten(forgotten, *replica));
        }
    }

    /// Forgets `replica` and all earlier incarnations of its node. All their writes count as seen.
    pub fn forget(&mut self, replica: ReplicaId) {
        let highest = self.forgotten.entry(replica.node).or_insert(replica.incarnation);
        *highest = replica.incarnation.max(*highest);
        let forgotten = &self.forgotten;
        self.dots.0.retain(|replica, _| !is_forgotten(forgotten, *replica));
    }

    /// Returns the dot for the next write of `replica`.
    ///
    /// # Errors
    /// [`WriteError`], which is permanent for this replica.
    pub fn next_dot(&self, replica: ReplicaId) -> Result<Dot, WriteError> {
        if self.is_forgotten(replica) {
            return Err(WriteError::Forgotten { replica });
        }
        // Continue after the last seen dot, and don't fill gaps: the missing dots were written and may still arrive.
        let counter = self.last(replica).checked_add(1).ok_or(WriteError::Exhausted { replica })?;
        Ok(Dot { replica, counter })
    }

    /// Returns whether `dot` was seen.
    #[must_use]
    pub fn contains(&self, dot: &Dot) -> bool {
        self.is_forgotten(dot.replica) || self.dots.contains(dot)
    }

    /// Returns whether everything that `other` has seen was seen here.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        let highest = |node| self.forgotten.get(node);
        other.forgotten.iter().all(|(node, incarnation)| highest(node).is_some_and(|mine| incarnation <= mine))
            && other.dots.0.iter().all(|(replica, ranges)| {
                self.is_forgotten(*replica) || self.dots.0.get(replica).is_some_and(|mine| mine.covers(ranges))
            })
    }

    /// Returns whether all of `dots` were seen.
    #[must_use]
    pub fn covers_dots(&self, dots: &DotSet) -> bool {
        dots.0.iter().all(|(replica, ranges)| {
            self.is_forgotten(*replica) || self.dots.0.get(replica).is_some_and(|mine| mine.covers(ranges))
        })
    }

    /// Returns whether `replica` or a later incarnation of its node was forgotten.
    #[must_use]
    pub fn is_forgotten(&self, replica: ReplicaId) -> bool {
        is_forgotten(&self.forgotten, replica)
    }

    /// Returns whether nothing was seen and no replica was forgotten.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.dots.is_empty() && self.forgotten.is_empty()
    }

    /// Returns the number of the latest seen write of `replica`, ignoring gaps; 0 if there is none.
    #[must_use]
    pub fn last(&self, replica: ReplicaId) -> u64 {
        self.dots.0.get(&replica).map_or(0, Ranges::last)
    }

    /// Returns the incarnations of `node` of which writes were seen and that aren't forgotten, in order.
    pub fn incarnations_of(&self, node: NodeId) -> impl Iterator<Item = Incarnation> + '_ {
        let all = ReplicaId::new(node, Incarnation(0))..=ReplicaId::new(node, Incarnation(u64::MAX));
        self.dots.0.range(all).map(|(replica, _)| replica.incarnation)
    }

    /// Returns the number up to which all writes of `replica` were seen; 0 if the first is missing.
    #[must_use]
    pub fn contiguous(&self, replica: ReplicaId) -> u64 {
        self.dots.0.get(&replica).map_or(0, Ranges::contiguous)
    }

    /// Returns the version vector: for each replica, the number up to which all its writes were seen.
    pub fn vector(&self) -> impl Iterator<Item = (ReplicaId, u64)> + '_ {
        self.dots.0.iter().map(|(replica, ranges)| (*replica, ranges.contiguous()))
    }

    /// Returns the highest forgotten incarnation of each node, in order.
    pub fn forgotten(&self) -> impl Iterator<Item = (NodeId, Incarnation)> + '_ {
        self.forgotten.iter().map(|(node, incarnation)| (*node, *incarnation))
    }

    /// Returns the seen dots of replicas that aren't forgotten.
    #[must_use]
    pub const fn dots(&self) -> &DotSet {
        &self.dots
    }

    /// Returns the part of the context with the dots after `after` up to and including `upto`, and with all forgotten
    /// nodes.
    pub(crate) fn between(&self, after: Option<Dot>, upto: Option<Dot>) -> Self {
        Self { dots: self.dots.between(after, upto), forgotten: self.forgotten.clone() }
    }

    /// Returns a 64-bit hash. Equal contexts have equal hashes on every node.
    pub(crate) fn hash(&self) -> u64 {
        let mut hash = 0;
        for (replica, first, last) in self.dots.ranges() {
            hash = mix(hash ^ Dot::new(replica, first).hash());
            hash = mix(hash ^ last);
        }
        for (node, incarnation) in &self.forgotten {
            hash = mix(hash ^ Dot::new(ReplicaId::new(*node, *incarnation), 0).hash());
        }
        hash
    }
}

fn is_forgotten(forgotten: &BTreeMap<NodeId, Incarnation>, replica: ReplicaId) -> bool {
    forgotten.get(&replica.node).is_some_and(|highest| replica.incarnation <= *highest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn dot(node: u64, incarnation: u64, counter: u64) -> Dot {
        Dot::new(ReplicaId::new(NodeId(node), Incarnation(incarnation)), counter)
    }

    fn context(dots: &[Dot]) -> CausalContext {
        let mut context = CausalContext::default();
        dots.iter().for_each(|dot| context.insert(*dot));
        context
    }

    #[test]
    fn ranges_merge_into_one_when_the_gap_closes() {
        let mut seen = context(&[dot(1, 1, 1), dot(1, 1, 3)]);
        assert_eq!(seen.vector().collect::<Vec<_>>(), [(dot(1, 1, 0).replica, 1)]);
        seen.insert(dot(1, 1, 2));
        assert_eq!(seen, context(&[dot(1, 1, 1), dot(1, 1, 2), dot(1, 1, 3)]));
        assert_eq!(seen.dots().ranges().count(), 1);
    }

    /// A number from the gap would identify two writes as soon as the missing one arrives.
    #[test]
    fn next_write_is_numbered_after_the_last_seen_not_into_a_gap() {
        let seen = context(&[dot(1, 1, 1), dot(1, 1, 5)]);
        assert_eq!(seen.next_dot(dot(1, 1, 0).replica), Ok(dot(1, 1, 6)));
    }

    #[test]
    fn forgetting_includes_earlier_incarnations_but_not_later_ones() {
        let mut seen = context(&[dot(1, 1, 1), dot(1, 2, 1), dot(1, 3, 1), dot(2, 1, 1)]);
        seen.forget(dot(1, 2, 0).replica);
        let left: Vec<ReplicaId> = seen.vector().map(|(replica, _)| replica).collect();
        assert_eq!(left, [dot(1, 3, 0).replica, dot(2, 1, 0).replica]);
        assert!(seen.contains(&dot(1, 1, 99)) && !seen.contains(&dot(1, 3, 2)));
        assert_eq!(seen.next_dot(dot(1, 2, 0).replica), Err(WriteError::Forgotten { replica: dot(1, 2, 0).replica }));
    }

    #[test]
    fn exhausted_counter_is_reported() {
        let seen = context(&[dot(1, 1, u64::MAX)]);
        assert!(matches!(seen.next_dot(dot(1, 1, 0).replica), Err(WriteError::Exhausted { .. })));
    }
}
