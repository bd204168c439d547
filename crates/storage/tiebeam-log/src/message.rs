//! The requests between nodes that concern groups, and their answers.
//!
//! A request is `[group: u64 le][kind: u8][body]`.

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use tiebeam_wire::{GroupId, NodeId, codec};

use crate::snapshot::Meta;
use crate::type_config::Vote;

pub(crate) const WIRE_VERSION: u8 = 1;
/// The maximum size of a command in bytes. Together with Raft's own fields it fits into a frame and into a value of the
/// codec.
pub const COMMAND_BYTES_MAX: usize = codec::VALUE_BYTES_MAX - 64 * 1024;

/// The size of a request before its body.
const ENVELOPE_BYTES: usize = 9;

/// Room for a vote, a heartbeat, or an append with one small command.
const SMALL_REQUEST_BYTES: usize = 256;

/// The body of [`Kind::IsAvailable`] before a transfer of the leadership that isn't necessary.
pub(crate) const TO_LEAD: &[u8] = &[1];

/// The kind of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Kind {
    Append = 1,
    Vote = 2,
    PreVote = 3,
    SnapshotChunk = 4,
    TransferLeader = 5,
    Propose = 6,
    Query = 7,
    Peek = 8,
    /// Asks whether the replica has a log.
    HasLog = 9,
    /// Asks the replica to take part in a new group, because no replica has a log.
    AcceptFounding = 10,
    /// Asks the leader to remove the sender from the group, because the sender may have forgotten acknowledged entries.
    /// From cluster version 3 on, the answer is the id of the last committed entry.
    Remove = 11,
    /// Asks whether the sender is a member of the group.
    IsMember = 12,
    /// Contains heartbeats of several groups.
    Heartbeats = 13,
    /// Asks the replica to quiesce, because the group is idle.
    Quiesce = 14,
    /// Asks a quiesced replica to resume. The answer is whether it takes the sender for its leader.
    Wake = 15,
    /// Asks whether the replica takes part in the group and can take entries. With the body [`TO_LEAD`], which
    /// older programs ignore, it must also be willing to lead.
    IsAvailable = 16,
    /// Asks for the sender's latest start that the receiver knows. May announce a new start, which the receiver then
    /// records.
    Start = 17,
    /// Asks how many entries the replica has applied. From cluster version 3 on.
    Applied = 18,
    /// Asks whether the replica's node holds the founding of groups. Older programs refuse this.
    HoldsFounding = 29,
    /// Asks whether the replica is certain that it never had an entry. Older programs refuse this.
    NeverHadLog = 30,
    /// Asks for the voters that the replica knows of. Older programs refuse this.
    Voters = 31,
    /// Asks for a part of a file that a snapshot names. From cluster version 3 on.
    StoreFile = 32,
    /// Proposes a list of commands, each as an entry of its own. The answer lists the replies to the first ones; the
    /// others were not appended. From cluster version 4 on.
    ProposeAll = 33,
    /// Asks for the end of the node's log, and for what the sender has acknowledged to it. Older programs refuse this.
    PeerLog = 34,
    /// Asks for the latest committed entry that the node knows at or before an index. Older programs refuse this.
    CommittedUpTo = 35,
    /// Asks for the voters that the replica knows of, with their entry, and both sets during a change. Older programs
    /// refuse this.
    VoterSets = 36,
    /// Asks how late the node's timers are at worst, in milliseconds. Older programs refuse this.
    TimerDelay = 40,
    /// An append whose predecessor is in flight, so that the follower waits for that. From cluster version 5 on.
    NextAppend = 41,
    /// Asks the receiver to admit the sender, whose data directory is a copy. Older programs refuse this.
    Admit = 50,
}

impl Kind {
    fn from_byte(byte: u8) -> Option<Self> {
        let all = [
            Self::Append,
            Self::Vote,
            Self::PreVote,
            Self::SnapshotChunk,
            Self::TransferLeader,
            Self::Propose,
            Self::Query,
            Self::Peek,
            Self::HasLog,
            Self::AcceptFounding,
            Self::Remove,
            Self::IsMember,
            Self::Heartbeats,
            Self::Quiesce,
            Self::Wake,
            Self::IsAvailable,
            Self::Start,
            Self::Applied,
            Self::HoldsFounding,
            Self::NeverHadLog,
            Self::Voters,
            Self::StoreFile,
            Self::ProposeAll,
            Self::PeerLog,
            Self::CommittedUpTo,
            Self::VoterSets,
            Self::TimerDelay,
            Self::NextAppend,
            Self::Admit,
        ];
        all.into_iter().find(|kind| *kind as u8 == byte)
    }
}

/// Puts the group and the kind before `body`.
pub(crate) fn envelope(group: GroupId, kind: Kind, body: &[u8]) -> Bytes {
    let mut bytes = BytesMut::with_capacity(ENVELOPE_BYTES + body.len());
    bytes.put_u64_le(group.0);
    bytes.put_u8(kind as u8);
    bytes.put_slice(body);
    bytes.freeze()
}

/// As [`envelope`], but encodes the body in place, which spares the entries of an append a copy.
pub(crate) fn encode_request(group: GroupId, kind: Kind, request: &impl Serialize) -> Bytes {
    encode_large_request(group, kind, request, 0)
}

/// As [`encode_request`], with room for `further_bytes` from the start. Growing would copy what is encoded so far.
pub(crate) fn encode_large_request(
    group: GroupId,
    kind: Kind,
    request: &impl Serialize,
    further_bytes: usize,
) -> Bytes {
    let mut bytes = Vec::from(envelope(group, kind, &[]));
    bytes.reserve(SMALL_REQUEST_BYTES + further_bytes);
    codec::encode_into(WIRE_VERSION, request, &mut bytes);
    bytes.into()
}

/// Decodes the output of [`envelope`]. Returns `None` if the request is too short or has an unknown kind.
pub(crate) fn open_envelope(mut bytes: Bytes) -> Option<(GroupId, Kind, Bytes)> {
    let (group, kind) = peek_envelope(&bytes)?;
    Some((group, kind, bytes.split_off(ENVELOPE_BYTES)))
}

/// Returns the group and the kind of a request, without opening its envelope.
pub(crate) fn peek_envelope(bytes: &[u8]) -> Option<(GroupId, Kind)> {
    let (group, rest) = bytes.split_first_chunk()?;
    Some((GroupId(u64::from_le_bytes(*group)), Kind::from_byte(*rest.first()?)?))
}

/// A part of a snapshot. The parts are stored in order, and the last one makes the receiver install the snapshot.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct SnapshotChunk {
    pub(crate) vote: Vote,
    pub(crate) meta: Meta,
    pub(crate) bytes_total: u64,
    pub(crate) offset: u64,
    pub(crate) data: Bytes,
}

impl SnapshotChunk {
    pub(crate) const fn is_last(&self) -> bool {
        self.offset + self.data.len() as u64 == self.bytes_total
    }
}

/// A replica's answer to a proposal or a query.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) enum GroupReply {
    /// The state machine's answer.
    Done(Bytes),
    /// This replica doesn't lead; the named node does, if known.
    NotLeader(Option<NodeId>),
    /// The request failed; the outcome of a proposal is unknown.
    Unavailable(String),
    /// The state machine has no answer yet.
    Nothing,
}
