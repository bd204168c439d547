//! Holds the latest sample and its alarms.

use std::collections::BTreeMap;
use std::sync::Arc;

use tiebeam_metrics::Scrape;
use tiebeam_world::ReadMostly;

use crate::alarm::{Alarm, Level, Overloaded, Thresholds};
use crate::usage::{Capacity, Resource, Usage};

/// Knows what a node uses, and whether it takes new work. Cheap to clone, and no method waits.
///
/// ```
/// # mod tiebeam { pub use tiebeam_resources as resources; }
/// use tiebeam::resources::{Capacity, ResourceMonitor, Usage};
///
/// let monitor = ResourceMonitor::default();
/// let capacity = Capacity { memory_bytes: 100 << 20, ..Capacity::default() };
/// monitor.record(capacity, Usage { memory_bytes: 95 << 20, ..Usage::default() });
/// let refusal = monitor.admit().unwrap_err();
/// assert_eq!(refusal.to_string(), "node is overloaded: 95 of 100 MiB of memory are in use");
/// ```
#[derive(Clone, Debug, Default)]
pub struct ResourceMonitor(Arc<ReadMostly<State>>);

#[derive(Debug, Default)]
struct State {
    thresholds: Thresholds,
    capacity: Capacity,
    usage: Usage,
    alarms: BTreeMap<Resource, Alarm>,
    /// How often the node has begun to refuse work.
    overloads: u64,
}

impl State {
    fn refusal(&self) -> Option<Alarm> {
        self.alarms.values().find(|alarm| alarm.level == Level::Refusing).copied()
    }
}

impl ResourceMonitor {
    /// Uses `thresholds` from the next sample on.
    #[doc(hidden)]
    pub fn set_thresholds(&self, thresholds: Thresholds) {
        self.0.write().thresholds = thresholds;
    }

    /// Returns what the node may use. All values are 0 before the first sample, and so in a simulation.
    #[must_use]
    pub fn capacity(&self) -> Capacity {
        self.0.read().capacity
    }

    /// Returns how much of that is in use.
    #[must_use]
    pub fn usage(&self) -> Usage {
        self.0.read().usage
    }

    /// Returns the alarms, at most one for each resource.
    #[must_use]
    pub fn alarms(&self) -> Vec<Alarm> {
        self.0.read().alarms.values().copied().collect()
    }

    /// Checks whether the node takes new work.
    ///
    /// # Errors
    /// [`Overloaded`] while memory or file handles are about to run out.
    pub fn admit(&self) -> Result<(), Overloaded> {
        self.0.read().refusal().map_or(Ok(()), |alarm| Err(Overloaded { alarm }))
    }

    /// Takes a sample, and logs the alarms that begin or end with it. A [`Sampler`](crate::Sampler) calls this.
    #[doc(hidden)]
    pub fn record(&self, capacity: Capacity, usage: Usage) {
        let mut state = self.0.write();
        let was_refusing = state.refusal().is_some();
        state.capacity = capacity;
        state.usage = usage;

        for resource in Resource::ALL {
            let (used, limit) = usage.of(resource, &capacity);
            let before = state.alarms.remove(&resource).map(|alarm| alarm.level);
            let level = state.thresholds.level(resource, before, used, limit);
            let alarm = level.map(|level| Alarm { resource, level, used, limit });
            if let Some(alarm) = alarm {
                state.alarms.insert(resource, alarm);
            }

            match alarm {
                _ if level == before => {}
                Some(alarm) if alarm.level == Level::Refusing => tracing::error!("node refuses new work: {alarm}"),
                Some(alarm) if before.is_none() => tracing::warn!("resource is running out: {alarm}"),
                Some(_) => {}
                None => tracing::info!(resource = resource.name(), "resource alarm has ended"),
            }
        }

        match (was_refusing, state.refusal()) {
            (false, Some(_)) => state.overloads += 1,
            (true, None) => tracing::info!("node takes new work again"),
            _ => {}
        }
    }

    /// Writes the monitor's metrics.
    #[doc(hidden)]
    pub fn measure(&self, scrape: &mut Scrape) {
        let state = self.0.read();
        let State { capacity, usage, alarms, overloads, .. } = &*state;

        let help = "Memory of the node's container, or else of its machine, that the kernel can't reclaim.";
        scrape.gauge("tiebeam_resources_memory_used_bytes", help, usage.memory_bytes);
        let help = "Memory limit of the node's container, or else the memory of its machine.";
        scrape.gauge("tiebeam_resources_memory_limit_bytes", help, capacity.memory_bytes);

        let help = "CPU cores that the node's container, or else its machine, used in the last second.";
        scrape.gauge("tiebeam_resources_cpu_used_cores", help, usage.cpu_millis as f64 / 1e3);
        scrape.gauge(
            "tiebeam_resources_cpu_limit_cores",
            "CPU cores that the node may use.",
            capacity.cpu_millis as f64 / 1e3,
        );

        let rows =
            Resource::ALL.map(|resource| ([resource.name().to_owned()], u32::from(alarms.contains_key(&resource))));
        scrape.gauges(
            "tiebeam_resources_alarm",
            "1 while `cpu`, `memory`, `disk` or `files` is running out.",
            ["resource"],
            rows,
        );

        let help = "1 while the node refuses new work, because memory or file handles are about to run out.";
        scrape.gauge("tiebeam_resources_overloaded", help, u32::from(state.refusal().is_some()));
        scrape.counter(
            "tiebeam_resources_overloads_total",
            "Times that the node has begun to refuse new work.",
            *overloads,
        );
    }
}
