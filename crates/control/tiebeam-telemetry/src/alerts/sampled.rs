//! Presents a node's samples as the series that Prometheus would have.

use std::time::Duration;

use tiebeam_metrics::{Family, Value};

use super::expression::{Labels, Metrics, Series};
use crate::samples::Samples;

pub(super) struct Sampled<'a> {
    pub(super) node: &'a str,
    pub(super) samples: &'a Samples,
}

impl Metrics for Sampled<'_> {
    fn node(&self) -> &str {
        self.node
    }

    fn newest(&self, metric: &str) -> Series {
        series(metric, |name| Some((self.samples.newest(name)?, 1.0)))
    }

    fn increase(&self, metric: &str, range: Duration) -> Series {
        series(metric, |name| {
            let (family, covered) = self.samples.increase(name, range)?;
            // Samples rarely lie on the ends of a range, so the increase is scaled to it, as in Prometheus. A node that
            // has started within the range has counted nothing before.
            let is_complete = !covered.is_zero() && covered + self.samples.interval() * 3 / 2 >= range;
            Some((family, if is_complete { range.div_duration_f64(covered) } else { 1.0 }))
        })
    }
}

/// The series as they would be if each range had been like its last [`RECENT_SAMPLES`].
pub(super) struct Recent<'a>(pub(super) Sampled<'a>);

/// With the default interval, these cover 30 s.
const RECENT_SAMPLES: u32 = 3;

impl Metrics for Recent<'_> {
    fn node(&self) -> &str {
        self.0.node
    }

    fn newest(&self, metric: &str) -> Series {
        self.0.newest(metric)
    }

    fn increase(&self, metric: &str, range: Duration) -> Series {
        let recent = range.min(self.0.samples.interval() * RECENT_SAMPLES);
        let factor = range.div_duration_f64(recent);
        self.0.increase(metric, recent).into_iter().map(|(labels, value)| (labels, value * factor)).collect()
    }
}

/// Returns the series of `metric`. `find` returns a family by its name, and a factor for its values.
fn series(metric: &str, find: impl Fn(&str) -> Option<(Family, f64)>) -> Series {
    let found = ["", "_bucket", "_sum", "_count"].into_iter().find_map(|suffix| {
        let (family, factor) = find(metric.strip_suffix(suffix)?)?;
        Some((suffix, family, factor))
    });
    let Some((suffix, family, factor)) = found else { return Series::new() };

    let mut all = Series::new();
    for sampled in family.series {
        // In Prometheus, an empty label is the same as none.
        let labels = sampled.labels.iter().filter(|(_, value)| !value.is_empty());
        let labels: Labels = labels.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();

        match (sampled.value, suffix) {
            (Value::Number(number), "") => all.push((labels, number * factor)),
            (Value::Histogram(buckets), "_sum") => all.push((labels, buckets.sum * factor)),
            (Value::Histogram(buckets), "_count") => all.push((labels, buckets.count() as f64 * factor)),
            (Value::Histogram(buckets), "_bucket") => {
                let mut total = 0;
                let bounds = buckets.bounds.iter().map(f64::to_string).chain(["+Inf".to_owned()]);
                for (bound, count) in bounds.zip(buckets.counts) {
                    total += count;
                    let mut labels = labels.clone();
                    labels.insert("le".to_owned(), bound);
                    all.push((labels, total as f64 * factor));
                }
            }
            _ => {}
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use tiebeam_metrics::Scrape;
    use tiebeam_wire::Instant;

    use super::*;
    use crate::alerts::expression::parse;
    use crate::section::MetricsSection;

    #[test]
    fn gauges_behave_as_in_prometheus() {
        let samples = Samples::new(&MetricsSection::default());
        for (second, offset) in [(0, 100_u64), (10, 130), (20, 5)] {
            let mut scrape = Scrape::default();
            scrape.gauges("position", "", ["zone"], [([""], offset)]);
            scrape.gauge("ratio", "", f64::INFINITY);
            samples.add(scrape.into_families(), Instant::default() + Duration::from_secs(second));
        }
        let result = |text| parse(text).unwrap().evaluate(&Sampled { node: "a", samples: &samples }).unwrap();
        assert_eq!(result("increase(position[20s])"), [(Labels::new(), 35.0)], "a fall is a reset");
        assert_eq!(result("ratio > position"), [(Labels::new(), f64::INFINITY)], "an empty label is none");
    }
}
