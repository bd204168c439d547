//! Decides when the use of a resource raises an alarm, and when it makes the node refuse work.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::usage::Resource;

/// How far below its threshold an alarm or a refusal ends, in percent of the capacity.
pub const HYSTERESIS_PERCENT: u32 = 5;

/// The usage of each resource above which the node raises an alarm or refuses new work. Each value is a percentage from
/// 10 to 100, and 100 turns the threshold off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Thresholds {
    /// CPU usage that raises an alarm, averaged over about a minute.
    pub cpu_alarm_percent: u32,
    /// Memory usage that raises an alarm.
    pub memory_alarm_percent: u32,
    /// Memory usage at which the node refuses new work.
    pub memory_refuse_percent: u32,
    /// Usage of the disk with `node.dir` that raises an alarm.
    pub disk_alarm_percent: u32,
    /// Usage of file descriptors that raises an alarm.
    pub files_alarm_percent: u32,
    /// Usage of file descriptors at which the node refuses new work.
    pub files_refuse_percent: u32,
}

impl Default for Thresholds {
    fn default() -> Self {
        Self {
            cpu_alarm_percent: 90,
            memory_alarm_percent: 80,
            memory_refuse_percent: 90,
            disk_alarm_percent: 90,
            files_alarm_percent: 80,
            files_refuse_percent: 95,
        }
    }
}

impl Thresholds {
    /// Returns the level of a resource that had the level `before`, and of which `used` of `limit` are now in use.
    pub(crate) fn level(&self, resource: Resource, before: Option<Level>, used: u64, limit: u64) -> Option<Level> {
        let (warning, refusing) = match resource {
            Resource::Cpu => (self.cpu_alarm_percent, 100),
            Resource::Memory => (self.memory_alarm_percent, self.memory_refuse_percent),
            Resource::Disk => (self.disk_alarm_percent, 100),
            Resource::Files => (self.files_alarm_percent, self.files_refuse_percent),
        };
        let is_reached = |&(level, threshold): &(Level, u32)| {
            let percent = threshold.saturating_sub(if before >= Some(level) { HYSTERESIS_PERCENT } else { 0 });
            limit > 0 && threshold < 100 && u128::from(used) * 100 > u128::from(limit) * u128::from(percent)
        };
        [(Level::Refusing, refusing), (Level::Warning, warning)].into_iter().find(is_reached).map(|(level, _)| level)
    }
}

/// How serious an [`Alarm`] is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// The node still takes new work.
    Warning,
    /// The node refuses new work.
    Refusing,
}

/// A resource is running out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Alarm {
    /// The resource that is running out. It determines the unit of `used` and `limit`.
    pub resource: Resource,
    /// How serious it is.
    pub level: Level,
    /// How much is in use, in the unit of [`Usage`](crate::Usage).
    pub used: u64,
    /// How much there is.
    pub limit: u64,
}

impl Alarm {
    /// Returns the share that is in use, in percent.
    #[must_use]
    pub fn percent(&self) -> u32 {
        u32::try_from(u128::from(self.used) * 100 / u128::from(self.limit.max(1))).unwrap_or(u32::MAX)
    }
}

impl fmt::Display for Alarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { used, limit, .. } = *self;
        match self.resource {
            Resource::Cpu => write!(f, "{:.2} of {:.2} cores are in use", used as f64 / 1e3, limit as f64 / 1e3),
            Resource::Memory => write!(f, "{} of {} MiB of memory are in use", used >> 20, limit >> 20),
            Resource::Disk => write!(f, "{} of {} MiB of the disk are in use", used >> 20, limit >> 20),
            Resource::Files => write!(f, "{used} of {limit} file handles are in use"),
        }
    }
}

/// The node refuses new work. Nothing was done, and the same request can succeed later or on another node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("node is overloaded: {alarm}")]
#[non_exhaustive]
pub struct Overloaded {
    /// The alarm because of which the node refuses the work.
    pub alarm: Alarm,
}

#[cfg(test)]
mod tests {
    use super::Level::{Refusing, Warning};
    use super::*;

    fn levels<const N: usize>(thresholds: Thresholds, resource: Resource, used: [u64; N]) -> [Option<Level>; N] {
        let mut level = None;
        used.map(|used| {
            level = thresholds.level(resource, level, used, 100);
            level
        })
    }

    #[test]
    fn levels_end_below_the_thresholds_at_which_they_begin() {
        let memory = levels(Thresholds::default(), Resource::Memory, [80, 81, 76, 90, 91, 86, 85, 90, 75, 80]);
        let warning = Some(Warning);
        let refusing = Some(Refusing);
        assert_eq!(memory, [None, warning, warning, warning, refusing, refusing, warning, warning, None, None]);
    }

    #[test]
    fn cpu_and_disk_never_refuse_work() {
        for resource in [Resource::Cpu, Resource::Disk] {
            assert_eq!(levels(Thresholds::default(), resource, [120]), [Some(Warning)]);
        }
    }

    #[test]
    fn threshold_of_100_and_unknown_capacity_raise_nothing() {
        let thresholds = Thresholds { memory_refuse_percent: 100, ..Thresholds::default() };
        assert_eq!(levels(thresholds, Resource::Memory, [101]), [Some(Warning)]);
        assert_eq!(thresholds.level(Resource::Files, None, 7, 0), None);
    }
}
