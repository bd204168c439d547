//! What a node counts about the models that it loads.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tiebeam_metrics::{Histogram, Scrape};

/// The counts of one model, over all of its replicas on this node.
#[derive(Debug)]
pub(crate) struct ModelMetrics {
    batch_size: Histogram,
    queue_seconds: Histogram,
    pub(crate) load_seconds: Histogram,
    pub(crate) evictions: AtomicU64,
    pub(crate) failures: AtomicU64,
}

impl Default for ModelMetrics {
    fn default() -> Self {
        let batch_size = Histogram::sizes();
        let queue_seconds = Histogram::seconds();
        let load_seconds = Histogram::seconds();
        Self { batch_size, queue_seconds, load_seconds, evictions: 0.into(), failures: 0.into() }
    }
}

impl ModelMetrics {
    /// Records a batch by the inputs of each request, and the time that it has waited.
    pub(crate) fn record_batch(&self, pieces: impl Iterator<Item = (Range<usize>, Duration)>) {
        let mut size = 0;
        for (inputs, waited) in pieces {
            size += inputs.len();
            if inputs.start == 0 {
                self.queue_seconds.record(waited.as_secs_f64());
            }
        }
        self.batch_size.record(size as f64);
    }
}

pub(crate) fn measure(models: &BTreeMap<String, Arc<ModelMetrics>>, scrape: &mut Scrape) {
    let mut histograms = |name, help, select: fn(&ModelMetrics) -> &Histogram| {
        scrape.histograms(name, help, ["model"], models.iter().map(|(model, metrics)| ([model], select(metrics))));
    };
    histograms("tiebeam_model_batch_size", "Inputs in a batch.", |model| &model.batch_size);
    histograms("tiebeam_model_queue_seconds", "Time that requests have waited for the engine.", |model| {
        &model.queue_seconds
    });
    histograms("tiebeam_model_load_seconds", "Time to load the model, without its download.", |model| {
        &model.load_seconds
    });

    let mut counters = |name, help, select: fn(&ModelMetrics) -> &AtomicU64| {
        scrape.counters(
            name,
            help,
            ["model"],
            models.iter().map(|(model, metrics)| ([model], select(metrics).load(Ordering::Relaxed))),
        );
    };
    counters("tiebeam_model_evictions_total", "Times that the model was unloaded to make room.", |model| {
        &model.evictions
    });
    counters("tiebeam_model_failures_total", "Failed loads of the model, and engines that have ended.", |model| {
        &model.failures
    });
}
