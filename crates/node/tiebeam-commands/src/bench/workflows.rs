//! Measures workflows from their start to their end.

use std::cell::Cell;

use anyhow::{Result, bail};
use bytes::Bytes;
use serde_json::json;
use tiebeam_api::StartedView;
use tiebeam_api::operations::{DeployDefinition, GetWorkflow, StartWorkflow};

use super::load::{Load, Moved};
use crate::arguments::workflow_input;
use crate::http::Node;

/// The name of the built-in definition. It is the same in each run, so that one rule of retention covers all.
const BUILT_IN: &str = "tiebeam-bench";

/// How long a workflow may take before it counts as failed.
const WAIT_MS: u64 = 30_000;

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Run this deployed definition, with all its effects. Default: one with five states that do nothing.
    #[arg(long, value_name = "NAME", conflicts_with = "code")]
    definition: Option<String>,
    /// Run this workflow in Rust, with all its effects.
    #[arg(long, value_name = "NAME")]
    code: Option<String>,
    /// The input of each instance: JSON, @FILE, or @- for standard input.
    #[arg(long, default_value = "{}")]
    input: String,
}

pub(super) async fn measure(node: &Node, name: &str, args: &Args, load: &mut Load) -> Result<()> {
    let input = Bytes::from(workflow_input(&args.input)?);
    let mut start = StartWorkflow::new("", input).definition(args.definition.clone()).code(args.code.clone());
    if args.definition.is_none() && args.code.is_none() {
        node.ask(DeployDefinition::new(BUILT_IN, five_states())).await?;
        start = start.definition(BUILT_IN);
    }

    let started = Cell::new(0_u64);
    let run = async |_| {
        let mut start = start.clone().wait_ms(WAIT_MS);
        start.id = format!("{name}-{}", started.get());
        started.set(started.get() + 1);

        let size = start.input.len();
        let ended = node.ask(start).await?;
        if ended.status != "completed" {
            bail!("workflow {} is {}, not completed{}", ended.id, ended.status, explain(node, &ended).await);
        }
        Ok(Some(Moved::new(1, size)))
    };

    // A workflow that can't succeed is started only once.
    run(0).await?;
    load.measure("run", run).await;
    Ok(())
}

/// Returns the end of the error message for an instance that hasn't completed.
async fn explain(node: &Node, instance: &StartedView) -> String {
    let id = &instance.id;
    match node.ask(GetWorkflow::new(id)).await {
        Ok(view) if !view.error.is_empty() => format!(": {}", view.error),
        _ => format!("; hint: check that a node has its code, and end it with tiebeam workflow cancel {id}"),
    }
}

fn five_states() -> String {
    let pass = |next: &str| json!({ "Type": "Pass", "Next": next });
    let last = json!({ "Type": "Pass", "End": true });
    let states = json!({ "1": pass("2"), "2": pass("3"), "3": pass("4"), "4": pass("5"), "5": last });
    json!({ "StartAt": "1", "States": states }).to_string()
}
