//! Workflows that users write as files, from a terminal to HTTP endpoints and back.

mod bindings;
mod bound_node;
mod bucket;
pub(crate) mod endpoint;
mod progress;
mod samples;
mod search;
mod signals;
mod step_functions;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tiebeam_node::wire::Role;
use tiebeam_testkit::{NodeFile, Site};

use self::endpoint::Endpoint;

/// Writes a definition into `site`; returns its path. `HOST` in it stands for the endpoint.
fn file(site: &Site, name: &str, text: &str, endpoint: &Endpoint) -> String {
    let path = site.path(name);
    std::fs::write(&path, text.replace("HOST", &endpoint.address())).unwrap();
    path.display().to_string()
}

fn history(node: &NodeFile, id: &str) -> Vec<(String, String)> {
    let lines = node.run_ok(&["workflow", "history", id, "--output", "json"]);
    let event = |line: &str| {
        let event: serde_json::Value = serde_json::from_str(line).unwrap();
        assert!(event["at_ms"].as_i64().unwrap() > 1_700_000_000_000, "{event}");
        (event["event"].as_str().unwrap().to_owned(), event["name"].as_str().unwrap().to_owned())
    };
    lines.lines().map(event).collect()
}

const ORDER: &str = "
Comment: Reserves seats and charges for them
StartAt: Reserve
States:
  Reserve:
    Type: Task
    Resource: http://HOST/reserve
    ResultPath: $.hold
    Retry:
      - ErrorEquals: [States.Http.StatusCode.503]
        IntervalSeconds: 1
    Next: How many
  How many:
    Type: Choice
    Choices:
      - {Variable: $.hold.seats, NumericGreaterThan: 0, Next: Charge}
    Default: Sold out
  Charge:
    Type: Task
    Resource: arn:aws:states:::http:invoke
    Parameters:
      ApiEndpoint: http://HOST/charge
      Method: PUT
      QueryParameters: {currency: EUR}
      RequestBody: {price.$: $.price}
    OutputPath: $.ResponseBody
    End: true
  Sold out:
    Type: Fail
    Error: SoldOut
";

#[test]
fn definition_is_deployed_started_and_read_from_a_terminal() {
    let endpoint = Endpoint::start(|request, calls| match &*request.path {
        "/reserve" if calls == 1 => (503, String::new()),
        "/reserve" => (200, format!(r#"{{"seats":{}}}"#, request.body["seats"])),
        "/charge?currency=EUR" => (200, format!(r#"{{"paid":{}}}"#, request.body["price"])),
        other => panic!("unexpected request for {other}"),
    });
    let site = Site::new();
    let node = site.node(1, Role::Core);
    let _running = site.start(&node.text());
    let order = file(&site, "order.asl.yaml", ORDER, &endpoint);
    let deployed = node.run_ok(&["workflow", "deploy", &order, "--output", "json"]);
    assert_eq!(deployed, "{\"name\":\"order\",\"version\":1,\"is_new\":true}\n");
    assert!(node.run_ok(&["workflow", "deploy", &order]).contains("the text is the same"));
    assert_eq!(node.run_ok(&["workflow", "definitions", "order"]), ORDER.replace("HOST", &endpoint.address()));

    let start = ["workflow", "start", "order", "--id", "a/17", "--input", r#"{"seats":2,"price":30}"#, "--wait"];
    let (code, ended) = node.tiebeam(&start);
    assert!(code == 0 && ended.contains("completed") && ended.contains(r#"{"paid":30}"#), "{ended}");
    let keys: Vec<_> = endpoint.requests().into_iter().map(|request| (request.path, request.key)).collect();
    let expected =
        [("/reserve", "a/17/Reserve.1"), ("/reserve", "a/17/Reserve.1"), ("/charge?currency=EUR", "a/17/Charge.1")];
    assert_eq!(keys, expected.map(|(path, key)| (path.to_owned(), key.to_owned())));
    let seen = history(&node, "a/17");
    let seen: Vec<_> = seen.iter().map(|(event, name)| (&**event, &**name)).collect();
    assert_eq!(seen[..2], [("ExecutionStarted", ""), ("TaskStateEntered", "Reserve")]);
    assert!(seen.contains(&("TaskFailed", "Reserve")) && seen.contains(&("ChoiceStateExited", "How many")), "{seen:?}");
    assert_eq!(seen.last(), Some(&("ExecutionSucceeded", "")));

    let (code, sold_out) = node.tiebeam(&["workflow", "start", "order", "--input", r#"{"seats":0}"#, "--wait"]);
    assert!(code == 1 && sold_out.contains("failed") && sold_out.contains("SoldOut"), "{sold_out}");
    assert_eq!(node.run_ok(&["workflow", "list", "--output", "json"]).lines().count(), 2);
    let failed = node.run_ok(&["workflow", "list", "--status", "failed", "--definition", "order", "--output", "json"]);
    assert!(failed.lines().count() == 1 && failed.contains("SoldOut"), "{failed}");
}

/// Fails if a timer or a task were lost with the node that waited for it.
#[test]
fn workflow_continues_after_its_node_was_killed() {
    let endpoint = Endpoint::start(|_, _| (200, r#""done""#.to_owned()));
    let site = Site::new();
    let node = site.node(1, Role::Core);
    let running = site.start(&node.text());
    let definition = r#"{"StartAt":"Wait","States":{
        "Wait":{"Type":"Wait","Seconds":5,"Next":"Act"},
        "Act":{"Type":"Task","Resource":"http://HOST/act","End":true}}}"#;
    node.run_ok(&["workflow", "deploy", &file(&site, "later.json", definition, &endpoint)]);
    node.run_ok(&["workflow", "start", "later", "--id", "l"]);
    while !node.run_ok(&["workflow", "show", "l", "--output", "json"]).contains(r#""sleeps_until_ms":1"#) {}
    // Killed, not stopped.
    drop(running);
    assert!(endpoint.requests().is_empty());
    let _running = site.start(&node.text());
    // A second start with the same id waits for the existing instance.
    let (code, ended) = node.tiebeam(&["workflow", "start", "later", "--id", "l", "--wait"]);
    assert!(code == 0 && ended.contains(r#""done""#), "{ended}");
    assert_eq!(endpoint.requests().len(), 1);
}

#[test]
fn bad_input_is_refused_with_the_reason() {
    let endpoint = Endpoint::start(|_, _| (200, String::new()));
    let site = Site::new();
    let node = site.node(1, Role::Core);
    let _running = site.start(&node.text());
    let refused = |arguments: &[&str], reason: &str| {
        let (code, printed) = node.tiebeam(arguments);
        assert!(code == 1 && printed.contains(reason), "{arguments:?}: expected {reason:?}, got {code} {printed}");
    };
    let bad = "{\"StartAt\":\"A\",\"States\":{\n  \"A\":{\"Type\":\"Task\",\"Resource\":\"ftp://x\",\"Next\":\"B\"}}}";
    let bad = file(&site, "bad.json", bad, &endpoint);
    refused(&["workflow", "deploy", &bad], &format!("{bad}:2:"));
    let lambda = r#"{"StartAt":"A","States":{"A":{"Type":"Task","End":true,
        "Resource":"arn:aws:lambda:us-east-1:123456789012:function:f"}}}"#;
    let lambda = file(&site, "lambda.json", lambda, &endpoint);
    refused(&["workflow", "deploy", &lambda], "lambda:invoke:f has no binding");
    let ftp = r#"{"StartAt":"A","States":{"A":{"Type":"Task","End":true,"Resource":"ftp://x"}}}"#;
    let ftp = file(&site, "ftp.json", ftp, &endpoint);
    refused(&["workflow", "deploy", &ftp], "can't be called; use the URL of an HTTP endpoint");
    let good = file(&site, "good.json", r#"{"StartAt":"S","States":{"S":{"Type":"Succeed"}}}"#, &endpoint);
    refused(&["workflow", "deploy", &good, "--name", "a b"], "name \"a b\" is not valid");
    refused(&["workflow", "deploy", "missing.json"], "missing.json");
    refused(&["workflow", "start", "good"], "no definition \"good\" is deployed");
    node.run_ok(&["workflow", "deploy", &good]);
    refused(&["workflow", "start", "good", "--version", "2"], "no definition \"good\" of version 2 is deployed");
    refused(&["workflow", "start", "good", "--input", "{"], "is not JSON");
    refused(&["config", "set", "workflows/retention/good", r#"{"days": 7}"#], "unknown field `days`");
    let tagged = r#"{"SearchAttributes":{"customer":"$.c"},"StartAt":"S","States":{"S":{"Type":"Succeed"}}}"#;
    node.run_ok(&["workflow", "deploy", &file(&site, "tagged.json", tagged, &endpoint)]);
    refused(&["workflow", "start", "tagged", "--input", r#"{"c":[1]}"#], "gives no search attribute: $.c must be");
    refused(&["workflow", "show", "nobody"], "there is no workflow \"nobody\"");
    refused(&["workflow", "history", "nobody"], "there is no workflow \"nobody\"");
    refused(&["workflow", "list", "--status", "done"], "there is no status \"done\"; there are running, ");
}

/// Fails if a workflow can't be repaired from the command line.
#[test]
fn workflows_are_signalled_retried_and_cancelled_from_a_terminal() {
    let endpoint =
        Endpoint::start(
            |_, calls| if calls == 1 { (400, r#"{"Error":"SoldOut"}"#.to_owned()) } else { (200, "7".to_owned()) },
        );
    let site = Site::new();
    let node = site.node(1, Role::Core);
    let _running = site.start(&node.text());
    let definition = r#"{"StartAt":"Ask","States":{
        "Ask":{"Type":"Task","Resource":"signal:approve","ResultPath":"$.approval","Next":"Reserve"},
        "Reserve":{"Type":"Task","Resource":"http://HOST/reserve","ResultPath":"$.seat","End":true}}}"#;
    node.run_ok(&["workflow", "deploy", &file(&site, "seat.json", definition, &endpoint)]);
    for id in ["a", "b"] {
        node.run_ok(&["workflow", "start", "seat", "--id", id]);
    }
    node.run_ok(&["workflow", "signal", "a", "approve", "--payload", r#"{"by":"Ada"}"#]);
    while !node.run_ok(&["dead-letter", "list"]).contains("SoldOut") {}
    assert_eq!(node.run_ok(&["dead-letter", "retry", "a"]), "");
    // The same id again: this waits for the existing instance.
    let ended = node.run_ok(&["workflow", "start", "seat", "--id", "a", "--wait"]);
    assert!(ended.contains(r#"{"approval":{"by":"Ada"},"seat":7}"#), "{ended}");
    let seen = history(&node, "a");
    assert!(seen.contains(&("Retried".to_owned(), String::new())), "{seen:?}");
    let (code, printed) = node.tiebeam(&["workflow", "retry", "a"]);
    assert!(code == 1 && printed.contains("workflow \"a\" is completed, so it can't be retried"), "{printed}");

    assert_eq!(node.run_ok(&["workflow", "cancel", "b", "--reason", "changed my mind"]), "");
    let (code, ended) = node.tiebeam(&["workflow", "start", "seat", "--id", "b", "--wait"]);
    assert!(code == 1 && ended.contains("cancelled") && ended.contains("changed my mind"), "{ended}");
    assert_eq!(node.run_ok(&["dead-letter", "list", "--output", "json"]), "");
}

/// Fails if many workflows can't be retried together, or if a wrong input can't be replaced.
#[test]
fn many_workflows_are_retried_at_once_and_one_gets_another_input() {
    let is_open = Arc::new(AtomicBool::new(false));
    let gate = Arc::clone(&is_open);
    let endpoint = Endpoint::start(move |request, _| match request.body["seats"].as_i64() {
        Some(0) => (400, r#"{"Error":"NoSeats"}"#.to_owned()),
        _ if gate.load(Ordering::SeqCst) => (200, request.body["seats"].to_string()),
        _ => (400, r#"{"Error":"Closed"}"#.to_owned()),
    });
    let site = Site::new();
    let node = site.node(1, Role::Core);
    let _running = site.start(&node.text());
    let definition = r#"{"StartAt":"Hold","States":{
        "Hold":{"Type":"Task","Resource":"http://HOST/hold","ResultPath":"$.held","Next":"Pause"},
        "Pause":{"Type":"Wait","Seconds":1,"Next":"Sell"},
        "Sell":{"Type":"Pass","OutputPath":"$.held","End":true}}}"#;
    node.run_ok(&["workflow", "deploy", &file(&site, "seat.json", definition, &endpoint)]);
    for (id, input) in [("a", r#"{"seats":1}"#), ("b", r#"{"seats":2}"#), ("c", r#"{"seats":0}"#)] {
        let (code, ended) = node.tiebeam(&["workflow", "start", "seat", "--id", id, "--input", input, "--wait"]);
        assert!(code == 1 && ended.contains("failed"), "{ended}");
    }
    is_open.store(true, Ordering::SeqCst);
    let listed = node.run_ok(&["dead-letter", "retry", "--definition", "seat", "--dry-run", "--output", "json"]);
    assert_eq!(listed.lines().count(), 3);
    assert_eq!(node.run_ok(&["dead-letter", "retry", "--definition", "seat"]), "3\n");
    for (id, result) in [("a", r#""result":"1""#), ("b", r#""result":"2""#)] {
        let ended = node.run_ok(&["workflow", "start", "seat", "--id", id, "--wait", "--output", "json"]);
        assert!(ended.contains(result), "{ended}");
    }
    while !node.run_ok(&["dead-letter", "list"]).contains("NoSeats") {}
    node.run_ok(&["dead-letter", "replace", "c", "c2", "--input", r#"{"seats":3}"#]);
    assert_eq!(node.run_ok(&["dead-letter", "list", "--output", "json"]), "");
    let ended = node.run_ok(&["workflow", "start", "seat", "--id", "c2", "--wait", "--output", "json"]);
    assert!(ended.contains(r#""result":"3""#), "{ended}");

    // From the end of the pause on, so no request is sent again.
    let ended = history(&node, "a").iter().position(|(event, _)| event == "WaitStateExited").unwrap() + 1;
    let before = endpoint.requests().len();
    node.run_ok(&["workflow", "fork", "a", "a2", "--event", &ended.to_string()]);
    let ended = node.run_ok(&["workflow", "start", "seat", "--id", "a2", "--wait", "--output", "json"]);
    assert!(ended.contains(r#""result":"1""#), "{ended}");
    let (code, printed) = node.tiebeam(&["workflow", "fork", "a", "a3", "--event", "99"]);
    assert!(code == 1 && printed.contains("events, not 99"), "{printed}");
    assert_eq!(endpoint.requests().len(), before);
    let (code, printed) = node.tiebeam(&["workflow", "cancel"]);
    assert!(code == 2, "{printed}");
}
