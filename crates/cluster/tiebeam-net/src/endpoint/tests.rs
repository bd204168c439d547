use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_wire::{Incarnation, Role};

use super::*;
use crate::ca::Authority;
use crate::version::{AgreedProtocol, Features, Versions};
use crate::{Declined, Handler, Lane, Peer, Service};

fn endpoint_as(
    authority: &Authority,
    node: u64,
    support: ProtocolSupport,
    modify_hello: impl FnOnce(&mut Hello),
) -> Endpoint {
    let identity = Identity {
        node: NodeId(node),
        name: format!("node-{node}"),
        role: Role::Edge,
        cluster: authority.cluster().to_owned(),
    };
    let issued = authority.issue(identity).unwrap();
    let credentials =
        Credentials::from_pem(authority.pem().as_bytes(), issued.certificate.as_bytes(), issued.key.as_bytes());
    let cookie = Cookie::new("a secret of the tests").unwrap();
    let listen = "127.0.0.1:0".parse().unwrap();
    Endpoint::bind_as(Config::new(listen, Incarnation(1), credentials.unwrap(), cookie), support, modify_hello).unwrap()
}

fn endpoint(authority: &Authority, node: u64, modify_hello: impl FnOnce(&mut Hello)) -> Endpoint {
    endpoint_as(authority, node, ProtocolSupport::OURS, modify_hello)
}

fn endpoint_supporting(authority: &Authority, node: u64, min: u8, max: u8, features: u64) -> Endpoint {
    let versions = Versions::new(min, max).unwrap();
    endpoint_as(authority, node, ProtocolSupport { versions, features: Features(features) }, |_| {})
}

/// Connects two endpoints and returns the result of each side.
async fn connect(dialler: &Endpoint, acceptor: &Endpoint) -> (Result<Peer, Refusal>, Result<Peer, Refusal>) {
    let settle = async |candidate: Result<Candidate, Refusal>| candidate?.settle().await;
    let dial = async { settle(dialler.dial(acceptor.address(), None).await).await };
    let accept = async { settle(acceptor.accept().await.unwrap().authenticate().await).await };
    tokio::join!(dial, accept)
}

/// Returns both ends of a connection between two nodes.
async fn connected() -> (Peer, Peer) {
    let authority = Authority::ephemeral("skies").unwrap();
    let (dialled, accepted) = connect(&endpoint(&authority, 1, |_| {}), &endpoint(&authority, 2, |_| {})).await;
    (dialled.unwrap(), accepted.unwrap())
}

/// Checks that two nodes agree on the best protocol that both support, whichever dials.
async fn assert_agreed(ours: &Endpoint, theirs: &Endpoint, version: u8, features: u64) {
    for (dialler, acceptor) in [(ours, theirs), (theirs, ours)] {
        let (dialled, accepted) = connect(dialler, acceptor).await;
        let agreed = AgreedProtocol { version, features: Features(features) };
        assert_eq!((dialled.unwrap().agreed(), accepted.unwrap().agreed()), (agreed, agreed));
    }
}

#[tokio::test]
async fn handshake_tells_the_first_epoch_except_to_an_older_program() {
    let authority = Authority::ephemeral("skies").unwrap();
    let [one, two] = [1, 2].map(|node| endpoint(&authority, node, |_| {}));
    let older = endpoint_supporting(&authority, 3, 1, 2, Features::CLUSTER_VERSION_3.0);
    let heard = async |acceptor: &Endpoint| {
        let (dialled, accepted) = connect(&one, acceptor).await;
        (dialled.unwrap().first_epoch(), accepted.unwrap().first_epoch())
    };
    one.set_first_epoch(10);
    assert_eq!(heard(&two).await, (None, Some(10)));
    two.set_first_epoch(20);
    assert_eq!(heard(&two).await, (Some(20), Some(10)));
    assert_eq!(heard(&older).await, (None, None));
}

struct NoopHandler;

impl Handler for NoopHandler {
    fn request(&self, _: Service, _: Bytes) -> BoxFuture<'static, Result<Bytes, Declined>> {
        std::future::ready(Err(Declined::NoService)).boxed()
    }

    fn frame(&self, _: Lane, _: Bytes) {}
}

struct FrameCollector(tokio::sync::mpsc::UnboundedSender<Bytes>);

impl Handler for FrameCollector {
    fn request(&self, _: Service, _: Bytes) -> BoxFuture<'static, Result<Bytes, Declined>> {
        std::future::ready(Err(Declined::NoService)).boxed()
    }

    fn frame(&self, _: Lane, frame: Bytes) {
        let _ = self.0.send(frame);
    }
}

/// If sending waited for the connection's lock, this test would never end. If the frame weren't noticed afterwards, it
/// would never arrive.
#[tokio::test]
async fn frame_sent_while_the_connection_is_locked_does_not_block_and_is_delivered() {
    let (dialled, accepted) = connected().await;
    let (sender, mut frames) = tokio::sync::mpsc::unbounded_channel();
    accepted.serve(Arc::new(FrameCollector(sender)));
    let lane = dialled.lane(Lane { service: Service::ACTOR, index: 0 });
    for n in 0..100_u8 {
        dialled.connection().with_lock(|| lane.send(Bytes::copy_from_slice(&[n]))).unwrap();
        assert_eq!(frames.recv().await.unwrap()[..], [n]);
    }
}

/// With the datagram size of standard Ethernet frames, large bodies would need six times as many datagrams.
#[tokio::test]
async fn datagram_size_grows_to_that_of_jumbo_frames() {
    let (dialled, accepted) = connected().await;
    let (sender, mut frames) = tokio::sync::mpsc::unbounded_channel();
    accepted.serve(Arc::new(FrameCollector(sender)));
    let lane = dialled.lane(Lane { service: Service::ACTOR, index: 0 });
    let body = Bytes::from(vec![7; 64 * 1024]);
    for _ in 0..1000 {
        lane.send(body.clone()).unwrap();
        assert_eq!(frames.recv().await.unwrap(), body);
        if dialled.connection().datagram_bytes_max() > 8900 {
            return;
        }
    }
    panic!("after 1,000 bodies: {} bytes", dialled.connection().datagram_bytes_max());
}

/// quinn alone would delay the close frame until the congestion window opens (quinn-proto 0.11.19).
#[tokio::test]
async fn close_reason_arrives_when_the_congestion_window_is_full() {
    let (dialled, accepted) = connected().await;
    accepted.serve(Arc::new(NoopHandler));
    let lane = dialled.lane(Lane { service: Service::ACTOR, index: 0 });
    // On a single thread, nothing is acknowledged before the test awaits.
    lane.send(Bytes::from(vec![7; 8 * 1024 * 1024])).unwrap();
    dialled.close(Reason::Replaced, "enough");
    let end = accepted.closed().await;
    assert_eq!(end.reason, Reason::Replaced, "{end}");
}

/// An older peer can't receive a new certificate, so its connection must end with the old one.
#[tokio::test]
async fn connection_to_an_older_node_ends_with_the_certificate_that_it_saw() {
    let authority = Authority::ephemeral("skies").unwrap();
    let ours = endpoint(&authority, 1, |_| {});
    let old = endpoint_supporting(&authority, 2, 1, 1, 0);
    let later = ours.local.handshake_config().credentials.clone();
    let brief = crate::ca::valid_for(Duration::from_secs(5));
    let issued = authority.issue_valid(ours.identity().clone(), brief).unwrap();
    let certificate = issued.certificate.as_bytes();
    let key = issued.key.as_bytes();
    ours.rotate(Credentials::from_pem(authority.pem().as_bytes(), certificate, key).unwrap()).unwrap();
    let (dialled, accepted) = connect(&ours, &old).await;
    let dialled = dialled.unwrap();
    let accepted = accepted.unwrap();
    dialled.serve(Arc::new(NoopHandler));
    accepted.serve(Arc::new(NoopHandler));
    ours.rotate(later).unwrap();
    let ends = (dialled.closed().await.reason, accepted.closed().await.reason);
    assert_eq!(ends, (Reason::Expired, Reason::Expired));
    // The next connection uses the new certificate.
    assert!(connect(&ours, &old).await.0.is_ok());
}

/// An older node knows only the hello of version 1 and its application protocol.
#[tokio::test]
async fn node_of_the_previous_version_is_served_with_that_version() {
    let authority = Authority::ephemeral("skies").unwrap();
    let old = endpoint_supporting(&authority, 2, 1, 1, u64::MAX);
    assert_agreed(&endpoint(&authority, 1, |_| {}), &old, 1, 0).await;
    assert_agreed(&endpoint_supporting(&authority, 3, 1, 1, 0), &old, 1, 0).await;
}

#[tokio::test]
async fn node_of_a_later_version_agrees_on_the_highest_common_version() {
    let authority = Authority::ephemeral("skies").unwrap();
    let about_itself =
        Features::LACKS_NODE.0 | Features::LACKS_DURABLE.0 | Features::TEMPORARY.0 | crate::PartitionCount::BITS.0;
    let later = endpoint_supporting(&authority, 2, 2, 3, !about_itself);
    assert_agreed(&endpoint(&authority, 1, |_| {}), &later, 2, Features::OURS.0).await;
}

#[tokio::test]
async fn nodes_without_a_common_version_both_know_both_ranges() {
    let authority = Authority::ephemeral("skies").unwrap();
    let ours = endpoint(&authority, 1, |_| {});
    let later = endpoint_supporting(&authority, 2, 3, 4, 0);
    for (dialler, acceptor) in [(&ours, &later), (&later, &ours)] {
        let (dialled, accepted) = connect(dialler, acceptor).await;
        for refusal in [dialled.unwrap_err(), accepted.unwrap_err()] {
            assert_eq!(refusal.reason, Reason::VersionMismatch, "{refusal}");
            let text = refusal.to_string();
            assert!(text.contains("3 to 4") && text.contains("1 to 2"), "{text}");
        }
    }
}

/// Without a common application protocol, TLS ends the handshake and no version ranges are exchanged.
#[tokio::test]
async fn nodes_without_a_common_layout_are_refused_by_tls() {
    let authority = Authority::ephemeral("skies").unwrap();
    let old = endpoint_supporting(&authority, 1, 1, 1, 0);
    let later = endpoint_supporting(&authority, 2, 3, 4, 0);
    let (dialled, accepted) = connect(&old, &later).await;
    let reasons = (dialled.unwrap_err().reason, accepted.unwrap_err().reason);
    assert_eq!(reasons, (Reason::VersionMismatch, Reason::VersionMismatch));
}

/// A node whose hello contradicts its certificate is refused and gets the reason, whichever side dials.
async fn assert_false_hello_is_refused(modify_hello: impl Fn(&mut Hello), reason: Reason) {
    let authority = Authority::ephemeral("skies").unwrap();
    let honest = endpoint(&authority, 1, |_| {});
    let liar = endpoint(&authority, 2, modify_hello);
    for (dialler, acceptor) in [(&liar, &honest), (&honest, &liar)] {
        let (dialled, accepted) = connect(dialler, acceptor).await;
        let dialled = dialled.unwrap_err();
        let accepted = accepted.unwrap_err();
        assert_eq!((dialled.reason, accepted.reason), (reason, reason), "{dialled} / {accepted}");
    }
}

#[tokio::test]
async fn claim_that_the_certificate_does_not_cover_is_refused_on_both_sides() {
    assert_false_hello_is_refused(|hello| hello.node = NodeId(3), Reason::NodeIdMismatch).await;
    assert_false_hello_is_refused(|hello| hello.role = Role::Core, Reason::RoleForbids).await;
    assert_false_hello_is_refused(|hello| hello.cluster = "seas".into(), Reason::WrongCluster).await;
}

#[tokio::test]
async fn unspecified_address_is_not_advertised() {
    let authority = Authority::ephemeral("skies").unwrap();
    let mut config = endpoint(&authority, 1, |_| {}).local.config.clone();
    config.listen = "0.0.0.0:0".parse().unwrap();
    assert!(matches!(Endpoint::bind(config), Err(BindError::Advertise(_))));
}

#[tokio::test]
async fn concurrent_revocations_are_all_kept() {
    let endpoint = &endpoint(&Authority::ephemeral("skies").unwrap(), 1, |_| {});
    let start = &std::sync::Barrier::new(4);
    std::thread::scope(|scope| {
        for thread in 0..4 {
            scope.spawn(move || {
                start.wait();
                (0..1_000).for_each(|n| endpoint.revoke(DenyListEntry::Node(NodeId(1_000 * thread + n))).unwrap());
            });
        }
    });
    assert_eq!(endpoint.local.denied.borrow().len(), 4_000);
}

/// The clock stands still, so no timeout can end the connection.
#[cfg(target_os = "linux")]
#[tokio::test]
async fn refused_ping_ends_the_connection_without_waiting() {
    let authority = Authority::ephemeral("skies").unwrap();
    let ours = endpoint(&authority, 1, |_| {});
    let theirs = endpoint(&authority, 2, |_| {});
    let (dialled, _accepted) = connect(&ours, &theirs).await;
    let dialled = dialled.unwrap();
    // Acknowledgements and the search for the largest datagram end meanwhile. One stall can't use up many sleeps.
    for _ in 0..40 {
        tiebeam_world::sleep(Duration::from_millis(5)).await;
    }
    tokio::time::pause();
    theirs.release_port();
    dialled.lane(Lane { service: Service::ACTOR, index: 0 }).send(Bytes::from_static(b"anybody there?")).unwrap();
    for _ in 0..100_000 {
        if dialled.connection().close_reason().is_some() {
            return;
        }
        tokio::task::yield_now().await;
    }
    panic!("the connection is still open");
}

#[tokio::test]
async fn forged_reports_of_a_closed_port_leave_the_connection_open() {
    let (dialled, _accepted) = connected().await;
    for quote in [None, None, Some([0; 24]), Some([0x40; 24])] {
        dialled.connection().forge_closed_port(quote);
    }
    assert_eq!(dialled.connection().close_reason(), None);
}

/// Passes each frame on, with the name of the thread that has delivered it.
struct Deliveries(tokio::sync::mpsc::UnboundedSender<(String, Bytes)>);

impl Handler for Deliveries {
    fn request(&self, _: Service, _: Bytes) -> BoxFuture<'static, Result<Bytes, Declined>> {
        std::future::ready(Err(Declined::NoService)).boxed()
    }

    fn frame(&self, _: Lane, frame: Bytes) {
        let thread = std::thread::current().name().unwrap_or_default().to_owned();
        self.0.send((thread, frame)).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 3)]
async fn frames_keep_their_order_while_their_connection_moves_between_threads() {
    let (sender, receiver) = connected().await;
    let (delivered, mut deliveries) = tokio::sync::mpsc::unbounded_channel();
    receiver.serve(Arc::new(Deliveries(delivered)));
    let lane = sender.lane(Lane { service: Service::ACTOR, index: 0 });
    let frame = |number: u32| Bytes::from(number.to_le_bytes().repeat(300));

    let mut threads = std::collections::BTreeSet::new();
    for round in 0..30 {
        let numbers = round * 300..(round + 1) * 300;
        for number in numbers.clone() {
            receiver.connection().tasks().move_to((round + number % 300 / 100) as usize % 3);
            lane.send(frame(number)).unwrap();
        }
        for number in numbers {
            let (thread, received) = deliveries.recv().await.unwrap();
            assert!(received == frame(number), "frame {number} is out of order");
            threads.insert(thread);
        }
    }
    assert!(threads.iter().eq(["shard-0", "shard-1", "shard-2"]), "{threads:?}");
}

#[tokio::test]
async fn deferred_frame_shares_the_next_datagram_or_goes_alone_later() {
    let (sender, receiver) = connected().await;
    let (delivered, mut deliveries) = tokio::sync::mpsc::unbounded_channel();
    receiver.serve(Arc::new(Deliveries(delivered)));
    let [gossip, heartbeats] = [Service::GOSSIP, Service::ACTOR].map(|service| sender.lane(Lane { service, index: 0 }));

    // The search for the path's MTU must have ended, so that only these frames cause datagrams.
    tiebeam_world::sleep(Duration::from_millis(300)).await;
    gossip.send_with_next(b"alone").unwrap();
    assert_eq!(deliveries.recv().await.unwrap().1, "alone");
    tiebeam_world::sleep(Duration::from_millis(50)).await;

    let before = sender.connection().datagrams_sent();
    gossip.send_with_next(b"digest").unwrap();
    assert_eq!(sender.connection().datagrams_sent(), before);
    heartbeats.send(Bytes::from_static(b"heartbeat")).unwrap();
    assert_eq!((sender.connection().datagrams_sent(), gossip.waiting_bytes()), (before + 1, 0));

    let mut frames = [deliveries.recv().await.unwrap().1, deliveries.recv().await.unwrap().1];
    frames.sort();
    assert_eq!(frames, ["digest", "heartbeat"]);
}
