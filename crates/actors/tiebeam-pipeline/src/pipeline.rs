use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_actor::{AutoShutdown, ChildSpec, Intensity, SupervisorSpec, System};

use crate::description::{Stage, StageRef};
use crate::direct_source::DirectSource;
use crate::dispatcher::DispatcherKind;
use crate::error::PipelineError;
use crate::failures::FailureReporter;
use crate::inlet::Inlet;
use crate::latency::Latency;
use crate::outlet::Outlet;
use crate::running::RunningPipeline;
use crate::stats::{Counters, Queues, StageEntry, StageKind};
use crate::wake::Wake;
use crate::worker::{Draining, Ports};

/// The largest number of workers of a stage.
const WORKERS_MAX: usize = 256;

/// Connects stages, and starts them under a supervisor.
///
/// ```
/// # mod tiebeam { pub use tiebeam_pipeline as pipeline; }
/// use tiebeam::pipeline::{BoxError, Consumer, Output, Pipeline, Processor, Stage, Subscription, source};
/// # use tiebeam_actor::System;
///
/// struct Double;
///
/// impl Processor for Double {
///     type Input = u64;
///     type Event = u64;
///
///     async fn handle(&mut self, number: &u64, output: &mut Output<u64>) -> Result<(), BoxError> {
///         output.emit(number * 2);
///         Ok(())
///     }
/// }
///
/// struct Print;
///
/// impl Consumer for Print {
///     type Event = u64;
///
///     async fn handle(&mut self, number: &u64) -> Result<(), BoxError> {
///         println!("{number}");
///         Ok(())
///     }
/// }
///
/// # async fn example(system: System) -> Result<(), BoxError> {
/// let mut pipeline = Pipeline::new("numbers");
/// let numbers = pipeline.add(source::iter("count", 0..100));
/// let doubled = pipeline.add(Stage::processor("double", || Double).subscribe(&numbers, Subscription::default()));
/// pipeline.add(Stage::consumer("print", || Print).subscribe(&doubled, Subscription::demand(10)));
/// pipeline.start(&system).await?.wait().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Pipeline {
    name: String,
    parts: Parts,
    intensity: Intensity,
    /// The first mistake in the stages, which `start` reports.
    error: Option<PipelineError>,
}

/// The stages of a pipeline, ready to be started.
pub(crate) struct Parts {
    pub(crate) draining: Arc<Draining>,
    pub(crate) stages: Vec<StageEntry>,
    pub(crate) children: Vec<ChildSpec>,
    /// Stages whose partitions are taken.
    partitioned: BTreeSet<String>,
}

impl Pipeline {
    /// Creates a pipeline without stages.
    pub fn new(name: impl Into<String>) -> Self {
        let parts =
            Parts { draining: Arc::default(), stages: Vec::new(), children: Vec::new(), partitioned: BTreeSet::new() };
        let intensity = Intensity { restarts: 100, period: Duration::from_secs(10) };
        Self { name: name.into(), parts, intensity, error: None }
    }

    /// Adds a stage. Mistakes in its description are reported by [`Pipeline::start`].
    pub fn add<I: Send + Sync + 'static, O: Send + Sync + 'static>(&mut self, stage: Stage<I, O>) -> StageRef<O> {
        let (stage, error) = self.parts.add(&self.name, stage);
        self.error = self.error.take().or(error);
        stage
    }

    /// Allows this many restarts of workers within `period`. One more ends the pipeline. The default is 100 in 10 s.
    #[must_use]
    pub fn intensity(mut self, restarts: u32, period: Duration) -> Self {
        self.intensity = Intensity { restarts, period };
        self
    }

    /// Adds the stages of another pipeline.
    pub(crate) fn merge(&mut self, other: Self) {
        let duplicate = other.parts.stages.iter().find(|stage| self.parts.stages.iter().any(|s| s.name == stage.name));
        let duplicate = duplicate
            .map(|stage| PipelineError::DuplicateStage { pipeline: self.name.clone(), stage: stage.name.clone() });
        self.error = self.error.take().or(other.error).or(duplicate);

        self.parts.stages.extend(other.parts.stages);
        self.parts.children.extend(other.parts.children);
        self.parts.partitioned.extend(other.parts.partitioned);
    }

    /// Starts all stages. They run until the producers have ended and all events are handled, or until the pipeline is
    /// stopped.
    ///
    /// # Errors
    /// A mistake in a stage, or a worker that did not start. Nothing runs then.
    pub fn start(self, system: &System) -> BoxFuture<'_, Result<RunningPipeline, PipelineError>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            if let Some(error) = self.error {
                return Err(error);
            }

            let mut parts = self.parts;
            parts.report_failures_to(system, &self.name);
            let mut spec = SupervisorSpec::one_for_one()
                .intensity(self.intensity.restarts, self.intensity.period)
                .auto_shutdown(AutoShutdown::AllSignificant);
            // Consumers first: they are ready when the first events come.
            for child in parts.children.drain(..).rev() {
                spec = spec.child(child);
            }

            tracing::debug!(pipeline = self.name, stages = parts.stages.len(), "starting a pipeline");
            let name = process_name(&self.name, None);
            let started = spec.start(system.starter().named(name)).await;
            let supervisor = started
                .map_err(|reason| PipelineError::Start { pipeline: self.name.clone(), reason: reason.to_string() })?;
            Ok(RunningPipeline::new(system.clone(), self.name, supervisor, parts))
        })
    }
}

impl Parts {
    /// Creates the queues of a stage and the descriptions of its workers.
    pub(crate) fn add<I: Send + Sync + 'static, O: Send + Sync + 'static>(
        &mut self,
        pipeline: &str,
        stage: Stage<I, O>,
    ) -> (StageRef<O>, Option<PipelineError>) {
        let error = self.check(pipeline, &stage).err();
        let Stage { name, kind, workers, dispatcher, subscriptions, failure_policy, rate, items, child } = stage;
        // Only the worker keeps to the rate.
        let items = items.filter(|_| rate.is_none());
        let failure_policy = Arc::new(failure_policy);

        let mut outlets: Vec<_> = Vec::new();
        let mut queues: Vec<Arc<dyn Queues>> = Vec::new();
        let mut counters: Vec<Arc<Counters>> = Vec::new();
        let latency = Arc::<Latency>::default();
        for worker in 0..workers.min(WORKERS_MAX) {
            let wake = Arc::<Wake>::default();
            let worker_counters = Arc::new(Counters { latency: Arc::clone(&latency), ..Counters::default() });
            counters.push(Arc::clone(&worker_counters));
            let inlet = Arc::new(Inlet::new(Arc::clone(&wake)));
            let source = items
                .clone()
                .map(|items| DirectSource::new(items, Arc::clone(&worker_counters), Arc::clone(&self.draining)));
            let outlet = Arc::new(Outlet::new((dispatcher.create)(), Arc::clone(&wake), source));

            if error.is_none() {
                for (upstream, subscription) in &subscriptions {
                    for upstream in &upstream.outlets {
                        inlet.subscribe(upstream, (worker, workers), subscription);
                    }
                }
            }
            outlets.push(Arc::clone(&outlet));

            let ports = Arc::new(Ports {
                wake,
                inlet,
                outlet,
                has_output: kind != StageKind::Consumer,
                counters: worker_counters,
                draining: Arc::clone(&self.draining),
                failure_policy: Arc::clone(&failure_policy),
                rate: rate.clone(),
            });
            queues.push(Arc::<Ports<I, O>>::clone(&ports));
            let id = format!("{name}/{worker}");
            self.children.push(child(id.clone(), process_name(pipeline, Some(&id)), ports));
        }

        let upstream = subscriptions.iter().map(|(upstream, _)| upstream.name.clone()).collect();
        self.stages.push(StageEntry { name: name.clone(), kind, upstream, counters, workers: queues, latency });
        (StageRef { name, dispatcher: dispatcher.kind, outlets }, error)
    }

    /// Connects the workers that are about to start with the observers of `system`.
    pub(crate) fn report_failures_to(&self, system: &System, pipeline: &str) {
        for stage in &self.stages {
            for counters in &stage.counters {
                counters.failure_reporter.get_or_init(|| FailureReporter::new(system, pipeline, &stage.name));
            }
        }
    }

    fn check<I, O>(&mut self, pipeline: &str, stage: &Stage<I, O>) -> Result<(), PipelineError> {
        let name = || stage.name.clone();
        if self.stages.iter().any(|other| other.name == stage.name) {
            return Err(PipelineError::DuplicateStage { pipeline: pipeline.to_owned(), stage: name() });
        }
        if !(1..=WORKERS_MAX).contains(&stage.workers) {
            return Err(PipelineError::Workers { stage: name(), workers: stage.workers, limit: WORKERS_MAX });
        }
        if stage.kind != StageKind::Producer && stage.subscriptions.is_empty() {
            return Err(PipelineError::NoSubscription { stage: name() });
        }

        for (upstream, subscription) in &stage.subscriptions {
            let upstream_name = upstream.name.clone();
            let is_partitioned = upstream.dispatcher == DispatcherKind::Partition;
            if is_partitioned && !self.partitioned.insert(upstream_name.clone()) {
                return Err(PipelineError::Partitioned { stage: name(), upstream: upstream_name });
            }
            if subscription.selector.is_some() && upstream.dispatcher != DispatcherKind::Broadcast {
                return Err(PipelineError::Selector { stage: name(), upstream: upstream_name });
            }
        }
        Ok(())
    }
}

/// Returns the name of a process, as in `pipeline/orders/price/0`.
pub(crate) fn process_name(pipeline: &str, worker: Option<&str>) -> String {
    match worker {
        Some(worker) => format!("pipeline/{pipeline}/{worker}"),
        None => format!("pipeline/{pipeline}"),
    }
}

impl fmt::Debug for Parts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.stages.iter().map(|stage| &stage.name)).finish()
    }
}
