use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Totals, success rate and durations of all workflows.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct WorkflowSummary {
    /// All instances ever started.
    pub total: u64,
    /// Instances that haven't ended.
    pub running: u64,
    /// Instances that a bug in their code has stopped.
    pub stuck: u64,
    /// Instances that succeeded.
    pub completed: u64,
    /// Instances that failed, after all compensations were done.
    pub compensated: u64,
    /// Instances that failed without anything to compensate.
    pub failed: u64,
    /// Instances that were cancelled without anything to compensate.
    #[serde(default)]
    pub cancelled: u64,
    /// Failed attempts of steps that were retried.
    pub retries: u64,
    /// The share of ended instances that completed, in percent, without cancelled ones; none if none has ended.
    pub success_rate: Option<f64>,
    /// How long completed instances took. Durations above 128 ms are rounded by less than 1 %.
    pub duration_ms: DurationPercentiles,
}

/// Percentiles of durations in milliseconds. They are none if no instance has completed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DurationPercentiles {
    /// The median: half of the instances took at most this many milliseconds.
    pub p50: Option<i64>,
    /// The milliseconds within which 90 % of the instances completed.
    pub p90: Option<i64>,
    /// The milliseconds within which 95 % of the instances completed.
    pub p95: Option<i64>,
    /// The milliseconds within which 99 % of the instances completed.
    pub p99: Option<i64>,
    /// The number of instances that were measured.
    pub instances: usize,
}

/// Workflow instances by hour and by day.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WorkflowTrends {
    /// The last 24 hours, the oldest first.
    pub hourly_distribution: Vec<TrendBucket>,
    /// The last 30 days, the oldest first.
    pub daily_trend: Vec<TrendBucket>,
    /// The time from which on the counts are complete, in milliseconds since 1970; none if all instances are counted.
    pub complete_since_ms: Option<i64>,
}

/// The workflow instances of an hour or a day.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TrendBucket {
    /// When the period begins, as in RFC 3339.
    pub start: String,
    /// Instances that started in this period.
    pub started: u64,
    /// Instances that completed in this period.
    pub completed: u64,
    /// Instances that failed in this period, with or without compensations.
    pub failed: u64,
    /// Instances that were cancelled in this period.
    #[serde(default)]
    pub cancelled: u64,
}

/// A workflow instance in an export.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExportedWorkflow {
    /// The id with which the instance was started.
    pub id: String,
    /// The workflow that it runs.
    pub definition: String,
    /// The version of its deployed definition; 0 for a workflow in code.
    pub version: u32,
    /// `running`, `compensating`, `stuck`, `completed`, `compensated`, `failed` or `cancelled`.
    pub status: String,
    /// When it was started, as in RFC 3339; none if unknown.
    pub started: Option<String>,
    /// When it ended; none if it hasn't.
    pub finished: Option<String>,
    /// How long it took, in milliseconds; none if it hasn't ended.
    pub duration_ms: Option<i64>,
    /// Attempts of steps and tasks that have ended.
    pub attempts: u32,
    /// Why it failed or is stuck, else empty.
    pub error: String,
    /// The note with which an operator resolved it.
    pub resolution: Option<String>,
}

crate::operation::choices! {
    /// The format of an export.
    pub enum ExportFormat {
        /// An array of objects.
        Json = "json",
        /// Comma-separated values, with a line of column names.
        Csv = "csv",
    }
}
