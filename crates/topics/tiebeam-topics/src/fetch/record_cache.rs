//! Keeps the latest fetched records of partitions, since a batch with thousands of jobs may be taken one by one.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_wire::{GroupId, Instant};
use tiebeam_world::lock;

use super::client::{FetchClient, FetchFailed};
use crate::Offset;
use crate::batch::{Record, RecordBatch};

/// About how many bytes of a partition are read at a time.
pub(crate) const FETCH_BYTES: u32 = 128 * 1024;

/// The size of all cached records; the oldest go first.
const BYTES_MAX: usize = 16 * 1024 * 1024;

/// How long a node uses fetched records. A recovery waits as long before it gives their offsets to other records.
pub const JOBS_CACHED_FOR: Duration = Duration::from_secs(2);

/// How long a replica may take to apply a record that its leader has leased.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct RecordCache(Mutex<VecDeque<Arc<Fetched>>>);

/// All records that a partition has from `from` up to `to`.
#[derive(Debug)]
pub(crate) struct Fetched {
    group: GroupId,
    from: Offset,
    pub(crate) to: Offset,
    records: Vec<Record>,
    bytes: usize,
    at: Instant,
}

/// Why the record of a job can't be read now. Trying again can help.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotFetched {
    #[error(transparent)]
    Failed(FetchFailed),
    #[error("the replica that answered doesn't have offset {offset} yet")]
    Behind { offset: Offset },
}

impl Fetched {
    /// Keeps the records of `batches`, which were requested at the time `at` from the offset `from` on, in a partition
    /// that begins at `start`. Returns `None` if they don't cover `from`.
    pub(super) fn new(
        group: GroupId,
        from: Offset,
        start: Offset,
        batches: &[RecordBatch],
        at: Instant,
    ) -> Option<Self> {
        // The first batch may begin with records that were deleted.
        let first = start.max(from);
        let to = batches.last().map_or(first, |last| last.end_offset().max(first));
        if to <= from {
            return None;
        }

        let records: Vec<_> =
            batches.iter().flat_map(RecordBatch::records).filter(|record| record.offset >= first).collect();
        // A record keeps its whole batch in memory, which may be compressed here.
        let stored: usize = batches.iter().map(|batch| batch.bytes().len()).sum();
        let bytes = stored.max(records.iter().map(bytes_of).sum()) + size_of_val(&records[..]);
        Some(Self { group, from, to, records, bytes, at })
    }

    /// Returns the records from `offset` on.
    pub(crate) fn starting_at(&self, offset: Offset) -> &[Record] {
        &self.records[self.records.partition_point(|record| record.offset < offset)..]
    }
}

impl RecordCache {
    /// Returns records that cover `offset`, which the partition has reached.
    pub(crate) async fn covering(&self, reader: &mut FetchClient, offset: Offset) -> Result<Arc<Fetched>, NotFetched> {
        let group = reader.group();
        let at = tiebeam_world::now();
        if let Some(cached) = self.find(group, offset) {
            return Ok(cached);
        }

        let batches = reader.fetch_next(offset, CATCH_UP_TIMEOUT).await.map_err(NotFetched::Failed)?;
        let start = reader.trimmed().unwrap_or_default();
        let fetched = Fetched::new(group, offset, start, &batches, at).ok_or(NotFetched::Behind { offset })?;

        let fetched = Arc::new(fetched);
        self.insert(Arc::clone(&fetched));
        Ok(fetched)
    }

    /// Returns cached records that cover `offset`.
    pub(super) fn find(&self, group: GroupId, offset: Offset) -> Option<Arc<Fetched>> {
        let now = tiebeam_world::now();
        let mut cached = lock(&self.0);
        cached.retain(|fetched| now.since(fetched.at) < JOBS_CACHED_FOR);
        cached.iter().find(|entry| entry.group == group && (entry.from..entry.to).contains(&offset)).cloned()
    }

    pub(super) fn insert(&self, fetched: Arc<Fetched>) {
        let mut cached = lock(&self.0);
        cached.push_back(fetched);
        while cached.iter().map(|entry| entry.bytes).sum::<usize>() > BYTES_MAX {
            cached.pop_front();
        }
    }
}

/// Returns the size of the key, the value and the headers of a record.
pub(crate) fn bytes_of(record: &Record) -> usize {
    let values = [&record.key, &record.value].into_iter().chain(record.headers.iter().map(|header| &header.value));
    let names: usize = record.headers.iter().map(|header| header.key.len()).sum();
    names + values.flatten().map(|bytes| bytes.len()).sum::<usize>()
}
