//! The requests and the log entries that takes cost.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::join_all;
use tiebeam_topics::batch::{BatchBuilder, Record};
use tiebeam_topics::partition::append;
use tiebeam_topics::queue::{Job, Queue, QueueOptions, TakeOptions};
use tiebeam_wire::{ClusterVersion, NodeId};

use crate::cluster::{TOPIC, TopicReplicas, number, record, with_timeout};
use crate::edge::{Link, connect};

const NODE: NodeId = NodeId(1);
const WAITS: [Duration; 2] = [Duration::from_secs(20), Duration::ZERO];

/// Starts a node whose topic has `partitions` and a queue.
async fn start(partitions: u64) -> TopicReplicas {
    let cluster = TopicReplicas::start(1, partitions + 1).await;
    let (queue, _) = worker(&cluster);
    queue.create(QueueOptions::default()).await.unwrap();
    cluster
}

fn worker(cluster: &TopicReplicas) -> (Queue, Arc<Link>) {
    let (topics, link) = connect(cluster, ClusterVersion::NEWEST);
    (topics.queue(TOPIC, "work"), link)
}

async fn publish(cluster: &TopicReplicas, partition: usize, records: impl IntoIterator<Item = Record>) {
    let mut batch = BatchBuilder::default();
    for record in records {
        batch.push(&record).unwrap();
    }
    cluster.nodes[&NODE].partitions[partition].propose(append(&batch.build(None).unwrap())).await.unwrap();
}

async fn take_one(queue: &Queue, wait: Duration) -> Job {
    with_timeout(queue.take(TakeOptions::default().wait(wait))).await.unwrap().pop().expect("a job is ready")
}

/// Fails if a take waits for a search or for a fetch.
#[tokio::test]
async fn each_worker_takes_and_acknowledges_a_job_of_a_backlog_with_two_requests() {
    for wait in WAITS {
        let cluster = start(1).await;
        publish(&cluster, 0, (0..33).map(record)).await;
        let (queue, link) = worker(&cluster);
        take_one(&queue, wait).await;
        link.holds_fetches.store(true, Relaxed);
        link.requests.store(0, Relaxed);

        let work = async |_| {
            let job = take_one(&queue, wait).await;
            queue.acknowledge(job.receipt).await.unwrap();
            number(&job)
        };
        let workers = (0..32).map(work);
        let mut numbers = tokio::task::unconstrained(join_all(workers)).await;

        numbers.sort_unstable();
        assert_eq!(numbers, (1..33).collect::<Vec<_>>());
        assert_eq!(link.requests.load(Relaxed), 64);
    }
}

#[tokio::test]
async fn answer_has_the_whole_record_of_its_job_and_not_the_rest_of_the_batch() {
    let cluster = start(1).await;
    let full = Record { timestamp_ms: 7, ..Record::new(vec![1; 1_000]).with_key("k").with_header("h", "v") };
    publish(&cluster, 0, vec![full.clone(); 100]).await;
    let (queue, link) = worker(&cluster);

    assert_eq!(take_one(&queue, Duration::ZERO).await.record, full);
    assert!((1_000..1_100).contains(&link.answer_bytes.load(Relaxed)));
}

#[tokio::test]
async fn records_that_do_not_fit_into_the_answer_are_fetched() {
    let cluster = start(1).await;
    publish(&cluster, 0, (0..4).map(|fill| Record::new(vec![fill; 200_000]))).await;
    let (queue, link) = worker(&cluster);

    let jobs = queue.take(TakeOptions::default().jobs_max(9)).await.unwrap();
    assert_eq!(jobs.iter().map(|job| job.value.as_ref().unwrap()[0]).collect::<Vec<_>>(), [0, 1, 2, 3]);
    assert_eq!(link.answer_bytes.load(Relaxed) / 200_000, 2);
}

/// Fails if all workers lease a job whose record then waits for the link until the lease has expired.
#[tokio::test]
async fn workers_lease_only_as_many_large_jobs_as_may_be_in_flight() {
    let cluster = start(1).await;
    for _ in 0..12 {
        publish(&cluster, 0, [Record::new(vec![1; 900_000])]).await;
    }
    let (queue, link) = worker(&cluster);
    take_one(&queue, Duration::ZERO).await;
    link.holds_fetches.store(true, Relaxed);
    link.requests.store(0, Relaxed);

    let takes = join_all((0..10).map(|_| take_one(&queue, Duration::from_secs(20))));
    tiebeam_world::timeout(Duration::from_millis(500), takes).await.unwrap_err();
    assert!(link.requests.load(Relaxed) <= 4, "{} jobs were leased", link.requests.load(Relaxed));
}

#[tokio::test]
async fn workers_that_compete_for_the_last_job_add_one_entry_to_the_log() {
    let cluster = start(1).await;
    publish(&cluster, 0, (0..9).map(record)).await;
    let queues = [(); 8].map(|()| worker(&cluster).0);
    for queue in &queues {
        take_one(queue, Duration::ZERO).await;
    }
    let group = &cluster.nodes[&NODE].partitions[0];
    group.linearize().await.unwrap();
    let before = group.applied();

    let taken = join_all(queues.iter().map(|queue| queue.take(TakeOptions::default()))).await;
    assert_eq!(taken.into_iter().flat_map(Result::unwrap).count(), 1);
    group.linearize().await.unwrap();
    assert_eq!(group.applied() - before, 1);
}

#[tokio::test]
async fn partition_gets_its_turn_beside_the_backlog_of_another() {
    for wait in WAITS {
        let cluster = start(2).await;
        publish(&cluster, 0, (0..100).map(record)).await;
        let (queue, _) = worker(&cluster);
        take_one(&queue, wait).await;
        publish(&cluster, 1, [record(0)]).await;

        let mut partitions = Vec::new();
        for _ in 0..10 {
            partitions.push(take_one(&queue, wait).await.partition);
        }
        assert!(partitions.contains(&1), "{partitions:?}");
    }
}

/// Fails if the job stays leased to nobody, because the repeated request finds no job that is ready.
#[tokio::test]
async fn take_whose_answer_is_lost_still_gets_the_last_job() {
    let cluster = start(1).await;
    publish(&cluster, 0, [record(5)]).await;
    let (queue, link) = worker(&cluster);
    link.loses_answer.store(true, Relaxed);

    let job = take_one(&queue, Duration::ZERO).await;
    assert_eq!((number(&job), job.deliveries), (5, 1));
}

#[tokio::test]
async fn take_proposes_the_plain_command_before_cluster_version_5() {
    let cluster = start(1).await;
    publish(&cluster, 0, [Record::new(vec![1; 1_000])]).await;
    let (topics, link) = connect(&cluster, ClusterVersion::V4);

    let job = take_one(&topics.queue(TOPIC, "work"), Duration::ZERO).await;
    assert_eq!(job.value.as_ref().unwrap().len(), 1_000);
    assert_eq!(link.requests.load(Relaxed), 1);
    assert!(link.answer_bytes.load(Relaxed) < 100);
}
