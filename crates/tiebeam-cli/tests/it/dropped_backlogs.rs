//! Deletes and changes readers for which records wait, and looks for the reports.

use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::topics::topic_with;

impl Cluster {
    fn with_orders() -> Self {
        let mut cluster = Self::new(1, 0);
        cluster.start("", "");
        for topic in ["orders", "returns", "copies"] {
            cluster.core().run_ok(&["topic", "create", topic, "--partitions", "1"]);
        }
        cluster
    }

    fn publish_lines(&self, topic: &str, lines: &str) {
        assert_eq!(topic_with(self.core(), &["produce", topic], lines.as_bytes()).0, 0);
    }

    /// Applies a resource, and returns what the command has printed.
    fn apply_text(&self, command: &str, text: &str) -> String {
        let file = self.site.path("resource.toml");
        std::fs::write(&file, text).unwrap();
        self.expect(&[command, "apply", file.to_str().unwrap()], 0, "")
    }

    /// Returns the cause, the topic and the offsets of each reported loss, ordered by cause.
    fn reported_losses(&self) -> Value {
        let printed = self.core().run_ok(&["events", "--kind", "topic.records-lost", "--output", "json"]);
        let events = printed.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["data"].take());
        let mut losses: Vec<Value> =
            events.map(|loss| json!([loss["cause"], loss["topic"], loss["offsets"]])).collect();
        losses.sort_by_key(Value::to_string);
        losses.into()
    }
}

#[test]
fn route_reports_the_backlog_that_another_source_or_its_deletion_drops() {
    let cluster = Cluster::with_orders();
    let route = |source| format!("name = 'ship'\npaused = true\nfrom.topic = '{source}'\nto.topic = 'copies'");
    cluster.publish_lines("orders", "before the route\n");
    assert!(!cluster.apply_text("route", &route("orders")).contains("warning"));

    cluster.publish_lines("orders", "a\nb\nc\n");
    let printed = cluster.apply_text("route", &route("returns"));
    assert!(printed.contains("route ship was changed, and leaves 3 records of orders unfinished"), "{printed}");

    cluster.publish_lines("returns", "d\ne\n");
    cluster.expect(&["route", "delete", "ship"], 0, "leaves 2 records of returns unfinished");
    let expected = json!([
        ["route ship was changed", "orders", [{ "first": 1, "last": 3 }]],
        ["route ship was deleted", "returns", [{ "first": 0, "last": 1 }]],
    ]);
    assert_eq!(cluster.reported_losses(), expected);
}

#[test]
fn deleted_queue_reports_its_unfinished_jobs() {
    let cluster = Cluster::with_orders();
    cluster.core().run_ok(&["queue", "create", "orders", "pack"]);
    cluster.publish_lines("orders", "a\nb\nc\n");
    cluster.core().run_ok(&["queue", "take", "orders", "pack"]);

    cluster.expect(&["queue", "delete", "orders", "pack"], 0, "leaves 3 records of orders unfinished");
    assert_eq!(cluster.reported_losses(), json!([["queue pack was deleted", "orders", [{ "first": 0, "last": 2 }]]]));
}

#[test]
fn deleted_schedule_reports_the_rest_of_its_backfill() {
    let cluster = Cluster::with_orders();
    let definition = cluster.site.path("waits.asl.yaml");
    std::fs::write(&definition, "StartAt: A\nStates:\n  A: {Type: Wait, Seconds: 3600, End: true}\n").unwrap();
    cluster.core().run_ok(&["workflow", "deploy", definition.to_str().unwrap()]);
    cluster.apply_text("schedule", "name = 'daily'\nworkflow = 'waits'\ncron = '0 0 * * *'");
    cluster.core().run_ok(&["schedule", "backfill", "daily", "--from", "2026-01-01", "--until", "2026-01-11"]);

    cluster.expect(&["schedule", "delete", "daily"], 0, "runs that were due");
    cluster.until_printed(&["events", "--kind", "schedule.run-skipped"], "the schedule was deleted");
}
