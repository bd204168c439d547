//! Tests requests over a link that is slower than the sender.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tiebeam_net::{Endpoint, Service};
use tiebeam_wire::Role;
use tokio::net::UdpSocket;

use crate::pair::{Echo, authority, endpoint};

/// Forwards datagrams between a client and `to`, one each millisecond. Returns its address, and the number of bytes
/// that the client has sent.
async fn slow_link(to: SocketAddr) -> (SocketAddr, Arc<AtomicUsize>) {
    let front = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let back = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let address = front.local_addr().unwrap();
    let sent = Arc::<AtomicUsize>::default();
    let counted = Arc::clone(&sent);
    tiebeam_world::spawn("test.link", async move {
        let mut client = None;
        let mut outbound = vec![0; 65_536];
        let mut inbound = vec![0; 65_536];
        loop {
            tokio::select! {
                Ok((bytes, from)) = front.recv_from(&mut outbound) => {
                    client = Some(from);
                    counted.fetch_add(bytes, Ordering::Relaxed);
                    let _ = back.send_to(&outbound[..bytes], to).await;
                    tiebeam_world::sleep(Duration::from_millis(1)).await;
                }
                Ok((bytes, _)) = back.recv_from(&mut inbound) => {
                    if let Some(client) = client {
                        let _ = front.send_to(&inbound[..bytes], client).await;
                    }
                }
            }
        }
    });
    (address, sent)
}

async fn connect(dialler: &Endpoint, acceptor: &Endpoint, address: SocketAddr) -> tiebeam_net::Peer {
    let dial = async { dialler.dial(address, None).await.unwrap().settle().await.unwrap() };
    let accept = async { acceptor.accept().await.unwrap().authenticate().await.unwrap().settle().await.unwrap() };
    let (client, server) = tokio::join!(dial, accept);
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
