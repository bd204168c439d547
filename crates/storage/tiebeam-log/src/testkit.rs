//! Groups of three replicas in one process, for tests of state machines: real logs on disk, requests over a mesh in
//! memory that can be cut.

#![expect(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_storage::disk::{Disk, RealDisk};
use tiebeam_storage::{Config, OpenError, SnapshotStore, Wal};
use tiebeam_wire::{ClusterVersion, GroupId, Incarnation, NodeId, Role};
use tiebeam_world::{ClusterClock, TaskGuard};
use tokio::sync::watch;

use crate::{
    Asker, Channel, Client, Group, GroupConfig, Groups, Handler, LossHandler, Route, Starts, StateMachine, Transport,
    TransportError,
};

/// The group of a [`Cluster`].
pub const GROUP: GroupId = GroupId(7);
/// The nodes that hold it.
pub const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// Links all nodes of a test.
#[derive(Clone, Default)]
pub struct Mesh {
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    handlers: HashMap<(NodeId, u8), Handler>,
    losses: HashMap<NodeId, LossHandler>,
    disconnected: HashSet<NodeId>,
    /// None stands for the newest.
    version: Option<ClusterVersion>,
    clocks: HashMap<NodeId, ClusterClock>,
    answer_delay: Option<Duration>,
    link: Option<Link>,
    /// The pairs of a node and another one whose earlier starts it refuses, since the first one was cut off last.
    replaced: HashSet<(NodeId, NodeId)>,
    requests: u64,
    request_bytes: u64,
}

/// Returns how long a request of so many bytes takes to arrive.
type Link = Arc<dyn Fn(usize) -> Duration + Send + Sync>;

struct NodeTransport {
    mesh: Mesh,
    node: NodeId,
    role: Role,
}

impl std::fmt::Debug for Mesh {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Mesh").finish_non_exhaustive()
    }
}

impl Mesh {
    /// Returns the transport of `node`.
    #[must_use]
    pub fn of(&self, node: NodeId, role: Role) -> Arc<dyn Transport> {
        Arc::new(NodeTransport { mesh: self.clone(), node, role })
    }

    /// Disconnects `node` from all others.
    pub fn cut_off(&self, node: NodeId) {
        let losses = {
            let mut state = self.state.lock().unwrap();
            state.disconnected.insert(node);
            state.replaced.retain(|(by, _)| *by != node);
            state.losses.clone()
        };
        for (other, lost) in losses.iter().filter(|(other, _)| **other != node) {
            lost(node);
            losses.get(&node).inspect(|lost| lost(*other));
        }
    }

    /// Sets the cluster version that all nodes see, which is the newest at first.
    pub fn set_cluster_version(&self, version: ClusterVersion) {
        self.state.lock().unwrap().version = Some(version);
    }

    /// Lets each answer take `delay` from now on.
    pub fn delay_answers(&self, delay: Duration) {
        self.state.lock().unwrap().answer_delay = Some(delay);
    }

    /// Lets each request take the time that `link` returns for its size, from now on.
    pub fn delay_requests(&self, link: impl Fn(usize) -> Duration + Send + Sync + 'static) {
        self.state.lock().unwrap().link = Some(Arc::new(link));
    }

    /// Returns the clock of `node`, with which a test sets the time that the node sees.
    #[must_use]
    pub fn clock(&self, node: NodeId) -> ClusterClock {
        self.state.lock().unwrap().clocks.entry(node).or_default().clone()
    }

    /// Returns how many requests were delivered so far, and their size in bytes.
    #[must_use]
    pub fn delivered(&self) -> (u64, u64) {
        let state = self.state.lock().unwrap();
        (state.requests, state.request_bytes)
    }

    /// Returns whether `node` has told its transport to refuse the original of `copy`, since it was last cut off.
    #[must_use]
    pub fn refuses_original(&self, node: NodeId, copy: NodeId) -> bool {
        self.state.lock().unwrap().replaced.contains(&(node, copy))
    }

    /// Reconnects `node` after [`Mesh::cut_off`].
    pub fn heal(&self, node: NodeId) {
        self.state.lock().unwrap().disconnected.remove(&node);
    }
}

impl Transport for NodeTransport {
    fn request(
        &self,
        to: NodeId,
        channel: Channel,
        body: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let mut state = self.mesh.state.lock().unwrap();
        let reachable =
            to == self.node || !(state.disconnected.contains(&self.node) || state.disconnected.contains(&to));
        let handler = state.handlers.get(&(to, channel as u8)).filter(|_| reachable).cloned();
        if handler.is_some() {
            state.requests += 1;
            state.request_bytes += body.len() as u64;
        }

        let asker = Asker { node: self.node, role: self.role };
        let delay = state.answer_delay;
        let transfer = state.link.as_ref().map(|link| link(body.len()));

        async move {
            let handler = handler.ok_or(TransportError::Unreachable(to))?;
            let delayed = async {
                if let Some(transfer) = transfer {
                    tiebeam_world::sleep(transfer).await;
                }
                let answer = handler(asker, body).await;
                if let Some(delay) = delay {
                    tiebeam_world::sleep(delay).await;
                }
                answer
            };
            let answer = tiebeam_world::timeout(timeout, delayed).await;
            let answer = answer.map_err(|_| TransportError::Timeout(to))?;
            answer.map_err(|reason| TransportError::Refused { node: to, reason })
        }
        .boxed()
    }

    fn serve(&self, channel: Channel, handler: Handler) {
        self.mesh.state.lock().unwrap().handlers.insert((self.node, channel as u8), handler);
    }

    fn on_loss(&self, lost: LossHandler) {
        self.mesh.state.lock().unwrap().losses.insert(self.node, lost);
    }

    fn cluster_version(&self) -> ClusterVersion {
        self.mesh.state.lock().unwrap().version.unwrap_or(ClusterVersion::NEWEST)
    }

    fn refuse_starts_before(&self, node: NodeId, _start: Incarnation) {
        self.mesh.state.lock().unwrap().replaced.insert((self.node, node));
    }

    fn clock(&self) -> ClusterClock {
        self.mesh.clock(self.node)
    }
}

/// A node with its replica.
#[derive(Debug)]
pub struct Node<S: StateMachine> {
    /// All groups of the node.
    pub groups: Groups,
    /// The replica of [`GROUP`].
    pub group: Group<S>,
    is_verified: watch::Receiver<bool>,
    _membership_task: TaskGuard,
}

/// Three nodes that hold [`GROUP`].
#[derive(Debug)]
pub struct Cluster<S: StateMachine> {
    /// The network between the nodes.
    pub mesh: Mesh,
    /// The nodes that run now. A stopped node is missing here, but keeps its directory.
    pub nodes: BTreeMap<NodeId, Node<S>>,
    config: GroupConfig,
    dirs: BTreeMap<NodeId, tempfile::TempDir>,
    /// How often nodes were started.
    starts: u64,
}

/// Returns a configuration that elects leaders within a fraction of a second, so that tests don't wait. Tests must not
/// assert times.
#[must_use]
pub fn quick() -> GroupConfig {
    GroupConfig {
        heartbeat_interval: Duration::from_millis(40),
        election_timeout: (Duration::from_millis(150), Duration::from_millis(300)),
        ..GroupConfig::default()
    }
}

impl<S: StateMachine + Default> Cluster<S> {
    /// Starts the nodes on empty disks.
    pub async fn start(config: GroupConfig) -> Self {
        let dirs = NODES.into_iter().map(|n| (n, tempfile::tempdir().unwrap())).collect();
        let mut cluster = Self { mesh: Mesh::default(), nodes: BTreeMap::new(), config, dirs, starts: 0 };
        for node in NODES {
            cluster.start_node(node).await;
        }
        cluster
    }

    /// Starts a node from its disk.
    pub async fn start_node(&mut self, id: NodeId) {
        self.start_node_on(id, Arc::new(RealDisk)).await;
    }

    /// Starts a node on a disk that may be made to fail.
    pub async fn start_node_on(&mut self, id: NodeId, disk: Arc<dyn Disk>) {
        let dir = self.dirs[&id].path();
        let wal = loop {
            match Wal::open(Config::new(dir), disk.clone()) {
                // Some task of the node's last start still holds the lock.
                Err(OpenError::Locked { .. }) => tiebeam_world::sleep(Duration::from_millis(1)).await,
                opened => break opened.unwrap().0,
            }
        };
        let snapshots = SnapshotStore::open(dir, disk.clone()).unwrap();
        self.starts += 1;
        let starts = Starts::load(dir, disk, Incarnation(self.starts)).unwrap();
        let is_verified = starts.is_verified.subscribe();
        let groups = Groups::start_verified(id, Arc::new(wal), snapshots, self.mesh.of(id, Role::Core), starts);
        // So one group is enough to test a leader that hibernates.
        groups.limit_idle_leaders(0);
        self.mesh.heal(id);
        let group = groups.open(GROUP, &NODES, self.config.clone(), S::default).await.unwrap();
        let membership_task = spawn_membership_task(groups.clone());
        self.nodes.insert(id, Node { groups, group, is_verified, _membership_task: membership_task });
    }

    /// Stops a node without notifying the others.
    pub async fn stop_node(&mut self, id: NodeId) {
        self.mesh.cut_off(id);
        let node = self.nodes.remove(&id).unwrap();
        node.groups.stop().await;
    }

    /// Returns the data directory of a node.
    #[must_use]
    pub fn dir(&self, id: NodeId) -> &Path {
        self.dirs[&id].path()
    }

    /// Gives a node that is stopped an empty disk.
    pub fn lose_disk(&mut self, id: NodeId) {
        assert!(!self.nodes.contains_key(&id), "node {id} runs");
        self.dirs.insert(id, tempfile::tempdir().unwrap());
    }

    /// Copies the disk of a node that is stopped.
    #[must_use]
    pub fn copy_disk(&self, id: NodeId) -> tempfile::TempDir {
        assert!(!self.nodes.contains_key(&id), "node {id} runs");
        copy(self.dirs[&id].path())
    }

    /// Copies the disk of a node while it runs, as a snapshot of its machine does.
    #[must_use]
    pub fn snapshot_disk(&self, id: NodeId) -> tempfile::TempDir {
        copy(self.dirs[&id].path())
    }

    /// Gives a node that is stopped another disk.
    pub fn replace_disk(&mut self, id: NodeId, disk: tempfile::TempDir) {
        assert!(!self.nodes.contains_key(&id), "node {id} runs");
        self.dirs.insert(id, disk);
    }

    /// Simulates a power loss on all nodes, and restarts them from what is on their disks at this moment. Values that
    /// would be written with a later batch are lost.
    pub async fn lose_power(self) -> Self {
        let dirs = self.dirs.iter().map(|(id, dir)| (*id, copy(dir.path()))).collect();
        let mut after = Self {
            mesh: Mesh::default(),
            nodes: BTreeMap::new(),
            config: self.config.clone(),
            dirs,
            starts: self.starts,
        };

        for id in self.nodes.keys() {
            self.mesh.cut_off(*id);
        }
        for node in self.nodes.into_values() {
            node.groups.stop().await;
        }

        for id in NODES {
            after.start_node(id).await;
        }
        after
    }

    /// Waits until a node leads and has applied all committed entries.
    pub async fn leader(&self) -> NodeId {
        let leaders = self.nodes.iter().map(|(id, node)| {
            Box::pin(async {
                node.group.wait_until_leader().await;
                *id
            })
        });
        futures::future::select_all(leaders).await.0
    }

    /// Waits until each node knows that all nodes are voters.
    pub async fn everyone_votes(&self) {
        for node in self.nodes.values() {
            while node.groups.status()[0].members != NODES {
                tiebeam_world::sleep(Duration::from_millis(5)).await;
            }
        }
    }

    /// Waits until the start of each node is [verified](Starts). A node that is cut off earlier can't tell whether its
    /// disk is an older copy, so no replica that it opens with a log takes part.
    pub async fn everyone_is_verified(&self) {
        for node in self.nodes.values() {
            node.is_verified.clone().wait_for(|is_verified| *is_verified).await.unwrap();
        }
    }

    /// Returns a client on a node that holds no replica.
    #[must_use]
    pub fn client(&self) -> (Client, Route) {
        let transport = self.mesh.of(NodeId(99), Role::Edge);
        (Client::new(transport), Route { group: GROUP, replicas: NODES.to_vec() })
    }

    /// Waits until all running replicas have applied the same number of entries.
    pub async fn settled(&self) {
        let most = self.nodes.values().map(|n| n.group.applied()).max().unwrap();
        for node in self.nodes.values() {
            node.group.applied_past(most - 1).await;
        }
    }
}

/// Makes the members with which each group was opened its holders.
fn spawn_membership_task(groups: Groups) -> TaskGuard {
    let reconcile = async move {
        loop {
            groups.move_replicas(groups.set_holders(|_, _| None), |_, _| None).await;
            tiebeam_world::sleep(Duration::from_millis(50)).await;
        }
    };
    tiebeam_world::spawn("test.membership", reconcile).into_guard()
}

/// Copies a node's directory while it may be written. If a file is renamed or removed during the copy, starts again,
/// because the copy might have neither the old nor the new file.
fn copy(dir: &Path) -> tempfile::TempDir {
    fn files(from: &Path, to: &Path) -> io::Result<()> {
        fs::create_dir_all(to)?;
        for entry in fs::read_dir(from)? {
            let entry = entry?;
            let to = to.join(entry.file_name());
            if entry.file_type()?.is_dir() {
                files(&entry.path(), &to)?
            } else {
                fs::write(to, read_unchanged(&entry.path())?)?
            }
        }
        Ok(())
    }

    loop {
        let to = tempfile::tempdir().unwrap();
        match files(dir, to.path()) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            copied => {
                copied.unwrap();
                return to;
            }
        }
    }
}

/// Reads a file until two reads agree. A single one may miss a record and see the next, which no power loss leaves.
fn read_unchanged(path: &Path) -> io::Result<Vec<u8>> {
    let mut before = fs::read(path)?;
    loop {
        let now = fs::read(path)?;
        if now.starts_with(&before) {
            return Ok(before);
        }
        before = now;
    }
}
