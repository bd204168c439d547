//! Messages with tags, which other nodes can send.

use std::sync::Arc;

use tiebeam::{Addr, AddrOf, CallError, NoConnection, NodeId, RemoteSignal, ReplyTo, RoomFuture, Router, System};

use crate::system;

/// One direction of a connection that never fails.
struct OneWayLink {
    from: NodeId,
    to: System,
}

impl Router for OneWayLink {
    fn route(&self, _: NodeId, signal: RemoteSignal) -> Result<Option<RoomFuture>, NoConnection> {
        self.to.deliver(self.from, signal);
        Ok(None)
    }
}

#[derive(Default)]
struct Shop {
    sold: Vec<String>,
}

#[tiebeam::actor(protocols(Stock))]
impl Shop {
    fn init() -> Self {
        Self::default()
    }

    #[call(tag = 1)]
    fn sell(&mut self, article: String, count: u64) -> Result<usize, String> {
        if count == 0 {
            return Err(format!("no {article}"));
        }
        self.sold.push(article);
        Ok(self.sold.len())
    }

    #[cast(tag = 2)]
    fn forget(&mut self) {
        self.sold.clear();
    }

    #[call(deferred, tag = 3)]
    fn count(&self, reply_to: ReplyTo<usize>) {
        reply_to.send(self.sold.len());
    }

    #[call]
    fn local(&self) -> usize {
        self.sold.len()
    }
}

#[tiebeam::protocol]
trait Stock {
    #[call(tag = 1000)]
    fn left(&self, article: String) -> u64;
    #[cast(tag = 1001)]
    fn order(&self, article: String);
    #[call]
    fn audit(&self) -> bool;
}

#[tiebeam::protocol]
impl Stock for Shop {
    #[call]
    fn left(&self, article: String) -> u64 {
        self.sold.iter().filter(|sold| **sold == article).count() as u64
    }

    #[cast]
    fn order(&mut self, article: String) {
        self.sold.push(article);
    }

    #[call]
    fn audit(&self) -> bool {
        true
    }
}

/// Starts a shop on one node and returns its address on another node.
async fn shop() -> Addr<Shop> {
    let local_system = system(1);
    let remote_system = system(2);
    local_system.install_router(Arc::new(OneWayLink { from: local_system.node(), to: remote_system.clone() }));
    remote_system.install_router(Arc::new(OneWayLink { from: remote_system.node(), to: local_system.clone() }));
    let shop = remote_system.spawn::<Shop>(()).await.unwrap();
    let addr = local_system.addr(shop.pid());
    assert!(!addr.is_local());
    addr
}

#[tokio::test(start_paused = true)]
async fn tagged_messages_reach_other_nodes() {
    let shop = shop().await;
    assert_eq!(shop.sell("pen".into(), 1).await, Ok(Ok(1)));
    assert_eq!(shop.sell("ink".into(), 0).await, Ok(Err("no ink".into())));
    assert_eq!(shop.count().await, Ok(1));
    shop.forget().await;
    assert_eq!(shop.count().await, Ok(0));
}

#[tokio::test(start_paused = true)]
async fn message_without_a_tag_is_not_sent_to_other_nodes() {
    let shop = shop().await;
    assert_eq!(shop.local().await, Err(CallError::Incompatible));
    assert_eq!(shop.audit().await, Err(CallError::Incompatible));
}

#[tokio::test(start_paused = true)]
async fn protocol_calls_reach_other_nodes() {
    let stock: AddrOf<dyn Stock> = shop().await.into();
    stock.order("pen".into()).await;
    stock.try_order("pen".into()).unwrap();
    assert_eq!(stock.left("pen".into()).await, Ok(2));
}
