//! Keeps the recent samples of one node's metrics in memory.

#[cfg(test)]
mod tests;

use std::fmt;
use std::ops::Range;
use std::sync::{Arc, RwLock};
use std::time::Duration;

use tiebeam_admin::samples::{Decoded, SampleStore, Span, StoredMetric, StoredSeries};
use tiebeam_api::{MetricFunction, MetricKind, MetricView};
use tiebeam_metrics::{Family, Kind, Scrape};
use tiebeam_wire::Instant;
use tiebeam_world::{read_lock, write_lock};
use tokio::sync::watch;

use crate::query::{NodeAnswer, Partial, Plan, QueryError};
use crate::section::MetricsSection;

/// The recent samples of one node's metrics. Cheap to clone.
#[derive(Clone)]
pub struct Samples {
    state: Arc<RwLock<State>>,
    added: watch::Sender<()>,
}

struct State {
    section: MetricsSection,
    store: SampleStore,
    has_warned: bool,
}

impl fmt::Debug for Samples {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Samples").finish_non_exhaustive()
    }
}

impl Samples {
    /// Makes an empty store.
    #[must_use]
    pub fn new(section: &MetricsSection) -> Self {
        let state = State { section: section.clone(), store: SampleStore::default(), has_warned: false };
        Self { state: Arc::new(RwLock::new(state)), added: watch::Sender::new(()) }
    }

    /// Returns the time between two samples.
    #[must_use]
    pub fn interval(&self) -> Duration {
        read_lock(&self.state).section.interval()
    }

    /// Returns how long samples are kept.
    #[must_use]
    pub fn retention(&self) -> Duration {
        read_lock(&self.state).section.retention()
    }

    /// Returns a receiver that is notified after each sample.
    #[must_use]
    pub fn subscribe(&self) -> watch::Receiver<()> {
        self.added.subscribe()
    }

    /// Adds a sample of all metrics, which was taken at `at`, not before the last one.
    pub fn add(&self, families: Vec<Family>, at: Instant) {
        write_lock(&self.state).add(families, at);
        self.added.send_replace(());
    }

    /// Returns the series of a metric in the newest sample; none if the metric is unknown.
    #[must_use]
    pub fn newest(&self, name: &str) -> Option<Family> {
        Some(read_lock(&self.state).store.metrics().get(name)?.family(name, |series| series.newest()))
    }

    /// Returns the increase of each series of a metric in the `window` before the newest sample, and the time that this
    /// covers; none if the metric is unknown.
    ///
    /// A counter or histogram that appears counts from 0, and so does one that falls. As in Prometheus, a gauge that
    /// falls does too.
    #[must_use]
    pub fn increase(&self, name: &str, window: Duration) -> Option<(Family, Duration)> {
        let State { section, store, .. } = &*read_lock(&self.state);
        let timeline = store.timeline();
        let Span { from, to, length, .. } =
            timeline.span(timeline.newest_time()?, Duration::ZERO, window, section.interval())?;

        let increase =
            |series: &StoredSeries| series.decode_as_counter().map(|column| column.increase(from, to)).collect();
        let family = store.metrics().get(name)?.family(name, increase);
        Some((family, length))
    }

    pub(crate) fn configure(&self, section: &MetricsSection) {
        write_lock(&self.state).section = section.clone();
    }

    /// Returns whether a sample stands for the present. That isn't so before the first one, or while sampling is stuck.
    pub(crate) fn is_current(&self, now: Instant) -> bool {
        let State { section, store, .. } = &*read_lock(&self.state);
        store.timeline().span(now, Duration::ZERO, Duration::ZERO, section.interval()).is_some()
    }

    pub(crate) fn list(&self) -> Vec<MetricView> {
        read_lock(&self.state).store.metrics().iter().map(|(name, metric)| metric.view(name)).collect()
    }

    /// Computes the part of the node `node` in the answer to a query.
    pub(crate) fn evaluate(&self, plan: &Plan, node: &str, now: Instant) -> Result<NodeAnswer, QueryError> {
        let state = read_lock(&self.state);
        let section = &state.section;
        let timeline = state.store.timeline();
        let covered = timeline.covered(now);

        let Some((metric, view, columns)) = state.find(&plan.query.name) else {
            return Ok(NodeAnswer { covered, partial: None });
        };
        check_function(plan.query.function, &view)?;

        let spans: Vec<_> = plan.ages().map(|age| timeline.span(now, age, plan.window, section.interval())).collect();
        let mut partial = Partial::new(view, metric.bounds.to_vec());
        for series in &metric.series {
            let Some(group) = plan.group(&series.labels, node) else { continue };
            let columns: Vec<Decoded> = series.decode().skip(columns.start).take(columns.len()).collect();
            let point = |span: &Option<Span>| point(plan, metric.bounds, &columns, (*span)?);
            partial.add(group, spans.iter().map(point).collect(), plan.query.aggregation)?;
        }
        Ok(NodeAnswer { covered, partial: Some(partial) })
    }

    pub(crate) fn measure(&self, scrape: &mut Scrape) {
        let state = read_lock(&self.state);
        let metrics = state.store.metrics();

        let series: usize = metrics.values().map(|metric| metric.series.len()).sum();
        scrape.gauge("tiebeam_telemetry_series", "Series of which this node keeps samples.", series);
        scrape.gauge("tiebeam_telemetry_samples_bytes", "Memory that the samples take.", state.store.bytes());

        let dropped: usize = metrics.values().map(|metric| metric.dropped).sum();
        scrape.gauge(
            "tiebeam_telemetry_dropped_series",
            "Series without samples, because the node has reached `metrics.bytes_max`.",
            dropped,
        );
    }
}

impl State {
    /// Returns the metric that a query names, its description, and the columns to read. As in Prometheus, `NAME_sum` and
    /// `NAME_count` are counters that belong to a histogram.
    fn find(&self, name: &str) -> Option<(&StoredMetric, MetricView, Range<usize>)> {
        let counts = |metric: &StoredMetric| 0..metric.bounds.len() + 1;
        if let Some(metric) = self.store.metrics().get(name) {
            return Some((metric, metric.view(name), counts(metric)));
        }

        let (histogram, part) = name.rsplit_once('_')?;
        let metric = self.store.metrics().get(histogram).filter(|metric| metric.kind == Kind::Histogram)?;
        let mut view = metric.view(name);
        let counts = counts(metric);
        view.kind = MetricKind::Counter;
        match part {
            "count" => Some((metric, view, counts)),
            "sum" => Some((metric, view, counts.end..counts.end + 1)),
            _ => None,
        }
    }

    fn add(&mut self, families: Vec<Family>, at: Instant) {
        self.store.add(families, at, self.section.retention());

        let bytes_max = usize::try_from(self.section.bytes_max).unwrap_or(usize::MAX);
        let Some(name) = self.store.limit_bytes(bytes_max) else { return };
        if !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(
                metric = name,
                bytes_max,
                "samples of metrics have reached their memory limit, so the largest metrics lose series; \
                 hint: raise metrics.bytes_max or metrics.interval_ms; `tiebeam metrics` lists them"
            );
        }
    }
}

fn check_function(function: MetricFunction, MetricView { name, kind, .. }: &MetricView) -> Result<(), QueryError> {
    let reason = match function {
        MetricFunction::Percentile(_) if *kind != MetricKind::Histogram => "only histograms have percentiles",
        MetricFunction::Rate if *kind == MetricKind::Gauge => {
            "only counters and histograms have a rate; hint: the function increase shows how a gauge has changed"
        }
        _ => return Ok(()),
    };
    Err(QueryError::Invalid(format!("metric {name} is a {kind}, and {reason}")))
}

/// Returns the numbers that a series contributes to one point.
fn point(plan: &Plan, bounds: &[f64], columns: &[Decoded], span: Span) -> Option<Vec<f64>> {
    let increases = columns.iter().map(|column| column.increase(span.from, span.to));
    let number = match plan.query.function {
        MetricFunction::Percentile(_) if plan.adds_buckets() => return increases.collect(),
        MetricFunction::Percentile(percent) => {
            tiebeam_metrics::quantile(bounds, &increases.collect::<Option<Vec<_>>>()?, percent / 100.0)
        }
        MetricFunction::Rate => increases.sum::<Option<f64>>().map(|sum| sum / span.length.as_secs_f64()),
        MetricFunction::Increase => increases.sum(),
        _ => columns.iter().map(|column| column.value(span.to)).sum(),
    };
    // JSON has no infinity.
    Some(vec![number.filter(|number| number.is_finite())?])
}
