//! The command and the queries for done records.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_wire::codec;

use crate::Offset;
use crate::offset_ranges::OffsetRanges;

/// First byte of a [`CommitDone`].
const COMMIT_DONE: u8 = 23;

/// First byte of a [`DoneQuery`].
const DONE_QUERY: u8 = 7;

/// Commits the offset of a consumer without state, and adds records beyond it that are done. Needs cluster version 5.
/// Answered by [`CommitReply`](crate::partition::CommitReply).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CommitDone {
    pub(crate) consumer: String,
    /// The answer to [`DoneQuery::Generation`] before the records were read.
    pub(crate) generation: u64,
    /// The committed offset; 0 if there is none.
    pub(crate) expected: Offset,
    /// The new offset, which may equal `expected`.
    pub(crate) next: Offset,
    pub(crate) done: OffsetRanges,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum DoneQuery {
    /// Answered by the [`OffsetRanges`] beyond the consumer's offset.
    Ranges { consumer: String },
    /// Answered by the lags of the consumers that have done records beyond their offsets, by name.
    Lags,
    /// Answered by a number that each recovery of the partition changes.
    Generation,
}

impl CommitDone {
    pub(crate) fn encode(&self) -> Bytes {
        codec::encode(COMMIT_DONE, self).into()
    }

    /// Reads `command`; `None` if it is another command.
    pub(in crate::partition) fn decode(command: &[u8]) -> Option<Self> {
        codec::decode(COMMIT_DONE, command).ok()
    }
}

impl DoneQuery {
    pub(crate) fn encode(&self) -> Vec<u8> {
        codec::encode(DONE_QUERY, self)
    }

    /// Reads `request`; `None` if it is another query.
    pub(super) fn decode(request: &[u8]) -> Option<Self> {
        codec::decode(DONE_QUERY, request).ok()
    }
}
