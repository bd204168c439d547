//! Background work under the node's task supervisor: named, bounded, listed, cancellable, and drained at a stop.
//!
//! ```
//! # async fn example(node: tiebeam_node::Handle) -> Result<(), Box<dyn std::error::Error>> {
//! let tasks = node.tasks();
//! let sum = tasks.spawn("sum", async { (1..=100).sum::<u32>() }).await?;
//! assert_eq!(sum.await?, 5050);
//! # Ok(())
//! # }
//! ```
//!
//! Each task is a process under the supervisor `foundation/tasks`. It runs once and is never restarted. Its panic
//! harms nothing else. It outlives the code that started it, but not its node.

mod error;
mod running;

use std::future::IntoFuture;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tiebeam_actor::task::TaskError;
use tiebeam_actor::{Addr, CallError, ChildSpec, DynamicSpec, ExitReason, Pid, System, Task, TaskSupervisor};
pub use tiebeam_api::TaskView;
use tiebeam_metrics::Scrape;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, TryAcquireError, oneshot, watch};

pub use self::error::{CancelTaskError, SpawnTaskError};
use self::running::Running;

/// The length of the longest name of a task, in bytes. A longer one is refused.
pub const NAME_BYTES_MAX: usize = 256;

/// How long a start waits for a supervisor that is being restarted.
const RESTART_WAIT: Duration = Duration::from_secs(15);

/// How long a cancellation waits for the end of its task.
const CANCEL_WAIT: Duration = Duration::from_secs(2);

/// The limits of the supervised background tasks in a program of your own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct BackgroundSection {
    /// How many tasks may run at once, from 1 to 100,000.
    pub tasks_max: u32,
    /// How long a stopping node waits for its tasks before it cancels them, at most 600,000.
    pub drain_ms: u64,
}

impl Default for BackgroundSection {
    fn default() -> Self {
        Self { tasks_max: 10_000, drain_ms: 5_000 }
    }
}

/// Starts, lists and cancels the background tasks of a node. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Tasks {
    node: Arc<str>,
    system: System,
    limits: BackgroundSection,
    /// Each task holds one permit. The semaphore is closed when the node stops.
    slots: Arc<Semaphore>,
    running: Arc<Running>,
    supervisor: watch::Sender<Option<Addr<TaskSupervisor>>>,
    is_stopping: watch::Sender<bool>,
}

/// A task that has started. Await it for its result, which has no time limit. Dropping it doesn't stop the task.
#[derive(Debug)]
pub struct BackgroundTask<T>(Task<T>);

impl<T: Send + 'static> BackgroundTask<T> {
    /// Returns the pid by which the task is listed and cancelled.
    #[must_use]
    pub const fn pid(&self) -> Pid {
        self.0.pid()
    }
}

/// The error is [`TaskError::Exit`]: with [`ExitReason::Shutdown`] if the task was cancelled, and with
/// [`ExitReason::Panic`] if it panicked.
impl<T: Send + 'static> IntoFuture for BackgroundTask<T> {
    type Output = Result<T, TaskError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.0.timeout(Duration::MAX).into_future()
    }
}

impl Tasks {
    pub(crate) fn new(node: Arc<str>, system: System, limits: &BackgroundSection) -> Self {
        let slots = Arc::new(Semaphore::new(limits.tasks_max as usize));
        Self {
            node,
            system,
            limits: limits.clone(),
            slots,
            running: Arc::default(),
            supervisor: watch::Sender::default(),
            is_stopping: watch::Sender::default(),
        }
    }

    /// Starts `work` as a task. While `background.tasks_max` tasks run, it waits until one has ended; callers get their
    /// turns in order. If the future is dropped during that wait, `work` never runs.
    ///
    /// Several tasks may have the same name. The task doesn't inherit the caller's `tracing` span.
    ///
    /// # Errors
    /// [`SpawnTaskError::Name`], [`SpawnTaskError::Stopping`], [`SpawnTaskError::Start`].
    pub async fn spawn<T: Send + 'static>(
        &self,
        name: &str,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<BackgroundTask<T>, SpawnTaskError> {
        tiebeam_world::consume_budget().await;
        check_name(name)?;
        let slot = Arc::clone(&self.slots).acquire_owned().await.map_err(|_| SpawnTaskError::Stopping)?;
        self.start(name, slot, work.boxed()).await
    }

    /// As [`spawn`](Self::spawn), but refuses the task instead of waiting for the end of another one.
    ///
    /// # Errors
    /// [`SpawnTaskError::Full`], and those of [`spawn`](Self::spawn).
    pub async fn try_spawn<T: Send + 'static>(
        &self,
        name: &str,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Result<BackgroundTask<T>, SpawnTaskError> {
        tiebeam_world::consume_budget().await;
        check_name(name)?;
        let slot = Arc::clone(&self.slots).try_acquire_owned().map_err(|error| match error {
            TryAcquireError::Closed => SpawnTaskError::Stopping,
            TryAcquireError::NoPermits => {
                self.running.count_refusal();
                SpawnTaskError::Full { limit: self.limits.tasks_max }
            }
        })?;
        self.start(name, slot, work.boxed()).await
    }

    /// Returns the tasks of this node, the oldest first.
    #[must_use]
    pub fn list(&self) -> Vec<TaskView> {
        self.running.views(&self.node)
    }

    /// Cancels a task of this node, and waits until it has ended. Its work is dropped at its next await.
    ///
    /// # Errors
    /// [`CancelTaskError`].
    pub async fn cancel(&self, pid: Pid) -> Result<(), CancelTaskError> {
        tiebeam_world::consume_budget().await;
        if !self.running.contains(pid) {
            return Err(CancelTaskError::NotFound(pid));
        }
        let ended = self.system.wait(pid);
        self.system.exit(pid, ExitReason::Shutdown);
        tiebeam_world::timeout(CANCEL_WAIT, ended).await.map(drop).map_err(|_| CancelTaskError::StillRunning(pid))
    }

    /// Waits until the node stops. A task then has `background.drain_ms` to end by itself, while keys, topics,
    /// workflows and applications still work. Cancel safe.
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut is_stopping = self.is_stopping.subscribe();
        // An error means that the node was dropped.
        async move { drop(is_stopping.wait_for(|is_stopping| *is_stopping).await) }
    }

    /// Refuses new tasks, and waits for the running ones until the deadline. Then it cancels the rest.
    pub(crate) async fn drain(&self) {
        self.slots.close();
        self.is_stopping.send_replace(true);
        let deadline = Duration::from_millis(self.limits.drain_ms);
        if tiebeam_world::timeout(deadline, self.running.all_ended()).await.is_ok() {
            return;
        }
        let left = self.list();
        let count = left.len();
        let oldest = left.first().map(|task| task.name.as_str());
        tracing::warn!(count, oldest, ?deadline, "tasks did not end within background.drain_ms: cancelling them");
        futures::future::join_all(self.running.pids().into_iter().map(|pid| self.cancel(pid))).await;
    }

    /// Describes the supervisor.
    pub(crate) fn child_spec(&self) -> ChildSpec {
        let current = self.supervisor.clone();
        let start = move |starter: tiebeam_actor::Starter| {
            let current = current.clone();
            async move {
                // The slots limit the children. A child frees its slot before the supervisor learns of its end.
                let spec = DynamicSpec { children_max: u32::MAX, ..DynamicSpec::default() };
                let supervisor = starter.spawn::<TaskSupervisor>(spec).await?;
                current.send_replace(Some(supervisor.clone()));
                Ok(supervisor)
            }
        };
        ChildSpec::new("tasks", start).is_supervisor()
    }

    pub(crate) fn measure(&self, scrape: &mut Scrape) {
        scrape.gauge("tiebeam_node_tasks_max", "Limit of supervised tasks.", self.limits.tasks_max);
        self.running.measure(scrape);
    }

    async fn start<T: Send + 'static>(
        &self,
        name: &str,
        slot: OwnedSemaphorePermit,
        work: BoxFuture<'static, T>,
    ) -> Result<BackgroundTask<T>, SpawnTaskError> {
        let mut entry = self.running.reserve(slot);
        let supervisor = self.supervisor().await?;
        let system = self.system.clone();
        let name = name.to_owned();
        let (listed, is_listed) = oneshot::channel();
        // The task lists itself, because its starter may be dropped at any await.
        let task = supervisor.async_nolink(async move {
            entry.begin(&system, name);
            let _ = listed.send(());
            let result = work.await;
            entry.complete();
            result
        });
        let task = task.await.map_err(SpawnTaskError::Start)?;
        // An error means that the task was killed at once, which its result reports.
        let _ = is_listed.await;

        let pid = task.pid();
        tiebeam_world::undo::record("background task", || {
            let tasks = self.clone();
            // An error means that the task has ended already, or ends at its next await.
            async move { drop(tasks.cancel(pid).await) }
        });
        Ok(BackgroundTask(task))
    }

    /// Returns the supervisor, once it runs.
    async fn supervisor(&self) -> Result<Addr<TaskSupervisor>, SpawnTaskError> {
        let mut current = self.supervisor.subscribe();
        let runs = current.wait_for(|addr| addr.as_ref().is_some_and(|addr| self.system.is_alive(addr.pid())));
        let found = tiebeam_world::timeout(RESTART_WAIT, runs).await.ok().and_then(|found| found.ok()?.clone());
        found.ok_or_else(|| SpawnTaskError::Start(TaskError::Start(CallError::NoProc.into())))
    }
}

fn check_name(name: &str) -> Result<(), SpawnTaskError> {
    let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.contains(char::is_control);
    let shown = || name[..name.floor_char_boundary(NAME_BYTES_MAX)].to_owned();
    if is_valid { Ok(()) } else { Err(SpawnTaskError::Name { name: shown(), limit: NAME_BYTES_MAX }) }
}

#[cfg(test)]
mod tests;
