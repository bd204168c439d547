//! The part of the audit log that all listeners of a node share.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

use futures::future::BoxFuture;
use tiebeam_api::AuditEntry;
use tiebeam_world::lock;

/// The newest changes that a node remembers, and the newest refusals. The oldest are dropped.
const ENTRIES_MAX: usize = 1_000;

/// Takes the changes and the refusals of a listener.
pub trait AuditSink: Send + Sync + 'static {
    /// Records an entry. The client gets its answer when this returns.
    fn record(&self, entry: AuditEntry) -> BoxFuture<'_, ()>;
}

/// The newest entries of a node's audit log. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct RecentAudit(Arc<Mutex<Entries>>);

/// Anybody can cause refusals, so they must not push out the changes.
#[derive(Debug, Default)]
struct Entries {
    changes: VecDeque<AuditEntry>,
    refusals: VecDeque<AuditEntry>,
}

impl RecentAudit {
    /// Adds an entry, and forgets the oldest of its kind at the limit.
    pub fn add(&self, entry: AuditEntry) {
        let mut entries = lock(&self.0);
        let kept = if entry.is_refusal() { &mut entries.refusals } else { &mut entries.changes };
        kept.truncate(ENTRIES_MAX - 1);
        kept.push_front(entry);
    }

    /// Returns the entries, the newest first.
    #[must_use]
    pub fn newest(&self) -> Vec<AuditEntry> {
        let entries = lock(&self.0);
        let mut all: Vec<_> = entries.changes.iter().chain(&entries.refusals).cloned().collect();
        all.sort_by_key(|entry| std::cmp::Reverse(entry.at_ms));
        all
    }
}

impl AuditSink for RecentAudit {
    fn record(&self, entry: AuditEntry) -> BoxFuture<'_, ()> {
        self.add(entry);
        Box::pin(async {})
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_do_not_push_out_changes() {
        let log = RecentAudit::default();
        for at_ms in 0..=2 * ENTRIES_MAX as i64 {
            let status = if at_ms == 0 { 200 } else { 403 };
            log.add(AuditEntry { at_ms, by: String::new(), method: String::new(), path: String::new(), status });
        }
        let times: Vec<i64> = log.newest().iter().map(|entry| entry.at_ms).collect();
        assert_eq!(times, (1_001..=2_000).rev().chain([0]).collect::<Vec<_>>());
    }
}
