//! Continues from the surviving cores after groups have lost their majority for good.
//!
//! The core that the operator asks coordinates. It keeps no state: each step follows from what the survivors report, so
//! any core can continue an interrupted recovery.

mod coordinator;
mod foreign_cores;
mod message;
mod outdated_disks;
mod plan;
mod single_replicas;
mod survivor;
pub(crate) mod whole_replicas;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{BoxFuture, join, join_all};
use tiebeam_admin::Problem;
use tiebeam_api::{RecoveryRequest, RecoveryView};
use tiebeam_cluster::{Cluster, QuorumStatus, RequestError, Service};
use tiebeam_kv::KvState;
use tiebeam_subsystem::{Branch, Check, Replicas, Subsystem, Tree, Unready, task};
use tiebeam_wire::{GroupId, NodeId};
use tokio::sync::watch;

use self::coordinator::Coordinator;
use self::message::Request;
use self::survivor::{Survivor, connected_cores};
use crate::handle::Handle;
use crate::lost_cores::LostCores;

/// How often a core looks for members that it hasn't informed of the lost cores, once there are any.
const ANNOUNCE_INTERVAL: Duration = Duration::from_millis(500);

/// The subsystem of recovery. Every node refuses lost cores; a core also reports its replicas and coordinates.
#[derive(Clone)]
pub(crate) struct Recovery {
    handle: Handle,
    lost: Arc<LostCores>,
    /// `None` on an edge.
    replicas: Option<Replicas>,
    /// The data directory; `None` on a simulated node.
    dir: Option<PathBuf>,
}

impl Recovery {
    /// Makes the subsystem, and begins to answer the requests of cores.
    pub(crate) fn new(handle: &Handle, replicas: Option<Replicas>, lost: Arc<LostCores>, dir: Option<PathBuf>) -> Self {
        let context = &handle.context;
        let survivor =
            Arc::new(Survivor { context: context.clone(), replicas: replicas.clone(), lost: Arc::clone(&lost) });
        context.cluster.serve(Service::RECOVERY, Arc::new(move |_, body| Arc::clone(&survivor).answer(body).boxed()));
        Self { handle: handle.clone(), lost, replicas, dir }
    }

    async fn run(self, replicas: Replicas) {
        // A spare core may have its list from an earlier cluster.
        replicas.wait_for::<KvState>(GroupId::META).await;
        let announced = announce(self.handle.context.cluster.clone(), self.lost.watch());
        let reported = foreign_cores::report(&self.handle.context, &replicas, self.dir.as_deref());
        join(announced, reported).await;
    }

    /// Plans a recovery, and works on it for a while if the request confirms it.
    pub(crate) fn recover(&self, request: RecoveryRequest) -> BoxFuture<'_, Result<RecoveryView, Problem>> {
        Box::pin(async move {
            if self.replicas.is_none() {
                return Err(Problem::conflict("an edge can't recover the cluster; hint: ask a surviving core"));
            }
            Coordinator {
                context: &self.handle.context,
                #[cfg(feature = "durable")]
                topics: self.handle.topics(),
                request,
            }
            .run()
            .await
        })
    }
}

impl Subsystem for Recovery {
    fn runs_confined(&self) -> bool {
        true
    }

    fn supervise(&mut self, tree: &Tree) {
        let Some(replicas) = self.replicas.clone() else { return };
        let recovery = self.clone();
        tree.branch(Branch::Orchestration).child(task("lost-cores", move || recovery.clone().run(replicas.clone())));
    }

    fn checks(&self) -> Vec<Check> {
        vec![
            single_replicas::check(Arc::clone(&self.lost)),
            outdated_disks::check(self.handle.context.name.to_string(), self.replicas.clone()),
        ]
    }

    /// Names the bans of an edge that reaches no core. It can't lift them itself: a lost core may return with an empty
    /// disk and found a cluster while the real one is only cut off.
    fn health(&self) -> Vec<Unready> {
        if self.handle.context.cluster.quorum_status() == QuorumStatus::Majority
            || !connected_cores(&self.handle.context).is_empty()
        {
            return Vec::new();
        }

        let lost = self.lost.watch().borrow().clone();
        let layout = self.handle.context.layout.layout();
        let banned: Vec<_> = lost.union(&layout.removed).map(|node| node.0).collect();
        if banned.is_empty() {
            return Vec::new();
        }
        vec![Unready::new(format!(
            "no core is reached, and the removed or lost nodes {banned:?} are refused; hint: if the cluster was \
             founded again with these ids, start this edge with an empty directory, but keep services in it"
        ))]
    }
}

/// Tells each member which cores are lost. Edges, and nodes that start later with the old configuration, would otherwise
/// take those for the cluster if they came back. Never returns.
async fn announce(cluster: Cluster, mut lost: watch::Receiver<BTreeSet<NodeId>>) {
    // For each member, its incarnation and the number of lost cores when it was last informed.
    let mut informed = BTreeMap::new();
    while let Ok(cores) = lost.wait_for(|cores| !cores.is_empty()).await.map(|cores| cores.clone()) {
        let live = cluster.members().into_iter().filter(|member| member.live);
        let now: BTreeMap<_, _> = live.map(|member| (member.node, (member.incarnation, cores.len()))).collect();
        informed.retain(|node, state| now.get(node) == Some(&*state));

        let cluster = &cluster;
        let request = &Request::Refuse(cores);
        let tell = |(node, state)| async move {
            // An older program forbids the service. It learns of the removal from the layout.
            let answer = message::send::<()>(cluster, node, request).await;
            match answer {
                Ok(()) | Err(RequestError::Forbidden { .. }) => Some((node, state)),
                Err(error) => {
                    tracing::debug!(%node, %error, "member isn't informed of the lost cores yet");
                    None
                }
            }
        };
        let uninformed: Vec<_> = now.into_iter().filter(|(node, _)| !informed.contains_key(node)).map(tell).collect();
        informed.extend(join_all(uninformed).await.into_iter().flatten());

        tiebeam_world::tick(ANNOUNCE_INTERVAL).await;
    }
}
