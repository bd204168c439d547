//! Tests backups of topics that were written in transactions.

use std::time::Duration;

use kafka_protocol::ResponseError;
use tiebeam_api::{BackupJobStatus, BackupJobView};
use tiebeam_node::Node;
use tiebeam_node::topics::batch::EncodedBatch;
use tiebeam_node::wire::ClusterVersion;
use tiebeam_node::world::sleep;
use tiebeam_testkit::{http_body, http_request};

use super::client::Client;
use super::transaction_client::{Producer, stable_offset};
use crate::site;

/// Returns the body of the answer.
fn http(node: &Node, method: &str, path: &str) -> String {
    let answer = http_request(node.http(), &format!("{method} {path}"), "Content-Type: application/json\r\n", "");
    http_body(&answer).to_owned()
}

/// Runs a job to its success, and returns the id of its backup.
async fn run_job(node: &Node, path: &str) -> String {
    while node.handle().cluster().version() < ClusterVersion::V3 {
        sleep(Duration::from_millis(50)).await;
    }
    let started = http(node, "POST", path);
    loop {
        let jobs: Vec<BackupJobView> = serde_json::from_str(&http(node, "GET", "/api/backup-jobs")).unwrap();
        let job = jobs.first().unwrap_or_else(|| panic!("{started}"));
        if job.status != BackupJobStatus::Running {
            assert_eq!(job.status, BackupJobStatus::Succeeded, "{}", job.error);
            return job.backup.clone();
        }
        sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_committed_transactions_are_restored_and_their_id_can_be_used_again() {
    let repository = tempfile::tempdir().unwrap();
    let section = format!("[backup]\nlocation = {:?}", repository.path());
    let (old, _old_dir) = site::start_with(&section).await;
    let (new, _new_dir) = site::start_with(&section).await;
    let mut producer = Producer::start(&old).await;
    let transactions =
        [("first", None, Some(true)), ("second", Some(1), Some(true)), ("aborted", Some(2), Some(false))];
    for (sequence, (value, offset, is_committed)) in
        (0..).zip(transactions.into_iter().chain([("open", Some(2), None)]))
    {
        producer.begin().await;
        assert_eq!(producer.send(sequence, value).await, 0);
        if let Some(offset) = offset {
            producer.add_group().await;
            assert_eq!(producer.send_offset(0, offset, 3).await, 0);
        }
        if let Some(is_committed) = is_committed {
            assert_eq!(producer.end(is_committed).await, 0);
        }
    }
    let backup = run_job(&old, "/api/backups").await;
    assert_eq!(producer.end(true).await, 0);
    assert_eq!(producer.stored().await, ["first", "second", "open"]);

    run_job(&new, &format!("/api/backups/{backup}/restore")).await;
    // A producer of the old cluster must not take the outcome of its transaction for granted.
    producer.client = Client::connect(new.kafka().unwrap()).await;
    assert_eq!(producer.end(true).await, ResponseError::InvalidProducerIdMapping.code());
    let mut producer = Producer::connect(&new).await;
    assert_eq!(stable_offset(&mut producer.client).await, (0, 1));
    producer.begin().await;
    assert_eq!((producer.send(0, "third").await, producer.end(true).await), (0, 0));
    assert_eq!(producer.stored().await, ["first", "second", "third"]);
    // Empty batches in place of the markers would crash kafka-go.
    let mut batches = producer.fetch_committed(0).await.records.unwrap();
    while let Some(batch) = EncodedBatch::take_first(&mut batches).unwrap() {
        assert!(batch.records_count() > 0, "batch at {} is empty", batch.base_offset());
    }

    // The next backup has the transaction that was open, although the first one had its offsets.
    let backup = run_job(&old, "/api/backups").await;
    let (newest, _newest_dir) = site::start_with(&section).await;
    run_job(&newest, &format!("/api/backups/{backup}/restore")).await;
    assert_eq!(Producer::connect(&newest).await.stored().await, ["first", "second", "open"]);
    newest.stop().await;
    old.stop().await;
    new.stop().await;
}
