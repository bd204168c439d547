use std::fmt;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::{BoxFuture, join3};
use tiebeam_admin::Operations;
use tiebeam_api::NodeStatus;
use tiebeam_api::deployment::{DeploymentState, DeploymentView};
use tiebeam_dashboard::Pages;
use tiebeam_declared::{Kind, Providers};
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::backup::BackupSource;
use tiebeam_subsystem::{Branch, Check, CheckError, Context, Replicas, Subsystem, Tree, task};
use tiebeam_topics::Topics;
use tiebeam_wire::{NodeId, Role};

use crate::backup::DeploymentBackup;
use crate::client::Client;
use crate::inbox::Inbox;
use crate::store::DEPLOYMENTS;
use crate::{files, lag, leader};

/// The subsystem of deployments. Every node serves their operations, and the leader of `meta` places their instances.
pub struct Orchestrator {
    client: Client,
    /// `None` on an edge.
    replicas: Option<Replicas>,
    topics: Topics,
    inbox: Inbox,
}

impl Orchestrator {
    /// Makes the subsystem. A core passes its `replicas`.
    #[must_use]
    pub fn new(context: &Context, replicas: Option<Replicas>, topics: Topics) -> Self {
        let inbox = Inbox::default();
        inbox.serve_on(&context.cluster);
        Self { client: Client::new(context), replicas, topics, inbox }
    }

    /// Returns false for a core without registered instances, which can so be judged while the keys are offline.
    fn may_run_instances(&self, node: NodeId) -> bool {
        let cluster = &self.client.context.cluster;
        let services = cluster.services();
        let runs_there = |name: &String| services.list(name).iter().any(|instance| instance.node == node);
        let is_edge = cluster.members().iter().any(|member| member.node == node && member.role == Role::Edge);
        is_edge || services.names().iter().any(runs_there)
    }
}

impl fmt::Debug for Orchestrator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Orchestrator").finish_non_exhaustive()
    }
}

impl Subsystem for Orchestrator {
    fn supervise(&mut self, tree: &Tree) {
        let Some(replicas) = self.replicas.clone() else { return };
        crate::confined::serve(&self.client.context, &self.topics, tree);

        let context = self.client.context.clone();
        let topics = self.topics.clone();
        let inbox = self.inbox.clone();
        let run = move || {
            let rounds = leader::run(context.clone(), replicas.clone(), inbox.clone());
            let collection = files::collect(context.clone(), replicas.clone(), topics.clone());
            join3(rounds, lag::run(topics.clone(), inbox.clone()), collection).map(drop)
        };
        tree.branch(Branch::Orchestration).child(task("deployments", run));
    }

    fn stop_obstacles(&self, node: NodeId) -> BoxFuture<'_, Result<Vec<String>, CheckError>> {
        Box::pin(async move {
            if !self.may_run_instances(node) || self.client.context.store(&DEPLOYMENTS).list_untyped().await?.is_empty()
            {
                return Ok(Vec::new());
            }
            let hosts = self.client.hosts().await.map_err(|problem| problem.to_string())?;
            Ok(hosts.into_iter().filter(|host| host.node == node.0).flat_map(|host| host.stop_obstacles).collect())
        })
    }

    fn checks(&self) -> Vec<Check> {
        vec![crate::problems::check(self.client.context.cluster.clone(), self.inbox.clone())]
    }

    fn measure(&self, scrape: &mut Scrape) {
        let summary = self.inbox.summary();
        let is_active = u32::from(summary.is_some());
        scrape.gauge("tiebeam_orchestrator_active", "1 on the core that runs the orchestrator.", is_active);
        let deployments = summary.unwrap_or_default().deployments;
        let mut gauges = |name, help, value: fn(&DeploymentView, u32) -> u32| {
            let rows = deployments.iter().map(|(view, unplaced)| ([&view.name], value(view, *unplaced)));
            scrape.gauges(name, help, ["deployment"], rows);
        };
        gauges("tiebeam_orchestrator_desired_instances", "Desired instances.", |view, _| view.desired);
        gauges("tiebeam_orchestrator_healthy_instances", "Healthy instances.", |view, _| view.healthy);
        gauges("tiebeam_orchestrator_unplaced_instances", "Instances that no node can run.", |_, unplaced| unplaced);
        gauges(
            "tiebeam_orchestrator_degraded",
            "1 if an instance is unplaced, unhealthy or failed, or if the lag can't be read.",
            |view, _| u32::from(view.state == DeploymentState::Degraded),
        );
    }

    fn describe(&self, status: &mut NodeStatus) {
        let views = self.inbox.summary().unwrap_or_default().deployments.into_iter().map(|(view, _)| view);
        // The status is public, so it leaves out the reasons, which may quote commands and their output.
        let describe = |DeploymentView { name, healthy, desired, .. }| {
            format!("deployment {name} is degraded: {healthy} of {desired} instances are healthy")
        };
        status.degraded_deployments =
            views.filter(|view| view.state == DeploymentState::Degraded).map(describe).collect();
    }

    fn declared_kinds(&self) -> Vec<&'static Kind> {
        vec![&DEPLOYMENTS]
    }

    fn providers(&self) -> Providers {
        vec![Arc::new(crate::provider::DeploymentProvider { client: self.client.clone(), topics: self.topics.clone() })]
    }

    fn operations(&self) -> Operations {
        crate::operations::operations(&self.client, &self.topics)
    }

    fn pages(&self) -> Pages {
        crate::pages::pages(&self.client)
    }

    fn backup(&self) -> Option<Arc<dyn BackupSource>> {
        Some(Arc::new(DeploymentBackup::new(&self.client.context, &self.topics)))
    }
}
