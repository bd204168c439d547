//! Metrics as data, and their text format.

use std::fmt;

use crate::labels::Labels;

/// A metric with all its series, at one moment.
#[derive(Clone, Debug, PartialEq)]
pub struct Family {
    /// The name. That of a histogram has no suffix such as `_bucket`.
    pub name: String,
    /// What the metric measures. The text format shows it in the line `# HELP`.
    pub help: String,
    /// How its values behave. The text format shows it in the line `# TYPE`.
    pub kind: Kind,
    /// One series for each set of labels.
    pub series: Vec<Series>,
}

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A number that only increases, and starts at 0.
    Counter,
    /// A number that can go up and down.
    Gauge,
    /// A distribution.
    Histogram,
}

/// The value of a metric for one set of labels.
#[derive(Clone, Debug, PartialEq)]
pub struct Series {
    /// The labels that tell this series from the others of its family. May be empty.
    pub labels: Labels,
    /// A number for a counter or a gauge, and buckets for a histogram.
    pub value: Value,
}

/// The value of a series.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// The value of a counter or a gauge.
    Number(f64),
    /// The value of a histogram.
    Histogram(Buckets),
}

/// The counts of a histogram.
#[derive(Clone, Debug, PartialEq)]
pub struct Buckets {
    /// The upper bound of each bucket but the last, which has none.
    pub bounds: &'static [f64],
    /// The number of values in each bucket. The counts are not cumulative.
    pub counts: Vec<u64>,
    /// The sum of all values.
    pub sum: f64,
}

impl Buckets {
    /// Returns the number of all values.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.counts.iter().sum()
    }

    /// Estimates a quantile from 0 to 1; see [`quantile`].
    #[must_use]
    pub fn quantile(&self, share: f64) -> Option<f64> {
        quantile(self.bounds, &self.counts.iter().map(|count| *count as f64).collect::<Vec<_>>(), share)
    }
}

/// Estimates the value below which `share` of a histogram's values lie; none if it is empty. `counts` are not
/// cumulative.
///
/// As in Prometheus' `histogram_quantile`, values are taken to be spread evenly in their bucket, the first bucket begins
/// at 0, and the result is at most the highest bound.
#[must_use]
pub fn quantile(bounds: &[f64], counts: &[f64], share: f64) -> Option<f64> {
    let total: f64 = counts.iter().sum();
    let mut rank = share * total;
    let mut lower = 0.0;
    for (upper, count) in bounds.iter().zip(counts) {
        if *count > 0.0 && rank <= *count {
            return Some(lower + (upper - lower) * rank / count);
        }
        rank -= count;
        lower = *upper;
    }
    (total > 0.0).then_some(lower)
}

/// Writes `counter`, `gauge` or `histogram`.
impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
        })
    }
}

/// Writes the metric in the text format of Prometheus.
impl fmt::Display for Family {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, help, kind, series } = self;
        let help = help.replace('\\', "\\\\").replace('\n', "\\n");
        writeln!(f, "# HELP {name} {help}\n# TYPE {name} {kind}")?;

        for Series { labels, value } in series {
            let labels = labels.to_string();
            let [open, close, comma] = if labels.is_empty() { [""; 3] } else { ["{", "}", ","] };

            match value {
                Value::Number(number) => writeln!(f, "{name}{open}{labels}{close} {number}")?,
                Value::Histogram(Buckets { bounds, counts, sum }) => {
                    let mut total = 0;
                    for (bound, count) in bounds.iter().map(f64::to_string).chain(["+Inf".to_owned()]).zip(counts) {
                        total += count;
                        writeln!(f, "{name}_bucket{{{labels}{comma}le=\"{bound}\"}} {total}")?;
                    }
                    writeln!(f, "{name}_sum{open}{labels}{close} {sum}\n{name}_count{open}{labels}{close} {total}")?;
                }
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_interpolated_in_their_bucket() {
        let of = |counts: [f64; 4], share| quantile(&[1.0, 2.0, 4.0], &counts, share);
        assert_eq!(of([10.0, 0.0, 10.0, 0.0], 0.25), Some(0.5));
        assert_eq!(of([10.0, 0.0, 10.0, 0.0], 0.75), Some(3.0));
        assert_eq!(of([0.0, 5.0, 0.0, 0.0], 0.0), Some(1.0));
        assert_eq!(of([0.0, 5.0, 0.0, 0.0], 1.0), Some(2.0));
        assert_eq!(of([1.0, 0.0, 0.0, 9.0], 0.5), Some(4.0));
        assert_eq!(of([0.0; 4], 0.5), None);
    }
}
