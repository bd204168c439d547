use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use serde_json::json;
use tiebeam_bridge::Direction::{Inbound, Outbound};
use tiebeam_topics::batch::Record;

use crate::local::{Node, WAIT, numbered, values};
use crate::remote::{Remote, take_sources, unusual_records};

async fn node_with(values: &[&'static str]) -> Node {
    let node = Node::start().await;
    node.topics.create("orders", 1).await.unwrap();
    node.topics.publish_all("orders", values.iter().map(|value| (None, Record::new(*value))).collect()).await.unwrap();
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn records_keep_all_their_fields_and_their_partition() {
    let node = Node::start().await;
    let remote = Remote::start(3);
    let bridge = node.bridge(Outbound, &remote, "orders", &json!({}));
    WAIT.until("it is connected", async || bridge.progress.counts().is_connected).await;
    node.topics.create("orders", 3).await.unwrap();
    node.topics.publish_all("orders", unusual_records().into_iter().map(|of| (Some(2), of)).collect()).await.unwrap();
    WAIT.until("records arrive", async || bridge.progress.counts().copied == 4).await;
    WAIT.until("nothing waits", async || bridge.progress.counts().lags.values().eq(&[0])).await;
    bridge.stop().await;
    let mut copies = remote.records("orders", 2);
    assert_eq!(take_sources(&mut copies), numbered("local/orders/2/", 0..4));
    assert_eq!(copies, unusual_records());
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_record_at_fault_in_a_refused_batch_becomes_a_dead_letter() {
    let node = node_with(&["a", "b", "c"]).await;
    let remote = Remote::start(1);
    let refusal = RDKafkaRespErr::RD_KAFKA_RESP_ERR_INVALID_RECORD;
    let success = RDKafkaRespErr::RD_KAFKA_RESP_ERR_NO_ERROR;
    remote.mock.request_errors(RDKafkaApiKey::Produce, &[refusal, success, refusal]);
    let bridge = node.bridge(Outbound, &remote, "orders", &json!({}));
    WAIT.until("the record is a dead letter", async || bridge.progress.counts().dead_letters == 1).await;
    node.topics.publish("orders", "d").await.unwrap();
    WAIT.until("the next record arrives", async || bridge.progress.counts().copied == 3).await;
    assert_eq!(values(&remote.records("orders", 0)), ["a", "c", "d"]);
    assert_eq!(values(&node.records("bridge.out.dead-letter", 0).await), ["b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn lack_of_rights_ends_the_run_and_loses_nothing() {
    let node = node_with(&["a", "b"]).await;
    let remote = Remote::start(1);
    let refusal = RDKafkaRespErr::RD_KAFKA_RESP_ERR_TOPIC_AUTHORIZATION_FAILED;
    remote.mock.request_errors(RDKafkaApiKey::Produce, &[refusal; 10]);
    let error = node.bridge(Outbound, &remote, "orders", &json!({})).end().await.unwrap_err().0;
    assert!(error.starts_with("topic orders takes no records") && error.contains("authorization failed"), "{error}");

    remote.mock.clear_request_errors(RDKafkaApiKey::Produce);
    let bridge = node.bridge(Outbound, &remote, "orders", &json!({}));
    WAIT.until("records arrive", async || bridge.progress.counts().copied == 2).await;
    assert_eq!(values(&remote.records("orders", 0)), ["a", "b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn opposite_bridges_return_no_record() {
    let node = node_with(&["here"]).await;
    let remote = Remote::start(1);
    remote.send_values(&["there"]);
    let bridges = [Inbound, Outbound].map(|direction| node.bridge(direction, &remote, "orders", &json!({})));
    WAIT.until("both have met a copy", async || bridges.iter().all(|bridge| bridge.progress.counts().skipped == 1))
        .await;
    assert_eq!(values(&node.records("orders", 0).await), ["here", "there"]);
    assert_eq!(values(&remote.records("orders", 0)), ["there", "here"]);
}
