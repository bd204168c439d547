use std::collections::VecDeque;
use std::time::Duration;

use tiebeam_wire::Instant;

use crate::nanos;

/// Configures how long items may wait in an overloaded queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CodelConfig {
    /// The acceptable waiting time.
    pub target: Duration,
    /// How long the waiting time may exceed the target before the first item is dropped. Choose the length of an
    /// acceptable burst.
    pub interval: Duration,
    /// The largest number of waiting items. Further items are refused.
    pub items_max: usize,
}

impl Default for CodelConfig {
    fn default() -> Self {
        Self { target: Duration::from_millis(5), interval: Duration::from_millis(100), items_max: 1_024 }
    }
}

/// The result of [`CodelQueue::pop`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Popped<T> {
    /// The item to serve; `None` if the queue is empty.
    pub item: Option<T>,
    /// The items that were dropped, in the order of their arrival. It is usually empty. Notify their senders.
    pub dropped: Vec<T>,
}

/// A queue that distinguishes bursts from overload. The queue of a burst drains by itself; under overload it stays
/// long. If the waiting time exceeds the target for a whole interval, the queue drops items, and does so more and more
/// often until the waiting time is short again.
///
/// The control law is that of RFC 8289 (Nichols, Jacobson, "Controlled Delay Active Queue Management", 2018).
///
/// ```
/// use std::time::Duration;
/// use tiebeam_resilience::{CodelConfig, CodelQueue, Popped};
/// use tiebeam_wire::Instant;
///
/// let at = |ms: u64| Instant { nanos: ms * 1_000_000 };
/// let mut queue = CodelQueue::new(CodelConfig::default());
/// for item in 0..5 {
///     queue.push(at(0), item).unwrap();
/// }
/// assert_eq!(queue.pop(at(50)), Popped { item: Some(0), dropped: vec![] }, "late, but perhaps a burst");
/// assert_eq!(queue.pop(at(150)), Popped { item: Some(2), dropped: vec![1] }, "late for a whole interval");
/// ```
#[derive(Clone, Debug)]
pub struct CodelQueue<T> {
    config: CodelConfig,
    items: VecDeque<(T, Instant)>,
    /// When the waiting time will have exceeded the target for an interval; `None` if it is below the target.
    late_from: Option<Instant>,
    state: State,
    snapshot: CodelSnapshot,
}

/// The counters of a [`CodelQueue`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CodelSnapshot {
    /// Accepted items.
    pub pushed: u64,
    /// Items that were refused because the queue was full.
    pub refused: u64,
    /// Items that were returned to be served.
    pub served: u64,
    /// Items that were dropped because the waiting time was too long.
    pub dropped: u64,
    /// Items that wait now.
    pub waiting: usize,
    /// The waiting time of the last item that left the queue.
    pub waited_last: Duration,
}

#[derive(Clone, Copy, Debug)]
enum State {
    /// The number of drops in the last dropping phase, and when it would have continued.
    NotDropping { count: u64, next: Option<Instant> },
    /// The number of drops in this phase, counted from `begin`. That is 1, or the number that was remembered from the
    /// last phase.
    Dropping { count: u64, begin: u64, next: Instant },
}

/// If a new dropping phase begins within this many intervals, it continues roughly at the rate of the last one (RFC
/// 8289, 5.5).
const REMEMBERED_INTERVALS: u32 = 16;

impl<T> CodelQueue<T> {
    /// Creates an empty queue.
    ///
    /// # Panics
    /// If the interval is zero.
    #[must_use]
    pub fn new(config: CodelConfig) -> Self {
        assert!(config.interval > Duration::ZERO, "the interval must not be zero");
        let state = State::NotDropping { count: 0, next: None };
        Self { config, items: VecDeque::new(), late_from: None, state, snapshot: CodelSnapshot::default() }
    }

    /// Adds an item.
    ///
    /// # Errors
    /// Returns the item if the queue is full.
    pub fn push(&mut self, now: Instant, item: T) -> Result<(), T> {
        if self.items.len() >= self.config.items_max {
            self.snapshot.refused += 1;
            return Err(item);
        }
        self.items.push_back((item, now));
        self.snapshot.pushed += 1;
        Ok(())
    }

    /// Returns the next item to serve, after dropping items as the control law requires.
    pub fn pop(&mut self, now: Instant) -> Popped<T> {
        let mut dropped = Vec::new();
        let (mut item, mut late) = self.next(now);

        match self.state {
            State::Dropping { mut count, begin, mut next } => {
                while late && next <= now && item.is_some() {
                    dropped.extend(item.take());
                    count = count.saturating_add(1);
                    (item, late) = self.next(now);
                    if late {
                        next = self.control_law(next, count);
                    }
                }

                self.state = if late {
                    State::Dropping { count, begin, next }
                } else {
                    State::NotDropping { count: count - begin, next: Some(next) }
                };
            }
            State::NotDropping { count, next } if late => {
                dropped.extend(item.take());
                (item, _) = self.next(now);

                let remembered = self.config.interval * REMEMBERED_INTERVALS;
                let recent = next.is_some_and(|next| now.since(next) < remembered);
                let count = if recent && count > 1 { count } else { 1 };
                let next = self.control_law(now, count);
                self.state = State::Dropping { count, begin: count, next };
            }
            State::NotDropping { .. } => {}
        }

        self.snapshot.dropped += dropped.len() as u64;
        self.snapshot.served += u64::from(item.is_some());
        Popped { item, dropped }
    }

    /// Removes the items for which `keep` returns `false`, for example because their senders no longer wait.
    pub fn retain(&mut self, keep: impl Fn(&T) -> bool) {
        self.items.retain(|(item, _)| keep(item));
    }

    /// Returns the number of waiting items.
    #[must_use]
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// Returns whether the queue is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Returns the counters.
    #[must_use]
    pub fn snapshot(&self) -> CodelSnapshot {
        CodelSnapshot { waiting: self.items.len(), ..self.snapshot }
    }

    /// Removes the next item. Also returns whether the waiting time has exceeded the target for a whole interval.
    fn next(&mut self, now: Instant) -> (Option<T>, bool) {
        let Some((item, pushed)) = self.items.pop_front() else {
            self.late_from = None;
            return (None, false);
        };
        let waited = now.since(pushed);
        self.snapshot.waited_last = waited;
        // The last item is never dropped, however late it is: with an empty queue the server would be idle.
        if waited < self.config.target || self.items.is_empty() {
            self.late_from = None;
            return (Some(item), false);
        }
        let late_from = *self.late_from.get_or_insert(now + self.config.interval);
        (Some(item), late_from <= now)
    }

    /// Returns the time of the next drop after `from`: an interval divided by the square root of the number of drops.
    /// So items are dropped more and more often until the load decreases.
    fn control_law(&self, from: Instant, count: u64) -> Instant {
        let interval = u128::from(nanos(self.config.interval));
        let nanos = (interval * interval / u128::from(count.max(1))).isqrt();
        // At least a nanosecond, so that `pop` terminates.
        from + Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX).max(1))
    }
}

#[cfg(test)]
mod tests;
