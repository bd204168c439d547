//! A model as a stage of a pipeline.

use std::sync::Arc;

use serde_json::Value;
use tiebeam_pipeline::{BoxError, Output, Processor, Stage};

use crate::model::Model;

type ToRequest<E> = Arc<dyn Fn(&E) -> Value + Send + Sync>;

struct Calls<E> {
    model: Model,
    request: ToRequest<E>,
}

impl Model {
    /// Describes a stage that sends the `request` of each event on the slow path, and emits the event with the answer.
    ///
    /// Each of its [workers](Stage::workers) has one request at a time, and the model joins them into batches. A
    /// request that fails is a failure of its event, which the stage [tries again](Stage::attempts_max).
    pub fn stage<E: Clone + Send + Sync + 'static>(
        &self,
        name: impl Into<String>,
        request: impl Fn(&E) -> Value + Send + Sync + 'static,
    ) -> Stage<E, (E, Value)> {
        let model = self.clone().slow();
        let request: ToRequest<E> = Arc::new(request);
        Stage::processor(name, move || Calls { model: model.clone(), request: Arc::clone(&request) })
    }
}

impl<E: Clone + Send + Sync + 'static> Processor for Calls<E> {
    type Input = E;
    type Event = (E, Value);

    async fn handle(&mut self, event: &E, output: &mut Output<(E, Value)>) -> Result<(), BoxError> {
        let answer = self.model.call(&(self.request)(event)).await?;
        output.emit((event.clone(), answer));
        Ok(())
    }
}
