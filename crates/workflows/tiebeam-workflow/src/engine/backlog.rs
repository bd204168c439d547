//! The queued instances of a partition, with a queue for each definition, so that none waits behind another.
//!
//! The partition has the ids. A queued instance takes only its number here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tiebeam_world::TaskGuard;
use tokio::sync::Notify;

use crate::dispatcher::{Backlogs, WaitReason};
use crate::permits::Turn;
use crate::waiting::{QueueKey, QueueView};
use crate::waiting_parents::WaitingParents;

/// A partition is busy when it runs this many times the instances that one definition may run.
const BUSY_FACTOR: usize = 4;

/// In a busy partition, a definition may run its usual number of instances divided by this.
const BUSY_DIVISOR: usize = 16;

/// How many cancelled instances of one definition a partition runs beyond all limits. Further ones wait for these.
const OUT_OF_TURN_MAX: usize = 16;

pub(super) struct Backlog {
    queues: BTreeMap<QueueKey, Queue>,
    running_max: usize,
    /// The instances of all definitions that run or will be loaded again.
    running: usize,
    parents_changed: Arc<Notify>,
}

/// The instances of one definition.
#[derive(Default)]
pub(super) struct Queue {
    /// The queue numbers for each of [`Turn::ALL`].
    queued: [BTreeSet<u64>; 2],
    /// Instances that need newer code than any node has.
    ahead_of_code: BTreeSet<u64>,
    /// Cancelled instances that have to run in order to end. They also keep their place in `queued`.
    cancelled: BTreeSet<u64>,
    /// Those of them that run.
    out_of_turn: BTreeSet<u64>,
    running: usize,
    /// Whether no node has the code. The search is repeated only after the hosts have changed.
    pub(super) lacks_code: bool,
    /// For each turn, the task that waits for its next permit.
    pub(super) requests: [Option<TaskGuard>; 2],
    pub(super) parents: WaitingParents,
}

impl Backlog {
    pub(super) fn new(running_max: usize, parents_changed: Arc<Notify>) -> Self {
        Self { queues: BTreeMap::new(), running_max: running_max.max(1), running: 0, parents_changed }
    }

    pub(super) fn queue(&mut self, key: &QueueKey) -> &mut Queue {
        let new = || Queue { parents: WaitingParents::new(Arc::clone(&self.parents_changed)), ..Queue::default() };
        self.queues.entry(key.clone()).or_insert_with(new)
    }

    pub(super) fn push(&mut self, key: &QueueKey, turn: Turn, queue_number: u64) {
        self.queue(key).queued[turn as usize].insert(queue_number);
    }

    /// Keeps an instance until the hosts change.
    pub(super) fn push_ahead_of_code(&mut self, key: &QueueKey, queue_number: u64) {
        self.queue(key).ahead_of_code.insert(queue_number);
    }

    /// Returns the queues that can start an instance, each with the turn of its oldest one that doesn't wait for a
    /// permit.
    pub(super) fn startable(&self) -> Vec<(QueueKey, Turn)> {
        let startable = |(key, queue): (&QueueKey, &Queue)| {
            let turns = Turn::ALL.into_iter().filter(|turn| queue.requests[*turn as usize].is_none());
            let (_, turn) = turns.filter_map(|turn| Some((queue.queued[turn as usize].first()?, turn))).min()?;
            (self.has_room(queue) && !queue.lacks_code).then(|| (key.clone(), turn))
        };
        self.queues.iter().filter_map(startable).collect()
    }

    /// Takes the oldest instance if there is room for it. It counts as running until [`Backlog::release`].
    pub(super) fn pop(&mut self, key: &QueueKey, turn: Turn) -> Option<u64> {
        self.queues.get(key).filter(|queue| self.has_room(queue))?;
        let queue = self.queues.get_mut(key)?;
        let queue_number = queue.queued[turn as usize].pop_first()?;
        queue.running += 1;
        self.running += 1;
        Some(queue_number)
    }

    /// Lets a queued instance that was cancelled run out of turn.
    pub(super) fn mark_cancelled(&mut self, queue_number: u64) {
        for queue in self.queues.values_mut() {
            if queue.queued[Turn::Resume as usize].contains(&queue_number) {
                queue.cancelled.insert(queue_number);
            }
        }
    }

    /// Takes a cancelled instance whatever the limits are. It counts as running until [`Backlog::release`].
    pub(super) fn pop_cancelled(&mut self) -> Option<(QueueKey, u64)> {
        for (key, queue) in &mut self.queues {
            if queue.lacks_code || queue.out_of_turn.len() >= OUT_OF_TURN_MAX {
                continue;
            }
            while let Some(queue_number) = queue.cancelled.pop_first() {
                // It may have had its turn meanwhile.
                if queue.queued[Turn::Resume as usize].remove(&queue_number) {
                    queue.out_of_turn.insert(queue_number);
                    queue.running += 1;
                    self.running += 1;
                    return Some((key.clone(), queue_number));
                }
            }
        }
        None
    }

    pub(super) fn release(&mut self, key: &QueueKey, queue_number: u64) {
        let queue = self.queue(key);
        queue.out_of_turn.remove(&queue_number);
        queue.running -= 1;
        self.running -= 1;
    }

    /// Removes a queued instance.
    pub(super) fn remove(&mut self, queue_number: u64) {
        self.queues.values_mut().flat_map(Queue::sets_mut).for_each(|set| _ = set.remove(&queue_number));
    }

    /// Returns the lowest `limit` queue numbers from `from` on.
    pub(super) fn page(&self, from: u64, limit: usize) -> Vec<u64> {
        let sets = self.queues.values().flat_map(Queue::sets);
        let mut numbers: Vec<u64> = sets.flat_map(|set| set.range(from..).take(limit)).copied().collect();
        numbers.sort_unstable();
        numbers.truncate(limit);
        numbers
    }

    /// Lets the instances that wait for code try again.
    pub(super) fn hosts_changed(&mut self) {
        for queue in self.queues.values_mut() {
            queue.lacks_code = false;
            queue.queued[Turn::Resume as usize].append(&mut queue.ahead_of_code);
        }
    }

    /// Forgets the definitions without instances. Returns whether any instance is queued.
    pub(super) fn trim(&mut self) -> bool {
        self.queues.retain(|_, queue| queue.running > 0 || !queue.is_empty());
        self.queues.values().any(|queue| !queue.is_empty())
    }

    pub(super) fn counts(&self) -> Backlogs {
        let mut counts = Backlogs::new();
        for (key, queue) in &self.queues {
            let queued = queue.queued.iter().map(BTreeSet::len).sum();
            for (reason, count) in [(self.reason(queue), queued), (WaitReason::Code, queue.ahead_of_code.len())] {
                if count > 0 {
                    *counts.entry((key.definition.to_string(), reason)).or_default() += count;
                }
            }
        }
        counts
    }

    /// Returns why the instances of each queue wait.
    pub(super) fn views(&self) -> BTreeMap<QueueKey, QueueView> {
        let view = |queue: &Queue| QueueView {
            reason: self.reason(queue),
            last_ahead_of_code: queue.ahead_of_code.last().copied(),
        };
        self.queues
            .iter()
            .filter(|(_, queue)| !queue.is_empty())
            .map(|(key, queue)| (key.clone(), view(queue)))
            .collect()
    }

    fn reason(&self, queue: &Queue) -> WaitReason {
        if queue.lacks_code {
            WaitReason::Code
        } else if self.has_room(queue) {
            WaitReason::Limit
        } else {
            WaitReason::Capacity
        }
    }

    fn has_room(&self, queue: &Queue) -> bool {
        let is_busy = self.running >= self.running_max.saturating_mul(BUSY_FACTOR);
        let running_max = if is_busy { self.running_max.div_ceil(BUSY_DIVISOR) } else { self.running_max };
        queue.running < running_max.saturating_add(queue.parents.extra_instances())
    }
}

impl Queue {
    fn is_empty(&self) -> bool {
        self.sets().all(BTreeSet::is_empty)
    }

    fn sets(&self) -> impl Iterator<Item = &BTreeSet<u64>> {
        self.queued.iter().chain([&self.ahead_of_code])
    }

    fn sets_mut(&mut self) -> impl Iterator<Item = &mut BTreeSet<u64>> {
        self.queued.iter_mut().chain([&mut self.ahead_of_code])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_definition_has_its_own_room_which_shrinks_in_a_busy_partition() {
        let mut backlog = Backlog::new(32, Arc::default());
        let started = [0, 1, 2, 3, 4, 5].map(|definition: u64| {
            let key = QueueKey { definition: definition.to_string().into(), is_code: true };
            (0..100).for_each(|number| backlog.push(&key, Turn::Begin, definition * 100 + number));
            std::iter::from_fn(|| backlog.pop(&key, Turn::Begin)).count()
        });
        assert_eq!(started, [32, 32, 32, 32, 2, 2]);
        assert_eq!(backlog.counts()[&("5".to_owned(), WaitReason::Capacity)], 98);
        assert_eq!(backlog.page(98, 3), [98, 99, 132]);
    }

    #[test]
    fn instance_that_needs_newer_code_differs_from_the_others_in_its_queue() {
        let mut backlog = Backlog::new(1, Arc::default());
        let key = QueueKey { definition: "d".into(), is_code: true };
        backlog.push(&key, Turn::Begin, 0);
        backlog.push_ahead_of_code(&key, 1);
        backlog.push(&key, Turn::Resume, 2);
        let reasons =
            [(0, false), (1, true), (2, true)].map(|(at, has_begun)| backlog.views()[&key].reason_of(at, has_begun));
        assert_eq!(reasons, [WaitReason::Limit, WaitReason::Code, WaitReason::Limit]);
    }
}
