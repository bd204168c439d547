//! The reasons for which a replica refuses the request of another node.

use std::io;

use openraft::errors::Fatal;
use tiebeam_cluster::Exclusion;
use tiebeam_storage::Blocked;
use tiebeam_wire::codec::DecodeError;
use tiebeam_wire::{GroupId, NodeId, Role};
use tiebeam_world::{TaskError, error_chain};

use super::error::ProposeError;
use crate::disk_check::Objection;
use crate::transport::TransportError;
use crate::type_config::RaftTypes;

/// The largest snapshot that a replica accepts, in bytes. It is written to disk as it arrives.
pub(super) const SNAPSHOT_BYTES_MAX: u64 = 1 << 40;

/// Why a replica refuses a request. The sender gets the text, and its Raft core treats the replica as unreachable.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("request can't be decoded: {0}")]
    Undecodable(DecodeError),
    #[error("not a raft request")]
    NotForRaft,
    #[error("neither a proposal nor a read")]
    NotForGroup,
    #[error("node {node} has role {role}; only core nodes hold replicas")]
    NotFromCore { node: NodeId, role: Role },

    #[error(transparent)]
    Excluded(#[from] Exclusion),
    #[error("replica doesn't take part yet")]
    NotMember,
    #[error("replica was quiesced")]
    WasQuiesced,
    #[error(transparent)]
    Stopped(#[from] ProposeError),
    /// The replica has stopped for good, to keep its data.
    #[error("{reason}")]
    Halted { reason: String },
    #[error("{0}")]
    CoreEnded(Box<Fatal<RaftTypes>>),

    #[error(transparent)]
    Disk(#[from] io::Error),
    #[error("disk of the replica hangs")]
    DiskHangs,
    #[error("{0}")]
    DiskBlocked(Blocked),

    #[error(transparent)]
    Objection(#[from] Objection),
    #[error("candidate lacks entries that were committed before this replica joined")]
    CandidateLacksJoinPoint,

    #[error("node {node} has founded group {group} a second time")]
    SecondFounding { node: NodeId, group: GroupId },
    /// The sender was asked for its voters, which would reveal a second founding.
    #[error(transparent)]
    VotersUnknown(TransportError),
    #[error(transparent)]
    VotersUnreadable(DecodeError),

    #[error("snapshot has {bytes} bytes, more than the limit of {SNAPSHOT_BYTES_MAX}")]
    SnapshotTooLarge { bytes: u64 },
    #[error("snapshot chunk at {offset}, expected {expected}")]
    ChunkOutOfOrder { offset: u64, expected: u64 },
    #[error("snapshot not stored: {}", error_chain(.0))]
    SnapshotNotStored(io::Error),
    #[error("data of the snapshot can't be copied: {}", error_chain(.0))]
    SnapshotDataNotCopied(io::Error),
    #[error("data of the snapshot is still being copied")]
    SnapshotDataPending,
    #[error("{0}")]
    SnapshotNotInstalled(TaskError),
    #[error("replica has no state store")]
    NoStateStore,
}
