//! The voter's half of the protocol: grants each resource to one holder at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tiebeam_registry::replicated::NAME_BYTES_MAX;
use tiebeam_wire::{Incarnation, Instant, NodeId};

use super::fence::Fence;
use super::message::{AcquireRequest, Decision, LeaseId, Refusal, Response};
use crate::voters::Voters;

/// How often a voter must read its clock while a grant or a waiting period runs.
pub(crate) const TICK: Duration = Duration::from_millis(50);
/// A longer gap between two readings counts as one tick, because the node was paused or its clock jumped.
const GAP_MAX: Duration = Duration::from_millis(100);
/// How many resources a voter remembers. At the limit it forgets those that nobody holds, and keeps only the highest
/// of their fences. If all are held, it refuses more.
const RESOURCES_MAX: usize = 65_536;
/// How many waiting nodes are notified when a resource is released. Others find out when they retry.
const WAITING_MAX: usize = 16;
/// After this time a voter stops waiting for a majority that remembers fences; see [`FenceMemory`].
const RECOVERY_TIME_MAX: Duration = Duration::from_secs(10);

/// A lease holder: one incarnation of a node.
pub(crate) type HolderId = (NodeId, Incarnation);

/// Grants leases as one of the voters. Deterministic. While [`Acceptor::deadline`] returns a time, it must be given
/// the current time at least every [`TICK`].
#[derive(Debug)]
pub(crate) struct Acceptor {
    me: NodeId,
    lease: Duration,
    clock: ObservedClock,
    voters: Voters,
    /// The latest voters version that any node has reported. The voter grants nothing under an earlier one.
    newest_version: u64,
    /// The voter makes no new grants until then, because others may hold resources that it doesn't know of.
    silent_until: Duration,
    memory: FenceMemory,
    grants: BTreeMap<String, Grant>,
    /// The highest fence of all resources that are no longer in `grants`, as far as this voter remembers.
    fence_floor: Fence,
    /// When the last of all grants ends.
    last_grant_ends: Duration,
}

/// Whether this voter has recovered the fences that were used before it started.
#[derive(Debug)]
enum FenceMemory {
    /// The voter has just started to vote and asks the others.
    Recovering { since: Duration, answers: BTreeMap<NodeId, bool> },
    /// For each earlier lease that a majority granted, any majority of such voters contains one that knows the fence.
    Complete,
}

#[derive(Debug)]
struct Grant {
    holder: HolderId,
    fence: Fence,
    until: Duration,
    /// The holder has released the lease, so that a late copy of its request has no effect.
    is_released: bool,
    waiting: BTreeSet<NodeId>,
}

/// Measures the time that the voter has observed. It runs slow while the node is paused, which is safe: grants only
/// last longer.
#[derive(Debug)]
struct ObservedClock {
    last_seen: Instant,
    now: Duration,
}

impl ObservedClock {
    fn advance(&mut self, now: Instant) {
        let gap = now.since(self.last_seen);
        self.now += if gap <= GAP_MAX { gap } else { TICK };
        self.last_seen = self.last_seen.max(now);
    }
}

impl Acceptor {
    /// Creates a voter that has just started and remembers nothing.
    pub(crate) fn new(now: Instant, me: NodeId, lease: Duration, voters: Voters) -> Self {
        Self {
            me,
            lease,
            clock: ObservedClock { last_seen: now, now: Duration::ZERO },
            newest_version: voters.version,
            voters,
            silent_until: lease,
            memory: FenceMemory::Recovering { since: Duration::ZERO, answers: BTreeMap::new() },
            grants: BTreeMap::new(),
            fence_floor: Fence(0),
            last_grant_ends: Duration::ZERO,
        }
    }

    /// Adopts later voters. Existing grants can be renewed, but the voter makes no new ones for one lease time.
    pub(crate) fn set_voters(&mut self, now: Instant, voters: &Voters) {
        self.clock.advance(now);
        if !voters.replaces(&self.voters) {
            return;
        }

        let was_voter = self.is_voter();
        self.voters = voters.clone();
        self.newest_version = self.newest_version.max(voters.version);
        self.silent_until = self.clock.now + self.lease;
        tracing::debug!(version = voters.version, pause = ?self.lease, "voters have changed, so new grants pause");

        if !was_voter {
            self.memory = FenceMemory::Recovering { since: self.clock.now, answers: BTreeMap::new() };
        }
        self.finish_recovery();
    }

    /// Decides on each lease that a holder requests.
    pub(crate) fn handle_acquire(&mut self, now: Instant, holder: HolderId, request: &AcquireRequest) -> Response {
        self.clock.advance(now);
        // The holder knows later voters than this one, which has yet to learn of that decision.
        self.newest_version = self.newest_version.max(request.voters_version);

        if !self.is_voter()
            || request.voters_version != self.voters.version
            || self.newest_version != self.voters.version
        {
            return Response::Refused(Refusal::Voters { version: self.newest_version });
        }
        if u128::from(request.lease_ms) != self.lease.as_millis() {
            return Response::Refused(Refusal::LeaseTime { lease_ms: millis_rounded_up(self.lease) });
        }
        Response::Decided(request.lease_ids.iter().map(|lease_id| self.decide(holder, lease_id)).collect())
    }

    /// Renews, refuses or grants a lease. A renewal comes first, so that neither silence nor a lack of room prevents
    /// it.
    fn decide(&mut self, holder: HolderId, lease_id: &LeaseId) -> Decision {
        let now = self.clock.now;
        let until = self.clock.now + self.lease;

        let mut fence_min = self.fence_floor;
        if let Some(grant) = self.grants.get_mut(&lease_id.resource) {
            if (grant.holder, grant.fence) == (holder, lease_id.fence) && !grant.is_released {
                grant.until = until;
                self.last_grant_ends = until;
                return Decision::Granted;
            }
            // The grant of another holder lasts until it expires or is released.
            if grant.until > now && !tiebeam_world::mutation("grant-twice") {
                if grant.waiting.len() < WAITING_MAX {
                    grant.waiting.insert(holder.0);
                }
                return Decision::Held { holder: grant.holder.0, left_ms: millis_rounded_up(grant.until - now) };
            }
            fence_min = fence_min.max(grant.fence);
        }

        if let Some(left) = self.silence_left() {
            return Decision::Silent { left_ms: millis_rounded_up(left) };
        }
        if lease_id.fence <= fence_min {
            return Decision::FenceTooLow { fence: fence_min };
        }
        if lease_id.resource.len() > NAME_BYTES_MAX || !self.has_room(&lease_id.resource) {
            return Decision::Full;
        }

        self.log_grant(holder, lease_id);
        self.record_grant(holder, lease_id, until);
        Decision::Granted
    }

    /// Logs a new grant with the one that it replaces, which must have no time left.
    fn log_grant(&self, (holder, incarnation): HolderId, lease_id: &LeaseId) {
        let former = || self.grants.get(&lease_id.resource);
        tracing::debug!(
            resource = lease_id.resource,
            %holder,
            %incarnation,
            fence = %lease_id.fence,
            former_holder = ?former().map(|grant| grant.holder),
            former_is_released = former().map(|grant| grant.is_released),
            former_left_ms = former().map(|grant| millis_rounded_up(grant.until.saturating_sub(self.clock.now))),
            "granting a lease"
        );
    }

    /// Ends leases. Returns which nodes to notify that which resource is available.
    pub(crate) fn handle_release(
        &mut self,
        now: Instant,
        holder: HolderId,
        were_held: bool,
        lease_ids: &[LeaseId],
    ) -> Vec<(NodeId, String)> {
        self.clock.advance(now);
        let mut to_notify = Vec::new();
        for lease_id in lease_ids {
            let now = self.clock.now;
            let known = self.grants.get_mut(&lease_id.resource);
            if let Some(grant) = known {
                if (grant.holder, grant.fence) == (holder, lease_id.fence) {
                    grant.is_released = true;
                    grant.until = grant.until.min(now);
                    let waiting = if were_held { std::mem::take(&mut grant.waiting) } else { BTreeSet::new() };
                    to_notify.extend(waiting.into_iter().map(|node| (node, lease_id.resource.clone())));
                    continue;
                }
                if grant.until > now || grant.fence >= lease_id.fence {
                    continue;
                }
            }

            // The holder gave up before its request arrived. Remember that, so that a late request isn't granted.
            let is_name_valid = lease_id.resource.len() <= NAME_BYTES_MAX;
            if is_name_valid && lease_id.fence > self.fence_floor && self.has_room(&lease_id.resource) {
                self.record_grant(holder, lease_id, now);
                if let Some(grant) = self.grants.get_mut(&lease_id.resource) {
                    grant.is_released = true;
                }
            }
        }
        to_notify
    }

    /// Responds to a restarted voter with the highest fence that this one knows.
    pub(crate) fn highest_fence(&self) -> Response {
        let remembers = self.is_voter() && matches!(self.memory, FenceMemory::Complete);
        Response::Fences { voters_version: self.newest_version, remembers, fence: self.highest() }
    }

    /// Returns the highest fence that this voter remembers.
    pub(crate) fn highest(&self) -> Fence {
        self.grants.values().map(|grant| grant.fence).fold(self.fence_floor, Fence::max)
    }

    /// Handles the response of another voter to a fence query.
    pub(crate) fn learn_fences(&mut self, now: Instant, from: NodeId, voters: u64, remembers: bool, fence: Fence) {
        self.clock.advance(now);
        self.newest_version = self.newest_version.max(voters);
        self.raise_fence_floor(fence);
        if let FenceMemory::Recovering { answers, .. } = &mut self.memory
            && from != self.me
            && self.voters.nodes.contains(&from)
        {
            answers.insert(from, remembers);
        }
        self.finish_recovery();
    }

    /// Advances the clock.
    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        self.clock.advance(now);
        self.finish_recovery();
    }

    /// Returns when [`Acceptor::handle_timeout`] must next be called.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let waits = self.is_voter() && (self.clock.now < self.last_grant_ends || self.silence_left().is_some());
        waits.then(|| self.clock.last_seen + TICK)
    }

    /// Returns the voters that must be asked for the fences they remember.
    pub(crate) fn voters_to_query(&self) -> Vec<NodeId> {
        match self.memory {
            FenceMemory::Recovering { .. } if self.is_voter() => self.other_voters().collect(),
            _ => Vec::new(),
        }
    }

    fn is_voter(&self) -> bool {
        self.voters.nodes.contains(&self.me)
    }

    fn other_voters(&self) -> impl Iterator<Item = NodeId> {
        self.voters.nodes.iter().copied().filter(|node| *node != self.me)
    }

    /// Returns how long the voter makes no new grants; one tick if that isn't known.
    fn silence_left(&self) -> Option<Duration> {
        let left = self.silent_until.saturating_sub(self.clock.now);
        match self.memory {
            FenceMemory::Recovering { .. } => Some(left.max(TICK)),
            FenceMemory::Complete => Some(left).filter(|left| !left.is_zero()),
        }
    }

    fn raise_fence_floor(&mut self, fence: Fence) {
        self.fence_floor = self.fence_floor.max(fence);
    }

    /// Ends the recovery of fences once enough voters have responded.
    ///
    /// A majority that remembers, without this voter, overlaps with the majority that granted the most recent lease.
    /// If too many voters have restarted for such a majority to exist, the responses of all reachable voters are the
    /// best available answer.
    fn finish_recovery(&mut self) {
        let FenceMemory::Recovering { since, answers } = &self.memory else { return };
        let count = self.voters.nodes.len();
        let majority = self.voters.majority();
        let count_answers = |remembers: bool| answers.iter().filter(|(_, answer)| **answer == remembers).count();
        let remembering = count_answers(true);
        let forgetful = count_answers(false) + 1;

        let is_silent = self.clock.now < self.silent_until;
        let majority_cannot_remember =
            count.saturating_sub(forgetful) < majority && answers.len() + 1 >= majority && !is_silent;
        let is_late = self.clock.now.saturating_sub(*since) >= RECOVERY_TIME_MAX && answers.len() + 1 >= majority;

        if remembering >= majority || majority_cannot_remember || is_late {
            if remembering < majority && count > 1 {
                tracing::info!(
                    remembering,
                    majority,
                    "voter starts to grant leases without a majority that remembers fences"
                );
            }
            tracing::debug!(remembering, forgetful, majority, "voter has recovered the fences");
            self.memory = FenceMemory::Complete;
        }
    }

    /// Returns whether the resource can be remembered, after forgetting ended grants if necessary.
    fn has_room(&mut self, resource: &str) -> bool {
        if self.grants.len() < RESOURCES_MAX || self.grants.contains_key(resource) {
            return true;
        }
        let now = self.clock.now;
        let highest_ended =
            self.grants.extract_if(.., |_, grant| grant.until <= now).map(|(_, grant)| grant.fence).max();
        self.raise_fence_floor(highest_ended.unwrap_or_default());
        self.grants.len() < RESOURCES_MAX
    }

    fn record_grant(&mut self, holder: HolderId, lease_id: &LeaseId, until: Duration) {
        let grant = Grant { holder, fence: lease_id.fence, until, is_released: false, waiting: BTreeSet::new() };
        self.grants.insert(lease_id.resource.clone(), grant);
        self.last_grant_ends = self.last_grant_ends.max(until);
    }

    /// Checks the invariants.
    #[cfg(test)]
    pub(crate) fn check(&self) {
        for (resource, grant) in &self.grants {
            assert!(grant.until <= self.last_grant_ends, "{resource} outlives {:?}", self.last_grant_ends);
            assert!(!grant.is_released || grant.until <= self.clock.now, "{resource} is released but still granted");
            assert!(grant.waiting.len() <= WAITING_MAX, "too many nodes wait for {resource}");
        }
        assert!(self.grants.len() <= RESOURCES_MAX, "too many resources");
    }
}

/// Returns whole milliseconds, rounded up, so that a caller that waits this long has waited long enough.
fn millis_rounded_up(time: Duration) -> u32 {
    u32::try_from(time.as_micros().div_ceil(1000)).unwrap_or(u32::MAX)
}
