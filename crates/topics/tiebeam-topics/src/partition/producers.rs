//! The producers of a partition and their sequences, so that each batch is stored once.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_log::CommandSequence;
use tiebeam_wire::codec;

use super::command::{AppendReply, OpenReply, Opened};
use super::error::InvalidProgress;
use super::name::is_name;
use crate::Offset;
use crate::batch::{ProducerStamp, SEQUENCE_MODULUS};

/// Batches of each producer whose offsets are remembered; a producer has at most this many in flight. Further ones
/// wait.
pub const RECENT_BATCHES: usize = 5;

/// The most producers of a partition; more can't be opened. The longest idle temporary producer is forgotten first to
/// make room.
pub const PRODUCERS_MAX: usize = 10_000;

/// The prefix of names that are used for one process only. When a partition has [`PRODUCERS_MAX`], it forgets the one
/// that was idle for longest.
pub const TEMPORARY_PREFIX: &str = "temporary/";

/// Returns the name under which a producer of a Kafka client appends before cluster version 3.
#[must_use]
#[doc(hidden)]
pub fn name_of_kafka_producer(id: i64, epoch: i16) -> String {
    format!("{TEMPORARY_PREFIX}kafka/{id:x}/{epoch}")
}

/// Openings of each producer that are recognised when they are proposed again.
const NONCES: usize = 4;

/// First byte of [`RenumberProducers`].
const RENUMBER_PRODUCERS: u8 = 21;

/// The least number of ids that [`RenumberProducers`] skips, in case the clock is behind.
const SKIPPED_IDS_MIN: i64 = 1 << 32;

/// Gives all producers new ids, because lost entries may have given out ids, epochs and sequences that would be used
/// again. Only a recovery writes it, from cluster version 4 on; no client can propose it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(clippy::exhaustive_structs, reason = "its fields are the format of a log command")]
pub struct RenumberProducers {
    /// The lowest new id.
    pub id_min: i64,
}

impl RenumberProducers {
    /// Encodes the command for the log.
    #[must_use]
    pub fn encode(self) -> Bytes {
        codec::encode(RENUMBER_PRODUCERS, &self).into()
    }

    /// Reads `command`; `None` if it is another command.
    pub(super) fn decode(command: &[u8]) -> Option<Self> {
        codec::decode(RENUMBER_PRODUCERS, command).ok()
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Producers {
    by_id: BTreeMap<i64, Producer>,
    ids: BTreeMap<String, i64>,
    next_id: i64,
    /// Counts openings and appends.
    uses: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Producer {
    name: String,
    /// The value of [`Producers::uses`] at its last use.
    last_use: u64,
    epoch: i16,
    /// Counts its records; modulo 2^31 it is the sequence that comes next.
    appended: u64,
    recent: VecDeque<Recent>,
    openings: VecDeque<Opening>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Recent {
    pub(super) base_sequence: i32,
    pub(super) records: u32,
    pub(super) base_offset: Offset,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Opening {
    nonce: u64,
    producer_id: i64,
    epoch: i16,
}

impl Producers {
    /// Restores the producers from [`Producers::parts`]. Returns `None` if these are inconsistent.
    pub(super) fn from_parts(next_id: i64, parts: Vec<(i64, Producer)>) -> Option<Self> {
        let mut producers = Self { next_id, ..Self::default() };
        for (id, producer) in parts {
            producers.uses = producers.uses.max(producer.last_use);
            let same_name = producers.ids.insert(producer.name.clone(), id);
            let same_id = producers.by_id.insert(id, producer);
            if same_name.is_some() || same_id.is_some() || id >= next_id {
                return None;
            }
        }
        Some(producers)
    }

    pub(super) fn parts(&self) -> (i64, impl Iterator<Item = (&i64, &Producer)>) {
        (self.next_id, self.by_id.iter())
    }

    pub(super) fn open(&mut self, name: String, nonce: u64) -> OpenReply {
        if !is_name(&name) {
            return OpenReply::Refused { reason: format!("producer name of {} bytes", name.len()) };
        }
        let Some(&id) = self.ids.get(&name) else {
            return self.insert(name, nonce);
        };
        let producer = self.by_id.get_mut(&id).expect("a known name has a known id");

        // Returns the earlier grant. If another process has opened the producer since, this one is fenced and must
        // learn of it, instead of fencing the other one.
        if let Some(again) = producer.openings.iter().find(|opening| opening.nonce == nonce) {
            let Opening { producer_id, epoch, .. } = *again;
            return OpenReply::Opened(Opened { producer_id, epoch, appended: producer.appended });
        }

        let (id, epoch) = match producer.epoch.checked_add(1) {
            Some(epoch) => (id, epoch),
            None => (self.renumber(id), 0),
        };
        self.uses += 1;
        let producer = self.by_id.get_mut(&id).expect("it was found, and maybe renumbered, just now");
        producer.last_use = self.uses;
        producer.begin_epoch(id, epoch, nonce)
    }

    /// Records a batch that gets the offset `end`. Returns the reply if the batch must not be stored.
    pub(super) fn append(&mut self, stamp: ProducerStamp, records: u32, end: Offset) -> Result<(), AppendReply> {
        let ProducerStamp { id, epoch, base_sequence } = stamp;
        let Some(producer) = self.by_id.get_mut(&id) else {
            // Ids are assigned in ascending order, so a lower one is this producer's own from before a recovery, or
            // from before its epochs ran out.
            return Err(if id < self.next_id {
                AppendReply::Fenced { epoch: i16::MAX }
            } else {
                AppendReply::Invalid { reason: format!("producer id {id} was never given out") }
            });
        };

        if epoch < producer.epoch {
            return Err(AppendReply::Fenced { epoch: producer.epoch });
        }
        if epoch > producer.epoch {
            return Err(AppendReply::Invalid { reason: format!("epoch {epoch} of producer {id} was never given out") });
        }
        producer.check_sequence(base_sequence, records)?;

        self.uses += 1;
        producer.last_use = self.uses;
        producer.appended += u64::from(records);

        if producer.recent.len() == RECENT_BATCHES {
            producer.recent.pop_front();
        }
        producer.recent.push_back(Recent { base_sequence, records, base_offset: end });
        Ok(())
    }

    /// Returns the reply to a batch that is stored already; `None` for any other batch.
    pub(super) fn as_duplicate(&self, stamp: ProducerStamp, records: u32) -> Option<AppendReply> {
        let producer = self.by_id.get(&stamp.id).filter(|producer| producer.epoch == stamp.epoch)?;
        let reply = producer.check_sequence(stamp.base_sequence, records).err();
        reply.filter(|reply| matches!(reply, AppendReply::Duplicate { .. }))
    }

    /// Returns whether records are missing between the stored ones of a producer and those of `sequence`.
    pub(super) fn is_ahead(&self, sequence: CommandSequence) -> bool {
        let producer = self.by_id.get(&sequence.sender).filter(|producer| producer.epoch == sequence.epoch);
        producer.is_some_and(|producer| {
            matches!(producer.check_sequence(sequence.first as i32, 1), Err(AppendReply::OutOfOrder { .. }))
        })
    }

    /// Returns the last batches of a producer; `None` if it is unknown.
    pub(super) fn recent(&self, name: &str) -> Option<VecDeque<Recent>> {
        Some(self.by_id.get(self.ids.get(name)?)?.recent.clone())
    }

    pub(super) fn appended(&self, name: &str) -> u64 {
        let producer = self.ids.get(name).and_then(|id| self.by_id.get(id));
        producer.map_or(0, |producer| producer.appended)
    }

    /// Returns the producers that aren't temporary, each with the number of its records.
    pub(super) fn named(&self) -> Vec<(String, u64)> {
        let names = self.ids.keys().filter(|name| !name.starts_with(TEMPORARY_PREFIX));
        names.map(|name| (name.clone(), self.appended(name))).collect()
    }

    /// Adds a producer from a backup to a partition that ends at `end`, unless it has one of that name.
    pub(super) fn restore(&mut self, name: String, appended: u64, end: Offset) -> Result<(), InvalidProgress> {
        if self.ids.contains_key(&name) {
            return Ok(());
        }
        if appended > end.get() {
            return Err(InvalidProgress::Producer { name, appended, end });
        }

        let id = match self.open(name, 0) {
            OpenReply::Opened(opened) => opened.producer_id,
            OpenReply::Refused { reason } => return Err(InvalidProgress::Refused { reason }),
        };
        if let Some(producer) = self.by_id.get_mut(&id) {
            producer.appended = appended;
            producer.openings = VecDeque::new();
        }
        Ok(())
    }

    /// Returns a number that each recovery changes, since it skips more ids than one generation has.
    pub(super) const fn generation(&self) -> u64 {
        (self.next_id / (SKIPPED_IDS_MIN / 2)).cast_unsigned()
    }

    /// Fences all ids that were given out. A producer that repeats its opening learns its new one.
    pub(super) fn renumber_all(&mut self, RenumberProducers { id_min }: RenumberProducers) {
        if tiebeam_world::mutation("ignore-epoch") {
            return;
        }
        self.next_id = id_min.max(self.next_id + SKIPPED_IDS_MIN);
        for (old, mut producer) in std::mem::take(&mut self.by_id) {
            let id = self.next_id;
            self.next_id += 1;
            for opening in producer.openings.iter_mut().filter(|opening| opening.producer_id == old) {
                opening.producer_id = id;
            }
            self.ids.insert(producer.name.clone(), id);
            self.by_id.insert(id, producer);
        }
    }

    pub(super) fn count(&self) -> u32 {
        self.by_id.len() as u32
    }

    pub(super) fn check(&self, end: Offset) {
        assert_eq!(self.ids.len(), self.by_id.len());
        for (id, producer) in &self.by_id {
            assert_eq!(self.ids.get(&producer.name), Some(id));
            assert!(*id < self.next_id, "producer {id} was given out, next is {}", self.next_id);
            assert!(producer.recent.len() <= RECENT_BATCHES);
            assert!(producer.openings.len() <= NONCES);
            assert!(producer.appended <= end.get(), "{} of {end} records", producer.appended);
        }
    }

    fn insert(&mut self, name: String, nonce: u64) -> OpenReply {
        if self.by_id.len() == PRODUCERS_MAX && !self.evict() {
            return OpenReply::Refused { reason: format!("partition has {PRODUCERS_MAX} producers, the most it may") };
        }
        let id = self.next_id;
        self.next_id += 1;
        self.ids.insert(name.clone(), id);
        self.uses += 1;
        let recent = VecDeque::new();
        let openings = VecDeque::new();
        let producer = Producer { name, last_use: self.uses, epoch: 0, appended: 0, recent, openings };
        self.by_id.entry(id).or_insert(producer).begin_epoch(id, 0, nonce)
    }

    /// Removes the temporary producer that was idle for longest. Returns whether there was one.
    fn evict(&mut self) -> bool {
        let temporary = self.by_id.iter().filter(|(_, producer)| producer.name.starts_with(TEMPORARY_PREFIX));
        let Some(id) = temporary.min_by_key(|(_, producer)| producer.last_use).map(|(id, _)| *id) else { return false };
        if let Some(producer) = self.by_id.remove(&id) {
            self.ids.remove(&producer.name);
        }
        true
    }

    /// Gives the producer a new id, since its epochs ran out.
    fn renumber(&mut self, old: i64) -> i64 {
        let producer = self.by_id.remove(&old).expect("the caller found it");
        let id = self.next_id;
        self.next_id += 1;
        self.ids.insert(producer.name.clone(), id);
        self.by_id.insert(id, producer);
        id
    }
}

impl Producer {
    fn begin_epoch(&mut self, producer_id: i64, epoch: i16, nonce: u64) -> OpenReply {
        self.epoch = epoch;
        if self.openings.len() == NONCES {
            self.openings.pop_front();
        }
        self.openings.push_back(Opening { nonce, producer_id, epoch });
        OpenReply::Opened(Opened { producer_id, epoch, appended: self.appended })
    }

    fn check_sequence(&self, base_sequence: i32, records: u32) -> Result<(), AppendReply> {
        let expected = self.appended % SEQUENCE_MODULUS;
        // Sequences wrap, so "before" means: within as many records back as there are, and at most half of their range.
        let back = (expected + SEQUENCE_MODULUS - u64::from(base_sequence.unsigned_abs())) % SEQUENCE_MODULUS;
        if back == 0 || tiebeam_world::mutation("forget-sequence") {
            return Ok(());
        }
        let before = back <= self.appended.min(SEQUENCE_MODULUS / 2);
        if !before || back < u64::from(records) {
            return Err(AppendReply::OutOfOrder { expected: expected as i32 });
        }
        let same = |recent: &&Recent| recent.base_sequence == base_sequence && recent.records == records;
        let base_offset = self.recent.iter().rev().find(same).map(|recent| recent.base_offset);
        Err(AppendReply::Duplicate { base_offset })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opened(reply: OpenReply) -> Opened {
        match reply {
            OpenReply::Opened(opened) => opened,
            OpenReply::Refused { reason } => panic!("refused: {reason}"),
        }
    }

    /// A table in which producer 0 has appended `appended` records.
    fn with_appended(appended: u64) -> Producers {
        let mut producers = Producers::default();
        opened(producers.open("p".to_owned(), 1));
        producers.by_id.get_mut(&0).unwrap().appended = appended;
        producers
    }

    const fn stamp(base_sequence: i32) -> ProducerStamp {
        ProducerStamp { id: 0, epoch: 0, base_sequence }
    }

    #[test]
    fn sequence_wraps_after_the_largest() {
        let mut producers = with_appended(SEQUENCE_MODULUS - 2);
        assert_eq!(producers.append(stamp(i32::MAX - 1), 5, Offset::ZERO), Ok(()));
        assert_eq!(producers.append(stamp(3), 1, Offset::ZERO.advance(5)), Ok(()));
        let again = producers.append(stamp(i32::MAX - 1), 5, Offset::ZERO.advance(6));
        assert_eq!(again, Err(AppendReply::Duplicate { base_offset: Some(Offset::ZERO) }));
    }

    /// A new producer expects 0. The largest sequence precedes 0 after a wrap, but is no repetition, since nothing was
    /// appended yet.
    #[test]
    fn new_producer_has_no_duplicates() {
        let mut producers = with_appended(0);
        let reply = producers.append(stamp(i32::MAX), 1, Offset::ZERO);
        assert_eq!(reply, Err(AppendReply::OutOfOrder { expected: 0 }));
    }

    #[test]
    fn partly_stored_batch_is_out_of_order() {
        let mut producers = with_appended(10);
        assert_eq!(producers.append(stamp(8), 3, Offset::ZERO), Err(AppendReply::OutOfOrder { expected: 10 }));
        assert_eq!(producers.append(stamp(8), 2, Offset::ZERO), Err(AppendReply::Duplicate { base_offset: None }));
    }

    #[test]
    fn producer_whose_epochs_ran_out_gets_a_new_id() {
        let mut producers = with_appended(7);
        producers.by_id.get_mut(&0).unwrap().epoch = i16::MAX;
        assert_eq!(opened(producers.open("p".to_owned(), 2)), Opened { producer_id: 1, epoch: 0, appended: 7 });
        assert_eq!(producers.append(stamp(7), 1, Offset::ZERO), Err(AppendReply::Fenced { epoch: i16::MAX }));
        producers.check(Offset::ZERO.advance(7));
    }

    #[test]
    fn repeated_open_grants_the_same_epoch() {
        let mut producers = with_appended(0);
        let first = opened(producers.open("p".to_owned(), 2));
        let second = opened(producers.open("p".to_owned(), 3));
        assert_eq!((first.epoch, second.epoch), (1, 2));
        assert_eq!(opened(producers.open("p".to_owned(), 3)), second);
        // The first one's repetition arrives late: it must not fence the second.
        assert_eq!(opened(producers.open("p".to_owned(), 2)), first);
        assert_eq!(producers.by_id[&0].epoch, 2);
    }

    #[test]
    fn names_have_limits() {
        let mut producers = Producers::default();
        assert!(matches!(producers.open(String::new(), 1), OpenReply::Refused { .. }));
        assert!(matches!(producers.open("x".repeat(256), 1), OpenReply::Refused { .. }));
        assert!(matches!(producers.open("x".repeat(255), 1), OpenReply::Opened(_)));
    }

    /// Fails if a cluster could run out of producers since programs come and go, or if one that is in use were
    /// forgotten.
    #[test]
    fn idle_temporary_producer_is_evicted() {
        let mut producers = Producers::default();
        for n in 0..PRODUCERS_MAX {
            let prefix = if n < 2 { TEMPORARY_PREFIX } else { "" };
            opened(producers.open(format!("{prefix}{n}"), 1));
        }
        assert_eq!(producers.append(stamp(0), 1, Offset::ZERO), Ok(()));
        opened(producers.open("late".to_owned(), 1));
        assert_eq!(
            producers.append(ProducerStamp { id: 1, ..stamp(0) }, 1, Offset::ZERO),
            Err(AppendReply::Fenced { epoch: i16::MAX })
        );
        assert_eq!(producers.append(stamp(1), 1, Offset::ZERO.advance(1)), Ok(()));
        opened(producers.open("later".to_owned(), 1));
        assert!(matches!(producers.open("last".to_owned(), 1), OpenReply::Refused { .. }));
        producers.check(Offset::ZERO.advance(2));
    }

    #[test]
    fn one_producer_too_many_is_refused() {
        let mut producers = Producers::default();
        for n in 0..PRODUCERS_MAX {
            opened(producers.open(n.to_string(), 1));
        }
        assert!(matches!(producers.open("late".to_owned(), 1), OpenReply::Refused { .. }));
        assert!(matches!(producers.open("0".to_owned(), 2), OpenReply::Opened(_)));
    }

    #[test]
    fn no_id_from_before_a_recovery_is_valid_afterwards() {
        const FIRST: i64 = 1 << 50;
        let stamp = |id| ProducerStamp { id, epoch: 0, base_sequence: 0 };
        let opened = |producer_id, appended| OpenReply::Opened(Opened { producer_id, epoch: 0, appended });
        let mut producers = Producers::default();
        producers.open("kept".to_owned(), 7);
        producers.append(stamp(0), 3, Offset::ZERO).unwrap();
        producers.renumber_all(RenumberProducers { id_min: FIRST });
        assert_eq!(producers.open("new".to_owned(), 8), opened(FIRST + 1, 0));
        assert_eq!(producers.open("kept".to_owned(), 7), opened(FIRST, 3));
        for id in [0, 1] {
            assert_eq!(producers.append(stamp(id), 1, Offset::ZERO), Err(AppendReply::Fenced { epoch: i16::MAX }));
        }
        producers.check(Offset::ZERO.advance(3));
        assert_eq!(RenumberProducers { id_min: 4 }.encode()[..], [21, 8]);
    }
}
