//! The effect of a topic's settings on producers and readers.

use std::sync::Arc;
use std::time::Duration;

use tiebeam_topics::Offset;
use tiebeam_topics::batch::{Compression, PushError, Record};
use tiebeam_topics::fetch::read_batches;
use tiebeam_topics::producer::{ProducerConfig, ProducerError, SendError};
use tiebeam_topics::settings::TopicSettings;

use crate::cluster::{TopicReplicas, number, record, with_timeout};

fn settings(change: impl FnOnce(&mut TopicSettings)) -> Arc<TopicSettings> {
    let mut settings = TopicSettings::default();
    change(&mut settings);
    Arc::new(settings)
}

#[tokio::test]
async fn producer_compresses_with_its_codec_unless_the_topic_names_one() {
    let cluster = TopicReplicas::start(1, 1).await;
    let producer = cluster.producer("p", ProducerConfig::default()).await.with_compression(Compression::Lz4);
    for (n, compression) in (0..).zip([None, Some(Compression::Zstd), Some(Compression::None)]) {
        producer.set_settings(settings(|settings| settings.compression = compression));
        producer.send(record(n)).await.unwrap();
        with_timeout(producer.flush()).await.unwrap();
    }
    let stored = cluster.reader(0, 1_000).fetch_encoded(Offset::ZERO, Duration::ZERO).await.unwrap();
    let codecs: Vec<_> = stored.iter().map(|batch| batch.compression()).collect();
    assert_eq!(codecs, [Compression::Lz4, Compression::Zstd, Compression::None]);
    assert_eq!(cluster.read(0, 3).await.iter().map(number).collect::<Vec<_>>(), [0, 1, 2]);
}

/// Fails if the memory of a reader grows with how well the records compress.
#[tokio::test]
async fn readers_get_few_batches_that_compress_very_well() {
    let cluster = TopicReplicas::start(1, 1).await;
    let producer = cluster.producer("p", ProducerConfig::default()).await.with_compression(Compression::Zstd);
    for _ in 0..5 {
        producer.send(Record::new(vec![0; 200_000])).await.unwrap();
    }
    with_timeout(producer.flush()).await.unwrap();
    let remote = cluster.reader(0, 20_000).fetch(Offset::ZERO, Duration::ZERO).await.unwrap();
    let group = &cluster.nodes[&cluster.leader(0).await].partitions[0];
    let local = read_batches(group, Offset::ZERO, 20_000).await.unwrap();
    assert_eq!((remote.len(), local.len()), (2, 2));
    assert_eq!(cluster.read(0, 5).await.len(), 5);
}

/// Fails if a refused record leaves a gap in the producer's sequence, or if a lowered limit stops the producer.
#[tokio::test]
async fn records_beyond_the_limits_of_the_topic_are_refused_and_others_follow() {
    let cluster = TopicReplicas::start(1, 1).await;
    let group = &cluster.nodes[&cluster.leader(0).await].partitions[0];
    let producer = cluster.producer("p", ProducerConfig::default()).await;
    let small = settings(|settings| settings.batch_bytes_max = 1_000);
    let large = || Record::new(vec![0; 2_000]);
    producer.set_settings(Arc::default());
    group.read(|partition| partition.settings().set(TopicSettings::clone(&small)));
    producer.send(large()).await.unwrap();
    with_timeout(producer.flush()).await.unwrap();

    producer.set_settings(small);
    assert!(matches!(producer.send(large()).await, Err(SendError::Record(PushError::TooLarge { limit: 1_000, .. }))));
    producer.set_settings(settings(|settings| settings.timestamp_before_max = Some(Duration::from_hours(1))));
    let refused = producer.send(record(7)).await;
    assert!(matches!(refused, Err(SendError::Record(PushError::TooOld { timestamp_ms: 7, .. }))), "{refused:?}");
    let receipt = producer.send_with_receipt(None, Record::new("next")).await.unwrap();
    assert_eq!(with_timeout(receipt.wait()).await.unwrap().offset.get(), 1);

    let uninformed = cluster.producer("q", ProducerConfig::default()).await;
    uninformed.send(large()).await.unwrap();
    let Err(ProducerError::Refused { reason, .. }) = with_timeout(uninformed.flush()).await else { panic!("stored") };
    assert_eq!(reason, "batch has 2070 bytes, more than the topic's limit of 1000");
}
