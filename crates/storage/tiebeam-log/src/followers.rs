//! What a replica remembers about the others from the terms in which it has led them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use tiebeam_wire::NodeId;
use tiebeam_world::lock;

use crate::peer_log::Acknowledgement;

/// This outlasts the terms and hibernations of a replica, but not its process.
#[derive(Debug, Default)]
pub(crate) struct Followers {
    /// The most advanced acknowledgement of each follower.
    acknowledged: Mutex<BTreeMap<NodeId, Acknowledgement>>,
    /// Each [`Sending`] has a clone.
    sending: Arc<()>,
}

/// Exists while entries are on their way to a follower.
pub(crate) struct Sending {
    _counted: Arc<()>,
}

impl Followers {
    pub(crate) fn sending(&self) -> Sending {
        Sending { _counted: Arc::clone(&self.sending) }
    }

    /// Returns whether entries are on their way to any follower.
    pub(crate) fn is_sending(&self) -> bool {
        Arc::strong_count(&self.sending) > 1
    }

    pub(crate) fn acknowledged_by(&self, node: NodeId) -> Option<Acknowledgement> {
        lock(&self.acknowledged).get(&node).copied()
    }

    pub(crate) fn on_acknowledgement(&self, node: NodeId, new: Acknowledgement) {
        let mut followers = lock(&self.acknowledged);
        let known = followers.entry(node).or_insert(new);

        // Answers overtake each other, and a new leader probes at earlier entries.
        if known.entry < new.entry {
            *known = new;
        }
    }
}
