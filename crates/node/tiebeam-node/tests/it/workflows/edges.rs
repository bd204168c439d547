//! Workflow code on edges, against cores that don't have it.
#![expect(deprecated, reason = "the former ways to run steps and children must keep working")]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use tiebeam_node::workflow::{ChildWorkflow, Status, StepCall, Wf, WorkflowError};
use tiebeam_node::{WorkflowApp, world};
use tiebeam_testkit::until;

use super::cluster::WorkflowCluster;

/// How often each idempotency key has reached the service that has the effects.
#[derive(Clone, Default)]
struct Service(Arc<Mutex<BTreeMap<String, u64>>>);

impl Service {
    /// Runs a step that has its effect at once, and answers a little later.
    async fn step(&self, wf: &Wf, name: &str) -> Result<(), WorkflowError> {
        let call = |call: StepCall| async move {
            *self.0.lock().unwrap().entry(call.key).or_default() += 1;
            world::sleep(Duration::from_millis(100)).await;
            Ok(())
        };
        wf.step(name).run(call).await
    }

    /// Returns the number of instances for which a step has had its effect.
    fn effects(&self, step: &str) -> usize {
        self.0.lock().unwrap().keys().filter(|key| key.split('/').nth(1) == Some(step)).count()
    }

    fn repetitions(&self) -> u64 {
        self.0.lock().unwrap().values().map(|calls| calls - 1).sum()
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Version {
    Old,
    /// Checks an order before it charges.
    New,
    /// The same without a patch.
    Incompatible,
}

fn order(service: &Service, version: Version) -> Vec<WorkflowApp> {
    let service = service.clone();
    vec![WorkflowApp::new("order", move |_, wf: Wf, _| {
        let service = service.clone();
        async move {
            service.step(&wf, "reserve").await?;
            wf.receive_bytes("pay").await;
            if version == Version::Incompatible || version == Version::New && wf.patched("check") {
                service.step(&wf, "check").await?;
            }
            service.step(&wf, "charge").await?;
            wf.receive_bytes("ship").await;
            service.step(&wf, "ship").await?;
            Ok(Bytes::new())
        }
    })]
}

async fn signal(cluster: &WorkflowCluster, name: &str, orders: std::ops::Range<usize>) {
    let send = async |n| {
        let workflows = cluster.workflows();
        let id = format!("order-{n}");
        until("it is sent", async || !workflows.signal(&id, name, "").await.is_err_and(|error| error.is_retryable()))
            .await;
    };
    futures::stream::iter(orders).for_each_concurrent(64, send).await;
}

const WITHOUT_CODE: &str = r#"tiebeam_workflow_backlog_instances{definition="order",reason="code"}"#;

/// Fails if an instance without code gets stuck, or if an edge that stops drops a step in progress.
#[tokio::test]
async fn instances_wait_for_an_edge_and_one_that_stops_repeats_no_step() {
    let service = Service::default();
    let mut cluster = WorkflowCluster::start(1, 2).await;
    cluster.start_instances("order", 40).await;
    signal(&cluster, "pay", 0..40).await;
    signal(&cluster, "ship", 0..40).await;
    until("all wait for code", async || cluster.metric(WITHOUT_CODE) == 40).await;

    cluster.start_with_code("edge-1", order(&service, Version::Old)).await;
    until("a step is in progress", async || service.effects("reserve") > 0).await;
    cluster.stop_node("edge-1").await;
    cluster.start_with_code("edge-2", order(&service, Version::Old)).await;
    assert_eq!(cluster.finished().await.completed, 40);
    assert_eq!((service.effects("ship"), service.repetitions()), (40, 0));
    until("none waits", async || cluster.metric(WITHOUT_CODE) == 0).await;
}

/// Fails if a backlog is sent to an edge all at once, which is more than a connection holds.
#[tokio::test]
async fn backlog_of_large_instances_reaches_an_edge_without_repetitions() {
    let service = Service::default();
    let mut cluster = WorkflowCluster::start(1, 1).await;
    for number in 0..200 {
        cluster.workflows().start(&format!("order-{number}"), "order", vec![7; 250_000]).await.unwrap();
    }
    cluster.start_with_code("edge-1", order(&service, Version::Old)).await;
    until("each has reserved", async || cluster.workflows().counts().await.unwrap().attempts == 200).await;
    assert_eq!((service.effects("reserve"), service.repetitions()), (200, 0));
}

#[tokio::test]
async fn code_on_an_edge_sleeps_runs_children_and_compensates_when_it_is_cancelled() {
    let service = Service::default();
    let mut cluster = WorkflowCluster::start(1, 1).await;
    let effects = service.clone();
    let parent = WorkflowApp::new("parent", move |_, wf: Wf, _| {
        let service = effects.clone();
        async move {
            wf.sleep(Duration::from_millis(1_100)).await;
            let result = wf.child("echo", ChildWorkflow::registered("echo", "hello")).await?;
            wf.set_query_result("child", result).await;
            let calls = Arc::clone(&service.0);
            let undo = move |key| {
                calls.lock().unwrap().insert(format!("undo/undo/{key}"), 1);
                async { Ok(()) }
            };
            wf.step("hold").compensate(undo).run(|_| std::future::pending()).await
        }
    });
    let echo = WorkflowApp::new("echo", |_, _, input| async { Ok(input) });
    cluster.start_with_code("edge-1", vec![parent, echo]).await;
    cluster.start_instances("parent", 1).await;
    let workflows = cluster.workflows();
    until("the child has ended", async || workflows.query("parent-0", "child").await.unwrap() == Some("hello".into()))
        .await;
    workflows.cancel("parent-0", "no longer needed").await.unwrap();
    cluster.finished().await;
    assert_eq!(workflows.status("parent-0").await.unwrap().unwrap().status, Status::Compensated);
    assert_eq!(service.effects("undo"), 1);
}

/// Fails if an instance gets stuck on an edge although another one has the code that began it, or if it hangs when none
/// has.
#[tokio::test]
async fn instance_finds_the_edge_whose_code_fits_and_is_stuck_if_none_does() {
    let service = Service::default();
    let mut cluster = WorkflowCluster::start(1, 2).await;
    cluster.start_with_code("edge-1", order(&service, Version::Old)).await;
    cluster.start_instances("order", 40).await;
    signal(&cluster, "pay", 0..40).await;
    until("three steps of each are recorded", async || cluster.workflows().counts().await.unwrap().attempts == 120)
        .await;
    cluster.start_with_code("edge-2", order(&service, Version::Incompatible)).await;
    cluster.until_offered("order", 2).await;
    signal(&cluster, "ship", 0..39).await;
    until("they have ended", async || cluster.workflows().counts().await.unwrap().completed == 39).await;

    cluster.kill("edge-1");
    cluster.until_offered("order", 1).await;
    signal(&cluster, "ship", 39..40).await;
    assert_eq!((cluster.finished().await.stuck, service.effects("check")), (1, 0));
}

/// Two edges with old code are replaced by edges with new code, while instances wake on both kinds, and edges and a core
/// are killed.
#[tokio::test]
async fn rolling_deployment_with_kills_leaves_none_stuck_and_each_step_has_one_effect() {
    const ORDERS: usize = 1_000;
    let service = Service::default();
    let mut cluster = WorkflowCluster::start(3, 5).await;
    for edge in ["edge-1", "edge-2"] {
        cluster.start_with_code(edge, order(&service, Version::Old)).await;
    }
    cluster.start_instances("order", ORDERS).await;
    until("all are reserved", async || service.effects("reserve") == ORDERS).await;

    cluster.start_with_code("edge-3", order(&service, Version::New)).await;
    cluster.until_offered("order", 3).await;
    signal(&cluster, "pay", 0..400).await;
    until("old code has charged", async || service.effects("charge") > service.effects("check")).await;
    cluster.kill("edge-1");
    signal(&cluster, "pay", 400..700).await;
    cluster.kill("core-3");
    signal(&cluster, "ship", 0..300).await;
    // Only old code is left, which must leave the instances with the patch alone.
    cluster.kill("edge-3");
    signal(&cluster, "ship", 300..700).await;
    until("instances wait for new code", async || cluster.metric(WITHOUT_CODE) > 0).await;
    cluster.start_with_code("edge-4", order(&service, Version::New)).await;
    cluster.start_with_code("edge-5", order(&service, Version::New)).await;
    cluster.stop_node("edge-2").await;
    signal(&cluster, "pay", 700..ORDERS).await;
    signal(&cluster, "ship", 700..ORDERS).await;

    let counts = cluster.finished().await;
    assert_eq!((counts.completed, counts.stuck), (ORDERS as u64, 0));
    assert_eq!(["reserve", "charge", "ship"].map(|step| service.effects(step)), [ORDERS; 3]);
    let checked = service.effects("check");
    assert!((300..ORDERS).contains(&checked), "both versions must have charged orders, but {checked} were checked");
    assert_eq!(service.0.lock().unwrap().len(), 3 * ORDERS + checked, "a step that is repeated keeps its key");
}

/// Fails if each signal runs the code from its beginning, or if the instance can't leave the edge that has parked it.
#[tokio::test]
async fn long_instance_continues_on_its_edge_without_a_replay_and_outlives_it() {
    const ROUNDS: usize = 150;
    let begun = Arc::new(Mutex::new(0));
    let mut cluster = WorkflowCluster::start(1, 2).await;
    for edge in ["edge-1", "edge-2"] {
        let begun = Arc::clone(&begun);
        let counter = WorkflowApp::new("order", move |_, wf: Wf, _| {
            *begun.lock().unwrap() += 1;
            async move {
                for round in 0..ROUNDS {
                    wf.receive_bytes("next").await;
                    wf.set_query_result("round", round.to_string()).await;
                }
                Ok(Bytes::new())
            }
        });
        cluster.start_with_code(edge, vec![counter]).await;
    }
    cluster.until_offered("order", 2).await;
    cluster.start_instances("order", 1).await;
    let mut when_long = 0;
    for round in 0..ROUNDS {
        match round {
            40 => when_long = *begun.lock().unwrap(),
            100 => cluster.stop_node("edge-1").await,
            _ => {}
        }
        signal(&cluster, "next", 0..1).await;
        let seen = Some(Bytes::from(round.to_string()));
        until("it is seen", async || cluster.workflows().query("order-0", "round").await.unwrap() == seen).await;
    }
    assert_eq!(cluster.finished().await.completed, 1);
    let replays = *begun.lock().unwrap() - when_long;
    assert!(when_long > 5 && replays < 10, "{when_long} runs for the first 40 signals, and {replays} for the others");
}
