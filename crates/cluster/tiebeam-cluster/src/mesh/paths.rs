//! Chooses the path to each peer: the direct one if it works, otherwise a core that relays (ADR 0053).
//!
//! Probes decide, and only a suspect path is probed. A relay is chosen when the peer has answered through it, so a dead
//! peer is never relayed, and its connection ends as early as without relays.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use futures::FutureExt as _;
use tiebeam_net::{NetworkPath, PathProbe, Peer, Reason};
use tiebeam_wire::{NodeId, Role};
use tiebeam_world::lock;

use super::loss::LossMeter;
use super::relay;
use crate::links::reports::PathFault;
use crate::node::Node;
use crate::registries::forwarding::pair_hash;

/// After how many rounds without an answer a search ends, 1 s by default.
const ROUNDS_MAX: u32 = 16;
/// How many more rounds the direct path gets after a relay has answered: the peer may just have ended a pause.
const GRACE_ROUNDS: u32 = 3;
/// Relays are probed in one of this many rounds: their lanes lose nothing, but their connections change.
const ROUNDS_PER_RELAY_PROBE: u32 = 4;
/// How many small probes must all return to blame the MTU, and not random loss.
const SMALL_PROBES: usize = 4;
/// How many searches in a row must find the direct path before it replaces a relay, so that a lossy one doesn't flap.
const SUCCESSES_MIN: u32 = 4;
/// For each this many members, one round passes between two measurements of the loss on an edge's path.
const MEMBERS_PER_IDLE_ROUND: u32 = 8;
/// The most rounds between them, so that a lossy path that breaks is still relayed before its idle timeout.
const IDLE_ROUNDS_MAX: u32 = 8;

/// Keeps a connection on a path that works. Runs for ever.
pub(super) async fn maintain(node: &Node, peer: &Peer) {
    let to = peer.node();
    // How many searches in a row have found the direct path of a relayed connection working.
    let mut successes = 0;
    let mut loss = LossMeter::default();
    let mut has_answered = true;

    loop {
        let probe = if has_answered && !loss.is_good() {
            next_loss_probe(node, peer).await
        } else {
            if !peer.path().is_relayed() && node.links.fault(to).is_none() && loss.is_good() {
                peer.path_suspected().await;
                tracing::debug!(
                    peer = %to,
                    "probing the direct path: it loses packets or is silent, or the peer seeks a relay"
                );
            }
            node.endpoint.probes().full(to)
        };

        let direct = peer.direct_path();
        let sample = node.endpoint.probes().small(to);
        node.endpoint.send_probe(&sample, direct);
        let fault = find_fault(node, to, direct, &probe).await;
        has_answered = fault.is_none();
        if has_answered {
            loss.add(sample);
        }

        match fault {
            None if loss.is_lossy() => avoid_loss(node, peer, &loss).await,
            None if peer.path().is_relayed() && successes + 1 < SUCCESSES_MIN => {
                successes += 1;
                tracing::debug!(
                    peer = %to,
                    successes,
                    needed = SUCCESSES_MIN,
                    "direct path answers, keeping the relay for now"
                );
            }
            None => use_direct(node, peer, direct),
            Some(fault) => {
                successes = 0;
                avoid_fault(node, peer, PathFault { is_lossy: loss.is_lossy(), ..fault }).await;
            }
        }
    }
}

/// Waits until the loss of a path that works is measured again, and returns the probe for that search.
///
/// An overloaded node drops datagrams of all its peers. If they all then probed it at the full rate and size, that
/// load would keep the losses going. So the rate falls with the size of the cluster, except between cores.
async fn next_loss_probe(node: &Node, peer: &Peer) -> PathProbe {
    let is_between_cores = node.me.role == Role::Core && peer.identity().role == Role::Core;
    let members = u32::try_from(node.view().live.len()).unwrap_or(u32::MAX);
    let idle_rounds = if is_between_cores { 0 } else { members / MEMBERS_PER_IDLE_ROUND };
    tiebeam_world::sleep(node.config.probe_interval() * idle_rounds.min(IDLE_ROUNDS_MAX)).await;

    // QUIC notices a shrunken MTU by its own losses, but only on the path that it uses.
    let is_suspected = peer.path_suspected().now_or_never().is_some();
    if is_suspected || peer.path().is_relayed() {
        node.endpoint.probes().full(peer.node())
    } else {
        node.endpoint.probes().small(peer.node())
    }
}

/// Moves a connection back from its relay, if it has one, and clears the fault of its path.
fn use_direct(node: &Node, peer: &Peer, direct: NetworkPath) {
    if peer.path().is_relayed() {
        peer.set_path(direct);
        peer.ping();
        tracing::info!(peer = %peer.identity(), "direct path works again");
    }
    node.links.set_fault(peer.node(), None);
}

/// Moves a connection to the relay that was found, if any. Returns when the next search is due.
async fn avoid_fault(node: &Node, peer: &Peer, fault: PathFault) {
    let PathFault { relay, is_mtu_too_small, .. } = fault;
    if relay.is_none() && !is_mtu_too_small {
        // The peer is probably dead, which is for the idle timeout to decide.
        tracing::debug!(peer = %peer.node(), "peer answers on no path, so the idle timeout decides");

        return;
    }

    let is_new = node.links.set_fault(peer.node(), Some(fault));
    if relay.is_some() {
        peer.set_path(NetworkPath::relayed(peer.node()));
        // Each search repeats the ping, because acknowledgements are lost until the peer has changed its path too.
        peer.ping();
    }

    if is_new {
        let relay = relay.map(tracing::field::display);
        tracing::warn!(peer = %peer.identity(), relay, is_mtu_too_small, "direct path doesn't work");
    } else {
        tiebeam_world::sleep(node.config.net.keep_alive_interval).await;
    }
}

/// Reports a lossy path, and moves its connection to a relay that is better, or back if there is none.
async fn avoid_loss(node: &Node, peer: &Peer, loss: &LossMeter) {
    let to = peer.node();
    let may_relay = node.config.relay && (loss.should_be_avoided() || peer.path().is_relayed());
    let relay = if may_relay { find_sound_relay(node, to).await } else { None };

    let is_new = node.links.set_fault(to, Some(PathFault { relay, is_mtu_too_small: false, is_lossy: true }));
    if relay.is_some() != peer.path().is_relayed() {
        tracing::debug!(peer = %to, ?relay, "changing the path: the direct one is lossy");

        peer.set_path(if relay.is_some() { NetworkPath::relayed(to) } else { peer.direct_path() });
        peer.ping();
    }

    if is_new {
        let relay = relay.map(tracing::field::display);
        tracing::warn!(peer = %peer.identity(), relay, "direct path loses many datagrams");
    }
}

/// Returns a core through which `to` answers, and whose paths to both ends have no fault. Probes can't tell the latter,
/// since the lanes of a relay repeat what is lost.
async fn find_sound_relay(node: &Node, to: NodeId) -> Option<NodeId> {
    let mut cores = connected_cores(node, to);
    cores.retain(|core| node.links.fault(*core).is_none() && lock(&node.links.reports).can_relay_to(*core, to));
    let core = choose_relay(node, to, cores)?;

    let probe = node.endpoint.probes().small(to);
    relay::send(node, core, to, probe.datagram());

    for _ in 0..ROUNDS_MAX / 2 {
        tiebeam_world::sleep(node.config.probe_interval()).await;
        if probe.is_answered() {
            return Some(core);
        }
    }
    None
}

/// Tests the paths to a node that is being dialled at `address`. Returns whether to dial it through a relay.
pub(super) async fn needs_relay(node: &Node, to: NodeId, address: SocketAddr) -> bool {
    let fault = find_fault(node, to, NetworkPath::direct(address), &node.endpoint.probes().full(to)).await;
    // Nothing would clear the fault of an edge that is never dialled again.
    let is_redialled = node.incarnation_through_cores(to).is_none();

    // Hold the lock on the sessions: from the start of a session, `maintain` owns the fault.
    let sessions = node.sessions();
    if sessions.contains_key(&to) {
        return false;
    }

    let small_mtu = fault.filter(|fault| is_redialled && fault.is_mtu_too_small && fault.relay.is_none());
    if node.links.set_fault(to, small_mtu) && small_mtu.is_some() {
        tracing::warn!(peer = %to, %address, "path drops datagrams of 1,200 bytes; hint: raise its MTU to 1,280");
    }

    let Some(via) = fault.and_then(|fault| fault.relay) else { return false };
    tracing::debug!(peer = %to, %address, relay = %via, "dialling through a relay: only there the node answers probes");
    relay::remember(node, to, via);
    true
}

/// Closes the relayed connections of a node that shuts down, while their relays still carry the news.
pub(crate) async fn close_relayed(node: &Node) {
    let mut peers: Vec<Peer> = node.sessions().values().map(|session| session.peer.clone()).collect();
    peers.retain(|peer| peer.path().is_relayed());

    for peer in &peers {
        peer.close(Reason::Shutdown, "");
    }
    if !peers.is_empty() {
        tiebeam_world::sleep(node.config.probe_interval()).await;
    }
}

/// Searches for a path to a node. Returns `None` as soon as `probe` has returned on the direct one.
async fn find_fault(node: &Node, to: NodeId, direct: NetworkPath, probe: &PathProbe) -> Option<PathFault> {
    let small: [PathProbe; SMALL_PROBES] = std::array::from_fn(|_| node.endpoint.probes().small(to));
    let mut relayed = BTreeMap::new();
    let mut first_relayed_answer: Option<u32> = None;

    for round in 1.. {
        node.endpoint.send_probe(probe, direct);
        // Most suspicions end in the first round, without the cost of these.
        if round == 2 {
            for small_probe in &small {
                node.endpoint.send_probe(small_probe, direct);
            }
        }
        if round % ROUNDS_PER_RELAY_PROBE == 2 {
            probe_relays(node, to, &mut relayed);
        }

        tiebeam_world::sleep(node.config.probe_interval()).await;
        if probe.is_answered() {
            return None;
        }
        if relayed.values().any(PathProbe::is_answered) {
            first_relayed_answer.get_or_insert(round);
        }
        let last_round = first_relayed_answer.map_or(ROUNDS_MAX, |first| first + GRACE_ROUNDS);
        if round >= last_round {
            break;
        }
    }

    let answered = relayed.iter().filter(|(_, probe)| probe.is_answered()).map(|(core, _)| *core);
    let relay = choose_relay(node, to, answered);
    let is_mtu_too_small = small.iter().all(PathProbe::is_answered);
    tracing::debug!(
        peer = %to,
        address = %direct.address(),
        is_mtu_too_small,
        relays_probed = relayed.len(),
        ?relay,
        "probe of the direct path got no answer"
    );
    Some(PathFault { relay, is_mtu_too_small, is_lossy: false })
}

/// Selects one of `cores`, preferring the relay in use.
fn choose_relay(node: &Node, to: NodeId, cores: impl IntoIterator<Item = NodeId>) -> Option<NodeId> {
    let current = node.links.fault(to).and_then(|fault| fault.relay);
    // Both ends rank the cores alike, and different pairs rank them differently.
    let pair = NodeId(node.me.node.0 ^ to.0);
    cores.into_iter().max_by_key(|core| (Some(*core) == current, pair_hash(pair, *core)))
}

fn connected_cores(node: &Node, except: NodeId) -> Vec<NodeId> {
    let sessions = node.sessions();
    let cores = sessions.iter().filter(|(id, session)| **id != except && session.peer.identity().role == Role::Core);
    cores.map(|(id, _)| *id).collect()
}

/// Sends a probe through each connected core.
fn probe_relays(node: &Node, to: NodeId, probes: &mut BTreeMap<NodeId, PathProbe>) {
    if !node.config.relay {
        return;
    }

    for core in connected_cores(node, to) {
        probes.entry(core).or_insert_with(|| node.endpoint.probes().small(to));
    }
    for (&core, probe) in probes.iter() {
        relay::send(node, core, to, probe.datagram());
    }
}
