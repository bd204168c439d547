//! Runs a [`Program`] in a process of its own.

use std::io::{BufRead, BufReader};
use std::process::{Command, ExitCode, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tiebeam_node::{Node, WorkflowApp};
use tiebeam_testkit::lay_out;

const TEST: &str = "program::program_runs_its_applications_logs_to_its_own_subscriber_and_stops_at_sigterm";

/// Names the configuration. With it, the test is the program.
const CONFIG: &str = "PROGRAM_TEST_CONFIG";

/// Fails if an application needs an empty section, if one is left out silently, or if openraft floods the log.
#[test]
fn program_runs_its_applications_logs_to_its_own_subscriber_and_stops_at_sigterm() {
    if let Some(config) = std::env::var_os(CONFIG) {
        tracing_subscriber::fmt()
            .with_max_level(tracing::Level::INFO)
            .with_ansi(false)
            .with_writer(std::io::stderr)
            .init();
        let app = |name| WorkflowApp::new(name, |_, _, input| async { Ok(input) });
        let status = Node::builder().app(app("shop")).optional_app(app("mail")).args(["--config".into(), config]).run();
        return assert_eq!(status, ExitCode::SUCCESS);
    }
    let dir = tempfile::tempdir().unwrap();
    let config = &lay_out(dir.path(), 1, 0, "")[0].config;
    let mut program = Command::new(std::env::current_exe().unwrap());
    program.args(["--exact", TEST, "--nocapture"]).env(CONFIG, config);
    let mut program = program.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();

    let mut log = String::new();
    let mut missing = vec!["node started", "application started app=\"shop\"", "leader"];
    for line in BufReader::new(program.stderr.take().unwrap()).lines().map(Result::unwrap) {
        let was_missing = !missing.is_empty();
        missing.retain(|text| !line.contains(text));
        if was_missing && missing.is_empty() {
            kill_process(Pid::from_child(&program), Signal::TERM).unwrap();
        }
        log += &(line + "\n");
    }
    assert!(program.wait().unwrap().success(), "{log}");
    assert!(log.contains("application doesn't run: the configuration has no section [apps.mail]"), "{log}");
    assert!(log.contains("stopping: received SIGTERM") && log.contains("node stopped"), "{log}");
    assert!(!log.contains("openraft"), "{log}");
}
