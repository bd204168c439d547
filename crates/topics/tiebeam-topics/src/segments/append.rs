//! Appends batches to the last segment, and begins a new one when that is large or old.

use std::io;
use std::time::Duration;

use tiebeam_storage::disk::Disk;
use tiebeam_world::{read_lock, write_lock};

use super::files::{INDEX, LOG};
use super::index::ENTRY_BYTES;
use super::segment::{Segment, State};
use super::writer::SegmentWriter;
use super::{Changes, Segments};
use crate::batch::StoredBatch;
use crate::settings::TopicSettings;

/// A topic's limits of size and age are spread over at least this many segments, because a segment is only removed as a
/// whole.
const SEGMENTS_PER_LIMIT: u64 = 8;

/// A topic's limit of size makes no segment smaller than this.
const DERIVED_BYTES_MIN: u64 = 1024 * 1024;
/// A topic's limit of age ends no segment that is younger than this.
const DERIVED_AGE_MIN: Duration = Duration::from_secs(1);

/// Returns the size of segments that a topic asks for.
pub(crate) fn segment_bytes_max(settings: &TopicSettings) -> u64 {
    let derived = settings.retention.max_bytes.map(|bytes| (bytes / SEGMENTS_PER_LIMIT).max(DERIVED_BYTES_MIN));
    settings.segment_bytes_max.min(derived.unwrap_or(u64::MAX))
}

/// Returns the age at which a segment gets no more batches.
pub(crate) fn segment_age_max(settings: &TopicSettings) -> Duration {
    let derived = |ms| Duration::from_millis(ms / SEGMENTS_PER_LIMIT).max(DERIVED_AGE_MIN);
    settings.segment_age_max.min(settings.retention.max_age_ms.map_or(Duration::MAX, derived))
}

impl Segments {
    /// Returns the size in bytes that a new segment exceeds only if it has a single batch.
    pub(crate) fn bytes_max(&self, settings: &TopicSettings) -> u64 {
        segment_bytes_max(settings).min(self.volume_bytes_max)
    }

    /// Appends `batches` in the order of their offsets, and makes them durable. Leaves out those before the end of the
    /// last segment, so a call can be repeated. Blocks.
    pub(crate) fn append(&self, batches: &[StoredBatch]) -> io::Result<()> {
        let mut changes = self.changes()?;
        let settings = self.settings.get();
        let end = self.end();
        let mut rest = &batches[batches.partition_point(|batch| batch.end() <= end)..];

        while let Some(first) = rest.first() {
            let last = read_lock(&self.list).all().last().copied();
            let is_continued = |last: &Segment| self.is_young(last, &settings) && self.takes(last, first, &settings);
            let segment = match last.filter(is_continued) {
                Some(last) => last,
                None if first.base < self.end() => {
                    return Err(io::Error::other(format!("batch at {} begins within a segment", first.base)));
                }
                None => changes.new_segment(first.base),
            };

            let (grown, count) = self.extend(segment, rest, &settings).inspect_err(|_| self.undo(&changes, segment))?;
            write_lock(&self.list).insert(grown);
            rest = &rest[count..];
        }
        Ok(())
    }

    /// Adds the first of `batches` to `segment`, and as many others as it takes. Returns their number.
    fn extend(
        &self,
        segment: Segment,
        batches: &[StoredBatch],
        settings: &TopicSettings,
    ) -> io::Result<(Segment, usize)> {
        let path = self.files.path(segment.id, LOG);
        let file = match segment.blocks {
            0 => self.files.create_dir().and_then(|()| self.files.reserving().create(&path))?,
            _ => self.files.reserving().open(&path)?,
        };
        let mut writer = SegmentWriter::new(segment, file, settings.index_interval_bytes);
        let mut count = 0;
        while let Some(batch) =
            batches.get(count).filter(|batch| count == 0 || self.takes(&writer.segment, batch, settings))
        {
            writer.push(batch)?;
            count += 1;
        }
        writer.sync()?;
        Ok((writer.finish(&self.files)?, count))
    }

    /// Returns the files of a segment to the state `before` a failed write. After a failed sync they could otherwise be
    /// read and indexed, although they never reach the disk.
    fn undo(&self, _: &Changes, before: Segment) {
        if before.blocks == 0 {
            return drop(self.files.remove_segment(before.id));
        }
        let cut = |extension, len| self.files.disk.open(&self.files.path(before.id, extension))?.truncate(len);
        if cut(INDEX, (1 + before.blocks) * ENTRY_BYTES).and_then(|()| cut(LOG, before.whole.bytes)).is_err() {
            self.set_state(before.id, State::Sealed);
        }
    }

    fn is_young(&self, segment: &Segment, settings: &TopicSettings) -> bool {
        let seed = [self.files.group.0, segment.id.generation].map(u64::to_le_bytes);
        let share = f64::from(tiebeam_wire::checksum::crc32c(seed.as_flattened())) / f64::from(u32::MAX);
        let age_max = segment_age_max(settings);
        let age_max = age_max.saturating_sub(settings.segment_jitter_max.min(age_max / 2).mul_f64(share));
        // The node's own clock is good enough, because this deletes nothing.
        Duration::from_millis(tiebeam_world::wall_clock_ms().abs_diff(segment.header.created_ms)) < age_max
    }

    /// Returns whether `batch` follows `segment` and fits into it.
    fn takes(&self, segment: &Segment, batch: &StoredBatch, settings: &TopicSettings) -> bool {
        segment.state == State::Open
            && segment.end() == batch.base
            && segment.whole.bytes + batch.bytes.len() as u64 <= self.bytes_max(settings)
            && (segment.blocks + 2) * ENTRY_BYTES <= settings.index_bytes_max
    }
}
