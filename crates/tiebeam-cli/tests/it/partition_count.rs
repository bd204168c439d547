//! Clusters with more than 16 partitions of workflows, and with several logs.

use std::path::Path;

use tiebeam_api::BackupJobView;
use tiebeam_node::wire::Role;
use tiebeam_node::{Client, Cookie, Credentials};
use tiebeam_testkit::{COOKIE, NodeFile, Process, Site, poll_until, scrape_metrics};

const WAITS: &str = "StartAt: A\nStates:\n  A: {Type: Task, Resource: 'signal:go', TimeoutSeconds: 3600, End: true}\n";

/// A cluster of one core.
struct Core {
    file: NodeFile,
    _process: Process,
    site: Site,
}

impl Core {
    fn start(partitions: u32, repository: &Path) -> Self {
        let site = Site::new();
        let file = site.node(1, Role::Core);
        let text = file.text().replace("[cluster]\n", &format!("[cluster]\nworkflow_partitions = {partitions}\n"));
        let process = site.start(&format!("{text}\n[storage]\nlogs = 3\n[backup]\nlocation = {repository:?}\n"));
        file.until_printed(&["node", "health"], "is ready");
        Self { file, _process: process, site }
    }

    /// Starts an instance that lies beyond the first 16 of 32 partitions, and returns its id.
    fn start_workflow(&self) -> String {
        let definition = self.site.path("waits.asl.yaml");
        std::fs::write(&definition, WAITS).unwrap();
        self.file.run_ok(&["workflow", "deploy", definition.to_str().unwrap()]);

        let is_beyond = |id: &String| tiebeam_node::wire::checksum::crc32c(id.as_bytes()) % 32 >= 16;
        let id = (0..).map(|number| format!("order-{number}")).find(is_beyond).unwrap();
        self.file.run_ok(&["workflow", "start", "waits", "--id", &id]);
        id
    }
}

#[test]
fn backup_is_restored_only_with_its_number_of_partitions() {
    let repository = tempfile::tempdir().unwrap();
    let old = Core::start(32, repository.path());
    let id = old.start_workflow();
    let job: BackupJobView = serde_json::from_str(&old.file.run_ok(&["backup", "create", "--output", "json"])).unwrap();
    old.file.expect(&["backup", "list"], 0, "workflow_partitions: 32");
    assert!(old.file.dir.join("wal/log-2").is_dir());
    drop(old);

    let other = Core::start(16, repository.path());
    let (code, printed) = other.file.tiebeam(&["backup", "restore", &job.backup]);
    assert!(code == 1 && printed.contains("with cluster.workflow_partitions = 32"), "{printed}");
    drop(other);

    let same = Core::start(32, repository.path());
    same.file.run_ok(&["backup", "restore", &job.backup]);
    same.file.until_printed(&["workflow", "show", &id], "running");
}

#[test]
fn node_with_another_number_is_a_problem_on_both_sides() {
    let repository = tempfile::tempdir().unwrap();
    let core = Core::start(32, repository.path());
    let mut edge = core.site.node(2, Role::Edge);
    edge.cores.clone_from(&core.file.cores);
    let _edge = core.site.start(&edge.text());

    core.file.until_printed(&["qa"], "cluster.workflow_partitions is 16 there, and 32 on");
    edge.until_printed(&["qa"], "cluster.workflow_partitions is 32 there, and 16 on");
}

#[test]
fn metrics_show_how_the_replicas_are_spread_over_the_logs() {
    let repository = tempfile::tempdir().unwrap();
    let core = Core::start(32, repository.path());

    // Each log gets a third of the 32 partitions, and some of the cluster's own groups.
    let replicas_in = |metrics: &str, log: u32| -> u32 {
        let series = format!("tiebeam_storage_log_replicas{{log=\"{log}\"}} ");
        metrics.lines().find_map(|line| line.strip_prefix(&series)?.parse().ok()).unwrap_or(0)
    };
    let is_spread = |metrics: &String| (0..3).all(|log| (10..=14).contains(&replicas_in(metrics, log)));
    let metrics = poll_until(|| scrape_metrics(core.file.http), is_spread);

    assert!(metrics.contains("tiebeam_node_shard_busy_seconds_total{thread=\"shard-0\"}"), "{metrics}");
}

#[test]
fn core_that_was_never_in_a_cluster_may_get_several_logs() {
    let site = Site::new();
    let [first, ..] = site.cores::<3>(3);
    Process::start(&site.write(&first.text())).until("group is not founded yet");

    let node = Process::start(&site.write(&format!("{}\n[storage]\nlogs = 3\n", first.text())));
    node.until("replicas_by_log=[0, 0, 0]");
}

#[test]
fn bad_number_of_worker_threads_is_refused() {
    let site = Site::new();
    let config = site.write(&site.node(1, Role::Core).text());

    let mut command = std::process::Command::new(crate::EXE);
    command.args(["node", "run", "--exit-with-stdin", "--config"]).arg(&config).env("TOKIO_WORKER_THREADS", "0");
    let error = String::from_utf8(command.output().unwrap().stderr).unwrap();
    assert!(error.contains("expected a number from 1 to 4096"), "{error}");
}

#[test]
fn program_outside_the_cluster_learns_the_number_or_is_refused() {
    let repository = tempfile::tempdir().unwrap();
    let core = Core::start(32, repository.path());
    let id = core.start_workflow();

    core.site.issue_admin("ada");
    let credentials =
        Credentials::load(&core.file.ca, &core.site.path("ca/ada.pem"), &core.site.path("ca/ada.key")).unwrap();
    let cookie = Cookie::new(COOKIE).unwrap();
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let connected = Client::connect(credentials.clone(), cookie.clone(), vec![core.file.quic]).await.unwrap();
        assert!(connected.workflows().status(&id).await.unwrap().is_some());

        let unaware = Client::new(credentials, cookie, vec![core.file.quic]).unwrap();
        unaware.kv().put("keys", "work").await.unwrap();
        let refused = tiebeam_world::error_chain(&unaware.workflows().status(&id).await.unwrap_err());
        assert!(refused.contains("has 32 partitions of workflows, not 16; hint: make the client with"), "{refused}");
    });
}
