//! Tasks whose outcome is reported by a worker or a service that has their token.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::event::Event;

/// The tasks of one instance that wait for a report. They are derived from its journal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AwaitedTasks {
    tasks: BTreeMap<u64, AwaitedTask>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AwaitedTask {
    pub(crate) token: String,
    /// Empty if the engine calls a service.
    pub(crate) activity: String,
    pub(crate) input: Bytes,
    /// When it began to wait, in milliseconds since 1970.
    pub(crate) since_ms: i64,
    /// Whether a worker took it, or the call returned.
    pub(crate) is_started: bool,
}

impl AwaitedTasks {
    /// Applies an event of the journal that was recorded at `at_ms`.
    pub(crate) fn apply(&mut self, at_ms: i64, event: &Event) {
        match event {
            Event::TaskAwaited { task, token, activity, input } => {
                let token = token.clone();
                let activity = activity.clone();
                let input = input.clone();
                self.tasks.insert(*task, AwaitedTask { token, activity, input, since_ms: at_ms, is_started: false });
            }
            Event::TaskStarted { task, .. } | Event::TaskSubmitted { task, .. } => {
                if let Some(awaited) = self.tasks.get_mut(task) {
                    awaited.is_started = true;
                }
            }
            Event::TaskDropped { task } | Event::TaskSucceeded { task, .. } | Event::TaskFailed { task, .. } => {
                self.tasks.remove(task);
            }
            // Workers may have dropped their tasks when the instance failed, so the engine offers all tasks again.
            Event::Retried { .. } => self.tasks.clear(),
            _ => {}
        }
    }

    pub(crate) fn get(&self, task: u64) -> Option<&AwaitedTask> {
        self.tasks.get(&task)
    }

    /// The task that a token names.
    pub(crate) fn find(&self, token: &str) -> Option<u64> {
        self.tasks.iter().find(|(_, awaited)| awaited.token == token).map(|(task, _)| *task)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (u64, &AwaitedTask)> {
        self.tasks.iter().map(|(task, awaited)| (*task, awaited))
    }
}

impl AwaitedTask {
    /// Whether it waits for a worker to take it.
    pub(crate) const fn is_open(&self) -> bool {
        !self.activity.is_empty() && !self.is_started
    }
}
