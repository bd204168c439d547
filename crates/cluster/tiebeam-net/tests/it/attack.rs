//! Tests attacks by unauthenticated clients and by compromised nodes of the cluster. Meanwhile, the victim continues
//! to serve another node, its memory remains bounded, and it logs each attacker once. For unauthenticated clients, the
//! number of log messages is limited.

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join_all;
use quinn::{Connection, VarInt};
use tiebeam_net::ca::{Authority, valid_for};
use tiebeam_net::{Cookie, Endpoint, FRAME_BYTES_MAX, Peer, Reason, Refusal, Side, Validity, testkit};
use tiebeam_wire::{NodeId, Role};
use tokio::net::UdpSocket;

use crate::pair::{authority, config, config_valid, credentials, endpoint};
use crate::victim::{HonestNode, Victim, WAIT, expect_soon, with_long_timeouts};

/// The victim, its authority, an honest node that calls it, and the victim's memory use.
struct Fixture {
    authority: Authority,
    victim: Victim,
    honest: HonestNode,
    memory_mib: u64,
    answered: u64,
}

/// A compromised node. It completes the handshake and then sends arbitrary data over QUIC.
struct CompromisedNode {
    connection: Connection,
    _endpoint: quinn::Endpoint,
    _stream: (quinn::SendStream, quinn::RecvStream),
}

impl Fixture {
    async fn start() -> Self {
        let authority = authority();
        let victim = Victim::start(&authority).await;
        let honest = HonestNode::start(&authority, &victim).await;
        WAIT.until_true("the first answers", || honest.answered() > 10).await;
        let memory_mib = victim.memory_max_mib();
        let answered = honest.answered();
        Self { authority, victim, honest, memory_mib, answered }
    }

    /// Connects another honest node of the cluster.
    async fn member(&self, node: u64) -> (Endpoint, Peer) {
        let endpoint = Endpoint::bind(with_long_timeouts(config(&self.authority, node, Role::Core))).unwrap();
        let peer = endpoint.dial(self.victim.address, Some(NodeId(1))).await.unwrap().settle().await.unwrap();
        (endpoint, peer)
    }

    /// Connects a compromised node, which the victim has accepted.
    async fn compromised(&self, node: u64) -> CompromisedNode {
        let own = credentials(&self.authority, node, Role::Core);
        let endpoint = quinn::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
        let dialled = endpoint.connect_with(testkit::client(&own), self.victim.address, "x").unwrap();
        let connection = dialled.await.unwrap();
        let (mut send, mut recv) = connection.open_bi().await.unwrap();
        let cookie = Cookie::new(crate::pair::COOKIE).unwrap();
        send.write_all(&testkit::hello(&connection, &own, &cookie, NodeId(1))).await.unwrap();
        read_hello(&mut recv).await;
        // The victim has the lower node id, so it offers the connection and the attacker keeps it.
        recv.read_exact(&mut [0]).await.unwrap();
        send.write_all(&[2]).await.unwrap();
        CompromisedNode { connection, _endpoint: endpoint, _stream: (send, recv) }
    }

    /// Asserts that the honest node was served, and that the attack used at most `limit_mib` of memory.
    async fn assert_unharmed(&self, limit_mib: u64) {
        self.honest.assert_served(self.answered).await;
        assert_eq!(self.honest.peer.close_reason(), None);
        let grown = self.victim.memory_max_mib().saturating_sub(self.memory_mib);
        assert!(grown <= limit_mib, "memory grew by {grown} MiB, the bound is {limit_mib}");
    }

    /// Asserts that the victim logged exactly one warning that contains all `texts`.
    async fn assert_logged_once(&self, texts: &[&str]) {
        let texts = [&["WARN"], texts].concat();
        self.victim.wait_for_log(&texts).await;
        let lines = self.victim.log_lines(&texts);
        assert_eq!(lines.len(), 1, "{lines:#?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_is_neither_answered_nor_logged() {
    let fixture = Fixture::start().await;
    let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    for n in 0..20_000_u32 {
        let mut garbage: Vec<u8> =
            (0..n % 1400).map(|i| (i ^ n).wrapping_mul(2_654_435_761).to_le_bytes()[3]).collect();
        // Every other packet looks like the first packet of a QUIC version 1 connection.
        if let (0, Some(head)) = (n % 2, garbage.first_chunk_mut::<6>()) {
            *head = [0xc0 | head[0], 0, 0, 0, 1, 8];
        }
        socket.send_to(&garbage, fixture.victim.address).await.unwrap();
    }
    fixture.assert_unharmed(32).await;
    let lines = fixture.victim.log_lines(&["WARN"]);
    assert!(lines.len() <= 1, "{lines:#?}");
}

/// Ten thousand clients start a handshake and never continue. The responses of the victim aren't delivered, as if the
/// source addresses were forged.
#[tokio::test(flavor = "multi_thread")]
async fn incomplete_handshakes_do_not_block_new_nodes() {
    const HANDSHAKES: usize = 10_000;
    let fixture = Fixture::start().await;
    let proxy = OneWayProxy::start(fixture.victim.address).await;
    let dialler = quinn::Endpoint::client("127.0.0.1:0".parse().unwrap()).unwrap();
    let client = testkit::client(&credentials(&fixture.authority, 3, Role::Core));
    let mut newcomers = 0;
    while proxy.count() < HANDSHAKES {
        let goal = HANDSHAKES.min(proxy.count() + 250);
        let dials = (proxy.count()..goal).map(|_| dialler.connect_with(client.clone(), proxy.address, "x").unwrap());
        let dials: Vec<_> = dials.collect();
        WAIT.until_true("their packets to pass", || proxy.count() >= goal).await;
        drop(dials);
        // During the attack, a new node joins.
        if goal.is_multiple_of(2500) {
            newcomers += 1;
            expect_soon("a new node to be accepted", fixture.member(10 + newcomers)).await;
        }
    }
    assert_eq!(newcomers, 4);
    fixture.assert_unharmed(64).await;
    let lines = fixture.victim.log_lines(&["WARN", "refused a peer"]);
    assert!(lines.len() <= 20, "{} lines: {:#?}", lines.len(), lines.first());
}

/// Forwards the first packet of each connection from a different address, and drops the responses.
struct OneWayProxy {
    address: SocketAddr,
    seen: Arc<Mutex<BTreeSet<Vec<u8>>>>,
}

impl OneWayProxy {
    async fn start(to: SocketAddr) -> Self {
        let inner = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let outer = UdpSocket::bind((Ipv4Addr::new(127, 0, 0, 2), 0)).await.unwrap();
        let address = inner.local_addr().unwrap();
        let seen = Arc::<Mutex<BTreeSet<Vec<u8>>>>::default();
        let passed = Arc::clone(&seen);
        drop(tiebeam_world::spawn("test.proxy", async move {
            let mut packet = [0; 2000];
            while let Ok(size) = inner.recv(&mut packet).await {
                // The packet has a long header: form, version, length of the connection id, connection id.
                let Some(id) = packet.get(6..6 + usize::from(packet[5])) else { continue };
                let new = packet[0] & 0xf0 == 0xc0 && passed.lock().unwrap().insert(id.to_vec());
                if new {
                    outer.send_to(&packet[..size], to).await.unwrap();
                }
            }
        }));
        Self { address, seen }
    }

    fn count(&self) -> usize {
        self.seen.lock().unwrap().len()
    }
}

/// Each violation closes only its own connection, and the log names the node.
#[tokio::test(flavor = "multi_thread")]
async fn invalid_frames_close_their_connection() {
    let fixture = Fixture::start().await;
    let too_long = u32::try_from(FRAME_BYTES_MAX + 1).unwrap().to_be_bytes();
    let lanes: [(&str, Vec<u8>); 7] = [
        ("more than the limit", [&[0, 7, 0], &too_long[..]].concat()),
        ("more than the limit", vec![0, 7, 0, 0xff, 0xff, 0xff, 0xff]),
        ("lane ended within a frame", vec![0, 7, 0, 0, 0, 1, 0, 42]),
        ("lane is out of range", vec![0, 7, 16]),
        ("short message has no header", vec![0, 14, 0, 0, 0, 0, 1, 42]),
        ("response has an unknown status", [&[0, 14, 0, 0, 0, 0, 10, 1], &[9; 9][..]].concat()),
        ("too many short requests", [&[0, 14, 0], &request_frame(7)[..], &request_frame(7)].concat()),
    ];
    for (n, (text, bytes)) in (20..).zip(lanes) {
        let compromised = fixture.compromised(n).await;
        let mut lane = compromised.connection.open_uni().await.unwrap();
        lane.write_all(&bytes).await.unwrap();
        lane.finish().unwrap();
        let end = expect_soon("the end of the connection", compromised.connection.closed()).await;
        assert!(code(&end).is_some() && end.to_string().contains(text), "{end}");
        fixture.assert_logged_once(&[&format!("peer=n{n} "), text]).await;
    }
    fixture.assert_unharmed(32).await;
}

/// Returns a frame with a request that isn't answered before its id is reused.
fn request_frame(number: u8) -> Vec<u8> {
    [&[0, 0, 0, 18, 0, 0, 0, 0, 0, 0, 0, 0, number, 0, 3], &b"forever"[..]].concat()
}

/// A truncated request counts as cancelled. A request above the size limit is rejected by its declared length.
#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_are_refused_without_closing_the_connection() {
    let fixture = Fixture::start().await;
    let compromised = fixture.compromised(20).await;
    let connection = &compromised.connection;
    for bytes in [&[][..], &[0], &[0, 3, 0, 0], &[0, 3, 0, 0, 0, 9, 1, 2, 3]] {
        let (mut send, mut recv) = connection.open_bi().await.unwrap();
        send.write_all(bytes).await.unwrap();
        send.finish().unwrap();
        assert_eq!(expect_soon("no answer", recv.read_to_end(100)).await.unwrap(), []);
    }
    for _ in 0..100 {
        let (mut send, mut recv) = connection.open_bi().await.unwrap();
        send.write_all(&[0, 3, 0xff, 0xff, 0xff, 0xff]).await.unwrap();
        assert_eq!(expect_soon("a refusal", recv.read_to_end(100)).await.unwrap(), [4, 0xff, 0xff, 0xff, 0xff]);
    }
    fixture.assert_logged_once(&["peer=n20 ", "request is too large"]).await;
    let (mut send, mut recv) = connection.open_bi().await.unwrap();
    send.write_all(b"\0\x03\0\0\0\x04fine").await.unwrap();
    assert_eq!(expect_soon("an answer", recv.read_to_end(100)).await.unwrap(), b"\0\0\0\0\x04fine");
    fixture.assert_unharmed(32).await;
}

/// All lanes are full of empty frames, all streams are open, and each request declares the largest body and stops
/// halfway.
#[tokio::test(flavor = "multi_thread")]
async fn flood_of_frames_affects_only_its_own_connection() {
    let fixture = Fixture::start().await;
    let compromised = fixture.compromised(20).await;
    let connection = &compromised.connection;
    let lanes = join_all((0..16).map(|index| {
        let connection = connection.clone();
        async move {
            let mut lane = connection.open_uni().await.unwrap();
            lane.write_all(&[0, 7, index]).await.unwrap();
            // Each contains a quarter of a million frames.
            for _ in 0..16 {
                lane.write_all(&[0; 64 * 1024]).await.unwrap();
            }
            lane
        }
    }));
    let lanes = expect_soon("the frames to be read", lanes).await;
    // A body for each request would take 4 GiB.
    let body = Arc::new(vec![7_u8; FRAME_BYTES_MAX - 1]);
    // The maximum number of streams that a node can open besides that of the handshake.
    let headers = async {
        let mut streams = Vec::new();
        for _ in 0..256 {
            let (mut send, recv) = connection.open_bi().await.unwrap();
            let [a, b, c, d] = u32::try_from(FRAME_BYTES_MAX).unwrap().to_be_bytes();
            send.write_all(&[0, 3, a, b, c, d]).await.unwrap();
            streams.push((send, recv));
        }
        streams
    };
    // All headers go first. The bodies fill the connection's window, after which no header could be written.
    let streams = expect_soon("the headers to be written", headers).await;

    let mut requests = Vec::new();
    for (mut send, recv) in streams {
        let body = Arc::clone(&body);
        // Continue until flow control stops the writer.
        let write = async move {
            let written = send.write_all(&body).await;
            std::future::pending::<()>().await;
            drop((written, recv));
        };
        requests.push(tiebeam_world::spawn("test.bomb", write).into_guard());
    }
    let now = fixture.honest.answered();
    WAIT.until_true("many answers during the attack", || fixture.honest.answered() > now + 300).await;
    fixture.assert_unharmed(192).await;
    assert_eq!(connection.close_reason(), None);
    drop((lanes, requests));
}

/// Requests the largest responses and doesn't read them. Responses beyond the limit are refused, which is logged once.
#[tokio::test(flavor = "multi_thread")]
async fn peer_that_never_reads_uses_bounded_memory() {
    let fixture = Fixture::start().await;
    let compromised = fixture.compromised(20).await;
    let connection = &compromised.connection;
    let mut streams = Vec::new();
    for _ in 0..200 {
        let (mut send, recv) = connection.open_bi().await.unwrap();
        send.write_all(&[0, 3, 0, 0, 0, 3, b'b', b'i', b'g']).await.unwrap();
        send.finish().unwrap();
        streams.push((send, recv));
    }
    fixture.assert_logged_once(&["peer=n20 ", "peer doesn't read its responses"]).await;
    // Handlers create their responses before the limit applies, so several exist at the same time.
    fixture.assert_unharmed(320).await;
}

/// A node without the cookie accepts a connection, and replays the received proof to other nodes.
#[tokio::test(flavor = "multi_thread")]
async fn replayed_cookie_proof_is_refused() {
    let fixture = Fixture::start().await;
    let thief = credentials(&fixture.authority, 20, Role::Core);
    let trap = quinn::Endpoint::server(testkit::server(&thief), "127.0.0.1:0".parse().unwrap()).unwrap();
    let trapped = fixture.honest.endpoint.clone();
    let address = trap.local_addr().unwrap();
    let dial = Duration::from_secs(20);
    let dial = tiebeam_world::spawn("test.trapped", async move {
        drop(tiebeam_world::timeout(dial, trapped.dial(address, None)).await);
    });
    let caught = trap.accept().await.unwrap().await.unwrap();
    let (_, mut recv) = caught.accept_bi().await.unwrap();
    let hello = read_hello(&mut recv).await;

    let client = testkit::client(&thief);
    for _ in 0..5 {
        let connection = trap.connect_with(client.clone(), fixture.victim.address, "x").unwrap().await.unwrap();
        let (mut send, _recv) = connection.open_bi().await.unwrap();
        send.write_all(&hello).await.unwrap();
        let end = expect_soon("a refusal", connection.closed()).await;
        // The hello names the honest node, but the certificate belongs to the attacker.
        assert_eq!(code(&end), Some(VarInt::from_u32(3)), "{end}");
    }
    fixture.assert_logged_once(&["peer=n20 ", "node id mismatch"]).await;

    // Repeat with the attacker's own hello and the stolen proof.
    for _ in 0..5 {
        let connection = trap.connect_with(client.clone(), fixture.victim.address, "x").unwrap().await.unwrap();
        let (mut send, _recv) = connection.open_bi().await.unwrap();
        let mut own = hello.clone();
        // The node id follows the length, the versions, the features and the codec version.
        assert_eq!(own[13], 2, "the honest node's id");
        own[13] = 20;
        send.write_all(&own).await.unwrap();
        let end = expect_soon("a refusal", connection.closed()).await;
        assert_eq!(code(&end), Some(VarInt::from_u32(2)), "{end}");
    }
    fixture.assert_logged_once(&["peer=n20 ", "wrong cookie"]).await;
    dial.abort();
    fixture.assert_unharmed(32).await;
}

async fn read_hello(recv: &mut quinn::RecvStream) -> Vec<u8> {
    let mut length = [0; 2];
    recv.read_exact(&mut length).await.unwrap();
    let mut rest = vec![0; usize::from(u16::from_be_bytes(length))];
    recv.read_exact(&mut rest).await.unwrap();
    [&length[..], &rest].concat()
}

fn code(end: &quinn::ConnectionError) -> Option<VarInt> {
    match end {
        quinn::ConnectionError::ApplicationClosed(close) => Some(close.error_code),
        _ => None,
    }
}

/// Dials `times` and returns the reason why each connection ended. A connection may be accepted and refused a moment
/// later.
async fn dial_refusals(endpoint: &Endpoint, to: SocketAddr, times: usize) -> Vec<Refusal> {
    let mut refusals = Vec::new();
    for _ in 0..times {
        let settled = async { endpoint.dial(to, None).await?.settle().await };
        refusals.push(expect_soon("a refusal", settled).await.map(drop).unwrap_err());
    }
    refusals
}

/// Expired and not yet valid certificates don't identify a node, so they are logged once by address.
#[tokio::test(flavor = "multi_thread")]
async fn expired_and_not_yet_valid_certificates_are_refused() {
    let fixture = Fixture::start().await;
    let Validity { from_ms, .. } = valid_for(Duration::ZERO);
    let past = Validity { from_ms, until_ms: from_ms + 60_000 };
    let hour = 3_600_000;
    let future = Validity { from_ms: from_ms + 2 * hour, until_ms: from_ms + 3 * hour };
    for validity in [past, future] {
        let incoming =
            Endpoint::bind(with_long_timeouts(config_valid(&fixture.authority, 20, Role::Core, validity))).unwrap();
        for refusal in dial_refusals(&incoming, fixture.victim.address, 10).await {
            assert_eq!((refusal.reason, refusal.by), (Reason::Expired, Side::Peer), "{refusal}");
        }
        // The honest node refuses the certificate when it dials, too.
        let honest = fixture.honest.endpoint.clone();
        let accept = async { incoming.accept().await.unwrap().authenticate().await.map(drop) };
        let (dialled, _) = tokio::join!(honest.dial(incoming.address(), None), accept);
        assert_eq!(dialled.map(drop).unwrap_err().reason, Reason::Expired);
    }
    fixture.assert_logged_once(&["refused a peer", "certificate expired", "127.0.0.1"]).await;
    fixture.assert_unharmed(32).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn revoked_node_is_disconnected_and_refused_afterwards() {
    let mut fixture = Fixture::start().await;
    let (endpoint, peer) = fixture.member(20).await;
    let (_other_endpoint, other) = fixture.member(21).await;
    fixture.victim.revoke(20);
    let end = expect_soon("the end of the connection", peer.closed()).await;
    assert_eq!((end.reason, end.by), (Reason::Revoked, Side::Peer), "{end}");
    for refusal in dial_refusals(&endpoint, fixture.victim.address, 20).await {
        assert_eq!((refusal.reason, refusal.by), (Reason::Revoked, Side::Peer), "{refusal}");
    }
    fixture.assert_logged_once(&["peer=n20 ", "closed the connection to a peer", "revoked"]).await;
    fixture.assert_logged_once(&["peer=n20 ", "refused a peer", "revoked"]).await;
    assert_eq!(other.close_reason(), None);
    fixture.assert_unharmed(32).await;
}

/// A node also doesn't dial nodes that it denies.
#[tokio::test(flavor = "multi_thread")]
async fn dialling_a_revoked_node_fails() {
    let authority = authority();
    let ours = endpoint(&authority, 1, Role::Core);
    let theirs = endpoint(&authority, 2, Role::Core);
    let list = testkit::deny([NodeId(2)]);
    ours.deny(list);
    let accepted = AtomicUsize::new(0);
    let accept = async {
        if theirs.accept().await.unwrap().authenticate().await.is_ok() {
            accepted.fetch_add(1, Ordering::Relaxed);
        }
    };
    let (dialled, ()) = tokio::join!(ours.dial(theirs.address(), Some(NodeId(2))), accept);
    let refusal = dialled.map(drop).unwrap_err();
    assert_eq!((refusal.reason, refusal.by), (Reason::Revoked, Side::Local), "{refusal}");
    assert_eq!(accepted.load(Ordering::Relaxed), 0);
}
