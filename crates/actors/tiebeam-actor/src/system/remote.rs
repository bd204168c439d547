//! Signals to and from other nodes.
//!
//! [`System::route`] hands a signal to the router, and the router of the other node passes it to [`System::deliver`].
//! A message goes into its receiver's mailbox still encoded. Its reply comes back the same way, and completes the call
//! that waits in `pending_calls.rs`. `addr/remote.rs` is the sending side of casts and calls.

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tiebeam_wire::message::Format;
use tiebeam_wire::{Incarnation, NodeId, TraceContext};
use tokio::sync::oneshot;

use super::System;
use super::pending_calls::{Callback, ReplyHandler, WaitingCall};
use crate::mismatches::Mismatches;
use crate::process::{Delivered, InboundMessage, MailboxLimit, Rejected, RemoteCaller};
use crate::remote::TracedMessage;
use crate::remote::runtime_calls::SPAWN_TAG;
use crate::scheduler::{Flush, yield_now};
use crate::signal::Signal;
use crate::{CallError, Dest, ExitReason, NoConnection, Pid, Ref, RemoteSignal, RoomFuture, Router};

/// A pending call to another node. Removed from the table when dropped, so that a late reply is discarded.
#[derive(Debug)]
pub(crate) struct PendingCall {
    system: System,
    pub(crate) call: Ref,
    pub(crate) answer: oneshot::Receiver<Result<Bytes, CallError>>,
}

impl Drop for PendingCall {
    fn drop(&mut self) {
        self.system.inner.calls.remove(self.call.serial);
    }
}

/// A call or a cast from another node, before its receiver is looked up.
struct ArrivedMessage {
    from: Pid,
    to: Dest,
    /// Selects the entry of the receiver's message table that decodes `body`.
    tag: u32,
    body: Bytes,
    /// Identifies the call in its reply; `None` for a cast.
    reply: Option<Ref>,
    /// How long the caller still waits, in milliseconds.
    deadline_ms: u32,
    trace: Option<Box<TraceContext>>,
}

impl System {
    pub(crate) fn describe_for(&self, to: &[NodeId], message: &mut Bytes) {
        if let Some(router) = self.inner.router.read().as_ref() {
            router.describe_for(to, message);
        }
    }

    pub(crate) fn mismatches(&self) -> &Mismatches {
        &self.inner.mismatches
    }

    /// Installs the router that sends signals to other nodes. Without a router, sending fails with [`NoConnection`].
    #[doc(hidden)]
    pub fn install_router(&self, router: Arc<dyn Router>) {
        *self.inner.router.write() = Some(router);
    }

    /// Returns the best format of messages that all of `nodes` are known to read. They may include this node.
    #[must_use]
    #[doc(hidden)]
    pub fn format_for(&self, nodes: impl IntoIterator<Item = NodeId>) -> Format {
        let router = self.inner.router.read();
        let is_checked = |node| {
            node == self.node() || router.as_ref().is_some_and(|router| router.format_for(node) == Format::Checked)
        };
        if nodes.into_iter().all(is_checked) { Format::Checked } else { Format::Plain }
    }

    /// Receives a signal that node `from` sent. Never waits. Call it in the order in which the signals arrived.
    ///
    /// If the receiver has ended, or belongs to another incarnation of this node, the sender is notified with `NoProc`.
    #[doc(hidden)]
    pub fn deliver(&self, from: NodeId, signal: RemoteSignal) {
        let (sender, _) = signal.pair();
        if sender.node != from || from == self.node() {
            tracing::warn!(%from, %sender, "dropped a signal whose sender is not on the node that sent it");
            return;
        }

        match signal {
            RemoteSignal::Message { from, to, tag, body, reply, deadline_ms } => {
                self.deliver_message(ArrivedMessage { from, to, tag, body, reply, deadline_ms, trace: None });
            }
            RemoteSignal::TracedMessage(message) => {
                let TracedMessage { trace, from, to, tag, body, reply, deadline_ms } = *message;
                let trace = Some(Box::new(trace));
                self.deliver_message(ArrivedMessage { from, to, tag, body, reply, deadline_ms, trace });
            }
            RemoteSignal::Reply { from, call, result, .. } => self.deliver_reply(from, call, result),
            RemoteSignal::Link { from, to } => self.deliver_signal(to, Signal::Link { from }),
            RemoteSignal::Unlink { from, to, id } => self.deliver_signal(to, Signal::Unlink { from, id }),
            RemoteSignal::UnlinkAck { from, to, id } => self.deliver_signal(to, Signal::UnlinkAck { from, id }),
            RemoteSignal::Exit { from, to, reason, kind } => {
                self.deliver_signal(to, Signal::Exit { from, reason, kind });
            }
            RemoteSignal::Monitor { from, to, monitor } => self.deliver_signal(to, Signal::Monitor { from, monitor }),
            RemoteSignal::Demonitor { from, to, monitor } => {
                self.deliver_signal(to, Signal::Demonitor { from, monitor });
            }
            RemoteSignal::Down { from, to, monitor, reason } => {
                self.deliver_signal(to, Signal::Down { from, monitor, reason });
            }
            RemoteSignal::Full { from, .. } => self.mark_full(from),
            RemoteSignal::Room { from, .. } => self.mark_room(from),
        }
    }

    /// Passes an encoded call to an actor of this node, and returns a future of the encoded reply. For code that
    /// transports calls by other means than a [`Router`].
    ///
    /// # Errors
    /// Returns [`CallError::NoProc`], [`CallError::Incompatible`] or [`CallError::Overloaded`] at once if the actor did
    /// not receive the call. The future fails like a call from another node.
    #[doc(hidden)]
    pub fn forward_call(
        &self,
        to: Pid,
        tag: u32,
        body: Bytes,
        timeout: Duration,
    ) -> Result<impl Future<Output = Result<Bytes, CallError>> + Send + use<>, CallError> {
        forward_call_from(self, self.node(), to, tag, body, timeout)
    }

    /// Passes an encoded cast to an actor of this node.
    ///
    /// # Errors
    /// Those that [`System::forward_call`] returns at once.
    #[doc(hidden)]
    pub fn forward_cast(&self, to: Pid, tag: u32, body: Bytes) -> Result<(), CallError> {
        forward_cast_from(self, self.node(), to, tag, body)
    }

    /// Declares the connection to an incarnation of `node` lost. All links, monitors and calls across it end once with
    /// `NoConnection`. Don't deliver signals of that connection afterwards.
    #[doc(hidden)]
    pub fn node_down(&self, node: NodeId, incarnation: Incarnation) {
        let lost = self.inner.calls.remove_lost(node, incarnation);
        tracing::debug!(%node, %incarnation, calls = lost.len(), "node is lost, ending its calls, links and monitors");
        for caller in lost {
            caller.complete(Pid { node, incarnation, serial: 0 }, Err(CallError::NoConnection));
        }

        self.forget_node_mailboxes(node, incarnation);
        self.cancel_starts_for(node, incarnation);

        for process in self.inner.processes.all() {
            // Only processes with relations to other nodes are woken. There may be a million others.
            if process.flags().has_remote_relations.load(Ordering::SeqCst) {
                let _ = process.signal(Signal::NodeDown { node, incarnation });
            }
        }
    }

    /// Sends a signal to another node. Returns a future to await before the next one, if too much data is queued.
    pub(crate) fn route(&self, to: NodeId, signal: RemoteSignal) -> Result<Option<RoomFuture>, NoConnection> {
        let router = self.inner.router.read();
        let router = router.as_ref().ok_or(NoConnection)?;
        let bytes = signal.body_bytes();
        let room = router.route_checked(to, signal)?;

        // A worker flushes the signals of several processes together.
        match self.inner.scheduler.note_unflushed_bytes(bytes) {
            Flush::Now => router.flush(),
            Flush::Later => {}
            // Much is queued, so the sender yields. That lets its worker flush and receive.
            Flush::Yield => return Ok(room.or_else(|| Some(Box::pin(yield_now())))),
        }
        Ok(room)
    }

    /// Registers a call to another node.
    ///
    /// # Errors
    /// [`CallError::Overloaded`] if too many calls are pending.
    pub(crate) fn begin_call(&self, node: NodeId, to: &Dest) -> Result<PendingCall, CallError> {
        let call = self.next_ref();
        let (caller, answer) = oneshot::channel();
        self.register_call(call, node, to, ReplyHandler::Call(caller)).map_err(|_| CallError::Overloaded)?;
        Ok(PendingCall { system: self.clone(), call, answer })
    }

    /// Registers a reply that a node will send although it was not called. `then` runs exactly once with the result.
    /// Returns `None` if too many calls are pending.
    pub(crate) fn expect_reply_from(&self, node: NodeId, then: Callback) -> Option<Ref> {
        let call = self.next_ref();
        // The receiver is not known by pid, as for a call by name.
        match self.register_call(call, node, &Dest::Name(String::new()), ReplyHandler::Callback(then)) {
            Ok(()) => Some(call),
            Err(refused) => {
                refused.complete(self.root(), Err(CallError::Overloaded));
                None
            }
        }
    }

    /// Fails pending calls whose message could not be sent.
    pub(crate) fn fail_calls(&self, serials: &[u64], error: &CallError) {
        for serial in serials {
            let waiting = self.inner.calls.remove(*serial);
            if let Some(waiting) = waiting {
                waiting.caller.complete(self.root(), Err(error.clone()));
            }
        }
    }

    /// Calls the runtime of a node, which may be this one. `then` runs exactly once with the result, even if the node
    /// can't be reached.
    pub(crate) fn call_runtime(
        &self,
        call: Ref,
        from: Pid,
        (node, to): (NodeId, Dest),
        (tag, body): (u32, Bytes),
        then: Callback,
    ) {
        if let Err(refused) = self.register_call(call, node, &to, ReplyHandler::Callback(then)) {
            return refused.complete(self.root(), Err(CallError::Overloaded));
        }

        let reply = Some(call);
        let deadline_ms = u32::MAX;
        if node == self.node() {
            return self.deliver_message(ArrivedMessage { from, to, tag, body, reply, deadline_ms, trace: None });
        }

        let message = RemoteSignal::Message { from, to, tag, body, reply, deadline_ms };
        if self.route(node, message).is_err() {
            self.fail_calls(&[call.serial], &CallError::NoConnection);
        }
    }

    /// Registers a pending call. Returns the reply handler if too many calls are pending.
    fn register_call(&self, call: Ref, node: NodeId, to: &Dest, caller: ReplyHandler) -> Result<(), ReplyHandler> {
        let incarnation = match to {
            Dest::Pid(pid) => Some(pid.incarnation),
            Dest::Name(_) => None,
        };

        let waiting = WaitingCall { node, incarnation, caller };
        self.inner.calls.insert(call.serial, waiting, self.inner.config.remote_calls_max as usize)
    }

    /// Sends a signal to a process on another node. If that fails, its sender is told as if the process had ended.
    pub(super) fn send_remote(&self, to: Pid, signal: Signal) {
        let Some(routed) = to_remote_signal(to, &signal) else {
            return self.bounce(to, signal, ExitReason::NoProc);
        };
        if self.route(to.node, routed).is_err() {
            tracing::debug!(%to, "signal can't be sent: no connection to its node");
            self.bounce(to, signal, ExitReason::NoConnection);
        }
    }

    fn deliver_signal(&self, to: Pid, signal: Signal) {
        if let Some(process) = self.process(to) {
            process.flags().has_remote_relations.store(true, Ordering::SeqCst);
        }
        if self.is_local(to) {
            self.send(to, signal);
        } else {
            tracing::warn!(%to, "dropped a signal that is addressed to another node");
        }
    }

    /// Sends the reply of a call to its caller.
    pub(crate) fn answer(&self, to: RemoteCaller, result: Result<Bytes, CallError>) {
        let RemoteCaller { callee, caller, call, .. } = to;
        let callee = Pid { serial: callee, ..self.root() };
        if self.is_local(caller) {
            return self.deliver_reply(callee, call, result);
        }

        let result = result.map_err(|error| match error {
            CallError::Exit(reason) => CallError::Exit(reason.truncated_for_remote()),
            error => error,
        });

        let reply = |result| RemoteSignal::Reply { from: callee, to: caller, call, result };
        if self.route(caller.node, reply(result)).is_err() {
            // If the connection is lost, the caller's node has already failed the call. If the reply was too large to
            // send, the caller must learn that none will come.
            let _ = self.route(caller.node, reply(Err(CallError::Unanswered)));
        }
    }

    /// Puts a message into the mailbox of its receiver, or tells the caller why that is impossible.
    fn deliver_message(&self, message: ArrivedMessage) {
        let ArrivedMessage { from, to, tag, body, reply, deadline_ms, trace } = message;
        let pid = match &to {
            Dest::Pid(pid) => Some(*pid),
            Dest::Name(offer) if tag == SPAWN_TAG => return self.spawn_for(from, offer, body, reply),
            Dest::Name(name) => self.whereis(name),
        };

        let caller = reply.map(|call| RemoteCaller {
            callee: pid.map_or(0, |pid| pid.serial),
            caller: from,
            call,
            deadline: tiebeam_world::now() + Duration::from_millis(u64::from(deadline_ms)),
        });
        let process = pid.and_then(|pid| self.process(pid));
        let (Some(pid), Some(process)) = (pid, process) else {
            if let Some(caller) = caller {
                self.answer(caller, Err(CallError::NoProc));
            }
            return;
        };

        // A caller gets an error if the mailbox is full. The sender of a cast can't get one, so casts may exceed the
        // limit.
        let limit = if caller.is_some() { MailboxLimit::Normal } else { MailboxLimit::Extended };
        match process.try_deliver(InboundMessage { from: from.node, tag, body, caller, trace }, limit) {
            Ok(Delivered::WithinLimit) => {}
            Ok(Delivered::AboveLimit) => {
                self.report_full(pid, from);
                // If the mailbox has emptied meanwhile, nothing else would release the sender.
                if process.mark_reported_full() {
                    self.report_room(pid);
                }
            }
            Err(rejected) => {
                let Rejected { caller, error } = *rejected;
                if let Some(caller) = caller {
                    self.answer(caller, Err(error));
                }
            }
        }
    }

    /// Completes the call that a reply belongs to. The reply is discarded if the caller no longer waits.
    fn deliver_reply(&self, from: Pid, call: Ref, result: Result<Bytes, CallError>) {
        // An earlier incarnation of this node may have made the call, with a serial that is in use again.
        if (call.node, call.incarnation) != (self.node(), self.incarnation()) {
            return;
        }

        if let Some(waiting) = self.inner.calls.remove_answered(call.serial, from.node) {
            waiting.caller.complete(from, result);
        }
    }
}

/// As [`System::forward_call`], for a message that the node `from` has encoded.
///
/// # Errors
/// As [`System::forward_call`].
pub fn forward_call_from(
    system: &System,
    from: NodeId,
    to: Pid,
    tag: u32,
    body: Bytes,
    timeout: Duration,
) -> Result<impl Future<Output = Result<Bytes, CallError>> + Send + use<>, CallError> {
    let process = system.process(to).ok_or(CallError::NoProc)?;
    let mut pending = system.begin_call(system.node(), &Dest::Pid(to))?;

    let deadline = tiebeam_world::now() + timeout;
    let caller = RemoteCaller { callee: to.serial, caller: system.root(), call: pending.call, deadline };
    let inbound = InboundMessage { from, tag, body, caller: Some(caller), trace: None };
    process.try_deliver(inbound, MailboxLimit::Normal).map_err(|rejected| rejected.error)?;

    Ok(async move {
        let left = deadline.since(tiebeam_world::now());
        let answer = tiebeam_world::timeout(left, &mut pending.answer).await.map_err(|_| CallError::Timeout)?;
        answer.unwrap_or(Err(CallError::Unanswered))
    })
}

/// As [`System::forward_cast`], for a message that the node `from` has encoded.
///
/// # Errors
/// As [`System::forward_cast`].
pub fn forward_cast_from(system: &System, from: NodeId, to: Pid, tag: u32, body: Bytes) -> Result<(), CallError> {
    let process = system.process(to).ok_or(CallError::NoProc)?;
    let inbound = InboundMessage { from, tag, body, caller: None, trace: None };
    process.try_deliver(inbound, MailboxLimit::Normal).map_err(|rejected| rejected.error)?;
    Ok(())
}

/// Converts a signal to its wire format. Returns `None` for signals that never leave their node.
fn to_remote_signal(to: Pid, signal: &Signal) -> Option<RemoteSignal> {
    Some(match signal {
        Signal::Link { from } => RemoteSignal::Link { from: *from, to },
        Signal::Unlink { from, id } => RemoteSignal::Unlink { from: *from, to, id: *id },
        Signal::UnlinkAck { from, id } => RemoteSignal::UnlinkAck { from: *from, to, id: *id },
        Signal::Exit { from, reason, kind } => {
            RemoteSignal::Exit { from: *from, to, reason: reason.clone().truncated_for_remote(), kind: *kind }
        }
        Signal::Monitor { from, monitor } => RemoteSignal::Monitor { from: *from, to, monitor: *monitor },
        Signal::Demonitor { from, monitor } => RemoteSignal::Demonitor { from: *from, to, monitor: *monitor },
        Signal::Down { from, monitor, reason } => {
            RemoteSignal::Down { from: *from, to, monitor: *monitor, reason: reason.clone().truncated_for_remote() }
        }
        Signal::Wait(_)
        | Signal::Timer { .. }
        | Signal::NodeDown { .. }
        | Signal::Unanswered(_)
        | Signal::Stop { .. }
        | Signal::Inspect(_) => return None,
    })
}
