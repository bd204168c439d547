//! Starts instances, and reads them and their histories.

use std::time::Duration;

use tiebeam_admin::{Call, Operations, Problem};
use tiebeam_api::operations::{
    DryRunWorkflow, GetWorkflow, GetWorkflowAnswer, GetWorkflowHistory, ListDeadLetters, ListWorkflowWaits,
    ListWorkflows, StartWorkflow,
};
use tiebeam_api::{AnswerView, DryRunView, StartedView, WaitView, WorkflowEvent, WorkflowView};
use tiebeam_workflow::{
    Attributes, Awaited, DryRunError, HistoryEntry, InstanceDetails, InstanceFilter, Search, Started, Status,
    TaskOutcome, Workflows,
};

use super::json::view_value;
use super::problems::{history_problem, start_deployed_problem, start_problem, unknown_status};

/// The default number of instances in a list, and of events in a history.
pub(super) const PAGE: u32 = 100;

/// The longest time that a request waits for the end of an instance.
const WAIT_MAX: Duration = Duration::from_secs(60);

pub(super) fn operations(workflows: &Workflows) -> Operations {
    Operations::default()
        .with_state(workflows, list)
        .with_state(workflows, dead_letters)
        .with_state(workflows, show)
        .with_state(workflows, waits)
        .with_state(workflows, history)
        .with_state(workflows, answer)
        .with_state(workflows, dry_run)
        .with_state(workflows, start)
}

async fn show(
    workflows: Workflows,
    _: Call,
    GetWorkflow { id, wait_ms, .. }: GetWorkflow,
) -> Result<WorkflowView, Problem> {
    let instance = workflows.wait(&id, wait(wait_ms)).await.map_err(Problem::unavailable)?;
    let instance = instance.ok_or_else(|| Problem::not_found(format!("there is no workflow {id:?}")))?;
    let attributes = workflows.attributes(&id).await.map_err(Problem::unavailable)?.unwrap_or_default();
    let waiting = workflows.waiting(&instance.view).await.map_err(Problem::unavailable)?;
    let waits_for = waiting.cause.map(|cause| cause.to_string());
    let is_cancel_pending = waiting.is_cancel_pending;
    Ok(WorkflowView { waits_for, is_cancel_pending, ..view(instance, attributes) })
}

async fn waits(workflows: Workflows, _: Call, request: ListWorkflowWaits) -> Result<Vec<WaitView>, Problem> {
    let awaited = workflows.awaited(&request.id).await.map_err(history_problem)?;
    Ok(awaited.into_iter().map(wait_view).collect())
}

fn wait_view(awaited: Awaited) -> WaitView {
    let mut view = WaitView::default();
    view.kind = awaited.kind.to_owned();
    view.name = awaited.name;
    view.worker = awaited.worker;
    view
}

/// Returns what the code of an instance has set with `Wf::set_query_result`.
async fn answer(
    workflows: Workflows,
    _: Call,
    GetWorkflowAnswer { id, name, .. }: GetWorkflowAnswer,
) -> Result<AnswerView, Problem> {
    let value = workflows.query(&id, &name).await.map_err(Problem::unavailable)?;
    let value = value.ok_or_else(|| Problem::not_found(format!("workflow {id:?} has no answer {name:?}")))?;
    let text = String::from_utf8(value.to_vec()).ok();
    let hex = text.is_none().then(|| hex::encode(&value));
    Ok(AnswerView { value: text, hex })
}

async fn list(workflows: Workflows, call: Call, request: ListWorkflows) -> Result<Vec<WorkflowView>, Problem> {
    let filter = filter(request.definition, request.status, request.before_ms, request.before)?;
    let mut search = Search::from(filter);
    search.started_from_ms = request.since_ms;
    search.started_until_ms = request.until_ms;
    search.attributes = request.attributes.unwrap_or_default().0;
    search.limit = request.limit.unwrap_or(PAGE);
    find_instances(&lister(workflows, request.partial), &call, &search).await
}

async fn dead_letters(
    workflows: Workflows,
    call: Call,
    request: ListDeadLetters,
) -> Result<Vec<WorkflowView>, Problem> {
    let filter = filter(request.definition, request.status, request.before_ms, request.before)?;
    let mut search = Search::from(InstanceFilter { dead_letters: true, ..filter });
    search.started_from_ms = request.since_ms;
    search.started_until_ms = request.until_ms;
    search.attributes = request.attributes.unwrap_or_default().0;
    search.limit = request.limit.unwrap_or(PAGE);
    find_instances(&lister(workflows, request.partial), &call, &search).await
}

/// Returns the client for a list. A caller that hasn't asked for a partial one would take it for complete.
fn lister(workflows: Workflows, partial: Option<bool>) -> Workflows {
    if partial == Some(true) { workflows.with_partial_lists() } else { workflows }
}

async fn find_instances(workflows: &Workflows, call: &Call, search: &Search) -> Result<Vec<WorkflowView>, Problem> {
    let found = workflows.search(search).await.map_err(Problem::unavailable)?;
    if let Some(omission) = workflows.omission() {
        call.warn(&omission);
    }
    Ok(found.into_iter().map(|found| view(found.details, found.attributes)).collect())
}

async fn start(workflows: Workflows, call: Call, request: StartWorkflow) -> Result<StartedView, Problem> {
    let StartWorkflow { id, definition, version, code, wait_ms, input, .. } = request;
    if let Some(warning) = code.as_ref().and_then(|name| workflows.missing_code(name)) {
        call.warn(&warning);
    }

    let wait = wait(wait_ms);
    let (started, version, instance) = match (definition, version, code) {
        (Some(name), version, None) if wait.is_zero() => {
            let outcome = workflows.start_deployed(&id, &name, version, input).await;
            let (started, version) = outcome.map_err(|error| start_deployed_problem(&id, error))?;
            (started, version, None)
        }
        (Some(name), version, None) => {
            let outcome = workflows.start_deployed_and_wait(&id, &name, version, input, wait).await;
            outcome.map_err(|error| start_deployed_problem(&id, error))?
        }
        (None, None, Some(name)) if wait.is_zero() => {
            let started = workflows.start(&id, &name, input).await.map_err(|error| start_problem(&id, error))?;
            (started, 0, None)
        }
        (None, None, Some(name)) => {
            let outcome = workflows.start_code_and_wait(&id, &name, input, wait).await;
            let (started, instance) = outcome.map_err(|error| start_problem(&id, error))?;
            (started, 0, instance)
        }
        _ => return Err(Problem::invalid("name what to start: ?definition=NAME or ?code=NAME")),
    };

    let mut view = started_view(id, version, started);
    if let Some(instance) = instance {
        instance.view.status.as_str().clone_into(&mut view.status);
    }
    Ok(view)
}

pub(super) fn started_view(id: String, version: u32, started: Started) -> StartedView {
    let (is_new, status) = match started {
        Started::Now => (true, Status::Running),
        Started::Before(status) => (false, status),
    };
    StartedView { id, version, is_new, status: status.as_str().to_owned() }
}

async fn history(workflows: Workflows, _: Call, request: GetWorkflowHistory) -> Result<Vec<WorkflowEvent>, Problem> {
    let entries = workflows.history(&request.id).await.map_err(history_problem)?;
    let numbered = entries.into_iter().zip(1..);
    let page = numbered.skip(request.after.unwrap_or(0)).take(request.limit.unwrap_or(PAGE as usize));
    Ok(page.map(|(entry, number)| event(number, entry)).collect())
}

async fn dry_run(workflows: Workflows, _: Call, request: DryRunWorkflow) -> Result<DryRunView, Problem> {
    let outcome = match request.error.filter(|error| !error.is_empty()) {
        Some(error) => TaskOutcome::Failed { error, cause: request.cause.unwrap_or_default() },
        None => TaskOutcome::Succeeded { output: request.result.unwrap_or_default().into() },
    };
    let run = workflows.dry_run(&request.id, request.event, outcome).await;
    let run = run.map_err(|error| match error {
        DryRunError::History(error) => history_problem(error),
        _ => Problem::invalid(error),
    })?;
    let history = run.history.into_iter().zip(1..).map(|(entry, number)| event(number, entry)).collect();
    let status = run.status.as_str().to_owned();
    let recorded = run.recorded as u64;
    Ok(DryRunView { status, recorded, unknown: run.unknown, assumed: run.assumed, history })
}

fn wait(wait_ms: Option<u64>) -> Duration {
    Duration::from_millis(wait_ms.unwrap_or(0)).min(WAIT_MAX)
}

/// Reads the parameters that select a page of instances.
pub(super) fn filter(
    definition: Option<String>,
    status: Option<String>,
    before_ms: Option<i64>,
    before: Option<String>,
) -> Result<InstanceFilter, Problem> {
    let status = status.as_deref().map(parse_status).transpose()?;
    let before = before_ms.map(|before_ms| (before_ms, before.unwrap_or_default()));
    Ok(InstanceFilter { definition, status, before, ..InstanceFilter::default() })
}

fn parse_status(text: &str) -> Result<Status, Problem> {
    let found = Status::ALL.into_iter().find(|status| status.as_str() == text);
    found.ok_or_else(|| unknown_status(text, &Status::ALL.map(Status::as_str)))
}

fn view(instance: InstanceDetails, attributes: Attributes) -> WorkflowView {
    let InstanceDetails { view, version, input, started_ms, finished_ms, sleeps_until_ms, resolution, .. } = instance;
    WorkflowView {
        id: view.id,
        definition: view.definition,
        status: view.status.as_str().to_owned(),
        attempts: view.attempts,
        result: String::from_utf8_lossy(&view.result).into_owned(),
        error: view.error,
        version,
        input: String::from_utf8_lossy(&input).into_owned(),
        started_ms,
        finished_ms,
        sleeps_until_ms,
        resolution: resolution.unwrap_or_default(),
        attributes,
        waits_for: None,
        is_cancel_pending: false,
    }
}

fn event(number: u64, entry: HistoryEntry) -> WorkflowEvent {
    let HistoryEntry { at_ms, node, term, event, name, details } = entry;
    WorkflowEvent { number, at_ms, node, term, event, name, details: view_value(&details) }
}
