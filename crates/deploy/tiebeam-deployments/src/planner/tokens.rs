//! Decides which tokens of instances are valid.
//!
//! A program reads its environment once, so the text of its token never changes. Each report of its node renews the
//! token instead. An outage of the cores ends no token, since a new orchestrator counts from its own start.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tiebeam_wire::{Instant, NodeId};

use super::Planner;
use crate::assignment::{Assignment, AssignmentId};
use crate::report::LOST_AFTER;
use crate::token_report::TokenReport;

/// How long the token of an assigned instance stays valid without a renewal. The next renewal makes it valid again.
const LAPSE_AFTER: Duration = Duration::from_secs(300);

/// How long an instance may finish its calls with its token, before it gets twice its `stop_timeout` to end. A node
/// can't keep a token for longer by reporting an instance that it should have stopped.
const DRAIN_TIME: Duration = Duration::from_secs(300);

/// The number of hexadecimal digits of a token's hash.
const HASH_DIGITS: usize = 64;

/// The valid tokens of instances, as they are stored.
#[derive(Debug, Default)]
pub struct Tokens(BTreeMap<AssignmentId, Tracked>);

/// What decides when a stored token ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredToken {
    /// The node whose reports renew it.
    pub node: NodeId,
    /// What that node reports about it.
    pub report: TokenReport,
    /// The `update.stop_timeout` of its instance.
    pub stop_timeout: Duration,
}

/// A change of the stored tokens that is due.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TokenChange {
    /// Gives a token the rights of the assignment's version, if that has any.
    Grant {
        /// The stored assignment.
        assignment: Assignment,
        /// The hash of the token.
        sha256: String,
    },
    /// Ends the token of an assignment.
    End(AssignmentId, TokenEnd),
}

/// Why a token ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TokenEnd {
    /// Its assignment is gone, and its instance has stopped or is on a lost node.
    InstanceEnded,
    /// Its assignment is gone, and its node has had enough time to stop the instance.
    StopOverdue,
    /// Its instance is assigned, but hasn't been reported for long.
    NotRenewed,
}

#[derive(Debug)]
struct Tracked {
    token: StoredToken,
    assignment_key: String,
    renewed_at: Instant,
    /// When its assignment was last seen.
    assigned_at: Instant,
}

impl Tokens {
    /// Notes a token that is stored.
    pub fn insert(&mut self, token: StoredToken, now: Instant) {
        let assignment_key = token.report.assignment_key(token.node);
        self.0.insert(token.report.assignment, Tracked { token, assignment_key, renewed_at: now, assigned_at: now });
    }

    /// Notes that a token was deleted.
    pub fn remove(&mut self, id: AssignmentId) {
        self.0.remove(&id);
    }

    /// Returns whether the token that `node` reports is stored.
    #[must_use]
    pub fn is_valid(&self, node: NodeId, report: &TokenReport) -> bool {
        self.0.get(&report.assignment).is_some_and(|tracked| tracked.is(node, report))
    }

    /// Returns the changes that follow from the planner's reports, at most one for each assignment. They are returned
    /// again until they are noted. `read` returns the value of a key.
    pub fn step<V: AsRef<[u8]>>(
        &mut self,
        planner: &Planner,
        read: impl Fn(&str) -> Option<V>,
        now: Instant,
    ) -> Vec<TokenChange> {
        let mut changes = BTreeMap::new();
        let mut renewed = BTreeSet::new();
        for host in planner.hosts.iter().filter(|host| host.is_up()) {
            for report in &host.report.tokens {
                let id = report.assignment;
                if let Some(tracked) = self.0.get_mut(&id).filter(|tracked| tracked.is(host.id, report)) {
                    tracked.renewed_at = host.heard_at;
                    renewed.insert(id);
                } else if let Some(stored) = read(&report.assignment_key(host.id)) {
                    changes.extend(grant(stored.as_ref(), report).map(|change| (id, change)));
                }
            }
        }

        for (id, tracked) in &mut self.0 {
            let is_up = planner.hosts.find(tracked.token.node).is_some_and(|index| planner.hosts[index].is_up());
            let end = if read(&tracked.assignment_key).is_some() {
                // A node that restarts reports nothing at first, while its containers keep running.
                tracked.assigned_at = now;
                (now.since(tracked.renewed_at) >= LAPSE_AFTER).then_some(TokenEnd::NotRenewed)
            } else if is_up && !renewed.contains(id) {
                Some(TokenEnd::InstanceEnded)
            } else {
                tracked.end_while_stopping(now)
            };

            if let Some(end) = end {
                changes.entry(*id).or_insert(TokenChange::End(*id, end));
            }
        }
        changes.into_values().collect()
    }
}

impl Tracked {
    fn is(&self, node: NodeId, report: &TokenReport) -> bool {
        self.token.node == node && self.token.report == *report
    }

    /// Judges a token whose assignment is gone, but whose instance may still run.
    fn end_while_stopping(&self, now: Instant) -> Option<TokenEnd> {
        if now.since(self.renewed_at) >= LOST_AFTER {
            return Some(TokenEnd::InstanceEnded);
        }
        (now.since(self.assigned_at) >= DRAIN_TIME + self.token.stop_timeout * 2).then_some(TokenEnd::StopOverdue)
    }
}

/// Returns the grant of a reported token, if the `stored` assignment lets its node run an instance.
fn grant(stored: &[u8], report: &TokenReport) -> Option<TokenChange> {
    let assignment: Assignment = serde_json::from_slice(stored).ok()?;
    let is_granted = !assignment.is_waiting && report.sha256.len() == HASH_DIGITS;
    is_granted.then(|| TokenChange::Grant { assignment, sha256: report.sha256.clone() })
}
