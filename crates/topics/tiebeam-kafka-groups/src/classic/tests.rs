use super::*;
use crate::Group;

const SESSION: Duration = Duration::from_secs(10);
const REBALANCE: Duration = Duration::from_secs(60);

/// A group with a clock and numbered requests.
#[derive(Default)]
struct Fixture {
    group: ClassicGroup,
    now: Instant,
    tickets: u64,
}

impl Fixture {
    fn ticket(&mut self) -> Ticket {
        self.tickets += 1;
        Ticket(self.tickets)
    }

    fn join(&mut self, member: &str, change: impl FnOnce(&mut Join)) -> Ticket {
        let ticket = self.ticket();
        let mut join = Join {
            member: member.to_owned(),
            session_timeout: SESSION,
            rebalance_timeout: REBALANCE,
            protocol_type: "consumer".to_owned(),
            protocols: vec![("range".to_owned(), Bytes::from(member.to_owned()))],
            new_id: format!("m{}", self.tickets),
            ..Join::default()
        };
        change(&mut join);
        self.group.join(self.now, ticket, join);
        ticket
    }

    fn sync(&mut self, member: &str, generation: i32, assignments: &[(&str, &'static str)]) -> Ticket {
        let ticket = self.ticket();
        let assignments =
            assignments.iter().map(|(id, assignment)| ((*id).to_owned(), Bytes::from_static(assignment.as_bytes())));
        let caller = Caller { member, instance: None, generation };
        self.group.sync(self.now, ticket, caller, (Some("consumer"), Some("range")), assignments.collect());
        ticket
    }

    /// Lets time pass, with every deadline in between.
    fn advance(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(next) = self.group.next_deadline().filter(|next| *next <= end) {
            self.now = self.now.max(next);
            self.group.tick(self.now);
        }
        self.now = end;
    }

    fn answers(&mut self) -> BTreeMap<Ticket, Answer> {
        let answers = self.group.take_answers();
        let count = answers.len();
        let answers: BTreeMap<_, _> = answers.into_iter().collect();
        assert_eq!(answers.len(), count, "a request was answered twice");
        answers
    }

    fn heartbeat(&mut self, member: &str, generation: i32) -> Result<(), ResponseError> {
        self.group.heartbeat(self.now, Caller { member, instance: None, generation })
    }

    /// Replaces the group with what its next coordinator reads.
    fn fail_over(&mut self) {
        assert!(self.group.is_changed);
        let stored = Group::Classic(std::mem::take(&mut self.group)).encode();
        let Ok(Group::Classic(group)) = Group::decode(&stored, self.now) else { panic!("{stored:?}") };
        self.group = group;
    }

    /// Two members with an assignment each, in generation 1.
    fn with_two_members() -> Self {
        let mut fixture = Self::default();
        let a = fixture.join("", |_| {});
        let b = fixture.join("", |_| {});
        fixture.advance(INITIAL_DELAY);
        let joined = fixture.answers();
        assert_eq!((members(&joined[&a]), members(&joined[&b])), (vec!["m1", "m2"], vec![]));
        let b = fixture.sync("m2", 1, &[]);
        let a = fixture.sync("m1", 1, &[("m1", "0"), ("m2", "1")]);
        let synced = fixture.answers();
        assert_eq!((assignment(&synced[&a]), assignment(&synced[&b])), ("0", "1"));
        fixture
    }
}

fn members(answer: &Answer) -> Vec<&str> {
    let Answer::Join(joined) = answer else { panic!("{answer:?}") };
    joined.members.iter().map(|member| &*member.id).collect()
}

fn generation(answer: &Answer) -> i32 {
    let Answer::Join(joined) = answer else { panic!("{answer:?}") };
    joined.generation
}

fn assignment(answer: &Answer) -> &str {
    let Answer::Sync(Ok(synced)) = answer else { panic!("{answer:?}") };
    std::str::from_utf8(&synced.assignment).unwrap()
}

fn refused(answer: &Answer) -> ResponseError {
    match answer {
        Answer::JoinRefused(code, _) | Answer::Sync(Err(code)) => *code,
        _ => panic!("{answer:?}"),
    }
}

#[test]
fn members_that_start_together_join_the_first_generation() {
    let mut fixture = Fixture::with_two_members();
    assert_eq!(fixture.group.state_name(), "Stable");
    assert_eq!(fixture.heartbeat("m1", 1), Ok(()));
    assert_eq!(fixture.heartbeat("m1", 2), Err(ResponseError::IllegalGeneration));
    assert_eq!(fixture.heartbeat("m9", 1), Err(ResponseError::UnknownMemberId));
}

/// Fails if a new member had to wait for longer than the others take to join again.
#[test]
fn new_member_makes_the_others_rejoin() {
    let mut fixture = Fixture::with_two_members();
    let c = fixture.join("", |_| {});
    assert_eq!(fixture.heartbeat("m1", 1), Err(ResponseError::RebalanceInProgress));
    let a = fixture.join("m1", |_| {});
    assert!(fixture.answers().is_empty());
    let b = fixture.join("m2", |_| {});
    let joined = fixture.answers();
    assert_eq!([a, b, c].map(|ticket| generation(&joined[&ticket])), [2; 3]);
    assert_eq!(members(&joined[&a]).len(), 3, "the leader stays the leader");
}

/// Fails if a member that was killed kept its partitions, or if the one that is left lost its own permanently.
#[test]
fn killed_member_is_removed_after_its_session_timeout() {
    let mut fixture = Fixture::with_two_members();
    fixture.advance(SESSION / 2);
    fixture.heartbeat("m1", 1).unwrap();
    fixture.advance(SESSION / 2);
    assert_eq!(fixture.heartbeat("m1", 1), Err(ResponseError::RebalanceInProgress));
    let a = fixture.join("m1", |_| {});
    assert_eq!(members(&fixture.answers()[&a]), ["m1"]);
}

#[test]
fn member_that_does_not_rejoin_is_removed_after_the_rebalance_timeout() {
    let mut fixture = Fixture::with_two_members();
    let c = fixture.join("", |_| {});
    let a = fixture.join("m1", |_| {});
    for _ in 0..12 {
        // The member sends heartbeats, but doesn't rejoin.
        assert_eq!(fixture.heartbeat("m2", 1), Err(ResponseError::RebalanceInProgress));
        fixture.advance(REBALANCE / 12);
    }
    let joined = fixture.answers();
    assert_eq!((members(&joined[&a]).len(), generation(&joined[&c])), (2, 2));
    assert_eq!(fixture.heartbeat("m2", 1), Err(ResponseError::UnknownMemberId));
}

#[test]
fn leaving_member_releases_its_assignment_at_once() {
    let mut fixture = Fixture::with_two_members();
    assert_eq!(fixture.group.leave(fixture.now, "m1", None), Ok(()));
    assert_eq!(fixture.group.leave(fixture.now, "m1", None), Err(ResponseError::UnknownMemberId));
    let b = fixture.join("m2", |_| {});
    assert_eq!(members(&fixture.answers()[&b]), ["m2"], "it leads now");
    assert_eq!(fixture.group.leave(fixture.now, "m2", None), Ok(()));
    assert_eq!((fixture.group.state_name(), fixture.group.is_unused()), ("Empty", true));
}

/// Fails if a client that repeats its first join were counted twice: the group would wait for a member that doesn't
/// exist.
#[test]
fn new_member_joins_again_with_the_id_that_it_gets() {
    let mut fixture = Fixture::default();
    let first = fixture.join("", |join| join.must_know_id = true);
    let answer = fixture.answers().remove(&first);
    assert_eq!(answer, Some(Answer::JoinRefused(ResponseError::MemberIdRequired, "m1".to_owned())));
    let second = fixture.join("m1", |join| join.must_know_id = true);
    fixture.advance(INITIAL_DELAY);
    assert_eq!(members(&fixture.answers()[&second]), ["m1"]);
    let unknown = fixture.join("nobody", |_| {});
    assert_eq!(refused(&fixture.answers()[&unknown]), ResponseError::UnknownMemberId);
}

/// Fails if a member whose connection broke while it waited kept the others waiting.
#[test]
fn join_is_cancelled_when_its_connection_closes() {
    let mut fixture = Fixture::with_two_members();
    let c = fixture.join("", |_| {});
    fixture.join("m1", |_| {});
    fixture.join("m2", |_| {});
    assert_eq!(fixture.answers().len(), 3);
    let d = fixture.join("", |_| {});
    fixture.group.cancel_request(fixture.now, d);
    let again = [fixture.join("m1", |_| {}), fixture.join("m2", |_| {}), fixture.join(&format!("m{}", c.0), |_| {})];
    let joined = fixture.answers();
    assert_eq!(again.map(|ticket| generation(&joined[&ticket])), [3; 3]);
}

#[test]
fn restarted_static_member_keeps_its_assignment() {
    let mut fixture = Fixture::default();
    let named = |join: &mut Join| {
        join.instance = Some("worker-1".to_owned());
        join.protocols = vec![("range".to_owned(), Bytes::new())];
    };
    fixture.join("", named);
    fixture.join("", |_| {});
    fixture.advance(INITIAL_DELAY);
    fixture.sync("m1", 1, &[("m1", "0"), ("m2", "1")]);
    fixture.answers();
    let again = fixture.join("", named);
    let joined = fixture.answers();
    assert_eq!((generation(&joined[&again]), members(&joined[&again])), (1, vec![]));
    let sync = fixture.sync("m4", 1, &[]);
    assert_eq!(assignment(&fixture.answers()[&sync]), "0");
    let old = Caller { member: "m1", instance: Some("worker-1"), generation: 1 };
    assert_eq!(fixture.group.heartbeat(fixture.now, old), Err(ResponseError::FencedInstanceId));
}

#[test]
fn restarted_static_member_causes_a_rebalance_only_with_other_topics() {
    let mut fixture = Fixture::default();
    let restart = |fixture: &mut Fixture, metadata: &'static [u8]| {
        let protocols = vec![("range".to_owned(), Bytes::from_static(metadata))];
        fixture.join("", |join| (join.instance, join.protocols) = (Some("worker".to_owned()), protocols));
        fixture.advance(INITIAL_DELAY);
        fixture.group.state_name()
    };
    restart(&mut fixture, b"\0\0\0\0\0\x01\0\x01a\0\0\0\x05owned");
    fixture.sync("m1", 1, &[("m1", "0")]);
    assert_eq!(restart(&mut fixture, b"\0\0\0\0\0\x01\0\x01a\0\0\0\0"), "Stable");
    assert_eq!(restart(&mut fixture, b"\0\0\0\0\0\x01\0\x01b\0\0\0\0"), "CompletingRebalance");
}

#[test]
fn member_without_a_common_protocol_is_refused() {
    let mut fixture = Fixture::with_two_members();
    let other = fixture.join("", |join| join.protocols = vec![("sticky".to_owned(), Bytes::new())]);
    let kind = fixture.join("", |join| join.protocol_type = "connect".to_owned());
    let answers = fixture.answers();
    assert_eq!(refused(&answers[&other]), ResponseError::InconsistentGroupProtocol);
    assert_eq!(refused(&answers[&kind]), ResponseError::InconsistentGroupProtocol);
    assert_eq!(fixture.heartbeat("m1", 1), Ok(()), "the group is left alone");
}

#[test]
fn only_members_may_commit_unless_the_group_is_empty() {
    let now = Instant::default();
    let non_member = Caller { member: "", instance: None, generation: -1 };
    assert_eq!(Group::default().check_commit(now, non_member, Commit::Plain), Ok(()));
    let mut group = Group::Classic(Fixture::with_two_members().group);
    assert_eq!(group.check_commit(now, non_member, Commit::Plain), Err(ResponseError::UnknownMemberId));
    assert_eq!(group.check_commit(now, non_member, Commit::InTransaction), Ok(()), "old producers name no member");
    let member = Caller { member: "m1", instance: None, generation: 1 };
    for kind in [Commit::Plain, Commit::InTransaction] {
        assert_eq!(group.check_commit(now, member, kind), Ok(()));
        let earlier = Caller { generation: 0, ..member };
        assert_eq!(group.check_commit(now, earlier, kind), Err(ResponseError::IllegalGeneration));
    }
}

#[test]
fn stable_group_goes_on_at_the_next_coordinator_with_new_sessions() {
    let mut fixture = Fixture::with_two_members();
    fixture.group.withhold(Caller { member: "m1", instance: None, generation: 1 }, [GroupId(7)].into());
    fixture.now = fixture.now + SESSION * 9;
    fixture.fail_over();
    fixture.advance(SESSION / 2);
    assert_eq!((fixture.heartbeat("m1", 1), fixture.group.withheld("m1")), (Ok(()), [GroupId(7)].into()));
    let sync = fixture.sync("m1", 1, &[]);
    assert_eq!(assignment(&fixture.answers()[&sync]), "0");
    assert!(!fixture.group.is_changed, "heartbeats cause no writes");
    fixture.advance(SESSION / 2);
    assert_eq!(fixture.heartbeat("m2", 1), Err(ResponseError::UnknownMemberId));
}

/// Fails if members that know a generation without an assignment were told that they have lost their partitions.
#[test]
fn rebalance_begins_again_at_the_next_coordinator() {
    let mut fixture = Fixture::with_two_members();
    fixture.join("m1", |_| {});
    fixture.join("m2", |_| {});
    assert_eq!(fixture.group.state_name(), "CompletingRebalance");
    fixture.fail_over();
    assert_eq!(fixture.heartbeat("m2", 2), Err(ResponseError::RebalanceInProgress));
    let again = [fixture.join("m1", |_| {}), fixture.join("m2", |_| {})];
    let joined = fixture.answers();
    assert_eq!(again.map(|ticket| generation(&joined[&ticket])), [3; 2]);
}

/// Stored in keys: a change of the format needs a new version.
#[test]
fn bytes_are_golden() {
    let mut fixture = Fixture::default();
    fixture.join("", |join| (join.instance, join.client, join.host) = (Some("i".into()), "c".into(), "h".into()));
    fixture.advance(INITIAL_DELAY);
    fixture.sync("m1", 1, &[("m1", "a")]);
    let golden = b"\x01\0\x03\x02\x08consumer\x05range\x02m1\
        \x01\x02m1\x01\x01i\x01c\x01h\x0a\0\x3c\0\x01\x05range\0\x01a\0";
    assert_eq!(Group::Classic(fixture.group).encode(), golden);
}

#[test]
fn leader_that_never_assigns_is_replaced() {
    let mut fixture = Fixture::default();
    fixture.join("", |_| {});
    fixture.join("", |_| {});
    fixture.advance(INITIAL_DELAY);
    fixture.answers();
    let b = fixture.sync("m2", 1, &[]);
    for _ in 0..12 {
        assert_eq!(fixture.heartbeat("m1", 1), Ok(()));
        fixture.advance(REBALANCE / 12);
    }
    assert_eq!(refused(&fixture.answers()[&b]), ResponseError::RebalanceInProgress);
    assert_eq!(fixture.heartbeat("m1", 1), Err(ResponseError::UnknownMemberId));
    let b = fixture.join("m2", |_| {});
    fixture.advance(Duration::ZERO);
    assert_eq!(members(&fixture.answers()[&b]), ["m2"]);
}
