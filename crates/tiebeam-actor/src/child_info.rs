//! What a supervisor publishes about its children.

use crate::Pid;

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

/// The run state of a child.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChildState {
    /// It runs.
    Running(Pid),
    /// Its restart failed and will be tried again.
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
