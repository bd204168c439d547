//! The ways in which a message for several nodes can violate the protocol.

use tiebeam_actor::Pid;
use tiebeam_wire::NodeId;
use tiebeam_wire::codec::DecodeError;

/// Describes why a multicast message was refused. The connection that has carried it must be closed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidMulticast {
    #[error("message on unused lane {lane}")]
    UnusedLane { lane: u8 },
    #[error(transparent)]
    Decode(#[from] DecodeError),
    #[error("message names sender {from}, which belongs to another node")]
    ForeignSender { from: Pid },
    #[error("an edge reported which voters it reaches")]
    VotersFromEdge,
    #[error("message is for {receivers} nodes, more than the limit of {limit}")]
    TooManyReceivers { receivers: usize, limit: usize },
    #[error("peer is not the sender of the message")]
    PeerIsNotSender,
    #[error("message was forwarded by {peer}, which is not a core")]
    ForwardedByEdge { peer: NodeId },
    #[error("forwarded message names another sender")]
    ForwardedSenderDiffers,
}
