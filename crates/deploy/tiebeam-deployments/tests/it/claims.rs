//! No two deployments have one host and prefix, or one port.

use serde_json::{Value, json};
use tiebeam_api::deployment::ServiceSpec;
use tiebeam_deployments::{ChangeRefused, ClaimRefused, Deployment, Rollout};

use crate::model::{ClusterModel, spec};

fn exposed(name: &str, expose: Value) -> ServiceSpec {
    spec(name, json!({ "program": { "command": ["python3", "/opt/a"], "protocol": "http" }, "expose": expose }))
}

/// Adds a deployment, and returns its addresses.
fn add(stored: &mut Vec<Deployment>, spec: ServiceSpec) -> Result<String, ClaimRefused> {
    let mut deployment = Deployment::new(spec, "test", 0);
    deployment.claim(stored)?;
    deployment.rollout = Rollout::Done;
    let addresses = deployment.claims().addresses().join(" ");
    stored.push(deployment);
    Ok(addresses)
}

fn taken(address: &str, owner: &str) -> Result<String, ClaimRefused> {
    Err(ClaimRefused::Taken { address: address.to_owned(), owner: owner.to_owned() })
}

#[test]
fn only_an_equal_host_with_an_equal_prefix_conflicts() {
    let mut stored = Vec::new();
    let mut expose = |name, table| add(&mut stored, exposed(name, table));
    assert_eq!(expose("a", json!({ "hosts": ["a.org", "b.org"] })).unwrap(), "a.org/ b.org/");
    assert_eq!(expose("b", json!({ "hosts": ["b.org"], "paths": ["/api"] })).unwrap(), "b.org/api");
    assert_eq!(expose("c", json!({ "paths": ["/api"] })).unwrap(), "*/api");
    assert_eq!(expose("d", json!({ "hosts": ["b.org"], "paths": ["/d", "/"] })), taken("b.org/", "a"));
}

#[test]
fn an_address_is_free_only_when_no_failed_update_can_return_to_it() {
    let mut stored = Vec::new();
    let at = |name, path: &str| exposed(name, json!({ "paths": [path] }));
    add(&mut stored, at("a", "/old")).unwrap();
    stored[0].apply(at("a", "/new"), "test", 0).unwrap();
    assert_eq!(add(&mut stored, at("b", "/old")), taken("*/old", "a"));
    stored[0].rollout = Rollout::Done;
    add(&mut stored, at("b", "/old")).unwrap();
    stored[0].is_deleted = true;
    add(&mut stored, at("c", "/new")).unwrap();
}

#[test]
fn a_chosen_port_is_free_and_is_kept() {
    let mut stored = Vec::new();
    let mut tcp = |name, table: Value| add(&mut stored, spec(name, json!({ "tcp": table })));
    tcp("a", json!({ "port": 20_000 })).unwrap();
    assert_eq!(tcp("b", json!({})).unwrap(), "tcp :20001");
    assert_eq!(tcp("c", json!({ "port": 20_001 })), taken("tcp :20001", "b"));
    stored.remove(0);
    let mut updated = stored[0].clone();
    updated.restart("test", 0).unwrap();
    updated.claim(&stored).unwrap();
    assert_eq!(updated.claims().tcp_ports, [20_001]);
}

#[test]
fn a_service_becomes_public_only_when_its_private_instances_are_replaced() {
    let mut web = Deployment::new(exposed("web", json!({})), "test", 0);
    web.rollout = Rollout::Done;
    web.apply(exposed("web", json!({ "public": true })), "test", 0).unwrap();
    assert!(!web.claims().routes[0].public);
    web.rollout = Rollout::Done;
    assert!(web.claims().routes[0].public);
}

#[test]
fn a_service_stays_private_after_a_failed_update_until_an_administrator_opens_it() {
    let mut cluster = ClusterModel::new(1);
    cluster.apply(exposed("web", json!({ "public": true })));
    cluster.finish("web");
    let public = cluster.record("web").target.clone();
    let mut private = exposed("web", json!({}));
    private.env.insert("FAULT".to_owned(), "crashes".to_owned());
    cluster.apply(private);
    cluster.tick();
    assert_eq!(cluster.view("web").addresses, ["*/ (needs a token)"]);
    assert_eq!(cluster.record("web").check_stays_private(&public), Err(ChangeRefused::WouldBePublic(1)));
    cluster.finish("web");
    let view = cluster.view("web");
    assert_eq!(view.version, 1);
    assert_eq!(view.addresses, ["*/ (needs a token)"]);
    assert!(view.rolled_back.unwrap().reason.ends_with("; the service stays private until you apply a public file"));
    assert_eq!(cluster.record("web").check_stays_private(&public), Err(ChangeRefused::WouldBePublic(1)));

    let is_public_after = |change: &dyn Fn(&mut Deployment)| {
        let mut web = cluster.record("web").clone();
        change(&mut web);
        web.rollout = Rollout::Done;
        web.claims().routes[0].public
    };
    assert!(!is_public_after(&|web| drop(web.restart("test", 0).unwrap())));
    assert!(!is_public_after(&|web| drop(web.apply(web.spec(), "test", 0).unwrap())));
    assert!(is_public_after(&|web| drop(web.apply(public.spec.clone(), "test", 0).unwrap())));
    assert!(is_public_after(&|web| web.roll_back(public.clone()).unwrap()));
}
