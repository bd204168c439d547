//! Tests topics that halt at their limit, and topics in memory.
#![expect(deprecated, reason = "the former ways to create and change topics must keep working")]

use std::path::{Path, PathBuf};
use std::time::Duration;

use tiebeam_node::Node;
use tiebeam_node::topics::batch::Record;
use tiebeam_node::topics::catalog::{NewTopic, Retention, TopicMeta};
use tiebeam_node::topics::producer::{ProducerConfig, ProducerError};
use tiebeam_node::topics::settings::SettingChanges;
use tiebeam_node::topics::{Cursor, Offset, PublishError, ReadOptions, Topics};
use tiebeam_node::world::timeout;
use tiebeam_testkit::{lay_out, scrape_metrics, start_node as start, until};

use crate::site;

const TOPIC: &str = "clicks";

/// Long enough for any machine.
const TIMEOUT: Duration = Duration::from_secs(120);

async fn create(topics: &Topics, partitions: u32, settings: SettingChanges) -> TopicMeta {
    let new = NewTopic { name: TOPIC.to_owned(), partitions, replicas: None, retention: Retention::default() };
    topics.create_with_settings(new, settings).await.unwrap().meta.clone()
}

/// Returns the values in the first partition from `offset` on.
async fn values(topics: &Topics, offset: u64) -> Vec<String> {
    let cursor = Cursor([(0, Offset::ZERO.advance(offset))].into());
    let page = topics.read(TOPIC, &cursor, &ReadOptions::default()).await.unwrap();
    page.records.into_iter().map(|(_, record)| String::from_utf8(record.value.unwrap().to_vec()).unwrap()).collect()
}

async fn start_all(configs: &[PathBuf]) -> Vec<Node> {
    futures::future::join_all(configs.iter().map(|config| start(config))).await
}

async fn stop_all(nodes: Vec<Node>) {
    futures::future::join_all(nodes.into_iter().map(Node::stop)).await;
}

/// Returns whether a file below `path` contains `text`.
fn is_on_disk(path: &Path, text: &str) -> bool {
    match std::fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| is_on_disk(&entry.path(), text)),
        Err(_) => String::from_utf8_lossy(&std::fs::read(path).unwrap_or_default()).contains(text),
    }
}

/// Fails if a refused record is stored later, or if a full partition disturbs another one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn halted_partition_refuses_records_until_its_limit_is_raised() {
    let (node, _dir) = site::start().await;
    let topics = node.handle().topics();
    create(topics, 2, SettingChanges::new().set("when.full", "halt").set("retention.bytes", "1048576")).await;
    let publish = async |partition, value: &str| {
        let published = topics.publish_all(TOPIC, vec![(Some(partition), Record::new(value.to_owned()))]).await;
        published.map(|positions| positions[0].offset.get())
    };
    for offset in 0..2 {
        assert_eq!(publish(0, &"x".repeat(600_000)).await.unwrap(), offset);
    }
    for offset in 0..3 {
        let (refused, accepted) = tokio::join!(publish(0, "refused"), publish(1, "beside"));
        assert!(matches!(refused, Err(PublishError::Full { partition: 0, .. })), "{refused:?}");
        assert_eq!(accepted.unwrap(), offset);
    }
    assert_eq!(values(topics, 0).await.len(), 1, "the first record is still read, and fills its page");
    assert!(scrape_metrics(node.http()).contains("\ntiebeam_topics_halted_partitions 1\n"));

    topics.update(TOPIC).set("retention.bytes", "9000000").await.unwrap();
    until("a record is accepted", async || publish(0, "later").await.is_ok()).await;
    assert_eq!(values(topics, 2).await, ["later"]);
    node.stop().await;
}

/// Fails if a topic in memory keeps more than its limit, or if the limit of the node doesn't hold.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn memory_is_bounded_and_used_again() {
    let dir = tempfile::tempdir().unwrap();
    let sections = "[topics]\nmemory_bytes = 67108864\n";
    let node = start(&lay_out(dir.path(), 1, 0, sections)[0].config).await;
    let topics = node.handle().topics();
    create(topics, 1, SettingChanges::new().set("storage", "memory").set("retention.bytes", "1000000000")).await;
    let publish = async || topics.publish(TOPIC, Record::new(vec![0; 1_000_000])).await;
    let mut megabytes = 0;
    let refusal = loop {
        match publish().await {
            Ok(_) => megabytes += 1,
            Err(error) => break error.to_string(),
        }
        assert!(megabytes < 64);
    };
    assert!(refusal.contains("memory for topics of node 1 has only its reserve left"), "{refusal}");

    topics.update(TOPIC).set("retention.bytes", "2000000").await.unwrap();
    for _ in 0..70 {
        until("a record is accepted", async || publish().await.is_ok()).await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_in_memory_survives_a_minority_and_begins_again_after_more_restarts() {
    let dir = tempfile::tempdir().unwrap();
    let laid_out = lay_out(dir.path(), 3, 0, "");
    let configs: Vec<PathBuf> = laid_out.into_iter().map(|node| node.config).collect();
    let mut nodes = start_all(&configs).await;
    let handle = nodes[0].handle().clone();
    until("the cluster has its version", async || handle.cluster().version().0 >= 3).await;
    let topics = handle.topics();
    let first = create(topics, 1, SettingChanges::new().set("storage", "memory")).await;
    let (sender, mut handled) = tokio::sync::mpsc::unbounded_channel();
    let handler = move |record: tiebeam_node::topics::group::Delivery| {
        drop(sender.send(record.value.clone().unwrap()));
        async { Ok(()) }
    };
    let group = topics.consume(TOPIC, "counter", handler).await.unwrap();
    let producer = handle.producer(TOPIC, "shop", ProducerConfig::default()).await.unwrap();
    producer.send(Record::new("volatile one")).await.unwrap();
    producer.flush().await.unwrap();

    nodes.pop().unwrap().stop().await;
    nodes.push(start(&configs[2]).await);
    let votes = |node: &Node| {
        let replicas = node.groups().unwrap().status();
        replicas.iter().any(|at| at.group == first.partitions[0].group && at.members.len() == 3 && at.applied > 6)
    };
    until("the empty replica votes again", async || nodes.iter().all(votes)).await;
    topics.publish(TOPIC, Record::new("volatile two")).await.unwrap();
    assert_eq!(values(topics, 0).await, ["volatile one", "volatile two"]);
    assert!(!is_on_disk(dir.path(), "volatile") && is_on_disk(dir.path(), TOPIC));

    stop_all(nodes.split_off(1)).await;
    nodes.extend(start_all(&configs[1..]).await);
    until("a record is accepted", async || topics.publish(TOPIC, Record::new("three")).await.is_ok()).await;
    assert_eq!(values(topics, 2).await, ["three"], "a cursor beyond the end begins again");
    until("the group goes on", async || handled.recv().await.unwrap() == "three").await;
    producer.send(Record::new("lost")).await.unwrap();
    assert!(matches!(timeout(TIMEOUT, producer.flush()).await.unwrap(), Err(ProducerError::Refused { .. })));
    group.stop().await;

    stop_all(nodes).await;
    let nodes = start_all(&configs).await;
    let topics = nodes[0].handle().topics();
    until("a record is accepted", async || topics.publish(TOPIC, Record::new("four")).await.is_ok()).await;
    assert_eq!(values(topics, 0).await, ["four"]);
    let has_recovered = || {
        let text = scrape_metrics(nodes[0].http());
        text.contains("\ntiebeam_log_recovering_replicas 0\n") && !text.contains("\ntiebeam_log_recovery_seconds 0\n")
    };
    until("the replicas on the disk have recovered", async || has_recovered()).await;
    stop_all(nodes).await;
}

/// Fails if a node is ready before it has what it missed. An operator would then stop the next one too early.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_is_ready_only_when_its_replicas_have_caught_up() {
    let dir = tempfile::tempdir().unwrap();
    let rate = "[topics]\ncopy_bytes_per_second = 16000000\n";
    let laid_out = lay_out(dir.path(), 3, 0, rate);
    let configs: Vec<PathBuf> = laid_out.into_iter().map(|node| node.config).collect();
    let mut nodes = start_all(&configs).await;
    until("all are ready", async || nodes.iter().all(|node| node.health().ready)).await;
    site::until_upgraded(&nodes[2]).await;
    let topics = nodes[0].handle().topics().clone();
    let group = create(&topics, 1, SettingChanges::new()).await.partitions[0].group;
    let applied = |node: &Node| node.groups().unwrap().status_of(group).map_or(0, |replica| replica.applied);
    topics.publish(TOPIC, Record::new("first")).await.unwrap();
    nodes.pop().unwrap().stop().await;
    for _ in 0..80 {
        topics.publish(TOPIC, Record::new(vec![7; 1_000_000])).await.unwrap();
    }
    let written = nodes.iter().map(applied).max().unwrap();
    nodes.push(start(&configs[2]).await);
    until("the node is ready", async || nodes[2].health().ready).await;
    let copied = applied(&nodes[2]);
    assert!(written > 80 && copied >= written, "{copied} of {written} entries are applied");
    stop_all(nodes).await;
}
