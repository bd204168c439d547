//! Serves the routes by which HTTP clients call deployments.

use tiebeam_admin::Operations;
use tiebeam_gateway::{Gateway, measure_traffic};
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::{Subsystem, Tree};

/// The subsystem of the routes below `/services/`. Calls run in the tasks of their callers, so it has no children.
pub(crate) struct GatewayRoutes(pub(crate) Gateway);

impl Subsystem for GatewayRoutes {
    fn runs_confined(&self) -> bool {
        true
    }

    fn supervise(&mut self, _: &Tree) {}

    fn measure(&self, scrape: &mut Scrape) {
        measure_traffic(&self.0, scrape);
    }

    fn operations(&self) -> Operations {
        tiebeam_gateway::operations(&self.0).merge(tiebeam_gateway::listener::operations(&self.0))
    }
}
