//! The metrics of the flows from topic to topic on a node.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use tiebeam_metrics::{Histogram, Scrape};
use tiebeam_world::lock;

/// The counters of each flow, by its name. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct FlowMetrics(Arc<Mutex<BTreeMap<String, Arc<FlowCounters>>>>);

/// The counters of one flow, for all partitions that this node has led since its start.
#[derive(Debug)]
pub(crate) struct FlowCounters {
    pub(crate) late: AtomicU64,
    pub(crate) dead_letters: AtomicU64,
    pub(crate) latency: Histogram,
}

impl FlowMetrics {
    pub(crate) fn of(&self, flow: &str) -> Arc<FlowCounters> {
        let new = || Arc::new(FlowCounters { late: 0.into(), dead_letters: 0.into(), latency: Histogram::seconds() });
        Arc::clone(lock(&self.0).entry(flow.to_owned()).or_insert_with(new))
    }

    pub(crate) fn measure(&self, scrape: &mut Scrape) {
        let flows = lock(&self.0);
        let late = flows.iter().map(|(flow, counters)| ([flow], counters.late.load(Ordering::Relaxed)));
        let help = "Late events of a `TopicFlow`. Those that it reads again after a failure count again.";
        scrape.counters("tiebeam_pipeline_flow_late_total", help, ["flow"], late);
        let letters = flows.iter().map(|(flow, counters)| ([flow], counters.dead_letters.load(Ordering::Relaxed)));
        let help = "Results of a `TopicFlow` that their topic refused, and records that made it panic.";
        scrape.counters("tiebeam_pipeline_flow_dead_letters_total", help, ["flow"], letters);
        let latency = flows.iter().map(|(flow, counters)| ([flow], &counters.latency));
        let help = "Time from a record's timestamp until a `TopicFlow` has written its results; sampled.";
        scrape.histograms("tiebeam_pipeline_flow_latency_seconds", help, ["flow"], latency);
    }
}
