//! The clocks of a node. They are functions of the simulation's time, and may run fast or slow and jump.

/// What the monotonic clocks show when the simulation starts, in nanoseconds. It is an hour, so that even a slow clock
/// is never before the process's start time.
const START_NANOS: u64 = 3_600_000_000_000;
/// What the wall clocks show when the simulation starts: 2026-01-01, in nanoseconds since 1970.
pub(crate) const START_WALL_NANOS: u64 = 1_767_225_600_000_000_000;
const MILLION: i128 = 1_000_000;

/// The clocks of one node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    /// The last change of the rate, or the last jump. Later readings are computed from it.
    anchor: Anchor,
    /// How fast the clock runs, in millionths; negative if it is slow.
    fast_ppm: i32,
    /// How far the wall clock is ahead of the true time.
    wall_ahead_nanos: i64,
}

/// A reading of the monotonic clock.
#[derive(Clone, Copy, Debug)]
struct Anchor {
    /// The time of the simulation, in nanoseconds.
    at: u64,
    /// What the clock showed then, in nanoseconds.
    shown: u64,
}

impl Clock {
    pub(crate) const fn new() -> Self {
        Self { anchor: Anchor { at: 0, shown: START_NANOS }, fast_ppm: 0, wall_ahead_nanos: 0 }
    }

    /// Changes the rate from `now` on.
    pub(crate) fn set_rate(&mut self, now: u64, fast_ppm: i32) {
        self.anchor = Anchor { at: now, shown: self.monotonic(now) };
        self.fast_ppm = fast_ppm;
    }

    /// Makes the monotonic clock jump forward, as after the machine was suspended. It never jumps back.
    pub(crate) fn jump(&mut self, now: u64, ahead_nanos: u64) {
        self.anchor = Anchor { at: now, shown: self.monotonic(now) + ahead_nanos };
    }

    /// Sets the wall clock.
    pub(crate) fn set_wall(&mut self, ahead_nanos: i64) {
        self.wall_ahead_nanos = ahead_nanos;
    }

    pub(crate) fn monotonic(&self, now: u64) -> u64 {
        let since = i128::from(now.saturating_sub(self.anchor.at));
        let shown = since + since * i128::from(self.fast_ppm) / MILLION;
        self.anchor.shown + u64::try_from(shown).unwrap_or(0)
    }

    pub(crate) fn wall(&self, now: u64) -> u64 {
        (START_WALL_NANOS + self.monotonic(now) - START_NANOS).saturating_add_signed(self.wall_ahead_nanos)
    }

    /// Returns the first time of the simulation at which the monotonic clock shows at least `shown`.
    pub(crate) fn when(&self, shown: u64) -> u64 {
        let ahead = i128::from(shown.saturating_sub(self.anchor.shown));
        let rate = MILLION + i128::from(self.fast_ppm);
        let since = u64::try_from(ahead * MILLION / rate).unwrap_or(u64::MAX);

        // Rounding is off by at most one, in either direction.
        let mut at = self.anchor.at.saturating_add(since.saturating_sub(1));
        while at < u64::MAX && self.monotonic(at) < shown {
            at += 1;
        }
        at
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadline_is_found_at_any_rate() {
        for fast_ppm in [-20_000, -7, 0, 3, 20_000] {
            let mut clock = Clock::new();
            clock.set_rate(1_234_567, fast_ppm);
            for ahead in [0, 1, 999, 1_000_000, 86_400_000_000_000] {
                let shown = clock.monotonic(1_234_567) + ahead;
                let at = clock.when(shown);
                assert!(clock.monotonic(at) >= shown, "{fast_ppm} {ahead}");
                assert!(at == 1_234_567 || clock.monotonic(at - 1) < shown, "{fast_ppm} {ahead}");
            }
        }
    }

    #[test]
    fn jump_moves_both_clocks_and_set_wall_only_the_wall_clock() {
        let mut clock = Clock::new();
        let monotonic = clock.monotonic(5);
        let wall = clock.wall(5);
        clock.jump(5, 1000);
        assert_eq!((clock.monotonic(5), clock.wall(5)), (monotonic + 1000, wall + 1000));
        clock.set_wall(-50);
        assert_eq!((clock.monotonic(5), clock.wall(5)), (monotonic + 1000, wall + 950));
    }
}
