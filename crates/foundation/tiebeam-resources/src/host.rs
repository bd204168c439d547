//! Reads the memory and CPU of the control groups of this process (cgroups(7)), and of its machine.

#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};
use std::time::Duration;

/// The length of a clock tick in `/proc`, which is the same on all Linux systems.
pub(crate) const TICK_MS: u64 = 10;

/// The limit of a control group or the size of the machine, and how much of it can't be reclaimed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Memory {
    pub(crate) limit_bytes: u64,
    pub(crate) used_bytes: u64,
}

/// The CPU limit of a control group, and how long its processes have computed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CpuQuota {
    pub(crate) millis: u64,
    pub(crate) time: Duration,
}

/// The files of Linux below a root directory, which is `/` except in tests.
#[derive(Clone, Debug)]
pub(crate) struct Host {
    root: PathBuf,
}

impl Host {
    pub(crate) fn local() -> Self {
        Self { root: "/".into() }
    }

    /// Returns the memory that is nearest to its limit. The limits of all groups above the process apply to it.
    pub(crate) fn memory(&self) -> Option<Memory> {
        let share = |memory: &Memory| u128::from(memory.used_bytes) * 1_000_000 / u128::from(memory.limit_bytes.max(1));
        self.memories().into_iter().max_by_key(share)
    }

    /// Returns the memory of each control group with a limit, or that of the machine if there is none.
    pub(crate) fn memories(&self) -> Vec<Memory> {
        let Some(machine) = self.machine_memory() else { return Vec::new() };
        let v1 = self.groups("memory");
        let v2 = self.groups("");
        let groups = v1.iter().filter_map(|group| memory_v1(&self.dir("memory", group), machine));
        let groups: Vec<_> =
            groups.chain(v2.iter().filter_map(|group| memory_v2(&self.dir("", group), machine))).collect();
        if groups.is_empty() { vec![machine] } else { groups }
    }

    /// Returns the lowest CPU limit of the control groups, if one has a limit.
    pub(crate) fn cpu_quota(&self) -> Option<CpuQuota> {
        let v1 = self.groups("cpu").into_iter().filter_map(|group| {
            let dir = self.dir("cpu", &group);
            let millis = (number(&dir, "cpu.cfs_quota_us")? * 1000).checked_div(number(&dir, "cpu.cfs_period_us")?)?;
            Some(CpuQuota {
                millis,
                time: Duration::from_nanos(number(&self.dir("cpuacct", &group), "cpuacct.usage")?),
            })
        });
        let v2 = self.groups("").into_iter().filter_map(|group| {
            let dir = self.dir("", &group);
            let max = read(&dir, "cpu.max")?;
            let (quota, period) = max.trim().split_once(' ')?;
            let millis = (quota.parse::<u64>().ok()? * 1000).checked_div(period.parse().ok()?)?;
            Some(CpuQuota { millis, time: Duration::from_micros(field(&read(&dir, "cpu.stat")?, "usage_usec")?) })
        });
        v1.chain(v2).min_by_key(|quota| quota.millis)
    }

    /// Returns how long the cores for which `is_usable` holds have been busy, in sum.
    pub(crate) fn busy_time(&self, is_usable: impl Fn(usize) -> bool) -> Option<Duration> {
        let of_core = |line: &str| {
            let (core, ticks) = line.strip_prefix("cpu")?.split_once(' ')?;
            // The fourth and fifth are idle time. Those after the eighth are contained in others.
            let busy = ticks.split_whitespace().take(8).enumerate().filter(|(at, _)| !matches!(at, 3 | 4));
            is_usable(core.parse().ok()?).then(|| busy.filter_map(|(_, ticks)| ticks.parse::<u64>().ok()).sum::<u64>())
        };
        Some(Duration::from_millis(read(&self.root, "proc/stat")?.lines().filter_map(of_core).sum::<u64>() * TICK_MS))
    }

    fn machine_memory(&self) -> Option<Memory> {
        let info = read(&self.root, "proc/meminfo")?;
        let total = field(&info, "MemTotal:")?;
        let available = field(&info, "MemAvailable:")?;
        Some(Memory { limit_bytes: total * 1024, used_bytes: total.saturating_sub(available) * 1024 })
    }

    /// Returns the group of this process for a `controller`, and all groups above it. Version 2 names no controller.
    ///
    /// A container without a namespace for control groups sees its path on the machine, while its own group is mounted
    /// as the root. Then only the last of these groups exists.
    fn groups(&self, controller: &str) -> Vec<PathBuf> {
        let lines = read(&self.root, "proc/self/cgroup").unwrap_or_default();
        // Each line is `ID:CONTROLLERS:PATH`.
        let mut all = lines.lines().filter_map(|line| line.split_once(':')?.1.split_once(':'));
        let own = all.find(|(controllers, _)| controllers.split(',').any(|name| name == controller));
        let ancestors = own.into_iter().flat_map(|(_, path)| Path::new(path.trim_start_matches('/')).ancestors());
        ancestors.map(Path::to_owned).collect()
    }

    fn dir(&self, controller: &str, group: &Path) -> PathBuf {
        self.root.join("sys/fs/cgroup").join(controller).join(group)
    }
}

/// Reads a group of version 1. Its `usage_in_bytes` is left aside, since it doesn't tell which of the kernel's memory
/// can be reclaimed. A group without a limit has a huge one.
fn memory_v1(dir: &Path, machine: Memory) -> Option<Memory> {
    let limit_bytes = number(dir, "memory.limit_in_bytes").filter(|limit| *limit < machine.limit_bytes)?;
    let stat = read(dir, "memory.stat")?;
    Some(Memory { limit_bytes, used_bytes: field(&stat, "total_rss")? + field(&stat, "total_shmem").unwrap_or(0) })
}

/// Reads a group of version 2. Above `memory.high` the kernel stalls a process, so that counts as a limit too. A group
/// without a limit has the value `max`.
fn memory_v2(dir: &Path, machine: Memory) -> Option<Memory> {
    let limits = ["memory.max", "memory.high"].into_iter().filter_map(|file| number(dir, file));
    let limit_bytes = limits.min().filter(|limit| *limit < machine.limit_bytes)?;
    let stat = read(dir, "memory.stat")?;
    // Files in a tmpfs are on neither list of files, so they count as used.
    let reclaimable =
        ["active_file", "inactive_file", "slab_reclaimable"].into_iter().filter_map(|name| field(&stat, name));
    Some(Memory { limit_bytes, used_bytes: number(dir, "memory.current")?.saturating_sub(reclaimable.sum()) })
}

fn read(dir: &Path, file: &str) -> Option<String> {
    std::fs::read_to_string(dir.join(file)).ok()
}

fn number(dir: &Path, file: &str) -> Option<u64> {
    read(dir, file)?.trim().parse().ok()
}

/// Returns the number in the line of `text` whose first word is `name`.
pub(crate) fn field(text: &str, name: &str) -> Option<u64> {
    let mut lines = text.lines().map(str::split_whitespace);
    lines.find_map(|mut words| words.next().filter(|word| *word == name).and_then(|_| words.next()))?.parse().ok()
}
