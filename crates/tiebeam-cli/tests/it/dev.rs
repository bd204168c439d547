//! `tiebeam dev`, and the commands beside it in another terminal.

use std::process::Command;

use tempfile::TempDir;
use tiebeam_testkit::{Process, Wait, signal};

use crate::EXE;

/// A local cluster of one core and one edge, in a directory whose path is longer than a Unix socket's may be.
struct Dev {
    process: Process,
    dir: String,
    _parent: TempDir,
}

impl Dev {
    fn start() -> Self {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("d".repeat(120)).display().to_string();
        let process = Self::run(&dir);
        process.until("Ctrl-C stops all nodes");
        Self { process, dir, _parent: parent }
    }

    fn run(dir: &str) -> Process {
        Process::run(Command::new(EXE).args(["dev", "--free-ports", "--cores", "1", "--edges", "1", "--dir", dir]))
    }

    /// Runs `tiebeam dev COMMAND..` in another process; returns whether it succeeded and all that it wrote.
    fn command(&self, command: &[&str]) -> (bool, String) {
        let output = Command::new(EXE).arg("dev").args(command).args(["--dir", &self.dir]).output().unwrap();
        let text = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap()).concat();
        (output.status.success(), text)
    }

    /// The state and the process id of a node, as `tiebeam dev status` prints them.
    fn status(&self, node: &str) -> (String, Option<u32>) {
        let (success, text) = self.command(&["status"]);
        assert!(success, "{text}");
        let row = text.lines().find(|line| line.contains(node)).unwrap_or_else(|| panic!("no {node} in {text}"));
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        (cells[2].to_owned(), cells[3].parse().ok())
    }

    fn pid(&self, node: &str) -> u32 {
        self.status(node).1.unwrap_or_else(|| panic!("{node} doesn't run"))
    }
}

/// Waits until a process has ended, also if another one collects its status.
fn until_ended(pid: u32) {
    let is_running = || std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|command| !command.is_empty());
    Wait::secs(60).every_ms(50).block_until(&format!("process {pid} has ended"), || !is_running());
}

/// Fails if the end of one node ended the others.
#[test]
fn other_nodes_keep_running_when_one_dies_and_it_can_be_restarted() {
    let dev = Dev::start();
    let core = dev.pid("core-1");
    for (name, status) in [("-KILL", "signal: 9 (SIGKILL)"), ("-TERM", "")] {
        signal(name, dev.pid("edge-1"));
        let report = dev.process.until("edge-1 ended by itself");
        assert!(report.contains(status), "{report}");
        assert!(
            report.ends_with(&format!("start it again with: tiebeam dev start edge-1 --dir {}", dev.dir)),
            "{report}"
        );
        assert_eq!(dev.pid("core-1"), core);
        let (success, text) = dev.command(&["start", "edge-1"]);
        assert!(success, "{text}");
        assert_eq!(dev.status("edge-1").0, "running");
    }
}

#[test]
fn every_node_serves_commands_right_after_the_banner() {
    let dev = Dev::start();
    let status = dev.command(&["status"]).1;
    let nodes: Vec<_> = status.split_whitespace().filter(|word| word.starts_with("http://")).collect();
    assert_eq!(nodes.len(), 2, "{status}");
    for command in [["node", "health"], ["deploy", "list"]] {
        for node in &nodes {
            let output = Command::new(EXE).args(command).args(["--node", node]).output().unwrap();
            assert!(output.status.success(), "{command:?}: {output:?}");
        }
    }
}

#[test]
fn start_returns_when_the_node_serves_commands_and_fails_if_it_ends() {
    let dev = Dev::start();
    assert!(dev.command(&["stop", "core-1"]).0);
    let (success, status) = dev.command(&["start", "core-1"]);
    assert!(success, "{status}");
    let core = status.split_whitespace().find(|word| word.starts_with("http://")).unwrap();
    let output = Command::new(EXE).args(["kv", "list", "none", "--node", core]).output().unwrap();
    assert!(output.status.success(), "{output:?}");

    assert!(dev.command(&["stop", "edge-1"]).0);
    // A node finds this only after it has begun to listen.
    let wal = format!("{}/edge-1/wal", dev.dir);
    std::fs::remove_dir_all(&wal).unwrap();
    std::fs::write(&wal, "no directory").unwrap();
    let (success, text) = dev.command(&["start", "edge-1"]);
    assert!(!success && text.contains("node edge-1 didn't start: ended (exit status: "), "{text}");
}

#[test]
fn nodes_are_stopped_and_killed_from_another_terminal() {
    let dev = Dev::start();
    let core = dev.pid("core-1");
    let edge = dev.pid("edge-1");
    assert!(dev.command(&["kill", "core-1"]).0);
    until_ended(core);
    assert_eq!(dev.status("core-1"), ("killed".to_owned(), None));
    assert!(dev.command(&["stop", "edge-1"]).0);
    until_ended(edge);
    assert_eq!(dev.status("edge-1"), ("stopped".to_owned(), None));

    let (success, text) = dev.command(&["stop", "edge-1"]);
    assert!(!success && text.contains("node edge-1 doesn't run; start it with"), "{text}");
    let (success, text) = dev.command(&["start", "core-2"]);
    assert!(!success && text.contains("there is no node core-2; the nodes are core-1, edge-1"), "{text}");
}

#[test]
fn ctrl_c_stops_all_nodes_gracefully() {
    let mut dev = Dev::start();
    let nodes = ["edge-1", "core-1"].map(|node| dev.pid(node));
    let logs = ["edge-1", "core-1"].map(|node| format!("{}/logs/{node}.log", dev.dir));
    for log in &logs {
        until_logged(log, "node started");
    }
    signal("-INT", dev.process.id());
    assert!(dev.process.wait().success());
    nodes.into_iter().for_each(until_ended);
    for log in &logs {
        assert!(std::fs::read_to_string(log).unwrap().contains("node stopped"), "{log}");
    }
}

fn until_logged(log: &str, text: &str) {
    let is_logged = || std::fs::read_to_string(log).unwrap().contains(text);
    Wait::secs(60).every_ms(50).block_until(&format!("{log} contains {text:?}"), is_logged);
}

/// Fails if a node kept running after its parent was killed.
#[test]
fn no_process_is_left_when_tiebeam_dev_is_killed_and_it_starts_again_at_once() {
    let mut dev = Dev::start();
    let nodes = ["edge-1", "core-1"].map(|node| dev.pid(node));
    let refused = dev.command(&[]);
    assert!(!refused.0 && refused.1.contains("a local cluster runs in"), "{}", refused.1);

    signal("-KILL", dev.process.id());
    dev.process.wait();
    let again = Dev::run(&dev.dir);
    again.until("Ctrl-C stops all nodes");
    assert_eq!(dev.status("core-1").0, "running");
    nodes.into_iter().for_each(until_ended);
}
