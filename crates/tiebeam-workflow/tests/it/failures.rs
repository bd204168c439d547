//! Tests how instances are stopped, and their errors and causes.

use std::time::Duration;

use bytes::Bytes;
use tiebeam_workflow::{Failure, OperateError, Registry, Status};

use crate::cluster::Cluster;

const WAIT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn error_and_cause_come_back_unchanged() {
    let cluster = Cluster::start(Registry::new()).await;
    let workflows = cluster.workflows();
    let long = "frame ".repeat(5_000);
    let cases = [(Some("Out of stock"), "shelf 4"), (None, "Declined"), (None, "a: b"), (Some("Crashed"), &*long)];
    for (number, (error, cause)) in cases.into_iter().enumerate() {
        let (id, name) = (format!("f{number}"), error.map_or_else(String::new, |name| format!(r#""Error":"{name}","#)));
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
    let cluster = Cluster::start(registry).await;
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
}
