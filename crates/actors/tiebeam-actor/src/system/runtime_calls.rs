//! Calls between runtimes: finds names and stops actors on other nodes.

use bytes::Bytes;
use tiebeam_wire::{NodeId, codec};

use super::System;
use crate::process::{Delivered, InboundMessage, Process, Rejected, RemoteCaller};
use crate::remote::CODEC_VERSION;
use crate::remote::runtime_calls::{FIND_NAME_TAG, STOP_TAG};
use crate::signal::Signal;
use crate::{CallError, Dest, ExitReason, Pid, Ref, RemoteSignal};

impl System {
    /// Looks up a name on a node, which may be this one, and passes the result to `then`.
    pub(crate) fn find(&self, node: NodeId, name: &str, then: impl FnOnce(Result<Pid, CallError>) + Send + 'static) {
        if node == self.node() {
            return then(self.whereis(name).ok_or(CallError::NoProc));
        }
        let dest = (node, Dest::Name(name.to_owned()));
        let on_reply = |from, answer| match answer {
            // No actor handles this call, so the process that refuses it is the one that has the name.
            Ok(_) | Err(CallError::Incompatible) => then(Ok(from)),
            Err(error) => then(Err(error)),
        };
        self.call_runtime(self.next_ref(), self.sender(), dest, (FIND_NAME_TAG, Bytes::new()), Box::new(on_reply));
    }

    /// Starts the monitor of a process that was found by name, unless the watcher has removed the monitor meanwhile.
    pub(crate) fn monitor_named_process(&self, watcher: &dyn Process, monitor: Ref, pid: Pid) {
        let watched =
            watcher.with_relations(|relations| relations.monitors.get_mut(&monitor).map(|watched| *watched = pid));
        if watched.is_some() {
            self.send(pid, Signal::Monitor { from: watcher.pid(), monitor });
        }
    }

    /// Ends an actor on another node after its waiting messages. Returns its exit reason.
    pub(crate) async fn stop_remote(
        &self,
        node: NodeId,
        to: Dest,
        reason: &ExitReason,
    ) -> Result<ExitReason, CallError> {
        let mut pending = self.begin_call(node, &to)?;
        let from = self.sender();
        let reply = Some(pending.call);
        let body = codec::encode(CODEC_VERSION, reason).into();
        let stop = RemoteSignal::Message { from, to, tag: STOP_TAG, body, reply, deadline_ms: u32::MAX };
        self.route(node, stop).map_err(|_| CallError::NoConnection)?;
        let ended = (&mut pending.answer).await.unwrap_or(Err(CallError::NoConnection))?;
        codec::decode(CODEC_VERSION, &ended).map_err(|_| CallError::Incompatible)
    }

    /// Stops an actor that `from` started and no longer needs, on any node.
    pub(crate) fn stop_spawned(&self, from: Pid, pid: Pid) {
        let reason = ExitReason::Shutdown;
        if self.is_local(pid) {
            return self.send(pid, Signal::Stop { reason });
        }
        let body = codec::encode(CODEC_VERSION, &reason).into();
        let stop = RemoteSignal::Message { from, to: Dest::Pid(pid), tag: STOP_TAG, body, reply: None, deadline_ms: 0 };
        // If there is no connection, the actor has ended or is about to end.
        let _ = self.route(pid.node, stop);
    }

    /// Handles a message with a tag that is not in the actor's table: a call of another runtime, or a mistake.
    #[cold]
    pub(crate) fn handle_unknown_tag(
        &self,
        process: &dyn Process,
        inbound: InboundMessage,
    ) -> Result<Delivered, Box<Rejected>> {
        let InboundMessage { tag, body, caller, .. } = inbound;
        match tag {
            STOP_TAG => return self.handle_stop(process, &body, caller),
            FIND_NAME_TAG => {}
            _ => {
                let pid = process.pid();
                let kind = process.kind();
                tracing::warn!(
                    %pid, kind, tag,
                    "refused a message from another node: its tag is not in the actor's message table"
                );
            }
        }
        Err(Rejected::boxed(caller, CallError::Incompatible))
    }

    fn handle_stop(
        &self,
        process: &dyn Process,
        body: &[u8],
        caller: Option<RemoteCaller>,
    ) -> Result<Delivered, Box<Rejected>> {
        let Ok(reason) = codec::decode(CODEC_VERSION, body) else {
            return Err(Rejected::boxed(caller, CallError::Incompatible));
        };
        let ended = self.wait(process.pid());
        if process.signal(Signal::Stop { reason }).is_err() {
            return Err(Rejected::boxed(caller, CallError::NoProc));
        }
        if let Some(caller) = caller {
            let system = self.clone();
            drop(tiebeam_world::spawn("actor.stop", async move {
                let reason = ended.await;
                system.answer(caller, Ok(codec::encode(CODEC_VERSION, &reason).into()));
            }));
        }
        Ok(Delivered::WithinLimit)
    }
}
