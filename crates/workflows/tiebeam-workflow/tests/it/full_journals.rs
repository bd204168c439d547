//! Tests definitions whose journal gets full.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use tiebeam_states::history::HistoryKind;

use tiebeam_workflow::{Failure, InstanceDetails, Registry, Status, TestKit};

/// Journals have this text, and replays must recognise it.
const CAUSE: &str = "The execution reached the maximum size of its journal (8 MiB), which keeps the results of all its \
    tasks. Return smaller results, or continue in a new execution.";

/// The results of `Get` that fit into a journal.
const PAGES_MAX: usize = 83;

/// Returns a definition that runs `first`, and then gets pages for ever.
fn pages(mut first: Value) -> Value {
    first["Next"] = "Get".into();
    let catch = json!([{ "ErrorEquals": ["States.ALL"], "Next": "Caught" }]);
    let get = json!({ "Type": "Task", "Resource": "http://h/get", "ResultPath": null, "Catch": catch, "Next": "Get" });
    json!({ "StartAt": "First", "States": { "First": first, "Get": get, "Caught": { "Type": "Succeed" } } })
}

/// Returns a mock whose results have `bytes`, and the number of its calls.
fn counted<E>(bytes: usize) -> (impl FnMut(Value) -> Result<String, E>, Arc<AtomicUsize>) {
    let calls = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&calls);
    let mock = move |_| {
        counter.fetch_add(1, Ordering::SeqCst);
        Ok("x".repeat(bytes))
    };
    (mock, calls)
}

/// Returns a kit whose state `Get` has results of 100 kB, and the number of its calls.
async fn kit() -> (TestKit, Arc<AtomicUsize>) {
    let kit = TestKit::start(Registry::new().without_compaction()).await;
    let (mock, calls) = counted(100_000);
    kit.mock_task("Get", mock);
    (kit, calls)
}

async fn run(kit: &TestKit, definition: &Value) -> InstanceDetails {
    kit.workflows().deploy("main", &definition.to_string()).await.unwrap();
    kit.workflows().start_deployed("i", "main", None, "{}").await.unwrap();
    kit.workflows().wait("i", Duration::from_secs(60)).await.unwrap().unwrap()
}

async fn assert_failed_as_full(kit: &TestKit, ended: &InstanceDetails, status: Status) {
    assert_eq!((ended.view.status, &ended.view.error), (status, &format!("States.Runtime: {CAUSE}")));
    assert_eq!(kit.workflows().failure(ended).await.unwrap(), Some(Failure::new(Some("States.Runtime"), Some(CAUSE))));
    let last = kit.workflows().execution_history("i").await.unwrap().pop().unwrap().kind;
    assert_eq!(last, HistoryKind::ExecutionFailed { error: Some("States.Runtime".into()), cause: Some(CAUSE.into()) });
}

#[tokio::test(start_paused = true)]
async fn execution_with_a_full_journal_fails_and_cannot_be_continued() {
    let (kit, calls) = kit().await;
    let ended = run(&kit, &pages(json!({ "Type": "Pass" }))).await;
    assert_failed_as_full(&kit, &ended, Status::Failed).await;
    let workflows = kit.workflows();
    let history = workflows.execution_history("i").await.unwrap();
    let results = history.iter().filter(|event| event.to_value().get("type") == Some(&"TaskSucceeded".into()));
    assert_eq!(results.count(), PAGES_MAX);

    assert!(!workflows.execution_report("i").await.unwrap().can_redrive);
    let refusal = |what| format!(r#"workflow "i" can't be {what}: journal would have more than 8388608 bytes"#);
    assert_eq!(workflows.redrive("i", "token").await.unwrap_err().to_string(), refusal("redriven"));
    assert_eq!(workflows.retry("i").await.unwrap_err().to_string(), refusal("retried"));
    kit.skip(Duration::from_secs(60)).await;
    assert_eq!(calls.load(Ordering::SeqCst), PAGES_MAX + 1);
}

/// The result of the compensation is larger than the room that is left below the limit.
#[tokio::test(start_paused = true)]
async fn execution_with_a_full_journal_is_compensated() {
    let (kit, _) = kit().await;
    let (undo, undone) = counted(200_000);
    kit.mock_task("First", counted(1).0);
    kit.mock_compensation("First", undo);
    let ended =
        run(&kit, &pages(json!({ "Type": "Task", "Resource": "http://h/a", "Compensate": "http://h/b" }))).await;
    assert_failed_as_full(&kit, &ended, Status::Compensated).await;
    assert_eq!(undone.load(Ordering::SeqCst), 1);
}

#[tokio::test(start_paused = true)]
async fn execution_whose_compensations_do_not_fit_is_stuck_and_says_so() {
    let (kit, _) = kit().await;
    let (undo, undone) = counted(200_000);
    kit.mock_compensation("Get", undo);
    let mut definition = pages(json!({ "Type": "Pass" }));
    definition["States"]["Get"]["Compensate"] = "http://h/undo".into();
    let stuck = run(&kit, &definition).await.view;
    let reason = "journal would have more than 8388608 bytes with its compensations; hint: undo the rest by hand, then \
        resolve it";
    assert_eq!((stuck.status, &*stuck.error), (Status::Stuck, reason));
    kit.skip(Duration::from_secs(60)).await;
    assert_eq!(undone.load(Ordering::SeqCst), 22, "21 results fit");
    kit.workflows().resolve("i", "undone by hand").await.unwrap();
}

/// The first record, with the inputs of 100 activities, is too large to be proposed.
#[tokio::test(start_paused = true)]
async fn execution_fails_if_one_record_exceeds_the_journal() {
    let (kit, _) = kit().await;
    let task = json!({ "Type": "Task", "Resource": "arn:aws:states:local:000000000000:activity:pack", "End": true,
        "Parameters": { "page": "x".repeat(200_000) } });
    let map = json!({ "Type": "Map", "ItemsPath": "$.items", "Next": "Done", "MaxConcurrency": 100,
        "ItemProcessor": { "ProcessorConfig": { "Mode": "DISTRIBUTED", "ExecutionType": "STANDARD" },
            "StartAt": "Pack", "States": { "Pack": task } } });
    let items = json!({ "Type": "Pass", "Result": { "items": vec![0; 100] }, "Next": "Map" });
    let states = json!({ "Items": items, "Map": map, "Done": { "Type": "Succeed" } });
    let ended = run(&kit, &json!({ "StartAt": "Items", "States": states })).await;
    assert_failed_as_full(&kit, &ended, Status::Failed).await;
}

fn child(machine: &str) -> Value {
    let parameters = json!({ "StateMachineArn": machine, "Name": "c" });
    let task = json!({ "Type": "Task", "Resource": "arn:aws:states:::states:startExecution.sync:2",
        "Parameters": parameters, "End": true });
    json!({ "StartAt": "Child", "States": { "Child": task } })
}

#[tokio::test(start_paused = true)]
async fn waiting_parent_gets_the_failure() {
    let (kit, _) = kit().await;
    kit.workflows().deploy("pages", &pages(json!({ "Type": "Pass" })).to_string()).await.unwrap();
    let parent = run(&kit, &child("pages")).await;
    let Failure { error, cause } = kit.workflows().failure(&parent).await.unwrap().unwrap();
    assert_eq!(error.unwrap(), "States.TaskFailed");
    let child: Value = serde_json::from_str(&cause.unwrap()).unwrap();
    assert_eq!([&child["Status"], &child["Error"], &child["Cause"]], ["FAILED", "States.Runtime", CAUSE]);
}

#[tokio::test(start_paused = true)]
async fn awaited_child_is_cancelled() {
    let (kit, _) = kit().await;
    let sleep = r#"{"StartAt":"W","States":{"W":{"Type":"Wait","Seconds":3600,"End":true}}}"#;
    kit.workflows().deploy("sleep", sleep).await.unwrap();
    let branches = [child("sleep"), pages(json!({ "Type": "Wait", "Seconds": 1 }))];
    let both = json!({ "Type": "Parallel", "Branches": branches, "End": true });
    let ended = run(&kit, &json!({ "StartAt": "Both", "States": { "Both": both } })).await;
    assert_failed_as_full(&kit, &ended, Status::Failed).await;
    let child = kit.workflows().wait("sleep:c", Duration::from_secs(60)).await.unwrap().unwrap();
    assert_eq!(child.view.status, Status::Cancelled);
}
