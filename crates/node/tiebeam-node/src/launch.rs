//! Turns the choices of a builder into a running node: prepares its files, reads its configuration, and starts it.

use std::fmt;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::app::Application;
use crate::config::{Config, ConfigError, ConfigLoader, ConfigSource, ProgramKeys};
use crate::embedded;
use crate::error::StartError;
use crate::local::{self, KAFKA, LocalError, Ports};
use crate::node::{Node, start_with_config};
use crate::temporary_dir::TemporaryDir;

/// The directory of the node that runs without a configuration.
const SINGLE_DIR: &str = ".tiebeam/single";

/// How long a start waits for a connection to the cluster that the node joins.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The keys that a generated configuration decides. The directory's other files and nodes depend on them.
const GENERATED_KEYS: [&str; 12] = [
    "node.id",
    "node.name",
    "node.role",
    "node.dir",
    "listen.quic",
    "tls.ca",
    "tls.cert",
    "tls.key",
    "cluster.name",
    "cluster.cookie",
    "cluster.cores",
    "cluster.seeds",
];

/// Where a node's configuration comes from.
#[derive(Clone, Debug, Default)]
pub(crate) enum Source {
    /// The program's keys and the environment, if they name a cluster. Otherwise the node runs alone in [`SINGLE_DIR`].
    #[default]
    Environment,
    /// A new temporary directory.
    Memory,
    /// The directory of an embedded core.
    Dir(PathBuf),
    /// The directory of the embedded core that this node joins as an edge.
    Join(PathBuf),
    /// A file that the user has written.
    File(PathBuf),
}

/// A node that isn't started yet.
#[derive(Default)]
pub(crate) struct Launch {
    pub(crate) source: Source,
    pub(crate) keys: ProgramKeys,
    apps: Vec<Arc<dyn Application>>,
}

/// A node whose files exist.
pub(crate) struct Prepared {
    pub(crate) loader: ConfigLoader,
    apps: Vec<Arc<dyn Application>>,
    files: Files,
}

/// The files of a node, and what must live as long as the node uses them.
enum Files {
    /// A file or the environment has the configuration.
    Configured(Option<PathBuf>),
    /// The node that runs this process for a deployment has written the configuration.
    Hosted,
    Memory {
        config: PathBuf,
        dir: TemporaryDir,
    },
    Core {
        config: PathBuf,
    },
    Edge {
        config: PathBuf,
        lock: File,
    },
}

impl Launch {
    /// Adds an application that runs even without a section in the configuration.
    pub(crate) fn add_app(&mut self, app: Arc<dyn Application>) {
        self.keys.enable_app(app.name());
        self.apps.push(app);
    }

    pub(crate) fn add_optional_app(&mut self, app: Arc<dyn Application>) {
        self.apps.push(app);
    }

    #[cfg(feature = "durable")]
    pub(crate) fn apps(&self) -> &[Arc<dyn Application>] {
        &self.apps
    }

    /// Reads what the user has configured, which needs no prepared files.
    pub(crate) fn read_without_generated(&self) -> ConfigSource {
        let path = if let Source::File(path) = &self.source { Some(path.clone()) } else { None };
        ConfigLoader::with_host(path, self.keys.clone()).read()
    }

    /// Writes the certificates and the configuration of a node that has none.
    pub(crate) fn prepare(self) -> Result<Prepared, StartError> {
        let files = Files::prepare(&self.source, &self.keys)?;

        let loader = match &files {
            Files::Configured(path) => ConfigLoader::with_host(path.clone(), self.keys),
            Files::Hosted => ConfigLoader::with_host(None, self.keys),
            Files::Memory { config, .. } | Files::Core { config } | Files::Edge { config, .. } => {
                ConfigLoader::without_host(config.clone(), self.keys)
            }
        };
        tracing::debug!(source = ?self.source, is_hosted = matches!(files, Files::Hosted), "start: files are prepared");
        Ok(Prepared { loader, apps: self.apps, files })
    }

    /// Starts the node, and waits for the cluster that it joins, so that the caller's first requests succeed.
    pub(crate) async fn start_connected(self) -> Result<Node, StartError> {
        let source = self.source.clone();
        let prepared = self.prepare()?;
        let is_hosted = matches!(prepared.files, Files::Hosted);
        let config = prepared.loader.load()?;
        let node = prepared.start(config).await?;

        if is_hosted {
            wait_for_majority(&node).await;
        } else if let Source::Join(dir) = source {
            return wait_for_embedded_core(node, &dir).await;
        }
        Ok(node)
    }
}

impl fmt::Debug for Launch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let apps: Vec<&str> = self.apps.iter().map(|app| app.name()).collect();
        f.debug_struct("Launch").field("source", &self.source).field("apps", &apps).finish_non_exhaustive()
    }
}

impl Prepared {
    /// Starts the node with the configuration that [`Self::loader`] has returned.
    pub(crate) async fn start(self, config: Config) -> Result<Node, StartError> {
        let mut node = match self.files {
            Files::Configured(_) | Files::Hosted => start_with_config(config, self.apps).await?,
            Files::Memory { .. } | Files::Core { .. } | Files::Edge { .. } => {
                embedded::start(config, self.apps).await?
            }
        };

        node.loader = Some(Box::new(self.loader));
        match self.files {
            Files::Memory { dir, .. } => node.temporary = Some(dir),
            Files::Edge { lock, .. } => node.edge_lock = Some(lock),
            Files::Configured(_) | Files::Hosted | Files::Core { .. } => {}
        }
        Ok(node)
    }
}

impl Files {
    fn prepare(source: &Source, keys: &ProgramKeys) -> Result<Self, StartError> {
        match source {
            Source::Memory => {
                refuse_generated_keys(keys)?;
                let dir = TemporaryDir::new()?;
                Ok(Self::Memory { config: embedded::lay_out_core(dir.path())?, dir })
            }
            Source::File(path) => Ok(Self::Configured(Some(path.clone()))),
            _ if ConfigSource::is_hosted() => Ok(Self::Hosted),
            Source::Environment if names_cluster(keys) => Ok(Self::Configured(None)),
            Source::Environment => {
                refuse_generated_keys(keys)?;
                Ok(Self::Configured(lay_out_single()?))
            }
            Source::Dir(dir) => {
                refuse_generated_keys(keys)?;
                Ok(Self::Core { config: embedded::lay_out_core(dir)? })
            }
            Source::Join(dir) => {
                refuse_generated_keys(keys)?;
                let (edge, lock) = embedded::reserve_edge(dir)?;
                Ok(Self::Edge { config: edge.config, lock })
            }
        }
    }
}

fn names_cluster(keys: &ProgramKeys) -> bool {
    let is_set = |key, variable| keys.contains(key) || std::env::var_os(variable).is_some();
    is_set("cluster.cores", "TIEBEAM_CLUSTER_CORES") || is_set("cluster.seeds", "TIEBEAM_CLUSTER_SEEDS")
}

fn refuse_generated_keys(keys: &ProgramKeys) -> Result<(), ConfigError> {
    let Some(key) = GENERATED_KEYS.into_iter().find(|key| keys.contains(key)) else { return Ok(()) };
    let reason = "this node generates its own configuration, which decides that key; hint: use `config_file`";
    Err(ConfigError::Set { key: key.to_owned(), reason: reason.to_owned() })
}

/// Writes the files of a cluster with a single core at the default ports, and returns its configuration.
fn lay_out_single() -> Result<Option<PathBuf>, LocalError> {
    let kafka = if cfg!(feature = "node") { KAFKA } else { "" };
    let sections = [kafka, local::SERVICES_ON_CORE].concat();
    let nodes = local::lay_out(SINGLE_DIR.as_ref(), 1, 0, Ports::Default, |_| sections.clone())?;
    Ok(nodes.into_iter().next().map(|node| node.config))
}

/// Waits only for a while, because a hosted node must also restart while the cores are away.
async fn wait_for_majority(node: &Node) {
    if tiebeam_world::timeout(CONNECT_TIMEOUT, node.handle().cluster().wait_for_majority()).await.is_err() {
        tracing::debug!(waited = ?CONNECT_TIMEOUT, "hosted node reaches no majority yet, and starts without one");
    }
}

async fn wait_for_embedded_core(node: Node, dir: &Path) -> Result<Node, StartError> {
    let mut events = node.handle().cluster().subscribe();
    if let Ok(Some(_)) = tiebeam_world::timeout(CONNECT_TIMEOUT, events.next()).await {
        // The core may note the connection after this node. It has done so when it answers a request.
        let answer = tiebeam_world::timeout(CONNECT_TIMEOUT, node.handle().context.layout.latest()).await;
        tracing::debug!(has_answered = matches!(answer, Ok(Ok(_))), "joining node is connected to the embedded one");
        return Ok(node);
    }

    tracing::debug!(waited = ?CONNECT_TIMEOUT, "embedded node doesn't answer, so the joining one stops");
    node.stop().await;
    Err(StartError::Unreachable { dir: dir.to_owned() })
}
