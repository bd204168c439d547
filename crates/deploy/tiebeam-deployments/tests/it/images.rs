//! Pulls have their own time, and all instances of a version run one digest.

use serde_json::json;
use tiebeam_api::deployment::{PullPolicy, ServiceSpec};
use tiebeam_deployments::{InstanceState, Report, VERSIONS_KEPT};

use crate::model::{ClusterModel, spec};

fn web(image: &str) -> ServiceSpec {
    spec("web", json!({ "count": 2, "program": null, "container": { "image": image } }))
}

/// Lets each node find another digest for a tag.
fn resolve(report: &mut Report) {
    for instance in &mut report.instances {
        let own = format!("sha256:{}{}", instance.assignment.version, report.node.0);
        instance.details.image_digest = instance.assignment.terms.image_digest.clone().or(Some(own));
    }
}

fn running() -> ClusterModel {
    let mut cluster = ClusterModel::new(2);
    for agent in &mut cluster.agents {
        agent.profile.allowed.images = vec!["*".to_owned()];
        agent.profile.has_docker = true;
    }
    cluster.falsify = resolve;
    cluster.run(2);
    cluster.apply(web("web:1"));
    cluster.finish("web");
    cluster
}

fn digests(cluster: &ClusterModel) -> Vec<Option<&str>> {
    cluster.store.assignments().map(|assignment| assignment.terms.image_digest.as_deref()).collect()
}

#[test]
fn the_first_digest_replaces_others_and_returns_with_its_version() {
    let mut cluster = running();
    assert_eq!(digests(&cluster), [Some("sha256:10"); 2]);
    assert_eq!(cluster.store.starts.len(), 3);
    let first = cluster.record("web").target.clone();
    cluster.apply(web("web:2"));
    cluster.finish("web");
    assert_eq!(digests(&cluster), [Some("sha256:20"); 2]);
    cluster.edit("web", |web| web.roll_back(first).unwrap());
    cluster.finish("web");
    assert_eq!(digests(&cluster), [Some("sha256:10"); 2]);
}

#[test]
fn a_restart_keeps_the_digest_unless_the_image_is_always_pulled() {
    let mut record = running().record("web").clone();
    record.restart("test", 0).unwrap();
    assert_eq!(record.image_digests[&2], "sha256:10");
    assert_eq!(record.apply(web("web:1"), "test", 0), Ok(None));
    assert_eq!(record.target.number, 2);
    record.target.spec.image.pull = PullPolicy::Always;
    record.restart("test", 0).unwrap();
    assert!(!record.image_digests.contains_key(&3));
}

#[test]
fn the_timeout_of_an_update_begins_after_the_pull() {
    let mut cluster = running();
    cluster.falsify = |report| {
        for instance in report.instances.iter_mut().filter(|instance| instance.state == InstanceState::Starting) {
            instance.details.preparing = Some("pulling: 40%".to_owned());
        }
    };
    let mut hanging = web("web:2");
    hanging.env.insert("FAULT".to_owned(), "hangs".to_owned());
    cluster.apply(hanging);
    cluster.run(300);
    assert_eq!(cluster.view("web").waiting_for, "instance 0 on edge-0 to start: pulling: 40%");
    assert!(cluster.view("web").preparing);
    cluster.falsify = resolve;
    let took = cluster.run_until(65, |cluster| cluster.view("web").rolled_back.is_some());
    assert!(took.as_secs() >= 58, "{took:?}");
    assert!(!cluster.view("web").preparing);
}

#[test]
fn only_instances_of_a_version_on_trial_are_watched() {
    let mut cluster = running();
    cluster.edit("web", |web| web.scale(3).unwrap());
    cluster.finish("web");
    assert!(cluster.store.assignments().all(|it| it.terms.is_proven == (it.instance == 2)));
}

#[test]
fn a_roll_back_skips_any_number_of_restarts() {
    let mut cluster = running();
    cluster.apply(web("web:2"));
    cluster.finish("web");
    for _ in 0..=VERSIONS_KEPT {
        cluster.restart("web");
        cluster.finish("web");
    }
    assert_eq!(cluster.record("web").earlier_version(), Ok(1));
    assert!(cluster.record("web").keeps(1));
}

#[test]
fn digests_outlast_a_change_by_an_earlier_release() {
    let mut cluster = running();
    cluster.apply(web("web:2"));
    cluster.finish("web");
    let pinned = cluster.record("web").image_digests.clone();
    cluster.edit("web", |web| web.image_digests.clear());
    cluster.run(1);
    assert_eq!(cluster.record("web").image_digests, pinned);

    // A new orchestrator finds the target's digest in the assignments.
    cluster.edit("web", |web| web.image_digests.clear());
    cluster.elect();
    cluster.run(10);
    assert_eq!(cluster.record("web").image_digests[&2], pinned[&2]);
}
