//! Starts and stops a node: its storage and connections, and on them one supervision tree.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use tiebeam_actor::System;
use tiebeam_admin::Bound;
use tiebeam_cluster::Cluster;
use tiebeam_log::{Groups, Starts};
use tiebeam_net::{Credentials, Validity};
use tiebeam_storage::disk::{Disk, GuardedDisk, WatchedDisk};
use tiebeam_storage::{SnapshotStore, Wal};
use tiebeam_subsystem::{Context, Replicas, Tree};
#[cfg(feature = "durable")]
use tiebeam_topic_host::{Directories, DirectoryGuard};
use tiebeam_wire::{NodeId, Role};
use tokio::sync::watch;

use crate::admin_backend::AdminBackend;
use crate::app::Application;
use crate::config::Config;
use crate::data_dir::{self, Claim, DataDirError};
use crate::error::{ReloadError, StartError};
use crate::foundation::Foundation;
use crate::handle::Handle;
use crate::https::{Https, Renewal};
use crate::log_files::{self, LogFiles};
use crate::probes::Probes;
#[cfg(feature = "node")]
use crate::subsystems::Listeners;
use crate::subsystems::{LifeCycle, OtherCores, SettingsCopy, Setup, Subsystems};
use crate::temporary_dir::TemporaryDir;
use crate::tier::TIER;
use crate::{certificates, discovery, first_epoch_file, known_cores, lost_cores, process, repair, tier_file};

/// A running node. Stop it with [`Node::stop`]. If it is only dropped, its supervision tree stops, but its replicas and
/// connections stay until the runtime ends.
pub struct Node {
    /// Boxed, since it would add kilobytes to each future that holds the node.
    handle: Box<Handle>,
    http_address: SocketAddr,
    https: Option<Https>,
    pub(crate) status: Arc<AdminBackend>,
    /// The configuration in use.
    config: watch::Sender<Config>,
    tree: CloseOnDrop,
    settings: SettingsCopy,
    life_cycle: LifeCycle,
    #[cfg(feature = "durable")]
    _directories: Option<DirectoryGuard>,
    _claim: Option<Claim>,
    /// Reserves the id of a node that has joined an embedded one. It is released after the data directory.
    pub(crate) edge_lock: Option<std::fs::File>,
    /// The data directory of an in-memory node. This is the last field, so that the directory is removed after
    /// everything else.
    pub(crate) temporary: Option<TemporaryDir>,
}

/// The actors, connections and storage on which a node is built. A simulation supplies its own.
#[doc(hidden)]
#[derive(Debug)]
pub struct Simulated {
    pub system: System,
    pub cluster: Cluster,
    pub disk: Arc<dyn Disk>,
    pub wal: Wal,
    pub snapshots: SnapshotStore,
    pub starts: Starts,
}

/// The sockets and files that a simulated node doesn't have.
struct Host {
    claim: Claim,
    http: Bound,
    https: Option<Https>,
    validity: Validity,
    other_cores: OtherCores,
}

/// What a running node keeps of its [`Host`].
struct Serving {
    http_address: SocketAddr,
    url: String,
    https: Option<Https>,
    claim: Option<Claim>,
}

impl Serving {
    /// Adds the children that need real sockets and files, unless the node is simulated.
    async fn supervise(
        host: Option<Host>,
        foundation: &Foundation<'_>,
        running: &watch::Sender<Config>,
    ) -> Result<Self, StartError> {
        let Some(host) = host else {
            let http_address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
            return Ok(Self { http_address, url: String::new(), https: None, claim: None });
        };
        foundation.supervise_resources();
        foundation.supervise_ballast();
        foundation.supervise_tier();
        foundation.supervise_certificates(running, host.validity).await?;
        let (http_address, url) = foundation.supervise_admin(host.http, host.https.clone());
        #[cfg(feature = "node")]
        if let Some(agent) = &foundation.status.subsystems().whole.agent {
            agent.set_url(&url);
        }
        Ok(Self { http_address, url, https: host.https, claim: Some(host.claim) })
    }
}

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

impl Node {
    /// Starts a node with `config`, and with those of `apps` for which the configuration has a section.
    ///
    /// Returns once the node listens and its own groups are open. Applications start in the background, and are retried
    /// if they fail. At its first start, a node without `cluster.cores` waits up to 30 s for a seed to answer.
    /// The only founder of a cluster then listens up to 3 s for members that it may have had before it lost its data.
    /// A core with damaged data waits up to 30 s for the other cores, and sets that data aside if they have all of it.
    ///
    /// # Errors
    /// Returns [`StartError`] with the cause. Nothing is left running then.
    // Boxed, as `stop` is: otherwise each program with a node would compile all of it once more.
    pub fn start(config: Config, apps: Vec<Arc<dyn Application>>) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::start_all(config, apps, OtherCores::Possible))
    }

    /// As [`Node::start`], but founds a cluster without listening for other cores first.
    pub(crate) fn start_embedded(
        config: Config,
        apps: Vec<Arc<dyn Application>>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::start_all(config, apps, OtherCores::None))
    }

    /// Starts a node without anything that needs real sockets or files: HTTP, Kafka's clients, and certificates.
    #[doc(hidden)]
    pub fn start_simulated(
        config: Config,
        apps: Vec<Arc<dyn Application>>,
        parts: Simulated,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            Self::compose(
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

    async fn start_all(
        config: Config,
        apps: Vec<Arc<dyn Application>>,
        others: OtherCores,
    ) -> Result<Self, StartError> {
        crate::hosted::mask_secrets();
        crate::telemetry::configure(config.id(), &config.node.name, &config.log);
        let unknown = config.apps.keys().find(|name| !apps.iter().any(|app| app.name() == *name));
        if let Some(name) = unknown {
            return Err(StartError::UnknownApplication(name.clone()));
        }
        let credentials = crate::issuer::renew_if_expired(&config, certificates::credentials(&config)?)?;
        let https = Https::load(&config)?;
        crate::program_metrics::collect_from_now_on();
        // These checks have no lasting effect, so they come before the first write.
        let connections_max = process::http_connections_max(process::raise_open_files_max());
        let http = Bound::bind(config.listen.http).await?.connections_max(connections_max);
        let http = http.tls(https.as_ref().map(Https::tls));
        #[cfg(feature = "node")]
        let listeners = Listeners::bind(&config).await?;
        let claim = data_dir::claim(&config.node.dir, config.id(), &config.cluster.name)?;
        if config.role() == Role::Core {
            tier_file::adopt(&config.node.dir, TIER)?;
        }
        let incarnation = claim.incarnation;
        // An edge has no groups, but the log also locks the directory against other processes.
        let guarded = Arc::new(GuardedDisk::default());
        let disk: Arc<dyn Disk> = Arc::new(WatchedDisk::new(guarded.clone()));
        repair::finish_interrupted(&config.node.dir)?;
        let opened = log_files::open(&config.node.dir, &disk)?;
        let unwritable = |source| DataDirError::Unwritable { dir: config.node.dir.clone(), source };
        let starts = load_starts(&config, &disk, incarnation).map_err(unwritable)?;

        let system = System::new(config.id(), incarnation);
        let host = Host { claim, http, https, validity: credentials.validity(), other_cores: others };
        let mut cluster = cluster_config(&config, incarnation, credentials)?;
        cluster.seeds.push(known_cores::seed(&config.node.dir).map_err(unwritable)?);
        for core in lost_cores::read(&config.node.dir)? {
            let denied = cluster.net.denied.insert_removed(core);
            denied.map_err(|error| unwritable(std::io::Error::other(error)))?;
        }
        let first_epoch = first_epoch_file::load(&config.node.dir, &opened.groups()).map_err(unwritable)?;
        let cluster = Cluster::start_with_first_epoch(cluster, system.clone(), first_epoch).await?;
        let start = async {
            let (LogFiles { wal, snapshots }, repair) = repair::unless_intact(opened, &config, &cluster, &disk).await?;
            if config.role() == Role::Core {
                guarded.guard_log(&config.node.dir).map_err(unwritable)?;
            }
            let parts = Simulated { system, cluster: cluster.clone(), disk, wal, snapshots, starts };
            let node = Self::compose(
                &config,
                apps,
                parts,
                Some(host),
                #[cfg(feature = "node")]
                listeners,
            )
            .await?;
            if let Some(repair) = repair {
                node.handle.context.events.record_system(repair.event());
            }
            Ok(node)
        };
        let started = Box::pin(start).await;
        if started.is_err() {
            cluster.shutdown().await;
        }
        started
    }

    async fn compose(
        config: &Config,
        apps: Vec<Arc<dyn Application>>,
        Simulated { system, cluster, disk, wal, snapshots, starts }: Simulated,
        host: Option<Host>,
        #[cfg(feature = "node")] listeners: Listeners,
    ) -> Result<Self, StartError> {
        let founders = discovery::founders(config, &cluster).await?;
        let tree = CloseOnDrop(Arc::new(Tree::new(system.clone())));
        let context = Context::new(&config.node.name, &founders, cluster.clone(), system);
        let handle = Handle::new(context, &tree.0, &config.background);
        let settings = SettingsCopy::open(&handle.context, Arc::clone(&disk), &config.node.dir, &tree.0);
        handle.alerts().restore(Arc::clone(&disk), &config.node.dir);
        let is_core = config.role() == Role::Core;
        #[cfg(feature = "durable")]
        let directories =
            is_core.then(|| Directories::open(&disk, &config.node.dir, &config.topics, &cluster)).transpose()?;
        let replicas = is_core.then(|| {
            let node = cluster.node();
            let transport = Arc::new(cluster.clone());
            Replicas::new(node, Groups::start_verified(node, Arc::new(wal), snapshots, transport, starts), founders)
        });
        let version_file = host.as_ref().filter(|_| replicas.is_some()).map(|host| host.claim.version_file());
        // Before any replica opens, since it may get commands that need the stored version.
        let probes = Probes::new(&handle.context, replicas.as_ref(), version_file);
        let running = watch::Sender::new(config.clone());
        let setup = Setup {
            config,
            running: running.subscribe(),
            handle: &handle,
            disk,
            probes: Arc::clone(&probes),
            other_cores: host.as_ref().map_or(OtherCores::Possible, |host| host.other_cores),
            is_simulated: host.is_none(),
            https: host.as_ref().and_then(|host| host.https.as_ref()).map(Https::tls),
            replicas: replicas.clone(),
            #[cfg(feature = "durable")]
            directories: directories.as_ref().map(DirectoryGuard::directories),
            #[cfg(feature = "node")]
            listeners,
        };
        let subsystems = Subsystems::open(setup, Arc::clone(&tree.0), apps).await?;
        if let Some(replicas) = &replicas {
            probes.check_if_alone(replicas).await;
        }
        let status = AdminBackend::new(config, handle.clone(), Arc::clone(&probes), subsystems);
        #[cfg(feature = "durable")]
        status.inform_topics();

        let foundation = Foundation { config, handle: &handle, status: &status };
        foundation.supervise_cluster(probes);
        let Serving { http_address, url, https, claim } = Serving::supervise(host, &foundation, &running).await?;
        let life_cycle = LifeCycle::start(&handle.context, claim.as_ref());
        tree.0.start().await.map_err(StartError::Root)?;
        log_start(config, &cluster, http_address, &url);
        Ok(Self {
            handle: Box::new(handle),
            http_address,
            https,
            status,
            config: running,
            tree,
            settings,
            life_cycle,
            #[cfg(feature = "durable")]
            _directories: directories,
            _claim: claim,
            edge_lock: None,
            temporary: None,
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
        self.http_address
    }

    /// Returns the address on which the node serves Kafka's clients; `None` if it doesn't.
    #[must_use]
    #[cfg(feature = "node")]
    pub fn kafka(&self) -> Option<SocketAddr> {
        self.status.subsystems().whole.kafka
    }

    /// Returns the node's health, for a simulation, which has no HTTP address to ask.
    #[doc(hidden)]
    #[must_use]
    pub fn health(&self) -> tiebeam_api::Health {
        tiebeam_admin::Source::health(&*self.status)
    }

    /// Runs the checks of all nodes, and returns the cluster's problems, for a simulation.
    #[doc(hidden)]
    #[must_use]
    pub fn problems(&self) -> BoxFuture<'_, tiebeam_api::problems::ProblemList> {
        tiebeam_admin::Source::fresh_problems(&*self.status)
    }

    /// Checks whether `node` can be stopped now, for a simulation.
    #[doc(hidden)]
    #[must_use]
    pub fn can_stop(&self, node: NodeId) -> BoxFuture<'_, tiebeam_api::StopCheck> {
        tiebeam_admin::Source::can_stop(&*self.status, node)
    }

    /// Returns a client of the node's admin API, for a simulation.
    #[doc(hidden)]
    #[must_use]
    pub fn admin_client(&self) -> tiebeam_admin::in_process::Client {
        let operations = self.status.subsystems().iter().map(|subsystem| subsystem.operations());
        let operations = operations.fold(tiebeam_admin::Operations::default(), tiebeam_admin::Operations::merge);
        tiebeam_admin::in_process::client(self.handle.name(), self.status.clone(), operations)
    }

    /// Returns the method and the path of each operation and page, which a test compares with the manual.
    #[cfg(feature = "node")]
    #[doc(hidden)]
    #[must_use]
    pub fn declared_routes(&self) -> Vec<(String, String)> {
        let mut operations = tiebeam_admin::operations::own();
        let mut pages = tiebeam_dashboard::Pages::default();
        for subsystem in self.status.subsystems().iter() {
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
        self.status.subsystems().replicas.as_ref().map(Replicas::groups)
    }

    /// Applies the certificates, keys, authority, cookies, revocations and access rules of `config`, without closing
    /// connections. Everything else needs a restart; a warning is logged if it differs.
    ///
    /// # Errors
    /// Returns [`ReloadError`]. If the files of a certificate can't be used, the previous certificate stays in use, and
    /// all the rest is applied. After an invalid cookie or revocation, nothing has changed.
    pub fn reload(&self, mut config: Config) -> BoxFuture<'_, Result<(), ReloadError>> {
        Box::pin(async move {
            config.cookies()?;
            let revoked = config.deny_list()?.len();
            let previous = self.config.borrow().clone();
            if !previous.can_reload_as(&config) {
                tracing::warn!(
                    "configuration has changes that need a restart; only secrets, revocations and access rules were applied"
                );
            }
            self.status.set_access(&config);
            // This comes before the revocations, which may name the node's previous certificate.
            let credentials = certificates::use_files(&config, self.handle.cluster()).await;
            if credentials.is_err() {
                config.tls = previous.tls;
            }
            certificates::apply_admission(&config, self.handle.cluster())?;
            let https = match &self.https {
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
    /// [`NodeSection::drain_ms`](crate::config::NodeSection::drain_ms). Then it drains its
    /// [tasks](crate::tasks), lets its listeners finish their answers, and stops its supervision tree in reverse
    /// order of the start, the replicated groups, and the connections. The other nodes are informed. Afterwards the
    /// ports and the data directory are free, even if handles of the node still exist.
    ///
    /// If a call of a core's disk hangs for 20 s, the core only closes its connections, and its directory stays locked.
    ///
    /// Actors that the program has started outside of the supervision tree continue. Once the last actor has ended, the
    /// node's system starts no more.
    pub fn stop(self) -> BoxFuture<'static, ()> {
        Box::pin(self.stop_all())
    }

    async fn stop_all(self) {
        let drain = Duration::from_millis(self.config.borrow().node.drain_ms);
        tracing::info!(?drain, "node is draining");
        self.status.set_stopping();
        self.life_cycle.record_stopping();
        self.status.subsystems().hand_over().await;
        Foundation::prepare_to_drain(&self.tree.0).await;
        self.handle.cluster().virtual_actors().prepare_to_leave().await;
        self.handle.cluster().drain();
        tiebeam_world::sleep(drain).await;
        // Before the tree stops, since tasks may need any part of it.
        self.handle.tasks().drain().await;
        self.status.finish_answers().await;
        let hang = OptionFuture::from(self.groups().map(Groups::until_disk_hangs));
        let hang = tokio::select! {
            biased;
            () = self.stop_subsystems() => None,
            Some(hang) = hang => Some(hang),
        };
        self.handle.cluster().shutdown().await;
        if let Some(hang) = hang {
            tracing::error!("node has left the cluster without closing its files: {hang}");
            // Destructors would wait for the disk, and the directory must stay locked while a write may still land.
            std::mem::forget(self);
            return;
        }
        self.life_cycle.finish();
        self.handle.system().close_when_empty();
        tracing::info!("node stopped");
    }

    async fn stop_subsystems(&self) {
        let last_export = self.status.subsystems().export.last();
        self.tree.0.stop().await;
        self.settings.flush().await;
        last_export.await;
        // Before the events close, so that a lost state is recorded.
        self.handle.cluster().virtual_actors().hand_over_all().await;
        self.life_cycle.record_stopped();
        #[cfg(feature = "durable")]
        self.status.subsystems().durable.events.close().await;
        if let Some(forwarder) = &self.status.subsystems().forwarder {
            forwarder.close().await;
        }
        if let Some(replicas) = &self.status.subsystems().replicas {
            replicas.stop().await;
        }
    }
}

/// Reads the record of this node's starts. A core also finds out whether its directory is a copy.
fn load_starts(
    config: &Config,
    disk: &Arc<dyn Disk>,
    incarnation: tiebeam_wire::Incarnation,
) -> std::io::Result<Starts> {
    let starts = Starts::load(&config.node.dir, Arc::clone(disk), incarnation)?;
    if config.role() == Role::Core {
        crate::location::check(&config.node.dir, &starts)?;
    }
    Ok(starts)
}

fn log_start(config: &Config, cluster: &Cluster, http: SocketAddr, url: &str) {
    tracing::info!(
        node = %config.id(), name = config.node.name, role = config.node.role,
        incarnation = cluster.incarnation().0, quic = %cluster.local_addr(), %http, %url,
        "node started"
    );
}

fn cluster_config(
    config: &Config,
    incarnation: tiebeam_wire::Incarnation,
    credentials: Credentials,
) -> Result<tiebeam_cluster::Config, StartError> {
    let (cookie, previous) = config.cookies()?;
    let mut net = tiebeam_net::Config::new(config.listen.quic, incarnation, credentials, cookie);
    net.tier = TIER;
    net.is_temporary = config.node.is_temporary();
    net.cookie_previous = previous;
    net.denied = config.deny_list().map_err(|error| StartError::Revoked(Box::new(error)))?;
    net.socket_buffer_bytes = config.listen.buffer_bytes;
    net.idle_timeout = Duration::from_millis(config.cluster.idle_timeout_ms);
    net.keep_alive_interval = net.idle_timeout / 4;
    let mut cluster = tiebeam_cluster::Config::new(net);
    cluster.advertise = config.advertise();
    cluster.peers = config.cores().into_iter().collect();
    let voters = config.cores().into_keys().collect();
    cluster.voters = tiebeam_cluster::Voters { version: 0, nodes: voters };
    cluster.seeds = config.seeds();
    cluster.quorum.strategy = config.split();
    cluster.when_cut_off = config.cut_off();
    cluster.edges = config.edges();
    cluster.relay = config.cluster.relay;
    cluster.lease_time = Duration::from_millis(config.cluster.lease_ms);
    cluster.zone.clone_from(&config.node.zone);
    env!("CARGO_PKG_VERSION").clone_into(&mut cluster.program_version);
    Ok(cluster)
}
