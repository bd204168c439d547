//! Starts a node, in three stages:
//!
//! 1. [`on_machine`] checks the certificates, binds the sockets, opens the data directory, and starts the connections.
//! 2. [`repair_and_compose`] replaces damaged data, for which it must be able to ask the other cores.
//! 3. [`compose`] makes the subsystems, and starts the supervision tree. A simulation begins here.
//!
//! Each step logs a debug line before it begins. So the last line names the step in which a start hangs.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_actor::System;
use tiebeam_admin::Bound;
use tiebeam_cluster::Cluster;
use tiebeam_log::{Groups, Starts};
use tiebeam_net::{Credentials, Trust};
use tiebeam_storage::disk::{Disk, GuardedDisk, WatchedDisk};
use tiebeam_storage::{SnapshotStore, Wal};
use tiebeam_subsystem::{Context, Replicas, Tree};
#[cfg(feature = "durable")]
use tiebeam_topic_host::{Directories, DirectoryGuard};
use tiebeam_wire::{Incarnation, NodeId, Role};
use tokio::sync::watch;

use super::machine::{Machine, Serving};
use super::{CloseOnDrop, Node, log_start};
use crate::admin_backend::AdminBackend;
use crate::app::Application;
use crate::config::Config;
use crate::data_dir::{self, Claim, DataDirError};
use crate::error::StartError;
use crate::foundation::Foundation;
use crate::handle::Handle;
use crate::https::Https;
use crate::log_files::{self, LogFiles, Opened};
use crate::probes::Probes;
#[cfg(feature = "node")]
use crate::subsystems::Listeners;
use crate::subsystems::{LifeCycle, OtherCores, SettingsCopy, Setup, Subsystems};
use crate::tier::TIER;
use crate::{
    certificates, discovery, first_epoch_file, hosted, issuer, known_cores, location, lost_cores, process,
    program_metrics, repair, telemetry, tier_file,
};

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

/// The node's data as the start has found it, before any repair.
struct Storage {
    /// The record of this node's starts, by which other cores recognise a disk that has gone back in time.
    starts: Starts,
    opened: Opened,
    disk: Arc<dyn Disk>,
    /// The layer below `disk`, which notices files that are deleted or replaced while they are in use.
    guarded: Arc<GuardedDisk>,
}

/// Starts a node with real sockets and files.
pub(super) async fn on_machine(
    config: Config,
    apps: Vec<Arc<dyn Application>>,
    other_cores: OtherCores,
) -> Result<Node, StartError> {
    hosted::mask_secrets();
    telemetry::configure(config.id(), &config.node.name, &config.log);
    check_sections_of_apps(&config, &apps)?;

    tracing::debug!(node = %config.id(), "start: loading the certificates");
    let credentials = certificates::credentials(&config)?;
    let credentials = issuer::renew_if_expired(&config, credentials)?;
    if tiebeam_net::trust_of(&credentials) != Trust::Full {
        crate::confined::check_config(&config)?;
    }
    let https = Https::load(&config)?;
    program_metrics::collect_from_now_on();

    // Binding has no lasting effect, so it comes before the first write.
    tracing::debug!(node = %config.id(), http = %config.listen.http, "start: binding the listeners");
    let connections_max = process::http_connections_max(process::raise_open_files_max());
    let http = Bound::bind(config.listen.http).await?;
    let http = http.connections_max(connections_max).tls(https.as_ref().map(Https::tls));
    #[cfg(feature = "node")]
    let listeners = Listeners::bind(&config).await?;

    tracing::debug!(node = %config.id(), dir = %config.node.dir.display(), "start: claiming the data directory");
    let mut claim = claim_data_dir(&config)?;
    let incarnation = claim.incarnation;

    tracing::debug!(node = %config.id(), %incarnation, is_new = claim.is_new, "start: opening and verifying the data");
    let storage = open_storage(&config, incarnation)?;
    claim.keep_partition_count(config.cluster.workflow_partitions, &storage.opened.groups())?;
    let machine = Machine { claim, http, https, validity: credentials.validity(), other_cores };

    tracing::debug!(node = %config.id(), quic = %config.listen.quic, "start: listening for other nodes");
    let system = System::new(config.id(), incarnation);
    let mut cluster_config = cluster_config(&config, incarnation, credentials)?;
    add_remembered_cores(&mut cluster_config, &config)?;
    let first_epoch = first_epoch_file::load(&config.node.dir, &storage.opened.groups());
    let first_epoch = first_epoch.map_err(|source| unwritable(&config, source))?;
    let cluster = Cluster::start_with_first_epoch(cluster_config, system.clone(), first_epoch).await?;

    // The connections are tasks of their own, so from here on a failure must end them.
    let started = Box::pin(repair_and_compose(
        &config,
        apps,
        system,
        cluster.clone(),
        storage,
        machine,
        #[cfg(feature = "node")]
        listeners,
    ))
    .await;
    if started.is_err() {
        tracing::debug!(node = %config.id(), "start has failed: closing the connections");
        cluster.shutdown().await;
    }
    started
}

/// Sets damaged data aside if the other cores have all of it, and builds the node on the data that is left.
async fn repair_and_compose(
    config: &Config,
    apps: Vec<Arc<dyn Application>>,
    system: System,
    cluster: Cluster,
    Storage { starts, opened, disk, guarded }: Storage,
    machine: Machine,
    #[cfg(feature = "node")] listeners: Listeners,
) -> Result<Node, StartError> {
    tracing::debug!(node = %config.id(), "start: checking whether the data needs a repair");
    let (LogFiles { wal, snapshots }, repair) = repair::unless_intact(opened, config, &cluster, &disk).await?;
    if config.role() == Role::Core {
        guarded.guard_log(&config.node.dir).map_err(|source| unwritable(config, source))?;
    }

    let parts = Simulated { system, cluster, disk, wal, snapshots, starts };
    let node = compose(
        config,
        apps,
        parts,
        Some(machine),
        #[cfg(feature = "node")]
        listeners,
    )
    .await?;

    if let Some(repair) = repair {
        node.handle.context.events.record_system(repair.event());
    }
    Ok(node)
}

/// Builds the node on open storage and running connections. `machine` is `None` in a simulation.
pub(super) async fn compose(
    config: &Config,
    apps: Vec<Arc<dyn Application>>,
    Simulated { system, cluster, disk, wal, snapshots, starts }: Simulated,
    machine: Option<Machine>,
    #[cfg(feature = "node")] listeners: Listeners,
) -> Result<Node, StartError> {
    tracing::debug!(node = %config.id(), "start: finding the founders of the cluster");
    let founders = discovery::founders(config, &cluster).await?;

    // The tree only collects children. None of them runs before the last step.
    let tree = CloseOnDrop(Arc::new(Tree::new(system.clone())));
    let context = Context::new(&config.node.name, &founders, cluster.clone(), system);
    let handle = Handle::new(context, &tree.0, &config.background);

    tracing::debug!(node = %config.id(), ?founders, "start: reading the saved settings, alerts and directories");
    let settings = SettingsCopy::open(&handle.context, Arc::clone(&disk), &config.node.dir, &tree.0);
    handle.alerts().restore(Arc::clone(&disk), &config.node.dir);

    // Only a core holds replicas, and stores the cluster's version.
    let is_core = config.role() == Role::Core;
    #[cfg(feature = "durable")]
    let directories =
        is_core.then(|| Directories::open(&disk, &config.node.dir, &config.topics, &cluster)).transpose()?;
    let replicas = is_core.then(|| start_replicas(&cluster, wal, snapshots, starts, founders));
    let version_file = machine.as_ref().filter(|_| is_core).map(|machine| machine.claim.version_file());
    // Before any replica opens, since it may get commands that need the stored version.
    let probes = Probes::new(&handle.context, replicas.as_ref(), version_file);

    let running = watch::Sender::new(config.clone());
    let setup = Setup {
        config,
        running: running.subscribe(),
        handle: &handle,
        disk,
        probes: Arc::clone(&probes),
        other_cores: machine.as_ref().map_or(OtherCores::Possible, |machine| machine.other_cores),
        is_simulated: machine.is_none(),
        https: machine.as_ref().and_then(|machine| machine.https.as_ref()).map(Https::tls),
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

    tracing::debug!(node = %config.id(), "start: preparing the admin API and the children that every node has");
    let backend = AdminBackend::new(config, handle.clone(), Arc::clone(&probes), subsystems);
    #[cfg(feature = "durable")]
    backend.inform_topics();
    let foundation = Foundation { config, handle: &handle, backend: &backend };
    foundation.supervise_cluster(probes);
    let serving = Serving::supervise(machine, &foundation, &running).await?;

    tracing::debug!(node = %config.id(), "start: starting the supervision tree");
    let handle_of_actors = tiebeam_actor::set_owner(handle.system(), handle.clone());
    let life_cycle = LifeCycle::start(&handle.context, serving.claim.as_ref());
    tree.0.start().await.map_err(StartError::Root)?;
    log_start(config, &cluster, &serving);

    Ok(Node {
        handle: Box::new(handle),
        _handle_of_actors: handle_of_actors,
        backend,
        config: running,
        tree,
        settings,
        life_cycle,
        #[cfg(feature = "durable")]
        _directories: directories,
        serving,
        loader: None,
        edge_lock: None,
        temporary: None,
    })
}

/// Refuses a section `[apps.NAME]` for which the program has no application.
fn check_sections_of_apps(config: &Config, apps: &[Arc<dyn Application>]) -> Result<(), StartError> {
    let unknown = config.apps.keys().find(|name| !apps.iter().any(|app| app.name() == *name));
    match unknown {
        Some(name) => Err(StartError::UnknownApplication(name.clone())),
        None => Ok(()),
    }
}

/// Locks the data directory, and checks that it is this node's and that this program has the features for its data.
fn claim_data_dir(config: &Config) -> Result<Claim, DataDirError> {
    let mut claim = data_dir::claim(&config.node.dir, config.id(), &config.cluster.name)?;
    if config.role() == Role::Core {
        tier_file::adopt(&config.node.dir, TIER)?;
    }
    if config.storage.logs > 1 {
        claim.allow_several_logs(|| log_files::has_replicas(&config.node.dir))?;
    }
    Ok(claim)
}

/// Opens the log and the snapshots, and reads the record of earlier starts. Damage is no error yet.
fn open_storage(config: &Config, incarnation: Incarnation) -> Result<Storage, StartError> {
    let dir = &config.node.dir;
    let guarded = Arc::new(GuardedDisk::default());
    let disk: Arc<dyn Disk> = Arc::new(WatchedDisk::new(guarded.clone()));

    repair::finish_interrupted(dir)?;
    // An edge has no groups, but the log also locks the directory against other processes.
    let opened = log_files::open(config, &disk)?;

    let starts = Starts::load(dir, Arc::clone(&disk), incarnation).map_err(|source| unwritable(config, source))?;
    if config.role() == Role::Core {
        // Finds out whether the directory is a copy.
        location::check(dir, &starts).map_err(|source| unwritable(config, source))?;
    }
    Ok(Storage { starts, opened, disk, guarded })
}

/// Translates the node's configuration into that of its connections and its membership.
fn cluster_config(
    config: &Config,
    incarnation: Incarnation,
    credentials: Credentials,
) -> Result<tiebeam_cluster::Config, StartError> {
    let (cookie, previous) = config.cookies()?;
    let mut net = tiebeam_net::Config::new(config.listen.quic, incarnation, credentials, cookie);
    net.tier = TIER;
    net.workflow_partitions = config.workflow_partitions()?;
    net.is_temporary = config.node.is_temporary();
    net.cookie_previous = previous;
    net.denied = config.deny_list().map_err(|error| StartError::Revoked(Box::new(error)))?;
    net.socket_buffer_bytes = config.listen.buffer_bytes;
    net.idle_timeout = Duration::from_millis(config.cluster.idle_timeout_ms);
    net.keep_alive_interval = net.idle_timeout / 4;

    let mut cluster = tiebeam_cluster::Config::new(net);
    cluster.advertise = config.advertise();
    cluster.peers = config.cores().into_iter().collect();
    cluster.voters = tiebeam_cluster::Voters { version: 0, nodes: config.cores().into_keys().collect() };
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

/// Adds what earlier runs have stored: where the cores were last seen, and which ones a recovery has given up.
fn add_remembered_cores(cluster: &mut tiebeam_cluster::Config, config: &Config) -> Result<(), StartError> {
    let dir = &config.node.dir;
    let seed = known_cores::seed(dir).map_err(|source| unwritable(config, source))?;
    cluster.seeds.push(seed);

    for core in lost_cores::read(dir)? {
        let denied = cluster.net.denied.insert_removed(core);
        denied.map_err(|error| unwritable(config, io::Error::other(error)))?;
    }
    Ok(())
}

/// Starts the host of a core's Raft groups. Each subsystem opens its own replicas in it later.
fn start_replicas(
    cluster: &Cluster,
    wal: Wal,
    snapshots: SnapshotStore,
    starts: Starts,
    founders: Vec<NodeId>,
) -> Replicas {
    let node = cluster.node();
    let transport = Arc::new(cluster.clone());
    let groups = Groups::start_verified(node, Arc::new(wal), snapshots, transport, starts);
    Replicas::new(node, groups, founders)
}

fn unwritable(config: &Config, source: io::Error) -> DataDirError {
    DataDirError::Unwritable { dir: config.node.dir.clone(), source }
}
