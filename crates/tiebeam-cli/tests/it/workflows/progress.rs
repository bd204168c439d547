//! How an operator learns what an instance waits for, and how far its maps have come.

use serde_json::{Value, json};
use tiebeam_testkit::{http_request, poll_until};

use super::bound_node::BoundNode;
use super::endpoint::Endpoint;

fn lines(node: &BoundNode, arguments: &[&str]) -> Vec<Value> {
    let printed = node.node.run_ok(&[&["workflow"], arguments, &["--output", "json"]].concat());
    printed.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

fn page(node: &BoundNode, id: &str) -> String {
    http_request(node.node.http, &format!("GET /workflow?id={id}"), "", "")
}

#[test]
fn instance_shows_the_limit_or_the_code_that_it_waits_for() {
    let node = BoundNode::start("");
    let endpoint = Endpoint::start(|_, _| (200, "1".to_owned()));
    let until_waits_for = |id, cause: &str| {
        poll_until(|| lines(&node, &["show", id]).remove(0), |shown| shown["waits_for"] == cause);
    };
    let limit = |path: &str, value| node.node.run_ok(&["config", "set", &format!("workflows/{path}"), value]);
    let warning = r#"warning: no node has the code of workflow "mistyped""#;
    node.expect(&["workflow", "start", "mistyped", "--code", "--id", "m"], 0, warning);
    assert!(page(&node, "m").contains("a node that has its code"));
    assert!(http_request(node.node.http, "PUT /api/workflows/m?code=mistyped", "", "").contains(warning));
    let schedule = node.file("daily.toml", "name = 'daily'\nevery = '24h'\nworkflow_code = 'mistyped'");
    node.expect(&["schedule", "apply", &schedule], 0, warning);
    until_waits_for("m", "code");

    let call = json!({ "Type": "Task", "Resource": format!("http://{}/a", endpoint.address()) });
    node.deploy("mail", &[json!({ "Type": "Task", "Resource": "signal:go" }), call]);
    for id in ["mail:sent", "mail:cancelled"] {
        node.begin(id, &json!({}));
        poll_until(|| lines(&node, &["show", id]).remove(0), |shown| shown["sleeps_until_ms"].is_number());
    }
    node.expect(&["workflow", "show", "mail:sent"], 0, "signal go");
    assert!(page(&node, "mail:sent").contains("waits for a signal or a worker"));
    let name = endpoint.address().replace(':', "/");
    limit(&format!("endpoint-limits/{name}"), r#"{"concurrency": 0}"#);
    limit("limits/mail", r#"{"concurrency": 0}"#);
    // The node reads its settings in order, so it has both limits once one instance waits.
    let probes = std::cell::Cell::new(0);
    let probe = || {
        let id = format!("mail:{}", probes.replace(probes.get() + 1));
        node.begin(&id, &json!({}));
        let has_settled = |shown: &Value| shown["waits_for"].is_string() || shown["sleeps_until_ms"].is_number();
        poll_until(|| lines(&node, &["show", &id]).remove(0), has_settled)
    };
    poll_until(probe, |shown| shown["waits_for"] == "limit");
    node.node.run_ok(&["workflow", "signal", "mail:sent", "go"]);
    node.node.run_ok(&["workflow", "cancel", "mail:cancelled"]);
    poll_until(|| lines(&node, &["show", "mail:cancelled"]).remove(0), |shown| shown["status"] == "cancelled");
    until_waits_for("mail:sent", "limit");

    limit("limits/mail", "{}");
    until_waits_for("mail:sent", &format!("endpoint:{name}"));
    limit(&format!("endpoint-limits/{name}"), "{}");
    assert_eq!(node.outcome("mail:sent"), Ok(json!(1)));
    assert_eq!(lines(&node, &["show", "mail:sent"])[0].get("waits_for"), None);
    assert_eq!(lines(&node, &["show", "mail:sent"])[0]["result_json"], 1);
    node.outcome("mail:cancelled").unwrap_err();
    let refusal = "can't be retried; hint: start a new instance or, if it ran a deployed definition, call Redrive";
    node.expect(&["workflow", "retry", "mail:cancelled"], 1, refusal);
}

/// Returns a map whose item 3 fails, and whose other items call `url`.
fn map(url: &str) -> Value {
    let states = json!({
        "Check": { "Type": "Choice", "Default": "Call", "Choices": [{ "Variable": "$", "NumericEquals": 3, "Next": "No" }] },
        "No": { "Type": "Fail", "Error": "Unlucky", "Cause": "<three>" },
        "Call": { "Type": "Task", "Resource": url, "OutputPath": "$.n", "End": true },
    });
    let processor = json!({ "ProcessorConfig": { "Mode": "DISTRIBUTED" }, "StartAt": "Check", "States": states });
    json!({ "Type": "Map", "MaxConcurrency": 1, "ItemProcessor": processor })
}

#[test]
fn items_of_a_failed_map_are_counted_and_listed() {
    let endpoint = Endpoint::start(|request, _| (200, json!({ "n": [request.body] }).to_string()));
    let node = BoundNode::start("");
    node.deploy("import", &[map(&format!("http://{}/a", endpoint.address()))]);
    node.run("import:1", &json!([1, 2, 3, 4, 5])).unwrap_err();

    let [run] = &lines(&node, &["map-runs", "import:1"])[..] else { panic!("there isn't one run") };
    let facts = ["run", "state", "status", "succeeded", "failed", "pending"].map(|field| run[field].clone());
    assert_eq!(json!(facts), json!([1, "S0", "failed", 2, 1, 2]));
    let items = |conditions: &[&str]| -> Value {
        let found = lines(&node, &[&["map-items", "import:1"], conditions].concat());
        found.iter().map(|of| json!([of["index"], of["item"], of["result"], of["error"], of["cause"]])).collect()
    };
    assert_eq!(items(&["--status", "failed"]), json!([[2, 3, null, "Unlucky", "<three>"]]));
    assert_eq!(items(&["--status", "pending", "--run", "1"]), json!([[3, 4, null, "", ""], [4, 5, null, "", ""]]));
    assert_eq!(items(&[])[1], json!([1, 2, [2], "", ""]));
    let second = http_request(node.node.http, "GET /api/workflows/import:1/map-items?after=1&limit=1", "", "");
    assert!(second.contains(r#"[{"number":2,"#) && second.matches("number").count() == 1, "{second}");
    let large = json!({ "Type": "Map", "QueryLanguage": "JSONata", "Items": "{% [1..50].($states.input) %}",
        "ItemProcessor": { "ProcessorConfig": { "Mode": "DISTRIBUTED" }, "StartAt": "No", "States": { "No": { "Type": "Fail" } } } });
    node.deploy("large", &[large]);
    node.run("large:1", &json!("x".repeat(100_000))).unwrap_err();
    let first = http_request(node.node.http, "GET /api/workflows/large:1/map-items", "", "");
    assert_eq!((first.matches("number").count(), lines(&node, &["map-items", "large:1"]).len()), (42, 50));
    node.expect(&["workflow", "map-items", "import:1", "--status", "done"], 1, "there are pending, running");
    node.expect(&["workflow", "map-items", "import:1", "--run", "2"], 1, "has no map run 2; it has 1");
    let shown = page(&node, "import:1");
    let (_, failed) = shown.split_once("Failed items").expect("the page lists the failed items");
    assert!(failed.contains("<td>Unlucky</td><td>&lt;three&gt;</td>"), "{failed}");
}

#[test]
fn map_whose_tasks_return_more_than_a_journal_holds_succeeds() {
    let text = "x".repeat(200_000);
    let endpoint = Endpoint::start(move |request, _| (200, json!({ "n": request.body, "text": text }).to_string()));
    let node = BoundNode::start("");
    let bucket = node.bind_bucket();
    let items: Vec<i64> = (10..70).collect();
    bucket.put("files/items.json", json!(items).to_string());
    let mut map = map(&format!("http://{}/a", endpoint.address()));
    map["ItemReader"] = json!({
        "Resource": "arn:aws:states:::s3:getObject",
        "Parameters": { "Bucket": "files", "Key.$": "$.key" },
        "ReaderConfig": { "InputType": "JSON" },
    });
    map["ResultWriter"] = json!({
        "Resource": "arn:aws:states:::s3:putObject",
        "Parameters": { "Bucket": "files", "Prefix": "out" },
        "WriterConfig": { "Transformation": "COMPACT", "OutputType": "JSON" },
    });
    node.deploy("import", &[map]);
    let folder = |id: &str| {
        let execution = json!({ "executionArn": format!("arn:aws:states:local:000000000000:execution:{id}") });
        let runs = node.call("ListMapRuns", &execution);
        format!("out/{}", runs["mapRuns"][0]["mapRunArn"].as_str().unwrap().rsplit(':').next().unwrap())
    };
    node.run("import:1", &json!({ "key": "items.json" })).unwrap();
    assert!(page(&node, "import:1").contains("Map runs"));
    assert_eq!(bucket.get(&format!("files/{}/SUCCEEDED_0.json", folder("import:1"))), json!(items).to_string());
    assert_eq!(endpoint.requests().len(), items.len());
}
