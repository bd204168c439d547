//! Finds the work that has gone wrong or waits. The cost doesn't grow with the number of stored instances.

use std::borrow::Cow;
use std::collections::BTreeMap;

use super::instance::Instance;
use super::open_tasks::TaskBacklog;
use super::{Partition, rows};
use crate::compensation;
use crate::event::Event;
use crate::query::{InstanceDetails, Status};
use crate::search::{HASH_ORDER_ATTRIBUTE, Search, UNWRITTEN_RESULTS_ATTRIBUTE};

/// The number of a definition's compensating instances that are examined, beside those in memory.
const SAMPLE_MAX: usize = 16;

/// The number of an instance's last events among which failed attempts are counted.
const EVENTS_MAX: usize = 32;

/// The number of failed attempts from which the compensation of a deployed definition is failing.
const ATTEMPTS_MIN: usize = 3;

/// The same for code, whose first pauses are shorter.
const CODE_ATTEMPTS_MIN: u32 = 8;

/// How long a compensation in code may go without an event, in milliseconds.
const COMPENSATION_MS_MAX: i64 = 60_000;

/// How long unwritten results are reported after the end of their instance, in milliseconds.
const UNWRITTEN_RESULTS_MS_MAX: i64 = 24 * 60 * 60 * 1_000;

/// The instances of one definition that are stuck or have failed, and that nobody has resolved.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DeadLetters {
    /// How many there are.
    pub count: u64,
    /// The one that started last; none if it takes too long to find.
    pub newest: Option<InstanceDetails>,
}

/// An instance whose compensation doesn't succeed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FailingCompensation {
    /// The id of the instance.
    pub id: String,
    /// The error of the last attempt, as far as the journal has it.
    pub error: String,
}

impl DeadLetters {
    /// Adds those of another partition.
    pub fn merge(&mut self, other: Self) {
        self.count += other.count;
        self.newest = self.newest.take().into_iter().chain(other.newest).max_by_key(|details| details.started_ms);
    }
}

impl Partition {
    /// Returns the dead letters of each definition that has any.
    #[must_use]
    #[doc(hidden)]
    pub fn dead_letters(&self) -> BTreeMap<String, DeadLetters> {
        let indexes = &self.instances.indexes;
        // The indexes have these as stuck for as long as they run.
        let mut resumed = BTreeMap::<&str, u64>::new();
        for (_, _, listed) in self.instances.active() {
            if let Some(listed) = listed.filter(|listed| listed.status == Status::Stuck) {
                *resumed.entry(&listed.definition).or_default() += 1;
            }
        }

        let mut found = BTreeMap::new();
        for (name, counts) in &indexes.statistics.definitions {
            let ended = counts.total() - counts.count(Status::Running) - counts.count(Status::Compensating);
            // Retention may remove each instance that has ended, except the dead letters.
            let removable = indexes.removable.get(name).map_or(0, |removable| removable.count);
            let count = ended.saturating_sub(removable + resumed.get(name.as_str()).copied().unwrap_or(0));
            if count > 0 {
                found.insert(name.clone(), DeadLetters { count, newest: self.newest_dead_letter(name) });
            }
        }
        found
    }

    /// Returns one instance of each definition whose compensation keeps failing.
    #[must_use]
    #[doc(hidden)]
    pub fn failing_compensations(&self, now_ms: i64) -> BTreeMap<String, FailingCompensation> {
        let active = self.instances.active().filter(|(_, instance, _)| instance.status == Status::Compensating);
        let mut ids: Vec<String> = active.map(|(id, ..)| id.clone()).collect();
        for (name, counts) in &self.instances.indexes.statistics.definitions {
            if counts.count(Status::Compensating) > 0 {
                ids.extend(self.newest_listed(name, Status::Compensating).take(SAMPLE_MAX));
            }
        }
        let mut found = BTreeMap::new();
        for id in ids {
            if let Some(instance) = self.instances.get(&id)
                && !found.contains_key(&instance.start.definition)
                && let Some(error) = self.compensation_error(&id, &instance, now_ms)
            {
                found.insert(instance.start.definition.clone(), FailingCompensation { id, error });
            }
        }
        found
    }

    /// Returns the id of a running instance of each workflow that has taken steps in the order of a hash map.
    #[must_use]
    #[doc(hidden)]
    pub fn instances_in_hash_order(&self) -> BTreeMap<String, String> {
        let search = Search::default().attribute(HASH_ORDER_ATTRIBUTE, "true").status(Status::Running);
        let (found, _) = self.search(&search);
        found.into_iter().map(|found| (found.details.view.definition, found.details.view.id)).collect()
    }

    /// Returns the id of a recent instance of each definition that couldn't write the results of an unfinished map.
    #[must_use]
    #[doc(hidden)]
    pub fn instances_with_unwritten_results(&self, now_ms: i64) -> BTreeMap<String, String> {
        let (found, _) = self.search(&Search::default().attribute(UNWRITTEN_RESULTS_ATTRIBUTE, "true"));
        let recent = found.into_iter().map(|found| found.details).filter(|details| {
            !details.view.status.is_finished() || now_ms.saturating_sub(details.finished_ms) < UNWRITTEN_RESULTS_MS_MAX
        });
        recent.map(|details| (details.view.definition, details.view.id)).collect()
    }

    /// Returns the tasks that wait for a worker, for each activity that has any.
    #[must_use]
    #[doc(hidden)]
    pub fn task_backlogs(&self) -> BTreeMap<String, TaskBacklog> {
        self.open_tasks.backlogs()
    }

    fn newest_dead_letter(&self, definition: &str) -> Option<InstanceDetails> {
        let ids = [Status::Stuck, Status::Failed].map(|status| self.newest_listed(definition, status).next());
        let found = ids.into_iter().flatten().filter_map(|id| self.find(&id));
        found.map(|(found, _)| found.details).max_by_key(|details| details.started_ms)
    }

    /// Returns the newest error of a compensating instance if its compensation has failed often enough to be reported.
    /// In code, a compensation that has long had no event is reported too.
    fn compensation_error(&self, id: &str, instance: &Instance, now_ms: i64) -> Option<String> {
        let chunks = (0..instance.chunks).rev().map(|number| rows::chunk(&self.instances.store, id, number));
        let older = chunks.flat_map(|chunk| chunk.journal.events.into_iter().rev()).map(Cow::Owned);
        let newest_first = instance.tail.events().iter().rev().map(Cow::Borrowed).chain(older);

        if instance.start.is_code() {
            let is_overdue = now_ms.saturating_sub(instance.last_ms) >= COMPENSATION_MS_MAX;
            let mut recent = newest_first.take(EVENTS_MAX);
            // The start of a compensation says nothing about how its attempts end.
            let last = recent.find(|event| !matches!(**event, Event::CompensationStarted { .. }));
            return match last.as_deref() {
                Some(Event::StepFailed { step, attempt, error, .. }) if compensation::undone_step(step).is_some() => {
                    (is_overdue || *attempt >= CODE_ATTEMPTS_MIN).then(|| error.clone())
                }
                _ => is_overdue.then(|| "no attempt has succeeded for a minute, and the log has the errors".to_owned()),
            };
        }

        // Only the failures since the last start of a compensation count.
        let mut errors = Vec::new();
        for event in newest_first.take(EVENTS_MAX) {
            match &*event {
                Event::CompensationStarted { .. } => break,
                Event::TaskFailed { error, .. } => errors.push(error.clone()),
                _ => {}
            }
        }
        let has_failed_often = errors.len() >= ATTEMPTS_MIN;
        let newest_error = errors.into_iter().next();
        newest_error.filter(|_| has_failed_often)
    }
}
