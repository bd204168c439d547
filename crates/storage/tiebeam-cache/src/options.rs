use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// The bytes that each entry counts in addition to its value: its key's digest and the cache's bookkeeping. A cache
/// with a smaller `bytes_max` is refused.
pub const ENTRY_OVERHEAD_BYTES: u64 = 400;

/// The longest time in [`CacheOptions`], ten years.
pub const DURATION_MAX: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);

/// The lowest [`CacheOptions::staleness_max`]. A node confirms once a second that it has missed no invalidation. A
/// lower value can't be set.
pub const STALENESS_MIN: Duration = Duration::from_secs(2);

/// The default of [`CacheOptions::staleness_max`]. A failover takes less time.
const STALENESS_DEFAULT: Duration = Duration::from_secs(5);

/// The size and the expiry of a cache with values of type `V`.
#[must_use]
pub struct CacheOptions<V> {
    pub(crate) limits: Limits,
    pub(crate) size_of: Arc<dyn Fn(&V) -> usize + Send + Sync>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Limits {
    pub(crate) bytes_max: u64,
    pub(crate) time_to_live: Option<Duration>,
    pub(crate) time_to_idle: Option<Duration>,
    pub(crate) staleness_max: Duration,
}

impl<V> CacheOptions<V> {
    /// Limits the cache to `bytes_max` on each node. `size_of` returns the bytes that a value takes, to which
    /// [`ENTRY_OVERHEAD_BYTES`] are added. A full cache drops the entries that weren't read for longest.
    pub fn new(bytes_max: u64, size_of: impl Fn(&V) -> usize + Send + Sync + 'static) -> Self {
        let limits = Limits { bytes_max, time_to_live: None, time_to_idle: None, staleness_max: STALENESS_DEFAULT };
        Self { limits, size_of: Arc::new(size_of) }
    }

    /// Lets an entry expire this long after it was loaded. Default: never.
    pub const fn time_to_live(mut self, duration: Duration) -> Self {
        self.limits.time_to_live = Some(duration);
        self
    }

    /// Lets an entry expire when it wasn't read for this long. Default: never.
    pub const fn time_to_idle(mut self, duration: Duration) -> Self {
        self.limits.time_to_idle = Some(duration);
        self
    }

    /// Sets how long this node may serve an entry that another node has invalidated. Default: 5 s.
    ///
    /// While the node can't reach a majority, it loads each entry again after this time. Raise it if old values do less
    /// harm than those loads.
    pub const fn staleness_max(mut self, duration: Duration) -> Self {
        self.limits.staleness_max = duration;
        self
    }
}

/// Why no cache can work with its limits.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidLimit {
    #[error("bytes_max is {0}, but an entry takes at least {ENTRY_OVERHEAD_BYTES}")]
    Bytes(u64),
    #[error("{name} is {duration:?}, expected {min:?} to ten years")]
    Duration { name: &'static str, duration: Duration, min: Duration },
}

impl Limits {
    pub(crate) fn check(&self) -> Result<(), InvalidLimit> {
        if self.bytes_max < ENTRY_OVERHEAD_BYTES {
            return Err(InvalidLimit::Bytes(self.bytes_max));
        }

        let durations = [
            ("time_to_live", self.time_to_live, Duration::from_millis(1)),
            ("time_to_idle", self.time_to_idle, Duration::from_millis(1)),
            ("staleness_max", Some(self.staleness_max), STALENESS_MIN),
        ];
        for (name, duration, min) in durations {
            if let Some(duration) = duration
                && !(min..=DURATION_MAX).contains(&duration)
            {
                return Err(InvalidLimit::Duration { name, duration, min });
            }
        }
        Ok(())
    }
}

impl<V> Clone for CacheOptions<V> {
    fn clone(&self) -> Self {
        Self { limits: self.limits, size_of: Arc::clone(&self.size_of) }
    }
}

impl<V> fmt::Debug for CacheOptions<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CacheOptions").field("limits", &self.limits).finish_non_exhaustive()
    }
}
