use proptest::prelude::*;

use super::*;

fn at(ms: u64) -> Instant {
    Instant { nanos: ms * 1_000_000 }
}

fn call(breaker: &mut Breaker, ms: u64, outcome: Outcome) {
    let permit = breaker.try_call(at(ms)).expect("the breaker permits the call");
    breaker.record(at(ms), permit, outcome);
}

fn opened() -> Breaker {
    let mut breaker = Breaker::new(BreakerConfig { failures_in_row: 1, probes_max: 2, ..BreakerConfig::default() });
    call(&mut breaker, 0, Outcome::Failure);
    breaker
}

#[test]
fn success_resets_the_failures_in_row() {
    let mut breaker =
        Breaker::new(BreakerConfig { failures_in_row: 3, failure_percent: 101, ..BreakerConfig::default() });
    for outcome in [Outcome::Failure, Outcome::Failure, Outcome::Success, Outcome::Failure, Outcome::Failure] {
        call(&mut breaker, 0, outcome);
    }
    assert_eq!(breaker.state(at(0)), BreakerState::Closed);
    call(&mut breaker, 0, Outcome::Ignored);
    call(&mut breaker, 0, Outcome::Failure);
    assert_eq!(breaker.state(at(0)), BreakerState::Open);
}

#[test]
fn share_of_failures_counts_only_after_enough_calls() {
    let mut breaker = Breaker::new(BreakerConfig { failures_in_row: 0, ..BreakerConfig::default() });
    for n in 0..19 {
        call(&mut breaker, n, if n % 2 == 0 { Outcome::Failure } else { Outcome::Success });
    }
    assert_eq!(breaker.state(at(19)), BreakerState::Closed, "19 calls are too few");
    call(&mut breaker, 20, Outcome::Failure);
    assert_eq!(breaker.state(at(20)), BreakerState::Open);
    let BreakerSnapshot { allowed, successes, failures, opened, .. } = breaker.snapshot();
    assert_eq!((allowed, successes, failures, opened), (20, 9, 11, 1));
}

#[test]
fn failures_older_than_the_window_do_not_count() {
    let mut breaker = Breaker::new(BreakerConfig { failures_in_row: 0, calls_min: 4, ..BreakerConfig::default() });
    (0..3).for_each(|_| call(&mut breaker, 0, Outcome::Failure));
    (0..3).for_each(|_| call(&mut breaker, 10_000, Outcome::Success));
    call(&mut breaker, 10_000, Outcome::Failure);
    assert_eq!(breaker.state(at(10_000)), BreakerState::Closed, "one of four");
}

#[test]
fn probes_are_limited_and_one_failure_opens_again() {
    let mut breaker = opened();
    assert_eq!(breaker.try_call(at(4_000)), Err(BreakerOpen { retry_in: Duration::from_secs(1) }));
    assert_eq!(breaker.state(at(5_000)), BreakerState::HalfOpen);
    let first = breaker.try_call(at(5_000)).unwrap();
    let second = breaker.try_call(at(5_000)).unwrap();
    assert_eq!(
        breaker.try_call(at(6_000)),
        Err(BreakerOpen { retry_in: Duration::from_secs(4) }),
        "two probes are in flight"
    );
    breaker.record(at(6_000), first, Outcome::Failure);
    assert_eq!(breaker.try_call(at(6_000)), Err(BreakerOpen { retry_in: Duration::from_secs(5) }));
    breaker.record(at(6_001), second, Outcome::Success);
    assert_eq!(breaker.state(at(6_001)), BreakerState::Open, "the second probe is of an earlier state");
}

#[test]
fn late_failure_of_an_old_call_does_not_reopen_the_breaker() {
    let mut breaker =
        Breaker::new(BreakerConfig { failures_in_row: 1, successes_to_close: 1, ..BreakerConfig::default() });
    let slow = breaker.try_call(at(0)).unwrap();
    call(&mut breaker, 0, Outcome::Failure);
    call(&mut breaker, 5_000, Outcome::Success);
    breaker.record(at(5_001), slow, Outcome::Failure);
    assert_eq!(breaker.state(at(5_001)), BreakerState::Closed);
}

/// The outcomes of calls from before the breaker opened must not open it again after its probes succeeded.
#[test]
fn closing_forgets_earlier_failures() {
    let config = BreakerConfig { failures_in_row: 0, calls_min: 2, ..BreakerConfig::default() };
    let mut breaker = Breaker::new(config);
    (0..2).for_each(|_| call(&mut breaker, 0, Outcome::Failure));
    (0..2).for_each(|_| call(&mut breaker, 5_000, Outcome::Success));
    assert_eq!(breaker.state(at(5_000)), BreakerState::Closed);
    call(&mut breaker, 5_100, Outcome::Failure);
    assert_eq!(breaker.state(at(5_100)), BreakerState::Closed, "one call is too few");
}

/// Fails if a permit that is never returned blocks the breaker forever.
#[test]
fn lost_probe_counts_as_failed() {
    let mut breaker = opened();
    drop([breaker.try_call(at(5_000)).unwrap(), breaker.try_call(at(5_000)).unwrap()]);
    assert!(breaker.try_call(at(9_999)).is_err());
    assert_eq!(breaker.state(at(10_000)), BreakerState::Open);
    assert_eq!(breaker.state(at(15_000)), BreakerState::HalfOpen);
    assert!(breaker.try_call(at(15_000)).is_ok());
}

#[test]
fn ignored_probe_makes_room_for_another() {
    let mut breaker = opened();
    let probes = [breaker.try_call(at(5_000)).unwrap(), breaker.try_call(at(5_000)).unwrap()];
    probes.into_iter().for_each(|probe| breaker.record(at(5_000), probe, Outcome::Ignored));
    assert!(breaker.try_call(at(5_000)).is_ok());
}

proptest! {
    /// Fails if the breaker opens because of calls that don't count, or stays closed. The model stores all outcomes.
    #[test]
    fn closed_breaker_opens_exactly_by_its_rules(
        steps in prop::collection::vec((0..1_500_u64, any::<bool>()), 1..120),
        failures_in_row in 0..6_u32,
        failure_percent in 1..110_u32,
        calls_min in 0..10_u64,
    ) {
        let config = BreakerConfig { failures_in_row, failure_percent, calls_min, ..BreakerConfig::default() };
        let mut breaker = Breaker::new(config);
        let (mut now, mut ended) = (0, Vec::new());
        for (pause, failed) in steps {
            now += pause;
            call(&mut breaker, now, if failed { Outcome::Failure } else { Outcome::Success });
            ended.push((now / 1000, failed));
            let in_row = ended.iter().rev().take_while(|(_, failed)| *failed).count();
            let within: Vec<bool> =
                ended.iter().filter(|(s, _)| now / 1000 - s < 10).map(|(_, failed)| *failed).collect();
            let (calls, failures) = (within.len(), within.iter().filter(|failed| **failed).count());
            let by_row = failures_in_row > 0 && in_row >= failures_in_row as usize;
            let by_share = calls as u64 >= calls_min && failures * 100 >= calls * failure_percent as usize;
            let open = breaker.state(at(now)) == BreakerState::Open;
            prop_assert_eq!(open, failed && (by_row || by_share));
            if open {
                break;
            }
        }
    }

    /// Fails if there are more concurrent probes than allowed, if the breaker never permits a call again, or if the
    /// counters don't add up.
    #[test]
    fn breaker_neither_stays_open_nor_lets_all_calls_through(
        steps in prop::collection::vec((0..4_000_u64, 0..5_u8), 1..150),
    ) {
        let config = BreakerConfig { failures_in_row: 2, probes_max: 2, ..BreakerConfig::default() };
        let mut breaker = Breaker::new(config);
        let (mut now, mut held) = (0, Vec::new());
        for (pause, step) in steps {
            now += pause;
            match step {
                0 | 1 => held.extend(breaker.try_call(at(now)).ok().map(|permit| (permit, breaker.generation))),
                _ if held.is_empty() => {}
                2 => breaker.record(at(now), held.remove(0).0, Outcome::Failure),
                3 => breaker.record(at(now), held.remove(0).0, Outcome::Success),
                _ => drop(held.remove(0)),
            }
            if breaker.state(at(now)) == BreakerState::HalfOpen {
                let probes = held.iter().filter(|(_, generation)| *generation == breaker.generation).count();
                prop_assert!(probes <= 2, "{probes} probes");
            }
            let snapshot = breaker.snapshot();
            prop_assert!(snapshot.successes + snapshot.failures + snapshot.ignored <= snapshot.allowed);
        }
        // Even if all outcomes are lost, a call must be permitted after twice the open time.
        let tries = [now + 5_000, now + 10_000].map(|ms| breaker.clone().try_call(at(ms)).is_ok());
        let twice = { let _ = breaker.state(at(now + 5_000)); breaker.try_call(at(now + 10_000)).is_ok() };
        prop_assert!(tries.contains(&true) || twice);
    }
}
