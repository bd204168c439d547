//! The runs of schedules that start a command of a deployment instead of a workflow.

use tiebeam_admin::{Caller, Problem};
use tiebeam_api::Role;
use tiebeam_api::deployment::{CommandRunState, CommandRunView};
use tiebeam_api::schedule::{ScheduleSpec, ScheduleView};
use tiebeam_subsystem::CommandRunner;

use crate::error::ScheduleError;

/// Refuses a schedule with a command unless an administrator applies it. The command gets the deployment's secrets.
pub(crate) fn check_caller(caller: &Caller, spec: &ScheduleSpec) -> Result<(), Problem> {
    if spec.deployment.is_none() {
        return Ok(());
    }
    let refusal = |problem| Problem::forbidden(format!("schedule {} runs a command: {problem}", spec.name));
    caller.require_role(Role::Administrator).map_err(refusal)
}

/// Returns the state of a run, unless the deployment has forgotten it or never had it.
pub(crate) async fn state(
    commands: &dyn CommandRunner,
    deployment: &str,
    id: &str,
) -> Result<Option<CommandRunState>, ScheduleError> {
    let runs = commands.runs(deployment).await.map_err(ScheduleError::of_deployment)?;
    Ok(runs.iter().find(|run| run.id == id).map(|run| run.state))
}

/// Adds the status of each command that a recent run has started.
pub(crate) fn add_statuses(started: &[CommandRunView], view: &mut ScheduleView) {
    for run in view.recent_runs.iter_mut().filter(|run| run.reason.is_none()) {
        run.status = started.iter().find(|started| started.id == run.id).map(|started| match started.state {
            CommandRunState::Waiting => CommandRunState::Running.to_string(),
            CommandRunState::Failed => match started.exit_status {
                Some(status) => format!("failed with status {status}"),
                None => format!("failed: {}", started.reason),
            },
            state => state.to_string(),
        });
    }
}
