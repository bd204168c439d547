//! Tests `tiebeam config` against a real node.

use std::process::{Command, Output};

use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Site};

use crate::EXE;

#[test]
fn settings_are_set_validated_and_rolled_back() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    let run_command = |arguments: &[&str]| {
        let mut command = Command::new(EXE);
        command.arg("config").args(arguments).env("TIEBEAM_NODE", file.http.to_string()).env("USER", "ann");
        let Output { status, stdout, stderr } = command.output().unwrap();
        (status.code().unwrap(), String::from_utf8(stdout).unwrap() + &String::from_utf8(stderr).unwrap())
    };
    let done = |text: &str| (0, format!("{text}\n"));
    assert_eq!(run_command(&["require", "limits", r#"{"type":"integer","minimum":1}"#]), (0, String::new()));
    assert_eq!(run_command(&["set", "limits/rate", "10"]), done("1"));
    assert_eq!(run_command(&["set", "limits/rate", "20"]), done("2"));
    assert_eq!(run_command(&["set", "limits/rate", "30", "--of", "core-1"]), done("1"));
    let (code, refused) = run_command(&["set", "limits/rate", "many"]);
    assert!(code == 1 && refused.contains(r#"limits/rate can't be "many""#), "{refused}");
    assert_eq!(run_command(&["roll-back", "limits/rate", "1"]), done("3"));
    assert_eq!(run_command(&["get", "limits/rate"]), done("10"));
    assert_eq!(run_command(&["get", "limits/rate", "--of", "core-1"]), done("30"));
    let (_, versions) = run_command(&["versions", "limits/rate"]);
    assert!(versions.lines().count() == 3 && versions.contains(r#""by":"ann""#), "{versions}");
    assert_eq!(run_command(&["unset", "limits/rate"]), done("4"));
    assert_eq!(run_command(&["get", "limits/rate"]), (1, "error: there is no setting \"limits/rate\"\n".to_owned()));
    assert_eq!(run_command(&["roll-back", "limits/rate", "1", "--of", "core-1"]), done("2"), "the current version");
}

#[test]
fn value_comes_from_memory_with_a_warning_if_no_majority_answers() {
    let site = Site::new();
    let core = site.node(1, Role::Core);
    let edge = NodeFile { cores: core.cores.clone(), ..site.node(2, Role::Edge) };
    let core_process = site.start(&core.text());
    let _edge_process = site.start(&edge.text());
    edge.run_ok(&["config", "set", "limits/rate", "10"]);
    drop(core_process);
    let warning =
        format!("warning: no majority answers; this value is in effect on {}, and may be outdated", edge.http);
    assert_eq!(edge.run_ok(&["config", "get", "limits/rate"]), format!("10\n{warning}\n"));
    let ask = |node| ureq::get(format!("http://{}/api/live-config/limits/rate?node={node}", edge.http)).call();
    assert!(ask("edge-2").is_ok() && matches!(ask("core-1"), Err(ureq::Error::StatusCode(404))));
}

/// Fails if a version becomes a number, or a number becomes text against its schema, without a note.
#[test]
fn values_are_stored_as_typed_or_with_a_note() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    let run_command = |arguments: &[&str]| {
        let command =
            Command::new(EXE).arg("config").args(arguments).env("TIEBEAM_NODE", file.http.to_string()).output();
        let Output { stdout, stderr, .. } = command.unwrap();
        (String::from_utf8(stdout).unwrap(), String::from_utf8(stderr).unwrap())
    };
    let set_and_get = |path: &str, typed: &str| {
        let (version, note) = run_command(&["set", path, typed]);
        assert!(version.trim().parse::<u64>().is_ok(), "{typed}: {note}");
        (run_command(&["get", path]).0.trim_end().to_owned(), note)
    };
    for typed in ["-5", "9007199254740993", "true"] {
        assert_eq!(set_and_get("app/any", typed), (typed.to_owned(), String::new()));
    }
    let (version, note) = set_and_get("app/any", "1.10");
    assert_eq!(version, r#""1.10""#);
    assert_eq!(note, "note: app/any: 1.10 is kept as text; the number is written 1.1\n");
    run_command(&["require", "app/version", r#"{"type":"string"}"#]);
    assert_eq!(
        set_and_get("app/version", "2"),
        (r#""2""#.to_owned(), "note: app/version: 2 is kept as text, which the schema wants\n".to_owned())
    );
    run_command(&["require", "app/rate", r#"{"type":"number"}"#]);
    let (rate, note) = set_and_get("app/rate", "1.10");
    assert!(rate == "1.1" && note.contains("1.10 is kept as the number 1.1, which the schema wants"), "{rate} {note}");
}

#[test]
fn cluster_is_listed_and_a_sole_leader_does_not_step_down() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let node = site.start(&file.text());
    node.until("group founded group=g1");
    let run_command = |arguments: &[&str]| {
        let output = Command::new(EXE)
            .arg("cluster")
            .args(arguments)
            .env("TIEBEAM_NODE", file.http.to_string())
            .output()
            .unwrap();
        assert!(output.status.success());
        String::from_utf8(output.stdout).unwrap()
    };
    assert_eq!(run_command(&["step-down"]), "");
    assert!(run_command(&["members"]).contains("| 1  | core-1 | core |"), "{}", run_command(&["members"]));
    let status = run_command(&["status"]);
    assert!(status.contains("| meta") && status.contains("workflow/15"), "{status}");
}
