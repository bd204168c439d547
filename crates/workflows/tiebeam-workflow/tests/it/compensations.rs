//! Tests what an operator sees of a compensation that fails, and can do about it.
#![expect(deprecated, reason = "the former ways to run steps and children must keep working")]

use std::time::Duration;

use serde_json::{Value, json};
use tiebeam_workflow::typed::Workflow;
use tiebeam_workflow::{AttemptError, Backoff, Registry, Retry, Status, TaskError, TestKit, WorkflowError};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);

/// Starts code whose step `pay` can't be undone. The error is the compensation's own key.
async fn code(attempts: u32) -> TestKit {
    let retry = Retry::attempts(attempts).backoff(Backoff { first: DAY, max: DAY });
    let mut registry = Registry::new();
    registry.register("w", move |wf, _| async move {
        wf.call("hold", async |_| Ok(())).compensate(async |_| Ok(())).await?;
        wf.call("pay", async |_| Ok(()))
            .compensate_with(retry, async |undo| Err(AttemptError::from(undo.own_key)))
            .await?;
        Err(WorkflowError::abort("sold out"))
    });
    let kit = TestKit::start(registry).await;
    kit.workflows().start("i", "w", "").await.unwrap();
    kit
}

/// As [`code`], for a definition.
async fn definition(attempts: u32) -> TestKit {
    let retry = json!({"ErrorEquals": ["States.ALL"], "MaxAttempts": attempts - 1, "IntervalSeconds": DAY.as_secs()});
    let refund = json!({"Resource": "http://h/refund", "Retry": [retry]});
    let source = json!({"StartAt": "hold", "States": {
        "hold": {"Type": "Task", "Resource": "http://h/hold", "Compensate": "http://h/release", "Next": "pay"},
        "pay": {"Type": "Task", "Resource": "http://h/pay", "Compensate": refund, "Next": "fail"},
        "fail": {"Type": "Fail", "Error": "SoldOut"},
    }});
    let kit = TestKit::start(Registry::new()).await;
    kit.mock_task("hold", |_: Value| Ok(1));
    kit.mock_task("pay", |_: Value| Ok(1));
    kit.mock_compensation("hold", |_: Value| Ok(1));
    kit.mock_compensation("pay", |_: Value| Err::<(), _>(TaskError::new("Closed", "")));
    kit.workflows().deploy("w", &source.to_string()).await.unwrap();
    kit.workflows().start_deployed("i", "w", None, "{}").await.unwrap();
    kit
}

/// Returns the details of the events of one type, once the instance has done what it can.
async fn events(kit: &TestKit, event: &str) -> Vec<String> {
    kit.skip(Duration::from_secs(1)).await;
    let history = kit.workflows().history("i").await.unwrap();
    history.iter().filter(|entry| entry.event == event).map(|entry| entry.details.to_string()).collect()
}

#[tokio::test(start_paused = true)]
async fn instance_names_the_compensation_that_it_waits_for() {
    for (kit, step) in [(code(9).await, "pay#1"), (definition(9).await, "pay")] {
        kit.skip(Duration::from_secs(1)).await;
        let awaited = kit.workflows().awaited("i").await.unwrap().pop_first().unwrap();
        assert_eq!((awaited.kind, awaited.name.as_str()), ("compensation", step));
    }
}

#[tokio::test(start_paused = true)]
async fn failure_is_in_the_history_and_the_compensation_has_its_own_key() {
    let failures = events(&code(9).await, "CompensationFailed").await;
    assert_eq!(failures, [r#"{"attempt":1,"error":"i/pay/1/undo","last":false}"#]);
}

/// With one attempt the instance is stuck, and with nine it pauses.
#[tokio::test(start_paused = true)]
async fn operator_retries_a_compensation_and_then_skips_it() {
    for mut kit in [code(1).await, code(9).await, definition(1).await, definition(9).await] {
        let workflows = kit.workflows().clone();
        assert_eq!(events(&kit, "CompensationFailed").await.len(), 1);
        workflows.retry("i").await.unwrap();
        assert_eq!(events(&kit, "CompensationFailed").await.len(), 2);

        let refused = workflows.skip_compensation("i", "hold", "").await.unwrap_err().to_string();
        assert!(refused.starts_with(r#"workflow "i" doesn't compensate hold now, but pay#"#), "{refused}");
        kit.restart().await;
        workflows.skip_compensation("i", "pay", "by hand").await.unwrap();
        assert_eq!(events(&kit, "CompensationSkipped").await, [r#"{"note":"by hand"}"#]);
        assert_eq!(events(&kit, "CompensationFailed").await.len(), 2);
        let undone = [events(&kit, "CompensationCompleted").await, events(&kit, "CompensationSucceeded").await];
        assert_eq!(workflows.attributes("i").await.unwrap().unwrap()["tiebeam.skipped-compensations"], "true");
        assert_eq!(undone.concat().len(), 1);
        assert_eq!(workflows.status("i").await.unwrap().unwrap().status, Status::Compensated);
    }
}

#[tokio::test(start_paused = true)]
async fn wait_in_a_kit_names_a_compensation_that_always_fails() {
    let kit = code(u32::MAX).await;
    let handle = kit.workflows().handle(&Workflow::<(), ()>::registered("w"), "i");
    let error = tiebeam_world::error_chain(&handle.result().await.unwrap_err());
    assert!(error.ends_with("keeps failing: i/pay/1/undo"), "{error}");
}
