//! A core and edges that may run `worker.py`, and containers in `engine.py`.

use std::path::{Path, PathBuf};
#[cfg(feature = "docker")]
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use tiebeam_cluster::Readiness;
use tiebeam_deployments::{LogLine, LogRequest};
use tiebeam_net::Service;
use tiebeam_node::Node;
use tiebeam_node::local::{self, Ports};
use tiebeam_testkit::{http_request_async, start_node, until};
use tiebeam_wire::{ClusterVersion, NodeId};

use crate::supervision::health;

pub(super) struct AgentCluster {
    pub(super) core: Option<Node>,
    pub(super) edges: Vec<Node>,
    dir: TempDir,
}

impl AgentCluster {
    pub(super) async fn start(edges: usize) -> Self {
        Self::start_with(edges, "", "").await
    }

    /// Adds sections to the core's configuration, and keys to `[services]` of the edges.
    pub(super) async fn start_with(edges: usize, core_sections: &str, edge_keys: &str) -> Self {
        let mut cluster = Self { core: None, edges: Vec::new(), dir: tempfile::tempdir().unwrap() };
        std::fs::write(cluster.script(), include_str!("worker.py")).unwrap();
        let dir = cluster.dir().display();
        let mut services = format!("[services]\nallow_programs = [\"PWD=work python3 {dir}/*\"]\n");
        if cfg!(feature = "docker") {
            services += &format!("allow_images = [\"shop/*\"]\ndocker_socket = \"{dir}/engine.sock\"\n");
        }
        services += edge_keys;
        let sections = |name: &str| if name == "core-1" { core_sections.to_owned() } else { services.clone() };
        let nodes = local::lay_out(cluster.dir(), 1, edges, Ports::Free, sections).unwrap();
        cluster.core = Some(cluster.start_node("core-1").await);
        for node in &nodes[1..] {
            cluster.edges.push(cluster.start_node(&node.name).await);
        }
        for node in cluster.edges.iter().chain(&cluster.core) {
            let has_deployments = || node.handle().cluster().version() >= ClusterVersion::V3;
            until("the node is ready", async || has_deployments() && health(node).await.ready).await;
        }
        // A stopping node waits only for successors that it knows to be ready, and nodes report that once a second.
        let knows_all = |node: &Node| count_ready_members(node) == nodes.len();
        until("all are known to be ready", async || cluster.edges.iter().chain(&cluster.core).all(knows_all)).await;
        cluster
    }

    pub(super) async fn start_node(&self, name: &str) -> Node {
        start_node(&self.dir().join(format!("{name}.toml"))).await
    }

    /// Starts the imitated engine, which ends with its input.
    #[cfg(feature = "docker")]
    pub(super) fn start_engine(&self) -> Child {
        let script = self.dir().join("engine.py");
        std::fs::write(&script, include_str!("engine.py")).unwrap();
        std::fs::create_dir(self.dir().join("containers")).unwrap();
        Command::new("python3").arg(script).stdin(Stdio::piped()).spawn().unwrap()
    }

    pub(super) async fn stop(self) {
        futures::future::join_all(self.edges.into_iter().map(Node::stop)).await;
        futures::future::join_all(self.core.into_iter().map(Node::stop)).await;
    }

    pub(super) fn core(&self) -> &Node {
        self.core.as_ref().unwrap()
    }

    pub(super) fn index_of(&self, edge: NodeId) -> usize {
        self.edges.iter().position(|node| node.handle().cluster().node() == edge).unwrap()
    }

    pub(super) fn dir(&self) -> &Path {
        self.dir.path()
    }

    pub(super) fn script(&self) -> PathBuf {
        self.dir().join("worker.py")
    }

    /// Returns the spec of the deployment `worker`, with other values for some keys.
    pub(super) fn spec(&self, changes: Value) -> Value {
        let program = json!({ "command": ["python3", self.script()], "protocol": "json-lines" });
        // With this check, a healthy instance has recorded its start.
        let health = json!({ "call": 0 });
        let update = json!({ "healthy_after": "0s" });
        let mut spec = json!({ "name": "worker", "program": program, "health": health, "update": update });
        let Value::Object(changes) = changes else { panic!("{changes} has no keys") };
        spec.as_object_mut().unwrap().extend(changes);
        spec
    }

    pub(super) async fn apply(&self, changes: Value) {
        let body = self.spec(changes).to_string();
        let headers = "Content-Type: application/json\r\n";
        let answer = http_request_async(self.core().http(), "POST /api/deployments", headers, &body).await;
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    }

    /// Returns the number of registered instances of `worker`.
    pub(super) fn healthy(&self) -> usize {
        self.core().handle().cluster().services().passing("worker").len()
    }

    /// Calls `worker` from the core, once it has an instance.
    pub(super) async fn call(&self) -> Value {
        until("an instance is healthy", async || self.healthy() > 0).await;
        self.core().handle().deployments().client("worker").call(&0).await.unwrap()
    }

    /// Returns what each process has recorded at its start.
    pub(super) fn starts(&self) -> Vec<Value> {
        let text = std::fs::read_to_string(self.dir().join("starts")).unwrap_or_default();
        text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
    }

    pub(super) async fn logs(&self, edge: &Node, deployment: &str) -> Vec<String> {
        let request = LogRequest { deployment: deployment.to_owned(), limit: 1000, ..LogRequest::default() };
        let cluster = edge.handle().cluster();
        let body = serde_json::to_vec(&request).unwrap().into();
        let answer = cluster.request(cluster.node(), Service::AGENT, body, Duration::from_secs(60)).await.unwrap();
        serde_json::from_slice::<Vec<LogLine>>(&answer).unwrap().into_iter().map(|line| line.text).collect()
    }

    pub(super) async fn has_logged(&self, edge: &Node, text: &str) -> bool {
        self.logs(edge, "worker").await.iter().any(|line| line.contains(text))
    }
}

fn count_ready_members(node: &Node) -> usize {
    let members = node.handle().cluster().members();
    members.iter().filter(|member| member.live && member.info.readiness == Readiness::Ready).count()
}

pub(super) fn is_running(pid: &Value) -> bool {
    Path::new(&format!("/proc/{pid}")).exists()
}
