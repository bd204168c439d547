//! Records which leader appended which offsets, as Kafka's `LeaderEpochFileCache` does, and the epochs that groups have
//! committed with their offsets. An epoch is a term of Raft.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Offset;

/// The most epochs that a partition remembers. Records of earlier ones have no epoch.
const EPOCHS_MAX: usize = 1_000;

/// The first offset of each leader that has appended records since the partition uses segments.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaderEpochs(Vec<(u64, Offset)>);

impl LeaderEpochs {
    /// Returns the epoch of the leader that appended `offset`, if it is known. Offsets beyond the end of the partition
    /// get the last one.
    #[must_use]
    pub fn at(&self, offset: Offset) -> Option<u64> {
        self.0[..self.count_up_to(offset)].last().map(|(epoch, _)| *epoch)
    }

    /// Returns the last epoch up to `epoch` that has records, or `epoch` itself, and the offset at which a later one
    /// begins. Returns `None` if no later leader has appended records.
    #[must_use]
    pub fn end_of(&self, epoch: u64) -> Option<(u64, Offset)> {
        let (earlier, later) = self.0.split_at(self.0.partition_point(|(other, _)| *other <= epoch));
        later.first().map(|(_, start)| (earlier.last().map_or(epoch, |(found, _)| *found), *start))
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Notes that the leader of `epoch` appends at `offset`.
    pub(super) fn append(&mut self, epoch: u64, offset: Offset) {
        if epoch > self.0.last().map_or(0, |(last, _)| *last) {
            self.0.drain(..self.0.len().saturating_sub(EPOCHS_MAX - 1));
            self.0.push((epoch, offset));
        }
    }

    /// Forgets the epochs that ended at or before `start`.
    pub(super) fn remove_before(&mut self, start: Offset) {
        self.0.drain(..self.count_up_to(start).saturating_sub(1));
    }

    fn count_up_to(&self, offset: Offset) -> usize {
        self.0.partition_point(|(_, start)| *start <= offset)
    }
}

/// The last offset that each consumer has committed with an epoch, and that epoch.
pub(super) type CommittedEpochs = BTreeMap<String, (Offset, u32)>;

#[cfg(test)]
mod tests {
    use tiebeam_log::StateMachine;

    use super::*;
    use crate::batch::{BatchBuilder, Record};
    use crate::partition::{Command, Partition, ProducerQuery, SetOffset, USE_SEGMENTS, append};

    const fn at(offset: u64) -> Offset {
        Offset::ZERO.advance(offset)
    }

    /// Appends one record in each of the `terms`. The first one comes before the partition uses segments.
    fn partition(terms: impl IntoIterator<Item = u64>) -> Partition {
        let mut partition = Partition::default();
        let mut builder = BatchBuilder::default();
        builder.push(&Record::new("v")).unwrap();
        let command = append(&builder.build(None).unwrap());
        for (number, term) in (1..).zip(terms) {
            partition.set_term(term);
            partition.apply(2 * number, &command);
            partition.apply(2 * number + 1, &USE_SEGMENTS);
        }
        partition
    }

    #[test]
    fn records_keep_the_epoch_of_their_leader_until_they_are_deleted() {
        let mut partition = partition([1, 2, 2, 5, 7]);
        let of_offsets = |partition: &Partition| [0, 1, 2, 3, 4, 5].map(|offset| partition.epochs.at(at(offset)));
        assert_eq!(of_offsets(&partition), [None, Some(2), Some(2), Some(5), Some(7), Some(7)]);
        let ends = [1, 2, 4, 5, 7, 8].map(|epoch| partition.epochs.end_of(epoch));
        assert_eq!(ends, [Some((1, at(1))), Some((2, at(3))), Some((2, at(3))), Some((5, at(4))), None, None]);

        partition.apply(99, &Command::DeleteRecords { before: at(3) }.encode());
        assert_eq!(of_offsets(&partition), [None, None, None, Some(5), Some(7), Some(7)]);
    }

    #[test]
    fn oldest_epochs_are_forgotten() {
        let epochs = partition(1..=2_000).epochs;
        assert_eq!([999, 1_000, 1_999].map(|offset| epochs.at(at(offset))), [None, Some(1_001), Some(2_000)]);
    }

    fn commit(partition: &mut Partition, offset: u64, leader_epoch: Option<u32>) {
        let expected = partition.consumer("g").map(|found| found.offset);
        partition.apply(99, &SetOffset { consumer: "g".to_owned(), expected, to: at(offset), leader_epoch }.encode());
    }

    #[test]
    fn committed_epoch_belongs_to_its_offset() {
        let mut partition = partition([1, 2]);
        let consumer = || "g".to_owned();
        for epoch in [Some(2), None, Some(7)] {
            commit(&mut partition, 1, epoch);
            assert_eq!(partition.offset_with_epoch("g"), Some((at(1), epoch)));
        }
        partition
            .apply(100, &Command::MoveConsumer { consumer: consumer(), expected: Some(at(1)), to: at(2) }.encode());
        assert_eq!(partition.offset_with_epoch("g"), Some((at(2), None)));
        partition.apply(101, &Command::RemoveConsumer { consumer: consumer() }.encode());
        assert!(partition.committed_epochs.is_empty());
    }

    /// Sent between nodes and stored in snapshots: a change of the format needs a new version.
    #[test]
    fn formats_are_golden() {
        let mut partition = partition([1, 2, 2, 5]);
        let golden = [1, 2, 2, 1, 5, 3];
        commit(&mut partition, 3, Some(2));
        assert_eq!(ProducerQuery::Offset { group: "g".to_owned() }.encode(), [4, 5, 1, b'g']);
        assert_eq!(partition.query(&[4, 5, 1, b'g'])[..], [1, 1, 3, 1, 2]);
        assert_eq!(ProducerQuery::LeaderEpochs.encode(), [4, 4]);
        assert_eq!(partition.query(&[4, 4]), golden[..]);
        let snapshot = partition.snapshot();
        let mut restored = Partition::default();
        assert!(
            snapshot.starts_with(&[&[8, 6, 0, 0, 0], &golden[..], &[6, 0, 0, 0, 1, 1, 1, b'g', 3, 2, 5]].concat()),
            "{snapshot:?}"
        );
        restored.restore(&snapshot).unwrap();
        assert_eq!(restored, partition);
    }
}
