//! The planner's view of one deployment.

use std::collections::BTreeMap;

use tiebeam_wire::Instant;

use super::autoscaler::Autoscaler;
use super::instances::Instances;
use super::placement::Suitability;
use crate::deployment::Deployment;

/// A stored deployment with its assignments. The loss of the other fields only delays decisions.
#[derive(Debug)]
pub(super) struct Tracked {
    pub(super) record: Deployment,
    pub(super) revision: u64,
    pub(super) instances: Instances,
    pub(super) autoscaler: Autoscaler,
    /// The nodes that suit the target, and those that suit the fallback.
    pub(super) suitability: [Suitability; 2],
    /// When it needs the next pass.
    pub(super) due: Instant,
    /// The number of instances that it should have; none before the first pass over this record.
    pub(super) desired: Option<u32>,
    /// The number of instances that wait for a node, by reason.
    pub(super) unplaced: BTreeMap<String, u32>,
    /// When the planner last asked to change this revision of the record.
    pub(super) proposed_at: Option<Instant>,
    /// Since when the update can't place an instance.
    pub(super) blocked_since: Option<Instant>,
    /// Since when the failures in the record are the same.
    pub(super) failures_since: Option<Instant>,
    /// Whether all that it waits for are moves for the sake of balance.
    pub(super) may_balance: bool,
    /// The nodes between which such moves are in progress.
    pub(super) moving: Vec<usize>,
    /// The revision of the nodes at which no move was left.
    pub(super) balanced_at: Option<u64>,
}

impl Tracked {
    pub(super) fn new(record: Deployment, revision: u64, instances: Instances) -> Self {
        Self {
            record,
            revision,
            instances,
            autoscaler: Autoscaler::default(),
            suitability: Default::default(),
            due: Instant::default(),
            desired: None,
            unplaced: BTreeMap::new(),
            proposed_at: None,
            blocked_since: None,
            failures_since: None,
            may_balance: false,
            moving: Vec::new(),
            balanced_at: None,
        }
    }

    pub(super) fn set_record(&mut self, record: Deployment, revision: u64) {
        if revision <= self.revision {
            return;
        }
        if (&record.target, &record.rollout) != (&self.record.target, &self.record.rollout) {
            (self.suitability, self.blocked_since) = Default::default();
            self.unplaced.clear();
        }
        if record.failures != self.record.failures {
            self.failures_since = None;
        }
        (self.record, self.revision) = (record, revision);
        (self.due, self.desired, self.proposed_at, self.balanced_at) = Default::default();
    }
}
