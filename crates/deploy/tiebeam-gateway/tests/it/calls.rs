use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::join_all;
use tiebeam_actor::{Actor, Ctx, ExitReason, Handler, Offer};
use tiebeam_cluster::services::Policy;
use tiebeam_gateway::{BODY_BYTES_MAX, Backend, DeploymentCallError as Error, Failure};
use tokio::sync::Barrier;

use crate::host::{Host, SERVICE, echo, failing, silent};

/// Large calls at once would overflow a lane between actors, which ends the connection.
#[tokio::test(flavor = "multi_thread")]
async fn bodies_up_to_the_limit_travel_between_edges_that_were_not_connected() {
    let core = Host::core().await;
    let caller = core.edge(2).await;
    let callee = core.edge(3).await;
    let _instance = callee.serve("0", echo());
    let client = caller.gateway.client(SERVICE).timeout(Duration::from_secs(300));
    assert_eq!(client.call::<Vec<u8>>(&[1, 2]).await, Ok(vec![1, 2]));

    let large = Bytes::from(vec![7; BODY_BYTES_MAX]);
    for answer in join_all([(); 3].map(|()| client.call_bytes(large.clone()))).await {
        assert!(answer.unwrap() == large);
    }
    let error = client.call_bytes(vec![7; BODY_BYTES_MAX + 1].into()).await.unwrap_err();
    assert_eq!(error, Error::TooLarge { service: SERVICE.into(), part: "body", limit: BODY_BYTES_MAX });
}

#[tokio::test]
async fn call_that_was_not_handled_goes_to_another_instance() {
    let host = Host::core().await;
    // A socket that is bound and doesn't listen refuses connections, and keeps its port from other tests.
    let closed = tokio::net::TcpSocket::new_v4().unwrap();
    closed.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let refusing = host.serve("0", Backend::http(closed.local_addr().unwrap()));
    let busy = host.serve("1", failing(Failure::Busy("it is full".into())));
    let good = host.serve("2", echo());
    let mut calls = 0;
    while refusing.load().calls == 0 || busy.load().calls == 0 {
        assert_eq!(host.gateway.client(SERVICE).call(&calls).await, Ok(calls));
        calls += 1;
    }
    assert_eq!(good.load().calls, calls);
}

#[tokio::test]
async fn call_to_a_dead_edge_that_was_never_connected_goes_to_another_instance() {
    let core = Host::core().await;
    let caller = core.edge(2).await;
    let edge = core.edge(3);
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let start = {
        let _entered = runtime.enter();
        tiebeam_world::spawn("test.edge", edge)
    };
    let edge = start.await.unwrap();
    let dead = edge.serve("dead", silent());
    let client = caller.gateway.client(SERVICE);
    client.wait_for_instance().await.unwrap();
    runtime.shutdown_background();

    let mut call = Box::pin(client.call(&1));
    assert!((&mut call).now_or_never().is_none());
    let _good = core.serve("good", echo());
    assert_eq!((call.await, dead.load().calls), (Ok(1), 0));
}

#[tokio::test]
async fn call_whose_instance_is_lost_is_repeated_only_if_it_is_idempotent() {
    let host = Host::core().await;
    let lost = host.serve("0", failing(Failure::Lost("it exited".into())));
    let client = host.gateway.client(SERVICE);
    let error = client.call::<u8>(&1).await.unwrap_err();
    assert!(matches!(error, Error::Lost { .. }) && error.may_have_been_done(), "{error}");
    assert_eq!(lost.load().calls, 1);

    let client = client.idempotent();
    assert_eq!(client.call::<u8>(&1).await, Err(error));
    assert_eq!(lost.load().calls, 4, "a call that ends its instances is given up");

    let _good = host.serve("1", echo());
    while lost.load().calls == 4 {
        assert_eq!(client.call(&1).await, Ok(1));
    }
}

#[tokio::test]
async fn error_of_the_worker_is_not_repeated_and_opens_no_breaker() {
    let host = Host::core().await;
    let instance = host.serve("0", failing(Failure::Worker("no such item".into())));
    for _ in 0..30 {
        let error = host.gateway.client(SERVICE).idempotent().call::<u8>(&1).await.unwrap_err();
        assert_eq!(error.to_string(), "instance 0 of service \"shop\" on node 1 failed: no such item");
    }
    assert_eq!((instance.load().calls, *host.wakes.borrow()), (30, 0));
}

#[tokio::test]
async fn draining_waits_for_running_calls_and_later_ones_go_elsewhere() {
    let core = Host::core().await;
    let edge = core.edge(2).await;
    let steps = Arc::new(Barrier::new(2));
    let steps_of_call = Arc::clone(&steps);
    let slow = Backend::calls(move |body, _| {
        let steps = Arc::clone(&steps_of_call);
        async move {
            steps.wait().await;
            steps.wait().await;
            Ok(body)
        }
    });
    let mut old = edge.serve("old", slow);
    let client = core.gateway.client(SERVICE);
    let update = async {
        steps.wait().await;
        assert!(old.drain().now_or_never().is_none());
        // The caller's node still lists only the old instance.
        let _new = edge.serve("new", echo());
        assert_eq!(client.call(&2).await, Ok(2));
        steps.wait().await;
        old.drain().await;
    };
    assert_eq!(tokio::join!(client.call(&1), update).0, Ok(1));
    assert_eq!((old.load().calls, old.load().in_flight), (1, 0));
}

#[tokio::test]
async fn calls_wake_a_deployment_without_instances_and_wait_for_it() {
    let host = Host::core().await;
    // Calls that begin a second apart would each wake the deployment.
    tokio::time::pause();
    let client = host.gateway.client(SERVICE);
    let start = async {
        host.wakes.clone().wait_for(|wakes| *wakes > 0).await.unwrap();
        host.serve("0", echo())
    };
    let (answers, _instance) = tokio::join!(join_all([1, 2, 3].iter().map(|n| client.call::<u8>(n))), start);
    assert_eq!(answers, [Ok(1), Ok(2), Ok(3)]);
    assert_eq!(*host.wakes.borrow(), 1);
}

#[tokio::test]
async fn abandoned_call_is_no_longer_in_flight() {
    let host = Host::core().await;
    let mut instance = host.serve("0", silent());
    let client = host.gateway.client(SERVICE);
    let mut call = Box::pin(client.call::<u8>(&1));
    assert!((&mut call).now_or_never().is_none());
    assert_eq!(instance.load().in_flight, 1);
    drop(call);
    assert!(instance.drain().now_or_never().is_some());
    assert!(instance.load().busy > Duration::ZERO && instance.load() == instance.load());
}

struct Counter(u64);

impl Actor for Counter {
    type Args = u64;

    async fn init(start: u64, _: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        Ok(Self(start))
    }
}

impl Handler<u64> for Counter {
    type Reply = u64;

    async fn handle(&mut self, more: u64, _: &mut Ctx<Self>) -> u64 {
        self.0 += more;
        self.0
    }
}

#[tokio::test]
async fn deployed_actor_takes_its_own_messages_and_json() {
    const COUNTER: Offer<Counter, u64> = Offer::checked("counter");
    let host = Host::core().await;
    let counter = host.system.spawn::<Counter>(40).await.unwrap();
    let client = host.gateway.client(SERVICE);
    let plain = host.serve("0", host.gateway.actor_backend("counter", counter.pid()));
    assert!(client.call::<u64>(&1).await.unwrap_err().to_string().contains("accept_json"));
    drop(plain);

    host.gateway.accept_json::<u64, _, _, _>(&COUNTER);
    let _instance = host.serve("0", host.gateway.actor_backend("counter", counter.pid()));
    assert_eq!(client.call(&1).await, Ok(41));
    assert_eq!(client.call_bytes("\u{feff}0\r\n".into()).await.unwrap(), "41");
    assert!(matches!(client.call::<u64>("one").await, Err(Error::Invalid { .. })));
    client.wait_for_instance().await.unwrap();
    let typed = host.cluster.services().client::<Counter>(SERVICE, Policy::default());
    assert_eq!(typed.call(1, Duration::from_secs(30)).await, Ok(42));
}

#[tokio::test]
async fn metrics_count_failures_of_the_service_and_leave_unknown_names_out() {
    let host = Host::core().await;
    let client = host.gateway.client(SERVICE);
    let good = host.serve("0", echo());
    client.call_bytes("1".into()).await.unwrap();
    client.proxy(http::Request::post("/").body(axum::body::Body::from("2")).unwrap()).await.unwrap();
    drop(good);
    let _broken = host.serve("1", failing(Failure::Worker("it is broken".into())));
    client.call_bytes("3".into()).await.unwrap_err();
    for name in ["stopped", "made-up"] {
        host.gateway.client(name).call_bytes("4".into()).await.unwrap_err();
    }

    let mut scrape = tiebeam_metrics::Scrape::default();
    tiebeam_gateway::measure_traffic(&host.gateway, &mut scrape);
    let text = scrape.into_text();
    for line in [
        r#"tiebeam_gateway_requests_total{deployment="shop",outcome="ok"} 2"#,
        r#"tiebeam_gateway_requests_total{deployment="shop",outcome="failed"} 1"#,
        r#"tiebeam_gateway_requests_total{deployment="stopped",outcome="failed"} 1"#,
        r#"tiebeam_gateway_request_seconds_count{deployment="shop"} 3"#,
    ] {
        assert!(text.lines().any(|found| found == line), "{line}: {text}");
    }
    assert!(!text.contains("made-up"), "{text}");
}
