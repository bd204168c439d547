//! Writes records to other brokers with an idempotent producer.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::producer::{DeliveryFuture, FutureProducer, FutureRecord, Producer as _};
use tiebeam_bridge::{BridgeError, Outbound, Rejection, Sink};
use tiebeam_topics::batch::Record;
use tokio::sync::Mutex;

use crate::brokers::Brokers;
use crate::client::{Client, partition_counts};
use crate::message::to_native_headers;
use crate::reports::Reports;

/// The most kilobytes of records that wait for the brokers; further ones wait for room.
const QUEUED_KILOBYTES_MAX: usize = 64 * 1024;

/// The pause before a record is offered to a full queue again.
const FULL_PAUSE: Duration = Duration::from_millis(10);

pub(crate) type ProducerClient = Client<FutureProducer<Reports>>;

/// A topic of other brokers, as the [`Sink`] of a pipeline.
///
/// A record goes to the partition that Kafka's Java client would choose for its key. A write succeeds when all in-sync
/// replicas have its records. It stores none twice, unless the brokers refuse one of them.
pub struct KafkaSink {
    writer: Writer,
    topic: String,
}

impl KafkaSink {
    /// Connects to `brokers`.
    ///
    /// # Errors
    /// If they don't answer, refuse the credentials, or have no such topic.
    pub async fn open(brokers: &Brokers, topic: &str) -> Result<Self, BridgeError> {
        let writer = Writer::open(brokers).await?;
        match writer.partitions(topic).await? {
            0 => Err(BridgeError(format!("there is no topic {topic} at {}", brokers.addresses))),
            _ => Ok(Self { writer, topic: topic.to_owned() }),
        }
    }
}

impl Sink for KafkaSink {
    fn write<'a>(&'a self, records: &'a [Outbound]) -> BoxFuture<'a, Result<Vec<Rejection>, BridgeError>> {
        let records = (0..).zip(records).map(|(index, outbound)| Entry {
            index,
            partition: None,
            record: outbound.record.clone(),
        });
        Box::pin(self.writer.write(&self.topic, records.collect()))
    }
}

impl fmt::Debug for KafkaSink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KafkaSink").field("brokers", &self.writer.brokers).field("topic", &self.topic).finish()
    }
}

/// A record to write.
pub(crate) struct Entry {
    /// The index for its [`Rejection`].
    pub(crate) index: usize,
    /// `None` for that of its key.
    pub(crate) partition: Option<u32>,
    pub(crate) record: Record,
}

/// Writes to any topic. Several writes may run at once.
pub(crate) struct Writer {
    pub(crate) brokers: Brokers,
    producer: Mutex<Arc<ProducerClient>>,
}

/// What a producer does after a record has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum AfterFailure {
    /// It fails for good, so that no later record overtakes that one.
    Stop,
    Continue,
}

impl Writer {
    pub(crate) async fn open(brokers: &Brokers) -> Result<Self, BridgeError> {
        Ok(Self { producer: Mutex::new(open_producer(brokers, AfterFailure::Stop).await?), brokers: brokers.clone() })
    }

    /// Returns the producer, or a new one if that has failed.
    pub(crate) async fn producer(&self) -> Result<Arc<ProducerClient>, BridgeError> {
        let mut producer = self.producer.lock().await;
        if producer.client().fatal_error().is_some() {
            tracing::debug!(brokers = self.brokers.addresses, "producer has failed for good, opening a new one");
            *producer = open_producer(&self.brokers, AfterFailure::Stop).await?;
        }
        Ok(Arc::clone(&producer))
    }

    /// Returns how many partitions `topic` has; 0 if it doesn't exist.
    pub(crate) async fn partitions(&self, topic: &str) -> Result<u32, BridgeError> {
        let what = format!("topic {topic} can't be looked up");
        let name = topic.to_owned();
        let producer = self.producer().await?;
        let counts = producer.call(&what, move |native, left| partition_counts(native.client(), Some(&name), left));
        Ok(counts.await?.get(topic).copied().unwrap_or(0))
    }

    /// Writes `entries` as [`Sink::write`] does.
    pub(crate) async fn write(&self, topic: &str, entries: Vec<Entry>) -> Result<Vec<Rejection>, BridgeError> {
        let producer = self.producer().await?;
        let mut deliveries = Vec::with_capacity(entries.len());
        for entry in &entries {
            match send(&producer, topic, entry).await {
                Ok(delivery) => deliveries.push(delivery),
                // This record and those after it are written one by one.
                Err(_) => break,
            }
        }

        let mut deliveries = deliveries.into_iter();
        let mut left = Vec::new();
        for entry in entries {
            match OptionFuture::from(deliveries.next().map(delivered)).await {
                Some(Ok(())) => {}
                Some(Err(error @ KafkaError::MessageProduction(RDKafkaErrorCode::MessageTimedOut))) => {
                    return Err(producer.failure(&format!("records for {topic} aren't acknowledged"), &error));
                }
                Some(Err(_)) | None => left.push(entry),
            }
        }

        if left.is_empty() { Ok(Vec::new()) } else { self.write_singly(topic, left).await }
    }

    /// Finds the records that are at fault: a broker refuses a whole batch for one of them.
    async fn write_singly(&self, topic: &str, entries: Vec<Entry>) -> Result<Vec<Rejection>, BridgeError> {
        use RDKafkaErrorCode::{InvalidRecord, InvalidTimestamp, MessageBatchTooLarge, MessageSizeTooLarge};
        tracing::debug!(topic, count = entries.len(), "Kafka has refused records, writing them one by one");
        let producer = open_producer(&self.brokers, AfterFailure::Continue).await?;
        let mut rejections = Vec::new();
        for entry in entries {
            let Err(error) = async { delivered(send(&producer, topic, &entry).await?).await }.await else { continue };
            match error.rdkafka_error_code() {
                Some(code @ (InvalidRecord | InvalidTimestamp | MessageBatchTooLarge | MessageSizeTooLarge)) => {
                    let reason = format!("topic {topic} refuses the record: {code}");
                    rejections.push(Rejection { index: entry.index, reason });
                }
                _ => return Err(producer.failure(&format!("topic {topic} takes no records"), &error)),
            }
        }
        Ok(rejections)
    }
}

async fn open_producer(brokers: &Brokers, after_failure: AfterFailure) -> Result<Arc<ProducerClient>, BridgeError> {
    let mut config = brokers.config();
    let timeout_ms = brokers.timeout.as_millis().to_string();
    config
        .set("enable.idempotence", "true")
        .set("enable.gapless.guarantee", (after_failure == AfterFailure::Stop).to_string())
        .set("message.timeout.ms", &timeout_ms)
        .set("request.timeout.ms", timeout_ms)
        .set("linger.ms", if after_failure == AfterFailure::Stop { "5" } else { "0" })
        .set("compression.type", "lz4")
        .set("partitioner", "murmur2_random")
        .set("queue.buffering.max.kbytes", QUEUED_KILOBYTES_MAX.to_string())
        // The brokers decide which records are too large.
        .set("message.max.bytes", (QUEUED_KILOBYTES_MAX * 1024 / 2).to_string());
    Client::open(brokers, config).await
}

/// Queues a record. The wait for room ends, since the records in the queue time out.
async fn send(producer: &ProducerClient, topic: &str, entry: &Entry) -> Result<DeliveryFuture, KafkaError> {
    let record = &entry.record;
    let mut message = FutureRecord {
        topic,
        partition: entry.partition.map(u32::cast_signed),
        payload: record.value.as_deref(),
        key: record.key.as_deref(),
        timestamp: Some(record.timestamp_ms).filter(|ms| *ms > 0),
        headers: Some(to_native_headers(&record.headers)),
    };

    loop {
        match producer.send_result(message) {
            Err((KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull), returned)) => message = returned,
            sent => return sent.map_err(|(error, _)| error),
        }
        tiebeam_world::sleep(FULL_PAUSE).await;
    }
}

async fn delivered(delivery: DeliveryFuture) -> Result<(), KafkaError> {
    delivery.await.map_err(|_| KafkaError::Canceled)?.map(drop).map_err(|(error, _)| error)
}
