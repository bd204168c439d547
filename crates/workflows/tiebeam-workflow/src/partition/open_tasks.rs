//! Tasks of activities that wait for a worker.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::awaited::AwaitedTask;
use super::instance::Instance;
use super::peek_keys;
use crate::event::Event;
use crate::limits::OPEN_TASKS_PAGE_MAX;
use crate::query::Counts;

/// How many of the oldest tasks a page is chosen from: those of four map runs at their highest concurrency.
const SEARCHED_TASKS_MAX: usize = 4_096;

/// The tasks of all running instances that wait for a worker, by activity, the oldest first. This index is derived from
/// the instances.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct OpenTasks {
    activities: BTreeMap<String, BTreeSet<(i64, String, u64)>>,
    /// The keys of the activities that have got a task with the last command, for queries that wait. They aren't
    /// replicated.
    #[serde(skip)]
    pub(super) added: Vec<u32>,
    /// When a worker has last taken a task of each of the `activities`. This isn't replicated either.
    #[serde(skip)]
    taken_ms: BTreeMap<String, i64>,
}

/// The tasks of one activity that wait for a worker. Times are in milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct TaskBacklog {
    /// How many tasks wait.
    pub count: usize,
    /// When the oldest one began to wait.
    pub oldest_ms: i64,
    /// When a worker has last taken another one; 0 if unknown.
    pub taken_ms: i64,
}

impl TaskBacklog {
    /// Adds the tasks of another partition.
    pub fn merge(&mut self, other: Self) {
        self.count += other.count;
        self.oldest_ms = self.oldest_ms.min(other.oldest_ms);
        self.taken_ms = self.taken_ms.max(other.taken_ms);
    }

    /// Returns the time since which tasks have waited and none was taken.
    #[must_use]
    pub fn unattended_since_ms(&self) -> i64 {
        self.oldest_ms.max(self.taken_ms)
    }
}

impl OpenTasks {
    fn add(&mut self, id: &str, task: u64, awaited: &AwaitedTask) {
        if awaited.is_open() {
            let activity = self.activities.entry(awaited.activity.clone()).or_default();
            activity.insert((awaited.since_ms, id.to_owned(), task));
            self.added.push(peek_keys::of(&awaited.activity));
        }
    }

    pub(super) fn remove(&mut self, id: &str, task: u64, awaited: &AwaitedTask) {
        let Some(activity) = self.activities.get_mut(&awaited.activity) else { return };
        activity.remove(&(awaited.since_ms, id.to_owned(), task));
        if activity.is_empty() {
            self.activities.remove(&awaited.activity);
            self.taken_ms.remove(&awaited.activity);
        }
    }

    /// Instances and tasks of an activity.
    pub(super) fn of<'a>(&'a self, activity: &str) -> impl Iterator<Item = (&'a str, u64)> {
        self.activities.get(activity).into_iter().flatten().map(|(_, id, task)| (&**id, *task))
    }

    /// Chooses the tasks that workers see: the oldest of each instance, and then others. So the items of a large map
    /// don't hide the tasks of other instances. Each comes with its place in the queue.
    pub(super) fn page<'a>(&'a self, activity: &str) -> Vec<(usize, (&'a str, u64))> {
        let mut ids = BTreeSet::new();
        let mut firsts = Vec::new();
        let mut others = Vec::new();
        for placed @ (_, (id, _)) in self.of(activity).take(SEARCHED_TASKS_MAX).enumerate() {
            let list = if ids.insert(id) { &mut firsts } else { &mut others };
            list.push(placed);
            if firsts.len() == OPEN_TASKS_PAGE_MAX {
                break;
            }
        }
        firsts.into_iter().chain(others).take(OPEN_TASKS_PAGE_MAX).collect()
    }

    pub(super) fn backlogs(&self) -> BTreeMap<String, TaskBacklog> {
        let each = self.activities.iter().filter_map(|(activity, tasks)| {
            let &(oldest_ms, ..) = tasks.first()?;
            let taken_ms = self.taken_ms.get(activity).copied().unwrap_or(0);
            Some((activity.clone(), TaskBacklog { count: tasks.len(), oldest_ms, taken_ms }))
        });
        each.collect()
    }

    /// Returns the number of tasks, to check the index.
    pub(super) fn len(&self) -> usize {
        self.activities.values().map(BTreeSet::len).sum()
    }

    /// Adds an event to the journal of a running instance, and updates the index.
    pub(super) fn record(&mut self, id: &str, instance: &mut Instance, event: Event, counts: &mut Counts) {
        let task = event.awaited_task();
        if let Some((task, before)) = task.and_then(|task| Some((task, instance.awaited.get(task)?))) {
            self.remove(id, task, before);
            if matches!(event, Event::TaskStarted { .. }) && self.activities.contains_key(&before.activity) {
                self.taken_ms.insert(before.activity.clone(), instance.last_ms);
            }
        }
        instance.push(event, counts);
        if let Some((task, now)) = task.and_then(|task| Some((task, instance.awaited.get(task)?))) {
            self.add(id, task, now);
        }
    }

    /// Adds all tasks of an instance that begins to run.
    pub(super) fn add_all(&mut self, id: &str, instance: &Instance) {
        for (task, awaited) in instance.open_tasks() {
            self.add(id, task, awaited);
        }
    }

    /// Removes all tasks of an instance that doesn't run any more.
    pub(super) fn remove_all(&mut self, id: &str, instance: &Instance) {
        for (task, awaited) in instance.awaited.iter() {
            self.remove(id, task, awaited);
        }
    }
}
