//! The children that every node has, whatever its subsystems are.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use tiebeam_actor::Strategy;
use tiebeam_admin::{Bound, Operations, Routes};
#[cfg(feature = "node")]
use tiebeam_dashboard::{Dashboard, Pages};
use tiebeam_net::{Tier, Validity};
use tiebeam_resources::Sampler;
use tiebeam_subsystem::{Branch, Subtree, Tree, task};
use tokio::sync::{Mutex, watch};

use crate::admin_backend::AdminBackend;
use crate::config::Config;
use crate::error::StartError;
use crate::handle::Handle;
use crate::https::Https;
use crate::probes::Probes;
use crate::tier::TIER;
use crate::{ballast, certificates, chaos, health_reporter, issuer, known_cores, memory_guard, tier_file};

const HEALTH: &str = "health";
const CHAOS: &str = "chaos";

/// Fills the branch `foundation`.
pub(crate) struct Foundation<'a> {
    pub(crate) config: &'a Config,
    pub(crate) handle: &'a Handle,
    pub(crate) backend: &'a Arc<AdminBackend>,
}

impl Foundation<'_> {
    /// Adds the children that follow the cluster, and that tell it about this node.
    pub(crate) fn supervise_cluster(&self, probes: Arc<Probes>) {
        let cluster = self.handle.cluster().clone();
        let backend = Arc::clone(self.backend);
        backend.serve_on(&cluster, None);

        let layout = self.handle.layout().clone();
        self.branch()
            .child(task("layout", move || layout.clone().follow()))
            .child(task("probes", move || Arc::clone(&probes).run()))
            .child(task(HEALTH, move || health_reporter::run(cluster.clone(), Arc::clone(&backend))));

        if let Some(faults) = self.backend.faults() {
            tracing::warn!("chaos mode is allowed on this node: tiebeam chaos start kills its actors and connections");
            let handle = self.handle.clone();
            let tree = Arc::clone(&self.backend.subsystems().tree);
            let run = move || chaos::run(handle.clone(), Arc::clone(&tree), Arc::clone(&faults));
            self.branch().child(task(CHAOS, run));
        }
    }

    /// Adds the children that keep the node's certificate and seeds up to date, and that let other nodes join.
    pub(crate) async fn supervise_certificates(
        &self,
        running: &watch::Sender<Config>,
        validity: Validity,
    ) -> Result<(), StartError> {
        let cluster = self.handle.cluster().clone();
        let watcher =
            Arc::new(Mutex::new(certificates::Watcher::new(running.subscribe(), cluster.clone(), validity).await));
        self.branch().child(task("certificates", move || {
            let watcher = Arc::clone(&watcher);
            async move { watcher.lock().await.run().await }
        }));

        if self.config.is_hosted() {
            let running = running.clone();
            let cluster = cluster.clone();
            let backend = Arc::clone(self.backend);
            let set_access = move |config: &Config| backend.set_access(config);
            let follow = move || crate::hosted::follow_host(running.clone(), cluster.clone(), set_access.clone());
            self.branch().child(task("host", follow));
        }

        if let Some(server) = issuer::open(self.config, running, &self.handle.context)? {
            self.branch().child(task("join-server", move || server.clone().run()));
        }

        let dir = self.config.node.dir.clone();
        self.branch().child(task("known-cores", move || known_cores::run(cluster.clone(), dir.clone())));
        Ok(())
    }

    /// Adds the child that samples the node's resources. A simulated node has none, and so never refuses work.
    pub(crate) fn supervise_resources(&self) {
        let monitor = self.handle.resources().clone();
        monitor.set_thresholds(self.config.resources);
        let sampler = Sampler::new(monitor.clone(), self.config.node.dir.clone());
        let branch = self.backend.subsystems().tree.branch(Branch::Orchestration);
        branch.child(task("resource-monitor", move || sampler.clone().run()));

        // A container sees its own group as the root.
        if memory_guard::is_needed(Path::new("/sys/fs/cgroup")) {
            let monitor = monitor.clone();
            branch.child(task("memory-guard", move || memory_guard::run(monitor.clone())));
        }

        self.handle.system().set_overload_check(move || monitor.admit().is_err());
    }

    /// Adds the child that keeps the ballast, on a core.
    pub(crate) fn supervise_ballast(&self) {
        if let Some(replicas) = &self.backend.subsystems().replicas {
            let dir = self.config.node.dir.clone();
            let disk = replicas.groups().disk();
            self.branch().child(task("ballast", move || ballast::maintain(dir.clone(), Arc::clone(&disk))));
        }
    }

    /// Adds the child that records a core's higher tier, or that its cluster can't get workflows any more.
    pub(crate) fn supervise_tier(&self) {
        if self.backend.subsystems().replicas.is_none() {
            return;
        }

        let dir = self.config.node.dir.clone();
        if tier_file::is_below(&dir, TIER) {
            let kv = self.handle.context.kv.clone();
            self.branch().child(task("feature", move || tier_file::raise(kv.clone(), dir.clone(), TIER)));
        } else if TIER == Tier::Cluster {
            let layout = self.handle.layout().clone();
            self.branch()
                .child(task("founders", move || tier_file::record_removed_founder(layout.clone(), dir.clone())));
        }
    }

    /// Adds the sampling of metrics, and the HTTP server with the operations and pages of all subsystems. Returns its
    /// address and its URL.
    pub(crate) fn supervise_admin(&self, http: Bound, https: Option<Https>) -> (SocketAddr, String) {
        let admin = Subtree::new("admin", Strategy::OneForOne);
        let (http, routes) = if self.handle.is_confined() {
            (http.forwarding_to(self.handle.cluster().clone()), Routes::default())
        } else {
            (http, self.supervise_dashboard(&admin))
        };
        let operations = self.backend.subsystems().iter().map(|subsystem| subsystem.operations());
        let http = http.operations(operations.fold(Operations::default(), Operations::merge));
        let server = http.into_server(self.backend.clone(), routes);

        self.backend.serve_on(self.handle.cluster(), Some(server.remote()));
        self.backend.set_http_drain(server.drain());
        let addresses = (server.address(), server.url());

        let telemetry = self.handle.telemetry().clone();
        let state = server.state().clone();
        self.branch().child(task("metrics", move || telemetry.sample(state.clone())));

        // The socket stays bound while the listener restarts, so clients only wait.
        admin.child(task("listener", move || server.run()));
        if let Some(https) = https {
            admin.child(task("certificate", move || https.run()));
        }

        self.branch().subtree(&admin);
        addresses
    }

    /// Adds the dashboard's child to `admin`, and returns its routes.
    #[cfg(feature = "node")]
    fn supervise_dashboard(&self, admin: &Subtree) -> Routes {
        let pages = self.backend.subsystems().iter().map(|subsystem| subsystem.pages());
        let dashboard = Dashboard::new(pages.fold(Pages::default(), Pages::merge));
        let routes = dashboard.routes();
        let source = Arc::clone(self.backend);
        admin.child(task("dashboard", move || dashboard.run_with_history(source.clone())));
        routes
    }

    /// Returns the route that says why pages and some operations are missing.
    #[cfg(not(feature = "node"))]
    fn supervise_dashboard(&self, _: &Subtree) -> Routes {
        let feature = TIER.feature();
        Routes::default().explain_missing(format!(
            "this node has only the feature `{feature}`, and the dashboard and other paths need the feature `node`"
        ))
    }

    /// Stops the children that would disturb a node that drains: one may be about to report it as ready, the other kills actors.
    pub(crate) async fn prepare_to_drain(tree: &Tree) {
        for id in [CHAOS, HEALTH] {
            tree.branch(Branch::Foundation).remove(id).await;
        }
    }

    fn branch(&self) -> &Subtree {
        self.backend.subsystems().tree.branch(Branch::Foundation)
    }
}
