//! Moves of instances when nodes and orchestrators come and go.

use std::time::Duration;

use serde_json::{Value, json};
use tiebeam_api::deployment::DeploymentState;
use tiebeam_deployments::{Cause, Change, LOST_AFTER, Planner};
use tiebeam_wire::NodeId;

use crate::model::{Agent, ClusterModel, Link, spec};

/// Returns a cluster in which the deployment `web` runs.
pub(crate) fn running(nodes: usize, extra: Value) -> ClusterModel {
    let mut cluster = ClusterModel::new(nodes);
    cluster.apply(spec("web", extra));
    cluster.finish("web");
    cluster.tick();
    cluster
}

#[test]
fn the_instances_of_a_crashed_node_are_healthy_elsewhere_within_ten_seconds() {
    for exclusive in [false, true] {
        let mut cluster = running(3, json!({ "count": 6, "exclusive": exclusive }));
        cluster.set_link(0, Link::Crashed);
        cluster.run_until(10, |cluster| cluster.processes.healthy("web").len() == 6);
        cluster.finish("web");
        assert_eq!(cluster.spread("web"), [0, 3, 3]);
    }
}

/// Nomad's issue 10039.
#[test]
fn instances_move_back_to_a_returning_node_one_at_a_time() {
    let mut cluster = running(3, json!({ "count": 9 }));
    cluster.set_link(0, Link::Crashed);
    cluster.run(15);
    cluster.set_link(0, Link::Connected);
    cluster.run_until(60, |cluster| {
        assert!(cluster.spread("web").iter().sum::<usize>() <= 10 && cluster.processes.healthy("web").len() >= 9);
        cluster.spread("web") == [3, 3, 3]
    });
}

#[test]
fn a_new_node_gets_its_share_of_deployments_with_one_instance_but_no_exclusive_one() {
    let mut cluster = ClusterModel::new(1);
    cluster.apply(spec("alone", json!({ "exclusive": true })));
    (0..5).for_each(|index| cluster.apply(spec(&format!("web-{index}"), json!({}))));
    cluster.run(10);
    let added_at = cluster.now;
    cluster.agents.push(Agent::new(1));
    cluster.run(120);
    assert_eq!((cluster.starts(added_at).len(), cluster.store.of(NodeId(1)).count()), (3, 3));
    assert_eq!(cluster.spread("alone"), [1, 0]);
}

/// Nomad's issue 12680.
#[test]
fn a_node_that_reconnects_keeps_its_instance_and_no_other_start_follows() {
    let mut cluster = running(2, json!({ "count": 2 }));
    let before: Vec<_> = cluster.store.assignments().cloned().collect();
    let split_at = cluster.now;
    cluster.set_link(0, Link::SplitOff);
    cluster.run_until(10, |cluster| cluster.spread("web") == [1, 2]);
    cluster.set_link(0, Link::Connected);
    cluster.run(60);
    assert_eq!(Vec::from_iter(cluster.store.assignments().cloned()), before);
    assert_eq!(cluster.starts(split_at).len(), 1);
}

/// Akka's issue 27368.
#[test]
fn a_drained_node_is_emptied_onto_the_newest_node_without_a_gap() {
    let mut cluster = running(4, json!({}));
    cluster.set_link(2, Link::Crashed);
    cluster.set_link(2, Link::Connected);
    cluster.run(1);
    cluster.drained.insert(NodeId(0));
    cluster.run_until(10, |cluster| {
        assert!(!cluster.processes.healthy("web").is_empty());
        cluster.planner().hosts()[0].instances.is_empty()
    });
    assert_eq!(cluster.spread("web"), [0, 0, 1, 0]);
}

#[test]
fn an_instance_stays_on_a_drained_node_while_no_other_takes_it() {
    let mut cluster = running(1, json!({}));
    cluster.drained.insert(NodeId(0));
    cluster.run(30);
    assert_eq!(cluster.processes.healthy("web"), [1]);
    assert_eq!(cluster.view("web").waiting_for, "a node for 1 instance: the only node is draining");
}

#[test]
fn an_orchestrator_that_hears_from_nobody_replaces_nothing_also_when_the_nodes_return_one_by_one() {
    let mut cluster = running(3, json!({ "count": 3, "exclusive": true }));
    let split_at = cluster.now;
    (0..3).for_each(|node| cluster.set_link(node, Link::SplitOff));
    cluster.run(60);
    for node in 0..3 {
        cluster.set_link(node, Link::Connected);
        cluster.run(1);
    }
    cluster.finish("web");
    assert_eq!(cluster.starts(split_at), []);
}

#[test]
fn a_new_orchestrator_changes_nothing_that_is_in_order() {
    let mut cluster = running(3, json!({ "count": 5 }));
    let changed_at = cluster.store.changed_at;
    cluster.depose();
    cluster.run(30);
    cluster.elect();
    cluster.run(60);
    assert_eq!((cluster.store.changed_at, cluster.view("web").state), (changed_at, DeploymentState::Running));
}

#[test]
fn a_new_orchestrator_replaces_a_node_that_never_reports_before_the_usual_timeout() {
    let mut cluster = running(3, json!({ "count": 3 }));
    cluster.set_link(0, Link::SplitOff);
    cluster.depose();
    cluster.run(1);
    cluster.elect();
    let elected_at = cluster.now;
    let waited = cluster.run_until(10, |cluster| !cluster.starts(elected_at).is_empty());
    assert!((Duration::from_millis(2_500)..LOST_AFTER).contains(&waited), "{waited:?}");
}

#[test]
fn an_instance_that_fails_only_on_one_node_moves_and_the_next_orchestrator_avoids_that_node_too() {
    for count in [1, 4] {
        let mut cluster = ClusterModel::new(2);
        cluster.agents[0].breaks = Some("web".to_owned());
        cluster.apply(spec("web", json!({ "count": count })));
        cluster.finish("web");
        let moved_at = cluster.now;
        cluster.elect();
        cluster.run(120);
        assert_eq!((cluster.spread("web"), cluster.starts(moved_at).len()), (vec![0, count], 0));
        assert_eq!(cluster.view("web").rolled_back, None);
    }
}

#[test]
fn a_node_on_which_an_instance_has_failed_is_tried_again_after_ten_minutes() {
    let mut cluster = ClusterModel::new(2);
    cluster.agents[0].breaks = Some("web".to_owned());
    cluster.apply(spec("web", json!({ "count": 2 })));
    cluster.finish("web");
    cluster.agents[0].breaks = None;
    let waited = cluster.run_until(700, |cluster| cluster.spread("web") == [1, 1]);
    assert!(waited > Duration::from_secs(590), "{waited:?}");
}

#[test]
fn a_node_that_returns_with_less_memory_or_without_its_label_loses_what_it_can_no_longer_run() {
    let mut cluster = ClusterModel::new(2);
    cluster.agents[0].profile.labels.insert("gpu".to_owned(), "yes".to_owned());
    cluster.run(1);
    cluster.apply(spec("model", json!({ "placement": { "labels": { "gpu": "yes" } } })));
    cluster.apply(spec("web", json!({ "count": 4, "resources": { "memory": "1GiB" } })));
    cluster.run(15);
    let restarted_at = cluster.now;
    cluster.set_link(0, Link::Crashed);
    cluster.agents[0].profile.labels.clear();
    cluster.agents[0].profile.capacity.memory_bytes = 1 << 30;
    cluster.set_link(0, Link::Connected);
    cluster.run(30);
    assert_eq!((cluster.spread("model"), cluster.spread("web")), (vec![0, 0], vec![1, 3]));
    assert_eq!(Vec::from_iter(cluster.starts(restarted_at).iter().map(|(_, it)| it.cause)), [Cause::Evicted]);
}

#[test]
fn instances_of_an_unreadable_deployment_stay_until_it_is_deleted() {
    let mut cluster = running(2, json!({ "count": 2 }));
    let now = cluster.now;
    let mut successor = Planner::new(1_000, cluster.store.assignments().cloned().collect(), now);
    for planner in [cluster.planner(), &mut successor] {
        planner.freeze_deployment("web");
        assert!(planner.step(now).is_empty());
        planner.remove_deployment("web");
        assert!(matches!(planner.step(now)[..], [Change::Unassign(_), Change::Unassign(_)]));
    }
}

#[test]
fn drain_sees_the_instances_of_an_unreadable_deployment() {
    let mut cluster = running(1, json!({ "count": 2 }));
    cluster.planner().freeze_deployment("web");
    assert_eq!(cluster.planner().hosts()[0].instances.get("web"), Some(&2));
}
