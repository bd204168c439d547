//! What a supervisor publishes about its children.

use std::time::Duration;

use tiebeam_wire::Instant;

use crate::{ExitReason, Pid};

/// A child that fails right after its start. Only its restarts are slowed down.
pub(crate) const FAST_LOOP: CrashLoop = CrashLoop { tolerated: 3, stable_after: Duration::from_secs(1) };

/// A child that fails a little later each time, as after a timeout.
pub(crate) const SLOW_LOOP: CrashLoop = CrashLoop { tolerated: 10, stable_after: Duration::from_secs(10) };

/// A start that takes longer than this holds up the supervisor noticeably.
const START_STUCK_AFTER: Duration = Duration::from_secs(5);

/// Defines a kind of crash loop.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CrashLoop {
    /// The number of failures in a row that are no loop yet.
    pub(crate) tolerated: u32,
    /// A run of this length ends the row.
    pub(crate) stable_after: Duration,
}

/// Describes a child of a supervisor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChildInfo {
    /// The id of the child. For children of a [`DynamicSupervisor`](crate::DynamicSupervisor) it is the text of their
    /// pid.
    pub id: String,
    /// Whether it runs.
    pub state: ChildState,
    /// After which ends its supervisor restarts it.
    pub restart: Restart,
    /// Whether it is a supervisor.
    pub is_supervisor: bool,
}

/// A child of a supervisor, with its restarts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChildStatus {
    /// The id and the current state of the child.
    pub info: ChildInfo,
    /// How often the supervisor has restarted it because it had failed.
    pub restarts: u64,
    /// Its last failure, if any.
    pub last_failure: Option<ChildFailure>,
    /// The failures in a row that count for [`FAST_LOOP`] and for [`SLOW_LOOP`].
    pub(crate) failures_in_a_row: [u32; 2],
    pub(crate) started: Option<Instant>,
    /// When the start began that the supervisor waits for.
    pub(crate) starting: Option<Instant>,
}

impl ChildStatus {
    /// Returns whether the child is in a crash loop: it has failed more than three times without running for a second,
    /// or more than ten times without running for ten seconds, and has not run that long since.
    #[must_use]
    pub fn is_failing(&self) -> bool {
        let running_for = self.started.map(|started| tiebeam_world::now().since(started)).unwrap_or_default();
        let is_in = |(kind, count): (CrashLoop, u32)| count > kind.tolerated && running_for < kind.stable_after;
        self.info.state != ChildState::Stopped
            && [FAST_LOOP, SLOW_LOOP].into_iter().zip(self.failures_in_a_row).any(is_in)
    }

    /// Returns whether the supervisor has waited for the child's `init` for more than five seconds. It restarts no other
    /// child meanwhile. Only supervisors with [backoff](crate::SupervisorSpec::backoff) report this.
    #[must_use]
    pub fn is_stuck(&self) -> bool {
        self.starting.is_some_and(|since| tiebeam_world::now().since(since) > START_STUCK_AFTER)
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
