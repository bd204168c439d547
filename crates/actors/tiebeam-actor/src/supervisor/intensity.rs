use std::collections::VecDeque;
use std::time::Duration;

use tiebeam_wire::Instant;

/// Limits the restarts of a supervisor, counted over all its children, as in OTP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Intensity {
    /// The largest number of restarts within `period`. One more ends the supervisor. Default 3.
    pub restarts: u32,
    /// How long a restart counts. Default 5 s.
    pub period: Duration,
}

impl Default for Intensity {
    fn default() -> Self {
        Self { restarts: 3, period: Duration::from_secs(5) }
    }
}

/// The restarts within the last period. Pure logic; the time is an argument.
#[derive(Clone, Debug)]
pub(super) struct Restarts {
    intensity: Intensity,
    recent: VecDeque<Instant>,
}

impl Restarts {
    pub(super) const fn new(intensity: Intensity) -> Self {
        Self { intensity, recent: VecDeque::new() }
    }

    /// Counts a restart at `now` and returns whether it is allowed. `now` must not decrease between calls.
    pub(super) fn record(&mut self, now: Instant) -> bool {
        // As in supervisor.erl, a restart that is exactly one period old still counts.
        while self.recent.front().is_some_and(|then| now.since(*then) > self.intensity.period) {
            self.recent.pop_front();
        }

        if self.recent.len() >= self.intensity.restarts as usize {
            return false;
        }
        self.recent.push_back(now);
        true
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        /// The model searches the whole history each time. Fails if a restart is forgotten too early or too late.
        #[test]
        fn intensity_behaves_like_the_simple_model(
            limit in 0..5_u32,
            period in 1..20_u64,
            steps in prop::collection::vec(0..10_u64, 0..60),
        ) {
            let intensity = Intensity { restarts: limit, period: Duration::from_nanos(period) };
            let mut restarts = Restarts::new(intensity);
            let mut history: Vec<u64> = Vec::new();
            let mut nanos = 0;
            for step in steps {
                nanos += step;
                let recent = history.iter().filter(|then| nanos - **then <= period).count();
                let allowed = recent < limit as usize;
                prop_assert_eq!(restarts.record(Instant { nanos }), allowed);
                if allowed {
                    history.push(nanos);
                }
            }
        }
    }
}
