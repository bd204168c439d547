//! Evaluates a condition over the metrics of one node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::error::EvaluateError;
use super::syntax::{Aggregation, Expression, Operator, Selector};

pub(crate) type Labels = BTreeMap<String, String>;

/// The labels and the value of each of some series.
pub(crate) type Series = Vec<(Labels, f64)>;

/// The metrics of a node, named as in Prometheus: a histogram is `NAME_bucket`, `NAME_sum` and `NAME_count`.
pub(crate) trait Metrics {
    /// Returns the node's name.
    fn node(&self) -> &str;

    /// Returns the newest value of each series that the node still reports.
    fn newest(&self, metric: &str) -> Series;

    /// Returns by how much each series has grown within `range`.
    fn increase(&self, metric: &str, range: Duration) -> Series;
}

/// Returns the value of a label. Prometheus adds `instance` and `job` to all series, so they exist here too.
pub(crate) fn label<'a>(labels: &'a Labels, name: &str, node: &'a str) -> &'a str {
    match (labels.get(name), name) {
        (Some(value), _) => value,
        (None, "instance") => node,
        (None, "job") => "tiebeam",
        (None, _) => "",
    }
}

impl Expression {
    /// Returns the resulting series. A scalar is one series without labels.
    pub(crate) fn evaluate(&self, metrics: &dyn Metrics) -> Result<Series, EvaluateError> {
        let increase = |selector: &Selector, range| selector.select(metrics.increase(&selector.metric, range), metrics);
        Ok(match self {
            Self::Number(number) => vec![(Labels::new(), *number)],
            Self::Newest(selector) => selector.select(metrics.newest(&selector.metric), metrics),
            Self::Increase(selector, range) => increase(selector, *range),
            Self::Rate(selector, range) => map(increase(selector, *range), |value| Some(value / range.as_secs_f64())),
            Self::Abs(of) => map(of.evaluate(metrics)?, |value| Some(value.abs())),
            Self::Quantile(quantile, of) => quantiles(*quantile, of.evaluate(metrics)?)?,
            Self::Aggregate { function, by, of } => aggregate(*function, by, of.evaluate(metrics)?),
            Self::Binary { operator, on, left, right } => {
                let lefts = left.evaluate(metrics)?;
                let rights = right.evaluate(metrics)?;
                match (&*lefts, &*rights) {
                    (_, &[(_, number)]) if right.is_scalar() => {
                        map(lefts, |value| operator.apply(value, number, value))
                    }
                    (&[(_, number)], _) if left.is_scalar() => {
                        map(rights, |value| operator.apply(number, value, value))
                    }
                    _ => operator.combine(on.as_deref(), lefts, rights)?,
                }
            }
        })
    }
}

impl Selector {
    fn select(&self, mut series: Series, metrics: &dyn Metrics) -> Series {
        for matcher in &self.matchers {
            let matches = |labels: &Labels| matcher.pattern.is_match(label(labels, &matcher.label, metrics.node()));
            series.retain(|(labels, _)| matches(labels) != matcher.is_negated);
        }
        series
    }
}

impl Operator {
    /// Returns the result for two values. A comparison that holds results in `kept`.
    fn apply(self, left: f64, right: f64, kept: f64) -> Option<f64> {
        match self {
            Self::Arithmetic(compute) => Some(compute(left, right)),
            Self::Comparison(holds) => holds(left, right).then_some(kept),
            Self::And | Self::Or | Self::Unless => None,
        }
    }

    /// Applies the operator to the matching series of two sides.
    fn combine(self, on: Option<&[String]>, mut lefts: Series, rights: Series) -> Result<Series, EvaluateError> {
        let key = |labels: &Labels| on.map_or_else(|| labels.clone(), |on| only(labels, on));
        let keys = |series: &Series| series.iter().map(|(labels, _)| key(labels)).collect::<BTreeSet<_>>();

        match self {
            Self::And | Self::Unless => {
                let rights = keys(&rights);
                lefts.retain(|(labels, _)| rights.contains(&key(labels)) == matches!(self, Self::And));
            }
            Self::Or => {
                let present = keys(&lefts);
                lefts.extend(rights.into_iter().filter(|(labels, _)| !present.contains(&key(labels))));
            }
            Self::Arithmetic(_) | Self::Comparison(_) => {
                let values: BTreeMap<_, _> = rights.iter().map(|(labels, value)| (key(labels), *value)).collect();
                let is_right_ambiguous = values.len() < rights.len() && !lefts.is_empty();
                let result = |(labels, left): &(Labels, f64)| {
                    let key = key(labels);
                    self.apply(*left, *values.get(&key)?, *left).map(|value| (key, value))
                };
                lefts = lefts.iter().filter_map(result).collect();

                // Left series without a result may have the same labels.
                if is_right_ambiguous || keys(&lefts).len() < lefts.len() {
                    return Err(EvaluateError::AmbiguousMatch);
                }
            }
        }
        Ok(lefts)
    }
}

fn map(series: Series, function: impl Fn(f64) -> Option<f64>) -> Series {
    series.into_iter().filter_map(|(labels, value)| Some((labels, function(value)?))).collect()
}

fn only(labels: &Labels, names: &[String]) -> Labels {
    names.iter().filter_map(|name| Some((name.clone(), labels.get(name)?.clone()))).collect()
}

fn aggregate(function: Aggregation, by: &[String], series: Series) -> Series {
    let mut groups = BTreeMap::<Labels, Vec<f64>>::new();
    for (labels, value) in series {
        groups.entry(only(&labels, by)).or_default().push(value);
    }
    let reduce = |values: Vec<f64>| match function {
        Aggregation::Sum => values.iter().sum(),
        Aggregation::Min => values.into_iter().fold(f64::NAN, f64::min),
        Aggregation::Max => values.into_iter().fold(f64::NAN, f64::max),
        Aggregation::Average => values.iter().sum::<f64>() / values.len() as f64,
        Aggregation::Count => values.len() as f64,
    };
    groups.into_iter().map(|(labels, values)| (labels, reduce(values))).collect()
}

fn quantiles(quantile: f64, buckets: Series) -> Result<Series, EvaluateError> {
    let mut histograms = BTreeMap::<Labels, Vec<(f64, f64)>>::new();
    for (mut labels, count) in buckets {
        let bound = labels.remove("le").and_then(|bound| bound.parse().ok());
        let bound = bound.ok_or(EvaluateError::NoBucketBound)?;
        histograms.entry(labels).or_default().push((bound, count));
    }
    Ok(histograms.into_iter().map(|(labels, buckets)| (labels, interpolate(quantile, buckets))).collect())
}

/// Estimates a quantile from upper bounds and cumulative counts, as Prometheus does. An empty histogram gives NaN.
fn interpolate(quantile: f64, mut buckets: Vec<(f64, f64)>) -> f64 {
    buckets.sort_by(|a, b| a.0.total_cmp(&b.0));
    let total = match buckets[..] {
        [_, .., (f64::INFINITY, total)] if total > 0.0 => total,
        _ => return f64::NAN,
    };

    let rank = quantile * total;
    let mut lower = 0.0;
    let mut below = 0.0;
    for (upper, count) in buckets {
        if upper.is_infinite() {
            break;
        }
        if count >= rank && count > below {
            return lower + (upper - lower) * (rank - below) / (count - below);
        }
        lower = upper;
        below = count;
    }
    lower
}
