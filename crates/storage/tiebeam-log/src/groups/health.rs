//! Reports which replicas can't be relied on.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tiebeam_metrics::Scrape;
use tiebeam_wire::GroupId;

use super::Groups;
use crate::lag::REPLICA_LAG_MAX;

impl Groups {
    /// Looks for a [hung disk](Groups::hung_disk) and measures the [lag of replicas](Groups::largest_lag). Call it
    /// once a second, from a task that runs anyway. It wakes no replica while the disk works.
    pub fn tick(&self) {
        self.watch_disk();
        self.inner.replicas().iter().for_each(|replica| replica.tick_lag());
    }

    /// Returns the groups whose replicas here haven't caught up since they were opened, don't vote yet, lag, or are
    /// installing a snapshot; all groups while the disk is full or hangs, or the node is out of its cluster. Wakes
    /// none of them.
    #[must_use]
    pub fn catching_up(&self) -> Vec<GroupId> {
        let mut replicas = self.inner.replicas();
        if self.blocked().is_none() && self.exclusions().current().is_none() {
            replicas.retain(|replica| {
                !replica.is_recovered()
                    || replica.lag() >= REPLICA_LAG_MAX
                    || replica.shared.is_installing.load(Ordering::Acquire)
            });
        }
        replicas.iter().map(|replica| replica.id).collect()
    }

    /// Returns the largest lag of the voters on this node, and its group. The lag is the age of the oldest committed
    /// entry that a replica hasn't applied.
    #[must_use]
    pub fn largest_lag(&self) -> Option<(Duration, GroupId)> {
        self.inner.replicas().iter().map(|replica| (replica.lag(), replica.id)).max()
    }

    pub(super) fn measure_health(&self, scrape: &mut Scrape) {
        let help = "1 while a disk of the node hangs in a write or a sync.";
        scrape.gauge("tiebeam_storage_hung", help, u32::from(self.hung_disk().is_some()));
        let help = "Age of the oldest committed entry that a voter on this node has not applied.";
        let largest = self.largest_lag().map_or(Duration::ZERO, |(lag, _)| lag);
        scrape.gauge("tiebeam_log_replica_lag_seconds", help, largest.as_secs_f64());
    }
}
