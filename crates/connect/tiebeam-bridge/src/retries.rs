//! Keeps a record that the other system refuses from multiplying its neighbours.
//!
//! After a failed write, any of its records may be stored. So they are written again in parts that begin with one
//! record and double. The parts that succeed aren't repeated, and soon the refused record fails alone.

use std::collections::BTreeMap;
use std::sync::Arc;

use tiebeam_topics::Offset;

use crate::sink::Outbound;

/// The topic, its incarnation, the partition and the offset of a record.
type RecordId = (Arc<str>, u64, u32, Offset);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// It was in a write that failed.
    Failed,
    /// It was written, but a later record has kept its position from being stored.
    Written,
}

/// What to do with the next records, and their number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Skip(usize),
    Write(usize),
}

/// The records of the failed runs of a bridge on this node.
#[derive(Debug, Default)]
pub(crate) struct Retries(BTreeMap<RecordId, State>);

impl Retries {
    /// Returns the step for the first of `records`, which must not be empty. `last` is the write before.
    pub(crate) fn next_step(&self, records: &[Outbound], last: &[Outbound]) -> Step {
        if self.0.is_empty() {
            return Step::Write(records.len());
        }

        let state = self.state(&records[0]);
        let alike = records.iter().take_while(|record| self.state(record) == state);
        match state {
            None => Step::Write(alike.count()),
            Some(State::Written) => Step::Skip(alike.count()),
            Some(State::Failed) => {
                // Kafka's partitions refuse independently, so each one begins with a single record.
                let is_related =
                    |record: &&Outbound| partition(record) == partition(&records[0]) && self.state(record) == state;
                let count_max = 2 * last.iter().filter(is_related).count();
                Step::Write(alike.take_while(is_related).take(count_max.max(1)).count())
            }
        }
    }

    /// Notes that the write of `failed` has ended a run, after `written` had succeeded.
    pub(crate) fn note_failure(&mut self, written: &[Outbound], failed: &[Outbound]) {
        self.0.extend(written.iter().filter_map(id).map(|id| (id, State::Written)));
        self.0.extend(failed.iter().filter_map(id).map(|id| (id, State::Failed)));
    }

    /// Forgets records whose position is about to be stored, and those before them in their partitions.
    pub(crate) fn forget(&mut self, records: &[Outbound]) {
        if self.0.is_empty() {
            return;
        }
        for (topic, incarnation, partition, offset) in records.iter().filter_map(id) {
            let first = (Arc::clone(&topic), incarnation, partition, Offset::ZERO);
            self.0.extract_if(first..=(topic, incarnation, partition, offset), |_, _| true).for_each(drop);
        }
    }

    fn state(&self, record: &Outbound) -> Option<State> {
        self.0.get(&id(record)?).copied()
    }
}

fn id(outbound: &Outbound) -> Option<RecordId> {
    let origin = outbound.origin.as_ref()?;
    Some((Arc::clone(&origin.topic), origin.incarnation, origin.partition, outbound.record.offset))
}

fn partition(outbound: &Outbound) -> Option<u32> {
    outbound.origin.as_ref().map(|origin| origin.partition)
}

#[cfg(test)]
mod tests {
    use tiebeam_topics::batch::Record;

    use super::*;
    use crate::sink::Origin;

    /// Writes to a sink that stores all records of a write except the one at `refused`, and then fails.
    fn run(retries: &mut Retries, records: &[Outbound], refused: usize, copies: &mut [u32]) {
        let mut done = 0;
        let mut last = 0..0;
        while done < records.len() {
            match retries.next_step(&records[done..], &records[last.clone()]) {
                Step::Skip(count) => done += count,
                Step::Write(count) => {
                    last = done..done + count;
                    last.clone().filter(|index| *index != refused).for_each(|index| copies[index] += 1);
                    if last.contains(&refused) {
                        retries.note_failure(&records[..done], &records[last]);
                        return;
                    }
                    done += count;
                }
            }
        }
        retries.forget(records);
    }

    #[test]
    fn lasting_refusal_makes_few_copies_of_other_records_and_loses_none() {
        let outbound = |number: u32| Outbound {
            origin: Some(Origin { topic: "orders".into(), incarnation: 1, partition: number / 64 }),
            record: Record { offset: Offset::ZERO.advance(u64::from(number % 64)), ..Record::default() },
        };
        let records: Vec<Outbound> = (0..128).map(outbound).collect();
        for refused in 0..128 {
            let mut retries = Retries::default();
            let mut copies = [0_u32; 128];
            for _ in 0..30 {
                run(&mut retries, &records, refused, &mut copies);
            }
            run(&mut retries, &records, usize::MAX, &mut copies);
            assert!(copies.iter().all(|count| (1..=8).contains(count)), "{refused}: {copies:?}");
            assert!(retries.0.is_empty());
        }
    }
}
