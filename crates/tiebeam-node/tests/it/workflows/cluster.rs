//! Nodes with a runtime each, so that a test can kill them.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;
use tiebeam_node::actor::Agent;
use tiebeam_node::local::{self, Ports};
use tiebeam_node::workflow::{Counts, NewInstance, Workflows};
use tiebeam_node::{Application, Config, Handle, Node, WorkflowApp, world};
use tokio::runtime::{Builder, Runtime};

/// Long enough for any machine.
const TIMEOUT: Duration = Duration::from_secs(180);

pub(super) struct Cluster {
    nodes: BTreeMap<String, (Node, Process)>,
    dir: TempDir,
}

/// Dropping it ends all tasks of a node at once, without a word to the others.
struct Process(Option<Runtime>);

impl Drop for Process {
    fn drop(&mut self) {
        self.0.take().unwrap().shutdown_background();
    }
}

impl Cluster {
    /// Starts `cores` without workflow code, and prepares `edges`.
    pub(super) async fn start(cores: usize, edges: usize) -> Self {
        let mut cluster = Self { nodes: BTreeMap::new(), dir: tempfile::tempdir().unwrap() };
        local::lay_out(cluster.dir.path(), cores, edges, Ports::Free, |_| String::new()).unwrap();
        for core in 1..=cores {
            cluster.start_node(&format!("core-{core}"), Vec::new()).await;
        }
        cluster
    }

    pub(super) async fn start_node(&mut self, name: &str, apps: Vec<WorkflowApp>) {
        self.start_program(name, apps.into_iter().map(|app| Arc::new(app) as Arc<dyn Application>).collect()).await;
    }

    pub(super) async fn start_program(&mut self, name: &str, apps: Vec<Arc<dyn Application>>) {
        let mut config = Config::load(&self.dir.path().join(format!("{name}.toml")), []).unwrap();
        config.node.drain_ms = 0;
        config.apps = apps.iter().map(|app| (app.name().to_owned(), toml::Table::new())).collect();
        let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let (started, process) = (runtime.spawn(Node::start(config, apps)), Process(Some(runtime)));
        self.nodes.insert(name.to_owned(), (started.await.unwrap().unwrap(), process));
    }

    /// Stops a node as SIGTERM does.
    pub(super) async fn stop_node(&mut self, name: &str) {
        let (node, process) = self.nodes.remove(name).unwrap();
        process.0.as_ref().unwrap().spawn(node.stop()).await.unwrap();
    }

    pub(super) fn kill(&mut self, name: &str) {
        let (node, process) = self.nodes.remove(name).unwrap();
        drop(process);
        drop(node);
    }

    /// Returns the first core, which no test ends.
    pub(super) fn handle(&self) -> &Handle {
        self.nodes["core-1"].0.handle()
    }

    pub(super) fn http(&self, name: &str) -> SocketAddr {
        self.nodes[name].0.http()
    }

    pub(super) fn workflows(&self) -> &Workflows {
        self.handle().workflows()
    }

    /// Starts the instances `NAME-0` and so on of the code `name`.
    pub(super) async fn start_instances(&self, name: &str, count: usize) {
        let new = |n| NewInstance { id: format!("{name}-{n}"), definition: name.to_owned(), input: "".into() };
        let start = async || self.workflows().start_many((0..count).map(new).collect()).await;
        until("all are started", async || start().await.iter().all(Result::is_ok)).await;
    }

    /// Waits until the first core knows of `count` nodes with the workflow `name`.
    pub(super) async fn until_offered(&self, name: &str, count: usize) {
        let hosts = self.handle().cluster().groups().scope("tiebeam.workflows").group::<Agent<()>>(name);
        until("the nodes offer the workflow", async || hosts.members().len() == count).await;
    }

    /// Sets a setting, and waits until all nodes have it.
    pub(super) async fn set(&self, path: &str, value: serde_json::Value) {
        until("it is stored", async || {
            self.handle().settings().set(None, path, Some(value.clone()), "test").await.is_ok()
        })
        .await;
        let has_it = |(node, _): &(Node, _)| node.handle().live_settings().get(path).unwrap() == Some(value.clone());
        until("all nodes have it", async || self.nodes.values().all(has_it)).await;
    }

    /// Returns the sum of one series of metrics over all nodes.
    pub(super) fn metric(&self, series: &str) -> usize {
        let of = |(node, _): &(Node, _)| {
            let text = crate::metrics::get(node.http());
            text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse::<usize>().ok())
        };
        self.nodes.values().filter_map(of).sum()
    }

    /// Waits until no instance runs or waits.
    pub(super) async fn finished(&self) -> Counts {
        until("all have ended", async || self.workflows().counts().await.is_ok_and(|counts| counts.running == 0)).await;
        self.workflows().counts().await.unwrap()
    }
}

pub(super) async fn until(what: &str, mut is_done: impl AsyncFnMut() -> bool) {
    let done = async {
        while !is_done().await {
            world::sleep(Duration::from_millis(20)).await;
        }
    };
    world::timeout(TIMEOUT, done).await.unwrap_or_else(|_| panic!("timed out waiting until {what}"));
}
