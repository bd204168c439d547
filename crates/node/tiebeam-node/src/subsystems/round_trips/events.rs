use std::sync::atomic::{AtomicU32, Ordering};

use tiebeam_event_store::{Event, EventOrder, ListEvents, USER_TOPIC};
use tiebeam_subsystem::backup::{BackupError, BackupSource, Restore, RestoreScope};
use tiebeam_testkit::until;
use tiebeam_topic_host::EventBackup;
use tiebeam_topics::Offset;
use tiebeam_topics::batch::Compression;
use tiebeam_topics::catalog::{RESTORED_EVENT_HEADER, Retention};

use super::topics::records;
use super::{Cores, Saved, TIMEOUT};
use crate::Handle;

async fn flush(handle: &Handle) {
    until("the events are stored", async || handle.events().flush().await.is_ok()).await;
}

async fn query(handle: &Handle, kind: &str) -> Vec<Option<String>> {
    let mut found = Vec::new();
    let mut cursor = None::<String>;
    loop {
        let query = ListEvents::new().kind(kind).order(EventOrder::Oldest).cursor(cursor);
        let page = handle.events().query(query).await.unwrap();
        found.extend(page.events.into_iter().map(|event| event.correlation));
        cursor = page.next;
        if cursor.is_none() {
            return found;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn interrupted_restore_adds_each_saved_event_once_and_keeps_those_of_the_new_cluster() {
    let (old, new) = tokio::join!(Cores::start(1, &[]), Cores::start(1, &[]));
    let from = old.handle();
    let to = new.handle();
    // These compress to about half their size, and then fill two pieces.
    for number in 0..500 {
        let data = (Vec::from_iter((0..600).map(|_| tiebeam_world::random())), "x".repeat(12_000));
        from.events().record(Event::new("old").correlation(number.to_string()).data(&data)).unwrap();
    }
    flush(from).await;
    let retention = Retention { max_age_ms: Some(400 * 86_400_000), ..Retention::default() };
    let partition = from.topics().update(USER_TOPIC).retention(retention).await.unwrap().partitions.remove(0);
    from.topics().delete_records(&partition, Offset::ZERO.advance(1), TIMEOUT).await.unwrap();
    let source = EventBackup::new(from.durable.topics.clone());
    let mut saved = Saved::default().export(&source).await;
    assert!(saved.next().export(&source).await.read_bytes() < saved.read_bytes() / 100);

    to.events().record(Event::new("new")).unwrap();
    flush(to).await;
    let pieces = AtomicU32::new(0);
    let prefix = format!("records/{}/", partition.group.0);
    saved.hook = Some(Box::new(move |name| {
        let fails = name.starts_with(&prefix) && pieces.fetch_add(1, Ordering::Relaxed) == 1;
        Box::pin(async move { if fails { Err(BackupError::Failed("interrupted".to_owned())) } else { Ok(()) } })
    }));
    let target = EventBackup::new(to.durable.topics.clone());
    let restore = Restore::new(7, RestoreScope::Everything);
    assert!(target.restore(&saved, &restore).await.unwrap_err().to_string().ends_with("interrupted"));
    for _ in 0..2 {
        target.restore(&saved, &restore).await.unwrap();
    }
    assert_eq!(query(to, "old").await, Vec::from_iter((1..500).map(|number: u32| Some(number.to_string()))));
    assert_eq!((query(to, "new").await.len(), query(to, "node.started").await.len()), (1, 2));
    let topic = to.topics().find_latest(USER_TOPIC).await.unwrap();
    assert_eq!(topic.retention, retention);
    let restored = to.topics().reader(&topic.partitions[0], 1).fetch(Offset::ZERO.advance(1), TIMEOUT).await.unwrap();
    assert_eq!(restored[0].compression(), Compression::Lz4, "a retention by size would have no room for them");
    let is_marked = records(to, USER_TOPIC).await.into_iter().map(|(_, of)| of.header(RESTORED_EVENT_HEADER).is_some());
    assert!(is_marked.eq((0..500).map(|offset| offset > 0)));
    tokio::join!(old.stop(), new.stop());
}
