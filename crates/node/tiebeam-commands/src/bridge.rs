//! `tiebeam bridge`: applies, shows, pauses and deletes bridges.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};
use tiebeam_api::bridge::{BridgeSpec, BridgeView};
use tiebeam_api::operations::{
    ApplyBridge, DeleteBridge, DiscardBridgeDeadLetters, GetBridge, GetBridgeSpec, ListBridges, PauseBridge,
    RedriveBridge, ResumeBridge,
};

use crate::application::{apply_file, declares};
use crate::http::{self, Node};
use crate::output::{
    Output, count, loss, printable, report, report_discard, report_redrive, report_spec, report_state, show, time,
};
use crate::spec_file;

/// The arguments of `tiebeam bridge`.
#[derive(Debug, Args)]
pub struct BridgeArgs {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: BridgeCommand,
}

#[derive(Debug, Subcommand)]
enum BridgeCommand {
    /// Create or change a bridge, and wait until its former version has stopped. It keeps its position.
    #[command(after_help = "Example: tiebeam bridge apply orders-in.toml")]
    Apply {
        /// The bridge's file in TOML or JSON; - for standard input.
        file: PathBuf,
    },
    /// Print all bridges with their state and their lag.
    #[command(after_help = "Example: tiebeam bridge list")]
    List,
    /// Print a bridge's state, node, counts and last error.
    #[command(after_help = "Example: tiebeam bridge status orders-in")]
    Status {
        /// The bridge's name, as `tiebeam bridge list` prints it.
        name: String,
    },
    /// Print a bridge's spec, as JSON that `apply` takes.
    #[command(after_help = "Example: tiebeam bridge show orders-in")]
    Show {
        /// The bridge's name, as `tiebeam bridge list` prints it.
        name: String,
    },
    /// Pause a bridge, and wait until it has stopped.
    #[command(after_help = "Example: tiebeam bridge pause orders-in")]
    Pause {
        /// The bridge's name, as `tiebeam bridge list` prints it.
        name: String,
    },
    /// Let a paused bridge continue where it has stopped.
    #[command(after_help = "Example: tiebeam bridge resume orders-in")]
    Resume {
        /// The bridge's name, as `tiebeam bridge list` prints it.
        name: String,
    },
    /// Let a bridge send its dead letters again.
    #[command(after_help = "Example: tiebeam bridge redrive orders-in")]
    Redrive {
        /// The bridge's name, as `tiebeam bridge list` prints it.
        name: String,
    },
    /// Give up the dead letters of a bridge, so that no redrive sends them and `tiebeam qa` stops warning. They stay in
    /// their topic until its retention deletes them.
    #[command(after_help = "Example: tiebeam bridge discard orders-in")]
    Discard {
        /// The bridge's name, as `tiebeam bridge list` prints it.
        name: String,
    },
    /// Delete a bridge with its position, and wait until it has stopped. Its dead letters stay.
    #[command(after_help = "Example: tiebeam bridge delete orders-in")]
    Delete {
        /// The bridge's name, as `tiebeam bridge list` prints it.
        name: String,
    },
}

/// Runs `tiebeam bridge`.
pub fn run(args: BridgeArgs) -> Result<ExitCode> {
    http::exit_code(execute(&args.node.node()?, args.command, args.output))
}

fn execute(node: &Node, command: BridgeCommand, output: Output) -> Result<()> {
    match command {
        BridgeCommand::List => list(node, output),
        BridgeCommand::Apply { file } if declares(&file, "bridges") => apply_file(node, "bridges", file, output),
        BridgeCommand::Apply { file } => apply(node, &file, output),
        BridgeCommand::Status { name } => {
            let bridge = node.send(GetBridge::new(name))?;
            report(output, &bridge, &loss::below(describe(&bridge), &bridge.lost))
        }
        BridgeCommand::Show { name } => report_spec(output, &node.send(GetBridgeSpec::new(name))?),
        BridgeCommand::Pause { name } => {
            node.send(PauseBridge::new(&name))?;
            report_state(output, &name, "paused")
        }
        BridgeCommand::Resume { name } => {
            node.send(ResumeBridge::new(&name))?;
            report_state(output, &name, "resumed")
        }
        BridgeCommand::Redrive { name } => report_redrive(output, &name, &node.send(RedriveBridge::new(&name))?),
        BridgeCommand::Discard { name } => report_discard(output, &node.send(DiscardBridgeDeadLetters::new(name))?),
        BridgeCommand::Delete { name } => {
            node.send_and_warn(DeleteBridge::new(&name))?;
            report_state(output, &name, "deleted")
        }
    }
}

fn apply(node: &Node, file: &Path, output: Output) -> Result<()> {
    let spec = spec_file::read_spec(file, "bridge", BridgeSpec::from_json)?;
    let name = spec.name.clone();
    let applied = node.send(ApplyBridge::new(spec))?;

    let state = if applied.changed { "is stored" } else { "is unchanged" };
    let hint = if applied.paused { "it is paused; hint: tiebeam bridge resume" } else { "see tiebeam bridge status" };
    report(output, &applied, &format!("{name}: version {} {state}; {hint} {name}", applied.version))
}

fn list(node: &Node, output: Output) -> Result<()> {
    let bridges = node.send(ListBridges::new())?;
    crate::resource::warn_of_unreadable(node, "bridges");

    show(output, &["name", "from", "to", "state", "node", "lag", "dead letters"], &bridges, |bridge| {
        let state = bridge.state.as_str().to_owned();
        let node = bridge.node.clone().unwrap_or_default();
        let lag = loss::beside(count(bridge.lag), &bridge.lost);
        [bridge.name.clone(), bridge.from.clone(), bridge.to.clone(), state, node, lag, count(bridge.dead_letters)]
    })
}

fn describe(bridge: &BridgeView) -> String {
    let BridgeView { name, from, to, state, version, by, copied, skipped, dead_letter_topic, .. } = bridge;
    let last_error = bridge.last_error.as_ref().map(|failure| format!("{}: {}", time(failure.at_ms), failure.error));
    let lines = [
        format!("{name} is {}: from {from} to {to}", state.as_str()),
        format!("version: {version}, applied at {} by {by}", time(bridge.at_ms)),
        format!("node: {}", bridge.node.as_deref().unwrap_or("none")),
        format!("lag: {}", count(bridge.lag)),
        format!("since it has started there: {copied} copied, {skipped} left out"),
        format!("dead letters: {} in topic {dead_letter_topic}", count(bridge.dead_letters)),
        format!("last error: {}", last_error.as_deref().unwrap_or("none")),
    ];
    lines.map(|line| printable(&line)).join("\n")
}
