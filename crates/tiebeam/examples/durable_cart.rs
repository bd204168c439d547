//! A cart that survives SIGKILL. Each run adds an item, prints the cart, and waits to be killed.
//!
//! cargo run -p tiebeam --features durable --example durable_cart -- pears
#![allow(clippy::print_stdout, reason = "an example shows what happens")]

use serde::{Deserialize, Serialize};
use tiebeam::{Error, Node};

#[derive(Default, Serialize, Deserialize)]
struct Cart {
    items: Vec<String>,
}

#[tiebeam::durable]
impl Cart {
    #[call]
    fn add(&mut self, item: String) -> Vec<String> {
        self.items.push(item);
        self.items.clone()
    }
}

#[tokio::main]
async fn main() -> tiebeam::Result<()> {
    let node = Node::builder().app(Cart::APP).dir("data").start().await?;
    let item = std::env::args().nth(1).ok_or_else(|| Error::new("name an item"))?;

    // The call returns once the new state is on the disk.
    let items = node.handle().durable::<Cart>().get("ada").add(item).await?;
    println!("{items:?}");
    std::future::pending().await
}
