//! Sends the records of one producer to one partition, with a buffer and a task that sends it batch by batch.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use serde::de::DeserializeOwned;
use tiebeam_log::{Client, Route};
use tiebeam_wire::{ClusterVersion, Instant};
use tiebeam_world::{TaskGuard, lock};
use tokio::sync::{Semaphore, SemaphorePermit, oneshot, watch};

use super::buffer::{Buffer, Closed, Unsent};
use super::rules::Rules;
use super::{ProducerConfig, ProducerCounters, ProducerError};
use crate::Offset;
use crate::batch::{Compression, ProducerStamp, Record, RecordBatch, SEQUENCE_MODULUS};
use crate::partition::{
    AppendReply, Command, Full, OpenReply, Opened, TEMPORARY_PREFIX, append, append_checked, decode_reply,
};

/// How often a sender asks for the cluster's version while that is below 3.
const VERSION_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// How often a producer logs that it repeats a request.
const WARNING_INTERVAL: Duration = Duration::from_secs(1);

/// The state that the senders of all partitions share.
pub(super) struct Context {
    client: Client,
    pub(super) name: String,
    config: ProducerConfig,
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
    records: AtomicU64,
    batches: AtomicU64,
    retries: AtomicU64,
    duplicates: AtomicU64,
}

impl Context {
    pub(super) fn new(client: Client, name: String, config: ProducerConfig) -> Self {
        let zero = AtomicU64::default;
        let rules = Arc::new(Rules::new(config.batch_bytes_max, client.clock()));
        let stops_when_full = AtomicBool::new(false);
        let may_resume = AtomicBool::new(false);
        Self {
            client,
            outlasts_recovery: AtomicBool::new(name.starts_with(TEMPORARY_PREFIX)),
            name,
            config,
            rules,
            refresh: OnceLock::new(),
            stops_when_full,
            may_resume,
            linger: Mutex::default(),
            warned: Mutex::default(),
            records: zero(),
            batches: zero(),
            retries: zero(),
            duplicates: zero(),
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

pub(super) struct PartitionSender {
    buffer: Arc<Buffer>,
    progress: watch::Receiver<Progress>,
    _task: TaskGuard,
}

#[derive(Clone, Debug, Default)]
struct Progress {
    /// How many records the partition held when it was opened; `None` until then.
    appended: Option<u64>,
    /// Records of the queue that the partition keeps.
    acknowledged: u64,
    failed: Option<ProducerError>,
    /// The refusal, while the sender waits for room.
    full: Option<ProducerError>,
}

impl PartitionSender {
    /// Starts to send to `partition`. `room` are the bytes that all partitions of the producer may hold.
    pub(super) fn start(context: Arc<Context>, room: Arc<Semaphore>, partition: u32, route: Route) -> Self {
        let buffer = Arc::new(Buffer::new(&context.config, Arc::clone(&context.rules), room));
        let (publish, progress) = watch::channel(Progress::default());
        let worker = Worker { context, partition, route, buffer: Arc::clone(&buffer), nonce: tiebeam_world::random() };
        let task = tiebeam_world::spawn("topics.producer.lane", async move {
            let error = worker.run(&publish).await;
            // Each refused publication ends a sender, and gets the error itself.
            if !error.is_retryable() {
                tracing::warn!(%error, partition, "producer stopped writing to a partition");
            }
            publish.send_modify(|progress| {
                // Under the lock, so that a caller sees both changes or none.
                worker.context.may_resume.fetch_or(error.is_retryable(), Ordering::Relaxed);
                progress.failed = Some(error);
            });
            // Releases all reserved bytes, so that no caller waits for a sender that has ended.
            worker.buffer.close();
            // Later callers must get the error too, so the channel stays open as long as the sender exists.
            publish.closed().await;
        });
        Self { buffer, progress, _task: task.into_guard() }
    }

    /// Takes a record that has `room`. Waits while the buffer is full.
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

    pub(super) fn send_now(&self) {
        self.buffer.mark_due();
    }

    pub(super) async fn flush(&self) -> Result<(), ProducerError> {
        let sent = self.buffer.mark_due();
        let outcome =
            |now: &Progress| (now.acknowledged >= sent).then_some(Ok(())).or_else(|| now.full.clone().map(Err));
        self.wait_for(outcome).await?
    }

    pub(super) fn has_stopped_for_room(&self) -> bool {
        matches!(self.progress.borrow().failed, Some(ProducerError::Full { .. }))
    }

    pub(super) async fn appended(&self) -> Result<u64, ProducerError> {
        self.wait_for(|progress| progress.appended).await
    }

    /// Waits until the sender fails.
    pub(super) async fn failed(&self) -> ProducerError {
        match self.wait_for(|_| None::<Infallible>).await {
            Err(error) => error,
            Ok(never) => match never {},
        }
    }

    async fn wait_for<T>(&self, ready: impl Fn(&Progress) -> Option<T>) -> Result<T, ProducerError> {
        tiebeam_world::consume_budget().await;
        let mut progress = self.progress.clone();
        loop {
            {
                let now = progress.borrow_and_update();
                match (ready(&now), &now.failed) {
                    (Some(value), _) => return Ok(value),
                    (None, Some(error)) => return Err(error.clone()),
                    (None, None) => {}
                }
            }
            if progress.changed().await.is_err() {
                // The task ends only with its sender, which is borrowed here, so this is unreachable.
                std::future::pending::<()>().await;
            }
        }
    }
}

/// What a sender knows about the cluster's version. Asking takes a request, if the program isn't a node.
#[derive(Default)]
struct KnownVersion {
    is_v3: bool,
    next_check: Option<Instant>,
}

impl KnownVersion {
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

struct Worker {
    context: Arc<Context>,
    partition: u32,
    route: Route,
    buffer: Arc<Buffer>,
    /// Identifies this sender's opening, so that a repetition fences nobody.
    nonce: u64,
}

impl Worker {
    async fn run(&self, publish: &watch::Sender<Progress>) -> ProducerError {
        let mut opened = match self.open().await {
            Ok(opened) => opened,
            Err(error) => return error,
        };
        publish.send_modify(|progress| progress.appended = Some(opened.appended));
        let mut version = KnownVersion::default();
        loop {
            let Unsent { builder, receipts, room } = self.buffer.take().await;
            let linger = *lock(&self.context.linger);
            let linger_until = (!linger.is_zero()).then(|| tiebeam_world::now() + linger);
            let batch = builder.build(Some(next_stamp(opened))).expect("a batch begins with a record");
            let records = u64::from(batch.records_count());
            let base_offset = match self.store(batch, &mut opened, &mut version, publish).await {
                Ok(base_offset) => base_offset,
                Err(error) => return error,
            };
            opened.appended += records;
            for (number, receipt) in receipts {
                match base_offset {
                    // An error means that the receipt was dropped.
                    Some(base_offset) => drop(receipt.send(base_offset.advance(number))),
                    // The partition remembers more batches than a sender has in flight.
                    None => return self.refused("a repeated batch was acknowledged without its offset".to_owned()),
                }
            }
            publish.send_modify(|progress| progress.acknowledged += records);
            drop(room);
            if let Some(until) = linger_until {
                // At the timeout, the next batch has what there is.
                let _ = tiebeam_world::timeout(until.since(tiebeam_world::now()), self.buffer.due()).await;
            }
        }
    }

    /// Appends `batch`, which has the next stamp of `opened`. After a recovery, `opened` may get a new id.
    async fn store(
        &self,
        mut batch: RecordBatch,
        opened: &mut Opened,
        version: &mut KnownVersion,
        publish: &watch::Sender<Progress>,
    ) -> Result<Option<Offset>, ProducerError> {
        let records = u64::from(batch.records_count());
        loop {
            let command = if version.is_v3(&self.context).await {
                self.encode(batch.clone()).await
            } else {
                match batch.as_ref().check_plain_headers() {
                    Err(reason) if version.is_known() => return Err(self.refused(reason)),
                    _ => append(&batch),
                }
            };
            let may_continue = self.context.outlasts_recovery.load(Ordering::Relaxed);
            let expired = match self.append_when_room(&command, next_stamp(*opened), records, publish).await {
                Err(error @ ProducerError::Expired { .. }) if may_continue => error,
                outcome => return outcome,
            };
            let mut again = self.open().await?;
            if again.producer_id == opened.producer_id {
                return Err(expired);
            }
            if again.epoch == opened.epoch && again.appended == opened.appended + records {
                // The batch has survived. Its repetition gets the offset.
                again.appended = opened.appended;
            }
            *opened = again;
            batch = batch.with_producer(Some(next_stamp(again)));
        }
    }

    async fn open(&self) -> Result<Opened, ProducerError> {
        let producer = self.context.name.clone();
        let command = Command::OpenProducer { producer, nonce: self.nonce }.encode();
        match self.propose(command).await? {
            OpenReply::Opened(opened) => Ok(opened),
            OpenReply::Refused { reason } => Err(self.refused(reason)),
        }
    }

    /// Returns the command that appends `batch` in a cluster of version 3.
    async fn encode(&self, mut batch: RecordBatch) -> Bytes {
        let rules = &self.context.rules;
        let compression = rules.compression();
        let bytes_max = rules.bytes_max();
        if compression != Compression::None {
            let plain = batch.clone();
            let compressed = tiebeam_world::blocking(move || plain.with_compression(compression, bytes_max)).await;
            // A codec enlarges records that don't compress, and a full batch would then exceed the limit.
            batch = compressed.ok().flatten().unwrap_or(batch);
        }
        if rules.is_complete() { append_checked(&[batch]) } else { append(&batch) }
    }

    /// As [`Worker::append`], and repeats the batch while the partition is full.
    async fn append_when_room(
        &self,
        command: &Bytes,
        stamp: ProducerStamp,
        records: u64,
        publish: &watch::Sender<Progress>,
    ) -> Result<Option<Offset>, ProducerError> {
        let mut attempt = 0;
        loop {
            match self.append(command.clone(), stamp, records).await {
                Err(error @ ProducerError::Full { .. }) if !self.context.stops_when_full.load(Ordering::Relaxed) => {
                    if attempt == 0 {
                        tracing::warn!(%error, producer = self.context.name, "producer waits for room");
                    }
                    publish.send_modify(|progress| progress.full = Some(error));
                }
                answer => {
                    publish.send_if_modified(|progress| progress.full.take().is_some());
                    return answer;
                }
            }
            tiebeam_world::sleep(self.context.config.retry.delay(attempt, tiebeam_world::random())).await;
            attempt = attempt.saturating_add(1);
        }
    }

    /// Returns the offset of the batch's first record, as far as the partition still knows it.
    async fn append(
        &self,
        command: Bytes,
        stamp: ProducerStamp,
        records: u64,
    ) -> Result<Option<Offset>, ProducerError> {
        let producer = || self.context.name.clone();
        let partition = self.partition;
        let base_offset = match self.propose(command).await? {
            AppendReply::Appended { base_offset } => Some(base_offset),
            AppendReply::Duplicate { base_offset } => {
                self.context.duplicates.fetch_add(1, Ordering::Relaxed);
                base_offset
            }
            AppendReply::Fenced { epoch: i16::MAX } => {
                return Err(ProducerError::Expired { producer: producer(), partition });
            }
            AppendReply::Fenced { .. } => return Err(ProducerError::Fenced { producer: producer(), partition }),
            AppendReply::OutOfOrder { expected } => {
                let sent = stamp.base_sequence;
                return Err(ProducerError::OutOfOrder { producer: producer(), partition, expected, sent });
            }
            AppendReply::Invalid { reason } if Full::of(&reason).is_some() => {
                return Err(ProducerError::Full { partition, reason });
            }
            AppendReply::Invalid { reason } => return Err(self.refused(reason)),
        };
        self.context.batches.fetch_add(1, Ordering::Relaxed);
        self.context.records.fetch_add(records, Ordering::Relaxed);
        Ok(base_offset)
    }

    /// Proposes `command` until it is answered. It may be applied more than once, and all commands are idempotent.
    async fn propose<T: DeserializeOwned>(&self, command: Bytes) -> Result<T, ProducerError> {
        let ProducerConfig { attempt_timeout, retry, .. } = self.context.config;
        let mut attempt = 0;
        loop {
            let reply = self.context.client.propose(&self.route, command.clone(), attempt_timeout).await;
            let reply = reply.map_err(|error| error.to_string()).and_then(|reply| {
                if reply.is_empty() {
                    Err("leader doesn't know yet that the cluster's version was raised".to_owned())
                } else {
                    Ok(reply)
                }
            });
            match reply {
                Ok(reply) => {
                    return decode_reply(&reply).map_err(|e| self.refused(format!("reply can't be decoded: {e}")));
                }
                Err(_) if self.context.rules.known().is_gone => {
                    let reason = "its topic was deleted, or has lost its records in memory; hint: open a new producer";
                    return Err(self.refused(reason.to_owned()));
                }
                Err(error) => {
                    if self.context.may_warn() {
                        tracing::warn!(%error, partition = self.partition, attempt, "no answer, sending again");
                    }
                    self.context.retries.fetch_add(1, Ordering::Relaxed);
                    tiebeam_world::sleep(retry.delay(attempt, tiebeam_world::random())).await;
                    attempt = attempt.saturating_add(1);
                }
            }
        }
    }

    fn refused(&self, reason: String) -> ProducerError {
        ProducerError::Refused { producer: self.context.name.clone(), partition: self.partition, reason }
    }
}

const fn next_stamp(Opened { producer_id, epoch, appended }: Opened) -> ProducerStamp {
    ProducerStamp { id: producer_id, epoch, base_sequence: (appended % SEQUENCE_MODULUS) as i32 }
}
