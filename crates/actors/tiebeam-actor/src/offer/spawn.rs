//! Starts actors on other nodes, as `spawn/4`, `spawn_link/4` and `spawn_monitor/4` of OTP do.
//!
//! The other node links the new actor to its spawner before `init` runs, and its reply is the first signal of the new
//! actor that reaches the spawner. The spawner's own relations are created while that reply is received, so that all
//! later signals find them. If the spawner has given up by then, it stops the actor.
//!
//! The new actor stays linked until the spawner confirms that it knows of the actor, even if no link was requested. So
//! an actor whose spawner becomes unreachable during the start ends by itself.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures::TryFutureExt;
use serde::Serialize;
use tiebeam_wire::NodeId;
use tiebeam_wire::codec::{self, VALUE_BYTES_MAX};
use tokio::sync::oneshot;

use crate::message_types::describe_for;
use crate::process::Process;
use crate::relations::RemoteSpawner;
use crate::remote::CODEC_VERSION;
use crate::remote::runtime_calls::{SPAWN_TAG, SpawnRefusal, SpawnRequest};
use crate::signal::Signal;
use crate::{Actor, Addr, CallError, Ctx, Dest, ExitKind, ExitReason, Offer, Pid, Ref, SpawnError, System};

/// The spawner's end of the relations.
#[derive(Clone)]
struct RemoteChild {
    system: System,
    /// `Some` if a link or a monitor was requested.
    process: Option<Arc<dyn Process>>,
    spawner: RemoteSpawner,
}

/// How an actor is attached to one that it starts on another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Attachment {
    Link,
    Monitor,
}

/// Starts an actor on a node that offers it, which may be this one. Attaches it to a process if requested. Returns the
/// actor's address and the monitor.
async fn spawn_on<A: Actor, Q: Serialize>(
    system: System,
    node: NodeId,
    offer: Offer<A, Q>,
    args: Q,
    attach_to: Option<(Arc<dyn Process>, Attachment)>,
) -> Result<(Addr<A>, Ref), SpawnError> {
    let started = request_start(system, node, offer, args, attach_to).await;
    // Only a failure can come without waiting.
    tiebeam_world::consume_budget_on_error(started).await
}

/// Sends the request of [`spawn_on`], and waits for the reply.
async fn request_start<A: Actor, Q: Serialize>(
    system: System,
    node: NodeId,
    offer: Offer<A, Q>,
    args: Q,
    attach_to: Option<(Arc<dyn Process>, Attachment)>,
) -> Result<(Addr<A>, Ref), SpawnError> {
    let encoding = offer.args;
    let offer = offer.name();
    let mut args = encoding.encode(system.format_for([node]), &args).map(Bytes::from).map_err(|error| {
        tracing::warn!(%node, offer, %error, "could not send the arguments of an actor");
        SpawnError::Incompatible { node, offer }
    })?;
    describe_for(&system, &[node], &mut args);

    let (process, attachment) = attach_to.unzip();
    let pid = process.as_ref().map_or_else(|| system.sender(), |process| process.pid());
    let is_linked = attachment == Some(Attachment::Link);
    let is_monitored = attachment == Some(Attachment::Monitor);
    let body = Bytes::from(codec::encode(CODEC_VERSION, &SpawnRequest { args, is_linked, is_monitored }));

    let size = body.len();
    let limit = VALUE_BYTES_MAX - HEAD_BYTES - offer.len();
    if size > limit {
        return Err(SpawnError::TooLarge { offer, size, limit });
    }

    let call = system.next_ref();
    let spawner = RemoteSpawner { pid, call, is_linked, is_monitored };
    let remote_child = RemoteChild { system: system.clone(), process, spawner };
    let (result, started) = oneshot::channel();
    let mut pending = PendingSpawn { remote_child: remote_child.clone(), started };

    let on_reply = move |from, answer| {
        let started = decode_start(node, offer, from, answer);
        if let Ok(child) = started {
            remote_child.attach(child);
        }
        if let Err(Ok(child)) = result.send(started) {
            remote_child.stop_child(child);
        }
    };

    system.call_runtime(call, pid, (node, Dest::Name(offer.to_owned())), (SPAWN_TAG, body), Box::new(on_reply));
    let child = (&mut pending.started).await.unwrap_or(Err(SpawnError::NoConnection(node)))?;
    pending.remote_child.detach(child);
    Ok((system.addr(child), call))
}

impl System {
    /// Starts an actor on a node that [offers](System::offer) it, which may be this one, and waits until its `init`
    /// returns. Dropping the future before that stops the actor.
    ///
    /// # Errors
    /// [`SpawnError`] says what failed and on which node. After an error the actor does not run, or is about to end.
    /// The exception is an actor under a supervisor: if the connection was lost, its supervisor may restart it.
    pub fn spawn_on<A: Actor, Q: Serialize + Send>(
        &self,
        node: NodeId,
        offer: &Offer<A, Q>,
        args: Q,
    ) -> impl Future<Output = Result<Addr<A>, SpawnError>> + Send + use<A, Q> {
        spawn_on(self.clone(), node, *offer, args, None).map_ok(|(child, _)| child)
    }
}

impl<A: Actor> Ctx<A> {
    /// Starts an actor on a node that [offers](System::offer) it, and waits until its `init` returns. The node may be
    /// this one. The new actor is linked to this one before its `init` runs.
    ///
    /// # Errors
    /// [`SpawnError`] says what failed and on which node. No exit signal reports it again.
    pub fn spawn_link_on<B: Actor, Q: Serialize + Send>(
        &self,
        node: NodeId,
        offer: &Offer<B, Q>,
        args: Q,
    ) -> impl Future<Output = Result<Addr<B>, SpawnError>> + Send + use<A, B, Q> {
        let attach_to = (self.process(), Attachment::Link);
        spawn_on(self.system().clone(), node, *offer, args, Some(attach_to)).map_ok(|(child, _)| child)
    }

    /// Starts an actor as [`Ctx::spawn_link_on`] does, but monitors it instead of linking to it.
    ///
    /// # Errors
    /// As [`Ctx::spawn_link_on`]. No [`Info::Down`](crate::Info::Down) reports it again.
    pub fn spawn_monitor_on<B: Actor, Q: Serialize + Send>(
        &self,
        node: NodeId,
        offer: &Offer<B, Q>,
        args: Q,
    ) -> impl Future<Output = Result<(Addr<B>, Ref), SpawnError>> + Send + use<A, B, Q> {
        spawn_on(self.system().clone(), node, *offer, args, Some((self.process(), Attachment::Monitor)))
    }
}

/// The largest size of a message without its body and a name.
const HEAD_BYTES: usize = 127;

/// Decodes the reply to a request to start an actor.
fn decode_start(
    node: NodeId,
    offer: &'static str,
    from: Pid,
    answer: Result<Bytes, CallError>,
) -> Result<Pid, SpawnError> {
    let refusal = match answer {
        Ok(_) if from.serial != 0 => return Ok(from),
        Ok(refusal) => codec::decode(CODEC_VERSION, &refusal).map_err(|_| SpawnError::Unsupported(node))?,
        Err(CallError::NoConnection) => return Err(SpawnError::NoConnection(node)),
        Err(CallError::Overloaded) => return Err(SpawnError::Overloaded(node)),
        // The node looked for an actor with that name, because its version doesn't know the request.
        Err(_) => return Err(SpawnError::Unsupported(node)),
    };
    Err(match refusal {
        SpawnRefusal::NotOffered => SpawnError::NotOffered { node, offer },
        SpawnRefusal::Incompatible => SpawnError::Incompatible { node, offer },
        SpawnRefusal::Overloaded => SpawnError::Overloaded(node),
        SpawnRefusal::Start(reason) => SpawnError::Start { node, reason },
    })
}

impl RemoteChild {
    /// Creates the spawner's end of the relations. The child's end exists already.
    fn attach(&self, child: Pid) {
        let RemoteSpawner { pid, call, is_linked, is_monitored } = self.spawner;
        if let Some(process) = &self.process {
            process.flags().has_remote_relations.store(true, Ordering::SeqCst);
            process.with_relations(|relations| {
                if is_linked {
                    relations.links.linked(child);
                }
                if is_monitored {
                    relations.monitors.insert(call, child);
                }
            });
            // The spawner has already notified its links and won't do so again.
            if is_linked && process.exit_reason().is_some() {
                self.system.send(child, Signal::Exit { from: pid, reason: ExitReason::NoProc, kind: ExitKind::Broken });
            }
        }
    }

    /// Removes the temporary link if none was requested. Called only when the spawner knows of the child: until then
    /// the child must end with the connection.
    fn detach(&self, child: Pid) {
        let RemoteSpawner { pid, is_linked, .. } = self.spawner;
        if !is_linked {
            self.system.send(child, Signal::Unlink { from: pid, id: 0 });
        }
    }

    /// Stops a child that no spawner waits for.
    fn stop_child(&self, child: Pid) {
        let RemoteSpawner { pid, call, is_linked, .. } = self.spawner;
        let process = self.process.as_ref();
        // The spawner is ending. The link reports its true exit reason to the child.
        if is_linked && process.is_some_and(|process| process.flags().is_exiting.load(Ordering::Relaxed)) {
            return;
        }

        let unlinked = process.and_then(|process| {
            process.with_relations(|relations| {
                relations.monitors.remove(&call);
                relations.downs.remove(&call);
                relations.links.unlink(child)
            })
        });

        tracing::debug!(spawner = %pid, %child, "stopping a remote actor whose spawner no longer waits");
        // Stop first and unlink second: if the connection is lost in between, the link ends the child.
        self.system.stop_spawned(pid, child);
        if let Some(id) = unlinked {
            self.system.send(child, Signal::Unlink { from: pid, id });
        }
    }
}

/// A start whose result is awaited.
struct PendingSpawn {
    remote_child: RemoteChild,
    started: oneshot::Receiver<Result<Pid, SpawnError>>,
}

impl Drop for PendingSpawn {
    fn drop(&mut self) {
        self.started.close();
        // The start succeeded, but the result was never read.
        if let Ok(Ok(child)) = self.started.try_recv() {
            self.remote_child.stop_child(child);
        }
    }
}
