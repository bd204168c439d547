use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use tiebeam_deployments::{Allowed, AssignmentId};
use tiebeam_durable::DurableActors;
use tiebeam_gateway::Gateway;
use tiebeam_resources::process::{self, ProgramUsage};
use tiebeam_rights::InstanceTokenSeed;
use tiebeam_sdk_host::Engines;
use tiebeam_subsystem::Context;
use tiebeam_topics::Topics;
use tiebeam_wire::Instant;
use tokio::sync::watch;

use crate::assignment_file::AssignmentFile;
use crate::files::FileCache;
use crate::hosted::HostedNodes;
use crate::log_files::LogFiles;
use crate::logs::Logs;
use crate::marks::Marks;
use crate::section::ServicesSection;
use crate::usage::Usage;

/// How long one reading of all processes serves the instances.
const PROCESSES_AGE_MAX: Duration = Duration::from_millis(500);

/// The parts of a node's configuration that its agent needs, beside its own section.
#[derive(Clone, Debug)]
pub struct NodeDescription {
    /// The node's data directory, which keeps its assignments, and by default the data and output of instances.
    pub dir: PathBuf,
    /// The zone; empty for none.
    pub zone: String,
    /// The labels by which deployments select nodes.
    pub labels: BTreeMap<String, String>,
}

/// The parts of its cluster that a node's instances reach.
#[derive(Clone, Debug)]
pub struct Clients {
    /// Passes calls to and from instances.
    pub gateway: Gateway,
    /// Takes the records of modules.
    pub topics: Topics,
    /// Takes their calls of durable actors.
    pub durable_actors: DurableActors,
    /// Run the durable actors and workflows of programs.
    pub engines: Engines,
}

/// The Docker Engine of a node.
#[cfg(feature = "docker")]
pub(crate) struct ContainerEngine {
    pub(crate) docker: tiebeam_docker::Docker,
    /// Tells this node's containers from those of other nodes that use the same engine.
    pub(crate) owner: String,
}

/// The last reading of all processes.
#[derive(Default)]
struct Processes {
    read_at: Instant,
    by_group: BTreeMap<u32, ProgramUsage>,
}

/// The state that the agent's processes and all instances share. It outlives each of them.
pub(crate) struct Host {
    pub(crate) context: Context,
    pub(crate) clients: Clients,
    pub(crate) section: ServicesSection,
    pub(crate) node: NodeDescription,
    pub(crate) started_at_ms: i64,
    /// Where programs reach the node's HTTP API.
    pub(crate) url: OnceLock<String>,
    /// The address at which that API listens.
    pub(crate) api_address: OnceLock<SocketAddr>,
    /// Read when the first instance with rights starts.
    pub(crate) token_seed: tokio::sync::OnceCell<InstanceTokenSeed>,
    /// The node's assignments; `None` until the cores or the file have said so.
    pub(crate) assignments: watch::Sender<Option<AssignmentFile>>,
    /// Signals that the state of an instance or of the node has changed.
    pub(crate) changes: watch::Sender<()>,
    pub(crate) logs: Mutex<Logs>,
    pub(crate) log_files: Mutex<LogFiles>,
    pub(crate) marks: Marks,
    /// The assignments that the node had before its restart.
    pub(crate) restored: OnceLock<BTreeSet<AssignmentId>>,
    /// Set once nothing is left of the programs from before its restart.
    pub(crate) recovered: tokio::sync::OnceCell<()>,
    pub(crate) files: FileCache,
    pub(crate) hosted: HostedNodes,
    pub(crate) failures: AtomicU64,
    pub(crate) failed_reports: AtomicU64,
    #[cfg(feature = "docker")]
    pub(crate) engine: OnceLock<ContainerEngine>,
    /// Held from reading the assignments until the orphans are removed.
    #[cfg(feature = "docker")]
    pub(crate) sweep: tokio::sync::Mutex<()>,
    #[cfg(feature = "wasm")]
    pub(crate) modules: crate::modules::Modules,
    pub(crate) usage: Usage,
    processes: tokio::sync::Mutex<Processes>,
}

impl Host {
    pub(crate) fn new(section: ServicesSection, node: NodeDescription, context: Context, clients: Clients) -> Self {
        let started_at_ms = tiebeam_world::wall_clock_ms();
        Self {
            log_files: Mutex::new(LogFiles::new(section.dir_of_node(&node.dir).join("logs"))),
            marks: Marks::of_node(&node.dir),
            restored: OnceLock::new(),
            recovered: tokio::sync::OnceCell::new(),
            context,
            clients,
            section,
            node,
            started_at_ms,
            url: OnceLock::new(),
            api_address: OnceLock::new(),
            token_seed: tokio::sync::OnceCell::new(),
            assignments: watch::Sender::default(),
            changes: watch::Sender::default(),
            logs: Mutex::new(Logs::new(started_at_ms)),
            files: FileCache::default(),
            hosted: HostedNodes::default(),
            failures: AtomicU64::new(0),
            failed_reports: AtomicU64::new(0),
            #[cfg(feature = "docker")]
            engine: OnceLock::new(),
            #[cfg(feature = "docker")]
            sweep: tokio::sync::Mutex::default(),
            #[cfg(feature = "wasm")]
            modules: crate::modules::Modules::default(),
            usage: Usage::default(),
            processes: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) fn services_dir(&self) -> PathBuf {
        self.section.dir_of_node(&self.node.dir)
    }

    pub(crate) fn allowed(&self) -> Allowed {
        let system = &self.context.system;
        let section = &self.section;
        let offers: BTreeSet<_> = system.offers().into_iter().map(str::to_owned).collect();
        let handovers = offers.iter().filter(|offer| system.handover_of(offer).is_some()).cloned().collect();
        Allowed {
            programs: section.allow_programs.clone(),
            images: section.allow_images.clone(),
            offers,
            handovers,
            files: section.allow_files,
            nodes: section.allow_nodes,
            users: section.allow_users.clone(),
            modules: section.allow_modules,
        }
    }

    /// Returns what the program with this process group uses, and when that was read.
    pub(crate) async fn program_usage(&self, group: u32) -> Option<(Instant, ProgramUsage)> {
        let mut processes = self.processes.lock().await;
        if tiebeam_world::now().since(processes.read_at) > PROCESSES_AGE_MAX {
            let by_group = tiebeam_world::blocking(process::program_usages).await.ok()?;
            *processes = Processes { read_at: tiebeam_world::now(), by_group };
        }
        Some((processes.read_at, *processes.by_group.get(&group)?))
    }
}
