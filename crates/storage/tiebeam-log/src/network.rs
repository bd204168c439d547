//! Raft's own requests between the replicas of a group.
//!
//! An answer is the encoded `Result` of openraft's handler. If the request failed before that, the transport returns an
//! error message instead.

mod follower;
mod pipeline;
mod snapshot_sender;
mod window;

use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{BoxStream, Stream};
use futures::{FutureExt as _, StreamExt as _};
use openraft::OptionalSend;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse, VoteRequest,
    VoteResponse,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_wire::{GroupId, NodeId};
use tokio::sync::Semaphore;

use self::follower::{Follower, RpcError, decode_answer};
pub(crate) use self::window::EarlyAppends;
use self::window::Window;
use crate::commit_delay::delay_commit_only_appends;
use crate::followers::Followers;
use crate::heartbeats::PendingReads;
use crate::message::{Kind, encode_request};
use crate::peer_log::Acknowledgement;
use crate::raft_wire::{AppendAnswer, Candidacy};
use crate::snapshot::{Snapshot, SnapshotData};
use crate::state_machine::IsPeeked;
use crate::transport::{Channel, Transport};
use crate::type_config::{Member, RaftTypes, Vote};

/// Makes clients for the replicas of one group.
#[derive(Clone)]
pub(crate) struct NetworkFactory {
    pub(crate) group: GroupId,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) reads: Arc<PendingReads>,
    pub(crate) followers: Arc<Followers>,
    pub(crate) early_appends: Arc<EarlyAppends>,
    /// How long a heartbeat waits for those of other groups.
    pub(crate) batch_wait: Duration,
    pub(crate) is_peeked: IsPeeked,
}

impl RaftNetworkFactory<RaftTypes> for NetworkFactory {
    type Network = ReplicaClient;

    async fn new_client(&mut self, target: u64, _: &Member) -> ReplicaClient {
        let node = NodeId(target);
        ReplicaClient {
            follower: Follower { group: self.group, node, transport: Arc::clone(&self.transport) },
            reads: Arc::clone(&self.reads),
            followers: Arc::clone(&self.followers),
            early_appends: self.early_appends.to(node),
            window: Window::default(),
            batch_wait: self.batch_wait,
            is_peeked: self.is_peeked,
            is_failing: false,
        }
    }
}

/// Talks to one replica of one group.
pub(crate) struct ReplicaClient {
    follower: Follower,
    reads: Arc<PendingReads>,
    followers: Arc<Followers>,
    early_appends: Arc<Semaphore>,
    window: Window,
    batch_wait: Duration,
    is_peeked: IsPeeked,
    /// Whether the last append got no answer. Only a change is logged, because heartbeats repeat.
    is_failing: bool,
}

impl ReplicaClient {
    /// Sends a small request, within openraft's time limit.
    async fn ask<Q: Serialize, A: DeserializeOwned>(
        &self,
        kind: Kind,
        request: &Q,
        option: &RPCOption,
    ) -> Result<A, RpcError> {
        let Follower { group, node, transport } = &self.follower;
        let body = encode_request(*group, kind, request);

        // On an idle node, `meta` would wait for other heartbeats in vain, and wake the node a second time.
        let is_batched = kind == Kind::Append && *group != GroupId::META;
        let answer = match self.reads.batcher().filter(|_| is_batched) {
            Some(heartbeats) => heartbeats.send(*node, body, self.batch_wait, option.hard_ttl()).await,
            None => transport.request(*node, Channel::Raft, body, option.hard_ttl()).await,
        };
        decode_answer(answer)
    }

    /// Asks for a vote or a pre-vote, as `kind` says.
    async fn ask_for_vote(
        &self,
        kind: Kind,
        candidacy: Candidacy,
        option: &RPCOption,
    ) -> Result<VoteResponse<RaftTypes>, RpcError> {
        let Follower { group, node: voter, .. } = self.follower;
        let answer: Result<VoteResponse<RaftTypes>, RpcError> = self.ask(kind, &candidacy, option).await;
        match &answer {
            Ok(response) => candidacy.log_answer(group, kind, voter, response),
            Err(error) => tracing::debug!(%group, ?kind, %voter, %error, "voter gave no answer"),
        }
        answer
    }

    /// Logs when the follower stops answering appends, and returns `error`.
    fn on_append_error(&mut self, error: RpcError) -> RpcError {
        let Follower { group, node: follower, .. } = self.follower;
        if !std::mem::replace(&mut self.is_failing, true) {
            tracing::debug!(%group, %follower, %error, "follower takes no appends");
        }
        error
    }

    /// Records the follower's answer to `append`, and returns the result for the core.
    fn on_append_answer(
        &mut self,
        append: &AppendEntriesRequest<RaftTypes>,
        answer: AppendAnswer,
    ) -> Result<AppendResult<RaftTypes>, RpcError> {
        let Follower { group, node: follower, .. } = self.follower;
        let was_failing = std::mem::replace(&mut self.is_failing, false);
        match &answer {
            AppendAnswer::Conflict => {
                tracing::debug!(%group, %follower, "follower lacks the previous entry, so earlier ones are sent");
            }
            AppendAnswer::HigherVote(vote) => {
                tracing::debug!(%group, %follower, %vote, "follower knows a later term, so this leader steps down");
            }
            _ if was_failing => tracing::debug!(%group, %follower, "follower takes appends again"),
            _ => {}
        }

        let Some(result) = answer.into_result(append) else {
            let error = io::Error::other("follower reports a conflict before the first entry");
            return Err(RPCError::Network(NetworkError::new(&error)));
        };

        if let Ok(Some(entry)) = result {
            self.followers.on_acknowledgement(follower, Acknowledgement { leader: append.vote, entry });
        }
        Ok(result)
    }
}

impl RaftNetworkV2<RaftTypes> for ReplicaClient {
    type SnapshotData = SnapshotData;

    /// Sends a heartbeat. All other appends go through the pipeline.
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<RaftTypes>,
        option: RPCOption,
    ) -> Result<AppendResult<RaftTypes>, RpcError> {
        match self.ask(Kind::Append, &rpc, &option).await {
            Ok(answer) => self.on_append_answer(&rpc, answer),
            Err(error) => Err(self.on_append_error(error)),
        }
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
        if input.size_hint() == (1, Some(1)) {
            return stream_append_sequential(self, input, option);
        }

        let appends = delay_commit_only_appends(input, self.is_peeked);
        std::future::ready(Ok(pipeline::send_appends(self, appends).boxed())).boxed()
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
        let send = snapshot_sender::send_snapshot(&self.follower, vote, snapshot, option.hard_ttl());
        futures::pin_mut!(send, cancel);
        match futures::future::select(send, cancel).await {
            futures::future::Either::Left((result, _)) => result.inspect_err(|error| {
                let Follower { group, node: follower, .. } = self.follower;
                tracing::debug!(%group, %follower, %error, "snapshot wasn't delivered");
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
