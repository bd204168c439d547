//! Tests `tiebeam backup` against real nodes, with a directory as the repository.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use tiebeam_api::{BackupJobView, BackupView};
use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Site, Wait, http_request};

use crate::EXE;
use crate::cluster::Cluster;

const WAITS: &str = "StartAt: A\nStates:\n  A: {Type: Task, Resource: 'signal:go', TimeoutSeconds: 3600, End: true}\n";

const WAIT: Wait = Wait::secs(120).every_ms(200);

impl Cluster {
    /// Starts one core, with `more` in its section `[backup]`.
    fn for_backups(repository: &Path, more: &str) -> Self {
        Self::new(1, 0).start_with_repository(repository, more)
    }

    fn start_with_repository(mut self, repository: &Path, more: &str) -> Self {
        self.start_node(0, &format!("[backup]\nlocation = {repository:?}\n{more}"));
        self.core().run_ok(&["backup", "jobs"]);
        self
    }

    /// Kills the core, and starts it again after `change` has run on its data directory.
    fn restart(mut self, repository: &Path, more: &str, change: impl FnOnce(&Path)) -> Self {
        self.kill("core-1");
        change(&self.core().dir);
        self.start_with_repository(repository, more)
    }

    /// Writes a key, an event, records and a workflow that waits, and returns the id of their backup.
    fn fill_and_back_up(&self) -> String {
        let definition = self.site.path("waits.asl.yaml");
        std::fs::write(&definition, WAITS).unwrap();
        self.core().run_ok(&["kv", "put", "greeting", "hello"]);
        self.core().run_ok(&["topic", "create", "orders"]);
        self.core().run_ok(&["events", "record", "shop.opened"]);
        self.core().run_ok(&["workflow", "deploy", definition.to_str().unwrap()]);
        self.core().run_ok(&["workflow", "start", "waits", "--id", "w"]);
        // Random enough for a pack of its own.
        let number = |_| format!("{:016x}", tiebeam_world::random());
        let lines: String = (0..100).map(|_| (0..500).map(number).collect::<String>() + "\n").collect();
        let mut produce = Command::new(EXE);
        produce.args(["topic", "produce", "orders", "--node", &self.core().http.to_string()]);
        let mut produce = produce.stdin(Stdio::piped()).spawn().unwrap();
        produce.stdin.take().unwrap().write_all(lines.as_bytes()).unwrap();
        assert!(produce.wait().unwrap().success());
        let job: BackupJobView =
            serde_json::from_str(&self.run_once(&["backup", "create", "--output", "json"])).unwrap();
        job.backup
    }

    /// Runs a command once.
    fn run_once(&self, arguments: &[&str]) -> String {
        let (code, printed) = self.core().tiebeam(arguments);
        assert_eq!(code, 0, "{arguments:?}: {printed}");
        printed
    }

    fn assert_refused(&self, arguments: &[&str], reason: &str) {
        let (code, printed) = self.core().tiebeam(arguments);
        assert!(code == 1 && printed.contains(reason), "{arguments:?}: {printed}");
    }

    fn records(&self, topic: &str) -> String {
        self.core().run_ok(&["topic", "consume", topic, "--from", "beginning"])
    }

    fn backups(&self) -> Vec<BackupView> {
        let printed = self.core().run_ok(&["backup", "list", "--output", "json"]);
        printed.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

/// Flips a bit in the largest pack, or flips it back.
fn flip_bit(repository: &Path) {
    let packs = std::fs::read_dir(repository.join("packs")).unwrap().map(|entry| entry.unwrap().path());
    let largest: PathBuf = packs.max_by_key(|path| path.metadata().unwrap().len()).unwrap();
    let mut bytes = std::fs::read(&largest).unwrap();
    bytes[1_000] ^= 1;
    std::fs::write(largest, bytes).unwrap();
}

/// Flips a bit in the first of the small pieces, or flips it back. Workflows are exported first.
fn flip_bit_of_workflows(repository: &Path) {
    let packs = std::fs::read_dir(repository.join("packs")).unwrap().map(|entry| entry.unwrap().path());
    let smallest: PathBuf = packs.min_by_key(|path| path.metadata().unwrap().len()).unwrap();
    let mut bytes = std::fs::read(&smallest).unwrap();
    bytes[0] ^= 1;
    std::fs::write(smallest, bytes).unwrap();
}

#[test]
fn shared_data_is_changed_by_the_command_and_survives_a_restore_and_a_kill() {
    let repository = tempfile::tempdir().unwrap();
    let old = Cluster::for_backups(repository.path(), "");
    let run = |cluster: &Cluster, command: &str| {
        let words: Vec<&str> = ["shared-data"].into_iter().chain(command.split(' ')).collect();
        cluster.run_once(&words).trim().to_owned()
    };
    assert_eq!([run(&old, "counter add views 7"), run(&old, "counter add views -2")], ["7", "5"]);
    for command in ["set insert a/b <i>", "set insert a/b x", "set remove a/b x", "map put seats row/1 ann"] {
        assert_eq!(run(&old, command), "stored");
    }
    for command in ["counter add gone", "counter delete gone", "map put emptied k v", "map clear emptied"] {
        run(&old, command);
    }
    let listed = run(&old, "list --output json");
    assert_eq!(listed.lines().count(), 3, "{listed}");
    let job: BackupJobView = serde_json::from_str(&old.run_once(&["backup", "create", "--output", "json"])).unwrap();
    drop(old);

    let new = Cluster::for_backups(repository.path(), "");
    new.run_once(&["backup", "restore", &job.backup]);
    let new = new.restart(repository.path(), "", |_| {});
    assert_eq!(run(&new, "list --output json"), listed);
    assert_eq!(run(&new, "set list a/b --output json"), r#""<i>""#);
    assert_eq!([run(&new, "map get seats row/1"), run(&new, "counter add views")], ["ann", "6"]);
    new.assert_refused(&["shared-data", "map", "get", "seats", "row/2"], "has no key");
}

#[test]
fn restore_that_failed_at_a_flipped_bit_continues_and_its_workflow_finishes() {
    let repository = tempfile::tempdir().unwrap();
    let old = Cluster::for_backups(repository.path(), "");
    let id = old.fill_and_back_up();
    let records = old.records("orders");
    old.run_once(&["backup", "verify"]);
    drop(old);

    let new = Cluster::for_backups(repository.path(), "");
    let [listed] = new.backups().try_into().unwrap();
    assert_eq!((&listed.id, listed.is_own, listed.counts["records"]), (&id, false, 100));
    flip_bit(repository.path());
    new.assert_refused(&["backup", "verify", &id], "is damaged");
    new.assert_refused(&["backup", "restore", &id], "is damaged");
    new.assert_refused(&["backup", "create"], "hasn't finished");
    flip_bit(repository.path());
    new.run_once(&["backup", "restore", &id]);

    assert_eq!(new.run_once(&["kv", "get", "greeting"]), "hello");
    assert!(new.records("orders") == records && records.lines().count() == 100);
    assert_eq!(new.run_once(&["events", "--kind", "shop"]).matches("shop.opened").count(), 1);
    assert!(new.run_once(&["events", "--kind", "audit"]).contains("path=/api/topics/orders"));
    new.core().run_ok(&["workflow", "signal", "w", "go"]);
    WAIT.block_until("the workflow finishes", || new.core().run_ok(&["workflow", "show", "w"]).contains("completed"));
    assert_eq!(std::fs::read_dir(repository.path().join("pins")).unwrap().count(), 0);
    new.run_once(&["backup", "create"]);
}

#[test]
fn running_cluster_takes_one_topic_under_a_new_name_but_nothing_is_overwritten() {
    let repository = tempfile::tempdir().unwrap();
    let cluster = Cluster::for_backups(repository.path(), "");
    let id = cluster.fill_and_back_up();
    cluster.run_once(&["kv", "put", "greeting", "newer"]);
    cluster.assert_refused(&["backup", "restore", &id], "empty");
    cluster.assert_refused(&["backup", "restore", &id, "--topic", "orders"], "orders");
    cluster.assert_refused(&["backup", "restore", &id, "--topic", "unknown"], "unknown");
    cluster.assert_refused(&["backup", "restore", "20200101-000000-00000000"], "there is no backup");
    cluster.assert_refused(&["backup", "verify", "../packs/a"], "is not the id of a backup");
    cluster.run_once(&["backup", "restore", &id, "--topic", "orders", "--as", "copy"]);
    assert!(cluster.records("copy") == cluster.records("orders"));
    assert_eq!(cluster.run_once(&["kv", "get", "greeting"]), "newer");

    cluster.run_once(&["topic", "delete", "copy"]);
    cluster.run_once(&["backup", "create"]);
    cluster.run_once(&["backup", "create", "--full"]);
    let mut sent: Vec<u64> = cluster.backups().iter().map(|backup| backup.sent_bytes).collect();
    sent.sort_unstable();
    assert!(sent[0] < 10_000 && sent[1] > 400_000, "{sent:?}");
}

#[test]
fn schedule_makes_backups_and_keeps_the_newest() {
    let repository = tempfile::tempdir().unwrap();
    let cluster = Cluster::for_backups(repository.path(), "interval_ms = 1000\nkeep = 2\n");
    WAIT.block_until("two of at least four backups are left", || {
        cluster.core().run_ok(&["backup", "jobs"]).matches("succeeded").count() >= 4 && cluster.backups().len() == 2
    });
    let metrics =
        ureq::get(format!("http://{}/metrics", cluster.core().http)).call().unwrap().body_mut().read_to_string();
    assert!(!metrics.unwrap().contains("tiebeam_backup_last_success_timestamp_seconds 0"));
}

#[test]
fn backups_that_keep_failing_do_not_fill_the_repository() {
    let repository = tempfile::tempdir().unwrap();
    let cluster = Cluster::for_backups(repository.path(), "");
    cluster.fill_and_back_up();
    // From now on everything is sent, and then the manifest can't be written.
    let manifests = repository.path().join("backups");
    std::fs::remove_dir_all(&manifests).unwrap();
    std::os::unix::fs::symlink("missing/folder", manifests).unwrap();
    let packs = || std::fs::read_dir(repository.path().join("packs")).unwrap().count();
    let of_one_backup = packs();
    for _ in 0..3 {
        cluster.assert_refused(&["backup", "create"], "can't be written");
    }
    assert_eq!(packs(), of_one_backup);
}

#[test]
fn restored_cluster_is_backed_up_at_once_and_each_cluster_verifies_its_own_backup() {
    let repository = tempfile::tempdir().unwrap();
    let old = Cluster::for_backups(repository.path(), "");
    let id = old.fill_and_back_up();
    let new = Cluster::for_backups(repository.path(), "interval_ms = 86400000\n");
    new.processes["core-1"].until("the schedule waits for a restore");
    new.assert_refused(&["backup", "create"], "cluster is new and empty");
    new.assert_refused(&["backup", "create", "--full"], "cluster is new and empty");
    assert_eq!(new.backups().len(), 1);
    new.run_once(&["backup", "restore", &id]);
    WAIT.block_until("the restored cluster has a backup", || {
        new.backups().iter().any(|backup| backup.is_own && backup.counts.get("records") == Some(&100))
    });
    assert!(old.run_once(&["backup", "verify"]).contains(&id));
    assert!(new.backups().iter().all(|backup| backup.is_own == (backup.id != id)));
}

#[test]
fn new_cluster_in_a_shared_repository_is_backed_up_once_it_has_data() {
    let repository = tempfile::tempdir().unwrap();
    Cluster::for_backups(repository.path(), "").run_once(&["backup", "create"]);
    let new = Cluster::for_backups(repository.path(), "interval_ms = 86400000\n");
    new.processes["core-1"].until("the schedule waits for a restore");
    new.core().run_ok(&["user", "set", "ops", "--role", "administrator"]);
    new.assert_refused(&["backup", "create"], "cluster is new and empty");
    new.core().run_ok(&["kv", "put", "greeting", "hello"]);
    WAIT.block_until("the new cluster has a backup", || new.backups().len() == 2);
}

#[cfg(feature = "encryption")]
#[test]
fn encrypted_backup_is_restored_only_with_its_key() {
    let keygen = || {
        let printed = Command::new(EXE).args(["backup", "keygen"]).output().unwrap().stdout;
        String::from_utf8(printed).unwrap().trim().to_owned()
    };
    let repository = tempfile::tempdir().unwrap();
    let key = keygen();
    let old = Cluster::for_backups(repository.path(), &format!("encryption_key = {key:?}\n"));
    let id = old.fill_and_back_up();
    let other = format!("encryption_key = {:?}\n", keygen());
    let new = Cluster::for_backups(repository.path(), &other);
    new.assert_refused(&["backup", "restore", &id], "is encrypted with key");
    let new = new.restart(repository.path(), &format!("{other}encryption_keys_previous = [{key:?}]\n"), |_| {});
    new.run_once(&["backup", "restore", &id]);
    assert!(new.records("orders") == old.records("orders"));
    let new = new.restart(repository.path(), "", |_| {});
    new.assert_refused(&["backup", "create"], "was restored from an encrypted backup");
    let [listed] = new.backups().try_into().unwrap();
    new.assert_refused(&["backup", "verify", &id], &format!("is encrypted with key {},", listed.key_id));
}

#[test]
fn empty_variable_does_not_turn_encryption_off() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let variable = ("TIEBEAM_BACKUP_ENCRYPTION_KEY".to_owned(), "\n".to_owned());
    let error = tiebeam_node::Config::load(file.path(), [variable]).unwrap_err();
    assert!(error.to_string().contains("TIEBEAM_BACKUP_ENCRYPTION_KEY is empty"), "{error}");
}

#[test]
fn backups_are_listed_without_a_majority() {
    let repository = tempfile::tempdir().unwrap();
    let id = Cluster::for_backups(repository.path(), "").fill_and_back_up();
    let site = Site::new();
    let mut node = site.node(1, Role::Core);
    let absent = site.node(2, Role::Core);
    node.cores.insert(absent.id, absent.quic);
    let _process = site.start(&format!("{}[backup]\nlocation = {:?}\n", node.text(), repository.path()));
    assert!(node.run_ok(&["backup", "list"]).contains(&id));
}

/// Fails if the copy takes the backup that the original has made since for its own, and removes it.
#[test]
fn cluster_from_a_copy_of_a_data_directory_leaves_the_backups_of_the_original() {
    let repository = tempfile::tempdir().unwrap();
    let keep = "keep = 1\n";
    let cluster = Cluster::for_backups(repository.path(), keep);
    cluster.fill_and_back_up();
    let copy = cluster.site.path("copy");
    let original = cluster.restart(repository.path(), keep, |dir| {
        assert!(Command::new("cp").arg("-a").arg(dir).arg(&copy).status().unwrap().success());
    });
    original.run_once(&["backup", "create"]);
    let [of_original] = original.backups().try_into().unwrap();
    let copied = original.restart(repository.path(), keep, |dir| {
        std::fs::remove_dir_all(dir).unwrap();
        std::fs::rename(&copy, dir).unwrap();
    });
    for _ in 0..2 {
        copied.run_once(&["backup", "create"]);
    }
    let [newest, oldest] = copied.backups().try_into().unwrap();
    assert_eq!((newest.is_own, oldest.is_own, &oldest.id), (true, false, &of_original.id));
    copied.run_once(&["backup", "verify", &oldest.id]);
}

/// The first attempt restores all topics, and fails at the workflows.
#[test]
fn repeated_restore_brings_back_a_topic_that_was_deleted_after_the_first_attempt() {
    let repository = tempfile::tempdir().unwrap();
    let old = Cluster::for_backups(repository.path(), "");
    let id = old.fill_and_back_up();
    let records = old.records("orders");
    let new = Cluster::for_backups(repository.path(), "");
    flip_bit_of_workflows(repository.path());
    new.assert_refused(&["backup", "restore", &id], "is damaged");
    new.run_once(&["topic", "delete", "orders"]);
    flip_bit_of_workflows(repository.path());
    new.run_once(&["backup", "restore", &id]);
    assert!(new.records("orders") == records);
}

#[test]
fn drill_keeps_all_work_paused_through_a_restart_until_it_is_ended() {
    const SERVICES: &str = "[services]\non_core = true\nallow_programs = ['sleep']\n";
    let repository = tempfile::tempdir().unwrap();
    let old = Cluster::for_backups(repository.path(), SERVICES);
    old.fill_and_back_up();
    old.run_once(&["topic", "create", "copies"]);
    for (command, text) in [
        ("route", "name = 'copy'\nfrom.events = ['shop.closed']\nto.topic = 'copies'"),
        ("schedule", "name = 'yearly'\nworkflow = 'waits'\ncron = '0 0 1 7 *'"),
        ("deploy", "name = 'sleeper'\n[program]\ncommand = ['sleep', '600']"),
    ] {
        let file = old.site.path("resource.toml");
        std::fs::write(&file, text).unwrap();
        old.run_once(&[command, "apply", file.to_str().unwrap()]);
    }
    let job: BackupJobView = serde_json::from_str(&old.run_once(&["backup", "create", "--output", "json"])).unwrap();
    drop(old);

    let new = Cluster::for_backups(repository.path(), SERVICES);
    new.assert_refused(&["backup", "resume"], "isn't paused for a drill");
    new.run_once(&["backup", "restore", &job.backup, "--drill"]);
    new.run_once(&["events", "record", "shop.closed"]);
    new.core().run_ok(&["workflow", "signal", "w", "go"]);
    let new = new.restart(repository.path(), SERVICES, |_| {});
    let shows = |arguments: &[&str], text: &str| new.core().tiebeam(arguments).1.contains(text);
    WAIT.block_until("the drill is a problem", || shows(&["qa"], "was restored for a drill"));
    WAIT.block_until("the deployment waits", || shows(&["deploy", "status", "sleeper"], "the end of the drill"));
    assert!(shows(&["deploy", "status", "sleeper"], "0 of 1 instances"));
    assert!(shows(&["route", "list"], "paused") && shows(&["schedule", "list"], "restoring"));
    new.assert_refused(&["backup", "create"], "makes no backups");
    new.assert_refused(&["route", "resume", "copy"], "during a drill");
    assert_eq!((new.records("orders").lines().count(), new.records("copies").lines().count()), (100, 0));
    assert!(!new.run_once(&["workflow", "show", "w"]).contains("completed"));

    new.run_once(&["backup", "resume"]);
    WAIT.block_until("the route sends", || new.records("copies").contains("shop.closed"));
    WAIT.block_until("the workflow finishes", || shows(&["workflow", "show", "w"], "completed"));
    WAIT.block_until("the deployment runs", || shows(&["deploy", "status", "sleeper"], "is running"));
    assert!(!new.run_once(&["schedule", "list"]).contains("restoring"));
    new.run_once(&["backup", "create"]);
}

#[test]
fn restored_topic_repeats_records_only_for_the_route_that_was_to_get_them() {
    let repository = tempfile::tempdir().unwrap();
    let cluster = Cluster::for_backups(repository.path(), "");
    let produce = |line: &str| crate::topics::topic_with(cluster.core(), &["produce", "orders"], line.as_bytes()).0;
    let add_route = |name: &str, more: &str| {
        let file = cluster.site.path("route.toml");
        std::fs::write(&file, format!("name = '{name}'\nfrom.topic = 'orders'\nto.topic = '{name}'\n{more}")).unwrap();
        cluster.run_once(&["route", "apply", file.to_str().unwrap()]);
    };
    for topic in ["orders", "kept", "replaced", "later"] {
        cluster.core().run_ok(&["topic", "create", topic, "--partitions", "1"]);
    }

    add_route("kept", "paused = true");
    add_route("replaced", "paused = true");
    assert_eq!(produce("saved"), 0);
    let job: BackupJobView =
        serde_json::from_str(&cluster.run_once(&["backup", "create", "--output", "json"])).unwrap();

    cluster.run_once(&["route", "delete", "replaced"]);
    add_route("replaced", "");
    add_route("later", "");
    cluster.run_once(&["topic", "delete", "orders"]);
    let printed = cluster.run_once(&["backup", "restore", &job.backup, "--topic", "orders"]);
    assert!(printed.contains("get none of the restored records"), "{printed}");

    cluster.run_once(&["route", "resume", "kept"]);
    assert_eq!(produce("new"), 0);
    for (topic, count) in [("kept", 2), ("replaced", 1), ("later", 1)] {
        WAIT.block_until("the new record arrives", || cluster.records(topic).contains("new"));
        assert_eq!(cluster.records(topic).lines().count(), count, "{topic}");
    }
}

const CLOSED: &str = "closed_until_restored = true\n";

#[test]
fn closed_cluster_serves_no_client_until_it_is_restored_and_stays_open_afterwards() {
    let repository = tempfile::tempdir().unwrap();
    let id = Cluster::for_backups(repository.path(), "").fill_and_back_up();
    let mut new = Cluster::new(1, 1).start_with_repository(repository.path(), CLOSED);
    new.start_node(1, "");
    let is_closed = |node: &NodeFile| http_request(node.http, "GET /api/health", "", "").contains("closed to clients");
    WAIT.block_until("both nodes are closed", || is_closed(new.core()) && is_closed(new.edge()));
    WAIT.block_until("the closure is a problem", || new.core().tiebeam(&["qa"]).1.contains("tiebeam backup open"));

    let put = |node: &NodeFile| http_request(node.http, "PUT /api/kv/early", "", "order");
    for answer in [put(new.core()), put(new.edge())] {
        assert!(!answer.starts_with("HTTP/1.1 2") && answer.contains("closed to clients"), "{answer}");
    }
    new.assert_refused(&["backup", "create"], "closed to clients");
    new.run_once(&["topic", "list"]);

    new.run_once(&["backup", "restore", &id]);
    assert_eq!(new.run_once(&["kv", "get", "greeting"]), "hello");
    WAIT.block_until("the edge is open", || !is_closed(new.edge()) && put(new.edge()).starts_with("HTTP/1.1 2"));

    let new = new.restart(repository.path(), CLOSED, |_| {});
    new.core().run_ok(&["kv", "put", "greeting", "again"]);
}

#[test]
fn closed_cluster_answers_no_kafka_client_through_a_restart_until_it_is_opened() {
    /// `ApiVersions` in version 0, without the name of a client.
    const REQUEST: [u8; 14] = [0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 255, 255];
    let repository = tempfile::tempdir().unwrap();
    let cluster = Cluster::new(1, 0);
    let kafka = cluster.site.node(9, Role::Core).http;
    let sections = format!("{CLOSED}[kafka]\nlisten = '{kafka}'\n");
    let cluster = cluster.start_with_repository(repository.path(), &sections);
    cluster.until_printed(&["qa"], "closed to clients");
    let cluster = cluster.restart(repository.path(), &sections, |_| {});

    let mut client = TcpStream::connect(kafka).unwrap();
    client.write_all(&REQUEST).unwrap();
    client.set_read_timeout(Some(Duration::from_secs(2))).unwrap();
    assert!(client.read_exact(&mut [0; 4]).is_err());

    cluster.run_once(&["backup", "open"]);
    client.set_read_timeout(Some(Duration::from_secs(120))).unwrap();
    client.read_exact(&mut [0; 4]).unwrap();
}

#[test]
fn cluster_with_data_is_not_closed() {
    let repository = tempfile::tempdir().unwrap();
    let cluster = Cluster::for_backups(repository.path(), "");
    cluster.core().run_ok(&["kv", "put", "greeting", "hello"]);

    let cluster = cluster.restart(repository.path(), CLOSED, |_| {});
    cluster.core().run_ok(&["kv", "put", "greeting", "again"]);
    assert_eq!(cluster.run_once(&["kv", "get", "greeting"]), "again");
}
