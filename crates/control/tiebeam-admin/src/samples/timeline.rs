//! The times of a store's samples.

use std::collections::VecDeque;
use std::time::Duration;

use tiebeam_wire::Instant;

use super::column::Tick;

/// For how many intervals a sample stands for the time after it.
const STALE_INTERVALS: u32 = 3;

/// The least time for which it does, since a busy node may be late with the next one.
const STALE_MIN: Duration = Duration::from_secs(5);

/// The times of the samples that are kept. They are monotonic, so setting a clock changes no query.
#[derive(Debug, Default)]
pub struct Timeline {
    oldest: Tick,
    times: VecDeque<Instant>,
}

/// The samples between which an increase is counted.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Span {
    /// The sample after which the increase begins.
    pub from: Tick,
    /// The last sample that counts.
    pub to: Tick,
    /// The time between the two; never zero, so a rate can divide by it.
    pub length: Duration,
}

impl Timeline {
    /// Adds a sample, and returns its tick. The last one before the retention stays, since increases begin there.
    pub(super) fn push(&mut self, at: Instant, retention: Duration) -> Tick {
        if self.times.is_empty() {
            // Tick 0 is the start of the node, when no series existed.
            self.times.push_back(at);
        }
        self.times.push_back(at);

        while self.times.len() > 2 && at.since(self.times[1]) >= retention {
            self.times.pop_front();
            self.oldest += 1;
        }
        self.oldest + self.times.len() as Tick - 1
    }

    pub(super) const fn oldest(&self) -> Tick {
        self.oldest
    }

    /// Returns when the newest sample was taken; none before the first one.
    pub fn newest_time(&self) -> Option<Instant> {
        self.times.back().copied()
    }

    /// Returns each sample with its time, the oldest first.
    pub(super) fn samples(&self) -> impl Iterator<Item = (Tick, Instant)> {
        (self.oldest..).zip(self.times.iter().copied()).filter(|(tick, _)| *tick > 0)
    }

    /// Returns how far back the samples reach.
    pub fn covered(&self, now: Instant) -> Duration {
        self.times.front().map_or(Duration::ZERO, |oldest| now.since(*oldest))
    }

    pub(super) fn bytes(&self) -> usize {
        self.times.capacity() * size_of::<Instant>()
    }

    /// Returns the span that covers `window` and ends `age` before `now`; none if there is no recent sample at its end.
    /// It has at least one interval, and begins at the oldest sample at the earliest.
    pub fn span(&self, now: Instant, age: Duration, window: Duration, interval: Duration) -> Option<Span> {
        let last_before = |age| self.times.partition_point(|time| now.since(*time) >= age).saturating_sub(1);
        let to = last_before(age);
        let from = last_before(age.saturating_add(window)).min(to.checked_sub(1)?);

        let is_recent = now.since(self.times[to]) <= age.saturating_add(STALE_MIN.max(interval * STALE_INTERVALS));
        let length = Some(self.times[to].since(self.times[from])).filter(|length| !length.is_zero());
        let [from, to] = [from, to].map(|index| self.oldest + index as Tick);
        is_recent.then(|| Span { from, to, length: length.unwrap_or(interval) })
    }
}
