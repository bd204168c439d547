//! Commands that run once. The model itself checks that no version starts before its `[pre_deploy]` has succeeded.

use serde_json::{Value, json};
use tiebeam_api::deployment::{CommandRunState, CommandRunView, CommandSpec, DeploymentState};
use tiebeam_deployments::{ChangeRefused, Deployment, Run, UNFINISHED_RUNS_MAX, command_spec};

use crate::model::{Agent, ClusterModel, Link, spec};
use crate::moves::running;

/// Returns a command that ends with `status` after `seconds`.
fn command(seconds: u32, status: i32) -> CommandSpec {
    CommandSpec::new(["python3", "/opt/migrate.py", &seconds.to_string(), &status.to_string()])
}

fn migrating(seconds: u32, status: i32) -> Value {
    json!({ "count": 2, "pre_deploy": command(seconds, status) })
}

fn start(cluster: &mut ClusterModel, id: &str, command: CommandSpec) {
    cluster.edit("web", |record| record.start_run(Run::new(id, command, "ann", 0)).unwrap());
}

fn started(cluster: &ClusterModel) -> Vec<&str> {
    let mut ids: Vec<_> = cluster.agents.iter().flat_map(|agent| &agent.commands.started).map(String::as_str).collect();
    ids.sort_unstable();
    ids
}

fn view(cluster: &mut ClusterModel, id: &str) -> CommandRunView {
    cluster.planner().details("web").unwrap().runs.into_iter().find(|run| run.id == id).unwrap_or_default()
}

fn until_ended(cluster: &mut ClusterModel, id: &str) -> CommandRunView {
    cluster.run_until(200, |cluster| view(cluster, id).state.has_ended());
    view(cluster, id)
}

/// Returns the index of the node that runs it.
fn until_started(cluster: &mut ClusterModel, id: &str) -> usize {
    cluster.run_until(20, |cluster| started(cluster).contains(&id));
    cluster.agents.iter().position(|agent| agent.commands.started.iter().any(|run| run == id)).unwrap()
}

#[test]
fn pre_deploy_runs_once_for_a_version_whatever_happens_later() {
    for count in [json!(2), json!("each-node")] {
        let mut cluster = running(2, json!({ "count": count, "pre_deploy": command(5, 0) }));
        cluster.apply(spec("web", json!({ "count": count, "pre_deploy": command(6, 0) })));
        cluster.finish("web");
        assert_eq!(cluster.processes.healthy("web"), [2, 2]);

        let first = cluster.store.spec("web", 1).clone();
        let first = Deployment::new(first, "test", 0).target;
        cluster.edit("web", |record| record.roll_back(first).unwrap());
        cluster.finish("web");
        cluster.restart("web");
        cluster.finish("web");
        cluster.apply(spec("web", json!({ "count": 4, "pre_deploy": command(5, 0) })));
        for link in [Link::Crashed, Link::Connected] {
            cluster.set_link(0, link);
            cluster.set_link(1, link);
        }
        cluster.elect();
        cluster.run(5);
        cluster.finish("web");

        assert_eq!(cluster.processes.healthy("web"), [3; 4]);
        assert_eq!(started(&cluster), ["pre-deploy.1", "pre-deploy.2"]);
    }
}

#[test]
fn run_starts_once_whenever_the_orchestrator_changes_or_a_write_fails() {
    for fault in [ClusterModel::elect, ClusterModel::fail_write] {
        for ticks in 0..25 {
            let mut cluster = running(2, json!({ "count": 2 }));
            cluster.apply(spec("web", migrating(2, 0)));
            start(&mut cluster, "report", command(2, 0));
            (0..ticks).for_each(|_| cluster.tick());
            fault(&mut cluster);

            assert_eq!(until_ended(&mut cluster, "report").state, CommandRunState::Succeeded, "after {ticks} ticks");
            cluster.finish("web");
            assert_eq!(started(&cluster), ["pre-deploy.2", "report"], "after {ticks} ticks");
            assert_eq!(cluster.processes.healthy("web"), [2, 2]);
        }
    }
}

#[test]
fn failed_pre_deploy_rolls_back_without_touching_an_instance() {
    let mut cluster = running(1, json!({ "count": 2 }));
    let applied_at = cluster.now;
    cluster.apply(spec("web", migrating(2, 3)));
    cluster.finish("web");

    let failed = cluster.view("web").rolled_back.unwrap();
    assert_eq!((failed.version, &*failed.reason), (2, "its pre-deploy command has failed on edge-0: exit status 3"));
    assert_eq!((cluster.processes.healthy("web"), cluster.starts(applied_at).len()), (vec![1, 1], 0));
}

#[test]
fn first_version_repeats_its_failed_command_only_on_request() {
    let mut cluster = ClusterModel::new(1);
    cluster.apply(spec("web", migrating(1, 3)));
    cluster.run(100);
    assert_eq!((cluster.view("web").state, started(&cluster)), (DeploymentState::Degraded, vec!["pre-deploy.1"]));

    cluster.apply(spec("web", migrating(1, 3)));
    cluster.run(100);
    cluster.restart("web");
    cluster.run(100);
    assert_eq!(started(&cluster), ["pre-deploy.1", "pre-deploy.1", "pre-deploy.2"]);
}

#[test]
fn old_version_is_repaired_and_scaled_during_a_long_pre_deploy() {
    let mut cluster = running(2, json!({ "count": 2 }));
    cluster.apply(spec("web", migrating(100, 0)));
    let node = until_started(&mut cluster, "pre-deploy.2");
    cluster.set_link(1 - node, Link::Crashed);
    cluster.edit("web", |record| record.scale(3).unwrap());
    cluster.run(80);

    assert_eq!(cluster.processes.healthy("web"), [1; 3]);
    assert_eq!(cluster.view("web").waiting_for, format!("the pre-deploy command of version 2 on edge-{node}"));
    cluster.finish("web");
    assert_eq!(cluster.processes.healthy("web"), [2; 3]);
}

#[test]
fn next_pre_deploy_waits_until_that_of_an_abandoned_version_has_ended() {
    let mut cluster = running(2, json!({ "count": 2 }));
    cluster.apply(spec("web", migrating(30, 3)));
    until_started(&mut cluster, "pre-deploy.2");
    cluster.apply(spec("web", migrating(1, 0)));
    cluster.run(25);
    assert_eq!(started(&cluster), ["pre-deploy.2"]);

    cluster.finish("web");
    assert_eq!((cluster.processes.healthy("web"), cluster.view("web").rolled_back), (vec![3, 3], None));
}

#[test]
fn run_outlasts_a_short_split_and_is_not_repeated_after_a_crash() {
    for (link, seconds, reason) in [
        (Link::SplitOff, 40, ""),
        (Link::Crashed, 1, "its node has restarted"),
        (Link::Crashed, 70, "its node hasn't reported it for 60s, so it may have done all, part or none of its work"),
    ] {
        let mut cluster = running(2, json!({}));
        start(&mut cluster, "report", command(10, 0));
        let node = until_started(&mut cluster, "report");
        cluster.set_link(node, link);
        cluster.run(seconds);
        cluster.set_link(node, Link::Connected);

        assert_eq!(until_ended(&mut cluster, "report").reason, reason);
        assert_eq!(started(&cluster), ["report"]);
    }
}

#[test]
fn cancelled_pre_deploy_fails_the_update() {
    let mut cluster = running(1, json!({ "count": 2 }));
    cluster.apply(spec("web", migrating(1_000, 0)));
    until_started(&mut cluster, "pre-deploy.2");
    cluster.edit("web", |record| record.runs.cancel("pre-deploy.2"));
    cluster.finish("web");

    assert_eq!(cluster.view("web").rolled_back.unwrap().reason, "its pre-deploy command was cancelled");
    assert!(cluster.store.assignments().all(|assignment| assignment.run().is_none()));
}

#[test]
fn command_goes_only_to_a_node_that_knows_commands_and_may_run_the_deployment() {
    let mut agents: Vec<_> = (0..3).map(Agent::new).collect();
    agents[0].profile.can_run_commands = false;
    agents[1].profile.allowed.programs = vec!["python3 /opt/migrate.py".to_owned()];
    agents[2].profile.allowed.programs = vec!["python3 /opt/work.py".to_owned()];
    let mut cluster = ClusterModel::of(agents, 0);
    cluster.apply(spec("web", json!({})));
    start(&mut cluster, "report", command(1, 0));

    let expected = "it found no node within 1m: 2 of 3 nodes don't allow this command of python3, \
                    1 must be upgraded to run commands; see services.allow_programs";
    assert_eq!(until_ended(&mut cluster, "report").reason, expected);
}

#[test]
fn command_runs_in_a_full_cluster_and_does_not_look_like_an_update() {
    let mut cluster = running(1, json!({ "resources": { "memory": "4GiB" } }));
    start(&mut cluster, "report", command(3, 7));
    cluster.run_until(20, |cluster| {
        assert_eq!(cluster.view("web").state, DeploymentState::Running);
        view(cluster, "report").exit_status == Some(7)
    });
}

#[test]
fn command_and_first_instance_meet_at_their_data() {
    let mut cluster = running(3, json!({ "data": {}, "pre_deploy": command(1, 0) }));
    let node = until_started(&mut cluster, "pre-deploy.1");
    assert_eq!(cluster.spread("web")[node], 1);

    start(&mut cluster, "backup", command(1, 0));
    assert_eq!(until_started(&mut cluster, "backup"), node);
}

#[test]
fn deletion_stops_the_commands() {
    let mut cluster = running(1, json!({}));
    start(&mut cluster, "report", command(1_000, 0));
    until_started(&mut cluster, "report");
    cluster.edit("web", |record| record.is_deleted = true);
    cluster.run_until(20, |cluster| cluster.store.deployments.is_empty());
    assert_eq!(cluster.store.assignments().count(), 0);
}

#[test]
fn record_limits_its_runs_and_knows_a_repeated_start() {
    let mut cluster = running(1, json!({}));
    for round in 0..3 {
        for number in 0..UNFINISHED_RUNS_MAX {
            start(&mut cluster, &format!("{round}-{number}"), command(0, 0));
        }
        start(&mut cluster, &format!("{round}-0"), command(0, 0));
        let refused = cluster.record("web").clone().start_run(Run::new("more", command(0, 0), "ann", 0));
        assert_eq!(refused, Err(ChangeRefused::TooManyRuns("web".to_owned())));
        cluster.run(5);
    }

    assert_eq!((started(&cluster).len(), cluster.record("web").runs.all().count()), (3 * UNFINISHED_RUNS_MAX, 50));
    assert!(cluster.record("web").runs.all().all(|run| run.spec.command == ["python3"]));
}

#[test]
fn command_in_a_container_has_no_port_and_no_exclusive_volume() {
    let container = json!({ "image": "a", "port": 80, "volumes": { "own": "/own", "shared": "/shared" } });
    let version = json!({ "name": "web", "container": container, "expose": {}, "volumes": { "exclusive": ["own"] } });
    let spec = command_spec(&serde_json::from_value(version).unwrap(), &["ls".to_owned()]);

    let expected = json!({ "image": "a", "command": ["ls"], "volumes": { "shared": "/shared" }, "read_only": false });
    assert_eq!(json!(spec.container), expected);
    assert_eq!(spec.check(), Ok(()));
}
