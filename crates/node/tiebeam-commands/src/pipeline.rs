//! `tiebeam pipeline`: shows the pipelines of a node.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use tiebeam_api::StageView;
use tiebeam_api::operations::ListPipelines;

use crate::http::{self, Node};
use crate::output::{Output, show};

/// The arguments of `tiebeam pipeline`.
#[derive(Debug, Args)]
pub struct PipelineArgs {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: PipelineCommand,
}

#[derive(Debug, Subcommand)]
enum PipelineCommand {
    /// Print the pipelines that run on the node.
    #[command(after_help = "Example: tiebeam pipeline list")]
    List,
    /// Print the stages of a pipeline: rates, latency, and what waits for them.
    #[command(after_help = "Example: tiebeam pipeline show orders")]
    Show {
        /// The name of the pipeline.
        name: String,
        /// Over how many seconds rates are measured.
        #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=60))]
        seconds: u64,
    },
}

/// Runs `tiebeam pipeline`.
pub fn run(args: PipelineArgs) -> Result<ExitCode> {
    let PipelineArgs { node, output, command } = args;
    http::exit_code(node.node()?.pipeline(&command, output))
}

impl Node {
    fn pipeline(&self, command: &PipelineCommand, output: Output) -> Result<()> {
        match command {
            PipelineCommand::List => {
                let pipelines = self.send(ListPipelines::new())?;
                let head = ["pipeline", "stages", "workers", "waiting", "failed", "restarts"];
                show(output, &head, &pipelines, |pipeline| {
                    let sum = |count: fn(&StageView) -> u64| pipeline.stages.iter().map(count).sum::<u64>().to_string();
                    let stages = pipeline.stages.len().to_string();
                    let waiting = sum(|stage| (stage.waiting + stage.buffered) as u64);
                    let failed = sum(|stage| stage.failed);
                    let restarts = sum(|stage| stage.restarts);
                    [pipeline.name.clone(), stages, sum(|stage| stage.workers as u64), waiting, failed, restarts]
                })
            }
            PipelineCommand::Show { name, seconds } => {
                let before = self.stages(name)?;
                std::thread::park_timeout(Duration::from_secs(*seconds));
                let stages = self.stages(name)?;
                if output == Output::Json {
                    return show(output, &[""; 1], &stages, |_| Default::default());
                }

                let head = [
                    "stage",
                    "from",
                    "workers",
                    "events/s",
                    "busy",
                    "waiting",
                    "buffered",
                    "demand",
                    "failed",
                    "restarts",
                    "late",
                    "latency p50/p99",
                ];
                show(output, &head, &stages, |stage| {
                    let former = before.iter().find(|former| former.name == stage.name);
                    let events = |stage: &StageView| stage.handled.max(stage.emitted);
                    let rate = events(stage).saturating_sub(former.map_or(0, events)) / seconds;
                    let busy_ms = stage.busy_ms.saturating_sub(former.map_or(0, |former| former.busy_ms));
                    let busy = busy_ms / (10 * seconds * stage.workers.max(1) as u64);

                    [
                        stage.name.clone(),
                        stage.upstream.join(", "),
                        stage.workers.to_string(),
                        rate.to_string(),
                        format!("{busy} %"),
                        stage.waiting.to_string(),
                        stage.buffered.to_string(),
                        stage.demand.to_string(),
                        stage.failed.to_string(),
                        stage.restarts.to_string(),
                        stage.late.to_string(),
                        stage.latency_text(),
                    ]
                })
            }
        }
    }

    fn stages(&self, name: &str) -> Result<Vec<StageView>> {
        let pipelines = self.send(ListPipelines::new())?;
        let named = pipelines.into_iter().find(|pipeline| pipeline.name == name);
        named.map(|pipeline| pipeline.stages).with_context(|| format!("no pipeline {name:?} runs on this node"))
    }
}
