//! Follows the deployments of an application, whose instances are replaced after `apply` has stored them.

use std::collections::BTreeMap;
use std::io::Write as _;
use std::time::Duration;

use anyhow::{Result, bail};
use tiebeam_admin_client::ErrorKind;
use tiebeam_api::declared::{Plan, ResourceId};
use tiebeam_api::deployment::DeploymentView;
use tiebeam_api::operations::{GetDeployment, GetDeploymentLogs};

use super::changes::{BUSY, BUSY_OR_DOWN, retry};
use super::files::Application;
use crate::deploy::LINES_MAX;
use crate::http::Node;
use crate::output::printable;

const KIND: &str = "deployments";

/// How many lines of a failed version are printed.
const LAST_LINES: usize = 20;

/// The deployments of an application, each with the newest version that it had before the changes.
pub(super) struct Rollouts(BTreeMap<String, Option<u64>>);

impl Rollouts {
    /// Takes all deployments, so that a second run also waits for what an interrupted one has begun.
    pub(super) fn before_changes(node: &Node, application: &Application) -> Result<Self> {
        let mut newest = BTreeMap::new();
        for id in application.resources.keys().filter(|id| id.kind == KIND) {
            newest.insert(id.name.clone(), find(node, &id.name)?.as_ref().map(newest_version));
        }
        Ok(Self(newest))
    }

    /// Waits until all deployments run. Fails with the first one that doesn't.
    pub(super) fn wait(self, node: &Node, timeout: Option<Duration>) -> Result<()> {
        let began = tiebeam_world::now();
        for (name, before) in self.0 {
            let view = retry(BUSY_OR_DOWN, || node.try_send(GetDeployment::new(&name)))?.deployment;
            // A version that crashes at once may be rolled back by now.
            let version = Some(newest_version(&view)).filter(|newest| before != Some(*newest)).unwrap_or(view.version);

            let time_left = timeout.map(|timeout| timeout.saturating_sub(tiebeam_world::now().since(began)));
            if let Err(error) = node.wait_for_version(&name, version, time_left) {
                print_last_lines(node, &name, version)?;
                return Err(error);
            }
            writeln!(std::io::stderr(), "{} runs version {version}", printable(&name))?;
        }
        Ok(())
    }
}

/// Says that `apply` ends before the instances of the changed deployments run.
pub(super) fn note_unfinished(plan: &Plan) -> Result<()> {
    let names: Vec<&str> = changed(plan).collect();
    if !names.is_empty() {
        let names = printable(&names.join(", "));
        writeln!(std::io::stderr(), "the roll-out of {names} goes on; hint: tiebeam apply --wait shows how it ends")?;
    }
    Ok(())
}

/// Fails if no version of a changed deployment starts, since `waiting` would wait in vain for its code.
pub(super) fn check_started(node: &Node, plan: &Plan, waiting: &ResourceId) -> Result<()> {
    for name in changed(plan) {
        let Ok(details) = node.try_send(GetDeployment::new(name)) else { continue };
        let view = details.deployment;
        if view.rolled_back.is_some_and(|failed| failed.version == view.version) {
            print_last_lines(node, name, view.version)?;
            bail!("{waiting} may need the code of {name}, which doesn't start; hint: tiebeam deploy status {name}");
        }
    }
    Ok(())
}

fn changed(plan: &Plan) -> impl Iterator<Item = &str> {
    let changes = plan.changes.iter().filter(|change| change.id.kind == KIND && change.after.is_some());
    changes.map(|change| change.id.name.as_str())
}

fn find(node: &Node, name: &str) -> Result<Option<DeploymentView>> {
    retry(BUSY, || match node.try_send(GetDeployment::new(name)) {
        Err((ErrorKind::NotFound, _)) => Ok(None),
        found => found.map(|details| Some(details.deployment)),
    })
}

fn newest_version(view: &DeploymentView) -> u64 {
    view.rolled_back.as_ref().map_or(0, |failed| failed.version).max(view.version)
}

fn print_last_lines(node: &Node, name: &str, version: u64) -> Result<()> {
    // The failure of the roll-out matters more than that of this request.
    let Ok(mut page) = node.try_send(GetDeploymentLogs::new(name).limit(LINES_MAX)) else { return Ok(()) };
    page.lines.retain(|line| line.version == version);

    for line in &page.lines[page.lines.len().saturating_sub(LAST_LINES)..] {
        writeln!(
            std::io::stderr(),
            "{}",
            printable(&format!("{name} {} on {}: {}", line.writer(), line.node, line.text))
        )?;
    }
    Ok(())
}
