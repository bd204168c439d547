//! Stores what workflows emit in durable actors, and deletes those whose instances are gone.

use std::sync::Arc;

use futures::future::BoxFuture;
use serde_json::json;
use tiebeam_topics::item::ItemId;
use tiebeam_workflow::{StepError, StreamId, StreamSink, Workflows};

use crate::client::DurableActors;
use crate::error::DurableError;
use crate::limits::{CALL_TIMEOUT, PAGE_MAX};
use crate::stream_actor::{EMIT, NOTIFY, STREAM_KIND, instance_of, stream_of};

struct Streams(DurableActors);

/// Returns the sink that a registry of workflows needs for `Wf::emit` and `Wf::notify`.
#[must_use]
pub fn stream_sink(actors: &DurableActors) -> Arc<dyn StreamSink> {
    Arc::new(Streams(actors.clone()))
}

/// Deletes the streams of the instances that retention has removed. Returns their number.
///
/// # Errors
/// If a partition doesn't answer.
pub async fn delete_unused_streams(actors: &DurableActors, workflows: &Workflows) -> Result<u64, DurableError> {
    let mut deleted = 0;
    let mut after = String::new();
    loop {
        let page = actors.list(STREAM_KIND, &after, PAGE_MAX).await?;
        let Some(last) = page.last() else { return Ok(deleted) };
        after.clone_from(&last.key);

        for stream in &page {
            let Some((id, started_ms)) = instance_of(&stream.key) else { continue };
            let details = workflows.details(id).await.map_err(|error| DurableError::Unavailable(error.to_string()))?;
            if details.is_none_or(|details| details.started_ms != started_ms) {
                tracing::debug!(id, "deleting the stream of a workflow instance that is gone");
                actors.delete(STREAM_KIND, &stream.key).await?;
                deleted += 1;
            }
        }
    }
}

impl Streams {
    fn call(&self, stream: &StreamId, method: &str, arguments: &str) -> BoxFuture<'static, Result<(), StepError>> {
        let actor = stream_of(&stream.instance, stream.started_ms);
        let call = self.0.call_encoded(actor, (method.to_owned(), arguments.as_bytes()), None, CALL_TIMEOUT);
        Box::pin(async move {
            call.await.map(drop).map_err(|error| {
                let reason = error.to_string();
                if error.is_retryable() { StepError::Transient(reason) } else { StepError::Permanent(reason) }
            })
        })
    }
}

impl StreamSink for Streams {
    fn emit(&self, stream: &StreamId, step_key: &str, event: &str) -> BoxFuture<'static, Result<(), StepError>> {
        // The key of a step may be longer than that of a row.
        let id = ItemId::derive("stream", &[step_key.as_bytes()]);
        let step = format!("{:032x}", u128::from_be_bytes(id.to_bytes()));
        self.call(stream, EMIT, &json!({ "step": step, "event": event }).to_string())
    }

    fn notify(&self, stream: &StreamId, notices: &[String]) -> BoxFuture<'static, Result<(), StepError>> {
        self.call(stream, NOTIFY, &json!({ "notices": notices }).to_string())
    }
}
