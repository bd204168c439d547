//! Starts and stops a node: all its parts, in order, under one supervision tree.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_actor::{ExitReason, SupervisorSpec, System};
use tiebeam_admin::{Bound, Server};
use tiebeam_cluster::Cluster;
use tiebeam_dashboard::Dashboard;
use tiebeam_http::otlp;
use tiebeam_log::{Groups, Starts};
use tiebeam_net::{Credentials, Validity};
use tiebeam_storage::disk::RealDisk;
use tiebeam_storage::{SnapshotStore, Wal};
use tiebeam_wire::{NodeId, Role};
use tiebeam_world::TaskGuard;

use crate::admin_backend::AdminBackend;
use crate::app::Application;
use crate::certificates;
use crate::config::Config;
use crate::consumers::ClearOnDrop;
use crate::core_groups::{self, GroupStorage};
use crate::data_dir::{self, Claim, DataDirError};
use crate::error::{ReloadError, StartError};
use crate::handle::Handle;
use crate::health_reporter;
use crate::https::Https;
use crate::issuer;
use crate::known_cores;
use crate::probes::Probes;
use crate::process;
use crate::retry::Retry;
use crate::temporary_dir::TemporaryDir;

/// The number of restarts within a period after which the root supervisor gives up, and the process ends.
pub(crate) const ROOT_RESTARTS: (u32, Duration) = (20, Duration::from_secs(10));

/// A running node. Stop it with [`Node::stop`]. If it is only dropped, some of its tasks run until the runtime ends.
pub struct Node {
    handle: Handle,
    groups: Option<Groups>,
    http: Server,
    https: Option<Https>,
    pub(crate) status: Arc<AdminBackend>,
    /// The configuration in use.
    config: tokio::sync::watch::Sender<Config>,
    _tasks: Vec<TaskGuard>,
    _claim: Claim,
    _consumers: ClearOnDrop,
    /// The data directory of an in-memory node. This is the last field, so that the directory is removed after
    /// everything else.
    pub(crate) temporary: Option<TemporaryDir>,
}

/// The parts of which a node is composed. They are open, but nothing uses them yet.
struct Parts {
    apps: Vec<Arc<dyn Application>>,
    claim: Claim,
    storage: GroupStorage,
    system: System,
    cluster: Cluster,
    http: Bound,
    https: Option<Https>,
    kafka: Option<crate::kafka::Listener>,
    validity: Validity,
}

impl fmt::Debug for Node {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Node").field("handle", &self.handle).finish_non_exhaustive()
    }
}

/// Starts to send traces, if the configuration names a collector.
fn send_traces(config: &Config) -> Option<TaskGuard> {
    // Empty if there is none; other texts were checked before.
    let endpoint = otlp::endpoint(&config.traces.otlp).ok()?;
    let (cluster, node) = (&config.cluster.name, &config.node.name);
    Some(otlp::start(&otlp::Settings { endpoint, one_in: config.traces.one_in, cluster, node }))
}

impl Node {
    /// Starts a node with `config`, and with those of `apps` for which the configuration has a section.
    ///
    /// Returns once the node listens and its own groups are open. Applications start in the background, and are retried
    /// if they fail.
    ///
    /// # Errors
    /// Returns [`StartError`] with the cause. Nothing is left running then.
    // Boxed, as `stop` is: otherwise each program with a node would compile all of it once more.
    pub fn start(config: Config, apps: Vec<Arc<dyn Application>>) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::start_all(config, apps))
    }

    async fn start_all(config: Config, apps: Vec<Arc<dyn Application>>) -> Result<Self, StartError> {
        let unknown = config.apps.keys().find(|name| !apps.iter().any(|app| app.name() == *name));
        if let Some(name) = unknown {
            return Err(StartError::UnknownApplication(name.clone()));
        }
        let credentials = certificates::credentials(&config)?;
        let https = Https::load(&config)?;
        tiebeam_metrics::PROGRAM.install();
        // These checks have no lasting effect, so they come before the first write.
        let connections_max = process::http_connections_max(process::raise_open_files_max());
        let http =
            Bound::bind(config.listen.http).await?.connections_max(connections_max).tls(https.as_ref().map(Https::tls));
        let kafka = crate::kafka::bind(&config).await?;
        let claim = data_dir::claim(&config.node.dir, config.id(), &config.cluster.name)?;
        let incarnation = claim.incarnation;
        // An edge has no groups, but the log also locks the directory against other processes.
        let disk = Arc::new(RealDisk);
        let mut wal = tiebeam_storage::Config::new(&config.node.dir);
        wal.cache_bytes_max = process::log_cache_bytes(process::memory_bytes_max());
        let (wal, recovered) = Wal::open(wal, disk.clone())?;
        tracing::info!(?recovered, "storage open");
        let snapshots = SnapshotStore::open(&config.node.dir, disk.clone())?;
        let unwritable = |source| DataDirError::Unwritable { dir: config.node.dir.clone(), source };
        let starts = Starts::load(&config.node.dir, disk, incarnation).map_err(unwritable)?;
        let storage = GroupStorage { wal, snapshots, starts };

        let system = System::new(config.id(), incarnation);
        let validity = credentials.validity();
        let mut cluster = cluster_config(&config, incarnation, credentials)?;
        cluster.seeds.push(known_cores::seed(&config.node.dir).map_err(unwritable)?);
        let cluster = Cluster::start(cluster, system.clone()).await?;
        let parts = Parts { apps, claim, storage, system, cluster: cluster.clone(), http, https, kafka, validity };
        let started = Box::pin(Self::compose(&config, parts)).await;
        if started.is_err() {
            cluster.shutdown().await;
        }
        started
    }

    async fn compose(config: &Config, parts: Parts) -> Result<Self, StartError> {
        let Parts { apps, claim, storage, system, cluster, http, https, kafka, validity } = parts;
        let cores: Arc<[NodeId]> = config.cores().into_keys().collect();
        let (restarts, period) = ROOT_RESTARTS;
        let root = SupervisorSpec::one_for_one().intensity(restarts, period).start(system.starter()).await;
        let root = root.map_err(StartError::Root)?;
        let handle = Handle::new(&config.node.name, Arc::clone(&cores), cluster.clone(), system.clone(), root.clone());
        let consumers = ClearOnDrop(handle.consumers.clone());
        let apps: Vec<Arc<dyn Application>> =
            apps.into_iter().filter(|app| config.apps.contains_key(app.name())).collect();
        let version_file = (config.role() == Role::Core).then(|| claim.version_file());
        let probes =
            Probes::new(cluster.clone(), handle.layout.clone(), version_file, !storage.wal.groups().is_empty());
        let status = AdminBackend::new(config, handle.clone(), apps.clone(), Arc::clone(&probes));

        let mut tasks = vec![tiebeam_world::spawn("node.root", exit_when_root_ends(system, root.pid())).into_guard()];
        tasks.extend(send_traces(config));
        let running = tokio::sync::watch::Sender::new(config.clone());
        let watch = certificates::watch(running.subscribe(), cluster.clone(), validity);
        tasks.push(tiebeam_world::spawn("node.certificates", watch).into_guard());
        tasks.extend(https.iter().map(|https| tiebeam_world::spawn("node.https", https.run()).into_guard()));
        tasks.extend(issuer::start(config, &running, &cluster)?);
        let cores = known_cores::record(cluster.clone(), config.node.dir.clone());
        tasks.push(tiebeam_world::spawn("node.known_cores", cores).into_guard());
        tasks.push(tiebeam_world::spawn("node.layout", handle.layout.clone().follow()).into_guard());
        let mut groups = None;
        if config.role() == Role::Core {
            let (opened, watch) = Box::pin(core_groups::open(config, &handle, storage, &status, &apps)).await?;
            groups = Some(opened);
            tasks.push(tiebeam_world::spawn("node.partitions", watch).into_guard());
        }
        let dashboard = Dashboard::new(tiebeam_dashboard::pages::all());
        tasks.push(tiebeam_world::spawn("node.dashboard", dashboard.run()).into_guard());
        let http = http.into_server(status.clone(), dashboard.routes()).spawn();
        status.serve_on(&cluster, http.remote());
        tasks.push(tiebeam_world::spawn("node.probes", probes.run()).into_guard());
        if let Some(bound) = kafka {
            status.set_kafka(crate::kafka::serve(bound, config, &handle));
        }
        if let Some(faults) = status.faults() {
            tracing::warn!("chaos mode is allowed on this node: tiebeam chaos start kills its actors and connections");
            tasks.push(tiebeam_world::spawn("node.chaos", crate::chaos::run(handle.clone(), faults)).into_guard());
        }
        tasks.push(
            tiebeam_world::spawn("node.health", health_reporter::run(cluster.clone(), status.clone())).into_guard(),
        );
        for app in apps {
            let settings = config.apps.get(app.name()).cloned().unwrap_or_default();
            let run = start_app(app, handle.clone(), settings, status.clone());
            tasks.push(tiebeam_world::spawn("node.app", run).into_guard());
        }
        tracing::info!(
            node = %config.id(), name = config.node.name, role = config.node.role,
            incarnation = cluster.incarnation().0, quic = %cluster.local_addr(), http = %http.address(), url = %http.url(),
            "node started"
        );
        Ok(Self {
            handle,
            groups,
            http,
            https,
            status,
            config: running,
            _tasks: tasks,
            _claim: claim,
            _consumers: consumers,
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
    pub const fn http(&self) -> std::net::SocketAddr {
        self.http.address()
    }

    /// Returns the address on which the node serves Kafka's clients; `None` if it doesn't.
    #[must_use]
    pub fn kafka(&self) -> Option<std::net::SocketAddr> {
        self.status.kafka()
    }

    /// Applies the certificates, keys, authority, cookies, revocations and access rules of `config`, without closing
    /// connections. Everything else needs a restart; a warning is logged if it differs.
    ///
    /// # Errors
    /// Returns [`ReloadError`]. Nothing has changed then.
    pub fn reload(&self, config: Config) -> BoxFuture<'_, Result<(), ReloadError>> {
        Box::pin(async move {
            let https = match &self.https {
                Some(https) => Some(https.prepare(Some(&config)).await?),
                None => None,
            };
            let credentials = certificates::apply(&config, &self.handle.cluster).await?;
            if let Some(https) = https {
                https.apply();
            }
            let serial = credentials.serial();
            if !self.config.borrow().can_reload_as(&config) {
                tracing::warn!(
                    "configuration has changes that need a restart; only secrets, revocations and access rules were applied"
                );
            }
            self.status.set_access(&config);
            tracing::info!(%serial, revoked = config.deny_list()?.len(), "configuration read again");
            // Keep the other values that are still in use, so that the next configuration is compared with them.
            self.config.send_modify(|running| running.adopt_reloadable(&config));
            Ok(())
        })
    }

    /// Stops the node gracefully. It first leaves groups, names, presence and services, and continues to serve for
    /// [`NodeSection::drain_ms`](crate::config::NodeSection::drain_ms). Then it stops the children of the root
    /// supervisor in reverse order of their start, the replicated groups, and the connections. The other nodes are
    /// informed. Afterwards the ports and the data directory are free, even if handles of the node still exist.
    pub fn stop(self) -> BoxFuture<'static, ()> {
        Box::pin(self.stop_all())
    }

    async fn stop_all(self) {
        drop(self._tasks);
        let drain = Duration::from_millis(self.config.borrow().node.drain_ms);
        tracing::info!(?drain, "node is draining");
        self.handle.cluster.drain();
        tiebeam_world::sleep(drain).await;
        self.status.stop_kafka().await;
        // An error means that the root supervisor has already ended.
        let _ = self.handle.root.stop(ExitReason::Shutdown).await;
        if let Some(groups) = self.groups {
            groups.transfer_leadership().await;
            groups.stop().await;
        }
        self.http.stop().await;
        self.handle.cluster.shutdown().await;
        tracing::info!("node stopped");
    }
}

fn cluster_config(
    config: &Config,
    incarnation: tiebeam_wire::Incarnation,
    credentials: Credentials,
) -> Result<tiebeam_cluster::Config, StartError> {
    let (cookie, previous) = config.cookies()?;
    let mut net = tiebeam_net::Config::new(config.listen.quic, incarnation, credentials, cookie);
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

async fn start_app(app: Arc<dyn Application>, handle: Handle, settings: toml::Table, status: Arc<AdminBackend>) {
    let mut retry = Retry::default();
    while let Err(error) = app.start(handle.clone(), settings.clone()).await {
        tracing::warn!(app = app.name(), error = &*error, "application did not start, trying again");
        retry.pause().await;
    }
    tracing::info!(app = app.name(), "application started");
    status.set_app_started(app.name());
}

/// Ends the process when the root supervisor gives up. A node that works only partially is worse than none, and a
/// service manager can restart it.
async fn exit_when_root_ends(system: System, root: tiebeam_actor::Pid) {
    let reason = system.wait(root).await;
    tracing::error!(?reason, "root supervisor gave up; ending the process");
    std::process::exit(70);
}
