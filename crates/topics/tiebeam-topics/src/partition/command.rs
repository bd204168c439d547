//! The commands, queries and replies of a partition, as bytes in its log and between nodes.
//!
//! These forms share the log. `[1][body]` is a [`Command`] through the codec. `[2][batch]` is an append with the batch
//! as the producer sent it, so replicas and readers never encode it again. `[3][body]` is an [`Arrival`].
//! `[4][batch][batch]..` appends one or several batches at once, which may be compressed or large. `[5]` is
//! [`USE_SEGMENTS`]. `[6][append]` never enters the log: it tells the leader that the writer has checked the append
//! against the topic's limits. `[7][body]` is an [`IdleCommit`]. `[8][append]` is like `[6][append]`, for a part of a
//! committed transaction. `[9][batch][batch]..` and `[10][body]` are the commands of a restore. `[11][body]` changes a
//! queue. `[12]` and `[13]` are the commands of [`super::produce`].

use bytes::{BufMut, Bytes, BytesMut};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tiebeam_wire::codec::{self, DecodeError};

use super::ConsumerState;
use super::error::InvalidAppend;
use crate::Offset;
use crate::batch::{
    BATCH_HEADER_BYTES, BatchError, EncodedBatch, ProducerStamp, RecordBatch, SEQUENCE_MODULUS, STORED_BATCH_BYTES_MAX,
    StoredBatch, split_batches,
};

/// Version of commands, replies, queries and of the codec's part of a snapshot.
pub(super) const VERSION: u8 = 1;

/// First byte of an append. Differs from every version that [`Command`] will have.
const APPEND: u8 = 2;

/// First byte of an [`Arrival`].
const ARRIVAL: u8 = 3;

/// First byte of an append of several batches, or of one that isn't plain. Needs cluster version 3.
pub(super) const APPEND_ALL: u8 = 4;

/// The whole command after which a partition keeps its batches in segments. Needs cluster version 3. Answered by
/// [`TrimReply`].
pub const USE_SEGMENTS: Bytes = Bytes::from_static(&[5]);

/// The byte before an append that its writer has checked against the topic's limits. Needs cluster version 3.
const CHECKED: u8 = 6;

/// First byte of an [`IdleCommit`].
const IDLE_COMMIT: u8 = 7;

/// As [`CHECKED`], before an append of a transaction whose commit is decided.
pub(super) const COMMITTED: u8 = 8;

/// First byte of batches that keep the offsets in their headers. Needs cluster version 3. Answered by [`AppendReply`].
pub(crate) const RESTORE_BATCHES: u8 = 9;

/// First byte of a [`Produce`](super::Produce), and the size of what precedes its batches.
pub(super) const PRODUCE: u8 = 12;
pub(super) const PRODUCE_HEAD_BYTES: usize = 10;

/// The most bytes of batches that are appended at once; nearly all that a log entry may have.
pub const APPEND_BYTES_MAX: usize = 16_316 * 1024;

const _: () =
    assert!(STORED_BATCH_BYTES_MAX <= APPEND_BYTES_MAX && APPEND_BYTES_MAX + 2 <= tiebeam_log::COMMAND_BYTES_MAX);

/// Changes a partition, other than by [`append`]. The order of the variants is part of the log's format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Begins a new epoch of a producer. Answered by [`OpenReply`].
    OpenProducer {
        /// The name that stays the same when the producer starts again.
        producer: String,
        /// Drawn at random by the caller, so that the same opening proposed twice begins one epoch.
        nonce: u64,
    },
    /// Commits the offset and the state of a consumer. Answered by [`CommitReply`].
    CommitConsumer {
        /// The consumer's name.
        consumer: String,
        /// The offset from which it read; it must be the committed one.
        expected: Offset,
        /// The offset after the last record that `state` has seen; beyond `expected`.
        next: Offset,
        /// Its state after that record; at most [`super::STATE_BYTES_MAX`].
        state: Bytes,
    },
    /// Deletes old records. Answered by [`TrimReply`].
    Trim {
        /// Records from this offset on stay; some before it may stay as well.
        before: Offset,
    },
    /// Moves a consumer without state, forwards or back. Answered by [`CommitReply`].
    MoveConsumer {
        /// The consumer's name.
        consumer: String,
        /// The offset that it must have; `None` means that it must not have committed yet.
        expected: Option<Offset>,
        /// The offset at which the consumer continues. It must not lie beyond the end of the partition.
        to: Offset,
    },
    /// Removes a consumer with its state. Answered by [`CommitReply`].
    RemoveConsumer {
        /// The consumer's name.
        consumer: String,
    },
    /// Deletes old records, exactly up to an offset. Their disk space is freed as by [`Command::Trim`]. Answered by
    /// [`TrimReply`].
    DeleteRecords {
        /// The first record that stays; the end if it lies beyond.
        before: Offset,
    },
}

impl Command {
    /// The command as it is proposed.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        encode(self)
    }
}

/// Records by when records had arrived, so that they expire although their timestamps lie in the future. Needs cluster
/// version 3. Answered by [`TrimReply`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrival {
    /// The offset after the last of these records.
    pub before: Offset,
    /// A time at which the partition had them all, in milliseconds since 1970.
    pub at_ms: i64,
}

impl Arrival {
    /// The command as it is proposed.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        codec::encode(ARRIVAL, self).into()
    }

    /// Reads `command`; `None` if it is another command.
    pub(super) fn decode(command: &[u8]) -> Option<Self> {
        codec::decode(ARRIVAL, command).ok()
    }
}

/// Marks a consumer as idle and commits its state, if it has no record to read. Needs cluster version 3. Answered by
/// [`CommitReply`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IdleCommit {
    pub(crate) consumer: String,
    /// Its committed offset, which stays.
    pub(crate) offset: Offset,
    pub(crate) state: Bytes,
}

impl IdleCommit {
    pub(crate) fn encode(&self) -> Bytes {
        codec::encode(IDLE_COMMIT, self).into()
    }

    /// Reads `command`; `None` if it is another command.
    pub(super) fn decode(command: &[u8]) -> Option<Self> {
        codec::decode(IDLE_COMMIT, command).ok()
    }
}

/// The command that appends `batch`. Needs cluster version 3 if the batch is compressed, exceeds
/// [`BATCH_BYTES_MAX`](crate::batch::BATCH_BYTES_MAX), or has a record with more than 256 headers. Answered by
/// [`AppendReply`].
#[must_use]
pub fn append(batch: &RecordBatch) -> Bytes {
    append_all(&[batch])
}

/// The command that appends `batches` with consecutive offsets, all or none. Needs cluster version 3 unless it is one
/// plain batch. Answered by [`AppendReply`].
pub(crate) fn append_all(batches: &[impl AsRef<EncodedBatch>]) -> Bytes {
    encode_append(&[], batches)
}

/// As [`append_all`], for batches that were checked against the topic's limits. The leader doesn't refuse them if a
/// limit was lowered or time has passed since. Needs cluster version 3.
pub(crate) fn append_checked(batches: &[impl AsRef<EncodedBatch>]) -> Bytes {
    encode_append(&[CHECKED], batches)
}

/// As [`append_checked`], for batches of a transaction whose commit is decided. A partition that has halted takes them,
/// since the transaction would otherwise stay visible only in part.
pub(crate) fn append_committed(batches: &[impl AsRef<EncodedBatch>]) -> Bytes {
    encode_append(&[COMMITTED], batches)
}

fn encode_append(prefix: &[u8], batches: &[impl AsRef<EncodedBatch>]) -> Bytes {
    let size: usize = batches.iter().map(|batch| batch.as_ref().bytes().len()).sum();
    let mut command = BytesMut::with_capacity(prefix.len() + 1 + size);
    command.put_slice(prefix);
    command.put_u8(if matches!(batches, [only] if only.as_ref().is_plain()) { APPEND } else { APPEND_ALL });
    batches.iter().for_each(|batch| command.put_slice(batch.as_ref().bytes()));
    command.freeze()
}

/// Returns the append within a command of [`append_checked`] or [`append_committed`]; `None` if it is another command.
pub(super) fn checked_append(command: &Bytes) -> Option<Bytes> {
    matches!(command[..], [CHECKED | COMMITTED, APPEND | APPEND_ALL, ..]).then(|| command.slice(1..))
}

/// Returns the batches that `command` appends; `None` if it is another command. Replicas read the records of a plain
/// append. Of the others they check headers and checksums only, since their writer has read the records.
pub(super) fn decode_append(command: &Bytes) -> Option<Result<Vec<EncodedBatch>, InvalidAppend>> {
    if let Some(batch) = appended_batch(command) {
        return Some(decode_plain_batch(batch).map(|batch| vec![batch]));
    }
    if command.first() != Some(&APPEND_ALL) {
        return None;
    }

    Some(match decode_batches(command) {
        Ok(batches) if batches.iter().any(EncodedBatch::is_transactional) => Err(InvalidAppend::Transactional),
        decoded => decoded,
    })
}

/// Checks the batch of a plain append with all its records. Takes only what replicas of earlier releases take too.
fn decode_plain_batch(bytes: Bytes) -> Result<EncodedBatch, InvalidAppend> {
    let batch = EncodedBatch::new(bytes).map_err(InvalidAppend::Batch)?;
    if !batch.is_plain() {
        return Err(InvalidAppend::NotPlain);
    }

    let batch = EncodedBatch::from(RecordBatch::try_from(batch).map_err(InvalidAppend::Batch)?);
    batch.check_plain_headers().map_err(|reason| InvalidAppend::Headers { reason })?;
    Ok(batch)
}

/// Checks the headers and checksums of the batches that `command` adds at once.
pub(super) fn decode_batches(command: &Bytes) -> Result<Vec<EncodedBatch>, InvalidAppend> {
    let batches = appended_batches(command).ok_or(InvalidAppend::NoBatches)?.map_err(InvalidAppend::Batch)?;
    batches.into_iter().map(|(_, bytes)| EncodedBatch::new(bytes).map_err(InvalidAppend::Batch)).collect()
}

/// Returns how many of the first `batches` one command can append: they fit into it, and continue the sequence of one
/// producer or have none.
pub(crate) fn count_appendable(batches: &[EncodedBatch]) -> usize {
    let Some(first) = batches.first() else { return 0 };
    let mut expected = first.producer();
    let mut bytes = 0;
    let fits = |batch: &&EncodedBatch| {
        let follows = batch.producer() == expected;
        expected = expected.map(|stamp| {
            let next = u64::from(stamp.base_sequence.unsigned_abs()) + u64::from(batch.offsets_count());
            ProducerStamp { base_sequence: (next % SEQUENCE_MODULUS) as i32, ..stamp }
        });
        bytes += batch.bytes().len();
        follows && bytes <= APPEND_BYTES_MAX
    };
    batches.iter().take_while(fits).count()
}

/// Returns the bytes of the one batch that `command` appends; `None` if it is another command.
pub(crate) fn appended_batch(command: &Bytes) -> Option<Bytes> {
    (command.first() == Some(&APPEND)).then(|| command.slice(1..))
}

/// Returns the batch that `command` appends, in any form; `None` if it appends several or is another command.
pub(crate) fn only_batch(command: &Bytes) -> Option<Bytes> {
    let batch = is_append(command).then(|| after_head(command))?;
    (batch.len() >= BATCH_HEADER_BYTES && StoredBatch::size(&batch) == Some(batch.len())).then_some(batch)
}

/// Returns whether `command` appends one batch or several.
pub(crate) fn is_append(command: &[u8]) -> bool {
    matches!(command.first(), Some(&(APPEND | APPEND_ALL | PRODUCE)))
}

fn after_head(command: &Bytes) -> Bytes {
    let head = if command.first() == Some(&PRODUCE) { PRODUCE_HEAD_BYTES } else { 1 };
    command.slice(head.min(command.len())..)
}

/// Returns the batches that `command` adds at once, as [`split_batches`] does; `None` if it is another command.
pub(crate) fn appended_batches(command: &Bytes) -> Option<Result<Vec<(u32, Bytes)>, BatchError>> {
    matches!(command.first(), Some(&(APPEND_ALL | RESTORE_BATCHES | PRODUCE)))
        .then(|| split_batches(after_head(command)))
}

/// The reply to an append.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AppendReply {
    /// The batch is kept.
    Appended {
        /// The offset of its first record.
        base_offset: Offset,
    },
    /// The batch was kept before; nothing changed.
    Duplicate {
        /// The offset of its first record, if it is among the last [`super::RECENT_BATCHES`] of its producer.
        base_offset: Option<Offset>,
    },
    /// Records before this batch are missing, or some of it are kept already and some not. Nothing was kept.
    OutOfOrder {
        /// The sequence that comes next.
        expected: i32,
    },
    /// Another process has opened the producer since. Nothing was kept.
    Fenced {
        /// The epoch that may write.
        epoch: i16,
    },
    /// The batch is invalid, so a retry can't help. Nothing was kept.
    Invalid {
        /// A human-readable reason.
        reason: String,
    },
}

/// The reply to a producer that opens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Opened {
    /// The id that its batches carry.
    pub producer_id: i64,
    /// The epoch that its batches carry; all earlier ones are fenced.
    pub epoch: i16,
    /// How many of its records the partition holds, over all epochs: also the next sequence, modulo 2^31.
    pub appended: u64,
}

/// The reply to [`Command::OpenProducer`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OpenReply {
    /// It may write.
    Opened(Opened),
    /// It may not; nothing changed.
    Refused {
        /// A human-readable description of the limit that it would exceed.
        reason: String,
    },
}

/// The reply to a change of a consumer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommitReply {
    /// Offset and state are kept, now or by the same commit before.
    Committed,
    /// The consumer has another offset, since another process moved it. Nothing changed.
    Conflict {
        /// The offset that the partition has stored for the consumer; 0 if it has none.
        offset: Offset,
    },
    /// The commit is invalid, so a retry can't help. Nothing changed.
    Invalid {
        /// A human-readable reason.
        reason: String,
    },
}

/// The reply to a deletion of old records.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TrimReply {
    /// The offset of the first record that is kept.
    pub start: Offset,
}

/// Asks a partition; changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Query {
    /// End offset, counters, and the offset of each consumer.
    Status,
    /// How much a producer has appended.
    Producer {
        /// The name under which the producer was opened. An unknown one has appended nothing.
        producer: String,
    },
    /// Offset and state of a consumer.
    Consumer {
        /// The name under which the consumer commits.
        consumer: String,
    },
    /// The range of records, and the offset of each consumer.
    Extent,
    /// An offset from which to search for the first record at or after a time.
    Since {
        /// Milliseconds since 1970.
        timestamp_ms: i64,
    },
}

impl Query {
    /// The query as it is sent.
    #[must_use]
    pub fn encode(&self) -> Bytes {
        encode(self)
    }
}

/// Answers a [`Query`], variant by variant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QueryReply {
    /// To [`Query::Status`].
    Status(Status),
    /// To [`Query::Producer`].
    Producer {
        /// How many of its records were ever appended; 0 if nobody opened it.
        appended: u64,
    },
    /// To [`Query::Consumer`]; `None` before its first commit.
    Consumer(Option<ConsumerState>),
    /// To [`Query::Extent`].
    Extent(Extent),
    /// To [`Query::Since`]: an offset at or shortly before that record; `None` if there is none.
    Since(Option<Offset>),
}

impl QueryReply {
    /// Reads what the partition answered.
    ///
    /// # Errors
    /// [`DecodeError`] if the partition could not read the query, or speaks another version.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        decode(bytes)
    }
}

/// The range of a partition's records, and the offsets of its consumers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    /// The offset of the first record that is kept; `end` if there is none.
    pub start: Offset,
    /// The offset that the next record will get.
    pub end: Offset,
    /// Size of the batches that are kept.
    pub bytes: u64,
    /// Each consumer that ever committed, by name, and its offset.
    pub consumers: Vec<(String, Offset)>,
}

/// The status of a partition for administrators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The offset that the next record will get.
    pub end: Offset,
    /// The counters since the partition was created.
    pub counters: Counters,
    /// How many producers were ever opened.
    pub producers: u32,
    /// Each consumer that ever committed, by name, and its offset; what lies between it and `end` is its lag.
    pub consumers: Vec<(String, Offset)>,
}

/// The counters of a partition since its creation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// Records that were kept.
    pub records: u64,
    /// Batches that were kept.
    pub batches: u64,
    /// Bytes of the batches that were kept.
    pub bytes: u64,
    /// Batches that came again and were not kept a second time.
    pub duplicates: u64,
    /// Batches that were refused: invalid, out of order, or of a fenced producer.
    pub refused: u64,
}

pub(super) fn encode<T: Serialize>(value: &T) -> Bytes {
    codec::encode(VERSION, value).into()
}

pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    codec::decode(VERSION, bytes)
}

/// Reads a partition's reply to a command.
pub(crate) fn decode_reply<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    decode(bytes)
}
