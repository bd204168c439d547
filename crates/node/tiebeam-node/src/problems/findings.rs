//! Runs checks within limits, and collects what they have found in one round and what they couldn't find out.

use std::collections::BTreeSet;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tiebeam_api::ProblemKind;
use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_subsystem::{Check, CheckError, CheckScope, ClusterState, gather};
use tiebeam_wire::{GroupId, NodeId};
use tiebeam_world::{error_chain, panic_message};

/// The types by which the list reports its own gaps.
pub(super) const TYPES: &[ProblemType] = &[CHECK_FAILED, UNCHECKED];
/// A node runs an earlier release or is starting, so its own problems are unknown.
///
/// It is a warning, so that `tiebeam qa` passes between the steps of an upgrade.
const UNCHECKED: ProblemType = ProblemType::warning("node_unchecked", "node", Area::Nodes);
/// A check has failed or taken too long, or an edge reaches no voter that compiles the list.
const CHECK_FAILED: ProblemType = ProblemType::unknown("check_failed", "check", Area::Nodes);

/// How long a check of a node may take. It is less than the reporter waits for that node. A slower one is listed as
/// unknown.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a check of the cluster may take. A slower one is listed as unknown.
const CLUSTER_TIMEOUT: Duration = Duration::from_secs(3);
/// The same while the keys have lost their majority. A check that reads them would only wait.
const OFFLINE_TIMEOUT: Duration = Duration::from_millis(500);

/// The number of problems that one check reports. With more, it counts as incomplete.
const CHECK_PROBLEMS_MAX: usize = 1_000;
/// The size at which each text of a problem is cut.
const TEXT_BYTES_MAX: usize = 1_000;

/// The result of one check.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Outcome {
    pub(super) check: String,
    pub(super) problems: Vec<ClusterProblem>,
    /// If not, the check's earlier problems may still exist, and one of `problems` says so.
    pub(super) is_complete: bool,
}

/// The check that has found a problem, and so can tell that it has ended.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Origin {
    /// None for a check of the cluster.
    node: Option<NodeId>,
    check: String,
}

impl Origin {
    /// The reporter's own view, which each round has.
    pub(super) fn reporter() -> Self {
        Self { node: None, check: "reporter".to_owned() }
    }

    /// The status of `node`, or with none those of all cores.
    fn status(node: Option<NodeId>) -> Self {
        Self { node, check: "status".to_owned() }
    }
}

/// The results of one round.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) problems: Vec<(Origin, ClusterProblem)>,
    incomplete: BTreeSet<Origin>,
    /// The nodes that are up and haven't answered. One that is down isn't among them, since its work moves to others.
    silent: BTreeSet<NodeId>,
}

impl Findings {
    /// Begins with the problems of the cluster's health.
    pub(super) fn of_health(state: &ClusterState) -> Self {
        let mut findings = Self::default();
        for problem in &state.health.problems {
            let origin = match problem.kind {
                // The check of backups has newer jobs.
                ProblemKind::BackupFailed => continue,
                // The check of readers knows whether a group has only just begun.
                ProblemKind::Unread => continue,
                ProblemKind::NodeDown | ProblemKind::NodeNotReady | ProblemKind::NodeSilent => Origin::reporter(),
                // A group that elects a leader must not stay offline because some other core is silent.
                ProblemKind::Offline => Origin::reporter(),
                _ => Origin::status(problem.node.map(NodeId)),
            };
            findings.problems.push((origin, problem.into()));
        }

        for member in state.view.members.iter().filter(|member| member.up && member.status.is_none()) {
            findings.add(silence(&member.name));
            findings.incomplete.insert(Origin::status(Some(NodeId(member.id))));
            if member.role == "core" {
                findings.incomplete.insert(Origin::status(None));
            }
        }
        findings
    }

    /// Warns that the others may only seem to be down, since the reporter `name` is cut off.
    pub(super) fn suspect_own_network(&mut self, name: &str) {
        for (_, problem) in &mut self.problems {
            if matches!(problem.kind.as_str(), "node_down" | "offline") {
                let remedy = &problem.remedy;
                problem.remedy = format!("check the network of {name}, and ask another node; if that agrees, {remedy}");
            }
        }
    }

    /// Adds a problem that each round can judge anew.
    pub(super) fn add(&mut self, problem: ClusterProblem) {
        self.problems.push((Origin::reporter(), problem));
    }

    /// Adds the results of the checks of `node`, or of the cluster.
    pub(super) fn add_outcomes(&mut self, node: Option<NodeId>, outcomes: Vec<Outcome>) {
        for Outcome { check, problems, is_complete } in outcomes {
            let origin = Origin { node, check };
            self.problems.extend(problems.into_iter().map(|problem| (origin.clone(), problem)));
            if !is_complete {
                self.incomplete.insert(origin);
            }
        }
    }

    pub(super) fn add_silent(&mut self, node: NodeId, name: &str, reason: String) {
        if reason == gather::NOT_SERVED {
            let what = format!("{name} runs an earlier release or is starting, so its own problems are unknown");
            return self.add(UNCHECKED.of(name, what, "if this lasts, upgrade it"));
        }
        self.add(silence(name).because(reason));
        self.silent.insert(node);
    }

    /// Returns whether a problem of `origin` has ended if this round hasn't found it.
    pub(super) fn covers(&self, origin: &Origin) -> bool {
        !self.incomplete.contains(origin) && origin.node.is_none_or(|node| !self.silent.contains(&node))
    }
}

fn silence(name: &str) -> ClusterProblem {
    let what = format!("{name} didn't report, so its own problems are unknown");
    let remedy = "ask again; if this lasts, look at its load and its log";
    ProblemKind::NodeSilent.problem_type().of(name, what, remedy)
}

/// Describes a list that the edge `name` had to compile. It lacks the checks of the other nodes, and its program may
/// lack those of the cluster, so the areas that depend on them are unknown.
pub(super) fn without_reporter(name: &str) -> Vec<ClusterProblem> {
    use Area::{Alerts, Backups, Machine, Pipelines, Resources, Services, Topics, Workflows};
    let remedy = "start or upgrade the cores, or ask one of them";
    let what = format!("no voter has answered, so the list has only what {name} can check");
    let mut problems = vec![CHECK_FAILED.of("cluster", what, remedy)];
    for area in [Machine, Resources, Topics, Workflows, Backups, Services, Pipelines, Alerts] {
        let subject = format!("{area:?}").to_lowercase();
        let what = format!("the state of {subject} on other nodes than {name} is unknown");
        let mut problem = CHECK_FAILED.of(format!("cluster/{subject}"), what, remedy);
        problem.area = area;
        problems.push(problem);
    }
    problems
}

/// Runs the checks of this node, whose name is `node`, all at once.
pub(super) async fn check_node(checks: &[Check], node: &str) -> Vec<Outcome> {
    let mut running = Vec::new();
    for check in checks {
        let CheckScope::Node(run) = &check.scope else { continue };
        running.push(async move {
            let what = format!("the state of {} on {node} is unknown", check.name);
            let failure = CHECK_FAILED.of(format!("{node}/{}", check.name), what, "if this lasts, look at its log");
            outcome(check, within(NODE_TIMEOUT, async { run().await }).await, failure)
        });
    }
    join_all(running).await
}

/// Runs the checks of the cluster, all at once.
pub(super) async fn check_cluster(checks: &[Check], state: &ClusterState) -> Vec<Outcome> {
    let (limit, remedy) = match state.health.group(GroupId::META.0) {
        Some(meta) if meta.has_lost_majority() => (OFFLINE_TIMEOUT, "bring back the keys, which are offline"),
        _ => (CLUSTER_TIMEOUT, "fix the other problems first; if this lasts, look at the logs of the cores"),
    };
    let mut running = Vec::new();
    for check in checks {
        let CheckScope::Cluster(run) = &check.scope else { continue };
        running.push(async move {
            let failure = CHECK_FAILED.of(check.name, format!("the state of {} is unknown", check.name), remedy);
            outcome(check, within(limit, async { run(state.clone()).await }).await, failure)
        });
    }
    join_all(running).await
}

/// Why a check has no result.
#[derive(Debug, thiserror::Error)]
pub(super) enum CheckFailure {
    #[error("{}", error_chain(&**error))]
    Failed { error: CheckError },
    #[error("the check has panicked: {message}")]
    Panicked { message: String },
    #[error("the check didn't end within {limit:?}")]
    TimedOut { limit: Duration },
}

/// Awaits `check`, and turns a panic or a delay beyond `limit` into an error.
pub(super) async fn within<T>(
    limit: Duration,
    check: impl Future<Output = Result<T, CheckError>>,
) -> Result<T, CheckFailure> {
    match tiebeam_world::timeout(limit, AssertUnwindSafe(check).catch_unwind()).await {
        Ok(Ok(result)) => result.map_err(|error| CheckFailure::Failed { error }),
        Ok(Err(panic)) => Err(CheckFailure::Panicked { message: panic_message(&*panic) }),
        Err(_) => Err(CheckFailure::TimedOut { limit }),
    }
}

/// Bounds the `result` of `check`, and adds `failure` if it is incomplete.
fn outcome(check: &Check, result: Result<Vec<ClusterProblem>, CheckFailure>, mut failure: ClusterProblem) -> Outcome {
    let (mut problems, error) = match result {
        Ok(found) if found.len() > CHECK_PROBLEMS_MAX => {
            let error = format!("the check has found {} problems, and reports {CHECK_PROBLEMS_MAX}", found.len());
            (found, Some(error))
        }
        Ok(found) => (found, None),
        Err(error) => (Vec::new(), Some(error.to_string())),
    };

    problems.sort_by_key(|problem| problem.severity);
    problems.truncate(CHECK_PROBLEMS_MAX);

    let is_complete = error.is_none();
    if let Some(error) = error {
        failure.area = check.types.first().map_or(failure.area, |first| first.area);
        problems.push(failure.because(error));
    }

    for ClusterProblem { object, what, cause, remedy, .. } in &mut problems {
        for text in [&mut object.name, what, remedy].into_iter().chain(cause) {
            text.truncate(text.floor_char_boundary(TEXT_BYTES_MAX));
        }
    }
    Outcome { check: check.name.to_owned(), problems, is_complete }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tiebeam_api::problems::Severity;
    use tiebeam_subsystem::Checked;

    use super::*;

    const SLOW: ProblemType = ProblemType::warning("route_behind", "route", Area::Topics);

    async fn panics() -> Checked {
        panic!("bug")
    }

    #[test]
    fn reporter_that_is_cut_off_points_to_its_own_network_first() {
        let mut findings = Findings::default();
        findings.add(ProblemKind::NodeDown.problem_type().of("core-1", "it is down", "start it"));
        findings.add(SLOW.of("a", "it is slow", "wait"));
        findings.suspect_own_network("e");
        let remedies: Vec<_> = findings.problems.iter().map(|(_, problem)| problem.remedy.as_str()).collect();
        assert_eq!(remedies, ["check the network of e, and ask another node; if that agrees, start it", "wait"]);
    }

    #[tokio::test(start_paused = true)]
    async fn check_that_fails_hangs_or_panics_is_unknown_and_spares_the_others() {
        let checks = [
            Check::of_node("fails", &[SLOW], || ready(Err("no disk".into()))),
            Check::of_node("hangs", &[SLOW], pending),
            Check::of_node("panics", &[SLOW], panics),
            Check::of_node("works", &[SLOW], || ready(Ok(Vec::new()))),
        ];
        let outcomes = check_node(&checks, "core-1").await;
        assert!(outcomes.iter().map(|outcome| outcome.is_complete).eq([false, false, false, true]));
        let problems: Vec<_> = outcomes.into_iter().flat_map(|outcome| outcome.problems).collect();
        assert!(problems.iter().all(|problem| problem.severity == Severity::Unknown && problem.area == Area::Topics));
        let causes: Vec<_> = problems.into_iter().filter_map(|problem| problem.cause).collect();
        assert_eq!(causes, ["no disk", "the check didn't end within 2s", "the check has panicked: bug"]);
    }

    #[tokio::test(start_paused = true)]
    async fn number_and_size_of_problems_are_bounded() {
        let problem = SLOW.of("a", "b", "c").because("ä".repeat(TEXT_BYTES_MAX));
        let check = Check::of_node("many", &[SLOW], move || ready(Ok(vec![problem.clone(); 2 * CHECK_PROBLEMS_MAX])));
        let outcome = check_node(&[check], "core-1").await.remove(0);
        assert_eq!((outcome.problems.len(), outcome.is_complete), (CHECK_PROBLEMS_MAX + 1, false));
        assert_eq!(outcome.problems[0].cause.as_ref().unwrap().len(), TEXT_BYTES_MAX);
    }

    #[test]
    fn edge_without_a_reporter_calls_no_area_of_other_nodes_good() {
        let problems = without_reporter("e");
        for area in [Area::Nodes, Area::Machine, Area::Pipelines, Area::Alerts] {
            assert!(problems.iter().any(|problem| problem.area == area && problem.severity == Severity::Unknown));
        }
        let objects: BTreeSet<_> = problems.iter().map(|problem| &problem.object).collect();
        assert_eq!(objects.len(), problems.len(), "the ledger keeps one problem of an object");
    }
}
