//! Sends appends to a follower while earlier ones are in flight, and returns the answers in their order.
//!
//! Requests overtake each other, so an early append is a [`Kind::NextAppend`], which the follower holds until it has
//! the predecessor (`group/append_order.rs`). That only saves time. Raft's own check makes a follower refuse an append
//! that doesn't continue its log, and the leader then sends it again.

#[cfg(test)]
mod tests;

use std::pin::Pin;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{FuturesOrdered, Peekable};
use futures::{FutureExt as _, Stream, StreamExt as _};
use openraft::raft::{AppendEntriesRequest, AppendResult};
use tiebeam_wire::{ClusterVersion, Instant};
use tokio::sync::OwnedSemaphorePermit;

use super::ReplicaClient;
use super::follower::{RpcError, decode_answer};
use super::window;
use crate::commit_delay::command_bytes;
use crate::followers::Sending;
use crate::message::{Kind, encode_large_request};
use crate::raft_wire::AppendAnswer;
use crate::transport::TransportError;
use crate::type_config::RaftTypes;

/// The usual time that a follower may take for an append, in addition to the transfer.
const APPEND_TIMEOUT: Duration = Duration::from_secs(2);

/// The bandwidth for which the usual time of a transfer is computed.
const LINK_BYTES_PER_SECOND: usize = 128 * 1024;

/// Room for all of an entry but its command.
const ENTRY_HEAD_BYTES: usize = 40;

type Append = AppendEntriesRequest<RaftTypes>;
type Outcome = Result<AppendResult<RaftTypes>, RpcError>;

/// Sends the appends of `input`. The stream ends after the first that the follower hasn't stored, which cancels the
/// later ones; openraft then begins anew at the last stored entry.
pub(super) fn send_appends<S: Stream<Item = Append>>(
    client: &mut ReplicaClient,
    input: S,
) -> impl Stream<Item = Outcome> {
    let pipeline = Pipeline {
        client,
        input: Box::pin(input).peekable(),
        in_flight: FuturesOrdered::new(),
        bytes: 0,
        entries: 0,
        has_failed: false,
    };

    futures::stream::unfold(Box::new(pipeline), |mut pipeline| async move {
        let outcome = pipeline.next_outcome().await?;
        Some((outcome, pipeline))
    })
}

struct Pipeline<'a, S: Stream> {
    client: &'a mut ReplicaClient,
    input: Peekable<Pin<Box<S>>>,
    in_flight: FuturesOrdered<BoxFuture<'static, Answered>>,
    /// The sums of the appends in flight.
    bytes: usize,
    entries: usize,
    has_failed: bool,
}

/// An append, and what the transport has returned for it.
struct Answered {
    append: Append,
    kind: Kind,
    bytes: usize,
    sent: Instant,
    answer: Result<Bytes, TransportError>,
    _sending: Option<Sending>,
}

impl<S: Stream<Item = Append>> Pipeline<'_, S> {
    /// Returns the outcome of the oldest append, or `None` if there will be no more.
    async fn next_outcome(&mut self) -> Option<Outcome> {
        if self.has_failed {
            return None;
        }
        if self.in_flight.is_empty() {
            let append = self.input.next().await?;
            let request = self.request(Kind::Append, append, None);
            self.in_flight.push_back(request);
        }

        let settled = self.settle_oldest().await;
        self.has_failed = !matches!(settled, Ok((_, AppendAnswer::Success)));

        Some(match settled {
            Ok((append, answer)) => self.client.on_append_answer(&append, answer),
            Err(error) => Err(self.client.on_append_error(error)),
        })
    }

    /// Waits for the follower's answer to the oldest append, and repeats that append if it has come too early.
    async fn settle_oldest(&mut self) -> Result<(Append, AppendAnswer), RpcError> {
        loop {
            // openraft's own timeout is the heartbeat interval, too short for a slow link. A long one doesn't delay
            // elections, because heartbeats are separate requests and a lost connection ends the append at once.
            let usual = APPEND_TIMEOUT + Duration::from_secs((self.bytes / LINK_BYTES_PER_SECOND) as u64);
            let follower = self.client.follower.clone();
            let oldest = follower.while_available(self.send_until_answered(), usual).await?;

            let Answered { append, kind, bytes, sent, answer, .. } = oldest;
            self.bytes -= bytes;
            self.entries -= append.entries.len();
            let answer = decode_answer(answer)?;

            let now = tiebeam_world::now();
            match answer {
                // All earlier appends are stored, so this one has overtaken one of them.
                AppendAnswer::Conflict if kind == Kind::NextAppend => {
                    tracing::debug!(
                        group = %follower.group,
                        follower = %follower.node,
                        "append has arrived long before its predecessor, sending it again"
                    );
                    self.client.window.pause(now);
                    let request = self.request(Kind::Append, append, None);
                    self.in_flight.push_front(request);
                }
                AppendAnswer::Success if !append.entries.is_empty() => {
                    self.client.window.on_stored(now.since(sent), now);
                    return Ok((append, answer));
                }
                _ => return Ok((append, answer)),
            }
        }
    }

    /// Sends further appends as the window allows, until the oldest one is answered. Requires that one is in flight.
    async fn send_until_answered(&mut self) -> Answered {
        let mut has_permits = true;
        loop {
            let may_send = has_permits && self.may_send_early();
            let bytes = tokio::select! {
                biased;
                Some(oldest) = self.in_flight.next() => return oldest,
                Some(next) = Pin::new(&mut self.input).peek(), if may_send => next.entries.iter().map(command_bytes).sum(),
            };

            // Taken only now, or groups that have nothing to send would keep the permits from the busy ones.
            let Some(permit) = window::try_acquire(&self.client.early_appends, bytes) else {
                has_permits = false;
                continue;
            };
            let append = self.input.next().await.expect("the append was peeked");

            // Only entries can be overtaken.
            let kind = if self.entries > 0 { Kind::NextAppend } else { Kind::Append };
            let request = self.request(kind, append, Some(permit));
            self.in_flight.push_back(request);
        }
    }

    fn may_send_early(&self) -> bool {
        let has_room = self.client.window.has_room(self.in_flight.len(), self.bytes, tiebeam_world::now());
        has_room && self.client.follower.transport.cluster_version() >= ClusterVersion::V5
    }

    /// Counts `append` as in flight, and returns the future that sends it.
    fn request(
        &mut self,
        kind: Kind,
        append: Append,
        permit: Option<OwnedSemaphorePermit>,
    ) -> BoxFuture<'static, Answered> {
        let entries_bytes = append.entries.iter().map(|entry| ENTRY_HEAD_BYTES + command_bytes(entry)).sum();
        let body = encode_large_request(self.client.follower.group, kind, &append, entries_bytes);
        let bytes = body.len();
        self.bytes += bytes;
        self.entries += append.entries.len();

        let sending = (!append.entries.is_empty()).then(|| self.client.followers.sending());
        let sent = tiebeam_world::now();
        let answer = self.client.follower.request(body);
        async move {
            let answer = answer.await;
            drop(permit);
            Answered { append, kind, bytes, sent, answer, _sending: sending }
        }
        .boxed()
    }
}
