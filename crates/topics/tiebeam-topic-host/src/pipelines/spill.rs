use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_pipeline::{BoxError, Spill};
use tiebeam_topics::Offset;
use tiebeam_topics::batch::Record;
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_topics::fetch::FetchClient;
use tiebeam_topics::partition::TEMPORARY_PREFIX;
use tiebeam_topics::producer::{Producer, ProducerConfig};
use tokio::sync::Mutex;

use super::state_format::{self, StateFormat};
use crate::node_topics::{NodeTopics, TopicAccess};

/// The most records in a batch. All of them are in memory when it is read, so the limit is low.
const BATCH_RECORDS_MAX: u32 = 1_000;
/// The size of a batch and of a read. It is low, because a whole batch is in memory when it is read.
const BATCH_BYTES_MAX: usize = 128 * 1024;

/// How many bytes of records are read before their disk space is returned.
const TRIM_BYTES: u64 = 8 * 1024 * 1024;

/// How long the leader of the partition may take to remove records.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);

/// Stores events of a pipeline's input in a topic while its buffer in memory is full.
///
/// Events are removed from the topic after they are read back. If the process ends, they are lost like all other events
/// of the pipeline.
///
/// ```no_run
/// # mod tiebeam { pub use tiebeam_pipeline as pipeline; }
/// # use tiebeam_topic_host::TopicAccess;
/// # use tiebeam_topic_host::pipelines::TopicSpill;
/// # async fn example(handle: impl TopicAccess + Sync) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
/// let spill = TopicSpill::open(&handle, "orders-overflow").await?;
/// let (orders, stage) = tiebeam::pipeline::input_with_spill::<String>("orders", 10_000, spill);
/// # Ok(())
/// # }
/// ```
pub struct TopicSpill<T> {
    node: NodeTopics,
    producer: Producer,
    partition: PartitionMeta,
    reading: Mutex<Reading>,
    events: PhantomData<fn(T) -> T>,
}

struct Reading {
    client: FetchClient,
    /// The next record to read.
    next: Offset,
    /// How many bytes were read since the last trim.
    bytes: u64,
}

impl<T: Serialize + DeserializeOwned + Send + Sync + 'static> TopicSpill<T> {
    /// Uses `topic` for one input of one pipeline, and creates it with one replica if it doesn't exist. Deletes the
    /// events of an earlier process.
    ///
    /// # Errors
    /// Returns an error if the topic can't be created or doesn't answer.
    pub async fn open(handle: &(impl TopicAccess + Sync), topic: &str) -> Result<Self, BoxError> {
        let node = handle.node_topics();
        let topics = node.topics();
        let found = match topics.find(topic).await {
            Ok(found) => found,
            Err(_) => topics.create(topic, 1).replicas(1).await?,
        };
        let partition = found.partitions.first().cloned().ok_or_else(|| format!("topic {topic} has no partitions"))?;

        let config = ProducerConfig {
            batch_records_max: BATCH_RECORDS_MAX,
            batch_bytes_max: BATCH_BYTES_MAX,
            ..ProducerConfig::default()
        };
        let name = format!("{TEMPORARY_PREFIX}spill/{:016x}", tiebeam_world::random());
        let producer = Producer::of(node.client.clone(), found, &name, config)?;

        let extent = topics.extent(&partition).await?;
        if extent.start < extent.end && !topics.admin().is_held_for_backup(&partition, Duration::ZERO).await {
            topics.trim(&partition, extent.end, ANSWER_TIMEOUT).await?;
        }
        let client = topics.reader(&partition, BATCH_BYTES_MAX as u32);
        let reading = Mutex::new(Reading { client, next: extent.end, bytes: 0 });
        Ok(Self { node: node.clone(), producer, partition, reading, events: PhantomData })
    }

    /// Returns the next events that the topic has now, if any. Cancel safe.
    async fn read_next(&self, max: usize) -> Result<Vec<T>, BoxError> {
        let mut reading = self.reading.lock().await;
        let Reading { client, next, bytes } = &mut *reading;
        if *bytes >= TRIM_BYTES {
            // After a failure or a backup, the next trim removes these records too.
            let topics = self.node.topics();
            if !topics.admin().is_held_for_backup(&self.partition, Duration::ZERO).await
                && let Err(error) = topics.trim(&self.partition, *next, ANSWER_TIMEOUT).await
            {
                tracing::debug!(error, "events that were read can't be removed from their topic yet");
            }
            *bytes = 0;
        }

        let batches = client.fetch(*next, Duration::ZERO).await?;
        let mut events = Vec::new();
        let mut read = *next;
        for batch in batches {
            for record in batch.records().filter(|record| record.offset >= read) {
                events.push(state_format::decode::<T>(record.value.as_deref().unwrap_or_default())?);
            }
            read = batch.end_offset();
            *bytes += batch.bytes().len() as u64;
            if events.len() >= max {
                break;
            }
        }

        *next = read;
        Ok(events)
    }
}

impl<T: Serialize + DeserializeOwned + Send + Sync + 'static> Spill<T> for TopicSpill<T> {
    fn write<'a>(&'a self, event: &'a T) -> BoxFuture<'a, Result<(), BoxError>> {
        // Only this process reads the events, so their format doesn't depend on the cluster's version.
        let encoded = StateFormat::SelfDescribing.encode(event);
        async move { Ok(self.producer.send_to(0, Record::new(encoded?)).await?) }.boxed()
    }

    fn read(&self, max: usize) -> BoxFuture<'_, Result<Vec<T>, BoxError>> {
        async move {
            let events = self.read_next(max).await?;
            if !events.is_empty() {
                return Ok(events);
            }
            // The producer may still have events that it hasn't sent.
            self.producer.flush().await?;
            let events = self.read_next(max).await?;
            if events.is_empty() {
                self.reading.lock().await.bytes = TRIM_BYTES;
            }
            Ok(events)
        }
        .boxed()
    }
}

impl<T> fmt::Debug for TopicSpill<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TopicSpill").field("topic", &self.producer.topic().name).finish_non_exhaustive()
    }
}
