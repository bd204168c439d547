//! The cluster's workflows as JSON: instances, their histories, and definitions.

mod definitions;
mod map_runs;
mod operations;
mod step_functions;

use std::time::Duration;

use tiebeam_api::operations::{
    DryRunWorkflow, GetWorkflow, GetWorkflowAnswer, GetWorkflowHistory, ListDeadLetters, ListWorkflows, StartWorkflow,
};
use tiebeam_api::{AnswerView, AttributeFilter, DryRunView, Role, StartedView, WorkflowEvent, WorkflowView};
use tiebeam_workflow::{
    Attributes, DryRunError, HistoryEntry, HistoryError, InstanceDetails, InstanceFilter, Refusal, Search,
    StartDeployedError, StartError, Started, Status, TaskOutcome, WaitCause, WaitReason,
};

pub use self::step_functions::StoredVersions;
use crate::call::Call;
use crate::operation_set::Operations;
use crate::problem::Problem;

/// The default number of instances in a list, and of events in a history.
const PAGE: u32 = 100;

/// The longest time that a request waits for the end of an instance.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Returns the operations on workflows, their definitions and their statistics, and the API of AWS Step Functions.
#[must_use]
pub fn operations() -> Operations {
    let reads = Operations::default().with(list).with(dead_letters).with(show).with(history).with(answer).with(dry_run);
    reads
        .with(start)
        .merge(map_runs::operations())
        .merge(operations::operations())
        .merge(definitions::operations())
        .merge(crate::analytics::operations())
        .with_foreign(Role::Operator, step_functions::routes())
}

async fn show(call: Call, GetWorkflow { id, wait_ms, .. }: GetWorkflow) -> Result<WorkflowView, Problem> {
    let workflows = call.source().workflows();
    let instance = workflows.wait(&id, wait(wait_ms)).await.map_err(Problem::unavailable)?;
    let instance = instance.ok_or_else(|| Problem::not_found(format!("there is no workflow {id:?}")))?;
    let attributes = workflows.attributes(&id).await.map_err(Problem::unavailable)?.unwrap_or_default();
    let mut waiting = workflows.waiting(&instance.view).await.map_err(Problem::unavailable)?;
    let is_new_code = instance.version == 0 && instance.view.position == 0 && instance.view.status == Status::Running;
    if is_new_code && workflows.missing_code(&instance.view.definition).is_some() {
        // The engine says so only a moment after the start.
        waiting.cause.get_or_insert(WaitCause::Backlog(WaitReason::Code));
    }
    let (waits_for, is_cancel_pending) = (waiting.cause.map(|cause| cause.to_string()), waiting.is_cancel_pending);
    Ok(WorkflowView { waits_for, is_cancel_pending, ..view(instance, attributes) })
}

/// Returns what the code of an instance has set with `Wf::set_query_result`.
async fn answer(call: Call, GetWorkflowAnswer { id, name, .. }: GetWorkflowAnswer) -> Result<AnswerView, Problem> {
    let value = call.source().workflows().query(&id, &name).await.map_err(Problem::unavailable)?;
    let value = value.ok_or_else(|| Problem::not_found(format!("workflow {id:?} has no answer {name:?}")))?;
    let text = String::from_utf8(value.to_vec()).ok();
    let hex = text.is_none().then(|| hex::encode(&value));
    Ok(AnswerView { value: text, hex })
}

async fn list(call: Call, request: ListWorkflows) -> Result<Vec<WorkflowView>, Problem> {
    let ListWorkflows { definition, status, before_ms, before, limit, since_ms, until_ms, attributes, .. } = request;
    search(&call, filter(definition, status, before_ms, before)?, (since_ms, until_ms), attributes, limit).await
}

async fn dead_letters(call: Call, request: ListDeadLetters) -> Result<Vec<WorkflowView>, Problem> {
    let ListDeadLetters { definition, status, before_ms, before, limit, since_ms, until_ms, attributes, .. } = request;
    let filter = InstanceFilter { dead_letters: true, ..filter(definition, status, before_ms, before)? };
    search(&call, filter, (since_ms, until_ms), attributes, limit).await
}

async fn search(
    call: &Call,
    filter: InstanceFilter,
    started_ms: (Option<i64>, Option<i64>),
    attributes: Option<AttributeFilter>,
    limit: Option<u32>,
) -> Result<Vec<WorkflowView>, Problem> {
    let mut search = Search::from(filter);
    (search.started_from_ms, search.started_until_ms) = started_ms;
    (search.attributes, search.limit) = (attributes.unwrap_or_default().0, limit.unwrap_or(PAGE));
    let found = call.source().workflows().search(&search).await.map_err(Problem::unavailable)?;
    Ok(found.into_iter().map(|found| view(found.details, found.attributes)).collect())
}

async fn start(call: Call, request: StartWorkflow) -> Result<StartedView, Problem> {
    let StartWorkflow { id, definition, version, code, wait_ms, input, .. } = request;
    let workflows = call.source().workflows();
    if let Some(warning) = code.as_ref().and_then(|name| workflows.missing_code(name)) {
        call.warn(&warning);
    }
    let (started, version) = match (definition, version, code) {
        (Some(name), version, None) => {
            workflows.start_deployed(&id, &name, version, input).await.map_err(|error| match error {
                StartDeployedError::Workflows(_) => Problem::unavailable(format!(
                    "instance {id} may have been started: {}",
                    tiebeam_world::error_chain(&error)
                )),
                _ if error.is_retryable() => Problem::unavailable(tiebeam_world::error_chain(&error)),
                StartDeployedError::NotDeployed { .. } => Problem::not_found(error),
                StartDeployedError::Refused { refusal: Refusal::IdTaken { .. }, .. } => Problem::conflict(error),
                _ => Problem::invalid(error),
            })?
        }
        (None, None, Some(name)) => match workflows.start(&id, &name, input).await {
            Ok(started) => (started, 0),
            Err(error @ StartError::Refused { refusal: Refusal::IdTaken { .. }, .. }) => {
                return Err(Problem::conflict(tiebeam_world::error_chain(&error)));
            }
            Err(StartError::Refused { refusal, .. }) if !refusal.is_retryable() => {
                return Err(Problem::invalid(format!("start of instance {id} is refused: {refusal}")));
            }
            Err(error) => return Err(Problem::unavailable(tiebeam_world::error_chain(&error))),
        },
        _ => return Err(Problem::invalid("name what to start: ?definition=NAME or ?code=NAME")),
    };
    let (mut view, wait) = (started_view(id, version, started), wait(wait_ms));
    if !wait.is_zero()
        && let Some(instance) = workflows.wait_existing(&view.id, wait).await.map_err(Problem::unavailable)?
    {
        instance.view.status.as_str().clone_into(&mut view.status);
    }
    Ok(view)
}

fn started_view(id: String, version: u32, started: Started) -> StartedView {
    let (is_new, status) = match started {
        Started::Now => (true, Status::Running),
        Started::Before(status) => (false, status),
    };
    StartedView { id, version, is_new, status: status.as_str().to_owned() }
}

async fn history(call: Call, request: GetWorkflowHistory) -> Result<Vec<WorkflowEvent>, Problem> {
    let numbered = call.source().workflows().history(&request.id).await?.into_iter().zip(1..);
    let page = numbered.skip(request.after.unwrap_or(0)).take(request.limit.unwrap_or(PAGE as usize));
    Ok(page.map(|(entry, number)| event(number, entry)).collect())
}

async fn dry_run(call: Call, request: DryRunWorkflow) -> Result<DryRunView, Problem> {
    let outcome = match request.error.filter(|error| !error.is_empty()) {
        Some(error) => TaskOutcome::Failed { error, cause: request.cause.unwrap_or_default() },
        None => TaskOutcome::Succeeded { output: request.result.unwrap_or_default().into() },
    };
    let run = call.source().workflows().dry_run(&request.id, request.event, outcome).await;
    let run = run.map_err(|error| match error {
        DryRunError::History(error) => error.into(),
        _ => Problem::invalid(error),
    })?;
    let history = run.history.into_iter().zip(1..).map(|(entry, number)| event(number, entry)).collect();
    let (status, recorded) = (run.status.as_str().to_owned(), run.recorded as u64);
    Ok(DryRunView { status, recorded, unknown: run.unknown, assumed: run.assumed, history })
}

impl From<HistoryError> for Problem {
    fn from(error: HistoryError) -> Self {
        match error {
            HistoryError::Unknown(_) | HistoryError::Removed(_) | HistoryError::NoDefinition { .. } => {
                Self::not_found(error)
            }
            HistoryError::Replay { .. } => Self::internal(error),
            _ => Self::unavailable(error),
        }
    }
}

fn wait(wait_ms: Option<u64>) -> Duration {
    Duration::from_millis(wait_ms.unwrap_or(0)).min(WAIT_MAX)
}

/// Reads the parameters that select a page of instances.
fn filter(
    definition: Option<String>,
    status: Option<String>,
    before_ms: Option<i64>,
    before: Option<String>,
) -> Result<InstanceFilter, Problem> {
    let status = status.as_deref().map(parse_status).transpose().map_err(Problem::invalid)?;
    let before = before_ms.map(|before_ms| (before_ms, before.unwrap_or_default()));
    Ok(InstanceFilter { definition, status, before, ..InstanceFilter::default() })
}

fn parse_status(text: &str) -> Result<Status, String> {
    Status::ALL
        .into_iter()
        .find(|status| status.as_str() == text)
        .ok_or_else(|| format!("there is no status {text:?}; there are {}", Status::ALL.map(Status::as_str).join(", ")))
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
    // All keys are text, so the details can always be serialized.
    let details = serde_json::to_value(&details).unwrap_or_default();
    WorkflowEvent { number, at_ms, node, term, event, name, details }
}
