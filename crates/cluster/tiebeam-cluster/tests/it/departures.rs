//! Edges that leave the members, on a network in memory and in paused time.

use std::sync::Arc;
use std::time::Duration;

use tiebeam_cluster::{Cluster, Readiness};
use tiebeam_wire::{Incarnation, NodeId, Role};
use tiebeam_world::sleep;

use crate::links::{Network, SETTLE, start};

const EDGE: NodeId = NodeId(5);

/// Longer than a departure takes.
const AWAY: Duration = Duration::from_secs(50);

/// Starts three cores and edge 4, and then edge 5. Returns the four that stay, and that edge.
async fn start_with_edge(network: &Arc<Network>, change: fn(&mut tiebeam_net::Config)) -> ([Cluster; 4], Cluster) {
    let others = network.start(|_| {}).await;
    let mut config = network.config(5, 5, Role::Edge);
    change(&mut config.net);
    let edge = start(config).await;
    sleep(SETTLE).await;
    (others, edge)
}

/// Returns how many of `nodes` have the edge as a member.
fn listed_by(nodes: &[Cluster]) -> usize {
    nodes.iter().filter(|node| node.members().iter().any(|member| member.node == EDGE)).count()
}

fn is_ready_for(node: &Cluster) -> bool {
    node.members().iter().any(|member| member.node == EDGE && member.live && member.info.readiness == Readiness::Ready)
}

#[tokio::test(start_paused = true)]
async fn edge_that_stops_in_order_leaves_all_nodes_is_no_longer_dialled_and_can_return() {
    let network = Arc::new(Network::default());
    let (others, edge) = start_with_edge(&network, |_| {}).await;

    // Core 3 misses the shutdown, and edge 4 has no connection to see it.
    network.isolate(3);
    sleep(SETTLE).await;
    edge.shutdown().await;
    sleep(SETTLE * 3).await;
    assert_eq!(listed_by(&others), 4, "a restart doesn't end the membership");

    network.heal();
    sleep(AWAY).await;
    assert_eq!(listed_by(&others), 0);
    assert!(others.iter().all(|node| node.has_departed(EDGE)));
    assert_eq!(network.bytes_to(5, SETTLE * 2).await, 0);

    let mut config = network.config(5, 5, Role::Edge);
    config.net.incarnation = Incarnation(2);
    let _restarted = start(config).await;
    sleep(SETTLE).await;
    assert!(others.iter().all(|node| is_ready_for(node) && !node.has_departed(EDGE)));
}

#[tokio::test(start_paused = true)]
async fn temporary_edge_that_is_cut_off_leaves_and_returns_with_its_entries() {
    let network = Arc::new(Network::default());
    let (others, _edge) = start_with_edge(&network, |net| net.is_temporary = true).await;

    for _ in 0..2 {
        network.isolate(5);
        sleep(AWAY).await;
        assert_eq!(listed_by(&others), 0);

        network.heal();
        sleep(SETTLE * 3).await;
        assert!(others.iter().all(is_ready_for));
    }
}

#[tokio::test(start_paused = true)]
async fn temporary_edge_stays_while_any_core_reaches_it() {
    let network = Arc::new(Network::default());
    let others = network.start(|config| config.relay = false).await;
    let mut config = network.config(5, 5, Role::Edge);
    config.net.is_temporary = true;
    let _edge = start(config).await;
    sleep(SETTLE).await;

    network.limit(1, 5, 0);
    sleep(AWAY).await;
    assert!(!others[0].is_up(EDGE));
    assert_eq!(listed_by(&others), 4);
}

/// The registries have forgotten the original, so it would run without its groups, names and services.
#[tokio::test(start_paused = true)]
async fn edge_whose_copy_has_departed_learns_that_it_must_restart() {
    let network = Arc::new(Network::default());
    let (others, original) = start_with_edge(&network, |_| {}).await;
    network.isolate(5);
    sleep(SETTLE).await;

    let mut config = network.config(6, 5, Role::Edge);
    config.net.incarnation = Incarnation(2);
    let copy = start(config).await;
    sleep(SETTLE).await;
    copy.shutdown().await;
    sleep(AWAY).await;

    network.heal();
    sleep(SETTLE * 2).await;
    assert!(original.is_displaced());
    assert_eq!(listed_by(&others), 0);
}

#[tokio::test(start_paused = true)]
async fn permanent_edge_that_is_lost_stays_a_member() {
    let network = Arc::new(Network::default());
    let (others, _edge) = start_with_edge(&network, |_| {}).await;

    network.isolate(5);
    sleep(AWAY * 2).await;
    assert_eq!(listed_by(&others), 4);
    assert!(!others.iter().any(|node| node.is_up(EDGE) || node.has_departed(EDGE)));
}

/// Fails if each edge leaves a mark in each shard of the registries, which all later edges must copy.
#[tokio::test(start_paused = true)]
async fn new_edge_copies_little_about_those_that_have_departed() {
    let network = Arc::new(Network::default());
    let _others = network.start(|_| {}).await;
    let visit = async |machine: u16| {
        let mut config = network.config(machine, machine.into(), Role::Edge);
        // The first incarnation of a real node is the time of its start.
        config.net.incarnation = Incarnation(1_800_000_000);
        let edge = start(config).await;
        let bytes = network.bytes_to(machine, Duration::from_secs(2)).await;
        edge.shutdown().await;
        bytes
    };

    let first = visit(10).await;
    for machine in 11..30 {
        visit(machine).await;
    }
    sleep(AWAY).await;
    let last = visit(30).await;
    assert!(last < first + 15_000, "{first} bytes at first, {last} at last");
}
