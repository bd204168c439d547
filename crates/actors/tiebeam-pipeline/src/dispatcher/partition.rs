use std::sync::Arc;

use super::{Dispatch, Subscriber, SubscriptionId, call_user_fn};
use crate::batch::{Batch, Queue};

/// How many events may wait for one worker before the producer pauses.
const WAITING_MAX: usize = 1000;

pub(super) type HashOf<T> = Arc<dyn Fn(&T) -> u64 + Send + Sync>;

/// Gives all events with the same hash to the same worker.
pub(super) struct Partition<T> {
    hash: HashOf<T>,
    /// One for each worker of the subscribing stage; none before it subscribes.
    lanes: Vec<Lane<T>>,
    /// Events that were emitted before a stage subscribed.
    early: Queue<T>,
}

/// The events for one worker of the subscribing stage.
struct Lane<T> {
    subscriber: Option<SubscriptionId>,
    demand: usize,
    waiting: Queue<T>,
}

impl<T> Partition<T> {
    pub(super) const fn new(hash: HashOf<T>) -> Self {
        Self { hash, lanes: Vec::new(), early: Queue::new() }
    }

    fn lane_of(&self, event: &T) -> usize {
        let hash = call_user_fn(|| (self.hash)(event));
        // The upper half of the product: as even as a remainder, and cheaper.
        usize::try_from((u128::from(hash) * self.lanes.len() as u128) >> 64).unwrap_or(0)
    }

    fn lane(&mut self, id: SubscriptionId) -> Option<&mut Lane<T>> {
        self.lanes.iter_mut().find(|lane| lane.subscriber == Some(id))
    }
}

impl<T: Send> Dispatch<T> for Partition<T> {
    fn subscribe(&mut self, subscriber: Subscriber<T>) {
        if self.lanes.is_empty() {
            self.lanes.resize_with(subscriber.workers, || Lane { subscriber: None, demand: 0, waiting: Queue::new() });
            while let Some(batch) = self.early.take(usize::MAX) {
                self.push(batch);
            }
        }
        if let Some(lane) = self.lanes.get_mut(subscriber.worker) {
            lane.subscriber = Some(subscriber.id);
            lane.demand = 0;
        }
    }

    fn cancel(&mut self, id: SubscriptionId) {
        if let Some(lane) = self.lane(id) {
            lane.subscriber = None;
            lane.demand = 0;
        }
    }

    fn ask(&mut self, id: SubscriptionId, events: usize) {
        if let Some(lane) = self.lane(id) {
            lane.demand += events;
        }
    }

    fn push(&mut self, Batch { events, ack }: Batch<T>) {
        match &mut self.lanes[..] {
            [] => return self.early.push(Batch { events, ack }),
            [only] => return only.waiting.push(Batch { events, ack }),
            _ => {}
        }
        let share = events.len() / self.lanes.len();
        let mut parts: Vec<Vec<T>> = self.lanes.iter().map(|_| Vec::with_capacity(share + share / 4)).collect();
        for event in events {
            parts[self.lane_of(&event)].push(event);
        }
        for (lane, events) in self.lanes.iter_mut().zip(parts) {
            lane.waiting.push(Batch { events, ack: ack.clone() });
        }
        if let Some(ack) = ack {
            ack.done();
        }
    }

    fn give_back(&mut self, worker: usize, batch: Batch<T>) {
        self.lanes[worker].waiting.push_front(batch);
    }

    fn next(&mut self) -> Option<(SubscriptionId, Batch<T>)> {
        self.lanes.iter_mut().find_map(|lane| {
            let batch = lane.waiting.take(lane.demand)?;
            lane.demand -= batch.events.len();
            Some((lane.subscriber?, batch))
        })
    }

    fn wanted(&self) -> usize {
        // A lane that still has demand has nothing waiting.
        let is_idle = self.lanes.iter().any(|lane| lane.demand > 0);
        let room = self.lanes.iter().map(|lane| (lane.demand + WAITING_MAX).saturating_sub(lane.waiting.len())).min();
        room.filter(|_| is_idle).unwrap_or(0)
    }

    fn waiting(&self) -> usize {
        self.early.len() + self.lanes.iter().map(|lane| lane.waiting.len()).sum::<usize>()
    }
}
