use std::collections::BTreeMap;

use crate::BoxError;

/// Explains why a pipeline did not start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PipelineError {
    /// Two stages have the same name.
    #[error("pipeline {pipeline:?} has two stages named {stage:?}")]
    DuplicateStage {
        /// The name of the pipeline.
        pipeline: String,
        /// The name of the stages.
        stage: String,
    },
    /// A stage has no workers, or too many.
    #[error("stage {stage:?} has {workers} workers, expected 1 to {limit}")]
    Workers {
        /// The name of the stage.
        stage: String,
        /// The number of workers.
        workers: usize,
        /// The largest number of workers.
        limit: usize,
    },
    /// A stage that takes events subscribes to nothing.
    #[error("stage {stage:?} subscribes to no other stage")]
    NoSubscription {
        /// The name of the stage.
        stage: String,
    },
    /// A second stage subscribes to a stage whose events are partitioned.
    #[error("stage {stage:?} can't subscribe to {upstream:?}: its partitions belong to the workers of another stage")]
    Partitioned {
        /// The name of the stage.
        stage: String,
        /// The name of the other stage.
        upstream: String,
    },
    /// A subscription has a selector, and the other stage doesn't broadcast its events.
    #[error("stage {stage:?} selects events of {upstream:?}, which only a stage with the broadcast dispatcher allows")]
    Selector {
        /// The name of the stage.
        stage: String,
        /// The name of the other stage.
        upstream: String,
    },
    /// A worker did not start.
    #[error("pipeline {pipeline:?} did not start: {reason}")]
    Start {
        /// The name of the pipeline.
        pipeline: String,
        /// Why a worker's start failed, or why the pipeline's supervisor refused it.
        reason: String,
    },
}

impl PipelineError {
    /// Returns whether the same pipeline can start later. All other errors are mistakes in its description.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        matches!(self, Self::Start { .. })
    }
}

/// A pipeline ended before all events were handled.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "pipeline {pipeline:?} ended before all events were handled: {reason}; unfinished stages: {}",
    .unfinished.join(", ")
)]
#[non_exhaustive]
pub struct PipelineEnded {
    /// The name of the pipeline.
    pub pipeline: String,
    /// Why its supervisor ended. It ends with `shutdown` after too many restarts.
    pub reason: String,
    /// The names of the stages that still had work.
    pub unfinished: Vec<String>,
}

impl PipelineEnded {
    /// Returns false: a pipeline that has ended never runs again. A new one may succeed.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        false
    }

    /// Returns true: the pipeline may have handled some of its events.
    #[must_use]
    pub const fn may_have_been_done(&self) -> bool {
        true
    }
}

/// The error of a [`BatchConsumer`](crate::BatchConsumer) that has handled its batch, except for some events that it
/// will never take. These are given up at once, and the batch isn't tried again.
#[derive(Clone, Debug, Default, PartialEq, Eq, thiserror::Error)]
#[error("{} events of the batch are rejected", .reasons.len())]
pub struct RejectedEvents {
    pub(crate) reasons: BTreeMap<usize, String>,
}

impl RejectedEvents {
    /// Rejects the event at `index` of the batch.
    pub fn add(&mut self, index: usize, reason: impl Into<String>) {
        self.reasons.insert(index, reason.into());
    }

    /// Returns the result for [`BatchConsumer::handle`](crate::BatchConsumer::handle).
    ///
    /// # Errors
    /// If any event was rejected.
    pub fn into_result(self) -> Result<(), BoxError> {
        if self.reasons.is_empty() { Ok(()) } else { Err(self.into()) }
    }
}
