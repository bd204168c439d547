//! Tests replacing certificates and cookies while connections are in use.

use std::sync::Arc;
use std::time::Duration;

use tiebeam_net::ca::{Authority, valid_for};
use tiebeam_net::{Cookie, Credentials, Endpoint, Peer, Reason, RotateError, Service, testkit};
use tiebeam_wire::{NodeId, Role};

use crate::pair::{Echo, authority, config, config_valid, connect, credentials, endpoint};
use crate::victim::{WAIT, expect_soon};

/// Connects two nodes that both have a handler, each with its own certificate.
async fn connect_with_handlers(one: &Endpoint, two: &Endpoint) -> (Peer, Peer) {
    let (dialler, acceptor) = connect(one, two, None).await;
    let dialler = dialler.unwrap();
    let acceptor = acceptor.unwrap();
    for peer in [&dialler, &acceptor] {
        peer.serve(Arc::new(Echo::default()));
    }
    (dialler, acceptor)
}

/// The remaining validity of a certificate. It is long enough for a handshake.
const SHORT_VALIDITY: Duration = Duration::from_secs(6);

fn expiring_endpoint(authority: &Authority, node: u64) -> Endpoint {
    Endpoint::bind(config_valid(authority, node, Role::Core, valid_for(SHORT_VALIDITY))).unwrap()
}

/// All certificates are about to expire. One pair renews them and stays connected, the other doesn't and is
/// disconnected. All started at the same time, so the end of the second connection proves that the first would have
/// expired.
#[tokio::test(flavor = "multi_thread")]
async fn connection_outlives_a_certificate_only_by_renewal() {
    let authority = authority();
    let [one, two, three] = [1, 2, 3].map(|node| expiring_endpoint(&authority, node));
    let (renewed, renewed_too) = connect_with_handlers(&one, &two).await;
    let (left, left_too) = connect_with_handlers(&three, &two).await;
    let before = (renewed.certificate(), renewed_too.certificate());
    one.rotate(credentials(&authority, 1, Role::Core)).unwrap();
    two.rotate(credentials(&authority, 2, Role::Core)).unwrap();
    WAIT.until_true("both renewals", || renewed.certificate() != before.0 && renewed_too.certificate() != before.1)
        .await;
    let ends = (expect_soon("the end", left.closed()).await, expect_soon("the end", left_too.closed()).await);
    assert_eq!((ends.0.reason, ends.1.reason), (Reason::Expired, Reason::Expired), "{ends:?}");
    assert_eq!(renewed.request(Service::GROUP, "still".into()).await.unwrap(), "still");
    assert_eq!(renewed_too.request(Service::GROUP, "here".into()).await.unwrap(), "here");
    assert_eq!((renewed.close_reason(), renewed_too.close_reason()), (None, None));
}

/// Replaces the authority: first all nodes trust both, then all use new certificates, then all remove the old
/// authority.
#[tokio::test(flavor = "multi_thread")]
async fn authority_is_replaced_in_three_rounds() {
    let old = authority();
    let new = authority();
    let one = endpoint(&old, 1, Role::Core);
    let two = endpoint(&old, 2, Role::Core);
    let (peer, _peer) = connect_with_handlers(&one, &two).await;
    let both = old.pem().to_owned() + new.pem();
    let issue = |trusted: &str, issuer: &Authority, node| {
        let issued = issuer.issue(crate::pair::identity(issuer, node, Role::Core)).unwrap();
        Credentials::from_pem(trusted.as_bytes(), issued.certificate.as_bytes(), issued.key.as_bytes()).unwrap()
    };
    for (trusted, issuer) in [(&both[..], &old), (&both, &new), (new.pem(), &new)] {
        for (node, endpoint) in [(1, &one), (2, &two)] {
            endpoint.rotate(issue(trusted, issuer, node)).unwrap();
        }
        let serial = peer.certificate();
        let (dialler, acceptor) = connect(&one, &two, Some(NodeId(2))).await;
        assert!(dialler.is_ok() && acceptor.is_ok(), "{dialler:?} {acceptor:?}");
        WAIT.until_true("the renewal of the connection in use", || {
            peer.certificate() != serial || peer.certificate() == acceptor_serial(&dialler)
        })
        .await;
    }
    assert_eq!(peer.close_reason(), None);
    let late = endpoint(&old, 3, Role::Core);
    assert_eq!(connect(&late, &one, None).await.1.unwrap_err().reason, Reason::WrongAuthority);
}

fn acceptor_serial(dialled: &Result<Peer, tiebeam_net::Refusal>) -> tiebeam_net::Serial {
    dialled.as_ref().unwrap().certificate()
}

#[tokio::test(flavor = "multi_thread")]
async fn new_cookie_is_used_by_the_next_handshake_and_breaks_no_connection() {
    let authority = authority();
    let [one, two, three] = [1, 2, 3].map(|node| endpoint(&authority, node, Role::Core));
    let (peer, _peer) = connect_with_handlers(&one, &two).await;
    let cookie = |text: &str| Cookie::new(text).unwrap();
    let old = cookie(crate::pair::COOKIE);
    let new = cookie("a later secret of the tests");
    one.set_cookies(new.clone(), Some(old)).unwrap();
    assert!(
        connect(&one, &three, None).await.0.is_ok(),
        "a node with the new cookie connects to one with the old cookie"
    );
    two.set_cookies(new.clone(), None).unwrap();
    one.set_cookies(new, None).unwrap();
    assert!(connect(&one, &two, None).await.0.is_ok());
    assert_eq!(connect(&one, &three, None).await.1.unwrap_err().reason, Reason::WrongCookie);
    assert_eq!(peer.request(Service::GROUP, "still".into()).await.unwrap(), "still");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_credentials_are_refused_and_change_nothing() {
    let authority = authority();
    let one = endpoint(&authority, 1, Role::Core);
    let two = endpoint(&authority, 2, Role::Core);
    let other = one.rotate(credentials(&authority, 3, Role::Core));
    assert!(matches!(other, Err(RotateError::Identity { .. })), "{other:?}");
    let past = config_valid(&authority, 1, Role::Core, valid_for(Duration::ZERO));
    let expired = one.rotate(past.credentials);
    assert!(matches!(expired, Err(RotateError::Expired { .. })), "{expired:?}");
    let (dialler, acceptor) = connect(&one, &two, None).await;
    assert!(dialler.is_ok() && acceptor.is_ok());
}

/// A connection is closed if the current certificate of the peer is revoked, not the one it was established with.
#[tokio::test(flavor = "multi_thread")]
async fn certificate_that_was_replaced_can_be_revoked_without_harm() {
    let authority = authority();
    let one = endpoint(&authority, 1, Role::Core);
    let copied = config(&authority, 2, Role::Core);
    let serial = copied.credentials.serial().clone();
    let two = Endpoint::bind(copied.clone()).unwrap();
    let (at_one, peer) = connect_with_handlers(&one, &two).await;
    two.rotate(credentials(&authority, 2, Role::Core)).unwrap();
    WAIT.until_true("the renewal", || at_one.certificate() != serial).await;
    one.revoke(tiebeam_net::DenyListEntry::Serial(serial)).unwrap();
    assert_eq!(peer.request(Service::GROUP, "still".into()).await.unwrap(), "still");
    let thief = Endpoint::bind(copied).unwrap();
    assert_eq!(connect(&thief, &one, None).await.0.unwrap_err().reason, Reason::Revoked);
    // Then revoke the current certificate.
    one.revoke(tiebeam_net::DenyListEntry::Serial(at_one.certificate())).unwrap();
    assert_eq!(expect_soon("the end", peer.closed()).await.reason, Reason::Revoked);
}

/// A peer that doesn't read the handshake stream must not block the certificate watcher, or it couldn't be revoked.
#[tokio::test(flavor = "multi_thread")]
async fn peer_that_does_not_read_a_new_certificate_is_disconnected() {
    let authority = authority();
    let mut host = config(&authority, 1, Role::Core);
    host.handshake_timeout = Duration::from_secs(2);
    let one = Endpoint::bind(host).unwrap();
    let acceptor = one.clone();
    drop(tiebeam_world::spawn("test.accept", async move {
        let candidate = acceptor.accept().await.unwrap().authenticate().await.unwrap();
        let peer = candidate.settle().await.unwrap();
        peer.serve(Arc::new(Echo::default()));
        peer.closed().await;
    }));

    let bad = credentials(&authority, 2, Role::Core);
    let mut client = testkit::client(&bad);
    let mut transport = quinn::TransportConfig::default();
    // The window is large enough for a hello, but not for a certificate.
    transport.stream_receive_window(150_u32.into()).keep_alive_interval(Some(Duration::from_millis(500)));
    client.transport_config(Arc::new(transport));
    let dialler = quinn::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
    let connection = dialler.connect_with(client, one.address(), "x").unwrap().await.unwrap();
    let (mut send, mut recv) = connection.open_bi().await.unwrap();
    let cookie = Cookie::new(crate::pair::COOKIE).unwrap();
    send.write_all(&testkit::hello(&connection, &bad, &cookie, NodeId(1))).await.unwrap();
    let mut length = [0; 2];
    recv.read_exact(&mut length).await.unwrap();
    // Read the rest of the hello and the offer. The node with the higher id keeps the connection.
    recv.read_exact(&mut vec![0; usize::from(u16::from_be_bytes(length)) + 1]).await.unwrap();
    send.write_all(&[2]).await.unwrap();

    one.rotate(credentials(&authority, 1, Role::Core)).unwrap();
    let end = expect_soon("the end", connection.closed()).await;
    assert!(end.to_string().contains("doesn't read the new certificate"), "{end}");
}
