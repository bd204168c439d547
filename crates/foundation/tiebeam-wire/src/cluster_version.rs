//! The version that decides which commands and formats a cluster may use.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Says which log commands and stored formats the nodes of a cluster may write.
///
/// A program reads everything up to [`ClusterVersion::NEWEST`], but writes only what the cluster's version allows, so
/// that nodes with the previous program can still take part. The version is raised once all nodes have the new program,
/// and is never lowered. A node that hasn't heard of a raise yet therefore errs on the safe side.
// docs/protocols.md lists what each version adds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ClusterVersion(pub u32);

impl ClusterVersion {
    /// The version of clusters that have stored none: their programs had no cluster version yet.
    pub const V2: Self = Self(2);
    /// The first version that is stored.
    pub const V3: Self = Self(3);
    /// The version whose clusters have an epoch.
    pub const V4: Self = Self(4);
    /// The version whose clusters admit and forget hosts by themselves.
    pub const V5: Self = Self(5);
    /// The newest version that this program supports.
    pub const NEWEST: Self = Self::V5;

    /// Checks that a cluster of this version may use `feature`, which came with version `needed`.
    ///
    /// # Errors
    /// [`UpgradeNeeded`], whose message tells the user what to do.
    pub fn require(self, needed: Self, feature: &'static str) -> Result<(), UpgradeNeeded> {
        if self >= needed { Ok(()) } else { Err(UpgradeNeeded { feature, needed, current: self }) }
    }
}

impl fmt::Display for ClusterVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A feature can't be used until the cluster's version is raised. Nothing was done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{feature} needs cluster version {needed}, but the cluster has version {current}; hint: upgrade all nodes, then \
     run `tiebeam upgrade finalize`"
)]
pub struct UpgradeNeeded {
    /// The feature that was refused.
    pub feature: &'static str,
    /// The version that introduced it.
    pub needed: ClusterVersion,
    /// The version of the cluster.
    pub current: ClusterVersion,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newer_feature_is_refused_with_a_hint() {
        assert_eq!(ClusterVersion::V3.require(ClusterVersion::V3, "x"), Ok(()));
        assert_eq!(
            ClusterVersion::V2.require(ClusterVersion::V3, "this step result").unwrap_err().to_string(),
            "this step result needs cluster version 3, but the cluster has version 2; hint: upgrade all nodes, then \
             run `tiebeam upgrade finalize`"
        );
    }
}
