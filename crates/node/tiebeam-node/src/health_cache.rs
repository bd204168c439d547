//! Keeps the cluster's health for a moment, for those who ask often: scrapes, Kafka's clients and requests to topics.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_admin::Source;
use tiebeam_api::{ClusterHealth, ClusterView};
use tiebeam_cluster::Cluster;
use tiebeam_wire::{Incarnation, Instant, NodeId, Role};
use tokio::sync::Mutex;

/// How long the health is kept, and how much longer for each replica, since a large cluster takes more work.
const AGE_MAX: Duration = Duration::from_secs(1);
const AGE_PER_REPLICA: Duration = Duration::from_micros(200);

/// The cluster's health at one moment.
#[derive(Clone)]
pub(crate) struct CachedHealth {
    pub(crate) health: Arc<ClusterHealth>,
    #[cfg(feature = "durable")]
    pub(crate) replica_sets: tiebeam_topics::ReplicaSets,
    /// The cores that were up.
    cores: BTreeSet<(NodeId, Incarnation)>,
    expires: Instant,
}

#[derive(Default)]
pub(crate) struct HealthCache {
    last: Mutex<Option<CachedHealth>>,
}

impl HealthCache {
    /// Returns the health. If it is old, or if a core has come or gone, one caller awaits `view` for all.
    pub(crate) async fn get(
        &self,
        cluster: &Cluster,
        source: &dyn Source,
        view: impl Future<Output = ClusterView>,
    ) -> CachedHealth {
        let mut last = self.last.lock().await;
        let up = cluster.members().into_iter().filter(|member| member.live && member.role == Role::Core);
        let cores = up.map(|member| (member.node, member.incarnation)).collect();
        if let Some(last) = last.as_ref().filter(|last| last.cores == cores && tiebeam_world::now() < last.expires) {
            return last.clone();
        }

        let (view, expected) = futures::future::join(view, source.expected_groups()).await;
        let health = ClusterHealth::assess(&view, &expected);

        let replicas: usize = health.groups.iter().map(|group| group.replicas.len()).sum();
        let expires = tiebeam_world::now() + (AGE_MAX + AGE_PER_REPLICA * replicas as u32);
        #[cfg(feature = "durable")]
        let replica_sets =
            crate::replica_sets::from_health(&health, &view, &expected, last.as_ref().map(|last| &*last.replica_sets));

        let new = CachedHealth {
            #[cfg(feature = "durable")]
            replica_sets: Arc::new(replica_sets),
            health: Arc::new(health),
            cores,
            expires,
        };
        last.insert(new).clone()
    }
}
