use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_log::Client;
use tiebeam_topics::batch::{BatchBuilder, Compression, Record};
use tiebeam_topics::catalog::{NewTopic, Retention, TopicAdmin, TopicError, TopicMeta};
use tiebeam_topics::fetch::{FetchRequest, FetchServer, FetchTransport};
use tiebeam_topics::group::{AnnouncedMember, Coordinator, JoinError, Member};
use tiebeam_topics::partition::append;
use tiebeam_topics::{Cursor, Offset, ReadOptions, Topics};
use tiebeam_wire::{ClusterVersion, NodeId, Role};

use crate::cluster::{StaticCatalog, TOPIC, TopicReplicas, record, small_batches, wait_until, with_timeout};
use crate::edge::connect;

/// Fails if a reader gets an empty page, and so believes that it has seen all acknowledged records.
#[tokio::test]
async fn read_fails_if_only_a_replica_that_is_behind_answers() {
    let cluster = TopicReplicas::start(3, 1).await;
    let leader = cluster.leader(0).await;
    let (id, follower) = cluster.nodes.iter().find(|(id, _)| **id != leader).unwrap();
    cluster.mesh.cut_off(*id);
    let producer = cluster.producer("p", small_batches()).await;
    producer.send(record(0)).await.unwrap();
    with_timeout(producer.flush()).await.unwrap();
    // The leader would otherwise send the record with its watermarks.
    cluster.nodes[&leader].server.remove(cluster.topic.partitions[0].group);

    let client = Client::new(cluster.mesh.of(NodeId(99), Role::Edge));
    let replica = OneReplica(follower.server.clone());
    let catalog = Arc::new(StaticCatalog(cluster.topic.clone()));
    let topics = Topics::new(client, Arc::new(replica), catalog.clone(), catalog, "reader".to_owned());
    let cursor = Cursor([(0, Offset::ZERO)].into());
    let options = ReadOptions::default();
    assert_eq!(
        topics.read(TOPIC, &cursor, &options).await.unwrap_err().to_string(),
        "partition 0 of timber can't be read: the replica that answered doesn't have offset 0 yet"
    );

    cluster.mesh.heal(*id);
    wait_until(&follower.partitions[0], |partition| partition.end().get() == 1).await;
    assert_eq!(topics.read(TOPIC, &cursor, &options).await.unwrap().records.len(), 1);
}

/// The bytes are in headers, which the page itself doesn't count, so its length shows what was decoded.
#[tokio::test]
async fn read_decodes_no_more_compressed_batches_than_its_limit_takes() {
    let cluster = TopicReplicas::start(1, 1).await;
    let producer = cluster.producer("p", small_batches()).await.with_compression(Compression::Lz4);
    for n in 0..20 {
        producer.send(record(n).with_header("large", vec![0; 30_000])).await.unwrap();
        with_timeout(producer.flush()).await.unwrap();
    }
    let client = Client::new(cluster.mesh.of(NodeId(99), Role::Edge));
    let replica = OneReplica(cluster.nodes[&cluster.leader(0).await].server.clone());
    let catalog = Arc::new(StaticCatalog(cluster.topic.clone()));
    let topics = Topics::new(client, Arc::new(replica), catalog.clone(), catalog, "reader".to_owned());
    let options = ReadOptions { bytes_max: 100_000, ..ReadOptions::default() };
    let page = topics.read(TOPIC, &Cursor([(0, Offset::ZERO)].into()), &options).await.unwrap();
    assert_eq!(page.records.len(), 4);
}

#[tokio::test]
async fn page_is_full_wherever_it_begins_and_ends_within_batches() {
    const RECORDS: u64 = 20;
    let cluster = TopicReplicas::start(1, 1).await;
    let producer = cluster.producer("p", small_batches()).await;
    for n in 0..RECORDS {
        producer.send(record(n)).await.unwrap();
    }
    with_timeout(producer.flush()).await.unwrap();
    let client = Client::new(cluster.mesh.of(NodeId(99), Role::Edge));
    let replica = OneReplica(cluster.nodes[&cluster.leader(0).await].server.clone());
    let catalog = Arc::new(StaticCatalog(cluster.topic.clone()));
    let topics = Topics::new(client, Arc::new(replica), catalog.clone(), catalog, "reader".to_owned());
    for from in 0..RECORDS {
        for records_max in [1, 7, 8, 30] {
            let cursor = Cursor([(0, Offset::ZERO.advance(from))].into());
            let page =
                topics.read(TOPIC, &cursor, &ReadOptions { records_max, ..ReadOptions::default() }).await.unwrap();
            let offsets: Vec<u64> = page.records.iter().map(|(_, record)| record.offset.get()).collect();
            assert_eq!(offsets, (from..RECORDS).take(records_max).collect::<Vec<_>>());
        }
    }
}

/// Appends `count` batches to the first partition, each with one record of `bytes`.
async fn publish(cluster: &TopicReplicas, count: usize, bytes: usize) {
    publish_to(cluster, 0, count, bytes).await;
}

async fn publish_to(cluster: &TopicReplicas, partition: usize, count: usize, bytes: usize) {
    let group = &cluster.nodes[&with_timeout(cluster.leader(partition)).await].partitions[partition];
    let mut batch = BatchBuilder::default();
    batch.push(&Record::new(vec![0; bytes])).unwrap();
    let command = append(&batch.build(None).unwrap());
    for _ in 0..count {
        group.propose(command.clone()).await.unwrap();
    }
}

async fn read_offsets(topics: &Topics, from: u64, records_max: usize) -> Vec<u64> {
    let cursor = Cursor([(0, Offset::ZERO.advance(from))].into());
    let options = ReadOptions { records_max, ..ReadOptions::default() };
    let page = with_timeout(topics.read(TOPIC, &cursor, &options)).await.unwrap();
    page.records.iter().map(|(_, record)| record.offset.get()).collect()
}

#[tokio::test]
async fn page_takes_one_request_and_moves_only_its_records() {
    let cluster = TopicReplicas::start(1, 2).await;
    publish(&cluster, 30, 5_000).await;
    let (topics, link) = connect(&cluster, ClusterVersion::NEWEST);
    link.holds_fetches.store(true, Relaxed);

    assert_eq!(read_offsets(&topics, 5, 10).await, (5..15).collect::<Vec<_>>());
    assert_eq!(link.requests.load(Relaxed), 1);
    assert_eq!(link.answer_bytes.load(Relaxed) / 5_000, 10);
}

#[tokio::test]
async fn large_page_comes_whole_with_the_leaders_answer() {
    let cluster = TopicReplicas::start(1, 2).await;
    publish(&cluster, 4, 200_000).await;
    let (topics, link) = connect(&cluster, ClusterVersion::NEWEST);
    link.holds_fetches.store(true, Relaxed);

    assert_eq!(read_offsets(&topics, 0, 10).await, [0, 1, 2, 3]);
    assert_eq!(link.requests.load(Relaxed), 1);
}

#[tokio::test]
async fn page_of_many_partitions_is_full_and_moves_little_more_than_its_records() {
    let cluster = TopicReplicas::start(1, 9).await;
    let (topics, link) = connect(&cluster, ClusterVersion::NEWEST);
    let cursor = Cursor((0..8).map(|partition| (partition, Offset::ZERO)).collect());
    let options = ReadOptions { records_max: 16, ..ReadOptions::default() };

    for partition in 0..8 {
        publish_to(&cluster, partition, 16, 5_000).await;
        let before = link.answer_bytes.load(Relaxed);
        let page = with_timeout(topics.read(TOPIC, &cursor, &options)).await.unwrap();

        let filled = partition + 1;
        let moved = (link.answer_bytes.load(Relaxed) - before) / 5_000;
        assert_eq!(page.records.len(), 16 / filled * filled);
        assert!(moved <= 32, "{moved} records of {filled} partitions were moved");
    }
}

/// Fails if a leader answers from its own state without a majority.
#[tokio::test]
async fn page_has_the_records_of_a_new_leader_although_the_reader_knows_the_old_one() {
    let mut cluster = TopicReplicas::start(3, 2).await;
    publish(&cluster, 1, 10).await;
    let (topics, _) = connect(&cluster, ClusterVersion::NEWEST);
    assert_eq!(read_offsets(&topics, 0, 10).await, [0]);

    let old = cluster.leader(0).await;
    cluster.mesh.cut_off(old);
    let _deposed = cluster.nodes.remove(&old);
    publish(&cluster, 1, 10).await;

    cluster.mesh.heal(old);
    assert_eq!(read_offsets(&topics, 0, 10).await, [0, 1]);
}

/// Answers all fetches from one replica, without waiting for records.
struct OneReplica(FetchServer);

impl FetchTransport for OneReplica {
    fn fetch(&self, _: NodeId, body: Bytes, _: Duration) -> BoxFuture<'static, Result<Bytes, String>> {
        self.0.clone().answer(FetchRequest { wait_ms: 0, ..FetchRequest::decode(&body).unwrap() }.encode())
    }
}

impl TopicAdmin for StaticCatalog {
    fn list(&self) -> BoxFuture<'_, Result<Vec<TopicMeta>, TopicError>> {
        unreachable!()
    }

    fn create(&self, _: NewTopic) -> BoxFuture<'_, Result<TopicMeta, TopicError>> {
        unreachable!()
    }

    fn alter<'a>(&'a self, _: &'a str, _: Retention) -> BoxFuture<'a, Result<TopicMeta, TopicError>> {
        unreachable!()
    }

    fn add_partitions<'a>(&'a self, _: &'a str, _: u32) -> BoxFuture<'a, Result<TopicMeta, TopicError>> {
        unreachable!()
    }

    fn delete<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<(), TopicError>> {
        unreachable!()
    }
}

impl Coordinator for StaticCatalog {
    fn join<'a>(&'a self, _: &'a str, _: &'a str, _: u32) -> BoxFuture<'a, Result<Member, JoinError>> {
        unreachable!()
    }

    fn announce(&self, _: BTreeSet<AnnouncedMember>) -> BoxFuture<'_, Result<(), JoinError>> {
        unreachable!()
    }

    fn members<'a>(&'a self, _: &'a str) -> BoxFuture<'a, Result<Vec<(String, String)>, JoinError>> {
        unreachable!()
    }
}
