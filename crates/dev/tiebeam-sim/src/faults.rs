//! Generates the faults of a run from its seed. They are mixed, and each ends after some time.

use std::fmt;

use tiebeam_wire::NodeId;

use crate::network::Link;
use crate::simulation::{SECOND, Simulation};

const MS: u64 = 1_000_000;

/// A fault, or the end of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Crashes a node.
    Crash(NodeId),
    /// Starts a node again.
    Start(NodeId),
    /// Pauses a node.
    Pause(NodeId),
    /// Resumes a node.
    Resume(NodeId),
    /// Hangs the disk of a node.
    HangDisk(NodeId),
    /// Lets a hung disk go on.
    ReleaseDisk(NodeId),
    /// Drops all datagrams from the first node of each pair to the second.
    Cut(Vec<(NodeId, NodeId)>),
    /// Ends these cuts.
    Join(Vec<(NodeId, NodeId)>),
    /// Changes the link from one node to another.
    Change(NodeId, NodeId, Link),
    /// Restores the default link from one node to another.
    Reset(NodeId, NodeId),
    /// Changes all links that were not changed individually.
    ChangeAll(Link),
    /// Makes the monotonic clock run fast by this many millionths, or slow if negative.
    Rate(NodeId, i32),
    /// Makes the monotonic clock jump forward by this many nanoseconds.
    Jump(NodeId, u64),
    /// Sets the wall clock ahead by this many seconds, or back if negative.
    Wall(NodeId, i64),
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

impl Fault {
    /// Applies the fault.
    pub fn apply(&self, simulation: &mut Simulation) {
        match self {
            Self::Crash(node) => simulation.crash(*node),
            Self::Start(node) => simulation.start(*node),
            Self::Pause(node) => simulation.pause(*node),
            Self::Resume(node) => simulation.resume(*node),
            Self::HangDisk(node) => simulation.hang_disk(*node),
            Self::ReleaseDisk(node) => simulation.release_disk(*node),
            Self::Cut(pairs) => simulation.network(|network| pairs.iter().for_each(|(a, b)| network.cut(*a, *b))),
            Self::Join(pairs) => simulation.network(|network| pairs.iter().for_each(|(a, b)| network.join(*a, *b))),
            Self::Change(from, to, link) => simulation.network(|network| network.set(*from, *to, *link)),
            Self::Reset(from, to) => simulation.network(|network| network.reset(*from, *to)),
            Self::ChangeAll(link) => simulation.network(|network| network.set_default_link(*link)),
            Self::Rate(node, ppm) => simulation.set_rate(*node, *ppm),
            Self::Jump(node, nanos) => simulation.jump(*node, *nanos),
            Self::Wall(node, seconds) => simulation.set_wall(*node, seconds.saturating_mul(1_000_000_000)),
        }
    }
}

/// Generates the faults between two points in time, in order.
#[must_use]
pub fn generate(seed: u64, nodes: &[NodeId], from: u64, until: u64) -> Vec<(u64, Fault)> {
    let mut generator = FaultGenerator { rng: fastrand::Rng::with_seed(seed ^ 0xfa_0175), nodes };
    let mut faults = Vec::new();
    let mut at = from;
    // Some runs have many faults, others have long times without any, in which all nodes reconnect.
    let gap_ms = [500, 2_000, 8_000][generator.rng.usize(..3)];
    while at < until {
        faults.extend(generator.fault(at).into_iter().filter(|(at, _)| *at < until));
        at += generator.rng.u64(1..2 * gap_ms) * MS;
    }
    faults.sort_by_key(|(at, _)| *at);
    faults
}

/// Generates hung disks and single broken links between two points in time, one after the other.
pub(crate) fn generate_partial(seed: u64, nodes: &[NodeId], from: u64, until: u64) -> Vec<(u64, Fault)> {
    let mut generator = FaultGenerator { rng: fastrand::Rng::with_seed(seed ^ 0xd15c), nodes };
    let mut faults = Vec::new();
    let mut at = generator.after(from, 1_000, 16_000);
    while at < until {
        let (fault, repair) = generator.partial_fault();
        let end = generator.after(at, 2_000, 16_000).min(until);
        faults.extend([(at, fault), (end, repair)]);
        at = generator.after(end, 1_000, 16_000);
    }
    faults
}

struct FaultGenerator<'a> {
    rng: fastrand::Rng,
    nodes: &'a [NodeId],
}

impl FaultGenerator<'_> {
    fn node(&mut self) -> NodeId {
        self.nodes[self.rng.usize(..self.nodes.len())]
    }

    /// Short and long durations are equally likely, because timeouts of all lengths have edge cases.
    fn after(&mut self, at: u64, min_ms: u64, max_ms: u64) -> u64 {
        let ratio = u32::try_from(max_ms / min_ms).unwrap_or(u32::MAX).ilog2();
        let lower_ms = min_ms << self.rng.u32(..=ratio);
        at + self.rng.u64(lower_ms * MS..=2 * lower_ms * MS)
    }

    fn fault(&mut self, at: u64) -> Vec<(u64, Fault)> {
        let node = self.node();
        match self.rng.u8(..20) {
            0..4 => vec![(at, Fault::Crash(node)), (self.after(at, 1, 10_000), Fault::Start(node))],
            4..7 => vec![(at, Fault::Pause(node)), (self.after(at, 10, 8_000), Fault::Resume(node))],
            7..13 => {
                let pairs = self.split();
                vec![(at, Fault::Cut(pairs.clone())), (self.after(at, 50, 15_000), Fault::Join(pairs))]
            }
            13..16 => {
                let other = self.node();
                let link = self.link();
                vec![(at, Fault::Change(node, other, link)), (self.after(at, 1_000, 20_000), Fault::Reset(node, other))]
            }
            16 => {
                vec![(at, Fault::ChangeAll(self.link())), (self.after(at, 1_000, 10_000), Fault::ChangeAll(Link::GOOD))]
            }
            17 => vec![(at, Fault::Rate(node, self.rng.i32(-10_000..=10_000)))],
            18 => vec![(at, Fault::Jump(node, self.after(0, 1, 5_000)))],
            _ => vec![(at, Fault::Wall(node, self.rng.i64(-1_800..=1_800)))],
        }
    }

    /// Returns a hung disk or a broken link, and its repair.
    fn partial_fault(&mut self) -> (Fault, Fault) {
        let a = self.node();
        let b = self.node();
        if a == b || self.rng.u8(..3) == 0 {
            return (Fault::HangDisk(a), Fault::ReleaseDisk(a));
        }
        let pairs = if self.rng.bool() { vec![(a, b)] } else { vec![(a, b), (b, a)] };
        (Fault::Cut(pairs.clone()), Fault::Join(pairs))
    }

    /// Returns the pairs that can't communicate: one direction, all links of one node, two halves, or all nodes except
    /// neighbors in a ring.
    fn split(&mut self) -> Vec<(NodeId, NodeId)> {
        let a = self.node();
        let b = self.node();
        let count = self.nodes.len();
        let side: Vec<bool> = (0..count).map(|_| self.rng.bool()).collect();
        let kind = self.rng.u8(..6);
        let is_cut = |i: usize, j: usize| match kind {
            0 => (self.nodes[i], self.nodes[j]) == (a, b),
            1 => self.nodes[i] == a,
            2 => self.nodes[j] == a,
            3 => self.nodes[i] == a || self.nodes[j] == a,
            4 => side[i] != side[j],
            _ => (i + 1) % count != j && (j + 1) % count != i,
        };
        let pairs = (0..count).flat_map(|i| (0..count).map(move |j| (i, j)));
        pairs.filter(|(i, j)| i != j && is_cut(*i, *j)).map(|(i, j)| (self.nodes[i], self.nodes[j])).collect()
    }

    fn link(&mut self) -> Link {
        let permille = [0, 10, 100, 400];
        let pick_permille = |rng: &mut fastrand::Rng| permille[rng.usize(..permille.len())];
        let rng = &mut self.rng;
        Link {
            delay_us: [200, 2_000, 40_000, 300_000][rng.usize(..4)],
            jitter_us: [200, 5_000, 100_000][rng.usize(..3)],
            loss_permille: pick_permille(rng),
            duplicate_permille: pick_permille(rng),
            reorder_permille: pick_permille(rng),
            mtu_bytes: [1500, 1500, 1280, 1200][rng.usize(..4)],
        }
    }
}

/// Ends all faults: starts all nodes and restores all links and disks. Clocks keep their settings.
pub(crate) fn heal(simulation: &mut Simulation) {
    simulation.network(crate::network::Network::heal);
    for node in simulation.nodes().to_vec() {
        simulation.release_disk(node);
        simulation.resume(node);
        simulation.start(node);
    }
}

/// The time of the first fault. Until then the cluster forms undisturbed.
pub(crate) const FIRST_FAULT_NANOS: u64 = 5 * SECOND;

/// How long after healing the network all nodes must see each other, without further losses. A connection that was
/// almost lost before may fail only now: QUIC doubles the time between probes, and considers a connection idle only
/// after three of them (RFC 9000, 10.1).
pub const JOINED_NANOS_MAX: u64 = 10 * SECOND;
