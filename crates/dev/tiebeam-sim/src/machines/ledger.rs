//! The writes that the cluster has acknowledged.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use tiebeam_wire::NodeId;

/// Where a write goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Store {
    Keys,
    Records,
}

/// An acknowledged write. Its key or its record consists of its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Write {
    pub(super) store: Store,
    pub(super) number: u64,
    /// The machine that acknowledged it.
    pub(super) machine: NodeId,
    pub(super) at_nanos: u64,
}

#[derive(Debug, Default)]
pub(super) struct Ledger {
    attempts: u64,
    acknowledged: BTreeMap<u64, Write>,
}

impl Store {
    pub(super) const ALL: [Self; 2] = [Self::Keys, Self::Records];
}

impl fmt::Display for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.store {
            Store::Keys => "key",
            Store::Records => "record",
        };
        let at_ms = self.at_nanos / 1_000_000;
        write!(f, "{what} {}, which machine {} acknowledged at {at_ms} ms", self.number, self.machine.0)
    }
}

impl Ledger {
    /// Returns the number of the next attempt to write.
    pub(super) const fn next_number(&mut self) -> u64 {
        self.attempts += 1;
        self.attempts
    }

    pub(super) fn acknowledge(&mut self, write: Write) {
        self.acknowledged.insert(write.number, write);
    }

    pub(super) fn count(&self) -> usize {
        self.acknowledged.len()
    }

    /// Returns the writes to `store` that were acknowledged before a read began, and that it didn't find.
    pub(super) fn missing(&self, store: Store, began_nanos: u64, found: &BTreeSet<u64>) -> Vec<Write> {
        let expected = self.acknowledged.values().filter(|write| write.store == store && write.at_nanos < began_nanos);
        expected.filter(|write| !found.contains(&write.number)).copied().collect()
    }
}
