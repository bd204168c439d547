//! Reads and caches the instances from which statistics are computed.

use std::sync::Arc;
use std::time::Duration;

use tiebeam_wire::Instant;
use tiebeam_workflow::{Counts, InstanceDetails, InstanceFilter, Workflows, WorkflowsError};
use tokio::sync::Mutex;

/// The maximum number of instances that statistics look at, the newest ones.
const INSTANCES_MAX: usize = 10_000;

/// How many instances are read at a time.
pub(super) const PAGE: u32 = 1_000;

/// The shortest time for which a sample is used.
const CACHE_TIME_MIN: Duration = Duration::from_secs(5);

/// A sample is used this many times longer than reading it took, so that statistics can't keep the cluster busy.
const CACHE_FACTOR: u32 = 20;

/// The newest instances, and the totals of all partitions.
#[derive(Debug)]
pub struct Sample {
    /// The totals.
    pub counts: Counts,
    /// Newest first, without input and result.
    pub instances: Vec<InstanceDetails>,
    /// When the sample was read, in milliseconds since 1970.
    pub read_ms: i64,
}

impl Sample {
    /// Returns the share of finished instances that completed, in percent; none if none has finished.
    pub fn success_rate(&self) -> Option<f64> {
        let finished = self.counts.completed + self.counts.failed + self.counts.compensated;
        #[expect(clippy::cast_precision_loss, reason = "two decimals are shown")]
        let rate = self.counts.completed as f64 * 100.0 / finished.max(1) as f64;
        // Rounded down, so that 100 means all.
        (finished > 0).then(|| (rate * 100.0).floor() / 100.0)
    }

    /// Returns the time from which on trends are complete: the start of the oldest instance that was read, if there are
    /// older ones.
    pub fn complete_since_ms(&self) -> Option<i64> {
        self.instances.last().filter(|_| self.instances.len() >= INSTANCES_MAX).map(|oldest| oldest.started_ms)
    }
}

/// Reads samples, and keeps the last one for a while. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct Analytics(Arc<Mutex<Option<CachedSample>>>);

/// A sample, and until when it is used.
type CachedSample = (Instant, Arc<Sample>);

impl Analytics {
    /// Returns a sample that is at most a few seconds old. Callers that come while one is being read share it.
    pub(crate) async fn sample(&self, workflows: &Workflows) -> Result<Arc<Sample>, WorkflowsError> {
        let mut last = self.0.lock().await;
        let began = tiebeam_world::now();
        if let Some((until, sample)) = &*last
            && began < *until
        {
            return Ok(Arc::clone(sample));
        }
        let sample = Arc::new(read(workflows).await?);
        let now = tiebeam_world::now();
        *last = Some((now + (now.since(began) * CACHE_FACTOR).max(CACHE_TIME_MIN), Arc::clone(&sample)));
        Ok(sample)
    }
}

async fn read(workflows: &Workflows) -> Result<Sample, WorkflowsError> {
    let counts = workflows.counts().await?;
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
    Ok(Sample { counts, instances, read_ms: tiebeam_world::wall_clock_ms() })
}
