//! Tests parents that learn late of what has happened, because they weren't running.
#![expect(deprecated, reason = "the former ways to run steps and children must keep working")]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tiebeam_workflow::{ChildWorkflow, InstanceFilter, Registry, Status, TaskError, TestKit};

const MINUTE: Duration = Duration::from_secs(60);

const CHILD: &str = "
StartAt: Wait
States:
  Wait: {Type: Wait, Seconds: 600, Next: Charge}
  Charge: {Type: Task, Resource: 'https://pay.example', End: true}
";

const PARENT: &str = "
StartAt: Start
States:
  Start:
    Type: Task
    Resource: arn:aws:states:::states:startExecution.sync:2
    Parameters: {StateMachineArn: child, Name: c}
    End: true
";

async fn status(kit: &TestKit, id: &str) -> Status {
    kit.workflows().status(id).await.unwrap().unwrap().status
}

/// The parent has no code from before the failure of its child until after it.
#[tokio::test(start_paused = true)]
async fn failed_child_runs_again_only_when_its_parent_is_retried() {
    let mut registry = Registry::new();
    registry
        .register("parent", |wf, _: Bytes| async move { wf.child("c", ChildWorkflow::deployed("child", "{}")).await });
    let mut kit = TestKit::start(registry.clone()).await;
    let charges = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&charges);
    kit.mock_task("Charge", move |_: serde_json::Value| match counted.fetch_add(1, Ordering::Relaxed) {
        0 => Err(TaskError::new("Declined", "")),
        _ => Ok(7),
    });
    kit.workflows().deploy("child", CHILD).await.unwrap();
    kit.workflows().start("p", "parent", "").await.unwrap();
    kit.restart_with(Registry::new()).await;
    kit.skip(20 * MINUTE).await;
    kit.restart_with(registry).await;
    kit.skip(MINUTE).await;
    assert_eq!((status(&kit, "p").await, charges.load(Ordering::Relaxed)), (Status::Failed, 1));

    kit.workflows().retry("p").await.unwrap();
    kit.skip(MINUTE).await;
    assert_eq!((status(&kit, "p").await, charges.load(Ordering::Relaxed)), (Status::Completed, 2));
}

/// The new engines load the parent with the request in its inbox.
#[tokio::test(start_paused = true)]
async fn child_is_cancelled_with_a_parent_that_wasnt_running() {
    let mut kit = TestKit::start(Registry::new()).await;
    kit.workflows().deploy("child", CHILD).await.unwrap();
    kit.workflows().deploy("parent", PARENT).await.unwrap();
    kit.workflows().start_deployed("p", "parent", None, "{}").await.unwrap();
    kit.skip(MINUTE).await;
    let workflows = kit.workflows().clone();
    let cancel = async {
        // A restart waits 10 ms before it kills the engines, and 10 ms before it starts new ones.
        tiebeam_world::sleep(Duration::from_millis(15)).await;
        workflows.cancel("p", "late").await.unwrap();
    };
    futures::join!(kit.restart(), cancel);
    kit.skip(MINUTE).await;
    assert_eq!((status(&kit, "p").await, status(&kit, "child:c").await), (Status::Cancelled, Status::Cancelled));
}

/// Deploys a parent whose child has no `Name`, and succeeds at once.
async fn kit_with_unnamed_child() -> TestKit {
    let kit = TestKit::start(Registry::new()).await;
    kit.workflows().deploy("child", "StartAt: Done\nStates: {Done: {Type: Succeed}}").await.unwrap();
    kit.workflows().deploy("parent", &PARENT.replace(", Name: c", "")).await.unwrap();
    kit
}

/// The second cluster has the child of an earlier `p`, as after the retention of that parent.
#[tokio::test(start_paused = true)]
async fn parent_does_not_take_the_result_of_a_child_that_is_older_than_itself() {
    let first = kit_with_unnamed_child().await;
    first.workflows().start_deployed("p", "parent", None, "{}").await.unwrap();
    first.skip(MINUTE).await;
    let children = InstanceFilter { definition: Some("child".to_owned()), ..InstanceFilter::default() };
    let child_id = first.workflows().list(&children, 1).await.unwrap().remove(0).view.id;

    let second = kit_with_unnamed_child().await;
    second.workflows().start_deployed(&child_id, "child", None, "{}").await.unwrap();
    second.skip(MINUTE).await;
    second.workflows().start_deployed("p", "parent", None, "{}").await.unwrap();
    second.skip(MINUTE).await;

    let parent = second.workflows().status("p").await.unwrap().unwrap();
    assert!(parent.error.contains(&format!("execution {child_id} has ended already")), "{parent:?}");
}
