//! Counts the calls of an instance, for its limits, for draining and for scaling.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_wire::Instant;
use tiebeam_world::lock;
use tokio::sync::{Notify, watch};

use crate::message::Failure;

/// The maximum number of calls with whole bodies that run at one instance. Further ones go to another instance, or
/// wait.
const CALLS_MAX: u64 = 1024;

/// The maximum number of proxied requests, WebSockets and TCP connections at one instance. Each takes one of Linux's
/// 28,232 ephemeral ports. Further ones go to another instance, or wait.
const STREAMS_MAX: u64 = 25_000;

/// How long answers of unknown length may pause, and still count as transfers.
const TRANSFER_PAUSE: Duration = Duration::from_secs(10);

/// The calls of an [`Endpoint`](crate::Endpoint).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct EndpointLoad {
    /// How many calls are running, or waiting inside the instance. Open streams and connections count as calls.
    pub in_flight: u64,
    /// How many calls have begun since the endpoint was made.
    pub calls: u64,
    /// For how long at least one call was in flight since the endpoint was made.
    pub busy: Duration,
}

/// The phase of a running call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    /// It waits for a whole response.
    Whole,
    /// It waits for the head of an answer.
    Head,
    /// It waits for the head of an answer, while the client still sends its request.
    Upload,
    /// An answer of a known length, or a download, is being passed on.
    Transfer,
    /// An answer of unknown length is being passed on.
    Chunked,
    /// It is a stream or a connection that may never end.
    Open,
}

#[derive(Debug, Default)]
pub(crate) struct Meter {
    counts: Mutex<Counts>,
    idle: Notify,
    /// Whether the connections that are still open must end.
    is_closing: watch::Sender<bool>,
}

#[derive(Debug, Default)]
struct Counts {
    load: EndpointLoad,
    by_phase: [u64; 6],
    answered: u64,
    /// When an answer of unknown length last moved.
    chunk_at: Instant,
    /// Since when calls are in flight. `load.busy` doesn't include this time yet.
    busy_since: Instant,
}

/// Counts a call until it is dropped, which also happens when the caller stops waiting.
#[derive(Debug)]
pub(crate) struct RunningCall {
    meter: Arc<Meter>,
    phase: Phase,
}

impl Meter {
    pub(crate) fn begin(self: &Arc<Self>, phase: Phase) -> Result<RunningCall, Failure> {
        let mut counts = lock(&self.counts);
        let whole = counts.by_phase[Phase::Whole as usize];
        if phase == Phase::Whole && whole >= CALLS_MAX {
            return Err(Failure::Busy(format!("it has {CALLS_MAX} calls in flight, the limit")));
        }
        if phase != Phase::Whole && counts.load.in_flight - whole >= STREAMS_MAX {
            return Err(Failure::Busy(format!("it has {STREAMS_MAX} open requests and connections, the limit")));
        }
        if counts.load.in_flight == 0 {
            counts.busy_since = tiebeam_world::now();
        }
        counts.load.in_flight += 1;
        counts.load.calls += 1;
        counts.by_phase[phase as usize] += 1;
        Ok(RunningCall { meter: Arc::clone(self), phase })
    }

    pub(crate) fn load(&self) -> EndpointLoad {
        let counts = lock(&self.counts);
        let mut load = counts.load;
        if load.in_flight > 0 {
            load.busy += tiebeam_world::now().since(counts.busy_since);
        }
        load
    }

    /// Returns how many calls are in one of `phases`.
    pub(crate) fn count(&self, phases: &[Phase]) -> u64 {
        let counts = lock(&self.counts);
        phases.iter().map(|phase| counts.by_phase[*phase as usize]).sum()
    }

    pub(crate) fn transfers(&self) -> u64 {
        let is_moving = tiebeam_world::now().since(lock(&self.counts).chunk_at) < TRANSFER_PAUSE;
        if is_moving { self.count(&[Phase::Transfer, Phase::Chunked]) } else { self.count(&[Phase::Transfer]) }
    }

    pub(crate) fn answered(&self) -> u64 {
        lock(&self.counts).answered
    }

    pub(crate) fn close_connections(&self) {
        self.is_closing.send_replace(true);
    }

    /// Waits until no call is running. Cancel safe.
    pub(crate) async fn idle(&self) {
        loop {
            let idle = self.idle.notified();
            if self.load().in_flight == 0 {
                return;
            }
            idle.await;
        }
    }
}

impl RunningCall {
    /// Waits until the node no longer lets this connection last. Cancel safe.
    pub(crate) async fn closing(&self) {
        // Can't fail, because `self` keeps the sender.
        let _ = self.meter.is_closing.subscribe().wait_for(|is_closing| *is_closing).await;
    }

    pub(crate) fn enter(&mut self, phase: Phase) {
        let mut counts = lock(&self.meter.counts);
        counts.by_phase[self.phase as usize] -= 1;
        counts.by_phase[phase as usize] += 1;
        self.phase = phase;
    }

    pub(crate) fn begin_answer(&mut self, phase: Phase) {
        self.enter(phase);
        self.count_piece();
    }

    /// Records that the instance has sent a piece of a body, or bytes on a connection.
    pub(crate) fn count_piece(&self) {
        let mut counts = lock(&self.meter.counts);
        counts.answered += 1;
        if self.phase == Phase::Chunked {
            counts.chunk_at = tiebeam_world::now();
        }
    }
}

impl Drop for RunningCall {
    fn drop(&mut self) {
        let mut counts = lock(&self.meter.counts);
        counts.by_phase[self.phase as usize] -= 1;
        counts.load.in_flight -= 1;
        if counts.load.in_flight == 0 {
            let busy = tiebeam_world::now().since(counts.busy_since);
            counts.load.busy += busy;
            self.meter.idle.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn answer_of_unknown_length_is_a_transfer_while_it_moves() {
        let meter = Arc::<Meter>::default();
        let mut call = meter.begin(Phase::Head).unwrap();
        call.begin_answer(Phase::Chunked);
        tiebeam_world::sleep(TRANSFER_PAUSE).await;
        assert_eq!((meter.transfers(), meter.answered()), (0, 1));
        call.count_piece();
        assert_eq!((meter.transfers(), meter.answered()), (1, 2));
    }

    #[test]
    fn streams_and_whole_calls_have_separate_limits() {
        let meter = Arc::<Meter>::default();
        let fill = |phase| Vec::from_iter((0..2 * STREAMS_MAX).map_while(|_| meter.begin(phase).ok()));
        let streams = fill(Phase::Open);
        let calls = fill(Phase::Whole);
        assert_eq!((streams.len() as u64, calls.len() as u64), (STREAMS_MAX, CALLS_MAX));
        drop(streams);
        assert_eq!(fill(Phase::Head).len() as u64, STREAMS_MAX);
    }
}
