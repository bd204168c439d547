//! Notices that the only founder of a group has lost its disk and founded the group a second time.
//!
//! Such a node can't tell at its start that the group exists, because it knows no other member. It finds out from the
//! first request of a node that has the earlier log. If the group is `meta`, all its replicas refuse their work from
//! then on, also after a restart. Its data stays.

use openraft::LogIdOptionExt;
use tiebeam_wire::{GroupId, NodeId, codec};

use super::membership::ASK_TIMEOUT;
use super::refusal::Refusal;
use super::replica::Replica;
use crate::message::{Kind, WIRE_VERSION, envelope};
use crate::transport::{Channel, TransportError};

impl Replica {
    /// Returns whether this node is the group's only founder, as it was opened.
    fn is_only_founder(&self) -> bool {
        self.founders() == [self.parts.node]
    }

    /// Returns whether this replica has founded the group alone, and has never added a member.
    pub(crate) fn has_always_been_alone(&self) -> bool {
        self.is_only_founder() && self.membership().log_id().index() == Some(0) && !self.may_have_old_membership()
    }

    /// Refuses a leader or candidate if this replica has always been alone. The group has existed before then, and Raft
    /// would take the different entries of the two logs for the same ones.
    pub(super) async fn refuse_earlier_group(&self) -> Result<(), Refusal> {
        if self.has_always_been_alone() { Err(self.record_second_founding().await) } else { Ok(()) }
    }

    /// Refuses the request of the core `node` if that knows of another voter, although this replica has always been
    /// alone. The earlier group may have no leader, or this node may no longer be among its members.
    ///
    /// A log alone would prove nothing: a crash may have taken from this replica the entry that added a learner.
    pub(crate) async fn refuse_earlier_member(&self, node: NodeId) -> Result<(), Refusal> {
        let request = envelope(self.id, Kind::Voters, &[]);
        let voters: Vec<NodeId> = match self.parts.transport.request(node, Channel::Raft, request, ASK_TIMEOUT).await {
            Ok(answer) => codec::decode(WIRE_VERSION, &answer).map_err(Refusal::VotersUnreadable)?,
            // It has no replica, or an older program.
            Err(TransportError::Refused { .. }) => Vec::new(),
            Err(error) => return Err(Refusal::VotersUnknown(error)),
        };
        if voters.iter().all(|voter| *voter == self.parts.node) { Ok(()) } else { self.refuse_earlier_group().await }
    }

    /// Returns the reason for the refusal.
    async fn record_second_founding(&self) -> Refusal {
        if self.id == GroupId::META {
            self.parts.recovery.record_second_founding();
            if let Some(starts) = &self.parts.starts
                && let Err(error) = starts.record_second_founding().await
            {
                tracing::error!(%error, "second founding can't be recorded: don't start this node again with its data");
            }
        }
        Refusal::SecondFounding { node: self.parts.node, group: self.id }
    }
}
