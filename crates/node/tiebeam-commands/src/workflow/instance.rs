//! Starts instances and prints them.

use std::hash::{BuildHasher, RandomState};
use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use serde::Serialize;
use tiebeam_admin_client::ErrorKind;
use tiebeam_api::operations::{
    DryRunWorkflow, GetWorkflow, GetWorkflowHistory, ListWorkflowWaits, ListWorkflows, StartWorkflow,
};
use tiebeam_api::{AttributeFilter, StartedView, WaitView, WorkflowEvent, WorkflowView};
use tiebeam_units::Moment;

use crate::arguments::{text_or_file, workflow_input};
use crate::http::{self, Node};
use crate::output::{self, Output, stdout, time};

/// How long the node waits for the end of an instance before it answers.
const WAIT_MS: u64 = 30_000;

/// The pause before the next request.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Longest details of an event in a table, in characters. JSON has them whole.
const DETAILS_CHARS_MAX: usize = 120;

/// The most instances of one request.
const LIST_PAGE: u32 = 1_000;

/// The most events of the first request.
const HISTORY_PAGE: usize = 1_000;

#[derive(Debug, Args)]
pub(super) struct StartArgs {
    /// The name of a deployed definition.
    definition: String,
    /// Names the instance; starting it again changes nothing. Without it a new id is drawn.
    #[arg(long)]
    id: Option<String>,
    /// The input of the instance: JSON, @FILE, or @- for standard input. An empty input is refused; write {} for none.
    #[arg(long, default_value = "{}")]
    input: String,
    /// The version of the definition; without it the newest.
    #[arg(long)]
    version: Option<u32>,
    /// The name is that of a workflow in code, in Rust or Python.
    #[arg(long, conflicts_with = "version")]
    code: bool,
    /// Wait until the instance has ended. The exit status is 1 if it didn't complete.
    #[arg(long)]
    wait: bool,
}

#[derive(Debug, Args)]
pub(super) struct ListArgs {
    /// Only instances of this definition.
    #[arg(long)]
    definition: Option<String>,
    /// Only instances with this status: running, compensating, stuck, completed, compensated, failed or cancelled.
    #[arg(long)]
    status: Option<String>,
    /// Only instances that were started from this time on: 15m, 2h or 7d ago, 03:00, or 2026-01-31T03:00:00+01:00. UTC
    /// unless it has an offset.
    #[arg(long, value_name = "TIME")]
    since: Option<Moment>,
    /// Only instances that were started before this time.
    #[arg(long, value_name = "TIME")]
    until: Option<Moment>,
    /// Only instances with this attribute. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = attribute)]
    attribute: Vec<(String, String)>,
    /// How many, the newest ones.
    #[arg(long, default_value_t = 50)]
    limit: u32,
}

fn attribute(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text
        .split_once('=')
        .filter(|(name, value)| !name.is_empty() && !value.is_empty())
        .ok_or("expected NAME=VALUE")?;
    Ok((name.to_owned(), value.to_owned()))
}

pub(super) fn start(node: &Node, output: Output, args: StartArgs) -> Result<ExitCode> {
    let mut is_failed = false;
    let ended = http::exit_code(start_and_show(node, output, args).map(|failed| is_failed = failed))?;
    Ok(if is_failed { ExitCode::FAILURE } else { ended })
}

/// Returns whether the instance was waited for and didn't complete.
fn start_and_show(node: &Node, output: Output, args: StartArgs) -> Result<bool> {
    let StartArgs { definition, id, input, version, code, wait } = args;
    let id = id.unwrap_or_else(|| format!("{definition}-{:016x}", RandomState::new().hash_one(&definition)));
    // A workflow in code may take no bytes at all.
    let input = if code { text_or_file(&input) } else { workflow_input(&input) }?;
    let start = StartWorkflow::new(&id, input).version(version);
    let started = node.send(if code { start.code(definition) } else { start.definition(definition) })?;
    if code {
        warn_of_missing_code(node, &id);
    }
    if wait {
        let instance = until_ended(node, &id)?;
        let is_failed = instance.status != "completed";
        return show_instance(output, instance, Vec::new()).map(|()| is_failed);
    }
    show_started(output, started)?;
    Ok(false)
}

fn warn_of_missing_code(node: &Node, id: &str) {
    // The start has succeeded, also if its caller may not read the instance.
    if let Ok(instance) = node.send(GetWorkflow::new(id))
        && instance.waits_for.as_deref() == Some("code")
    {
        let name = instance.definition;
        output::warn(&format!("no node has the code of workflow {name:?}, so {id} waits; hint: check the name"));
    }
}

pub(super) fn show_started(output: Output, started: StartedView) -> Result<()> {
    output::show(output, &["workflow", "status", "started"], &[started], |instance| {
        [instance.id.clone(), instance.status.clone(), if instance.is_new { "now" } else { "before" }.to_owned()]
    })
}

#[expect(clippy::disallowed_methods, reason = "a command is a plain thread, outside every runtime")]
fn until_ended(node: &Node, id: &str) -> Result<WorkflowView> {
    loop {
        let instance = node.send(GetWorkflow::new(id).wait_ms(WAIT_MS))?;
        if !matches!(&*instance.status, "running" | "compensating") {
            return Ok(instance);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

pub(super) fn list(node: &Node, output: Output, args: &ListArgs) -> Result<()> {
    let (since_ms, until_ms) = Moment::range(args.since, args.until, tiebeam_world::wall_clock_ms())?;
    let attributes = AttributeFilter(args.attribute.iter().cloned().collect());
    ensure!(
        attributes.0.len() == args.attribute.len(),
        "an attribute has only one value, but --attribute names one twice"
    );
    let list = ListWorkflows::new().definition(args.definition.as_deref()).status(args.status.as_deref());
    let list =
        list.since_ms(since_ms).until_ms(until_ms).attributes(Some(attributes).filter(|filter| !filter.0.is_empty()));
    print_list(output, |partial| pages(node, &list.clone().partial(partial), args.limit))
}

/// The instances of a list, or the kind and the text of an error.
type Listed = Result<Vec<WorkflowView>, (ErrorKind, anyhow::Error)>;

/// Prints a list that `read` returns for the parameter `partial`. If a partition is offline, this prints the instances
/// of the others and then fails, so that no script takes them for all.
pub(super) fn print_list(output: Output, read: impl Fn(Option<bool>) -> Listed) -> Result<()> {
    match read(None) {
        Ok(instances) => print_instances(output, &instances),
        Err((ErrorKind::Unavailable, error)) => {
            let Ok(instances) = read(Some(true)) else { return Err(error) };
            print_instances(output, &instances)?;
            Err(error.context("the list lacks the instances of the partitions that are offline"))
        }
        Err((_, error)) => Err(error),
    }
}

fn pages(node: &Node, list: &ListWorkflows, count: u32) -> Listed {
    let mut instances: Vec<WorkflowView> = Vec::new();
    loop {
        let last = instances.last();
        let limit = (count - instances.len() as u32).min(LIST_PAGE);
        let next = list.clone().before_ms(last.map(|last| last.started_ms)).before(last.map(|last| last.id.clone()));
        let page = node.try_send(next.limit(limit))?;
        let is_last = page.len() < LIST_PAGE as usize;
        instances.extend(page);
        if is_last {
            return Ok(instances);
        }
    }
}

pub(super) fn print_instances(output: Output, instances: &[WorkflowView]) -> Result<()> {
    let head = ["workflow", "definition", "version", "status", "started", "ended", "error"];
    output::show(output, &head, instances, |instance| {
        let id = instance.id.clone();
        let definition = instance.definition.clone();
        let status = instance.status.clone();
        [
            id,
            definition,
            version(instance),
            status,
            time(instance.started_ms),
            time(instance.finished_ms),
            instance.error.clone(),
        ]
    })
}

pub(super) fn show(node: &Node, output: Output, id: &str) -> Result<()> {
    let instance = node.send(GetWorkflow::new(id))?;
    let mut waits = Vec::new();
    if matches!(&*instance.status, "running" | "compensating") {
        // A node of an earlier release doesn't have this operation.
        waits = node.try_send(ListWorkflowWaits::new(id)).unwrap_or_default();
    }
    show_instance(output, instance, waits)
}

#[derive(Serialize)]
struct ShownInstance {
    #[serde(flatten)]
    instance: WorkflowView,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    waits: Vec<WaitView>,
}

fn show_instance(output: Output, instance: WorkflowView, waits: Vec<WaitView>) -> Result<()> {
    let head = [
        "workflow",
        "definition",
        "version",
        "status",
        "attempts",
        "started",
        "ended",
        "waits until",
        "result",
        "error",
        "attributes",
        "waits for",
    ];
    output::show(output, &head, &[ShownInstance { instance, waits }], |ShownInstance { instance, waits }| {
        [
            instance.id.clone(),
            instance.definition.clone(),
            version(instance),
            instance.status.clone(),
            instance.attempts.to_string(),
            time(instance.started_ms),
            time(instance.finished_ms),
            instance.sleeps_until_ms.filter(|until_ms| *until_ms < i64::MAX).map(time).unwrap_or_default(),
            instance.result.clone(),
            instance.error.clone(),
            AttributeFilter(instance.attributes.clone()).to_string(),
            waits_for(instance, waits),
        ]
    })
}

fn waits_for(instance: &WorkflowView, waits: &[WaitView]) -> String {
    match (&instance.waits_for, instance.is_cancel_pending) {
        (Some(cause), true) => format!("{cause}, to be cancelled"),
        (None, true) => "its cancellation".to_owned(),
        (None, false) if !waits.is_empty() => {
            truncate(&waits.iter().map(WaitView::to_string).collect::<Vec<_>>().join(", "))
        }
        (None, false) if instance.sleeps_until_ms == Some(i64::MAX) => "a signal or a worker".to_owned(),
        (cause, false) => cause.clone().unwrap_or_default(),
    }
}

pub(super) fn history(node: &Node, output: Output, id: &str) -> Result<()> {
    let mut events: Vec<WorkflowEvent> = Vec::new();
    loop {
        // The node replays the whole history for each page, so the pages grow.
        let limit = HISTORY_PAGE.max(8 * events.len());
        let page = node.send(GetWorkflowHistory::new(id).after(events.len()).limit(limit))?;
        let is_last = page.len() < limit;
        events.extend(page);
        if is_last {
            break;
        }
    }
    show_events(output, &events)
}

#[derive(Debug, Args)]
pub(super) struct DryRunArgs {
    id: String,
    /// An event of the task, as `tiebeam workflow history` numbers them.
    #[arg(long)]
    event: u64,
    /// The result of the task: JSON, or @FILE for a file with it, or @- for standard input.
    #[arg(long, default_value = "", conflicts_with = "error")]
    result: String,
    /// The name of the error with which the task and all further attempts fail.
    #[arg(long)]
    error: Option<String>,
    /// What happened, for people.
    #[arg(long, default_value = "", requires = "error")]
    cause: String,
}

pub(super) fn dry_run(node: &Node, output: Output, args: &DryRunArgs) -> Result<()> {
    let DryRunArgs { id, event, result, error, cause } = args;
    let request = DryRunWorkflow::new(id, *event);
    let run = node.send(match error {
        Some(error) => request.error(error).cause(cause),
        None => request.result(text_or_file(result)?),
    })?;

    let mut out = stdout();
    if output == Output::Json {
        return Ok(writeln!(out, "{}", serde_json::to_string(&run)?)?);
    }

    show_events(output, &run.history[usize::try_from(run.recorded)?.min(run.history.len())..])?;
    writeln!(out, "{id} would be {}", run.status)?;
    if !run.unknown.is_empty() {
        writeln!(out, "the outcomes of these tasks are unknown: {}", run.unknown.join(", "))?;
    }
    if !run.assumed.is_empty() {
        writeln!(out, "recorded outcomes were used although the input differs: {}", run.assumed.join(", "))?;
    }
    Ok(())
}

fn show_events(output: Output, events: &[WorkflowEvent]) -> Result<()> {
    output::show(output, &["event", "time", "node", "what", "where", "details"], events, |event| {
        let node = if event.node == 0 { String::new() } else { event.node.to_string() };
        let details = if event.details.as_object().is_some_and(|details| details.is_empty()) {
            String::new()
        } else {
            truncate(&event.details.to_string())
        };
        [event.number.to_string(), time(event.at_ms), node, event.event.clone(), event.name.clone(), details]
    })
}

pub(super) fn truncate(text: &str) -> String {
    match text.char_indices().nth(DETAILS_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

fn version(instance: &WorkflowView) -> String {
    if instance.version == 0 { String::new() } else { instance.version.to_string() }
}
