//! Tests that only administrators reach secrets and the specs of deployments, through any route, page or command.

use std::io::{BufRead, BufReader};

use serde_json::{Value, json};
use tiebeam_node::wire::Role;
use tiebeam_node::{AccessRole, token_entry};
use tiebeam_testkit::{NodeFile, Process, Site, poll_until};

use crate::access::{http_request, send};

const PATH: &str = "tiebeam/secrets/key";

/// The keys of the secret, of its former version and of its value for one node.
const ROWS: [&str; 3] = [
    "tables/settings/rows/all%2Ftiebeam%2Fsecrets%2Fkey",
    "tables/settings-former/rows/all%2Ftiebeam%2Fsecrets%2Fkey@0000000001",
    "tables/settings/rows/node%2Fedge%2Ftiebeam%2Fsecrets%2Fkey",
];

const RECORD: &str = "tiebeam/deployments/records/shop";
const VERSION: &str = "tiebeam/deployments/versions/shop/0000000001";

/// A node with a token for each role. All its secrets and its deployment's variable have the word `sesame`.
struct Node {
    _process: Process,
    file: NodeFile,
    site: Site,
}

impl Node {
    fn start() -> Self {
        let site = Site::new();
        let file = site.node(1, Role::Core);
        let tokens = AccessRole::ALL.map(|role| format!("{role} = \"{}\"\n", token_entry(role, role.as_str())));
        let process = site.start(&format!("{}\n[access.tokens]\n{}", file.text(), tokens.concat()));
        let node = Self { _process: process, file, site };
        for arguments in [&[PATH, "old sesame"][..], &[PATH, "new sesame"], &[PATH, "own sesame", "--of", "edge"]] {
            node.file.run_ok(&[&["config", "set", "--token", "administrator"], arguments].concat());
        }
        node.file.run_ok(&["config", "set", "volume", "audible"]);
        node.file.run_ok(&["kv", "put", "zebra", "last"]);
        let spec = node.site.path("shop.json");
        let text = json!({ "name": "shop", "count": 0, "program": { "command": ["shop"] },
            "env": { "WORD": "sesame" }, "secrets": { "KEY": PATH } });
        std::fs::write(&spec, text.to_string()).unwrap();
        node.file.run_ok(&["deploy", "apply", spec.to_str().unwrap()]);
        node
    }

    #[track_caller]
    fn expect(&self, role: &str, request: &str, body: &str, status: u16) -> String {
        let form = if request.contains("/api/") { "" } else { "Content-Type: application/x-www-form-urlencoded\r\n" };
        let answer = http_request(self.file.http, request, &format!("Authorization: Bearer {role}\r\n{form}"), body);
        assert!(answer.starts_with(&format!("HTTP/1.1 {status}")), "{role}: {request} {body}: {answer}");
        assert!(role == "administrator" || !answer.contains("sesame"), "{role}: {request} {body}: {answer}");
        answer
    }

    /// Opens a stream of events. The function reads on until a line has a text, and returns what it has read.
    fn stream(&self, role: &str, path: &str) -> impl FnMut(&str) -> String + use<> {
        let stream = send(self.file.http, &format!("GET {path}"), &format!("Authorization: Bearer {role}\r\n"), "");
        let mut stream = BufReader::new(stream);
        move |end| {
            let mut text = String::new();
            while !text.contains(end) {
                assert!(stream.read_line(&mut text).unwrap() > 0, "{text}");
            }
            text
        }
    }
}

fn encoded(key: &str) -> String {
    key.replace('%', "%25")
}

#[test]
fn only_administrators_read_a_secret_by_its_name() {
    let node = Node::start();
    let keys = ROWS.into_iter().chain([RECORD, VERSION]).map(encoded);
    let mut paths: Vec<_> =
        keys.flat_map(|key| [format!("/api/kv/{key}"), format!("/key?name={key}&reveal=true")]).collect();
    paths.extend([
        format!("/api/config/{PATH}"),
        format!("/api/live-config/{PATH}"),
        format!("/api/config/{PATH}?node=edge"),
        "/api/config/key?node=edge/tiebeam/secrets".to_owned(),
        format!("/setting?path={PATH}&reveal=true"),
        "/setting?path=secrets/key&node=edge/tiebeam&reveal=true".to_owned(),
        "/api/deployments/shop/spec".to_owned(),
    ]);
    for request in paths.iter().map(|path| format!("GET {path}")) {
        assert!(node.expect("administrator", &request, "", 200).contains("sesame"), "{request}");
        for role in ["viewer", "operator"] {
            assert!(node.expect(role, &request, "", 403).contains("needs the role administrator"), "{request}");
        }
    }
    let others = ["/settings?", "/keys?prefix=tables/settings/rows/", "/deployment?name=shop"];
    for page in paths.iter().filter_map(|path| path.strip_suffix("&reveal=true")).chain(others) {
        let masked = node.expect("administrator", &format!("GET {page}"), "", 200);
        assert!(masked.contains("Show secrets") && !masked.contains("sesame"), "{page}");
    }
    // Operators may post to this page, but the operation behind this action is an administrator's.
    assert!(node.expect("operator", "POST /route?name=a&do=delete", "", 403).contains("needs the role administrator"));
}

#[test]
fn lists_and_streams_of_other_roles_leave_secrets_out() {
    let node = Node::start();
    for path in ["/api/kv", "/api/copy", "/settings?reveal=true", "/keys?prefix=tables/settings/rows/&reveal=true"] {
        assert!(node.expect("administrator", &format!("GET {path}"), "", 200).contains("sesame"), "{path}");
        for role in ["viewer", "operator"] {
            assert!(node.expect(role, &format!("GET {path}"), "", 200).contains("volume"), "{path}");
        }
    }
    for path in ["/api/deployments", "/api/deployments/shop", "/deployments", "/deployment?name=shop&reveal=true"] {
        assert!(node.expect("viewer", &format!("GET {path}"), "", 200).contains("program shop"), "{path}");
    }
    // A page of hidden keys must not end the list.
    let answer = node.expect("viewer", "GET /api/kv?prefix=tables/settings/&limit=1", "", 200);
    let page: Value = serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap();
    assert_eq!((&page["pairs"][0]["key"], &page["more"]), (&json!("tables/settings/rows/all%2Fvolume"), &json!(false)));

    // The administrator's streams stay open, since browsers share the renderings of a page.
    for (path, end) in [("/api/watch?after=0", "finished"), ("/events/settings?reveal=true", "audible")] {
        let mut administrator = node.stream("administrator", path);
        node.file.run_ok(&["kv", "put", "zebra", "finished"]);
        assert!(administrator(end).contains("sesame"), "{path}");
        let events = node.stream("viewer", path)(end);
        assert!(events.contains("audible") && !events.contains("sesame"), "{path}: {events}");
    }

    let backup = node.site.path("keys.json");
    for role in ["viewer", "administrator"] {
        let run = |arguments: &[&str]| {
            let (code, printed) = node.file.tiebeam(&[arguments, &["--token", role]].concat());
            assert_eq!(code, 0, "{printed}");
            printed
        };
        let summary = run(&["kv", "backup", backup.to_str().unwrap()]);
        assert_eq!(summary.contains("has no secrets"), role == "viewer", "{summary}");
        for table in [run(&["kv", "list", "--output", "table"]), run(&["config", "list"])] {
            assert!(table.contains("audible") && !table.contains("sesame"), "{role}: {table}");
        }
        let settings = run(&["config", "list", "--show-secrets"]);
        for text in [run(&["kv", "list"]), settings, std::fs::read_to_string(&backup).unwrap()] {
            assert!(text.contains("audible") && text.contains("sesame") == (role != "viewer"), "{role}: {text}");
        }
    }
}

#[test]
fn operators_can_neither_change_nor_test_a_secret() {
    let node = Node::start();
    let refused = |request: &str, body: &str| {
        assert!(node.expect("operator", request, body, 403).contains("needs the role administrator"), "{request}");
    };
    let txn = |transaction: Value| refused("POST /api/txn", &transaction.to_string());
    for key in ROWS.into_iter().chain(["tables/settings-schemas/rows/tiebeam"]) {
        refused(&format!("PUT /api/kv/{}", encoded(key)), "{}");
        refused(&format!("DELETE /api/kv/{}", encoded(key)), "");
        refused(&format!("POST /key?name={}&do=delete&revision=1", encoded(key)), "");
        txn(json!({ "then": [{ "put": key, "value": "{}" }] }));
        txn(json!({ "else": [{ "delete": key }] }));
    }
    for key in ROWS.into_iter().chain([RECORD, VERSION]) {
        txn(json!({ "compare": [{ "key": key, "revision": 0 }] }));
        txn(json!({ "compare": [{ "key": key, "value": "a guess" }] }));
    }
    for prefix in ["tables/", "tables/settings-former/", "tables/settings/rows/node"] {
        txn(json!({ "then": [{ "delete_prefix": prefix }] }));
    }
    let posing = json!({ "path": PATH, "node": null, "version": 1, "value": "mine", "by": "", "at_ms": 0 });
    refused("PUT /api/kv/tables/settings/rows/all%252Fother", &posing.to_string());
    refused(&format!("PUT /api/config/{PATH}"), "1");
    refused("PUT /api/config/key?node=edge/tiebeam/secrets", "1");
    refused(&format!("DELETE /api/config/{PATH}"), "");
    refused(&format!("POST /api/config/{PATH}?version=1"), "");
    refused(&format!("POST /setting?path={PATH}&do=restore&version=1"), "");
    for path in ["tiebeam", "tiebeam/secrets", PATH] {
        refused(&format!("PUT /api/schemas/{path}"), r#"{"type": "integer"}"#);
        refused(&format!("DELETE /api/schemas/{path}"), "");
    }
    assert_eq!(node.file.run_ok(&["config", "get", PATH]).trim(), "\"new sesame\"");

    // A short retention would erase the audit entries of these attempts.
    refused("PATCH /api/topics/tiebeam:events", r#"{"max_age_ms": 1}"#);
    refused("PATCH /api/topics/tiebeam:events/settings", r#"{"retention.bytes": 1}"#);
    refused("POST /api/topics/tiebeam:events/update", r#"{"settings": {"retention.ms": 1}}"#);
    refused("PUT /api/topics/tiebeam:events/replicas?count=1", "");
    node.file.run_ok(&["topic", "alter", "tiebeam:events", "--max-age", "365d", "--token", "administrator"]);

    node.expect("operator", "PUT /api/config/tiebeam/secrets-not", "1", 200);
    node.expect("operator", "PUT /api/schemas/volume", r#"{"type": "string"}"#, 204);
    node.expect("operator", "POST /api/txn", r#"{"then": [{"delete_prefix": "tables/settings/rows/all%2Fv"}]}"#, 200);
    node.expect("administrator", &format!("POST /api/config/{PATH}?version=1"), "", 200);
}

#[test]
fn audit_entries_and_errors_have_no_secrets() {
    let node = Node::start();
    // The command also sends a number as text, in a parameter.
    node.file.run_ok(&["config", "set", "tiebeam/secrets/pin", "73914628550"]);
    for path in ["/api/audit", "/audit"] {
        let answer = node.expect("administrator", &format!("GET {path}"), "", 200);
        assert!(answer.contains("tiebeam/secrets/pin") && !answer.contains("73914628550"), "{answer}");
    }
    poll_until(|| node.file.run_ok(&["events", "--kind", "audit"]), |printed| printed.contains("/api/deployments"));
    let events =
        ["/api/events?kind=audit", "/timeline?kind=audit", "/api/topics/tiebeam:events/records?from=beginning"];
    for path in ["/api/audit", "/audit"].into_iter().chain(events) {
        let answer = node.expect("viewer", &format!("GET {path}"), "", 200);
        assert!(answer.contains("/api/config/tiebeam/secrets/") && !answer.contains(PATH), "{path}: {answer}");
    }

    // Without their own schema, the secrets violate the one above it.
    node.expect("administrator", "PUT /api/schemas/tiebeam/secrets", "{}", 204);
    node.expect("administrator", "PUT /api/schemas/tiebeam", r#"{"type": "integer"}"#, 204);
    node.expect("administrator", "DELETE /api/schemas/tiebeam/secrets", "", 204);
    assert!(node.expect("operator", "PUT /api/schemas/volume", "{}", 400).contains("a secret violates its schema"));

    let spec = json!({ "name": "open", "program": { "command": ["shop"] }, "secrets": { "KEY": "volume" } });
    let answer = node.expect("administrator", "POST /api/deployments", &spec.to_string(), 400);
    assert!(answer.contains("secrets.KEY: expected the path of a setting below tiebeam/secrets/"), "{answer}");
}
