//! A disk whose syncs don't return.

use std::io;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use tiebeam_log::GroupConfig;
use tiebeam_storage::disk::{Disk, DiskFile, DiskLock, RealDisk};

use crate::cluster::{Cluster, NODES, command, quick, states};

const TIMEOUT: Duration = Duration::from_secs(60);

/// How long a caller may wait for a replica whose disk has stalled.
const WAIT_MAX: Duration = Duration::from_secs(15);

/// A real disk whose syncs wait while it is stalled.
#[derive(Clone, Debug, Default)]
struct StallingDisk {
    is_stalled: Arc<Mutex<bool>>,
    changed: Arc<Condvar>,
}

#[derive(Debug)]
struct StallingFile(Arc<dyn DiskFile>, StallingDisk);

impl StallingDisk {
    fn set_stalled(&self, is_stalled: bool) {
        *self.is_stalled.lock().unwrap() = is_stalled;
        self.changed.notify_all();
    }

    /// Waits at most [`TIMEOUT`], so that a test that has failed can still end.
    fn wait_while_stalled(&self) {
        drop(self.changed.wait_timeout_while(self.is_stalled.lock().unwrap(), TIMEOUT, |is_stalled| *is_stalled));
    }
}

impl Disk for StallingDisk {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        RealDisk.create_dir(path)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(StallingFile(RealDisk.create(path)?, self.clone())))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        Ok(Arc::new(StallingFile(RealDisk.open(path)?, self.clone())))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        RealDisk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        RealDisk.remove(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        RealDisk.list(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        RealDisk.sync_dir(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        RealDisk.lock(path)
    }
}

impl DiskFile for StallingFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_at(bytes, offset)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_at(buffer, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.1.wait_while_stalled();
        self.0.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.0.truncate(len)
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        self.0.reserve(len)
    }
}

/// Fails if writers or readers wait for the disk of a former leader, although they could turn to the new one.
#[tokio::test]
async fn former_leader_whose_disk_has_stalled_fails_its_commands_and_names_the_new_leader() {
    // `append` doesn't renew the leader's lease, so that must outlast a stall of the machine.
    let election_timeout = (Duration::from_secs(2), Duration::from_secs(4));
    let mut cluster = Cluster::start(GroupConfig { election_timeout, ..quick() }).await;
    cluster.everyone_votes().await;
    let disks = NODES.map(|node| (node, StallingDisk::default()));
    for (node, _) in &disks {
        cluster.stop_node(*node).await;
    }
    for (node, disk) in &disks {
        cluster.start_node_on(*node, Arc::new(disk.clone())).await;
    }
    let (client, route) = cluster.client();
    client.propose(&route, command(0), TIMEOUT).await.unwrap();
    let leader = cluster.leader().await;
    let (group, (_, disk)) = (&cluster.nodes[&leader].group, disks.iter().find(|(node, _)| *node == leader).unwrap());
    group.propose(command(1)).await.unwrap();

    disk.set_stalled(true);
    cluster.mesh.cut_off(leader);
    let appended = group.append(command(8), None).await.unwrap();
    client.propose(&route, command(2), TIMEOUT).await.unwrap();
    cluster.mesh.heal(leader);
    let reply = tiebeam_world::timeout(WAIT_MAX, appended.reply).await;
    let later = tiebeam_world::timeout(WAIT_MAX, group.append(command(9), Some(appended.term))).await;
    let named = group.leader();
    disk.set_stalled(false);
    reply.expect("the reply doesn't wait for the disk").unwrap_err();
    assert!(later.expect("a later command doesn't wait for the disk").is_none());
    assert!(named.is_some_and(|named| named != leader), "{leader} names {named:?}");

    cluster.settled().await;
    for state in states(&cluster) {
        assert_eq!(state, [0, 1, 2]);
    }
}
