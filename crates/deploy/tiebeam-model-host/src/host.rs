use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_admin::Operations;
use tiebeam_dashboard::Pages;
use tiebeam_declared::{Kind, Providers};
use tiebeam_deployments::Allowed;
use tiebeam_kv::settings::Settings;
use tiebeam_metrics::Scrape;
use tiebeam_models::Models;
use tiebeam_subsystem::{Branch, Check, CheckError, Context, Subsystem, Tree, task};
use tiebeam_wire::{NodeId, Role};

use crate::catalog::Catalog;
use crate::control::NodeAttributes;
use crate::coordinator::Coordinator;
use crate::file_cache::FileCache;
use crate::hub::Hub;
use crate::life_cycle::LifeCycle;
use crate::section::ModelsSection;
use crate::server::{self, Server};
use crate::stored::{self, MODELS};
use crate::supervisor::Local;
use crate::worker::Workers;

/// How often a node reads the names of the models for its metrics.
const NAMES_INTERVAL: Duration = Duration::from_secs(10);

/// The subsystem of models. Every node serves their operations, cores coordinate them, and edges load them.
pub struct ModelHost {
    catalog: Catalog,
    server: Server,
    workers: Workers,
}

/// What a node needs to load models.
#[derive(Clone, Copy, Debug)]
pub struct Serving<'a> {
    /// The section `[models]` of the node's configuration.
    pub section: &'a ModelsSection,
    /// The node's data directory. Downloaded files go into `models` below it.
    pub dir: &'a Path,
    /// The patterns of the programs that it allows.
    pub allow_programs: &'a [String],
    /// Its zone; empty for none.
    pub zone: &'a str,
    /// The labels by which models select it.
    pub labels: &'a BTreeMap<String, String>,
}

impl ModelHost {
    /// Makes the subsystem of a node, which loads models if it is `serving`.
    #[must_use]
    pub fn new(context: &Context, models: Models, serving: Option<Serving<'_>>) -> Self {
        let local = serving.map(|Serving { section, dir, allow_programs, zone, labels }| {
            let hub = Hub::new(&section.hub, Settings::new(context.kv.clone(), &*context.name));
            let files = FileCache::new(hub, dir, context.resources.clone());
            let allowed = Allowed { programs: allow_programs.to_vec(), ..Allowed::default() };
            let attributes = NodeAttributes { zone: zone.to_owned(), labels: labels.clone() };
            Local::new(LifeCycle { context: context.clone(), section: section.clone(), allowed, attributes, files })
        });

        let server = Server { coordinator: Coordinator::new(context.cluster.clone(), context.kv.clone()), local };
        server.clone().serve_on(&context.cluster);
        let workers = Workers::new(models.clone(), context.store(&MODELS), context.kv.clone());
        Self { catalog: Catalog { context: context.clone(), models }, server, workers }
    }

    fn is_core(&self) -> bool {
        self.catalog.context.cluster.role() == Role::Core
    }
}

impl fmt::Debug for ModelHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ModelHost").finish_non_exhaustive()
    }
}

impl Subsystem for ModelHost {
    fn supervise(&mut self, tree: &Tree) {
        let branch = tree.branch(Branch::Models);
        if let Some(local) = &self.server.local {
            branch.child(local.child());
        }

        if self.is_core() {
            let coordinator = self.server.coordinator.clone();
            let workers = self.workers.clone();
            branch.child(task("coordinator", move || coordinator.clone().maintain()));
            branch.child(task("jobs", move || workers.clone().run()));
        }

        let catalog = self.catalog.clone();
        let local = self.server.local.clone();
        branch.child(task("counters", move || declare_metrics(catalog.clone(), local.clone())));
    }

    fn checks(&self) -> Vec<Check> {
        vec![crate::problems::check(self.catalog.context.clone())]
    }

    fn stop_obstacles(&self, node: NodeId) -> BoxFuture<'_, Result<Vec<String>, CheckError>> {
        Box::pin(crate::problems::stop_obstacles(&self.catalog.context, node))
    }

    fn measure(&self, scrape: &mut Scrape) {
        self.catalog.models.measure(scrape);
        if self.is_core() {
            self.workers.measure(scrape);
        }
        if let Some(local) = &self.server.local {
            let report = server::report(local);
            scrape.gauge(
                "tiebeam_model_budget_bytes",
                "Memory that models may reserve on this node.",
                report.budget_bytes,
            );
            scrape.gauge(
                "tiebeam_model_reserved_bytes",
                "Memory that models have reserved on this node.",
                report.reserved_bytes,
            );
            local.replicas.measure(scrape);
        }
    }

    fn declared_kinds(&self) -> Vec<&'static Kind> {
        vec![&MODELS]
    }

    fn providers(&self) -> Providers {
        vec![Arc::new(crate::provider::ModelProvider(self.catalog.clone()))]
    }

    fn operations(&self) -> Operations {
        crate::operations::operations(&self.catalog).merge(crate::openai::operations(&self.catalog))
    }

    fn pages(&self) -> Pages {
        crate::page::pages(&self.catalog.store())
    }
}

/// Lets the counters of each model begin at 0, because Prometheus sees a failure only as an increase. Never returns.
async fn declare_metrics(catalog: Catalog, local: Option<Local>) {
    let store = catalog.store();
    loop {
        tiebeam_world::tick(NAMES_INTERVAL).await;
        let Ok(declarations) = stored::list(&store).await else { continue };
        let names: BTreeSet<_> = declarations.into_iter().map(|declaration| declaration.spec.name).collect();
        if let Some(local) = &local {
            local.replicas.declare_metrics(&names);
        }
        catalog.models.declare_metrics(names);
    }
}
