//! Starts the [offered](System::offer) actors that processes on other nodes request.

use std::any::Any;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, RwLock};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_wire::{Incarnation, NodeId, codec};
use tiebeam_world::{lock, read_lock, undo, write_lock};

use super::System;
use crate::process::{Process, RemoteCaller};
use crate::relations::RemoteSpawner;
use crate::remote::CODEC_VERSION;
use crate::remote::runtime_calls::{SpawnRefusal, SpawnRequest};
use crate::{ExitReason, Pid, Ref};

/// The largest number of actors that are being started for other nodes at once. Further requests are refused.
const STARTS_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct Offers {
    /// Names are constants of the program, which bounds their number.
    by_name: RwLock<BTreeMap<&'static str, Offered>>,
    /// The process that requested each pending start. Entries are removed when the connection to the requesting node is
    /// lost.
    starts: Mutex<BTreeMap<Ref, Pid>>,
    is_overloaded: OnceLock<Box<dyn Fn() -> bool + Send + Sync>>,
}

/// The ways to start an offered actor.
#[derive(Clone)]
pub(crate) struct Offered {
    pub(crate) start: StartOffered,
    /// Its type names the `Starter`, which belongs to a higher layer.
    pub(crate) from_json: Arc<dyn Any + Send + Sync>,
    /// The `Handover`, which names the `Starter` too.
    pub(crate) handover: Option<Arc<dyn Any + Send + Sync>>,
}

/// Starts an actor for a process on another node, from the encoded arguments of the request.
type StartOffered =
    Arc<dyn Fn(System, Box<RemoteSpawner>, Bytes) -> BoxFuture<'static, Result<(), SpawnRefusal>> + Send + Sync>;

impl System {
    /// Makes the system refuse to start offered actors for other nodes, tasks and virtual actors while `check` returns
    /// true. A node sets this to its resource monitor. Only the first call has an effect.
    #[doc(hidden)]
    pub fn set_overload_check(&self, check: impl Fn() -> bool + Send + Sync + 'static) {
        // An error means that a check is set already.
        let _ = self.inner.offers.is_overloaded.set(Box::new(check));
    }

    /// Returns whether the node refuses new work, because its memory or file handles are about to run out.
    #[must_use]
    pub fn is_overloaded(&self) -> bool {
        self.inner.offers.is_overloaded.get().is_some_and(|check| check())
    }

    /// Returns the names of the actors that this node [offers](System::offer), in order.
    #[must_use]
    pub fn offers(&self) -> Vec<&'static str> {
        read_lock(&self.inner.offers.by_name).keys().copied().collect()
    }

    pub(crate) fn offered(&self, name: &str) -> Option<Offered> {
        read_lock(&self.inner.offers.by_name).get(name).cloned()
    }

    /// Adds an offer, or replaces the one with the same name.
    pub(crate) fn insert_offer(&self, name: &'static str, offered: Offered) {
        let replaced = write_lock(&self.inner.offers.by_name).insert(name, offered);

        undo::record("offer", || {
            let system = self.clone();
            async move {
                let mut by_name = write_lock(&system.inner.offers.by_name);
                match replaced {
                    Some(replaced) => by_name.insert(name, replaced),
                    None => by_name.remove(name),
                };
            }
        });
    }

    /// Removes an offer. Returns whether it existed.
    pub(crate) fn remove_offer(&self, name: &str) -> bool {
        write_lock(&self.inner.offers.by_name).remove(name).is_some()
    }

    /// Starts an actor at the request of `from`. Never waits.
    pub(super) fn spawn_for(&self, from: Pid, offer: &str, body: Bytes, call: Option<Ref>) {
        // Without a call there is nobody to reply to.
        let Some(call) = call else { return };
        let start = self.offered(offer).map(|offered| offered.start);
        let Some(start) = start else { return self.refuse_start(from, call, &SpawnRefusal::NotOffered) };

        {
            let mut starts = self.starts();
            if starts.len() >= STARTS_MAX || self.is_overloaded() {
                drop(starts);
                return self.refuse_start(from, call, &SpawnRefusal::Overloaded);
            }
            starts.insert(call, from);
        }

        let system = self.clone();
        drop(tiebeam_world::spawn("actor.start", async move {
            let started = async {
                let request = codec::decode(CODEC_VERSION, &body).map_err(|_| SpawnRefusal::Incompatible)?;
                let SpawnRequest { args, is_linked, is_monitored } = request;
                let remote_spawner = RemoteSpawner { pid: from, call, is_linked, is_monitored };
                start(system.clone(), Box::new(remote_spawner), args).await
            };

            // The closure that creates the arguments is user code and may panic.
            let started = AssertUnwindSafe(started).catch_unwind().await;
            let started = started.unwrap_or_else(|panic| Err(SpawnRefusal::Start(ExitReason::panicked(panic))));

            if let Err(refusal) = started
                && system.end_start(call)
            {
                system.refuse_start(from, call, &refusal);
            }
        }));
    }

    /// Tells the process that requested an actor that it runs, before any other signal of the actor. Returns `false` if
    /// the connection to that process was lost.
    #[cold]
    pub(crate) fn report_started(&self, process: &dyn Process) -> bool {
        let remote_spawner =
            process.lock_relations().as_deref().and_then(|relations| relations.remote_spawner.as_deref().copied());
        let Some(RemoteSpawner { pid, call, .. }) = remote_spawner else { return true };
        let is_awaited = self.end_start(call);
        if is_awaited {
            self.answer_start(process.pid(), pid, call, Bytes::new());
        }
        is_awaited
    }

    /// Cancels the starts that a node requested, after the connection to it was lost.
    pub(super) fn cancel_starts_for(&self, node: NodeId, incarnation: Incarnation) {
        self.starts().retain(|_, from| (from.node, from.incarnation) != (node, incarnation));
    }

    fn refuse_start(&self, from: Pid, call: Ref, refusal: &SpawnRefusal) {
        match refusal {
            // The reason is the program's text, and may hold its values.
            SpawnRefusal::Start(_) => tracing::debug!(%from, "actor for another node has failed in its start"),
            _ => tracing::debug!(%from, ?refusal, "refused to start an actor for another node"),
        }

        self.answer_start(self.root(), from, call, codec::encode(CODEC_VERSION, refusal).into());
    }

    fn answer_start(&self, by: Pid, to: Pid, call: Ref, answer: Bytes) {
        let deadline = tiebeam_world::now();
        self.answer(RemoteCaller { callee: by.serial, caller: to, call, deadline }, Ok(answer));
    }

    /// Removes a pending start. Returns whether it was still pending.
    fn end_start(&self, call: Ref) -> bool {
        self.starts().remove(&call).is_some()
    }

    fn starts(&self) -> MutexGuard<'_, BTreeMap<Ref, Pid>> {
        lock(&self.inner.offers.starts)
    }
}
