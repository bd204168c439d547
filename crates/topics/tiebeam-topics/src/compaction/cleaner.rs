//! Decides when the segments of a replica are compacted, as Kafka's log cleaner does.

use std::io;
use std::ops::Range;
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_log::Group;
use tiebeam_world::blocking_io;

use super::rewrite::Rewrite;
use super::{Bounds, Compacted, NEW_RECORDS_MIN, Tombstones};
use crate::Offset;
use crate::batch::RecordBatch;
use crate::fetch::read_batches;
use crate::partition::Partition;
use crate::segments::segment_bytes_max;
use crate::settings::TopicSettings;

/// About how many bytes are read at a time in the search for the first record that is too young.
const SEARCH_BYTES: usize = 64 * 1024;

/// Compacts the segments of one replica. They record how far they are compacted; the times of waiting begin again when
/// the node restarts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cleaner {
    tombstones: Tombstones,
    /// Whether the last run is known to have left no record without a value.
    has_no_tombstones: bool,
    /// When records were first seen that can be compacted.
    dirty_since_ms: Option<i64>,
    /// The offset before which the last run has compared the keys.
    keys_end: Offset,
    ages: Ages,
}

/// Knows records to be old enough for their compaction, whatever their timestamps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Ages {
    lag_min: Duration,
    /// The records before this offset are at least as old as `lag_min`.
    old_end: Offset,
    /// The end of the partition at an earlier time, and that time.
    seen: Option<(Offset, i64)>,
}

impl Ages {
    /// Notes the `end` of the partition, and returns the offset before which all records are known to be old enough.
    fn advance(&mut self, end: Offset, lag_min: Duration, now_ms: i64) -> Offset {
        if std::mem::replace(&mut self.lag_min, lag_min) < lag_min {
            self.old_end = Offset::ZERO;
        }
        let waited = self.seen.take_if(|(_, since_ms)| now_ms.saturating_sub(*since_ms) > millis(lag_min));
        self.old_end = self.old_end.max(waited.map_or(Offset::ZERO, |(end, _)| end));
        self.seen.get_or_insert((end, now_ms));
        self.old_end
    }
}

/// The records that wait for their first compaction.
struct Dirty {
    records: u64,
    bytes: u64,
    /// Their share of the replica's bytes.
    ratio: f64,
    waited: Duration,
}

impl Dirty {
    /// Kafka compacts only segments that are full or old. Here enough records count as well.
    fn is_due(&self, settings: &TopicSettings) -> bool {
        let is_worth_a_run = self.records >= NEW_RECORDS_MIN
            || self.bytes >= segment_bytes_max(settings)
            || self.waited >= settings.segment_age_max;
        (is_worth_a_run && self.ratio >= settings.dirty_ratio_min)
            || settings.compaction_lag_max.is_some_and(|lag_max| self.waited + settings.compaction_lag_min >= lag_max)
    }
}

impl Cleaner {
    /// Returns whether records without a value may be old enough to be deleted, so that [`Bounds::replicated`] counts.
    #[must_use]
    pub fn has_old_tombstones(&self, settings: &TopicSettings, now_ms: i64) -> bool {
        self.tombstones.are_old(millis(settings.tombstone_retention), now_ms)
    }

    /// Compacts this node's replica of `group` if `settings` ask for it at `now_ms`. Dropping the future stops after a
    /// segment or before.
    ///
    /// # Errors
    /// If the segments can't be read or written. Those that were replaced until then stay.
    pub fn run_if_due<'a>(
        &'a mut self,
        group: &'a Group<Partition>,
        settings: &'a TopicSettings,
        bounds: Bounds,
        now_ms: i64,
    ) -> BoxFuture<'a, io::Result<Option<Compacted>>> {
        Box::pin(async move {
            let Some((segments, moved)) = group.read(Partition::segments) else { return Ok(None) };
            let clean = segments.compacted_to(moved.start);

            // The records of an open transaction replace none, and may be aborted yet.
            let end = group.read(Partition::stable_end);
            let old = clean.max(self.ages.advance(end, settings.compaction_lag_min, now_ms));
            let keys_end = old_end(group, old..end.min(bounds.end), settings, now_ms).await?;
            self.ages.old_end = self.ages.old_end.max(keys_end);

            let last = Offset::ZERO.advance(end.get().saturating_sub(1));
            // The last record never becomes clean, but it replaces an earlier one once.
            let records = keys_end.min(last).since(clean).max(u64::from(keys_end > clean.max(self.keys_end)));

            if clean > moved.start && !self.has_no_tombstones {
                self.tombstones.waiting.get_or_insert((clean, now_ms));
            }
            let mut is_due = self.tombstones.expire(millis(settings.tombstone_retention), bounds.replicated, now_ms);

            if records > 0 {
                let waited_ms = now_ms.saturating_sub(*self.dirty_since_ms.get_or_insert(now_ms));
                let all = segments.bytes() + group.read(Partition::unmoved).map_or(0, |unmoved| unmoved.bytes);
                let segments = segments.clone();
                let bytes = all.saturating_sub(blocking_io(move || Ok(segments.bytes_before(clean))).await?);
                let waited = Duration::from_millis(waited_ms.try_into().unwrap_or(0));
                is_due |= Dirty { records, bytes, ratio: bytes as f64 / all.max(1) as f64, waited }.is_due(settings);
                // A partition that has halted gets no more records that could make a run due.
                is_due |= group.read(Partition::is_halted);
                // Until then the replica can't repair another one.
                is_due |= clean < group.read(Partition::compaction_point);
            }

            if !is_due {
                return Ok(None);
            }

            tracing::debug!(group = %group.id(), %clean, %keys_end, records, "compaction is due");
            if !group.shorten_log().await {
                return Err(io::Error::other("the newest records aren't in segments yet"));
            }

            let expired = self.tombstones.expired;
            let bytes_max = segments.bytes_max(settings);
            let rewrite = Rewrite::new(group.clone(), segments, bytes_max, expired);
            let outcome = rewrite.run(moved.start, clean..keys_end, last).await?;

            self.has_no_tombstones = outcome.tombstones == 0;
            self.dirty_since_ms = None;
            self.keys_end = keys_end;
            if outcome.tombstones > 0 {
                self.tombstones.waiting.get_or_insert((outcome.end, now_ms));
            }
            Ok(Some(outcome.compacted))
        })
    }
}

/// Returns the first of `offsets` whose record is too young to be compacted; their end if there is none.
async fn old_end(
    group: &Group<Partition>,
    offsets: Range<Offset>,
    settings: &TopicSettings,
    now_ms: i64,
) -> io::Result<Offset> {
    let lag_ms = millis(settings.compaction_lag_min);
    if lag_ms == 0 {
        return Ok(offsets.end);
    }
    let young_ms = now_ms.saturating_sub(lag_ms);
    // The indexes are exact only to a block, in which a slow topic has the records of days.
    let mut next =
        group.read(|partition| partition.first_since(young_ms)).map_or(offsets.end, |near| near.max(offsets.start));
    while next < offsets.end {
        let batches = read_batches(group, next, SEARCH_BYTES).await.map_err(io::Error::other)?;
        let mut records = batches.iter().flat_map(RecordBatch::records);
        if let Some(young) = records.find(|record| record.offset >= next && record.timestamp_ms >= young_ms) {
            return Ok(young.offset.min(offsets.end));
        }
        next = batches.last().map_or(offsets.end, |batch| batch.end_offset());
    }
    Ok(offsets.end)
}

fn millis(duration: Duration) -> i64 {
    duration.as_millis().try_into().unwrap_or(i64::MAX)
}
