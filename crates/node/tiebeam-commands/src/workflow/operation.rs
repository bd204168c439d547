//! Signals, cancels and retries instances, and resolves dead letters.

use std::io::Write as _;

use anyhow::{Context as _, Result, ensure};
use clap::{Args, Subcommand};
use tiebeam_api::InputAndPayload;
use tiebeam_api::operations::{
    ForkWorkflow, GetWorkflowAnswer, ListDeadLetters, ListWorkflowSignals, SignalWithStartWorkflow, SignalWorkflow,
};

use super::instance::{print_list, show, show_started};
use super::selection::{Action, Selection};
use crate::arguments::{text_or_file, workflow_input};
use crate::http::{self, Node};
use crate::output::{self, Output, stdout};

/// Stuck and failed instances that aren't resolved.
#[derive(Debug, Args)]
pub struct DeadLetterArgs {
    #[command(flatten)]
    pub(super) node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    pub(super) output: Output,
    #[command(subcommand)]
    pub(super) command: DeadLetterCommand,
}

#[derive(Debug, Subcommand)]
pub(super) enum DeadLetterCommand {
    /// Print the stuck and failed instances that aren't resolved, newest first.
    #[command(after_help = "Example: tiebeam dead-letter list --definition order")]
    List {
        /// Only instances of this definition.
        #[arg(long)]
        definition: Option<String>,
        /// How many, at most 1,000.
        #[arg(long, default_value_t = 50)]
        limit: u32,
    },
    /// Print the status and the error of a stuck or failed instance.
    #[command(after_help = "Example: tiebeam dead-letter show order-17")]
    Show { id: String },
    /// Retry one or many instances: a stuck one where it stopped, a failed one from before its failure.
    #[command(after_help = "Example: tiebeam dead-letter retry order-17\n         \
                      tiebeam dead-letter retry --definition order")]
    #[command(visible_alias = "redrive")]
    Retry {
        #[command(flatten)]
        selection: Selection,
    },
    /// Start the newest version of the definition in place of one or many instances, and mark those as resolved. Tasks
    /// that repeat a request of the old instance keep its idempotency key. A new instance gets the attribute
    /// tiebeam.new-input-for=ID.
    #[command(after_help = "Example: tiebeam dead-letter replace --definition order\n         \
                      tiebeam dead-letter replace order-17 order-17b --input '{\"seats\": 1}'")]
    Replace {
        #[command(flatten)]
        selection: Selection,
        /// The id of the new instance. Default: the old one with -r2, then -r3 and so on.
        new_id: Option<String>,
        /// Another input for the new instance: JSON, or @FILE for a file with it, or @- for standard input.
        #[arg(long, conflicts_with_all = ["all", "definition", "status"])]
        input: Option<String>,
        /// Give all tasks new idempotency keys, so that their effects happen again.
        #[arg(long)]
        new_keys: bool,
    },
    /// Mark one or many instances as resolved. A stuck instance ends without compensations.
    #[command(after_help = "Example: tiebeam dead-letter resolve order-17 --note 'refunded by hand'")]
    Resolve {
        #[command(flatten)]
        selection: Selection,
        /// What was done.
        #[arg(long, default_value = "")]
        note: String,
    },
}

#[derive(Debug, Args)]
pub(super) struct SignalWithStartArgs {
    /// The name of a deployed definition or, with --code, of a workflow in code.
    definition: String,
    /// The id of the instance.
    id: String,
    /// The name by which the instance waits.
    name: String,
    /// Start a workflow in code.
    #[arg(long)]
    code: bool,
    /// The input, if the instance is started: JSON, or @FILE for a file with it, or @- for standard input.
    #[arg(long, default_value = "{}")]
    input: String,
    /// The payload of the signal: JSON, or @FILE for a file with it, or @- for standard input.
    #[arg(long, default_value = "{}")]
    payload: String,
    /// Signals of this name with the same key count once, so the command can be repeated.
    #[arg(long)]
    idempotency_key: Option<String>,
}

pub(super) fn dead_letter(node: &Node, output: Output, command: DeadLetterCommand) -> Result<()> {
    match command {
        DeadLetterCommand::List { definition, limit } => {
            let list = ListDeadLetters::new().definition(definition).limit(limit);
            print_list(output, |partial| node.try_send(list.clone().partial(partial)))
        }
        DeadLetterCommand::Show { id } => show(node, output, &id),
        DeadLetterCommand::Retry { selection } => selection.act(node, output, &Action::Retry),
        DeadLetterCommand::Replace { selection, new_id, input, new_keys } => {
            let input = input.as_deref().map(workflow_input).transpose()?;
            ensure!(input.as_deref() != Some(""), "--input is empty, expected JSON; hint: write {{}} for no data");
            selection.act(node, output, &Action::Replace { new_id, input, new_keys })
        }
        DeadLetterCommand::Resolve { selection, note } => selection.act(node, output, &Action::Resolve { note }),
    }
}

pub(super) fn fork(node: &Node, output: Output, id: &str, new_id: &str, event: u64, input: Option<&str>) -> Result<()> {
    let input = input.map(workflow_input).transpose()?.unwrap_or_default();
    show_started(output, node.send(ForkWorkflow::new(id, new_id, input).event(event))?)
}

/// Prints an answer of the workflow's code unchanged.
pub(super) fn query(node: &Node, id: &str, name: &str) -> Result<()> {
    let answer = node.send(GetWorkflowAnswer::new(id, name))?;
    Ok(writeln!(stdout(), "{}", answer.value.or(answer.hex).unwrap_or_default())?)
}

pub(super) fn signal(node: &Node, id: &str, name: &str, payload: &str, key: Option<String>) -> Result<()> {
    node.send(SignalWorkflow::new(id, name, text_or_file(payload)?).idempotency_key(key))
}

pub(super) fn signal_with_start(node: &Node, output: Output, args: SignalWithStartArgs) -> Result<()> {
    let mut values = InputAndPayload::default();
    values.set_input_json(&workflow_input(&args.input)?).context("--input is not JSON")?;
    values.set_payload_json(&text_or_file(&args.payload)?).context("--payload is not JSON")?;
    let request = SignalWithStartWorkflow::new(args.id, args.name, values).idempotency_key(args.idempotency_key);
    let request = if args.code { request.code(args.definition) } else { request.definition(args.definition) };
    show_started(output, node.send(request)?)
}

pub(super) fn signals(node: &Node, output: Output, id: &str) -> Result<()> {
    output::show(output, &["signal", "payload"], &node.send(ListWorkflowSignals::new(id))?, |signal| {
        [signal.name.clone(), signal.payload.as_ref().or(signal.hex.as_ref()).cloned().unwrap_or_default()]
    })
}
