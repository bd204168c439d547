//! Records the events of deployments.

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tiebeam_admin::Call;
use tiebeam_api::deployment::{AppliedView, DeploymentState, DeploymentView};
use tiebeam_deployments::{Assignment, Change, FailedUpdate};
use tiebeam_events::Event;
use tiebeam_subsystem::{Context, Occurrence};

/// A new version didn't become healthy.
///
/// Data: `deployment`, `version`, `reason`.
const UPDATE_FAILED_EVENT: &str = "deployment.update-failed";

/// A deployment has reached the state `running`.
///
/// Gathered data: `deployments`.
const RUNNING_EVENT: &str = "deployment.running";

/// A deployment has reached the state `degraded`.
///
/// Gathered data: `deployments`.
const DEGRADED_EVENT: &str = "deployment.degraded";

/// Instances were assigned to a node.
///
/// Gathered data: `instances`, `deployment`, `version`, `cause`.
const ASSIGNED_EVENT: &str = "deployment.assigned";

/// Assignments of instances have ended.
///
/// Gathered data: `instances`, `deployment`, `version`.
const UNASSIGNED_EVENT: &str = "deployment.unassigned";

/// Records a caller's change of the deployment `name`, if it has changed anything.
pub(crate) fn record_request(context: &Context, call: &Call, kind: &str, name: &str, applied: &AppliedView) {
    if applied.changed {
        let data = json!({ "deployment": name, "version": applied.version, "by": call.caller().name() });
        context.events.record_system(Event::new(kind).data(&data));
    }
}

pub(crate) fn record_failed_update(context: &Context, name: &str, FailedUpdate { version, reason }: &FailedUpdate) {
    let data = json!({ "deployment": name, "version": version, "reason": reason });
    context.events.record_system(Event::new(UPDATE_FAILED_EVENT).data(&data));
}

/// Records a stored decision of the planner about an instance.
pub(crate) fn record_placement(context: &Context, change: &Change) {
    let (kind, Assignment { deployment, instance, version, .. }, cause) = match change {
        Change::Assign(assignment) | Change::Unassign(assignment) if assignment.run().is_some() => return,
        Change::Assign(assignment) if !assignment.is_waiting => {
            (ASSIGNED_EVENT, assignment, Some(assignment.cause.to_string()))
        }
        Change::Unassign(assignment) => (UNASSIGNED_EVENT, assignment, None),
        _ => return,
    };
    let instance = format!("{deployment}/{instance}");
    let series = format!("{deployment} {version} {cause:?}");
    let mut details = json!({ "deployment": deployment, "version": version });
    if let Some(cause) = cause {
        details["cause"] = cause.into();
    }
    context.aggregator.add(Occurrence::new(kind, "instances", &instance).in_series(&series), details);
}

/// The states of the deployments at the last summary of this leadership; none before the first.
#[derive(Default)]
pub(crate) struct StateChanges(Option<BTreeMap<String, DeploymentState>>);

impl StateChanges {
    /// Records the deployments that have become running or degraded.
    pub(crate) fn record<'a>(&mut self, context: &Context, views: impl Iterator<Item = &'a DeploymentView>) {
        let now: BTreeMap<_, _> = views.map(|view| (view.name.clone(), view.state)).collect();
        let before = self.0.as_ref().unwrap_or(&now);
        for (name, state) in now.iter().filter(|(name, state)| before.get(*name) != Some(state)) {
            let kind = match state {
                DeploymentState::Running => RUNNING_EVENT,
                DeploymentState::Degraded => DEGRADED_EVENT,
                _ => continue,
            };
            context.aggregator.add(Occurrence::new(kind, "deployments", name), Value::Null);
        }
        self.0 = Some(now);
    }
}
