use std::time::Duration;

use tiebeam_wire::Incarnation;

use super::*;

const NONE: &BTreeSet<InstanceName> = &BTreeSet::new();

/// Returns an instance `id` on node `node`.
fn at(id: &str, node: u64, proximity: Proximity) -> Candidate {
    let pid = Pid { node: NodeId(node), incarnation: Incarnation(1), serial: 7 };
    Candidate { name: (id.to_owned(), pid), proximity, weight: 1, is_passing: true }
}

fn far(id: &str) -> Candidate {
    at(id, u64::from(id.as_bytes()[0]), Proximity::Cluster)
}

fn with_weight(weight: u32, candidate: Candidate) -> Candidate {
    Candidate { weight, ..candidate }
}

fn failing(candidate: Candidate) -> Candidate {
    Candidate { is_passing: false, ..candidate }
}

fn balancer(balance: Balance) -> Balancer {
    Balancer::new(Policy { balance, ..Policy::default() })
}

fn request(now_ms: u64, key: &[u8], random: u64) -> PickRequest<'_> {
    let now = Instant { nanos: now_ms * 1_000_000 };
    PickRequest { now, key, tried: NONE, load: &|_| 0, random }
}

/// Selects `count` instances while no call ends, and returns their ids.
fn ids(
    balancer: &mut Balancer,
    candidates: &[Candidate],
    count: usize,
    balance_key: impl Fn(usize) -> Vec<u8>,
) -> String {
    let pick = |number| {
        let key = balance_key(number);
        let random = finish(number as u64 + 1);
        let (index, _permit) = balancer.pick(candidates, &request(0, &key, random)).unwrap();
        candidates[index].name.0.clone()
    };
    (0..count).map(pick).collect()
}

fn fail(balancer: &mut Balancer, candidates: &[Candidate], times: u32) {
    for _ in 0..times {
        let (index, permit) = balancer.pick(candidates, &request(0, b"", 0)).unwrap();
        balancer.ended(Instant { nanos: 0 }, &candidates[index].name, permit, Outcome::Failure);
    }
}

#[test]
fn round_robin_is_weighted_and_interleaved() {
    let mut even = balancer(Balance::RoundRobin);
    assert_eq!(ids(&mut even, &[far("a"), far("b"), far("c")], 7, |_| vec![]), "abcabca");
    let mut uneven = balancer(Balance::RoundRobin);
    let heavy = [with_weight(3, far("a")), far("b"), with_weight(0, far("z"))];
    assert_eq!(ids(&mut uneven, &heavy, 8, |_| vec![]), "aabaaaba", "the turns of a heavy instance are interleaved");
}

#[test]
fn instance_with_the_fewest_calls_in_flight_is_chosen() {
    let mut balancer = balancer(Balance::LeastInFlight);
    let candidates = [far("a"), with_weight(2, far("b"))];
    let picked = ids(&mut balancer, &candidates, 6, |_| vec![]);
    assert_eq!(picked.matches('b').count(), 4, "{picked}: twice the weight, twice the calls");
    let in_flight = candidates.each_ref().map(|candidate| balancer.in_flight(&candidate.name));
    assert_eq!(in_flight, [2, 4]);
}

/// With random selection, a node that reports full load would get as many calls as the others.
#[test]
fn less_loaded_of_two_instances_is_chosen() {
    let mut balancer = balancer(Balance::PowerOfTwoChoices);
    let candidates = [far("a"), far("b"), far("c")];
    let load: &dyn Fn(NodeId) -> u32 = &|node| if node.0 == u64::from(b'a') { 100 } else { 0 };
    let mut counts = [0; 3];
    for number in 0..300 {
        let request = PickRequest { load, ..request(0, b"", finish(number)) };
        let (index, permit) = balancer.pick(&candidates, &request).unwrap();
        counts[index] += 1;
        balancer.ended(request.now, &candidates[index].name, permit, Outcome::Success);
    }
    assert_eq!(counts[0], 0, "{counts:?}: a fully loaded instance loses every comparison");
    assert!(counts[1] > 100 && counts[2] > 100, "{counts:?}");
    let alone = balancer.pick(&candidates[..1], &PickRequest { load, ..request(0, b"", 5) });
    assert_eq!(alone.map(|(index, _)| index), Ok(0));
}

#[test]
fn key_keeps_its_instance_when_another_is_removed() {
    let all = ["a", "b", "c", "d"].map(far);
    let key = |number: usize| number.to_be_bytes().to_vec();
    let mut balancer = balancer(Balance::ByKey);
    let before = ids(&mut balancer, &all, 400, key);
    assert_eq!(before, ids(&mut balancer, &all, 400, key), "the same for the same key");
    let without_d = ids(&mut balancer, &all[..3], 400, key);
    let moved: Vec<_> = before.chars().zip(without_d.chars()).filter(|(a, b)| a != b).collect();
    assert!(moved.iter().all(|(before, _)| *before == 'd'), "{moved:?}");
    assert!((60..140).contains(&moved.len()), "{}: a fourth of all keys", moved.len());
    let heavy = [with_weight(3, far("a")), far("b")];
    let of_a = ids(&mut balancer, &heavy, 400, key).matches('a').count();
    assert!((260..340).contains(&of_a), "{of_a} of 400: three fourths");
}

#[test]
fn only_near_instances_are_used_while_enough_of_them_can_be_called() {
    let used = |candidates: &[Candidate]| {
        let mut balancer = balancer(Balance::RoundRobin);
        let mut used: Vec<char> = ids(&mut balancer, candidates, 12, |_| vec![]).chars().collect();
        used.sort_unstable();
        used.dedup();
        used.into_iter().collect::<String>()
    };
    let here = at("h", 1, Proximity::Node);
    let zone = at("y", 2, Proximity::Zone);
    let zone_too = at("z", 3, Proximity::Zone);
    let far = far("f");
    assert_eq!(used(&[here.clone(), zone.clone(), far.clone()]), "h");
    assert_eq!(used(&[failing(here.clone()), zone.clone(), zone_too.clone(), far.clone()]), "yz");
    assert_eq!(used(&[zone.clone(), failing(zone_too.clone()), far.clone()]), "y", "half of them is enough");
    let third = at("x", 4, Proximity::Zone);
    assert_eq!(
        used(&[zone.clone(), failing(zone_too), failing(third), far.clone()]),
        "fy",
        "a third is not enough, so farther instances are added"
    );
    let mut anywhere = Balancer::new(Policy { near_percent_min: None, ..Policy::default() });
    let picked = ids(&mut anywhere, &[here, zone, far], 60, |_| vec![]);
    assert!(["h", "y", "f"].iter().all(|id| picked.contains(id)), "{picked}");
}

/// A failing instance isn't called, until a single probe finds that it works again. If no instance is left, the error
/// says how long to wait.
#[test]
fn failing_instance_is_skipped_until_a_probe_succeeds() {
    let mut balancer = balancer(Balance::RoundRobin);
    let a = [far("a")];
    let b = [far("b")];
    let both = [far("a"), far("b")];
    fail(&mut balancer, &a, 5);
    assert_eq!(ids(&mut balancer, &both, 3, |_| vec![]), "bbb");
    fail(&mut balancer, &b, 5);
    let none = balancer.pick(&both, &request(1_000, b"", 0)).unwrap_err();
    assert_eq!(none, NoneAvailable { retry_in: Some(Duration::from_secs(4)) });
    let (first, permit) = balancer.pick(&both, &request(5_000, b"", 0)).unwrap();
    let (second, _) = balancer.pick(&both, &request(5_000, b"", 0)).unwrap();
    assert_ne!(first, second, "one probe each");
    assert!(balancer.pick(&both, &request(5_000, b"", 0)).is_err());
    balancer.ended(Instant { nanos: 5_000_000_000 }, &both[first].name, permit, Outcome::Success);
    assert_eq!(balancer.pick(&both, &request(5_000, b"", 0)).unwrap().0, first);
}

#[test]
fn tried_instances_are_excluded_until_none_is_available() {
    let mut balancer = balancer(Balance::RoundRobin);
    let candidates = [far("a"), failing(far("b")), far("c")];
    let tried = BTreeSet::from([candidates[0].name.clone()]);
    let (index, _) = balancer.pick(&candidates, &PickRequest { tried: &tried, ..request(0, b"", 0) }).unwrap();
    assert_eq!(candidates[index].name.0, "c");
    let tried = BTreeSet::from([candidates[0].name.clone(), candidates[2].name.clone()]);
    let none = balancer.pick(&candidates, &PickRequest { tried: &tried, ..request(0, b"", 0) });
    assert_eq!(none.unwrap_err(), NoneAvailable { retry_in: None });
    assert_eq!(balancer.pick(&[], &request(0, b"", 0)).unwrap_err(), NoneAvailable { retry_in: None });
}

/// Restarted actors always have new pids, so that entries of ended ones must not accumulate.
#[test]
fn state_of_removed_instances_is_bounded() {
    let mut balancer = balancer(Balance::RoundRobin);
    for serial in 0..1_000 {
        let mut candidate = far("a");
        candidate.name.1.serial = serial;
        let (_, permit) = balancer.pick(&[candidate.clone()], &request(0, b"", 0)).unwrap();
        balancer.ended(Instant { nanos: 0 }, &candidate.name, permit, Outcome::Success);
    }
    assert!(balancer.instances.len() <= 20, "{}", balancer.instances.len());
}
