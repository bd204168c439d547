//! The core nodes that vote. The part of a split cluster that reaches a majority of them continues.

use std::collections::BTreeSet;
use std::sync::Arc;

use tiebeam_wire::NodeId;
use tokio::sync::watch;

/// Lists the core nodes that vote, with the version of the list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Voters {
    /// Counts the changes of the list, equally on all nodes; 0 for the initial voters.
    pub version: u64,
    /// The ids of the voters. Empty if nothing in this cluster needs agreement.
    pub nodes: BTreeSet<NodeId>,
}

impl Voters {
    /// Returns how many voters are a majority. Any two majorities overlap. Returns 1 if there are no voters, which no
    /// node can reach.
    #[must_use]
    pub fn majority(&self) -> usize {
        self.nodes.len() / 2 + 1
    }

    /// Returns whether these voters are later than `known`. A node that starts without any takes the initial ones, too.
    pub(crate) fn replaces(&self, known: &Self) -> bool {
        (self.version, !self.nodes.is_empty()) > (known.version, !known.nodes.is_empty())
    }
}

/// The voters that a node knows.
#[derive(Debug)]
pub struct VotersCell {
    now: watch::Sender<Arc<Voters>>,
    /// The latest version that a voter has reported.
    reported: watch::Sender<u64>,
}

impl VotersCell {
    /// Creates a cell with the initial voters.
    #[must_use]
    pub fn new(first: Voters) -> Self {
        Self { reported: watch::Sender::new(first.version), now: watch::Sender::new(Arc::new(first)) }
    }

    /// Records a version that a voter has reported.
    pub(crate) fn report_version(&self, version: u64) {
        self.reported.send_if_modified(|reported| {
            let later = version > *reported;
            *reported = version.max(*reported);
            later
        });
    }

    /// Returns the latest version that a voter has reported.
    #[must_use]
    #[doc(hidden)]
    pub fn reported_version(&self) -> u64 {
        *self.reported.borrow()
    }

    /// Waits until a voter has reported a later version than this node knows. Cancel safe.
    pub async fn newer_reported(&self) {
        let mut reported = self.reported.subscribe();
        // The sender lives as long as `self`.
        let _ = reported.wait_for(|reported| *reported > self.now().version).await;
    }

    /// Adopts a later change. Returns whether it was later.
    pub fn set(&self, voters: Voters) -> bool {
        self.now.send_if_modified(|current| {
            let later = voters.replaces(current);
            if later {
                tracing::debug!(version = voters.version, nodes = ?voters.nodes, "adopting later voters");
                *current = Arc::new(voters);
            }
            later
        })
    }

    /// Subscribes to changes of the voters.
    #[must_use]
    pub fn watch(&self) -> watch::Receiver<Arc<Voters>> {
        self.now.subscribe()
    }

    /// Returns the voters that this node knows.
    #[must_use]
    pub fn now(&self) -> Arc<Voters> {
        Arc::clone(&self.now.borrow())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters(version: u64, nodes: &[u64]) -> Voters {
        Voters { version, nodes: nodes.iter().copied().map(NodeId).collect() }
    }

    /// Two halves of four nodes must not both decide.
    #[test]
    fn any_two_majorities_overlap() {
        let sizes: Vec<_> = (0..=6).map(|n| voters(0, &(1..=n).collect::<Vec<_>>()).majority()).collect();
        assert_eq!(sizes, [1, 1, 2, 2, 3, 3, 4]);
    }

    /// A change arrives by several routes and in any order.
    #[test]
    fn an_earlier_change_never_replaces_a_later_one() {
        let cell = VotersCell::new(voters(0, &[1]));
        assert!(cell.set(voters(7, &[1, 2, 3])));
        assert!(!cell.set(voters(5, &[1, 2])));
        assert!(!cell.set(voters(7, &[9])));
        assert_eq!(*cell.now(), voters(7, &[1, 2, 3]));
    }
}
