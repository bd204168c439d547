//! The stored state of a transactional id, and its transitions. Time and randomness are arguments.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_wire::{GroupId, NodeId, codec};

use super::error::TransactionError;
use crate::batch::Outcome;
use crate::catalog::PartitionMeta;

/// The longest timeout of a transaction; Kafka's default of `transaction.max.timeout.ms`.
pub const TIMEOUT_MAX: Duration = Duration::from_mins(15);

/// How long an id without transactions is remembered; Kafka's default of `transactional.id.expiration.ms`.
pub const ID_EXPIRATION: Duration = Duration::from_hours(7 * 24);

/// The version of the encoding. Needs cluster version 3.
const VERSION: u8 = 2;

/// The version that the listener for Kafka's clients writes before that, for transactions that it stages.
const STAGED_VERSION: u8 = 1;

/// The largest encoded entry, which is the largest value of a key. It has room for some 20,000 partitions.
const BYTES_MAX: usize = 1024 * 1024;

/// The last epoch that a producer gets. One more is needed to fence it.
const EPOCH_MAX: i16 = i16::MAX - 1;

/// How long a broker refuses to end a transaction that another one has begun, in milliseconds. A broker that was paused
/// finds old requests in its sockets, and would end the producer's next transaction with them (KAFKA-17754). Only a
/// client that still waits asks again.
const MOVE_MS: i64 = 1_000;

/// One incarnation of a producer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProducerEpoch {
    /// The producer's id, which is the same in all partitions.
    pub id: i64,
    /// Grows with each start, and each time that the producer loses track of its sequences.
    pub epoch: i16,
}

/// The state of a transactional id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Entry {
    /// The producer that may use the id.
    pub producer: ProducerEpoch,
    /// The one that asked for this epoch, so that it gets the same again if the answer was lost.
    previous: Option<ProducerEpoch>,
    /// The timeout of its transactions.
    pub timeout_ms: u32,
    /// The number of its last transaction, from 1 on.
    pub(super) number: u64,
    /// The state of that transaction.
    pub state: State,
    /// When the entry last changed, in milliseconds since 1970.
    pub(super) changed_ms: i64,
}

/// The state of a transaction. The order of the variants is part of the stored format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// This epoch has had none.
    Empty,
    /// It takes records and offsets.
    Open(Scope),
    /// Its outcome is decided, and some partitions may lack their marker.
    Ending(Outcome, Scope),
    /// All partitions have their marker. The outcome is unknown if it was staged, before cluster version 3.
    Ended(Option<Outcome>),
}

/// The partitions, groups and offset metadata of a transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Scope {
    /// When it began, in milliseconds since 1970.
    pub began_ms: i64,
    /// The partitions that have to learn its outcome.
    pub members: BTreeMap<GroupId, Member>,
    /// The groups whose offsets it may have.
    pub(super) groups: BTreeSet<String>,
    /// Keys that a commit writes: the metadata of its offsets.
    pub(super) keys: BTreeMap<String, Bytes>,
    /// The broker that may end it, and from when on.
    broker: Option<(NodeId, i64)>,
}

/// A partition of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The name of the topic that the partition belongs to.
    pub topic: String,
    /// The partition's number in that topic, from 0.
    pub partition: u32,
    /// The Raft group and the replicas by which the partition is reached.
    pub meta: PartitionMeta,
    /// Whether the transaction may have records there. Otherwise it has only offsets.
    pub has_records: bool,
}

impl Scope {
    pub(super) fn add(&mut self, member: Member) {
        let has_records = member.has_records;
        self.members.entry(member.meta.group).or_insert(member).has_records |= has_records;
    }
}

impl Entry {
    /// Makes the state of an id whose `producer` has no transaction.
    pub(super) const fn new(producer: ProducerEpoch, timeout_ms: u32) -> Self {
        Self { producer, previous: None, timeout_ms, number: 0, state: State::Empty, changed_ms: 0 }
    }

    /// Returns the entry with which a broker replaces one of an earlier version that has no transaction.
    #[must_use]
    pub fn converted(producer: ProducerEpoch, timeout_ms: u32, now_ms: i64) -> Bytes {
        let entry = Self { state: State::Ended(None), changed_ms: now_ms, ..Self::new(producer, timeout_ms) };
        codec::encode(VERSION, &entry).into()
    }

    pub(super) fn encode(&self) -> Result<Bytes, TransactionError> {
        let bytes = codec::encode(VERSION, self);
        if bytes.len() > BYTES_MAX {
            let reason = format!("partitions and metadata of the transaction exceed the limit of {BYTES_MAX} bytes");
            return Err(TransactionError::Invalid(reason));
        }
        Ok(bytes.into())
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, TransactionError> {
        codec::decode(VERSION, bytes).map_err(|error| match bytes.first() {
            Some(&STAGED_VERSION) => TransactionError::Staged,
            _ => TransactionError::Unavailable(format!("state of its id can't be decoded: {error}")),
        })
    }

    /// Gives the id to a producer that starts, or a new epoch to the `current` one (KIP-360). If a transaction is open,
    /// this aborts it instead, and has to be repeated when that has ended.
    pub(super) fn begin_epoch(
        &mut self,
        current: Option<ProducerEpoch>,
        timeout_ms: u32,
        unused_id: i64,
    ) -> Result<(), TransactionError> {
        let is_repeated = current.is_some() && current == self.previous;
        if !is_repeated && current.is_some_and(|current| current != self.producer) {
            return Err(TransactionError::Fenced);
        }

        match self.state {
            State::Ending(..) => return Ok(()),
            State::Open(_) if is_repeated => return Err(TransactionError::Fenced),
            State::Open(_) => self.fence(),
            State::Empty | State::Ended(_) => {
                let epoch = self.producer.epoch.saturating_add(i16::from(!is_repeated));
                let next = ProducerEpoch { epoch, ..self.producer };
                self.producer = if epoch <= EPOCH_MAX { next } else { ProducerEpoch { id: unused_id, epoch: 0 } };
                self.state = State::Empty;
                self.timeout_ms = timeout_ms;
            }
        }

        self.previous = current;
        Ok(())
    }

    /// Aborts the open transaction in a new epoch, which its markers take to the partitions.
    pub(super) fn fence(&mut self) {
        if let State::Open(scope) = &mut self.state {
            self.state = State::Ending(Outcome::Abort, std::mem::take(scope));
            self.producer.epoch = self.producer.epoch.saturating_add(1);
            self.previous = None;
        }
    }

    /// Aborts the open transaction, and uses up the epochs, so that the next producer gets another id.
    pub(super) fn retire_producer(&mut self) {
        self.fence();
        self.producer.epoch = i16::MAX;
        self.previous = None;
    }

    /// Returns the open transaction, and begins one if there is none; `None` while the previous one is ending.
    pub(super) fn open(
        &mut self,
        producer: ProducerEpoch,
        broker: Option<NodeId>,
        now_ms: i64,
    ) -> Result<Option<&mut Scope>, TransactionError> {
        self.check(producer)?;
        if matches!(self.state, State::Empty | State::Ended(_)) {
            let broker = broker.map(|broker| (broker, i64::MIN));
            self.state = State::Open(Scope { began_ms: now_ms, broker, ..Scope::default() });
            self.number += 1;
        }
        let State::Open(scope) = &mut self.state else { return Ok(None) };
        scope.broker.take_if(|(known, _)| Some(*known) != broker);
        Ok(Some(scope))
    }

    /// Returns the open transaction of `producer`.
    pub(super) fn scope(&mut self, producer: ProducerEpoch) -> Result<&mut Scope, TransactionError> {
        self.check(producer)?;
        if let State::Open(scope) = &mut self.state { Ok(scope) } else { Err(TransactionError::WrongState) }
    }

    /// Decides the outcome, unless that was done. The transaction stays open while it moves to `broker`.
    pub(super) fn decide(
        &mut self,
        producer: ProducerEpoch,
        outcome: Outcome,
        broker: Option<NodeId>,
        now_ms: i64,
    ) -> Result<(), TransactionError> {
        self.check(producer)?;
        match &mut self.state {
            State::Open(scope) => match (broker, scope.broker) {
                (Some(asked), known) if known.is_none_or(|(known, _)| known != asked) => {
                    scope.broker = Some((asked, now_ms.saturating_add(MOVE_MS)));
                }
                (Some(_), Some((_, from_ms))) if now_ms < from_ms => {}
                _ => self.state = State::Ending(outcome, std::mem::take(scope)),
            },
            // The answer to the same request was lost.
            State::Ending(decided, _) | State::Ended(Some(decided)) if *decided == outcome => {}
            State::Ended(None) => {}
            State::Empty | State::Ending(..) | State::Ended(_) => return Err(TransactionError::WrongState),
        }
        Ok(())
    }

    /// Returns whether the open transaction has exceeded its timeout, or the id has been idle for too long.
    pub(super) fn is_expired(&self, now_ms: i64) -> bool {
        match &self.state {
            State::Open(scope) => now_ms.saturating_sub(scope.began_ms) > i64::from(self.timeout_ms),
            State::Ending(..) => false,
            State::Empty | State::Ended(_) => now_ms.saturating_sub(self.changed_ms) > ID_EXPIRATION.as_millis() as i64,
        }
    }

    const fn check(&self, producer: ProducerEpoch) -> Result<(), TransactionError> {
        match (self.producer.id == producer.id, self.producer.epoch == producer.epoch) {
            (true, true) => Ok(()),
            (true, false) => Err(TransactionError::Fenced),
            (false, _) => Err(TransactionError::UnknownProducer),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(epoch: i16) -> ProducerEpoch {
        ProducerEpoch { id: 5, epoch }
    }

    fn opened(epoch: i16) -> Entry {
        let mut entry = Entry::new(at(epoch), 60_000);
        entry.open(at(epoch), Some(NodeId(1)), 7).unwrap();
        entry
    }

    fn finish(entry: &mut Entry) {
        let State::Ending(outcome, _) = entry.state else { panic!("{entry:?}") };
        entry.state = State::Ended(Some(outcome));
    }

    /// Stored in keys: a change of the format needs a new version.
    #[test]
    fn bytes_are_golden() {
        let mut entry = Entry::new(at(1), 60_000);
        let scope = entry.open(at(1), None, 7).unwrap().unwrap();
        let meta = PartitionMeta { group: GroupId(9), replicas: vec![NodeId(2)] };
        scope.add(Member { topic: "t".to_owned(), partition: 3, meta, has_records: true });
        scope.groups.insert("g".to_owned());
        scope.keys.insert("k".to_owned(), Bytes::from_static(b"v"));
        let bytes = entry.encode().unwrap();
        assert_eq!(
            bytes[..],
            *b"\x02\x0a\x02\0\xfb\x60\xea\x01\x01\x0e\x01\x09\x01t\x03\x09\x01\x02\x01\x01\x01g\x01\x01k\x01v\0\0"
        );
        assert_eq!(Entry::decode(&bytes).unwrap(), entry);
        assert!(matches!(Entry::decode(&[1, 10]), Err(TransactionError::Staged)));
    }

    #[test]
    fn repeated_request_for_an_epoch_gets_the_same_and_an_older_one_is_fenced() {
        let mut entry = Entry::new(at(3), 1);
        for _ in 0..2 {
            entry.begin_epoch(Some(at(3)), 1, 9).unwrap();
            assert_eq!(entry.producer, at(4));
        }
        assert!(matches!(entry.begin_epoch(Some(at(2)), 1, 9), Err(TransactionError::Fenced)));
        entry.begin_epoch(None, 1, 9).unwrap();
        for old in [3, 4] {
            assert!(matches!(entry.begin_epoch(Some(at(old)), 1, 9), Err(TransactionError::Fenced)));
        }
    }

    #[test]
    fn last_epoch_is_aborted_under_its_id_before_the_producer_gets_another() {
        let mut entry = opened(EPOCH_MAX);
        entry.begin_epoch(Some(at(EPOCH_MAX)), 1, 9).unwrap();
        assert!(matches!(entry.state, State::Ending(Outcome::Abort, _)) && entry.producer == at(i16::MAX));
        finish(&mut entry);
        for unused_id in [9, 10] {
            entry.begin_epoch(Some(at(EPOCH_MAX)), 1, unused_id).unwrap();
            assert_eq!((entry.producer, &entry.state), (ProducerEpoch { id: 9, epoch: 0 }, &State::Empty));
        }
    }

    #[test]
    fn end_can_be_repeated_but_not_reversed() {
        let mut entry = opened(0);
        let broker = Some(NodeId(1));
        entry.decide(at(0), Outcome::Commit, broker, 8).unwrap();
        assert!(entry.open(at(0), broker, 8).unwrap().is_none());
        finish(&mut entry);
        entry.decide(at(0), Outcome::Commit, broker, 8).unwrap();
        assert!(matches!(entry.decide(at(0), Outcome::Abort, broker, 8), Err(TransactionError::WrongState)));
        entry.begin_epoch(None, 1, 9).unwrap();
        assert!(matches!(entry.decide(at(1), Outcome::Commit, broker, 8), Err(TransactionError::WrongState)));
    }

    /// Fails if requests that waited in a paused broker could end a transaction that another broker has begun since.
    #[test]
    fn other_broker_ends_a_transaction_only_when_it_is_asked_again_later() {
        let mut entry = opened(0);
        for now_ms in [100, 100, 100 + MOVE_MS - 1] {
            entry.decide(at(0), Outcome::Commit, Some(NodeId(2)), now_ms).unwrap();
            assert!(matches!(entry.state, State::Open(_)));
        }
        entry.decide(at(0), Outcome::Commit, Some(NodeId(2)), 100 + MOVE_MS).unwrap();
        assert!(matches!(entry.state, State::Ending(Outcome::Commit, _)));
    }

    #[test]
    fn transactions_and_idle_ids_expire_but_decisions_do_not() {
        let mut entry = opened(0);
        let week_ms = ID_EXPIRATION.as_millis() as i64;
        assert_eq!([60_007, 60_008].map(|now_ms| entry.is_expired(now_ms)), [false, true]);
        entry.fence();
        assert!(!entry.is_expired(i64::MAX));
        assert!(matches!(entry.scope(at(0)), Err(TransactionError::Fenced)));
        finish(&mut entry);
        assert_eq!([week_ms, week_ms + 1].map(|now_ms| entry.is_expired(now_ms)), [false, true]);
    }

    #[test]
    fn epoch_that_a_recovery_has_lost_is_not_given_out_again() {
        let kept = ProducerEpoch { id: 7, epoch: 3 };
        let lost = ProducerEpoch { id: 7, epoch: 4 };
        let mut entry = Entry::new(kept, 1_000);
        entry.retire_producer();
        assert!(entry.check(kept).is_err() && entry.check(lost).is_err());
        entry.begin_epoch(None, 1_000, 8).unwrap();
        assert_eq!(entry.producer, ProducerEpoch { id: 8, epoch: 0 });
    }
}
