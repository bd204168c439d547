//! The records that a consumer has finished beyond its offset, because an earlier one is still open.
//!
//! A commit only adds ranges, so it names just the new ones, and may come twice. A move of the consumer forgets them.
//!
//! After a recovery, new records get the offsets of lost ones. So a commit names the generation of the partition in
//! which its records were read, and counts in no other.

mod messages;

use std::collections::BTreeMap;

use bytes::Bytes;

pub(crate) use self::messages::{CommitDone, DoneQuery};
use super::Partition;
use super::command::{self, CommitReply};
use crate::Offset;
use crate::offset_ranges::OffsetRanges;

/// The most separate ranges of done records that a partition keeps for a consumer. It forgets the highest ones beyond
/// that, whose records then come again.
pub(crate) const DONE_RANGES_MAX: usize = 200_000;

impl Partition {
    /// Returns the number of open records of each consumer that has finished records beyond its offset. For the
    /// others, all kept records from the offset on are open.
    #[must_use]
    #[doc(hidden)]
    pub fn lags_with_done_records(&self) -> BTreeMap<String, u64> {
        let mut lags = BTreeMap::new();
        for (name, done) in self.consumers.done() {
            let offset = self.consumers.find(name).map_or(Offset::ZERO, |consumer| consumer.offset);
            lags.insert(name.clone(), done.count_absent(offset.max(self.start())..self.end()));
        }
        lags
    }

    /// Answers a [`DoneQuery`]; `None` if `request` is another query.
    pub(super) fn answer_done(&self, request: &[u8]) -> Option<Bytes> {
        Some(match DoneQuery::decode(request)? {
            DoneQuery::Ranges { consumer } => {
                let none = OffsetRanges::default();
                command::encode(self.consumers.done().get(&consumer).unwrap_or(&none))
            }
            DoneQuery::Lags => command::encode(&self.lags_with_done_records()),
            DoneQuery::Generation => command::encode(&self.producers.generation()),
        })
    }

    pub(super) fn commit_done(&mut self, commit: CommitDone) -> CommitReply {
        let CommitDone { consumer, generation, expected, next, done } = commit;
        if generation != self.producers.generation() {
            let reason = "partition was recovered, so other records may have the offsets that were read".to_owned();
            return CommitReply::Invalid { reason };
        }

        let end = self.end();
        if done.end() > end {
            let reason = format!("records up to {} are done, but the partition ends at {end}", done.end());
            return CommitReply::Invalid { reason };
        }
        if self.consumers.find(&consumer).is_some_and(|found| !found.state.is_empty()) {
            return CommitReply::Invalid { reason: "consumer keeps state, so it finishes records in order".to_owned() };
        }

        let reply = if next == expected {
            self.consumers.confirm(&consumer, expected)
        } else {
            self.consumers.commit(consumer.clone(), expected..next, Bytes::new(), end)
        };
        if reply == CommitReply::Committed {
            self.consumers.add_done(consumer, &done, DONE_RANGES_MAX);
        }
        reply
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tiebeam_log::StateMachine;
    use tiebeam_wire::ClusterVersion;

    use super::*;
    use crate::batch::{BatchBuilder, Record};
    use crate::partition::{Command, LossCommand, RenumberProducers, append, decode_reply};

    fn at(offset: u64) -> Offset {
        Offset::ZERO.advance(offset)
    }

    /// Returns a partition with this many thousands of records.
    fn partition(thousands: u64) -> Partition {
        let mut batch = BatchBuilder::default();
        (0..1_000).for_each(|_| batch.push(&Record::new("v")).unwrap());
        let command = append(&batch.build(None).unwrap());

        let mut partition = Partition::default();
        for index in 1..=thousands {
            partition.apply(index, &command);
        }
        partition
    }

    fn commit(expected: u64, next: u64, done: &[(u64, u64)]) -> Bytes {
        let done = done.iter().map(|(start, end)| at(*start)..at(*end)).collect::<Vec<_>>().into();
        CommitDone { consumer: "c".to_owned(), generation: 0, expected: at(expected), next: at(next), done }.encode()
    }

    fn apply(partition: &mut Partition, command: &Bytes) -> CommitReply {
        decode_reply(&partition.apply(1_000, command)).unwrap()
    }

    fn done(partition: &Partition) -> Vec<(u64, u64)> {
        let answer = partition.query(&DoneQuery::Ranges { consumer: "c".to_owned() }.encode());
        let ranges: OffsetRanges = decode_reply(&answer).unwrap();
        ranges.iter().map(|range| (range.start.get(), range.end.get())).collect()
    }

    /// Sent between nodes and stored in logs: a change of the format needs a new version.
    #[test]
    fn done_records_are_golden_and_need_cluster_version_5() {
        let mut partition = partition(1);
        let command = commit(0, 2, &[(3, 5)]);
        assert_eq!(command[..], *b"\x17\x01c\x00\x00\x02\x01\x03\x05");
        assert_eq!(partition.admit(&command, ClusterVersion::V4), Err(Bytes::new()));
        assert_eq!(partition.admit(&command, ClusterVersion::V5), Ok(()));

        apply(&mut partition, &command);
        assert_eq!(DoneQuery::Ranges { consumer: "c".to_owned() }.encode(), b"\x07\x00\x01c");
        assert_eq!(partition.query(b"\x07\x00\x01c")[..], *b"\x01\x01\x03\x05");
        assert_eq!(DoneQuery::Lags.encode(), b"\x07\x01");
        assert_eq!(partition.query(b"\x07\x01")[..], *b"\x01\x01\x01c\xfb\xe4\x03");
        assert_eq!(DoneQuery::Generation.encode(), b"\x07\x02");
        assert_eq!(partition.query(b"\x07\x02")[..], *b"\x01\x00");
        assert!(partition.snapshot().starts_with(b"\x0b\x02\0\0\0\x01\x01\x06\0\0\0\x01\x01c\x01\x03\x05\x02"));
    }

    #[test]
    fn commits_add_done_records_until_the_offset_passes_them() {
        let mut partition = partition(1);
        for command in [commit(0, 0, &[(1, 4)]), commit(0, 0, &[(6, 9)]), commit(0, 5, &[(9, 10)])] {
            assert_eq!([(); 2].map(|()| apply(&mut partition, &command)), [const { CommitReply::Committed }; 2]);
        }
        assert_eq!(done(&partition), [(6, 10)]);
        assert_eq!(partition.lags_with_done_records()["c"], 991);

        assert_eq!(apply(&mut partition, &commit(0, 0, &[(20, 30)])), CommitReply::Conflict { offset: at(5) });
        assert!(matches!(apply(&mut partition, &commit(5, 5, &[(20, 1_001)])), CommitReply::Invalid { .. }));
        assert_eq!(done(&partition), [(6, 10)]);

        let consumer = "c".to_owned();
        let plain = Command::CommitConsumer { consumer, expected: at(5), next: at(10), state: Bytes::new() };
        apply(&mut partition, &plain.encode());
        assert!(partition.lags_with_done_records().is_empty());
    }

    #[test]
    fn commit_of_records_that_were_read_before_a_recovery_is_refused() {
        let mut partition = partition(1);
        apply(&mut partition, &commit(0, 2, &[]));
        partition.apply(1_001, &RenumberProducers { id_min: 0 }.encode());

        for stale in [commit(2, 2, &[(3, 5)]), commit(2, 5, &[])] {
            assert!(matches!(apply(&mut partition, &stale), CommitReply::Invalid { .. }));
        }
        assert_eq!(partition.consumer("c").unwrap().offset, at(2));
        assert_eq!(done(&partition), []);

        let generation = decode_reply(&partition.query(&DoneQuery::Generation.encode())).unwrap();
        let current = CommitDone { generation, ..CommitDone::decode(&commit(2, 5, &[])).unwrap() };
        assert_eq!(apply(&mut partition, &current.encode()), CommitReply::Committed);
    }

    #[test]
    fn consumer_that_is_moved_or_removed_gets_its_done_records_again() {
        let consumer = "c".to_owned();
        let moved = |to| Command::MoveConsumer { consumer: "c".to_owned(), expected: Some(at(2)), to: at(to) };
        for change in [moved(0), moved(2), Command::RemoveConsumer { consumer }] {
            let mut partition = partition(1);
            apply(&mut partition, &commit(0, 2, &[(3, 5)]));
            apply(&mut partition, &change.encode());
            assert_eq!(done(&partition), [], "{change:?}");
        }
    }

    #[test]
    fn deleted_records_that_were_done_are_no_loss() {
        let mut partition = partition(1);
        apply(&mut partition, &commit(0, 2, &[(3, 50)]));
        let gaps = vec![at(40)..at(55), at(58)..at(59)];
        partition.apply(1_001, &LossCommand::Delete { before: at(60), readers: BTreeSet::new(), gaps }.encode());
        assert_eq!(partition.losses(0)[0].records, 5);
    }

    #[test]
    fn snapshot_keeps_as_many_ranges_as_the_limit_allows() {
        let mut partition = partition(401);
        let ranges: Vec<_> = (0..DONE_RANGES_MAX as u64 + 9).map(|number| (2 * number + 1, 2 * number + 2)).collect();
        assert_eq!(apply(&mut partition, &commit(0, 0, &ranges)), CommitReply::Committed);

        let mut restored = Partition::default();
        restored.restore(&partition.snapshot()).unwrap();
        restored.check();
        assert_eq!(done(&restored), ranges[..DONE_RANGES_MAX]);
    }
}
