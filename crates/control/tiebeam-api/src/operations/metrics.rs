use std::time::Duration;

use crate::operation::format::Json;
use crate::{Aggregation, InvalidMetricQuery, LabelMatcher, MetricList, MetricQuery, MetricResult};

crate::operations! {
    tag = "metrics";

    /// Lists the metrics of which the nodes keep samples.
    ListMetrics: GET "/api/metrics" -> Json<MetricList> {
        role: Viewer,
        optional {
            /// The name or id of the only node that is asked. Default: all are asked.
            from: String,
        }
    }

    /// Returns recent values of a metric, combined over the nodes.
    QueryMetric: GET "/api/metrics/{name}" -> Json<MetricResult> {
        role: Viewer,
        path {
            /// The name of the metric.
            name: String,
        }
        optional {
            /// Conditions on labels, separated by commas: `topic=orders,status=~"5.."`. Operators: `=`, `!=`, `=~`, `!~`.
            labels: String,
            /// `value`, `rate`, `increase`, or a percentile such as `p99`. Default: `value`.
            function: String,
            /// The labels by which series are grouped, separated by commas; `node` is one. Default: one group.
            by: String,
            /// How the series of a group are combined. Default: `sum`.
            aggregation: Aggregation,
            /// The time from the first point to the last, in milliseconds. Default: 0, which gives one point.
            range_ms: u64,
            /// How many milliseconds ago the last point is. Default: 0.
            ago_ms: u64,
            /// The time between points, in milliseconds. Default: about a sixtieth of the range.
            step_ms: u64,
            /// The milliseconds that a rate, increase or percentile covers. Default: the step, or a minute without a range.
            window_ms: u64,
            /// The name or id of the only node that is asked. Default: all are asked.
            from: String,
        }
    }
}

impl QueryMetric {
    /// Creates the request that asks `query`.
    #[must_use]
    pub fn of(query: MetricQuery) -> Self {
        let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        Self::new(query.name)
            .labels(query.matchers.iter().map(LabelMatcher::to_string).collect::<Vec<_>>().join(","))
            .function(query.function.to_string())
            .by(query.by.join(","))
            .aggregation(query.aggregation)
            .range_ms(ms(query.range))
            .ago_ms(ms(query.ago))
            .step_ms(query.step.map(ms))
            .window_ms(query.window.map(ms))
            .from(query.from)
    }
}

impl TryFrom<QueryMetric> for MetricQuery {
    type Error = InvalidMetricQuery;

    fn try_from(request: QueryMetric) -> Result<Self, Self::Error> {
        let default = Self::new(request.name);
        let by = request.by.unwrap_or_default();
        Ok(Self {
            matchers: LabelMatcher::parse_list(&request.labels.unwrap_or_default())?,
            function: request.function.map_or(Ok(default.function), |function| function.parse())?,
            by: by.split(',').map(str::trim).filter(|label| !label.is_empty()).map(str::to_owned).collect(),
            aggregation: request.aggregation.unwrap_or(default.aggregation),
            range: request.range_ms.map_or(default.range, Duration::from_millis),
            ago: request.ago_ms.map_or(default.ago, Duration::from_millis),
            step: request.step_ms.map(Duration::from_millis),
            window: request.window_ms.map(Duration::from_millis),
            from: request.from,
            name: default.name,
        })
    }
}
