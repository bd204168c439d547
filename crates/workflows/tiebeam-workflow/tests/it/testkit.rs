//! Tests the test kit with definitions, and its help with mistakes in tests.
#![expect(deprecated, reason = "the former ways to run steps and children must keep working")]

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::sync::mpsc;
use std::time::Duration;

use futures::FutureExt;
use serde_json::{Value, json};
use tiebeam_workflow::typed::{Signal, Workflow};
use tiebeam_workflow::{ChildWorkflow, Registry, TaskError, TestKit, partition_of};
use tiebeam_world::{error_chain, panic_message};

const DAY: Duration = Duration::from_secs(24 * 60 * 60);
const TRIAL: Workflow<Value, Value> = Workflow::deployed("trial");
const DECIDE: Signal<bool> = Signal::new("decide");

const SOURCE: &str = "
StartAt: Reserve
States:
  Reserve:
    Type: Task
    Resource: https://seats.example/reserve
    Retry: [{ErrorEquals: [Busy], IntervalSeconds: 86400}]
    Compensate: https://seats.example/release
    Next: Month
  Month: {Type: Wait, Seconds: 2592000, Next: Decide}
  Decide: {Type: Task, Resource: 'signal:decide', ResultPath: $.stays, Next: Stays}
  Stays: {Type: Choice, Choices: [{Variable: $.stays, BooleanEquals: true, Next: Done}], Default: Left}
  Left: {Type: Fail, Error: Left}
  Done: {Type: Succeed}
";

async fn kit_with_trial() -> TestKit {
    let kit = TestKit::start(Registry::new()).await;
    kit.workflows().deploy("trial", SOURCE).await.unwrap();
    kit
}

#[tokio::test(start_paused = true)]
async fn definition_runs_with_mocks_through_a_month_and_a_restart() {
    let mut kit = kit_with_trial().await;
    let mut is_busy = true;
    kit.mock_task("Reserve", move |input: Value| {
        if std::mem::take(&mut is_busy) {
            Err(TaskError::new("Busy", "try tomorrow"))
        } else {
            Ok(json!({"seat": input["wish"]}))
        }
    });
    let trial = kit.workflows().start(&TRIAL, "t", &json!({"wish": 7})).await.unwrap();
    kit.skip(15 * DAY).await;
    kit.restart().await;
    trial.signal(&DECIDE, &true).await.unwrap();
    assert_eq!(trial.result().await.unwrap(), json!({"seat": 7, "stays": true}));
    assert_eq!(kit.elapsed().as_secs(), 31 * DAY.as_secs());
}

#[tokio::test(start_paused = true)]
async fn compensation_of_a_definition_has_its_own_mock() {
    let kit = kit_with_trial().await;
    let (undone, inputs) = mpsc::channel();
    kit.mock_task("Reserve", |_: Value| Ok(json!({"seat": 7})));
    kit.mock_compensation("Reserve", move |input: Value| Ok(undone.send(input["Output"].clone()).is_ok()));
    let trial = kit.workflows().start(&TRIAL, "t", &json!({})).await.unwrap();
    trial.signal(&DECIDE, &false).await.unwrap();
    assert_eq!(trial.result().await.unwrap_err().to_string(), r#"workflow "t" is compensated: Left"#);
    assert_eq!(Vec::from_iter(inputs.try_iter()), [json!({"seat": 7})]);
}

#[tokio::test(start_paused = true)]
async fn tasks_of_aws_are_mocked_without_bindings() {
    let source = "
StartAt: Price
States:
  Price:
    Type: Task
    Resource: arn:aws:states:::lambda:invoke
    Parameters: {FunctionName: price, Payload.$: $}
    OutputPath: $.Payload
    End: true
";
    let kit = TestKit::start(Registry::new()).await;
    kit.workflows().deploy("price", source).await.unwrap();
    kit.mock_task("Price", |call: Value| Ok(json!({"Payload": call["Payload"].as_u64().unwrap() * 2})));
    let price = kit.workflows().start(&Workflow::<u64, u64>::deployed("price"), "p", &21).await.unwrap();
    assert_eq!(price.result().await.unwrap(), 42);
    assert!(kit.workflows().deploy("broken", &source.replace("End: true", "Next: Nowhere")).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn missing_and_broken_mocks_are_named() {
    let kit = kit_with_trial().await;
    kit.mock_compensation("Reserve", |_: Value| Ok(()));
    let error = async |id| {
        let trial = kit.workflows().start(&TRIAL, id, &json!({"wish": 7})).await.unwrap();
        trial.result().await.unwrap_err().to_string().split_once("States.Runtime: ").unwrap().1.to_owned()
    };
    assert_eq!(error("a").await, "state Reserve has no mock; hint: call mock_task");
    kit.mock_task("Reserve", |_: Value| -> Result<(), _> { panic!("wrong seat") });
    assert_eq!(error("b").await, "mock of Reserve panicked: wrong seat");
    kit.mock_task("Reserve", |seat: u8| Ok(seat));
    assert!(error("c").await.starts_with("mock of Reserve can't read its input: invalid type: map"));
}

#[tokio::test(start_paused = true)]
async fn wait_for_a_workflow_that_lacks_a_signal_ends_with_an_error() {
    let kit = kit_with_trial().await;
    kit.mock_task("Reserve", |input: Value| Ok(input));
    let trial = kit.workflows().start(&TRIAL, "t", &json!({})).await.unwrap();
    let error = error_chain(&trial.result().await.unwrap_err());
    assert!(error.ends_with("hint: does the workflow wait for a signal, a worker or a task token?"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn wait_for_a_parent_names_its_stuck_child() {
    const PARENT: Workflow<(), ()> = Workflow::registered("parent");
    let mut registry = Registry::new();
    registry
        .register("parent", |wf, input| async move { wf.child("c", ChildWorkflow::registered("child", input)).await });
    registry.register("child", |_, _| async { panic!("boom") });
    let kit = TestKit::start(registry).await;
    let error = error_chain(&kit.workflows().start(&PARENT, "p", &()).await.unwrap().result().await.unwrap_err());
    assert!(error.ends_with(r#"workflow "p/c/1" is stuck: code panicked: boom"#), "{error}");
}

#[tokio::test(start_paused = true)]
async fn waits_name_a_workflow_that_is_not_registered() {
    let kit = TestKit::start(Registry::new()).await;
    let forgotten = kit.workflows().start(&Workflow::<(), ()>::registered("forgotten"), "f", &()).await.unwrap();
    let expected = "the kit has no code for an instance of forgotten";
    assert!(error_chain(&forgotten.result().await.unwrap_err()).contains(expected));
    let panic = AssertUnwindSafe(kit.skip(30 * DAY)).catch_unwind().await.unwrap_err();
    assert!(panic_message(&*panic).contains(expected));
}

#[tokio::test]
async fn kit_refuses_a_clock_that_runs() {
    let panic = AssertUnwindSafe(TestKit::start(Registry::new())).catch_unwind().await.unwrap_err();
    assert!(panic_message(&*panic).contains("#[tokio::test(start_paused = true)]"));
}

#[tokio::test(start_paused = true)]
async fn workers_take_tasks_from_all_partitions() {
    let kit = TestKit::start(Registry::new()).await;
    let workflows = kit.workflows();
    let source =
        "StartAt: Pack\nStates: {Pack: {Type: Task, Resource: 'arn:aws:states:local:0:activity:pack', End: true}}";
    workflows.deploy("packing", source).await.unwrap();
    for number in 0..320 {
        workflows.start_deployed(&number.to_string(), "packing", None, number.to_string()).await.unwrap();
    }
    kit.skip(Duration::from_secs(1)).await;
    let mut partitions = BTreeSet::new();
    for _ in 0..32 {
        let task = workflows.take_task("pack", "worker", DAY).await.unwrap().unwrap();
        partitions.insert(partition_of(str::from_utf8(&task.input).unwrap()));
    }
    assert!(partitions.len() > 4, "{partitions:?}");
}

#[tokio::test(start_paused = true)]
async fn resource_that_is_a_function_of_cloudformation_needs_its_value() {
    let kit = TestKit::start(Registry::new()).await;
    let source = |function| format!("StartAt: A\nStates: {{A: {{Type: Task, Resource: {function}, End: true}}}}");
    let refused = kit.workflows().deploy("a", &source("{'Fn::GetAtt': [Pack, Arn]}")).await.unwrap_err();
    assert!(refused.to_string().contains("--set Pack.Arn=VALUE"), "{refused}");
    kit.workflows().deploy("a", &source("{'Fn::Sub': 'signal:packed'}")).await.unwrap();
    let stored = kit.workflows().definition("a", None).await.unwrap().unwrap().source;
    assert!(stored.contains(r#""Resource":"signal:packed""#), "{stored}");
}

/// Fails if a task stays with a worker that never got it, or if its timeout runs on while it waits for the next one.
#[tokio::test(start_paused = true)]
async fn task_is_offered_again_wherever_its_claim_is_dropped() {
    let mut kit = TestKit::start(Registry::new()).await;
    let workflows = kit.workflows().clone();
    let task = "{Type: Task, Resource: 'arn:aws:states:local:0:activity:pack', TimeoutSeconds: 60, End: true}";
    workflows.deploy("packing", &format!("StartAt: Pack\nStates: {{Pack: {task}}}")).await.unwrap();
    workflows.start_deployed("box", "packing", None, "7").await.unwrap();
    let (_server, stopping) = tokio::sync::watch::channel(false);
    let mut is_claimed = false;
    for polls in 1..100 {
        kit.skip(Duration::from_secs(61)).await;
        let mut claim = workflows.claim_task("pack", "gone", DAY, stopping.clone()).fuse();
        for _ in 0..polls {
            is_claimed |= matches!((&mut claim).now_or_never(), Some(Ok(Some(_))));
            tokio::task::yield_now().await;
        }
        if is_claimed {
            break;
        }
    }
    assert!(is_claimed);
    kit.restart().await;
    assert_eq!(workflows.take_task("pack", "silent", DAY).await.unwrap().unwrap().input, "7");
    assert_eq!(workflows.take_task("pack", "third", Duration::from_secs(61)).await.unwrap(), None);
    assert_eq!(workflows.status("box").await.unwrap().unwrap().error, "States.Timeout");
}
