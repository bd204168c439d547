use std::time::Duration;

use futures::{FutureExt, StreamExt};
use tiebeam_topics::batch::{PushError, Record};
use tiebeam_topics::partition_of;
use tiebeam_topics::producer::{Producer, ProducerConfig, ProducerError, SendError};
use tiebeam_topics::settings::{TopicSettings, WhenFull};
use tiebeam_wire::NodeId;

use crate::cluster::{TopicReplicas, number, record, small_batches, with_timeout};

const SINGLE_NODE: NodeId = NodeId(1);

/// Would fail if the partition did not recognise a batch that was sent again: every third answer is lost.
#[tokio::test]
async fn records_are_kept_once_and_in_order_though_answers_are_lost() {
    let cluster = TopicReplicas::start(1, 1).await;
    cluster.leader(0).await;
    cluster.mesh.lose_answers(Some(3));
    let producer = cluster.producer("p", small_batches()).await;
    for n in 0..300 {
        producer.send(record(n)).await.unwrap();
    }
    with_timeout(producer.flush()).await.unwrap();
    let read: Vec<u64> = cluster.read(0, 300).await.iter().map(number).collect();
    assert_eq!(read, (0..300).collect::<Vec<_>>());
    let counters = cluster.nodes[&SINGLE_NODE].partitions[0].read(|p| p.counters());
    assert_eq!(counters.records, 300);
    assert!(counters.duplicates > 0, "no answer was lost: {counters:?}");
    assert_eq!(producer.counters().records, 300);
    // With several requests in flight, the answer to a repetition can be lost too.
    assert!((1..=counters.duplicates).contains(&producer.counters().duplicates));
}

/// Fails if a refusal ends the producer, or makes it lose or repeat a record.
#[tokio::test]
async fn producer_reports_a_full_partition_and_continues_when_there_is_room() {
    let cluster = TopicReplicas::start(1, 1).await;
    let settings = cluster.nodes[&SINGLE_NODE].partitions[0].read(|partition| partition.settings().clone());
    let mut halting = TopicSettings::default();
    halting.when_full = WhenFull::Halt;
    halting.retention.max_bytes = Some(1);
    settings.set(halting);
    let producer = cluster.producer("p", small_batches()).await;
    for n in 0..100 {
        producer.send(record(n)).await.unwrap();
    }
    assert!(matches!(with_timeout(producer.flush()).await, Err(ProducerError::Full { partition: 0, .. })));
    assert_eq!(producer.counters().batches, 1);

    settings.set(TopicSettings::default());
    let flushed = async {
        while producer.flush().await.is_err_and(|error| error.is_retryable()) {
            tiebeam_world::sleep(Duration::from_millis(5)).await;
        }
    };
    with_timeout(flushed).await;
    assert!(cluster.read(0, 100).await.iter().map(number).eq(0..100));
    assert_eq!(producer.counters().records, 100);
}

#[tokio::test]
async fn records_of_a_key_get_into_its_partition() {
    let cluster = TopicReplicas::start(1, 3).await;
    let producer = cluster.producer("p", small_batches()).await;
    for n in 0..60_u64 {
        let key = Some(format!("key-{}", n % 10).into());
        producer.send(Record { key, ..record(n) }).await.unwrap();
    }
    with_timeout(producer.flush()).await.unwrap();
    let mut seen = 0;
    for (partition, group) in cluster.nodes[&SINGLE_NODE].partitions.iter().enumerate() {
        let count = group.read(|p| p.end().get()) as usize;
        for record in cluster.read(partition, count).await {
            assert_eq!(partition_of(record.key.as_deref().unwrap(), 3) as usize, partition);
            seen += 1;
        }
    }
    assert_eq!(seen, 60);
}

#[tokio::test]
async fn records_without_key_are_spread_round_robin() {
    let cluster = TopicReplicas::start(1, 3).await;
    let producer = cluster.producer("p", small_batches()).await;
    for n in 0..30 {
        producer.send(record(n)).await.unwrap();
    }
    with_timeout(producer.flush()).await.unwrap();
    let ends = cluster.nodes[&SINGLE_NODE].partitions.iter().map(|group| group.read(|p| p.end().get()));
    assert_eq!(ends.collect::<Vec<_>>(), [10, 10, 10]);
}

/// A producer crashes repeatedly with records in flight, and skips the stored ones after each restart.
#[tokio::test]
async fn restarted_producer_continues_where_it_stopped() {
    let cluster = TopicReplicas::start(1, 1).await;
    cluster.mesh.lose_answers(Some(4));
    for run in 0..5 {
        let producer = cluster.producer("p", small_batches()).await;
        let stored = with_timeout(producer.appended(0)).await.unwrap();
        assert_eq!(producer.last_sequence(0).await.unwrap(), stored.checked_sub(1).map(|last| last as i32));
        for n in stored..(run + 1) * 100 {
            producer.send(record(n)).await.unwrap();
        }
        if run == 4 {
            with_timeout(producer.flush()).await.unwrap();
        }
    }
    let read: Vec<u64> = cluster.read(0, 500).await.iter().map(number).collect();
    assert_eq!(read, (0..500).collect::<Vec<_>>());
    assert_eq!(cluster.nodes[&SINGLE_NODE].partitions[0].read(|p| p.counters().records), 500);
}

#[tokio::test]
async fn producer_whose_name_was_opened_again_is_fenced() {
    let cluster = TopicReplicas::start(1, 1).await;
    let old = cluster.producer("p", small_batches()).await;
    old.send(record(0)).await.unwrap();
    with_timeout(old.flush()).await.unwrap();
    let new = cluster.producer("p", small_batches()).await;
    assert_eq!(with_timeout(new.appended(0)).await, Ok(1));
    old.send(record(1)).await.unwrap();
    let fenced = ProducerError::Fenced { producer: "p".to_owned(), partition: 0 };
    assert_eq!(with_timeout(old.flush()).await, Err(fenced.clone()));
    assert_eq!(with_timeout(old.send(record(2))).await, Err(SendError::Stopped(fenced)));
    new.send(record(1)).await.unwrap();
    with_timeout(new.flush()).await.unwrap();
    assert_eq!(cluster.read(0, 2).await.iter().map(number).collect::<Vec<_>>(), [0, 1]);
}

/// Would fail if the buffer of an unreachable partition had no limit: ten records wait in it, and the sender of the
/// eleventh waits.
#[tokio::test]
async fn sender_waits_while_the_buffer_is_full() {
    let cluster = TopicReplicas::start(1, 1).await;
    cluster.leader(0).await;
    cluster.mesh.cut_off(SINGLE_NODE);
    let producer = cluster.producer("p", ProducerConfig { buffer_records_max: 10, ..small_batches() }).await;
    for n in 0..10 {
        assert_eq!(producer.send(record(n)).now_or_never(), Some(Ok(())));
    }
    let waiting = producer.send(record(10));
    futures::pin_mut!(waiting);
    assert_eq!((&mut waiting).now_or_never(), None);
    cluster.mesh.heal(SINGLE_NODE);
    with_timeout(waiting).await.unwrap();
    with_timeout(producer.flush()).await.unwrap();
    assert_eq!(cluster.read(0, 11).await.len(), 11);
}

/// Returns a producer that lingers for longer than a test takes, after its first batch.
async fn lingering(cluster: &TopicReplicas, name: &str, config: ProducerConfig) -> Producer {
    let producer = cluster.producer(name, config).await.with_linger(Duration::from_hours(1));
    // The first record follows no batch.
    with_timeout(producer.send_with_receipt(None, record(0)).await.unwrap().wait()).await.unwrap();
    producer
}

#[tokio::test]
async fn lingering_ends_with_a_full_batch_or_buffer() {
    let cluster = TopicReplicas::start(1, 1).await;
    let usual = ProducerConfig::default;
    let configs =
        [ProducerConfig { batch_records_max: 5, ..usual() }, ProducerConfig { buffer_records_max: 5, ..usual() }];
    for (name, config) in ["batch", "buffer"].into_iter().zip(configs) {
        let producer = lingering(&cluster, name, config).await;
        let receipt = producer.send_with_receipt(None, record(1)).await.unwrap();
        for n in 2..=5 {
            tiebeam_world::sleep(Duration::from_millis(20)).await;
            assert_eq!(producer.counters().batches, 1, "{name}");
            producer.send(record(n)).await.unwrap();
        }
        with_timeout(receipt.wait()).await.unwrap();
    }
}

#[tokio::test]
async fn lingering_ends_when_callers_wait_for_room() {
    let cluster = TopicReplicas::start(1, 1).await;
    let config = ProducerConfig { batch_bytes_max: 1_000, buffer_bytes_max: 1_000, ..ProducerConfig::default() };
    let producer = lingering(&cluster, "p", config).await;
    let sends = (0..4).map(|_| producer.send(Record::new(vec![0; 600])));
    with_timeout(futures::future::try_join_all(sends)).await.unwrap();
}

#[tokio::test]
async fn lingering_ends_on_request_for_the_records_before_it() {
    let cluster = TopicReplicas::start(1, 1).await;
    let producer = lingering(&cluster, "p", ProducerConfig::default()).await;
    let receipt = producer.send_with_receipt(None, record(1)).await.unwrap();
    producer.send_now();
    with_timeout(receipt.wait()).await.unwrap();
    producer.send(record(2)).await.unwrap();
    tiebeam_world::sleep(Duration::from_millis(100)).await;
    assert_eq!(producer.counters().batches, 2);
    with_timeout(producer.flush()).await.unwrap();
}

#[tokio::test]
async fn lingering_ends_when_its_time_is_over() {
    let cluster = TopicReplicas::start(1, 1).await;
    let time = Duration::from_millis(300);
    let producer = cluster.producer("p", ProducerConfig::default()).await.with_linger(time);
    with_timeout(producer.appended(0)).await.unwrap();
    let began = tiebeam_world::now();
    for n in 0..2 {
        with_timeout(producer.send_with_receipt(None, record(n)).await.unwrap().wait()).await.unwrap();
    }
    assert!(tiebeam_world::now().since(began) >= time);
}

#[tokio::test]
async fn buffered_bytes_are_limited() {
    let cluster = TopicReplicas::start(1, 1).await;
    cluster.leader(0).await;
    cluster.mesh.cut_off(SINGLE_NODE);
    let config = ProducerConfig { buffer_bytes_max: 10_000, batch_bytes_max: 5_000, ..small_batches() };
    let producer = cluster.producer("p", config).await;
    let large = || Record { value: Some(vec![7; 4_000].into()), ..Record::default() };
    assert_eq!(producer.send(large()).now_or_never(), Some(Ok(())));
    assert_eq!(producer.send(large()).now_or_never(), Some(Ok(())));
    assert_eq!(producer.send(large()).now_or_never(), None);
}

/// Would fail if records released their reserved bytes before they are acknowledged.
#[tokio::test]
async fn bytes_in_flight_count_as_buffered() {
    let cluster = TopicReplicas::start(1, 1).await;
    // An attempt must be able to succeed in this time, also on a busy machine.
    let attempt_timeout = Duration::from_millis(500);
    let config =
        ProducerConfig { buffer_bytes_max: 10_000, batch_bytes_max: 9_000, attempt_timeout, ..small_batches() };
    let producer = cluster.producer("p", config).await;
    with_timeout(producer.appended(0)).await.unwrap();
    let before = producer.counters().retries;
    cluster.mesh.cut_off(SINGLE_NODE);
    let large = || Record { value: Some(vec![7; 4_000].into()), ..Record::default() };
    assert_eq!(producer.send(large()).now_or_never(), Some(Ok(())));
    assert_eq!(producer.send(large()).now_or_never(), Some(Ok(())));
    while producer.counters().retries == before {
        tiebeam_world::sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(producer.send(large()).now_or_never(), None);
    cluster.mesh.heal(SINGLE_NODE);
    with_timeout(producer.send(large())).await.unwrap();
    with_timeout(producer.flush()).await.unwrap();
    assert_eq!(producer.counters().records, 3);
}

#[tokio::test]
async fn record_beyond_a_limit_is_refused_and_others_follow() {
    let cluster = TopicReplicas::start(1, 1).await;
    let producer = cluster.producer("p", ProducerConfig { batch_bytes_max: 1_000, ..small_batches() }).await;
    let large = Record { value: Some(vec![7; 1_000].into()), ..Record::default() };
    let refused = producer.send(large).await;
    assert!(matches!(refused, Err(SendError::Record(PushError::TooLarge { limit: 1_000, .. }))), "{refused:?}");
    assert_eq!(producer.send_to(1, record(0)).await, Err(SendError::NoPartition(1)));
    producer.send(record(0)).await.unwrap();
    with_timeout(producer.flush()).await.unwrap();
}

/// The leader crashes twice with batches in flight. Would fail if an acknowledged record were lost, or one stored
/// twice.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_survive_leader_crashes() {
    let mut cluster = TopicReplicas::start(3, 1).await;
    let producer = cluster.producer("p", small_batches()).await;
    for n in 0..600 {
        producer.send(record(n)).await.unwrap();
        if n % 250 == 200 {
            let leader = cluster.leader(0).await;
            cluster.stop_node(leader).await;
            cluster.start_node(leader).await;
        }
    }
    with_timeout(producer.flush()).await.unwrap();
    let read: Vec<u64> = cluster.read(0, 600).await.iter().map(number).collect();
    assert_eq!(read, (0..600).collect::<Vec<_>>());
    let leader = cluster.leader(0).await;
    assert_eq!(cluster.nodes[&leader].partitions[0].read(|p| p.counters().records), 600);
}

/// Fails if a call waits for earlier ones that nobody polls at the moment, as it would have to for an order among them.
#[tokio::test]
async fn loop_over_buffered_calls_can_send_records_itself() {
    let cluster = TopicReplicas::start(1, 1).await;
    let producer = cluster.producer("p", ProducerConfig::default()).await;
    let mut sent = futures::stream::iter(0..1_000).map(|n| producer.send(record(n))).buffered(16).enumerate();
    while let Some((count, result)) = with_timeout(sent.next()).await {
        result.unwrap();
        if count % 10 == 0 {
            with_timeout(producer.send(record(0))).await.unwrap();
        }
    }
    with_timeout(producer.flush()).await.unwrap();
    assert_eq!(producer.counters().records, 1_100);
}
