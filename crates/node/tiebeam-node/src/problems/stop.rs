//! Decides whether a node can stop, by its replicas, the links between the other nodes, and all that it hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{BoxFuture, join_all, join3};
use tiebeam_admin::Source as _;
use tiebeam_api::StopCheck;
use tiebeam_api::problems::ClusterProblem;
use tiebeam_cluster::{Cluster, Link, LinkState, QuorumStatus};
use tiebeam_subsystem::Context;
use tiebeam_wire::{NodeId, Role};

use super::findings::within;
use crate::admin_backend::AdminBackend;
use crate::subsystems::name_of;

/// How long a subsystem may take to name its obstacles.
const OBSTACLES_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn check(backend: &AdminBackend, node: NodeId) -> BoxFuture<'_, StopCheck> {
    Box::pin(async move {
        let subsystems = backend.subsystems().iter();
        let asked: Vec<_> =
            subsystems.map(|subsystem| within(OBSTACLES_TIMEOUT, subsystem.stop_obstacles(node))).collect();
        let (health, list, answers) = join3(backend.cluster_health(), backend.problems(), join_all(asked)).await;

        let Context { cluster, name, .. } = backend.context();
        let mut obstacles = link_obstacles(cluster, node);
        obstacles.extend(list.problems.iter().filter_map(clone_obstacle));
        if node != cluster.node() && cluster.quorum_status() != QuorumStatus::Majority {
            obstacles.push(format!("{name} reaches no majority, so it doesn't know what the other nodes do"));
        }

        for answer in answers {
            match answer {
                Ok(named) => obstacles.extend(named),
                Err(error) => obstacles.push(format!("it is unknown what else depends on it: {error}")),
            }
        }

        obstacles.dedup();
        health.can_stop(node.0).with_obstacles(obstacles)
    })
}

/// A clone replaces its original when that stops, and any node that restarts may take it for the original. Only some
/// nodes see it, so the list decides.
fn clone_obstacle(problem: &ClusterProblem) -> Option<String> {
    (problem.kind == "node_cloned").then(|| format!("{}; stop that clone first", problem.what))
}

fn link_obstacles(cluster: &Cluster, node: NodeId) -> Vec<String> {
    let members = cluster.members();
    let cores: BTreeSet<_> = members.iter().filter(|member| member.role == Role::Core).map(|core| core.node).collect();
    let relays = cores.iter().copied().filter(|core| cluster.can_relay(*core)).collect();
    let describe = |pair: [NodeId; 2]| {
        let [a, b] = pair.map(|end| name_of(&members, end));
        format!("{a} and {b} can't reach each other without it, so fix their link first")
    };
    Network::new(&cluster.links(), cores, relays).separated_without(node).into_iter().map(describe).collect()
}

/// The nodes that are up, and their links.
struct Network {
    links: BTreeMap<(NodeId, NodeId), LinkState>,
    cores: BTreeSet<NodeId>,
    /// The cores that can relay.
    relays: BTreeSet<NodeId>,
}

impl Network {
    fn new(links: &[Link], cores: BTreeSet<NodeId>, relays: BTreeSet<NodeId>) -> Self {
        Self { links: links.iter().map(|link| ((link.from, link.to), link.state)).collect(), cores, relays }
    }

    /// Returns the pairs of other nodes that would need each other and have no path, if `node` stopped.
    ///
    /// Each broken link to a core counts, even if a connected majority remains: a leadership of `node` may move to that
    /// core, and the other end then fails its requests.
    fn separated_without(&self, node: NodeId) -> BTreeSet<[NodeId; 2]> {
        let is_up = self.links.keys().any(|(from, to)| *from == node || *to == node);
        if !is_up || !self.cores.contains(&node) {
            return BTreeSet::new();
        }
        let mut pairs = BTreeSet::new();
        for (&(from, to), state) in &self.links {
            let ends = [from.min(to), from.max(to)];
            let is_separated = match state {
                LinkState::Direct => false,
                LinkState::Relayed { via } => *via == node && !self.has_other_relay(ends, node),
                _ => ends.iter().any(|end| self.cores.contains(end)),
            };
            if is_separated && !ends.contains(&node) {
                pairs.insert(ends);
            }
        }
        pairs
    }

    fn has_other_relay(&self, ends: [NodeId; 2], except: NodeId) -> bool {
        let is_direct = |from, to| self.links.get(&(from, to)) == Some(&LinkState::Direct);
        let mut others = self.relays.iter().filter(|relay| **relay != except);
        others.any(|&relay| ends.into_iter().all(|end| is_direct(relay, end) && is_direct(end, relay)))
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_api::problems::{Area, ProblemType};

    use super::*;

    const VIA_3: LinkState = LinkState::Relayed { via: NodeId(3) };

    /// Returns the cores 1 to 3 and the edge 4, whose links are direct except for `faults`.
    fn network(faults: &[(u64, u64, LinkState)]) -> Network {
        let pairs = (1..=4).flat_map(|from| (1..=4).map(move |to| (from, to, LinkState::Direct)));
        let all = pairs.filter(|(from, to, _)| from != to).chain(faults.iter().copied());
        let links: Vec<_> = all.map(|(from, to, state)| Link::new(NodeId(from), NodeId(to), state)).collect();
        let cores = BTreeSet::from([1, 2, 3].map(NodeId));
        Network::new(&links, cores.clone(), cores)
    }

    fn needed(network: &Network) -> Vec<u64> {
        (1..=4).filter(|node| !network.separated_without(NodeId(*node)).is_empty()).collect()
    }

    #[test]
    fn clone_forbids_each_stop() {
        let of = |kind: &'static str| {
            clone_obstacle(&ProblemType::critical(kind, "node", Area::Nodes).of("a", "a runs twice", ""))
        };
        assert_eq!(of("node_cloned").as_deref(), Some("a runs twice; stop that clone first"));
        assert_eq!(of("node_down"), None);
    }

    #[test]
    fn core_between_two_separated_cores_is_needed() {
        assert!(needed(&network(&[])).is_empty());
        assert_eq!(needed(&network(&[(1, 2, LinkState::Broken)])), [3]);
        assert_eq!(needed(&network(&[(2, 1, VIA_3)])), [3]);
    }

    #[test]
    fn relay_of_an_edge_is_needed_only_if_no_other_core_can_replace_it() {
        assert_eq!(needed(&network(&[(4, 1, VIA_3), (4, 2, VIA_3)])), [3]);
        let mut replaceable = network(&[(4, 1, VIA_3)]);
        assert!(needed(&replaceable).is_empty());
        replaceable.relays.remove(&NodeId(2));
        assert_eq!(needed(&replaceable), [3]);
    }

    #[test]
    fn leadership_must_not_move_to_a_core_that_an_edge_misses() {
        assert_eq!(needed(&network(&[(4, 1, LinkState::Broken)])), [2, 3]);
    }
}
