//! Raft's own requests between the replicas of a group.
//!
//! An answer is the encoded `Result` of openraft's handler. If the request failed before that, the transport returns an
//! error message instead. A snapshot is sent in chunks, because the size of a frame is limited and that of a state is
//! not.

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, Stream};
use openraft::OptionalSend;
use openraft::errors::{NetworkError, RPCError, RaftError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_wire::{GroupId, NodeId, codec};
use tiebeam_world::{blocking_io, error_chain};

use crate::commit_delay::delay_commit_only_appends;
use crate::followers::Followers;
use crate::heartbeats::PendingReads;
use crate::message::{Kind, SnapshotChunk, WIRE_VERSION, encode_request};
use crate::peer_log::Acknowledgement;
use crate::raft_wire::{AppendAnswer, Candidacy};
use crate::snapshot::{Meta, Snapshot, SnapshotData};
use crate::state_machine::IsPeeked;
use crate::store::from_disk;
use crate::transport::{Channel, Transport, TransportError};
use crate::type_config::{Member, RaftTypes, Vote};

const SNAPSHOT_CHUNK_BYTES: usize = 4 * 1024 * 1024;

/// The time that a follower may take for an append, in addition to the transfer.
const APPEND_TIMEOUT: Duration = Duration::from_secs(2);

/// The lowest bandwidth with which a follower can keep up.
const LINK_BYTES_PER_SECOND: u64 = 128 * 1024;

/// The lowest speed at which a follower restores a snapshot. The leader derives its timeout from it.
const INSTALL_BYTES_PER_SECOND: u64 = 4 * 1024 * 1024;

/// Makes clients for the replicas of one group.
#[derive(Clone)]
pub(crate) struct NetworkFactory {
    pub(crate) group: GroupId,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) reads: Arc<PendingReads>,
    pub(crate) followers: Arc<Followers>,
    /// How long a heartbeat waits for those of other groups.
    pub(crate) batch_wait: Duration,
    pub(crate) is_peeked: IsPeeked,
}

impl RaftNetworkFactory<RaftTypes> for NetworkFactory {
    type Network = ReplicaClient;

    async fn new_client(&mut self, target: u64, _: &Member) -> ReplicaClient {
        ReplicaClient {
            group: self.group,
            target: NodeId(target),
            transport: Arc::clone(&self.transport),
            reads: Arc::clone(&self.reads),
            followers: Arc::clone(&self.followers),
            batch_wait: self.batch_wait,
            is_peeked: self.is_peeked,
            is_heartbeat: false,
            is_failing: false,
        }
    }
}

/// Talks to one replica of one group.
pub(crate) struct ReplicaClient {
    group: GroupId,
    target: NodeId,
    transport: Arc<dyn Transport>,
    reads: Arc<PendingReads>,
    followers: Arc<Followers>,
    batch_wait: Duration,
    is_peeked: IsPeeked,
    /// Whether the append in flight is a heartbeat.
    is_heartbeat: bool,
    /// Whether the last append got no answer. Only a change is logged, because heartbeats repeat.
    is_failing: bool,
}

type RemoteError = RaftError<RaftTypes>;
type RpcError = RPCError<RaftTypes>;

impl ReplicaClient {
    async fn ask<Q: Serialize, A: DeserializeOwned>(
        &self,
        kind: Kind,
        request: &Q,
        option: &RPCOption,
    ) -> Result<A, RPCError<RaftTypes>> {
        let body = encode_request(self.group, kind, request);
        // On an idle node, `meta` would wait for other heartbeats in vain, and wake the node a second time.
        let is_batched = self.is_heartbeat && self.group != GroupId::META;
        let answer = match self.reads.batcher().filter(|_| is_batched) {
            Some(heartbeats) => heartbeats.send(self.target, body, self.batch_wait, option.hard_ttl()).await,
            None => {
                let timeout = match kind {
                    Kind::Append if !self.is_heartbeat => append_timeout(body.len()),
                    _ => option.hard_ttl(),
                };
                self.transport.request(self.target, Channel::Raft, body, timeout).await
            }
        };

        let bytes = answer.map_err(rpc_error)?;
        // The peer's core is stopped or restarts: the caller treats it as unreachable.
        let answer: Result<A, RemoteError> =
            codec::decode(WIRE_VERSION, &bytes).map_err(|e| RPCError::Network(NetworkError::new(&e)))?;
        answer.map_err(|e| RPCError::Unreachable(Unreachable::new(&e)))
    }

    /// Asks for a vote or a pre-vote, as `kind` says.
    async fn ask_for_vote(
        &self,
        kind: Kind,
        candidacy: Candidacy,
        option: &RPCOption,
    ) -> Result<VoteResponse<RaftTypes>, RpcError> {
        let answer: Result<VoteResponse<RaftTypes>, RpcError> = self.ask(kind, &candidacy, option).await;
        match &answer {
            Ok(response) => candidacy.log_answer(self.group, kind, self.target, response),
            Err(error) => {
                tracing::debug!(group = %self.group, ?kind, voter = %self.target, %error, "voter gave no answer")
            }
        }
        answer
    }

    /// Logs when the follower stops or begins to answer appends, and why it refuses one.
    fn log_append(&mut self, answer: &Result<AppendAnswer, RpcError>) {
        let group = self.group;
        let follower = self.target;
        let was_failing = std::mem::replace(&mut self.is_failing, answer.is_err());

        match answer {
            Err(error) if !was_failing => tracing::debug!(%group, %follower, %error, "follower takes no appends"),
            Ok(AppendAnswer::Conflict) => {
                tracing::debug!(%group, %follower, "follower lacks the previous entry, so earlier ones are sent");
            }
            Ok(AppendAnswer::HigherVote(vote)) => {
                tracing::debug!(%group, %follower, %vote, "follower knows a later term, so this leader steps down");
            }
            Ok(_) if was_failing => tracing::debug!(%group, %follower, "follower takes appends again"),
            Ok(_) | Err(_) => {}
        }
    }

    /// Sends the newest snapshot on the disk part by part, so that its size takes no memory.
    async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
        option: &RPCOption,
    ) -> Result<SnapshotResponse<RaftTypes>, StreamingError<RaftTypes>> {
        let SnapshotData::Stored(stored) = snapshot.snapshot else {
            return Err(unreadable_snapshot_error(&io::Error::other("snapshot to send is not saved")));
        };
        let reader = blocking_io(move || {
            stored.read().map_err(io::Error::other)?.ok_or_else(|| io::Error::other("there is no snapshot to send"))
        });
        let mut reader = reader.await.map_err(|error| unreadable_snapshot_error(&error))?;

        // The snapshot on the disk may be newer than the one that openraft knows.
        let meta: Meta = from_disk(reader.meta()).map_err(|error| unreadable_snapshot_error(&error))?;
        let bytes_total = reader.len();
        tracing::debug!(
            group = %self.group,
            follower = %self.target,
            entries = meta.applied(),
            bytes = bytes_total,
            "sending a snapshot, because the follower needs entries that are purged"
        );

        let mut offset = 0;

        loop {
            let read = blocking_io(move || {
                let mut part = vec![0; SNAPSHOT_CHUNK_BYTES];
                let bytes = reader.read(&mut part).map_err(io::Error::other)?;
                part.truncate(bytes);
                // Verify the snapshot before the last chunk is sent, because that chunk makes the receiver install it.
                if offset + bytes as u64 == bytes_total {
                    reader.finish().map_err(io::Error::other)?;
                }
                Ok((reader, Bytes::from(part)))
            });
            let (returned, data) = read.await.map_err(|error| unreadable_snapshot_error(&error))?;
            reader = returned;

            let end = offset + data.len() as u64;
            let is_last = end == bytes_total;
            let chunk = SnapshotChunk { vote, meta: meta.clone(), bytes_total, offset, data };
            let mut option = option.clone();
            if is_last {
                // The follower answers the last chunk after it has restored the whole state.
                let install = Duration::from_secs(bytes_total / INSTALL_BYTES_PER_SECOND);
                option = RPCOption::new(option.hard_ttl() + install);
            }

            let response: SnapshotResponse<RaftTypes> = self.ask(Kind::SnapshotChunk, &chunk, &option).await?;
            // A greater vote means that this node no longer leads, so the remaining parts are useless.
            if is_last || response.vote > vote {
                return Ok(response);
            }
            offset = end;
        }
    }
}

/// Returns how long an append of `bytes` may take. openraft's own timeout is the heartbeat interval, after which it
/// sends the same entries again; over a slow link they would never arrive. A long timeout doesn't delay elections,
/// because heartbeats are separate requests and a lost connection ends the append at once.
fn append_timeout(bytes: usize) -> Duration {
    APPEND_TIMEOUT + Duration::from_secs(bytes as u64 / LINK_BYTES_PER_SECOND)
}

/// Makes openraft try an unreadable snapshot again after a pause, as if the follower were unreachable.
fn unreadable_snapshot_error(error: &io::Error) -> StreamingError<RaftTypes> {
    tracing::error!(error = %error_chain(error), "snapshot for a follower can't be read");
    StreamingError::Unreachable(Unreachable::new(error))
}

fn rpc_error(error: TransportError) -> RPCError<RaftTypes> {
    match error {
        TransportError::Timeout(_) => RPCError::Network(NetworkError::new(&error)),
        TransportError::Unreachable(_) | TransportError::Refused { .. } => {
            RPCError::Unreachable(Unreachable::new(&error))
        }
    }
}

impl RaftNetworkV2<RaftTypes> for ReplicaClient {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<AppendResult<RaftTypes>, RpcError> {
        let answer: Result<AppendAnswer, RpcError> = self.ask(Kind::Append, &rpc, &option).await;
        self.log_append(&answer);

        let Some(result) = answer?.into_result(&rpc) else {
            let error = io::Error::other("follower reports a conflict before the first entry");
            return Err(RPCError::Network(NetworkError::new(&error)));
        };

        if let Ok(Some(entry)) = result {
            self.followers.on_acknowledgement(self.target, Acknowledgement { leader: rpc.vote, entry });
        }
        Ok(result)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<RaftTypes>, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<RaftTypes>> + OptionalSend + Unpin + 'static,
    {
        // openraft sends each heartbeat as a stream with exactly one append, and all other appends in streams without
        // an end.
        self.is_heartbeat = input.size_hint() == (1, Some(1));
        let appends = Box::pin(delay_commit_only_appends(input, self.is_peeked));
        stream_append_sequential(self, appends, option)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<VoteResponse<RaftTypes>, RPCError<RaftTypes>> {
        self.ask_for_vote(Kind::Vote, Candidacy::from(rpc), &option).await
    }

    // openraft's default implementation grants every pre-vote without a request.
    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<VoteResponse<RaftTypes>, RPCError<RaftTypes>> {
        self.ask_for_vote(Kind::PreVote, Candidacy::from(rpc), &option).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<RaftTypes>, StreamingError<RaftTypes>> {
        let send = self.send_snapshot(vote, snapshot, &option);
        futures::pin_mut!(send, cancel);
        match futures::future::select(send, cancel).await {
            futures::future::Either::Left((result, _)) => result.inspect_err(|error| {
                tracing::debug!(group = %self.group, follower = %self.target, %error, "snapshot wasn't delivered");
            }),
            futures::future::Either::Right((closed, _)) => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<RaftTypes>, RPCError<RaftTypes>> {
        self.ask(Kind::TransferLeader, &req, &option).await
    }
}

#[cfg(test)]
mod tests {
    use openraft::EntryPayload;
    use openraft::entry::RaftEntry;
    use openraft::vote::RaftLeaderId;

    use super::*;
    use crate::heartbeats::HeartbeatBatcher;
    use crate::transport::{Handler, LossHandler};
    use crate::type_config::{Command, Entry};

    fn append(entries: usize) -> AppendEntriesRequest<RaftTypes> {
        let vote = Vote::new_committed(1, 1);
        let log_id = openraft::LogId::new(vote.leader_id().to_committed(), 1);
        let entry = || Entry::new(log_id, EntryPayload::Normal(Command(Bytes::new())));
        AppendEntriesRequest {
            vote,
            prev_log_id: None,
            entries: (0..entries).map(|_| entry()).collect(),
            leader_commit: None,
        }
    }

    /// A follower behind a link that carries a megabyte a second.
    struct SlowLink;

    impl Transport for SlowLink {
        fn request(
            &self,
            to: NodeId,
            _: Channel,
            body: Bytes,
            timeout: Duration,
        ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
            Box::pin(async move {
                let carry = tiebeam_world::sleep(Duration::from_micros(body.len() as u64));
                tiebeam_world::timeout(timeout, carry).await.map_err(|_| TransportError::Timeout(to))?;
                let answer: Result<_, RemoteError> = Ok(AppendAnswer::Success);
                Ok(codec::encode(WIRE_VERSION, &answer).into())
            })
        }

        fn serve(&self, _: Channel, _: Handler) {}

        fn on_loss(&self, _: LossHandler) {}
    }

    /// Fails if an append has the same timeout as a heartbeat: it would never arrive completely, and the leader would
    /// repeat it for ever.
    #[tokio::test(start_paused = true)]
    async fn large_append_gets_through_a_slow_link() {
        let transport = Arc::new(SlowLink) as Arc<dyn Transport>;
        let reads = Arc::new(PendingReads::new(HeartbeatBatcher::new(Arc::clone(&transport))));
        let mut network = NetworkFactory {
            group: GroupId(7),
            transport,
            reads,
            followers: Arc::default(),
            batch_wait: Duration::ZERO,
            is_peeked: |_| true,
        };
        let mut replica = network.new_client(2, &Member).await;
        let mut large = append(1);
        large.entries[0].payload = EntryPayload::Normal(Command(vec![0; 8 * 1024 * 1024].into()));
        let heartbeat_timeout = RPCOption::new(Duration::from_millis(100));
        replica.append_entries(large, heartbeat_timeout).await.expect("a slow link is not a failure").unwrap();
    }
}
