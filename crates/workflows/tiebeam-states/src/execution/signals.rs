//! Gives the next attempt of a `Parallel` or `Map` state the signals that its failed attempts have read.
//!
//! Unlike the result of a call, a signal doesn't come again when its task is repeated.

use std::collections::BTreeMap;

use super::branch::BranchId;
use super::{Execution, Revision, TaskId};
use crate::definition::StateKind;
use crate::encoding::encoded_struct;
use crate::value::Value;

/// The signals that were read within states that have retriers, for each reader in their order.
#[derive(Debug, Default)]
pub(super) struct ReadSignals(BTreeMap<Reader, Vec<ReadSignal>>);

/// Identifies the tasks that read one signal name in one branch. It is the same in each attempt.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Reader {
    /// The entry into the outermost state with retriers around the branch.
    outermost: u64,
    /// The index of the branch or iteration, and those of the ones around it.
    indexes: Vec<usize>,
    resource: String,
}

#[derive(Debug)]
struct ReadSignal {
    payload: Value,
    /// The entries into the states with retriers within which it was last read.
    within: Vec<u64>,
    /// The entry into the state that has been retried since.
    returned_by: Option<u64>,
}

encoded_struct!(ReadSignals: 0);
encoded_struct!(Reader: outermost, indexes, resource);
encoded_struct!(ReadSignal: payload, within, returned_by);

impl Execution {
    /// Keeps the result of `task`, if it is a signal that a retry may need.
    pub(super) fn keep_signal(&mut self, task: TaskId, payload: &Value) {
        let Some((reader, within)) = self.tasks.get(&task).and_then(|id| self.signal_reader(*id)) else { return };
        let signal = ReadSignal { payload: payload.clone(), within, returned_by: None };
        self.signals.0.entry(reader).or_default().push(signal);
    }

    /// Lets the next attempt of a branch's state read the signals again that were read within that state.
    pub(super) fn return_signals(&mut self, id: BranchId) {
        let Some(branch) = self.branches.get(&id) else { return };
        if !matches!(branch.state().kind, StateKind::Parallel { .. } | StateKind::Map(_)) {
            return;
        }
        let entry = branch.entry;
        let (_, within) = self.ancestors(id);
        let outermost = within.last().copied().unwrap_or(entry);
        let first = Reader { outermost, ..Reader::default() };
        let readers = self.signals.0.range_mut(first..).take_while(|(reader, _)| reader.outermost == outermost);
        for signal in readers.flat_map(|(_, signals)| signals) {
            if signal.within.contains(&entry) {
                signal.returned_by = Some(entry);
            }
        }
    }

    /// Returns the payload of the first signal that a retry has returned for the task of a branch.
    pub(super) fn read_returned_signal(&mut self, id: BranchId) -> Option<Value> {
        let (reader, within) = self.signal_reader(id)?;
        let signals = self.signals.0.get_mut(&reader)?;
        let signal =
            signals.iter_mut().find(|signal| signal.returned_by.is_some_and(|entry| within.contains(&entry)))?;
        signal.returned_by = None;
        signal.within = within;
        Some(signal.payload.clone())
    }

    /// Returns the reader and [`ReadSignal::within`], if a branch waits for a signal within a state with retriers.
    fn signal_reader(&self, id: BranchId) -> Option<(Reader, Vec<u64>)> {
        let state = self.branches.get(&id)?.state();
        let StateKind::Task(task) = &state.kind else { return None };
        let resource = task.resource.name();
        if self.revision < Revision::Third || !resource.starts_with("signal:") {
            return None;
        }
        let (indexes, within) = self.ancestors(id);
        let outermost = *within.last()?;
        Some((Reader { outermost, indexes, resource: resource.to_owned() }, within))
    }

    /// Returns [`Reader::indexes`] and the entries into the states with retriers around a branch, the innermost first.
    fn ancestors(&self, mut id: BranchId) -> (Vec<usize>, Vec<u64>) {
        let mut indexes = Vec::new();
        let mut entries = Vec::new();
        while let Some((parent, index)) = self.branches.get(&id).and_then(|branch| branch.parent) {
            indexes.push(index);
            if let Some(branch) = self.branches.get(&parent).filter(|branch| !branch.retries.is_empty()) {
                entries.push(branch.entry);
            }
            id = parent;
        }
        (indexes, entries)
    }
}
