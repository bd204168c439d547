//! Tests requests over a link that is slower than the sender.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use tiebeam_net::testkit::slow_link;
use tiebeam_net::{Declined, Endpoint, Handler, Lane, Patience, Peer, Service};
use tiebeam_wire::Role;

use crate::pair::{Echo, authority, endpoint};

/// Returns the dialler's end and the acceptor's.
async fn connect_both(dialler: &Endpoint, acceptor: &Endpoint, address: SocketAddr) -> (Peer, Peer) {
    let dial = async { dialler.dial(address, None).await.unwrap().settle().await.unwrap() };
    let accept = async { acceptor.accept().await.unwrap().authenticate().await.unwrap().settle().await.unwrap() };
    tokio::join!(dial, accept)
}

async fn connect(dialler: &Endpoint, acceptor: &Endpoint, address: SocketAddr) -> Peer {
    let (client, server) = connect_both(dialler, acceptor, address).await;
    server.serve(Arc::new(Echo::default()));
    client
}

/// Fails if a request is sent to its end although nobody waits for it any more.
#[tokio::test(flavor = "multi_thread")]
async fn rest_of_a_cancelled_request_is_not_sent() {
    const SIZE: usize = 8 * 1024 * 1024;
    let authority = authority();
    let ends = (endpoint(&authority, 2, Role::Core), endpoint(&authority, 1, Role::Core));
    let (address, sent) = slow_link(ends.1.address()).await;
    let client = connect(&ends.0, &ends.1, address).await;
    let cancelled = client.request(Service::RAFT, Bytes::from(vec![7; SIZE]));
    assert!(tiebeam_world::timeout(Duration::from_millis(100), cancelled).await.is_err(), "the link isn't slow");
    assert_eq!(client.request(Service::RAFT, "next".into()).await.unwrap(), "next");
    let mut before = 0;
    while sent.load(Ordering::Relaxed) > before + 10_000 {
        before = sent.load(Ordering::Relaxed);
        tiebeam_world::sleep(Duration::from_millis(200)).await;
    }
    let sent = sent.load(Ordering::Relaxed);
    assert!(sent < SIZE / 8, "{sent} of {SIZE} bytes of a cancelled request were sent");
}

/// The link carries 9 MB a second at most, so the load takes more than ten seconds.
#[tokio::test(flavor = "multi_thread")]
async fn link_is_too_slow_while_requests_keep_waiting_for_it() {
    let authority = authority();
    let dialler = endpoint(&authority, 2, Role::Core);
    let acceptor = endpoint(&authority, 1, Role::Core);
    let (address, _) = slow_link(acceptor.address()).await;
    let client = connect(&dialler, &acceptor, address).await;

    client.request(Service::RAFT, Bytes::from(vec![7; 100_000])).await.unwrap();
    assert!(!client.is_link_too_slow());

    let body = Bytes::from(vec![7; 8 * 1024 * 1024]);
    let load = futures::future::join_all((0..16).map(|_| client.request(Service::RAFT, body.clone())));
    let is_noticed = async {
        while !client.is_link_too_slow() {
            tiebeam_world::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::select! {
        _ = load => panic!("the load has passed unnoticed"),
        () = is_noticed => {}
    }
}

const RESPONSE_BYTES: usize = 12 * 1024 * 1024;

/// Answers with a body that takes the link more than a second, and never answers an empty request.
struct LargeResponses;

impl Handler for LargeResponses {
    fn request(&self, _: Service, body: Bytes) -> BoxFuture<'static, Result<Bytes, Declined>> {
        Box::pin(async move {
            if body.is_empty() { std::future::pending().await } else { Ok(vec![7; RESPONSE_BYTES].into()) }
        })
    }

    fn frame(&self, _: Lane, _: Bytes) {}
}

#[tokio::test(flavor = "multi_thread")]
async fn response_that_has_begun_is_awaited_beyond_the_timeout_and_stops_when_it_is_cancelled() {
    let authority = authority();
    let ends = (endpoint(&authority, 2, Role::Core), endpoint(&authority, 1, Role::Core));
    let (address, sent) = slow_link(ends.1.address()).await;
    let (server, client) = connect_both(&ends.0, &ends.1, address).await;
    server.serve(Arc::new(LargeResponses));
    client.serve(Arc::new(Echo::default()));

    let ask = async |body: &'static str| {
        let patience = Patience::default();
        let request = client.request_with(Service::RAFT, body.into(), Some(patience.clone()));
        patience.wait(Duration::from_secs(1), request).await.map(|response| response.unwrap().len())
    };
    assert_eq!(ask("large").await, Some(RESPONSE_BYTES));
    assert_eq!(ask("").await, None);

    let begun = sent.load(Ordering::Relaxed) + 100_000;
    tokio::select! {
        _ = ask("large") => panic!("the link isn't slow"),
        () = async { while sent.load(Ordering::Relaxed) < begun { tiebeam_world::sleep(Duration::from_millis(1)).await } } => {}
    }
    let mut before = 0;
    while sent.load(Ordering::Relaxed) > before + 10_000 {
        before = sent.load(Ordering::Relaxed);
        tiebeam_world::sleep(Duration::from_millis(200)).await;
    }
    let wasted = sent.load(Ordering::Relaxed) - begun;
    assert!(wasted < RESPONSE_BYTES / 4, "{wasted} bytes of a cancelled response were sent");
}
