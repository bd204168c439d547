//! Takes jobs in a loop, calls a handler for each, and extends its lease meanwhile.

use std::future::Future;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tiebeam_resilience::Backoff;
use tiebeam_wire::ClusterVersion;
use tiebeam_world::{Task, TaskGuard, error_chain, lock, sleep};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

use super::Queue;
use super::error::QueueError;
use super::job::Job;
use super::options::{WorkOptions, within};
use super::outage::Health;
use super::settle::Outcome;
use crate::consumer::ProcessError;
use crate::delay::DELAY_MAX;
use crate::group::is_permanent;
use crate::partition::{JOBS_MAX, Settlement};

/// Pauses after a take has failed.
const RETRY: Backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(5) };

/// How often the outcome of a job is sent, each time for up to 10 s. The job is delivered again after that.
const SETTLE_ATTEMPTS: u32 = 6;

/// How long a stopping worker goes on sending outcomes after [`WorkOptions::drain_timeout`].
const SETTLE_GRACE: Duration = Duration::from_secs(10);

type Handler = Box<dyn Fn(Job) -> BoxFuture<'static, Result<(), ProcessError>> + Send + Sync>;

/// A job's share of the concurrency. It is free once the job is settled and its handler has ended.
type Slot = Arc<Option<OwnedSemaphorePermit>>;

/// Handles the jobs of a queue until this is dropped or stopped.
///
/// Dropping it ends the handlers at once. Their jobs are delivered again when the leases expire.
#[derive(Debug)]
#[must_use = "a worker stops when it is dropped"]
pub struct Worker {
    stop: watch::Sender<bool>,
    task: Task<()>,
}

struct Work {
    queue: Queue,
    options: WorkOptions,
    handler: Handler,
    health: Mutex<Health>,
    stop: watch::Receiver<bool>,
}

impl Worker {
    /// Takes no new jobs, and waits until those in progress are settled; see [`WorkOptions::drain_timeout`]. If
    /// the queue doesn't answer, it gives up 10 s after that timeout, and the jobs return when their leases expire.
    pub async fn stop(mut self) {
        self.stop.send_replace(true);
        // An error means that the task panicked or was aborted, which the runtime reports.
        let _ = (&mut self.task).await;
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Queue {
    /// Calls `handler` for the queue's jobs, for one at a time, and extends each lease while it runs.
    ///
    /// | The handler | The job is |
    /// |---|---|
    /// | returns `Ok` | acknowledged |
    /// | returns a [`PermanentError`](crate::group::PermanentError) | rejected |
    /// | returns another error, panics or takes too long | released with one of [`WorkOptions::delays`] |
    ///
    /// A handler is dropped if its lease turns out to have ended, since another worker may have the job then.
    ///
    /// # Errors
    /// [`QueueError`], for instance if the queue doesn't exist. Later failures are logged and retried.
    pub async fn work<H, F>(&self, handler: H) -> Result<Worker, QueueError>
    where
        H: Fn(Job) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), ProcessError>> + Send + 'static,
    {
        self.work_with(WorkOptions::default(), handler).await
    }

    /// As [`Queue::work`], with options.
    ///
    /// # Errors
    /// As [`Queue::work`].
    pub async fn work_with<H, F>(&self, options: WorkOptions, handler: H) -> Result<Worker, QueueError>
    where
        H: Fn(Job) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), ProcessError>> + Send + 'static,
    {
        self.start_worker(options, Box::new(move |job| handler(job).boxed())).await
    }

    fn start_worker(&self, options: WorkOptions, handler: Handler) -> BoxFuture<'_, Result<Worker, QueueError>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            within("concurrency", options.concurrency, 1..=JOBS_MAX)?;
            for delay in &options.delays {
                within("delay", *delay, Duration::ZERO..=DELAY_MAX)?;
            }

            self.check().await?;
            if options.outlasts_outages {
                self.require(ClusterVersion::V4, "a worker that outlasts outages").await?;
            }
            match self.definition().await {
                // The other partitions work without the first one.
                Err(error) if !matches!(error, QueueError::Unavailable { .. }) => return Err(error),
                _ => {}
            }

            let (stop, stopped) = watch::channel(false);
            let health = Mutex::new(Health::Unknown);
            let work = Arc::new(Work { queue: self.clone(), options, handler, health, stop: stopped });
            Ok(Worker { stop, task: tiebeam_world::spawn("topics.worker", work.run().boxed()) })
        })
    }
}

impl Work {
    async fn run(self: Arc<Self>) {
        let slots = Arc::new(Semaphore::new(self.options.concurrency));
        let mut running = FuturesUnordered::new();
        let mut failures = 0;
        loop {
            let found = async {
                drop(slots.acquire().await);
                self.queue.wait_for_jobs(slots.available_permits()).await
            };
            let found = tokio::select! {
                biased;
                () = self.stopped() => break,
                found = found => found,
            };

            // A stop doesn't interrupt this, since jobs that are leased already would have to expire.
            match async { self.queue.lease_from(found?, slots.available_permits(), None).await }.await {
                Ok(jobs) => {
                    failures = 0;
                    running.extend(
                        jobs.into_iter().map(|job| self.spawn(job, Arc::clone(&slots).try_acquire_owned().ok())),
                    );
                }
                Err(error) => {
                    tracing::warn!(
                        queue = ?self.queue,
                        error = error_chain(&error),
                        "jobs can't be taken, trying again"
                    );
                    // The loop ends in its next round if the worker is stopped.
                    let _ =
                        tiebeam_world::timeout(RETRY.delay(failures, tiebeam_world::random()), self.stopped()).await;
                    failures = failures.saturating_add(1);
                }
            }

            while let Some(Some(())) = running.next().now_or_never() {}
        }

        running.count().await;
    }

    /// Handles a job in a task of its own. The result ends with that task, and aborts it when it is dropped.
    fn spawn(self: &Arc<Self>, job: Job, slot: Option<OwnedSemaphorePermit>) -> impl Future<Output = ()> + use<> {
        let work = Arc::clone(self);
        let (done, is_done) = tokio::sync::oneshot::channel::<()>();
        let handle = async move {
            work.handle(job, Arc::new(slot)).await;
            drop(done);
        };
        let guard: TaskGuard = tiebeam_world::spawn("topics.job", handle).into_guard();
        is_done.map(move |_| drop(guard))
    }

    async fn handle(self: &Arc<Self>, job: Job, slot: Slot) {
        let receipts = [job.receipt];
        let partition = job.partition;
        let offset = job.offset;

        let drained = async |grace| {
            self.stopped().await;
            sleep(self.options.drain_timeout.saturating_add(grace)).await;
        };
        let settle = async {
            tokio::select! {
                biased;
                settlement = self.call(job.clone(), Arc::clone(&slot)) => self.report(&job, &settlement?).await,
                error = self.keep_lease(&job) => Err(error),
                () = drained(Duration::ZERO) => self.queue.settle_as(&receipts, &Settlement::Undo).await,
            }
        };
        let settled = tokio::select! {
            biased;
            settled = settle => settled.map_err(|error| error_chain(&error)),
            () = drained(SETTLE_GRACE) => Err("worker has stopped before the queue answered".to_owned()),
        };

        if let Err(error) = settled {
            tracing::warn!(
                queue = ?self.queue,
                partition,
                %offset,
                error,
                "job was not settled, and may be delivered again"
            );
        }
    }

    /// Runs the handler, and returns how the job is to be settled. A panic or a timeout counts as a failure.
    async fn call(self: &Arc<Self>, job: Job, slot: Slot) -> Result<Settlement, QueueError> {
        let WorkOptions { delays, handler_timeout, .. } = &self.options;
        let delay = delays.get((job.deliveries as usize).saturating_sub(1)).or_else(|| delays.last()).copied();
        let partition = job.partition;
        let offset = job.offset;
        let deliveries = job.deliveries;

        let handled = self.run_handler(job, slot);
        let result = tiebeam_world::timeout(*handler_timeout, handled).await;
        let has_panicked = matches!(result, Ok(Err(_)));
        let error = match result {
            Ok(Ok(Ok(()))) => {
                *lock(&self.health) = Health::Working;
                return Ok(Settlement::Acknowledge);
            }
            Ok(Ok(Err(error))) if is_permanent(&*error) => {
                tracing::debug!(queue = ?self.queue, partition, %offset, "failure is permanent, rejecting the job");
                return Outcome::Reject { error: error_chain(&*error) }.checked();
            }
            Ok(Ok(Err(error))) => error_chain(&*error),
            Ok(Err(panic)) => format!("handler panicked: {}", tiebeam_world::panic_message(&*panic)),
            Err(_) => format!("handler took longer than {handler_timeout:?}"),
        };

        tracing::info!(queue = ?self.queue, partition, %offset, deliveries, error, "job was not handled");
        if self.options.outlasts_outages
            && !has_panicked
            && let Some(delay) = lock(&self.health).fail(tiebeam_world::now())
        {
            tracing::debug!(queue = ?self.queue, partition, %offset, ?delay, "outage suspected, postponing the job");
            return Ok(Settlement::Postpone { delay_ms: delay.as_millis() as u64 });
        }
        Outcome::Release { delay: delay.unwrap_or_default(), error }.checked()
    }

    /// Runs the handler in a task of its own, so that the lease is extended also while the handler computes or blocks.
    /// Dropping the future aborts that task.
    async fn run_handler(self: &Arc<Self>, job: Job, slot: Slot) -> std::thread::Result<Result<(), ProcessError>> {
        let work = Arc::clone(self);
        let (sender, result) = tokio::sync::oneshot::channel();
        let handler = async move {
            let result = AssertUnwindSafe(async move { (work.handler)(job).await }).catch_unwind().await;
            drop((sender.send(result), slot));
        };
        let _guard = tiebeam_world::spawn("topics.job_handler", handler).into_guard();
        match result.await {
            Ok(result) => result,
            // The runtime is shutting down, which ends this task too.
            Err(_) => std::future::pending().await,
        }
    }

    async fn report(&self, job: &Job, settlement: &Settlement) -> Result<(), QueueError> {
        let mut attempt = 1;
        loop {
            match self.queue.settle_as(&[job.receipt], settlement).await {
                Err(error) if error.is_retryable() && attempt < SETTLE_ATTEMPTS => attempt += 1,
                result => return result,
            }
            sleep(RETRY.delay(attempt, tiebeam_world::random())).await;
        }
    }

    /// Extends the lease after each third of its time. Returns when it has ended.
    async fn keep_lease(&self, job: &Job) -> QueueError {
        loop {
            sleep(job.lease / 3).await;
            match self.queue.extend(job.receipt, job.lease).await {
                Err(error) if !error.is_retryable() => return error,
                _ => {}
            }
        }
    }

    async fn stopped(&self) {
        // An error means that the worker was dropped.
        let _ = self.stop.clone().wait_for(|is_stopped| *is_stopped).await;
    }
}
