use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_actor::{Actor, Ctx, Deferred, ExitReason, MessageTable, ReplyTo};
use tiebeam_node::Node;
use tiebeam_pipeline::{Pipeline, Subscription, remote, source};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

#[derive(Serialize, Deserialize)]
struct Deliver(Vec<u64>);

/// The actor behind `remote::receive` in the releases that report no failures.
struct Receiver(UnboundedSender<Vec<u64>>);

impl Actor for Receiver {
    type Args = UnboundedSender<Vec<u64>>;

    async fn init(sender: Self::Args, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self(sender))
    }

    fn table() -> MessageTable<Self> {
        MessageTable::new().call_deferred::<Deliver>(1)
    }
}

impl Deferred<Deliver> for Receiver {
    type Reply = ();

    async fn handle_call(&mut self, Deliver(events): Deliver, reply_to: ReplyTo<()>, _: &mut Ctx<Self>) {
        self.0.send(events).unwrap();
        reply_to.send(());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn receiver_that_reports_no_failures_gets_each_event_once() {
    let dir = tempfile::tempdir().unwrap();
    let first = Node::builder().dir(dir.path()).start().await.unwrap();
    let second = Node::builder().join(dir.path()).start().await.unwrap();
    let (sender, mut batches) = unbounded_channel();
    let there = second.handle().system();
    let _receiver = there.starter().named("pipeline.receive/numbers").spawn::<Receiver>(sender).await.unwrap();

    let mut pipeline = Pipeline::new("count");
    let numbers = pipeline.add(source::iter("numbers", 0..3_u64));
    let forward = remote::send_to(first.handle().system(), there.node(), "numbers");
    pipeline.add(forward.subscribe(&numbers, Subscription::default()));
    let sending = pipeline.start(first.handle().system()).await.unwrap();
    tiebeam_world::timeout(Duration::from_secs(60), sending.wait()).await.unwrap().unwrap();
    assert_eq!(std::iter::from_fn(|| batches.try_recv().ok()).flatten().collect::<Vec<_>>(), [0, 1, 2]);
    second.stop().await;
    first.stop().await;
}
