use std::convert::Infallible;
use std::sync::Arc;

use super::{Ports, ROUNDS_PER_TURN, Turn, TurnDuration, Work};
use crate::direct_source::DirectSource;
use crate::stats::Counters;
use crate::{BoxError, Output, Producer};

/// The room that is reserved for events at once.
const CAPACITY_MAX: usize = 4096;

/// Runs a producer while others ask for its events.
pub(crate) struct ProducerWork<P: Producer> {
    pub(crate) producer: P,
    pub(crate) ports: Arc<Ports<Infallible, P::Event>>,
    /// The pipeline is drained, and the producer still has events.
    pub(crate) keeps_producing: bool,
    /// Memory for the next events.
    pub(crate) spare: Vec<P::Event>,
    /// The latency of the next events is measured.
    pub(crate) samples_next: bool,
}

/// Passes events on when it is dropped, so that those emitted before a crash aren't lost.
struct Emitted<'a, T: Send + Sync + 'static> {
    output: Output<T>,
    ports: &'a Ports<Infallible, T>,
    spare: &'a mut Vec<T>,
    is_sampled: bool,
}

impl<P: Producer> Work for ProducerWork<P> {
    async fn turn(&mut self) -> Result<Turn, BoxError> {
        let ports = &*self.ports;
        for _ in 0..ROUNDS_PER_TURN {
            let source = ports.outlet.direct_source.as_ref();
            let guard = source.map(DirectSource::try_lock);
            if matches!(guard, Some(None)) {
                // A subscriber runs the iterator. It wakes this worker afterwards if there is more to do.
                return Ok(Turn::Idle);
            }
            if let Some(source) = source {
                source.resume_panic();
            }

            let demand = ports.outlet.wanted();
            if demand == 0 && (self.keeps_producing || !ports.draining.has_begun()) {
                return Ok(Turn::Idle);
            }

            let output = Output::reusing(std::mem::take(&mut self.spare));
            let is_sampled = std::mem::take(&mut self.samples_next);
            let mut emitted = Emitted { output, ports, spare: &mut self.spare, is_sampled };
            emitted.output.reserve(demand.min(CAPACITY_MAX));

            let produce = self.producer.produce(demand, &mut emitted.output);
            let produced =
                if self.keeps_producing { Some(produce.await) } else { ports.draining.interrupt(produce).await };
            let is_last = if let Some(result) = produced {
                result.map(|()| emitted.output.is_empty())?
            } else {
                self.producer.drain(&mut emitted.output).await?;
                self.keeps_producing = emitted.output.keeps_producing();
                !self.keeps_producing
            };

            let events = emitted.output.len();
            drop(emitted);
            if !is_last && let Some(rate) = &ports.rate {
                // The rate is applied afterwards, since only then is the number of events known.
                ports.draining.interrupt(rate.take(events)).await;
            }

            if is_last {
                ports.outlet.finish();
                return Ok(Turn::Finished);
            }
        }
        Ok(Turn::Busy)
    }

    fn set_turn_duration(&mut self, duration: TurnDuration) {
        // Turns are measured only as often as the producer can afford to read the clock.
        self.samples_next = true;
        if let Some(source) = &self.ports.outlet.direct_source {
            source.set_turn_duration(duration);
        }
    }
}

impl<T: Send + Sync + 'static> Drop for Emitted<'_, T> {
    fn drop(&mut self) {
        Counters::add(&self.ports.counters.emitted, self.output.len());
        let mut batch = self.output.take();
        if self.is_sampled {
            self.ports.counters.latency.sample(&mut batch);
        }
        *self.spare = self.ports.outlet.push(batch);
    }
}
