//! `tiebeam model`: adds, lists, loads, calls and removes models.

mod drain;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, anyhow};
use clap::{Args, Subcommand};
use indicatif::{HumanBytes, ProgressBar};
use serde_json::{Value, json};
use tiebeam_api::deployment::Memory;
use tiebeam_api::model::{ModelJobState, ModelList, ModelProgress, ModelReplica, ModelSpec};
use tiebeam_api::operations::{
    AddModel, CallModel, GetModelJob, GetModelSpec, ListModels, LoadModel, RemoveModel, SubmitModelJob, UnloadModel,
};

use crate::application::{apply_file, declares};
use crate::arguments::read_file;
use crate::dependents::warn_of_dependents;
use crate::http::{self, Node};
use crate::output::{Output, count, printable, report, report_state, show, warn};
use crate::spec_file;

/// Longer than the longest deadline of a call.
const CALL_TIMEOUT: Duration = Duration::from_secs(3_660);

/// The arguments of `tiebeam model`.
#[derive(Debug, Args)]
pub struct ModelArgs {
    #[command(flatten)]
    node: http::Address,
    /// A table for people, or JSON, one object a line.
    #[arg(long, global = true, value_enum, default_value_t = Output::Table)]
    output: Output,
    #[command(subcommand)]
    command: ModelCommand,
}

#[derive(Debug, Subcommand)]
enum ModelCommand {
    /// Add a model or a new version of it. It takes over once a node has loaded it.
    #[command(after_help = "Example: tiebeam model add minilm.toml")]
    #[command(visible_alias = "apply")]
    Add {
        /// The model's file in TOML or JSON; - for standard input.
        file: PathBuf,
    },
    /// Print all models with their replicas.
    #[command(after_help = "Example: tiebeam model list")]
    List,
    /// Print the nodes that load models, with their budgets.
    #[command(after_help = "Example: tiebeam model nodes")]
    Nodes,
    /// Print a model's spec, as JSON that `add` takes.
    #[command(after_help = "Example: tiebeam model show minilm")]
    Show {
        /// The model's name, as `tiebeam model list` prints it.
        name: String,
    },
    /// Load a model before a request needs it.
    #[command(after_help = "Example: tiebeam model load minilm")]
    Load {
        /// The model's name, as `tiebeam model list` prints it.
        name: String,
    },
    /// Unload a model after its requests. The next request loads it again.
    #[command(after_help = "Example: tiebeam model unload minilm")]
    Unload {
        /// The model's name, as `tiebeam model list` prints it.
        name: String,
    },
    /// Remove a model, and unload it after its requests.
    #[command(after_help = "Example: tiebeam model remove minilm")]
    #[command(visible_alias = "delete")]
    Remove {
        /// The model's name, as `tiebeam model list` prints it.
        name: String,
    },
    /// Send a request to a model, and print its answer.
    #[command(after_help = "Example: tiebeam model call smol 'What is the capital of France?'")]
    Call {
        /// The model's name, as `tiebeam model list` prints it.
        name: String,
        /// A text, or a request in OpenAI's format; - for standard input.
        request: String,
        /// The deadline, such as 200ms. Default: the model's timeout.
        #[arg(long, value_parser = tiebeam_units::parse_duration_ms)]
        timeout: Option<u64>,
        /// Store the request as a job of the slow path, and print its id.
        #[arg(long, conflicts_with = "timeout")]
        job: bool,
    },
    /// Print the result of a job, or that it is pending.
    #[command(after_help = "Example: tiebeam model result 019b68a3c1f2-17-smol --wait")]
    Result {
        /// The id of the job.
        id: String,
        /// Wait until it has one.
        #[arg(long)]
        wait: bool,
    },
}

/// Runs `tiebeam model`.
pub fn run(args: ModelArgs) -> Result<ExitCode> {
    http::exit_code(execute(&args.node.node()?, args.command, args.output))
}

fn execute(node: &Node, command: ModelCommand, output: Output) -> Result<()> {
    match command {
        ModelCommand::List => {
            let models = node.send(ListModels::new())?;
            crate::resource::warn_of_unreadable(node, "models");
            list(output, &models)
        }
        ModelCommand::Nodes => nodes(output, &node.send(ListModels::new())?),
        ModelCommand::Add { file } if declares(&file, "models") => apply_file(node, "models", file, output),
        ModelCommand::Add { file } => {
            let spec = spec_file::read_spec(&file, "model", ModelSpec::from_json)?;
            let progress = repeat(|| node.send(AddModel::new(spec.clone())))?;
            let text = format!("{}: version {} is stored; {}", spec.name, spec.version, states(&progress.replicas));
            report(output, &json!(progress), &text)
        }
        ModelCommand::Show { name } => {
            let spec = node.send(GetModelSpec::new(name))?;
            report(output, &json!(spec), &serde_json::to_string_pretty(&spec)?)
        }
        ModelCommand::Load { name } => {
            let progress = repeat(|| node.send(LoadModel::new(&name)))?;
            report(output, &json!(progress), &format!("{name} is loaded; {}", states(&progress.replicas)))
        }
        ModelCommand::Unload { name } => {
            node.send(UnloadModel::new(&name))?;
            report_state(output, &name, "unloaded")
        }
        ModelCommand::Remove { name } => {
            node.send(RemoveModel::new(&name))?;
            warn_of_dependents(node, "models", &name);
            report_state(output, &name, "removed")
        }

        ModelCommand::Call { name, request, job: true, .. } => {
            let job = node.send(SubmitModelJob::new(name, read(request)?))?;
            report(output, &json!(job), &job.id)
        }
        ModelCommand::Call { name, request, timeout, .. } => {
            let mut call = CallModel::new(name, read(request)?);
            call.timeout_ms = timeout;
            let answer = node.clone().timeout(CALL_TIMEOUT).send(call)?;
            report(output, &answer, &describe(&answer))
        }
        ModelCommand::Result { id, wait } => report_job(node, &id, wait.then_some(30_000), output),
    }
}

/// Repeats an operation until it is done, and shows its progress.
fn repeat(send: impl Fn() -> Result<ModelProgress>) -> Result<ModelProgress> {
    let spinner = ProgressBar::new_spinner().with_message("loading").with_finish(indicatif::ProgressFinish::AndClear);
    spinner.enable_steady_tick(Duration::from_millis(100));
    loop {
        let progress = send()?;
        if progress.done {
            return Ok(progress);
        }
        spinner.set_message(format!(
            "{}; {} downloaded",
            states(&progress.replicas),
            HumanBytes(progress.downloaded_bytes)
        ));
    }
}

fn report_job(node: &Node, id: &str, wait_ms: Option<u64>, output: Output) -> Result<()> {
    loop {
        let mut request = GetModelJob::new(id);
        request.wait_ms = wait_ms;
        let job = node.send(request)?;
        match (&job.result, &job.error) {
            (Some(result), _) => return report(output, &json!(job), &describe(result)),
            (_, Some(error)) => return Err(anyhow!("job {id} has failed: {error}")),
            _ if wait_ms.is_some() && job.state == ModelJobState::Pending => {}
            _ => return report(output, &json!(job), &format!("job {id} is pending")),
        }
    }
}

fn read(request: String) -> Result<Vec<u8>> {
    if request != "-" {
        return Ok(request.into());
    }
    Ok(tiebeam_net::input::text(&read_file("-".as_ref())?)?.as_bytes().to_vec())
}

/// Returns what a person wants of an answer: the message, or a line with the label or the vector of each text.
fn describe(answer: &Value) -> String {
    let choices = answer["choices"].as_array();
    let items = answer["data"].as_array();
    let part =
        |value: &Value| match [&value["message"]["content"], &value["text"], &value["label"], &value["embedding"]]
            .into_iter()
            .find(|part| !part.is_null())
        {
            Some(Value::String(text)) => text.lines().map(printable).collect::<Vec<_>>().join("\n"),
            other => printable(&other.unwrap_or(value).to_string()),
        };
    choices.or(items).map_or_else(|| part(answer), |all| all.iter().map(part).collect::<Vec<_>>().join("\n"))
}

fn list(output: Output, list: &ModelList) -> Result<()> {
    warn_of_silent_nodes(list);
    show(
        output,
        &["name", "version", "task", "engine", "memory", "replicas", "jobs", "last failure"],
        &list.models,
        |model| {
            let replicas = if model.replicas.is_empty() { "not loaded".to_owned() } else { states(&model.replicas) };
            let replicas = if model.pinned { format!("{replicas} (pinned)") } else { replicas };
            let failure =
                model.failures.first().map(|first| format!("{}: {}", first.node, first.error)).unwrap_or_default();
            let jobs = count(model.pending_jobs);
            let memory = Memory { bytes: model.memory_bytes }.to_string();
            [
                model.name.clone(),
                model.version.clone(),
                model.task.clone(),
                model.engine.clone(),
                memory,
                replicas,
                jobs,
                failure,
            ]
        },
    )
}

fn nodes(output: Output, list: &ModelList) -> Result<()> {
    warn_of_silent_nodes(list);
    show(output, &["node", "reserved", "budget"], &list.nodes, |usage| {
        [usage.node.clone(), HumanBytes(usage.reserved_bytes).to_string(), HumanBytes(usage.budget_bytes).to_string()]
    })
}

fn warn_of_silent_nodes(list: &ModelList) {
    for silent in &list.unanswered {
        warn(&format!("{} is left out: {}", silent.node, silent.reason));
    }
}

fn states(replicas: &[ModelReplica]) -> String {
    replicas.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
