//! Describes a schedule to its users.

use std::time::Duration;

use futures::future::join_all;
use tiebeam_api::schedule::{RunOutcome, ScheduleState, ScheduleTime, ScheduleView};
use tiebeam_workflow::Workflows;

use crate::error::ScheduleError;
use crate::runs::MISSED_AFTER;
use crate::store::StoredSchedule;
use crate::timetable::Timetable;

/// The number of next runs in the view of one schedule.
const NEXT_RUNS: usize = 5;

/// How long a view waits for the status of an instance. A partition that is offline must not hide the schedule.
const STATUS_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the view for a list, with one next and one recent run.
pub(crate) fn summary(schedule: StoredSchedule, now_ms: i64) -> ScheduleView {
    let mut view = details(schedule, now_ms);
    view.next_runs.truncate(1);
    view.recent_runs.truncate(1);
    view
}

pub(crate) fn details(schedule: StoredSchedule, now_ms: i64) -> ScheduleView {
    let mut view = ScheduleView::default();
    match Timetable::new(&schedule.spec) {
        Ok(timetable) => {
            let times = timetable.times_after(now_ms.max(schedule.runs.decided_ms)).take(NEXT_RUNS);
            view.next_runs = times.map(|at_ms| time(&timetable, at_ms)).collect();
            view.problem = problem(&schedule, &timetable, now_ms);
        }
        Err(error) => view.problem = Some(format!("this node can't compute its times: {error}")),
    }

    let StoredSchedule { version, by, at_ms, spec, pause, is_restoring, runs } = schedule;
    view.waiting = (runs.waiting.len() + usize::from(runs.starting.is_some())) as u64;
    view.backfill_runs = runs.backfill.map_or(0, |backfill| backfill.runs);
    view.state = match &pause {
        _ if is_restoring => ScheduleState::Restoring,
        Some(_) => ScheduleState::Paused,
        None if view.problem.is_some() => ScheduleState::Failing,
        None if view.next_runs.is_empty() && view.waiting == 0 && view.backfill_runs == 0 => ScheduleState::Ended,
        None => ScheduleState::Active,
    };

    view.version = version;
    view.by = by;
    view.at_ms = at_ms;
    view.spec = spec;
    view.pause = pause;
    view.recent_runs = runs.recent.into();
    view
}

/// Returns the view of a schedule whose key can't be decoded.
pub(crate) fn damaged(name: &str, error: &ScheduleError) -> ScheduleView {
    let mut view = ScheduleView::default();
    view.spec.name = name.to_owned();
    view.state = ScheduleState::Failing;
    view.problem = Some(error.to_string());
    view
}

/// Adds the status of each instance that a recent run has started.
pub(crate) async fn add_statuses(workflows: &Workflows, view: &mut ScheduleView) {
    let started = view.recent_runs.iter_mut().filter(|run| run.outcome == RunOutcome::Started);
    join_all(started.map(|run| async move {
        if let Ok(Ok(Some(instance))) = tiebeam_world::timeout(STATUS_TIMEOUT, workflows.status(&run.id)).await {
            run.status = Some(instance.status.as_str().to_owned());
            if let Ok(Ok(waiting)) = tiebeam_world::timeout(STATUS_TIMEOUT, workflows.waiting(&instance)).await {
                run.waits_for = waiting.cause.map(|cause| cause.to_string());
                run.is_cancel_pending = waiting.is_cancel_pending;
            }
        }
    }))
    .await;
}

fn time(timetable: &Timetable, at_ms: i64) -> ScheduleTime {
    let mut time = ScheduleTime::default();
    time.at_ms = at_ms;
    time.local = timetable.format(at_ms);
    time
}

/// Returns the first thing that is wrong with a schedule, as a text for operators: a start that is being repeated, an
/// overdue run, a clock that was set back, or a failed start.
fn problem(schedule: &StoredSchedule, timetable: &Timetable, now_ms: i64) -> Option<String> {
    let runs = &schedule.runs;
    let missed_ms = MISSED_AFTER.as_millis() as i64;
    if let (Some(run), Some(error)) = (&runs.starting, &runs.start_error) {
        return Some(format!("the start of {} is being repeated: {error}", run.id(&schedule.spec)));
    }

    if let Some(due_ms) = schedule.next_due_ms(timetable).filter(|due_ms| *due_ms < now_ms - missed_ms) {
        return Some(format!(
            "the run of {} is overdue: the cores disagree on the time, or a partition is offline",
            timetable.format(due_ms)
        ));
    }

    if runs.decided_ms > now_ms + missed_ms {
        let until = timetable.format(runs.decided_ms);
        return Some(format!(
            "the cluster's clock was set back, so no run is due until {until}; hint: pause and resume"
        ));
    }

    let last = runs.recent.iter().find(|run| run.outcome != RunOutcome::Skipped);
    let failed = last.filter(|run| run.outcome == RunOutcome::Failed && run.at_ms >= schedule.at_ms)?;
    Some(format!("{} couldn't be started: {}", failed.id, failed.reason.as_deref().unwrap_or_default()))
}
