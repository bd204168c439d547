//! Which records of a partition a worker has finished, and which it reads next.

use std::ops::Range;

use crate::Offset;
use crate::offset_ranges::OffsetRanges;
use crate::partition::DONE_RANGES_MAX;

/// The number of separate ranges of done records at which no newer records are read. The rest of the partition's limit
/// is left for the records that are read already.
const RANGES_MAX: usize = 100_000;

const _: () = assert!(2 * RANGES_MAX <= DONE_RANGES_MAX);

/// The progress of a worker. Offsets without a record count as done.
#[derive(Debug)]
pub(super) struct Progress {
    done: OffsetRanges,
    /// The part of `done` beyond the first open record that no commit has taken yet.
    uncommitted: OffsetRanges,
    /// Each record before this offset is done, is in the window, or is deferred.
    cursor: Offset,
    /// Grows whenever records are finished.
    revision: u64,
}

impl Progress {
    /// Begins with all records before `start` done.
    pub(super) fn new(start: Offset) -> Self {
        Self { done: (Offset::ZERO..start).into(), uncommitted: OffsetRanges::default(), cursor: start, revision: 0 }
    }

    /// Returns the offset before which all records are done.
    pub(super) fn first_open(&self) -> Offset {
        self.done.first_absent(Offset::ZERO)
    }

    pub(super) fn next_read(&self) -> Offset {
        self.done.first_absent(self.cursor)
    }

    pub(super) fn is_done(&self, offset: Offset) -> bool {
        self.done.contains(offset)
    }

    pub(super) const fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns whether the partition can keep the outcomes of the next records. Older ones close gaps, so they always
    /// may be read.
    pub(super) fn has_room(&self) -> bool {
        self.done.len() < RANGES_MAX || self.next_read() < self.done.end()
    }

    /// Notes that the next record that was read is at `offset`.
    pub(super) fn pass(&mut self, offset: Offset) {
        assert!(offset >= self.cursor, "record {offset} was read before {}", self.cursor);
        self.skip_to(offset);
        self.cursor = offset.advance(1);
    }

    /// Notes that there is no further record before `offset`.
    pub(super) fn skip_to(&mut self, offset: Offset) {
        if offset > self.cursor {
            self.finish(self.cursor..offset);
            self.cursor = offset;
        }
    }

    /// Lets the open records from `offset` on be read again.
    pub(super) fn rewind(&mut self, offset: Offset) {
        self.cursor = self.cursor.min(offset);
    }

    pub(super) fn finish(&mut self, offsets: Range<Offset>) {
        if self.done.first_absent(offsets.start) >= offsets.end {
            return;
        }
        self.done.insert(offsets.clone());
        self.revision += 1;

        let first_open = self.first_open();
        if offsets.start > first_open {
            self.uncommitted.insert(offsets);
        } else {
            self.uncommitted.remove_before(first_open);
        }
    }

    /// Adds records that the partition knows to be done.
    pub(super) fn add_committed(&mut self, done: &OffsetRanges) {
        self.done.extend(done.iter());
        self.uncommitted.remove_before(self.first_open());
    }

    /// Returns whether records beyond the first open one were finished since [`Progress::take_uncommitted`].
    pub(super) fn has_uncommitted(&self) -> bool {
        !self.uncommitted.is_empty()
    }

    pub(super) fn take_uncommitted(&mut self) -> OffsetRanges {
        std::mem::take(&mut self.uncommitted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(offset: u64) -> Offset {
        Offset::ZERO.advance(offset)
    }

    #[test]
    fn each_record_beyond_the_first_open_one_is_committed_once() {
        let mut progress = Progress::new(at(5));
        for offset in [5, 7, 9] {
            progress.finish(at(offset)..at(offset + 1));
        }
        progress.finish(at(6)..at(7));
        assert_eq!((progress.first_open(), progress.take_uncommitted()), (at(8), (at(9)..at(10)).into()));

        progress.finish(at(9)..at(10));
        assert!(!progress.has_uncommitted());
    }

    /// Fails if a member could never close the gaps that the one before it has left.
    #[test]
    fn at_the_limit_of_ranges_only_older_records_are_read() {
        let odd: Vec<_> = (0..RANGES_MAX as u64).map(|number| at(2 * number + 1)..at(2 * number + 2)).collect();
        let mut progress = Progress::new(at(0));
        progress.add_committed(&odd.into());

        let mut read = 0;
        while progress.has_room() {
            progress.pass(progress.next_read());
            read += 1;
        }
        assert_eq!(read, RANGES_MAX);
    }
}
