//! Alerts and the export of metrics on real nodes.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::mpsc;
use std::time::Duration;

use serde_json::{Value, json};
use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Site, Wait, http_request};

use crate::health::until_qa;

const TIMEOUT: Duration = Duration::from_secs(60);

/// Repeats a command with JSON output until its objects satisfy `condition`, and returns them.
fn until_listed(node: &NodeFile, command: &[&str], condition: impl Fn(&[Value]) -> bool) -> Vec<Value> {
    let read = || node.tiebeam(&[command, &["--output", "json"]].concat()).1;
    let objects =
        |printed: &str| -> Vec<Value> { printed.lines().filter_map(|line| serde_json::from_str(line).ok()).collect() };
    let wait = Wait::secs(60).every_ms(100);
    let printed = wait.block_until_value(&command.join(" "), read, |printed| condition(&objects(printed)));
    objects(&printed)
}

fn until_firing(node: &NodeFile, rule: &str, on: &[&str]) {
    until_listed(node, &["alerts"], |alerts| {
        let firing = alerts.iter().filter(|alert| alert["rule"] == rule && alert["firing"] == true);
        firing.map(|alert| alert["node"].as_str().unwrap()).eq(on.iter().copied())
    });
}

fn assert_refused(node: &NodeFile, command: &[&str], reason: &str) {
    let (status, printed) = node.tiebeam(command);
    assert!(status == 1 && printed.contains(reason), "{command:?}: {printed}");
}

/// Returns the first live update of the dashboard's first page.
fn first_update(file: &NodeFile) -> String {
    let agent = ureq::Agent::from(ureq::Agent::config_builder().proxy(None).build());
    let stream = agent.get(format!("http://{}/events", file.http)).call().unwrap().into_body().into_reader();
    BufReader::new(stream).lines().map(Result::unwrap).find(|line| line.starts_with("data:")).unwrap()
}

fn get(node: &NodeFile, path: &str) -> String {
    http_request(node.http, &format!("GET {path}"), "", "")
}

#[test]
fn rules_fire_on_each_node_also_without_a_majority_and_become_events() {
    let site = Site::new();
    let core = site.node(1, Role::Core);
    let edge = NodeFile { cores: core.cores.clone(), ..site.node(2, Role::Edge) };
    let start = |node: &NodeFile| site.start(&(node.text() + "[metrics]\ninterval_ms = 200\n"));
    let core_process = start(&core);
    let edge_process = start(&edge);

    let expr = r#"increase(tiebeam_admin_responses_total{status="4xx"}[1h]) > 0"#;
    let summary = "<b> {{ $labels.status }}";
    edge.run_ok(&["alerts", "set", "Refusals", "--expr", expr, "--summary", summary, "--todo", "Ask the client."]);
    assert_refused(&edge, &["alerts", "set", "Bad", "--expr", "rate(a)"], "expected [ at column 7");
    assert_refused(&edge, &["config", "set", "tiebeam/alerts/rules/Bad", r#"{"expr": "a >"}"#], "at the end");
    assert_refused(&edge, &["alerts", "disable", "Bad"], "there is no alert rule \"Bad\"");
    assert_refused(&edge, &["alerts", "delete", "TiebeamCutOff"], "is built in");
    until_firing(&core, "Refusals", &["edge-2"]);
    assert!(core.run_ok(&["alerts"]).contains("hint: Refusals: Ask the client."));
    assert!(get(&core, "/alerts").contains("&lt;b&gt; 4xx"));
    assert!(get(&edge, "/metrics").contains("tiebeam_telemetry_firing_alerts{rule=\"Refusals\"} 1\n"));
    until_qa(&core, "alerts", 0, "warning Refusals fires on edge-2: <b> 4xx");
    let has_alert = |page: &String| page.contains("Refusals fires on edge-2") && page.contains("&lt;b&gt; 4xx");
    Wait::secs(60).block_until_value("the first page has the alert", || get(&core, "/"), has_alert);
    Wait::secs(60).block_until_value("its live update has the alert", || first_update(&core), has_alert);

    // The alert outlasts a crash of its node, so it is resolved later.
    let is_saved = || std::fs::read_to_string(edge.dir.join("alerts.json")).is_ok_and(|text| text.contains("Refusals"));
    until_listed(&core, &["events", "--kind", "alert", "--correlation", "Refusals"], |events| {
        events.len() == 1 && is_saved()
    });
    drop(edge_process);
    let _edge_process = start(&edge);
    core.run_ok(&["alerts", "disable", "Refusals"]);
    let events =
        until_listed(&core, &["events", "--kind", "alert", "--correlation", "Refusals"], |events| events.len() == 2);
    let shown: Vec<_> = events.iter().map(|e| json!([e["kind"], e["node"], e["data"]["summary"]])).collect();
    assert_eq!(shown, [json!(["alert.firing", "edge-2", "<b> 4xx"]), json!(["alert.resolved", "edge-2", "<b> 4xx"])]);
    // A rule that is created again isn't disabled.
    core.run_ok(&["alerts", "delete", "Refusals"]);
    let printed = core.run_ok(&["alerts", "set", "Refusals", "--expr", "tiebeam_node_uptime_seconds or misspelled"]);
    assert!(printed.contains("note: this node has no series of misspelled"), "{printed}");
    until_firing(&edge, "Refusals", &["core-1", "edge-2"]);

    edge.run_ok(&["alerts", "set", "TiebeamCutOff", "--for", "1s"]);
    drop(core_process);
    until_firing(&edge, "TiebeamCutOff", &["edge-2"]);
    assert!(edge.run_ok(&["alerts"]).contains("warning: node core-1 is missing"));
    let _core_process = start(&core);
    let events =
        until_listed(&core, &["events", "--correlation", "TiebeamCutOff", "--from", "edge-2"], |all| all.len() >= 2);
    assert_eq!([&events[0]["kind"], &events[1]["kind"]], ["alert.firing", "alert.resolved"]);

    core.run_ok(&["alerts", "delete", "TiebeamCutOff"]);
    let is_restored = |rule: &Value| rule["name"] == "TiebeamCutOff" && rule["for_ms"] == 60_000;
    until_listed(&edge, &["alerts", "rules"], |rules| rules.iter().any(is_restored));
}

/// Answers one request with `status`, and returns its head and its body.
fn collect(listener: &TcpListener, status: u16) -> (String, Value) {
    let mut reader = BufReader::new(listener.accept().unwrap().0);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        assert_ne!(reader.read_line(&mut head).unwrap(), 0);
    }
    assert!(head.contains("content-type: application/json"), "{head}");
    let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
    let mut body = vec![0; length.parse().unwrap()];
    reader.read_exact(&mut body).unwrap();
    write!(reader.get_mut(), "HTTP/1.1 {status} \r\nConnection: close\r\nContent-Length: 2\r\n\r\n{{}}").unwrap();
    (head, serde_json::from_slice(&body).unwrap())
}

#[test]
fn metrics_are_exported_and_a_failure_of_the_collector_is_counted() {
    let site = Site::new();
    let collector = TcpListener::bind("127.0.0.1:0").unwrap();
    let core = site.node(1, Role::Core);
    let address = collector.local_addr().unwrap();
    let refusal = site.refused(&format!("{}[metrics]\notlp = \"ftp://ada:sesame@{address}\"\n", core.text()));
    assert!(refusal.contains("metrics.otlp") && !refusal.contains("sesame"), "{refusal}");

    let process =
        site.start(&format!("{}[metrics]\notlp = \"http://{address}\"\notlp_interval_ms = 100\n", core.text()));
    collect(&collector, 503);
    process.until("collector answered 503");
    let (head, body) = collect(&collector, 200);
    assert!(head.starts_with("POST /v1/metrics "), "{head}");
    let metrics = body["resourceMetrics"][0]["scopeMetrics"][0]["metrics"].as_array().unwrap();
    process.until("collector accepts metrics again");
    let point =
        |name: &str, kind: &str| &metrics.iter().find(|metric| metric["name"] == name).unwrap()[kind]["dataPoints"][0];
    assert_eq!(point("tiebeam_telemetry_failed_exports_total", "sum")["asDouble"], 1.0);
    assert_eq!(point("tiebeam_cluster_members", "gauge")["asDouble"], 1.0);
    assert_eq!(point("tiebeam_storage_sync_seconds", "histogram")["bucketCounts"].as_array().unwrap().len(), 17);
}

#[test]
fn node_that_stops_exports_once_more_and_each_collector_gets_its_own_credentials() {
    let site = Site::new();
    let collector = TcpListener::bind("127.0.0.1:0").unwrap();
    let core = site.node(1, Role::Core);
    let address = collector.local_addr().unwrap();
    let (sender, received) = mpsc::channel();
    std::thread::spawn(move || while sender.send(collect(&collector, 200).0).is_ok() {});
    let process = site.start(&format!(
        "{}[metrics]\notlp = \"http://{address}\"\notlp_interval_ms = 3600000\n\
         [traces]\notlp = \"http://ada:secret@{address}\"\n\
         [otlp_headers]\nmetrics = {{ X-Key = \"sesame\" }}\n",
        core.text()
    ));
    get(&core, "/api/alerts");
    assert!(process.stop().success());

    let mut missing = vec!["POST /v1/metrics ", "POST /v1/traces "];
    while !missing.is_empty() {
        let head = received.recv_timeout(TIMEOUT).unwrap();
        let is_metrics = head.starts_with("POST /v1/metrics ");
        let credentials = ["x-key: sesame", "authorization: Basic YWRhOnNlY3JldA=="].map(|line| head.contains(line));
        assert_eq!(credentials, [is_metrics, !is_metrics], "{head}");
        missing.retain(|line| !head.starts_with(line));
    }
}
