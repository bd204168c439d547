//! Changes running and failed instances.

use axum::http::StatusCode;
use tiebeam_api::operations::{
    CancelWorkflow, ChangeDeadLetters, ChangeWorkflows, ForkWorkflow, ListWorkflowSignals, ResolveWorkflow,
    RetryWorkflow, SignalWorkflow,
};
use tiebeam_api::{BulkAction as Action, BulkView, PlaceView, RefusedInstanceView, SignalView, StartedView};
use tiebeam_workflow::{
    BulkAction, BulkOutcome, ForkError, HistoryError, InstanceFilter, OperateError, Refusal, UnreadSignal,
};

use super::{filter, started_view};
use crate::call::Call;
use crate::operation_set::Operations;
use crate::problem::Problem;

pub(super) fn operations() -> Operations {
    let single = Operations::default().with(signal).with(cancel).with(retry).with(resolve).with(fork);
    single.with(unread_signals).with(change_instances).with(change_dead_letters)
}

async fn signal(call: Call, request: SignalWorkflow) -> Result<(), Problem> {
    let SignalWorkflow { id, name, idempotency_key, payload, .. } = request;
    let workflows = call.source().workflows();
    // Clients send an empty header for a key that isn't set.
    match call.idempotency_key_or(idempotency_key.as_deref())?.filter(|key| !key.is_empty()) {
        Some(key) => Ok(workflows.signal_once(&id, &name, payload, key).await?),
        None => Ok(workflows.signal(&id, &name, payload).await?),
    }
}

async fn unread_signals(call: Call, request: ListWorkflowSignals) -> Result<Vec<SignalView>, Problem> {
    Ok(call.source().workflows().unread_signals(&request.id).await?.into_iter().map(signal_view).collect())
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

async fn cancel(call: Call, request: CancelWorkflow) -> Result<(), Problem> {
    Ok(call.source().workflows().cancel(&request.id, &request.reason.unwrap_or_default()).await?)
}

async fn retry(call: Call, request: RetryWorkflow) -> Result<(), Problem> {
    Ok(call.source().workflows().retry(&request.id).await?)
}

async fn resolve(call: Call, request: ResolveWorkflow) -> Result<(), Problem> {
    Ok(call.source().workflows().resolve(&request.id, &request.note.unwrap_or_default()).await?)
}

async fn fork(call: Call, ForkWorkflow { id, to, event, input, .. }: ForkWorkflow) -> Result<StartedView, Problem> {
    let input = Some(input).filter(|input| !input.is_empty());
    match call.source().workflows().fork(&id, event.unwrap_or(1), &to, input).await {
        Ok(started) => Ok(started_view(to, 0, started)),
        Err(ForkError::Workflows(error) | ForkError::History(HistoryError::Workflows(error))) => {
            Err(Problem::unavailable(error))
        }
        Err(error) if error.is_retryable() => Err(Problem::unavailable(tiebeam_world::error_chain(&error))),
        Err(error @ ForkError::History(HistoryError::Unknown(_) | HistoryError::Removed(_))) => {
            Err(Problem::not_found(error))
        }
        Err(error @ ForkError::Refused { refusal: Refusal::IdTaken { .. }, .. }) => Err(Problem::conflict(error)),
        Err(error) => Err(Problem::invalid(error)),
    }
}

async fn change_instances(call: Call, request: ChangeWorkflows) -> Result<BulkView, Problem> {
    let ChangeWorkflows { action, reason, note, definition, status, before_ms, before, limit, .. } = request;
    change(&call, filter(definition, status, before_ms, before)?, bulk_action(action, reason, note), limit).await
}

async fn change_dead_letters(call: Call, request: ChangeDeadLetters) -> Result<BulkView, Problem> {
    let ChangeDeadLetters { action, reason, note, definition, status, before_ms, before, limit, .. } = request;
    let filter = InstanceFilter { dead_letters: true, ..filter(definition, status, before_ms, before)? };
    change(&call, filter, bulk_action(action, reason, note), limit).await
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
    call: &Call,
    filter: InstanceFilter,
    action: BulkAction,
    limit: Option<u32>,
) -> Result<BulkView, Problem> {
    let outcome = call.source().workflows().bulk(&filter, &action, limit.unwrap_or(u32::MAX)).await;
    let BulkOutcome { done, refused, next, .. } = outcome.map_err(Problem::unavailable)?;
    let refused = refused.into_iter().map(|(id, error)| RefusedInstanceView { id, error: error.to_string() }).collect();
    Ok(BulkView { done, refused, next: next.map(|(before_ms, before)| PlaceView { before_ms, before }) })
}

impl From<OperateError> for Problem {
    fn from(error: OperateError) -> Self {
        match error {
            OperateError::Workflows(error) => Self::unavailable(error),
            OperateError::Unknown(_) => Self::not_found(error),
            OperateError::Refused { refusal: Refusal::KeyReused, .. } => {
                Self::new(StatusCode::UNPROCESSABLE_ENTITY, error)
            }
            OperateError::Refused { .. } => Self::invalid(error),
            _ => Self::conflict(error),
        }
    }
}
