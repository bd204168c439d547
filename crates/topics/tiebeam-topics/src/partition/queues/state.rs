//! The jobs of one queue in one partition.
//!
//! Records from `next` on were never delivered. An earlier record is finished unless it is among the open jobs, so a
//! job that stays open holds up no other.

use std::collections::VecDeque;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::open_jobs::{OpenJob, OpenJobs, Phase};
use super::summary::{Definition, JobCounts, Summary};
use crate::Offset;

/// The most jobs of a queue in one partition that are leased or have failed. No further job is taken beyond it.
/// Before cluster version 4, delayed jobs count too.
pub const OPEN_JOBS_MAX: usize = 20_000;

/// The most jobs of a queue in one partition that were delivered and aren't finished, delayed ones included. No new job
/// is taken beyond it, so that the state fits into one message of a backup.
pub(super) const UNFINISHED_JOBS_MAX: usize = 200_000;

/// The most jobs that are taken or settled at once.
pub const JOBS_MAX: usize = 1_000;

/// The most bytes of an error that a job keeps for its dead letter. The rest is cut off.
pub(crate) const ERROR_BYTES_MAX: usize = 512;

/// How many takes and settlements a queue remembers, to recognise their repetitions.
pub(super) const RECENT_MAX: usize = 2_048;

/// Identifies one delivery of a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Lease {
    pub(crate) offset: Offset,
    pub(crate) id: u64,
}

/// A job with the number of its deliveries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Taken {
    pub(crate) offset: Offset,
    pub(crate) deliveries: u32,
}

/// The order of the variants is part of the log's format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Settlement {
    Acknowledge,
    Extend {
        lease_ms: Option<u64>,
    },
    Release {
        delay_ms: u64,
        error: String,
    },
    Reject {
        error: String,
    },
    /// No worker has seen the job, so the delivery doesn't count.
    Undo,
    /// The job failed in an outage, so the delivery doesn't count.
    Postpone {
        delay_ms: u64,
    },
}

/// How a take treats delayed jobs.
#[derive(Clone, Copy, Debug)]
pub(super) enum TakeRule {
    /// They count towards [`OPEN_JOBS_MAX`], and return in the order of their offsets.
    ByOffset,
    /// They count only towards [`UNFINISHED_JOBS_MAX`], and return in the order in which they are due.
    PastDelayed,
}

/// The replicated state of a queue in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueState {
    pub(super) definition: Definition,
    next: Offset,
    /// In a dead-letter partition, the offset before which letters were sent again.
    redriven: Option<Offset>,
    open: OpenJobs,
    /// Fingerprints of the latest takes and settlements.
    recent: VecDeque<u64>,
    acknowledged: u64,
    skipped: u64,
}

impl QueueState {
    pub(super) fn new(definition: Definition, next: Offset, redriven: Option<Offset>) -> Self {
        Self {
            definition,
            next,
            redriven,
            open: OpenJobs::default(),
            recent: VecDeque::new(),
            acknowledged: 0,
            skipped: 0,
        }
    }

    /// Returns whether this is the state of a deleted queue in its dead-letter topic.
    pub(super) const fn is_suspended(&self) -> bool {
        self.definition.is_pending && self.redriven.is_some()
    }

    /// Gives the unfinished jobs to a new queue.
    pub(super) const fn inherit(&mut self, definition: Definition) {
        self.definition = definition;
        self.acknowledged = 0;
        self.skipped = 0;
    }

    /// Returns whether programs of cluster version 3 would refuse the state.
    pub(super) fn needs_version_4(&self) -> bool {
        self.open.all().len() > OPEN_JOBS_MAX
    }

    /// Returns the offsets of the open jobs in order, and the first offset that was never delivered.
    pub(in crate::partition) fn unfinished(&self) -> (impl Iterator<Item = Offset>, Offset) {
        (self.open.all().keys().copied(), self.next)
    }

    /// Returns whether the state is within its limits, and within a partition that ends at `end`.
    pub(super) fn fits(&self, end: Offset) -> bool {
        self.next.max(self.redriven.unwrap_or_default()) <= end
            && self.open.all().last_key_value().is_none_or(|(last, _)| *last < self.next)
            && self.open.all().len() <= UNFINISHED_JOBS_MAX
            && self.recent.len() <= RECENT_MAX
    }

    /// Returns the offsets that were never delivered.
    fn untaken(&self, kept: &Range<Offset>) -> Range<Offset> {
        self.next.max(kept.start)..self.redriven.unwrap_or(kept.end)
    }

    /// Returns the time from which a take gets a job, unless another command comes first.
    pub(super) fn ready_at_ms(&self, kept: &Range<Offset>) -> Option<i64> {
        if self.has_new_job(self.open.latest_limit.unwrap_or(UNFINISHED_JOBS_MAX), kept) {
            return Some(i64::MIN);
        }
        self.deliverable(i64::MAX, 1).map(|(_, job)| job.due_ms()).min()
    }

    /// Counts the new jobs, or else up to [`JOBS_MAX`] of those that are due again, which takes longer. The result is 0
    /// exactly before [`Self::ready_at_ms`].
    pub(super) fn ready_jobs(&self, now_ms: i64, kept: &Range<Offset>) -> u64 {
        if self.has_new_job(self.open.latest_limit.unwrap_or(UNFINISHED_JOBS_MAX), kept) {
            let untaken = self.untaken(kept);
            return untaken.end.since(untaken.start);
        }
        self.deliverable(now_ms, JOBS_MAX).take(JOBS_MAX).count() as u64
    }

    fn has_new_job(&self, unfinished_max: usize, kept: &Range<Offset>) -> bool {
        !self.untaken(kept).is_empty()
            && self.open.held().len() < OPEN_JOBS_MAX
            && self.open.all().len() < unfinished_max
    }

    /// Returns the jobs that can be delivered again at `now_ms`, with at most `released_max` of the released ones.
    fn deliverable(&self, now_ms: i64, released_max: usize) -> impl Iterator<Item = (Offset, &OpenJob)> {
        let deliveries_max = self.definition.deliveries_max;
        let is_due =
            move |(_, job): &(Offset, &OpenJob)| job.due_ms() <= now_ms && job.has_delivery_left(deliveries_max);
        let room = OPEN_JOBS_MAX.saturating_sub(self.open.held().len());
        let released = self.open.released(now_ms).filter(is_due).take(released_max.min(room));
        self.open.held().filter(is_due).chain(released)
    }

    /// Leases jobs that are due again, and then new ones. A repetition gets the jobs that the lease still holds.
    pub(super) fn take(
        &mut self,
        rule: TakeRule,
        id: u64,
        count: usize,
        time: Range<i64>,
        kept: &Range<Offset>,
    ) -> Vec<Taken> {
        let held = self.open.held().filter(|(_, job)| job.has_lease(id));
        let mut taken: Vec<_> = held.map(|(offset, job)| Taken { offset, deliveries: job.deliveries }).collect();
        if !taken.is_empty() || self.recent.contains(&id) {
            return taken;
        }

        self.remember(id);
        self.skip_deleted(time.start, kept.start);
        let (released_max, unfinished_max) = match rule {
            TakeRule::ByOffset => (usize::MAX, OPEN_JOBS_MAX),
            TakeRule::PastDelayed => (count, UNFINISHED_JOBS_MAX),
        };
        self.open.latest_limit = Some(unfinished_max);

        let due = self.deliverable(time.start, released_max);
        taken.extend(due.map(|(offset, job)| Taken { offset, deliveries: job.deliveries + 1 }));
        taken.sort_by_key(|job| job.offset);
        taken.truncate(count);
        let phase = Phase::Leased { id, until_ms: time.end };
        for job in &taken {
            self.open.set(job.offset, OpenJob { deliveries: job.deliveries, phase: phase.clone() });
        }

        while taken.len() < count && self.has_new_job(unfinished_max, kept) {
            self.open.set(self.next, OpenJob { deliveries: 1, phase: phase.clone() });
            taken.push(Taken { offset: self.next, deliveries: 1 });
            self.next = self.next.advance(1);
        }
        taken
    }

    /// Returns false if the lease had ended, other than by the same settlement.
    pub(super) fn settle(&mut self, lease: Lease, settlement: &Settlement, now_ms: i64) -> bool {
        let fingerprint = fingerprint(lease, settlement);
        let Some(mut job) = self.open.all().get(&lease.offset).filter(|job| job.has_lease(lease.id)).cloned() else {
            return self.recent.contains(&fingerprint);
        };

        match settlement {
            Settlement::Extend { lease_ms } => {
                let until_ms = now_ms.saturating_add_unsigned(lease_ms.unwrap_or(self.definition.lease_ms));
                job.phase = Phase::Leased { id: lease.id, until_ms };
                self.open.set(lease.offset, job);
                return true;
            }
            Settlement::Acknowledge => {
                self.open.remove(lease.offset);
                self.acknowledged += 1;
                self.remember(fingerprint);
                return true;
            }
            Settlement::Release { delay_ms, .. } if job.has_delivery_left(self.definition.deliveries_max) => {
                job.phase = Phase::Released { until_ms: now_ms.saturating_add_unsigned(*delay_ms) };
            }
            Settlement::Release { error, .. } | Settlement::Reject { error } => {
                job.phase = Phase::Dead { error: error[..error.floor_char_boundary(ERROR_BYTES_MAX)].to_owned() };
            }
            Settlement::Undo => {
                job.deliveries = job.deliveries.saturating_sub(1);
                job.phase = Phase::Released { until_ms: 0 };
            }
            Settlement::Postpone { delay_ms } => {
                job.deliveries = job.deliveries.saturating_sub(1);
                job.phase = Phase::Released { until_ms: now_ms.saturating_add_unsigned(*delay_ms) };
            }
        }

        self.open.set(lease.offset, job);
        self.remember(fingerprint);
        true
    }

    /// Finishes the jobs at `offsets`, and passes those that were never delivered.
    pub(super) fn skip(&mut self, offsets: Range<Offset>, kept: &Range<Offset>) {
        if offsets.is_empty() {
            return;
        }
        self.skipped += self.open.remove_due(offsets.clone(), i64::MAX);
        if offsets.start <= self.next {
            self.pass(offsets.end.min(self.untaken(kept).end));
        }
    }

    /// Finishes the jobs whose records are deleted. A worker that holds one may still acknowledge it.
    fn skip_deleted(&mut self, now_ms: i64, start: Offset) {
        self.skipped += self.open.remove_due(Offset::ZERO..start, now_ms);
        self.pass(start.min(self.redriven.unwrap_or(start)));
    }

    fn pass(&mut self, to: Offset) {
        self.skipped += to.since(self.next);
        self.next = self.next.max(to);
    }

    /// Returns the first dead jobs with their errors. No worker can settle them afterwards.
    pub(super) fn collect_dead(&mut self, now_ms: i64, start: Offset) -> Vec<(Taken, String)> {
        self.skip_deleted(now_ms, start);

        let deliveries_max = self.definition.deliveries_max;
        let has_failed = |job: &OpenJob| job.due_ms() <= now_ms && !job.has_delivery_left(deliveries_max);
        let collect = |(&offset, job): (&Offset, &OpenJob)| {
            let error = match &job.phase {
                Phase::Leased { .. } => "lease has expired".to_owned(),
                Phase::Released { .. } => "limit of deliveries was lowered".to_owned(),
                Phase::Dead { error } => error.clone(),
            };
            (Taken { offset, deliveries: job.deliveries }, error)
        };

        let failed = self.open.all().iter().filter(|(_, job)| has_failed(job));
        let dead: Vec<_> = failed.take(JOBS_MAX).map(collect).collect();

        for (job, error) in &dead {
            let phase = Phase::Dead { error: error.clone() };
            self.open.set(job.offset, OpenJob { deliveries: job.deliveries, phase });
        }
        dead
    }

    pub(super) fn remove_dead(&mut self, offset: Offset) {
        if self.open.all().get(&offset).is_some_and(|job| matches!(job.phase, Phase::Dead { .. })) {
            self.open.remove(offset);
        }
    }

    /// Makes jobs of all `kept` letters, and returns how many weren't jobs before.
    pub(super) fn redrive(&mut self, kept: &Range<Offset>) -> u64 {
        let Some(redriven) = &mut self.redriven else { return 0 };
        kept.end.since(std::mem::replace(redriven, kept.end).max(kept.start))
    }

    /// Passes all `kept` letters that were never delivered again, and returns their number.
    pub(super) fn discard(&mut self, kept: &Range<Offset>) -> u64 {
        let Some(redriven) = &mut self.redriven else { return 0 };
        let discarded = kept.end.since(self.next.max(kept.start));
        *redriven = kept.end;
        self.next = kept.end;
        discarded
    }

    pub(super) fn summary(&self, now_ms: i64, kept: &Range<Offset>) -> Summary {
        let untaken = self.untaken(kept);
        let mut counts = JobCounts {
            ready: untaken.end.since(untaken.start),
            dead_letters: kept.end.since(untaken.end.max(kept.start)),
            acknowledged: self.acknowledged,
            skipped: self.skipped + kept.start.min(untaken.end).since(self.next),
            ..JobCounts::default()
        };

        for (offset, job) in self.open.all() {
            let count = match job.phase {
                Phase::Leased { until_ms, .. } if until_ms > now_ms => &mut counts.leased,
                Phase::Released { until_ms } if until_ms > now_ms => &mut counts.delayed,
                _ if *offset < kept.start => &mut counts.skipped,
                _ if job.has_delivery_left(self.definition.deliveries_max) => &mut counts.ready,
                _ => &mut counts.failed,
            };
            *count += 1;
        }

        let first_open = self.open.all().range(kept.start..).next().map(|(offset, _)| *offset);
        let oldest = first_open.or_else(|| (!untaken.is_empty()).then_some(untaken.start));
        let is_ready = self.ready_at_ms(kept).is_some_and(|at_ms| at_ms <= now_ms);
        Summary { definition: self.definition, is_ready, counts, oldest }
    }

    fn remember(&mut self, fingerprint: u64) {
        if self.recent.len() >= RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back(fingerprint);
    }
}

/// The id of a lease is random, so the sum is unique among the few that a queue remembers.
const fn fingerprint(lease: Lease, settlement: &Settlement) -> u64 {
    let kind = match settlement {
        Settlement::Acknowledge => 1,
        Settlement::Extend { .. } => 2,
        Settlement::Release { .. } => 3,
        Settlement::Reject { .. } => 4,
        Settlement::Undo => 5,
        Settlement::Postpone { .. } => 6,
    };
    lease.id.wrapping_add((lease.offset.get() << 3 | kind).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}
