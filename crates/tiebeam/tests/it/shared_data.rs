//! Tests that stock cores keep shared data.

use tiebeam::cluster::TestCluster;
use tiebeam::cluster::shared_data::{SharedData, SharedDataError};
use tiebeam_testkit::Wait;

const WAIT: Wait = Wait::secs(90);
const CORES: [&str; 3] = ["core-1", "core-2", "core-3"];

async fn data(cluster: &TestCluster, node: &str) -> SharedData {
    cluster.node(node).shared_data().await.unwrap()
}

async fn flush(data: &SharedData) {
    WAIT.until("the cores have stored it", async || data.flush().await.is_ok()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn flushed_data_survives_a_kill_of_all_nodes_and_a_stop_needs_no_flush() {
    let mut cluster = TestCluster::start(3, 1, |_, node| node).await.unwrap();
    let written = data(&cluster, "edge-1").await;
    written.counter("views").add(5).unwrap();
    written.counter("gone").add(1).unwrap();
    for seat in 0..3_000 {
        written.map("seats").put(seat.to_string(), "ann").unwrap();
    }
    flush(&written).await;
    written.counter("gone").delete().unwrap();
    written.map("seats").remove("7").unwrap();
    flush(&written).await;

    for node in ["edge-1", "core-1", "core-2", "core-3"] {
        cluster.kill(node).await;
    }
    for node in ["core-1", "core-2", "core-3", "edge-1"] {
        cluster.restart(node).await.unwrap();
    }
    cluster.ready().await;

    // The first read needs no waiting.
    for expected in 5..8 {
        let read = data(&cluster, "edge-1").await;
        assert_eq!((read.counter("views").get(), read.counter("gone").get()), (expected, 0));
        assert_eq!((read.map("seats").entries().len(), read.map("seats").get("7")), (2_999, None));
        read.counter("views").add(1).unwrap();
        cluster.restart("edge-1").await.unwrap();
        cluster.ready().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn split_takes_writes_on_both_sides_but_confirms_only_those_of_the_majority() {
    let cluster = TestCluster::start(3, 1, |_, node| node).await.unwrap();
    let minority = data(&cluster, "edge-1").await;
    let majority = data(&cluster, "core-2").await;
    minority.counter("views").add(1).unwrap();
    flush(&minority).await;

    cluster.split(&["core-1", "edge-1"]);
    minority.counter("views").add(10).unwrap();
    majority.counter("views").add(100).unwrap();
    assert!(matches!(minority.flush().await, Err(SharedDataError::NotStored { needed: 2, .. })));
    flush(&majority).await;

    cluster.heal();
    for node in CORES.into_iter().chain(["edge-1"]) {
        let copy = data(&cluster, node).await;
        WAIT.until_true("the copies agree", || copy.counter("views").get() == 111).await;
    }
}
