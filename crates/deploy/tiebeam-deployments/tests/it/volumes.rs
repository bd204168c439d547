//! A container with volumes stays with its data, and doesn't share it with its successor.

use serde_json::{Value, json};
use tiebeam_api::deployment::{DeploymentState, ServiceSpec};
use tiebeam_deployments::{InstanceState, Report};
use tiebeam_wire::NodeId;

use crate::model::{ClusterModel, Link, spec};

fn database(env: Value) -> ServiceSpec {
    let container = json!({ "image": "postgres:17", "volumes": { "data": "/data" } });
    spec("db", json!({ "program": null, "container": container, "env": env }))
}

/// Returns a cluster of two nodes whose first one runs the database.
fn running() -> ClusterModel {
    let mut cluster = ClusterModel::new(2);
    for agent in &mut cluster.agents {
        agent.profile.allowed.images = vec!["*".to_owned()];
        agent.profile.has_docker = true;
    }
    cluster.run(2);
    cluster.apply(database(json!({})));
    cluster.finish("db");
    cluster
}

fn run_alone_on_its_node(cluster: &mut ClusterModel) {
    for _ in 0..150 {
        cluster.tick();
        assert!(cluster.processes.count("db") <= 1 && cluster.spread("db")[1] == 0);
    }
}

#[test]
fn updates_and_roll_backs_stop_the_predecessor_first() {
    let mut cluster = running();
    for env in [json!({ "RELEASE": "2" }), json!({ "FAULT": "crashes" })] {
        cluster.apply(database(env));
        run_alone_on_its_node(&mut cluster);
        assert_eq!(cluster.processes.healthy("db"), [2]);
    }
}

fn pull_slowly(report: &mut Report) {
    for prefetch in &mut report.prefetches {
        prefetch.details.is_fetched = false;
        prefetch.details.preparing = Some("pulling: 40%".to_owned());
    }
}

/// Returns a cluster whose update has been pulling for longer than its timeout.
fn pulling() -> ClusterModel {
    let mut cluster = running();
    cluster.falsify = pull_slowly;
    cluster.apply(database(json!({ "RELEASE": "2" })));
    cluster.run(300);
    assert_eq!(cluster.view("db").waiting_for, "instance 0 on edge-0 to start: pulling: 40%");
    cluster
}

#[test]
fn the_predecessor_serves_during_a_pull_also_under_a_new_orchestrator() {
    let mut cluster = pulling();
    cluster.elect();
    cluster.run(10);
    assert_eq!(cluster.processes.healthy("db"), [1]);
    cluster.falsify = |_| {};
    run_alone_on_its_node(&mut cluster);
    assert_eq!(cluster.processes.healthy("db"), [2]);
}

#[test]
fn a_failed_pull_ends_the_update_and_stops_nothing() {
    let mut cluster = pulling();
    cluster.falsify = |report| {
        for prefetch in &mut report.prefetches {
            prefetch.details.is_fetched = false;
            prefetch.state = InstanceState::Failed("no such image".to_owned());
        }
    };
    cluster.finish("db");
    assert_eq!(cluster.view("db").rolled_back.unwrap().reason, "instance 0 has failed on edge-0: no such image");
    assert_eq!(cluster.store.starts.len(), 1);
}

#[test]
fn an_overload_that_begins_during_the_pull_stops_nothing() {
    let mut cluster = pulling();
    cluster.agents[0].overload = Some("memory".to_owned());
    cluster.falsify = |_| {};
    run_alone_on_its_node(&mut cluster);
    assert_eq!(cluster.processes.healthy("db"), [1]);
}

#[test]
fn a_node_of_an_earlier_release_is_updated_without_a_prefetch() {
    let mut cluster = running();
    cluster.agents[0].profile.can_prefetch = false;
    cluster.falsify = |report| report.prefetches.clear();
    cluster.run(2);
    cluster.apply(database(json!({ "RELEASE": "2" })));
    run_alone_on_its_node(&mut cluster);
    assert_eq!(cluster.processes.healthy("db"), [2]);
}

#[test]
fn an_update_waits_for_the_end_of_an_overload() {
    let mut cluster = running();
    cluster.agents[0].overload = Some("memory".to_owned());
    cluster.run(2);
    cluster.apply(database(json!({ "RELEASE": "2" })));
    run_alone_on_its_node(&mut cluster);
    assert_eq!(cluster.processes.healthy("db"), [1]);
    cluster.agents[0].overload = None;
    run_alone_on_its_node(&mut cluster);
    assert_eq!(cluster.processes.healthy("db"), [2]);
}

#[test]
fn a_failing_instance_stays_on_its_node() {
    let mut cluster = running();
    cluster.agents[0].breaks = Some("db".to_owned());
    cluster.set_link(0, Link::Crashed);
    cluster.set_link(0, Link::Connected);
    run_alone_on_its_node(&mut cluster);
    assert_eq!(cluster.view("db").state, DeploymentState::Degraded);
}

#[test]
fn instances_are_spread_and_then_share_a_volume() {
    let mut cluster = running();
    cluster.edit("db", |db| db.scale(4).unwrap());
    cluster.finish("db");
    assert_eq!(cluster.spread("db"), [2, 2]);
}

#[test]
fn a_node_has_one_instance_of_an_exclusive_volume() {
    let mut cluster = running();
    let mut exclusive = database(json!({}));
    exclusive.volumes.exclusive.push("data".to_owned());
    cluster.apply(exclusive);
    cluster.finish("db");
    cluster.edit("db", |db| db.scale(3).unwrap());
    cluster.run(10);
    assert_eq!(cluster.spread("db"), [1, 1]);
    assert!(cluster.view("db").waiting_for.contains("2 of 2 nodes can't give it a volume that another instance has"));

    // The volumes remain those of `db` while it has no instances.
    cluster.edit("db", |db| db.scale(0).unwrap());
    let mut other = database(json!({}));
    other.name = "other".to_owned();
    cluster.apply(other);
    cluster.run(10);
    assert_eq!(cluster.spread("other"), [0, 0]);

    cluster.apply(database(json!({})));
    cluster.finish("other");
}

#[test]
fn volumes_that_were_used_are_expected_until_they_change_or_are_released() {
    let mut cluster = running();
    cluster.run(2);
    assert!(cluster.store.assignments().all(|assignment| assignment.terms.expects_data));
    let mut updated = database(json!({ "RELEASE": "2" }));
    cluster.apply(updated.clone());
    cluster.finish("db");
    updated.container.as_mut().unwrap().volumes.insert("logs".to_owned(), "/logs".to_owned());
    cluster.apply(updated);
    cluster.finish("db");
    cluster.edit("db", |db| db.release(NodeId(0), None, None).unwrap());
    cluster.finish("db");
    let expected = cluster.store.starts.iter().map(|(_, assignment)| assignment.terms.expects_data);
    assert_eq!(Vec::from_iter(expected), [false, true, false, false]);
}
