//! Where instances are placed, and what the status says when they aren't.

use std::time::Duration;

use serde_json::json;
use tiebeam_api::deployment::{DeploymentState, ServiceSpec};
use tiebeam_deployments::Resources;

use crate::model::{Agent, ClusterModel, Link, spec};

fn unplaced(cluster: &mut ClusterModel, spec: ServiceSpec) -> Vec<(u32, String)> {
    let name = spec.name.clone();
    cluster.run(1);
    cluster.apply(spec);
    cluster.run(5);
    let details = cluster.planner().details(&name).unwrap();
    assert_eq!(details.deployment.state, DeploymentState::Degraded);
    details.unplaced.into_iter().map(|unplaced| (unplaced.instances, unplaced.reason)).collect()
}

#[test]
fn instances_are_numbered_from_0_and_spread_over_zones_and_then_over_nodes() {
    let mut agents: Vec<_> = (0..4).map(Agent::new).collect();
    agents[3].profile.zone = "b".to_owned();
    let mut cluster = ClusterModel::of(agents, 0);
    cluster.apply(spec("web", json!({ "count": 6 })));
    cluster.finish("web");
    assert_eq!(cluster.spread("web"), [1, 1, 1, 3]);
    let instances = cluster.planner().details("web").unwrap().instances;
    assert_eq!(Vec::from_iter(instances.iter().map(|it| it.instance)), [0, 1, 2, 3, 4, 5]);
}

#[test]
fn the_status_counts_the_nodes_for_each_obstacle_and_the_instance_starts_when_one_is_gone() {
    let mut cluster = ClusterModel::new(4);
    cluster.agents[1..].iter_mut().for_each(|agent| agent.profile.allowed.programs.clear());
    let reasons = unplaced(&mut cluster, spec("web", json!({ "count": 3, "resources": { "memory": "3GiB" } })));
    let reason = "3 of 4 nodes don't allow this command of python3, 1 lacks memory; see services.allow_programs";
    assert_eq!(reasons, [(2, reason.to_owned())]);
    cluster.agents[1..].iter_mut().for_each(|agent| agent.profile.allowed.programs.push("python3".to_owned()));
    cluster.finish("web");
}

#[test]
fn each_constraint_has_its_own_sentence() {
    let container = json!({ "program": null, "container": { "image": "nginx:1" } });
    type Prepare = fn(&mut Agent);
    let cases: [(Prepare, _, &str); 8] = [
        (|_| {}, json!({ "placement": { "zones": ["a", "b"] } }), "is not in zone a or b"),
        (|_| {}, json!({ "placement": { "labels": { "gpu": "yes" } } }), "lacks the label gpu=yes"),
        (|_| {}, json!({ "resources": { "cpu": 5 } }), "lacks CPU"),
        (|_| {}, json!({ "program": null, "actor": { "offer": "cart" } }), "doesn't offer the actor cart"),
        (|_| {}, json!({ "env": { "PATH": "/tmp" } }), "doesn't allow the variable PATH; see services.allow_programs"),
        (|_| {}, container.clone(), "doesn't allow the image nginx:1; see services.allow_images"),
        (|agent| agent.profile.allowed.images.push("nginx:*".to_owned()), container, "can't reach Docker"),
        (|agent| agent.overload = Some("memory".to_owned()), json!({}), "is overloaded"),
    ];
    for (change, extra, reason) in cases {
        let mut cluster = ClusterModel::new(1);
        change(&mut cluster.agents[0]);
        assert_eq!(unplaced(&mut cluster, spec("web", extra)), [(1, format!("the only node {reason}"))]);
    }
    let reasons = unplaced(&mut ClusterModel::new(0), spec("web", json!({})));
    assert_eq!(reasons, [(1, "no node that runs services has reported; start an edge".to_owned())]);
}

#[test]
fn a_node_that_is_nearly_full_by_its_measured_usage_is_chosen_last() {
    let mut cluster = ClusterModel::new(2);
    cluster.agents[0].usage = Resources { cpu_millis: 3_900, memory_bytes: 0 };
    cluster.run(1);
    cluster.apply(spec("web", json!({})));
    cluster.finish("web");
    assert_eq!(cluster.spread("web"), [0, 1]);
}

/// Akka's issue 31837.
#[test]
fn a_node_starts_four_instances_at_once_and_then_four_in_a_second() {
    let mut cluster = ClusterModel::new(1);
    let applied_at = cluster.now;
    cluster.apply(spec("web", json!({ "count": 12 })));
    cluster.finish("web");
    let starts = cluster.starts(applied_at);
    let within = |ms| starts.iter().filter(|(at, _)| at.since(starts[0].0) <= Duration::from_millis(ms)).count();
    assert_eq!([within(0), within(1_000), within(2_000)], [4, 8, 12]);
}

#[test]
fn each_node_gets_one_instance_and_a_lost_node_keeps_its_own() {
    let mut cluster = ClusterModel::new(3);
    cluster.agents[2].profile.allowed.programs.clear();
    cluster.run(1);
    cluster.apply(spec("logs", json!({ "count": "each-node" })));
    cluster.finish("logs");
    cluster.agents.push(Agent::new(3));
    cluster.set_link(0, Link::SplitOff);
    cluster.run(20);
    let view = cluster.view("logs");
    assert_eq!((cluster.spread("logs"), view.state, view.desired), (vec![1, 1, 0, 1], DeploymentState::Running, 2));
    cluster.run(600);
    assert_eq!(cluster.spread("logs"), [0, 1, 0, 1]);
    cluster.agents.push(Agent::new(4));
    cluster.run(5);
    assert_eq!(Vec::from_iter(cluster.planner().hosts().iter().map(|host| host.node)), [1, 2, 3, 4]);
    assert_eq!(cluster.store.of(cluster.agents[4].id).next().unwrap().instance, 0);
}

#[test]
fn a_count_can_become_one_on_each_node_and_a_count_again() {
    let mut cluster = ClusterModel::new(3);
    for (count, spread) in [(json!(7), [3, 2, 2]), (json!("each-node"), [1, 1, 1]), (json!(6), [2, 2, 2])] {
        cluster.apply(spec("web", json!({ "count": count })));
        cluster.run(30);
        assert_eq!((cluster.spread("web"), cluster.view("web").version), (spread.to_vec(), 1));
    }
}

#[test]
fn a_deleted_deployment_stays_listed_until_its_instances_have_stopped() {
    let mut cluster = ClusterModel::new(2);
    cluster.apply(spec("web", json!({ "count": 4 })));
    cluster.finish("web");
    cluster.edit("web", |deployment| deployment.is_deleted = true);
    cluster.tick();
    let view = cluster.view("web");
    assert_eq!((view.state, view.waiting_for.as_str()), (DeploymentState::Deleting, "4 instances to stop"));
    cluster.run_until(5, |cluster| cluster.store.deployments.is_empty());
    assert!(cluster.planner().hosts().iter().all(|host| host.instances.is_empty()));
    cluster.tick();
    assert_eq!(cluster.planner().views(), []);
}

#[test]
fn node_that_is_back_without_an_agent_is_no_host() {
    let mut cluster = ClusterModel::new(3);
    cluster.run(1);
    cluster.apply(spec("logs", json!({ "count": "each-node" })));
    cluster.finish("logs");
    cluster.set_link(0, Link::SplitOff);
    cluster.run(20);
    let replaced = cluster.agents[0].id;
    cluster.planner().retire_hosts(|node| node == replaced);
    cluster.run(5);
    assert_eq!(Vec::from_iter(cluster.planner().hosts().iter().map(|host| host.node)), [1, 2]);
    assert_eq!(cluster.view("logs").state, DeploymentState::Running);
}
