//! Finished instances: their outcomes, and the histories of the newest ones.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_wire::codec;

use super::instance::{Instance, Journal, Start};
use crate::event::Event;
use crate::limits::{ERROR_BYTES_MAX, FINISHED_MAX, HISTORIES_BYTES_MAX, RESULT_KEPT_BYTES_MAX};
use crate::query::Status;

const HISTORY_VERSION: u8 = 1;

/// Finished instances in the order in which they finished. Beyond its limits it removes the oldest histories and
/// instances.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Archive {
    instances: BTreeMap<String, Finished>,
    /// Ids in the order in which the instances finished.
    order: VecDeque<String>,
    /// The number of instances at the front of `order` whose history was removed. All others have one.
    without_history: usize,
    history_bytes: usize,
}

/// The stored data of a finished instance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Finished {
    pub(super) definition: String,
    pub(super) version: u32,
    pub(super) status: Status,
    pub(super) position: u32,
    pub(super) attempts: u32,
    /// Empty if it is larger than [`RESULT_KEPT_BYTES_MAX`]; then only the history has it.
    result: Bytes,
    pub(super) error: String,
    pub(super) started_ms: i64,
    pub(super) finished_ms: i64,
    /// The note of the operator who resolved it after it failed.
    pub(super) resolution: Option<String>,
    /// An encoded [`History`].
    history: Option<Bytes>,
}

/// The data of an instance that is removed with its history.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct History {
    pub(super) input: Bytes,
    pub(super) journal: Journal,
}

/// A finished instance in snapshots of version 0.1.0.
#[derive(Deserialize)]
pub(super) struct FinishedV1 {
    status: Status,
    position: u32,
    attempts: u32,
    result: Bytes,
    error: String,
}

impl From<FinishedV1> for Finished {
    fn from(FinishedV1 { status, position, attempts, result, error }: FinishedV1) -> Self {
        Self {
            definition: String::new(),
            version: 0,
            status,
            position,
            attempts,
            result,
            error,
            started_ms: 0,
            finished_ms: 0,
            resolution: None,
            history: None,
        }
    }
}

impl From<Instance> for Finished {
    fn from(instance: Instance) -> Self {
        let Instance { start: Start { definition, version, input, at_ms }, journal, status, attempts, .. } = instance;
        let (result, error) = match journal.events().last() {
            Some(Event::Completed { result }) if result.len() <= RESULT_KEPT_BYTES_MAX => {
                // Copy the bytes, because a slice of a log entry would keep the whole entry in memory.
                (Bytes::copy_from_slice(result), String::new())
            }
            Some(Event::Compensated { error } | Event::Failed { error } | Event::Cancelled { reason: error }) => {
                (Bytes::new(), error[..error.floor_char_boundary(ERROR_BYTES_MAX)].to_owned())
            }
            _ => (Bytes::new(), String::new()),
        };
        let (position, finished_ms) = (journal.position(), journal.last_ms());
        let history = codec::encode(HISTORY_VERSION, &History { input, journal });
        Self {
            definition,
            version,
            status,
            position,
            attempts,
            result,
            error,
            started_ms: at_ms,
            finished_ms,
            resolution: None,
            history: Some(history.into()),
        }
    }
}

impl Finished {
    pub(super) const fn has_history(&self) -> bool {
        self.history.is_some()
    }

    /// Returns the input and the journal, or `None` if they were removed.
    pub(super) fn history(&self) -> Option<History> {
        let history = codec::decode_any_size(HISTORY_VERSION, self.history.as_ref()?);
        Some(history.expect("the archive holds only what it encoded itself"))
    }

    /// Returns the result of the instance. It is empty if the instance failed, or if the result was removed with the
    /// history.
    pub(super) fn result(&self) -> Bytes {
        if self.status != Status::Completed || !self.result.is_empty() {
            return self.result.clone();
        }
        match self.history().and_then(|mut history| history.journal.events.pop()) {
            Some(Event::Completed { result }) => result,
            _ => Bytes::new(),
        }
    }

    fn history_bytes(&self) -> usize {
        self.history.as_ref().map_or(0, Bytes::len)
    }
}

impl Archive {
    pub(super) fn len(&self) -> usize {
        self.instances.len()
    }

    pub(super) fn get(&self, id: &str) -> Option<&Finished> {
        self.instances.get(id)
    }

    /// Returns the instances in the order in which they finished.
    pub(super) fn iter(&self) -> impl DoubleEndedIterator<Item = (&String, &Finished)> {
        self.order.iter().filter_map(|id| self.instances.get_key_value(id))
    }

    /// Adds an instance that finished after all others.
    pub(super) fn add(&mut self, id: String, finished: Finished) {
        if finished.has_history() {
            self.history_bytes += finished.history_bytes();
        } else {
            // Only old snapshots have instances without a history, in front of all that have one.
            self.without_history += 1;
        }
        self.order.push_back(id.clone());
        self.instances.insert(id, finished);
        while self.history_bytes > HISTORIES_BYTES_MAX && self.without_history + 1 < self.order.len() {
            self.remove_oldest_history();
        }
        if self.order.len() > FINISHED_MAX {
            self.remove_oldest();
        }
    }

    /// Removes an instance that is retried.
    pub(super) fn remove(&mut self, id: &str) {
        let Some(at) = self.order.iter().position(|finished| finished == id) else { return };
        self.order.remove(at);
        self.history_bytes -= self.instances.remove(id).map_or(0, |finished| finished.history_bytes());
        self.without_history -= usize::from(at < self.without_history);
    }

    /// Removes the instances in `ids` that have finished, and returns their number.
    pub(super) fn forget(&mut self, ids: &BTreeSet<&str>) -> u32 {
        let (mut count, mut at, without_history) = (0, 0, self.without_history);
        let Self { instances, order, without_history: left, history_bytes } = self;
        order.retain(|id| {
            let is_kept = !ids.contains(id.as_str());
            if !is_kept {
                *history_bytes -= instances.remove(id).map_or(0, |finished| finished.history_bytes());
                *left -= usize::from(at < without_history);
                count += 1;
            }
            at += 1;
            is_kept
        });
        count
    }

    /// Marks a failed instance as resolved, with a note. Returns false if there is no such instance.
    pub(super) fn resolve(&mut self, id: &str, note: String) -> bool {
        let finished = self.instances.get_mut(id);
        finished.map(|finished| finished.resolution = Some(note)).is_some()
    }

    fn remove_oldest_history(&mut self) {
        let oldest = self.order.get(self.without_history).and_then(|id| self.instances.get_mut(id));
        if let Some(finished) = oldest {
            self.history_bytes -= finished.history_bytes();
            finished.history = None;
        }
        self.without_history += 1;
    }

    fn remove_oldest(&mut self) {
        if self.without_history == 0 {
            self.remove_oldest_history();
        }
        if let Some(id) = self.order.pop_front() {
            self.instances.remove(&id);
            self.without_history -= 1;
        }
    }

    /// Checks all invariants.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub(super) fn check(&self) {
        assert_eq!(self.instances.len(), self.order.len());
        let histories = self.iter().map(|(_, finished)| finished.history_bytes()).sum::<usize>();
        assert_eq!(self.history_bytes, histories);
        for (at, (id, finished)) in self.iter().enumerate() {
            assert_eq!(finished.has_history(), at >= self.without_history, "history of {id}");
        }
    }
}
