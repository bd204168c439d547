//! Answers queries from the applied state.

use bytes::Bytes;

use super::Partition;
use super::journal::Journal;
use super::rows;
use crate::command::Message;
use crate::event::{Event, RecordedEvent};
use crate::limits::{PAGE_BYTES_MAX, PAGE_MAX};
use crate::query::{Answer, DefinitionSummary, InstanceDetails, InstanceView, OpenTask, Query, Status};
use crate::search::Search;
use crate::waiting::{QueueKey, Waiting};

impl Partition {
    /// Answers one query.
    #[must_use]
    pub fn answer(&self, query: Query) -> Answer {
        let page = |limit: u32| limit.min(PAGE_MAX) as usize;

        match query {
            Query::Counts => Answer::Counts(self.counts),
            Query::Instance { id } => Answer::Instance(self.view(&id)),
            Query::Unfinished { after, limit } => {
                let rest = self.instances.after(after.as_deref()).take(page(limit));
                Answer::Unfinished(rest.map(|(id, instance)| instance.details(&id).view).collect())
            }
            Query::Journal { id, from, limit } => {
                // As in version 0.1.0, this query returns no events for finished instances.
                let unfinished = self.instances.get(&id).is_some();
                let events = if unfinished { self.history(&id, from, page(limit)) } else { Vec::new() };
                Answer::Journal(events.into_iter().map(|recorded| recorded.event).collect())
            }
            Query::Details { id } => Answer::Details(self.details(&id).map(Box::new)),
            Query::List { filter, limit } => {
                Answer::List(self.list(Search { limit: limit.min(PAGE_MAX), ..filter.into() }))
            }
            Query::History { id, from, limit } => Answer::History(self.history(&id, from, page(limit))),
            Query::Definition { name, version } => Answer::Definition(self.definition(&name, version)),
            Query::Definitions { after, limit } => {
                let owned = self.definitions.owned(after.as_deref()).take(page(limit));
                let summary = |(name, version, deployed_ms): (&str, u32, i64)| DefinitionSummary {
                    name: name.to_owned(),
                    version,
                    deployed_ms,
                };
                Answer::Definitions(owned.map(summary).collect())
            }
            Query::Outcome { id } => Answer::Details(self.details(&id).map(Box::new)),
            Query::StepResult { id, step } => Answer::StepResult(self.step_result(&id, &step)),
            Query::OpenTasks { activity } => Answer::OpenTasks(self.open_tasks(&activity)),
        }
    }

    /// Returns a whole page, since this query can't say where to continue.
    fn list(&self, mut search: Search) -> Vec<InstanceDetails> {
        let mut all = Vec::new();
        loop {
            let (found, resume) = self.search(&search);
            search.limit -= found.len() as u32;
            all.extend(found.into_iter().map(|found| found.details));
            if resume.is_none() {
                return all;
            }
            search.filter.before = resume;
        }
    }

    fn step_result(&self, id: &str, name: &str) -> Option<Bytes> {
        let of_step = |event: &Event| match event {
            Event::StepCompleted { step, result, .. } if step.name == name => Some(result.clone()),
            _ => None,
        };
        self.journal(id)?.events().iter().rev().find_map(of_step)
    }

    /// Returns whether a query has to wait, because the requested event hasn't happened yet.
    pub(super) fn must_wait(&self, query: &Query) -> bool {
        match query {
            // An unknown instance may have been started already, if this replica lags behind.
            Query::Outcome { id } => {
                self.status(id).is_none_or(|status| !status.is_finished() && status != Status::Stuck)
            }
            Query::OpenTasks { activity } => self.open_tasks.of(activity).next().is_none(),
            _ => false,
        }
    }

    /// Returns what holds an instance back. Only the leader knows the cause.
    pub(crate) fn waiting(&self, id: &str) -> Waiting {
        let instance = self.instances.get(id).filter(|instance| self.is_queued(instance.queue_number));
        let Some(instance) = instance else { return Waiting::default() };
        let key = QueueKey { definition: instance.start.definition.as_str().into(), is_code: instance.start.is_code() };
        let has_request =
            instance.inbox.messages().iter().any(|received| matches!(received.message, Message::Cancel { .. }));
        Waiting {
            cause: self.engine.cause(id, &key, instance.queue_number, instance.position() > 0),
            is_cancel_pending: has_request && instance.status == Status::Running,
        }
    }

    /// Returns the tasks of an activity that have waited longest for a worker.
    fn open_tasks(&self, activity: &str) -> Vec<OpenTask> {
        let mut tasks = Vec::new();
        let mut bytes = 0;
        for (place, (id, task)) in self.open_tasks.page(activity) {
            let instance = self.instances.get(id);
            let Some(awaited) = instance.as_ref().and_then(|instance| instance.awaited.get(task)) else { continue };
            bytes += awaited.input.len();
            if !tasks.is_empty() && bytes > PAGE_BYTES_MAX {
                break;
            }
            tasks.push((
                place,
                OpenTask { id: id.to_owned(), task, token: awaited.token.clone(), input: awaited.input.clone() },
            ));
        }
        tasks.sort_by_key(|(place, _)| *place);
        tasks.into_iter().map(|(_, task)| task).collect()
    }

    /// Returns the details of an instance, or `None` if there is no such instance or it was removed.
    #[must_use]
    pub fn view(&self, id: &str) -> Option<InstanceView> {
        if let Some(instance) = self.instances.get(id) {
            return Some(instance.details(id).view);
        }
        let finished = self.instances.finished(id)?;
        Some(InstanceView { result: self.instances.result(id, &finished), ..finished.details(id).view })
    }

    fn details(&self, id: &str) -> Option<InstanceDetails> {
        if let Some(instance) = self.instances.get(id) {
            return Some(InstanceDetails { input: self.instances.input(id, &instance), ..instance.details(id) });
        }
        let finished = self.instances.finished(id)?;
        let mut details = finished.details(id);
        details.view.result = self.instances.result(id, &finished);
        if details.has_history {
            details.input = rows::input(&self.instances.store, id);
        }
        Some(details)
    }

    fn history(&self, id: &str, from: u32, limit: usize) -> Vec<RecordedEvent> {
        self.journal(id).map_or_else(Vec::new, |journal| page_of(journal.recorded(from), limit))
    }

    /// Returns the journal of an instance, finished or not.
    fn journal(&self, id: &str) -> Option<Journal> {
        let history = match self.instances.get(id) {
            Some(instance) => self.instances.history(id, &instance),
            None => self.instances.finished_history(id, &self.instances.finished(id)?)?,
        };
        Some(history.journal)
    }
}

fn page_of(events: impl Iterator<Item = RecordedEvent>, limit: usize) -> Vec<RecordedEvent> {
    let mut bytes = 0;
    let fits = |recorded: &RecordedEvent| {
        // The first event is returned whatever its size, because a reader could never get past it otherwise.
        let fits = bytes == 0 || bytes + recorded.event.approximate_bytes() <= PAGE_BYTES_MAX;
        bytes += recorded.event.approximate_bytes();
        fits
    };
    events.take(limit).take_while(fits).collect()
}
