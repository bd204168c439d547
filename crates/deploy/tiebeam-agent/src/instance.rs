use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use tiebeam_api::deployment::ServiceSpec;
use tiebeam_deployments::{
    Assignment, CommandReport, InstanceDetails, InstanceReport, InstanceState, Load, RunOutcome, TokenReport,
};
use tiebeam_secrets::Redactor;
use tiebeam_subsystem::Occurrence;
use tiebeam_wire::Instant;
use tiebeam_world::{lock, now};
use tokio::sync::watch;

use crate::assignment_file::Assigned;
use crate::crashes::Crashes;
use crate::health::PROVEN_HEALTHY_AFTER;
use crate::host::Host;

/// An instance has ended by itself or didn't start. Its node records it.
///
/// Gathered data: `instances`, `deployment`, `version`, `reason`.
const INSTANCE_FAILED_EVENT: &str = "deployment.instance-failed";

/// The longest reason in a report.
const REASON_BYTES_MAX: usize = 1024;

/// The shortest secret that is masked. Masking a shorter one would garble the output, and so reveal it.
const SECRET_BYTES_MIN: usize = 4;

/// The part of a handover that passes until a successor begins to start, and until all nodes know of it.
const HANDOVER_OVERHEAD: Duration = Duration::from_secs(2);

/// The state of one assignment on this node. It outlives the process that runs it.
pub(crate) struct Instance {
    pub(crate) host: Arc<Host>,
    /// Its first assignment and version. An upgrade keeps all that matters for a start.
    pub(crate) assignment: Assignment,
    pub(crate) spec: ServiceSpec,
    pub(crate) versions: watch::Sender<Versions>,
    pub(crate) phase: watch::Sender<Phase>,
    /// Held from the beginning of a run until nothing of it is left, so that two runs never overlap.
    pub(crate) run_lock: Arc<tokio::sync::Mutex<()>>,
    /// Held while a stop waits for running calls, which may take longer than `stop_timeout`.
    pub(crate) finishing_calls: tokio::sync::Mutex<()>,
    /// The values that were read last, by variable. They serve restarts while the cores are away.
    pub(crate) secrets: Mutex<BTreeMap<String, String>>,
    /// Describes its token from the first start on, if it has rights.
    pub(crate) token: OnceLock<TokenReport>,
    /// Set once a start has taken over from its predecessor. Restarts then need no cores.
    pub(crate) has_taken_state: AtomicBool,
    /// The id of the last version that was healthy.
    pub(crate) healthy_version: Mutex<Option<(u64, u64)>>,
    pub(crate) crashes: Mutex<Crashes>,
    /// Unused unless it runs a command.
    pub(crate) command: CommandProgress,
    /// The number of lines that it has added to the log.
    lines: AtomicU64,
    created_at: Instant,
    /// How long a successor would take to be healthy, judging by its own first start.
    start_time: OnceLock<Duration>,
    report: Mutex<InstanceReport>,
}

/// How far the command of an [`Instance`] has got.
#[derive(Default)]
pub(crate) struct CommandProgress {
    pub(crate) has_begun: AtomicBool,
    pub(crate) outcome: OnceLock<RunOutcome>,
}

/// The versions of an [`Instance`]. They differ only for a module, whose assignment may get another one.
#[derive(Clone)]
pub(crate) struct Versions {
    /// The version that is assigned.
    pub(crate) wanted: Arc<Assigned>,
    /// The last version that all its actors had.
    pub(crate) running: Arc<Assigned>,
    /// The reason why the upgrade to the wanted version has failed.
    pub(crate) refusal: Option<String>,
    /// Whether actors may still have code that is neither of both, after an upgrade that was given up.
    pub(crate) is_mixed: bool,
    /// Whether the wanted version may be why the first actor ends: that actor runs it, or it has crashed in another.
    pub(crate) is_suspect: bool,
}

/// The life cycle of an [`Instance`]. It only moves forward.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Phase {
    /// The node hasn't accepted the additional load yet.
    New,
    Admitted,
    Stopping,
    Stopped,
}

impl Instance {
    pub(crate) fn new(host: Arc<Host>, assigned: Assigned) -> Self {
        let assignment = assigned.assignment.clone();
        let spec = assigned.spec.clone();
        let wanted = Arc::new(assigned);
        let running = Arc::clone(&wanted);
        let versions = Versions { wanted, running, refusal: None, is_mixed: false, is_suspect: false };

        let report = Mutex::new(InstanceReport {
            assignment: assignment.clone(),
            state: InstanceState::Starting,
            restarts: 0,
            load: Load::default(),
            crash_loop: None,
            starts_slowly: false,
            details: InstanceDetails::default(),
        });
        Self {
            host,
            assignment,
            spec,
            versions: watch::Sender::new(versions),
            phase: watch::Sender::new(Phase::New),
            run_lock: Arc::default(),
            finishing_calls: tokio::sync::Mutex::default(),
            secrets: Mutex::default(),
            token: OnceLock::new(),
            has_taken_state: AtomicBool::new(false),
            healthy_version: Mutex::default(),
            crashes: Mutex::default(),
            command: CommandProgress::default(),
            lines: AtomicU64::new(0),
            created_at: now(),
            start_time: OnceLock::new(),
            report,
        }
    }

    /// Takes its assignment as it is now.
    pub(crate) fn reassign(&self, assigned: &Assigned) {
        let is_changed = self.versions.send_if_modified(|versions| {
            let is_changed = *versions.wanted != *assigned;
            if is_changed {
                versions.wanted = Arc::new(assigned.clone());
                versions.refusal = None;
                versions.is_suspect = false;
            }
            is_changed
        });
        if is_changed {
            tracing::debug!(instance = %self, version = assigned.assignment.version, "assignment has changed");
            lock(&self.crashes).forgive();
            self.host.changes.send_replace(());
        }
    }

    pub(crate) fn running(&self) -> Arc<Assigned> {
        Arc::clone(&self.versions.borrow().running)
    }

    pub(crate) fn stop_timeout(&self) -> Duration {
        self.running().spec.update.stop_timeout.duration()
    }

    /// Returns whether it runs a command once, instead of serving.
    pub(crate) const fn is_command(&self) -> bool {
        self.assignment.terms.command.is_some()
    }

    /// Returns whether it is moved, added or restarted with a version that has run before.
    pub(crate) fn began_proven(&self) -> bool {
        self.assignment.terms.is_proven || self.is_restored()
    }

    /// Returns whether the node had its assignment before it started.
    pub(crate) fn is_restored(&self) -> bool {
        self.host.restored.get().is_some_and(|ids| ids.contains(&self.assignment.id))
    }

    /// Returns whether an earlier process of the node may have started it.
    pub(crate) fn is_inherited(&self) -> bool {
        match &self.assignment.terms.command {
            Some(command) => command.incarnation != self.host.context.cluster.incarnation(),
            None => self.is_restored(),
        }
    }

    /// Returns how much longer its first start was watched because its version was new.
    fn trial_time(&self) -> Duration {
        if self.began_proven() {
            return Duration::ZERO;
        }
        self.spec.update.healthy_after.duration().saturating_sub(PROVEN_HEALTHY_AFTER)
    }

    /// Returns whether its data directory or volumes were in use on this node, so that they must exist.
    pub(crate) fn expects_data(&self) -> bool {
        self.assignment.terms.expects_data || lock(&self.healthy_version).is_some()
    }

    /// Returns whether `other` needs a data directory or a volume that this instance has.
    pub(crate) fn has_state_of(&self, other: &Assigned) -> bool {
        let is_successor = self.spec.name == other.spec.name && self.assignment.instance == other.assignment.instance;
        (is_successor && self.spec.has_state() && other.spec.has_state())
            || self.spec.unshared_volumes().any(|own| other.spec.unshared_volumes().any(|volume| volume == own))
    }

    /// Returns its id below the supervisor of its deployment. An update may give one number two assignments.
    pub(crate) fn child_id(&self) -> String {
        format!("{}/{}", self.assignment.instance, self.assignment.id)
    }

    pub(crate) fn phase(&self) -> Phase {
        *self.phase.borrow()
    }

    pub(crate) fn advance(&self, phase: Phase) {
        if self.phase.send_if_modified(|current| std::mem::replace(current, phase.max(*current)) < phase) {
            tracing::debug!(instance = %self, assignment = %self.assignment.id, ?phase, "instance enters a phase");
            self.host.changes.send_replace(());
        }
    }

    /// Waits until it has reached `phase`. Cancel safe.
    pub(crate) async fn reached(&self, phase: Phase) {
        // Can't fail, because `self` holds the sender.
        let _ = self.phase.subscribe().wait_for(|current| *current >= phase).await;
    }

    pub(crate) fn report(&self) -> InstanceReport {
        let mut report = lock(&self.report).clone();
        let Versions { wanted, running, refusal, is_mixed, .. } = self.versions.borrow().clone();
        report.assignment = wanted.assignment.clone();
        report.crash_loop = lock(&self.crashes).loop_reason(now()).map(str::to_owned);

        let handover = Duration::from_millis(self.host.section.handover_ms);
        report.starts_slowly = self.start_time.get().is_some_and(|took| *took + HANDOVER_OVERHEAD > handover);

        if self.phase() >= Phase::Stopping {
            report.state = InstanceState::Stopping;
        } else if let Some(reason) = refusal {
            report.state = InstanceState::NotUpgraded(reason);
        } else if wanted.version_id() != running.version_id() || is_mixed {
            report.state = InstanceState::Starting;
        }
        report
    }

    /// Returns `None` unless it runs a command.
    pub(crate) fn command_report(&self) -> Option<CommandReport> {
        let run = self.assignment.run()?.to_owned();
        let details = lock(&self.report).details.clone();
        let outcome = self.command.outcome.get().cloned();
        let lines = if outcome.is_some() { self.lines.load(Ordering::Relaxed) } else { 0 };
        Some(CommandReport {
            assignment: self.assignment.id,
            deployment: self.assignment.deployment.clone(),
            run,
            preparing: details.preparing,
            image_digest: details.image_digest,
            outcome,
            lines,
        })
    }

    pub(crate) fn set_state(&self, mut state: InstanceState) {
        if let InstanceState::Unhealthy(reason) | InstanceState::Failed(reason) = &mut state {
            *reason = self.public_reason(std::mem::take(reason));
        }
        if state == InstanceState::Healthy {
            self.start_time.get_or_init(|| now().since(self.created_at).saturating_sub(self.trial_time()));
        }

        if std::mem::replace(&mut lock(&self.report).state, state.clone()) == state {
            return;
        }
        self.host.changes.send_replace(());

        match &state {
            InstanceState::Healthy => self.note("is healthy"),
            InstanceState::Unhealthy(reason) => self.note(&format!("is unhealthy: {reason}")),
            InstanceState::Failed(reason) => {
                self.note(&format!("has failed: {reason}"));
                self.record_failure(reason);
            }
            InstanceState::Starting | InstanceState::Stopping | InstanceState::NotUpgraded(_) => {}
        }
    }

    /// Returns a reason as it may be reported.
    pub(crate) fn public_reason(&self, reason: String) -> String {
        let mut reason = self.hide_secrets()(reason);
        reason.truncate(reason.floor_char_boundary(REASON_BYTES_MAX));
        reason
    }

    /// Records the event of a failure. The secrets in `reason` are already hidden.
    fn record_failure(&self, reason: &str) {
        let running = self.running();
        let name = self.to_string();
        let Assignment { deployment, version, .. } = &running.assignment;
        let occurrence = Occurrence::new(INSTANCE_FAILED_EVENT, "instances", &name).in_series(deployment);
        let details = serde_json::json!({ "deployment": deployment, "version": version, "reason": reason });
        self.host.context.aggregator.add(occurrence, details);
    }

    pub(crate) fn fail(&self, reason: String) {
        self.host.failures.fetch_add(1, Ordering::Relaxed);
        let public_reason = self.public_reason(reason.clone());
        lock(&self.crashes).record_crash(now(), public_reason);
        self.set_state(InstanceState::Failed(reason));
    }

    pub(crate) fn count_restart(&self) {
        let mut report = lock(&self.report);
        report.restarts = report.restarts.saturating_add(1);
    }

    pub(crate) fn update_load(&self, update: impl FnOnce(&mut Load)) {
        update(&mut lock(&self.report).load);
    }

    /// Changes the details of its next report.
    pub(crate) fn update_details(&self, update: impl FnOnce(&mut InstanceDetails)) {
        update(&mut lock(&self.report).details);
    }

    /// Reports the progress of a download. Meanwhile `update.timeout` doesn't run, so the caller limits the time.
    pub(crate) fn set_preparing(&self, progress: Option<String>) {
        if progress.is_some() {
            self.set_state(InstanceState::Starting);
        }
        let progress = progress.map(|text| self.public_reason(text));
        self.update_details(|details| details.preparing = progress);
    }

    #[cfg(feature = "docker")]
    pub(crate) fn set_image_digest(&self, digest: String) {
        self.update_details(|details| details.image_digest = Some(digest));
    }

    #[cfg(feature = "docker")]
    pub(crate) fn image_digest(&self) -> Option<String> {
        lock(&self.report).details.image_digest.clone()
    }

    /// Logs an event of its life cycle, both in the node's log and among its own output.
    pub(crate) fn note(&self, event: &str) {
        let subject = if self.is_command() { "command" } else { "instance" };
        tracing::info!(instance = %self, version = self.running().assignment.version, "{subject} {event}");
        self.log(&format!("tiebeam: {subject} {event}"));
    }

    /// Keeps a line whose secrets are already hidden.
    pub(crate) fn log(&self, line: &str) {
        self.log_as(&self.running(), line);
    }

    pub(crate) fn log_as(&self, version: &Assigned, line: &str) {
        self.lines.fetch_add(1, Ordering::Relaxed);
        lock(&self.host.logs).push(&version.assignment, version.revision, tiebeam_world::wall_clock_ms(), line);
    }

    /// Returns a function that hides the secrets which the instance has now.
    pub(crate) fn hide_secrets(&self) -> impl Fn(String) -> String + Send + Sync + use<> {
        let redactor = redactor(&lock(&self.secrets));
        move |text: String| redactor.redact(&text)
    }
}

/// Writes such as `resize/0`, or `resize/pre-deploy.2` for a command.
impl fmt::Display for Instance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.assignment.run() {
            Some(run) => write!(f, "{}/{run}", self.assignment.deployment),
            None => write!(f, "{}/{}", self.assignment.deployment, self.assignment.instance),
        }
    }
}

fn redactor(secrets: &BTreeMap<String, String>) -> Redactor {
    let long_enough = secrets.values().filter(|secret| secret.trim().len() >= SECRET_BYTES_MIN);
    Redactor::for_messages(long_enough).with_mask("(secret)")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn very_short_secrets_leave_the_output_intact() {
        let secrets = ["0", "db", "200\n", "4711"].map(|secret| (secret.to_owned(), secret.to_owned()));
        assert_eq!(redactor(&secrets.into()).redact("db: 200 for 4711"), "db: 200 for (secret)");
    }
}
