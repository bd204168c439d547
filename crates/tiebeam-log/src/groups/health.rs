//! Reports which replicas of a node can't be relied on yet.

use std::sync::atomic::Ordering;

use tiebeam_wire::GroupId;

use super::Groups;

impl Groups {
    /// Returns the groups whose replicas here haven't caught up since they were opened, don't vote yet, or are
    /// installing a snapshot. Wakes none of them.
    #[must_use]
    pub fn catching_up(&self) -> Vec<GroupId> {
        let mut replicas = self.inner.replicas();
        replicas.retain(|replica| !replica.is_recovered() || replica.shared.is_installing.load(Ordering::Acquire));
        replicas.iter().map(|replica| replica.id).collect()
    }
}
