//! Chaos mode on a real node, and its findings in `tiebeam qa`.

use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Site, http_request, poll_until};

use crate::health::until_qa;

const WORKFLOWS: u64 = 40;

fn status(node: &NodeFile) -> serde_json::Value {
    serde_json::from_str(&node.run_ok(&["chaos", "status", "--output", "json"])).unwrap()
}

/// Starts workflows as the form of the page does.
fn start_workflows(node: &NodeFile) {
    let fields = format!("count={WORKFLOWS}&per_second=20");
    let headers = "Content-Type: application/x-www-form-urlencoded\r\n";
    let answer = http_request(node.http, "POST /demo?do=start", headers, &fields);
    assert!(answer.starts_with("HTTP/1.1 303"), "{answer}");
}

/// Fails if a workflow is lost or fails because chaos mode killed its engine.
#[test]
fn workflows_complete_while_their_engines_are_killed() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let node = site.start(&(file.text() + "\n[chaos]\nallowed = true\n"));
    file.run_ok(&["chaos", "start", "--level", "aggressive", "--lasts", "5m"]);
    start_workflows(&file);
    node.until("chaos mode kills");
    let mut seen = status(&file);
    while seen["ended"].as_u64().unwrap() < WORKFLOWS {
        assert_eq!(seen["is_active"], true);
        seen = status(&file);
    }
    assert_eq!((&seen["completed"], &seen["success_rate"]), (&WORKFLOWS.into(), &100.0.into()));
    let printed = until_qa(&file, "dashboard", 0, "chaos mode is on: aggressive");
    assert!(printed.contains("tiebeam chaos stop"), "{printed}");
    assert!(file.run_ok(&["chaos", "stop"]).contains("chaos mode is off"));
    assert!(file.run_ok(&["config", "versions", "tiebeam/chaos"]).contains("this machine"));
}

/// Fails if a node gets faults whose configuration doesn't allow them, or if a healthy node has a problem.
#[test]
fn nodes_get_no_faults_unless_they_allow_chaos_mode() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    file.run_ok(&["kv", "put", "a", "1"]);
    let (code, printed) = file.tiebeam(&["chaos", "start"]);
    assert!(
        code == 1 && printed.contains("no node of this cluster allows chaos mode") && printed.contains("hint"),
        "{printed}"
    );
    // After its start, a node reports groups without a leader for a moment, and may warn of slow keys.
    let (_, printed) = poll_until(
        || file.tiebeam(&["qa", "--verbose"]),
        |(code, printed)| *code == 0 && printed.contains("a key was written, read and deleted"),
    );
    assert!(!printed.contains("problem "), "{printed}");
    let (code, printed) = file.tiebeam(&["qa", "--section", "disks"]);
    assert!(code == 2 && printed.contains("machine"), "{printed}");
}
