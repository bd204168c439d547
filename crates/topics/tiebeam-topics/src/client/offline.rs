//! Knows which partitions are offline, so that requests to the others don't wait for them.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_wire::{GroupId, NodeId};

use super::Topics;
use crate::catalog::PartitionMeta;

/// Why a request to an offline partition has failed.
pub(super) const OFFLINE: &str = "partition is offline: a majority of its replicas is down; hint: run tiebeam qa";

/// How often a request that waits checks whether its partition is offline.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The replicas of a partition, as the cluster's health describes them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaSet {
    /// Whether it can elect no leader until a node is started or restarted.
    pub is_offline: bool,
    /// The node that leads the partition; `None` if no leader is known.
    pub leader: Option<NodeId>,
    /// The term of its last known leader.
    pub term: Option<u64>,
    /// Its voters, and the replicas that are to become voters. The preferred leader comes first.
    pub replicas: Vec<NodeId>,
    /// Those that vote and have its records.
    pub in_sync: Vec<NodeId>,
    /// How many entries of its log each replica has applied that has answered.
    pub applied: Vec<(NodeId, u64)>,
}

/// The replicas of all partitions.
pub type ReplicaSets = Arc<BTreeMap<GroupId, ReplicaSet>>;

/// The cluster's health, as a node or a program outside the cluster knows it.
pub trait HealthSource: Send + Sync + 'static {
    /// Returns whether `node` is known to be up now. Takes no time.
    fn is_up(&self, node: NodeId) -> bool;
    /// Returns the replicas of all partitions. They may be some seconds old, unless a node has come or gone since.
    fn replica_sets(&self) -> BoxFuture<'_, ReplicaSets>;
}

#[derive(Default)]
pub(crate) struct Availability {
    source: OnceLock<Arc<dyn HealthSource>>,
}

#[doc(hidden)]
impl Topics {
    /// Lets this client and its clones know the cluster's health. Only the first call has an effect.
    pub fn set_health_source(&self, source: Arc<dyn HealthSource>) {
        // An error means that there is one already.
        let _ = self.inner.availability.source.set(source);
    }

    /// Returns the replicas of all partitions. A program outside the cluster knows only which ones are offline.
    pub async fn replica_sets(&self) -> ReplicaSets {
        match self.inner.availability.source.get() {
            Some(source) => source.replica_sets().await,
            None => ReplicaSets::default(),
        }
    }

    /// Returns whether `partition` is known to be offline. Asks nobody while most of its nodes are up.
    pub async fn is_offline(&self, partition: &PartitionMeta) -> bool {
        let Some(source) = self.inner.availability.source.get() else { return false };
        let nodes = self.inner.client.replicas(&partition.route());
        let has_majority = 2 * nodes.iter().filter(|node| source.is_up(**node)).count() > nodes.len();
        // While replicas move, these nodes aren't the voters.
        !has_majority && source.replica_sets().await.get(&partition.group).is_some_and(|set| set.is_offline)
    }

    /// Returns the result of `request`, or `None` as soon as `partition` is known to be offline. The request may have
    /// been sent then.
    pub async fn unless_offline<T>(&self, partition: &PartitionMeta, request: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            result = request => Some(result),
            () = self.until(partition, true) => None,
        }
    }
}

impl Topics {
    pub(super) fn until_online<'a>(&'a self, partition: &'a PartitionMeta) -> BoxFuture<'a, ()> {
        self.until(partition, false)
    }

    fn until<'a>(&'a self, partition: &'a PartitionMeta, is_offline: bool) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            while self.is_offline(partition).await != is_offline {
                tiebeam_world::sleep(CHECK_INTERVAL).await;
            }
        })
    }
}
