//! Clusters continue after they have lost a majority for good.

use std::fs::File;
use std::process::Command;

use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Site, Wait};

use crate::EXE;
use crate::health::until_in_sync;

const REMOVED: &str = "was removed from the cluster for good";

fn assert_says_removed(node: &NodeFile) {
    for command in [&["kv", "put", "color", "stray"][..], &["kv", "get", "color"], &["node", "health"], &["qa"]] {
        let (code, printed) = node.tiebeam(command);
        assert!(code == 1 && printed.contains(REMOVED), "{command:?}: {printed}");
    }
}

fn until_all_lead(node: &NodeFile, count: usize) {
    node.until_cluster_status(|groups| groups.len() == count && !groups.iter().any(|group| group.contains("none")));
}

fn produce(site: &Site, node: &NodeFile, topic: &str, lines: &str) {
    let file = site.path("records");
    std::fs::write(&file, lines).unwrap();
    let mut command = Command::new(EXE);
    command.args(["topic", "produce", topic]).env("TIEBEAM_NODE", node.http.to_string());
    let output = command.stdin(File::open(file).unwrap()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

fn records(node: &NodeFile, topic: &str) -> usize {
    node.run_ok(&["topic", "consume", topic, "--output", "json"]).matches("\"offset\"").count()
}

fn refused(node: &NodeFile, arguments: &[&str], reason: &str) {
    let (code, printed) = node.tiebeam(&[&["cluster", "recover"], arguments].concat());
    assert!(code == 1 && printed.contains(reason), "{arguments:?}: {printed}");
}

fn revision(printed: &str) -> u64 {
    printed.trim().parse().unwrap()
}

/// The survivor has missed the last change, and is restarted before and after. Then the lost cores come back with their
/// disks, as a majority of the old groups.
#[test]
fn last_core_continues_keeps_the_others_out_and_grows_again() {
    let site = Site::new();
    let files = site.cores::<5>(3);
    let [one, two, last, new, _] = &files;
    let [first, second, third] = [one, two, last].map(|file| site.start(&file.text()));
    last.run_ok(&["topic", "create", "orders", "--partitions", "1"]);
    produce(&site, last, "orders", "a\nb\nc\n");
    last.run_ok(&["kv", "put", "color", "kept"]);
    until_in_sync(last, 20);
    refused(last, &[], "no recovery is needed");
    refused(last, &["--lost", "1,2", "--confirm"], "core 1 is up and has data");
    drop(third);
    let lost_revision = revision(&one.run_ok(&["kv", "put", "color", "lost"]));
    drop((first, second));

    let third = site.start(&last.text());
    let plan = last.run_ok(&["cluster", "recover"]);
    let events = "topic tiebeam:events (1 partition), topic tiebeam:events:user (1 partition)";
    assert!(plan.contains(&format!("keys, topic orders (1 partition), {events}, workflows (16 partitions)")), "{plan}");
    assert!(plan.contains("`tiebeam cluster recover --lost 1,2 --confirm`"), "{plan}");
    refused(last, &["--lost", "1", "--confirm"], "core 2 is down");
    for _ in 0..2 {
        let done = last.run_ok(&["cluster", "recover", "--lost", "1,2", "--confirm"]);
        assert!(done.contains("The recovery is complete"), "{done}");
    }
    assert_eq!((last.run_ok(&["kv", "get", "color"]).as_str(), records(last, "orders")), ("kept", 3));
    assert!(revision(&last.run_ok(&["kv", "put", "color", "new"])) > lost_revision + 1_000_000);
    let has_single_replica = || last.tiebeam(&["qa"]).1.contains("has one replica");
    last.until_cluster_status(|_| has_single_replica());

    drop(third);
    let back = [one, two].map(|file| site.start(&file.text()));
    let third = site.start(&last.text());
    third.until("reason=node was removed");
    assert_eq!(last.run_ok(&["kv", "get", "color"]), "new");
    produce(&site, last, "orders", "d\n");
    for (file, node) in [one, two].into_iter().zip(&back) {
        node.until(REMOVED);
        assert_says_removed(file);
    }
    Wait::secs(60).block_until("the removal to be stored", || one.dir.join("removed").exists());
    drop((back, third));

    // It remembers the removal without reaching anybody.
    let alone = site.start(&one.text());
    assert_says_removed(one);
    drop(alone);
    let third = site.start(&last.text());

    let added = [new, &files[4]].map(|file| site.start(&file.text()));
    for (id, node) in ["4", "5"].into_iter().zip(&added) {
        node.until("refused for good");
        last.run_ok(&["cluster", "add", id, "--wait"]);
    }
    last.until_cluster_status(|groups| groups.iter().all(|group| group.contains("| 3 4 5 ")));
    last.until_cluster_status(|_| !has_single_replica());
    drop(third);
    assert_eq!((new.run_ok(&["kv", "get", "color"]).as_str(), records(new, "orders")), ("new", 4));
}

/// The keys keep their majority. Of five partitions with one replica each, two were on the lost cores.
#[test]
fn partitions_are_recovered_while_the_keys_work_and_begin_empty_only_on_request() {
    let site = Site::new();
    let files = site.cores::<5>(5);
    let [first, second, _third, _fourth, _fifth] = files.each_ref().map(|file| site.start(&file.text()));
    let node = &files[2];
    until_all_lead(node, 19);
    node.run_ok(&["topic", "create", "orders", "--partitions", "10", "--replicas", "3"]);
    node.run_ok(&["topic", "create", "scratch", "--partitions", "5", "--replicas", "1"]);
    produce(&site, node, "orders", &"record\n".repeat(50));
    until_in_sync(node, 34);
    drop((first, second));
    for down in ["1 down", "2 down"] {
        node.until_cluster_status(|groups| groups.iter().any(|group| group.contains(down)));
    }

    let done = node.run_ok(&["cluster", "recover", "--lost", "1,2", "--confirm"]);
    assert!(done.contains("No replica has survived of: topic scratch (2 partitions). They stay offline"), "{done}");
    assert!(done.contains("| continues from") && done.contains("| core ") && !done.contains("| meta "), "{done}");
    assert_eq!(records(node, "orders"), 50);
    let left = files[3].run_ok(&["cluster", "recover"]);
    assert!(left.contains("topic scratch (2 partitions)") && !left.contains("| core "), "{left}");

    files[3].run_ok(&["cluster", "recover", "--accept-empty", "--confirm"]);
    // This node learns of the new groups a moment after the one that was asked.
    node.until_cluster_status(|groups| groups.len() == 34 && node.tiebeam(&["topic", "consume", "scratch"]).0 == 0);
    until_all_lead(node, 34);
    assert_eq!(records(node, "scratch"), 0);
    refused(node, &[], "no recovery is needed");
}

/// The survivor doesn't know the edge's producer, and would give its id to the next one.
#[test]
fn edge_that_keeps_running_loses_no_record_in_the_new_epoch() {
    let site = Site::new();
    let [one, two, last] = site.cores::<3>(3);
    let mut edge = site.node(9, Role::Edge);
    edge.cores.clone_from(&last.cores);
    let [first, second, third, _edge] = [&one, &two, &last, &edge].map(|file| site.start(&file.text()));
    let epoch = || -> serde_json::Value {
        serde_json::from_str(&last.run_ok(&["cluster", "epoch", "--output", "json"])).unwrap()
    };
    last.run_ok(&["topic", "create", "orders", "--partitions", "1"]);
    until_in_sync(&last, 20);
    let before = epoch();
    drop(third);
    produce(&site, &edge, "orders", "lost\n");
    drop((first, second));

    let _third = site.start(&last.text());
    last.run_ok(&["cluster", "recover", "--lost", "1,2", "--confirm"]);
    for node in [&last, &last, &edge, &edge] {
        produce(&site, node, "orders", "kept\n");
    }
    assert_eq!(records(&last, "orders"), 4);
    let after = epoch();
    assert_eq!((after["cause"].as_str(), &after["first"]), (Some("recovery"), &before["epoch"]));
}
