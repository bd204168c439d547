//! Assigns shards to nodes by a consistent hash ring, which is the same on all nodes that see the same hosts.

use std::collections::BTreeMap;

use tiebeam_actor::Pid;
use tiebeam_wire::NodeId;

/// The number of shards of a kind. All nodes must use the same number, so it never changes.
pub const SHARDS: u16 = 256;
/// The number of points of each node on the ring: enough that no host of ten has twice its share.
const POINTS_PER_HOST: u64 = 128;

/// The hosts of a kind, each at many points of the ring.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct HashRing {
    hosts: BTreeMap<NodeId, Pid>,
    points: BTreeMap<u64, NodeId>,
}

impl HashRing {
    /// Creates the ring from the gateways of all hosts.
    pub(crate) fn new(hosts: BTreeMap<NodeId, Pid>) -> Self {
        let of_host = |node: NodeId| (0..POINTS_PER_HOST).map(move |point| (mix(&[node.0, point]), node));
        // If two nodes have the same point, the lower id wins on all nodes.
        let points = hosts.keys().rev().flat_map(|node| of_host(*node)).collect();
        Self { hosts, points }
    }

    pub(crate) const fn hosts(&self) -> &BTreeMap<NodeId, Pid> {
        &self.hosts
    }

    /// Returns the gateway of a host.
    pub(crate) fn gateway(&self, node: NodeId) -> Option<Pid> {
        self.hosts.get(&node).copied()
    }

    /// Returns the node to which a shard is assigned, or `None` if there is no host.
    pub(crate) fn owner(&self, kind: &str, shard: u16) -> Option<NodeId> {
        let at = mix(&[hash(kind.as_bytes()), u64::from(shard)]);
        let next = self.points.range(at..).next().or_else(|| self.points.first_key_value());
        next.map(|(_, node)| *node)
    }
}

/// Returns the shard of a key.
pub(crate) fn shard_of(key: &str) -> u16 {
    // A singleton has an empty key, and uses the first shard.
    if key.is_empty() {
        return 0;
    }
    let shard = mix(&[hash(key.as_bytes())]) % u64::from(SHARDS);
    u16::try_from(shard).expect("a remainder is below its divisor")
}

/// FNV-1a, 64 bits, which gives the same result on every machine and in every version.
fn hash(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xCBF2_9CE4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01B3))
}

/// Distributes the values evenly (finalizer of SplitMix64), because FNV alone maps similar inputs to similar values.
fn mix(words: &[u64]) -> u64 {
    words.iter().fold(0, |mix: u64, word| {
        let mut z = mix.wrapping_add(*word).wrapping_add(0x9E37_79B9_7F4A_7C15);
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        z ^ (z >> 31)
    })
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::Incarnation;

    use super::*;

    fn ring(nodes: impl IntoIterator<Item = u64>) -> HashRing {
        let pid = |node| Pid { node: NodeId(node), incarnation: Incarnation(1), serial: 1 };
        HashRing::new(nodes.into_iter().map(|node| (NodeId(node), pid(node))).collect())
    }

    fn owners(ring: &HashRing) -> Vec<NodeId> {
        (0..SHARDS).filter_map(|shard| ring.owner("cart", shard)).collect()
    }

    /// If one of these changed, nodes of different versions would look for a key on different nodes.
    #[test]
    fn shard_assignment_is_golden() {
        assert_eq!(["", "a", "b", "cart-17"].map(shard_of), [0, 39, 100, 54]);
        let owners: Vec<u64> = owners(&ring(1..=5)).iter().map(|node| node.0).take(12).collect();
        assert_eq!(owners, [2, 4, 5, 3, 1, 4, 4, 5, 3, 2, 3, 2]);
    }

    #[test]
    fn no_host_has_far_more_than_its_share() {
        for count in [2_u64, 3, 5, 10] {
            let owners = owners(&ring(1..=count));
            let most = (1..=count).map(|node| owners.iter().filter(|owner| owner.0 == node).count()).max().unwrap();
            assert!(most as u64 * count < 2 * u64::from(SHARDS), "{most} of {SHARDS} with {count} hosts");
        }
    }

    /// Moving a shard without need stops its actors.
    #[test]
    fn removing_a_host_moves_only_its_own_shards() {
        let before = owners(&ring(1..=5));
        let after = owners(&ring([1, 2, 4, 5]));
        for (before, after) in before.iter().zip(after) {
            assert!(*before == NodeId(3) || *before == after, "{before} lost a shard to {after}");
        }
        assert_eq!(ring([]).owner("cart", 3), None);
    }
}
