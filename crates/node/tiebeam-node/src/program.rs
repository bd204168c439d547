//! Runs a node as the whole of a program.

#[cfg(feature = "durable")]
mod replay;

use std::ffi::OsString;
use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_api::LogLevel;
use tokio::signal::unix::{Signal, SignalKind, signal};

#[cfg(feature = "durable")]
use self::replay::Replay;
use crate::app::AppError;
use crate::config::ConfigError;
use crate::error::StartError;
use crate::launch::{Launch, Source};
use crate::local::LocalError;
use crate::node::Node;
use crate::systemd::ServiceManager;
use crate::telemetry;

/// The longest time for stopping a node whose parent has ended, and so can't kill it any more.
const ORPHAN_STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// How often the program checks whether a clone has displaced its node.
const DISPLACEMENT_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The most worker threads that a node accepts.
const WORKERS_LIMIT: usize = 4_096;

/// The first arguments with which a [`LocalCluster`](crate::local::LocalCluster) starts a node.
const AS_CHILD: [&str; 3] = ["node", "run", "--exit-with-stdin"];

const USAGE: &str = "\
Runs a node until SIGTERM or Ctrl-C. SIGHUP reloads its configuration.

Options:
      --config FILE  The node's configuration. If the program has none of its own either, the environment configures the
                     node if it has TIEBEAM_CLUSTER_CORES or TIEBEAM_CLUSTER_SEEDS; otherwise a single node runs on
                     loopback, with its data in .tiebeam/single
  -h, --help         Print this help

replay --to ADDRESS [--dir DIR] [--name NAME]
  Runs no node of the cluster, but checks this program's workflow code against the cluster's unfinished instances. Runs
  no step and changes nothing. Names each instance that would get stuck, and then exits with status 1.

      --to ADDRESS   Where a node listens for other nodes; without a port 4400
      --dir DIR      The directory of ca.pem, of an administrator's certificate and key, and of the file cookie unless
                     TIEBEAM_CLUSTER_COOKIE is set [default: ca]
      --name NAME    The name in the certificate [default: admin]";

/// Completes when the process that has started this one ends.
pub(crate) type ParentEnded = BoxFuture<'static, ()>;

/// A node with the command line of the program that it is.
pub(crate) struct Program {
    pub(crate) launch: Launch,
    arguments: Arguments,
    /// Also stops the node, and limits the time of any stop.
    pub(crate) parent_ended: Option<ParentEnded>,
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

/// Why a node that is the whole program doesn't run, or has ended by itself.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProgramError {
    /// The command line isn't valid.
    #[error("{0}; hint: see --help")]
    Arguments(String),
    /// The variable that sets the number of worker threads has this invalid value.
    #[error("TOKIO_WORKER_THREADS is {0:?}; expected a number from 1 to 4096")]
    WorkerThreads(String),
    /// The files of a single node can't be made.
    #[error(transparent)]
    Local(#[from] LocalError),
    /// The configuration can't be used.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The node can't start.
    #[error(transparent)]
    Start(StartError),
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

impl From<StartError> for ProgramError {
    fn from(error: StartError) -> Self {
        match error {
            StartError::Local(error) => Self::Local(error),
            StartError::Config(error) => Self::Config(error),
            error => Self::Start(error),
        }
    }
}

impl Program {
    /// Parses `arguments`, which don't include the program's name.
    pub(crate) fn new(launch: Launch, arguments: &[OsString]) -> Self {
        let as_child = arguments.strip_prefix(&AS_CHILD.map(OsString::from));
        let parent_ended = as_child.map(|_| end_of_stdin());
        Self { launch, arguments: parse(as_child.unwrap_or(arguments).iter().cloned()), parent_ended }
    }

    /// Runs the node until it is told to stop. Prints an error in the format of the log, and returns the exit status.
    pub(crate) fn run(self) -> ExitCode {
        let Err(error) = self.try_run() else { return ExitCode::SUCCESS };
        let hint = if let ProgramError::Start(error) = &error { error.hint() } else { None };
        let hint = hint.map(|hint| format!("; hint: {hint}")).unwrap_or_default();
        telemetry::report(LogLevel::Error, format!("{}{hint}", tiebeam_world::error_chain(&error)));
        ExitCode::from(if matches!(error, ProgramError::Arguments(_)) { 2 } else { 1 })
    }

    pub(crate) fn try_run(self) -> Result<(), ProgramError> {
        let Self { mut launch, arguments, parent_ended } = self;
        match arguments {
            Arguments::Run { config: Some(path) } => launch.source = Source::File(path),
            Arguments::Run { config: None } => {}
            #[cfg(feature = "durable")]
            Arguments::Replay(replay) => return run_replay(&replay, launch.apps()),
            Arguments::Invalid(reason) => return Err(ProgramError::Arguments(reason)),
            Arguments::Help => {
                let _ = writeln!(std::io::stdout(), "{USAGE}");
                return Ok(());
            }
        }

        crate::process::disable_huge_pages();

        // Logging is installed before any error is returned, and before preparing or checking a configuration warns.
        let source = launch.read_without_generated();
        telemetry::install_with(source.log_format());

        // The user's file may be a pipe, which can be read only once.
        let has_file = matches!(launch.source, Source::File(_));
        let prepared = launch.prepare()?;
        let config = if has_file { prepared.loader.parse(source)? } else { prepared.loader.load()? };

        tracing::debug!("start: configuration is valid, starting the runtime");
        let runtime = build_runtime()?;
        let result = runtime.block_on(async {
            // The handlers are installed before the start, so that no signal during it ends the process.
            let signals = Signals::install()?;
            let node = prepared.start(config).await?;
            serve(node, signals, parent_ended).await
        });
        // Blocked threads must not keep the process of a stopped node alive.
        runtime.shutdown_background();
        result
    }
}

impl Node {
    /// Serves until SIGTERM or Ctrl-C, and then [stops](Node::stop) gracefully. A second such signal ends the wait for
    /// that stop. SIGHUP [reloads the configuration](Node::reload_config). In a unit with `Type=notify`, systemd
    /// learns when the node is ready.
    ///
    /// ```no_run
    /// # use tiebeam_node as tiebeam;
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let node = tiebeam::Node::builder().config_file("node.toml").start().await?;
    /// node.handle().kv().put("started", "yes").await?;
    /// node.serve().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// Returns [`ProgramError::Displaced`] if the node has stopped because a clone took its place.
    pub fn serve(self) -> BoxFuture<'static, Result<(), ProgramError>> {
        Box::pin(async move { serve(self, Signals::install()?, None).await })
    }
}

/// Signals within this time count as one. `timeout` and some supervisors signal a process and then its whole group.
const SAME_SIGNAL_WITHIN: Duration = Duration::from_millis(250);

/// The handlers of the signals that would otherwise end the process.
struct Signals {
    terminate: Signal,
    interrupt: Signal,
    _hangup: Signal,
}

impl Signals {
    fn install() -> Result<Self, ProgramError> {
        let listen = |kind| signal(kind).map_err(ProgramError::Runtime);
        Ok(Self {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
            _hangup: listen(SignalKind::hangup())?,
        })
    }

    /// Waits for a signal that stops the node, and names it for the log.
    async fn stop(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "received SIGTERM",
            _ = self.interrupt.recv() => "received Ctrl-C",
        }
    }

    /// As [`Signals::stop`], but ignores the signals that belong to the first one.
    async fn repeated_stop(&mut self) -> &'static str {
        let began = tiebeam_world::now();
        loop {
            let cause = self.stop().await;
            if tiebeam_world::now().since(began) >= SAME_SIGNAL_WITHIN {
                return cause;
            }
            tracing::debug!(cause, "signal has come together with the first one, so the graceful stop goes on");
        }
    }
}

fn build_runtime() -> Result<tokio::runtime::Runtime, ProgramError> {
    if let Some(value) = std::env::var_os("TOKIO_WORKER_THREADS") {
        check_worker_threads(&value.to_string_lossy())?;
    }
    tokio::runtime::Builder::new_multi_thread().enable_all().build().map_err(ProgramError::Runtime)
}

/// Refuses the values of `TOKIO_WORKER_THREADS` at which tokio would panic.
fn check_worker_threads(value: &str) -> Result<(), ProgramError> {
    let is_valid = value.parse().is_ok_and(|count| (1..=WORKERS_LIMIT).contains(&count));
    if is_valid { Ok(()) } else { Err(ProgramError::WorkerThreads(value.to_owned())) }
}

#[cfg(feature = "durable")]
fn run_replay(replay: &Replay, apps: &[std::sync::Arc<dyn crate::Application>]) -> Result<(), ProgramError> {
    let runtime = build_runtime()?;
    let report = runtime.block_on(replay.run(apps));
    runtime.shutdown_background();

    let report = report.map_err(ProgramError::Replay)?;
    let _ = std::io::stdout().write_all(replay::describe(&report).as_bytes());
    let ids: Vec<String> = report.would_get_stuck.into_iter().map(|mismatch| mismatch.id).collect();
    if ids.is_empty() { Ok(()) } else { Err(ProgramError::WouldGetStuck(ids)) }
}

/// Reloads the node's configuration at each SIGHUP, and stops the node when there is a cause.
async fn serve(node: Node, mut signals: Signals, parent_ended: Option<ParentEnded>) -> Result<(), ProgramError> {
    let has_parent = parent_ended.is_some();
    let stop_timeout = if has_parent { ORPHAN_STOP_TIMEOUT } else { Duration::MAX };
    let parent_ended = parent_ended.unwrap_or_else(|| Box::pin(std::future::pending()));

    let manager = ServiceManager::from_environment();
    let (cause, result) = tokio::select! {
        cause = signals.stop() => (cause, Ok(())),
        () = parent_ended => ("standard input has ended", Ok(())),
        () = until_displaced(&node) => ("a clone has taken this node's place", Err(ProgramError::Displaced)),
        never = node.apply_at_each_hangup(|| node.read_config()) => match never {},
        never = manager.follow(&node) => match never {},
    };

    manager.report_stop();
    tracing::info!("stopping: {cause}");
    tokio::select! {
        stopped = tiebeam_world::timeout(stop_timeout, node.stop()) => {
            if stopped.is_err() {
                tracing::debug!(?stop_timeout, "stop takes too long for a node with a parent, ending without it");
            }
        }
        cause = signals.repeated_stop() => tracing::warn!("ending without a graceful stop: {cause}"),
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
pub(crate) fn end_of_stdin() -> ParentEnded {
    Box::pin(async {
        let (tx, rx) = tokio::sync::oneshot::channel::<()>();
        std::thread::spawn(move || {
            let _ = std::io::copy(&mut std::io::stdin(), &mut std::io::sink());
            drop(tx);
        });
        // The thread never sends a value. Dropping the sender signals its end.
        let _ = rx.await;
    })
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
        let arguments: Vec<OsString> = AS_CHILD.into_iter().chain(["--config", "a.toml"]).map(Into::into).collect();
        let program = Program::new(Launch::default(), &arguments);
        assert!(
            program.arguments == Arguments::Run { config: Some("a.toml".into()) } && program.parent_ended.is_some()
        );
    }

    #[test]
    fn number_of_worker_threads_is_from_1_to_4096() {
        let accepted = ["1", "4096", "0", "4097", "x", ""].map(|value| check_worker_threads(value).is_ok());
        assert_eq!(accepted, [true, true, false, false, false, false]);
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
