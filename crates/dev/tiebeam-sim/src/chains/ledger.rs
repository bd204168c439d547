//! Follows each item, and decides whether it is accounted for.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::link::topic_name;

/// What passes through a chain. Its JSON is the value of records and the payload of signals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Item {
    pub(super) number: usize,
}

/// The true time in nanoseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Time(pub(super) u64);

/// The location of a record in a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Location {
    pub(super) topic: usize,
    pub(super) partition: u32,
    pub(super) offset: u64,
}

/// What has become of an item.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    /// Its publication wasn't acknowledged, so nothing was promised.
    NotAccepted,
    Delivered,
    ReportedLost,
    GivenUp,
    /// It is still under way, or has vanished.
    Missing,
}

/// All items of a run. Its text has the number of items of each fate.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    entries: BTreeMap<Item, Entry>,
    /// The locations that events have reported as lost.
    reported: BTreeSet<Location>,
    /// The first item that has broken a rule.
    pub(super) culprit: Option<Item>,
}

#[derive(Debug, Default)]
struct Entry {
    accepted_at: Option<Time>,
    /// When it first reached the service, as far as the cluster can know.
    delivered_at: Option<Time>,
    locations: BTreeSet<Location>,
    is_reported: bool,
    is_given_up: bool,
    trail: Vec<(Time, String)>,
}

impl Entry {
    fn furthest_topic(&self) -> Option<usize> {
        self.locations.iter().map(|location| location.topic).max()
    }
}

impl Ledger {
    /// Returns a new item.
    pub(super) fn offer(&mut self) -> Item {
        let item = Item { number: self.entries.len() };
        self.entries.insert(item, Entry::default());
        item
    }

    pub(super) fn offered(&self) -> Vec<Item> {
        self.entries.keys().copied().collect()
    }

    pub(super) fn was_offered(&self, item: Item) -> bool {
        self.entries.contains_key(&item)
    }

    /// Adds a line to the item's trail.
    pub(super) fn note(&mut self, now: Time, item: Item, text: String) {
        if let Some(entry) = self.entries.get_mut(&item) {
            entry.trail.push((now, text));
        }
    }

    /// Records that the publication of an item was acknowledged.
    pub(super) fn accept(&mut self, now: Time, item: Item, location: Location) {
        self.entries.entry(item).or_default().accepted_at = Some(now);
        self.locate(now, item, location);
    }

    /// Records where an item is stored.
    pub(super) fn locate(&mut self, now: Time, item: Item, location: Location) {
        let entry = self.entries.entry(item).or_default();
        if entry.locations.insert(location) {
            entry.is_reported |= self.reported.contains(&location);
            entry.trail.push((now, format!("is at {location}")));
        }
    }

    /// Records that an item has reached the service.
    pub(super) fn deliver(&mut self, now: Time, item: Item) {
        self.entries.entry(item).or_default().delivered_at.get_or_insert(now);
    }

    /// Expects those items again that have reached the service only after the state from which the cluster continues.
    pub(super) fn forget_deliveries(&mut self, since: Time) {
        for entry in self.entries.values_mut() {
            entry.delivered_at.take_if(|at| *at >= since);
        }
    }

    /// Records that an event names `location` as lost.
    pub(super) fn report_lost(&mut self, location: Location) {
        self.reported.insert(location);
        for entry in self.entries.values_mut() {
            entry.is_reported |= entry.locations.contains(&location);
        }
    }

    pub(super) fn is_reported(&self, location: Location) -> bool {
        self.reported.contains(&location)
    }

    /// Gives up the items that were accepted in a period whose writes the operator has discarded.
    pub(super) fn roll_back(&mut self, period: Range<Time>) {
        for entry in self.entries.values_mut() {
            entry.is_given_up |= entry.accepted_at.is_some_and(|at| period.contains(&at));
        }
    }

    /// Gives up the items that were last seen in a deleted topic, except `saved`, and those that still await an answer.
    /// The topic's offsets are used again, so what is known about them no longer counts.
    pub(super) fn delete_topic(&mut self, topic: usize, saved: &BTreeSet<Item>) {
        self.reported.retain(|location| location.topic != topic);
        for (item, entry) in &mut self.entries {
            let is_deleted = entry.furthest_topic() == Some(topic) && !saved.contains(item);
            entry.is_given_up |= is_deleted || entry.accepted_at.is_none();
            entry.locations.retain(|location| location.topic != topic);
        }
    }

    /// Returns the accepted items that nothing accounts for.
    pub(super) fn missing(&self) -> Vec<Item> {
        self.items(Fate::Missing).collect()
    }

    /// Returns the missing items that were seen neither in `topic` nor in a later one.
    pub(super) fn missing_before(&self, topic: usize) -> Vec<Item> {
        self.items(Fate::Missing)
            .filter(|item| self.entries[item].furthest_topic().is_none_or(|furthest| furthest < topic))
            .collect()
    }

    /// Returns the items whose records may be gone, whether or not they were delivered.
    pub(super) fn excused(&self) -> Vec<Item> {
        let excused = self.entries.iter().filter(|(_, entry)| entry.is_reported || entry.is_given_up);
        excused.map(|(item, _)| *item).collect()
    }

    pub(super) fn trail(&self, item: Item) -> &[(Time, String)] {
        &self.entries[&item].trail
    }

    fn items(&self, fate: Fate) -> impl Iterator<Item = Item> {
        self.entries.keys().copied().filter(move |item| self.fate(*item) == fate)
    }

    fn fate(&self, item: Item) -> Fate {
        match self.entries[&item] {
            Entry { accepted_at: None, .. } => Fate::NotAccepted,
            Entry { delivered_at: Some(_), .. } => Fate::Delivered,
            Entry { is_reported: true, .. } => Fate::ReportedLost,
            Entry { is_given_up: true, .. } => Fate::GivenUp,
            _ => Fate::Missing,
        }
    }
}

impl fmt::Display for Ledger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = |fate| self.items(fate).count();
        write!(f, "{} delivered, {} reported as lost, ", count(Fate::Delivered), count(Fate::ReportedLost))?;
        write!(f, "{} given up, {} not accepted", count(Fate::GivenUp), count(Fate::NotAccepted))
    }
}

impl fmt::Display for Time {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = self.0 / 1_000_000;
        f.pad(&format!("{}.{:03} s", ms / 1_000, ms % 1_000))
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "offset {} of {}/{}", self.offset, topic_name(self.topic), self.partition)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(topic: usize, offset: u64) -> Location {
        Location { topic, partition: 0, offset }
    }

    /// Accepts an item whose time and offset in the first topic are both `number`.
    fn accept(ledger: &mut Ledger, number: u64) -> Item {
        let item = ledger.offer();
        ledger.accept(Time(number), item, at(0, number));
        item
    }

    #[test]
    fn accepted_item_is_missing_unless_the_cluster_knows_of_its_delivery() {
        let mut ledger = Ledger::default();
        ledger.offer();
        let item = accept(&mut ledger, 0);
        assert_eq!(ledger.missing(), [item]);
        ledger.deliver(Time(5), item);
        ledger.forget_deliveries(Time(6));
        assert_eq!(ledger.to_string(), "1 delivered, 0 reported as lost, 0 given up, 1 not accepted");
        ledger.forget_deliveries(Time(5));
        assert_eq!(ledger.missing(), [item]);
    }

    #[test]
    fn report_accounts_only_for_its_topic_partition_and_offset() {
        let mut ledger = Ledger::default();
        let item = accept(&mut ledger, 5);
        for other in [at(0, 4), at(0, 6), at(1, 5), Location { partition: 1, ..at(0, 5) }] {
            ledger.report_lost(other);
        }
        assert_eq!(ledger.fate(item), Fate::Missing);
        ledger.report_lost(at(0, 5));
        assert_eq!(ledger.fate(item), Fate::ReportedLost);
    }

    #[test]
    fn report_may_precede_the_acknowledgement_but_not_the_topic() {
        let mut ledger = Ledger::default();
        ledger.report_lost(at(0, 0));
        let old = accept(&mut ledger, 0);
        ledger.delete_topic(0, &[].into());
        let new = accept(&mut ledger, 0);
        assert_eq!([old, new].map(|item| ledger.fate(item)), [Fate::ReportedLost, Fate::Missing]);
    }

    #[test]
    fn rollback_gives_up_neither_earlier_nor_later_items() {
        let mut ledger = Ledger::default();
        let [before, _, after] = [1, 2, 3].map(|number| accept(&mut ledger, number));
        ledger.roll_back(Time(2)..Time(3));
        assert_eq!(ledger.missing(), [before, after]);
    }

    #[test]
    fn deleted_topic_does_not_excuse_an_item_that_never_reached_it() {
        let mut ledger = Ledger::default();
        let [arrived, upstream] = [0, 1].map(|number| accept(&mut ledger, number));
        ledger.locate(Time(2), arrived, at(1, 0));
        assert_eq!(ledger.missing_before(1), [upstream]);
        ledger.delete_topic(1, &[].into());
        assert_eq!(ledger.missing(), [upstream]);
    }

    #[test]
    fn deleted_topic_gives_up_neither_what_has_passed_it_nor_what_a_backup_has() {
        let mut ledger = Ledger::default();
        let [passed, saved, _] = [0, 1, 2].map(|number| accept(&mut ledger, number));
        ledger.locate(Time(3), passed, at(1, 0));
        ledger.delete_topic(0, &[saved].into());
        assert_eq!(ledger.missing(), [passed, saved]);
    }
}
