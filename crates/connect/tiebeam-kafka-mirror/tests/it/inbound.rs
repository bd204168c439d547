use serde_json::json;
use tiebeam_bridge::Direction::Inbound;
use tiebeam_topics::Offset;
use tiebeam_topics::batch::Record;
use tiebeam_topics::item::ItemId;

use crate::local::{Node, PATIENCE, Running, WAIT, numbered};
use crate::remote::{Remote, take_sources, unusual_records};

fn mirror(node: &Node, remote: &Remote) -> Running {
    node.bridge(Inbound, remote, "orders", &json!({}))
}

/// Returns a bridge that stores no checkpoint after its first record.
fn mirror_without_checkpoints(node: &Node, remote: &Remote) -> Running {
    node.bridge(Inbound, remote, "orders", &json!({"refresh": "5m"}))
}

#[tokio::test(flavor = "multi_thread")]
async fn records_keep_all_their_fields_and_new_topics_are_noticed() {
    let node = Node::start().await;
    let remote = Remote::start(3);
    remote.send("orders", 2, &unusual_records());
    let bridge = node.bridge(Inbound, &remote, "orders|pay.*", &json!({}));
    WAIT.until("records arrive", async || bridge.progress.counts().copied == 4).await;
    let mut copies = node.records("orders", 2).await;
    assert_eq!(take_sources(&mut copies), numbered(&format!("{}/orders/2/", remote.cluster()), 0..4));
    for copy in &mut copies {
        assert!(ItemId::carried_by(copy).is_some());
        copy.headers.pop();
    }
    assert_eq!(copies, unusual_records());

    remote.mock.create_topic("other", 1, 1).unwrap();
    remote.mock.create_topic("payments", 2, 1).unwrap();
    remote.send("payments", 0, &[Record::new("paid")]);
    assert_eq!(node.values_up_to("payments", "paid").await, ["paid"]);
    let topics = node.topics.list().await.unwrap();
    let topics: Vec<_> = topics.iter().map(|topic| (topic.name.as_str(), topic.partitions.len())).collect();
    assert_eq!(topics, [("orders", 3), ("payments", 2)]);
    WAIT.until("nothing waits", async || bridge.progress.counts().lags.values().eq(&[0; 5])).await;
    bridge.stop().await;
}

/// The record that is too large leaves a gap, so counting the copies doesn't give the position.
#[tokio::test(flavor = "multi_thread")]
async fn killed_run_continues_after_its_last_copy_among_the_records_of_others() {
    let node = Node::start().await;
    let remote = Remote::start(1);
    remote.send_values(&["a", &"x".repeat(1_100_000), "b"]);
    let bridge = mirror_without_checkpoints(&node, &remote);
    node.values_up_to("orders", "b").await;
    bridge.kill().await;
    node.topics.publish("orders", "local").await.unwrap();
    remote.send_values(&["c"]);

    let _bridge = mirror(&node, &remote);
    assert_eq!(node.values_up_to("orders", "c").await, ["a", "b", "local", "c"]);
    let [letter] = &node.dead_letters("in").await[..] else { panic!("one dead letter") };
    assert!(letter.ends_with("more than a batch of at most 1048576 has room for"), "{letter}");
}

#[tokio::test(flavor = "multi_thread")]
async fn killed_run_repeats_no_copy_that_was_deleted_meanwhile() {
    let node = Node::start().await;
    let remote = Remote::start(1);
    remote.send_values(&["a", "b"]);
    let bridge = mirror_without_checkpoints(&node, &remote);
    node.values_up_to("orders", "b").await;
    bridge.kill().await;
    node.topics.delete_records(&node.partition("orders").await, Offset::MAX, PATIENCE).await.unwrap();
    remote.send_values(&["c"]);

    let _bridge = mirror(&node, &remote);
    assert_eq!(node.values_up_to("orders", "c").await, ["c"]);
}

/// The deletion stands for a restore from a backup that lacks the copies.
#[tokio::test(flavor = "multi_thread")]
async fn record_that_is_copied_again_keeps_its_idempotency_key() {
    let node = Node::start().await;
    let remote = Remote::start(1);
    let equal = Record { timestamp_ms: 5, ..Record::new("tea") };
    remote.send("orders", 0, &[equal.clone(), equal, Record::new("last")]);

    let mut keys = Vec::new();
    for _ in 0..2 {
        let bridge = mirror(&node, &remote);
        node.values_up_to("orders", "last").await;
        bridge.stop().await;
        for record in node.records("orders", 0).await {
            keys.push(node.topics.idempotency_key("orders", 0, &record).await.unwrap());
        }
        node.topics.delete("orders").await.unwrap();
    }
    assert_eq!(keys[..3], keys[3..]);
    assert_ne!(keys[0], keys[1]);
}

#[tokio::test(flavor = "multi_thread")]
async fn former_run_that_still_writes_is_fenced() {
    let node = Node::start().await;
    let remote = Remote::start(1);
    remote.send_values(&["a"]);
    let former = mirror_without_checkpoints(&node, &remote);
    node.values_up_to("orders", "a").await;
    let later = mirror_without_checkpoints(&node, &remote);
    WAIT.until("the later run has opened the partition", async || !later.progress.counts().lags.is_empty()).await;
    remote.send_values(&["b", "c"]);

    let error = former.end().await.unwrap_err();
    assert_eq!(error.0, "partition 0 of orders takes no records: a later run has taken over");
    assert_eq!(node.values_up_to("orders", "c").await, ["a", "b", "c"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn source_that_was_created_again_is_copied_from_its_start_and_reported() {
    let node = Node::start().await;
    let mut expected = Vec::new();
    for values in [numbered("first", 0..3), numbered("longer", 0..5), numbered("shorter", 0..2)] {
        let remote = Remote::start(1);
        remote.send_values(&values);
        expected.extend(values);
        let bridge = mirror_without_checkpoints(&node, &remote);
        assert_eq!(node.values_up_to("orders", expected.last().unwrap()).await, expected);
        bridge.stop().await;
    }
    let lost = "records of the Kafka partition orders/0 may be lost: it was created again or truncated, and is copied";
    assert_eq!(
        node.dead_letters("in").await,
        [
            format!("{lost} from its start: it has another record at offset 0"),
            format!("{lost} from its start: it ends at offset 2, before records that were copied"),
        ]
    );
}

/// The mock broker keeps 5 MiB of each partition.
#[tokio::test(flavor = "multi_thread")]
async fn records_that_the_source_has_deleted_unread_are_reported() {
    let node = Node::start().await;
    let remote = Remote::start(1);
    remote.send_values(&["a"]);
    let bridge = mirror(&node, &remote);
    node.values_up_to("orders", "a").await;
    bridge.stop().await;
    (0..7).for_each(|_| remote.send_values(&["x".repeat(1_000_000)]));
    remote.send_values(&["z"]);

    let _bridge = mirror(&node, &remote);
    assert_eq!(node.values_up_to("orders", "z").await.len(), 7);
    let reason = "its offsets from 1 up to 3 were deleted before they were read";
    assert_eq!(
        node.dead_letters("in").await,
        [format!("records of the Kafka partition orders/0 may be lost: {reason}")]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_copy_is_made_again() {
    let node = Node::start().await;
    let remote = Remote::start(1);
    remote.send_values(&["a", "b"]);
    let _bridge = mirror(&node, &remote);
    node.values_up_to("orders", "b").await;
    node.topics.admin().delete("orders").await.unwrap();
    assert_eq!(node.values_up_to("orders", "b").await, ["a", "b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn broker_that_is_down_ends_the_run_with_the_reason() {
    let node = Node::start().await;
    let remote = Remote::start(1);
    let bridge = node.bridge(Inbound, &remote, "orders", &json!({"timeout": "3s"}));
    WAIT.until("it is connected", async || bridge.progress.counts().is_connected).await;
    remote.mock.broker_down(1).unwrap();
    let error = bridge.end().await.unwrap_err().0;
    assert!(error.contains(&format!(" at {}: ", remote.address())) && error.contains("Connection refused"), "{error}");
}
