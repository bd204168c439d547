//! Runs workers of queues within a node.
#![expect(deprecated, reason = "the former ways to create and change topics must keep working")]

use std::sync::mpsc::sync_channel;
use std::time::Duration;

use tiebeam_node::Node;
use tiebeam_node::topics::catalog::{NewTopic, Retention};
use tiebeam_node::topics::group::Delivery;
use tiebeam_node::topics::queue::{Job, QueueOptions, TakeOptions, WorkOptions};
use tokio::sync::mpsc::channel;
use tokio::sync::oneshot;

use crate::settings::start_cluster;

const LEASE: Duration = Duration::from_secs(3);

/// Fails if a job that computes for longer than its lease runs on several workers, and ends as a dead letter.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_is_extended_while_the_handler_blocks() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    topics.create("images", 1).await.unwrap();
    let queue = topics.queue("images", "resize");
    queue.create(QueueOptions::default().lease(LEASE)).await.unwrap();
    topics.publish("images", "cat.png").await.unwrap();

    let (calls, mut called) = channel(1);
    let handler = move |_| {
        let calls = calls.clone();
        async move {
            let (finish, finished) = sync_channel::<()>(1);
            calls.send(finish).await?;
            Ok(tokio::task::block_in_place(|| finished.recv())?)
        }
    };
    let worker = queue.work(handler).await.unwrap();
    let finish = called.recv().await.unwrap();
    assert_eq!(queue.take(TakeOptions::default().wait(2 * LEASE)).await.unwrap(), []);
    finish.send(()).unwrap();
    worker.stop().await;
    assert_eq!(queue.status().await.unwrap().counts.acknowledged, 1);
    node.stop().await;
}

/// Fails if the stop waits for all attempts to acknowledge, which take more than a minute.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn worker_stops_soon_after_its_drain_timeout_although_the_queue_does_not_answer() {
    let dir = tempfile::tempdir().unwrap();
    let [core, edge] = start_cluster(dir.path(), 1, 1).await.try_into().unwrap();
    let topics = edge.handle().topics();
    topics.create("images", 1).await.unwrap();
    let queue = topics.queue("images", "resize");
    queue.create(QueueOptions::default()).await.unwrap();
    topics.publish("images", "cat.png").await.unwrap();

    let (calls, mut called) = channel(1);
    let handler = move |_| {
        let calls = calls.clone();
        async move {
            let (finish, finished) = oneshot::channel::<()>();
            calls.send(finish).await?;
            Ok(finished.await?)
        }
    };
    let worker = queue.work_with(WorkOptions::default().drain_timeout(Duration::from_secs(1)), handler).await.unwrap();
    let finish = called.recv().await.unwrap();
    core.stop().await;
    finish.send(()).unwrap();
    tiebeam_world::timeout(Duration::from_secs(45), worker.stop()).await.expect("the worker stops");
    edge.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn outage_uses_up_no_deliveries_of_a_worker_that_outlasts_it() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let topics = node.handle().topics();
    topics.create("images", 1).await.unwrap();
    let queue = topics.queue("images", "resize");
    queue.create(QueueOptions::default().deliveries_max(2)).await.unwrap();
    topics.publish("images", "cat.png").await.unwrap();

    let (calls, mut called) = channel(100);
    let handler = move |job: Job| {
        calls.try_send(job.deliveries).unwrap();
        async { Err("storage is down".into()) }
    };
    let worker = queue.work_with(WorkOptions::default().outlast_outages(), handler).await.unwrap();
    for _ in 0..3 {
        assert_eq!(called.recv().await, Some(1));
    }
    worker.stop().await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letters_follow_the_replicas_of_their_source() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = start_cluster(dir.path(), 3, 0).await;
    for node in &nodes {
        crate::site::until_upgraded(node).await;
    }
    let topics = nodes[0].handle().topics();
    let images = NewTopic { name: "images".into(), partitions: 1, replicas: Some(1), retention: Retention::default() };
    topics.create_with(images).await.unwrap();
    topics.queue("images", "resize").create(QueueOptions::default()).await.unwrap();
    let failed = Delivery { record: "cat.png".into(), partition: 0, attempt: 1 };
    topics.dead_letters("route.hook.dead-letter", "hook").publish("images", &failed, "no").await;
    assert_eq!(topics.admin().replication("route.hook.dead-letter").await.unwrap(), Some(1));

    topics.admin().set_replicas("images", 3).await.unwrap();
    let followed = async {
        for letters in ["images.resize.dead-letter", "route.hook.dead-letter"] {
            // `None` stands for the default of three.
            while !matches!(topics.admin().replication(letters).await, Ok(None)) {
                tiebeam_node::world::sleep(Duration::from_millis(50)).await;
            }
        }
    };
    tiebeam_node::world::timeout(Duration::from_secs(60), followed).await.unwrap();
    for node in nodes {
        node.stop().await;
    }
}
