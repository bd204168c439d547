//! Lets a node check the requests of a confined edge to a group, and what the edge gets to see of the replies.

use bytes::Bytes;
use tiebeam_wire::{GroupId, codec};

use crate::message::{GroupReply, Kind, WIRE_VERSION, open_envelope};

/// Ends the text with which a confined edge is refused. Its client then doesn't try again.
pub const REFUSAL: &str = "a confined edge gets only what its own instances need";

/// Returns the query in a request, if the request only reads the state of `group`.
#[must_use]
pub fn query_of(request: &Bytes, group: GroupId) -> Option<Bytes> {
    let (addressed, kind, query) = open_envelope(request.clone())?;
    (addressed == group && matches!(kind, Kind::Query | Kind::Peek)).then_some(query)
}

/// Returns the state machine's answer in the reply to a query; none if the reply says why there is none.
///
/// # Errors
/// The reply can't be decoded.
pub fn answer_of(reply: &[u8]) -> Result<Option<Bytes>, codec::DecodeError> {
    match codec::decode(WIRE_VERSION, reply)? {
        GroupReply::Done(answer) => Ok(Some(answer)),
        GroupReply::NotLeader(_) | GroupReply::Unavailable(_) | GroupReply::Nothing => Ok(None),
    }
}

/// Returns the reply that carries `answer`.
#[must_use]
pub fn reply_with(answer: Bytes) -> Bytes {
    codec::encode(WIRE_VERSION, &GroupReply::Done(answer)).into()
}
