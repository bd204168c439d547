//! Appends the records of Kafka's producers.

mod checks;
mod failures;
mod forward;
mod locks;
mod unknown_offset;
mod writable;

use std::collections::HashMap;
use std::fmt::Display;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::produce_response::{
    BatchIndexAndErrorMessage, PartitionProduceResponse, TopicProduceResponse,
};
use kafka_protocol::messages::{
    InitProducerIdRequest, InitProducerIdResponse, ProduceRequest, ProduceResponse, ProducerId,
};
use kafka_protocol::protocol::StrBytes;
use tiebeam_topics::batch::{EncodedBatch, ProducerStamp};
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_topics::partition::{AppendReply, Full, Produce, ProduceReply};
use tiebeam_topics::settings::{TimestampType, TopicSettings, WhenFull};
use tiebeam_topics::{Offset, TimestampLimits};
use tiebeam_wire::ClusterVersion;
use tokio::sync::{OnceCell, OwnedSemaphorePermit};

use self::checks::{Rejected, check_keys, check_schemas, check_timestamps};
pub(crate) use self::failures::FailedBatches;
pub(crate) use self::locks::AppendLocks;
pub(crate) use self::unknown_offset::UnknownOffset;
use self::writable::WritablePartition;
use crate::broker::Broker;
use crate::forwarding::Forwarded;
use crate::frames::shrink;
use crate::internal::check_not_internal;
use crate::records::{self, Format, InvalidRecords, Kind, UNCOMPRESSED_BYTES_MAX};
use crate::topic_partition::TopicPartition;
use crate::transactions::OpenTransaction;
use crate::turns::{Turn, Turns};

/// The longest time to wait for a partition. Longer timeouts of producers are lowered to it.
const TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// Compressed records, and records of more bytes, are unpacked on a thread of their own, so that they don't hold up
/// other connections.
const INLINE_BYTES_MAX: usize = 64 * 1024;

/// Where and when a partition has stored records, as far as that is known.
#[derive(Clone, Copy, Default)]
pub(crate) struct Stored {
    base_offset: Option<Offset>,
    /// The time that the records got. Unknown for a repetition, whose first attempt set the time.
    append_time_ms: Option<i64>,
    /// The first record that the partition keeps.
    start: Option<Offset>,
}

/// The state that the appends of one request share.
struct Appends<'a> {
    transactional_id: Option<&'a str>,
    /// Read for the first batch of a transaction, with the producer of that batch.
    transaction: OnceCell<Result<OpenTransaction, ResponseError>>,
    timeout: Duration,
    turns: &'a Turns,
}

/// The command with which batches are appended.
#[derive(Clone, Copy)]
pub(crate) enum Command {
    Produce(Produce),
    /// Before cluster version 3.
    Append,
    /// For the batches of a staged transaction, when it is committed.
    AppendCommitted,
}

impl Command {
    const fn kind(self) -> Kind {
        match self {
            Self::Produce(produce) if produce.transaction > 0 => Kind::Transaction,
            _ => Kind::Plain,
        }
    }
}

/// How the records of a request get into their partition.
enum Delivery<'a> {
    /// They are appended now.
    Direct(Command),
    /// They wait in another topic until their transaction commits, as before cluster version 3.
    Staged { transactional_id: &'a str },
}

/// Why records were not stored, or possibly not.
pub(crate) struct Failure {
    code: ResponseError,
    reason: Option<String>,
    /// The numbers of the records that the partition doesn't take. Empty if the failure concerns all records.
    rejected: Vec<i32>,
}

impl Failure {
    pub(crate) const fn code(&self) -> ResponseError {
        self.code
    }
}

impl From<ResponseError> for Failure {
    fn from(code: ResponseError) -> Self {
        Self { code, reason: None, rejected: Vec::new() }
    }
}

impl From<InvalidRecords> for Failure {
    fn from(InvalidRecords { code, reason }: InvalidRecords) -> Self {
        Self { code, reason: Some(reason), rejected: Vec::new() }
    }
}

impl From<Rejected> for Failure {
    fn from(Rejected { code, reason, numbers }: Rejected) -> Self {
        Self { code, reason: Some(reason), rejected: numbers }
    }
}

impl Broker {
    /// Appends to all partitions at once. Returns nothing if the producer wants no answer.
    pub(crate) async fn produce(
        &self,
        request: ProduceRequest,
        turns: &Turns,
        unknown_offset: UnknownOffset,
    ) -> Option<ProduceResponse> {
        let wants_answer = request.acks != 0;
        let timeout = Duration::from_millis(u64::from(request.timeout_ms.unsigned_abs())).min(TIMEOUT_MAX);
        let transactional_id = request.transactional_id.as_ref().map(|id| id.as_str());
        let appends = Appends { transactional_id, transaction: OnceCell::new(), timeout, turns };

        let mut mentions: HashMap<_, usize> = HashMap::new();
        for topic in &request.topic_data {
            for data in &topic.partition_data {
                *mentions.entry((topic.name.clone(), data.index)).or_default() += 1;
            }
        }

        let topics = request.topic_data.into_iter().map(async |topic: TopicProduceData| {
            let TopicProduceData { name, partition_data, .. } = topic;
            let partitions = partition_data.into_iter().map(async |data: PartitionProduceData| {
                let target = TopicPartition::new(&name, data.index);
                let records = data.records.unwrap_or_default();
                let stamp = records::first_producer(&records).map(|(stamp, _)| stamp);
                let unknown_offset = unknown_offset.of_batch(records::count(&records));

                let appended = match mentions[&(name.clone(), data.index)] {
                    _ if !(-1..=1).contains(&request.acks) => Err(ResponseError::InvalidRequiredAcks.into()),
                    1 => self.append(&appends, target, records).await,
                    // Their order would be undefined, and each would have the limits of a partition to itself.
                    _ => Err(ResponseError::InvalidRequest.into()),
                };

                let turn = turns.of(target);
                turn.wait_for_outcome().await;
                if let Some(stamp) = stamp {
                    self.failed_batches.note(target, stamp, appended.as_ref().err().map(Failure::code));
                }
                turn.finish().await;
                self.partition_response(&name, data.index, appended, unknown_offset)
            });

            let partitions = join_all(partitions).await;
            TopicProduceResponse::default().with_name(name).with_partition_responses(partitions)
        });

        let topics = join_all(topics).await;
        wants_answer.then(|| ProduceResponse::default().with_responses(topics))
    }

    fn partition_response(
        &self,
        topic: &str,
        partition: i32,
        appended: Result<Stored, Failure>,
        unknown_offset: i64,
    ) -> PartitionProduceResponse {
        let answer = PartitionProduceResponse::default().with_index(partition).with_log_append_time_ms(-1);
        match appended {
            Ok(stored) => answer
                .with_base_offset(stored.base_offset.map_or(unknown_offset, |offset| offset.get() as i64))
                .with_log_append_time_ms(stored.append_time_ms.unwrap_or(-1))
                .with_log_start_offset(stored.start.map_or(-1, |start| start.get() as i64)),
            Err(Failure { code, reason, rejected }) => {
                tracing::debug!(topic, partition, ?code, "records of a Kafka client are not acknowledged");

                // A client that repeats an invalid batch without end must not flood the log.
                if let Some(reason) = &reason
                    && self.counters.count_refused_batch().is_multiple_of(1_000)
                {
                    tracing::warn!(topic, partition, reason, "records of a Kafka client refused");
                }

                let reason = reason.map(StrBytes::from_string);
                let rejected = rejected.into_iter().map(|number| {
                    let error = BatchIndexAndErrorMessage::default().with_batch_index(number);
                    error.with_batch_index_error_message(reason.clone())
                });
                let answer = answer.with_record_errors(rejected.collect());
                answer.with_error_code(code.code()).with_base_offset(-1).with_error_message(reason)
            }
        }
    }

    /// Returns whether the cluster has version 3, from which on partitions know the producers of Kafka's clients.
    pub(crate) async fn is_upgraded(&self, timeout: Duration) -> Result<bool, ResponseError> {
        let version = self.topics.cluster_version(timeout).await.map_err(|_| ResponseError::RequestTimedOut)?;
        Ok(version >= ClusterVersion::V3)
    }

    /// Checks the records that a request has for one partition, and stores them.
    async fn append(
        &self,
        request: &Appends<'_>,
        target: TopicPartition<'_>,
        records: Bytes,
    ) -> Result<Stored, Failure> {
        let timeout = request.timeout;
        check_not_internal(target.topic)?;

        // Wait before reserving memory: the earlier request may still need it, and both would deadlock.
        let turn = request.turns.of(target);
        turn.wait_for_unpacking().await;

        let partition = self.writable_partition(target, timeout).await?;
        let command = match self.choose_delivery(request, &partition, &records).await? {
            Delivery::Direct(command) => command,
            Delivery::Staged { transactional_id } => {
                return Box::pin(self.stage_records(transactional_id, &partition, records, timeout)).await;
            }
        };

        let (batches, _memory) = self.prepare_batches(&partition, records, command.kind(), timeout).await?;
        let count = batches.iter().map(|batch| u64::from(batch.records_count())).sum();
        let bytes = size(&batches) as u64;
        let stored = self.append_unless_deleted(turn, &partition, batches, command, timeout).await?;

        self.counters.produced_records.fetch_add(count, Ordering::Relaxed);
        self.counters.produced_bytes.fetch_add(bytes, Ordering::Relaxed);
        Ok(stored)
    }

    /// Finds a partition, and fails unless this broker can take records for it now.
    async fn writable_partition<'a>(
        &self,
        name: TopicPartition<'a>,
        timeout: Duration,
    ) -> Result<WritablePartition<'a>, ResponseError> {
        let (meta, settings) = self.partition_and_settings(name.topic, name.index).await?;
        if self.topics.is_offline(&meta).await {
            tracing::debug!(topic = name.topic, partition = name.index, "records refused: the partition is offline");
            return Err(ResponseError::NotLeaderOrFollower);
        }

        // Append times and the limits of timestamps need the time of the cores.
        if self.clock.timestamp_ms(timeout).await.is_none() {
            tracing::debug!(topic = name.topic, partition = name.index, "records refused: the cores' time is unknown");
            return Err(ResponseError::RequestTimedOut);
        }
        Ok(WritablePartition { name, meta, settings })
    }

    /// Chooses by the transaction of the first batch, if it belongs to one, and else by the cluster's version.
    async fn choose_delivery<'a>(
        &self,
        request: &Appends<'a>,
        partition: &WritablePartition<'_>,
        records: &[u8],
    ) -> Result<Delivery<'a>, ResponseError> {
        let mut produce = Produce::default();
        if let Some(id) = request.transactional_id
            && let Some((stamp, is_transactional)) = records::first_producer(records)
            && is_transactional
        {
            let open = request.transaction.get_or_init(|| self.find_transaction(id, stamp)).await;
            let open = open.as_ref().map_err(|code| *code)?;
            match self.number_of(open, id, stamp, partition.name, &partition.meta).await? {
                Some(number) => produce.transaction = number,
                None => return Ok(Delivery::Staged { transactional_id: id }),
            }
        }

        if produce.transaction > 0 || self.is_upgraded(request.timeout).await? {
            Ok(Delivery::Direct(Command::Produce(produce)))
        } else {
            Ok(Delivery::Direct(Command::Append))
        }
    }

    /// Returns the batches as the partition will store them, with the permit for their memory if they were compressed.
    async fn prepare_batches(
        &self,
        partition: &WritablePartition<'_>,
        records: Bytes,
        kind: Kind,
        timeout: Duration,
    ) -> Result<(Vec<EncodedBatch>, Option<OwnedSemaphorePermit>), Failure> {
        let producer_of = |stamp: ProducerStamp| (stamp.id, stamp.epoch);
        let first_producer = records::first_producer(&records).map(|(stamp, _)| producer_of(stamp));
        let (mut batches, memory) = self.unpack(records, kind, partition, timeout).await?;

        // The coordinator was asked about the first one only. Nobody would end the transaction of another producer.
        let has_other_producer = |batch: &EncodedBatch| batch.producer().map(producer_of) != first_producer;
        if kind == Kind::Transaction && batches.iter().any(has_other_producer) {
            tracing::debug!(
                topic = partition.name.topic,
                "records of a transaction refused: they have several producers"
            );
            return Err(ResponseError::InvalidRecord.into());
        }

        if partition.settings.timestamp_type == TimestampType::Broker {
            let now_ms = self.clock.now_ms();
            batches = batches.into_iter().map(|batch| batch.with_append_time(now_ms)).collect();
        }
        Ok((batches, memory))
    }

    /// Appends batches, but gives up when the partition goes offline or is deleted, since the connection's later
    /// answers wait for this one. The records may be stored then, as after any timeout.
    async fn append_unless_deleted(
        &self,
        turn: Turn<'_>,
        partition: &WritablePartition<'_>,
        batches: Vec<EncodedBatch>,
        command: Command,
        timeout: Duration,
    ) -> Result<Stored, Failure> {
        let WritablePartition { name, meta, .. } = partition;
        let deadline = tiebeam_world::now() + timeout;
        let append = std::pin::pin!(self.append_in_turn(turn, partition, batches, command, timeout));
        let stored = tokio::select! {
            biased;
            stored = self.topics.unless_offline(meta, append) => stored.ok_or(ResponseError::RequestTimedOut)?,
            () = self.until_deleted(*name, meta) => return Err(ResponseError::UnknownTopicOrPartition.into()),
        };

        // A leader that stops for a deletion fails its appends at once, while the cache may still have the topic.
        let has_timed_out = stored.as_ref().is_err_and(|failure| failure.code == ResponseError::RequestTimedOut);
        if has_timed_out && Box::pin(self.is_deleted(name.topic, meta, deadline)).await {
            return Err(ResponseError::UnknownTopicOrPartition.into());
        }
        stored
    }

    /// Appends batches after those of the connection's earlier requests.
    ///
    /// On the leader, a single batch doesn't wait for their commit, so the disk has it when it is done with them.
    /// Another broker forwards it together with the batches that wait before and behind it.
    async fn append_in_turn(
        &self,
        turn: Turn<'_>,
        writable: &WritablePartition<'_>,
        batches: Vec<EncodedBatch>,
        command: Command,
        timeout: Duration,
    ) -> Result<Stored, Failure> {
        let partition = &writable.meta;
        let current = || match (command, batches.first()) {
            (Command::Produce(produce), Some(batch)) => {
                Command::Produce(self.after_failures(writable.name, produce, batch))
            }
            _ => command,
        };

        if let (Command::Produce(produce), [batch]) = (command, &batches[..])
            && !self.topics.is_led_here(partition)
            && self.topics.cluster_version(timeout).await.is_ok_and(|version| version >= ClusterVersion::V4)
        {
            let began = tiebeam_world::now();
            match Box::pin(self.forward_with_others(turn, writable, produce, batch.clone(), timeout)).await {
                Forwarded::Answered(reply) => return produce_result(reply, batch.append_time_ms()),
                // The leader can't deduplicate it. Only the producer may retry.
                Forwarded::Unknown if batch.producer().is_none() => {
                    tracing::debug!(
                        group = %partition.group,
                        "outcome of a forwarded batch is unknown, and it can't be repeated"
                    );
                    return Err(ResponseError::RequestTimedOut.into());
                }
                Forwarded::Unknown | Forwarded::NotAppended => turn.wait_for_outcome().await,
            }

            let command = current();
            let left = timeout.saturating_sub(tiebeam_world::now().since(began));
            return self.append_batches(partition, batches, command, left).await;
        }

        let in_term = turn.wait_for_append().await;
        let began = tiebeam_world::now();
        let left = || timeout.saturating_sub(tiebeam_world::now().since(began));
        if let (Command::Produce(produce), [batch]) = (current(), &batches[..]) {
            let lock = self.append_locks.of(partition.group);
            let mut is_appended = false;
            let local = async {
                let _shared = lock.read().await;
                let on_appended = |term| {
                    is_appended = true;
                    turn.set_appended(term);
                };
                self.topics.produce_locally(partition, (produce, &batches), in_term, on_appended).await
            };

            let reply = tiebeam_world::timeout(timeout, local).await.map_err(|_| ResponseError::RequestTimedOut)?;
            match reply {
                Some(reply) => return produce_result(reply, batch.append_time_ms()),
                // The next leader may have the batch, and can't deduplicate it. Only the producer may retry.
                None if is_appended && batch.producer().is_none() => {
                    tracing::debug!(
                        group = %partition.group,
                        "leadership was lost after an append that can't be repeated"
                    );
                    // Wait up to 5 s for that leader. A deleted topic gets none, and the caller notices that meanwhile.
                    drop(tiebeam_world::timeout(left(), Box::pin(self.topics.extent(partition))).await);
                    return Err(ResponseError::RequestTimedOut.into());
                }
                None => turn.withdraw(),
            }
        }

        turn.wait_for_outcome().await;
        let command = current();
        self.append_batches(partition, batches, command, left()).await
    }

    /// Returns `produce` with the sequences that the producer of `batch` may begin with, after its failures so far.
    fn after_failures(&self, target: TopicPartition<'_>, produce: Produce, batch: &EncodedBatch) -> Produce {
        match batch.producer() {
            Some(stamp) => Produce { first_sequence: self.failed_batches.first_sequence(target, stamp), ..produce },
            None => produce,
        }
    }

    /// Stages records until their transaction ends. They get their offsets, and the cluster's time, at the commit.
    async fn stage_records(
        &self,
        id: &str,
        partition: &WritablePartition<'_>,
        records: Bytes,
        timeout: Duration,
    ) -> Result<Stored, Failure> {
        self.check_not_halted(&partition.meta, &partition.settings).await?;
        let (batches, _memory) = self.unpack(records, Kind::Staged, partition, timeout).await?;
        let staged = self.stage_batches(id, partition.name, batches, timeout).await;
        staged.map(|()| Stored::default()).map_err(|code| match code {
            // Not all producers retry a batch after the code of a coordinator.
            ResponseError::CoordinatorNotAvailable => ResponseError::RequestTimedOut.into(),
            code => code.into(),
        })
    }

    /// Refuses records of a transaction for a partition that has halted. Their commit can't be refused any more.
    async fn check_not_halted(&self, partition: &PartitionMeta, settings: &TopicSettings) -> Result<(), Failure> {
        if settings.when_full != WhenFull::Halt {
            return Ok(());
        }
        let extent = self.topics.extent(partition).await.map_err(|_| ResponseError::RequestTimedOut)?;
        match Full::halt_reason(settings, extent.bytes) {
            Some(reason) => {
                Err(Failure { code: ResponseError::PolicyViolation, reason: Some(reason), rejected: Vec::new() })
            }
            None => Ok(()),
        }
    }

    /// Reads the batches that a producer sent, and checks them against the topic's settings. Returns them with the
    /// permit for their memory if they were compressed.
    async fn unpack(
        &self,
        records: Bytes,
        kind: Kind,
        partition: &WritablePartition<'_>,
        timeout: Duration,
    ) -> Result<(Vec<EncodedBatch>, Option<OwnedSemaphorePermit>), Failure> {
        let settings = &*partition.settings;
        let version = self.topics.cluster_version(timeout).await.map_err(|_| ResponseError::RequestTimedOut)?;
        let format = Format::new(kind, settings, version);
        let retention = settings.retention;
        let timestamps = TimestampLimits::of(settings, || self.clock.now_ms());

        let memory = if records::is_compressed(&records) {
            // The records exist twice for a moment: decompressed, and in their new batches.
            Some(self.unpack_memory.acquire(2 * UNCOMPRESSED_BYTES_MAX).await)
        } else {
            None
        };
        let is_quick = memory.is_none() && !format.compresses() && records.len() <= INLINE_BYTES_MAX;
        let validates = settings.validates();

        let read = move || {
            let batches = if version >= ClusterVersion::V3 {
                records::read_for_one_append(records, format)?
            } else {
                records::read_batches(records, format)?
            };
            check_keys(&batches, retention)?;
            check_timestamps(&batches, timestamps)?;

            let to_validate = if validates { batches.clone() } else { Vec::new() };
            let batches: Vec<EncodedBatch> = batches.into_iter().map(EncodedBatch::from).collect();
            if version < ClusterVersion::V3 || kind == Kind::Staged {
                let checked = batches.iter().try_for_each(EncodedBatch::check_plain_headers);
                checked.map_err(|reason| InvalidRecords { code: ResponseError::InvalidRecord, reason })?;
            }
            Ok::<_, Failure>((batches, to_validate, memory))
        };

        let (batches, to_validate, mut memory) = if is_quick {
            read()?
        } else {
            tiebeam_world::blocking(read).await.map_err(|_| ResponseError::UnknownServerError)??
        };

        if validates {
            Box::pin(check_schemas(to_validate, &self.topics.schemas(), partition.name.topic, settings)).await?;
        }
        if let Some(memory) = &mut memory {
            shrink(memory, size(&batches));
        }
        Ok((batches, memory))
    }

    /// Appends batches in order, and returns the offset of the first record if all others follow it directly.
    ///
    /// Returns no offset if the partition stored a batch before and has forgotten its offset, or if the batches took
    /// several commands and a record that didn't come through this broker got in between.
    pub(crate) async fn append_batches(
        &self,
        partition: &PartitionMeta,
        batches: Vec<EncodedBatch>,
        command: Command,
        timeout: Duration,
    ) -> Result<Stored, Failure> {
        let lock = self.append_locks.of(partition.group);
        let count_appendable = async |batches: &[EncodedBatch]| {
            self.topics.count_appendable(batches, timeout).await.map_err(|_| ResponseError::RequestTimedOut)
        };
        let is_single = count_appendable(&batches).await? == batches.len();
        let guards =
            async { if is_single { (Some(lock.read().await), None) } else { (None, Some(lock.write().await)) } };
        let _guards = tiebeam_world::timeout(timeout, guards).await.map_err(|_| ResponseError::RequestTimedOut)?;

        let mut appended = Vec::new();
        let mut rest = &batches[..];
        let mut count_max = usize::MAX;
        let mut append_time_ms = batches.first().and_then(EncodedBatch::append_time_ms);
        let mut start = None;
        while !rest.is_empty() {
            let (first, others) = rest.split_at(count_appendable(rest).await?.clamp(1, count_max));
            match self.append_at_once(partition, first, command, timeout).await {
                // An attempt before the cluster's upgrade may have stored some of them.
                Err(failure) if failure.code == ResponseError::OutOfOrderSequenceNumber && first.len() > 1 => {
                    tracing::debug!(group = %partition.group, "batches are out of order, appending them one by one");
                    count_max = 1;
                }
                stored => {
                    let stored = stored?;
                    append_time_ms = append_time_ms.and(stored.append_time_ms);
                    appended.push((stored.base_offset, first.iter().map(EncodedBatch::records_count).sum()));
                    rest = others;
                    start = stored.start;
                }
            }
        }

        Ok(Stored { base_offset: first_if_consecutive(&appended), append_time_ms, start })
    }

    async fn append_at_once(
        &self,
        partition: &PartitionMeta,
        batches: &[EncodedBatch],
        command: Command,
        timeout: Duration,
    ) -> Result<Stored, Failure> {
        let append_time_ms = batches.first().and_then(EncodedBatch::append_time_ms);
        if let Command::Produce(produce) = command {
            let reply = self.topics.produce(partition, produce, batches, timeout).await.map_err(no_answer)?;
            return produce_result(reply, append_time_ms);
        }
        let Some(client) = batches.first().and_then(EncodedBatch::producer) else {
            let reply = self.topics.append_all(partition, batches, timeout).await.map_err(no_answer)?;
            return append_result(reply, append_time_ms);
        };

        let mut has_reopened = false;
        loop {
            let ProducerStamp { id, epoch, .. } =
                self.producers.translate(&self.topics, partition, client, timeout).await?;
            let stamp = |batch: &EncodedBatch| {
                batch.clone().with_producer(batch.producer().map(|stamp| ProducerStamp { id, epoch, ..stamp }))
            };
            let stamped: Vec<EncodedBatch> = batches.iter().map(stamp).collect();

            let reply = match command {
                Command::AppendCommitted => self.topics.append_committed(partition, &stamped, timeout).await,
                _ => self.topics.append_all(partition, &stamped, timeout).await,
            };
            match reply.map_err(no_answer)? {
                // The partition may have forgotten an idle producer when it reached its limit.
                AppendReply::Fenced { .. } if !has_reopened => {
                    tracing::debug!(
                        group = %partition.group,
                        producer = client.id,
                        "producer is fenced, opening it again"
                    );
                    has_reopened = true;
                    self.producers.forget(partition, client);
                }
                reply => return append_result(reply, append_time_ms),
            }
        }
    }
}

fn size(batches: &[EncodedBatch]) -> usize {
    batches.iter().map(|batch| batch.bytes().len()).sum()
}

/// Returns the first offset of batches with these offsets and record counts, if each begins where the one before ends.
fn first_if_consecutive(appended: &[(Option<Offset>, u32)]) -> Option<Offset> {
    let first = appended.first()?.0?;
    let follow = |next: Offset, (base, records): &(Option<Offset>, u32)| {
        (*base == Some(next)).then(|| next.advance(u64::from(*records)))
    };
    appended.iter().try_fold(first, follow).map(|_| first)
}

/// Assigns an id to an idempotent producer.
pub(crate) fn init_producer(request: &InitProducerIdRequest) -> InitProducerIdResponse {
    let answer = InitProducerIdResponse::default();
    // Producers that lost track of their sequences ask for the next epoch.
    let (id, epoch) = match (request.producer_id.0, request.producer_epoch.checked_add(1)) {
        (id, Some(epoch)) if id >= 0 && epoch > 0 => (id, epoch),
        // Random, so that nodes need not agree on the next one.
        _ => ((tiebeam_world::random() >> 1).cast_signed(), 0),
    };
    answer.with_producer_id(ProducerId(id)).with_producer_epoch(epoch)
}

fn produce_result(reply: ProduceReply, append_time_ms: Option<i64>) -> Result<Stored, Failure> {
    match reply {
        ProduceReply::WrongTransaction => Err(ResponseError::InvalidTxnState.into()),
        ProduceReply::Append { reply: AppendReply::OutOfOrder { .. }, .. } => {
            Err(ResponseError::OutOfOrderSequenceNumber.into())
        }
        ProduceReply::Append { reply, start } => {
            append_result(reply, append_time_ms).map(|stored| Stored { start: Some(start), ..stored })
        }
    }
}

fn append_result(reply: AppendReply, append_time_ms: Option<i64>) -> Result<Stored, Failure> {
    match reply {
        AppendReply::Appended { base_offset } => {
            Ok(Stored { base_offset: Some(base_offset), append_time_ms, start: None })
        }
        AppendReply::Duplicate { base_offset } => Ok(Stored { base_offset, ..Stored::default() }),
        // The partition has forgotten the producer, since its records were deleted or it was idle for long. It may
        // start again.
        AppendReply::OutOfOrder { expected: 0 } => Err(ResponseError::UnknownProducerId.into()),
        AppendReply::OutOfOrder { .. } => Err(ResponseError::OutOfOrderSequenceNumber.into()),
        AppendReply::Fenced { .. } => Err(ResponseError::InvalidProducerEpoch.into()),
        AppendReply::Invalid { reason } if let Some(full) = Full::of(&reason) => {
            // Producers retry after a storage error. A topic's own limit is a decision that no retry changes.
            let code =
                if full == Full::Storage { ResponseError::KafkaStorageError } else { ResponseError::PolicyViolation };
            Err(Failure { code, reason: Some(reason), rejected: Vec::new() })
        }
        AppendReply::Invalid { reason } => {
            Err(Failure { code: ResponseError::InvalidRecord, reason: Some(reason), rejected: Vec::new() })
        }
    }
}

/// Returns the failure for a partition that hasn't answered. Producers retry after its code.
fn no_answer(reason: impl Display) -> Failure {
    tracing::debug!(%reason, "partition doesn't answer a Kafka client");
    ResponseError::RequestTimedOut.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fails if a producer that counts on from the first offset would arrive at the record of another one.
    #[test]
    fn offset_is_reported_only_for_consecutive_batches() {
        let at = Offset::new;
        assert_eq!(first_if_consecutive(&[(at(5), 2), (at(7), 3), (at(10), 1)]), at(5));
        assert_eq!(first_if_consecutive(&[(at(5), 2), (at(7), 3), (at(11), 1)]), None);
        assert_eq!(first_if_consecutive(&[(at(5), 2), (None, 3)]), None);
    }
}
