//! Which nodes reach which.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The most nodes that a matrix for people shows. A larger cluster gets a list of the links that are relayed or broken.
const NODES_SHOWN_MAX: usize = 12;

/// The links between all nodes, as gossip has told one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LinkMatrix {
    /// The names of the nodes, in order of id.
    pub nodes: Vec<String>,
    /// Each direction of each link. A node that is down has no links, and two edges have one only while they need it.
    pub links: Vec<LinkView>,
}

/// How one node reaches another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct LinkView {
    /// The name of the node that reports the link.
    pub from: String,
    /// The name of the node at the other end.
    pub to: String,
    /// Whether the link works, and by which path.
    pub state: LinkStatus,
    /// The name of the core that relays the link, if one does.
    pub via: Option<String>,
    /// Whether the direct path carries small datagrams, but not those that QUIC needs.
    pub is_mtu_too_small: bool,
    /// Whether the direct path loses many datagrams, but not all.
    #[serde(default)]
    pub is_lossy: bool,
}

/// Whether a link works, and by which path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum LinkStatus {
    /// The direct path works.
    Direct,
    /// The direct path fails, and a core relays the datagrams.
    Relayed,
    /// Both nodes are up, and can't communicate.
    Broken,
}

impl LinkMatrix {
    /// Makes the matrix of the nodes with these names.
    #[must_use]
    pub const fn new(nodes: Vec<String>, links: Vec<LinkView>) -> Self {
        Self { nodes, links }
    }

    /// Returns how the node `from` reaches the node `to`; none if they have no link.
    #[must_use]
    pub fn link(&self, from: &str, to: &str) -> Option<&LinkView> {
        self.links.iter().find(|link| link.from == from && link.to == to)
    }

    /// Returns the links that are relayed, broken or lossy.
    pub fn impaired(&self) -> impl Iterator<Item = &LinkView> {
        self.links.iter().filter(|link| link.state != LinkStatus::Direct || link.is_lossy)
    }

    /// Returns as many nodes as fit on a screen, in their order. It prefers those with the most impaired links.
    #[must_use]
    pub fn nodes_shown(&self) -> Vec<&str> {
        let mut impaired = BTreeMap::<&str, usize>::new();
        for end in self.impaired().flat_map(|link| [link.from.as_str(), link.to.as_str()]) {
            *impaired.entry(end).or_default() += 1;
        }
        let mut nodes: Vec<_> = self.nodes.iter().map(String::as_str).enumerate().collect();
        nodes.sort_by_key(|(_, name)| Reverse(impaired.get(name).copied()));
        nodes.truncate(NODES_SHOWN_MAX);
        nodes.sort_unstable();
        nodes.into_iter().map(|(_, name)| name).collect()
    }
}

impl LinkView {
    /// Describes a link without a relay, whose MTU is large enough.
    #[must_use]
    pub fn new(from: impl Into<String>, to: impl Into<String>, state: LinkStatus) -> Self {
        Self { from: from.into(), to: to.into(), state, via: None, is_mtu_too_small: false, is_lossy: false }
    }
}

/// Writes the state for people, such as `via core-3`.
impl fmt::Display for LinkView {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.state {
            LinkStatus::Direct => f.write_str("direct")?,
            LinkStatus::Relayed => write!(f, "via {}", self.via.as_deref().unwrap_or("a core"))?,
            LinkStatus::Broken => f.write_str("broken")?,
        }
        if self.is_lossy {
            f.write_str(", lossy")?;
        }
        if self.is_mtu_too_small {
            f.write_str(", MTU too small")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matrix_of_a_hundred_nodes_shows_the_ends_of_a_broken_link() {
        let nodes = (1..=100).map(|id| id.to_string()).collect();
        let links = vec![LinkView::new("99", "50", LinkStatus::Broken), LinkView::new("70", "1", LinkStatus::Direct)];
        assert_eq!(LinkMatrix::new(nodes, links).nodes_shown().join(" "), "1 2 3 4 5 6 7 8 9 10 50 99");
    }
}
