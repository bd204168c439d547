//! Causes problems, and finds them in the list, the metric and the events.

use std::time::Duration;

use tiebeam_api::operations::DismissNode;
use tiebeam_api::problems::ClusterProblem;
use tiebeam_net::DenyListEntry;
use tiebeam_node::Node;
use tiebeam_node::cluster::Service;
use tiebeam_testkit::{TestCluster, scrape_metrics, until};
use tiebeam_topics::Offset;
use tiebeam_topics::fetch::FetchRequest;

use crate::cluster_events;

/// Waits until `node` lists exactly these nodes as down, and returns their problems.
async fn until_down(node: &Node, names: &[&str]) -> Vec<ClusterProblem> {
    let mut down = Vec::new();
    until(&format!("{names:?} are down"), async || {
        down = node.problems().await.problems;
        down.retain(|problem| problem.kind == "node_down");
        down.iter().map(|problem| problem.object.name.as_str()).eq(names.iter().copied())
    })
    .await;
    down
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn killed_edge_is_the_same_problem_on_all_nodes_until_it_is_dismissed() {
    let mut cluster = TestCluster::new(3, 2);
    for name in ["core-1", "core-2", "core-3", "edge-1", "edge-2"] {
        cluster.start_node(name, Vec::new()).await;
    }
    let sees_all = |node: &Node| node.handle().cluster().members().iter().filter(|member| member.live).count() == 5;
    until("all are ready", async || cluster.running().all(|node| node.health().ready && sees_all(node))).await;
    let series = |count: u32| format!("tiebeam_problems{{kind=\"node_down\",severity=\"critical\"}} {count}\n");
    until_down(cluster.node("edge-1"), &[]).await;
    until("the metric agrees", async || scrape_metrics(cluster.node("core-3").http()).contains(&series(0))).await;

    cluster.stop_node("edge-1").await;
    cluster.kill("edge-2");
    let first = until_down(cluster.node("core-2"), &["edge-2"]).await;
    // Nobody asks for the list meanwhile.
    cluster_events::until_events(cluster.node("core-2"), "cluster.problem.began", |events| {
        events.iter().any(|event| event.correlation.as_deref() == Some("node_down/edge-2"))
    })
    .await;
    until("the metric agrees", async || scrape_metrics(cluster.node("core-3").http()).contains(&series(1))).await;

    cluster.stop_node("core-1").await;
    assert_eq!(until_down(cluster.node("core-3"), &["core-1", "edge-2"]).await[1..], first);
    cluster.start_node("core-1", Vec::new()).await;
    until("all are ready", async || cluster.running().all(|node| node.health().ready)).await;
    assert_eq!(until_down(cluster.node("core-1"), &["edge-2"]).await, first);

    let admin = cluster.node("core-2").admin_client();
    admin.send(DismissNode::new("core-3")).await.unwrap_err();
    admin.send(DismissNode::new("edge-2")).await.unwrap();
    until_down(cluster.node("core-3"), &[]).await;
    let lists_edge = |node: &Node| node.handle().cluster().members().iter().any(|member| member.name == "edge-2");
    until("the dismissed edge is no member", async || !cluster.running().any(lists_edge)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broken_link_without_a_relay_is_named_and_its_ends_are_not_down() {
    let mut cluster = TestCluster::new(3, 1);
    for name in ["core-1", "core-2", "core-3", "edge-1"] {
        cluster.start_node(name, Vec::new()).await;
    }
    let sees_all = |node: &Node| node.handle().cluster().members().iter().filter(|member| member.live).count() == 4;
    until("all are ready", async || cluster.running().all(|node| node.health().ready && sees_all(node))).await;

    cluster.kill("core-3");
    let second = cluster.node("core-2").handle().cluster().node();
    cluster.node("core-1").handle().cluster().revoke(DenyListEntry::Node(second)).unwrap();

    for name in ["edge-1", "core-1", "core-2"] {
        until(&format!("{name} names both faults"), async || {
            let mut problems = cluster.node(name).problems().await.problems;
            problems.retain(|problem| matches!(problem.kind.as_str(), "node_down" | "link_broken"));
            let listed = problems.iter().map(|problem| format!("{} {}", problem.kind, problem.object.name));
            listed.eq(["link_broken core-1/core-2", "node_down core-3"])
        })
        .await;
    }
}

/// Fails if a reader takes a replica that gets no more records for an idle topic.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_is_cut_off_ends_a_waiting_fetch_and_still_serves_its_records() {
    let mut cluster = TestCluster::new(3, 0);
    for name in ["core-1", "core-2", "core-3"] {
        cluster.start_node(name, Vec::new()).await;
    }
    until("all are ready", async || cluster.running().all(|node| node.health().ready)).await;
    let handle = cluster.node("core-1").handle().clone();
    let group = handle.topics().create("orders", 1).await.unwrap().partitions[0].group;
    handle.topics().publish("orders", "pear").await.unwrap();
    let fetch = async |offset: u64| {
        let request = FetchRequest { group, offset: Offset::ZERO.advance(offset), bytes_max: 1_000, wait_ms: 30_000 };
        let me = handle.cluster().node();
        handle.cluster().request(me, Service::TOPICS, request.encode(), Duration::from_secs(90)).await
    };
    let has_record = async || fetch(0).await.is_ok_and(|reply| String::from_utf8_lossy(&reply).contains("pear"));
    until("the replica has the record", async || has_record().await).await;

    cluster.kill("core-2");
    cluster.kill("core-3");
    let is_refused =
        async || fetch(1).await.is_err_and(|error| error.to_string().contains("cut off from the majority"));
    until("the wait ends with the reason", is_refused).await;
    assert!(has_record().await);
}
