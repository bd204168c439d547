use std::time::Duration;

use tiebeam_kv::{Keys, KvError, Op, Txn};

use crate::store::Store;

/// Fails if a sum is based on an outdated number, or if an addition counts twice.
#[tokio::test]
async fn additions_count_once_each() {
    let mut store = Store::start().await;
    let adders: Vec<_> = (1..=4)
        .map(|by| {
            let kv = store.new_handle();
            tiebeam_world::spawn("test.add", async move {
                for _ in 0..10 {
                    kv.add("sum", by).await.unwrap();
                }
            })
        })
        .collect();

    store.restart_leader().await;
    for adder in adders {
        adder.await.unwrap();
    }
    assert_eq!(store.kv.add("sum", 0).await.unwrap(), 100);

    store.kv.put("text", "x").await.unwrap();
    assert!(matches!(store.kv.add("text", 1).await, Err(KvError::Refused(_))));
}

/// Fails if a caller passes before all have arrived, or if one stays blocked.
#[tokio::test]
async fn barrier_opens_when_all_have_arrived() {
    let store = Store::start().await;
    let wait = |kv: tiebeam_kv::Kv| async move {
        let lease = kv.lease(Duration::from_secs(60)).await.unwrap();
        kv.add("arrived", 1).await.unwrap();
        kv.barrier("start", 3, &lease).await.unwrap();
        kv.add("arrived", 0).await.unwrap()
    };
    let arrived = futures::future::join_all((0..3).map(|_| wait(store.new_handle()))).await;
    assert_eq!(arrived, [3, 3, 3]);
    assert_eq!(wait(store.new_handle()).await, 4, "it stays open");
}

/// Fails if a snapshot shows some keys before and others after a transaction that changed all of them.
#[tokio::test]
async fn snapshot_shows_a_single_revision() {
    let store = Store::start().await;
    let write = |value: u64| {
        let puts = (0..100).map(move |key| Op::put(format!("all/{key:03}"), value.to_string()));
        Txn::of(puts.collect())
    };

    // More keys than fit in one page.
    for page in 0..6 {
        let puts = (0..100).map(|key| Op::put(format!("all/{page}/{key:03}"), ""));
        store.kv.txn(&Txn::of(puts.collect())).await.unwrap();
    }
    store.kv.txn(&write(0)).await.unwrap();

    let kv = store.new_handle();
    let writer = tiebeam_world::spawn("test.write", async move {
        for value in 1..=u64::MAX {
            kv.txn(&write(value)).await.unwrap();
        }
    })
    .into_guard();

    for _ in 0..20 {
        let copy = store.kv.snapshot(&Keys::Prefix("all/0".to_owned())).await.unwrap();
        let mut values: Vec<_> = copy.pairs.iter().filter(|pair| pair.key.len() == 7).map(|pair| &pair.value).collect();
        assert_eq!(values.len(), 100);
        values.dedup();
        assert_eq!(values.len(), 1, "{values:?}");
    }
    drop(writer);
}

#[tokio::test]
async fn locks_with_nested_names_are_independent() {
    let store = Store::start().await;
    let lease = store.kv.lease(Duration::from_secs(60)).await.unwrap();
    let _inner = store.kv.campaign("jobs/nightly", "inner", &lease).await.unwrap();
    assert_eq!(store.kv.holder("jobs").await.unwrap(), None);
    let outer = store.kv.campaign("jobs", "outer", &lease).await.unwrap();
    assert_eq!(store.kv.holder("jobs").await.unwrap(), Some(("outer".into(), outer.fence())));
}

#[tokio::test]
async fn barrier_does_not_count_the_callers_of_a_nested_one() {
    let store = Store::start().await;
    let lease = store.kv.lease(Duration::from_secs(60)).await.unwrap();
    store.kv.barrier("start/early", 1, &lease).await.unwrap();
    let alone = tokio::time::timeout(Duration::from_millis(500), store.kv.barrier("start", 2, &lease)).await;
    assert!(alone.is_err(), "one of two callers has passed");
}
