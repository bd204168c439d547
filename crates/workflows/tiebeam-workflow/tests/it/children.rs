//! Tests workflows that start others, and the queries about them.
#![expect(deprecated, reason = "the former ways to run steps and children must keep working")]

use std::time::Duration;

use bytes::Bytes;
use tiebeam_wire::NodeId;
use tiebeam_workflow::{ChildWorkflow, Config, Registry, Retry, Status, StepError, WorkflowError};

use crate::cluster::{CLIENT, Engines, NODES};

const WAIT: Duration = Duration::from_secs(60);

/// `parent` runs two children at once, `sequence` one after the other; `child` takes a while and fails for the input
/// `no`.
fn registry() -> Registry {
    let mut registry = Registry::new();
    registry.register("child", |wf, input: Bytes| async move {
        let work = |_| {
            let refused = input == "no";
            async move {
                tiebeam_world::sleep(Duration::from_millis(200)).await;
                if refused { Err(StepError::Permanent("sold out".to_owned())) } else { Ok(()) }
            }
        };
        wf.run("work", Retry::default(), work).await?;
        Ok(input)
    });
    registry.register("parent", |wf, input: Bytes| async move {
        wf.set_query_result("progress", "none").await;
        let (a, b) = futures::join!(
            wf.child("a", ChildWorkflow::registered("child", "1")),
            wf.child("b", ChildWorkflow::registered("child", input)),
        );
        wf.set_query_result("progress", "both").await;
        Ok::<_, WorkflowError>([a?, b?].concat().into())
    });
    registry.register("sequence", |wf, input: Bytes| async move {
        let a = wf.child("a", ChildWorkflow::registered("child", "1")).await?;
        let b = wf.child("b", ChildWorkflow::registered("child", input)).await?;
        Ok::<_, WorkflowError>([a, b].concat().into())
    });
    registry
}

/// Each partition may run one instance. Fails if parents prevent their children from running, if a child starts twice
/// after the death of a node, or if the progress of a parent can't be queried.
#[tokio::test]
async fn children_complete_despite_a_node_failure_and_a_running_limit_of_one() {
    let config = Config { running_max: 1, ..Config::default() };
    let mut cluster = Engines::start_with(registry(), config).await;
    let workflows = cluster.workflows();
    for n in 0..40 {
        workflows.start(&format!("p{n}"), "parent", "2").await.unwrap();
    }
    cluster.stop_node(NODES[0]).await;
    for n in 0..40 {
        let id = format!("p{n}");
        let ended = loop {
            let parent = workflows.wait(&id, WAIT).await.unwrap().unwrap();
            if parent.view.status != Status::Running {
                break parent.view;
            }
        };
        assert_eq!((ended.status, ended.result.as_ref()), (Status::Completed, b"12".as_ref()), "{}", ended.error);
        assert_eq!(workflows.query(&id, "progress").await.unwrap(), Some("both".into()));
    }
    let counts = workflows.counts().await.unwrap();
    assert_eq!((counts.started, counts.completed), (120, 120));
    assert_eq!(workflows.wait("nobody", WAIT).await.unwrap(), None);
    assert_eq!(workflows.query("p1", "other").await.unwrap(), None);
}

const PARENT: &str = r#"{"StartAt":"Start","States":{"Start":{"Type":"Task","End":true,
    "Resource":"arn:aws:states:::states:startExecution.sync:2","OutputPath":"$.Output",
    "Parameters":{"StateMachineArn":"arn:aws:states:local:0:stateMachine:add","Input":{"n.$":"$.n"}}}}}"#;

/// Fails if the definition of a child isn't found, if its result is lost, or if its error doesn't reach the parent.
#[tokio::test]
async fn definition_starts_another_one_and_uses_its_output() {
    let cluster = Engines::start(Registry::new()).await;
    let workflows = cluster.workflows();
    let add = r#"{"StartAt":"Add","States":{"Add":{"Type":"Pass","End":true,
        "Parameters":{"n.$":"States.MathAdd($.n, 1)"}}}}"#;
    workflows.deploy("add", add).await.unwrap();
    workflows.deploy("parent", PARENT).await.unwrap();
    workflows.start_deployed("p", "parent", None, r#"{"n":6}"#).await.unwrap();
    let ended = workflows.wait("p", WAIT).await.unwrap().unwrap().view;
    assert_eq!((ended.status, ended.result.as_ref()), (Status::Completed, br#"{"n":7}"#.as_ref()), "{}", ended.error);

    workflows.start_deployed("q", "parent", None, r#"{"n":"x"}"#).await.unwrap();
    let ended = workflows.wait("q", WAIT).await.unwrap().unwrap().view;
    assert_eq!(ended.status, Status::Failed);
    assert!(
        ended.error.starts_with("States.TaskFailed: {") && ended.error.contains(r#""Status":"FAILED""#),
        "{}",
        ended.error
    );
}

/// Fails if a fork repeats steps of the history that it keeps, or accepts another input.
#[tokio::test]
async fn instance_is_forked_from_an_event_of_its_history() {
    let cluster = Engines::start(registry()).await;
    let workflows = cluster.workflows();
    workflows.start("first", "sequence", "no").await.unwrap();
    while workflows.wait("first", WAIT).await.unwrap().unwrap().view.status != Status::Failed {}
    let history = workflows.history("first").await.unwrap();
    let failed = history.iter().position(|entry| entry.event == "StepFailed").unwrap() as u64 + 1;

    let error = workflows.fork("first", failed, "second", Some("3".into())).await.unwrap_err();
    assert_eq!(error.to_string(), "an instance gets another input only if it begins at the first event");
    let error = workflows.fork("first", 1_000, "second", None).await.unwrap_err();
    assert!(error.to_string().contains(" events, not 1000"), "{error}");
    workflows.fork("first", failed, "second", None).await.unwrap();
    while workflows.wait("second", WAIT).await.unwrap().unwrap().view.status != Status::Failed {}
    assert!(workflows.status("second/b/1").await.unwrap().is_some(), "the step that failed is done again");
    assert!(workflows.status("second/a/1").await.unwrap().is_none(), "the other one is not");
    workflows.fork("first", 1, "third", Some("3".into())).await.unwrap();
    let ended = loop {
        let ended = workflows.wait("third", WAIT).await.unwrap().unwrap().view;
        if ended.status != Status::Running {
            break ended;
        }
    };
    assert_eq!((ended.status, ended.result.as_ref()), (Status::Completed, b"13".as_ref()), "{}", ended.error);
}

/// Fails if the second parent succeeds with the result of the first one's child.
#[tokio::test]
async fn name_of_a_child_that_has_ended_is_refused() {
    let cluster = Engines::start(Registry::new()).await;
    let workflows = cluster.workflows();
    workflows.deploy("add", r#"{"StartAt":"S","States":{"S":{"Type":"Succeed"}}}"#).await.unwrap();
    workflows.deploy("parent", &PARENT.replace(r#""Input":"#, r#""Name":"once","Input":"#)).await.unwrap();
    let mut errors = Vec::new();
    for id in ["monday", "tuesday"] {
        workflows.start_deployed(id, "parent", None, r#"{"n":6}"#).await.unwrap();
        errors.push(workflows.wait(id, WAIT).await.unwrap().unwrap().view.error);
    }
    let exists = "StepFunctions.ExecutionAlreadyExistsException: execution add:once has ended already; each run needs \
                  a Name of its own";
    assert_eq!(errors, ["", exists]);
}

/// Fails if a task takes the child that its own first attempt started for that of another task.
#[tokio::test]
async fn named_child_is_found_again_when_its_parent_is_retried() {
    let cluster = Engines::start(Registry::new()).await;
    let workflows = cluster.workflows();
    workflows.deploy("add", r#"{"StartAt":"F","States":{"F":{"Type":"Fail","Cause":"a: b"}}}"#).await.unwrap();
    workflows.deploy("parent", &PARENT.replace(r#""Input":"#, r#""Name":"once","Input":"#)).await.unwrap();
    workflows.start_deployed("p", "parent", None, r#"{"n":6}"#).await.unwrap();
    let first = workflows.wait("p", WAIT).await.unwrap().unwrap().view;
    assert!(first.error.ends_with(r#""Error":"","Cause":"a: b"}"#), "{}", first.error);
    workflows.retry("p").await.unwrap();
    let second = loop {
        let view = workflows.status("p").await.unwrap().unwrap();
        if view.status == Status::Failed {
            break view;
        }
    };
    assert!(second.error.starts_with("States.TaskFailed: {"), "{}", second.error);
}

/// Fails if a parent takes the result of an older workflow that has the id of its child.
#[tokio::test]
async fn code_does_not_adopt_a_child_that_is_older_than_itself() {
    let cluster = Engines::start(registry()).await;
    let workflows = cluster.workflows();
    workflows.start("p/a/1", "child", "old").await.unwrap();
    // A smaller difference could come from the clocks.
    tiebeam_world::sleep(2 * tiebeam_world::CLOCK_SKEW_MAX + Duration::from_millis(100)).await;
    workflows.start("p", "sequence", "2").await.unwrap();
    let ended = workflows.wait("p", WAIT).await.unwrap().unwrap().view;
    assert_eq!(ended.status, Status::Failed);
    assert!(ended.error.ends_with("workflow p/a/1 exists already, and is older than its parent"), "{}", ended.error);
}

/// Fails if a child is recorded as older than its parent: after a failover the parent would refuse it.
#[tokio::test]
async fn child_in_code_is_not_older_than_its_parent_although_the_clock_lags() {
    let cluster = Engines::start(registry()).await;
    cluster.mesh.clock(CLIENT).set_agreed(tiebeam_world::wall_clock_ms() - 50_000);
    let workflows = cluster.workflows_on(NodeId(98));
    workflows.start("p", "sequence", "2").await.unwrap();
    let parent = workflows.wait("p", WAIT).await.unwrap().unwrap();
    let child = workflows.details("p/a/1").await.unwrap().unwrap();
    assert_eq!(parent.view.status, Status::Completed, "{}", parent.view.error);
    assert!(child.started_ms >= parent.started_ms, "{} ms older", parent.started_ms - child.started_ms);
}
