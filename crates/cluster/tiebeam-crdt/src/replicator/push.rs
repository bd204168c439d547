//! Collects local changes for a short time, then sends them once to every peer, without storing them.

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_wire::Instant;
use tiebeam_wire::codec;

use super::message::{MESSAGE_VERSION, Message, ShardId};
use super::{Expulsion, Replicator};
use crate::{DotStore, ReplicaId, Value};

impl<K, V> Replicator<K, V>
where
    K: Ord + Clone + Serialize + DeserializeOwned,
    V: Value + Serialize + DeserializeOwned,
{
    /// Queues a delta of `bytes` bytes, unless there are no peers.
    pub(super) fn push(&mut self, now: Instant, shard: ShardId, delta: &DotStore<K, V>, bytes: usize) {
        if self.peers.is_empty() {
            return;
        }
        // Merged deltas are no longer than the separate ones, so the sum limits the size of the message.
        if self.pending_bytes + bytes > self.config.message_bytes_max {
            self.flush();
        }
        self.pending.entry(shard).or_default().merge(delta);
        self.pending_bytes += bytes;
        self.pending_deltas += 1;
        self.flush_due = self.flush_due.or(Some(now + self.config.batch_interval));
        if self.pending_deltas >= self.config.batch_deltas_max {
            self.flush();
        }
    }

    /// Sends the waiting changes.
    pub(super) fn flush(&mut self) {
        self.flush_due = None;
        self.pending_bytes = 0;
        self.pending_deltas = 0;
        let pending = std::mem::take(&mut self.pending);
        if pending.is_empty() || self.peers.is_empty() {
            return;
        }
        if self.is_restricted {
            self.send_own_parts(pending.into_keys().collect());
        } else {
            self.send_deltas(pending.into_iter().collect());
        }
    }

    /// Sends changes to all peers.
    pub(super) fn send_deltas(&mut self, deltas: Vec<(ShardId, DotStore<K, V>)>) {
        let (forwarders, receivers): (Vec<ReplicaId>, Vec<ReplicaId>) =
            self.peers.keys().copied().partition(|peer| self.forwarded_by == Some(*peer));
        if !forwarders.is_empty() {
            let bytes = codec::encode(MESSAGE_VERSION, &Message::Forward(deltas.clone()));
            self.send(&forwarders, &Bytes::from(bytes));
        }
        let bytes = codec::encode(MESSAGE_VERSION, &Message::Deltas(deltas));
        self.send(&receivers, &Bytes::from(bytes));
    }

    /// Handles changes of a peer and forwards them to the others. They are forwarded only once. A peer that misses
    /// them learns of them from a digest.
    pub(super) fn on_forward(&mut self, now: Instant, from: ReplicaId, deltas: Vec<(ShardId, DotStore<K, V>)>) {
        self.on_deltas(now, from, &deltas);
        self.forward(from, deltas);
    }

    /// Sends the changes of a peer to all others.
    pub(super) fn forward(&mut self, from: ReplicaId, deltas: Vec<(ShardId, DotStore<K, V>)>) {
        if self.expelled {
            return;
        }
        let others: Vec<ReplicaId> = self.peers.keys().copied().filter(|peer| *peer != from).collect();
        let bytes = codec::encode(MESSAGE_VERSION, &Message::Deltas(deltas));
        self.send(&others, &Bytes::from(bytes));
    }

    /// Handles changes of a peer.
    pub(super) fn on_deltas(&mut self, now: Instant, from: ReplicaId, deltas: &[(ShardId, DotStore<K, V>)]) {
        for (shard, delta) in deltas {
            self.merge_remote(*shard, delta, |store, visible| store.merge_reporting_visible(delta, visible));
            // There is a gap in the writes of a replica, so a message was lost. Request the missing data without
            // waiting for a digest.
            let context = self.shards[usize::from(shard.0)].context();
            let mut writers = delta.context().dots().ranges().map(|(replica, ..)| replica);
            let has_gap = |replica: ReplicaId| context.contiguous(replica) < context.last(replica);
            if has_gap(from) || writers.any(has_gap) {
                self.queue_request(*shard, from);
            }
        }
        self.send_requests(now);
    }

    /// Merges data of a peer, including the forgotten replicas. Only this replica creates dots with its id, so the
    /// data can't contain new ones.
    pub(super) fn merge_remote(
        &mut self,
        shard: ShardId,
        delta: &DotStore<K, V>,
        merge: impl FnOnce(&mut DotStore<K, V>, &crate::VisibleReplicas) -> Vec<crate::Change<K, V>>,
    ) {
        let context = self.shards[usize::from(shard.0)].context();
        let refused = delta.entries().filter(|(dot, _, _)| context.is_forgotten(dot.replica)).count();
        self.stats.forgotten_refused += refused as u64;
        let is_duplicate = delta.context().last(self.me) > context.last(self.me);
        let known = |replica: &ReplicaId| context.is_forgotten(*replica);
        let reported = delta.context().forgotten().map(|(node, incarnation)| ReplicaId::new(node, incarnation));
        let forgotten: Vec<ReplicaId> = reported.filter(|replica| !known(replica)).collect();
        self.apply(shard, merge);
        // A replica that is forgotten in one shard is forgotten in all, and no longer a peer.
        for replica in forgotten {
            self.forget(replica);
        }
        if is_duplicate {
            self.expel(Expulsion::Duplicate);
        }
    }
}
