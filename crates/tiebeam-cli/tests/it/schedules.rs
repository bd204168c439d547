//! Tests `tiebeam schedule` against real nodes.

use std::path::Path;

use serde_json::{Value, json};
use tiebeam_api::schedule::{RunOutcome, ScheduleRun, ScheduleState, ScheduleView};
use tiebeam_testkit::{http_request, poll_until};

use crate::cluster::Cluster;
use crate::health::until_qa;

const REPORT: &str = "StartAt: A\nStates:\n  A: {Type: Pass, End: true}\n";
const WAITS: &str = "StartAt: A\nStates:\n  A: {Type: Task, Resource: 'signal:go', TimeoutSeconds: 3600, End: true}\n";

impl Cluster {
    /// Starts a core with `more` in its configuration, and an edge, which gets the commands.
    fn for_schedules(more: &str) -> Self {
        let mut cluster = Self::new(1, 1);
        cluster.start(more, "");
        // Deployments need the same cluster version as schedules.
        cluster.edge().until_ok(&["deploy", "list"]);
        cluster
    }

    fn deploy_workflow(&self, name: &str, source: &str) {
        self.edge().run_ok(&["workflow", "deploy", &self.site.write_file(&format!("{name}.asl.yaml"), source)]);
    }

    #[track_caller]
    fn apply_schedule(&self, spec: &str, code: i32, text: &str) {
        self.expect(&["schedule", "apply", &self.site.write_file("schedule.toml", spec)], code, text);
    }

    fn show_schedule(&self, name: &str) -> ScheduleView {
        serde_json::from_str(&self.edge().run_ok(&["schedule", "show", name, "--output", "json"])).unwrap()
    }

    /// Waits until a schedule has a recent run for which `holds` is true.
    fn until_run(&self, name: &str, holds: impl Fn(&ScheduleRun) -> bool) -> ScheduleRun {
        let runs = poll_until(|| self.show_schedule(name).recent_runs, |runs| runs.iter().any(&holds));
        runs.into_iter().rfind(holds).unwrap()
    }
}

fn has_status(status: &str) -> impl Fn(&ScheduleRun) -> bool {
    move |run| run.status.as_deref() == Some(status)
}

/// Returns the file of the guide's example, as an editor on Windows saves it.
fn example() -> String {
    let guide = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/schedules.md"));
    format!("\u{feff}{}", guide.split("```toml\n").nth(1).unwrap().split("```").next().unwrap().replace('\n', "\r\n"))
}

#[test]
fn schedule_is_applied_triggered_paused_changed_and_deleted() {
    let cluster = Cluster::for_schedules("");
    cluster.apply_schedule(&example(), 1, "no definition \"report\" is deployed");
    cluster.deploy_workflow("report", REPORT);
    cluster.apply_schedule(
        &format!("version = 2\n{}", example().trim_start_matches('\u{feff}')),
        1,
        "of version 2 is deployed",
    );
    cluster.apply_schedule(&example().replace("Vienna", "Viena"), 1, "time_zone: \"Europe/Viena\" is not a time zone");
    cluster.apply_schedule(
        &(example() + "starts_at = 2999-06-01\n"),
        0,
        "its next run is at 2999-06-01T02:30:00+02:00",
    );
    let spec = cluster.expect(&["schedule", "show", "nightly", "--spec"], 0, "Europe/Vienna");
    cluster.apply_schedule(&spec, 0, "version 1 is unchanged");
    // Prometheus sees no increase in a series that begins at 1.
    let no_failure = "tiebeam_scheduler_runs_total{schedule=\"nightly\",outcome=\"failed\"} 0\n";
    poll_until(|| http_request(cluster.core().http, "GET /metrics", "", ""), |metrics| metrics.contains(no_failure));

    cluster.expect(&["schedule", "pause", "nightly", "--note", "stocktaking"], 0, "nightly is paused");
    cluster.apply_schedule(&spec.replace("30 2", "0 4"), 0, "version 2 is stored; nightly is paused");
    cluster.expect(&["schedule", "show", "nightly"], 0, "stocktaking");
    cluster.expect(&["schedule", "trigger", "nightly"], 0, "nightly-2");
    let run = cluster.until_run("nightly", has_status("completed"));
    let shown = cluster.expect(&["workflow", "show", &run.id], 0, "sales");
    assert!(!shown.contains("scheduled_time") && (shown.contains("+01:00") || shown.contains("+02:00")), "{shown}");
    cluster.expect(
        &["schedule", "resume", "nightly"],
        0,
        "is active, and its next run is at 2999-06-01T04:00:00+02:00",
    );

    cluster.apply_schedule(&(example() + "alias = 'live'\n"), 1, "definition \"report\" has no alias \"live\"");
    cluster.apply_schedule("name = 'past'\nworkflow = 'report'\ncron = 'cron(0 9 ? * 2 2020)'", 0, "past is ended");
    cluster.expect(&["schedule", "backfill", "past", "--from", "2020-12-21"], 0, "runs of past to backfill: 2");
    cluster.until_run("past", |run| run.id == "past-20201228T090000Z" && has_status("completed")(run));
    cluster.expect(&["schedule", "delete", "past"], 0, "past is deleted");

    cluster.edge().run_ok(&["workflow", "undeploy", "report"]);
    cluster.edge().tiebeam(&["schedule", "trigger", "nightly"]);
    cluster.until_run("nightly", |run| run.outcome == RunOutcome::Failed);
    cluster.expect(&["schedule", "list"], 0, "| nightly | failing |");
    cluster.expect(&["resource", "list", "--kind", "schedules"], 0, "| schedules | nightly |");
    assert_eq!(cluster.edge().run_ok(&["resource", "list", "--unreadable", "--output", "json"]), "");
    until_qa(cluster.edge(), "resources", 0, "all is well");
    until_qa(cluster.edge(), "workflows", 1, "couldn't be started: no definition \"report\" is deployed");
    let metrics = http_request(cluster.core().http, "GET /metrics", "", "");
    assert!(
        metrics.contains("tiebeam_scheduler_runs_total{schedule=\"nightly\",outcome=\"started\"} 1\n"),
        "{metrics}"
    );
    assert!(http_request(cluster.edge().http, "GET /schedule?name=nightly", "", "").contains(&run.id));

    cluster.expect(&["kv", "delete", "tiebeam/schedules/records/nightly"], 1, "tiebeam/schedules/");
    cluster.expect(&["schedule", "delete", "nightly"], 0, "nightly is deleted");
    cluster.expect(&["schedule", "trigger", "nightly"], 1, "there is no schedule \"nightly\"");
    for kind in ["applied", "paused", "resumed", "run-started", "run-failed", "deleted"] {
        cluster.until_printed(&["events", "--kind", &format!("schedule.{kind}")], "nightly");
    }
    let metrics = || http_request(cluster.core().http, "GET /metrics", "", "");
    poll_until(metrics, |metrics| metrics.contains("tiebeam_scheduler_active 0\n") && !metrics.contains("schedule=\""));
}

#[test]
fn overlapping_runs_are_skipped_queued_or_replace_the_one_before() {
    let cluster = Cluster::for_schedules("");
    cluster.deploy_workflow("waits", WAITS);
    let spec = |overlap| format!("name = 'a'\nworkflow = 'waits'\nevery = '1s'\noverlap = '{overlap}'\n");
    cluster.apply_schedule(&spec("skip"), 0, "a is active");
    let first = cluster.until_run("a", has_status("running"));
    let reason = format!("{} hasn't finished", first.id);
    cluster.until_run("a", |run| run.reason.as_ref() == Some(&reason));
    cluster.expect(&["schedule", "trigger", "a"], 1, &reason);

    cluster.apply_schedule(&spec("queue_all"), 0, "version 2");
    poll_until(|| cluster.show_schedule("a"), |schedule| schedule.waiting >= 2);
    cluster.edge().run_ok(&["workflow", "signal", &first.id, "go"]);
    let second = cluster.until_run("a", |run| run.id != first.id && has_status("running")(run));

    cluster.apply_schedule(&spec("cancel"), 0, "version 3");
    cluster.until_printed(&["workflow", "show", &second.id], "schedule a replaces it by a-");
    cluster.expect(&["schedule", "pause", "a"], 0, "a is paused");
    poll_until(|| cluster.show_schedule("a"), |schedule| schedule.waiting == 0);
    let running = cluster.edge().run_ok(&["workflow", "list", "--status", "running", "--output", "json"]);
    assert!(running.lines().count() <= 1, "{running}");
}

#[test]
fn run_of_a_schedule_says_that_it_waits_for_a_limit() {
    let cluster = Cluster::for_schedules("");
    cluster.deploy_workflow("waits", WAITS);
    cluster.deploy_workflow("report", REPORT);
    cluster.apply_schedule("name = 'begun'\nevery = '1s'\nworkflow = 'waits'", 0, "");
    let begun = cluster.until_run("begun", has_status("running")).id;
    cluster.until_printed(&["workflow", "history", &begun], "TaskScheduled");
    cluster.edge().run_ok(&["config", "set", "workflows/limits", r#"{"concurrency": 0}"#]);
    cluster.apply_schedule("name = 'often'\nevery = '1s'\nworkflow = 'report'", 0, "");
    cluster.until_printed(&["schedule", "show", "often"], "running, waits for limit");
    cluster.edge().run_ok(&["workflow", "cancel", &begun]);
    cluster.until_printed(&["workflow", "show", &begun, "--output", "json"], r#""status":"cancelled""#);
}

#[test]
fn schedules_that_are_created_at_once_are_all_counted_and_listed() {
    let cluster = Cluster::for_schedules("");
    let names: Vec<_> = (0..120).map(|number| format!("s{number:03}")).collect();
    let edge = cluster.edge();
    let create = |name: &String| {
        let spec = json!({ "name": name, "workflow_code": "a", "every": "1h", "paused": true }).to_string();
        poll_until(|| http_request(edge.http, "POST /api/schedules", "", &spec), |answer| answer.contains(" 200 "));
    };
    std::thread::scope(|scope| names.chunks(30).for_each(|names| _ = scope.spawn(|| names.iter().for_each(create))));
    cluster.expect(&["schedule", "delete", "s119"], 0, "is deleted");
    let listed = cluster.edge().run_ok(&["schedule", "list", "--output", "json"]);
    let listed = listed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["spec"]["name"].take());
    assert_eq!(listed.collect::<Vec<_>>(), names[..119]);
    cluster.expect(&["kv", "get", "tiebeam/schedules/count"], 0, "119");
}

#[test]
fn restored_schedule_knows_its_running_instance_and_continues() {
    let repository = tempfile::tempdir().unwrap();
    let start = |repository: &Path| Cluster::for_schedules(&format!("[backup]\nlocation = {repository:?}\n"));
    let cluster = start(repository.path());
    cluster.deploy_workflow("waits", WAITS);
    cluster.apply_schedule("name = 'a'\nworkflow = 'waits'\nevery = '1s'\n", 0, "a is active");
    cluster.apply_schedule("name = 'b'\nworkflow = 'waits'\nevery = '1s'\npaused = true\n", 0, "b is paused");
    let first = cluster.until_run("a", has_status("running"));
    let job: Value = serde_json::from_str(&cluster.core().run_ok(&["backup", "create", "--output", "json"])).unwrap();
    drop(cluster);

    let cluster = start(repository.path());
    cluster.core().run_ok(&["backup", "restore", job["backup"].as_str().unwrap()]);
    assert_eq!(
        (cluster.show_schedule("b").state, cluster.show_schedule("b").recent_runs),
        (ScheduleState::Paused, Vec::new())
    );
    cluster.expect(&["schedule", "trigger", "a"], 1, &format!("{} hasn't finished", first.id));
    cluster.edge().run_ok(&["workflow", "signal", &first.id, "go"]);
    cluster.until_run("a", |run| run.id != first.id && has_status("running")(run));
}
