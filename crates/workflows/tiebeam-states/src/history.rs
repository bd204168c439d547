//! The history of an execution, event by event, as AWS Step Functions records it.

mod archive;

use std::sync::Arc;

use tiebeam_units::timestamp;

pub use self::archive::HistoryArchive;
use crate::value::{Fields, Value};

/// An event of an execution's history.
#[derive(Clone, Debug, PartialEq)]
pub struct HistoryEvent {
    /// Its number, from 1.
    pub id: u64,
    /// The id of its predecessor; 0 for none.
    pub previous: u64,
    /// When, in milliseconds since 1970.
    pub at_ms: i64,
    /// What happened.
    pub kind: HistoryKind,
}

/// The type and the details of an event.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the names are those of the history of AWS Step Functions")]
pub enum HistoryKind {
    ExecutionStarted {
        input: Value,
        role_arn: Arc<str>,
    },
    ExecutionSucceeded {
        output: Value,
    },
    ExecutionFailed {
        error: Option<Arc<str>>,
        cause: Option<Arc<str>>,
    },
    ExecutionTimedOut,
    ExecutionAborted {
        error: Option<Arc<str>>,
        cause: Option<Arc<str>>,
    },
    ExecutionRedriven {
        redrive_count: u64,
    },
    /// A state of the given type was entered.
    StateEntered {
        state_type: &'static str,
        name: Arc<str>,
        input: Value,
    },
    /// A state of the given type was left.
    StateExited {
        state_type: &'static str,
        name: Arc<str>,
        output: Value,
        assigned: Fields,
    },
    /// A state of the given type has ended with its branch or iteration.
    StateAborted {
        state_type: &'static str,
        name: Arc<str>,
    },
    EvaluationFailed {
        state: Arc<str>,
        error: Arc<str>,
        cause: Arc<str>,
        location: Option<Arc<str>>,
    },
    MapStateStarted {
        length: usize,
    },
    MapStateSucceeded,
    MapStateFailed,
    MapIterationStarted {
        name: Arc<str>,
        index: usize,
    },
    MapIterationSucceeded {
        name: Arc<str>,
        index: usize,
    },
    MapIterationFailed {
        name: Arc<str>,
        index: usize,
    },
    MapIterationAborted {
        name: Arc<str>,
        index: usize,
    },
    MapRunStarted {
        map_run_arn: String,
    },
    MapRunRedriven {
        map_run_arn: String,
        redrive_count: u64,
    },
    MapRunSucceeded,
    MapRunAborted {
        name: Arc<str>,
    },
    MapRunFailed {
        error: Option<Arc<str>>,
        cause: Option<Arc<str>>,
    },
    ParallelStateStarted,
    ParallelStateSucceeded,
    ParallelStateFailed,
    /// What happened to a task. The name of the event depends on the target.
    Task {
        target: TaskTarget,
        event: TaskEvent,
    },
    /// What happened to an attempt to undo the task of a state. AWS has no such event.
    Compensation {
        state: Arc<str>,
        event: CompensationEvent,
    },
}

/// What happened to an attempt to undo a task.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "the names are those of the events of tasks")]
pub enum CompensationEvent {
    Started { resource: Arc<str>, input: Value },
    Succeeded { output: Value },
    Failed { error: Option<Arc<str>>, cause: Option<Arc<str>> },
}

/// The kind of resource that does a task, as histories distinguish them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskTarget {
    /// A Lambda function.
    Lambda,
    /// An activity.
    Activity,
    /// A service, or anything else.
    Service {
        /// The service, which the events show as `resourceType`.
        resource_type: Arc<str>,
        /// The service's action, which the events show as `resource`.
        resource: Arc<str>,
    },
}

/// What happened to a task.
#[derive(Clone, Debug, PartialEq)]
#[expect(missing_docs, reason = "the names are those of the history of AWS Step Functions")]
pub enum TaskEvent {
    Scheduled {
        /// The whole name of the resource.
        resource: Arc<str>,
        input: Value,
        region: Arc<str>,
        timeout_seconds: Option<u64>,
        heartbeat_seconds: Option<u64>,
        credentials: Option<Value>,
    },
    Started {
        worker: Option<Arc<str>>,
    },
    Submitted {
        output: Value,
    },
    Succeeded {
        output: Value,
    },
    Failed {
        error: Option<Arc<str>>,
        cause: Option<Arc<str>>,
    },
    TimedOut {
        error: Arc<str>,
        cause: Option<Arc<str>>,
    },
}

impl HistoryEvent {
    /// The event as AWS Step Functions returns it from `GetExecutionHistory`; payloads are JSON text.
    #[must_use]
    pub fn to_value(&self) -> Value {
        let (name, details) = self.kind.describe();
        let mut fields = Fields::new();
        fields.insert("timestamp".into(), timestamp::format(self.at_ms).into());
        fields.insert("type".into(), name.as_str().into());
        fields.insert("id".into(), self.id.into());
        fields.insert("previousEventId".into(), self.previous.into());
        if let Some((key, details)) = details {
            fields.insert(key.into(), details.into());
        }
        fields.into()
    }
}

/// Collects the details of an event.
struct Details(Fields);

impl Details {
    fn new() -> Self {
        Self(Fields::new())
    }

    fn with(mut self, key: &str, value: impl Into<Value>) -> Self {
        self.0.insert(key.into(), value.into());
        self
    }

    fn with_some(self, key: &str, value: Option<impl Into<Value>>) -> Self {
        match value {
            Some(value) => self.with(key, value),
            None => self,
        }
    }

    /// Adds a payload as text, and marks it as not truncated.
    fn with_payload(self, key: &str, value: &Value) -> Self {
        let details = Value::object([("truncated", Value::from(value.as_str() == Some(archive::OMITTED)))]);
        self.with(key, value.to_string()).with(&format!("{key}Details"), details)
    }

    fn with_failure(self, error: Option<&Arc<str>>, cause: Option<&Arc<str>>) -> Self {
        self.with_some("error", error.cloned()).with_some("cause", cause.cloned())
    }
}

/// The type of an event, and its details with their key.
type Description = (String, Option<(String, Fields)>);

fn named(name: &str, details: Option<Details>) -> Description {
    let key = name[..1].to_lowercase() + &name[1..] + "EventDetails";
    (name.to_owned(), details.map(|details| (key, details.0)))
}

fn state(suffix: &str, state_type: &str, details: Details) -> Description {
    (format!("{state_type}State{suffix}"), Some((format!("state{suffix}EventDetails"), details.0)))
}

impl HistoryKind {
    /// Returns the name of the state that the event aborts. The event of AWS doesn't have it.
    #[must_use]
    pub fn aborted_state(&self) -> Option<Arc<str>> {
        match self {
            Self::StateAborted { name, .. } | Self::MapRunAborted { name } => Some(Arc::clone(name)),
            _ => None,
        }
    }

    fn describe(&self) -> Description {
        let iteration =
            |name: &Arc<str>, index: usize| Some(Details::new().with("name", Arc::clone(name)).with("index", index));
        let redrive =
            |arn: Option<&str>, count| Some(Details::new().with_some("mapRunArn", arn).with("redriveCount", count));

        match self {
            Self::ExecutionStarted { input, role_arn } => named(
                "ExecutionStarted",
                Some(Details::new().with_payload("input", input).with("roleArn", Arc::clone(role_arn))),
            ),
            Self::ExecutionSucceeded { output } => {
                named("ExecutionSucceeded", Some(Details::new().with_payload("output", output)))
            }
            Self::ExecutionFailed { error, cause } => {
                named("ExecutionFailed", Some(Details::new().with_failure(error.as_ref(), cause.as_ref())))
            }
            Self::ExecutionTimedOut => named("ExecutionTimedOut", Some(Details::new())),
            Self::ExecutionAborted { error, cause } => {
                named("ExecutionAborted", Some(Details::new().with_failure(error.as_ref(), cause.as_ref())))
            }
            Self::ExecutionRedriven { redrive_count } => named("ExecutionRedriven", redrive(None, *redrive_count)),
            Self::MapRunRedriven { map_run_arn: arn, redrive_count: count } => {
                named("MapRunRedriven", redrive(Some(arn), *count))
            }
            Self::StateEntered { state_type, name, input } => {
                state("Entered", state_type, Details::new().with("name", Arc::clone(name)).with_payload("input", input))
            }
            Self::StateExited { state_type, name, output, assigned } => {
                let mut details = Details::new().with("name", Arc::clone(name)).with_payload("output", output);
                if !assigned.is_empty() {
                    let texts = assigned.iter().map(|(name, value)| (Arc::clone(name), value.to_string().into()));
                    let not_truncated = Value::object([("truncated", Value::from(false))]);
                    details = details.with("assignedVariables", texts.collect::<Fields>());
                    details = details.with("assignedVariablesDetails", not_truncated);
                }
                state("Exited", state_type, details)
            }
            Self::StateAborted { state_type, .. } => (format!("{state_type}StateAborted"), None),
            Self::EvaluationFailed { state, error, cause, location } => {
                let details = Details::new().with_failure(Some(error), Some(cause)).with("state", Arc::clone(state));
                named("EvaluationFailed", Some(details.with_some("location", location.clone())))
            }
            Self::MapStateStarted { length } => named("MapStateStarted", Some(Details::new().with("length", *length))),
            Self::MapStateSucceeded => named("MapStateSucceeded", None),
            Self::MapStateFailed => named("MapStateFailed", None),
            Self::MapIterationStarted { name, index } => named("MapIterationStarted", iteration(name, *index)),
            Self::MapIterationSucceeded { name, index } => named("MapIterationSucceeded", iteration(name, *index)),
            Self::MapIterationFailed { name, index } => named("MapIterationFailed", iteration(name, *index)),
            Self::MapIterationAborted { name, index } => named("MapIterationAborted", iteration(name, *index)),
            Self::MapRunStarted { map_run_arn } => {
                named("MapRunStarted", Some(Details::new().with("mapRunArn", map_run_arn.as_str())))
            }
            Self::MapRunSucceeded => named("MapRunSucceeded", None),
            Self::MapRunAborted { .. } => named("MapRunAborted", None),
            Self::MapRunFailed { error, cause } => {
                named("MapRunFailed", Some(Details::new().with_failure(error.as_ref(), cause.as_ref())))
            }
            Self::ParallelStateStarted => named("ParallelStateStarted", None),
            Self::ParallelStateSucceeded => named("ParallelStateSucceeded", None),
            Self::ParallelStateFailed => named("ParallelStateFailed", None),
            Self::Task { target, event } => {
                named(&format!("{}{}", target.prefix(), event.name()), event.details(target))
            }
            Self::Compensation { state, event } => {
                let (name, details) = event.describe(Details::new().with("state", Arc::clone(state)));
                named(name, Some(details))
            }
        }
    }
}

impl TaskTarget {
    /// Returns the prefix of the names of its events.
    const fn prefix(&self) -> &'static str {
        match self {
            Self::Lambda => "LambdaFunction",
            Self::Activity => "Activity",
            Self::Service { .. } => "Task",
        }
    }
}

impl CompensationEvent {
    fn describe(&self, details: Details) -> (&'static str, Details) {
        match self {
            Self::Started { resource, input } => {
                let details = details.with("resource", Arc::clone(resource)).with_payload("input", input);
                ("CompensationStarted", details)
            }
            Self::Succeeded { output } => ("CompensationSucceeded", details.with_payload("output", output)),
            Self::Failed { error, cause } => {
                ("CompensationFailed", details.with_failure(error.as_ref(), cause.as_ref()))
            }
        }
    }
}

impl TaskEvent {
    const fn name(&self) -> &'static str {
        match self {
            Self::Scheduled { .. } => "Scheduled",
            Self::Started { .. } => "Started",
            Self::Submitted { .. } => "Submitted",
            Self::Succeeded { .. } => "Succeeded",
            Self::Failed { .. } => "Failed",
            Self::TimedOut { .. } => "TimedOut",
        }
    }

    fn details(&self, target: &TaskTarget) -> Option<Details> {
        let service = match target {
            TaskTarget::Service { resource_type, resource } => Some((resource_type, resource)),
            _ => None,
        };
        let details = Details::new()
            .with_some("resourceType", service.map(|(resource_type, _)| Arc::clone(resource_type)))
            .with_some("resource", service.map(|(_, resource)| Arc::clone(resource)));

        Some(match self {
            Self::Scheduled { resource, input, region, timeout_seconds, heartbeat_seconds, credentials } => {
                let details = details
                    .with_some("timeoutInSeconds", *timeout_seconds)
                    .with_some("heartbeatInSeconds", *heartbeat_seconds)
                    .with_some("taskCredentials", credentials.clone());
                if service.is_some() {
                    details.with("parameters", input.to_string()).with("region", Arc::clone(region))
                } else {
                    details.with("resource", Arc::clone(resource)).with_payload("input", input)
                }
            }
            Self::Started { worker } => match target {
                TaskTarget::Lambda => return None,
                _ => details.with_some("workerName", worker.clone()),
            },
            Self::Submitted { output } | Self::Succeeded { output } => details.with_payload("output", output),
            Self::Failed { error, cause } => details.with_failure(error.as_ref(), cause.as_ref()),
            Self::TimedOut { error, cause } => details.with_failure(Some(error), cause.as_ref()),
        })
    }
}
