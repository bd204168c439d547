//! Follows `docs/guides/services.md` on `tiebeam dev`, as far as it needs no Docker.

use std::process::Command;

use tiebeam_testkit::Process;

use crate::EXE;

const GUIDE: &str = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/services.md"));
const PROGRAM: &str = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "configs/services/greeter.py"));
const DEPLOYMENT: &str = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "configs/services/greeter.toml"));

#[test]
fn guide_shows_the_examples_of_the_repository() {
    for example in
        [PROGRAM, DEPLOYMENT, include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "configs/services/web.toml"))]
    {
        assert!(GUIDE.contains(&format!("\n{example}```")), "{example}");
    }
}

#[test]
fn guide_shows_the_files_that_the_hosting_suite_deploys() {
    let read = |path: &str| std::fs::read_to_string(format!("{}{path}", env!("CARGO_WORKSPACE_DIR"))).unwrap();
    for name in ["site.toml", "lab.toml", "redis.toml", "redis.sh", "catalog.toml", "shop.toml"] {
        let example = read(&format!("configs/services/{name}"));
        assert!(GUIDE.contains(&format!("\n{example}```")), "{example}");
    }
}

#[test]
fn python_program_is_called_updated_rolled_back_and_woken() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("greeter.py"), PROGRAM).unwrap();
    let dev = Process::run(Command::new(EXE).args(["dev", "--free-ports", "--cores", "1"]).current_dir(&dir));
    dev.until("Ctrl-C stops all nodes");
    let status = Command::new(EXE).args(["dev", "status"]).current_dir(&dir).output().unwrap();
    let status = String::from_utf8(status.stdout).unwrap();
    let node = status.split_whitespace().find(|word| word.starts_with("http://")).unwrap();
    let run = |arguments: &[&str]| {
        let output = Command::new(EXE).args(arguments).env("TIEBEAM_NODE", node).current_dir(&dir).output().unwrap();
        (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    let expect = |arguments: &[&str], expected: Result<&str, &str>| {
        let (is_ok, printed) = run(arguments);
        let (Ok(text) | Err(text)) = expected;
        assert!(is_ok == expected.is_ok() && printed.contains(text), "{arguments:?}: {printed}");
    };
    let apply = |deployment: &str, expected| {
        std::fs::write(dir.path().join("greeter.toml"), deployment).unwrap();
        expect(&["deploy", "apply", "greeter.toml"], expected);
    };
    let call = |request, expected| expect(&["service", "call", "greeter", request], expected);
    let ada = r#"{"name": "Ada"}"#;

    call(ada, Err("there is no deployment \"greeter\""));
    apply(DEPLOYMENT, Ok("greeter: version 1 runs with 2 instances"));
    call(ada, Ok("\"Hello, Ada! This is instance "));
    call("{}", Err("the request needs a name"));
    call("Ada", Err("refuses the request"));

    apply(&DEPLOYMENT.replace("Hello", "Welcome"), Ok("greeter: version 2 runs with 2 instances"));
    // On a busy machine, Python takes longer to start and fail than an instance takes by default to count as healthy.
    apply(
        &DEPLOYMENT.replace("GREETING = \"Hello\"", "[update]\nhealthy_after = \"30s\""),
        Err("rolled back to version 2"),
    );
    call(ada, Ok("\"Welcome, Ada!"));
    expect(&["deploy", "roll-back", "greeter", "1"], Ok("greeter: version 1 runs with 2 instances"));
    call(ada, Ok("\"Hello, Ada!"));

    expect(&["node", "drain", "edge-3"], Err("there is no node \"edge-3\""));
    expect(&["node", "drain", "edge-1", "--wait"], Ok("node edge-1 is drained"));
    assert!(!run(&["deploy", "status", "greeter"]).1.contains("edge-1"));
    expect(&["node", "drain", "edge-1", "--cancel"], Ok("node edge-1 may run instances again"));

    expect(&["deploy", "scale", "greeter", "0"], Ok("0 instances"));
    call(ada, Err("its count is 0"));
    let scale = GUIDE.split("```").find_map(|block| block.strip_prefix("toml\n[scale]")).unwrap();
    apply(&format!("{}[scale]{scale}", DEPLOYMENT.replace("count = 2", "")), Ok("0 instances"));
    call(ada, Ok("\"Hello, Ada! This is instance 0.\"\n"));
}
