//! Signals and inputs while edges have different code, and the names of workflows.

use std::sync::Arc;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tiebeam_node::workflow::typed::{Signal, WorkflowFn, box_workflow};
use tiebeam_node::workflow::{Search, Wf, WorkflowError};
use tiebeam_node::{Application, Config, StartError, WorkflowApp};
use tiebeam_testkit::{lay_out, until};

use super::cluster::WorkflowCluster;

/// Returns code whose input, signal and result are a `T`.
fn echo<T: Serialize + DeserializeOwned + Send + Sync + 'static>() -> Vec<Arc<dyn Application>> {
    let code: WorkflowFn<T, T> = WorkflowFn::new("echo", |wf: Wf, _, ()| {
        box_workflow(async move { Ok::<T, WorkflowError>(wf.receive(&Signal::new("go")).await) })
    });
    vec![Arc::new(code)]
}

#[tokio::test]
async fn old_edge_gives_up_no_input_or_signal_that_a_new_one_can_read() {
    let mut cluster = WorkflowCluster::start(1, 2).await;
    cluster.start_node("edge-1", echo::<u8>()).await;
    cluster.start_node("edge-2", echo::<Value>()).await;
    cluster.until_offered("echo", 2).await;
    let workflows = cluster.workflows();
    let inputs = ["1", "1000"].repeat(12).into_iter().chain(["no JSON"]);
    for (number, input) in inputs.enumerate() {
        until("it is started", async || workflows.start(&number.to_string(), "echo", input).await.is_ok()).await;
    }
    for number in 0..24 {
        for payload in ["no JSON", "1000"] {
            let send = async || workflows.signal_once(&number.to_string(), "go", payload, payload).await;
            until("it is sent", async || !send().await.is_err_and(|error| error.is_retryable())).await;
        }
    }
    let counts = cluster.finished().await;
    assert_eq!((counts.completed, counts.failed, counts.stuck), (24, 1, 0));
    assert_eq!(cluster.metric(r#"tiebeam_workflow_unread_signals{reason="finished"}"#), 24);
    let marked = workflows.search(&Search::default().attribute("tiebeam.dropped-signals", "true")).await.unwrap();
    assert_eq!(marked.len(), 24);
}

#[tokio::test]
async fn signal_waits_for_an_edge_that_can_read_it() {
    let mut cluster = WorkflowCluster::start(1, 2).await;
    cluster.start_node("edge-1", echo::<u8>()).await;
    until("it is started", async || cluster.workflows().start("i", "echo", "1").await.is_ok()).await;
    until("it is sent", async || cluster.workflows().signal_once("i", "go", "1000", "key").await.is_ok()).await;
    until("it is dropped", async || cluster.metric(r#"tiebeam_workflow_unread_signals{reason="dropped"}"#) == 1).await;
    assert_eq!(cluster.workflows().unread_signals("i").await.unwrap()[0].payload, "1000");

    cluster.start_node("edge-2", echo::<Value>()).await;
    assert_eq!(cluster.finished().await.completed, 1);
    assert!(cluster.workflows().unread_signals("i").await.unwrap().is_empty());
}

#[tokio::test]
async fn node_with_two_workflows_of_one_name_does_not_start() {
    let dir = tempfile::tempdir().unwrap();
    let core = lay_out(dir.path(), 1, 0, "[apps.echo]\n").remove(0);
    let mut apps = echo::<u8>();
    apps.push(Arc::new(WorkflowApp::new("echo", |_, _, _| async { Ok(Bytes::new()) })));
    let error = tiebeam_node::start_with_config(Config::load(&core.config, []).unwrap(), apps).await.err();
    assert!(matches!(&error, Some(StartError::DuplicateWorkflow(name)) if name == "echo"), "{error:?}");
}
