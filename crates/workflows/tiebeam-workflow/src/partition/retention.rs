//! Removes finished instances that the retention rules don't keep.

use super::Partition;
use crate::command::Reply;
use crate::retention::RetentionRules;

impl Partition {
    /// Whether there are finished instances that may be removed.
    pub(crate) fn has_finished(&self) -> bool {
        !self.instances.indexes.removable.is_empty() && !self.is_paused()
    }

    /// Returns at most `limit` finished instances that the rules don't keep, the oldest of each definition first.
    /// The cluster has so many `partitions`.
    pub(crate) fn expired(&self, rules: &RetentionRules, partitions: u32, now_ms: i64, limit: usize) -> Vec<String> {
        let indexes = &self.instances.indexes;
        let store = &self.instances.store;
        let expired = indexes.removable.iter().flat_map(|(definition, removable)| {
            let rule = rules.of(definition);
            let newer = (0..removable.count).rev();
            let each = indexes.removable(store, definition).zip(newer);
            each.take_while(move |((_, finished_ms, _), newer)| {
                rule.is_expired(now_ms.saturating_sub(*finished_ms), *newer, partitions)
            })
        });
        expired.map(|((.., id), _)| id).take(limit).collect()
    }

    /// Removes the instances in `ids` that have finished. An id may have been started again and failed since retention
    /// chose it, so dead letters stay; earlier releases remove them.
    pub(super) fn forget(&mut self, ids: &[String]) -> Reply {
        let ids = ids.iter().map(String::as_str).collect();
        let is_stored = self.instances.is_stored();
        let count = self.instances.forget(&ids, |listing| !(is_stored && listing.state().is_dead_letter()));
        for id in ids {
            self.forget_signals(id);
        }
        Reply::Forgotten { count }
    }
}
