//! Tests a node behind a NAT that changes its port.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_net::{Declined, Endpoint, Handler, Lane, NetworkPath, Peer, Service};
use tiebeam_wire::Role;
use tiebeam_world::{TaskGuard, lock, sleep, timeout};
use tokio::net::UdpSocket;
use tokio::sync::{mpsc, watch};

use crate::pair::{authority, config};

const LANE: Lane = Lane { service: Service::ACTOR, index: 0 };
/// Longer than any step of a test that passes.
const PATIENCE: Duration = Duration::from_secs(20);

/// Forwards datagrams between a client and a server.
struct Nat {
    /// The address that the client dials.
    address: SocketAddr,
    /// The socket that the server sees.
    outside: watch::Sender<Arc<UdpSocket>>,
    /// The last datagram of the client.
    last_sent: Arc<Mutex<Vec<u8>>>,
    /// During an outage, how many datagrams of the server it has dropped.
    dropped: Arc<Mutex<Option<u32>>>,
    _task: TaskGuard,
}

impl Nat {
    async fn start(client: SocketAddr, server: SocketAddr) -> Self {
        let inside = bind().await;
        let address = inside.local_addr().unwrap();
        let (outside, mut changes) = watch::channel(bind().await);
        let last_sent = Arc::<Mutex<Vec<u8>>>::default();
        let recorded = Arc::clone(&last_sent);
        let dropped = Arc::<Mutex<Option<u32>>>::default();
        let counted = Arc::clone(&dropped);

        let task = tiebeam_world::spawn("test.nat", async move {
            let mut outbound = vec![0; 65_536];
            let mut inbound = vec![0; 65_536];
            loop {
                let outside = Arc::clone(&changes.borrow_and_update());
                tokio::select! {
                    Ok(()) = changes.changed() => {}
                    Ok(bytes) = inside.recv(&mut outbound) => {
                        *lock(&recorded) = outbound[..bytes].to_vec();
                        let _ = outside.send_to(&outbound[..bytes], server).await;
                    }
                    Ok(bytes) = outside.recv(&mut inbound) => {
                        if let Some(count) = &mut *lock(&counted) {
                            *count += 1;
                            continue;
                        }
                        let _ = inside.send_to(&inbound[..bytes], client).await;
                    }
                }
            }
        });
        Self { address, outside, last_sent, dropped, _task: task.into_guard() }
    }

    /// Changes the port, and returns the old socket. It is silent while it is kept, and then refuses datagrams.
    async fn change_port(&self) -> Arc<UdpSocket> {
        let old = self.outside.send_replace(bind().await);
        until(|| Arc::strong_count(&old) == 1).await;
        old
    }

    fn outside_address(&self) -> SocketAddr {
        self.outside.borrow().local_addr().unwrap()
    }

    /// Waits until the client has nothing left to send, and returns its last datagram.
    async fn wait_for_silence(&self) -> Vec<u8> {
        loop {
            let last_sent = lock(&self.last_sent).clone();
            sleep(Duration::from_millis(100)).await;
            if last_sent == *lock(&self.last_sent) {
                return last_sent;
            }
        }
    }
}

/// Reports frames and requests as they arrive. A request is echoed once `may_respond` is true.
struct Recorder {
    arrived: mpsc::UnboundedSender<Bytes>,
    may_respond: watch::Receiver<bool>,
}

impl Handler for Recorder {
    fn request(&self, _: Service, body: Bytes) -> BoxFuture<'static, Result<Bytes, Declined>> {
        let _ = self.arrived.send(body.clone());
        let mut may_respond = self.may_respond.clone();
        async move {
            may_respond.wait_for(|may| *may).await.unwrap();
            Ok(body)
        }
        .boxed()
    }

    fn frame(&self, _: Lane, frame: Bytes) {
        let _ = self.arrived.send(frame);
    }
}

/// One end of a connection.
struct End {
    peer: Peer,
    arrived: mpsc::UnboundedReceiver<Bytes>,
    may_respond: watch::Sender<bool>,
    _endpoint: Endpoint,
}

impl End {
    fn new(endpoint: Endpoint, peer: Peer) -> Self {
        let (sender, arrived) = mpsc::unbounded_channel();
        let may_respond = watch::Sender::new(false);
        peer.serve(Arc::new(Recorder { arrived: sender, may_respond: may_respond.subscribe() }));
        Self { peer, arrived, may_respond, _endpoint: endpoint }
    }

    async fn next(&mut self) -> Bytes {
        let next = timeout(PATIENCE, self.arrived.recv()).await;
        next.ok().flatten().unwrap_or_else(|| panic!("nothing has arrived: {:?}", self.peer.close_reason()))
    }

    /// Starts a request that stays open until the other end may respond.
    fn start_request(&self, body: Bytes) -> impl Future<Output = Bytes> + use<> {
        let peer = self.peer.clone();
        let (sender, response) = tokio::sync::oneshot::channel();
        drop(tiebeam_world::spawn("test.request", async move {
            let _ = sender.send(peer.request(Service::APPLICATION, body).await);
        }));
        async { timeout(PATIENCE, response).await.unwrap().unwrap().unwrap() }
    }
}

async fn bind() -> Arc<UdpSocket> {
    Arc::new(UdpSocket::bind("127.0.0.1:0").await.unwrap())
}

async fn until(mut condition: impl FnMut() -> bool) {
    let wait = async {
        while !condition() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(PATIENCE, wait).await.unwrap();
}

/// Connects a client with `role` through a NAT to a core, which expects a keep-alive within `keep_alive_interval`.
async fn connect(role: Role, keep_alive_interval: Duration) -> (End, Nat, End) {
    let authority = authority();
    let mut client_config = config(&authority, 2, role);
    client_config.idle_timeout = Duration::from_secs(600);
    let client = Endpoint::bind(client_config).unwrap();

    let mut core_config = config(&authority, 1, Role::Core);
    core_config.idle_timeout = Duration::from_secs(600);
    core_config.keep_alive_interval = keep_alive_interval;
    let core = Endpoint::bind(core_config).unwrap();

    let nat = Nat::start(client.address(), core.address()).await;
    let dial = async { client.dial(nat.address, None).await.unwrap().settle().await.unwrap() };
    let accept = async { core.accept().await.unwrap().authenticate().await.unwrap().settle().await.unwrap() };
    let (dialled, accepted) = tokio::join!(dial, accept);
    (End::new(client, dialled), nat, End::new(core, accepted))
}

/// Connects an edge to a core that waits long enough for the edge's keep-alive even on a busy machine.
async fn connect_edge() -> (End, Nat, End) {
    connect(Role::Edge, Duration::from_secs(5)).await
}

/// Sends more than a congestion window, and checks that it arrives in order.
async fn assert_frames_arrive(from: &End, to: &mut End) {
    let frames = (0..100).map(|number| Bytes::from(vec![number; 4_000]));
    for frame in frames.clone() {
        from.peer.lane(LANE).send(frame).unwrap();
    }
    for frame in frames {
        assert!(to.next().await == frame);
    }
}

#[derive(Clone, Copy, PartialEq)]
enum OldPort {
    Silent,
    Closed,
}

/// Changes the port twice while a request is open in each direction. The node with the role `first` sends first.
async fn assert_connection_survives(old_port: OldPort, first: Role) {
    let (mut edge, nat, mut core) = connect_edge().await;
    let short = Bytes::from("short");
    let long = Bytes::from(vec![7; 100_000]);
    let short_response = edge.start_request(short.clone());
    let long_response = core.start_request(long.clone());
    assert!(core.next().await == short && edge.next().await == long);

    for _ in 0..2 {
        nat.wait_for_silence().await;
        let old_socket = nat.change_port().await;
        let _silent = (old_port == OldPort::Silent).then_some(old_socket);

        let (one, other) = if first == Role::Edge { (&mut edge, &mut core) } else { (&mut core, &mut edge) };
        assert_frames_arrive(one, other).await;
        assert_frames_arrive(other, one).await;
        assert_eq!(core.peer.path().address(), nat.outside_address());
    }

    edge.may_respond.send_replace(true);
    core.may_respond.send_replace(true);
    assert!(short_response.await == short && long_response.await == long);
}

#[tokio::test]
async fn connection_survives_if_the_old_port_is_silent_and_the_edge_sends_first() {
    assert_connection_survives(OldPort::Silent, Role::Edge).await;
}

#[tokio::test]
async fn connection_survives_if_the_old_port_is_silent_and_the_core_sends_first() {
    assert_connection_survives(OldPort::Silent, Role::Core).await;
}

#[tokio::test]
async fn connection_survives_if_the_old_port_is_closed_and_the_edge_sends_first() {
    assert_connection_survives(OldPort::Closed, Role::Edge).await;
}

#[tokio::test]
async fn connection_survives_if_the_old_port_is_closed_and_the_core_sends_first() {
    assert_connection_survives(OldPort::Closed, Role::Core).await;
}

#[tokio::test]
async fn relayed_connection_keeps_its_relay_and_learns_the_new_port() {
    let (edge, nat, mut core) = connect_edge().await;
    core.peer.set_path(NetworkPath::relayed(core.peer.node()));

    nat.change_port().await;
    edge.peer.lane(LANE).send("hello".into()).unwrap();

    assert_eq!(core.next().await, "hello");
    assert_eq!(core.peer.direct_path().address(), nat.outside_address());
    assert!(core.peer.path().is_relayed());
}

#[tokio::test]
async fn repeated_or_damaged_datagram_from_another_port_gets_no_traffic() {
    let (edge, nat, mut core) = connect_edge().await;
    let repeated = nat.wait_for_silence().await;
    let mut damaged = repeated.clone();
    *damaged.last_mut().unwrap() ^= 1;

    let other = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    other.set_nonblocking(true).unwrap();
    let received = core.peer.datagrams_received();
    for datagram in [repeated, damaged] {
        other.send_to(&datagram, edge.peer.address()).unwrap();
    }
    until(|| core.peer.datagrams_received() >= received + 2).await;

    assert_frames_arrive(&edge, &mut core).await;
    assert_eq!(other.recv(&mut [0; 1]).unwrap_err().kind(), std::io::ErrorKind::WouldBlock);
}

/// Closes the NAT's port permanently, and waits until the core has ended the connection.
#[cfg(target_os = "linux")]
async fn assert_loss_is_noticed(role: Role, keep_alive_interval: Duration) {
    let (_client, nat, core) = connect(role, keep_alive_interval).await;
    nat.wait_for_silence().await;
    drop(nat);

    let is_lost = || {
        core.peer.ping();
        core.peer.close_reason().is_some()
    };
    until(is_lost).await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn killed_edge_behind_a_nat_is_noticed_before_the_idle_timeout() {
    assert_loss_is_noticed(Role::Edge, Duration::from_millis(750)).await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn killed_core_behind_a_nat_is_noticed_before_its_keep_alive_is_due() {
    assert_loss_is_noticed(Role::Core, Duration::from_secs(150)).await;
}

/// QUIC's probe timeout backs off exponentially, so it alone would send about ten datagrams in this time.
#[tokio::test]
async fn connection_with_a_full_window_is_never_silent_for_long() {
    let (_client, nat, core) = connect(Role::Core, Duration::from_millis(30)).await;
    *lock(&nat.dropped) = Some(0);
    for _ in 0..100 {
        core.peer.lane(LANE).send(Bytes::from(vec![7; 4_000])).unwrap();
    }

    sleep(Duration::from_secs(1)).await;
    *lock(&nat.dropped) = Some(0);
    until(|| *lock(&nat.dropped) >= Some(50)).await;
}
