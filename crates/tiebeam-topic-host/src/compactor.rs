//! Compacts topics: removes records whose key has a newer record.

use std::collections::BTreeMap;
use std::time::Duration;

use tiebeam_cluster::Cluster;
use tiebeam_log::{Group, Groups};
use tiebeam_topics::Offset;
use tiebeam_topics::compaction::{Bounds, Compaction};
use tiebeam_topics::fetch::{FetchServer, replicated_end};
use tiebeam_topics::partition::Partition;
use tiebeam_wire::{GroupId, NodeId};

use crate::catalog::Catalog;
use crate::retention::limits;

/// How often a node checks which replicas need compaction.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Compacts the replicas of this node, one after the other. Never returns.
pub(crate) async fn compact(catalog: Catalog, replicas: FetchServer, groups: Groups, cluster: Cluster) {
    let mut compactions: BTreeMap<GroupId, Compaction> = BTreeMap::new();
    loop {
        tiebeam_world::sleep(CHECK_INTERVAL).await;
        // The ends are read before the settings. A topic may stop being compacted during the runs, and must keep all
        // records that it gets from then on.
        let with_end = |group: Group<Partition>| (group.read(Partition::end), group);
        let held: Vec<(Offset, Group<Partition>)> = replicas.groups().into_iter().map(with_end).collect();
        if held.is_empty() {
            continue;
        }
        // The key store may be unavailable for a moment, so try again later.
        let Ok(limits) = limits(&catalog).await else { continue };
        let is_compacted = |group: GroupId| limits.get(&group).is_some_and(|retention| retention.compact);
        compactions.retain(|group, _| is_compacted(*group));
        for (end, group) in held {
            if !is_compacted(group.id()) {
                continue;
            }
            let compaction = compactions.entry(group.id()).or_default();
            let Some(now_ms) = group.clock().verified_now_ms().filter(|_| compaction.is_due(&group)) else { continue };
            let replicated = match compaction.has_old_tombstones(now_ms) {
                true => replicated_end(&cluster, &replica_nodes(&groups, group.id()), group.id()).await,
                false => Offset::ZERO,
            };
            match compaction.run_within(&group, Bounds { end, replicated }, now_ms).await {
                Ok(compacted) => tracing::info!(group = %group.id(), ?compacted, "partition compacted"),
                Err(error) => {
                    let error = &error as &dyn std::error::Error;
                    tracing::warn!(group = %group.id(), error, "partition can't be compacted, trying again");
                }
            }
        }
    }
}

/// Returns the nodes that vote in `group` or are to vote in it.
fn replica_nodes(groups: &Groups, group: GroupId) -> Vec<NodeId> {
    let status = groups.status().into_iter().find(|status| status.group == group);
    let mut nodes = status.map(|status| [status.members, status.holders].concat()).unwrap_or_default();
    nodes.sort_unstable();
    nodes.dedup();
    nodes
}
