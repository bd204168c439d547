//! Removals of a replica that are interrupted.

use std::sync::Arc;
use std::time::Duration;

use tiebeam_log::testkit::Mesh;
use tiebeam_log::{CommandsError, Group, GroupConfig, Groups, Snapshots};
use tiebeam_storage::fault::{MemDisk, Moment};
use tiebeam_storage::{Config, SnapshotStore, Wal};
use tiebeam_wire::{NodeId, Role};

use crate::cluster::{GROUP, Journal, command, quick};

const NODE: NodeId = NodeId(1);
const COMMANDS: u64 = 30;

fn start(disk: &MemDisk) -> Groups {
    let disk = Arc::new(disk.clone());
    let (wal, _) = Wal::open(Config::new("/node"), disk.clone()).unwrap();
    let snapshots = SnapshotStore::open("/node", disk).unwrap();
    Groups::start(NODE, Arc::new(wal), snapshots, Mesh::default().of(NODE, Role::Core))
}

async fn lead(groups: &Groups) -> Group<Journal> {
    let config = GroupConfig { snapshots: Snapshots::Every(10), entries_kept: 5, ..quick() };
    let group = groups.open(GROUP, &[NODE], config, Journal::default).await.unwrap();
    group.wait_until_leader().await;
    group
}

/// Returns a disk with a replica that needs its snapshot.
async fn disk_with_a_purged_log() -> MemDisk {
    let disk = MemDisk::new();
    let groups = start(&disk);
    let group = lead(&groups).await;
    for value in 0..COMMANDS {
        group.propose(command(value)).await.unwrap();
    }
    while !matches!(group.commands(0, 1), Err(CommandsError::Purged { .. })) {
        tiebeam_world::sleep(Duration::from_millis(10)).await;
    }
    groups.close(GROUP).await;
    groups.stop().await;
    disk
}

/// Fails if a log stayed without its snapshot, which can't be opened, or if a new replica found an old snapshot.
#[tokio::test]
async fn power_loss_at_each_step_of_a_removal_leaves_the_whole_replica_or_nothing() {
    let before = disk_with_a_purged_log().await;
    for step in 0.. {
        let disk = before.kill();
        let groups = start(&disk);
        disk.cut_power_at(disk.operations().len() + step, Moment::Before);
        let is_removed = groups.remove(GROUP).await.is_ok();

        for after in [disk.kill(), disk.crash(0), disk.crash(1), disk.crash(2)] {
            let groups = start(&after);
            let is_kept = groups.stored() == [GROUP];
            assert!(!(is_kept && is_removed), "step {step}");
            let expected = Vec::from_iter(0..if is_kept { COMMANDS } else { 0 });
            assert_eq!(lead(&groups).await.read(|state| state.seen.clone()), expected, "step {step}");
            groups.stop().await;
        }

        groups.stop().await;
        if is_removed {
            return;
        }
    }
}

/// Fails if a group that returns to the node got the remains of its earlier replica.
#[tokio::test]
async fn replica_begins_empty_after_a_removal_that_has_failed() {
    let disk = disk_with_a_purged_log().await.kill();
    let groups = start(&disk);
    // The tombstone needs no new file handle, but the directory of the snapshots does.
    disk.lack_handles(true);
    assert!(groups.remove(GROUP).await.is_err());
    disk.lack_handles(false);
    assert_eq!(lead(&groups).await.read(|state| state.seen.len()), 0);
}
