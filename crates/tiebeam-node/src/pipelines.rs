//! Pipelines on a node: their view in the admin API, and topics as their sources and destinations.

use tiebeam_api::{PipelineView, StageView};
use tiebeam_pipeline::{PipelineInfo, StageInfo, StageKind};

pub use tiebeam_topic_host::pipelines::{TopicFlow, TopicSpill, from_topic, to_topic};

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
    }
}
