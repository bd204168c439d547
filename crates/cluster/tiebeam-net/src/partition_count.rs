//! Keeps nodes apart that would look for a workflow or a durable actor in different partitions.

use std::fmt;

use tiebeam_wire::{Instant, Role};

use crate::Identity;
use crate::refusal::{Reason, Refusal};
use crate::version::Features;

/// The number of partitions of workflows and durable actors, which a cluster has from its founding on.
///
/// It is a multiple of 16, because compiled modules name a partition by the remainder of that.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PartitionCount {
    /// How often 16 is doubled.
    doublings: u8,
}

/// A node that was refused because it has another number of partitions.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct OtherPartitions {
    /// The refused node.
    pub peer: Identity,
    /// The number that it has.
    pub count: PartitionCount,
    /// When it last tried to connect, or was dialled.
    pub refused_at: Instant,
}

impl PartitionCount {
    /// That of all earlier releases.
    pub const DEFAULT: Self = Self { doublings: 0 };
    /// The largest one.
    pub const MAX: Self = Self { doublings: 4 };
    /// The bits of a hello that hold the count.
    pub(crate) const BITS: Features = Features(0xf << Self::FIRST_BIT);
    const FIRST_BIT: u32 = 32;

    /// Returns `None` unless `count` is 16, 32, 64, 128 or 256.
    #[must_use]
    pub fn new(count: u32) -> Option<Self> {
        (0..=Self::MAX.doublings).map(|doublings| Self { doublings }).find(|valid| valid.get() == count)
    }

    /// Returns the number.
    #[must_use]
    pub const fn get(self) -> u32 {
        16 << self.doublings
    }

    pub(crate) const fn hello_features(self) -> Features {
        Features((self.doublings as u64) << Self::FIRST_BIT)
    }

    /// Returns the count of the peer with which these features were agreed.
    #[must_use]
    pub const fn of_peer(agreed: Features) -> Self {
        Self { doublings: (agreed.common(Self::BITS).0 >> Self::FIRST_BIT) as u8 }
    }

    /// Checks whether `local`, which has this count, may connect to `peer`. An administrator's program compares the
    /// count itself before it uses a partition, unless it is too old for that.
    pub(crate) fn check_peer(self, local: &Identity, peer: &Identity, agreed: Features) -> Result<(), Refusal> {
        let theirs = Self::of_peer(agreed);
        let is_aware = agreed.contains(Features::CLUSTER_VERSION_5);
        if self == theirs || local.role == Role::Admin || (peer.role == Role::Admin && is_aware) {
            return Ok(());
        }

        let hint = if is_aware { "give all nodes the cluster's value" } else { "upgrade the program that has 16" };
        let detail = format!(
            "cluster.workflow_partitions is {self} on {} and {theirs} on {}; hint: {hint}",
            local.name, peer.name
        );
        Err(Refusal::local(Reason::VersionMismatch, detail))
    }
}

impl fmt::Display for PartitionCount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.get().fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use tiebeam_wire::NodeId;

    use super::*;

    fn count(count: u32) -> PartitionCount {
        PartitionCount::new(count).unwrap()
    }

    #[test]
    fn golden_bits_of_each_count() {
        let valid: Vec<_> = (0..10_000).filter_map(PartitionCount::new).collect();
        assert_eq!(valid.iter().map(|count| count.get()).collect::<Vec<_>>(), [16, 32, 64, 128, 256]);
        assert_eq!(
            valid.iter().map(|count| count.hello_features().0).collect::<Vec<_>>(),
            [0, 1, 2, 3, 4].map(|n| n << 32)
        );
        assert!(valid.iter().all(|count| PartitionCount::of_peer(count.hello_features()) == *count));
    }

    #[test]
    fn only_administrators_that_know_about_counts_may_have_another_one() {
        let identity = |role| Identity { node: NodeId(1), name: "n".into(), role, cluster: "c".into() };
        let accepts = |(own, local), (theirs, peer), known: Features| {
            let agreed = Features(known.0 | count(theirs).hello_features().0);
            count(own).check_peer(&identity(local), &identity(peer), agreed).is_ok()
        };

        assert!(accepts((64, Role::Core), (64, Role::Edge), Features::OURS));
        assert!(accepts((16, Role::Core), (16, Role::Admin), Features::NONE));
        assert!(accepts((64, Role::Core), (16, Role::Admin), Features::OURS));
        assert!(accepts((16, Role::Admin), (64, Role::Core), Features::OURS));
        assert!(!accepts((64, Role::Core), (16, Role::Admin), Features::NONE));
        assert!(!accepts((64, Role::Edge), (16, Role::Core), Features::NONE));
        assert!(!accepts((16, Role::Core), (32, Role::Core), Features::OURS));
    }
}
