//! Tests that requests which are polled together keep their order, also beyond the budget of a task or a turn.

use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, try_join_all};
use tiebeam_node::Node;
use tiebeam_node::actor::{Actor, Ctx, ExitReason, Handler, MessageTable};
use tiebeam_node::cluster::virtual_actors::{HostingConfig, Kind};
use tiebeam_node::topics::batch::Record;
use tiebeam_node::topics::producer::ProducerConfig;

/// More than twice either budget.
const REQUESTS: u64 = 300;

/// Runs a future while it starts.
struct Runner;

impl Actor for Runner {
    type Args = BoxFuture<'static, ()>;

    async fn init(future: Self::Args, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        // The starting task runs the first turn, with its own budget. A worker runs the next one.
        tiebeam_node::world::sleep(Duration::from_millis(10)).await;
        future.await;
        Ok(Self)
    }
}

/// Answers each call with the number of calls before it.
struct Counter(u64);

impl Actor for Counter {
    type Args = ();

    async fn init((): (), _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self(0))
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call::<()>(1)
    }
}

impl Handler<()> for Counter {
    type Reply = u64;

    async fn handle(&mut self, (): (), _: &mut Ctx<Self>) -> u64 {
        self.0 += 1;
        self.0 - 1
    }
}

/// Runs `requests` in an actor. They return the places in which they arrived, after one earlier request.
async fn assert_arrive_in_order(node: Node, requests: impl Future<Output = Vec<u64>> + Send + 'static) {
    let (requests, places) = requests.remote_handle();
    node.handle().system().spawn::<Runner>(requests.boxed()).await.unwrap();
    assert_eq!(places.await, Vec::from_iter(1..=REQUESTS));
    node.stop().await;
}

async fn node_with_one_record() -> Node {
    let node = Node::builder().in_memory().start().await.unwrap();
    node.handle().topics().create("numbers", 1).await.unwrap();
    node.handle().topics().publish("numbers", Record::new("0")).await.unwrap();
    // Renews the cached topic. Publications that each look it up again have no order.
    node.handle().topics().find_latest("numbers").await.unwrap();
    // After 250 ms, publications queue for a lock of the cache, which spends budget too.
    tiebeam_node::world::sleep(Duration::from_millis(300)).await;
    node
}

/// Publishes records all at once, and returns their offsets.
fn publish_together(node: &Node) -> impl Future<Output = Vec<u64>> + use<> {
    let topic = node.handle().topics().typed::<u64>("numbers");
    async move {
        let publications = (1..=REQUESTS).map(|number| topic.publish(&number).into_future());
        try_join_all(publications).await.unwrap().iter().map(|position| position.offset.get()).collect()
    }
}

#[tokio::test]
async fn publications_of_a_task_keep_their_order() {
    let node = node_with_one_record().await;
    assert_eq!(publish_together(&node).await, Vec::from_iter(1..=REQUESTS));
    node.stop().await;
}

#[tokio::test]
async fn publications_of_an_actor_keep_their_order() {
    let node = node_with_one_record().await;
    let requests = publish_together(&node);
    assert_arrive_in_order(node, requests).await;
}

#[tokio::test]
async fn records_of_a_producer_keep_their_order() {
    let node = node_with_one_record().await;
    let producer = node.handle().topics().named_producer("numbers", "test", ProducerConfig::default()).await.unwrap();
    let requests = async move {
        let sends = (1..=REQUESTS).map(|_| producer.send_with_receipt(None, Record::new("0")));
        let mut offsets = Vec::new();
        for receipt in try_join_all(sends).await.unwrap() {
            offsets.push(receipt.wait().await.unwrap().offset.get());
        }
        offsets
    };
    assert_arrive_in_order(node, requests).await;
}

#[tokio::test]
async fn calls_to_a_virtual_actor_keep_their_order() {
    const KIND: Kind<Counter> = Kind::new("counter");
    let node = Node::builder().in_memory().start().await.unwrap();
    let actors = node.handle().cluster().virtual_actors();
    actors.host(&KIND, HostingConfig::default(), |_| ()).await.unwrap();
    let counter = actors.actor_ref(&KIND, "key");
    counter.call(()).await.unwrap();
    let requests = async move { try_join_all((1..=REQUESTS).map(|_| counter.call(()).into_future())).await.unwrap() };
    assert_arrive_in_order(node, requests).await;
}
