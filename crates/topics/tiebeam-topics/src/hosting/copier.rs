//! Copies batches from other replicas to this node's segments, at a limited rate.

#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fmt, io};

use futures::future::BoxFuture;
use tiebeam_log::Group;
use tiebeam_wire::{GroupId, NodeId};
use tiebeam_world::{blocking_io, lock};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::catch_up::{CatchUp, Fetched};
use super::throttle::{PART_BYTES_MAX, Reserving, Throttle};
use crate::Offset;
use crate::batch::StoredBatch;
use crate::fetch::ahead::{ReadAhead, Source, is_full};
use crate::fetch::{FetchReply, FetchRequest, FetchTransport, View, compacted_end};
use crate::partition::{Isolation, Partition};
use crate::segments::{Draft, Missing, Segments};

/// The most replicas of a node that fetch parts ahead, each up to four. The others fetch and store in turn.
const READ_AHEADS_MAX: usize = 4;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

/// A replica needs all batches as they are stored.
const VIEW: View = View::Log(Isolation::ReadUncommitted);

/// Copies the segments that the replicas of one node lack. Cheap to clone; clones share the limit.
#[derive(Clone)]
pub struct Copier {
    throttle: Arc<Throttle>,
    read_aheads: Arc<Semaphore>,
}

/// The segment that a repair writes next.
struct Replacement {
    wanted: Range<Offset>,
    bytes_max: u64,
    /// The offset up to which the sources of its batches must be compacted.
    compacted_to: Offset,
    /// Whether the own batches don't meet that condition.
    is_outdated: bool,
}

impl Replacement {
    fn next(partition: &Partition) -> Option<Self> {
        let (segments, moved) = partition.segments()?;
        let start = moved.start;
        let missing = segments.first_missing(moved)?;

        let settings = partition.settings().get();
        let point = partition.compaction_point();
        // Without compaction, a new replica would never reach the point.
        let compacted_to = if settings.retention.compact && point > start { point } else { Offset::ZERO };
        let bytes_max = match missing {
            Missing::Gap(_) => segments.bytes_max(&settings),
            // It is replaced as a whole.
            Missing::Damaged(_) => u64::MAX,
        };

        let wanted = missing.offsets();
        // The copy may lack the tombstones for values in outdated segments before it, so those go first.
        Some(match segments.first_outdated(start, compacted_to).filter(|outdated| outdated.start <= wanted.start) {
            Some(wanted) => Self { wanted, bytes_max: u64::MAX, compacted_to, is_outdated: true },
            None => Self { wanted, bytes_max, compacted_to, is_outdated: false },
        })
    }
}

impl Copier {
    /// Makes a copier that receives at most `bytes_per_second` on average, for all replicas together.
    #[must_use]
    pub fn new(transport: Arc<dyn FetchTransport>, bytes_per_second: u64) -> Self {
        let throttle = Arc::new(Throttle::new(transport, bytes_per_second));
        Self { throttle, read_aheads: Arc::new(Semaphore::new(READ_AHEADS_MAX)) }
    }

    /// Replaces the first segment that this node's replica of `group` lacks or that is damaged, by a copy. Each part
    /// comes from the first of `nodes` that has it. Returns its offsets; `None` if nothing is missing.
    ///
    /// In a compacted topic, it first replaces the earlier segments that may still have deleted keys, one in each call.
    ///
    /// # Errors
    /// The error of the last attempt. The segments are unchanged then.
    pub fn repair<'a>(
        &'a self,
        group: &'a Group<Partition>,
        nodes: &'a [NodeId],
    ) -> BoxFuture<'a, io::Result<Option<Range<Offset>>>> {
        Box::pin(async move {
            let Some((segments, _)) = group.read(Partition::segments) else { return Ok(None) };
            let Some(replacement) = group.read(Replacement::next) else { return Ok(None) };
            tracing::debug!(
                group = %group.id(), offsets = ?replacement.wanted, is_outdated = replacement.is_outdated,
                "replacing a segment by a copy"
            );
            let sources = self.compacted_nodes(group.id(), nodes, replacement.compacted_to).await?;
            self.replace(group.id(), &segments, replacement, sources).await.map(Some)
        })
    }

    /// Returns those of `nodes` that are compacted up to `point`. The others may have values whose tombstones are gone.
    async fn compacted_nodes(&self, group: GroupId, nodes: &[NodeId], point: Offset) -> io::Result<Vec<NodeId>> {
        if point == Offset::ZERO || nodes.is_empty() {
            return Ok(nodes.to_vec());
        }

        let mut compacted = Vec::new();
        for node in nodes {
            if compacted_end(&*self.throttle.transport, &[*node], group).await >= point {
                compacted.push(*node);
            } else {
                tracing::debug!(%group, %node, %point, "replica is silent or not compacted enough, skipping");
            }
        }

        if compacted.is_empty() {
            return Err(io::Error::other(format!("no replica that answers is compacted up to offset {point} yet")));
        }
        Ok(compacted)
    }

    /// Copies those of the `wanted` batches that the segments lack, and removes the segments before them. The next parts
    /// are in flight while one is stored.
    pub(super) async fn catch_up(
        &self,
        group: GroupId,
        progress: &Arc<Mutex<CatchUp>>,
        wanted: Range<Offset>,
        compaction_point: Offset,
        from: NodeId,
    ) -> io::Result<()> {
        let start = wanted.start;
        let shared = Arc::clone(progress);
        let check = move || {
            lock(&shared).replace_if_outdated(start, compaction_point);
            Ok(())
        };
        blocking_io(check).await?;

        let mut fetched = Fetched { deleted_before: wanted.start, batches: Vec::new() };
        let mut ahead = None;
        let end = wanted.end;
        loop {
            let progress = Arc::clone(progress);
            let missing = blocking_io(move || lock(&progress).store(fetched, end)).await?;
            if missing.is_empty() {
                tracing::debug!(%group, %from, %end, "segments have caught up with the snapshot");
                return Ok(());
            }
            fetched = self.fetch_in_sequence(group, missing, from, &mut ahead).await?;
        }
    }

    /// Writes one segment with the first of the `wanted` batches, until it has `bytes_max`.
    async fn replace(
        &self,
        group: GroupId,
        segments: &Arc<Segments>,
        Replacement { wanted, bytes_max, compacted_to, is_outdated }: Replacement,
        mut nodes: Vec<NodeId>,
    ) -> io::Result<Range<Offset>> {
        let own = (!is_outdated).then_some(segments);
        let mut draft = None::<Draft>;
        let mut next = wanted.start;
        while next < wanted.end && draft.as_ref().is_none_or(|draft| draft.bytes() < bytes_max) {
            let batches = self.fetch_from_any(group, own, next..wanted.end, &mut nodes).await?;
            let base = batches[0].base;
            let segments = Arc::clone(segments);
            next = batches.last().map_or(next, StoredBatch::end);
            let write = move || {
                let mut draft = draft.map_or_else(|| Draft::begin(segments, base, compacted_to), Ok)?;
                for batch in batches {
                    draft.push(batch)?;
                }
                Ok(Some(draft))
            };
            draft = blocking_io(write).await?;
        }

        blocking_io(move || draft.map_or(Ok(()), Draft::commit)).await.map(|()| wanted.start..next)
    }

    /// Returns the first of the `wanted` batches, at least one. Moves the `nodes` that fail to the end.
    async fn fetch_from_any(
        &self,
        group: GroupId,
        own: Option<&Arc<Segments>>,
        wanted: Range<Offset>,
        nodes: &mut [NodeId],
    ) -> io::Result<Vec<StoredBatch>> {
        let mut error = io::Error::other("the partition has no other replica");
        let mut is_damaged = false;
        for _ in 0..nodes.len() {
            error = match self.fetch(group, wanted.clone(), nodes[0]).await {
                Ok(fetched) if fetched.deleted_before <= wanted.start => return Ok(fetched.batches),
                Ok(_) => io::Error::other(format!("{} has deleted offset {}", nodes[0], wanted.start)),
                Err(error) => error,
            };
            tracing::debug!(%group, node = %nodes[0], ?wanted, %error, "copy failed, trying the next replica");
            is_damaged |= error.kind() == io::ErrorKind::InvalidData;
            nodes.rotate_left(1);
        }

        // Copying the own batches is futile while the other replicas are only down.
        let Some(own) = own.filter(|_| is_damaged) else { return Err(error) };
        tracing::debug!(%group, ?wanted, "no other replica has intact batches, trying the own ones");
        let own = Arc::clone(own);
        let read = move || {
            let batches = own.read(wanted.start, PART_BYTES_MAX as usize).map_err(|_| error)?;
            Ok(batches.into_iter().filter_map(|batch| within(batch, &wanted)).collect())
        };
        blocking_io(read).await
    }

    /// Fetches the first of the `wanted` batches from `from`; see [`verify`].
    async fn fetch(&self, group: GroupId, wanted: Range<Offset>, from: NodeId) -> io::Result<Fetched> {
        let reply = self.request(group, wanted.start, from).await?;
        verify(reply, &wanted, from)
    }

    /// As [`Copier::fetch`], and keeps the fetches of the following parts in `ahead`.
    async fn fetch_in_sequence(
        &self,
        group: GroupId,
        wanted: Range<Offset>,
        from: NodeId,
        ahead: &mut Option<(ReadAhead, OwnedSemaphorePermit)>,
    ) -> io::Result<Fetched> {
        if let Some((parts, _)) = ahead {
            if let Some(reply) = parts.take(from, wanted.start).await {
                return verify(reply, &wanted, from);
            }
            tracing::debug!(%group, %from, ?wanted, "part was not fetched ahead, asking directly");
            *ahead = None;
        }

        let reply = self.request(group, wanted.start, from).await?;
        if self.throttle.is_link_fast()
            && let FetchReply::Batches { bytes, end, .. } = &reply
            && is_full(bytes, self.throttle.part_bytes())
            && let Ok(permit) = Arc::clone(&self.read_aheads).try_acquire_owned()
        {
            let source = Source {
                transport: Arc::new(Reserving(Arc::clone(&self.throttle))),
                from,
                group,
                bytes_max: self.throttle.part_bytes(),
                timeout: REQUEST_TIMEOUT,
                view: VIEW,
                until: wanted.end,
            };
            *ahead = ReadAhead::start(source, bytes, *end).map(|parts| (parts, permit));
        }
        verify(reply, &wanted, from)
    }

    async fn request(&self, group: GroupId, offset: Offset, from: NodeId) -> io::Result<FetchReply> {
        let request = FetchRequest { group, offset, bytes_max: self.throttle.part_bytes(), wait_ms: 0 };
        let answer = self.throttle.fetch(from, request.encode_for(VIEW), REQUEST_TIMEOUT).await;
        let answer = answer.map_err(|error| failure(from, &error))?;
        FetchReply::decode(answer).map_err(|error| failure(from, &error))
    }
}

/// Returns the first of the `wanted` batches that `from` hasn't deleted, verified; none if it has deleted all.
/// Fails with [`io::ErrorKind::InvalidData`] if `from` can't read them.
fn verify(reply: FetchReply, wanted: &Range<Offset>, from: NodeId) -> io::Result<Fetched> {
    let (mut bytes, deleted_before) = match reply {
        FetchReply::Batches { bytes, .. } => (bytes, Offset::ZERO),
        FetchReply::Trimmed { bytes, start, .. } => (bytes, start),
        FetchReply::NotHere => return Err(failure(from, &"it holds no replica")),
        FetchReply::Failed(reason) => return Err(io::Error::new(io::ErrorKind::InvalidData, failure(from, &reason))),
    };

    let start = wanted.start.max(deleted_before);
    let mut batches = Vec::<StoredBatch>::new();
    if start >= wanted.end {
        return Ok(Fetched { deleted_before, batches });
    }

    while let Some(batch) = StoredBatch::take_verified(&mut bytes).filter(|batch| batch.base < wanted.end) {
        if batches.last().map_or(batch.base > start, |before| before.end() != batch.base) {
            break;
        }
        batches.extend(within(batch, wanted));
    }

    match batches.last() {
        Some(last) if last.end() > wanted.start => Ok(Fetched { deleted_before, batches }),
        _ => Err(failure(from, &format!("it has no intact batch at offset {start}"))),
    }
}

fn failure(from: NodeId, reason: &dyn fmt::Display) -> io::Error {
    io::Error::other(format!("{from}: {reason}"))
}

/// Cuts a batch without records to the `wanted` offsets, because replicas join such batches in different ways.
fn within(batch: StoredBatch, wanted: &Range<Offset>) -> Option<StoredBatch> {
    let offsets = batch.base.max(wanted.start)..batch.end().min(wanted.end);
    if batch.is_empty() { StoredBatch::empty(offsets) } else { (!offsets.is_empty()).then_some(batch) }
}

impl fmt::Debug for Copier {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Copier").field("bytes_per_second", &self.throttle.bytes_per_second).finish_non_exhaustive()
    }
}
