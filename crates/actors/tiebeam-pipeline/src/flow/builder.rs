use std::fmt;

use crate::{DispatcherKind, Pipeline, Stage, StageRef, Subscription};

/// Builds the pipeline of a flow: its stages so far, and what the next stage subscribes to.
pub(super) struct FlowBuilder<T> {
    pipeline: Pipeline,
    /// The name of the flow's first stage, which the names of the others begin with.
    label: String,
    stages: usize,
    from: Vec<StageRef<T>>,
    workers: usize,
    demand_max: usize,
}

impl<T: Send + Sync + 'static> FlowBuilder<T> {
    pub(super) fn new(pipeline: Pipeline, label: String, from: StageRef<T>) -> Self {
        let demand_max = Subscription::<T>::DEMAND_MAX_DEFAULT;
        Self { pipeline, label, stages: 0, from: vec![from], workers: 1, demand_max }
    }

    pub(super) fn workers(self, workers: usize) -> Self {
        let is_partitioned = self.from.iter().any(|from| from.dispatcher == DispatcherKind::Partition);
        Self { workers: if is_partitioned { self.workers } else { workers }, ..self }
    }

    pub(super) fn partitioned(self, workers: usize) -> Self {
        Self { workers, ..self }
    }

    pub(super) fn demand_max(self, max: usize) -> Self {
        Self { demand_max: max, ..self }
    }

    /// Lets the next stage subscribe to the last stages of `other`, too.
    pub(super) fn merge(mut self, other: Self) -> Self {
        self.pipeline.merge(other.pipeline);
        self.from.extend(other.from);
        self
    }

    /// Adds a stage that takes the events.
    pub(super) fn add<O: Send + Sync + 'static>(
        mut self,
        what: &str,
        create: impl FnOnce(String) -> Stage<T, O>,
    ) -> FlowBuilder<O> {
        self.stages += 1;
        let mut stage = create(format!("{}.{}-{what}", self.label, self.stages)).workers(self.workers);
        let subscription = Subscription::demand(self.demand_max);
        for from in &self.from {
            stage = stage.subscribe(from, subscription.clone());
        }

        let from = self.pipeline.add(stage);
        FlowBuilder { stages: self.stages, ..FlowBuilder::new(self.pipeline, self.label, from) }
    }

    /// Adds the last stage.
    pub(super) fn finish<O: Send + Sync + 'static>(self, create: impl FnOnce(String) -> Stage<T, O>) -> Pipeline {
        self.add("end", create).pipeline
    }

    pub(super) fn into_parts(mut self) -> (Pipeline, StageRef<T>) {
        // A builder after `add` has one stage.
        (self.pipeline, self.from.remove(0))
    }
}

impl<T> fmt::Debug for FlowBuilder<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FlowBuilder")
            .field("pipeline", &self.pipeline)
            .field("from", &self.from)
            .finish_non_exhaustive()
    }
}
