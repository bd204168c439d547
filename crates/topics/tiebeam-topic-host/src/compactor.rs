//! Compacts topics: removes records whose key has a newer record.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use tiebeam_cluster::Cluster;
use tiebeam_log::{Group, Groups};
use tiebeam_topics::Offset;
use tiebeam_topics::compaction::{Bounds, Cleaner, Compacted, Compaction};
use tiebeam_topics::fetch::{FetchServer, compacted_end, replicated_end};
use tiebeam_topics::partition::{Partition, advance_compaction_point};
use tiebeam_topics::settings::TopicSettings;
use tiebeam_wire::{ClusterVersion, GroupId, NodeId};

use crate::backup_holds::Held;
use crate::catalog::Catalog;
use crate::retention::read_settings;
use crate::segments::replica_nodes;

/// How often a node checks which replicas need compaction.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// How long a partition may take to store its compaction point.
const PROPOSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The progress of one replica: in its segments, and in its log while the cluster's version allows no segments.
#[derive(Default)]
struct Progress {
    segments: Cleaner,
    log: Compaction,
}

/// Compacts the replicas of this node, one after the other. Never returns.
pub(crate) async fn compact(catalog: Catalog, replicas: FetchServer, groups: Groups, cluster: Cluster) {
    let mut all: BTreeMap<GroupId, Progress> = BTreeMap::new();
    loop {
        tiebeam_world::tick(CHECK_INTERVAL).await;

        // The ends are read before the settings. A topic may stop being compacted during the runs, and must keep all
        // records that it gets from then on.
        let end_if_compacted =
            |partition: &Partition| partition.settings().get().retention.compact.then(|| partition.stable_end());
        let with_end = |group: Group<Partition>| Some((group.read(end_if_compacted)?, group));
        let held: Vec<(Offset, Group<Partition>)> = replicas.groups().into_iter().filter_map(with_end).collect();
        if held.is_empty() {
            all.clear();
            continue;
        }

        // A backup with transactions can't take later records in place of compacted ones.
        if Held::Cleanup.is_held(catalog.kv()).await.unwrap_or(true) {
            tracing::debug!("compaction waits: a backup holds it back, or the key store doesn't answer");
            continue;
        }
        let mut settings = match read_settings(&catalog).await {
            Ok(settings) => settings,
            Err(error) => {
                tracing::debug!(%error, "settings of topics can't be read, so compaction waits");
                continue;
            }
        };
        settings.retain(|_, settings| settings.retention.compact && settings.restore.is_none());
        all.retain(|group, _| settings.contains_key(group));

        let nodes = replica_nodes(&groups);
        for (end, group) in held {
            let (Some(settings), Some(nodes)) = (settings.get(&group.id()), nodes.get(&group.id())) else { continue };
            match all.entry(group.id()).or_default().run_if_due(&group, settings, end, (&cluster, nodes)).await {
                Ok(None) => {}
                Ok(Some(compacted)) => tracing::info!(group = %group.id(), ?compacted, "partition compacted"),
                Err(error) => {
                    let error = &error as &dyn std::error::Error;
                    tracing::warn!(group = %group.id(), error, "partition can't be compacted, trying again");
                }
            }
        }
    }
}

impl Progress {
    /// Compacts the records before `end`. `nodes` hold the replicas of `group`.
    async fn run_if_due(
        &mut self,
        group: &Group<Partition>,
        settings: &TopicSettings,
        end: Offset,
        (cluster, nodes): (&Cluster, &[NodeId]),
    ) -> io::Result<Option<Compacted>> {
        let Some(now_ms) = group.clock().verified_now_ms() else { return Ok(None) };
        let is_in_log = group.cluster_version() < ClusterVersion::V3 && !group.read(Partition::uses_segments);
        if is_in_log && !self.log.is_due(group) {
            return Ok(None);
        }

        let replicated = if is_in_log && self.log.has_old_tombstones(now_ms) {
            replicated_end(cluster, nodes, group.id()).await
        } else if !is_in_log && self.segments.has_old_tombstones(settings, now_ms) {
            compacted_everywhere(group, cluster, nodes).await
        } else {
            Offset::ZERO
        };

        let bounds = Bounds { end, replicated };
        if is_in_log {
            self.log.run_within(group, bounds, now_ms).await.map(Some).map_err(io::Error::other)
        } else {
            self.segments.run_if_due(group, settings, bounds, now_ms).await
        }
    }
}

/// Returns the offset before which all `nodes` have compacted `group`. From cluster version 4 on, it counts only once
/// the leader has stored it.
async fn compacted_everywhere(group: &Group<Partition>, cluster: &Cluster, nodes: &[NodeId]) -> Offset {
    let end = compacted_end(cluster, nodes, group.id()).await;
    if group.cluster_version() < ClusterVersion::V4 {
        return end;
    }
    if end > group.read(Partition::compaction_point) {
        // A follower is refused. After any other failure, the leader tries again at its next check.
        drop(tiebeam_world::timeout(PROPOSE_TIMEOUT, group.propose(advance_compaction_point(end))).await);
    }
    end.min(group.read(Partition::compaction_point))
}
