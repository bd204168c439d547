//! What a replica remembers about the others from the terms in which it has led them.

use std::collections::BTreeMap;
use std::sync::Mutex;

use tiebeam_wire::NodeId;
use tiebeam_world::lock;

use crate::peer_log::Acknowledgement;

/// The most advanced acknowledgement of each follower of a replica. This outlasts its terms and hibernations, but not
/// its process.
#[derive(Debug, Default)]
pub(crate) struct Followers(Mutex<BTreeMap<NodeId, Acknowledgement>>);

impl Followers {
    pub(crate) fn acknowledged_by(&self, node: NodeId) -> Option<Acknowledgement> {
        lock(&self.0).get(&node).copied()
    }

    pub(crate) fn on_acknowledgement(&self, node: NodeId, new: Acknowledgement) {
        let mut followers = lock(&self.0);
        let known = followers.entry(node).or_insert(new);

        // Answers overtake each other, and a new leader probes at earlier entries.
        if known.entry < new.entry {
            *known = new;
        }
    }
}
