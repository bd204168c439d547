//! Messages to and from actors that encode and decode them themselves, such as those of WebAssembly modules.
//!
//! Senders address such an actor by a type of their own with the same tags, as they do an actor on another node.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tiebeam_wire::message::Format;

use super::{Addr, downcast, remote};
use crate::message::{Encoder, table_of};
use crate::process::{Encoded, EncodedInbox, Process};
use crate::remote::runtime_calls::RESERVED_TAGS_MIN;
use crate::{Actor, CallError, Deferred, Dest, MessageTable, Pid, RemoteSignal, System};

/// The pause before an encoded cast is offered again to a full mailbox, whose credits only typed senders can wait for.
const ROOM_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// An actor of this node that takes [`Encoded`] messages.
#[derive(Clone)]
pub(super) struct Receiver {
    pub(super) system: System,
    pub(super) process: Arc<dyn Process>,
    pub(super) inbox: &'static EncodedInbox,
}

type Inbox = (&'static EncodedInbox, Arc<dyn Process>);
type Sending<T> = Result<BoxFuture<'static, Result<T, CallError>>, CallError>;

impl Receiver {
    pub(super) fn of(system: &System, process: &Arc<dyn Process>) -> Option<Self> {
        Some(Self { inbox: process.encoded_inbox()?, system: system.clone(), process: Arc::clone(process) })
    }

    pub(super) fn call<A: Actor, M: 'static, R: 'static>(self, message: &M, timeout: Duration) -> Sending<R> {
        let entry = table_of::<A>().entry_of::<M>().ok_or(CallError::Incompatible)?;
        let reply = (self.inbox.call)(self.process, encode(entry.encoder(), message)?, timeout);
        let system = self.system;
        let schema = entry.schemas.reply;
        let decode_reply = entry.decode_reply;
        Ok(reply.map(move |reply| remote::decode(&system, system.node(), schema, decode_reply, &reply?)).boxed())
    }

    pub(super) fn cast<A: Actor, M: 'static>(self, message: &M) -> Sending<()> {
        Ok((self.inbox.cast)(self.process, encode_for::<A, M>(message)?).map(Ok).boxed())
    }

    pub(super) fn try_cast<A: Actor, M: 'static>(self, message: &M) -> Result<(), CallError> {
        (self.inbox.try_cast)(self.process, encode_for::<A, M>(message)?)
    }
}

fn encode_for<A: Actor, M: 'static>(message: &M) -> Result<Encoded, CallError> {
    encode(table_of::<A>().entry_of::<M>().ok_or(CallError::Incompatible)?.encoder(), message)
}

fn encode(encoder: Encoder, message: &dyn std::any::Any) -> Result<Encoded, CallError> {
    Ok(Encoded { tag: encoder.tag, body: encoder.encode(Format::Checked, message).ok_or(CallError::Incompatible)? })
}

impl<A: Deferred<Encoded, Reply = Vec<u8>>> MessageTable<A> {
    /// Lets the actor take the messages of all other tags as they are encoded, from this node and from others. It
    /// replies in the same form.
    #[must_use]
    #[doc(hidden)]
    pub fn encoded(self) -> Self {
        fn addr<A: Actor>(process: Arc<dyn Process>) -> Addr<A> {
            Addr::of(downcast(process).expect("a process has the inbox of its own type"))
        }
        self.with_others(EncodedInbox {
            call: |to, message, timeout| Box::pin(async move { addr::<A>(to).call(message).timeout(timeout).await }),
            cast: |to, message| Box::pin(async move { addr::<A>(to).cast(message).await }),
            try_cast: |to, message| addr::<A>(to).try_cast(message),
        })
    }
}

impl System {
    /// Calls an actor on any node with a message that the caller has encoded. Returns the encoded reply.
    ///
    /// # Errors
    /// As for a call to another node. The tags that the runtime reserves are [`CallError::Incompatible`].
    #[doc(hidden)]
    pub async fn call_encoded(&self, to: Pid, message: Encoded, timeout: Duration) -> Result<Vec<u8>, CallError> {
        tiebeam_world::consume_budget().await;
        if let Some((inbox, process)) = self.inbox_for(to, &message)? {
            return (inbox.call)(process, message, timeout).await;
        }

        let tag = message.tag;
        let body = message.body.into();
        let reply = if self.is_local(to) {
            self.forward_call(to, tag, body, timeout)?.await
        } else {
            remote::call_encoded(self, to, tag, body, tiebeam_world::now() + timeout).await
        };
        reply.map(Vec::from)
    }

    /// Casts a message that the caller has encoded, and waits while the mailbox is full, as [`Addr::cast`] does.
    #[doc(hidden)]
    pub async fn cast_encoded(&self, to: Pid, message: Encoded) {
        tiebeam_world::consume_budget().await;

        match self.inbox_for(to, &message) {
            Err(_) => {}
            Ok(Some((inbox, process))) => (inbox.cast)(process, message).await,
            Ok(None) if self.is_local(to) => {
                let body = Bytes::from(message.body);
                while self.forward_cast(to, message.tag, body.clone()) == Err(CallError::Overloaded) {
                    tiebeam_world::sleep(ROOM_POLL_INTERVAL).await;
                }
            }
            Ok(None) => {
                self.wait_for_room_at(to.node, &Dest::Pid(to)).await;
                let signal =
                    RemoteSignal::message(self.sender(), Dest::Pid(to), message.tag, message.body.into(), None);
                if let Ok(Some(room)) = self.route(to.node, signal) {
                    room.await;
                }
            }
        }
    }

    /// Casts a message that the caller has encoded, without waiting.
    ///
    /// # Errors
    /// As [`Addr::try_cast`].
    #[doc(hidden)]
    pub fn try_cast_encoded(&self, to: Pid, message: Encoded) -> Result<(), CallError> {
        if let Some((inbox, process)) = self.inbox_for(to, &message)? {
            return (inbox.try_cast)(process, message);
        }
        let size = message.body.len();
        let dest = Dest::Pid(to);
        if self.is_local(to) {
            return self.forward_cast(to, message.tag, message.body.into());
        }
        if matches!(self.room_at(to.node, &dest), crate::system::RemoteRoom::Full(_)) {
            return Err(CallError::Overloaded);
        }
        let signal = RemoteSignal::message(self.sender(), dest, message.tag, message.body.into(), None);
        self.route(to.node, signal).map(drop).map_err(|_| remote::not_sent(size))
    }

    fn inbox_for(&self, to: Pid, message: &Encoded) -> Result<Option<Inbox>, CallError> {
        if message.tag >= RESERVED_TAGS_MIN {
            return Err(CallError::Incompatible);
        }
        Ok(self.process(to).and_then(|process| Some((process.encoded_inbox()?, process))))
    }
}
