//! Chooses the host of a job by its distance from this node, because each call waits for a round trip to it.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use tiebeam_cluster::Cluster;
use tiebeam_net::hosted::host_of;
use tiebeam_wire::checksum::crc32c;
use tiebeam_wire::{Instant, NodeId, Role};
use tiebeam_world::lock;

/// How long the distances are used before the members are read again, which takes too long for each job.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// How far a node is from this one. The nearest comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Distance {
    ThisNode,
    CoreInZone,
    EdgeInZone,
    Core,
    /// Its link may be far slower than those between cores.
    Edge,
}

/// The distances of the cluster's members, with the time at which they were read.
#[derive(Default)]
pub(crate) struct Distances(Mutex<Option<(Instant, BTreeMap<NodeId, Distance>)>>);

/// A host that may get a job.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Candidate {
    pub(crate) distance: Distance,
    /// Whether a job would have to wait for the end of another request.
    pub(crate) is_full: bool,
}

impl Distance {
    /// Returns the distance of another node. Two nodes without a zone may be anywhere.
    fn of_peer(role: Role, zone: &str, own_zone: &str) -> Self {
        let is_in_zone = !zone.is_empty() && zone == own_zone;
        match role {
            Role::Core if is_in_zone => Self::CoreInZone,
            Role::Core => Self::Core,
            _ if is_in_zone => Self::EdgeInZone,
            _ => Self::Edge,
        }
    }
}

impl Distances {
    /// Returns the distance of `node`. A node that has just joined counts as far.
    pub(crate) fn of(&self, cluster: &Cluster, node: NodeId) -> Distance {
        let now = tiebeam_world::now();
        let mut cached = lock(&self.0);
        cached.take_if(|(read_at, _)| now.since(*read_at) >= REFRESH_INTERVAL);

        let (_, distances) = cached.get_or_insert_with(|| (now, read_distances(cluster)));
        distances.get(&node).copied().unwrap_or(Distance::Edge)
    }
}

/// Returns the index of the host for the actor `key`: the nearest one that isn't full, or else the nearest one. Actors
/// are spread over equal hosts.
pub(crate) fn choose(hosts: &[Candidate], key: &str) -> Option<usize> {
    // A near host that is full soon has room again, so a job waits for it rather than cross a slow link.
    let rank = |host: &Candidate| (host.distance == Distance::Edge, host.is_full, host.distance);
    let best = hosts.iter().map(rank).min()?;
    let mut equal = (0..hosts.len()).filter(|index| rank(&hosts[*index]) == best);

    // The low bits are alike within a partition.
    let hash = (crc32c(key.as_bytes()) >> 16) as usize;
    let count = equal.clone().count();
    equal.nth(hash % count)
}

fn read_distances(cluster: &Cluster) -> BTreeMap<NodeId, Distance> {
    let members = cluster.members();
    let own = members.iter().find(|member| member.node == cluster.node());
    let own_zone = own.map_or("", |member| member.info.zone.as_str());

    let mut distances = BTreeMap::new();
    for member in &members {
        distances.insert(member.node, Distance::of_peer(member.role, &member.info.zone, own_zone));
    }
    distances.insert(cluster.node(), Distance::ThisNode);

    // A program that a node runs for a deployment joins as an edge, but is on the machine of that node.
    for member in &members {
        if let Some(distance) = host_of(member.node, &member.name).and_then(|host| distances.get(&host).copied()) {
            distances.insert(member.node, distance);
        }
    }
    distances
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::Distance::{Core, CoreInZone, Edge, EdgeInZone, ThisNode};
    use super::*;

    const fn free(distance: Distance) -> Candidate {
        Candidate { distance, is_full: false }
    }

    const fn full(distance: Distance) -> Candidate {
        Candidate { distance, is_full: true }
    }

    /// Returns the indexes of the hosts that get any of 100 actors.
    fn chosen(hosts: &[Candidate]) -> Vec<usize> {
        let indexes: BTreeSet<usize> = (0..100).filter_map(|key| choose(hosts, &key.to_string())).collect();
        indexes.into_iter().collect()
    }

    #[test]
    fn nearest_host_gets_all_actors() {
        let hosts = [Edge, Core, EdgeInZone, CoreInZone, ThisNode].map(free);
        for nearest in 0..hosts.len() {
            assert_eq!(chosen(&hosts[..=nearest]), [nearest]);
        }
        assert_eq!(choose(&[], "ada"), None);
    }

    #[test]
    fn actors_are_spread_over_equal_hosts() {
        assert_eq!(chosen(&[free(Core), free(Edge), free(Core)]), [0, 2]);
        assert_eq!(chosen(&[free(Edge), free(Edge), free(Edge)]), [0, 1, 2]);
    }

    #[test]
    fn full_host_passes_its_actors_to_the_next_but_not_to_a_far_edge() {
        assert_eq!(chosen(&[full(ThisNode), free(Core), free(Edge)]), [1]);
        assert_eq!(chosen(&[full(ThisNode), full(Core), free(Edge)]), [0]);
        assert_eq!(chosen(&[full(Edge), free(Edge)]), [1]);
    }

    #[test]
    fn nodes_without_a_zone_do_not_share_one() {
        assert_eq!(Distance::of_peer(Role::Edge, "", ""), Edge);
        assert_eq!(Distance::of_peer(Role::Edge, "a", "a"), EdgeInZone);
        assert_eq!(Distance::of_peer(Role::Core, "a", "a"), CoreInZone);
        assert_eq!(Distance::of_peer(Role::Core, "b", "a"), Core);
    }
}
