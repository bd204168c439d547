//! Measures membership with many nodes: how soon all nodes learn of a join and of a crash, how much traffic it takes,
//! and how often healthy nodes are considered lost.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};

use futures::FutureExt;
use tiebeam_cluster::MemberEvent;
use tiebeam_net::ca::AuthorityError;
use tiebeam_wire::{Incarnation, NodeId};
use tiebeam_world::lock;
use tracing::Level;

use crate::network::Link;
use crate::node_context::NodeContext;
use crate::simulation::{SECOND, Simulation, Work, run_simulated};

/// How long the cluster is left alone after each crash and each start.
const SETTLE: u64 = 15 * SECOND;
/// How long traffic without faults is measured.
const STEADY: u64 = 10 * SECOND;
const BAD_LINK: Link = Link { loss_permille: 200, ..Link::GOOD };

/// Configures a measurement.
#[derive(Clone, Copy, Debug)]
pub struct Plan {
    /// Determines all randomness, so that the same plan yields the same report.
    pub seed: u64,
    /// The number of nodes, at least 3.
    pub nodes: u64,
    /// The number of cores among them; the others are edges.
    pub cores: u64,
    /// The number of nodes that crash and restart, one after the other.
    pub rounds: u64,
    /// How long losses are counted in a bad network, in virtual seconds, at least 1.
    pub bad_s: u64,
}

/// The results. Times are in nanoseconds.
#[derive(Clone, Debug)]
pub struct Report {
    /// The number of nodes.
    pub nodes: u64,
    /// The number of cores among them.
    pub cores: u64,
    /// How long it took until all nodes, started at the same time, saw each other.
    pub together: Option<u64>,
    /// How long each node took to see a node that joined, in ascending order.
    pub joins: Vec<u64>,
    /// How long each node took to see that a node had crashed, in ascending order.
    pub deaths: Vec<u64>,
    /// The traffic that a core sends without any changes, in bytes per second.
    pub core_bytes_per_second: u64,
    /// The same for an edge.
    pub edge_bytes_per_second: u64,
    /// How many times per hour a healthy node is considered lost while a fifth of all datagrams is lost.
    pub false_per_hour: u64,
}

/// Describes why a measurement has no result.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MeasureError {
    /// The certificates of the nodes could not be created.
    #[error("{cause}")]
    Certificates {
        /// The error of the certificate authority.
        cause: AuthorityError,
    },
    /// An invariant was violated, which ended the run early.
    #[error("{failure}")]
    Violation {
        /// The first violation, as [`Environment::failure`](crate::Environment::failure) returns it.
        failure: String,
    },
    /// Some node didn't observe a crash or a restart of another one.
    #[error("{joins} joins and {deaths} deaths were seen, of {expected} each")]
    Unobserved {
        /// How often a node observed a restart.
        joins: usize,
        /// How often a node observed a crash.
        deaths: usize,
        /// The number of rounds times the number of the other nodes.
        expected: usize,
    },
}

/// A change of membership, as one node observed it.
struct Observation {
    /// The time of the simulation, in nanoseconds.
    at: u64,
    observer: NodeId,
    change: Change,
}

/// An incarnation of a node came up or went down.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Change {
    Up(NodeId, Incarnation),
    Down(NodeId, Incarnation),
}

#[derive(Clone, Default)]
struct Records(Arc<Mutex<Vec<Observation>>>);

impl Records {
    fn observations(&self) -> MutexGuard<'_, Vec<Observation>> {
        lock(&self.0)
    }

    fn work(&self) -> Work {
        let records = self.clone();
        Arc::new(move |node_ctx: NodeContext| {
            let records = records.clone();
            async move {
                let mut events = node_ctx.cluster.subscribe();
                while let Some(event) = events.next().await {
                    let change = match event {
                        MemberEvent::Up(member) => Change::Up(member.node, member.incarnation),
                        MemberEvent::Down(node, incarnation) => Change::Down(node, incarnation),
                    };
                    let observation = Observation { at: node_ctx.env.now(), observer: node_ctx.node(), change };
                    records.observations().push(observation);
                }
            }
            .boxed()
        })
    }

    /// Returns how long after `since` each node first observed `change`.
    fn delays(&self, since: u64, change: Change) -> Vec<u64> {
        let mut delays = BTreeMap::new();
        for observation in self.observations().iter() {
            if observation.change == change && observation.at >= since {
                delays.entry(observation.observer).or_insert(observation.at - since);
            }
        }
        delays.into_values().collect()
    }

    /// Returns how often any node has considered another one lost, from `since` on.
    fn count_losses(&self, since: u64) -> u64 {
        let observations = self.observations();
        let recent = observations.iter().filter(|observation| observation.at >= since);
        recent.filter(|observation| matches!(observation.change, Change::Down(..))).count() as u64
    }
}

/// Measures a cluster on a thread of its own.
///
/// # Errors
/// If the cluster can't be created, violates an invariant, or misses a crash or a restart.
pub fn measure(plan: Plan) -> Result<Report, MeasureError> {
    run_simulated(plan.seed, move || {
        let records = Records::default();
        let simulation = Simulation::with_roles(plan.seed, plan.nodes, plan.cores, Level::ERROR, records.work());
        scenario(plan, simulation.map_err(|cause| MeasureError::Certificates { cause })?, &records)
    })
}

/// Starts the cluster, then measures in turn how soon crashes and restarts are seen, the traffic while nothing changes,
/// and how often running nodes are taken for lost on a bad network.
fn scenario(plan: Plan, mut simulation: Simulation, records: &Records) -> Result<Report, MeasureError> {
    let nodes = simulation.nodes().to_vec();
    let count = nodes.len() as u64;
    simulation.env().stop_logging_datagrams();
    let together = start_together(&mut simulation, &nodes);
    simulation.run_until(simulation.now() + SETTLE);

    let mut joins = Vec::new();
    let mut deaths = Vec::new();
    for round in 1..=plan.rounds {
        // The rounds are spread evenly over the nodes, but spare the seed nodes.
        let position = usize::try_from(round * count / (plan.rounds + 1)).unwrap_or(0);
        let node = nodes[position.max(2).min(nodes.len() - 1)];
        let crashed_at = simulation.now();
        simulation.crash(node);
        simulation.run_until(crashed_at + SETTLE);
        deaths.extend(records.delays(crashed_at, Change::Down(node, simulation.incarnation(node))));

        let started_at = simulation.now();
        simulation.start(node);
        simulation.run_until(started_at + SETTLE);
        joins.extend(records.delays(started_at, Change::Up(node, simulation.incarnation(node))));
    }

    let (cores, edges) = nodes.split_at(simulation.cores().count());
    let sent_by_cores = simulation.env().sent_bytes(cores);
    let sent_by_edges = simulation.env().sent_bytes(edges);
    simulation.run_until(simulation.now() + STEADY);
    let per_second = |senders: &[NodeId], sent_before: u64| {
        (simulation.env().sent_bytes(senders) - sent_before) / (senders.len() as u64).max(1) / (STEADY / SECOND)
    };
    let core_bytes_per_second = per_second(cores, sent_by_cores);
    let edge_bytes_per_second = per_second(edges, sent_by_edges);

    simulation.network(|network| network.set_default_link(BAD_LINK));
    let from = simulation.now();
    simulation.run_until(from + plan.bad_s * SECOND);
    let lost = records.count_losses(from);

    joins.sort_unstable();
    deaths.sort_unstable();
    let expected = usize::try_from(plan.rounds * (count - 1)).unwrap_or(0);
    if let Some(failure) = simulation.env().failure() {
        return Err(MeasureError::Violation { failure });
    }
    if (joins.len(), deaths.len()) != (expected, expected) {
        return Err(MeasureError::Unobserved { joins: joins.len(), deaths: deaths.len(), expected });
    }

    Ok(Report {
        nodes: count,
        cores: cores.len() as u64,
        together,
        joins,
        deaths,
        core_bytes_per_second,
        edge_bytes_per_second,
        false_per_hour: lost * 3600 / plan.bad_s,
    })
}

/// Starts all nodes at once. Returns when they all saw each other, or nothing if they didn't within two minutes.
fn start_together(simulation: &mut Simulation, nodes: &[NodeId]) -> Option<u64> {
    for node in nodes {
        simulation.start(*node);
    }

    while simulation.now() < 120 * SECOND {
        simulation.run_until(simulation.now() + SECOND / 20);
        if nodes.iter().all(|node| simulation.sees(*node, nodes)) {
            return Some(simulation.now());
        }
    }
    None
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |nanos: &u64| nanos / 1_000_000;
        let percentile = |times: &[u64], percent: usize| {
            times.get((times.len() * percent).div_ceil(100).saturating_sub(1)).map_or(0, &ms)
        };

        write!(
            f,
            "| {} | {} | {} | {} | {} | {} | {} | {} | {} | {} | {} | {} |",
            self.nodes,
            self.cores,
            self.together.as_ref().map_or_else(|| "never".to_owned(), |at| ms(at).to_string()),
            percentile(&self.joins, 50),
            percentile(&self.joins, 95),
            percentile(&self.joins, 100),
            percentile(&self.deaths, 50),
            percentile(&self.deaths, 95),
            percentile(&self.deaths, 100),
            self.core_bytes_per_second,
            self.edge_bytes_per_second,
            self.false_per_hour,
        )
    }
}

/// The header of the table whose rows are [`Report`]s.
pub const TABLE_HEAD: &str = "| nodes | cores | all joined, ms | join p50, ms | join p95, ms | join max, ms | \
                        death p50, ms | death p95, ms | death max, ms | bytes/core/s | bytes/edge/s | \
                        falsely lost/h at 20 % loss |";
