//! Parsed definitions of state machines.

mod attributes;
mod choice;
mod fields;
mod links;
mod map;
mod max_events;
mod newer;
mod parser;
mod problem;
mod reference;
mod resource;
mod template;

use std::sync::Arc;

use indexmap::IndexMap;

pub use tiebeam_secrets::redacted_url;

pub use self::attributes::{SEARCH_ATTRIBUTES, search_attributes};
pub use self::choice::{Comparison, Condition, Rule, Test};
pub use self::map::{Batcher, Map, Reader, ReaderConfig, ResultForm, Writer};
pub use self::max_events::{MAX_EVENTS, events_max};
pub use self::newer::{find_immediate_retry, find_newer_syntax};
pub use self::problem::{Location, Problem, ProblemCode, Severity, Step};
pub use self::reference::reference_text;
pub use self::resource::Resource;
pub use self::template::{Operand, OperandValue, QueryLanguage, Source, Template};
use crate::value::Value;

/// A state machine in Amazon States Language.
#[derive(Clone, Debug, PartialEq)]
pub struct StateMachine {
    /// `Comment`
    pub comment: Option<Arc<str>>,
    /// Seconds after which an execution fails with `States.Timeout`.
    pub timeout_seconds: Option<u64>,
    /// The states at the top level. Branches and processors of maps have flows of their own.
    pub flow: Arc<Flow>,
}

/// A set of connected states: those of a machine, of a branch or of a map's processor.
#[derive(Clone, Debug, PartialEq)]
pub struct Flow {
    /// `StartAt`: the name of the state that is entered first.
    pub start_at: Arc<str>,
    /// All states by name, in the order they were written.
    pub states: IndexMap<Arc<str>, Arc<State>>,
}

/// A state, with the fields that several types of states share.
#[derive(Clone, Debug, PartialEq)]
pub struct State {
    /// The state's key in `States`, by which `Next` and the history refer to it.
    pub name: Arc<str>,
    /// `Comment`
    pub comment: Option<Arc<str>>,
    /// Language of its expressions.
    pub language: QueryLanguage,
    /// What it does.
    pub kind: StateKind,
    /// `InputPath`
    pub input_path: Selector,
    /// `Parameters` or `Arguments`
    pub parameters: Option<Template>,
    /// `ResultSelector`
    pub result_selector: Option<Template>,
    /// `ResultPath`; none discards the result.
    pub result_path: Option<Source>,
    /// `OutputPath`
    pub output_path: Selector,
    /// `Output`
    pub output: Option<Template>,
    /// `Assign`
    pub assign: Option<Template>,
    /// `Retry`
    pub retry: Vec<Retrier>,
    /// `Catch`
    pub catch: Vec<Catcher>,
    /// `Next`; none ends the flow.
    pub next: Option<Arc<str>>,
}

/// The part of a value that `InputPath` or `OutputPath` selects.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Selector {
    /// The whole value. This is the default.
    #[default]
    All,
    /// An empty object, because the field is null.
    Nothing,
    /// The value that the path selects.
    Source(Source),
}

/// What a state does.
#[derive(Clone, Debug, PartialEq)]
pub enum StateKind {
    /// Passes its input on, or a result.
    Pass {
        /// `Result`
        result: Option<Value>,
    },
    /// Calls an external resource.
    Task(Box<Task>),
    /// Continues with the state that the first matching rule names.
    Choice {
        /// `Choices`
        rules: Vec<Rule>,
        /// `Default`
        default: Option<Arc<str>>,
    },
    /// Waits.
    Wait(Wait),
    /// Ends the flow successfully.
    Succeed,
    /// Ends the execution with an error.
    Fail {
        /// `Error` or `ErrorPath`
        error: Option<Operand>,
        /// `Cause` or `CausePath`
        cause: Option<Operand>,
    },
    /// Runs several flows at once.
    Parallel {
        /// `Branches`
        branches: Vec<Arc<Flow>>,
    },
    /// Runs a flow for each item.
    Map(Box<Map>),
}

impl StateKind {
    /// Returns the name of the type in definitions.
    #[must_use]
    pub const fn name(&self) -> &'static str {
        match self {
            Self::Pass { .. } => "Pass",
            Self::Task(_) => "Task",
            Self::Choice { .. } => "Choice",
            Self::Wait(_) => "Wait",
            Self::Succeed => "Succeed",
            Self::Fail { .. } => "Fail",
            Self::Parallel { .. } => "Parallel",
            Self::Map(_) => "Map",
        }
    }
}

/// A call of an external resource.
#[derive(Clone, Debug, PartialEq)]
pub struct Task {
    /// The resource that runs the task.
    pub resource: Resource,
    /// `TimeoutSeconds`
    pub timeout_seconds: Option<Operand>,
    /// `HeartbeatSeconds`
    pub heartbeat_seconds: Option<Operand>,
    /// `Credentials`
    pub credentials: Option<Template>,
    /// `Compensate`
    pub compensation: Option<Compensation>,
}

/// Undoes a task if the execution fails after the task had or may have had an effect. This is an extension of the
/// language.
#[derive(Clone, Debug, PartialEq)]
pub struct Compensation {
    /// The resource that undoes the task.
    pub resource: Resource,
    /// The template of its input. The template gets an object with the task's `Input`, its `Output`, which is null if
    /// the outcome is unknown, and its idempotency `Key`. Without a template, the input is this object.
    pub parameters: Option<Template>,
    /// How long an attempt may take, in seconds.
    pub timeout_seconds: Option<u64>,
    /// When it is tried again.
    pub retry: Vec<Retrier>,
}

/// How long to wait.
#[derive(Clone, Debug, PartialEq)]
pub enum Wait {
    /// A number of seconds.
    Seconds(Operand),
    /// Until a time.
    Timestamp(Operand),
}

/// One entry of `Retry`.
#[derive(Clone, Debug, PartialEq)]
pub struct Retrier {
    /// The names of the errors that it matches.
    pub error_equals: Vec<Arc<str>>,
    /// Seconds before the first retry. Default: 1.
    pub interval_seconds: u64,
    /// Maximum number of retries. Default: 3.
    pub max_attempts: u64,
    /// The factor by which the interval grows with each retry. Default: 2.
    pub backoff_rate: f64,
    /// Longest interval in seconds.
    pub max_delay_seconds: Option<u64>,
    /// Whether the interval is a random time between zero and its full length.
    pub full_jitter: bool,
}

impl Retrier {
    /// Returns the default retrier of compensations: it retries after any error, for about five minutes.
    pub(crate) fn default_for_compensations() -> Self {
        Self {
            error_equals: vec![crate::failure::names::ALL.into()],
            interval_seconds: 1,
            max_attempts: 10,
            backoff_rate: 2.0,
            max_delay_seconds: Some(60),
            full_jitter: false,
        }
    }
}

/// One entry of `Catch`.
#[derive(Clone, Debug, PartialEq)]
pub struct Catcher {
    /// The names of the errors that it matches.
    pub error_equals: Vec<Arc<str>>,
    /// `Next`: the name of the state at which the flow continues after a caught error.
    pub next: Arc<str>,
    /// `ResultPath`; none discards the error.
    pub result_path: Option<Source>,
    /// `Output`
    pub output: Option<Template>,
    /// `Assign`
    pub assign: Option<Template>,
}

impl StateMachine {
    /// Returns all flows with their locations: those of the machine, of branches and of processors, at any depth.
    #[must_use]
    pub fn flows(&self) -> Vec<(Location, &Flow)> {
        let mut flows: Vec<(Location, &Flow)> = vec![(Location::default(), &self.flow)];
        let mut next = 0;
        while let Some((location, flow)) = flows.get(next).cloned() {
            next += 1;
            for (name, state) in &flow.states {
                let location = location.field("States").field(name);
                match &state.kind {
                    StateKind::Parallel { branches } => {
                        let branches = branches.iter().enumerate();
                        flows.extend(branches.map(|(at, flow)| (location.field("Branches").index(at), &**flow)));
                    }
                    StateKind::Map(map) => flows.push((location.field(map.processor_field), &map.processor)),
                    _ => {}
                }
            }
        }
        flows
    }

    /// Returns the problems that the machine has as an EXPRESS state machine, whose executions are short.
    #[must_use]
    pub fn express_problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        for (location, flow) in self.flows() {
            for (name, state) in &flow.states {
                let StateKind::Task(task) = &state.kind else { continue };
                let what = match &task.resource {
                    Resource::Activity(_) => "Activity ARN",
                    resource if resource.waits_for_job() => "'.sync' service integration",
                    resource if resource.waits_for_token() => "'.waitForTaskToken' service integration ",
                    _ => continue,
                };

                problems.push(Problem {
                    code: ProblemCode::SchemaValidationFailed,
                    severity: Severity::Error,
                    location: location.field("States").field(name).field("Resource"),
                    message: format!("Express state machine does not support {what}"),
                });
            }
        }
        problems
    }
}
