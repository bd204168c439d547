//! Stops instances with an error and a cause, and reads both back.

use std::time::Duration;

use futures::future::BoxFuture;

use super::{OperateError, Workflows, WorkflowsError, unexpected};
use crate::compaction::is_compacted;
use crate::event::{Event, effective};
use crate::failure::Failure;
use crate::history::{self, HistoryError};
use crate::limits::{ERROR_BYTES_MAX, REASON_BYTES_MAX};
use crate::query::{Answer, InstanceDetails, InstanceView, Query, Status};

/// How long [`Workflows::stop`] waits for the end of the instance.
const STOP_WAIT: Duration = Duration::from_secs(5);

impl Workflows {
    /// Ends an instance, even a stuck one. Does nothing if it has finished.
    ///
    /// As [`Workflows::cancel`], but also waits a few seconds for the end. If the instance hasn't ended by then, for
    /// example because its compensations run, the request is durable.
    ///
    /// # Errors
    /// [`OperateError::Status`] if the instance is stuck and has something to compensate: an operator must cancel,
    /// retry or resolve it. Otherwise as [`Workflows::cancel`].
    pub fn stop<'a>(&'a self, id: &'a str, why: &'a Failure) -> BoxFuture<'a, Result<(), OperateError>> {
        Box::pin(async move {
            let mut reason = why.to_reason(REASON_BYTES_MAX);
            if reason.len() > ERROR_BYTES_MAX && !self.is_upgraded(self.partition_of(id)).await? {
                reason = why.to_reason(ERROR_BYTES_MAX);
            }

            let status = match self.cancel_unless_stuck(id, &reason).await {
                // The instance may become stuck before it handles the request.
                Ok(()) => self.wait_existing(id, STOP_WAIT).await?.map(|details| details.view.status),
                Err(OperateError::Status { status, .. }) => Some(status),
                Err(error) => return Err(error),
            };
            if status != Some(Status::Stuck) {
                return Ok(());
            }

            if self.may_need_compensation(id).await? {
                let what = "stopped without leaving its compensations undone; cancel, retry or resolve it";
                return Err(OperateError::Status { id: id.to_owned(), status: Status::Stuck, what });
            }
            match self.resolve(id, &reason).await {
                Err(OperateError::Status { status, .. }) if status.is_finished() => Ok(()),
                Err(OperateError::Status { .. }) => self.cancel_itself(id, &reason).await,
                resolved => resolved,
            }
        })
    }

    async fn may_need_compensation(&self, id: &str) -> Result<bool, WorkflowsError> {
        let Some(details) = self.details(id).await? else { return Ok(false) };
        let journal: Vec<_> = effective(&self.recorded_events(id).await?).into_iter().cloned().collect();
        if details.is_code() {
            return Ok(journal
                .iter()
                .any(|recorded| matches!(recorded.event, Event::StepStarted { compensable: true, .. })));
        }
        if !is_compacted(&journal)
            && !journal.iter().any(|recorded| matches!(recorded.event, Event::ExecutionStarted { .. }))
        {
            return Ok(false);
        }
        match self.replay(details, journal, history::needs_compensation).await {
            Err(HistoryError::Workflows(error)) => Err(error),
            replayed => Ok(replayed.unwrap_or(true)),
        }
    }

    /// Returns the error and the cause with which an instance ended, or `None` if it completed or hasn't finished.
    ///
    /// Both are exact while the history of the instance is kept. After that, and for code, they are the parts of
    /// [`InstanceView::error`] before and after its first colon.
    ///
    /// # Errors
    /// [`RequestError`](crate::RequestError)
    pub fn failure<'a>(
        &'a self,
        details: &'a InstanceDetails,
    ) -> BoxFuture<'a, Result<Option<Failure>, WorkflowsError>> {
        Box::pin(async move {
            let view = &details.view;
            match view.status {
                Status::Failed | Status::Compensated => {}
                Status::Cancelled => return Ok(Some(Failure::from_reason(&self.cancel_reason(details).await?))),
                Status::Running | Status::Compensating | Status::Stuck | Status::Completed => return Ok(None),
            }
            if !details.is_code() && details.has_history {
                let journal = self.recorded_events(&view.id).await?;
                match self.replay(details.clone(), journal, history::failure).await {
                    Ok(Some(failure)) => return Ok(Some(failure)),
                    Err(HistoryError::Workflows(error)) => return Err(error),
                    Ok(None) | Err(_) => {}
                }
            }
            Ok(Some(Failure::from_text(&view.error)))
        })
    }

    /// Returns when the last event of an instance was recorded, in milliseconds since 1970.
    ///
    /// # Errors
    /// [`RequestError`](crate::RequestError)
    #[doc(hidden)]
    pub async fn last_event_ms(&self, instance: &InstanceView) -> Result<Option<i64>, WorkflowsError> {
        let partition = self.partition_of(&instance.id);
        let query = Query::History { id: instance.id.clone(), from: instance.position.saturating_sub(1), limit: 1 };
        match self.query_partition(partition, &query).await? {
            Answer::History(events) => Ok(events.last().map(|recorded| recorded.at_ms)),
            other => Err(unexpected(partition, &other)),
        }
    }

    /// Returns the reason of a cancelled instance. Its status has only the beginning of a long one.
    async fn cancel_reason(&self, details: &InstanceDetails) -> Result<String, WorkflowsError> {
        let InstanceDetails { view, has_history, .. } = details;
        let may_be_truncated = view.error.len() + char::MAX_LEN_UTF8 > ERROR_BYTES_MAX;
        let last = if may_be_truncated && *has_history { self.recorded_events(&view.id).await?.pop() } else { None };
        Ok(match last.map(|recorded| recorded.event) {
            Some(Event::Cancelled { reason }) => reason,
            _ => view.error.clone(),
        })
    }
}
