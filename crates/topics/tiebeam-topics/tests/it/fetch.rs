use std::time::Duration;

use futures::FutureExt;
use tiebeam_topics::Offset;
use tiebeam_topics::fetch::{FetchReply, FetchRequest, read_batches};
use tiebeam_wire::{GroupId, NodeId};

use crate::cluster::{TopicReplicas, number, record, small_batches, with_timeout};

const SINGLE_NODE: NodeId = NodeId(1);
const NO_WAIT: Duration = Duration::ZERO;

/// One partition on one node, with batches of 7 records and the answers of some lost, so that the log holds more than
/// the partition kept.
async fn cluster_with_records(records: u64) -> TopicReplicas {
    let cluster = TopicReplicas::start(1, 1).await;
    cluster.leader(0).await;
    cluster.mesh.lose_answers(Some(3));
    let producer = cluster.producer("p", small_batches()).await;
    for n in 0..records {
        producer.send(record(n)).await.unwrap();
    }
    with_timeout(producer.flush()).await.unwrap();
    cluster.mesh.lose_answers(None);
    cluster
}

/// Would fail if the index were off by an entry anywhere, or a duplicate were returned as a batch.
#[tokio::test]
async fn fetch_works_from_every_offset() {
    let cluster = cluster_with_records(100).await;
    let mut reader = cluster.reader(0, 1);
    let group = &cluster.nodes[&SINGLE_NODE].partitions[0];
    for n in 0..100 {
        let offset = Offset::new(n).unwrap();
        let batches = reader.fetch(offset, NO_WAIT).await.unwrap();
        assert_eq!(batches.len(), 1, "exactly one whole batch is returned if the size limit is too small");
        assert_eq!(batches, read_batches(group, offset, 1).await.unwrap());
        let record = batches[0].records().find(|record| record.offset == offset).unwrap();
        assert_eq!(number(&record), n);
    }
}

#[tokio::test]
async fn fetch_stops_at_its_size() {
    let cluster = cluster_with_records(100).await;
    let size: usize = {
        let one = cluster.reader(0, 1).fetch(Offset::ZERO, NO_WAIT).await.unwrap();
        one[0].bytes().len()
    };
    let all = cluster.reader(0, 100_000).fetch(Offset::ZERO, NO_WAIT).await.unwrap();
    assert_eq!(all.iter().flat_map(|batch| batch.records()).count(), 100);
    let some = cluster.reader(0, 4 * size as u32).fetch(Offset::ZERO, NO_WAIT).await.unwrap();
    let bytes: usize = some.iter().map(|batch| batch.bytes().len()).sum();
    assert!(some.len() > 1 && some.len() < all.len() && bytes <= 4 * size, "{} batches, {bytes} bytes", some.len());
}

#[tokio::test]
async fn fetch_at_the_end_waits_for_the_next_record() {
    let cluster = cluster_with_records(5).await;
    let mut reader = cluster.reader(0, 1_000);
    let end = Offset::new(5).unwrap();
    assert_eq!(reader.fetch(end, NO_WAIT).await.unwrap(), []);
    let waiting = reader.fetch(end, Duration::from_secs(30));
    futures::pin_mut!(waiting);
    assert!((&mut waiting).now_or_never().is_none());
    let producer = cluster.producer("p", small_batches()).await;
    producer.send(record(5)).await.unwrap();
    let batches = with_timeout(waiting).await.unwrap();
    assert_eq!(batches[0].records().map(|r| number(&r)).collect::<Vec<_>>(), [5]);
}

#[tokio::test]
async fn reader_asks_the_next_replica_when_one_is_down() {
    let mut cluster = TopicReplicas::start(3, 1).await;
    let producer = cluster.producer("p", small_batches()).await;
    for n in 0..20 {
        producer.send(record(n)).await.unwrap();
    }
    with_timeout(producer.flush()).await.unwrap();
    // The reader begins with the first replica.
    cluster.stop_node(NodeId(1)).await;
    let read: Vec<u64> = cluster.read(0, 20).await.iter().map(number).collect();
    assert_eq!(read, (0..20).collect::<Vec<_>>());
}

#[tokio::test]
async fn fetch_without_a_local_replica_is_answered_with_not_here() {
    let cluster = cluster_with_records(1).await;
    let server = &cluster.nodes[&SINGLE_NODE].server;
    let request = FetchRequest { group: GroupId(9), offset: Offset::ZERO, bytes_max: 9, wait_ms: 0 };
    let answer = server.clone().answer(request.encode()).await.unwrap();
    assert_eq!(FetchReply::decode(answer).unwrap(), FetchReply::NotHere);
    assert!(server.clone().answer(vec![9, 9].into()).await.is_err());
}

/// Fails if readers of a deleted topic wait for the full time before they look for its successor.
#[tokio::test]
async fn waiting_fetch_ends_when_the_replica_is_removed() {
    let cluster = cluster_with_records(1).await;
    let node = &cluster.nodes[&SINGLE_NODE];
    let group = node.partitions[0].id();
    let request = FetchRequest { group, offset: Offset::new(1).unwrap(), bytes_max: 9, wait_ms: 30_000 };
    let mut waiting = node.server.clone().answer(request.encode());
    assert!((&mut waiting).now_or_never().is_none());
    node.server.remove(group);
    assert_eq!(FetchReply::decode(waiting.now_or_never().unwrap().unwrap()).unwrap(), FetchReply::NotHere);
}

/// Fails if records in memory wait for a thread, or if a task that serves others reads the disk.
#[test]
fn only_records_that_are_not_cached_are_read_on_another_thread() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(1).build().unwrap();
    runtime.block_on(async {
        let mut cluster = cluster_with_records(7).await;
        cluster.stop_node(SINGLE_NODE).await;
        cluster.start_node(SINGLE_NODE).await;
        cluster.leader(0).await;
        let producer = cluster.producer("q", small_batches()).await;
        producer.send(record(7)).await.unwrap();
        with_timeout(producer.flush()).await.unwrap();

        let (release, released) = std::sync::mpsc::channel::<()>();
        let mut only_thread = tiebeam_world::blocking(move || released.recv()).boxed();
        assert!((&mut only_thread).now_or_never().is_none());
        let node = &cluster.nodes[&SINGLE_NODE];
        let [mut old, new] = [0, 7].map(|offset| {
            let group = node.partitions[0].id();
            let offset = Offset::new(offset).unwrap();
            node.server.clone().answer(FetchRequest { group, offset, bytes_max: 1_000, wait_ms: 0 }.encode())
        });
        assert!((&mut old).now_or_never().is_none());
        let new = new.now_or_never().unwrap();
        drop(release);
        for answer in [new, old.await] {
            let reply = FetchReply::decode(answer.unwrap()).unwrap();
            assert!(matches!(reply, FetchReply::Batches { bytes, .. } if !bytes.is_empty()));
        }
    });
}

/// The state beside the log is rebuilt from it, and leads to the same records.
#[tokio::test]
async fn partition_is_the_same_after_a_restart() {
    let mut cluster = cluster_with_records(100).await;
    let before = cluster.nodes[&SINGLE_NODE].partitions[0].read(|p| p.clone());
    cluster.stop_node(SINGLE_NODE).await;
    cluster.start_node(SINGLE_NODE).await;
    cluster.leader(0).await;
    assert_eq!(cluster.nodes[&SINGLE_NODE].partitions[0].read(|p| p.clone()), before);
    assert_eq!(cluster.read(0, 100).await.len(), 100);
}

/// Would fail if read-ahead skipped or repeated records, or if the reader got prefetched records after it moved to
/// another offset.
#[tokio::test]
async fn read_ahead_returns_consecutive_records() {
    let cluster = cluster_with_records(300).await;
    // Small enough that each answer is full and is followed by others.
    let mut reader = cluster.reader(0, 1_000);
    let mut next = Offset::ZERO;
    let mut numbers = Vec::new();
    while next < Offset::new(300).unwrap() {
        let batches = reader.fetch(next, NO_WAIT).await.unwrap();
        numbers.extend(batches.iter().flat_map(|batch| batch.records()).map(|record| number(&record)));
        next = batches.last().unwrap().end_offset();
        if numbers.len() % 2 == 0 {
            let back = reader.fetch(Offset::ZERO, NO_WAIT).await.unwrap();
            assert_eq!(number(&back[0].records().next().unwrap()), 0);
        }
    }
    assert_eq!(numbers, (0..300).collect::<Vec<_>>());
}
