//! An instance with a data directory stays with its node until it is released.

use serde_json::json;
use tiebeam_api::deployment::DeploymentState;
use tiebeam_deployments::ChangeRefused;
use tiebeam_wire::NodeId;

use crate::model::{ClusterModel, Link, spec};
use crate::moves::running;

/// Returns a cluster of two nodes whose first one has the data of `web`.
fn with_data() -> ClusterModel {
    let cluster = running(2, json!({ "data": {} }));
    assert_eq!(cluster.spread("web"), [1, 0]);
    cluster
}

fn update(cluster: &mut ClusterModel) {
    cluster.apply(spec("web", json!({ "data": {}, "env": { "RELEASE": "2" } })));
}

fn scale(cluster: &mut ClusterModel, count: u32) {
    cluster.edit("web", |web| web.scale(count).unwrap());
    cluster.run(10);
}

#[test]
fn an_instance_and_its_update_wait_for_a_node_however_long_it_is_down() {
    let mut cluster = with_data();
    let obstacles = cluster.planner().hosts().remove(0).stop_obstacles;
    assert!(obstacles[0].ends_with("it stays with its data until the node is back, so accept the pause"));
    cluster.set_link(0, Link::Crashed);
    update(&mut cluster);
    cluster.run(1_000);
    let details = cluster.planner().details("web").unwrap();
    assert_eq!(details.deployment.state, DeploymentState::Degraded);
    assert_eq!(details.deployment.waiting_for, "edge-0 to return with the data");
    assert!(details.unplaced[0].reason.contains("tiebeam deploy release web edge-0"));
    cluster.set_link(0, Link::Connected);
    cluster.finish("web");
    assert_eq!((cluster.spread("web"), cluster.processes.healthy("web")), (vec![1, 0], vec![2]));
}

#[test]
fn the_location_outlasts_a_count_of_zero_and_the_orchestrator() {
    let mut cluster = with_data();
    scale(&mut cluster, 0);
    cluster.set_link(0, Link::Crashed);
    cluster.elect();
    cluster.run(10);
    assert_eq!(cluster.view("web").state, DeploymentState::Running);
    scale(&mut cluster, 1);
    assert_eq!(cluster.view("web").awaited_nodes, ["n0"]);
    cluster.set_link(0, Link::Connected);
    cluster.finish("web");
    assert_eq!(cluster.spread("web"), [1, 0]);
}

#[test]
fn an_instance_runs_and_is_updated_on_its_drained_node() {
    let mut cluster = with_data();
    cluster.drained.insert(NodeId(0));
    cluster.run(10);
    update(&mut cluster);
    cluster.finish("web");
    assert_eq!((cluster.spread("web"), cluster.processes.healthy("web")), (vec![1, 0], vec![2]));
}

#[test]
fn an_update_that_only_another_node_could_run_is_rolled_back() {
    let mut cluster = with_data();
    cluster.agents[1].profile.zone = "b".to_owned();
    cluster.apply(spec("web", json!({ "data": {}, "placement": { "zones": ["b"] } })));
    cluster.run(70);
    let reason = cluster.view("web").rolled_back.unwrap().reason;
    assert!(reason.ends_with("it stays with its data, and edge-0 is not in zone b"), "{reason}");
    assert_eq!(cluster.store.starts.len(), 1);
}

#[test]
fn a_released_instance_moves_once_and_stays_on_its_new_node() {
    for link in [Link::Crashed, Link::Connected] {
        let mut cluster = with_data();
        cluster.set_link(0, link);
        cluster.run(10);
        cluster.edit("web", |web| web.release(NodeId(0), None, None).unwrap());
        cluster.finish("web");
        let again = cluster.record("web").clone().release(NodeId(0), None, None);
        assert_eq!(again, Err(ChangeRefused::NoData("web".to_owned())));
        cluster.set_link(0, Link::Connected);
        cluster.set_link(1, Link::Crashed);
        cluster.run(30);
        assert_eq!(cluster.spread("web"), [0, 1]);
    }
}

#[test]
fn a_released_instance_waits_for_its_target_and_expects_its_data_there() {
    for link in [Link::Crashed, Link::Connected] {
        let mut cluster = running(4, json!({ "count": 2, "data": {} }));
        assert_eq!(cluster.spread("web"), [1, 1, 0, 0]);
        cluster.set_link(0, link);
        cluster.set_link(3, Link::Crashed);
        cluster.run(10);
        cluster.edit("web", |web| web.release(NodeId(0), None, Some(NodeId(3))).unwrap());
        assert_eq!(cluster.record("web").remaining_data()[&0].node, NodeId(3));
        cluster.run(30);
        assert_eq!(cluster.view("web").awaited_nodes, ["edge-3"]);
        cluster.set_link(3, Link::Connected);
        cluster.finish("web");
        assert_eq!(cluster.spread("web"), [0, 1, 0, 1]);
        assert!(cluster.store.of(NodeId(3)).all(|assignment| assignment.terms.expects_data));
        assert_eq!(cluster.store.starts.len(), 3);
    }
}

#[test]
fn an_instance_on_each_node_gets_no_target() {
    let mut record = running(2, json!({ "count": "each-node", "data": {} })).record("web").clone();
    assert_eq!(record.release(NodeId(0), None, Some(NodeId(1))), Err(ChangeRefused::CannotMove("web".to_owned())));
}

#[test]
fn a_record_of_an_earlier_release_gets_the_locations_of_its_instances() {
    let mut cluster = with_data();
    cluster.edit("web", |web| web.data.clear());
    cluster.set_link(0, Link::Crashed);
    cluster.elect();
    cluster.run(30);
    assert_eq!(cluster.record("web").data[&0].node, NodeId(0));
}

#[test]
fn the_location_of_a_stopped_instance_outlasts_a_change_by_an_earlier_release() {
    let mut cluster = with_data();
    scale(&mut cluster, 0);
    let locations = cluster.record("web").data.clone();
    cluster.set_link(0, Link::Crashed);
    cluster.run(10);
    cluster.edit("web", |web| web.data.clear());
    scale(&mut cluster, 1);
    assert_eq!(cluster.record("web").data, locations);
    assert_eq!(cluster.spread("web"), [0, 0]);
}

#[test]
fn each_node_gets_the_number_of_its_data_back() {
    let mut cluster = running(2, json!({ "count": "each-node", "data": {} }));
    let number = |cluster: &ClusterModel| cluster.store.of(NodeId(1)).next().map(|assignment| assignment.instance);
    assert_eq!(number(&cluster), Some(1));
    cluster.agents.iter_mut().for_each(|agent| agent.may_have_drained = true);
    cluster.drained.extend([NodeId(0), NodeId(1)]);
    cluster.run(10);
    assert_eq!(number(&cluster), None);
    cluster.drained.remove(&NodeId(1));
    cluster.finish("web");
    assert_eq!(number(&cluster), Some(1));
}

#[test]
fn a_node_of_an_earlier_release_gets_no_spec_with_an_added_table() {
    let mut cluster = ClusterModel::new(1);
    cluster.agents[0].profile.tables.clear();
    cluster.run(2);
    cluster.apply(spec("web", json!({ "data": {} })));
    cluster.run(2);
    let reason = "a node for 1 instance: the only node must be upgraded to understand [data]";
    assert_eq!(cluster.view("web").waiting_for, reason);
}
