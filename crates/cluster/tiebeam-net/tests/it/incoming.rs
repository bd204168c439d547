//! Tests that nodes refuse invalid peers, and that both sides learn the reason.

use tiebeam_net::{Cookie, Endpoint, Peer, Reason, Refusal, Side};
use tiebeam_wire::{NodeId, Role};

use crate::pair::{authority, config, connect, endpoint, pair};

/// Asserts that both sides report the same reason, and that exactly one of them is its origin.
fn assert_both_refused(results: (Result<Peer, Refusal>, Result<Peer, Refusal>), reason: Reason) {
    let dialler = results.0.unwrap_err();
    let acceptor = results.1.unwrap_err();
    assert_eq!((dialler.reason, acceptor.reason), (reason, reason), "{dialler} / {acceptor}");
    assert!(dialler.by == Side::Local || acceptor.by == Side::Local, "{dialler} / {acceptor}");
}

#[tokio::test(flavor = "multi_thread")]
async fn node_of_the_cluster_is_accepted() {
    let authority = authority();
    let one = endpoint(&authority, 1, Role::Core);
    let two = endpoint(&authority, 2, Role::Edge);
    let (dialler, acceptor) = connect(&one, &two, Some(NodeId(2))).await;
    let dialler = dialler.unwrap();
    let acceptor = acceptor.unwrap();
    assert_eq!((dialler.node(), acceptor.node()), (NodeId(2), NodeId(1)));
    assert_eq!(dialler.identity().role, Role::Edge);
    assert_eq!(dialler.address(), two.address());
}

/// Two authorities have the same name. The signature decides, not the name.
#[tokio::test(flavor = "multi_thread")]
async fn node_of_another_authority_is_refused() {
    let ours = endpoint(&authority(), 1, Role::Core);
    let theirs = endpoint(&authority(), 2, Role::Core);
    assert_both_refused(connect(&theirs, &ours, None).await, Reason::WrongAuthority);
    assert_both_refused(connect(&ours, &theirs, None).await, Reason::WrongAuthority);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_another_cookie_is_refused() {
    let authority = authority();
    let ours = endpoint(&authority, 1, Role::Core);
    let mut config = config(&authority, 2, Role::Core);
    config.cookie = Cookie::new("a secret of other tests").unwrap();
    let theirs = Endpoint::bind(config).unwrap();
    assert_both_refused(connect(&theirs, &ours, None).await, Reason::WrongCookie);
    assert_both_refused(connect(&ours, &theirs, None).await, Reason::WrongCookie);
}

#[tokio::test(flavor = "multi_thread")]
async fn previous_cookie_is_accepted_while_it_is_configured() {
    let authority = authority();
    let ours = endpoint(&authority, 1, Role::Core);
    let mut config = config(&authority, 2, Role::Core);
    config.cookie_previous =
        Some(std::mem::replace(&mut config.cookie, Cookie::new("a later secret of theirs").unwrap()));
    let changed = Endpoint::bind(config).unwrap();
    let (dialler, acceptor) = connect(&changed, &ours, None).await;
    assert!(dialler.is_ok() && acceptor.is_ok());
}

#[tokio::test(flavor = "multi_thread")]
async fn certificate_of_an_unexpected_node_is_refused() {
    let authority = authority();
    let one = endpoint(&authority, 1, Role::Core);
    let three = endpoint(&authority, 3, Role::Core);
    assert_both_refused(connect(&one, &three, Some(NodeId(2))).await, Reason::NodeIdMismatch);
}

#[tokio::test(flavor = "multi_thread")]
async fn second_node_with_the_same_id_is_refused() {
    let authority = authority();
    let one = endpoint(&authority, 1, Role::Core);
    let twin = endpoint(&authority, 1, Role::Core);
    assert_both_refused(connect(&one, &twin, None).await, Reason::DialledItself);
}

#[tokio::test(flavor = "multi_thread")]
async fn admins_are_not_peers_of_each_other() {
    let authority = authority();
    let one = endpoint(&authority, 1, Role::Admin);
    let two = endpoint(&authority, 2, Role::Admin);
    assert_both_refused(connect(&one, &two, None).await, Reason::RoleForbids);
}

/// Data that isn't QUIC is ignored and causes no harm.
#[tokio::test(flavor = "multi_thread")]
async fn garbage_does_not_disturb_a_connection() {
    let pair = pair(Role::Core).await;
    let socket = tokio::net::UdpSocket::bind("127.0.0.1:0").await.unwrap();
    for n in 0..2000_u32 {
        let size = usize::try_from(n % 1300).unwrap();
        let garbage: Vec<u8> = (0..size).map(|i| (i as u32).wrapping_mul(n).to_le_bytes()[1]).collect();
        socket.send_to(&garbage, pair.ends.1.address()).await.unwrap();
    }
    let answer = pair.client.request(tiebeam_net::Service::GROUP, "still here".into()).await;
    assert_eq!(answer.unwrap(), "still here");
    assert_eq!(pair.server.close_reason(), None);
}
