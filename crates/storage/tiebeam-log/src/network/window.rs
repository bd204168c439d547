//! Decides how many appends to a follower may be in flight. Does no IO.
//!
//! An append that is sent *early*, before its predecessor is answered, spares its commands up to a round trip. But it
//! makes the batches smaller, which costs processor time. So the window grows with the time that an append takes, and
//! has a single append where that time is negligible.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_wire::{Instant, NodeId};
use tiebeam_world::lock;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The window has one append for each such part of the time that an append takes.
const TIME_PER_APPEND: Duration = Duration::from_micros(500);

/// The most appends of one group to one follower that are in flight.
const APPENDS_MAX: usize = 16;

/// No further append is sent while this many bytes are in flight.
const BYTES_MAX: usize = 4 * 1024 * 1024;

/// The most early appends of all groups to one node. They leave half of the node's requests to heartbeats and votes.
const EARLY_APPENDS_MAX: usize = 32;

/// A request up to this size shares a lane with heartbeats and votes, which wait behind it. Larger ones have streams.
const SHORT_BYTES: usize = 32 * 1024;

/// A short early append takes another permit for each such part, so that about 64 KiB of them precede a heartbeat.
const BYTES_PER_PERMIT: usize = 2 * 1024;

/// An append that takes longer shows that the link is the limit. Further ones would only delay the first.
const SLOW: Duration = Duration::from_millis(500);

/// How long an observation counts.
const MEMORY: Duration = Duration::from_secs(10);

/// What a leader has observed about its appends to one follower.
#[derive(Debug, Default)]
pub(super) struct Window {
    /// The fastest recent append. Others also include the time for which busy processors have delayed them.
    fastest: Option<Sample>,
    paused_until: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    took: Duration,
    at: Instant,
}

impl Window {
    /// Returns whether another append may follow `appends` with `bytes` in all.
    pub(super) fn has_room(&self, appends: usize, bytes: usize, now: Instant) -> bool {
        let Some(fastest) = self.fastest else { return false };
        let is_paused = self.paused_until.is_some_and(|until| now < until);
        let size = (fastest.took.as_micros() / TIME_PER_APPEND.as_micros()) as usize;

        !is_paused && appends < size.min(APPENDS_MAX) && bytes < BYTES_MAX
    }

    /// Records that the follower has stored entries, `took` after they were sent.
    pub(super) fn on_stored(&mut self, took: Duration, now: Instant) {
        if self.fastest.is_none_or(|fastest| took <= fastest.took || now.since(fastest.at) > MEMORY) {
            self.fastest = Some(Sample { took, at: now });
        }
        if took > SLOW {
            self.pause(now);
        }
    }

    /// Sends one append at a time for a while.
    pub(super) fn pause(&mut self, now: Instant) {
        self.paused_until = Some(now + MEMORY);
    }
}

/// The permits for early appends to each node, which all groups of this node share.
#[derive(Debug, Default)]
pub(crate) struct EarlyAppends(Mutex<BTreeMap<NodeId, Arc<Semaphore>>>);

impl EarlyAppends {
    pub(super) fn to(&self, node: NodeId) -> Arc<Semaphore> {
        let mut nodes = lock(&self.0);
        Arc::clone(nodes.entry(node).or_insert_with(|| Arc::new(Semaphore::new(EARLY_APPENDS_MAX))))
    }
}

/// Takes the permits for an early append with so many bytes of commands, if they are all free.
pub(super) fn try_acquire(permits: &Arc<Semaphore>, bytes: usize) -> Option<OwnedSemaphorePermit> {
    let for_bytes = if bytes <= SHORT_BYTES { bytes / BYTES_PER_PERMIT } else { 0 };
    Arc::clone(permits).try_acquire_many_owned(1 + for_bytes as u32).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn size(window: &Window, now: Instant) -> Option<usize> {
        (1..100).find(|appends| !window.has_room(*appends, 0, now))
    }

    #[test]
    fn window_grows_with_the_time_of_an_append() {
        let now = tiebeam_world::now();
        for (took_us, appends) in [(200, 1), (999, 1), (2_000, 4), (21_000, APPENDS_MAX)] {
            let mut window = Window::default();
            window.on_stored(Duration::from_micros(took_us), now);

            assert_eq!(size(&window, now), Some(appends), "{took_us} µs");
            assert!(!window.has_room(1, BYTES_MAX, now));
        }
    }

    #[test]
    fn busy_moment_does_not_enlarge_the_window_but_a_longer_path_does() {
        let now = tiebeam_world::now();
        let mut window = Window::default();
        window.on_stored(Duration::from_micros(200), now);

        window.on_stored(Duration::from_millis(4), now + MEMORY);
        assert_eq!(size(&window, now + MEMORY), Some(1));

        window.on_stored(Duration::from_millis(4), now + 2 * MEMORY);
        assert_eq!(size(&window, now + 2 * MEMORY), Some(8));
    }

    /// Sixteen short appends of 30 kB would delay heartbeats by a second at 500 kB/s.
    #[test]
    fn few_early_appends_are_in_flight_if_heartbeats_wait_behind_their_bytes() {
        for (bytes, appends) in [(200, EARLY_APPENDS_MAX), (30_000, 2), (100_000, EARLY_APPENDS_MAX)] {
            let permits = EarlyAppends::default().to(NodeId(2));
            let mut in_flight = Vec::new();
            while let Some(permit) = try_acquire(&permits, bytes) {
                in_flight.push(permit);
            }

            assert_eq!(in_flight.len(), appends, "{bytes} bytes");
        }
    }

    #[test]
    fn slow_append_shrinks_the_window_for_a_while() {
        let now = tiebeam_world::now();
        let mut window = Window::default();
        window.on_stored(Duration::from_millis(4), now);
        window.on_stored(2 * SLOW, now);

        assert_eq!(size(&window, now), Some(1));
        assert_eq!(size(&window, now + MEMORY), Some(8));
    }
}
