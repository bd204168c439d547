//! Tests how instances are stopped, and their errors and causes.
#![expect(deprecated, reason = "the former ways to run steps and children must keep working")]

use std::time::Duration;

use bytes::Bytes;
use tiebeam_states::history::HistoryKind;
use tiebeam_wire::ClusterVersion;
use tiebeam_workflow::typed::Workflow;
use tiebeam_workflow::{Failure, OperateError, Registry, Status};

use crate::cluster::Engines;

const WAIT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn error_and_cause_come_back_unchanged() {
    let cluster = Engines::start(Registry::new()).await;
    let workflows = cluster.workflows();
    let long = "frame ".repeat(5_000);
    let cases = [(Some("Out of stock"), "shelf 4"), (None, "Declined"), (None, "a: b"), (Some("Crashed"), &*long)];
    for (number, (error, cause)) in cases.into_iter().enumerate() {
        let id = format!("f{number}");
        let name = error.map_or_else(String::new, |name| format!(r#""Error":"{name}","#));
        let source = format!(r#"{{"StartAt":"F","States":{{"F":{{"Type":"Fail",{name}"Cause":"{cause}"}}}}}}"#);
        workflows.deploy(&id, &source).await.unwrap();
        workflows.start_deployed(&id, &id, None, "{}").await.unwrap();
        let ended = workflows.wait(&id, WAIT).await.unwrap().unwrap();
        assert_eq!(workflows.failure(&ended).await.unwrap(), Some(Failure::new(error, Some(cause))));
    }
}

/// Fails if a stop succeeds and the instance stays, or if it skips compensations.
#[tokio::test]
async fn stop_ends_a_stuck_instance_unless_it_has_compensations() {
    let mut registry = Registry::new();
    registry.register("large", |wf, input: Bytes| async move {
        if input == "undo" {
            wf.step("hold").compensate(|_| async { Ok(()) }).run(|_| async { Ok(()) }).await?;
        }
        Ok(vec![0; 1_000_000].into())
    });
    let cluster = Engines::start(registry).await;
    let workflows = cluster.workflows();
    for id in ["plain", "undo"] {
        workflows.start(id, "large", id).await.unwrap();
        assert_eq!(workflows.wait(id, WAIT).await.unwrap().unwrap().view.status, Status::Stuck);
    }
    let why = Failure::new(Some("Too late"), Some("nobody waits"));
    workflows.stop("plain", &why).await.unwrap();
    let stopped = workflows.details("plain").await.unwrap().unwrap();
    assert_eq!(stopped.view.status, Status::Cancelled);
    assert_eq!(workflows.failure(&stopped).await.unwrap().as_ref(), Some(&why));
    workflows.stop("plain", &why).await.unwrap();

    let refused = workflows.stop("undo", &why).await;
    assert!(matches!(refused, Err(OperateError::Status { status: Status::Stuck, .. })), "{refused:?}");
    workflows.cancel("undo", "given up").await.unwrap();
    let cancelled = workflows.handle(&Workflow::<(), ()>::registered("large"), "undo").result().await.unwrap_err();
    assert_eq!(cancelled.to_string(), r#"workflow "undo" is compensated: cancelled: given up"#);
}

const SLEEP: &str = r#"{"StartAt":"W","States":{"W":{"Type":"Wait","Seconds":3600,"End":true}}}"#;

/// The limits of AWS Step Functions, with the characters that take the most bytes.
#[tokio::test]
async fn stop_keeps_the_longest_error_and_cause() {
    let cluster = Engines::start(Registry::new()).await;
    let workflows = cluster.workflows();
    workflows.deploy("sleep", SLEEP).await.unwrap();
    let cases = [("Late".to_owned(), "a: b".to_owned()), ("\u{1} ".repeat(128), "\u{1}".repeat(32_768))];
    for (id, (error, cause)) in ["short", "long"].into_iter().zip(cases) {
        workflows.start_deployed(id, "sleep", None, "{}").await.unwrap();
        let why = Failure::new(Some(&error), Some(&cause));
        workflows.stop(id, &why).await.unwrap();
        let stopped = workflows.wait(id, WAIT).await.unwrap().unwrap();
        assert!(stopped.view.error.len() <= 1_024);
        assert_eq!(workflows.failure(&stopped).await.unwrap(), Some(why));
        let last = workflows.execution_history(id).await.unwrap().pop().unwrap().kind;
        assert_eq!(last, HistoryKind::ExecutionAborted { error: Some(error.into()), cause: Some(cause.into()) });
    }

    cluster.mesh.set_cluster_version(ClusterVersion::V2);
    workflows.start_deployed("old", "sleep", None, "{}").await.unwrap();
    let refused = workflows.stop("old", &Failure::new(None, Some(&"x ".repeat(600)))).await.unwrap_err();
    assert!(refused.to_string().contains("tiebeam upgrade finalize"), "{refused}");
}

/// Fails if a core of an older release could get an instance whose definition it can't read.
#[tokio::test]
async fn newer_syntax_is_deployed_only_after_the_upgrade() {
    let cluster = Engines::start(Registry::new()).await;
    let newer = r#"{"StartAt":"P","States":{"P":{"Type":"Pass","OutputPath":"$.a.[0]","End":true}}}"#;
    cluster.mesh.set_cluster_version(ClusterVersion::V2);
    let refused = cluster.workflows().deploy("newer", newer).await.unwrap_err().to_string();
    assert!(refused.contains("/States/P/OutputPath") && refused.contains("tiebeam upgrade finalize"), "{refused}");
    cluster.workflows().deploy("older", &newer.replace(".[", "[")).await.unwrap();
    cluster.mesh.set_cluster_version(ClusterVersion::V3);
    cluster.workflows().deploy("newer", newer).await.unwrap();
    let task = "Resource: 'http://shop.example/pay'";
    let retry = "Retry: [{ErrorEquals: [Busy], IntervalSeconds: 0}]";
    let sources = [retry.to_owned(), format!("Compensate: {{{task}, {retry}}}")]
        .map(|field| format!("StartAt: A\nStates:\n  A: {{Type: Task, {task}, {field}, End: true}}\n"));
    for source in &sources {
        let refused = cluster.workflows().deploy("eager", source).await.unwrap_err().to_string();
        assert!(refused.contains("/IntervalSeconds") && refused.contains("tiebeam upgrade finalize"), "{refused}");
    }
    cluster.mesh.set_cluster_version(ClusterVersion::V4);
    cluster.workflows().deploy("eager", &sources[0]).await.unwrap();
}
