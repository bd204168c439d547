use serde_json::json;
use tiebeam_bridge::Direction::{Inbound, Outbound};
use tiebeam_topics::Offset;
use tiebeam_topics::group::AnnouncedMember;

use crate::local::{Node, PATIENCE, WAIT, numbered};
use crate::remote::Remote;

async fn offset(node: &Node, group: &str) -> Option<u64> {
    node.topics.committed_offset(&node.partition("orders").await, group).await.unwrap().map(Offset::get)
}

/// Commits at the source, and waits until the group has the offset `local` here.
async fn translate(node: &Node, remote: &Remote, group: &str, (source, local): (i64, u64)) {
    remote.commit(group, source);
    WAIT.until(&format!("{group} is at {local}"), async || offset(node, group).await == Some(local)).await;
}

/// The record that is too large shifts the offsets behind it.
#[tokio::test(flavor = "multi_thread")]
async fn group_follows_its_offset_at_the_source_exactly_also_after_a_kill() {
    let node = Node::start().await;
    let remote = Remote::start(1);
    remote.send_values(&["a", &"x".repeat(1_100_000)]);
    remote.send_values(&numbered("", 2..9_000));
    let bridge = node.bridge(Inbound, &remote, "orders", &json!({"groups": "billing"}));
    node.values_up_to("orders", "8999").await;
    for offsets in [(1, 1), (7_001, 7_000), (4_444, 4_443)] {
        translate(&node, &remote, "billing", offsets).await;
    }
    bridge.kill().await;
    let _bridge = node.bridge(Inbound, &remote, "orders", &json!({"groups": "billing"}));
    translate(&node, &remote, "billing", (9_000, 8_999)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn group_that_runs_here_is_moved_neither_back_nor_forward() {
    let node = Node::start().await;
    let remote = Remote::start(1);
    remote.send_values(&numbered("", 0..10));
    let member = AnnouncedMember { topic: "orders".into(), group: "joined".into(), member: "one".into() };
    node.topics.announce_members([member].into()).await.unwrap();
    let _bridge = node.bridge(Inbound, &remote, "orders", &json!({"groups": "ahead|behind|joined|later"}));
    node.values_up_to("orders", "9").await;
    for (group, own) in [("ahead", 8), ("behind", 3)] {
        translate(&node, &remote, group, (2, 2)).await;
        let partition = node.partition("orders").await;
        let own = Offset::ZERO.advance(own);
        node.topics.commit_offset(&partition, group, None, own, PATIENCE).await.unwrap();
        remote.commit(group, 5);
    }
    remote.commit("joined", 5);
    // The round that reads the second offset begins after the commits above.
    translate(&node, &remote, "later", (5, 5)).await;
    translate(&node, &remote, "later", (6, 6)).await;
    let offsets = [offset(&node, "ahead").await, offset(&node, "behind").await, offset(&node, "joined").await];
    assert_eq!(offsets, [Some(8), Some(3), None]);
}

#[tokio::test(flavor = "multi_thread")]
async fn group_passes_a_local_record_only_after_reading_it_at_the_source() {
    let node = Node::start().await;
    let remote = Remote::start(1);
    remote.send_values(&["a"]);
    let _inbound = node.bridge(Inbound, &remote, "orders", &json!({"groups": "billing"}));
    node.values_up_to("orders", "a").await;
    node.topics.publish("orders", "local").await.unwrap();
    remote.send_values(&["b"]);
    assert_eq!(node.values_up_to("orders", "b").await, ["a", "local", "b"]);
    translate(&node, &remote, "billing", (2, 1)).await;

    let _outbound = node.bridge(Outbound, &remote, "orders", &json!({}));
    WAIT.until("the source has the local record", async || remote.records("orders", 0).len() == 3).await;
    translate(&node, &remote, "billing", (3, 3)).await;
}
