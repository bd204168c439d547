//! Sends large requests to a follower, and waits for as long as it is there to take them.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::errors::{NetworkError, RPCError, RaftError, Unreachable};
use serde::de::DeserializeOwned;
use tiebeam_wire::{GroupId, NodeId, codec};

use crate::message::{Kind, WIRE_VERSION, envelope};
use crate::progress::{CHECK_TIMEOUT, REQUEST_TIME_MAX, while_progressing};
use crate::transport::{Channel, Transport, TransportError};
use crate::type_config::RaftTypes;

pub(super) type RpcError = RPCError<RaftTypes>;

/// The way to one replica of one group.
#[derive(Clone)]
pub(super) struct Follower {
    pub(super) group: GroupId,
    pub(super) node: NodeId,
    pub(super) transport: Arc<dyn Transport>,
}

impl Follower {
    /// Sends a request whose time the caller limits with [`Follower::while_available`].
    pub(super) fn request(&self, body: Bytes) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        self.transport.request(self.node, Channel::Raft, body, REQUEST_TIME_MAX)
    }

    /// Awaits `work` for the `usual` time, and after that for as long as the follower says that it can take entries.
    pub(super) async fn while_available<T>(
        &self,
        work: impl Future<Output = T>,
        usual: Duration,
    ) -> Result<T, RpcError> {
        let outcome = while_progressing(work, usual, || self.is_available()).await;
        outcome.ok_or_else(|| rpc_error(TransportError::Timeout(self.node)))
    }

    async fn is_available(&self) -> bool {
        let question = envelope(self.group, Kind::IsAvailable, &[]);
        let answer = self.transport.request(self.node, Channel::Raft, question, CHECK_TIMEOUT).await;
        let is_available = answer.is_ok_and(|answer| matches!(codec::decode(WIRE_VERSION, &answer), Ok(true)));

        tracing::debug!(group = %self.group, follower = %self.node, is_available, "request to a follower is slow");
        is_available
    }
}

/// Decodes the answer of openraft's handler at another replica.
pub(super) fn decode_answer<A: DeserializeOwned>(answer: Result<Bytes, TransportError>) -> Result<A, RpcError> {
    let bytes = answer.map_err(rpc_error)?;
    let answer: Result<A, RaftError<RaftTypes>> =
        codec::decode(WIRE_VERSION, &bytes).map_err(|error| RPCError::Network(NetworkError::new(&error)))?;

    // The peer's core is stopped or restarts: the caller treats it as unreachable.
    answer.map_err(|error| RPCError::Unreachable(Unreachable::new(&error)))
}

fn rpc_error(error: TransportError) -> RpcError {
    match error {
        TransportError::Timeout(_) => RPCError::Network(NetworkError::new(&error)),
        TransportError::Unreachable(_) | TransportError::Refused { .. } => {
            RPCError::Unreachable(Unreachable::new(&error))
        }
    }
}
