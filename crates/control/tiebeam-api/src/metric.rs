//! The answers to queries of metrics.

mod query;

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::query::{Aggregation, InvalidMetricQuery, LabelMatcher, MatchOperator, MetricFunction, MetricQuery};
use crate::operation::choices;

choices! {
    /// The type of a metric.
    pub enum MetricKind {
        /// A number that only increases, and starts at 0 with its node.
        Counter = "counter",
        /// A number that can go up and down.
        Gauge = "gauge",
        /// A distribution.
        Histogram = "histogram",
    }
}

/// A metric of which nodes keep samples.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MetricView {
    /// The name that queries and alert rules use, as on `/metrics`.
    pub name: String,
    /// Whether it is a counter, a gauge or a histogram. That decides which functions a query can apply.
    pub kind: MetricKind,
    /// What the metric measures, as in its `HELP` line on `/metrics`.
    pub help: String,
    /// The names of its labels, sorted. Each series also has the label `node`.
    pub labels: Vec<String>,
    /// The number of series that have samples. Each set of labels on each node is one.
    pub series: u64,
    /// The number of series that have no samples because their node has reached `metrics.bytes_max`.
    pub dropped_series: u64,
}

impl MetricView {
    /// Describes a metric without series.
    #[must_use]
    pub const fn new(name: String, kind: MetricKind, help: String) -> Self {
        Self { name, kind, help, labels: Vec::new(), series: 0, dropped_series: 0 }
    }
}

/// The metrics of the nodes that were asked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MetricList {
    /// The metrics, sorted by name.
    pub metrics: Vec<MetricView>,
    /// The nodes whose metrics are missing.
    pub unanswered: Vec<UnansweredNode>,
}

/// A node that was asked, and whose part of an answer is missing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct UnansweredNode {
    /// The node's name.
    pub node: String,
    /// Why its part is missing.
    pub reason: String,
}

/// The answer to a [`MetricQuery`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MetricResult {
    /// The metric that was queried.
    pub metric: MetricView,
    /// The time of each point in milliseconds since 1970, the oldest first, by the clock of the node that was asked.
    pub times_ms: Vec<i64>,
    /// One series for each group that has a value, sorted by labels.
    pub series: Vec<MetricSeries>,
    /// Whether several nodes report this metric for the whole cluster. A sum then takes the highest node instead of
    /// adding the nodes up.
    pub cluster_wide: bool,
    /// The nodes whose values are missing.
    pub unanswered: Vec<UnansweredNode>,
    /// Further reasons why the values are incomplete, such as a node that started within the range.
    pub warnings: Vec<String>,
}

impl MetricResult {
    /// Makes a complete answer without series.
    #[must_use]
    pub const fn new(metric: MetricView, times_ms: Vec<i64>) -> Self {
        Self { metric, times_ms, series: Vec::new(), cluster_wide: false, unanswered: Vec::new(), warnings: Vec::new() }
    }

    /// Returns the newest point of the first series, which is the only one of a query without groups.
    #[must_use]
    pub fn latest(&self) -> Option<f64> {
        self.series.first()?.latest()
    }
}

/// The values of one group of series.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct MetricSeries {
    /// The labels by which the query groups.
    pub labels: BTreeMap<String, String>,
    /// One value for each time; none where there is no sample, or where a percentile has no observations.
    pub values: Vec<Option<f64>>,
}

impl MetricSeries {
    /// Returns the newest point.
    #[must_use]
    pub fn latest(&self) -> Option<f64> {
        *self.values.last()?
    }
}
