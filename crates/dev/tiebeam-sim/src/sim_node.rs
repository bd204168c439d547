//! A simulated node. It has its own runtime with a real actor system and a real cluster, and runs until it has nothing
//! left to do.

use std::cell::RefCell;
use std::fmt;
use std::future::poll_fn;
use std::sync::{Arc, OnceLock};
use std::task::{Poll, Waker};
use std::time::Duration;

use tiebeam_actor::System;
use tiebeam_cluster::{Cluster, Config};
use tiebeam_wire::{Incarnation, NodeId};
use tokio::runtime::{Builder, Runtime};

use crate::clock::Clock;
use crate::environment::Environment;
use crate::interpose;
use crate::node_context::NodeContext;
use crate::socket::SimSocket;

/// How long a runtime without timers sleeps. It is longer than any handler computes.
const DAY: Duration = Duration::from_hours(24);

thread_local! {
    /// Wakes the future that [`SimNode::run`] blocks on.
    static ROOT: RefCell<Option<Waker>> = const { RefCell::new(None) };
}

/// A node, running or not.
pub(crate) struct SimNode {
    pub(crate) node: NodeId,
    /// That of its last start, which it keeps after a crash; 0 before the first start.
    pub(crate) incarnation: Incarnation,
    pub(crate) clock: Clock,
    /// When it was paused, if it is.
    pub(crate) paused_at: Option<u64>,
    /// When the node needs to run next, unless a datagram arrives earlier.
    pub(crate) due: u64,
    running: Option<Running>,
}

struct Running {
    runtime: Runtime,
    socket: Arc<SimSocket>,
    cluster: Arc<OnceLock<Cluster>>,
}

impl fmt::Debug for SimNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimNode")
            .field("node", &self.node)
            .field("incarnation", &self.incarnation)
            .finish_non_exhaustive()
    }
}

impl SimNode {
    pub(crate) const fn new(node: NodeId) -> Self {
        Self { node, incarnation: Incarnation(0), clock: Clock::new(), paused_at: None, due: u64::MAX, running: None }
    }

    /// Starts the node. `work` starts when the node has opened its socket.
    pub(crate) fn start(
        &mut self,
        now: u64,
        mut config: Config,
        nodes: &Arc<[NodeId]>,
        env: &Arc<Environment>,
        work: impl FnOnce(NodeContext) -> futures::future::BoxFuture<'static, ()> + Send + 'static,
    ) {
        assert!(self.running.is_none(), "{} is already running", self.node);
        self.incarnation = config.net.incarnation;
        interpose::set_clocks(self.clock.monotonic(now), self.clock.wall(now));

        let socket = SimSocket::new(self.node, Arc::clone(env));
        config.net.datagrams = Some(Arc::clone(&socket) as Arc<_>);

        let runtime = runtime();
        let cluster = Arc::new(OnceLock::new());
        let limits = tiebeam_actor::SystemConfig { handler_stuck: DAY, ..tiebeam_actor::SystemConfig::default() };
        let system = System::with_config(config.net.credentials.identity().node, self.incarnation, limits);

        let nodes = Arc::clone(nodes);
        let env = Arc::clone(env);
        let started = Arc::clone(&cluster);
        {
            let _entered = runtime.enter();
            drop(tiebeam_world::spawn("sim.pulse", async {
                loop {
                    tiebeam_world::sleep(DAY).await;
                }
            }));
            drop(tiebeam_world::spawn("sim.node", async move {
                match Cluster::start(config, system.clone()).await {
                    Ok(cluster) => {
                        let _ = started.set(cluster.clone());
                        work(NodeContext { system, cluster, nodes, env }).await;
                    }
                    Err(error) => env.fail(format!("node failed to start: {error:?}")),
                }
            }));
        }

        self.running = Some(Running { runtime, socket, cluster });
        self.due = now;
    }

    /// Crashes the node. Nothing that it still sends reaches the network.
    pub(crate) fn crash(&mut self, now: u64) {
        let Some(Running { runtime, socket, cluster }) = self.running.take() else { return };
        interpose::set_clocks(self.clock.monotonic(now), self.clock.wall(now));
        socket.close();
        drop(runtime);
        drop(cluster);
        self.paused_at = None;
        self.due = u64::MAX;
    }

    /// Runs the node until it has nothing left to do at `now`.
    pub(crate) fn run(&mut self, now: u64) {
        let Some(running) = &self.running else { return };
        interpose::set_clocks(self.clock.monotonic(now), self.clock.wall(now));
        interpose::take_wake_deadline_nanos();
        let idle_until = running.runtime.block_on(poll_fn(|cx| {
            if let Some(until) = interpose::take_wake_deadline_nanos() {
                return Poll::Ready(until);
            }
            ROOT.with_borrow_mut(|root| match root {
                Some(root) => root.clone_from(cx.waker()),
                None => *root = Some(cx.waker().clone()),
            });
            Poll::Pending
        }));
        self.due = self.clock.when(idle_until).max(now + 1);
    }

    /// Starts a task on the node, if it is running.
    pub(crate) fn spawn(&mut self, now: u64, task: futures::future::BoxFuture<'static, ()>) {
        let Some(running) = &self.running else { return };
        let _entered = running.runtime.enter();
        drop(tiebeam_world::spawn("sim.task", task));
        self.due = now;
    }

    /// Recomputes the next wake-up after the clock has changed.
    pub(crate) fn clock_changed(&mut self, now: u64) {
        if self.is_up() {
            self.due = now;
        }
    }

    pub(crate) fn is_up(&self) -> bool {
        self.running.is_some()
    }

    pub(crate) fn socket(&self) -> Option<&Arc<SimSocket>> {
        self.running.as_ref().map(|running| &running.socket)
    }

    /// Returns the node's cluster handle, once it has opened its socket.
    pub(crate) fn cluster(&self) -> Option<&Cluster> {
        self.running.as_ref()?.cluster.get()
    }
}

/// Creates a runtime without IO. Instead of waiting, it reports that it is idle.
fn runtime() -> Runtime {
    let unparked = || {
        interpose::unparked();
        if interpose::is_idle() {
            ROOT.with_borrow(|root| {
                if let Some(waker) = root {
                    waker.wake_by_ref();
                }
            });
        }
    };
    Builder::new_current_thread()
        .enable_time()
        .on_thread_park(interpose::parks)
        .on_thread_unpark(unparked)
        .build()
        .expect("a runtime without sockets needs no system resources")
}
