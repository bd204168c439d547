//! What a node knows about a group, as it tells a replica that can't trust its own disk.

use serde::{Deserialize, Serialize};

use crate::type_config::{LogId, Vote};

/// The answer to [`Kind::PeerLog`](crate::message::Kind::PeerLog). The order of fields is the format.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PeerLog {
    /// The peer's last entry, which may not be committed.
    pub(crate) last: Option<LogId>,
    /// The last entry that the peer knows to be committed.
    pub(crate) committed: Option<LogId>,
    /// The asker's latest acknowledgement to the peer.
    pub(crate) acknowledged: Option<Acknowledgement>,
}

/// A follower's statement that its disk has the log of `leader` up to `entry`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Acknowledgement {
    pub(crate) leader: Vote,
    pub(crate) entry: LogId,
}

impl Acknowledgement {
    /// Returns whether a disk with `vote` and the `last` entry has lost what was acknowledged. A later leader may have
    /// removed the entry rightly.
    pub(crate) fn is_lost_by(&self, vote: Option<Vote>, last: Option<LogId>) -> bool {
        let has_later_leader = vote.is_some_and(|vote| vote.leader_id() > self.leader.leader_id());
        !has_later_leader && last.is_none_or(|last| last < self.entry)
    }
}
