//! Consumes one partition for a group: fetches records, calls the handler, and commits those that are done.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, Fuse, FusedFuture};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tiebeam_resilience::BreakerState;
use tiebeam_wire::Instant;
use tokio::sync::watch;

use super::attempt::Attempt;
use super::breaker::Suspicion;
use super::committer::Committer;
use super::context::Context;
use super::forward::Batching;
use super::source::{Fetched, Source};
use super::window::Window;
use super::worker_error::WorkerError;
use crate::Offset;
use crate::consumer::ProcessError;
use crate::fetch::FetchClient;

/// The most records that follow the first one of a batch.
const FOLLOWERS_MAX: usize = 499;

/// About how many bytes are fetched at a time.
const FETCH_BYTES: u32 = 1024 * 1024;

/// How long a stopping worker waits for its last commit after the drain has timed out.
const COMMIT_GRACE: Duration = Duration::from_secs(3);

/// The longest time after which a paused worker asks the circuit breaker again. It is random below that, so that the
/// probes come from all partitions.
const BREAKER_POLL_MS_MAX: u64 = 250;

type Fetch<'a> = Fuse<BoxFuture<'a, (Result<Fetched, ProcessError>, FetchClient)>>;

struct Worker<'a> {
    context: &'a Arc<Context>,
    source: &'a Source,
    window: Window,
    committer: Committer<'a>,
    running: FuturesUnordered<Attempt>,
    /// `None` while a fetch uses it.
    reader: Option<FetchClient>,
    fetch: Fetch<'a>,
    /// The offset at which `fetch` begins.
    fetch_from: Offset,
}

/// Consumes `source` up to its end, or until `stopped`; then finishes records in progress and commits.
pub(super) async fn run(
    context: &Arc<Context>,
    source: &Source,
    stopped: watch::Receiver<bool>,
) -> Result<(), WorkerError> {
    let (committer, done) = Committer::open(context, source).await?;
    let mut window = Window::new(committer.committed(), context.batching);
    window.add_committed(&done);

    let mut worker = Worker {
        context,
        source,
        window,
        committer,
        running: FuturesUnordered::new(),
        reader: None,
        fetch: Fuse::terminated(),
        fetch_from: Offset::ZERO,
    };
    let result = worker.consume(stopped).await;

    // After the other errors, the partition takes no commit of this worker.
    if matches!(result, Ok(()) | Err(WorkerError::Fetch(_))) {
        worker.drain().await?;
    }
    result
}

impl Worker<'_> {
    async fn consume(&mut self, mut stopped: watch::Receiver<bool>) -> Result<(), WorkerError> {
        while self.committer.committed() < self.source.end && !*stopped.borrow() {
            let now = tiebeam_world::now();
            let attempt_at = self.begin_attempts(now);
            self.begin_fetch();
            let request_at = self.committer.begin_due_request(&mut self.window, self.running.len(), now);
            let wake_at = [attempt_at, request_at].into_iter().flatten().min();

            tokio::select! {
                Some((offset, outcome)) = self.running.next(), if !self.running.is_empty() => {
                    self.running.extend(self.context.conclude(&mut self.window, offset, outcome));
                }
                (fetched, reader) = &mut self.fetch, if !self.fetch.is_terminated() => {
                    self.reader = Some(reader);
                    let fetched = fetched.map_err(WorkerError::Fetch)?;
                    fetched.records.into_iter().for_each(|record| self.window.add(record));
                    self.window.progress.skip_to(fetched.next);
                }
                done = self.committer.answer() => self.window.add_committed(&done?),
                () = tiebeam_world::sleep_until_deadline(wake_at) => {}
                () = wait_until_stopped(&mut stopped) => break,
            }
        }
        Ok(())
    }

    /// Waits for the records in progress, and commits all that are done.
    async fn drain(&mut self) -> Result<(), WorkerError> {
        let Source { meta, consumer, .. } = self.source;
        self.fetch = Fuse::terminated();
        if let Ok(result) = tiebeam_world::timeout(self.context.options.drain_timeout, self.finish_running()).await {
            return result;
        }

        // The next member of the partition handles these records again.
        let records = self.running.len();
        tracing::debug!(group = %meta.group, consumer, records, "drain timed out, leaving the unfinished records");
        self.running.clear();

        tiebeam_world::timeout(COMMIT_GRACE, self.finish_running()).await.unwrap_or_else(|_| {
            tracing::warn!(group = %meta.group, consumer, "last commit got no answer, so its records may come again");
            Ok(())
        })
    }

    async fn finish_running(&mut self) -> Result<(), WorkerError> {
        loop {
            self.committer.begin_commit(&mut self.window.progress, tiebeam_world::now());
            if self.running.is_empty() && !self.committer.is_busy() {
                return Ok(());
            }

            tokio::select! {
                Some((offset, outcome)) = self.running.next(), if !self.running.is_empty() => {
                    self.running.extend(self.context.conclude(&mut self.window, offset, outcome));
                }
                done = self.committer.answer() => self.window.add_committed(&done?),
            }
        }
    }

    /// Fills the free slots. Returns when another attempt may be due.
    fn begin_attempts(&mut self, now: Instant) -> Option<Instant> {
        let Self { context, source, window, running, .. } = self;
        let concurrency = context.options.concurrency.max(1);
        let breaker = context.breaker.as_ref().map_or(BreakerState::Closed, |breaker| breaker.state(now));

        let free = concurrency.saturating_sub(running.len());
        running.extend(std::iter::from_fn(|| begin_attempt(context, source, window, now)).take(free));
        let has_free_slot = running.len() < concurrency;

        // Another worker may open the breaker at any time, so a record that is left also counts as a pause.
        let is_paused = breaker == BreakerState::Open || has_free_slot && window.has_ready(now);
        let resume_at =
            is_paused.then(|| now + Duration::from_millis(1 + tiebeam_world::random() % BREAKER_POLL_MS_MAX));
        // If all slots are in use, a due record waits for a free slot, so no timer is necessary.
        let retry_at = window.next_due().filter(|_| has_free_slot);
        [resume_at, retry_at].into_iter().flatten().min()
    }

    fn begin_fetch(&mut self) {
        let Self { context, source, .. } = *self;
        let deferred = self.window.make_room();
        if deferred > 0 {
            let Source { meta, consumer, .. } = source;
            tracing::debug!(group = %meta.group, consumer, deferred, "records behind waiting ones will be read again");
        }

        // A fetch at the end of the partition may wait for long, and deferred records must be added before its own.
        let offset = self.window.progress.next_read();
        if offset < self.fetch_from {
            self.fetch = Fuse::terminated();
        }

        let has_room = self.window.has_room() && self.committer.has_room(&self.window.progress);
        if self.fetch.is_terminated() && has_room && offset < source.end {
            let mut reader = self.reader.take().unwrap_or_else(|| context.topics.reader(&source.meta, FETCH_BYTES));
            self.fetch = async move { (source.fetch(context, &mut reader, offset).await, reader) }.boxed().fuse();
            self.fetch_from = offset;
        }
    }
}

/// Begins to handle the next record, unless all wait or the circuit breaker permits no call.
fn begin_attempt(context: &Context, source: &Source, window: &mut Window, now: Instant) -> Option<Attempt> {
    let (mut call, is_probe) = match &context.breaker {
        Some(breaker) if window.has_ready(now) => {
            (Some(breaker.try_call(now)?), breaker.state(now) != BreakerState::Closed)
        }
        _ => (None, false),
    };

    let (record, attempt) = if is_probe { window.next_probe(now) } else { window.next(now) }?;
    let origin = source.origin(&record).to_owned();
    let has_followers = context.batching == Batching::Ordered && !is_probe;
    let followers = window.begin_batch(record.offset, if has_followers { FOLLOWERS_MAX } else { 0 });

    if attempt == 1 && source.is_topic() {
        let now_ms = context.clock.now_ms();
        for record in std::iter::once(&record).chain(&followers) {
            context.counters.latency.record(record.timestamp_ms, now_ms);
        }
    }

    let followers = followers.into_iter().take_while(|follower| source.origin(follower) == origin);
    let followers = followers.map(|record| source.delivery(record, 1)).collect();
    let offset = record.offset;
    let delivery = source.delivery(record, attempt);

    if let Some(call) = &mut call {
        call.record = Some((delivery.partition, offset));
        call.suspicion = if source.is_topic() { window.suspicion(offset) } else { Suspicion::DeadLetter };
    }
    Some(context.handle(offset, origin, delivery, followers, call))
}

/// Waits until `stopped` is set, or its sender was dropped.
pub(super) async fn wait_until_stopped(stopped: &mut watch::Receiver<bool>) {
    // An error means that the sender was dropped, so this task is about to be aborted.
    let _ = stopped.wait_for(|stopped| *stopped).await;
}
