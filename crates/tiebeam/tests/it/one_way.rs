//! The one way to do a task does all that the former ways did, and running instances can move to it.

use std::time::Duration;

use tiebeam::topics::{Retention, TopicError};
use tiebeam::workflow::{ChildWorkflow, Registry, Retry, Status, TestKit, Wf, WorkflowError};
use tiebeam::{Bytes, Node};

const HOUR: Duration = Duration::from_secs(60 * 60);

#[tokio::test(flavor = "multi_thread")]
async fn topic_is_created_with_its_options() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();

    let retention = Retention { max_age_ms: Some(60_000), ..Retention::default() };
    let create = || topics.create("clicks", 2).replicas(1).retention(retention).set("max.message.bytes", 2_000);
    assert_eq!(create().await.unwrap().partitions.len(), 2);
    create().await.unwrap();

    let config = topics.config("clicks").await.unwrap();
    assert_eq!(config.get("retention.ms"), Some("60000"));
    assert_eq!(config.get("max.message.bytes"), Some("2000"));
    assert!(matches!(topics.create("views", 1).set("colour", "red").await, Err(TopicError::Setting(_))));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn update_of_a_topic_makes_all_its_changes_or_none() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    topics.create("clicks", 1).set("retention.ms", 60_000).set("segment.ms", 5_000).await.unwrap();

    let refused = topics.update("clicks").partitions(5).set("colour", "red").await;
    assert!(matches!(refused, Err(TopicError::Setting(_))));

    let update = topics.update("clicks").partitions(2).replicas(1).set("max.message.bytes", 2_000);
    assert_eq!(update.reset("segment.ms").await.unwrap().partitions.len(), 2);
    let config = topics.config("clicks").await.unwrap();
    let values = ["retention.ms", "max.message.bytes", "segment.ms"].map(|name| config.get(name));
    assert_eq!(values, [Some("60000"), Some("2000"), None]);
    node.stop().await;
}

#[expect(deprecated, reason = "instances that these calls have recorded must be able to move on")]
async fn former(wf: Wf, _: Bytes) -> Result<Bytes, WorkflowError> {
    let first: u8 = wf.run("first", Retry::default(), async |_| Ok(1)).await?;
    let second: u8 = wf.step("second").run(async |_| Ok(2)).await?;
    let third: u8 = wf.call("third", async |_| Ok(3)).await?;
    let echo = wf.child("ask", ChildWorkflow::registered("echo", vec![4])).await?;
    let signal = wf.signal("go").await;
    Ok(vec![first, second, third, echo[0], signal[0]].into())
}

/// Its steps return 0 if they run, so a result shows which of them were replayed.
async fn current(wf: Wf, echoed: u8) -> Result<Bytes, WorkflowError> {
    let first: u8 = wf.call_with("first", "a", async |_, _| Ok(0)).await?;
    let second: u8 = wf.call_with("second", "b", async |_, _| Ok(0)).await?;
    let third: u8 = wf.call_with("third", (), async |_, ()| Ok(0)).await?;
    let echo = wf.call_child_bytes("ask", ChildWorkflow::registered("echo", vec![echoed])).await?;
    let signal = wf.receive_bytes("go").await;
    Ok(vec![first, second, third, echo[0], signal[0]].into())
}

fn with_echo<F>(parent: impl Fn(Wf, Bytes) -> F + Send + Sync + 'static) -> Registry
where
    F: Future<Output = Result<Bytes, WorkflowError>> + Send + 'static,
{
    let mut registry = Registry::new();
    registry.register("parent", parent);
    registry.register("echo", |_, input| async { Ok(input) });
    registry
}

/// Runs `before` until it waits for its signal, and lets `after` continue.
async fn continue_with(before: Registry, after: Registry) -> (Status, Bytes) {
    let mut kit = TestKit::start(before).await;
    kit.workflows().start("parent-1", "parent", "").await.unwrap();
    kit.skip(HOUR).await;

    kit.restart_with(after).await;
    kit.workflows().signal("parent-1", "go", vec![5]).await.unwrap();
    kit.skip(HOUR).await;

    let view = kit.workflows().status("parent-1").await.unwrap().unwrap();
    (view.status, view.result)
}

#[tokio::test(start_paused = true)]
async fn running_instance_moves_from_the_former_ways_without_a_patch() {
    let ended = continue_with(with_echo(former), with_echo(|wf, _| current(wf, 0))).await;
    assert_eq!(ended, (Status::Completed, Bytes::from(vec![1, 2, 3, 4, 5])));
}

#[tokio::test(start_paused = true)]
async fn child_that_is_replayed_with_other_bytes_makes_its_parent_stuck() {
    let (status, _) = continue_with(with_echo(|wf, _| current(wf, 1)), with_echo(|wf, _| current(wf, 2))).await;
    assert_eq!(status, Status::Stuck);
}
