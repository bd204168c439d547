//! What a program keeps across stops: its running calls, its data and its output.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};
use tiebeam_node::actor::{Agent, Offer};
use tiebeam_node::world;
use tiebeam_testkit::{http_request_async, until};

use super::cluster::AgentCluster;

/// Returns the table of a program that runs `code` with one argument.
fn program(cluster: &AgentCluster, protocol: &str, code: &str, argument: &str) -> Value {
    let script = cluster.dir().join("program.py");
    fs::write(&script, code).unwrap();
    json!({ "command": ["python3", script, argument], "protocol": protocol })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn call_that_lasts_longer_than_the_stop_timeout_finishes() {
    let code = "
import json, os, sys, time
for line in sys.stdin:
    print('working', file=sys.stderr)
    while not os.path.exists(sys.argv[1]):
        time.sleep(0.01)
    print(json.dumps({'id': json.loads(line)['id'], 'reply': 'done'}))
";
    let cluster = AgentCluster::start(1).await;
    let finish = cluster.dir().join("finish");
    let program = program(&cluster, "json-lines", code, finish.to_str().unwrap());
    let update = json!({ "healthy_after": "0s", "stop_timeout": "0s" });
    let spec = |count: u32| json!({ "program": program, "health": {}, "update": update, "count": count });
    cluster.apply(spec(1)).await;
    let scale_down = async {
        until("the call has begun", async || cluster.has_logged(&cluster.edges[0], "working").await).await;
        cluster.apply(spec(0)).await;
        until("it is stopping", async || cluster.healthy() == 0).await;
        // A stop that didn't wait would kill it in this time.
        world::sleep(Duration::from_millis(500)).await;
        fs::write(&finish, "").unwrap();
    };
    assert_eq!(tokio::join!(cluster.call(), scale_down).0, "done");
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_and_masked_output_survive_a_restart_of_the_node() {
    let code = "
import os, sys, time
start = len(os.listdir(sys.argv[1]))
assert os.path.samefile('..', os.environ['DATA_DIR'])
os.mkdir(str(start))
print('start', start, 'with', os.environ['KEY'])
time.sleep(600)
";
    let mut cluster = AgentCluster::start(1).await;
    let secret = Some(json!("open sesame"));
    cluster.core().handle().settings().set(None, "tiebeam/secrets/key", secret, "test").await.unwrap();
    let version = || cluster.core().handle().cluster().version();
    until("the cluster knows [data]", async || version() >= tiebeam_wire::ClusterVersion::V4).await;
    let program = program(&cluster, "none", code, "${DATA_DIR}/work");
    let secrets = json!({ "KEY": "tiebeam/secrets/key" });
    let process = json!({ "directory": "work" });
    cluster
        .apply(json!({ "program": program, "health": {}, "data": {}, "process": process, "secrets": secrets }))
        .await;
    until("it has started", async || cluster.has_logged(&cluster.edges[0], "start 0").await).await;

    cluster.edges.pop().unwrap().stop().await;
    cluster.edges.push(cluster.start_node("edge-1").await);
    until("it has found its data", async || cluster.has_logged(&cluster.edges[0], "start 1").await).await;
    assert!(cluster.has_logged(&cluster.edges[0], "start 0 with (secret)").await);
    assert!(cluster.dir().join("edge-1/services/data/worker/0/work/1").is_dir());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stopping_edge_waits_for_a_successor_on_a_core() {
    const CART: Offer<Agent<u32>, u32> = Offer::checked("cart");
    let mut cluster = AgentCluster::start_with(1, "[services]\non_core = true\n", "handover_ms = 120000\n").await;
    let core = cluster.core().handle().cluster().clone();
    cluster.edges[0].handle().system().offer(&CART, |args| args);
    let actor = json!({ "offer": "cart", "args": 0 });
    cluster.apply(json!({ "program": null, "health": {}, "actor": actor, "update": {} })).await;
    until("it runs on the edge", async || cluster.has_logged(&cluster.edges[0], "is healthy").await).await;
    cluster.core().handle().system().offer(&CART, |args| args);
    let http = cluster.core().http();
    until("the core has reported", async || {
        http_request_async(http, "GET /api/hosts", "", "").await.contains("core-1")
    })
    .await;
    cluster.edges.pop().unwrap().stop().await;
    assert!(core.services().passing("worker").iter().any(|instance| instance.node == core.node()));
    cluster.stop().await;
}
