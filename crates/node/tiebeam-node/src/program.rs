//! Runs a node as the whole of a program.

#[cfg(feature = "durable")]
mod replay;

use std::ffi::OsString;
use std::fmt;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_api::LogLevel;
use tokio::signal::unix::{SignalKind, signal};

#[cfg(feature = "durable")]
use self::replay::Replay;
use crate::app::{AppError, Application};
use crate::config::{Config, ConfigError, ConfigSource};
use crate::error::StartError;
use crate::local::{self, KAFKA, LocalError, Ports};
use crate::node::Node;
use crate::telemetry;

/// The directory of the node that runs without a configuration.
const SINGLE_DIR: &str = ".tiebeam/single";

/// The longest time for stopping a node whose parent has ended, and so can't kill it any more.
const ORPHAN_STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// How often the program checks whether a clone has displaced its node.
const DISPLACEMENT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The first arguments with which a [`LocalCluster`](local::LocalCluster) starts a node.
const AS_CHILD: [&str; 3] = ["node", "run", "--exit-with-stdin"];

const USAGE: &str = "\
Runs a node until SIGTERM or Ctrl-C. SIGHUP reloads its configuration.

Options:
      --config FILE  The node's configuration. Without one, the environment configures the node if it has
                     TIEBEAM_CLUSTER_CORES or TIEBEAM_CLUSTER_SEEDS; otherwise a single node runs on loopback, with its
                     data in .tiebeam/single
  -h, --help         Print this help

replay --to ADDRESS [--dir DIR] [--name NAME]
  Runs no node of the cluster, but checks this program's workflow code against the cluster's unfinished instances. Runs
  no step and changes nothing. Names each instance that would get stuck, and then exits with status 1.

      --to ADDRESS   Where a node listens for other nodes; without a port 4400
      --dir DIR      The directory of ca.pem, of an administrator's certificate and key, and of the file cookie unless
                     TIEBEAM_CLUSTER_COOKIE is set [default: ca]
      --name NAME    The name in the certificate [default: admin]";

/// A program that is a node, with applications of its own.
///
/// It reads the configuration as `tiebeam node run` does, installs logging unless the program has a subscriber, and
/// starts its own runtime. It reloads the configuration at SIGHUP, and stops gracefully at SIGTERM or Ctrl-C. A
/// second such signal ends it at once.
///
/// ```no_run
/// # use tiebeam_node::{Program, WorkflowApp};
/// fn main() -> std::process::ExitCode {
///     let echo = WorkflowApp::new("echo", |_node, _workflow, input| async move { Ok(input) });
///     Program::from_args().app(echo).run()
/// }
/// ```
#[must_use = "a program does nothing until it is run"]
pub struct Program {
    arguments: Arguments,
    apps: Vec<Arc<dyn Application>>,
    /// The names of the applications that run even without a section.
    always: Vec<&'static str>,
    parent_ended: Option<BoxFuture<'static, ()>>,
}

#[derive(Debug, PartialEq, Eq)]
enum Arguments {
    Run {
        config: Option<PathBuf>,
    },
    #[cfg(feature = "durable")]
    Replay(Replay),
    Help,
    Invalid(String),
}

/// Why a [`Program`] doesn't run, or has ended by itself.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProgramError {
    /// The command line isn't valid.
    #[error("{0}; hint: see --help")]
    Arguments(String),
    /// The files of a single node can't be made.
    #[error(transparent)]
    Local(#[from] LocalError),
    /// The configuration can't be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The node can't start.
    #[error(transparent)]
    Start(#[from] StartError),
    /// The operating system refused threads or signal handlers.
    #[error("runtime can't be started")]
    Runtime(#[source] std::io::Error),
    /// The command `replay` can't read the cluster's instances.
    #[error("workflows can't be replayed")]
    Replay(#[source] AppError),
    /// The command `replay` found instances that this program's code would make stuck. These are their ids.
    #[error("the code doesn't match {} of the running workflows; hint: guard the change with wf.patched", .0.len())]
    WouldGetStuck(Vec<String>),
    /// The node has stopped, because a clone took its place while it was cut off. Only a new start gets that place back.
    #[error("another process has run with this node's id; hint: start it again")]
    Displaced,
}

impl Program {
    /// Makes a program whose command line is `[node run] [--config FILE]`, or `replay --to ADDRESS` to check its
    /// workflow code against a cluster before it is deployed.
    pub fn from_args() -> Self {
        Self::with_args(std::env::args_os().skip(1))
    }

    /// As [`Program::from_args`], with these arguments after the name of the program.
    pub fn with_args(arguments: impl IntoIterator<Item: Into<OsString>>) -> Self {
        let arguments: Vec<OsString> = arguments.into_iter().map(Into::into).collect();
        match arguments.strip_prefix(&AS_CHILD.map(OsString::from)) {
            Some(rest) => Self::new(parse(rest.iter().cloned())).stop_with_stdin(),
            None => Self::new(parse(arguments.into_iter())),
        }
    }

    /// Makes a program that reads its command line by itself. `config` means the same as `--config`.
    pub fn with_config(config: Option<PathBuf>) -> Self {
        Self::new(Arguments::Run { config })
    }

    /// Adds an application that runs on every node. Its section `[apps.NAME]` is optional.
    pub fn app(mut self, app: impl Application) -> Self {
        self.always.push(app.name());
        self.optional_apps([Arc::new(app) as _])
    }

    /// Adds an application that runs only on nodes whose configuration has its section `[apps.NAME]`.
    pub fn optional_app(self, app: impl Application) -> Self {
        self.optional_apps([Arc::new(app) as _])
    }

    /// Adds several applications as [`Program::optional_app`] does.
    pub fn optional_apps(mut self, apps: impl IntoIterator<Item = Arc<dyn Application>>) -> Self {
        self.apps.extend(apps);
        self
    }

    /// Also stops the node when `parent_ended` completes, and gives any stop 30 seconds.
    #[doc(hidden)]
    pub fn stop_with_parent(self, parent_ended: BoxFuture<'static, ()>) -> Self {
        Self { parent_ended: Some(parent_ended), ..self }
    }

    /// Also stops the node when its standard input ends.
    #[doc(hidden)]
    pub fn stop_with_stdin(self) -> Self {
        self.stop_with_parent(Box::pin(end_of_stdin()))
    }

    /// Runs the node until it is told to stop. Prints an error to standard error in the format of the log, and returns
    /// the exit status: 0, 1 if the node can't start or needs a restart or if `replay` fails, or 2 for a wrong command
    /// line.
    ///
    /// # Panics
    /// If it is called within a runtime of tokio. Use [`Node::start`] there.
    pub fn run(self) -> ExitCode {
        let Err(error) = self.try_run() else { return ExitCode::SUCCESS };
        let hint = if let ProgramError::Start(error) = &error { error.hint() } else { None };
        let hint = hint.map(|hint| format!("; hint: {hint}")).unwrap_or_default();
        telemetry::report(LogLevel::Error, format!("{}{hint}", tiebeam_world::error_chain(&error)));
        ExitCode::from(if matches!(error, ProgramError::Arguments(_)) { 2 } else { 1 })
    }

    /// As [`Program::run`], but returns the error.
    ///
    /// # Errors
    /// Returns [`ProgramError`]. Nothing is left running then.
    ///
    /// # Panics
    /// As [`Program::run`].
    pub fn try_run(self) -> Result<(), ProgramError> {
        let Self { arguments, apps, always, parent_ended } = self;
        let path = match arguments {
            Arguments::Run { config } => config_file(config),
            #[cfg(feature = "durable")]
            Arguments::Replay(replay) => return run_replay(&replay, &apps),
            Arguments::Invalid(reason) => return Err(ProgramError::Arguments(reason)),
            Arguments::Help => {
                let _ = writeln!(std::io::stdout(), "{USAGE}");
                return Ok(());
            }
        };

        crate::process::disable_huge_pages();

        // Logging is installed before any error is returned, and before the configuration is checked and warns.
        let source = ConfigSource::read(path.as_ref().ok().and_then(Option::as_deref)).with_host();
        telemetry::install_with(source.log_format());

        let path = path?;
        let config = parse_config(source, &always)?;
        let read_again = || parse_config(ConfigSource::read(path.as_deref()).with_host(), &always);

        tracing::debug!(?path, "start: configuration is valid, starting the runtime");
        let runtime = build_runtime()?;
        let result = runtime.block_on(serve(config, apps, read_again, parent_ended));
        // Blocked threads must not keep the process of a stopped node alive.
        runtime.shutdown_background();
        result
    }

    const fn new(arguments: Arguments) -> Self {
        Self { arguments, apps: Vec::new(), always: Vec::new(), parent_ended: None }
    }
}

impl fmt::Debug for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let apps: Vec<&str> = self.apps.iter().map(|app| app.name()).collect();
        f.debug_struct("Program").field("arguments", &self.arguments).field("apps", &apps).finish_non_exhaustive()
    }
}

/// Parses the configuration, and gives each of the applications `always` an empty section if it has none.
fn parse_config(source: ConfigSource, always: &[&str]) -> Result<Config, ConfigError> {
    let mut config = source.parse()?;
    for name in always {
        config.apps.entry((*name).to_owned()).or_default();
    }
    Ok(config)
}

fn build_runtime() -> Result<tokio::runtime::Runtime, ProgramError> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(ProgramError::Runtime)
}

#[cfg(feature = "durable")]
fn run_replay(replay: &Replay, apps: &[Arc<dyn Application>]) -> Result<(), ProgramError> {
    let runtime = build_runtime()?;
    let report = runtime.block_on(replay.run(apps));
    runtime.shutdown_background();

    let report = report.map_err(ProgramError::Replay)?;
    let _ = std::io::stdout().write_all(replay::describe(&report).as_bytes());
    let ids: Vec<String> = report.would_get_stuck.into_iter().map(|mismatch| mismatch.id).collect();
    if ids.is_empty() { Ok(()) } else { Err(ProgramError::WouldGetStuck(ids)) }
}

/// Starts the node, reloads its configuration with `read` at each SIGHUP, and stops it when there is a cause.
async fn serve(
    config: Config,
    apps: Vec<Arc<dyn Application>>,
    read: impl Fn() -> Result<Config, ConfigError>,
    parent_ended: Option<BoxFuture<'static, ()>>,
) -> Result<(), ProgramError> {
    // The handlers are installed before the start, so that no signal during it ends the process.
    let listen = |kind| signal(kind).map_err(ProgramError::Runtime);
    let mut terminate = listen(SignalKind::terminate())?;
    let mut interrupt = listen(SignalKind::interrupt())?;
    let _hangup = listen(SignalKind::hangup())?;
    let mut stop_signal = async || {
        tokio::select! {
            _ = terminate.recv() => "received SIGTERM",
            _ = interrupt.recv() => "received Ctrl-C",
        }
    };

    let node = Node::start(config, apps).await?;
    let has_parent = parent_ended.is_some();
    let stop_timeout = if has_parent { ORPHAN_STOP_TIMEOUT } else { Duration::MAX };
    let parent_ended = parent_ended.unwrap_or_else(|| Box::pin(std::future::pending()));

    let (cause, result) = tokio::select! {
        cause = stop_signal() => (cause, Ok(())),
        () = parent_ended => ("standard input has ended", Ok(())),
        () = until_displaced(&node) => ("a clone has taken this node's place", Err(ProgramError::Displaced)),
        never = node.reload_on_hangup(read) => match never {},
    };

    tracing::info!("stopping: {cause}");
    tokio::select! {
        stopped = tiebeam_world::timeout(stop_timeout, node.stop()) => {
            if stopped.is_err() {
                tracing::debug!(?stop_timeout, "stop takes too long for a node with a parent, ending without it");
            }
        }
        cause = stop_signal() => tracing::warn!("ending without a graceful stop: {cause}"),
    }
    result
}

/// Waits until only a restart can bring the node back. Most supervisors ask no probe, and restart what has failed.
async fn until_displaced(node: &Node) {
    while !node.handle().cluster().is_displaced() {
        tiebeam_world::tick(DISPLACEMENT_CHECK_INTERVAL).await;
    }
}

/// Waits on a separate thread, since a read of standard input can't be cancelled and would delay the end of the
/// runtime.
async fn end_of_stdin() {
    let (tx, rx) = tokio::sync::oneshot::channel::<()>();
    std::thread::spawn(move || {
        let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
        drop(tx);
    });
    // The thread never sends a value. Dropping the sender signals its end.
    let _ = rx.await;
}

/// Returns the file to read; `None` if the environment has the whole configuration.
fn config_file(given: Option<PathBuf>) -> Result<Option<PathBuf>, LocalError> {
    let names_cluster =
        || ["TIEBEAM_CLUSTER_CORES", "TIEBEAM_CLUSTER_SEEDS"].iter().any(|name| std::env::var_os(name).is_some());
    if given.is_some() || ConfigSource::is_hosted() || names_cluster() {
        return Ok(given);
    }

    // Nothing configures the node, so it gets the files of a cluster with a single core.
    let kafka = if cfg!(feature = "node") { KAFKA } else { "" };
    let nodes =
        local::lay_out(SINGLE_DIR.as_ref(), 1, 0, Ports::Default, |_| [kafka, local::SERVICES_ON_CORE].concat())?;
    Ok(nodes.into_iter().next().map(|node| node.config))
}

fn parse(arguments: impl Iterator<Item = OsString>) -> Arguments {
    let arguments: Vec<OsString> = arguments.collect();
    if arguments.iter().any(|argument| argument == "-h" || argument == "--help") {
        return Arguments::Help;
    }

    // With these words, the image of a program can take the place of the image of `tiebeam`.
    let arguments = arguments.strip_prefix(&["node", "run"].map(OsString::from)).unwrap_or(&arguments);
    let mut arguments = arguments.iter().cloned().peekable();

    if arguments.next_if(|first| first == "replay").is_some() {
        #[cfg(feature = "durable")]
        return match Replay::parse(arguments) {
            Ok(replay) => Arguments::Replay(replay),
            Err(error) => Arguments::Invalid(error.to_string()),
        };
        #[cfg(not(feature = "durable"))]
        return Arguments::Invalid("replay needs the feature `durable`, which this program lacks".to_owned());
    }

    let mut config = None;
    while let Some(argument) = arguments.next() {
        let path = match argument.to_str() {
            Some("--config") => arguments.next(),
            Some(text) if let Some(path) = text.strip_prefix("--config=") => Some(path.into()),
            _ => return Arguments::Invalid(format!("unexpected argument {argument:?}")),
        };
        let Some(path) = path.filter(|path| !path.is_empty()) else {
            return Arguments::Invalid("--config needs the path of a file".to_owned());
        };
        if config.replace(PathBuf::from(path)).is_some() {
            return Arguments::Invalid("--config is given twice".to_owned());
        }
    }
    Arguments::Run { config }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn program_can_be_a_node_of_a_local_cluster() {
        let program = Program::with_args(AS_CHILD.into_iter().chain(["--config", "a.toml"]));
        assert!(
            program.arguments == Arguments::Run { config: Some("a.toml".into()) } && program.parent_ended.is_some()
        );
    }

    #[test]
    fn command_line_has_at_most_one_configuration_and_nothing_else() {
        let parsed = |line: &str| parse(line.split_whitespace().map(OsString::from));
        let invalid = |reason: &str| Arguments::Invalid(reason.to_owned());
        assert_eq!(parsed(""), Arguments::Run { config: None });
        assert_eq!(parsed("--config a.toml"), Arguments::Run { config: Some("a.toml".into()) });
        assert_eq!(parsed("--config=a.toml"), parsed("--config a.toml"));
        assert_eq!(parsed("node run --config a.toml"), parsed("--config a.toml"));
        assert_eq!(parsed("--config a.toml --help"), Arguments::Help);
        assert_eq!(parsed("--config"), invalid("--config needs the path of a file"));
        assert_eq!(parsed("--config=a --config=b"), invalid("--config is given twice"));
        assert_eq!(parsed("a.toml"), invalid("unexpected argument \"a.toml\""));
    }
}
