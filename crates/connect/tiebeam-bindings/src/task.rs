//! One attempt of a task that has a binding, and the errors that all targets share.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_states::ItemPage;
use tiebeam_states::failure::names;
use tiebeam_states::value::Value;
use tiebeam_workflow::binding::TaskName;
use tiebeam_workflow::{TaskCall, TaskError, TaskRunner};

/// The error of a task whose binding, connection or secret is missing or doesn't fit. Nothing was done.
const BINDING_FAILED: &str = "Tiebeam.BindingFailed";

/// How long a target may take if its task has no `TimeoutSeconds`, or waits for a token afterwards.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a function may take if its task has no `TimeoutSeconds`: the longest time that Lambda allows.
const FUNCTION_TIMEOUT: Duration = Duration::from_secs(900);

/// How long a running map waits for a page or a write. After a takeover, gzip is unpacked from its beginning.
const MAP_FILE_TIMEOUT: Duration = Duration::from_secs(900);

pub(crate) struct BoundTask {
    pub(crate) call: TaskCall,
    pub(crate) name: TaskName,
    /// The `RoleArn` of its `Credentials`.
    pub(crate) role: Option<String>,
    /// The position of a map that reads its items in pages. Only a storage gets it.
    pub(crate) cursor: Option<Value>,
    /// Sends requests under the node's rules for tasks.
    pub(crate) http: Arc<dyn TaskRunner>,
}

impl BoundTask {
    pub(crate) fn new(mut call: TaskCall, name: TaskName, role: Option<String>, http: Arc<dyn TaskRunner>) -> Self {
        call.timeout_seconds =
            call.timeout_seconds.or_else(|| is_function(&name).then_some(FUNCTION_TIMEOUT.as_secs()));
        let cursor = call.input.get(ItemPage::CURSOR_FIELD).cloned();
        if cursor.is_some() {
            let mut parameters = call.input.as_object().cloned().unwrap_or_default();
            parameters.shift_remove(ItemPage::CURSOR_FIELD);
            call.input = parameters.into();
        }
        Self { call, name, role, cursor, http }
    }

    /// Returns whether the task reads or writes for a map that may have run iterations already.
    pub(crate) fn continues_map(&self) -> bool {
        self.call.resource.name() == "arn:aws:states:::s3:putObject"
            || self.cursor.as_ref().is_some_and(|cursor| *cursor != Value::Null)
    }

    pub(crate) fn parameter(&self, name: &str) -> Option<&Value> {
        self.call.input.get(name).filter(|value| **value != Value::Null)
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.parameter(name)?.as_str()
    }

    /// Replaces the placeholders in the text of its target.
    pub(crate) fn fill(&self, target: &str) -> Result<String, TaskError> {
        self.name.fill(target).map_err(binding_failed)
    }

    pub(crate) fn timeout(&self) -> Duration {
        let given = self.call.timeout_seconds.filter(|_| !self.call.resource.waits_for_token());
        let default = if self.continues_map() { MAP_FILE_TIMEOUT } else { DEFAULT_TIMEOUT };
        given.map_or(default, Duration::from_secs)
    }
}

pub(crate) fn is_function(name: &TaskName) -> bool {
    name.service == "lambda" && name.action == "invoke"
}

pub(crate) fn binding_failed(cause: impl Display) -> TaskError {
    TaskError::new(BINDING_FAILED, cause.to_string())
}

/// The error of a task whose target has failed, and may have had an effect.
pub(crate) fn failed(error: &dyn std::error::Error) -> TaskError {
    TaskError::new(names::TASK_FAILED, tiebeam_world::error_chain(error))
}

/// Returns a text without quotation marks, and any other value as JSON.
pub(crate) fn plain_text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use tiebeam_http_tasks::HttpTasks;
    use tiebeam_states::definition::Resource;

    use super::*;

    #[test]
    fn function_without_a_timeout_may_take_as_long_as_in_lambda() {
        let seconds = |action: &str, timeout_seconds| {
            let resource = Resource::new(&format!("arn:aws:states:::{action}"));
            let input = Value::empty_object();
            let name = TaskName::of(&resource, &input).unwrap();
            let call = TaskCall { key: "k".into(), state: "A".into(), attempt: 1, resource, input, timeout_seconds };
            BoundTask::new(call, name, None, Arc::new(HttpTasks::default())).timeout().as_secs()
        };
        let found =
            [seconds("lambda:invoke", None), seconds("lambda:invoke", Some(5)), seconds("sqs:sendMessage", None)];
        assert_eq!(found, [900, 5, 60]);
    }
}
