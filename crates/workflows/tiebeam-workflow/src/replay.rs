//! Checks new code against the journals of unfinished instances, before it is deployed.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};

use crate::client::{Workflows, WorkflowsError};
use crate::event::{Event, RecordedEvent};
use crate::limits::PAGE_MAX;
use crate::query::{InstanceView, Status};
use crate::registry::{Definition, Registry};
use crate::wf::{self, Purpose, Run, Wf};

/// The number of instances that are read and replayed concurrently.
const CONCURRENCY: usize = 32;

/// The length of a journal up to which it is replayed at every step, whose cost grows with the square of that length.
pub(crate) const STEPWISE_EVENTS_MAX: usize = 256;

/// The outcome of [`Registry::replay`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ReplayReport {
    /// The number of instances that were replayed.
    pub replayed: u64,
    /// The instances that run now, and that the code would make stuck, in order of id.
    pub would_get_stuck: Vec<ReplayMismatch>,
    /// The instances that are stuck now, and whose journals don't match this code either, in order of id.
    pub stuck_already: Vec<ReplayMismatch>,
    /// The number of unfinished instances of each workflow whose code the registry lacks.
    pub without_code: BTreeMap<String, u64>,
}

/// An instance whose journal doesn't match the code.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct ReplayMismatch {
    /// Which instance.
    pub id: String,
    /// The name of its workflow.
    pub workflow: String,
    /// How journal and code differ.
    pub reason: String,
}

impl Registry {
    /// Runs the registered code through the journal of each unfinished instance, as a node does that takes it over, and
    /// again up to each earlier step. No step and no compensation runs, and nothing is written.
    ///
    /// # Errors
    /// [`RequestError`](crate::RequestError) if instances can't be read.
    pub fn replay<'a>(&'a self, workflows: &'a Workflows) -> BoxFuture<'a, Result<ReplayReport, WorkflowsError>> {
        Box::pin(async move {
            let mut report = ReplayReport::default();
            for partition in 0..workflows.partition_count() {
                let mut after = None;
                loop {
                    let page = workflows.unfinished(partition, after, PAGE_MAX).await?;
                    let Some(last) = page.last() else { break };
                    after = Some(last.id.clone());
                    self.replay_page(workflows, page, &mut report).await?;
                }
            }

            // Pages don't say whether an instance runs code or a definition.
            for (name, count) in std::mem::take(&mut report.without_code) {
                if workflows.definition(&name, None).await?.is_none() {
                    report.without_code.insert(name, count);
                }
            }

            report.would_get_stuck.sort();
            report.stuck_already.sort();
            Ok(report)
        })
    }

    /// Returns `None` if the registry lacks the workflow.
    pub(crate) fn replayer(&self, workflow: &str, id: &str, input: Bytes) -> Option<Replayer> {
        Some(Replayer { code: Arc::clone(self.find(workflow)?), id: id.to_owned(), input })
    }

    async fn replay_page(
        &self,
        workflows: &Workflows,
        page: Vec<InstanceView>,
        report: &mut ReplayReport,
    ) -> Result<(), WorkflowsError> {
        let (known, unknown): (Vec<_>, Vec<_>) =
            page.into_iter().partition(|view| self.find(&view.definition).is_some());
        for view in unknown {
            *report.without_code.entry(view.definition).or_default() += 1;
        }
        let mut each =
            stream::iter(known).map(|view| self.replay_one(workflows, view.id)).buffer_unordered(CONCURRENCY);
        while let Some(replayed) = each.try_next().await? {
            let Some((view, mismatch)) = replayed else { continue };
            report.replayed += 1;
            let list =
                if view.status == Status::Stuck { &mut report.stuck_already } else { &mut report.would_get_stuck };
            list.extend(mismatch.map(|reason| ReplayMismatch { id: view.id, workflow: view.definition, reason }));
        }
        Ok(())
    }

    /// Returns the instance and its mismatch, if any. Returns `None` if it has finished or runs a definition.
    async fn replay_one(
        &self,
        workflows: &Workflows,
        id: String,
    ) -> Result<Option<(InstanceView, Option<String>)>, WorkflowsError> {
        let mut journal = workflows.recorded_events(&id).await?;
        let details = workflows.details(&id).await?;
        let Some(details) = details.filter(|details| details.is_code() && !details.view.status.is_finished()) else {
            return Ok(None);
        };
        let Some(replayer) = self.replayer(&details.view.definition, &id, details.input) else { return Ok(None) };
        if !workflows.is_current_journal(&id, &journal).await? {
            // The instance has continued as new, so the input may belong to a run that has only just begun.
            journal.clear();
        }
        let mismatch = replayer.find_mismatch_at_any_step(&journal).await;
        Ok(Some((details.view, mismatch)))
    }
}

/// Replays the code of one instance, without any effect.
pub(crate) struct Replayer {
    code: Definition,
    id: String,
    input: Bytes,
}

impl Replayer {
    /// Returns how the code differs from `journal`, if it does.
    pub(crate) async fn find_mismatch(&self, journal: &[RecordedEvent], purpose: Purpose) -> Option<String> {
        let run = Arc::new(Run::for_replay(self.id.clone(), journal, purpose));
        let context = Wf::new(Arc::clone(&run));
        let code = Arc::clone(&self.code);
        let input = self.input.clone();
        wf::replay(run, Box::pin(async move { code(context, input).await })).await
    }

    /// Code that depends on chance may pass one replay, but hardly one for each step.
    async fn find_mismatch_at_any_step(&self, journal: &[RecordedEvent]) -> Option<String> {
        let mut lengths = vec![journal.len()];
        // After these events, the code no longer has to fit all that came before.
        let is_lenient = journal
            .iter()
            .any(|recorded| matches!(recorded.event, Event::Retried { .. } | Event::CancelRequested { .. }));
        if !is_lenient {
            for length in 1..journal.len().min(STEPWISE_EVENTS_MAX) {
                // Only between two records could the instance have moved to another node.
                if journal[length - 1].at_ms != journal[length].at_ms {
                    lengths.push(length);
                }
            }
        }

        for length in lengths {
            tiebeam_world::consume_budget().await;
            if let Some(mismatch) = self.find_mismatch(&journal[..length], Purpose::Check).await {
                return Some(mismatch);
            }
        }
        None
    }
}
