//! `tiebeam node start`: each host takes one command, and nobody copies files.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use tempfile::TempDir;
use tiebeam_node::ca::{Authority, valid_for};
use tiebeam_node::{Config, Credentials};
use tiebeam_testkit::{Process, Wait};
use tiebeam_world::testkit::claim_loopback_address;

use crate::EXE;

/// A machine with an address and an empty disk.
struct Host {
    ip: IpAddr,
    disk: TempDir,
}

impl Host {
    fn new() -> Self {
        Self { ip: claim_loopback_address().into(), disk: tempfile::tempdir().unwrap() }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.disk.path().join("tiebeam").join(name)
    }

    fn start_command(&self, options: &[&str], token: &str) -> Command {
        let ip = self.ip.to_string();
        let mut command = Command::new(EXE);
        command.args(["node", "start", "--quic", &ip, "--http", &ip, "--dir"]).arg(self.path("")).args(options);
        command.env("TIEBEAM_TOKEN", token);
        command
    }

    fn start(&self, options: &[&str], token: &str) -> Process {
        let node = Process::run(&mut self.start_command(options, token));
        node.until("node started");
        node
    }

    /// Returns the exit status and the error of a command that starts no node.
    fn refusal(&self, options: &[&str], token: &str) -> (i32, String) {
        let output = self.start_command(options, token).output().unwrap();
        (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
    }

    /// Repeats a command until it succeeds, and returns its output.
    fn run(&self, arguments: &[&str]) -> String {
        let run =
            || Command::new(EXE).args(arguments).env("TIEBEAM_NODE", format!("{}:4000", self.ip)).output().unwrap();
        let output = Wait::secs(60).every_ms(200).block_until_value("success", run, |output| output.status.success());
        String::from_utf8(output.stdout).unwrap()
    }

    fn token(&self, options: &[&str]) -> String {
        self.run(&[&["cluster", "token", "create"][..], options].concat())
    }

    fn config(&self) -> Config {
        Config::load(&self.path("node.toml"), []).unwrap()
    }

    fn wait_until_all_groups_have_voters(&self, voters: &[u64]) {
        let groups = || -> Vec<Value> {
            let status = self.run(&["cluster", "status", "--output", "json"]);
            status.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["members"].take()).collect()
        };
        let has_voters = |groups: &Vec<Value>| !groups.is_empty() && groups.iter().all(|of| *of == Value::from(voters));
        Wait::secs(180).every_ms(500).block_until_value("all groups have these voters", groups, has_voters);
    }

    /// Gives the node a certificate that is about to expire.
    fn shorten_certificate(&self, authority: &Authority) {
        let credentials =
            Credentials::load(&self.path("ca.pem"), &self.path("node.pem"), &self.path("node.key")).unwrap();
        let request = credentials.request().unwrap();
        let certificate = authority.sign(credentials.identity().clone(), &request, valid_for(Duration::from_mins(15)));
        fs::write(self.path("node.pem"), certificate.unwrap()).unwrap();
    }
}

fn copy(from: &Path, to: &Path) {
    assert!(Command::new("cp").arg("-a").arg(from).arg(to).status().unwrap().success());
}

/// Starts two further cores, and waits until all three vote.
fn grow(first: &Host, others: [&Host; 2]) -> [Process; 2] {
    let token = first.token(&["--role", "core", "--uses", "2"]);
    let nodes = others.map(|host| host.start(&["--join", &first.ip.to_string()], &token));
    first.wait_until_all_groups_have_voters(&[1001, 1002, 1003]);
    nodes
}

#[test]
fn cluster_grows_to_three_replicas_and_admits_and_renews_without_its_first_host() {
    let [first, second, third, edge] = [(); 4].map(|()| Host::new());
    let first_node = first.start(&["--new", "skies"], "");
    first.run(&["topic", "create", "orders", "--partitions", "2"]);
    first.run(&["kv", "put", "color", "blue"]);

    let for_cores = first.token(&["--role", "core", "--uses", "2"]);
    let for_edges = first.token(&["--role", "edge"]);
    let _second_node = second.start(&["--join", &first.ip.to_string()], &for_cores);
    let _third_node = third.start(&["--join", &first.ip.to_string()], &for_cores);
    first.wait_until_all_groups_have_voters(&[1001, 1002, 1003]);

    drop(first_node);
    let at_second = ["--join", &second.ip.to_string()];
    let (status, error) = edge.refusal(&at_second, &for_cores);
    assert!(status == 1 && error.contains("as many nodes as it may"), "{error}");

    let edge_node = edge.start(&at_second, &for_edges);
    assert_eq!(edge.config().node.name, "edge-1004");
    // A read that asks only the first host ends after 15 s.
    let health = || Command::new(EXE).args(["node", "health", "--node", &format!("{}:4000", edge.ip)]).output();
    Wait::secs(12).every_ms(200).block_until("the edge is ready", || health().unwrap().status.success());
    assert!(edge.run(&["kv", "get", "color"]).contains("blue"));
    assert!(!edge.path("ca").exists(), "an edge has the key of the authority");

    drop(edge_node);
    edge.shorten_certificate(&Authority::load(&third.path("ca")).unwrap());
    edge.start(&[], "").until("certificate was renewed and is in use");
}

/// Such a disk knows no other core, and would go on alone.
#[test]
fn first_host_on_a_disk_from_before_the_others_catches_up_unless_it_has_run_alone() {
    let [first, second, third] = [(); 3].map(|()| Host::new());
    let snapshot = first.disk.path().join("snapshot");
    let restore = || {
        fs::remove_dir_all(first.path("data")).unwrap();
        copy(&snapshot, &first.path("data"));
    };

    let first_node = first.start(&["--new", "skies"], "");
    first.run(&["kv", "put", "color", "blue"]);
    drop(first_node);
    copy(&first.path("data"), &snapshot);

    let first_node = first.start(&[], "");
    let others = grow(&first, [&second, &third]);
    first.run(&["kv", "put", "color", "green"]);
    drop(first_node);

    restore();
    let interrupted = Process::run(&mut first.start_command(&[], ""));
    interrupted.until("storage open");
    drop(interrupted);
    let first_node = first.start(&[], "");
    assert!(first.run(&["kv", "get", "color"]).contains("green"));
    first.run(&["node", "health"]);
    let events = || second.run(&["events", "--kind", "node.repaired", "--output", "json"]);
    Wait::secs(60).block_until_value("the event", events, |printed| printed.contains("before the other cores joined"));
    drop((first_node, others));

    restore();
    let alone = first.start(&[], "");
    first.run(&["kv", "put", "color", "red"]);
    drop(alone);

    let _others = [&second, &third].map(|host| host.start(&[], ""));
    assert!(second.run(&["kv", "get", "color"]).contains("green"));
    let mut refused = Process::run(&mut first.start_command(&[], ""));
    refused.until("may have taken writes alone");
    assert_eq!(refused.wait().code(), Some(1));
    assert!(!first.path("data/damaged-1").exists());
}

/// Fails if they stayed spares, and the new cluster had one replica.
#[test]
fn cores_that_joined_by_token_vote_again_after_an_operator_has_founded_a_new_cluster() {
    let hosts = [(); 3].map(|()| Host::new());
    let [first, second, third] = &hosts;
    let first_node = first.start(&["--new", "skies"], "");
    drop((grow(first, [second, third]), first_node));

    let _nodes = hosts.each_ref().map(|host| {
        fs::remove_dir_all(host.path("data")).unwrap();
        host.start(&[], "")
    });
    for core in ["core-1002", "core-1003"] {
        Wait::secs(60).block_until(core, || first.run(&["cluster", "members"]).contains(core));
    }
    first.run(&["cluster", "found"]);

    first.wait_until_all_groups_have_voters(&[1001, 1002, 1003]);
}

#[test]
fn copied_directory_does_not_run_on_the_files_of_its_original() {
    let [original, other] = [(); 2].map(|()| Host::new());
    drop(original.start(&["--new", "skies"], ""));
    copy(&original.path(""), &other.disk.path().join("tiebeam"));

    let (status, error) = other.refusal(&[], "");
    assert!(status == 1 && error.contains("if it was copied or renamed"), "{error}");
}

#[test]
fn same_command_starts_the_same_node_again_without_its_token() {
    let [first, edge] = [(); 2].map(|()| Host::new());
    let first_node = first.start(&["--new", "skies"], "");
    let token = first.token(&["--role", "edge"]);
    let join = ["--join", &first.ip.to_string(), "--temporary", "--zone", "east"];

    let edge_node = edge.start(&join, &token);
    let config = edge.config();
    assert!(config.node.is_temporary() && config.node.zone == "east");
    let environment = fs::read(format!("/proc/{}/environ", edge_node.id())).unwrap();
    assert!(!String::from_utf8_lossy(&environment).contains(token.trim()), "the node and its programs have the token");

    // A whole token names its id.
    first.run(&["cluster", "token", "revoke", token.trim()]);
    first.run(&["kv", "put", "color", "blue"]);
    drop((first_node, edge_node));

    let _first_node = first.start(&["--new", "skies"], "");
    let _edge_node = edge.start(&join, &token);
    assert_eq!(edge.config(), config);
    assert!(edge.run(&["kv", "get", "color"]).contains("blue"));

    let (status, error) = edge.refusal(&["--zone", "west"], "");
    assert!(status == 1 && error.contains("--zone differs from node.zone"), "{error}");
}

#[test]
fn setup_that_fails_after_the_admission_is_repeated_with_the_same_use_and_id() {
    let [first, second] = [(); 2].map(|()| Host::new());
    let _first_node = first.start(&["--new", "skies"], "");
    let token = first.token(&["--role", "core", "--uses", "1"]);
    let join = ["--join", &first.ip.to_string()];

    fs::create_dir_all(second.path("node.pem/obstacle")).unwrap();
    let (status, error) = second.refusal(&join, &token);
    assert!(status == 1 && error.contains("node.pem can't be written"), "{error}");
    assert!(first.run(&["cluster", "token", "list"]).contains("1 of 1"));

    fs::remove_dir_all(second.path("node.pem")).unwrap();
    let _second_node = second.start(&join, &token);
    assert_eq!(second.config().node.name, "core-1002");
    assert!(!second.path("joining.key").exists());
}

#[test]
fn bad_input_is_refused_before_anything_is_written() {
    let host = Host::new();
    let parts = format!("{}-{}-{}", "0".repeat(16), "1".repeat(32), "2".repeat(64));
    let join = ["--join", &host.ip.to_string()];

    let cases: [(&[&str], &str, &str); 6] = [
        (&[], "", "has no node"),
        (&["--new", "Skies"], "", "cluster name \"Skies\""),
        (&join, "", "needs a token in TIEBEAM_TOKEN"),
        (&join, &format!("tiebeam2-edge-{parts}x"), "token is not of the form"),
        (&join, &format!("tiebeam1-{parts}"), "use it with tiebeam node join"),
        (&[join[0], join[1], "--temporary"], &format!("tiebeam2-core-{parts}"), "only an edge can be --temporary"),
    ];
    for (options, token, reason) in cases {
        let (status, error) = host.refusal(options, token);
        assert!(status == 1 && error.contains(reason) && !error.contains(&parts), "{options:?}: {error}");
        assert!(!host.path("").exists(), "{options:?}");
    }
}

#[test]
fn data_without_its_configuration_is_not_given_to_a_new_node() {
    let host = Host::new();
    drop(host.start(&["--new", "skies"], ""));
    fs::remove_file(host.path("node.toml")).unwrap();

    let (status, error) = host.refusal(&["--new", "skies"], "");
    assert!(status == 1 && error.contains("has the data of a node"), "{error}");
}

#[test]
fn number_of_partitions_reaches_a_joining_node_and_can_not_change() {
    let [first, edge] = [(); 2].map(|()| Host::new());
    let first_node = first.start(&["--new", "skies", "--workflow-partitions", "32"], "");
    let token = first.token(&["--role", "edge"]);
    drop(edge.start(&["--join", &first.ip.to_string()], &token));
    assert_eq!(edge.config().cluster.workflow_partitions, 32);

    drop(first_node);
    let (status, error) = first.refusal(&["--new", "skies", "--workflow-partitions", "64"], "");
    assert!(status == 1 && error.contains("cluster.workflow_partitions of 32 can't change"), "{error}");

    let (status, error) = Host::new().refusal(&["--join", "127.0.0.1", "--workflow-partitions", "64"], &token);
    assert!(status == 2 && error.contains("--workflow-partitions"), "{error}");
}
