//! Learns which of this program's message types other nodes have too.
//!
//! A node that has another version of a type can read a message only with the [shape](tiebeam_wire::message) of the
//! sender's type. So a message carries its shape until its receivers have confirmed that they have the type. Between
//! equal programs that takes one round trip for each type.

use std::collections::BTreeMap;
use std::time::Duration;

use tiebeam_crdt::ReplicaId;
use tiebeam_wire::{Incarnation, Instant, NodeId};
use tiebeam_world::ReadMostly;

/// How long a node isn't asked again for a type. It learns of its own types only as it uses them.
const ASK_PAUSE: Duration = Duration::from_secs(1);

/// What the reachable nodes have said about the types that were sent to them.
#[derive(Debug, Default)]
pub(crate) struct PeerTypes(ReadMostly<BTreeMap<NodeId, Peer>>);

#[derive(Debug)]
struct Peer {
    incarnation: Incarnation,
    /// By fingerprint.
    types: BTreeMap<u32, Knowledge>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Knowledge {
    Asked(Instant),
    Confirmed,
}

impl PeerTypes {
    #[inline]
    pub(crate) fn is_confirmed(&self, node: NodeId, fingerprint: u32) -> bool {
        let peers = self.0.read();
        peers.get(&node).and_then(|peer| peer.types.get(&fingerprint)) == Some(&Knowledge::Confirmed)
    }

    /// Returns whether `peer` should be asked for a type now, and if so takes it as asked.
    pub(crate) fn begin_asking(&self, now: Instant, peer: ReplicaId, fingerprint: u32) -> bool {
        let new = || Peer { incarnation: peer.incarnation, types: BTreeMap::new() };
        let mut peers = self.0.write();
        let known = peers.entry(peer.node).or_insert_with(new);
        if known.incarnation != peer.incarnation {
            *known = new();
        }

        let is_due = match known.types.get(&fingerprint) {
            None => true,
            Some(Knowledge::Asked(at)) => now.since(*at) >= ASK_PAUSE,
            Some(Knowledge::Confirmed) => false,
        };
        if is_due {
            known.types.insert(fingerprint, Knowledge::Asked(now));
        }
        is_due
    }

    /// Takes the answer of a peer, if it was asked.
    pub(crate) fn confirm(&self, peer: ReplicaId, fingerprint: u32) {
        let mut peers = self.0.write();
        let known = peers.get_mut(&peer.node).filter(|known| known.incarnation == peer.incarnation);
        if let Some(knowledge) = known.and_then(|known| known.types.get_mut(&fingerprint)) {
            *knowledge = Knowledge::Confirmed;
        }
    }

    /// Forgets a node that is out of reach or has restarted, perhaps with another program.
    pub(crate) fn forget(&self, node: NodeId) {
        self.0.write().remove(&node);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(2);
    const FIRST: ReplicaId = ReplicaId::new(NODE, Incarnation(1));
    const SECOND: ReplicaId = ReplicaId::new(NODE, Incarnation(2));

    #[test]
    fn peer_is_asked_once_a_second_until_it_confirms() {
        let types = PeerTypes::default();
        let start = tiebeam_world::now();
        assert!(types.begin_asking(start, FIRST, 7));
        assert!(!types.begin_asking(start + ASK_PAUSE / 2, FIRST, 7));
        assert!(types.begin_asking(start + ASK_PAUSE, FIRST, 7));
        assert!(!types.is_confirmed(NODE, 7));

        types.confirm(FIRST, 7);
        assert!(types.is_confirmed(NODE, 7) && !types.is_confirmed(NODE, 8));
        assert!(!types.begin_asking(start + 9 * ASK_PAUSE, FIRST, 7));
    }

    #[test]
    fn answer_of_an_earlier_incarnation_says_nothing_about_a_later_one() {
        let types = PeerTypes::default();
        let now = tiebeam_world::now();
        types.begin_asking(now, FIRST, 7);
        types.confirm(FIRST, 7);
        types.forget(NODE);
        assert!(!types.is_confirmed(NODE, 7));

        types.begin_asking(now, SECOND, 7);
        types.confirm(FIRST, 7);
        assert!(!types.is_confirmed(NODE, 7));
    }
}
