//! Consumes one partition for a group: fetches records, calls the handler, and commits the offset before which all are
//! done.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, Fuse, FusedFuture};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use tiebeam_log::{ClientError, Route};
use tiebeam_wire::Instant;
use tiebeam_wire::codec::DecodeError;
use tiebeam_world::error_chain;
use tokio::sync::watch;

use super::context::Context;
use super::dead_letter;
use super::delivery::Delivery;
use super::options::GroupStart;
use super::window::{Failure, Window};
use crate::Offset;
use crate::batch::{Record, RecordBatch};
use crate::catalog::{PartitionMeta, TopicError};
use crate::fetch::{FETCH_WAIT_MAX, FetchClient, FetchFailed};
use crate::partition::{Command, CommitReply, Query, QueryReply, decode_reply};

/// Most records between the first unfinished one and the last that was read; more are read when it is done.
const WINDOW_RECORDS_MAX: u64 = 10_000;

/// The size of unfinished keys and values, in bytes, beyond which no more records are read.
const WINDOW_BYTES_MAX: usize = 8 * 1024 * 1024;

/// About how many bytes are fetched at a time.
const FETCH_BYTES: u32 = 1024 * 1024;

/// How often a busy worker commits. An idle one commits at once.
const COMMIT_INTERVAL: Duration = Duration::from_millis(200);

/// How long a partition may take to answer. Longer than a failover takes.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// Why a worker ended before it was stopped. The next one begins at the committed offset.
#[derive(Debug, thiserror::Error)]
pub(super) enum WorkerError {
    #[error(transparent)]
    Topic(#[from] TopicError),
    #[error("topic has no such partition any more")]
    NoPartition,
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
    #[error("records can't be read")]
    Fetch(#[from] FetchFailed),
}

/// The result of handling a record.
enum Outcome {
    Handled,
    Failed(Delivery, String),
}

type Running = FuturesUnordered<BoxFuture<'static, (Offset, Outcome)>>;

/// Consumes `partition` until `stopped`, then finishes records in progress and commits.
pub(super) async fn run(
    context: &Arc<Context>,
    partition: u32,
    mut stopped: watch::Receiver<bool>,
) -> Result<(), WorkerError> {
    let topic = context.topics.find(&context.topic).await?;
    let meta = topic.partitions.get(partition as usize).ok_or(WorkerError::NoPartition)?;
    let commits = Commits { context, route: meta.route() };
    let is_new = partition >= context.partitions;
    let start = if is_new { GroupStart::Beginning } else { context.options.start };
    let mut committed = commits.position(meta, start).await?;
    let mut window = Window::new(committed);
    let mut running = Running::new();
    let mut reader = Some(context.reader(meta));
    let mut fetching: Fuse<BoxFuture<'_, _>> = Fuse::terminated();
    let mut committing: Fuse<BoxFuture<'_, _>> = Fuse::terminated();
    let mut commit_due = tiebeam_world::now();
    let mut drained_by: Option<Instant> = None;
    let concurrency = context.options.concurrency.max(1);
    loop {
        let now = tiebeam_world::now();
        let is_stopping = *stopped.borrow();
        if is_stopping {
            // The next member of the partition handles unfinished records again.
            if *drained_by.get_or_insert(now + context.options.drain_timeout) <= now {
                return Ok(());
            }
        } else {
            while running.len() < concurrency
                && let Some((record, attempt)) = window.next(now)
            {
                running.push(context.handle(Delivery { record, partition, attempt }));
            }
            let has_room = window.len() < WINDOW_RECORDS_MAX && window.bytes() < WINDOW_BYTES_MAX;
            if has_room && let Some(reader) = reader.take() {
                fetching = fetch(reader, window.end()).boxed().fuse();
            }
        }
        let done = window.first_unfinished();
        let is_due = running.is_empty() || is_stopping || commit_due <= now;
        if committing.is_terminated() && done > committed && is_due {
            committing = commits.commit(committed, done).boxed().fuse();
            commit_due = now + COMMIT_INTERVAL;
        }
        if is_stopping && running.is_empty() && committing.is_terminated() {
            return Ok(());
        }
        let commit_at = (committing.is_terminated() && done > committed).then_some(commit_due);
        // If all slots are in use, a due record waits for a free slot, so no timer is necessary.
        let retry_at = window.next_due().filter(|_| !is_stopping && running.len() < concurrency);
        let wake_at = [retry_at, commit_at, drained_by].into_iter().flatten().min();
        tokio::select! {
            Some((offset, outcome)) = running.next(), if !running.is_empty() => match outcome {
                Outcome::Handled => window.finish(offset),
                Outcome::Failed(delivery, error) => running.extend(context.fail(&mut window, delivery, error)),
            },
            fetched = &mut fetching, if !fetching.is_terminated() => {
                let (returned, records) = fetched;
                reader = Some(returned);
                records?.into_iter().for_each(|record| window.add(record));
            }
            result = &mut committing, if !committing.is_terminated() => committed = result?,
            () = tiebeam_world::sleep_until_deadline(wake_at) => {}
            () = wait_until_stopped(&mut stopped), if !is_stopping => {}
        }
    }
}

impl Context {
    fn reader(&self, partition: &PartitionMeta) -> FetchClient {
        let (transport, client) = (Arc::clone(&self.topics.inner.transport), self.topics.inner.client.clone());
        FetchClient::new(transport, client, partition, FETCH_BYTES)
    }

    /// Calls the handler with a record. A panic or a timeout counts as a failure.
    fn handle(&self, delivery: Delivery) -> BoxFuture<'static, (Offset, Outcome)> {
        let (handler, counters) = (Arc::clone(&self.handler), Arc::clone(&self.counters));
        let timeout = self.options.handler_timeout;
        async move {
            let (offset, for_handler) = (delivery.offset, delivery.clone());
            let handled = AssertUnwindSafe(async move { handler(for_handler).await }).catch_unwind();
            let error = match tiebeam_world::timeout(timeout, handled).await {
                Ok(Ok(Ok(()))) => {
                    counters.handled.fetch_add(1, Ordering::Relaxed);
                    return (offset, Outcome::Handled);
                }
                Ok(Ok(Err(error))) => error_chain(&*error),
                Ok(Err(panic)) => format!("handler panicked: {}", tiebeam_world::panic_message(&*panic)),
                Err(_) => format!("handler took longer than {timeout:?}"),
            };
            counters.failed.fetch_add(1, Ordering::Relaxed);
            (offset, Outcome::Failed(delivery, error))
        }
        .boxed()
    }

    /// Publishes a record to the dead-letter topic.
    fn send_to_dead_letters(
        self: &Arc<Self>,
        delivery: Delivery,
        error: String,
    ) -> BoxFuture<'static, (Offset, Outcome)> {
        let context = Arc::clone(self);
        async move {
            dead_letter::publish(&context, &delivery, &error).await;
            context.counters.dead_letters.fetch_add(1, Ordering::Relaxed);
            (delivery.offset, Outcome::Handled)
        }
        .boxed()
    }

    /// Schedules the next attempt of a record. If all attempts are used up, returns the future that publishes it as a
    /// dead letter.
    fn fail(
        self: &Arc<Self>,
        window: &mut Window,
        delivery: Delivery,
        error: String,
    ) -> Option<BoxFuture<'static, (Offset, Outcome)>> {
        let failure = window.fail(delivery.offset, tiebeam_world::now(), &self.options.retries);
        tracing::info!(
            topic = self.topic, group = self.group, partition = delivery.partition, offset = %delivery.offset,
            attempt = delivery.attempt, error, ?failure, "record was not handled"
        );
        (failure == Failure::Exhausted).then(|| self.send_to_dead_letters(delivery, error))
    }
}

/// The group's offset in the partition's own log.
struct Commits<'a> {
    context: &'a Context,
    route: Route,
}

impl Commits<'_> {
    /// Returns the committed offset of the group, or the one at which it begins.
    async fn position(&self, partition: &PartitionMeta, start: GroupStart) -> Result<Offset, WorkerError> {
        let query = Query::Consumer { consumer: self.context.group.clone() }.encode();
        let answer = self.context.topics.inner.client.query(&self.route, &query, ANSWER_TIMEOUT).await?;
        match QueryReply::decode(&answer)? {
            QueryReply::Consumer(Some(found)) if !found.state.is_empty() => Err(WorkerError::Stateful),
            QueryReply::Consumer(Some(found)) => Ok(found.offset),
            QueryReply::Consumer(None) if start == GroupStart::Beginning => Ok(Offset::ZERO),
            QueryReply::Consumer(None) => {
                let end = self.context.topics.extent(partition).await.map_err(WorkerError::Unexpected)?.end;
                // Commits the start at once. Otherwise a restart before the first commit would skip records.
                if end > Offset::ZERO { self.commit(Offset::ZERO, end).await } else { Ok(Offset::ZERO) }
            }
            other => Err(WorkerError::Unexpected(format!("{other:?}"))),
        }
    }

    /// Commits an offset. Returns the new offset of the group.
    async fn commit(&self, expected: Offset, next: Offset) -> Result<Offset, WorkerError> {
        let consumer = self.context.group.clone();
        let command = Command::CommitConsumer { consumer, expected, next, state: Bytes::new() }.encode();
        let answer = loop {
            match self.context.topics.inner.client.propose(&self.route, command.clone(), ANSWER_TIMEOUT).await {
                Ok(answer) => break answer,
                // The commit may have succeeded. Only a repetition of it is recognised, so it has to be answered before
                // the next one.
                Err(error) => {
                    tracing::warn!(group = self.context.group, %error, "offset isn't committed, trying again")
                }
            }
        };
        match decode_reply(&answer)? {
            CommitReply::Committed => Ok(next),
            CommitReply::Conflict { offset } => Err(WorkerError::Conflict { committed: offset, here: expected }),
            CommitReply::Invalid { reason } => Err(WorkerError::Refused(reason)),
        }
    }
}

/// Waits for the records from `offset` on; returns the reader too.
async fn fetch(mut reader: FetchClient, offset: Offset) -> (FetchClient, Result<Vec<Record>, FetchFailed>) {
    let batches = reader.fetch(offset, FETCH_WAIT_MAX).await;
    // The first batch may begin with records that were deleted.
    let offset = reader.trimmed().map_or(offset, |start| start.max(offset));
    let records = batches.map(|batches| {
        let records = batches.iter().flat_map(RecordBatch::records);
        records.skip_while(|record| record.offset < offset).collect()
    });
    (reader, records)
}

/// Waits until `stopped` is set, or its sender was dropped.
pub(super) async fn wait_until_stopped(stopped: &mut watch::Receiver<bool>) {
    // An error means that the sender was dropped, so this task is about to be aborted.
    let _ = stopped.wait_for(|stopped| *stopped).await;
}
