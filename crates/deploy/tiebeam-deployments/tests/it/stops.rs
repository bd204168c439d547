//! Which instances count as serving, and which nodes must therefore not stop.

use serde_json::json;
use tiebeam_api::deployment::DeploymentState;
use tiebeam_deployments::{Cause, InstanceState, Report};
use tiebeam_wire::NodeId;

use crate::model::{ClusterModel, Link, spec};
use crate::moves::running;

const ONLY: &str = "deployment web has healthy instances only on edge-0";

fn obstacles(cluster: &mut ClusterModel) -> String {
    cluster.planner().hosts().into_iter().flat_map(|host| host.stop_obstacles).collect()
}

fn start_slowly(report: &mut Report) {
    report.instances.iter_mut().for_each(|instance| instance.starts_slowly = true);
}

#[test]
fn rolling_restart_waits_only_until_the_restarted_node_serves_again() {
    let mut cluster = running(2, json!({ "count": 2 }));
    assert_eq!(obstacles(&mut cluster), "");
    cluster.falsify = |report| {
        start_slowly(report);
        let replacements = report.instances.iter_mut().filter(|instance| instance.assignment.cause == Cause::Lost);
        replacements.for_each(|instance| instance.state = InstanceState::Starting);
    };
    cluster.set_link(1, Link::Crashed);
    cluster.run(7);
    let no_node = format!("{ONLY}; waiting won't help: add a node that can run it, or accept the pause");
    assert_eq!(obstacles(&mut cluster), no_node);
    // A busy node must get its instance back too.
    cluster.agents[1].usage.cpu_millis = 3_900;
    cluster.set_link(1, Link::Connected);
    cluster.run(1);
    assert_eq!(obstacles(&mut cluster), format!("{ONLY}, until one has started on another node"));
    cluster.run_until(20, |cluster| !obstacles(cluster).contains(ONLY));
}

#[test]
fn node_that_has_just_died_neither_serves_nor_takes_over() {
    for count in [1, 2] {
        let mut cluster = running(2, json!({ "count": count }));
        assert_eq!(obstacles(&mut cluster), "");

        let hosts = cluster.planner().hosts();
        let survivor = hosts.iter().find(|host| host.instances.contains_key("web")).unwrap().node;
        let hosts = cluster.planner().hosts_within_reach(&|node| node.0 == survivor);

        let found: String = hosts.into_iter().flat_map(|host| host.stop_obstacles).collect();
        assert!(found.ends_with("add a node that can run it, or accept the pause"), "{count}: {found}");
    }
}

#[test]
fn two_instances_spread_before_their_node_stops_even_if_they_start_quickly() {
    let mut cluster = running(2, json!({ "count": 2 }));
    cluster.set_link(1, Link::Crashed);
    cluster.run(15);
    cluster.set_link(1, Link::Connected);
    cluster.run(2);
    assert_eq!(obstacles(&mut cluster), format!("{ONLY}, until one has started on another node"));
    cluster.run_until(30, |cluster| obstacles(cluster).is_empty());
}

#[test]
fn instance_that_is_moving_to_a_node_does_not_let_that_node_stop() {
    let mut cluster = running(2, json!({ "count": 2 }));
    cluster.falsify = |report| {
        let successors = report.instances.iter_mut().filter(|instance| instance.assignment.cause == Cause::Evicted);
        successors.for_each(|instance| instance.state = InstanceState::Starting);
    };
    cluster.drained.insert(NodeId(1));
    cluster.run(5);
    assert!(obstacles(&mut cluster).starts_with(ONLY));
}

#[test]
fn single_instance_needs_a_drain_only_if_it_starts_slowly() {
    let mut cluster = running(2, json!({}));
    assert_eq!(obstacles(&mut cluster), "");
    cluster.falsify = start_slowly;
    cluster.run(2);
    let action = "it starts too slowly for services.handover_ms, so run tiebeam node drain edge-0 --wait";
    assert_eq!(obstacles(&mut cluster), format!("{ONLY}; waiting won't help: {action}"));
    cluster.drained.insert(NodeId(0));
    cluster.run_until(10, |cluster| !obstacles(cluster).contains(ONLY));
}

#[test]
fn crash_loop_degrades_a_deployment_while_its_instance_is_up() {
    let mut cluster = running(1, json!({}));
    cluster.falsify = |report| report.instances[0].crash_loop = Some("exit status 1".to_owned());
    cluster.run(2);
    let details = cluster.planner().details("web").unwrap();
    assert_eq!(details.deployment.state, DeploymentState::Degraded);
    assert_eq!(details.deployment.waiting_for, "instance 0 on edge-0 to stop crashing: exit status 1");
    assert_eq!(details.instances[0].reason, "it keeps crashing: exit status 1");
    cluster.falsify = |_| {};
    cluster.finish("web");
}

#[test]
fn first_version_that_recovers_avoids_no_node() {
    let mut cluster = ClusterModel::new(2);
    cluster.falsify = |report| {
        report.instances.iter_mut().for_each(|it| it.state = InstanceState::Failed("wrong login".to_owned()));
    };
    cluster.apply(spec("web", json!({ "count": 2 })));
    cluster.run_until(60, |cluster| cluster.record("web").failed_update.is_some());
    assert_eq!(cluster.record("web").failures.len(), 2);
    // One node makes its next attempt later than the other.
    cluster.falsify = |report| {
        let late = report.instances.iter_mut().filter(|it| it.assignment.node == NodeId(1));
        late.for_each(|it| it.state = InstanceState::Failed("wrong login".to_owned()));
    };
    cluster.run(20);
    cluster.falsify = |_| {};
    cluster.run(30);
    assert!(cluster.record("web").failures.is_empty());
    assert_eq!(cluster.spread("web"), [1, 1]);
}

#[test]
fn restart_tries_an_avoided_node_again() {
    let mut cluster = ClusterModel::new(2);
    cluster.agents[1].breaks = Some("web".to_owned());
    cluster.apply(spec("web", json!({ "count": 2 })));
    cluster.finish("web");
    let remedy = "it has failed on edge-1, so fix the cause and run tiebeam deploy restart web";
    assert_eq!(obstacles(&mut cluster), format!("{ONLY}; waiting won't help: {remedy}"));
    cluster.agents[1].breaks = None;
    cluster.restart("web");
    cluster.run(40);
    assert_eq!(cluster.spread("web"), [1, 1]);
}
