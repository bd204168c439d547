//! The replica of a core, on a simulated disk.

use std::sync::Arc;
use std::time::Duration;

use tiebeam_kv::KvState;
use tiebeam_layout::LayoutManager;
use tiebeam_log::{Founding, GroupConfig, Groups, Snapshots};
use tiebeam_wire::{GroupId, NodeId};
use tiebeam_world::lock;

use super::records::{Quiescing, SharedRecords};
use crate::disks::Storage;
use crate::node_context::{NodeContext, random_in};

/// Runs a replica as long as the node runs.
pub(super) async fn run(node_ctx: NodeContext, founders: Vec<NodeId>, manager: LayoutManager, records: SharedRecords) {
    if let Err(error) = Box::pin(open(&node_ctx, &founders, manager, &records)).await {
        node_ctx.env.fail(format!("replica of {} failed to open: {error:#}", node_ctx.node()));
    }
}

/// Opens the replica and everything that it needs, as a real node does, and takes part in changes of the voters.
async fn open(
    node_ctx: &NodeContext,
    founders: &[NodeId],
    manager: LayoutManager,
    records: &SharedRecords,
) -> anyhow::Result<()> {
    let decide = || match random_in(0..3) {
        0 => Quiescing::Always,
        1 => Quiescing::Never,
        _ => Quiescing::Random,
    };
    let is_quiescing = match *lock(records).quiescing.get_or_insert_with(decide) {
        Quiescing::Always => true,
        Quiescing::Never => false,
        Quiescing::Random => random_in(0..2) == 0,
    };

    let Storage { wal, snapshots, starts, .. } = lock(records).disks.open(node_ctx)?;
    let is_stored = wal.groups().contains(&GroupId::META);
    let cluster = Arc::new(node_ctx.cluster.clone());
    let groups = Groups::start_verified(node_ctx.node(), Arc::new(wal), snapshots, cluster, starts);
    // Whole nodes have few groups, so their leaders only quiesce. Here they hibernate too.
    groups.limit_idle_leaders(0);

    // Few entries are kept, so that replicas that were down for a while need a snapshot.
    let config = GroupConfig {
        snapshots: Snapshots::Every(300),
        entries_kept: 300,
        rest_after: is_quiescing.then_some(Duration::from_millis(100)),
        ..GroupConfig::fast()
    };

    let replica = async {
        let (members, founding) = if founders.contains(&node_ctx.node()) {
            (founders.to_vec(), Founding::Everyone)
        } else if is_stored {
            (founders.to_vec(), Founding::Never)
        } else {
            (manager.wait_until_voter().await.into_iter().collect(), Founding::Never)
        };

        let group = groups.open(GroupId::META, &members, GroupConfig { founding, ..config }, KvState::default).await?;
        let leases = tiebeam_kv::expire_leases(group.clone());
        futures::future::join(leases, manager.clone().reconcile(groups.clone(), group, None)).await;
        anyhow::Ok(())
    };

    let (result, ()) = futures::future::join(replica, manager.clone().leave_when_unneeded(groups.clone())).await;
    result
}
