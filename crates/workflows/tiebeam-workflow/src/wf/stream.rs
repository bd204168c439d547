//! The events and notices that a workflow sends to its followers.

use std::sync::Arc;

use serde::Serialize;
use tiebeam_wire::ClusterVersion;

use super::Wf;
use super::run::Run;
use crate::retry::{Retry, StepError, WorkflowError};
use crate::stream_sink::StreamWriter;

/// The name under which the history lists an event.
const EMIT_STEP: &str = "emit";

const NO_SINK: &str = "this test kit can't store events; hint: use DurableTestKit";

impl Wf {
    /// Adds `event` as JSON to the stream of this instance, where it stays as long as the instance.
    ///
    /// This is a step named `emit`. A replay or a failover doesn't repeat the event. If the instance fails during the
    /// step and is retried, the event may be stored twice.
    ///
    /// # Errors
    /// [`WorkflowError::Step`] if the event is too large (up to 100 KiB always fit), or below cluster version 5.
    pub async fn emit<T: Serialize + Sync + ?Sized>(&self, event: &T) -> Result<(), WorkflowError> {
        self.emit_json(serde_json::to_string(event)).await
    }

    async fn emit_json(&self, event: serde_json::Result<String>) -> Result<(), WorkflowError> {
        let event = self.or_halt(event.map_err(|why| format!("event can't be written: {why}"))).await;
        let run = &self.run;
        let event = &event;

        // The stream is part of the cluster, so waiting for it is better than failing.
        let step = self.new_step(EMIT_STEP).retry(Retry::attempts(u32::MAX));
        // An instance that is retried takes steps with former keys again, and may emit something else in them.
        step.run(|call| async move { writer(run)?.emit(&format!("{}/{}", run.retried_ms, call.key), event).await })
            .await
    }

    /// Sends `notice` as JSON to those who follow this instance at the moment, such as the next token of a model's answer.
    ///
    /// It never waits, and may be called within a step. A notice isn't stored: it may be lost, and comes again if its step
    /// is repeated. One of more than 64 KiB is dropped.
    pub fn notify<T: Serialize + ?Sized>(&self, notice: &T) {
        let state = self.run.state();
        let is_replay = !state.is_past_journal() && state.active_attempts == 0;
        drop(state);

        if let Ok(writer) = writer(&self.run)
            && !is_replay
        {
            match serde_json::to_string(notice) {
                Ok(notice) => writer.notify(notice),
                Err(error) => tracing::warn!(instance = self.id(), %error, "notice can't be written as JSON"),
            }
        }
    }
}

fn writer(run: &Arc<Run>) -> Result<&StreamWriter, StepError> {
    let version = run.cluster_version().require(ClusterVersion::V5, "the stream of a workflow");
    version.map_err(|error| StepError::Permanent(error.to_string()))?;

    let sink = run.node.stream_sink.as_ref().ok_or_else(|| StepError::Permanent(NO_SINK.to_owned()))?;
    let new = || StreamWriter::new(Arc::clone(sink), run.id().to_owned(), run.instance_started_ms);
    Ok(run.node.stream_writer.get_or_init(new))
}
