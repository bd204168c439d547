//! The subsystem of durable actors.
//!
//! Every node serves their admin operations and pages, and offers the code that it has. A core also runs the engine of
//! each partition that it leads. The partitions, and so the backups, are those of workflows. The pages need the feature
//! `dashboard`.

mod events;
mod health;
mod ingress;
mod openapi;
mod operations;
#[cfg(feature = "dashboard")]
mod pages;
mod presence;
mod problem;
pub mod token;

use std::fmt;
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_actor::Strategy;
use tiebeam_admin::Operations;
use tiebeam_durable::{Codes, DurableActors, Engines, HOSTS_SCOPE, OpenProducer, code_host, delete_unused_streams};
use tiebeam_layout::workflow_group;
use tiebeam_metrics::Scrape;
use tiebeam_rights::Rights;
use tiebeam_subsystem::{Branch, Check, CheckError, Context, Replicas, Subsystem, Subtree, Tree, task, try_task};
use tiebeam_wire::NodeId;
use tiebeam_workflow::{CodeHosts, Workflows};

pub use self::ingress::ActorIngress;

/// The time between two looks for the streams of workflow instances that are gone.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// The subsystem of durable actors.
pub struct DurableHost {
    context: Context,
    client: DurableActors,
    workflows: Workflows,
    rights: Rights,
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
        rights: Rights,
    ) -> Self {
        let (client, workflows, _) = &clients;
        let client = client.clone();
        let workflows = workflows.clone();
        let resources = context.resources.clone();
        let node = context.cluster.node().0;
        let overload =
            move || resources.admit().err().map(|error| format!("node {node} is overloaded: {}", error.alarm));
        let core = replicas
            .map(|replicas| (replicas, Engines::new(context.cluster.clone(), codes.clone(), clients, overload)));
        let code_hosts = CodeHosts::new(context.cluster.clone(), HOSTS_SCOPE);
        Self { context: context.clone(), client, workflows, rights, codes, code_hosts, core }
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
        for partition in 0..self.workflows.partition_count() {
            let core = core.clone();
            all.child(task(&partition.to_string(), move || {
                let (replicas, engines) = core.clone();
                async move {
                    let group = workflow_group(partition);
                    replicas.while_open(group, |group| engines.run(partition, group)).await
                }
            }));
        }
        let context = self.context.clone();
        let client = self.client.clone();
        let workflows = self.workflows.clone();
        all.child(task("streams", move || sweep_streams(context.clone(), client.clone(), workflows.clone())));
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
        let followers = tiebeam_durable::follower_count(&self.client) as u64;
        scrape.gauge("tiebeam_durable_followers", "Followers of durable actors and workflows on this node.", followers);
        if let Some((_, engines)) = &self.core {
            engines.measure(scrape);
        }
    }

    fn operations(&self) -> Operations {
        let cluster = self.context.cluster.clone();
        operations::operations(&self.client, &self.workflows, &self.rights, &self.context.cluster).with_openapi(
            move |description| {
                let methods = tiebeam_durable::http_methods(&cluster);
                Box::pin(async move { openapi::add_methods(description, &methods.await) })
            },
        )
    }

    #[cfg(feature = "dashboard")]
    fn pages(&self) -> tiebeam_dashboard::Pages {
        pages::pages(&self.client)
    }
}

/// Deletes the streams of removed workflow instances whenever this core is the lowest voter that is up. Never returns.
async fn sweep_streams(context: Context, actors: DurableActors, workflows: Workflows) {
    let cluster = &context.cluster;
    loop {
        tiebeam_world::sleep(SWEEP_INTERVAL).await;
        if cluster.voters_reached().reached.first() == Some(&cluster.node()) {
            let deleted = delete_unused_streams(&actors, &workflows).await;
            tracing::debug!(?deleted, "looked for the streams of workflow instances that are gone");
        }
    }
}

impl fmt::Debug for DurableHost {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DurableHost").field("codes", &self.codes).finish_non_exhaustive()
    }
}
