//! Statistics of the workflows of the cluster: totals, success rate, durations, and how they change.
//!
//! Totals are exact, since each partition counts. Durations and trends come from the newest 10,000
//! instances.

mod export;
mod sample;
mod statistics;

use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router, middleware};
use serde_json::json;
use tiebeam_workflow::Counts;

pub(crate) use self::sample::Analytics;
pub use self::sample::Sample;
pub use self::statistics::{Bucket, DAY_MS, DAYS, Durations, HOUR_MS, HOURS, by_definition, trend};
use crate::problem::refused;
use crate::rate_limit::{self, RateLimits};
use crate::server_state::ServerState;

pub(crate) fn routes() -> Router<ServerState> {
    Router::new()
        .route("/api/analytics/summary", get(summary))
        .route("/api/analytics/trends", get(trends))
        .route("/api/analytics/export", get(export::export))
        .route_layer(middleware::from_fn_with_state(RateLimits::default(), rate_limit::limit))
}

async fn summary(State(shared): State<ServerState>) -> Response {
    match shared.analytics.sample(&shared.source.workflows()).await {
        Ok(sample) => Json(summary_of(&sample)).into_response(),
        Err(error) => refused(StatusCode::SERVICE_UNAVAILABLE, &error.to_string()),
    }
}

fn summary_of(sample: &Sample) -> serde_json::Value {
    let Counts { started, running, stuck, completed, compensated, failed, retries, .. } = sample.counts;
    let durations = Durations::of(&sample.instances);
    json!({
        "total": started, "running": running, "stuck": stuck, "completed": completed, "compensated": compensated, "failed": failed,
        "retries": retries, "success_rate": sample.success_rate(),
        "duration_ms": { "p50": durations.percentile(50), "p90": durations.percentile(90), "p95": durations.percentile(95),
                         "p99": durations.percentile(99), "instances": durations.len() },
    })
}

async fn trends(State(shared): State<ServerState>) -> Response {
    match shared.analytics.sample(&shared.source.workflows()).await {
        Ok(sample) => Json(trends_of(&sample)).into_response(),
        Err(error) => refused(StatusCode::SERVICE_UNAVAILABLE, &error.to_string()),
    }
}

fn trends_of(sample: &Sample) -> serde_json::Value {
    let buckets = |step_ms, count| -> Vec<serde_json::Value> {
        let buckets = trend(&sample.instances, sample.read_ms, step_ms, count);
        buckets.iter().map(Bucket::to_json).collect()
    };
    json!({
        "hourly_distribution": buckets(HOUR_MS, HOURS), "daily_trend": buckets(DAY_MS, DAYS),
        "complete_since_ms": sample.complete_since_ms(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::analytics::statistics::tests::finished;

    /// Fails if programs that read the documented names get different ones, or if 100 % is shown though one failed.
    #[test]
    fn summary_and_trends_have_the_documented_fields() {
        let counts = Counts { started: 20_001, completed: 20_000, failed: 1, ..Counts::default() };
        let instances = (1..=100).map(|took| finished(HOUR_MS, took)).collect();
        let sample = Sample { counts, instances, read_ms: 2 * HOUR_MS };
        let summary = summary_of(&sample);
        assert_eq!((&summary["total"], &summary["success_rate"]), (&json!(20_001), &json!(99.99)));
        assert_eq!(summary["duration_ms"], json!({ "p50": 50, "p90": 90, "p95": 95, "p99": 99, "instances": 100 }));
        let trends = trends_of(&sample);
        assert_eq!(trends["hourly_distribution"].as_array().map(Vec::len), Some(HOURS));
        assert_eq!(trends["hourly_distribution"][HOURS - 2]["completed"], json!(100));
        assert_eq!(trends["daily_trend"][DAYS - 1]["completed"], json!(100));
    }

    #[test]
    fn success_rate_is_null_until_an_instance_finishes() {
        let sample = Sample { counts: Counts::default(), instances: Vec::new(), read_ms: 0 };
        assert_eq!(summary_of(&sample)["success_rate"], serde_json::Value::Null);
    }
}
