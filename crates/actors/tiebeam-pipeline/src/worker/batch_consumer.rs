use std::collections::{BTreeMap, VecDeque};
use std::convert::Infallible;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use tiebeam_wire::Instant;
use tiebeam_world::lock;

use super::processor::give_up;
use super::{Ports, ROUNDS_PER_TURN, Turn, Work};
use crate::delivery_queue::Delivery;
use crate::dispatcher::SubscriptionId;
use crate::inlet::Next;
use crate::stats::Counters;
use crate::{Ack, BatchConsumer, Batching, BoxError, RejectedEvents};

/// Collects events, and gives them to a consumer together.
pub(crate) struct BatchConsumerWork<C: BatchConsumer> {
    pub(crate) consumer: C,
    pub(crate) ports: Arc<Ports<C::Event, Infallible>>,
    pub(crate) collected: Arc<Collected<C::Event>>,
}

/// The batches of one worker that aren't handled. Outlives the worker.
pub(crate) struct Collected<T> {
    batching: Batching<T>,
    state: Mutex<State<T>>,
}

struct State<T> {
    /// Batches that aren't full, by key.
    open: BTreeMap<u64, Batch<T>>,
    full: VecDeque<Batch<T>>,
}

struct Batch<T> {
    events: Vec<T>,
    /// Each with the indexes of its events, in their order.
    acks: Vec<(Range<usize>, Ack)>,
    /// Where the events came from, and how many.
    sources: Vec<(SubscriptionId, usize)>,
    since: Instant,
    /// How often handling them has begun.
    attempts: u32,
}

/// The batch that a worker is handling. It returns to the queue if the worker crashes.
struct BatchInProgress<'a, T> {
    collected: &'a Collected<T>,
    batch: Option<Batch<T>>,
}

impl<T> Collected<T> {
    pub(crate) fn new(batching: Batching<T>) -> Self {
        Self { batching, state: Mutex::new(State { open: BTreeMap::new(), full: VecDeque::new() }) }
    }

    fn add(&self, delivery: Delivery<T>, now: Instant) {
        let id = delivery.id;
        let size = self.batching.size;
        let mut state = lock(&self.state);
        let State { open, full } = &mut *state;

        for event in delivery.events.into_iter().skip(delivery.done) {
            let key = self.batching.key.as_ref().map_or(0, |key| key(&event));
            let batch = open.entry(key).or_insert_with(|| Batch::new(now));
            batch.push(event, delivery.ack.as_ref());

            match batch.sources.last_mut() {
                Some((last, count)) if *last == id => *count += 1,
                _ => batch.sources.push((id, 1)),
            }
            if batch.events.len() == size {
                full.extend(open.remove(&key));
            }
        }

        if let Some(ack) = delivery.ack {
            ack.done();
        }
    }

    /// Takes a batch that is full, has waited long enough, or is left at the end of the input.
    fn take(&self, now: Instant, is_last: bool) -> Option<BatchInProgress<'_, T>> {
        let mut state = lock(&self.state);
        let is_due = |batch: &Batch<T>| is_last || now.since(batch.since) >= self.batching.wait_max;
        let batch = state.full.pop_front().or_else(|| {
            let due = state.open.iter().find(|(_, batch)| is_due(batch)).map(|(key, _)| *key)?;
            state.open.remove(&due)
        });
        Some(BatchInProgress { collected: self, batch: Some(batch?) })
    }

    fn due_at(&self) -> Option<Instant> {
        let oldest = lock(&self.state).open.values().map(|batch| batch.since).min()?;
        let wait_max = u64::try_from(self.batching.wait_max.as_nanos()).unwrap_or(u64::MAX);
        Some(Instant { nanos: oldest.nanos.saturating_add(wait_max) })
    }
}

impl<T> Batch<T> {
    const fn new(since: Instant) -> Self {
        Self { events: Vec::new(), acks: Vec::new(), sources: Vec::new(), since, attempts: 0 }
    }

    fn push(&mut self, event: T, ack: Option<&Ack>) {
        let index = self.events.len();
        self.events.push(event);
        let Some(ack) = ack else { return };
        match self.acks.last_mut() {
            Some((indexes, last)) if indexes.end == index && last.is_same(ack) => indexes.end += 1,
            _ => self.acks.push((index..index + 1, ack.clone())),
        }
    }

    /// Gives up each event for whose index `error` returns one.
    fn give_up<'e>(&self, ports: &Ports<T, Infallible>, error: impl Fn(usize) -> Option<&'e str>) {
        for (index, event) in self.events.iter().enumerate() {
            let Some(error) = error(index) else { continue };
            let at = self.acks.partition_point(|(indexes, _)| indexes.end <= index);
            let found = self.acks.get(at).filter(|(indexes, _)| indexes.contains(&index));
            give_up(ports, event, found.map(|(_, ack)| ack), error);
        }
    }
}

impl<C: BatchConsumer> Work for BatchConsumerWork<C> {
    async fn turn(&mut self) -> Result<Turn, BoxError> {
        for _ in 0..ROUNDS_PER_TURN {
            let now = tiebeam_world::now();
            let is_last = loop {
                match self.ports.inlet.next(true) {
                    Next::Delivery(delivery) => self.collected.add(delivery, now),
                    Next::Nothing => break false,
                    Next::Finished => break true,
                }
            };

            let collected = Arc::clone(&self.collected);
            if let Some(batch) = collected.take(now, is_last) {
                self.handle(batch).await;
            } else if is_last {
                self.consumer.finish().await?;
                return Ok(Turn::Finished);
            } else {
                return Ok(Turn::Idle);
            }
        }
        Ok(Turn::Busy)
    }

    fn wake_at(&self) -> Option<Instant> {
        self.collected.due_at()
    }
}

impl<C: BatchConsumer> BatchConsumerWork<C> {
    /// Gives the batch to the consumer until it succeeds, rejects events or has used up its attempts, of which a crash
    /// of the worker uses one. In each case the batch is then acknowledged.
    async fn handle(&mut self, mut current: BatchInProgress<'_, C::Event>) {
        let Some(batch) = &mut current.batch else { return };
        let policy = &self.ports.failure_policy;

        batch.attempts += 1;
        if batch.attempts > policy.attempts_max {
            batch.give_up(&self.ports, |_| Some("worker crashed while it handled the batch"));
        } else {
            while let Err(error) = self.consumer.handle(&batch.events).await {
                if let Some(RejectedEvents { reasons }) = error.downcast_ref() {
                    batch.give_up(&self.ports, |index| reasons.get(&index).map(String::as_str));
                    break;
                }
                if batch.attempts >= policy.attempts_max {
                    let error = error.to_string();
                    batch.give_up(&self.ports, |_| Some(error.as_str()));
                    break;
                }

                let pause = policy.pause_after(batch.attempts);
                tracing::debug!(
                    events = batch.events.len(),
                    attempts = batch.attempts,
                    ?pause,
                    "batch failed, retrying"
                );
                tiebeam_world::sleep(pause).await;
                batch.attempts += 1;
            }
        }

        let Some(batch) = current.batch.take() else { return };
        Counters::add(&self.ports.counters.handled, batch.events.len());
        for (_, ack) in batch.acks {
            ack.done();
        }
        for (id, events) in batch.sources {
            self.ports.inlet.handled(id, events);
        }
    }
}

impl<T> Drop for BatchInProgress<'_, T> {
    fn drop(&mut self) {
        if let Some(batch) = self.batch.take() {
            lock(&self.collected.state).full.push_front(batch);
        }
    }
}
