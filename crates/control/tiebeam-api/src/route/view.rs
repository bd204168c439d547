use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::spec::RouteSpec;
use crate::{LossView, RecordPosition, UnansweredNode};

/// A route with its progress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RouteView {
    /// The name in the route's spec, by which other operations select it.
    pub name: String,
    /// Its source, such as `topic orders`.
    pub from: String,
    /// Its target, without path and query.
    pub to: String,
    /// Whether it sends records at present. `last_error` tells why it fails.
    pub state: RouteState,
    /// Its version, from 1.
    pub version: u64,
    /// The user who applied that version.
    pub by: String,
    /// The time of that, in milliseconds since 1970.
    pub at_ms: i64,
    /// The consumer group that holds its offsets.
    pub group: String,
    /// The records that it hasn't finished; none if a partition doesn't answer.
    pub lag: Option<u64>,
    /// The records that were deleted before it had finished them, in the partitions that have answered.
    #[serde(default)]
    pub lost: Vec<LossView>,
    /// The topic that gets the records which can't be sent.
    pub dead_letter_topic: String,
    /// The dead letters that haven't been sent again; none if their topic doesn't answer.
    pub dead_letters: Option<u64>,
    /// The last failure that a running core remembers.
    pub last_error: Option<RouteFailure>,
    /// The cores that didn't answer, so that their failures are missing.
    pub unanswered: Vec<UnansweredNode>,
}

/// The state of a route.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RouteState {
    /// A core doesn't run its newest version yet.
    #[default]
    Starting,
    /// It sends records.
    Running,
    /// Its source can't be read, or records wait and its last attempt has failed.
    Failing,
    /// It is paused.
    Paused,
}

/// A failure of a route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RouteFailure {
    /// The time, in milliseconds since 1970.
    pub at_ms: i64,
    /// The name of the node.
    pub node: String,
    /// What has failed and why, as text for people.
    pub error: String,
    /// The record whose attempt has failed; none for other failures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub record: Option<RecordPosition>,
}

/// The result of applying a route.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AppliedRoute {
    /// Its version, from 1.
    pub version: u64,
    /// Whether that version is new.
    pub changed: bool,
    /// Possible mistakes that didn't prevent the change.
    pub warnings: Vec<String>,
}

/// A route to try, with the records to try it on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RouteTest {
    /// The route, which need not be applied.
    pub route: RouteSpec,
    /// The values of the records, at most 100. Default: recent records of the route's source.
    #[serde(default)]
    pub values: Vec<String>,
}

/// The result of trying a route on one record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct RouteTestResult {
    /// The record's partition; 0 for a given value.
    pub partition: u32,
    /// The record's offset, or the number of a given value.
    pub offset: u64,
    /// Whether the record would be sent.
    pub outcome: RouteOutcome,
    /// The beginning of the value that would be sent, or the error.
    pub output: String,
}

/// The decision of a route about a record.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RouteOutcome {
    /// It goes to the target.
    #[default]
    Sent,
    /// The filter or the list of kinds leaves it out.
    Filtered,
    /// An expression fails, so it becomes a dead letter.
    Failed,
}

impl RouteTest {
    /// Describes a test with these values, or without any on recent records.
    #[must_use]
    pub const fn new(route: RouteSpec, values: Vec<String>) -> Self {
        Self { route, values }
    }
}

impl RouteState {
    /// Returns the state's name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Starting => "starting",
            Self::Running => "running",
            Self::Failing => "failing",
            Self::Paused => "paused",
        }
    }
}

impl RouteOutcome {
    /// Returns the outcome's name.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Sent => "sent",
            Self::Filtered => "filtered",
            Self::Failed => "failed",
        }
    }
}
