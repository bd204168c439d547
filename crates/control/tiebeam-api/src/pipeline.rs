use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A pipeline that runs on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PipelineView {
    /// The name that the program has given the pipeline.
    pub name: String,
    /// Its stages, in the order in which they were added.
    pub stages: Vec<StageView>,
}

/// A stage of a pipeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StageView {
    /// The name by which other stages list this one in `upstream`.
    pub name: String,
    /// `producer`, `processor` or `consumer`.
    pub kind: String,
    /// The stages that it subscribes to.
    pub upstream: Vec<String>,
    /// How many workers it has.
    pub workers: usize,
    /// How many of its workers have ended after their last event.
    pub finished: u64,
    /// How many events it has handled; 0 for a producer.
    pub handled: u64,
    /// How many events it has emitted.
    pub emitted: u64,
    /// How many events it gave up after several attempts.
    pub failed: u64,
    /// How often its workers were restarted.
    pub restarts: u64,
    /// For how long its workers ran, in milliseconds.
    pub busy_ms: u64,
    /// How many events wait for its workers.
    pub waiting: usize,
    /// How many emitted events wait for demand.
    pub buffered: usize,
    /// How many events other stages ask it for.
    pub demand: usize,
    /// How many events came after their window had closed.
    #[serde(default)]
    pub late: u64,
    /// The median time in microseconds from when this producer emits events until all stages have handled them. It
    /// covers the latest samples. Absent before the first one, and for other stages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latency_p50_us: Option<u64>,
    /// The 99th percentile of that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub latency_p99_us: Option<u64>,
}

impl StageView {
    /// Returns the median and the 99th percentile of the latency for people, as in `0.25 / 12.00 ms`; empty if the stage
    /// has none.
    #[must_use]
    pub fn latency_text(&self) -> String {
        let (Some(p50), Some(p99)) = (self.latency_p50_us, self.latency_p99_us) else { return String::new() };
        format!("{:.2} / {:.2} ms", p50 as f64 / 1_000.0, p99 as f64 / 1_000.0)
    }
}
