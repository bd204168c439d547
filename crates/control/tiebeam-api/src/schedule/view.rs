use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::spec::ScheduleSpec;

/// A schedule with its next and its recent runs. Times are in milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ScheduleView {
    /// Its spec, without `paused`.
    pub spec: ScheduleSpec,
    /// Whether it starts its runs at present. `problem` tells why it is failing.
    pub state: ScheduleState,
    /// The version of its spec, from 1.
    pub version: u64,
    /// The user who applied that version.
    pub by: String,
    /// The time of that.
    pub at_ms: i64,
    /// Its pause, if it is paused.
    pub pause: Option<SchedulePause>,
    /// The reason why it is failing.
    pub problem: Option<String>,
    /// The times of its next runs; a list has only the first. A paused schedule has those that follow if it is resumed
    /// now.
    pub next_runs: Vec<ScheduleTime>,
    /// The number of runs that are due and haven't started yet.
    pub waiting: u64,
    /// The number of runs that its backfill has left, or 0. They aren't among the waiting ones.
    #[serde(default)]
    pub backfill_runs: u64,
    /// Its recent runs, the latest outcome first; a list has only that one.
    pub recent_runs: Vec<ScheduleRun>,
}

/// The state of a schedule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ScheduleState {
    /// It starts its runs.
    #[default]
    Active,
    /// It starts only the runs that are triggered or backfilled.
    Paused,
    /// A run is overdue, or its last run couldn't be started.
    Failing,
    /// It has no further run.
    Ended,
    /// It waits for the end of a restore or of a drill.
    Restoring,
}

/// The pause of a schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct SchedulePause {
    /// The user who paused it.
    pub by: String,
    /// The time of that, in milliseconds since 1970.
    pub at_ms: i64,
    /// The user's note.
    pub note: String,
}

/// The time of a run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ScheduleTime {
    /// In milliseconds since 1970.
    pub at_ms: i64,
    /// In the schedule's time zone, as in RFC 3339.
    pub local: String,
}

/// A run of a schedule, or consecutive runs that weren't started for the same reason. Times are in milliseconds since
/// 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ScheduleRun {
    /// The time at which it was due, or the last of them.
    pub due_ms: i64,
    /// The time of its outcome.
    pub at_ms: i64,
    /// Whether the run waits, has started, was skipped or was refused. `status` tells how its workflow is doing.
    pub outcome: RunOutcome,
    /// The number of runs.
    pub count: u64,
    /// The id of its workflow instance or of its command's run, which exists only if the run has started.
    pub id: String,
    /// The user who triggered it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub triggered_by: Option<String>,
    /// The reason why it hasn't started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The status of its instance or its command, if that is known. Lists leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status: Option<String>,
    /// What its instance waits for, such as `limit` or `code`. Lists leave it out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<String>,
    /// Whether its instance was cancelled and hasn't handled that yet. Lists leave it out.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_cancel_pending: bool,
}

/// The outcome of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum RunOutcome {
    /// It is stored, and hasn't started yet.
    #[default]
    Waiting,
    /// Its workflow instance has started, or the run of its command is stored.
    Started,
    /// A policy or a pause has left it out.
    Skipped,
    /// Its start was refused.
    Failed,
}

/// The result of applying a schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct AppliedSchedule {
    /// Whether the schedule is new or has changed.
    pub changed: bool,
    /// The schedule after the change, with its next runs.
    pub schedule: ScheduleView,
    /// Possible mistakes that didn't prevent the change, such as a `workflow_code` that no node has.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
}

impl fmt::Display for ScheduleState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl fmt::Display for RunOutcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}
