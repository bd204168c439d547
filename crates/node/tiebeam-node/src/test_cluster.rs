//! Runs a cluster in the process of a test, and breaks it on request.

mod network;
mod own_runtime;

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use self::network::{Addresses, Network};
use self::own_runtime::OwnRuntime;
use crate::builder::NodeBuilder;
use crate::error::StartError;
use crate::handle::Handle;
use crate::local::{self, LocalError, LocalNode, Ports};
use crate::node::Node;
use crate::temporary_dir::TemporaryDir;

/// How far the port at which a node listens lies above the one at which the others reach it.
const PRIVATE_PORT_OFFSET: u16 = 100;
/// How long [`TestCluster::ready`] waits.
const READY_TIME_MAX: Duration = Duration::from_secs(60);
const READY_CHECK_INTERVAL: Duration = Duration::from_millis(20);

/// Runs several nodes in the process of a test, which can split their network, and kill, stop and update them.
///
/// The nodes are called `core-1`, `core-2`, and so on, and `edge-1`, `edge-2`, and so on. They are real nodes on real
/// time, with QUIC on a loopback address and their data in a temporary directory. Nothing needs root. Dropping the cluster
/// ends them and removes their data.
///
/// ```no_run
/// # use tiebeam_node::{StartError, TestCluster};
/// # async fn example() -> Result<(), StartError> {
/// let mut cluster = TestCluster::start(3, 1, |_name, node| node).await?;
///
/// cluster.split(&["core-1"]);
/// // The other cores are a majority, and go on.
/// cluster.node("edge-1").kv().put("greeting", "hello").await.expect("a majority");
/// cluster.heal();
///
/// cluster.kill("core-2").await;
/// cluster.restart("core-2").await?;
/// cluster.ready().await;
/// # Ok(())
/// # }
/// ```
///
/// All methods panic at a name that no node has.
pub struct TestCluster {
    members: Vec<Member>,
    network: Network,
    /// The last field, so that the data is removed after the nodes have ended.
    _dir: TemporaryDir,
}

/// Adds a test's applications and settings to the builder of the node with this name.
type Configure = Arc<dyn Fn(&str, NodeBuilder) -> NodeBuilder + Send + Sync>;

struct Member {
    files: LocalNode,
    configure: Configure,
    running: Option<Running>,
}

struct Running {
    node: Node,
    /// After the node, whose destructors may need it.
    runtime: OwnRuntime,
}

impl TestCluster {
    /// Starts 1 to 9 cores and up to 16 edges, and waits until they are [ready](TestCluster::ready).
    ///
    /// `configure` is called at each start of a node, with its name. It adds applications and settings, as in
    /// `|_, node| node.app(Shop)`.
    ///
    /// # Errors
    /// [`StartError`] of the first node that doesn't start.
    ///
    /// # Panics
    /// As [`TestCluster::ready`].
    pub async fn start(
        cores: usize,
        edges: usize,
        configure: impl Fn(&str, NodeBuilder) -> NodeBuilder + Send + Sync + 'static,
    ) -> Result<Self, StartError> {
        let mut cluster = Self::lay_out(cores, edges, &(Arc::new(configure) as Configure))?;
        for member in &mut cluster.members {
            member.start().await?;
        }
        cluster.ready().await;
        Ok(cluster)
    }

    fn lay_out(cores: usize, edges: usize, configure: &Configure) -> Result<Self, LocalError> {
        let dir = TemporaryDir::new()?;
        let nodes = local::lay_out(dir.path(), cores, edges, Ports::Free, |_| String::new())?;

        let addresses: Vec<Addresses> = nodes.iter().map(addresses_of).collect();
        let network = Network::start(&addresses);
        let network = network.map_err(|(address, source)| LocalError::InUse { address, what: "quic", source })?;

        let member = |files| Member { files, configure: Arc::clone(configure), running: None };
        Ok(Self { members: nodes.into_iter().map(member).collect(), network, _dir: dir })
    }

    /// Returns the handle of a node. It belongs to this run of the node, so ask again after a restart.
    ///
    /// # Panics
    /// If the node doesn't run.
    #[must_use]
    #[track_caller]
    pub fn node(&self, name: &str) -> Handle {
        match &self.members[self.index_of(name)].running {
            Some(running) => running.node.handle().clone(),
            None => panic!("node {name} doesn't run; hint: restart it"),
        }
    }

    /// Waits until all running nodes are ready and see each other. A node that is ready has started its applications.
    ///
    /// # Panics
    /// After a minute, with the reasons. So heal a split first, and keep a majority of the cores running.
    pub async fn ready(&self) {
        let deadline = tiebeam_world::now() + READY_TIME_MAX;
        loop {
            let reasons = self.reasons_not_to_be_ready();
            if reasons.is_empty() {
                return;
            }
            assert!(tiebeam_world::now() < deadline, "cluster isn't ready after {READY_TIME_MAX:?}: {reasons:#?}");
            tiebeam_world::sleep(READY_CHECK_INTERVAL).await;
        }
    }

    fn reasons_not_to_be_ready(&self) -> Vec<String> {
        let nodes: Vec<&Node> = self.members.iter().filter_map(|member| Some(&member.running.as_ref()?.node)).collect();

        let mut reasons = Vec::new();
        for node in &nodes {
            let name = node.handle().name();
            reasons.extend(node.health().reasons.iter().map(|reason| format!("{name}: {reason}")));

            let unseen = nodes.iter().filter(|other| !sees(node.handle(), other.handle()));
            reasons.extend(unseen.map(|other| format!("{name}: it doesn't see {}", other.handle().name())));
        }
        reasons
    }

    /// Cuts the network between these nodes and all others. They notice it after a few seconds, as in a real split. A
    /// further call splits off a further side.
    #[track_caller]
    pub fn split(&self, names: &[&str]) {
        let indexes: Vec<usize> = names.iter().map(|name| self.index_of(name)).collect();
        tracing::info!(?names, "test splits the network");
        self.network.split(&indexes);
    }

    /// Ends all splits. The nodes connect again by themselves.
    pub fn heal(&self) {
        tracing::info!("test heals the network");
        self.network.heal();
    }

    /// Ends a node as if its machine had died: no actor runs its `terminate`, and the other nodes only notice its silence.
    /// What it has written to its files stays. Does nothing if it doesn't run.
    pub async fn kill(&mut self, name: &str) {
        let index = self.index_of(name);
        let Some(Running { node, runtime }) = self.members[index].running.take() else { return };

        tracing::info!(name, "test kills a node");
        self.network.unplug(index);
        runtime.run(node.crash()).await;
    }

    /// Stops a node gracefully, as [`Node::stop`] does. Does nothing if it doesn't run.
    pub async fn stop(&mut self, name: &str) {
        let index = self.index_of(name);
        let Some(Running { node, runtime }) = self.members[index].running.take() else { return };

        tracing::info!(name, "test stops a node");
        runtime.run(node.stop()).await;
    }

    /// Starts a node again with its data, after a graceful stop if it still runs. Doesn't wait until it is
    /// [ready](TestCluster::ready), which it can't become in a minority.
    ///
    /// # Errors
    /// [`StartError`] with the cause. The node doesn't run then.
    pub async fn restart(&mut self, name: &str) -> Result<(), StartError> {
        self.stop(name).await;

        let index = self.index_of(name);
        self.network.plug_in(index);
        self.members[index].start().await
    }

    /// [Restarts](TestCluster::restart) a node with other applications or settings, as a rolling update does. Later
    /// restarts keep them.
    ///
    /// # Errors
    /// As [`TestCluster::restart`].
    pub async fn update(
        &mut self,
        name: &str,
        configure: impl Fn(NodeBuilder) -> NodeBuilder + Send + Sync + 'static,
    ) -> Result<(), StartError> {
        let index = self.index_of(name);
        self.members[index].configure = Arc::new(move |_, builder| configure(builder));
        self.restart(name).await
    }

    #[track_caller]
    fn index_of(&self, name: &str) -> usize {
        match self.members.iter().position(|member| member.files.name == name) {
            Some(index) => index,
            None => panic!("no node is called {name:?}; the cluster has {:?}", self.names()),
        }
    }

    fn names(&self) -> Vec<&str> {
        self.members.iter().map(|member| member.files.name.as_str()).collect()
    }
}

impl Drop for TestCluster {
    fn drop(&mut self) {
        // Actors run on threads of their own, which would outlive the runtimes.
        for running in self.members.iter().filter_map(|member| member.running.as_ref()) {
            running.node.kill_actors();
        }
    }
}

impl fmt::Debug for TestCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TestCluster").field("nodes", &self.names()).finish_non_exhaustive()
    }
}

impl Member {
    async fn start(&mut self) -> Result<(), StartError> {
        let name = &self.files.name;
        let Addresses { public, private } = addresses_of(&self.files);
        let builder = (self.configure)(name, Node::builder())
            .config_file(&self.files.config)
            .set("listen.quic", private.to_string())
            .set("listen.advertise", public.to_string());

        let runtime = OwnRuntime::new(name).map_err(|source| LocalError::Process { name: name.clone(), source })?;
        let node = runtime.run(builder.start()).await?;
        self.running = Some(Running { node, runtime });
        Ok(())
    }
}

fn addresses_of(node: &LocalNode) -> Addresses {
    let private = SocketAddr::new(node.quic.ip(), node.quic.port() + PRIVATE_PORT_OFFSET);
    Addresses { public: node.quic, private }
}

/// Returns whether `node` counts the present run of `other` among its live members.
fn sees(node: &Handle, other: &Handle) -> bool {
    let other = other.system();
    let members = node.cluster().members();
    members.iter().any(|member| member.live && member.node == other.node() && member.incarnation == other.incarnation())
}
