//! A short run of the workload of `make kafka-chaos`, if Kafka's own clients are installed.

use std::path::PathBuf;
use std::process::Command;

/// Runs a script of the repository with the interpreter that has the clients, and fails if it does.
#[expect(clippy::print_stderr, reason = "a skipped test says so")]
fn run(script: &str, arguments: &[&str]) {
    let repository = PathBuf::from(env!("CARGO_WORKSPACE_DIR"));
    let tools = repository.join("target/tools/kafka-clients");
    if !tools.join("complete").exists() {
        return eprintln!("SKIPPED: Kafka's own clients are not installed (scripts/setup-tests.sh installs them)");
    }
    let output = Command::new(tools.join("bin/python")).arg(repository.join(script)).args(arguments).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout).into_owned() + &String::from_utf8_lossy(&output.stderr);
    let first_finding = printed.lines().find(|line| line.starts_with("wrong: ")).unwrap_or("the script has failed");
    assert!(output.status.success(), "{first_finding}\n{printed}");
}

/// Fails if a read is lost, doubled, aborted or torn, or if an input isn't in the output once.
#[test]
fn transactions_have_no_anomaly_while_a_broker_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    let binary = env!("CARGO_BIN_EXE_tiebeam");
    let dir = dir.path().to_str().unwrap();
    run("testbed/suites/kafka/kafka-faults.py", &[binary, "--dir", dir, "--only", "kill", "--minutes", "0.1"]);
}

#[test]
fn each_anomaly_of_a_history_is_found() {
    run("testbed/suites/kafka/test_kafka_history.py", &[]);
}
