//! Starts workflows that do nothing but wait, so that users of the dashboard can watch and disturb them.
//!
//! A pipeline starts them. It limits their rate, and tries again while the cluster doesn't answer.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures::future::BoxFuture;
use serde_json::json;
use tiebeam_actor::System;
use tiebeam_pipeline::{
    BoxError, Consumer, Output, Pipeline, PipelineError, Processor, RunningPipeline, Stage, Subscription, source,
};
use tiebeam_workflow::{DeployError, Workflows};
use tiebeam_world::lock;

/// The name of the definition, which the first run deploys.
pub const DEFINITION: &str = "demo-order";

const SOURCE: &str = include_str!("order.yaml");

/// The largest number of workflows of one run.
pub const COUNT_MAX: u32 = 10_000;

/// The largest number of workflows that a run starts in a second.
pub const PER_SECOND_MAX: u32 = 200;

/// How many workflows are started at once.
const WORKERS: usize = 8;

/// How often a start is tried. The id makes sure that each workflow runs once.
const ATTEMPTS_MAX: u32 = 10;

/// The last run of this node. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Demo(Arc<Mutex<Option<Run>>>);

#[derive(Clone, Debug)]
struct Run {
    count: u32,
    pipeline: RunningPipeline,
}

/// The progress of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// How many workflows it starts.
    pub count: u32,
    /// How many it has started.
    pub started: u64,
    /// How many could not be started.
    pub failed: u64,
    /// Whether it starts no more.
    pub is_over: bool,
}

/// Why a run can't start.
#[derive(Debug, thiserror::Error)]
pub enum DemoError {
    /// The last run isn't over.
    #[error("this node starts workflows already; stop that first")]
    Running,
    /// The definition can't be deployed.
    #[error("definition of the demonstration can't be deployed")]
    Deploy(#[from] DeployError),
    /// The pipeline can't be started.
    #[error("pipeline of the demonstration can't be started")]
    Pipeline(#[from] PipelineError),
}

impl Demo {
    /// Returns the progress of the last run, if there was one.
    #[must_use]
    pub fn progress(&self, system: &System) -> Option<Progress> {
        let Run { count, pipeline } = self.run().clone()?;
        let (started, failed) = pipeline.stages().last().map_or((0, 0), |last| (last.handled, last.failed));
        let is_over = tiebeam_pipeline::running(system).iter().all(|running| running.name != pipeline.name());
        Some(Progress { count, started, failed, is_over })
    }

    /// Starts `count` workflows, `per_second` of them in each second.
    ///
    /// # Errors
    /// Returns [`DemoError`] if the last run isn't over, or if the cluster can't start this one.
    pub fn start<'a>(
        &'a self,
        system: &'a System,
        workflows: Workflows,
        count: u32,
        per_second: u32,
    ) -> BoxFuture<'a, Result<(), DemoError>> {
        Box::pin(self.start_run(system, workflows, count, per_second))
    }

    async fn start_run(
        &self,
        system: &System,
        workflows: Workflows,
        count: u32,
        per_second: u32,
    ) -> Result<(), DemoError> {
        if self.progress(system).is_some_and(|progress| !progress.is_over) {
            return Err(DemoError::Running);
        }

        workflows.deploy(DEFINITION, SOURCE).await?;

        // Names the run, so that its workflows differ from those of others.
        let run = tiebeam_world::wall_clock_ms() / 1000;
        let mut pipeline = Pipeline::new("demo-orders");
        let numbers = source::iter("customers", 0..count).rate(per_second.into(), Duration::from_secs(1));
        let numbers = pipeline.add(numbers);
        let orders =
            Stage::processor("write order", move || WriteOrder { run }).subscribe(&numbers, Subscription::demand(20));
        let orders = pipeline.add(orders);

        let start =
            Stage::consumer("start workflow", move || StartWorkflow { workflows: workflows.clone() }).workers(WORKERS);
        let start = start.attempts_max(ATTEMPTS_MAX).retry_pause(Duration::from_millis(100));
        pipeline.add(start.subscribe(&orders, Subscription::demand(10)));

        let pipeline = pipeline.start(system).await?;
        *self.run() = Some(Run { count, pipeline });
        Ok(())
    }

    /// Stops starting workflows. Running ones continue.
    pub fn stop(&self) -> BoxFuture<'_, ()> {
        let run = self.run().clone();
        Box::pin(async move {
            if let Some(run) = run {
                run.pipeline.stop().await;
            }
        })
    }

    fn run(&self) -> MutexGuard<'_, Option<Run>> {
        lock(&self.0)
    }
}

/// An order: the id of its workflow, and the input.
#[derive(Debug, PartialEq, Eq)]
struct Order {
    id: String,
    input: String,
}

struct WriteOrder {
    run: i64,
}

impl Processor for WriteOrder {
    type Input = u32;
    type Event = Order;

    async fn handle(&mut self, number: &u32, output: &mut Output<Order>) -> Result<(), BoxError> {
        let seats = number % 6 + 1;
        let input =
            json!({ "seats": seats, "names": ["Ada", "Grace"], "reserve_s": number % 3, "charge_s": number % 4 });
        output.emit(Order { id: format!("demo-{}-{number}", self.run), input: input.to_string() });
        Ok(())
    }
}

struct StartWorkflow {
    workflows: Workflows,
}

impl Consumer for StartWorkflow {
    type Event = Order;

    async fn handle(&mut self, order: &Order) -> Result<(), BoxError> {
        self.workflows.start_deployed(&order.id, DEFINITION, None, order.input.clone()).await?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn definition_is_valid() {
        let machine = tiebeam_workflow::parse_definition(SOURCE);
        assert!(machine.is_ok(), "{machine:?}");
    }
}
