//! Nodes that tests can start, kill and restart.

use std::future::Future;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::Duration;

use futures::FutureExt;
use tiebeam_actor::System;
use tiebeam_cluster::{Cluster, Config, MemberEvent, MemberEvents, StartError, Voters};
use tiebeam_net::ca::Authority;
use tiebeam_net::{Cookie, Credentials, Identity};
use tiebeam_wait::Wait;
use tiebeam_wire::{Incarnation, NodeId, Role};
use tokio::runtime::Runtime;

static AUTHORITY: LazyLock<Authority> = LazyLock::new(|| Authority::ephemeral("skies").unwrap());

pub(crate) fn net(node: u64, incarnation: u64, role: Role) -> tiebeam_net::Config {
    let identity = Identity { node: NodeId(node), name: format!("node-{node}"), role, cluster: "skies".into() };
    let issued = AUTHORITY.issue(identity).unwrap();
    let credentials =
        Credentials::from_pem(AUTHORITY.pem().as_bytes(), issued.certificate.as_bytes(), issued.key.as_bytes());
    tiebeam_net::Config::new("127.0.0.1:0".parse().unwrap(), Incarnation(incarnation), credentials.unwrap(), cookie())
}

/// Like [`config`], for a confined edge.
pub(crate) fn confined(node: u64, seeds: &[SocketAddr]) -> Config {
    let mut config = config(node, Role::Edge, seeds);
    let issued = AUTHORITY.issue_confined(config.net.credentials.identity().clone()).unwrap();
    let authority = AUTHORITY.pem().as_bytes();
    config.net.credentials =
        Credentials::from_pem(authority, issued.certificate.as_bytes(), issued.key.as_bytes()).unwrap();
    config
}

/// Returns a cookie that is unique to the current test. Tests run concurrently and use the same node ids. With a
/// shared cookie, a node could connect to a node of another test that reuses the port of a killed one.
fn cookie() -> Cookie {
    // The test's thread is named after the test.
    let test = std::thread::current().name().unwrap_or_default().to_owned();
    Cookie::new(format!("a secret of the test {test}")).unwrap()
}

/// Returns an address that no other test uses, for a node whose address must be known before it starts.
pub(crate) fn claim_address() -> SocketAddr {
    SocketAddr::from((tiebeam_world::testkit::claim_loopback_address(), 4400))
}

/// Returns a configuration with short intervals and the given `seeds`.
pub(crate) fn config(node: u64, role: Role, seeds: &[SocketAddr]) -> Config {
    let mut config = Config::new(net(node, 1, role));
    config.net.keep_alive_interval = Duration::from_millis(300);
    config.gossip_interval = Duration::from_millis(50);
    config.seeds = seeds.iter().copied().map(Into::into).collect();
    config
}

/// Like [`config`], with voters and a short lease time.
pub(crate) fn voting(node: u64, voters: &[u64], seeds: &[SocketAddr]) -> Config {
    let mut config = config(node, Role::Core, seeds);
    config.voters = Voters { version: 0, nodes: voters.iter().copied().map(NodeId).collect() };
    config.lease_time = Duration::from_millis(1500);
    config
}

/// Starts nodes 1 to 3, which are all voters.
pub(crate) async fn three() -> [Host; 3] {
    let one = Host::start(voting(1, &[1, 2, 3], &[])).await.unwrap();
    let two = Host::start(voting(2, &[1, 2, 3], &[one.address()])).await.unwrap();
    let three = Host::start(voting(3, &[1, 2, 3], &[one.address()])).await.unwrap();
    all_joined(&[&one, &two, &three]).await;
    [one, two, three]
}

/// A running node. Dropping it kills it: its tasks stop at once, and nothing more is sent.
pub(crate) struct Host {
    pub(crate) cluster: Cluster,
    pub(crate) system: System,
    runtime: Option<Runtime>,
}

impl Host {
    pub(crate) async fn start(config: Config) -> Result<Self, StartError> {
        // With a single worker, no task still sends while another one is stopped.
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let system = System::new(config.net.credentials.identity().node, config.net.incarnation);
        let started = runtime.spawn_here(Cluster::start(config, system.clone())).await;
        match started {
            Ok(cluster) => Ok(Self { cluster, system, runtime: Some(runtime) }),
            Err(error) => {
                runtime.shutdown_background();
                Err(error)
            }
        }
    }

    pub(crate) async fn core(node: u64, seeds: &[SocketAddr]) -> Self {
        Self::start(config(node, Role::Core, seeds)).await.unwrap()
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.cluster.local_addr()
    }

    pub(crate) fn node(&self) -> NodeId {
        self.cluster.node()
    }

    /// Waits until the node has `count` connections. If two nodes have dialled each other, the connection that they
    /// have refused still counts while it closes.
    pub(crate) async fn wait_for_connections(&self, count: usize) {
        let what = format!("{} to have {count} connections", self.node());
        WAIT.until_true(&what, || self.cluster.connection_count() == count).await;
    }

    /// Runs `work` on the node's runtime.
    pub(crate) async fn run<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        self.runtime.as_ref().unwrap().spawn_here(work).await
    }

    /// Kills the node and restarts it at the same address. Its port may take a moment to become available.
    pub(crate) async fn restart(self, mut config: Config) -> Self {
        config.net.listen = self.address();
        drop(self);
        loop {
            match Self::start(config.clone()).await {
                Ok(host) => return host,
                Err(StartError::Listen(_)) => tiebeam_world::sleep(Duration::from_millis(5)).await,
                Err(error) => panic!("{error}"),
            }
        }
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            // Its worker polls further tasks until it notices the shutdown, so wait for it. No task may do that itself.
            std::thread::scope(|scope| drop(scope.spawn(|| runtime.shutdown_timeout(Duration::from_secs(5)))));
        }
    }
}

trait SpawnHere {
    async fn spawn_here<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T;
}

impl SpawnHere for Runtime {
    async fn spawn_here<T: Send + 'static>(&self, work: impl Future<Output = T> + Send + 'static) -> T {
        let task = {
            let _entered = self.enter();
            tiebeam_world::spawn("test.host", work)
        };
        task.await.unwrap()
    }
}

/// How long tests wait for an expected event. It is much longer than necessary.
const WAIT_MAX: Duration = Duration::from_secs(30);

pub(crate) const WAIT: Wait = Wait::secs(WAIT_MAX.as_secs()).every_ms(5);

pub(crate) async fn soon<T>(what: &str, future: impl Future<Output = T>) -> T {
    tiebeam_world::timeout(WAIT_MAX, future).await.unwrap_or_else(|_| panic!("timed out waiting for {what}"))
}

/// Returns the next event in short form: `up n2 i1`, `down n2 i1` or `end`.
pub(crate) async fn next(events: &mut MemberEvents) -> String {
    match soon("a change of members", events.next()).await {
        Some(MemberEvent::Up(member)) => format!("up {} {}", member.node, member.incarnation),
        Some(MemberEvent::Down(node, incarnation)) => format!("down {node} {incarnation}"),
        None => "end".to_owned(),
    }
}

/// Returns whether no event is waiting.
pub(crate) fn is_quiet(events: &mut MemberEvents) -> bool {
    events.next().now_or_never().is_none()
}

/// Waits until all `hosts` are connected to each other.
pub(crate) async fn all_joined(hosts: &[&Host]) {
    WAIT.until_true("all nodes to be connected", || {
        hosts.iter().all(|host| {
            let live = host.cluster.members().into_iter().filter(|member| member.live).count();
            live == hosts.len()
        })
    })
    .await;
}
