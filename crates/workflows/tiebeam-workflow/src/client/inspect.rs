//! Reads instances with their times and histories.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_states::history::HistoryEvent;
use tiebeam_wire::codec;

use super::{Workflows, WorkflowsError, unexpected};
use crate::compaction::{is_compacted, lacks_checkpoint};
use crate::dry_run::{self, DryRun, DryRunError, TaskOutcome};
use crate::event::RecordedEvent;
use crate::history::{self, HistoryEntry, HistoryError, ReplayError};
use crate::limits::PAGE_MAX;
use crate::query::{Answer, InstanceDetails, InstanceFilter, Query, Status};
use crate::wf::{RESULT_VERSION, query_result_step};

/// How often a journal is read again that was compacted before its checkpoint had been read.
const REREADS: usize = 20;

impl Workflows {
    /// Returns an instance with its input and times, or `None` if there is no such instance or it was removed.
    ///
    /// # Errors
    /// [`RequestError`](crate::RequestError)
    pub async fn details(&self, id: &str) -> Result<Option<InstanceDetails>, WorkflowsError> {
        match self.query_partition(self.partition_of(id), &Query::Details { id: id.to_owned() }).await? {
            Answer::Details(details) => Ok(details.map(|details| *details)),
            other => Err(unexpected(self.partition_of(id), &other)),
        }
    }

    /// Waits up to about `timeout` until an instance has ended or is stuck, and returns it as [`Workflows::details`]
    /// does. It may still be running.
    ///
    /// # Errors
    /// [`RequestError`](crate::RequestError)
    pub async fn wait(&self, id: &str, timeout: Duration) -> Result<Option<InstanceDetails>, WorkflowsError> {
        let now = self.details(id).await?;
        let runs = |details: &InstanceDetails| matches!(details.view.status, Status::Running | Status::Compensating);
        if timeout.is_zero() || !now.as_ref().is_some_and(runs) {
            return Ok(now);
        }
        self.wait_existing(id, timeout).await
    }

    /// As [`Workflows::wait`], but saves a query. The instance must have been started: for an unknown one, this waits
    /// until `timeout`.
    ///
    /// # Errors
    /// [`RequestError`](crate::RequestError)
    pub async fn wait_existing(&self, id: &str, timeout: Duration) -> Result<Option<InstanceDetails>, WorkflowsError> {
        let query = Query::Outcome { id: id.to_owned() };
        match self.query_stale(self.partition_of(id), &query, timeout).await? {
            // The answer of a replica that lags behind is enough, because a finished instance stays finished. A stuck
            // one may run again.
            Some(Answer::Details(Some(ended))) if ended.view.status.is_finished() => Ok(Some(*ended)),
            _ => self.details(id).await,
        }
    }

    /// Returns the last value that an instance of code has set with
    /// [`Wf::set_query_result`](crate::Wf::set_query_result) under `name`. Returns `None` if there is none, or if its
    /// history was removed.
    ///
    /// # Errors
    /// [`RequestError`](crate::RequestError)
    pub async fn query(&self, id: &str, name: &str) -> Result<Option<Bytes>, WorkflowsError> {
        let partition = self.partition_of(id);
        let step = query_result_step(name);
        match self.query_partition(partition, &Query::StepResult { id: id.to_owned(), step }).await? {
            Answer::StepResult(result) => {
                let decoded = result.map(|result| codec::decode(RESULT_VERSION, &result)).transpose();
                decoded.map_err(|source| WorkflowsError::Decode { partition, source })
            }
            other => Err(unexpected(partition, &other)),
        }
    }

    /// Lists instances of all partitions, newest first, at most `limit` (capped at 1,000). For the next page,
    /// [`InstanceFilter::before`] is the start and the id of the last one.
    ///
    /// # Errors
    /// [`RequestError`](crate::RequestError) of the first partition that failed.
    pub fn list<'a>(
        &'a self,
        filter: &'a InstanceFilter,
        limit: u32,
    ) -> BoxFuture<'a, Result<Vec<InstanceDetails>, WorkflowsError>> {
        Box::pin(async move {
            let limit = limit.min(PAGE_MAX);
            let each = (0..self.partition_count()).map(|partition| async move {
                match self.query_partition(partition, &Query::List { filter: filter.clone(), limit }).await? {
                    Answer::List(page) => Ok(page),
                    other => Err(unexpected(partition, &other)),
                }
            });
            let mut all: Vec<InstanceDetails> = self.gather(each.collect()).await?;
            all.sort_by(|a, b| (b.started_ms, &b.view.id).cmp(&(a.started_ms, &a.view.id)));
            all.truncate(limit as usize);
            Ok(all)
        })
    }

    /// Reads the journal of an instance with its times, finished or not. Empty if there is no such instance, or if its
    /// history was removed.
    ///
    /// # Errors
    /// [`RequestError`](crate::RequestError)
    #[doc(hidden)]
    pub async fn recorded_events(&self, id: &str) -> Result<Vec<RecordedEvent>, WorkflowsError> {
        let mut rereads = 0;
        loop {
            let journal = self.read_pages(id).await?;
            if !lacks_checkpoint(&journal) || rereads == REREADS {
                return Ok(journal);
            }
            rereads += 1;
        }
    }

    /// Reads a journal until it ends, or until another one replaces it.
    async fn read_pages(&self, id: &str) -> Result<Vec<RecordedEvent>, WorkflowsError> {
        let mut all = Vec::new();
        loop {
            let from = u32::try_from(all.len()).unwrap_or(u32::MAX);
            match self
                .query_partition(self.partition_of(id), &Query::History { id: id.to_owned(), from, limit: PAGE_MAX })
                .await?
            {
                Answer::History(page) if page.is_empty() => return Ok(all),
                Answer::History(page) => {
                    if !self.is_current_journal(id, &all).await? {
                        return Ok(all);
                    }
                    all.extend(page);
                }
                other => return Err(unexpected(self.partition_of(id), &other)),
            }
        }
    }

    /// Returns whether the journal of `id` still begins as `read` does. A new run and a compaction end that.
    pub(crate) async fn is_current_journal(&self, id: &str, read: &[RecordedEvent]) -> Result<bool, WorkflowsError> {
        if read.is_empty() {
            return Ok(true);
        }
        match self
            .query_partition(self.partition_of(id), &Query::History { id: id.to_owned(), from: 0, limit: 1 })
            .await?
        {
            Answer::History(page) => Ok(page.first() == read.first()),
            other => Err(unexpected(self.partition_of(id), &other)),
        }
    }

    /// Returns the readable history of an instance: states and tasks of a deployed definition, steps of code.
    ///
    /// # Errors
    /// [`HistoryError`]
    pub fn history<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Vec<HistoryEntry>, HistoryError>> {
        Box::pin(async move {
            let (details, journal) = self.details_and_journal(id).await?;
            if details.is_code() {
                return Ok(history::of_code(&journal));
            }
            self.replay(details, journal, history::of_execution).await
        })
    }

    /// Returns what an instance of a deployed definition would have done if a task had ended with `outcome`: the one to
    /// which `event` of its history belongs, which counts from 1 as [`Workflows::history`] does. Later tasks end as
    /// they did, waits pass at once. Starts and changes nothing.
    ///
    /// # Errors
    /// [`DryRunError`]
    pub fn dry_run<'a>(
        &'a self,
        id: &'a str,
        event: u64,
        outcome: TaskOutcome,
    ) -> BoxFuture<'a, Result<DryRun, DryRunError>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            dry_run::check(&outcome)?;
            let (details, journal) = self.details_and_journal(id).await?;
            if details.is_code() {
                return Err(DryRunError::Code(id.to_owned()));
            }
            if is_compacted(&journal) {
                return Err(DryRunError::Compacted(id.to_owned()));
            }
            let run = move |source: &str, details: &InstanceDetails, journal: &[RecordedEvent]| {
                dry_run::run(source, details, journal, event, &outcome)
            };
            self.replay(details, journal, run).await?
        })
    }

    /// Returns the history of an instance of a deployed definition, event by event as AWS Step Functions records it,
    /// without events that a retry has undone. Empty for code.
    ///
    /// # Errors
    /// [`HistoryError`]
    #[doc(hidden)]
    pub fn execution_history<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<Vec<HistoryEvent>, HistoryError>> {
        Box::pin(async move {
            let (details, journal) = self.details_and_journal(id).await?;
            if details.is_code() {
                return Ok(Vec::new());
            }
            self.replay(details, journal, history::events_of_execution).await
        })
    }

    pub(super) async fn details_and_journal(
        &self,
        id: &str,
    ) -> Result<(InstanceDetails, Vec<RecordedEvent>), HistoryError> {
        let details = self.details(id).await?.ok_or_else(|| HistoryError::Unknown(id.to_owned()))?;
        if !details.has_history {
            return Err(HistoryError::Removed(id.to_owned()));
        }
        Ok((details, self.recorded_events(id).await?))
    }

    /// Passes the journal of an instance and its definition to `read`.
    pub(super) async fn replay<T: Send + 'static>(
        &self,
        details: InstanceDetails,
        journal: Vec<RecordedEvent>,
        read: impl FnOnce(&str, &InstanceDetails, &[RecordedEvent]) -> Result<T, ReplayError> + Send + 'static,
    ) -> Result<T, HistoryError> {
        let id = details.view.id.clone();
        let name = details.view.definition.clone();
        let version = details.version;
        // The partition of the instance keeps the version for as long as the history, but that of the name may not.
        let query = Query::Definition { name: name.clone(), version: Some(version) };
        let definition = match self.query_partition(self.partition_of(&id), &query).await? {
            Answer::Definition(Some(copy)) => Some(copy),
            _ => self.definition(&name, Some(version)).await?,
        };
        let definition = definition.ok_or(HistoryError::NoDefinition { name, version })?;

        // A long history of large values takes a while.
        let replayed = tiebeam_world::blocking(move || read(&definition.source, &details, &journal)).await;
        let reason = match replayed {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => error.to_string(),
            Err(error) => error.to_string(),
        };
        Err(HistoryError::Replay { id, reason })
    }
}
