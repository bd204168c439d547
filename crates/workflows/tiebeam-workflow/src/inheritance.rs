//! The idempotency keys and results that a replacement takes over from the instance that it replaces.
//!
//! The number in a task's key counts the states that were entered, so it changes with the definition. A replacement
//! therefore gets a table, and finds each task in it by the name of its state. The table is at the beginning of its
//! journal, since the old instance may be removed. It needs cluster version 5.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_wire::codec::{self, DecodeError};

use crate::compaction;
use crate::event::{Event, StepId};

/// The name of the steps whose results are the parts of an encoded [`Inheritance`].
pub(crate) const INHERITANCE: &str = "tiebeam.inheritance";

/// First byte of an encoded [`Inheritance`].
const VERSION: u8 = 1;

/// The steps or tasks that earlier instances have begun and not undone. The order of the fields is part of the format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Inheritance {
    /// The keys of the steps of code.
    pub(crate) steps: BTreeMap<StepId, String>,
    /// Whether the replacement has another input, in which the items of a map may have moved.
    has_new_input: bool,
    /// The tasks that the replacement hasn't reached yet, in the order in which they began.
    unclaimed: BTreeMap<Identity, VecDeque<EarlierTask>>,
    /// The tasks that it has reached, by its own entry into their state.
    claimed: BTreeMap<u64, EarlierTask>,
}

/// A task of an earlier instance. The order of the fields is part of the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EarlierTask {
    pub(crate) site: TaskSite,
    /// Its idempotency key, or the id of its child. A task with a token has none: a service that remembers the key
    /// would ignore the new token.
    pub(crate) key: Option<String>,
    /// The result of a worker, a callback or a child. No key protects these, so they aren't asked again.
    pub(crate) result: Option<Bytes>,
}

/// Where an execution runs a task. The order of the fields is part of the format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct TaskSite {
    pub(crate) state: String,
    /// The index of the item in each map around the state.
    pub(crate) items: Vec<usize>,
    /// The hash of the task's input, without its token.
    pub(crate) input_hash: u64,
}

/// The tasks of two instances do the same work if this is equal. The order of the variants is part of the format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Identity {
    Position { state: String, items: Vec<usize> },
    Input { state: String, hash: u64 },
}

impl Inheritance {
    /// Makes an empty table for a replacement with another input.
    pub(crate) fn for_new_input() -> Self {
        Self { has_new_input: true, ..Self::default() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.steps.is_empty() && self.unclaimed.is_empty() && self.claimed.is_empty()
    }

    /// Adds a task behind those that do the same work.
    pub(crate) fn push(&mut self, task: EarlierTask) {
        self.unclaimed.entry(self.identity(&task.site)).or_default().push_back(task);
    }

    /// Gives the state entry `entry` the first task that has done its work, unless it has one.
    pub(crate) fn claim(&mut self, entry: u64, site: &TaskSite) -> Option<&EarlierTask> {
        if !self.claimed.contains_key(&entry) {
            let identity = self.identity(site);
            let task = self.unclaimed.get_mut(&identity)?.pop_front()?;
            self.claimed.insert(entry, task);
        }
        self.claimed(entry)
    }

    pub(crate) fn claimed(&self, entry: u64) -> Option<&EarlierTask> {
        self.claimed.get(&entry)
    }

    pub(crate) fn unclaimed(&self) -> impl Iterator<Item = &EarlierTask> {
        self.unclaimed.values().flatten()
    }

    fn identity(&self, site: &TaskSite) -> Identity {
        let state = site.state.clone();
        if self.has_new_input && !site.items.is_empty() {
            Identity::Input { state, hash: site.input_hash }
        } else {
            Identity::Position { state, items: site.items.clone() }
        }
    }

    /// Returns the events with which the journal of a replacement begins.
    pub(crate) fn to_events(&self) -> Vec<Event> {
        if self.is_empty() { Vec::new() } else { compaction::split(INHERITANCE, &codec::encode(VERSION, self)) }
    }

    /// Reads the table at the beginning of a journal. It is empty unless the instance is a replacement.
    pub(crate) fn from_events<'a>(events: impl IntoIterator<Item = &'a Event>) -> Result<Self, DecodeError> {
        let parts = events.into_iter().map_while(|event| compaction::part(INHERITANCE, event));
        let bytes: Vec<u8> = parts.flat_map(|(part, _)| part).copied().collect();
        if bytes.is_empty() { Ok(Self::default()) } else { Self::decode(&bytes) }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        codec::decode(VERSION, bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::STEP_BYTES_MAX;

    fn task(item: usize, input_hash: u64, key: &str) -> EarlierTask {
        let site = TaskSite { state: "s".to_owned(), items: vec![item], input_hash };
        EarlierTask { site, key: Some(key.to_owned()), result: None }
    }

    fn claim(inheritance: &mut Inheritance, entry: u64, item: usize, input_hash: u64) -> Option<String> {
        inheritance.claim(entry, &task(item, input_hash, "").site)?.key.clone()
    }

    #[test]
    fn each_key_goes_to_one_entry_in_the_order_of_a_loop() {
        let mut inheritance = Inheritance::default();
        inheritance.push(task(0, 1, "first"));
        inheritance.push(task(0, 2, "second"));

        let keys = [7, 7, 8, 9].map(|entry| claim(&mut inheritance, entry, 0, 3));
        assert_eq!(keys.each_ref().map(Option::as_deref), [Some("first"), Some("first"), Some("second"), None]);
    }

    #[test]
    fn item_that_has_moved_in_a_new_input_keeps_its_key() {
        let mut inheritance = Inheritance::for_new_input();
        inheritance.push(task(0, 10, "removed"));
        inheritance.push(task(1, 11, "moved"));

        assert_eq!(claim(&mut inheritance, 1, 0, 11).as_deref(), Some("moved"));
        assert_eq!(claim(&mut inheritance, 2, 1, 12), None);
    }

    #[test]
    fn table_that_is_larger_than_an_event_is_read_back() {
        let mut inheritance = Inheritance::default();
        inheritance.push(EarlierTask { result: Some(vec![b'1'; STEP_BYTES_MAX].into()), ..task(0, 1, "k") });

        let events = inheritance.to_events();
        assert_eq!(events.len(), 2);
        assert_eq!(Inheritance::from_events(&events).unwrap(), inheritance);
    }

    #[test]
    fn encoding_matches_golden_bytes() {
        let mut inheritance = Inheritance::default();
        inheritance.steps.insert(StepId { name: "a".to_owned(), occurrence: 2 }, "b".to_owned());
        inheritance.push(task(3, 4, "k"));

        let steps = [1, 1, b'a', 2, 1, b'b'];
        let unclaimed = [1, 0, 1, b's', 1, 3, 1, 1, b's', 1, 3, 4, 1, 1, b'k', 0];
        assert_eq!(codec::encode(VERSION, &inheritance), [&[1][..], &steps, &[0], &unclaimed, &[0]].concat());
    }
}
