//! Signals and starts that are repeated, by the command and over HTTP.

use serde_json::json;

use super::bound_node::BoundNode;
use crate::dashboard::http_request;

#[test]
fn repeated_signal_counts_once_and_an_unread_one_is_listed() {
    let node = BoundNode::start("");
    let status = |request, headers, body| {
        http_request(node.node.http, request, headers, body).split(' ').nth(1).unwrap().to_owned()
    };
    node.deploy("pay", &[json!({ "Type": "Task", "Resource": "signal:go" })]);
    node.begin("pay:1", &json!({}));
    node.node.run_ok(&["workflow", "signal", "pay:1", "note", "--payload", "1", "--idempotency-key", "k"]);
    let repeat = |payload| status("POST /api/workflows/pay:1/signals/note", "Idempotency-Key: k\r\n", payload);
    assert_eq!([repeat("1"), repeat("2")], ["204", "422"]);
    node.node.run_ok(&["workflow", "signal", "pay:1", "go"]);
    node.outcome("pay:1").unwrap();
    assert_eq!(repeat("1"), "204");

    let unread = node.node.run_ok(&["workflow", "signals", "pay:1", "--output", "json"]);
    assert_eq!(unread.trim_end(), r#"{"name":"note","payload":"1"}"#);
    node.expect(&["workflow", "list", "--attribute", "tiebeam.unread-signals=true"], 0, "pay:1");
    assert_eq!(status("PUT /api/workflows/pay:1?code=refund", "", ""), "409");
}
