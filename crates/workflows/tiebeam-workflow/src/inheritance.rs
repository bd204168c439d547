//! The idempotency keys and results that a replacement takes over from the instance that it replaces.
//!
//! A task's key has the id of its instance and its place, but says nothing about its request. A replacement
//! therefore gets a table, and finds each task in it by the name of its state and by its request. A position would say
//! nothing: the input, a file of items or the answer of a service may have been corrected meanwhile.
//!
//! The table is at the beginning of its journal, since the old instance may be removed. It needs cluster version 5.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tiebeam_states::execution::Environment;
use tiebeam_wire::codec::{self, DecodeError};

use crate::compaction;
use crate::event::Event;

/// The name of the steps whose results are the parts of an encoded [`Inheritance`].
pub(crate) const INHERITANCE: &str = "tiebeam.inheritance";

/// First byte of an encoded [`Inheritance`].
const VERSION: u8 = 1;

/// The steps or tasks that earlier instances have begun and not undone. The order of the fields is part of the format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Inheritance {
    /// The tasks that the replacement hasn't reached yet, in the order in which they began.
    unclaimed: BTreeMap<RequestId, VecDeque<EarlierTask>>,
    /// The tasks that an execution has reached, by its own entry into their state.
    claimed: BTreeMap<u64, EarlierTask>,
    /// The random numbers, times and ids with which an execution computes the same requests. Its interpreter takes them
    /// when it starts.
    pub(crate) environments: Vec<Environment>,
}

/// The tasks or steps of two instances do the same work if this is equal. The order of the fields is part of the format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct RequestId {
    /// The name of the state or step.
    pub(crate) name: String,
    /// The hash of its input and, for a task, of its resource.
    pub(crate) hash: u64,
}

impl RequestId {
    /// A wait for a signal sends no request, so only the signal's name counts. If the replacement waited for it again
    /// because of another input, it would wait for ever: it ignores the signal's idempotency key.
    pub(crate) fn of_signal(name: &str) -> Self {
        Self { name: name.to_owned(), hash: 0 }
    }
}

/// A task or a step of an earlier instance. The order of the fields is part of the format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct EarlierTask {
    /// Its idempotency key, or the id of its child. `None` if the request must not be repeated.
    pub(crate) key: Option<String>,
    /// A result that no repetition of the request would give: that of a worker, a callback, a child or a signal.
    pub(crate) result: Option<Bytes>,
}

impl Inheritance {
    pub(crate) fn is_empty(&self) -> bool {
        self.unclaimed.is_empty() && self.claimed.is_empty() && self.environments.is_empty()
    }

    /// Adds a task behind those that do the same work.
    pub(crate) fn push(&mut self, request: RequestId, task: EarlierTask) {
        self.unclaimed.entry(request).or_default().push_back(task);
    }

    /// Adds the tasks that an earlier replacement has inherited and not reached.
    pub(crate) fn push_unclaimed(&mut self, earlier: &Self) {
        for (request, tasks) in &earlier.unclaimed {
            for task in tasks {
                self.push(request.clone(), task.clone());
            }
        }
    }

    /// Removes the first task that has sent `request`.
    pub(crate) fn take(&mut self, request: &RequestId) -> Option<EarlierTask> {
        self.unclaimed.get_mut(request)?.pop_front()
    }

    /// Gives the state entry `entry` the first task that has sent its request, unless it has one.
    pub(crate) fn claim(&mut self, entry: u64, request: &RequestId) -> Option<&EarlierTask> {
        if !self.claimed.contains_key(&entry) {
            let task = self.take(request)?;
            self.claimed.insert(entry, task);
        }
        self.claimed(entry)
    }

    pub(crate) fn claimed(&self, entry: u64) -> Option<&EarlierTask> {
        self.claimed.get(&entry)
    }

    /// Returns whether a task has started the child `id`.
    pub(crate) fn has_child(&self, id: &str) -> bool {
        self.unclaimed.values().flatten().chain(self.claimed.values()).any(|task| task.key.as_deref() == Some(id))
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

    fn request(hash: u64) -> RequestId {
        RequestId { name: "s".to_owned(), hash }
    }

    fn task(key: &str) -> EarlierTask {
        EarlierTask { key: Some(key.to_owned()), result: None }
    }

    #[test]
    fn each_key_goes_to_one_entry_that_sends_the_same_request() {
        let mut inheritance = Inheritance::default();
        inheritance.push(request(1), task("removed"));
        inheritance.push(request(2), task("first"));
        inheritance.push(request(2), task("second"));

        let keys = [7, 7, 8, 9].map(|entry| inheritance.claim(entry, &request(2)).and_then(|task| task.key.clone()));
        assert_eq!(keys.each_ref().map(Option::as_deref), [Some("first"), Some("first"), Some("second"), None]);
    }

    #[test]
    fn table_that_is_larger_than_an_event_is_read_back() {
        let mut inheritance = Inheritance::default();
        inheritance.push(request(1), EarlierTask { result: Some(vec![b'1'; STEP_BYTES_MAX].into()), ..task("k") });

        let events = inheritance.to_events();
        assert_eq!(events.len(), 2);
        assert_eq!(Inheritance::from_events(&events).unwrap(), inheritance);
    }

    #[test]
    fn encoding_matches_golden_bytes() {
        let environment = r#"{"site":1,"random":[2,3],"now_ms":4,"context":["5"],"token":"t"}"#;
        let mut inheritance = Inheritance::default();
        inheritance.push(request(4), task("k"));
        inheritance.environments.push(serde_json::from_str(environment).unwrap());

        let unclaimed = [1, 1, b's', 4, 1, 1, 1, b'k', 0];
        let environments = [1, 1, 2, 3, 8, 1, 1, b'5', 1, 1, b't'];
        assert_eq!(codec::encode(VERSION, &inheritance), [&[1][..], &unclaimed, &[0], &environments].concat());
    }
}
