//! Computes durations and trends of instances.

use std::collections::BTreeMap;

use tiebeam_api::TrendBucket;
use tiebeam_workflow::{InstanceDetails, Status};

/// An hour in milliseconds.
pub const HOUR_MS: i64 = 3_600_000;
/// A day in milliseconds.
pub const DAY_MS: i64 = 24 * HOUR_MS;

/// How many hours a trend has.
pub const HOURS: usize = 24;
/// How many days a trend has.
pub const DAYS: usize = 30;

/// The durations of completed instances in milliseconds, in ascending order.
#[derive(Debug, Default)]
pub struct Durations(Vec<i64>);

impl Durations {
    /// Collects the durations of those instances that completed.
    pub fn of<'a>(instances: impl IntoIterator<Item = &'a InstanceDetails>) -> Self {
        let completed = instances.into_iter().filter(|one| one.view.status == Status::Completed && one.finished_ms > 0);
        let mut durations: Vec<i64> = completed.map(|one| (one.finished_ms - one.started_ms).max(0)).collect();
        durations.sort_unstable();
        Self(durations)
    }

    /// Returns the smallest duration that at least `percent` of all don't exceed; none without any.
    pub fn percentile(&self, percent: usize) -> Option<i64> {
        let rank = (self.0.len() * percent).div_ceil(100);
        self.0.get(rank.saturating_sub(1)).copied()
    }

    pub(crate) const fn len(&self) -> usize {
        self.0.len()
    }
}

/// The counts of an hour or a day.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Bucket {
    /// When the period begins, in milliseconds since 1970.
    pub start_ms: i64,
    /// Instances that started in this period.
    pub started: u64,
    /// Instances that completed in this period.
    pub completed: u64,
    /// Instances that ended with any other status in this period.
    pub failed: u64,
}

impl Bucket {
    pub(super) fn view(&self) -> TrendBucket {
        let start = tiebeam_states::format_timestamp(self.start_ms);
        TrendBucket { start, started: self.started, completed: self.completed, failed: self.failed }
    }
}

/// Counts instances by time: `count` buckets of `step_ms`, the last one with `now_ms`.
pub fn trend(instances: &[InstanceDetails], now_ms: i64, step_ms: i64, count: usize) -> Vec<Bucket> {
    let last = now_ms.div_euclid(step_ms);
    let first = last - i64::try_from(count).unwrap_or(i64::MAX) + 1;
    let mut buckets: Vec<Bucket> =
        (first..=last).map(|step| Bucket { start_ms: step * step_ms, ..Bucket::default() }).collect();
    let index_of = |at_ms: i64| usize::try_from(at_ms.div_euclid(step_ms) - first).ok();
    for instance in instances {
        if let Some(bucket) = index_of(instance.started_ms).and_then(|index| buckets.get_mut(index)) {
            bucket.started += 1;
        }
        if !instance.view.status.is_finished() {
            continue;
        }
        if let Some(bucket) = index_of(instance.finished_ms).and_then(|index| buckets.get_mut(index)) {
            match instance.view.status {
                Status::Completed => bucket.completed += 1,
                _ => bucket.failed += 1,
            }
        }
    }
    buckets
}

/// Groups instances by the name of their definition.
pub fn by_definition(instances: &[InstanceDetails]) -> BTreeMap<&str, Vec<&InstanceDetails>> {
    let mut definitions: BTreeMap<&str, Vec<&InstanceDetails>> = BTreeMap::new();
    for instance in instances {
        definitions.entry(&instance.view.definition).or_default().push(instance);
    }
    definitions
}

#[cfg(test)]
pub(crate) mod tests {
    use axum::body::Bytes;
    use tiebeam_workflow::InstanceView;

    use super::*;

    pub(crate) fn instance(id: &str, status: Status, started_ms: i64) -> InstanceDetails {
        let view = InstanceView {
            id: id.to_owned(),
            definition: "order".to_owned(),
            status,
            position: 3,
            attempts: 2,
            result: Bytes::new(),
            error: String::new(),
        };
        let (input, finished_ms) = (Bytes::new(), if status.is_finished() { started_ms + 1_500 } else { 0 });
        let (sleeps_until_ms, has_history, resolution) = (None, true, None);
        InstanceDetails { view, version: 1, input, started_ms, finished_ms, sleeps_until_ms, has_history, resolution }
    }

    pub(crate) fn finished(started_ms: i64, took_ms: i64) -> InstanceDetails {
        InstanceDetails { finished_ms: started_ms + took_ms, ..instance("a", Status::Completed, started_ms) }
    }

    #[test]
    fn percentiles_use_the_nearest_rank() {
        let durations = |count: i64| Durations::of(&(1..=count).map(|took| finished(1, took)).collect::<Vec<_>>());
        assert_eq!([50, 99, 100].map(|percent| durations(200).percentile(percent)), [Some(100), Some(198), Some(200)]);
        assert_eq!(durations(1).percentile(50), Some(1));
        assert_eq!(durations(0).percentile(50), None);
    }

    /// Fails if an instance counts in another hour than that in which it began or ended.
    #[test]
    fn instances_are_counted_in_the_buckets_of_their_start_and_end() {
        let now = 100 * HOUR_MS + 1;
        let mut failed = finished(99 * HOUR_MS, HOUR_MS);
        failed.view.status = Status::Failed;
        let old = finished(0, 5);
        let buckets = trend(&[finished(99 * HOUR_MS, 5), failed, old], now, HOUR_MS, 3);
        let counts: Vec<_> = buckets.iter().map(|b| (b.start_ms / HOUR_MS, b.started, b.completed, b.failed)).collect();
        assert_eq!(counts, [(98, 0, 0, 0), (99, 2, 1, 0), (100, 0, 0, 1)]);
    }
}
