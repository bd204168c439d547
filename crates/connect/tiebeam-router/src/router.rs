use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use futures::future::BoxFuture;
use tiebeam_admin::Operations;
use tiebeam_dashboard::Pages;
use tiebeam_declared::{Kind, Providers};
use tiebeam_durable::DurableActors;
use tiebeam_gateway::Gateway;
use tiebeam_http::{AllowedHosts, RestrictedClient};
use tiebeam_kv::settings::Settings;
use tiebeam_metrics::Scrape;
use tiebeam_models::Models;
use tiebeam_subsystem::{Branch, Check, Context, Subsystem, Tree, task};
use tiebeam_topics::Topics;
use tiebeam_wire::Role;
use tiebeam_workflow::Workflows;
use tokio::sync::watch;

use crate::activity::Activities;
use crate::routes::Routes;
use crate::runner::Runner;
use crate::targets::Targets;

/// The subsystem of routes. Every node serves their operations, and the cores share their work.
pub struct Router(Runner);

impl Router {
    /// Makes the subsystem. Webhooks may call only `hosts`. `workflow_code` has the workflows that this node can run.
    #[must_use]
    pub fn new(
        context: &Context,
        topics: Topics,
        (workflows, actors): (Workflows, DurableActors),
        workflow_code: BTreeSet<String>,
        (gateway, models): (Gateway, Models),
        hosts: AllowedHosts,
    ) -> Self {
        let http = RestrictedClient::new(hosts);
        let settings = Settings::new(context.kv.clone(), &*context.name);
        let activities = Activities::new(workflow_code);
        activities.serve_on(&context.cluster);
        let targets = Targets { topics, workflows, actors, gateway, models, http, settings };
        Self(Runner { context: context.clone(), targets, activities, stop: watch::Sender::new(false) })
    }
}

impl fmt::Debug for Router {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Router").finish_non_exhaustive()
    }
}

impl Subsystem for Router {
    fn supervise(&mut self, tree: &Tree) {
        if self.0.context.cluster.role() == Role::Core {
            let runner = self.0.clone();
            tree.branch(Branch::Messaging).child(task("routes", move || runner.clone().run()));
        }
    }

    /// The targets of routes stop before the routes' own branch of the tree, so the routes can't wait for its stop.
    fn finish_answers(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.0.drain())
    }

    fn checks(&self) -> Vec<Check> {
        vec![crate::check::routes(self.0.context.clone(), self.0.targets.topics.clone())]
    }

    fn measure(&self, scrape: &mut Scrape) {
        self.0.activities.measure(scrape);
    }

    fn declared_kinds(&self) -> Vec<&'static Kind> {
        vec![&crate::stored::ROUTES]
    }

    fn providers(&self) -> Providers {
        let routes = Routes { context: self.0.context.clone(), targets: self.0.targets.clone() };
        vec![Arc::new(crate::provider::RouteProvider(routes))]
    }

    fn operations(&self) -> Operations {
        crate::operations::operations(&Routes { context: self.0.context.clone(), targets: self.0.targets.clone() })
    }

    fn pages(&self) -> Pages {
        crate::page::pages(&self.0.context.store(&crate::stored::ROUTES))
    }
}
