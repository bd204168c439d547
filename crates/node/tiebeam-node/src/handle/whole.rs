//! What the feature `node` adds to a handle.

use tiebeam_gateway::Gateway;
use tiebeam_models::{Model, Models};
use tiebeam_scheduler::Schedules;
use tiebeam_subsystem::Context;

use super::Handle;
use super::durable::DurableClients;

/// The clients of schedules, deployments, models and graph databases.
#[derive(Clone, Debug)]
pub(crate) struct WholeClients {
    schedules: Schedules,
    gateway: Gateway,
    models: Models,
    #[cfg(feature = "graph")]
    pub(crate) graphs: tiebeam_graph::Graphs,
}

impl WholeClients {
    pub(super) fn new(context: &Context, durable: &DurableClients) -> Self {
        Self {
            schedules: Schedules::new(
                context,
                durable.workflows.clone(),
                tiebeam_orchestrator::command_runner(context),
            ),
            gateway: Gateway::new(context.cluster.clone(), context.system.clone(), tiebeam_orchestrator::wake(context)),
            models: Models::new(context.cluster.clone(), context.kv.clone(), durable.topics.topics().clone()),
            #[cfg(feature = "graph")]
            graphs: tiebeam_graph::Graphs::new(tiebeam_kv::settings::Settings::new(context.kv.clone(), &*context.name)),
        }
    }
}

// The module has the same condition, but the pages of `tiebeam` show only one that is written here.
#[cfg(feature = "node")]
impl Handle {
    /// Returns the graph database that the setting `tiebeam/secrets/graphs/NAME` defines. Its calls fail while there is
    /// no such setting.
    #[cfg(feature = "graph")]
    #[must_use]
    pub fn graph(&self, name: &str) -> tiebeam_graph::Graph {
        self.whole.graphs.get(name)
    }

    /// Returns the model `name`. Its calls fail while there is no such model.
    #[must_use]
    pub fn model(&self, name: &str) -> Model {
        self.whole.models.get(name)
    }

    /// Returns the cluster's models, and their jobs.
    #[must_use]
    pub const fn models(&self) -> &Models {
        &self.whole.models
    }

    /// Returns the cluster's schedules, which start workflows by cron expressions and at intervals.
    #[must_use]
    pub const fn schedules(&self) -> &Schedules {
        &self.whole.schedules
    }

    /// Returns the gateway, through which deployed services are called.
    #[must_use]
    pub const fn deployments(&self) -> &Gateway {
        &self.whole.gateway
    }
}
