//! Tests that a replay takes the course of the first run, and leaves the journal as it is.

use futures::future::{select, try_join};
use futures::{StreamExt, stream};

use super::*;
use crate::testkit::TestKit;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

async fn after<T>(duration: Duration, outcome: Result<T, StepError>) -> Result<T, StepError> {
    tiebeam_world::sleep(duration).await;
    outcome
}

/// Starts the instance `i`, and lets it run for a minute.
async fn started(registry: Registry) -> TestKit {
    let kit = TestKit::start(registry).await;
    kit.workflows().start("i", "w", "").await.unwrap();
    kit.skip(MINUTE).await;
    kit
}

/// Sends the signal `go`. Returns the status and the result or error of `i` an hour later.
async fn go(kit: &TestKit) -> String {
    kit.workflows().signal("i", "go", "").await.unwrap();
    kit.skip(60 * MINUTE).await;
    let view = kit.workflows().status("i").await.unwrap().unwrap();
    format!("{:?} {}{}", view.status, String::from_utf8_lossy(&view.result), view.error)
}

/// Item 0 ends, which admits item 2, while item 1 goes on to its second page. Both ask for a step `page`.
#[tokio::test(start_paused = true)]
async fn branches_get_their_own_results_after_steps_that_ended_together() {
    let kit = started(registry(|wf| async move {
        let item = |item: u64| {
            let wf = wf.clone();
            async move {
                let mut pages = Vec::new();
                for _ in 0..=item % 2 {
                    pages.push(wf.run("page", Retry::default(), |_| after(SECOND, Ok(item))).await.unwrap());
                }
                (item, pages)
            }
        };
        let items: BTreeMap<_, _> = stream::iter(0..4).map(item).buffer_unordered(2).collect().await;
        wf.receive_bytes("go").await;
        Ok(format!("{items:?}").into())
    }))
    .await;
    assert_eq!(go(&kit).await, "Completed {0: [0], 1: [1, 1], 2: [2], 3: [3, 3]}");
}

/// The code has asked for `b` just before it failed, so `b` never began and isn't in the journal.
#[tokio::test(start_paused = true)]
async fn compensation_continues_after_a_failure_that_kept_a_step_from_beginning() {
    let mut kit = started(registry(|wf| async move {
        let first = async {
            wf.step("a").compensate(|_| after(20 * SECOND, Ok(()))).run(|_| after(SECOND, Ok(()))).await?;
            wf.run("b", Retry::default(), |_| ok(())).await
        };
        let second = wf.run("c", Retry::default(), |_| after::<()>(SECOND, Err(StepError::Permanent("no".into()))));
        wf.sleep(50 * SECOND).await;
        try_join(first, second).await.map(|_| Bytes::new())
    }))
    .await;
    kit.restart().await;
    assert_eq!(go(&kit).await, "Compensated step c#1 failed at attempt 1: no");
}

/// Otherwise each replay would add an event for each race that a step has lost, until the journal is full.
#[tokio::test(start_paused = true)]
async fn step_that_lost_a_race_is_not_started_again() {
    let kit = started(registry(|wf| async move {
        let slow = wf.run("slow", Retry::default(), |_| after(20 * SECOND, Ok(())));
        drop(select(Box::pin(slow), Box::pin(wf.sleep(SECOND))).await);
        wf.receive_bytes("go").await;
        Ok(wf.receive_bytes("go").await)
    }))
    .await;
    assert_eq!([go(&kit).await, go(&kit).await], ["Running ", "Completed "]);
    let journal = kit.workflows().recorded_events("i").await.unwrap();
    assert_eq!(journal.iter().filter(|of| describe_event(&of.event) == "start slow#1").count(), 1);
}

/// Old code meets the other type, or panics, before it could notice the patch.
#[tokio::test(start_paused = true)]
async fn old_code_that_cannot_use_the_results_of_a_patch_leaves_the_instance_for_new_code() {
    let new = || {
        registry(|wf| async move {
            assert!(wf.patched("text"));
            wf.run("price", Retry::default(), |_| ok("free".to_owned())).await?;
            Ok(wf.receive_bytes("go").await)
        })
    };
    let other_type = registry(|wf| async move {
        wf.run("price", Retry::default(), |_| ok(7_u32)).await?;
        Ok(wf.receive_bytes("go").await)
    });
    let panics = registry(|wf| async move {
        wf.run("price", Retry::default(), |_| ok("7".to_owned())).await?.parse::<u32>().unwrap();
        Ok(wf.receive_bytes("go").await)
    });
    for old in [other_type, panics] {
        let mut kit = started(new()).await;
        kit.restart_with(old).await;
        assert_eq!(go(&kit).await, "Running ");
        kit.restart_with(new()).await;
        kit.skip(MINUTE).await;
        assert_eq!(kit.workflows().status("i").await.unwrap().unwrap().status, Status::Completed);
    }
}

/// The starts of `a` and `b` are dropped from the record that has the signal, since those steps never began.
#[tokio::test(start_paused = true)]
async fn signal_that_came_just_before_a_panic_is_received_once() {
    let code = |panics: bool| {
        registry(move |wf| async move {
            let steps = async {
                wf.receive_bytes("steps").await;
                try_join(wf.step("a").run(|_| ok(())), wf.step("b").run(|_| ok(()))).await
            };
            let signal = async {
                wf.receive_bytes("go").await;
                assert!(!panics, "boom");
                Ok(())
            };
            try_join(steps, signal).await?;
            Ok(wf.receive_bytes("go").await)
        })
    };
    let log = MemoryLog::new();
    log.start("i", "w", b"");
    log.signal("i", "steps", "");
    log.signal("i", "go", "first");
    log.lead(1);
    let first = engine(&log, code(true), Config::default()).await;
    log.until(|p| p.status("i") == Some(Status::Stuck)).await;
    first.1.stop(ExitReason::Shutdown).await.unwrap();
    log.resume("i");
    log.signal("i", "go", "second");
    let _second = engine(&log, code(false), Config::default()).await;
    log.until(|p| p.counts().running == 0).await;
    assert_eq!(log.result("i"), "Completed second");
}
