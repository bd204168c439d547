//! Starts nodes on the test's runtime.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;

use tempfile::TempDir;
use tiebeam_node::local::{self, LocalNode, Ports};
use tiebeam_node::wire::Role;
use tiebeam_node::{Config, Node};

use crate::site::Site;

/// Prepares a local cluster in `dir`, cores first, without starting it. Each configuration ends with `sections`.
pub fn lay_out(dir: &Path, cores: usize, edges: usize, sections: &str) -> Vec<LocalNode> {
    local::lay_out(dir, cores, edges, Ports::Free, |_| sections.to_owned()).unwrap()
}

/// Prepares `N` nodes as [`lay_out`] does. The first core founds the cluster alone, and the others are spares.
pub fn configs_with_one_founder<const N: usize>(dir: &Path, cores: usize, edges: usize) -> [Config; N] {
    let mut configs = Vec::new();
    for node in lay_out(dir, cores, edges, "") {
        let mut config = load_config(&node.config);
        config.cluster.cores.retain(|id, _| id == "1");
        configs.push(config);
    }
    configs.try_into().unwrap()
}

/// Reads a configuration without the environment, for a node that stops without draining.
pub fn load_config(file: &Path) -> Config {
    let mut config = Config::load(file, []).unwrap();
    config.node.drain_ms = 0;
    config
}

/// Starts a node without applications from a file, which [`load_config`] reads.
pub async fn start_node(file: &Path) -> Node {
    tiebeam_node::start_with_config(load_config(file), Vec::new()).await.unwrap()
}

/// Starts a node without applications.
pub async fn start_config(config: &Config) -> Node {
    tiebeam_node::start_with_config(config.clone(), Vec::new()).await.unwrap()
}

/// Starts a cluster of one core, named `one`, whose configuration ends with `sections`. The returned directory has the
/// configuration in `node.toml`, and the data in `data`.
pub async fn start_single(site: Site, sections: &str) -> (Node, TempDir) {
    let mut file = site.named_node(1, "one", Role::Core);
    file.dir = site.path("data");
    file.http = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let text = file.text().replace("[node]\n", "[node]\ndrain_ms = 0\n");
    let config = site.write(&(text + sections));
    let node = start_node(&config).await;
    (node, site.dir)
}

/// Starts the node of [`start_single`] again after it has stopped.
pub async fn restart_single(dir: &Path) -> Node {
    start_node(&dir.join("node.toml")).await
}
