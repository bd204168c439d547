use std::collections::BTreeSet;

use tiebeam_wire::{Incarnation, NodeId};

use crate::ReplicaId;

/// Selects the replicas whose entries are visible. This isn't part of the replicated state: each node has its own view
/// of which replicas are reachable.
///
/// Removing a replica hides its entries at once without changing them. Adding it shows them again, and its newer
/// writes as soon as anti-entropy has transferred them. A replica that isn't listed is hidden. So an entry never
/// becomes visible before its node is known to be up, nor after that by a past incarnation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VisibleReplicas {
    /// All replicas.
    All,
    /// Only these replicas.
    Only(BTreeSet<ReplicaId>),
}

impl VisibleReplicas {
    /// Creates a selection of these replicas.
    #[must_use]
    pub fn only(replicas: impl IntoIterator<Item = ReplicaId>) -> Self {
        Self::Only(replicas.into_iter().collect())
    }

    /// Returns whether the entries of `replica` are visible.
    #[must_use]
    pub fn contains(&self, replica: ReplicaId) -> bool {
        match self {
            Self::All => true,
            Self::Only(replicas) => replicas.contains(&replica),
        }
    }

    /// Returns the listed incarnations of `node`, in order.
    pub(crate) fn of(&self, node: NodeId) -> impl DoubleEndedIterator<Item = ReplicaId> {
        let first = ReplicaId::new(node, Incarnation(0));
        let last = ReplicaId::new(node, Incarnation(u64::MAX));
        let named = match self {
            Self::All => None,
            Self::Only(replicas) => Some(replicas.range(first..=last).copied()),
        };
        named.into_iter().flatten()
    }

    /// Returns a selection that also contains `replica`.
    #[must_use]
    pub fn with(&self, replica: ReplicaId) -> Self {
        let mut after = self.clone();
        if let Self::Only(replicas) = &mut after {
            replicas.insert(replica);
        }
        after
    }

    /// Returns a selection without `replica`. [`VisibleReplicas::All`] has no list from which a replica could be
    /// removed.
    #[must_use]
    pub fn without(&self, replica: ReplicaId) -> Self {
        let mut after = self.clone();
        if let Self::Only(replicas) = &mut after {
            replicas.remove(&replica);
        }
        after
    }
}
