//! Keeps recent samples of metrics in memory, compactly.
//!
//! The telemetry has a [`SampleStore`] for the metrics of its node, and the dashboard has one for the figures of the
//! whole cluster that its charts show.

mod column;
mod stored;
mod timeline;

use std::collections::{BTreeMap, BinaryHeap};
use std::time::Duration;

use tiebeam_metrics::{Family, Labels};
use tiebeam_wire::Instant;

pub use self::column::{Decoded, Tick};
pub use self::stored::{StoredMetric, StoredSeries};
pub use self::timeline::{Span, Timeline};

/// The recent samples of some metrics, which are all sampled together.
#[derive(Debug, Default)]
pub struct SampleStore {
    timeline: Timeline,
    metrics: BTreeMap<String, StoredMetric>,
    bytes: usize,
}

impl SampleStore {
    /// Adds a sample that was taken at `at`, not before the last one, and removes those beyond `retention`.
    pub fn add(&mut self, families: Vec<Family>, at: Instant, retention: Duration) {
        let tick = self.timeline.push(at, retention);
        let oldest = self.timeline.oldest();

        let mut before = std::mem::take(&mut self.metrics);
        for Family { name, help, kind, series } in families {
            let known = before.remove(&name).filter(|metric| metric.kind == kind);
            let mut metric = known.unwrap_or_else(|| StoredMetric::new(help, kind));
            metric.add(series, tick, oldest);
            self.metrics.insert(name, metric);
        }

        // A metric that the sample lacks stays for as long as it has older samples.
        for (name, mut metric) in before {
            metric.add(Vec::new(), tick, oldest);
            if !metric.series.is_empty() {
                self.metrics.insert(name, metric);
            }
        }
    }

    /// Takes series from the largest metrics until the samples fit, so that a label with too many values costs only its
    /// own metric. Returns the name of the first metric that lost series.
    pub fn limit_bytes(&mut self, bytes_max: usize) -> Option<String> {
        let sizes = self.metrics.iter().map(|(name, metric)| (metric.bytes(), name.clone()));
        let mut sizes: BinaryHeap<_> = sizes.collect();
        self.bytes = self.timeline.bytes() + sizes.iter().map(|(bytes, name)| bytes + name.len()).sum::<usize>();
        if self.bytes < bytes_max / 4 * 3 {
            self.metrics.values_mut().for_each(|metric| metric.series_max = None);
        }

        let mut first_shrunk = None;
        while self.bytes > bytes_max
            && let Some((bytes, name)) = sizes.pop()
        {
            let Some(metric) = self.metrics.get_mut(&name).filter(|metric| !metric.series.is_empty()) else { continue };
            first_shrunk.get_or_insert_with(|| name.clone());
            metric.shrink();
            self.bytes -= bytes - metric.bytes();
            sizes.push((metric.bytes(), name));
        }
        first_shrunk
    }

    /// Returns the memory that the samples took after the last call of [`limit_bytes`](Self::limit_bytes).
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the times of the samples, which say which of them a period covers.
    #[must_use]
    pub const fn timeline(&self) -> &Timeline {
        &self.timeline
    }

    /// Returns the samples of each metric, by its name.
    #[must_use]
    pub const fn metrics(&self) -> &BTreeMap<String, StoredMetric> {
        &self.metrics
    }

    /// Returns the time of each sample, the oldest first, with the values that some gauges or counters had in it. Each
    /// is given by its name and its labels.
    #[must_use]
    pub fn values<const N: usize>(&self, series: [(&str, Labels); N]) -> Vec<(Instant, [Option<f64>; N])> {
        let columns = series.map(|(name, labels)| self.decode(name, &labels));
        let values_at = |tick: Tick| columns.each_ref().map(|column| column.as_ref()?.value(tick));
        self.timeline.samples().map(|(tick, at)| (at, values_at(tick))).collect()
    }

    fn decode(&self, name: &str, labels: &Labels) -> Option<Decoded> {
        let series = self.metrics.get(name)?.series.iter().find(|series| series.labels == *labels)?;
        series.decode().next()
    }
}
