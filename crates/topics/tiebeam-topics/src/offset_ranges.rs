//! A set of offsets whose size grows with the number of its gaps, and not with that of its offsets.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::Offset;

/// The end of each range by its start. No range is empty, and no two touch. It is encoded as a list of ranges.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Vec<Range<Offset>>", into = "Vec<Range<Offset>>")]
pub(crate) struct OffsetRanges(BTreeMap<Offset, Offset>);

impl OffsetRanges {
    /// Returns the number of separate ranges.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the ranges in ascending order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Range<Offset>> {
        self.0.iter().map(|(start, end)| *start..*end)
    }

    /// Returns the offset after the highest one; 0 if there is none.
    pub(crate) fn end(&self) -> Offset {
        self.0.last_key_value().map_or(Offset::ZERO, |(_, end)| *end)
    }

    pub(crate) fn contains(&self, offset: Offset) -> bool {
        self.first_absent(offset) > offset
    }

    /// Returns the first offset at or after `from` that isn't in the set.
    pub(crate) fn first_absent(&self, from: Offset) -> Offset {
        self.0.range(..=from).next_back().map_or(from, |(_, end)| from.max(*end))
    }

    /// Returns how many of `offsets` aren't in the set.
    pub(crate) fn count_absent(&self, offsets: Range<Offset>) -> u64 {
        let overlap = |range: Range<Offset>| range.end.min(offsets.end).since(range.start.max(offsets.start));
        let present: u64 = self.iter().map(overlap).sum();
        offsets.end.since(offsets.start) - present
    }

    pub(crate) fn insert(&mut self, range: Range<Offset>) {
        if range.is_empty() {
            return;
        }

        let mut end = range.end;
        while let Some((&next_start, &next_end)) = self.0.range(range.start..=end).next() {
            self.0.remove(&next_start);
            end = end.max(next_end);
        }

        match self.0.range_mut(..range.start).next_back() {
            Some((_, earlier_end)) if *earlier_end >= range.start => *earlier_end = end.max(*earlier_end),
            _ => _ = self.0.insert(range.start, end),
        }
    }

    pub(crate) fn remove_before(&mut self, offset: Offset) {
        while let Some(first) = self.0.first_entry().filter(|first| *first.key() < offset) {
            let end = first.remove();
            if end > offset {
                self.0.insert(offset, end);
            }
        }
    }

    /// Keeps only the lowest `count` ranges.
    pub(crate) fn truncate(&mut self, count: usize) {
        while self.0.len() > count {
            self.0.pop_last();
        }
    }
}

impl Extend<Range<Offset>> for OffsetRanges {
    fn extend<I: IntoIterator<Item = Range<Offset>>>(&mut self, ranges: I) {
        for range in ranges {
            self.insert(range);
        }
    }
}

impl From<Range<Offset>> for OffsetRanges {
    fn from(range: Range<Offset>) -> Self {
        let mut set = Self::default();
        set.insert(range);
        set
    }
}

impl From<Vec<Range<Offset>>> for OffsetRanges {
    fn from(ranges: Vec<Range<Offset>>) -> Self {
        let mut set = Self::default();
        set.extend(ranges);
        set
    }
}

impl From<OffsetRanges> for Vec<Range<Offset>> {
    fn from(set: OffsetRanges) -> Self {
        set.iter().collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    fn at(offset: u64) -> Offset {
        Offset::ZERO.advance(offset)
    }

    proptest! {
        #[test]
        fn ranges_behave_as_a_set_of_offsets_and_never_touch(
            inserted in proptest::collection::vec((0..60_u64, 0..8_u64), 0..20),
            removed_before in 0..30_u64,
        ) {
            let mut ranges = OffsetRanges::default();
            let mut model = BTreeSet::new();
            for (start, length) in inserted {
                ranges.insert(at(start)..at(start + length));
                model.extend(start..start + length);
            }
            ranges.remove_before(at(removed_before));
            model.retain(|offset| *offset >= removed_before);

            for from in 0..70 {
                let absent: Vec<u64> = (from..70).filter(|offset| !model.contains(offset)).collect();
                prop_assert_eq!(ranges.first_absent(at(from)), at(absent[0]));
                prop_assert_eq!(ranges.count_absent(at(from)..at(70)), absent.len() as u64);
            }
            prop_assert_eq!(ranges.len(), model.iter().filter(|offset| !model.contains(&(*offset + 1))).count());
        }
    }
}
