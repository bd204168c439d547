//! Tests workflows without nodes and without waiting.

mod memory;
mod tasks;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_actor::{Addr, ExitReason, System};
use tiebeam_wire::{Incarnation, NodeId};
use tiebeam_world::ClusterClock;

use self::memory::{MemoryLogs, MemoryReplica, STUCK_IDLE_MAX};
use self::tasks::{MockedBindings, MockedTasks, Purpose};
use crate::client::Workflows;
use crate::engine::{Config, LeadershipWatcher, Shared};
use crate::log_client::LogClient as _;
use crate::registry::Registry;
use crate::task::{TaskError, TaskRunner};

/// The time at which each test begins, in milliseconds since 1970: 2000-01-01T00:00:00Z.
const BEGIN_MS: i64 = 946_684_800_000;

/// The time in which workflows do all that is due. Timers round to milliseconds, so this is more than one.
const SETTLE: Duration = Duration::from_millis(10);

/// Runs workflows on the real engine, with logs in memory and on tokio's paused clock.
///
/// That clock jumps to the next timer whenever all tasks wait. So a test that awaits the result of a workflow skips its
/// sleeps, timeouts and pauses between retries. It needs `#[tokio::test(start_paused = true)]`, and tokio's feature
/// `test-util`. Steps that wait for a real socket would time out at once, so give them mocks.
///
/// The kit replays workflow code at every step. An instance whose code takes another path then, or uses a timer of
/// tokio outside a step, is stuck.
///
/// Workflows see the time begin at 2000-01-01T00:00:00Z.
/// For workflows that use durable actors, take `DurableTestKit`, which adds them to this kit.
pub struct TestKit {
    logs: MemoryLogs,
    workflows: Workflows,
    tasks: Arc<MockedTasks>,
    registry: Registry,
    /// Counts the starts of the engines.
    term: u64,
    system: System,
    engines: Vec<Addr<LeadershipWatcher<MemoryReplica>>>,
}

impl TestKit {
    /// Starts a kit that runs the code in `registry`, and any definition that the test deploys.
    ///
    /// # Panics
    /// If tokio's clock isn't paused.
    pub async fn start(registry: Registry) -> Self {
        let before = tiebeam_world::now();
        tokio::task::yield_now().await;
        let hint = "hint: write #[tokio::test(start_paused = true)], and enable tokio's feature test-util";
        assert!(tiebeam_world::now() == before, "a TestKit needs a paused clock; {hint}");
        let clock = ClusterClock::default();
        clock.set_agreed(BEGIN_MS);
        let logs = MemoryLogs::new(clock);
        let workflows = logs.client_of_test().with_bindings(Arc::new(MockedBindings));
        let system = System::new(NodeId(1), Incarnation(1));
        let mut kit = Self { logs, workflows, tasks: Arc::default(), registry, term: 0, system, engines: Vec::new() };
        kit.start_engines().await;
        kit
    }

    /// Returns the client that deploys, starts, signals and reads workflows, as on a node.
    ///
    /// So that no test hangs, its waits fail if no instance sleeps and nothing has happened for a year, or for an hour
    /// while an instance is stuck. They also fail if an instance lacks its code for an hour.
    #[must_use]
    pub const fn workflows(&self) -> &Workflows {
        &self.workflows
    }

    /// Lets `duration` pass, and then 10 ms in which the workflows do what is due.
    ///
    /// # Panics
    /// If an instance lacks its code for an hour of that time.
    pub async fn skip(&self, duration: Duration) {
        let end = tiebeam_world::now() + duration;
        let mut missing = None;
        while end.since(tiebeam_world::now()) > STUCK_IDLE_MAX {
            tiebeam_world::sleep(STUCK_IDLE_MAX).await;
            let before = std::mem::replace(&mut missing, self.logs.missing_code());
            if let Some(cause) = before.filter(|_| missing.is_some()) {
                panic!("{cause}");
            }
        }
        tiebeam_world::sleep_until(end + SETTLE).await;
    }

    /// Returns the time that has passed for the workflows since the kit started.
    #[must_use]
    pub fn elapsed(&self) -> Duration {
        Duration::from_millis(self.logs.now_ms().abs_diff(BEGIN_MS))
    }

    /// Lets the workflows do what is due, then kills the engines as a crash of their node does, and starts new ones.
    /// Running steps and tasks are repeated, and all code is replayed before it continues.
    pub async fn restart(&mut self) {
        self.restart_with(self.registry.clone()).await;
    }

    /// As [`TestKit::restart`], but continues with other code, as after a deployment.
    pub async fn restart_with(&mut self, registry: Registry) {
        self.skip(Duration::ZERO).await;
        self.kill_engines();
        self.skip(Duration::ZERO).await;
        self.registry = registry;
        self.start_engines().await;
    }

    /// Makes `mock` do each attempt of the tasks in states called `state`, in place of an earlier mock. It gets the
    /// input of the task and returns its result. Tasks that name a service of AWS need no binding.
    ///
    /// A task without a mock fails its workflow with `States.Runtime`. Tasks that wait for a signal, a child or the
    /// worker of an activity work as on a node, and need none.
    pub fn mock_task<I, O>(&self, state: &str, mock: impl FnMut(I) -> Result<O, TaskError> + Send + 'static)
    where
        I: DeserializeOwned,
        O: Serialize,
    {
        self.tasks.set(state, Purpose::Task, mock);
    }

    /// As [`TestKit::mock_task`], for the `Compensate` of the state.
    pub fn mock_compensation<I, O>(&self, state: &str, mock: impl FnMut(I) -> Result<O, TaskError> + Send + 'static)
    where
        I: DeserializeOwned,
        O: Serialize,
    {
        self.tasks.set(state, Purpose::Compensation, mock);
    }

    /// Returns the clock that the workflows see.
    #[must_use]
    #[doc(hidden)]
    pub fn clock(&self) -> ClusterClock {
        self.logs.clock()
    }

    /// Makes `runner` do the tasks that call durable actors and have no mock.
    #[doc(hidden)]
    pub fn set_actor_runner(&self, runner: Arc<dyn TaskRunner>) {
        self.tasks.set_actor_runner(runner);
    }

    async fn start_engines(&mut self) {
        self.term += 1;
        let mut registry = self.registry.clone();
        registry.check_replays();
        registry.set_workflows(self.logs.client_of_engines());
        registry.set_dispatcher(self.logs.dispatcher.clone());
        registry.set_task_runner(self.tasks.clone());
        let registry = Arc::new(registry);
        for replica in self.logs.replicas(self.term) {
            let shared = Shared { replica, registry: Arc::clone(&registry), config: Config::default() };
            self.engines.push(self.system.spawn(shared).await.expect("an engine always starts"));
        }
    }

    fn kill_engines(&mut self) {
        for engine in self.engines.drain(..) {
            self.system.exit(engine.pid(), ExitReason::Kill);
        }
    }
}

impl Drop for TestKit {
    fn drop(&mut self) {
        self.kill_engines();
    }
}

impl fmt::Debug for TestKit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestKit").field("registry", &self.registry).finish_non_exhaustive()
    }
}
