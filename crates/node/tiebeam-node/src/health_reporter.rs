//! Reports this node's readiness and load to the other members, and its outages to its own listeners.

mod outages;

use std::sync::Arc;
use std::time::Duration;

use tiebeam_admin::Source as _;
use tiebeam_cluster::{Cluster, Readiness};
use tiebeam_wire::Instant;
use tokio::sync::Notify;

use crate::admin_backend::AdminBackend;

/// The interval between reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// The weight of the last interval in the average load, in percent, so that short peaks have little effect.
const WEIGHT_PERCENT: u64 = 30;

/// Reports the node's health and load. Never returns.
pub(crate) async fn run(cluster: Cluster, status: Arc<AdminBackend>) {
    // One timer serves all loops, so that an idle node wakes only once.
    let tick = Notify::new();
    let outages = outages::follow(status.context(), status.subsystems().replicas.as_ref(), &tick);
    let problems = status.monitor().follow(&status, &tick);
    let reports = report(&cluster, &status, &tick);
    futures::future::join5(status.finish_start_of_spare(), reports, outages, problems, watch_processor(&status)).await;
}

async fn watch_processor(status: &AdminBackend) {
    if let Some(replicas) = &status.subsystems().replicas {
        replicas.groups().watch_processor(tiebeam_resources::process::cpu_time).await;
    }
}

async fn report(cluster: &Cluster, status: &AdminBackend, tick: &Notify) {
    let mut load = LoadAverage::new(tiebeam_world::now(), busy_nanos());
    let mut was_ready = None;
    loop {
        if let Some(replicas) = &status.subsystems().replicas {
            replicas.groups().tick();
        }
        let health = status.health();
        if was_ready != Some(health.ready) {
            tracing::debug!(ready = health.ready, reasons = ?health.reasons, "readiness of this node has changed");
            was_ready = Some(health.ready);
        }
        cluster.set_ready(if health.ready { Readiness::Ready } else { Readiness::NotReady(health.reasons.join("; ")) });
        tiebeam_world::tick(REPORT_INTERVAL).await;
        tick.notify_waiters();
        cluster.set_load(load.update(tiebeam_world::now(), busy_nanos()));
    }
}

/// Returns how long the runtime's workers have been busy on average since their start, in nanoseconds. That includes
/// the time spent on actors, and that of the shards.
fn busy_nanos() -> u64 {
    let busy = tiebeam_world::shards::busy_time(&tokio::runtime::Handle::current());
    u64::try_from(busy.as_nanos()).unwrap_or(u64::MAX)
}

/// The smoothed share of time in which the workers are busy.
struct LoadAverage {
    updated: Instant,
    nanos: u64,
    /// The share in hundredths of a percent, so that rounding errors stay small.
    share: u64,
}

impl LoadAverage {
    const fn new(updated: Instant, nanos: u64) -> Self {
        Self { updated, nanos, share: 0 }
    }

    /// Adds the busy time since the last update, and returns the load in percent.
    fn update(&mut self, now: Instant, nanos: u64) -> u32 {
        let elapsed = u64::try_from(now.since(self.updated).as_nanos()).unwrap_or(u64::MAX);
        if elapsed > 0 {
            let worked = nanos.saturating_sub(self.nanos);
            let share = u64::try_from(u128::from(worked) * 10_000 / u128::from(elapsed)).unwrap_or(10_000).min(10_000);
            self.share = (self.share * (100 - WEIGHT_PERCENT) + share * WEIGHT_PERCENT) / 100;
            self.updated = now;
            self.nanos = nanos;
        }
        u32::try_from(self.share / 100).unwrap_or(100)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn load_is_a_moving_average_of_busy_time() {
        let mut load = LoadAverage::new(Instant { nanos: 0 }, 0);
        let mut worked = 0;
        let loads: Vec<u32> = (1..=8)
            .map(|second| {
                // Four seconds of full load, then none.
                worked += if second <= 4 { SECOND } else { 0 };
                load.update(Instant { nanos: second * SECOND }, worked)
            })
            .collect();
        assert_eq!(loads, [30, 51, 65, 75, 53, 37, 26, 18]);
        let now = Instant { nanos: 8 * SECOND };
        assert_eq!(load.update(now, worked), 18, "the load is unchanged if no time has passed");
    }
}
