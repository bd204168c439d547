//! Takes tasks of activities for workers, and reports the progress and the outcome of tasks.

mod claim;

use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::watch;

pub use self::claim::ClaimedTask;
use self::claim::claim;
use super::operate::reply_error;
use super::{OperateError, Workflows, WorkflowsError, unexpected};
use crate::command::{Command, Message, Reply, TaskReport};
use crate::operation::Operation;
use crate::query::{Answer, OpenTask, Query, Status};
use crate::task::{is_task_outcome, token_owner};

/// The pause after the chosen tasks were taken by others, because the replica that returned them may lag behind.
const CONTENTION_DELAY: Duration = Duration::from_millis(20);

/// How long a worker waits for the tasks of other partitions once it has some. Without them all workers would compete
/// for the tasks of the nearest partition, and leave the others waiting.
const GATHER_TIMEOUT: Duration = Duration::from_millis(20);

/// The most tasks that a worker tries to take before it looks again which are left.
const ATTEMPTS_MAX: usize = 3;

/// A task of an activity that a worker has taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TakenTask {
    /// Identifies the task in reports about it.
    pub token: String,
    /// The input of the task, as JSON text.
    pub input: Bytes,
}

impl Workflows {
    /// Takes one of the oldest tasks of `activity` for the worker named `worker`. Waits up to about `timeout` for a
    /// task, and returns `None` if there was none.
    ///
    /// A task is taken once. If its worker dies, the definition's `TimeoutSeconds` or `HeartbeatSeconds` end it.
    /// If this call is dropped or fails after it has taken a task, the task is offered again.
    ///
    /// # Errors
    /// [`OperateError::Refused`] if the worker's name is too long; [`OperateError::Workflows`] if no partition
    /// answered.
    pub fn take_task<'a>(
        &'a self,
        activity: &'a str,
        worker: &'a str,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Option<TakenTask>, OperateError>> {
        Box::pin(async move {
            let (_never_stops, stopping) = watch::channel(false);
            let claimed = self.claim_task(activity, worker, timeout, stopping).await?;
            Ok(claimed.map(ClaimedTask::confirm))
        })
    }

    /// As [`Workflows::take_task`], for a server that has yet to send the task to its worker.
    ///
    /// Returns `None` once `stopping` is true. A clone of that receiver lives until the task is confirmed or released,
    /// so that the server can wait for it.
    ///
    /// # Errors
    /// As [`Workflows::take_task`].
    #[doc(hidden)]
    pub fn claim_task<'a>(
        &'a self,
        activity: &'a str,
        worker: &'a str,
        timeout: Duration,
        mut stopping: watch::Receiver<bool>,
    ) -> BoxFuture<'a, Result<Option<ClaimedTask>, OperateError>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            let start = tiebeam_world::now();
            loop {
                let left = timeout.saturating_sub(tiebeam_world::now().since(start));
                if left.is_zero() {
                    return Ok(None);
                }

                let mut open = tokio::select! {
                    biased;
                    _ = stopping.wait_for(|is_stopping| *is_stopping) => return Ok(None),
                    open = self.wait_for_open_tasks(activity, left) => open?,
                };

                // Choose a random task, so that concurrent workers don't all try to take the same one.
                for _ in 0..open.len().min(ATTEMPTS_MAX) {
                    let index = usize::try_from(tiebeam_world::random() % open.len() as u64).unwrap_or(0);
                    if let Some(claimed) = claim(self, open.swap_remove(index), worker, stopping.clone()).await? {
                        return Ok(Some(claimed));
                    }
                }
                tiebeam_world::sleep(CONTENTION_DELAY).await;
            }
        })
    }

    async fn wait_for_open_tasks(&self, activity: &str, timeout: Duration) -> Result<Vec<OpenTask>, WorkflowsError> {
        let open = self.open_tasks(activity, None).await?;
        if open.is_empty() { self.open_tasks(activity, Some(timeout)).await } else { Ok(open) }
    }

    /// Returns the oldest tasks of the partitions that answer quickly. With `wait`, returns those of the first
    /// partition that gets any in that time.
    async fn open_tasks(&self, activity: &str, wait: Option<Duration>) -> Result<Vec<OpenTask>, WorkflowsError> {
        let query = Query::OpenTasks { activity: activity.to_owned() };
        let query_one = |partition| {
            let query = &query;
            async move {
                let answer = match wait {
                    Some(timeout) => self.query_stale(partition, query, timeout).await,
                    None => self.query_partition(partition, query).await.map(Some),
                };
                (partition, answer)
            }
        };
        let mut answers: FuturesUnordered<_> = (0..self.partition_count()).map(query_one).collect();

        let mut failed = 0;
        let mut error = None;
        while let Some((partition, answer)) = answers.next().await {
            match answer {
                Ok(Some(Answer::OpenTasks(mut tasks))) if !tasks.is_empty() => {
                    let gather = async {
                        while let Some((_, answer)) = answers.next().await {
                            if let Ok(Some(Answer::OpenTasks(more))) = answer {
                                tasks.extend(more);
                            }
                        }
                    };
                    if wait.is_none() {
                        // The tasks of a slower partition wait until it answers in time, or the others have none.
                        let _ = tiebeam_world::timeout(GATHER_TIMEOUT, gather).await;
                    }
                    return Ok(tasks);
                }
                Ok(Some(Answer::OpenTasks(_)) | None) => {}
                Ok(Some(other)) => return Err(unexpected(partition, &other)),
                Err(unavailable) => {
                    failed += 1;
                    error = Some(unavailable);
                }
            }
        }

        // A partition without a leader may have tasks once it has one.
        match error {
            Some(error) if failed == self.partition_count() => Err(error),
            _ => Ok(Vec::new()),
        }
    }

    /// Reports the progress or the outcome of the task with `token`, and waits until that is durable.
    ///
    /// The output of a task that succeeded is JSON text. The report of a callback reaches the replacement of its
    /// instance. If the instance has failed or was cancelled, the outcome is kept for a retry or a replacement.
    ///
    /// # Errors
    /// [`OperateError::NoTask`] if no instance waits for the task.
    pub async fn report_task(&self, token: &str, report: TaskReport) -> Result<(), OperateError> {
        tiebeam_world::consume_budget().await;
        let no_task = || OperateError::NoTask(token.to_owned());
        let id = token_owner(token).ok_or_else(no_task)?;

        let mut reply = self.send_report(id, token, report.clone()).await?;
        if matches!(reply, Reply::Ended { status } if status != Status::Completed) && self.has_version_5(id).await? {
            // Boxed, since few reports need it.
            reply = Box::pin(self.send_late_report(id, token, report)).await?;
        }

        match reply {
            Reply::Sent => Ok(()),
            Reply::NoTask | Reply::Ended { .. } | Reply::Unknown => Err(no_task()),
            other => Err(reply_error(self, id, "sent a task report", other)),
        }
    }

    async fn send_report(&self, id: &str, token: &str, report: TaskReport) -> Result<Reply, WorkflowsError> {
        let at_ms = self.timestamp_ms(self.partition_of(id)).await?;
        let message = Message::ReportTask { token: token.to_owned(), at_ms, report };
        let command = Command::Send { id: id.to_owned(), message_id: tiebeam_world::random(), message };
        self.propose(self.partition_of(id), &command).await
    }

    /// Handles a report for the instance `id`, which has ended without success.
    async fn send_late_report(&self, id: &str, token: &str, report: TaskReport) -> Result<Reply, WorkflowsError> {
        let newest = self.newest_replacement(id).await?;
        if newest != id && self.send_report(&newest, token, report.clone()).await? == Reply::Sent {
            tracing::debug!(instance = id, by = newest, "report is passed on to the replacement");
            return Ok(Reply::Sent);
        }
        if !is_task_outcome(&report) || self.keep_report(id, token, report.clone()).await? != Reply::Sent {
            return Ok(Reply::NoTask);
        }

        // A replacement that starts after this read takes the report from its predecessor.
        let newest = self.newest_replacement(id).await?;
        tracing::debug!(instance = id, for_instance = newest, "report is kept until a task waits for it");
        if newest == id { Ok(Reply::NoTask) } else { self.keep_report(&newest, token, report).await }
    }

    pub(super) async fn keep_report(&self, id: &str, token: &str, report: TaskReport) -> Result<Reply, WorkflowsError> {
        let keep = Operation::KeepReport { id: id.to_owned(), token: token.to_owned(), report };
        self.operate(self.partition_of(id), keep).await
    }
}
