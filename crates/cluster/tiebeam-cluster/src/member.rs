use std::net::SocketAddr;

use tiebeam_wire::{Incarnation, NodeId, Role};

use crate::node_info::NodeInfo;

/// Describes a node of the cluster as this node knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The node's id.
    pub node: NodeId,
    /// The node's name, for people.
    pub name: String,
    /// The node's role.
    pub role: Role,
    /// The address at which it listens for other nodes.
    pub address: SocketAddr,
    /// Its incarnation: each start of a node has a higher one.
    pub incarnation: Incarnation,
    /// Whether this node can send requests and signals to it; `reach` says how. Always true for this node itself.
    /// Except between edges, a member that only other nodes reach is not live here.
    pub live: bool,
    /// What the node reports about itself.
    pub info: NodeInfo,
    #[deprecated(note = "renamed to `info`")]
    #[doc(hidden)]
    pub said: NodeInfo,
    /// How this node reaches it.
    pub reach: Reach,
}

impl Member {
    /// Describes a member that is not reachable, and about which nothing else is known yet.
    #[allow(deprecated, reason = "`said` is a copy of `info` for programs that know it by its former name")]
    pub(crate) fn new(node: NodeId, name: String, role: Role, address: SocketAddr, incarnation: Incarnation) -> Self {
        let info = NodeInfo::default();
        let said = NodeInfo::default();
        Self { node, name, role, address, incarnation, live: false, info, said, reach: Reach::Known }
    }

    #[allow(deprecated, reason = "`said` is a copy of `info` for programs that know it by its former name")]
    pub(crate) fn with_info(self, info: NodeInfo) -> Self {
        Self { said: info.clone(), info, ..self }
    }
}

/// Describes a second process with the id of a running node. It is refused until that node is down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RefusedClone {
    /// The id that both processes have.
    pub node: NodeId,
    /// The address of the refused process.
    pub address: SocketAddr,
}

/// Describes how a member is reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reach {
    /// This node is connected to it, or is it.
    Connected,
    /// Both nodes are edges, and a core that is connected to this node is connected to the member. Sending something
    /// to the member creates a direct connection first.
    ThroughCores,
    /// The member is known but not reachable.
    Known,
}

/// Reports a change of a member's reachability. The events of one node alternate and start with `Up`.
///
/// Two edges that are not connected see each other as up while any core reports the other as connected. Between them,
/// a new or lost direct connection causes no event; links and monitors across it are notified anyway.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(clippy::large_enum_variant, reason = "events are rare and soon consumed")]
pub enum MemberEvent {
    /// The member can receive requests and signals: there is an authenticated connection to this incarnation, or,
    /// between edges, a core has one.
    Up(Member),
    /// The connection was lost, or, between edges, those of all cores; or a later incarnation has appeared. Links and
    /// monitors across it were notified before. A restarted node is reported as down, then as up.
    Down(NodeId, Incarnation),
}
