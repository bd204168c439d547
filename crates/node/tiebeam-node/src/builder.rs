//! The one way to start a node: [`Node::builder`].

use std::ffi::OsString;
use std::fmt;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use futures::future::BoxFuture;
use serde::Serialize;

use crate::app::Application;
use crate::error::StartError;
use crate::launch::{Launch, Source};
use crate::node::Node;
use crate::program::Program;

/// Starts a [`Node`] with your applications.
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
/// One method says which node it is. If you call several, the last one counts.
///
/// | Method | Node |
/// |---|---|
/// | [`in_memory`](Self::in_memory) | a cluster of one node that forgets its data, for tests |
/// | [`dir`](Self::dir) | a cluster of one node that keeps its data in a directory |
/// | [`join`](Self::join) | an edge of such a cluster, in a second process |
/// | [`config_file`](Self::config_file) | a core or an edge of any cluster |
/// | none of them | the node that [`set`](Self::set) and the environment configure, if either has `cluster.cores` or `cluster.seeds`; otherwise a single node at the default ports, with its data in `.tiebeam/single` |
///
/// If a deployment runs the program with `process.node`, the node is an edge of that cluster, unless it is in memory.
///
/// [`start`](Self::start) starts the node in your Tokio runtime. [`run`](Self::run) makes it the whole program.
#[must_use = "a builder does nothing until `start` or `run` is called"]
pub struct NodeBuilder {
    launch: Launch,
    arguments: Option<Vec<OsString>>,
}

impl Node {
    /// Returns the builder that starts a node.
    pub fn builder() -> NodeBuilder {
        NodeBuilder { launch: Launch::default(), arguments: None }
    }
}

impl NodeBuilder {
    /// Adds an application: a durable actor such as `Counter::APP`, a workflow, or an [`Application`] of your own.
    pub fn app(mut self, app: impl Application) -> Self {
        self.launch.add_app(Arc::new(app));
        self
    }

    /// Adds an application that runs only if the node's configuration has its section `[apps.NAME]`.
    ///
    /// Without a [`config_file`](Self::config_file), [`set`](Self::set) one of the section's keys.
    pub fn optional_app(mut self, app: impl Application) -> Self {
        self.launch.add_optional_app(Arc::new(app));
        self
    }

    /// Keeps the node's data in memory, and loses it when the node stops.
    pub fn in_memory(mut self) -> Self {
        self.launch.source = Source::Memory;
        self
    }

    /// Keeps the node's data in `dir`, where keys, topics and workflows still are at the next start.
    ///
    /// The first start creates the directory with all that a node needs: certificates, a secret and free addresses on
    /// this machine. Each start generates the configuration `core-1.toml` anew, and warns if that drops an edit. Change
    /// keys with [`set`](Self::set) instead.
    pub fn dir(mut self, dir: impl Into<PathBuf>) -> Self {
        self.launch.source = Source::Dir(dir.into());
        self
    }

    /// Makes the node an edge of the node that another process on this machine runs with [`dir`](Self::dir).
    ///
    /// Both see the same keys, topics, workflows and actors. Up to 16 nodes can join, also at once.
    pub fn join(mut self, dir: impl Into<PathBuf>) -> Self {
        self.launch.source = Source::Join(dir.into());
        self
    }

    /// Reads the node's configuration from a TOML file, as `tiebeam node run --config` does.
    pub fn config_file(mut self, path: impl Into<PathBuf>) -> Self {
        self.launch.source = Source::File(path.into());
        self
    }

    /// Sets a key of the configuration. It replaces the file's value, and `TIEBEAM_SECTION_KEY` variables replace both.
    ///
    /// ```
    /// # use tiebeam_node as tiebeam;
    /// let builder = tiebeam::Node::builder().set("node.zone", "eu-west-1a").set("apps.shop.currency", "EUR");
    /// ```
    ///
    /// The start fails if the key is unknown or the value is wrong. A node that generates its own configuration also
    /// refuses the keys by which its cluster finds and trusts it: `node.id`, `node.name`, `node.role`, `node.dir`,
    /// `listen.quic`, `tls.ca`, `tls.cert`, `tls.key`, `cluster.name`, `cluster.cookie`, `cluster.cores` and
    /// `cluster.seeds`.
    pub fn set(mut self, key: &str, value: impl Serialize) -> Self {
        self.launch.keys.set(key, toml::Value::try_from(value));
        self
    }

    /// Gives [`run`](Self::run) these arguments instead of the process's, for a program that has its own command line.
    ///
    /// [`start`](Self::start) reads no command line, and fails if it is given one.
    pub fn args(mut self, arguments: impl IntoIterator<Item: Into<OsString>>) -> Self {
        self.arguments = Some(arguments.into_iter().map(Into::into).collect());
        self
    }

    /// Starts the node in the current Tokio runtime.
    ///
    /// It returns once the node listens and its data is open, and with [`join`](Self::join) once both nodes are
    /// connected. Applications start in the background, and are retried if they fail.
    ///
    /// It installs no logger; call [`telemetry::install`](crate::telemetry::install) first to see the node's log.
    ///
    /// The first start of a configured node waits up to 30 s for a seed, and so does a core with damaged data for the
    /// other cores.
    ///
    /// # Errors
    /// Returns [`StartError`] with the cause, for instance if another process runs a node in the same directory.
    /// Nothing is left running then.
    pub fn start(self) -> BoxFuture<'static, Result<Node, StartError>> {
        if self.arguments.is_some() {
            return Box::pin(std::future::ready(Err(StartError::UnreadArguments)));
        }
        Box::pin(self.launch.start_connected())
    }

    /// Runs the node as the whole program, until SIGTERM or Ctrl-C.
    ///
    /// ```no_run
    /// # use tiebeam_node as tiebeam;
    /// fn main() -> std::process::ExitCode {
    ///     tiebeam::Node::builder().dir("data").run()
    /// }
    /// ```
    ///
    /// It starts a runtime, logs to standard error unless the program has a `tracing` subscriber, and then
    /// [serves](Node::serve). It also reads the command line:
    ///
    /// | Arguments | Effect |
    /// |---|---|
    /// | `--config FILE` | starts the node of that file, whatever the builder says |
    /// | `replay --to ADDRESS` | starts no node, but checks the program's workflows against a cluster's running instances |
    ///
    /// The exit status is 1 if the node can't start or `replay` fails, and 2 for a wrong command line.
    ///
    /// # Panics
    /// If it is called within a Tokio runtime. Use [`start`](Self::start) there.
    pub fn run(self) -> ExitCode {
        let arguments = self.arguments.unwrap_or_else(|| std::env::args_os().skip(1).collect());
        Program::new(self.launch, &arguments).run()
    }
}

impl fmt::Debug for NodeBuilder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeBuilder").field("launch", &self.launch).finish_non_exhaustive()
    }
}
