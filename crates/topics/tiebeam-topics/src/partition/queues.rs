//! The queues of a partition: which of its records are leased, delayed or finished.

mod command;
mod open_jobs;
mod state;
mod summary;

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;

pub(crate) use self::command::{Change, QueueCommand, QueueQuery, QueueReply, Summaries};
use self::state::TakeRule;
pub(crate) use self::state::{ERROR_BYTES_MAX, Lease, Settlement, Taken};
pub use self::state::{JOBS_MAX, OPEN_JOBS_MAX, QueueState};
pub(crate) use self::summary::Definition;
pub use self::summary::{JobCounts, Summary};
use super::command::encode;
use super::name::is_name;
use crate::Offset;

/// The most queues of a partition; one more is refused.
pub const QUEUES_MAX: usize = 256;

/// The length of a lease in milliseconds, in a queue that was created without one.
pub const LEASE_MS_DEFAULT: u64 = 30_000;

/// How often a job is delivered before it becomes a dead letter, in a queue that was created without a limit.
pub const DELIVERIES_MAX_DEFAULT: u32 = 5;

/// Returns the name under which a queue has its state in its dead-letter topic. No queue has a colon.
pub(crate) fn redrive_name(topic: &str, queue: &str) -> String {
    format!("{topic}:{queue}")
}

/// Returns the topic and the queue of a state in a dead-letter topic; `None` for the name of an ordinary queue.
#[must_use]
pub fn redriven_queue(name: &str) -> Option<(&str, &str)> {
    name.rsplit_once(':')
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Queues(pub(super) BTreeMap<String, QueueState>);

impl Queues {
    /// Applies a command in a partition that has the records at `kept`.
    pub(super) fn apply(&mut self, command: QueueCommand, kept: &Range<Offset>) -> QueueReply {
        let QueueCommand { queue: name, now_ms, change } = command;
        let take = |queue: &mut QueueState, rule, lease, jobs_max: u32, lease_ms: Option<u64>| {
            let lease_ms = lease_ms.unwrap_or(queue.definition.lease_ms);
            let time = now_ms..now_ms.saturating_add_unsigned(lease_ms);
            QueueReply::Taken { jobs: queue.take(rule, lease, JOBS_MAX.min(jobs_max as usize), time, kept), lease_ms }
        };

        match (change, self.0.get_mut(&name)) {
            (Change::Define { lease_ms, deliveries_max, partitions_at_end }, found) => {
                let known = found.map(|queue| queue.definition);
                let mut definition = Self::continued(known, partitions_at_end, now_ms);
                definition.lease_ms = lease_ms.unwrap_or(definition.lease_ms);
                definition.deliveries_max = deliveries_max.unwrap_or(definition.deliveries_max);
                definition.revision += u64::from(known != Some(definition));

                match self.adopt(name, definition, if partitions_at_end > 0 { kept.end } else { kept.start }) {
                    QueueReply::Done => QueueReply::Defined(definition),
                    refused => refused,
                }
            }
            (Change::Complete { created_ms }, Some(queue)) if queue.definition.created_ms == created_ms => {
                queue.definition.is_pending = false;
                QueueReply::Done
            }
            (Change::Inherit { definition, .. }, Some(queue))
                if queue.definition.created_ms < definition.created_ms =>
            {
                queue.inherit(definition);
                QueueReply::Done
            }
            (Change::Suspend, Some(queue)) => {
                queue.definition.is_pending = true;
                QueueReply::Done
            }
            (Change::Adopt { definition, at_end } | Change::Inherit { definition, at_end }, _) => {
                self.adopt(name, definition, if at_end { kept.end } else { kept.start })
            }
            (Change::Delete, _) => {
                self.0.remove(&name);
                QueueReply::Done
            }
            (Change::Restore(_), Some(_)) => QueueReply::Done,
            (Change::Restore(state), None) if state.fits(kept.end) => self.insert(name, state),
            (Change::Restore(_), None) => {
                QueueReply::Refused(format!("queue {name:?} doesn't fit a partition up to offset {}", kept.end))
            }
            (Change::Complete { .. }, _) | (_, None) => QueueReply::NoQueue,
            (_, Some(queue)) if queue.definition.is_pending => QueueReply::NoQueue,
            (Change::Take { lease, jobs_max, lease_ms }, Some(queue)) => {
                take(queue, TakeRule::ByOffset, lease, jobs_max, lease_ms)
            }
            (Change::TakePastDelayed { lease, jobs_max, lease_ms }, Some(queue)) => {
                take(queue, TakeRule::PastDelayed, lease, jobs_max, lease_ms)
            }
            (Change::Settle { mut leases, settlement }, Some(queue)) => {
                leases.retain(|lease| !queue.settle(*lease, &settlement, now_ms));
                QueueReply::Settled { stale: leases }
            }
            (Change::Skip(offsets), Some(queue)) => {
                queue.skip(offsets, kept);
                QueueReply::Done
            }
            (Change::CollectDead, Some(queue)) => QueueReply::Dead(queue.collect_dead(now_ms, kept.start)),
            (Change::RemoveDead(offsets), Some(queue)) => {
                offsets.into_iter().for_each(|offset| queue.remove_dead(offset));
                QueueReply::Done
            }
            (Change::Redrive, Some(queue)) => QueueReply::Redriven(queue.redrive(kept)),
            (Change::Discard, Some(queue)) => QueueReply::Discarded(queue.discard(kept)),
        }
    }

    /// Returns the `known` definition, or that of a new queue. A pending queue that begins elsewhere is replaced.
    fn continued(known: Option<Definition>, partitions_at_end: u32, now_ms: i64) -> Definition {
        match known {
            Some(known) if !known.is_pending || (known.partitions_at_end > 0) == (partitions_at_end > 0) => known,
            _ => Definition {
                created_ms: known.map_or(now_ms, |replaced| now_ms.max(replaced.created_ms.saturating_add(1))),
                revision: 0,
                lease_ms: LEASE_MS_DEFAULT,
                deliveries_max: DELIVERIES_MAX_DEFAULT,
                partitions_at_end,
                is_pending: true,
            },
        }
    }

    /// Stores a definition unless a newer one is here. A queue that is new, or replaces a deleted one, begins at
    /// `next`.
    fn adopt(&mut self, name: String, definition: Definition, next: Offset) -> QueueReply {
        let age = |definition: &Definition| (definition.created_ms, definition.revision);
        match self.0.get_mut(&name) {
            Some(queue) if age(&queue.definition) >= age(&definition) => {}
            Some(queue) if queue.definition.created_ms == definition.created_ms => queue.definition = definition,
            _ => {
                let redriven = redriven_queue(&name).map(|_| next);
                return self.insert(name, QueueState::new(definition, next, redriven));
            }
        }
        QueueReply::Done
    }

    fn insert(&mut self, name: String, state: QueueState) -> QueueReply {
        if !is_name(&name) {
            return QueueReply::Refused(format!("queue name of {} bytes", name.len()));
        }
        if self.0.len() >= QUEUES_MAX && !self.0.contains_key(&name) {
            return QueueReply::Refused(format!("topic has {QUEUES_MAX} queues, the most it may; hint: delete one"));
        }
        self.0.insert(name, state);
        QueueReply::Done
    }

    /// Returns the time from which a worker has something to do for the queue `name`. A partition that lacks an
    /// ordinary queue needs a worker at once, to copy the definition or to find that there is none.
    pub(super) fn ready_at_ms(&self, name: &str, kept: &Range<Offset>) -> Option<i64> {
        match self.0.get(name).filter(|queue| !queue.definition.is_pending) {
            Some(queue) => queue.ready_at_ms(kept),
            None => redriven_queue(name).is_none().then_some(i64::MIN),
        }
    }

    /// Returns about how many jobs of the queue `name` takes would get; `None` if the partition lacks the queue.
    pub(super) fn ready_jobs(&self, name: &str, now_ms: i64, kept: &Range<Offset>) -> Option<u64> {
        let queue = self.0.get(name).filter(|queue| !queue.definition.is_pending)?;
        Some(queue.ready_jobs(now_ms, kept))
    }

    /// Describes the queue `only`, or all.
    pub(super) fn summaries(&self, only: Option<&str>, now_ms: i64, kept: &Range<Offset>) -> Vec<(String, Summary)> {
        let wanted = self.0.iter().filter(|(name, _)| only.is_none_or(|only| only == *name));
        let wanted = wanted.filter(|(_, queue)| !queue.is_suspended());
        wanted.map(|(name, queue)| (name.clone(), queue.summary(now_ms, kept))).collect()
    }

    /// Answers a [`QueueQuery`]; `None` if `request` is another query.
    pub(super) fn answer(&self, request: &[u8], kept: Range<Offset>) -> Option<Bytes> {
        Some(match QueueQuery::decode(request)? {
            QueueQuery::Summaries { queue, now_ms } => {
                encode(&Summaries { queues: self.summaries(queue.as_deref(), now_ms, &kept), kept })
            }
            QueueQuery::Export { after } => encode(&self.0.iter().find(|(name, _)| **name > after)),
        })
    }

    pub(super) fn check(&self, end: Offset) {
        assert!(self.0.len() <= QUEUES_MAX);
        for (name, queue) in &self.0 {
            assert!(queue.fits(end), "queue {name} exceeds a limit or the end {end}");
        }
    }
}

#[cfg(test)]
mod tests;
