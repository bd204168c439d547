//! The limits on finished instances before cluster version 3, while all rows are in memory.
//!
//! Replicas of earlier releases may be in the same group, so this must remove exactly what they remove.

use std::collections::{BTreeSet, VecDeque};

use crate::limits::{FINISHED_MAX, HISTORIES_BYTES_MAX};

/// The finished instances in the order in which they finished.
#[derive(Clone, Debug, Default)]
pub(super) struct MemoryLimits {
    /// Each id with the size of its encoded history, or with 0 if that was removed.
    order: VecDeque<(String, usize)>,
    /// The number of instances at the front of `order` whose history was removed. All others have one.
    without_history: usize,
    history_bytes: usize,
}

/// The data that exceeds a limit.
#[derive(Debug)]
pub(super) enum Excess {
    History(String),
    Instance(String),
}

impl MemoryLimits {
    pub(super) fn ids(&self) -> impl Iterator<Item = &str> {
        self.order.iter().map(|(id, _)| &**id)
    }

    /// Adds an instance that finished after all others. Only old snapshots have instances without a history, in front
    /// of all that have one.
    pub(super) fn add(&mut self, id: String, history_bytes: usize) {
        self.without_history += usize::from(history_bytes == 0);
        self.history_bytes += history_bytes;
        self.order.push_back((id, history_bytes));
    }

    /// Returns the next thing that must be removed, and counts it as removed.
    pub(super) fn take_excess(&mut self) -> Option<Excess> {
        if self.history_bytes > HISTORIES_BYTES_MAX && self.without_history + 1 < self.order.len() {
            let (id, bytes) = self.order.get_mut(self.without_history)?;
            self.history_bytes -= std::mem::take(bytes);
            self.without_history += 1;
            return Some(Excess::History(id.clone()));
        }
        if self.order.len() <= FINISHED_MAX {
            return None;
        }
        let (id, bytes) = self.order.pop_front()?;
        self.discount(bytes);
        Some(Excess::Instance(id))
    }

    pub(super) fn remove(&mut self, ids: &BTreeSet<&str>) {
        let mut order = std::mem::take(&mut self.order);
        order.retain(|(id, bytes)| {
            let is_removed = ids.contains(&**id);
            if is_removed {
                self.discount(*bytes);
            }
            !is_removed
        });
        self.order = order;
    }

    fn discount(&mut self, history_bytes: usize) {
        self.without_history -= usize::from(history_bytes == 0);
        self.history_bytes -= history_bytes;
    }
}
