//! Checks that a link repeats a confirmed record only because of a fault.

use std::collections::BTreeMap;
use std::ops::Range;

use super::ledger::{Item, Location, Time};
use crate::simulation::SECOND;

/// How long a fault excuses repetitions after its end, in nanoseconds. A member may handle records for that long before
/// it learns that it has lost its partitions.
const AFTERMATH_NANOS: u64 = 3 * SECOND;

/// A link has done its work twice, and only orderly steps lay between.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("item {} at {source_location} was confirmed at {first} and again at {second}, without a fault", item.number)]
pub(super) struct Repetition {
    item: Item,
    source_location: Location,
    first: Time,
    second: Time,
}

/// The records that links have finished, and the periods in which they may have forgotten that.
#[derive(Debug, Default)]
pub(super) struct Confirmations {
    /// The time of each record's latest confirmation. The item is part of the key, since a restore reuses offsets.
    latest: BTreeMap<(Location, Item), Time>,
    /// The time at which a record has become a dead letter.
    refused: BTreeMap<(Location, Item), Time>,
    faults: Vec<Range<Time>>,
}

impl Confirmations {
    pub(super) fn begin_fault(&mut self, now: Time) {
        self.faults.push(now..Time(u64::MAX));
    }

    pub(super) fn end_fault(&mut self, now: Time) {
        if let Some(fault) = self.faults.last_mut() {
            fault.end = Time(now.0 + AFTERMATH_NANOS);
        }
    }

    /// Records that a link makes a dead letter. After a fault, both the letter and the record itself may come again.
    pub(super) fn refuse(&mut self, now: Time, item: Item, source_location: Location) {
        self.refused.insert((source_location, item), now);
    }

    /// Records that a link has finished the record at `source_location`. The time `at` may lie in the past.
    pub(super) fn confirm(&mut self, at: Time, item: Item, source_location: Location) -> Result<(), Repetition> {
        let Some(other) = self.latest.insert((source_location, item), at) else { return Ok(()) };
        let first = other.min(at);
        let second = other.max(at);

        let since = self.refused.remove(&(source_location, item)).unwrap_or(first);
        let is_excused = self.faults.iter().any(|fault| fault.start <= second && since < fault.end);
        if is_excused { Ok(()) } else { Err(Repetition { item, source_location, first, second }) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ITEM: Item = Item { number: 1 };
    const LOCATION: Location = Location { topic: 0, partition: 0, offset: 5 };

    /// Returns whether a record may be confirmed in both seconds, with a fault from second 10 to second 12.
    fn may_repeat(first: u64, second: u64) -> bool {
        let mut confirmations = Confirmations::default();
        confirmations.begin_fault(Time(10 * SECOND));
        confirmations.end_fault(Time(12 * SECOND));

        confirmations.confirm(Time(first * SECOND), ITEM, LOCATION).unwrap();
        confirmations.confirm(Time(second * SECOND), ITEM, LOCATION).is_ok()
    }

    #[test]
    fn fault_excuses_only_the_repetitions_that_it_can_have_caused() {
        assert!(may_repeat(1, 30));
        assert!(may_repeat(14, 30));
        assert!(!may_repeat(1, 9));
        assert!(!may_repeat(15, 30));
    }

    #[test]
    fn fault_after_a_refusal_excuses_one_repetition() {
        let mut confirmations = Confirmations::default();
        confirmations.refuse(Time(0), ITEM, LOCATION);
        confirmations.begin_fault(Time(1));
        confirmations.end_fault(Time(2));

        let confirmed = [10, 11, 12].map(|second| confirmations.confirm(Time(second * SECOND), ITEM, LOCATION).is_ok());
        assert_eq!(confirmed, [true, true, false]);
    }

    #[test]
    fn another_copy_of_an_item_is_no_repetition() {
        let mut confirmations = Confirmations::default();
        confirmations.confirm(Time(1), ITEM, LOCATION).unwrap();
        assert_eq!(confirmations.confirm(Time(2), ITEM, Location { offset: 6, ..LOCATION }), Ok(()));
    }
}
