//! The tasks of workflows that are written in Amazon States Language.

use std::sync::Arc;

use futures::future::BoxFuture;
use tiebeam_states::definition::{Resource, StateKind, StateMachine};
use tiebeam_states::value::Value;

use crate::limits::{ACTIVITY_NAME_BYTES_MAX, NAME_BYTES_MAX};

/// The resource of a task whose input describes an HTTP request, as in AWS Step Functions.
pub const HTTP_INVOKE: &str = "arn:aws:states:::http:invoke";

/// As [`HTTP_INVOKE`]; the task ends when its outcome is reported with its token, which the input can pass on.
pub const HTTP_INVOKE_WITH_TOKEN: &str = "arn:aws:states:::http:invoke.waitForTaskToken";

/// The resource prefix of tasks that start another execution.
pub(crate) const START_EXECUTION_PREFIX: &str = "arn:aws:states:::states:startExecution";

/// The prefix of the Amazon resource names of executions, state machines and activities. Region and account are fixed,
/// because Tiebeam has neither.
pub const AWS_ARN_PREFIX: &str = "arn:aws:states:local:000000000000:";

/// Does the work of tasks. A node has one ([`Registry::set_task_runner`](crate::Registry::set_task_runner)).
///
/// Dropping the future stops the work.
pub trait TaskRunner: Send + Sync + 'static {
    /// Makes one attempt.
    fn run(&self, task: TaskCall) -> BoxFuture<'static, Result<Value, TaskError>>;
}

/// One attempt of a task.
#[derive(Clone, Debug, PartialEq)]
pub struct TaskCall {
    /// The idempotency key, `<instance>/<number>`: the same for every attempt on every node, and another one when the
    /// execution comes to the state again. That of a compensation ends with `/undo`.
    pub key: String,
    /// The state that the task belongs to.
    pub state: Arc<str>,
    /// Which attempt this is, from 1.
    pub attempt: u64,
    /// The resource that does the work.
    pub resource: Resource,
    /// The input of the task.
    pub input: Value,
    /// The definition's `TimeoutSeconds`. The engine drops the attempt then, so the runner needs no timer for it.
    pub timeout_seconds: Option<u64>,
}

/// How a task failed, in terms that definitions can retry and catch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{error}: {cause}")]
pub struct TaskError {
    /// The name of the error, such as `States.Timeout`.
    pub error: String,
    /// A human-readable description of the failure.
    pub cause: String,
}

impl TaskError {
    /// Makes an error.
    pub fn new(error: impl Into<String>, cause: impl Into<String>) -> Self {
        Self { error: error.into(), cause: cause.into() }
    }
}

/// The resource prefix of tasks that wait for a signal. The name of the signal follows.
const SIGNAL_PREFIX: &str = "signal:";

/// The name of the signal that a task waits for; none if it calls something.
pub(crate) fn signal_name(resource: &str) -> Option<&str> {
    resource.strip_prefix(SIGNAL_PREFIX)
}

/// The name of the activity whose workers do a task; none if it calls something.
pub(crate) fn activity_name(resource: &Resource) -> Option<&str> {
    let Resource::Activity(arn) = resource else { return None };
    arn.split_once(":activity:").map(|(_, name)| name)
}

/// Returns why tasks of `resource` can't run on a cluster, or `None` if they can.
fn unsupported(resource: &Resource) -> Option<String> {
    if let Some(name) = activity_name(resource) {
        let is_valid = (1..=ACTIVITY_NAME_BYTES_MAX).contains(&name.len());
        return (!is_valid)
            .then(|| format!("the name of an activity has 1 to {ACTIVITY_NAME_BYTES_MAX} bytes, not {}", name.len()));
    }
    let resource = resource.name();
    if let Some(name) = signal_name(resource) {
        let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len());
        return (!is_valid)
            .then(|| format!("the name of a signal has 1 to {NAME_BYTES_MAX} bytes, not {}", name.len()));
    }
    let is_url = resource.starts_with("http://") || resource.starts_with("https://");
    let pattern = resource.strip_prefix(START_EXECUTION_PREFIX);
    let starts = pattern.is_some_and(|pattern| ["", ".sync", ".sync:2", ".waitForTaskToken"].contains(&pattern));
    (!is_url && !starts && ![HTTP_INVOKE, HTTP_INVOKE_WITH_TOKEN].contains(&resource)).then(|| {
        let resource = tiebeam_states::definition::redacted_url(resource);
        format!(
            "resource {resource:?} can't be called; use the URL of an HTTP endpoint, {HTTP_INVOKE}, \
             {START_EXECUTION_PREFIX}.sync:2, an activity, or {SIGNAL_PREFIX}NAME"
        )
    })
}

/// Returns the location of each resource of a definition that can't be called, with the reason.
pub(crate) fn unsupported_resources(machine: &StateMachine) -> Vec<(tiebeam_states::definition::Location, String)> {
    let mut found = Vec::new();
    for (location, flow) in machine.flows() {
        for (name, state) in &flow.states {
            let location = location.field("States").field(name);
            match &state.kind {
                StateKind::Task(task) => {
                    found.extend(unsupported(&task.resource).map(|why| (location.field("Resource"), why)));
                    let undone_by = task.compensation.as_ref().and_then(|of| unsupported(&of.resource));
                    found.extend(undone_by.map(|why| (location.field("Compensate"), why)));
                }
                StateKind::Map(map) if map.reader.is_some() => {
                    let why = "items can't be read from a file; give them in the input of the state".to_owned();
                    found.push((location.field("ItemReader"), why));
                }
                StateKind::Map(map) if map.writer.is_some() => {
                    let why = "results can't be written to a file; take them from the output of the state".to_owned();
                    found.push((location.field("ResultWriter"), why));
                }
                _ => {}
            }
        }
    }
    found
}
