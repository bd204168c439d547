//! Reads and caches the statistics of all partitions.

use std::sync::Arc;
use std::time::Duration;

use tiebeam_wire::Instant;
use tiebeam_workflow::{Counts, InstanceDetails, InstanceFilter, Statistics, Workflows, WorkflowsError};
use tokio::sync::Mutex;

/// The maximum number of instances that statistics look at before cluster version 3, the newest ones.
const INSTANCES_MAX: usize = 10_000;

/// How many instances are read at a time.
pub(super) const PAGE: u32 = 1_000;

/// The shortest time for which a sample is used.
const CACHE_TIME_MIN: Duration = Duration::from_secs(5);

/// A sample is used this many times longer than reading it took, so that statistics can't keep the cluster busy.
const CACHE_FACTOR: u32 = 20;

/// The statistics of all partitions at one time.
#[derive(Debug)]
pub(crate) struct Sample {
    /// The counts of the partitions, added up.
    pub(crate) counts: Counts,
    /// Counts by definition and by hour, and durations.
    pub(crate) statistics: Statistics,
    /// The start of the oldest instance that `statistics` cover, if there are older ones.
    pub(crate) complete_since_ms: Option<i64>,
    /// When the sample was read, in milliseconds since 1970.
    pub(crate) read_ms: i64,
}

impl Sample {
    /// Returns the sample of a cluster whose newest instances are these, the newest first.
    pub(crate) fn of(counts: Counts, newest: &[InstanceDetails], read_ms: i64) -> Self {
        let complete_since_ms = newest.last().filter(|_| newest.len() >= INSTANCES_MAX).map(|oldest| oldest.started_ms);
        Self { counts, statistics: Statistics::of(newest), complete_since_ms, read_ms }
    }

    /// Returns the number of instances that failed without anything to compensate, and weren't cancelled.
    pub(crate) const fn failed(&self) -> u64 {
        self.counts.failed.saturating_sub(self.statistics.cancelled)
    }

    /// Returns the share of finished instances that completed, in percent, without cancelled ones; none if none has
    /// finished.
    pub(crate) fn success_rate(&self) -> Option<f64> {
        let compensated = self.counts.compensated.saturating_sub(self.statistics.cancelled_and_compensated);
        let finished = self.counts.completed + self.failed() + compensated;
        #[expect(clippy::cast_precision_loss, reason = "two decimals are shown")]
        let rate = self.counts.completed as f64 * 100.0 / finished.max(1) as f64;
        // Rounded down, so that 100 means all.
        (finished > 0).then(|| (rate * 100.0).floor() / 100.0)
    }
}

/// Reads samples, and keeps the last one for a while. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Analytics {
    workflows: Workflows,
    last: Arc<Mutex<Option<CachedSample>>>,
}

/// A sample, and until when it is used.
type CachedSample = (Instant, Arc<Sample>);

impl Analytics {
    pub(crate) fn new(workflows: Workflows) -> Self {
        Self { workflows, last: Arc::default() }
    }

    /// Returns a sample that is at most a few seconds old. Callers that come while one is being read share it.
    pub(crate) async fn sample(&self) -> Result<Arc<Sample>, WorkflowsError> {
        let mut last = self.last.lock().await;
        let began = tiebeam_world::now();
        if let Some((until, sample)) = &*last
            && began < *until
        {
            return Ok(Arc::clone(sample));
        }
        let sample = Arc::new(read(&self.workflows).await?);
        let now = tiebeam_world::now();
        let cache_time = (now.since(began) * CACHE_FACTOR).max(CACHE_TIME_MIN);
        *last = Some((now + cache_time, Arc::clone(&sample)));
        Ok(sample)
    }
}

async fn read(workflows: &Workflows) -> Result<Sample, WorkflowsError> {
    let counts = workflows.counts().await?;
    let read_ms = tiebeam_world::wall_clock_ms();
    if let Some(statistics) = workflows.statistics().await? {
        return Ok(Sample { counts, statistics, complete_since_ms: None, read_ms });
    }
    let mut instances: Vec<InstanceDetails> = Vec::new();
    let mut filter = InstanceFilter::default();
    while instances.len() < INSTANCES_MAX {
        let page = workflows.list(&filter, PAGE).await?;
        let is_last = page.len() < PAGE as usize;
        instances.extend(page);
        if is_last {
            break;
        }
        filter.before = instances.last().map(|last| (last.started_ms, last.view.id.clone()));
    }
    Ok(Sample::of(counts, &instances, read_ms))
}
