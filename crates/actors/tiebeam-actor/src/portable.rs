//! Lets addresses and reply paths travel inside messages to other nodes.
//!
//! An address is encoded as its pid. A reply path stays with its node: the other node gets a reference, to which it
//! replies as to a call.

use std::time::Duration;

use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use tiebeam_wire::{Incarnation, NodeId};

use crate::message::schema_of;
use crate::process::RemoteCaller;
use crate::raw::transfer::{self, MovedCall, Transfer};
use crate::{Actor, Addr, CallError, Pid, Ref, ReplyTo};

/// How long a reply path from another node may be used. Its caller usually stops waiting much earlier.
const REPLY_TIME_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The fields of the [`Pid`] and the [`Ref`] of a reply path. They have no names: the receiver encodes a message that
/// describes itself again to find lost fields, and a path is empty the second time.
type Path = [(NodeId, Incarnation, u64); 2];

/// Encodes the pid. The receiver gets an address of the same actor.
impl<A: Actor> Serialize for Addr<A> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.pid().serialize(serializer)
    }
}

/// Succeeds only within a message or reply that an actor or a caller receives from another node. The actor type isn't
/// checked, as with [`System::addr`](crate::System::addr).
impl<'de, A: Actor> Deserialize<'de> for Addr<A> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let pid = Pid::deserialize(deserializer)?;
        transfer::with(|transfer| transfer.map(|transfer| transfer.system.addr(pid)))
            .ok_or_else(|| D::Error::custom("an address can only be decoded in a message between actors"))
    }
}

/// Moves the reply path into a message to an actor on another node, which must then reply. If the node is lost, the
/// call fails with [`CallError::NoConnection`].
///
/// Anything else that encodes it, for example a message to a group, gets a path without a receiver.
impl<R: Serialize + DeserializeOwned + Send + 'static> Serialize for ReplyTo<R> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let path = |(pid, call): (Pid, Ref)| -> Path {
            [(pid.node, pid.incarnation, pid.serial), (call.node, call.incarnation, call.serial)]
        };
        transfer::with(|transfer| self.move_to(transfer?)).map(path).serialize(serializer)
    }
}

impl<'de, R: Serialize + DeserializeOwned + Send + 'static> Deserialize<'de> for ReplyTo<R> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Some([caller, call]) = Option::<Path>::deserialize(deserializer)? else {
            return Ok(Self::without_caller());
        };
        let (node, incarnation, serial) = caller;
        let caller = Pid { node, incarnation, serial };
        let (node, incarnation, serial) = call;
        let call = Ref { node, incarnation, serial };

        let remote = |transfer: &Transfer<'_>| {
            let system = transfer.system;
            let deadline = tiebeam_world::now() + REPLY_TIME_MAX;
            let caller = RemoteCaller { callee: system.sender().serial, caller, call, deadline };
            ReplyTo::remote(system, Some(caller)).with_encoding::<R>(schema_of::<R>(), transfer.format)
        };
        transfer::with(|transfer| transfer.map(remote))
            .ok_or_else(|| D::Error::custom("a reply path can only be decoded in a message between actors"))
    }
}

impl<R: Serialize + DeserializeOwned + Send + 'static> ReplyTo<R> {
    /// Registers a call to which the receiver of the message replies instead of this value.
    fn move_to(&self, transfer: &Transfer<'_>) -> Option<(Pid, Ref)> {
        let node = transfer.to?;
        let path = std::ptr::from_ref(self).addr();
        let Some(moved) = self.take_shared() else {
            // A message that turns out to need the self-describing format is encoded twice.
            let call = transfer.moved_calls.borrow().iter().find(|moved| moved.path == path)?.call;
            return Some((transfer.system.root(), call));
        };

        let system = transfer.system.clone();
        let call = transfer.system.expect_reply_from(
            node,
            Box::new(move |_, result| {
                let decode = |body: bytes::Bytes| {
                    transfer::enter(&Transfer::received(&system, &body), || schema_of::<R>().decode_whole::<R>(&body))
                };
                match result.and_then(|body| decode(body).map_err(|_| CallError::Unanswered)) {
                    Ok(reply) => moved.send(reply),
                    Err(error) => moved.refuse(error),
                }
            }),
        )?;

        transfer.moved_calls.borrow_mut().push(MovedCall { path, call });
        Some((transfer.system.root(), call))
    }
}
