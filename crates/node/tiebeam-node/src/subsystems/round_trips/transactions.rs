use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tiebeam_subsystem::backup::{BackupError, BackupSource, RestoreScope};
use tiebeam_testkit::until;
use tiebeam_topics::Cursor;
use tiebeam_topics::batch::Record;
use tiebeam_topics::loss::Readers;
use tiebeam_topics::transaction::TransactionalProducer;
use tiebeam_wire::ClusterVersion;
use tokio::sync::Mutex;

use super::topics::{at, create, extents, only, records, source};
use super::{Cores, Hook, Saved, TIMEOUT};
use crate::Handle;

/// Turns each order into a debit and a credit.
struct Transfers {
    handle: Handle,
    producer: TransactionalProducer,
    done: u64,
}

impl Transfers {
    async fn start(handle: &Handle) -> Self {
        until("the cluster has version 4", async || handle.cluster().version() >= ClusterVersion::V4).await;
        for topic in ["credits", "debits", "orders"] {
            create(handle, topic, 1, &[]).await;
        }
        let producer = handle.topics().transactional_producer("transfer", TIMEOUT).await.unwrap();
        Self { handle: handle.clone(), producer, done: 0 }
    }

    async fn commit_next(&mut self) {
        self.handle.topics().publish("orders", "order").await.unwrap();
        self.done += 1;
        let mut transaction = self.producer.begin().await.unwrap();
        for topic in ["credits", "debits"] {
            transaction.publish(topic, Record::new("1")).await.unwrap();
        }
        transaction.commit_offsets("bank", "orders", &Cursor([(0, at(self.done))].into())).await.unwrap();
        transaction.commit().await.unwrap();
    }
}

/// Restores a backup, checks that its transfers are whole, and returns their number.
async fn restored_transfers(saved: &Saved) -> u64 {
    let new = Cores::start(1, &[]).await;
    saved.restore(&source(new.handle()), RestoreScope::Everything).await.unwrap();
    let count = records(new.handle(), "credits").await.len() as u64;
    assert_eq!(records(new.handle(), "debits").await.len() as u64, count);
    assert_eq!(extents(new.handle(), "orders").await[0].2, [("bank".to_owned(), at(count))]);
    new.stop().await;
    count
}

/// The writer commits before it takes each piece, so a backup that held commits back meanwhile would fail.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transaction_that_commits_after_the_offsets_were_saved_keeps_its_offset() {
    let old = Cores::start(1, &[]).await;
    let mut transfers = Transfers::start(old.handle()).await;
    transfers.commit_next().await;

    let mut saved = Saved::default();
    source(old.handle()).prepare_export(&saved).await.unwrap();
    transfers.commit_next().await;

    let transfers = Arc::new(Mutex::new(transfers));
    let hook: Hook = Box::new(move |_| {
        let transfers = Arc::clone(&transfers);
        Box::pin(async move {
            transfers.lock().await.commit_next().await;
            Ok(())
        })
    });
    saved.hook = Some(hook);
    source(old.handle()).export(&saved).await.unwrap();
    saved.hook = None;
    old.stop().await;

    assert_eq!(restored_transfers(&saved).await, 2);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backups_beside_a_stream_of_commits_have_whole_transactions() {
    let old = Cores::start(1, &[]).await;
    let mut transfers = Transfers::start(old.handle()).await;
    transfers.commit_next().await;

    let is_done = AtomicBool::new(false);
    let commits = async {
        while !is_done.load(Ordering::Relaxed) {
            transfers.commit_next().await;
        }
    };
    let backups = async {
        let mut all: Vec<Saved> = Vec::new();
        for _ in 0..3 {
            let next = all.last().map(Saved::next).unwrap_or_default();
            all.push(next.export(&source(old.handle())).await);
        }
        is_done.store(true, Ordering::Relaxed);
        all
    };

    let ((), all) = futures::future::join(commits, backups).await;
    old.stop().await;
    for saved in &all {
        restored_transfers(saved).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn compaction_waits_until_the_value_that_belongs_to_the_backup_is_copied() {
    /// Longer than the interval of compactions.
    const STALL: Duration = Duration::from_secs(12);

    let cluster = Cores::start(1, &[]).await;
    let handle = cluster.handle();
    Transfers::start(handle).await;
    create(handle, "prices", 1, &[("cleanup.policy", "compact"), ("max.compaction.lag.ms", "1")]).await;
    handle.topics().publish("prices", Record::new("old").with_key("tea")).await.unwrap();

    let writer = handle.clone();
    let hook: Hook = Box::new(move |name| {
        let handle = writer.clone();
        Box::pin(async move {
            if name.starts_with("producers/") {
                handle.topics().publish("prices", Record::new("new").with_key("tea")).await.unwrap();
                tiebeam_world::sleep(STALL).await;
            }
            Ok(())
        })
    });

    let mut saved = Saved { hook: Some(hook), ..Saved::default() }.export(&source(handle)).await;
    saved.hook = None;
    saved.restore(&source(handle), only("prices", "copy")).await.unwrap();

    let values = async |topic: &str| -> Vec<bytes::Bytes> {
        records(handle, topic).await.into_iter().filter_map(|(_, record)| record.value).collect()
    };
    assert_eq!(values("copy").await, ["old"]);
    until("the topic is compacted", async || values("prices").await == ["new"]).await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limits_of_age_and_deletions_of_clients_wait_for_the_copy() {
    /// Longer than the interval of retention.
    const STALL: Duration = Duration::from_secs(3);
    let cluster = Cores::start(1, &[]).await;
    let handle = cluster.handle();
    Transfers::start(handle).await.commit_next().await;

    let admin = handle.topics().clone();
    let hook: Hook = Box::new(move |name| {
        let topics = admin.clone();
        Box::pin(async move {
            if name.starts_with("producers/") {
                topics.update("credits").set("retention.ms", 1).await.unwrap();
                let debits = topics.find("debits").await.unwrap();
                let refusal = topics.delete_records(&debits.partitions[0], at(1), Duration::ZERO).await.unwrap_err();
                assert!(refusal.contains("while a backup copies topics"), "{refusal}");
                tiebeam_world::sleep(STALL).await;
            }
            Ok(())
        })
    });

    let mut saved = Saved { hook: Some(hook), ..Saved::default() }.export(&source(handle)).await;
    saved.hook = None;

    let debits = handle.topics().find("debits").await.unwrap();
    assert_eq!(handle.topics().delete_records(&debits.partitions[0], at(1), TIMEOUT).await, Ok(at(1)));
    until("old records are deleted", async || extents(handle, "credits").await[0].0 > at(0)).await;
    cluster.stop().await;
    assert_eq!(restored_transfers(&saved).await, 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn limit_of_size_waits_from_the_saved_offsets_until_the_copy() {
    /// Longer than the interval of retention.
    const STALL: Duration = Duration::from_secs(3);
    let cluster = Cores::start(1, &[]).await;
    let handle = cluster.handle();
    until("the cluster has version 4", async || handle.cluster().version() >= ClusterVersion::V4).await;
    create(handle, "log", 1, &[("retention.bytes", "2000000")]).await;
    let saved = Saved::default();
    source(handle).prepare_export(&saved).await.unwrap();
    for _ in 0..10 {
        handle.topics().publish("log", Record::new(vec![0; 600_000])).await.unwrap();
    }
    tiebeam_world::sleep(STALL).await;
    source(handle).export(&saved).await.unwrap();
    assert_eq!(saved.counted("records"), 10);
    until("old records are deleted", async || extents(handle, "log").await[0].0 > at(0)).await;
    cluster.stop().await;
}

/// Deletes the first records of `topic` in spite of a backup, as retention does on a full disk.
async fn force_deletion(handle: &Handle, topic: &str, before: u64) {
    let partition = handle.topics().find(topic).await.unwrap().partitions.remove(0);
    handle.topics().delete_and_note_losses(&partition, at(before), &Readers::default(), TIMEOUT).await.unwrap();
}

async fn assert_outdated(handle: &Handle, saved: &Saved, part: &str) {
    let result = source(handle).export(saved).await;
    assert!(matches!(&result, Err(BackupError::Outdated(why)) if why.contains(part)), "{result:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_is_outdated_if_it_loses_unread_records_or_a_part_of_a_transaction() {
    let cluster = Cores::start(1, &[]).await;
    let handle = cluster.handle();
    Transfers::start(handle).await.commit_next().await;
    handle.topics().publish("orders", "unread").await.unwrap();
    let saved = Saved::default();
    source(handle).prepare_export(&saved).await.unwrap();
    force_deletion(handle, "orders", extents(handle, "orders").await[0].1.get()).await;
    assert_outdated(handle, &saved, "topic orders").await;

    let mut saved = Saved::default();
    source(handle).prepare_export(&saved).await.unwrap();
    let deleter = handle.clone();
    saved.hook = Some(Box::new(move |_| {
        let handle = deleter.clone();
        Box::pin(async move {
            force_deletion(&handle, "debits", 1).await;
            Ok(())
        })
    }));
    assert_outdated(handle, &saved, "topic debits").await;
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_is_outdated_by_the_first_transactional_producer() {
    let cluster = Cores::start(1, &[]).await;
    let handle = cluster.handle();
    until("the cluster has version 4", async || handle.cluster().version() >= ClusterVersion::V4).await;
    create(handle, "log", 1, &[]).await;
    handle.topics().publish("log", "record").await.unwrap();
    let client = handle.topics().clone();
    let hook: Hook = Box::new(move |_| {
        let topics = client.clone();
        Box::pin(async move {
            drop(topics.transactional_producer("first", TIMEOUT).await.unwrap());
            Ok(())
        })
    });
    assert_outdated(handle, &Saved { hook: Some(hook), ..Saved::default() }, "first transactional producer").await;
    assert_eq!(Saved::default().export(&source(handle)).await.counted("records"), 1);
    cluster.stop().await;
}
