//! Clusters: start, call, find and monitor actors on other nodes.
//!
//! This program runs three nodes in one process. They could as well run in separate processes or on separate machines,
//! each with its own configuration.
//!
//! cargo run -p tiebeam --features cluster --example cluster
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use tiebeam::actors::Offer;
use tiebeam::cluster::{Cluster, MemberEvent};
use tiebeam::config::local::{self, Ports};
use tiebeam::{Addr, Ctx, ExitReason, Info, Node, NodeId, ReplyTo};

/// Counts its items.
struct Cart {
    items: u64,
}

#[tiebeam::actor]
impl Cart {
    fn init(items: u64) -> Self {
        Self { items }
    }

    // Other nodes can send only messages that have a tag.
    #[call(tag = 1)]
    fn put(&mut self, items: u64) -> u64 {
        self.items += items;
        self.items
    }
}

/// Starts a cart on another node and remembers how it ended.
struct Shopper {
    cart: Addr<Cart>,
    /// How the cart ended, until somebody asks.
    ended: Option<String>,
    /// The caller of `until_it_ends`, while the cart runs.
    waiting: Option<ReplyTo<String>>,
}

#[tiebeam::actor]
impl Shopper {
    async fn init(node: NodeId, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        let items = 3;
        let (cart, _monitor) = ctx.spawn_monitor_on(node, &CART, items).await.map_err(ExitReason::other)?;
        Ok(Self { cart, ended: None, waiting: None })
    }

    #[call]
    async fn buy(&mut self, items: u64) -> Option<u64> {
        self.cart.put(items).await.ok()
    }

    #[call(deferred)]
    fn until_it_ends(&mut self, reply_to: ReplyTo<String>) {
        match self.ended.take() {
            Some(ended) => reply_to.send(ended),
            None => self.waiting = Some(reply_to),
        }
    }

    #[info]
    fn on_info(&mut self, info: Info) {
        let Info::Down { pid, reason, .. } = info else { return };
        let ended = format!("{pid} ended: {reason}");
        match self.waiting.take() {
            Some(reply_to) => reply_to.send(ended),
            None => self.ended = Some(ended),
        }
    }
}

/// Names the actor that nodes start for each other.
const CART: Offer<Cart, u64> = Offer::checked("cart");

/// Waits until `node` is a member of the cluster and is up.
async fn until_up(cluster: &Cluster, node: NodeId) {
    let mut events = cluster.subscribe();
    while let Some(event) = events.next().await {
        if matches!(event, MemberEvent::Up(member) if member.node == node) {
            return;
        }
    }
}

#[tokio::main]
pub(crate) async fn main() -> tiebeam::Result<()> {
    // Creates a certificate authority, and a certificate and a configuration for each node.
    let dir = std::env::temp_dir().join(format!("tiebeam-example-cluster-{}", std::process::id()));
    let layouts = local::lay_out(&dir, 3, 0, Ports::Free, |_| String::new())?;

    let mut nodes = Vec::new();
    for layout in layouts {
        nodes.push(Node::builder().config_file(layout.config).start().await?);
    }

    let first = nodes[0].handle().clone();
    let second = nodes[1].handle().clone();
    until_up(first.cluster(), NodeId(2)).await;

    // Node 2 offers to start carts. A shopper on node 1 requests one and monitors it.
    second.system().offer(&CART, |items| items);
    let shopper = first.system().spawn::<Shopper>(NodeId(2)).await?;
    let items = shopper.buy(4).await?;
    println!("a cart on node 2 has {items:?} items");
    assert_eq!(items, Some(7));

    // When node 2 stops, its cart ends, and the shopper is notified.
    nodes.remove(1).stop().await;
    println!("{}", shopper.until_it_ends().await?);

    for node in nodes {
        node.stop().await;
    }
    std::fs::remove_dir_all(dir)?;
    Ok(())
}
