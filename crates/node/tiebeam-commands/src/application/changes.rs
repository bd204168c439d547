//! Carries out a plan. Each request can be repeated, and a new plan continues after an interruption.

use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use indicatif::{ProgressBar, ProgressFinish};
use tiebeam_admin_client::ErrorKind::{self, Conflict, NoAnswer, RateLimited, Unavailable, Unreachable};
use tiebeam_api::declared::{ChangeAction, Plan, PlannedChange};
use tiebeam_api::operations::{ApplyResource, PruneResource};

use super::files::Application;
use super::{difference, rollouts};
use crate::deploy::wait::pause;
use crate::http::Node;
use crate::output::{Output, printable, warn};

/// Together these outlast an election, and the start of a deployment whose code a route needs.
const RETRY_PAUSES_S: [u64; 12] = [1, 1, 1, 2, 2, 3, 5, 5, 10, 10, 10, 10];

/// These are refused until the code that they name runs.
const KINDS_THAT_NEED_CODE: [&str; 2] = ["routes", "schedules"];

/// The failures after which a first request is repeated. A wrong address is reported at once.
pub(super) const BUSY: &[ErrorKind] = &[Unavailable, RateLimited];
pub(super) const BUSY_OR_DOWN: &[ErrorKind] = &[Unavailable, RateLimited, Unreachable, NoAnswer];

pub(super) fn make(node: &Node, mut application: Application, plan: &Plan, output: Output) -> Result<()> {
    let total = plan.changes.len();
    for (done, change) in plan.changes.iter().enumerate() {
        make_one(node, &mut application, plan, change).with_context(|| {
            format!("{done} of {total} changes are made, and a second run continues with {}", change.id)
        })?;
        // A closed pipe, as after `| head`, must not leave the application half applied.
        let _ = difference::print(change, &[], output);
    }
    difference::print_summary(plan, "changed", output)
}

fn make_one(node: &Node, application: &mut Application, plan: &Plan, change: &PlannedChange) -> Result<()> {
    let id = &change.id;
    let name = application.name.clone().unwrap_or_default();
    let owner = match change.action {
        ChangeAction::Create | ChangeAction::Adopt => Some(name),
        ChangeAction::Update | ChangeAction::Finish => None,
        ChangeAction::Delete => {
            return retry(BUSY_OR_DOWN, || node.try_send(PruneResource::new(&id.kind, &id.name, &name)));
        }
        other => bail!("this command doesn't know the action {other}"),
    };

    let resource = application.resources.get_mut(id).context("no file declares it")?;
    if let Some(uploads) = resource.uploads.take() {
        uploads.send(node, &id.name)?;
    }

    let request = ApplyResource::new(&id.kind, &id.name, resource.spec.clone()).owner(owner);
    let send_once = || {
        let result = node.try_send(request.clone());
        if matches!(result, Err((Unavailable, _))) && KINDS_THAT_NEED_CODE.contains(&id.kind.as_str()) {
            rollouts::check_started(node, plan, id).map_err(|error| (Conflict, error))?;
        }
        result
    };
    let send = || retry(BUSY_OR_DOWN, send_once);
    let mut applied = send()?;
    while applied.in_progress {
        let spinner = ProgressBar::new_spinner().with_finish(ProgressFinish::AndClear);
        spinner.set_message(printable(&format!("waiting for {id}")));
        spinner.enable_steady_tick(Duration::from_millis(100));
        applied = send()?;
    }

    for warning in &applied.warnings {
        warn(&format!("{id}: {warning}"));
    }
    Ok(())
}

pub(super) fn retry<T>(transient: &[ErrorKind], send: impl Fn() -> Result<T, (ErrorKind, anyhow::Error)>) -> Result<T> {
    for seconds in RETRY_PAUSES_S {
        match send() {
            Err((kind, error)) if transient.contains(&kind) => {
                // Short waits are ordinary, and would only alarm.
                if seconds >= 5 {
                    warn(&format!("trying again in {seconds} s: {error}"));
                }
                pause(Duration::from_secs(seconds));
            }
            result => return result.map_err(|(_, error)| error),
        }
    }
    send().map_err(|(_, error)| error)
}
