//! The part that confined edges take in the registries.
//!
//! They read nodes and services, which their ingress needs, and write their own entries there. Only cores can check
//! those entries, so other edges get them from the cores. To presence they may add a few keys, without reading any. They
//! take no part in groups, names or multicasts.

use tiebeam_crdt::ReplicaId;
use tiebeam_registry::presence::PresenceSchema;
use tiebeam_registry::replicated::RegistrySchema as _;
use tiebeam_registry::request::PeerIdentity;
use tiebeam_services::ServicesSchema;

use super::Registries;
use crate::node::Node;
use crate::node_info::published::NodeInfoSchema;
use crate::reach::schema::ReachSchema;

impl Registries {
    /// Makes these registries those of a confined edge.
    pub(crate) fn restrict(&self) {
        self.services.restrict();
        self.node_info.restrict();
        self.presence.restrict();
        self.reach.restrict();
    }

    /// Handles a frame of a confined edge.
    pub(crate) fn receive_confined(&self, node: &Node, from: &PeerIdentity, lane: u8, frame: &[u8]) {
        let edge = ReplicaId::new(from.node, from.incarnation);
        match lane {
            ServicesSchema::LANE => {
                let is_assigned = |service: &str| node.confinement.may_register(from.node, service);
                self.services.receive_confined(node, edge, frame, &|key| is_assigned(&key.service));
            }
            PresenceSchema::LANE => {
                self.presence.receive_confined(node, edge, frame, &|key| node.confinement.may_announce(&key.topic));
            }
            NodeInfoSchema::LANE => self.node_info.receive_confined(node, edge, frame, &|_| true),
            ReachSchema::LANE => self.reach.receive_confined(node, edge, frame, &|_| false),
            _ => tracing::debug!(peer = %from.node, lane, "frame dropped: the lane is closed to confined edges"),
        }
    }
}
