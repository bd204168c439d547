//! Runs nodes on a runtime each, so that a test can kill them.

use std::collections::BTreeMap;
use std::sync::Arc;

use tempfile::TempDir;
use tiebeam_node::{Application, Node};
use tokio::runtime::{Builder, Handle, Runtime};

use crate::in_process::{lay_out, load_config};

/// A local cluster in the test's process, with nodes named `core-1`, `edge-1` and so on. Dropping it kills the nodes and
/// removes their data.
#[derive(Debug)]
pub struct TestCluster {
    nodes: BTreeMap<String, RunningNode>,
    dir: TempDir,
}

#[derive(Debug)]
struct RunningNode {
    // The runtime is dropped first, so that a killed node tells the others nothing.
    runtime: NodeRuntime,
    node: Node,
}

/// A runtime that asynchronous code may drop, which ends all of its tasks at once.
#[derive(Debug)]
struct NodeRuntime(Option<Runtime>);

impl TestCluster {
    /// Prepares `cores` and `edges` without starting them.
    pub fn new(cores: usize, edges: usize) -> Self {
        let dir = tempfile::tempdir().unwrap();
        lay_out(dir.path(), cores, edges, "");
        Self { nodes: BTreeMap::new(), dir }
    }

    /// Starts a node that runs all of `apps` on one worker thread. A node that ran before keeps its data.
    pub async fn start_node(&mut self, name: &str, apps: Vec<Arc<dyn Application>>) {
        let mut config = load_config(&self.dir.path().join(format!("{name}.toml")));
        config.apps = apps.iter().map(|app| (app.name().to_owned(), Default::default())).collect();
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let runtime = NodeRuntime(Some(runtime));
        let node = runtime.handle().spawn(tiebeam_node::start_with_config(config, apps)).await.unwrap().unwrap();
        self.nodes.insert(name.to_owned(), RunningNode { runtime, node });
    }

    /// Stops a node as SIGTERM does.
    pub async fn stop_node(&mut self, name: &str) {
        let RunningNode { runtime, node } = self.nodes.remove(name).unwrap();
        runtime.handle().spawn(node.stop()).await.unwrap();
    }

    /// Ends all tasks of a node at once.
    pub fn kill(&mut self, name: &str) {
        self.nodes.remove(name).unwrap();
    }

    /// Returns a running node.
    pub fn node(&self, name: &str) -> &Node {
        &self.nodes[name].node
    }

    /// Returns the handle of `core-1`, which must be running.
    pub fn handle(&self) -> &tiebeam_node::Handle {
        self.node("core-1").handle()
    }

    /// Returns the running nodes in order of name.
    pub fn running(&self) -> impl Iterator<Item = &Node> {
        self.nodes.values().map(|running| &running.node)
    }

    /// Returns the runtime of a running node.
    pub fn runtime(&self, name: &str) -> &Handle {
        self.nodes[name].runtime.handle()
    }
}

impl NodeRuntime {
    fn handle(&self) -> &Handle {
        self.0.as_ref().unwrap().handle()
    }
}

impl Drop for NodeRuntime {
    fn drop(&mut self) {
        self.0.take().unwrap().shutdown_background();
    }
}
