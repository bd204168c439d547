use std::collections::VecDeque;

use super::{Dispatch, Subscriber, SubscriptionId, call_user_fn};
use crate::batch::{Batch, Queue};

/// Gives each event to all subscribers that select it, once each of them has demand.
pub(super) struct Broadcast<T> {
    subscribers: Vec<(Subscriber<T>, usize)>,
    waiting: Queue<T>,
    /// Events that have left `waiting` and are not delivered yet.
    deliveries: VecDeque<(SubscriptionId, Batch<T>)>,
}

impl<T: Clone> Broadcast<T> {
    pub(super) const fn new() -> Self {
        Self { subscribers: Vec::new(), waiting: Queue::new(), deliveries: VecDeque::new() }
    }

    /// Returns how many events each subscriber can take.
    fn demand(&self) -> usize {
        self.subscribers.iter().map(|(_, demand)| *demand).min().unwrap_or(0)
    }

    /// Copies the next events for each subscriber.
    fn copy(&mut self) {
        let Some(Batch { events, ack }) = self.waiting.take(self.demand()) else { return };
        for (subscriber, demand) in &mut self.subscribers {
            let selected: Vec<T> = match &subscriber.selector {
                None => events.clone(),
                Some(selects) => events.iter().filter(|event| call_user_fn(|| selects(event))).cloned().collect(),
            };
            if !selected.is_empty() {
                *demand -= selected.len();
                self.deliveries.push_back((subscriber.id, Batch { events: selected, ack: ack.clone() }));
            }
        }
        if let Some(ack) = ack {
            ack.done();
        }
    }
}

impl<T: Clone + Send> Dispatch<T> for Broadcast<T> {
    fn subscribe(&mut self, subscriber: Subscriber<T>) {
        self.subscribers.push((subscriber, 0));
    }

    fn cancel(&mut self, id: SubscriptionId) {
        self.subscribers.retain(|(subscriber, _)| subscriber.id != id);
    }

    fn ask(&mut self, id: SubscriptionId, events: usize) {
        if let Some((_, demand)) = self.subscribers.iter_mut().find(|(subscriber, _)| subscriber.id == id) {
            *demand += events;
        }
    }

    fn push(&mut self, batch: Batch<T>) {
        self.waiting.push(batch);
    }

    /// The other subscribers have had these events, and nobody else gets those of a subscriber that has left.
    fn give_back(&mut self, _: usize, batch: Batch<T>) {
        if let Some(ack) = batch.ack {
            ack.done();
        }
    }

    fn next(&mut self) -> Option<(SubscriptionId, Batch<T>)> {
        // A selector may reject all events of a batch, so the loop continues with the next one.
        while self.deliveries.is_empty() && self.waiting.len() > 0 && self.demand() > 0 {
            self.copy();
        }
        self.deliveries.pop_front()
    }

    fn wanted(&self) -> usize {
        self.demand().saturating_sub(self.waiting.len())
    }

    fn waiting(&self) -> usize {
        self.waiting.len()
    }
}
