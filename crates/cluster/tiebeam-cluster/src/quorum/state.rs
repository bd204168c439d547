//! The quorum status of a node, and how it is configured.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Mutex;
use std::time::Duration;

use tiebeam_registry::context::MembershipVersion;
use tiebeam_wire::{Instant, NodeId};
use tiebeam_world::lock;
use tokio::sync::{Notify, watch};

use super::detector::QuorumDetector;

/// Selects which part of a split cluster continues.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SplitStrategy {
    /// The part that reaches a majority of the voters.
    #[default]
    Majority,
    /// Every part: each node always has the status [`QuorumStatus::Majority`]. For clusters in which nothing depends
    /// on a majority.
    None,
}

/// Configures how a node determines its quorum status. It must be the same on all nodes, because cores report to
/// edges.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QuorumConfig {
    /// Which part of a split continues. Default [`SplitStrategy::Majority`].
    pub strategy: SplitStrategy,
    /// How long no majority is reached before the node is cut off. Default 1 s.
    pub cut_off_after: Duration,
    /// How long a majority is reached again before the node has recovered. Default 1 s.
    pub back_after: Duration,
}

impl Default for QuorumConfig {
    fn default() -> Self {
        let second = Duration::from_secs(1);
        Self { strategy: SplitStrategy::Majority, cut_off_after: second, back_after: second }
    }
}

/// Indicates whether a node reaches a majority of the voters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuorumStatus {
    /// The node has not reached a majority since it started. Treat it as cut off.
    Unknown,
    /// The node reaches a majority, or lost it only a short time ago.
    Majority,
    /// The node reaches no majority.
    CutOff {
        /// When the majority was lost, on the node's monotonic clock; not when this was detected.
        since: Instant,
    },
}

/// Lists the voters that are reached.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VotersReached {
    /// The voters that this node reaches, or, on an edge, that any of its cores reaches.
    pub reached: BTreeSet<NodeId>,
    /// Whether they are a majority; on an edge, whether any of its cores reports one.
    pub is_majority: bool,
}

/// Yields the quorum status: first the current one, then each change. A slow reader gets only the latest one.
pub struct QuorumEvents {
    status: watch::Receiver<QuorumStatus>,
    version: watch::Receiver<MembershipVersion>,
    is_first: bool,
}

impl QuorumEvents {
    /// Waits for the next status, or returns `None` after the cluster was shut down. Cancel safe.
    pub async fn next(&mut self) -> Option<QuorumStatus> {
        loop {
            let stopped = self.version.borrow_and_update().stopped;
            let is_first = std::mem::take(&mut self.is_first);
            if is_first || self.status.has_changed().unwrap_or(false) {
                return Some(*self.status.borrow_and_update());
            }
            if stopped {
                tiebeam_world::consume_budget().await;
                return None;
            }

            tokio::select! {
                changed = self.status.changed() => {
                    changed.ok()?;
                    return Some(*self.status.borrow_and_update());
                }
                changed = self.version.changed() => changed.ok()?,
            }
        }
    }
}

impl fmt::Debug for QuorumEvents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("QuorumEvents").field("status", &*self.status.borrow()).finish_non_exhaustive()
    }
}

/// The quorum status of a node, and the reports of cores on which an edge relies.
#[derive(Debug)]
pub(crate) struct QuorumState {
    pub(super) status: watch::Sender<QuorumStatus>,
    /// Whether the status is [`QuorumStatus::Majority`].
    pub(super) has_majority: watch::Sender<bool>,
    /// The latest report of each connected core. It is removed with the connection.
    pub(super) reports: Mutex<BTreeMap<NodeId, VotersReached>>,
    /// Wakes the task that determines the status.
    pub(super) report_changed: Notify,
}

impl QuorumState {
    pub(crate) fn new(config: &QuorumConfig) -> Self {
        let first = QuorumDetector::new(config).status();
        let has_majority = watch::Sender::new(first == QuorumStatus::Majority);
        Self {
            status: watch::Sender::new(first),
            has_majority,
            reports: Mutex::default(),
            report_changed: Notify::new(),
        }
    }

    pub(crate) fn now(&self) -> QuorumStatus {
        *self.status.borrow()
    }

    /// Subscribes to whether the node reaches a majority.
    pub(crate) fn watch_majority(&self) -> watch::Receiver<bool> {
        self.has_majority.subscribe()
    }

    pub(crate) fn watch(&self) -> watch::Receiver<QuorumStatus> {
        self.status.subscribe()
    }

    /// Returns the status and its changes until `version` says that the node has left.
    pub(crate) fn events(&self, version: watch::Receiver<MembershipVersion>) -> QuorumEvents {
        QuorumEvents { status: self.status.subscribe(), version, is_first: true }
    }

    /// Records the report of a core.
    pub(crate) fn core_reported(&self, from: NodeId, is_majority: bool, reached: Vec<NodeId>) {
        let reached: BTreeSet<NodeId> = reached.into_iter().take(REACHED_MAX).collect();
        tracing::debug!(core = %from, is_majority, ?reached, "core reports which voters it reaches");
        lock(&self.reports).insert(from, VotersReached { reached, is_majority });
        self.report_changed.notify_one();
    }

    /// Removes the report of a core whose connection is lost.
    pub(crate) fn core_disconnected(&self, node: NodeId) {
        if lock(&self.reports).remove(&node).is_some() {
            self.report_changed.notify_one();
        }
    }
}

/// How many voters a core may report; far more than a cluster has.
const REACHED_MAX: usize = 64;
