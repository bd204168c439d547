use std::sync::Arc;

use super::Ports;
use super::processor::give_up;
use crate::delivery_queue::Delivery;
use crate::dispatcher::SubscriptionId;
use crate::inlet::Inlet;
use crate::outlet::Outlet;
use crate::stats::Counters;
use crate::{BoxError, Output, Processor};

/// A delivery that a worker is handling. If the worker crashes or is killed, it returns the events that aren't handled,
/// and passes on what was emitted for the others.
pub(super) struct DeliveryInProgress<'a, I: Send + Sync + 'static, O: Send + Sync + 'static> {
    ports: &'a Ports<I, O>,
    /// `None` once all of its events are handled.
    pub(super) delivery: Option<Delivery<I>>,
    pub(super) output: Output<O>,
    /// How many events were emitted for input that is handled.
    pub(super) emitted: usize,
    /// How many events of the delivery were reported as handled.
    reported: usize,
    /// While the worker handles events: how many were handled when it began.
    began_at: Option<usize>,
    cache: &'a mut DeliveryCache<I, O>,
}

/// Data that a worker reuses between deliveries, since getting it again takes as long as handling a few events.
pub(crate) struct DeliveryCache<I, O> {
    /// Memory for the output.
    spare: Vec<O>,
    /// Where the events came from.
    upstream: Option<(SubscriptionId, Arc<Outlet<I>>)>,
}

impl<I, O> Default for DeliveryCache<I, O> {
    fn default() -> Self {
        Self { spare: Vec::new(), upstream: None }
    }
}

impl<I: Send + Sync + 'static, O> DeliveryCache<I, O> {
    /// Asks a subscription for as many events as were handled. Returns the memory of `spent`, which is empty.
    fn ask(&mut self, inlet: &Inlet<I>, id: SubscriptionId, events: usize, spent: Vec<I>) {
        if self.upstream.as_ref().is_none_or(|(known, _)| *known != id) {
            self.upstream = inlet.outlet(id).map(|outlet| (id, outlet));
        }
        if let Some((_, outlet)) = &self.upstream {
            outlet.ask(id, events + usize::from(tiebeam_world::mutation("exceed-demand")), spent);
        }
    }
}

impl<'a, I: Send + Sync + 'static, O: Send + Sync + 'static> DeliveryInProgress<'a, I, O> {
    pub(super) fn new(ports: &'a Ports<I, O>, delivery: Delivery<I>, cache: &'a mut DeliveryCache<I, O>) -> Self {
        let reported = delivery.done;
        let output = Output::reusing(std::mem::take(&mut cache.spare));
        Self { ports, delivery: Some(delivery), output, emitted: 0, reported, began_at: None, cache }
    }

    /// Handles events up to number `end` of the delivery. An event that fails counts one more attempt, and what was
    /// emitted for it is discarded.
    pub(super) async fn handle_until_error<P>(&mut self, processor: &mut P, end: usize) -> Result<(), BoxError>
    where
        P: Processor<Input = I, Event = O>,
    {
        let Some(delivery) = &mut self.delivery else { return Ok(()) };
        self.began_at = Some(delivery.done);
        let handled =
            handle_each(processor, &delivery.events[..end], &mut delivery.done, &mut self.output, &mut self.emitted)
                .await;
        if handled.is_err() {
            self.output.truncate(self.emitted);
        }
        self.count_attempt(handled.is_err());
        handled
    }

    /// Returns how often the next event has failed.
    pub(super) fn attempts(&self) -> u32 {
        self.delivery.as_ref().map_or(0, |delivery| delivery.attempts)
    }

    /// Reports that the next event can't be handled. Afterwards it counts as handled.
    pub(super) fn give_up(&mut self, error: &str) {
        if let Some(delivery) = &mut self.delivery
            && let Some(event) = delivery.events.get(delivery.done)
        {
            give_up(self.ports, event, delivery.ack.as_ref(), error);
            delivery.done += 1;
            delivery.attempts = 0;
        }
    }

    /// Updates how often the next event has failed, after the worker has handled events.
    fn count_attempt(&mut self, has_failed: bool) {
        let (Some(began_at), Some(delivery)) = (self.began_at.take(), &mut self.delivery) else { return };
        if delivery.done > began_at {
            delivery.attempts = 0;
        }
        delivery.attempts += u32::from(has_failed);
    }

    /// Passes on what was emitted, and asks for more input. Returns whether events are left.
    pub(super) fn report(&mut self) -> bool {
        self.output.truncate(self.emitted);
        let Some(delivery) = &mut self.delivery else { return false };

        if self.emitted > 0 {
            Counters::add(&self.ports.counters.emitted, self.emitted);
            let spare = self.ports.outlet.push(self.output.take_for(delivery.ack.clone()));
            self.output.reuse(spare);
            self.emitted = 0;
        }

        let id = delivery.id;
        let handled = delivery.done - self.reported;
        let step = delivery.events_per_request;
        self.reported = delivery.done;

        let mut spent = Vec::new();
        if delivery.done == delivery.events.len()
            && let Some(Delivery { events, ack, .. }) = self.delivery.take()
        {
            spent = events;
            spent.clear();
            if let Some(ack) = ack {
                ack.done();
            }
        }

        if handled > 0 {
            Counters::add(&self.ports.counters.handled, handled);
            // A part that is too small to ask for more is counted.
            if handled >= step {
                self.cache.ask(&self.ports.inlet, id, handled, spent);
            } else {
                self.ports.inlet.handled(id, handled);
            }
        }
        self.delivery.is_some()
    }
}

/// Handles events one after the other. Progress is kept in the arguments, so that it is correct if the worker crashes.
///
/// This loop runs for every event of every pipeline. It has no local variables, because an async function keeps them in
/// memory.
async fn handle_each<P: Processor>(
    processor: &mut P,
    events: &[P::Input],
    done: &mut usize,
    output: &mut Output<P::Event>,
    emitted: &mut usize,
) -> Result<(), BoxError> {
    while let Some(event) = events.get(*done) {
        processor.handle(event, output).await?;
        *done += 1;
        *emitted = output.len();
    }
    Ok(())
}

impl<I: Send + Sync + 'static, O: Send + Sync + 'static> Drop for DeliveryInProgress<'_, I, O> {
    fn drop(&mut self) {
        // Still set if the worker crashed or was killed while it handled an event.
        self.count_attempt(true);
        if self.report()
            && !tiebeam_world::mutation("drop-unhandled-events")
            && let Some(delivery) = self.delivery.take()
        {
            self.ports.inlet.queue().put_back(delivery);
        }
        self.cache.spare = self.output.take_spare();
    }
}
