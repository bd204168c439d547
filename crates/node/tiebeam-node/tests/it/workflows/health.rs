//! Workflows in the list of problems, in events, and in the answer to whether a node can stop.

use bytes::Bytes;
use tiebeam_node::WorkflowApp;
use tiebeam_node::workflow::{WaitCause, WaitReason, Wf};
use tiebeam_testkit::until;

use super::cluster::WorkflowCluster;
use crate::cluster_events;

#[tokio::test]
async fn failed_instance_has_an_event_and_is_a_problem_until_it_is_resolved() {
    let cluster = WorkflowCluster::start(1, 0).await;
    let core = cluster.node("core-1");
    // Failures have events from cluster version 4 on.
    crate::site::until_upgraded(core).await;
    let workflows = cluster.workflows();
    let source = r#"{"StartAt": "A", "States": {"A": {"Type": "Fail", "Error": "Gone"}}}"#;
    until("it is deployed", async || workflows.deploy("bill", source).await.is_ok()).await;
    workflows.start_deployed("bill-1", "bill", None, "{}").await.unwrap();
    let events = cluster_events::until_events(core, "cluster.workflow-failed", |events| !events.is_empty()).await;
    assert_eq!(events[0].correlation.as_deref(), Some("bill-1"));
    assert_eq!(events[0].data["workflow"], "bill");

    let is_listed = async || core.problems().await.problems.iter().any(|problem| problem.kind == "workflows_failed");
    until("it is listed", async || is_listed().await).await;
    workflows.resolve("bill-1", "paid by hand").await.unwrap();
    until("it has ended", async || !is_listed().await).await;
}

#[tokio::test]
async fn last_edge_with_the_code_of_a_running_workflow_waits_for_its_peer() {
    let order = || {
        vec![WorkflowApp::new("order", |_, wf: Wf, _| async move {
            wf.receive_bytes("pay").await;
            Ok(Bytes::new())
        })]
    };
    let mut cluster = WorkflowCluster::start(1, 2).await;
    cluster.start_with_code("edge-1", order()).await;
    cluster.start_with_code("edge-2", order()).await;
    cluster.until_offered("order", 2).await;
    cluster.start_instances("order", 1).await;
    cluster.stop_node("edge-2").await;

    let last = cluster.node("edge-1").handle().cluster().node();
    let obstacles = async || cluster.node("core-1").can_stop(last).await.obstacles;
    let expected = ["no other node has the code of workflow order until edge-2 is back"];
    until("the stop is refused", async || obstacles().await == expected).await;
    cluster.workflows().signal("order-0", "pay", "").await.unwrap();
    until("no work is in progress", async || obstacles().await.is_empty()).await;
}

#[tokio::test]
async fn missing_code_is_known_right_after_the_start() {
    let cluster = WorkflowCluster::start(1, 0).await;
    cluster.start_instances("mistyped", 1).await;
    let instance = cluster.workflows().status("mistyped-0").await.unwrap().unwrap();
    let waiting = cluster.workflows().waiting(&instance).await.unwrap();
    assert_eq!(waiting.cause, Some(WaitCause::Backlog(WaitReason::Code)));
}
