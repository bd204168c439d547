//! Tests the dead letters of stages and flows.

use tiebeam_kv::EpochCause;
use tiebeam_node::Node;
use tiebeam_node::pipelines::{TopicFlow, from_topic, to_topic};
use tiebeam_node::topics::batch::Record;
use tiebeam_node::topics::consumer::{ConsumerSpec, Processor, TopicPartition};
use tiebeam_node::topics::group::{ConsumeOptions, Delivery};
use tiebeam_node::topics::settings::SettingChanges;
use tiebeam_node::topics::{Offset, Topics};
use tiebeam_pipeline::{Dispatcher, Flow, Subscription};

use super::{sorted_values, values};
use crate::site;

const LETTERS: &str = "orders.billing.dead-letter";

/// Starts a node with `orders`, whose topic `invoices` takes only small records.
async fn start(orders: &[&'static str]) -> Node {
    let node = Node::in_memory().await.unwrap();
    site::until_upgraded(&node).await;
    let topics = node.handle().topics();
    for topic in ["orders", "invoices", LETTERS] {
        topics.create(topic, 1).await.unwrap();
    }
    set_limit(topics, 500).await;
    let orders = orders.iter().map(|order| (None, Record::new(*order).with_key(*order))).collect();
    topics.publish_all("orders", orders).await.unwrap();
    node
}

async fn set_limit(topics: &Topics, bytes: usize) {
    topics.alter_settings("invoices", SettingChanges::new().set("max.message.bytes", bytes)).await.unwrap();
}

fn invoice(order: &Record) -> Record {
    let value = order.value.clone().unwrap();
    assert_ne!(value, "undecodable");
    let padding = if value == "large" { 1_000 } else { 0 };
    Record::new(value).with_header("padding", vec![0; padding])
}

fn flow(node: &Node) -> ConsumerSpec {
    TopicFlow::read("orders", "billing").map(|order| invoice(&order)).write_to(node.handle(), "invoices")
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_records_that_stages_give_up_are_dead_letters() {
    let node = start(&["a", "large", "b", "undecodable", "c"]).await;
    let topics = node.handle().topics();
    let options = ConsumeOptions { concurrency: 100, ..ConsumeOptions::default() };
    let orders = from_topic(topics, "orders", "billing", options).await.unwrap();
    let invoices = Flow::from_stage("billing", orders).map(|order: Delivery| invoice(&order));
    let (mut pipeline, invoices) = invoices.into_stage(Dispatcher::demand());
    pipeline.add(to_topic(topics, "invoices").subscribe(&invoices, Subscription::default()));
    let pipeline = pipeline.start(node.handle().system()).await.unwrap();
    assert_eq!(sorted_values(topics, "invoices", 3).await, ["a", "b", "c"]);
    assert_eq!(sorted_values(topics, LETTERS, 2).await, ["large", "undecodable"]);

    set_limit(topics, 5_000).await;
    topics.redrive("orders", "billing", None).await.unwrap();
    assert_eq!(sorted_values(topics, "invoices", 4).await, ["a", "b", "c", "large"]);
    pipeline.drain().await.unwrap();
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn result_that_its_topic_refuses_is_a_dead_letter_that_can_be_sent_again() {
    let node = start(&["a", "large", "b"]).await;
    let topics = node.handle().topics();
    node.handle().run_consumer(flow(&node)).await.unwrap();
    assert_eq!(sorted_values(topics, "invoices", 2).await, ["a", "b"]);
    assert_eq!(values(topics, LETTERS).await, ["large"]);
    // The result of a later record shows that the flow has committed, which makes it a group.
    topics.publish("orders", "c").await.unwrap();
    sorted_values(topics, "invoices", 3).await;

    set_limit(topics, 5_000).await;
    assert_eq!(topics.redrive("orders", "billing", None).await.unwrap(), 1);
    assert_eq!(sorted_values(topics, "invoices", 4).await, ["a", "b", "c", "large"]);
    node.stop().await;
}

/// Each attempt ends before its commit. The second one would count `b` as the record of `large`, and write it again.
#[tokio::test(flavor = "multi_thread")]
async fn flow_repeats_nothing_after_a_refusal_even_if_the_limit_has_changed() {
    let orders = ["a", "large", "b", "large", "c"];
    let node = start(&orders).await;
    let topics = node.handle().topics();
    let record = |(offset, value)| Record { offset: Offset::ZERO.advance(offset), ..Record::new(value) };
    let records: Vec<_> = (0..).zip(orders).map(record).collect();
    let source = TopicPartition { topic: "orders".into(), partition: 0 };
    for (count, limit) in [(3, 500), (4, 5_000), (5, 500)] {
        set_limit(topics, limit).await;
        let mut attempt = (flow(&node).processor)(&source);
        attempt.process(&source, &records[..count]).await.unwrap();
    }
    assert_eq!(values(topics, "invoices").await, ["a", "b", "large", "c"]);
    assert_eq!(values(topics, LETTERS).await, ["large"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn record_at_an_offset_that_a_recovery_has_lost_gets_its_result_once() {
    let node = start(&["lost"]).await;
    let source = TopicPartition { topic: "orders".into(), partition: 0 };
    (flow(&node).processor)(&source).process(&source, &[Record::new("lost")]).await.unwrap();
    node.handle().kv().begin_epoch(EpochCause::Recovery, 0).await.unwrap();
    for _ in 0..2 {
        (flow(&node).processor)(&source).process(&source, &[Record::new("new")]).await.unwrap();
    }
    assert_eq!(values(node.handle().topics(), "invoices").await, ["lost", "new"]);
    node.stop().await;
}
