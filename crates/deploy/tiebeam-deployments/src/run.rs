//! The runs of commands in the record of a deployment: before a version starts, by hand, or by a schedule.

use serde::{Deserialize, Serialize};
use tiebeam_api::deployment::{CommandRunState, CommandRunView, CommandSpec};
use tiebeam_api::deployment::{Protocol, ServiceSpec, TimeoutsSpec, VolumesSpec};

/// The unfinished runs of one deployment. A further one is refused.
pub const UNFINISHED_RUNS_MAX: usize = 32;

/// The ended runs in the record of one deployment. The one that ended first is forgotten.
const ENDED_RUNS_MAX: usize = 50;

/// The length of the reason and of the node's name in the end of a run. A longer one is cut.
const END_TEXT_BYTES_MAX: usize = 1024;

/// One run of a command. It is started at most once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// Its id within the deployment.
    pub id: String,
    /// What it runs. The arguments are dropped when it ends, so that the record stays small.
    pub spec: CommandSpec,
    /// The caller that asked for it.
    pub by: String,
    /// When that was, in milliseconds since 1970.
    pub at_ms: i64,
    /// The version whose instances wait for it, if it is the command in `[pre_deploy]`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pre_deploy_of: Option<u64>,
    /// Whether it is to be stopped. It ends when its node no longer has it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_cancelled: bool,
    /// How it has ended. Only the planner sets this.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<RunEnd>,
}

/// How and where a run has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunEnd {
    /// Whether it has succeeded.
    pub outcome: RunOutcome,
    /// The name of its node, if it had one.
    pub node: Option<String>,
    /// The version with which it was assigned.
    pub version: Option<u64>,
    /// The number of lines that it has added to the log.
    pub lines: u64,
}

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum RunOutcome {
    /// The command has exited with status 0.
    Succeeded,
    /// The command has failed, didn't start, or has an unknown result.
    Failed {
        /// The status, if the command has ended by itself.
        exit_status: Option<i32>,
        /// Why it has failed, with its secrets hidden.
        reason: String,
    },
    /// It was cancelled before it had a result.
    Cancelled,
}

impl RunOutcome {
    /// Makes the failure of a command that has no exit status.
    #[must_use]
    pub fn failed(reason: impl Into<String>) -> Self {
        Self::Failed { exit_status: None, reason: reason.into() }
    }
}

impl RunEnd {
    /// Makes the end of a run that has no assignment.
    pub(crate) const fn unassigned(outcome: RunOutcome) -> Self {
        Self { outcome, node: None, version: None, lines: 0 }
    }

    /// Cuts the texts that come from a node, which must not make the record too large to store.
    fn shorten(&mut self) {
        let cut = |text: &mut String| text.truncate(text.floor_char_boundary(END_TEXT_BYTES_MAX));
        if let Some(node) = &mut self.node {
            cut(node);
        }
        if let RunOutcome::Failed { reason, .. } = &mut self.outcome {
            cut(reason);
        }
    }
}

impl Run {
    /// Makes a run that waits for a node.
    #[must_use]
    pub fn new(id: &str, spec: CommandSpec, by: &str, at_ms: i64) -> Self {
        Self { id: id.to_owned(), spec, by: by.to_owned(), at_ms, pre_deploy_of: None, is_cancelled: false, end: None }
    }

    /// Describes it as far as the record knows it. Only the planner knows whether an unfinished run has a node.
    #[must_use]
    pub fn view(&self) -> CommandRunView {
        let mut view = CommandRunView::default();
        view.id.clone_from(&self.id);
        view.program = self.spec.command.first().cloned().unwrap_or_default();
        view.by.clone_from(&self.by);
        view.at_ms = self.at_ms;

        let Some(end) = &self.end else { return view };
        view.node.clone_from(&end.node);
        view.version = end.version;
        view.lines = end.lines;
        match &end.outcome {
            RunOutcome::Succeeded => {
                view.state = CommandRunState::Succeeded;
                view.exit_status = Some(0);
            }
            RunOutcome::Failed { exit_status, reason } => {
                view.state = CommandRunState::Failed;
                view.exit_status = *exit_status;
                view.reason.clone_from(reason);
            }
            RunOutcome::Cancelled => view.state = CommandRunState::Cancelled,
        }
        view
    }
}

/// The runs of one deployment, in the order of their last start or end.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Runs(Vec<Run>);

impl Runs {
    /// Returns whether there is no run, not even an ended one.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the unfinished and the recent runs.
    pub fn all(&self) -> impl DoubleEndedIterator<Item = &Run> {
        self.0.iter()
    }

    /// Returns the run with this id, unless it is forgotten.
    #[must_use]
    pub fn get(&self, id: &str) -> Option<&Run> {
        self.all().find(|run| run.id == id)
    }

    /// Asks the planner to stop a run, unless it has ended.
    pub fn cancel(&mut self, id: &str) {
        if let Some(run) = self.0.iter_mut().find(|run| run.id == id && run.end.is_none()) {
            run.is_cancelled = true;
        }
    }

    pub(crate) fn unfinished(&self) -> impl Iterator<Item = &Run> {
        self.all().filter(|run| run.end.is_none())
    }

    /// Returns the unfinished command of `[pre_deploy]`, of any version. There is at most one.
    pub(crate) fn pre_deploy(&self) -> Option<&Run> {
        self.unfinished().find(|run| run.pre_deploy_of.is_some())
    }

    /// Adds a run in place of any other with its id.
    pub(crate) fn add(&mut self, run: Run) {
        self.0.retain(|other| other.id != run.id);
        self.0.push(run);
    }

    pub(crate) fn end(&mut self, run: &Run, mut end: RunEnd) {
        end.shorten();
        let mut ended = Run { end: Some(end), ..run.clone() };
        ended.spec.command.truncate(1);
        self.add(ended);

        let oldest = self.all().position(|run| run.end.is_some());
        if self.0.len() - self.unfinished().count() > ENDED_RUNS_MAX
            && let Some(oldest) = oldest
        {
            self.0.remove(oldest);
        }
    }
}

/// Returns the spec by which a node runs `command` in place of the program, or in a container of the same image.
///
/// The command takes no calls and no lease, and mounts no exclusive volume.
#[must_use]
pub fn command_spec(version: &ServiceSpec, command: &[String]) -> ServiceSpec {
    let mut spec = version.clone();
    if let Some(program) = &mut spec.program {
        program.command = command.to_vec();
        program.protocol = Protocol::None;
    }
    if let Some(container) = &mut spec.container {
        container.command = command.to_vec();
        container.port = None;
        // A run that was requested before an update may meet such a version.
        container.volumes.retain(|name, _| !version.volumes.exclusive.contains(name));
    }

    spec.exclusive = false;
    spec.expose = None;
    spec.tcp = None;
    spec.process.code = false;
    spec.volumes = VolumesSpec::default();
    spec.timeouts = TimeoutsSpec::default();
    spec
}
