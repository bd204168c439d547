//! Rolling updates and roll-backs. The model itself checks that no healthy instance stops before its successor works.

use serde_json::{Value, json};
use tiebeam_api::deployment::DeploymentState;
use tiebeam_deployments::{Cause, ChangeRefused, Deployment, InstanceState, Report, Rollout, Version};

use crate::model::{ClusterModel, Link, spec};
use crate::moves::running;

fn release(count: impl Into<Value>, variable: &str, value: &str) -> Value {
    json!({ "count": count.into(), "env": { variable: value }, "update": { "timeout": "20s" } })
}

/// Applies a spec, and returns the lowest and the highest healthy count until the deployment runs again.
fn update(cluster: &mut ClusterModel, extra: Value) -> (usize, usize) {
    cluster.apply(spec("web", extra));
    let mut lowest = usize::MAX;
    let mut highest = 0;
    cluster.run_until(200, |cluster| {
        let healthy = cluster.processes.healthy("web").len();
        lowest = lowest.min(healthy);
        highest = highest.max(healthy);
        cluster.view("web").state == DeploymentState::Running
    });
    (lowest, highest)
}

fn failure(cluster: &mut ClusterModel) -> (u64, String) {
    cluster.view("web").rolled_back.map(|failed| (failed.version, failed.reason)).unwrap()
}

#[test]
fn a_good_update_replaces_one_instance_at_a_time_on_its_own_node() {
    for count in [json!(3), json!("each-node")] {
        let mut cluster = running(3, json!({ "count": count }));
        assert_eq!(update(&mut cluster, release(count, "RELEASE", "2")), (3, 4));
        assert_eq!((cluster.processes.healthy("web"), cluster.spread("web")), (vec![2; 3], vec![1; 3]));
        assert_eq!(cluster.record("web").previous, Some(1));
    }
}

#[test]
fn a_large_update_tries_one_instance_and_then_replaces_a_tenth_at_a_time() {
    let mut cluster = running(4, json!({ "count": 40 }));
    let applied_at = cluster.now;
    assert_eq!(update(&mut cluster, release(40, "RELEASE", "2")).0, 40);
    let starts = cluster.starts(applied_at);
    let together = |index: usize| starts.iter().filter(|(at, _)| *at == starts[index].0).count();
    assert_eq!((together(0), together(1), starts.len()), (1, 4, 40));
}

#[test]
fn a_broken_version_is_rolled_back_after_one_instance_with_the_reason() {
    for (fault, reason) in [("crashes", "exit status 1"), ("hangs", "it wasn't healthy within 20s")] {
        let mut cluster = running(3, json!({ "count": 3 }));
        let applied_at = cluster.now;
        assert_eq!(update(&mut cluster, release(3, "FAULT", fault)), (3, 3));
        assert_eq!(failure(&mut cluster), (2, format!("instance 0 has failed on edge-0: {reason}")));
        assert_eq!((cluster.processes.healthy("web"), cluster.starts(applied_at).len()), (vec![1; 3], 1));
    }
}

#[test]
fn a_start_that_exceeds_the_timeout_says_so_beside_its_failed_check() {
    let mut cluster = running(1, json!({ "count": 1 }));
    cluster.falsify = |report| {
        for instance in report.instances.iter_mut().filter(|instance| instance.assignment.version == 2) {
            instance.state = InstanceState::Unhealthy("Connection refused".to_owned());
        }
    };
    update(&mut cluster, release(1, "FAULT", "hangs"));
    let reason = "instance 0 has failed on edge-0: it wasn't healthy within 20s (update.timeout): Connection refused";
    assert_eq!(failure(&mut cluster), (2, reason.to_owned()));
}

#[test]
fn a_version_that_is_healthy_between_its_crashes_is_rolled_back() {
    let mut cluster = running(3, json!({ "count": 6 }));
    update(&mut cluster, release(6, "FAULT", "crashes later"));
    assert_eq!((failure(&mut cluster).0, cluster.processes.healthy("web")), (2, vec![1; 6]));
}

#[test]
fn a_broken_exclusive_version_costs_one_instance_for_less_than_ten_seconds() {
    let mut cluster = running(2, json!({ "count": 2, "exclusive": true }));
    let applied_at = cluster.now;
    assert_eq!(update(&mut cluster, json!({ "count": 2, "exclusive": true, "env": { "FAULT": "crashes" } })), (1, 2));
    assert!(cluster.now.since(applied_at).as_secs() < 10);
    assert_eq!(cluster.processes.healthy("web"), [1, 1]);
}

#[test]
fn instances_do_not_overlap_when_exclusive_is_switched_on_or_off() {
    let mut cluster = running(2, json!({ "count": 2 }));
    assert_eq!(update(&mut cluster, json!({ "count": 2, "exclusive": true })), (1, 2));
    assert_eq!(update(&mut cluster, json!({ "count": 2 })), (1, 2));
    assert_eq!(cluster.processes.healthy("web"), [3, 3]);
}

#[test]
fn a_version_that_no_node_takes_is_rolled_back_and_stops_nothing() {
    for count in [json!(2), json!("each-node")] {
        let mut cluster = running(2, json!({ "count": count }));
        assert_eq!(update(&mut cluster, json!({ "count": count, "placement": { "zones": ["x"] } })), (2, 2));
        let (version, reason) = failure(&mut cluster);
        assert!(version == 2 && reason.ends_with(": 2 of 2 nodes are not in zone x"), "{reason}");
    }
}

#[test]
fn a_first_version_that_never_gets_healthy_stays_on_one_node_and_the_next_version_repairs_it() {
    let mut cluster = ClusterModel::new(8);
    cluster.apply(spec("web", release(1, "FAULT", "crashes")));
    cluster.run(120);
    assert_eq!((cluster.view("web").state, cluster.store.starts.len()), (DeploymentState::Degraded, 3));
    assert_eq!(failure(&mut cluster), (1, "instance 0 has failed on edge-2: exit status 1".to_owned()));
    update(&mut cluster, json!({}));
    let record = cluster.record("web");
    assert_eq!((record.target.number, record.previous, &record.failed_update), (2, None, &None));
}

#[test]
fn a_broken_update_during_an_update_returns_to_the_last_version_that_was_finished() {
    let mut cluster = running(2, json!({ "count": 4 }));
    cluster.apply(spec("web", release(4, "RELEASE", "2")));
    cluster.run_until(30, |cluster| cluster.processes.healthy("web") == [2, 2, 1, 1]);
    assert_eq!(update(&mut cluster, release(4, "FAULT", "crashes")).0, 4);
    assert_eq!((failure(&mut cluster).0, cluster.processes.healthy("web")), (3, vec![1; 4]));
}

#[test]
fn an_update_at_count_0_starts_nothing_and_is_tried_when_the_count_rises() {
    let mut cluster = running(2, json!({}));
    update(&mut cluster, release(0, "FAULT", "crashes"));
    assert_eq!((cluster.view("web").version, cluster.store.starts.len()), (2, 1));
    cluster.edit("web", |deployment| deployment.scale(2).unwrap());
    cluster.finish("web");
    assert_eq!((failure(&mut cluster).0, cluster.processes.healthy("web")), (2, vec![1, 1]));
}

#[test]
fn an_update_uses_room_on_another_node_and_stops_an_instance_first_only_if_there_is_none() {
    let large = |release: &str| json!({ "count": 2, "resources": { "memory": "3GiB" }, "env": { "RELEASE": release } });
    for (nodes, lowest, cause) in [(3, 2, Cause::Update), (2, 1, Cause::UpdateWithoutRoom)] {
        let mut cluster = running(nodes, large("1"));
        let applied_at = cluster.now;
        assert_eq!(update(&mut cluster, large("2")).0, lowest);
        assert_eq!(Vec::from_iter(cluster.starts(applied_at).iter().map(|(_, it)| it.cause)), [cause; 2]);
    }
}

/// Nomad's issues 11774 and 16644.
#[test]
fn an_update_ends_although_the_node_of_its_first_instance_is_lost_and_the_orchestrator_changes() {
    for (count, healthy) in [(json!(3), 3), (json!("each-node"), 2)] {
        let mut cluster = running(3, json!({ "count": count }));
        cluster.apply(spec("web", release(count, "RELEASE", "2")));
        cluster.run(1);
        cluster.set_link(0, Link::Crashed);
        cluster.run(7);
        cluster.elect();
        cluster.finish("web");
        assert_eq!(cluster.processes.healthy("web"), vec![2; healthy]);
    }
}

#[test]
fn a_lost_instance_returns_in_the_good_version_while_the_new_one_is_unproven() {
    let mut cluster = running(3, json!({ "count": 3 }));
    cluster.apply(spec("web", release(3, "FAULT", "hangs")));
    cluster.run(1);
    cluster.set_link(2, Link::Crashed);
    cluster.run_until(10, |cluster| cluster.processes.healthy("web") == [1; 3]);
}

#[test]
fn a_manual_roll_back_returns_to_the_earlier_good_version_and_keeps_the_count() {
    let mut cluster = running(2, json!({ "count": 2 }));
    let first = cluster.record("web").target.clone();
    assert_eq!(cluster.record("web").earlier_version(), Err(ChangeRefused::NoEarlierVersion("web".to_owned())));
    update(&mut cluster, release(3, "RELEASE", "2"));
    update(&mut cluster, release(3, "FAULT", "crashes"));
    assert_eq!(cluster.record("web").earlier_version(), Ok(1));
    cluster.edit("web", |deployment| deployment.roll_back(first).unwrap());
    cluster.finish("web");
    assert_eq!((cluster.processes.healthy("web"), cluster.record("web").previous), (vec![1; 3], Some(2)));
}

#[test]
fn the_old_file_cancels_an_update_and_the_good_version_is_kept_through_many_broken_ones() {
    let mut record = running(1, json!({})).record("web").clone();
    for index in 0..20 {
        record.apply(spec("web", release(1, "RELEASE", &index.to_string())), "ann", 0).unwrap().unwrap();
    }
    assert_eq!(
        Vec::from_iter((1..=21).filter(|number| record.keeps(*number))),
        [1, 12, 13, 14, 15, 16, 17, 18, 19, 20, 21]
    );
    assert_eq!(record.apply(spec("web", json!({ "count": 5 })), "ann", 0), Ok(None));
    assert_eq!((record.target.number, &record.rollout, record.count()), (1, &Rollout::Done, Some(5)));
}

#[test]
fn changes_that_could_not_take_effect_are_refused() {
    let mut record = Deployment::new(spec("web", json!({ "count": "each-node" })), "ann", 0);
    assert_eq!(record.scale(3), Err(ChangeRefused::NoFixedCount("web".to_owned())));
    let exclusive = Version { number: 7, spec: spec("web", json!({ "exclusive": true })), ..record.target.clone() };
    assert!(matches!(record.roll_back(exclusive), Err(ChangeRefused::Incompatible { version: 7, .. })));
    record.apply(spec("web", json!({})), "ann", 0).unwrap();
    assert_eq!(record.scale(10_001), Err(ChangeRefused::TooMany(10_001)));
    record.is_deleted = true;
    assert_eq!(record.apply(spec("web", json!({})), "ann", 0), Err(ChangeRefused::Deleting("web".to_owned())));
}

#[test]
fn an_update_that_waits_for_the_room_of_a_stuck_move_ends_at_its_timeout() {
    let mut cluster = running(1, json!({ "resources": { "memory": "2GiB" } }));
    let slow = |fault: Value| json!({ "resources": { "memory": "1GiB" }, "update": { "timeout": "1h" }, "env": fault });
    cluster.apply(spec("other", slow(json!({}))));
    cluster.finish("other");
    cluster.apply(spec("other", slow(json!({ "FAULT": "hangs" }))));
    cluster.run(1);
    assert_eq!(update(&mut cluster, json!({ "resources": { "memory": "1GiB" } })), (1, 1));
    assert!(failure(&mut cluster).1.ends_with("the only node lacks memory"));
}

#[test]
fn an_update_waits_beyond_its_timeout_for_the_lost_node_that_could_take_it() {
    let mut cluster = running(2, json!({}));
    cluster.agents[1].profile.zone = "b".to_owned();
    cluster.run(1);
    cluster.set_link(1, Link::SplitOff);
    cluster.run(10);
    cluster.apply(spec("web", json!({ "placement": { "zones": ["b"] } })));
    cluster.run(120);
    cluster.set_link(1, Link::Connected);
    cluster.finish("web");
    assert_eq!(cluster.processes.healthy("web"), [2]);
}

#[test]
fn a_roll_back_to_a_version_that_takes_no_calls_does_not_scale_it_by_calls() {
    let mut cluster = running(2, json!({ "count": 3 }));
    let program = json!({ "command": ["python3", "/opt/work.py"], "protocol": "lines" });
    let scale = json!({ "min": 0, "max": 5, "by": "mailbox", "target": 10 });
    update(&mut cluster, json!({ "program": program, "scale": scale, "env": { "FAULT": "crashes" } }));
    cluster.run(60);
    assert_eq!((cluster.processes.healthy("web"), cluster.record("web").spec().check()), (vec![1; 3], Ok(())));
}

#[test]
fn a_roll_back_to_an_exclusive_version_does_not_run_it_on_each_node() {
    let mut cluster = running(3, json!({ "exclusive": true }));
    cluster.apply(spec("web", release("each-node", "FAULT", "crashes")));
    cluster.run(60);
    assert_eq!(cluster.processes.healthy("web"), [1]);
}

#[test]
fn a_broken_version_is_reported_and_spares_the_healthy_instances_of_an_unfinished_first_one() {
    for exclusive in [false, true] {
        let mut cluster = ClusterModel::new(3);
        cluster.apply(spec("web", json!({ "count": 18, "exclusive": exclusive })));
        cluster.run_until(10, |cluster| cluster.processes.healthy("web").len() >= 15);
        cluster.apply(spec("web", json!({ "count": 12, "exclusive": exclusive, "env": { "FAULT": "crashes" } })));
        cluster.run(200);
        assert_eq!((failure(&mut cluster).0, &cluster.record("web").rollout), (2, &Rollout::First));
        assert!(cluster.processes.healthy("web").len() >= 11, "{:?}", cluster.view("web"));
    }
}

/// Reports a crash loop for the first two instances of version 2.
fn report_crash_loops(report: &mut Report) {
    for instance in &mut report.instances {
        if instance.assignment.version == 2 && instance.assignment.instance < 2 {
            instance.crash_loop = Some("exit status 1".to_owned());
        }
    }
}

#[test]
fn a_version_that_keeps_crashing_soon_after_its_update_is_rolled_back_also_by_a_new_orchestrator() {
    let mut cluster = running(1, json!({}));
    update(&mut cluster, release(1, "FAULT", "crashes later"));
    cluster.run(30);
    assert_eq!(cluster.record("web").rollout, Rollout::Done);
    let stored = serde_json::to_string(cluster.record("web")).unwrap();
    assert!(stored.contains(r#""probation":{"replaced":{"number":1,"#) && stored.ends_with(r#""previous":null}}"#));
    cluster.elect();
    cluster.falsify = report_crash_loops;
    cluster.run_until(90, |cluster| cluster.processes.healthy("web") == [1]);
    assert_eq!(failure(&mut cluster), (2, "instance 0 keeps crashing on edge-0: exit status 1".to_owned()));
    assert_eq!(cluster.record("web").previous, None);
}

#[test]
fn crash_loops_undo_an_update_only_if_they_come_early_and_in_most_instances() {
    for (count, quiet_seconds, version) in [(3, 400, 1), (3, 700, 2), (4, 5, 2)] {
        let mut cluster = running(2, json!({ "count": count }));
        update(&mut cluster, release(count, "RELEASE", "2"));
        cluster.run(quiet_seconds);
        cluster.falsify = report_crash_loops;
        cluster.run(90);
        assert_eq!(cluster.record("web").target.number, version, "{count} instances after {quiet_seconds} s");
    }
}
