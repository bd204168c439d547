use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::future::try_join_all;
use tiebeam_log::ClientError;
use tiebeam_wire::{GroupId, UpgradeNeeded};

use super::Topics;
use crate::batch::{LARGE_BATCH_BYTES_MAX, PushError, Record, check_record};
use crate::catalog::{TopicEntry, TopicError, TopicMeta};
use crate::delay::DELAY_MAX;
use crate::producer::{OpenError, Producer, ProducerConfig, ProducerError, SendError};
use crate::schema::SchemaError;
use crate::{Position, TimestampLimits};

/// How long publishing waits for acknowledgements. Longer than a failover takes.
pub(super) const PUBLISH_TIMEOUT: Duration = Duration::from_secs(30);

/// The same for a client from [`Topics::patient`].
const PATIENT_TIMEOUT: Duration = Duration::from_hours(24);

/// How often a publisher that waits for acknowledgements checks that the topic still exists.
const DELETION_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The most topics whose producer is kept for further records. Beyond that, idle producers are dropped.
const PRODUCERS_MAX: usize = 256;

/// The most bytes of the keys and values that are encoded together. A schema's defaults can make short JSON long. More
/// are refused.
const ENCODED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Why records were not published.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum PublishError {
    /// The topic can't be looked up, or there is none. Nothing was published.
    #[error(transparent)]
    Topic(#[from] TopicError),
    /// A record exceeds a limit. Nothing was published.
    #[error("record {number} can't be published to {topic}")]
    Record {
        /// The topic that the record was meant for.
        topic: String,
        /// The number of the record, from 0.
        number: usize,
        /// Which limit the record exceeds.
        #[source]
        source: PushError,
    },
    /// The topic validates its records, and doesn't take one. Nothing was published.
    #[error("record {number} can't be published to {topic}")]
    Schema {
        /// The topic that the record was meant for.
        topic: String,
        /// The number of the record, from 0.
        number: usize,
        /// Why the record didn't pass the check against the topic's schemas.
        #[source]
        source: SchemaError,
    },
    /// The topic has no such partition. Nothing was published.
    #[error("topic {topic} has no partition {partition}: it has {partitions}, counted from 0")]
    Partition {
        /// The topic that the record was meant for.
        topic: String,
        /// The number that the caller has named; it is `partitions` or higher.
        partition: u32,
        /// How many there are.
        partitions: usize,
    },
    /// Not all records were acknowledged in time. Each may be kept, now or later.
    #[error(
        "topic {topic} didn't acknowledge all records within {} s; they may be kept; hint: see whether its \
         partitions have a leader with tiebeam topic describe {topic}, and whether tiebeam qa reports a slow link",
        waited.as_secs()
    )]
    Timeout {
        /// The topic whose partitions didn't all answer.
        topic: String,
        /// How long the client waited.
        waited: Duration,
    },
    /// The topic was deleted, and another one has its name now. That one has none of the records; trying again
    /// publishes to it.
    #[error("topic {topic} was deleted and created again, so the records were not published; hint: try again")]
    Recreated {
        /// The name that the deleted topic and the new one share.
        topic: String,
    },
    /// A partition refused the producer. Records may be kept or not; trying again opens a new producer.
    #[error("topic {topic} takes no records of this producer")]
    Refused {
        /// The topic that the records were meant for.
        topic: String,
        /// The partition's error.
        #[source]
        source: ProducerError,
    },
    /// A partition or its storage has no room at the moment. Some of the records may be kept.
    #[error("topic {topic} takes no records in partition {partition}: {reason}")]
    Full {
        /// The topic that the records were meant for.
        topic: String,
        /// The number of the partition without room. Others may still take records.
        partition: u32,
        /// What is full, and what helps.
        reason: String,
    },
    /// This node takes no writes: it was removed, has another cluster's data, or has lost its files. Nothing was
    /// published.
    #[error(transparent)]
    Excluded(ClientError),
    /// The delay is longer than [`DELAY_MAX`]. Nothing was published.
    #[error("delay of {} s is too long, the limit is {} days", .0.as_secs(), DELAY_MAX.as_secs() / 86_400)]
    Delay(Duration),
    /// The cluster's version doesn't allow delays yet. Nothing was published.
    #[error(transparent)]
    Upgrade(#[from] UpgradeNeeded),
    /// A value can't be encoded so that it can be decoded again. Nothing was published.
    #[error("value for {topic} can't be encoded and read back")]
    Encode {
        /// The topic that the value was meant for.
        topic: String,
        /// The error of the encoder, or of the decoder that read the value back.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
}

impl PublishError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Topic(error) => error.is_retryable(),
            Self::Schema { source, .. } => source.is_retryable(),
            Self::Refused { source, .. } => !matches!(source, ProducerError::Refused { .. }),
            Self::Timeout { .. } | Self::Recreated { .. } | Self::Full { .. } | Self::Excluded(_) => true,
            _ => false,
        }
    }

    /// Returns whether records may be stored, so that publishing them again could store them twice.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        matches!(self, Self::Timeout { .. } | Self::Refused { .. } | Self::Full { .. })
    }
}

impl Topics {
    /// Publishes a record and waits until it is on the disks of a majority of its partition's replicas; returns its
    /// position.
    ///
    /// Records with equal keys get into the same partition and keep their order, if each call has returned before the
    /// next one begins. A record without a timestamp gets the present time. A record without a key avoids offline
    /// partitions. Dropping the future leaves the record published or not.
    ///
    /// # Errors
    /// [`PublishError`] says whether the record may be kept nevertheless.
    pub async fn publish(&self, topic: &str, record: impl Into<Record> + Send) -> Result<Position, PublishError> {
        let mut positions = self.publish_all(topic, vec![(None, record.into())]).await?;
        Ok(positions.pop().expect("each record has a position"))
    }

    /// Publishes records in order, each to the given partition or to that of its key; returns their positions, in the
    /// same order. Either all are sent or, if one exceeds a limit, none. Otherwise as [`Topics::publish`].
    ///
    /// # Errors
    /// [`PublishError`] says whether some records may be kept nevertheless.
    pub fn publish_all<'a>(
        &'a self,
        topic: &'a str,
        records: Vec<(Option<u32>, Record)>,
    ) -> BoxFuture<'a, Result<Vec<Position>, PublishError>> {
        Box::pin(async move {
            // The budget counts only at the end, since an earlier yield would let later records overtake these.
            let published = tokio::task::unconstrained(self.check_and_publish(topic, records)).await;
            tiebeam_world::consume_budget().await;
            published
        })
    }

    /// Checks that `topic` takes all `records`, and gives the present time to those without one. Returns the topic.
    pub(super) async fn prepare_records(
        &self,
        topic: &str,
        records: &mut [(Option<u32>, Record)],
    ) -> Result<Arc<TopicEntry>, PublishError> {
        self.check_may_write(topic)?;
        let entry = self.entry_without_budget(topic).await?;
        let TopicEntry { meta, settings, .. } = &*entry;
        if !self.inner.is_patient {
            self.inner.client.check_may_propose(meta.partitions[0].group).await.map_err(PublishError::Excluded)?;
        }

        let now = self.timestamp_ms().await?;
        let timestamps = TimestampLimits::of(settings, || now);
        for (number, (partition, record)) in records.iter_mut().enumerate() {
            if record.timestamp_ms <= 0 {
                record.timestamp_ms = now;
            }
            check_publishable(&entry, number, *partition, record, timestamps)?;
        }
        self.check_schemas(&entry, records).await?;
        Ok(entry)
    }

    async fn check_and_publish(
        &self,
        topic: &str,
        mut records: Vec<(Option<u32>, Record)>,
    ) -> Result<Vec<Position>, PublishError> {
        let entry = self.prepare_records(topic, &mut records).await?;
        let TopicEntry { meta, settings, .. } = &*entry;

        let producer = self.producer(meta)?;
        producer.set_settings(Arc::clone(settings));
        let sent = self.send_all(&producer, records);
        let sent = async {
            tokio::select! {
                biased;
                sent = sent => sent.map_err(|error| to_publish_error(topic, error)),
                error = self.wait_until_deleted(topic, producer.topic().partitions[0].group) => Err(error),
            }
        };

        let timeout = if self.inner.is_patient { PATIENT_TIMEOUT } else { PUBLISH_TIMEOUT };
        match tiebeam_world::timeout(timeout, sent).await {
            Ok(Ok(positions)) => {
                self.inner.counters.add_published(topic, positions.len());
                Ok(positions)
            }
            Ok(Err(error @ PublishError::Full { .. })) => Err(error),
            Ok(Err(error)) => {
                self.drop_producer(topic, &producer);
                Err(error)
            }
            Err(_) => {
                tracing::debug!(topic, ?timeout, "records weren't acknowledged in time, but may still be stored");
                Err(PublishError::Timeout { topic: topic.to_owned(), waited: timeout })
            }
        }
    }

    /// Sends `records`, and waits for their positions. Those for offline partitions stay out of the producer's buffer
    /// until these are back, because all partitions share it.
    async fn send_all(
        &self,
        producer: &Producer,
        records: Vec<(Option<u32>, Record)>,
    ) -> Result<Vec<Position>, SendError> {
        let partitions = &producer.topic().partitions;
        let mut offline: BTreeMap<u32, bool> = BTreeMap::new();
        let mut receipts = Vec::with_capacity(records.len());
        let mut postponed = Vec::new();
        for (number, (named, record)) in records.into_iter().enumerate() {
            // Without a key or a partition, any partition will do.
            let mut choices = if named.is_none() && record.key.is_none() { partitions.len() } else { 1 };
            let mut partition = named.unwrap_or_else(|| producer.partition_for(&record));
            let is_offline = loop {
                let is_offline = match offline.get(&partition).copied() {
                    Some(is_offline) => is_offline,
                    None => self.is_offline(&partitions[partition as usize]).await,
                };
                offline.insert(partition, is_offline);
                choices -= 1;
                if !is_offline || choices == 0 {
                    break is_offline;
                }
                partition = (partition + 1) % partitions.len() as u32;
            };

            if is_offline {
                postponed.push((number, partition, record))
            } else {
                receipts.push((number, producer.send_checked(Some(partition), record).await?))
            }
        }

        if !postponed.is_empty() {
            tracing::debug!(
                topic = producer.topic().name,
                records = postponed.len(),
                "partitions are offline, waiting"
            );
        }
        for (number, partition, record) in postponed {
            self.until_online(&partitions[partition as usize]).await;
            receipts.push((number, producer.send_checked(Some(partition), record).await?));
        }

        receipts.sort_by_key(|(number, _)| *number);
        let waits: Vec<_> = receipts.into_iter().map(|(_, receipt)| receipt.wait()).collect();
        Ok(try_join_all(waits).await?)
    }

    /// Returns the time for records that have none. Retention counts from it.
    ///
    /// # Errors
    /// [`TopicError::Unavailable`] if this node has just started, and doesn't learn the time of the cores.
    #[doc(hidden)]
    pub async fn timestamp_ms(&self) -> Result<i64, TopicError> {
        let now_ms = self.inner.client.clock().timestamp_ms(PUBLISH_TIMEOUT).await;
        now_ms.ok_or_else(|| {
            TopicError::Unavailable("no majority of the cores has answered since this node started".into())
        })
    }

    /// Publishes the records that their partitions take, and returns the outcome of each. It doesn't wait for room in a
    /// full partition. A record whose timestamp the topic refuses gets the present time.
    #[doc(hidden)]
    pub async fn publish_each(
        &self,
        topic: &str,
        records: Vec<(Option<u32>, Record)>,
    ) -> Result<Vec<Result<Position, PublishError>>, PublishError> {
        self.check_may_write(topic)?;
        let entry = self.entry(topic).await?;
        let now = self.timestamp_ms().await?;
        let timestamps = TimestampLimits::of(&entry.settings, || now);

        let producer = self.producer(&entry.meta)?;
        producer.set_settings(Arc::clone(&entry.settings));
        producer.stop_when_full();

        let sent = async {
            let mut receipts = Vec::with_capacity(records.len());
            for (number, (partition, mut record)) in records.into_iter().enumerate() {
                if record.timestamp_ms <= 0
                    || timestamps.is_some_and(|limits| limits.check(record.timestamp_ms).is_err())
                {
                    record.timestamp_ms = now;
                }

                let matches = self.check_schema(&entry, number, &record).await;
                receipts.push(match check_publishable(&entry, number, partition, &record, None).and(matches) {
                    Ok(()) => producer.send_checked(partition, record).await.map_err(|e| to_publish_error(topic, e)),
                    Err(error) => Err(error),
                });
            }

            let mut outcomes = Vec::with_capacity(receipts.len());
            for receipt in receipts {
                outcomes.push(match receipt {
                    Ok(receipt) => receipt.wait().await.map_err(|error| to_publish_error(topic, error.into())),
                    Err(error) => Err(error),
                });
            }
            outcomes
        };

        let outcomes = tokio::select! {
            biased;
            outcomes = sent => outcomes,
            error = self.wait_until_deleted(topic, producer.topic().partitions[0].group) => return Err(error),
        };

        if outcomes.iter().any(|outcome| matches!(outcome, Err(PublishError::Refused { .. }))) {
            self.drop_producer(topic, &producer);
        }
        Ok(outcomes)
    }

    /// Encodes JSON in `records` with the latest schemas of `topic`, as routes and the HTTP API do before they publish.
    /// A key or a value stays as it is if the topic doesn't validate it, or if it is in Confluent's wire format.
    ///
    /// # Errors
    /// [`PublishError::Topic`], and [`PublishError::Schema`] for a record that isn't JSON or doesn't match.
    pub async fn encode_json(&self, topic: &str, records: &mut [(Option<u32>, Record)]) -> Result<(), PublishError> {
        self.check_may_write(topic)?;
        let entry = self.entry_without_budget(topic).await?;
        if !entry.settings.validates() {
            return Ok(());
        }
        let schemas = self.schemas();
        let mut bytes = 0;
        for (number, (_, record)) in records.iter_mut().enumerate() {
            let refused = |source| PublishError::Schema { topic: topic.to_owned(), number, source };
            tiebeam_world::consume_budget().await;
            schemas.encode(topic, &entry.settings, record).await.map_err(refused)?;
            bytes += record.key.iter().chain(&record.value).map(|data| data.len()).sum::<usize>();
            if bytes > ENCODED_BYTES_MAX {
                return Err(refused(SchemaError::TooLarge { bytes_max: ENCODED_BYTES_MAX }));
            }
        }
        Ok(())
    }

    /// Checks all records against the schemas of their topic, if it asks for that.
    pub(crate) async fn check_schemas(
        &self,
        topic: &TopicEntry,
        records: &[(Option<u32>, Record)],
    ) -> Result<(), PublishError> {
        for (number, (_, record)) in records.iter().enumerate().take_while(|_| topic.settings.validates()) {
            self.check_schema(topic, number, record).await?;
        }
        Ok(())
    }

    async fn check_schema(&self, topic: &TopicEntry, number: usize, record: &Record) -> Result<(), PublishError> {
        if !topic.settings.validates() {
            return Ok(());
        }
        let checked = self.schemas().check(&topic.meta.name, &topic.settings, record).await;
        checked.map_err(|source| PublishError::Schema { topic: topic.meta.name.clone(), number, source })
    }

    /// Returns an error as soon as `topic` turns out to have no partition with `group` any longer. That may have come
    /// from a cache, and the partitions of a deleted topic never answer.
    pub(crate) async fn wait_until_deleted(&self, topic: &str, group: GroupId) -> PublishError {
        loop {
            tiebeam_world::sleep(DELETION_CHECK_INTERVAL).await;
            // The cache expires within seconds, and keeps many waiting publishers from overloading the catalog.
            match self.entry(topic).await {
                Err(error @ TopicError::NotFound(_)) => return error.into(),
                Ok(latest) if latest.meta.partitions.iter().all(|partition| partition.group != group) => {
                    return PublishError::Recreated { topic: topic.to_owned() };
                }
                // Publishing must continue while the catalog can't be read.
                Ok(_) | Err(_) => {}
            }
        }
    }

    /// Returns the producer of a topic; makes one if there is none, or if the topic was deleted and created anew.
    fn producer(&self, topic: &TopicMeta) -> Result<Producer, TopicError> {
        let is_current = |producer: &Producer| producer.topic().partitions == topic.partitions;
        if let Some(found) = self.inner.producers.read().get(&topic.name)
            && is_current(found)
            && !found.may_resume()
        {
            return Ok(found.clone());
        }

        let mut producers = self.inner.producers.write();
        if let Some(found) = producers.get_mut(&topic.name)
            && is_current(found)
        {
            found.resume();
            return Ok(found.clone());
        }

        if producers.len() >= PRODUCERS_MAX {
            producers.retain(|_, producer| producer.is_shared());
        }

        // The topic's limit is the only one.
        let config = ProducerConfig { batch_bytes_max: LARGE_BATCH_BYTES_MAX, ..ProducerConfig::default() };
        let producer = Producer::of_any(self.inner.client.clone(), topic.clone(), &self.inner.producer_name, config);
        let producer = producer.map_err(|error: OpenError| TopicError::Unavailable(Box::new(error)))?;
        if !self.inner.is_patient {
            producer.stop_when_full();
        }
        producer.outlast_recovery();

        producers.insert(topic.name.clone(), producer.clone());
        Ok(producer)
    }

    /// Drops a refused producer, so that the next record opens a new one.
    fn drop_producer(&self, topic: &str, refused: &Producer) {
        let mut producers = self.inner.producers.write();
        if producers.get(topic).is_some_and(|found| found.is_same(refused)) {
            tracing::debug!(topic, "producer was refused, so the next record opens a new one");
            producers.remove(topic);
        }
    }
}

/// Checks the record with this `number` against the limits of its topic.
pub(crate) fn check_publishable(
    topic: &TopicEntry,
    number: usize,
    partition: Option<u32>,
    record: &Record,
    timestamps: Option<TimestampLimits>,
) -> Result<(), PublishError> {
    let name = &topic.meta.name;
    let partitions = topic.meta.partitions.len();
    check_record(record, topic.settings.batch_bytes_max)
        .and_then(|_| timestamps.map_or(Ok(()), |limits| limits.check(record.timestamp_ms)))
        .map_err(|source| PublishError::Record { topic: name.clone(), number, source })?;
    match partition.filter(|partition| *partition as usize >= partitions) {
        Some(partition) => Err(PublishError::Partition { topic: name.clone(), partition, partitions }),
        None => Ok(()),
    }
}

fn to_publish_error(topic: &str, error: SendError) -> PublishError {
    let topic = topic.to_owned();
    match error {
        SendError::Stopped(ProducerError::Full { partition, reason }) => {
            PublishError::Full { topic, partition, reason }
        }
        SendError::Stopped(source) => PublishError::Refused { topic, source },
        // These were checked before the first record was sent.
        SendError::Schema(source) => PublishError::Schema { topic, number: 0, source },
        SendError::Record(source) => PublishError::Record { topic, number: 0, source },
        SendError::NoPartition(partition) => PublishError::Partition { topic, partition, partitions: 0 },
    }
}
