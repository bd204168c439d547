//! A container with volumes stays with its data, and doesn't share it with its successor.

use serde_json::{Value, json};
use tiebeam_api::deployment::{DeploymentSpec, DeploymentState};

use crate::model::{Cluster, Link, spec};

fn database(env: Value) -> DeploymentSpec {
    let container = json!({ "image": "postgres:17", "volumes": { "data": "/data" } });
    spec("db", json!({ "program": null, "container": container, "env": env }))
}

/// Returns a cluster of two nodes whose first one runs the database.
fn running() -> Cluster {
    let mut cluster = Cluster::new(2);
    for agent in &mut cluster.agents {
        (agent.profile.allowed.images, agent.profile.has_docker) = (vec!["*".to_owned()], true);
    }
    cluster.run(2);
    cluster.apply(database(json!({})));
    cluster.finish("db");
    cluster
}

fn run_alone_on_its_node(cluster: &mut Cluster) {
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
