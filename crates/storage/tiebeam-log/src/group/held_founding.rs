//! Applies the [`FoundingHold`](crate::FoundingHold) of this node, and those of the other members, to one replica.

use tiebeam_wire::{GroupId, codec};

use super::replica::Replica;
use crate::config::Founding;
use crate::message::{Kind, WIRE_VERSION};
use crate::transport::TransportError;

impl Replica {
    /// Returns whether this replica's node holds the founding of groups.
    pub(super) fn holds_founding(&self) -> bool {
        self.parts.rules.founding_hold.is_held()
    }

    /// Returns whether this is a replica of `meta` without entries, although the cluster may have some.
    pub(super) fn awaits_keys(&self) -> bool {
        let store = self.store();
        self.id == GroupId::META && store.count() == 0 && (self.holds_founding() || store.join_point().is_some())
    }

    /// Returns whether this replica has ever voted, taken an entry, or agreed to the founding of its group.
    pub(crate) fn has_taken_part(&self) -> bool {
        self.store().takes_part()
    }

    /// Returns whether the node of another member holds the founding.
    ///
    /// This comes before any replica agrees. One that has agreed votes, and could elect a replica of an earlier group.
    /// Groups that a majority may found skip the question: they are only created in a cluster that exists.
    pub(super) async fn another_holds_founding(&self) -> bool {
        if self.parts.config.founding != Founding::Everyone {
            return false;
        }

        let answers = self.poll_others(Kind::HoldsFounding).await;
        answers.iter().any(|answer| match answer {
            Ok(answer) => codec::decode(WIRE_VERSION, answer).unwrap_or(true),
            Err(TransportError::Timeout(_)) => true,
            // An older program refuses the question. The rules of the founding already count who is absent.
            Err(TransportError::Refused { .. } | TransportError::Unreachable(_)) => false,
        })
    }
}
