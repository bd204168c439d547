//! Tracks which replicas are peers, visible, down or forgotten.

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tiebeam_wire::{NodeId, codec};

use super::message::{MESSAGE_VERSION, Message, ShardId};
use super::{EventError, Output, Peer, Replicator};
use crate::{Change, DotStore, ReplicaId, Value, VisibleReplicas};

impl<K, V> Replicator<K, V>
where
    K: Ord + Clone + Serialize + DeserializeOwned,
    V: Value + Serialize + DeserializeOwned,
{
    /// Makes `replica` a peer in place of earlier incarnations of its node, shows its entries, and sends it a digest.
    /// Does nothing if it is a peer already.
    pub(super) fn up(&mut self, replica: ReplicaId) -> Result<(), EventError> {
        if self.is_forgotten(replica) {
            self.send_forgotten(replica);
            return Err(EventError::NotAPeer { replica });
        }
        if replica.node == self.me.node {
            return Err(EventError::NotAPeer { replica });
        }
        if self.peers.contains_key(&replica) {
            return Ok(());
        }

        self.replace_earlier(replica)?;
        let peers_max = self.config.peers_max;
        if self.peers.len() >= peers_max {
            return Err(EventError::TooManyPeers { peer: replica, peers_max });
        }

        self.peers.insert(replica, Peer::default());
        if !self.visible.contains(replica) {
            self.set_visible(self.visible.with(replica), |store, visible| store.changes_when_up(replica, visible));
        }

        // Don't wait for the next round: until the two have compared their states, either may lack any data of the
        // other.
        self.send_digest(&[replica]);
        Ok(())
    }

    /// Makes a replica visible, and removes it from the peers if it was one.
    pub(super) fn make_visible(&mut self, replica: ReplicaId) -> Result<(), EventError> {
        if replica.node == self.me.node || self.is_forgotten(replica) {
            return Err(EventError::NotAPeer { replica });
        }
        self.replace_earlier(replica)?;
        self.remove_peer(replica);
        if !self.visible.contains(replica) {
            self.set_visible(self.visible.with(replica), |store, visible| store.changes_when_up(replica, visible));
        }
        Ok(())
    }

    pub(super) fn down(&mut self, replica: ReplicaId) {
        self.remove_peer(replica);
        if replica != self.me && self.visible.contains(replica) {
            self.set_visible(self.visible.without(replica), |store, visible| store.changes_when_down(replica, visible));
        }
    }

    /// Stops exchanging data with a replica.
    fn remove_peer(&mut self, replica: ReplicaId) {
        if self.peers.remove(&replica).is_none() {
            return;
        }
        self.requests.retain(|_, request| request.peer != replica);
        if self.peers.is_empty() {
            // Nobody would receive the waiting changes. A new peer compares its state first.
            self.flush();
        }
    }

    /// Removes an earlier incarnation of the same node, which can't be running any more.
    fn replace_earlier(&mut self, replica: ReplicaId) -> Result<(), EventError> {
        let other = self.incarnations(replica.node).next_back();
        match other {
            Some(latest) if latest > replica => return Err(EventError::Stale { replica, latest }),
            Some(earlier) if earlier < replica => self.down(earlier),
            _ => {}
        }
        Ok(())
    }

    pub(super) fn forget(&mut self, replica: ReplicaId) {
        let ended: BTreeSet<ReplicaId> =
            self.incarnations(replica.node).filter(|peer| peer.incarnation <= replica.incarnation).collect();
        for peer in ended {
            if self.peers.contains_key(&peer) {
                self.send_forgotten(peer);
            }
            self.down(peer);
        }
        for shard in (0..self.config.shards).map(ShardId) {
            self.apply(shard, |store, visible| {
                let delta = store.forget(replica);
                store.merge_reporting_visible(&delta, visible)
            });
        }
    }

    pub(super) fn is_forgotten(&self, replica: ReplicaId) -> bool {
        self.shards.iter().any(|shard| shard.context().is_forgotten(replica))
    }

    /// Notifies a running replica that it was forgotten. All others ignore it, and only it doesn't know why.
    pub(super) fn send_forgotten(&mut self, replica: ReplicaId) {
        let mut delta = DotStore::default();
        delta.merge(&delta.forget(replica));
        let message = Message::<K, V>::Deltas(vec![(ShardId(0), delta)]);
        self.send(&[replica], &Bytes::from(codec::encode(MESSAGE_VERSION, &message)));
    }

    /// Changes the visible replicas, and reports the resulting changes.
    fn set_visible(
        &mut self,
        after: VisibleReplicas,
        changes: impl Fn(&DotStore<K, V>, &VisibleReplicas) -> Vec<Change<K, V>>,
    ) {
        for (shard, store) in (0..self.config.shards).map(ShardId).zip(&self.shards) {
            let changes = changes(store, &self.visible);
            self.outputs.extend(changes.into_iter().map(|change| Output::Changed { shard, change }));
        }
        self.visible = after;
    }

    /// Returns the visible incarnations of a node.
    fn incarnations(&self, node: NodeId) -> impl DoubleEndedIterator<Item = ReplicaId> {
        self.visible.of(node)
    }
}
