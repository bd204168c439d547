//! Drives a run from outside of the nodes. Its methods block while virtual time passes and items are published.

use std::sync::{Arc, MutexGuard};

use anyhow::{Context as _, bail, ensure};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tiebeam_wire::NodeId;
use tiebeam_world::lock;
use tracing::Level;

use super::client::Shared;
use super::ledger::{Ledger, Time};
use super::link::Link;
use super::operator::Operator;
use super::process::Processes;
use super::script::{Action, Script};
use crate::node_context::{pick, random_in};
use crate::simulation::{SECOND, Simulation};

/// How long the cluster may take for a request with all its attempts, and for the last items, in nanoseconds.
pub(super) const WAIT_NANOS_MAX: u64 = 90 * SECOND;

/// How often the driver looks at a condition, in nanoseconds.
const TICK_NANOS: u64 = SECOND / 200;

/// How many missing items a report has the trails of.
const TRAILS_MAX: usize = 3;

pub(super) struct Driver {
    pub(super) simulation: Simulation,
    pub(super) processes: Arc<Processes>,
    /// The cores that aren't lost for good.
    pub(super) cores: Vec<NodeId>,
    pub(super) edge: NodeId,
    /// The nodes through which new items are published.
    pub(super) publishers: Vec<NodeId>,
    pub(super) is_recovery_ahead: bool,
    next_item_at: u64,
    /// What the driver has done.
    history: Vec<(Time, String)>,
}

impl Driver {
    pub(super) fn new(seed: u64, script: &Script, level: Level) -> anyhow::Result<Self> {
        let processes = Arc::new(Processes { links: script.chain(), ..Processes::default() });
        let starting = Arc::clone(&processes);
        let work = Arc::new(move |node_ctx| Arc::clone(&starting).start(node_ctx).boxed());

        let edge = NodeId(script.cores + 1);
        let simulation = Simulation::with_roles(seed, edge.0, script.cores, level, work)?;
        simulation.env().stop_logging_datagrams();

        let cores = simulation.cores().collect();
        let is_recovery_ahead = script.steps.iter().any(|step| step.action == Action::Recover);
        Ok(Self {
            simulation,
            processes,
            cores,
            edge,
            publishers: Vec::new(),
            is_recovery_ahead,
            next_item_at: 0,
            history: Vec::new(),
        })
    }

    pub(super) fn now(&self) -> Time {
        Time(self.simulation.now())
    }

    pub(super) fn shared(&self) -> &Shared {
        &self.processes.shared
    }

    pub(super) fn ledger(&self) -> MutexGuard<'_, Ledger> {
        lock(&self.shared().ledger)
    }

    pub(super) fn links(&self) -> Vec<Link> {
        self.processes.links.clone()
    }

    pub(super) fn nodes(&self) -> Vec<NodeId> {
        self.cores.iter().copied().chain([self.edge]).collect()
    }

    /// Publishes through all nodes. Before a recovery, it leaves out the edge and the survivor: a node keeps its
    /// producer's id through restarts, and only ids that are given out around the recovery can collide.
    pub(super) fn start_publishing(&mut self) {
        self.publishers = if self.is_recovery_ahead { self.cores[1..].to_vec() } else { self.nodes() };
    }

    /// Adds a line to the history and to the log.
    pub(super) fn note(&mut self, text: &str) {
        self.simulation.env().log(NodeId(0), text.to_owned());
        self.history.push((self.now(), text.to_owned()));
    }

    pub(super) fn crash(&mut self, node: NodeId) {
        self.simulation.crash(node);
        lock(&self.processes.started).remove(&node);
    }

    /// Cuts all connections of a node, until [`Driver::heal`].
    pub(super) fn isolate(&mut self, node: NodeId) {
        for other in self.nodes() {
            self.simulation.network(|network| {
                network.cut(node, other);
                network.cut(other, node);
            });
        }
    }

    /// Ends all faults. Doesn't wait until the cluster has got over them.
    pub(super) fn heal(&mut self) {
        self.simulation.network(crate::network::Network::heal);
        for node in self.nodes() {
            self.simulation.resume(node);
            self.simulation.start(node);
        }
    }

    /// Lets `nanos` pass.
    pub(super) fn pass(&mut self, nanos: u64) -> anyhow::Result<()> {
        let end = self.simulation.now() + nanos;
        self.wait_until("the time has passed", |driver| driver.simulation.now() >= end)
    }

    pub(super) fn wait_until(&mut self, what: &str, mut holds: impl FnMut(&Self) -> bool) -> anyhow::Result<()> {
        let deadline = self.simulation.now() + WAIT_NANOS_MAX;
        while !holds(self) {
            ensure!(self.simulation.now() < deadline, "waited in vain until {what}");
            self.tick()?;
        }
        Ok(())
    }

    fn tick(&mut self) -> anyhow::Result<()> {
        let now = self.simulation.now();
        if now >= self.next_item_at && !self.publishers.is_empty() {
            self.next_item_at = now + random_in(0..SECOND * 2 / 3);
            let node = pick(&self.publishers);
            if let Some(operator) = self.operator(node) {
                self.simulation.spawn(node, operator.client.feed().map(drop).boxed());
            }
        }
        self.simulation.run_until(now + TICK_NANOS);
        match self.simulation.env().failure() {
            Some(failure) => bail!(failure),
            None => Ok(()),
        }
    }

    fn operator(&self, node: NodeId) -> Option<Operator> {
        lock(&self.processes.started).get(&node).map(|process| process.operator.clone())
    }

    /// Runs a task on a node, and returns its result.
    pub(super) fn run_on<T: Send + 'static>(&mut self, node: NodeId, task: BoxFuture<'static, T>) -> anyhow::Result<T> {
        let (sender, mut receiver) = tokio::sync::oneshot::channel();
        self.simulation.spawn(node, task.map(|result| drop(sender.send(result))).boxed());
        self.wait_until(&format!("{node} answers"), |_| !receiver.is_empty())?;
        Ok(receiver.try_recv()?)
    }

    /// Repeats a request at one of the cores until it succeeds. `what` follows "can't" in errors.
    pub(super) fn ask<T, F>(&mut self, what: &str, request: impl Fn(Operator) -> F) -> anyhow::Result<T>
    where
        T: Send + 'static,
        F: Future<Output = anyhow::Result<T>> + Send + 'static,
    {
        self.ask_node(pick(&self.cores), what, &|operator| request(operator).boxed())
    }

    /// Publishes new items through `node` until one is accepted.
    pub(super) fn publish_through(&mut self, node: NodeId) -> anyhow::Result<()> {
        self.ask_node(node, "publish", &|operator| operator.client.feed().boxed())
    }

    fn ask_node<T: Send + 'static>(
        &mut self,
        node: NodeId,
        what: &str,
        request: &dyn Fn(Operator) -> BoxFuture<'static, anyhow::Result<T>>,
    ) -> anyhow::Result<T> {
        let deadline = self.simulation.now() + WAIT_NANOS_MAX;
        let failed = || format!("{node} can't {what}");
        loop {
            let answer = match self.operator(node) {
                Some(operator) => self.run_on(node, request(operator)).with_context(failed)?,
                None => Err(anyhow::anyhow!("it hasn't started")),
            };
            match answer.with_context(failed) {
                Err(error) if self.simulation.now() < deadline => {
                    self.simulation.env().log(NodeId(0), format!("{error:#}"));
                    self.pass(SECOND / 2)?;
                }
                answer => return answer,
            }
        }
    }

    /// Describes a failed run: its history, the trails of the items at fault, and what the cluster shows of each link.
    pub(super) fn report(&mut self) -> String {
        let timed = |(at, text): &(Time, String)| format!("{at:>11}  {text}");
        let mut lines: Vec<_> = self.history.iter().map(timed).collect();

        self.publishers.clear();
        let mut shown = Vec::new();
        let culprit = self.ledger().culprit;
        if let Some(operator) = self.operator(self.cores[0]).filter(|_| culprit.is_none()) {
            for link in self.links() {
                let operator = operator.clone();
                let describe = operator.clone().scan(link.index).then(move |_| operator.describe(link));
                let found = self.run_on(self.cores[0], describe.boxed()).flatten();
                let text = found.map_or_else(|error| format!("{error:#}"), |lines| lines.join("\n    "));
                shown.push(format!("{} ({:?}):\n    {text}", link.name(), link.kind));
            }
        }

        let ledger = self.ledger();
        // After a step has failed, other items may simply be under way.
        let mut missing = (1..=self.links().len() + 1).map(|topic| ledger.missing_before(topic));
        let furthest_behind = missing.find(|items| !items.is_empty()).unwrap_or_default();
        for item in culprit.map_or(furthest_behind, |item| vec![item]).into_iter().take(TRAILS_MAX) {
            lines.push(format!("item {}:", item.number));
            lines.extend(ledger.trail(item).iter().map(timed));
        }

        lines.extend(shown);
        lines.join("\n")
    }
}
