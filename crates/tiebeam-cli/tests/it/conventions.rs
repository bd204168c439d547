//! Tests what all commands have in common: global options, formats of output, and where errors go.

use std::process::Command;

use serde_json::{Value, json};
use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Process, Site};

use crate::EXE;

fn single_node(site: &Site) -> (NodeFile, Process) {
    let file = site.node(1, Role::Core);
    let node = site.start(&file.text());
    (file, node)
}

fn json_lines(file: &NodeFile, arguments: &[&str], field: &str) -> Vec<Value> {
    file.run_ok(arguments).lines().map(|line| serde_json::from_str::<Value>(line).unwrap()[field].take()).collect()
}

fn agent() -> ureq::Agent {
    ureq::Agent::config_builder().proxy(None).build().into()
}

#[test]
fn node_and_output_work_before_and_after_the_command() {
    let site = Site::new();
    let (file, _node) = single_node(&site);
    file.run_ok(&["kv", "put", "a", "1"]);
    // The environment names an address at which no node listens.
    let elsewhere = NodeFile { http: (file.http.ip(), 1).into(), ..file.clone() };
    let at = file.http.to_string();
    for arguments in
        [["--node", &at, "--output", "json", "kv", "get", "a"], ["kv", "get", "a", "--node", &at, "--output", "json"]]
    {
        assert_eq!(json_lines(&elsewhere, &arguments, "value"), ["1"]);
    }
    assert_eq!(json_lines(&file, &["kv", "list", "a", "--output", "json"], "key"), ["a"]);
    assert!(file.run_ok(&["kv", "list", "a", "--output", "table"]).starts_with("| key "));
    assert_eq!(json_lines(&file, &["--output", "json", "cluster", "members"], "name"), ["core-1"]);
    let (code, refused) = file.tiebeam(&["--node", &at, "completions", "bash"]);
    assert!(code == 2 && refused.contains("this command has no option --node"), "{refused}");
}

#[test]
fn spellings_of_other_tools_work() {
    let site = Site::new();
    let (file, _node) = single_node(&site);
    file.run_ok(&["topic", "create", "orders"]);
    for arguments in
        [&["-o", "json", "topic", "list"][..], &["topic", "list", "-o", "json"], &["topic", "-ojson", "list"]]
    {
        assert_eq!(json_lines(&file, arguments, "topic"), ["orders"]);
    }
    assert_eq!(json_lines(&file, &["status", "-o", "json"], "nodes"), [json!({ "up": 1, "total": 1 })]);
    file.expect(&["status"], 0, "1 of 1 nodes are up");
    file.expect(&["topic", "status", "orders"], 0, "| partition ");
    file.expect(&["route", "status", "none"], 1, "there is no route");

    for value in ["1", "2"] {
        file.run_ok(&["config", "set", "rate", value]);
    }
    file.run_ok(&["config", "rollback", "rate", "1"]);
    assert_eq!(file.run_ok(&["config", "get", "rate"]), "1\n");
}

#[test]
fn secret_is_stored_as_typed_and_listed_without_its_value() {
    let site = Site::new();
    let (file, _node) = single_node(&site);
    for value in ["1.10", "null", "{\"a\":  1}", "-sesame"] {
        file.run_ok(&["secret", "set", "shop/key", "--", value]);
        assert_eq!(file.run_ok(&["config", "get", "tiebeam/secrets/shop/key"]).trim(), json!(value).to_string());
    }
    std::fs::write(site.path("key.txt"), " sesame\n\n").unwrap();
    let mut piped = Command::new(EXE);
    piped.args(["secret", "set", "tiebeam/secrets/shop/key", "--node", &file.http.to_string()]);
    assert!(piped.stdin(std::fs::File::open(site.path("key.txt")).unwrap()).output().unwrap().status.success());
    assert_eq!(json_lines(&file, &["secret", "show", "shop/key", "-o", "json"], "value"), [" sesame\n"]);
    file.expect(&["secret", "set", "shop/key", ""], 1, "is empty, so nothing is stored");

    for format in ["table", "json"] {
        let listed = file.expect(&["secret", "list", "-o", format], 0, "tiebeam/secrets/shop/key");
        assert!(!listed.contains("sesame"), "{listed}");
    }
    file.run_ok(&["user", "set", "olga", "--role", "operator"]);
    let token = file.run_ok(&["user", "token", "olga"]);
    file.expect(&["--token", token.trim(), "secret", "list"], 1, "need the role administrator");

    file.expect(&["secret", "delete", "shop/key"], 0, "is deleted");
    file.expect(&["secret", "delete", "shop/key"], 1, "there is no secret");
}

#[test]
fn settings_are_listed_by_path_and_node() {
    let site = Site::new();
    let (file, _node) = single_node(&site);
    for (path, value) in [("limits/rate", "1"), ("limits-old", "2"), ("gone", "3")] {
        file.run_ok(&["config", "set", path, value]);
    }
    file.run_ok(&["config", "set", "limits/rate", "4", "--of", "core-1"]);
    file.run_ok(&["config", "unset", "gone"]);
    let list = |more: &[&str]| json_lines(&file, &[&["config", "list", "--output", "json"], more].concat(), "value");
    assert_eq!(list(&[]), [2, 1, 4]);
    assert_eq!(list(&["limits"]), [1, 4]);
    assert_eq!(list(&["--of", "core-1"]), [4]);
}

#[test]
fn unreadable_setting_is_skipped_and_named() {
    let site = Site::new();
    let (file, _node) = single_node(&site);
    let key = "tables/settings/rows/all%2Ftiebeam%2Falerts%2Frules%2Fbad";
    file.run_ok(&["config", "set", "limits/rate", "1"]);
    file.run_ok(&["kv", "put", key, "junk"]);
    let printed = file.run_ok(&["config", "list"]);
    assert!(printed.contains("limits/rate") && printed.contains(key), "{printed}");
    assert!(file.run_ok(&["alerts", "rules"]).contains("alert rule bad can't be read"));
    file.run_ok(&["kv", "delete", key]);
}

#[test]
fn duration_out_of_range_is_refused_by_its_flag() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    for [group, command, flag] in [["chaos", "start", "--lasts"], ["service", "register", "--ttl"]] {
        for value in ["500ms", "25h"] {
            let (code, printed) = file.tiebeam(&[group, command, flag, value]);
            assert!(code == 2 && printed.contains(flag) && printed.contains("not between 1s and"), "{printed}");
        }
    }
}

/// Fails if a page that ends at the limit on its size looked like the last one, or if an error were among the changes
/// that a script reads.
#[test]
fn page_says_that_more_follow_and_watch_reports_compaction_as_an_error() {
    let site = Site::new();
    let (file, _node) = single_node(&site);
    file.run_ok(&["kv", "put", "a", "1"]);
    let url = |path: &str| format!("http://{}/api/kv{path}", file.http);
    // More than the 32 MiB of changes that are kept.
    for number in 0..42 {
        agent().put(url(&format!("/k{}", number % 7))).send("x".repeat(1_000_000)).unwrap();
    }
    let more = |query: &str| {
        let mut answer = agent().get(url(query)).call().unwrap();
        serde_json::from_reader::<_, Value>(answer.body_mut().as_reader()).unwrap()["more"].take()
    };
    let queries = ["?prefix=k", "?prefix=k&after=k4&limit=1", "?prefix=k&after=k5&limit=1", "?prefix=none"];
    assert_eq!(queries.map(more), [true, true, false, false]);

    let watch = ["kv", "watch", "a", "--after", "0", "--node", &file.http.to_string()];
    let output = Command::new(EXE).args(watch).output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.code() == Some(1) && error.contains("were compacted"), "{error}");
    assert_eq!(output.stdout, b"");
}

#[test]
fn empty_input_starts_no_workflow_and_errors_do_not_control_the_terminal() {
    let site = Site::new();
    let (file, _node) = single_node(&site);
    let write = |name: &str, text: &str| {
        std::fs::write(site.path(name), text).unwrap();
        site.path(name).display().to_string()
    };
    let fails = json!({ "StartAt": "A", "States": { "A": { "Type": "Fail", "ErrorPath": "$.error" } } });
    file.run_ok(&["workflow", "deploy", &write("fails.json", &fails.to_string())]);
    for empty in [format!("@{}", write("empty.json", "\n")), String::new()] {
        let (code, refused) = file.tiebeam(&["workflow", "start", "fails", "--id", "one", "--input", &empty]);
        assert!(code == 1 && refused.contains("is empty, expected JSON"), "{refused}");
    }
    let start = ["workflow", "start", "fails", "--id", "one", "--input", r#"{"error": "\u001b[2J"}"#];
    file.run_ok(&start);
    let (_, ended) = file.tiebeam(&[&start[..], &["--wait"]].concat());
    for table in [ended, file.run_ok(&["workflow", "list"]), file.run_ok(&["dead-letter", "list"])] {
        assert!(table.contains(r"\u001b[2J") && !table.contains('\x1b'), "{table:?}");
    }
}
