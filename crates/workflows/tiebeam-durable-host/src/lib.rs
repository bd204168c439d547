//! The subsystem of durable actors.
//!
//! Every node serves their admin operations and pages, and offers the code that it has. A core also runs the engine of
//! each partition that it leads. The partitions, and so the backups, are those of workflows. The pages need the feature
//! `dashboard`.

mod health;
mod openapi;
mod operations;
#[cfg(feature = "dashboard")]
mod pages;

use std::fmt;

use futures::future::BoxFuture;
use tiebeam_actor::Strategy;
use tiebeam_admin::Operations;
use tiebeam_durable::{Codes, DurableActors, Engines, HOSTS_SCOPE, OpenProducer, code_host};
use tiebeam_layout::workflow_group;
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::{Branch, Check, CheckError, Context, Replicas, Subsystem, Subtree, Tree, task, try_task};
use tiebeam_wire::NodeId;
use tiebeam_workflow::limits::PARTITIONS;
use tiebeam_workflow::{CodeHosts, Workflows};

/// The subsystem of durable actors.
pub struct DurableHost {
    context: Context,
    client: DurableActors,
    codes: Codes,
    code_hosts: CodeHosts,
    /// `None` on an edge.
    core: Option<(Replicas, Engines)>,
}

impl DurableHost {
    /// Makes the subsystem of a node that has `codes`. A core passes its `replicas`.
    #[must_use]
    pub fn new(
        context: &Context,
        replicas: Option<Replicas>,
        codes: Codes,
        clients: (DurableActors, Workflows, OpenProducer),
    ) -> Self {
        let (client, ..) = &clients;
        let client = client.clone();
        let resources = context.resources.clone();
        let node = context.cluster.node().0;
        let overload =
            move || resources.admit().err().map(|error| format!("node {node} is overloaded: {}", error.alarm));
        let core = replicas
            .map(|replicas| (replicas, Engines::new(context.cluster.clone(), codes.clone(), clients, overload)));
        let code_hosts = CodeHosts::new(context.cluster.clone(), HOSTS_SCOPE);
        Self { context: context.clone(), client, codes, code_hosts, core }
    }
}

impl Subsystem for DurableHost {
    fn supervise(&mut self, tree: &Tree) {
        let branch = tree.branch(Branch::Workflows);
        if let Some(host) = code_host("durable-code", &self.context.cluster, &self.codes) {
            branch.child(host);
        }
        let hosts = self.code_hosts.clone();
        branch.child(try_task("durable-hosts", move || hosts.clone().follow()));
        let Some(core) = &self.core else { return };
        let all = Subtree::new("durable", Strategy::OneForOne);
        for partition in 0..PARTITIONS {
            let core = core.clone();
            all.child(task(&partition.to_string(), move || {
                let (replicas, engines) = core.clone();
                async move {
                    let group = workflow_group(partition);
                    replicas.while_open(group, |group| engines.run(partition, group)).await
                }
            }));
        }
        branch.subtree(&all);
    }

    fn checks(&self) -> Vec<Check> {
        let Some((_, engines)) = self.core.clone() else { return Vec::new() };
        let hosts = self.code_hosts.clone();
        let run = move || std::future::ready(Ok(health::check(&engines, &hosts)));
        vec![Check::of_node("durable actors", health::TYPES, run)]
    }

    fn stop_obstacles(&self, node: NodeId) -> BoxFuture<'_, Result<Vec<String>, CheckError>> {
        Box::pin(health::stop_obstacles(&self.client, &self.code_hosts, node))
    }

    fn measure(&self, scrape: &mut Scrape) {
        if let Some((_, engines)) = &self.core {
            engines.measure(scrape);
        }
    }

    fn operations(&self) -> Operations {
        let cluster = self.context.cluster.clone();
        operations::operations(&self.client).with_openapi(move |description| {
            let methods = tiebeam_durable::http_methods(&cluster);
            Box::pin(async move { openapi::add_methods(description, &methods.await) })
        })
    }

    #[cfg(feature = "dashboard")]
    fn pages(&self) -> tiebeam_dashboard::Pages {
        pages::pages(&self.client)
    }
}

impl fmt::Debug for DurableHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableHost").field("codes", &self.codes).finish_non_exhaustive()
    }
}
