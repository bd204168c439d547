use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::OptionFuture;
use tiebeam_subsystem::backup::{BackupSource, Restore};
use tiebeam_testkit::until;
use tiebeam_topics::PublishError;
use tiebeam_topics::batch::Record;
use tiebeam_topics::delay::{REFUSED_QUEUE, delay_topic, letter_topic};
use tiebeam_topics::settings::SettingChanges;

use super::topics::{at, create, extents, only, records, source};
use super::{Cores, Hook, Saved, TIMEOUT};
use crate::Handle;

/// Returns how many records wait in each queue of `reminders`.
async fn waiting(handle: &Handle) -> Vec<u64> {
    extents(handle, &delay_topic("reminders")).await.into_iter().map(|(start, end, _)| end.since(start)).collect()
}

/// Makes a hook that runs `action` when the backup writes records for the first time.
fn at_first_records<F>(handle: &Handle, action: impl Fn(Handle) -> F + Send + Sync + 'static) -> Hook
where
    F: Future<Output = ()> + Send + 'static,
{
    let handle = handle.clone();
    let has_run = AtomicBool::new(false);
    Box::new(move |name| {
        let is_due = name.starts_with("records/") && !has_run.swap(true, Ordering::Relaxed);
        Box::pin(OptionFuture::from(is_due.then(|| action(handle.clone()))).map(|_| Ok(())))
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delayed_record_enters_the_restored_topic() {
    let cluster = Cores::start(1, &[]).await;
    let handle = cluster.handle();
    let source = source(cluster.handle());
    create(handle, "reminders", 1, &[]).await;
    handle.topics().publish_delayed("reminders", "call", Duration::from_secs(5)).await.unwrap();
    Saved::default().export(&source).await.restore(&source, only("reminders", "copy")).await.unwrap();
    until("a record is copied", async || !records(handle, "copy").await.is_empty()).await;
    assert_eq!(records(handle, "copy").await[0].1.value, Some("call".into()));
    cluster.stop().await;
}

/// The backup has passed the queue of refused records, and waits at the next one until the record is refused.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delayed_record_that_is_refused_during_the_backup_is_in_it() {
    let cluster = Cores::start(1, &[]).await;
    let handle = cluster.handle();
    let source = source(cluster.handle());
    create(handle, "reminders", 1, &[]).await;
    let topics = handle.topics();

    let halt = SettingChanges::new().set("retention.bytes", 1 << 20).set("when.full", "halt");
    topics.update("reminders").settings(halt).await.unwrap();
    let fill = async || topics.publish("reminders", Record::new(vec![b'x'; 100_000])).await;
    until("the topic halts", async || matches!(fill().await, Err(PublishError::Full { .. }))).await;

    let large = Record::new(vec![7; 2_000]);
    topics.publish_delayed("reminders", "holds the backup", Duration::from_secs(60)).await.unwrap();
    topics.publish_delayed("reminders", large.clone(), Duration::from_secs(6)).await.unwrap();
    until("no record waits", async || waiting(handle).await[0] == 0).await;

    let hook = at_first_records(handle, |handle| async move {
        while waiting(&handle).await[1..=REFUSED_QUEUE as usize] != [0, 0, 1, 1] {
            tiebeam_world::sleep(Duration::from_millis(100)).await;
        }
    });
    let saved = Saved { hook: Some(hook), ..Saved::default() }.export(&source).await;

    saved.restore(&source, only("reminders", "copy")).await.unwrap();
    let restored = records(handle, &delay_topic("copy")).await;
    assert!(restored.iter().any(|(queue, record)| *queue == REFUSED_QUEUE && record.value == large.value));
    cluster.stop().await;
}

/// The dead-letter topic doesn't exist when the backup lists the topics.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn delayed_record_that_becomes_the_first_dead_letter_during_the_backup_is_in_it() {
    let cluster = Cores::start(1, &[]).await;
    let handle = cluster.handle();
    let source = source(cluster.handle());
    create(handle, "reminders", 1, &[]).await;
    let topics = handle.topics();

    let large = Record::new(vec![7; 2_000]);
    topics.publish_delayed("reminders", "holds the backup", Duration::from_hours(1)).await.unwrap();
    topics.publish_delayed("reminders", large.clone(), Duration::from_secs(6)).await.unwrap();
    topics.update("reminders").set("max.message.bytes", 1_000).await.unwrap();
    until("no record waits", async || waiting(handle).await[0] == 0).await;

    let hook = at_first_records(handle, |handle| async move {
        while handle.topics().dead_letters(&letter_topic("reminders"), "any").count().await.unwrap() == 0 {
            tiebeam_world::sleep(Duration::from_millis(100)).await;
        }
    });
    let saved = Saved { hook: Some(hook), ..Saved::default() }.export(&source).await;

    saved.restore(&source, only(&letter_topic("reminders"), "copy")).await.unwrap();
    assert_eq!(records(handle, "copy").await[0].1.value, large.value);
    cluster.stop().await;
}

/// Two records leave a queue between the backup's visits, one of them unread. Fails if the other one is dropped, or if
/// the gap prevents a restore or the next backup.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn backup_keeps_a_delayed_record_that_leaves_its_queue_after_it_was_read() {
    async fn publish(handle: &Handle, value: &'static str, seconds: u64) {
        handle.topics().publish_delayed("reminders", value, Duration::from_secs(seconds)).await.unwrap();
        while waiting(handle).await[0] > 0 {
            tiebeam_world::sleep(Duration::from_millis(100)).await;
        }
    }

    let cluster = Cores::start(1, &[]).await;
    let handle = cluster.handle();
    let source = source(cluster.handle());
    create(handle, "reminders", 1, &[]).await;
    publish(handle, "read", 200).await;
    publish(handle, "holds the backup", 60).await;

    let hook = at_first_records(handle, |handle| async move {
        publish(&handle, "unread", 200).await;
        let queues = handle.topics().find(&delay_topic("reminders")).await.unwrap().partitions;
        handle.topics().delete_records(&queues[REFUSED_QUEUE as usize], at(2), TIMEOUT).await.unwrap();
        publish(&handle, "new", 200).await;
    });
    let saved = Saved { hook: Some(hook), ..Saved::default() }.export(&source).await;

    saved.restore(&source, only("reminders", "copy")).await.unwrap();
    saved.next().export(&source).await.restore(&source, only("copy", "second")).await.unwrap();
    for topic in ["copy", "second"] {
        let restored = records(handle, &delay_topic(topic)).await.into_iter();
        let values = restored.filter(|(queue, _)| *queue == REFUSED_QUEUE).filter_map(|(_, record)| record.value);
        assert_eq!(values.collect::<Vec<_>>(), ["read", "new"]);
    }
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deleting_a_half_restored_topic_deletes_its_delayed_records() {
    let cluster = Cores::start(1, &[]).await;
    let handle = cluster.handle();
    let source = source(cluster.handle());
    create(handle, "reminders", 1, &[]).await;
    handle.topics().publish_delayed("reminders", "call", Duration::from_hours(1)).await.unwrap();
    let saved = Saved::default().export(&source).await;
    let before = handle.topics().list().await.unwrap();
    source.restore(&saved, &Restore::new(1, only("reminders", "copy"))).await.unwrap();
    handle.topics().delete("copy").await.unwrap();
    assert_eq!(handle.topics().list().await.unwrap(), before);
    cluster.stop().await;
}
