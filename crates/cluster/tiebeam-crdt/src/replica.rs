use std::fmt;

use serde::{Deserialize, Serialize};
use tiebeam_wire::{Incarnation, NodeId};

/// Identifies a replica: one incarnation of a node. A restarted node is a new replica.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ReplicaId {
    /// The id that all incarnations of the node share.
    pub node: NodeId,
    /// The node's incarnation.
    pub incarnation: Incarnation,
}

impl ReplicaId {
    /// Identifies the replica of this incarnation of `node`.
    #[must_use]
    pub const fn new(node: NodeId, incarnation: Incarnation) -> Self {
        Self { node, incarnation }
    }
}

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.node, self.incarnation)
    }
}

impl fmt::Debug for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Identifies one write of one replica for ever. The first write has number 1.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Dot {
    /// The replica that wrote.
    pub replica: ReplicaId,
    /// The number of the write.
    pub counter: u64,
}

impl Dot {
    /// Identifies write number `counter` of `replica`.
    #[must_use]
    pub const fn new(replica: ReplicaId, counter: u64) -> Self {
        Self { replica, counter }
    }

    /// Returns a hash that is the same on every node.
    pub(crate) fn hash(self) -> u64 {
        let high = mix(self.replica.node.0 ^ mix(self.replica.incarnation.0));
        mix(high.wrapping_add(self.counter))
    }
}

impl fmt::Debug for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.replica, self.counter)
    }
}

/// The finalizer of SplitMix64 (Steele and others, 2014): every input bit affects about half of the output bits.
pub(crate) const fn mix(bits: u64) -> u64 {
    let bits = bits.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    bits ^ (bits >> 31)
}
