//! Adds up the processor time and the memory of this node's programs and containers, for the metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use tiebeam_deployments::AssignmentId;
use tiebeam_metrics::Scrape;
use tiebeam_world::lock;

/// What an instance used when it was measured.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Reading {
    /// The use of the processor, in thousandths of a core.
    pub(crate) cpu_millis: u64,
    pub(crate) memory_bytes: u64,
}

/// The use of each deployment on this node.
#[derive(Default)]
pub(crate) struct Usage(Mutex<BTreeMap<String, Totals>>);

#[derive(Default)]
struct Totals {
    /// Includes the instances that have ended, since a counter that shrinks would look like a restart of the node.
    cpu_seconds: f64,
    memory_bytes: BTreeMap<AssignmentId, u64>,
}

/// Records the readings of one run of an instance. Its memory no longer counts once this is dropped.
pub(crate) struct Recorder<'a> {
    usage: &'a Usage,
    deployment: &'a str,
    id: AssignmentId,
}

impl Usage {
    pub(crate) const fn recorder<'a>(&'a self, deployment: &'a str, id: AssignmentId) -> Recorder<'a> {
        Recorder { usage: self, deployment, id }
    }

    /// Writes the metrics of the `assigned` deployments, and forgets the others.
    pub(crate) fn measure(&self, assigned: &BTreeSet<String>, scrape: &mut Scrape) {
        let mut deployments = lock(&self.0);
        deployments.retain(|name, _| assigned.contains(name));

        let seconds = deployments.iter().map(|(name, totals)| ([name], totals.cpu_seconds));
        let help = "Processor time of the programs and containers on this node.";
        scrape.counters("tiebeam_agent_cpu_seconds_total", help, ["deployment"], seconds);

        let bytes = deployments.iter().map(|(name, totals)| ([name], totals.memory_bytes.values().sum::<u64>()));
        let help = "Their resident memory. Pages that the processes of a program share count for each process.";
        scrape.gauges("tiebeam_agent_memory_bytes", help, ["deployment"], bytes);
    }
}

impl Recorder<'_> {
    /// Records a reading that stands for the last `period`.
    pub(crate) fn record(&self, reading: Reading, period: Duration) {
        let mut deployments = lock(&self.usage.0);
        let totals = deployments.entry(self.deployment.to_owned()).or_default();
        totals.cpu_seconds += period.as_secs_f64() * reading.cpu_millis as f64 / 1e3;
        totals.memory_bytes.insert(self.id, reading.memory_bytes);
    }
}

impl Drop for Recorder<'_> {
    fn drop(&mut self) {
        if let Some(totals) = lock(&self.usage.0).get_mut(self.deployment) {
            totals.memory_bytes.remove(&self.id);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(usage: &Usage, assigned: &str) -> Vec<String> {
        let mut scrape = Scrape::default();
        usage.measure(&BTreeSet::from([assigned.to_owned()]), &mut scrape);
        let text = scrape.into_text();
        text.lines().filter_map(|line| line.split_once("} ")).map(|(_, value)| value.to_owned()).collect()
    }

    #[test]
    fn instance_that_has_ended_keeps_its_processor_time_and_frees_its_memory() {
        let usage = Usage::default();
        let first = usage.recorder("web", AssignmentId { fence: 1, sequence: 1 });
        let second = usage.recorder("web", AssignmentId { fence: 1, sequence: 2 });
        first.record(Reading { cpu_millis: 500, memory_bytes: 100 }, Duration::from_secs(2));
        second.record(Reading { cpu_millis: 2_000, memory_bytes: 20 }, Duration::from_secs(1));
        assert_eq!(values(&usage, "web"), ["3", "120"]);

        drop(first);
        assert_eq!(values(&usage, "web"), ["3", "20"]);
        assert_eq!(values(&usage, "other"), [""; 0]);
    }
}
