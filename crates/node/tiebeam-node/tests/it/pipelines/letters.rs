//! Tests the dead letters of stages and flows.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tiebeam_kv::EpochCause;
use tiebeam_node::Node;
use tiebeam_node::pipelines::{TopicFlow, from_topic, to_topic};
use tiebeam_node::topics::batch::Record;
use tiebeam_node::topics::consumer::{ConsumerSpec, Processor, TopicPartition};
use tiebeam_node::topics::group::{ConsumeOptions, Delivery};
use tiebeam_node::topics::settings::SettingChanges;
use tiebeam_node::topics::{Cursor, Offset, ReadOptions, Start, Topics};
use tiebeam_pipeline::flow::Window;
use tiebeam_pipeline::{Dispatcher, Flow, Pipeline, Subscription, source};

use super::{sorted_values, values};
use crate::site;

const LETTERS: &str = "orders.billing.dead-letter";

/// Starts a node with `orders`, whose topic `invoices` takes only small records.
async fn start(orders: &[&'static str]) -> Node {
    let node = Node::builder().in_memory().start().await.unwrap();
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
    topics.update("invoices").set("max.message.bytes", bytes).await.unwrap();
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

/// Returns the idempotency keys of the invoices, each as the position of the first invoice that has it.
async fn invoice_keys(topics: &Topics) -> Vec<usize> {
    let cursor = topics.cursor("invoices", Start::Beginning, None).await.unwrap();
    let mut keys = Vec::new();
    for (partition, record) in topics.read("invoices", &cursor, &ReadOptions::default()).await.unwrap().records {
        keys.push(topics.idempotency_key("invoices", partition, &record).await.unwrap());
    }
    keys.iter().map(|key| keys.iter().position(|first| first == key).unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn result_that_a_recovery_repeats_has_its_key_and_equal_results_of_other_causes_have_their_own() {
    let node = start(&["kept"]).await;
    let source = TopicPartition { topic: "orders".into(), partition: 0 };
    let twice = TopicFlow::read("orders", "billing").flat_map(|_| [Record::new("fee"), Record::new("fee")]);
    let twice = twice.write_to(node.handle(), "invoices");

    for (epoch, order) in (0..).zip(["kept", "kept", "new"]) {
        (twice.processor)(&source).process(&source, &[Record::new(order)]).await.unwrap();
        node.handle().kv().begin_epoch(EpochCause::Recovery, epoch).await.unwrap();
    }
    assert_eq!(invoice_keys(node.handle().topics()).await, [0, 1, 0, 1, 4, 5]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn window_that_the_same_pause_closes_again_has_its_key() {
    let node = start(&["a", "b"]).await;
    let topics = node.handle().topics();
    let orders = topics.find("orders").await.unwrap().partitions.remove(0);
    let source = TopicPartition { topic: "orders".into(), partition: 0 };
    let window = Window::fixed(Duration::from_hours(1)).close_after_idle(Duration::from_secs(1));
    let counts = TopicFlow::read("orders", "billing").map(drop).window(window, |()| 0, |()| ()).count();
    let counts = counts.map(|window| Record::new(window.value.to_string())).write_to(node.handle(), "invoices");

    for (epoch, next) in (0..).zip([1, 1, 2]) {
        topics
            .commit_offset(&orders, "billing", None, Offset::ZERO.advance(next), Duration::from_secs(30))
            .await
            .unwrap();
        let mut attempt = (counts.processor)(&source);
        attempt.process(&source, &[Record::new("a")]).await.unwrap();
        attempt.idle(&source).await.unwrap();
        node.handle().kv().begin_epoch(EpochCause::Recovery, epoch).await.unwrap();
    }
    assert_eq!(values(topics, "invoices").await, ["1"; 3]);
    assert_eq!(invoice_keys(topics).await, [0, 0, 2]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn record_that_causes_a_panic_is_a_dead_letter_that_corrected_code_processes() {
    static IS_CORRECTED: AtomicBool = AtomicBool::new(false);
    let node = start(&["a", "undecodable", "b"]).await;
    let topics = node.handle().topics();
    let invoices = TopicFlow::read("orders", "billing")
        .map(|order| if IS_CORRECTED.load(Ordering::Relaxed) { Record::new("decoded") } else { invoice(&order) });
    node.handle().run_consumer(invoices.write_to(node.handle(), "invoices")).await.unwrap();
    assert_eq!(sorted_values(topics, LETTERS, 1).await, ["undecodable"]);
    topics.publish("orders", "c").await.unwrap();
    assert_eq!(sorted_values(topics, "invoices", 3).await, ["a", "b", "c"]);

    IS_CORRECTED.store(true, Ordering::Relaxed);
    assert_eq!(topics.redrive("orders", "billing", None).await.unwrap(), 1);
    assert_eq!(sorted_values(topics, "invoices", 4).await, ["a", "b", "c", "decoded"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn record_that_causes_a_panic_changes_no_state() {
    let node = start(&["a", "undecodable", "b", "undecodable", "c"]).await;
    let add = |count: &mut u32, order: Record| {
        *count += 1;
        invoice(&order);
    };
    let counts = TopicFlow::read("orders", "billing").reduce_by_key(|_| 0_u8, || 0_u32, add);
    let counts = counts.map(|(_, count)| Record::new(count.to_string())).write_to(node.handle(), "invoices");
    node.handle().run_consumer(counts).await.unwrap();
    assert_eq!(sorted_values(node.handle().topics(), "invoices", 3).await, ["1", "2", "3"]);
    assert_eq!(sorted_values(node.handle().topics(), LETTERS, 2).await, ["undecodable"; 2]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn window_that_causes_a_panic_makes_no_dead_letter_of_the_record_that_closes_it() {
    let node = start(&["a"]).await;
    let spec = TopicFlow::read("orders", "billing")
        .map(|order| order.offset.get())
        .window(Window::fixed(Duration::from_millis(10)), |time| *time, |_| 0_u8)
        .count()
        .map(|_| invoice(&Record::new("undecodable")))
        .write_to(node.handle(), "invoices");
    let source = TopicPartition { topic: "orders".into(), partition: 0 };
    let records = [0, 11].map(|offset| Record { offset: Offset::ZERO.advance(offset), ..Record::new("a") });
    let error = (spec.processor)(&source).process(&source, &records).await.unwrap_err().to_string();
    assert!(error.contains("a window can't be closed"), "{error}");
    assert!(values(node.handle().topics(), LETTERS).await.is_empty());
    node.stop().await;
}

/// The first attempt ends before its commit. The second one would count `b` as the result of the letter's record.
#[tokio::test(flavor = "multi_thread")]
async fn flow_repeats_nothing_after_a_panic_even_if_the_code_is_corrected() {
    let orders = ["a", "undecodable", "b", "c"];
    let node = start(&orders).await;
    let record = |(offset, value)| Record { offset: Offset::ZERO.advance(offset), ..Record::new(value) };
    let records: Vec<_> = (0..).zip(orders).map(record).collect();
    let source = TopicPartition { topic: "orders".into(), partition: 0 };
    (flow(&node).processor)(&source).process(&source, &records[..3]).await.unwrap();
    let corrected = TopicFlow::read("orders", "billing").map(|order| Record::new(order.value.unwrap()));
    let corrected = corrected.write_to(node.handle(), "invoices");
    (corrected.processor)(&source).process(&source, &records).await.unwrap();
    assert_eq!(values(node.handle().topics(), "invoices").await, ["a", "b", "c"]);
    assert_eq!(values(node.handle().topics(), LETTERS).await, ["undecodable"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn panic_passes_no_incomplete_counted_window_to_the_functions() {
    let node = start(&["a", "undecodable", "b"]).await;
    let pairs = TopicFlow::read("orders", "billing")
        .map(|order| invoice(&order).offset.get())
        .window(Window::count(2), |time| *time, |_| 0_u8)
        .count()
        .map(|window| {
            assert_eq!(window.value, 2);
            Record::new("pair")
        });
    node.handle().run_consumer(pairs.write_to(node.handle(), "invoices")).await.unwrap();
    assert_eq!(sorted_values(node.handle().topics(), "invoices", 1).await, ["pair"]);
    assert_eq!(values(node.handle().topics(), LETTERS).await, ["undecodable"]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn stage_waits_while_its_topic_is_full() {
    let (node, _dir) = site::start().await;
    let topics = node.handle().topics();
    topics.create("full", 1).await.unwrap();
    let limit = |bytes: usize| SettingChanges::new().set("when.full", "halt").set("retention.bytes", bytes);
    topics.update("full").settings(limit(1 << 20)).await.unwrap();
    while topics.publish("full", Record::new("x".repeat(600_000))).await.is_ok() {}

    let mut pipeline = Pipeline::new("waits");
    let records = pipeline.add(source::iter("records", [Record::new("waited")]));
    pipeline.add(to_topic(topics, "full").attempts_max(1).subscribe(&records, Subscription::default()));
    let pipeline = pipeline.start(node.handle().system()).await.unwrap();
    assert!(tiebeam_world::timeout(Duration::from_millis(500), pipeline.wait()).await.is_err(), "the stage gave up");
    topics.update("full").settings(limit(1 << 30)).await.unwrap();
    tiebeam_world::timeout(Duration::from_secs(60), pipeline.wait()).await.expect("the stage continues").unwrap();
    assert_eq!(values(topics, "full").await.iter().filter(|value| *value == "waited").count(), 1);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letter_keeps_its_idempotency_key_in_a_topic_that_was_created_again() {
    let node = start(&["a"]).await;
    let topics = node.handle().topics();
    let record = topics.read("orders", &Cursor([(0, Offset::ZERO)].into()), &ReadOptions::default()).await;
    let (partition, record) = record.unwrap().records.remove(0);
    let key = topics.idempotency_key("orders", partition, &record).await.unwrap();
    let letters = topics.dead_letters(LETTERS, "billing").of_source("orders");
    letters.publish("orders", &Delivery { record, partition, attempt: 1 }, "no").await;

    topics.delete("orders").await.unwrap();
    topics.create("orders", 1).await.unwrap();
    letters.redrive().await.unwrap();
    let letter = letters.requested().await.unwrap().unwrap().letters.remove(0);
    assert_eq!(topics.idempotency_key("orders", letter.partition, &letter.record).await.unwrap(), key);
    node.stop().await;
}
