//! Tests of guards, on virtual time.
#![allow(clippy::unwrap_used, reason = "a test that can't go on should stop there")]

use std::cell::Cell;
use std::future::{pending, ready};
use std::time::Duration;

use futures::FutureExt;
use futures::future::join_all;
use tiebeam_guard::{
    Breaker, BreakerConfig, BreakerState, Bulkhead, BulkheadConfig, Guard, GuardError, Outcome, RateLimiter, Retry,
    TokenBucketConfig,
};
use tiebeam_world::{now, sleep};

const SECOND: Duration = Duration::from_secs(1);

fn breaker(failures_in_row: u32) -> BreakerConfig {
    BreakerConfig { failures_in_row, ..BreakerConfig::default() }
}

/// A service that never replies is the worst case. If a guard didn't count abandoned calls, it would never protect such
/// a service.
#[tokio::test(start_paused = true)]
async fn calls_without_a_reply_open_the_breaker() {
    let guard = Guard::new("silent").timeout(SECOND).breaker(breaker(2));
    for _ in 0..2 {
        let answer = guard.call(pending::<Result<(), ()>>).await;
        assert_eq!(answer, Err(GuardError::Timeout(SECOND)));
    }
    let before = now();
    assert!(matches!(guard.call(|| ready(Ok::<_, ()>(()))).await, Err(GuardError::Open(_))));
    assert_eq!(now(), before, "an open breaker refuses the call at once");
}

/// Fails if a probe whose caller gives up is lost. Then a half-open breaker would refuse all calls for a long time.
#[tokio::test(start_paused = true)]
async fn abandoned_call_does_not_count() {
    let breaker = Breaker::new(breaker(1));
    assert!(breaker.call(|| ready(Err::<(), _>("no"))).await.is_err());
    sleep(BreakerConfig::default().open).await;
    assert!(breaker.call(pending::<Result<(), ()>>).now_or_never().is_none());
    assert_eq!(breaker.state(), BreakerState::HalfOpen);
    for _ in 0..2 {
        assert_eq!(breaker.call(|| ready(Ok::<_, ()>(7))).await, Ok(7));
    }
    assert_eq!(breaker.state(), BreakerState::Closed);
}

/// Fails if a call starts although its caller got an error that says it didn't, or if a permit is not returned.
#[tokio::test(start_paused = true)]
async fn call_without_a_permit_does_not_start() {
    let config = BulkheadConfig { running_max: 1, waiting_max: 1, wait_max: 10 * SECOND };
    let guard = Guard::new("narrow").timeout(3 * SECOND).bulkhead(config);
    let done = Cell::new(0);
    let work = || async {
        sleep(2 * SECOND).await;
        done.set(done.get() + 1);
        Ok::<_, ()>(())
    };
    // The second call starts after 2 s and would need until 4 s. The third is refused.
    let answers = join_all([guard.call(work), guard.call(work), guard.call(work)]).await;
    assert_eq!((&answers[0], &answers[1]), (&Ok(()), &Err(GuardError::Timeout(3 * SECOND))));
    assert!(matches!(answers[2], Err(GuardError::Crowded(_))));
    assert_eq!(done.get(), 1);
    assert_eq!(guard.call(work).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn bulkhead_admits_calls_in_order() {
    let bulkhead = Bulkhead::new(BulkheadConfig { running_max: 2, waiting_max: 9, wait_max: 10 * SECOND });
    let order = std::cell::RefCell::new(Vec::new());
    let enter = |number| {
        let bulkhead = bulkhead.clone();
        let order = &order;
        async move {
            let _permit = bulkhead.enter().await.unwrap();
            order.borrow_mut().push((number, now()));
            sleep(SECOND).await;
        }
    };
    let begin = now();
    join_all((0..6).map(enter)).await;
    let order: Vec<(u64, u64)> = order.take().into_iter().map(|(n, at)| (n, at.since(begin).as_secs())).collect();
    assert_eq!(order, [(0, 0), (1, 0), (2, 1), (3, 1), (4, 2), (5, 2)]);
}

/// Fails if a caller that needs many tokens is overtaken forever by callers that need one.
#[tokio::test(start_paused = true)]
async fn rate_limiter_admits_calls_in_order() {
    let rate = RateLimiter::new(TokenBucketConfig { capacity: 5, tokens: 1, period: SECOND });
    rate.take(5).await.unwrap();
    let begin = now();
    let take = |tokens| {
        let rate = rate.clone();
        async move {
            rate.take(tokens).await.unwrap();
            now().since(begin).as_secs()
        }
    };
    assert_eq!(join_all([take(4), take(1), take(2)]).await, [4, 5, 7]);
    assert_eq!(rate.take(6).await.unwrap_err().ready_in, None);
}

#[tokio::test(start_paused = true)]
async fn only_failures_are_retried_and_within_the_timeout() {
    let attempts = Cell::new(0);
    let fail = |error: &'static str| {
        attempts.set(attempts.get() + 1);
        ready(Err::<(), _>(error))
    };
    let guard = Guard::new("weak").timeout(SECOND).retry(Retry { attempts_max: 4, ..Retry::default() });
    assert_eq!(guard.call(|| fail("down")).await, Err(GuardError::Call("down")));
    assert_eq!(attempts.replace(0), 4);

    let classify = |error: &&str| if *error == "not found" { Outcome::Success } else { Outcome::Failure };
    assert_eq!(guard.call_classified(classify, || fail("not found")).await, Err(GuardError::Call("not found")));
    assert_eq!(attempts.replace(0), 1);

    // The timeout leaves time for two attempts and the pause between them, but not for a third attempt.
    let guard = guard.timeout(Duration::from_millis(190));
    let slow = || async {
        sleep(Duration::from_millis(40)).await;
        fail("late").await
    };
    assert_eq!(guard.call(slow).await, Err(GuardError::Call("late")));
    assert_eq!(attempts.get(), 2);
}
