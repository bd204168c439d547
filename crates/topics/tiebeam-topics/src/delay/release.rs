//! Moves the records of one queue on: to another queue, or to their topic when they are due.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_resilience::Backoff;
use tiebeam_world::error_chain;

use super::delay_topic;
use super::letters::Letters;
use super::schedule::{INTAKE, REFUSED_QUEUE, Schedule, wait_ms};
use crate::batch::{Record, RecordBatch};
use crate::consumer::ProcessError;
use crate::fetch::FETCH_WAIT_MAX;
use crate::internal::Owner;
use crate::{Offset, PublishError, Topics};

/// About how many bytes of a queue are in memory.
const FETCH_BYTES: u32 = 256 * 1024;

/// How often a waiting queue looks at the clock and at its leader.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// How long a queue may take to delete records. Longer than a failover takes.
const DELETE_TIMEOUT: Duration = Duration::from_secs(15);

/// Pauses after failures.
const RETRY: Backoff = Backoff { first: Duration::from_millis(200), max: Duration::from_secs(10) };

impl Topics {
    /// Moves the delayed records of `topic` out of one of their queues, whenever `is_leader` says that this node leads
    /// that partition. Never returns.
    #[doc(hidden)]
    pub fn release_delayed(
        &self,
        topic: &str,
        partition: u32,
        is_leader: impl Fn() -> bool + Send + Sync + 'static,
    ) -> BoxFuture<'static, Infallible> {
        let topics = self.clone();
        let topic = topic.to_owned();

        Box::pin(async move {
            let mut failures = 0;
            loop {
                if is_leader()
                    && let Err(error) = Queue::new(&topics, &topic, partition).run(&is_leader).await
                {
                    let error = error_chain(&*error);
                    tracing::warn!(topic, queue = partition, error, "delayed records can't be moved, trying again");
                    tiebeam_world::sleep(RETRY.delay(failures, tiebeam_world::random())).await;
                    failures = failures.saturating_add(1);
                } else {
                    failures = 0;
                    tiebeam_world::tick(CHECK_INTERVAL).await;
                }
            }
        })
    }
}

/// A partition in which delayed records wait.
struct Queue {
    topics: Topics,
    /// The topic that the records are for.
    target: String,
    /// The topic of this partition.
    name: String,
    partition: u32,
    letters: Letters,
}

impl Queue {
    fn new(topics: &Topics, target: &str, partition: u32) -> Self {
        // All nodes use this name, so the producers of a new leader fence those of the previous one.
        let topics = topics.acting_for(Owner::Delays).patient(format!("delays/{partition}"));
        let name = delay_topic(target);
        let letters = Letters::new(&topics, target, &name);
        Self { topics, target: target.to_owned(), name, partition, letters }
    }

    /// Does the work of the queue until another node leads. The first queue also takes the redriven dead letters.
    async fn run(&self, is_leader: &(impl Fn() -> bool + Sync)) -> Result<(), ProcessError> {
        tokio::select! {
            biased;
            released = self.release(is_leader) => released,
            never = self.letters.redrive(), if self.partition == INTAKE => match never {},
        }
    }

    /// Moves records until another node leads. The start of the partition is the only stored progress.
    async fn release(&self, is_leader: &(impl Fn() -> bool + Sync)) -> Result<(), ProcessError> {
        let topic = self.topics.find(&self.name).await?;
        let meta = topic.partitions.get(self.partition as usize).ok_or("topic has no such partition")?;
        let mut reader = self.topics.reader(meta, FETCH_BYTES);
        let clock = self.topics.inner.client.clock();
        let mut next = self.topics.extent(meta).await?.start;
        let mut waiting: VecDeque<(Schedule, Record)> = VecDeque::new();

        while is_leader() {
            let Some(first) = waiting.front() else {
                let batches = reader.fetch(next, FETCH_WAIT_MAX).await?;
                let records = batches.iter().flat_map(RecordBatch::records).filter(|record| record.offset >= next);
                waiting.extend(records.map(|mut record| (Schedule::detach(&mut record), record)));
                next = batches.last().map_or(next, RecordBatch::end_offset);
                continue;
            };

            let leaves_at_ms =
                |(schedule, record): &(Schedule, Record)| schedule.leaves_at_ms(self.partition, record.timestamp_ms);
            let Some(now_ms) = clock.verified_now_ms() else {
                tiebeam_world::sleep(CHECK_INTERVAL).await;
                continue;
            };
            if let Ok(left_ms @ 1..) = u64::try_from(leaves_at_ms(first).saturating_sub(now_ms)) {
                tiebeam_world::sleep(Duration::from_millis(left_ms).min(CHECK_INTERVAL)).await;
                continue;
            }

            let count = waiting.iter().take_while(|record| leaves_at_ms(record) <= now_ms).count();
            let (_, last) = &waiting[count - 1];
            let end = last.offset.advance(1);
            // Another leader may have moved these records since they were fetched.
            let start = self.topics.extent(meta).await?.start;
            self.forward(waiting.drain(..count).collect(), start, now_ms).await?;
            self.topics.delete_at_once(meta, end, DELETE_TIMEOUT).await?;
        }
        Ok(())
    }

    /// Publishes the records from `start` on: those that are due to their topic, the others to their next queue.
    async fn forward(&self, leaving: Vec<(Schedule, Record)>, start: Offset, now_ms: i64) -> Result<(), ProcessError> {
        let mut due = Vec::new();
        let mut later = Vec::new();
        for (mut schedule, record) in leaving.into_iter().filter(|(_, record)| record.offset >= start) {
            match schedule.advance(self.partition, now_ms) {
                Some(queue) => later.push((Some(queue), schedule.attach(record))),
                None => due.push((schedule.partition, Record { timestamp_ms: schedule.timestamp_ms, ..record })),
            }
        }
        for (partition, record) in self.deliver(due).await? {
            let mut schedule =
                Schedule { time_ms: wait_ms(REFUSED_QUEUE), timestamp_ms: record.timestamp_ms, partition };
            later.push((schedule.advance(INTAKE, now_ms), schedule.attach(record)));
        }
        if !later.is_empty() {
            self.topics.publish_all(&self.name, later).await?;
        }
        Ok(())
    }

    /// Publishes records to their topic, or to the dead letters if it refuses them. Returns those that it may take
    /// later, which must not hold up the others.
    async fn deliver(&self, due: Vec<(Option<u32>, Record)>) -> Result<Vec<(Option<u32>, Record)>, ProcessError> {
        if due.is_empty() {
            return Ok(due);
        }

        // The topic may have begun to validate while the records waited.
        let mut offered = Vec::new();
        let mut encoded = Vec::new();
        let mut refused = Vec::new();
        for record in due {
            let mut copy = [record.clone()];
            match self.topics.encode_json(&self.target, &mut copy).await {
                Ok(()) => {
                    offered.push(record);
                    encoded.extend(copy);
                }
                Err(error @ PublishError::Schema { .. }) if !error.is_retryable() => refused.push((record, error)),
                Err(error) => return Err(error.into()),
            }
        }

        let outcomes = self.topics.publish_each(&self.target, encoded).await?;
        let mut postponed = Vec::new();
        let mut last_error = None;
        for (record, outcome) in offered.into_iter().zip(outcomes) {
            match outcome {
                Ok(_) => {}
                Err(error) if !error.is_retryable() => refused.push((record, error)),
                // Another node may lead this queue now.
                Err(error @ PublishError::Refused { .. }) => return Err(error.into()),
                Err(error) => {
                    postponed.push(record);
                    last_error = Some(error);
                }
            }
        }

        if let Some(error) = last_error {
            let topic = &self.target;
            let error = error_chain(&error);
            tracing::error!(topic, error, "topic takes no delayed records now; they are offered again each minute");
        }
        self.letters.store(self.partition, refused).await?;
        Ok(postponed)
    }
}
