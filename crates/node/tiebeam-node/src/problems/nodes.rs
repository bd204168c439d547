//! Checks the load, the versions and the clocks of the nodes.

use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use tiebeam_api::problems::{Area, ClusterProblem, ProblemType};
use tiebeam_api::{ClusterView, MemberView, ProblemKind, UpgradeView};
use tiebeam_subsystem::Check;

use crate::probes::Probes;

/// A node's load is 90 % or more.
const BUSY: ProblemType = ProblemType::warning("node_busy", "node", Area::Nodes);
/// The nodes run different releases.
const VERSIONS_DIFFER: ProblemType = ProblemType::warning("versions_differ", "cluster", Area::Nodes);
/// All nodes support a newer cluster version than the one in use.
const UPGRADE_UNFINISHED: ProblemType = ProblemType::warning("upgrade_unfinished", "cluster", Area::Nodes);
/// A core knows no time on which a majority agrees.
const CLOCK_UNVERIFIED: ProblemType = ProblemType::critical("clock_unverified", "node", Area::Nodes);
/// A node's clock differs from the cluster's time by more than two seconds.
const CLOCK_SKEWED: ProblemType = ProblemType::warning("clock_skewed", "node", Area::Nodes);
const DOWN: ProblemType = ProblemKind::NodeDown.problem_type();

/// The load of a node at which a warning is reported.
const LOAD_PERCENT_MAX: u32 = 90;

pub(super) fn checks(probes: Arc<Probes>) -> [Check; 2] {
    [
        Check::of_cluster("nodes", &[BUSY, VERSIONS_DIFFER], |state| ready(Ok(of_members(&state.view)))),
        Check::of_cluster("clocks", &[CLOCK_UNVERIFIED, CLOCK_SKEWED, UPGRADE_UNFINISHED, DOWN], move |state| {
            let probes = Arc::clone(&probes);
            async move { Ok(of_probes(&state.view.cluster, &probes.status().await)) }
        }),
    ]
}

fn of_members(view: &ClusterView) -> Vec<ClusterProblem> {
    let mut problems = Vec::new();
    let mut versions = BTreeSet::new();
    for MemberView { name, load_percent, version, .. } in view.members.iter().filter(|member| member.up) {
        if *load_percent >= LOAD_PERCENT_MAX {
            let remedy = format!("tiebeam actor top --of {name} names the busiest actors");
            problems.push(BUSY.of(name, format!("{name} has a load of {load_percent} %"), remedy));
        }
        // Gossip brings the version a moment after the connection.
        if !version.is_empty() {
            versions.insert(version.as_str());
        }
    }
    if versions.len() > 1 {
        let what = format!("nodes run the versions {}", Vec::from_iter(versions).join(", "));
        problems.push(VERSIONS_DIFFER.of(&view.cluster, what, "upgrade the others"));
    }
    problems
}

fn of_probes(cluster: &str, view: &UpgradeView) -> Vec<ClusterProblem> {
    let mut problems = Vec::new();
    for node in &view.nodes {
        let name = &node.name;
        // The members lack a core that this node hasn't seen since its start.
        if node.version.is_none() && name.is_empty() {
            let name = format!("core {}", node.id);
            problems.push(DOWN.of(&name, format!("{name} is down, or can't be reached"), "start it"));
        }

        if node.waits_for_time && node.role == "core" {
            let what = format!("{name} knows no time on which a majority agrees, so its timers and retention wait");
            problems.push(CLOCK_UNVERIFIED.of(name, what, "synchronise the clocks, and start the cores that are down"));
        }

        let skew_ms = node.clock_skew_ms.unwrap_or(0);
        let skew = Duration::from_millis(skew_ms.unsigned_abs());
        if skew > tiebeam_world::CLOCK_SKEW_MAX {
            let direction = if skew_ms > 0 { "ahead of" } else { "behind" };
            let what = format!("the clock of {name} is {} s {direction} the cluster's time", skew.as_secs());
            problems.push(CLOCK_SKEWED.of(name, what, "synchronise it"));
        }
    }

    if view.version < view.newest && view.obstacles.is_empty() {
        let what = format!("all nodes support cluster version {}, but {} is in use", view.newest, view.version);
        problems.push(UPGRADE_UNFINISHED.of(cluster, what, "when no node has to go back: tiebeam upgrade finalize"));
    }
    problems
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};
    use tiebeam_api::{ClusterHealth, NodeVersionView};

    use super::*;

    fn words(problems: impl IntoIterator<Item = ClusterProblem>) -> Vec<String> {
        problems.into_iter().map(|problem| format!("{}: {}", problem.severity.name(), problem.what)).collect()
    }

    /// Returns the problems of voters, each of which has these fields changed in its view and in its status.
    fn judge(changes: &[Value]) -> Vec<String> {
        let mut view = ClusterView::default();
        for (id, changed) in (1..).zip(changes) {
            let mut member = json!({ "id": id, "name": format!("core-{id}"), "role": "core", "address": "",
                "incarnation": 1, "up": true, "version": "1", "ready": true, "duty": "votes",
                "uptime_ms": 1, "processes": 1, "groups": [], "partitions": [], "workflows": [] });
            member.as_object_mut().unwrap().extend(changed.as_object().unwrap().clone());
            member["status"] = member.clone();
            view.members.push(serde_json::from_value(member).unwrap());
        }
        let health = ClusterHealth::assess(&view, &[]);
        words(health.problems.iter().map(ClusterProblem::from).chain(of_members(&view)))
    }

    #[test]
    fn problems_of_nodes_follow_from_their_reports() {
        let changes = [
            json!({ "up": false }),
            json!({ "ready": false, "unready_why": "disk is full", "refuses_records": true, "damaged_replicas": 2 }),
            json!({ "version": "2", "disk_bytes": 100, "disk_free_bytes": 9 }),
            json!({ "load_percent": 90, "is_backup_overdue": true }),
        ];
        let expected = [
            "critical: core-1 is down, or can't be reached",
            "critical: core-2 isn't ready: disk is full",
            "critical: core-2 has no room for records, so its topics refuse them",
            "critical: core-2 has damaged or missing segments in 2 replicas",
            "warning: less than a tenth of the disk of core-3 is free",
            "warning: no backup has succeeded for two intervals",
            "warning: core-4 has a load of 90 %",
            "warning: nodes run the versions 1, 2",
        ];
        assert_eq!(judge(&changes), expected);
    }

    #[test]
    fn resource_alarm_is_a_warning_until_its_node_refuses_work() {
        let alarms = json!([{ "resource": "memory", "what": "9 of 10 MiB", "refuses_work": true },
            { "resource": "files", "what": "8 of 10 files", "refuses_work": false }]);
        let expected =
            ["critical: core-1 refuses new work: 9 of 10 MiB", "warning: core-1 is low on resources: 8 of 10 files"];
        assert_eq!(judge(&[json!({ "alarms": alarms })]), expected);
    }

    #[test]
    fn only_two_voters_are_too_few() {
        assert_eq!([1, 2, 3, 4, 6].map(|count| judge(&vec![json!({}); count]).len()), [0, 1, 0, 0, 0]);
    }

    #[test]
    fn wrong_clocks_unseen_core_and_unfinished_upgrade_are_problems() {
        let core = |id, name: &str, version, clock_skew_ms, waits_for_time| NodeVersionView {
            id,
            name: name.to_owned(),
            role: "core".to_owned(),
            version,
            supported: version,
            clock_skew_ms,
            waits_for_time,
        };
        let nodes = vec![
            core(1, "a", Some(3), Some(0), true),
            core(2, "", None, None, false),
            core(3, "c", Some(3), Some(-90_000), false),
        ];
        let expected = [
            "critical: a knows no time on which a majority agrees, so its timers and retention wait",
            "critical: core 2 is down, or can't be reached",
            "warning: the clock of c is 90 s behind the cluster's time",
            "warning: all nodes support cluster version 4, but 3 is in use",
        ];
        let view = UpgradeView { version: 3, newest: 4, nodes, obstacles: Vec::new() };
        assert_eq!(words(of_probes("shop", &view)), expected);
    }
}
