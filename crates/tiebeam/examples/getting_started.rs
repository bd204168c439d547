//! The program that `docs/getting-started.md` builds step by step: a shop, and customers in processes of their own.
//!
//! cargo run -p tiebeam --features durable --example getting_started
//! cargo run -p tiebeam --features durable --example getting_started -- buy
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use tiebeam::{ChildSpec, Node};

struct Stock {
    pears: u64,
}

#[tiebeam::actor]
impl Stock {
    fn init(pears: u64) -> Self {
        Self { pears }
    }

    // The tag lets other nodes call it.
    #[call(tag = 1)]
    fn take(&mut self, count: u64) -> u64 {
        assert!(count <= self.pears, "only {} left", self.pears);
        self.pears -= count;
        self.pears
    }
}

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Customer {
    visits: u64,
}

#[tiebeam::durable(kind = "customer")]
impl Customer {
    // With `http`, the HTTP API and the command can call it too.
    #[call(http)]
    fn visit(&mut self) -> u64 {
        self.visits += 1;
        self.visits
    }
}

async fn shop() -> tiebeam::Result<()> {
    let node = Node::builder().app(Customer::APP).dir("data").start().await?;
    let stock = ChildSpec::new("stock", |starter| starter.named("stock").spawn::<Stock>(10));
    node.handle().supervise(stock).await?;

    println!("the shop is open, Ctrl-C closes it");
    tokio::signal::ctrl_c().await?;
    node.stop().await;
    Ok(())
}

async fn buy() -> tiebeam::Result<()> {
    let node = Node::builder().join("data").start().await?;
    let stock = node.handle().system().named::<Stock>(tiebeam::NodeId(1), "stock");
    println!("pears left: {:?}", stock.take(4).await);

    let visits = node.handle().durable::<Customer>().get("ada").visit().await?;
    println!("visits so far: {visits}");
    node.stop().await;
    Ok(())
}

#[tokio::main]
async fn main() -> tiebeam::Result<()> {
    match std::env::args().nth(1).as_deref() {
        Some("buy") => buy().await,
        _ => shop().await,
    }
}
