//! Shows which versions the nodes support, and raises the cluster's version on request.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::join_all;
use tiebeam_api::{NodeStatus, NodeVersionView, UpgradeView};
use tiebeam_cluster::Service;
use tiebeam_wire::{ClusterVersion, NodeId, Role};

use super::{Outcome, Probes};

/// Why the cluster's version isn't raised on all nodes.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FinalizeError {
    #[error("an edge can't raise the cluster version; hint: ask a core with --node")]
    Edge,
    #[error("cluster version can't be raised, because this node reaches no replica of meta")]
    LayoutUnknown,
    #[error(
        "cluster version can't be raised to {version}: {}; hint: upgrade and start these nodes, make \
         room on them, or remove them with `tiebeam cluster remove`",
        obstacles.join("; ")
    )]
    Obstacles { version: ClusterVersion, obstacles: Vec<String> },
    /// This node uses the new version already.
    #[error("nodes {nodes:?} have not confirmed version {version}; hint: run the command again")]
    Unconfirmed { version: ClusterVersion, nodes: Vec<u64> },
}

impl Probes {
    /// Asks all cores of the layout and all members that are up.
    pub(crate) async fn status(&self) -> UpgradeView {
        let layout = self.layout.layout();
        let members = self.cluster.members();
        let cores = layout.cores.iter().chain(&layout.voters).chain(&layout.leaving).map(|core| (*core, Role::Core));
        let up = members.iter().filter(|member| member.live).map(|member| (member.node, member.role));
        let roles: BTreeMap<NodeId, Role> = cores.chain(up).collect();
        let outcomes = self.probe_all(roles.keys().copied(), self.cluster.version()).await;

        let view = |(node, outcome): (NodeId, Outcome)| {
            let (version, supported) = match outcome {
                Outcome::Answered { answer, .. } => (Some(answer.version.0), Some(answer.supported.0)),
                Outcome::Unsupported => (Some(ClusterVersion::V2.0), Some(ClusterVersion::V2.0)),
                Outcome::Silent => (None, None),
            };
            let clock_skew_ms = outcome.wall_clock_ms().map(|ms| ms.saturating_sub(self.cluster.clock().now_ms()));
            let name = members.iter().find(|member| member.node == node).map(|member| member.name.clone());
            let id = node.0;
            let name = name.unwrap_or_default();
            let role = roles[&node].to_string();
            let waits_for_time = matches!(outcome, Outcome::Answered { answer, .. } if answer.agreed_ms.is_none());
            NodeVersionView { id, name, role, version, supported, clock_skew_ms, waits_for_time }
        };
        let nodes: Vec<NodeVersionView> = outcomes.into_iter().map(view).collect();

        let mut obstacles: Vec<String> = nodes.iter().filter_map(obstacle).collect();
        if self.cluster.version() < ClusterVersion::V3 {
            let cores = nodes.iter().filter(|node| obstacle(node).is_none()).map(|node| NodeId(node.id));
            let asked: Vec<_> =
                cores.filter(|node| roles[node] == Role::Core).map(|core| self.lack_of_room(core)).collect();
            obstacles.extend(join_all(asked).await.into_iter().flatten());
        }
        UpgradeView { version: self.cluster.version().0, newest: ClusterVersion::NEWEST.0, nodes, obstacles }
    }

    /// Returns the obstacle if `core` has no room to move its records to segments. It would refuse all records then.
    async fn lack_of_room(&self, core: NodeId) -> Option<String> {
        let answer = self.cluster.request(core, Service::ADMIN, Bytes::new(), super::ANSWER_TIMEOUT).await;
        let Some(status) = answer.ok().and_then(|answer| serde_json::from_slice::<NodeStatus>(&answer).ok()) else {
            return Some(format!("core {} doesn't report its free space", core.0));
        };
        let id = core.0;
        let megabytes = status.upgrade_lacks_bytes.div_ceil(1_000_000);
        (megabytes > 0)
            .then(|| format!("core {id} needs {megabytes} MB more free space to move its records to segments"))
    }

    /// Raises the version to the newest, if all nodes support it. Succeeds once all of them use it, and all cores have
    /// stored it. Returns the reason otherwise; it may be called again.
    pub(crate) async fn finalize(&self) -> Result<(), FinalizeError> {
        let newest = ClusterVersion::NEWEST;
        if self.role != Role::Core {
            return Err(FinalizeError::Edge);
        }

        // Until the stored layout is known, this node may not know all cores.
        let known = tiebeam_world::timeout(super::ANSWER_TIMEOUT * 5, self.layout.changed_from(None)).await;
        known.map_err(|_| FinalizeError::LayoutUnknown)?;

        let before = self.status().await;
        if !before.obstacles.is_empty() {
            return Err(FinalizeError::Obstacles { version: newest, obstacles: before.obstacles });
        }

        tracing::debug!(version = %newest, nodes = before.nodes.len(), "all nodes support the version, raising it");
        self.versions.adopt(newest).await;
        // These probes carry the new version, which each node adopts before it answers.
        let after = self.status().await.nodes;
        let behind: Vec<u64> = after
            .iter()
            .filter(|node| node.version.is_none_or(|version| version < newest.0))
            .map(|node| node.id)
            .collect();
        if behind.is_empty() { Ok(()) } else { Err(FinalizeError::Unconfirmed { version: newest, nodes: behind }) }
    }
}

fn obstacle(NodeVersionView { id, role, supported, .. }: &NodeVersionView) -> Option<String> {
    match *supported {
        None => Some(format!("{role} {id} doesn't answer")),
        Some(supported) if supported < ClusterVersion::NEWEST.0 => {
            Some(format!("the program of {role} {id} supports only version {supported}"))
        }
        Some(_) => None,
    }
}
