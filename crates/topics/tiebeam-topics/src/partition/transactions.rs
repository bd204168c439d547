//! Applies the commands of idempotent and transactional producers, and answers the queries about them.

use std::fmt::Display;
use std::ops::Range;

use bytes::Bytes;
use tiebeam_world::mutation;

use super::aborted::AbortedRange;
use super::command::{self, APPEND_BYTES_MAX, AppendReply, count_appendable};
use super::consumers::{CONSUMERS_MAX, SetOffset};
use super::error::{InvalidAppend, InvalidGroup};
use super::name::is_name;
use super::produce::{OffsetCommand, OffsetRefusal, Produce, ProduceReply, ProducerQuery, TransactionId, Watermarks};
use super::producer_states::Refusal;
use super::producers::{Recent, name_of_kafka_producer};
use super::{Partition, full};
use crate::Offset;
use crate::batch::{EncodedBatch, Outcome, ProducerStamp};

impl Partition {
    /// Returns the last stable offset: all transactions before it have ended. It is the end if none is open.
    #[must_use]
    pub fn stable_end(&self) -> Offset {
        let first = self.producer_states.first_unstable().filter(|_| !mutation("ignore-open-transactions"));
        first.map_or_else(|| self.end(), |first| first.max(self.start()))
    }

    /// Returns the start, the last stable offset and the end.
    #[must_use]
    pub fn watermarks(&self) -> Watermarks {
        Watermarks { start: self.start(), stable: self.stable_end(), end: self.end() }
    }

    /// Returns the aborted transactions that may have batches within `offsets`.
    pub(crate) fn aborted_within(&self, offsets: Range<Offset>) -> Vec<AbortedRange> {
        self.aborted.overlapping(offsets)
    }

    /// Applies a [`Produce`] or an [`OffsetCommand`]; `None` if `command` is another one.
    pub(super) fn apply_produce(&mut self, index: u64, command: &Bytes) -> Option<Bytes> {
        let Some(produce) = Produce::decode(command) else {
            return Some(command::encode(&self.change_offsets(OffsetCommand::decode(command)?)));
        };

        let batches = command::decode_batches(command).map_err(|error| invalid(&error));
        let reply = match batches.and_then(|batches| self.produce(index, produce, &batches)) {
            Ok(reply) | Err(Refusal::Reply(reply)) => reply,
            Err(Refusal::WrongTransaction) => {
                self.counters.refused += 1;
                return Some(command::encode(&ProduceReply::WrongTransaction));
            }
        };

        self.count_reply(&reply);
        Some(command::encode(&ProduceReply::Append { reply, start: self.start() }))
    }

    /// Answers a [`Produce`] instead of the log if there is no room for it. A marker always passes, since readers wait
    /// for it.
    pub(super) fn admit_produce(&self, produce: Produce, command: &Bytes) -> Result<(), Bytes> {
        let Err(reason) = full::take_room(self, command.len()) else { return Ok(()) };
        let batches = command::decode_batches(command).unwrap_or_default();
        let first = batches.first();
        if first.is_some_and(EncodedBatch::is_control) {
            return Ok(());
        }

        let records = batches.iter().map(EncodedBatch::offsets_count).fold(0, u32::saturating_add);
        let stamp = first.and_then(EncodedBatch::producer);
        let reply = match stamp.map(|stamp| self.producer_states.check(produce, stamp, records)) {
            // A refusal would make the producer take stored records for lost.
            Some(Err(Refusal::Reply(duplicate @ AppendReply::Duplicate { .. }))) => duplicate,
            _ => AppendReply::Invalid { reason },
        };
        Err(command::encode(&ProduceReply::Append { reply, start: self.start() }))
    }

    /// Answers a [`ProducerQuery`]; `None` if `request` is another query.
    pub(super) fn answer_producers(&self, request: &[u8]) -> Option<Bytes> {
        Some(match ProducerQuery::decode(request)? {
            ProducerQuery::Watermarks => command::encode(&self.watermarks()),
            ProducerQuery::Producers => command::encode(&self.producer_states.statuses()),
            ProducerQuery::IsPending { group } => command::encode(&self.producer_states.is_pending(&group)),
            ProducerQuery::MaxTimestamp => command::encode(&self.index.max_timestamp_ms()),
            ProducerQuery::LeaderEpochs => command::encode(&self.epochs),
            ProducerQuery::Offset { group } => command::encode(&self.offset_with_epoch(&group)),
        })
    }

    fn produce(&mut self, index: u64, produce: Produce, batches: &[EncodedBatch]) -> Result<AppendReply, Refusal> {
        let records = count_offsets(produce, batches).map_err(|error| invalid(&error))?;
        let base_offset = self.end();
        if Offset::new(base_offset.get() + u64::from(records)).is_none() {
            return Err(invalid(&format!("partition is full at offset {base_offset}")));
        }

        let timestamp_ms = batches.iter().map(EncodedBatch::max_timestamp_ms).fold(-1, i64::max);
        match (batches[0].producer(), batches[0].outcome()) {
            (Some(ProducerStamp { id: producer, epoch, .. }), Some(outcome)) => {
                let transaction = TransactionId { producer, epoch, number: produce.transaction };
                if !self.end_transaction(transaction, outcome) {
                    return Ok(AppendReply::Duplicate { base_offset: None });
                }
            }
            (Some(stamp), None) => {
                if produce.transaction == 0 {
                    self.adopt_producer(stamp);
                }
                self.producer_states.check(produce, stamp, records)?;
                let batch = Recent { base_sequence: stamp.base_sequence, records, base_offset };
                let appended = self.producer_states.append(produce.transaction, stamp, batch, timestamp_ms);
                appended.map_err(|error| invalid(&error))?;
            }
            (None, _) => {}
        }

        // The compaction of a log would replace this command by an append without its head.
        if !self.uses_segments() {
            self.use_segments();
        }
        Ok(self.keep(index, batches, records))
    }

    /// Takes over the sequence of a Kafka producer that wrote before cluster version 3, so that a batch which it sends
    /// again across the upgrade is stored once.
    fn adopt_producer(&mut self, stamp: ProducerStamp) {
        if !self.producer_states.by_id.contains_key(&stamp.id)
            && let Some(recent) = self.producers.recent(&name_of_kafka_producer(stamp.id, stamp.epoch))
        {
            self.producer_states.adopt(stamp, recent);
        }
    }

    fn change_offsets(&mut self, command: OffsetCommand) -> Result<(), OffsetRefusal> {
        match command {
            OffsetCommand::Add { transaction, group, offset, leader_epoch } => {
                self.check_group(&group).map_err(|error| OffsetRefusal::Invalid(error.to_string()))?;
                self.producer_states.add_offset(transaction, group, (offset, leader_epoch))
            }
            OffsetCommand::End { transaction, outcome } => {
                self.end_transaction(transaction, outcome);
                Ok(())
            }
        }
    }

    /// Refuses a group whose offset a commit could not set.
    fn check_group(&self, group: &str) -> Result<(), InvalidGroup> {
        if !is_name(group) {
            return Err(InvalidGroup::Name { bytes: group.len() });
        }
        match self.consumers.find(group) {
            Some(found) if !found.state.is_empty() => Err(InvalidGroup::Stateful { group: group.to_owned() }),
            None if self.consumers.parts().len() >= CONSUMERS_MAX => {
                Err(InvalidGroup::TooMany { limit: CONSUMERS_MAX })
            }
            _ => Ok(()),
        }
    }

    /// Ends a transaction whose marker, if it has one, gets the next offset. Returns false if it has ended before.
    fn end_transaction(&mut self, transaction: TransactionId, outcome: Outcome) -> bool {
        let Some(ended) = self.producer_states.end(transaction) else { return false };
        if let (Outcome::Abort, Some(first)) = (outcome, ended.first) {
            let range = AbortedRange { producer: transaction.producer, first, last: self.end() };
            let stable = self.producer_states.first_unstable().unwrap_or_else(|| self.end().advance(1));
            self.aborted.0.push((range, stable));
        }
        if outcome == Outcome::Commit || mutation("commit-aborted-offsets") {
            for (consumer, (to, leader_epoch)) in ended.offsets {
                let expected = self.consumers.find(&consumer).map(|found| found.offset);
                self.set_offset(SetOffset { consumer, expected, to, leader_epoch });
            }
        }
        true
    }
}

/// Returns the refusal of batches that can never be appended.
fn invalid(reason: &dyn Display) -> Refusal {
    Refusal::Reply(AppendReply::Invalid { reason: reason.to_string() })
}

/// Returns how many offsets `batches` take, or why they can't be appended together.
fn count_offsets(produce: Produce, batches: &[EncodedBatch]) -> Result<u32, InvalidAppend> {
    let offsets = batches.iter().try_fold(0_u32, |sum, batch| sum.checked_add(batch.offsets_count()));
    let Some(offsets) = offsets.filter(|sum| *sum > 0 && count_appendable(batches) == batches.len()) else {
        return Err(InvalidAppend::NotConsecutive { bytes_max: APPEND_BYTES_MAX });
    };

    let fits = |batch: &EncodedBatch| match produce.transaction {
        0 => !batch.is_transactional(),
        _ if batch.is_control() => batches.len() == 1 && batch.producer().is_some() && batch.outcome().is_some(),
        _ => batch.is_transactional() && batch.producer().is_some(),
    };
    if batches.iter().all(fits) { Ok(offsets) } else { Err(InvalidAppend::MixedTransaction) }
}

#[cfg(test)]
mod tests;
