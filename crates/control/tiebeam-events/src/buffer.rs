use std::collections::VecDeque;
use std::sync::Mutex;

use bytes::Bytes;
use tiebeam_world::lock;
use tokio::sync::{Notify, oneshot, watch};

/// The most events that wait in one buffer. The oldest are dropped.
pub const BUFFER_EVENTS_MAX: usize = 100_000;

/// The most bytes of events that wait in one buffer.
pub const BUFFER_BYTES_MAX: usize = 16 * 1024 * 1024;

/// An empty buffer keeps room for this many events, and frees the rest.
const IDLE_CAPACITY: usize = 1_024;

/// Events that wait for the node's writer. A full buffer drops its oldest events.
#[derive(Debug, Default)]
pub struct Buffer {
    state: Mutex<State>,
    arrived: Notify,
    /// All events before this number are stored or dropped.
    completed: watch::Sender<u64>,
}

#[derive(Debug, Default)]
struct State {
    events: VecDeque<Pending>,
    bytes: usize,
    counts: EventCounts,
}

/// An event that isn't stored yet.
#[derive(Debug)]
pub struct Pending {
    /// The event as it is stored: one JSON object.
    pub json: Bytes,
    /// Whether it is an audit entry, whose waiter is content with the local disk.
    pub is_audit: bool,
    /// Gets the record's offset, if that is known. Dropping it reports that the event was dropped.
    pub waiter: Option<oneshot::Sender<Option<u64>>>,
}

/// The oldest events of a buffer, which the writer has taken.
#[derive(Debug)]
pub struct Taken {
    /// The events, at least one.
    pub events: Vec<Pending>,
    /// The number to pass to [`Buffer::complete`].
    pub end: u64,
}

/// The numbers of a node's events since its start. Those that are neither stored nor dropped are still waiting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct EventCounts {
    /// The events that were accepted.
    pub recorded: u64,
    /// The events that are on the disks of a majority.
    pub stored: u64,
    /// The events that were dropped for lack of room.
    pub dropped: u64,
}

impl Buffer {
    pub(crate) fn push(&self, event: Pending) {
        let mut state = lock(&self.state);
        let was_empty = state.events.is_empty();
        while state.events.len() >= BUFFER_EVENTS_MAX || state.bytes + event.json.len() > BUFFER_BYTES_MAX {
            let Some(oldest) = state.events.pop_front() else { break };
            state.bytes -= oldest.json.len();
            state.counts.dropped += 1;
        }
        state.bytes += event.json.len();
        state.counts.recorded += 1;
        state.events.push_back(event);
        drop(state);
        if was_empty {
            self.arrived.notify_one();
        }
    }

    /// Waits until the buffer has an event. Only one task may wait.
    pub async fn wait(&self) {
        while lock(&self.state).events.is_empty() {
            self.arrived.notified().await;
        }
    }

    /// Removes the oldest events, up to `bytes_max` but at least one. Returns `None` if the buffer is empty.
    pub fn take(&self, bytes_max: usize) -> Option<Taken> {
        let mut state = lock(&self.state);
        let mut events = Vec::new();
        let mut bytes = 0;
        while let Some(event) = state.events.pop_front_if(|next| bytes == 0 || bytes + next.json.len() <= bytes_max) {
            bytes += event.json.len();
            events.push(event);
        }
        state.bytes -= bytes;
        if state.events.is_empty() {
            state.events.shrink_to(IDLE_CAPACITY);
        }
        let end = state.counts.recorded - state.events.len() as u64;
        (!events.is_empty()).then_some(Taken { events, end })
    }

    /// Counts events that the writer has taken, and then stored or dropped.
    pub fn count(&self, stored: u64, dropped: u64) {
        let counts = &mut lock(&self.state).counts;
        counts.stored += stored;
        counts.dropped += dropped;
    }

    /// Reports that the writer is done with all events up to a [`Taken::end`].
    pub fn complete(&self, end: u64) {
        self.completed.send_replace(end);
    }

    /// Waits until the writer is done with all events that were recorded before.
    pub async fn flush(&self) {
        let recorded = self.counts().recorded;
        // The sender is part of `self`, so the wait can't fail.
        let _ = self.completed.subscribe().wait_for(|completed| *completed >= recorded).await;
    }

    /// Returns the counts.
    pub fn counts(&self) -> EventCounts {
        lock(&self.state).counts
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn pending(json: impl Into<Bytes>) -> Pending {
        Pending { json: json.into(), is_audit: false, waiter: None }
    }

    #[test]
    fn full_buffer_drops_its_oldest_events_and_counts_each() {
        let buffer = Buffer::default();
        let (waiter, mut outcome) = oneshot::channel();
        buffer.push(Pending { waiter: Some(waiter), ..pending("0") });
        (1..BUFFER_EVENTS_MAX + 3).for_each(|number| buffer.push(pending(number.to_string())));
        assert_eq!(outcome.try_recv(), Err(oneshot::error::TryRecvError::Closed));
        assert_eq!(buffer.counts().dropped, 3);
        let taken = buffer.take(2).unwrap();
        assert_eq!((&taken.events[0].json[..], taken.events.len(), taken.end), (&b"3"[..], 2, 5));

        let buffer = Buffer::default();
        (0..5).for_each(|_| buffer.push(pending(vec![0; BUFFER_BYTES_MAX / 4])));
        assert_eq!((buffer.counts().dropped, buffer.take(1).unwrap().events.len()), (1, 1));
    }

    #[test]
    fn flush_waits_for_events_that_the_writer_has_taken() {
        let buffer = Buffer::default();
        assert!(buffer.flush().now_or_never().is_some() && buffer.wait().now_or_never().is_none());
        buffer.push(pending("a"));
        let taken = buffer.take(9).unwrap();
        assert!(buffer.flush().now_or_never().is_none());
        buffer.complete(taken.end);
        assert!(buffer.flush().now_or_never().is_some());
    }
}
