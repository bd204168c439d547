//! Notices that large requests and responses keep taking long to reach a peer. Does no IO.

use std::time::Duration;

use tiebeam_wire::Instant;

/// A transfer that takes this long has waited for the link. Whoever has caused it is likely to give up soon.
pub(super) const SLOW: Duration = Duration::from_secs(5);

/// How long after the last slow transfer the link still counts as too slow.
const MEMORY: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct SlowTransfers(Option<Period>);

/// A time in which slow transfers have followed each other closely.
#[derive(Clone, Copy, Debug)]
struct Period {
    /// When the first one and the last one had taken too long.
    first: Instant,
    last: Instant,
}

impl SlowTransfers {
    /// Records that a transfer has taken another [`SLOW`] by `now`.
    pub(super) fn record(&mut self, now: Instant) {
        let first = self.current(now).map_or(now, |period| period.first);
        self.0 = Some(Period { first, last: now });
    }

    /// Returns whether transfers have been slow for twice [`SLOW`], which a short outage doesn't explain.
    pub(super) fn are_lasting(&self, now: Instant) -> bool {
        self.current(now).is_some_and(|period| period.last.since(period.first) >= SLOW)
    }

    fn current(&self, now: Instant) -> Option<Period> {
        self.0.filter(|period| now.since(period.last) < MEMORY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_is_slow_once_that_has_lasted_and_until_none_was_slow_for_a_while() {
        let began = tiebeam_world::now();
        let mut transfers = SlowTransfers::default();
        transfers.record(began);
        transfers.record(began + SLOW / 2);
        assert!(!transfers.are_lasting(began + SLOW));

        transfers.record(began + SLOW);
        assert!(transfers.are_lasting(began + SLOW));

        let later = began + SLOW + MEMORY;
        assert!(!transfers.are_lasting(later));
        transfers.record(later);
        assert!(!transfers.are_lasting(later));
    }
}
