//! Measures membership with many nodes: how soon all nodes learn of a join and of a crash, how much traffic it takes,
//! and how often healthy nodes are considered lost.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard};

use futures::FutureExt;
use tiebeam_cluster::MemberEvent;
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
    /// The seed.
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

/// What a node observed: the time, the observer, the observed node with its incarnation, and whether it is up.
type Observation = (u64, NodeId, NodeId, Incarnation, bool);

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
                    let (of, incarnation, is_up) = match event {
                        MemberEvent::Up(member) => (member.node, member.incarnation, true),
                        MemberEvent::Down(node, incarnation) => (node, incarnation, false),
                    };
                    records.observations().push((node_ctx.env.now(), node_ctx.node(), of, incarnation, is_up));
                }
            }
            .boxed()
        })
    }

    /// Returns how long after `since` each node first observed this about `of`.
    fn since(&self, since: u64, of: NodeId, incarnation: Incarnation, is_up: bool) -> Vec<u64> {
        let mut seen = std::collections::BTreeMap::new();
        for (at, by, ..) in self
            .observations()
            .iter()
            .filter(|observation| (observation.2, observation.3, observation.4) == (of, incarnation, is_up))
        {
            if *at >= since {
                seen.entry(*by).or_insert(at - since);
            }
        }
        seen.into_values().collect()
    }
}

/// Measures a cluster on a thread of its own.
///
/// # Errors
/// A description of what went wrong.
pub fn measure(plan: Plan) -> Result<Report, String> {
    run_simulated(plan.seed, move || {
        let records = Records::default();
        let simulation = Simulation::with_roles(plan.seed, plan.nodes, plan.cores, Level::ERROR, records.work());
        scenario(plan, simulation.map_err(|error| error.to_string())?, &records)
    })
}

fn scenario(plan: Plan, mut simulation: Simulation, records: &Records) -> Result<Report, String> {
    let nodes = simulation.nodes().to_vec();
    let count = nodes.len() as u64;
    simulation.env().stop_logging_datagrams();
    nodes.iter().for_each(|node| simulation.start(*node));
    let mut together = None;
    while together.is_none() && simulation.now() < 120 * SECOND {
        simulation.run_until(simulation.now() + SECOND / 20);
        let joined = nodes.iter().all(|node| simulation.sees(*node, &nodes));
        together = joined.then(|| simulation.now());
    }
    simulation.run_until(simulation.now() + SETTLE);
    let mut joins = Vec::new();
    let mut deaths = Vec::new();
    for round in 1..=plan.rounds {
        // Not one of the seed nodes.
        let node = nodes[usize::try_from(round * count / (plan.rounds + 1)).unwrap_or(0).max(2).min(nodes.len() - 1)];
        let at = simulation.now();
        simulation.crash(node);
        simulation.run_until(at + SETTLE);
        deaths.extend(records.since(at, node, simulation.incarnation(node), false));
        let at = simulation.now();
        simulation.start(node);
        simulation.run_until(at + SETTLE);
        joins.extend(records.since(at, node, simulation.incarnation(node), true));
    }
    let (cores, edges) = nodes.split_at(simulation.cores().count());
    let sent = [cores, edges].map(|of| simulation.env().sent_bytes(of));
    simulation.run_until(simulation.now() + STEADY);
    let per_second = |of: &[NodeId], sent: u64| {
        (simulation.env().sent_bytes(of) - sent) / (of.len() as u64).max(1) / (STEADY / SECOND)
    };
    let core_bytes_per_second = per_second(cores, sent[0]);
    let edge_bytes_per_second = per_second(edges, sent[1]);
    simulation.network(|network| network.set_default_link(BAD_LINK));
    let from = simulation.now();
    simulation.run_until(from + plan.bad_s * SECOND);
    let lost =
        records.observations().iter().filter(|observation| observation.0 >= from && !observation.4).count() as u64;
    joins.sort_unstable();
    deaths.sort_unstable();
    let expected = usize::try_from(plan.rounds * (count - 1)).unwrap_or(0);
    if let Some(failure) = simulation.env().failure() {
        return Err(failure);
    }
    if (joins.len(), deaths.len()) != (expected, expected) {
        return Err(format!("{} joins and {} deaths were seen, of {expected} each", joins.len(), deaths.len()));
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
