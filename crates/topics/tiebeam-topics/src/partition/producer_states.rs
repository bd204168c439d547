//! The epochs, sequences and open transactions of producers whose ids are the same in all partitions. The rules are
//! those of Kafka's `ProducerAppendInfo`.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use super::command::AppendReply;
use super::error::TooManyTransactions;
use super::produce::{FirstSequence, OffsetRefusal, Produce, ProducerStatus, TransactionId};
use super::producers::{PRODUCERS_MAX, RECENT_BATCHES, Recent};
use crate::Offset;
use crate::batch::{ProducerStamp, SEQUENCE_MODULUS};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ProducerStates {
    pub(super) by_id: BTreeMap<i64, ProducerState>,
    /// By the id of their producer, which is never forgotten meanwhile.
    pub(super) open: BTreeMap<i64, OpenTransaction>,
    /// Counts the commands that changed a producer.
    pub(super) uses: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ProducerState {
    epoch: i16,
    /// The last batches of this epoch.
    recent: VecDeque<Recent>,
    /// The largest timestamp of the last batch. `None` if the partition knows of no batch, in any epoch.
    last_timestamp_ms: Option<i64>,
    /// The number of the last transaction that has ended here. Late commands of it are refused, since nothing would end
    /// the transaction that they open.
    ended: u64,
    /// The value of [`ProducerStates::uses`] at its last use.
    last_use: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OpenTransaction {
    number: u64,
    /// The offset of its first record here.
    pub(super) first: Option<Offset>,
    /// Its pending offsets, by group, each with its leader epoch.
    pub(super) offsets: BTreeMap<String, (Offset, Option<u32>)>,
}

/// Why batches are not appended.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    Reply(AppendReply),
    WrongTransaction,
}

impl ProducerStates {
    /// Returns the first offset of the oldest open transaction.
    pub(super) fn first_unstable(&self) -> Option<Offset> {
        self.open.values().filter_map(|open| open.first).min()
    }

    pub(super) fn is_pending(&self, group: &str) -> bool {
        self.open.values().any(|open| open.offsets.contains_key(group))
    }

    /// Decides about a batch of `records` records. Changes nothing.
    pub(super) fn check(&self, produce: Produce, stamp: ProducerStamp, records: u32) -> Result<(), Refusal> {
        let unknown = ProducerState::default();
        let state = self.by_id.get(&stamp.id).unwrap_or(&unknown);
        if stamp.epoch < state.epoch {
            return Err(Refusal::Reply(AppendReply::Fenced { epoch: state.epoch }));
        }

        let recent = if stamp.epoch == state.epoch { &state.recent } else { &unknown.recent };
        let is_same = |batch: &&Recent| batch.base_sequence == stamp.base_sequence && batch.records == records;
        if let Some(same) = recent.iter().find(is_same) {
            return Err(Refusal::Reply(AppendReply::Duplicate { base_offset: Some(same.base_offset) }));
        }

        let is_wrong = match produce.transaction {
            0 => self.open.contains_key(&stamp.id),
            number => number <= state.ended,
        };
        if is_wrong {
            return Err(Refusal::WrongTransaction);
        }

        let expected = recent.back().map_or(0, next_sequence);
        let may_begin_anywhere = state.last_timestamp_ms.is_none() && produce.first_sequence == FirstSequence::Any;
        if stamp.base_sequence == expected || may_begin_anywhere {
            Ok(())
        } else {
            Err(Refusal::Reply(AppendReply::OutOfOrder { expected }))
        }
    }

    /// Records a batch that [`ProducerStates::check`] has accepted.
    pub(super) fn append(
        &mut self,
        transaction: u64,
        stamp: ProducerStamp,
        batch: Recent,
        timestamp_ms: i64,
    ) -> Result<(), TooManyTransactions> {
        let state = self.touch(stamp.id, stamp.epoch)?;
        if state.recent.len() == RECENT_BATCHES {
            state.recent.pop_front();
        }
        state.recent.push_back(batch);
        state.last_timestamp_ms = Some(timestamp_ms);
        if transaction > 0 {
            self.open_transaction(stamp.id, transaction).first.get_or_insert(batch.base_offset);
        }
        Ok(())
    }

    /// Continues with the `recent` batches that a producer has appended under a name, unless it is known.
    pub(super) fn adopt(&mut self, stamp: ProducerStamp, recent: VecDeque<Recent>) {
        if let Ok(state) = self.touch(stamp.id, stamp.epoch) {
            state.recent = recent;
            state.last_timestamp_ms = Some(-1);
        }
    }

    /// Makes `offset` the pending offset of `group`.
    pub(super) fn add_offset(
        &mut self,
        id: TransactionId,
        group: String,
        offset: (Offset, Option<u32>),
    ) -> Result<(), OffsetRefusal> {
        match self.by_id.get(&id.producer) {
            Some(state) if id.epoch < state.epoch => return Err(OffsetRefusal::Fenced),
            Some(state) if id.number <= state.ended => return Err(OffsetRefusal::Ended),
            _ => self.touch(id.producer, id.epoch).map_err(|error| OffsetRefusal::Invalid(error.to_string()))?,
        };
        self.open_transaction(id.producer, id.number).offsets.insert(group, offset);
        Ok(())
    }

    /// Ends a transaction, and returns what it had here; `None` if it has ended before.
    pub(super) fn end(&mut self, id: TransactionId) -> Option<OpenTransaction> {
        if self.by_id.get(&id.producer).is_some_and(|state| id.number <= state.ended) {
            return None;
        }
        // A table without room doesn't have this producer, so there is nothing to end.
        if let Ok(state) = self.touch(id.producer, id.epoch) {
            state.ended = id.number;
        }
        // The marker is a late one if the partition had forgotten the producer, and a later transaction has begun.
        if self.open.get(&id.producer).is_some_and(|open| open.number > id.number) {
            return None;
        }
        Some(self.open.remove(&id.producer).unwrap_or_default())
    }

    /// Describes the producers that have written records, in the order of their ids.
    pub(super) fn statuses(&self) -> Vec<ProducerStatus> {
        let status = |(&id, state): (&i64, &ProducerState)| {
            Some(ProducerStatus {
                id,
                epoch: state.epoch,
                last_sequence: state.recent.back().map(|last| next_sequence(last).wrapping_sub(1) & i32::MAX),
                last_timestamp_ms: state.last_timestamp_ms?,
                open: self.open.get(&id).and_then(|open| Some((open.number, open.first?))),
            })
        };
        self.by_id.iter().filter_map(status).collect()
    }

    fn open_transaction(&mut self, producer: i64, number: u64) -> &mut OpenTransaction {
        let open = self.open.entry(producer).or_default();
        open.number = open.number.max(number);
        open
    }

    /// Returns the state of a producer, with at least this epoch. Makes room for a new one by forgetting the producer
    /// that was idle for longest.
    fn touch(&mut self, id: i64, epoch: i16) -> Result<&mut ProducerState, TooManyTransactions> {
        if self.by_id.len() >= PRODUCERS_MAX && !self.by_id.contains_key(&id) {
            let idle = self.by_id.iter().filter(|(id, _)| !self.open.contains_key(id));
            let oldest = idle.min_by_key(|(_, state)| state.last_use).map(|(id, _)| *id);
            let oldest = oldest.ok_or(TooManyTransactions { limit: PRODUCERS_MAX })?;
            self.by_id.remove(&oldest);
        }
        self.uses += 1;
        let state = self.by_id.entry(id).or_default();
        state.last_use = self.uses;
        if epoch > state.epoch {
            state.epoch = epoch;
            state.recent.clear();
        }
        Ok(state)
    }
}

const fn next_sequence(batch: &Recent) -> i32 {
    ((batch.base_sequence.unsigned_abs() as u64 + batch.records as u64) % SEQUENCE_MODULUS) as i32
}
