use std::fmt;
use std::sync::Arc;

use tiebeam_admin::Operations;
use tiebeam_bridge::Connector;
use tiebeam_dashboard::Pages;
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::{Branch, Context, Subsystem, Tree};
use tiebeam_topics::Topics;

use crate::activity::Activities;
use crate::bridges::Bridges;
use crate::connectors::Connectors;
use crate::peers::Responder;
use crate::runner::Runner;
use crate::supervisor::BridgeSupervisor;

/// The subsystem of bridges. Every node serves their operations, and those with connectors run them.
pub struct BridgeHost(Runner);

impl BridgeHost {
    /// Makes the subsystem of a node in the cluster `cluster_name`. A later connector replaces an earlier one of its kind.
    #[must_use]
    pub fn new(context: &Context, topics: Topics, cluster_name: &str, connectors: Vec<Arc<dyn Connector>>) -> Self {
        let (connectors, activities) = (Connectors::new(connectors), Activities::default());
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

    fn measure(&self, scrape: &mut Scrape) {
        self.0.local.activities.measure(scrape);
    }

    fn operations(&self) -> Operations {
        crate::operations::operations(&Bridges(self.0.clone()))
    }

    fn pages(&self) -> Pages {
        crate::page::pages(self.0.clone())
    }
}
