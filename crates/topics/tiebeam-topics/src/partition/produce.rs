//! The commands and queries of producers whose ids are the same in all partitions, as Kafka's are. They all need
//! cluster version 3.
//!
//! `[12][transaction u64 be][first sequence u8][batch][batch]..` appends batches, or the marker that ends a
//! transaction. `[13][body]` is an [`OffsetCommand`].

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use tiebeam_wire::codec;

use super::command::{APPEND_BYTES_MAX, AppendReply, PRODUCE, PRODUCE_HEAD_BYTES};
use crate::Offset;
use crate::batch::{EncodedBatch, Outcome};

/// First byte of an [`OffsetCommand`].
const OFFSET_COMMAND: u8 = 13;

/// First byte of a [`ProducerQuery`].
const PRODUCER_QUERY: u8 = 4;

const _: () = assert!(APPEND_BYTES_MAX + PRODUCE_HEAD_BYTES <= tiebeam_log::COMMAND_BYTES_MAX);

/// How batches are appended. Their writer has checked them against the topic's settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Produce {
    /// The number that the coordinator gave to their transaction, from 1 on; 0 outside of transactions.
    pub transaction: u64,
    /// With which sequence a producer may begin that the partition doesn't know.
    pub first_sequence: FirstSequence,
}

/// The sequences that a partition accepts from a producer that it doesn't know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FirstSequence {
    /// Any one, as in Kafka: the partition may have forgotten the producer, or its topic was created again.
    #[default]
    Any,
    /// Only 0, because an earlier batch is known to be missing.
    Zero,
}

/// The reply to a [`Produce`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ProduceReply {
    /// The result of the append.
    Append {
        /// As for any other append.
        reply: AppendReply,
        /// The offset of the first record that the partition keeps.
        start: Offset,
    },
    /// Their transaction has ended, or they belong to none while their producer has an open one. Nothing was kept.
    WrongTransaction,
}

/// One transaction of a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TransactionId {
    pub(crate) producer: i64,
    pub(crate) epoch: i16,
    /// Grows with each transaction of the producer, over all its epochs.
    pub(crate) number: u64,
}

/// Changes the pending offsets of a transaction. Answered by `Result<(), OffsetRefusal>`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum OffsetCommand {
    Add {
        transaction: TransactionId,
        group: String,
        offset: Offset,
        leader_epoch: Option<u32>,
    },
    /// Ends a transaction that has no records in this partition, and so needs no marker.
    End {
        transaction: TransactionId,
        outcome: Outcome,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum OffsetRefusal {
    Fenced,
    Ended,
    Invalid(String),
}

/// Asks a partition about its transactions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum ProducerQuery {
    /// Answered by [`Watermarks`].
    Watermarks,
    /// Answered by a list of [`ProducerStatus`].
    Producers,
    /// Answered by whether a transaction has an offset of the group.
    IsPending { group: String },
    /// Answered by the largest timestamp in the index, if there is one.
    MaxTimestamp,
    /// Answered by [`LeaderEpochs`](super::LeaderEpochs).
    LeaderEpochs,
    /// Answered by the offset of the group, if it has one, and the leader epoch that was committed with it.
    Offset { group: String },
}

/// The offsets between which readers find the records of a partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watermarks {
    /// The offset of the first record that is kept.
    pub start: Offset,
    /// The last stable offset: all transactions before it have ended.
    pub stable: Offset,
    /// The offset that the next record will get.
    pub end: Offset,
}

/// Which records of transactions a reader gets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Isolation {
    /// Those up to the end of the partition.
    ReadUncommitted,
    /// Those before the last stable offset.
    ReadCommitted,
}

impl Watermarks {
    /// Returns the offset before which a reader gets records.
    #[must_use]
    pub const fn limit(self, isolation: Isolation) -> Offset {
        match isolation {
            Isolation::ReadUncommitted => self.end,
            Isolation::ReadCommitted => self.stable,
        }
    }
}

/// A producer that has written to a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ProducerStatus {
    /// The id that the producer's batches carry.
    pub id: i64,
    /// The newest epoch that the partition has seen. Batches of earlier ones are fenced.
    pub epoch: i16,
    /// The sequence of its last record; `None` if it has written none in this epoch.
    pub last_sequence: Option<i32>,
    /// The largest timestamp of its last batch, in milliseconds since 1970.
    pub last_timestamp_ms: i64,
    /// The number and the first offset of its open transaction.
    pub open: Option<(u64, Offset)>,
}

impl Produce {
    pub(crate) fn encode(self, batches: &[EncodedBatch]) -> Bytes {
        let size: usize = batches.iter().map(|batch| batch.bytes().len()).sum();
        let mut command = BytesMut::with_capacity(PRODUCE_HEAD_BYTES + size);
        command.put_u8(PRODUCE);
        command.put_u64(self.transaction);
        command.put_u8(u8::from(self.first_sequence == FirstSequence::Zero));
        batches.iter().for_each(|batch| command.put_slice(batch.bytes()));
        command.freeze()
    }

    /// Reads the head of `command`; `None` if it is another command.
    pub(super) fn decode(command: &[u8]) -> Option<Self> {
        let mut head = command.get(..PRODUCE_HEAD_BYTES)?.strip_prefix(&[PRODUCE])?;
        let transaction = head.get_u64();
        let first_sequence = if head.get_u8() == 0 { FirstSequence::Any } else { FirstSequence::Zero };
        Some(Self { transaction, first_sequence })
    }
}

impl OffsetCommand {
    pub(crate) fn encode(&self) -> Bytes {
        codec::encode(OFFSET_COMMAND, self).into()
    }

    /// Reads `command`; `None` if it is another command.
    pub(super) fn decode(command: &[u8]) -> Option<Self> {
        codec::decode(OFFSET_COMMAND, command).ok()
    }
}

impl ProducerQuery {
    pub(crate) fn encode(&self) -> Vec<u8> {
        codec::encode(PRODUCER_QUERY, self)
    }

    /// Reads `request`; `None` if it is another query.
    pub(super) fn decode(request: &[u8]) -> Option<Self> {
        codec::decode(PRODUCER_QUERY, request).ok()
    }
}
