//! Measures how long events take from a producer to the end of their pipeline.
//!
//! Events carry no time. A sampled batch gets an [`Ack`], which follows it through all stages anyway, so the other
//! batches cost nothing.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tiebeam_metrics::Histogram;
use tiebeam_world::lock;

use crate::batch::Batch;
use crate::{Ack, AckOutcome};

/// The least time between two samples of a stage.
const INTERVAL: Duration = Duration::from_millis(1);

/// How many of the latest samples the percentiles cover.
const RECENT_SAMPLES: usize = 1_000;

/// The latencies of one producer's events.
#[derive(Debug)]
pub(crate) struct Latency {
    /// The earliest moment of the next sample.
    next_nanos: AtomicU64,
    recent: Mutex<VecDeque<Duration>>,
    pub(crate) histogram: Histogram,
}

impl Default for Latency {
    fn default() -> Self {
        Self { next_nanos: AtomicU64::new(0), recent: Mutex::default(), histogram: Histogram::seconds() }
    }
}

impl Latency {
    /// Measures the time until `batch` and all events that are made from it are handled, unless another batch was
    /// sampled just now. Reads the clock, so a quick producer calls this only for some of its batches.
    #[cold]
    pub(crate) fn sample<T>(self: &Arc<Self>, batch: &mut Batch<T>) {
        let emitted = tiebeam_world::now();
        if batch.events.is_empty() || emitted.nanos < self.next_nanos.load(Ordering::Relaxed) {
            return;
        }
        self.next_nanos.store((emitted + INTERVAL).nanos, Ordering::Relaxed);

        let latency = Arc::clone(self);
        let of_producer = batch.ack.take();
        batch.ack = Some(Ack::with_outcome(move |outcome| {
            if outcome == AckOutcome::Dropped {
                return;
            }
            latency.record(tiebeam_world::now().since(emitted));

            let Some(ack) = of_producer else { return };
            if let AckOutcome::Failed(error) = outcome {
                ack.fail(&error);
            }
            ack.done();
        }));
    }

    fn record(&self, took: Duration) {
        self.histogram.record(took.as_secs_f64());
        let mut recent = lock(&self.recent);
        if recent.len() == RECENT_SAMPLES {
            recent.pop_front();
        }
        recent.push_back(took);
    }

    /// Returns percentiles of the latest samples; `None` before the first one.
    pub(crate) fn percentiles<const N: usize>(&self, percents: [usize; N]) -> [Option<Duration>; N] {
        let mut sorted = Vec::from(lock(&self.recent).clone());
        sorted.sort_unstable();
        percents.map(|percent| sorted.get(sorted.len() * percent / 100).copied())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_cover_only_the_latest_samples() {
        let latency = Latency::default();
        assert_eq!(latency.percentiles([50]), [None]);
        (0..3_000).rev().for_each(|ms| latency.record(Duration::from_millis(ms)));
        assert_eq!(latency.percentiles([50, 99]), [500, 990].map(|ms| Some(Duration::from_millis(ms))));
    }

    #[tokio::test(start_paused = true)]
    async fn batch_right_after_a_sample_is_left_alone() {
        let latency = Arc::<Latency>::default();
        let is_sampled = || {
            let mut batch = Batch { events: vec![1], ack: None };
            latency.sample(&mut batch);
            batch.ack.is_some()
        };
        assert!(is_sampled());
        assert!(!is_sampled());
        tiebeam_world::sleep(INTERVAL).await;
        assert!(is_sampled());
    }
}
