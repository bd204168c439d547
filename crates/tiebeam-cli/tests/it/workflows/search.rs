//! Instances in the state store, as a user finds them.

use std::fs;

use serde_json::Value;
use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Site};

const ORDER: &str = "
SearchAttributes: {customer: $.customer.name, seats: $.seats}
StartAt: Approval
States:
  Approval: {Type: Task, Resource: 'signal:approve', ResultPath: null, End: true}
";

fn list(node: &NodeFile, conditions: &[&str]) -> Vec<String> {
    let lines = node.run_ok(&[&["workflow", "list", "--output", "json"], conditions].concat());
    lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["id"].as_str().unwrap().to_owned()).collect()
}

fn deploy(site: &Site, node: &NodeFile) {
    fs::write(site.path("order.yaml"), ORDER).unwrap();
    node.run_ok(&["workflow", "deploy", site.path("order.yaml").to_str().unwrap()]);
}

#[test]
fn instances_are_found_by_attribute_status_and_time_also_after_a_kill() {
    let site = Site::new();
    let node = site.node(1, Role::Core);
    let running = site.start(&node.text());
    deploy(&site, &node);
    for (id, customer, seats) in [("a", "Lovelace, Ada", 1), ("b", "Hopper", 2), ("c", "Lovelace, Ada", 2)] {
        let input = format!(r#"{{"customer": {{"name": "{customer}"}}, "seats": {seats}}}"#);
        node.run_ok(&["workflow", "start", "order", "--id", id, "--input", &input]);
    }
    node.run_ok(&["workflow", "cancel", "a"]);
    node.tiebeam(&["workflow", "start", "order", "--id", "a", "--wait"]);
    drop(running);
    let _running = site.start(&node.text());

    let ada = "customer=Lovelace, Ada";
    assert_eq!(list(&node, &["--attribute", ada]), ["c", "a"]);
    assert_eq!(list(&node, &["--attribute", ada, "--attribute", "seats=2", "--since", "1h"]), ["c"]);
    assert_eq!(list(&node, &["--attribute", ada, "--status", "cancelled"]), ["a"]);
    assert_eq!(list(&node, &["--until", "1h"]), [""; 0]);
    assert!(node.run_ok(&["workflow", "show", "b"]).contains("customer=Hopper,seats=2"));
    node.run_ok(&["workflow", "fork", "b", "b2", "--event", "3"]);
    node.run_ok(&["workflow", "fork", "a", "a2", "--input", r#"{"customer": {"name": "Hopper"}}"#]);
    assert_eq!(list(&node, &["--attribute", "customer=Hopper"]), ["a2", "b2", "b"]);
    for (arguments, error) in [
        (&["list", "--attribute", "customer"][..], "expected NAME=VALUE"),
        (&["list", "--attribute", "a=1", "--attribute", "a=2"], "only one value"),
        (&["start", "order", "--input", r#"{"seats": []}"#], "$.seats must be a string, a number or a boolean"),
    ] {
        let (code, printed) = node.tiebeam(&[&["workflow"], arguments].concat());
        assert!(code != 0 && printed.contains(error), "{printed}");
    }
}

/// All ids are in one partition, whose rows then exceed its buffer and the 8 MiB that earlier releases kept.
#[test]
fn history_stays_in_files_that_the_storage_check_verifies() {
    let site = Site::new();
    let node = site.node(1, Role::Core);
    let running = site.start(&node.text());
    deploy(&site, &node);
    let input = site.path("input.json");
    fs::write(&input, format!(r#"{{"rows": "{}"}}"#, "x".repeat(250_000))).unwrap();
    let ids = (0..).map(|number| format!("order-{number}")).filter(|id| tiebeam_node::workflow::partition_of(id) == 0);
    let ids: Vec<String> = ids.take(20).collect();
    let input = format!("@{}", input.display());
    for id in &ids {
        node.run_ok(&["workflow", "start", "order", "--id", id, "--input", &input]);
        node.run_ok(&["workflow", "signal", id, "approve"]);
        node.run_ok(&["workflow", "start", "order", "--id", id, "--wait"]);
    }
    running.stop();
    let running = site.start(&node.text());
    let oldest: Value = serde_json::from_str(&node.run_ok(&["workflow", "show", &ids[0], "--output", "json"])).unwrap();
    assert!(["input", "result"].iter().all(|field| oldest[field].as_str().unwrap().len() > 250_000));
    running.stop();

    let check = ["storage", "check", "--dir", node.dir.to_str().unwrap()];
    node.run_ok(&check);
    for file in fs::read_dir(node.dir.join("snapshots/rows")).unwrap().map(|entry| entry.unwrap().path()) {
        fs::write(&file, [&[0; 4], fs::read(&file).unwrap().get(4..).unwrap_or_default()].concat()).unwrap();
    }
    let (code, printed) = node.tiebeam(&check);
    assert!(code == 1 && printed.contains(".rows is corrupt; hint: tiebeam storage repair"), "{printed}");
}
