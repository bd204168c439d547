//! Tests `tiebeam deploy` against real nodes, which run shell scripts as services.

mod files;
mod modules;
mod operations;
mod runs;

use tiebeam_api::BackupJobView;
use tiebeam_api::deployment::DeploymentDetails;
use tiebeam_testkit::{http_request, poll_until, signal};

use crate::cluster::Cluster;

/// Says who it is, and runs until it is stopped, or fails at once if it is told to.
const SCRIPT: &str = "echo \"$WORD from $TIEBEAM_INSTANCE\" >&2\n[ \"$WORD\" = broken ] && exit 3\nexec sleep 100000\n";

impl Cluster {
    /// Starts cores with `more` in their configuration, and edges that may run [`SCRIPT`].
    fn for_deployments(cores: u64, edges: u64, more: &str) -> Self {
        let mut cluster = Self::new(cores, edges).with_permits();
        let script = cluster.site.write_file("serve.sh", SCRIPT);
        let allowed =
            format!("[services]\nallow_files = true\nallow_nodes = true\nallow_programs = [\"sh {script}\"]\n");
        cluster.start(more, &allowed);

        for node in &cluster.nodes {
            node.until_ok(&["deploy", "list"]);
        }
        // The orchestrator knows an edge only from its first report on.
        for edge in &cluster.nodes[cores as usize..] {
            poll_until(|| cluster.get(0, "/api/hosts"), |hosts| hosts.contains(&format!("\"{}\"", edge.name)));
        }
        cluster
    }

    /// Writes the file of the deployment `talk`, whose script prints `word`, and returns its path.
    fn talk_file(&self, word: &str, first: &str, last: &str) -> String {
        let script = self.site.path("serve.sh");
        let file = self.site.path("talk.toml");
        // A script that is slow to fail must not pass its trial meanwhile.
        let healthy_after = if word == "broken" { "30s" } else { "1s" };
        let text = format!(
            "name = \"talk\"\n{first}\n[program]\ncommand = [\"sh\", {script:?}]\n[env]\nWORD = \"{word}\"\n\
             [update]\nhealthy_after = \"{healthy_after}\"\n{last}"
        );
        std::fs::write(&file, text).unwrap();
        file.display().to_string()
    }

    /// Waits until exactly these instances exist and are healthy, each given by its version and the name of its node.
    fn until_instances(&self, expected: &[(u64, &str)]) {
        let read = || {
            let printed = self.tiebeam(&["deploy", "status", "talk", "--output", "json"]).1;
            serde_json::from_str::<DeploymentDetails>(&printed).map_err(|_| printed)
        };
        _ = poll_until(read, |details| {
            let Ok(DeploymentDetails { instances, .. }) = details else { return false };
            let mut found: Vec<_> = instances.iter().map(|of| (of.version, &*of.node)).collect();
            found.sort_unstable();
            found == expected && instances.iter().all(|of| of.state == "healthy")
        });
    }
}

#[test]
fn program_is_deployed_updated_rolled_back_scaled_and_deleted() {
    let cluster = Cluster::for_deployments(1, 1, "");
    let edge = &*cluster.nodes[1].name;
    let file = cluster.talk_file("hello", "count = 2", "");
    cluster.expect(&["deploy", "apply", &file], 0, "talk: version 1 runs with 2 instances");
    cluster.expect(&["deploy", "apply", &file], 0, "talk is unchanged: version 1 runs with 2 instances");
    cluster.expect(&["deploy", "status", "talk"], 0, "talk is running: 2 of 2 instances are healthy");
    cluster.until_printed(&["deploy", "logs", "talk", "--instance", "1"], &format!("{edge} #1 v1: hello from 1"));
    assert!(cluster.get(1, "/deployments").contains("deployment?name=talk"));
    assert!(cluster.get(1, "/deployment?name=talk").contains(&format!(">{edge}<")));

    cluster.expect(
        &["deploy", "apply", &cluster.talk_file("hi", "count = 2", "")],
        0,
        "version 2 runs with 2 instances",
    );
    let broken = cluster.talk_file("broken", "count = 2", "");
    cluster.expect(&["deploy", "apply", &broken], 1, "version 3 of talk was rolled back to version 2");
    cluster.expect(&["deploy", "logs", "talk"], 0, "v3: broken from");
    cluster.until_instances(&[(2, edge), (2, edge)]);

    cluster.expect(&["deploy", "roll-back", "talk"], 0, "talk: version 1 runs with 2 instances");
    cluster.expect(&["deploy", "roll-back", "talk", "9"], 1, "talk has no version 9");
    cluster.expect(&["deploy", "scale", "talk", "1"], 0, "talk: version 1 runs with 1 instance");
    cluster.expect(&["deploy", "delete", "talk"], 0, "talk is deleted");
    cluster.expect(&["deploy", "status", "talk"], 1, "there is no deployment \"talk\"");
    assert!(!cluster.get(0, "/api/kv?prefix=tiebeam/deployments/").contains("talk"));

    cluster.expect(&["deploy", "apply", &cluster.talk_file("again", "", "")], 0, "version 1 runs");
    let logs = poll_until(|| cluster.tiebeam(&["deploy", "logs", "talk"]).1, |logs| logs.contains("v1: again from 0"));
    assert!(!logs.contains("hello") && !logs.contains("v3"), "{logs}");

    let kinds = "applied running assigned unassigned instance-failed update-failed rolled-back scaled deleted";
    for kind in kinds.split(' ') {
        cluster.until_printed(&["events", "--kind", &format!("deployment.{kind}")], "=talk");
    }
}

#[test]
fn instance_without_a_node_is_explained_and_is_a_problem_of_the_cluster() {
    let cluster = Cluster::for_deployments(1, 1, "");
    let file = cluster.talk_file("hello", "", "[placement]\nlabels = { gpu = \"yes\" }");
    cluster.expect(&["deploy", "apply", &file, "--timeout", "1s"], 1, "the change is stored, but isn't complete");
    cluster.until_printed(&["deploy", "status", "talk"], "1 not placed: ");
    cluster.expect(&["deploy", "status", "talk"], 0, "gpu");
    let problem = "deployment talk is degraded: 0 of 1 instances are healthy";
    poll_until(|| cluster.get(1, "/api/cluster/health"), |health| health.contains(problem));
    let metrics = cluster.get(0, "/metrics");
    for metric in ["degraded", "unplaced_instances"] {
        assert!(metrics.contains(&format!("tiebeam_orchestrator_{metric}{{deployment=\"talk\"}} 1\n")), "{metrics}");
    }

    cluster.expect(&["kv", "put", "tiebeam/deployments/records/talk", "{}"], 1, "tiebeam/deployments/");
    let invalid = http_request(cluster.nodes[0].http, "POST /api/deployments", "", r#"{"name": "a"}"#);
    assert!(invalid.contains(" 400 ") && invalid.contains("exactly one of"), "{invalid}");
}

#[test]
fn first_version_that_lacks_a_secret_runs_when_that_is_set_and_the_file_is_applied_again() {
    let cluster = Cluster::for_deployments(1, 1, "");
    let file = cluster.talk_file("hello", "", "[secrets]\nKEY = \"tiebeam/secrets/key\"");
    cluster.expect(&["deploy", "apply", &file], 1, "there is no setting tiebeam/secrets/key");
    cluster.nodes[0].run_ok(&["config", "set", "tiebeam/secrets/key", "\"sesame\""]);
    cluster.expect(&["deploy", "apply", &file], 0, "talk is unchanged: version 1 runs with 1 instance");
    for path in ["/api/deployments/talk/spec", "/api/kv?prefix=tiebeam/deployments/"] {
        let answer = cluster.get(0, path);
        assert!(answer.contains("tiebeam/secrets/key") && !answer.contains("sesame"), "{answer}");
    }
}

#[test]
fn instances_leave_a_drained_edge_and_a_lost_one_after_the_orchestrator_was_killed() {
    let mut cluster = Cluster::for_deployments(3, 2, "");
    let [a, b] = [3, 4].map(|at| cluster.nodes[at].name.clone());
    cluster.expect(&["deploy", "apply", &cluster.talk_file("hello", "count = \"each-node\"", "")], 0, "version 1 runs");
    cluster.until_instances(&[(1, &a), (1, &b)]);
    cluster.expect(&["deploy", "apply", &cluster.talk_file("hello", "count = 2", "")], 0, "version 1 runs with 2");

    cluster.expect(&["node", "drain", "5", "--wait"], 0, "node 5 is drained");
    cluster.until_instances(&[(1, &a), (1, &a)]);
    cluster.expect(&["node", "drain", "4", "--wait"], 1, "talk can't leave node 4");
    for node in ["4", "5"] {
        cluster.expect(&["node", "drain", node, "--cancel"], 0, "may run instances again");
    }

    let find_leader = || (0..3).find(|at| cluster.get(*at, "/metrics").contains("tiebeam_orchestrator_active 1"));
    let leader = poll_until(find_leader, Option::is_some).unwrap();
    cluster.kill(&format!("core-{}", leader + 1));
    cluster.kill("edge-4");
    cluster.until_instances(&[(1, &b), (1, &b)]);
}

#[test]
fn instances_on_each_node_neither_fail_nor_delay_the_drain_of_a_running_or_a_dead_edge() {
    let mut cluster = Cluster::for_deployments(1, 2, "");
    let [a, b] = [1, 2].map(|at| cluster.nodes[at].name.clone());
    cluster.expect(&["deploy", "apply", &cluster.talk_file("hello", "count = \"each-node\"", "")], 0, "version 1 runs");
    cluster.until_instances(&[(1, &a), (1, &b)]);
    cluster.expect(&["node", "drain", "9"], 1, "there is no node \"9\"");

    cluster.kill("edge-2");
    cluster.until_printed(&["deploy", "status", "talk", "--output", "json"], "\"lost\"");
    cluster.expect(&["node", "drain", "2", "--wait"], 0, "they stop when it returns");
    cluster.expect(&["node", "drain", "3", "--wait"], 0, "node 3 is drained");
    let is_drained = |line: &str| line.contains(&b) && line.contains("drains");
    poll_until(|| cluster.tiebeam(&["cluster", "members"]).1, |members| members.lines().any(is_drained));
}

#[test]
fn lag_of_a_group_that_has_never_run_starts_instances() {
    let cluster = Cluster::for_deployments(1, 1, "");
    let scale = "[scale]\nmin = 0\nmax = 3\nby = \"lag\"\ntarget = 1\ntopic = \"jobs\"\ngroup = \"talkers\"";
    let file = cluster.talk_file("hello", "", scale);
    cluster.expect(&["deploy", "apply", &file], 1, "jobs");
    cluster.nodes[0].run_ok(&["topic", "create", "jobs"]);
    cluster.expect(&["deploy", "apply", &file], 0, "version 1 runs");
    assert_eq!(crate::topics::topic_with(&cluster.nodes[0], &["produce", "jobs"], &b"a\n".repeat(100)).0, 0);
    cluster.until_instances(&[(1, &*cluster.nodes[1].name); 3]);
}

#[test]
fn restored_cluster_has_the_deployments_with_their_versions_and_none_of_the_old_assignments() {
    let repository = tempfile::tempdir().unwrap();
    let backup = format!("[backup]\nlocation = {:?}\n", repository.path());
    let old = Cluster::for_deployments(1, 1, &backup);
    for word in ["hello", "hi"] {
        old.expect(&["deploy", "apply", &old.talk_file(word, "", "")], 0, "runs with 1 instance");
    }
    let job = old.nodes[0].run_ok(&["backup", "create", "--output", "json"]);
    let id = serde_json::from_str::<BackupJobView>(job.lines().next().unwrap()).unwrap().backup;
    assert!(old.nodes[0].tiebeam(&["backup", "restore", &id]).1.contains("it has deployments"));
    drop(old);

    let new = Cluster::for_deployments(1, 0, &backup);
    new.expect(&["backup", "restore", &id], 0, "succeeded");
    new.until_instances(&[]);
    new.expect(&["deploy", "roll-back", "talk", "--no-wait"], 0, "talk: version 1 is stored");
    assert!(new.get(0, "/api/deployments/talk/spec").contains(r#""WORD":"hello""#));
}

#[test]
fn exclusive_program_of_a_frozen_node_is_killed() {
    let cluster = Cluster::for_deployments(1, 1, "");
    let pid_file = cluster.site.path("pid");
    std::fs::write(cluster.site.path("serve.sh"), format!("echo $$ > {pid_file:?}\n{SCRIPT}")).unwrap();
    cluster.expect(&["deploy", "apply", &cluster.talk_file("hello", "exclusive = true", "")], 0, "version 1 runs");
    cluster.until_printed(&["deploy", "logs", "talk"], "hello from 0");
    let stat = format!("/proc/{}/stat", std::fs::read_to_string(pid_file).unwrap().trim());
    signal("-STOP", cluster.processes["edge-2"].id());
    // It stays a zombie, because its frozen parent can't reap it.
    poll_until(|| std::fs::read_to_string(&stat).unwrap(), |stat| stat.contains(") Z "));
    signal("-CONT", cluster.processes["edge-2"].id());
    cluster.until_printed(&["deploy", "logs", "talk"], "has lost its lease");
    cluster.until_instances(&[(1, &cluster.nodes[1].name)]);
}
