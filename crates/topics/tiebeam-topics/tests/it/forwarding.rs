//! Batches that a Kafka listener forwards to the leader.

use std::time::Duration;

use tiebeam_topics::batch::{BatchBuilder, EncodedBatch};
use tiebeam_topics::partition::{AppendReply, Produce, ProduceReply};

use crate::cluster::{TopicReplicas, number, record};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Returns an append of one record for each number.
fn appends(numbers: std::ops::Range<u64>) -> Vec<(Produce, EncodedBatch)> {
    let append = |number| {
        let mut builder = BatchBuilder::default();
        builder.push(&record(number)).unwrap();
        (Produce::default(), builder.build(None).unwrap().into())
    };
    numbers.map(append).collect()
}

fn offsets(replies: &[ProduceReply]) -> Vec<u64> {
    let offset = |reply: &ProduceReply| match reply {
        ProduceReply::Append { reply: AppendReply::Appended { base_offset }, .. } => base_offset.get(),
        other => panic!("{other:?}"),
    };
    replies.iter().map(offset).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_of_one_request_are_stored_in_order_and_once_although_its_answer_is_lost() {
    let cluster = TopicReplicas::start(1, 1).await;
    cluster.leader(0).await;
    let topics = cluster.topics();
    let partition = &cluster.topic.partitions[0];
    cluster.mesh.lose_answers(Some(2));
    topics.produce_all(partition, &appends(0..5), TIMEOUT).await.unwrap_err();
    cluster.mesh.lose_answers(None);
    assert_eq!(offsets(&topics.produce_all(partition, &appends(5..10), TIMEOUT).await.unwrap()), [5, 6, 7, 8, 9]);
    assert_eq!(cluster.read(0, 10).await.iter().map(number).collect::<Vec<_>>(), (0..10).collect::<Vec<_>>());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batch_without_a_producer_is_stored_once_although_its_answer_is_lost() {
    let cluster = TopicReplicas::start(1, 1).await;
    cluster.leader(0).await;
    let topics = cluster.topics();
    let partition = &cluster.topic.partitions[0];
    let mut builder = BatchBuilder::default();
    builder.push(&record(0)).unwrap();
    let batches = [EncodedBatch::from(builder.build(None).unwrap())];
    cluster.mesh.lose_answers(Some(2));
    for _ in 0..4 {
        topics.produce(partition, Produce::default(), &batches, Duration::from_secs(60)).await.unwrap_err();
    }
    cluster.mesh.lose_answers(None);
    topics.produce(partition, Produce::default(), &batches, Duration::from_secs(60)).await.unwrap();
    assert_eq!(topics.watermarks(partition).await.unwrap().end.get(), 5);
}
