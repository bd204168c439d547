//! The simulated disks of the nodes. They survive crashes, but may lose what wasn't synced.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_log::Starts;
use tiebeam_storage::fault::MemDisk;
use tiebeam_storage::{Config, Driver, SnapshotStore, Wal};
use tiebeam_topics::hosting::TOPICS_DIR;
use tiebeam_wire::NodeId;
use tiebeam_world::lock;
use tokio::sync::Notify;

use crate::node_context::{NodeContext, pick, random_in};

const DIR: &str = "data";
/// Segments are small, so that short runs seal and delete some.
const SEGMENT_BYTES: [u64; 2] = [16 * 1024, 256 * 1024];
/// How soon a write goes on after its disk is released.
const HUNG_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The disks of all nodes. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Disks(Arc<Mutex<BTreeMap<NodeId, MemDisk>>>);

/// The open storage of a node.
pub(crate) struct Storage {
    pub(crate) disk: Arc<MemDisk>,
    pub(crate) wal: Wal,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) starts: Starts,
    /// Whether an operation of the disk is going to fail.
    pub(crate) will_fail: bool,
}

impl Disks {
    /// Opens the storage of a node that has just started.
    pub(crate) fn open(&self, node_ctx: &NodeContext) -> anyhow::Result<Storage> {
        let (disk, will_fail) = self.after_crash(node_ctx);
        Self::open_disk(node_ctx, disk, will_fail)
    }

    /// As [`Disks::open`], but the disk loses only what wasn't synced.
    pub(crate) fn open_reliable(&self, node_ctx: &NodeContext) -> anyhow::Result<Storage> {
        let mut disks = lock(&self.0);
        let disk = disks.entry(node_ctx.machine()).or_default();
        *disk = disk.crash(tiebeam_world::random());
        Self::open_disk(node_ctx, disk.clone(), false)
    }

    /// Gives a node that isn't running an empty disk.
    pub(crate) fn erase(&self, node: NodeId) {
        lock(&self.0).remove(&node);
    }

    /// Returns a copy of a machine's disk as it is now.
    pub(crate) fn snapshot(&self, machine: NodeId) -> MemDisk {
        lock(&self.0).entry(machine).or_default().kill()
    }

    /// Gives a machine that isn't running another disk.
    pub(crate) fn replace(&self, machine: NodeId, disk: MemDisk) {
        lock(&self.0).insert(machine, disk);
    }

    fn open_disk(node_ctx: &NodeContext, disk: MemDisk, will_fail: bool) -> anyhow::Result<Storage> {
        let due = Arc::new(Notify::new());
        let disk = Arc::new(disk);
        let notify = Arc::clone(&due);
        // With a small cache, readers that are behind read from the disk.
        let cache_bytes_max = pick(&[16 * 1024, 64 * 1024 * 1024]);
        let config = Config { segment_bytes_max: pick(&SEGMENT_BYTES), cache_bytes_max, ..Config::new(DIR) };
        let (wal, driver, _) = Wal::open_driven(config, disk.clone(), move || notify.notify_one())?;
        drop(tiebeam_world::spawn("sim.disk", write(driver, due, node_ctx.clone())));
        let snapshots = SnapshotStore::open(DIR, disk.clone())?;
        let starts = Starts::load(DIR, disk.clone(), node_ctx.incarnation())?;
        Ok(Storage { disk, wal, snapshots, starts, will_fail })
    }

    /// Returns the disk as the node finds it: intact, or without some of the unsynced data. The last founder sometimes
    /// gets an empty disk, a damaged segment of a topic, or a disk that will fail, which the second value tells.
    fn after_crash(&self, node_ctx: &NodeContext) -> (MemDisk, bool) {
        let mut disks = lock(&self.0);
        let before = disks.entry(node_ctx.node()).or_default();

        let is_last = node_ctx.cluster.voters().nodes.iter().max() == Some(&node_ctx.node());
        let is_unreliable = is_last && !node_ctx.env.is_healed();

        let chance = random_in(0..8);
        let (disk, event) = match chance {
            0 if is_unreliable && !node_ctx.env.state().had_too_few_cores => (MemDisk::new(), "finds its disk empty"),
            0..4 => (before.crash(tiebeam_world::random()), "lost power"),
            _ => (before.kill(), "was killed"),
        };

        let will_fail = is_unreliable && chance == 7;
        if will_fail {
            disk.fail_at(usize::try_from(random_in(50..2_000)).unwrap_or(0));
        }

        node_ctx.env.log(node_ctx.node(), event.to_owned());
        if is_unreliable
            && matches!(chance, 3 | 4)
            && let Some(path) = damage_segment(&disk)
        {
            node_ctx.env.log(node_ctx.node(), format!("finds {} damaged", path.display()));
        }

        *before = disk.clone();
        (disk, will_fail)
    }
}

/// Flips a bit in a segment of a topic or in its index, or loses the file. Returns its path.
fn damage_segment(disk: &MemDisk) -> Option<PathBuf> {
    let mut paths = disk.paths();
    paths.retain(|path| path.iter().any(|part| part == TOPICS_DIR));
    let path = paths.get(random_in(0..paths.len().max(1) as u64) as usize)?;
    let contents = disk.contents(path)?;
    // A bit of a file that the log still shares would be damage to the log, which needs an operator.
    let is_blob_file = |other: &PathBuf| other.extension().is_some_and(|end| end == "blob");
    let is_shared =
        disk.paths().into_iter().filter(is_blob_file).any(|other| disk.contents(other).as_ref() == Some(&contents));
    match contents.len() as u64 {
        bytes if bytes > 0 && !is_shared && random_in(0..3) > 0 => {
            disk.flip_bit(path, random_in(0..8 * bytes) as usize)
        }
        _ => disk.lose(path),
    }
    Some(path.clone())
}

/// Writes queued batches at the speed of the simulated disk. Some disks are slow.
async fn write(mut driver: Driver, due: Arc<Notify>, node_ctx: NodeContext) {
    let slowest_us = pick(&[500, 5_000, 5_000, 100_000]);
    loop {
        due.notified().await;
        loop {
            tiebeam_world::sleep(Duration::from_micros(random_in(100..slowest_us))).await;
            while node_ctx.env.is_disk_hung(node_ctx.node()) {
                tiebeam_world::sleep(HUNG_POLL_INTERVAL).await;
            }
            if !driver.write() {
                break;
            }
        }
    }
}
