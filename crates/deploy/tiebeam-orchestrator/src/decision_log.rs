//! Explains the planner's decisions in the debug log. The planner itself is pure logic, and logs nothing.

use std::collections::BTreeMap;

use tiebeam_api::deployment::{DeploymentState, DeploymentView, HostView};
use tiebeam_deployments::{Assignment, Change, Deployment, Planner, Rollout};
use tracing::{Level, Span};

/// Remembers what it has logged about deployments and nodes, so that only changes get a line.
#[derive(Default)]
pub(crate) struct DecisionLog {
    /// The state of each deployment, and what it waits for.
    deployments: BTreeMap<String, (DeploymentState, String)>,
    hosts: BTreeMap<u64, HostState>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct HostState {
    is_up: bool,
    is_draining: bool,
}

impl DecisionLog {
    /// Logs the nodes and deployments whose state differs from the last call. Does nothing while the level is off.
    pub(crate) fn log_states(&mut self, planner: &Planner) {
        if !tracing::enabled!(Level::DEBUG) {
            // Forget the logged states, so that all are logged once when the level is turned on.
            *self = Self::default();
            return;
        }

        self.log_hosts(planner);
        self.log_deployments(planner);
    }

    fn log_hosts(&mut self, planner: &Planner) {
        let before = std::mem::take(&mut self.hosts);
        for HostView { node, name, up, draining, .. } in planner.hosts() {
            let state = HostState { is_up: up, is_draining: draining };
            if before.get(&node) != Some(&state) {
                tracing::debug!(node, %name, up, draining, "state of a node for instances has changed");
            }
            self.hosts.insert(node, state);
        }
    }

    fn log_deployments(&mut self, planner: &Planner) {
        let before = std::mem::take(&mut self.deployments);
        for DeploymentView { name, state, waiting_for, version, healthy, desired, .. } in planner.views() {
            let is_known = before.get(&name).is_some_and(|(was, waited)| *was == state && *waited == waiting_for);
            if !is_known {
                let _span = span(&name).entered();
                tracing::debug!(deployment = %name, %state, version, healthy, desired, %waiting_for, "state changed");
            }
            self.deployments.insert(name, (state, waiting_for));
        }
    }
}

/// Logs a change that was sent to the key store.
pub(crate) fn log_change(change: &Change) {
    match change {
        Change::Assign(assignment) if assignment.run().is_some() => log_command(assignment, "command is to run"),
        Change::Unassign(assignment) if assignment.run().is_some() => {
            log_command(assignment, "command has ended, or is to stop");
        }
        Change::Assign(assignment) if assignment.is_waiting => {
            log_assignment(assignment, "instance has a node, and waits for its turn or for its predecessor to stop");
        }
        Change::Assign(assignment) => log_assignment(assignment, "instance is to run"),
        Change::Amend(assignment) => log_assignment(assignment, "instance has new terms for its next start"),
        Change::Unassign(assignment) => log_assignment(assignment, "instance is to stop"),
        Change::Update { deployment, .. } => log_record(deployment),
        Change::Remove { name, .. } => {
            let _span = span(name).entered();
            tracing::debug!(deployment = %name, "deleted deployment is removed: no node reports an instance of it");
        }
    }
}

fn log_assignment(assignment: &Assignment, decision: &str) {
    let Assignment { id, node, deployment, instance, version, cause, .. } = assignment;
    let _span = span(deployment).entered();
    tracing::debug!(%deployment, instance, assignment = %id, %node, version, assigned_because = %cause, "{decision}");
}

fn log_command(assignment: &Assignment, decision: &str) {
    let Assignment { id, node, deployment, version, .. } = assignment;
    let _span = span(deployment).entered();
    tracing::debug!(%deployment, run = assignment.run(), assignment = %id, %node, version, "{decision}");
}

fn log_record(record: &Deployment) {
    let _span = span(&record.name).entered();
    tracing::debug!(
        deployment = %record.name,
        version = record.target.number,
        is_rolled_out = record.rollout == Rollout::Done,
        is_on_probation = record.probation.is_some(),
        count = ?record.count(),
        avoided = ?record.failures,
        "planner changes the record of a deployment"
    );
}

fn span(deployment: &str) -> Span {
    tracing::debug_span!("deployment", deployment)
}
