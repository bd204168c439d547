//! Tests that a replay sees what the first run saw, and that code which takes another path is noticed.
#![expect(deprecated, reason = "the former ways to run steps and children must keep working")]

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use tiebeam_workflow::limits::CAUSE_BYTES_MAX;
use tiebeam_workflow::typed::Workflow;
use tiebeam_workflow::{AttemptError, Backoff, Registry, Retry, Status, TestKit, Wf, WorkflowError};

const HOUR: Duration = Duration::from_secs(60 * 60);

fn registry<F>(code: impl Fn(Wf) -> F + Send + Sync + 'static) -> Registry
where
    F: Future<Output = Result<Bytes, WorkflowError>> + Send + 'static,
{
    let mut registry = Registry::new();
    registry.register("w", move |wf, _| code(wf));
    registry
}

async fn started(registry: Registry) -> TestKit {
    let kit = TestKit::start(registry).await;
    kit.workflows().start("i", "w", r#"{"a": 1, "b": 2, "c": 3}"#).await.unwrap();
    kit
}

async fn outcome(kit: &TestKit) -> String {
    let view = kit.workflows().wait("i", 100 * HOUR).await.unwrap().unwrap().view;
    format!("{:?} {}{}", view.status, String::from_utf8_lossy(&view.result), view.error)
}

/// Returns code whose step has another input in each replay, as with a clock.
fn unsteady() -> Registry {
    let clock = AtomicU32::new(0);
    registry(move |wf| {
        let time = clock.fetch_add(1, Ordering::Relaxed);
        async move {
            wf.call_with("pay", time, async |_, _| Ok(())).await?;
            wf.sleep(HOUR).await;
            Ok(Bytes::new())
        }
    })
}

#[tokio::test(start_paused = true)]
async fn other_input_is_found_by_a_kit_at_once_by_a_check_and_by_the_next_replay() {
    let kit = started(unsteady()).await;
    assert!(outcome(&kit).await.starts_with("Stuck code doesn't replay: pay#1 was recorded with input"));
    assert!(kit.elapsed() < HOUR);

    let code = unsteady().without_replay_checks();
    let kit = started(code.clone()).await;
    kit.skip(Duration::ZERO).await;
    assert_eq!(code.replay(kit.workflows()).await.unwrap().would_get_stuck.len(), 1);
    let stuck = outcome(&kit).await;
    assert!(stuck.starts_with("Stuck code changed: pay#1"), "{stuck}");
    assert_eq!(stuck.matches(" at determinism.rs:").count(), 2);
}

#[tokio::test(start_paused = true)]
async fn child_with_another_input_is_found() {
    const CHILD: Workflow<u32, ()> = Workflow::registered("child");
    let clock = AtomicU32::new(0);
    let code = registry(move |wf| {
        let time = clock.fetch_add(1, Ordering::Relaxed);
        async move { wf.call_child(&CHILD, &time).await.map(|()| Bytes::new()) }
    });
    assert!(outcome(&started(code).await).await.starts_with("Stuck code doesn't replay: child#1 was recorded"));
}

#[tokio::test(start_paused = true)]
async fn kit_refuses_timers_of_tokio_outside_steps() {
    let sleeps = registry(|_| async {
        tiebeam_world::sleep(HOUR).await;
        Ok(Bytes::new())
    });
    let times_out =
        registry(
            |wf| async move { Ok(tiebeam_world::timeout(HOUR, wf.receive_bytes("go")).await.unwrap_or_default()) },
        );
    for code in [sleeps, times_out] {
        let stuck = outcome(&started(code).await).await;
        assert!(stuck.starts_with("Stuck code doesn't replay: code uses a timer of tokio"), "{stuck}");
    }
}

#[tokio::test(start_paused = true)]
async fn time_is_the_same_in_each_replay() {
    let mut kit = started(registry(|wf| async move {
        let begun = wf.now().await;
        wf.sleep_until(UNIX_EPOCH).await;
        wf.sleep_until(begun + 2 * HOUR).await;
        let passed = wf.now().await.duration_since(begun).unwrap();
        Ok(format!("{} {}", begun.duration_since(UNIX_EPOCH).unwrap().as_secs(), passed.as_secs()).into())
    }))
    .await;
    kit.skip(HOUR).await;
    kit.restart().await;
    assert_eq!(outcome(&kit).await, "Completed 946684800 7200");
    assert_eq!(kit.elapsed().as_secs(), 7200);
}

#[tokio::test(start_paused = true)]
async fn long_error_is_the_same_in_each_replay() {
    for bytes in [2_000, 10 * CAUSE_BYTES_MAX] {
        let kit = started(registry(move |wf| async move {
            let failed = wf.call("a", async |_| Err::<(), _>(AttemptError::permanent("x".repeat(bytes)))).await;
            let seen = failed.unwrap_err().to_string().matches('x').count();
            wf.call_with("b", seen, async |_, _| Ok(())).await?;
            wf.sleep(HOUR).await;
            Ok(seen.to_string().into())
        }))
        .await;
        assert_eq!(outcome(&kit).await, format!("Completed {}", bytes.min(CAUSE_BYTES_MAX)));
    }
}

/// Each pause takes five to ten hours, and so would never end if each restart began it anew.
#[tokio::test(start_paused = true)]
async fn pauses_of_steps_and_compensations_are_neither_prolonged_nor_cut_by_restarts() {
    let retry = Retry::attempts(2).backoff(Backoff { first: 10 * HOUR, max: 10 * HOUR });
    let attempts = Arc::new(Mutex::new(Vec::new()));
    let recorded = Arc::clone(&attempts);
    let fail = move || {
        recorded.lock().unwrap().push(tiebeam_world::now());
        std::future::ready(Err::<(), AttemptError>("busy".into()))
    };
    let mut kit = started(registry(move |wf| {
        let work = fail.clone();
        let undo = fail.clone();
        let step = wf.call("a", move |_| work()).retry(retry).compensate_with(retry, move |_| undo());
        async move { step.await.map(|()| Bytes::new()) }
    }))
    .await;
    for _ in 0..7 {
        kit.skip(3 * HOUR).await;
        kit.restart().await;
    }
    assert_eq!(kit.workflows().status("i").await.unwrap().unwrap().status, Status::Stuck);
    let attempts = attempts.lock().unwrap();
    assert_eq!(attempts.len(), 4);
    for first in [0, 2] {
        assert!((5 * HOUR..=10 * HOUR).contains(&attempts[first + 1].since(attempts[first])));
    }
}

#[tokio::test(start_paused = true)]
async fn sleep_until_a_time_that_differs_by_a_nanosecond_is_found() {
    let clock = AtomicU32::new(1);
    let kit = started(registry(move |wf| {
        let time = UNIX_EPOCH + Duration::new(0, clock.fetch_add(1, Ordering::Relaxed));
        async move {
            wf.sleep_until(time).await;
            Ok(Bytes::new())
        }
    }))
    .await;
    assert!(outcome(&kit).await.starts_with("Stuck code doesn't replay: sleep until#1 was recorded with input"));
}
