//! Tests the verbs that all kinds of resources share, and the list of commands.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use serde_json::{Value, json};
use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Site};

use crate::EXE;

fn output_of(arguments: &[&str]) -> String {
    let output = Command::new(EXE).args(arguments).output().unwrap();
    assert!(output.status.success(), "{arguments:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn write(site: &Site, name: &str, text: &str) -> String {
    std::fs::write(site.path(name), text).unwrap();
    site.path(name).display().to_string()
}

fn expect(file: &NodeFile, arguments: &[&str], text: &str) {
    let printed = file.run_ok(arguments);
    assert!(printed.contains(text), "{arguments:?}: {printed}");
}

/// Fails if a command has no subject in `help.rs`. The completions know all commands.
#[test]
fn help_lists_every_command() {
    let script = output_of(&["completions", "bash"]);
    let mut known: BTreeSet<_> =
        script.lines().filter_map(|line| line.trim().strip_prefix("tiebeam,")?.strip_suffix(')')).collect();
    known.remove("help");
    let help = output_of(&["--help"]);
    let section = help.lines().skip_while(|line| *line != "Commands:").take_while(|line| !line.is_empty());
    let listed: BTreeSet<_> = section.filter_map(|line| line.strip_prefix("  ")?.split(' ').next()).collect();
    assert_eq!(listed, known);
}

#[test]
fn every_kind_has_the_same_verbs() {
    let kinds = "topic queue schema config definition binding schedule route bridge deploy model user acl quota alerts";
    let mut helps = BTreeMap::new();
    for (kinds, verbs) in [
        (kinds, "list show apply delete"),
        ("route bridge schedule alerts actor", "pause resume"),
        ("route bridge group queue workflow dead-letter durable", "redrive"),
        ("route bridge group queue durable", "discard"),
        ("route group", "skip"),
    ] {
        for kind in kinds.split(' ') {
            let help = helps.entry(kind).or_insert_with(|| output_of(&[kind, "--help"]));
            for verb in verbs.split(' ') {
                let is_alias = help.contains(&format!(": {verb}]"));
                assert!(is_alias || help.contains(&format!("\n  {verb} ")), "{kind} lacks {verb}");
            }
        }
    }
}

#[test]
fn route_is_paused_rewound_to_a_time_resumed_and_named_when_its_target_is_deleted() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    file.run_ok(&["topic", "apply", &write(&site, "topics.toml", "[topics.a]\n[topics.b]\n")]);
    let now_ms = tiebeam_world::wall_clock_ms();
    let records = [5, 3, 1].map(|hours| json!({ "value": "x", "timestamp_ms": now_ms - hours * 3_600_000 }));
    let agent: ureq::Agent = ureq::Agent::config_builder().proxy(None).build().into();
    let request = agent.post(format!("http://{}/api/topics/a/records", file.http)).content_type("application/json");
    request.send(json!({ "records": records }).to_string()).unwrap();
    file.run_ok(&["route", "apply", &write(&site, "copy.toml", "[routes.copy]\nfrom.topic = 'a'\nto.topic = 'b'\n")]);

    file.run_ok(&["route", "pause", "copy"]);
    let route: Value = serde_json::from_str(&file.run_ok(&["route", "show", "copy", "--output", "json"])).unwrap();
    assert_eq!(route["state"], "paused");
    let group = route["group"].as_str().unwrap();
    for (time, offset) in [("4h", 1), ("2001-01-31", 0), ("2999-01-31T03:00:00Z", 3)] {
        expect(
            &file,
            &["group", "reset", "a", group, "--to", time, "--output", "json"],
            &format!("\"offset\":{offset},"),
        );
    }
    assert!(file.tiebeam(&["group", "reset", "a", group, "--to", "00:00"]).1.contains("is ambiguous"));
    assert!(file.tiebeam(&["group", "reset", "a", group, "--to", "1700000000000"]).1.contains("--to 2023-11-14T"));
    file.run_ok(&["route", "resume", "copy"]);
    expect(&file, &["route", "show", "copy", "--spec"], "\"paused\": false");
    expect(&file, &["topic", "delete", "b"], "routes/copy still uses topics/b");
    file.run_ok(&["queue", "create", "a", "packing"]);
    expect(&file, &["topic", "delete", "a"], "queues/a/packing still uses topics/a");
}

#[test]
fn schema_is_registered_checked_and_deleted() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    let schema = "\u{feff}syntax = \"proto3\";\r\nmessage Order { int32 total = 1; }\r\n";
    let first = write(&site, "first.proto", schema);
    let second = write(&site, "second.proto", &schema.replace("int32", "string"));
    let subject = "shop/order.proto";
    expect(&file, &["schema", "apply", &first, "--subject", subject], "PROTOBUF");
    for verb in ["check", "apply"] {
        let (code, printed) = file.tiebeam(&["schema", verb, &second, "--subject", subject]);
        assert!(code == 1 && printed.contains("total"), "{printed}");
    }
    expect(&file, &["schema", "compatibility", subject, "--set", "none"], "NONE");
    file.run_ok(&["schema", "apply", &second, "--subject", subject]);
    expect(&file, &["schema", "list", "--output", "json"], "\"version\":2");
    expect(&file, &["schema", "show", subject, "--version", "1"], "int32 total");
    file.run_ok(&["schema", "delete", subject]);
    assert_eq!(file.run_ok(&["schema", "list", "--output", "json"]), "");
}

const MONEY: &str = r#"{"type": "fixed", "name": "Money", "size": 8}"#;
const ORDER: &str = r#"{"type": "record", "name": "Order", "fields": [{"name": "price", "type": "Money"}]}"#;

/// Waits until a new cluster has reached the version that has modes and Avro.
fn until_upgraded(file: &NodeFile) {
    file.until_ok(&["schema", "mode", "--set", "readwrite"]);
}

#[test]
fn registry_is_imported_with_its_ids_and_a_collision_is_named() {
    let sites = [Site::new(), Site::new()];
    let [old, new] = sites.each_ref().map(|site| site.node(1, Role::Core));
    let _nodes = [sites[0].start(&old.text()), sites[1].start(&new.text())];
    let [money, order, text] = [("money.avsc", MONEY), ("order.json", ORDER), ("text", "\"string\"")]
        .map(|(name, schema)| write(&sites[0], name, &format!("\u{feff}{schema}\r\n")));
    until_upgraded(&old);
    until_upgraded(&new);
    expect(&old, &["schema", "apply", &money, "--subject", "z/money"], "AVRO");
    old.run_ok(&["schema", "apply", &order, "--subject", "a-value", "--reference", "Money=z/money:1"]);
    old.run_ok(&["schema", "compatibility", "a-value", "--set", "full"]);
    old.run_ok(&["schema", "delete", "z/money"]);
    let url = format!("http://{}/schema-registry/", old.http);
    for _ in 0..2 {
        expect(&new, &["schema", "import", &url], "subjects: 2, versions: 2");
        assert_eq!(new.run_ok(&["schema", "list"]), old.run_ok(&["schema", "list"]));
    }
    expect(&new, &["schema", "compatibility", "a-value"], "FULL");

    old.run_ok(&["schema", "apply", &text, "--subject", "b-value"]);
    new.run_ok(&["schema", "apply", &write(&sites[1], "any.json", "{}"), "--subject", "c-value"]);
    let (code, printed) = new.tiebeam(&["schema", "import", &url]);
    assert!(code == 1 && printed.contains("\"b-value\": the id 3 already belongs to another schema"), "{printed}");
    expect(&new, &["schema", "mode"], "IMPORT");
}

#[test]
fn rights_to_a_topic_include_its_schemas_and_no_others() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    let [money, order, text] =
        [("money", MONEY), ("order", ORDER), ("text", "\"string\"")].map(|(name, schema)| write(&site, name, schema));
    until_upgraded(&file);
    expect(&file, &["schema", "apply", &money, "--subject", "money"], "AVRO");
    file.run_ok(&["schema", "apply", &order, "--subject", "a-value", "--reference", "Money=money:1"]);
    file.run_ok(&["schema", "apply", &text, "--subject", "a-b-value"]);
    file.run_ok(&["user", "set", "shop", "--role", "none"]);
    file.run_ok(&["acl", "add", "shop", "read", "topic", "a"]);
    file.run_ok(&["acl", "add", "shop", "write", "topic", "c"]);
    let printed = file.run_ok(&["user", "token", "shop"]);
    let token = printed.split_whitespace().find(|word| word.starts_with("tiebeam-")).unwrap();
    expect(&file, &["schema", "list", "--token", token], "a-value");
    let headers = format!("Authorization: Bearer {token}\r\n");
    let int = r#"{"schema": "\"int\""}"#;
    let referring = r#"{"schema": "\"int\"", "references": [{"name": "x", "subject": "a-b-value", "version": 1}]}"#;
    for (request, body, status) in [
        ("GET /schemas/ids/1", "", 200),
        ("GET /schemas/ids/2", "", 200),
        ("GET /subjects/money/versions/1", "", 200),
        ("GET /subjects", "", 200),
        ("GET /schemas", "", 200),
        ("POST /subjects/c-value/versions", int, 200),
        ("POST /subjects/c-key/versions", referring, 403),
        ("POST /subjects/c-key/versions", r#"{"schema": "\"int\"", "id": 9}"#, 403),
        ("POST /subjects/a-key/versions", int, 403),
        ("POST /subjects/a-b-value", int, 403),
        ("POST /compatibility/subjects/a-b-value/versions", int, 403),
        ("GET /schemas/ids/3?subject=a-value", "", 403),
        ("GET /schemas/ids/3/schema", "", 403),
        ("GET /subjects/a-b-value/versions/1", "", 403),
        ("GET /subjects/missing/versions/1", "", 403),
        ("DELETE /subjects/c-value", "", 403),
        ("PUT /mode/c-value", "", 403),
    ] {
        let request = request.replacen(" /", " /schema-registry/", 1);
        let answer = tiebeam_testkit::http_request(file.http, &request, &headers, body);
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {status}")) && !answer.contains("a-b-value"),
            "{request}: {answer}"
        );
    }
}
