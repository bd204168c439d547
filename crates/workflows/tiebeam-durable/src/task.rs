//! Does the tasks that call durable actors.

use tiebeam_states::value::Value;
use tiebeam_workflow::{TaskCall, TaskError};

use crate::client::DurableActors;
use crate::error::DurableError;

/// Calls a method with the task's idempotency key, so that all attempts have one effect and one answer.
///
/// # Errors
/// A [`TaskError`] whose name begins with `Durable.`.
pub async fn run_task(
    actors: &DurableActors,
    (kind, method): (&str, &str),
    task: &TaskCall,
) -> Result<Value, TaskError> {
    let invalid = |cause: &str| TaskError::new("Durable.Invalid", cause);
    let has_others =
        task.input.as_object().is_none_or(|fields| fields.keys().any(|name| !["Key", "Arguments"].contains(&&**name)));
    let key = task.input.get("Key").and_then(Value::as_str).filter(|_| !has_others);
    let key = key.ok_or_else(|| invalid("the input must have the text Key, may have Arguments, and nothing else"))?;
    let arguments = task.input.get("Arguments").map(Value::to_string).unwrap_or_default();
    match actors.call(kind, key, method, arguments.as_bytes()).idempotency_key(&task.key).await {
        Ok(reply) => {
            Value::parse(&reply.to_string()).map_err(|error| invalid(&format!("the reply can't be used: {error}")))
        }
        Err(DurableError::Refused(error)) => Err(TaskError::new("Durable.Refused", error.to_string())),
        Err(DurableError::Failed(cause)) => Err(TaskError::new("Durable.Failed", cause)),
        Err(error) if error.is_retryable() => Err(TaskError::new("Durable.Unavailable", error.to_string())),
        Err(error) => Err(invalid(&error.to_string())),
    }
}
