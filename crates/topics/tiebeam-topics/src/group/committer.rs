//! Keeps the progress of a worker in the partition's own log.

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_wire::{ClusterVersion, Instant};

use super::context::Context;
use super::options::GroupStart;
use super::progress::Progress;
use super::source::Source;
use super::window::Window;
use super::worker_error::WorkerError;
use crate::Offset;
use crate::offset_ranges::OffsetRanges;
use crate::partition::{Command, CommitDone, CommitReply, Query, QueryReply, decode_reply};

/// How often a busy worker commits.
const COMMIT_INTERVAL: Duration = Duration::from_millis(200);

/// How long a worker is idle before it commits early. A commit after each batch of a steady stream would double the
/// partition's syncs, and delay the next records.
const IDLE_COMMIT_DELAY: Duration = Duration::from_millis(5);

/// How often a worker whose offset stands still asks whether an operator has ended the wait.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How long a partition may take to answer. Longer than a failover takes.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);

/// The most records that are read beyond the first open one while the partition keeps only the offset. They all come
/// again after a restart.
const UNCOMMITTED_MAX: u64 = 100_000;

/// Commits the progress of one worker, with one request at a time.
pub(super) struct Committer<'a> {
    store: Store<'a>,
    committed: Offset,
    schedule: CommitSchedule,
    /// The first open record, and when the partition is asked about it if it stays the first.
    poll: Option<(Offset, Instant)>,
    request: Option<BoxFuture<'a, Result<Answer, WorkerError>>>,
}

enum Answer {
    Committed(Offset),
    Polled(Stored),
    /// A poll has failed, and the next one tries again.
    Missing,
}

/// The progress of the group as the partition has it.
struct Stored {
    offset: Option<Offset>,
    done: OffsetRanges,
    keeps_done: bool,
    generation: u64,
}

impl Stored {
    async fn read(context: &Context, source: &Source) -> Result<Self, WorkerError> {
        let Source { meta, consumer, .. } = source;
        let topics = &context.topics;
        // It is read first, so that a recovery between the queries shows later.
        let generation = topics.generation(meta).await?;

        let query = Query::Consumer { consumer: consumer.clone() }.encode();
        let answer = topics.inner.client.query(&meta.route(), &query, ANSWER_TIMEOUT).await?;
        let offset = match QueryReply::decode(&answer)? {
            QueryReply::Consumer(Some(found)) if !found.state.is_empty() => return Err(WorkerError::Stateful),
            QueryReply::Consumer(found) => found.map(|found| found.offset),
            other => return Err(WorkerError::Unexpected(format!("{other:?}"))),
        };
        if tiebeam_world::mutation("forget-done-records") {
            return Ok(Self { offset, done: OffsetRanges::default(), keeps_done: false, generation });
        }

        let done = topics.done_records(meta, consumer).await?;
        // If the version isn't known now, a poll asks again as soon as a record waits.
        let version = topics.cluster_version(ANSWER_TIMEOUT).await;
        let keeps_done = version.is_ok_and(|version| version >= ClusterVersion::V5);
        Ok(Self { offset, done, keeps_done, generation })
    }
}

impl<'a> Committer<'a> {
    /// Finds the offset at which the worker begins. Also returns the records beyond it that are done.
    pub(super) async fn open(context: &'a Context, source: &'a Source) -> Result<(Self, OffsetRanges), WorkerError> {
        let Stored { offset, done, keeps_done, generation } = Stored::read(context, source).await?;
        let store = Store { context, source, keeps_done, generation };
        let committed = match offset {
            Some(offset) => offset,
            None => store.commit_start().await?,
        };
        tracing::debug!(
            group = %source.meta.group, consumer = source.consumer, %committed, done_ranges = done.len(),
            "reading from this offset"
        );

        let schedule = CommitSchedule::new();
        Ok((Self { store, committed, schedule, poll: None, request: None }, done))
    }

    pub(super) const fn committed(&self) -> Offset {
        self.committed
    }

    pub(super) const fn is_busy(&self) -> bool {
        self.request.is_some()
    }

    /// Returns whether more records may be read, so that few of them could come again.
    pub(super) fn has_room(&self, progress: &Progress) -> bool {
        self.store.keeps_done || progress.next_read().since(progress.first_open()) < UNCOMMITTED_MAX
    }

    /// Begins a poll or a commit if one is due. Otherwise returns when one will be.
    pub(super) fn begin_due_request(&mut self, window: &mut Window, running: usize, now: Instant) -> Option<Instant> {
        let commit_at = self.schedule.due(window.progress.revision(), running == 0, now);
        let commit_at = self.has_news(&window.progress).then_some(commit_at);
        let poll_at = self.schedule_poll(window, now);
        if self.is_busy() {
            return None;
        }

        if poll_at.is_some_and(|due| due <= now) {
            self.request = Some(self.store.poll().boxed());
        } else if commit_at.is_some_and(|due| due <= now) {
            self.begin_commit(&mut window.progress, now);
        } else {
            return [poll_at, commit_at].into_iter().flatten().min();
        }
        None
    }

    /// Begins a commit, unless a request is under way or there is nothing to commit.
    pub(super) fn begin_commit(&mut self, progress: &mut Progress, now: Instant) {
        if self.is_busy() || !self.has_news(progress) {
            return;
        }

        let done = if self.store.keeps_done { progress.take_uncommitted() } else { OffsetRanges::default() };
        let commit = self.store.commit(self.committed, progress.first_open(), done);
        self.request = Some(commit.map(|committed| committed.map(Answer::Committed)).boxed());
        self.schedule.next = now + COMMIT_INTERVAL;
    }

    /// Waits for the answer to a request, for ever if there is none. Returns the done records that a poll has found.
    /// Cancel safe.
    pub(super) async fn answer(&mut self) -> Result<OffsetRanges, WorkerError> {
        let Some(request) = &mut self.request else { return std::future::pending().await };
        let answer = request.await;
        self.request = None;

        match answer? {
            Answer::Committed(offset) => self.committed = offset,
            Answer::Missing => self.poll = None,
            Answer::Polled(Stored { offset, done, keeps_done, generation }) => {
                // While a record waits, the offset stands still, so no conflict would show the recovery.
                if generation != self.store.generation {
                    return Err(WorkerError::Recovered);
                }

                let offset = offset.unwrap_or_default();
                if offset != self.committed {
                    return Err(WorkerError::Conflict { committed: offset, here: self.committed });
                }
                self.poll = None;
                self.store.keeps_done |= keeps_done;
                return Ok(done);
            }
        }
        Ok(OffsetRanges::default())
    }

    fn has_news(&self, progress: &Progress) -> bool {
        progress.first_open() > self.committed || self.store.keeps_done && progress.has_uncommitted()
    }

    fn schedule_poll(&mut self, window: &Window, now: Instant) -> Option<Instant> {
        let first_open = window.progress.first_open();
        if window.is_empty() {
            self.poll = None;
        } else if self.poll.is_none_or(|(offset, _)| offset != first_open) {
            self.poll = Some((first_open, now + POLL_INTERVAL));
        }
        self.poll.map(|(_, due)| due)
    }
}

/// Decides when a worker commits.
struct CommitSchedule {
    /// When the next regular commit is due.
    next: Instant,
    /// The revision of the progress at the last look.
    revision: u64,
    /// When `revision` has last changed.
    changed_at: Instant,
}

impl CommitSchedule {
    fn new() -> Self {
        let now = tiebeam_world::now();
        Self { next: now, revision: 0, changed_at: now }
    }

    /// Returns when the progress with this `revision` is to be committed.
    fn due(&mut self, revision: u64, is_idle: bool, now: Instant) -> Instant {
        if revision != self.revision {
            self.revision = revision;
            self.changed_at = now;
        }
        if is_idle { self.next.min(self.changed_at + IDLE_COMMIT_DELAY) } else { self.next }
    }
}

/// The requests to the partition.
#[derive(Clone, Copy)]
struct Store<'a> {
    context: &'a Context,
    source: &'a Source,
    /// Whether the cluster's version lets the partition keep done records beyond the offset.
    keeps_done: bool,
    /// The generation of the partition in which the worker began.
    generation: u64,
}

impl Store<'_> {
    async fn poll(self) -> Result<Answer, WorkerError> {
        let Source { meta, consumer, .. } = self.source;
        Ok(Stored::read(self.context, self.source).await.map(Answer::Polled).unwrap_or_else(|error| {
            tracing::debug!(group = %meta.group, consumer, %error, "stored progress can't be read");
            Answer::Missing
        }))
    }

    /// Returns the offset at which a group without one begins.
    async fn commit_start(self) -> Result<Offset, WorkerError> {
        if self.source.start == GroupStart::Beginning {
            return Ok(Offset::ZERO);
        }
        let end = self.context.topics.watermarks(&self.source.meta).await.map_err(WorkerError::Unexpected)?.stable;
        // Commits the start at once. Otherwise a restart before the first commit would skip records.
        if end > Offset::ZERO { self.commit(Offset::ZERO, end, OffsetRanges::default()).await } else { Ok(end) }
    }

    /// Commits an offset, and the records beyond it that are `done`. Returns the new offset of the group.
    async fn commit(self, expected: Offset, next: Offset, done: OffsetRanges) -> Result<Offset, WorkerError> {
        let Context { topics, group, .. } = self.context;
        let route = self.source.meta.route();
        let consumer = self.source.consumer.clone();
        let command = if self.keeps_done {
            CommitDone { consumer, generation: self.generation, expected, next, done }.encode()
        } else {
            Command::CommitConsumer { consumer, expected, next, state: Bytes::new() }.encode()
        };

        let answered = async {
            loop {
                match topics.inner.client.propose(&route, command.clone(), ANSWER_TIMEOUT).await {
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
            _ = topics.wait_until_deleted(&self.source.topic, route.group) => {
                return Err(WorkerError::Deleted(self.source.topic.clone()));
            }
        };

        match decode_reply(&answer)? {
            CommitReply::Committed => Ok(next),
            CommitReply::Conflict { offset } => Err(WorkerError::Conflict { committed: offset, here: expected }),
            CommitReply::Invalid { reason } => Err(WorkerError::Refused(reason)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steady_stream_is_committed_at_intervals_and_its_end_soon() {
        let mut schedule = CommitSchedule::new();
        let began = schedule.next;
        let ms = Duration::from_millis;
        schedule.next = began + COMMIT_INTERVAL;
        let mut is_due = |records, is_idle, at| schedule.due(records, is_idle, began + ms(at)) <= began + ms(at);
        assert!((1..=100).all(|at| !is_due(at, true, at)));
        assert_eq!([is_due(100, true, 104), is_due(100, false, 105), is_due(100, true, 105)], [false, false, true]);
        assert!(is_due(200, true, 200));
    }
}
