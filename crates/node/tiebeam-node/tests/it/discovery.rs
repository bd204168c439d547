//! Starts nodes whose configuration names only one member, an edge.

use std::path::Path;
use std::time::Duration;

use tiebeam_node::topics::batch::Record;
use tiebeam_node::wire::NodeId;
use tiebeam_node::{Config, StartError};
use tiebeam_testkit::{configs_with_one_founder, start_config as start, until};

const LONG: Duration = Duration::from_secs(60);

/// Returns the configurations of the founder, of a spare core, and of two edges.
fn configs(dir: &Path) -> [Config; 4] {
    configs_with_one_founder(dir, 2, 2)
}

/// Returns `config` as it is read from a file that has only the address of `seed`.
fn with_only_seed(mut config: Config, seed: &Config) -> Config {
    config.cluster.cores.clear();
    config.cluster.seeds = vec![seed.listen.quic.to_string()];
    let file = config.node.dir.with_extension("seed.toml");
    std::fs::write(&file, toml::to_string(&config).unwrap()).unwrap();
    Config::load(&file, []).unwrap()
}

fn has_stored_a_core(config: &Config) -> bool {
    std::fs::read_to_string(config.node.dir.join("cores")).is_ok_and(|text| !text.is_empty())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn edge_finds_the_cluster_through_an_edge_and_later_without_it() {
    let dir = tempfile::tempdir().unwrap();
    let [founder, _, seed, new] = configs(dir.path());
    let new = with_only_seed(new, &seed);
    let founder = start(&founder).await;
    let seed = start(&seed).await;
    let edge = start(&new).await;
    edge.handle().kv().put("greeting", "hello").await.unwrap();
    assert!(edge.handle().cluster().leases().acquire("lease", LONG).await.unwrap().is_held());
    until("the nodes find each other", async || edge.health().ready && has_stored_a_core(&new)).await;
    edge.stop().await;
    seed.stop().await;

    let edge = start(&new).await;
    assert_eq!(edge.handle().kv().get("greeting").await.unwrap().unwrap().value, "hello");
    until("the nodes find each other", async || edge.health().ready).await;
    edge.stop().await;
    founder.stop().await;
}

/// The founder is replaced, so that the stored founders and the seed are both gone at the restart.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn core_finds_the_cluster_through_an_edge_and_takes_over_its_data() {
    let dir = tempfile::tempdir().unwrap();
    let [founder, new, seed, late] = configs(dir.path());
    let new = with_only_seed(new, &seed);
    let late = with_only_seed(late, &seed);
    let founder = start(&founder).await;
    let seed = start(&seed).await;
    founder.handle().kv().put("greeting", "hello").await.unwrap();
    founder.handle().catalog().create("orders", 1, 1).await.unwrap();
    let core = start(&new).await;
    until("the nodes find each other", async || founder.handle().layout().cores_up().len() == 2).await;
    founder.handle().layout().replace(NodeId(1), NodeId(2)).await.unwrap();
    until("the nodes find each other", async || core.handle().layout().layout().removed.contains(&NodeId(1))).await;
    founder.stop().await;
    let edge = start(&late).await;
    until("the nodes find each other", async || edge.health().ready).await;
    core.stop().await;
    seed.stop().await;

    let core = start(&new).await;
    until("the nodes find each other", async || core.health().ready).await;
    assert_eq!(edge.handle().kv().get("greeting").await.unwrap().unwrap().value, "hello");
    edge.handle().topics().publish("orders", Record::new("one")).await.unwrap();
    edge.handle().workflows().start("kept", "of nobody", "").await.unwrap();
    edge.stop().await;
    core.stop().await;
}

/// Fails if a founder that has lost its directory founded a second cluster from the answer of its seed.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn founder_needs_its_cores() {
    let dir = tempfile::tempdir().unwrap();
    let [founder, _, seed, _] = configs(dir.path());
    let founder = with_only_seed(founder, &seed);
    let seed = start(&seed).await;
    let started = tiebeam_node::start_with_config(founder, Vec::new()).await;
    assert!(matches!(started, Err(StartError::FounderWithoutCores)), "{started:?}");
    seed.stop().await;
}
