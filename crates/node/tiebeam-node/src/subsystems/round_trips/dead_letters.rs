use std::sync::{Arc, Mutex};

use bytes::Bytes;
use tiebeam_subsystem::backup::{BackupSource, RestoreScope};
use tiebeam_testkit::until;
use tiebeam_topics::group::{ConsumeOptions, Consumption, Delivery, dead_letter_topic};
use tiebeam_world::lock;

use super::topics::{assert_same, at, create, extents, source};
use super::{Cores, Saved};
use crate::Handle;

/// Publishes a record at `offset`, for which the group `billing` fails, and waits for the group's commit.
async fn fail(handle: &Handle, value: &'static str, offset: u64) {
    let options = ConsumeOptions { retries: Vec::new(), ..ConsumeOptions::default() };
    let refuse = |_: Delivery| async { Err("no account".into()) };
    let member: Consumption = handle.topics().consume_with("orders", "billing", options, refuse).await.unwrap();
    handle.topics().publish("orders", value).await.unwrap();
    until("the group has committed", async || {
        extents(handle, "orders").await[0].2 == [("billing".to_owned(), at(offset + 1))]
    })
    .await;
    member.stop().await;
}

/// Lets `billing` handle `count` records, and returns their values in alphabetical order.
async fn handle_records(handle: &Handle, count: usize) -> Vec<Bytes> {
    let handled = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&handled);
    let note = move |delivery: Delivery| {
        lock(&seen).extend(delivery.record.value);
        async { Ok(()) }
    };
    let member = handle.topics().consume("orders", "billing", note).await.unwrap();
    until("the records are handled", async || lock(&handled).len() >= count).await;
    member.stop().await;
    let mut values = lock(&handled).clone();
    values.sort();
    values
}

/// Fails if letters lose their headers, if a request to send them again is forgotten, or if the group skips a record.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn dead_letters_are_restored_with_the_request_to_send_them_again() {
    let old = Cores::start(1, &[]).await;
    let new = Cores::start(1, &[]).await;
    let letters = dead_letter_topic("orders", "billing");
    create(old.handle(), "orders", 1, &[]).await;
    fail(old.handle(), "a", 0).await;
    let saved = Saved::default();
    assert_eq!(old.handle().topics().redrive("orders", "billing", None).await.unwrap(), 1);
    source(old.handle()).prepare_export(&saved).await.unwrap();
    old.handle().topics().publish("orders", "b").await.unwrap();
    source(old.handle()).export(&saved).await.unwrap();

    saved.restore(&source(new.handle()), RestoreScope::Everything).await.unwrap();
    assert_same((old.handle(), &letters), (new.handle(), &letters)).await;
    assert_eq!(handle_records(new.handle(), 2).await, ["a", "b"]);
    assert_eq!(new.handle().topics().redrive("orders", "billing", None).await.unwrap(), 0);
    old.stop().await;
    new.stop().await;
}

/// The topic of dead letters is created after the backup has read the offsets.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn record_that_fails_during_the_backup_is_handled_again_and_has_its_letter() {
    let old = Cores::start(1, &[]).await;
    let new = Cores::start(1, &[]).await;
    let letters = dead_letter_topic("orders", "billing");
    let saved = Saved::default();
    create(old.handle(), "orders", 1, &[]).await;
    source(old.handle()).prepare_export(&saved).await.unwrap();
    fail(old.handle(), "a", 0).await;
    source(old.handle()).export(&saved).await.unwrap();

    saved.restore(&source(new.handle()), RestoreScope::Everything).await.unwrap();
    assert_same((old.handle(), &letters), (new.handle(), &letters)).await;
    assert_eq!(handle_records(new.handle(), 1).await, ["a"]);
    old.stop().await;
    new.stop().await;
}
