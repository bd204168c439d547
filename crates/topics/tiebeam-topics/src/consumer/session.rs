use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, select};
use tiebeam_log::{Group, ProposeError, Term};
use tiebeam_resilience::Backoff;
use tiebeam_wire::codec::DecodeError;
use tiebeam_wire::{ClusterVersion, Instant, UpgradeNeeded};

use super::{ConsumerConfig, ProcessError, Processor, TopicPartition};
use crate::Offset;
use crate::batch::{Record, RecordBatch};
use crate::fetch::{FETCH_WAIT_MAX, FetchError, read_batches, wait_past};
use crate::partition::{Command, CommitReply, IdleCommit, Partition, decode_reply};

/// Pauses between requests to the log.
const RETRY: Backoff = Backoff { first: Duration::from_millis(20), max: Duration::from_secs(1) };

/// How often a consumer looks whether the restore of its topic has ended.
const RESTORE_PAUSE: Duration = Duration::from_millis(250);

/// Why a consumer failed. Each error ends the consumer, which restarts from the committed state.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConsumerSessionError {
    /// Another node leads the partition, or led it in the meantime, and moved the consumer.
    #[error("consumer {consumer} of {partition} is at offset {committed}, not {here}: another consumer has moved it")]
    Conflict {
        /// The name under which the consumer commits.
        consumer: String,
        /// The partition in which the offset has moved.
        partition: TopicPartition,
        /// The offset that the partition has stored for the consumer.
        committed: Offset,
        /// The offset that this consumer expected.
        here: Offset,
    },
    /// A commit, or the read of the committed state, got no answer, and this node no longer leads. The commit may have
    /// succeeded.
    #[error("consumer {consumer} of {partition} got no answer from its log")]
    Propose {
        /// The name under which the consumer commits.
        consumer: String,
        /// The partition whose log didn't answer.
        partition: TopicPartition,
        /// The log's error.
        #[source]
        source: ProposeError,
    },
    /// The records could not be read.
    #[error("records of {partition} can't be read")]
    Fetch {
        /// The partition whose replica on this node failed.
        partition: TopicPartition,
        /// Why the replica's log or segments can't be read.
        #[source]
        source: FetchError,
    },
    /// The processor returned an error, so nothing was committed.
    #[error("consumer {consumer} of {partition} failed at offset {offset}")]
    Process {
        /// The name under which the consumer commits.
        consumer: String,
        /// The partition that the processor was working on.
        partition: TopicPartition,
        /// The offset of the first record that it was given.
        offset: Offset,
        /// The processor's error.
        #[source]
        source: ProcessError,
    },
    /// The partition refused the commit permanently.
    #[error("commit of consumer {consumer} of {partition} is refused: {reason}")]
    Refused {
        /// The name under which the consumer commits.
        consumer: String,
        /// The partition that refused the commit.
        partition: TopicPartition,
        /// The partition's reason.
        reason: String,
    },
    /// The partition's answer can't be read.
    #[error("answer of {partition} can't be decoded")]
    Answer {
        /// The partition that answered.
        partition: TopicPartition,
        /// The decoder's error.
        #[source]
        source: DecodeError,
    },
}

/// A consumer and its partition.
#[derive(Clone, Debug)]
pub(super) struct Assignment {
    pub(super) group: Group<Partition>,
    pub(super) partition: TopicPartition,
    pub(super) consumer: String,
    pub(super) config: ConsumerConfig,
}

/// A processor and the offset up to which its partition has committed its work.
pub(super) struct ConsumerSession<P> {
    assignment: Assignment,
    /// The term in which this node leads the partition.
    term: Term,
    processor: P,
    offset: Offset,
    /// Since when there was no record. `None` before the first one, and once the processor was idle.
    quiet_since: Option<Instant>,
}

impl<P: Processor> ConsumerSession<P> {
    /// Restores the committed state in `processor`.
    pub(super) async fn start(assignment: Assignment, term: Term, processor: P) -> Result<Self, ConsumerSessionError> {
        while assignment.group.read(|partition| partition.settings().get().restore.is_some()) {
            tiebeam_world::sleep(RESTORE_PAUSE).await;
        }

        // Without this, a new leader's replica could still have the state before the last commit.
        assignment.retry_while_leader(term, || assignment.group.linearize()).await?;
        let committed = assignment.group.read(|partition| partition.consumer(&assignment.consumer).cloned());

        let mut session = Self { assignment, term, processor, offset: Offset::ZERO, quiet_since: None };
        if session.processor.idle_time().is_some()
            && let Err(error) = session.assignment.require_idle_commits()
        {
            let Assignment { consumer, partition, .. } = &session.assignment;
            tracing::error!(consumer, %partition, %error, "consumer runs without its idle time");
        }

        if let Some(committed) = committed {
            let restored = session.processor.restore(&committed.state);
            restored.map_err(|source| session.assignment.process_error(committed.offset, source))?;
            session.offset = committed.offset;
            session.quiet_since = Some(tiebeam_world::now());
            session.follow_log().await?;
        }
        Ok(session)
    }

    /// Waits for records, processes them and commits; returns their number, 0 if none came in 30 s or in the idle time.
    /// Dropping the future leaves the outcome of the commit unknown, and the session unusable.
    pub(super) async fn process_next(&mut self) -> Result<usize, ConsumerSessionError> {
        let group = &self.assignment.group;
        // Retention may have deleted records before this consumer read them.
        let from = self.offset.max(group.read(Partition::start));
        wait_past(group, from, self.time_until_idle().unwrap_or(FETCH_WAIT_MAX)).await;
        let (records, next) = self.assignment.read(from).await?;

        if records.is_empty() && self.time_until_idle() == Some(Duration::ZERO) {
            self.commit_idle(self.processor.state()).await?;
            self.quiet_since = Some(tiebeam_world::now());
        }

        self.follow_log().await?;
        let Some(next) = next else { return Ok(0) };

        if !records.is_empty() {
            let processed = self.processor.process(&self.assignment.partition, &records).await;
            processed.map_err(|source| self.assignment.process_error(self.offset, source))?;
        }

        let consumer = self.assignment.consumer.clone();
        let state = self.processor.state();
        let command = Command::CommitConsumer { consumer, expected: self.offset, next, state }.encode();
        if let Some(committed) = self.assignment.commit(self.term, command).await? {
            return Err(self.conflict(committed));
        }

        self.offset = next;
        if !records.is_empty() {
            self.quiet_since = Some(tiebeam_world::now());
        }
        Ok(records.len())
    }

    fn time_until_idle(&self) -> Option<Duration> {
        let idle_at = self.quiet_since? + self.processor.idle_time()?;
        self.assignment.require_idle_commits().ok()?;
        // A partition with an open transaction isn't idle, although there is nothing to read.
        self.assignment.group.read(|partition| partition.stable_end() == partition.end()).then_some(())?;
        Some(idle_at.since(tiebeam_world::now()))
    }

    /// Lets the processor be idle if the log says so, and fails if another session has moved the consumer.
    ///
    /// Call it between reading records and processing them. The session of a former leader may still run and get
    /// records; if it missed a mark before them, its side effects would differ from those of the new leader.
    async fn follow_log(&mut self) -> Result<(), ConsumerSessionError> {
        let Assignment { group, partition, consumer, .. } = &self.assignment;
        let committed = group.read(|state| state.consumer(consumer).map(|found| (found.offset, found.is_idle())));
        let (offset, is_idle) = committed.unwrap_or_default();
        if offset != self.offset {
            return Err(self.conflict(offset));
        }
        if is_idle && self.quiet_since.take().is_some() {
            let before = self.processor.state();
            self.processor.idle(partition).await.map_err(|source| self.assignment.process_error(offset, source))?;
            let state = self.processor.state();
            if state != before && self.assignment.require_idle_commits().is_ok() {
                self.commit_idle(state).await?;
            }
        }
        Ok(())
    }

    /// Marks the consumer as idle. A conflict is no error: usually a record has come, whose commit will have the state.
    /// [`Self::follow_log`] notices all other causes.
    async fn commit_idle(&mut self, state: Bytes) -> Result<(), ConsumerSessionError> {
        let command = IdleCommit { consumer: self.assignment.consumer.clone(), offset: self.offset, state };
        self.assignment.commit(self.term, command.encode()).await.map(drop)
    }

    fn conflict(&self, committed: Offset) -> ConsumerSessionError {
        let consumer = self.assignment.consumer.clone();
        let partition = self.assignment.partition.clone();
        ConsumerSessionError::Conflict { consumer, partition, committed, here: self.offset }
    }
}

impl Assignment {
    /// Returns the next records, and the offset at which to continue; `None` if there is nothing to read. It lies
    /// behind the markers and aborted records that follow them.
    async fn read(&self, offset: Offset) -> Result<(Vec<Record>, Option<Offset>), ConsumerSessionError> {
        let batches = read_batches(&self.group, offset, self.config.fetch_bytes_max).await;
        let batches =
            batches.map_err(|source| ConsumerSessionError::Fetch { partition: self.partition.clone(), source })?;
        let records = batches.iter().flat_map(|batch| batch.records());
        // The offset can be within a batch, since the previous turn may have ended there.
        let mut records = records.skip_while(|record| record.offset < offset);
        let taken = records.by_ref().take(self.config.records_max.max(1)).collect();
        let next = records.next().map(|left| left.offset).or_else(|| batches.last().map(RecordBatch::end_offset));
        Ok((taken, next))
    }

    fn require_idle_commits(&self) -> Result<(), UpgradeNeeded> {
        self.group.cluster_version().require(ClusterVersion::V3, "the idle time of a consumer")
    }

    /// Proposes a commit. Returns the consumer's offset if there was a conflict.
    async fn commit(&self, term: Term, command: Bytes) -> Result<Option<Offset>, ConsumerSessionError> {
        let reply = self.retry_while_leader(term, || self.group.propose(command.clone())).await?;
        let partition = self.partition.clone();
        match decode_reply(&reply) {
            Ok(CommitReply::Committed) => Ok(None),
            Ok(CommitReply::Conflict { offset }) => Ok(Some(offset)),
            Ok(CommitReply::Invalid { reason }) => {
                Err(ConsumerSessionError::Refused { consumer: self.consumer.clone(), partition, reason })
            }
            Err(source) => Err(ConsumerSessionError::Answer { partition, source }),
        }
    }

    /// Repeats a request to the log until it answers or `term` is over.
    ///
    /// A failure doesn't mean that the leadership is lost: the log may have no quorum or no disk space for a moment. If
    /// the consumer ended because of it, the next one would process the same records again, with all their side
    /// effects. Repeating a commit is safe, since the partition recognises it.
    async fn retry_while_leader<T, F>(&self, term: Term, request: impl Fn() -> F) -> Result<T, ConsumerSessionError>
    where
        F: Future<Output = Result<T, ProposeError>>,
    {
        let mut attempt = 0;
        loop {
            let source = match request().await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };

            let Self { consumer, partition, .. } = self;
            tracing::debug!(
                consumer, %partition, attempt, error = %source,
                "no answer, retrying unless the term is over"
            );

            let pause = tiebeam_world::sleep(RETRY.delay(attempt, tiebeam_world::random()));
            // A retry can't succeed.
            let is_final = matches!(source, ProposeError::TooLarge { .. });
            let is_over = async move {
                if !is_final {
                    self.group.deposed(term).await;
                }
            };
            if let Either::Left(_) = select(pin!(is_over), pin!(pause)).await {
                return Err(ConsumerSessionError::Propose {
                    consumer: consumer.clone(),
                    partition: partition.clone(),
                    source,
                });
            }
            attempt = attempt.saturating_add(1);
        }
    }

    fn process_error(&self, offset: Offset, source: ProcessError) -> ConsumerSessionError {
        let consumer = self.consumer.clone();
        let partition = self.partition.clone();
        ConsumerSessionError::Process { consumer, partition, offset, source }
    }
}
