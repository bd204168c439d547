//! Tests commands that run once: before a version starts, by hand, and by a schedule.

use std::process::Command;

use tiebeam_testkit::{Process, poll_until, signal};

use crate::EXE;
use crate::cluster::Cluster;

/// Appends its version to the file `JOURNAL`, and then runs its argument.
const MIGRATE: &str = "echo \"migrate $TIEBEAM_VERSION\" >> \"$JOURNAL\"\neval \"$1\"\n";

impl Cluster {
    /// Writes an application whose deployment `shop` has delivered files, and returns its path.
    fn shop(&self, more: &str) -> String {
        std::fs::create_dir_all(self.site.path("shop")).unwrap();
        self.site.write_file("shop/migrate.sh", MIGRATE);
        self.site.write_file("shop/serve.sh", "echo \"serve $TIEBEAM_VERSION\" >> \"$JOURNAL\"\nexec sleep 100000\n");

        let journal = self.site.path("journal");
        let text = format!(
            "application = 'shop'\n[deployments.shop]\nfiles.path = 'shop'\nprogram.command = ['sh', 'serve.sh']\n\
             env.JOURNAL = {journal:?}\nupdate.healthy_after = '1s'\n{more}"
        );
        self.site.write_file("shop.toml", &text)
    }

    fn migrating_shop(&self, script: &str, timeout: &str) -> String {
        self.shop(&format!("pre_deploy = {{ command = ['sh', 'migrate.sh', '{script}'], timeout = '{timeout}' }}"))
    }

    fn journal(&self) -> Vec<String> {
        std::fs::read_to_string(self.site.path("journal")).unwrap_or_default().lines().map(str::to_owned).collect()
    }

    fn run_command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(EXE);
        command.env("TIEBEAM_NODE", self.core().http.to_string()).args(["deploy", "run", "shop"]).args(arguments);
        command
    }

    /// Returns the status, the standard output and the standard error of a script.
    fn run_script(&self, script: &str) -> (i32, String, String) {
        let output = self.run_command(&["--", "sh", "-c", script]).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
    }

    fn restart_edge(&mut self) {
        self.kill("edge-2");
        self.start_node(1, "[services]\nallow_files = true\n");
    }
}

#[test]
fn pre_deploy_runs_once_before_its_version_and_a_failure_keeps_the_old_one() {
    let mut cluster = Cluster::for_deployments(1, 1, "");
    cluster.target = 0;
    cluster.expect(&["apply", &cluster.migrating_shop("sleep 1", "1m"), "--wait"], 0, "shop runs version 1");

    let broken = cluster.migrating_shop("echo no such column >&2; exit 3", "1m");
    let printed = cluster.expect(&["apply", &broken, "--wait"], 1, "version 2 of shop was rolled back to version 1");
    let edge = &cluster.edge().name;
    assert!(printed.contains(&format!("shop pre-deploy.2 on {edge}: no such column")), "{printed}");
    assert!(printed.contains("exited with status 3"), "{printed}");
    let slow = cluster.migrating_shop("exec sleep 100000", "1s");
    cluster.expect(&["apply", &slow, "--wait"], 1, "it hasn't ended within its timeout of 1s");
    assert_eq!(cluster.journal(), ["migrate 1", "serve 1", "migrate 2", "migrate 3"]);

    let logs = cluster.expect(&["deploy", "logs", "shop", "--version", "2"], 0, "pre-deploy.2 v2: no such column");
    assert!(logs.lines().all(|line| line.contains(" v2: ")), "{logs}");
    cluster.expect(&["deploy", "logs", "shop", "--version", "9"], 1, "shop has no version 9");
    cluster.expect(&["deploy", "status", "shop"], 0, "| pre-deploy.3 | sh ");

    cluster.restart_edge();
    poll_until(|| cluster.journal(), |journal| journal.len() > 4);
    cluster.expect(&["deploy", "restart", "shop"], 0, "version 4 runs");
    cluster.expect(&["deploy", "roll-back", "shop", "1"], 0, "version 1 runs");
    assert_eq!(cluster.journal().iter().filter(|line| line.starts_with("migrate")).count(), 3);
}

#[test]
fn same_file_repeats_a_failed_first_migration() {
    let mut cluster = Cluster::for_deployments(1, 1, "");
    cluster.target = 0;
    let file = cluster.migrating_shop("test -e $JOURNAL.database", "1m");
    cluster.expect(&["apply", &file, "--wait"], 1, "exited with status 1");
    cluster.site.write_file("journal.database", "");
    cluster.expect(&["apply", &file, "--wait"], 0, "shop runs version");
}

#[test]
fn command_has_the_environment_of_its_deployment_and_gives_its_output_and_status() {
    let cluster = Cluster::for_deployments(1, 1, "");
    cluster.core().run_ok(&["config", "set", "tiebeam/secrets/key", "\"open sesame\""]);
    let file = cluster.shop("exclusive = true\ndata = {}\nsecrets.KEY = 'tiebeam/secrets/key'");
    cluster.expect(&["apply", &file, "--wait"], 0, "shop runs version 1");

    let (status, output, _) = cluster.run_script("ls; echo \"$KEY ${#KEY}\"; echo kept > $DATA_DIR/a; exit 7");
    assert_eq!((status, &*output), (7, "migrate.sh\nserve.sh\n(secret) 11\n"));
    let (status, output, _) = cluster.run_script("cat $DATA_DIR/a; printf 'Zürich\\t$1'");
    assert_eq!((status, &*output), (0, "kept\nZürich\t$1\n"));
    assert_eq!(cluster.run_script("kill -9 $$").0, 137);

    let expected: String = (1..=900).map(|number| format!("{number}\n")).collect();
    assert_eq!(cluster.run_script("seq 900").1, expected);
    let (_, output, errors) = cluster.run_script("seq 30000");
    assert!(output.lines().count() == 30_000 || errors.contains("dropped"), "{errors}");

    cluster.expect(&["deploy", "run", "shop", "--", "no-such-program"], 1, "could not start");
    cluster.expect(&["deploy", "run", "shop", "--timeout", "1s", "--", "sleep", "1000"], 1, "its timeout of 1s");
    cluster.expect(&["deploy", "run", "shop", "--timeout", "2d", "--", "ls"], 1, "is not between 1s and 24h");
    cluster.expect(&["deploy", "run", "other", "--", "ls"], 1, "there is no deployment \"other\"");
    cluster.expect(&["deploy", "cancel", "shop", "other"], 1, "shop has no run \"other\"");
    cluster.expect(&["deploy", "logs", "shop", "--run", "other"], 1, "shop has no run \"other\"");
    assert_eq!(cluster.journal(), ["serve 1"]);
}

#[test]
fn command_ends_at_an_interrupt_and_is_not_repeated_when_its_node_restarts() {
    let mut cluster = Cluster::for_deployments(1, 1, "");
    cluster.target = 0;
    cluster.expect(&["apply", &cluster.shop("count = 0"), "--wait"], 0, "shop runs version 1");
    let script = "trap 'echo stopped >> $JOURNAL; exit' TERM; echo begun >> $JOURNAL; while sleep 0.1; do :; done";

    let mut interrupted = Process::run(&mut cluster.run_command(&["--", "sh", "-c", script]));
    poll_until(|| cluster.journal(), |journal| journal.len() == 1);
    signal("-INT", interrupted.id());
    assert_eq!(interrupted.wait().code(), Some(130));
    assert_eq!(cluster.journal(), ["begun", "stopped"]);

    let mut lost = Process::run(&mut cluster.run_command(&["--", "sh", "-c", script]));
    poll_until(|| cluster.journal(), |journal| journal.len() == 3);
    cluster.restart_edge();
    lost.until("its node has restarted");
    assert_eq!(lost.wait().code(), Some(1));
    assert_eq!(cluster.journal().iter().filter(|line| *line == "begun").count(), 2);
}

#[test]
fn schedule_runs_a_command_and_only_an_administrator_applies_it() {
    let cluster = Cluster::for_deployments(1, 1, "");
    let keys = "deployment = 'shop'\ncommand = ['sh', 'migrate.sh', 'echo due {{scheduled_time}}; exit 3']\n\
                cron = '0 0 1 1 *'";
    let alone = cluster.site.write_file("clean.toml", &format!("name = 'clean'\n{keys}"));
    cluster.expect(&["schedule", "apply", &alone], 1, "there is no deployment \"shop\"");

    let file = cluster.shop(&format!("count = 0\n[schedules.clean]\n{keys}"));
    cluster.expect(&["apply", &file, "--wait"], 0, "create schedules/clean");
    cluster.expect(&["schedule", "trigger", "clean"], 0, "is started");
    cluster.until_printed(&["schedule", "show", "clean"], "failed with status 3");
    cluster.expect(&["deploy", "logs", "shop"], 0, "v1: due 2");
    cluster.until_printed(&["events", "--kind", "deployment.run-failed"], "=shop");
    assert_eq!(cluster.journal(), ["migrate 1"]);

    cluster.core().run_ok(&["user", "set", "ada", "--role", "operator"]);
    let token = cluster.core().run_ok(&["user", "token", "ada"]);
    let as_operator = |arguments: &[&str]| cluster.core().tiebeam(&[arguments, &["--token", token.trim()]].concat());
    for arguments in [&["schedule", "apply", &alone][..], &["deploy", "cancel", "shop", "a"]] {
        let (status, printed) = as_operator(arguments);
        assert!(status == 1 && printed.contains("needs the role administrator"), "{printed}");
    }
    assert_eq!(as_operator(&["schedule", "pause", "clean"]).0, 0);
}
