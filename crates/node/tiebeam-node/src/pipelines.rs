//! Pipelines on a node: their view in the admin API, and topics as their sources and destinations.

use std::time::Duration;

use tiebeam_api::{PipelineView, StageView};
use tiebeam_pipeline::{PipelineInfo, StageInfo, StageKind};

#[cfg(feature = "durable")]
pub use tiebeam_topic_host::pipelines::{TopicFlow, TopicSpill, WindowedTopicFlow, from_topic, to_topic};

/// Returns a pipeline as the admin API shows it.
pub(crate) fn view(pipeline: PipelineInfo) -> PipelineView {
    PipelineView { name: pipeline.name, stages: pipeline.stages.into_iter().map(stage).collect() }
}

fn stage(stage: StageInfo) -> StageView {
    let kind = match stage.kind {
        StageKind::Producer => "producer",
        StageKind::Consumer => "consumer",
        _ => "processor",
    };
    let micros = |latency: Duration| u64::try_from(latency.as_micros()).unwrap_or(u64::MAX);

    StageView {
        name: stage.name,
        kind: kind.to_owned(),
        upstream: stage.upstream,
        workers: stage.workers,
        finished: stage.finished,
        handled: stage.handled,
        emitted: stage.emitted,
        failed: stage.failed,
        restarts: stage.restarts,
        busy_ms: stage.busy_ms,
        waiting: stage.waiting,
        buffered: stage.buffered,
        demand: stage.demand,
        late: stage.late,
        latency_p50_us: stage.latency_p50.map(micros),
        latency_p99_us: stage.latency_p99.map(micros),
    }
}
