//! Finds nodes by gossip, using the crate chitchat on one lane of every connection.
//!
//! Gossip finds nodes and their addresses. It doesn't decide which nodes are up: connections do. So it may be slow.
//! Each message lists all members; the more members there are, the fewer messages a node sends, and fewer still while
//! membership is stable. Edges that connect to cores only don't gossip. A node's state is its id, incarnation and
//! address (the chitchat id) plus its name and role, less than 100 bytes.
//!
//! chitchat is pinned to 0.11.2. Later versions keep their message envelope private, so that no other transport can
//! carry it (upstream issue 207).

mod validate;

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use chitchat::transport::{Socket, Transport};
use chitchat::{
    ChitchatConfig, ChitchatHandle, ChitchatId, ChitchatMessage, Deserializable, FailureDetectorConfig, NodeState,
    Serializable,
};
use tiebeam_net::Trust;
use tiebeam_wire::{Incarnation, NodeId, Role};
use tiebeam_world::lock;
use tokio::sync::{Mutex, mpsc};

use self::validate::PeerIncarnation;
use crate::member::Member;
use crate::node::Node;
use crate::seed::lookup;

/// How many messages of all peers may wait for the gossip task. Further messages are dropped; gossip repeats them.
pub(crate) const MESSAGES_MAX: usize = 1024;
/// Received messages with the addresses of their senders.
pub(crate) type Inbox = mpsc::Receiver<(SocketAddr, Bytes)>;

/// How long chitchat remembers a dead incarnation; it gossips it for half of this time. The time is short because each
/// start of a node that crashes repeatedly is a separate entry, and chitchat doesn't check that its digest fits into a
/// datagram.
const DEAD_GRACE: Duration = Duration::from_secs(120);

/// Starts to gossip with all connected nodes.
pub(crate) async fn start(node: &Arc<Node>, inbound: Inbox) -> anyhow::Result<ChitchatHandle> {
    let me = &node.me;
    let interval = node.config.gossip_interval;

    let config = ChitchatConfig {
        chitchat_id: ChitchatId::new(me.node.0.to_string(), me.incarnation.0, me.address),
        cluster_id: node.endpoint.identity().cluster.clone(),
        gossip_interval: interval,
        listen_addr: me.address,
        // All nodes that are dialled are chitchat seeds, so that gossip starts as soon as a connection is up.
        seed_nodes: seeds(node),
        failure_detector_config: FailureDetectorConfig {
            // With its default of 5 s weighted like five samples, chitchat would notice a node that dies early only
            // after 20 s.
            initial_interval: interval * 2,
            dead_node_grace_period: DEAD_GRACE,
            ..FailureDetectorConfig::default()
        },
        marked_for_deletion_grace_period: DEAD_GRACE,
        catchup_callback: None,
        extra_liveness_predicate: None,
    };

    let state = vec![("name".to_owned(), me.name.clone()), ("role".to_owned(), me.role.to_string())];
    let transport = LaneTransport { node: Arc::downgrade(node), inbound: Arc::new(Mutex::new(Some(inbound))) };
    chitchat::spawn_chitchat(config, state, &transport).await
}

fn seeds(node: &Node) -> Vec<String> {
    lookup::addresses(&node.config).map(|(address, _)| address.to_string()).collect()
}

/// Starts to gossip with a newly connected node that chitchat doesn't know, because a DNS name or a file led to it.
pub(crate) fn gossip_with(node: &Node, address: SocketAddr) {
    if lookup::lookups(&node.config).next().is_some()
        && let Some(handle) = lock(&node.chitchat).as_ref()
    {
        // This fails only after chitchat has ended.
        let _ = handle.gossip(address);
    }
}

/// Adds the nodes that gossip finds to the membership view. Runs for ever.
pub(crate) async fn watch(node: Arc<Node>, mut nodes: tokio::sync::watch::Receiver<BTreeMap<ChitchatId, NodeState>>) {
    while nodes.changed().await.is_ok() {
        let members: Vec<Member> =
            nodes.borrow_and_update().iter().filter_map(|(id, state)| member(id, state)).collect();
        for member in members {
            // A handshake proves a node's id, incarnation and address. Gossip doesn't.
            let is_connected = node
                .sessions()
                .get(&member.node)
                .is_some_and(|session| session.peer.incarnation() >= member.incarnation);
            if member.node == node.me.node || is_connected {
                continue;
            }

            let is_new = node.learn(member.clone());
            if is_new {
                tracing::info!(
                    peer = %member.node, incarnation = %member.incarnation, address = %member.address,
                    "node found by gossip"
                );
            }
        }
    }
}

/// Converts a chitchat entry to a member; returns `None` while its state is incomplete.
fn member(id: &ChitchatId, state: &NodeState) -> Option<Member> {
    Some(Member::new(
        node_of(id)?,
        state.get("name")?.to_owned(),
        state.get("role")?.parse().ok()?,
        id.gossip_advertise_addr,
        Incarnation(id.generation_id),
    ))
}

fn node_of(id: &ChitchatId) -> Option<NodeId> {
    id.node_id.parse().ok().map(NodeId)
}

/// Carries chitchat's messages on the lanes of connections.
struct LaneTransport {
    node: Weak<Node>,
    inbound: Arc<Mutex<Option<Inbox>>>,
}

#[async_trait]
impl Transport for LaneTransport {
    async fn open(&self, _listen: SocketAddr) -> anyhow::Result<Box<dyn Socket>> {
        let inbound = self.inbound.lock().await.take();
        let inbound = inbound.ok_or_else(|| anyhow::anyhow!("gossip was opened twice"))?;
        Ok(Box::new(LaneSocket { node: Weak::clone(&self.node), inbound, logged: BTreeSet::new() }))
    }
}

struct LaneSocket {
    node: Weak<Node>,
    inbound: Inbox,
    /// Senders whose invalid messages were logged already.
    logged: BTreeSet<SocketAddr>,
}

#[async_trait]
impl Socket for LaneSocket {
    /// Only queues the message. chitchat awaits this call, so that one slow peer would delay all gossip.
    async fn send(&mut self, to: SocketAddr, message: ChitchatMessage) -> anyhow::Result<()> {
        let node = self.node.upgrade().ok_or_else(|| anyhow::anyhow!("node has stopped"))?;
        if matches!(message, ChitchatMessage::Syn { .. }) && !should_gossip(&node) {
            return Ok(());
        }

        let is_quiet = node.view().is_quiet();
        let sessions = node.sessions();
        let addressed = sessions.values().find(|session| session.peer.address() == to);
        // A response goes to the sender of the message, which has a session. Any other address is an unconnected seed,
        // and a connected core serves as well.
        let session = addressed.or_else(|| {
            let cores = || sessions.values().filter(|session| session.peer.identity().role == Role::Core);
            let index = tiebeam_world::random() % (cores().count() as u64).max(1);
            cores().nth(usize::try_from(index).unwrap_or(0))
        });

        if let Some(session) = session {
            let frame = message.serialize_to_vec();
            // If the connection is lost, gossip continues with other nodes.
            let _ = if is_quiet {
                session.gossip_lane.send_with_next(&frame)
            } else {
                session.gossip_lane.send(frame.into())
            };
        }
        Ok(())
    }

    /// Cancel safe: no state is held between taking a frame and returning it.
    async fn recv(&mut self) -> anyhow::Result<(SocketAddr, ChitchatMessage)> {
        loop {
            let (from, frame) = self.inbound.recv().await.ok_or_else(|| anyhow::anyhow!("node has stopped"))?;
            let node = self.node.upgrade().ok_or_else(|| anyhow::anyhow!("node has stopped"))?;
            let Some(sender) = sender(&node, from) else {
                tracing::debug!(%from, "gossip message dropped: its sender is no longer connected");
                continue;
            };

            match decode_from(&node, sender, &frame) {
                Ok(message) => return Ok((from, message)),
                // Log each sender once, so that it can't fill this node's log.
                Err(error) if self.logged.len() < LOGGED_SENDERS_MAX && self.logged.insert(from) => {
                    tracing::warn!(%from, %error, "gossip message refused");
                }
                Err(error) => tracing::debug!(%from, %error, "gossip message refused"),
            }
        }
    }
}

/// Returns whether this node sends the gossip message that chitchat has scheduled.
fn should_gossip(node: &Node) -> bool {
    let view = node.view();
    tiebeam_world::random().is_multiple_of(rounds_per_message(view.known.len(), view.is_quiet()))
}

/// Returns how many scheduled messages there are for each one that is sent. Up to [`FULL_RATE_MEMBERS_MAX`] members,
/// all are sent; beyond that, so few that a node's traffic stays about constant.
fn rounds_per_message(members: usize, is_quiet: bool) -> u64 {
    let for_size = (members as u64).div_ceil(FULL_RATE_MEMBERS_MAX).max(1);
    if is_quiet { for_size.max(QUIET_ROUNDS) } else { for_size }
}

/// The largest number of members at which every scheduled message is sent.
const FULL_RATE_MEMBERS_MAX: u64 = 16;

/// While membership is stable, one of this many scheduled messages is sent. These messages join two parts of a cluster
/// that never knew each other.
const QUIET_ROUNDS: u64 = 12;

/// How many senders of invalid messages are remembered; more than a cluster has members.
const LOGGED_SENDERS_MAX: usize = 1000;

/// Validates and decodes a message as if it came from a peer, for fuzzing.
#[cfg(feature = "testkit")]
pub(crate) fn decode(frame: &[u8]) {
    let address = SocketAddr::from(([127, 0, 0, 1], 4400));
    let peer = |node| PeerIncarnation { node: NodeId(node), incarnation: Incarnation(1), address };
    if validate::check(frame, peer(2), peer(1), 500).is_ok() {
        let _ = ChitchatMessage::deserialize(&mut &frame[..]);
    }
}

/// Decodes a message, unless it contradicts what the sender's or this node's handshake proved.
fn decode_from(node: &Node, sender: PeerIncarnation, frame: &[u8]) -> anyhow::Result<ChitchatMessage> {
    let me = PeerIncarnation { node: node.me.node, incarnation: node.me.incarnation, address: node.me.address };
    validate::check(frame, sender, me, node.config.members_max)?;
    ChitchatMessage::deserialize(&mut &frame[..])
}

/// Finds the connected node that has this address.
fn sender(node: &Node, from: SocketAddr) -> Option<PeerIncarnation> {
    let sessions = node.sessions();
    // A confined edge may claim any address, and its gossip is dropped.
    let session =
        sessions.values().find(|session| session.peer.address() == from && session.peer.trust() == Trust::Full)?;
    Some(PeerIncarnation { node: session.peer.node(), incarnation: session.peer.incarnation(), address: from })
}

#[cfg(test)]
mod tests {
    use super::rounds_per_message;

    /// At 500 members, full-rate gossip would cause thirty times the traffic of 16 members.
    #[test]
    fn gossip_rate_falls_with_cluster_size_and_with_stable_membership() {
        assert_eq!([0, 1, 16, 17, 500].map(|members| rounds_per_message(members, false)), [1, 1, 1, 2, 32]);
        assert_eq!([0, 16, 500].map(|members| rounds_per_message(members, true)), [12, 12, 32]);
    }
}
