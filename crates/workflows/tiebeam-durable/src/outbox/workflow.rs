//! Starts and signals the instances of one workflow. The rows of each instance are sent in order, and those of
//! different instances at once.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use tiebeam_workflow::{OperateError, Refusal, StartDeployedError};
use tiebeam_world::{error_chain, lock};

use super::Task;
use super::error::OutboxError;
use crate::effects::{WorkflowSignal, WorkflowStart};
use crate::limits::{INBOX_WAIT_MAX, SIGNAL_WAIT_MAX};
use crate::tables::Outgoing;

/// Why a row hasn't arrived.
struct Undelivered {
    reason: String,
    is_retryable: bool,
}

impl Task {
    /// Sends the first rows of the outbox. Returns those that are refused for good, with the reasons.
    pub(super) async fn send_to_workflows(&self, rows: Vec<Outgoing>) -> Result<Vec<(Outgoing, String)>, OutboxError> {
        // Refusals outlast their chunk, or an instance that is signalled often would hold up each chunk anew.
        lock(&self.refusals).retain(|_, times| tiebeam_world::now().since(times.end) < INBOX_WAIT_MAX);
        let mut by_instance: BTreeMap<&str, Vec<(u64, &Outgoing)>> = BTreeMap::new();
        for (number, row) in (self.outbox.first..).zip(&rows) {
            if let Outgoing::Workflow { start: WorkflowStart { id, .. }, .. }
            | Outgoing::Signal { signal: WorkflowSignal { id, .. }, .. } = row
            {
                by_instance.entry(id).or_default().push((number, row));
            }
        }
        let attempts: Vec<_> = by_instance.into_values().map(|rows| self.send_in_order(rows)).collect();
        let failures: Vec<_> = join_all(attempts).await.into_iter().filter_map(Result::err).collect();

        // While a start fails, as without its definition, later ones would keep their callers waiting in vain.
        let has_failed_start = failures.iter().any(|(row, _)| matches!(row, Outgoing::Workflow { .. }));
        self.awaited_from.send_replace(if has_failed_start { u64::MAX } else { self.outbox.first + rows.len() as u64 });
        if let Some((_, reason)) = failures.into_iter().next() {
            return Err(OutboxError::Workflow { reason });
        }
        let mut settled = std::mem::take(&mut *lock(&self.settled));
        let numbered = (self.outbox.first..).zip(rows);
        Ok(numbered.filter_map(|(number, row)| Some((row, settled.remove(&number).flatten()?))).collect())
    }

    /// Sends the rows of one instance, up to the first one that needs another attempt.
    async fn send_in_order<'a>(&self, rows: Vec<(u64, &'a Outgoing)>) -> Result<(), (&'a Outgoing, String)> {
        for (number, row) in rows {
            if lock(&self.settled).contains_key(&number) {
                continue;
            }
            let sent = match row {
                Outgoing::Workflow { start, .. } => self.start_workflow(start).await,
                Outgoing::Signal { key, signal, .. } => self.signal_workflow(signal, *key).await,
                Outgoing::Message(_)
                | Outgoing::IdentifiedMessage { .. }
                | Outgoing::Record { .. }
                | Outgoing::Item { .. } => Ok(()),
            };
            let refusal = match sent {
                Ok(()) => None,
                Err(Undelivered { reason, is_retryable: false }) => Some(reason),
                Err(Undelivered { reason, is_retryable: true }) => return Err((row, reason)),
            };
            lock(&self.settled).insert(number, refusal);
        }
        Ok(())
    }

    async fn start_workflow(&self, start: &WorkflowStart) -> Result<(), Undelivered> {
        let WorkflowStart { name, is_deployed, id, input, .. } = start;
        let workflows = &self.shared.workflows;
        if *is_deployed {
            let Err(error) = workflows.start_deployed(id, name, None, input.clone()).await else { return Ok(()) };
            let is_retryable = error.is_retryable() || matches!(error, StartDeployedError::NotDeployed { .. });
            return Err(Undelivered { reason: error_chain(&error), is_retryable });
        }
        let Err(error) = workflows.start(id, name, input.clone()).await else { return Ok(()) };
        Err(Undelivered { reason: error_chain(&error), is_retryable: error.is_retryable() })
    }

    async fn signal_workflow(&self, signal: &WorkflowSignal, key: [u64; 2]) -> Result<(), Undelivered> {
        self.check_receiver(signal).await?;
        let key = format!("durable-{:016x}{:016x}", key[0], key[1]);
        let sent = self.shared.workflows.signal_once(&signal.id, &signal.name, signal.payload.clone(), &key).await;
        let Err(error) = sent else {
            lock(&self.refusals).remove(&signal.id);
            return Ok(());
        };
        let is_retryable = match &error {
            OperateError::Refused { refusal: Refusal::InboxFull { .. }, .. } => {
                self.may_wait(&signal.id, INBOX_WAIT_MAX)
            }
            other => other.is_retryable(),
        };
        Err(Undelivered { reason: error_chain(&error), is_retryable })
    }

    /// Returns whether an instance has refused signals for less than `limit`. It holds up the rows after this chunk.
    fn may_wait(&self, id: &str, limit: Duration) -> bool {
        let now = tiebeam_world::now();
        let mut refusals = lock(&self.refusals);
        let times = refusals.entry(id.to_owned()).or_insert(now..now);
        times.end = now;
        now.since(times.start) < limit
    }

    /// Checks that the instance runs the workflow that the signal names. The grants of modules rely on this.
    async fn check_receiver(&self, signal: &WorkflowSignal) -> Result<(), Undelivered> {
        let WorkflowSignal { workflow, id, .. } = signal;
        Err(match self.shared.workflows.status(id).await {
            Ok(Some(instance)) if instance.definition == *workflow => return Ok(()),
            Ok(Some(instance)) => Undelivered {
                reason: format!("workflow {id:?} is an instance of {}, not of {workflow}", instance.definition),
                is_retryable: false,
            },
            // Its start may still be in the outbox of another partition.
            Ok(None) => Undelivered {
                reason: format!("there is no workflow {id:?}"),
                is_retryable: self.may_wait(id, SIGNAL_WAIT_MAX),
            },
            Err(error) => Undelivered { reason: error_chain(&error), is_retryable: error.is_retryable() },
        })
    }
}
