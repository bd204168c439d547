//! Chooses the count of a deployment from its load.
//!
//! As in Kubernetes' horizontal pod autoscaler, the count is the load divided by the target, with a tolerance, a limit
//! on growth, and a stabilisation window for shrinking. As in KEDA, the steps between 0 and 1 follow activity.

use std::collections::VecDeque;
use std::time::Duration;

use tiebeam_api::deployment::{ScaleBy, ScaleSpec};
use tiebeam_wire::Instant;

use crate::report::Load;

/// The count falls only to the highest one that the load has needed during this time.
pub const SCALE_DOWN_AFTER: Duration = Duration::from_secs(30);

/// How long the load must be too high before the count rises, except from 0.
const SCALE_UP_AFTER: Duration = Duration::from_secs(2);

/// The count at most doubles at a time, or grows by this many.
const GROWTH_MIN: u32 = 4;

/// The count stays while the load is this close to the target.
const TOLERANCE_PERCENT: u64 = 10;

/// How long a lag or a sign of activity counts.
const SAMPLE_AGE_MAX: Duration = Duration::from_secs(5);

/// How long the lag may be unknown before the deployment is degraded. An election takes less.
const LAG_UNKNOWN_MAX: Duration = Duration::from_secs(15);

/// How far a consumer group is behind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    /// The records that the group hasn't committed; all of them if it has committed none.
    pub records: u64,
    /// The sum of the end offsets of the topic's partitions. While this grows, one instance stays.
    pub end: u64,
}

/// The state of the instances of a deployment.
#[derive(Debug)]
pub(super) struct Sample {
    /// The loads of the healthy ones.
    pub(super) loads: Vec<Load>,
    /// Whether one isn't healthy yet, so that its load is unknown.
    pub(super) is_incomplete: bool,
}

#[derive(Debug, Default)]
pub(super) struct Autoscaler {
    lag: Option<(Lag, Instant)>,
    /// The first and the last decision since the lag was last known.
    lag_unknown: Option<(Instant, Instant)>,
    calls: u64,
    active_at: Option<Instant>,
    /// The count at the last decision.
    count: Option<u32>,
    too_low_since: Option<Instant>,
    /// The needed counts in the window that no later one has reached, so the highest is the first.
    needed: VecDeque<(Instant, u32)>,
}

impl Autoscaler {
    pub(super) const fn note_activity(&mut self, now: Instant) {
        self.active_at = Some(now);
    }

    pub(super) fn set_lag(&mut self, lag: Lag, now: Instant) {
        if self.lag.replace((lag, now)).is_some_and(|(before, _)| lag.end > before.end) {
            self.note_activity(now);
        }
    }

    /// Returns whether the count has stood still for long, because the lag can't be read.
    pub(super) fn lacks_lag(&self) -> bool {
        self.lag_unknown.is_some_and(|(first, last)| last.since(first) >= LAG_UNKNOWN_MAX)
    }

    /// Returns the count that should follow `count`.
    pub(super) fn decide(&mut self, scale: &ScaleSpec, count: u32, sample: &Sample, now: Instant) -> u32 {
        let before = self.count.replace(count);
        if before != Some(count) {
            self.too_low_since = None;
        }
        // A new orchestrator doesn't know the window before, and so begins with a full one.
        if before.is_none_or(|before| before < count) {
            self.remember(count, now);
        }

        let calls = sample.loads.iter().fold(0, |sum: u64, load| sum.saturating_add(load.calls));
        if calls > std::mem::replace(&mut self.calls, calls) {
            self.note_activity(now);
        }
        let is_active = self.active_at.is_some_and(|at| now.since(at) < SAMPLE_AGE_MAX);

        let load = self.load(scale.by, count, sample, now);
        self.lag_unknown = load.is_none().then(|| (self.lag_unknown.map_or(now, |(first, _)| first), now));
        let needed = load.map_or(count, |load| needed(scale, count, load));
        let needed = needed.max(u32::from(is_active)).max(scale.min).min(scale.max);

        let highest = self.remember(needed, now);
        if needed <= count {
            self.too_low_since = None;
            return highest.min(count);
        }
        if count == 0 || now.since(*self.too_low_since.get_or_insert(now)) >= SCALE_UP_AFTER {
            needed.min(count + count.max(GROWTH_MIN))
        } else {
            count
        }
    }

    /// Returns the load of all instances together, if it is known.
    fn load(&self, by: ScaleBy, count: u32, sample: &Sample, now: Instant) -> Option<Total> {
        let of_instance = match by {
            ScaleBy::Lag => {
                let recent = self.lag.filter(|(_, at)| now.since(*at) < SAMPLE_AGE_MAX);
                return recent.map(|(lag, _)| Total::Exactly(lag.records));
            }
            ScaleBy::Mailbox => |load: &Load| load.mailbox,
            ScaleBy::Busyness => |load: &Load| u64::from(load.busy_percent),
            ScaleBy::Cpu => |load: &Load| u64::from(load.cpu_percent),
        };
        let sum = sample.loads.iter().map(of_instance).fold(0, u64::saturating_add);
        let is_incomplete = sample.is_incomplete || count > 0 && sample.loads.is_empty();
        Some(if is_incomplete { Total::AtLeast(sum) } else { Total::Exactly(sum) })
    }

    /// Adds a needed count to the window, and returns the highest in it.
    fn remember(&mut self, needed: u32, now: Instant) -> u32 {
        self.needed.retain(|(at, earlier)| *earlier > needed && now.since(*at) < SCALE_DOWN_AFTER);
        self.needed.push_back((now, needed));
        self.needed.front().map_or(needed, |(_, highest)| *highest)
    }
}

#[derive(Clone, Copy)]
enum Total {
    Exactly(u64),
    AtLeast(u64),
}

/// Returns the count that a load needs.
fn needed(scale: &ScaleSpec, count: u32, total: Total) -> u32 {
    let (load, least) = match total {
        Total::Exactly(load) => (u128::from(load), 0),
        Total::AtLeast(load) => (u128::from(load), count),
    };

    // Busyness ends at 100, which must be outside the tolerance of every target.
    let tolerance = match scale.by {
        ScaleBy::Busyness => TOLERANCE_PERCENT.min(100_u64.saturating_sub(scale.target) / 2),
        _ => TOLERANCE_PERCENT,
    };

    let target = u128::from(scale.target.max(1));
    let capacity = target * u128::from(count);
    let needed = match scale.by {
        // An idle program still uses a little CPU.
        ScaleBy::Cpu if load * 100 <= target * u128::from(TOLERANCE_PERCENT) => 0,
        _ if load.abs_diff(capacity) * 100 <= capacity * u128::from(tolerance) => count,
        _ => u32::try_from(load.div_ceil(target)).unwrap_or(u32::MAX),
    };
    needed.max(least)
}
