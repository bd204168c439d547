//! Runs the jobs of the slow path. Each core takes its share, and passes them to the replicas.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tiebeam_models::jobs::{JOBS_TOPIC, MODEL_HEADER, job_id};
use tiebeam_models::{ModelError, ModelErrorKind, Models, TIMEOUT_MAX};
use tiebeam_topics::Topics;
use tiebeam_topics::queue::{Job, WorkOptions, Worker};
use tiebeam_world::{now, sleep};

/// The number of jobs that a core has at a time. They fill a batch.
const CONCURRENCY: usize = 64;

/// How often an engine may fail with a job, which may be the cause.
const ENGINE_FAILURES_MAX: u32 = 3;

/// How often a core looks whether there are jobs, and how many wait.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How often the keys of expired jobs are deleted.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(600);

/// Never returns. Keeps the number of the cluster's jobs without a result in `pending`.
pub(crate) async fn run(models: Models, topics: Topics, pending: Arc<AtomicU64>) {
    let (mut worker, mut expired) = (None, now());
    loop {
        if topics.find(JOBS_TOPIC).await.is_err() {
            worker = None;
        } else if worker.is_none() {
            worker = start(&models)
                .await
                .inspect_err(|error| tracing::warn!(error, "jobs of models can't be taken yet"))
                .ok();
        } else if let Ok(status) = models.jobs().queue().status().await {
            pending.store(status.counts.ready + status.counts.leased + status.counts.delayed, Ordering::Relaxed);
            if now().since(expired) > EXPIRY_INTERVAL && models.jobs().expire().await.is_ok() {
                expired = now();
            }
        } else {
            // The queue may have been deleted.
            drop(models.jobs().create().await);
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn start(models: &Models) -> Result<Worker, String> {
    models.jobs().create().await.map_err(|error| error.to_string())?;
    let options =
        WorkOptions::default().concurrency(CONCURRENCY).handler_timeout(TIMEOUT_MAX * (ENGINE_FAILURES_MAX + 1));
    let (options, queue, models) =
        (options.delays([1, 2, 5, 10, 30, 60].map(Duration::from_secs)), models.jobs().queue(), models.clone());
    let handler = move |job| {
        let models = models.clone();
        async move { Ok(Box::pin(handle(&models, job)).await?) }
    };
    queue.work_with(options, handler).await.map_err(|error| error.to_string())
}

/// An error lets the job wait, and makes room for the jobs of other models.
async fn handle(models: &Models, job: Job) -> Result<(), ModelError> {
    let (id, jobs) = (job_id(job.timestamp_ms, job.offset), models.jobs());
    if job.deliveries > 1 && jobs.is_finished(&id).await? {
        return Ok(());
    }
    let name = String::from_utf8_lossy(job.header(MODEL_HEADER).map_or(&[], |name| name));
    let (model, mut failures) = (models.get(&name).slow().with_alternative(), 0);
    loop {
        let outcome = model.call_bytes(job.value.clone().unwrap_or_default()).await;
        match outcome.as_ref().map_err(ModelError::kind) {
            Err(ModelErrorKind::Overloaded | ModelErrorKind::Unavailable) => return outcome.map(drop),
            Err(ModelErrorKind::Engine) if failures + 1 < ENGINE_FAILURES_MAX => failures += 1,
            _ => return jobs.finish(&id, outcome).await,
        }
        sleep(Duration::from_secs(failures.into())).await;
    }
}
