//! Reads all partitions with one consumer, and hands their records to whoever has subscribed to each.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rdkafka::TopicPartitionList;
use rdkafka::consumer::Consumer as _;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use tiebeam_bridge::BridgeError;
use tiebeam_topics::Offset;
use tiebeam_topics::batch::Record;
use tiebeam_world::lock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::brokers::Brokers;
use crate::client::{Client, ConsumerClient, blocking};
use crate::message::{Message, is_transient, memory_bytes, poll};

/// The most bytes of records that were read and aren't stored yet. Reading waits then.
const UNSTORED_BYTES_MAX: usize = 32 * 1024 * 1024;

/// The most partitions whose ranges are asked for at once, since each question takes a thread.
const RANGES_AT_ONCE: usize = 8;

/// How long the brokers may take to tell the ends of all partitions.
pub(super) const END_TIMEOUT: Duration = Duration::from_secs(5);

/// A partition at the other brokers.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SourcePartition {
    pub(super) topic: Arc<str>,
    pub(super) number: u32,
}

/// Records of one partition, in order.
pub(super) struct Chunk {
    pub(super) records: Vec<Record>,
    /// Its share of [`UNSTORED_BYTES_MAX`], which also limits the channels.
    pub(super) memory: OwnedSemaphorePermit,
}

type Subscriber = mpsc::UnboundedSender<Chunk>;
type Requests = BTreeMap<SourcePartition, (Offset, Subscriber)>;

/// The side of the subscribers.
pub(super) struct Reader {
    pub(super) client: Arc<ConsumerClient>,
    requests: Arc<Mutex<Requests>>,
    range_slots: Semaphore,
}

/// The loop that polls the consumer. The consumer reports nothing unless it runs.
pub(super) struct Polling {
    client: Arc<ConsumerClient>,
    requests: Arc<Mutex<Requests>>,
    subscribers: BTreeMap<SourcePartition, Subscriber>,
    memory: Arc<Semaphore>,
}

impl Reader {
    /// librdkafka needs the name of a group, but this consumer neither joins it nor commits.
    pub(super) async fn open(brokers: &Brokers, group: &str) -> Result<(Self, Polling), BridgeError> {
        let mut config = brokers.consumer_config(group);
        config.set("auto.offset.reset", "error").set("topic.metadata.propagation.max.ms", "0").set("debug", "topic");
        let client = Client::open(brokers, config).await?;

        let requests = Arc::default();
        let polling = Polling {
            client: Arc::clone(&client),
            requests: Arc::clone(&requests),
            subscribers: BTreeMap::new(),
            memory: Arc::new(Semaphore::new(UNSTORED_BYTES_MAX)),
        };
        Ok((Self { client, requests, range_slots: Semaphore::new(RANGES_AT_ONCE) }, polling))
    }

    /// Returns the records from an offset on. The channel closes if the offset may no longer mean the same record.
    pub(super) fn subscribe(&self, source: &SourcePartition, from: Offset) -> mpsc::UnboundedReceiver<Chunk> {
        let (subscriber, chunks) = mpsc::unbounded_channel();
        lock(&self.requests).insert(source.clone(), (from, subscriber));
        chunks
    }

    /// Returns the first offset of a partition and its end.
    pub(super) async fn range(&self, source: &SourcePartition) -> Result<(Offset, Offset), BridgeError> {
        let _slot = self.range_slots.acquire().await;
        let what = format!("offsets of {source} can't be read");
        let SourcePartition { topic, number } = source.clone();
        let range = self.client.call(&what, move |native, left| native.fetch_watermarks(&topic, number as i32, left));
        let (start, end) = range.await?;
        Ok((Offset::ZERO.advance(start.max(0).unsigned_abs()), Offset::ZERO.advance(end.max(0).unsigned_abs())))
    }
}

impl Polling {
    pub(super) async fn run(mut self) -> BridgeError {
        loop {
            if let Err(error) = self.poll().await {
                return error;
            }
        }
    }

    async fn poll(&mut self) -> Result<(), BridgeError> {
        let requests = std::mem::take(&mut *lock(&self.requests));
        let ended = self
            .subscribers
            .extract_if(.., |source, subscriber| subscriber.is_closed() || requests.contains_key(source));
        let ended: Vec<SourcePartition> = ended.map(|(source, _)| source).collect();
        let begun: Vec<_> = requests.iter().map(|(source, (from, _))| (source.clone(), *from)).collect();
        self.subscribers.extend(requests.into_iter().map(|(source, (_, subscriber))| (source, subscriber)));

        let client = Arc::clone(&self.client);
        let polled = blocking(move || assign(&client, &ended, &begun).map(|()| poll(&client, usize::MAX))).await?;
        let (messages, error) = polled.map_err(|error| self.client.failure("partitions can't be assigned", &error))?;

        if self.client.reports.take_new_topic_id() {
            tracing::debug!("a Kafka topic was created again, ending all subscriptions");
            return self.end_subscriptions().await;
        }
        self.dispatch(messages).await;

        let Some(error) = error.filter(|error| !is_transient(error)) else { return Ok(()) };
        match error {
            KafkaError::MessageConsumption(RDKafkaErrorCode::GroupAuthorizationFailed) => Ok(()),
            // The error doesn't name its partition.
            KafkaError::MessageConsumption(
                RDKafkaErrorCode::AutoOffsetReset
                | RDKafkaErrorCode::LogTruncation
                | RDKafkaErrorCode::OffsetOutOfRange
                | RDKafkaErrorCode::UnknownPartition
                | RDKafkaErrorCode::UnknownTopic
                | RDKafkaErrorCode::UnknownTopicOrPartition,
            ) => {
                tracing::debug!(%error, "a position is no longer valid, ending all subscriptions");
                self.end_subscriptions().await
            }
            // After a batch that it can't decode, librdkafka would go on with the next one.
            error => Err(self.client.failure("records can't be read", &error)),
        }
    }

    async fn dispatch(&self, messages: Vec<Message>) {
        let mut chunks: BTreeMap<SourcePartition, Vec<Record>> = BTreeMap::new();
        for Message { topic, partition, record } in messages {
            chunks.entry(SourcePartition { topic, number: partition }).or_default().push(record);
        }
        for (source, records) in chunks {
            let bytes = records.iter().map(memory_bytes).sum::<usize>().min(UNSTORED_BYTES_MAX);
            if let Ok(memory) = Arc::clone(&self.memory).acquire_many_owned(bytes as u32).await
                && let Some(subscriber) = self.subscribers.get(&source)
            {
                // A subscriber that has gone names its offset when it comes back.
                let _ = subscriber.send(Chunk { records, memory });
            }
        }
    }

    /// Makes each subscriber check its partition and subscribe again.
    async fn end_subscriptions(&mut self) -> Result<(), BridgeError> {
        let client = Arc::clone(&self.client);
        let ended: Vec<SourcePartition> = std::mem::take(&mut self.subscribers).into_keys().collect();
        let assigned = blocking(move || assign(&client, &ended, &[])).await?;
        assigned.map_err(|error| self.client.failure("partitions can't be assigned", &error))
    }
}

/// Changes the assignment. librdkafka drops what it has fetched of the partitions that have `ended`. Blocks.
fn assign(client: &ConsumerClient, ended: &[SourcePartition], begun: &[(SourcePartition, Offset)]) -> KafkaResult<()> {
    if !ended.is_empty() {
        client.incremental_unassign(&partition_list(ended))?;
    }
    if !begun.is_empty() {
        let mut list = TopicPartitionList::new();
        for (source, from) in begun {
            let from = rdkafka::Offset::Offset(from.get().cast_signed());
            list.add_partition(&source.topic, source.number.cast_signed()).set_offset(from)?;
        }
        client.incremental_assign(&list)?;
    }
    Ok(())
}

pub(super) fn partition_list(partitions: &[SourcePartition]) -> TopicPartitionList {
    let mut list = TopicPartitionList::new();
    for source in partitions {
        list.add_partition(&source.topic, source.number.cast_signed());
    }
    list
}

/// Returns the partitions of `list` that have an offset.
pub(super) fn offsets_of(list: &TopicPartitionList) -> BTreeMap<SourcePartition, Offset> {
    let offsets = list.elements().into_iter().filter(|element| element.error().is_ok()).filter_map(|element| {
        let rdkafka::Offset::Offset(offset) = element.offset() else { return None };
        let source = SourcePartition { topic: element.topic().into(), number: element.partition().unsigned_abs() };
        Some((source, Offset::new(offset.try_into().ok()?)?))
    });
    offsets.collect()
}

impl fmt::Display for SourcePartition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.topic, self.number)
    }
}
