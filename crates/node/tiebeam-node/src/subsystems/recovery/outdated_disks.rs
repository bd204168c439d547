//! Reports a disk that has gone back in time, and replicas that keep entries which their leaders have lost by that.

use std::future::ready;

use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_subsystem::{Check, Replicas};
use tiebeam_wire::GroupId;

/// A core's disk has gone back in time, as after restoring a snapshot, and hasn't caught up yet.
const DISK_OUTDATED: ProblemType = ProblemType::warning("disk_outdated", "node", Area::Groups);
/// A core has acknowledged writes that its leaders have lost.
const HISTORY_CONFLICT: ProblemType = ProblemType::critical("history_conflict", "node", Area::Groups);
/// A core's disk has gone back in time, and has the only replica of a Raft group. A restart of the core ends the
/// problem.
const ONLY_REPLICA_OUTDATED: ProblemType = ProblemType::critical("only_replica_outdated", "node", Area::Groups);

/// `replicas` is `None` on an edge.
pub(super) fn check(node: String, replicas: Option<Replicas>) -> Check {
    Check::of_node("outdated_disks", &[DISK_OUTDATED, HISTORY_CONFLICT, ONLY_REPLICA_OUTDATED], move || {
        let Some(replicas) = &replicas else { return ready(Ok(Vec::new())) };

        let problems = [conflict(&node, replicas), only_replica(&node, replicas), outdated(&node, replicas)];
        ready(Ok(problems.into_iter().flatten().collect()))
    })
}

fn only_replica(node: &str, replicas: &Replicas) -> Option<ClusterProblem> {
    let groups = describe(&replicas.groups().outdated_without_peers(replicas.found_at_start()), replicas)?;

    let what = format!(
        "the disk of {node} has gone back in time, and has the only replica of {groups}, so later writes are lost there"
    );
    let remedy = format!("put the newer disk back, or write the records again; a restart of {node} ends this report");
    Some(ONLY_REPLICA_OUTDATED.of(node, what, remedy))
}

fn outdated(node: &str, replicas: &Replicas) -> Option<ClusterProblem> {
    let groups = describe(&replicas.groups().outdated(), replicas)?;

    let what = format!("the disk of {node} has gone back in time, and lacks acknowledged writes of {groups}");
    let remedy = "start the cores that are down, and it catches up by itself; if they are lost, tiebeam cluster recover \
                  continues without these writes";
    Some(DISK_OUTDATED.of(node, what, remedy))
}

fn conflict(node: &str, replicas: &Replicas) -> Option<ClusterProblem> {
    let groups = describe(&replicas.groups().in_conflict(), replicas)?;

    let what = format!("{node} has acknowledged writes of {groups} that their leaders lack, and keeps them");
    let remedy = format!(
        "first copy the directories of all cores; to continue with these writes, stop the cores that lack them, restart \
         {node}, and run tiebeam cluster recover there; to give them up, start {node} with an empty directory"
    );
    Some(HISTORY_CONFLICT.of(node, what, remedy))
}

/// Names the first of `groups` and counts the others; `None` if there is none.
fn describe(groups: &[GroupId], replicas: &Replicas) -> Option<String> {
    let (first, others) = groups.split_first()?;
    let name = replicas.name(*first).unwrap_or_else(|| first.to_string());

    Some(match others.len() {
        0 => name,
        1 => format!("{name} and one more Raft group"),
        count => format!("{name} and {count} more Raft groups"),
    })
}
