//! Tests `tiebeam bridge` against real nodes, and who may use the schema registry.

use tiebeam_node::wire::Role;
use tiebeam_node::{AccessRole, token_entry};
use tiebeam_testkit::{Site, http_request, poll_until};

#[test]
fn bridge_moves_to_an_edge_and_back_when_that_dies() {
    let site = Site::new();
    let core = site.node(1, Role::Core);
    let mut edge = site.node(2, Role::Edge);
    edge.cores.clone_from(&core.cores);
    let _core = site.start(&core.text());
    let expect = |arguments: &[&str], code: i32, text: &str| {
        poll_until(|| core.tiebeam(arguments), |(found, printed)| *found == code && printed.contains(text));
    };
    // The node's own listener for HTTP stands in for a broker that doesn't work.
    let spec = format!(
        "name = 'in'\r\nto.topic = 'orders'\r\n[from.rabbitmq]\r\nurl = 'amqp://{}'\r\nqueue = 'q'\r\ntimeout = '3s'",
        core.http
    );
    std::fs::write(site.path("in.toml"), format!("\u{feff}{spec}")).unwrap();
    expect(&["topic", "create", "orders"], 0, "");
    expect(&["bridge", "apply", &site.path("in.toml").display().to_string()], 0, "in: version 1");
    expect(&["bridge", "status", "in"], 0, &format!("node: {}", core.name));

    let edge_process = site.start(&edge.text());
    expect(&["bridge", "status", "in"], 0, &format!("node: {}", edge.name));
    drop(edge_process);
    expect(&["bridge", "status", "in"], 0, &format!("node: {}", core.name));
    poll_until(
        || core.tiebeam(&["qa", "--section", "topics"]),
        |(_, printed)| printed.contains("tiebeam bridge status in"),
    );

    expect(&["bridge", "pause", "in"], 0, "in is paused");
    expect(&["bridge", "list", "--output", "json"], 0, r#""state":"paused""#);
    expect(&["bridge", "show", "in"], 0, r#""queue": "q""#);
    expect(&["bridge", "resume", "in"], 0, "in is resumed");
    expect(&["bridge", "delete", "in"], 0, "in is deleted");
    expect(&["bridge", "status", "in"], 1, "there is no bridge");
}

#[test]
fn clients_of_the_registry_sign_in_with_a_token_as_their_password() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let tokens = AccessRole::ALL.map(|role| format!("{role} = \"{}\"\n", token_entry(role, role.as_str()))).concat();
    let _node = site.start(&format!("{}\n[access.tokens]\n{tokens}", file.text()));
    // `a:viewer`, `a:operator` and `a:wrong` in base64.
    let viewer = "YTp2aWV3ZXI=";
    let operator = "YTpvcGVyYXRvcg==";
    let wrong = "YTp3cm9uZw==";
    for (credentials, request, status, text) in [
        (operator, "POST /schema-registry/subjects/a/versions", 200, r#""id":1"#),
        (viewer, "POST /schema-registry/subjects/a", 200, r#""id":1"#),
        (viewer, "GET /schema-registry/subjects", 200, r#"["a"]"#),
        (viewer, "POST /schema-registry/subjects/b/versions", 403, r#""error_code":403"#),
        (operator, "DELETE /schema-registry/subjects/a", 403, "administrator"),
        (operator, "PUT /schema-registry/config", 403, "administrator"),
        (wrong, "GET /schema-registry/subjects", 401, r#""error_code":401"#),
    ] {
        let headers = format!("Authorization: Basic {credentials}\r\n");
        let body = r#"{"schemaType":"JSON","schema":"{}"}"#;
        // A new cluster takes a moment to reach the version that has schemas.
        let answer =
            poll_until(|| http_request(file.http, request, &headers, body), |answer| !answer.contains("42205"));
        assert!(answer.starts_with(&format!("HTTP/1.1 {status}")) && answer.contains(text), "{request}: {answer}");
    }
}
