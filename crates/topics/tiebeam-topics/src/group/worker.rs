//! Consumes one partition for a group: fetches records, calls the handler, and commits the offset before which all are
//! done.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, Fuse, FusedFuture};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tiebeam_log::{ClientError, Route};
use tiebeam_resilience::BreakerState;
use tiebeam_wire::Instant;
use tiebeam_wire::codec::DecodeError;
use tokio::sync::watch;

use super::attempt::Attempt;
use super::breaker::Suspicion;
use super::context::Context;
use super::forward::Batching;
use super::options::GroupStart;
use super::source::Source;
use super::window::Window;
use crate::catalog::PartitionMeta;
use crate::consumer::ProcessError;
use crate::partition::{Command, CommitReply, Query, QueryReply, decode_reply};
use crate::{Offset, ReadError};

/// The most records that follow the first one of a batch.
const FOLLOWERS_MAX: usize = 499;

/// About how many bytes are fetched at a time.
const FETCH_BYTES: u32 = 1024 * 1024;

/// How often a busy worker commits.
const COMMIT_INTERVAL: Duration = Duration::from_millis(200);

/// How long a worker is idle before it commits early. A commit after each batch of a steady stream would double the
/// partition's syncs, and delay the next records.
const IDLE_COMMIT_DELAY: Duration = Duration::from_millis(5);

/// How long a partition may take to answer. Longer than a failover takes.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// The longest time after which a paused worker asks the circuit breaker again. It is random below that, so that the
/// probes come from all partitions.
const BREAKER_POLL_MS_MAX: u64 = 250;

/// Why a worker ended before it was stopped. The next one begins at the committed offset.
#[derive(Debug, thiserror::Error)]
pub(super) enum WorkerError {
    #[error(transparent)]
    Partition(#[from] ReadError),
    #[error(
        "group keeps state beside its offset: it belongs to a processor that runs on the nodes; hint: take another name"
    )]
    Stateful,
    #[error("partition gives no answer")]
    Client(#[from] ClientError),
    #[error("answer of the partition can't be decoded")]
    Answer(#[from] DecodeError),
    #[error("partition answered {0}")]
    Unexpected(String),
    #[error("another member has committed offset {committed}, this one had {here}")]
    Conflict { committed: Offset, here: Offset },
    #[error("partition refused the offset: {0}")]
    Refused(String),
    #[error("topic {0} was deleted, or has lost its records in memory")]
    Deleted(String),
    #[error("records can't be read")]
    Fetch(#[source] ProcessError),
}

type Running = FuturesUnordered<Attempt>;

/// Consumes `source` up to its end, or until `stopped`; then finishes records in progress and commits.
pub(super) async fn run(
    context: &Arc<Context>,
    source: &Source,
    mut stopped: watch::Receiver<bool>,
) -> Result<(), WorkerError> {
    let commits = Commits { context, topic: &source.topic, consumer: &source.consumer, route: source.meta.route() };
    let mut committed = commits.position(&source.meta, source.start).await?;
    tracing::debug!(group = %commits.route.group, consumer = commits.consumer, %committed, "reading from this offset");

    let mut window = Window::new(committed, context.batching);
    let mut running = Running::new();

    let mut reader = Some(context.topics.reader(&source.meta, FETCH_BYTES));
    let mut fetching: Fuse<BoxFuture<'_, _>> = Fuse::terminated();
    let mut committing: Fuse<BoxFuture<'_, _>> = Fuse::terminated();
    let mut schedule = CommitSchedule::new(committed);
    let mut drained_by: Option<Instant> = None;
    let concurrency = context.options.concurrency.max(1);

    while committed < source.end {
        let now = tiebeam_world::now();
        let mut resume_at = None;
        let is_stopping = *stopped.borrow();
        if is_stopping {
            // The next member of the partition handles unfinished records again.
            if *drained_by.get_or_insert(now + context.options.drain_timeout) <= now {
                tracing::debug!(
                    group = %commits.route.group, consumer = commits.consumer, %committed,
                    "drain timed out, leaving the unfinished records"
                );
                return Ok(());
            }
        } else {
            let breaker = context.breaker.as_ref().map_or(BreakerState::Closed, |breaker| breaker.state(now));
            let free = concurrency.saturating_sub(running.len());
            running.extend(std::iter::from_fn(|| begin_attempt(context, source, &mut window, now)).take(free));
            // Another worker may open the breaker at any time, so a record that is left also counts as a pause.
            if breaker == BreakerState::Open || running.len() < concurrency && window.has_ready(now) {
                resume_at = Some(now + Duration::from_millis(1 + tiebeam_world::random() % BREAKER_POLL_MS_MAX));
            }

            let offset = window.end();
            let may_fetch = window.has_room() && offset < source.end;
            if let Some(mut reader) = reader.take_if(|_| may_fetch) {
                fetching = async move { (source.fetch(context, &mut reader, offset).await, reader) }.boxed().fuse();
            }
        }

        let done = window.first_unfinished();
        let commit_due = schedule.due(done, running.is_empty(), now);
        if committing.is_terminated() && done > committed && (is_stopping || commit_due <= now) {
            committing = commits.commit(committed, done).boxed().fuse();
            schedule.next = now + COMMIT_INTERVAL;
        }

        if is_stopping && running.is_empty() && committing.is_terminated() {
            return Ok(());
        }

        let commit_at = (committing.is_terminated() && done > committed).then_some(commit_due);
        // If all slots are in use, a due record waits for a free slot, so no timer is necessary.
        let retry_at = window.next_due().filter(|_| !is_stopping && running.len() < concurrency);
        let wake_at = [retry_at, resume_at, commit_at, drained_by].into_iter().flatten().min();

        tokio::select! {
            Some((offset, outcome)) = running.next(), if !running.is_empty() => {
                running.extend(context.conclude(&mut window, offset, outcome));
            }
            (fetched, returned) = &mut fetching, if !fetching.is_terminated() => {
                reader = Some(returned);
                let fetched = fetched.map_err(WorkerError::Fetch)?;
                fetched.records.into_iter().for_each(|record| window.add(record));
                window.skip_to(fetched.next);
            }
            result = &mut committing, if !committing.is_terminated() => committed = result?,
            () = tiebeam_world::sleep_until_deadline(wake_at) => {}
            () = wait_until_stopped(&mut stopped), if !is_stopping => {}
        }
    }
    Ok(())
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

/// Decides when a worker commits.
struct CommitSchedule {
    /// When the next regular commit is due.
    next: Instant,
    /// The offset before which all records were finished at the last look.
    done: Offset,
    /// When `done` has last changed.
    done_since: Instant,
}

impl CommitSchedule {
    fn new(committed: Offset) -> Self {
        let now = tiebeam_world::now();
        Self { next: now, done: committed, done_since: now }
    }

    /// Returns when the records before `done` are to be committed.
    fn due(&mut self, done: Offset, is_idle: bool, now: Instant) -> Instant {
        if done != self.done {
            self.done = done;
            self.done_since = now;
        }
        if is_idle { self.next.min(self.done_since + IDLE_COMMIT_DELAY) } else { self.next }
    }
}

/// The group's offset in the partition's own log.
struct Commits<'a> {
    context: &'a Context,
    topic: &'a str,
    consumer: &'a str,
    route: Route,
}

impl Commits<'_> {
    /// Returns the committed offset of the group, or the one at which it begins.
    async fn position(&self, partition: &PartitionMeta, start: GroupStart) -> Result<Offset, WorkerError> {
        let query = Query::Consumer { consumer: self.consumer.to_owned() }.encode();
        let answer = self.context.topics.inner.client.query(&self.route, &query, ANSWER_TIMEOUT).await?;
        match QueryReply::decode(&answer)? {
            QueryReply::Consumer(Some(found)) if !found.state.is_empty() => Err(WorkerError::Stateful),
            QueryReply::Consumer(Some(found)) => Ok(found.offset),
            QueryReply::Consumer(None) if start == GroupStart::Beginning => Ok(Offset::ZERO),
            QueryReply::Consumer(None) => {
                let end = self.context.topics.watermarks(partition).await.map_err(WorkerError::Unexpected)?.stable;
                // Commits the start at once. Otherwise a restart before the first commit would skip records.
                if end > Offset::ZERO { self.commit(Offset::ZERO, end).await } else { Ok(Offset::ZERO) }
            }
            other => Err(WorkerError::Unexpected(format!("{other:?}"))),
        }
    }

    /// Commits an offset. Returns the new offset of the group.
    async fn commit(&self, expected: Offset, next: Offset) -> Result<Offset, WorkerError> {
        let consumer = self.consumer.to_owned();
        let command = Command::CommitConsumer { consumer, expected, next, state: Bytes::new() }.encode();
        let Context { topics, group, .. } = self.context;

        let answered = async {
            loop {
                match topics.inner.client.propose(&self.route, command.clone(), ANSWER_TIMEOUT).await {
                    Ok(answer) => break answer,
                    // The commit may have succeeded. Only a repetition of it is recognised, so it has to be answered
                    // before the next one.
                    Err(error) => tracing::warn!(group, %error, "offset isn't committed, trying again"),
                }
            }
        };

        let answer = tokio::select! {
            biased;
            answer = answered => answer,
            _ = topics.wait_until_deleted(self.topic, self.route.group) => {
                return Err(WorkerError::Deleted(self.topic.to_owned()));
            }
        };

        match decode_reply(&answer)? {
            CommitReply::Committed => Ok(next),
            CommitReply::Conflict { offset } => Err(WorkerError::Conflict { committed: offset, here: expected }),
            CommitReply::Invalid { reason } => Err(WorkerError::Refused(reason)),
        }
    }
}

/// Waits until `stopped` is set, or its sender was dropped.
pub(super) async fn wait_until_stopped(stopped: &mut watch::Receiver<bool>) {
    // An error means that the sender was dropped, so this task is about to be aborted.
    let _ = stopped.wait_for(|stopped| *stopped).await;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_stream_is_committed_at_intervals_and_its_end_soon() {
        let mut schedule = CommitSchedule::new(Offset::ZERO);
        let began = schedule.next;
        let ms = Duration::from_millis;
        schedule.next = began + COMMIT_INTERVAL;
        let mut is_due = |records, is_idle, at| {
            schedule.due(Offset::ZERO.advance(records), is_idle, began + ms(at)) <= began + ms(at)
        };
        assert!((1..=100).all(|at| !is_due(at, true, at)));
        assert_eq!([is_due(100, true, 104), is_due(100, false, 105), is_due(100, true, 105)], [false, false, true]);
        assert!(is_due(200, true, 200));
    }
}
