//! Decides when a replica gets its room in a node's budget, and which replicas must go for it.

use std::time::Duration;

use tiebeam_api::model::ModelReplicaState::{self, Draining, Ready, Waiting};
use tiebeam_wire::Instant;

/// How long a replica must have had no request to count as idle. A client needs a moment between two requests.
const IDLE_AFTER: Duration = Duration::from_millis(100);

/// How long a replica that is in use stays at least; longer if it takes long to load.
const TURN_MIN: Duration = Duration::from_secs(1);
const TURN_PER_LOAD_TIME: u32 = 3;

/// For how long a request on the fast path protects a replica against the slow path.
const FAST_PROTECTS_FOR: Duration = Duration::from_secs(5);

/// What the budget knows about a replica.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Usage {
    pub(crate) id: u64,
    pub(crate) state: ModelReplicaState,
    /// When it has entered that state.
    pub(crate) since: Instant,
    pub(crate) memory_bytes: u64,
    pub(crate) is_reserved: bool,
    pub(crate) is_pinned: bool,
    pub(crate) load_time: Duration,
    /// The requests that it has, and how many of them are on the fast path.
    pub(crate) requests: u64,
    pub(crate) fast_requests: u64,
    /// When it last had a request, and one on the fast path.
    pub(crate) used: Instant,
    pub(crate) used_fast: Option<Instant>,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    Load,
    /// It must wait, and these replicas are to be drained.
    Wait(Vec<u64>),
    /// Pinned replicas leave too little.
    NoRoom,
}

impl Usage {
    /// Returns zero while it is in use.
    pub(crate) fn idle_time(&self, now: Instant) -> Duration {
        let unused_for = now.since(self.used);
        if self.requests == 0 && unused_for >= IDLE_AFTER { unused_for } else { Duration::ZERO }
    }

    pub(crate) const fn is_urgent(&self) -> bool {
        self.is_pinned || self.used_fast.is_some()
    }

    fn yields_to(&self, waiter: &Self, now: Instant) -> bool {
        let has_had_turn = now.since(self.since) >= TURN_MIN.max(self.load_time * TURN_PER_LOAD_TIME);
        let is_protected = self.fast_requests > 0 || self.used_fast.is_some_and(|at| now.since(at) < FAST_PROTECTS_FOR);
        let is_due = match (waiter.is_urgent(), is_protected) {
            (false, true) => false,
            (true, false) => true,
            _ => has_had_turn || !self.idle_time(now).is_zero(),
        };
        self.state == Ready && !self.is_pinned && is_due
    }
}

/// Decides for `waiter`, which is one of `replicas`. Waiters get their room in order, those of the fast path first.
pub(crate) fn decide(waiter: &Usage, replicas: &[Usage], budget_bytes: u64, now: Instant) -> Decision {
    let fits_beside = |is_counted: &dyn Fn(&Usage) -> bool| {
        let counted = replicas.iter().filter(|replica| replica.is_reserved && is_counted(replica));
        counted.fold(waiter.memory_bytes, |sum, replica| sum.saturating_add(replica.memory_bytes)) <= budget_bytes
    };
    if !fits_beside(&|replica| replica.is_pinned && replica.state != Draining) {
        return Decision::NoRoom;
    }

    let first = replicas
        .iter()
        .filter(|replica| replica.state == Waiting)
        .min_by_key(|replica| (!replica.is_urgent(), replica.since, replica.id));
    if first.is_some_and(|first| first.id != waiter.id) {
        return Decision::Wait(Vec::new());
    }
    if fits_beside(&|_| true) {
        return Decision::Load;
    }

    let mut candidates: Vec<_> = replicas.iter().filter(|replica| replica.yields_to(waiter, now)).collect();
    candidates.sort_by_key(|replica| (replica.idle_time(now), replica.since.nanos.wrapping_neg()));
    let mut drained = Vec::new();
    while !fits_beside(&|replica| replica.state != Draining && !drained.contains(&replica.id)) {
        // Nothing goes until enough can.
        let Some(next) = candidates.pop() else { return Decision::Wait(Vec::new()) };
        drained.push(next.id);
    }
    Decision::Wait(drained)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::default() + Duration::from_millis(ms)
    }

    fn ready(id: u64, used_ms: u64) -> Usage {
        let used = at(used_ms);
        let used_fast = Some(at(used_ms));
        Usage { id, state: Ready, memory_bytes: 1, is_reserved: true, used, used_fast, ..Usage::default() }
    }

    fn decide_at(ms: u64, waiter: Usage, others: &[Usage]) -> Decision {
        decide(&waiter, &[others, &[waiter]].concat(), 2, at(ms))
    }

    fn fast() -> Usage {
        Usage { id: 9, state: Waiting, memory_bytes: 1, used_fast: Some(at(0)), ..Usage::default() }
    }

    #[test]
    fn least_recently_used_idle_replica_goes_and_its_room_is_free_only_after_its_end() {
        let busy = Usage { requests: 1, ..ready(1, 0) };
        let pinned = Usage { is_pinned: true, ..ready(1, 0) };
        assert_eq!(decide_at(500, fast(), &[ready(1, 0)]), Decision::Load);
        assert_eq!(decide_at(500, fast(), &[ready(1, 200), ready(2, 100)]), Decision::Wait(vec![2]));
        assert_eq!(decide_at(5_000, fast(), &[busy, ready(2, 100)]), Decision::Wait(vec![2]));
        assert_eq!(decide_at(500, fast(), &[pinned, ready(2, 100)]), Decision::Wait(vec![2]));
        let draining = Usage { state: Draining, ..ready(2, 0) };
        assert_eq!(decide_at(500, fast(), &[ready(1, 0), draining]), Decision::Wait(vec![]));
        assert_eq!(decide_at(500, Usage { memory_bytes: 2, ..fast() }, &[pinned]), Decision::NoRoom);
    }

    #[test]
    fn busy_replica_goes_after_its_turn_but_not_for_the_slow_path() {
        let busy = |id| Usage { requests: 1, fast_requests: 1, since: at(id), ..ready(id, 0) };
        assert_eq!(decide_at(900, fast(), &[busy(1), busy(2)]), Decision::Wait(vec![]));
        assert_eq!(decide_at(1_100, fast(), &[busy(2), busy(1)]), Decision::Wait(vec![1]));
        assert_eq!(decide_at(60_000, Usage { used_fast: None, ..fast() }, &[busy(1), busy(2)]), Decision::Wait(vec![]));
        let with_jobs = Usage { requests: 5, used_fast: None, ..ready(2, 0) };
        assert_eq!(decide_at(10, fast(), &[busy(1), with_jobs]), Decision::Wait(vec![2]));
    }

    #[test]
    fn small_replica_does_not_take_the_room_for_which_a_large_one_waits() {
        let large = Usage { id: 8, memory_bytes: 2, ..fast() };
        assert_eq!(decide_at(10, Usage { since: at(5), ..fast() }, &[large, ready(1, 0)]), Decision::Wait(vec![]));
    }
}
