//! Runs the jobs of the slow path. Each core takes its share of each model's jobs, and passes them to the replicas.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_declared::Store;
use tiebeam_kv::Kv;
use tiebeam_metrics::Scrape;
use tiebeam_models::declaration::Declaration;
use tiebeam_models::jobs::{JobId, RETENTION};
use tiebeam_models::{ModelError, ModelErrorKind, Models};
use tiebeam_subsystem::drill;
use tiebeam_topics::queue::{Job, WorkOptions, Worker};
use tiebeam_world::{error_chain, lock, now, sleep, tick, timeout};

/// The number of a model's jobs that a core has at a time, at most. They fill two batches.
const CONCURRENCY_MAX: usize = 64;

/// The delivery from which on a failure of the engine fails the job, which may be its cause.
const ATTEMPTS_MAX: u32 = 3;

/// How often a core looks which models have jobs, and how long a job waits for a model that can't be loaded.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How often the keys of expired jobs are deleted.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(600);

/// The workers of a core. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Workers {
    models: Models,
    store: Store,
    kv: Kv,
    /// The number of each model's jobs without a result.
    pending: Arc<Mutex<BTreeMap<String, u64>>>,
}

impl Workers {
    pub(crate) fn new(models: Models, store: Store, kv: Kv) -> Self {
        Self { models, store, kv, pending: Arc::default() }
    }

    /// Never returns.
    pub(crate) async fn run(self) {
        let mut workers = BTreeMap::new();
        let mut expired = now();
        loop {
            if workers.is_empty() && lock(&self.pending).is_empty() {
                // After an error, the update tries again.
                let _ = timeout(EXPIRY_INTERVAL, self.models.jobs().wait_for_queue()).await;
            }

            tick(POLL_INTERVAL).await;
            if let Err(error) = self.update(&mut workers).await {
                tracing::debug!(%error, "jobs of models can't be taken, trying again");
            } else if now().since(expired) > EXPIRY_INTERVAL && self.models.jobs().expire().await.is_ok() {
                expired = now();
            }
        }
    }

    pub(crate) fn measure(&self, scrape: &mut Scrape) {
        let pending = lock(&self.pending).clone().into_iter().map(|(model, jobs)| ([model], jobs));
        scrape.gauges("tiebeam_model_pending_jobs", "Jobs without a result yet, on each core.", ["model"], pending);
    }

    /// Keeps a worker for each model that has a topic of jobs. That of a removed model fails them.
    async fn update(&self, workers: &mut BTreeMap<String, (usize, Worker)>) -> Result<(), ModelError> {
        let pending = self.models.jobs().pending().await?;
        workers.retain(|model, _| pending.contains_key(model));
        *lock(&self.pending) = pending.iter().filter_map(|(model, jobs)| Some((model.clone(), (*jobs)?))).collect();

        let declarations = if pending.is_empty() { Vec::new() } else { crate::stored::list(&self.store).await? };
        for (model, jobs) in pending {
            let concurrency = declarations
                .iter()
                .find(|declaration| declaration.spec.name == model)
                .map_or(CONCURRENCY_MAX, concurrency);
            if jobs.is_none() {
                // Its queue may be missing.
                if let Err(error) = self.models.jobs().create_queue(&model).await {
                    tracing::debug!(%model, %error, "queue of jobs can't be created, trying again");
                }
            } else if workers.get(&model).is_none_or(|(former, _)| *former != concurrency) {
                // The model may be a server outside the cluster.
                drill::ended(&self.kv).await;
                let worker = self.start(&model, concurrency).await?;
                tracing::debug!(%model, concurrency, "this core now takes the jobs of a model");
                workers.insert(model, (concurrency, worker));
            }
        }
        Ok(())
    }

    async fn start(&self, model: &str, concurrency: usize) -> Result<Worker, ModelError> {
        let options =
            WorkOptions::default().concurrency(concurrency).handler_timeout(RETENTION).delays([POLL_INTERVAL]);
        let models = self.models.clone();
        let name = model.to_owned();
        let handler = move |job| {
            let models = models.clone();
            let name = name.clone();
            async move { Ok(Box::pin(handle(&models, name, job)).await?) }
        };
        let worker = self.models.jobs().queue(model).work_with(options, handler).await;
        worker.map_err(|error| ModelErrorKind::Unavailable.because(error_chain(&error)))
    }
}

/// A server gets one job more than it works on.
fn concurrency(Declaration { spec, .. }: &Declaration) -> usize {
    let slots = spec.server.as_ref().map(|server| server.concurrency as usize * spec.replicas as usize + 1);
    slots.unwrap_or(CONCURRENCY_MAX).min(CONCURRENCY_MAX)
}

/// After an error the job is delivered again.
async fn handle(models: &Models, model: String, job: Job) -> Result<(), ModelError> {
    let id = JobId { submitted_ms: job.timestamp_ms, offset: job.offset, model };
    let jobs = models.jobs();
    if job.deliveries > 1 && jobs.is_finished(&id).await? {
        return Ok(());
    }

    loop {
        let outcome = models.get(&id.model).slow().call_bytes(job.value.clone().unwrap_or_default()).await;
        match outcome.as_ref().map_err(ModelError::kind) {
            Err(ModelErrorKind::Engine) if job.deliveries < ATTEMPTS_MAX => {
                tracing::debug!(model = %id.model, deliveries = job.deliveries, "engine failed, so the job returns");
                return outcome.map(drop);
            }
            Ok(_) | Err(ModelErrorKind::Engine | ModelErrorKind::Invalid | ModelErrorKind::NotFound) => {
                return jobs.finish(&id, outcome).await;
            }
            Err(kind) => {
                tracing::debug!(model = %id.model, kind = kind.as_str(), "model can't take a job now, retrying");
                sleep(POLL_INTERVAL).await;
            }
        }
    }
}
