//! Invalidates caches across nodes, also across a split.

use std::convert::Infallible;
use std::time::Duration;

use futures::future::join_all;
use tiebeam_api::CacheList;
use tiebeam_net::{DenyList, DenyListEntry};
use tiebeam_node::Node;
use tiebeam_node::cache::{Cache, CacheOptions};
use tiebeam_testkit::until;

use crate::settings::{http, metric, start_cluster};

const HOUR: Duration = Duration::from_secs(3_600);

fn open(node: &Node, name: &str, staleness_max: Duration) -> Cache<u32, &'static str> {
    node.handle().cache(name, CacheOptions::new(1 << 20, |_| 16).staleness_max(staleness_max)).unwrap()
}

/// Returns the cached value, or else loads `source`.
async fn read(cache: &Cache<u32, &'static str>, key: u32, source: &'static str) -> &'static str {
    cache.get_or_load(&key, async { Ok::<_, Infallible>(source) }).await.unwrap()
}

async fn until_dropped(cache: &Cache<u32, &'static str>, key: u32) {
    until(&format!("{cache:?} has dropped {key}"), async || cache.get(&key).await.unwrap().is_none()).await;
}

/// Waits until `edge` has applied all invalidations so far.
async fn settle(core: &Node, edge: &Node) {
    let marker = open(edge, "marker", HOUR);
    read(&marker, 0, "old").await;
    open(core, "marker", HOUR).invalidate_all().await.unwrap();
    until_dropped(&marker, 0).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn invalidation_by_rust_or_http_drops_only_its_keys_on_all_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes = start_cluster(dir.path(), 1, 2).await;
    let [here, there] = [1, 2].map(|index| open(&nodes[index], "prices", HOUR));
    for node in &nodes[1..] {
        settle(&nodes[0], node).await;
    }
    for key in 1..=4 {
        assert_eq!([read(&here, key, "old").await, read(&there, key, "old").await], ["old"; 2]);
    }
    here.invalidate(&1).await.unwrap();
    assert_eq!(read(&here, 1, "new").await, "new");
    until_dropped(&there, 1).await;
    // This node doesn't have the cache.
    assert_eq!(http(&nodes[0], "POST /api/caches/prices/invalidate?key=2", "").await.0, 204);
    // This takes three writes, and the last one has the key that matters.
    let keys: Vec<u32> = (100..2_200).chain([3]).collect();
    there.invalidate_many(&keys).await.unwrap();
    for cache in [&here, &there] {
        until_dropped(cache, 2).await;
        until_dropped(cache, 3).await;
        assert_eq!(read(cache, 4, "new").await, "old");
    }
    assert_eq!(read(&here, 1, "newer").await, "new", "a node doesn't apply its own invalidation again");
    assert_eq!(metric(&nodes[1], "tiebeam_cache_loads_total{cache=\"prices\"}").await, 5);
    assert_eq!(http(&nodes[1], "POST /api/caches/prices/invalidate", "").await.0, 204);
    until_dropped(&there, 4).await;
    assert_eq!(http(&nodes[1], "POST /api/caches/prizes/invalidate", "").await.0, 404);

    let list = async |node: &Node| serde_json::from_str::<CacheList>(&http(node, "GET /api/caches", "").await.1);
    let caches = list(&nodes[0]).await.unwrap().caches.into_iter().filter(|cache| cache.name == "prices");
    assert!(caches.map(|cache| (cache.node, cache.usage.loads)).eq([("edge-1".into(), 5), ("edge-2".into(), 4)]));
    nodes.pop().unwrap().stop().await;
    let unanswered = list(&nodes[0]).await.unwrap().unanswered;
    assert_eq!(unanswered.iter().map(|node| &node.node).collect::<Vec<_>>(), ["edge-2"]);
    join_all(nodes.into_iter().map(Node::stop)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_was_cut_off_serves_no_entry_that_was_invalidated_meanwhile() {
    let dir = tempfile::tempdir().unwrap();
    let nodes = start_cluster(dir.path(), 1, 1).await;
    let core = &nodes[0];
    let edge = &nodes[1];
    let staleness_max = Duration::from_secs(2);
    let strict = open(edge, "strict", staleness_max);
    let [patient, untouched] = ["patient", "untouched"].map(|name| open(edge, name, HOUR));
    settle(core, edge).await;
    for history_is_lost in [false, true] {
        for cache in [&strict, &patient, &untouched] {
            cache.invalidate_all().await.unwrap();
            assert_eq!([read(cache, 1, "old").await, read(cache, 2, "old").await], ["old"; 2]);
        }
        settle(core, edge).await;
        let mut denied = DenyList::default();
        denied.insert(DenyListEntry::Node(edge.handle().cluster().node())).unwrap();
        core.handle().cluster().deny(denied);
        until("the edge is cut off", async || !edge.handle().cluster().is_up(core.handle().cluster().node())).await;

        open(core, "strict", staleness_max).invalidate(&1).await.unwrap();
        open(core, "patient", HOUR).invalidate(&1).await.unwrap();
        if history_is_lost {
            core.handle().kv().compact(core.handle().kv().revision().await.unwrap()).await.unwrap();
        }
        tiebeam_world::sleep(staleness_max).await;
        assert_eq!([read(&strict, 1, "new").await, read(&patient, 1, "new").await], ["new", "old"]);

        core.handle().cluster().deny(DenyList::default());
        until_dropped(&patient, 1).await;
        assert_eq!(read(&patient, 2, "new").await, if history_is_lost { "new" } else { "old" });
        assert_eq!(read(&untouched, 1, "new").await, "old");
    }
    // With a connection, entries outlast their staleness.
    settle(core, edge).await;
    read(&strict, 3, "old").await;
    tiebeam_world::sleep(staleness_max).await;
    until("the entry is confirmed", async || strict.get(&3).await.unwrap() == Some("old")).await;
    join_all(nodes.into_iter().map(Node::stop)).await;
}
