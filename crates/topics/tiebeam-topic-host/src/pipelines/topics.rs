use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_pipeline::{Ack, AckOutcome, BatchConsumer, Batching, BoxError, Output, Producer, RejectedEvents, Stage};
use tiebeam_resilience::Backoff;
use tiebeam_topics::batch::Record;
use tiebeam_topics::group::{ConsumeError, ConsumeOptions, Consumption, Delivery, PermanentError};
use tiebeam_topics::{PublishError, Topics};
use tiebeam_world::{error_chain, lock};
use tokio::sync::{mpsc, oneshot};

/// How many received records may wait for the pipeline.
const WAITING_MAX: usize = 1_000;

/// How many records are published together, and how long the first of them waits for others.
const PUBLISH_RECORDS_MAX: usize = 1_000;
const PUBLISH_WAIT: Duration = Duration::from_millis(5);

/// Pauses between attempts while a topic is unavailable or full.
const OUTAGE_BACKOFF: Backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(10) };

/// Creates a stage that emits the records of a topic, as a member of `group`.
///
/// The offset of a record is committed when the pipeline has handled the record and all events that follow from it.
/// After a crash, records without a committed offset are emitted again, so each record is handled at least once. A
/// record becomes a dead letter of the group if a stage gives up the record or an event that follows from it.
///
/// The pipeline handles up to [`ConsumeOptions::concurrency`] records of a partition at once, but never two with the
/// same key. Set a high value, since with the default of 1 it handles one record after the other.
///
/// A record may wait in the pipeline for as long as an outage lasts. So [`ConsumeOptions::handler_timeout`] applies
/// only if it differs from its default.
///
/// # Errors
/// Fails as [`Topics::consume`] does.
pub async fn from_topic(
    topics: &Topics,
    topic: &str,
    group: &str,
    mut options: ConsumeOptions,
) -> Result<Stage<Infallible, Delivery>, ConsumeError> {
    if options.handler_timeout == ConsumeOptions::default().handler_timeout {
        options.handler_timeout = Duration::MAX;
    }

    let (sender, receiver) = mpsc::channel(WAITING_MAX);
    let handler = move |delivery: Delivery| {
        let sender = sender.clone();
        async move {
            let (handled, is_handled) = oneshot::channel();
            sender.send((delivery, handled)).await.map_err(|_| "pipeline has ended")?;
            match is_handled.await {
                Ok(AckOutcome::Handled) => Ok(()),
                // The stage has used its own attempts.
                Ok(AckOutcome::Failed(error)) => Err(PermanentError::new(error).into()),
                _ => Err("pipeline has dropped the record".into()),
            }
        }
    };

    let consumption = topics.consume_with(topic, group, options, handler).await?;
    let member = Arc::new(Mutex::new(Some(GroupMember { consumption: Some(consumption), receiver })));
    let name = format!("{topic}.{group}");
    Ok(Stage::producer(name, move || {
        let former = lock(&member).take();
        FromTopic { member: former, kept: Arc::clone(&member) }
    }))
}

/// A record, and the channel that reports whether the pipeline has handled it.
type Received = (Delivery, oneshot::Sender<AckOutcome>);

struct GroupMember {
    /// `None` once the pipeline is drained.
    consumption: Option<Consumption>,
    receiver: mpsc::Receiver<Received>,
}

struct FromTopic {
    member: Option<GroupMember>,
    /// Receives the membership when this worker is dropped, so that the next worker continues with it.
    kept: Arc<Mutex<Option<GroupMember>>>,
}

impl Producer for FromTopic {
    type Event = Delivery;

    /// Emits a single record, so that each has an acknowledgement of its own, and fails alone.
    async fn produce(&mut self, _: usize, output: &mut Output<Delivery>) -> Result<(), BoxError> {
        let Some(GroupMember { receiver, .. }) = &mut self.member else { return Ok(()) };
        let Some((delivery, handled)) = receiver.recv().await else { return Ok(()) };
        output.emit(delivery);
        // An error means that the member has lost the partition meanwhile.
        output.acknowledge_to(Ack::with_outcome(move |outcome| drop(handled.send(outcome))));
        Ok(())
    }

    async fn drain(&mut self, output: &mut Output<Delivery>) -> Result<(), BoxError> {
        let Some(GroupMember { consumption, receiver }) = &mut self.member else { return Ok(()) };
        receiver.close();
        output.keep_producing();
        if let Some(consumption) = consumption.take() {
            // This waits until the pipeline has handled the received records and their offsets are committed.
            tiebeam_world::spawn("pipeline.leave_group", consumption.stop());
        }
        Ok(())
    }
}

impl Drop for FromTopic {
    fn drop(&mut self) {
        *lock(&self.kept) = self.member.take();
    }
}

/// Creates a stage that publishes records to a topic. They count as handled once a majority of their replicas has them.
///
/// It gives up a record that the topic refuses, such as one that is too large, and publishes the others.
/// It waits while the topic is unavailable or full.
pub fn to_topic(topics: &Topics, topic: &str) -> Stage<Record, Infallible> {
    let topics = topics.clone();
    let topic = topic.to_owned();
    Stage::batch_consumer(topic.clone(), Batching::new(PUBLISH_RECORDS_MAX, PUBLISH_WAIT), move || ToTopic {
        topics: topics.clone(),
        topic: topic.clone(),
    })
}

struct ToTopic {
    topics: Topics,
    topic: String,
}

impl ToTopic {
    /// Publishes the `records` at `indexes` until each is stored or rejected. It follows them one by one, since the
    /// healthy partitions would get another copy with each attempt otherwise.
    async fn outlast_outage(
        &self,
        records: &[Record],
        mut indexes: Vec<usize>,
        mut cause: PublishError,
        rejected: &mut RejectedEvents,
    ) {
        let mut attempt = 0_u32;
        while !indexes.is_empty() {
            tracing::warn!(topic = self.topic, error = error_chain(&cause), "pipeline can't publish, trying again");
            tiebeam_world::sleep(OUTAGE_BACKOFF.delay(attempt, tiebeam_world::random())).await;
            attempt = attempt.saturating_add(1);

            let left = indexes.iter().map(|index| (None, records[*index].clone())).collect();
            let outcomes = match self.topics.publish_each(&self.topic, left).await {
                Ok(outcomes) => outcomes,
                Err(error) if error.is_retryable() => {
                    cause = error;
                    continue;
                }
                Err(error) => {
                    for index in indexes {
                        rejected.add(index, error_chain(&error));
                    }
                    return;
                }
            };

            let mut waiting_keys = BTreeSet::new();
            for (index, outcome) in std::mem::take(&mut indexes).into_iter().zip(outcomes) {
                let key = records[index].key.as_deref();
                match outcome {
                    // It has overtaken a record with its key, which must not end up as the newest one.
                    Ok(_) if key.is_some() && waiting_keys.contains(&key) => indexes.push(index),
                    Ok(_) => {}
                    Err(error) if error.is_retryable() => {
                        waiting_keys.insert(key);
                        indexes.push(index);
                        cause = error;
                    }
                    Err(error) => rejected.add(index, error_chain(&error)),
                }
            }
        }
    }
}

impl BatchConsumer for ToTopic {
    type Event = Record;

    async fn handle(&mut self, records: &[Record]) -> Result<(), BoxError> {
        let mut rejected = RejectedEvents::default();
        let mut indexes: Vec<usize> = (0..records.len()).collect();

        loop {
            let left = indexes.iter().map(|index| (None, records[*index].clone())).collect();
            match self.topics.publish_all(&self.topic, left).await {
                Ok(_) => return rejected.into_result(),
                // Nothing was published.
                Err(error @ (PublishError::Record { number, .. } | PublishError::Schema { number, .. }))
                    if !error.is_retryable() =>
                {
                    rejected.add(indexes.remove(number), error_chain(&error));
                }
                Err(error) if error.is_retryable() => {
                    self.outlast_outage(records, indexes, error, &mut rejected).await;
                    return rejected.into_result();
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}
