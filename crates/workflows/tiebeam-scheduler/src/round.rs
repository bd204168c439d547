//! The scheduler's work on one schedule: starts the run that is stored as starting, and decides on those that are due.

use std::time::Duration;

use tiebeam_api::deployment::CommandSpec;
use tiebeam_api::schedule::{Overlap, RunOutcome, ScheduleSpec};
use tiebeam_kv::Kv;
use tiebeam_subsystem::CommandRunner;
use tiebeam_workflow::{OperateError, Search, Selection, StartDeployedError, Status, Workflows, WorkflowsError};
use tiebeam_world::error_chain;

use crate::alias::select_version;
use crate::commands;
use crate::error::ScheduleError;
use crate::runs::{DueRun, Running, Runs, shortened};
use crate::store::StoredSchedule;
use crate::timetable::Timetable;

/// The version in the details of an instance whose workflow is written in Rust.
const CODE_VERSION: u32 = 0;

/// How often a waiting run looks whether the one before has finished, and a start without an outcome is repeated.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The text in an input that stands for the time at which the run is due.
const TIME_PLACEHOLDER: &str = "{{scheduled_time}}";

/// The attribute of an instance that names its schedule.
const ATTRIBUTE: &str = "tiebeam.schedule";

/// The number of times of a backfill for which one round looks whether they have run.
const LOOKUPS_PER_ROUND: usize = 100;

/// The statuses of a run that later ones overlap. An instance passes through them in this order, so a change between
/// two searches doesn't hide it.
const AT_WORK: [Status; 2] = [Status::Running, Status::Compensating];

/// The means to start and to watch what schedules name.
#[derive(Clone, Copy)]
pub(crate) struct Targets<'a> {
    pub(crate) workflows: &'a Workflows,
    pub(crate) commands: &'a dyn CommandRunner,
}

impl Targets<'_> {
    /// Returns whether the run with this id has started, as far as that is remembered.
    async fn has_run(self, spec: &ScheduleSpec, id: &str) -> Result<bool, ScheduleError> {
        Ok(match &spec.deployment {
            Some(deployment) => commands::state(self.commands, deployment, id).await?.is_some(),
            None => self.workflows.status(id).await?.is_some(),
        })
    }
}

/// Describes why a run hasn't started.
enum StartFailure {
    /// It will be tried again.
    Retryable(String),
    Refused(String),
}

/// Returns the time at which a schedule needs its next round, if ever.
pub(crate) fn next_round_ms(schedule: &StoredSchedule, now_ms: i64) -> Option<i64> {
    let timetable = Timetable::new(&schedule.spec).ok().filter(|_| !schedule.is_restoring)?;
    let runs = &schedule.runs;
    let poll_ms = now_ms + POLL_INTERVAL.as_millis() as i64;
    let must_wait = runs.running.is_some() && schedule.spec.overlap != Overlap::Allow;
    let for_runs = match &runs.starting {
        Some(_) => Some(if runs.start_error.is_some() { poll_ms } else { now_ms }),
        None => runs.has_queued().then_some(if must_wait { poll_ms } else { now_ms }),
    };
    for_runs.into_iter().chain(schedule.next_due_ms(&timetable)).min()
}

/// Does a round. It starts only a run that was stored as starting, so the caller stores the schedule before the next.
pub(crate) async fn run(
    targets: Targets<'_>,
    kv: &Kv,
    schedule: &mut StoredSchedule,
    now_ms: i64,
) -> Result<(), ScheduleError> {
    if schedule.is_restoring {
        return Ok(());
    }
    let timetable = Timetable::new(&schedule.spec)?;

    if let Some(run) = &schedule.runs.starting {
        let spec = &schedule.spec;
        let outcome = match spec.command_spec() {
            Some(command) => start_command(targets.commands, spec, &timetable, run, command).await,
            None => start_workflow(targets.workflows, kv, spec, &timetable, run).await,
        };
        match outcome {
            Ok(()) => schedule.runs.end_start(&schedule.spec, Ok(()), now_ms),
            Err(StartFailure::Refused(reason)) => schedule.runs.end_start(&schedule.spec, Err(&reason), now_ms),
            Err(StartFailure::Retryable(reason)) => {
                tracing::debug!(
                    schedule = spec.name,
                    due_ms = run.due_ms,
                    reason,
                    "start of a run has no outcome, retrying"
                );
                schedule.runs.start_error = Some(shortened(&reason));
            }
        }
    }

    // Runs that are left to decide on may replace those that are waiting.
    if decide(targets, schedule, &timetable, now_ms).await? {
        choose_next(targets, schedule, &timetable, now_ms).await?;
    }
    Ok(())
}

/// Applies the policies to the runs that are due. Returns false if some are left for another call.
pub(crate) async fn decide(
    targets: Targets<'_>,
    schedule: &mut StoredSchedule,
    timetable: &Timetable,
    now_ms: i64,
) -> Result<bool, ScheduleError> {
    let is_due = schedule.next_due_ms(timetable).is_some_and(|due_ms| due_ms <= now_ms);
    if is_due || schedule.runs.has_queued() {
        update_running(targets, schedule).await?;
    }
    Ok(!is_due || schedule.runs.decide(&schedule.spec, timetable, now_ms))
}

/// Looks which run is at work, if the overlap policy depends on it. A stuck instance is a dead letter like a failed
/// one, and counts only once it is retried. The same holds for a run that waits for a stuck child.
pub(crate) async fn update_running(targets: Targets<'_>, schedule: &mut StoredSchedule) -> Result<(), ScheduleError> {
    let StoredSchedule { spec, runs, .. } = schedule;
    if spec.overlap == Overlap::Allow {
        return Ok(());
    }

    // Nobody can retry a command, so only the last one may be at work.
    if let Some(deployment) = &spec.deployment {
        let Some(running) = &runs.running else { return Ok(()) };
        let state = commands::state(targets.commands, deployment, &running.id).await?;
        if state.is_none_or(|state| state.has_ended()) {
            tracing::debug!(schedule = spec.name, run = running.id, ?state, "command holds back no later run any more");
            runs.running = None;
        }
        return Ok(());
    }

    let workflows = targets.workflows;
    if let Some(running) = &runs.running {
        let status = workflows.status(&running.id).await?.map(|instance| instance.status);
        if status.is_some_and(|status| AT_WORK.contains(&status)) && !workflows.needs_operator(&running.id).await? {
            return Ok(());
        }
        // An instance that was removed can't be retried either.
        runs.are_all_completed &= matches!(status, None | Some(Status::Completed));
        tracing::debug!(schedule = spec.name, instance = running.id, ?status, "run holds back no later ones any more");
        runs.running = None;
    }
    if !runs.are_all_completed && runs.starting.is_none() {
        runs.running = find_unfinished(workflows, spec).await?;
    }
    Ok(())
}

/// Searches all runs of a schedule, since an operator may retry any that has failed or is stuck.
async fn find_unfinished(workflows: &Workflows, spec: &ScheduleSpec) -> Result<Option<Running>, WorkflowsError> {
    for status in AT_WORK {
        let mut search = Search::default().attribute(ATTRIBUTE, &spec.name).status(status);
        search.limit = 1;
        while let Some(found) = workflows.search(&search).await?.pop() {
            search = search.after(&found);
            let id = found.details.view.id;
            if !workflows.needs_operator(&id).await? {
                return Ok(Some(Running { id, is_cancelled: false, is_backfill: false, is_delayed: false }));
            }
        }
    }
    Ok(None)
}

/// Chooses the run that starts next: one of the backfill if it is its turn, or else the oldest waiting one.
async fn choose_next(
    targets: Targets<'_>,
    StoredSchedule { spec, runs, .. }: &mut StoredSchedule,
    timetable: &Timetable,
    now_ms: i64,
) -> Result<(), ScheduleError> {
    cancel_replaced(targets, spec, runs).await?;
    for _ in 0..LOOKUPS_PER_ROUND {
        let Some(run) = runs.take_backfilled(spec, timetable) else { break };
        if targets.has_run(spec, &run.id(spec)).await? {
            runs.record(run.view(spec, RunOutcome::Skipped, Some("it had run before the backfill"), now_ms));
        } else {
            runs.begin_backfilled(run);
        }
    }
    runs.begin_start(spec);
    Ok(())
}

/// Under [`Overlap::Cancel`], cancels the present run once if another one waits. A run of a backfill is never replaced.
/// A refusal is no error: the next round looks again.
async fn cancel_replaced(targets: Targets<'_>, spec: &ScheduleSpec, runs: &mut Runs) -> Result<(), ScheduleError> {
    let (Overlap::Cancel, Some(running), Some(next)) = (spec.overlap, &mut runs.running, runs.waiting.front()) else {
        return Ok(());
    };

    // A run that is late only because of a backfill is no real overlap, so it waits for its turn.
    if !running.is_cancelled && !running.is_backfill && !next.is_delayed {
        if let Some(deployment) = &spec.deployment {
            targets.commands.cancel(deployment, &running.id).await.map_err(ScheduleError::of_deployment)?;
            tracing::debug!(schedule = spec.name, run = running.id, "command cancelled, since a later run replaces it");
            running.is_cancelled = true;
            return Ok(());
        }

        let reason = format!("schedule {} replaces it by {}", spec.name, next.id(spec));
        match targets.workflows.cancel(&running.id, &reason).await {
            Ok(()) => {
                tracing::debug!(
                    schedule = spec.name,
                    instance = running.id,
                    "run cancelled, since a later one replaces it"
                );
                running.is_cancelled = true;
            }
            Err(OperateError::Workflows(error)) => return Err(error.into()),
            // The next round sees that it has finished, or else tries again.
            Err(error) => {
                tracing::debug!(
                    schedule = spec.name,
                    instance = running.id,
                    %error,
                    "run of a schedule can't be cancelled"
                )
            }
        }
    }
    Ok(())
}

async fn start_command(
    commands: &dyn CommandRunner,
    spec: &ScheduleSpec,
    timetable: &Timetable,
    run: &DueRun,
    mut command: CommandSpec,
) -> Result<(), StartFailure> {
    let time = timetable.format(run.due_ms);
    for word in &mut command.command {
        *word = word.replace(TIME_PLACEHOLDER, &time);
    }

    let by = format!("schedule {}", spec.name);
    match commands.start(spec.target(), &run.id(spec), command, &by).await {
        Ok(()) => Ok(()),
        Err(problem) if problem.status().is_server_error() => Err(StartFailure::Retryable(problem.to_string())),
        Err(problem) => Err(StartFailure::Refused(problem.to_string())),
    }
}

async fn start_workflow(
    workflows: &Workflows,
    kv: &Kv,
    spec: &ScheduleSpec,
    timetable: &Timetable,
    run: &DueRun,
) -> Result<(), StartFailure> {
    match select_version(kv, spec).await {
        Ok(selection) => start(workflows, spec, timetable, run, selection).await,
        Err(error @ ScheduleError::Keys(_)) => Err(StartFailure::Retryable(error_chain(&error))),
        Err(error) => refuse_unless_started(workflows, spec, &run.id(spec), error.to_string()).await,
    }
}

async fn start(
    workflows: &Workflows,
    spec: &ScheduleSpec,
    timetable: &Timetable,
    run: &DueRun,
    Selection { version, mut attributes }: Selection,
) -> Result<(), StartFailure> {
    let input = spec.input_text().unwrap_or_else(|| "{}".to_owned());
    let id = run.id(spec);
    let input = input.replace(TIME_PLACEHOLDER, &timetable.format(run.due_ms));
    attributes.insert(ATTRIBUTE.to_owned(), spec.name.clone());

    let failure = match &spec.workflow {
        Some(definition) => {
            let error = workflows.start_deployed_with(&id, definition, version, input, attributes).await.err();
            let is_open = |error: &StartDeployedError| error.is_retryable() || error.may_have_been_done();
            error.map(|error| (is_open(&error), error_chain(&error)))
        }
        None => match workflows.start(&id, spec.target(), input).await {
            Ok(_) => {
                let error = workflows.set_attributes(&id, attributes).await.err().filter(OperateError::is_retryable);
                error.map(|error| (true, error_chain(&error)))
            }
            Err(error) => Some((error.is_retryable(), error_chain(&error))),
        },
    };

    match failure {
        None => Ok(()),
        Some((true, reason)) => Err(StartFailure::Retryable(reason)),
        Some((false, reason)) => refuse_unless_started(workflows, spec, &id, reason).await,
    }
}

/// An earlier attempt may have succeeded, before the definition or its alias was removed.
async fn refuse_unless_started(
    workflows: &Workflows,
    spec: &ScheduleSpec,
    id: &str,
    reason: String,
) -> Result<(), StartFailure> {
    match workflows.details(id).await {
        Ok(Some(existing))
            if existing.version != CODE_VERSION && spec.workflow.as_ref() == Some(&existing.view.definition) =>
        {
            Ok(())
        }
        Ok(_) => Err(StartFailure::Refused(reason)),
        Err(error) => Err(StartFailure::Retryable(error_chain(&error))),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Mutex;

    use futures::FutureExt as _;
    use futures::future::{BoxFuture, ok};
    use tiebeam_admin::Problem;
    use tiebeam_api::deployment::{CommandRunState, CommandRunView};
    use tiebeam_workflow::{Registry, TestKit};
    use tiebeam_world::lock;

    use super::*;
    use crate::backfill::Backfill;

    const HOUR_MS: i64 = 3_600_000;

    /// Is stuck a minute after the signal `go`.
    const STUCK: &str = "StartAt: A\nStates:\n  A: {Type: Task, Resource: 'signal:go', Next: B, Compensate: \
        {Resource: 'signal:undo', TimeoutSeconds: 60, Retry: [{ErrorEquals: [States.ALL], MaxAttempts: 0}]}}\n  \
        B: {Type: Fail}\n";

    /// The runs of one deployment. Each has its whole command as its program, and ends at once if it is cancelled.
    #[derive(Default)]
    struct Commands(Mutex<Vec<CommandRunView>>);

    impl Commands {
        fn end(&self, id: &str, state: CommandRunState) {
            lock(&self.0).iter_mut().find(|run| run.id == id).unwrap().state = state;
        }
    }

    impl CommandRunner for Commands {
        fn check(&self, _: &str) -> BoxFuture<'_, Result<(), Problem>> {
            ok(()).boxed()
        }

        fn start(&self, _: &str, id: &str, command: CommandSpec, _: &str) -> BoxFuture<'_, Result<(), Problem>> {
            let mut run = CommandRunView::default();
            run.id = id.to_owned();
            run.program = command.command.join(" ");
            lock(&self.0).push(run);
            ok(()).boxed()
        }

        fn runs(&self, _: &str) -> BoxFuture<'_, Result<Vec<CommandRunView>, Problem>> {
            ok(lock(&self.0).clone()).boxed()
        }

        fn cancel(&self, _: &str, id: &str) -> BoxFuture<'_, Result<(), Problem>> {
            self.end(id, CommandRunState::Cancelled);
            ok(()).boxed()
        }
    }

    /// An hourly schedule whose runs wait for the signal `go`.
    struct Hourly {
        kit: TestKit,
        commands: Commands,
        schedule: StoredSchedule,
    }

    impl Hourly {
        async fn new(overlap: Overlap, created_hour: i64) -> Self {
            let kit = TestKit::start(Registry::new()).await;
            let source = "StartAt: A\nStates:\n  A: {Type: Task, Resource: 'signal:go', End: true}\n";
            kit.workflows().deploy("waits", source).await.unwrap();
            let spec = ScheduleSpec::every("a", Duration::from_hours(1)).workflow("waits").overlap(overlap);
            Self { kit, commands: Commands::default(), schedule: StoredSchedule::new(spec, created_hour * HOUR_MS) }
        }

        /// Does the work of the scheduler, and returns the hour of the run that it has started.
        async fn run_at(&mut self, hour: i64) -> Option<i64> {
            self.kit.skip(Duration::from_secs(10)).await;
            let workflows = self.kit.workflows();
            let schedule = &mut self.schedule;
            let timetable = Timetable::new(&schedule.spec).unwrap();
            let targets = Targets { workflows, commands: &self.commands };
            decide(targets, schedule, &timetable, hour * HOUR_MS).await.unwrap();
            choose_next(targets, schedule, &timetable, hour * HOUR_MS).await.unwrap();
            let run = schedule.runs.starting.clone()?;
            let outcome = match schedule.spec.command_spec() {
                Some(command) => start_command(targets.commands, &schedule.spec, &timetable, &run, command).await,
                None => start(workflows, &schedule.spec, &timetable, &run, Selection::default()).await,
            };
            assert!(outcome.is_ok());
            schedule.runs.end_start(&schedule.spec, Ok(()), hour * HOUR_MS);
            Some(run.due_ms / HOUR_MS)
        }

        fn id(&self, hour: i64) -> String {
            DueRun::at(hour * HOUR_MS).id(&self.schedule.spec)
        }

        async fn finish(&self, hour: i64) {
            self.kit.workflows().signal(&self.id(hour), "go", "{}").await.unwrap();
        }
    }

    #[tokio::test(start_paused = true)]
    async fn earlier_run_that_is_at_work_again_counts_for_each_policy() {
        for (overlap, after_its_end) in
            [(Overlap::Skip, None), (Overlap::QueueOne, Some(3)), (Overlap::Cancel, Some(3))]
        {
            let mut hourly = Hourly::new(overlap, 0).await;
            assert_eq!(hourly.run_at(1).await, Some(1));
            hourly.kit.workflows().cancel(&hourly.id(1), "by mistake").await.unwrap();
            assert_eq!(hourly.run_at(2).await, Some(2));
            hourly.finish(2).await;
            hourly.kit.workflows().redrive(&hourly.id(1), "again").await.unwrap();
            assert_eq!(hourly.run_at(3).await, None, "{overlap}");
            if overlap != Overlap::Cancel {
                hourly.finish(1).await;
            }
            assert_eq!(hourly.run_at(3).await, after_its_end, "{overlap}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn unfinished_command_counts_for_each_policy() {
        for (overlap, after_its_end) in
            [(Overlap::Skip, None), (Overlap::QueueOne, Some(2)), (Overlap::Cancel, Some(2))]
        {
            let mut hourly = Hourly::new(overlap, 0).await;
            let spec = ScheduleSpec::every("a", Duration::from_hours(1)).overlap(overlap);
            hourly.schedule.spec = spec.command("shop", ["report", "--until={{scheduled_time}}"]);
            assert_eq!(hourly.run_at(1).await, Some(1));
            assert_eq!(lock(&hourly.commands.0)[0].program, "report --until=1970-01-01T01:00:00Z");

            assert_eq!(hourly.run_at(2).await, None, "{overlap}");
            if overlap != Overlap::Cancel {
                hourly.commands.end(&hourly.id(1), CommandRunState::Failed);
            }
            assert_eq!(hourly.run_at(2).await, after_its_end, "{overlap}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stuck_run_holds_back_later_ones_only_while_it_is_retried() {
        for overlap in [Overlap::Skip, Overlap::QueueOne, Overlap::QueueAll, Overlap::Cancel] {
            let mut hourly = Hourly::new(overlap, 0).await;
            hourly.kit.workflows().deploy("stuck", STUCK).await.unwrap();
            hourly.schedule.spec.workflow = Some("stuck".to_owned());
            assert_eq!(hourly.run_at(1).await, Some(1));
            hourly.finish(1).await;
            hourly.kit.skip(Duration::from_secs(120)).await;

            hourly.schedule.spec.workflow = Some("waits".to_owned());
            assert_eq!(hourly.run_at(2).await, Some(2), "{overlap}");
            let first = hourly.kit.workflows().status(&hourly.id(1)).await.unwrap().unwrap();
            assert_eq!(first.status, Status::Stuck, "{overlap}");

            hourly.finish(2).await;
            hourly.kit.workflows().retry(&hourly.id(1)).await.unwrap();
            assert_eq!(hourly.run_at(3).await, None, "{overlap}");
        }
    }

    /// Returns a definition that waits for the instance `CHILD:only`, at most for `timeout_seconds`, and then for `go`.
    fn parent_of(child: &str, timeout_seconds: u32) -> String {
        let machine = format!("{}stateMachine:{child}", tiebeam_workflow::AWS_ARN_PREFIX);
        let definition = serde_json::json!({"StartAt": "A", "States": {
            "A": {"Type": "Task", "Resource": "arn:aws:states:::states:startExecution.sync", "Next": "B",
                "Parameters": {"StateMachineArn": machine, "Name": "only"}, "TimeoutSeconds": timeout_seconds,
                "Catch": [{"ErrorEquals": ["States.Timeout"], "Next": "B"}]},
            "B": {"Type": "Task", "Resource": "signal:go", "End": true}}});
        definition.to_string()
    }

    /// Starts `workflow` as the run of the first hour, and makes its descendant `stuck:only` stuck.
    async fn with_stuck_child(overlap: Overlap, workflow: &str) -> Hourly {
        let mut hourly = Hourly::new(overlap, 0).await;
        let workflows = hourly.kit.workflows();
        workflows.deploy("stuck", STUCK).await.unwrap();
        workflows.deploy("parent", &parent_of("stuck", 86_400)).await.unwrap();
        workflows.deploy("impatient", &parent_of("stuck", 600)).await.unwrap();
        workflows.deploy("grandparent", &parent_of("parent", 86_400)).await.unwrap();

        hourly.schedule.spec.workflow = Some(workflow.to_owned());
        assert_eq!(hourly.run_at(1).await, Some(1));
        hourly.schedule.spec.workflow = Some("waits".to_owned());

        hourly.kit.skip(Duration::from_secs(10)).await;
        hourly.kit.workflows().signal("stuck:only", "go", "{}").await.unwrap();
        hourly.kit.skip(Duration::from_secs(120)).await;
        hourly
    }

    #[tokio::test(start_paused = true)]
    async fn run_holds_back_no_later_ones_while_its_child_is_stuck() {
        for overlap in [Overlap::Skip, Overlap::QueueOne, Overlap::QueueAll, Overlap::Cancel] {
            let mut hourly = with_stuck_child(overlap, "parent").await;
            assert_eq!(hourly.run_at(2).await, Some(2), "{overlap}");

            hourly.finish(2).await;
            hourly.kit.workflows().retry("stuck:only").await.unwrap();
            assert_eq!(hourly.run_at(3).await, None, "{overlap}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stuck_grandchild_is_noticed_within_an_hour() {
        let mut hourly = with_stuck_child(Overlap::Skip, "grandparent").await;
        hourly.kit.skip(Duration::from_hours(1)).await;
        assert_eq!(hourly.run_at(2).await, Some(2));
    }

    #[tokio::test(start_paused = true)]
    async fn run_that_goes_on_without_its_stuck_child_is_at_work() {
        let mut hourly = with_stuck_child(Overlap::Skip, "impatient").await;
        hourly.kit.skip(Duration::from_secs(900)).await;
        let child = hourly.kit.workflows().status("stuck:only").await.unwrap().unwrap();
        assert_eq!(child.status, Status::Stuck);
        assert_eq!(hourly.run_at(2).await, None);
    }

    #[tokio::test(start_paused = true)]
    async fn input_as_text_keeps_its_long_numbers() {
        let mut hourly = Hourly::new(Overlap::Skip, 0).await;
        hourly.schedule.spec.input_json = Some(r#"[25000000000000000001,"{{scheduled_time}}"]"#.to_owned());
        hourly.schedule = StoredSchedule::decode("a", &hourly.schedule.encode()).unwrap();
        hourly.run_at(1).await;

        let run = hourly.kit.workflows().details(&hourly.id(1)).await.unwrap().unwrap();
        assert_eq!(run.input, r#"[25000000000000000001,"1970-01-01T01:00:00Z"]"#);
    }

    #[tokio::test(start_paused = true)]
    async fn backfill_runs_each_missing_time_and_displaces_no_run_that_is_due() {
        for overlap in [Overlap::Skip, Overlap::Cancel] {
            let mut hourly = Hourly::new(overlap, 9).await;
            hourly.kit.workflows().start_deployed(&hourly.id(2), "waits", None, "{}").await.unwrap();
            hourly.schedule.runs.backfill = Some(Backfill { next_ms: HOUR_MS, runs: 3 });
            assert_eq!(hourly.run_at(9).await, Some(1));
            for (now, finished, next) in [(10, 1, Some(10)), (11, 10, Some(11)), (11, 11, Some(3)), (11, 3, None)] {
                assert_eq!(hourly.run_at(now).await, None);
                hourly.finish(finished).await;
                assert_eq!(hourly.run_at(now).await, next, "{overlap}");
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn backfill_gets_every_fourth_start_if_regular_runs_leave_no_gap() {
        for overlap in [Overlap::Skip, Overlap::QueueOne, Overlap::QueueAll, Overlap::Cancel] {
            let mut hourly = Hourly::new(overlap, 9).await;
            // A time that has run already doesn't use up a turn.
            hourly.kit.workflows().start_deployed(&hourly.id(2), "waits", None, "{}").await.unwrap();
            hourly.schedule.runs.backfill = Some(Backfill { next_ms: HOUR_MS, runs: 4 });
            let mut started = vec![hourly.run_at(9).await.unwrap()];
            for now in 10..18 {
                assert_eq!(hourly.run_at(now).await, None);
                if !hourly.schedule.runs.running.as_ref().unwrap().is_cancelled {
                    hourly.finish(*started.last().unwrap()).await;
                }
                started.extend(hourly.run_at(now).await);
                if hourly.schedule.runs.backfill.is_none() {
                    break;
                }
            }
            assert_eq!(started[..5], [1, 10, 11, 12, 3], "{overlap}");
            assert!(started[5] > 12 && started.last() == Some(&4), "{overlap}: {started:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn run_whose_id_another_workflow_has_is_refused() {
        let kit = TestKit::start(Registry::new()).await;
        let mut spec = ScheduleSpec::every("a", Duration::from_hours(1));
        spec.workflow_code = Some("report".to_owned());
        let run = DueRun::at(0);
        kit.workflows().start(&run.id(&spec), "other", "").await.unwrap();
        let outcome = start(kit.workflows(), &spec, &Timetable::new(&spec).unwrap(), &run, Selection::default()).await;
        assert!(matches!(outcome, Err(StartFailure::Refused(reason)) if reason.contains(r#"workflow code "other""#)));
    }
}
