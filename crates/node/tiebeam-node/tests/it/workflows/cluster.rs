//! What the tests of workflows ask of their cluster.

use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use tiebeam_node::actor::Agent;
use tiebeam_node::workflow::{Counts, NewInstance, Workflows};
use tiebeam_node::{Application, Node, WorkflowApp};
use tiebeam_testkit::{TestCluster, scrape_metrics, until};

/// A [`TestCluster`] whose first core answers the questions about workflows.
pub(super) struct WorkflowCluster(TestCluster);

impl Deref for WorkflowCluster {
    type Target = TestCluster;

    fn deref(&self) -> &TestCluster {
        &self.0
    }
}

impl DerefMut for WorkflowCluster {
    fn deref_mut(&mut self) -> &mut TestCluster {
        &mut self.0
    }
}

impl WorkflowCluster {
    /// Starts `cores` without workflow code, and prepares `edges`.
    pub(super) async fn start(cores: usize, edges: usize) -> Self {
        let mut cluster = Self(TestCluster::new(cores, edges));
        for core in 1..=cores {
            cluster.start_node(&format!("core-{core}"), Vec::new()).await;
        }
        cluster
    }

    /// Starts a node that has the code of these workflows.
    pub(super) async fn start_with_code(&mut self, name: &str, apps: Vec<WorkflowApp>) {
        self.start_node(name, apps.into_iter().map(|app| Arc::new(app) as Arc<dyn Application>).collect()).await;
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
        let has_it = |node: &Node| node.handle().live_settings().get(path).unwrap() == Some(value.clone());
        until("all nodes have it", async || self.running().all(has_it)).await;
    }

    /// Returns the sum of one series of metrics over all nodes.
    pub(super) fn metric(&self, series: &str) -> usize {
        let of = |node: &Node| {
            let text = scrape_metrics(node.http());
            text.lines().find_map(|line| line.strip_prefix(series)?.trim().parse::<usize>().ok())
        };
        self.running().filter_map(of).sum()
    }

    /// Waits until no instance runs or waits.
    pub(super) async fn finished(&self) -> Counts {
        until("all have ended", async || self.workflows().counts().await.is_ok_and(|counts| counts.running == 0)).await;
        self.workflows().counts().await.unwrap()
    }
}
