use std::collections::BTreeSet;

use tiebeam_wire::NodeId;

use crate::Serial;
use crate::certificate::LeafCertificate;
use crate::refusal::{Reason, Refusal};
use crate::removal_notice::RemovalNotice;

/// The maximum number of entries in a [`DenyList`]. A cluster has up to 500 members; an operator who must deny twenty
/// times as many needs a new authority.
pub const DENIED_MAX: usize = 10_000;

/// Lists nodes and certificates that are refused although the authority has signed them.
///
/// A denied node id can't be used again. A denied serial number affects only one certificate: after a key was stolen,
/// the node can return with another one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DenyList {
    nodes: BTreeSet<NodeId>,
    /// Those of `nodes` that the cluster has removed.
    removed: BTreeSet<NodeId>,
    serials: BTreeSet<Serial>,
}

/// An entry of a [`DenyList`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DenyListEntry {
    /// All certificates of a node.
    Node(NodeId),
    /// One certificate.
    Serial(Serial),
}

/// Reports that the list already has [`DENIED_MAX`] entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("deny list has {DENIED_MAX} entries, its limit")]
pub struct DenyListFull;

impl DenyList {
    /// The list that denies no node and no certificate.
    pub const EMPTY: Self = Self { nodes: BTreeSet::new(), removed: BTreeSet::new(), serials: BTreeSet::new() };

    /// Adds an entry, unless it is already present.
    ///
    /// # Errors
    /// [`DenyListFull`]; then the list is unchanged.
    pub fn insert(&mut self, denied: DenyListEntry) -> Result<(), DenyListFull> {
        if self.len() >= DENIED_MAX && !self.contains(&denied) {
            return Err(DenyListFull);
        }
        match denied {
            DenyListEntry::Node(node) => self.nodes.insert(node),
            DenyListEntry::Serial(serial) => self.serials.insert(serial),
        };
        Ok(())
    }

    /// Adds a node that the cluster has removed. It is refused with [`Reason::Removed`].
    ///
    /// # Errors
    /// [`DenyListFull`]; then the list is unchanged.
    pub fn insert_removed(&mut self, node: NodeId) -> Result<(), DenyListFull> {
        self.insert(DenyListEntry::Node(node))?;
        self.removed.insert(node);
        Ok(())
    }

    /// Returns the number of entries.
    #[must_use]
    pub fn len(&self) -> usize {
        self.nodes.len() + self.serials.len()
    }

    /// Returns whether the list is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn contains(&self, denied: &DenyListEntry) -> bool {
        match denied {
            DenyListEntry::Node(node) => self.nodes.contains(node),
            DenyListEntry::Serial(serial) => self.serials.contains(serial),
        }
    }

    /// Returns the reason why a certificate is denied, or `None` if it isn't. `first_epoch` is that of this node.
    pub(crate) fn denies(&self, leaf: &LeafCertificate, first_epoch: Option<u64>) -> Option<Refusal> {
        if self.removed.contains(&leaf.identity.node) {
            let notice = first_epoch.map(|first| RemovalNotice::new(first, &self.removed).to_string());
            let detail = format!("{} was removed from the cluster{}", leaf.identity, notice.unwrap_or_default());
            return Some(Refusal::local(Reason::Removed, detail));
        }
        let host = crate::hosted::host_of(leaf.identity.node, &leaf.identity.name);
        if self.nodes.contains(&leaf.identity.node) || host.is_some_and(|host| self.nodes.contains(&host)) {
            return Some(Refusal::local(Reason::Revoked, format!("{} is revoked", leaf.identity)));
        }
        let serial = self.serials.get(&leaf.serial)?;
        Some(Refusal::local(Reason::Revoked, format!("certificate {serial} of {} is revoked", leaf.identity)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_list_refuses_new_entries_and_keeps_existing_ones() {
        let mut list = DenyList::default();
        assert!(list.is_empty());
        for node in 1..=DENIED_MAX as u64 {
            list.insert(DenyListEntry::Node(NodeId(node))).unwrap();
        }
        assert_eq!(list.insert(DenyListEntry::Serial("01".parse().unwrap())), Err(DenyListFull));
        assert_eq!(list.insert(DenyListEntry::Node(NodeId(1))), Ok(()));
        assert_eq!(list.len(), DENIED_MAX);
    }
}
