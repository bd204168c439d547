//! One compaction of a replica's segments: finds the last record of each key, then writes the segments without the
//! earlier ones. Small segments are joined.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use tiebeam_log::Group;
use tiebeam_world::blocking_io;

use super::{BYTES_AT_ONCE, Compacted, KEYS_PER_RUN_MAX, LastWrites, is_tombstone};
use crate::Offset;
use crate::batch::{Record, RecordBatch, StoredBatch};
use crate::fetch::{decode, find_aborted, hide};
use crate::partition::Partition;
use crate::segments::{Draft, Segments};

pub(super) struct Rewrite {
    group: Group<Partition>,
    segments: Arc<Segments>,
    segment_bytes_max: u64,
    /// Records without a value before this offset are deleted.
    tombstones_expired: Offset,
    last: LastWrites,
    /// The next offset to read.
    next: Offset,
    draft: Option<Draft>,
    outcome: Outcome,
}

#[derive(Default)]
pub(super) struct Outcome {
    pub(super) compacted: Compacted,
    /// The offset before which each key has one record.
    pub(super) end: Offset,
    /// The number of records without a value that remain before it.
    pub(super) tombstones: u64,
}

impl Rewrite {
    pub(super) fn new(
        group: Group<Partition>,
        segments: Arc<Segments>,
        segment_bytes_max: u64,
        tombstones_expired: Offset,
    ) -> Self {
        Self {
            group,
            segments,
            segment_bytes_max,
            tombstones_expired,
            last: LastWrites::default(),
            next: Offset::ZERO,
            draft: None,
            outcome: Outcome::default(),
        }
    }

    /// Deletes the records from `start` up to `last`, without it, that those at the offsets `dirty` replace.
    pub(super) async fn run(mut self, start: Offset, dirty: Range<Offset>, last: Offset) -> io::Result<Outcome> {
        self.segments = {
            let segments = Arc::clone(&self.segments);
            blocking_io(move || segments.seal().map(|()| segments)).await?
        };
        // Later segments may still grow.
        let sealed = self.segments.consecutive_from(start);

        self.next = dirty.start;
        while self.next < dirty.end && self.last.0.len() < KEYS_PER_RUN_MAX {
            self = self.step(move |rewrite| rewrite.track_keys(dirty.end)).await?;
        }

        self.outcome.end = self.next.min(last);
        let end = self.outcome.end;
        for segment in sealed.into_iter().take_while(|segment| segment.offsets.start < end) {
            if self.draft.as_ref().is_some_and(|draft| draft.bytes() + segment.bytes > self.segment_bytes_max) {
                self = self.step(Self::commit).await?;
            }
            self.next = segment.offsets.start;
            while self.next < segment.offsets.end {
                self = self.step(move |rewrite| rewrite.copy(start)).await?;
            }
        }

        Ok(self.step(Self::commit).await?.outcome)
    }

    async fn step(mut self, work: impl FnOnce(&mut Self) -> io::Result<()> + Send + 'static) -> io::Result<Self> {
        blocking_io(move || work(&mut self).map(|()| self)).await
    }

    /// Notes the keys of the next records before `end`.
    fn track_keys(&mut self, end: Offset) -> io::Result<()> {
        let mut batches = self.read()?;
        hide(&self.group, &mut batches);
        for batch in batches.into_iter().take_while(|batch| batch.base < end) {
            self.next = batch.end().min(end);
            self.decode(batch)?
                .records()
                .filter(|record| record.offset < end)
                .for_each(|record| self.last.track(&record));
        }
        Ok(())
    }

    /// Copies what remains of the next batches to the draft. Records before `start` were deleted.
    fn copy(&mut self, start: Offset) -> io::Result<()> {
        let mut draft = match self.draft.take() {
            Some(draft) => draft,
            None => Draft::begin(Arc::clone(&self.segments), self.next, self.outcome.end)?,
        };

        let batches = self.read()?;
        for (is_aborted, stored) in find_aborted(&self.group, &batches).into_iter().zip(batches) {
            self.next = stored.end();
            if stored.base >= self.outcome.end {
                draft.push(stored)?;
                continue;
            }

            let batch = self.decode(stored.clone())?;
            let rest = batch.filter_if_changed(|record| {
                if record.offset < start || is_aborted {
                    false
                } else if stored.is_control() {
                    self.marker_stays(record)
                } else {
                    self.stays(record)
                }
            });

            let rest = rest.as_ref().unwrap_or(&batch);
            self.outcome.compacted.records += u64::from(batch.records_count());
            self.outcome.compacted.removed += u64::from(batch.records_count() - rest.records_count());
            draft.push(StoredBatch { bytes: rest.bytes().clone(), ..stored })?;
        }

        self.draft = Some(draft);
        Ok(())
    }

    fn stays(&mut self, record: &Record) -> bool {
        let is_expired = is_tombstone(record) && record.offset < self.tombstones_expired;
        let stays = record.offset >= self.outcome.end || !(is_expired || self.last.is_replaced(record));
        self.outcome.tombstones += u64::from(stays && is_tombstone(record));
        stays
    }

    /// A marker lasts as long as a record without a value: a reader that has got aborted records from another replica
    /// still needs it.
    fn marker_stays(&mut self, marker: &Record) -> bool {
        let stays = marker.offset >= self.tombstones_expired;
        self.outcome.tombstones += u64::from(stays);
        stays
    }

    fn commit(&mut self) -> io::Result<()> {
        self.draft.take().map_or(Ok(()), Draft::commit)
    }

    fn read(&self) -> io::Result<Vec<StoredBatch>> {
        self.segments.read(self.next, BYTES_AT_ONCE).map_err(io::Error::other)
    }

    fn decode(&self, batch: StoredBatch) -> io::Result<RecordBatch> {
        decode(&self.group, batch).map_err(io::Error::other)
    }
}
