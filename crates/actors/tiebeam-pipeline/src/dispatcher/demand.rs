use super::{Dispatch, Subscriber, SubscriptionId};
use crate::batch::{Batch, Queue};

/// Gives each event to the subscriber that has the largest demand.
pub(super) struct Demand<T> {
    demands: Vec<(SubscriptionId, usize)>,
    /// The sum of all demands.
    total: usize,
    waiting: Queue<T>,
}

impl<T> Demand<T> {
    pub(super) const fn new() -> Self {
        Self { demands: Vec::new(), total: 0, waiting: Queue::new() }
    }
}

/// Returns the subscriber with the largest demand; the first of those with the same, so that a lone subscriber costs
/// nothing.
fn largest(demands: &mut [(SubscriptionId, usize)]) -> Option<&mut (SubscriptionId, usize)> {
    let demand = |(_, demand): &(SubscriptionId, usize)| *demand;
    demands.iter_mut().reduce(|best, next| if demand(next) > demand(best) { next } else { best })
}

impl<T: Send> Dispatch<T> for Demand<T> {
    fn subscribe(&mut self, subscriber: Subscriber<T>) {
        self.demands.push((subscriber.id, 0));
    }

    fn cancel(&mut self, id: SubscriptionId) {
        self.demands.retain(|(subscriber, _)| *subscriber != id);
        self.total = self.demands.iter().map(|(_, demand)| demand).sum();
    }

    fn ask(&mut self, id: SubscriptionId, events: usize) {
        if let Some((_, demand)) = self.demands.iter_mut().find(|(subscriber, _)| *subscriber == id) {
            *demand += events;
            self.total += events;
        }
    }

    fn push(&mut self, batch: Batch<T>) {
        self.waiting.push(batch);
    }

    fn pass(&mut self, batch: Batch<T>) -> Option<(SubscriptionId, Batch<T>)> {
        let events = batch.events.len();
        if self.waiting.len() == 0
            && events > 0
            && let Some((id, demand)) = largest(&mut self.demands)
            && *demand >= events
        {
            *demand -= events;
            self.total -= events;
            return Some((*id, batch));
        }
        self.push(batch);
        None
    }

    fn give_back(&mut self, _: usize, batch: Batch<T>) {
        self.waiting.push_front(batch);
    }

    fn next(&mut self) -> Option<(SubscriptionId, Batch<T>)> {
        if self.waiting.len() == 0 {
            return None;
        }
        let (id, demand) = largest(&mut self.demands)?;
        let batch = self.waiting.take(*demand)?;
        *demand -= batch.events.len();
        self.total -= batch.events.len();
        Some((*id, batch))
    }

    fn wanted(&self) -> usize {
        self.total.saturating_sub(self.waiting.len())
    }

    fn waiting(&self) -> usize {
        self.waiting.len()
    }
}
