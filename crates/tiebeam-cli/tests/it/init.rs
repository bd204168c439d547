//! `tiebeam cluster init` writes everything that nodes need to start.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;
use tiebeam_testkit::Process;
use tiebeam_world::testkit::claim_loopback_address;

use crate::EXE;

fn init(dir: &Path, arguments: &[&str]) -> (bool, String) {
    let mut command = Command::new(EXE);
    command.args(["cluster", "init", "--name", "skies"]).args(arguments).current_dir(dir);
    let output = command.output().unwrap();
    let text = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap()).concat();
    (output.status.success(), text)
}

/// Fails if the written files aren't enough to start a node, if a second run replaces a node's key, or if other users
/// can read it.
#[test]
fn nodes_start_from_the_written_directories_and_more_can_be_added() {
    let dir = tempfile::tempdir().unwrap();
    let core = format!("1={}:4400", claim_loopback_address());
    let edge = format!("4={}:4400", claim_loopback_address());
    let (done, text) = init(dir.path(), &["--cores", &core]);
    assert!(done && text.contains("| core-1 | core | nodes/core-1 | written"), "{text}");
    let key = dir.path().join("nodes/core-1/node.key");
    let before = std::fs::read(&key).unwrap();
    assert_eq!(key.metadata().unwrap().permissions().mode() & 0o777, 0o600);

    let (done, text) = init(dir.path(), &["--cores", &core, "--edges", &edge]);
    assert!(done && text.contains("nodes/core-1 | was there") && text.contains("nodes/edge-4 | written"), "{text}");
    assert_eq!(std::fs::read(&key).unwrap(), before);

    let start = |name: &str, at: &str| {
        let address = at.split_once('=').unwrap().1;
        let config = dir.path().join(format!("nodes/{name}/node.toml"));
        let mut command = Command::new(EXE);
        command.args(["node", "run", "--exit-with-stdin", "--config"]).arg(config);
        command.env("TIEBEAM_LISTEN_QUIC", address).env("TIEBEAM_LISTEN_HTTP", address.replace(":4400", ":4000"));
        Process::run(&mut command)
    };
    let core = start("core-1", &core);
    core.until("node started");
    let _edge = start("edge-4", &edge);
    core.until("node up");
}

#[test]
fn later_runs_keep_the_number_of_partitions() {
    let dir = tempfile::tempdir().unwrap();
    assert!(init(dir.path(), &["--cores", "1=core-1", "--workflow-partitions", "64"]).0);

    let (done, text) = init(dir.path(), &["--cores", "1=core-1", "--edges", "2=edge-2", "--workflow-partitions", "32"]);
    assert!(!done && text.contains("written with 64 partitions of workflows, not 32"), "{text}");

    assert!(init(dir.path(), &["--cores", "1=core-1", "--edges", "2=edge-2"]).0);
    let config = std::fs::read_to_string(dir.path().join("nodes/edge-2/node.toml")).unwrap();
    assert!(config.contains("workflow_partitions = 64"), "{config}");
}

/// Fails if a founder whose volume was lost got a second permit, as docker-compose runs the command at each start.
#[test]
fn only_the_first_run_permits_the_founders_to_found() {
    let dir = tempfile::tempdir().unwrap();
    let arguments = ["--cores", "1=core-1", "--spares", "2=core-2"];
    let has = |file: &str| dir.path().join("nodes").join(file).exists();

    assert!(init(dir.path(), &arguments).0);
    assert!(has("core-1/node.no-founding") && has("core-1/node.founding-permit"));
    assert!(!has("core-2/node.founding-permit"));

    std::fs::remove_dir_all(dir.path().join("nodes")).unwrap();
    assert!(init(dir.path(), &arguments).0);
    assert!(has("core-1/node.no-founding") && !has("core-1/node.founding-permit"));
}

/// A node that listens at 0.0.0.0 can't reach a core that has only an IPv6 address.
#[test]
fn nodes_listen_on_ipv6_if_a_core_has_such_an_address() {
    for (cores, listen) in [("1=[::1]:4401,2=core-2", "[::]:4401"), ("1=127.0.0.1:4401", "0.0.0.0:4401")] {
        let dir = tempfile::tempdir().unwrap();
        let (done, text) = init(dir.path(), &["--cores", cores]);
        assert!(done, "{text}");
        let config = tiebeam_node::Config::load(&dir.path().join("nodes/core-1/node.toml"), []).unwrap();
        assert_eq!(config.listen.quic.to_string(), listen);
    }
}

/// Fails if an invalid argument is only reported when a node doesn't start.
#[test]
fn wrong_nodes_are_refused_and_nothing_is_written() {
    let dir = tempfile::tempdir().unwrap();
    for (arguments, reason) in [
        (&["--cores", "1=core-1,1=core-2"][..], "have the same id, 1"),
        (&["--cores", "1=a.core,2=a.edge"], "have the same name, a"),
        (&["--cores", "core-1"], "expected ID=NAME"),
        (&["--cores", "1=core-1", "--owner", "me"], "expected two numbers"),
    ] {
        let (done, text) = init(dir.path(), arguments);
        assert!(!done && text.contains(reason), "{arguments:?}: {text}");
    }
    assert_eq!(dir.path().read_dir().unwrap().count(), 0);
}
