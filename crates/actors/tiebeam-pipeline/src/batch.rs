use std::collections::VecDeque;

use crate::Ack;

/// Events in the order in which they were emitted, with the acknowledgement that they share.
#[derive(Debug)]
pub(crate) struct Batch<T> {
    pub(crate) events: Vec<T>,
    pub(crate) ack: Option<Ack>,
}

/// Events that wait for demand. Keeps whole batches, so that a batch that is passed on as it came isn't copied.
#[derive(Debug)]
pub(crate) struct Queue<T> {
    batches: VecDeque<(VecDeque<T>, Option<Ack>)>,
    len: usize,
}

impl<T> Queue<T> {
    pub(crate) const fn new() -> Self {
        Self { batches: VecDeque::new(), len: 0 }
    }

    pub(crate) const fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn push(&mut self, Batch { events, ack }: Batch<T>) {
        if events.is_empty() {
            // Without an event there is nothing left to handle.
            if let Some(ack) = ack {
                ack.done();
            }
            return;
        }
        self.len += events.len();
        self.batches.push_back((events.into(), ack));
    }

    /// Puts events back that were taken, before all others.
    pub(crate) fn push_front(&mut self, Batch { events, ack }: Batch<T>) {
        self.len += events.len();
        self.batches.push_front((events.into(), ack));
    }

    /// Takes up to `limit` events that share an acknowledgement. Returns `None` if there are none, or `limit` is 0.
    pub(crate) fn take(&mut self, limit: usize) -> Option<Batch<T>> {
        if limit == 0 {
            return None;
        }
        let (events, _) = self.batches.front_mut()?;
        let batch = if events.len() <= limit {
            let (events, ack) = self.batches.pop_front()?;
            Batch { events: events.into(), ack }
        } else {
            let events = events.drain(..limit).collect();
            Batch { events, ack: self.batches.front().and_then(|(_, ack)| ack.clone()) }
        };
        self.len -= batch.events.len();
        Some(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_leave_in_order_and_in_parts_of_any_size() {
        let mut queue = Queue::new();
        queue.push(Batch { events: vec![1, 2, 3], ack: None });
        queue.push(Batch { events: vec![], ack: None });
        queue.push(Batch { events: vec![4], ack: None });
        assert_eq!(queue.len(), 4);
        let mut taken = Vec::new();
        assert!(queue.take(0).is_none());
        while let Some(batch) = queue.take(2) {
            taken.push(batch.events);
        }
        assert_eq!(taken, [vec![1, 2], vec![3], vec![4]]);
        assert_eq!(queue.len(), 0);
    }
}
