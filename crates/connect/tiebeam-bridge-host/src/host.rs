use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;
use tiebeam_admin::Operations;
use tiebeam_api::StopCheck;
use tiebeam_bridge::Connector;
use tiebeam_cluster::Readiness;
use tiebeam_dashboard::Pages;
use tiebeam_declared::{Kind, Providers};
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::{Branch, Check, CheckError, Context, Subsystem, Tree};
use tiebeam_topics::Topics;
use tiebeam_wire::NodeId;

use crate::activity::Activities;
use crate::bridges::Bridges;
use crate::connectors::Connectors;
use crate::peers::Responder;
use crate::placement;
use crate::runner::Runner;
use crate::stored::Runs;
use crate::supervisor::BridgeSupervisor;

/// The subsystem of bridges. Every node serves their operations, and those with connectors run them.
pub struct BridgeHost(Runner);

impl BridgeHost {
    /// Makes the subsystem of a node in the cluster `cluster_name`. A later connector replaces an earlier one of its kind.
    #[must_use]
    pub fn new(context: &Context, topics: Topics, cluster_name: &str, connectors: Vec<Arc<dyn Connector>>) -> Self {
        let connectors = Connectors::new(connectors);
        let activities = Activities::default();
        let local = Responder { connectors, activities, changed: Arc::default() };
        local.clone().serve_on(&context.cluster);
        Self(Runner { context: context.clone(), topics, cluster_name: cluster_name.to_owned(), local })
    }
}

impl fmt::Debug for BridgeHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BridgeHost").field("kinds", &self.0.local.connectors.kinds()).finish_non_exhaustive()
    }
}

impl Subsystem for BridgeHost {
    fn supervise(&mut self, tree: &Tree) {
        if !self.0.local.connectors.kinds().is_empty() {
            tree.branch(Branch::Messaging).child(BridgeSupervisor::child(self.0.clone()));
        }
    }

    fn checks(&self) -> Vec<Check> {
        vec![crate::check::bridges(self.0.clone())]
    }

    fn stop_obstacles(&self, node: NodeId) -> BoxFuture<'_, Result<Vec<String>, CheckError>> {
        Box::pin(async move {
            let Context { cluster, kv, .. } = &self.0.context;
            let members = cluster.members();
            // The only node of a cluster could never be restarted otherwise.
            if members.len() == 1 {
                return Ok(Vec::new());
            }

            let may_get_successor = members
                .iter()
                .any(|other| other.node != node && other.live && other.info.readiness != Readiness::Ready);
            let outlook = if may_get_successor { "; " } else { StopCheck::NEEDS_ACTION };

            let member = members.into_iter().find(|member| member.node == node && member.live);
            let Some(member) = member else { return Ok(Vec::new()) };
            let runs = Runs::read(kv).await?;
            if runs.marks.is_empty() {
                return Ok(Vec::new());
            }

            let candidates = placement::candidates(cluster, false).await;
            let obstacle = |bridge: &str| {
                let remedy = format!("start another one that has it, or run tiebeam bridge pause {bridge}");
                format!("no other ready node has the connector of bridge {bridge}{outlook}{remedy}")
            };
            Ok(placement::dependent_on(&member.name, &runs, &candidates).into_iter().map(obstacle).collect())
        })
    }

    fn measure(&self, scrape: &mut Scrape) {
        self.0.local.activities.measure(scrape);
    }

    fn declared_kinds(&self) -> Vec<&'static Kind> {
        vec![&crate::stored::BRIDGES]
    }

    fn providers(&self) -> Providers {
        vec![Arc::new(crate::provider::BridgeProvider(Bridges(self.0.clone())))]
    }

    fn operations(&self) -> Operations {
        crate::operations::operations(&Bridges(self.0.clone()))
    }

    fn pages(&self) -> Pages {
        crate::page::pages(&self.0.context.store(&crate::stored::BRIDGES))
    }
}
