use std::collections::BTreeSet;

use proptest::prelude::*;
use tiebeam_log::StateMachine;
use tiebeam_wire::ClusterVersion;
use tiebeam_world::ClusterClock;

use super::state::{RECENT_MAX, UNFINISHED_JOBS_MAX};
use super::*;
use crate::batch::{BatchBuilder, Record};
use crate::partition::{Command, Partition, append, decode_reply};

const LEASE_MS: i64 = 1_000;

/// A partition with the queue `q`, whose leases last a second and whose jobs have two deliveries.
struct Fixture {
    partition: Partition,
    index: u64,
    now_ms: i64,
}

fn at(offset: u64) -> Offset {
    Offset::ZERO.advance(offset)
}

fn command(queue: &str, now_ms: i64, change: Change) -> Bytes {
    QueueCommand { queue: queue.to_owned(), now_ms, change }.encode()
}

const DEFINE: Change =
    Change::Define { lease_ms: Some(LEASE_MS as u64), deliveries_max: Some(2), partitions_at_end: 0 };

fn release(delay_ms: u64) -> Settlement {
    Settlement::Release { delay_ms, error: "e".to_owned() }
}

impl Fixture {
    fn new(records: usize) -> Self {
        let mut fixture = Self { partition: Partition::default(), index: 0, now_ms: 5 };
        fixture.append(records);
        fixture.change("q", DEFINE);
        fixture.change("q", Change::Complete { created_ms: fixture.now_ms });
        fixture
    }

    fn apply(&mut self, command: &Bytes) -> Bytes {
        self.index += 1;
        self.partition.apply(self.index, command)
    }

    fn append(&mut self, records: usize) {
        let mut batch = BatchBuilder::default();
        (0..records).for_each(|_| batch.push(&Record::new("")).unwrap());
        self.apply(&append(&batch.build(None).unwrap()));
    }

    fn change(&mut self, queue: &str, change: Change) -> QueueReply {
        decode_reply(&self.apply(&command(queue, self.now_ms, change))).unwrap()
    }

    /// Returns the offsets and the numbers of deliveries.
    fn take(&mut self, lease: u64, jobs_max: u32) -> Vec<(u64, u32)> {
        let reply = self.change("q", Change::Take { lease, jobs_max, lease_ms: None });
        let QueueReply::Taken { jobs, .. } = reply else { panic!("{reply:?}") };
        jobs.iter().map(|job| (job.offset.get(), job.deliveries)).collect()
    }

    fn settle(&mut self, offset: u64, id: u64, settlement: Settlement) -> bool {
        let leases = vec![Lease { offset: at(offset), id }];
        self.change("q", Change::Settle { leases, settlement }) == QueueReply::Settled { stale: Vec::new() }
    }

    /// Takes as many jobs as a leader of `version` gives, settles them, and returns their number.
    fn take_and_settle(&mut self, version: ClusterVersion, settlement: Settlement) -> usize {
        let id = self.index;
        let change = Change::Take { lease: id, jobs_max: u32::MAX, lease_ms: None };
        let take = QueueCommand { queue: "q".to_owned(), now_ms: 0, change }.upgraded(version);
        let QueueReply::Taken { jobs, .. } = self.change("q", take.change) else { panic!("no queue") };
        let leases = jobs.iter().map(|job| Lease { offset: job.offset, id }).collect();
        self.change("q", Change::Settle { leases, settlement });
        jobs.len()
    }

    fn dead(&mut self) -> Vec<(u64, String)> {
        let QueueReply::Dead(jobs) = self.change("q", Change::CollectDead) else { panic!("no queue") };
        jobs.into_iter().map(|(job, error)| (job.offset.get(), error)).collect()
    }

    fn summary(&self) -> Summary {
        self.partition.queues(self.now_ms).into_iter().find(|(name, _)| name == "q").unwrap().1
    }
}

#[test]
fn expired_lease_is_valid_until_its_job_is_taken_again() {
    let mut queue = Fixture::new(2);
    assert_eq!(queue.take(1, 9), [(0, 1), (1, 1)]);
    queue.now_ms += LEASE_MS - 1;
    assert_eq!(queue.take(2, 9), []);
    queue.now_ms += 1;
    assert!(queue.settle(0, 1, Settlement::Extend { lease_ms: None }));
    assert_eq!(queue.take(3, 9), [(1, 2)]);
    assert!(!queue.settle(1, 1, Settlement::Acknowledge));
    assert!(queue.settle(1, 3, Settlement::Acknowledge));
    assert!(!queue.settle(1, 1, Settlement::Acknowledge));
    assert_eq!(queue.summary().counts, JobCounts { leased: 1, acknowledged: 1, ..JobCounts::default() });
}

#[test]
fn repeated_commands_take_and_settle_nothing_twice() {
    let mut queue = Fixture::new(5);
    assert_eq!([queue.take(1, 2), queue.take(1, 2)], [[(0, 1), (1, 1)]; 2]);
    assert!(queue.settle(0, 1, Settlement::Acknowledge) && queue.settle(0, 1, Settlement::Acknowledge));
    assert!(queue.settle(1, 1, release(0)));
    assert_eq!(queue.take(1, 2), []);
    assert_eq!(queue.take(2, 1), [(1, 2)]);
    assert!(queue.settle(1, 1, release(0)) && !queue.settle(1, 1, Settlement::Acknowledge));
    assert_eq!(queue.summary().counts, JobCounts { ready: 3, leased: 1, acknowledged: 1, ..JobCounts::default() });
}

#[test]
fn job_without_a_delivery_left_stays_until_its_letter_is_stored() {
    let mut queue = Fixture::new(3);
    queue.take(1, 3);
    assert!(queue.settle(0, 1, release(LEASE_MS as u64)));
    assert!(queue.settle(1, 1, Settlement::Reject { error: "\u{fc}".repeat(ERROR_BYTES_MAX) }));
    assert_eq!((queue.take(2, 3), queue.summary().counts.delayed), (Vec::new(), 1));
    queue.now_ms += LEASE_MS;
    assert_eq!(queue.take(3, 3), [(0, 2), (2, 2)]);
    assert!(queue.settle(0, 3, release(9)));
    queue.change("q", Change::RemoveDead(vec![at(2)]));
    queue.now_ms += LEASE_MS;
    assert_eq!(queue.take(4, 3), []);
    let dead = [(0, "e".to_owned()), (1, "\u{fc}".repeat(ERROR_BYTES_MAX / 2)), (2, "lease has expired".to_owned())];
    assert_eq!([queue.dead(), queue.dead()], [dead.clone(), dead]);
    assert!(!queue.settle(2, 3, Settlement::Acknowledge));
    queue.change("q", Change::RemoveDead(vec![at(0), at(1), at(2)]));
    assert_eq!((queue.summary().counts, queue.summary().oldest), (JobCounts::default(), None));
}

#[test]
fn stuck_job_holds_up_no_other_and_open_jobs_have_a_limit() {
    let mut queue = Fixture::new(OPEN_JOBS_MAX + 2 * RECENT_MAX + 1);
    queue.take(0, 1);
    for offset in 1..=2 * RECENT_MAX as u64 {
        assert_eq!(queue.take(offset, 1), [(offset, 1)]);
        assert!(queue.settle(offset, offset, Settlement::Acknowledge));
    }
    let taken: usize = (1..=21).map(|lease| queue.take(lease << 32, u32::MAX).len()).sum();
    assert_eq!((taken, queue.summary().is_ready, queue.summary().oldest), (OPEN_JOBS_MAX - 1, false, Some(at(0))));
    queue.partition.check();

    queue.change("q", Change::Define { lease_ms: None, deliveries_max: Some(1), partitions_at_end: 0 });
    for lease in 1..=20 {
        let leases = (0..queue.partition.end().get()).map(|offset| Lease { offset: at(offset), id: lease << 32 });
        let held = leases.skip(2 * RECENT_MAX + 1 + (lease as usize - 1) * JOBS_MAX).take(JOBS_MAX).collect();
        let settlement = Settlement::Reject { error: "e".repeat(ERROR_BYTES_MAX) };
        queue.change("q", Change::Settle { leases: held, settlement });
    }
    assert_eq!(queue.summary().counts.failed, OPEN_JOBS_MAX as u64 - 1);
    let mut copy = Partition::default();
    copy.restore(&queue.partition.snapshot()).unwrap();
    assert_eq!(copy, queue.partition);
}

#[test]
fn deleted_and_compacted_records_are_skipped_and_counted() {
    let mut queue = Fixture::new(10);
    queue.take(1, 2);
    assert!(queue.settle(0, 1, Settlement::Undo));
    queue.apply(&Command::DeleteRecords { before: at(4) }.encode());
    assert_eq!(queue.summary().counts, JobCounts { ready: 6, leased: 1, skipped: 3, ..JobCounts::default() });
    assert_eq!(queue.take(2, 1), [(4, 1)]);
    assert!(queue.settle(1, 1, Settlement::Acknowledge));
    // A gap after records that were never delivered doesn't pass them.
    queue.change("q", Change::Skip(at(7)..at(9)));
    queue.change("q", Change::Skip(at(4)..at(6)));
    assert_eq!((queue.take(3, 1), queue.summary().counts.skipped), (vec![(6, 1)], 5));
}

#[test]
fn newer_definition_wins_and_a_new_queue_replaces_a_deleted_one() {
    let mut queue = Fixture::new(3);
    queue.take(1, 1);
    let first = queue.summary().definition;
    assert_eq!(queue.change("q", DEFINE), QueueReply::Defined(first));
    let changed = Definition { revision: 2, lease_ms: 7, ..first };
    for definition in [changed, first] {
        queue.change("q", Change::Adopt { definition, at_end: true });
    }
    assert_eq!((queue.summary().definition, queue.summary().counts.ready), (changed, 2));
    queue.change("q", Change::Adopt { definition: Definition { created_ms: 6, ..first }, at_end: true });
    assert_eq!(queue.summary().counts, JobCounts::default());

    for number in 1..QUEUES_MAX {
        assert!(matches!(queue.change(&number.to_string(), DEFINE), QueueReply::Defined(_)));
    }
    assert!(matches!(queue.change("more", DEFINE), QueueReply::Refused(_)));
    queue.change("q", Change::Delete);
    assert_eq!(queue.change("q", Change::CollectDead), QueueReply::NoQueue);
}

#[test]
fn queue_has_no_jobs_until_its_creation_is_complete() {
    let mut queue = Fixture::new(3);
    queue.change("q", Change::Delete);
    let from_end = Change::Define { lease_ms: None, deliveries_max: None, partitions_at_end: 1 };
    let [first, repeated] = [(); 2].map(|()| queue.change("q", from_end.clone()));
    assert!(first == repeated && matches!(first, QueueReply::Defined(Definition { is_pending: true, .. })));
    assert_eq!(queue.change("q", Change::Take { lease: 1, jobs_max: 1, lease_ms: None }), QueueReply::NoQueue);
    assert_eq!(queue.partition.queue_ready_at_ms("q"), Some(i64::MIN), "a waiting worker learns that there is none");

    // The start of an attempt that has failed doesn't bind the next one.
    queue.change("q", DEFINE);
    let replies = [5, 6, 6].map(|created_ms| queue.change("q", Change::Complete { created_ms }));
    assert_eq!(replies, [QueueReply::NoQueue, QueueReply::Done, QueueReply::Done]);
    queue.change("q", from_end);
    assert_eq!(queue.take(1, 9).len(), 3);
}

#[test]
fn letters_become_jobs_only_when_they_are_sent_again() {
    let mut letters = Fixture::new(2);
    let name = redrive_name("t", "q");
    let definition = letters.summary().definition;
    assert_eq!(redriven_queue(&redrive_name("tiebeam:events", "q")), Some(("tiebeam:events", "q")));
    assert_eq!(letters.partition.queue_ready_at_ms(&name), None);
    letters.change(&name, Change::Adopt { definition, at_end: false });
    assert_eq!(letters.partition.queue_ready_at_ms(&name), None);
    assert_eq!([(); 2].map(|()| letters.change(&name, Change::Redrive)), [2, 0].map(QueueReply::Redriven));
    letters.append(1);
    let jobs = [0, 1].map(|offset| Taken { offset: at(offset), deliveries: 1 }).to_vec();
    let take = Change::Take { lease: 1, jobs_max: 9, lease_ms: Some(7) };
    assert_eq!(letters.change(&name, take), QueueReply::Taken { jobs, lease_ms: 7 });
    assert_eq!(letters.partition.queue_ready_at_ms(&name), Some(12));
    assert_eq!(letters.partition.queues(5)[1].1.counts, JobCounts { leased: 2, dead_letters: 1, ..Default::default() });
}

#[test]
fn delayed_jobs_hold_up_no_fresh_ones_from_version_4_on_and_the_largest_state_is_read_back() {
    let mut queue = Fixture::new(1);
    queue.now_ms = 1_800_000_000_000;
    (0..UNFINISHED_JOBS_MAX / OPEN_JOBS_MAX).for_each(|_| queue.append(OPEN_JOBS_MAX));
    while queue.take_and_settle(ClusterVersion::V3, release(9)) > 0 {}
    assert_eq!((queue.summary().counts.delayed, queue.summary().is_ready), (OPEN_JOBS_MAX as u64, false));
    assert_eq!((queue.take_and_settle(ClusterVersion::V4, release(9)), queue.summary().is_ready), (JOBS_MAX, true));
    while queue.take_and_settle(ClusterVersion::V4, release(9)) > 0 {}
    assert_eq!((queue.summary().counts.delayed, queue.summary().is_ready), (UNFINISHED_JOBS_MAX as u64, false));

    queue.now_ms += 9;
    while queue.take_and_settle(ClusterVersion::V4, Settlement::Reject { error: "e".repeat(ERROR_BYTES_MAX) }) > 0 {}
    assert_eq!((queue.summary().counts.failed, queue.summary().is_ready), (OPEN_JOBS_MAX as u64, false));
    let mut copy = Partition::default();
    copy.restore(&queue.partition.snapshot()).unwrap();
    copy.check();
    assert!(copy == queue.partition);
    let restore = command("q", 0, Change::Restore(copy.queues.0["q"].clone()));
    assert!(restore.len() < crate::batch::LARGE_BATCH_BYTES_MAX);
    assert_eq!(copy.admit(&restore, ClusterVersion::V3), Err(Bytes::new()));
}

#[test]
fn postponed_job_keeps_its_deliveries() {
    let mut queue = Fixture::new(1);
    for lease in 1..9 {
        assert_eq!(queue.take(lease, 1), [(0, 1)]);
        assert!(queue.settle(0, lease, Settlement::Postpone { delay_ms: 7 }));
        assert_eq!(queue.summary().counts.delayed, 1);
        queue.now_ms += 7;
    }
}

#[test]
fn commands_of_version_4_are_refused_before() {
    let queue = Fixture::new(1);
    let clock = ClusterClock::default();
    clock.set_agreed(7_000_000);
    for change in [
        Change::TakePastDelayed { lease: 1, jobs_max: 1, lease_ms: None },
        Change::Suspend,
        Change::Inherit { definition: queue.summary().definition, at_end: true },
        Change::Settle { leases: Vec::new(), settlement: Settlement::Postpone { delay_ms: 1 } },
    ] {
        let command = command("q", 1, change);
        assert_eq!(queue.partition.admit(&command, ClusterVersion::V3), Err(Bytes::new()));
        assert_eq!(queue.partition.prepare(command.clone(), ClusterVersion::V3, &clock), Err(Bytes::new()));
        assert!(queue.partition.prepare(command, ClusterVersion::V4, &clock).is_ok());
    }
}

#[test]
fn leader_sets_the_time_and_refuses_without_one_or_before_version_3() {
    let partition = Partition::default();
    let clock = ClusterClock::default();
    let prepare = |version| partition.prepare(command("q", 1, Change::CollectDead), version, &clock);
    assert_eq!(prepare(ClusterVersion::V2), Err(Bytes::new()));
    clock.set_agreed(7_000_000);
    let stamped = QueueCommand::decode(&prepare(ClusterVersion::V3).unwrap()).unwrap();
    assert!((7_000_000..8_000_000).contains(&stamped.now_ms));
    clock.set_unverified();
    assert_eq!(prepare(ClusterVersion::V3), Err(encode(&QueueReply::NoTime)));
}

/// Stored in logs, snapshots and backups, and sent between nodes: a change of the format needs a new version.
#[test]
fn bytes_are_golden() {
    let definition = Definition {
        created_ms: 1,
        revision: 2,
        lease_ms: 3,
        deliveries_max: 4,
        partitions_at_end: 5,
        is_pending: false,
    };
    let settle = |settlement| Change::Settle { leases: vec![Lease { offset: at(7), id: 8 }], settlement };
    let changes: [(Change, &[u8]); 20] = [
        (Change::Define { lease_ms: Some(3), deliveries_max: None, partitions_at_end: 5 }, &[0, 1, 3, 0, 5]),
        (Change::Adopt { definition, at_end: true }, &[1, 2, 2, 3, 4, 5, 0, 1]),
        (Change::Delete, &[2]),
        (Change::Take { lease: 8, jobs_max: 2, lease_ms: None }, &[3, 8, 2, 0]),
        (settle(Settlement::Acknowledge), &[4, 1, 7, 8, 0]),
        (settle(Settlement::Extend { lease_ms: Some(3) }), &[4, 1, 7, 8, 1, 1, 3]),
        (settle(release(3)), &[4, 1, 7, 8, 2, 3, 1, b'e']),
        (settle(Settlement::Reject { error: "e".to_owned() }), &[4, 1, 7, 8, 3, 1, b'e']),
        (settle(Settlement::Undo), &[4, 1, 7, 8, 4]),
        (Change::Skip(at(1)..at(2)), &[5, 1, 2]),
        (Change::CollectDead, &[6]),
        (Change::RemoveDead(vec![at(7)]), &[7, 1, 7]),
        (Change::Redrive, &[8]),
        (Change::Restore(QueueState::new(definition, at(6), None)), &[9, 2, 2, 3, 4, 5, 0, 6, 0, 0, 0, 0, 0]),
        (Change::Restore(QueueState::new(definition, at(6), Some(at(7)))), &[9, 2, 2, 3, 4, 5, 0, 6, 1, 7, 0, 0, 0, 0]),
        (Change::Complete { created_ms: 1 }, &[10, 2]),
        (Change::TakePastDelayed { lease: 8, jobs_max: 2, lease_ms: None }, &[11, 8, 2, 0]),
        (Change::Suspend, &[12]),
        (Change::Inherit { definition, at_end: true }, &[13, 2, 2, 3, 4, 5, 0, 1]),
        (settle(Settlement::Postpone { delay_ms: 3 }), &[4, 1, 7, 8, 5, 3]),
    ];
    for (change, golden) in changes {
        assert_eq!(command("q", 9, change), [&[11, 1, b'q', 18], golden].concat());
    }
    assert_eq!(QueueQuery::Summaries { queue: None, now_ms: 9 }.encode(), [3, 0, 0, 18]);
    assert_eq!(QueueQuery::Export { after: "q".to_owned() }.encode(), [3, 1, 1, b'q']);

    let mut queue = Fixture::new(3);
    queue.take(1, 3);
    queue.settle(0, 1, release(2));
    queue.settle(1, 1, Settlement::Reject { error: "e".to_owned() });
    let with_queue = queue.partition.snapshot();
    queue.change("q", Change::Delete);
    let fingerprints = [3_u64, 12].map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15).wrapping_add(1).to_le_bytes());
    let golden: [&[u8]; 8] = [
        &[6, 2, 0, 0, 0, 1, 1, 52, 0, 0, 0, 1, 1, b'q'],
        &[10, 1, 251, 232, 3, 2, 0, 0, 3, 0],
        &[3, 0, 1, 1, 14, 1, 1, 2, 1, b'e', 2, 1, 0, 1, 251, 218, 7],
        &[3, 1, 253],
        &fingerprints[0],
        &[253],
        &fingerprints[1],
        &[0, 0],
    ];
    assert_eq!(with_queue.strip_suffix(&queue.partition.snapshot()[..]), Some(&golden.concat()[..]));
}

#[test]
fn backup_restores_leases_and_deliveries_but_never_beyond_the_records() {
    let mut source = Fixture::new(3);
    source.take(1, 2);
    let export = |after: &str| source.partition.query(&QueueQuery::Export { after: after.to_owned() }.encode());
    let [Some((name, state)), None] =
        ["", "q"].map(|after| decode_reply::<Option<(String, QueueState)>>(&export(after)).unwrap())
    else {
        panic!("there is one queue")
    };
    let mut target = Fixture::new(1);
    target.change("q", Change::Delete);
    assert!(matches!(target.change(&name, Change::Restore(state.clone())), QueueReply::Refused(_)));
    target.append(2);
    target.change(&name, Change::Restore(state.clone()));
    target.now_ms += LEASE_MS;
    assert_eq!(target.take(2, 9), [(0, 2), (1, 2), (2, 1)]);
    target.change(&name, Change::Restore(state));
    assert_eq!(target.summary().counts.leased, 3);
}

proptest! {
    /// Fails if a job were lost, finished twice, delivered too often, or settled by a lease other than its newest.
    #[test]
    fn each_job_is_acknowledged_once_or_dead(steps in prop::collection::vec((0..7_u8, any::<usize>()), 0..200)) {
        let mut queue = Fixture::new(20);
        let (mut receipts, mut finished) = (Vec::<(u64, u64)>::new(), BTreeSet::new());
        let mut deliveries = [0; 20];
        let drain = (0..3).flat_map(|_| [(0, 19), (1, 0), (1, 0), (2, 0)]);
        for (lease, (step, number)) in (1..).zip(steps.into_iter().chain(drain)) {
            match step {
                0 => for (offset, count) in queue.take(lease, number as u32 % 20 + 1) {
                    deliveries[offset as usize] += 1;
                    prop_assert!(count == deliveries[offset as usize] && count <= 2 && !finished.contains(&offset));
                    receipts.push((offset, lease));
                },
                1 => queue.now_ms += LEASE_MS / 2,
                2 => for (offset, _) in queue.dead() {
                    prop_assert!(finished.insert(offset));
                    queue.change("q", Change::RemoveDead(vec![at(offset)]));
                },
                _ if receipts.is_empty() => {}
                _ => {
                    let (offset, id) = receipts[number % receipts.len()];
                    let is_newest = receipts.iter().rfind(|(of, _)| *of == offset) == Some(&(offset, id));
                    let settlement = match step {
                        3 => release(number as u64 % 1_000),
                        4 => Settlement::Extend { lease_ms: None },
                        _ => Settlement::Acknowledge,
                    };
                    let before = queue.summary().counts.acknowledged;
                    let is_accepted = queue.settle(offset, id, settlement);
                    prop_assert!(is_newest || !is_accepted || step == 3);
                    prop_assert!(queue.summary().counts.acknowledged == before || finished.insert(offset));
                }
            }
            queue.partition.check();
        }
        prop_assert_eq!(finished.len(), 20);
    }

    #[test]
    fn any_bytes_are_applied_or_refused(mut bytes: Vec<u8>) {
        let mut queue = Fixture::new(3);
        bytes.iter_mut().for_each(|byte| *byte %= 11);
        queue.apply(&[&[11, 1, b'q'], &bytes[..]].concat().into());
        queue.partition.check();
    }
}

/// Sent between nodes and stored in logs: a change of the format needs a new version.
#[test]
fn discard_is_golden_and_needs_cluster_version_5() {
    let command = QueueCommand { queue: "q".to_owned(), now_ms: 0, change: Change::Discard };
    assert_eq!((&command.encode()[..], command.version()), (&b"\x0b\x01q\x00\x0e"[..], ClusterVersion::V5));
    assert_eq!(encode(&QueueReply::Discarded(3))[..], [1, 9, 3]);
}
