//! `tiebeam node`: runs a node, checks its health, or makes its directory.

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use clap::Subcommand;
use tiebeam_commands::health;
use tiebeam_node::local::{KAFKA, Ports};
use tiebeam_node::{Application, Config, Node};

use crate::join;

/// The longest time for stopping a node after its parent has ended.
const ORPHAN_STOP_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// Ask a node whether it is ready for requests: status 0 if it is, else 1, as health checks of containers want it.
    #[command(after_help = "Example: tiebeam node health --live")]
    Health(health::Args),
    /// Get a certificate by token and write a directory that a node can run on; prints the command that runs it.
    #[command(after_help = "Example: tiebeam node join --token tiebeam1-... --address 10.0.0.1:4401 --dir edge-7")]
    Join(join::Args),
    /// Run one node until SIGTERM or Ctrl-C.
    #[command(after_help = "Example: tiebeam node run --config configs/core.toml")]
    Run {
        /// The node's configuration file. Without one, the environment configures the node if it has
        /// TIEBEAM_CLUSTER_CORES; otherwise a single node runs on loopback, with its data in .tiebeam/single.
        #[arg(long)]
        config: Option<PathBuf>,
        /// Stop when standard input ends: for nodes that must not outlive their parent.
        #[arg(long, hide = true)]
        exit_with_stdin: bool,
    },
}

impl NodeCommand {
    /// Whether the command sends a request to a running node.
    pub(crate) const fn asks_node(&self) -> bool {
        matches!(self, Self::Health(_))
    }
}

pub(crate) fn run(command: NodeCommand) -> Result<ExitCode> {
    match command {
        NodeCommand::Health(args) => return health::run(args),
        NodeCommand::Join(args) => writeln!(std::io::stdout(), "{}", join::join(&args)?)?,
        NodeCommand::Run { config, exit_with_stdin } => run_node(config, exit_with_stdin)?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the applications that a node can run if its configuration names them.
fn applications() -> Vec<Arc<dyn Application>> {
    #[cfg(feature = "demo")]
    return tiebeam_demo::applications();
    #[cfg(not(feature = "demo"))]
    Vec::new()
}

fn run_node(config: Option<PathBuf>, exit_with_stdin: bool) -> Result<()> {
    tiebeam_node::disable_huge_pages();
    let path = match config {
        // With this variable, the environment has the whole configuration.
        None if std::env::var_os("TIEBEAM_CLUSTER_CORES").is_none() => {
            let single =
                tiebeam_node::local::lay_out(".tiebeam/single".as_ref(), 1, 0, Ports::Default, |_| KAFKA.to_owned())?;
            Some(single[0].config.clone())
        }
        path => path,
    };
    let read = || Config::read(path.as_deref());
    // Installed before the configuration is read, since its warnings are logged.
    tiebeam_node::telemetry::install();
    let config = read()?;
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let result = runtime.block_on(async {
        let node = Node::start(config, applications()).await?;
        tokio::select! {
            () = stop_signal(exit_with_stdin) => {}
            never = node.reload_on_hangup(read) => match never {},
        }
        match exit_with_stdin {
            // The parent can't kill this node any more if it doesn't stop.
            true => drop(tiebeam_node::world::timeout(ORPHAN_STOP_TIMEOUT, node.stop()).await),
            false => node.stop().await,
        }
        anyhow::Ok(())
    });
    // Blocked threads must not keep the process of a stopped node alive.
    runtime.shutdown_background();
    result
}

/// Waits for SIGTERM, Ctrl-C, or the end of standard input if that is asked for.
async fn stop_signal(exit_with_stdin: bool) {
    // Without a handler, SIGTERM ends the process, so no further action is necessary.
    let Ok(mut terminate) = tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate()) else {
        return std::future::pending().await;
    };
    let stdin = async move {
        match exit_with_stdin {
            true => end_of_stdin().await,
            false => std::future::pending().await,
        }
    };
    tokio::select! {
        _ = terminate.recv() => tracing::info!("stopping: received SIGTERM"),
        _ = tokio::signal::ctrl_c() => tracing::info!("stopping: received Ctrl-C"),
        () = stdin => tracing::info!("stopping: standard input has ended"),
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
