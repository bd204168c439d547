//! Decides which registries two connected nodes replicate.

use tiebeam_crdt::ReplicaId;
use tiebeam_crdt::replicator::Event;
use tiebeam_net::{Peer, Trust};
use tiebeam_wire::Role;

/// Which registries two connected nodes replicate with each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exchange {
    /// Both are trusted.
    All,
    /// One is a core, and the other a confined edge.
    NodesAndServices,
    /// Both are edges, and at least one is confined.
    Nothing,
}

impl Exchange {
    pub(super) fn between(role: Role, trust: Trust, peer: &Peer) -> Self {
        if trust == Trust::Full && peer.trust() == Trust::Full {
            Self::All
        } else if role == Role::Core || peer.identity().role == Role::Core {
            Self::NodesAndServices
        } else {
            Self::Nothing
        }
    }

    /// Returns the event that the registries of nodes, services and presence get for a peer that is up.
    pub(super) const fn up_for_nodes(self, peer: ReplicaId) -> Event {
        if matches!(self, Self::Nothing) { Event::Visible(peer) } else { Event::Up(peer) }
    }

    /// Returns the event that the registries of groups and names get for it.
    pub(super) const fn up_for_actors(self, peer: ReplicaId) -> Event {
        if matches!(self, Self::All) { Event::Up(peer) } else { Event::Visible(peer) }
    }
}
