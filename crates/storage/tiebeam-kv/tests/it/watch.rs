use std::time::Duration;

use tiebeam_kv::{Change, Keys, KvError, Op, Revision, Txn, Watch};

use crate::store::Store;

/// Receives changes until they cover `count` revisions.
async fn receive_revisions(watch: &mut Watch, count: usize) -> Vec<(u64, Vec<String>)> {
    let mut seen = Vec::new();
    while seen.len() < count {
        let changes = watch.next().await.unwrap();
        let keys = changes.changes.into_iter().map(|Change { key, .. }| key).collect();
        seen.push((changes.revision.0, keys));
    }
    seen
}

/// The leader changes while keys are written. Fails if a change is missed, repeated or out of order.
#[tokio::test(flavor = "multi_thread")]
async fn watch_misses_nothing_while_leaders_change() {
    let mut store = Store::start().await;
    let kv = store.new_handle();
    let mut watch = kv.watch(Keys::Prefix("w/".to_owned()), Some(Revision(0))).await.unwrap();
    let watched = tiebeam_world::spawn("test.watch", async move { receive_revisions(&mut watch, 90).await });
    let mut put = Vec::new();
    for round in 0..3 {
        for number in 0..30 {
            let key = format!("w/{round}/{number}");
            let revision = store.kv.put(&key, "x").await.unwrap();
            store.kv.put("elsewhere", "x").await.unwrap();
            put.push((revision.0, vec![key]));
        }
        store.restart_leader().await;
    }
    assert_eq!(watched.await.unwrap(), put);
}

#[tokio::test(flavor = "multi_thread")]
async fn transaction_arrives_whole_and_only_at_watches_of_its_keys() {
    let store = Store::start().await;
    let kv = &store.kv;
    let range = Keys::Range("b".to_owned(), "d".to_owned());
    let mut of_b = kv.watch(Keys::One("b".to_owned()), None).await.unwrap();
    let mut of_range = kv.watch(range, None).await.unwrap();
    let mut of_all = kv.watch(Keys::Prefix(String::new()), None).await.unwrap();
    // The first round is read from the history, the second one arrives through the feed.
    for _ in 0..2 {
        let then = ["a", "b", "c", "d"].map(|key| Op::put(key, "x"));
        kv.txn(&Txn::of(then.into())).await.unwrap();
        assert_eq!(receive_revisions(&mut of_b, 1).await[0].1, ["b"]);
        assert_eq!(receive_revisions(&mut of_range, 1).await[0].1, ["b", "c"]);
        assert_eq!(receive_revisions(&mut of_all, 1).await[0].1, ["a", "b", "c", "d"]);
    }
}

/// A thousand revisions arrive while nobody reads the watch. They must not be queued in memory, and none may be missed.
#[tokio::test(flavor = "multi_thread")]
async fn slow_watch_continues_from_the_history() {
    let store = Store::start().await;
    let mut watch = store.kv.watch(Keys::One("k".to_owned()), None).await.unwrap();
    store.kv.put("k", "first").await.unwrap();
    receive_revisions(&mut watch, 1).await;
    // From here on the watch uses the feed.
    assert!(tiebeam_world::timeout(Duration::from_millis(100), watch.next()).await.is_err());
    let puts = (0..1000).map(|n| {
        let kv = store.kv.clone();
        async move { kv.put("k", format!("{n}")).await.unwrap().0 }
    });
    let mut put = futures::future::join_all(puts).await;
    put.sort_unstable();
    let seen: Vec<u64> = receive_revisions(&mut watch, 1000).await.into_iter().map(|(revision, _)| revision).collect();
    assert_eq!(seen, put);
}

/// Fails if a watch that is ahead of the store waits silently until the store catches up, and misses all changes until
/// then.
#[tokio::test(flavor = "multi_thread")]
async fn watch_ahead_of_the_store_reports_it_and_continues() {
    let store = Store::start().await;
    for _ in 0..5 {
        store.kv.put("k", "x").await.unwrap();
    }
    let mut watch = store.kv.watch(Keys::One("k".to_owned()), Some(Revision(100))).await.unwrap();
    let reported = tiebeam_world::timeout(Duration::from_secs(30), watch.next()).await.expect("the watch reports it");
    assert!(matches!(reported, Err(KvError::Compacted { first: Revision(6) })), "{reported:?}");
    store.kv.put("k", "y").await.unwrap();
    assert_eq!(receive_revisions(&mut watch, 1).await[0].0, 6);
}

/// In Jepsen's tests, etcd's watches skipped compacted changes without an error.
#[tokio::test(flavor = "multi_thread")]
async fn watch_reports_compacted_changes_and_continues() {
    let store = Store::start().await;
    for _ in 0..5 {
        store.kv.put("k", "x").await.unwrap();
    }
    store.kv.compact(Revision(3)).await.unwrap();
    store.cluster.settled().await;
    let mut watch = store.kv.watch(Keys::One("k".to_owned()), Some(Revision(1))).await.unwrap();
    assert!(matches!(watch.next().await, Err(KvError::Compacted { first: Revision(4) })));
    let seen: Vec<u64> = receive_revisions(&mut watch, 2).await.into_iter().map(|(revision, _)| revision).collect();
    assert_eq!(seen, [4, 5]);
}

/// Fails if the watch repeats a request that is refused at once, for ever.
#[tokio::test(flavor = "multi_thread")]
async fn watch_of_keys_that_fit_no_request_fails() {
    let store = Store::start().await;
    let mut watch = store.kv.watch(Keys::Prefix("k".repeat(32 << 20)), Some(Revision(0))).await.unwrap();
    let next = tiebeam_world::timeout(Duration::from_secs(30), watch.next()).await.unwrap();
    assert!(matches!(next, Err(KvError::TooLarge(_))), "{next:?}");
}

/// One replica still answers, as on a core that is cut off. The leases outlast the test.
#[tokio::test]
async fn waits_that_require_a_leader_fail_without_one() {
    let store = Store::start().await;
    let kv = &store.kv;
    let holder = kv.lease(Duration::from_hours(1)).await.unwrap();
    let waiter = kv.lease(Duration::from_hours(1)).await.unwrap();
    let _held = kv.lock("report", &holder).await.unwrap();
    let mut watch = kv.watch(Keys::One("k".to_owned()), None).await.unwrap();

    let waits = async {
        tokio::join!(watch.next_requiring_leader(), kv.lock("report", &waiter), kv.barrier("start", 2, &waiter))
    };
    let mut waits = Box::pin(waits);
    assert!(tiebeam_world::timeout(Duration::from_millis(300), &mut waits).await.is_err());

    for node in store.cluster.nodes.keys().skip(1) {
        store.cluster.mesh.cut_off(*node);
    }
    tokio::time::pause();

    let (changes, lock, barrier) = tiebeam_world::timeout(Duration::from_mins(1), waits).await.unwrap();
    for error in [changes.unwrap_err(), lock.unwrap_err(), barrier.unwrap_err()] {
        assert!(matches!(error, KvError::Unreachable(_)), "{error:?}");
    }
}
