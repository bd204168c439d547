//! Code of release 51780a2 that 1ddd6b3 broke compiles after the change of one line that the manual gives for it.
#![expect(dead_code, reason = "the code only has to compile")]
#![expect(deprecated, reason = "the program is an old one")]

use tiebeam::cluster::virtual_actors::VirtualRef;
use tiebeam::node::kv::message::Command;
use tiebeam::node::layout::Layout;
use tiebeam::node::workflow::Workflows;
use tiebeam::node::{Config, KafkaSection, NodeSection};

fn config() -> Config {
    let node = NodeSection { id: 1, ..Default::default() };
    let kafka = KafkaSection { partitions: 3, ..Default::default() };
    Config { node, kafka, ..Default::default() }
}

fn layout() -> Layout {
    Layout { version: 1, ..Default::default() }
}

fn is_transaction(command: &Command<'_>) -> bool {
    match command {
        Command::Txn { .. } => true,
        Command::OpenSession | Command::GrantLease(_) | Command::RevokeLeases(_) | Command::Compact(_) => false,
        Command::SkipRevisions => false,
    }
}

async fn start(workflows: &Workflows, id: String) -> bool {
    workflows.start(&id, "order", "{}").await.is_ok() && workflows.start(id.as_str(), "order", "{}").await.is_ok()
}

struct Cart;

#[tiebeam::actor]
impl Cart {
    fn init() -> Self {
        Self
    }

    #[call(tag = 1)]
    fn put(&mut self, items: u64) -> u64 {
        items
    }
}

trait Shopping {
    async fn put(&self, items: u64) -> Option<u64>;
}

impl Shopping for VirtualRef<Cart> {
    async fn put(&self, items: u64) -> Option<u64> {
        self.call(CartPut(items)).await.ok()
    }
}

async fn shop(cart: VirtualRef<Cart>) -> Option<u64> {
    Shopping::put(&cart, 1).await
}

/// Programs of 1ddd6b3 may write this. So the generated trait can't move to another type to let `Shopping` win.
async fn shop_with_generated_trait(cart: VirtualRef<Cart>) -> Option<u64> {
    CartVirtualClient::put(&cart, 1).await.ok()
}
