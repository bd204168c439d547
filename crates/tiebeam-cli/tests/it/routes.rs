//! Tests `tiebeam route` against real nodes, with a webhook of the test's own.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU16, Ordering};
use std::time::Duration;

use serde_json::{Value, json};
use tiebeam_api::route::{RouteState, RouteView};
use tiebeam_node::{AccessRole, token_entry};
use tiebeam_testkit::poll_until;

use crate::access::http_request;
use crate::cluster::Cluster;
use crate::health::until_qa;
use crate::workflows::endpoint::Endpoint;

/// Answers each call, and appends it to a file beside itself.
const SERVICE: &str = r#"while read -r call; do
    echo "$call" >> "$0.calls"
    echo "$call" | sed 's/.*"id":\([0-9]*\).*/{"id":\1,"reply":null}/'
done
"#;

impl Cluster {
    /// Starts a core with `more` in its configuration, and an edge, which gets the commands.
    fn for_routes(more: &str) -> Self {
        let mut cluster = Self::new(1, 1);
        let script = cluster.site.write_file("serve.sh", SERVICE);
        cluster.start(more, &format!("[services]\nallow_programs = [\"sh {script}\"]\n"));
        // Deployments need the same cluster version as routes.
        cluster.edge().until_ok(&["deploy", "list"]);
        cluster
    }

    #[track_caller]
    fn apply_route(&self, spec: &str, code: i32, text: &str) {
        self.expect(&["route", "apply", &self.site.write_file("route.toml", spec)], code, text);
    }

    fn publish(&self, topic: &str, values: &[Value]) {
        let records: Vec<_> = values.iter().map(|value| json!({ "key": "ada", "value": value.to_string() })).collect();
        let request = format!("POST /api/topics/{topic}/records");
        let body = json!({ "records": records }).to_string();
        let answer = tiebeam_testkit::http_request(self.edge().http, &request, "", &body);
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    }

    /// Waits until a route has this state, lag and number of dead letters.
    fn until_route(&self, name: &str, state: RouteState, lag: u64, dead_letters: u64) -> RouteView {
        let read = || {
            let printed = self.edge().tiebeam(&["route", "show", name, "--output", "json"]).1;
            serde_json::from_str::<RouteView>(&printed).map_err(|_| printed)
        };
        let holds = |of: &RouteView| (of.state, of.lag, of.dead_letters) == (state, Some(lag), Some(dead_letters));
        poll_until(read, |found| found.as_ref().is_ok_and(holds)).unwrap()
    }

    fn json_records(&self, topic: &str) -> Vec<Value> {
        let printed = self.edge().run_ok(&["topic", "consume", topic, "--output", "json"]);
        printed.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

/// Returns the file of the guide's example, with another webhook.
fn example(endpoint: &Endpoint) -> String {
    let guide = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/routes.md"));
    let file = guide.split("```toml\n").nth(1).unwrap().split("```").next().unwrap();
    file.replace("127.0.0.1:8080/orders", &format!("{}/sesame", endpoint.address()))
}

fn route(name: &str, from: &str, to: &str) -> String {
    format!("name = \"{name}\"\nfrom.{from}\nto.{to}\n")
}

fn order(id: u64, total: u64) -> Value {
    json!({ "id": id, "total": total })
}

#[test]
fn redriven_letter_waits_for_the_end_of_an_outage() {
    let calls = AtomicU16::new(0);
    let endpoint = Endpoint::start(move |_, _| {
        let status = match calls.fetch_add(1, Ordering::Relaxed) {
            0 => 422,
            1 => 503,
            _ => 200,
        };
        (status, String::new())
    });
    let cluster = Cluster::for_routes("");
    cluster.expect(&["topic", "create", "orders", "--partitions", "1"], 0, "");
    let url = format!("http://{}/", endpoint.address());
    cluster.apply_route(
        &format!("name = 'mail'\nretries = []\nfrom.topic = 'orders'\nto.webhook = '{url}'"),
        0,
        "stored",
    );
    cluster.publish("orders", &[order(1, 500)]);
    cluster.until_route("mail", RouteState::Running, 0, 1);
    cluster.expect(&["route", "redrive", "mail"], 0, "sends again: 1");
    cluster.until_route("mail", RouteState::Running, 0, 0);
    assert_eq!(endpoint.requests().len(), 3);
}

#[test]
fn webhook_gets_each_selected_record_through_an_outage_a_restart_and_a_change() {
    let status = Arc::new(AtomicU16::new(200));
    let answer = Arc::clone(&status);
    let endpoint = Endpoint::start(move |request, _| (answer.load(Ordering::Relaxed), request.authorization.clone()));
    let tokens = AccessRole::ALL.map(|role| format!("{role} = \"{}\"\n", token_entry(role, role.as_str()))).concat();
    let more = format!("[tasks]\nhosts = [\"{}\"]\n[access.tokens]\n{tokens}", endpoint.address());
    let mut cluster = Cluster::for_routes(&more);
    let spec = example(&endpoint) + "[secrets]\nAuthorization = \"tiebeam/secrets/hook\"\n";
    cluster.apply_route(&spec, 1, "orders");
    cluster.expect(&["topic", "create", "orders", "--partitions", "3"], 0, "");
    cluster.apply_route(&spec, 1, "there is no setting tiebeam/secrets/hook");
    cluster.expect(&["config", "set", "tiebeam/secrets/hook", "Bearer sesame"], 0, "");

    cluster.publish("orders", &[order(1, 500), order(2, 5)]);
    let file = cluster.site.write_file("test.toml", &spec);
    cluster.expect(&["route", "test", &file], 0, r#"| sent     | {"order":1,"cents":50000} |"#);
    cluster.expect(&["route", "test", &file, "--value", "five"], 1, "the value is not JSON");
    cluster.apply_route(&spec, 0, "big-orders: version 1 is stored");
    cluster.apply_route(&format!("\u{feff}{}", spec.replace('\n', "\r\n")), 0, "version 1 is unchanged");
    cluster.publish("orders", &[order(3, 101), order(4, 100)]);
    cluster.until_route("big-orders", RouteState::Running, 0, 0);
    let [request] = &endpoint.requests()[..] else { panic!("{:?}", endpoint.requests()) };
    assert_eq!((&request.body, &*request.authorization), (&json!({ "order": 3, "cents": 10_100 }), "Bearer sesame"));

    status.store(503, Ordering::Relaxed);
    cluster.publish("orders", &[order(5, 200), order(6, 200)]);
    let error = cluster.until_route("big-orders", RouteState::Failing, 2, 0).last_error.unwrap().error;
    assert!(error.ends_with(&format!("webhook http://{} answered 503 Service Unavailable", endpoint.address())));
    until_qa(cluster.edge(), "topics", 1, "problem route big-orders is failing: partition");
    cluster.kill("core-1");
    status.store(422, Ordering::Relaxed);
    cluster.start_node(0, &more);
    cluster.until_route("big-orders", RouteState::Running, 0, 2);
    others_see_no_secret(&cluster);
    until_qa(cluster.edge(), "topics", 0, "then run tiebeam route redrive big-orders");

    cluster.apply_route(&format!("paused = true\n{spec}"), 0, "version 2 is stored");
    cluster.expect(&["group", "list", "--output", "json"], 0, "\"members\":[]");
    cluster.publish("orders", &[order(7, 50)]);
    cluster.until_route("big-orders", RouteState::Paused, 1, 2);
    status.store(200, Ordering::Relaxed);
    cluster.expect(&["route", "redrive", "big-orders"], 0, "sends again: 2");
    cluster.apply_route(&spec.replace("> 100", "> 10"), 0, "version 3 is stored");
    cluster.until_route("big-orders", RouteState::Running, 0, 0);
    let sent: BTreeSet<_> = endpoint.requests().into_iter().map(|of| (of.key, of.body["order"].as_u64())).collect();
    assert_eq!(sent.iter().filter_map(|(_, order)| *order).collect::<Vec<_>>(), [3, 5, 6, 7], "one key for each");

    // The core refuses another host, also for a route that an edge has accepted.
    let other = Endpoint::start(|_, _| (200, String::new()));
    let (code, printed) =
        cluster.core().tiebeam(&["route", "apply", &cluster.site.write_file("other.toml", &example(&other))]);
    assert!(code == 1 && printed.contains("it isn't in tasks.hosts"), "{printed}");
    cluster.apply_route(&format!("start = \"beginning\"\n{}", example(&other).replace("big-", "all-")), 0, "is stored");
    let read = || cluster.edge().tiebeam(&["route", "show", "all-orders"]).1;
    poll_until(read, |printed| printed.contains("is failing") && printed.contains("it isn't in tasks.hosts"));
    assert!(other.requests().is_empty());

    for name in ["big-orders", "all-orders"] {
        cluster.expect(&["route", "delete", name], 0, "is deleted");
        cluster.expect(&["group", "describe", "orders", &format!("tiebeam.route.{name}")], 1, "has no group");
        cluster.expect(&["route", "delete", name], 1, "there is no route");
    }
}

/// The path of the webhook and its token both have the word `sesame`, and the webhook answers with the token.
fn others_see_no_secret(cluster: &Cluster) {
    let expect = |role: &str, request: &str, status: &str, text: &str| {
        let answer = http_request(cluster.core().http, request, &format!("Authorization: Bearer {role}\r\n"), "");
        assert!(answer.starts_with(&format!("HTTP/1.1 {status}")) && answer.contains(text), "{request}: {answer}");
        assert!(!answer.contains("sesame"), "{request}: {answer}");
    };
    for path in ["/api/routes", "/routes", "/api/topics/route.big-orders.dead-letter/records"] {
        expect("viewer", &format!("GET {path}"), "200", "answered 422");
    }
    expect("viewer", "GET /api/kv?prefix=tiebeam/", "200", "");
    expect("viewer", "GET /metrics", "200", "tiebeam_router_failed_attempts_total{route=\"big-orders\"} 2");
    expect("operator", "GET /api/kv/tiebeam/routes/big-orders", "403", "administrator");
    expect("operator", "GET /api/routes/big-orders/spec", "403", "administrator");
    expect("operator", "POST /api/routes", "403", "administrator");
    expect("administrator", "PUT /api/kv/tiebeam/routes/mine", "4", "tiebeam/routes/");
    cluster.expect(&["route", "show", "big-orders", "--spec"], 0, "/sesame");
}

#[test]
fn events_reach_a_topic_and_from_there_a_workflow_and_a_service() {
    let cluster = Cluster::for_routes("");
    for topic in ["paid", "copies"] {
        cluster.expect(&["topic", "create", topic], 0, "");
    }
    let to_workflow = route("ship", "topic = 'paid'", "workflow = 'ship'");
    cluster.apply_route(&to_workflow, 1, "no definition \"ship\" is deployed");
    let definition = cluster.site.write_file("ship.json", r#"{"StartAt":"S","States":{"S":{"Type":"Succeed"}}}"#);
    cluster.expect(&["workflow", "deploy", &definition, "--name", "ship"], 0, "");
    cluster.apply_route(&to_workflow, 0, "is stored");
    let program = format!("command = ['sh', {:?}]\nprotocol = 'json-lines'", cluster.site.path("serve.sh"));
    let deployment = format!("name = 'mail'\n[program]\n{program}\n[update]\nhealthy_after = '0s'");
    cluster.expect(&["deploy", "apply", &cluster.site.write_file("mail.toml", &deployment)], 0, "runs");
    cluster.apply_route(&route("mail", "topic = 'paid'", "service = 'mail'"), 0, "is stored");
    cluster.apply_route(&route("copy", "topic = 'paid'", "topic = 'copies'"), 0, "is stored");
    cluster.apply_route(&route("back", "topic = 'copies'", "topic = 'paid'"), 1, "a loop: copies -> paid -> copies");
    cluster.apply_route(&route("forge", "topic = 'paid'", "topic = 'tiebeam:events'"), 1, "only the cluster writes");
    cluster.apply_route(&(to_workflow.clone() + "filter = 'a >'"), 1, "the route is not valid: filter: S0");
    let delayed = route("later", "topic = 'paid'", "topic = 'tiebeam.delayed.paid'");
    cluster.apply_route(&(delayed + "paused = true"), 1, "only the cluster writes");
    cluster.apply_route(
        &route("code", "topic = 'paid'", "workflow_code = 'ship'"),
        1,
        "has registered a workflow \"ship\"",
    );
    cluster.apply_route(&route("lost", "events = ['node.lef']", "topic = 'paid'"), 1, "did you mean \"node.left\"?");
    let events = route("paid", "events = ['order.paid', 'topic.deleted']", "topic = 'paid'");
    cluster.apply_route(&(events + "transform = '{ \"kind\": kind }'"), 0, "is stored");

    for kind in ["order.placed", "order.paid"] {
        cluster.expect(&["events", "record", kind], 0, "");
    }
    poll_until(|| cluster.json_records("copies"), |records| records.len() == 1);
    cluster.expect(&["topic", "delete", "copies"], 0, "");
    let records = poll_until(|| cluster.json_records("paid"), |records| records.len() == 2);
    let values = [r#"{"kind":"order.paid"}"#, r#"{"kind":"topic.deleted"}"#];
    assert!(records.iter().map(|record| &record["value"]).eq(values), "{records:?}");
    assert!(records[0]["headers"][0]["value"].as_str().unwrap().starts_with("paid.0.1."), "{records:?}");
    cluster.until_route("mail", RouteState::Running, 0, 0);
    let calls = std::fs::read_to_string(cluster.site.path("serve.sh.calls")).unwrap();
    assert!(calls.lines().count() == 2 && values.iter().all(|value| calls.contains(value)), "{calls}");
    cluster.until_route("copy", RouteState::Failing, 1, 0);

    // The same records again start no further instance.
    cluster.until_route("ship", RouteState::Running, 0, 0);
    cluster.apply_route(&(to_workflow.clone() + "paused = true"), 0, "is stored");
    cluster.expect(&["group", "reset", "paid", "tiebeam.route.ship", "--to", "beginning"], 0, "");
    cluster.until_route("ship", RouteState::Paused, 2, 0);
    cluster.apply_route(&to_workflow, 0, "version 3");
    cluster.until_route("ship", RouteState::Running, 0, 0);
    let instances = cluster.edge().run_ok(&["workflow", "list", "--output", "json"]);
    // A route has copied the records, so the ids name their items, in 32 digits.
    let ids = instances.lines().filter_map(|line| line.split_once("\"ship.")?.1.split_once('"'));
    assert!(instances.lines().count() == 2 && ids.map(|(item, _)| item.len()).eq([32, 32]), "{instances}");

    batches_keep_their_order_around_records_that_fail(&cluster);
    dead_letters_outlive_their_source_and_their_route(&cluster);
    change_waits_for_the_record_in_progress(&cluster);
}

/// Leaves the route `sieve` from `in` to `out` with two dead letters.
fn batches_keep_their_order_around_records_that_fail(cluster: &Cluster) {
    cluster.expect(&["topic", "create", "in", "--partitions", "1"], 0, "");
    cluster.expect(&["topic", "create", "out", "--set", "max.message.bytes=20000"], 0, "");
    let mut values: Vec<_> = (0..700).map(|id| order(id, id % 7)).collect();
    values[5] = json!({ "total": 1, "note": "too large for the target".repeat(1_000) });
    values[20] = json!({ "total": "no number" });
    cluster.publish("in", &values);
    let sieve = route("sieve", "topic = 'in'", "topic = 'out'") + "start = 'beginning'\nfilter = 'total > 0'";
    cluster.apply_route(&sieve, 0, "is stored");
    cluster.until_route("sieve", RouteState::Running, 0, 2);
    let expected = values.iter().filter(|value| value["id"].is_u64() && value["total"] != 0).map(Value::to_string);
    let found = cluster.json_records("out");
    assert!(found.iter().map(|record| record["value"].as_str().unwrap()).eq(expected), "{found:?}");
}

fn dead_letters_outlive_their_source_and_their_route(cluster: &Cluster) {
    cluster.expect(&["topic", "create", "other"], 0, "");
    let sieve = route("sieve", "topic = 'other'", "topic = 'out'") + "filter = 'total > 0'";
    cluster.apply_route(&sieve, 0, "version 2 is stored");
    cluster.expect(&["route", "redrive", "sieve"], 0, "sends again: 2");
    poll_until(|| cluster.json_records("route.sieve.dead-letter"), |letters| letters.len() == 4);
    cluster.publish("other", &[json!({ "total": "no number" })]);
    cluster.until_route("sieve", RouteState::Running, 0, 3);
    cluster.expect(&["route", "delete", "sieve"], 0, "is deleted");
    cluster.expect(&["topic", "delete", "in"], 0, "");
    cluster.expect(&["topic", "create", "origins"], 0, "");
    let anew = route("sieve", "topic = 'paid'", "topic = 'origins'") + "transform = '$record.topic'";
    cluster.apply_route(&anew, 0, "version 1 is stored");
    cluster.expect(&["route", "redrive", "sieve"], 0, "sends again: 3");
    cluster.until_route("sieve", RouteState::Running, 0, 0);
    let found = cluster.json_records("origins");
    assert!(found.iter().map(|record| &record["value"]).eq(["\"in\"", "\"in\"", "\"other\""]), "{found:?}");
}

#[test]
fn records_without_a_key_keep_their_order_in_a_topic_with_more_partitions() {
    let cluster = Cluster::for_routes("");
    cluster.expect(&["topic", "create", "in", "--partitions", "1"], 0, "");
    cluster.expect(&["topic", "create", "out", "--partitions", "4"], 0, "");
    cluster.apply_route(&route("copy", "topic = 'in'", "topic = 'out'"), 0, "is stored");
    let values: Vec<_> = (0..600).map(|number| format!("{number:200}")).collect();
    let body = json!({ "records": values.iter().map(|value| json!({ "value": value })).collect::<Vec<_>>() });
    tiebeam_testkit::http_request(cluster.edge().http, "POST /api/topics/in/records", "", &body.to_string());
    let found = poll_until(|| cluster.json_records("out"), |records| records.len() == values.len());
    assert!(found.iter().zip(&values).all(|(record, value)| record["partition"] == 0 && record["value"] == *value));
}

/// Starts a cluster whose route `hook` sends the topic `in` to `endpoint`, without retries.
fn cluster_with_hook(endpoint: &Endpoint) -> Cluster {
    let cluster = Cluster::for_routes("");
    cluster.expect(&["topic", "create", "in", "--partitions", "1"], 0, "");
    let hook = route("hook", "topic = 'in'", &format!("webhook = 'http://{}/'", endpoint.address()));
    cluster.apply_route(&(hook + "retries = []"), 0, "is stored");
    cluster
}

fn bodies(endpoint: &Endpoint) -> Vec<Value> {
    endpoint.requests().into_iter().map(|request| request.body).collect()
}

#[test]
fn operator_follows_the_hints_to_skip_a_waiting_record_and_to_discard_its_letter() {
    let endpoint = Endpoint::start(|request, _| (if request.body == "bad" { 503 } else { 200 }, String::new()));
    let cluster = cluster_with_hook(&endpoint);
    cluster.publish("in", &[json!("bad"), json!("good")]);

    let skip = ["route", "skip", "hook", "--partition", "0", "--offset", "0"];
    until_qa(cluster.edge(), "topics", 1, &skip.join(" "));
    cluster.expect(&skip, 0, "is a dead letter now");
    cluster.until_route("hook", RouteState::Running, 0, 1);
    cluster.expect(&skip, 1, "has finished that record");

    until_qa(cluster.edge(), "topics", 0, "tiebeam route discard hook");
    cluster.expect(&["route", "discard", "hook"], 0, "discarded: 1");
    cluster.until_route("hook", RouteState::Running, 0, 0);
    assert_eq!(bodies(&endpoint).last(), Some(&json!("good")));
}

#[test]
fn dead_letter_keeps_its_idempotency_key_after_its_source_is_deleted() {
    let endpoint = Endpoint::start(|_, calls| (if calls == 1 { 400 } else { 200 }, String::new()));
    let cluster = cluster_with_hook(&endpoint);
    cluster.publish("in", &[json!("order")]);
    cluster.until_route("hook", RouteState::Running, 0, 1);

    cluster.expect(&["topic", "create", "other"], 0, "");
    let hook = route("hook", "topic = 'other'", &format!("webhook = 'http://{}/'", endpoint.address()));
    cluster.apply_route(&hook, 0, "version 2 is stored");
    cluster.expect(&["topic", "delete", "in"], 0, "");
    cluster.expect(&["route", "redrive", "hook"], 0, "sends again: 1");

    let requests = poll_until(|| endpoint.requests(), |requests| requests.len() == 2);
    assert_eq!(requests[1].key, requests[0].key);
}

#[test]
fn bad_records_of_the_only_key_become_dead_letters_when_a_later_one_succeeds() {
    let endpoint = Endpoint::start(|request, _| (if request.body == "bad" { 500 } else { 200 }, String::new()));
    let cluster = cluster_with_hook(&endpoint);
    cluster.publish("in", &[json!("bad"), json!("bad"), json!(1), json!(2)]);

    cluster.until_route("hook", RouteState::Running, 0, 2);
    let taken: Vec<_> = bodies(&endpoint).into_iter().skip_while(|body| body == "bad").collect();
    assert_eq!(taken, [1, 2]);
}

#[test]
#[expect(clippy::disallowed_methods, reason = "the webhook answers in real time")]
fn bad_records_of_the_only_key_become_dead_letters_also_if_they_fail_slowly_behind_a_proxy() {
    let endpoint = Endpoint::start(|request, _| {
        if request.body != "bad" {
            return (200, String::new());
        }
        std::thread::sleep(Duration::from_millis(1_100));
        (502, String::new())
    });
    let cluster = cluster_with_hook(&endpoint);
    cluster.publish("in", &[json!("bad"), json!("bad"), json!(1)]);
    cluster.until_route("hook", RouteState::Running, 0, 2);
}

#[test]
fn outage_with_one_key_makes_no_dead_letter_and_keeps_the_order() {
    let is_down = AtomicBool::new(true);
    let endpoint = Endpoint::start(move |request, _| {
        // A trial ends with the fourth record.
        let status = if is_down.fetch_and(request.body != 4, Ordering::Relaxed) { 500 } else { 200 };
        (status, String::new())
    });
    let cluster = cluster_with_hook(&endpoint);
    cluster.publish("in", &[1, 2, 3, 4, 5].map(Value::from));

    poll_until(|| bodies(&endpoint), |bodies| bodies.contains(&json!(4)));
    cluster.until_route("hook", RouteState::Running, 0, 0);
    let taken: Vec<_> = bodies(&endpoint).into_iter().skip_while(|body| body != 4).skip(1).collect();
    assert_eq!(taken, [1, 2, 3, 4, 5]);
}

/// Fails if records that the filter leaves out count as a sign that the target works.
#[test]
fn outage_makes_no_dead_letters_while_other_records_are_filtered() {
    let endpoint = Endpoint::start(|_, _| (500, String::new()));
    let cluster = Cluster::for_routes("");
    cluster.expect(&["topic", "create", "in", "--partitions", "1"], 0, "");
    let hook = route("hook", "topic = 'in'", &format!("webhook = 'http://{}/'", endpoint.address()));
    cluster.apply_route(&(hook + "filter = '$ > 0'\nretries = []"), 0, "is stored");
    let body = json!({ "records": [{ "value": "1" }, { "value": "0" }] }).to_string();
    tiebeam_testkit::http_request(cluster.edge().http, "POST /api/topics/in/records", "", &body);
    poll_until(|| endpoint.requests(), |requests| requests.len() > 2);
    cluster.until_route("hook", RouteState::Failing, 1, 0);
}

/// The former version is in the group for as long as its webhook delays the answer.
#[expect(clippy::disallowed_methods, reason = "the webhook answers in real time")]
fn change_waits_for_the_record_in_progress(cluster: &Cluster) {
    let endpoint = Endpoint::start(|_, _| {
        std::thread::sleep(Duration::from_secs(2));
        (200, String::new())
    });
    let slow = route("slow", "topic = 'other'", &format!("webhook = 'http://{}/'", endpoint.address()));
    cluster.apply_route(&slow, 0, "is stored");
    cluster.publish("other", &[order(1, 1)]);
    poll_until(|| endpoint.requests(), |requests| !requests.is_empty());
    cluster.apply_route(&(slow + "paused = true"), 0, "version 2 is stored");
    cluster.expect(&["group", "describe", "other", "tiebeam.route.slow", "--output", "json"], 0, "\"members\":[]");
}
