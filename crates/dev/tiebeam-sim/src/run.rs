//! Runs one seed: a cluster with all workloads and faults, followed by a time without faults in which everything must
//! recover.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tiebeam_wire::NodeId;
use tracing::Level;

pub use crate::faults::JOINED_NANOS_MAX;
use crate::faults::{self, Fault};
use crate::log::Log;
use crate::network::Bottleneck;
use crate::node_context::{NodeContext, random_in};
use crate::simulation::{SECOND, Simulation, Work, run_simulated};
use crate::workload::{self, FinalState, Workload, WorkloadSet};

/// Configures a run.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// Determines the faults and all other randomness, so that the same plan yields the same run.
    pub seed: u64,
    /// The number of nodes.
    pub nodes: u64,
    /// The number of cores among them; the others are edges.
    pub cores: u64,
    /// The number of cores that don't vote at first.
    pub spares: usize,
    /// The number of zones over which the nodes are spread, or 0.
    pub zones: u64,
    /// The time of the last fault, in virtual seconds.
    pub faults_until_s: u64,
    /// The length of the time without faults that follows, in virtual seconds.
    pub quiet_s: u64,
    /// The level from which events are logged.
    pub level: Level,
    /// The workloads to run.
    pub workload_set: WorkloadSet,
    /// The bottleneck of each link throughout the run. Without one, the bandwidth is unlimited.
    pub bottleneck: Option<Bottleneck>,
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
            zones: 0,
            faults_until_s: 270,
            quiet_s: 30,
            level: Level::INFO,
            workload_set: WorkloadSet::Cluster,
            bottleneck: None,
        }
    }

    /// Two virtual minutes with three cores that store keys, and an edge. Every third seed has five cores instead, two
    /// of which are spares, and changes which cores vote.
    #[must_use]
    pub const fn keys(seed: u64) -> Self {
        let (nodes, cores, spares) = if seed.is_multiple_of(3) { (5, 5, 2) } else { (4, 3, 0) };
        Self { nodes, cores, spares, faults_until_s: 90, workload_set: WorkloadSet::Keys, ..Self::new(seed) }
    }

    /// One virtual minute with the nodes of [`Plan::keys`], which run whole: with keys, topics and workflows. Every
    /// second seed has three zones.
    #[must_use]
    pub const fn nodes(seed: u64) -> Self {
        let zones = if seed.is_multiple_of(2) { 0 } else { 3 };
        Self { zones, faults_until_s: 60, quiet_s: 12, workload_set: WorkloadSet::Nodes, ..Self::keys(seed) }
    }
}

/// How long after healing the workloads may take to finish. It is longer than any clock is wrong by, since a timer
/// fires late if a wrong clock started it.
const FINISHED_NANOS_MAX: u64 = 180 * SECOND;

/// The result of a run.
#[derive(Debug, Default)]
pub struct Outcome {
    /// The first violated invariant, if any.
    pub failure: Option<String>,
    /// The latest events of the run, and a hash by which two runs of a seed can be compared.
    pub log: Log,
    /// How long after healing all nodes saw each other without interruption, in nanoseconds.
    pub joined_after: Option<u64>,
    /// How many datagrams the full buffers of bottlenecks have dropped.
    pub overflows: u64,
}

/// Runs one seed on a thread of its own.
#[must_use]
pub fn run(plan: Plan) -> Outcome {
    run_simulated(plan.seed, move || simulate(plan))
}

fn simulate(plan: Plan) -> Outcome {
    if plan.workload_set.has_whole_nodes() {
        tiebeam_world::run_blocking_inline_with(blocking_duration);
    }
    let workloads = workload::of(plan.workload_set);
    let work = begin(&workloads);
    let mut simulation = match Simulation::with_roles(plan.seed, plan.nodes, plan.cores, plan.level, work) {
        Ok(simulation) => simulation.with_spares(plan.spares).with_zones(plan.zones),
        Err(error) => return Outcome { failure: Some(error.to_string()), ..Outcome::default() },
    };
    simulation.network(|network| network.set_bottleneck(plan.bottleneck));

    let joined_after = run_phases(plan, &mut simulation, &workloads);
    let overflows = simulation.network(|network| network.overflows());
    let env = Arc::clone(simulation.env());
    drop(simulation);
    Outcome { failure: env.failure(), log: env.take_log(), joined_after, overflows }
}

/// Returns how long a piece of work on a blocking thread takes: mostly no time, otherwise up to 64 ms.
fn blocking_duration() -> Duration {
    Duration::from_millis(if random_in(0..2) == 0 { 0 } else { 1 << random_in(0..7) })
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

    let mut schedule = faults::generate(plan.seed, &nodes, faults::FIRST_FAULT_NANOS, until);
    if plan.workload_set.has_whole_nodes() {
        schedule.extend(faults::generate_partial(plan.seed, &nodes, faults::FIRST_FAULT_NANOS, until));
        schedule.sort_by_key(|(at, _)| *at);
    }

    for (at, fault) in schedule {
        simulation.run_until(at);
        if simulation.env().failure().is_some() {
            return None;
        }

        let fault = match (plan.workload_set, fault) {
            // Timers and retention tolerate wrong wall clocks on a minority of the cores.
            (WorkloadSet::Nodes | WorkloadSet::Durable, Fault::Wall(node, seconds)) => {
                Fault::Wall(if node.0 <= plan.cores { NodeId(1) } else { node }, seconds / 20)
            }
            (_, fault) => fault,
        };
        simulation.env().log(NodeId(0), fault.to_string());
        fault.apply(simulation);
    }

    simulation.run_until(until);
    simulation.env().log(NodeId(0), "all faults are over".to_owned());
    faults::heal(simulation);
    simulation.env().state().healed_at = Some(until);

    let joined_at = wait_until_joined(simulation, until + JOINED_NANOS_MAX)?;
    simulation.run_until(until + plan.quiet_s * SECOND);
    let end = wait_until_finished(simulation, workloads, until)?;
    workloads.iter().for_each(|workload| workload.check(&end));
    Some(joined_at - until)
}

/// Runs until no workload waits for anything, and returns the state then.
fn wait_until_finished(
    simulation: &mut Simulation,
    workloads: &[Arc<dyn Workload>],
    healed_at: u64,
) -> Option<FinalState> {
    let env = Arc::clone(simulation.env());
    let mut logged = String::new();

    while env.failure().is_none() {
        let latest = remaining_nodes(simulation).into_iter().map(|node| (node, simulation.incarnation(node))).collect();
        let end = FinalState { latest, quiet_from: healed_at + JOINED_NANOS_MAX, env: Arc::clone(&env) };
        match workloads.iter().find_map(|workload| workload.unfinished(&end)) {
            None => return Some(end),
            Some(unfinished) if env.now() >= healed_at + FINISHED_NANOS_MAX => {
                env.fail(format!("{} s after healing, {unfinished}", FINISHED_NANOS_MAX / SECOND));
            }
            Some(unfinished) => {
                if unfinished != logged {
                    env.log(NodeId(0), format!("the run goes on: {unfinished}"));
                    logged = unfinished;
                }
                simulation.run_until(env.now() + SECOND / 4);
            }
        }
    }
    None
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
