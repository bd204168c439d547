//! The holder's half of the protocol: requests leases from all voters, counts a grant from before the request was
//! sent, and renews in time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tiebeam_wire::{Instant, NodeId};

use super::fence::Fence;
use super::message::{AcquireRequest, Decision, LeaseId, Refusal, Request, Response};
use crate::voters::Voters;

/// How many leases one request contains; more are split into several requests.
const LEASES_PER_REQUEST_MAX: usize = 1024;
/// How many leases a node can request at once.
pub(crate) const WANTED_LEASES_MAX: usize = 16_384;

/// The time spans that follow from the lease time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LeaseTimes {
    /// How long a voter grants a lease.
    pub(crate) lease: Duration,
}

impl LeaseTimes {
    /// Returns how long a grant counts, from before it was requested. The difference to the lease time is a sixteenth
    /// for clocks that differ, plus an eighth for work in progress when the lease ends.
    pub(crate) fn valid_for(self) -> Duration {
        self.lease - self.lease * 3 / 16
    }

    /// Returns how often a held lease is renewed.
    fn renew_interval(self) -> Duration {
        self.lease / 4
    }

    /// Returns how long to wait for a response.
    pub(crate) fn response_timeout(self) -> Duration {
        self.lease / 4
    }

    /// Returns the maximum delay before a refused request is repeated.
    fn retry_delay_max(self) -> Duration {
        self.lease / 8
    }

    fn retry_delay_min(self) -> Duration {
        self.lease / 256
    }
}

/// An action that the caller must perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Output {
    /// Send this request. If it belongs to a round, the response goes to [`Holder::handle_response`].
    Send { to: NodeId, round: Option<u64>, request: Request },
    /// This node holds the lease until then. Repeated whenever a renewal extends it.
    Held { resource: String, fence: Fence, until: Instant },
    /// This node no longer holds the lease, and no longer requests it.
    Lost { resource: String, fence: Fence },
    /// The resource isn't available now; `holder` is the current one if a voter reported it.
    Denied { resource: String, holder: Option<NodeId> },
}

/// Acquires and renews the leases of one incarnation of a node. Deterministic.
#[derive(Debug)]
pub(crate) struct Holder {
    times: LeaseTimes,
    voters: Arc<Voters>,
    wants: BTreeMap<String, WantedLease>,
    rounds: BTreeMap<u64, Round>,
    round: u64,
    /// The highest fence that was generated here or reported by a voter.
    fence: Fence,
    /// Leases to release, together in one request to each voter: those that were held, and those of failed attempts.
    released: Vec<LeaseId>,
    failed_attempts: Vec<LeaseId>,
    outputs: VecDeque<Output>,
    random_state: u64,
}

#[derive(Debug)]
struct WantedLease {
    state: State,
    next_request_at: Instant,
    /// How many attempts failed in a row.
    failures: u32,
}

#[derive(Debug)]
enum State {
    Waiting,
    Acquiring(Attempt),
    /// `until` is the end of what a majority granted. The majority may consist of different voters after each renewal.
    Held {
        fence: Fence,
        granted: BTreeMap<NodeId, Instant>,
        until: Instant,
    },
}

/// An attempt to acquire a lease.
#[derive(Debug)]
struct Attempt {
    fence: Fence,
    granted: BTreeMap<NodeId, Instant>,
    refused: BTreeSet<NodeId>,
    /// The current holder, as a voter reported.
    holder: Option<NodeId>,
    /// The longest time that a refusing voter asked to wait.
    wait: Duration,
    give_up_at: Instant,
}

/// A request that was sent to all voters at the same time.
#[derive(Debug)]
struct Round {
    began: Instant,
    voters: Arc<Voters>,
    lease_ids: Arc<[LeaseId]>,
}

impl Holder {
    pub(crate) fn new(lease: Duration, voters: Arc<Voters>, seed: u64) -> Self {
        Self {
            times: LeaseTimes { lease },
            voters,
            wants: BTreeMap::new(),
            rounds: BTreeMap::new(),
            round: 0,
            fence: Fence(0),
            released: Vec::new(),
            failed_attempts: Vec::new(),
            outputs: VecDeque::new(),
            random_state: seed,
        }
    }

    /// Starts to request a resource. Returns false if the node requests too many.
    pub(crate) fn start_acquiring(&mut self, now: Instant, resource: &str) -> bool {
        if self.wants.len() >= WANTED_LEASES_MAX && !self.wants.contains_key(resource) {
            return false;
        }
        let want = WantedLease { state: State::Waiting, next_request_at: now, failures: 0 };
        self.wants.entry(resource.to_owned()).or_insert(want);
        true
    }

    /// Stops requesting a resource, and releases it if it is held.
    pub(crate) fn release(&mut self, resource: &str) {
        let resource = resource.to_owned();
        match self.wants.remove(&resource).map(|want| want.state) {
            Some(State::Acquiring(Attempt { fence, .. })) => self.failed_attempts.push(LeaseId { resource, fence }),
            Some(State::Held { fence, .. }) => self.released.push(LeaseId { resource, fence }),
            Some(State::Waiting) | None => {}
        }
    }

    /// Handles a notification that a resource may be available.
    pub(crate) fn resource_available(&mut self, now: Instant, resource: &str) {
        let jitter = self.random_duration(self.times.retry_delay_min());
        if let Some(want) = self.wants.get_mut(resource).filter(|want| matches!(want.state, State::Waiting)) {
            want.next_request_at = want.next_request_at.min(now + jitter);
        }
    }

    /// Adopts later voters. Held leases remain until their end, and only the new voters can extend them.
    pub(crate) fn set_voters(&mut self, now: Instant, voters: &Arc<Voters>) {
        if !voters.replaces(&self.voters) {
            return;
        }

        self.voters = Arc::clone(voters);
        let is_acquiring = |want: &WantedLease| matches!(want.state, State::Acquiring(_));
        let acquiring: Vec<String> =
            self.wants.iter().filter(|(_, want)| is_acquiring(want)).map(|(resource, _)| resource.clone()).collect();
        for resource in acquiring {
            self.fail_attempt(now, &resource);
        }

        for want in self.wants.values_mut() {
            want.next_request_at = now;
            if let State::Held { granted, .. } = &mut want.state {
                granted.clear();
            }
        }
    }

    /// Handles a voter's response to a round; `None` if there was none.
    pub(crate) fn handle_response(&mut self, now: Instant, round: u64, from: NodeId, answer: Option<&Response>) {
        let Some(sent) = self.rounds.get(&round) else { return };
        if sent.voters.version != self.voters.version {
            return;
        }

        let until = sent.began + self.times.valid_for();
        let lease_ids = Arc::clone(&sent.lease_ids);
        for (index, lease_id) in lease_ids.iter().enumerate() {
            let decision = match answer {
                Some(Response::Decided(decisions)) => decisions.get(index).copied(),
                Some(Response::Refused(Refusal::LeaseTime { lease_ms })) if index == 0 => {
                    tracing::warn!(%from, lease_ms, "voter uses another lease time than this node");
                    None
                }
                _ => None,
            };
            self.handle_decision(now, lease_id, from, until, decision);
        }
    }

    /// Counts the answer of the voter `from` towards acquiring or renewing a lease. `decision` is `None` if the voter
    /// hasn't answered. A grant is valid `until` then.
    fn handle_decision(
        &mut self,
        now: Instant,
        lease_id: &LeaseId,
        from: NodeId,
        until: Instant,
        decision: Option<Decision>,
    ) {
        if let Some(Decision::FenceTooLow { fence }) = decision {
            self.fence = self.fence.max(fence);
        }

        let soon = now + self.times.retry_delay_min() * 16;
        let voters = Arc::clone(&self.voters);
        let want = self.wants.get_mut(&lease_id.resource).filter(|want| want.is_for(lease_id.fence));
        let Some(want) = want else {
            // The lease was given up in the meantime, and the release may have overtaken the request.
            if decision == Some(Decision::Granted) {
                self.failed_attempts.push(lease_id.clone());
            }
            return;
        };

        match &mut want.state {
            State::Held { granted, until: held, .. } if *held > now => match decision {
                Some(Decision::Granted) => {
                    grant(granted, from, until);
                    if let Some(later) = majority_until(granted, &voters).filter(|later| *later > *held) {
                        *held = later;
                        want.next_request_at = later - self.times.valid_for() + self.times.renew_interval();
                        self.report_held(lease_id, later);
                    }
                }
                // A response is missing and the others aren't a majority yet. There is time for another request.
                None if *held < until => want.next_request_at = want.next_request_at.min(soon),
                None | Some(_) => {}
            },
            State::Acquiring(attempt) => {
                attempt.handle_decision(from, until, decision, self.times);
                let held = majority_until(&attempt.granted, &voters).filter(|until| *until > now);
                if let Some(until) = held {
                    let granted = std::mem::take(&mut attempt.granted);
                    want.state = State::Held { fence: lease_id.fence, granted, until };
                    want.failures = 0;
                    want.next_request_at = (until - self.times.valid_for() + self.times.renew_interval()).max(now);
                    self.report_held(lease_id, until);
                } else if attempt.refused.len() + voters.majority() > voters.nodes.len() {
                    self.fail_attempt(now, &lease_id.resource);
                }
            }
            State::Held { .. } | State::Waiting => {}
        }
    }

    /// Ends expired leases and sends due requests. `wall_ms` is used only to generate fences.
    pub(crate) fn handle_timeout(&mut self, now: Instant, wall_ms: u64) {
        let is_over = |want: &WantedLease| match &want.state {
            State::Waiting => false,
            State::Acquiring(attempt) => attempt.give_up_at <= now,
            State::Held { until, .. } => *until <= now,
        };
        let over: Vec<String> =
            self.wants.iter().filter(|(_, want)| is_over(want)).map(|(resource, _)| resource.clone()).collect();
        for resource in over {
            self.end_lease(now, &resource);
        }

        let forgotten = now - self.times.lease;
        self.rounds.retain(|_, round| round.began >= forgotten);
        self.send_due_requests(now, wall_ms);
    }

    fn end_lease(&mut self, now: Instant, resource: &str) {
        match self.wants.get(resource).map(|want| &want.state) {
            Some(State::Held { fence, granted, .. }) => {
                tracing::debug!(
                    resource,
                    %fence,
                    still_granted_by = ?granting_voters(granted, now),
                    majority = self.voters.majority(),
                    "lease has expired: too few voters have renewed it"
                );
                let fence = *fence;
                self.wants.remove(resource);
                self.outputs.push_back(Output::Lost { resource: resource.to_owned(), fence });
                self.released.push(LeaseId { resource: resource.to_owned(), fence });
            }
            _ => self.fail_attempt(now, resource),
        }
    }

    /// Ends an attempt, and releases what voters granted to it, so that other nodes can acquire the resource.
    fn fail_attempt(&mut self, now: Instant, resource: &str) {
        let times = self.times;
        let Some(want) = self.wants.get_mut(resource) else { return };
        let State::Acquiring(attempt) = std::mem::replace(&mut want.state, State::Waiting) else { return };

        want.failures = want.failures.saturating_add(1);
        // Nodes that compete for a resource choose from ever longer delays.
        let spread = (times.retry_delay_min() * (1 << want.failures.min(5))).min(times.retry_delay_max());
        let jitter = self.random_duration(spread);
        if let Some(want) = self.wants.get_mut(resource) {
            want.next_request_at = now + attempt.wait.min(times.retry_delay_max()) + jitter;
        }

        let holder = attempt.holder;
        self.failed_attempts.push(LeaseId { resource: resource.to_owned(), fence: attempt.fence });
        self.outputs.push_back(Output::Denied { resource: resource.to_owned(), holder });
    }

    /// Requests all leases that are due or soon will be, so that they share one message.
    fn send_due_requests(&mut self, now: Instant, wall_ms: u64) {
        let soon = now + self.times.lease / 16;
        let sooner = now + self.times.retry_delay_min();
        let due = |want: &WantedLease| match want.state {
            State::Waiting => want.next_request_at <= sooner,
            State::Held { .. } => want.next_request_at <= soon,
            State::Acquiring(_) => false,
        };
        if self.voters.nodes.is_empty() || !self.wants.values().any(|want| want.next_request_at <= now && due(want)) {
            return;
        }

        let resources: Vec<String> =
            self.wants.iter().filter(|(_, want)| due(want)).map(|(resource, _)| resource.clone()).collect();
        for resources in resources.chunks(LEASES_PER_REQUEST_MAX) {
            let lease_ids: Vec<LeaseId> =
                resources.iter().filter_map(|resource| self.prepare_request(now, wall_ms, resource)).collect();
            self.send_round(now, lease_ids);
        }
    }

    /// Records that a resource is being requested.
    fn prepare_request(&mut self, now: Instant, wall_ms: u64, resource: &str) -> Option<LeaseId> {
        let times = self.times;
        let next = self.fence.next(wall_ms);
        let want = self.wants.get_mut(resource)?;

        let fence = match &want.state {
            State::Held { fence, .. } => *fence,
            State::Waiting | State::Acquiring(_) => {
                self.fence = next;
                want.state = State::Acquiring(Attempt {
                    fence: next,
                    granted: BTreeMap::new(),
                    refused: BTreeSet::new(),
                    holder: None,
                    wait: Duration::ZERO,
                    give_up_at: now + times.response_timeout(),
                });
                next
            }
        };

        want.next_request_at = now + times.renew_interval();
        Some(LeaseId { resource: resource.to_owned(), fence })
    }

    fn send_round(&mut self, now: Instant, lease_ids: Vec<LeaseId>) {
        self.round += 1;
        let lease_ms = u32::try_from(self.times.lease.as_millis()).unwrap_or(u32::MAX);
        let acquire = AcquireRequest { voters_version: self.voters.version, lease_ms, lease_ids: lease_ids.clone() };

        for to in &self.voters.nodes {
            let send = Output::Send { to: *to, round: Some(self.round), request: Request::Acquire(acquire.clone()) };
            self.outputs.push_back(send);
        }

        let round = Round { began: now, voters: Arc::clone(&self.voters), lease_ids: lease_ids.into() };
        self.rounds.insert(self.round, round);
    }

    fn send_releases(&mut self) {
        for (were_held, released) in
            [(true, std::mem::take(&mut self.released)), (false, std::mem::take(&mut self.failed_attempts))]
        {
            for lease_ids in released.chunks(LEASES_PER_REQUEST_MAX) {
                for to in &self.voters.nodes {
                    let request = Request::Release { were_held, lease_ids: lease_ids.to_vec() };
                    self.outputs.push_back(Output::Send { to: *to, round: None, request });
                }
            }
        }
    }

    fn report_held(&mut self, lease_id: &LeaseId, until: Instant) {
        let LeaseId { resource, fence } = lease_id.clone();
        self.outputs.push_back(Output::Held { resource, fence, until });
    }

    /// Returns when [`Holder::handle_timeout`] must next be called.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        let has_voters = !self.voters.nodes.is_empty();
        let due = self.wants.values().filter_map(|want| match &want.state {
            State::Waiting => has_voters.then_some(want.next_request_at),
            State::Acquiring(attempt) => Some(attempt.give_up_at),
            State::Held { until, .. } => Some(if has_voters { want.next_request_at.min(*until) } else { *until }),
        });
        due.min()
    }

    /// Returns the next action, in order.
    pub(crate) fn next_output(&mut self) -> Option<Output> {
        if self.outputs.is_empty() {
            self.send_releases();
        }
        self.outputs.pop_front()
    }

    /// Returns a random duration below `limit`, derived from the seed (SplitMix64).
    fn random_duration(&mut self, limit: Duration) -> Duration {
        self.random_state = self.random_state.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.random_state ^ (self.random_state >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        let limit = u64::try_from(limit.as_nanos()).unwrap_or(u64::MAX).max(1);
        Duration::from_nanos((mixed ^ (mixed >> 31)) % limit)
    }

    /// Returns the leases that are held at `now`.
    #[cfg(test)]
    pub(crate) fn held(&self, now: Instant) -> Vec<(String, Fence)> {
        let held = self.wants.iter().filter_map(|(resource, want)| match &want.state {
            State::Held { fence, until, .. } if *until > now => Some((resource.clone(), *fence)),
            _ => None,
        });
        held.collect()
    }
}

impl WantedLease {
    /// Returns whether `fence` belongs to the current attempt or the held lease.
    fn is_for(&self, fence: Fence) -> bool {
        match &self.state {
            State::Waiting => false,
            State::Acquiring(attempt) => attempt.fence == fence,
            State::Held { fence: held, .. } => *held == fence,
        }
    }
}

impl Attempt {
    fn handle_decision(&mut self, from: NodeId, until: Instant, decision: Option<Decision>, times: LeaseTimes) {
        match decision {
            Some(Decision::Granted) => {
                grant(&mut self.granted, from, until);
                return;
            }
            Some(Decision::Held { holder, left_ms }) => {
                self.holder = Some(holder);
                self.wait = self.wait.max(Duration::from_millis(u64::from(left_ms)));
            }
            Some(Decision::Silent { left_ms }) => {
                self.wait = self.wait.max(Duration::from_millis(u64::from(left_ms)));
            }
            // The next attempt uses a higher fence, which is known now.
            Some(Decision::FenceTooLow { .. }) => {}
            Some(Decision::Full) | None => self.wait = self.wait.max(times.retry_delay_max() / 2),
        }
        self.refused.insert(from);
    }
}

fn grant(granted: &mut BTreeMap<NodeId, Instant>, from: NodeId, until: Instant) {
    let known = granted.entry(from).or_insert(until);
    *known = until.max(*known);
}

/// Returns the voters whose grants last beyond `now`.
fn granting_voters(granted: &BTreeMap<NodeId, Instant>, now: Instant) -> Vec<NodeId> {
    granted.iter().filter(|(_, until)| **until > now).map(|(voter, _)| *voter).collect()
}

/// Returns until when a majority of the voters has granted the lease, or `None` if no majority has.
fn majority_until(granted: &BTreeMap<NodeId, Instant>, voters: &Voters) -> Option<Instant> {
    let of_voters = granted.iter().filter(|(node, _)| voters.nodes.contains(node));
    let mut untils: Vec<Instant> = of_voters.map(|(_, until)| *until).collect();
    untils.sort_unstable_by(|a, b| b.cmp(a));
    untils.get(voters.majority() - 1).copied()
}
