//! The cluster's version in new clusters, and in those whose data is older than versions.

use std::path::Path;
use std::time::Duration;

use tiebeam_node::cache::CacheOptions;
use tiebeam_node::events::{Event, ListEvents, QueryError, StoreError};
use tiebeam_node::local::LocalNode;
use tiebeam_node::schedule::{ScheduleError, ScheduleSpec};
use tiebeam_node::topics::queue::{QueueError, QueueOptions};
use tiebeam_node::wire::{ClusterVersion, NodeId};
use tiebeam_node::{Config, Node};
use tiebeam_testkit::{http_request_async, lay_out, load_config, start_node, until};

fn config(node: &LocalNode) -> Config {
    load_config(&node.config)
}

async fn start(nodes: &[LocalNode]) -> Vec<Node> {
    let mut started = Vec::new();
    for node in nodes {
        started.push(start_node(&node.config).await);
    }
    started
}

/// Makes a data directory look like one of a program without cluster versions.
pub(crate) fn forget_version(dir: &Path) {
    let text = std::fs::read_to_string(dir.join("node.toml")).unwrap();
    let kept = text.lines().filter(|line| !line.starts_with("cluster_version") && !line.starts_with("sum"));
    std::fs::write(dir.join("node.toml"), kept.collect::<Vec<_>>().join("\n")).unwrap();
}

fn versions(nodes: &[Node]) -> Vec<u32> {
    nodes.iter().map(|node| node.handle().cluster().version().0).collect()
}

pub(crate) async fn finalize(node: &Node) -> String {
    ask(node, "POST /api/upgrade/finalize").await
}

async fn ask(node: &Node, request: &str) -> String {
    http_request_async(node.http(), request, "", "").await
}

fn daily() -> ScheduleSpec {
    ScheduleSpec::cron("daily", "@daily", "UTC").workflow_code("report")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_embedded_node_raises_the_version_of_old_data_at_once() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::builder().dir(dir.path()).start().await.unwrap();
    assert_eq!(node.handle().cluster().version(), ClusterVersion::NEWEST);
    node.handle().kv().put("key", "value").await.unwrap();
    node.stop().await;

    forget_version(&config(&lay_out(dir.path(), 1, 0, "")[0]).node.dir);
    // A core with a configuration may have edges with the old program, which need time to connect.
    let node = start(&lay_out(dir.path(), 1, 0, "")).await.remove(0);
    assert_eq!(node.handle().cluster().version(), ClusterVersion::V2);
    let events = node.handle().events();
    let (stored, found) = tokio::join!(events.store(Event::new("a")), events.query(ListEvents::new()));
    assert_eq!((stored, found), (Err(StoreError::Version), Err(QueryError::Version)));
    let refused = node.handle().topics().queue("jobs", "work").create(QueueOptions::default()).await;
    assert!(matches!(refused, Err(QueueError::Upgrade(_))), "{refused:?}");
    let refused = node.handle().schedules().apply(daily()).await;
    assert!(matches!(refused, Err(ScheduleError::Upgrade(_))), "{refused:?}");
    node.stop().await;

    let node = Node::builder().dir(dir.path()).start().await.unwrap();
    assert_eq!(node.handle().cluster().version(), ClusterVersion::NEWEST);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_cluster_has_the_newest_version_and_an_old_one_gets_it_only_when_all_cores_confirm() {
    let dir = tempfile::tempdir().unwrap();
    let laid_out = lay_out(dir.path(), 3, 1, "");
    let nodes = start(&laid_out).await;
    until("all nodes have the newest version", async || versions(&nodes) == [ClusterVersion::NEWEST.0; 4]).await;
    nodes[0].handle().kv().put("key", "value").await.unwrap();
    for (node, laid_out) in nodes.into_iter().zip(&laid_out) {
        node.stop().await;
        forget_version(&config(laid_out).node.dir);
    }

    let mut nodes = start(&laid_out[..2]).await;
    nodes[0].handle().kv().put("key", "other").await.unwrap();
    let refused = finalize(&nodes[0]).await;
    assert!(refused.starts_with("HTTP/1.1 409") && refused.contains("core 3 doesn't answer"), "{refused}");

    nodes.extend(start(&laid_out[2..]).await);
    until("all nodes are up", async || nodes[0].handle().cluster().members().iter().filter(|m| m.live).count() == 4)
        .await;
    until("clocks are compared", async || {
        nodes.iter().all(|n| n.handle().cluster().clock().verified_now_ms().is_some())
    })
    .await;
    assert_eq!(versions(&nodes), [2; 4]);
    let refused = ask(&nodes[3], "PUT /api/hosts/4/drain").await;
    assert!(refused.starts_with("HTTP/1.1 409") && refused.contains("need cluster version 3"), "{refused}");
    let refused = nodes[3].handle().topics().queue("jobs", "work").create(QueueOptions::default()).await.unwrap_err();
    assert!(refused.to_string().contains("needs cluster version 3"), "{refused}");
    let raised = finalize(&nodes[0]).await;
    assert!(raised.starts_with("HTTP/1.1 204"), "{raised}");
    assert_eq!(versions(&nodes), [ClusterVersion::NEWEST.0; 4]);
    for node in nodes {
        node.stop().await;
    }
}

/// The founder's configuration names no other core. If it took itself for a single node, it would lock out the cores
/// that still have the old program.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn founder_of_a_cluster_that_has_grown_does_not_raise_the_version_by_itself() {
    let dir = tempfile::tempdir().unwrap();
    let mut configs: Vec<Config> = lay_out(dir.path(), 2, 0, "").iter().map(config).collect();
    let mut nodes = Vec::new();
    for config in &mut configs {
        config.cluster.cores.retain(|id, _| id == "1");
        nodes.push(tiebeam_node::start_with_config(config.clone(), Vec::new()).await.unwrap());
    }
    let founder = nodes[0].handle().clone();
    until("both are up", async || founder.cluster().members().iter().filter(|member| member.live).count() == 2).await;
    founder.layout().add(NodeId(2)).await.unwrap();
    while !ask(&nodes[0], "GET /api/cluster").await.contains(r#""name":"meta","members":[1,2]"#) {
        tiebeam_node::world::sleep(Duration::from_millis(100)).await;
    }
    founder.kv().put("key", "value").await.unwrap();
    drop(founder);
    for node in nodes {
        node.stop().await;
    }

    forget_version(&configs[0].node.dir);
    let founder = tiebeam_node::start_with_config(configs.remove(0), Vec::new()).await.unwrap();
    assert_eq!(founder.handle().cluster().version(), ClusterVersion::V2);
    assert_eq!(founder.handle().cluster().clock().verified_now_ms(), None);
    founder.stop().await;
}

/// An edge stores no version. Fails if it takes the default for the cluster's, and asks for an upgrade.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn edge_that_has_just_started_waits_for_the_version_instead_of_refusing_requests() {
    let dir = tempfile::tempdir().unwrap();
    let laid_out = lay_out(dir.path(), 1, 1, "");
    let core = start(&laid_out[..1]).await.remove(0);
    core.handle().topics().create("jobs", 1).await.unwrap();
    core.stop().await;

    let edge = start(&laid_out[1..]).await.remove(0);
    let queue = edge.handle().topics().queue("jobs", "work");
    let cache = edge.handle().cache::<u32, String>("items", CacheOptions::new(1 << 20, String::len)).unwrap();
    let applied = edge.handle().schedules().apply(daily());
    let (applied, created, invalidated, mut core) = tokio::join!(
        biased; applied, queue.create(QueueOptions::default()), cache.invalidate(&1), start(&laid_out[..1])
    );
    // A slow start of the core may outlast the requests.
    assert!(applied.as_ref().err().is_none_or(|error| error.is_retryable()), "{applied:?}");
    assert!(created.as_ref().err().is_none_or(|error| error.is_retryable()), "{created:?}");
    assert!(invalidated.as_ref().err().is_none_or(|error| error.is_retryable()), "{invalidated:?}");
    queue.create(QueueOptions::default()).await.unwrap();
    cache.invalidate(&1).await.unwrap();
    edge.stop().await;
    core.remove(0).stop().await;
}
