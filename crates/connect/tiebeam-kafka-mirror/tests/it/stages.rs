use tiebeam_actor::System;
use tiebeam_bridge::{Outbound, Sink};
use tiebeam_kafka_mirror::{Brokers, KafkaSink, Message, source, source_with_dead_letters};
use tiebeam_pipeline::{BoxError, Consumer, Pipeline, Stage, Subscription};
use tiebeam_topics::batch::Record;
use tiebeam_topics::{GroupError, partition_of};
use tiebeam_wire::{Incarnation, NodeId};
use tokio::sync::mpsc;

use crate::local::{Node, PATIENCE, WAIT, text, values};
use crate::remote::Remote;

/// Passes the values on, and never finishes with the value `stuck`.
struct Handler(mpsc::UnboundedSender<String>);

impl Consumer for Handler {
    type Event = Message;

    async fn handle(&mut self, message: &Message) -> Result<(), BoxError> {
        let value = text(message.record.value.as_ref());
        self.0.send(value.clone())?;
        if value == "stuck" { std::future::pending().await } else { Ok(()) }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn source_commits_only_the_records_that_are_handled() {
    let remote = Remote::start(1);
    let system = System::new(NodeId(1), Incarnation(1));
    remote.send_values(&["a", "b", "stuck", "c"]);
    let mut pipeline = Pipeline::new("orders");
    let (sender, mut handled) = mpsc::unbounded_channel();
    let orders = pipeline.add(source("kafka", Brokers::new(remote.address()), "shop", ["orders"]));
    pipeline
        .add(Stage::consumer("handle", move || Handler(sender.clone())).subscribe(&orders, Subscription::demand(1)));
    let running = pipeline.start(&system).await.unwrap();
    for expected in ["a", "b", "stuck"] {
        assert_eq!(tiebeam_world::timeout(PATIENCE, handled.recv()).await.unwrap().unwrap(), expected);
    }
    WAIT.until("an offset is committed", async || remote.committed("shop") >= Some(2)).await;
    running.stop().await;
    assert_eq!(remote.committed("shop"), Some(2));
}

#[tokio::test(flavor = "multi_thread")]
async fn sink_chooses_the_partition_of_a_key_as_topics_do() {
    let remote = Remote::start(5);
    let keys = ["ada", "bob", "cyd", "dan", "eve", "fay"];
    let sink = KafkaSink::open(&Brokers::new(remote.address()), "orders").await.unwrap();
    assert_eq!(sink.write(&keys.map(|key| Outbound::from(Record::new(key).with_key(key)))).await, Ok(Vec::new()));
    for partition in 0..5 {
        let expected: Vec<_> = keys.into_iter().filter(|key| partition_of(key.as_bytes(), 5) == partition).collect();
        assert_eq!(values(&remote.records("orders", partition as i32)), expected);
    }
}

/// Refuses each record that has a key.
struct RefuseKeys;

impl Consumer for RefuseKeys {
    type Event = Message;

    async fn handle(&mut self, message: &Message) -> Result<(), BoxError> {
        if message.record.key.is_some() { Err("has a key".into()) } else { Ok(()) }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn record_that_is_given_up_is_a_whole_dead_letter_when_its_offset_is_committed() {
    let node = Node::start().await;
    let remote = Remote::start(1);
    let system = System::new(NodeId(1), Incarnation(1));
    let bad = Record::new("bad").with_key("k").with_header("trace", "7");
    remote.send("orders", 0, &[Record::new("a"), bad, Record::new("b")]);
    let brokers = Brokers::new(remote.address());
    let mut pipeline = Pipeline::new("orders");
    let orders = pipeline.add(source_with_dead_letters("kafka", brokers, "shop", ["orders"], &node.topics, "failed"));
    pipeline.add(Stage::consumer("refuse", || RefuseKeys).attempts_max(1).subscribe(&orders, Subscription::default()));
    let running = pipeline.start(&system).await.unwrap();
    WAIT.until("all offsets are committed", async || remote.committed("shop") == Some(3)).await;
    let letters = node.records("failed", 0).await;
    assert_eq!(values(&letters), ["bad"]);
    assert_eq!(text(letters[0].key.as_ref()), "k");
    assert_eq!(["trace", "tiebeam-error"].map(|name| text(letters[0].header(name))), ["7", "has a key"]);
    running.stop().await;
}

/// Refuses its first records, and passes the others on.
struct RefuseFirst(usize, mpsc::UnboundedSender<Message>);

impl Consumer for RefuseFirst {
    type Event = Message;

    async fn handle(&mut self, message: &Message) -> Result<(), BoxError> {
        if self.0 > 0 {
            self.0 -= 1;
            return Err("not yet".into());
        }
        Ok(self.1.send(message.clone())?)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn redrive_emits_a_letter_again_and_one_that_fails_again_waits_for_the_next() {
    let node = Node::start().await;
    let remote = Remote::start(1);
    let system = System::new(NodeId(1), Incarnation(1));
    remote.send("orders", 0, &[Record::new("bad").with_key("k")]);
    let brokers = Brokers::new(remote.address());
    let (sender, mut handled) = mpsc::unbounded_channel();
    let mut pipeline = Pipeline::new("orders");
    let orders = pipeline.add(source_with_dead_letters("kafka", brokers, "shop", ["orders"], &node.topics, "failed"));
    let refuse = Stage::consumer("refuse", move || RefuseFirst(2, sender.clone()));
    pipeline.add(refuse.attempts_max(1).subscribe(&orders, Subscription::default()));
    let running = pipeline.start(&system).await.unwrap();
    WAIT.until("the offset is committed", async || remote.committed("shop") == Some(1)).await;
    assert!(matches!(node.topics.redrive("failed", "other", None).await, Err(GroupError::NotFound { .. })));

    let letters = node.topics.dead_letters("failed", "shop");
    assert_eq!(node.topics.redrive("failed", "shop", None).await.unwrap(), 1);
    WAIT.until("the request is served", async || letters.requested().await.unwrap().is_none()).await;
    assert_eq!(values(&node.records("failed", 0).await), ["bad", "bad"]);
    assert!(handled.is_empty());

    assert_eq!(node.topics.redrive("failed", "shop", None).await.unwrap(), 1);
    WAIT.until("no letter is left", async || letters.count().await.unwrap() == 0).await;
    let Message { topic, record, .. } = handled.try_recv().unwrap();
    assert_eq!([&*topic, &text(record.key.as_ref()), &text(record.value.as_ref())], ["orders", "k", "bad"]);
    assert!(handled.is_empty());
    running.stop().await;
}
