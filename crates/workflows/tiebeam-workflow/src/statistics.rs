//! Counts and durations of all instances. Each partition updates its share when an instance starts or ends, so reading
//! them costs the same for any number of instances.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::query::{InstanceDetails, Status, was_cancelled};

const HOUR_MS: i64 = 3_600_000;

/// The number of hours with starts or ends whose counts are kept.
const HOURS_MAX: usize = 32 * 24;

/// Durations keep this many of their highest bits.
const DURATION_BITS: u32 = 7;

/// Statistics of workflows.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[doc(hidden)]
pub struct Statistics {
    /// By name, for each definition of which instances are kept.
    pub definitions: BTreeMap<String, DefinitionStatistics>,
    /// By the time at which the hour begins, in milliseconds since 1970.
    pub hours: BTreeMap<i64, HourStatistics>,
    /// The instances among [`Counts::failed`](crate::Counts::failed) that were cancelled.
    pub cancelled: u64,
    /// The instances among [`Counts::compensated`](crate::Counts::compensated) that were cancelled.
    pub cancelled_and_compensated: u64,
}

/// Statistics of one definition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[doc(hidden)]
pub struct DefinitionStatistics {
    /// The instances that are kept, in the order of [`Status::ALL`].
    statuses: [u64; 7],
    /// How long its completed instances took, including those that retention has removed.
    pub durations: Durations,
}

/// The starts and ends in one hour.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
#[doc(hidden)]
pub struct HourStatistics {
    /// Instances that started.
    pub started: u64,
    /// Instances that completed.
    pub completed: u64,
    /// Instances that failed, with or without compensations.
    pub failed: u64,
    /// Instances that were cancelled, with or without compensations.
    pub cancelled: u64,
}

/// A histogram of durations in milliseconds. Those below 128 are exact; longer ones are rounded by less than 1 %.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct Durations(BTreeMap<i64, u64>);

impl Statistics {
    /// Returns the statistics of these instances.
    pub fn of<'a>(instances: impl IntoIterator<Item = &'a InstanceDetails>) -> Self {
        let mut statistics = Self::default();
        for InstanceDetails { view, started_ms, finished_ms, .. } in instances {
            statistics.count_start(*started_ms);
            statistics.add(&view.definition, view.status);
            statistics.count_end(&view.definition, view.status, &view.error, *started_ms, *finished_ms);
        }
        statistics
    }

    /// Returns the durations of all definitions together.
    #[must_use]
    pub fn durations(&self) -> Durations {
        let mut all = Durations::default();
        self.definitions.values().for_each(|statistics| all.add_all(&statistics.durations));
        all
    }

    /// Adds the statistics of another partition.
    pub(crate) fn plus(mut self, other: Self) -> Self {
        for (name, other) in other.definitions {
            let sum = self.definitions.entry(name).or_default();
            sum.statuses.iter_mut().zip(other.statuses).for_each(|(count, other)| *count += other);
            sum.durations.add_all(&other.durations);
        }
        for (hour, other) in other.hours {
            let sum = self.hours.entry(hour).or_default();
            *sum = sum.plus(other);
        }
        self.cancelled += other.cancelled;
        self.cancelled_and_compensated += other.cancelled_and_compensated;
        self
    }

    pub(crate) fn count_start(&mut self, at_ms: i64) {
        self.count_in_hour(at_ms, HourStatistics { started: 1, ..HourStatistics::default() });
    }

    /// Counts the end of an instance that [`Statistics::add`] has counted with `status`, if that is an end.
    pub(crate) fn count_end(
        &mut self,
        definition: &str,
        status: Status,
        error: &str,
        started_ms: i64,
        finished_ms: i64,
    ) {
        let mut end = HourStatistics::default();
        match status {
            Status::Running | Status::Compensating | Status::Stuck => return,
            Status::Completed => end.completed = 1,
            _ if was_cancelled(status, error) => end.cancelled = 1,
            _ => end.failed = 1,
        }
        match status {
            Status::Compensated => self.cancelled_and_compensated += end.cancelled,
            _ => self.cancelled += end.cancelled,
        }
        self.count_in_hour(finished_ms, end);
        let is_measured = status == Status::Completed && started_ms > 0 && finished_ms > 0;
        if let Some(statistics) = self.definitions.get_mut(definition).filter(|_| is_measured) {
            statistics.durations.add(finished_ms.saturating_sub(started_ms));
        }
    }

    /// Counts an instance that has `status` now.
    pub(crate) fn add(&mut self, definition: &str, status: Status) {
        if !self.definitions.contains_key(definition) {
            self.definitions.insert(definition.to_owned(), DefinitionStatistics::default());
        }
        if let Some(statistics) = self.definitions.get_mut(definition) {
            statistics.statuses[status as usize] += 1;
        }
    }

    /// Undoes [`Statistics::add`].
    pub(crate) fn remove(&mut self, definition: &str, status: Status) {
        let Some(statistics) = self.definitions.get_mut(definition) else { return };
        statistics.statuses[status as usize] = statistics.count(status).saturating_sub(1);
        if statistics.total() == 0 {
            self.definitions.remove(definition);
        }
    }

    fn count_in_hour(&mut self, at_ms: i64, counts: HourStatistics) {
        let hour = self.hours.entry(at_ms.saturating_sub(at_ms.rem_euclid(HOUR_MS))).or_default();
        *hour = hour.plus(counts);
        if self.hours.len() > HOURS_MAX {
            self.hours.pop_first();
        }
    }
}

impl DefinitionStatistics {
    /// Returns the number of instances that are kept and have `status`.
    #[must_use]
    pub const fn count(&self, status: Status) -> u64 {
        self.statuses[status as usize]
    }

    /// Returns the number of instances that are kept.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.statuses.iter().sum()
    }
}

impl HourStatistics {
    /// Adds up two periods.
    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            started: self.started + other.started,
            completed: self.completed + other.completed,
            failed: self.failed + other.failed,
            cancelled: self.cancelled + other.cancelled,
        }
    }
}

impl Durations {
    /// Returns the smallest duration that at least `percent` of all don't exceed; none without any.
    #[must_use]
    pub fn percentile(&self, percent: u64) -> Option<i64> {
        let rank = (self.count() * percent).div_ceil(100);
        let mut below = 0;
        self.0.iter().find_map(|(duration, count)| {
            below += count;
            (below >= rank).then_some(*duration)
        })
    }

    /// Returns the number of durations.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.0.values().sum()
    }

    fn add(&mut self, duration_ms: i64) {
        let duration_ms = duration_ms.max(0);
        let dropped_bits = (i64::BITS - duration_ms.leading_zeros()).saturating_sub(DURATION_BITS);
        let rounded = duration_ms.saturating_add(1 << dropped_bits >> 1) >> dropped_bits << dropped_bits;
        *self.0.entry(rounded).or_default() += 1;
    }

    fn add_all(&mut self, other: &Self) {
        for (duration, count) in &other.0 {
            *self.0.entry(*duration).or_default() += count;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cancelled_instance_is_no_failure_even_if_it_was_compensated() {
        let mut statistics = Statistics::default();
        for (status, error) in
            [(Status::Compensated, "cancelled: late"), (Status::Compensated, "SoldOut"), (Status::Cancelled, "late")]
        {
            statistics.count_end("order", status, error, 1, 2);
        }
        let hour = statistics.hours[&0];
        assert_eq!((hour.failed, hour.cancelled), (1, 2));
        assert_eq!((statistics.cancelled, statistics.cancelled_and_compensated), (1, 1));
    }

    #[test]
    fn percentiles_use_the_nearest_rank_and_are_within_one_percent() {
        let durations = |all: &mut dyn Iterator<Item = i64>| {
            let mut durations = Durations::default();
            all.for_each(|duration| durations.add(duration));
            durations
        };
        let short = durations(&mut (1..=120));
        assert_eq!([50, 99, 100].map(|percent| short.percentile(percent)), [Some(60), Some(119), Some(120)]);
        assert_eq!((durations(&mut (1..=1)).percentile(50), Durations::default().percentile(50)), (Some(1), None));
        let long = durations(&mut (1..=100_000).map(|seconds| seconds * 1_000));
        assert!((49_500_000..=50_500_000).contains(&long.percentile(50).unwrap()) && long.0.len() < 1_000);
    }
}
