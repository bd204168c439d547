//! Tells topics which replicas of their partitions are in sync.

use std::collections::BTreeMap;
use std::sync::Weak;

use futures::future::BoxFuture;
use tiebeam_api::{ClusterHealth, ClusterView, ExpectedGroup, GroupHealth, ReplicaState};
use tiebeam_topics::{HealthSource, ReplicaSet, ReplicaSets};
use tiebeam_wire::{GroupId, NodeId};

/// Returns the replicas of each group. A group without a leader keeps its term from `before`.
pub(crate) fn from_health(
    health: &ClusterHealth,
    view: &ClusterView,
    expected: &[ExpectedGroup],
    before: Option<&BTreeMap<GroupId, ReplicaSet>>,
) -> BTreeMap<GroupId, ReplicaSet> {
    let mut sets: BTreeMap<_, _> =
        health.groups.iter().map(|group| (GroupId(group.group), replica_set(group))).collect();
    for ExpectedGroup { group, replicas, .. } in expected {
        let rank = |node: &NodeId| replicas.iter().position(|id| *id == node.0).unwrap_or(usize::MAX);
        sets.entry(GroupId(*group)).and_modify(|set| set.replicas.sort_by_key(rank));
    }
    for status in view.members.iter().filter_map(|member| member.status.as_ref()) {
        for replica in &status.groups {
            let Some(set) = sets.get_mut(&GroupId(replica.group)) else { continue };
            set.applied.push((NodeId(status.id), replica.applied));
            // The term of a candidate could be lost with it, and Kafka's clients ignore a leader with a lower one.
            set.term = set.term.max(replica.leader.map(|_| replica.term));
        }
    }
    for (group, set) in sets.iter_mut().filter(|(_, set)| set.term.is_none()) {
        set.term = before.and_then(|before| before.get(group)?.term);
    }
    sets
}

fn replica_set(group: &GroupHealth) -> ReplicaSet {
    // A slow answer is no evidence that a voter is behind.
    let in_sync = group
        .replicas
        .iter()
        .filter(|replica| replica.votes && matches!(replica.state, ReplicaState::InSync | ReplicaState::Unknown));
    ReplicaSet {
        is_offline: group.has_lost_majority(),
        leader: group.leader.map(NodeId),
        replicas: group.replicas.iter().map(|replica| NodeId(replica.node)).collect(),
        in_sync: in_sync.map(|replica| NodeId(replica.node)).collect(),
        ..ReplicaSet::default()
    }
}

/// Passes a node's health to its topics. The node owns those, so they must not keep it alive.
pub(crate) struct WeakHealthSource<T>(pub(crate) Weak<T>);

impl<T: HealthSource> HealthSource for WeakHealthSource<T> {
    fn is_up(&self, node: NodeId) -> bool {
        self.0.upgrade().is_none_or(|source| source.is_up(node))
    }

    fn replica_sets(&self) -> BoxFuture<'_, ReplicaSets> {
        Box::pin(async move {
            match self.0.upgrade() {
                Some(source) => source.replica_sets().await,
                None => ReplicaSets::default(),
            }
        })
    }
}
