//! The records of deployments, and the decisions on where, how many and which version of their instances run.
//!
//! # Contract
//!
//! - Administrators change a [`Deployment`] through its methods, on any node, and store it if its key is unchanged.
//! - Each agent runs the [`Assignment`]s below [`keys::assignments_of`] its node, and sends a [`Report`] every
//!   [`REPORT_INTERVAL`] and after each change.
//! - The orchestrator gives records, reports and the time to one [`Planner`], and stores the [`Change`]s that it
//!   returns.
//!
//! Records and messages are JSON. A reader ignores fields that it doesn't know, except in a spec.
//!
//! # Invariants
//!
//! - The instances that may run on a node reserve at most its capacity, and its allow lists, labels and zone match.
//! - A healthy instance is stopped only after its replacement is healthy. The exceptions are exclusive instances,
//!   those that hand over their state, those with data on their node, and updates for which no node has room.
//! - An instance with a volume or a data directory starts only on the node that the stored record names for it, and
//!   after its predecessor has stopped. It stays there until it is released, even if that node no longer matches.
//! - An update stops such an instance only when its node has the new image or files.
//! - An instance of a module is upgraded in place, and never replaced because that has failed.
//! - A token becomes valid only for an assignment of the node that reports it, and ends with that instance.
//! - A [`Run`] of a command is assigned at most once: its assignment is deleted only after the stored record has ended
//!   or cancelled it. No instance of a version starts before the run of its `[pre_deploy]` has succeeded.
//! - An update ends: with the new version, or with the last good one.
//! - A new planner needs only the records and the next reports. Its timers begin anew, which only delays decisions.
//! - A planner that hears from no node replaces nothing.
//!
//! # What it does not do
//!
//! This crate has no IO and reads no clock. The planner avoids two copies of an exclusive instance on the nodes that
//! it hears from; only the agent's lease excludes a copy on a node that is split off. A version that isn't exclusive
//! takes no lease, so nothing excludes that.

mod allowed;
mod assignment;
mod change;
mod claims;
mod deployment;
pub mod keys;
mod message;
mod outline;
mod planner;
mod report;
mod resources;
mod run;
mod token_report;
mod workload;

pub use allowed::{Allowed, InvalidPattern, NotAllowed};
pub use assignment::{AssignedCommand, Assignment, AssignmentId, Cause, ModuleAssignment, Terms};
pub use change::{Change, Write};
pub use claims::{ClaimRefused, Claims, RouteClaim};
pub use deployment::{
    ChangeRefused, DataLocation, Deployment, FailedUpdate, NodeFailure, Probation, Rollout, Scaling, VERSIONS_KEPT,
    Version,
};
pub use message::{LOG_LINES_MAX, LogLine, LogRequest, Question, Request};
pub use outline::{Outline, Supply};
pub use planner::{
    Lag, LagSource, Planner, SCALE_DOWN_AFTER, STEP_INTERVAL, StoredToken, TokenChange, TokenEnd, Tokens,
};
pub use report::{
    CommandReport, InstanceDetails, InstanceReport, InstanceState, LOST_AFTER, Load, NodeProfile, REPORT_INTERVAL,
    Report,
};
pub use resources::Resources;
pub use run::{Run, RunEnd, RunOutcome, Runs, UNFINISHED_RUNS_MAX, command_spec};
pub use token_report::TokenReport;
pub use workload::describe_workload;
