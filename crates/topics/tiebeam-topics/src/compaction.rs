//! Keeps the last record of each key, and deletes those before it.
//!
//! Each replica compacts its own records independently, since the offsets of the remaining ones don't change. The
//! [`Cleaner`] rewrites segments. Before a partition uses segments, [`Compaction`] replaces entries of its log.
//!
//! # Contract
//!
//! - The last record of each key stays, and so do all records without a key.
//! - A record without a value deletes its key. It is deleted too, by default at the earliest a day after its first
//!   compaction, whatever its timestamp. Readers that have seen the key's value need that time to see its deletion.
//! - Such a record stays until every replica has it. A replica that lags behind gets compacted batches, so it would
//!   otherwise keep the key's value for ever. With segments it stays until every replica has also deleted that value,
//!   since a repair joins the batches of different replicas. The partition stores that offset as its compaction point,
//!   by which it recognises segments that return from an older copy of a disk.
//! - Records of aborted transactions are deleted, and replace none. Markers are deleted like records without a value.
//!   Nothing from the last stable offset on is touched.
//! - The last record of a partition stays, so that readers reach its end. In a log the whole last batch stays, and so
//!   do those that were appended together with it.

mod cleaner;
mod rewrite;

use std::collections::HashMap;

use bytes::Bytes;
use futures::future::BoxFuture;
use sha2::{Digest, Sha256};
use tiebeam_log::Group;

pub use self::cleaner::Cleaner;
use crate::Offset;
use crate::batch::{Record, RecordBatch};
use crate::fetch::{FetchError, read_indexed};
use crate::partition::{Partition, append_all};

/// The most keys that are compared at a time, which takes about 50 MB; further ones are compared in the next run.
pub const KEYS_PER_RUN_MAX: usize = 1_000_000;

/// The former name of [`KEYS_PER_RUN_MAX`].
#[deprecated(note = "renamed to `KEYS_PER_RUN_MAX`")]
#[doc(hidden)]
pub const KEYS_MAX: usize = KEYS_PER_RUN_MAX;

/// How long a record without a value stays; Kafka's default of `delete.retention.ms`.
const TOMBSTONE_RETENTION_MS: i64 = 24 * 60 * 60 * 1_000;

/// The least number of new records for a run.
const NEW_RECORDS_MIN: u64 = 1_000;

/// About how many bytes are read at a time, and replaced at a time.
const BYTES_AT_ONCE: usize = 1024 * 1024;

/// A key's hash.
type KeyHash = [u8; 16];

/// The progress of compaction in a replica's log. Starts from the beginning when the node restarts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Compaction {
    /// Before this offset, each key has one record.
    clean: Offset,
    /// The number of records that remain before `clean`.
    kept: u64,
    tombstones: Tombstones,
}

/// Decides when records without a value may be deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Tombstones {
    /// Those before this offset may be deleted.
    expired: Offset,
    /// The end of an earlier run, and its time. It becomes `expired` after the retention.
    waiting: Option<(Offset, i64)>,
}

impl Tombstones {
    fn are_old(&self, retention_ms: i64, now_ms: i64) -> bool {
        self.waiting.is_some_and(|(_, since_ms)| now_ms.saturating_sub(since_ms) > retention_ms)
    }

    /// Lets the waiting ones before `replicated` expire if they are old. Returns whether any have.
    fn expire(&mut self, retention_ms: i64, replicated: Offset, now_ms: i64) -> bool {
        let Some((before, _)) = self.waiting.filter(|_| self.are_old(retention_ms, now_ms)) else { return false };
        let has_more = before.min(replicated) > self.expired;
        self.expired = self.expired.max(before.min(replicated));
        self.waiting.take_if(|_| before <= replicated).is_some() || has_more
    }
}

fn is_tombstone(record: &Record) -> bool {
    record.value.is_none() && record.key.is_some()
}

/// Which records a run may touch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The end of the partition at a moment after which the topic was still compacted. Later records neither go nor
    /// replace others.
    pub end: Offset,
    /// The offset before which every replica has all records; see [`replicated_end`](crate::fetch::replicated_end).
    /// With segments, that before which every replica is compacted; see [`compacted_end`](crate::fetch::compacted_end).
    /// Only needed if [`Compaction::has_old_tombstones`].
    pub replicated: Offset,
}

/// The result of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Compacted {
    /// The number of records that were read.
    pub records: u64,
    /// The number of records that were deleted.
    pub removed: u64,
}

/// The offset of the last record of each key.
#[derive(Default)]
struct LastWrites(HashMap<KeyHash, Offset>);

impl LastWrites {
    fn track(&mut self, record: &Record) {
        if let Some(key) = &record.key {
            self.0.insert(hash(key), record.offset);
        }
    }

    fn is_replaced(&self, record: &Record) -> bool {
        let last = record.key.as_ref().and_then(|key| self.0.get(&hash(key)));
        last.is_some_and(|last| *last > record.offset)
    }
}

impl Compaction {
    /// Returns whether there are as many new records as compacted ones. This bounds how often each record is read.
    #[must_use]
    pub fn is_due(&self, group: &Group<Partition>) -> bool {
        group.read(Partition::last_batch).since(self.clean) >= self.kept.max(NEW_RECORDS_MIN)
    }

    /// Returns whether records without a value may be old enough to be deleted at `now_ms`.
    #[must_use]
    pub fn has_old_tombstones(&self, now_ms: i64) -> bool {
        self.tombstones.are_old(TOMBSTONE_RETENTION_MS, now_ms)
    }

    /// As [`Compaction::run_within`], for all records, and for a group whose replicas are never a day behind.
    ///
    /// # Errors
    /// [`FetchError`] if the log can't be read or written.
    pub fn run<'a>(
        &'a mut self,
        group: &'a Group<Partition>,
        now_ms: i64,
    ) -> BoxFuture<'a, Result<Compacted, FetchError>> {
        self.run_within(group, Bounds { end: Offset::MAX, replicated: Offset::MAX }, now_ms)
    }

    /// Compacts the log of `group` on this node, unless it uses segments. Dropping the future stops after a part of the
    /// log.
    ///
    /// # Errors
    /// [`FetchError`] if the log can't be read or written.
    pub fn run_within<'a>(
        &'a mut self,
        group: &'a Group<Partition>,
        bounds: Bounds,
        now_ms: i64,
    ) -> BoxFuture<'a, Result<Compacted, FetchError>> {
        Box::pin(async move {
            if group.read(Partition::uses_segments) {
                return Ok(Compacted::default());
            }

            self.tombstones.expire(TOMBSTONE_RETENTION_MS, bounds.replicated, now_ms);
            let (start, last_batch, to) = group
                .read(|partition| (partition.start(), partition.last_batch(), partition.stable_end().min(bounds.end)));

            let mut next = self.clean.max(start);
            let mut last = LastWrites::default();
            while next < to && last.0.len() < KEYS_PER_RUN_MAX {
                let entries = read_indexed(group, next, BYTES_AT_ONCE).await?;
                for batch in entries.iter().flat_map(|(_, batches)| batches).filter(|batch| batch.base_offset() < to) {
                    batch.records().for_each(|record| last.track(&record));
                    next = batch.end_offset();
                }
                if entries.is_empty() {
                    break;
                }
            }

            let end = next.min(last_batch);
            let expired = self.tombstones.expired;
            let is_expired_tombstone = |record: &Record| is_tombstone(record) && record.offset < expired;

            let mut next = start;
            let mut compacted = Compacted::default();
            let mut changed = Vec::new();
            let mut bytes = 0;
            while next < end {
                let entries = read_indexed(group, next, BYTES_AT_ONCE).await?;
                let Some(newest) = entries.last().and_then(|(_, batches)| batches.last()) else { break };
                next = newest.end_offset();

                let is_wanted = |batches: &[RecordBatch]| batches.iter().all(|batch| batch.end_offset() <= end);
                for (index, mut batches) in entries.into_iter().filter(|(_, batches)| is_wanted(batches)) {
                    let removed_before = compacted.removed;
                    for batch in &mut batches {
                        compacted.records += u64::from(batch.records_count());
                        let stays = |record: &Record| !last.is_replaced(record) && !is_expired_tombstone(record);
                        if let Some(rest) = batch.filter_if_changed(stays) {
                            compacted.removed += u64::from(batch.records_count() - rest.records_count());
                            *batch = rest;
                        }
                    }
                    if compacted.removed == removed_before {
                        continue;
                    }

                    let command = append_all(&batches);
                    bytes += command.len();
                    changed.push((index, command));
                    if bytes >= BYTES_AT_ONCE {
                        replace(group, &mut changed).await?;
                        bytes = 0;
                    }
                }
            }

            replace(group, &mut changed).await?;

            self.clean = end;
            self.kept = compacted.records - compacted.removed;
            self.tombstones.waiting.get_or_insert((end, now_ms));
            Ok(compacted)
        })
    }
}

async fn replace(group: &Group<Partition>, changed: &mut Vec<(u64, Bytes)>) -> Result<(), FetchError> {
    let replaced = group.replace_commands(std::mem::take(changed)).await;
    replaced.map_err(|source| FetchError::Log { offset: group.read(Partition::start), source })
}

/// Returns a hash that is long enough to exclude collisions.
fn hash(key: &[u8]) -> KeyHash {
    let digest = Sha256::digest(key);
    *digest.first_chunk().expect("a digest has 32 bytes")
}
