//! Removes finished instances that the retention rules don't keep.

use std::collections::{BTreeMap, BTreeSet};

use super::Partition;
use crate::command::Reply;
use crate::query::Status;
use crate::retention::RetentionRules;

impl Partition {
    /// Whether there are finished instances that may be removed.
    pub(crate) fn has_finished(&self) -> bool {
        self.archive.len() > 0 && !self.is_paused()
    }

    /// Returns at most `limit` finished instances that the rules don't keep.
    pub(crate) fn expired(&self, rules: &RetentionRules, now_ms: i64, limit: usize) -> Vec<String> {
        let mut finished: BTreeMap<&str, u64> = BTreeMap::new();
        let mut expired = Vec::new();
        for (id, instance) in self.archive.iter().rev() {
            let newer = finished.entry(&instance.definition).or_default();
            let is_expired =
                rules.of(&instance.definition).is_expired(now_ms.saturating_sub(instance.finished_ms), *newer);
            *newer += 1;
            let is_dead_letter = instance.status == Status::Failed && instance.resolution.is_none();
            if is_expired && !is_dead_letter {
                expired.push(id.clone());
            }
        }
        // The oldest ones first.
        expired.reverse();
        expired.truncate(limit);
        expired
    }

    /// Removes the instances in `ids` that have finished.
    pub(super) fn forget(&mut self, ids: &[String]) -> Reply {
        let ids: BTreeSet<&str> = ids.iter().map(String::as_str).collect();
        Reply::Forgotten { count: self.archive.forget(&ids) }
    }
}
