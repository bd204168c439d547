use serde_json::json;

use super::ProblemKind::{CatchingUp, NodeDown, NodeSilent, Offline, SingleZone, Stopped, UnderReplicated};
use super::*;
use crate::{ClusterView, GroupStatus, NodeStatus};

/// Returns cores in these zones. The first three hold `orders/0`, which the first one leads.
fn cluster(zones: &[&str]) -> ClusterView {
    let member = |(id, zone): (u64, &&str)| {
        let group = json!({ "group": 1000, "name": "orders/0", "members": [1, 2, 3], "holders": [1, 2, 3], "term": 2,
            "leader": 1, "applied": 5000, "stopped": null });
        let status = json!({ "id": id, "name": "", "role": "core", "incarnation": 1, "uptime_ms": 1, "processes": 1,
            "groups": if id <= 3 { vec![group] } else { Vec::new() }, "partitions": [], "workflows": [] });
        json!({ "id": id, "name": format!("core-{id}"), "role": "core", "address": "", "incarnation": 1, "up": true,
            "status": status, "zone": zone })
    };
    let members: Vec<_> = (1..).zip(zones).map(member).collect();
    serde_json::from_value(json!({ "cluster": "a", "seen_by": 1, "members": members })).unwrap()
}

fn status(view: &mut ClusterView, node: usize) -> &mut NodeStatus {
    view.members[node - 1].status.as_mut().unwrap()
}

fn replica(view: &mut ClusterView, node: usize) -> &mut GroupStatus {
    &mut status(view, node).groups[0]
}

fn kill(view: &mut ClusterView, node: usize) {
    (view.members[node - 1].up, view.members[node - 1].status) = (false, None);
}

fn assess(view: &ClusterView) -> ClusterHealth {
    ClusterHealth::assess(view, &[ExpectedGroup::of_topic(1000, "orders", 0, [1, 2, 3])])
}

fn problems(health: &ClusterHealth) -> Vec<(ProblemKind, &str)> {
    health.problems.iter().map(|problem| (problem.kind, &*problem.what)).collect()
}

fn stoppable(health: &ClusterHealth) -> Vec<u64> {
    (1..=4).filter(|node| health.can_stop(*node).can_stop).collect()
}

#[test]
fn healthy_cluster_has_no_problem_and_any_node_can_stop() {
    let health = assess(&cluster(&["", "", ""]));
    assert_eq!((problems(&health), health.groups[0].leader), (vec![], Some(1)));
    assert_eq!((&*health.groups[0].summary(), stoppable(&health)), ("healthy", vec![1, 2, 3, 4]));
}

#[test]
fn group_whose_replicas_are_all_down_is_named() {
    let mut view = cluster(&["", "", "", ""]);
    kill(&mut view, 4);
    let scratch = [4, 4, 9]
        .into_iter()
        .zip(0..)
        .map(|(node, number)| ExpectedGroup::of_topic(2000 + u64::from(number), "scratch", number, [node]));
    let health = ClusterHealth::assess(&view, &scratch.collect::<Vec<_>>());
    let expected = [
        (Offline, "3 of 3 partitions of scratch are offline and have no leader"),
        (NodeDown, "core-4 is down, or can't be reached"),
        (NodeDown, "core 9 is down, or can't be reached"),
    ];
    assert_eq!(problems(&health), expected);
    assert_eq!(health.problems[0].hint, "start core-4, core 9");
    assert_eq!(health.group(2001).unwrap().summary(), "offline");
}

#[test]
fn lost_replica_makes_the_others_indispensable() {
    let mut view = cluster(&["", "", ""]);
    kill(&mut view, 3);
    let health = assess(&view);
    assert_eq!((&*health.groups[0].conditions, stoppable(&health)), (&[UnderReplicated][..], vec![3, 4]));
    assert_eq!(health.can_stop(2).offline, ["orders/0"]);
}

#[test]
fn leader_without_a_majority_is_no_leader() {
    let mut view = cluster(&["", "", ""]);
    kill(&mut view, 3);
    // Its disk is empty.
    replica(&mut view, 2).members.clear();
    let group = &assess(&view).groups[0];
    assert_eq!((group.leader, &*group.conditions), (None, &[Offline, UnderReplicated, CatchingUp][..]));
}

#[test]
fn replica_that_lacks_data_or_its_vote_is_not_in_sync() {
    let faults: [fn(&mut ClusterView); 4] = [
        |view| status(view, 3).catching_up = vec![1000],
        |view| status(view, 3).groups.clear(),
        |view| replica(view, 3).applied = 3999,
        |view| replica(view, 1).members = vec![1, 2],
    ];
    for (number, fault) in faults.into_iter().enumerate() {
        let mut view = cluster(&["", "", ""]);
        fault(&mut view);
        let health = assess(&view);
        assert_eq!(health.groups[0].conditions, [UnderReplicated, CatchingUp], "fault {number}");
        assert_eq!(stoppable(&health), [3, 4], "fault {number}");
    }
}

#[test]
fn stopped_follower_is_critical() {
    let mut view = cluster(&["", "", ""]);
    replica(&mut view, 2).stopped = Some("storage failed".to_owned());
    let health = assess(&view);
    assert_eq!(health.groups[0].conditions, [Stopped, UnderReplicated]);
    assert_eq!(health.problems.iter().map(|problem| problem.kind.is_critical()).collect::<Vec<_>>(), [true, false]);
}

#[test]
fn move_does_not_make_a_group_under_replicated() {
    let mut view = cluster(&["", "", "", ""]);
    replica(&mut view, 1).holders = vec![1, 2, 4];
    let health = assess(&view);
    assert_eq!((&*health.groups[0].conditions, stoppable(&health)), (&[CatchingUp][..], vec![1, 2, 3, 4]));
}

#[test]
fn slow_answer_raises_no_alarm_but_forbids_a_stop() {
    let mut view = cluster(&["", "", ""]);
    view.members[0].status = None;
    let health = assess(&view);
    assert_eq!(health.problems.iter().map(|problem| problem.kind).collect::<Vec<_>>(), [NodeSilent]);
    assert_eq!((health.groups[0].leader, stoppable(&health)), (Some(1), vec![1, 4]));
}

#[test]
fn one_zone_is_a_problem_only_if_data_can_be_in_another() {
    assert_eq!(assess(&cluster(&["a", "a", "a", "b"])).groups[0].conditions, [SingleZone]);
    let mut with_spare = cluster(&["a", "a", "a", "b"]);
    with_spare.members[3].duty = "spare".to_owned();
    for view in [cluster(&["a", "a", "a", "a"]), cluster(&["a", "a", "b"]), with_spare] {
        assert_eq!(problems(&assess(&view)), []);
    }
}

#[test]
fn topic_has_its_size_and_the_partitions_that_a_group_has_never_read() {
    let mut view = cluster(&["", "", ""]);
    let partition = |partition: u32, start: u64, end: u64, groups: &[&str]| {
        let consumers: Vec<_> = groups.iter().map(|name| json!({ "name": name, "offset": start })).collect();
        serde_json::from_value(json!({ "topic": "orders", "partition": partition, "start_offset": start,
            "end_offset": end, "bytes": 10 * (end - start), "duplicates": 0, "consumers": consumers }))
        .unwrap()
    };
    status(&mut view, 1).partitions =
        vec![partition(0, 0, 10, &["audit", "billing"]), partition(1, 100, 600, &["audit"]), partition(2, 7, 7, &[])];
    let health = assess(&view);
    let topic = &health.topics[0];
    assert_eq!((topic.bytes, topic.records, topic.written_records), (5100, 510, 617));
    let what = "group billing has never committed in 1 of 3 partitions of orders, where 500 records wait";
    assert_eq!(problems(&health), [(ProblemKind::Unread, what)]);
}

#[test]
fn problems_and_names_are_bounded() {
    let topics = (0..150).map(|number| ExpectedGroup::of_topic(2000 + number, &format!("t{number}"), 0, [9]));
    let health = ClusterHealth::assess(&cluster(&["", "", ""]), &topics.collect::<Vec<_>>());
    assert_eq!(problems(&health)[20..=20], [(Offline, "130 more problems of this kind: offline")]);
    let check = health.can_stop(9);
    assert_eq!((health.problems.len(), check.offline_count, check.offline.len()), (22, 150, 100));
}

#[test]
fn partition_that_is_assigned_to_too_few_cores_is_under_replicated() {
    let expected = ExpectedGroup { wanted: 4, ..ExpectedGroup::of_topic(1000, "orders", 0, [1, 2, 3]) };
    let health = ClusterHealth::assess(&cluster(&["", "", "", ""]), &[expected]);
    assert_eq!(problems(&health), [(UnderReplicated, "orders/0 is under-replicated")]);
    assert!(health.problems[0].hint.starts_with("replicas are added"), "{health:?}");
}

#[test]
fn nobody_is_asked_to_start_a_removed_core() {
    let mut view = cluster(&["", "", ""]);
    view.members.pop();
    let group = |id, topic, replicas: &[u64]| ExpectedGroup {
        removed: vec![3],
        ..ExpectedGroup::of_topic(id, topic, 0, replicas.to_vec())
    };
    let health = ClusterHealth::assess(&view, &[group(1000, "orders", &[1, 2, 3]), group(2000, "scratch", &[3])]);
    let expected =
        [(Offline, "scratch/0 is offline and has no leader"), (UnderReplicated, "orders/0 is under-replicated")];
    assert_eq!(problems(&health), expected);
    assert!(health.problems[0].hint.contains("cluster recover"), "{health:?}");
    assert!(health.problems[1].hint.starts_with("replicas are added"), "{health:?}");
}

#[test]
fn partition_without_any_data_waits_for_no_election() {
    let health = ClusterHealth::assess(&cluster(&["", "", ""]), &[ExpectedGroup::of_topic(2000, "scratch", 0, [1])]);
    assert_eq!(problems(&health), [(Offline, "scratch/0 is offline and has no leader")]);
    assert!(health.problems[0].hint.contains("cluster recover"), "{health:?}");
}

#[test]
fn removal_is_suggested_only_while_the_keys_have_a_majority() {
    let mut view = cluster(&["", "", ""]);
    for (node, command) in [(3, "cluster remove"), (2, "cluster recover")] {
        kill(&mut view, node);
        let health = ClusterHealth::assess(&view, &[ExpectedGroup::new(1000, "meta", [1, 2, 3])]);
        let down = health.problems.iter().find(|problem| problem.kind == NodeDown).unwrap();
        assert!(down.hint.contains(command), "{down:?}");
    }
}

#[test]
fn two_voters_and_backups_that_fail_are_warnings_and_are_listed_once() {
    let mut view = cluster(&["", "", ""]);
    for node in 1..=2 {
        let status = status(&mut view, node);
        status.backup_failures = vec!["backup b failed: full".to_owned()];
        status.is_backup_overdue = true;
        let meta = GroupStatus { group: 1, name: "meta".to_owned(), ..status.groups[0].clone() };
        status.groups.push(GroupStatus { members: vec![1, 2], holders: vec![1, 2], ..meta });
    }
    let found = assess(&view).problems.into_iter().map(|problem| (problem.kind, problem.kind.is_critical()));
    let expected = [ProblemKind::TwoVoters, ProblemKind::BackupFailed, ProblemKind::BackupOverdue];
    assert_eq!(found.collect::<Vec<_>>(), expected.map(|kind| (kind, false)));
}

#[test]
fn node_that_is_not_ready_is_reported_as_starting_only_at_first() {
    let mut view = cluster(&["", "", ""]);
    view.members[0].ready = Some(false);
    assert!(assess(&view).problems[0].hint.starts_with("it has just started"));
    status(&mut view, 1).uptime_ms = 30_000;
    assert_eq!(assess(&view).problems[0].hint, "look at its log");
}

/// Producers avoid only a partition that has lost its majority.
#[test]
fn replica_on_a_hung_log_is_lost_to_its_group() {
    let mut view = cluster(&["", "", ""]);
    view.members[2].unready_why = format!("{LOG_HANGS}; disk hangs");
    let health = assess(&view);
    assert_eq!(health.groups[0].conditions, [UnderReplicated]);
    assert_eq!(health.problems[0].hint, "check the volume of core-3, whose disk hangs");
    view.members[1].unready_why = LOG_HANGS.to_owned();
    assert!(assess(&view).groups[0].has_lost_majority());
}
