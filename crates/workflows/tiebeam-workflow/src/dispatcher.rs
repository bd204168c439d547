//! The state with which the engines of one node decide when and where instances run.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_actor::ChildSpec;
use tiebeam_cluster::Cluster;
use tiebeam_cluster::groups::Scope;
use tiebeam_world::lock;
use tokio::sync::{Semaphore, SemaphorePermit, watch};

use crate::permits::{ChildWaits, EndpointLoad, LimitAgent, LimitedEndpoints, Limits, Permits};
use crate::task::TaskRunner;

/// The scope of the process groups of hosts. Each workflow's name is a group.
pub(crate) const HOSTS_SCOPE: &str = "tiebeam.workflows";

/// How long a node that stops waits for the steps that it runs for others.
const HAND_BACK_TIME_MAX: Duration = Duration::from_secs(10);

/// The size of the instances that are on their way to other nodes at once. A connection ends if too many bytes wait in
/// it, and all its instances would then be handed over again.
const HAND_OVER_BYTES_MAX: u32 = 8 * 1024 * 1024;

/// Connects the engines of a node with the limits of its cluster, and with the nodes that have workflow code. Cheap to
/// clone. The default has no cluster, so it knows neither.
#[derive(Clone, Debug, Default)]
pub struct Dispatcher(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    cluster: Option<Cluster>,
    permits: Permits,
    child_waits: ChildWaits,
    /// One for each partition that this node leads.
    backlogs: Mutex<Vec<Weak<Mutex<Backlogs>>>>,
    /// Whether this node stops. Its host and each instance that it runs for another node have a receiver.
    is_stopping: watch::Sender<bool>,
    hand_overs: HandOvers,
}

/// Has a permit for each of [`HAND_OVER_BYTES_MAX`].
#[derive(Debug)]
struct HandOvers(Semaphore);

impl Default for HandOvers {
    fn default() -> Self {
        Self(Semaphore::new(HAND_OVER_BYTES_MAX as usize))
    }
}

/// The numbers of queued instances, by their definition and the reason why they don't run.
pub type Backlogs = BTreeMap<(String, WaitReason), usize>;

/// Why a queued instance doesn't run. The order of variants is part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum WaitReason {
    /// Its partition runs as many instances of the definition as it may.
    Capacity,
    /// A limit that a user has set is reached.
    Limit,
    /// No node has its code.
    Code,
}

impl WaitReason {
    /// Returns the reason as the label of a metric.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Capacity => "capacity",
            Self::Limit => "limit",
            Self::Code => "code",
        }
    }
}

impl Dispatcher {
    /// Makes the dispatcher of a node of `cluster`.
    #[must_use]
    pub fn new(cluster: Cluster) -> Self {
        Self(Arc::new(Shared { cluster: Some(cluster), ..Shared::default() }))
    }

    /// Returns whether a node of `cluster` offers to run the workflow `name`.
    #[must_use]
    pub fn is_offered(cluster: &Cluster, name: &str) -> bool {
        cluster.groups().scope(HOSTS_SCOPE).groups().iter().any(|offered| offered == name)
    }

    /// Replaces the limits. They take effect while the child of [`Dispatcher::limit_agent`] runs.
    pub fn set_limits(&self, limits: Limits) {
        self.0.permits.set_limits(limits);
    }

    /// Describes the actor that shares the limits with other cores, as the child `id` of a supervisor. Returns `None`
    /// without a cluster.
    #[must_use]
    pub fn limit_agent(&self, id: &str) -> Option<ChildSpec> {
        let args = (self.0.cluster.clone()?, self.0.permits.clone(), self.0.child_waits.clone());
        Some(ChildSpec::actor::<LimitAgent>(id, args))
    }

    /// Returns a runner that passes tasks to `http` as the limits of their endpoints allow.
    #[must_use]
    pub fn limit_endpoints(&self, http: Arc<dyn TaskRunner>) -> Arc<dyn TaskRunner> {
        Arc::new(LimitedEndpoints { permits: self.0.permits.clone(), http })
    }

    /// Stops running instances for other nodes. Returns when the steps in progress are recorded, or after 10 s.
    pub async fn hand_back(&self) {
        self.hand_back_within(HAND_BACK_TIME_MAX).await;
    }

    /// As [`Dispatcher::hand_back`], with another limit of time.
    pub async fn hand_back_within(&self, limit: Duration) {
        self.0.is_stopping.send_replace(true);
        if tiebeam_world::timeout(limit, self.0.is_stopping.closed()).await.is_err() {
            let instances = self.0.is_stopping.receiver_count();
            tracing::warn!(instances, "steps of workflows have not ended in time, and will be repeated on other nodes");
        }
    }

    /// Returns the backlogs of the partitions that this node leads, as they were at most a second ago.
    #[must_use]
    pub fn backlogs(&self) -> Backlogs {
        let mut sums = Backlogs::new();
        for partition in lock(&self.0.backlogs).iter().filter_map(Weak::upgrade) {
            for (key, count) in lock(&partition).iter() {
                *sums.entry(key.clone()).or_default() += count;
            }
        }
        sums
    }

    /// Returns the definitions whose queued instances have long got no place on this node.
    #[must_use]
    pub fn stalled_definitions(&self) -> Vec<String> {
        self.0.permits.stalled(tiebeam_world::now())
    }

    /// Returns this node's requests by their endpoint.
    #[must_use]
    pub fn endpoints(&self) -> BTreeMap<String, EndpointLoad> {
        self.0.permits.endpoints()
    }

    /// Returns how many tasks have ended on this node while their requests waited for a limit.
    #[must_use]
    pub fn unsent_requests(&self) -> u64 {
        self.0.permits.unsent_requests()
    }

    pub(crate) fn permits(&self) -> &Permits {
        &self.0.permits
    }

    pub(crate) fn child_waits(&self) -> &ChildWaits {
        &self.0.child_waits
    }

    pub(crate) fn cluster(&self) -> Option<&Cluster> {
        self.0.cluster.as_ref()
    }

    pub(crate) fn hosts(&self) -> Option<Scope> {
        Some(self.cluster()?.groups().scope(HOSTS_SCOPE))
    }

    /// Waits until an instance of `bytes` may be sent to another node. It counts until the result is dropped.
    pub(crate) async fn turn_to_hand_over(&self, bytes: usize) -> SemaphorePermit<'_> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).min(HAND_OVER_BYTES_MAX);
        self.0.hand_overs.0.acquire_many(bytes).await.expect("the semaphore is never closed")
    }

    /// [`Dispatcher::hand_back`] waits until the receiver is dropped.
    pub(crate) fn watch_stopping(&self) -> watch::Receiver<bool> {
        self.0.is_stopping.subscribe()
    }

    /// Returns the place for the backlogs of one partition, which count until it is dropped.
    pub(crate) fn add_partition(&self) -> Arc<Mutex<Backlogs>> {
        let added = Arc::default();
        let mut all = lock(&self.0.backlogs);
        all.retain(|partition| partition.strong_count() > 0);
        all.push(Arc::downgrade(&added));
        added
    }
}
