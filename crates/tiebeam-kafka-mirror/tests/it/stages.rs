use tiebeam_actor::System;
use tiebeam_bridge::{Outbound, Sink};
use tiebeam_kafka_mirror::{Brokers, KafkaSink, Message, source};
use tiebeam_pipeline::{BoxError, Consumer, Pipeline, Stage, Subscription};
use tiebeam_topics::batch::Record;
use tiebeam_topics::partition_of;
use tiebeam_wire::{Incarnation, NodeId};
use tokio::sync::mpsc;

use crate::local::{PATIENCE, text, until, values};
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
    let (remote, system) = (Remote::start(1), System::new(NodeId(1), Incarnation(1)));
    remote.send_values(&["a", "b", "stuck", "c"]);
    let (mut pipeline, (sender, mut handled)) = (Pipeline::new("orders"), mpsc::unbounded_channel());
    let orders = pipeline.add(source("kafka", Brokers::new(remote.address()), "shop", ["orders"]));
    pipeline
        .add(Stage::consumer("handle", move || Handler(sender.clone())).subscribe(&orders, Subscription::demand(1)));
    let running = pipeline.start(&system).await.unwrap();
    for expected in ["a", "b", "stuck"] {
        assert_eq!(tiebeam_world::timeout(PATIENCE, handled.recv()).await.unwrap().unwrap(), expected);
    }
    until("an offset is committed", async || remote.committed("shop") >= Some(2)).await;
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
