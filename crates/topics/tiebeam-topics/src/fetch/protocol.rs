//! The bytes of a fetch between nodes. A reply's batches follow its head unencoded: they come from the log and go to
//! the reader as they are.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use tiebeam_wire::codec::{self, DecodeError};
use tiebeam_wire::{GroupId, NodeId};

use crate::Offset;
use crate::partition::{AbortedRange, Isolation, Watermarks};

const VERSION: u8 = 1;

/// The first byte of a request with a group, and of the answer with the offset before which its replica is compacted.
pub(super) const COMPACTION_PROBE: u8 = 0xf3;

/// The first byte of a request with an [`Isolation`], for the log as it is stored. Needs cluster version 3. The reply's
/// head has this version too, and a [`LogStatus`].
const LOG_VERSION: u8 = 0xf6;

/// The form in which a reader gets the batches of transactions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum View {
    /// Committed records.
    Records,
    /// The batches as they are stored.
    Log(Isolation),
}

/// The watermarks and aborted transactions that belong to fetched batches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct LogStatus {
    /// The offsets of the replica that answered.
    pub watermarks: Watermarks,
    /// The aborted transactions among the batches.
    pub aborted: Vec<AbortedRange>,
}

impl View {
    pub(crate) const fn isolation(self) -> Isolation {
        match self {
            Self::Records => Isolation::ReadCommitted,
            Self::Log(isolation) => isolation,
        }
    }
}

/// Asks a node for records of a partition of which it holds a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchRequest {
    /// The partition's group.
    pub group: GroupId,
    /// The first offset of interest.
    pub offset: Offset,
    /// About how many bytes to send at most; at least one batch comes if there is any.
    pub bytes_max: u32,
    /// How long to wait if there is no record yet.
    pub wait_ms: u32,
}

/// The answer to a [`FetchRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FetchReply {
    /// The records from the requested offset on.
    Batches {
        /// The offset that the replica's next record will get.
        end: Offset,
        /// The leader of the partition, as far as the replica knows.
        leader: Option<NodeId>,
        /// Whole batches, concatenated, from the one that holds the offset on; empty if nothing came in time.
        bytes: Bytes,
    },
    /// The node holds no replica of the group.
    NotHere,
    /// The replica can't be read.
    Failed(String),
    /// The requested offset was deleted. Has the records from the first remaining one on.
    Trimmed {
        /// The offset of the first record that the replica keeps.
        start: Offset,
        /// The leader of the partition, as far as the replica knows.
        leader: Option<NodeId>,
        /// Whole batches, concatenated.
        bytes: Bytes,
    },
}

#[derive(Serialize, Deserialize)]
enum Head {
    Batches { end: Offset, leader: Option<NodeId> },
    NotHere,
    Failed(String),
    Trimmed { start: Offset, leader: Option<NodeId> },
}

impl FetchRequest {
    pub(super) const fn wait(&self) -> Duration {
        Duration::from_millis(self.wait_ms as u64)
    }

    /// The request as it is sent.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::encode(VERSION, self).into()
    }

    pub(crate) fn encode_for(&self, view: View) -> Bytes {
        match view {
            View::Records => self.encode(),
            View::Log(isolation) => codec::encode(LOG_VERSION, &(self, isolation)).into(),
        }
    }

    /// Reads what [`FetchRequest::encode`] wrote, or a request for the stored batches.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are not a request of this version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (request, _) = Self::decode_with_view(bytes)?;
        Ok(request)
    }

    pub(super) fn decode_with_view(bytes: &[u8]) -> Result<(Self, View), DecodeError> {
        match bytes.first() {
            Some(&LOG_VERSION) => codec::decode(LOG_VERSION, bytes).map(|(request, view)| (request, View::Log(view))),
            _ => Ok((codec::decode(VERSION, bytes)?, View::Records)),
        }
    }
}

impl FetchReply {
    /// The reply as it is sent: `[length of the head u32 le][head][batches]`.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        self.encode_with(None)
    }

    pub(super) fn encode_with(&self, status: Option<&LogStatus>) -> Bytes {
        let (head, batches) = match self {
            Self::Batches { end, leader, bytes } => (Head::Batches { end: *end, leader: *leader }, &bytes[..]),
            Self::Trimmed { start, leader, bytes } => (Head::Trimmed { start: *start, leader: *leader }, &bytes[..]),
            Self::NotHere => (Head::NotHere, &[][..]),
            Self::Failed(reason) => (Head::Failed(reason.clone()), &[][..]),
        };
        let head = match status {
            Some(status) => codec::encode(LOG_VERSION, &(head, status)),
            None => codec::encode(VERSION, &head),
        };
        let mut bytes = BytesMut::with_capacity(4 + head.len() + batches.len());
        bytes.put_u32_le(head.len() as u32);
        bytes.put_slice(&head);
        bytes.put_slice(batches);
        bytes.freeze()
    }

    /// Reads what [`FetchReply::encode`] wrote. The batches are not checked.
    ///
    /// # Errors
    /// [`DecodeError`] if the bytes are not a reply of this version.
    pub fn decode(bytes: Bytes) -> Result<Self, DecodeError> {
        Ok(Self::decode_with_status(bytes)?.0)
    }

    pub(super) fn decode_with_status(mut bytes: Bytes) -> Result<(Self, Option<LogStatus>), DecodeError> {
        let length = bytes.try_get_u32_le().map_err(|_| DecodeError::Empty)? as usize;
        if length > bytes.len() {
            return Err(DecodeError::Empty);
        }
        let head = bytes.split_to(length);
        let (head, status) = match head.first() {
            Some(&LOG_VERSION) => codec::decode(LOG_VERSION, &head).map(|(head, status)| (head, Some(status)))?,
            _ => (codec::decode(VERSION, &head)?, None),
        };
        let reply = match head {
            Head::Batches { end, leader } => Self::Batches { end, leader, bytes },
            Head::Trimmed { start, leader } => Self::Trimmed { start, leader, bytes },
            _ if !bytes.is_empty() => return Err(DecodeError::Trailing { left: bytes.len() }),
            Head::NotHere => Self::NotHere,
            Head::Failed(reason) => Self::Failed(reason),
        };
        Ok((reply, status))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn bytes_are_golden() {
        let offset = Offset::ZERO.advance(300);
        let request = FetchRequest { group: GroupId(7), offset, bytes_max: 9, wait_ms: 5 };
        assert_eq!(request.encode()[..], [1, 7, 251, 44, 1, 9, 5]);
        let reply = FetchReply::Batches { end: offset, leader: Some(NodeId(3)), bytes: Bytes::from_static(b"b") };
        assert_eq!(reply.encode()[..], [7, 0, 0, 0, 1, 0, 251, 44, 1, 1, 3, b'b']);
        let trimmed = FetchReply::Trimmed { start: offset, leader: None, bytes: Bytes::from_static(b"b") };
        assert_eq!(trimmed.encode()[..], [6, 0, 0, 0, 1, 3, 251, 44, 1, 0, b'b']);
    }

    #[test]
    fn bytes_of_a_fetch_of_the_log_are_golden() {
        let at = |offset| Offset::ZERO.advance(offset);
        let request = FetchRequest { group: GroupId(7), offset: at(3), bytes_max: 9, wait_ms: 5 };
        let view = View::Log(Isolation::ReadCommitted);
        assert_eq!(request.encode_for(view)[..], [0xf6, 7, 3, 9, 5, 1]);
        assert_eq!(FetchRequest::decode_with_view(&request.encode_for(view)).unwrap(), (request, view));
        let aborted = vec![AbortedRange { producer: 4, first: at(3), last: at(5) }];
        let status = LogStatus { watermarks: Watermarks { start: at(1), stable: at(6), end: at(8) }, aborted };
        let reply = FetchReply::Batches { end: at(8), leader: None, bytes: Bytes::from_static(b"b") };
        let bytes = reply.encode_with(Some(&status));
        assert_eq!(bytes[..], [11, 0, 0, 0, 0xf6, 0, 8, 0, 1, 6, 8, 1, 8, 3, 5, b'b']);
        assert_eq!(FetchReply::decode_with_status(bytes).unwrap(), (reply, Some(status)));
    }

    #[test]
    fn replies_round_trip() {
        let bytes = Bytes::from_static(b"batches");
        let trimmed = FetchReply::Trimmed { start: Offset::ZERO, leader: None, bytes: bytes.clone() };
        let batches = FetchReply::Batches { end: Offset::ZERO, leader: None, bytes };
        for reply in [batches, trimmed, FetchReply::NotHere, FetchReply::Failed("disk".to_owned())] {
            assert_eq!(FetchReply::decode(reply.encode()).unwrap(), reply);
        }
    }

    proptest! {
        #[test]
        fn any_bytes_decode_or_are_refused(bytes: Vec<u8>) {
            let _ = FetchRequest::decode(&bytes);
            let _ = FetchReply::decode(bytes.into());
        }
    }
}
