//! Tests `tiebeam apply`, `diff` and `export` with the providers of a real node.

use std::net::TcpListener;

use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Site};

const SHOP: &str = concat!(env!("CARGO_WORKSPACE_DIR"), "testbed/suites/api/shop/tiebeam.toml");

fn write(site: &Site, text: &str) -> String {
    std::fs::write(site.path("application.toml"), text).unwrap();
    site.path("application.toml").display().to_string()
}

fn expect(file: &NodeFile, arguments: &[&str], status: i32, parts: &[&str]) {
    let (code, printed) = file.tiebeam(arguments);
    assert!(code == status && parts.iter().all(|part| printed.contains(part)), "{arguments:?}: {code} {printed}");
}

/// Fails if a kind lists a resource in another form than it normalizes it, which would show as endless drift.
#[test]
fn applied_and_exported_files_have_no_difference_until_a_change_by_hand() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    let silent_broker = TcpListener::bind((file.http.ip(), 0)).unwrap();
    let broker = format!("--var=broker={}", silent_broker.local_addr().unwrap());
    file.run_ok(&["config", "set", "tiebeam/secrets/shop", "hunter2"]);
    file.run_ok(&["apply", SHOP, &broker]);
    file.run_ok(&["diff", SHOP, &broker]);

    let exported = site.path("exported").display().to_string();
    file.run_ok(&["export", &exported, "--application", "shop"]);
    expect(&file, &["diff", &exported, "--prune"], 0, &["0 to change, 18 unchanged"]);

    file.run_ok(&["config", "set", "shop/limit", "11"]);
    expect(&file, &["diff", &exported], 4, &["update settings/shop/limit\n  - value: 11\n  + value: 10\n1 to change"]);
}

#[test]
fn file_of_a_single_route_is_applied_as_it_is_and_the_cluster_is_named_apart_from_the_result() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    file.run_ok(&["apply", &write(&site, "[topics.orders]\n[topics.large]")]);
    let route = write(&site, "name = 'large'\nfrom.topic = 'orders'\nto.topic = 'large'");
    expect(&file, &["diff", &route], 4, &["create routes/large", "comparing with cluster "]);

    let address = file.http.to_string();
    let output = std::process::Command::new(crate::EXE).args(["apply", &route, "--node", &address]).output().unwrap();
    assert_eq!(String::from_utf8(output.stdout).unwrap(), "create routes/large\n1 changed, 0 unchanged\n");
    let status: serde_json::Value = serde_json::from_str(&file.run_ok(&["status", "-o", "json"])).unwrap();
    let cluster = status["cluster"].as_str().unwrap();
    assert_eq!(String::from_utf8(output.stderr).unwrap(), format!("applying to cluster {cluster} at {address}\n"));

    expect(&file, &["route", "apply", &route], 0, &["is unchanged"]);
    file.run_ok(&["diff", &route]);
}

#[test]
fn mistakes_and_missing_rights_change_nothing_and_prune_spares_foreign_topics() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    file.run_ok(&["topic", "create", "manual"]);
    file.run_ok(&["apply", &write(&site, "application = 'a'\n[topics.manual]\n[topics.own]\n[users.olga]\n")]);
    file.run_ok(&["user", "delete", "olga"]);

    let wrong = write(&site, "[topics.new]\n[topics.own]\npartition = 2\n[queues.'none/q']\n");
    expect(&file, &["apply", &wrong], 1, &["application.toml:3: topics/own", "application.toml:4: queues/none/q"]);

    file.run_ok(&["user", "set", "olga", "--role", "operator"]);
    let token = file.run_ok(&["user", "token", "olga"]);
    let forbidden = write(&site, "[topics.new]\n[users.eve]\n");
    expect(&file, &["--token", token.trim(), "apply", &forbidden], 1, &["users/eve: olga is an operator"]);

    let empty = write(&site, "application = 'a'\n");
    expect(&file, &["apply", &empty, "--prune"], 1, &["data of topics/own; hint: tiebeam apply --delete-data"]);
    file.run_ok(&["apply", &empty, "--prune", "--delete-data"]);
    expect(&file, &["user", "list"], 0, &["olga"]);
    let all = write(&site, "[topics.manual]\n[topics.new]\n[topics.own]\n");
    expect(&file, &["diff", &all], 4, &["create topics/new", "create topics/own", "1 unchanged"]);
}

#[test]
fn prune_spares_a_definition_that_someone_else_has_deployed() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    let source = r#"{"StartAt": "A", "States": {"A": {"Type": "Succeed"}}}"#;
    let both = format!("application = 'a'\ndefinitions.own.source = '{source}'\ndefinitions.other.source = '{source}'");
    file.run_ok(&["apply", &write(&site, &both)]);
    file.run_ok(&["workflow", "deploy", &write(&site, &source.replace("Succeed", "Fail")), "--name", "other"]);
    expect(
        &file,
        &["diff", &write(&site, "application = 'a'"), "--prune"],
        4,
        &["delete definitions/own\n1 to change"],
    );
}
