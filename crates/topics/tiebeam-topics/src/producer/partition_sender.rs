//! Sends the records of one producer to one partition, with a buffer and a task that sends its batches.
//!
//! Callers put records into the [`Buffer`] through a [`PartitionSender`]. Its task, the [`Worker`], opens the producer
//! in the partition and then moves batches from the buffer to its [`Window`]. Each batch has a *stamp*: the producer's
//! id, its epoch, and the number of its records before the batch. The partition recognises a repeated stamp and refuses
//! one that leaves a gap, so the worker can send batches again until they are answered.
//!
//! The worker alternates between two states. First it sends the oldest batch alone, until that is stored. Then it keeps
//! the whole window in flight (`send_pipelined`), until a batch fails. So only a batch that is alone is retried, by
//! these methods. They call each other in this order, and each deals with one kind of failure:
//!
//! | Method | Failure | Reaction |
//! |---|---|---|
//! | `store` | the partition has forgotten the producer | opens the producer again, if that is allowed |
//! | `append_when_room` | the partition is full | waits and repeats the batch, if that is allowed |
//! | `append` | the partition refuses the batch | returns the refusal as an error |
//! | `propose` | no answer | repeats the command |
//!
//! Any error that remains ends the worker. Callers learn of it through the worker's [`Progress`].

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use serde::de::DeserializeOwned;
use tiebeam_log::{Client, ClientError, Route};
use tiebeam_wire::{ClusterVersion, Instant};
use tiebeam_world::{TaskGuard, lock};
use tokio::sync::{Semaphore, SemaphorePermit, oneshot, watch};
use tracing::Instrument as _;

use super::buffer::{Buffer, Closed, Unsent};
use super::rules::Rules;
use super::window::{OpenBatch, Window};
use super::{ProducerConfig, ProducerCounters, ProducerError};
use crate::Offset;
use crate::batch::{Compression, ProducerStamp, Record, RecordBatch};
use crate::partition::{
    AppendReply, Command, Full, OpenReply, Opened, TEMPORARY_PREFIX, append, append_checked, decode_reply,
};

/// How often a sender asks for the cluster's version while that is below 3.
const VERSION_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// How often a producer logs that it repeats a request.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);

/// The callers' handle to the buffer and the worker of one partition. Dropping it stops the worker.
pub(super) struct PartitionSender {
    buffer: Arc<Buffer>,
    progress: watch::Receiver<Progress>,
    _task: TaskGuard,
}

/// What the worker reports to the callers.
#[derive(Clone, Debug, Default)]
struct Progress {
    /// How many records of the producer the partition held when it was opened; `None` until then.
    appended: Option<u64>,
    /// How many of the records that were put into the buffer are stored.
    acknowledged: u64,
    /// The error with which the worker has ended.
    failed: Option<ProducerError>,
    /// The refusal, while the worker waits for room.
    full: Option<ProducerError>,
}

impl PartitionSender {
    /// Starts to send to `partition` of `topic`. `room` are the bytes that all partitions of the producer may hold.
    pub(super) fn start(
        context: Arc<Context>,
        room: Arc<Semaphore>,
        topic: &str,
        partition: u32,
        route: Route,
    ) -> Self {
        let buffer = Arc::new(Buffer::new(&context.config, Arc::clone(&context.rules), room));
        let (reporter, progress) = watch::channel(Progress::default());
        let worker = Worker {
            context,
            topic: topic.to_owned(),
            partition,
            route,
            buffer: Arc::clone(&buffer),
            progress: reporter,
            nonce: tiebeam_world::random(),
        };

        // The task outlives the call that happens to start it, so it doesn't belong to that call's span.
        let span = tracing::debug_span!(parent: None, "partition", topic, partition);
        let task = tiebeam_world::spawn("topics.producer.lane", worker.run().instrument(span));
        Self { buffer, progress, _task: task.into_guard() }
    }

    /// Takes a record that has `room`. Waits while the buffer is full. `receipt` gets the offset once it is stored.
    pub(super) async fn send(
        &self,
        record: Record,
        room: SemaphorePermit<'_>,
        receipt: Option<oneshot::Sender<Offset>>,
    ) -> Result<(), ProducerError> {
        match self.buffer.put(record, room, receipt).await {
            Ok(()) => Ok(()),
            Err(Closed) => Err(self.failed().await),
        }
    }

    /// Lets the worker send the buffered records without waiting for more.
    pub(super) fn send_now(&self) {
        self.buffer.mark_due();
    }

    /// Waits until all records that were sent so far are stored. Fails at once while the partition is full.
    pub(super) async fn flush(&self) -> Result<(), ProducerError> {
        let sent = self.buffer.mark_due();
        let outcome = |progress: &Progress| {
            if progress.acknowledged >= sent { Some(Ok(())) } else { progress.full.clone().map(Err) }
        };
        self.wait_for(outcome).await?
    }

    /// Returns whether the worker has ended because the partition was full. A new sender may succeed then.
    pub(super) fn has_stopped_for_room(&self) -> bool {
        matches!(self.progress.borrow().failed, Some(ProducerError::Full { .. }))
    }

    /// Waits until the partition is opened, and returns how many records of the producer it held then.
    pub(super) async fn appended(&self) -> Result<u64, ProducerError> {
        self.wait_for(|progress| progress.appended).await
    }

    /// Waits until the worker fails.
    pub(super) async fn failed(&self) -> ProducerError {
        let Err(error) = self.wait_for(|_| None::<Infallible>).await;
        error
    }

    /// Waits until `ready` finds a value in the progress, or else until the worker has failed.
    async fn wait_for<T>(&self, ready: impl Fn(&Progress) -> Option<T>) -> Result<T, ProducerError> {
        tiebeam_world::consume_budget().await;

        let mut progress = self.progress.clone();
        loop {
            // The borrow is a lock, which must be released before the wait.
            {
                let current = progress.borrow_and_update();
                if let Some(value) = ready(&current) {
                    return Ok(value);
                }
                if let Some(error) = &current.failed {
                    return Err(error.clone());
                }
            }

            if progress.changed().await.is_err() {
                // The task ends only with its sender, which is borrowed here, so this is unreachable.
                std::future::pending::<()>().await;
            }
        }
    }
}

/// The task that sends the batches of one partition.
struct Worker {
    context: Arc<Context>,
    topic: String,
    partition: u32,
    /// The partition's Raft group, and the nodes among which its leader is looked for.
    route: Route,
    buffer: Arc<Buffer>,
    progress: watch::Sender<Progress>,
    /// Identifies this sender's opening, so that a repetition fences nobody.
    nonce: u64,
}

/// Why a command has to be sent again. It may have been applied nevertheless.
#[derive(Debug, thiserror::Error)]
enum NoAnswer {
    #[error(transparent)]
    Client(ClientError),
    /// A leader gives an empty reply to a command that needs a higher cluster version than it knows.
    #[error("leader doesn't know yet that the cluster's version was raised")]
    LeaderBehind,
}

/// Why the worker goes back to sending one batch alone.
#[derive(Debug, thiserror::Error)]
enum Interruption {
    #[error(transparent)]
    NoAnswer(NoAnswer),
    #[error(transparent)]
    Refusal(ProducerError),
}

impl Worker {
    /// Sends batches until that fails, and then reports the error to all callers.
    async fn run(self) {
        let Err(error) = self.send_batches().await;

        if error.is_retryable() {
            // No warning: each refused publication ends a sender, and gets the error itself.
            tracing::debug!(topic = self.topic, partition = self.partition, %error, "partition is full, sender stops");
        } else {
            tracing::warn!(%error, partition = self.partition, "producer stopped writing to a partition");
        }
        self.progress.send_modify(|progress| {
            // Under the lock, so that a caller sees both changes or none.
            self.context.may_resume.fetch_or(error.is_retryable(), Ordering::Relaxed);
            progress.failed = Some(error);
        });

        // Releases all reserved bytes, so that no caller waits for a sender that has ended.
        self.buffer.close();
        // Later callers must get the error too, so the channel stays open as long as the sender exists.
        self.progress.closed().await;
    }

    /// Opens the producer, and stores the buffer's batches in their order.
    async fn send_batches(&self) -> Result<Infallible, ProducerError> {
        let opened = self.open().await?;
        self.progress.send_modify(|progress| progress.appended = Some(opened.appended));

        let mut window = Window::new(opened);
        let mut version = KnownVersion::default();
        loop {
            if window.is_empty() {
                let unsent = self.next_batch(&window).await;
                window.push(unsent, tiebeam_world::now());
            }

            let sent = tiebeam_world::now();
            let base_offset = self.store(&mut window, &mut version).await?;
            self.acknowledge(window.pop(tiebeam_world::now().since(sent)), base_offset)?;

            // Before version 3, `store` has to ask for the version now and then.
            if version.is_v3 && !window.is_paused(tiebeam_world::now()) {
                self.send_pipelined(&mut window).await?;
            }
        }
    }

    /// Keeps the open batches and further ones in flight. Returns when the oldest one has to be repeated.
    async fn send_pipelined(&self, window: &mut Window) -> Result<(), ProducerError> {
        let mut requests = FuturesOrdered::new();
        let interruption = loop {
            for batch in window.batches().skip(requests.len()) {
                requests.push_back(self.send_once(batch.clone()));
            }

            let (answer, round_trip) = tokio::select! {
                biased;
                Some(answered) = requests.next() => answered,
                unsent = self.next_batch(window), if window.has_room() => {
                    window.push(unsent, tiebeam_world::now());
                    continue;
                }
            };

            let reply = match answer {
                Ok(reply) => self.decode(&reply)?,
                Err(error) => {
                    self.prepare_retry(&error, 0)?;
                    break Interruption::NoAnswer(error);
                }
            };
            match self.interpret(reply, window.first_stamp()) {
                Ok(base_offset) => self.acknowledge(window.pop(round_trip), base_offset)?,
                Err(error @ (ProducerError::Fenced { .. } | ProducerError::Refused { .. })) => return Err(error),
                Err(error) => break Interruption::Refusal(error),
            }
        };

        tracing::debug!(
            topic = self.topic,
            partition = self.partition,
            %interruption,
            batches = window.batches().count(),
            "batch in flight has failed, sending all open ones again"
        );

        // A request that is still under way could store a batch whose repetition is refused.
        while requests.next().await.is_some() {}

        if matches!(interruption, Interruption::Refusal(ProducerError::OutOfOrder { .. })) {
            window.pause(tiebeam_world::now());
        }
        window.apply_mutations();
        Ok(())
    }

    /// Waits until the buffer's first batch is to be sent, and takes it. Cancel safe.
    async fn next_batch(&self, window: &Window) -> Unsent {
        self.buffer.until_record().await;

        // At each timeout, the batch has what there is.
        let linger = window.time_left(*lock(&self.context.linger), tiebeam_world::now());
        if !linger.is_zero() {
            let _ = tiebeam_world::timeout(linger, self.buffer.until_due()).await;
        }
        let pause = window.time_left(window.partial_batch_interval(), tiebeam_world::now());
        if !pause.is_zero() {
            let _ = tiebeam_world::timeout(pause, self.buffer.until_full()).await;
        }

        self.buffer.take().await
    }

    /// Makes one attempt to append `batch`. Returns the answer, and how long it took.
    async fn send_once(&self, batch: RecordBatch) -> (Result<Bytes, NoAnswer>, Duration) {
        let sent = tiebeam_world::now();
        let command = self.encode(batch).await;
        let answer = self.attempt(command).await;
        (answer, tiebeam_world::now().since(sent))
    }

    /// Registers the producer in the partition. That fences all earlier openings of its name.
    async fn open(&self) -> Result<Opened, ProducerError> {
        let producer = self.context.name.clone();
        let command = Command::OpenProducer { producer, nonce: self.nonce }.encode();
        match self.propose(command).await? {
            OpenReply::Opened(opened) => {
                tracing::debug!(
                    topic = self.topic,
                    partition = self.partition,
                    producer = self.context.name,
                    ?opened,
                    "producer opened"
                );
                Ok(opened)
            }
            OpenReply::Refused { reason } => Err(self.refused(reason)),
        }
    }

    /// Reports that a batch is stored at `base_offset`.
    fn acknowledge(&self, stored: OpenBatch, base_offset: Option<Offset>) -> Result<(), ProducerError> {
        let OpenBatch { batch, receipts, room } = stored;
        let records = u64::from(batch.records_count());
        self.context.batches.fetch_add(1, Ordering::Relaxed);
        self.context.records.fetch_add(records, Ordering::Relaxed);

        self.send_receipts(receipts, base_offset)?;
        self.progress.send_modify(|progress| progress.acknowledged += records);
        // Only now may callers use the batch's bytes for other records.
        drop(room);
        Ok(())
    }

    /// Tells the callers that wait for it the offset of their record. Each receipt has the record's number in the
    /// batch.
    fn send_receipts(
        &self,
        receipts: Vec<(u64, oneshot::Sender<Offset>)>,
        base_offset: Option<Offset>,
    ) -> Result<(), ProducerError> {
        for (number, receipt) in receipts {
            // Not expected, since the partition remembers the offsets of as many batches as a window holds.
            let Some(base_offset) = base_offset else {
                return Err(self.refused("a repeated batch was acknowledged without its offset".to_owned()));
            };
            // An error means that the caller no longer waits.
            let _ = receipt.send(base_offset.advance(number));
        }
        Ok(())
    }

    /// Appends the oldest batch of `window`. Returns its offset as [`Worker::interpret`] does.
    ///
    /// A partition that was recovered from a lost majority has forgotten the producer's id. If the producer may outlast
    /// that, all open batches get a new id, and the oldest one is sent again with it.
    async fn store(&self, window: &mut Window, version: &mut KnownVersion) -> Result<Option<Offset>, ProducerError> {
        loop {
            let batch = window.batches().next().expect("the caller has put a batch into the window").clone();
            let command = if version.is_v3(&self.context).await {
                self.encode(batch).await
            } else {
                self.encode_before_v3(&batch, version)?
            };

            let stamp = window.first_stamp();
            let may_continue = self.context.outlasts_recovery.load(Ordering::Relaxed);
            let expired = match self.append_when_room(&command, stamp).await {
                Err(error @ ProducerError::Expired { .. }) if may_continue => error,
                outcome => return outcome,
            };

            let reopened = self.open().await?;
            if reopened.producer_id == stamp.id {
                // The same stamp would be refused again.
                return Err(expired);
            }

            let has_survived = window.reopen(reopened);
            tracing::debug!(
                topic = self.topic,
                partition = self.partition,
                has_survived,
                "partition has forgotten the producer, sending the open batches again under a new id"
            );
        }
    }

    /// Returns the command that appends `batch` in a cluster of version 3 or later.
    async fn encode(&self, mut batch: RecordBatch) -> Bytes {
        let rules = &self.context.rules;
        let compression = rules.compression();
        let bytes_max = rules.bytes_max();
        if compression != Compression::None {
            let plain = batch.clone();
            let compressed = tiebeam_world::blocking(move || plain.with_compression(compression, bytes_max)).await;
            // A codec enlarges records that don't compress. If the batch then exceeds the limit, it stays plain.
            if let Ok(Some(compressed)) = compressed {
                batch = compressed;
            }
        }

        // The leader checks the topic's limits only if the producer couldn't.
        if rules.is_complete() { append_checked(&[batch]) } else { append(&batch) }
    }

    /// Returns the command that appends `batch` in an earlier cluster, which takes fewer headers in a record.
    fn encode_before_v3(&self, batch: &RecordBatch, version: &KnownVersion) -> Result<Bytes, ProducerError> {
        match batch.as_ref().check_plain_headers() {
            Err(reason) if version.is_known() => Err(self.refused(reason)),
            // If the version is unknown, the leader decides.
            _ => Ok(append(batch)),
        }
    }

    /// As [`Worker::append`], and repeats the batch while the partition is full.
    async fn append_when_room(&self, command: &Bytes, stamp: ProducerStamp) -> Result<Option<Offset>, ProducerError> {
        let mut attempt = 0;
        loop {
            let error = match self.append(command.clone(), stamp).await {
                Err(error @ ProducerError::Full { .. }) if !self.context.stops_when_full.load(Ordering::Relaxed) => {
                    error
                }
                outcome => {
                    if attempt > 0 {
                        tracing::debug!(
                            topic = self.topic,
                            partition = self.partition,
                            attempt,
                            "wait for room has ended"
                        );
                    }
                    self.progress.send_if_modified(|progress| progress.full.take().is_some());
                    return outcome;
                }
            };

            if attempt == 0 {
                tracing::warn!(%error, producer = self.context.name, "producer waits for room");
            }
            self.progress.send_modify(|progress| progress.full = Some(error));

            tiebeam_world::sleep(self.context.config.retry.delay(attempt, tiebeam_world::random())).await;
            attempt = attempt.saturating_add(1);
        }
    }

    /// Proposes the append `command` until it is answered. Returns the offset as [`Worker::interpret`] does.
    async fn append(&self, command: Bytes, stamp: ProducerStamp) -> Result<Option<Offset>, ProducerError> {
        let reply = self.propose(command).await?;
        self.interpret(reply, stamp)
    }

    /// Interprets the reply to the batch with `stamp`. Returns the offset of the batch's first record; `None` for a
    /// repetition whose offset the partition no longer knows.
    fn interpret(&self, reply: AppendReply, stamp: ProducerStamp) -> Result<Option<Offset>, ProducerError> {
        let producer = || self.context.name.clone();
        let partition = self.partition;

        match reply {
            AppendReply::Appended { base_offset } => Ok(Some(base_offset)),
            AppendReply::Duplicate { base_offset } => {
                tracing::debug!(topic = self.topic, partition, ?stamp, ?base_offset, "batch was stored before");
                self.context.duplicates.fetch_add(1, Ordering::Relaxed);
                Ok(base_offset)
            }
            // The partition names this epoch for an id that it no longer knows.
            AppendReply::Fenced { epoch: i16::MAX } => Err(ProducerError::Expired { producer: producer(), partition }),
            AppendReply::Fenced { .. } => Err(ProducerError::Fenced { producer: producer(), partition }),
            AppendReply::OutOfOrder { expected } => {
                let sent = stamp.base_sequence;
                Err(ProducerError::OutOfOrder { producer: producer(), partition, expected, sent })
            }
            AppendReply::Invalid { reason } if Full::of(&reason).is_some() => {
                Err(ProducerError::Full { partition, reason })
            }
            AppendReply::Invalid { reason } => Err(self.refused(reason)),
        }
    }

    /// Proposes `command` until it is answered. It may be applied more than once, and all commands are idempotent.
    async fn propose<T: DeserializeOwned>(&self, command: Bytes) -> Result<T, ProducerError> {
        let mut attempt = 0;
        loop {
            match self.attempt(command.clone()).await {
                Ok(reply) => return self.decode(&reply),
                Err(error) => self.prepare_retry(&error, attempt)?,
            }

            tiebeam_world::sleep(self.context.config.retry.delay(attempt, tiebeam_world::random())).await;
            attempt = attempt.saturating_add(1);
        }
    }

    /// Looks for the leader and waits for its reply to `command`, beyond the time of an attempt only while it works.
    async fn attempt(&self, command: Bytes) -> Result<Bytes, NoAnswer> {
        match self.context.client.propose_patiently(&self.route, &command, self.context.config.attempt_timeout).await {
            Ok(answer) if answer.reply.is_empty() => Err(NoAnswer::LeaderBehind),
            Ok(answer) => Ok(answer.reply),
            Err(error) => Err(NoAnswer::Client(error)),
        }
    }

    /// Logs and counts that a command is sent again. Fails instead if the partition will never answer.
    fn prepare_retry(&self, error: &NoAnswer, attempt: u32) -> Result<(), ProducerError> {
        if self.context.rules.known().is_gone {
            let reason = "its topic was deleted, or has lost its records in memory; hint: open a new producer";
            return Err(self.refused(reason.to_owned()));
        }

        if self.context.may_warn() {
            tracing::warn!(%error, partition = self.partition, attempt, "no answer, sending again");
        } else {
            tracing::debug!(topic = self.topic, partition = self.partition, %error, attempt, "still no answer");
        }
        self.context.retries.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    fn decode<T: DeserializeOwned>(&self, reply: &[u8]) -> Result<T, ProducerError> {
        decode_reply(reply).map_err(|error| self.refused(format!("reply can't be decoded: {error}")))
    }

    fn refused(&self, reason: String) -> ProducerError {
        ProducerError::Refused { producer: self.context.name.clone(), partition: self.partition, reason }
    }
}

/// What a sender knows about the cluster's version. Asking takes a request, if the program isn't a node.
#[derive(Default)]
struct KnownVersion {
    is_v3: bool,
    /// When to ask again; `None` if the last question got no answer, or none was asked yet.
    next_check: Option<Instant>,
}

impl KnownVersion {
    /// Returns whether the cluster is known to have version 3 or later. Once it has, this asks no more.
    async fn is_v3(&mut self, context: &Context) -> bool {
        if !self.is_v3 && self.next_check.is_none_or(|next| next <= tiebeam_world::now()) {
            let version = context.client.cluster_version(context.config.attempt_timeout).await;
            self.next_check = version.is_ok().then(|| tiebeam_world::now() + VERSION_CHECK_INTERVAL);
            self.is_v3 = version.is_ok_and(|version| version >= ClusterVersion::V3);
        }
        self.is_v3
    }

    /// Returns whether the last question was answered.
    const fn is_known(&self) -> bool {
        self.next_check.is_some()
    }
}

/// The state that the senders of all partitions of one producer share.
pub(super) struct Context {
    client: Client,
    /// The producer's name, by which partitions know its sequence across restarts.
    pub(super) name: String,
    config: ProducerConfig,
    /// The topic's limits and its codec.
    pub(super) rules: Arc<Rules>,
    /// The task that keeps the rules current, if there is one.
    pub(super) refresh: OnceLock<TaskGuard>,
    /// Whether a sender ends when its partition is full, instead of waiting for room.
    pub(super) stops_when_full: AtomicBool,
    /// Whether a sender has ended so, and wasn't replaced yet.
    pub(super) may_resume: AtomicBool,
    /// Whether a sender continues under a new id after a recovery, instead of ending.
    pub(super) outlasts_recovery: AtomicBool,
    /// The least time between two batches of a partition, unless the second one is due.
    pub(super) linger: Mutex<Duration>,
    /// When a repetition was last logged.
    warned: Mutex<Option<Instant>>,
    // The fields of `ProducerCounters`.
    records: AtomicU64,
    batches: AtomicU64,
    retries: AtomicU64,
    duplicates: AtomicU64,
}

impl Context {
    pub(super) fn new(client: Client, name: String, config: ProducerConfig) -> Self {
        let rules = Arc::new(Rules::new(config.batch_bytes_max, client.clock()));
        let is_temporary = name.starts_with(TEMPORARY_PREFIX);

        Self {
            client,
            name,
            config,
            rules,
            refresh: OnceLock::new(),
            stops_when_full: AtomicBool::new(false),
            may_resume: AtomicBool::new(false),
            outlasts_recovery: AtomicBool::new(is_temporary),
            linger: Mutex::default(),
            warned: Mutex::default(),
            records: AtomicU64::new(0),
            batches: AtomicU64::new(0),
            retries: AtomicU64::new(0),
            duplicates: AtomicU64::new(0),
        }
    }

    /// Returns whether a repetition is to be logged. A lost node makes all partitions repeat theirs at once.
    fn may_warn(&self) -> bool {
        let mut warned = lock(&self.warned);
        let now = tiebeam_world::now();
        let is_due = warned.is_none_or(|warned| now.since(warned) >= WARNING_INTERVAL);
        if is_due {
            *warned = Some(now);
        }
        is_due
    }

    pub(super) fn counters(&self) -> ProducerCounters {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        ProducerCounters {
            records: read(&self.records),
            batches: read(&self.batches),
            retries: read(&self.retries),
            duplicates: read(&self.duplicates),
        }
    }
}
