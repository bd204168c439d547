//! The actor that exchanges changes with the copies of other nodes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tiebeam_actor::{Actor, Addr, Ctx, Deferred, ExitReason, Handler, MessageTable, ReplyTo};
use tiebeam_cluster::groups::GroupEvent;
use tiebeam_crdt::ReplicaId;
use tiebeam_crdt::replicator::Event;

use crate::flush::FLUSH_TIMEOUT;
use crate::replica::{Peer, Replica};
use crate::storage::Storage;

/// The group of all copies. Its members stay in it while their node drains.
const SCOPE: &str = "tiebeam";
const GROUP: &str = "shared-data";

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
    digests: Bytes,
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
        MessageTable::new().cast::<Frame>(1).call_deferred::<Store>(2).unchecked()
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
        self.replica.compare(from, digests);

        let replica = Arc::clone(&self.replica);
        let fetch_and_store = async move {
            let mut changes = replica.watch_peers();
            while !replica.has_synced_from(from) && changes.changed().await.is_ok() {}
            storage.wait_until_stored(replica.revision()).await;
        };
        ctx.spawn_task(async move {
            let is_stored = tiebeam_world::timeout(FLUSH_TIMEOUT, fetch_and_store).await.is_ok();
            reply_to.send(is_stored);
        });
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

    fn store(&self, digests: Bytes, timeout: Duration) -> BoxFuture<'static, bool> {
        let addr = self.addr.clone();
        let request = Store { from: self.me, digests };
        Box::pin(async move {
            let answer = addr.call(request).timeout(timeout).await;
            tracing::debug!(core = %addr.pid().node, ?answer, "core was asked to store shared data");
            answer == Ok(true)
        })
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::{Incarnation, NodeId, codec};

    use super::*;

    #[test]
    fn messages_are_golden() {
        let from = ReplicaId::new(NodeId(3), Incarnation(2));
        let bytes = Bytes::from_static(b"ab");
        assert_eq!(hex::encode(codec::encode(1, &Store { from, digests: bytes.clone() })), "010302026162");
        assert_eq!(hex::encode(codec::encode(1, &Frame { from, bytes })), "010302026162");
    }
}
