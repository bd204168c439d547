//! Tests requests and lanes between two nodes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, join_all};
use tiebeam_net::{Declined, FRAME_BYTES_MAX, Handler, Lane, Reason, RequestError, SendError, Service};
use tiebeam_wire::Role;
use tokio::sync::{mpsc, oneshot};

use crate::pair::{Echo, Pair, authority, connect, endpoint, pair, pair_with, pair_with_lanes};

const LANE: Lane = Lane { service: Service::ACTOR, index: 3 };

/// Connects one pair whose short requests use streams, and one whose short requests use lanes.
async fn both_pairs(role: Role) -> [Pair; 2] {
    [pair(role).await, pair_with_lanes(role).await]
}

#[tokio::test(flavor = "multi_thread")]
async fn request_is_answered() {
    for pair in both_pairs(Role::Core).await {
        let ask = |body: &'static str| pair.client.request(Service::RAFT, Bytes::from_static(body.as_bytes()));
        assert_eq!(ask("hello").await.unwrap(), "hello");
        assert_eq!(ask("").await.unwrap(), "");
        assert_eq!(ask("fail").await, Err(RequestError::Failed("it broke".to_owned())));
        assert_eq!(ask("nobody").await, Err(RequestError::NoService));
    }
}

/// A thousand concurrent requests share the available streams, and each gets its own response.
#[tokio::test(flavor = "multi_thread")]
async fn thousand_requests_at_once_get_their_own_answers() {
    for pair in both_pairs(Role::Core).await {
        let requests = (0..1000_u32).map(|n| pair.client.request(Service::GROUP, n.to_be_bytes().to_vec().into()));
        for (n, answer) in join_all(requests).await.into_iter().enumerate() {
            assert_eq!(answer.unwrap(), u32::try_from(n).unwrap().to_be_bytes().to_vec());
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn request_beyond_the_concurrency_limit_is_refused() {
    let pair = pair_with(|config| config.requests_max = 2, Role::Core).await;
    let requests = (0..3).map(|_| Box::pin(pair.client.request(Service::GROUP, "forever".into())));
    let (answer, ..) = futures::future::select_all(requests).await;
    assert_eq!(answer, Err(RequestError::Overloaded { limit: 2 }));
    // Cancelled requests have released their slots.
    assert_eq!(pair.client.request(Service::GROUP, "one more".into()).await.unwrap(), "one more");
}

/// Requests that hang must not block Raft messages.
#[tokio::test(flavor = "multi_thread")]
async fn raft_requests_have_their_own_slots() {
    for pair in both_pairs(Role::Core).await {
        let _waiting: Vec<_> = (0..1500)
            .map(|_| {
                let client = pair.client.clone();
                tiebeam_world::spawn("test.wait", async move { client.request(Service::GROUP, "forever".into()).await })
                    .into_guard()
            })
            .collect();
        for _ in 0..100 {
            assert_eq!(pair.client.request(Service::RAFT, "vote".into()).await.unwrap(), "vote");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn body_of_ten_mebibytes_arrives_whole() {
    let pair = pair(Role::Core).await;
    let body: Bytes = (0..10 * 1024 * 1024_u32).map(|n| n.to_le_bytes()[0]).collect();
    assert_eq!(pair.client.request(Service::GROUP, body.clone()).await.unwrap(), body);
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_body_is_refused_in_both_directions() {
    for pair in both_pairs(Role::Core).await {
        let size = FRAME_BYTES_MAX + 1;
        let request = pair.client.request(Service::GROUP, vec![0; size].into()).await;
        assert_eq!(request, Err(RequestError::TooLarge { size }));
        assert_eq!(pair.client.request(Service::GROUP, "huge".into()).await, Err(RequestError::TooLarge { size }));
        assert_eq!(pair.client.request(Service::GROUP, "fine".into()).await.unwrap(), "fine");
    }
}

/// A short request can have a long response, which uses a stream.
#[tokio::test(flavor = "multi_thread")]
async fn short_request_may_have_the_largest_response() {
    let pair = pair_with_lanes(Role::Core).await;
    let client = &pair.client;
    let (long, short) =
        tokio::join!(client.request(Service::GROUP, "long".into()), client.request(Service::GROUP, "short".into()));
    assert_eq!(long.unwrap().len(), FRAME_BYTES_MAX);
    assert_eq!(short.unwrap(), "short");
}

/// Fails if the handler of a cancelled request continues. With retries, work would accumulate on a slow node.
#[tokio::test(flavor = "multi_thread")]
async fn handler_of_a_cancelled_request_is_dropped() {
    /// Sends a channel when a request starts. The channel closes when the handler is dropped.
    struct PendingHandler(mpsc::UnboundedSender<oneshot::Receiver<()>>);
    impl Handler for PendingHandler {
        fn request(&self, _: Service, _: Bytes) -> BoxFuture<'static, Result<Bytes, Declined>> {
            let (held, dropped) = oneshot::channel::<()>();
            self.0.send(dropped).unwrap();
            async move {
                let _held = held;
                std::future::pending().await
            }
            .boxed()
        }

        fn frame(&self, _: Lane, _: Bytes) {}
    }
    let authority = authority();
    let ends = (endpoint(&authority, 2, Role::Core), endpoint(&authority, 1, Role::Core));
    let (client, worker) = connect(&ends.0, &ends.1, None).await;
    let client = client.unwrap();
    let worker = worker.unwrap();
    let (started, mut starts) = mpsc::unbounded_channel();
    worker.serve(Arc::new(PendingHandler(started)));
    for served in [false, true] {
        if served {
            client.serve(Arc::new(Echo::default()));
        }
        let task_client = client.clone();
        let caller =
            tiebeam_world::spawn("test.ask", async move { task_client.request(Service::GROUP, "x".into()).await });
        let dropped = starts.recv().await.unwrap();
        drop(caller.into_guard());
        assert!(dropped.await.is_err(), "on lanes: {served}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn edge_may_not_send_raft_requests() {
    for pair in both_pairs(Role::Edge).await {
        assert_eq!(pair.client.request(Service::RAFT, "vote".into()).await, Err(RequestError::Forbidden));
        assert_eq!(pair.client.request(Service::RAFT, vec![0; 8 << 20].into()).await, Err(RequestError::Forbidden));
        assert_eq!(pair.client.request(Service::GROUP, "put".into()).await.unwrap(), "put");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn admin_may_not_open_a_lane() {
    let pair = pair(Role::Admin).await;
    let lane = pair.client.lane(LANE);
    let refused = loop {
        match lane.send("x".into()) {
            Err(error) => break error,
            Ok(()) => tokio::task::yield_now().await,
        }
    };
    assert_eq!(refused, SendError::Forbidden { service: Service::ACTOR });
    assert_eq!(pair.echo.frames.lock().unwrap().len(), 0);
}

/// Frames arrive complete and in order across many writes, with one large frame among them.
#[tokio::test(flavor = "multi_thread")]
async fn frames_of_a_lane_keep_their_order() {
    let pair = pair(Role::Core).await;
    let lane = pair.client.lane(LANE);
    for n in 0..20_000_u32 {
        lane.send(n.to_be_bytes().to_vec().into()).unwrap();
    }
    lane.send(vec![1; 1 << 20].into()).unwrap();
    lane.send("last".into()).unwrap();
    while pair.echo.frames.lock().unwrap().len() < 20_002 {
        tiebeam_world::sleep(Duration::from_millis(1)).await;
    }
    let frames = std::mem::take(&mut *pair.echo.frames.lock().unwrap());
    for (n, (lane, frame)) in frames.iter().take(20_000).enumerate() {
        assert_eq!((*lane, &frame[..]), (LANE, &u32::try_from(n).unwrap().to_be_bytes()[..]));
    }
    assert_eq!((frames[20_000].1.len(), &frames[20_001].1[..]), (1 << 20, &b"last"[..]));
}

/// A panic in a frame handler must not end the thread that receives frames for all connections.
#[tokio::test(flavor = "multi_thread")]
async fn panic_in_a_frame_handler_closes_only_its_connection() {
    struct Panics;
    impl Handler for Panics {
        fn request(&self, _: Service, body: Bytes) -> BoxFuture<'static, Result<Bytes, Declined>> {
            std::future::ready(Ok(body)).boxed()
        }

        fn frame(&self, _: Lane, _: Bytes) {
            panic!("no frames here");
        }
    }
    let authority = authority();
    let acceptor = endpoint(&authority, 1, Role::Core);
    let mut peers = Vec::new();
    for node in [2, 3] {
        let dialler = endpoint(&authority, node, Role::Core);
        let (client, served) = connect(&dialler, &acceptor, None).await;
        served.as_ref().unwrap().serve(Arc::new(Panics));
        peers.push((dialler, client.unwrap(), served));
    }
    peers[0].1.lane(LANE).send("boom".into()).unwrap();
    assert_eq!(peers[0].1.closed().await.reason, Reason::Protocol);
    assert_eq!(peers[1].1.request(Service::GROUP, "fine".into()).await.unwrap(), "fine");
}

/// A peer that doesn't read must not fill this node's memory. The connection is closed, because a dropped frame would
/// violate the order.
#[tokio::test(flavor = "multi_thread")]
async fn full_lane_closes_the_connection() {
    let pair = pair_with(|config| config.lane_bytes_max = 100_000, Role::Core).await;
    // The client has no handler, so flow control stops the lane when its window is full.
    let lane = pair.client.lane(LANE);
    let mut sent = 0_u32;
    let error = loop {
        match lane.send(vec![0; 50_000].into()) {
            Ok(()) => sent += 1,
            Err(error) => break error,
        }
    };
    assert!(sent > 0, "a frame fits into an empty lane");
    assert!(matches!(error, SendError::Overflow { .. }), "{error}");
    // The close packet follows a megabyte of other packets and can be lost like them. The connection ends anyway.
    assert!(matches!(pair.server.closed().await.reason, Reason::Overflow | Reason::Lost));
    assert_eq!(lane.send("more".into()), Err(error));
    assert_eq!(pair.client.close_reason().unwrap().reason, Reason::Overflow, "this side knows why it closed");
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_connection_fails_pending_and_later_requests() {
    for pair in both_pairs(Role::Core).await {
        let client = pair.client.clone();
        let waiting =
            tiebeam_world::spawn("test.wait", async move { client.request(Service::GROUP, "forever".into()).await });
        assert!(pair.client.request(Service::GROUP, "up".into()).await.is_ok());
        pair.server.close(Reason::Shutdown, "bye");
        assert_eq!(waiting.await.unwrap(), Err(RequestError::Lost));
        assert_eq!(pair.client.request(Service::GROUP, "up".into()).await, Err(RequestError::Lost));
        let refusal = pair.client.closed().await;
        assert_eq!((refusal.reason, &refusal.detail[..]), (Reason::Shutdown, "bye"));
    }
}

/// After `drained`, no frame of the old connection may arrive, because it would mix with those of the next connection.
#[tokio::test(flavor = "multi_thread")]
async fn drained_peer_delivers_no_more_frames() {
    let pair = pair(Role::Core).await;
    let lane = pair.client.lane(LANE);
    for _ in 0..1000 {
        lane.send(vec![0; 1000].into()).unwrap();
    }
    pair.client.close(Reason::Shutdown, "");
    pair.server.drained().await;
    let count = |echo: &Echo| echo.frames.lock().unwrap().len();
    let drained = count(&pair.echo);
    tokio::task::yield_now().await;
    assert_eq!(count(&pair.echo), drained);
}
