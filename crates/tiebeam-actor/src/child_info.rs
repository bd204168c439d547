//! What a supervisor publishes about its children.

use std::time::Duration;

use tiebeam_wire::Instant;

use crate::{ExitReason, Pid};

/// A child that has run for this long has started well, so its earlier failures no longer count.
pub(crate) const STABLE_AFTER: Duration = Duration::from_secs(1);

/// The number of failures in a row after which a child is still restarted without a pause.
pub(crate) const FAILURES_TOLERATED: u32 = 3;

/// Describes a child of a supervisor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChildInfo {
    /// The id of the child. For children of a [`DynamicSupervisor`](crate::DynamicSupervisor) it is the text of their
    /// pid.
    pub id: String,
    /// Whether it runs.
    pub state: ChildState,
    /// Its restart policy.
    pub restart: Restart,
    /// Whether it is a supervisor.
    pub is_supervisor: bool,
}

/// A child of a supervisor, with its restarts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChildStatus {
    /// The child.
    pub info: ChildInfo,
    /// How often the supervisor has restarted it because it had failed.
    pub restarts: u64,
    /// Its last failure, if any.
    pub last_failure: Option<ChildFailure>,
    pub(crate) failures_in_a_row: u32,
    pub(crate) started: Option<Instant>,
}

impl ChildStatus {
    /// Returns whether the child is in a crash loop: it has failed more than three times in a row, and has not run for
    /// a second since.
    #[must_use]
    pub fn is_failing(&self) -> bool {
        let is_stable = self.started.is_some_and(|started| tiebeam_world::now().since(started) >= STABLE_AFTER);
        self.failures_in_a_row > FAILURES_TOLERATED && !is_stable && self.info.state != ChildState::Stopped
    }
}

/// An end of a child that led to a restart, or a start that failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ChildFailure {
    /// When it happened, in milliseconds since 1970.
    pub at_ms: i64,
    /// Why the child ended or didn't start.
    pub reason: ExitReason,
}

/// The run state of a child.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChildState {
    /// It runs.
    Running(Pid),
    /// It waits for its restart, because the last one failed or because its supervisor backs off.
    Restarting,
    /// It has ended, and runs again only after an explicit restart.
    Stopped,
}

/// Selects when a child is restarted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Restart {
    /// Always.
    Permanent,
    /// Only after an abnormal end.
    Transient,
    /// Never. Its spec is removed when it ends.
    Temporary,
}
