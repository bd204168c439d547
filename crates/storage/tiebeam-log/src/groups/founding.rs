//! What a node needs to decide whether its cluster is new.

use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_wire::{GroupId, NodeId, codec};

use super::Groups;
use crate::founding_hold::FoundingHold;
use crate::message::{Kind, WIRE_VERSION, envelope};
use crate::transport::{Channel, TransportError};

/// How long a core may take to name the voters.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

impl Groups {
    /// Returns the hold on the founding of this node's groups.
    #[must_use]
    pub fn founding_hold(&self) -> &FoundingHold {
        &self.inner.rules.founding_hold
    }

    /// Returns whether this node's replica of `group` is open, and has founded or joined the group.
    #[must_use]
    pub fn takes_part_in(&self, group: GroupId) -> bool {
        self.inner.open.read().get(&group).is_some_and(|replica| replica.has_taken_part())
    }

    /// Asks the core `node` for the voters of `group`. It names none if it has no replica, or an empty one.
    ///
    /// # Errors
    /// [`TransportError`] if the core doesn't answer.
    pub fn voters_known_to(
        &self,
        node: NodeId,
        group: GroupId,
    ) -> BoxFuture<'static, Result<Vec<NodeId>, TransportError>> {
        let request = envelope(group, Kind::Voters, &[]);
        let answer = self.inner.transport.request(node, Channel::Raft, request, ANSWER_TIMEOUT);

        async move {
            match answer.await {
                Ok(voters) => Ok(codec::decode(WIRE_VERSION, &voters).unwrap_or_default()),
                Err(TransportError::Refused { .. }) => Ok(Vec::new()),
                Err(error) => Err(error),
            }
        }
        .boxed()
    }
}
