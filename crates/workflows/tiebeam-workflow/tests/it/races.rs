//! Tests that code with races and concurrent branches takes the same course when it is replayed.
#![expect(deprecated, reason = "the former ways to run steps and children must keep working")]

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{join_all, try_join};
use futures::{FutureExt, select_biased};
use tiebeam_workflow::{AttemptError, Registry, Status, TestKit, Wf, WorkflowError};

const MINUTE: Duration = Duration::from_secs(60);

/// Runs `code` with a signal after each of the first `signals` minutes. After an hour, replays it. Returns what the code
/// returned on that replay.
async fn replayed<F>(signals: u32, code: fn(Wf) -> F) -> Bytes
where
    F: Future<Output = Result<String, WorkflowError>> + Send + 'static,
{
    let mut registry = Registry::new();
    registry.register("w", move |wf, _| async move {
        let result = code(wf.clone()).await?;
        wf.receive_bytes("end").await;
        Ok(result.into())
    });
    let mut kit = TestKit::start(registry).await;
    let workflows = kit.workflows().clone();
    workflows.start("i", "w", "").await.unwrap();
    for number in 0..signals {
        kit.skip(MINUTE).await;
        workflows.signal("i", "go", number.to_string()).await.unwrap();
    }
    kit.skip(60 * MINUTE).await;
    kit.restart().await;
    workflows.signal("i", "end", "").await.unwrap();
    let view = workflows.wait("i", MINUTE).await.unwrap().unwrap().view;
    assert_eq!(view.status, Status::Completed, "{}", view.error);
    view.result
}

async fn take_seconds(seconds: u64) -> Result<u64, AttemptError> {
    tiebeam_world::sleep(Duration::from_secs(seconds)).await;
    Ok(seconds)
}

/// If the recorded winner returned at once, the code would never ask for the recorded loser.
#[tokio::test(start_paused = true)]
async fn first_branch_of_a_race_wins_again() {
    let result = replayed(1, |wf| async move {
        let signal = select_biased! {
            _ = wf.receive_bytes("go").fuse() => "signal",
            () = wf.sleep(10 * MINUTE).fuse() => "late",
        };
        let step = select_biased! {
            _ = wf.call("work", |_| take_seconds(1)).fuse() => "step",
            () = wf.sleep(10 * MINUTE).fuse() => "late",
        };
        Ok(format!("{signal} {step}"))
    });
    assert_eq!(result.await, "signal step");
}

#[tokio::test(start_paused = true)]
async fn loop_gets_all_signals_that_came_before_its_deadline() {
    let result = replayed(3, |wf| async move {
        let mut deadline = pin!(wf.sleep(10 * MINUTE).fuse());
        let mut count = 0;
        loop {
            select_biased! {
                () = deadline => return Ok(count.to_string()),
                _ = wf.receive_bytes("go").fuse() => count += 1,
            }
        }
    });
    assert_eq!(result.await, "3");
}

/// Occurrences follow the order in which branches reach a step. With more than 30, `join_all` polls only woken ones.
#[tokio::test(start_paused = true)]
async fn concurrent_branches_get_their_own_results_from_steps_of_the_same_name() {
    let result = replayed(0, |wf| async move {
        let branch = |item: u64| {
            let wf = &wf;
            async move {
                wf.call("first", move |_| take_seconds(item * 7 % 11 + 1)).await.unwrap();
                wf.call("second", async |_| Ok(item)).await.unwrap()
            }
        };
        Ok(format!("{:?} {:?}", join_all((0..4).map(branch)).await, join_all((0..40).map(branch)).await))
    });
    assert_eq!(result.await, format!("[0, 1, 2, 3] {:?}", Vec::from_iter(0..40)));
}

#[tokio::test(start_paused = true)]
async fn failure_that_ended_a_join_ends_it_again() {
    let result = replayed(0, |wf| async move {
        let failing =
            wf.call("a", async |_| take_seconds(1).await.and_then(|_| Err::<(), _>(AttemptError::permanent("no"))));
        Ok(try_join(failing, wf.call("b", |_| take_seconds(9))).await.unwrap_err().to_string())
    });
    assert_eq!(result.await, "step a#1 failed at attempt 1: no");
}
