//! The actor that exchanges changes with the copies of other nodes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tiebeam_actor::{Actor, Addr, Ctx, Deferred, ExitReason, Handler, MessageTable, ReplyTo};
use tiebeam_cluster::groups::GroupEvent;
use tiebeam_crdt::replicator::{Event, ShardId};
use tiebeam_crdt::{CausalContext, Dot, ReplicaId, STORE_VERSION};
use tiebeam_wire::codec;

use crate::entry::{Chunk, Shard, all_shards, size_of_entry};
use crate::flush::FLUSH_TIMEOUT;
use crate::replica::{Peer, Replica};
use crate::storage::Storage;

/// The group of all copies. Its members stay in it while their node drains.
const SCOPE: &str = "tiebeam";
const GROUP: &str = "shared-data";

/// About the size of the answer to a [`Fetch`].
const CHUNK_BYTES: usize = 1024 * 1024;

/// Receives the changes of other nodes.
pub(crate) struct ReplicaActor {
    replica: Arc<Replica>,
    /// Only on a core.
    storage: Option<Arc<Storage>>,
}

/// A message of a replicator.
#[derive(Serialize, Deserialize)]
struct Frame {
    from: ReplicaId,
    bytes: Bytes,
}

/// Asks a core to fetch and store everything that the sender has. From cluster version 5 on.
#[derive(Serialize, Deserialize)]
struct Store {
    from: ReplicaId,
    digests: Vec<u64>,
}

/// Asks the sender of a [`Store`] for a [`Chunk`]. From cluster version 5 on.
#[derive(Serialize, Deserialize)]
struct Fetch {
    shard: ShardId,
    /// The encoded context of the asker's shard.
    seen: Bytes,
    after: Option<Dot>,
}

/// The actor of another node, as the replica `me` addresses it.
struct RemoteCopy {
    me: ReplicaId,
    addr: Addr<ReplicaActor>,
}

impl Actor for ReplicaActor {
    type Args = (Arc<Replica>, Option<Arc<Storage>>);

    async fn init((replica, storage): Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        // After a crash the group reports all peers again.
        for peer in replica.peers().into_keys() {
            replica.remove_peer(peer);
        }

        let group = replica.cluster.groups().scope(SCOPE).group::<Self>(GROUP);
        group.monitor(&ctx.addr()).map_err(ExitReason::other)?;
        group.join(&ctx.addr()).map_err(ExitReason::other)?;
        ctx.spawn_task(Arc::clone(&replica).run_timers());
        Ok(Self { replica, storage })
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().cast::<Frame>(1).call_deferred::<Store>(2).call::<Fetch>(3).unchecked()
    }
}

impl Handler<Frame> for ReplicaActor {
    type Reply = ();

    async fn handle(&mut self, Frame { from, bytes }: Frame, _: &mut Ctx<Self>) {
        self.replica.handle(Event::Received { from, bytes });
    }
}

impl Deferred<Store> for ReplicaActor {
    type Reply = bool;

    async fn handle_call(&mut self, Store { from, digests }: Store, reply_to: ReplyTo<bool>, ctx: &mut Ctx<Self>) {
        let Some(storage) = self.storage.clone() else { return reply_to.send(false) };
        let replica = Arc::clone(&self.replica);

        let fetch_and_store = async move {
            fetch_differences(&replica, from, &digests).await?;
            storage.wait_until_stored(replica.revision()).await;
            Some(())
        };
        ctx.spawn_task(async move {
            let outcome = tiebeam_world::timeout(FLUSH_TIMEOUT, fetch_and_store).await;
            reply_to.send(matches!(outcome, Ok(Some(()))));
        });
    }
}

/// Fetches each shard that differs from the one of `from`. Pushed changes and the rounds of digests can't prove that a
/// change has arrived, because they may overtake each other.
async fn fetch_differences(replica: &Replica, from: ReplicaId, digests: &[u64]) -> Option<()> {
    let peer = replica.peers().remove(&from)?;
    for id in all_shards() {
        if replica.read_shard(id, Shard::digest) == *digests.get(usize::from(id.0))? {
            continue;
        }

        let mut after = None;
        loop {
            let seen = replica.read_shard(id, |shard| shard.context().clone());
            let chunk = peer.fetch(id, &seen, after).await?;
            replica.merge_chunk(id, &chunk).ok()?;
            after = chunk.next;
            if after.is_none() {
                break;
            }
        }
    }
    Some(())
}

impl Handler<Fetch> for ReplicaActor {
    type Reply = Option<Bytes>;

    async fn handle(&mut self, Fetch { shard, seen, after }: Fetch, _: &mut Ctx<Self>) -> Option<Bytes> {
        let id = all_shards().find(|id| *id == shard)?;
        let seen: CausalContext = codec::decode(STORE_VERSION, &seen).ok()?;

        self.replica.read_shard(id, |shard| {
            // Entries that the asker has take no room, so a chunk can cover many of them.
            let later = shard.entries().skip_while(|(dot, ..)| Some(*dot) <= after);
            let mut bytes = 0;
            let covered = later.take_while(|(dot, key, entry)| {
                bytes += if seen.contains(dot) { 8 } else { 32 + size_of_entry(key, &entry.value) };
                bytes <= CHUNK_BYTES
            });
            let chunk = shard.chunk(&seen, after, covered.count());
            Some(codec::encode(STORE_VERSION, &chunk).into())
        })
    }
}

impl Handler<GroupEvent> for ReplicaActor {
    type Reply = ();

    async fn handle(&mut self, event: GroupEvent, ctx: &mut Ctx<Self>) {
        let (GroupEvent::Joined { member, .. } | GroupEvent::Left { member, .. }) = event;
        let me = self.replica.me;
        let peer = ReplicaId::new(member.node, member.incarnation);
        if peer.node == me.node {
            return;
        }

        if matches!(event, GroupEvent::Joined { .. }) {
            tracing::debug!(%peer, "shared data has a new peer");
            self.replica.add_peer(peer, Arc::new(RemoteCopy { me, addr: ctx.system().addr(member) }));
        } else {
            tracing::debug!(%peer, "shared data has lost a peer");
            self.replica.remove_peer(peer);
        }
    }
}

impl Peer for RemoteCopy {
    fn send(&self, bytes: Bytes) {
        let sent = self.addr.try_cast(Frame { from: self.me, bytes });
        tracing::trace!(to = %self.addr.pid(), ?sent, "shared data sent");
    }

    fn store(&self, digests: Vec<u64>, timeout: Duration) -> BoxFuture<'static, bool> {
        let addr = self.addr.clone();
        let request = Store { from: self.me, digests };
        Box::pin(async move {
            let answer = addr.call(request).timeout(timeout).await;
            tracing::debug!(core = %addr.pid().node, ?answer, "core was asked to store shared data");
            answer == Ok(true)
        })
    }

    fn fetch(&self, shard: ShardId, seen: &CausalContext, after: Option<Dot>) -> BoxFuture<'static, Option<Chunk>> {
        let addr = self.addr.clone();
        let request = Fetch { shard, seen: codec::encode(STORE_VERSION, seen).into(), after };
        Box::pin(async move { codec::decode(STORE_VERSION, &addr.call(request).await.ok()??).ok() })
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::{Incarnation, NodeId};

    use super::*;

    #[test]
    fn messages_are_golden() {
        let from = ReplicaId::new(NodeId(3), Incarnation(2));
        let bytes = Bytes::from_static(b"ab");
        assert_eq!(hex::encode(codec::encode(1, &Store { from, digests: vec![7, 8] })), "010302020708");
        let fetch = Fetch { shard: ShardId(9), seen: bytes.clone(), after: Some(Dot::new(from, 4)) };
        assert_eq!(hex::encode(codec::encode(1, &fetch)), "010902616201030204");
        assert_eq!(hex::encode(codec::encode(1, &Frame { from, bytes })), "010302026162");
    }
}
