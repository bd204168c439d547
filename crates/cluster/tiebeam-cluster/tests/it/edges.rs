//! Tests edges that connect only to core nodes.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use tiebeam_actor::{Actor, Addr, CallError, Ctx, ExitReason, Info, Pid};
use tiebeam_cluster::groups::Broadcast;
use tiebeam_cluster::names::OnConflict;
use tiebeam_cluster::pubsub::Published;
use tiebeam_cluster::{Config, EdgeTopology, Group, Reach, RequestError, Service};
use tiebeam_wire::{Incarnation, NodeId, Role};

use crate::host::{Host, WAIT, all_joined, config, is_quiet, next, soon};
use crate::recorder::{Record, RecordAndCount, Recorder, Recording, spawn_recorder};

/// Cores and edges that all see each other. Node ids start at 1 for cores; the ids of edges follow.
struct Star {
    cores: Vec<Host>,
    edges: Vec<Host>,
}

async fn star(cores: u64, edges: u64) -> Star {
    let mut star = Star { cores: Vec::new(), edges: Vec::new() };
    for node in 1..=cores {
        star.cores.push(Host::core(node, &star.seeds()).await);
    }
    for node in cores + 1..=cores + edges {
        star.edges.push(Host::start(config(node, Role::Edge, &star.seeds())).await.unwrap());
    }
    let all: Vec<&Host> = star.cores.iter().chain(&star.edges).collect();
    all_joined(&all).await;
    star
}

impl Star {
    fn seeds(&self) -> Vec<SocketAddr> {
        self.cores.iter().map(Host::address).collect()
    }

    /// Waits until the edges are connected only to cores.
    async fn wait_until_edges_connect_to_cores_only(&self) {
        for edge in &self.edges {
            edge.wait_for_connections(self.cores.len()).await;
        }
    }
}

fn reach(host: &Host, node: u64) -> Option<Reach> {
    host.cluster.members().into_iter().find(|member| member.node == NodeId(node)).map(|member| member.reach)
}

fn room(host: &Host) -> Group<Recorder> {
    host.cluster.groups().group("room")
}

async fn join_recorder(host: &Host) -> Recording {
    let (addr, recording) = spawn_recorder(host).await;
    room(host).join(&addr).unwrap();
    recording
}

async fn wait_for_members(host: &Host, members: usize) {
    WAIT.until_true("the members of the group to be seen", || room(host).members().len() == members).await;
}

/// Calls an actor on another node.
async fn call_remote(host: &Host, remote: &Addr<Recorder>, number: u64) -> Result<u64, CallError> {
    let remote = remote.clone();
    host.run(async move { remote.call(RecordAndCount(number)).await }).await
}

/// An edge finds an actor of another edge through a group and calls it, and continues after a core was lost.
#[tokio::test(flavor = "multi_thread")]
async fn edges_find_and_call_each_other_through_cores_and_survive_the_loss_of_one() {
    let mut star = star(3, 2).await;
    star.wait_until_edges_connect_to_cores_only().await;
    let four = &star.edges[0];
    let five = &star.edges[1];
    assert_eq!((reach(four, 5), reach(four, 1)), (Some(Reach::ThroughCores), Some(Reach::Connected)));
    let recording = join_recorder(five).await;
    wait_for_members(four, 1).await;
    four.wait_for_connections(3).await;
    assert_eq!(reach(four, 5), Some(Reach::ThroughCores), "seeing a member needs no connection");
    let remote = room(four).members().remove(0);
    assert_eq!(call_remote(four, &remote, 1).await, Ok(1));
    assert_eq!(reach(four, 5), Some(Reach::Connected));
    let mut events = four.cluster.subscribe();
    let mut others = five.cluster.subscribe();
    for core in [1, 2, 3] {
        assert_eq!(
            (next(&mut events).await, next(&mut others).await),
            (format!("up n{core} i1"), format!("up n{core} i1"))
        );
    }
    assert_eq!((next(&mut events).await, next(&mut others).await), ("up n5 i1".into(), "up n4 i1".into()));
    drop(star.cores.remove(0));
    assert_eq!((next(&mut events).await, next(&mut others).await), ("down n1 i1".into(), "down n1 i1".into()));
    let four = &star.edges[0];
    let five = &star.edges[1];
    assert_eq!(call_remote(four, &remote, 2).await, Ok(2));
    let late = join_recorder(four).await;
    wait_for_members(five, 2).await;
    assert_eq!(room(five).broadcast(Record(3)), Broadcast { here: 1, missed_here: 0, nodes: 1, missed_nodes: 0 });
    recording.wait_for(&["1", "2", "3"].map(String::from)).await;
    late.wait_for(&["3".to_owned()]).await;
    assert!(is_quiet(&mut events) && is_quiet(&mut others), "no edge was lost");
}

/// Messages that are sent while the connection is being established are delivered first, in order and without loss.
#[tokio::test(flavor = "multi_thread")]
async fn messages_sent_while_connecting_arrive_in_order() {
    let star = star(1, 2).await;
    let two = &star.edges[0];
    let three = &star.edges[1];
    let recording = join_recorder(three).await;
    wait_for_members(two, 1).await;
    let remote = room(two).members().remove(0);
    two.run(async move {
        for number in 0..500 {
            remote.cast(Record(number)).await;
        }
    })
    .await;
    recording.wait_for(&(0..500).map(|number: u64| number.to_string()).collect::<Vec<_>>()).await;
    two.wait_for_connections(2).await;
    three.wait_for_connections(2).await;
}

/// Records the exits and monitor notifications that it receives.
struct Watcher(Arc<Mutex<Vec<String>>>);

impl Actor for Watcher {
    type Args = (Pid, Arc<Mutex<Vec<String>>>);

    async fn init((pid, signals): Self::Args, ctx: &mut Ctx<Self>) -> Result<Self, ExitReason> {
        ctx.trap_exit();
        ctx.monitor(pid);
        ctx.link(pid);
        Ok(Self(signals))
    }

    async fn info(&mut self, info: Info, _: &mut Ctx<Self>) {
        let signals = match info {
            Info::Down { reason, .. } => format!("down {reason:?}"),
            Info::Exit { reason, .. } => format!("exit {reason:?}"),
            _ => return,
        };
        self.0.lock().unwrap().push(signals);
    }
}

/// Configures an edge that advertises an address at which nothing listens.
fn undialable_edge(node: u64, seeds: &[SocketAddr], unused_socket: &std::net::UdpSocket) -> Config {
    let mut config = config(node, Role::Edge, seeds);
    config.relay = false;
    config.net.advertise = Some(unused_socket.local_addr().unwrap());
    config
}

/// If dialling fails, a call, a monitor and a link each report it once, and a request fails. When the other edge dials
/// afterwards, the same call succeeds.
#[tokio::test(flavor = "multi_thread")]
async fn failed_dial_to_an_edge_is_reported_once_as_no_connection() {
    let one = Host::core(1, &[]).await;
    // Keep the port bound, so that dialling times out instead of failing at once.
    let unused_socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
    let mut short_timeout = config(2, Role::Edge, &[one.address()]);
    short_timeout.relay = false;
    short_timeout.net.handshake_timeout = Duration::from_millis(400);
    let two = Host::start(short_timeout).await.unwrap();
    let three = Host::start(undialable_edge(3, &[one.address()], &unused_socket)).await.unwrap();
    all_joined(&[&one, &two, &three]).await;
    let recording = join_recorder(&three).await;
    wait_for_members(&two, 1).await;
    let remote = room(&two).members().remove(0);
    let signals = Arc::new(Mutex::new(Vec::new()));
    let args = (remote.pid(), Arc::clone(&signals));
    let system = two.system.clone();
    two.run(async move { system.spawn::<Watcher>(args).await.unwrap() }).await;
    let request = two.cluster.clone();
    let requested = two.run(async move {
        request.request(NodeId(3), Service::APPLICATION, Bytes::new(), Duration::from_secs(20)).await
    });
    let (called, requested) = tokio::join!(call_remote(&two, &remote, 1), requested);
    assert_eq!((called, requested), (Err(CallError::NoConnection), Err(RequestError::Unreachable(NodeId(3)))));
    WAIT.until_true("the link and the monitor to fire", || signals.lock().unwrap().len() == 2).await;
    assert_eq!(reach(&two, 3), Some(Reach::ThroughCores), "the edge is still a member");
    let local = spawn_recorder(&two).await.0.pid();
    let dialling = three.system.addr::<Recorder>(local);
    assert_eq!(call_remote(&three, &dialling, 2).await, Ok(1));
    WAIT.until_true("the two to be connected", || reach(&two, 3) == Some(Reach::Connected)).await;
    assert_eq!(call_remote(&two, &remote, 3).await, Ok(1));
    recording.wait_for(&["3".to_owned()]).await;
    let mut signals = signals.lock().unwrap().clone();
    signals.sort();
    assert_eq!(signals, ["down NoConnection", "exit NoConnection"]);
}

/// A restart is reported as down and up, even if the two edges aren't connected.
#[tokio::test(flavor = "multi_thread")]
async fn restarted_edge_is_down_then_up_for_other_edges() {
    let mut star = star(2, 2).await;
    let recording = join_recorder(&star.edges[1]).await;
    wait_for_members(&star.edges[0], 1).await;
    let mut events = star.edges[0].cluster.subscribe();
    for node in [1, 2, 4] {
        assert_eq!(next(&mut events).await, format!("up n{node} i1"));
    }
    let mut again = config(4, Role::Edge, &star.seeds());
    again.net.incarnation = Incarnation(2);
    let four = star.edges.remove(1).restart(again).await;
    assert_eq!((next(&mut events).await, next(&mut events).await), ("down n4 i1".into(), "up n4 i2".into()));
    assert_eq!(room(&star.edges[0]).members().len(), 0, "a new incarnation begins without members");
    all_joined(&[&star.cores[0], &star.cores[1], &star.edges[0], &four]).await;
    star.wait_until_edges_connect_to_cores_only().await;
    assert_eq!(reach(&star.edges[0], 4), Some(Reach::ThroughCores));
    let leaving = four.cluster.clone();
    four.run(async move { leaving.shutdown().await }).await;
    assert_eq!(next(&mut events).await, "down n4 i2");
    assert!(is_quiet(&mut events) && recording.all().is_empty());
}

/// Names, presence and topics work between edges that aren't connected, and don't connect them.
#[tokio::test(flavor = "multi_thread")]
async fn edges_replicate_and_publish_through_cores_without_connecting() {
    let star = star(2, 3).await;
    let three = &star.edges[0];
    let four = &star.edges[1];
    let five = &star.edges[2];
    let (actor, _) = spawn_recorder(three).await;
    three.cluster.names().register("clerk", &actor, OnConflict::Exit).unwrap();
    three.cluster.presence().topic("lobby").track("ann", &actor, &"here").unwrap();
    WAIT.until_true("the name and the presence to be seen", || {
        let lobby = five.cluster.presence().topic("lobby").list();
        five.cluster.names().whereis("clerk") == Some(actor.pid()) && lobby.len() == 1
    })
    .await;
    let topic = four.cluster.pubsub().topic::<u64>("prices");
    let published = 50;
    let mut readers = [topic.stream(100).unwrap(), five.cluster.pubsub().topic::<u64>("prices").stream(100).unwrap()];
    let prices = three.cluster.pubsub().topic::<u64>("prices");
    let all = Published { here: 0, missed_here: 0, nodes: 2, missed_nodes: 0 };
    WAIT.until_true("both to be known as subscribers", || prices.publish(&0) == all).await;
    (1..=published).for_each(|price| assert_eq!(prices.publish(&price), all));
    for reader in &mut readers {
        let mut last = 0;
        while last < published {
            let price = soon("a price", reader.next()).await.unwrap();
            assert!(price == 0 && last == 0 || price == last + 1, "{price} after {last}");
            last = price;
        }
    }
    star.wait_until_edges_connect_to_cores_only().await;
}

/// With `EdgeTopology::FullMesh`, edges connect to each other.
#[tokio::test(flavor = "multi_thread")]
async fn edges_of_a_full_mesh_connect_eagerly() {
    let one = Host::core(1, &[]).await;
    let mesh = |node| Config { edges: EdgeTopology::FullMesh, ..config(node, Role::Edge, &[one.address()]) };
    let two = Host::start(mesh(2)).await.unwrap();
    let three = Host::start(mesh(3)).await.unwrap();
    WAIT.until_true("the edges to be connected", || {
        reach(&two, 3) == Some(Reach::Connected) && reach(&three, 2) == Some(Reach::Connected)
    })
    .await;
}

/// Requests wait for the connection that they initiate.
#[tokio::test(flavor = "multi_thread")]
async fn request_to_another_edge_makes_a_connection() {
    let star = star(1, 2).await;
    let two = &star.edges[0];
    let three = &star.edges[1];
    let echo = |caller: tiebeam_cluster::PeerIdentity, body: Bytes| async move {
        Ok(Bytes::from(format!("{} says {}", caller.node, String::from_utf8_lossy(&body))))
    };
    three.cluster.serve(Service::APPLICATION, Arc::new(move |caller, body| echo(caller, body).boxed()));
    let cluster = two.cluster.clone();
    let answers = two.run(async move {
        let call_remote = || cluster.request(NodeId(3), Service::APPLICATION, "hello".into(), Duration::from_secs(20));
        tokio::join!(call_remote(), call_remote())
    });
    let answer = Ok(Bytes::from("n2 says hello"));
    assert_eq!(answers.await, (answer.clone(), answer));
    two.wait_for_connections(2).await;
}

/// If edges can't connect directly, a core relays their datagrams, including large messages and links.
#[tokio::test(flavor = "multi_thread")]
async fn edges_without_a_direct_route_are_relayed_by_a_core() {
    let cores = star(2, 0).await;
    let unused_socket = [(); 2].map(|()| std::net::UdpSocket::bind("127.0.0.1:0").unwrap());
    let mut edges = Vec::new();
    for (node, unused_socket) in (3..).zip(&unused_socket) {
        let config = Config { relay: true, ..undialable_edge(node, &cores.seeds(), unused_socket) };
        edges.push(Host::start(config).await.unwrap());
    }
    let three = &edges[0];
    let four = &edges[1];
    let all: Vec<&Host> = cores.cores.iter().chain(&edges).collect();
    all_joined(&all).await;
    let recording = join_recorder(four).await;
    wait_for_members(three, 1).await;
    let remote = room(three).members().remove(0);
    assert_eq!(call_remote(three, &remote, 1).await, Ok(1));
    assert_eq!((reach(three, 4), reach(four, 3)), (Some(Reach::Connected), Some(Reach::Connected)));
    let echo = |_: tiebeam_cluster::PeerIdentity, body: Bytes| async move { Ok(body) }.boxed();
    four.cluster.serve(Service::APPLICATION, Arc::new(echo));
    let cluster = three.cluster.clone();
    let body = Bytes::from(vec![7; 300_000]);
    let sent = body.clone();
    let answer =
        three.run(async move { cluster.request(NodeId(4), Service::APPLICATION, sent, Duration::from_secs(20)).await });
    assert_eq!(answer.await, Ok(body));
    let signals = Arc::new(Mutex::new(Vec::new()));
    let args = (remote.pid(), Arc::clone(&signals));
    let system = three.system.clone();
    three.run(async move { system.spawn::<Watcher>(args).await.unwrap() }).await;
    assert_eq!(call_remote(three, &remote, 2).await, Ok(2));
    recording.wait_for(&["1", "2"].map(String::from)).await;
    drop(edges.remove(1));
    WAIT.until_true("the link and the monitor to fire", || signals.lock().unwrap().len() == 2).await;
}
