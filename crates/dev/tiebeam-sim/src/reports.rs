//! Tests what a cluster reports about itself, by the rules of [`tiebeam_history::reports`].
//!
//! Three cores and two edges run whole. Each has clients of keys, topics and workflows, calls the actors and services
//! of the others, and is asked for the list of problems. A [`Script`] breaks one or two things for a long time.
//! Meanwhile it stops a node, if `can-stop` allows that.

mod clients;
mod process;
mod script;

use std::sync::Arc;

use anyhow::{bail, ensure};
use futures::FutureExt as _;
use tiebeam_history::reports::{self, FAILOVER_NANOS_MAX, History, STALE_NANOS_MAX, Stop};
use tiebeam_wire::NodeId;
use tiebeam_world::lock;
use tracing::Level;

use self::process::Processes;
use self::script::{CORES, NODES};
pub use self::script::{Failure, Script};
use crate::faults;
use crate::log::Log;
use crate::simulation::{SECOND, Simulation, node_name, run_simulated};

/// How long the cluster may take to start, or to answer `can-stop`.
const WAIT_NANOS_MAX: u64 = 30 * SECOND;
/// How long gossip may take to spread that the nodes are ready.
const READY_NANOS: u64 = 3 * SECOND;
/// How often the nodes are asked for the problems during a fault.
const REPORT_INTERVAL_NANOS: u64 = 5 * SECOND;
/// How long the cluster has to notice a fault before `can-stop` is asked.
const NOTICE_NANOS: u64 = 15 * SECOND;

/// The result of a run.
#[derive(Debug)]
#[non_exhaustive]
pub struct Outcome {
    /// What happened, or why the run didn't get to its end.
    pub history: anyhow::Result<History>,
    /// The latest events of the run, and a hash by which two runs of a seed can be compared.
    pub log: Log,
}

/// Runs a script on a thread of its own, and logs events of `level` and above.
#[must_use]
pub fn run(seed: u64, script: Script, level: Level) -> Outcome {
    run_simulated(seed, move || {
        let processes = Arc::new(Processes::new(script.request_interval));
        let starting = Arc::clone(&processes);
        let work = Arc::new(move |node_ctx| Arc::clone(&starting).run(node_ctx).boxed());
        let mut driver = match Simulation::with_roles(seed, NODES, CORES, level, work) {
            Ok(simulation) => Driver { simulation, processes },
            Err(error) => return Outcome { history: Err(error.into()), log: Log::default() },
        };
        driver.simulation.env().stop_logging_datagrams();
        Outcome { history: driver.run(&script), log: driver.simulation.env().take_log() }
    })
}

/// Drives a run from outside of the nodes. Its methods block while virtual time passes.
struct Driver {
    simulation: Simulation,
    processes: Arc<Processes>,
}

impl Driver {
    fn run(&mut self, script: &Script) -> anyhow::Result<History> {
        faults::heal(&mut self.simulation);
        self.wait_until("all clients have succeeded", |driver| driver.processes.clients.have_all_succeeded())?;
        self.run_until(self.simulation.now() + READY_NANOS)?;

        let began = self.simulation.now();
        self.observe_until(began + SECOND)?;
        let fault = self.inject(script)?;

        if script.heals {
            self.simulation.env().log(NodeId(0), "all faults are over".to_owned());
            self.simulation.env().state().healed_at = Some(fault.time.end);
            faults::heal(&mut self.simulation);
            self.run_until(fault.time.end + STALE_NANOS_MAX)?;

            let expected = lock(&self.processes.reports).len() + self.simulation.nodes().len();
            self.observe_until(self.simulation.now() + SECOND)?;
            self.wait_until("all nodes list the problems", |driver| lock(&driver.processes.reports).len() >= expected)?;
        }

        let reports = lock(&self.processes.reports).clone();
        let clients = self.processes.clients.histories();
        Ok(History { time: began..self.simulation.now(), faults: vec![fault], reports, clients })
    }

    /// Breaks what the script says, and returns when it is time to heal.
    fn inject(&mut self, script: &Script) -> anyhow::Result<reports::Fault> {
        let began = self.simulation.now();
        let mut fault = reports::Fault { time: began..began + script.lasts_s * SECOND, ..reports::Fault::default() };
        for failure in &script.failures {
            self.simulation.env().log(NodeId(0), format!("{failure:?}"));
            failure.fault().apply(&mut self.simulation);
            fault.causes.extend(failure.causes());
        }

        if let Some(asked) = script.stop_candidates.first() {
            self.observe_until(began + NOTICE_NANOS)?;
            let allowed = self.allowed_stops(*asked, &script.stop_candidates)?;
            fault.refused_stops = script.stop_candidates.len() - allowed.len();
            if let Some(node) = allowed.first() {
                let at = self.simulation.now();
                self.simulation.crash(*node);
                fault.stop = Some(Stop { node: node_name(*node), at });
                fault.time.end = fault.time.end.max(at + FAILOVER_NANOS_MAX + 2 * SECOND);
            }
        }

        self.observe_until(fault.time.end)?;
        Ok(fault)
    }

    /// Returns those of `candidates` that can stop, in the opinion of the node `asked`.
    fn allowed_stops(&mut self, asked: NodeId, candidates: &[NodeId]) -> anyhow::Result<Vec<NodeId>> {
        let (sender, mut receiver) = tokio::sync::oneshot::channel();
        let ask = Arc::clone(&self.processes).allowed_stops(asked, candidates.to_vec());
        self.simulation.spawn(asked, ask.map(|allowed| drop(sender.send(allowed))).boxed());
        self.wait_until("can-stop answers", |_| !receiver.is_empty())?;
        receiver.try_recv()?
    }

    /// Runs until `end`, and asks all nodes for the problems meanwhile.
    fn observe_until(&mut self, end: u64) -> anyhow::Result<()> {
        while self.simulation.now() < end {
            for node in self.simulation.nodes().to_vec() {
                let report = Arc::clone(&self.processes).record_report(node, Arc::clone(self.simulation.env()));
                self.simulation.spawn(node, report.boxed());
            }
            self.run_until(end.min(self.simulation.now() + REPORT_INTERVAL_NANOS))?;
        }
        Ok(())
    }

    fn wait_until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) -> anyhow::Result<()> {
        let deadline = self.simulation.now() + WAIT_NANOS_MAX;
        while !holds(self) {
            ensure!(self.simulation.now() < deadline, "waited in vain until {what}");
            self.run_until(self.simulation.now() + SECOND / 10)?;
        }
        Ok(())
    }

    fn run_until(&mut self, end: u64) -> anyhow::Result<()> {
        self.simulation.run_until(end);
        match self.simulation.env().failure() {
            Some(failure) => bail!(failure),
            None => Ok(()),
        }
    }
}
