//! The state outside of all nodes: the true time, the network, the log, and violated invariants.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use tiebeam_wire::NodeId;
use tiebeam_world::{CLOCK_SKEW_MAX, lock};

use crate::clock::START_WALL_NANOS;
use crate::log::{Entry, Event, Log};
use crate::network::{Datagram, Network};

/// The environment of the simulated nodes. Only one thread uses it, so its lock is never contended.
#[derive(Debug)]
pub struct Environment {
    state: Mutex<State>,
}

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) now: u64,
    /// The node that is running; 0 if none is.
    pub(crate) current_node: NodeId,
    pub(crate) network: Network,
    pub(crate) log: Log,
    /// The first violated invariant.
    pub(crate) failure: Option<String>,
    /// When the last fault ended.
    pub(crate) healed_at: Option<u64>,
    /// The nodes whose processes have ended by themselves, and are to start again.
    pub(crate) exited: Vec<NodeId>,
    /// The nodes that were removed from the cluster for good, as soon as one node knows it.
    pub(crate) removed: BTreeSet<NodeId>,
    /// Whether the cluster has ever shrunk so far that one lost disk could cost a group its majority.
    pub(crate) had_too_few_cores: bool,
    /// The nodes whose logs get no write done.
    pub(crate) hung_disks: BTreeSet<NodeId>,
    pub(crate) paused_nanos: BTreeMap<NodeId, u64>,
    pub(crate) sent_bytes: BTreeMap<NodeId, u64>,
    is_logging_datagrams: bool,
}

impl Environment {
    pub(crate) fn new(seed: u64) -> Arc<Self> {
        let state = State {
            now: 0,
            current_node: NodeId(0),
            network: Network::new(seed),
            log: Log::default(),
            failure: None,
            healed_at: None,
            exited: Vec::new(),
            removed: BTreeSet::new(),
            had_too_few_cores: false,
            hung_disks: BTreeSet::new(),
            paused_nanos: BTreeMap::new(),
            sent_bytes: BTreeMap::new(),
            is_logging_datagrams: true,
        };
        Arc::new(Self { state: Mutex::new(state) })
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// Returns the time since the start of the simulation in nanoseconds. It is the true time, which no node knows.
    #[must_use]
    pub fn now(&self) -> u64 {
        self.state().now
    }

    /// Returns whether all faults are over. After that, workloads start nothing that needs time to recover.
    #[must_use]
    pub fn is_healed(&self) -> bool {
        self.healed_at().is_some()
    }

    /// Returns when the last fault ended, in nanoseconds.
    pub(crate) fn healed_at(&self) -> Option<u64> {
        self.state().healed_at
    }

    /// Returns the true time in milliseconds since 1970.
    pub(crate) fn wall_clock_ms(&self) -> i64 {
        i64::try_from((START_WALL_NANOS + self.now()) / 1_000_000).unwrap_or(i64::MAX)
    }

    /// Returns how far the cluster's clock may be ahead of the true time, if only a minority of the wall clocks was
    /// set. All clocks may have jumped and run a hundredth fast, and a node compares them with an error.
    pub(crate) fn clock_lead_ms_max(&self) -> u64 {
        let state = self.state();
        let jumped_nanos: u64 = state.paused_nanos.values().sum();
        (jumped_nanos + state.now / 100) / 1_000_000 + 1_500 * CLOCK_SKEW_MAX.as_secs()
    }

    /// Returns whether the node was removed from the cluster for good.
    pub(crate) fn is_removed(&self, node: NodeId) -> bool {
        self.state().removed.contains(&node)
    }

    pub(crate) fn is_disk_hung(&self, node: NodeId) -> bool {
        self.state().hung_disks.contains(&node)
    }

    /// Ends the process of the running node as soon as it is idle, and starts it again.
    pub(crate) fn restart(&self, node: NodeId) {
        self.state().exited.push(node);
    }

    /// Returns how long the node was paused so far, in nanoseconds, including all jumps of its clock.
    #[must_use]
    pub fn paused_nanos(&self, node: NodeId) -> u64 {
        self.state().paused_nanos.get(&node).copied().unwrap_or(0)
    }

    /// Adds an entry to the log.
    pub fn log(&self, node: NodeId, text: String) {
        self.state().push(node, Event::Text(text));
    }

    /// Adds an entry for the running node to the log.
    pub(crate) fn log_on_current_node(&self, text: String) {
        let mut state = self.state();
        let node = state.current_node;
        state.push(node, Event::Text(text));
    }

    /// Reports a violated invariant, which ends the run.
    pub fn fail(&self, text: String) {
        let mut state = self.state();
        let node = state.current_node;
        state.push(node, Event::Text(format!("BROKEN: {text}")));
        state.failure.get_or_insert(text);
    }

    /// Returns the first violated invariant, if any.
    #[must_use]
    pub fn failure(&self) -> Option<String> {
        self.state().failure.clone()
    }

    pub(crate) fn take_log(&self) -> Log {
        std::mem::take(&mut self.state().log)
    }

    /// Returns how many bytes these nodes have sent together.
    pub(crate) fn sent_bytes(&self, nodes: &[NodeId]) -> u64 {
        let state = self.state();
        nodes.iter().filter_map(|node| state.sent_bytes.get(node)).sum()
    }

    pub(crate) fn stop_logging_datagrams(&self) {
        self.state().is_logging_datagrams = false;
    }
}

impl State {
    pub(crate) fn push(&mut self, node: NodeId, event: Event) {
        self.log.push(Entry { at: self.now, node, event });
    }

    pub(crate) fn send(&mut self, datagram: Datagram) {
        let from = datagram.from;
        let to = datagram.to;
        let bytes = datagram.bytes.len();
        let sum = if self.is_logging_datagrams { crc32c::crc32c(&datagram.bytes) } else { 0 };
        *self.sent_bytes.entry(from).or_default() += bytes as u64;
        let delivery = self.network.send(self.now, datagram);
        if self.is_logging_datagrams {
            self.push(from, Event::Sent { to, bytes, sum, delivery });
        }
    }

    pub(crate) fn arrived(&mut self, datagram: &Datagram) {
        if self.is_logging_datagrams {
            let sum = crc32c::crc32c(&datagram.bytes);
            self.push(datagram.to, Event::Arrived { from: datagram.from, bytes: datagram.bytes.len(), sum });
        }
    }
}
