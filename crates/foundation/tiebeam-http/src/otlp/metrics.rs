//! Sends metrics to a collector.
//!
//! Counters and histograms are cumulative since the node's start. The next export therefore makes up for one that
//! failed, and nothing is queued or repeated.

use serde_json::{Value, json};
use tiebeam_metrics::{Family, Kind, Series};

use super::collector::Collector;
use super::transport::{attributes, post, rejected, resource};
use crate::client::HttpClient;

/// The largest number of data points in one request: about a megabyte, which collectors accept by default.
const BATCH_POINTS_MAX: usize = 4_096;

/// OTLP's number for values that count from a fixed start.
const CUMULATIVE: u8 = 2;

/// Sends the metrics of one node to one collector.
#[derive(Debug)]
pub struct MetricsClient {
    client: HttpClient,
    collector: Collector,
    resource: Value,
    started_ms: i64,
}

impl MetricsClient {
    /// Creates a client. The node's counters began at `started_ms`, in milliseconds since 1970.
    #[must_use]
    pub fn new(collector: Collector, cluster: &str, node: &str, started_ms: i64) -> Self {
        Self { client: HttpClient::from_environment(), collector, resource: resource(cluster, node), started_ms }
    }

    /// Sends the values that the metrics had at `at_ms`.
    ///
    /// # Errors
    /// Returns a message if the collector didn't accept all of them.
    pub async fn send(&self, families: &[Family], at_ms: i64) -> Result<(), String> {
        let series: Vec<_> =
            families.iter().flat_map(|family| family.series.iter().map(move |s| (family, s))).collect();

        let mut outcome = Ok(());
        for batch in series.chunks(BATCH_POINTS_MAX) {
            let body = self.request(batch, at_ms).to_string().into();
            let answer = post(&self.client, &self.collector, body).await.map_err(|error| error.reason)?;
            // A collector that rejects some points still takes the others, so the remaining batches are sent.
            if outcome.is_ok()
                && let Some((_, reason)) = rejected(&answer, "rejectedDataPoints")
            {
                outcome = Err(reason);
            }
        }
        outcome
    }

    fn request(&self, batch: &[(&Family, &Series)], at_ms: i64) -> Value {
        let metric = |series: &[(&Family, &Series)]| {
            let Family { name, help, kind, .. } = series[0].0;
            let points: Vec<_> = series.iter().map(|(_, series)| self.point(series, at_ms)).collect();
            let (field, mut data) = match kind {
                Kind::Gauge => ("gauge", json!({})),
                Kind::Counter => ("sum", json!({ "aggregationTemporality": CUMULATIVE, "isMonotonic": true })),
                Kind::Histogram => ("histogram", json!({ "aggregationTemporality": CUMULATIVE })),
            };
            data["dataPoints"] = points.into();
            json!({ "name": name, "description": help, field: data })
        };

        let metrics: Vec<_> = batch.chunk_by(|(a, _), (b, _)| a.name == b.name).map(metric).collect();
        json!({ "resourceMetrics": [{
            "resource": self.resource,
            "scopeMetrics": [{ "scope": { "name": "tiebeam" }, "metrics": metrics }],
        }] })
    }

    /// Encodes a series. Integers of 64 bits are strings in the JSON form of protobuf.
    fn point(&self, series: &Series, at_ms: i64) -> Value {
        let mut point = match &series.value {
            tiebeam_metrics::Value::Number(number) => json!({ "asDouble": double(*number) }),
            tiebeam_metrics::Value::Histogram(buckets) => json!({
                "count": buckets.count().to_string(),
                "sum": double(buckets.sum),
                "bucketCounts": buckets.counts.iter().map(u64::to_string).collect::<Vec<_>>(),
                "explicitBounds": buckets.bounds,
            }),
        };

        let nanoseconds = |ms: i64| (i128::from(ms.max(0)) * 1_000_000).to_string();
        point["attributes"] = attributes(series.labels.iter()).into();
        point["startTimeUnixNano"] = nanoseconds(self.started_ms.min(at_ms)).into();
        point["timeUnixNano"] = nanoseconds(at_ms).into();
        point
    }
}

/// Encodes a number. JSON has none for the three special values, and `null` would be read as 0.
fn double(number: f64) -> Value {
    match number {
        f64::INFINITY => "Infinity".into(),
        f64::NEG_INFINITY => "-Infinity".into(),
        _ if number.is_nan() => "NaN".into(),
        _ => number.into(),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use tiebeam_metrics::{Histogram, Scrape};

    use super::*;
    use crate::otlp::collector::Signal;

    #[tokio::test]
    async fn each_kind_of_metric_is_encoded() {
        let mut scrape = Scrape::default();
        let sizes = Histogram::sizes();
        [1.0, 3.0, 4.0, 5e9].into_iter().for_each(|size| sizes.record(size));
        scrape.counters("orders_total", "Orders.", ["shop"], [(["Graz"], 2_u64)]);
        scrape.gauges("load", "Load.", ["of"], [(["a"], f64::NAN), (["b"], f64::NEG_INFINITY)]);
        scrape.histogram("size", "Sizes.", &sizes);
        let families = scrape.into_families();
        let series: Vec<_> =
            families.iter().flat_map(|family| family.series.iter().map(move |s| (family, s))).collect();
        let collector = Collector::new(Signal::Metrics, "http://otel", &BTreeMap::new()).unwrap();
        let request = MetricsClient::new(collector, "shop", "core-1", 1).request(&series, 2);

        let metrics = &request["resourceMetrics"][0]["scopeMetrics"][0]["metrics"];
        let point = json!({
            "attributes": [{ "key": "shop", "value": { "stringValue": "Graz" } }],
            "startTimeUnixNano": "1000000", "timeUnixNano": "2000000", "asDouble": 2.0,
        });
        let sum = json!({ "aggregationTemporality": 2, "isMonotonic": true, "dataPoints": [point] });
        assert_eq!(metrics[0], json!({ "name": "orders_total", "description": "Orders.", "sum": sum }));
        assert_eq!([0, 1].map(|at| &metrics[1]["gauge"]["dataPoints"][at]["asDouble"]), ["NaN", "-Infinity"]);
        let point = &metrics[2]["histogram"]["dataPoints"][0];
        assert_eq!((&point["count"], &point["sum"]), (&json!("4"), &json!(5_000_000_008.0)));
        assert_eq!([0, 1, 2, 16].map(|at| &point["bucketCounts"][at]), ["1", "2", "0", "1"]);
        assert_eq!(point["explicitBounds"].as_array().map(Vec::len), Some(16));
    }
}
