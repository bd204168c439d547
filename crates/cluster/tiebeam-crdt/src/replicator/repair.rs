//! Anti-entropy: finds the shards that differ between two replicas by their digests, and transfers the missing data.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_wire::Instant;
use tiebeam_wire::codec;

use super::message::{MESSAGE_VERSION, Message, ShardId};
use super::{EventError, Output, Replicator};
use crate::{CausalContext, Dot, ReplicaId, StateChunk, Value};

/// A shard for which a peer has data that is missing here.
#[derive(Clone, Copy, Debug)]
pub(super) struct ShardRequest {
    pub(super) peer: ReplicaId,
    state: State,
}

#[derive(Clone, Copy, Debug)]
enum State {
    /// Other shards are requested first.
    Queued,
    /// The chunk after this dot was requested.
    Sent { after: Option<Dot>, at: Instant },
}

impl<K, V> Replicator<K, V>
where
    K: Ord + Clone + Serialize + DeserializeOwned,
    V: Value + Serialize + DeserializeOwned,
{
    /// Sends digests to the next few peers, and abandons requests without a response.
    pub(super) fn begin_digest_round(&mut self, now: Instant) {
        // Send the waiting changes first, or every digest would differ because of them.
        self.flush();

        let timeout = self.config.response_timeout;
        let is_timed_out =
            |request: &ShardRequest| matches!(request.state, State::Sent { at, .. } if now.since(at) >= timeout);
        let before = self.requests.len();
        self.requests.retain(|_, request| !is_timed_out(request));
        self.stats.requests_timed_out += (before - self.requests.len()) as u64;

        let all: Vec<ReplicaId> = self.peers.keys().copied().collect();
        let begin = all.partition_point(|peer| self.last_digest_peer.is_some_and(|turn| *peer <= turn));
        let peers: Vec<ReplicaId> =
            all[begin..].iter().chain(&all[..begin]).take(self.config.digest_peers_max).copied().collect();
        self.last_digest_peer = peers.last().copied().or(self.last_digest_peer);
        self.send_digest(&peers);
        self.send_requests(now);

        let spread = self.config.digest_interval_max.saturating_sub(self.config.digest_interval_min);
        let nanos = (u128::from(self.next_random()) * spread.as_nanos()) >> 64;
        let extra = Duration::from_nanos(u64::try_from(nanos).unwrap_or(0));
        let earliest = now + self.config.digest_interval_min;

        // The replicators of a node use the same few moments, so that their digests share wake-ups and datagrams.
        let step_nanos = u64::try_from(spread.as_nanos() / 2).unwrap_or(u64::MAX).max(1);
        let chosen_nanos = (earliest + extra).nanos / step_nanos * step_nanos;
        self.digest_due =
            Instant { nanos: chosen_nanos.max(earliest.nanos.div_ceil(step_nanos).saturating_mul(step_nanos)) };
    }

    pub(super) fn send_digest(&mut self, peers: &[ReplicaId]) {
        if !peers.is_empty() {
            let bytes = codec::encode(MESSAGE_VERSION, &Message::<K, V>::Digest(self.digests.clone()));
            self.send(peers, &Bytes::from(bytes));
        }
    }

    /// Handles the digests of a peer.
    pub(super) fn on_digest(&mut self, now: Instant, from: ReplicaId, digests: &[u64]) {
        let received = (0..self.config.shards).map(ShardId).zip(digests.iter().copied());
        let mismatches = received.zip(&self.digests).filter(|((_, digest), held)| digest != *held);
        let differing: BTreeMap<ShardId, u64> = mismatches.map(|(entry, _)| entry).collect();
        if differing.is_empty() {
            self.stats.digests_equal += 1;
        } else {
            self.stats.digests_different += 1;
        }
        for shard in differing.keys() {
            self.queue_request(*shard, from);
        }
        if self.is_restricted {
            // The peer may lack something, and doesn't request it.
            self.send_own_parts(differing.keys().copied().collect());
        }
        if let Some(peer) = self.peers.get_mut(&from) {
            peer.differing_digests = Some(differing);
        }
        self.report_if_synced(from);
        self.send_requests(now);
    }

    /// Handles a peer's request for the data that it lacks.
    pub(super) fn on_request(
        &mut self,
        now: Instant,
        from: ReplicaId,
        shard: ShardId,
        seen: &CausalContext,
        after: Option<Dot>,
    ) {
        self.send_chunk(from, shard, seen, after);
        // The peer has seen dots that weren't seen here. If it has only removed something, its next digest will
        // differ.
        if !self.shards[usize::from(shard.0)].context().covers(seen) {
            self.queue_request(shard, from);
            self.send_requests(now);
        }
    }

    /// Sends a peer the next chunk of what it lacks.
    pub(super) fn send_chunk(&mut self, to: ReplicaId, shard: ShardId, seen: &CausalContext, after: Option<Dot>) {
        let bytes = self.encode_chunk(shard, seen, after);
        self.stats.responses += 1;
        self.send(&[to], &bytes);
    }

    /// Handles a response with missing data.
    pub(super) fn on_response(
        &mut self,
        now: Instant,
        from: ReplicaId,
        shard: ShardId,
        after: Option<Dot>,
        chunk: &StateChunk<K, V>,
    ) -> Result<(), EventError> {
        let mut merged = Ok(());
        self.merge_remote(shard, &chunk.delta, |store, visible| {
            let changes = store.merge_chunk(chunk, visible);
            changes.unwrap_or_else(|source| {
                merged = Err(EventError::StaleChunk { from, source });
                Vec::new()
            })
        });

        // A duplicated response is merged twice, but only the expected one causes the next request. None follows if
        // the response reported that the peer was forgotten.
        let awaited = self.requests.get(&shard).is_some_and(|request| {
            request.peer == from && matches!(request.state, State::Sent { after: asked, .. } if asked == after)
        });
        if awaited {
            match chunk.next.filter(|_| merged.is_ok()) {
                Some(next) => self.send_request(now, shard, from, Some(next)),
                None => self.finish_request(shard, from, merged.is_ok()),
            }
        }

        self.send_requests(now);
        merged
    }

    /// Records that `peer` has data of a shard that is missing here, unless a request for it exists already. The peer
    /// may have been removed by its own message, which reported that it was forgotten.
    pub(super) fn queue_request(&mut self, shard: ShardId, peer: ReplicaId) {
        if self.peers.contains_key(&peer) {
            self.requests.entry(shard).or_insert(ShardRequest { peer, state: State::Queued });
        }
    }

    /// Requests missing data, as far as the limit permits.
    pub(super) fn send_requests(&mut self, now: Instant) {
        let room = self.config.requests_max.saturating_sub(self.requests_in_flight());
        let queued = self.requests.iter().filter(|(_, request)| matches!(request.state, State::Queued));
        let next: Vec<(ShardId, ReplicaId)> =
            queued.map(|(shard, request)| (*shard, request.peer)).take(room).collect();
        for (shard, peer) in next {
            self.send_request(now, shard, peer, None);
        }
    }

    /// Returns how many requests wait for a response.
    pub(super) fn requests_in_flight(&self) -> usize {
        self.requests.values().filter(|request| matches!(request.state, State::Sent { .. })).count()
    }

    fn send_request(&mut self, now: Instant, shard: ShardId, peer: ReplicaId, after: Option<Dot>) {
        if self.expelled {
            return;
        }
        let seen = self.shards[usize::from(shard.0)].context().clone();
        let bytes = codec::encode(MESSAGE_VERSION, &Message::<K, V>::Request { shard, seen, after });
        self.requests.insert(shard, ShardRequest { peer, state: State::Sent { after, at: now } });
        self.stats.requests += 1;
        self.send(&[peer], &Bytes::from(bytes));
    }

    fn finish_request(&mut self, shard: ShardId, from: ReplicaId, merged: bool) {
        self.requests.remove(&shard);
        let digest = self.digests[usize::from(shard.0)];
        let peers: Vec<ReplicaId> = self.peers.keys().copied().collect();
        for id in peers {
            // Peers usually have the same data, so a response of one peer often completes others, which needn't be
            // asked.
            let is_resolved = |differing: &u64| id == from && merged || *differing == digest;
            let Some(differing) = self.peers.get_mut(&id).and_then(|peer| peer.differing_digests.as_mut()) else {
                continue;
            };
            if differing.get(&shard).is_some_and(is_resolved) {
                differing.remove(&shard);
                self.report_if_synced(id);
            }
        }
    }

    fn report_if_synced(&mut self, from: ReplicaId) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        if !peer.synced && peer.differing_digests.as_ref().is_some_and(BTreeMap::is_empty) {
            peer.synced = true;
            self.outputs.push_back(Output::Synced(from));
        }
    }

    /// Creates the largest chunk that fits into a message.
    fn encode_chunk(&self, shard: ShardId, seen: &CausalContext, after: Option<Dot>) -> Bytes {
        let mut dots_max = self.config.chunk_dots_max;
        loop {
            let chunk = self.shards[usize::from(shard.0)].chunk(seen, after, dots_max);
            let bytes = codec::encode(MESSAGE_VERSION, &Message::Response { shard, after, chunk });
            // A single value always fits, because every replica refuses larger ones.
            if bytes.len() <= self.config.message_bytes_max || dots_max == 1 {
                return Bytes::from(bytes);
            }
            dots_max /= 2;
        }
    }
}
