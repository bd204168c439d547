//! Tasks that start other workflows, as `arn:aws:states:::states:startExecution` does.

use tiebeam_states::execution::TaskRequest;
use tiebeam_states::failure::names;
use tiebeam_states::format_timestamp;
use tiebeam_states::value::{Fields, Value};

use crate::child::{self, ChildError, ChildWorkflow};
use crate::client::{Started, Workflows};
use crate::execution::parse;
use crate::query::{InstanceDetails, Status};
use crate::task::{AWS_ARN_PREFIX, START_EXECUTION_PREFIX, TaskError};

/// The child workflow that a task starts.
pub(super) struct Child {
    pub(super) id: String,
    workflow: ChildWorkflow,
    /// Whether the definition chose the name.
    is_named: bool,
    end: Completion,
}

/// Specifies when the task ends, and with which output.
#[derive(Clone, Copy, PartialEq)]
enum Completion {
    Start,
    /// The task ends with the child. The child's input and output are returned as JSON text.
    Text,
    /// As `Text`, but input and output are returned as values.
    Value,
}

fn aws_error(name: &str, cause: impl ToString) -> TaskError {
    TaskError::new(format!("StepFunctions.{name}Exception"), cause.to_string())
}

impl Child {
    /// Returns `None` if the task doesn't start a workflow.
    pub(super) fn of(request: &TaskRequest) -> Option<Result<Self, TaskError>> {
        let end = match request.resource.name().strip_prefix(START_EXECUTION_PREFIX)? {
            ".sync" => Completion::Text,
            ".sync:2" => Completion::Value,
            _ => Completion::Start,
        };
        Some(Self::read(request, end))
    }

    fn read(request: &TaskRequest, end: Completion) -> Result<Self, TaskError> {
        let field = |name: &str| request.input.get(name).filter(|value| **value != Value::Null);
        let machine = field("StateMachineArn").and_then(Value::as_str);
        let machine = machine.ok_or_else(|| aws_error("Validation", "StateMachineArn is missing or no text"))?;
        let machine = machine.split_once(":stateMachine:").map_or(machine, |(_, machine)| machine);
        let (machine, version) = match machine.split_once(':') {
            Some((machine, version)) => {
                let invalid = |_| aws_error("InvalidArn", format!("{version:?} is no version of a state machine"));
                (machine, Some(version.parse().map_err(invalid)?))
            }
            None => (machine, None),
        };
        let input = match field("Input") {
            Some(Value::String(text)) => text.to_string(),
            Some(value) => value.to_string(),
            None => "{}".to_owned(),
        };
        let name = field("Name").and_then(Value::as_str);
        // The name is the same whichever node makes this attempt.
        let generated_name = || request.token.rsplit('/').next().unwrap_or_default();
        Ok(Self {
            id: format!("{machine}:{}", name.unwrap_or_else(generated_name)),
            workflow: ChildWorkflow::deployed(machine, input).version(version),
            is_named: name.is_some(),
            end,
        })
    }

    /// Returns whether the task lasts until the child has ended.
    pub(super) fn is_awaited(&self) -> bool {
        self.end != Completion::Start
    }

    /// Starts the child and, if the task requires it, waits for its end.
    pub(super) async fn run(self, workflows: Workflows) -> Result<Value, TaskError> {
        let started = self.workflow.start(&workflows, &self.id).await.map_err(|error| match error {
            ChildError::NotDeployed(why) => aws_error("StateMachineDoesNotExist", why),
            ChildError::Refused(why) => aws_error("Validation", why),
        })?;
        let forgotten = || TaskError::new(names::TASK_FAILED, format!("execution {} was forgotten", self.id));
        if self.is_named && started != Started::Now {
            let is_other = |existing: InstanceDetails| existing.has_history && existing.input != *self.workflow.input();
            if workflows.details(&self.id).await.ok().flatten().is_some_and(is_other) {
                return Err(aws_error("ExecutionAlreadyExists", format!("execution {} has another input", self.id)));
            }
        }
        if !self.is_awaited() {
            let started = workflows.details(&self.id).await.ok().flatten().ok_or_else(forgotten)?;
            return Ok(Value::object([
                ("ExecutionArn", arn("execution", &self.id)),
                ("StartDate", format_timestamp(started.started_ms).into()),
            ]));
        }
        let ended = child::wait_for_end(&workflows, &self.id, started).await.ok_or_else(forgotten)?;
        let description = describe(&ended, self.end);
        if ended.view.status == Status::Completed {
            return Ok(description);
        }
        Err(TaskError::new(names::TASK_FAILED, description.to_string()))
    }
}

fn arn(kind: &str, name: &str) -> Value {
    format!("{AWS_ARN_PREFIX}{kind}:{name}").into()
}

/// Returns the ended execution in the form in which AWS returns it to the parent.
fn describe(ended: &InstanceDetails, end: Completion) -> Value {
    let view = &ended.view;
    let payload = |bytes: &[u8]| match (end, parse(bytes)) {
        (Completion::Value, Ok(value)) => value,
        _ => Value::from(&*String::from_utf8_lossy(bytes)),
    };
    let mut description = Fields::new();
    let mut add = |name: &str, value: Value| drop(description.insert(name.into(), value));
    add("ExecutionArn", arn("execution", &view.id));
    add("StateMachineArn", arn("stateMachine", &view.definition));
    add("Name", view.id.rsplit(':').next().unwrap_or_default().into());
    add("Input", payload(&ended.input));
    add("StartDate", format_timestamp(ended.started_ms).into());
    add("StopDate", format_timestamp(ended.finished_ms).into());
    match view.status {
        Status::Completed => {
            add("Output", payload(&view.result));
            add("Status", "SUCCEEDED".into());
        }
        status => {
            let (error, cause) = view.error.split_once(": ").unwrap_or((&view.error, ""));
            add("Error", error.into());
            add("Cause", cause.into());
            add("Status", if status == Status::Cancelled { "ABORTED" } else { "FAILED" }.into());
        }
    }
    description.into()
}
