//! Copies batches from other replicas to this node's segments, at a limited rate.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fmt, io};

use futures::future::BoxFuture;
use tiebeam_log::Group;
use tiebeam_wire::{GroupId, Instant, NodeId};
use tiebeam_world::lock;
use tokio::sync::Semaphore;

use super::blocking;
use crate::Offset;
use crate::batch::StoredBatch;
use crate::fetch::{FetchReply, FetchRequest, FetchTransport};
use crate::partition::Partition;
use crate::segments::{Draft, Missing, Segments, segment_bytes_max};

/// About how many bytes are requested at a time.
const REQUEST_BYTES: u32 = 2 * 1024 * 1024;

/// The most requests of a node that are under way.
const REQUESTS_MAX: usize = 4;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// Copies the segments that the replicas of one node lack. Cheap to clone; clones share the limit.
#[derive(Clone)]
pub struct Copier {
    inner: Arc<Inner>,
}

struct Inner {
    transport: Arc<dyn FetchTransport>,
    bytes_per_second: u64,
    requests: Semaphore,
    /// When the bytes that were received so far are within the rate.
    paid_at: Mutex<Instant>,
}

impl Copier {
    /// Makes a copier that receives at most `bytes_per_second` on average, for all replicas together.
    #[must_use]
    pub fn new(transport: Arc<dyn FetchTransport>, bytes_per_second: u64) -> Self {
        let (requests, paid_at) = (Semaphore::new(REQUESTS_MAX), Mutex::new(tiebeam_world::now()));
        Self { inner: Arc::new(Inner { transport, bytes_per_second: bytes_per_second.max(1), requests, paid_at }) }
    }

    /// Replaces the first segment that this node's replica of `group` lacks or that is damaged, by a copy from the
    /// first of `nodes` that has it. Returns its offsets; `None` if nothing is missing.
    ///
    /// # Errors
    /// The error of the last attempt. The segments are unchanged then.
    pub fn repair<'a>(
        &'a self,
        group: &'a Group<Partition>,
        nodes: &'a [NodeId],
    ) -> BoxFuture<'a, io::Result<Option<Range<Offset>>>> {
        Box::pin(async move {
            let Some((segments, moved)) = group.read(Partition::segments) else { return Ok(None) };
            let Some(missing) = segments.first_missing(moved) else { return Ok(None) };
            let bytes_max = match missing {
                Missing::Gap(_) => segment_bytes_max(&group.read(|partition| partition.settings().get())),
                // It is replaced as a whole.
                Missing::Damaged(_) => u64::MAX,
            };
            let mut result = Err(io::Error::other("the partition has no other replica"));
            for node in nodes {
                result = self.replace(group.id(), &segments, (missing.offsets(), bytes_max), *node).await.map(Some);
                if result.is_ok() {
                    break;
                }
            }
            result
        })
    }

    /// Appends those of the `wanted` batches that lie beyond the segments.
    pub(super) async fn catch_up(
        &self,
        group: GroupId,
        segments: &Arc<Segments>,
        wanted: Range<Offset>,
        from: NodeId,
    ) -> io::Result<()> {
        loop {
            let missing = segments.end().max(wanted.start)..wanted.end;
            if missing.is_empty() {
                return Ok(());
            }
            let (batches, segments) = (self.fetch(group, missing, from).await?, Arc::clone(segments));
            // The log that follows the snapshot deletes the rest.
            if batches.is_empty() {
                return Ok(());
            }
            blocking(move || segments.append(&batches)).await?;
        }
    }

    /// Writes one segment with the first of the `wanted` batches, until it has `bytes_max`.
    async fn replace(
        &self,
        group: GroupId,
        segments: &Arc<Segments>,
        (wanted, bytes_max): (Range<Offset>, u64),
        from: NodeId,
    ) -> io::Result<Range<Offset>> {
        let (mut draft, mut next) = (None::<Draft>, wanted.start);
        while next < wanted.end && draft.as_ref().is_none_or(|draft| draft.bytes() < bytes_max) {
            let batches = self.fetch(group, next..wanted.end, from).await?;
            let base = batches.first().map(|first| first.base).filter(|base| *base <= next);
            let base = base.ok_or_else(|| io::Error::other(format!("{from} has deleted offset {next}")))?;
            next = batches.last().map_or(next, StoredBatch::end);
            let segments = Arc::clone(segments);
            let write = move || {
                let mut draft = draft.map_or_else(|| Draft::begin(segments, base, Offset::ZERO), Ok)?;
                batches.into_iter().try_for_each(|batch| draft.push(batch)).map(|()| Some(draft))
            };
            draft = blocking(write).await?;
        }
        blocking(move || draft.map_or(Ok(()), Draft::commit)).await.map(|()| wanted.start..next)
    }

    /// Returns the first of the `wanted` batches that `from` hasn't deleted, verified; none if it has deleted all.
    async fn fetch(&self, group: GroupId, wanted: Range<Offset>, from: NodeId) -> io::Result<Vec<StoredBatch>> {
        let Inner { transport, bytes_per_second, requests, paid_at } = &*self.inner;
        let _request = requests.acquire().await.map_err(io::Error::other)?;
        let due = *lock(paid_at);
        tiebeam_world::sleep_until(due).await;
        let began = tiebeam_world::now();
        let bytes_max = u32::try_from(*bytes_per_second).map_or(REQUEST_BYTES, |bytes| bytes.min(REQUEST_BYTES));
        let request = FetchRequest { group, offset: wanted.start, bytes_max, wait_ms: 0 };
        let failed = |reason: &dyn fmt::Display| io::Error::other(format!("{from}: {reason}"));
        let answer = transport.fetch(from, request.encode(), REQUEST_TIMEOUT).await.map_err(|error| failed(&error))?;
        let cost = Duration::from_secs_f64(answer.len() as f64 / *bytes_per_second as f64);
        let mut paid_at = lock(paid_at);
        *paid_at = began.max(*paid_at) + cost;
        let (mut bytes, start) = match FetchReply::decode(answer).map_err(|error| failed(&error))? {
            FetchReply::Batches { bytes, .. } => (bytes, wanted.start),
            FetchReply::Trimmed { bytes, start, .. } => (bytes, start),
            FetchReply::NotHere => return Err(failed(&"it holds no replica")),
            FetchReply::Failed(reason) => return Err(failed(&reason)),
        };
        drop(paid_at);
        if start >= wanted.end {
            return Ok(Vec::new());
        }
        let mut batches: Vec<StoredBatch> = Vec::new();
        while let Some(batch) = StoredBatch::take_verified(&mut bytes).filter(|batch| batch.base < wanted.end) {
            if batches.last().map_or(batch.base > start, |before| before.end() != batch.base) {
                break;
            }
            // Replicas join batches without records in different ways.
            let offsets = batch.base.max(wanted.start)..batch.end().min(wanted.end);
            batches.extend(if batch.is_empty() { StoredBatch::empty(offsets) } else { Some(batch) });
        }
        match batches.last() {
            Some(last) if last.end() > wanted.start => Ok(batches),
            _ => Err(failed(&format!("it has no intact batch at offset {start}"))),
        }
    }
}

impl fmt::Debug for Copier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Copier").field("bytes_per_second", &self.inner.bytes_per_second).finish_non_exhaustive()
    }
}
