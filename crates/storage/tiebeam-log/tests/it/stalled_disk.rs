//! A disk whose syncs don't return.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use tiebeam_log::{GroupConfig, ProposeError, REPLICA_LAG_MAX};
use tiebeam_storage::disk::{Disk, DiskFile, DiskLock, RealDisk, WatchedDisk};
use tiebeam_wait::Wait;
use tiebeam_wire::NodeId;

use crate::cluster::{Cluster, GROUP, NODES, command, quick, states};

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

/// Starts a cluster on disks that can stall, and commits the command 0.
async fn start(config: GroupConfig) -> (Cluster, BTreeMap<NodeId, StallingDisk>) {
    let mut cluster = Cluster::start(config).await;
    cluster.everyone_votes().await;
    let disks = BTreeMap::from(NODES.map(|node| (node, StallingDisk::default())));
    for node in NODES {
        cluster.stop_node(node).await;
    }
    for (node, disk) in &disks {
        cluster.start_node_on(*node, Arc::new(WatchedDisk::new(Arc::new(disk.clone())))).await;
    }
    commit(&cluster, 0).await;
    cluster.settled().await;
    soon(|| cluster.nodes.values().all(|node| node.groups.catching_up().is_empty())).await;
    (cluster, disks)
}

/// Has long election timeouts, so that a slow machine doesn't change the leader.
fn steady(rest_after: Option<Duration>) -> GroupConfig {
    GroupConfig { election_timeout: (Duration::from_secs(1), Duration::from_secs(2)), rest_after, ..quick() }
}

async fn commit(cluster: &Cluster, value: u64) {
    let (client, route) = cluster.client();
    client.propose(&route, command(value), TIMEOUT).await.unwrap();
}

/// Waits for at most half of the time after which a stalled disk answers by itself.
async fn soon(condition: impl Fn() -> bool) {
    Wait::secs(TIMEOUT.as_secs() / 2).every_ms(5).until_true("the condition comes true", condition).await;
}

async fn tick_until(cluster: &Cluster, node: NodeId, condition: impl Fn() -> bool) {
    soon(|| {
        cluster.nodes[&node].groups.tick();
        condition()
    })
    .await;
}

/// Stalls the disk of an idle node, and lets a probe reveal that.
async fn hang(cluster: &Cluster, node: NodeId, disk: &StallingDisk) {
    let groups = &cluster.nodes[&node].groups;
    assert!(groups.probe_disk(TIMEOUT).await);
    disk.set_stalled(true);
    let watched = groups.disk();
    drop(std::thread::spawn(move || watched.probe()));
    tick_until(cluster, node, || groups.hung_disk().is_some()).await;
}

#[tokio::test]
async fn quiesced_leader_with_a_hung_disk_gives_way_and_catches_up_when_it_answers() {
    let (cluster, disks) = start(steady(Some(Duration::from_millis(50)))).await;
    let old = cluster.leader().await;
    let hung = &cluster.nodes[&old];
    soon(|| hung.groups.status()[0].rests).await;
    hang(&cluster, old, &disks[&old]).await;
    assert_eq!(hung.groups.catching_up(), [GROUP]);

    tick_until(&cluster, old, || hung.group.leader().is_some_and(|leader| leader != old)).await;
    tick_until(&cluster, old, || hung.groups.blocked().is_some_and(|why| why.ends_with("wal doesn't return"))).await;
    assert!(!hung.groups.hangs_beside_log());
    assert!(matches!(hung.group.linearize().await, Err(ProposeError::NotLeader { leader: Some(_), .. })));
    commit(&cluster, 1).await;
    let new = &cluster.nodes[&cluster.leader().await];
    soon(|| new.groups.status()[0].rests).await;

    disks[&old].set_stalled(false);
    cluster.settled().await;
    tick_until(&cluster, old, || hung.groups.catching_up().is_empty()).await;
    assert_eq!(states(&cluster), [[0, 1]; 3]);
}

#[tokio::test]
async fn leadership_goes_to_no_follower_that_hangs_or_is_cut_off() {
    let (cluster, disks) = start(steady(None)).await;
    let leader = cluster.leader().await;
    let others: Vec<NodeId> = NODES.into_iter().filter(|node| *node != leader).collect();
    hang(&cluster, others[1], &disks[&others[1]]).await;
    assert!(cluster.nodes[&others[1]].groups.hangs_beside_log(), "only the probe has written");
    cluster.mesh.cut_off(others[0]);
    let node = &cluster.nodes[&leader];
    node.groups.transfer_leadership_of(GROUP, others[1]).await;
    node.groups.transfer_leadership().await;
    cluster.mesh.heal(others[0]);
    node.group.propose(command(1)).await.expect("a leader that has begun a transfer takes no commands");

    node.groups.transfer_leadership().await;
    soon(|| node.group.leader() == Some(others[0])).await;
    disks[&others[1]].set_stalled(false);
}

#[tokio::test]
async fn follower_that_lacks_a_few_entries_for_long_is_not_in_sync() {
    let (cluster, disks) = start(steady(None)).await;
    let leader = cluster.leader().await;
    let slow = NODES.into_iter().find(|node| *node != leader).unwrap();
    let groups = &cluster.nodes[&slow].groups;
    let lag = || groups.largest_lag().unwrap().0;
    // Only a hung log makes a follower refuse entries for certain.
    disks[&slow].set_stalled(true);
    assert!(!groups.probe_disk(Duration::from_millis(20)).await);
    commit(&cluster, 1).await;
    tick_until(&cluster, slow, || groups.hung_disk().is_some()).await;
    commit(&cluster, 2).await;
    tick_until(&cluster, slow, || lag() >= REPLICA_LAG_MAX).await;
    cluster.mesh.cut_off(slow);
    disks[&slow].set_stalled(false);
    tick_until(&cluster, slow, || groups.hung_disk().is_none()).await;
    assert_eq!(groups.catching_up(), [GROUP]);

    cluster.mesh.heal(slow);
    soon(|| groups.catching_up().is_empty() && lag().is_zero()).await;
}

/// Fails if writers or readers wait for the disk of a former leader, although they could turn to the new one.
#[tokio::test]
async fn former_leader_whose_disk_has_stalled_fails_its_commands_and_names_the_new_leader() {
    // `append` doesn't renew the leader's lease, so that must outlast a stall of the machine.
    let election_timeout = (Duration::from_secs(2), Duration::from_secs(4));
    let (cluster, disks) = start(GroupConfig { election_timeout, ..quick() }).await;
    let (client, route) = cluster.client();
    let leader = cluster.leader().await;
    let group = &cluster.nodes[&leader].group;
    let disk = &disks[&leader];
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

#[tokio::test]
async fn stop_can_give_up_on_a_hung_disk_without_further_ticks() {
    let (cluster, disks) = start(steady(None)).await;
    let node = NODES[0];
    hang(&cluster, node, &disks[&node]).await;
    let found = tiebeam_world::timeout(TIMEOUT, cluster.nodes[&node].groups.until_disk_hangs()).await;
    disks[&node].set_stalled(false);
    assert!(found.unwrap().ends_with("doesn't return"));
}
