//! Tests hosts of code that stall, run no job, or stop.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::{join_all, pending, ready};
use serde::{Deserialize, Serialize};
use serde_json::json;
use tiebeam::durable::DurableError;
use tiebeam_node::durable::{RunJobsFn, start_host};
use tiebeam_testkit::until;

use super::Account;
use super::cluster::DurableCluster;

/// A newer [`Account`], whose code no node has.
#[derive(Default, Serialize, Deserialize)]
struct Freezable(bool);

#[tiebeam::durable(kind = "account")]
impl Freezable {
    #[call]
    const fn freeze(&mut self) {
        self.0 = true;
    }
}

async fn add_host(cluster: &DurableCluster, kind: &str, run: RunJobsFn) {
    let handle = cluster.handle();
    start_host(handle.system().starter(), handle.cluster().clone(), vec![kind.to_owned()], run).await.unwrap();
}

/// Fails if the open requests to one host keep a partition from running the actors of other kinds.
#[tokio::test]
async fn stalled_host_delays_only_its_own_actors() {
    /// Each of the 16 partitions sends a host at most eight requests at once.
    const REQUESTS_MAX: usize = 16 * 8;
    let cluster = DurableCluster::start(1, &[Account::APP]).await;
    let requests = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&requests);
    let stall = move |_| {
        counted.fetch_add(1, Ordering::Relaxed);
        pending().boxed()
    };
    add_host(&cluster, "stalled", Arc::new(stall)).await;
    let mut calls = Vec::new();
    until("the host has all requests that it may get", async || {
        for _ in 0..16 {
            let call = cluster.actors().call("stalled", &calls.len().to_string(), "wait", b"");
            calls.push(tiebeam_world::spawn("test.call", call.into_future()).into_guard());
        }
        requests.load(Ordering::Relaxed) >= REQUESTS_MAX
    })
    .await;
    // The requests to the host time out after 10 s.
    let credit =
        async |key: u32| cluster.of::<Account>().get(key.to_string()).credit(1).timeout(Duration::from_secs(7)).await;
    assert_eq!(join_all((0..100).map(credit)).await, vec![Ok(1); 100]);
}

/// Fails if a call is refused for good, although the host that gave no outcome may have its method.
#[tokio::test]
async fn method_is_unknown_only_if_all_hosts_say_so() {
    let mut cluster = DurableCluster::start(1, &[]).await;
    cluster.start_with_code("edge-1", &[Account::APP]).await;
    let ada = cluster.of::<Freezable>().get("ada");
    let error = ada.freeze().await.unwrap_err();
    assert!(matches!(error, DurableError::NotFound(_)), "{error}");
    add_host(&cluster, "account", Arc::new(|_| ready(Vec::new()).boxed())).await;
    let error = ada.freeze().timeout(Duration::from_secs(2)).await.unwrap_err();
    assert!(error.is_retryable(), "{error}");
}

#[tokio::test]
async fn last_host_of_a_kind_in_use_may_stop_only_when_its_peer_is_back() {
    let mut cluster = DurableCluster::start(1, &[]).await;
    cluster.start_with_code("edge-1", &[Account::APP]).await;
    cluster.start_with_code("edge-2", &[Account::APP]).await;
    cluster.stop_node("edge-2").await;
    until("no actor needs the code", async || cluster.stop_obstacles("edge-1").await.is_empty()).await;

    until("an actor exists", async || cluster.of::<Account>().get("ada").credit(1).await.is_ok()).await;
    let expected = ["no other node has the code of the durable actors account until edge-2 is back"];
    until("the stop is refused", async || cluster.stop_obstacles("edge-1").await == expected).await;
    cluster.start_with_code("edge-2", &[Account::APP]).await;
    until("the stop is allowed", async || cluster.stop_obstacles("edge-1").await.is_empty()).await;
}

#[tokio::test]
async fn openapi_of_a_core_lists_the_http_methods_of_an_edge() {
    const PAY: &str = "/api/durable/account/{key}/pay";
    let mut cluster = DurableCluster::start(1, &[]).await;
    cluster.start_with_code("edge-1", &[Account::APP]).await;
    let mut paths = json!({});
    until("the method is listed", async || {
        paths = cluster.openapi()["paths"].take();
        paths[PAY].is_object()
    })
    .await;
    let pay = &paths[PAY]["post"];
    let cents = json!({ "type": "integer", "format": "int64", "minimum": 0 });
    let arguments = &pay["requestBody"]["content"]["application/json"]["schema"];
    assert_eq!(arguments["properties"], json!({ "to": { "type": "string" }, "cents": cents }));
    assert_eq!(arguments["required"], json!(["to", "cents"]));
    assert_eq!(pay["responses"]["200"]["content"]["application/json"]["schema"], cents);
    assert_eq!(pay["description"], "Has all its effects before it fails.");
    assert_eq!(pay["parameters"][0]["name"], "key");
    assert!(paths["/api/durable/account/{key}/balance"].is_null());
}
