use std::time::Duration;

use bytes::{BufMut, Bytes};

use super::*;
use crate::classic::{INITIAL_DELAY, Join, Ticket};
use crate::embedded::Assignment;
use crate::{Commit, Group};

pub(super) const SESSION: Duration = Duration::from_secs(45);
pub(super) const REBALANCE: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Topics {
    version: u64,
    topics: BTreeMap<String, Topic>,
    offline: Partitions,
}

impl Topics {
    /// Creates a topic or changes its size; 0 deletes it. Its id is the version at its creation.
    pub(super) fn set(&mut self, name: &str, partitions: i32) {
        self.version += 1;
        let id = self.topics.remove(name).map_or_else(|| TopicId(self.version.into()), |topic| topic.id);
        self.topics.extend((partitions > 0).then(|| (name.to_owned(), Topic { id, partitions })));
    }
}

impl Catalog for Topics {
    fn version(&self) -> u64 {
        self.version
    }

    fn find(&self, name: &str) -> Option<Topic> {
        self.topics.get(name).copied()
    }

    fn names(&self) -> impl Iterator<Item = &str> {
        self.topics.keys().map(String::as_str)
    }

    fn is_offline(&self, partition: Partition) -> bool {
        self.offline.contains(&partition)
    }
}

/// A group whose members read `orders`, which has four partitions.
struct Fixture {
    group: ConsumerGroup,
    topics: Topics,
    now: Instant,
}

/// The epoch in an answer, and the numbers of the partitions if it has an assignment.
type Outcome = Result<(i32, Option<Vec<i32>>), HeartbeatError>;

fn assigned_in(epoch: i32, partitions: &[i32]) -> Outcome {
    Ok((epoch, Some(partitions.to_vec())))
}

fn beat(member: &str, epoch: i32) -> Heartbeat {
    Heartbeat { member: member.to_owned(), epoch, session_timeout: SESSION, ..Heartbeat::default() }
}

fn owning(member: &str, epoch: i32, partitions: &[i32]) -> Heartbeat {
    Heartbeat { owned: Some(partitions.iter().map(|number| (TopicId(1), *number)).collect()), ..beat(member, epoch) }
}

fn join(member: &str) -> Heartbeat {
    let topics = Some(["orders".to_owned()].into());
    Heartbeat { topics, rebalance_timeout: Some(REBALANCE), ..owning(member, JOIN_EPOCH, &[]) }
}

fn named(beat: Heartbeat) -> Heartbeat {
    Heartbeat { instance: Some("worker".to_owned()), ..beat }
}

impl Fixture {
    fn new() -> Self {
        let mut topics = Topics::default();
        topics.set("orders", 4);
        Self { group: ConsumerGroup::default(), topics, now: Instant::default() }
    }

    /// Member `a` has all partitions in epoch 1, and was told to give two of them to `b`.
    fn revoking() -> Self {
        let mut fixture = Self::new();
        assert_eq!(fixture.send(join("a")), assigned_in(1, &[0, 1, 2, 3]));
        assert_eq!(fixture.send(join("b")), assigned_in(2, &[]));
        assert_eq!(fixture.send(beat("a", 1)), assigned_in(1, &[0, 1]));
        fixture
    }

    fn send(&mut self, beat: Heartbeat) -> Outcome {
        let answer = self.group.heartbeat(self.now, &beat, &self.topics)?;
        Ok((answer.epoch, answer.assignment.map(|all| all.into_iter().map(|(_, number)| number).collect())))
    }

    fn advance(&mut self, time: Duration) {
        self.now = self.now + time;
        if self.group.next_deadline().is_some_and(|next| next <= self.now) {
            self.group.tick(self.now);
        }
    }
}

#[test]
fn partitions_move_only_after_they_are_given_up() {
    let mut fixture = Fixture::revoking();
    assert_eq!(fixture.send(beat("a", 1)), Ok((1, None)));
    assert_eq!(fixture.send(owning("a", 1, &[0, 1, 2])), Ok((1, None)));
    assert_eq!((fixture.send(beat("b", 2)), fixture.group.state_name()), (Ok((2, None)), "Reconciling"));
    assert_eq!(fixture.send(owning("a", 1, &[0, 1])), assigned_in(2, &[0, 1]));
    assert_eq!((fixture.send(beat("b", 2)), fixture.group.state_name()), (assigned_in(2, &[2, 3]), "Stable"));
    fixture.group.is_changed = false;
    assert_eq!(fixture.send(owning("b", 2, &[2, 3])), Ok((2, None)));
    assert!(!fixture.group.is_changed, "heartbeats cause no writes");
    assert_eq!((fixture.send(beat("a", LEAVE_EPOCH)), fixture.group.state_name()), (Ok((-1, None)), "Assigning"));
    assert_eq!(fixture.send(beat("b", 2)), assigned_in(3, &[0, 1, 2, 3]));
}

#[test]
fn member_that_keeps_partitions_is_removed_after_its_rebalance_timeout() {
    let mut fixture = Fixture::revoking();
    for _ in 0..6 {
        assert_eq!((fixture.send(beat("a", 1)), fixture.send(beat("b", 2))), (Ok((1, None)), Ok((2, None))));
        fixture.advance(REBALANCE / 6);
    }
    assert_eq!(fixture.send(beat("a", 1)), Err(HeartbeatError::UnknownMember));
    assert_eq!(fixture.send(beat("b", 2)), assigned_in(3, &[0, 1, 2, 3]));
    fixture.advance(SESSION);
    assert_eq!((fixture.group.state_name(), fixture.group.bytes()), ("Empty", 0));
}

#[test]
fn earlier_epoch_is_accepted_only_after_a_lost_answer() {
    let mut fixture = Fixture::revoking();
    fixture.send(owning("a", 1, &[0, 1])).unwrap();
    let fenced = |sent| Err(HeartbeatError::FencedEpoch { sent, known: 2 });
    assert_eq!(fixture.send(owning("a", 1, &[0, 1, 2])), fenced(1));
    assert_eq!(fixture.send(owning("a", 3, &[0, 1])), fenced(3));
    assert_eq!(fixture.send(owning("a", 1, &[0, 1])), assigned_in(2, &[0, 1]));
    assert_eq!(fixture.send(beat("a", 2)), Ok((2, None)));
    assert_eq!(fixture.send(owning("a", 1, &[0, 1])), fenced(1));
}

#[test]
fn static_member_returns_to_its_partitions_without_a_new_epoch() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.send(named(join("a"))), assigned_in(1, &[0, 1, 2, 3]));
    assert_eq!(fixture.send(named(join("b"))), Err(HeartbeatError::UnreleasedInstance));
    assert_eq!(fixture.send(named(beat("a", STATIC_LEAVE_EPOCH))), Ok((-2, None)));
    assert_eq!(fixture.send(named(join("b"))), assigned_in(1, &[0, 1, 2, 3]));
    assert_eq!(fixture.send(named(beat("a", 1))), Err(HeartbeatError::FencedInstance));
    assert_eq!(fixture.group.leave("a", Some("worker")), Err(ResponseError::FencedInstanceId));
    assert_eq!((fixture.group.leave("", Some("worker")), fixture.group.state_name()), (Ok(()), "Empty"));
}

#[test]
fn pattern_matches_whole_names_and_follows_the_topics() {
    let mut fixture = Fixture::new();
    let matching = |pattern, beat| Heartbeat { pattern: Some(Pattern::new(pattern).unwrap()), topics: None, ..beat };
    assert_eq!(fixture.send(matching("order|pay.*", join("a"))), assigned_in(1, &[]));
    fixture.topics.set("prepayments", 1);
    assert_eq!(fixture.send(beat("a", 1)), Ok((1, None)));
    fixture.topics.set("payments", 2);
    assert_eq!(fixture.send(beat("a", 1)), assigned_in(2, &[0, 1]));
    assert_eq!(fixture.send(matching("", beat("a", 2))), assigned_in(2, &[]));
    for invalid in ["(", "a)(b", r"(a)\1", "(a{1000}){1000}"] {
        assert!(Pattern::new(invalid).is_err(), "{invalid}");
    }
}

#[test]
fn offline_partition_is_assigned_when_it_is_back_and_never_taken_away() {
    let mut fixture = Fixture::new();
    fixture.topics.offline = [(TopicId(1), 2)].into();
    assert_eq!(fixture.send(join("a")), assigned_in(1, &[0, 1, 3]));
    fixture.topics.offline = [(TopicId(1), 0)].into();
    assert_eq!(fixture.send(beat("a", 1)), assigned_in(1, &[0, 1, 2, 3]));
}

#[test]
fn most_members_choose_the_assignor_and_one_too_many_is_refused() {
    let mut fixture = Fixture::new();
    for number in 0..MEMBERS_MAX {
        let assignor = [None, Some(Assignor::Uniform), Some(Assignor::Range), Some(Assignor::Range)][number % 4];
        fixture.send(Heartbeat { assignor, ..join(&number.to_string()) }).unwrap();
    }
    assert_eq!((fixture.send(join("more")), fixture.group.assignor()), (Err(HeartbeatError::Full), Assignor::Range));
}

#[test]
fn offsets_need_the_epoch_of_the_member() {
    let mut group = Group::Consumer(Fixture::revoking().group);
    let now = Instant::default();
    let caller = |member, generation| Caller { member, instance: None, generation };
    assert_eq!(group.check_commit(now, caller("a", 1), Commit::Plain), Ok(()), "it commits before it gives up");
    assert_eq!(group.check_commit(now, caller("b", 1), Commit::Plain), Err(ResponseError::StaleMemberEpoch));
    assert_eq!(group.check_commit(now, caller("b", 1), Commit::InTransaction), Err(ResponseError::IllegalGeneration));
    assert_eq!(group.check_commit(now, caller("", -1), Commit::Plain), Err(ResponseError::UnknownMemberId));
    assert_eq!(group.check_fetch(caller("b", 1)), Err(ResponseError::StaleMemberEpoch));
}

/// Fails if epochs began again, since a late commit of an earlier member with the same id would then be accepted.
#[test]
fn empty_group_changes_its_protocol_and_the_epoch_goes_on() {
    let mut group = Group::Consumer(Fixture::revoking().group);
    assert!(group.switch_to_classic().is_none());
    group.tick(Instant::default() + SESSION);
    assert!(group.switch_to_classic().is_some());
    assert_eq!(group.switch_to_consumer(Instant::default(), &Topics::default()).map(|group| group.epoch()), Some(4));
}

/// The join of a classic member that goes on reading these partitions of `orders`.
fn classic_join(member: &str, owned: &[i32]) -> Join {
    let mut metadata = b"\0\x01\0\0\0\x01\0\x06orders\xff\xff\xff\xff\0\0\0\x01\0\x06orders".to_vec();
    metadata.put_u32(owned.len() as u32);
    owned.iter().for_each(|number| metadata.put_i32(*number));
    Join {
        member: member.to_owned(),
        new_id: "old".to_owned(),
        session_timeout: SESSION,
        rebalance_timeout: REBALANCE,
        protocol_type: "consumer".to_owned(),
        protocols: vec![("cooperative-sticky".to_owned(), metadata.into())],
        ..Join::default()
    }
}

fn old(generation: i32) -> Caller<'static> {
    Caller { member: "old", instance: None, generation }
}

/// A classic group in generation 1, whose member `old` has this assignment.
fn classic_group(assignment: Bytes) -> Group {
    let mut group = Group::default();
    let now = Instant::default();
    group.classic().unwrap().join(now, Ticket(1), classic_join("", &[]));
    group.tick(now + INITIAL_DELAY);
    group.classic().unwrap().sync(now, Ticket(2), old(1), (None, None), vec![("old".to_owned(), assignment)]);
    group
}

impl Fixture {
    /// The classic member `old` had all partitions when `new` joined.
    fn migrating() -> Self {
        let mut fixture = Self::new();
        let mut group = classic_group(Assignment::new(vec![("orders", vec![0, 1, 2, 3])]).encode());
        fixture.group = std::mem::take(group.switch_to_consumer(fixture.now, &fixture.topics).unwrap());
        assert_eq!(fixture.send(join("new")), assigned_in(3, &[]));
        fixture
    }

    /// Joins and syncs as the classic member `old`.
    fn rejoin(&mut self, owned: &[i32]) -> Outcome {
        let beat = self.group.translate_join(&classic_join("old", owned), &self.topics).unwrap();
        let joined = self.group.join_classic(self.now, beat, &self.topics).unwrap();
        assert_eq!((&*joined.leader, &*joined.protocol), ("", "cooperative-sticky"));
        let synced = self.group.sync_classic(self.now, old(joined.generation)).unwrap();
        assigned_in(joined.generation, &Assignment::decode(&synced.assignment).unwrap().topics[0].1)
    }

    fn classic_heartbeat(&mut self, generation: i32) -> Result<(), ResponseError> {
        self.group.heartbeat_classic(self.now, old(generation), &self.topics)
    }
}

#[test]
fn classic_member_shares_its_partitions_with_one_of_the_consumer_protocol() {
    let mut fixture = Fixture::migrating();
    assert_eq!(fixture.classic_heartbeat(1), Err(ResponseError::RebalanceInProgress));
    assert_eq!((fixture.rejoin(&[0, 1, 2, 3]), fixture.send(beat("new", 3))), (assigned_in(1, &[0, 1]), Ok((3, None))));
    assert_eq!(
        (fixture.rejoin(&[0, 1]), fixture.send(beat("new", 3))),
        (assigned_in(3, &[0, 1]), assigned_in(3, &[2, 3]))
    );
    assert_eq!((fixture.classic_heartbeat(3), fixture.group.state_name()), (Ok(()), "Stable"));
    assert_eq!(fixture.classic_heartbeat(1), Err(ResponseError::IllegalGeneration));
    assert_eq!(fixture.group.check_epoch(old(1)), Err(ResponseError::IllegalGeneration));
    fixture.send(beat("new", LEAVE_EPOCH)).unwrap();
    assert_eq!(fixture.classic_heartbeat(3), Err(ResponseError::RebalanceInProgress));
    assert_eq!(fixture.rejoin(&[]), assigned_in(4, &[0, 1, 2, 3]));
}

#[test]
fn classic_member_that_does_not_join_again_is_removed() {
    let mut fixture = Fixture::migrating();
    for _ in 0..6 {
        assert_eq!(fixture.classic_heartbeat(1), Err(ResponseError::RebalanceInProgress));
        assert_eq!(fixture.send(beat("new", 3)), Ok((3, None)));
        fixture.advance(REBALANCE / 6);
    }
    assert_eq!(fixture.classic_heartbeat(1), Err(ResponseError::UnknownMemberId));
    assert_eq!(fixture.send(beat("new", 3)), assigned_in(4, &[0, 1, 2, 3]));
}

#[test]
fn only_plain_consumers_share_a_group_with_the_consumer_protocol() {
    let Fixture { group, topics, now } = Fixture::migrating();
    let mut with_user_data = classic_group(Bytes::from_static(b"\0\0\0\0\0\0\0\0\0\x01u"));
    assert!(with_user_data.switch_to_consumer(now, &topics).is_none());
    assert_eq!((with_user_data.type_name(), with_user_data.state_name()), ("classic", "Stable"));
    let refusal = |join| group.translate_join(&join, &topics).err();
    let worker = Join { protocol_type: "connect".to_owned(), ..classic_join("", &[]) };
    assert_eq!(refusal(worker), Some(ResponseError::InconsistentGroupProtocol));
    assert_eq!(refusal(Join { must_know_id: true, ..classic_join("", &[]) }), Some(ResponseError::MemberIdRequired));
}

/// Stored in keys: a change of the format needs a new version.
#[test]
fn bytes_are_golden() {
    let mut fixture = Fixture::new();
    fixture.topics.set("orders", 1);
    let pattern = Pattern::new("o.*").ok();
    let assignor = Some(Assignor::Range);
    fixture.send(Heartbeat { pattern, assignor, client: "c".into(), host: "h".into(), ..named(join("a")) }).unwrap();
    let golden = b"\x01\x01\x02\x02\x01\x01a\x01\x06worker\0\x01c\x01h\0\x01\x06orders\x01\x03o.*\
        \x02\x01\x01\0\x01\x01\0\0\0\x01\x01\x2d\0\x3c\0\
        \x01\x06orders\x01\x02\x01\x03o.*\x01\x06orders";
    assert_eq!(Group::Consumer(fixture.group).encode(), golden);
}
