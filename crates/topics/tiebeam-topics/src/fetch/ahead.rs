//! Keeps several fetches in flight while a reader checks and handles the previous records.
//!
//! A fetch is limited in bytes, so only its answer says where the next one begins. The offsets are therefore estimated
//! from the last full answer. If that had 100 offsets and ended at 100, the fetches begin at 100, 200 and 300:
//!
//! - If the first answer ends at 210, the second one overlaps it. Its batches before 210 are cut off.
//! - If the first answer ends at 190, there is a gap. A smaller fetch from 190 on closes it.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tiebeam_wire::{GroupId, NodeId};
use tiebeam_world::{Task, TaskGuard};

use super::{FetchReply, FetchRequest, FetchTransport, View};
use crate::Offset;
use crate::batch::{batches_from, offsets_of_batches};

/// The most fetches that are in flight or wait for the reader, beside one that closes a gap.
const FETCHES_MAX: usize = 3;

/// Fetches consecutive answers of one replica before the reader asks for them. It stops at the end of the partition,
/// since the reader itself then waits for new records.
pub(crate) struct ReadAhead {
    source: Source,
    /// The end of the last answer that the reader has got.
    next: Offset,
    /// The latest end of the partition that the replica has reported.
    end: Offset,
    /// How many offsets a full answer is expected to have; at least 1.
    stride: u64,
    /// In the order of their offsets.
    fetches: VecDeque<Fetch>,
}

/// The replica that is read, and the limits of each fetch.
pub(crate) struct Source {
    pub(crate) transport: Arc<dyn FetchTransport>,
    pub(crate) from: NodeId,
    pub(crate) group: GroupId,
    /// The size limit of an answer. The replica exceeds it only to send one whole batch.
    pub(crate) bytes_max: u32,
    pub(crate) timeout: Duration,
    pub(crate) view: View,
    /// The offset from which the reader needs no records.
    pub(crate) until: Offset,
}

/// A request that runs in its own task, so that it proceeds while the reader is busy.
struct Fetch {
    /// The offset that was requested. The answer begins with the batch that holds it.
    offset: Offset,
    answer: Task<Result<Bytes, String>>,
    /// Stops the task when the fetch is dropped.
    _guard: TaskGuard,
}

impl ReadAhead {
    /// Starts fetching what follows `batches`, which are a full answer, in a partition that ends at `end`. Returns
    /// `None` if their headers can't be read.
    pub(crate) fn start(source: Source, batches: &Bytes, end: Offset) -> Option<Self> {
        let mut ahead = Self { source, next: Offset::ZERO, end, stride: 1, fetches: VecDeque::new() };
        ahead.advance(batches)?;
        Some(ahead)
    }

    /// Returns the answer of `from` for `offset`, whose batches aren't checked yet. Returns none if it wasn't fetched
    /// ahead or has no batches; the reader's own fetch then finds the reason. Cancel safe.
    pub(crate) async fn take(&mut self, from: NodeId, offset: Offset) -> Option<FetchReply> {
        // The reader has changed the replica, or has jumped to another offset.
        if from != self.source.from || offset != self.next {
            return None;
        }

        self.align_with(offset)?;

        // The fetch stays in the queue until it is answered, so that a cancelled call loses nothing.
        let finished = (&mut self.fetches.front_mut()?.answer).await;
        self.fetches.pop_front();
        let Ok(Ok(answer)) = finished else { return None };
        let Ok(FetchReply::Batches { end, leader, bytes }) = FetchReply::decode(answer) else { return None };
        self.end = self.end.max(end);

        // The answer may overlap the previous one.
        let unread = batches_from(&bytes, offset)?;
        if unread.is_empty() {
            return None;
        }

        self.advance(&bytes)?;
        Some(FetchReply::Batches { end: self.end, leader, bytes: unread })
    }

    /// Corrects the estimates, so that the first fetch is the one that begins at `offset` or closest before it. Returns
    /// `None` if no fetch is left.
    fn align_with(&mut self, offset: Offset) -> Option<()> {
        // The reader has passed the start of the second fetch, so that one can answer, and the first is needless.
        while self.fetches.get(1).is_some_and(|second| second.offset <= offset) {
            self.fetches.pop_front();
        }

        let first = self.fetches.front()?.offset;
        if first > offset {
            let gap = self.source.fetch(offset, self.bytes_for_gap(first.since(offset)));
            self.fetches.push_front(gap);
        }
        Some(())
    }

    /// Continues behind the `batches` of an answer. Returns `None` if their headers name no offsets.
    fn advance(&mut self, batches: &Bytes) -> Option<()> {
        let offsets = offsets_of_batches(batches).filter(|offsets| offsets.start < offsets.end)?;
        self.next = offsets.end;

        // A small answer, such as that for a gap, doesn't show how many offsets fit into one.
        if is_full(batches, self.source.bytes_max) {
            self.stride = offsets.end.since(offsets.start);
        }

        self.start_fetches();
        Some(())
    }

    /// Starts fetches, each a stride after the last, until there are enough or they reach the end of the partition.
    fn start_fetches(&mut self) {
        while self.fetches.len() < FETCHES_MAX {
            let offset = match self.fetches.back() {
                Some(last) => last.offset.advance(self.stride).max(self.next),
                None => self.next,
            };
            if offset >= self.end.min(self.source.until) {
                break;
            }
            self.fetches.push_back(self.source.fetch(offset, self.source.bytes_max));
        }
    }

    /// Returns a limit that is a little above the expected size of so many offsets, since a second gap costs more than
    /// an overlap.
    fn bytes_for_gap(&self, offsets: u64) -> u32 {
        let bytes_max = self.source.bytes_max;
        let expected = offsets.saturating_mul(u64::from(bytes_max)) / self.stride;
        let margin = bytes_max / 8;
        u32::try_from(expected).unwrap_or(u32::MAX).saturating_add(margin).min(bytes_max)
    }
}

impl Source {
    /// Sends a request that doesn't wait for new records.
    fn fetch(&self, offset: Offset, bytes_max: u32) -> Fetch {
        let request = FetchRequest { group: self.group, offset, bytes_max, wait_ms: 0 };
        let answer = self.transport.fetch(self.from, request.encode_for(self.view), self.timeout);
        let answer = tiebeam_world::spawn("topics.fetch_ahead", answer);
        Fetch { offset, _guard: answer.guard(), answer }
    }
}

/// Returns whether an answer is so large that there are probably more records.
pub(crate) fn is_full(bytes: &Bytes, bytes_max: u32) -> bool {
    bytes.len() >= bytes_max as usize / 2
}
