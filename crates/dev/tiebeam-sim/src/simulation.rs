//! Runs whole nodes on one thread and on virtual time, which jumps from event to event.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_cluster::{Cluster, Config, Voters};
use tiebeam_net::ca::{Authority, AuthorityError};
use tiebeam_net::{Cookie, Credentials, Identity};
use tiebeam_wire::{Incarnation, NodeId, Role};
use tracing::Level;
use tracing::subscriber::DefaultGuard;

use crate::clock::Clock;
use crate::environment::Environment;
use crate::interpose;
use crate::log_subscriber::LogSubscriber;
use crate::network::Network;
use crate::node_context::NodeContext;
use crate::sim_node::SimNode;
use crate::socket::address;

/// A second in nanoseconds.
pub const SECOND: u64 = 1_000_000_000;
pub(crate) const CLUSTER: &str = "skies";
/// The number of nodes that serve as seeds for the others.
const SEED_NODES: usize = 2;

/// Starts the workloads whenever a node starts.
pub type Work = Arc<dyn Fn(NodeContext) -> BoxFuture<'static, ()> + Send + Sync>;

/// A cluster and its network. Use it only within [`run_simulated`].
pub struct Simulation {
    env: Arc<Environment>,
    nodes: Arc<[NodeId]>,
    hosts: BTreeMap<NodeId, SimNode>,
    credentials: BTreeMap<NodeId, Credentials>,
    /// How many of the last cores don't vote at first.
    spares: usize,
    /// Over how many zones the nodes are spread in turn; 0 if they name none.
    zones: u64,
    /// Whether each node is configured with the addresses of all founders, beside its seeds.
    has_configured_founders: bool,
    work: Work,
    _traces: DefaultGuard,
}

impl fmt::Debug for Simulation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Simulation").field("hosts", &self.hosts).finish_non_exhaustive()
    }
}

/// Runs `simulate` on a thread of its own, whose clocks and entropy depend only on `seed`.
///
/// # Panics
/// If `simulate` panics.
pub fn run_simulated<T: Send + 'static>(seed: u64, simulate: impl FnOnce() -> T + Send + 'static) -> T {
    let simulated = move || {
        interpose::begin(seed);
        let clock = Clock::new();
        interpose::set_clocks(clock.monotonic(0), clock.wall(0));
        tiebeam_world::seed(seed);
        tiebeam_world::run_blocking_inline();
        // Initializes the process-wide start time before any node changes the clock.
        let _ = tiebeam_world::now();

        let result = simulate();
        interpose::end();
        result
    };

    let thread = std::thread::Builder::new().name("simulation".to_owned()).stack_size(8 << 20).spawn(simulated);
    let joined = thread.map(std::thread::JoinHandle::join);
    match joined {
        Ok(Ok(result)) => result,
        Ok(Err(panic)) => std::panic::resume_unwind(panic),
        Err(error) => panic!("no thread for the simulation: {error}"),
    }
}

impl Simulation {
    /// Creates a cluster of `count` cores that are not running. `work` starts whenever a node starts. Events of `level`
    /// and above are logged.
    ///
    /// # Errors
    /// [`AuthorityError`] if the certificates can't be created.
    pub fn new(seed: u64, count: u64, level: Level, work: Work) -> Result<Self, AuthorityError> {
        Self::with_roles(seed, count, count, level, work)
    }

    /// Creates a cluster as [`Simulation::new`] does, but only the first `cores` nodes are cores; the others are edges.
    ///
    /// # Errors
    /// As [`Simulation::new`].
    pub fn with_roles(seed: u64, count: u64, cores: u64, level: Level, work: Work) -> Result<Self, AuthorityError> {
        let env = Environment::new(seed);
        let traces = tracing::subscriber::set_default(LogSubscriber { env: Arc::clone(&env), level });

        let nodes: Arc<[NodeId]> = (1..=count).map(NodeId).collect();
        let authority = Authority::ephemeral(CLUSTER)?;
        let role = |node: &NodeId| if node.0 <= cores { Role::Core } else { Role::Edge };
        let credentials = nodes.iter().map(|node| Ok((*node, credentials(&authority, *node, role(node))?)));
        let credentials = credentials.collect::<Result<_, AuthorityError>>()?;

        let hosts = nodes.iter().map(|node| (*node, SimNode::new(*node))).collect();
        Ok(Self {
            env,
            nodes,
            hosts,
            credentials,
            spares: 0,
            zones: 0,
            has_configured_founders: false,
            work,
            _traces: traces,
        })
    }

    /// Makes the last `spares` cores spares, which don't vote until they are added.
    #[must_use]
    pub const fn with_spares(mut self, spares: usize) -> Self {
        self.spares = spares;
        self
    }

    /// Spreads the nodes over `zones` zones in turn. With 0, they name no zone.
    #[must_use]
    pub const fn with_zones(mut self, zones: u64) -> Self {
        self.zones = zones;
        self
    }

    /// Configures each node with the addresses of all founders, as `cluster.cores` does.
    #[must_use]
    pub(crate) const fn with_configured_founders(mut self) -> Self {
        self.has_configured_founders = true;
        self
    }

    /// Adds a machine that has the id and the certificate of the node `original`, and an address of its own. The other
    /// methods and the network know it by the number `machine`.
    pub(crate) fn add_copy(&mut self, machine: NodeId, original: NodeId) {
        self.credentials.insert(machine, self.credentials[&original].clone());
        self.hosts.insert(machine, SimNode::new(machine));
    }

    /// Starts a node with a new incarnation. Does nothing if the node is running.
    pub fn start(&mut self, node: NodeId) {
        let founders = self.cores().count() - self.spares;
        let founders: BTreeSet<NodeId> = self.cores().take(founders).collect();
        let now = self.now();
        let incarnation = self.next_incarnation(node);
        let Some(host) = self.hosts.get_mut(&node).filter(|host| !host.is_up()) else { return };

        let cookie = Cookie::new("a secret of the simulation").expect("the cookie is long enough");
        let mut net = tiebeam_net::Config::new(address(node), incarnation, self.credentials[&node].clone(), cookie);
        net.advertise = Some(address(node));
        let mut config = Config::new(net);

        // Like a real node, it remembers which other nodes were not removed.
        let removed = self.env.state().removed.clone();
        let remaining = self.nodes.iter().filter(|node| !removed.contains(node));
        config.seeds = remaining.take(SEED_NODES).map(|node| address(*node).into()).collect();
        if self.has_configured_founders {
            config.peers = founders.iter().map(|founder| (*founder, address(*founder).into())).collect();
        }

        config.voters = Voters { version: 0, nodes: founders };
        config.zone = node.0.checked_rem(self.zones).map(|zone| format!("zone-{zone}")).unwrap_or_default();

        self.env.log(node, format!("starts as {incarnation}"));
        self.env.state().current_node = node;
        let work = Arc::clone(&self.work);
        host.start(now, config, &self.nodes, &self.env, move |node_ctx| work(node_ctx).boxed());
        self.env.state().current_node = NodeId(0);
    }

    /// A real incarnation comes from the wall clock, so it also exceeds those of the node's copies.
    fn next_incarnation(&self, machine: NodeId) -> Incarnation {
        let node_on = |machine: &NodeId| self.credentials.get(machine).map(|credentials| credentials.identity().node);
        let hosts = self.hosts.values().filter(|host| node_on(&host.node) == node_on(&machine));
        Incarnation(hosts.map(|host| host.incarnation.0).max().unwrap_or(0) + 1)
    }

    /// Starts a task on a node. Does nothing if the node isn't running.
    pub(crate) fn spawn(&mut self, node: NodeId, task: BoxFuture<'static, ()>) {
        let now = self.now();
        if let Some(host) = self.hosts.get_mut(&node) {
            host.spawn(now, task);
        }
    }

    /// Crashes a node.
    pub fn crash(&mut self, node: NodeId) {
        let now = self.now();
        self.resume(node);
        let Some(host) = self.hosts.get_mut(&node).filter(|host| host.is_up()) else { return };
        self.env.log(node, "crashes".to_owned());
        self.env.state().current_node = node;
        host.crash(now);
        self.env.state().current_node = NodeId(0);
    }

    /// Pauses a node, as SIGSTOP does. Its clocks continue.
    pub fn pause(&mut self, node: NodeId) {
        let now = self.now();
        if let Some(host) = self.hosts.get_mut(&node).filter(|host| host.is_up() && host.paused_at.is_none()) {
            host.paused_at = Some(now);
            self.env.log(node, "is paused".to_owned());
        }
    }

    /// Resumes a paused node.
    pub fn resume(&mut self, node: NodeId) {
        let now = self.now();
        let Some(paused_at) = self.hosts.get_mut(&node).and_then(|host| host.paused_at.take()) else { return };
        *self.env.state().paused_nanos.entry(node).or_default() += now - paused_at;
        self.env.log(node, "resumes".to_owned());
    }

    /// Hangs a node's disk: writes to its log neither end nor fail. A restart doesn't help.
    pub fn hang_disk(&mut self, node: NodeId) {
        self.env.state().hung_disks.insert(node);
    }

    /// Lets a hung disk go on.
    pub fn release_disk(&mut self, node: NodeId) {
        self.env.state().hung_disks.remove(&node);
    }

    /// Makes a node's clock run fast by `fast_ppm` millionths, or slow if negative.
    pub fn set_rate(&mut self, node: NodeId, fast_ppm: i32) {
        self.change_clock(node, format!("clock is {fast_ppm} ppm fast"), |clock, now| clock.set_rate(now, fast_ppm));
    }

    /// Makes a node's monotonic clock jump forward.
    pub fn jump(&mut self, node: NodeId, ahead_nanos: u64) {
        *self.env.state().paused_nanos.entry(node).or_default() += ahead_nanos;
        let text = format!("clock jumps by {} ms", ahead_nanos / 1_000_000);
        self.change_clock(node, text, |clock, now| clock.jump(now, ahead_nanos));
    }

    /// Sets a node's wall clock ahead of the true time, or behind it if negative.
    pub fn set_wall(&mut self, node: NodeId, ahead_nanos: i64) {
        let text = format!("wall clock is set {} s ahead", ahead_nanos / 1_000_000_000);
        self.change_clock(node, text, |clock, _| clock.set_wall(ahead_nanos));
    }

    fn change_clock(&mut self, node: NodeId, text: String, change: impl FnOnce(&mut Clock, u64)) {
        let now = self.now();
        if let Some(host) = self.hosts.get_mut(&node) {
            change(&mut host.clock, now);
            host.clock_changed(now);
            self.env.log(node, text);
        }
    }

    /// Changes the network.
    pub fn network<T>(&mut self, change: impl FnOnce(&mut Network) -> T) -> T {
        change(&mut self.env.state().network)
    }

    /// Runs until `end`, or until an invariant is violated.
    pub fn run_until(&mut self, end: u64) {
        while self.env.state().failure.is_none() {
            let due = self.hosts.values().filter(|host| host.paused_at.is_none()).map(|host| host.due);
            let arrives = self.env.state().network.next();
            let next = due.chain(arrives).min().unwrap_or(u64::MAX).max(self.now());
            if next > end {
                self.env.state().now = end;
                return;
            }

            self.env.state().now = next;
            self.deliver(next);
            for host in self.hosts.values_mut().filter(|host| host.paused_at.is_none() && host.due <= next) {
                self.env.state().current_node = host.node;
                host.run(next);
            }
            self.env.state().current_node = NodeId(0);

            let exited = std::mem::take(&mut self.env.state().exited);
            for node in exited {
                self.crash(node);
                self.start(node);
            }
        }
    }

    fn deliver(&mut self, now: u64) {
        loop {
            let mut state = self.env.state();
            let Some(datagram) = state.network.take(now) else { return };
            // A datagram to a node that isn't running is lost.
            let Some(host) = self.hosts.get_mut(&datagram.to) else { continue };
            let Some(socket) = host.socket().cloned() else { continue };
            state.arrived(&datagram);
            drop(state);
            socket.put(datagram);
            host.due = host.due.min(now);
        }
    }

    /// Returns the time since the start of the simulation in nanoseconds.
    #[must_use]
    pub fn now(&self) -> u64 {
        self.env.now()
    }

    /// Returns the state that the nodes share with the simulation.
    #[must_use]
    pub fn env(&self) -> &Arc<Environment> {
        &self.env
    }

    /// Returns all nodes, running or not.
    #[must_use]
    pub fn nodes(&self) -> &Arc<[NodeId]> {
        &self.nodes
    }

    /// Returns all cores, running or not.
    pub fn cores(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().copied().filter(|node| self.credentials[node].identity().role == Role::Core)
    }

    /// Returns whether the node is running.
    #[must_use]
    pub fn is_up(&self, node: NodeId) -> bool {
        self.hosts.get(&node).is_some_and(SimNode::is_up)
    }

    /// Returns the latest incarnation of a node.
    #[must_use]
    pub fn incarnation(&self, node: NodeId) -> Incarnation {
        self.hosts.get(&node).map_or(Incarnation(0), |host| host.incarnation)
    }

    /// Returns the cluster handle of a node; `None` if the node isn't running or hasn't opened its socket yet.
    #[must_use]
    pub fn cluster(&self, node: NodeId) -> Option<&Cluster> {
        self.hosts.get(&node)?.cluster()
    }

    /// Returns whether `node` considers the latest incarnations of all `others` live.
    #[must_use]
    pub fn sees(&self, node: NodeId, others: &[NodeId]) -> bool {
        let Some(cluster) = self.cluster(node) else { return false };
        let live: BTreeMap<NodeId, Incarnation> = cluster
            .members()
            .into_iter()
            .filter(|member| member.live)
            .map(|member| (member.node, member.incarnation))
            .collect();
        others.iter().all(|other| live.get(other) == Some(&self.incarnation(*other)))
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        for host in self.hosts.values_mut() {
            host.crash(self.env.now());
        }
    }
}

pub(crate) fn node_name(node: NodeId) -> String {
    format!("node-{}", node.0)
}

fn credentials(authority: &Authority, node: NodeId, role: Role) -> Result<Credentials, AuthorityError> {
    let identity = Identity { node, name: node_name(node), role, cluster: CLUSTER.to_owned() };
    let issued = authority.issue(identity)?;
    let credentials =
        Credentials::from_pem(authority.pem().as_bytes(), issued.certificate.as_bytes(), issued.key.as_bytes());
    Ok(credentials.expect("the authority has just issued them"))
}
