//! Answers queries from the applied state.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;

use super::Partition;
use super::archive::Finished;
use super::instance::Instance;
use crate::event::{Event, RecordedEvent};
use crate::limits::{OPEN_TASKS_PAGE_MAX, PAGE_BYTES_MAX, PAGE_MAX};
use crate::query::{Answer, DefinitionSummary, InstanceDetails, InstanceFilter, InstanceView, OpenTask, Query, Status};

impl Partition {
    /// Answers one query.
    #[must_use]
    pub fn answer(&self, query: Query) -> Answer {
        let page = |limit: u32| limit.min(PAGE_MAX) as usize;
        match query {
            Query::Counts => Answer::Counts(self.counts),
            Query::Instance { id } => Answer::Instance(self.view(&id)),
            Query::Unfinished { after, limit } => {
                let rest = self.unfinished.after(after.as_deref()).take(page(limit));
                Answer::Unfinished(rest.map(|(id, entry)| unfinished(id, &entry.instance())).collect())
            }
            Query::Journal { id, from, limit } => {
                // As in version 0.1.0, this query returns no events for finished instances.
                let unfinished = self.unfinished.contains(&id);
                let events = if unfinished { self.history(&id, from, page(limit)) } else { Vec::new() };
                Answer::Journal(events.into_iter().map(|recorded| recorded.event).collect())
            }
            Query::Details { id } => Answer::Details(self.details(&id).map(Box::new)),
            Query::List { filter, limit } => Answer::List(self.list(&filter, page(limit))),
            Query::History { id, from, limit } => Answer::History(self.history(&id, from, page(limit))),
            Query::Definition { name, version } => Answer::Definition(self.definitions.find(&name, version)),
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

    fn step_result(&self, id: &str, name: &str) -> Option<Bytes> {
        let of_step = |event: &Event| match event {
            Event::StepCompleted { step, result, .. } if step.name == name => Some(result.clone()),
            _ => None,
        };
        match self.unfinished.get(id) {
            Some(instance) => instance.journal.events().iter().rev().find_map(of_step),
            None => self.archive.get(id)?.history()?.journal.events().iter().rev().find_map(of_step),
        }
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

    /// Returns the tasks of an activity that have waited longest for a worker.
    fn open_tasks(&self, activity: &str) -> Vec<OpenTask> {
        let (mut tasks, mut bytes) = (Vec::new(), 0);
        for (id, task) in self.open_tasks.of(activity).take(OPEN_TASKS_PAGE_MAX) {
            let instance = self.unfinished.get(id);
            let Some(of) = instance.as_ref().and_then(|instance| instance.awaited.get(task)) else { continue };
            bytes += of.input.len();
            if !tasks.is_empty() && bytes > PAGE_BYTES_MAX {
                break;
            }
            tasks.push(OpenTask { id: id.to_owned(), task, token: of.token.clone(), input: of.input.clone() });
        }
        tasks
    }

    /// Returns the details of an instance, or `None` if there is no such instance or it was removed.
    #[must_use]
    pub fn view(&self, id: &str) -> Option<InstanceView> {
        let unfinished = self.unfinished.get(id).map(|instance| unfinished(id, &instance));
        unfinished.or_else(|| self.archive.get(id).map(|f| InstanceView { result: f.result(), ..finished(id, f) }))
    }

    fn details(&self, id: &str) -> Option<InstanceDetails> {
        if let Some(instance) = self.unfinished.get(id) {
            return Some(InstanceDetails { input: instance.start.input.clone(), ..unfinished_details(id, &instance) });
        }
        let finished = self.archive.get(id)?;
        let mut details = finished_details(id, finished);
        details.view.result = finished.result();
        details.input = finished.history().map_or_else(Bytes::new, |history| history.input);
        Some(details)
    }

    /// Returns the last `limit` started instances that match the filter.
    fn list(&self, filter: &InstanceFilter, limit: usize) -> Vec<InstanceDetails> {
        let is_wanted = |id: &str, definition: &str, status: Status, started_ms: i64, is_resolved: bool| {
            let is_dead_letter = matches!(status, Status::Stuck | Status::Failed) && !is_resolved;
            (is_dead_letter || !filter.dead_letters)
                && filter.definition.as_deref().is_none_or(|wanted| wanted == definition)
                && filter.status.is_none_or(|wanted| wanted == status)
                && filter.before.as_ref().is_none_or(|(at_ms, before)| (started_ms, id) < (*at_ms, before.as_str()))
        };
        // Keep only the newest ones during the iteration, so that the page size limits the memory.
        let mut newest: BTreeMap<(i64, &str), Listed<'_>> = BTreeMap::new();
        let add = |newest: &mut BTreeMap<_, _>, started_ms: i64, id, listed| {
            newest.insert((started_ms, id), listed);
            if newest.len() > limit {
                newest.pop_first();
            }
        };
        for (id, entry) in self.unfinished.iter() {
            // Most of them are older than the page. They needn't be decoded.
            let is_older = |oldest: (i64, &str)| (entry.started_ms(), &**id) < oldest;
            if filter.status.is_some_and(|wanted| wanted != entry.status())
                || (newest.len() >= limit && newest.first_key_value().is_some_and(|(oldest, _)| is_older(*oldest)))
            {
                continue;
            }
            let instance = entry.instance();
            let start = &instance.start;
            if is_wanted(id, &start.definition, instance.status, start.at_ms, false) {
                add(&mut newest, start.at_ms, &**id, Listed::Unfinished(Box::new(instance)));
            }
        }
        for (id, finished) in self.archive.iter() {
            let is_resolved = finished.resolution.is_some();
            if is_wanted(id, &finished.definition, finished.status, finished.started_ms, is_resolved) {
                add(&mut newest, finished.started_ms, &**id, Listed::Finished(finished));
            }
        }
        let details = |((_, id), listed): ((i64, &str), Listed<'_>)| match listed {
            Listed::Unfinished(instance) => unfinished_details(id, &instance),
            Listed::Finished(finished) => finished_details(id, finished),
        };
        newest.into_iter().rev().map(details).collect()
    }

    fn history(&self, id: &str, from: u32, limit: usize) -> Vec<RecordedEvent> {
        if let Some(instance) = self.unfinished.get(id) {
            return page_of(instance.journal.recorded(from), limit);
        }
        let history = self.archive.get(id).and_then(Finished::history);
        history.map_or_else(Vec::new, |history| page_of(history.journal.recorded(from), limit))
    }
}

enum Listed<'a> {
    Unfinished(Box<Cow<'a, Instance>>),
    Finished(&'a Finished),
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

fn unfinished(id: &str, instance: &Instance) -> InstanceView {
    let error = match instance.journal.events().last() {
        Some(Event::Stuck { reason }) => reason.clone(),
        _ => String::new(),
    };
    InstanceView {
        id: id.to_owned(),
        definition: instance.start.definition.clone(),
        status: instance.status,
        position: instance.position(),
        attempts: instance.attempts,
        result: Bytes::new(),
        error,
    }
}

/// Returns the view of a finished instance, without the result.
fn finished(id: &str, finished: &Finished) -> InstanceView {
    InstanceView {
        id: id.to_owned(),
        definition: finished.definition.clone(),
        status: finished.status,
        position: finished.position,
        attempts: finished.attempts,
        result: Bytes::new(),
        error: finished.error.clone(),
    }
}

/// Returns the details of an unfinished instance, without the input.
fn unfinished_details(id: &str, instance: &Instance) -> InstanceDetails {
    InstanceDetails {
        view: unfinished(id, instance),
        version: instance.start.version,
        input: Bytes::new(),
        started_ms: instance.start.at_ms,
        finished_ms: 0,
        sleeps_until_ms: instance.sleeps_until_ms,
        has_history: true,
        resolution: None,
    }
}

/// Returns the details of a finished instance, without the input and the result.
fn finished_details(id: &str, of: &Finished) -> InstanceDetails {
    InstanceDetails {
        view: finished(id, of),
        version: of.version,
        input: Bytes::new(),
        started_ms: of.started_ms,
        finished_ms: of.finished_ms,
        sleeps_until_ms: None,
        has_history: of.has_history(),
        resolution: of.resolution.clone(),
    }
}
