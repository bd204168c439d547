//! Tests programs whose files the cluster delivers, and programs that are nodes.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;

use tiebeam_api::BackupJobView;
use tiebeam_testkit::poll_until;

use crate::cluster::Cluster;

impl Cluster {
    /// Deploys `talk` with files that hold `script`, and deletes them from the caller's disk.
    #[track_caller]
    fn deliver(&self, script: &str, more: &str, printed: &str) {
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("run");
        fs::write(&program, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(&program, fs::Permissions::from_mode(0o700)).unwrap();
        let file = dir.path().join("talk.toml");
        let spec = "name = 'talk'\nprogram.command = ['./run']\nfiles.path = 'run'\nupdate.healthy_after = '0s'";
        fs::write(&file, format!("{spec}\n{more}")).unwrap();
        self.expect(&["deploy", "apply", file.to_str().unwrap()], 0, printed);
    }

    /// Starts a core and an edge, and waits until both take files.
    fn for_files(more: &str) -> Self {
        let cluster = Self::for_deployments(1, 1, more);
        for node in &cluster.nodes {
            let headers = "Content-Type: application/json\r\n";
            let parts = format!("[\"{}\"]", "0".repeat(64));
            let prepare = || tiebeam_testkit::http_request(node.http, "POST /api/deployment-files", headers, &parts);
            poll_until(prepare, |answer| answer.starts_with("HTTP/1.1 200"));
        }
        cluster
    }
}

#[test]
fn files_of_all_versions_survive_a_restore_and_restart_without_cores() {
    let dir = tempfile::tempdir().unwrap();
    let repository = tempfile::tempdir().unwrap();
    let output = dir.path().join("output");
    let script = |word: &str| format!("echo {word} > {output:?}; exec sleep 100000");
    let take_output = |word: &str| {
        poll_until(|| fs::read_to_string(&output).unwrap_or_default(), |text| text.trim() == word);
        fs::remove_file(&output).unwrap();
    };
    let backup = format!("[backup]\nlocation = {:?}\n", repository.path());
    let old = Cluster::for_files(&backup);
    old.deliver(&script("one"), "", "talk: version 1 runs");
    take_output("one");
    old.deliver(&script("one"), "", "talk is unchanged");
    old.deliver(&script("two"), "", "talk: version 2 runs");
    take_output("two");
    let job = old.nodes[0].run_ok(&["backup", "create", "--output", "json"]);
    let id = serde_json::from_str::<BackupJobView>(job.lines().next().unwrap()).unwrap().backup;
    drop(old);

    let mut new = Cluster::for_files(&backup);
    new.nodes[0].run_ok(&["backup", "restore", &id]);
    take_output("two");
    new.expect(&["deploy", "roll-back", "talk", "1"], 0, "talk: version 1 runs");
    take_output("one");

    new.processes.clear();
    let _edge = new.site.start(&(new.nodes[1].text() + "[services]\nallow_files = true\n"));
    take_output("one");
}

#[test]
fn program_that_is_a_node_joins_is_updated_and_leaves_no_member_behind() {
    let cluster = Cluster::for_files("");
    let until_hosted = |count: usize| {
        let members = || cluster.nodes[0].run_ok(&["cluster", "members"]);
        poll_until(members, |members| members.lines().filter(|line| line.contains("app-2-")).count() == count);
    };
    for version in [1, 2] {
        let script = format!("exec {:?} node run # {version}", crate::EXE);
        cluster.deliver(&script, "process.node = true", &format!("version {version} runs with 1 instance"));
        until_hosted(1);
    }
    assert!(!cluster.get(0, "/api/hosts").contains("app-2-"), "a hosted node runs no instances");
    cluster.expect(&["deploy", "delete", "talk"], 0, "talk is deleted");
    until_hosted(0);
}
