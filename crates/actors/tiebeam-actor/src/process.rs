//! A process of any actor type, as other threads see it.

use std::any::Any;
use std::ops::AddAssign;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_wire::{Instant, NodeId, TraceContext};

use crate::relations::Relations;
use crate::scheduler::Scheduler;
use crate::signal::Signal;
use crate::{CallError, ExitReason, Pid, Ref};

/// A process whose actor type is erased.
pub(crate) trait Process: Send + Sync {
    fn pid(&self) -> Pid;
    fn serial(&self) -> u64;
    fn kind(&self) -> &'static str;
    fn parent(&self) -> Option<Pid>;
    /// Returns the scheduler that runs the process.
    fn scheduler(&self) -> &Scheduler;
    /// Runs one turn. Doesn't consume the reference count of `self`, which the process itself owns.
    fn run_turn(self: Arc<Self>);
    /// Queues `signal`. Returns it if the process has ended.
    fn signal(&self, signal: Signal) -> Result<(), Signal>;
    /// Queues a message from another node.
    fn try_deliver(&self, inbound: InboundMessage, limit: MailboxLimit) -> Result<Delivered, Box<Rejected>>;
    /// Records that the mailbox was reported as full to other nodes. Returns whether it has room again, which must then
    /// be reported at once.
    fn mark_reported_full(&self) -> bool;
    /// Locks the relations of the process, if it has any. Send no signal while holding the lock.
    fn lock_relations(&self) -> MutexGuard<'_, Option<Box<Relations>>>;
    fn flags(&self) -> &ProcessFlags;
    fn exit_reason(&self) -> Option<&ExitReason>;
    /// Returns the type of the message that is being handled.
    fn handling(&self) -> Option<&'static str>;
    fn status(&self) -> ProcessStatus;
    fn queue_len(&self) -> usize;
    fn counts(&self) -> MessageCounts;
    /// Drops the contents of the process, which then never runs again. For the end of the runtime.
    fn abandon(self: Arc<Self>);
    fn as_any(self: Arc<Self>) -> Arc<dyn Any + Send + Sync>;
    /// Returns how this node sends encoded messages to the actor, if it takes all messages in that form.
    fn encoded_inbox(&self) -> Option<&'static EncodedInbox>;
}

/// A message as it travels between nodes: the tag of its type, and its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Encoded {
    /// The tag in the sender's [`MessageTable`](crate::MessageTable).
    pub tag: u32,
    /// The message in a format of `tiebeam_wire::message`.
    pub body: Vec<u8>,
}

/// Sends [`Encoded`] messages to a process of this node, as its own address would.
pub(crate) struct EncodedInbox {
    pub(crate) call: fn(Arc<dyn Process>, Encoded, Duration) -> EncodedReply,
    pub(crate) cast: fn(Arc<dyn Process>, Encoded) -> BoxFuture<'static, ()>,
    pub(crate) try_cast: fn(Arc<dyn Process>, Encoded) -> Result<(), CallError>,
}

pub(crate) type EncodedReply = BoxFuture<'static, Result<Vec<u8>, CallError>>;

impl dyn Process + '_ {
    /// Updates the relations of the process, and creates them if there are none.
    pub(crate) fn with_relations<T>(&self, change: impl FnOnce(&mut Relations) -> T) -> T {
        change(self.lock_relations().get_or_insert_default())
    }

    /// Updates the relations of the process if there are any.
    pub(crate) fn with_existing_relations<T>(&self, change: impl FnOnce(&mut Relations) -> T) -> Option<T> {
        self.lock_relations().as_deref_mut().map(change)
    }
}

/// Selects how many messages may wait in a mailbox whose senders wait for room.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MailboxLimit {
    /// Up to the configured limit.
    Normal,
    /// Up to 65,536 above the limit, because senders on other nodes learn late that the mailbox is full.
    Extended,
}

/// A message from another node that a process didn't take. It is returned in a box, which keeps the usual result small.
pub(crate) struct Rejected {
    /// Waits for `error` as its reply; `None` if the message was a cast.
    pub(crate) caller: Option<RemoteCaller>,
    pub(crate) error: CallError,
}

impl Rejected {
    pub(crate) fn boxed(caller: Option<RemoteCaller>, error: CallError) -> Box<Self> {
        Box::new(Self { caller, error })
    }
}

/// Reports how full the mailbox was when it accepted a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delivered {
    /// The message is within the limit.
    WithinLimit,
    /// The message is above the limit.
    AboveLimit,
}

/// Flags that are set for few processes. For all others, checking a flag avoids a more expensive lookup.
#[derive(Default)]
pub(crate) struct ProcessFlags {
    /// The process has relations to processes on other nodes.
    pub(crate) has_remote_relations: AtomicBool,
    /// The process has a name, or had one.
    pub(crate) has_name: AtomicBool,
    /// A signal ends the process. Set before the future of its handler is dropped.
    pub(crate) is_exiting: AtomicBool,
    /// The process handles no messages until it is resumed.
    pub(crate) is_suspended: AtomicBool,
    /// The process has short turns, see [`Ctx::set_brief`](crate::Ctx::set_brief).
    pub(crate) is_brief: AtomicBool,
}

/// The scheduling status of a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ProcessStatus {
    /// It waits for messages, or a handler awaits something.
    Waiting,
    /// It is ready and waits for a worker.
    Ready,
    /// It runs.
    Running,
    /// It is suspended and handles no messages.
    Suspended,
}

/// Message counts of one or more processes.
#[derive(Clone, Copy, Default)]
pub(crate) struct MessageCounts {
    /// Messages that a handler has begun to handle.
    pub(crate) handled: u64,
    /// Messages that were refused because the mailbox was full.
    pub(crate) refused: u64,
    /// Messages that were dropped, because the mailbox was full or because the caller no longer waited.
    pub(crate) dropped: u64,
}

impl AddAssign for MessageCounts {
    fn add_assign(&mut self, other: Self) {
        self.handled += other.handled;
        self.refused += other.refused;
        self.dropped += other.dropped;
    }
}

/// A message from another node whose tag was not yet looked up in the receiver's table.
pub(crate) struct InboundMessage {
    /// The node that has encoded it.
    pub(crate) from: NodeId,
    pub(crate) tag: u32,
    pub(crate) body: Bytes,
    pub(crate) caller: Option<RemoteCaller>,
    /// The span that sent the message, if its request is traced.
    pub(crate) trace: Option<Box<TraceContext>>,
}

// Moving a larger value calls `memcpy`, which takes longer.
const _: () = assert!(size_of::<InboundMessage>() <= 128);

/// The caller of an encoded message. Usually it is on another node.
pub(crate) struct RemoteCaller {
    /// The serial of the process on this node that was called.
    pub(crate) callee: u64,
    pub(crate) caller: Pid,
    pub(crate) call: Ref,
    pub(crate) deadline: Instant,
}
