//! `tiebeam node`: runs a node, checks its health, drains it, or makes its directory.

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Result;
use clap::Subcommand;
use tiebeam_commands::{health, http, rebalance};
use tiebeam_node::{Application, Node, NodeBuilder};

use crate::{join, start};

#[derive(Debug, Subcommand)]
pub(crate) enum NodeCommand {
    /// Move all instances of deployments, and all replicas, off a node. It stays in the cluster, and gets no new ones.
    #[command(after_help = "Example: tiebeam node drain edge-1 --wait")]
    Drain(rebalance::DrainArgs),
    /// Ask a node whether it is ready for requests: the exit status is 0 if it is, and 1 otherwise. This suits the
    /// health check of a container.
    #[command(after_help = "Example: tiebeam node health --live")]
    Health(health::Args),
    /// Get a certificate by a token of tiebeam ca token, and write a directory that a node can run on; prints the command that runs it.
    #[command(after_help = "Example: tiebeam node join --token tiebeam1-... --address 10.0.0.1:4401 --dir edge-7")]
    Join(join::Args),
    /// Run one node until SIGTERM or Ctrl-C.
    #[command(after_help = "Example: tiebeam node run --config configs/core.toml")]
    Run {
        /// The node's configuration file. Without one, the environment configures the node if it has
        /// TIEBEAM_CLUSTER_CORES or TIEBEAM_CLUSTER_SEEDS; otherwise a single node runs on loopback, with its data in
        /// .tiebeam/single.
        #[arg(long)]
        config: Option<PathBuf>,
        /// Stop when standard input ends: for nodes that must not outlive their parent.
        #[arg(long, hide = true)]
        exit_with_stdin: bool,
    },
    /// Set this host up as the first or a further node of a cluster, unless it is one already, and start the node.
    #[command(after_help = "Example: sudo tiebeam node start --service --join 10.0.0.1 --token-file token.txt")]
    Start(Box<start::Args>),
}

impl NodeCommand {
    /// Whether the command sends a request to a running node.
    pub(crate) const fn asks_node(&self) -> bool {
        matches!(self, Self::Drain(_) | Self::Health(_))
    }
}

pub(crate) fn run(command: NodeCommand) -> Result<ExitCode> {
    match command {
        NodeCommand::Drain(args) => return rebalance::drain(args),
        NodeCommand::Health(args) => return health::run(args),
        NodeCommand::Join(args) => writeln!(std::io::stdout(), "{}", join::join(&args)?)?,
        NodeCommand::Run { config, exit_with_stdin } => return Ok(run_node(config, exit_with_stdin)),
        NodeCommand::Start(args) => return http::exit_code(start::run(&args)),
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

fn run_node(config: Option<PathBuf>, exit_with_stdin: bool) -> ExitCode {
    let mut node = applications().into_iter().fold(Node::builder(), NodeBuilder::optional_app);
    if let Some(config) = config {
        node = node.config_file(config);
    }

    let arguments: &[&str] = if exit_with_stdin { &["node", "run", "--exit-with-stdin"] } else { &[] };
    node.args(arguments).run()
}
