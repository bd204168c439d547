//! The records of the callers, watchers and lock holders of all nodes.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex};

use tiebeam_history::{RegisterOperation, Timed};
use tiebeam_kv::{Changes, Revision};
use tiebeam_wire::NodeId;

use crate::disks::Disks;

pub(super) type SharedRecords = Arc<Mutex<Records>>;

#[derive(Debug, Default)]
pub(super) struct Records {
    pub(super) disks: Disks,
    /// Whether idle replicas quiesce in this run. The first replica that starts decides it.
    pub(super) quiescing: Option<Quiescing>,
    /// The operations on each key, by their numbers.
    pub(super) histories: BTreeMap<String, BTreeMap<u64, Timed<RegisterOperation>>>,
    /// Counts operations. Their numbers are the written values, so all values differ.
    pub(super) next: u64,
    pub(super) answered: u64,
    /// When a caller on the node last got a reply.
    pub(super) answered_at: BTreeMap<NodeId, u64>,
    pub(super) watched: WatchedChanges,
    pub(super) locks: LockHistory,
}

/// Whether idle replicas quiesce. On real nodes the replicas of the key-value group never do. Here some do, to check
/// that no data is lost.
#[derive(Clone, Copy, Debug)]
pub(super) enum Quiescing {
    Always,
    Never,
    /// Each replica decides at random when it starts.
    Random,
}

/// What a watcher received contradicts what it or other watchers received before.
#[derive(Debug, thiserror::Error)]
pub(super) enum WatchViolation {
    #[error("watchers receive {revision:?} as {text}, and as {other}")]
    DifferentChanges { revision: Revision, text: String, other: String },
    #[error("a watcher received {from:?} and {to:?}, but not {revision:?}")]
    MissedByAnother { revision: Revision, from: Revision, to: Revision },
    #[error("{revision:?} is received after {last:?}")]
    OutOfOrder { revision: Revision, last: Revision },
    #[error("after {last:?} comes {revision:?}, and not {next:?}")]
    Skipped { revision: Revision, last: Revision, next: Option<Revision> },
}

/// The changes that all watchers have received together.
#[derive(Debug, Default)]
pub(super) struct WatchedChanges {
    /// The changes by revision.
    changes: BTreeMap<Revision, String>,
    /// Ranges in which a watcher received no change.
    gaps: BTreeMap<Revision, Revision>,
    reported: u64,
}

impl fmt::Display for WatchedChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} revisions seen {} times", self.changes.len(), self.reported)
    }
}

impl WatchedChanges {
    /// Records what a watcher received after `last`. Returns an error if it contradicts other watchers.
    pub(super) fn record(&mut self, last: Option<Revision>, seen: &Changes) -> Result<(), WatchViolation> {
        let revision = seen.revision;
        self.reported += 1;

        let text = format!("{:?}", seen.changes);
        if let Some(other) = self.changes.get(&revision).filter(|other| **other != text) {
            return Err(WatchViolation::DifferentChanges { revision, text, other: other.clone() });
        }
        if let Some((&from, &to)) = self.gaps.range(..revision).next_back().filter(|(_, to)| **to > revision) {
            return Err(WatchViolation::MissedByAnother { revision, from, to });
        }
        self.changes.insert(revision, text);

        let Some(last) = last else { return Ok(()) };
        if last >= revision {
            return Err(WatchViolation::OutOfOrder { revision, last });
        }

        let next = self.changes.range(last..).map(|(known, _)| *known).find(|known| *known > last);
        self.gaps.insert(last, revision);
        if next == Some(revision) { Ok(()) } else { Err(WatchViolation::Skipped { revision, last, next }) }
    }
}

/// A caller got the lock with a fencing token that is no larger than an earlier one.
#[derive(Debug, thiserror::Error)]
#[error("with {fence:?}, after {before:?}")]
pub(super) struct StaleFence {
    fence: Revision,
    before: Revision,
}

/// The history of the lock, recorded outside of the nodes.
#[derive(Debug, Default)]
pub(super) struct LockHistory {
    /// The largest fencing token so far.
    pub(super) fence: Revision,
    acquisitions: u64,
}

impl fmt::Display for LockHistory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} locks", self.acquisitions)
    }
}

impl LockHistory {
    /// Records that a caller got the lock with `fence`. `before` was the largest fencing token when the caller began to
    /// wait.
    pub(super) fn record(&mut self, before: Revision, fence: Revision) -> Result<(), StaleFence> {
        self.fence = self.fence.max(fence);
        self.acquisitions += 1;
        if fence > before { Ok(()) } else { Err(StaleFence { fence, before }) }
    }
}
