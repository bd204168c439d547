//! Tests `tiebeam events` and the timeline against a real node.

use std::process::Command;

use serde_json::{Value, json};
use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Process, Site, http_request};

use crate::EXE;

/// Returns one field of each event that the command prints with these filters.
fn printed(node: &NodeFile, filters: &str, field: &str) -> Value {
    let arguments: Vec<_> = ["events", "--output", "json"].into_iter().chain(filters.split(' ')).collect();
    let field_of = |line| serde_json::from_str::<Value>(line).unwrap().pointer(field).cloned().unwrap_or_default();
    node.run_ok(&arguments).lines().map(field_of).collect()
}

/// Starts `tiebeam events --follow`, with its events on standard error, where [`Process`] reads.
fn follow(node: &NodeFile) -> Process {
    let mut command = Command::new("sh");
    command.args(["-c", r#"exec "$0" events --follow >&2"#, EXE]).env("TIEBEAM_NODE", node.http.to_string());
    Process::run(&mut command)
}

#[test]
fn events_are_recorded_filtered_and_followed_across_a_crash() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let node = site.start(&file.text());
    file.run_ok(&["kv", "put", "ready", "yes"]);
    let follower = follow(&file);
    follower.until("last_stop=none");
    for (kind, order, data) in
        [("order.placed", "a", "1"), ("order.paid", "a", r#"{"by": "<b>"}"#), ("orders", "b", "-3")]
    {
        file.run_ok(&["events", "record", kind, "--correlation", order, "--data", data]);
    }
    assert!(follower.until("order.paid").ends_with("correlation=a by=<b>"));
    file.run_ok(&["topic", "create", "orders"]);

    // The audit entry was on the disk before the command got its answer.
    drop(node);
    let _node = site.start(&file.text());
    follower.until("last_stop=unclean");
    assert!(follower.until("audit.change").contains("path=/api/topics/orders"));

    let by_name = format!("--node {}", file.name);
    let by_address = format!("--node {} --from {}", file.http, file.name);
    for (filters, expected) in [
        ("--kind order", json!(["order.placed", "order.paid"])),
        ("--kind order,orders --limit 2", json!(["order.paid", "orders"])),
        ("--since 15m --correlation b", json!(["orders"])),
        ("--since 2h --until 1h", json!([])),
        (&format!("--kind orders {by_name}"), json!(["orders"])),
        (&format!("--kind orders {by_address}"), json!(["orders"])),
        ("--node another", json!([])),
    ] {
        assert_eq!(printed(&file, filters, "/kind"), expected, "{filters}");
    }
    assert_eq!(printed(&file, "--kind node.started", "/data/last_stop"), json!(["none", "unclean"]));

    for (arguments, status, reason) in [
        ("--since noon", 2, "is not a time"),
        ("--since 1h --until 2h", 1, "is before since"),
        ("--follow --until 1h", 2, "cannot be used with"),
        ("--node a --from b", 1, "both select a node"),
        ("--trace x", 1, "hexadecimal"),
        ("record node.started", 1, "is reserved"),
        ("record a --data b", 1, "--data is not JSON"),
        ("--correlation b record a", 1, "filters don't apply"),
    ] {
        let (found, text) = file.tiebeam(&["events"].into_iter().chain(arguments.split(' ')).collect::<Vec<_>>());
        assert!(found == status && text.contains(reason), "{arguments} exits with {found}: {text}");
    }

    let page = |query| http_request(file.http, &format!("GET /timeline?{query}"), "", "");
    let of_order = page("correlation=a&since=15m");
    assert!(of_order.contains("order.paid") && of_order.contains("&lt;b&gt;") && !of_order.contains("node.started"));
    assert!(page("since=noon").contains("is not a time") && page("kind=audit").contains("/api/topics/orders"));
}
