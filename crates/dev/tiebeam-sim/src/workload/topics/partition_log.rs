//! A model of one partition, pieced together from what producers, readers and consumers have seen.

use std::collections::BTreeMap;
use std::fmt;

use tiebeam_topics::batch::Record;

/// Identifies a record, and is its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct RecordId {
    pub(super) producer: u64,
    /// Grows with each record of the producer.
    pub(super) sequence: u64,
}

impl fmt::Display for RecordId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "record {} of producer {}", self.sequence, self.producer)
    }
}

impl RecordId {
    /// Makes the record. Its value repeats the id `copies` times.
    pub(super) fn to_record(self, copies: usize) -> Record {
        Record::new([self.producer.to_le_bytes(), self.sequence.to_le_bytes()].concat().repeat(copies))
    }

    /// Returns the id of a record, or none if its value is damaged.
    pub(super) fn of(record: &Record) -> Option<Self> {
        let value = record.value.as_ref()?;
        let (producer, rest) = value.split_first_chunk()?;
        let id = Self { producer: u64::from_le_bytes(*producer), sequence: u64::from_le_bytes(*rest.first_chunk()?) };
        (id.to_record(value.len() / 16).value.as_ref() == Some(value)).then_some(id)
    }

    /// Returns the digest of the records before this one, and this one. It depends on their order.
    pub(super) const fn add_to(self, digest: u64) -> u64 {
        (digest ^ self.producer << 32 ^ self.sequence).wrapping_mul(0x0000_0100_0000_01b3).rotate_left(29)
    }
}

/// An observation of a partition that contradicts an earlier one.
#[derive(Debug, thiserror::Error)]
pub(super) enum Contradiction {
    #[error("offset {offset} has {id}, and had {other}")]
    Replaced { offset: u64, id: RecordId, other: RecordId },
    #[error("{id} is at offset {offset}, and at {other_offset}")]
    Repeated { offset: u64, id: RecordId, other_offset: u64 },
    #[error("{id} is at offset {offset}, but {other} at {other_offset}")]
    Reordered { offset: u64, id: RecordId, other: RecordId, other_offset: u64 },
}

/// The records that anybody has seen in a partition.
#[derive(Debug, Default)]
pub(super) struct PartitionLog {
    by_offset: BTreeMap<u64, RecordId>,
    offsets: BTreeMap<RecordId, u64>,
}

impl PartitionLog {
    /// Records that `id` is at `offset`. Returns an error if that contradicts earlier observations.
    pub(super) fn observe(&mut self, offset: u64, id: RecordId) -> Result<(), Contradiction> {
        let other = *self.by_offset.entry(offset).or_insert(id);
        if other != id {
            return Err(Contradiction::Replaced { offset, id, other });
        }

        let other_offset = *self.offsets.entry(id).or_insert(offset);
        if other_offset != offset {
            return Err(Contradiction::Repeated { offset, id, other_offset });
        }

        let before = self.offsets.range(..id).next_back().filter(|(_, at)| **at > offset);
        let after = self.offsets.range(id..).nth(1).filter(|(_, at)| **at < offset);
        match before.into_iter().chain(after).find(|(other, _)| other.producer == id.producer) {
            Some((&other, &other_offset)) => Err(Contradiction::Reordered { offset, id, other, other_offset }),
            None => Ok(()),
        }
    }

    /// Returns the offset after the last record that was seen.
    pub(super) fn end(&self) -> u64 {
        self.by_offset.last_key_value().map_or(0, |(offset, _)| offset + 1)
    }

    /// Returns the records that were seen in a range of offsets.
    pub(super) fn range(&self, offsets: std::ops::Range<u64>) -> impl Iterator<Item = RecordId> {
        self.by_offset.range(offsets).map(|(_, id)| *id)
    }

    /// Returns the sequence after the last record of `producer` that was seen.
    pub(super) fn next_sequence(&self, producer: u64) -> u64 {
        let all = RecordId { producer, sequence: 0 }..=RecordId { producer, sequence: u64::MAX };
        self.offsets.range(all).next_back().map_or(0, |(id, _)| id.sequence + 1)
    }

    /// Returns whether the record was seen.
    pub(super) fn contains(&self, id: RecordId) -> bool {
        self.offsets.contains_key(&id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn observe(observations: &[(u64, u64, u64)]) -> Result<(), Contradiction> {
        let mut log = PartitionLog::default();
        observations
            .iter()
            .try_for_each(|&(offset, producer, sequence)| log.observe(offset, RecordId { producer, sequence }))
    }

    #[test]
    fn lost_repeated_and_reordered_records_are_found() {
        observe(&[(2, 1, 1), (0, 1, 0), (1, 2, 9), (0, 1, 0)]).unwrap();
        let error = |observations: &[_]| observe(observations).unwrap_err().to_string();
        assert_eq!(
            error(&[(0, 1, 0), (0, 2, 0)]),
            "offset 0 has record 0 of producer 2, and had record 0 of producer 1"
        );
        assert_eq!(error(&[(0, 1, 0), (1, 1, 0)]), "record 0 of producer 1 is at offset 1, and at 0");
        assert_eq!(
            error(&[(0, 1, 5), (1, 1, 4)]),
            "record 4 of producer 1 is at offset 1, but record 5 of producer 1 at 0"
        );
        assert!(observe(&[(1, 1, 4), (0, 1, 5)]).is_err());
    }
}
