use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::batch::{BatchBuilder, ProducerStamp, Record, RecordBatch, SEQUENCE_MODULUS};

fn batch(records: u32, producer: Option<ProducerStamp>) -> Bytes {
    let mut builder = BatchBuilder::default();
    for _ in 0..records {
        builder.push(&Record::default()).unwrap();
    }
    append(&builder.build(producer).unwrap())
}

fn offset(offset: u64) -> Offset {
    Offset::ZERO.advance(offset)
}

fn apply<T: serde::de::DeserializeOwned>(partition: &mut Partition, index: u64, command: &Bytes) -> T {
    let reply = partition.apply(index, command);
    partition.check();
    decode_reply(&reply).unwrap()
}

fn commit(consumer: &str, expected: u64, next: u64, state: &[u8]) -> Bytes {
    let state = Bytes::copy_from_slice(state);
    let expected = offset(expected);
    let next = offset(next);
    Command::CommitConsumer { consumer: consumer.to_owned(), expected, next, state }.encode()
}

fn partition_with(records: u32) -> Partition {
    let mut partition = Partition::default();
    let _: AppendReply = apply(&mut partition, 1, &batch(records, None));
    partition
}

/// Stored in logs: a change of the format needs a new version.
#[test]
fn command_bytes_are_golden() {
    let open = Command::OpenProducer { producer: "tie".to_owned(), nonce: 300 };
    assert_eq!(open.encode()[..], [1, 0, 3, b't', b'i', b'e', 251, 44, 1]);
    assert_eq!(commit("c", 7, 9, b"st")[..], [1, 1, 1, b'c', 7, 9, 2, b's', b't']);
    assert_eq!(Command::Trim { before: offset(7) }.encode()[..], [1, 2, 7]);
    let to = Command::MoveConsumer { consumer: "c".to_owned(), expected: Some(offset(7)), to: offset(0) };
    assert_eq!(to.encode()[..], [1, 3, 1, b'c', 1, 7, 0]);
    assert_eq!(Command::RemoveConsumer { consumer: "c".to_owned() }.encode()[..], [1, 4, 1, b'c']);
    assert_eq!(batch(1, None)[..10], [2, 0, 0, 0, 0, 0, 0, 0, 0, 0]);
}

/// Sent between nodes of consecutive versions: a change of the format needs a new version.
#[test]
fn reply_bytes_are_golden() {
    let bytes = |reply: &dyn Fn() -> Bytes| reply().to_vec();
    assert_eq!(bytes(&|| command::encode(&AppendReply::Appended { base_offset: offset(7) })), [1, 0, 7]);
    assert_eq!(bytes(&|| command::encode(&AppendReply::Duplicate { base_offset: None })), [1, 1, 0]);
    assert_eq!(bytes(&|| command::encode(&AppendReply::OutOfOrder { expected: 2 })), [1, 2, 4]);
    assert_eq!(bytes(&|| command::encode(&AppendReply::Fenced { epoch: 3 })), [1, 3, 6]);
    let opened = OpenReply::Opened(Opened { producer_id: 1, epoch: 2, appended: 3 });
    assert_eq!(bytes(&|| command::encode(&opened)), [1, 0, 2, 4, 3]);
    assert_eq!(bytes(&|| command::encode(&CommitReply::Conflict { offset: offset(5) })), [1, 1, 5]);
    assert_eq!(bytes(&|| command::encode(&TrimReply { start: offset(5) })), [1, 5]);
    let extent = Extent { start: offset(1), end: offset(2), bytes: 3, consumers: vec![("c".to_owned(), offset(2))] };
    assert_eq!(bytes(&|| command::encode(&QueryReply::Extent(extent.clone()))), [1, 3, 1, 2, 3, 1, 1, b'c', 2]);
}

#[test]
fn batch_that_is_damaged_is_refused() {
    let mut damaged = batch(3, None).to_vec();
    *damaged.last_mut().unwrap() ^= 1;
    let mut partition = Partition::default();
    let reply: AppendReply = apply(&mut partition, 1, &damaged.into());
    assert!(matches!(reply, AppendReply::Invalid { reason } if reason.contains("checksum")));
    assert_eq!(partition.counters(), Counters { refused: 1, ..Counters::default() });
    assert_eq!(partition.end(), Offset::ZERO);
}

#[test]
fn unreadable_command_gets_an_empty_reply_and_changes_nothing() {
    let mut partition = partition_with(1);
    let before = partition.clone();
    for command in [&b""[..], b"\x01", b"\x01\x09", b"\x07whatever"] {
        assert_eq!(partition.apply(2, &Bytes::copy_from_slice(command)), Bytes::new());
    }
    assert_eq!(partition, before);
}

#[test]
fn batches_without_producer_are_kept_each_time() {
    let mut partition = partition_with(2);
    let reply: AppendReply = apply(&mut partition, 4, &batch(2, None));
    assert_eq!(reply, AppendReply::Appended { base_offset: offset(2) });
    let locations = [
        BatchLocation { index: 1, base_offset: offset(0), records: 2 },
        BatchLocation { index: 4, base_offset: offset(2), records: 2 },
    ];
    assert_eq!(partition.locations(Offset::ZERO, 9), locations);
    assert_eq!(partition.locations(offset(3), 9), locations[1..]);
}

#[test]
fn id_or_epoch_that_was_never_granted_is_invalid() {
    let mut partition = Partition::default();
    let open = Command::OpenProducer { producer: "p".to_owned(), nonce: 1 }.encode();
    let _: OpenReply = apply(&mut partition, 1, &open);
    for (id, epoch) in [(1, 0), (0, 1)] {
        let stamp = ProducerStamp { id, epoch, base_sequence: 0 };
        let reply: AppendReply = apply(&mut partition, 2, &batch(1, Some(stamp)));
        assert!(matches!(reply, AppendReply::Invalid { .. }), "{reply:?}");
    }
}

#[test]
fn commit_succeeds_only_from_the_committed_offset() {
    let mut partition = partition_with(10);
    assert_eq!(apply::<CommitReply>(&mut partition, 2, &commit("c", 0, 4, b"a")), CommitReply::Committed);
    // Another process that read the same records, but has another state, must get a conflict.
    let rival = commit("c", 0, 4, b"b");
    assert_eq!(apply::<CommitReply>(&mut partition, 3, &rival), CommitReply::Conflict { offset: offset(4) });
    assert_eq!(apply::<CommitReply>(&mut partition, 4, &commit("c", 0, 4, b"a")), CommitReply::Committed);
    assert_eq!(apply::<CommitReply>(&mut partition, 5, &commit("c", 4, 10, b"c")), CommitReply::Committed);
    let late = commit("c", 0, 4, b"a");
    assert_eq!(apply::<CommitReply>(&mut partition, 6, &late), CommitReply::Conflict { offset: offset(10) });
    assert_eq!(partition.consumer("c").unwrap().state, "c");
}

fn idle_commit(at: u64, state: &[u8]) -> Bytes {
    IdleCommit { consumer: "c".to_owned(), offset: offset(at), state: Bytes::copy_from_slice(state) }.encode()
}

#[test]
fn idle_commit_is_golden_and_needs_cluster_version_3() {
    let command = idle_commit(7, b"st");
    assert_eq!(command[..], [7, 1, b'c', 7, 2, b's', b't']);
    assert!(Partition::default().admit(&command, ClusterVersion::V2).is_err());
    assert!(Partition::default().admit(&command, ClusterVersion::V3).is_ok());
}

/// Fails if a consumer could become idle after a record that a former leader has processed without that.
#[test]
fn consumer_becomes_idle_only_if_it_has_no_record_to_read() {
    let mut partition = partition_with(5);
    let conflict = |at| CommitReply::Conflict { offset: offset(at) };
    let steps = [
        (idle_commit(0, b"x"), conflict(0), None),
        (commit("c", 0, 3, b"a"), CommitReply::Committed, Some((b"a", false))),
        (idle_commit(3, b"x"), conflict(3), Some((b"a", false))),
        (commit("c", 3, 5, b"b"), CommitReply::Committed, Some((b"b", false))),
        (idle_commit(3, b"x"), conflict(5), Some((b"b", false))),
        (idle_commit(5, b"c"), CommitReply::Committed, Some((b"c", true))),
        (idle_commit(5, b"c"), CommitReply::Committed, Some((b"c", true))),
    ];
    for (index, (command, reply, state)) in (2..).zip(steps) {
        assert_eq!(apply::<CommitReply>(&mut partition, index, &command), reply, "entry {index}");
        let found = partition.consumer("c").map(|consumer| (&consumer.state[..], consumer.is_idle()));
        assert_eq!(found, state.map(|(state, is_idle)| (&state[..], is_idle)), "entry {index}");
    }
    let too_large = apply(&mut partition, 9, &idle_commit(5, &vec![0; STATE_BYTES_MAX + 1]));
    assert!(matches!(too_large, CommitReply::Invalid { .. }));
    let _: AppendReply = apply(&mut partition, 10, &batch(1, None));
    assert_eq!(apply::<CommitReply>(&mut partition, 11, &idle_commit(5, b"x")), conflict(5));
    assert_eq!(apply::<CommitReply>(&mut partition, 12, &commit("c", 5, 6, b"d")), CommitReply::Committed);
    assert!(!partition.consumer("c").unwrap().is_idle());
}

#[test]
fn commit_beyond_a_limit_is_invalid() {
    let mut partition = partition_with(10);
    let large = vec![0; STATE_BYTES_MAX + 1];
    for command in [commit("c", 0, 11, b""), commit("c", 0, 0, b""), commit("c", 3, 2, b""), commit("", 0, 1, b"")] {
        assert!(matches!(apply(&mut partition, 2, &command), CommitReply::Invalid { .. }));
    }
    assert!(matches!(apply(&mut partition, 2, &commit("c", 0, 1, &large)), CommitReply::Invalid { .. }));
    for n in 0..CONSUMERS_MAX {
        let state = if n < STATEFUL_CONSUMERS_MAX { &large[..9] } else { b"" };
        let one = commit(&n.to_string(), 0, 1, state);
        assert_eq!(apply::<CommitReply>(&mut partition, 2, &one), CommitReply::Committed);
    }
    let last = (CONSUMERS_MAX - 1).to_string();
    assert!(matches!(apply(&mut partition, 2, &commit(&last, 1, 2, b"state")), CommitReply::Invalid { .. }));
    assert_eq!(apply::<CommitReply>(&mut partition, 2, &commit("0", 1, 2, b"other state")), CommitReply::Committed);
    assert!(matches!(apply(&mut partition, 2, &commit("c", 0, 1, b"")), CommitReply::Invalid { .. }));
}

/// Fails if deleted records can still be read, also after a restore from a snapshot.
#[test]
fn records_are_deleted_up_to_an_offset_within_a_batch() {
    let mut partition = partition_with(10);
    let delete = |partition: &mut Partition, before| {
        apply::<TrimReply>(partition, 2, &Command::DeleteRecords { before: offset(before) }.encode()).start
    };
    assert_eq!(delete(&mut partition, 4), offset(4));
    assert_eq!(delete(&mut partition, 3), offset(4), "deleted records stay deleted");
    assert_eq!((partition.start(), partition.extent().start, partition.end()), (offset(4), offset(4), offset(10)));
    let mut restored = Partition::default();
    restored.restore(&partition.snapshot()).unwrap();
    assert!(restored == partition);
    assert_eq!(delete(&mut partition, 99), offset(10), "deletion stops at the end");
    assert_eq!(partition.locations(Offset::ZERO, 9), []);
}

/// Fails if a consumer can be moved while another process moves it, or although it has a state.
#[test]
fn stateless_consumer_is_moved_only_from_its_committed_offset() {
    let mut partition = partition_with(10);
    let relocate = |expected: Option<u64>, to| {
        let consumer = "c".to_owned();
        let expected = expected.map(offset);
        Command::MoveConsumer { consumer, expected, to: offset(to) }.encode()
    };
    for (command, reply) in [
        (relocate(Some(3), 4), CommitReply::Conflict { offset: offset(0) }),
        (relocate(None, 7), CommitReply::Committed),
        (relocate(None, 7), CommitReply::Committed),
        (relocate(None, 8), CommitReply::Conflict { offset: offset(7) }),
        (commit("c", 7, 9, b""), CommitReply::Committed),
        (relocate(Some(9), 0), CommitReply::Committed),
        (commit("c", 0, 2, b"state"), CommitReply::Committed),
    ] {
        assert_eq!(apply::<CommitReply>(&mut partition, 2, &command), reply);
    }
    assert!(matches!(apply(&mut partition, 2, &relocate(Some(2), 11)), CommitReply::Invalid { .. }));
    assert!(matches!(apply(&mut partition, 2, &relocate(Some(2), 1)), CommitReply::Invalid { .. }));
    let remove = Command::RemoveConsumer { consumer: "c".to_owned() }.encode();
    assert_eq!(apply::<CommitReply>(&mut partition, 2, &remove), CommitReply::Committed);
    assert_eq!(partition.consumer("c"), None);
}

/// Fails if a deletion changes the offsets of other records, or allows to delete their log entries.
#[test]
fn trimmed_partition_keeps_its_newest_records_and_their_log() {
    let mut partition = Partition::default();
    for index in 1..=600 {
        let _: AppendReply = apply(&mut partition, index, &batch(1, None));
    }
    assert_eq!(partition.needed_log(), NeededLog::Everything);
    let reply: TrimReply = apply(&mut partition, 601, &Command::Trim { before: offset(400) }.encode());
    assert_eq!((reply.start, partition.end()), (offset(256), offset(600)));
    assert_eq!(partition.needed_log(), NeededLog::From(257));
    assert_eq!(partition.locations(Offset::ZERO, 1)[0].base_offset, offset(256));
    let mut restored = Partition::default();
    restored.restore(&partition.snapshot()).unwrap();
    assert!(restored == partition);
    let reply: TrimReply = apply(&mut restored, 602, &Command::Trim { before: offset(600) }.encode());
    assert_eq!((reply.start, restored.needed_log()), (offset(600), NeededLog::From(601)));
    let reply: AppendReply = apply(&mut restored, 603, &batch(2, None));
    assert_eq!(reply, AppendReply::Appended { base_offset: offset(600) });
}

/// One codec value holds 16 MiB at most; the state of all consumers may be four times that.
#[test]
fn state_larger_than_a_codec_value_survives_a_snapshot() {
    let mut partition = partition_with(1);
    let large = vec![7; STATE_BYTES_MAX];
    for n in 0..20 {
        let one = commit(&n.to_string(), 0, 1, &large);
        assert_eq!(apply::<CommitReply>(&mut partition, 2, &one), CommitReply::Committed);
    }
    let mut restored = Partition::default();
    restored.restore(&partition.snapshot()).unwrap();
    assert!(restored == partition);
}

fn batch_at(timestamp_ms: i64) -> Bytes {
    let mut builder = BatchBuilder::default();
    builder.push(&Record { timestamp_ms, ..Record::default() }).unwrap();
    append(&builder.build(None).unwrap())
}

/// Fails if a record from the future never expires, or if a record expires by an arrival that was before its own.
#[test]
fn record_from_the_future_ages_from_its_arrival() {
    let retention = Retention { max_age_ms: Some(100), ..Retention::default() };
    let mut partition = Partition::default();
    let _: AppendReply = apply(&mut partition, 1, &batch_at(1_000_000));
    assert_eq!([1_000, 999_000].map(|now_ms| partition.lacks_arrival(now_ms)), [true, false]);
    let first = Arrival { before: offset(1), at_ms: 1_000 }.encode();
    let _: TrimReply = apply(&mut partition, 2, &first);
    let _: TrimReply = apply(&mut partition, 3, &Arrival { before: offset(1), at_ms: 1_050 }.encode());
    assert!(!partition.lacks_arrival(1_000));
    assert_eq!([1_100, 1_101].map(|now_ms| partition.expired(retention, now_ms)), [None, Some(offset(1))]);

    let _: AppendReply = apply(&mut partition, 4, &batch_at(1_090));
    let _: TrimReply = apply(&mut partition, 5, &first);
    assert_eq!((partition.expired(retention, 1_101), partition.lacks_arrival(1_101)), (None, true));
}

/// Stored in logs and snapshots: a change of the format needs a new version.
#[test]
fn arrival_is_golden_and_needs_cluster_version_3() {
    let arrival = Arrival { before: offset(1), at_ms: 5 }.encode();
    assert_eq!(arrival[..], [3, 1, 10]);
    let mut partition = Partition::default();
    let admitted = [ClusterVersion::V2, ClusterVersion::V3].map(|version| partition.admit(&arrival, version).is_ok());
    assert_eq!(admitted, [false, true]);

    let _: AppendReply = apply(&mut partition, 1, &batch_at(9));
    assert_eq!(partition.snapshot()[0], 2);
    let _: TrimReply = apply(&mut partition, 2, &arrival);
    let head = [12, 0, 0, 0, 1, 1, 1, 68, 0, 0, 1, 1, 0, 1, 0, 0];
    let deleted_before = [2, 0, 0, 0, 1, 0];
    let arrived = [3, 0, 0, 0, 1, 1, 10];
    let chunk = [9, 0, 0, 0, 1, 0, 1, 1, 2, 0, 1, 68, 18];
    let golden = [&[4][..], &head, &deleted_before, &chunk, &arrived].concat();
    assert_eq!(partition.snapshot(), golden);
    let mut restored = Partition::default();
    restored.restore(&golden).unwrap();
    assert_eq!(restored, partition);
}

#[test]
fn search_by_time_begins_after_deleted_records() {
    let mut partition = partition_with(10);
    let _: TrimReply = apply(&mut partition, 2, &Command::DeleteRecords { before: offset(5) }.encode());
    let found = QueryReply::decode(&partition.query(&Query::Since { timestamp_ms: 0 }.encode())).unwrap();
    assert_eq!(found, QueryReply::Since(Some(offset(5))));
}

#[test]
fn queries_are_answered() {
    let mut partition = partition_with(3);
    let _: CommitReply = apply(&mut partition, 2, &commit("c", 0, 2, b"s"));
    let ask = |query: Query| QueryReply::decode(&partition.query(&query.encode())).unwrap();
    let QueryReply::Status(status) = ask(Query::Status) else { panic!("not a status") };
    assert_eq!((status.end, status.consumers), (offset(3), vec![("c".to_owned(), offset(2))]));
    let state = partition.consumer("c").cloned();
    assert_eq!(ask(Query::Consumer { consumer: "c".to_owned() }), QueryReply::Consumer(state));
    assert_eq!(ask(Query::Producer { producer: "p".to_owned() }), QueryReply::Producer { appended: 0 });
    assert_eq!(partition.query(b"?"), Bytes::new());
}

/// The actions of callers, in any order and any number of times.
#[derive(Clone, Debug)]
enum Step {
    Open {
        producer: u8,
        nonce: u64,
    },
    /// Appends with any earlier grant, from `back` records before the expected one (or after it, if negative).
    Append {
        grant: usize,
        back: i64,
        records: u32,
    },
    Commit {
        consumer: u8,
        from: u64,
        to: u64,
        state: u8,
    },
    /// Repeats the proposal with this number.
    Again {
        number: usize,
    },
    Restore,
}

fn any_step() -> impl Strategy<Value = Step> {
    prop_oneof![
        1 => (0..2_u8, 0..9_u64).prop_map(|(producer, nonce)| Step::Open { producer, nonce }),
        6 => (0..9_usize, prop_oneof![4 => Just(0), 3 => -2..9_i64], 1..4_u32)
            .prop_map(|(grant, back, records)| Step::Append { grant, back, records }),
        3 => (0..2_u8, 0..30_u64, 0..9_u64, 0..2_u8)
            .prop_map(|(consumer, from, more, state)| Step::Commit { consumer, from, to: from + more, state }),
        3 => (0..99_usize).prop_map(|number| Step::Again { number }),
        1 => Just(Step::Restore),
    ]
}

/// Every opening of a producer with its nonce.
type Openings = Vec<(u64, Opened)>;

/// Every batch of a producer that was kept: sequence, records, offset.
type Batches = Vec<(u64, u32, u64)>;

/// A naive model of the same rules, which searches lists from the beginning.
#[derive(Default)]
struct Model {
    producers: BTreeMap<u8, (Openings, Batches)>,
    ids: i64,
    end: u64,
    consumers: BTreeMap<u8, (u64, u64, u8)>,
}

impl Model {
    fn open(&mut self, producer: u8, nonce: u64) -> Opened {
        let (openings, batches) = self.producers.entry(producer).or_default();
        let appended = batches.iter().map(|b| u64::from(b.1)).sum();
        let remembered = openings.iter().rev().take(4);
        if let Some((_, again)) = remembered.clone().find(|(n, _)| *n == nonce) {
            return Opened { appended, ..*again };
        }
        let opened = match openings.last() {
            Some((_, last)) => Opened { epoch: last.epoch + 1, appended, ..*last },
            None => {
                self.ids += 1;
                Opened { producer_id: self.ids - 1, epoch: 0, appended }
            }
        };
        openings.push((nonce, opened));
        opened
    }

    fn append(&mut self, producer: u8, grant: Opened, sequence: u64, records: u32) -> AppendReply {
        let (openings, batches) = self.producers.get_mut(&producer).unwrap();
        let now = openings.last().unwrap().1.epoch;
        let next = batches.iter().map(|b| u64::from(b.1)).sum();
        if grant.epoch < now {
            return AppendReply::Fenced { epoch: now };
        }
        if sequence == next {
            batches.push((sequence, records, self.end));
            self.end += u64::from(records);
            return AppendReply::Appended { base_offset: offset(self.end - u64::from(records)) };
        }
        if sequence + u64::from(records) <= next {
            let recent = batches.iter().rev().take(5).find(|b| (b.0, b.1) == (sequence, records));
            return AppendReply::Duplicate { base_offset: recent.map(|b| offset(b.2)) };
        }
        AppendReply::OutOfOrder { expected: next as i32 }
    }

    fn commit(&mut self, consumer: u8, from: u64, to: u64, state: u8) -> Option<CommitReply> {
        if to <= from || to > self.end {
            return None;
        }
        let now = self.consumers.get(&consumer).copied();
        if now == Some((from, to, state)) {
            return Some(CommitReply::Committed);
        }
        let at = now.map_or(0, |now| now.1);
        if at != from {
            return Some(CommitReply::Conflict { offset: offset(at) });
        }
        self.consumers.insert(consumer, (from, to, state));
        Some(CommitReply::Committed)
    }
}

/// A proposal of the model, stored so that it can be repeated.
#[derive(Clone)]
enum Proposal {
    Open(u8, u64),
    Append(u8, Opened, u64, u32),
    Commit(u8, u64, u64, u8),
}

impl Proposal {
    fn encode(&self) -> Bytes {
        match *self {
            Self::Open(producer, nonce) => Command::OpenProducer { producer: producer.to_string(), nonce }.encode(),
            Self::Append(_, grant, sequence, records) => {
                let base_sequence = (sequence % SEQUENCE_MODULUS) as i32;
                batch(records, Some(ProducerStamp { id: grant.producer_id, epoch: grant.epoch, base_sequence }))
            }
            Self::Commit(consumer, from, to, state) => commit(&consumer.to_string(), from, to, &[state]),
        }
    }
}

/// Drives a partition, a second one beside it, and the model through the same steps.
#[derive(Default)]
struct Run {
    partition: Partition,
    twin: Partition,
    model: Model,
    grants: Vec<(u8, Opened)>,
    proposed: Vec<Proposal>,
    index: u64,
}

impl Run {
    fn step(&mut self, step: Step) {
        let proposal = match step {
            Step::Open { producer, nonce } => Proposal::Open(producer, nonce),
            Step::Append { grant, back, records } => {
                let Some(&(producer, opened)) = self.grants.iter().rev().nth(grant) else { return };
                let next = self.partition.appended_by(&producer.to_string());
                Proposal::Append(producer, opened, next.saturating_add_signed(-back), records)
            }
            Step::Commit { consumer, from, to, state } => Proposal::Commit(consumer, from, to, state),
            Step::Again { number } => match self.proposed.get(number) {
                Some(proposal) => proposal.clone(),
                None => return,
            },
            // Restores only one of the twins. If its state changed, a later reply differs.
            Step::Restore => return self.twin.restore(&self.twin.snapshot()).unwrap(),
        };
        self.propose(&proposal);
        self.proposed.push(proposal);
    }

    fn propose(&mut self, proposal: &Proposal) {
        self.index += 1;
        let command = proposal.encode();
        let reply = self.partition.apply(self.index, &command);
        assert_eq!(self.twin.apply(self.index, &command), reply);
        self.partition.check();
        match *proposal {
            Proposal::Open(producer, nonce) => {
                let opened = self.model.open(producer, nonce);
                assert_eq!(decode_reply::<OpenReply>(&reply).unwrap(), OpenReply::Opened(opened));
                self.grants.push((producer, opened));
            }
            Proposal::Append(producer, grant, sequence, records) => {
                let expected = self.model.append(producer, grant, sequence, records);
                assert_eq!(decode_reply::<AppendReply>(&reply).unwrap(), expected);
            }
            Proposal::Commit(consumer, from, to, state) => {
                let reply: CommitReply = decode_reply(&reply).unwrap();
                match self.model.commit(consumer, from, to, state) {
                    Some(expected) => assert_eq!(reply, expected),
                    None => assert!(matches!(reply, CommitReply::Invalid { .. })),
                }
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn partition_matches_the_model(steps in proptest::collection::vec(any_step(), 1..120)) {
        let mut run = Run::default();
        steps.into_iter().for_each(|step| run.step(step));
        prop_assert_eq!(run.partition.end().get(), run.model.end);
        prop_assert_eq!(&run.partition, &run.twin);
    }

    #[test]
    fn any_snapshot_is_restored_or_refused(bytes: Vec<u8>) {
        let mut partition = partition_with(1);
        let before = partition.clone();
        if partition.restore(&bytes).is_err() {
            prop_assert_eq!(partition, before);
        }
    }
}

/// Two chunks of index, a producer and a consumer, cut at every byte.
#[test]
fn snapshot_that_was_cut_is_refused() {
    let mut partition = partition_with(9);
    let mut run = Run::default();
    (0..3).for_each(|nonce| run.step(Step::Open { producer: 0, nonce }));
    (0..300).for_each(|_| run.step(Step::Append { grant: 0, back: 0, records: 1 }));
    run.step(Step::Commit { consumer: 0, from: 0, to: 9, state: 0 });
    let snapshot = run.partition.snapshot();
    for cut in 0..snapshot.len() {
        assert!(partition.restore(&snapshot[..cut]).is_err(), "cut to {cut} bytes");
    }
    partition.restore(&snapshot).unwrap();
    assert_eq!(partition, run.partition);
}

/// Stored in logs: a change of the format needs a new version.
#[test]
fn batches_are_appended_at_once_from_cluster_version_3_on() {
    let part =
        |records, base_sequence| batch(records, Some(ProducerStamp { id: 0, epoch: 0, base_sequence })).slice(1..);
    let joined = |parts: &[Bytes]| Bytes::from([&[4][..], &parts.concat()].concat());
    let parts = [part(2, 0), part(3, 2)];
    let command = append_all(&parts.clone().map(|part| RecordBatch::decode(part).unwrap()));
    assert_eq!(command, joined(&parts));
    let mut partition = partition_with(7);
    let admitted = [ClusterVersion::V2, ClusterVersion::V3].map(|version| partition.admit(&command, version).is_ok());
    assert_eq!(admitted, [false, true]);

    let _: OpenReply = apply(&mut partition, 2, &Command::OpenProducer { producer: "p".to_owned(), nonce: 1 }.encode());
    for invalid in [joined(&[]), joined(&[part(2, 0), part(3, 3)]), command.slice(..command.len() - 1)] {
        assert!(matches!(apply(&mut partition, 3, &invalid), AppendReply::Invalid { .. }));
    }
    let replies: [AppendReply; 2] = [4, 5].map(|index| apply(&mut partition, index, &command));
    let base_offset = offset(7);
    assert_eq!(
        replies,
        [AppendReply::Appended { base_offset }, AppendReply::Duplicate { base_offset: Some(base_offset) }]
    );
    assert_eq!((partition.end(), partition.appended_by("p")), (offset(12), 5));
}
