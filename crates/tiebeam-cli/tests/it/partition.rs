//! Tests `scripts/partition.sh`, which disconnects nodes of a local cluster, in a network namespace of its own.

use std::io::Write as _;
use std::process::{Command, Output, Stdio};

use tempfile::TempDir;
use tiebeam_testkit::{Process, Wait};

use crate::EXE;

const SCRIPT: &str = concat!(env!("CARGO_WORKSPACE_DIR"), "scripts/partition.sh");

/// Three core nodes under `tiebeam dev`, in a network namespace of their own.
struct DevNamespace {
    dev: Process,
    dir: TempDir,
}

impl DevNamespace {
    /// Returns `None` and prints the reason if the network can't be changed on this machine.
    fn start() -> Option<Self> {
        let probe = "ip link set lo up && iptables -w -N probe";
        let probed = Command::new("unshare").args(["--net", "sh", "-c", probe]).stderr(Stdio::null()).status();
        if !probed.is_ok_and(|status| status.success()) {
            // The test runner hides the output of macros if a test succeeds.
            let _ = writeln!(std::io::stderr(), "SKIPPED: faults of the network need root, unshare, ip and iptables");
            return None;
        }
        let dir = tempfile::tempdir().unwrap();
        let mut command = Command::new("unshare");
        command.args(["--net", "sh", "-c", "ip link set lo up && exec \"$0\" \"$@\"", EXE]);
        command.args(["dev", "--cores", "3", "--edges", "0", "--dir"]).arg(dir.path());
        let dev = Process::run(&mut command);
        dev.until("Ctrl-C stops all nodes");
        let cluster = Self { dev, dir };
        (1..=3).for_each(|core| cluster.until_health(core, "is ready"));
        Some(cluster)
    }

    /// Runs a program in the network namespace of the nodes.
    fn run(&self, program: &str, arguments: &[&str]) -> (bool, String) {
        let mut command = Command::new("nsenter");
        command.args(["--net", "--target", &self.dev.id().to_string(), program]).args(arguments);
        let Output { status, stdout, stderr } = command.output().unwrap();
        (status.success(), String::from_utf8(stdout).unwrap() + &String::from_utf8(stderr).unwrap())
    }

    fn partition(&self, arguments: &[&str]) -> String {
        let dir = self.dir.path().to_str().unwrap();
        let (done, text) = self.run(SCRIPT, &[&["--dir", dir], arguments].concat());
        assert!(done, "{arguments:?}: {text}");
        text
    }

    /// Runs a command against core node `core`.
    fn run_on_core(&self, core: usize, arguments: &[&str]) -> (bool, String) {
        let node = format!("127.0.0.1:{}", 3999 + core);
        self.run(EXE, &[arguments, &["--node", &node]].concat())
    }

    fn until_health(&self, core: usize, expected: &str) {
        let what = format!("core-{core} reports {expected:?}");
        let read = || self.run_on_core(core, &["node", "health"]).1;
        Wait::secs(60).every_ms(200).block_until_value(&what, read, |health| health.contains(expected));
    }

    fn rules(&self) -> String {
        self.run("iptables", &["-w", "-S"]).1
    }
}

/// Fails if the majority stopped, if the minority didn't notice, if an acknowledged write were lost, or if a rule
/// stayed behind.
#[test]
fn majority_continues_in_a_split_and_the_minority_catches_up_afterwards() {
    let Some(cluster) = DevNamespace::start() else { return };
    assert!(cluster.run("iptables", &["-w", "-A", "INPUT", "-p", "tcp", "--dport", "9", "-j", "DROP"]).0);
    let rules = cluster.rules();
    assert!(cluster.run_on_core(3, &["kv", "put", "before", "1"]).0);

    let printed = cluster.partition(&["split", "core-1,core-2", "/", "core-3"]);
    assert!(printed.contains("core-1,core-2 and core-3 don't reach each other"), "{printed}");
    assert_eq!(cluster.partition(&["status"]).trim(), "split core-1,core-2 / core-3");
    cluster.until_health(3, "cut off");
    cluster.until_health(1, "is ready");
    let (done, printed) = cluster.run_on_core(1, &["kv", "put", "during", "2"]);
    assert!(done, "{printed}");

    cluster.partition(&["heal"]);
    cluster.until_health(3, "is ready");
    for (key, value) in [("before", "1"), ("during", "2")] {
        assert_eq!(cluster.run_on_core(3, &["kv", "get", key]), (true, value.to_owned()));
    }
    assert_eq!(cluster.rules(), rules);
    assert_eq!(cluster.partition(&["status"]).trim(), "no faults");
}

/// Fails if `heal` leaves a node stopped or frozen, or starts one that was stopped by another command.
#[test]
fn killed_and_frozen_nodes_come_back_and_others_are_left_alone() {
    let Some(cluster) = DevNamespace::start() else { return };
    let dir = cluster.dir.path().to_str().unwrap();
    assert!(cluster.run(EXE, &["dev", "stop", "core-1", "--dir", dir]).0);
    cluster.partition(&["kill", "core-2"]);
    cluster.partition(&["pause", "core-3"]);
    cluster.partition(&["delay", "20,10"]);
    cluster.partition(&["loss", "5", "core-3"]);
    assert_eq!(cluster.partition(&["status"]).lines().count(), 4);
    cluster.partition(&["heal"]);
    let (_, status) = cluster.run(EXE, &["dev", "status", "--dir", dir]);
    let state = |node: &str| status.lines().find(|line| line.contains(node)).unwrap().to_owned();
    assert!(state("core-1").contains("stopped") && state("core-2").contains("running"), "{status}");
    cluster.until_health(3, "is ready");
}

/// Fails if invalid arguments disconnect a node, or if the error has no reason.
#[test]
fn wrong_faults_are_refused() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("core-1.toml"), "quic = \"127.0.0.1:4400\"\n").unwrap();
    for (arguments, reason) in [
        (&["isolate", "core-9"][..], "there is no node core-9; the nodes are core-1"),
        (&["split", "core-1", "core-2"], "expected two groups with a slash between them"),
        (&["loss", "many"], "loss needs a percentage"),
        (&["explode"], "unknown command explode"),
        (&["kill", "core-1"], "core-1 doesn't run"),
    ] {
        let output = Command::new(SCRIPT).arg("--dir").arg(dir.path()).args(arguments).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success() && error.contains(reason), "{arguments:?}: {error}");
    }
}
