//! Signals between processes on different nodes, and the interface to the network.
//!
//! All signals from one sender to one receiver must arrive in the order in which they were routed, or not at all. After
//! a lost connection, both sides call [`System::node_down`](crate::System::node_down). [`RemoteSignal::pair`] returns
//! sender and receiver, from which the router chooses a lane.
//!
//! The order of variants and fields is part of the wire format and must not change.

mod frame;
pub(crate) mod runtime_calls;

use std::pin::Pin;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_wire::message::{self, Format};
use tiebeam_wire::{NodeId, TraceContext};
use tiebeam_world::spans;

use crate::{CallError, ExitReason, NoConnection, Pid, Ref};

/// The version byte of the runtime's own calls and of [`RemoteSignal`]s in `tiebeam_wire::codec`.
pub(crate) const CODEC_VERSION: u8 = 1;

/// Sends signals to other nodes. `tiebeam-cluster` implements it.
pub trait Router: Send + Sync {
    /// Queues `signal` for node `to`, in order and without waiting. If too much data is queued for that node, returns a
    /// [`RoomFuture`], which senders await if they can.
    ///
    /// # Errors
    /// [`NoConnection`] if the signal was not queued. If a queued signal is lost later,
    /// [`System::node_down`](crate::System::node_down) reports the lost connection, and no later signal of that
    /// connection is delivered.
    fn route(&self, to: NodeId, signal: RemoteSignal) -> Result<Option<RoomFuture>, NoConnection>;

    /// Queues a signal like [`Router::route`], but its message may have the [`Format::Checked`]. If `to` may not read
    /// that, call [`RemoteSignal::remove_fingerprint`] first, as the default does.
    ///
    /// # Errors
    /// As [`Router::route`].
    fn route_checked(&self, to: NodeId, mut signal: RemoteSignal) -> Result<Option<RoomFuture>, NoConnection> {
        if self.format_for(to) == Format::Plain {
            signal.remove_fingerprint();
        }
        self.route(to, signal)
    }

    /// Returns the best format of messages that a node is known to read.
    fn format_for(&self, _to: NodeId) -> Format {
        Format::Plain
    }

    /// Attaches the shape of its type to an encoded message, if one of the nodes `to` may have another version of that
    /// type. [`Router::route`] does that for the message of a signal; this is for a message within another. The default
    /// does nothing.
    fn describe_for(&self, _to: &[NodeId], _message: &mut Bytes) {}

    /// Sends the queued signals. Code outside of actors calls it after each [`Router::route`]. The scheduler's workers
    /// call it when they are idle, and after the first turn that ends more than 50 us after the first queued signal, so
    /// that signals of several actors share a packet.
    fn flush(&self) {}

    /// Delivers signals that have arrived, if some are likely to have and if that needs no waiting. Idle workers call
    /// it repeatedly. After [`Polled::Arrived`], [`Router::flush`] follows as after [`Router::route`].
    fn poll(&self) -> Polled {
        Polled::Quiet
    }

    /// Delivers signals that have arrived, if that needs no waiting. Busy workers call it from time to time, because
    /// otherwise signals would wait until a worker is idle. [`Router::flush`] follows as after `poll`.
    fn look(&self) {}
}

/// Completes when there is room for more signals to a node, or when the connection is lost. Cancel safe.
pub type RoomFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Tells an idle worker what [`Router::poll`] found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Polled {
    /// Signals have arrived and were delivered.
    Arrived,
    /// Nothing arrived now, but something did a moment ago. Polling again is cheaper than going to sleep and being
    /// woken.
    Hot,
    /// Nothing arrived, and the worker can go to sleep.
    Quiet,
}

/// The receiver of a message.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Dest {
    /// The process with this pid.
    Pid(Pid),
    /// The process that has this name on the node when the message arrives.
    Name(String),
}

impl Dest {
    const fn pid(&self) -> Option<Pid> {
        match self {
            Self::Pid(pid) => Some(*pid),
            Self::Name(_) => None,
        }
    }
}

/// The cause of an exit signal, which determines its effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum ExitKind {
    /// A linked process ended. Ignored if the link no longer exists.
    Link,
    /// The link could not be created, or the connection to the linked process was lost.
    Broken,
    /// A process sent it explicitly. Only with this cause does [`ExitReason::Kill`] kill.
    Sent,
}

/// A signal from a process on one node to a process on another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum RemoteSignal {
    /// A call or a cast.
    Message {
        /// The sender; serial 0 if it is not an actor.
        from: Pid,
        /// The receiver, by its pid or by a name that the receiving node looks up.
        to: Dest,
        /// The tag of the message in the receiver's [`MessageTable`](crate::MessageTable).
        tag: u32,
        /// The message in the encoding of that table. The receiver decodes it in its own turn.
        body: Bytes,
        /// Identifies the call in its reply; `None` for a cast.
        reply: Option<Ref>,
        /// How long the caller still waits, in milliseconds; 0 for a cast.
        deadline_ms: u32,
    },
    /// The reply to a call.
    Reply {
        /// The actor that was called.
        from: Pid,
        /// The `from` of the call's message.
        to: Pid,
        /// The `reply` of the call's message, by which the caller's node finds the waiting call.
        call: Ref,
        /// The encoded reply, or the reason why there is none.
        result: Result<Bytes, CallError>,
    },
    /// `from` links to `to`.
    Link {
        /// The process that requests the link.
        from: Pid,
        /// The process to link to. If it doesn't exist, `from` gets an exit signal.
        to: Pid,
    },
    /// `from` removes its link to `to`.
    Unlink {
        /// The process that removes the link.
        from: Pid,
        /// The process that was linked. It answers with `UnlinkAck`.
        to: Pid,
        /// Counts the unlinks of the sender. The acknowledgement repeats it.
        id: u64,
    },
    /// `from` acknowledges an `Unlink`.
    UnlinkAck {
        /// The process that received the `Unlink`.
        from: Pid,
        /// The process that sent the `Unlink`.
        to: Pid,
        /// The id of the `Unlink`.
        id: u64,
    },
    /// An exit signal.
    Exit {
        /// The process that ended or that sent the signal.
        from: Pid,
        /// The process that ends by the signal, or gets it as a notification if it traps exits.
        to: Pid,
        /// Why `from` ended, or the reason that it chose. A long text is truncated.
        reason: ExitReason,
        /// Whether a link or an explicit request caused the signal, which determines its effect.
        kind: ExitKind,
    },
    /// `from` monitors `to`.
    Monitor {
        /// The process that gets the `Down`.
        from: Pid,
        /// The process whose end is to be reported.
        to: Pid,
        /// Identifies the monitor.
        monitor: Ref,
    },
    /// `from` removes its monitor on `to`.
    Demonitor {
        /// The process that no longer wants the `Down`.
        from: Pid,
        /// The process that forgets the monitor.
        to: Pid,
        /// The reference of the `Monitor` that is removed.
        monitor: Ref,
    },
    /// `from`, which `to` monitors, has ended.
    Down {
        /// The process that has ended, or that didn't exist.
        from: Pid,
        /// The process that sent the `Monitor`.
        to: Pid,
        /// The reference of that `Monitor`. Each monitor fires once.
        monitor: Ref,
        /// Why `from` ended. A long text is truncated.
        reason: ExitReason,
    },
    /// The mailbox of `from` is full. Senders on `to`'s node must wait.
    Full {
        /// The process whose mailbox is full.
        from: Pid,
        /// The pid with serial 0 of the node that must wait.
        to: Pid,
    },
    /// The mailbox of `from` has room again, or `from` has ended.
    Room {
        /// The process whose mailbox was full.
        from: Pid,
        /// The pid with serial 0 of the node that waits.
        to: Pid,
    },
    /// A message that belongs to a traced request. Boxed, because it would make all other signals larger.
    TracedMessage(Box<TracedMessage>),
}

/// A [`RemoteSignal::Message`] with the span that sent it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TracedMessage {
    /// The span that sent the message.
    pub trace: TraceContext,
    /// The sender; serial 0 if it is not an actor.
    pub from: Pid,
    /// The receiver, by its pid or by a name that the receiving node looks up.
    pub to: Dest,
    /// The tag of the message in the receiver's [`MessageTable`](crate::MessageTable).
    pub tag: u32,
    /// The message in the encoding of that table. The receiver decodes it in its own turn.
    pub body: Bytes,
    /// Identifies the call in its reply; `None` for a cast.
    pub reply: Option<Ref>,
    /// How long the caller still waits, in milliseconds; 0 for a cast.
    pub deadline_ms: u32,
}

// Signals are moved several times. Moving a larger value calls `memcpy`, which takes longer.
const _: () = assert!(size_of::<RemoteSignal>() <= 128);

impl RemoteSignal {
    /// Returns the size of the encoded message or reply that the signal carries.
    #[must_use]
    pub fn body_bytes(&self) -> usize {
        match self {
            Self::Message { body, .. } | Self::Reply { result: Ok(body), .. } => body.len(),
            Self::TracedMessage(message) => message.body.len(),
            _ => 0,
        }
    }

    /// Returns the encoded message or reply that the signal carries, if any.
    #[inline]
    pub fn body_mut(&mut self) -> Option<&mut Bytes> {
        match self {
            Self::Message { body, .. } | Self::Reply { result: Ok(body), .. } => Some(body),
            Self::TracedMessage(message) => Some(&mut message.body),
            _ => None,
        }
    }

    /// Creates a message. It belongs to the span within which this code runs, if there is one.
    #[inline]
    pub(crate) fn message(from: Pid, to: Dest, tag: u32, body: Bytes, call: Option<(Ref, u32)>) -> Self {
        let (reply, deadline_ms) = call.map_or((None, 0), |(reply, deadline_ms)| (Some(reply), deadline_ms));
        match spans::current() {
            None => Self::Message { from, to, tag, body, reply, deadline_ms },
            Some(trace) => {
                Self::TracedMessage(Box::new(TracedMessage { trace, from, to, tag, body, reply, deadline_ms }))
            }
        }
    }

    /// Removes the trace context from a message, for a node that doesn't know it.
    pub fn remove_trace(&mut self) {
        if let Self::TracedMessage(message) = self {
            let TracedMessage { from, to, tag, body, reply, deadline_ms, .. } = (**message).clone();
            *self = Self::Message { from, to, tag, body, reply, deadline_ms };
        }
    }

    /// Turns a message into its plain form, if it has one, for a node that doesn't read [`Format::Checked`].
    pub fn remove_fingerprint(&mut self) {
        match self {
            Self::Message { body, .. } => message::remove_fingerprint(body),
            Self::TracedMessage(traced) => message::remove_fingerprint(&mut traced.body),
            _ => {}
        }
    }

    /// Returns the sender, and the receiver if it is addressed by pid. Routers choose the lane by them.
    #[must_use]
    pub const fn pair(&self) -> (Pid, Option<Pid>) {
        match self {
            Self::Message { from, to, .. } => (*from, to.pid()),
            Self::TracedMessage(message) => (message.from, message.to.pid()),
            Self::Reply { from, to, .. }
            | Self::Link { from, to }
            | Self::Unlink { from, to, .. }
            | Self::UnlinkAck { from, to, .. }
            | Self::Exit { from, to, .. }
            | Self::Monitor { from, to, .. }
            | Self::Demonitor { from, to, .. }
            | Self::Down { from, to, .. }
            | Self::Full { from, to }
            | Self::Room { from, to } => (*from, Some(*to)),
        }
    }
}
