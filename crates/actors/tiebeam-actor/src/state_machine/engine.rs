//! Tracks the state, the order of events and the running timeouts of a machine. Pure logic.
//!
//! Further reading: `loop_state_transition` and the functions after it in `gen_statem.erl`.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use super::Timeout;

pub(super) struct Engine<S, E, T> {
    state: S,
    /// Events that are handled before the mailbox is read, in this order.
    queue: VecDeque<E>,
    /// Postponed events, the oldest first.
    postponed: Vec<E>,
    running: BTreeSet<Timeout<T>>,
    /// Timeouts of zero. They fire when `queue` is empty.
    zero: VecDeque<Timeout<T>>,
    events_max: usize,
}

/// The result of handling one event.
pub(super) struct Step<S, E, T> {
    /// `None` to stay in the state.
    pub(super) next: Option<S>,
    pub(super) postponed: Option<E>,
    pub(super) inserted: Vec<E>,
    /// Timeouts to set, or to cancel if they have no duration.
    pub(super) timeouts: Vec<(Timeout<T>, Option<Duration>)>,
}

/// A change to the timers of the actor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Change<T> {
    /// Replaces a running timer of the same name.
    Start(Timeout<T>, Duration),
    Cancel(Timeout<T>),
}

impl<S: PartialEq, E: From<Timeout<T>>, T: Ord + Clone> Engine<S, E, T> {
    pub(super) fn new(state: S, events_max: usize) -> Self {
        let running = BTreeSet::new();
        let zero = VecDeque::new();
        Self { state, queue: VecDeque::new(), postponed: Vec::new(), running, zero, events_max }
    }

    /// Applies the result of handling an event, and returns the changes to the timers.
    ///
    /// # Panics
    /// If more events are waiting than allowed.
    pub(super) fn step(&mut self, step: Step<S, E, T>) -> Vec<Change<T>> {
        let Step { next, postponed, inserted, timeouts } = step;
        let mut changes = Vec::new();

        self.postponed.extend(postponed);
        self.cancel(Timeout::Event, &mut changes);

        if let Some(next) = next.filter(|next| *next != self.state) {
            self.state = next;
            self.cancel(Timeout::State, &mut changes);
            for event in self.postponed.drain(..).rev() {
                self.queue.push_front(event);
            }
        }
        for event in inserted.into_iter().rev() {
            self.queue.push_front(event);
        }

        for (index, (timeout, after)) in timeouts.iter().enumerate() {
            let is_last = timeouts[index + 1..].iter().all(|(other, _)| other != timeout);
            if !is_last {
                continue;
            }
            match after {
                Some(after) if !after.is_zero() => {
                    self.zero.retain(|other| other != timeout);
                    self.running.insert(timeout.clone());
                    changes.push(Change::Start(timeout.clone(), *after));
                }
                after => {
                    self.cancel(timeout.clone(), &mut changes);
                    if after.is_some() {
                        self.zero.push_back(timeout.clone());
                    }
                }
            }
        }

        let waiting = self.queue.len() + self.postponed.len() + self.zero.len();
        let limit = self.events_max;
        assert!(waiting <= limit, "{waiting} events are postponed or inserted, but the limit is {limit}");
        changes
    }

    /// Records that a timer fired.
    pub(super) fn fired(&mut self, timeout: &Timeout<T>) {
        self.running.remove(timeout);
    }

    /// Takes the next event that must be handled before the mailbox is read.
    pub(super) fn next(&mut self) -> Option<E> {
        self.queue.pop_front().or_else(|| self.zero.pop_front().map(E::from))
    }

    pub(super) const fn state(&self) -> &S {
        &self.state
    }

    pub(super) const fn postponed(&self) -> usize {
        self.postponed.len()
    }

    pub(super) const fn running(&self) -> &BTreeSet<Timeout<T>> {
        &self.running
    }

    fn cancel(&mut self, timeout: Timeout<T>, changes: &mut Vec<Change<T>>) {
        self.zero.retain(|other| *other != timeout);
        if self.running.remove(&timeout) {
            changes.push(Change::Cancel(timeout));
        }
    }
}

#[cfg(test)]
mod tests;
