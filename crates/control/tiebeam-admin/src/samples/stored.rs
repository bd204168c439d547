//! The samples of one metric.

use std::collections::BTreeSet;

use tiebeam_api::{MetricKind, MetricView};
use tiebeam_metrics::{Buckets, Family, Kind, Labels, Series, Value};

use super::column::{ABSENT, Column, Decoded, Growth, Tick};

/// The memory of a metric or a series beyond what is counted exactly: headers of allocations, and entries of maps.
const OVERHEAD_BYTES: usize = 32;

/// The samples of all series of a metric.
#[derive(Debug)]
pub struct StoredMetric {
    help: String,
    /// How its values behave. If a sample has another kind, the metric starts anew.
    pub kind: Kind,
    /// The bounds of the buckets; empty unless it is a histogram.
    pub bounds: &'static [f64],
    /// Sorted by labels.
    pub series: Vec<StoredSeries>,
    /// The number of series that may be kept, after the byte limit was reached.
    pub(super) series_max: Option<usize>,
    /// The number of series of the newest sample that weren't kept.
    pub dropped: usize,
}

/// The samples of one series.
#[derive(Debug)]
pub struct StoredSeries {
    /// The labels that tell this series from the others of its metric.
    pub labels: Labels,
    growth: Growth,
    sampled: Tick,
    /// One for a number. A histogram has one for each bucket, and then one for its sum.
    columns: Box<[Column]>,
}

impl StoredMetric {
    pub(super) const fn new(help: String, kind: Kind) -> Self {
        Self { help, kind, bounds: &[], series: Vec::new(), series_max: None, dropped: 0 }
    }

    /// Adds a sample, and removes those before `oldest`. Series that aren't in `sample` become absent.
    pub(super) fn add(&mut self, sample: Vec<Series>, tick: Tick, oldest: Tick) {
        let growth = match (self.kind, self.dropped) {
            (Kind::Gauge, _) => Growth::Gauge,
            (_, 0) => Growth::CounterFromZero,
            // The series may have been dropped so far, and its whole count would look like a burst.
            _ => Growth::Counter,
        };

        let known = self.series.len();
        self.dropped = 0;
        for Series { labels, value } in sample {
            if self.series.is_empty() {
                self.bounds = bounds(&value);
            }
            let is_full = self.series_max.is_some_and(|max| self.series.len() >= max);
            match self.series[..known].binary_search_by(|series| series.labels.cmp(&labels)) {
                _ if bounds(&value) != self.bounds => self.dropped += 1,
                Ok(index) => self.series[index].push(tick, numbers(&value)),
                Err(_) if is_full => self.dropped += 1,
                Err(_) => {
                    let columns = numbers(&value).map(|number| Column::new(tick, number)).collect();
                    self.series.push(StoredSeries { labels, growth, sampled: tick, columns });
                }
            }
        }
        if self.series.len() > known {
            self.sort();
        }

        self.series.retain_mut(|series| {
            series.push(tick, std::iter::repeat(ABSENT));
            series.columns.iter_mut().for_each(|column| column.trim(oldest));
            !series.columns[0].has_ended_by(oldest)
        });
        self.series.shrink_to_fit();
    }

    /// Drops an eighth of the series, and keeps no more from now on. Series that have ended go first, then the youngest.
    pub(super) fn shrink(&mut self) {
        self.series.sort_by_key(|series| (series.columns[0].newest().is_none(), series.columns[0].since()));
        let kept = self.series.len() - self.series.len().div_ceil(8);
        self.dropped += self.series.drain(kept..).filter(|series| series.columns[0].newest().is_some()).count();
        self.series_max = Some(kept);
        self.sort();
        self.series.shrink_to_fit();
    }

    pub(super) fn bytes(&self) -> usize {
        let series: usize = self.series.iter().map(StoredSeries::bytes).sum();
        size_of::<Self>() + OVERHEAD_BYTES + self.help.len() + series
    }

    /// Describes the metric for the admin API.
    pub fn view(&self, name: &str) -> MetricView {
        let kind = match self.kind {
            Kind::Counter => MetricKind::Counter,
            Kind::Gauge => MetricKind::Gauge,
            Kind::Histogram => MetricKind::Histogram,
        };
        let labels = self.series.iter().flat_map(|series| series.labels.iter()).map(|(label, _)| label);

        let mut view = MetricView::new(name.to_owned(), kind, self.help.clone());
        view.labels = BTreeSet::from_iter(labels).into_iter().map(str::to_owned).collect();
        view.series = self.series.len() as u64;
        view.dropped_series = self.dropped as u64;
        view
    }

    /// Returns the series for which `read` gives the number of each column.
    pub fn family(&self, name: &str, read: impl Fn(&StoredSeries) -> Option<Vec<f64>>) -> Family {
        let series = self.series.iter().filter_map(|series| {
            let mut numbers = read(series)?;
            let last = numbers.pop()?;
            let counts = numbers.into_iter().map(|count| count as u64).collect();
            let value = match self.kind {
                Kind::Histogram => Value::Histogram(Buckets { bounds: self.bounds, counts, sum: last }),
                Kind::Counter | Kind::Gauge => Value::Number(last),
            };
            Some(Series { labels: series.labels.clone(), value })
        });
        Family { name: name.to_owned(), help: self.help.clone(), kind: self.kind, series: series.collect() }
    }

    fn sort(&mut self) {
        self.series.sort_by(|a, b| a.labels.cmp(&b.labels));
        self.series.dedup_by(|a, b| a.labels == b.labels);
    }
}

impl StoredSeries {
    /// Returns the newest value of each column.
    pub fn newest(&self) -> Option<Vec<f64>> {
        self.columns.iter().map(Column::newest).collect()
    }

    /// Decodes each column: one for a number, or the buckets of a histogram and then its sum.
    pub fn decode(&self) -> impl Iterator<Item = Decoded> {
        self.columns.iter().map(|column| column.decode(self.growth))
    }

    /// Decodes a gauge as if it were a counter, so that a fall is a reset.
    pub fn decode_as_counter(&self) -> impl Iterator<Item = Decoded> {
        let growth = if self.growth == Growth::Gauge { Growth::Counter } else { self.growth };
        self.columns.iter().map(move |column| column.decode(growth))
    }

    /// Adds a sample, unless the series has one for this tick.
    fn push(&mut self, tick: Tick, numbers: impl Iterator<Item = f64>) {
        if std::mem::replace(&mut self.sampled, tick) < tick {
            self.columns.iter_mut().zip(numbers).for_each(|(column, number)| column.push(tick, number));
        }
    }

    fn bytes(&self) -> usize {
        let columns: usize = self.columns.iter().map(Column::bytes).sum();
        size_of::<Self>() + OVERHEAD_BYTES + self.labels.bytes() + columns
    }
}

const fn bounds(value: &Value) -> &'static [f64] {
    match value {
        Value::Number(_) => &[],
        Value::Histogram(buckets) => buckets.bounds,
    }
}

/// Returns the number for each column. NaN counts as absent.
fn numbers(value: &Value) -> impl Iterator<Item = f64> {
    let (counts, last) = match value {
        Value::Number(number) => (&[][..], if number.is_nan() { ABSENT } else { *number }),
        // One infinite observation must not hide the buckets.
        Value::Histogram(buckets) => (&buckets.counts[..], if buckets.sum.is_finite() { buckets.sum } else { 0.0 }),
    };
    counts.iter().map(|count| *count as f64).chain([last])
}
