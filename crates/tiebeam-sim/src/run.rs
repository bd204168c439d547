//! Runs one seed: a cluster with all workloads and faults, followed by a time without faults in which everything must
//! recover.

use std::sync::Arc;

use futures::FutureExt;
use tiebeam_wire::NodeId;
use tracing::Level;

use crate::faults;
use crate::log::Log;
use crate::node_context::NodeContext;
use crate::simulation::{SECOND, Simulation, Work, run_simulated};
use crate::workload::{self, FinalState, Workload, WorkloadSet};

/// Configures a run.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// The seed.
    pub seed: u64,
    /// The number of nodes.
    pub nodes: u64,
    /// The number of cores among them; the others are edges.
    pub cores: u64,
    /// The number of cores that don't vote at first.
    pub spares: usize,
    /// The time of the last fault, in virtual seconds.
    pub faults_until_s: u64,
    /// The length of the time without faults that follows, in virtual seconds.
    pub quiet_s: u64,
    /// The level from which events are logged.
    pub level: Level,
    /// The workloads to run.
    pub workload_set: WorkloadSet,
}

impl Plan {
    /// Five virtual minutes with five cores. Every third seed has three cores and four edges instead.
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        let (nodes, cores) = if seed.is_multiple_of(3) { (7, 3) } else { (5, 5) };
        Self {
            seed,
            nodes,
            cores,
            spares: 0,
            faults_until_s: 270,
            quiet_s: 30,
            level: Level::INFO,
            workload_set: WorkloadSet::Cluster,
        }
    }

    /// Two virtual minutes with three cores that store keys, and an edge. Every third seed has five cores instead, two
    /// of which are spares, and changes which cores vote.
    #[must_use]
    pub const fn keys(seed: u64) -> Self {
        let (nodes, cores, spares) = if seed.is_multiple_of(3) { (5, 5, 2) } else { (4, 3, 0) };
        Self { nodes, cores, spares, faults_until_s: 90, workload_set: WorkloadSet::Keys, ..Self::new(seed) }
    }
}

/// How long after healing the network all nodes must see each other, without further losses. A connection that was
/// almost lost before may fail only now: QUIC doubles the time between probes, and considers a connection idle only
/// after three of them (RFC 9000, 10.1).
pub const JOINED_NANOS_MAX: u64 = 10 * SECOND;

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The first violated invariant, if any.
    pub failure: Option<String>,
    /// The log.
    pub log: Log,
    /// How long after healing all nodes saw each other without interruption, in nanoseconds.
    pub joined_after: Option<u64>,
}

/// Runs one seed on a thread of its own.
#[must_use]
pub fn run(plan: Plan) -> Outcome {
    run_simulated(plan.seed, move || simulate(plan))
}

fn simulate(plan: Plan) -> Outcome {
    let workloads = workload::of(plan.workload_set);
    let work = begin(&workloads);
    let mut simulation = match Simulation::with_roles(plan.seed, plan.nodes, plan.cores, plan.level, work) {
        Ok(simulation) => simulation.with_spares(plan.spares),
        Err(error) => return Outcome { failure: Some(error.to_string()), log: Log::default(), joined_after: None },
    };
    let joined_after = run_phases(plan, &mut simulation, &workloads);
    let env = Arc::clone(simulation.env());
    drop(simulation);
    Outcome { failure: env.failure(), log: env.take_log(), joined_after }
}

/// Starts all workloads whenever a node starts.
fn begin(workloads: &[Arc<dyn Workload>]) -> Work {
    let workloads = workloads.to_vec();
    Arc::new(move |node_ctx: NodeContext| {
        let begun: Vec<_> = workloads.iter().map(|workload| workload.begin(node_ctx.clone())).collect();
        async move {
            for begun in begun {
                begun.await;
            }
        }
        .boxed()
    })
}

/// Runs the faults, heals the network, and checks all workloads at the end. Returns how long after healing all nodes
/// saw each other.
fn run_phases(plan: Plan, simulation: &mut Simulation, workloads: &[Arc<dyn Workload>]) -> Option<u64> {
    let nodes = simulation.nodes().to_vec();
    let until = plan.faults_until_s * SECOND;
    nodes.iter().for_each(|node| simulation.start(*node));
    for (at, fault) in faults::generate(plan.seed, &nodes, faults::FIRST_FAULT_NANOS, until) {
        simulation.run_until(at);
        if simulation.env().failure().is_some() {
            return None;
        }
        simulation.env().log(NodeId(0), fault.to_string());
        fault.apply(simulation);
    }
    simulation.run_until(until);
    simulation.env().log(NodeId(0), "all faults are over".to_owned());
    faults::heal(simulation);
    simulation.env().state().is_healed = true;
    let joined_at = wait_until_joined(simulation, until + JOINED_NANOS_MAX)?;
    simulation.run_until(until + plan.quiet_s * SECOND);
    let latest = remaining_nodes(simulation).into_iter().map(|node| (node, simulation.incarnation(node))).collect();
    let quiet_from = until + JOINED_NANOS_MAX;
    let end = FinalState { latest, quiet_from, env: Arc::clone(simulation.env()) };
    workloads.iter().for_each(|workload| workload.check(&end));
    Some(joined_at - until)
}

/// Returns the nodes that were not removed from the cluster.
fn remaining_nodes(simulation: &Simulation) -> Vec<NodeId> {
    let removed = simulation.env().state().removed.clone();
    simulation.nodes().iter().copied().filter(|node| !removed.contains(node)).collect()
}

/// Runs until `end`, when all nodes must see each other. Returns since when they do without interruption. Connections
/// that were almost lost when the network was healed may still fail.
fn wait_until_joined(simulation: &mut Simulation, end: u64) -> Option<u64> {
    let mut joined_at = None;
    while simulation.env().failure().is_none() {
        let nodes = remaining_nodes(simulation);
        let lagging: Vec<_> = nodes.iter().filter(|node| !simulation.sees(**node, &nodes)).collect();
        joined_at = if lagging.is_empty() { joined_at.or_else(|| Some(simulation.now())) } else { None };
        if simulation.now() >= end {
            if joined_at.is_none() {
                let seconds = JOINED_NANOS_MAX / SECOND;
                simulation.env().fail(format!("{seconds} s after healing {lagging:?} don't see all nodes"));
            }
            return joined_at;
        }
        simulation.run_until((simulation.now() + SECOND / 20).min(end));
    }
    None
}
