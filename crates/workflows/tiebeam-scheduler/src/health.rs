//! Finds the schedules that fail or keep skipping. The leader of `meta` reads them from its own replica.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, Mutex};

use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_api::schedule::RunOutcome;
use tiebeam_kv::{KvState, Pair, Revision};
use tiebeam_subsystem::{Check, Checked, Context, Replicas};
use tiebeam_wire::GroupId;
use tiebeam_world::lock;

use crate::store::{self, RECORDS, StoredSchedule};
use crate::timetable::Timetable;
use crate::view;

/// A run of a schedule is overdue, or the last run couldn't start.
const FAILING: ProblemType = ProblemType::critical("schedule_failing", "schedule", Area::Workflows);
/// An unfinished run has made a schedule skip at least three runs, over at least a minute.
const SKIPPING: ProblemType = ProblemType::warning("schedule_skipping", "schedule", Area::Workflows);

/// The number of successive runs that a schedule skips before it is reported.
const SKIPPED_MIN: u64 = 3;

/// The time that these runs must span, in milliseconds. With a short interval, a few skipped runs are normal.
const SKIPPING_MS_MIN: i64 = 60_000;

/// For the key of each healthy schedule, its revision and the times at which that is known to be healthy. This spares
/// most checks from decoding thousands of schedules.
type Healthy = BTreeMap<String, (Revision, Range<i64>)>;

pub(crate) fn check(context: Context, replicas: Replicas) -> Check {
    let healthy = Arc::new(Mutex::default());
    Check::of_node("schedules", &[FAILING, SKIPPING], move || {
        let meta = replicas.get::<KvState>(GroupId::META).filter(|meta| meta.leader() == Some(context.cluster.node()));
        let records = meta.map_or_else(Vec::new, |meta| meta.read(|state| state.list(RECORDS).collect()));
        problems(records, Arc::clone(&healthy), context.cluster.clock().now_ms())
    })
}

/// Examines `records`, which are in the order of their keys.
async fn problems(records: Vec<Pair>, healthy: Arc<Mutex<Healthy>>, now_ms: i64) -> Checked {
    lock(&healthy).retain(|key, (revision, times)| {
        let index = records.binary_search_by(|record| record.key.cmp(key));
        times.contains(&now_ms) && index.is_ok_and(|index| records[index].revision == *revision)
    });

    let mut problems = Vec::new();
    for Pair { key, value, revision, .. } in records {
        if lock(&healthy).contains_key(&key) {
            continue;
        }
        tiebeam_world::consume_budget().await;

        let name = store::name_of(&key);
        let schedule = match StoredSchedule::decode(&key, &value) {
            Ok(schedule) => schedule,
            Err(error) => {
                problems.push(failing(name, error.to_string()));
                continue;
            }
        };

        let due_ms = Timetable::new(&schedule.spec).ok().and_then(|timetable| schedule.next_due_ms(&timetable));
        let skipping = due_ms.and_then(|_| skipping(&schedule));
        let view = view::summary(schedule, now_ms);
        let failing = view.problem.filter(|_| view.pause.is_none()).map(|cause| failing(name, cause));
        match failing.or(skipping) {
            Some(problem) => problems.push(problem),
            None => drop(lock(&healthy).insert(key, (revision, now_ms..due_ms.unwrap_or(i64::MAX)))),
        }
    }
    Ok(problems)
}

fn failing(name: &str, cause: String) -> ClusterProblem {
    let remedy = format!("tiebeam schedule show {name}; fix the cause, then trigger a run or wait for the next");
    FAILING.of(name, format!("schedule {name} is failing"), remedy).because(cause)
}

/// Reports a schedule whose last runs were skipped, if the next one would be too.
fn skipping(StoredSchedule { spec, runs, at_ms, .. }: &StoredSchedule) -> Option<ClusterProblem> {
    let last = runs.recent.front().filter(|run| run.outcome == RunOutcome::Skipped && run.count >= SKIPPED_MIN)?;
    let overlap = runs.overlap(spec).filter(|cause| last.reason.as_ref() == Some(cause));
    let cause = overlap.or_else(|| runs.overflow()).or_else(|| runs.unfinished_cancellation())?;
    let began_ms = runs.recent.get(1).map_or(*at_ms, |before| before.at_ms);
    if last.at_ms.saturating_sub(began_ms) < SKIPPING_MS_MIN {
        return None;
    }
    let name = &spec.name;
    let what = format!("schedule {name} has skipped its last {} runs", last.count);
    let remedy = format!("tiebeam schedule show {name}; end the unfinished run, then trigger one or wait for the next");
    Some(SKIPPING.of(name, what, remedy).because(cause))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tiebeam_api::schedule::{Overlap, ScheduleSpec};

    use super::*;

    fn every_ten_seconds() -> StoredSchedule {
        StoredSchedule::new(ScheduleSpec::every("a", Duration::from_secs(10)), 0)
    }

    /// Does the round at `now_ms`, in which a start has the outcome `start`.
    fn round(StoredSchedule { spec, runs, .. }: &mut StoredSchedule, now_ms: i64, start: Result<(), &str>) {
        runs.decide(spec, &Timetable::new(spec).unwrap(), now_ms);
        runs.begin_start(spec);
        runs.end_start(spec, start, now_ms);
    }

    async fn kind(schedule: &StoredSchedule, healthy: &Arc<Mutex<Healthy>>, now_ms: i64) -> Option<String> {
        let revision = Revision(schedule.runs.decided_ms.unsigned_abs());
        let record =
            Pair { key: store::key("a"), value: schedule.encode().into(), revision, created: revision, lease: None };
        problems(vec![record], Arc::clone(healthy), now_ms).await.unwrap().pop().map(|problem| problem.kind)
    }

    #[tokio::test]
    async fn schedule_is_skipping_after_a_minute_and_until_a_run_starts() {
        let mut schedule = every_ten_seconds();
        let healthy = Arc::default();
        for now_ms in (10_000..=70_000).step_by(10_000) {
            assert_eq!(kind(&schedule, &healthy, now_ms).await, None);
            round(&mut schedule, now_ms, Ok(()));
        }
        assert_eq!(kind(&schedule, &healthy, 70_000).await.unwrap(), SKIPPING.kind);
        schedule.runs.running = None;
        round(&mut schedule, 80_000, Ok(()));
        assert_eq!(kind(&schedule, &healthy, 80_000).await, None);
    }

    #[tokio::test]
    async fn schedule_is_skipping_while_its_cancelled_run_does_not_end() {
        let mut schedule = every_ten_seconds();
        schedule.spec.overlap = Overlap::Cancel;
        round(&mut schedule, 10_000, Ok(()));
        schedule.runs.running.as_mut().unwrap().is_cancelled = true;

        for now_ms in (20_000..=70_000).step_by(10_000) {
            round(&mut schedule, now_ms, Ok(()));
        }
        assert_eq!(kind(&schedule, &Arc::default(), 70_000).await.unwrap(), SKIPPING.kind);
    }

    #[tokio::test]
    async fn schedule_that_was_healthy_fails_when_it_is_overdue_or_a_start_is_refused() {
        let mut schedule = every_ten_seconds();
        let healthy = Arc::default();
        assert_eq!(kind(&schedule, &healthy, 0).await, None);
        assert_eq!(kind(&schedule, &healthy, 80_000).await.unwrap(), FAILING.kind);
        assert_eq!(kind(&schedule, &healthy, 0).await, None);
        round(&mut schedule, 10_000, Err("no definition"));
        assert_eq!(kind(&schedule, &healthy, 0).await.unwrap(), FAILING.kind);
    }
}
