//! Observes the run over the nodes' HTTP API.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, bail};
use serde::de::DeserializeOwned;
use tiebeam_api::ClusterView;
use tiebeam_api::deployment::DeploymentDetails;
use tiebeam_node::local::LocalCluster;

use super::expected::Expected;
use crate::app::{self, Report};

/// The longest time to wait for a node's answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Watch {
    agent: ureq::Agent,
    cores: Vec<SocketAddr>,
    reporter: Option<SocketAddr>,
}

impl Watch {
    pub(crate) fn new(cluster: &LocalCluster) -> Self {
        let config = ureq::Agent::config_builder().timeout_global(Some(ANSWER_TIMEOUT)).proxy(None).build();
        let cores = cluster.nodes().iter().filter(|n| n.name.starts_with("core")).map(|n| n.http).collect();
        let reporter = cluster.nodes().iter().find(|n| n.name == app::REPORTER_NODE).map(|n| n.http);
        Self { agent: config.into(), cores, reporter }
    }

    /// Returns the cluster as the first core that answers sees it.
    pub(crate) fn view(&self) -> Option<ClusterView> {
        self.cores.iter().find_map(|at| self.get(*at, "/api/cluster"))
    }

    /// Returns the report of the application; none while its node is down.
    pub(crate) fn report(&self) -> Option<Report> {
        self.get(self.reporter?, "/api/apps/flights")
    }

    /// Applies the deployment of the inventory. Returns whether it is stored, which it isn't while the cores start.
    pub(crate) fn deploy_inventory(&self) -> Result<bool> {
        let Some(core) = self.cores.first() else { return Ok(false) };
        let request = self.agent.post(format!("http://{core}/api/deployments")).content_type("application/json");
        match request.send(app::inventory_deployment().to_string()) {
            Err(ureq::Error::StatusCode(status @ (400 | 403 | 404))) => {
                bail!("node {core} refuses the deployment of the inventory with status {status}")
            }
            answer => Ok(answer.is_ok()),
        }
    }

    /// Returns the name of the edge on which the deployed inventory is healthy.
    pub(crate) fn inventory_node(&self) -> Option<String> {
        let path = format!("/api/deployments/{}", app::INVENTORY);
        let details: DeploymentDetails = self.cores.iter().find_map(|at| self.get(*at, &path))?;
        details.instances.into_iter().find(|instance| instance.state == "healthy").map(|instance| instance.node)
    }

    /// Returns whether every node is ready. The next interruption waits for that, since a single core of three has no
    /// quorum.
    pub(crate) fn all_ready(&self, cluster: &LocalCluster) -> bool {
        cluster.nodes().iter().all(|n| self.agent.get(format!("http://{}/api/health", n.http)).call().is_ok())
    }

    /// Returns the progress that the cluster reports now.
    pub(crate) fn progress(&self) -> Progress {
        let mut seen = BTreeMap::new();
        let Some(view) = self.view() else { return Progress { seen } };
        for p in view.partitions() {
            let consumed = p.consumers.iter().map(|c| c.offset).sum();
            seen.insert(Part::Published(p.topic.clone(), p.partition), p.end_offset);
            seen.insert(Part::Consumed(p.topic.clone(), p.partition), consumed);
        }
        for w in view.members.iter().filter_map(|m| m.status.as_ref()).flat_map(|s| &s.workflows) {
            seen.insert(Part::Ended(w.partition), w.counts.completed + w.counts.compensated);
        }
        Progress { seen }
    }

    fn get<T: DeserializeOwned>(&self, at: SocketAddr, path: &str) -> Option<T> {
        let mut response = self.agent.get(format!("http://{at}{path}")).call().ok()?;
        serde_json::from_slice(&response.body_mut().read_to_vec().ok()?).ok()
    }
}

/// A part of the work with a Raft group of its own, so it can stop independently of the others.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    /// Records of a topic's partition.
    Published(String, u32),
    /// Consumed records of a topic's partition.
    Consumed(String, u32),
    /// Ended workflows of a partition.
    Ended(u32),
}

/// The highest value of each part so far, since a part without a leader reports none.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    seen: BTreeMap<Part, u64>,
}

impl Progress {
    /// Adds the progress in `latest`. Returns the parts that advanced.
    pub(crate) fn merge(&mut self, latest: Self) -> Vec<Part> {
        let mut moved = Vec::new();
        for (part, value) in latest.seen {
            let held = self.seen.entry(part.clone()).or_default();
            if value > *held {
                *held = value;
                moved.push(part);
            }
        }
        moved
    }

    pub(crate) fn published(&self) -> u64 {
        self.sum(
            |part| matches!(part, Part::Published(topic, _) if topic == app::FLIGHTS_TOPIC || topic == app::DEAD_TOPIC),
        )
    }

    pub(crate) fn consumed(&self) -> u64 {
        self.sum(|part| matches!(part, Part::Consumed(topic, _) if topic == app::FLIGHTS_TOPIC))
    }

    pub(crate) fn ended(&self) -> u64 {
        self.sum(|part| matches!(part, Part::Ended(_)))
    }

    fn sum(&self, is_counted: impl Fn(&Part) -> bool) -> u64 {
        self.seen.iter().filter(|(part, _)| is_counted(part)).map(|(_, n)| n).sum()
    }

    /// Returns the share of the work that is done, from 0 to 1: publishing, consuming and workflows count a third each.
    pub(crate) fn fraction(&self, expected: &Expected) -> f64 {
        #[expect(clippy::cast_precision_loss, reason = "counts are far below 2^52")]
        let part = |done: u64, all: u64| if all == 0 { 1.0 } else { (done as f64 / all as f64).min(1.0) };
        let rows = expected.reference.rows + expected.reference.bad_rows();
        let parts = part(self.published(), rows) + part(self.consumed(), expected.reference.rows);
        (parts + part(self.ended(), expected.workflows)) / 3.0
    }
}
