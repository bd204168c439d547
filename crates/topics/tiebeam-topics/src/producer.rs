//! Sends records to a topic. Each is stored once, in order within its partition, also if connections and nodes fail.
//!
//! Each partition has a task that keeps up to five batches in flight. Meanwhile records are collected for the next
//! batch, so slow partitions get large batches. A batch that got no answer is sent again, with the same producer id,
//! epoch and sequence, until the partition has answered. The partition recognises repetitions, and stores a batch only
//! after the one before it.
//!
//! A producer that restarts under its name continues its sequence. If it is deterministic, it asks
//! [`Producer::appended`] how many of its records a partition holds, and skips as many.
//!
//! ```text
//! producer                     leader A                     leader B
//!   | append (7, e0, seq 40..49) |                            |
//!   |--------------------------->| commit, apply              |
//!   |                            X dies before it replies     |
//!   |                                                         | elected, has the entry
//!   | append (7, e0, seq 40..49)                              |
//!   |-------------------------------------------------------->| sequence 40 is there
//!   |                    Duplicate { base offset }            |
//!   |<--------------------------------------------------------|
//!   | append (7, e0, seq 50..)                                |
//! ```
//!
//! | Event | What the producer does |
//! |---|---|
//! | no answer, no leader, no quorum | retries the batch forever, with backoff; `send` waits if the buffer is full |
//! | a record exceeds a limit of the topic | `send` refuses it; the records before and after it are stored |
//! | `Duplicate` | counts it and continues |
//! | the partition or a disk is full | the same as without an answer, and `flush` fails meanwhile |
//! | no answer, and the topic was deleted or has begun again | stops writing to the partition |
//! | `Fenced` | stops writing to the partition: another process has its name |
//! | the partition was recovered from a lost majority | stops writing to it, since acknowledged records may be missing |
//! | `OutOfOrder` for a batch that has overtaken another | sends it and all later ones again |
//! | any other `OutOfOrder`, `Invalid` | stops writing to the partition, since their states may differ |

mod buffer;
mod partition_sender;
mod rules;
mod window;

use std::fmt;
use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tiebeam_log::Client;
use tiebeam_resilience::Backoff;
use tokio::sync::{Semaphore, oneshot};

use self::partition_sender::{Context, PartitionSender};
pub use crate::batch::Compression;
use crate::batch::{LARGE_BATCH_BYTES_MAX, PushError, Record, SEQUENCE_MODULUS, check_record};
use crate::catalog::{Catalog, CatalogError, TopicMeta};
use crate::internal::{InternalError, InternalTopic};
use crate::partitioner::partition_of;
use crate::schema::SchemaError;
use crate::settings::TopicSettings;
use crate::{Offset, Position};

/// The limits of batches and buffers of a producer.
#[derive(Clone, Debug)]
pub struct ProducerConfig {
    /// Most records in a batch. Default 10,000.
    pub batch_records_max: u32,
    /// Most bytes in a batch before it is compressed; a larger record is refused. Default 256 KiB. Lowered to the
    /// topic's limit, which is 1 MiB unless the topic sets another.
    pub batch_bytes_max: usize,
    /// Records of one partition that wait for a batch; then [`Producer::send`] waits. Default 20,000.
    pub buffer_records_max: usize,
    /// Bytes of records, of all partitions together, that wait unacknowledged; then [`Producer::send`] waits. Default
    /// 16 MiB. Raised to `batch_bytes_max` if lower.
    pub buffer_bytes_max: u32,
    /// How long one attempt looks for the leader and waits for its answer. It goes on while a leader confirms that it
    /// works on the batch. Default 10 s.
    pub attempt_timeout: Duration,
    /// The pause between attempts. Default from 50 ms up to 2 s.
    pub retry: Backoff,
}

impl Default for ProducerConfig {
    fn default() -> Self {
        Self {
            batch_records_max: 10_000,
            batch_bytes_max: 256 * 1024,
            buffer_records_max: 20_000,
            buffer_bytes_max: 16 * 1024 * 1024,
            attempt_timeout: Duration::from_secs(10),
            retry: Backoff { first: Duration::from_millis(50), max: Duration::from_secs(2) },
        }
    }
}

/// Why a producer can't be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The catalog could not be read; trying again can help.
    #[error("topic {topic} can't be looked up")]
    Catalog {
        /// The name that was looked up.
        topic: String,
        /// The catalog's error.
        #[source]
        source: CatalogError,
    },
    /// There is no such topic.
    #[error("topic {0} doesn't exist")]
    NoTopic(String),
    /// The topic has no partition to write to.
    #[error("topic {0} has no partitions")]
    NoPartitions(String),
    /// Only the cluster writes to the topic.
    #[error("{}", InternalError::not_writable(.0))]
    Internal(String),
}

impl OpenError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Catalog { .. })
    }
}

/// Why a producer can no longer write to a partition. The error is final for this producer. Records that were sent
/// since the last [`Producer::flush`] may or may not be stored; a producer that opens the partition again can ask how
/// many are. Only [`ProducerError::Full`] is not final.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProducerError {
    /// Another process opened a producer of the same name. Two at the same time would mix their records.
    #[error("producer {producer} was opened again by somebody else, who writes to partition {partition} now")]
    Fenced {
        /// The producer's name.
        producer: String,
        /// The number of the partition in which the other process has opened the producer.
        partition: u32,
    },
    /// The partition no longer knows the producer's id, usually because it was recovered from a lost majority. A new
    /// producer of the same name learns how many records are stored.
    #[error(
        "partition {partition} no longer knows producer {producer}; if the cluster was recovered, its latest records \
         may be lost; hint: open the producer again"
    )]
    Expired {
        /// The producer's name.
        producer: String,
        /// The number of the partition that has forgotten the producer.
        partition: u32,
    },
    /// The partition expects another sequence than the next one: it lost records, or got some that were not sent here.
    #[error("partition {partition} expects sequence {expected} of producer {producer}, which is at {sent}")]
    OutOfOrder {
        /// The producer's name.
        producer: String,
        /// The number of the partition that refused the batch.
        partition: u32,
        /// The sequence with which the partition expects the next batch to begin.
        expected: i32,
        /// The sequence that was sent.
        sent: i32,
    },
    /// The partition refused the request permanently.
    #[error("partition {partition} refused producer {producer}: {reason}")]
    Refused {
        /// The producer's name.
        producer: String,
        /// The number of the partition that refused. The producer still writes to the others.
        partition: u32,
        /// The partition's reason.
        reason: String,
    },
    /// The partition or its storage has no room at the moment. The producer keeps its records and sends them when there
    /// is room, so flush again instead of sending them again.
    #[error("partition {partition} takes no records: {reason}")]
    Full {
        /// The number of the partition without room. Others may still take records.
        partition: u32,
        /// What is full, and what helps.
        reason: String,
    },
}

impl ProducerError {
    /// Returns whether this producer can write to the partition again. If not, a newly opened one may.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Full { .. })
    }

    /// Returns true: records that were sent since the last flush may be stored.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        true
    }
}

/// Why a record was not accepted.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SendError {
    /// The record itself is over a limit; others may follow.
    #[error("record is refused")]
    Record(#[from] PushError),
    /// The topic validates its records, and doesn't take this one. The producer goes on.
    #[error("record is refused")]
    Schema(#[from] SchemaError),
    /// The topic has no such partition.
    #[error("topic has no partition {0}")]
    NoPartition(u32),
    /// The producer can no longer write to the record's partition.
    #[error("producer stopped")]
    Stopped(#[from] ProducerError),
}

impl SendError {
    /// Returns whether this producer can take the record later. Only a check against schemas may be repeated.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Schema(error) if error.is_retryable())
    }

    /// Returns whether the record itself is at fault, so that the topic refuses it until its settings or schemas
    /// change.
    #[must_use]
    pub const fn is_refusal(&self) -> bool {
        matches!(self, Self::Record(_) | Self::Schema(_)) && !self.is_retryable()
    }
}

/// The counters of a producer since it was opened.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ProducerCounters {
    /// Records that partitions acknowledged.
    pub records: u64,
    /// Batches that partitions acknowledged.
    pub batches: u64,
    /// Attempts that ended without an answer and were made again.
    pub retries: u64,
    /// Acknowledged batches that the partition had kept before, since an earlier attempt had arrived after all.
    pub duplicates: u64,
}

/// Sends records to one topic under one name. Cheap to clone; when the last clone is dropped, records that were not
/// flushed may be lost.
///
/// One process at a time writes under a name: opening it again fences the one before.
#[derive(Clone)]
pub struct Producer {
    inner: Arc<Inner>,
}

struct Inner {
    topic: TopicMeta,
    senders: Vec<Arc<OnceLock<PartitionSender>>>,
    context: Arc<Context>,
    room: Arc<Semaphore>,
    round_robin: AtomicU64,
}

impl fmt::Debug for Producer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Inner { topic, context, .. } = &*self.inner;
        f.debug_struct("Producer").field("topic", &topic.name).field("name", &context.name).finish_non_exhaustive()
    }
}

impl Producer {
    /// Looks up `topic` and makes a producer called `name` for it. Partitions are opened when they are first needed.
    ///
    /// # Errors
    /// [`OpenError`]; nothing was done then.
    #[doc(hidden)]
    pub async fn open(
        client: Client,
        catalog: &dyn Catalog,
        topic: &str,
        name: &str,
        config: ProducerConfig,
    ) -> Result<Self, OpenError> {
        let found = catalog.topic(topic).await;
        let found = found.map_err(|source| OpenError::Catalog { topic: topic.to_owned(), source })?;
        let topic = found.ok_or_else(|| OpenError::NoTopic(topic.to_owned()))?;
        Self::of(client, topic, name, config)
    }

    /// As [`Producer::open`], on a node. The producer follows the topic's settings, and checks timestamps by the
    /// cluster's clock.
    ///
    /// # Errors
    /// [`OpenError`]; nothing was done then.
    #[doc(hidden)]
    pub async fn open_on_node(
        client: Client,
        catalog: Arc<dyn Catalog>,
        topic: &str,
        name: &str,
        config: ProducerConfig,
    ) -> Result<Self, OpenError> {
        let found = catalog.entry(topic).await;
        let found = found.map_err(|source| OpenError::Catalog { topic: topic.to_owned(), source })?;
        let entry = found.ok_or_else(|| OpenError::NoTopic(topic.to_owned()))?;

        let producer = Self::of(client, entry.meta.clone(), name, config)?;
        let Context { rules, refresh, .. } = &*producer.inner.context;
        rules.set_settings(Arc::clone(&entry.settings));
        rules.known().has_cluster_time = true;
        rules.known().schemas = catalog.schemas();

        let task =
            tiebeam_world::spawn("topics.producer.settings", Arc::clone(rules).refresh(catalog, entry.meta.clone()));
        refresh.get_or_init(|| task.into_guard());
        Ok(producer)
    }

    /// As [`Producer::open`], for a topic that was looked up.
    ///
    /// # Errors
    /// [`OpenError::NoPartitions`], [`OpenError::Internal`].
    #[doc(hidden)]
    pub fn of(client: Client, topic: TopicMeta, name: &str, config: ProducerConfig) -> Result<Self, OpenError> {
        if InternalTopic::of(&topic.name).is_some() {
            return Err(OpenError::Internal(topic.name));
        }
        Self::of_any(client, topic, name, config)
    }

    /// As [`Producer::of`], also for an internal topic.
    pub(crate) fn of_any(
        client: Client,
        topic: TopicMeta,
        name: &str,
        config: ProducerConfig,
    ) -> Result<Self, OpenError> {
        if topic.partitions.is_empty() {
            return Err(OpenError::NoPartitions(topic.name));
        }

        let batch_bytes_max = config.batch_bytes_max.min(LARGE_BATCH_BYTES_MAX);
        let buffer_bytes_max = config.buffer_bytes_max.max(batch_bytes_max as u32);
        let config = ProducerConfig { batch_bytes_max, buffer_bytes_max, ..config };
        Ok(Self {
            inner: Arc::new(Inner {
                senders: topic.partitions.iter().map(|_| Arc::default()).collect(),
                topic,
                room: Arc::new(Semaphore::new(buffer_bytes_max as usize)),
                context: Arc::new(Context::new(client, name.to_owned(), config)),
                round_robin: AtomicU64::new(0),
            }),
        })
    }

    /// Compresses the batches of this producer and its clones, unless the topic names a codec itself. Batches stay
    /// uncompressed while the cluster's version is below 3.
    #[must_use]
    pub fn with_compression(self, compression: Compression) -> Self {
        self.inner.context.rules.known().compression = compression;
        self
    }

    /// Trades latency for larger batches, which cost the cores less. This producer and its clones then send a batch to
    /// a partition `time` after the one before, so a record after a pause is not delayed. They send it earlier if it or
    /// the buffer is full, and on [`Producer::send_now`] and [`Producer::flush`].
    #[must_use]
    pub fn with_linger(self, time: Duration) -> Self {
        *tiebeam_world::lock(&self.inner.context.linger) = time;
        self
    }

    /// Sends the records that are queued now without [lingering](Producer::with_linger). Doesn't wait for them.
    pub fn send_now(&self) {
        if !tiebeam_world::lock(&self.inner.context.linger).is_zero() {
            self.inner.senders.iter().filter_map(|sender| sender.get()).for_each(PartitionSender::send_now);
        }
    }

    /// Applies the settings of the topic to all records that are sent from now on.
    #[doc(hidden)]
    pub fn set_settings(&self, settings: Arc<TopicSettings>) {
        self.inner.context.rules.set_settings(settings);
    }

    /// Queues `record` for the partition of its key; without a key, partitions take turns.
    ///
    /// Returns as soon as there is room for it: a partition that is slow or unreachable slows down the callers. Records
    /// to one partition keep their order if each call returns before the next begins. Dropping the future before it
    /// returns drops the record.
    ///
    /// # Errors
    /// [`SendError`]; the record was not accepted then.
    pub async fn send(&self, record: Record) -> Result<(), SendError> {
        self.send_to(self.partition_for(&record), record).await
    }

    /// Queues `record` for `partition`; otherwise as [`Producer::send`].
    ///
    /// # Errors
    /// [`SendError`]; the record was not accepted then.
    pub async fn send_to(&self, partition: u32, record: Record) -> Result<(), SendError> {
        let sent = async {
            let size = self.inner.context.rules.check(&record)?;
            self.check_schema(&record).await?;
            self.enqueue(partition, record, size, None).await
        };
        tiebeam_world::consume_budget_on_error(sent.await).await
    }

    /// As [`Producer::send_to`], but a record whose timestamp the topic refuses gets the present time.
    ///
    /// # Errors
    /// [`SendError`]; the record was not accepted then.
    #[doc(hidden)]
    pub async fn send_or_restamp(&self, partition: u32, mut record: Record) -> Result<(), SendError> {
        let rules = &self.inner.context.rules;
        if let Err(PushError::TooOld { .. } | PushError::TooNew { .. }) = rules.check(&record) {
            record.timestamp_ms = rules.clock.now_ms();
        }
        self.send_to(partition, record).await
    }

    /// As [`Producer::send`], and returns a receipt by which to wait for the record's offset. `partition` overrides the
    /// choice by key.
    ///
    /// # Errors
    /// [`SendError`]; the record was not accepted then.
    pub async fn send_with_receipt(&self, partition: Option<u32>, record: Record) -> Result<Receipt, SendError> {
        let sent = async {
            self.inner.context.rules.check(&record)?;
            self.check_schema(&record).await?;
            self.send_checked(partition, record).await
        };
        tiebeam_world::consume_budget_on_error(sent.await).await
    }

    /// As [`Producer::send_with_receipt`], for a record that was within the topic's limits a moment ago.
    pub(crate) async fn send_checked(&self, partition: Option<u32>, record: Record) -> Result<Receipt, SendError> {
        let size = check_record(&record, LARGE_BATCH_BYTES_MAX)?;
        let partition = partition.unwrap_or_else(|| self.partition_for(&record));
        let (sender, offset) = oneshot::channel();
        self.enqueue(partition, record, size, Some(sender)).await?;
        Ok(Receipt { producer: self.clone(), partition, offset })
    }

    pub(crate) fn partition_for(&self, record: &Record) -> u32 {
        match &record.key {
            Some(key) => partition_of(key, self.partitions()),
            None => (self.inner.round_robin.fetch_add(1, Ordering::Relaxed) % u64::from(self.partitions())) as u32,
        }
    }

    async fn check_schema(&self, record: &Record) -> Result<(), SchemaError> {
        let Some((schemas, settings)) = self.inner.context.rules.validation() else { return Ok(()) };
        // Boxed, so that the future of each other record stays small.
        Box::pin(schemas.check(&self.inner.topic.name, &settings, record)).await
    }

    async fn enqueue(
        &self,
        partition: u32,
        record: Record,
        size: usize,
        receipt: Option<oneshot::Sender<Offset>>,
    ) -> Result<(), SendError> {
        let sender = self.sender(partition).ok_or(SendError::NoPartition(partition))?;
        if self.inner.room.available_permits() < size {
            self.send_now();
        }

        // A partition's sender that stops releases its permits, so this wait always ends.
        let room = self.inner.room.acquire_many(size as u32).await;
        let room = room.expect("the semaphore is never closed");
        sender.send(record, room, receipt).await?;

        // Other callers may be waiting for permits, which this record holds until it is sent.
        if self.inner.room.available_permits() == 0 {
            self.send_now();
        }
        Ok(())
    }

    /// Waits until everything that was sent before is kept by its partition.
    ///
    /// # Errors
    /// [`ProducerError`] of the first partition that takes no more; others may hold more than is known then.
    pub async fn flush(&self) -> Result<(), ProducerError> {
        tiebeam_world::consume_budget().await;
        // So that no partition lingers while an earlier one is awaited.
        self.send_now();
        let senders: Vec<&PartitionSender> = self.inner.senders.iter().filter_map(|sender| sender.get()).collect();
        for sender in senders {
            sender.flush().await?;
        }
        Ok(())
    }

    /// How many records of this producer `partition` held when it was opened here, over all starts of the producer.
    /// Opens it if need be, and waits for that as long as it takes.
    ///
    /// # Errors
    /// [`SendError::NoPartition`], or [`SendError::Stopped`] if the partition would not open.
    pub async fn appended(&self, partition: u32) -> Result<u64, SendError> {
        tiebeam_world::consume_budget().await;
        let sender = self.sender(partition).ok_or(SendError::NoPartition(partition))?;
        Ok(sender.appended().await?)
    }

    /// The sequence of the last record that `partition` held when it was opened here; `None` if it held none. As
    /// [`Producer::appended`], but modulo 2^31.
    ///
    /// # Errors
    /// As [`Producer::appended`].
    pub async fn last_sequence(&self, partition: u32) -> Result<Option<i32>, SendError> {
        let appended = self.appended(partition).await?;
        Ok(appended.checked_sub(1).map(|last| (last % SEQUENCE_MODULUS) as i32))
    }

    /// The topic as it was when the producer was made.
    #[must_use]
    pub fn topic(&self) -> &TopicMeta {
        &self.inner.topic
    }

    /// Makes this producer stop writing to a full partition instead of waiting for room, so that refused records are
    /// not stored later. [`Producer::resume`] continues.
    pub(crate) fn stop_when_full(&self) {
        self.inner.context.stops_when_full.store(true, Ordering::Relaxed);
    }

    /// Lets the producer continue after a recovery, for callers that don't rely on the count of its records.
    pub(crate) fn outlast_recovery(&self) {
        self.inner.context.outlasts_recovery.store(true, Ordering::Relaxed);
    }

    /// Returns whether [`Producer::resume`] has something to do.
    pub(crate) fn may_resume(&self) -> bool {
        self.inner.context.may_resume.load(Ordering::Relaxed)
    }

    /// Makes this handle open the partitions again that were full. It goes on sharing all others with its clones,
    /// because opening them would fence the records that are in flight.
    pub(crate) fn resume(&mut self) {
        if !self.inner.context.may_resume.swap(false, Ordering::Relaxed) {
            return;
        }

        let Inner { topic, senders, context, room, round_robin } = &*self.inner;
        let resume = |sender: &Arc<OnceLock<PartitionSender>>| match sender.get() {
            Some(stopped) if stopped.has_stopped_for_room() => Arc::default(),
            _ => Arc::clone(sender),
        };

        let topic = topic.clone();
        let senders = senders.iter().map(resume).collect();
        let context = Arc::clone(context);
        let room = Arc::clone(room);
        let round_robin = round_robin.load(Ordering::Relaxed).into();
        self.inner = Arc::new(Inner { topic, senders, context, room, round_robin });
    }

    /// Returns whether another clone, or a [`Receipt`], exists.
    pub(crate) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.inner) > 1
    }

    /// Returns whether `other` is a clone of this producer.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.inner, &other.inner)
    }

    /// How many partitions the topic has.
    #[must_use]
    pub fn partitions(&self) -> u32 {
        self.inner.topic.partitions.len() as u32
    }

    /// Returns the counters since the producer was opened.
    #[must_use]
    pub fn counters(&self) -> ProducerCounters {
        self.inner.context.counters()
    }

    fn sender(&self, partition: u32) -> Option<&PartitionSender> {
        let sender = self.inner.senders.get(partition as usize)?;
        let meta = self.inner.topic.partitions.get(partition as usize)?;
        Some(sender.get_or_init(|| {
            PartitionSender::start(
                Arc::clone(&self.inner.context),
                Arc::clone(&self.inner.room),
                &self.inner.topic.name,
                partition,
                meta.route(),
            )
        }))
    }
}

/// Reports the offset of a sent record.
#[derive(Debug)]
pub struct Receipt {
    producer: Producer,
    partition: u32,
    offset: oneshot::Receiver<Offset>,
}

impl Receipt {
    /// Waits until the record's partition keeps it. Dropping the future doesn't cancel the record.
    ///
    /// # Errors
    /// [`ProducerError`]; the record may be kept or not.
    pub async fn wait(self) -> Result<Position, ProducerError> {
        let Self { producer, partition, offset } = self;
        match offset.await {
            Ok(offset) => Ok(Position { partition, offset }),
            Err(_) => match producer.sender(partition) {
                Some(sender) => Err(sender.failed().await),
                None => unreachable!("a record of partition {partition} was sent, so the partition exists"),
            },
        }
    }
}
