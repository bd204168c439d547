//! Chooses the ids of joining nodes. No id is chosen twice.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tiebeam_wire::NodeId;

/// The first id that a cluster assigns. Lower ones are left to operators who issue certificates by hand: the cluster
/// can't know of a certificate whose node isn't running. Kafka divides the ids of brokers in the same way.
pub const FIRST_ASSIGNED_ID: NodeId = NodeId(1_001);

/// How many ids are skipped in a new epoch. A recovery may have lost the last assignments, but not their certificates.
const EPOCH_GAP: u64 = 10_000;

/// The counter of ids as the key store has it, in JSON.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct IdCounter {
    next: u64,
    /// The epoch in which `next` was written.
    epoch: u64,
}

impl IdCounter {
    /// Returns the counter of a cluster that has assigned no id since it was founded in `first_epoch`.
    pub(super) const fn new(first_epoch: u64) -> Self {
        Self { next: FIRST_ASSIGNED_ID.0, epoch: first_epoch }
    }

    /// Takes the next id that isn't among `known`.
    pub(super) fn take(&mut self, epoch: u64, known: &BTreeSet<NodeId>) -> NodeId {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.next += EPOCH_GAP;
        }
        while known.contains(&NodeId(self.next)) {
            self.next += 1;
        }

        let id = NodeId(self.next);
        self.next += 1;
        id
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_only_grow_and_skip_known_nodes() {
        let mut counter = IdCounter::new(7);
        let known = [1, 1001, 1003, 1004].map(NodeId).into();

        assert_eq!(counter.take(7, &known), NodeId(1002));
        assert_eq!(counter.take(7, &known), NodeId(1005));
        assert_eq!(counter.take(7, &BTreeSet::new()), NodeId(1006));
        assert_eq!(serde_json::to_string(&counter).unwrap(), r#"{"next":1007,"epoch":7}"#);
    }

    #[test]
    fn ids_that_a_recovery_may_have_forgotten_are_skipped_once() {
        let mut counter = IdCounter::new(7);

        assert_eq!(counter.take(8, &BTreeSet::new()), NodeId(11_001));
        assert_eq!(counter.take(8, &BTreeSet::new()), NodeId(11_002));
    }
}
