//! Tests what Kafka's clients see while a broker is down, and the lag of their groups.
#![expect(deprecated, reason = "the former ways to create and change topics must keep working")]

use std::time::Duration;

use kafka_protocol::ResponseError;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::metadata_response::MetadataResponsePartition;
use kafka_protocol::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use kafka_protocol::messages::{BrokerId, GroupId, MetadataRequest, OffsetCommitRequest};
use tiebeam_node::topics::batch::Record;
use tiebeam_node::topics::catalog::{NewTopic, Retention};
use tiebeam_node::topics::{ReadOptions, Start};
use tiebeam_testkit::{scrape_metrics, until};
use tokio::io::AsyncReadExt;

use super::client::{Client, batch, create, fetch, produce, topic_name};
use super::cluster;
use crate::site;

/// Longest wait for a state. It only affects how long a failing test takes.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Asks for the partitions of `topic` until `holds` is true for them.
pub(super) async fn metadata_when(
    client: &mut Client,
    topic: &str,
    holds: impl Fn(&[MetadataResponsePartition]) -> bool,
) -> Vec<MetadataResponsePartition> {
    let began = tiebeam_world::now();
    loop {
        let topics = client.call(MetadataRequest::default().with_topics(None), 12).await.topics;
        let partitions = topics.into_iter().find(|of| of.name == Some(topic_name(topic))).unwrap().partitions;
        if holds(&partitions) {
            return partitions;
        }
        assert!(tiebeam_world::now().since(began) < TIMEOUT, "{partitions:?}");
        tiebeam_world::sleep(Duration::from_millis(100)).await;
    }
}

/// Fails if monitors see a dead broker in sync, or if clients send requests to a partition that can't answer.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_broker_is_not_in_sync_and_its_only_partition_has_no_leader() {
    let dir = tempfile::tempdir().unwrap();
    let [first, second, third] = Box::pin(cluster::start(dir.path())).await;
    let mut client = Client::connect(first.kafka().unwrap()).await;
    while client.call(MetadataRequest::default().with_topics(None), 12).await.brokers.len() < 3 {}
    create(&first, "orders").await;
    let topics = first.handle().topics().clone();
    let new =
        NewTopic { name: "scratch".to_owned(), partitions: 3, replicas: Some(1), retention: Retention::default() };
    topics.create_with(new).await.unwrap();
    topics.publish_all("scratch", vec![(None, Record::new("x")); 90]).await.unwrap();
    metadata_when(&mut client, "orders", |of| of[0].isr_nodes.len() == 3).await;

    third.stop().await;
    let orders = metadata_when(&mut client, "orders", |of| of[0].isr_nodes == [BrokerId(1), BrokerId(2)]).await;
    assert_eq!((orders[0].replica_nodes.len(), &*orders[0].offline_replicas), (3, &[BrokerId(3)][..]));
    let scratch = metadata_when(&mut client, "scratch", |all| all.iter().any(|of| of.leader_id == -1)).await;
    for partition in scratch {
        let index = partition.partition_index;
        let is_lost = partition.replica_nodes == [BrokerId(3)];
        let code = |error: ResponseError| if is_lost { error.code() } else { 0 };
        assert_eq!(
            (partition.leader_id == -1, partition.error_code),
            (is_lost, code(ResponseError::LeaderNotAvailable))
        );
        // Without knowing that it is offline, the broker would wait, and answer with a timeout.
        let mut request = produce("scratch", batch(&["y"]), -1);
        request.topic_data[0].partition_data[0].index = index;
        let produced = client.call(request, 9).await;
        assert_eq!(produced.responses[0].partition_responses[0].error_code, code(ResponseError::NotLeaderOrFollower));
        let mut request = fetch("scratch", 0, 0);
        request.topics[0].partitions[0].partition = index;
        let fetched = client.call(request, 12).await;
        assert_eq!(fetched.responses[0].partitions[0].error_code, code(ResponseError::NotLeaderOrFollower));
    }

    // If each page waited 5 s for the offline partition, they would take five times as long as they may.
    let read = async {
        let mut cursor = topics.cursor("scratch", Start::Beginning, None).await.unwrap();
        for _ in 0..60 {
            let options = ReadOptions { records_max: 1, ..ReadOptions::default() };
            cursor = topics.read("scratch", &cursor, &options).await.unwrap().next;
        }
    };
    tiebeam_world::timeout(TIMEOUT, read).await.unwrap();
    second.stop().await;
    first.stop().await;
}

/// Fails if a consumer that never gets to its first commit looks as if it had nothing to do.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lag_includes_a_partition_without_a_commit() {
    let (node, _dir) = site::start().await;
    let topics = node.handle().topics();
    while topics.create("orders", 3).await.is_err() {}
    for (partition, count) in [(0, 10), (1, 500)] {
        topics.publish_all("orders", vec![(Some(partition), Record::new("x")); count]).await.unwrap();
    }
    let partition = OffsetCommitRequestPartition::default().with_partition_index(0).with_committed_offset(7);
    let topic = OffsetCommitRequestTopic::default().with_name(topic_name("orders")).with_partitions(vec![partition]);
    let commit = OffsetCommitRequest::default().with_group_id(GroupId("billing".into())).with_topics(vec![topic]);
    let committed = Client::connect(node.kafka().unwrap()).await.call(commit, 8).await;
    assert_eq!(committed.topics[0].partitions[0].error_code, 0);

    let group = topics.group("orders", "billing").await.unwrap();
    let lags: Vec<_> = group.partitions.iter().map(|(partition, at)| (*partition, at.lag)).collect();
    assert_eq!(lags, [(0, 3), (1, 500)]);
    // Metrics show the cached health, which may be older than the commit.
    let series = "\ntiebeam_health_unread_records{topic=\"orders\",consumer=\"billing\"} 500\n";
    until(series, async || scrape_metrics(node.http()).contains(series)).await;
    let reset = topics.reset_group("orders", "billing", Start::End, None).await.unwrap();
    assert_eq!(reset.partitions.values().map(|at| at.lag).collect::<Vec<_>>(), [0, 0, 0]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_without_a_majority_describes_a_known_topic_and_never_lists_none() {
    let dir = tempfile::tempdir().unwrap();
    let [first, second, third] = Box::pin(cluster::start(dir.path())).await;
    create(&first, "orders").await;
    let mut client = Client::connect(first.kafka().unwrap()).await;
    assert_eq!(client.produce("orders", batch(&["a"])).await.error_code, 0);
    while client.call(MetadataRequest::default().with_topics(None), 12).await.brokers.len() < 3 {}
    second.stop().await;
    third.stop().await;
    // The broker closes its connections once, which must not hit the requests below.
    assert_eq!(tiebeam_world::timeout(TIMEOUT, client.stream.read(&mut [0; 1])).await.unwrap().unwrap(), 0);
    let mut client = Client::connect(first.kafka().unwrap()).await;
    client.send(&MetadataRequest::default().with_topics(None), 12).await;
    assert_eq!(client.stream.read(&mut [0; 1]).await.unwrap(), 0);

    let mut client = Client::connect(first.kafka().unwrap()).await;
    let began = tiebeam_world::now();
    let topics = vec![MetadataRequestTopic::default().with_name(Some(topic_name("orders")))];
    let known = client.call(MetadataRequest::default().with_topics(Some(topics)), 12).await.topics.remove(0);
    assert_eq!(known.partitions[0].error_code, ResponseError::LeaderNotAvailable.code());
    assert!(tiebeam_world::now().since(began) < Duration::from_secs(14), "it has waited for the key store");
    first.stop().await;
}

/// Fails if a client goes on waiting at a broker that is cut off, or forgets the other brokers there.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn broker_without_a_majority_sends_its_clients_to_the_brokers_that_it_knew() {
    let dir = tempfile::tempdir().unwrap();
    let [first, second, third] = Box::pin(cluster::start(dir.path())).await;
    let mut waiting = Client::connect(first.kafka().unwrap()).await;
    while waiting.call(MetadataRequest::default().with_topics(None), 12).await.brokers.len() < 3 {}
    // The node must have served before it can withdraw.
    create(&first, "first").await;
    second.stop().await;
    third.stop().await;
    assert_eq!(tiebeam_world::timeout(TIMEOUT, waiting.stream.read(&mut [0; 1])).await.unwrap().unwrap(), 0);

    let mut client = Client::connect(first.kafka().unwrap()).await;
    let unknown = vec![MetadataRequestTopic::default().with_name(Some(topic_name("orders")))];
    let metadata = client.call(MetadataRequest::default().with_topics(Some(unknown)), 12).await;
    assert_eq!(metadata.topics[0].error_code, ResponseError::LeaderNotAvailable.code());
    assert_eq!(metadata.brokers.iter().map(|broker| broker.node_id.0).collect::<Vec<_>>(), [1, 2, 3]);
    assert_eq!(metadata.controller_id, BrokerId(2));
    assert_eq!(tiebeam_world::timeout(TIMEOUT, client.stream.read(&mut [0; 1])).await.unwrap().unwrap(), 0);
    first.stop().await;
}
