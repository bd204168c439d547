//! Deletes records, and notes in the same step which of them each reader hadn't finished.

mod ledger;
mod message;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use bytes::Bytes;

pub(super) use self::ledger::Ledger;
use self::ledger::Mark;
pub(crate) use self::message::{LossCommand, LossQuery, Positions};
use super::Partition;
use super::command::{self, Command, TrimReply};
use super::name::is_name;
use super::queues::QueueState;
use crate::Offset;
use crate::loss::{Loss, Reader};
use crate::offset_ranges::OffsetRanges;

/// Ends the name of the offset up to which a redrive was requested. It is no position of a reader. Applying the log
/// depends on this text, so it must stay even if redrives change their names.
const REDRIVE_REQUEST: &str = ":redrive";

#[doc(hidden)]
impl Partition {
    /// Returns the losses of the readers in this partition, which has the number `partition`.
    #[must_use]
    pub fn losses(&self, partition: u32) -> Vec<Loss> {
        self.losses.losses(partition)
    }

    /// Returns the losses that no event has yet, each with the command to propose once its event is stored.
    #[must_use]
    pub fn unreported_losses(&self, partition: u32) -> Vec<(Loss, Bytes)> {
        let with_command = |(loss, mark): (Loss, Mark)| {
            let command = LossCommand::Reported { reader: loss.reader.clone(), mark };
            (loss, command.encode())
        };
        self.losses.unreported(partition).map(with_command).collect()
    }

    /// Returns the first kept offset that each reader with a position here hasn't finished.
    #[must_use]
    pub fn first_unfinished(&self) -> BTreeMap<Reader, Offset> {
        let Positions { start, mut readers } = self.positions();
        for (name, queue) in &self.queues.0 {
            if let Some(open) = open_jobs(queue, start..Offset::MAX).next() {
                readers.insert(Reader::queue(name), open);
            }
        }
        readers
    }
}

impl Partition {
    pub(super) fn apply_loss(&mut self, command: LossCommand) -> Bytes {
        match command {
            LossCommand::Delete { before, readers, gaps } => {
                self.note_losses(before.min(self.end()), readers, &gaps);
                self.apply_command(Command::DeleteRecords { before })
            }
            LossCommand::Skipped { reader, offset } => {
                if is_name(&reader.name) && offset < self.end() {
                    self.losses.add_once(&reader, offset);
                }
                command::encode(&TrimReply { start: self.start() })
            }
            LossCommand::Reported { reader, mark } => {
                self.losses.mark_reported(&reader, mark);
                command::encode(&TrimReply { start: self.start() })
            }
        }
    }

    /// Answers a [`LossQuery`]; `None` if `request` is another query.
    pub(super) fn answer_losses(&self, request: &[u8]) -> Option<Bytes> {
        Some(match LossQuery::decode(request)? {
            LossQuery::Positions => command::encode(&self.positions()),
            LossQuery::Losses { partition } => command::encode(&self.losses(partition)),
        })
    }

    fn positions(&self) -> Positions {
        let start = self.start();
        let mut readers = BTreeMap::new();
        for (name, consumer) in self.consumers.parts().filter(|(name, _)| !name.ends_with(REDRIVE_REQUEST)) {
            readers.insert(Reader::group(name), consumer.offset.max(start));
        }
        for (name, queue) in &self.queues.0 {
            let (_, next) = queue.unfinished();
            readers.insert(Reader::queue(name), next.max(start));
        }
        Positions { start, readers }
    }

    fn note_losses(&mut self, before: Offset, others: BTreeSet<Reader>, gaps: &[Range<Offset>]) {
        if tiebeam_world::mutation("skip-silently") {
            return;
        }

        let Positions { start, mut readers } = self.positions();
        for reader in others.into_iter().filter(|reader| is_name(&reader.name)) {
            readers.entry(reader).or_insert(start);
        }

        for (name, queue) in &self.queues.0 {
            let reader = Reader::queue(name);
            for job in open_jobs(queue, start..before) {
                self.losses.add(&reader, job..job.advance(1), 1);
            }
        }

        for (reader, position) in readers {
            let done = self.consumers.done().get(&reader.name).filter(|_| reader == Reader::group(&reader.name));
            let (first, records) = match done {
                Some(done) => open_records_within(position..before, gaps, done.clone()),
                None => records_within(position..before, gaps),
            };
            if records > 0 {
                self.losses.add(&reader, first..before, records);
            }
        }
    }
}

/// Returns the jobs within `offsets` that were delivered and aren't finished, in ascending order.
fn open_jobs(queue: &QueueState, offsets: Range<Offset>) -> impl Iterator<Item = Offset> {
    let (open, _) = queue.unfinished();
    open.filter(move |job| offsets.contains(job))
}

/// Returns the offset of the first record within `offsets`, and the number of records there.
fn records_within(offsets: Range<Offset>, gaps: &[Range<Offset>]) -> (Offset, u64) {
    let mut first = offsets.start;
    let mut records = offsets.end.since(offsets.start);
    for gap in gaps {
        if gap.contains(&first) {
            first = gap.end;
        }
        let overlap = gap.end.min(offsets.end).since(gap.start.max(offsets.start));
        records = records.saturating_sub(overlap);
    }
    (first, records)
}

/// As [`records_within`], without the records that are `done`.
fn open_records_within(offsets: Range<Offset>, gaps: &[Range<Offset>], mut done: OffsetRanges) -> (Offset, u64) {
    done.extend(gaps.iter().cloned());
    (done.first_absent(offsets.start), done.count_absent(offsets))
}

#[cfg(test)]
mod tests;
