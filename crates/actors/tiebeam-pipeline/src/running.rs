use std::sync::{Arc, Mutex};

use tiebeam_actor::{Addr, ExitReason, Supervisor, System};
use tiebeam_metrics::Scrape;
use tiebeam_world::lock;

use crate::description::{Stage, StageRef};
use crate::error::{PipelineEnded, PipelineError};
use crate::pipeline::Parts;
use crate::stats::{Queues, StageInfo, StageKind};

/// A pipeline that was started. It keeps running if this handle is dropped; clones refer to the same pipeline.
#[derive(Clone, Debug)]
pub struct RunningPipeline(Arc<Shared>);

#[derive(Debug)]
struct Shared {
    name: String,
    system: System,
    supervisor: Addr<Supervisor>,
    parts: Mutex<Parts>,
}

/// Describes a pipeline that runs on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PipelineInfo {
    /// The name of the pipeline.
    pub name: String,
    /// Its stages, in the order in which they were added.
    pub stages: Vec<StageInfo>,
}

/// All pipelines that run in this process.
static RUNNING: Mutex<Vec<RunningPipeline>> = Mutex::new(Vec::new());

impl RunningPipeline {
    pub(crate) fn new(system: System, name: String, supervisor: Addr<Supervisor>, parts: Parts) -> Self {
        let running = Self(Arc::new(Shared { name, system, supervisor, parts: Mutex::new(parts) }));
        lock(&RUNNING).push(running.clone());
        let ended = running.0.system.wait(running.0.supervisor.pid());
        tiebeam_world::spawn("pipeline.forget", async move {
            ended.await;
            // Dropped outside of the lock: it may hold many events, and notify their producers.
            let ended = lock(&RUNNING).extract_if(.., |pipeline| !pipeline.is_alive()).collect::<Vec<_>>();
            drop(ended);
        });
        running
    }

    /// Returns the name of the pipeline.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.0.name
    }

    fn is_alive(&self) -> bool {
        self.0.system.is_alive(self.0.supervisor.pid())
    }

    /// Returns the counters and queue lengths of each stage, in the order in which the stages were added.
    #[must_use]
    pub fn stages(&self) -> Vec<StageInfo> {
        lock(&self.0.parts).stages.iter().map(crate::stats::StageEntry::info).collect()
    }

    /// Waits until all producers have ended and all events are handled.
    ///
    /// # Errors
    /// [`PipelineEnded`] if the pipeline was stopped before, or had more restarts than
    /// [allowed](crate::Pipeline::intensity).
    pub async fn wait(&self) -> Result<(), PipelineEnded> {
        let reason = self.0.system.wait(self.0.supervisor.pid()).await;

        let parts = lock(&self.0.parts);
        let unfinished = parts.stages.iter().filter(|stage| !stage.is_finished());
        let unfinished: Vec<String> = unfinished.map(|stage| stage.name.clone()).collect();
        if unfinished.is_empty() {
            return Ok(());
        }
        Err(PipelineEnded { pipeline: self.0.name.clone(), reason: reason.to_string(), unfinished })
    }

    /// Ends the producers, and waits until all events that they have emitted are handled.
    ///
    /// # Errors
    /// As [`RunningPipeline::wait`].
    pub async fn drain(&self) -> Result<(), PipelineEnded> {
        tracing::debug!(pipeline = self.0.name, "draining a pipeline");
        self.for_each_worker(None, |worker| worker.drain());
        self.wait().await
    }

    /// Stops all stages at once. Events that aren't handled are dropped.
    pub async fn stop(&self) {
        tracing::debug!(pipeline = self.0.name, "stopping a pipeline, which drops its unhandled events");
        // It fails only if the pipeline has ended already.
        let _ = self.0.supervisor.stop(ExitReason::Shutdown).await;
    }

    /// Asks for up to `events` more on each [manual](crate::Subscription::manual) subscription of each worker of a
    /// stage. Returns `false` if there is no such stage.
    pub fn ask(&self, stage: &str, events: usize) -> bool {
        self.for_each_worker(Some(stage), |worker| worker.ask(events))
    }

    /// Ends all subscriptions of a stage. Its workers handle the event that they have begun, and end. The other events
    /// go back to the stages that emitted them. Returns `false` if there is no such stage.
    pub fn cancel(&self, stage: &str) -> bool {
        tracing::debug!(pipeline = self.0.name, stage, "cancelling the subscriptions of a stage");
        self.for_each_worker(Some(stage), |worker| worker.cancel())
    }

    fn for_each_worker(&self, stage: Option<&str>, act: impl Fn(&dyn Queues)) -> bool {
        let parts = lock(&self.0.parts);
        let selected = parts.stages.iter().filter(|entry| stage.is_none_or(|stage| entry.name == stage));
        let workers: Vec<Arc<dyn Queues>> = selected.flat_map(|stage| stage.workers.clone()).collect();
        drop(parts);
        for worker in &workers {
            act(&**worker);
        }
        !workers.is_empty()
    }

    /// Adds a stage to the running pipeline.
    ///
    /// # Errors
    /// A mistake in the stage, or the end of the pipeline.
    pub async fn add<I: Send + Sync + 'static, O: Send + Sync + 'static>(
        &self,
        stage: Stage<I, O>,
    ) -> Result<StageRef<O>, PipelineError> {
        let (stage, children) = {
            let mut parts = lock(&self.0.parts);
            let (stage, error) = parts.add(&self.0.name, stage);
            let children = std::mem::take(&mut parts.children);
            if let Some(error) = error {
                parts.stages.pop();
                return Err(error);
            }
            parts.report_failures_to(&self.0.system, &self.0.name);
            (stage, children)
        };

        for child in children {
            let started = self.0.supervisor.start_child(child).await;
            started
                .map_err(|error| PipelineError::Start { pipeline: self.0.name.clone(), reason: error.to_string() })?;
        }
        Ok(stage)
    }
}

fn running_on(system: &System) -> Vec<RunningPipeline> {
    let of_node = |pipeline: &&RunningPipeline| {
        let other = &pipeline.0.system;
        (other.node(), other.incarnation()) == (system.node(), system.incarnation()) && pipeline.is_alive()
    };
    lock(&RUNNING).iter().filter(of_node).cloned().collect()
}

/// Returns all pipelines that run on the node of `system`, by name.
#[must_use]
pub fn running(system: &System) -> Vec<PipelineInfo> {
    let mut infos: Vec<PipelineInfo> = running_on(system)
        .iter()
        .map(|pipeline| PipelineInfo { name: pipeline.0.name.clone(), stages: pipeline.stages() })
        .collect();
    infos.sort_by(|a, b| a.name.cmp(&b.name));
    infos
}

/// The name of a metric, its description, and how it is read.
type StageMetric = (&'static str, &'static str, fn(&StageInfo) -> u64);

/// Writes the metrics of all pipelines that run on the node of `system`.
pub fn measure(system: &System, scrape: &mut Scrape) {
    let stages: Vec<(String, StageInfo)> = running(system)
        .into_iter()
        .flat_map(|pipeline| pipeline.stages.into_iter().map(move |stage| (pipeline.name.clone(), stage)))
        .collect();
    let labels = ["pipeline", "stage"];
    let each = |read: fn(&StageInfo) -> u64| {
        let rows = stages.iter().map(|(pipeline, stage)| ([pipeline.as_str(), stage.name.as_str()], read(stage)));
        rows.collect::<Vec<_>>()
    };

    let counters: [StageMetric; 6] = [
        ("tiebeam_pipeline_handled_total", "Events that a stage has handled.", |stage| stage.handled),
        ("tiebeam_pipeline_emitted_total", "Events that a stage has emitted.", |stage| stage.emitted),
        ("tiebeam_pipeline_failed_total", "Events that a stage gave up.", |stage| stage.failed),
        ("tiebeam_pipeline_late_total", "Events that came after their window had closed.", |stage| stage.late),
        ("tiebeam_pipeline_restarts_total", "Restarts of a stage's workers.", |stage| stage.restarts),
        ("tiebeam_pipeline_busy_milliseconds_total", "Time in which a stage's workers ran.", |stage| stage.busy_ms),
    ];
    for (name, help, read) in counters {
        scrape.counters(name, help, labels, each(read));
    }

    let gauges: [StageMetric; 3] = [
        ("tiebeam_pipeline_waiting_events", "Events that wait for a stage's workers.", |stage| stage.waiting as u64),
        ("tiebeam_pipeline_buffered_events", "Emitted events that wait for demand.", |stage| stage.buffered as u64),
        ("tiebeam_pipeline_demand_events", "Events that other stages ask for.", |stage| stage.demand as u64),
    ];
    for (name, help, read) in gauges {
        scrape.gauges(name, help, labels, each(read));
    }

    measure_latency(system, scrape);
}

fn measure_latency(system: &System, scrape: &mut Scrape) {
    let mut rows = Vec::new();
    for pipeline in running_on(system) {
        for stage in lock(&pipeline.0.parts).stages.iter().filter(|stage| stage.kind == StageKind::Producer) {
            rows.push(([pipeline.0.name.clone(), stage.name.clone()], Arc::clone(&stage.latency)));
        }
    }
    let rows = rows.iter().map(|(labels, latency)| (labels.clone(), &latency.histogram));
    let help = "Time from a producer until its events are handled by all stages; sampled.";
    scrape.histograms("tiebeam_pipeline_latency_seconds", help, ["pipeline", "stage"], rows);
}
