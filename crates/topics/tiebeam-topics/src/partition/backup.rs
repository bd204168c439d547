//! Answers the queries of a backup, and applies the commands of a restore.

use bytes::Bytes;

use super::Partition;
use super::command::{self, AppendReply, CommitReply, RESTORE_BATCHES};
use super::error::{InvalidProgress, InvalidRestore};
use super::transfer::{Contents, ExportQuery, RestoreProgress};
use crate::Offset;
use crate::batch::EncodedBatch;

/// The size of the states at which a page of consumers is complete.
const PAGE_BYTES: usize = 4 * 1024 * 1024;

impl Partition {
    /// Answers an [`ExportQuery`]; `None` if `request` is another query.
    pub(super) fn answer_export(&self, request: &[u8]) -> Option<Bytes> {
        Some(match ExportQuery::decode(request)? {
            ExportQuery::Consumers { after } => {
                let mut bytes = 0;
                let rest = self.consumers.parts().filter(|(name, _)| **name > after);
                let page = rest.take_while(|(_, consumer)| {
                    let fits = bytes < PAGE_BYTES;
                    bytes += consumer.state.len();
                    fits
                });
                command::encode(&page.collect::<Vec<_>>())
            }

            ExportQuery::Contents => {
                let start = self.start();
                let end = self.end();
                let producers = self.producers.named();
                let compacted_to = self.segments().map(|(segments, _)| segments.compacted_to(start));
                let compacted_to = compacted_to.filter(|offset| *offset > start).unwrap_or_default();
                let open = self.producer_states.open.iter().filter_map(|(id, open)| Some((*id, open.first?)));
                command::encode(&Contents { start, end, compacted_to, producers, open: open.collect() })
            }
        })
    }

    /// Applies a command of a restore; `None` if `command` is another one.
    pub(super) fn apply_restore(&mut self, index: u64, command: &Bytes) -> Option<Bytes> {
        if command.first() == Some(&RESTORE_BATCHES) {
            let reply = match self.restore_batches(index, command.slice(1..)) {
                Ok(reply) => reply,
                Err(error) => AppendReply::Invalid { reason: error.to_string() },
            };
            return Some(command::encode(&reply));
        }

        let reply = match self.restore_progress(RestoreProgress::decode(command)?) {
            Ok(()) => CommitReply::Committed,
            Err(error) => CommitReply::Invalid { reason: error.to_string() },
        };
        Some(command::encode(&reply))
    }

    /// Appends batches at the offsets in their headers. A partition that never had a record begins at the first one.
    fn restore_batches(&mut self, index: u64, mut bytes: Bytes) -> Result<AppendReply, InvalidRestore> {
        let mut batches = Vec::new();
        while let Some(batch) = EncodedBatch::take_first(&mut bytes).map_err(InvalidRestore::Batch)? {
            batches.push(batch);
        }

        let (first, last) = batches.first().zip(batches.last()).ok_or(InvalidRestore::NoBatch)?;
        let base_offset = first.base_offset();
        let end = last.end_offset();
        let is_consecutive = batches.windows(2).all(|pair| pair[0].end_offset() == pair[1].base_offset());
        let offsets = u32::try_from(end.since(base_offset)).ok().filter(|_| is_consecutive);
        let offsets = offsets.ok_or(InvalidRestore::NotConsecutive)?;

        if end <= self.end() {
            return Ok(AppendReply::Duplicate { base_offset: Some(base_offset) });
        }
        if self.end() == Offset::ZERO {
            self.index.begin_at(base_offset);
            self.counters.records = base_offset.get();
            self.use_segments();
        }

        if base_offset != self.end() {
            return Err(InvalidRestore::NotAtEnd { base_offset, end: self.end() });
        }
        Ok(self.keep(index, &batches, offsets))
    }

    fn restore_progress(
        &mut self,
        RestoreProgress { consumers, producers }: RestoreProgress,
    ) -> Result<(), InvalidProgress> {
        let end = self.end();
        consumers.into_iter().try_for_each(|(name, consumer)| self.consumers.restore(name, consumer, end))?;
        producers.into_iter().try_for_each(|(name, appended)| self.producers.restore(name, appended, end))
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_log::StateMachine;
    use tiebeam_wire::ClusterVersion;

    use super::*;
    use crate::batch::{BatchBuilder, Record};
    use crate::partition::{Command, ConsumerState, STATE_BYTES_MAX, decode_reply};

    fn at(offset: u64) -> Offset {
        Offset::ZERO.advance(offset)
    }

    /// Returns the command with a batch of one record at each of `offsets`.
    fn batches(offsets: &[u64]) -> Bytes {
        let mut command = vec![RESTORE_BATCHES];
        for offset in offsets {
            let mut batch = BatchBuilder::default();
            batch.push(&Record { timestamp_ms: 5, ..Record::new("v") }).unwrap();
            command.extend_from_slice(batch.build(None).unwrap().with_base_offset(at(*offset)).bytes());
        }
        command.into()
    }

    fn consumers(partition: &Partition, after: &str) -> Vec<(String, ConsumerState)> {
        decode_reply(&partition.query(&ExportQuery::Consumers { after: after.to_owned() }.encode())).unwrap()
    }

    fn commit(partition: &mut Partition, consumer: &str, next: u64, state: Bytes) {
        let consumer = consumer.to_owned();
        let expected = Offset::ZERO;
        let next = at(next);
        partition.apply(9, &Command::CommitConsumer { consumer, expected, next, state }.encode());
    }

    #[test]
    fn restored_batches_keep_their_offsets_and_are_kept_once() {
        let mut partition = Partition::default();
        let mut index = 0;
        let mut apply = |offsets: &[u64]| {
            index += 1;
            decode_reply::<AppendReply>(&partition.apply(index, &batches(offsets))).unwrap()
        };
        assert_eq!(apply(&[70, 71]), AppendReply::Appended { base_offset: at(70) });
        assert_eq!(apply(&[70, 71]), AppendReply::Duplicate { base_offset: Some(at(70)) });
        for refused in [&[73][..], &[71, 72], &[72, 74], &[]] {
            assert!(matches!(apply(refused), AppendReply::Invalid { .. }), "{refused:?}");
        }
        assert_eq!(apply(&[72]), AppendReply::Appended { base_offset: at(72) });
        partition.check();
        assert_eq!((partition.start(), partition.end(), partition.uses_segments()), (at(70), at(73), true));
        let mut copy = Partition::default();
        copy.restore(&partition.snapshot()).unwrap();
        assert_eq!(copy, partition);
    }

    /// Sent between nodes and stored in logs and backups: a change of the format needs a new version.
    #[test]
    fn restore_commands_are_golden_and_need_cluster_version_3() {
        let mut source = Partition::default();
        source.apply(1, &batches(&[7]));
        commit(&mut source, "c", 8, Bytes::from_static(b"s"));
        let progress = RestoreProgress { consumers: consumers(&source, ""), producers: vec![("p".to_owned(), 3)] };
        assert_eq!(progress.encode()[..], *b"\x0a\x01\x01c\x08\x01s\x00\x01\x01p\x03");
        assert_eq!(batches(&[7])[..9], [9, 0, 0, 0, 0, 0, 0, 0, 7]);
        assert_eq!(ExportQuery::Consumers { after: "c".to_owned() }.encode(), *b"\x02\x00\x01c");
        assert_eq!(source.query(&ExportQuery::Contents.encode())[..], [1, 7, 8, 0, 0, 0]);
        for command in [batches(&[7]), progress.encode()] {
            assert_eq!(source.admit(&command, ClusterVersion::V2), Err(Bytes::new()));
            assert_eq!(source.admit(&command, ClusterVersion::V3), Ok(()));
        }
    }

    #[test]
    fn restored_progress_stays_within_the_records_and_never_resets_a_consumer() {
        let mut source = Partition::default();
        let mut target = Partition::default();
        source.apply(1, &batches(&[0, 1, 2]));
        commit(&mut source, "c", 2, Bytes::new());
        let progress = RestoreProgress { consumers: consumers(&source, ""), producers: vec![("p".to_owned(), 3)] };
        assert!(matches!(decode_reply(&target.apply(1, &progress.encode())), Ok(CommitReply::Invalid { .. })));
        target.apply(2, &batches(&[0, 1, 2]));
        target.apply(3, &progress.encode());
        assert_eq!((target.consumer("c"), target.appended_by("p")), (source.consumer("c"), 3));
        target.apply(4, &Command::MoveConsumer { consumer: "c".to_owned(), expected: Some(at(2)), to: at(3) }.encode());
        assert!(matches!(decode_reply(&target.apply(5, &progress.encode())), Ok(CommitReply::Committed)));
        assert_eq!(target.extent().consumers, [("c".to_owned(), at(3))]);
        target.check();
    }

    #[test]
    fn large_states_of_consumers_come_in_pages() {
        let mut partition = Partition::default();
        partition.apply(1, &batches(&[0]));
        for name in ["a", "b", "c", "d", "e"] {
            commit(&mut partition, name, 1, vec![0; STATE_BYTES_MAX].into());
        }
        assert_eq!(["", "d", "e"].map(|after| consumers(&partition, after).len()), [4, 1, 0]);
    }
}
