//! What a refusal tells a node that the cluster has removed.
//!
//! Such a node gets no further than its certificate, so the facts are part of the refusal's detail. Older programs
//! only log that text.

use std::collections::BTreeSet;
use std::fmt;

use tiebeam_wire::NodeId;

const EPOCH_LABEL: &str = "; first epoch ";
const NODES_LABEL: &str = ", removed nodes ";

/// A notice names this many removed nodes, those with the highest ids. More wouldn't fit into a refusal.
const NAMED_NODES_MAX: usize = 24;

/// Says which cluster has removed a node, and which nodes have gone too.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RemovalNotice {
    /// The first epoch of the cluster. A later cluster with the same name may use the ids again.
    pub first_epoch: u64,
    /// Nodes that the cluster has removed.
    pub nodes: BTreeSet<NodeId>,
}

impl RemovalNotice {
    pub(crate) fn new(first_epoch: u64, removed: &BTreeSet<NodeId>) -> Self {
        let nodes = removed.iter().rev().take(NAMED_NODES_MAX).copied().collect();
        Self { first_epoch, nodes }
    }

    /// Reads the notice in the detail of a refusal. An older program sends none, nor does a node without a first epoch.
    #[must_use]
    pub fn parse(detail: &str) -> Option<Self> {
        let (_, notice) = detail.rsplit_once(EPOCH_LABEL)?;
        let (first_epoch, list) = notice.split_once(NODES_LABEL)?;

        // The detail may be cut in the middle of an id, whose first digits would name another node.
        let ids = list.split_inclusive([' ', '.']).filter_map(|id| id.strip_suffix([' ', '.']));
        let nodes = ids.filter_map(|id| id.parse().ok()).map(NodeId).collect();
        Some(Self { first_epoch: first_epoch.parse().ok()?, nodes })
    }
}

/// Writes the end of a refusal's detail.
impl fmt::Display for RemovalNotice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ids: Vec<String> = self.nodes.iter().rev().map(|node| node.0.to_string()).collect();
        write!(f, "{EPOCH_LABEL}{}{NODES_LABEL}{}.", self.first_epoch, ids.join(" "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DETAIL: &str = "core-2 was removed from the cluster; first epoch 70, removed nodes 31 2.";

    /// Nodes of different releases exchange these words.
    #[test]
    fn text_is_golden() {
        let notice = RemovalNotice::new(70, &[NodeId(2), NodeId(31)].into());
        assert_eq!(format!("core-2 was removed from the cluster{notice}"), DETAIL);
        assert_eq!(RemovalNotice::parse(DETAIL), Some(notice));
    }

    #[test]
    fn cut_detail_names_no_other_epoch_or_node() {
        for notice in (0..DETAIL.len()).filter_map(|end| RemovalNotice::parse(&DETAIL[..end])) {
            assert_eq!(notice.first_epoch, 70);
            assert!(notice.nodes.is_subset(&[NodeId(31)].into()), "{notice:?}");
        }
    }
}
