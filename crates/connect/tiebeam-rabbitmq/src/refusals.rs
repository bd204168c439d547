//! Limits how often a message is published again after a `basic.nack`.
//!
//! RabbitMQ refuses a message if one of its queues does, and the other queues still get it. A queue with
//! `reject-publish-dlx` also passes it to its dead-letter exchange. So each attempt may make a copy.

use std::collections::BTreeMap;
use std::time::Duration;

use tiebeam_wire::Instant;

/// The refusals after which a message is rejected, or waits until the length of its only queue changes. A rejected
/// message becomes a dead letter.
const REFUSALS_MAX: u32 = 8;

/// The pause before the second attempt at a queue whose length stays the same. Each further one is four times as long.
const FIRST_PROBE_PAUSE: Duration = Duration::from_millis(250);

/// How often each message of a write was refused, by the index of its record.
#[derive(Default)]
pub(crate) struct Refusals(BTreeMap<usize, u32>);

impl Refusals {
    /// Counts a refusal of each message. Returns the pause before the next attempt, or `None` if one has none left. The
    /// pauses of a message double, and together take about `timeout`.
    pub(crate) fn count(&mut self, indexes: impl IntoIterator<Item = usize>, timeout: Duration) -> Option<Duration> {
        let mut most = 0;
        for index in indexes {
            let refusals = self.0.entry(index).or_default();
            *refusals += 1;
            most = u32::max(most, *refusals);
        }
        (most < REFUSALS_MAX).then(|| timeout / 2_u32.pow(REFUSALS_MAX - most))
    }

    pub(crate) fn contains(&self, index: usize) -> bool {
        self.0.contains_key(&index)
    }
}

/// A queue that has refused messages at one length. It is probably full, but may only have changed its leader.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FullQueue {
    pub(crate) length: u32,
    refusals: u32,
    refused_at: Instant,
}

impl FullQueue {
    pub(crate) fn after_refusal(before: Option<Self>, length: u32, now: Instant) -> Self {
        let earlier = before.filter(|before| before.length == length).map_or(0, |before| before.refusals);
        Self { length, refusals: earlier.saturating_add(1), refused_at: now }
    }

    /// Returns whether to try again although the length is the same.
    pub(crate) fn is_probe_due(&self, now: Instant) -> bool {
        self.refusals < REFUSALS_MAX && now.since(self.refused_at) >= FIRST_PROBE_PAUSE * 4_u32.pow(self.refusals - 1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_with_an_unchanged_length_gets_few_probes() {
        let mut full = FullQueue::after_refusal(None, 5, Instant::default());
        let mut probes = Vec::new();
        for second in 0..86_400 {
            let now = Instant::default() + Duration::from_secs(second);
            if full.is_probe_due(now) {
                probes.push(second);
                full = FullQueue::after_refusal(Some(full), 5, now);
            }
        }
        assert_eq!(probes, [1, 2, 6, 22, 86, 342, 1_366]);
    }

    #[test]
    fn attempts_of_a_message_are_spread_over_the_timeout_and_then_end() {
        let mut refusals = Refusals::default();
        let pauses = std::iter::from_fn(|| refusals.count([3], Duration::from_secs(128)));
        assert_eq!(pauses.map(|pause| pause.as_secs()).collect::<Vec<_>>(), [1, 2, 4, 8, 16, 32, 64]);
        assert!(!refusals.contains(4));
    }
}
