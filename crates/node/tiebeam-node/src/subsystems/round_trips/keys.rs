use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use serde_json::json;
use tiebeam_kv::{EpochCause, Keys, Kv, LEASE_MAX, Op, Txn};
use tiebeam_subsystem::backup::{BackupSource, RestoreScope};

use super::{Cores, Saved, assert_refused};
use crate::subsystems::keys::KeyBackup;

const KEYS: u32 = 5_000;

fn key(number: u32) -> String {
    format!("k/{number:04}")
}

async fn fill(kv: &Kv) {
    for first in (0..KEYS).step_by(100) {
        kv.txn(&Txn::of((first..first + 100).map(|n| Op::put(key(n), n.to_string())).collect())).await.unwrap();
    }
}

async fn pairs(kv: &Kv) -> Vec<(String, Bytes)> {
    kv.list("k/").await.unwrap().into_iter().map(|pair| (pair.key, pair.value)).collect()
}

/// One transaction changes keys that the backup has read and keys that it hasn't. Fails if it is restored in part.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_of_one_revision_and_the_history_of_settings_are_restored() {
    let old = Cores::start(1, &[]).await;
    let new = Cores::start(1, &[]).await;
    let kv = old.handle().kv().clone();
    let settings = old.handle().settings();
    fill(&kv).await;
    for value in [1, 2] {
        settings.set(None, "shop/limit", Some(json!(value)), "ann").await.unwrap();
    }
    let lease = kv.lease(LEASE_MAX).await.unwrap();
    kv.txn(&Txn::of(vec![Op::Put { key: "alive".to_owned(), value: "1".into(), lease: Some(lease.id()) }]))
        .await
        .unwrap();
    old.handle().topics().create("orders", 1).await.unwrap();
    let writer = kv.clone();
    let has_written = AtomicBool::new(false);
    let hook: super::Hook = Box::new(move |_| {
        let kv = writer.clone();
        let is_first = !has_written.swap(true, Ordering::Relaxed);
        Box::pin(async move {
            let changes = [0, KEYS - 2].map(|n| [Op::put(key(n), "new"), Op::Delete(Keys::One(key(n + 1)))]);
            if is_first {
                kv.txn(&Txn::of(changes.concat())).await.unwrap();
            }
            Ok(())
        })
    });
    let saved = Saved { hook: Some(hook), ..Saved::default() }.export(&KeyBackup(kv.clone())).await;

    let target = KeyBackup(new.handle().kv().clone());
    saved.restore(&target, RestoreScope::Everything).await.unwrap();
    assert_eq!(target.0.get(&key(0)).await.unwrap().unwrap().value, "new");
    assert_eq!(pairs(&target.0).await, pairs(&kv).await);
    let versions = new.handle().settings().versions(None, "shop/limit").await.unwrap();
    assert_eq!((versions.len(), &versions), (2, &settings.versions(None, "shop/limit").await.unwrap()));
    for left_out in ["alive", "topics/orders", "groups/replicas/orders"] {
        assert_eq!(target.0.get(left_out).await.unwrap(), None);
    }
    // The new cluster counts only the groups of its events.
    let next_group = async |kv: &Kv| kv.get("groups/next").await.unwrap().map(|pair| pair.value);
    assert_ne!(next_group(&target.0).await, next_group(&kv).await);
    assert_refused(saved.restore(&target, RestoreScope::Everything).await, "cluster isn't empty: it has keys");
    old.stop().await;
    new.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_key_changes_only_its_own_piece() {
    let cluster = Cores::start(1, &[]).await;
    let source = KeyBackup(cluster.handle().kv().clone());
    fill(&source.0).await;
    let first = Saved::default().export(&source).await;
    source.0.put("a", "first of all").await.unwrap();
    let second = first.next().export(&source).await;
    assert_eq!(second.counted("keys"), u64::from(KEYS) + 1);
    assert!(
        (1..first.new_bytes() / 3).contains(&second.new_bytes()),
        "{} of {}",
        second.new_bytes(),
        first.new_bytes()
    );
    cluster.stop().await;
}

/// Also fails if the cluster writes a key of its own that backups take for one of its users.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn keys_that_only_resemble_those_of_the_cluster_are_restored() {
    let old = Cores::start(1, &[]).await;
    let new = Cores::start(1, &[]).await;
    for topic in ["stays", "goes"] {
        old.handle().topics().create(topic, 1).await.unwrap();
    }
    old.handle().topics().delete("goes").await.unwrap();
    let keys = ["groups/admins", "groups/nextcloud", "layouts/home"];
    for key in keys {
        old.handle().kv().put(key, "mine").await.unwrap();
    }

    let saved = Saved::default().export(&KeyBackup(old.handle().kv().clone())).await;
    assert_eq!(saved.counted("keys"), 3);

    let target = KeyBackup(new.handle().kv().clone());
    saved.restore(&target, RestoreScope::Everything).await.unwrap();
    for key in keys {
        assert_eq!(target.0.get(key).await.unwrap().unwrap().value, "mine");
    }

    old.stop().await;
    new.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fencing_tokens_grow_through_a_restore_although_the_old_clock_was_ahead() {
    const WEEK_US: u64 = 7 * 86_400_000_000;
    let old = Cores::start(1, &[]).await;
    let new = Cores::start(1, &[]).await;
    let source = KeyBackup(old.handle().kv().clone());
    let now_us = source.0.epoch().await.unwrap().unwrap().number;
    source.0.begin_epoch(EpochCause::Recovery, now_us + WEEK_US).await.unwrap();
    let saved = Saved::default().export(&source).await;
    let lost = source.0.put("a", "lost").await.unwrap();
    let target = KeyBackup(new.handle().kv().clone());
    saved.restore(&target, RestoreScope::Everything).await.unwrap();
    assert_eq!(target.0.epoch().await.unwrap().unwrap().cause, EpochCause::Restore);
    assert!(target.0.put("a", "new").await.unwrap() > lost);
    old.stop().await;
    new.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn export_begins_again_if_changes_are_forgotten_while_the_repository_stalls() {
    let old = Cores::start(1, &[]).await;
    let new = Cores::start(1, &[]).await;
    let kv = old.handle().kv().clone();
    fill(&kv).await;

    let writer = kv.clone();
    let has_stalled = AtomicBool::new(false);
    let hook: super::Hook = Box::new(move |name| {
        let kv = writer.clone();
        let stalls = name == "pairs/00000002" && !has_stalled.swap(true, Ordering::Relaxed);
        Box::pin(async move {
            if stalls {
                kv.delete(Keys::Prefix("k/".to_owned())).await.unwrap();
                let last = kv.put(&key(0), "only").await.unwrap();
                kv.compact(last).await.unwrap();
            }
            Ok(())
        })
    });

    let saved = Saved { hook: Some(hook), ..Saved::default() }.export(&KeyBackup(kv)).await;
    assert_eq!(saved.counted("keys"), 1);

    let target = KeyBackup(new.handle().kv().clone());
    saved.restore(&target, RestoreScope::Everything).await.unwrap();
    assert_eq!(pairs(&target.0).await, [(key(0), Bytes::from("only"))]);

    old.stop().await;
    new.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_topic_gets_a_warning_if_the_cluster_lacks_its_schemas() {
    let cluster = Cores::start(1, &[]).await;
    let kv = &cluster.handle().context.kv;
    kv.put("tiebeam/schemas/subjects/orders-value", r#"[{"version":1,"id":7,"deleted":false}]"#).await.unwrap();
    kv.put("tiebeam/schemas/ids/7", "order").await.unwrap();
    let source = KeyBackup(kv.clone());
    let saved = Saved::default().export(&source).await;
    let warning = async |name: &str, target: &str| source.topic_warning(&saved, name, target).await.unwrap();
    assert_eq!(warning("orders", "orders").await, None);
    assert!(warning("orders", "old").await.unwrap().contains("no subject old-value"));
    kv.put("tiebeam/schemas/ids/7", "salary").await.unwrap();
    assert!(warning("orders", "orders").await.unwrap().contains("schema 7 of subject orders-value"));
    assert_eq!(warning("plain", "plain").await, None);
    cluster.stop().await;
}
