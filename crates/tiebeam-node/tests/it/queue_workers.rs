//! Runs workers of queues within a node.

use std::sync::mpsc::sync_channel;
use std::time::Duration;

use tiebeam_node::Node;
use tiebeam_node::topics::queue::{QueueOptions, TakeOptions, WorkOptions};
use tokio::sync::mpsc::channel;
use tokio::sync::oneshot;

use crate::settings::start_cluster;

const LEASE: Duration = Duration::from_secs(3);

/// Fails if a job that computes for longer than its lease runs on several workers, and ends as a dead letter.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lease_is_extended_while_the_handler_blocks() {
    let node = Node::in_memory().await.unwrap();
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
