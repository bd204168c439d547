//! Tells which nodes reach which, from the connections that cores announce and the faults that all nodes report.

pub(crate) mod gossip;
pub(crate) mod reports;
pub(crate) mod state;

use tiebeam_wire::NodeId;

/// Describes how one node sends to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Link {
    /// The node that sends on this link.
    pub from: NodeId,
    /// The node that receives. The opposite direction is a link of its own.
    pub to: NodeId,
    /// The path in use. The opposite direction may use another relay.
    pub state: LinkState,
    /// Whether the direct path carries small datagrams, but not the 1,200 bytes that QUIC needs.
    pub is_mtu_too_small: bool,
    /// Whether the direct path loses many datagrams, but not all.
    pub is_lossy: bool,
}

impl Link {
    /// Describes a link without a small MTU or losses.
    #[must_use]
    pub const fn new(from: NodeId, to: NodeId, state: LinkState) -> Self {
        Self { from, to, state, is_mtu_too_small: false, is_lossy: false }
    }
}

/// Says which path a [`Link`] uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LinkState {
    /// The network carries the datagrams.
    Direct,
    /// The direct path fails in at least one direction, and a core carries the datagrams.
    Relayed {
        /// The core that carries the datagrams. It can't read them.
        via: NodeId,
    },
    /// Both nodes run, but have no working connection. This is normal for a few seconds while a node joins or dies.
    Broken,
}
