//! Tests data that several nodes change at once.

use std::time::Duration;

use tiebeam_node::Node;
use tiebeam_node::shared_data::{SHARED_ENTRY_BYTES_MAX, SharedData, SharedDataError, host};
use tiebeam_testkit::Wait;

use crate::settings::http;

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

#[tokio::test(flavor = "multi_thread")]
async fn counters_shrink_after_restarts_and_deletions() {
    let dir = tempfile::tempdir().unwrap();
    for _ in 0..3 {
        let node = Node::builder().dir(dir.path()).start().await.unwrap();
        node.handle().shared_data().await.unwrap().counter("starts").add(1).unwrap();
        node.stop().await;
    }

    let node = Node::builder().dir(dir.path()).start().await.unwrap();
    let data = node.handle().shared_data().await.unwrap();
    data.counter("brief").add(1).unwrap();
    data.counter("brief").delete().unwrap();
    assert_eq!(host::entry_count(&data), 4);
    Wait::secs(90).until_true("one entry is left", || host::entry_count(&data) == 1).await;
    assert_eq!(data.counter("starts").get(), 3);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn damaged_file_is_set_aside_and_reported_and_the_others_are_read() {
    let dir = tempfile::tempdir().unwrap();
    let node = Node::builder().dir(dir.path()).start().await.unwrap();
    for name in ["a", "b"] {
        assert_eq!(http(&node, &format!("POST /api/shared-data/counters/{name}"), "").await.0, 200);
    }
    node.stop().await;

    let folder = dir.path().read_dir().unwrap().map(|entry| entry.unwrap().path().join("shared-data"));
    let folder = folder.chain([dir.path().join("shared-data")]).find(|folder| folder.exists()).unwrap();
    let file = folder.read_dir().unwrap().next().unwrap().unwrap().path();
    std::fs::write(&file, &std::fs::read(&file).unwrap()[1..]).unwrap();

    let node = Node::builder().dir(dir.path()).start().await.unwrap();
    let data = node.handle().shared_data().await.unwrap();
    assert_eq!(data.counter("a").get() + data.counter("b").get(), 1);
    let is_listed = async || format!("{:?}", node.problems().await).contains("shared_data_damaged");
    Wait::secs(60).until("the problem is listed", is_listed).await;
    node.stop().await;
}
