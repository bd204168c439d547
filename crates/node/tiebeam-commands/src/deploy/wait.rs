//! Waits for the orchestrator, and prints its progress to standard error.

use std::io::{IsTerminal as _, Write as _};
use std::ops::ControlFlow::{self, Break, Continue};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use tiebeam_admin_client::ErrorKind;
use tiebeam_api::deployment::{DeploymentDetails, DeploymentState, DeploymentView, HostView};
use tiebeam_api::operations::{GetDeployment, ListHosts};
use tiebeam_wire::Instant;

use crate::arguments;
use crate::http::Node;
use crate::output::printable;

/// How long a command waits without `--timeout`.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(600);

/// How often the orchestrator is asked for its progress.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The shortest time between two lines of progress, if standard error is no terminal.
const LOG_INTERVAL: Duration = Duration::from_secs(2);

/// How long the node may be away before a wait gives up.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(60);

/// How long a version that had failed before the command may take to recover. Its cause may just have been mended, and
/// nodes pause between their attempts.
const RECOVERY_TIME: Duration = Duration::from_secs(40);

/// How long a drain waits for the instances of an unreadable deployment while no instance leaves the node.
const UNREADABLE_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, clap::Args)]
pub(super) struct WaitArgs {
    /// Return when the change is stored.
    #[arg(long)]
    pub(super) no_wait: bool,
    /// Stop waiting after this time, with status 1. The change goes on. Default: 10m, plus pulls and downloads.
    #[arg(long, value_parser = arguments::duration, conflicts_with = "no_wait")]
    pub(super) timeout: Option<Duration>,
}

/// The time that a command still waits for a version.
struct TimeLeft {
    timeout: Option<Duration>,
    waited: Duration,
    counted_at: Instant,
}

impl TimeLeft {
    const fn new(timeout: Option<Duration>, now: Instant) -> Self {
        Self { timeout, waited: Duration::ZERO, counted_at: now }
    }

    /// Counts the time since the last call. Pulls and downloads have their own limits, so the default leaves them out.
    fn count(&mut self, now: Instant, view: Option<&DeploymentView>) {
        if self.timeout.is_some() || view.is_none_or(|view| !view.preparing) {
            self.waited += now.since(self.counted_at);
        }
        self.counted_at = now;
    }

    fn check(&self, progress: &str) -> Result<()> {
        check_time(self.waited, self.timeout.unwrap_or(DEFAULT_TIMEOUT), progress)
    }
}

/// Excuses a node that stops answering for a while, as in a restart. What the command waits for goes on meanwhile.
#[derive(Default)]
pub(super) struct Silence {
    since: Option<Instant>,
}

impl Silence {
    /// Makes a missing answer look like a busy node, for up to [`SILENCE_TIMEOUT`].
    pub(super) fn excuse<T>(
        &mut self,
        answer: Result<T, (ErrorKind, anyhow::Error)>,
    ) -> Result<T, (ErrorKind, anyhow::Error)> {
        let Err((kind @ (ErrorKind::Unreachable | ErrorKind::NoAnswer), error)) = answer else {
            self.since = None;
            return answer;
        };

        let now = tiebeam_world::now();
        let is_excused = now.since(*self.since.get_or_insert(now)) < SILENCE_TIMEOUT;
        Err((if is_excused { ErrorKind::Unavailable } else { kind }, error))
    }
}

impl Node {
    /// Waits until all instances of a deployment run `version`. Fails if that was rolled back or replaced.
    pub(crate) fn wait_for_version(
        &self,
        name: &str,
        version: u64,
        timeout: Option<Duration>,
    ) -> Result<DeploymentView> {
        let began = tiebeam_world::now();
        let mut had_failed = None;
        let mut time_left = TimeLeft::new(timeout, began);
        let mut silence = Silence::default();

        poll(Duration::MAX, || {
            let view = silence.excuse(self.try_send(GetDeployment::new(name))).map(|details| details.deployment);
            time_left.count(tiebeam_world::now(), view.as_ref().ok());
            let flow = match view {
                Ok(mut view) => {
                    let has_failed = view.rolled_back.as_ref().is_some_and(|failed| failed.version == view.version);
                    if *had_failed.get_or_insert(has_failed) && tiebeam_world::now().since(began) < RECOVERY_TIME {
                        view.rolled_back = None;
                    }
                    progress(view, version)?
                }
                Err(error) => while_unavailable(error)?,
            };

            if let Continue(line) = &flow {
                time_left.check(line)?;
            }
            Ok(flow)
        })
    }

    pub(super) fn wait_for_deletion(&self, name: &str, timeout: Option<Duration>) -> Result<()> {
        poll(timeout.unwrap_or(DEFAULT_TIMEOUT), || match self.try_send(GetDeployment::new(name)) {
            Ok(details) => {
                ensure!(details.deployment.state == DeploymentState::Deleting, "{name} was applied again meanwhile");
                Ok(Continue(format!("{name}: waiting for {}", details.deployment.waiting_for)))
            }
            Err((ErrorKind::NotFound, _)) => Ok(Break(())),
            Err(error) => while_unavailable(error),
        })
    }

    /// Waits until the node `id` has no instances. Fails if one of them can't leave.
    pub(crate) fn wait_for_instances(&self, id: u64) -> Result<()> {
        let mut last_instances = None;
        let mut changed_at = tiebeam_world::now();
        poll(Duration::MAX, || {
            let host = match self.try_send(ListHosts::new()) {
                Ok(hosts) => hosts.into_iter().find(|host| host.node == id),
                Err(error) => return while_unavailable(error),
            };
            let Some(host) = host else { return Ok(Break(())) };
            ensure!(host.draining || host.instances.is_empty(), "draining node {id} was cancelled");

            if last_instances.as_ref() != Some(&host.instances) {
                last_instances = Some(host.instances.clone());
                changed_at = tiebeam_world::now();
            }
            let unchanged_for = tiebeam_world::now().since(changed_at);

            let mut left = Vec::new();
            for (name, count) in &host.instances {
                let details = self.try_send(GetDeployment::new(name));
                left.extend(remaining(format!("{count} of {name}"), details, &host, unchanged_for)?);
            }

            if left.is_empty() {
                if !host.up {
                    let note = "doesn't report; if it still runs instances, they stop when it returns";
                    writeln!(std::io::stderr(), "{} {note}", printable(&host.name))?;
                }
                return Ok(Break(()));
            }
            Ok(Continue(format!("instances still on {}: {}", host.name, left.join(", "))))
        })
    }
}

/// Returns the text `instances` if a drain waits for them, with the error if their deployment can't be read.
fn remaining(
    instances: String,
    details: Result<DeploymentDetails, (ErrorKind, anyhow::Error)>,
    host: &HostView,
    unchanged_for: Duration,
) -> Result<Option<String>> {
    match details {
        Ok(details) => Ok(must_leave(&details, host)?.then_some(instances)),
        Err((ErrorKind::Conflict, error)) if unchanged_for >= UNREADABLE_TIMEOUT => {
            bail!("{instances} didn't leave node {}, which stays marked as draining: {error}", host.node)
        }
        // They may still move, as when only a former version is unreadable.
        Err((_, error)) => Ok(Some(format!("{instances} ({error})"))),
    }
}

/// Returns whether a drain waits for the instances of a deployment on `host`. Fails if they have no other node.
fn must_leave(details: &DeploymentDetails, host: &HostView) -> Result<bool> {
    // Instances name their node. Those that are lost while `host` is up are on an earlier node with its name.
    let mut own = details
        .instances
        .iter()
        .filter(|instance| instance.node == host.name && !(host.up && instance.state == "lost"));

    // Such an instance needs no other node. A lost node keeps it assigned, and stops it when it returns.
    if details.deployment.scaling == "each node" {
        return Ok(!own.any(|instance| instance.state == "lost"));
    }
    let name = &details.deployment.name;
    let id = host.node;
    if own.any(|instance| instance.has_data) {
        let hint = format!("tiebeam deploy release {name} {} moves it without the data", host.name);
        bail!("{name} stays with its data on node {id}, which stays marked as draining; hint: {hint}");
    }
    if let Some(unplaced) = details.unplaced.first() {
        bail!("{name} can't leave node {id}, which stays marked as draining: {}", unplaced.reason);
    }
    Ok(true)
}

/// Returns the deployment if it runs `version`, and otherwise a line that describes its progress.
fn progress(view: DeploymentView, version: u64) -> Result<ControlFlow<DeploymentView, String>> {
    let DeploymentView { name, up_to_date, desired, waiting_for, .. } = &view;
    if view.version == version && view.state == DeploymentState::Running {
        return Ok(Break(view));
    }

    // A first version stays after it has failed, and may recover.
    let recovers = view.version == version && view.state == DeploymentState::Updating;
    if let Some(failed) = view.rolled_back.as_ref().filter(|failed| failed.version == version && !recovers) {
        let outcome = if view.version == version {
            "has failed, and there is no earlier one to return to".to_owned()
        } else {
            format!("was rolled back to version {}", view.version)
        };
        let hint = if failed.reason.contains("hint: ") {
            String::new()
        } else {
            format!("; hint: tiebeam deploy logs {name}")
        };
        bail!("version {version} of {name} {outcome}: {}{hint}", failed.reason);
    }

    ensure!(view.state != DeploymentState::Deleting, "{name} was deleted meanwhile");
    ensure!(view.version == version, "version {version} of {name} was replaced by version {} meanwhile", view.version);
    Ok(Continue(format!("{name}: {up_to_date} of {desired} instances run version {version}; waiting: {waiting_for}")))
}

/// Goes on waiting while the cores elect another orchestrator.
pub(crate) fn while_unavailable<T>((kind, error): (ErrorKind, anyhow::Error)) -> Result<ControlFlow<T, String>> {
    if kind == ErrorKind::Unavailable { Ok(Continue(error.to_string())) } else { Err(error) }
}

/// Calls `ask` until it has a result, and prints the lines that it returns meanwhile if they differ.
pub(crate) fn poll<T>(timeout: Duration, mut ask: impl FnMut() -> Result<ControlFlow<T, String>>) -> Result<T> {
    let interval = if std::io::stderr().is_terminal() { Duration::ZERO } else { LOG_INTERVAL };
    let began = tiebeam_world::now();
    let mut printed = String::new();
    let mut due = began;

    loop {
        let line = match ask()? {
            Break(result) => return Ok(result),
            Continue(line) => line,
        };

        let now = tiebeam_world::now();
        check_time(now.since(began), timeout, &line)?;
        if line != printed && now >= due {
            writeln!(std::io::stderr(), "{}", printable(&line))?;
            printed = line;
            due = now + interval;
        }
        pause(POLL_INTERVAL);
    }
}

fn check_time(waited: Duration, timeout: Duration, progress: &str) -> Result<()> {
    ensure!(waited < timeout, "the change is stored, but isn't complete after {timeout:?}: {progress}");
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "a command is a plain thread, outside every runtime")]
pub(crate) fn pause(time: Duration) {
    std::thread::sleep(time);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn waiting_succeeds_only_if_the_applied_version_runs() {
        let of_version_2 = |mut view: serde_json::Value| {
            view["name"] = "a".into();
            progress(serde_json::from_value(view).unwrap(), 2).map(|flow| flow.is_break()).map_err(|e| e.to_string())
        };
        assert_eq!(of_version_2(json!({ "version": 2, "state": "running" })), Ok(true));
        assert_eq!(of_version_2(json!({ "version": 2, "state": "degraded" })), Ok(false));
        let failed = json!({ "version": 1, "state": "running", "rolled_back": { "version": 2, "reason": "it exits" } });
        let expected = "version 2 of a was rolled back to version 1: it exits; hint: tiebeam deploy logs a";
        assert_eq!(of_version_2(failed).unwrap_err(), expected);
        let first = |state| of_version_2(json!({ "version": 2, "state": state, "rolled_back": { "version": 2 } }));
        assert_eq!((first("updating"), first("degraded").is_err()), (Ok(false), true));
        let replaced = of_version_2(json!({ "version": 3, "state": "running" }));
        assert_eq!(replaced.unwrap_err(), "version 2 of a was replaced by version 3 meanwhile");
    }

    #[test]
    fn pull_counts_only_against_a_timeout_that_the_caller_has_set() {
        let at = |minutes: u64| Instant::default() + Duration::from_secs(minutes * 60);
        let waits = |timeout| {
            let mut time_left = TimeLeft::new(timeout, at(0));
            [(9, false), (39, true), (40, false)].map(|(minutes, preparing)| {
                let view: DeploymentView = serde_json::from_value(json!({ "preparing": preparing })).unwrap();
                time_left.count(at(minutes), Some(&view));
                time_left.check("").is_ok()
            })
        };
        assert_eq!(waits(None), [true, true, false]);
        assert_eq!(waits(Some(DEFAULT_TIMEOUT)), [true, false, false]);
    }

    #[test]
    fn drain_says_that_it_waits_for_an_unreadable_deployment_and_gives_up() {
        let after = |time| {
            let error = (ErrorKind::Conflict, anyhow::anyhow!("deployment a can't be read"));
            remaining("2 of a".to_owned(), Err(error), &HostView::default(), time)
        };
        assert_eq!(after(Duration::ZERO).unwrap().unwrap(), "2 of a (deployment a can't be read)");
        let error = after(UNREADABLE_TIMEOUT).unwrap_err().to_string();
        assert_eq!(error, "2 of a didn't leave node 0, which stays marked as draining: deployment a can't be read");
    }

    #[test]
    fn node_that_is_away_is_excused_but_other_errors_are_not() {
        let refused = || Err::<(), _>((ErrorKind::Unreachable, anyhow::anyhow!("refused")));
        let mut silence = Silence::default();
        assert_eq!(silence.excuse(refused()).unwrap_err().0, ErrorKind::Unavailable);

        silence.excuse(Ok(())).unwrap();
        assert_eq!(silence.since, None);
        assert_eq!(
            silence.excuse(Err::<(), _>((ErrorKind::NotFound, anyhow::anyhow!("gone")))).unwrap_err().0,
            ErrorKind::NotFound
        );
    }
}
