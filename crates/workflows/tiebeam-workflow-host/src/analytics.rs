//! Statistics of the workflows of the cluster: totals, success rate, durations, and how they change.
//!
//! Each partition counts, so they cover all instances. Before cluster version 3, all but the totals come from the newest
//! 10,000.

mod export;
mod sample;
mod statistics;

use tiebeam_admin::{Call, Operations, Problem};
use tiebeam_api::operations::{GetWorkflowSummary, GetWorkflowTrends};
use tiebeam_api::{DurationPercentiles, WorkflowSummary, WorkflowTrends};
use tiebeam_workflow::{Counts, Workflows};

pub(crate) use self::sample::{Analytics, Sample};
pub(crate) use self::statistics::{Bucket, DAY_MS, DAYS, HOUR_MS, HOURS, trend};

pub(crate) fn operations(analytics: &Analytics, workflows: &Workflows) -> Operations {
    Operations::default()
        .with_state(analytics, summary)
        .with_state(analytics, trends)
        .with_state(workflows, export::export)
        .rate_limited()
}

async fn summary(analytics: Analytics, _: Call, _: GetWorkflowSummary) -> Result<WorkflowSummary, Problem> {
    let sample = analytics.sample().await.map_err(Problem::unavailable)?;
    Ok(summary_of(&sample))
}

fn summary_of(sample: &Sample) -> WorkflowSummary {
    let Counts { started: total, running, stuck, completed, compensated, retries, .. } = sample.counts;
    let success_rate = sample.success_rate();
    let failed = sample.failed();
    let cancelled = sample.statistics.cancelled;

    let durations = sample.statistics.durations();
    let [p50, p90, p95, p99] = [50, 90, 95, 99].map(|percent| durations.percentile(percent));
    let duration_ms = DurationPercentiles { p50, p90, p95, p99, instances: durations.count() as usize };

    WorkflowSummary {
        total,
        running,
        stuck,
        completed,
        compensated,
        failed,
        cancelled,
        retries,
        success_rate,
        duration_ms,
    }
}

async fn trends(analytics: Analytics, _: Call, _: GetWorkflowTrends) -> Result<WorkflowTrends, Problem> {
    let sample = analytics.sample().await.map_err(Problem::unavailable)?;
    Ok(trends_of(&sample))
}

fn trends_of(sample: &Sample) -> WorkflowTrends {
    let buckets =
        |step_ms, count| trend(&sample.statistics, sample.read_ms, step_ms, count).iter().map(Bucket::view).collect();
    WorkflowTrends {
        hourly_distribution: buckets(HOUR_MS, HOURS),
        daily_trend: buckets(DAY_MS, DAYS),
        complete_since_ms: sample.complete_since_ms,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use tiebeam_workflow::Status;

    use super::*;
    use crate::analytics::statistics::tests::{finished, instance};

    /// Fails if programs that read the documented names get different ones, or if 100 % is shown though one failed.
    #[test]
    fn summary_and_trends_have_the_documented_fields() {
        let counts = Counts { started: 20_004, completed: 20_000, failed: 4, ..Counts::default() };
        let cancelled = std::iter::repeat_n(instance("c", Status::Cancelled, HOUR_MS), 3);
        let instances: Vec<_> = (1..=100).map(|took| finished(HOUR_MS, took)).chain(cancelled).collect();
        let sample = Sample::of(counts, &instances, 2 * HOUR_MS);
        let summary = json!(summary_of(&sample));
        assert_eq!((&summary["failed"], &summary["cancelled"]), (&json!(1), &json!(3)));
        assert_eq!((&summary["total"], &summary["success_rate"]), (&json!(20_004), &json!(99.99)));
        assert_eq!(summary["duration_ms"], json!({ "p50": 50, "p90": 90, "p95": 95, "p99": 99, "instances": 100 }));
        let trends = json!(trends_of(&sample));
        assert_eq!(trends["hourly_distribution"].as_array().map(Vec::len), Some(HOURS));
        assert_eq!(trends["hourly_distribution"][HOURS - 2]["completed"], json!(100));
        assert_eq!(trends["daily_trend"][DAYS - 1]["completed"], json!(100));
    }

    #[test]
    fn success_rate_is_null_until_an_instance_finishes() {
        let sample = Sample::of(Counts::default(), &[], 0);
        assert_eq!(json!(summary_of(&sample))["success_rate"], serde_json::Value::Null);
    }
}
