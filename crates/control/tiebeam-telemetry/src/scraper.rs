//! Reads all metrics of a node, and samples them at intervals.

use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use tiebeam_admin::ServerState;
use tiebeam_api::ClusterHealth;
use tiebeam_metrics::Family;
use tiebeam_world::lock;

use crate::samples::Samples;

/// How long the cluster's health may take. After that, its metrics have no values.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(30);

/// The shortest time between two reads of the cluster's health.
const HEALTH_INTERVAL_MIN: Duration = Duration::from_secs(10);

/// How much longer that time is for each Raft group, since each core reports all its replicas.
const HEALTH_INTERVAL_PER_GROUP: Duration = Duration::from_millis(10);

/// Reads the same metrics as `/metrics`, as data. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Scraper(Arc<Mutex<Weak<Target>>>);

/// The node, which owns the scraper and so must not be kept alive by it.
#[derive(Debug)]
struct Target {
    server: ServerState,
    health: Mutex<Option<Arc<ClusterHealth>>>,
}

impl Scraper {
    /// Returns a future that reads all metrics when it is awaited. It yields none if the node takes no samples at the
    /// time of this call, as in a simulation.
    pub fn scrape(&self) -> impl Future<Output = Option<Vec<Family>>> + use<> {
        let target = lock(&self.0).upgrade();
        async move {
            let target = target?;
            // A scrape visits every actor, so it must not block an async worker.
            tiebeam_world::blocking(move || target.scrape()).await.ok()
        }
    }

    /// Adds a sample to `samples` at once, and then at each interval. Never ends.
    pub(crate) async fn run(self, server: ServerState, samples: Samples) {
        let target = Arc::new(Target { server, health: Mutex::default() });
        *lock(&self.0) = Arc::downgrade(&target);
        // Apart, so that a node which waits for others keeps sampling.
        futures::future::join(target.follow_health(), Arc::clone(&target).sample(samples)).await;
    }
}

impl Target {
    fn scrape(&self) -> Vec<Family> {
        let health = lock(&self.health).clone();
        self.server.scrape(health.as_deref()).into_families()
    }

    async fn sample(self: Arc<Self>, samples: Samples) {
        let interval = samples.interval();
        let mut due = tiebeam_world::now();
        loop {
            let target = Arc::clone(&self);
            let samples = samples.clone();
            let sampled = tiebeam_world::blocking(move || samples.add(target.scrape(), tiebeam_world::now())).await;
            if let Err(error) = sampled {
                tracing::warn!(%error, "a sample of the metrics was lost");
            }
            // A node that is late doesn't catch up in a burst.
            due = (due + interval).max(tiebeam_world::now() + interval / 2);
            tiebeam_world::sleep_until(due).await;
        }
    }

    async fn follow_health(&self) {
        let mut groups = 0;
        loop {
            // The wait comes first, since a node that starts has reached no other, and would report all groups as
            // offline.
            tiebeam_world::sleep(HEALTH_INTERVAL_MIN + HEALTH_INTERVAL_PER_GROUP * groups).await;
            let health = tiebeam_world::timeout(HEALTH_TIMEOUT, self.server.source().health_for_metrics()).await;
            if health.is_err() {
                tracing::debug!(
                    timeout = ?HEALTH_TIMEOUT,
                    "health of the cluster wasn't read in time, so its metrics are absent"
                );
            }
            let health = health.ok().flatten();
            groups = health.as_ref().map_or(groups, |health| health.groups.len() as u32);
            *lock(&self.health) = health;
        }
    }
}
