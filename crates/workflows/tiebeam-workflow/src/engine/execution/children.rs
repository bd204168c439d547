//! Tasks that start other workflows, as `arn:aws:states:::states:startExecution` does.

use std::sync::Arc;

use tiebeam_states::execution::TaskRequest;
use tiebeam_states::failure::names;
use tiebeam_states::value::{Fields, Value};
use tiebeam_units::format_timestamp;
use tiebeam_wire::checksum::crc32c;

use crate::child::{self, ChildError, ChildWorkflow, Parent};
use crate::client::{Started, Workflows};
use crate::execution::{Attempts, TIMED_OUT, parse};
use crate::failure::Failure;
use crate::failure_notice::HANDLER_ATTRIBUTE;
use crate::limits::CAUSE_BYTES_MAX;
use crate::published::{PublishedVersions, Selection};
use crate::query::{InstanceDetails, Status};
use crate::task::{AWS_ARN_PREFIX, CODE_QUALIFIER, START_EXECUTION_PREFIX, TaskError, child_id, child_machine};

/// The child workflow that a task starts.
pub(super) struct Child {
    pub(super) id: String,
    workflow: ChildWorkflow,
    /// The state machine with its version or alias, if the task names one.
    qualified: Option<(String, String)>,
    /// Whether the definition chose the name.
    is_named: bool,
    /// The child that has begun this work for a replaced parent, or before a redrive.
    earlier: Option<String>,
    /// Whether it gets [`HANDLER_ATTRIBUTE`].
    pub(super) is_handler: bool,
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
        let no_machine = || aws_error("Validation", "StateMachineArn is missing or no text");
        let (machine, qualifier) = child_machine(request).ok_or_else(no_machine)?;
        let id = child_id(request, &request.token).ok_or_else(no_machine)?;

        let input = match field("Input") {
            Some(Value::String(text)) => text.to_string(),
            Some(value) => value.to_string(),
            None => "{}".to_owned(),
        };

        let (workflow, qualifier) = match qualifier {
            Some(CODE_QUALIFIER) => (ChildWorkflow::registered(machine, input), None),
            _ => (ChildWorkflow::deployed(machine, input), qualifier),
        };

        Ok(Self {
            id,
            workflow,
            qualified: qualifier.map(|qualifier| (machine.to_owned(), qualifier.to_owned())),
            is_named: field("Name").and_then(Value::as_str).is_some(),
            earlier: None,
            is_handler: false,
            end,
        })
    }

    /// Makes this child of `parent` take over from the child `earlier`, if that ran the same definition.
    pub(super) fn follow(&mut self, earlier: String, parent: &str) {
        if !self.is_awaited() || earlier.split_once(':').is_none_or(|(machine, _)| machine != self.definition()) {
            return;
        }

        if earlier == self.id {
            self.id = format!("{earlier}-{:08x}", crc32c(parent.as_bytes()));
        }
        self.earlier = Some(earlier);
    }

    /// Returns whether the task lasts until the child has ended.
    pub(super) fn is_awaited(&self) -> bool {
        self.end != Completion::Start
    }

    /// Returns the name of the definition that the child runs.
    pub(super) fn definition(&self) -> &str {
        self.workflow.name()
    }

    /// Finds the version that the task names. Without `published`, a number is that of a deployment.
    async fn select(&self, published: Option<Arc<dyn PublishedVersions>>) -> Result<Selection, String> {
        let Some((machine, qualifier)) = &self.qualified else { return Ok(Selection::default()) };
        let Some(published) = published else {
            let version = qualifier.parse().map_err(|_| format!("{qualifier:?} is no version of {machine}"))?;
            return Ok(Selection { version: Some(version), ..Selection::default() });
        };
        published.select(machine, qualifier, tiebeam_world::random()).await
    }

    /// Refuses an instance that has the child's id, but does other work.
    ///
    /// A child that an earlier attempt has started, perhaps on another node, is never older than `own_since_ms`. As in
    /// AWS, any other child is accepted only while it runs.
    fn check_existing(&self, existing: &InstanceDetails, status: Status, own_since_ms: i64) -> Result<(), TaskError> {
        let exists = |why: &str| aws_error("ExecutionAlreadyExists", format!("execution {} {why}", self.id));
        let is_older = existing.started_ms < own_since_ms;

        if (self.is_named || is_older) && existing.has_history && existing.input != *self.workflow.input() {
            return Err(exists("has another input"));
        }
        if status.is_finished() && is_older {
            return Err(exists("has ended already; each run needs a Name of its own"));
        }
        Ok(())
    }

    /// Starts the child and, if the task requires it, waits for its end.
    pub(super) async fn run(
        self,
        workflows: Workflows,
        published: Option<Arc<dyn PublishedVersions>>,
        parent_id: String,
        parent_started_ms: i64,
        attempts: Attempts,
    ) -> Result<Value, TaskError> {
        let mut selection = match self.select(published).await {
            Ok(selection) => selection,
            // The version or the alias was deleted after an earlier attempt had started the child.
            Err(_) if child::details(&workflows, &self.id).await.is_some() => Selection::default(),
            Err(why) => return Err(aws_error("StateMachineDoesNotExist", why)),
        };
        if self.is_handler {
            selection.attributes.insert(HANDLER_ATTRIBUTE.to_owned(), true.to_string());
        }

        let workflow = self.workflow.clone().select(selection);
        let parent = Parent {
            workflows: &workflows,
            id: &parent_id,
            earliest_ms: attempts.first_ms,
            attempt_ms: attempts.last_ms,
        };
        let started = workflow.start(&parent, &self.id, self.earlier.as_deref()).await;
        let (id, started) = started.map_err(|error| match error {
            ChildError::NotDeployed(why) => aws_error("StateMachineDoesNotExist", why),
            ChildError::IdTaken(why) => aws_error("ExecutionAlreadyExists", why),
            ChildError::Refused(why) => aws_error("Validation", why),
        })?;

        let forgotten = || TaskError::new(names::TASK_FAILED, format!("execution {id} was forgotten"));
        if id == self.id
            && let Started::Before(status) = started
        {
            let existing = child::details(&workflows, &self.id).await.ok_or_else(forgotten)?;
            // A generated name is taken only by the child of a removed instance that had the parent's id.
            let own_since_ms = if self.is_named { attempts.first_ms } else { parent_started_ms };
            self.check_existing(&existing, status, own_since_ms)?;
        }

        if !self.is_awaited() {
            let started = child::details(&workflows, &self.id).await.ok_or_else(forgotten)?;
            return Ok(Value::object([
                ("ExecutionArn", arn("execution", &self.id)),
                ("StartDate", format_timestamp(started.started_ms).into()),
            ]));
        }

        let ended = workflow.wait_for_end(&parent, &id, started).await.ok_or_else(forgotten)?;
        let mut description = describe(&ended, self.end);
        if ended.view.status == Status::Completed {
            return Ok(description.into());
        }

        let Failure { error, cause } = child::failure(&workflows, &ended).await;
        for (name, text) in [("Error", error), ("Cause", cause)] {
            description.insert(name.into(), text.unwrap_or_default().into());
        }
        Err(TaskError::new(names::TASK_FAILED, to_cause(description)))
    }
}

/// Returns the description of a failed child as JSON text that fits into a cause. Parents parse it, so it loses whole
/// fields and is not truncated.
fn to_cause(mut description: Fields) -> String {
    let text = |description: &Fields| Value::from(description.clone()).to_string();
    for name in ["Input", "Cause"] {
        if text(&description).len() > CAUSE_BYTES_MAX {
            description.shift_remove(name);
        }
    }
    text(&description)
}

fn arn(kind: &str, name: &str) -> Value {
    format!("{AWS_ARN_PREFIX}{kind}:{name}").into()
}

/// Returns the ended execution in the form in which AWS returns it to the parent, without error and cause.
fn describe(ended: &InstanceDetails, end: Completion) -> Fields {
    let view = &ended.view;
    let payload = |bytes: &[u8]| match (end, parse(bytes)) {
        (Completion::Value, Ok(value)) => value,
        _ => Value::from(&*String::from_utf8_lossy(bytes)),
    };

    let mut description = Fields::new();
    let mut add = |name: &str, value: Value| {
        description.insert(name.into(), value);
    };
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
        _ if view.was_cancelled() => add("Status", "ABORTED".into()),
        _ if view.error.starts_with(TIMED_OUT) => add("Status", "TIMED_OUT".into()),
        _ => add("Status", "FAILED".into()),
    }
    description
}
