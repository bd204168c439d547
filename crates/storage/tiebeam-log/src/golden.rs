//! Golden bytes of openraft's types in logs, in snapshots and on the wire.
//!
//! openraft doesn't promise that these bytes stay the same. An upgrade that changes any of them makes every log
//! unreadable, and nodes of two versions can't talk to each other. In that case, convert to types of our own instead of
//! updating the bytes here.

use std::collections::BTreeSet;
use std::fmt::{Debug, Write};

use bytes::Bytes;
use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::errors::{Fatal, RaftError};
use openraft::raft::{
    AppendEntriesRequest, SnapshotResponse, TransferLeaderError, TransferLeaderRequest, TransferLeaderResponse,
    VoteResponse,
};
use openraft::vote::RaftLeaderId;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_wire::{GroupId, NodeId, codec};

use crate::group::VoterSets;
use crate::message::{Kind, SnapshotChunk, WIRE_VERSION, encode_request};
use crate::peer_log::{Acknowledgement, PeerLog};
use crate::raft_wire::{AppendAnswer, Candidacy};
use crate::snapshot::Meta;
use crate::store::{entry_from_disk, from_disk, to_disk, vote_from_disk, vote_to_disk};
use crate::type_config::{Command, Entry, LogId, RaftTypes, StoredMembership, Vote};

type Answer<T> = Result<T, RaftError<RaftTypes>>;

/// Collects all differences, so that one run shows all of them.
#[derive(Default)]
struct Differences(String);

impl Differences {
    fn on_disk<T: Serialize + DeserializeOwned + Debug>(&mut self, name: &str, value: &T, golden: &str) {
        self.check(name, value, &to_disk(value), golden, |bytes| from_disk::<T>(bytes));
    }

    fn on_wire<T: Serialize + DeserializeOwned + Debug>(&mut self, name: &str, value: &T, golden: &str) {
        let decode = |bytes: &[u8]| codec::decode::<T>(WIRE_VERSION, bytes);
        self.check(name, value, &codec::encode(WIRE_VERSION, value), golden, decode);
    }

    fn check<T: Debug, E: ToString>(
        &mut self,
        name: &str,
        value: &T,
        encoded: &[u8],
        golden: &str,
        decode: impl Fn(&[u8]) -> Result<T, E>,
    ) {
        let hex = hex::encode(encoded);
        if hex != golden {
            writeln!(self.0, "{name}: encoded as {hex}").expect("writing to a string can't fail");
        }
        let decoded = decode(&hex::decode(golden).expect("hex digits"));
        let decoded = decoded.map(|decoded| format!("{decoded:?}")).map_err(|error| error.to_string());
        if decoded != Ok(format!("{value:?}")) {
            writeln!(self.0, "{name}: decoded as {decoded:?}").expect("writing to a string can't fail");
        }
    }
}

impl Drop for Differences {
    fn drop(&mut self) {
        assert!(self.0.is_empty(), "\n{}", self.0);
    }
}

fn log_id(term: u64, node: u64, index: u64) -> LogId {
    LogId::new(Vote::new_committed(term, node).leader_id().to_committed(), index)
}

/// Returns a joint membership in which node 4 replaces node 3 among the voters 1 to 3. Node 5 is a learner.
fn membership() -> openraft::Membership<u64, crate::type_config::Member> {
    openraft::Membership::new_with_defaults(vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2, 4])], [5])
}

fn entries() -> [Entry; 3] {
    [
        Entry::new(log_id(1, 2, 0), EntryPayload::Blank),
        Entry::new(log_id(7, 300, 70_000), EntryPayload::Normal(Command(Bytes::from_static(b"tie")))),
        Entry::new(log_id(7, 300, 70_001), EntryPayload::Membership(membership())),
    ]
}

fn meta() -> Meta {
    let membership = StoredMembership::new(Some(log_id(7, 300, 70_001)), membership());
    Meta { last_log_id: Some(log_id(8, 1, 70_002)), membership }
}

#[test]
fn vote_with_and_without_a_join_point_matches_golden_bytes() {
    let vote = Vote::new_committed(7, 300);
    for (join_point, golden) in [(None, "0107fb2c0101"), (Some(log_id(6, 2, 9)), "0207fb2c0101060209")] {
        let bytes = vote_to_disk(&vote, join_point);
        assert_eq!(hex::encode(&bytes), golden);
        assert_eq!(vote_from_disk(&bytes).expect("it was just encoded"), (vote, join_point));
    }
}

/// Fails if a log, or the meta of a snapshot, that this version wrote can't be read by the next.
#[test]
fn disk_formats_match_golden_bytes() {
    let mut differences = Differences::default();
    let [blank, normal, membership] = entries();
    differences.on_disk("blank entry", &blank, "0101020000");
    differences.on_disk("normal entry", &normal, "0107fb2c01fc701101000103746965");
    differences.on_disk("membership entry", &membership, "0107fb2c01fc7111010002020301020303010204050102030405");
    differences.on_disk("vote", &Vote::new(7, 300), "0107fb2c0100");
    differences.on_disk("committed vote", &Vote::new_committed(7, 300), "0107fb2c0101");
    differences.on_disk("log id", &log_id(7, 300, 70_000), "0107fb2c01fc70110100");
    differences.on_disk(
        "snapshot meta",
        &meta(),
        "01010801fc721101000107fb2c01fc71110100020301020303010204050102030405",
    );
    differences.on_disk("empty snapshot meta", &Meta::default(), "0100000000");
}

#[test]
fn entries_are_read_as_written_and_share_their_commands() {
    for entry in entries() {
        let bytes = to_disk(&entry);
        let read = entry_from_disk(&bytes).expect("it was just encoded");
        assert_eq!(read, entry);
        if let EntryPayload::Normal(Command(command)) = read.payload {
            assert_eq!(command.as_ptr_range().end, bytes.as_ptr_range().end, "the command was copied");
        }
        assert!(entry_from_disk(&bytes.slice(..bytes.len() - 1)).is_err());
        assert!(entry_from_disk(&[&bytes[..], &[0]].concat().into()).is_err());
    }
}

#[test]
fn request_in_its_envelope_matches_golden_bytes() {
    assert_eq!(hex::encode(encode_request(GroupId(258), Kind::Vote, &"tie")), "0201000000000000020103746965");
    assert_eq!(hex::encode(encode_request(GroupId(258), Kind::NextAppend, &"tie")), "0201000000000000290103746965");
}

/// Fails if nodes of adjacent versions can't communicate during an upgrade of the cluster.
#[test]
fn requests_match_golden_bytes() {
    let mut differences = Differences::default();
    let vote = Vote::new_committed(8, 1);

    let append = AppendEntriesRequest::<RaftTypes> {
        vote,
        prev_log_id: Some(log_id(7, 300, 69_999)),
        entries: entries().into(),
        leader_commit: Some(log_id(7, 300, 70_000)),
    };
    differences.on_wire("append", &append, "010801010107fb2c01fc6f110100030102000007fb2c01fc70110100010374696507fb2c01fc71110100020203010203030102040501020304050107fb2c01fc70110100");
    let heartbeat =
        AppendEntriesRequest::<RaftTypes> { vote, prev_log_id: None, entries: Vec::new(), leader_commit: None };
    differences.on_wire("heartbeat", &heartbeat, "01080101000000");

    let request = Candidacy { vote: Vote::new(9, 2), last_log_id: Some(log_id(8, 1, 70_002)), is_transfer: true };
    differences.on_wire("vote", &request, "01090200010801fc7211010001");

    let chunk = SnapshotChunk { vote, meta: meta(), bytes_total: 5, offset: 2, data: Bytes::from_static(b"tie") };
    differences.on_wire(
        "snapshot chunk",
        &chunk,
        "01080101010801fc721101000107fb2c01fc71110100020301020303010204050102030405050203746965",
    );

    let transfer = TransferLeaderRequest::<RaftTypes>::new(vote, 2, Some(log_id(8, 1, 70_002)));
    differences.on_wire("transfer of leadership", &transfer, "0108010102010801fc72110100");

    let commands = vec![Bytes::from_static(b"tie"), Bytes::new()];
    differences.on_wire("list of commands, or of their replies", &commands, "01020374696500");
}

/// As above, for the answers.
#[test]
fn responses_match_golden_bytes() {
    let mut differences = Differences::default();
    let vote = Vote::new_committed(8, 1);
    let last = Some(log_id(8, 1, 70_002));

    let append = |answer| -> Answer<AppendAnswer> { Ok(answer) };
    differences.on_wire("append: success", &append(AppendAnswer::Success), "010000");
    differences.on_wire("append: partial", &append(AppendAnswer::PartialSuccess(last)), "010001010801fc72110100");
    differences.on_wire("append: conflict", &append(AppendAnswer::Conflict), "010002");
    differences.on_wire("append: higher vote", &append(AppendAnswer::HigherVote(vote)), "010003080101");

    let granted: Answer<VoteResponse<RaftTypes>> = Ok(VoteResponse::new(vote, last, true));
    differences.on_wire("vote", &granted, "010008010101010801fc72110100");
    let accepted: Answer<SnapshotResponse<RaftTypes>> = Ok(SnapshotResponse::new(vote));
    differences.on_wire("snapshot chunk", &accepted, "0100080101");

    let transferred: Answer<TransferLeaderResponse<RaftTypes>> = Ok(Ok(()));
    differences.on_wire("transfer of leadership", &transferred, "010000");
    let changed = TransferLeaderError::VoteChanged { expected: vote, actual: Vote::new(9, 2) };
    let refused: Answer<TransferLeaderResponse<RaftTypes>> = Ok(Err(changed));
    differences.on_wire("transfer of leadership: vote changed", &refused, "01000100080101090200");
    let behind = TransferLeaderError::LogNotFlushed { expected: last, actual: None };
    let refused: Answer<TransferLeaderResponse<RaftTypes>> = Ok(Err(behind));
    differences.on_wire("transfer of leadership: log not flushed", &refused, "01000101010801fc7211010000");

    let acknowledged = Some(Acknowledgement { leader: vote, entry: log_id(8, 1, 5) });
    let log = PeerLog { last: Some(log_id(8, 1, 7)), committed: Some(log_id(8, 1, 6)), acknowledged };
    differences.on_wire("log of a peer", &log, "01010801070108010601080101080105");

    let sets = vec![BTreeSet::from([NodeId(1)]), BTreeSet::from([1, 2, 3].map(NodeId))];
    let voters = VoterSets { entry: Some(log_id(8, 1, 7)), sets };
    differences.on_wire("sets of voters", &voters, "010108010702010103010203");

    let fatal: Answer<SnapshotResponse<RaftTypes>> = Err(RaftError::Fatal(Fatal::Stopped));
    differences.on_wire("fatal", &fatal, "01010102");
}
