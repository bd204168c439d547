//! Starts founders on empty directories, as after a reinstall or with volumes that are mounted late.

use std::fs;
use std::path::{Path, PathBuf};

use futures::future::join_all;
use tiebeam_api::operations::{ForbidFounding, FoundCluster};
use tiebeam_node::{Config, Node};
use tiebeam_testkit::{Wait, lay_out, load_config, start_config as start};

const WAIT: Wait = Wait::secs(90).every_ms(100);

/// Returns the configurations of `cores` founders and of `edges` edges, without permits.
fn configs(dir: &Path, cores: usize, edges: usize) -> Vec<Config> {
    let configs: Vec<Config> = lay_out(dir, cores, edges, "").iter().map(|node| load_config(&node.config)).collect();
    for config in &configs {
        let _ = fs::remove_file(config.tls.cert.with_extension("founding-permit"));
    }
    configs
}

async fn start_all(configs: &[Config]) -> Vec<Node> {
    join_all(configs.iter().map(start)).await
}

/// Stops `nodes`, and waits until a start on any directory gets a later incarnation, which follows the clock's seconds.
async fn stop_all(nodes: Vec<Node>) {
    let latest = nodes.iter().map(|node| node.handle().cluster().incarnation().0).max().unwrap();
    join_all(nodes.into_iter().map(Node::stop)).await;
    WAIT.until("a later incarnation", async || tiebeam_world::wall_clock_ms().cast_unsigned() / 1_000 > latest).await;
}

fn volume(config: &Config) -> PathBuf {
    config.node.dir.with_extension("volume")
}

fn unmount(configs: &[Config]) {
    for config in configs {
        fs::rename(&config.node.dir, volume(config)).unwrap();
    }
}

fn mount(configs: &[Config]) {
    for config in configs {
        fs::remove_dir_all(&config.node.dir).unwrap();
        fs::rename(volume(config), &config.node.dir).unwrap();
    }
}

async fn until_unready(node: &Node, reason: &str) {
    WAIT.until(reason, async || node.health().reasons.iter().any(|given| given.contains(reason))).await;
}

async fn is_listed(node: &Node, kind: &str) -> bool {
    node.problems().await.problems.iter().any(|problem| problem.kind == kind)
}

async fn write_greeting(node: &Node) {
    WAIT.until("the write", async || node.handle().kv().put("greeting", "hello").await.is_ok()).await;
}

async fn until_greeting_is_read(node: &Node) {
    WAIT.until("the earlier write", async || matches!(node.handle().kv().get("greeting").await, Ok(Some(_)))).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn empty_founders_wait_for_their_volumes_while_an_edge_knows_the_cluster() {
    let dir = tempfile::tempdir().unwrap();
    let configs = configs(dir.path(), 2, 1);
    let founders = &configs[..2];
    let edge_config = &configs[2];
    let cores = start_all(founders).await;
    let edge = start(edge_config).await;
    write_greeting(&edge).await;
    WAIT.until("the edge has noted the cluster", async || edge_config.node.dir.join("lost-cores-epoch").exists()).await;

    stop_all(cores).await;
    // The edge also remembers the cluster after a restart.
    edge.stop().await;
    let edge = start(edge_config).await;
    unmount(founders);
    let cores = start_all(founders).await;
    until_unready(&cores[0], "edge-1 knows the existing one").await;
    WAIT.until("the problem", async || is_listed(&cores[0], "founding_refused").await).await;

    stop_all(cores).await;
    mount(founders);
    let cores = start_all(founders).await;
    until_greeting_is_read(&edge).await;
    join_all(cores.into_iter().chain([edge]).map(Node::stop)).await;
}

/// The two refuse each other's handshakes, so the core can't ask the edge what it knows.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_founder_waits_while_an_edge_has_another_number_of_partitions() {
    let dir = tempfile::tempdir().unwrap();
    let [mut core_config, mut edge_config] = configs(dir.path(), 1, 1).try_into().unwrap();
    core_config.cluster.seeds = vec![edge_config.listen.quic.to_string()];
    edge_config.cluster.workflow_partitions = 32;
    let edge = start(&edge_config).await;

    let core = start(&core_config).await;
    until_unready(&core, "edge-1 has another cluster.workflow_partitions").await;
    let refusal = core.admin_client().send(FoundCluster::new()).await.unwrap_err();
    assert!(refusal.to_string().contains("edge-1 has another"), "{refusal}");

    edge.stop().await;
    edge_config.cluster.workflow_partitions = core_config.cluster.workflow_partitions;
    let edge = start(&edge_config).await;
    write_greeting(&edge).await;
    join_all([core, edge].map(Node::stop)).await;
}

/// Fails if the empty cores announce their starts. Their volumes would then count as older copies, and never vote again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn majority_returns_with_its_volumes_after_a_start_without_them() {
    let dir = tempfile::tempdir().unwrap();
    let configs = configs(dir.path(), 3, 0);
    let mut cores = start_all(&configs).await;
    write_greeting(&cores[0]).await;
    WAIT.until("all are ready", async || cores.iter().all(|core| core.health().ready)).await;

    let intact = cores.pop().unwrap();
    let late = &configs[..2];
    stop_all(cores).await;
    unmount(late);
    let cores = start_all(late).await;
    WAIT.until("the problem", async || is_listed(&intact, "founding_refused").await).await;
    let refusal = cores[0].admin_client().send(FoundCluster::new()).await.unwrap_err();
    assert!(refusal.to_string().contains("core-3 has its data"), "{refusal}");

    stop_all(cores).await;
    mount(late);
    let cores = start_all(late).await;
    until_greeting_is_read(&cores[0]).await;
    join_all(cores.into_iter().chain([intact]).map(Node::stop)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn founders_are_listed_until_founding_is_forbidden_and_then_need_a_command() {
    let dir = tempfile::tempdir().unwrap();
    let configs = configs(dir.path(), 2, 0);
    let cores = start_all(&configs).await;
    write_greeting(&cores[0]).await;
    WAIT.until("the warning", async || is_listed(&cores[0], "founding_possible").await).await;

    cores[0].admin_client().send(ForbidFounding::new()).await.unwrap();
    WAIT.until("no warning", async || !is_listed(&cores[0], "founding_possible").await).await;

    stop_all(cores).await;
    unmount(&configs);
    let cores = start_all(&configs).await;
    until_unready(&cores[1], "core-2.no-founding forbids it").await;

    WAIT.until("the founding", async || cores[0].admin_client().send(FoundCluster::new()).await.is_ok()).await;
    assert!(cores[1].handle().kv().get("greeting").await.unwrap().is_none());
    join_all(cores.into_iter().map(Node::stop)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn permit_is_good_for_one_founding() {
    let dir = tempfile::tempdir().unwrap();
    let configs = configs(dir.path(), 1, 0);
    let config = &configs[0];
    tiebeam_node::permit_founding(&config.node.dir).unwrap();
    let core = start(config).await;
    write_greeting(&core).await;
    WAIT.until("the permit is used up", async || !config.node.dir.join("founding-permit").exists()).await;

    core.stop().await;
    unmount(&configs);
    // The first start must leave nothing that the second one takes for a cluster.
    for _ in 0..2 {
        let core = start(config).await;
        until_unready(&core, "core-1.no-founding forbids it").await;
        core.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn edge_that_was_away_reports_a_second_founding() {
    let dir = tempfile::tempdir().unwrap();
    let configs = configs(dir.path(), 1, 1);
    let nodes = start_all(&configs).await;
    write_greeting(&nodes[1]).await;
    WAIT.until("the edge has noted the cluster", async || configs[1].node.dir.join("lost-cores-epoch").exists()).await;

    stop_all(nodes).await;
    unmount(&configs[..1]);
    let core = start(&configs[0]).await;
    write_greeting(&core).await;
    let edge = start(&configs[1]).await;

    WAIT.until("the problem", async || is_listed(&core, "founded_again").await).await;
    join_all([edge, core].map(Node::stop)).await;
}
