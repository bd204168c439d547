//! Tests topics from the command line and over HTTP, against real nodes.

use std::io::{BufRead, BufReader, Write};
use std::process::{Command, Output, Stdio};

use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Process, Site};

use crate::EXE;
use crate::health::until_qa;

/// Runs `tiebeam topic` against a node with this standard input; returns its status and all that it wrote.
pub(crate) fn topic_with(file: &NodeFile, arguments: &[&str], input: &[u8]) -> (i32, String) {
    let mut command = Command::new(EXE);
    command.arg("topic").args(arguments).env("TIEBEAM_NODE", file.http.to_string());
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    // A command that refuses its arguments doesn't read its input.
    let _ = child.stdin.take().unwrap().write_all(input);
    let Output { status, stdout, stderr } = child.wait_with_output().unwrap();
    (status.code().unwrap(), String::from_utf8(stdout).unwrap() + &String::from_utf8(stderr).unwrap())
}

fn topic(file: &NodeFile, arguments: &[&str]) -> (i32, String) {
    topic_with(file, arguments, b"")
}

/// A core node, and an edge node that holds no records.
fn core_and_edge(site: &Site) -> ([NodeFile; 2], [Process; 2]) {
    let core = site.node(1, Role::Core);
    let mut edge = site.node(2, Role::Edge);
    edge.cores.clone_from(&core.cores);
    let nodes = [site.start(&core.text()), site.start(&edge.text())];
    ([core, edge], nodes)
}

/// Fails if what an editor adds to a file became part of a key or a value.
#[test]
fn lines_saved_on_windows_become_the_same_records() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    file.run_ok(&["topic", "create", "orders"]);
    let windows = "\u{feff}ada:pear\r\n\r\n";
    for saved in [windows.into(), windows.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>()] {
        let written = topic_with(&file, &["produce", "orders", "--key-separator", ":"], &saved);
        assert_eq!(written, (0, "1 records written to orders\n".to_owned()));
    }
    let (_, records) = topic(&file, &["consume", "orders", "--output", "json"]);
    assert_eq!(records.matches(r#""key":"ada","value":"pear""#).count(), 2, "{records}");
    assert_eq!(topic_with(&file, &["produce", "orders", "--raw"], b"a\r\n\n").0, 0);
    assert_eq!(topic(&file, &["consume", "orders", "--from", "2"]), (0, "a\r\n\n".to_owned()));
}

/// Fails if a record is lost or changed between two terminals, or can only be read on a node that stores it.
#[test]
fn lines_written_through_one_node_are_read_through_another() {
    let site = Site::new();
    let ([core, edge], _nodes) = core_and_edge(&site);
    let created = core.run_ok(&["topic", "create", "orders", "--partitions", "3", "--output", "json"]);
    assert!(created.starts_with(r#"{"topic":"orders","partitions":3,"replicas":1,"#), "{created}");
    let lines = b"ada:one:apple\nbob:\xff\n\xc3\xbc:\nada:two\n";
    let produce = ["produce", "orders", "--key-separator", ":", "--header", "from=shop"];
    assert_eq!(topic_with(&edge, &produce, lines), (0, "4 records written to orders\n".to_owned()));

    for file in [&core, &edge] {
        let (code, printed) = topic(file, &["consume", "orders", "--output", "json"]);
        assert_eq!(code, 0, "{printed}");
        let records: Vec<serde_json::Value> = printed.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        let of = |key: &str| records.iter().filter(|record| record["key"] == key).collect::<Vec<_>>();
        let values: Vec<_> = of("ada").iter().map(|record| record["value"].clone()).collect();
        assert_eq!(values, ["one:apple", "two"], "order of a key");
        assert_eq!(of("bob")[0]["value"]["hex"], "ff");
        assert_eq!(of("\u{fc}")[0]["value"], "");
        assert_eq!(of("bob")[0]["headers"][0]["name"], "from");
        assert!(of("bob")[0]["timestamp_ms"].as_i64().unwrap() > 0);
        assert_eq!(records.len(), 4);
    }
    let (_, described) = topic(&edge, &["describe", "orders", "--output", "json"]);
    let ends = described.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    assert_eq!(ends.map(|partition| partition["end_offset"].as_u64().unwrap()).sum::<u64>(), 4);
}

/// Fails if a waiting reader misses a record, or if `--from` starts at the wrong position.
#[test]
fn records_are_followed_and_read_from_an_offset() {
    let site = Site::new();
    let ([core, edge], _nodes) = core_and_edge(&site);
    core.run_ok(&["topic", "create", "log"]);
    let numbers: String = (0..2_500).map(|n| format!("{n}\n")).collect();
    assert_eq!(topic_with(&core, &["produce", "log"], numbers.as_bytes()).0, 0);
    assert_eq!(topic(&core, &["consume", "log"]), (0, numbers.clone()), "all, in order, over several pages");
    assert_eq!(topic(&core, &["consume", "log", "--from", "2498"]), (0, "2498\n2499\n".to_owned()));
    assert_eq!(topic(&core, &["consume", "log", "--from", "0:7", "--count", "2"]), (0, "7\n8\n".to_owned()));
    assert_eq!(topic(&core, &["consume", "log", "--from", "end"]), (0, String::new()));

    let mut follow = Command::new(EXE);
    follow.args(["topic", "consume", "log", "--from", "2499", "--follow"]).env("TIEBEAM_NODE", edge.http.to_string());
    let mut follow = follow.stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(follow.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "2499");
    assert_eq!(topic_with(&core, &["produce", "log"], b"new\n").0, 0);
    assert_eq!(lines.next().unwrap().unwrap(), "new");
    follow.kill().unwrap();
    follow.wait().unwrap();
}

/// Fails if a topic that is created again shows the records of the deleted one, or if a deleted one comes back with its
/// node.
#[test]
fn deleted_topic_is_gone_with_its_records() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let node = site.start(&file.text());
    file.run_ok(&["topic", "create", "orders", "--partitions", "2"]);
    assert_eq!(topic_with(&file, &["produce", "orders"], b"old\n").0, 0);
    assert_eq!(topic(&file, &["delete", "orders"]), (0, "topic orders is deleted\n".to_owned()));
    for _ in 0..2 {
        node.until("partition of a deleted topic removed");
    }
    let missing = "error: there is no topic \"orders\"; hint: tiebeam topic create orders\n";
    for command in ["consume", "describe", "delete"] {
        assert_eq!(topic(&file, &[command, "orders"]), (1, missing.to_owned()), "{command}");
    }
    file.run_ok(&["topic", "create", "orders"]);
    assert_eq!(topic(&file, &["consume", "orders"]), (0, String::new()));
    assert_eq!(topic_with(&file, &["produce", "orders"], b"new\n").0, 0);
    assert!(node.stop().success());

    let _node = site.start(&file.text());
    assert_eq!(file.run_ok(&["topic", "consume", "orders"]), "new\n");
    assert_eq!(file.run_ok(&["topic", "list", "--output", "json"]).lines().count(), 1);
}

/// Fails if an invalid argument is reported late, without a clear reason, or after a part of the work.
#[test]
fn invalid_requests_are_refused_with_the_reason() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    file.run_ok(&["topic", "create", "orders", "--partitions", "2"]);
    for (arguments, reason) in [
        (&["create", "or/ders"][..], "topic name \"or/ders\" is not valid"),
        (
            &["create", "a", "--partitions", "1001"],
            "topic a can't have 1001 partitions: the allowed range is 1 to 1000",
        ),
        (&["create", "a", "--replicas", "2"], "topic a can't have 2 replicas: the cluster has 1 core node"),
        (&["create", "orders", "--partitions", "3"], "topic orders exists with 2 partitions"),
        (&["consume", "orders", "--from", "start"], "\"start\" is not a position in a topic, expected beginning, end"),
        (&["consume", "orders", "--partition", "2"], "topic orders has no partition 2: it has 2, counted from 0"),
        (&["produce", "orders", "--partition", "2"], "topic orders has no partition 2: it has 2, counted from 0"),
        (&["produce", "nothing"], "there is no topic \"nothing\"; hint: tiebeam topic create nothing"),
        (&["produce", "orders", "--key-separator", "|"], "line 1 has no key separator \"|\""),
    ] {
        let (code, printed) = topic_with(&file, arguments, b"line\n");
        assert!(code == 1 && printed.starts_with("error: ") && printed.contains(reason), "{arguments:?}: {printed}");
    }
    // Lines are sent as they are read, so the first one may be stored already. The error then reports that.
    let large = [&b"small\n"[..], &vec![b'x'; 1_100_000], b"\n"].concat();
    let (code, printed) = topic_with(&file, &["produce", "orders"], &large);
    assert!(code == 1 && printed.contains("can't be published to orders: record takes 1100"), "{printed}");
    let kept = if printed.contains("lines from 2 on are not acknowledged") { "small\n" } else { "" };
    assert_eq!(topic(&file, &["consume", "orders"]), (0, kept.to_owned()), "{printed}");
}

/// Fails if a limit is accepted without taking effect, or if an option changes a limit that it doesn't name.
#[test]
fn limits_that_are_named_take_effect_and_a_halt_is_reported() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    let run = |line: &str| topic(&file, &line.split(' ').collect::<Vec<_>>());
    for (create, alter, keeps) in [
        ("m --storage memory --max-bytes 200MB", "m --max-age 7d", "200MB a partition, 7d"),
        ("a --compact --preset development", "a --set segment.ms=1h", "3MiB a partition, last record of each key"),
        ("b --compact", "b --max-age 2d --set segment.ms=1h", "2d, last record of each key"),
        ("c --compact --max-age 3d", "c --compact --set segment.ms=1h", "3d, last record of each key"),
        ("h --max-bytes 1MiB --when-full halt", "h --max-age 9d", "1MiB a partition, 9d"),
    ] {
        assert_eq!((run(&format!("create {create}")).0, run(&format!("alter {alter}")).0), (0, 0), "{create}");
        let list = run("list").1;
        assert!(list.contains(keeps), "{create}: {list}");
    }
    let refused = run("create b --storage memory").1;
    assert!(refused.contains("another value of storage; hint: it can't be changed"), "{refused}");

    let qa = || {
        let qa =
            Command::new(EXE).args(["qa", "--section", "topics"]).env("TIEBEAM_NODE", file.http.to_string()).output();
        String::from_utf8(qa.unwrap().stdout).unwrap()
    };
    for _ in 0..2 {
        assert!(!run("describe h").1.contains("is full") && !qa().contains("refuses records"));
        assert_eq!(topic_with(&file, &["produce", "h"], &vec![b'x'; 600_000]).0, 0);
    }
    assert!(run("describe h").1.contains("partition is full: it has reached its limit of 1048576 bytes"));
    until_qa(&file, "topics", 1, "h refuses records in 1 of 1 partitions");
}

/// Fails if a change of one setting resets another, or if a refused one changes anything.
#[test]
fn settings_change_one_by_one_and_survive_a_restart() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let node = site.start(&file.text());
    let run = |line: &str| topic(&file, &line.split(' ').collect::<Vec<_>>());
    let set = || {
        let all = run("settings audit --output json").1;
        let all = all.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
        let set = all.filter(|of| of["is_set"] == true).map(|of| format!("{}={}", of["name"], of["value"]));
        set.collect::<Vec<_>>().join(" ").replace('"', "")
    };
    for _ in 0..2 {
        assert_eq!(run("create audit --preset compliance --max-bytes 2GB --set segment.ms=1h").0, 0);
    }
    assert_eq!(set(), "retention.bytes=2000000000 segment.bytes=1073741824 segment.ms=3600000 when.full=halt");
    assert_eq!(run("alter audit --max-age 1s --set max.message.bytes=5MB --reset segment.bytes").0, 0);
    for (line, reason) in [
        ("create audit --set segment.ms=2h", "topic audit exists with another value of segment.ms"),
        ("create cold --directory cold", "node 1 has no directory \"cold\""),
        ("alter audit --set storage=memory", "setting storage can't be changed after the topic is created"),
        ("alter audit --set segment.ms=5 --set segment.msec=5", "setting \"segment.msec\" is not supported"),
        ("alter audit --partitions 2 --max-bytes 1KB", "expected a number from 1048576"),
        ("alter audit --reset retention.bytes", "when.full=halt needs a size limit"),
    ] {
        let (code, printed) = run(line);
        assert!(code == 1 && printed.contains(reason), "{line}: {printed}");
    }
    assert!(node.stop().success());

    let _node = site.start(&file.text());
    let others = "segment.ms=3600000 when.full=halt";
    assert_eq!(set(), format!("max.message.bytes=5000000 retention.bytes=2000000000 retention.ms=1000 {others}"));
    assert!(run("alter audit --max-bytes 3GB --output json").1.contains("\"partitions\":1,"));
    assert_eq!(set(), format!("max.message.bytes=5000000 retention.bytes=3000000000 {others}"));
}

#[test]
fn alter_names_the_limits_that_it_removes_unless_it_keeps_them() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    let run = |line: &str| {
        let (code, printed) = file.tiebeam(&line.split(' ').collect::<Vec<_>>());
        assert_eq!(code, 0, "{line}: {printed}");
        printed
    };
    run("topic create prices --compact --max-age 7d");
    let kept = run("topic alter prices --max-bytes 1GB --keep-limits");
    assert!(kept.contains("1GB a partition, 7d, last record of each key") && !kept.contains("warning"), "{kept}");
    assert!(!run("topic alter prices --partitions 2").contains("warning"));
    let replaced = run("topic alter prices --max-bytes 2GB");
    assert!(replaced.contains("warning: this removes the age limit of 7d and compaction from"), "{replaced}");
    assert!(!run("topic alter prices --max-bytes 3GB").contains("warning"));
    assert!(run("topic alter prices").contains("warning: this removes the size limit of 3GB a partition from"));
}
