//! The controller places and moves replicas while cores come and go.

use std::io::Write;
use std::process::{Command, Stdio};

use serde_json::Value;
use tiebeam_node::topics::{Cursor, Offset, ReadOptions};
use tiebeam_node::wire::Role;
use tiebeam_node::{Client, Cookie, Credentials};
use tiebeam_testkit::{COOKIE, NodeFile, Process, Site, poll_until, set_founders};

use crate::EXE;
use crate::health::until_in_sync;

/// Starts a core in each of `zones`, of which the first `founders` found the cluster. Waits until all are ready.
/// Beside `meta` it then has 18 groups: 16 of workflows and two of events.
fn start(site: &Site, founders: usize, zones: &[&str]) -> (Vec<NodeFile>, Vec<Process>) {
    let mut files: Vec<NodeFile> = (1..=zones.len() as u64).map(|id| site.node(id, Role::Core)).collect();
    set_founders(&mut files, founders);
    let text =
        |(file, zone): (&NodeFile, &&str)| file.text().replace("[node]\n", &format!("[node]\nzone = {zone:?}\n"));
    let nodes = files.iter().zip(zones).map(|of| site.start(&text(of))).collect();
    for file in &files {
        file.until_printed(&["node", "health"], "is ready");
    }
    until_in_sync(&files[0], 19);
    (files, nodes)
}

/// Waits until both the node of `file` and the controller know that core `id` is down. Each notices that by itself.
fn until_down(file: &NodeFile, id: u64) {
    file.until_cluster_status(|groups| groups.iter().any(|group| group.contains(&format!("{id} down"))));
    file.until_printed(&["cluster", "rebalance", "--dry-run"], &format!("node {id} is down"));
}

fn produce(file: &NodeFile, topic: &str, count: usize) {
    let mut command = Command::new(EXE);
    command.args(["topic", "produce", topic]).env("TIEBEAM_NODE", file.http.to_string());
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::null()).spawn().unwrap();
    child.stdin.take().unwrap().write_all("record\n".repeat(count).as_bytes()).unwrap();
    assert!(child.wait().unwrap().success());
}

fn count_records(file: &NodeFile, topic: &str) -> usize {
    file.run_ok(&["topic", "consume", topic]).lines().filter(|line| *line == "record").count()
}

/// Counts the records of the first partition as a program that isn't a node. It knows only where `topic` was created.
fn count_records_from_outside(site: &Site, file: &NodeFile, topic: &str) -> usize {
    site.issue_admin("ada");
    let credentials = Credentials::load(&file.ca, &site.path("ca/ada.pem"), &site.path("ca/ada.key")).unwrap();
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let client = Client::new(credentials, Cookie::new(COOKIE).unwrap(), vec![file.quic]).unwrap();
        let cursor = Cursor([(0, Offset::ZERO)].into());
        let options = ReadOptions::default();
        client.topics().read(topic, &cursor, &options).await.unwrap().records.len()
    })
}

/// Returns a number of each core, such as that of its replicas.
fn of_cores(file: &NodeFile, field: &str) -> Vec<u64> {
    let view: Value =
        serde_json::from_str(&file.run_ok(&["cluster", "rebalance", "--dry-run", "--output", "json"])).unwrap();
    view["cores"].as_array().unwrap().iter().map(|core| core[field].as_u64().unwrap()).collect()
}

#[test]
fn single_node_grows_into_three_replicas_of_all_that_did_not_ask_for_fewer() {
    let site = Site::new();
    let (files, mut nodes) = start(&site, 1, &["", "", ""]);
    files[0].run_ok(&["topic", "create", "orders"]);
    files[0].run_ok(&["topic", "create", "clicks", "--storage", "memory"]);
    files[0].run_ok(&["topic", "create", "later", "--replicas", "1"]);
    ["orders", "clicks", "later"].into_iter().for_each(|topic| produce(&files[0], topic, 100));
    files[0].run_ok(&["cluster", "add", "2"]);
    files[0].run_ok(&["cluster", "add", "3", "--wait"]);
    assert_eq!(of_cores(&files[0], "replicas").iter().sum::<u64>(), 20 * 3 + 1);
    assert!(files[0].run_ok(&["topic", "alter", "later", "--replicas", "2", "--wait"]).contains("has 3 replicas"));
    drop(nodes.remove(0));
    assert_eq!(["orders", "clicks", "later"].map(|topic| count_records(&files[1], topic)), [100; 3]);
    assert_eq!(count_records_from_outside(&site, &files[1], "orders"), 100);
}

#[test]
fn alteration_of_which_one_part_is_refused_changes_nothing() {
    let site = Site::new();
    let (files, _nodes) = start(&site, 3, &["", "", ""]);
    let file = &files[0];
    file.run_ok(&["topic", "create", "orders", "--partitions", "2", "--replicas", "1"]);
    let alter = |partitions, replicas, setting| {
        let options = ["--partitions", partitions, "--replicas", replicas, "--set", setting, "--wait"];
        file.tiebeam(&[&["topic", "alter", "orders"][..], &options].concat())
    };
    let state = || {
        file.run_ok(&["cluster", "rebalance", "--wait"]);
        let replicas = of_cores(file, "replicas").iter().sum::<u64>() - 18 * 3;
        (replicas, file.run_ok(&["topic", "settings", "orders"]).contains("54321"))
    };
    for (partitions, replicas, setting, reason) in [
        ("1", "3", "segment.ms=54321", "partitions can only be added"),
        ("4", "9", "segment.ms=54321", "can't have 9 replicas"),
        ("4", "3", "segment.ms=soon", "segment.ms"),
    ] {
        let (code, refusal) = alter(partitions, replicas, setting);
        assert!(code != 0 && refusal.contains(reason), "{refusal}");
    }
    assert_eq!(state(), (2, false));
    assert_eq!((alter("4", "3", "segment.ms=54321").0, state()), (0, (12, true)));
    assert!(file.tiebeam(&["cluster", "remove", "9"]).1.contains("node 9 is unknown"));
}

#[test]
fn qa_waits_for_a_node_that_has_just_started() {
    let site = Site::new();
    let mut file = site.node(1, Role::Core);
    file.cores = [(file.id, file.quic)].into();
    let _node = site.start(&file.text());
    file.until_printed(&["cluster", "members"], "votes");
    let (_, qa) = file.tiebeam(&["qa", "--section", "nodes"]);
    assert!(qa.contains("nodes") && !qa.contains("isn't ready"), "{qa}");
}

/// Fails if an edge takes the replicas that a topic has for all that it should have.
#[test]
fn edge_knows_that_a_topic_lacks_a_replica() {
    let site = Site::new();
    let (files, mut nodes) = start(&site, 3, &["", "", ""]);
    let mut edge = site.node(4, Role::Edge);
    edge.cores.clone_from(&files[0].cores);
    let _edge = site.start(&edge.text());
    drop(nodes.remove(2));
    until_down(&files[0], 3);
    files[0].run_ok(&["topic", "create", "orders"]);
    poll_until(
        || edge.tiebeam(&["topic", "describe", "orders"]).1,
        |printed| {
            printed.contains("under-replicated") && !printed.contains("catching up") && !printed.contains("offline")
        },
    );
}

/// Fails if a node keeps the files of a replica that has moved, or can't take that replica again.
#[test]
fn new_core_takes_its_share_gives_it_up_when_drained_and_takes_it_again() {
    let site = Site::new();
    let (files, nodes) = start(&site, 3, &["", "", "", ""]);
    assert!(files[0].tiebeam(&["node", "drain", "3"]).1.contains("hint: add a core first"));
    files[0].run_ok(&["topic", "create", "orders", "--partitions", "10", "--set", "segment.ms=100"]);
    produce(&files[0], "orders", 1_000);
    files[0].run_ok(&["cluster", "add", "4", "--wait"]);
    assert_eq!(of_cores(&files[0], "replicas"), [21; 4]);
    assert!(of_cores(&files[0], "leaders").iter().all(|count| (6..=8).contains(count)));

    files[1].run_ok(&["node", "drain", "1", "--wait"]);
    assert_eq!(of_cores(&files[1], "replicas"), [0, 28, 28, 28]);
    assert_eq!(files[1].run_ok(&["cluster", "members"]).matches("drains").count(), 1);
    poll_until(|| files[0].tiebeam(&["node", "health"]).1, |_| !files[0].dir.join("topics/orders").exists());
    files[1].run_ok(&["node", "drain", "1", "--cancel", "--wait"]);
    assert_eq!(of_cores(&files[1], "replicas"), [21; 4]);
    assert_eq!(count_records(&files[0], "orders"), 1_000);

    files[1].run_ok(&["cluster", "remove", "4", "--wait"]);
    nodes[3].until("this node was removed from the cluster for good");
    assert_eq!((of_cores(&files[1], "replicas"), count_records(&files[0], "orders")), (vec![28; 3], 1_000));
}

#[test]
fn lost_core_with_the_only_replica_of_a_topic_is_replaced_only_when_the_topic_is_given_up() {
    let site = Site::new();
    let (files, mut nodes) = start(&site, 3, &["", "", "", ""]);
    files[0].run_ok(&["topic", "create", "scratch", "--partitions", "3", "--replicas", "1"]);
    drop(nodes.remove(2));
    until_down(&files[0], 3);
    let (code, refused) = files[0].tiebeam(&["cluster", "replace", "3", "4", "--wait"]);
    assert!(code == 1 && refused.contains("tiebeam topic delete scratch"), "{refused}");
    assert!(files[0].tiebeam(&["topic", "delete", "scratch"]).1.contains("is deleted"));
    files[0].run_ok(&["cluster", "replace", "3", "4", "--wait"]);
    assert_eq!(of_cores(&files[0], "replicas"), [18; 3]);
}

#[test]
fn topics_work_while_a_core_is_down_and_get_no_replica_there() {
    let site = Site::new();
    let (files, mut nodes) = start(&site, 3, &["", "", ""]);
    let created = files[0].run_ok(&["topic", "create", "pairs", "--partitions", "3", "--replicas", "2"]);
    assert!(created.contains("topic pairs has 3 replicas"), "{created}");
    produce(&files[0], "pairs", 30);
    until_in_sync(&files[0], 22);
    drop(nodes.remove(2));
    until_down(&files[0], 3);
    files[0].run_ok(&["topic", "create", "scratch", "--partitions", "3", "--replicas", "1"]);
    files[0].run_ok(&["topic", "create", "orders"]);
    assert_eq!(of_cores(&files[0], "replicas")[2], 18 + 3);
    ["pairs", "scratch", "orders"].into_iter().for_each(|topic| produce(&files[0], topic, 30));
    assert_eq!(["pairs", "scratch", "orders"].map(|topic| count_records(&files[0], topic)), [60, 30, 30]);

    let _third = site.start(&files[2].text());
    files[0].until_cluster_status(|groups| groups.iter().any(|of| of.contains("orders/0") && of.contains("| 1 2 3 ")));
}

#[test]
fn every_group_keeps_a_majority_without_a_zone() {
    let site = Site::new();
    let (files, mut nodes) = start(&site, 5, &["east", "east", "west", "west", "north"]);
    files[2].run_ok(&["topic", "create", "orders", "--partitions", "5"]);
    produce(&files[2], "orders", 50);
    until_in_sync(&files[2], 24);
    nodes.drain(..2).for_each(drop);
    until_down(&files[2], 1);
    files[2].until_cluster_status(|groups| groups.iter().any(|group| group.contains("2 down")));
    files[2].until_cluster_status(|groups| groups.len() == 24 && !groups.iter().any(|group| group.contains("none")));
    produce(&files[2], "orders", 50);
    assert_eq!(count_records(&files[2], "orders"), 100);
}

/// Fails if a core needed a vote in `meta` to learn of its topics, or to be ready.
#[test]
fn core_without_a_vote_holds_replicas() {
    let site = Site::new();
    let (files, _nodes) = start(&site, 3, &["a", "b", "c", "a"]);
    files[0].run_ok(&["cluster", "add", "4", "--wait"]);
    assert!(files[0].run_ok(&["cluster", "members"]).lines().any(|of| of.contains("core-4") && of.contains("stores")));
    files[0].run_ok(&["topic", "create", "orders", "--partitions", "2"]);
    assert_eq!(of_cores(&files[0], "replicas"), [10, 20, 20, 10]);
    files[0].until_cluster_status(|groups| groups.iter().any(|of| of.contains("orders/") && of.contains("| 2 3 4 ")));
    files[3].until_printed(&["node", "health"], "is ready");
}
