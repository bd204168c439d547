//! Limits of definitions and endpoints, on partitions with several leaders.
#![expect(deprecated, reason = "the former ways to run steps and children must keep working")]

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use serde_json::json;
use tiebeam_node::workflow::{ChildWorkflow, Retry, Wf};
use tiebeam_node::{WorkflowApp, world};
use tiebeam_testkit::until;

use super::cluster::WorkflowCluster;

/// Counts work that is done at the same time.
#[derive(Default)]
struct Overlap {
    now: AtomicUsize,
    peak: Mutex<usize>,
}

impl Overlap {
    async fn work(&self) {
        let now = self.now.fetch_add(1, Ordering::SeqCst) + 1;
        self.peak.lock().map(|mut peak| *peak = now.max(*peak)).unwrap();
        world::sleep(Duration::from_millis(20)).await;
        self.now.fetch_sub(1, Ordering::SeqCst);
    }
}

/// Answers HTTP requests after some work, each on a thread of its own. Returns the port.
fn serve(overlap: &Arc<Overlap>, requests: usize) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let overlap = Arc::clone(overlap);
    let port = listener.local_addr().unwrap().port();
    let runtime = tokio::runtime::Handle::current();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().take(requests).flatten() {
            let overlap = Arc::clone(&overlap);
            let runtime = runtime.clone();
            std::thread::spawn(move || {
                let mut request = Vec::new();
                let mut byte = [0];
                while !request.ends_with(b"\r\n\r\n{}") {
                    stream.read_exact(&mut byte).unwrap();
                    request.push(byte[0]);
                }
                runtime.block_on(overlap.work());
                stream.write_all(b"HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\n{}").unwrap();
            });
        }
    });
    port
}

#[tokio::test]
async fn limit_of_1_means_1_in_the_whole_cluster_for_a_definition_and_for_an_endpoint() {
    let steps = Arc::<Overlap>::default();
    let requests = Arc::<Overlap>::default();
    let overlap = Arc::clone(&steps);
    let mut cluster = WorkflowCluster::start(3, 1).await;
    let report = WorkflowApp::new("report", move |_, wf: Wf, _| {
        let overlap = Arc::clone(&overlap);
        async move {
            let work = async |_| {
                overlap.work().await;
                Ok(Bytes::new())
            };
            wf.run("work", Retry::default(), work).await
        }
    });
    cluster.start_with_code("edge-1", vec![report]).await;
    let port = serve(&requests, 32);
    let limits = ["workflows/limits/report".to_owned(), format!("workflows/endpoint-limits/127.0.0.1/{port}")];
    for path in &limits {
        cluster.set(path, json!({ "concurrency": 0 })).await;
    }
    let task = json!({ "Type": "Task", "Resource": format!("http://127.0.0.1:{port}/"), "End": true });
    cluster.workflows().deploy("call", &json!({ "StartAt": "A", "States": { "A": task } }).to_string()).await.unwrap();
    cluster.start_instances("report", 32).await;
    for n in 0..32 {
        cluster.workflows().start_deployed(&format!("call-{n}"), "call", None, "{}").await.unwrap();
    }
    let waiting = [
        r#"tiebeam_workflow_backlog_instances{definition="report",reason="limit"}"#.to_owned(),
        format!(r#"tiebeam_workflow_endpoint_requests{{endpoint="127.0.0.1/{port}",state="waiting"}}"#),
    ];
    until("all wait", async || waiting.iter().all(|series| cluster.metric(series) == 32)).await;

    for path in &limits {
        cluster.set(path, json!({ "concurrency": 1 })).await;
    }
    assert_eq!(cluster.finished().await.completed, 64);
    assert_eq!([steps, requests].map(|overlap| *overlap.peak.lock().unwrap()), [1, 1]);
}

#[tokio::test]
async fn rate_holds_back_starts_but_not_instances_that_wake_and_bad_limits_are_refused() {
    let cluster = WorkflowCluster::start(1, 0).await;
    for (value, reason) in [
        (json!(5), "expected an object"),
        (json!({ "concurency": 5 }), "unknown field `concurency`"),
        (json!({ "rate_per_second": 0 }), "rate_per_second must be from 0.00001 to 1000000"),
        (json!({ "burst": 5 }), "burst needs rate_per_second"),
    ] {
        let refused = cluster.handle().settings().set(None, "workflows/limits/order", Some(value), "test").await;
        assert!(refused.as_ref().is_err_and(|error| error.to_string().contains(reason)), "{refused:?}");
    }
    cluster.set("workflows/limits", json!({ "rate_per_second": 0.0001, "burst": 3 })).await;
    let source = r#"{"StartAt":"W","States":{"W":{"Type":"Wait","Seconds":1,"End":true}}}"#;
    cluster.workflows().deploy("order", source).await.unwrap();
    for n in 0..10 {
        cluster.workflows().start_deployed(&format!("order-{n}"), "order", None, "{}").await.unwrap();
    }
    until("three have ended", async || cluster.workflows().counts().await.unwrap().completed == 3).await;
    let waiting = r#"tiebeam_workflow_backlog_instances{definition="order",reason="limit"}"#;
    until("the others wait", async || cluster.metric(waiting) == 7).await;
    cluster.set("workflows/limits/order", json!({})).await;
    assert_eq!(cluster.finished().await.completed, 10);
}

/// Returns code that runs itself as a child once, and then works.
fn recursive(name: &'static str, overlap: &Arc<Overlap>) -> WorkflowApp {
    let overlap = Arc::clone(overlap);
    WorkflowApp::new(name, move |_, wf: Wf, input: Bytes| {
        let overlap = Arc::clone(&overlap);
        async move {
            if input.is_empty() {
                wf.child("inner", ChildWorkflow::registered(name, "leaf")).await?;
            }
            let work = async |_| {
                overlap.work().await;
                Ok(Bytes::new())
            };
            wf.run("work", Retry::default(), work).await
        }
    })
}

/// Fails if parents keep their places while they wait, or go on without one afterwards.
#[tokio::test]
async fn workflows_that_start_themselves_end_within_a_limit_of_1() {
    let overlaps: [Arc<Overlap>; 3] = Default::default();
    let mut cluster = WorkflowCluster::start(1, 1).await;
    cluster.stop_node("core-1").await;
    cluster.start_with_code("core-1", vec![recursive("near", &overlaps[0])]).await;
    cluster.start_with_code("edge-1", vec![recursive("far", &overlaps[1])]).await;
    cluster.set("workflows/limits", json!({ "concurrency": 1 })).await;
    let states = json!({
        "Depth": { "Type": "Choice", "Default": "Inner", "Choices": [{ "Variable": "$.leaf", "IsPresent": true, "Next": "Work" }] },
        "Inner": { "Type": "Task", "Resource": "arn:aws:states:::states:startExecution.sync:2", "Next": "Work",
            "Parameters": { "StateMachineArn": "tree", "Input": { "leaf": true } } },
        "Work": { "Type": "Task", "Resource": format!("http://127.0.0.1:{}/", serve(&overlaps[2], 12)),
            "Parameters": {}, "End": true },
    });
    cluster.workflows().deploy("tree", &json!({ "StartAt": "Depth", "States": states }).to_string()).await.unwrap();
    for n in 0..6 {
        cluster.workflows().start_deployed(&format!("tree-{n}"), "tree", None, "{}").await.unwrap();
    }
    for name in ["near", "far"] {
        cluster.until_offered(name, 1).await;
        assert_eq!(cluster.workflows().missing_code(name), None);
        cluster.start_instances(name, 6).await;
    }
    assert_eq!(cluster.finished().await.completed, 36);
    assert_eq!(overlaps.map(|overlap| *overlap.peak.lock().unwrap()), [1, 1, 1]);
}

/// One cycle has definitions on the core, and the other code on two edges. Fails if waiting parents keep their
/// places, or go on without one afterwards.
#[tokio::test]
async fn workflows_that_start_themselves_through_others_end_within_a_limit_of_1() {
    let overlaps: [Arc<Overlap>; 2] = Default::default();
    let overlap = Arc::clone(&overlaps[0]);
    let ping = WorkflowApp::new("ping", move |_, wf: Wf, input: Bytes| {
        let overlap = Arc::clone(&overlap);
        async move {
            if input.is_empty() {
                wf.child("pong", ChildWorkflow::registered("pong", "")).await?;
            }
            let work = async |_| {
                overlap.work().await;
                Ok(Bytes::new())
            };
            wf.run("work", Retry::default(), work).await
        }
    });
    let pong = WorkflowApp::new("pong", |_, wf: Wf, _| async move {
        wf.child("ping", ChildWorkflow::registered("ping", "leaf")).await
    });
    let mut cluster = WorkflowCluster::start(1, 2).await;
    cluster.start_with_code("edge-1", vec![ping]).await;
    cluster.start_with_code("edge-2", vec![pong]).await;

    let child = |name: &str, next: &str| {
        json!({ "Type": "Task", "Resource": "arn:aws:states:::states:startExecution.sync:2", "Next": next,
            "Parameters": { "StateMachineArn": name, "Input": { "leaf": true } } })
    };
    let folder = json!({ "StartAt": "Depth", "States": {
        "Depth": { "Type": "Choice", "Default": "Open", "Choices": [{ "Variable": "$.leaf", "IsPresent": true, "Next": "Work" }] },
        "Open": child("entry", "Work"),
        "Work": { "Type": "Task", "Resource": format!("http://127.0.0.1:{}/", serve(&overlaps[1], 8)),
            "Parameters": {}, "End": true } } });
    let entry =
        json!({ "StartAt": "Open", "States": { "Open": child("folder", "End"), "End": { "Type": "Succeed" } } });
    cluster.workflows().deploy("folder", &folder.to_string()).await.unwrap();
    cluster.workflows().deploy("entry", &entry.to_string()).await.unwrap();

    cluster.set("workflows/limits", json!({ "concurrency": 1 })).await;
    for n in 0..4 {
        cluster.workflows().start_deployed(&format!("folder-{n}"), "folder", None, "{}").await.unwrap();
    }
    cluster.start_instances("ping", 4).await;
    assert_eq!(cluster.finished().await.completed, 24);
    assert_eq!(overlaps.map(|overlap| *overlap.peak.lock().unwrap()), [1, 1]);
}

#[tokio::test]
async fn limit_of_a_parent_bounds_its_children_of_another_workflow() {
    let overlap = Arc::<Overlap>::default();
    let parent = WorkflowApp::new("parent", |_, wf: Wf, _| async move {
        wf.child("inner", ChildWorkflow::registered("child", "leaf")).await
    });
    let mut cluster = WorkflowCluster::start(1, 1).await;
    cluster.start_with_code("edge-1", vec![parent, recursive("child", &overlap)]).await;
    cluster.set("workflows/limits/parent", json!({ "concurrency": 1 })).await;
    cluster.start_instances("parent", 6).await;
    assert_eq!(cluster.finished().await.completed, 12);
    assert_eq!(*overlap.peak.lock().unwrap(), 1);
}
