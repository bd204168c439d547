//! The jobs of one queue in one partition.
//!
//! Records from `next` on were never delivered. An earlier record is finished unless it is among the open jobs, so a
//! job that stays open holds up no other.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::summary::{Definition, JobCounts, Summary};
use crate::Offset;

/// The most jobs of a queue in one partition that were delivered and aren't finished. No new job is taken beyond it.
pub const OPEN_JOBS_MAX: usize = 20_000;

/// The most jobs that are taken or settled at once.
pub const JOBS_MAX: usize = 1_000;

/// The most bytes of an error that a job keeps for its dead letter.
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
}

/// The replicated state of a queue in one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueState {
    pub(super) definition: Definition,
    next: Offset,
    /// In a dead-letter partition, the offset before which letters were sent again.
    redriven: Option<Offset>,
    open: BTreeMap<Offset, OpenJob>,
    /// Fingerprints of the latest takes and settlements.
    recent: VecDeque<u64>,
    acknowledged: u64,
    skipped: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct OpenJob {
    deliveries: u32,
    phase: Phase,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Phase {
    /// The lease stays valid after its time, until the job is taken again or collected as dead.
    Leased {
        id: u64,
        until_ms: i64,
    },
    Released {
        until_ms: i64,
    },
    Dead {
        error: String,
    },
}

impl OpenJob {
    /// Returns the time from which the job is neither leased nor delayed.
    const fn due_ms(&self) -> i64 {
        match self.phase {
            Phase::Leased { until_ms, .. } | Phase::Released { until_ms } => until_ms,
            Phase::Dead { .. } => i64::MIN,
        }
    }

    const fn has_delivery_left(&self, deliveries_max: u32) -> bool {
        self.deliveries < deliveries_max && !matches!(self.phase, Phase::Dead { .. })
    }

    const fn has_lease(&self, lease: u64) -> bool {
        matches!(self.phase, Phase::Leased { id, .. } if id == lease)
    }
}

impl QueueState {
    pub(super) const fn new(definition: Definition, next: Offset, redriven: Option<Offset>) -> Self {
        Self { definition, next, redriven, open: BTreeMap::new(), recent: VecDeque::new(), acknowledged: 0, skipped: 0 }
    }

    /// Returns whether the state is within its limits, and within a partition that ends at `end`.
    pub(super) fn fits(&self, end: Offset) -> bool {
        self.next.max(self.redriven.unwrap_or_default()) <= end
            && self.open.last_key_value().is_none_or(|(last, _)| *last < self.next)
            && self.open.len() <= OPEN_JOBS_MAX
            && self.recent.len() <= RECENT_MAX
    }

    /// Returns the offsets that were never delivered.
    fn untaken(&self, kept: &Range<Offset>) -> Range<Offset> {
        self.next.max(kept.start)..self.redriven.unwrap_or(kept.end)
    }

    /// Returns the time from which a take gets a job, unless another command comes first.
    pub(super) fn ready_at_ms(&self, kept: &Range<Offset>) -> Option<i64> {
        if !self.untaken(kept).is_empty() && self.open.len() < OPEN_JOBS_MAX {
            return Some(i64::MIN);
        }
        let deliverable = self.open.values().filter(|job| job.has_delivery_left(self.definition.deliveries_max));
        deliverable.map(OpenJob::due_ms).min()
    }

    /// Leases jobs that are due again, and then new ones. A repetition gets the jobs that the lease still holds.
    pub(super) fn take(&mut self, id: u64, count: usize, time: Range<i64>, kept: &Range<Offset>) -> Vec<Taken> {
        let held = self.open.iter().filter(|(_, job)| job.has_lease(id));
        let mut taken: Vec<_> = held.map(|(&offset, job)| Taken { offset, deliveries: job.deliveries }).collect();
        if !taken.is_empty() || self.recent.contains(&id) {
            return taken;
        }
        self.remember(id);
        self.skip_deleted(time.start, kept.start);
        let (phase, deliveries_max) = (Phase::Leased { id, until_ms: time.end }, self.definition.deliveries_max);
        let is_due = |job: &OpenJob| job.due_ms() <= time.start && job.has_delivery_left(deliveries_max);
        for (&offset, job) in self.open.iter_mut().filter(|(_, job)| is_due(job)).take(count) {
            *job = OpenJob { deliveries: job.deliveries + 1, phase: phase.clone() };
            taken.push(Taken { offset, deliveries: job.deliveries });
        }
        while taken.len() < count && self.open.len() < OPEN_JOBS_MAX && !self.untaken(kept).is_empty() {
            self.open.insert(self.next, OpenJob { deliveries: 1, phase: phase.clone() });
            taken.push(Taken { offset: self.next, deliveries: 1 });
            self.next = self.next.advance(1);
        }
        taken
    }

    /// Returns false if the lease had ended, other than by the same settlement.
    pub(super) fn settle(&mut self, lease: Lease, settlement: &Settlement, now_ms: i64) -> bool {
        let fingerprint = fingerprint(lease, settlement);
        let Some(job) = self.open.get_mut(&lease.offset).filter(|job| job.has_lease(lease.id)) else {
            return self.recent.contains(&fingerprint);
        };
        match settlement {
            Settlement::Extend { lease_ms } => {
                let until_ms = now_ms.saturating_add_unsigned(lease_ms.unwrap_or(self.definition.lease_ms));
                job.phase = Phase::Leased { id: lease.id, until_ms };
                return true;
            }
            Settlement::Acknowledge => {
                self.open.remove(&lease.offset);
                self.acknowledged += 1;
            }
            Settlement::Release { delay_ms, .. } if job.has_delivery_left(self.definition.deliveries_max) => {
                job.phase = Phase::Released { until_ms: now_ms.saturating_add_unsigned(*delay_ms) };
            }
            Settlement::Release { error, .. } | Settlement::Reject { error } => {
                job.phase = Phase::Dead { error: error[..error.floor_char_boundary(ERROR_BYTES_MAX)].to_owned() };
            }
            Settlement::Undo => {
                *job = OpenJob { deliveries: job.deliveries.saturating_sub(1), phase: Phase::Released { until_ms: 0 } };
            }
        }
        self.remember(fingerprint);
        true
    }

    /// Finishes the jobs at `offsets`, and passes those that were never delivered.
    pub(super) fn skip(&mut self, offsets: Range<Offset>, kept: &Range<Offset>) {
        if offsets.is_empty() {
            return;
        }
        self.skipped += self.open.extract_if(offsets.clone(), |_, _| true).count() as u64;
        if offsets.start <= self.next {
            self.pass(offsets.end.min(self.untaken(kept).end));
        }
    }

    /// Finishes the jobs whose records are deleted. A worker that holds one may still acknowledge it.
    fn skip_deleted(&mut self, now_ms: i64, start: Offset) {
        self.skipped += self.open.extract_if(..start, |_, job| job.due_ms() <= now_ms).count() as u64;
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
        let collect = |(&offset, job): (&Offset, &mut OpenJob)| {
            let error = match &job.phase {
                Phase::Leased { .. } => "lease has expired".to_owned(),
                Phase::Released { .. } => "limit of deliveries was lowered".to_owned(),
                Phase::Dead { error } => error.clone(),
            };
            job.phase = Phase::Dead { error: error.clone() };
            (Taken { offset, deliveries: job.deliveries }, error)
        };
        self.open.iter_mut().filter(|(_, job)| has_failed(job)).take(JOBS_MAX).map(collect).collect()
    }

    pub(super) fn remove_dead(&mut self, offset: Offset) {
        if self.open.get(&offset).is_some_and(|job| matches!(job.phase, Phase::Dead { .. })) {
            self.open.remove(&offset);
        }
    }

    /// Makes jobs of all `kept` letters, and returns how many weren't jobs before.
    pub(super) fn redrive(&mut self, kept: &Range<Offset>) -> u64 {
        let Some(redriven) = &mut self.redriven else { return 0 };
        kept.end.since(std::mem::replace(redriven, kept.end).max(kept.start))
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
        for (offset, job) in &self.open {
            *match job.phase {
                Phase::Leased { until_ms, .. } if until_ms > now_ms => &mut counts.leased,
                Phase::Released { until_ms } if until_ms > now_ms => &mut counts.delayed,
                _ if *offset < kept.start => &mut counts.skipped,
                _ if job.has_delivery_left(self.definition.deliveries_max) => &mut counts.ready,
                _ => &mut counts.failed,
            } += 1;
        }
        let first_open = self.open.range(kept.start..).next().map(|(offset, _)| *offset);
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
    };
    lease.id.wrapping_add((lease.offset.get() << 3 | kind).wrapping_mul(0x9e37_79b9_7f4a_7c15))
}
