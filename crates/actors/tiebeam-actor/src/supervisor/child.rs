use std::time::Duration;

use tiebeam_world::{now, wall_clock_ms};

use super::ChildSpec;
use super::failures::Failures;
use crate::{ChildFailure, ChildInfo, ChildState, ChildStatus, ExitReason, Pid, Starter, System};

/// Selects how a child is stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Shutdown {
    /// Kills it.
    BrutalKill,
    /// Sends it a shutdown signal, and kills it if it has not ended after this time.
    Timeout(Duration),
    /// Sends it a shutdown signal and waits without a limit. For supervisors, which need as long as their children do.
    Infinity,
}

/// Counts the children of a supervisor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChildCounts {
    /// All children.
    pub specs: u64,
    /// Running children.
    pub active: u64,
    /// Children that are supervisors.
    pub supervisors: u64,
    /// Children that are not supervisors.
    pub workers: u64,
}

impl ChildCounts {
    pub(super) fn of(children: &[ChildInfo]) -> Self {
        let active = children.iter().filter(|child| matches!(child.state, ChildState::Running(_))).count() as u64;
        let supervisors = children.iter().filter(|child| child.is_supervisor).count() as u64;
        let specs = children.len() as u64;
        Self { specs, active, supervisors, workers: specs - supervisors }
    }
}

/// A child of a [`Supervisor`](super::Supervisor), which outlasts the restarts of its process.
pub(super) struct Child {
    pub(super) spec: ChildSpec,
    pub(super) state: ChildState,
    pub(super) failures: Failures,
    /// The tag of the timer that ends the pause before its restart.
    pub(super) pause_tag: Option<u64>,
}

impl Child {
    pub(super) fn new(spec: ChildSpec) -> Self {
        Self { spec, state: ChildState::Stopped, failures: Failures::default(), pause_tag: None }
    }

    /// Records a failure, after which the child is to be restarted.
    pub(super) fn record_failure(&mut self, reason: ExitReason) {
        self.state = ChildState::Restarting;
        self.failures.record(now(), ChildFailure { at_ms: wall_clock_ms(), reason });
    }

    /// Starts the child unless it is running.
    pub(super) async fn start(&mut self, starter: Starter) -> Result<Pid, ExitReason> {
        if let ChildState::Running(pid) = self.state {
            return Ok(pid);
        }

        let started = (self.spec.start)(starter).await;
        match &started {
            Ok(pid) => tracing::debug!(child = self.spec.id, %pid, "child started"),
            Err(_) => tracing::debug!(child = self.spec.id, "child did not start"),
        }

        self.state = match started {
            Ok(pid) => ChildState::Running(pid),
            Err(_) => ChildState::Stopped,
        };
        self.failures.started = if started.is_ok() { Some(now()) } else { None };
        self.pause_tag = None;
        started
    }

    /// Stops the child if it is running, and waits until it has ended.
    pub(super) async fn stop(&mut self, system: &System) {
        let state = std::mem::replace(&mut self.state, ChildState::Stopped);
        self.failures.started = None;
        self.pause_tag = None;

        if let ChildState::Running(pid) = state {
            let shutdown = self.spec.current_shutdown();
            tracing::debug!(child = self.spec.id, %pid, ?shutdown, "stopping a child");
            stop(system, pid, shutdown).await;
        }
    }

    pub(super) fn info(&self) -> ChildInfo {
        let ChildSpec { id, restart, is_supervisor, .. } = &self.spec;
        ChildInfo { id: id.clone(), state: self.state, restart: *restart, is_supervisor: *is_supervisor }
    }

    pub(super) fn status(&self) -> ChildStatus {
        let Failures { restarts, last, in_a_row, started } = self.failures.clone();
        ChildStatus {
            info: self.info(),
            restarts,
            last_failure: last,
            failures_in_a_row: in_a_row,
            started,
            starting: None,
        }
    }
}

/// Stops a process according to `shutdown` and waits until it has ended. The supervisor later ignores its exit signal.
pub(super) async fn stop(system: &System, pid: Pid, shutdown: Shutdown) {
    let mut ended = std::pin::pin!(system.wait(pid));

    match shutdown {
        Shutdown::BrutalKill => system.exit(pid, ExitReason::Kill),
        Shutdown::Infinity => system.exit(pid, ExitReason::Shutdown),
        Shutdown::Timeout(limit) => {
            system.exit(pid, ExitReason::Shutdown);
            if tiebeam_world::timeout(limit, &mut ended).await.is_ok() {
                return;
            }
            tracing::warn!(%pid, ?limit, "child did not stop in time: killed it");
            system.exit(pid, ExitReason::Kill);
        }
    }

    ended.await;
}
