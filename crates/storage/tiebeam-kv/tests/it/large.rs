//! Tests at the size limits: whatever can be written can also be read and replicated.

use tiebeam_kv::{COMMAND_BYTES_MAX, InvalidTxn, Kv, KvError, KvState, Op, Txn, VALUE_BYTES_MAX};
use tiebeam_log::testkit::{Cluster, NODES, quick};
use tiebeam_log::{GroupConfig, Snapshots};

use crate::store::Store;

const MIB: usize = 1024 * 1024;

/// Makes a transaction that puts a value of this size under each of `keys`.
fn puts(keys: impl IntoIterator<Item = usize>, bytes: usize) -> Txn {
    Txn::of(keys.into_iter().map(|key| Op::put(format!("large/{key:02}"), vec![key as u8; bytes])).collect())
}

/// Fails if a replica can't read a snapshot that it wrote or received. Each snapshot is larger than the largest value
/// in a message.
#[tokio::test(flavor = "multi_thread")]
async fn store_larger_than_a_message_is_restored_and_sent() {
    let config = GroupConfig { snapshots: Snapshots::Every(8), entries_kept: 4, ..quick() };
    let mut cluster = Cluster::<KvState>::start(config).await;
    let (client, route) = cluster.client();
    let kv = Kv::new(client, route);
    for number in 0..24 {
        kv.txn(&puts([number], VALUE_BYTES_MAX)).await.unwrap();
    }

    let leader = cluster.leader().await;
    let lost = NODES.into_iter().find(|node| *node != leader).unwrap();
    cluster.stop_node(lost).await;
    cluster.lose_disk(lost);
    cluster.start_node(lost).await;
    cluster.settled().await;

    let cluster = cluster.lose_power().await;
    cluster.leader().await;
    cluster.settled().await;

    let states: Vec<KvState> = cluster.nodes.values().map(|node| node.group.read(Clone::clone)).collect();
    assert_eq!(states[0].list("large/").map(|pair| pair.value.len()).sum::<usize>(), 24 * MIB);
    assert!(states.iter().all(|state| *state == states[0]));
}

/// Fails if the store accepts a transaction that is too large for the followers: neither it nor any later one would
/// ever be committed.
#[tokio::test(flavor = "multi_thread")]
async fn transaction_beyond_the_limit_is_refused_at_once() {
    let store = Store::start().await;
    let over = store.kv.txn(&puts(0..16, VALUE_BYTES_MAX)).await;
    let Err(KvError::Invalid(InvalidTxn::Bytes(size))) = over else { panic!("{over:?}") };
    assert!(size > COMMAND_BYTES_MAX);
}

/// Fails if the largest accepted transaction can't be sent to followers, or if one byte more is accepted.
#[tokio::test(flavor = "multi_thread")]
async fn transaction_at_the_limit_is_committed() {
    let store = Store::start().await;
    let txn = |last: usize| {
        let ops = (0..16)
            .map(|key| Op::put(format!("large/{key:02}"), vec![7; if key < 15 { VALUE_BYTES_MAX } else { last }]));
        Txn::of(ops.collect())
    };
    let Err(KvError::Invalid(InvalidTxn::Bytes(size))) = store.kv.txn(&txn(VALUE_BYTES_MAX)).await else { panic!() };
    let last = VALUE_BYTES_MAX - (size - COMMAND_BYTES_MAX);
    assert!(matches!(store.kv.txn(&txn(last + 1)).await, Err(KvError::Invalid(_))));
    store.kv.txn(&txn(last)).await.unwrap();
    assert_eq!(store.kv.get("large/15").await.unwrap().unwrap().value.len(), last);
}
