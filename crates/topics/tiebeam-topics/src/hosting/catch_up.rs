//! Stores the batches that a replica copies from its leader before it installs a snapshot.
//!
//! The leader may have compacted a record away that deletes a key. A replica that was restored from an older copy of
//! its disk still has that key's value, and would keep it for ever. So compacted batches never follow a replica's own
//! segments: it first replaces these by copies, one by one.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use crate::Offset;
use crate::batch::StoredBatch;
use crate::segments::{Draft, Segments};

/// The answer of another replica.
#[derive(Debug)]
pub(super) struct Fetched {
    /// The offset before which the records are deleted, as far as the answer tells.
    pub(super) deleted_before: Offset,
    pub(super) batches: Vec<StoredBatch>,
}

/// The progress of one replica. It outlives an attempt, since that may end in the middle of a segment. All methods
/// block.
#[derive(Debug)]
pub(super) struct CatchUp {
    segments: Arc<Segments>,
    /// The offset before which all kept batches were copied since the replica was opened.
    copied_to: Offset,
    /// Whether the segments after that offset are being replaced.
    is_replacing: bool,
    draft: Option<Draft>,
}

impl CatchUp {
    pub(super) const fn new(segments: Arc<Segments>) -> Self {
        Self { segments, copied_to: Offset::ZERO, is_replacing: false, draft: None }
    }

    /// Stores an answer, and returns the offsets before `end` that are to be fetched next.
    pub(super) fn store(&mut self, fetched: Fetched, end: Offset) -> io::Result<Range<Offset>> {
        let Fetched { deleted_before, batches } = fetched;
        // The disk may have no room for the new records beside the deleted ones.
        if deleted_before > self.segments.deleted_before() {
            self.segments.remove_before(deleted_before)?;
        }

        let start = self.segments.deleted_before();
        self.copied_to = self.copied_to.max(start);
        self.draft.take_if(|draft| draft.end() < start);

        let has_own = self.copied_to < self.segments.end();
        if self.is_replacing {
            self.replace(batches)?;
        } else if has_own && batches.iter().any(StoredBatch::is_compacted) {
            tracing::debug!(dir = ?self.segments.dir(), "leader's batches are compacted, replacing the own segments");
            self.is_replacing = true;
        } else {
            let appended = self.segments.append(&batches);
            if !has_own {
                self.copied_to = self.copied_to.max(self.segments.end());
            }
            appended?;
        }

        match self.segments.end_after(self.copied_to).filter(|_| self.is_replacing) {
            Some(until) => Ok(self.next()..until),
            None => {
                self.stop_replacing();
                Ok(self.segments.end().max(start)..end)
            }
        }
    }

    /// Replaces the own segments if they aren't compacted up to the snapshot's compaction point. They may have records
    /// of aborted transactions that the snapshot has forgotten.
    pub(super) fn replace_if_outdated(&mut self, start: Offset, compaction_point: Offset) {
        self.is_replacing |= self.segments.first_outdated(self.copied_to.max(start), compaction_point).is_some();
    }

    /// Drops the copy of a segment that isn't complete.
    pub(super) fn stop_replacing(&mut self) {
        self.is_replacing = false;
        self.draft = None;
    }

    fn next(&self) -> Offset {
        self.draft.as_ref().map_or(self.copied_to, Draft::end)
    }

    /// Adds `batches` to the copy of the first own segment, and replaces that once the copy is complete.
    fn replace(&mut self, batches: Vec<StoredBatch>) -> io::Result<()> {
        let Some(until) = self.segments.end_after(self.copied_to) else { return Ok(()) };
        for batch in batches {
            // An attempt that has ended may still deliver other offsets.
            if (batch.base..batch.end()).contains(&self.next()) {
                let begin = || Draft::begin(Arc::clone(&self.segments), batch.base, Offset::ZERO);
                let mut draft = self.draft.take().map_or_else(begin, Ok)?;
                draft.push(batch)?;
                self.draft = Some(draft);
            }
        }
        if let Some(draft) = self.draft.take_if(|draft| draft.end() >= until) {
            let end = draft.end();
            draft.commit()?;
            self.copied_to = end;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_storage::fault::MemDisk;
    use tiebeam_wire::GroupId;

    use super::*;
    use crate::batch::{BatchBuilder, Record};
    use crate::settings::SharedSettings;

    fn at(offset: u64) -> Offset {
        Offset::ZERO.advance(offset)
    }

    /// Returns a replica with one record, in a segment that is compacted up to `compacted_to`.
    fn replica(compacted_to: u64) -> CatchUp {
        let segments = Segments::open(Arc::new(MemDisk::new()), "/t/0".into(), GroupId(7), SharedSettings::default());
        let segments = Arc::new(segments.unwrap());
        let mut builder = BatchBuilder::default();
        builder.push(&Record::new(vec![1_u8])).unwrap();
        let batch = StoredBatch { base: at(0), bytes: builder.build(None).unwrap().bytes().clone() };
        segments.append(std::slice::from_ref(&batch)).unwrap();
        let mut draft = Draft::begin(Arc::clone(&segments), at(0), at(compacted_to)).unwrap();
        draft.push(batch).unwrap();
        draft.commit().unwrap();
        CatchUp::new(segments)
    }

    fn store(replica: &mut CatchUp, batches: Vec<StoredBatch>) -> Range<Offset> {
        replica.store(Fetched { deleted_before: at(0), batches }, at(5)).unwrap()
    }

    #[test]
    fn segment_behind_the_compaction_point_is_replaced_once() {
        let mut replica = replica(0);
        replica.replace_if_outdated(at(0), at(1));
        assert_eq!(store(&mut replica, Vec::new()), at(0)..at(1));
        let emptied = StoredBatch::empty(at(0)..at(1)).unwrap();
        assert_eq!(store(&mut replica, vec![emptied.clone()]), at(1)..at(5));
        assert_eq!(replica.segments.read(at(0), 1_000).unwrap(), [emptied]);

        replica.replace_if_outdated(at(0), at(1));
        assert_eq!(store(&mut replica, Vec::new()), at(1)..at(5));
    }

    #[test]
    fn segment_that_is_compacted_far_enough_or_deleted_is_not_fetched() {
        for (compacted_to, start, point) in [(1, 0, 1), (0, 0, 0), (0, 1, 2)] {
            let mut replica = replica(compacted_to);
            replica.replace_if_outdated(at(start), at(point));
            assert_eq!(store(&mut replica, Vec::new()), at(1)..at(5));
        }
    }
}
