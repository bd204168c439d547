//! Errors of executions: those that definitions can retry and catch, and those that end the execution.

use std::sync::Arc;

use crate::execution::Revision;
use crate::value::Value;

/// The names of errors that the interpreter itself reports.
pub mod names {
    #[doc(hidden)]
    pub use crate::deprecated::failure_names::*;

    /// Matches any error but [`RUNTIME`].
    pub const ALL: &str = "States.ALL";
    /// A payload is larger than allowed.
    pub const DATA_LIMIT_EXCEEDED: &str = "States.DataLimitExceeded";
    /// A distributed map had more failures than tolerated.
    pub const EXCEED_TOLERATED_FAILURE_THRESHOLD: &str = "States.ExceedToleratedFailureThreshold";
    /// A task sent no heartbeat in time.
    pub const HEARTBEAT_TIMEOUT: &str = "States.HeartbeatTimeout";
    /// The prefix of errors for HTTP responses with another status than 2xx. The status follows.
    pub const HTTP_STATUS_PREFIX: &str = "States.Http.StatusCode.";
    /// An intrinsic function refused its arguments.
    pub const INTRINSIC_FAILURE: &str = "States.IntrinsicFailure";
    /// The items of a map can't be read.
    pub const ITEM_READER_FAILED: &str = "States.ItemReaderFailed";
    /// No rule of a choice holds, and there is no default.
    pub const NO_CHOICE_MATCHED: &str = "States.NoChoiceMatched";
    /// A task may not call its resource.
    pub const PERMISSIONS: &str = "States.Permissions";
    /// A JSONata expression failed.
    pub const QUERY_EVALUATION_ERROR: &str = "States.QueryEvaluationError";
    /// A result can't be inserted at the `ResultPath`.
    pub const RESULT_PATH_MATCH_FAILURE: &str = "States.ResultPathMatchFailure";
    /// The results of a map can't be written.
    pub const RESULT_WRITER_FAILED: &str = "States.ResultWriterFailed";
    /// The definition doesn't fit the data. Can't be caught.
    pub const RUNTIME: &str = "States.Runtime";
    /// Matches any error of a task but a timeout.
    pub const TASK_FAILED: &str = "States.TaskFailed";
    /// A task or an execution took too long.
    pub const TIMEOUT: &str = "States.Timeout";
}

/// The errors of a function or a durable actor that has given no answer of its own.
const UNANSWERED: [&str; 5] = [
    "Lambda.ServiceException",
    "Lambda.SdkClientException",
    "Lambda.AWSLambdaException",
    "Lambda.Unknown",
    "Durable.Unavailable",
];

/// Why a state failed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Failure {
    /// The name of the error.
    pub error: Option<Arc<str>>,
    /// A human-readable description of the failure.
    pub cause: Option<Arc<str>>,
    /// For errors of JSONata: the field with the failed expression, if known.
    pub(crate) jsonata_field: Option<Option<Arc<str>>>,
    /// Whether a heartbeat was missed. Such an error counts as a timeout, and can also be caught by a name of its own.
    missed_heartbeat: bool,
    /// Whether the interpreter reported the error and hasn't added the name of the state yet.
    lacks_state_name: bool,
}

impl Failure {
    pub(crate) fn new(error: &str, cause: impl Into<Arc<str>>) -> Self {
        Self {
            error: Some(error.into()),
            cause: Some(cause.into()),
            jsonata_field: None,
            missed_heartbeat: false,
            lacks_state_name: true,
        }
    }

    /// An error that a task or a definition reports.
    pub(crate) const fn reported(error: Option<Arc<str>>, cause: Option<Arc<str>>) -> Self {
        Self { error, cause, jsonata_field: None, missed_heartbeat: false, lacks_state_name: false }
    }

    /// A task took too long, or sent no heartbeat in time.
    pub(crate) fn timeout(missed_heartbeat: bool) -> Self {
        Self { missed_heartbeat, ..Self::reported(Some(names::TIMEOUT.into()), None) }
    }

    /// A payload is larger than allowed.
    pub(crate) fn too_large(what: &str, name: &str) -> Self {
        let cause = format!(
            "The state/task '{name}' returned a {what} with a size exceeding the maximum number of bytes service limit."
        );
        Self::reported(Some(names::DATA_LIMIT_EXCEEDED.into()), Some(cause.into()))
    }

    /// Adds the state in which the interpreter found the error; true if that was new.
    pub(crate) fn add_state(&mut self, state: &str, entered_event: u64) -> bool {
        let lacks_state_name = std::mem::take(&mut self.lacks_state_name);
        if lacks_state_name {
            let cause = self.cause.take().unwrap_or_default();
            let prefix = format!(
                "An error occurred while executing the state '{state}' (entered at the event id #{entered_event})"
            );
            self.cause = Some(format!("{prefix}. {cause}").into());
        }
        lacks_state_name
    }

    pub(crate) fn runtime(cause: impl Into<Arc<str>>) -> Self {
        Self::new(names::RUNTIME, cause)
    }

    /// An error of JSONata. `location` is the field it happened in.
    pub(crate) fn evaluation(cause: impl Into<Arc<str>>, location: Option<&str>) -> Self {
        Self { jsonata_field: Some(location.map(Arc::from)), ..Self::new(names::QUERY_EVALUATION_ERROR, cause) }
    }

    /// Whether no state can retry or catch the error.
    pub(crate) fn is_fatal(&self) -> bool {
        self.error.as_deref() == Some(names::RUNTIME)
    }

    /// Returns whether one of `names`, of a retrier or catcher, matches this error.
    pub(crate) fn is_one_of(&self, names: &[Arc<str>]) -> bool {
        let error = self.error.as_deref().unwrap_or_default();
        !self.is_fatal()
            && names.iter().any(|name| match &**name {
                names::ALL => true,
                names::TASK_FAILED => error != names::TIMEOUT,
                names::HEARTBEAT_TIMEOUT if self.missed_heartbeat => true,
                name => name == error,
            })
    }

    /// Whether a task that failed with this error may have had an effect. An error that the service named itself, or a
    /// refused request, means that it had none.
    pub(crate) fn may_have_had_effect(&self, revision: Revision) -> bool {
        let error = self.error.as_deref().unwrap_or_default();
        match error.strip_prefix(names::HTTP_STATUS_PREFIX) {
            // A request that timed out at the endpoint may have been carried out.
            Some(status) => !status.starts_with('4') || status == "408",
            None => error.starts_with("States.") || (revision > Revision::First && UNANSWERED.contains(&error)),
        }
    }

    /// Returns the error output that a catcher receives.
    pub(crate) fn to_value(&self) -> Value {
        let text = |text: &Option<Arc<str>>| text.clone().map_or(Value::Null, Value::from);
        let cause = match (self.error.as_deref(), &self.cause) {
            (Some(names::TIMEOUT), None) => "".into(),
            (_, cause) => text(cause),
        };
        Value::object([("Error", text(&self.error)), ("Cause", cause)])
    }
}
