use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_pipeline::{Ack, BatchConsumer, Batching, BoxError, Output, Producer, Stage};
use tiebeam_topics::Topics;
use tiebeam_topics::batch::Record;
use tiebeam_topics::group::{ConsumeError, ConsumeOptions, Consumption, Delivery};
use tiebeam_world::lock;
use tokio::sync::{mpsc, oneshot};

/// How many received records may wait for the pipeline.
const WAITING_MAX: usize = 1_000;

/// How many records are published together, and how long the first of them waits for others.
const PUBLISH_RECORDS_MAX: usize = 1_000;
const PUBLISH_WAIT: Duration = Duration::from_millis(5);

/// Creates a stage that emits the records of a topic, as a member of `group`.
///
/// The offset of a record is committed when the pipeline has handled the record and all events that follow from it.
/// After a crash, records without a committed offset are emitted again, so each record is handled at least once. A
/// record that a stage gives up counts as handled and becomes no dead letter, whatever its error; see
/// [`Stage::on_failed`].
///
/// The pipeline handles up to [`ConsumeOptions::concurrency`] records of a partition at once, but never two with the
/// same key. Set a high value, since with the default of 1 it handles one record after the other.
///
/// # Errors
/// Fails as [`Topics::consume`] does.
pub async fn from_topic(
    topics: &Topics,
    topic: &str,
    group: &str,
    options: ConsumeOptions,
) -> Result<Stage<Infallible, Delivery>, ConsumeError> {
    let (sender, receiver) = mpsc::channel(WAITING_MAX);
    let handler = move |delivery: Delivery| {
        let sender = sender.clone();
        async move {
            let (handled, is_handled) = oneshot::channel();
            sender.send((delivery, handled)).await.map_err(|_| "pipeline has ended")?;
            if is_handled.await == Ok(true) { Ok(()) } else { Err("pipeline has dropped the record".into()) }
        }
    };
    let consumption = topics.consume_with(topic, group, options, handler).await?;
    let member = Arc::new(Mutex::new(Some(GroupMember { consumption, receiver })));
    let name = format!("{topic}.{group}");
    Ok(Stage::producer(name, move || {
        let former = lock(&member).take();
        FromTopic { member: former, kept: Arc::clone(&member) }
    }))
}

/// A record, and the channel that reports whether the pipeline has handled it.
type Received = (Delivery, oneshot::Sender<bool>);

struct GroupMember {
    consumption: Consumption,
    receiver: mpsc::Receiver<Received>,
}

struct FromTopic {
    /// `None` once the pipeline is drained.
    member: Option<GroupMember>,
    /// Receives the membership when this worker is dropped, so that the next worker continues with it.
    kept: Arc<Mutex<Option<GroupMember>>>,
}

impl Producer for FromTopic {
    type Event = Delivery;

    async fn produce(&mut self, demand: usize, output: &mut Output<Delivery>) -> Result<(), BoxError> {
        let Some(GroupMember { receiver, .. }) = &mut self.member else { return Ok(()) };
        let mut received = Vec::new();
        receiver.recv_many(&mut received, demand).await;
        emit(received, output);
        Ok(())
    }

    async fn drain(&mut self, output: &mut Output<Delivery>) -> Result<(), BoxError> {
        let Some(GroupMember { consumption, mut receiver }) = self.member.take() else { return Ok(()) };
        let mut received = Vec::new();
        while let Ok(next) = receiver.try_recv() {
            received.push(next);
        }
        emit(received, output);
        // This waits until the pipeline has handled these records and their offsets are committed.
        tiebeam_world::spawn("pipeline.leave_group", consumption.stop());
        Ok(())
    }
}

fn emit(received: Vec<Received>, output: &mut Output<Delivery>) {
    let (deliveries, waiting): (Vec<Delivery>, Vec<_>) = received.into_iter().unzip();
    output.extend(deliveries);
    output.acknowledge_to(Ack::new(move |all_handled| {
        // An error means that the member has lost the partition meanwhile.
        for handled in waiting {
            let _ = handled.send(all_handled);
        }
    }));
}

impl Drop for FromTopic {
    fn drop(&mut self) {
        *lock(&self.kept) = self.member.take();
    }
}

/// Creates a stage that publishes records to a topic. They count as handled once a majority of their replicas has them.
pub fn to_topic(topics: &Topics, topic: &str) -> Stage<Record, Infallible> {
    let (topics, topic) = (topics.clone(), topic.to_owned());
    Stage::batch_consumer(topic.clone(), Batching::new(PUBLISH_RECORDS_MAX, PUBLISH_WAIT), move || ToTopic {
        topics: topics.clone(),
        topic: topic.clone(),
    })
}

struct ToTopic {
    topics: Topics,
    topic: String,
}

impl BatchConsumer for ToTopic {
    type Event = Record;

    async fn handle(&mut self, records: &[Record]) -> Result<(), BoxError> {
        let records = records.iter().map(|record| (None, record.clone())).collect();
        self.topics.publish_all(&self.topic, records).await?;
        Ok(())
    }
}
