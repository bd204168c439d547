//! A partition as a state machine: the index of its batches, its producers, and the offsets of its consumers.
//!
//! The records themselves are in the commands that appended them, until each replica moves them from its log to its
//! [segments](crate::segments). The state is small: an index of the batches, a table of producers with which
//! repetitions are recognised, and each consumer's offset with its state.
//!
//! The path of a published record begins at `try_apply`, which decodes a committed command. `append` then checks the
//! producer's sequence, and `keep` assigns the offsets.
//!
//! # Contract
//!
//! | command | answer |
//! |---|---|
//! | open a producer | its id, a new epoch that fences the ones before, and how many of its records are there |
//! | append, sequence as expected | appended at an offset |
//! | append, seen before | duplicate, with the offset if it is one of the last 5 |
//! | append, ahead of what is expected | out of order; nothing is kept |
//! | append, older epoch | fenced; nothing is kept |
//! | append of several batches | as for one batch with all their records |
//! | produce | an append by Kafka's rules for epochs and sequences, perhaps in a transaction |
//! | marker | it is appended, and its transaction ends: pending offsets are committed, or the range is noted as aborted |
//! | commit of a consumer that read from its offset | its offset and its state change together |
//! | commit of a consumer that read from elsewhere | conflict, with the offset; nothing changes |
//! | commit with done records | as a commit, and the records are noted as finished though an earlier one is open |
//! | idle commit of a consumer that has read all records | it is marked as idle, and its state changes |
//! | trim | records before an offset are deleted, in whole chunks of the index |
//! | arrival | records before an offset age from the given time at the latest |
//! | use segments | from now on a snapshot covers the records, and each replica has them in its segments |
//! | delete records | no record before an offset is served any longer |
//! | delete and note losses | the same, and each reader's unfinished records among them are noted; see [`crate::loss`] |
//! | advance the compaction point | aborted transactions before it are forgotten, and tombstones before it may go |
//! | restore batches | they are kept at the offsets in their headers, if those follow the end |
//! | restore progress | consumers and producers are added, unless they are known |
//! | change a queue | its jobs are leased, settled or skipped; see [`crate::queue`] |
//!
//! Every command may come twice; the second time changes nothing.
//!
//! # Invariants
//!
//! - Offsets have no gaps, and an offset never gets another record. Records are deleted oldest first.
//! - A producer's records are kept in order of sequence, each once, across all of its epochs.
//! - A consumer's offset only grows, and its state is the one that was committed with it.
#![doc = include_str!("partition.md")]

mod aborted;
mod admission;
mod backup;
mod command;
mod compaction_point;
mod consumers;
mod done_records;
mod epochs;
mod error;
mod full;
mod index;
mod local;
mod losses;
mod name;
mod produce;
mod producer_states;
mod producers;
mod queues;
mod sequence;
mod snapshot;
mod tail;
mod transactions;
mod transfer;

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use tiebeam_log::{
    CommandSequence, ExternalData, Founding, GroupConfig, NeededLog, RestoreError, Snapshots, StateMachine,
    UnknownCommand,
};
use tiebeam_wire::ClusterVersion;
use tiebeam_world::{ClusterClock, lock};

pub use self::aborted::AbortedRange;
use self::aborted::AbortedRanges;
pub use self::command::{
    APPEND_BYTES_MAX, AppendReply, Arrival, Command, CommitReply, Counters, Extent, OpenReply, Opened, Query,
    QueryReply, Status, TrimReply, USE_SEGMENTS, append,
};
pub(crate) use self::command::{
    IdleCommit, RESTORE_BATCHES, append_all, append_checked, append_committed, count_appendable, decode_reply,
    is_append, only_batch,
};
#[doc(hidden)]
pub use self::compaction_point::advance_compaction_point;
use self::consumers::Consumers;
pub(crate) use self::consumers::SetOffset;
pub use self::consumers::{CONSUMERS_MAX, ConsumerState, STATE_BYTES_MAX, STATEFUL_CONSUMERS_MAX};
pub(crate) use self::done_records::{CommitDone, DONE_RANGES_MAX, DoneQuery};
use self::epochs::CommittedEpochs;
pub use self::epochs::LeaderEpochs;
use self::error::InvalidAppend;
pub use self::full::{Full, Room};
use self::index::Index;
pub use self::index::{BatchLocation, Retention};
pub(crate) use self::local::{Local, Source};
use self::losses::Ledger;
pub(crate) use self::losses::{LossCommand, LossQuery, Positions};
pub use self::name::NAME_BYTES_MAX;
pub use self::produce::{FirstSequence, Isolation, Produce, ProduceReply, ProducerStatus, Watermarks};
pub(crate) use self::produce::{OffsetCommand, OffsetRefusal, ProducerQuery, TransactionId};
use self::producer_states::ProducerStates;
use self::producers::Producers;
pub use self::producers::{PRODUCERS_MAX, RECENT_BATCHES, TEMPORARY_PREFIX};
#[doc(hidden)]
pub use self::producers::{RenumberProducers, name_of_kafka_producer};
use self::queues::Queues;
pub(crate) use self::queues::{
    Change, Definition, ERROR_BYTES_MAX, Lease, QueueCommand, QueueQuery, QueueReply, Settlement, Summaries, Taken,
    redrive_name,
};
pub use self::queues::{DELIVERIES_MAX_DEFAULT, JOBS_MAX, JobCounts, LEASE_MS_DEFAULT, OPEN_JOBS_MAX, QUEUES_MAX};
#[doc(hidden)]
pub use self::queues::{QueueState, Summary as QueueSummary, redriven_queue};
pub(crate) use self::tail::Tail;
pub use self::tail::Unmoved;
#[doc(hidden)]
pub use self::transfer::Contents;
pub(crate) use self::transfer::{ExportQuery, RestoreProgress};
use crate::Offset;
use crate::batch::EncodedBatch;
use crate::loss::Reader;

/// The former name of [`BatchLocation`].
#[deprecated = "renamed to `BatchLocation`"]
pub type Place = BatchLocation;

/// The state of one partition: a function of its log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Partition {
    /// The size and the time of the records, in chunks. It also knows the next offset.
    index: Index,
    /// The producers that were opened here by name, with their sequences.
    producers: Producers,
    /// The producers whose ids are the same in all partitions, as Kafka's are, with their open transactions.
    producer_states: ProducerStates,
    /// The offsets of aborted transactions, whose records readers must not see.
    aborted: AbortedRanges,
    /// Which leader appended which records.
    epochs: LeaderEpochs,
    /// The offset and the state of each consumer.
    consumers: Consumers,
    /// The leader epochs that consumers have committed together with their offsets.
    committed_epochs: CommittedEpochs,
    /// The progress and the unfinished jobs of each queue.
    queues: Queues,
    /// The records that were deleted before a reader had finished them.
    losses: Ledger,
    counters: Counters,
    /// Records before this one were deleted, though some of them may still be in the log.
    deleted_before: Offset,
    /// Before this offset, aborted transactions are forgotten and tombstones may be deleted.
    compaction_point: Offset,
    /// This replica's settings and segments. It is the only field that differs between replicas.
    local: Local,
}

impl Partition {
    /// Returns the configuration of a partition's Raft group. Until the partition uses segments, its log holds the
    /// records, and a snapshot covers only what [`Command::Trim`] has deleted.
    #[must_use]
    pub fn group_config() -> GroupConfig {
        GroupConfig {
            snapshots: Snapshots::Every(200_000),
            snapshot_log_bytes: 16 * 1024 * 1024,
            founding: Founding::Majority,
            ..GroupConfig::default()
        }
    }

    /// The offset of the first record that is kept; the end if there is none.
    #[must_use]
    pub fn start(&self) -> Offset {
        self.index.start().max(self.deleted_before)
    }

    /// Returns the offset before which all records exceed `retention` at `now_ms`, milliseconds since 1970; `None` if
    /// they all stay. May read the indexes of two segments.
    #[must_use]
    pub fn expired(&self, retention: Retention, now_ms: i64) -> Option<Offset> {
        // The index has the sizes before compaction, so the limit is raised by the bytes that compaction has freed.
        let max_bytes = retention.max_bytes.filter(|max| self.index.bytes() > *max);
        let max_bytes = max_bytes.map(|max| max.saturating_add(self.freed_bytes()));
        self.index.expired(Retention { max_bytes, ..retention }, now_ms)
    }

    /// As [`Partition::expired`] for a size limit alone, but estimates from the partition's index, which is in memory.
    #[must_use]
    #[doc(hidden)]
    pub fn estimate_excess(&self, max_bytes: u64) -> Option<Offset> {
        let excess = self.index.expired(Retention { max_bytes: Some(max_bytes), ..Retention::default() }, 0);
        excess.filter(|_| self.stored_bytes() > max_bytes)
    }

    /// Returns the bytes that the index counts although this replica lacks them, above all because the topic is or was
    /// compacted.
    fn freed_bytes(&self) -> u64 {
        let Some((segments, moved, unmoved)) = self.segments_and_unmoved_bytes() else { return 0 };
        self.index.bytes().saturating_sub(segments.bytes_within(moved) + unmoved)
    }

    /// Returns whether records have timestamps far beyond `now_ms`. They would keep all later records from expiring,
    /// until an [`Arrival`] covers them.
    #[must_use]
    pub fn lacks_arrival(&self, now_ms: i64) -> bool {
        self.index.lacks_arrival(now_ms)
    }

    /// Returns the range of records, and the offset of each consumer.
    #[must_use]
    pub fn extent(&self) -> Extent {
        Extent { start: self.start(), end: self.end(), bytes: self.stored_bytes(), consumers: self.consumers.offsets() }
    }

    /// The offset that the next record will get.
    #[must_use]
    pub const fn end(&self) -> Offset {
        self.index.end()
    }

    /// The offset of the last batch's first record; the end if there is no batch.
    #[must_use]
    pub fn last_batch(&self) -> Offset {
        self.index.last_batch()
    }

    /// The former name of [`Self::locations`].
    #[deprecated = "renamed to `locations`"]
    #[must_use]
    pub fn places(&self, from: Offset, batches_max: usize) -> Vec<BatchLocation> {
        self.locations(from, batches_max)
    }

    /// How many records of this producer were ever appended, over all its epochs; 0 if nobody opened it.
    #[must_use]
    pub fn appended_by(&self, producer: &str) -> u64 {
        self.producers.appended(producer)
    }

    /// Returns the offset and the state of `consumer`; `None` before its first commit.
    #[must_use]
    pub fn consumer(&self, consumer: &str) -> Option<&ConsumerState> {
        self.consumers.find(consumer)
    }

    /// Describes the queues at `now_ms`, in the order of their names.
    #[must_use]
    #[doc(hidden)]
    pub fn queues(&self, now_ms: i64) -> Vec<(String, QueueSummary)> {
        self.queues.summaries(None, now_ms, &self.stable_offsets())
    }

    /// Returns the names of the queues, in order.
    #[must_use]
    #[doc(hidden)]
    pub fn queue_names(&self) -> Vec<String> {
        self.queues.0.keys().cloned().collect()
    }

    /// Returns the time from which `queue` has work here, unless another command comes first.
    pub(crate) fn queue_ready_at_ms(&self, queue: &str) -> Option<i64> {
        self.queues.ready_at_ms(queue, &self.stable_offsets())
    }

    /// Returns about how many jobs of `queue` takes would get at `now_ms`; `None` if the partition lacks the queue.
    pub(crate) fn queue_ready_jobs(&self, queue: &str, now_ms: i64) -> Option<u64> {
        self.queues.ready_jobs(queue, now_ms, &self.stable_offsets())
    }

    /// Returns the offsets that consumers and queues may read.
    fn stable_offsets(&self) -> Range<Offset> {
        self.start()..self.stable_end()
    }

    /// Returns which leader appended which records.
    pub(crate) const fn leader_epochs(&self) -> &LeaderEpochs {
        &self.epochs
    }

    /// Returns the counters since the partition was created.
    #[must_use]
    pub const fn counters(&self) -> Counters {
        self.counters
    }

    /// Returns the status of the partition for administrators.
    #[must_use]
    pub fn status(&self) -> Status {
        Status {
            end: self.end(),
            counters: self.counters,
            producers: self.producers.count() + self.producer_states.by_id.len() as u32,
            consumers: self.consumers.offsets(),
        }
    }

    /// Panics if the parts contradict each other. Scans the whole state, so it is meant for tests.
    pub fn check(&self) {
        let records = self.index.check();
        assert_eq!(records, self.counters.records, "index holds {records} records, {:?}", self.counters);
        self.producers.check(self.end());
        self.consumers.check(self.end());
        self.queues.check(self.end());
    }

    /// Applies the append at the Raft index `index`, and returns the encoded reply. A command whose batches can't be
    /// decoded is refused, and counts as such.
    fn apply_append(&mut self, index: u64, batches: Result<Vec<EncodedBatch>, InvalidAppend>) -> Bytes {
        let reply = match batches {
            Ok(batches) => self.append(index, &batches),
            Err(error) => AppendReply::Invalid { reason: error.to_string() },
        };
        self.count_reply(&reply);
        command::encode(&reply)
    }

    /// Appends the batches of one entry, unless their producer is fenced or has sent them before. The index and the
    /// producer know them as one batch.
    fn append(&mut self, index: u64, batches: &[EncodedBatch]) -> AppendReply {
        let offsets = batches.iter().map(EncodedBatch::offsets_count).try_fold(0, u32::checked_add);
        let is_appendable = !batches.is_empty() && count_appendable(batches) == batches.len();
        let Some(offsets) = offsets.filter(|_| is_appendable) else {
            let reason = InvalidAppend::NotConsecutive { bytes_max: APPEND_BYTES_MAX }.to_string();
            return AppendReply::Invalid { reason };
        };

        let base_offset = self.end();
        if Offset::new(base_offset.get() + u64::from(offsets)).is_none() {
            return AppendReply::Invalid { reason: format!("partition is full at offset {base_offset}") };
        }

        // The producer's sequence reveals a repeated batch. That gets the offset from its first arrival as its reply.
        if let Some(stamp) = batches[0].producer()
            && let Err(reply) = self.producers.append(stamp, offsets, base_offset)
        {
            return reply;
        }

        self.keep(index, batches, offsets)
    }

    /// Gives the batches of one entry the next `offsets` offsets. Their bytes stay in the log entry at `index`.
    fn keep(&mut self, index: u64, batches: &[EncodedBatch], offsets: u32) -> AppendReply {
        let base_offset = self.end();
        let bytes = batches.iter().map(|batch| batch.bytes().len() as u64).sum();
        let max_timestamp_ms = batches.iter().map(EncodedBatch::max_timestamp_ms).fold(i64::MIN, i64::max);
        self.index.push(index, offsets, bytes, max_timestamp_ms);

        // The tail lists the entries whose batches this replica has yet to move to its segments.
        if self.uses_segments() {
            lock(&self.local.tail).push(BatchLocation { index, base_offset, records: offsets }, bytes);
            self.epochs.append(self.local.term, base_offset);
        }

        self.counters.batches += batches.len() as u64;
        self.counters.records += u64::from(offsets);
        self.counters.bytes += bytes;
        AppendReply::Appended { base_offset }
    }

    fn count_reply(&mut self, reply: &AppendReply) {
        match reply {
            AppendReply::Appended { .. } => {}
            AppendReply::Duplicate { .. } => self.counters.duplicates += 1,
            AppendReply::OutOfOrder { .. } | AppendReply::Fenced { .. } | AppendReply::Invalid { .. } => {
                self.counters.refused += 1;
            }
        }
    }

    /// Applies one of the commands that every cluster version allows, and returns the encoded reply.
    fn apply_command(&mut self, command: Command) -> Bytes {
        match command {
            Command::OpenProducer { producer, nonce } => command::encode(&self.producers.open(producer, nonce)),

            Command::CommitConsumer { consumer, expected, next, state } => {
                let reply = self.consumers.commit(consumer, expected..next, state, self.index.end());
                command::encode(&reply)
            }
            Command::MoveConsumer { consumer, expected, to } => {
                command::encode(&self.consumers.set_offset(consumer, expected, to, self.index.end()))
            }
            Command::RemoveConsumer { consumer } => {
                self.consumers.remove(&consumer);
                self.losses.clear(&Reader::group(&consumer));
                self.committed_epochs.remove(&consumer);
                command::encode(&CommitReply::Committed)
            }

            Command::Trim { before } => {
                self.index.trim(before);
                self.after_deletion()
            }
            Command::DeleteRecords { before } => {
                let before = before.min(self.end());
                self.index.trim(before);
                self.deleted_before = self.deleted_before.max(before);
                self.after_deletion()
            }
        }
    }

    /// Moves a consumer as [`Command::MoveConsumer`] does, but also beyond the end, and stores the leader epoch.
    fn set_offset(&mut self, SetOffset { consumer, expected, to, leader_epoch }: SetOffset) -> CommitReply {
        let reply = self.consumers.set_offset(consumer.clone(), expected, to, Offset::MAX);
        if reply == CommitReply::Committed {
            match leader_epoch {
                Some(epoch) => self.committed_epochs.insert(consumer, (to, epoch)),
                None => self.committed_epochs.remove(&consumer),
            };
        }
        reply
    }

    /// Returns the offset of a consumer, and its epoch if it was committed with one.
    fn offset_with_epoch(&self, consumer: &str) -> Option<(Offset, Option<u32>)> {
        let offset = self.consumers.find(consumer)?.offset;
        let Some(&(committed_at, epoch)) = self.committed_epochs.get(consumer) else {
            return Some((offset, None));
        };

        // The consumer may have moved since, by a commit without an epoch.
        Some((offset, (committed_at == offset).then_some(epoch)))
    }

    /// Switches the partition to segments: all batches in the log become due to move. Returns the encoded reply.
    fn use_segments(&mut self) -> Bytes {
        let mut tail = lock(&self.local.tail);
        self.index.use_segments(|location, bytes| tail.push(location, bytes));
        drop(tail);
        self.after_deletion()
    }

    /// Forgets what was known about the records before the start, whose batches need not move to segments any longer.
    /// Returns the encoded reply.
    fn after_deletion(&mut self) -> Bytes {
        self.aborted.remove_before(self.start());
        self.epochs.remove_before(self.start());
        if self.uses_segments() {
            lock(&self.local.tail).remove_before(self.start());
        }

        command::encode(&TrimReply { start: self.start() })
    }

    /// Returns an offset shortly before the first record at or after a time; `None` if there is no such record. Reads
    /// the index of a segment.
    pub(crate) fn first_since(&self, timestamp_ms: i64) -> Option<Offset> {
        // The first chunk may begin with records that were deleted.
        let from = self.index.first_since(timestamp_ms)?.max(self.start());
        let Some((segments, moved)) = self.segments() else { return Some(from) };
        Some(segments.skip_before(from, timestamp_ms).min(moved.end).max(from))
    }
}

impl StateMachine for Partition {
    fn is_brief(&self) -> bool {
        true
    }

    fn apply(&mut self, index: u64, command: &Bytes) -> Bytes {
        self.try_apply(index, command).unwrap_or_default()
    }

    fn try_apply(&mut self, index: u64, command: &Bytes) -> Result<Bytes, UnknownCommand> {
        // Each kind of command has its own encoding, and each decoder returns `None` for the other kinds. Appends come
        // first, because they are the most frequent.
        if let Some(batches) = command::decode_append(command) {
            return Ok(self.apply_append(index, batches));
        }
        if let Some(reply) = self.apply_produce(index, command) {
            return Ok(reply);
        }

        // Retention and storage.
        if let Some(Arrival { before, at_ms }) = Arrival::decode(command) {
            self.index.mark_arrival(before, at_ms);
            return Ok(command::encode(&TrimReply { start: self.start() }));
        }
        if *command == USE_SEGMENTS {
            return Ok(self.use_segments());
        }

        // Readers: consumers, their losses, and queues.
        if let Some(commit) = IdleCommit::decode(command) {
            // Records that wait behind an open transaction count, or they would be late when they are read.
            let kept = self.start()..self.end();
            return Ok(command::encode(&self.consumers.commit_idle(commit, kept)));
        }
        if let Some(commit) = CommitDone::decode(command) {
            return Ok(command::encode(&self.commit_done(commit)));
        }
        if let Some(change) = LossCommand::decode(command) {
            return Ok(self.apply_loss(change));
        }
        if let Some(change) = SetOffset::decode(command) {
            return Ok(command::encode(&self.set_offset(change)));
        }
        if let Some(change) = QueueCommand::decode(command) {
            if change.change == Change::Delete {
                self.losses.clear(&Reader::queue(&change.queue));
            }
            let kept = self.stable_offsets();
            return Ok(command::encode(&self.queues.apply(change, &kept)));
        }

        // Recovery, compaction and the restore of a backup.
        if let Some(renumber) = RenumberProducers::decode(command) {
            self.producers.renumber_all(renumber);
            return Ok(Bytes::new());
        }
        if let Some(reply) = self.apply_compaction_point(command) {
            return Ok(reply);
        }
        if let Some(reply) = self.apply_restore(index, command) {
            return Ok(reply);
        }

        Ok(self.apply_command(command::decode(command)?))
    }

    fn set_term(&mut self, term: u64) {
        self.local.term = term;
    }

    fn admit(&self, command: &Bytes, version: ClusterVersion) -> Result<(), Bytes> {
        admission::check(self, command, version)
    }

    fn prepare(&self, command: Bytes, version: ClusterVersion, clock: &ClusterClock) -> Result<Bytes, Bytes> {
        admission::prepare(self, command, version, clock)
    }

    fn sequence(&self, command: &Bytes) -> Option<CommandSequence> {
        sequence::of(command)
    }

    fn awaits_predecessor(&self, sequence: CommandSequence) -> bool {
        // A full partition has refused the predecessor, and the producer is to learn that without delay.
        self.producers.is_ahead(sequence) && !self.is_halted() && self.lack_of_room().is_none()
    }

    fn query(&self, request: &[u8]) -> Bytes {
        match command::decode(request) {
            Ok(Query::Status) => command::encode(&QueryReply::Status(self.status())),
            Ok(Query::Extent) => command::encode(&QueryReply::Extent(self.extent())),
            Ok(Query::Since { timestamp_ms }) => command::encode(&QueryReply::Since(self.first_since(timestamp_ms))),
            Ok(Query::Producer { producer }) => {
                command::encode(&QueryReply::Producer { appended: self.appended_by(&producer) })
            }
            Ok(Query::Consumer { consumer }) => {
                command::encode(&QueryReply::Consumer(self.consumer(&consumer).cloned()))
            }

            // The other queries have their own encodings. An unknown one gets an empty reply.
            Err(_) => self
                .answer_export(request)
                .or_else(|| self.queues.answer(request, self.stable_offsets()))
                .or_else(|| self.answer_done(request))
                .or_else(|| self.answer_losses(request))
                .or_else(|| self.answer_producers(request))
                .unwrap_or_default(),
        }
    }

    fn needed_log(&self) -> NeededLog {
        // The segments have all records that a snapshot covers.
        if self.uses_segments() && self.local.segments.is_some() {
            return NeededLog::Nothing;
        }

        match self.start() {
            // No record was ever deleted.
            Offset::ZERO => NeededLog::Everything,
            _ => NeededLog::From(self.index.first_index()),
        }
    }

    fn external(&self) -> Option<Arc<dyn ExternalData>> {
        self.local.external.clone()
    }

    fn snapshot(&self) -> Vec<u8> {
        snapshot::write(self)
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), RestoreError> {
        let restored = snapshot::read(snapshot).map_err(RestoreError)?;
        *self = Self { local: self.local.clone(), ..restored };

        // A replica has the segments of a snapshot before it has the snapshot, so nothing is left to move.
        if self.uses_segments() {
            lock(&self.local.tail).remove_before(self.end());
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
