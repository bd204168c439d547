//! Tests durable actors and workflows together, without nodes and without waiting.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_actor::{Addr, ExitReason, System};
use tiebeam_states::value::Value;
use tiebeam_workflow::{Registry, TaskCall, TaskError, TaskRunner, TestKit, durable_method, set_stream_sink};
use tiebeam_world::{TaskGuard, lock};

use crate::actor::Durable;
use crate::client::DurableActors;
use crate::client::call::Actors;
use crate::client::follow::{Follow, follow_workflow};
use crate::effects::Publication;
use crate::engine::run_in_memory;
use crate::host::{Codes, DurableHost, HostedCode};
use crate::limits::PARTITIONS;
use crate::replica::{MemoryLog, Replica};
use crate::runner::DurableCode;
use crate::services::{MemoryRecords, Shared, Topics};
use crate::task::run_task;
use crate::workflow_streams::stream_sink;

/// Runs durable actors and workflows on the real engines, with logs in memory and on tokio's paused clock.
///
/// It has all methods of [`TestKit`], and the timers of actors follow the same skipped time. Tasks of definitions call
/// the kit's actors unless they have a mock.
pub struct DurableTestKit {
    workflows: TestKit,
    actors: DurableActors,
    codes: Codes,
    hosts: BTreeMap<String, Addr<DurableHost>>,
    logs: Vec<Arc<MemoryLog>>,
    records: MemoryRecords,
    engines: Vec<TaskGuard>,
}

impl DurableTestKit {
    /// Starts a kit with the code of `actors`. `registry` gets their client, and returns the code of the workflows.
    ///
    /// # Panics
    /// If tokio's clock isn't paused, or if two of `actors` have the same kind.
    pub async fn start(actors: &[DurableCode], registry: impl FnOnce(DurableActors) -> Registry) -> Self {
        let codes = collect_codes(actors);
        let logs: Vec<_> = (0..PARTITIONS).map(|_| Arc::new(MemoryLog::new())).collect();
        let actors = DurableActors::in_memory(logs.clone());
        let workflows = TestKit::start(with_streams(registry(actors.clone()), &actors)).await;
        workflows.set_actor_runner(Arc::new(ActorTasks(actors.clone())));

        let hosts = BTreeMap::new();
        let records = MemoryRecords::default();
        let mut kit = Self { workflows, actors, codes, hosts, logs, records, engines: Vec::new() };
        kit.start_engines();
        kit
    }

    /// Returns the durable actors of the type `A`.
    #[must_use]
    pub fn durable<A: Durable>(&self) -> Actors<A> {
        self.actors.of()
    }

    /// Returns the durable actors of all kinds, to read their states, timers and dead letters.
    #[must_use]
    pub const fn durable_actors(&self) -> &DurableActors {
        &self.actors
    }

    /// Follows what the workflow instance `id` emits.
    pub fn follow_workflow<E>(&self, id: impl Into<String>) -> Follow<E> {
        follow_workflow(&self.actors, self.workflows.workflows(), id.into())
    }

    /// Lets the actors do what is due, and returns the records that they have published to `topic`, the oldest first.
    pub async fn records(&self, topic: &str) -> Vec<Publication> {
        self.workflows.skip(Duration::ZERO).await;
        lock(&self.records).values().filter(|record| record.topic == topic).cloned().collect()
    }

    /// Lets actors and workflows do what is due, then kills their engines as a crash does, and starts new ones.
    pub async fn restart(&mut self) {
        self.kill_engines().await;
        self.workflows.restart().await;
        self.start_engines();
    }

    /// As [`DurableTestKit::restart`], but continues with other code, as after a deployment.
    ///
    /// # Panics
    /// If two of `actors` have the same kind.
    pub async fn restart_with(&mut self, actors: &[DurableCode], registry: impl FnOnce(DurableActors) -> Registry) {
        self.codes = collect_codes(actors);
        self.kill_engines().await;
        self.workflows.restart_with(with_streams(registry(self.actors.clone()), &self.actors)).await;
        self.start_engines();
    }

    fn start_engines(&mut self) {
        let topics = Topics::Memory(Arc::clone(&self.records));
        let workflows = self.workflows.workflows().clone();
        let shared = Shared::new(self.codes.clone(), self.actors.clone(), workflows, topics);
        let shared = Arc::new(Shared { kit_hosts: self.hosts.clone(), ..shared });

        for (partition, log) in (0..).zip(&self.logs) {
            let replica = Replica::Memory(Arc::clone(log), self.workflows.clock());
            let engine = tiebeam_world::spawn("durable.engine", run_in_memory(Arc::clone(&shared), partition, replica));
            self.engines.push(engine.into_guard());
        }
    }

    async fn kill_engines(&mut self) {
        self.workflows.skip(Duration::ZERO).await;
        self.engines.clear();
    }
}

impl Deref for DurableTestKit {
    type Target = TestKit;

    fn deref(&self) -> &TestKit {
        &self.workflows
    }
}

impl fmt::Debug for DurableTestKit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableTestKit").field("workflows", &self.workflows).finish_non_exhaustive()
    }
}

/// As [`DurableTestKit::restart_with`], for durable actors whose code is in another process. Its host runs in `system`.
///
/// # Errors
/// If `system` has stopped.
pub async fn restart_with_hosted(
    kit: &mut DurableTestKit,
    system: &System,
    code: HostedCode,
    registry: Registry,
) -> Result<(), ExitReason> {
    let kinds = code.kinds.clone();
    let host = system.spawn::<DurableHost>((None, code, Vec::new())).await?;
    kit.hosts = kinds.into_iter().map(|kind| (kind, host.clone())).collect();
    kit.restart_with(&[], |_| registry).await;
    Ok(())
}

fn with_streams(mut registry: Registry, actors: &DurableActors) -> Registry {
    set_stream_sink(&mut registry, stream_sink(actors));
    registry
}

fn collect_codes(actors: &[DurableCode]) -> Codes {
    Codes::new(actors.iter().copied()).unwrap_or_else(|kind| panic!("two durable actors have the kind {kind}"))
}

/// Runs the tasks of definitions that call the kit's actors.
struct ActorTasks(DurableActors);

impl TaskRunner for ActorTasks {
    fn run(&self, task: TaskCall) -> BoxFuture<'static, Result<Value, TaskError>> {
        let actors = self.0.clone();
        Box::pin(async move {
            let method = durable_method(&task.resource).expect("the kit passes only tasks of durable actors");
            run_task(&actors, method, &task).await
        })
    }
}
