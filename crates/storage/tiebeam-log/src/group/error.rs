use tiebeam_wire::{GroupId, NodeId};

use crate::config::GROUPS_MAX;
use crate::message::COMMAND_BYTES_MAX;

/// Why a replica can't be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The node holds [`GROUPS_MAX`] groups already.
    #[error("group {0} refused: this node holds {GROUPS_MAX} groups, which is the limit")]
    TooMany(GroupId),
    /// The group is open already.
    #[error("group {0} is open already")]
    Open(GroupId),
    /// The configuration contradicts itself.
    #[error("configuration of group {group} is not valid: {reason}")]
    Config {
        /// The group that wasn't opened.
        group: GroupId,
        /// Which of its timeouts or limits Raft refuses.
        reason: String,
    },
    /// The snapshot can't be read.
    #[error("snapshot of group {group} can't be read")]
    Snapshot {
        /// The group that wasn't opened.
        group: GroupId,
        /// The error of the disk, or of the state machine that restores the snapshot.
        #[source]
        source: std::io::Error,
    },
    /// Raft can't start from its log.
    #[error("log of group {group} can't be opened: {reason}")]
    Raft {
        /// The group that wasn't opened.
        group: GroupId,
        /// Raft's error message.
        reason: String,
    },
}

/// Describes why a command was not committed, or why its outcome is unknown.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProposeError {
    /// This replica doesn't lead, or no majority confirms that it does. The command was not accepted. Propose it to
    /// `leader`, if known. While [`Group::deposed`](crate::Group::deposed) doesn't return, this replica may accept the
    /// command later.
    #[error("group {group} is led by {leader:?}, not by this node")]
    NotLeader {
        /// The group that the command was meant for.
        group: GroupId,
        /// The leader, if this replica knows it.
        leader: Option<NodeId>,
    },
    /// The command is larger than [`COMMAND_BYTES_MAX`]; nothing was done.
    #[error("command for group {group} has {size} bytes, more than the limit of {COMMAND_BYTES_MAX}")]
    TooLarge {
        /// The group that the command was meant for.
        group: GroupId,
        /// Size of the command in bytes.
        size: usize,
    },
    /// The replica is stopped or restarting. The command may be committed or not.
    #[error("group {group} is stopped on this node: {reason}")]
    Stopped {
        /// The group that the command was meant for.
        group: GroupId,
        /// What keeps the replica from working, such as a full disk or the node's stop.
        reason: String,
    },
}

/// Why a membership change wasn't made.
pub(crate) enum ChangeError {
    Propose(ProposeError),
    /// Another change is in progress, or no majority is available. Try again later.
    NotYet(String),
    /// A new replica still lacks entries.
    Behind(String),
}

impl From<ProposeError> for ChangeError {
    fn from(error: ProposeError) -> Self {
        Self::Propose(error)
    }
}
