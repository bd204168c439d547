//! Tests `tiebeam actor` against a real node.

use std::io::{BufRead, BufReader};
use std::process::{Command, Output, Stdio};

use tiebeam_api::ActorView;
use tiebeam_node::wire::Role;
use tiebeam_testkit::Site;

use crate::EXE;

#[test]
fn actors_are_listed_suspended_traced_and_killed() {
    let site = Site::new();
    let file = site.node(1, Role::Core);
    let _node = site.start(&file.text());
    let command = |arguments: &[&str]| {
        let mut command = Command::new(EXE);
        command.arg("actor").args(arguments).env("TIEBEAM_NODE", file.http.to_string());
        command
    };
    let run_command = |arguments: &[&str]| {
        let Output { status, stdout, stderr } = command(arguments).output().unwrap();
        (status.code().unwrap(), String::from_utf8(stdout).unwrap() + &String::from_utf8(stderr).unwrap())
    };
    let (_, actors) = run_command(&["tree", "--output", "json"]);
    let actors: Vec<ActorView> = actors.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    let engine = actors.iter().find(|actor| actor.kind.ends_with("::Engine")).unwrap();
    let pid = &*engine.pid;
    let root = engine.parent.as_deref().unwrap();
    let (_, tree) = run_command(&["tree", "--of", "core-1"]);
    let line = |start: &str| tree.lines().any(|line| line.starts_with(start));
    assert!(line(&format!("|     {root} ")) && line(&format!("|       {pid} ")), "{tree}");
    assert!(run_command(&["top", "--count", "1", "--by", "queue"]).1.lines().count() == 3, "a header and one actor");

    let task = &actors.iter().find(|actor| actor.kind.ends_with("::SupervisedTask")).unwrap().pid;
    let refusal = format!("error: <{task}> is one of the node's own tasks, which can't be suspended\n");
    assert_eq!(run_command(&["suspend", task]), (1, refusal));
    assert_eq!(run_command(&["suspend", pid]), (0, String::new()));
    assert!(run_command(&["info", pid]).1.contains("suspended"));
    assert_eq!(run_command(&["resume", pid]), (0, String::new()));
    let nothing = format!("error: {pid} doesn't report its state; hint: implement its format_status\n");
    assert_eq!(run_command(&["state", pid]), (1, nothing));

    let mut trace = command(&["trace", pid]).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(trace.stdout.take().unwrap()).lines().map(Result::unwrap);
    std::thread::scope(|scope| {
        let first = scope.spawn(|| lines.next().unwrap());
        // A suspension is a signal, which appears in the trace as soon as that has begun.
        while !first.is_finished() {
            assert_eq!(run_command(&["resume", pid]), (0, String::new()));
        }
        assert!(first.join().unwrap().contains("signal"));
    });
    assert_eq!(run_command(&["kill", pid]), (0, String::new()));
    assert!(lines.last().unwrap().ends_with("ended    killed"));
    assert!(trace.wait().unwrap().success());
    // The restart is counted for the engine and for each supervisor above it, and only the engine has failed.
    let (_, tree) = run_command(&["tree"]);
    let cells = |line: &str| line.split('|').map(|cell| cell.trim().to_owned()).collect::<Vec<_>>();
    let restarted = tree.lines().map(cells).filter(|cells| cells.get(9).is_some_and(|restarts| restarts == "1"));
    let restarted: Vec<_> = restarted.map(|cells| (cells[2].clone(), cells[10].ends_with(" killed"))).collect();
    let expected =
        [("workflows", false), ("engines", false), ("0", true)].map(|(name, failed)| (name.to_owned(), failed));
    assert_eq!(restarted, expected, "{tree}");
    assert_eq!(run_command(&["kill", pid]), (1, format!("error: there is no actor <{pid}>\n")));
    let no_pid = "error: \"engine\" is not a pid: expected node, incarnation and serial, as in n1.i3.42\n";
    assert_eq!(run_command(&["info", "engine"]), (1, no_pid.to_owned()));
    assert_eq!(run_command(&["tree", "--of", "core-9"]), (1, "error: there is no node \"core-9\"\n".to_owned()));
}
