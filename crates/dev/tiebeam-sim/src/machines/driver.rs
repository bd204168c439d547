//! Drives a run from outside of the nodes. Its methods block while virtual time passes.

use std::collections::BTreeMap;
use std::sync::Arc;

use anyhow::{Context as _, bail, ensure};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use tiebeam_storage::fault::MemDisk;
use tiebeam_wire::{NodeId, Role};
use tiebeam_world::lock;
use tokio::sync::oneshot::{self, Receiver};
use tracing::Level;

use super::Outcome;
use super::checker::{Expectation, Observation, Verdict};
use super::client::Client;
use super::process::Processes;
use super::script::{COPY, FOUNDERS, FOURTH_NODE, Step};
use crate::network::Network;
use crate::node_context::random_in;
use crate::script_error::ScriptError;
use crate::simulation::{SECOND, Simulation};

const MILLISECOND: u64 = SECOND / 1_000;
/// How long the cluster may take to meet an expectation.
const WAIT_NANOS_MAX: u64 = 45 * SECOND;
/// How long a step waits for nodes that are starting, before it goes on without them.
const START_NANOS_MAX: u64 = 5 * SECOND;
/// How long a new cluster runs before the script begins, so that all nodes have learnt which cluster it is.
const SETTLE_NANOS: u64 = 3 * SECOND;
/// How often the driver looks at a condition.
const TICK_NANOS: u64 = 20 * MILLISECOND;

pub(super) struct Driver {
    simulation: Simulation,
    processes: Arc<Processes>,
    snapshots: BTreeMap<NodeId, MemDisk>,
    /// The steps so far, with their times.
    history: Vec<String>,
    /// How each expectation was met.
    verdicts: Vec<Verdict>,
}

impl Driver {
    pub(super) fn new(seed: u64, fourth_node: Role, level: Level) -> anyhow::Result<Self> {
        let processes = Arc::new(Processes::default());
        let starting = Arc::clone(&processes);
        let work = Arc::new(move |node_ctx| Arc::clone(&starting).start(node_ctx).boxed());

        let spares = usize::from(fourth_node == Role::Core);
        let cores = (FOUNDERS.len() + spares) as u64;
        let simulation = Simulation::with_roles(seed, FOURTH_NODE.0, cores, level, work)?;
        let simulation = simulation.with_spares(spares).with_configured_founders();
        simulation.env().stop_logging_datagrams();

        Ok(Self { simulation, processes, snapshots: BTreeMap::new(), history: Vec::new(), verdicts: Vec::new() })
    }

    pub(super) fn run(mut self, steps: &[Step]) -> Outcome {
        let ran = self.found_cluster().and_then(|()| steps.iter().try_for_each(|step| self.take(step)));
        let result = match ran {
            Ok(()) => {
                let writes = lock(&self.processes.ledger).count();
                let seconds = self.simulation.now() / SECOND;
                Ok(format!("{writes} acknowledged writes in {seconds} s: {:?}", self.verdicts))
            }
            Err(cause) => Err(ScriptError::Run { cause, history: self.history.join("\n") }),
        };
        Outcome { result, log: self.simulation.env().take_log() }
    }

    fn found_cluster(&mut self) -> anyhow::Result<()> {
        crate::faults::heal(&mut self.simulation);
        self.wait_for_starts()?;
        self.run_on(FOUNDERS[0], |client| client.create_topic().boxed()).context("the topic can't be created")?;
        if self.simulation.cores().any(|core| core == FOURTH_NODE) {
            self.run_on(FOUNDERS[0], |client| client.add_fourth_core().boxed()).context("no core can be added")?;
        }

        self.write()?;
        ensure!(lock(&self.processes.ledger).count() > 0, "the new cluster acknowledges no write");
        self.pass(SETTLE_NANOS)
    }

    fn take(&mut self, step: &Step) -> anyhow::Result<()> {
        self.simulation.env().log(NodeId(0), format!("{step:?}"));
        self.history.push(format!("{:>7} ms  {step:?}", self.simulation.now() / MILLISECOND));

        match step {
            Step::Write => self.write()?,
            Step::Wait(ms) => self.pass(ms * MILLISECOND)?,
            Step::Stop(machine) => {
                self.simulation.crash(*machine);
                self.processes.forget(*machine);
            }
            Step::Start(machine) => self.simulation.start(*machine),
            Step::Snapshot(machine) => self.take_snapshot(*machine)?,
            Step::Restore(machine) => self.restore(*machine, *machine)?,
            Step::Erase(machine) => self.processes.disks.erase(*machine),
            Step::StartCopy(original) => {
                self.restore(*original, COPY)?;
                self.simulation.add_copy(COPY, *original);
                self.simulation.start(COPY);
            }
            Step::Split(side) => self.split(side),
            Step::Heal => self.simulation.network(Network::heal),
            Step::Expect(expectation) => self.expect(*expectation)?,
        }
        Ok(())
    }

    fn write(&mut self) -> anyhow::Result<()> {
        self.wait_for_starts()?;
        let writes = self.spawn_on_all(|client| client.write().boxed());
        self.join(writes).map(drop)
    }

    fn take_snapshot(&mut self, machine: NodeId) -> anyhow::Result<()> {
        let mut writes = Vec::new();
        if self.simulation.is_up(machine) {
            writes = self.spawn_on_all(|client| client.write().boxed());
            self.pass(random_in(0..10 * MILLISECOND))?;
        }
        self.snapshots.insert(machine, self.processes.disks.snapshot(machine));
        self.join(writes).map(drop)
    }

    /// Gives the machine `to` the snapshot of the machine `from`.
    fn restore(&mut self, from: NodeId, to: NodeId) -> anyhow::Result<()> {
        let snapshot = self.snapshots.remove(&from).with_context(|| format!("machine {} has no snapshot", from.0))?;
        self.processes.disks.replace(to, snapshot);
        Ok(())
    }

    fn split(&mut self, side: &[NodeId]) {
        let others: Vec<_> = machines().filter(|machine| !side.contains(machine)).collect();
        self.simulation.network(|network| {
            for inside in side {
                for outside in &others {
                    network.cut(*inside, *outside);
                    network.cut(*outside, *inside);
                }
            }
        });
    }

    /// Observes all running machines until they meet the expectation at the same time.
    fn expect(&mut self, expectation: Expectation) -> anyhow::Result<()> {
        let deadline = self.simulation.now() + WAIT_NANOS_MAX;
        loop {
            let observations = self.observe()?;
            let verdict = expectation.judge(&observations);
            let answers: Vec<_> = observations.iter().map(Observation::to_string).collect();
            let answers = answers.join("\n  ");
            self.simulation.env().log(NodeId(0), format!("{verdict:?}\n  {answers}"));

            match verdict {
                Verdict::Violated => bail!("acknowledged data is missing\n  {answers}"),
                Verdict::Pending if self.simulation.now() >= deadline => {
                    bail!("waited in vain for {expectation:?}\n  {answers}")
                }
                Verdict::Pending => self.pass(SECOND)?,
                Verdict::Served | Verdict::Refused | Verdict::LossReported => {
                    self.verdicts.push(verdict);
                    return Ok(());
                }
            }
        }
    }

    fn observe(&mut self) -> anyhow::Result<Vec<Observation>> {
        let mut without_node = Vec::new();
        let mut clients = Vec::new();
        for machine in machines().filter(|machine| self.simulation.is_up(*machine)) {
            match self.processes.client(machine) {
                Ok(client) => clients.push(client),
                Err(error) => {
                    without_node.push(Observation { refusal: Some(error.to_string()), ..Observation::new(machine) })
                }
            }
        }

        let reads = self.spawn_on(&clients, |client| client.observe().boxed());
        let mut observations = self.join(reads)?;

        // The checks take real time, and matter only if something is wrong.
        if !without_node.is_empty() || !observations.iter().all(Observation::has_all_data) {
            let lists = self.spawn_on(&clients, |client| client.critical_problems().boxed());
            for (observation, problems) in observations.iter_mut().zip(self.join(lists)?) {
                observation.critical_problems = problems;
            }
        }

        observations.extend(without_node);
        Ok(observations)
    }

    fn wait_for_starts(&mut self) -> anyhow::Result<()> {
        let deadline = self.simulation.now() + START_NANOS_MAX;
        while self.simulation.now() < deadline
            && machines().any(|machine| self.simulation.is_up(machine) && self.processes.is_starting(machine))
        {
            self.pass(TICK_NANOS)?;
        }
        Ok(())
    }

    fn run_on(&mut self, machine: NodeId, task: Task<()>) -> anyhow::Result<()> {
        let client = self.processes.client(machine)?;
        let done = self.spawn_on(&[client], task);
        self.join(done).map(drop)
    }

    /// Starts a task on each machine whose node has started.
    fn spawn_on_all<T: Send + 'static>(&mut self, task: Task<T>) -> Vec<Receiver<T>> {
        let clients: Vec<_> = machines().filter_map(|machine| self.processes.client(machine).ok()).collect();
        self.spawn_on(&clients, task)
    }

    fn spawn_on<T: Send + 'static>(&mut self, clients: &[Client], task: Task<T>) -> Vec<Receiver<T>> {
        let mut receivers = Vec::new();
        for client in clients {
            let (sender, receiver) = oneshot::channel();
            let task = task(client.clone()).map(|result| drop(sender.send(result)));
            self.simulation.spawn(client.machine, task.boxed());
            receivers.push(receiver);
        }
        receivers
    }

    fn join<T>(&mut self, tasks: Vec<Receiver<T>>) -> anyhow::Result<Vec<T>> {
        let deadline = self.simulation.now() + WAIT_NANOS_MAX;
        while tasks.iter().any(Receiver::is_empty) {
            ensure!(self.simulation.now() < deadline, "a machine doesn't answer");
            self.pass(TICK_NANOS)?;
        }
        tasks.into_iter().map(|mut task| Ok(task.try_recv()?)).collect()
    }

    fn pass(&mut self, nanos: u64) -> anyhow::Result<()> {
        self.simulation.run_until(self.simulation.now() + nanos);
        match self.simulation.env().failure() {
            Some(failure) => bail!(failure),
            None => Ok(()),
        }
    }
}

type Task<T> = fn(Client) -> BoxFuture<'static, T>;

/// Returns all machines, running or not.
fn machines() -> impl Iterator<Item = NodeId> {
    FOUNDERS.into_iter().chain([FOURTH_NODE, COPY])
}
