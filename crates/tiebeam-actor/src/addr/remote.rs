//! Messages to actors on other nodes.

use std::any::Any;

use bytes::Bytes;
use tiebeam_wire::{Instant, NodeId};

use crate::message::{Encode, table_of};
use crate::raw::transfer::{self, Transfer};
use crate::remote::RemoteSignal;
use crate::system::RemoteRoom;
use crate::{Actor, CallError, Dest, RoomFuture, System};

/// Sends a cast. Returns a future to await before the next cast, if too much data is queued.
pub(super) fn cast<A: Actor, M: Send + 'static>(
    system: &System,
    node: NodeId,
    to: Dest,
    message: &M,
) -> Result<Option<RoomFuture>, CallError> {
    let entry = table_of::<A>().entry_of::<M>().ok_or(CallError::Incompatible)?;
    cast_any(system, node, to, (entry.tag, entry.encode), message)
}

/// Sends a cast of any type. Separate, so that it is compiled once and not for each type.
fn cast_any(
    system: &System,
    node: NodeId,
    to: Dest,
    (tag, encode): (u32, Encode),
    message: &dyn Any,
) -> Result<Option<RoomFuture>, CallError> {
    let mut encoded = Encoded::new(system, node, encode, message)?;
    let (from, body) = (system.sender(), std::mem::take(&mut encoded.body));
    let room =
        system.route(node, RemoteSignal::message(from, to, tag, body, None)).map_err(|_| CallError::NoConnection)?;
    encoded.sent();
    Ok(room)
}

/// An encoded message. If it is dropped before it was sent, the calls whose reply paths it contains fail.
struct Encoded<'a> {
    system: &'a System,
    body: Bytes,
    moved_calls: Vec<u64>,
}

impl<'a> Encoded<'a> {
    #[inline]
    fn new(system: &'a System, node: NodeId, encode: Encode, message: &dyn Any) -> Result<Self, CallError> {
        let transfer = Transfer::to(system, node);
        let body = transfer::enter(&transfer, || encode(message)).ok_or(CallError::Incompatible)?.into();
        Ok(Self { system, body, moved_calls: transfer.moved_calls.into_inner() })
    }

    fn sent(mut self) {
        self.moved_calls.clear();
    }
}

impl Drop for Encoded<'_> {
    #[inline]
    fn drop(&mut self) {
        if !self.moved_calls.is_empty() {
            self.system.fail_calls(&self.moved_calls, &CallError::NoConnection);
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
    let (mut encoded, tag, decode_reply) = {
        let entry = table_of::<A>().entry_of::<M>().ok_or(CallError::Incompatible)?;
        (Encoded::new(system, node, entry.encode, &message)?, entry.tag, entry.decode_reply)
    };
    drop(message);
    if system.room_at(node, &to) != RemoteRoom::Available {
        let left = deadline.since(tiebeam_world::now());
        let room = system.wait_for_room_at(node, &to);
        tiebeam_world::timeout(left, room).await.map_err(|_| CallError::Overloaded)?;
    }
    let mut pending = system.begin_call(node, &to)?;
    let left = deadline.since(tiebeam_world::now());
    let deadline_ms = u32::try_from(left.as_millis()).unwrap_or(u32::MAX);
    let body = std::mem::take(&mut encoded.body);
    let signal = RemoteSignal::message(system.sender(), to, tag, body, Some((pending.call, deadline_ms)));
    system.route(node, signal).map_err(|_| CallError::NoConnection)?;
    encoded.sent();
    let answer = tiebeam_world::timeout(left, &mut pending.answer).await.map_err(|_| CallError::Timeout)?;
    let body = answer.unwrap_or(Err(CallError::NoConnection))?;
    let reply: Box<dyn Any + Send> =
        transfer::enter(&Transfer::received(system), || decode_reply(&body)).map_err(|error| {
            tracing::warn!(%node, tag, %error, "could not decode a reply from another node");
            CallError::Incompatible
        })?;
    reply.downcast::<R>().map(|reply| *reply).map_err(|_| CallError::Incompatible)
}
