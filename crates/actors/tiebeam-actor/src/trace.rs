//! Traces the messages and signals of one process. Limits protect the reader from a busy actor.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tiebeam_wire::Instant;
use tokio::sync::mpsc;

use crate::{ExitReason, Pid};

/// The largest number of unread events. Further events are lost and counted.
const UNREAD_MAX: usize = 1024;

/// Limits a [`Trace`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceLimits {
    /// The number of events after which the trace ends. Default 10,000.
    pub events_max: u64,
    /// The largest number of events per second. Further events are lost and counted. Default 1,000.
    pub events_per_second_max: u32,
}

impl Default for TraceLimits {
    fn default() -> Self {
        Self { events_max: 10_000, events_per_second_max: 1_000 }
    }
}

/// An event of a traced process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceEvent {
    /// The time, by the node's monotonic clock.
    pub at: Instant,
    /// The process that is traced.
    pub pid: Pid,
    /// What the process did or received.
    pub kind: TraceKind,
}

/// The kind of an event of a traced process.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TraceKind {
    /// The process begins to handle a message of this type.
    Handles(&'static str),
    /// The process received a signal.
    Signal(String),
    /// The process ended for this reason. It is the last event of the trace.
    Ended(ExitReason),
}

/// Receives the events of a traced process. Dropping it ends the trace.
#[derive(Debug)]
pub struct Trace {
    events: mpsc::Receiver<TraceEvent>,
    lost: Arc<AtomicU64>,
}

/// Records the events of a traced process.
pub(crate) struct Tracer {
    pid: Pid,
    events: mpsc::Sender<TraceEvent>,
    lost: Arc<AtomicU64>,
    limits: TraceLimits,
    second: Instant,
    events_in_second: u32,
}

impl Trace {
    /// Creates both ends of the trace of `pid`: the process gets the [`Tracer`].
    pub(crate) fn new(pid: Pid, limits: TraceLimits) -> (Tracer, Self) {
        let (to, events) = mpsc::channel(UNREAD_MAX);
        let lost = Arc::new(AtomicU64::new(0));
        let second = tiebeam_world::now();
        let tracer = Tracer { pid, events: to, lost: Arc::clone(&lost), limits, second, events_in_second: 0 };
        (tracer, Self { events, lost })
    }

    /// Waits for the next event. Returns `None` when the trace has ended: the limit is reached, the process has ended,
    /// or another trace has replaced this one.
    pub async fn next(&mut self) -> Option<TraceEvent> {
        self.events.recv().await
    }

    /// Returns how many events were lost, because there were too many per second or too many unread ones.
    #[must_use]
    pub fn lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }
}

impl Tracer {
    /// Records an event. Returns whether the trace continues.
    pub(crate) fn record(&mut self, kind: TraceKind) -> bool {
        let at = tiebeam_world::now();
        if at.since(self.second) >= Duration::from_secs(1) {
            self.second = at;
            self.events_in_second = 0;
        }
        self.events_in_second = self.events_in_second.saturating_add(1);
        let fits = self.events_in_second <= self.limits.events_per_second_max;
        if fits && self.events.try_send(TraceEvent { at, pid: self.pid, kind }).is_ok() {
            self.limits.events_max = self.limits.events_max.saturating_sub(1);
        } else {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
        self.limits.events_max > 0 && !self.events.is_closed()
    }
}
