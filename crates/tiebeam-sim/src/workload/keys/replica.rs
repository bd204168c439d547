//! The replica of a core, on a simulated disk.

use std::sync::Arc;
use std::time::Duration;

use tiebeam_kv::KvState;
use tiebeam_layout::LayoutManager;
use tiebeam_log::{Founding, GroupConfig, Groups, Snapshots, Starts};
use tiebeam_storage::fault::MemDisk;
use tiebeam_storage::{Config, Driver, SnapshotStore, Wal};
use tiebeam_wire::{GroupId, NodeId};
use tiebeam_world::lock;
use tokio::sync::Notify;

use super::records::{Quiescing, SharedRecords};
use crate::node_context::{NodeContext, random_in};

const DIR: &str = "data";

/// Runs a replica as long as the node runs.
pub(super) async fn run(node_ctx: NodeContext, founders: Vec<NodeId>, manager: LayoutManager, records: SharedRecords) {
    let disk = disk(&node_ctx, &founders, &records);
    if let Err(error) = Box::pin(open(&node_ctx, &founders, manager, disk, &records)).await {
        node_ctx.env.fail(format!("replica of {} failed to open: {error:#}", node_ctx.node()));
    }
}

/// Returns the disk as the node finds it: intact, or without some of the unsynced data. The last core sometimes gets an
/// empty disk, or one that will fail.
fn disk(node_ctx: &NodeContext, cores: &[NodeId], records: &SharedRecords) -> MemDisk {
    let mut records = lock(records);
    let before = records.disks.entry(node_ctx.node()).or_default();
    let (is_last, chance) = (cores.last() == Some(&node_ctx.node()) && !node_ctx.env.is_healed(), random_in(0..8));
    let (disk, event) = match chance {
        0 if is_last => (MemDisk::new(), "finds its disk empty"),
        0..4 => (before.crash(tiebeam_world::random()), "lost power"),
        _ => (before.kill(), "was killed"),
    };
    if is_last && chance == 7 {
        disk.fail_at(usize::try_from(random_in(50..2_000)).unwrap_or(0));
    }
    node_ctx.env.log(node_ctx.node(), event.to_owned());
    *before = disk.clone();
    disk
}

/// Opens the replica and everything that it needs, as a real node does, and takes part in changes of the voters.
async fn open(
    node_ctx: &NodeContext,
    founders: &[NodeId],
    manager: LayoutManager,
    disk: MemDisk,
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
    let (due, disk) = (Arc::new(Notify::new()), Arc::new(disk));
    let notify = Arc::clone(&due);
    let (wal, driver, _) = Wal::open_driven(Config::new(DIR), disk.clone(), move || notify.notify_one())?;
    drop(tiebeam_world::spawn("sim.disk", write(driver, due)));
    let snapshots = SnapshotStore::open(DIR, disk.clone())?;
    let starts = Starts::load(DIR, disk, node_ctx.cluster.incarnation())?;
    let is_stored = wal.groups().contains(&GroupId::META);
    let cluster = Arc::new(node_ctx.cluster.clone());
    let groups = Groups::start_verified(node_ctx.node(), Arc::new(wal), snapshots, cluster, starts);
    // Few entries are kept, so that replicas that were down for a while need a snapshot.
    let config = GroupConfig {
        snapshots: Snapshots::Every(300),
        entries_kept: 300,
        rest_after: is_quiescing.then_some(Duration::from_millis(100)),
        ..GroupConfig::fast()
    };
    let replica = async {
        let (members, founding) = match founders.contains(&node_ctx.node()) {
            true => (founders.to_vec(), Founding::Everyone),
            false if is_stored => (founders.to_vec(), Founding::Never),
            false => (manager.wait_until_voter().await.into_iter().collect(), Founding::Never),
        };
        let group = groups.open(GroupId::META, &members, GroupConfig { founding, ..config }, KvState::default).await?;
        let leases = tiebeam_kv::expire_leases(group.clone());
        futures::future::join(leases, manager.clone().reconcile(groups.clone(), group, None)).await;
        anyhow::Ok(())
    };
    let (result, ()) = futures::future::join(replica, manager.clone().leave_when_unneeded(groups.clone())).await;
    result
}

/// Writes queued batches at the speed of the simulated disk. Some disks are slow.
async fn write(mut driver: Driver, due: Arc<Notify>) {
    let slowest_us = [500, 5_000, 5_000, 100_000][usize::try_from(random_in(0..4)).unwrap_or(0)];
    loop {
        due.notified().await;
        loop {
            tiebeam_world::sleep(Duration::from_micros(random_in(100..slowest_us))).await;
            if !driver.write() {
                break;
            }
        }
    }
}
