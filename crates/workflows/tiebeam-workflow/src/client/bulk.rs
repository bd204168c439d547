//! Applies an operation to many instances.

use futures::StreamExt;
use futures::stream;

use super::{OperateError, Replacement, ReplacementKeys, Workflows, WorkflowsError};
use crate::query::InstanceFilter;

/// The number of instances that are processed concurrently.
const CONCURRENCY: usize = 32;

/// The operation to apply to each instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BulkAction {
    /// As [`Workflows::retry`].
    Retry,
    /// As [`Workflows::cancel`].
    Cancel {
        /// The human-readable reason.
        reason: String,
    },
    /// As [`Workflows::resolve`].
    Resolve {
        /// A human-readable note on what was done.
        note: String,
    },
}

/// The outcome of an operation on one page of instances.
#[derive(Debug, Default)]
pub struct BulkOutcome {
    /// The number of instances for which the operation succeeded.
    pub done: u64,
    /// The instances for which it failed, with their errors.
    pub refused: Vec<(String, OperateError)>,
    /// Where the next page begins, for [`InstanceFilter::before`]; none after the last.
    pub next: Option<(i64, String)>,
}

impl Workflows {
    /// Applies `action` to the instances that `filter` selects, at most `limit` (capped at
    /// 1,000), newest first. Call it again with [`BulkOutcome::next`] for the rest.
    ///
    /// # Errors
    /// [`RequestError`](crate::RequestError) if the instances can't be listed; then no instance is changed.
    pub async fn bulk(
        &self,
        filter: &InstanceFilter,
        action: &BulkAction,
        limit: u32,
    ) -> Result<BulkOutcome, WorkflowsError> {
        let apply = |id: String| async move {
            match action {
                BulkAction::Retry => self.retry(&id).await,
                BulkAction::Cancel { reason } => self.cancel(&id, reason).await,
                BulkAction::Resolve { note } => self.resolve(&id, note).await,
            }
        };
        self.for_page(filter, limit, apply).await
    }

    /// As [`Workflows::bulk`], for [`Workflows::replace`] with its default ids and inputs. It refuses the instances
    /// that were [forked](Workflows::fork) after their failure.
    ///
    /// # Errors
    /// As [`Workflows::bulk`].
    pub async fn bulk_replace(
        &self,
        filter: &InstanceFilter,
        keys: ReplacementKeys,
        limit: u32,
    ) -> Result<BulkOutcome, WorkflowsError> {
        let replacement = &Replacement { keys, ..Replacement::default() };
        let replace = |id: String| async move {
            self.check_not_forked(&id).await?;
            self.replace(&id, replacement).await.map(drop)
        };
        self.for_page(filter, limit, replace).await
    }

    async fn for_page<F: Future<Output = Result<(), OperateError>>>(
        &self,
        filter: &InstanceFilter,
        limit: u32,
        apply: impl Fn(String) -> F,
    ) -> Result<BulkOutcome, WorkflowsError> {
        let page = self.list(filter, limit).await?;
        let next = page.last().map(|last| (last.started_ms, last.view.id.clone()));

        let mut each = Vec::new();
        for instance in page {
            let id = instance.view.id;
            let applied = apply(id.clone());
            each.push(async move { (id, applied.await) });
        }

        let mut outcome = BulkOutcome { next, ..BulkOutcome::default() };
        let mut each = stream::iter(each).buffer_unordered(CONCURRENCY);
        while let Some((id, done)) = each.next().await {
            match done {
                Ok(()) => outcome.done += 1,
                Err(error) => outcome.refused.push((id, error)),
            }
        }
        Ok(outcome)
    }
}
