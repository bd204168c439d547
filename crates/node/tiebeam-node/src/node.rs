//! A running node: what it owns, how it reloads its configuration, and how it stops. [`start`] builds it.

mod machine;
mod start;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use tiebeam_cluster::Cluster;
use tiebeam_log::Groups;
use tiebeam_subsystem::{Replicas, Tree};
#[cfg(feature = "durable")]
use tiebeam_topic_host::DirectoryGuard;
use tiebeam_wire::NodeId;
use tokio::sync::watch;

use self::machine::Serving;
pub use self::start::Simulated;
use crate::admin_backend::AdminBackend;
use crate::app::Application;
use crate::certificates;
use crate::config::{Config, ConfigError, ConfigLoader};
use crate::error::{ReloadError, StartError};
use crate::foundation::Foundation;
use crate::handle::Handle;
use crate::https::Renewal;
#[cfg(feature = "node")]
use crate::subsystems::Listeners;
use crate::subsystems::{LifeCycle, OtherCores, SettingsCopy};
use crate::temporary_dir::TemporaryDir;

/// A running member of a cluster. [`Node::builder`] starts one, and its [`Handle`] leads to all that it offers.
///
/// ```
/// # use tiebeam_node as tiebeam;
/// use tiebeam::Node;
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let node = Node::builder().in_memory().start().await?;
/// node.handle().kv().put("greeting", "hello").await?;
/// node.stop().await;
/// # Ok(())
/// # }
/// ```
///
/// End it with [`Node::stop`] or [`Node::serve`]. If it is only dropped, its supervision tree stops, but its replicas
/// and connections stay until the runtime ends.
pub struct Node {
    /// Boxed, since it would add kilobytes to each future that holds the node.
    handle: Box<Handle>,
    /// The copy that actors reach through their context. Their system holds it weakly.
    _handle_of_actors: Arc<Handle>,
    /// Owns the subsystems, and answers the admin API from them.
    pub(crate) backend: Arc<AdminBackend>,
    /// The configuration in use.
    config: watch::Sender<Config>,
    /// Reads the configuration again, if a builder has started the node.
    pub(crate) loader: Option<Box<ConfigLoader>>,
    tree: CloseOnDrop,
    settings: SettingsCopy,
    life_cycle: LifeCycle,
    #[cfg(feature = "durable")]
    _directories: Option<DirectoryGuard>,
    /// Holds the lock of the data directory, so it is dropped after all fields that use the directory.
    serving: Serving,
    /// Reserves the id of a node that has joined an embedded one. It is released after the data directory.
    pub(crate) edge_lock: Option<std::fs::File>,
    /// The data directory of an in-memory node. This is the last field, so that the directory is removed after
    /// everything else.
    pub(crate) temporary: Option<TemporaryDir>,
}

/// Ends the supervision tree when the node is dropped, or when its start fails.
struct CloseOnDrop(Arc<Tree>);

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("handle", &self.handle).finish_non_exhaustive()
    }
}

/// Starts a node with `config`, and with those of `apps` for which the configuration has a section. Programs use
/// [`Node::builder`] instead.
///
/// At its first start, a node without `cluster.cores` waits up to 30 s for a seed to answer. The only founder of a
/// cluster then listens up to 3 s for members that it may have had before it lost its data. A core with damaged data
/// waits up to 30 s for the other cores, and sets that data aside if they have all of it.
///
/// # Errors
/// Returns [`StartError`] with the cause. Nothing is left running then.
// Boxed, as `stop` is: otherwise each program with a node would compile all of it once more.
pub fn start_with_config(
    config: Config,
    apps: Vec<Arc<dyn Application>>,
) -> BoxFuture<'static, Result<Node, StartError>> {
    Box::pin(start::on_machine(config, apps, OtherCores::Possible))
}

impl Node {
    /// As [`start_with_config`], but founds a cluster without listening for other cores first.
    pub(crate) fn start_embedded(
        config: Config,
        apps: Vec<Arc<dyn Application>>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(start::on_machine(config, apps, OtherCores::None))
    }

    /// Starts a node without anything that needs real sockets or files: HTTP, Kafka's clients, and certificates.
    #[doc(hidden)]
    pub fn start_simulated(
        config: Config,
        apps: Vec<Arc<dyn Application>>,
        parts: Simulated,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            start::compose(
                &config,
                apps,
                parts,
                None,
                #[cfg(feature = "node")]
                Listeners::default(),
            )
            .await
        })
    }

    /// Returns the node's access to the cluster.
    #[must_use]
    pub const fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Returns the address on which the node serves HTTP.
    #[must_use]
    pub const fn http(&self) -> SocketAddr {
        self.serving.http_address
    }

    /// Returns the address on which the node serves Kafka's clients; `None` if it doesn't.
    #[must_use]
    #[cfg(feature = "node")]
    pub fn kafka(&self) -> Option<SocketAddr> {
        self.backend.subsystems().whole.kafka
    }

    /// Returns the node's health, for a simulation, which has no HTTP address to ask.
    #[doc(hidden)]
    #[must_use]
    pub fn health(&self) -> tiebeam_api::Health {
        tiebeam_admin::Source::health(&*self.backend)
    }

    /// Runs the checks of all nodes, and returns the cluster's problems, for a simulation.
    #[doc(hidden)]
    pub fn problems(&self) -> BoxFuture<'_, tiebeam_api::problems::ProblemList> {
        tiebeam_admin::Source::fresh_problems(&*self.backend)
    }

    /// Checks whether `node` can be stopped now, for a simulation.
    #[doc(hidden)]
    pub fn can_stop(&self, node: NodeId) -> BoxFuture<'_, tiebeam_api::StopCheck> {
        tiebeam_admin::Source::can_stop(&*self.backend, node)
    }

    /// Returns a client of the node's admin API, for a simulation.
    #[doc(hidden)]
    #[must_use]
    pub fn admin_client(&self) -> tiebeam_admin::in_process::Client {
        let operations = self.backend.subsystems().iter().map(|subsystem| subsystem.operations());
        let operations = operations.fold(tiebeam_admin::Operations::default(), tiebeam_admin::Operations::merge);
        tiebeam_admin::in_process::client(self.handle.name(), self.backend.clone(), operations)
    }

    /// Returns the method and the path of each operation and page, which a test compares with the manual.
    #[cfg(feature = "node")]
    #[doc(hidden)]
    #[must_use]
    pub fn declared_routes(&self) -> Vec<(String, String)> {
        let mut operations = tiebeam_admin::operations::own();
        let mut pages = tiebeam_dashboard::Pages::default();
        for subsystem in self.backend.subsystems().iter() {
            operations = operations.merge(subsystem.operations());
            pages = pages.merge(subsystem.pages());
        }

        let mut routes = Vec::new();
        for operation in operations.declarations() {
            routes.push((operation.method.to_string(), operation.path.to_owned()));
        }
        for (method, path, _) in tiebeam_dashboard::Dashboard::new(pages).routes().declared() {
            routes.push((method.to_string(), path.clone()));
        }
        routes
    }

    /// Returns the node's replicas, for a simulation; `None` on an edge.
    #[doc(hidden)]
    #[must_use]
    pub fn groups(&self) -> Option<&Groups> {
        self.backend.subsystems().replicas.as_ref().map(Replicas::groups)
    }

    /// Reads the configuration again, and applies its certificates, keys, authority, cookies, revocations and access
    /// rules, without closing connections. Everything else needs a restart; a warning is logged if it differs.
    ///
    /// # Errors
    /// Returns [`ReloadError`]. If the files of a certificate can't be used, the previous certificate stays in use, and
    /// all the rest is applied. After an invalid cookie or revocation, nothing has changed.
    pub fn reload_config(&self) -> BoxFuture<'_, Result<(), ReloadError>> {
        Box::pin(async move { self.apply_config(self.read_config()?).await })
    }

    /// Reads the configuration from where the builder has. A node that was given its configuration keeps that one.
    pub(crate) fn read_config(&self) -> Result<Config, ConfigError> {
        match &self.loader {
            Some(loader) => loader.load(),
            None => Ok(self.config.borrow().clone()),
        }
    }

    pub(crate) fn apply_config(&self, mut config: Config) -> BoxFuture<'_, Result<(), ReloadError>> {
        Box::pin(async move {
            if self.handle.is_confined() {
                crate::confined::check_config(&config).map_err(ReloadError::Confined)?;
            }
            config.cookies()?;
            let revoked = config.deny_list()?.len();

            let previous = self.config.borrow().clone();
            if !previous.can_reload_as(&config) {
                tracing::warn!(
                    "configuration has changes that need a restart; only secrets, revocations and access rules were applied"
                );
            }

            self.backend.set_access(&config);

            // This comes before the revocations, which may name the node's previous certificate.
            let credentials = certificates::use_files(&config, self.handle.cluster()).await;
            if credentials.is_err() {
                config.tls = previous.tls;
            }
            certificates::apply_admission(&config, self.handle.cluster())?;

            let https = match &self.serving.https {
                Some(https) => https.prepare(Some(&config)).await.map(Renewal::apply),
                None => Ok(()),
            };
            if let Err(error) = &https {
                if credentials.is_err() {
                    tracing::error!(error = tiebeam_world::error_chain(error), "HTTPS keeps its previous certificate");
                }
                config.https.cert = previous.https.cert;
                config.https.key = previous.https.key;
            }

            // Keep the other values that are still in use, so that the next configuration is compared with them.
            self.config.send_modify(|running| running.adopt_reloadable(&config));

            let credentials = credentials?;
            https?;
            tracing::info!(serial = %credentials.serial(), revoked, "configuration read again");
            Ok(())
        })
    }

    /// Stops the node gracefully. It first hands the instances of deployments over to other nodes.
    /// It leaves groups, names, presence and services, and continues to serve for
    /// the time `node.drain_ms`. Then it drains its
    /// [tasks](Handle::tasks), and lets its listeners finish their answers.
    ///
    /// Your actors end next, while everything that their `terminate` may use still works: first virtual actors and
    /// singletons, then the supervision tree in reverse order of the start. The replicated groups and the connections
    /// follow, and the other nodes are informed. Afterwards the ports and the data directory are free, even if handles
    /// of the node still exist.
    ///
    /// If a call of a core's disk hangs for 20 s, the core only closes its connections, and its directory stays locked.
    ///
    /// Actors that the program has started outside of the supervision tree continue. Once the last actor has ended, the
    /// node's system starts no more.
    pub fn stop(self) -> BoxFuture<'static, ()> {
        Box::pin(self.stop_all())
    }

    /// Ends the node as the death of its process would, as far as that is possible within a process that goes on: no
    /// actor gets to clean up, and nothing is handed over or saved. The caller must have cut its network.
    pub(crate) async fn crash(self) {
        self.kill_actors();

        // These only free the files and the port.
        if let Some(replicas) = &self.backend.subsystems().replicas {
            replicas.stop().await;
        }
        self.handle.cluster().shutdown().await;
    }

    /// Kills all processes of the node, and starts no more.
    pub(crate) fn kill_actors(&self) {
        tiebeam_actor::kill_all(self.handle.system());
        self.tree.0.close();
    }

    /// Each step logs a debug line before it begins. So the last line names the step in which a stop hangs.
    async fn stop_all(self) {
        let drain = Duration::from_millis(self.config.borrow().node.drain_ms);
        tracing::info!(?drain, "node is draining");
        self.backend.set_stopping();
        self.life_cycle.record_stopping();

        self.hand_over_work().await;
        self.finish_pending_work(drain).await;

        // A disk that hangs would block the subsystems for ever, and the other nodes must still learn of the stop.
        let disk_hangs = OptionFuture::from(self.groups().map(Groups::until_disk_hangs));
        let hang = tokio::select! {
            biased;
            () = self.stop_subsystems() => None,
            Some(hang) = disk_hangs => Some(hang),
        };

        tracing::debug!(node = %self.handle.cluster().node(), "stop: leaving the cluster and closing the connections");
        self.handle.cluster().shutdown().await;
        if let Some(hang) = hang {
            tracing::error!("node has left the cluster without closing its files: {hang}");
            // Destructors would wait for the disk, and the directory must stay locked while a write may still land.
            std::mem::forget(self);
            return;
        }

        tracing::debug!(node = %self.handle.cluster().node(), "stop: marking the stop as clean");
        self.life_cycle.finish();
        self.handle.system().close_when_empty();
        tracing::info!("node stopped");
    }

    /// Directs new work to the other nodes. This one still serves whatever reaches it.
    async fn hand_over_work(&self) {
        tracing::debug!(node = %self.handle.cluster().node(), "stop: handing over deployments and workflows");
        self.backend.subsystems().hand_over().await;

        tracing::debug!(node = %self.handle.cluster().node(), "stop: ending the health reports and chaos mode");
        Foundation::prepare_to_drain(&self.tree.0).await;

        tracing::debug!(node = %self.handle.cluster().node(), "stop: withdrawing virtual actors, names and services");
        self.handle.cluster().virtual_actors().prepare_to_leave().await;
        self.handle.cluster().drain();
    }

    /// Gives calls the time `drain` to complete, and then waits for background tasks and for the listeners' answers.
    async fn finish_pending_work(&self, drain: Duration) {
        tracing::debug!(node = %self.handle.cluster().node(), ?drain, "stop: serving the calls that are under way");
        tiebeam_world::sleep(drain).await;

        tracing::debug!(node = %self.handle.cluster().node(), "stop: waiting for background tasks");
        // Before the tree stops, since tasks may need any part of it.
        self.handle.tasks().drain().await;

        tracing::debug!(node = %self.handle.cluster().node(), "stop: waiting for the listeners' last answers");
        self.backend.finish_answers().await;
    }

    /// Ends the actors, saves what is only in memory, and stops the replicas, which store the last events.
    async fn stop_subsystems(&self) {
        let subsystems = self.backend.subsystems();
        let last_export = subsystems.export.last();

        tracing::debug!(node = %self.handle.cluster().node(), "stop: ending virtual actors and singletons");
        // First, since they may need any part of the tree to save their states.
        self.handle.cluster().virtual_actors().hand_over_all().await;

        tracing::debug!(node = %self.handle.cluster().node(), "stop: stopping the supervision tree");
        self.tree.0.stop().await;

        tracing::debug!(node = %self.handle.cluster().node(), "stop: saving the settings");
        self.settings.flush().await;

        tracing::debug!(node = %self.handle.cluster().node(), "stop: exporting the last metrics and spans");
        last_export.await;

        tracing::debug!(node = %self.handle.cluster().node(), "stop: storing the last events");
        self.life_cycle.record_stopped();
        #[cfg(feature = "durable")]
        if !self.handle.is_confined() {
            subsystems.durable.events.close().await;
        }
        if let Some(forwarder) = &subsystems.forwarder {
            forwarder.close().await;
        }

        if let Some(replicas) = &subsystems.replicas {
            tracing::debug!(node = %self.handle.cluster().node(), "stop: stopping the replicas and closing the log");
            replicas.stop().await;
        }
    }
}

/// Logs that the start is complete. Users match on this line's target, which is the name of this module.
fn log_start(config: &Config, cluster: &Cluster, serving: &Serving) {
    let Serving { http_address: http, url, .. } = serving;
    tracing::info!(
        node = %config.id(), name = config.node.name, role = config.node.role,
        incarnation = cluster.incarnation().0, quic = %cluster.local_addr(), %http, %url,
        "node started"
    );
}
