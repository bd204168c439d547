//! Changes running and failed instances.

use tiebeam_admin::{Call, Operations, Problem};
use tiebeam_api::operations::{
    CancelWorkflow, ChangeDeadLetters, ChangeWorkflows, ForkWorkflow, ListWorkflowSignals, ReplaceDeadLetters,
    ReplaceWorkflow, ResolveWorkflow, RetryWorkflow, SignalWithStartWorkflow, SignalWorkflow, SkipCompensation,
};
use tiebeam_api::{BulkAction as Action, BulkView, PlaceView, RefusedInstanceView, SignalView, StartedView};
use tiebeam_workflow::{
    BulkAction, BulkOutcome, InstanceFilter, NewInstance, Replacement, ReplacementKeys, StartSignal, UnreadSignal,
    WorkflowKind, Workflows,
};

use super::instances::{filter, started_view};
use super::problems::{fork_problem, operate_problem, start_deployed_problem};

pub(super) fn operations(workflows: &Workflows) -> Operations {
    Operations::default()
        .with_state(workflows, signal)
        .with_state(workflows, signal_with_start)
        .with_state(workflows, skip_compensation)
        .with_state(workflows, cancel)
        .with_state(workflows, retry)
        .with_state(workflows, resolve)
        .with_state(workflows, fork)
        .with_state(workflows, replace)
        .with_state(workflows, replace_dead_letters)
        .with_state(workflows, unread_signals)
        .with_state(workflows, change_instances)
        .with_state(workflows, change_dead_letters)
}

async fn signal(workflows: Workflows, call: Call, request: SignalWorkflow) -> Result<(), Problem> {
    let SignalWorkflow { id, name, idempotency_key, payload, .. } = request;
    // Clients send an empty header for a key that isn't set.
    match call.idempotency_key_or(idempotency_key.as_deref())?.filter(|key| !key.is_empty()) {
        Some(key) => workflows.signal_once(&id, &name, payload, key).await.map_err(operate_problem),
        None => workflows.signal(&id, &name, payload).await.map_err(operate_problem),
    }
}

async fn signal_with_start(
    workflows: Workflows,
    call: Call,
    request: SignalWithStartWorkflow,
) -> Result<StartedView, Problem> {
    let SignalWithStartWorkflow { id, name, definition, code, idempotency_key, values, .. } = request;
    if let Some(warning) = code.as_ref().and_then(|name| workflows.missing_code(name)) {
        call.warn(&warning);
    }
    let (kind, definition) = match (definition, code) {
        (Some(definition), None) => (WorkflowKind::Deployed, definition),
        (None, Some(code)) => (WorkflowKind::Code, code),
        _ => return Err(Problem::invalid("name what to start: ?definition=NAME or ?code=NAME")),
    };
    let key = call.idempotency_key_or(idempotency_key.as_deref())?.filter(|key| !key.is_empty());
    let signal = StartSignal::new(&name, values.payload_json().into(), key);
    let new = NewInstance { id: id.clone(), definition, input: values.input_json().into() };
    let sent = workflows.signal_with_start_untyped(kind, new, signal).await;
    let (started, version) = sent.map_err(|error| start_deployed_problem(&id, error))?;
    Ok(started_view(id, version, started))
}

async fn skip_compensation(workflows: Workflows, _: Call, request: SkipCompensation) -> Result<(), Problem> {
    let note = request.note.unwrap_or_default();
    workflows.skip_compensation(&request.id, &request.step, &note).await.map_err(operate_problem)
}

async fn unread_signals(
    workflows: Workflows,
    _: Call,
    request: ListWorkflowSignals,
) -> Result<Vec<SignalView>, Problem> {
    let signals = workflows.unread_signals(&request.id).await.map_err(operate_problem)?;
    Ok(signals.into_iter().map(signal_view).collect())
}

fn signal_view(signal: UnreadSignal) -> SignalView {
    let mut view = SignalView::default();
    view.name = signal.name;
    match str::from_utf8(&signal.payload) {
        Ok(text) => view.payload = Some(text.to_owned()),
        Err(_) => view.hex = Some(hex::encode(&signal.payload)),
    }
    view
}

async fn cancel(workflows: Workflows, _: Call, request: CancelWorkflow) -> Result<(), Problem> {
    workflows.cancel(&request.id, &request.reason.unwrap_or_default()).await.map_err(operate_problem)
}

async fn retry(workflows: Workflows, _: Call, request: RetryWorkflow) -> Result<(), Problem> {
    workflows.retry(&request.id).await.map_err(operate_problem)
}

async fn resolve(workflows: Workflows, _: Call, request: ResolveWorkflow) -> Result<(), Problem> {
    workflows.resolve(&request.id, &request.note.unwrap_or_default()).await.map_err(operate_problem)
}

async fn fork(
    workflows: Workflows,
    _: Call,
    ForkWorkflow { id, to, event, input, .. }: ForkWorkflow,
) -> Result<StartedView, Problem> {
    let input = Some(input).filter(|input| !input.is_empty());
    let started = workflows.fork(&id, event.unwrap_or(1), &to, input).await.map_err(fork_problem)?;
    Ok(started_view(to, 0, started))
}

async fn replace(workflows: Workflows, _: Call, request: ReplaceWorkflow) -> Result<StartedView, Problem> {
    let ReplaceWorkflow { id, to, new_keys, input, .. } = request;
    let mut replacement = Replacement::default();
    replacement.id = to;
    replacement.input = Some(input).filter(|input| !input.is_empty());
    replacement.keys = replacement_keys(new_keys);

    let replaced = workflows.replace(&id, &replacement).await.map_err(operate_problem)?;
    Ok(started_view(replaced.id, replaced.version, replaced.started))
}

async fn replace_dead_letters(workflows: Workflows, _: Call, request: ReplaceDeadLetters) -> Result<BulkView, Problem> {
    let ReplaceDeadLetters { new_keys, definition, status, before_ms, before, limit, .. } = request;
    let filter = InstanceFilter { dead_letters: true, ..filter(definition, status, before_ms, before)? };
    let outcome = workflows.bulk_replace(&filter, replacement_keys(new_keys), limit.unwrap_or(u32::MAX)).await;
    Ok(bulk_view(outcome.map_err(Problem::unavailable)?))
}

fn replacement_keys(new_keys: Option<bool>) -> ReplacementKeys {
    if new_keys == Some(true) { ReplacementKeys::New } else { ReplacementKeys::Inherited }
}

async fn change_instances(workflows: Workflows, _: Call, request: ChangeWorkflows) -> Result<BulkView, Problem> {
    let ChangeWorkflows { action, reason, note, definition, status, before_ms, before, limit, .. } = request;
    let filter = filter(definition, status, before_ms, before)?;
    change(&workflows, filter, bulk_action(action, reason, note), limit).await
}

async fn change_dead_letters(workflows: Workflows, _: Call, request: ChangeDeadLetters) -> Result<BulkView, Problem> {
    let ChangeDeadLetters { action, reason, note, definition, status, before_ms, before, limit, .. } = request;
    let filter = InstanceFilter { dead_letters: true, ..filter(definition, status, before_ms, before)? };
    change(&workflows, filter, bulk_action(action, reason, note), limit).await
}

fn bulk_action(action: Action, reason: Option<String>, note: Option<String>) -> BulkAction {
    match action {
        Action::Retry => BulkAction::Retry,
        Action::Cancel => BulkAction::Cancel { reason: reason.unwrap_or_default() },
        Action::Resolve => BulkAction::Resolve { note: note.unwrap_or_default() },
    }
}

/// Changes a page of the instances that match `filter`.
async fn change(
    workflows: &Workflows,
    filter: InstanceFilter,
    action: BulkAction,
    limit: Option<u32>,
) -> Result<BulkView, Problem> {
    let outcome = workflows.bulk(&filter, &action, limit.unwrap_or(u32::MAX)).await;
    Ok(bulk_view(outcome.map_err(Problem::unavailable)?))
}

fn bulk_view(BulkOutcome { done, refused, next, .. }: BulkOutcome) -> BulkView {
    let refused = refused.into_iter().map(|(id, error)| RefusedInstanceView { id, error: error.to_string() }).collect();
    BulkView { done, refused, next: next.map(|(before_ms, before)| PlaceView { before_ms, before }) }
}
