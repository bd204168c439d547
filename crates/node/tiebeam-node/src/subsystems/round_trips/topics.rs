#![expect(deprecated, reason = "the former ways to create and change topics must keep working")]

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tiebeam_subsystem::backup::{BackupError, BackupSource, Restore, RestoreScope};
use tiebeam_testkit::until;
use tiebeam_topic_host::TopicBackup;
use tiebeam_topic_host::pipelines::TopicFlow;
use tiebeam_topics::batch::{BatchBuilder, Compression, Record};
use tiebeam_topics::catalog::{NewTopic, PartitionMeta, Retention};
use tiebeam_topics::internal::Owner;
use tiebeam_topics::producer::ProducerConfig;
use tiebeam_topics::settings::SettingChanges;
use tiebeam_topics::{Offset, ReadOptions, Start};
use tiebeam_wire::ClusterVersion;

use super::{Cores, Hook, Saved, TIMEOUT, assert_refused};
use crate::Handle;

const MB: usize = 1_000_000;

pub(super) fn source(handle: &Handle) -> TopicBackup {
    TopicBackup::new(handle.durable.topics.clone())
}

pub(super) fn at(offset: u64) -> Offset {
    Offset::ZERO.advance(offset)
}

pub(super) fn only(name: &str, target: &str) -> RestoreScope {
    RestoreScope::Topic { name: name.to_owned(), target: target.to_owned() }
}

pub(super) async fn create(
    handle: &Handle,
    name: &str,
    partitions: u32,
    settings: &[(&str, &str)],
) -> Vec<PartitionMeta> {
    let changes = settings.iter().fold(SettingChanges::new(), |all, (name, value)| all.set(name, value));
    let new = NewTopic { name: name.to_owned(), partitions, replicas: None, retention: Retention::default() };
    handle.topics().create_with_settings(new, changes).await.unwrap().meta.partitions.clone()
}

/// Publishes records of 100 kB, each filled with its number and with that as its key.
async fn publish_large(handle: &Handle, topic: &str, numbers: std::ops::Range<u8>) {
    for number in numbers {
        handle.topics().publish(topic, Record::new(vec![number; MB / 10]).with_key(vec![number])).await.unwrap();
    }
}

/// Returns all records with their partitions, offsets, timestamps and headers.
pub(super) async fn records(handle: &Handle, topic: &str) -> Vec<(u32, Record)> {
    let topics = handle.topics();
    let mut found = Vec::new();
    let mut cursor = topics.cursor(topic, Start::Beginning, None).await.unwrap();
    loop {
        let page = topics.read(topic, &cursor, &ReadOptions::default()).await.unwrap();
        if page.records.is_empty() {
            found.sort_by_key(|(partition, record): &(u32, Record)| (*partition, record.offset));
            return found;
        }
        found.extend(page.records);
        cursor = page.next;
    }
}

/// Returns the start, the end and the consumers of each partition.
pub(super) async fn extents(handle: &Handle, topic: &str) -> Vec<(Offset, Offset, Vec<(String, Offset)>)> {
    let partitions = handle.topics().status(topic).await.unwrap().partitions.into_iter();
    partitions.map(|partition| partition.extent.unwrap()).map(|of| (of.start, of.end, of.consumers)).collect()
}

pub(super) async fn assert_same(one: (&Handle, &str), other: (&Handle, &str)) {
    assert_eq!(extents(one.0, one.1).await, extents(other.0, other.1).await);
    assert!(records(one.0, one.1).await == records(other.0, other.1).await, "records of {} differ", other.1);
}

async fn first_batch(handle: &Handle, topic: &str) -> Bytes {
    let partition = handle.topics().find(topic).await.unwrap().partitions.remove(0);
    handle.reader(&partition).fetch_encoded(Offset::ZERO, TIMEOUT).await.unwrap()[0].bytes().clone()
}

/// Makes `orders` with a partition that begins within a compressed batch, one whose records are all deleted, and one
/// that never had any.
async fn fill_orders(handle: &Handle) {
    let topics = handle.topics();
    let partitions = create(handle, "orders", 3, &[("min.insync.replicas", "2")]).await;

    let mut batch = BatchBuilder::default();
    for timestamp_ms in 1..=10 {
        batch.push(&Record { timestamp_ms, ..Record::new("order").with_header("h", "v") }).unwrap();
    }
    let batch = batch.build(None).unwrap().with_compression(Compression::Zstd, MB).unwrap();

    for (partition, start) in partitions.iter().zip([13, 30]) {
        for _ in 0..3 {
            topics.append(partition, &batch, TIMEOUT).await.unwrap();
        }
        topics.delete_records(partition, at(start), TIMEOUT).await.unwrap();
        topics.commit_offset(partition, "billing", None, at(17), TIMEOUT).await.unwrap();
    }

    let producer = handle.producer("orders", "shop", ProducerConfig::default()).await.unwrap();
    producer.send_to(0, Record::new("last")).await.unwrap();
    producer.flush().await.unwrap();
    handle.context.kv.put("kafka/offsets/billing/orders/0", "17 a note").await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topics_of_three_cores_are_restored_on_one_and_back_on_three() {
    let old = Cores::start(3, &[]).await;
    fill_orders(old.handle()).await;
    create(old.handle(), "cache", 2, &[("storage", "memory")]).await;
    old.handle().topics().publish("cache", "gone").await.unwrap();
    old.handle().topics().acting_for(Owner::Kafka).create("kafka.transactions", 1).await.unwrap();
    let saved = Saved::default().export(&source(old.handle())).await;
    assert_eq!((saved.counted("topics"), saved.counted("records")), (2, 18));

    let small = Cores::start(1, &[]).await;
    saved.restore(&source(small.handle()), RestoreScope::Everything).await.unwrap();
    let new = small.handle();
    let topics = small.handle().topics();
    assert_same((old.handle(), "orders"), (new, "orders")).await;
    assert_eq!(first_batch(old.handle(), "orders").await, first_batch(new, "orders").await);
    assert_eq!(topics.config("orders").await.unwrap().get("min.insync.replicas"), Some("1"));
    assert_eq!(topics.config("cache").await.unwrap(), old.handle().topics().config("cache").await.unwrap());
    assert_eq!((records(new, "cache").await, topics.list().await.unwrap().len()), (Vec::new(), 2));
    assert_eq!(new.kv().get("kafka/offsets/billing/orders/0").await.unwrap().unwrap().value, "17 a note");
    let producer = new.producer("orders", "shop", ProducerConfig::default()).await.unwrap();
    assert_eq!(producer.appended(0).await.unwrap(), 1);
    let next = topics.publish_all("orders", (0..3).map(|to| (Some(to), Record::new("next"))).collect()).await.unwrap();
    assert_eq!(next.iter().map(|position| position.offset.get()).collect::<Vec<_>>(), [31, 30, 0]);
    assert_refused(saved.restore(&source(new), RestoreScope::Everything).await, "cluster isn't empty: it has topics");

    let saved = Saved::default().export(&source(new)).await;
    saved.restore(&source(old.handle()), only("orders", "copy")).await.unwrap();
    assert_same((new, "orders"), (old.handle(), "copy")).await;
    assert_eq!(old.handle().topics().find("copy").await.unwrap().partitions[0].replicas.len(), 3);
    assert_eq!(old.handle().kv().get("kafka/offsets/billing/copy/0").await.unwrap().unwrap().value, "17 a note");
    old.stop().await;
    small.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn second_backup_reads_only_new_records_and_none_of_a_deleted_topic() {
    let cluster = Cores::start(1, &[]).await;
    let handle = cluster.handle();
    let source = source(cluster.handle());
    let partition = create(handle, "log", 1, &[("segment.ms", "1000")]).await.remove(0);
    publish_large(handle, "log", 0..100).await;
    let first = Saved::default().export(&source).await;
    handle.topics().delete_records(&partition, at(50), TIMEOUT).await.unwrap();
    publish_large(handle, "log", 100..110).await;
    let second = first.next().export(&source).await;
    assert_eq!((first.read_bytes() / MB, second.read_bytes() / MB, second.counted("records")), (10, 1, 60));
    assert!(second.next().export(&source).await.read_bytes() < 1_000);
    second.restore(&source, only("log", "second")).await.unwrap();
    assert_same((handle, "log"), (handle, "second")).await;
    // The restored batches move from the log to segments, and are read from there.
    let segments = cluster.configs[0].node.dir.join("topics/second/0");
    let size =
        |file: std::io::Result<std::fs::DirEntry>| file.and_then(|file| file.metadata()).map_or(0, |of| of.len());
    until("the segments are written", async || {
        std::fs::read_dir(&segments).into_iter().flatten().map(size).sum::<u64>() >= 6 * MB as u64
    })
    .await;
    assert_same((handle, "log"), (handle, "second")).await;

    handle.topics().delete("log").await.unwrap();
    create(handle, "log", 1, &[]).await;
    publish_large(handle, "log", 120..240).await;
    second.next().export(&source).await.restore(&source, only("log", "third")).await.unwrap();
    assert_same((handle, "log"), (handle, "third")).await;
    cluster.stop().await;
}

/// As after a recovery from a minority: the same group has other records at the same offsets.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn previous_pieces_of_another_history_are_not_kept() {
    let one = Cores::start(1, &[]).await;
    let other = Cores::start(1, &[]).await;
    for (cluster, numbers) in [(&one, 0..3), (&other, 10..15)] {
        create(cluster.handle(), "log", 1, &[]).await;
        publish_large(cluster.handle(), "log", numbers).await;
    }
    let saved = Saved::default().export(&source(one.handle())).await.next().export(&source(other.handle())).await;
    saved.restore(&source(one.handle()), only("log", "copy")).await.unwrap();
    assert_same((other.handle(), "log"), (one.handle(), "copy")).await;
    one.stop().await;
    other.stop().await;
}

/// The compaction comes while the second backup reads. Fails if a key is lost because its new value lies beyond the end
/// that the backup saw first, if a record changes its offset, or if the third backup keeps replaced records.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compacted_topic_keeps_its_gaps_and_every_key() {
    let cluster = Cores::start(1, &[]).await;
    let handle = cluster.handle();
    let source = source(cluster.handle());
    create(handle, "prices", 1, &[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "1")]).await;
    publish_large(handle, "prices", 0..100).await;

    let writer = handle.clone();
    let has_written = AtomicBool::new(false);
    let hook: Hook = Box::new(move |name| {
        let handle = writer.clone();
        let is_due = name.starts_with("producers/") && !has_written.swap(true, Ordering::Relaxed);
        Box::pin(async move {
            if is_due {
                publish_large(&handle, "prices", 90..100).await;
                while records(&handle, "prices").await.len() > 100 {
                    tiebeam_world::sleep(Duration::from_millis(500)).await;
                }
            }
            Ok(())
        })
    });

    let first = Saved::default().export(&source).await;
    let racing = Saved { hook: Some(hook), ..Saved::default() }.export(&source);
    let racing = tiebeam_world::timeout(TIMEOUT, racing).await.unwrap();
    let later = first.next().export(&source).await;
    assert!(later.new_bytes() < 2 * MB, "unchanged pieces are sent again: {} bytes", later.new_bytes());

    for (saved, copy) in [(racing, "racing"), (later, "later")] {
        saved.restore(&source, only("prices", copy)).await.unwrap();
        assert_eq!(saved.counted("records"), 100);
        assert_same((handle, "prices"), (handle, copy)).await;
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_that_is_deleted_during_a_backup_is_left_out() {
    let cluster = Cores::start(1, &[]).await;
    for topic in ["stays", "goes"] {
        create(cluster.handle(), topic, 1, &[]).await;
        cluster.handle().topics().publish(topic, "record").await.unwrap();
    }

    let topics = cluster.handle().topics().clone();
    let hook: Hook = Box::new(move |_| {
        let topics = topics.clone();
        // All but the first call find no topic.
        Box::pin(async move { topics.delete("goes").await.or(Ok(())) })
    });

    let source = source(cluster.handle());
    let saved = Saved { hook: Some(hook), ..Saved::default() }.export(&source).await;
    assert_eq!(saved.counted("topics"), 1);

    assert_refused(saved.restore(&source, only("goes", "goes")).await, "backup has no topic \"goes\"");
    assert_refused(saved.restore(&source, only("stays", "stays")).await, "topic stays exists");
    assert_refused(saved.restore(&source, only("stays", "a b")).await, "is not valid");
    cluster.stop().await;
}

/// The records exceed the topic's limit of size. Fails if anything deletes, reads or adds records before the end.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_restore_keeps_its_topic_closed_and_can_be_repeated() {
    let cluster = Cores::start(1, &[]).await;
    let handle = cluster.handle();
    let source = source(cluster.handle());
    let partition = create(handle, "log", 1, &[("when.full", "halt"), ("retention.bytes", "20000000")]).await.remove(0);
    publish_large(handle, "log", 0..100).await;
    handle.topics().commit_offset(&partition, "reader", None, at(99), TIMEOUT).await.unwrap();
    let mut saved = Saved::default().export(&source).await;
    create(handle, "seen", 1, &[]).await;
    handle.run_consumer(TopicFlow::read("copy", "watcher").write_to(handle, "seen")).await.unwrap();

    let reads = AtomicU32::new(0);
    saved.hook = Some(Box::new(move |name| {
        let fails = name.starts_with("records/") && reads.fetch_add(1, Ordering::Relaxed) == 2;
        Box::pin(async move { if fails { Err(BackupError::Failed("no connection".to_owned())) } else { Ok(()) } })
    }));
    let restore = Restore::new(1, only("log", "copy"));
    assert!(matches!(source.restore(&saved, &restore).await, Err(BackupError::Failed(_))));
    handle.topics().update("copy").set("retention.ms", 1).await.unwrap();
    // Retention runs each second.
    tiebeam_world::sleep(Duration::from_secs(3)).await;
    handle.topics().update("copy").reset("retention.ms").await.unwrap();
    let error = handle.topics().publish("copy", "too early").await.unwrap_err();
    assert!(tiebeam_world::error_chain(&error).contains("topic copy is being restored"), "{error:?}");
    assert!(handle.topics().cursor("copy", Start::Beginning, None).await.is_err());
    assert_eq!(records(handle, "seen").await, []);
    assert_refused(source.restore(&saved, &Restore::new(2, only("log", "copy"))).await, "topic copy exists");

    for _ in 0..2 {
        source.restore(&saved, &restore).await.unwrap();
    }
    source.finish_restore(&restore).await.unwrap();
    assert!(records(handle, "log").await == records(handle, "copy").await);
    assert_eq!(handle.topics().config("copy").await.unwrap(), handle.topics().config("log").await.unwrap());
    until("the records are stored", async || extents(handle, "seen").await[0].1 == at(100)).await;
    cluster.stop().await;
}

/// The flow goes on after the backup has taken its state. Fails if it repeats or skips a result, or loses its count.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_flow_writes_each_result_once() {
    let run = async |handle: &Handle| {
        let counts =
            TopicFlow::read("clicks", "count").reduce_by_key(|_| 0_u8, || 0_u32, |count: &mut u32, _| *count += 1);
        handle
            .run_consumer(counts.map(|(_, count)| Record::new(count.to_string())).write_to(handle, "all"))
            .await
            .unwrap();
    };
    let click_up_to = async |handle: &Handle, total: u64| {
        let missing = at(total).since(extents(handle, "clicks").await[0].1) as usize;
        handle.topics().publish_all("clicks", vec![(None, Record::new("click")); missing]).await.unwrap();
        until("the group has committed", async || {
            extents(handle, "clicks").await[0].2 == [("count".to_owned(), at(total))]
        })
        .await;
    };
    let old = Cores::start(1, &[]).await;
    // A restore creates the topics in the order of their names, so they swap their groups.
    for topic in ["clicks", "all"] {
        create(old.handle(), topic, 1, &[]).await;
    }
    run(old.handle()).await;
    click_up_to(old.handle(), 5).await;
    let saved = Saved::default();
    source(old.handle()).prepare_export(&saved).await.unwrap();
    click_up_to(old.handle(), 8).await;
    source(old.handle()).export(&saved).await.unwrap();
    old.stop().await;

    let new = Cores::start(1, &[]).await;
    run(new.handle()).await;
    saved.restore(&source(new.handle()), RestoreScope::Everything).await.unwrap();
    click_up_to(new.handle(), 10).await;
    let counts: Vec<_> =
        records(new.handle(), "all").await.into_iter().map(|(_, count)| count.value.unwrap()).collect();
    assert_eq!(counts, (1..=10).map(|count: u32| count.to_string()).collect::<Vec<_>>());
    new.stop().await;
}

/// The backup has the flow's position before the refusal, and its results after it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restored_flow_repeats_nothing_after_a_refused_result() {
    let run_up_to = async |handle: &Handle, end: u64| {
        until("the cluster has version 4", async || handle.cluster().version() >= ClusterVersion::V4).await;
        handle.run_consumer(TopicFlow::read("orders", "copy").write_to(handle, "copies")).await.unwrap();
        until("the group has committed", async || {
            extents(handle, "orders").await[0].2 == [("copy".to_owned(), at(end))]
        })
        .await;
    };
    let old = Cores::start(1, &[]).await;
    create(old.handle(), "orders", 1, &[]).await;
    create(old.handle(), "copies", 1, &[("max.message.bytes", "500")]).await;
    let orders = [Record::new("a"), Record::new("x".repeat(1_000)), Record::new("b")];
    old.handle().topics().publish_all("orders", orders.map(|order| (None, order)).into()).await.unwrap();
    let saved = Saved::default();
    source(old.handle()).prepare_export(&saved).await.unwrap();
    run_up_to(old.handle(), 3).await;
    source(old.handle()).export(&saved).await.unwrap();
    old.stop().await;

    let new = Cores::start(1, &[]).await;
    saved.restore(&source(new.handle()), RestoreScope::Everything).await.unwrap();
    new.handle().topics().publish("orders", "c").await.unwrap();
    run_up_to(new.handle(), 4).await;
    let copies = records(new.handle(), "copies").await;
    let copies: Vec<_> = copies.into_iter().map(|(_, copy)| copy.value.unwrap()).collect();
    assert_eq!(copies, ["a", "b", "c"]);
    assert_eq!(records(new.handle(), "orders.copy.dead-letter").await.len(), 1);
    new.stop().await;
}

/// A second flow reads `copies`, so its end is taken after `archive` was copied. The first backup begins without the topic
/// of the dead letters, and the second one with it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn result_refused_during_a_backup_keeps_its_letter_and_repeats_nothing() {
    async fn copy(handle: &Handle, value: &str) {
        handle.topics().publish("orders", Record::new(value.to_owned())).await.unwrap();
        let end = extents(handle, "orders").await[0].1;
        until("the group has committed", async || extents(handle, "orders").await[0].2 == [("copy".to_owned(), end)])
            .await;
    }
    let run = async |handle: &Handle, from: &str, to: &str| {
        until("the cluster has version 4", async || handle.cluster().version() >= ClusterVersion::V4).await;
        let name = if from == "orders" { "copy" } else { "keep" };
        handle.run_consumer(TopicFlow::read(from, name).write_to(handle, to)).await.unwrap();
    };
    let old = Cores::start(1, &[]).await;
    create(old.handle(), "orders", 1, &[]).await;
    create(old.handle(), "copies", 1, &[("max.message.bytes", "500")]).await;
    let archive = create(old.handle(), "archive", 1, &[]).await[0].group;
    run(old.handle(), "orders", "copies").await;
    run(old.handle(), "copies", "archive").await;
    copy(old.handle(), "a").await;
    until("the records are stored", async || extents(old.handle(), "archive").await[0].1 == at(1)).await;

    for (letters, expected) in [(1, vec!["a", "b", "c"]), (2, vec!["a", "b", "b", "c"])] {
        let barrier = std::sync::Arc::new(tokio::sync::Barrier::new(2));
        let of_hook = std::sync::Arc::clone(&barrier);
        let hook: Hook = Box::new(move |name| {
            let barrier = std::sync::Arc::clone(&of_hook);
            Box::pin(async move {
                if name.starts_with(&format!("records/{}/", archive.0)) {
                    barrier.wait().await;
                    barrier.wait().await;
                }
                Ok(())
            })
        });
        let refuse = async {
            barrier.wait().await;
            copy(old.handle(), &"x".repeat(1_000)).await;
            copy(old.handle(), "b").await;
            barrier.wait().await;
        };
        let backup = source(old.handle());
        let export = Saved { hook: Some(hook), ..Saved::default() }.export(&backup);
        let (mut saved, ()) = futures::future::join(export, Box::pin(refuse)).await;
        saved.hook = None;

        let new = Cores::start(1, &[]).await;
        saved.restore(&source(new.handle()), RestoreScope::Everything).await.unwrap();
        run(new.handle(), "orders", "copies").await;
        copy(new.handle(), "c").await;
        let copies = records(new.handle(), "copies").await;
        let copies: Vec<_> = copies.into_iter().map(|(_, record)| record.value.unwrap()).collect();
        assert_eq!(copies, expected);
        assert_eq!(records(new.handle(), "orders.copy.dead-letter").await.len(), letters);
        new.stop().await;
    }
    old.stop().await;
}

/// Fails if a deletion goes unnoticed, if a new topic of the same name passes for the restored one, or if the repetition
/// changes a topic that is in use.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_restore_brings_back_a_deleted_topic_and_leaves_released_ones() {
    let old = Cores::start(1, &[]).await;
    let new = Cores::start(1, &[]).await;
    for topic in ["goes", "stays"] {
        create(old.handle(), topic, 1, &[]).await;
        old.handle().topics().publish(topic, "record").await.unwrap();
    }
    let saved = Saved::default().export(&source(old.handle())).await;
    let source = source(new.handle());
    let topics = new.handle().topics();
    let restore = Restore::new(1, RestoreScope::Everything);
    source.restore(&saved, &restore).await.unwrap();
    source.finish_restore(&restore).await.unwrap();
    assert_eq!(source.check_complete(&saved, &restore).await, Ok(()));
    assert_eq!(new.handle().kv().get("groups/restored/stays").await.unwrap().unwrap().value, "1");
    topics.publish("stays", "later").await.unwrap();
    topics.delete("goes").await.unwrap();
    create(new.handle(), "goes", 1, &[]).await;
    let error = source.check_complete(&saved, &restore).await.unwrap_err().to_string();
    assert!(error.contains("topic goes was deleted"), "{error}");
    assert_refused(source.restore(&saved, &restore).await, "topic goes exists");

    topics.delete("goes").await.unwrap();
    source.restore(&saved, &restore).await.unwrap();
    assert_eq!(source.check_complete(&saved, &restore).await, Ok(()));
    source.finish_restore(&restore).await.unwrap();
    assert_same((old.handle(), "goes"), (new.handle(), "goes")).await;
    assert_eq!(records(new.handle(), "stays").await.len(), 2);
    old.stop().await;
    new.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn topic_loses_its_limit_of_age_only_under_another_name() {
    let cluster = Cores::start(1, &[]).await;
    let handle = cluster.handle();
    let source = source(cluster.handle());
    create(handle, "log", 1, &[("retention.ms", "60000"), ("retention.bytes", "20000000")]).await;
    let saved = Saved::default().export(&source).await;
    handle.topics().delete("log").await.unwrap();
    for (target, age) in [("copy", None), ("log", Some("60000"))] {
        saved.restore(&source, only("log", target)).await.unwrap();
        let config = handle.topics().config(target).await.unwrap();
        assert_eq!((config.get("retention.ms"), config.get("retention.bytes")), (age, Some("20000000")));
    }
    cluster.stop().await;
}
