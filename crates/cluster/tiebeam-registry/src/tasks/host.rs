//! The actor that runs tasks for other nodes.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, RwLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tiebeam_actor::message_types::caller_of;
use tiebeam_actor::task::TaskError;
use tiebeam_actor::{
    Actor, Addr, ChildError, Ctx, Deferred, DynamicSpec, ExitReason, MessageTable, ReplyTo, System, TaskSupervisor,
};
use tiebeam_wire::NodeId;
use tiebeam_world::{lock, read_lock};

use super::TASKS_MAX;
use crate::context::spawn;
use crate::groups::GroupsContext;

/// Decodes the argument from a node, and returns the future that runs the function, or `None` if decoding fails. The future returns
/// `None` if the result can't be encoded.
pub(crate) type Entry = Arc<dyn Fn(&System, NodeId, Bytes) -> Option<BoxFuture<'static, Option<Bytes>>> + Send + Sync>;

/// A node that runs tasks for others.
pub trait TasksContext: GroupsContext {
    /// Returns the tasks of this node.
    fn tasks(&self) -> &TaskHost;
}

/// The functions that a node offers, and the number of its tasks that run on each other node.
#[derive(Default)]
pub struct TaskHost {
    pub(super) functions: RwLock<BTreeMap<&'static str, Entry>>,
    pub(super) in_flight: Mutex<BTreeMap<NodeId, usize>>,
    host: tokio::sync::Mutex<Option<Addr<Host>>>,
}

impl fmt::Debug for TaskHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TaskHost").finish_non_exhaustive()
    }
}

impl TaskHost {
    /// Returns the host, after starting it if necessary.
    pub(super) async fn start(node: &Arc<dyn TasksContext>) -> Result<Addr<Host>, ExitReason> {
        let mut running = node.tasks().host.lock().await;
        if let Some(host) = running.as_ref().filter(|host| node.system().is_alive(host.pid())) {
            return Ok(host.clone());
        }
        let host = node.system().spawn::<Host>(Arc::downgrade(node)).await?;
        *running = Some(host.clone());
        Ok(host)
    }

    /// Ends the host and its tasks, for a node that has left.
    pub async fn stop(&self, system: &System) {
        if let Some(host) = self.host.lock().await.take() {
            system.exit(host.pid(), ExitReason::Shutdown);
        }
    }

    /// Counts a task until the guard is dropped.
    pub(super) fn track_task(&self, node: NodeId) -> RunningTaskGuard<'_> {
        *lock(&self.in_flight).entry(node).or_default() += 1;
        RunningTaskGuard { host: self, node }
    }
}

pub(super) struct RunningTaskGuard<'a> {
    host: &'a TaskHost,
    node: NodeId,
}

impl Drop for RunningTaskGuard<'_> {
    fn drop(&mut self) {
        let mut in_flight = lock(&self.host.in_flight);
        if let Some(count) = in_flight.get_mut(&self.node) {
            *count -= 1;
            if *count == 0 {
                in_flight.remove(&self.node);
            }
        }
    }
}

/// A request to run a task. The order of fields is part of the wire format.
#[derive(Serialize, Deserialize)]
pub(crate) struct Run {
    pub(super) function: String,
    pub(super) body: Bytes,
    pub(super) timeout_ms: u32,
}

/// Describes why a task has no result. The order of variants is part of the wire format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Failure {
    NoFunction,
    Incompatible,
    Overloaded,
    Timeout,
    Exit(ExitReason),
}

/// Starts tasks under its own supervisor, which ends with it.
pub(crate) struct Host {
    node: Weak<dyn TasksContext>,
    tasks: Addr<TaskSupervisor>,
}

impl Actor for Host {
    type Args = Weak<dyn TasksContext>;

    async fn init(node: Weak<dyn TasksContext>, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        let spec = DynamicSpec { children_max: TASKS_MAX, ..DynamicSpec::default() };
        let tasks = ctx.spawn_link::<TaskSupervisor>(spec).await?;
        Ok(Self { node, tasks })
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call_deferred::<Run>(1).unchecked()
    }
}

impl Deferred<Run> for Host {
    type Reply = Result<Bytes, Failure>;

    async fn handle_call(&mut self, run: Run, reply_to: ReplyTo<Self::Reply>, ctx: &mut Ctx<Self>) {
        let Some(node) = self.node.upgrade() else { return };
        if ctx.system().is_overloaded() {
            tracing::debug!(function = %run.function, "task refused: this node is overloaded");
            return reply_to.send(Err(Failure::Overloaded));
        }

        let functions = &node.tasks().functions;
        let entry = read_lock(functions).get(&*run.function).cloned();
        let Some(entry) = entry else { return reply_to.send(Err(Failure::NoFunction)) };

        let body = run.body;
        let system = ctx.system().clone();
        let caller = caller_of(&system, &reply_to);
        // Decode within the task as well: this runs the user's code, which may panic.
        let work = async move {
            match entry(&system, caller, body) {
                Some(work) => work.await.ok_or(Failure::Incompatible),
                None => Err(Failure::Incompatible),
            }
        };

        match self.tasks.async_nolink(work).await {
            Ok(task) => {
                let task = task.timeout(Duration::from_millis(u64::from(run.timeout_ms)));
                let answer = async move { reply_to.send(task.await.unwrap_or_else(|error| Err(failure(error)))) };
                drop(spawn(node.runtime(), "cluster.task", answer));
            }
            Err(error) => reply_to.send(Err(failure(error))),
        }
    }
}

fn failure(error: TaskError) -> Failure {
    match error {
        TaskError::Timeout => Failure::Timeout,
        TaskError::Exit(reason) => Failure::Exit(reason),
        TaskError::Start(ChildError::TooMany { .. }) => Failure::Overloaded,
        other => Failure::Exit(ExitReason::other(other)),
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::codec;

    use super::*;

    /// These bytes are the wire format: a change breaks communication between nodes of different versions.
    #[test]
    fn tasks_and_their_failures_are_golden() {
        let run = Run { function: "f".into(), body: Bytes::from_static(b"x"), timeout_ms: 5 };
        assert_eq!(codec::encode(1, &run), [1, 1, b'f', 1, b'x', 5]);
        let all = [Failure::NoFunction, Failure::Incompatible, Failure::Overloaded, Failure::Timeout];
        assert_eq!(all.map(|failure| codec::encode(1, &failure)), [[1, 0], [1, 1], [1, 2], [1, 3]]);
        assert_eq!(codec::encode(1, &Failure::Exit(ExitReason::Killed)), [1, 4, 3]);
    }
}
