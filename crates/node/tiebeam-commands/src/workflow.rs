//! `tiebeam workflow` and `tiebeam dead-letter`: deploy definitions, and manage instances.

pub(crate) mod binding;
mod definition;
mod instance;
mod map_runs;
mod operation;
mod selection;

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::{Args, Subcommand};

pub use self::binding::BindingArgs;
pub use self::definition::DefinitionArgs;
pub use self::operation::DeadLetterArgs;
use self::selection::{Action, Selection};
use crate::http;
use crate::output::Output;

/// The commands about workflows.
#[derive(Debug, Subcommand)]
pub enum WorkflowCommands {
    /// Deploy, start, inspect and repair workflows.
    Workflow(WorkflowArgs),
    /// Retry or resolve the workflows that are stuck or have failed.
    DeadLetter(DeadLetterArgs),
    /// Manage workflow definitions in Amazon States Language.
    Definition(DefinitionArgs),
    /// Assign the tasks that definitions address to AWS to your own services and topics.
    Binding(BindingArgs),
}

/// The arguments of `tiebeam workflow`.
#[derive(Debug, Args)]
pub struct WorkflowArgs {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: WorkflowCommand,
}

#[derive(Debug, Subcommand)]
enum WorkflowCommand {
    /// Deploy a definition in Amazon States Language, JSON or YAML, as the next version of its name.
    #[command(after_help = "Example: tiebeam workflow deploy order.asl.yaml")]
    Deploy {
        /// The definition; `-` is standard input.
        file: PathBuf,
        /// Its name; without it the file's name up to the first dot.
        #[arg(long)]
        name: Option<String>,
        #[command(flatten)]
        substitutions: binding::Substitutions,
    },
    /// Say who does the tasks that definitions address to services of AWS, and with which credentials.
    #[command(after_help = "Example: tiebeam workflow bind bindings.toml")]
    Bind(binding::BindArgs),
    /// Print the bindings, connections and substitutions.
    #[command(after_help = "Example: tiebeam workflow bindings --output json")]
    Bindings,
    /// Remove a binding, a connection or a substitution.
    #[command(after_help = "Example: tiebeam workflow unbind lambda:invoke:resize")]
    Unbind {
        /// The pattern of a binding, or the name of a connection or a substitution.
        name: String,
    },
    /// Print the deployed definitions, or the text of one.
    #[command(after_help = "Example: tiebeam workflow definitions order --version 2")]
    Definitions {
        /// The name of a definition whose text is printed.
        name: Option<String>,
        /// Its version; without it the newest.
        #[arg(long, requires = "name")]
        version: Option<u32>,
    },
    /// Remove a definition, so that no further instance starts with it. Running instances continue.
    #[command(after_help = "Example: tiebeam workflow undeploy order")]
    Undeploy { name: String },
    /// Start an instance.
    #[command(after_help = "Example: tiebeam workflow start order --id order-17 --input '{\"seats\": 2}' --wait")]
    Start(instance::StartArgs),
    /// Print instances, newest first.
    #[command(after_help = "Example: tiebeam workflow list --definition order --status failed --since 2h\n         \
                            tiebeam workflow list --attribute customer=7")]
    List(instance::ListArgs),
    /// Print one instance: its status, and its result or error.
    #[command(after_help = "Example: tiebeam workflow show order-17")]
    Show { id: String },
    /// Print what happened to an instance.
    #[command(after_help = "Example: tiebeam workflow history order-17")]
    History { id: String },
    /// Print the runs of an instance's distributed maps, with the number of items of each status.
    #[command(after_help = "Example: tiebeam workflow map-runs import-7")]
    MapRuns { id: String },
    /// Print the items of an instance's distributed maps, with their results and errors.
    #[command(after_help = "Example: tiebeam workflow map-items import-7 --status failed")]
    MapItems(map_runs::ItemsArgs),
    /// Send a signal to an instance that waits for it, or will.
    #[command(after_help = "Example: tiebeam workflow signal order-17 approve --payload '{\"by\": \"Ada\"}'")]
    Signal {
        id: String,
        /// The name by which the instance waits.
        name: String,
        /// What comes with it: JSON, or @FILE for a file with it, or @- for standard input.
        #[arg(long, default_value = "{}")]
        payload: String,
        /// Signals of this name with the same key count once, so the command can be repeated.
        #[arg(long)]
        idempotency_key: Option<String>,
    },
    /// Send a signal to an instance, and start that instance if there is none.
    #[command(after_help = "Example: tiebeam workflow signal-with-start cart cart-ada add --payload '{\"sku\": 7}'")]
    SignalWithStart(operation::SignalWithStartArgs),
    /// Print the signals that an instance hasn't read, the oldest first.
    #[command(after_help = "Example: tiebeam workflow signals order-17")]
    Signals { id: String },
    /// Print an answer that the code of an instance has set, such as its progress.
    #[command(after_help = "Example: tiebeam workflow query order-17 progress")]
    Query {
        id: String,
        /// Name of the answer.
        name: String,
    },
    /// Cancel one or many instances. Running tasks are dropped; compensations run.
    #[command(after_help = "Example: tiebeam workflow cancel order-17 --reason 'ordered twice'\n         \
                            tiebeam workflow cancel --definition order --reason 'wrong prices'")]
    Cancel {
        #[command(flatten)]
        selection: Selection,
        /// Why, for those who read its history.
        #[arg(long, default_value = "")]
        reason: String,
    },
    /// Retry one or many instances: a stuck one where it stopped, a failed one from before its failure.
    #[command(
        after_help = "Example: tiebeam workflow retry order-17\n         tiebeam workflow retry --definition order"
    )]
    #[command(visible_alias = "redrive")]
    Retry {
        #[command(flatten)]
        selection: Selection,
    },
    /// Give up a compensation that keeps failing, so that the instance goes on with the others.
    #[command(after_help = "Example: tiebeam workflow skip-compensation order-17 hold#1 --note 'released by hand'")]
    SkipCompensation {
        /// The id of the instance.
        id: String,
        /// The step or state whose compensation is skipped, as `tiebeam workflow history` names it.
        step: String,
        /// Why, for those who read its history.
        #[arg(long, default_value = "")]
        note: String,
    },
    /// Print what would have followed if a task had ended differently. Starts and changes nothing.
    #[command(
        name = "dry-run",
        after_help = "Example: tiebeam workflow dry-run order-17 --event 8 --error CardExpired\n         \
                      tiebeam workflow dry-run order-17 --event 8 --result '{\"price\": 500}'"
    )]
    DryRun(instance::DryRunArgs),
    /// Start an instance that continues from an event of another one.
    #[command(after_help = "Example: tiebeam workflow fork order-17 order-17b --event 8")]
    Fork {
        id: String,
        /// The id of the new instance.
        new_id: String,
        /// The first event to run again, as `tiebeam workflow history` numbers them.
        #[arg(long, default_value_t = 1)]
        event: u64,
        /// Input of the new instance; only with event 1. JSON, or @FILE for a file with it, or @- for standard input.
        #[arg(long)]
        input: Option<String>,
    },
}

/// Runs `tiebeam workflow` and the commands beside it.
pub fn run(command: WorkflowCommands) -> Result<ExitCode> {
    let WorkflowArgs { node, output, command } = match command {
        WorkflowCommands::Workflow(args) => args,
        WorkflowCommands::Definition(args) => return http::exit_code(definition::run(args)),
        WorkflowCommands::Binding(args) => return http::exit_code(binding::run(args)),
        WorkflowCommands::DeadLetter(DeadLetterArgs { node, output, command }) => {
            return http::exit_code(operation::dead_letter(&node.node()?, output, command));
        }
    };

    let node = node.node()?;
    http::exit_code(match command {
        WorkflowCommand::Deploy { file, name, substitutions } => {
            definition::deploy(&node, output, &file, name, &substitutions)
        }
        WorkflowCommand::Bind(args) => binding::bind(&node, output, &args),
        WorkflowCommand::Bindings => binding::list(&node, output),
        WorkflowCommand::Unbind { name } => binding::delete(&node, &name),
        WorkflowCommand::Definitions { name: None, .. } => definition::list(&node, output),
        WorkflowCommand::Definitions { name: Some(name), version } => definition::print(&node, output, &name, version),
        WorkflowCommand::Undeploy { name } => definition::remove(&node, &name),
        WorkflowCommand::Start(args) => return instance::start(&node, output, args),
        WorkflowCommand::List(args) => instance::list(&node, output, &args),
        WorkflowCommand::Show { id } => instance::show(&node, output, &id),
        WorkflowCommand::History { id } => instance::history(&node, output, &id),
        WorkflowCommand::MapRuns { id } => map_runs::runs(&node, output, &id),
        WorkflowCommand::MapItems(args) => map_runs::items(&node, output, &args),
        WorkflowCommand::DryRun(args) => instance::dry_run(&node, output, &args),
        WorkflowCommand::Signal { id, name, payload, idempotency_key } => {
            operation::signal(&node, &id, &name, &payload, idempotency_key)
        }
        WorkflowCommand::SignalWithStart(args) => operation::signal_with_start(&node, output, args),
        WorkflowCommand::SkipCompensation { id, step, note } => {
            node.send(tiebeam_api::operations::SkipCompensation::new(id, step).note(note))
        }
        WorkflowCommand::Signals { id } => operation::signals(&node, output, &id),
        WorkflowCommand::Query { id, name } => operation::query(&node, &id, &name),
        WorkflowCommand::Cancel { selection, reason } => selection.act(&node, output, &Action::Cancel { reason }),
        WorkflowCommand::Retry { selection } => selection.act(&node, output, &Action::Retry),
        WorkflowCommand::Fork { id, new_id, event, input } => {
            operation::fork(&node, output, &id, &new_id, event, input.as_deref())
        }
    })
}
