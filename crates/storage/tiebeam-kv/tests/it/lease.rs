use std::time::Duration;

use tiebeam_kv::{Keys, KvError, LEASE_MIN, Op, Revision, Txn};

use crate::store::Store;

fn put_with_lease(key: &str, lease: &tiebeam_kv::Lease) -> Txn {
    Txn::of(vec![Op::Put { key: key.to_owned(), value: "x".into(), lease: Some(lease.id()) }])
}

/// Fails if a key is deleted while its lease is renewed, even across a change of leader, or stays after the renewals
/// end.
#[tokio::test(flavor = "multi_thread")]
async fn keys_stay_as_long_as_their_lease_is_kept() {
    let mut store = Store::start().await;
    let kv = store.kv.clone();
    // A holder gives its lease up if an election outlasts two thirds of the TTL, and one takes half a second here.
    let ttl = 5 * LEASE_MIN;
    let kept = kv.lease(ttl).await.unwrap();
    let dropped = kv.lease(ttl).await.unwrap();
    kv.txn(&put_with_lease("kept", &kept)).await.unwrap();
    kv.txn(&put_with_lease("dropped", &dropped)).await.unwrap();
    let mut watch = kv.watch(Keys::One("dropped".to_owned()), None).await.unwrap();
    store.restart_leader().await;
    drop(dropped);
    assert_eq!(watch.next().await.unwrap().changes[0].value, None);
    assert!(kv.get("kept").await.unwrap().is_some());
    assert!(tiebeam_world::timeout(Duration::ZERO, kept.ended()).await.is_err());
    kept.revoke().await.unwrap();
    assert_eq!(kv.get("kept").await.unwrap(), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn lease_ends_without_a_majority_and_short_ttl_is_refused() {
    let store = Store::start().await;
    let lease = store.kv.lease(LEASE_MIN).await.unwrap();
    for node in tiebeam_log::testkit::NODES {
        store.cluster.mesh.cut_off(node);
    }
    lease.ended().await;
    for node in tiebeam_log::testkit::NODES {
        store.cluster.mesh.heal(node);
    }
    let refused = store.kv.lease(LEASE_MIN / 2).await;
    assert!(matches!(refused, Err(KvError::Refused(reason)) if reason.contains("1s to 86400s")));
}

/// Each holder increments a counter by reading and writing it. Fails if two hold the lock at once, or if a fencing
/// token doesn't grow.
#[tokio::test(flavor = "multi_thread")]
async fn lock_has_one_holder_at_a_time() {
    let store = Store::start().await;
    let callers = (0..8).map(|_| {
        let kv = store.new_handle();
        async move {
            let lease = kv.lease(Duration::from_secs(10)).await.unwrap();
            let mut fences = Vec::new();

            for _ in 0..5 {
                let held = kv.lock("counter", &lease).await.unwrap();
                let (before, fence) = kv.get("guarded").await.unwrap().map_or((0, 0), |pair| {
                    let text = String::from_utf8(pair.value.to_vec()).unwrap();
                    let (count, fence) = text.split_once(' ').unwrap();
                    (count.parse::<u64>().unwrap(), fence.parse::<u64>().unwrap())
                });
                assert!(fence < held.fence().0, "{fence} came before {:?}", held.fence());

                kv.put("guarded", format!("{} {}", before + 1, held.fence().0)).await.unwrap();
                fences.push(held.fence());
                held.release().await.unwrap();
            }
            fences
        }
    });

    let mut fences = futures::future::join_all(callers).await.concat();
    assert_eq!(store.kv.get("guarded").await.unwrap().unwrap().value[..3], *b"40 ");
    fences.sort_unstable();
    fences.dedup();
    assert_eq!(fences.len(), 40);
}

#[tokio::test(flavor = "multi_thread")]
async fn leadership_passes_on_when_its_lease_ends() {
    let store = Store::start().await;
    let first = store.new_handle();
    let second = store.new_handle();
    let lease = first.lease(LEASE_MIN).await.unwrap();
    let held = first.campaign("chair", "a", &lease).await.unwrap();

    let second_lease = second.lease(Duration::from_secs(10)).await.unwrap();
    let next = second.campaign("chair", "b", &second_lease);
    let holder = async {
        let before = store.kv.holder("chair").await.unwrap().unwrap();
        drop(lease);
        before
    };
    let (next, before) = tokio::join!(next, holder);

    assert_eq!(before, ("a".into(), held.fence()));
    assert!(next.unwrap().fence() > held.fence());
    assert_eq!(store.kv.holder("chair").await.unwrap().unwrap().0, "b");

    // The leadership belongs to someone else now. Releasing the old one changes nothing.
    held.release().await.unwrap();
    assert!(store.kv.holder("chair").await.unwrap().is_some_and(|(_, fence)| fence > Revision(0)));
}
