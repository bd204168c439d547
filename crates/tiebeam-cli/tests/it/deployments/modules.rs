//! Deploys WebAssembly modules, which are written in the text format, to stock nodes.

use std::process::Command;

use tiebeam_api::BackupJobView;
use tiebeam_api::deployment::MODULE_BYTES_MAX;
use tiebeam_testkit::{Process, poll_until};
use tiebeam_wasm::testkit::Counter;

use crate::EXE;
use crate::cluster::Cluster;

const FILE: &str = "name = \"talk\"\n[update]\nhealthy_after = \"0s\"\n[module]\nfile = \"counter.wasm\"\n";

impl Cluster {
    /// Applies a module, with `more` at the end of the table `[module]`.
    #[track_caller]
    fn apply_module(&self, module: &[u8], more: &str, code: i32, text: &str) {
        self.apply_file(module, &format!("{FILE}{more}"), code, text);
    }

    #[track_caller]
    fn apply_file(&self, module: &[u8], file: &str, code: i32, text: &str) {
        std::fs::write(self.site.path("counter.wasm"), module).unwrap();
        std::fs::write(self.site.path("talk.toml"), file).unwrap();
        self.expect(&["deploy", "apply", self.site.path("talk.toml").to_str().unwrap()], code, text);
    }

    #[track_caller]
    fn call(&self, request: &str, code: i32, text: &str) {
        self.expect(&["service", "call", "talk", request], code, text);
    }
}

#[test]
fn module_keeps_its_state_through_upgrades_failed_ones_and_a_rollback() {
    let cluster = Cluster::for_deployments(1, 1, "");
    cluster.apply_module(&Counter::version(1).module(), "", 0, "talk: version 1 runs with 1 instance");
    cluster.call("\"add\"", 0, "[1,1]");
    cluster.call("\"nothing\"", 1, "no such call");
    cluster.apply_module(&Counter::version(2).module(), "", 0, "talk: version 2 runs with 1 instance");
    cluster.call("\"add\"", 0, "[2,2]");

    let refuses = Counter { refuses_from: Some(2), ..Counter::version(3) }.module();
    cluster.apply_module(&refuses, "", 1, "version 3 of talk was rolled back to version 2");
    cluster.expect(&["deploy", "status", "talk"], 0, "can't be migrated: too high");
    cluster.apply_module(&refuses[..refuses.len() - 9], "", 1, "the module can't be used: it isn't valid");
    cluster.apply_module(b"(module)", "", 1, "it isn't a WebAssembly module in the binary format");
    cluster.call("\"add\"", 0, "[3,2]");

    cluster.expect(&["deploy", "roll-back", "talk"], 0, "talk: version 1 runs");
    cluster.call("\"add\"", 0, "[4,1]");
    cluster.expect(&["deploy", "logs", "talk"], 0, "v2: tiebeam: upgraded actors: 1;");
    let metrics = cluster.get(1, "/metrics");
    for metric in ["module_actors{deployment=\"talk\"} 1", "upgraded_actors_total 2", "failed_upgrades_total 2"] {
        assert!(metrics.contains(&format!("tiebeam_agent_{metric}\n")), "{metrics}");
    }
    cluster.expect(&["deploy", "delete", "talk"], 0, "talk is deleted");
    assert!(!cluster.get(0, "/api/kv?prefix=tiebeam/deployments/").contains("talk"));
}

#[test]
fn version_that_crashes_is_rolled_back_and_faults_restart_only_the_instance() {
    let cluster = Cluster::for_deployments(1, 1, "");
    let limits = "timeout = \"100ms\"\nmemory = \"4MiB\"\n";
    cluster.apply_module(&Counter::version(1).module(), limits, 0, "version 1 runs");
    for (request, reason) in [("loop", "longer than 100ms"), ("trap", "unreachable"), ("grow", "more memory than 4MiB")]
    {
        cluster.call(&format!("{request:?}"), 1, reason);
        cluster.until_instances(&[(1, &cluster.nodes[1].name)]);
        cluster.call("\"add\"", 0, "[1,1]");
    }
    assert!(cluster.get(1, "/metrics").contains("tiebeam_agent_module_crashes_total{deployment=\"talk\"} 3\n"));
    let crashes = Counter { crashes: true, ..Counter::version(2) }.module();
    cluster.apply_module(&crashes, "[health]\ncall = \"add\"\n", 1, "version 2 of talk was rolled back to version 1");
    cluster.call("\"add\"", 0, "[1,1]");
}

#[test]
fn version_that_could_not_start_again_or_has_no_time_is_refused() {
    let cluster = Cluster::for_deployments(1, 1, "");
    cluster.apply_module(&Counter::version(1).module(), "", 0, "version 1 runs");
    let module = Counter { refuses_args: true, ..Counter::version(2) }.module();
    cluster.apply_module(&module, "", 1, "it couldn't start again with module.args: too high");
    let file = FILE.replace("\"0s\"", "\"4s\"\ntimeout = \"7s\"");
    cluster.apply_file(&module, &file, 1, "update.timeout: 7s must exceed twice healthy_after");
}

#[test]
fn old_code_does_not_fail_a_trial_and_a_proven_version_serves_again_after_a_crash() {
    let cluster = Cluster::for_deployments(1, 1, "");
    let start_another = || cluster.call(r#"{"spawn": {"actor": "Counter", "link": false}}"#, 0, "serial");
    let slow = FILE.replace("\"0s\"", "\"12s\"");
    cluster.apply_module(&Counter { crashes: true, ..Counter::version(1) }.module(), "", 0, "version 1 runs");
    start_another();
    // The old code of the first actor would crash on this check.
    cluster.apply_module(&Counter::version(2).module(), "[health]\ncall = \"add\"\n", 0, "version 2 runs");

    std::fs::write(cluster.site.path("counter.wasm"), Counter::version(3).module()).unwrap();
    let file = cluster.site.path("talk.toml");
    std::fs::write(&file, &slow).unwrap();
    cluster.expect(&["deploy", "apply", file.to_str().unwrap(), "--no-wait"], 0, "");
    poll_until(
        || cluster.tiebeam(&["deploy", "logs", "talk"]).1,
        |log| log.contains("v3: tiebeam: upgraded actors: 1;"),
    );
    cluster.call("\"trap\"", 1, "unreachable");
    cluster.apply_file(&Counter::version(3).module(), &slow, 0, "version 3 runs");

    cluster.call("\"trap\"", 1, "unreachable");
    poll_until(|| cluster.tiebeam(&["service", "call", "talk", "\"add\""]).1, |answer| answer.contains(",3]"));
}

#[test]
fn module_uses_the_keys_and_topics_that_it_is_granted() {
    let cluster = Cluster::for_deployments(1, 1, "");
    let module = Counter::version(1).module();
    for prefix in ["tables/", "s"] {
        cluster.apply_module(&module, &format!("allow.keys = [{prefix:?}]\n"), 1, "includes the cluster's own keys");
    }
    cluster.apply_module(&module, "allow = { keys = [\"a/\"], topics = [\"clicks\"] }\n", 0, "version 1 runs");
    let publish = r#"{"cluster": {"publish": {"topic": "clicks", "key": "k"}}}"#;
    cluster.call(publish, 0, "clicks");
    cluster.nodes[0].run_ok(&["topic", "create", "clicks", "--partitions", "1"]);
    poll_until(|| cluster.tiebeam(&["service", "call", "talk", publish]).1, |answer| answer.contains(r#""offset":0"#));
    cluster.call(r#"{"cluster": {"put-key": {"key": "a/1"}}}"#, 0, "");
    cluster.expect(&["kv", "get", "a/1"], 0, "7");
    cluster.call(r#"{"cluster": {"put-key": {"key": "a/1", "revision": 0}}}"#, 0, "null");
    cluster.apply_module(&module, "", 0, "version 2 runs");
    cluster.call(publish, 0, "see module.allow.topics");
}

#[test]
fn largest_module_runs_and_can_be_rolled_back_after_a_restore() {
    let repository = tempfile::tempdir().unwrap();
    let backup = format!("[backup]\nlocation = {:?}\n", repository.path());
    let old = Cluster::for_deployments(1, 1, &backup);
    let mut module = Counter::version(1).module();
    // A custom section without a name, whose length takes four bytes.
    let length = MODULE_BYTES_MAX - module.len() - 5;
    module.extend([
        0,
        length as u8 | 0x80,
        (length >> 7) as u8 | 0x80,
        (length >> 14) as u8 | 0x80,
        (length >> 21) as u8,
    ]);
    module.resize(MODULE_BYTES_MAX + 1, 0);
    old.apply_module(&module, "", 1, "and the limit is 15728640");
    old.apply_module(&Counter::version(7).module(), "", 0, "version 1 runs");
    old.apply_module(&module[..MODULE_BYTES_MAX], "", 0, "version 2 runs");
    let job = old.nodes[0].run_ok(&["backup", "create", "--output", "json"]);
    drop(old);

    let new = Cluster::for_deployments(1, 1, &backup);
    let id = serde_json::from_str::<BackupJobView>(job.lines().next().unwrap()).unwrap().backup;
    assert!(new.nodes[0].run_ok(&["backup", "restore", &id]).contains("succeeded"));
    new.until_instances(&[(2, &new.nodes[1].name)]);
    new.call("\"add\"", 0, "[1,1]");
    new.expect(&["deploy", "roll-back", "talk"], 0, "version 1 runs");
    new.call("\"add\"", 0, "[2,7]");
}

#[test]
fn watched_module_is_swapped_when_it_is_saved() {
    let dir = tempfile::tempdir().unwrap();
    let tiebeam = |arguments: &[&str]| {
        let mut command = Command::new(EXE);
        command.args(arguments).current_dir(&dir);
        command
    };
    assert!(!tiebeam(&["dev", "--watch", "."]).output().unwrap().status.success(), "there is no deployment.toml");
    std::fs::write(dir.path().join("deployment.toml"), FILE).unwrap();
    let dev = Process::run(&mut tiebeam(&["dev", "--free-ports", "--cores", "1", "--edges", "1", "--watch", "."]));
    dev.until("counter.wasm can't be read");
    let status = String::from_utf8(tiebeam(&["dev", "status"]).output().unwrap().stdout).unwrap();
    let node = status.split_whitespace().find(|word| word.starts_with("http://")).unwrap();
    for version in 1..=2 {
        std::fs::write(dir.path().join("counter.wasm"), Counter::version(version).module()).unwrap();
        dev.until(&format!("talk: version {version} runs"));
        let answer = tiebeam(&["service", "call", "talk", "\"add\"", "--node", node]).output().unwrap().stdout;
        assert_eq!(String::from_utf8(answer).unwrap().trim(), format!("[{version},{version}]"));
    }
}

#[test]
fn guide_shows_the_example_of_the_repository() {
    let guide = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/modules.md"));
    let source = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "configs/modules/counter/src/lib.rs"));
    for example in
        [source, include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "configs/modules/counter/deployment.toml"))]
    {
        assert!(guide.contains(&format!("\n{example}```")), "{example}");
    }
}
