//! Decides which batches the log writes to a file that becomes a segment, so that they are written once.
//!
//! Such a file costs a sync of its own for each write, and ends the segment before it. So it pays only for a run of
//! large batches. Each batch adds its size to a surplus and takes [`LARGE_BYTES`] from it. A run begins at a surplus of
//! 4 MiB and lasts while there is any; a few small batches don't end it.

use std::time::Duration;

use tiebeam_storage::Blob;
use tiebeam_wire::Instant;

/// The average size above which batches are large, unless the topic has small segments.
const LARGE_BYTES: u64 = 512 * 1024;
/// A segment holds at least this many batches of the size that counts as large. Small segments thus lower that size.
const LARGE_PER_SEGMENT_MIN: u64 = 16;

/// The surplus that begins a run, in large batches.
const SURPLUS_TO_BEGIN: u64 = 8;
/// The largest surplus, in large batches. It bounds how long a run continues after the batches have become small.
const SURPLUS_MAX: u64 = 16;

/// A longer pause ends a run. Otherwise a slow partition would get a segment for each batch.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// The recent batches of one replica.
#[derive(Debug, Default)]
pub(super) struct BlobPolicy {
    surplus: u64,
    last_batch: Option<Instant>,
    /// The size of the current file and when it was begun, during a run.
    file: Option<(u64, Instant)>,
}

impl BlobPolicy {
    /// Returns the blob for the next batch, which has `bytes`, if it is to be one. A file has the limits of a segment.
    pub(super) fn next(&mut self, bytes: usize, (size_max, age_max): (u64, Duration), now: Instant) -> Option<Blob> {
        if self.last_batch.replace(now).is_none_or(|last| now.since(last) > PAUSE_MAX) {
            self.surplus = 0;
            self.file = None;
        }
        let size = bytes as u64;
        let large = LARGE_BYTES.min(size_max / LARGE_PER_SEGMENT_MIN);
        self.surplus = (self.surplus + size).saturating_sub(large).min(SURPLUS_MAX * large);
        let surplus_min = if self.file.is_some() { 1 } else { SURPLUS_TO_BEGIN * large };
        if self.surplus < surplus_min {
            self.file = None;
            return None;
        }
        let fits = |(used, begun): &(u64, Instant)| used + size <= size_max && now.since(*begun) < age_max;
        let (used, begun) = self.file.filter(fits).unwrap_or((0, now));
        self.file = Some((used + size, begun));
        Some(Blob { bytes, begins_file: used == 0 })
    }

    /// Lets the next blob begin a file, because it can't follow the previous one in a segment.
    pub(super) const fn end_file(&mut self) {
        self.file = None;
    }

    /// Ends the run at a command that can't be a blob. Frequent ones would otherwise give each blob a segment.
    pub(super) const fn end_run(&mut self) {
        self.surplus = 0;
        self.file = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns for batches of `sizes` kB that come `pause` apart: `B` if one begins a file, `b` if it continues one,
    /// and `.` if it stays in the log.
    fn decide(sizes: &[usize], pause: Duration, segment_bytes_max: u64) -> String {
        let mut policy = BlobPolicy::default();
        let mut now = tiebeam_world::now();
        let limits = (segment_bytes_max, Duration::MAX);
        let letter = |size: &usize| {
            now = now + pause;
            policy.next(size * 1_000, limits, now).map_or('.', |blob| if blob.begins_file { 'B' } else { 'b' })
        };
        sizes.iter().map(letter).collect()
    }

    #[test]
    fn only_runs_of_large_batches_become_blobs() {
        let second = Duration::from_secs(1);
        let gigabyte = 1 << 30;
        assert_eq!(decide(&[500; 20], second, gigabyte), ".".repeat(20));
        assert_eq!(decide(&[1_000; 12], second, gigabyte), "........Bbbb");
        assert_eq!(decide(&[1_000; 12], 11 * second, gigabyte), "............");
        assert_eq!(decide(&[5_000, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1_000], second, gigabyte), "Bbbbbbbbb..");
    }

    #[test]
    fn large_batches_between_commands_that_end_the_run_stay_in_the_log() {
        let mut policy = BlobPolicy::default();
        let now = tiebeam_world::now();
        for _ in 0..100 {
            assert_eq!(policy.next(1_000_000, (1 << 30, Duration::MAX), now), None);
            policy.end_run();
        }
    }

    #[test]
    fn file_is_no_larger_than_a_segment() {
        assert_eq!(decide(&[6_000; 5], Duration::ZERO, 16_000_000), "BbBbB");
    }
}
