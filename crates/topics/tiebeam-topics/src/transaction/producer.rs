//! Transactions for programs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use tiebeam_resilience::Backoff;
use tiebeam_wire::GroupId;

use super::coordinator::{Coordinator, PendingOffset};
use super::entry::{Member, ProducerEpoch};
use super::error::TransactionError;
use crate::batch::{
    BATCH_RECORDS_MAX, BatchBuilder, EncodedBatch, Outcome, ProducerStamp, Record, RecordBatch, SEQUENCE_MODULUS,
};
use crate::catalog::TopicEntry;
use crate::client::check_publishable;
use crate::partition::{AppendReply, Full, Produce, ProduceReply};
use crate::settings::{TimestampType, TopicSettings};
use crate::{Cursor, Offset, Position, PublishError, TimestampLimits, Topics, partition_of};

/// How long a step is repeated while the keys or a partition don't answer. Longer than a failover takes.
const RETRY_TIME: Duration = Duration::from_secs(20);

const PAUSE: Backoff = Backoff { first: Duration::from_millis(20), max: Duration::from_secs(1) };

/// Publishes records and commits offsets in transactions, one after the other. See [`Topics::transactional_producer`].
#[derive(Debug)]
pub struct TransactionalProducer {
    coordinator: Coordinator,
    id: String,
    timeout: Duration,
    producer: ProducerEpoch,
    /// The next sequence in each partition that it has written to in this epoch.
    sequences: BTreeMap<GroupId, i32>,
    /// Whether the last transaction is known to have ended, with all its batches acknowledged.
    is_clean: bool,
}

/// An open transaction. If it is dropped, the producer's next one aborts it, or else its timeout does.
#[derive(Debug)]
#[must_use = "readers of its partitions wait until it is committed or aborted"]
pub struct Transaction<'a> {
    producer: &'a mut TransactionalProducer,
    /// Its number, once the coordinator knows it.
    number: Option<u64>,
    partitions: BTreeSet<GroupId>,
    is_begun: bool,
    /// Set during each step, so that one which fails or is dropped prevents the commit.
    has_failed: bool,
}

impl Topics {
    /// Opens the producer of a transactional id, which has 1 to 255 bytes. An earlier producer with this id, also a
    /// Kafka client, is fenced, and its open transaction is aborted.
    ///
    /// A transaction that lasts longer than `timeout`, at most [`TIMEOUT_MAX`](super::TIMEOUT_MAX), is aborted, and its
    /// producer is fenced. Readers get no record of a partition behind the first one of an open transaction.
    ///
    /// # Errors
    /// [`TransactionError`].
    pub fn transactional_producer<'a>(
        &'a self,
        id: &'a str,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<TransactionalProducer, TransactionError>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            let coordinator = self.transaction_coordinator(None);
            let producer = retry(|| coordinator.begin_epoch(id, timeout, None)).await?;
            let id = id.to_owned();
            let sequences = BTreeMap::new();
            Ok(TransactionalProducer { coordinator, id, timeout, producer, sequences, is_clean: true })
        })
    }
}

impl TransactionalProducer {
    /// Begins a transaction. Aborts the previous one if that was dropped or has failed.
    ///
    /// # Errors
    /// [`TransactionError`].
    pub async fn begin(&mut self) -> Result<Transaction<'_>, TransactionError> {
        tiebeam_world::consume_budget().await;
        self.settle().await?;
        Ok(Transaction {
            producer: self,
            number: None,
            partitions: BTreeSet::new(),
            is_begun: false,
            has_failed: false,
        })
    }

    /// Returns where `group` continues to read `topic`, for all its partitions: at the committed offset, or else at the
    /// beginning. The previous transaction ends first, so this also tells the outcome of a commit that got no answer.
    ///
    /// # Errors
    /// [`TransactionError`]; [`TransactionError::Busy`] while another transaction has an offset of the group.
    pub fn committed<'a>(
        &'a mut self,
        group: &'a str,
        topic: &'a str,
    ) -> BoxFuture<'a, Result<Cursor, TransactionError>> {
        Box::pin(async move {
            self.settle().await?;
            let topics = &self.coordinator.topics;
            let mut cursor = Cursor::default();
            for (number, partition) in (0..).zip(&topics.find_latest(topic).await?.partitions) {
                let stable = || async {
                    if topics.has_pending_offset(partition, group).await.map_err(TransactionError::Unavailable)? {
                        return Err(TransactionError::Busy(format!("it has an offset of {group} in {topic}")));
                    }
                    topics.committed_offset(partition, group).await.map_err(TransactionError::Unavailable)
                };
                cursor.0.insert(number, retry(stable).await?.unwrap_or_default());
            }
            Ok(cursor)
        })
    }

    /// Leaves an unfinished transaction by a new epoch, which also refuses its batches that are still on their way.
    fn settle(&mut self) -> BoxFuture<'_, Result<(), TransactionError>> {
        Box::pin(async move {
            if !self.is_clean {
                let next = retry(|| self.coordinator.begin_epoch(&self.id, self.timeout, Some(self.producer))).await?;
                self.producer = next;
                self.sequences = BTreeMap::new();
                self.is_clean = true;
            }
            Ok(())
        })
    }

    /// Appends records to one partition. Returns their offsets, and the next sequence.
    async fn append(
        &self,
        member: &Member,
        transaction: u64,
        records: Vec<Record>,
        settings: &TopicSettings,
    ) -> Result<(Vec<Offset>, i32), TransactionError> {
        let mut sequence = self.sequences.get(&member.meta.group).copied().unwrap_or(0);
        let mut offsets = Vec::with_capacity(records.len());
        let mut records = records.iter().peekable();
        loop {
            // Each record fits into an empty batch, since it was checked.
            let mut builder = BatchBuilder::large(settings.batch_bytes_max, BATCH_RECORDS_MAX);
            while records.next_if(|record| builder.push(record).is_ok()).is_some() {}
            let stamp = ProducerStamp { id: self.producer.id, epoch: self.producer.epoch, base_sequence: sequence };
            let Some(batch) = builder.build(Some(stamp)) else { return Ok((offsets, sequence)) };
            let count = u64::from(batch.records_count());
            let command = Produce { transaction, ..Produce::default() }.encode(&[self.encode(batch, settings).await?]);
            let base = stored_at(member, retry(|| self.coordinator.propose(member, command.clone())).await?)?;
            offsets.extend((0..count).map(|number| base.advance(number)));
            sequence = ((u64::from(sequence.unsigned_abs()) + count) % SEQUENCE_MODULUS) as i32;
        }
    }

    /// Gives a batch the codec and the time of its topic.
    async fn encode(&self, batch: RecordBatch, settings: &TopicSettings) -> Result<EncodedBatch, TransactionError> {
        let batch = batch.in_transaction();
        let bytes_max = settings.batch_bytes_max;
        let batch = match settings.compression {
            Some(codec) => tiebeam_world::blocking(move || batch.with_compression(codec, bytes_max).unwrap_or(batch))
                .await
                .map_err(|error| TransactionError::Unavailable(error.to_string()))?,
            None => batch,
        };
        Ok(if settings.timestamp_type == TimestampType::Broker {
            EncodedBatch::from(batch).with_append_time(self.coordinator.now_ms())
        } else {
            batch.into()
        })
    }
}

impl Transaction<'_> {
    /// Publishes a record as [`Topics::publish`] does, and returns its position. Readers get it after the commit.
    ///
    /// # Errors
    /// [`TransactionError`]. The transaction can't be committed then, nor if this future is dropped.
    pub async fn publish(
        &mut self,
        topic: &str,
        record: impl Into<Record> + Send,
    ) -> Result<Position, TransactionError> {
        let mut positions = self.publish_all(topic, vec![(None, record.into())]).await?;
        Ok(positions.pop().expect("each record has a position"))
    }

    /// Publishes records in order, each to the given partition or to that of its key; returns their positions, in the
    /// same order.
    ///
    /// # Errors
    /// As [`Transaction::publish`].
    pub fn publish_all<'a>(
        &'a mut self,
        topic: &'a str,
        records: Vec<(Option<u32>, Record)>,
    ) -> BoxFuture<'a, Result<Vec<Position>, TransactionError>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            self.begin_step()?;

            let entry = self.producer.coordinator.topics.entry(topic).await?;
            self.producer.coordinator.topics.check_schemas(&entry, &records).await?;
            let now_ms = self.producer.coordinator.topics.timestamp_ms().await?;
            let (order, by_partition) = distribute(&entry, records, now_ms)?;

            let members: Vec<Member> =
                by_partition.keys().map(|partition| member(&entry, *partition, true)).collect::<Result<_, _>>()?;
            let number = self.add_partitions(&members).await?;

            let mut appends = Vec::with_capacity(members.len());
            for (member, records) in members.iter().zip(by_partition.into_values()) {
                appends.push(self.producer.append(member, number, records, &entry.settings));
            }

            let mut offsets = BTreeMap::new();
            for (member, appended) in members.iter().zip(join_all(appends).await) {
                let (stored, sequence) = appended?;
                self.producer.sequences.insert(member.meta.group, sequence);
                offsets.insert(member.partition, stored.into_iter());
            }

            self.has_failed = false;
            let position = |partition| Some(Position { partition, offset: offsets.get_mut(&partition)?.next()? });
            Ok(order.into_iter().filter_map(position).collect())
        })
    }

    /// Lets the commit move `group` to `cursor` in `topic`, usually to the [`next`](crate::Page::next) of the page
    /// whose results this transaction has. The group must have no members, which would commit offsets of their own.
    ///
    /// # Errors
    /// As [`Transaction::publish`].
    pub fn commit_offsets<'a>(
        &'a mut self,
        group: &'a str,
        topic: &'a str,
        cursor: &'a Cursor,
    ) -> BoxFuture<'a, Result<(), TransactionError>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            self.begin_step()?;
            let TransactionalProducer { coordinator, id, producer, is_clean, .. } = &mut *self.producer;
            coordinator.topics.check_may_commit(group)?;

            let entry = coordinator.topics.entry(topic).await?;
            let mut offsets = Vec::with_capacity(cursor.0.len());
            for (partition, offset) in &cursor.0 {
                offsets.push(PendingOffset {
                    leader_epoch: None,
                    member: member(&entry, *partition, false)?,
                    offset: *offset,
                    metadata: None,
                });
            }

            self.is_begun = true;
            *is_clean = false;
            retry(|| coordinator.add_group(id, *producer, group)).await?;
            retry(|| async {
                coordinator.add_offsets(id, *producer, group, &offsets).await?.into_iter().collect::<Result<(), _>>()
            })
            .await?;

            self.has_failed = false;
            Ok(())
        })
    }

    /// Makes the records visible and commits the offsets. When this succeeds, the decision is durable, and each
    /// partition that answers has it.
    ///
    /// # Errors
    /// [`TransactionError::may_have_been_done`] says whether the transaction may be committed nevertheless.
    pub async fn commit(self) -> Result<(), TransactionError> {
        if !self.has_failed {
            return self.end(Outcome::Commit).await;
        }
        // If this fails, the next transaction or the timeout aborts it.
        drop(self.producer.settle().await);
        Err(TransactionError::Failed)
    }

    /// Discards the records and offsets.
    ///
    /// # Errors
    /// [`TransactionError`]. The transaction is aborted later then.
    pub async fn abort(self) -> Result<(), TransactionError> {
        if self.has_failed { self.producer.settle().await } else { self.end(Outcome::Abort).await }
    }

    async fn end(self, outcome: Outcome) -> Result<(), TransactionError> {
        let TransactionalProducer { coordinator, id, producer, is_clean, .. } = self.producer;
        if self.is_begun {
            Box::pin(retry(|| coordinator.end(id, *producer, outcome))).await?;
        }
        *is_clean = true;
        Ok(())
    }

    const fn begin_step(&mut self) -> Result<(), TransactionError> {
        if std::mem::replace(&mut self.has_failed, true) { Err(TransactionError::Failed) } else { Ok(()) }
    }

    /// Tells the coordinator of the partitions that are new. Returns the transaction's number.
    async fn add_partitions(&mut self, members: &[Member]) -> Result<u64, TransactionError> {
        if let Some(number) =
            self.number.filter(|_| members.iter().all(|member| self.partitions.contains(&member.meta.group)))
        {
            return Ok(number);
        }
        let TransactionalProducer { coordinator, id, producer, is_clean, .. } = &mut *self.producer;
        self.is_begun = true;
        *is_clean = false;
        let number = retry(|| coordinator.add_partitions(id, *producer, members)).await?;
        self.partitions.extend(members.iter().map(|member| member.meta.group));
        Ok(*self.number.insert(number))
    }
}

/// The partition of each record, and the records of each partition.
type Distribution = (Vec<u32>, BTreeMap<u32, Vec<Record>>);

/// Checks records against the limits of their topic, and chooses their partitions.
fn distribute(
    topic: &TopicEntry,
    records: Vec<(Option<u32>, Record)>,
    now_ms: i64,
) -> Result<Distribution, PublishError> {
    crate::internal::check_writable(&topic.meta.name).map_err(|error| PublishError::Topic(error.into()))?;
    let count = topic.meta.partitions.len() as u32;
    let timestamps = TimestampLimits::of(&topic.settings, || now_ms);
    let any = tiebeam_world::random() as u32 % count.max(1);
    let (mut order, mut by_partition) = Distribution::default();
    for (number, (named, mut record)) in records.into_iter().enumerate() {
        if record.timestamp_ms <= 0 {
            record.timestamp_ms = now_ms;
        }
        check_publishable(topic, number, named, &record, timestamps)?;
        let partition = named.or_else(|| record.key.as_ref().map(|key| partition_of(key, count))).unwrap_or(any);
        order.push(partition);
        by_partition.entry(partition).or_default().push(record);
    }
    Ok((order, by_partition))
}

fn member(entry: &TopicEntry, partition: u32, has_records: bool) -> Result<Member, PublishError> {
    let topic = entry.meta.name.clone();
    let partitions = &entry.meta.partitions;
    match partitions.get(partition as usize) {
        Some(meta) => Ok(Member { topic, partition, meta: meta.clone(), has_records }),
        None => Err(PublishError::Partition { topic, partition, partitions: partitions.len() }),
    }
}

/// Returns the offset of a batch's first record.
fn stored_at(member: &Member, reply: ProduceReply) -> Result<Offset, TransactionError> {
    let ProduceReply::Append { reply, .. } = reply else { return Err(TransactionError::Fenced) };
    let topic = member.topic.clone();
    let partition = member.partition;
    match reply {
        AppendReply::Appended { base_offset } | AppendReply::Duplicate { base_offset: Some(base_offset) } => {
            Ok(base_offset)
        }
        AppendReply::Fenced { .. } => Err(TransactionError::Fenced),
        AppendReply::Invalid { reason } if Full::of(&reason).is_some() => {
            Err(PublishError::Full { topic, partition, reason }.into())
        }
        AppendReply::Invalid { reason } => Err(TransactionError::Invalid(reason)),
        other => Err(TransactionError::Unavailable(format!("partition {partition} of {topic} answered {other:?}"))),
    }
}

/// Repeats `step` while the cluster can't do it now.
async fn retry<T, F>(step: impl Fn() -> F) -> Result<T, TransactionError>
where
    F: Future<Output = Result<T, TransactionError>>,
{
    let began = tiebeam_world::now();
    let mut attempt = 0;
    loop {
        match step().await {
            Err(error) if error.is_retryable() && tiebeam_world::now().since(began) < RETRY_TIME => {
                tracing::debug!(attempt, %error, "step of a transaction failed, retrying");
            }
            result => return result,
        }
        tiebeam_world::sleep(PAUSE.delay(attempt, tiebeam_world::random())).await;
        attempt += 1;
    }
}
