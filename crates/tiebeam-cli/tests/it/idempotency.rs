//! Follows items through topics, routes, tasks and restores, and checks the idempotency keys that they get.

use std::collections::BTreeSet;
use std::path::Path;

use serde_json::{Value, json};
use tiebeam_api::BackupJobView;
use tiebeam_api::route::RouteView;
use tiebeam_testkit::{http_request, poll_until};

use crate::cluster::Cluster;
use crate::workflows::endpoint::Endpoint;

/// Publishes its input to the topic `mails`.
const ORDER: &str = "StartAt: Mail
States:
  Mail: {Type: Task, Resource: 'arn:aws:states:::sns:publish', Parameters: {TopicArn: t, Message.$: $}, End: true}
";

/// One core that makes backups.
struct Shop(Cluster);

impl Shop {
    fn start(repository: &Path) -> Self {
        let mut cluster = Cluster::new(1, 0);
        cluster.start_node(0, &format!("[backup]\nlocation = {repository:?}\n"));
        cluster.core().run_ok(&["backup", "jobs"]);
        Self(cluster)
    }

    fn run(&self, arguments: &[&str]) -> String {
        self.0.core().run_ok(arguments)
    }

    fn create_topics(&self, names: &[&str]) {
        for name in names {
            self.run(&["topic", "create", name, "--partitions", "1"]);
        }
    }

    fn apply_route(&self, name: &str, from: &str, rest: &str) {
        let spec = format!("name = '{name}'\nfrom.topic = '{from}'\n{rest}");
        self.run(&["route", "apply", &self.0.site.write_file("route.toml", &spec)]);
    }

    fn back_up(&self) -> String {
        serde_json::from_str::<BackupJobView>(&self.run(&["backup", "create", "--output", "json"])).unwrap().backup
    }

    fn ask(&self, request: &str, headers: &str, body: &str) -> Value {
        let answer = http_request(self.0.core().http, request, headers, body);
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
        serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap()
    }

    fn post(&self, path: &str, key: &str, body: &Value) -> Value {
        self.ask(&format!("POST /api/topics/{path}"), &format!("Idempotency-Key: {key}\r\n"), &body.to_string())
    }

    /// Publishes a record that differs from others only in its place.
    fn publish_order(&self) {
        self.post("orders/records", "", &json!({ "records": [{ "value": "{}", "timestamp_ms": 1_000 }] }));
    }

    /// Returns the idempotency key of each record of `topic`.
    fn keys(&self, topic: &str) -> Vec<String> {
        let page = self.ask(&format!("GET /api/topics/{topic}/records?idempotency_keys=true&limit=10000"), "", "");
        let key = |record: &Value| {
            let header = record["headers"].as_array().unwrap().last().unwrap();
            assert_eq!(header["name"], "tiebeam-idempotency-key");
            header["value"].as_str().unwrap().to_owned()
        };
        page["records"].as_array().unwrap().iter().map(key).collect()
    }
}

/// Waits until `endpoint` has `count` requests, and returns their keys.
fn received_keys(endpoint: &Endpoint, count: usize) -> Vec<String> {
    let requests = poll_until(|| endpoint.requests(), |requests| requests.len() >= count);
    requests.into_iter().map(|request| request.key).collect()
}

fn count_distinct(keys: &[String]) -> usize {
    keys.iter().collect::<BTreeSet<_>>().len()
}

#[test]
fn item_keeps_its_key_through_routes_a_task_and_a_restore() {
    let repository = tempfile::tempdir().unwrap();
    let mailer = Endpoint::start(|_, _| (200, String::new()));
    let old = Shop::start(repository.path());
    old.create_topics(&["orders", "checked", "mails"]);
    old.run(&["workflow", "bind", &old.0.site.write_file("bindings.toml", "bindings.sns.to.topic = 'mails'")]);
    old.run(&["workflow", "deploy", &old.0.site.write_file("order.asl.yaml", ORDER)]);
    old.apply_route("check", "orders", "to.topic = 'checked'\npaused = true");
    old.apply_route("start", "checked", "to.workflow = 'order'");
    old.apply_route("mail", "mails", &format!("to.webhook = 'http://{}/'", mailer.address()));

    old.publish_order();
    let backup = old.back_up();
    old.publish_order();
    old.run(&["route", "resume", "check"]);
    let before = received_keys(&mailer, 2);
    drop(old);

    let new = Shop::start(repository.path());
    new.run(&["backup", "restore", &backup]);
    new.publish_order();
    new.run(&["route", "resume", "check"]);
    let after = received_keys(&mailer, 4).split_off(2);

    assert_eq!((count_distinct(&before), count_distinct(&after)), (2, 2));
    let repeated = after.iter().filter(|key| before.contains(key)).count();
    assert_eq!(repeated, 1, "only the saved order is the same item: {before:?}, {after:?}");
}

#[test]
fn readers_and_workers_get_the_same_keys_after_repeated_restores_of_a_topic() {
    let repository = tempfile::tempdir().unwrap();
    let shop = Shop::start(repository.path());
    shop.create_topics(&["orders"]);
    shop.run(&["queue", "create", "orders", "bill"]);

    let mut all = Vec::new();
    for saved in 1..=2 {
        shop.publish_order();
        let backup = shop.back_up();
        shop.publish_order();
        let keys = shop.keys("orders");
        shop.run(&["topic", "delete", "orders", "--yes"]);
        shop.run(&["backup", "restore", &backup, "--topic", "orders"]);
        assert_eq!(shop.keys("orders"), keys[..saved]);
        all.extend(keys);
    }
    assert_eq!(count_distinct(&all), 4, "{all:?}");

    let jobs = shop.ask("POST /api/topics/orders/queues/bill/take?limit=2&wait_ms=20000", "", "");
    assert_eq!([&jobs[0]["idempotency_key"], &jobs[1]["idempotency_key"]], [&all[0], &all[3]].map(|key| key.as_str()));
}

#[test]
fn two_routes_copy_one_record_as_two_items_and_a_workflow_gets_its_id_from_it() {
    let repository = tempfile::tempdir().unwrap();
    let shop = Shop::start(repository.path());
    shop.create_topics(&["orders", "copies"]);
    let waits = "StartAt: A\nStates:\n  A: {Type: Task, Resource: 'signal:go', End: true}\n";
    shop.run(&["workflow", "deploy", &shop.0.site.write_file("waits.asl.yaml", waits)]);
    shop.apply_route("one", "orders", "to.topic = 'copies'");
    shop.apply_route("two", "orders", "to.topic = 'copies'");
    shop.apply_route("start", "orders", "to.workflow = 'waits'\nworkflow_id = \"'order-' & id\"");

    shop.post("orders/records", "a", &json!({ "records": [{ "value": r#"{"id": 7}"# }] }));
    assert_eq!(count_distinct(&poll_until(|| shop.keys("copies"), |keys| keys.len() == 2)), 2);
    shop.0.core().until_ok(&["workflow", "signal", "order-7", "go"]);
    shop.0.core().until_printed(&["workflow", "show", "order-7"], "completed");

    // The same order again is done already, but nobody has handled the corrected one.
    let records = [r#"{"id":7}"#, r#"{"id": 7, "count": 2}"#, r#"{"id": 8}"#].map(|value| json!({ "value": value }));
    shop.post("orders/records", "b", &json!({ "records": records }));
    let route =
        || serde_json::from_str::<RouteView>(&shop.run(&["route", "show", "start", "--output", "json"])).unwrap();
    poll_until(route, |route| route.lag == Some(0) && route.dead_letters == Some(1));
}

#[test]
fn repeated_request_to_publish_is_stored_once() {
    let repository = tempfile::tempdir().unwrap();
    let shop = Shop::start(repository.path());
    shop.run(&["topic", "create", "orders", "--partitions", "3"]);
    shop.run(&["topic", "alter", "orders", "--set", "max.message.bytes=4096"]);

    // Each partition gets more batches than it remembers of one producer.
    let record = |number: u32| json!({ "key": number.is_multiple_of(2).then(|| number.to_string()), "value": "tea" });
    let many = json!({ "records": (0..2_000).map(record).collect::<Vec<_>>() });
    let positions = shop.post("orders/records", "a", &many);
    assert_eq!(shop.post("orders/records", "a", &many), positions);
    let keys = shop.keys("orders");
    assert_eq!((keys.len(), count_distinct(&keys)), (2_000, 2_000));

    shop.create_topics(&["jobs"]);
    for (key, value) in [("a", "tea"), ("a", "tea"), ("b", "tea"), ("a", "milk")] {
        shop.post("jobs/delayed-records", key, &json!({ "delay_ms": 0, "records": [{ "value": value }] }));
    }
    let milk_has_arrived = |printed: &String| printed.contains("milk");
    poll_until(|| shop.run(&["topic", "consume", "jobs", "--from", "beginning"]), milk_has_arrived);
    let keys = shop.keys("jobs");
    assert_eq!((keys.len(), count_distinct(&keys)), (3, 3));
}
