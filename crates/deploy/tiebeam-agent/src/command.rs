//! Runs the command of an assignment once, and keeps its result for the reports.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tiebeam_actor::Starter;
use tiebeam_deployments::{AssignedCommand, RunOutcome};
use tiebeam_subsystem::Occurrence;

use crate::error::RunError;
use crate::instance::{Instance, Phase};
use crate::run::{self, Exits};

/// A command of a deployment has failed on its node: in `[pre_deploy]`, by `tiebeam deploy run`, or by a schedule.
///
/// Gathered data: `runs`, `deployment`, `version`, `reason`.
const RUN_FAILED_EVENT: &str = "deployment.run-failed";

/// Runs the command, unless an earlier process may have begun it. Returns when its assignment is gone.
pub(crate) async fn run_once(instance: &Arc<Instance>, command: &AssignedCommand, starter: Starter, exits: &Exits) {
    let is_first_attempt = !instance.command.has_begun.swap(true, Ordering::Relaxed);
    let outcome = if instance.is_inherited() {
        RunOutcome::failed("its node has restarted, so it may have done all, part or none of its work")
    } else if is_first_attempt {
        judge(run::once(instance, starter, exits).await)
    } else {
        RunOutcome::failed("it was killed with the actor that supervised it")
    };

    // Whatever follows the result must not meet a process of this command.
    run::wait_until_gone(instance).await;
    if instance.command.outcome.get().is_none() {
        publish(instance, &command.run, outcome);
    }

    instance.reached(Phase::Stopping).await;
    instance.advance(Phase::Stopped);
}

fn judge(result: Result<(), RunError>) -> RunOutcome {
    let Err(error) = result else { return RunOutcome::failed("it was stopped, by a cancellation or with its node") };
    match error.exit_status() {
        Some(0) => RunOutcome::Succeeded,
        exit_status => RunOutcome::Failed { exit_status, reason: error.to_string() },
    }
}

fn publish(instance: &Instance, run: &str, mut outcome: RunOutcome) {
    if let RunOutcome::Failed { reason, .. } = &mut outcome {
        *reason = instance.public_reason(std::mem::take(reason));
        instance.note(&format!("has failed: {reason}"));

        let deployment = &instance.assignment.deployment;
        let version = instance.assignment.version;
        let details = serde_json::json!({ "deployment": deployment, "version": version, "reason": reason });
        let occurrence = Occurrence::new(RUN_FAILED_EVENT, "runs", run).in_series(deployment);
        instance.host.context.aggregator.add(occurrence, details);
    } else {
        instance.note("has succeeded");
    }

    instance.command.outcome.get_or_init(|| outcome);
    instance.host.changes.send_replace(());
}
