//! Map runs: the progress and the limits of distributed maps, as AWS Step Functions reports and changes them.
//!
//! The iterations of a distributed map are branches of the same execution, whose events its history leaves out.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::branch::{BranchId, Pending};
use super::{Execution, Outcome};
use crate::definition::Map;
use crate::encoding::{encoded_enum, encoded_struct};
use crate::failure::{Failure, names};
use crate::history::{HistoryEvent, HistoryKind};
use crate::value::Value;

/// Maximum number of iterations of a distributed map at once, whatever its definition allows.
pub(super) const DISTRIBUTED_CONCURRENCY_MAX: usize = 1_000;

/// The largest item that a report has, in bytes of memory. Items may share their parts, so they can have any size.
const REPORTED_ITEM_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The number of failed iterations that a report lists when no redrive can repeat them, and the approximate size of
/// those among them that keep their item and their cause.
const LISTED_FAILURES: usize = 10_000;
const DETAILED_FAILURES_BYTES: usize = 512 * 1024;

/// The status of a map run or of one of its iterations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RunStatus {
    /// The iteration hasn't started.
    #[default]
    Pending,
    /// The iteration was redriven, and waits for room below the limit of concurrency.
    PendingRedrive,
    /// It runs.
    Running,
    /// It succeeded.
    Succeeded,
    /// It failed.
    Failed,
    /// It was ended from outside.
    Aborted,
}

/// The status and the times of a map run or of one of its iterations. Times are milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RunState {
    /// How far the run or the iteration has come.
    pub status: RunStatus,
    /// When it first started.
    pub started_ms: i64,
    /// When it ended, if it has.
    pub stopped_ms: Option<i64>,
    /// How often it was redriven.
    pub redrive_count: u64,
    /// When it was last redriven.
    pub redriven_ms: Option<i64>,
}

/// One run of a distributed map.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct MapRunReport {
    /// Its Amazon resource name.
    pub arn: String,
    /// The name of its state.
    pub state_name: Arc<str>,
    /// Its status and times.
    pub state: RunState,
    /// Maximum number of iterations at once.
    pub concurrency_max: usize,
    /// The number of failed iterations that it tolerates.
    pub tolerated_failure_count: usize,
    /// The share of failed iterations that it tolerates, in percent.
    pub tolerated_failure_percentage: f64,
    /// Whether it writes the results of its iterations to files before it succeeds.
    pub writes_results: bool,
    /// Its iterations in their order, as far as its items are read. Those that had succeeded by the last checkpoint
    /// are missing, as are some failures if there are very many. They are complete only if the execution
    /// [records them](Execution::record_iterations).
    pub iterations: Vec<IterationReport>,
    /// The failed iterations that a redrive doesn't repeat.
    pub not_redrivable: IterationCount,
    /// The iterations whose results were written while it ran or when it failed. The others are written when it
    /// succeeds.
    pub written: IterationCount,
    /// The successes that are written or being written.
    released: IterationCount,
    unlisted_succeeded: IterationCount,
    unlisted_failed: IterationCount,
}

/// A number of iterations, and of the items in them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct IterationCount {
    /// The number of iterations.
    pub iterations: usize,
    /// The number of their items, which is higher if the map makes batches.
    pub items: usize,
}

/// One iteration of a map run. AWS Step Functions calls it a child execution.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct IterationReport {
    /// Its position within its run, from 0.
    pub index: usize,
    /// Its status and times.
    pub state: RunState,
    /// Its item, or the array of those in its batch, before any `ItemSelector` unless the batch is from a large file.
    /// It is null if it takes more than 4 MiB of memory.
    pub item: Value,
    /// The key of its item, if the items are the fields of an object.
    pub key: Option<Arc<str>>,
    /// The number of its items: 1, unless the map makes batches.
    pub item_count: usize,
    /// Its history, as that of an execution. Each event follows the one before it.
    pub history: Vec<HistoryEvent>,
}

/// New limits of a map run. A limit that isn't given stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct MapRunUpdate {
    /// Which run.
    pub arn: String,
    /// Maximum number of iterations at once; 0 for as many as possible. Running iterations are never stopped for it.
    pub concurrency_max: Option<usize>,
    /// The number of failed iterations to tolerate.
    pub tolerated_failure_count: Option<usize>,
    /// The share of failed iterations to tolerate, in percent.
    pub tolerated_failure_percentage: Option<f64>,
}

/// The map runs of an execution.
#[derive(Debug, Default)]
pub(super) struct MapRuns {
    pub(super) runs: Vec<MapRunReport>,
    /// The index of the run in whose state a branch is.
    pub(super) current: BTreeMap<BranchId, usize>,
    pub(super) arn_prefix: Option<&'static str>,
    records_iterations: bool,
}

/// Returns the Amazon resource name of an iteration of the map run `run`.
#[must_use]
pub fn iteration_arn(run: &str, index: usize) -> String {
    format!("{}:{index}", run.replacen(":mapRun:", ":execution:", 1))
}

/// Returns the name of an iteration of the map run `run`. No iteration of any other run has the same.
#[must_use]
pub fn iteration_name(run: &str, index: usize) -> String {
    format!("{}-{index}", run.rsplit(':').next().unwrap_or_default())
}

encoded_enum!(RunStatus: 0 => Pending, 1 => PendingRedrive, 2 => Running, 3 => Succeeded, 4 => Failed, 5 => Aborted);
encoded_struct!(RunState: status, started_ms, stopped_ms, redrive_count, redriven_ms);
encoded_struct!(IterationCount: iterations, items);
encoded_struct!(IterationReport: index, state, item, key, item_count, history);
encoded_struct!(MapRunReport:
    arn, state_name, state, concurrency_max, tolerated_failure_count, tolerated_failure_percentage, writes_results,
    iterations, not_redrivable, written, released, unlisted_succeeded, unlisted_failed,
);

impl IterationCount {
    const fn include(&mut self, iteration: &IterationReport) {
        self.iterations += 1;
        self.items += iteration.item_count;
    }
}

impl MapRuns {
    /// Reduces the reports to what a checkpoint keeps.
    pub(super) fn shorten(&mut self) {
        for run in &mut self.runs {
            run.unlist_succeeded();
            for iteration in run.iterations.iter_mut().filter(|iteration| iteration.state.status == RunStatus::Aborted)
            {
                iteration.item = Value::Null;
                iteration.history.clear();
            }
        }
    }

    /// Notes that all successes of a branch's run so far are about to be written.
    pub(super) fn release_successes(&mut self, id: BranchId) {
        if let Some(run) = self.of_branch(id) {
            run.released = run.count(RunStatus::Succeeded);
        }
    }

    /// Notes that all results that a branch's run has released are in files.
    pub(super) fn confirm_written(&mut self, id: BranchId) {
        if let Some(run) = self.of_branch(id) {
            run.written.iterations = run.released.iterations + run.not_redrivable.iterations;
            run.written.items = run.released.items + run.not_redrivable.items;
        }
    }

    /// Notes that the results of all ended iterations of a branch's run are in files.
    pub(super) fn confirm_all_written(&mut self, id: BranchId) {
        if let Some(run) = self.of_branch(id) {
            let succeeded = run.count(RunStatus::Succeeded);
            let failed = run.count(RunStatus::Failed);
            run.written.iterations = succeeded.iterations + failed.iterations;
            run.written.items = succeeded.items + failed.items;
        }
    }

    /// Notes that no redrive repeats the failures of a branch's run so far, and lists only the first of them.
    pub(super) fn finalize_failures(&mut self, id: BranchId) {
        let Some(run) = self.of_branch(id) else { return };
        run.not_redrivable = run.count(RunStatus::Failed);

        let mut bytes = 0;
        let mut listed = 0;
        run.iterations.retain_mut(|iteration| {
            if iteration.state.status != RunStatus::Failed {
                return true;
            }
            if listed == LISTED_FAILURES {
                run.unlisted_failed.include(iteration);
                return false;
            }

            let (error, cause) = iteration.failure();
            bytes += 256 + iteration.item.expanded_bytes() + cause.map_or(0, str::len);
            listed += 1;
            if bytes > DETAILED_FAILURES_BYTES {
                let error = error.map(Arc::from);
                iteration.item = Value::Null;
                iteration.history.clear();
                let stopped_ms = iteration.state.stopped_ms.unwrap_or_default();
                iteration.record(stopped_ms, HistoryKind::ExecutionFailed { error, cause: None });
            }
            true
        });
    }

    /// Returns whether a branch has a run that hasn't succeeded or failed.
    pub(super) fn is_running(&self, id: BranchId) -> bool {
        self.current.get(&id).is_some_and(|run| self.runs[*run].state.status == RunStatus::Running)
    }

    fn of_branch(&mut self, id: BranchId) -> Option<&mut MapRunReport> {
        self.runs.get_mut(*self.current.get(&id)?)
    }
}

impl RunStatus {
    /// The names that [`RunStatus::as_str`] returns.
    pub const NAMES: [&str; 5] = ["pending", "running", "succeeded", "failed", "aborted"];

    /// Returns the status as the command line writes it. An iteration that waits after a redrive is pending.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Pending | Self::PendingRedrive => "pending",
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Aborted => "aborted",
        }
    }
}

impl RunState {
    fn stop(&mut self, status: RunStatus, now_ms: i64) {
        self.status = status;
        self.stopped_ms = Some(now_ms);
    }

    fn redrive(&mut self, now_ms: i64) {
        self.status = RunStatus::Running;
        self.stopped_ms = None;
        self.redriven_ms = Some(now_ms);
        self.redrive_count += 1;
    }
}

impl MapRunReport {
    /// Counts its iterations for each of [`RunStatus::NAMES`].
    #[must_use]
    pub fn counts(&self) -> [usize; 5] {
        use RunStatus::{Aborted, Failed, Pending, PendingRedrive, Running, Succeeded};
        let count = |status| self.count(status).iterations;
        [count(Pending) + count(PendingRedrive), count(Running), count(Succeeded), count(Failed), count(Aborted)]
    }

    /// Counts its iterations with `status`, listed or not.
    #[must_use]
    pub fn count(&self, status: RunStatus) -> IterationCount {
        let mut count = match status {
            RunStatus::Succeeded => self.unlisted_succeeded,
            RunStatus::Failed => self.unlisted_failed,
            _ => IterationCount::default(),
        };
        for iteration in self.iterations.iter().filter(|iteration| iteration.state.status == status) {
            count.include(iteration);
        }
        count
    }

    /// Returns the number of its iterations, listed or not.
    #[must_use]
    pub const fn iteration_count(&self) -> usize {
        self.iterations.len() + self.unlisted_succeeded.iterations + self.unlisted_failed.iterations
    }

    fn iteration_mut(&mut self, index: usize) -> Option<&mut IterationReport> {
        let position = self.iterations.binary_search_by_key(&index, |iteration| iteration.index).ok()?;
        self.iterations.get_mut(position)
    }

    fn unlist_succeeded(&mut self) {
        self.unlisted_succeeded = self.count(RunStatus::Succeeded);
        self.iterations.retain(|iteration| iteration.state.status != RunStatus::Succeeded);
    }

    /// Ends the run if it still runs, and aborts its iterations.
    fn stop(&mut self, status: RunStatus, now_ms: i64) {
        if self.state.status != RunStatus::Running {
            return;
        }
        self.state.stop(status, now_ms);
        for iteration in &mut self.iterations {
            match iteration.state.status {
                RunStatus::Running => iteration.end(&Outcome::Aborted, now_ms),
                RunStatus::PendingRedrive => iteration.state.status = RunStatus::Aborted,
                _ => {}
            }
        }
    }
}

impl IterationReport {
    /// Returns its output, if it has succeeded.
    #[must_use]
    pub fn output(&self) -> Option<&Value> {
        match &self.history.last()?.kind {
            HistoryKind::ExecutionSucceeded { output } => Some(output),
            _ => None,
        }
    }

    /// Returns its error and its cause, as far as it has failed with them.
    #[must_use]
    pub fn failure(&self) -> (Option<&str>, Option<&str>) {
        match self.history.last().map(|event| &event.kind) {
            Some(HistoryKind::ExecutionFailed { error, cause }) => (error.as_deref(), cause.as_deref()),
            _ => (None, None),
        }
    }

    fn record(&mut self, at_ms: i64, kind: HistoryKind) {
        let previous = self.history.len() as u64;
        self.history.push(HistoryEvent { id: previous + 1, previous, at_ms, kind });
    }

    fn end(&mut self, outcome: &Outcome, now_ms: i64) {
        let (status, kind) = match outcome.clone() {
            Outcome::Succeeded(output) => (RunStatus::Succeeded, HistoryKind::ExecutionSucceeded { output }),
            Outcome::Failed { error, cause } => (RunStatus::Failed, HistoryKind::ExecutionFailed { error, cause }),
            _ => (RunStatus::Aborted, HistoryKind::ExecutionAborted { error: None, cause: None }),
        };
        self.state.stop(status, now_ms);
        self.record(now_ms, kind);
    }
}

impl Execution {
    /// Names map runs `{prefix}mapRun:{state machine}/{label}:{id of the execution}:{uuid}`, so that the name of a run
    /// leads to its execution. If the id of the execution is `{state machine}:{name}`, the context object also has both
    /// ids as names with this prefix.
    #[must_use]
    pub fn with_map_run_prefix(mut self, prefix: &'static str) -> Self {
        self.map_runs.arn_prefix = Some(prefix);
        self
    }

    /// Keeps the whole history of each iteration of map runs from now on, also of those that have succeeded.
    pub const fn record_iterations(&mut self) {
        self.map_runs.records_iterations = true;
    }

    /// Returns the map runs in the order of their starts.
    #[must_use]
    pub fn map_runs(&self) -> &[MapRunReport] {
        &self.map_runs.runs
    }

    /// Changes the limits of a map run at `now_ms`. Does nothing if it doesn't run. Call [`Execution::step`]
    /// afterwards, as after [`Execution::receive`].
    pub fn update_map_run(&mut self, now_ms: i64, update: &MapRunUpdate) {
        self.now_ms = self.now_ms.max(now_ms);
        let MapRuns { runs, current, .. } = &self.map_runs;
        let Some((&id, _)) = current.iter().find(|(_, run)| runs[**run].arn == update.arn) else { return };
        let pending = self.branches.get_mut(&id).map(|branch| &mut branch.pending);
        let Some(Pending::Children(children) | Pending::Reading(_, children)) = pending else { return };
        let Some(run) = &mut children.map else { return };
        let Some(tolerance) = &mut run.tolerated else { return };
        run.concurrency_max = match update.concurrency_max {
            Some(0) => DISTRIBUTED_CONCURRENCY_MAX,
            limit => limit.unwrap_or(run.concurrency_max).min(DISTRIBUTED_CONCURRENCY_MAX),
        };
        tolerance.count = update.tolerated_failure_count.unwrap_or(tolerance.count);
        tolerance.percentage = update.tolerated_failure_percentage.unwrap_or(tolerance.percentage);
        let is_exceeded = children.has_too_many_failures();
        self.report_map_run(id);
        if is_exceeded { self.fail_map_run(id) } else { self.advance(id) }
    }

    /// Fails a map because it has more failures than it tolerates.
    pub(super) fn fail_map_run(&mut self, id: BranchId) {
        let mut cause = "The specified tolerated failure threshold was exceeded".to_owned();
        if self.map_children(id).is_some_and(|(children, _)| children.has_failed_finally()) {
            cause.push_str(". The failed items were too many to keep, so the map can't be redriven.");
        }
        self.write_and_fail(id, names::EXCEED_TOLERATED_FAILURE_THRESHOLD, cause);
    }

    /// Returns the name of a run that begins.
    pub(super) fn new_map_run_arn(&mut self, map: &Map) -> String {
        let label: Arc<str> = map.label.clone().unwrap_or_else(|| self.random.uuid().into());
        let machine = &self.identity.state_machine_id;
        let uuid = self.random.uuid();
        match self.map_runs.arn_prefix {
            Some(prefix) => {
                let machine = machine.rsplit(':').next().unwrap_or_default();
                format!("{prefix}mapRun:{machine}/{}:{}:{uuid}", label.replace(':', "-"), self.identity.id)
            }
            None => format!("{}/{label}:{uuid}", machine.replacen(":stateMachine:", ":mapRun:", 1)),
        }
    }

    /// Copies the limits of a branch's map run into its report, and adds the iterations of its new items.
    pub(super) fn report_map_run(&mut self, id: BranchId) {
        let records_iterations = self.map_runs.records_iterations;
        let pending = self.branches.get(&id).map(|branch| &branch.pending);
        let Some(Pending::Children(children) | Pending::Reading(_, children)) = pending else { return };
        let (Some(run), Some(report)) = (&children.map, self.map_runs.of_branch(id)) else { return };

        report.concurrency_max = run.concurrency_max;
        report.writes_results = run.map.writer.as_ref().is_some_and(|writer| writer.resource.is_some());
        report.tolerated_failure_count = run.tolerated.map_or(0, |tolerance| tolerance.count);
        report.tolerated_failure_percentage = run.tolerated.map_or(0.0, |tolerance| tolerance.percentage);

        if !records_iterations {
            report.unlist_succeeded();
        }
        let reported = report.iteration_count();
        for (index, queued) in (run.started..).zip(&run.waiting).filter(|(index, _)| *index >= reported) {
            let (key, item) = match &queued.items[..] {
                [only] if run.map.batcher.is_none() => only.clone(),
                items => (None, items.iter().map(|(_, item)| item.clone()).collect::<Vec<_>>().into()),
            };

            let item = if item.expanded_bytes() <= REPORTED_ITEM_BYTES_MAX { item } else { Value::Null };
            let item_count = queued.items.len();
            report.iterations.push(IterationReport { index, item, key, item_count, ..IterationReport::default() });
        }
    }

    /// Follows map runs and their iterations by an event of a branch.
    pub(super) fn observe(&mut self, id: BranchId, kind: &HistoryKind) {
        let now_ms = self.now_ms;
        let runs = &mut self.map_runs;
        match (kind, runs.of_branch(id)) {
            (HistoryKind::MapRunSucceeded, Some(run)) => run.stop(RunStatus::Succeeded, now_ms),
            (HistoryKind::MapRunFailed { .. }, Some(run)) => run.stop(RunStatus::Failed, now_ms),
            (HistoryKind::MapRunStarted { map_run_arn }, _) => {
                let state = RunState { status: RunStatus::Running, started_ms: now_ms, ..RunState::default() };
                runs.current.insert(id, runs.runs.len());
                let state_name =
                    self.branches.get(&id).map(|branch| Arc::clone(&branch.state_name)).unwrap_or_default();
                runs.runs.push(MapRunReport { arn: map_run_arn.clone(), state_name, state, ..MapRunReport::default() });
            }
            _ => {}
        }

        let records_iterations = runs.records_iterations;
        if runs.current.is_empty() {
            return;
        }

        let parent_of = |id: &BranchId| self.branches.get(id)?.parent;
        let mut parents = std::iter::successors(parent_of(&id), |(parent, _)| parent_of(parent));
        let Some((parent, index)) = parents.find(|(parent, _)| runs.current.contains_key(parent)) else { return };
        let Some(iteration) = runs.of_branch(parent).and_then(|run| run.iteration_mut(index)) else { return };

        if let (RunStatus::Pending, HistoryKind::StateEntered { input, .. }) = (iteration.state.status, kind) {
            iteration.state = RunState { status: RunStatus::Running, started_ms: now_ms, ..RunState::default() };
            let role_arn = Arc::clone(&self.identity.role_arn);
            iteration.record(now_ms, HistoryKind::ExecutionStarted { input: input.clone(), role_arn });
        }
        if records_iterations && iteration.state.status == RunStatus::Running {
            iteration.record(now_ms, kind.clone());
        }
    }

    /// Reports the end of the flow at `index` of a branch's state, if that is a distributed map.
    pub(super) fn end_iteration(&mut self, id: BranchId, index: usize, outcome: &Outcome) {
        if let Some(iteration) = self.map_runs.of_branch(id).and_then(|run| run.iteration_mut(index)) {
            iteration.end(outcome, self.now_ms);
        }
    }

    /// Returns the index of the map run whose state a branch leaves. If the run hasn't ended, it ends with `status`.
    pub(super) fn leave_map_run(&mut self, id: BranchId, status: RunStatus) -> Option<usize> {
        let run = self.map_runs.current.remove(&id)?;
        self.map_runs.runs[run].stop(status, self.now_ms);
        Some(run)
    }

    pub(super) fn redrive_map_run(&mut self, id: BranchId, run: usize) {
        self.map_runs.current.insert(id, run);
        let report = &mut self.map_runs.runs[run];
        report.state.redrive(self.now_ms);
        if let Some(Pending::Children(children)) = self.branches.get(&id).map(|branch| &branch.pending) {
            let repeated =
                report.iterations.iter_mut().filter(|iteration| children.running.contains_key(&iteration.index));
            let states = repeated.map(|iteration| &mut iteration.state);
            for state in states.filter(|state| matches!(state.status, RunStatus::Failed | RunStatus::Aborted)) {
                state.status = RunStatus::PendingRedrive;
            }
        }
        let map_run_arn = report.arn.clone();
        let redrive_count = report.state.redrive_count;
        self.record_next_event(id, HistoryKind::MapRunRedriven { map_run_arn, redrive_count });
    }

    pub(super) fn redrive_iteration(&mut self, id: BranchId, index: usize) {
        // A `ResultWriter` must not report the earlier failure.
        if let Some(Pending::Children(children)) = self.branches.get_mut(&id).map(|branch| &mut branch.pending)
            && let Some(written) = children.map.as_mut().and_then(|run| run.iterations.get_mut(&index))
        {
            written.failure = Failure::default();
        }
        let iteration = self.map_runs.of_branch(id).and_then(|run| run.iteration_mut(index));
        if let Some(iteration) = iteration.filter(|iteration| iteration.state.status == RunStatus::PendingRedrive) {
            iteration.state.redrive(self.now_ms);
            let redrive_count = iteration.state.redrive_count;
            iteration.record(self.now_ms, HistoryKind::ExecutionRedriven { redrive_count });
        }
    }
}
