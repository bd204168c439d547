//! Queries of metrics, and their parts as text.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::operation::choices;

/// Selects series of a metric, computes a function of each, and combines them.
///
/// ```
/// # mod tiebeam { pub use tiebeam_api as telemetry; }
/// use std::time::Duration;
///
/// use tiebeam::telemetry::{MetricFunction, MetricQuery};
///
/// // Orders per second of each shop in Austria, for the last quarter of an hour.
/// let query = MetricQuery::new("orders_total")
///     .label("country", "at")
///     .function(MetricFunction::Rate)
///     .by("shop")
///     .range(Duration::from_secs(15 * 60));
/// ```
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct MetricQuery {
    /// The name of the metric.
    pub name: String,
    /// The conditions that a series must meet. Default: none.
    pub matchers: Vec<LabelMatcher>,
    /// The function of each series. Default: its value.
    pub function: MetricFunction,
    /// The labels by which series are grouped; `node` is one. Default: all series form one group.
    pub by: Vec<String>,
    /// How the series of a group are combined. Default: their sum.
    pub aggregation: Aggregation,
    /// The time from the first point to the last. Default: zero, which gives one point.
    pub range: Duration,
    /// How long ago the last point is. Default: zero.
    pub ago: Duration,
    /// The time between points. Default: a sixtieth of the range, rounded up to the interval of samples.
    pub step: Option<Duration>,
    /// The time before each point that a rate, increase or percentile covers. It covers at least the last interval of
    /// samples. Default: the step, or a minute without a range.
    pub window: Option<Duration>,
    /// The name or id of the only node that is asked. Default: all are asked.
    pub from: Option<String>,
}

impl MetricQuery {
    /// Asks for the newest value of a metric, summed over all series and nodes.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            matchers: Vec::new(),
            function: MetricFunction::Value,
            by: Vec::new(),
            aggregation: Aggregation::Sum,
            range: Duration::ZERO,
            ago: Duration::ZERO,
            step: None,
            window: None,
            from: None,
        }
    }

    /// Takes only series in which `label` has `value`.
    #[must_use]
    pub fn label(self, label: impl Into<String>, value: impl Into<String>) -> Self {
        self.matching(LabelMatcher { label: label.into(), operator: MatchOperator::Equal, value: value.into() })
    }

    /// Takes only series that meet a condition.
    #[must_use]
    pub fn matching(mut self, matcher: LabelMatcher) -> Self {
        self.matchers.push(matcher);
        self
    }

    /// Sets the function of each series.
    #[must_use]
    pub fn function(self, function: MetricFunction) -> Self {
        Self { function, ..self }
    }

    /// Groups by one more label.
    #[must_use]
    pub fn by(mut self, label: impl Into<String>) -> Self {
        self.by.push(label.into());
        self
    }

    /// Sets how the series of a group are combined.
    #[must_use]
    pub fn aggregation(self, aggregation: Aggregation) -> Self {
        Self { aggregation, ..self }
    }

    /// Sets the time from the first point to the last.
    #[must_use]
    pub fn range(self, range: Duration) -> Self {
        Self { range, ..self }
    }

    /// Sets how long ago the last point is.
    #[must_use]
    pub fn ago(self, ago: Duration) -> Self {
        Self { ago, ..self }
    }

    /// Sets the time between points.
    #[must_use]
    pub fn step(self, step: Duration) -> Self {
        Self { step: Some(step), ..self }
    }

    /// Sets the time that a rate, increase or percentile covers.
    #[must_use]
    pub fn window(self, window: Duration) -> Self {
        Self { window: Some(window), ..self }
    }

    /// Asks only the node with this name or id.
    #[must_use]
    pub fn from_node(self, node: impl Into<String>) -> Self {
        Self { from: Some(node.into()), ..self }
    }
}

/// A part of a query can't be read.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidMetricQuery(String);

choices! {
    /// How the series of a group are combined.
    pub enum Aggregation {
        /// Their sum. For a percentile, their buckets are added first.
        Sum = "sum",
        /// The highest value among the series of the group.
        Max = "max",
        /// The lowest value among the series of the group.
        Min = "min",
    }
}

/// A function of a series. As text: `value`, `rate`, `increase`, or a percentile such as `p99.9`.
///
/// The value, rate and increase of a histogram are those of the number of its observations.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum MetricFunction {
    /// The newest sample at each point.
    Value,
    /// The increase per second.
    Rate,
    /// The increase within the window. A counter that falls has begun again at 0; that of a gauge may be negative.
    Increase,
    /// A percentile from 0 to 100 of the observations of a histogram within the window.
    Percentile(f64),
}

impl fmt::Display for MetricFunction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Value => f.write_str("value"),
            Self::Rate => f.write_str("rate"),
            Self::Increase => f.write_str("increase"),
            Self::Percentile(percent) => write!(f, "p{percent}"),
        }
    }
}

impl FromStr for MetricFunction {
    type Err = InvalidMetricQuery;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let percent = text.strip_prefix('p').and_then(|percent| percent.parse().ok());
        match (text, percent) {
            ("value", _) => Ok(Self::Value),
            ("rate", _) => Ok(Self::Rate),
            ("increase", _) => Ok(Self::Increase),
            (_, Some(percent @ 0.0..=100.0)) => Ok(Self::Percentile(percent)),
            _ => Err(InvalidMetricQuery(format!(
                "function {text:?} is unknown; expected value, rate, increase, or a percentile from p0 to p100"
            ))),
        }
    }
}

choices! {
    /// How the value of a label is compared.
    pub enum MatchOperator {
        /// It is the text.
        Equal = "=",
        /// It isn't the text.
        NotEqual = "!=",
        /// The regular expression matches all of it.
        Matches = "=~",
        /// The regular expression doesn't match all of it.
        NotMatches = "!~",
    }
}

/// A condition on a label, as in Prometheus: `topic=orders`, `status=~"5.."`. A missing label counts as empty.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LabelMatcher {
    /// The name of the label.
    pub label: String,
    /// How the label's value is compared with `value`: `=`, `!=`, `=~` or `!~`.
    pub operator: MatchOperator,
    /// The text or the regular expression.
    pub value: String,
}

impl LabelMatcher {
    /// Reads conditions that are separated by commas. A value may be a string of JSON, and must be if it has a comma.
    ///
    /// # Errors
    /// Returns [`InvalidMetricQuery`] with the part that can't be read.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, InvalidMetricQuery> {
        let mut matchers = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            let (matcher, after) = Self::parse_first(rest).ok_or_else(|| {
                InvalidMetricQuery(format!(
                    "{rest:?} is no condition on a label; expected LABEL=VALUE, or the same with !=, =~ or !~"
                ))
            })?;
            matchers.push(matcher);
            rest = after.trim_start();
        }
        Ok(matchers)
    }

    /// Returns the first condition, and the text after its comma.
    fn parse_first(text: &str) -> Option<(Self, &str)> {
        let (label, rest) = text.split_at(text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_')?);
        let rest = rest.trim_start();
        let operator = |length| Some((rest.get(..length)?.parse().ok()?, rest[length..].trim_start()));
        let (operator, rest) = operator(2).or_else(|| operator(1)).filter(|_| !label.is_empty())?;
        let (value, rest) = if rest.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(rest).into_iter::<String>();
            (strings.next()?.ok()?, rest[strings.byte_offset()..].trim_start())
        } else {
            let (value, rest) = rest.split_at(rest.find(',').unwrap_or(rest.len()));
            (value.trim_end().to_owned(), rest)
        };
        let rest = if rest.is_empty() { rest } else { rest.strip_prefix(',')? };
        Some((Self { label: label.to_owned(), operator, value }, rest))
    }
}

impl fmt::Display for LabelMatcher {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}{}{}", self.label, self.operator, serde_json::Value::from(self.value.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_are_read_with_and_without_quotes() {
        let read =
            LabelMatcher::parse_list(r#" shop = Graz Süd, path!="a,\"b" ,status=~5.., zone!~"~",empty="#).unwrap();
        let written: Vec<_> = read.iter().map(LabelMatcher::to_string).collect();
        assert_eq!(
            written,
            [r#"shop="Graz Süd""#, r#"path!="a,\"b""#, r#"status=~"5..""#, r#"zone!~"~""#, r#"empty="""#]
        );
        assert_eq!(LabelMatcher::parse_list(&written.join(",")), Ok(read));
        for bad in ["shop", "=a", "a=b,c", "a=\"b", "a=\"b\"c", "aü=1", "a<1"] {
            assert!(LabelMatcher::parse_list(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn functions_are_read_as_they_are_written() {
        for text in ["value", "rate", "increase", "p0", "p99.9", "p100"] {
            assert_eq!(text.parse::<MetricFunction>().unwrap().to_string(), text);
        }
        for bad in ["", "p", "p999", "p-1", "pNaN", "avg"] {
            assert!(bad.parse::<MetricFunction>().is_err(), "{bad}");
        }
    }
}
