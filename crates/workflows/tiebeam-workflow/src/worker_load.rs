//! Tells whether tokio's worker threads are saturated. More log entries then only cost time, and larger ones save it.

use std::fmt;
use std::sync::Mutex;
use std::time::Duration;

use tiebeam_wire::Instant;
use tiebeam_world::lock;
use tokio::runtime::{Handle, RuntimeFlavor};

/// Workers are saturated if they were busy for at least this share of the time between two samples.
const BUSY_SHARE_MIN: f64 = 0.7;

/// Samples how busy the worker threads are.
pub struct WorkerLoad {
    /// Returns how long the workers have been busy so far, on average.
    busy_time: Box<dyn Fn() -> Duration + Send + Sync>,
    sample: Mutex<Sample>,
}

struct Sample {
    at: Instant,
    busy_time: Duration,
    is_saturated: bool,
}

impl WorkerLoad {
    /// The minimum time between samples. They are taken only when a caller asks.
    pub const SAMPLE_TIME: Duration = Duration::from_millis(100);

    /// Samples the current runtime. A current-thread runtime never counts as saturated, because simulations use it, and
    /// must not depend on real time.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    #[must_use]
    pub fn of_runtime() -> Self {
        let runtime = Handle::current();
        if runtime.runtime_flavor() == RuntimeFlavor::CurrentThread {
            return Self::new(|| Duration::ZERO);
        }
        Self::new(move || tiebeam_world::shards::busy_time(&runtime))
    }

    /// Samples `busy_time`, which returns how long the workers have been busy so far, on average.
    pub fn new(busy_time: impl Fn() -> Duration + Send + Sync + 'static) -> Self {
        let sample = Sample { at: tiebeam_world::now(), busy_time: busy_time(), is_saturated: false };
        Self { busy_time: Box::new(busy_time), sample: Mutex::new(sample) }
    }

    /// Returns whether the workers were saturated between the last two samples.
    pub fn is_saturated(&self) -> bool {
        let mut sample = lock(&self.sample);
        let now = tiebeam_world::now();
        let elapsed = now.since(sample.at);
        if elapsed >= Self::SAMPLE_TIME {
            let busy_time = (self.busy_time)();
            let is_saturated = busy_time.saturating_sub(sample.busy_time) >= elapsed.mul_f64(BUSY_SHARE_MIN);
            *sample = Sample { at: now, busy_time, is_saturated };
        }
        sample.is_saturated
    }
}

impl fmt::Debug for WorkerLoad {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkerLoad").finish_non_exhaustive()
    }
}
