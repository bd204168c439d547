use std::sync::Arc;

use tiebeam_wire::Instant;

use super::delivery::{DeliveryCache, DeliveryInProgress};
use super::{FailurePolicy, Ports, ROUNDS_PER_TURN, Turn, TurnDuration, Work};
use crate::delivery_queue::Delivery;
use crate::inlet::Next;
use crate::stats::Counters;
use crate::{Ack, BoxError, Output, Processor};

/// Runs a processor while there are events for it, and others ask for its own.
pub(crate) struct ProcessorWork<P: Processor> {
    pub(crate) processor: P,
    pub(crate) ports: Arc<Ports<P::Input, P::Event>>,
    pub(crate) turn_duration: TurnDuration,
    pub(crate) cache: DeliveryCache<P::Input, P::Event>,
    pub(crate) pause: Pause,
}

/// A time without events, for [`Processor::idle`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Pause {
    /// The worker has events, or may not emit any.
    None,
    /// The processor is idle at this moment, unless an event comes.
    IdleAt(Instant),
    /// The processor was notified.
    Idle,
}

impl<P: Processor> Work for ProcessorWork<P> {
    async fn turn(&mut self) -> Result<Turn, BoxError> {
        for _ in 0..ROUNDS_PER_TURN {
            let can_emit = can_emit(&self.ports);
            if !can_emit {
                if self.pause != Pause::Idle {
                    self.pause = Pause::None;
                }
                if !self.ports.inlet.has_ended() {
                    return Ok(Turn::Idle);
                }
            }

            match self.ports.inlet.next(can_emit) {
                Next::Delivery(delivery) => {
                    self.pause = Pause::None;
                    self.handle(delivery).await;
                }
                Next::Nothing => {
                    if can_emit && self.becomes_idle() {
                        let mut output = Output::new();
                        self.processor.idle(&mut output).await?;
                        self.push(output);
                    }
                    return Ok(Turn::Idle);
                }
                Next::Finished => {
                    let mut output = Output::new();
                    self.processor.finish(&mut output).await?;
                    self.push(output);
                    self.ports.outlet.finish();
                    return Ok(Turn::Finished);
                }
            }
        }
        Ok(Turn::Busy)
    }

    fn set_turn_duration(&mut self, duration: TurnDuration) {
        self.turn_duration = duration;
    }

    fn wake_at(&self) -> Option<Instant> {
        if let Pause::IdleAt(at) = self.pause { Some(at) } else { None }
    }
}

fn can_emit<I: Send + Sync + 'static, O: Send + Sync + 'static>(ports: &Ports<I, O>) -> bool {
    !ports.has_output || ports.outlet.wanted() > 0
}

impl<P: Processor> ProcessorWork<P> {
    /// Records that there are no events now. Returns `true` once, when that has lasted for the idle time.
    fn becomes_idle(&mut self) -> bool {
        let Some(idle_time) = self.processor.idle_time() else { return false };
        let now = tiebeam_world::now();
        match self.pause {
            Pause::Idle => false,
            Pause::IdleAt(at) if now < at => false,
            Pause::IdleAt(_) if !self.ports.inlet.is_held_back() => {
                self.pause = Pause::Idle;
                true
            }
            Pause::None | Pause::IdleAt(_) => {
                self.pause = Pause::IdleAt(now + idle_time);
                false
            }
        }
    }

    /// Passes on events that belong to no delivery.
    fn push(&self, mut output: Output<P::Event>) {
        Counters::add(&self.ports.counters.emitted, output.len());
        self.ports.outlet.push(output.take());
    }

    /// Handles events until all of the delivery are handled, or nobody wants what is emitted for them.
    async fn handle(&mut self, delivery: Delivery<P::Input>) {
        let attempts_max = self.ports.failure_policy.attempts_max;
        let mut current = DeliveryInProgress::new(&*self.ports, delivery, &mut self.cache);
        loop {
            let Some(Delivery { events, done, attempts, events_per_request: step, .. }) = &current.delivery else {
                return;
            };

            // Events that take long are reported in between, so that others work meanwhile.
            let step = if self.turn_duration == TurnDuration::Slow { *step } else { usize::MAX };
            let end = events.len().min(done.saturating_add(step));
            if self.ports.has_output {
                current.output.reserve(end - *done);
            }

            if *attempts >= attempts_max {
                current.give_up("worker crashed while it handled the event");
            }
            while let Err(error) = current.handle_until_error(&mut self.processor, end).await {
                match current.attempts() {
                    attempts if attempts < attempts_max => {
                        let pause = self.ports.failure_policy.pause_after(attempts);
                        tracing::debug!(attempts, attempts_max, ?pause, "event failed, retrying");
                        tiebeam_world::sleep(pause).await;
                    }
                    _ => current.give_up(&error.to_string()),
                }
            }

            if !current.report() || !can_emit(&self.ports) {
                return;
            }
        }
    }
}

/// Reports an event that can't be handled. Afterwards it counts as handled.
pub(super) fn give_up<I, O>(ports: &Ports<I, O>, event: &I, ack: Option<&Ack>, error: &str) {
    if let Some(ack) = ack {
        ack.fail(error);
    }
    let failed = ports.counters.failed.fetch_add(1, std::sync::atomic::Ordering::Relaxed) + 1;
    tracing::debug!(failed, "gave up an event");
    // A stage that always fails must not fill the log.
    if failed.is_power_of_two() {
        tracing::warn!(error, failed, "event of a pipeline can't be handled");
    }
    if let Some(reporter) = ports.counters.failure_reporter.get() {
        reporter.report(error);
    }
    if let Some(on_failed) = &ports.failure_policy.on_failed {
        on_failed(event, error);
    }
}

impl<I> FailurePolicy<I> {
    pub(super) fn pause_after(&self, attempts: u32) -> std::time::Duration {
        self.pause.saturating_mul(1 << attempts.saturating_sub(1).min(16))
    }
}
