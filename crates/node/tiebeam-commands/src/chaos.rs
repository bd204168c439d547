//! `tiebeam chaos`: injects faults into the running cluster, where its configuration allows that.

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::Result;
use clap::{Args, Subcommand};
use tiebeam_api::operations::{GetChaos, StartChaos, StopChaos};
use tiebeam_api::{ChaosCounts, ChaosLevel, ChaosView};

use crate::arguments::duration_up_to_hours;
use crate::http::{self, Node};
use crate::output::{Output, cells, stdout, table};

/// The arguments of `tiebeam chaos`.
#[derive(Debug, Args)]
pub struct ChaosArgs {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: ChaosCommand,
}

#[derive(Debug, Subcommand)]
enum ChaosCommand {
    /// Kill random actors, workflow engines and connections on all nodes whose configuration has chaos.allowed = true.
    #[command(after_help = "Example: tiebeam chaos start --level aggressive --lasts 2m")]
    Start {
        /// How often each node gets a fault: gentle every 10 s, moderate every 3 s, aggressive every second.
        #[arg(long, default_value_t = ChaosLevel::Gentle)]
        level: ChaosLevel,
        /// When it ends by itself: a number with ms, s, m or h, at most 1h.
        #[arg(long, default_value = "10m", value_parser = duration_up_to_hours::<1>)]
        lasts: Duration,
    },
    /// End chaos mode.
    #[command(after_help = "Example: tiebeam chaos stop")]
    Stop,
    /// Print whether chaos mode is on, the faults so far, and how many workflows completed since it began.
    #[command(after_help = "Example: tiebeam chaos status")]
    Status,
}

/// Runs `tiebeam chaos`.
pub fn run(args: ChaosArgs) -> Result<ExitCode> {
    let ChaosArgs { node, output, command } = args;
    http::exit_code(node.node()?.chaos(&command, output))
}

impl Node {
    fn chaos(&self, command: &ChaosCommand, output: Output) -> Result<()> {
        let view = match *command {
            ChaosCommand::Start { level, lasts } => {
                self.send(StartChaos::new(level).ms(i64::try_from(lasts.as_millis())?))?
            }
            ChaosCommand::Stop => self.send(StopChaos::new())?,
            ChaosCommand::Status => self.send(GetChaos::new())?,
        };

        let mut out = stdout();
        if output == Output::Json {
            return Ok(writeln!(out, "{}", serde_json::to_string(&view)?)?);
        }

        writeln!(out, "{}", state(&view))?;
        let mut nodes = table(&["node", "actors killed", "engines killed", "connections closed"]);
        for node in &view.nodes {
            let faults = node.faults.map_or_else(
                || [if node.has_answered { "not allowed" } else { "no answer" }, "", ""].map(str::to_owned),
                |ChaosCounts { actors, engines, connections }| {
                    [actors, engines, connections].map(|count| count.to_string())
                },
            );
            nodes.add_row(cells([node.node.clone()].into_iter().chain(faults)));
        }
        Ok(writeln!(out, "{nodes}")?)
    }
}

/// Describes whether chaos mode is on, and how workflows have ended since it began.
fn state(view: &ChaosView) -> String {
    let Some(run) = view.run else { return "chaos mode is off".to_owned() };
    let state =
        if view.is_active { format!("chaos mode is on: {}", run.level) } else { "chaos mode is off".to_owned() };
    let rate = view.success_rate.map(|rate| format!(" ({rate} %)")).unwrap_or_default();
    format!(
        "{state}; workflows since it began: {} ended, {} completed{rate}, {} running",
        view.ended, view.completed, view.running
    )
}
