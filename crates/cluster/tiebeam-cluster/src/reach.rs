//! Replicates which core is connected to which node, so that edges learn of each other without a connection.
//!
//! Each core registers the nodes to which it is connected. Its entries are visible while the core is reachable, so
//! that an edge counts as reachable while any reachable core is connected to it.

pub(crate) mod schema;

use std::collections::BTreeMap;
use std::sync::Arc;

use tiebeam_crdt::ReplicaId;
use tiebeam_net::Reason;
use tiebeam_registry::replicated::{ClusterRegistryError, RegistrySchema as _};
use tiebeam_registry::visible_entries::TopicFilter;
use tiebeam_registry::watch::{ChangeOf, RegistryWatch};
use tiebeam_wire::{Incarnation, NodeId, Role};

use self::schema::{NodeProfile, ReachKey, ReachSchema};
use crate::Member;
use crate::mesh::on_demand;
use crate::node::Node;

/// Counts the cores that reach each incarnation of a node.
#[derive(Debug, Default)]
pub(crate) struct ReachedNodes {
    by_replica: BTreeMap<ReplicaId, (usize, NodeProfile)>,
}

impl ReachedNodes {
    /// Applies a change of one core's entry about an incarnation.
    pub(crate) fn update(&mut self, member: ReplicaId, before: bool, after: Option<NodeProfile>) {
        let (former, known) = self.by_replica.remove(&member).map_or((0, None), |(count, known)| (count, Some(known)));
        let count = (former + usize::from(after.is_some())).saturating_sub(usize::from(before));
        if let Some(profile) = after.or(known).filter(|_| count > 0) {
            self.by_replica.insert(member, (count, profile));
        }
    }

    /// Returns the latest incarnation of a node that any core reaches.
    pub(crate) fn latest(&self, node: NodeId) -> Option<(Incarnation, &NodeProfile)> {
        let first = ReplicaId::new(node, Incarnation(0));
        let last = ReplicaId::new(node, Incarnation(u64::MAX));
        let (replica, (_, profile)) = self.by_replica.range(first..=last).next_back()?;
        Some((replica.incarnation, profile))
    }
}

/// Registers the connection to a member if this node is a core.
pub(crate) fn announce_connected(node: &Arc<Node>, member: &Member) {
    let Some(key) = reach_key(node, ReplicaId::new(member.node, member.incarnation)) else { return };
    let profile = NodeProfile { name: member.name.clone(), role: member.role, address: member.address };
    let holder = ReachSchema::owner(&key, &profile);
    let announced = node.registries.reach.change(node, holder, &key, |_| Ok::<_, ClusterRegistryError>(Some(profile)));
    if let Err(error) = announced {
        tracing::warn!(peer = %member.node, %error, "connection to a node can't be announced to other nodes");
    }
}

/// Removes that registration.
pub(crate) fn withdraw_connected(node: &Node, member: ReplicaId) {
    if let Some(key) = reach_key(node, member) {
        node.registries.reach.withdraw(node, &key);
    }
}

fn reach_key(node: &Node, member: ReplicaId) -> Option<ReachKey> {
    let core = ReplicaId::new(node.me.node, node.me.incarnation);
    (node.me.role == Role::Core).then_some(ReachKey { member, core })
}

/// Applies the entries of all cores to the membership view. Runs for ever.
pub(crate) async fn watch(node: Arc<Node>) {
    let mut watch = RegistryWatch::<ReachSchema>::new(&node, TopicFilter::Matching(Box::new(|_| true)))
        .expect("this is the only watcher of the reach registry");
    let mut reached = ReachedNodes::default();
    while let Some(ChangeOf::<ReachSchema> { topic: replica, before, after, .. }) = watch.next().await {
        reached.update(replica, before.is_some(), after);
        if replica.node != node.me.node {
            update_member(&node, replica.node, reached.latest(replica.node));
        }
    }
}

/// Updates the member that cores reach, or removes it if no core does.
fn update_member(node: &Arc<Node>, id: NodeId, latest: Option<(Incarnation, &NodeProfile)>) {
    let member = latest.map(|(incarnation, profile)| {
        Member::new(id, profile.name.clone(), profile.role, profile.address, incarnation)
    });

    let connected = node.sessions().get(&id).map(|session| session.peer.clone());
    if let Some(member) = &member
        && connected.as_ref().is_none_or(|peer| peer.incarnation() < member.incarnation)
    {
        node.learn(member.clone());
    }

    // Ignore an incarnation that this node knows to be outdated, or that exceeds the member limit.
    let known = node.latest_incarnation(id);
    let member = member.filter(|member| node.connects_on_demand(member.role) && known == Some(member.incarnation));
    if let (Some(member), Some(peer)) = (&member, connected)
        && peer.incarnation() < member.incarnation
    {
        tracing::debug!(
            peer = %id,
            later = %member.incarnation,
            "closing the connection: cores reach a later incarnation"
        );
        peer.close(Reason::Replaced, "a later incarnation of the node is running");
    }

    let is_gone = member.is_none();
    let before = {
        let mut view = node.view();
        match member {
            Some(member) => view.through_cores.insert(id, member),
            None => view.through_cores.remove(&id),
        }
    };
    if is_gone && before.is_none() {
        return;
    }

    tracing::debug!(peer = %id, is_reached = !is_gone, "cores' reports about an edge have changed");
    node.publish_reachability(id);
    if is_gone {
        on_demand::abandon(node, id);
    }
}

/// Removes all members that are reachable only through cores, because this node leaves.
pub(crate) fn clear(node: &Node) {
    let through_cores = std::mem::take(&mut node.view().through_cores);
    through_cores.into_keys().for_each(|peer| node.publish_reachability(peer));
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use tiebeam_wire::codec;

    use super::*;

    fn replica(node: u64, incarnation: u64) -> ReplicaId {
        ReplicaId::new(NodeId(node), Incarnation(incarnation))
    }

    fn profile(name: &str) -> NodeProfile {
        NodeProfile { name: name.to_owned(), role: Role::Edge, address: SocketAddr::from(([127, 0, 0, 1], 4400)) }
    }

    /// These bytes are the wire format: a change breaks communication between nodes of different versions.
    #[test]
    fn reach_entries_are_golden() {
        assert_eq!(codec::encode(1, &ReachKey { member: replica(7, 2), core: replica(1, 3) }), [1, 7, 2, 1, 3]);
        assert_eq!(codec::encode(1, &profile("e")), [1, 1, b'e', 1, 0, 127, 0, 0, 1, 251, 48, 17]);
    }

    /// When two cores lose a node one after the other, the node is lost only with the second.
    #[test]
    fn incarnation_is_reachable_while_any_core_reports_it() {
        let mut reached = ReachedNodes::default();
        let latest =
            |reached: &ReachedNodes| reached.latest(NodeId(7)).map(|(replica, of)| (replica.0, of.name.clone()));
        reached.update(replica(7, 2), false, Some(profile("a")));
        reached.update(replica(7, 2), false, Some(profile("b")));
        reached.update(replica(7, 2), true, Some(profile("c")));
        reached.update(replica(7, 2), true, None);
        assert_eq!(latest(&reached), Some((2, "c".to_owned())));
        reached.update(replica(7, 3), false, Some(profile("later")));
        assert_eq!(latest(&reached), Some((3, "later".to_owned())));
        reached.update(replica(7, 2), true, None);
        reached.update(replica(7, 3), true, None);
        assert_eq!((latest(&reached), reached.by_replica.len()), (None, 0));
    }
}
