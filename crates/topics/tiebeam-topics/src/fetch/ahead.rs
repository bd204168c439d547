//! Keeps several fetches in flight while a reader checks and handles the previous records.
//!
//! A fetch is limited in bytes, so only its answer says where the next one begins. The offsets are therefore estimated
//! from the last full answer. An overlap is cut off, and a gap is closed by a smaller fetch.

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tiebeam_wire::{GroupId, NodeId};
use tiebeam_world::{Task, TaskGuard};

use super::{FetchReply, FetchRequest, FetchTransport};
use crate::Offset;
use crate::batch::{batches_from, offsets_of_batches};

/// The most fetches that are in flight or wait for the reader, beside one that closes a gap.
const FETCHES_MAX: usize = 3;

/// Consecutive answers of one replica. Ends at the end of the partition, since the reader itself then waits for new
/// records.
pub(super) struct ReadAhead {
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

/// The parameters of the fetches.
pub(super) struct Source {
    pub(super) transport: Arc<dyn FetchTransport>,
    pub(super) from: NodeId,
    pub(super) group: GroupId,
    pub(super) bytes_max: u32,
    pub(super) timeout: Duration,
}

struct Fetch {
    offset: Offset,
    answer: Task<Result<Bytes, String>>,
    _guard: TaskGuard,
}

impl ReadAhead {
    /// Starts fetching what follows `batches`, which are a full answer, in a partition that ends at `end`.
    pub(super) fn start(source: Source, batches: &Bytes, end: Offset) -> Option<Self> {
        let mut ahead = Self { source, next: Offset::ZERO, end, stride: 1, fetches: VecDeque::new() };
        ahead.advance(batches)?;
        Some(ahead)
    }

    /// Returns the answer of `from` for `offset`, whose batches aren't checked yet. Returns none if it wasn't fetched
    /// ahead or has no batches; the reader's own fetch then finds the reason. Cancel safe.
    pub(super) async fn take(&mut self, from: NodeId, offset: Offset) -> Option<FetchReply> {
        if (self.source.from, self.next) != (from, offset) {
            return None;
        }
        while self.fetches.get(1).is_some_and(|second| second.offset <= offset) {
            self.fetches.pop_front();
        }
        let first = self.fetches.front()?.offset;
        if first > offset {
            let gap = self.source.fetch(offset, self.bytes_for_gap(first.since(offset)));
            self.fetches.push_front(gap);
        }
        let answer = (&mut self.fetches.front_mut()?.answer).await;
        self.fetches.pop_front();
        let FetchReply::Batches { end, leader, bytes } = FetchReply::decode(answer.ok()?.ok()?).ok()? else {
            return None;
        };
        self.end = self.end.max(end);
        let unread = batches_from(&bytes, offset).filter(|unread| !unread.is_empty())?;
        self.advance(&bytes)?;
        Some(FetchReply::Batches { end: self.end, leader, bytes: unread })
    }

    /// Continues behind the `batches` of an answer.
    fn advance(&mut self, batches: &Bytes) -> Option<()> {
        let offsets = offsets_of_batches(batches).filter(|offsets| offsets.start < offsets.end)?;
        self.next = offsets.end;
        if is_full(batches, self.source.bytes_max) {
            self.stride = offsets.end.since(offsets.start);
        }
        while self.fetches.len() < FETCHES_MAX {
            let estimate = self.fetches.back().map(|last| last.offset.advance(self.stride));
            let offset = estimate.unwrap_or(self.next).max(self.next);
            if offset >= self.end {
                break;
            }
            self.fetches.push_back(self.source.fetch(offset, self.source.bytes_max));
        }
        Some(())
    }

    /// Returns a limit that is a little above the expected size of so many offsets, since a second gap costs more than
    /// an overlap.
    fn bytes_for_gap(&self, offsets: u64) -> u32 {
        let bytes_max = self.source.bytes_max;
        let expected = offsets.saturating_mul(u64::from(bytes_max)) / self.stride;
        u32::try_from(expected).unwrap_or(u32::MAX).saturating_add(bytes_max / 8).min(bytes_max)
    }
}

impl Source {
    fn fetch(&self, offset: Offset, bytes_max: u32) -> Fetch {
        let request = FetchRequest { group: self.group, offset, bytes_max, wait_ms: 0 };
        let answer = self.transport.fetch(self.from, request.encode(), self.timeout);
        let answer = tiebeam_world::spawn("topics.fetch_ahead", answer);
        Fetch { offset, _guard: answer.guard(), answer }
    }
}

/// Returns whether an answer is so large that there are probably more records.
pub(super) fn is_full(bytes: &Bytes, bytes_max: u32) -> bool {
    bytes.len() >= bytes_max as usize / 2
}
