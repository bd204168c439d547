//! Broken links and clones, on a network in memory and in paused time.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use tiebeam_actor::System;
use tiebeam_cluster::{Cluster, Config, Link, LinkState, MemberEvents, PeerIdentity, Readiness, Service};
use tiebeam_net::Datagrams;
use tiebeam_wire::{Incarnation, NodeId, Role};
use tiebeam_world::{lock, sleep};
use tokio::sync::mpsc;

use crate::host::{WAIT, is_quiet, net, next};

/// Longer than any timeout of a connection.
pub(crate) const SETTLE: Duration = Duration::from_secs(6);
const ETHERNET_BYTES: usize = 1452;
/// With a round trip of nanoseconds, QUIC's pacer asks for a delay of zero, and paused time never moves on.
const LATENCY: Duration = Duration::from_millis(1);

type Datagram = (SocketAddr, Vec<u8>);

/// Machines are numbered, and run the node with their number unless a test says otherwise.
#[derive(Debug, Default)]
pub(crate) struct Network {
    inboxes: Mutex<BTreeMap<u16, mpsc::UnboundedSender<Datagram>>>,
    /// The largest datagram that passes from one machine to another.
    limits: Mutex<BTreeMap<(u16, u16), usize>>,
    /// The directions that lose a fifth of their datagrams, each with the state of its own random numbers.
    lossy: Mutex<BTreeMap<(u16, u16), u64>>,
    /// The bytes that were sent to each machine, lost ones included.
    bytes_to: Mutex<BTreeMap<u16, usize>>,
    /// The ports that a NAT has given to machines.
    nat_ports: Mutex<BTreeMap<u16, u16>>,
    /// How much longer than [`LATENCY`] all datagrams take.
    extra_latency: Mutex<Duration>,
}

#[derive(Debug)]
struct Socket {
    network: Arc<Network>,
    machine: u16,
    inbox: Mutex<mpsc::UnboundedReceiver<Datagram>>,
}

impl Datagrams for Socket {
    fn local_addr(&self) -> SocketAddr {
        address(self.machine)
    }

    fn send(&self, to: SocketAddr, datagram: &[u8]) {
        *lock(&self.network.bytes_to).entry(to.port()).or_default() += datagram.len();
        if let Some(random) = lock(&self.network.lossy).get_mut(&(self.machine, to.port())) {
            *random = *random * 48_271 % 0x7fff_ffff;
            if random.is_multiple_of(5) {
                return;
            }
        }
        let limit = lock(&self.network.limits).get(&(self.machine, to.port())).copied().unwrap_or(ETHERNET_BYTES);
        if let Some(inbox) = lock(&self.network.inboxes).get(&to.port()).filter(|_| datagram.len() <= limit) {
            let port = lock(&self.network.nat_ports).get(&self.machine).copied().unwrap_or(self.machine);
            let _ = inbox.send((address(port), datagram.to_vec()));
        }
    }

    fn poll_receive(&self, cx: &mut Context<'_>, buffer: &mut [u8]) -> Poll<(SocketAddr, usize)> {
        let Poll::Ready(Some((from, datagram))) = lock(&self.inbox).poll_recv(cx) else { return Poll::Pending };
        buffer[..datagram.len()].copy_from_slice(&datagram);
        Poll::Ready((from, datagram.len()))
    }
}

impl Network {
    pub(crate) fn limit(&self, one: u16, other: u16, bytes: usize) {
        lock(&self.limits).extend([((one, other), bytes), ((other, one), bytes)]);
    }

    pub(crate) fn isolate(&self, machine: u16) {
        (1..10).for_each(|other| self.limit(machine, other, 0));
    }

    pub(crate) fn heal(&self) {
        lock(&self.limits).clear();
        lock(&self.lossy).clear();
    }

    pub(crate) fn make_lossy(&self, one: u16, other: u16) {
        lock(&self.lossy).extend([((one, other), 1), ((other, one), 7)]);
    }

    /// Lets a machine send and receive at `port` only.
    fn change_port(&self, machine: u16, port: u16) {
        let old = lock(&self.nat_ports).insert(machine, port).unwrap_or(machine);
        let mut inboxes = lock(&self.inboxes);
        let inbox = inboxes.remove(&old).unwrap();
        inboxes.insert(port, inbox);
    }

    /// Lets `time` pass, and returns how many bytes were sent to `machine` meanwhile.
    pub(crate) async fn bytes_to(&self, machine: u16, time: Duration) -> usize {
        lock(&self.bytes_to).clear();
        sleep(time).await;
        lock(&self.bytes_to).get(&machine).copied().unwrap_or(0)
    }

    /// Returns the default configuration of a node that knows cores 1 to 3.
    pub(crate) fn config(self: &Arc<Self>, machine: u16, node: u64, role: Role) -> Config {
        let (sender, in_transit) = mpsc::unbounded_channel();
        let (arrived, inbox) = mpsc::unbounded_channel();
        drop(tiebeam_world::spawn("test.network", delay(Arc::clone(self), in_transit, arrived)));
        lock(&self.inboxes).insert(machine, sender);
        let mut config = Config::new(net(node, 1, role));
        config.net.listen = address(machine);
        config.net.datagrams = Some(Arc::new(Socket { network: Arc::clone(self), machine, inbox: Mutex::new(inbox) }));
        config.peers = (1..=3_u16).map(|core| (NodeId(core.into()), address(core).into())).collect();
        config
    }

    /// Starts cores 1 to 3 and edge 4.
    pub(crate) async fn start(self: &Arc<Self>, change: fn(&mut Config)) -> [Cluster; 4] {
        let mut nodes = Vec::new();
        for (machine, role) in (1_u16..).zip([Role::Core, Role::Core, Role::Core, Role::Edge]) {
            let mut config = self.config(machine, machine.into(), role);
            change(&mut config);
            nodes.push(start(config).await);
        }
        sleep(SETTLE).await;
        nodes.try_into().unwrap()
    }

    /// Starts a later incarnation of core 2 on machine 9.
    async fn start_core_2_elsewhere(self: &Arc<Self>) -> Cluster {
        self.start_clone(2, Role::Core).await
    }

    /// Starts a later incarnation of a node on machine 9.
    async fn start_clone(self: &Arc<Self>, node: u64, role: Role) -> Cluster {
        let mut config = self.config(9, node, role);
        config.net.incarnation = Incarnation(2);
        start(config).await
    }
}

/// Passes datagrams on in order, each after at least [`LATENCY`].
async fn delay(
    network: Arc<Network>,
    mut in_transit: mpsc::UnboundedReceiver<Datagram>,
    arrived: mpsc::UnboundedSender<Datagram>,
) {
    let mut batch = Vec::new();
    while in_transit.recv_many(&mut batch, 1024).await > 0 {
        let latency = LATENCY + *lock(&network.extra_latency);
        sleep(latency).await;
        for datagram in batch.drain(..) {
            let _ = arrived.send(datagram);
        }
    }
}

fn address(machine: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], machine))
}

pub(crate) async fn start(config: Config) -> Cluster {
    let system = System::new(config.net.credentials.identity().node, config.net.incarnation);
    let cluster = Cluster::start(config, system).await.unwrap();
    let echo = |_: PeerIdentity, body: Bytes| async move { Ok(body) }.boxed();
    cluster.serve(Service::APPLICATION, Arc::new(echo));
    cluster
}

/// Sends more than a congestion window in both directions at once.
async fn exchange(one: &Cluster, other: &Cluster) {
    let body = Bytes::from(vec![7; 200_000]);
    let there = one.request(other.node(), Service::APPLICATION, body.clone(), Duration::from_secs(5));
    let back = other.request(one.node(), Service::APPLICATION, body.clone(), Duration::from_secs(5));
    let (there, back) = tokio::join!(there, back);
    assert!(there.unwrap() == body && back.unwrap() == body);
}

/// Subscribes to the changes of members from now on.
fn changes(node: &Cluster) -> MemberEvents {
    let mut events = node.subscribe();
    while !is_quiet(&mut events) {}
    events
}

/// Describes the links that aren't direct.
fn faults(node: &Cluster) -> Vec<String> {
    let describe = |link: Link| {
        let mtu = if link.is_mtu_too_small { ", mtu" } else { "" };
        match link.state {
            LinkState::Direct => None,
            LinkState::Relayed { via } => Some(format!("{}>{} via {}{mtu}", link.from.0, link.to.0, via.0)),
            _ => Some(format!("{}>{} broken{mtu}", link.from.0, link.to.0)),
        }
    };
    node.links().into_iter().filter_map(describe).collect()
}

async fn assert_all_report(nodes: &[Cluster], expected: &[&str]) {
    sleep(SETTLE).await;
    for node in nodes {
        assert_eq!(faults(node), expected, "as {} reports", node.node());
    }
}

#[tokio::test(start_paused = true)]
async fn connection_survives_a_cut_in_any_direction_and_its_repair() {
    let network = Arc::new(Network::default());
    let nodes = network.start(|_| {}).await;
    let mut events = nodes.each_ref().map(changes);
    for directions in [vec![(1, 2), (2, 1)], vec![(1, 2)], vec![(2, 1)]] {
        lock(&network.limits).extend(directions.into_iter().map(|direction| (direction, 0)));
        exchange(&nodes[0], &nodes[1]).await;
        assert_all_report(&nodes, &["1>2 via 3", "2>1 via 3"]).await;
        network.heal();
        assert_all_report(&nodes, &[]).await;
    }
    assert_eq!(nodes[3].links().len(), 12);
    assert!(events.iter_mut().all(is_quiet));
}

/// In the second half, the link that began relayed carries the datagrams of its former relay.
#[tokio::test(start_paused = true)]
async fn link_that_is_broken_from_the_start_is_relayed_and_becomes_direct() {
    let network = Arc::new(Network::default());
    network.limit(1, 2, 0);
    let nodes = network.start(|_| {}).await;
    let mut events = nodes.each_ref().map(changes);
    exchange(&nodes[0], &nodes[1]).await;
    network.heal();
    network.limit(1, 3, 0);
    exchange(&nodes[0], &nodes[2]).await;
    assert_all_report(&nodes, &["1>3 via 2", "3>1 via 2"]).await;
    assert!(events.iter_mut().all(is_quiet));
}

#[tokio::test(start_paused = true)]
async fn edge_keeps_its_direct_links_when_a_nat_changes_its_port() {
    let network = Arc::new(Network::default());
    let nodes = network.start(|_| {}).await;
    let mut events = nodes.each_ref().map(changes);

    network.change_port(4, 104);
    exchange(&nodes[0], &nodes[3]).await;
    assert_all_report(&nodes, &[]).await;

    network.change_port(4, 204);
    assert_all_report(&nodes, &[]).await;
    assert!(events.iter_mut().all(is_quiet));
}

#[tokio::test(start_paused = true)]
async fn relayed_edge_returns_to_the_direct_path_at_its_new_port() {
    let network = Arc::new(Network::default());
    let nodes = network.start(|_| {}).await;
    let mut events = nodes.each_ref().map(changes);
    network.limit(1, 4, 0);
    sleep(SETTLE).await;

    network.change_port(4, 104);
    exchange(&nodes[0], &nodes[3]).await;
    network.heal();

    sleep(SETTLE).await;
    assert_all_report(&nodes, &[]).await;
    assert!(events.iter_mut().all(is_quiet));
}

#[tokio::test(start_paused = true)]
async fn another_core_takes_over_from_a_dead_relay() {
    let network = Arc::new(Network::default());
    let [core, _, _, edge] = network.start(|_| {}).await;
    let mut events = changes(&edge);
    network.limit(1, 4, 0);
    sleep(SETTLE).await;
    let (dead, other) = if faults(&edge)[0] == "1>4 via 2" { (2, 3) } else { (3, 2) };
    network.isolate(dead);
    exchange(&core, &edge).await;
    assert_all_report(&[core, edge], &[&format!("1>4 via {other}"), &format!("4>1 via {other}")]).await;
    assert_eq!(next(&mut events).await, format!("down n{dead} i1"));
    assert!(is_quiet(&mut events));
}

/// The slow second makes QUIC's probe timeout long. If each round of the exchange waits for one, it takes about 4 s.
#[tokio::test(start_paused = true)]
async fn two_full_windows_do_not_wait_for_each_other() {
    let network = Arc::new(Network::default());
    let nodes = network.start(|_| {}).await;
    *lock(&network.extra_latency) = Duration::from_millis(200);
    sleep(Duration::from_secs(1)).await;
    *lock(&network.extra_latency) = Duration::ZERO;
    sleep(Duration::from_millis(400)).await;

    let exchanged = tiebeam_world::timeout(Duration::from_millis(2500), exchange(&nodes[0], &nodes[1])).await;
    assert!(exchanged.is_ok(), "the exchange has stalled");
}

#[tokio::test(start_paused = true)]
async fn datagrams_pass_only_one_relay() {
    let network = Arc::new(Network::default());
    let nodes = network.start(|_| {}).await;
    for (one, other) in [(1, 3), (1, 4), (2, 4)] {
        network.limit(one, other, 0);
    }
    assert_all_report(&nodes, &["1>3 via 2", "1>4 broken", "2>4 via 3", "3>1 via 2", "4>1 broken", "4>2 via 3"]).await;
}

#[tokio::test(start_paused = true)]
async fn core_with_the_relay_off_neither_is_one_nor_uses_one() {
    let network = Arc::new(Network::default());
    let nodes = network.start(|config| config.relay = config.net.listen != address(3)).await;
    assert_eq!([1, 2, 3, 4].map(|core| nodes[0].can_relay(NodeId(core))), [true, true, false, false]);
    network.limit(1, 2, 0);
    network.limit(3, 4, 0);
    assert_all_report(&nodes, &["1>2 broken", "2>1 broken", "3>4 broken", "4>3 broken"]).await;
}

#[tokio::test(start_paused = true)]
async fn path_whose_mtu_shrinks_is_relayed_and_reported() {
    let network = Arc::new(Network::default());
    let nodes = network.start(|_| {}).await;
    network.limit(1, 2, 1199);
    exchange(&nodes[0], &nodes[1]).await;
    assert_all_report(&nodes, &["1>2 via 3, mtu", "2>1 via 3, mtu"]).await;
}

#[tokio::test(start_paused = true)]
async fn node_that_cannot_join_reports_the_small_mtu() {
    let network = Arc::new(Network::default());
    (1..=3).for_each(|core| network.limit(core, 4, 1199));
    let [.., edge] = network.start(|_| {}).await;
    assert_eq!(faults(&edge), ["4>1 broken, mtu", "4>2 broken, mtu", "4>3 broken, mtu"]);
    network.heal();
    WAIT.until_true("the faults to end", || faults(&edge).is_empty()).await;
}

/// Waits until the links from `node` that it calls lossy are in these states.
async fn until_lossy(node: &Cluster, expected: &[LinkState]) {
    for _ in 0..600 {
        let lossy = node.links().into_iter().filter(|link| link.from == node.node() && link.is_lossy);
        if lossy.map(|link| link.state).eq(expected.iter().copied()) {
            return;
        }
        sleep(Duration::from_secs(1)).await;
    }
    panic!("{:?}", node.links());
}

#[tokio::test(start_paused = true)]
async fn lossy_link_is_reported_and_relayed_while_the_detour_is_better() {
    let network = Arc::new(Network::default());
    let nodes = network.start(|config| config.net.idle_timeout = Duration::from_secs(600)).await;
    network.make_lossy(1, 2);
    for end in &nodes[..2] {
        until_lossy(end, &[LinkState::Relayed { via: NodeId(3) }]).await;
    }
    sleep(SETTLE).await;
    for _ in 0..10 {
        exchange(&nodes[0], &nodes[1]).await;
        assert!(!nodes[0].links().iter().any(|link| link.is_lossy && link.state == LinkState::Direct));
        sleep(Duration::from_secs(1)).await;
    }
    network.make_lossy(1, 3);
    until_lossy(&nodes[0], &[LinkState::Direct; 2]).await;
    network.heal();
    sleep(SETTLE * 4).await;
    assert_all_report(&nodes, &[]).await;
    assert!(nodes[3].links().iter().all(|link| !link.is_lossy));
}

/// An overloaded core loses datagrams of all its peers. Their probes must not keep it overloaded.
#[tokio::test(start_paused = true)]
async fn measuring_many_lossy_paths_takes_little_traffic() {
    let network = Arc::new(Network::default());
    let mut nodes = Vec::new();
    for machine in [1].into_iter().chain(10..26_u16) {
        let mut config = network.config(machine, machine.into(), if machine == 1 { Role::Core } else { Role::Edge });
        config.peers.truncate(1);
        config.net.idle_timeout = Duration::from_secs(600);
        nodes.push(start(config).await);
    }
    sleep(SETTLE).await;

    (10..26).for_each(|edge| network.make_lossy(1, edge));
    sleep(Duration::from_secs(40)).await;
    let bytes = network.bytes_to(1, Duration::from_secs(5)).await;
    assert!(nodes[0].links().iter().any(|link| link.is_lossy));
    // With 1,200 bytes in each round, the probes of the edges alone would be 300 kB/s.
    assert!(bytes < 5 * 200_000, "{bytes} bytes in 5 s");
}

#[tokio::test(start_paused = true)]
async fn shutdown_is_announced_through_the_relay() {
    let network = Arc::new(Network::default());
    network.limit(1, 4, 0);
    let [core, _, _, edge] = network.start(|_| {}).await;
    edge.shutdown().await;
    WAIT.until_true("the edge to have left", || core.has_left(NodeId(4), Incarnation(1))).await;
}

#[tokio::test(start_paused = true)]
async fn clone_of_a_core_is_refused_until_the_original_is_gone() {
    let network = Arc::new(Network::default());
    let nodes = network.start(|_| {}).await;
    let mut events = nodes.each_ref().map(changes);
    let clone = network.start_core_2_elsewhere().await;
    sleep(SETTLE).await;
    assert!(events.iter_mut().all(is_quiet));
    let refused: Vec<_> = nodes[0].clones().iter().map(|clone| (clone.node, clone.address)).collect();
    assert_eq!(refused, [(NodeId(2), address(9))]);
    network.isolate(2);
    WAIT.until_true("the clone to be admitted", || clone.is_up(NodeId(1))).await;
    assert!(nodes[0].clones().is_empty());
}

#[tokio::test(start_paused = true)]
async fn clone_that_has_started_in_the_same_second_is_refused_and_reported() {
    let network = Arc::new(Network::default());
    let nodes = network.start(|_| {}).await;
    let mut events = nodes.each_ref().map(changes);

    let _clone = start(network.config(9, 2, Role::Core)).await;
    sleep(SETTLE).await;

    assert!(events.iter_mut().all(is_quiet));
    for core in [&nodes[0], &nodes[2]] {
        let refused: Vec<_> = core.clones().iter().map(|clone| (clone.node, clone.address)).collect();
        assert_eq!(refused, [(NodeId(2), address(9))]);
    }
}

/// The cores admit it, but its registries have stopped, so that it would run without being of use.
#[tokio::test(start_paused = true)]
async fn process_that_follows_another_with_the_same_incarnation_asks_for_a_restart() {
    let network = Arc::new(Network::default());
    let [_first, _second, _third, original] = network.start(|_| {}).await;
    for readiness in [Readiness::Ready, Readiness::NotReady("busy".to_owned()), Readiness::Ready] {
        original.set_ready(readiness);
        sleep(SETTLE).await;
    }
    network.isolate(4);
    sleep(SETTLE).await;

    let clone = start(network.config(9, 4, Role::Edge)).await;
    WAIT.until_true("the clone to notice", || clone.is_displaced()).await;
}

#[tokio::test(start_paused = true)]
async fn core_that_restarts_elsewhere_does_not_wait_for_the_idle_timeout() {
    let network = Arc::new(Network::default());
    let nodes = network.start(|config| config.net.idle_timeout = Duration::from_secs(600)).await;
    let mut events = changes(&nodes[0]);
    network.isolate(2);
    network.start_core_2_elsewhere().await;
    assert_eq!(next(&mut events).await, "down n2 i1");
    assert_eq!(next(&mut events).await, "up n2 i2");
}

fn live_incarnation(node: &Cluster, of: u64) -> Option<u64> {
    let member = node.members().into_iter().find(|member| member.live && member.node == NodeId(of))?;
    Some(member.incarnation.0)
}

/// The name of core 2 leads to the clone by now, and only gossip tells the restarted core of the original.
#[tokio::test(start_paused = true)]
async fn refused_clone_stays_away_from_a_core_that_restarts() {
    let network = Arc::new(Network::default());
    let [first, _, third, _] = network.start(|_| {}).await;
    let clone = network.start_core_2_elsewhere().await;
    sleep(SETTLE).await;
    let mut seen_by_clone = clone.subscribe();
    first.shutdown().await;
    let mut config = network.config(1, 1, Role::Core);
    config.net.incarnation = Incarnation(2);
    config.peers[1].1 = address(9).into();
    network.limit(1, 2, 0);
    let restarted = start(config).await;
    sleep(SETTLE * 4).await;
    assert_eq!([live_incarnation(&restarted, 2), live_incarnation(&third, 2)], [Some(1); 2]);
    assert!(is_quiet(&mut seen_by_clone));
}

/// No core has refused the clone yet, and it is faster than the original.
#[tokio::test(start_paused = true)]
async fn starting_core_prefers_the_process_at_the_known_address() {
    let network = Arc::new(Network::default());
    let first = start(network.config(1, 1, Role::Core)).await;
    network.start_core_2_elsewhere().await;
    sleep(Duration::from_millis(100)).await;
    start(network.config(2, 2, Role::Core)).await;
    sleep(SETTLE).await;
    assert_eq!(live_incarnation(&first, 2), Some(1));
    assert_eq!(first.clones().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn newcomer_displaces_no_running_node_whatever_their_roles() {
    for (id, role) in [(4, Role::Edge), (4, Role::Core), (2, Role::Edge)] {
        let network = Arc::new(Network::default());
        let nodes = network.start(|_| {}).await;
        let mut events = nodes.each_ref().map(changes);

        network.start_clone(id, role).await;
        sleep(SETTLE).await;

        assert!(events.iter_mut().all(is_quiet), "{role} with id {id}");
        let refused: Vec<_> = nodes[0].clones().iter().map(|clone| (clone.node, clone.address)).collect();
        assert_eq!(refused, [(NodeId(id), address(9))]);
    }
}

#[tokio::test(start_paused = true)]
async fn edge_that_restarts_elsewhere_does_not_wait_for_the_idle_timeout() {
    let network = Arc::new(Network::default());
    let nodes = network.start(|config| config.net.idle_timeout = Duration::from_secs(600)).await;
    let mut events = changes(&nodes[0]);

    network.isolate(4);
    network.start_clone(4, Role::Edge).await;

    assert_eq!(next(&mut events).await, "down n4 i1");
    assert_eq!(next(&mut events).await, "up n4 i2");
}

#[tokio::test(start_paused = true)]
async fn edge_that_was_displaced_during_a_split_asks_for_a_restart_once_its_clone_is_gone() {
    let network = Arc::new(Network::default());
    let [core, _, _, original] = network.start(|_| {}).await;
    network.isolate(4);
    let clone = network.start_clone(4, Role::Edge).await;
    sleep(SETTLE).await;

    network.heal();
    sleep(SETTLE * 3).await;
    assert_eq!(live_incarnation(&core, 4), Some(2));
    assert_eq!(core.clones().len(), 1);
    assert!(!original.is_displaced());

    clone.shutdown().await;
    sleep(SETTLE * 2).await;
    assert!(original.is_displaced());
}

/// Core 3 has let the clone in, and tells core 1 of its incarnation when the split ends.
#[tokio::test(start_paused = true)]
async fn core_keeps_the_original_although_the_other_side_of_a_split_has_its_clone() {
    let network = Arc::new(Network::default());
    let [first, original, third, _] = network.start(|_| {}).await;
    for here in [1, 2, 4] {
        network.limit(here, 3, 0);
        network.limit(here, 9, 0);
    }
    network.start_core_2_elsewhere().await;
    sleep(SETTLE).await;
    assert_eq!(live_incarnation(&third, 2), Some(2));

    network.limit(1, 3, ETHERNET_BYTES);
    sleep(SETTLE * 2).await;
    network.heal();
    sleep(SETTLE * 3).await;

    assert_eq!(live_incarnation(&first, 2), Some(1));
    assert!(!original.is_displaced());
}

#[tokio::test(start_paused = true)]
async fn original_of_an_admitted_copy_is_refused_by_a_core_that_has_not_met_the_copy() {
    let network = Arc::new(Network::default());
    let [first, original, ..] = network.start(|_| {}).await;

    first.refuse_incarnations_before(NodeId(2), Incarnation(2));
    sleep(SETTLE * 2).await;

    assert_eq!(live_incarnation(&first, 2), None);
    assert!(original.is_displaced());
}
