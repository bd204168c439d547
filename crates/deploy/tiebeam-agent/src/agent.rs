use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tiebeam_actor::Strategy;
use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_cluster::Service;
use tiebeam_deployments::{InstanceReport, InstanceState};
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::{Branch, Check, Context, Subsystem, Subtree, Tree, task};
use tiebeam_world::{lock, timeout};

use crate::host::{Clients, Host, NodeDescription};
use crate::hosted::NodeTemplate;
use crate::instances::Instances;
use crate::section::ServicesSection;
use crate::{assignments, outdated_secrets, recovery, reports, successors};

/// An instance has ended three times in a row, each within a minute of its start.
const CRASH_LOOP: ProblemType = ProblemType::critical("crash_loop", "deployment", Area::Services);
/// An instance runs with the former value of a secret that was changed or removed.
const SECRET_OUTDATED: ProblemType = ProblemType::warning("secret_outdated", "deployment", Area::Services);

/// How long a stopping node waits for its disk to take the last output.
const SAVE_TIMEOUT: Duration = Duration::from_secs(5);

/// The subsystem that runs this node's instances. Cheap to clone.
#[derive(Clone)]
pub struct Agent(Arc<Instances>);

impl Agent {
    /// Makes the agent of a node. It does nothing until the node's tree starts.
    #[must_use]
    pub fn new(section: &ServicesSection, node: NodeDescription, context: &Context, clients: Clients) -> Self {
        Self(Arc::new(Instances::new(Host::new(section.clone(), node, context.clone(), clients))))
    }

    /// Sets the URL of the node's HTTP API, which programs get as `TIEBEAM_NODE`.
    pub fn set_url(&self, url: &str) {
        self.0.host.url.get_or_init(|| url.replace("//0.0.0.0:", "//127.0.0.1:").replace("//[::]:", "//[::1]:"));
    }

    /// Sets the address at which that API listens, from which instances with rights get their `TIEBEAM_NODE`.
    pub fn set_api_address(&self, address: SocketAddr) {
        self.0.host.api_address.get_or_init(|| address);
    }

    /// Sets how the programs that are nodes get their identity and configuration.
    pub fn set_node_template(&self, template: NodeTemplate) {
        self.0.host.hosted.set_template(template);
    }

    /// Asks the orchestrator to move the instances, waits up to [`ServicesSection::handover_ms`] until each deployment
    /// is served elsewhere, and stops them gracefully. The node calls this before it leaves the registries.
    pub fn hand_over(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            self.0.drain().await;

            let served_elsewhere = successors::wait(&self.0);
            if timeout(Duration::from_millis(self.0.host.section.handover_ms), served_elsewhere).await.is_err() {
                tracing::warn!("stopping instances that no other node has taken over; see services.handover_ms");
            }

            self.0.stop_all().await;
            if let Ok(Err(error)) = timeout(SAVE_TIMEOUT, recovery::save_logs(&self.0.host)).await {
                tracing::warn!(%error, "can't save the last output of instances");
            }
        })
    }

    /// Returns a problem for each deployment with an instance that keeps crashing here.
    fn crash_loops(&self) -> Vec<ClusterProblem> {
        let mut problems = BTreeMap::new();
        for InstanceReport { assignment, crash_loop, .. } in self.0.reports() {
            let Some(reason) = crash_loop else { continue };
            let name = &assignment.deployment;
            let what = format!("deployment {name} keeps crashing on {}", self.0.host.context.name);
            let remedy =
                format!("tiebeam deploy logs {name} shows why; this ends within a minute of a start that lasts");
            problems.insert(name.clone(), CRASH_LOOP.of(name, what, remedy).because(reason));
        }
        problems.into_values().collect()
    }

    /// Returns a problem for each deployment with an instance here that has the former value of a secret.
    fn outdated_secrets(&self) -> Vec<ClusterProblem> {
        let mut problems = BTreeMap::new();
        for InstanceReport { assignment, details, .. } in self.0.reports() {
            if details.outdated_secrets.is_empty() {
                continue;
            }
            let name = &assignment.deployment;
            let variables = details.outdated_secrets.join(", ");
            let what = format!("deployment {name} still runs with the former value of {variables}");
            let remedy = format!("run tiebeam deploy restart {name}, or restore the secret");
            problems.insert(name.clone(), SECRET_OUTDATED.of(name, what, remedy));
        }
        problems.into_values().collect()
    }

    fn serve_logs(&self) {
        // The cluster keeps the handler, and the host keeps the cluster.
        let host = Arc::downgrade(&self.0.host);
        let answer = |host: &Weak<Host>, body: &[u8]| {
            let host = host.upgrade().ok_or("the node has stopped")?;
            let request = serde_json::from_slice(body).map_err(|error| error.to_string())?;
            let lines = lock(&host.logs).read(&request);
            serde_json::to_vec(&lines).map(Bytes::from).map_err(|error| error.to_string())
        };

        let handler = move |_, body: Bytes| std::future::ready(answer(&host, &body)).boxed();
        self.0.host.context.cluster.serve(Service::AGENT, Arc::new(handler));
    }
}

impl Subsystem for Agent {
    fn runs_confined(&self) -> bool {
        true
    }

    fn supervise(&mut self, tree: &Tree) {
        self.serve_logs();

        let agent = Subtree::new("agent", Strategy::OneForOne);
        let branch = tree.branch(Branch::Services).clone();
        branch.expect_children();

        let host = Arc::clone(&self.0.host);
        let instances = Arc::clone(&self.0);
        let reported = Arc::clone(&self.0);
        agent.child(task("assignments", move || assignments::follow(Arc::clone(&host))));
        agent.child(task("instances", move || Arc::clone(&instances).follow(branch.clone())));
        agent.child(task("reports", move || reports::send(Arc::clone(&reported))));

        let host = Arc::clone(&self.0.host);
        agent.child(task("logs", move || recovery::keep_saving_logs(Arc::clone(&host))));
        let host = Arc::clone(&self.0.host);
        agent.child(task("files", move || crate::files::remove_unused(Arc::clone(&host))));
        let instances = Arc::clone(&self.0);
        agent.child(task("secrets", move || outdated_secrets::follow(Arc::clone(&instances))));

        #[cfg(feature = "docker")]
        {
            let host = Arc::clone(&self.0.host);
            agent.child(task("orphans", move || crate::containers::remove_orphans(Arc::clone(&host))));
        }

        tree.branch(Branch::Orchestration).subtree(&agent);
    }

    fn checks(&self) -> Vec<Check> {
        let agent = self.clone();
        vec![Check::of_node("instances", &[CRASH_LOOP, SECRET_OUTDATED], move || {
            let mut problems = agent.crash_loops();
            problems.extend(agent.outdated_secrets());
            std::future::ready(Ok(problems))
        })]
    }

    fn measure(&self, scrape: &mut Scrape) {
        let mut counts = BTreeMap::<[String; 2], u64>::new();
        for InstanceReport { assignment, state, .. } in self.0.reports() {
            let state = match state {
                InstanceState::Starting => "starting",
                InstanceState::Healthy => "healthy",
                InstanceState::Unhealthy(_) => "unhealthy",
                InstanceState::Failed(_) => "failed",
                InstanceState::Stopping => "stopping",
                InstanceState::NotUpgraded(_) => "not-upgraded",
            };
            *counts.entry([assignment.deployment, state.to_owned()]).or_default() += 1;
        }

        let host = &self.0.host;
        let assigned = counts.keys().map(|[deployment, _]| deployment.clone()).collect();
        host.usage.measure(&assigned, scrape);

        let help = "Instances on this node: `starting`, `healthy`, `unhealthy`, `failed`, `not-upgraded`, `stopping`.";
        scrape.gauges("tiebeam_agent_instances", help, ["deployment", "state"], counts);

        let help = "Times that an instance on this node ended by itself or didn't start.";
        scrape.counter("tiebeam_agent_failures_total", help, host.failures.load(Ordering::Relaxed));
        let help = "Reports of this node that didn't reach the orchestrator.";
        scrape.counter("tiebeam_agent_failed_reports_total", help, host.failed_reports.load(Ordering::Relaxed));
        #[cfg(feature = "wasm")]
        host.modules.measure(scrape);
    }
}

impl fmt::Debug for Agent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Agent").field("node", &self.0.host.context.name).finish_non_exhaustive()
    }
}
