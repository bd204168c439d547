//! Decides from the delays of its timers whether a node is starved of processor time. Does no IO.
//!
//! Delays alone don't show that. A leader that works at full speed has them too, and would pass them on with its
//! leaderships. On an overloaded machine all nodes have them. So a node is starved only if it also uses little
//! processor time, and another node is much more punctual.

use std::collections::VecDeque;
use std::time::Duration;

use tiebeam_wire::Instant;

/// How many of the latest timers count.
const WINDOW: usize = 15;
/// How many of them must be late. One long pause delays only one.
const LATE_TIMERS: usize = 10;
/// The delay from which a timer is late.
const LATE_FROM: Duration = Duration::from_millis(20);
/// A process that computes for this share of the time is busy, not starved.
const BUSY_PERCENT: u32 = 20;
/// How many times shorter the delays of a successor are.
const SUCCESSOR_FACTOR: u32 = 4;

/// The longest time until the next timer: after a punctual one, so that an idle node wakes rarely, and after a late
/// one.
const INTERVAL_WHILE_PUNCTUAL: Duration = Duration::from_secs(2);
const INTERVAL_WHILE_LATE: Duration = Duration::from_millis(500);

/// The latest timers of a node.
#[derive(Debug, Default)]
pub(super) struct TimerDelays(VecDeque<Timer>);

#[derive(Clone, Copy, Debug)]
struct Timer {
    fired: Instant,
    delay: Duration,
    /// How long the process had computed by then. Only read for a late timer.
    cpu_time: Option<Duration>,
}

impl TimerDelays {
    /// Returns how long the next timer runs. It is random, because a fixed interval may always end in the part of a
    /// scheduler's period in which the process runs.
    pub(super) fn next_interval(&self, random: u64) -> Duration {
        let is_late = self.0.back().is_some_and(|timer| timer.delay >= LATE_FROM);
        let longest = if is_late { INTERVAL_WHILE_LATE } else { INTERVAL_WHILE_PUNCTUAL };
        longest * (random % 1_000 + 1) as u32 / 1_000
    }

    /// Records a timer that was `due`, and has fired `now`.
    pub(super) fn record(&mut self, due: Instant, now: Instant, cpu_time: impl FnOnce() -> Option<Duration>) {
        let delay = now.since(due);
        let cpu_time = if delay >= LATE_FROM { cpu_time() } else { None };

        if self.0.len() == WINDOW {
            self.0.pop_front();
        }
        self.0.push_back(Timer { fired: now, delay, cpu_time });
    }

    /// Returns the delay that most timers have reached, if they are late although the process computes little.
    pub(super) fn suspicious_delay(&self) -> Option<Duration> {
        self.nth_longest(LATE_TIMERS).filter(|delay| *delay >= LATE_FROM && !self.is_busy())
    }

    /// Returns the delay that at most one timer has exceeded; none until there are enough timers.
    pub(super) fn worst_delay(&self) -> Option<Duration> {
        self.nth_longest(2).filter(|_| self.0.len() == WINDOW)
    }

    fn nth_longest(&self, rank: usize) -> Option<Duration> {
        let mut delays: Vec<_> = self.0.iter().map(|timer| timer.delay).collect();
        delays.sort_unstable();
        delays.into_iter().nth_back(rank - 1)
    }

    /// A process whose processor time is unknown counts as busy.
    fn is_busy(&self) -> bool {
        let mut readings = self.0.iter().filter_map(|timer| Some((timer.fired, timer.cpu_time?)));
        let Some((began, before)) = readings.next() else { return true };
        let Some((ended, after)) = readings.next_back() else { return true };
        after.saturating_sub(before) * 100 >= ended.since(began) * BUSY_PERCENT
    }
}

/// Returns whether a node with this [worst delay](TimerDelays::worst_delay) would lead much better than one with this
/// [suspicious delay](TimerDelays::suspicious_delay). Its bad moments are compared with the other's good ones, so that
/// chance doesn't decide between equals.
pub(super) fn is_better_off(worst_delay: Duration, suspicious_delay: Duration) -> bool {
    worst_delay.saturating_mul(SUCCESSOR_FACTOR) <= suspicious_delay
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A process that runs only at the beginning of each period.
    struct Process {
        period_ms: u64,
        running_ms: u64,
        cpu_percent: u64,
        now_ms: u64,
        random: u64,
        timers: TimerDelays,
    }

    impl Process {
        fn new(period_ms: u64, running_ms: u64, cpu_percent: u64, seed: u64) -> Self {
            Self { period_ms, running_ms, cpu_percent, now_ms: 0, random: seed, timers: TimerDelays::default() }
        }

        fn run_until(&mut self, second: u64) {
            while self.now_ms < second * 1_000 {
                self.random = self.random * 48_271 % 0x7fff_ffff;
                let due_ms = self.now_ms + self.timers.next_interval(self.random).as_millis() as u64;
                let is_running = due_ms % self.period_ms < self.running_ms;
                self.now_ms = if is_running { due_ms } else { due_ms.next_multiple_of(self.period_ms) };

                let cpu_time = Duration::from_millis(self.now_ms * self.cpu_percent / 100);
                self.timers.record(at(due_ms), at(self.now_ms), || Some(cpu_time));
            }
        }

        fn gives_way_to(&self, other: &Self) -> bool {
            let delays = other.timers.worst_delay().zip(self.timers.suspicious_delay());
            delays.is_some_and(|(theirs, own)| is_better_off(theirs, own))
        }
    }

    fn at(ms: u64) -> Instant {
        Instant { nanos: ms * 1_000_000 }
    }

    fn healthy() -> Process {
        Process::new(1, 1, 5, 7)
    }

    /// Returns the first second of `seconds` in which `leader` gives way to `other`.
    fn hand_over(mut leader: Process, mut other: Process, seconds: u64) -> Option<u64> {
        (1..=seconds).find(|second| {
            leader.run_until(*second);
            other.run_until(*second);
            leader.gives_way_to(&other)
        })
    }

    #[test]
    fn process_that_runs_a_tenth_of_the_time_gives_way_whatever_the_period() {
        for period_ms in [100, 250, 1_000, 2_000] {
            let starved = Process::new(period_ms, period_ms / 10, 10, 1);
            assert!(hand_over(starved, healthy(), 40).is_some(), "{period_ms}");
        }
    }

    #[test]
    fn equally_starved_processes_keep_their_leaderships() {
        for (period_ms, running_ms) in [(100, 10), (1_000, 100), (200, 50)] {
            let [one, other] = [1, 2].map(|seed| Process::new(period_ms, running_ms, 10, seed));
            assert_eq!(hand_over(one, other, 3_600), None, "{period_ms}");
        }
    }

    #[test]
    fn process_that_is_late_because_it_works_keeps_its_leaderships() {
        assert_eq!(hand_over(Process::new(1_000, 100, 90, 1), healthy(), 600), None);
    }

    #[test]
    fn long_pause_once_a_minute_is_no_starvation() {
        assert_eq!(hand_over(Process::new(60_000, 40_000, 1, 1), healthy(), 3_600), None);
    }

    #[test]
    fn starvation_ends_soon_after_its_cause() {
        let mut process = Process::new(1_000, 100, 10, 1);
        process.run_until(60);
        assert!(process.timers.suspicious_delay().is_some());

        process.running_ms = process.period_ms;
        process.run_until(75);
        assert_eq!(process.timers.suspicious_delay(), None);
    }
}
