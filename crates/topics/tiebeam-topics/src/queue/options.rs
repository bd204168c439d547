use std::fmt::Debug;
use std::ops::RangeInclusive;
use std::time::Duration;

use super::error::QueueError;
use crate::group::GroupStart;

/// The shortest lease. A request for a shorter one is refused.
pub const LEASE_MIN: Duration = Duration::from_secs(1);

/// The longest lease. Each extension may be that long again.
pub const LEASE_MAX: Duration = Duration::from_hours(12);

/// The highest limit of deliveries that a queue may have. A higher number is refused.
pub const DELIVERIES_MAX: u32 = 10_000;

/// The longest that a take waits for a job.
pub const WAIT_MAX: Duration = Duration::from_secs(30);

/// The options of a queue. One that isn't set keeps its value, or has its default in a new queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueOptions {
    /// How long a worker holds a job unless it asks for another time. Default 30 s.
    pub lease: Option<Duration>,
    /// How often a job is delivered before it becomes a dead letter. Default 5.
    pub deliveries_max: Option<u32>,
    /// Where a new queue begins; an existing one keeps its position. Default: at the oldest record.
    pub start: GroupStart,
}

/// How many jobs to take, and how long to wait for them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TakeOptions {
    /// The most jobs, up to 1,000. Default 1.
    pub jobs_max: usize,
    /// How long to wait if there is no job, up to 30 s. Default: not at all.
    pub wait: Duration,
    /// The length of the leases. Default: that of the queue.
    pub lease: Option<Duration>,
}

/// The options of a [`Worker`](super::Worker).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct WorkOptions {
    /// How many jobs are handled at the same time, up to 1,000. Default 1.
    pub concurrency: usize,
    /// How long a job waits after its first failure, its second, and so on. The last delay repeats. Default 1 s, 10 s,
    /// 1 min.
    pub delays: Vec<Duration>,
    /// How long the handler may take for a job; longer is a failure. Default 1 h.
    pub handler_timeout: Duration,
    /// How long handlers may still run after [`Worker::stop`](super::Worker::stop). Their jobs are then released, and
    /// that delivery doesn't count. Default 30 s.
    pub drain_timeout: Duration,
    /// Whether an error or a timeout uses up a delivery only if the worker's previous job has succeeded. Otherwise the
    /// job returns after as long as the failures have lasted, from 1 s to 5 min. So an outage costs each worker one
    /// delivery of one job, and a job that fails alone waits. Needs cluster version 4. Default false.
    pub outlasts_outages: bool,
}

impl QueueOptions {
    /// Sets [`lease`](Self::lease).
    #[must_use]
    pub const fn lease(self, lease: Duration) -> Self {
        Self { lease: Some(lease), ..self }
    }

    /// Sets [`deliveries_max`](Self::deliveries_max).
    #[must_use]
    pub const fn deliveries_max(self, deliveries_max: u32) -> Self {
        Self { deliveries_max: Some(deliveries_max), ..self }
    }

    /// Sets [`start`](Self::start).
    #[must_use]
    pub const fn start(self, start: GroupStart) -> Self {
        Self { start, ..self }
    }
}

impl Default for TakeOptions {
    fn default() -> Self {
        Self { jobs_max: 1, wait: Duration::ZERO, lease: None }
    }
}

impl TakeOptions {
    /// Sets [`jobs_max`](Self::jobs_max).
    #[must_use]
    pub const fn jobs_max(self, jobs_max: usize) -> Self {
        Self { jobs_max, ..self }
    }

    /// Sets [`wait`](Self::wait).
    #[must_use]
    pub const fn wait(self, wait: Duration) -> Self {
        Self { wait, ..self }
    }

    /// Sets [`lease`](Self::lease).
    #[must_use]
    pub const fn lease(self, lease: Duration) -> Self {
        Self { lease: Some(lease), ..self }
    }
}

impl Default for WorkOptions {
    fn default() -> Self {
        Self {
            concurrency: 1,
            delays: [1, 10, 60].map(Duration::from_secs).to_vec(),
            handler_timeout: Duration::from_hours(1),
            drain_timeout: Duration::from_secs(30),
            outlasts_outages: false,
        }
    }
}

impl WorkOptions {
    /// Sets [`concurrency`](Self::concurrency).
    #[must_use]
    pub fn concurrency(self, concurrency: usize) -> Self {
        Self { concurrency, ..self }
    }

    /// Sets [`delays`](Self::delays).
    #[must_use]
    pub fn delays(self, delays: impl IntoIterator<Item = Duration>) -> Self {
        Self { delays: delays.into_iter().collect(), ..self }
    }

    /// Sets [`handler_timeout`](Self::handler_timeout).
    #[must_use]
    pub fn handler_timeout(self, handler_timeout: Duration) -> Self {
        Self { handler_timeout, ..self }
    }

    /// Sets [`drain_timeout`](Self::drain_timeout).
    #[must_use]
    pub fn drain_timeout(self, drain_timeout: Duration) -> Self {
        Self { drain_timeout, ..self }
    }

    /// Turns [`outlasts_outages`](Self::outlasts_outages) on.
    #[must_use]
    pub fn outlast_outages(self) -> Self {
        Self { outlasts_outages: true, ..self }
    }
}

/// Returns `value` if it is within `allowed`.
pub(super) fn within<T: PartialOrd + Debug>(name: &str, value: T, allowed: RangeInclusive<T>) -> Result<T, QueueError> {
    if allowed.contains(&value) {
        return Ok(value);
    }
    let (least, most) = allowed.into_inner();
    Err(QueueError::Invalid(format!("{name} is {value:?}, but must be from {least:?} to {most:?}")))
}

/// Checks the length of a lease, and returns it in milliseconds.
pub(super) fn lease_ms(lease: Option<Duration>) -> Result<Option<u64>, QueueError> {
    lease.map(|lease| Ok(within("lease", lease, LEASE_MIN..=LEASE_MAX)?.as_millis() as u64)).transpose()
}
