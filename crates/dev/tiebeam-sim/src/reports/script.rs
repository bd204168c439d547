//! What a run breaks.

use std::time::Duration;

use tiebeam_history::reports::Cause;
use tiebeam_wire::NodeId;

use crate::faults::Fault;
use crate::simulation::node_name;

pub(super) const CORES: u64 = 3;
pub(super) const NODES: u64 = 5;

/// The course of a run. The nodes 1 to 3 are cores, and 4 and 5 are edges.
#[derive(Clone, Debug)]
pub struct Script {
    /// What breaks, all at once.
    pub failures: Vec<Failure>,
    /// For how many seconds it stays broken, at least.
    pub lasts_s: u64,
    /// The first of these nodes is asked which of them can stop. The first one that can is stopped.
    pub stop_candidates: Vec<NodeId>,
    /// Whether the run goes on for a minute after the failures.
    pub heals: bool,
    /// How long each client pauses between two requests.
    pub request_interval: Duration,
}

/// Something that breaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The node's process ends without a shutdown.
    Crash(NodeId),
    /// The node's disk hangs.
    HungDisk(NodeId),
    /// The link between two nodes is cut.
    Cut(NodeId, NodeId),
    /// The network drops packets from the first node to the second.
    OneWay(NodeId, NodeId),
    /// All links of the node are cut.
    Isolation(NodeId),
}

impl Script {
    /// Draws a script. The cluster can mask some of them, and others cost it the majority.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut nodes: Vec<_> = (1..=NODES).map(NodeId).collect();
        rng.shuffle(&mut nodes);
        let a = nodes[0];
        let b = nodes[1];
        let link = if rng.bool() { Failure::Cut(a, b) } else { Failure::OneWay(a, b) };

        rng.shuffle(&mut nodes);
        // Cores come first, because their stops are the risky ones.
        nodes.sort_by_key(|node| node.0 > CORES);
        let disk = Failure::HungDisk(nodes[2]);
        let failures = match rng.u8(..10) {
            0..3 => vec![link],
            3..5 => vec![disk],
            5 => vec![disk, link],
            6 => vec![disk, Failure::HungDisk(nodes[1])],
            7 => vec![disk, Failure::Crash(nodes[1])],
            8 => vec![Failure::Cut(nodes[0], nodes[1]), Failure::Crash(nodes[2])],
            _ => vec![Failure::Isolation(a)],
        };

        nodes
            .retain(|node| !failures.contains(&Failure::Crash(*node)) && !failures.contains(&Failure::HungDisk(*node)));
        Self { failures, lasts_s: 33, stop_candidates: nodes, heals: true, request_interval: Duration::from_secs(3) }
    }
}

impl Failure {
    pub(super) fn fault(self) -> Fault {
        match self {
            Self::Crash(node) => Fault::Crash(node),
            Self::HungDisk(node) => Fault::HangDisk(node),
            Self::Cut(a, b) => Fault::Cut(vec![(a, b), (b, a)]),
            Self::OneWay(from, to) => Fault::Cut(vec![(from, to)]),
            Self::Isolation(node) => {
                Fault::Cut(others(node).flat_map(|other| [(node, other), (other, node)]).collect())
            }
        }
    }

    pub(super) fn causes(self) -> Vec<Cause> {
        match self {
            Self::Crash(node) => vec![Cause::Down(node_name(node))],
            Self::HungDisk(node) => vec![Cause::HungDisk(node_name(node))],
            Self::Cut(a, b) | Self::OneWay(a, b) => vec![Cause::Link(node_name(a), node_name(b))],
            Self::Isolation(node) => {
                others(node).map(|other| Cause::Partition(node_name(node), node_name(other))).collect()
            }
        }
    }
}

pub(super) fn others(node: NodeId) -> impl Iterator<Item = NodeId> {
    (1..=NODES).map(NodeId).filter(move |other| *other != node)
}
