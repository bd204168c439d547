//! Sends casts and calls to actors on other nodes.
//!
//! The receiver's message table encodes a message, and the router takes it to the other node. A call is registered
//! under a new reference first, by which its reply finds the caller. `system/remote.rs` is the receiving side.

use std::any::Any;

use bytes::Bytes;
use tiebeam_wire::codec::VALUE_BYTES_MAX;
use tiebeam_wire::message::{Format, Schema, remove_shape};
use tiebeam_wire::{Instant, NodeId};

use crate::message::{DecodeReply, Encoder, table_of};
use crate::message_types::note_mismatch;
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
    let body = std::mem::take(&mut encoded.body);
    let size = body.len();
    let signal = RemoteSignal::message(system.sender(), to, encoder.tag, body, None);
    let room = system.route(node, signal).map_err(|_| not_sent(size))?;
    encoded.mark_sent();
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
    /// The calls whose [`ReplyTo`](crate::ReplyTo) travels inside the message, so that its receiver replies to them.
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

        // Built before the check, so that dropping it fails the moved calls if the message can't be encoded.
        let mut encoded = Self { system, body: Bytes::new(), moved_calls: transfer.moved_calls.into_inner() };
        encoded.body = body.ok_or(CallError::Incompatible)?.into();
        Ok(encoded)
    }

    /// Leaves the moved calls to the receiver of the message.
    fn mark_sent(mut self) {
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

/// Calls an actor on another node, and decodes its reply.
pub(super) async fn call<A: Actor, M: Send + 'static, R: Send + 'static>(
    system: &System,
    node: NodeId,
    to: Dest,
    message: M,
    deadline: Instant,
) -> Result<R, CallError> {
    let entry = table_of::<A>().entry_of::<M>().ok_or(CallError::Incompatible)?;
    let encoded = Encoded::new(system, node, entry.encoder(), &message)?;
    drop(message);

    let reply = send_call(system, node, to, entry.tag, encoded, deadline).await?;
    decode(system, node, entry.schemas.reply, entry.decode_reply, &reply)
}

/// Calls with a message that its sender has encoded, and returns the encoded reply.
pub(super) async fn call_encoded(
    system: &System,
    to: Pid,
    tag: u32,
    body: Bytes,
    deadline: Instant,
) -> Result<Bytes, CallError> {
    let encoded = Encoded { system, body, moved_calls: Vec::new() };
    let mut reply = send_call(system, to.node, Dest::Pid(to), tag, encoded, deadline).await?;
    // The sender may have been built before there were shapes.
    remove_shape(&mut reply);
    Ok(reply)
}

/// Sends a call once the receiver's mailbox has room, and waits for the encoded reply. Both waits end at `deadline`.
async fn send_call(
    system: &System,
    node: NodeId,
    to: Dest,
    tag: u32,
    mut encoded: Encoded<'_>,
    deadline: Instant,
) -> Result<Bytes, CallError> {
    // Nothing is sent yet, so a timeout is `Overloaded`: the caller may retry.
    if system.room_at(node, &to) != RemoteRoom::Available {
        let left = deadline.since(tiebeam_world::now());
        let room = system.wait_for_room_at(node, &to);
        tiebeam_world::timeout(left, room).await.map_err(|_| CallError::Overloaded)?;
    }
    // Registered before it is sent, since the reply may arrive at once.
    let mut pending = system.begin_call(node, &to)?;
    let left = deadline.since(tiebeam_world::now());
    let deadline_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);

    let body = std::mem::take(&mut encoded.body);
    let size = body.len();
    let signal = RemoteSignal::message(system.sender(), to, tag, body, Some((pending.call, deadline_ms)));
    system.route(node, signal).map_err(|_| not_sent(size))?;
    encoded.mark_sent();

    let answer = tiebeam_world::timeout(left, &mut pending.answer).await.map_err(|_| CallError::Timeout)?;
    answer.unwrap_or(Err(CallError::NoConnection))
}

/// Decodes the reply to a call.
pub(super) fn decode<R: 'static>(
    system: &System,
    from: NodeId,
    schema: Schema,
    decode_reply: DecodeReply,
    body: &[u8],
) -> Result<R, CallError> {
    let decoded = transfer::enter(&Transfer::received(system, body), || decode_reply(schema, body));
    let reply: Box<dyn Any + Send> = decoded.map_err(|error| {
        tracing::warn!(reply = std::any::type_name::<R>(), %error, "could not decode a reply from another node");
        note_mismatch(system, std::any::type_name::<R>(), from);
        // Not `Incompatible`, which promises that the handler didn't run.
        CallError::Unanswered
    })?;

    reply.downcast::<R>().map(|reply| *reply).map_err(|_| CallError::Unanswered)
}
