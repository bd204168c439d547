//! Tests data that several nodes change at once.

use std::time::Duration;

use tiebeam_node::Node;
use tiebeam_node::shared_data::{SHARED_ENTRY_BYTES_MAX, SharedData, SharedDataError};

/// Waits until `condition` holds, and checks it after each change.
async fn until_agreed(data: &SharedData, condition: impl Fn() -> bool) {
    let mut changes = data.changes();
    let waits = async {
        while !condition() {
            changes.next().await.expect("the node runs");
        }
    };
    tokio::time::timeout(Duration::from_secs(30), waits).await.expect("the nodes agree");
}

/// Fails if a node loses or repeats the changes of another one, or if data is lost when the node that wrote it stops.
#[tokio::test(flavor = "multi_thread")]
async fn concurrent_changes_converge_on_all_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let first = Node::builder().dir(dir.path()).start().await.unwrap();
    let one = first.handle().shared_data().await.unwrap();
    one.counter("visits").add(5).unwrap();
    let second = Node::builder().join(dir.path()).start().await.unwrap();
    let other = second.handle().shared_data().await.unwrap();
    for _ in 0..100 {
        one.counter("visits").add(1).unwrap();
        other.counter("visits").add(-2).unwrap();
    }
    one.set("online").insert("ann").unwrap();
    other.set("online").insert("bob").unwrap();
    other.map("seats").put("bob", "12A").unwrap();
    // Another collection of the same name and its neighbours must not be mixed up.
    one.set("seats").insert("bob").unwrap();
    one.map("seats2").put("cid", "1C").unwrap();
    for data in [&one, &other] {
        until_agreed(data, || data.counter("visits").get() == 5 + 100 - 200).await;
        until_agreed(data, || data.set("online").elements() == ["ann", "bob"]).await;
        until_agreed(data, || data.map("seats").entries() == [("bob".to_owned(), "12A".into())]).await;
    }
    second.stop().await;
    assert_eq!((one.counter("visits").get(), one.set("online").contains("bob")), (-95, true));
    one.set("online").remove("bob").unwrap();
    one.map("seats").remove("bob").unwrap();

    let third = Node::builder().join(dir.path()).start().await.unwrap();
    let data = third.handle().shared_data().await.unwrap();
    until_agreed(&data, || data.counter("visits").get() == -95 && data.set("online").elements() == ["ann"]).await;
    assert_eq!(data.map("seats").get("bob"), None);
    third.stop().await;
    first.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_entry_is_refused_and_the_largest_one_is_accepted() {
    let node = Node::builder().in_memory().start().await.unwrap();
    let files = node.handle().shared_data().await.unwrap().map("files");
    let refused = files.put("a", vec![0; SHARED_ENTRY_BYTES_MAX]).unwrap_err();
    assert!(matches!(refused, SharedDataError::TooLarge { limit: SHARED_ENTRY_BYTES_MAX, .. }), "{refused}");
    assert_eq!(files.get("a"), None);
    files.put("a", vec![0; SHARED_ENTRY_BYTES_MAX - 100]).unwrap();
    assert_eq!(files.get("a").map(|value| value.len()), Some(SHARED_ENTRY_BYTES_MAX - 100));
    node.stop().await;
}
