//! Finds the problems of workflows. Each core reads the partitions that it leads, which wakes no quiesced replica.

use std::collections::BTreeMap;

use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_log::Group;
use tiebeam_metrics::Scrape;
use tiebeam_subsystem::CheckError;
use tiebeam_wire::NodeId;
use tiebeam_workflow::{
    CodeHosts, DeadLetters, Dispatcher, FailingCompensation, Partition, Status, TaskBacklog, WaitReason, Workflows,
};

/// Instances are stuck or have failed, and nobody has retried or resolved them.
const FAILED: ProblemType = ProblemType::warning("workflows_failed", "definition", Area::Workflows);
/// A compensation has failed three times. In a Rust workflow, it has failed eight times or hasn't succeeded for a
/// minute.
const COMPENSATION_FAILING: ProblemType = ProblemType::warning("compensation_failing", "definition", Area::Workflows);
/// Tasks have waited for a minute in which no worker took one.
const UNATTENDED: ProblemType = ProblemType::warning("activity_unattended", "activity", Area::Workflows);
/// Instances are due, and no node has their code. A node that restarts gets 20 s.
const WITHOUT_CODE: ProblemType = ProblemType::critical("workflows_without_code", "definition", Area::Workflows);
/// Queued instances have waited for their `concurrency` limit for 100 s, and none of them has started.
const WITHOUT_PLACE: ProblemType = ProblemType::warning("workflows_without_place", "definition", Area::Workflows);
/// Running instances of a Rust workflow have taken steps for the entries of a `HashMap` or a `HashSet`, so they may
/// repeat some entries and skip others. An instance is found when its code next runs.
const HASH_ORDER: ProblemType = ProblemType::critical("workflows_in_hash_order", "definition", Area::Workflows);
/// A map has ended before its items, and its `ResultWriter` couldn't write the files. This is reported until a day
/// after the end of the instance.
const UNWRITTEN_RESULTS: ProblemType = ProblemType::warning("map_results_unwritten", "definition", Area::Workflows);

pub(crate) const TYPES: &[ProblemType] =
    &[FAILED, COMPENSATION_FAILING, UNATTENDED, WITHOUT_CODE, WITHOUT_PLACE, HASH_ORDER, UNWRITTEN_RESULTS];

/// How long the tasks of an activity may wait while no worker takes any, in milliseconds.
const UNATTENDED_MS_MAX: i64 = 60_000;

/// Returns the problems that the state of `partitions` shows.
pub(crate) fn of_partitions(partitions: &[Group<Partition>], now_ms: i64) -> Vec<ClusterProblem> {
    let mut dead_letters = BTreeMap::<String, DeadLetters>::new();
    let mut compensations = BTreeMap::new();
    let mut in_hash_order = BTreeMap::new();
    let mut unwritten = BTreeMap::new();
    for group in partitions {
        for (name, letters) in group.read(Partition::dead_letters) {
            dead_letters.entry(name).or_default().merge(letters);
        }
        compensations.extend(group.read(|partition| partition.failing_compensations(now_ms)));
        in_hash_order.extend(group.read(Partition::instances_in_hash_order));
        unwritten.extend(group.read(|partition| partition.instances_with_unwritten_results(now_ms)));
    }
    let mut problems: Vec<_> = dead_letters.iter().map(|(name, letters)| failed(name, letters)).collect();
    problems.extend(compensations.iter().map(|(name, failing)| compensation_failing(name, failing)));
    problems.extend(in_hash_order.iter().map(|(name, id)| hash_order(name, id)));
    problems.extend(unwritten.iter().map(|(name, id)| unwritten_results(name, id)));
    problems.extend(task_backlogs(partitions).iter().filter_map(|(name, tasks)| unattended(name, tasks, now_ms)));
    problems
}

/// Returns the problems of the instances that this node's engines can't run.
pub(crate) fn of_backlogs(dispatcher: &Dispatcher, hosts: &CodeHosts) -> Vec<ClusterProblem> {
    let mut problems = Vec::new();
    for (name, reason) in dispatcher.backlogs().into_keys() {
        if reason == WaitReason::Code && !hosts.may_be_restarting(&name) {
            let what = format!("instances of {name} wait for a node with their code");
            let remedy =
                format!("start a node with the newest code, or run tiebeam workflow cancel --definition {name}");
            problems.push(WITHOUT_CODE.of(name, what, remedy));
        }
    }
    for name in dispatcher.stalled_definitions() {
        let what = format!("queued instances of {name} get no place");
        let remedy = format!("raise the concurrency in workflows/limits/{name}, or cancel the instances that run");
        problems.push(WITHOUT_PLACE.of(name, what, remedy));
    }
    problems
}

/// Names the workflows in progress that would lose their last host, although a short wait would bring another one back.
pub(crate) async fn stop_obstacles(
    workflows: &Workflows,
    hosts: &CodeHosts,
    node: NodeId,
) -> Result<Vec<String>, CheckError> {
    let mut endangered = hosts.left_to(node);
    if !endangered.is_empty()
        && let Some(statistics) = workflows.statistics().await?
    {
        endangered.retain(|(name, _)| {
            let counts = statistics.definitions.get(name);
            counts.is_some_and(|counts| counts.count(Status::Running) + counts.count(Status::Compensating) > 0)
        });
    }
    let describe = |(name, peer)| format!("no other node has the code of workflow {name} until {peer} is back");
    Ok(endangered.into_iter().map(describe).collect())
}

pub(crate) fn measure(partitions: &[Group<Partition>], scrape: &mut Scrape) {
    let backlogs = task_backlogs(partitions);
    let help = "Workflow tasks that wait for a worker.";
    let counts = backlogs.iter().map(|(activity, tasks)| ([activity.as_str()], tasks.count));
    scrape.gauges("tiebeam_workflow_waiting_tasks", help, ["activity"], counts);
}

fn task_backlogs(partitions: &[Group<Partition>]) -> BTreeMap<String, TaskBacklog> {
    let mut sums = BTreeMap::<String, TaskBacklog>::new();
    for (activity, tasks) in partitions.iter().flat_map(|group| group.read(Partition::task_backlogs)) {
        sums.entry(activity).and_modify(|sum| sum.merge(tasks)).or_insert(tasks);
    }
    sums
}

fn failed(name: &str, letters: &DeadLetters) -> ClusterProblem {
    let what = format!("workflows of {name} are stuck or have failed");
    let mut problem = FAILED.of(name, what, "tiebeam dead-letter list; then retry or resolve them");
    problem.set_count(letters.count);
    match &letters.newest {
        Some(newest) => problem.because(format!("{}: {}", newest.view.id, newest.view.error)),
        None => problem,
    }
}

fn compensation_failing(name: &str, failing: &FailingCompensation) -> ClusterProblem {
    let what = format!("a compensation of {name} keeps failing or takes long");
    let remedy = format!(
        "fix what it calls, or run tiebeam workflow skip-compensation; tiebeam workflow list --definition {name} \
         --status compensating"
    );
    COMPENSATION_FAILING.of(name, what, remedy).because(format!("{}: {}", failing.id, failing.error))
}

fn hash_order(name: &str, id: &str) -> ClusterProblem {
    let what = format!("instances of {name} take steps in the order of a hash map, and may repeat or skip entries");
    let remedy = "sort the entries in the code; cancel the instances with the attribute tiebeam.hash-order, and check \
                  their effects";
    HASH_ORDER.of(name, what, remedy).because(format!("{id} is one of them"))
}

fn unwritten_results(name: &str, id: &str) -> ClusterProblem {
    let what = format!("the results of an unfinished map of {name} weren't written");
    let remedy = "tiebeam workflow list --attribute tiebeam.unwritten-results=true; tiebeam workflow map-items shows \
                  which items were done, and the log has the error";
    UNWRITTEN_RESULTS.of(name, what, remedy).because(format!("the files of {id} are missing"))
}

fn unattended(activity: &str, tasks: &TaskBacklog, now_ms: i64) -> Option<ClusterProblem> {
    let since_ms = tasks.unattended_since_ms();
    if now_ms.saturating_sub(since_ms) < UNATTENDED_MS_MAX {
        return None;
    }
    let what = format!("tasks of activity {activity} wait, and no worker takes one");
    let problem = UNATTENDED.of(activity, what, "start more workers for it, or cancel the workflows that wait");
    Some(problem.since(since_ms.try_into().unwrap_or(0)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_tasks_are_no_problem_while_workers_take_those_of_any_partition() {
        let mut tasks = TaskBacklog::default();
        assert_eq!(unattended("count", &tasks, UNATTENDED_MS_MAX - 1), None);
        assert_eq!(unattended("count", &tasks, UNATTENDED_MS_MAX).unwrap().object.name, "count");
        let mut attended = tasks;
        attended.taken_ms = 1;
        tasks.merge(attended);
        assert_eq!(unattended("count", &tasks, UNATTENDED_MS_MAX), None);
    }
}
