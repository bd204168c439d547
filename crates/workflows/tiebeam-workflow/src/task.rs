//! The tasks of workflows that are written in Amazon States Language.

use std::sync::Arc;

use futures::future::BoxFuture;
use tiebeam_states::definition::{Location, Map, Reader, Resource, State, StateKind, StateMachine, Template, Writer};
use tiebeam_states::execution::TaskRequest;
use tiebeam_states::value::Value;

use crate::command::TaskReport;
use crate::limits::{ACTIVITY_NAME_BYTES_MAX, NAME_BYTES_MAX};

/// The resource of a task whose input describes an HTTP request, as in AWS Step Functions.
pub const HTTP_INVOKE: &str = "arn:aws:states:::http:invoke";

/// As [`HTTP_INVOKE`]; the task ends when its outcome is reported with its token, which the input can pass on.
pub const HTTP_INVOKE_WITH_TOKEN: &str = "arn:aws:states:::http:invoke.waitForTaskToken";

/// The resource prefix of tasks that start another execution.
pub(crate) const START_EXECUTION_PREFIX: &str = "arn:aws:states:::states:startExecution";

/// The error that is reported for a task that was taken and never reached its worker. It doesn't fail the task, which
/// is offered again. Engines before cluster version 4 don't know it.
pub(crate) const TASK_NOT_SENT: &str = "Tiebeam.TaskNotSent";

/// The resource prefix of tasks that read the items of a map, or write its results.
const FILE_PREFIX: &str = "arn:aws:states:::s3:";

/// The endings of service integrations whose tasks outlast their request.
const PATTERNS: [&str; 3] = [".sync", ".sync:2", ".waitForTaskToken"];

/// The prefix of the Amazon resource names of executions, state machines and activities. Region and account are fixed,
/// because Tiebeam has neither.
pub const AWS_ARN_PREFIX: &str = "arn:aws:states:local:000000000000:";

/// Returns whether a report ends its task.
pub(crate) fn is_task_outcome(report: &TaskReport) -> bool {
    match report {
        TaskReport::Succeeded { .. } => true,
        TaskReport::Failed { error, .. } => error != TASK_NOT_SENT,
        TaskReport::Alive => false,
    }
}

/// Returns the id of the instance that has made a token.
pub(crate) fn token_owner(token: &str) -> Option<&str> {
    token.rsplit_once('/').map(|(id, _)| id)
}

/// Stands in the place of a version if a task starts a workflow that is code, as in `refund:$CODE`. No alias can have
/// this name.
pub const CODE_QUALIFIER: &str = "$CODE";

/// Returns the state machine that a task starts, with its version or alias if the task names one.
pub(crate) fn child_machine(request: &TaskRequest) -> Option<(&str, Option<&str>)> {
    request.resource.name().strip_prefix(START_EXECUTION_PREFIX)?;
    let machine = request.input.get("StateMachineArn")?.as_str()?;
    let machine = machine.split_once(":stateMachine:").map_or(machine, |(_, machine)| machine);
    Some(machine.split_once(':').map_or((machine, None), |(machine, qualifier)| (machine, Some(qualifier))))
}

/// Returns the id of the child that the attempt with `token` starts. It is the same on every node.
pub(crate) fn child_id(request: &TaskRequest, token: &str) -> Option<String> {
    let (machine, _) = child_machine(request)?;
    let name = request.input.get("Name").and_then(Value::as_str).unwrap_or_else(|| TaskRequest::child_name(token));
    Some(format!("{machine}:{name}"))
}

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
    /// The idempotency key, such as `order-7/Charge.1`: the same for every attempt on every node, and another one when the
    /// execution comes to the state again. That of a compensation ends with `/undo`. A callback gets a new one, which
    /// ends with a count, after each failure that its service has reported.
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

/// The resource prefix of tasks that call a durable actor. `KIND/METHOD` follows.
const DURABLE_PREFIX: &str = "durable:";

/// Returns the kind of the durable actor that a task calls, and the method.
#[must_use]
#[doc(hidden)]
pub fn durable_method(resource: &Resource) -> Option<(&str, &str)> {
    let (kind, method) = resource.name().strip_prefix(DURABLE_PREFIX)?.split_once('/')?;
    let is_name = |name: &str| !name.is_empty() && name.chars().all(|c| c.is_alphanumeric() || "-_".contains(c));
    (is_name(kind) && is_name(method)).then_some((kind, method))
}

/// The resource prefix of tasks that query a graph database. Its name follows.
const GRAPH_PREFIX: &str = "graph:";

/// Returns the name of the graph database that a task queries.
#[must_use]
#[doc(hidden)]
pub fn graph_database(resource: &Resource) -> Option<&str> {
    name_after(GRAPH_PREFIX, resource)
}

/// The resource prefix of tasks that call a model. Its name follows.
const MODEL_PREFIX: &str = "model:";

/// Returns the name of the model that a task calls.
#[must_use]
#[doc(hidden)]
pub fn model_name(resource: &Resource) -> Option<&str> {
    name_after(MODEL_PREFIX, resource)
}

fn name_after<'a>(prefix: &str, resource: &'a Resource) -> Option<&'a str> {
    let is_name =
        |name: &&str| !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
    resource.name().strip_prefix(prefix).filter(is_name)
}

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

    let parsed = resource;
    let resource = resource.name();
    if let Some(name) = signal_name(resource) {
        let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len());
        return (!is_valid)
            .then(|| format!("the name of a signal has 1 to {NAME_BYTES_MAX} bytes, not {}", name.len()));
    }

    let is_url = resource.starts_with("http://") || resource.starts_with("https://");
    let shown = tiebeam_states::definition::redacted_url(resource);
    match parsed {
        _ if is_url || is_built_in(parsed) || durable_method(parsed).is_some() => None,
        _ if graph_database(parsed).is_some() || model_name(parsed).is_some() => None,
        _ if resource.contains("${") => {
            let name = shown.split("${").nth(1).and_then(|rest| rest.split('}').next()).unwrap_or_default();
            Some(format!("${{{name}}} has no value; hint: --set {name}=VALUE"))
        }
        _ if is_file_task(parsed) => {
            Some(format!("only an ItemReader or a ResultWriter has the resource {shown:?}; use aws-sdk:s3 in a task"))
        }
        Resource::Lambda(_) => None,
        Resource::Service { service, action, .. }
            if !["states", "http"].contains(&&**service)
                && action.find('.').is_none_or(|at| PATTERNS.contains(&&action[at..])) =>
        {
            None
        }
        _ => Some(format!(
            "resource {shown:?} can't be called; use the URL of an HTTP endpoint, {HTTP_INVOKE}, \
             {START_EXECUTION_PREFIX}.sync:2, an activity, {SIGNAL_PREFIX}NAME, {DURABLE_PREFIX}KIND/METHOD, \
             {GRAPH_PREFIX}NAME, {MODEL_PREFIX}NAME, or a service of AWS with a binding"
        )),
    }
}

/// Returns whether the input of a task describes an HTTP request.
pub(crate) fn is_http_invoke(resource: &Resource) -> bool {
    [HTTP_INVOKE, HTTP_INVOKE_WITH_TOKEN].contains(&resource.name())
}

/// Returns whether a resource is a service integration that needs no binding.
pub(crate) fn is_built_in(resource: &Resource) -> bool {
    let pattern = resource.name().strip_prefix(START_EXECUTION_PREFIX);
    is_http_invoke(resource) || pattern.is_some_and(|pattern| pattern.is_empty() || PATTERNS.contains(&pattern))
}

/// Returns whether a task reads the items of a map or writes its results. No other task may have such a resource.
pub(crate) fn is_file_task(resource: &Resource) -> bool {
    matches!(resource, Resource::Service { service, .. } if &**service == "s3")
}

/// A place in a definition that names a resource.
pub(crate) struct TaskSite<'a> {
    pub(crate) location: Location,
    pub(crate) resource: Resource,
    pub(crate) parameters: Option<&'a Template>,
}

/// Returns the tasks, compensations, readers and writers of a definition.
pub(crate) fn task_sites(machine: &StateMachine) -> Vec<TaskSite<'_>> {
    let mut sites = Vec::new();
    for (location, state) in states(machine) {
        let mut add = |field: &str, resource: Resource, parameters| {
            sites.push(TaskSite { location: location.field(field), resource, parameters });
        };

        match &state.kind {
            StateKind::Task(task) => {
                add("Resource", task.resource.clone(), state.parameters.as_ref());
                if let Some(undo) = &task.compensation {
                    add("Compensate", undo.resource.clone(), undo.parameters.as_ref());
                }
            }
            StateKind::Map(map) => {
                if let Some(reader) = &map.reader {
                    add("ItemReader", Resource::new(&reader.resource), reader.parameters.as_ref());
                }
                if let Some(Writer { resource: Some(resource), parameters, .. }) = &map.writer {
                    add("ResultWriter", Resource::new(resource), parameters.as_ref());
                }
            }
            _ => {}
        }
    }
    sites
}

fn states(machine: &StateMachine) -> impl Iterator<Item = (Location, &State)> {
    machine.flows().into_iter().flat_map(|(location, flow)| {
        flow.states.iter().map(move |(name, state)| (location.field("States").field(name), &**state))
    })
}

/// Returns the location of each resource of a definition that no cluster can call, with the reason.
pub(crate) fn unsupported_resources(machine: &StateMachine) -> Vec<(Location, String)> {
    let mut found = Vec::new();
    for (location, state) in states(machine) {
        let problems = match &state.kind {
            StateKind::Task(task) => [
                ("Resource", unsupported(&task.resource)),
                ("Compensate", task.compensation.as_ref().and_then(|compensation| unsupported(&compensation.resource))),
            ],
            StateKind::Map(map) => [
                ("ItemReader", map.reader.as_ref().and_then(unsupported_reader)),
                ("ResultWriter", map.writer.as_ref().and_then(|writer| unsupported_writer(map, writer))),
            ],
            _ => continue,
        };
        found.extend(problems.into_iter().filter_map(|(field, why)| Some((location.field(field), why?))));
    }
    found
}

fn unsupported_reader(reader: &Reader) -> Option<String> {
    let resource = Resource::new(&reader.resource);
    let action = resource.name().strip_prefix(FILE_PREFIX);
    match reader.config.input_type.as_deref() {
        _ if !matches!(action, Some("getObject" | "listObjectsV2")) => {
            Some(format!("items are read with {FILE_PREFIX}getObject or {FILE_PREFIX}listObjectsV2"))
        }
        _ if reader.config.loads_listed_files && action == Some("getObject") => {
            Some(format!("LOAD_AND_FLATTEN needs the resource {FILE_PREFIX}listObjectsV2"))
        }
        None | Some("JSON" | "JSONL" | "CSV") => None,
        Some(other) => Some(format!("items can't be read from {other}; use JSON, JSONL or CSV")),
    }
}

fn unsupported_writer(map: &Map, writer: &Writer) -> Option<String> {
    let is_put = |resource: &Arc<str>| Resource::new(resource).name().strip_prefix(FILE_PREFIX) == Some("putObject");
    if !map.distributed {
        return Some("only a map with the mode DISTRIBUTED has a ResultWriter".to_owned());
    }
    (!writer.resource.as_ref().is_none_or(is_put)).then(|| format!("results are written with {FILE_PREFIX}putObject"))
}
