//! Reads the resources of this process again and again.

use std::path::PathBuf;
use std::time::Duration;

use rustix::thread::{CpuSet, sched_getaffinity};
use tiebeam_wire::Instant;

use crate::cpu::CpuMeter;
use crate::host::Host;
use crate::monitor::ResourceMonitor;
use crate::process;
use crate::usage::{Capacity, Usage};

/// The shortest pause between samples of memory. Pauses shrink with the memory that is left.
const INTERVAL_MIN: Duration = Duration::from_millis(50);
/// The longest pause between samples of memory, and the interval at which the other resources are read.
const INTERVAL_MAX: Duration = Duration::from_secs(1);
/// The fastest growth of memory that is expected. The memory that is left must last for a pause at this rate.
const BYTES_PER_SECOND_MAX: f64 = 4e9;

/// The weight of the last second in the average use of CPU. Full use takes 45 s to show as 90 %.
const CPU_WEIGHT: f64 = 0.05;

/// Reads the resources of this process, and gives them to a [`ResourceMonitor`].
#[derive(Clone, Debug)]
pub struct Sampler {
    monitor: ResourceMonitor,
    host: Host,
    dir: PathBuf,
    capacity: Capacity,
    usage: Usage,
    cpu: CpuMeter,
    own_cpu: CpuMeter,
    own_cpu_average: f64,
    /// The number of the longest interval in which all resources were last read.
    completed: Option<u128>,
}

impl Sampler {
    /// Makes a sampler for a process with the data directory `dir`, and takes a first sample.
    #[must_use]
    pub fn new(monitor: ResourceMonitor, dir: PathBuf) -> Self {
        let sampler = Self {
            monitor,
            host: Host::local(),
            dir,
            capacity: Capacity::default(),
            usage: Usage::default(),
            cpu: CpuMeter::default(),
            own_cpu: CpuMeter::default(),
            own_cpu_average: 0.0,
            completed: None,
        };
        sampler.sample(tiebeam_world::now())
    }

    /// Takes samples. Returns only if that panics, or the runtime ends.
    pub async fn run(mut self) {
        loop {
            let left = self.capacity.memory_bytes.saturating_sub(self.usage.memory_bytes);
            let lasts = Duration::from_secs_f64(left as f64 / BYTES_PER_SECOND_MAX);
            tiebeam_world::tick(lasts.clamp(INTERVAL_MIN, INTERVAL_MAX)).await;
            let now = tiebeam_world::now();
            let Ok(sampled) = tiebeam_world::blocking(move || self.sample(now)).await else { return };
            self = sampled;
        }
    }

    /// Takes a sample. A value that can't be read, as when no file handle is left, stays as it was.
    fn sample(mut self, now: Instant) -> Self {
        if let Some(memory) = self.host.memory() {
            self.capacity.memory_bytes = memory.limit_bytes;
            self.usage.memory_bytes = memory.used_bytes;
        }
        // Two ticks may be a little less than their period apart, but never lie in the same one.
        let interval = u128::from(now.nanos) / INTERVAL_MAX.as_nanos();
        if self.completed.replace(interval) != Some(interval) {
            self.read_cpu(now);
            self.capacity.files = process::open_files_max();
            self.usage.files = process::open_files().unwrap_or(self.usage.files);
            if let Ok(volume) = rustix::fs::statvfs(&self.dir) {
                self.capacity.disk_bytes = volume.f_blocks.saturating_mul(volume.f_frsize);
                self.usage.disk_bytes = volume.f_blocks.saturating_sub(volume.f_bavail).saturating_mul(volume.f_frsize);
            }
        }
        self.monitor.record(self.capacity, self.usage);
        self
    }

    fn read_cpu(&mut self, now: Instant) -> Option<()> {
        let cores = sched_getaffinity(None).ok()?;
        let machine_millis = u64::from(cores.count()) * 1000;
        let (millis, time, own_time) = match self.host.cpu_quota() {
            Some(quota) => (quota.millis.min(machine_millis), quota.time, quota.time),
            None => {
                let busy = self.host.busy_time(|core| core < CpuSet::MAX_CPU && cores.is_set(core))?;
                (machine_millis, busy, process::cpu_time()?)
            }
        };
        self.capacity.cpu_millis = millis;
        // A limit that is set or removed changes the source of the times, which looks like a leap.
        self.usage.cpu_millis = self.cpu.update(now, time).min(millis);
        let own = self.own_cpu.update(now, own_time).min(millis);
        self.own_cpu_average += (own as f64 - self.own_cpu_average) * CPU_WEIGHT;
        self.usage.own_cpu_millis = self.own_cpu_average as u64;
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_resources_are_read_once_for_each_tick_of_a_second_however_late_it_is() {
        let mut sampler = Sampler::new(ResourceMonitor::default(), std::env::temp_dir());
        for (time_ms, reads_all) in [(1_003, true), (2_001, true), (2_500, false), (3_000, true)] {
            sampler.capacity.disk_bytes = 0;
            sampler = sampler.sample(Instant::default() + Duration::from_millis(time_ms));
            assert_eq!(sampler.capacity.disk_bytes > 0, reads_all, "{time_ms} ms");
        }
    }

    #[test]
    fn first_sample_has_all_capacities_of_this_machine() {
        let monitor = ResourceMonitor::default();
        assert_eq!((monitor.capacity(), monitor.admit()), (Capacity::default(), Ok(())));
        drop(Sampler::new(monitor.clone(), std::env::temp_dir()));
        let capacity = monitor.capacity();
        let usage = monitor.usage();
        assert!(capacity.cpu_millis > 0 && capacity.disk_bytes > 0, "{capacity:?}");
        assert!((1..=capacity.memory_bytes).contains(&usage.memory_bytes), "{usage:?} of {capacity:?}");
        assert!((1..capacity.files).contains(&usage.files), "{usage:?} of {capacity:?}");
    }
}
