//! Messages to actors on other nodes.

use std::any::Any;

use bytes::Bytes;
use tiebeam_wire::codec::VALUE_BYTES_MAX;
use tiebeam_wire::message::{Format, Schema};
use tiebeam_wire::{Instant, NodeId};

use crate::message::{DecodeReply, Encoder, table_of};
use crate::raw::transfer::{self, MovedCall, Transfer};
use crate::remote::RemoteSignal;
use crate::system::RemoteRoom;
use crate::{Actor, CallError, Dest, Pid, RoomFuture, System};

/// Sends a cast. Returns a future to await before the next cast, if too much data is queued.
pub(super) fn cast<A: Actor, M: Send + 'static>(
    system: &System,
    node: NodeId,
    to: Dest,
    message: &M,
) -> Result<Option<RoomFuture>, CallError> {
    let entry = table_of::<A>().entry_of::<M>().ok_or(CallError::Incompatible)?;
    cast_any(system, node, to, entry.encoder(), message)
}

/// Sends a cast of any type. Separate, so that it is compiled once and not for each type.
fn cast_any(
    system: &System,
    node: NodeId,
    to: Dest,
    encoder: Encoder,
    message: &dyn Any,
) -> Result<Option<RoomFuture>, CallError> {
    let mut encoded = Encoded::new(system, node, encoder, message)?;
    let from = system.sender();
    let body = std::mem::take(&mut encoded.body);
    let size = body.len();
    let room =
        system.route(node, RemoteSignal::message(from, to, encoder.tag, body, None)).map_err(|_| not_sent(size))?;
    encoded.sent();
    Ok(room)
}

/// Explains why the router refused a message of `size` bytes. The router itself only says that it did.
#[cold]
pub(super) const fn not_sent(size: usize) -> CallError {
    /// More than the sender, the receiver and the deadline add to a message.
    const HEADER_BYTES_MAX: usize = 1024;
    if size > VALUE_BYTES_MAX - HEADER_BYTES_MAX { CallError::TooLarge } else { CallError::NoConnection }
}

/// An encoded message. If it is dropped before it was sent, the calls whose reply paths it contains fail.
struct Encoded<'a> {
    system: &'a System,
    body: Bytes,
    moved_calls: Vec<MovedCall>,
}

impl<'a> Encoded<'a> {
    #[inline]
    fn new(system: &'a System, node: NodeId, encoder: Encoder, message: &dyn Any) -> Result<Self, CallError> {
        let transfer = Transfer::to(system, node);
        // Asking the router takes a lock. It can turn a positional message into a plain one later, under the lock that
        // it needs anyway.
        let format = if encoder.schema.is_positional() { Format::Checked } else { system.format_for([node]) };
        let body = transfer::enter(&transfer, || encoder.encode(format, message));
        let mut encoded = Self { system, body: Bytes::new(), moved_calls: transfer.moved_calls.into_inner() };
        encoded.body = body.ok_or(CallError::Incompatible)?.into();
        Ok(encoded)
    }

    fn sent(mut self) {
        self.moved_calls.clear();
    }
}

impl Drop for Encoded<'_> {
    #[inline]
    fn drop(&mut self) {
        if !self.moved_calls.is_empty() {
            let serials: Vec<u64> = self.moved_calls.iter().map(|moved| moved.call.serial).collect();
            self.system.fail_calls(&serials, &CallError::NoConnection);
        }
    }
}

pub(super) async fn call<A: Actor, M: Send + 'static, R: Send + 'static>(
    system: &System,
    node: NodeId,
    to: Dest,
    message: M,
    deadline: Instant,
) -> Result<R, CallError> {
    let (encoded, tag, reply_schema, decode_reply) = {
        let entry = table_of::<A>().entry_of::<M>().ok_or(CallError::Incompatible)?;
        (Encoded::new(system, node, entry.encoder(), &message)?, entry.tag, entry.schemas.reply, entry.decode_reply)
    };
    drop(message);
    let body = send_call(system, (node, to), tag, encoded, deadline).await?;
    decode(system, (reply_schema, decode_reply), &body)
}

/// Calls with a message that its sender has encoded, and returns the encoded reply.
pub(super) async fn call_encoded(
    system: &System,
    to: Pid,
    (tag, body): (u32, Bytes),
    deadline: Instant,
) -> Result<Bytes, CallError> {
    let encoded = Encoded { system, body, moved_calls: Vec::new() };
    send_call(system, (to.node, Dest::Pid(to)), tag, encoded, deadline).await
}

async fn send_call(
    system: &System,
    (node, to): (NodeId, Dest),
    tag: u32,
    mut encoded: Encoded<'_>,
    deadline: Instant,
) -> Result<Bytes, CallError> {
    if system.room_at(node, &to) != RemoteRoom::Available {
        let left = deadline.since(tiebeam_world::now());
        let room = system.wait_for_room_at(node, &to);
        tiebeam_world::timeout(left, room).await.map_err(|_| CallError::Overloaded)?;
    }
    let mut pending = system.begin_call(node, &to)?;
    let left = deadline.since(tiebeam_world::now());
    let deadline_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);
    let body = std::mem::take(&mut encoded.body);
    let size = body.len();
    let signal = RemoteSignal::message(system.sender(), to, tag, body, Some((pending.call, deadline_ms)));
    system.route(node, signal).map_err(|_| not_sent(size))?;
    encoded.sent();
    let answer = tiebeam_world::timeout(left, &mut pending.answer).await.map_err(|_| CallError::Timeout)?;
    answer.unwrap_or(Err(CallError::NoConnection))
}

pub(super) fn decode<R: 'static>(
    system: &System,
    (schema, decode): (Schema, DecodeReply),
    body: &[u8],
) -> Result<R, CallError> {
    let reply: Box<dyn Any + Send> = transfer::enter(&Transfer::received(system, body), || decode(schema, body))
        .map_err(|error| {
            tracing::warn!(reply = std::any::type_name::<R>(), %error, "could not decode a reply from another node");
            // Not `Incompatible`, which promises that the handler didn't run.
            CallError::Unanswered
        })?;
    reply.downcast::<R>().map(|reply| *reply).map_err(|_| CallError::Unanswered)
}
