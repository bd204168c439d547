//! Definitions that name services of AWS, with each kind of target.

use serde_json::{Value, json};
use tiebeam_node::wire::Role;
use tiebeam_node::{AccessRole, token_entry};
use tiebeam_testkit::poll_until;

use super::bound_node::BoundNode;
use super::endpoint::Endpoint;

const GUIDE: &str = include_str!(concat!(env!("CARGO_WORKSPACE_DIR"), "docs/guides/workflows-from-aws.md"));

/// Returns the first block of the guide in this language.
fn example(language: &str) -> &'static str {
    GUIDE.split(&format!("```{language}\n")).nth(1).unwrap().split("```").next().unwrap()
}

fn task(resource: &str, parameters: &Value) -> Value {
    json!({ "Type": "Task", "Resource": format!("arn:aws:states:::{resource}"), "Parameters": parameters })
}

/// Returns a task that puts its result into a field of its input.
fn task_into(field: &str, resource: &str, parameters: &Value) -> Value {
    let mut task = task(resource, parameters);
    task["ResultPath"] = json!(format!("$.{field}"));
    task
}

#[test]
fn audit_and_deployment_name_what_is_missing_and_the_example_of_the_guide_runs() {
    let node = BoundNode::start("");
    let function = Endpoint::start(|_, _| (200, r#"{"thumbnail":"a.png"}"#.to_owned()));
    let definition = node.file("photo.asl.json", example("json"));
    let bindings = node.file("bindings.toml", &example("toml").replace("127.0.0.1:8080", &function.address()));
    let audit = ["audit", &definition];
    let deploy = ["workflow", "deploy", &definition];
    for command in [&audit[..], &deploy] {
        node.expect(command, 1, "${ResizeFunction} has no value; hint: --set ResizeFunction=VALUE");
        node.expect(command, 1, "/States/Announce/Resource: sqs:sendMessage:photos has no binding");
        node.expect(&[command, &["--set", "ResizeFunction=f"]].concat(), 1, "lambda:invoke:f has no binding");
    }
    node.expect(&["audit", &definition, "--bindings", &bindings], 0, "");
    node.expect(&["workflow", "bind", &bindings], 0, "topic photos");
    node.expect(&audit, 0, "");
    node.node.run_ok(&deploy);
    node.node.run_ok(&["topic", "create", "photos"]);
    let output = node.run("photo:1", &json!({ "photo": "a.jpg" }));
    assert_eq!(output, Ok(json!({ "MessageId": "photo:1/Announce.1" })));
    let request = function.requests().remove(0);
    assert_eq!(
        (&*request.path, &*request.key, request.body),
        ("/resize", "photo:1/Resize.1", json!({ "photo": "a.jpg" }))
    );
    assert_eq!(node.records("photos")[0]["value"], r#"{"thumbnail":"a.png"}"#);

    // The node checks for itself, whoever deploys.
    node.node.run_ok(&["workflow", "unbind", "sqs:sendMessage:photos"]);
    let create = json!({ "name": "other", "definition": example("json"), "roleArn": "arn:aws:iam::0:role/r" });
    assert_eq!(super::step_functions::call(&node.node, "CreateStateMachine", &create), Err("InvalidDefinition".into()));
    let error = node.run("photo:2", &json!({})).unwrap_err();
    assert!(error.starts_with("Tiebeam.BindingFailed: sqs:sendMessage:photos has no binding"), "{error}");
}

#[test]
fn function_of_cloudformation_keeps_the_positions_of_errors_and_the_types_of_values() {
    let node = BoundNode::start("");
    let text = "StartAt: A\nStates:\n  A:\n    Type: Task\n    Resource: {Ref: F}\n    Parameters:\n      count: ${n}\n    End: true\n";
    let definition = node.file("pack.yaml", text);
    let set = "--set=F=arn:aws:lambda:r:1:function:f";
    let audit = ["audit", &definition, set];
    let deploy = ["workflow", "deploy", &definition, set];
    for command in [&audit[..], &deploy] {
        node.expect(command, 1, "pack.yaml:5:5: ");
        node.expect(command, 1, "lambda:invoke:f has no binding");
    }
    node.bind("substitutions.n = '5'\nbindings.lambda.to.activity = 'pack'");
    node.expect(&audit, 0, "");
    node.node.run_ok(&deploy);
    let stored = r#""Resource":"arn:aws:lambda:r:1:function:f","Parameters":{"count":5}"#;
    node.expect(&["workflow", "definitions", "pack"], 0, stored);
}

#[test]
fn tested_state_gets_the_substitutions_of_the_cluster() {
    let node = BoundNode::start("");
    let service = Endpoint::start(|_, _| (200, "7".to_owned()));
    node.bind(&format!("substitutions.Shop = 'http://{}/'", service.address()));
    for resource in [json!("${Shop}"), json!({ "Ref": "Shop" })] {
        let state = json!({ "Type": "Task", "Resource": resource, "End": true });
        assert_eq!(node.call("TestState", &json!({ "definition": state.to_string() }))["output"], "7", "{resource}");
    }
}

/// Fails if a task that was offered to workers were lost in a restart, or were sent to its new target as well.
#[test]
fn changed_binding_applies_to_later_tasks_of_a_running_instance() {
    let mut node = BoundNode::start("");
    let function = Endpoint::start(|request, _| (200, format!("[{}]", request.body)));
    node.bind("bindings.lambda.to.activity = 'do-{name}'");
    let invoke = |payload: &str| task("lambda:invoke", &json!({ "FunctionName": "pack", "Payload.$": payload }));
    node.deploy("pack", &[invoke("$"), invoke("$.Payload")]);
    node.begin("pack:1", &json!({ "box": 1 }));
    let activity = json!({ "activityArn": node.call("CreateActivity", &json!({ "name": "do-pack" }))["activityArn"] });
    let taken = poll_until(|| node.call("GetActivityTask", &activity), |taken| taken["taskToken"].is_string());
    assert_eq!(taken["input"], r#"{"box":1}"#);
    node.bind(&format!("bindings.lambda.to.url = 'http://{}/'", function.address()));
    node.process = None;
    node.process = Some(node.site.start(&node.node.text()));
    node.call("SendTaskSuccess", &json!({ "taskToken": taken["taskToken"], "output": "7" }));
    assert_eq!(node.outcome("pack:1").unwrap()["Payload"], json!([7]));
    assert_eq!(function.requests().len(), 1);
}

#[test]
fn credentials_reach_the_hosts_of_their_connection_and_no_history() {
    let shop = Endpoint::start(|request, calls| match &*request.path {
        "/token" => (200, format!(r#"{{"access_token":"sesame-token-{calls}","expires_in":3600}}"#)),
        "/oauth" if request.authorization.ends_with('1') => (401, request.authorization.clone()),
        _ => (200, json!({ "echo": [request.authorization, request.path] }).to_string()),
    });
    let node = BoundNode::start("");
    let address = shop.address();
    let entries = format!(
        "[connections.key]
         hosts = ['{address}']
         secrets.Authorization = 'tiebeam/secrets/shop'
         query_secrets.key = 'tiebeam/secrets/shop'
         [connections.basic]
         hosts = ['{address}']
         auth.basic = {{ user = 'ada', password = 'tiebeam/secrets/shop' }}
         [connections.oauth]
         hosts = ['{address}']
         auth.oauth = {{ url = 'http://{address}/token', client_id = 'ada', client_secret = 'tiebeam/secrets/shop' }}"
    );
    node.expect(&["workflow", "bind", &node.file("a.toml", &entries)], 1, "there is no setting tiebeam/secrets/shop");
    node.node.run_ok(&["config", "set", "tiebeam/secrets/shop", "sesame+1"]);
    node.bind(&entries);
    let connection = json!({ "ConnectionArn.$": "States.Format('arn:aws:events:r:1:connection/{}/1', $.by)" });
    let mut call =
        task("http:invoke", &json!({ "ApiEndpoint.$": "$.url", "Method": "GET", "Authentication": connection }));
    call["Retry"] = json!([{ "ErrorEquals": ["States.Http.StatusCode.401"] }]);
    node.deploy("call", &[call]);
    for (run, by) in ["key", "basic", "oauth", "oauth"].into_iter().enumerate() {
        let id = format!("call:{run}");
        node.run(&id, &json!({ "url": format!("http://{address}/{by}"), "by": by })).unwrap();
        let history = node.node.run_ok(&["workflow", "history", &id, "--output", "json"]);
        assert!(history.contains("***") && !history.contains("sesame") && !history.contains("YWRh"), "{history}");
    }
    let sent: Vec<String> = shop.requests().iter().map(|of| format!("{} {}", of.path, of.authorization)).collect();
    let token = "/token Basic YWRhOnNlc2FtZSUyQjE=";
    let first = "/oauth Bearer sesame-token-1";
    let second = "/oauth Bearer sesame-token-2";
    assert_eq!(
        sent,
        ["/key?key=sesame%2B1 sesame+1", "/basic Basic YWRhOnNlc2FtZSsx", token, first, token, second, second]
    );

    let other = Endpoint::start(|_, _| (200, String::new()));
    let error = node.run("call:other", &json!({ "url": format!("http://{}/", other.address()), "by": "key" }));
    assert!(error.unwrap_err().starts_with("States.Permissions") && other.requests().is_empty());
}

#[test]
fn only_administrators_see_the_keys_in_urls_and_headers() {
    let node = BoundNode::start(&format!("[access.tokens]\nada = '{}'\n", token_entry(AccessRole::Operator, "ada")));
    node.bind("bindings.sns.to.url = 'http://127.0.0.1:1/sesame?key=sesame'\nconnections.c.headers.A = 'sesame'");
    let list = ["workflow", "bindings", "--output", "json"];
    assert_eq!(node.node.run_ok(&list).matches("sesame").count(), 3);
    let as_operator = |command: &[&str]| node.node.tiebeam(&[command, &["--token", "ada"]].concat()).1;
    let listed = as_operator(&list);
    assert!(listed.contains("http://127.0.0.1:1") && !listed.contains("sesame"), "{listed}");
    assert!(as_operator(&["kv", "get", "tiebeam/bindings/entries"]).contains("needs the role administrator"));
}

#[test]
fn items_are_keys_messages_are_records_and_a_function_is_a_service() {
    let node = BoundNode::start("");
    let script = node.file("echo.sh", r#"while read -r call; do echo "$call" | sed 's/"request":/"reply":/'; done"#);
    let mut edge = node.site.node(2, Role::Edge);
    edge.cores.clone_from(&node.node.cores);
    let _edge = node.site.start(&format!("{}[services]\nallow_programs = ['sh {script}']\n", edge.text()));
    let program = format!("name = 'echo'\n[program]\ncommand = ['sh', '{script}']\nprotocol = 'json-lines'");
    node.node.run_ok(&["deploy", "apply", &node.file("echo.toml", &program)]);
    node.node.run_ok(&["topic", "create", "news", "--partitions", "1"]);
    node.bind("[bindings]\nlambda.to.service = '{name}'\ndynamodb.to.key = '{name}/{Key.id}'\n'*'.to.topic = 'news'");
    let key = json!({ "id": { "S": "a/b" } });
    let one = json!({ ":one": { "N": "1" } });
    let put = json!({ "TableName": "seats", "Item": key, "ConditionExpression": "attribute_not_exists(id)" });
    let update =
        json!({ "TableName": "seats", "Key": key, "UpdateExpression": "ADD n :one", "ExpressionAttributeValues": one });
    let attributes = json!({ "kind": { "DataType": "String", "StringValue": "seat" } });
    let message = json!({ "TopicArn": "t", "Message": "sold", "MessageGroupId": "a", "MessageAttributes": attributes });
    let states = [
        task("dynamodb:putItem", &put),
        task("dynamodb:updateItem", &update),
        task("sns:publish", &message),
        task("events:putEvents", &json!({ "Entries": [{ "Source": "a" }, { "Source": "b" }] })),
        task("dynamodb:getItem", &json!({ "TableName": "seats", "Key": key })),
        task("lambda:invoke", &json!({ "FunctionName": "echo", "Payload.$": "$.Item.n" })),
    ];
    node.deploy("sell", &states);
    assert_eq!(node.run("sell:1", &json!({})).unwrap()["Payload"], json!({ "N": "1" }));
    node.expect(&["kv", "get", "seats/a%2Fb"], 0, r#"{"id":{"S":"a/b"},"n":{"N":"1"}}"#);
    let records = node.records("news");
    let values: Vec<&Value> = records.iter().map(|record| &record["value"]).collect();
    assert_eq!(values, ["sold", r#"{"Source":"a"}"#, r#"{"Source":"b"}"#]);
    assert!(records[0]["key"] == "a" && records[0]["headers"].to_string().contains("seat"), "{}", records[0]);
    assert!(node.run("sell:2", &json!({})).unwrap_err().starts_with("DynamoDB.ConditionalCheckFailedException"));
    node.deploy(
        "rename",
        &[task("dynamodb:updateItem", &json!({ "TableName": "seats", "Key": key, "UpdateExpression": "REMOVE id" }))],
    );
    assert!(node.run("rename:1", &json!({})).unwrap_err().ends_with("key, so it can't be updated"));
    let put = json!({ "TableName": "seats", "Item": { "id": { "N": "7.0" }, "free": { "BOOL": true } } });
    let get = json!({ "TableName": "seats", "Key": { "id": { "N": "7" } } });
    node.deploy("sdk", &[task("dynamodb:putItem", &put), task("aws-sdk:dynamodb:getItem", &get)]);
    assert_eq!(node.run("sdk:1", &json!({})).unwrap()["Item"], json!({ "id": { "N": "7" }, "free": { "Bool": true } }));
    let other = json!({ "TableName": "seats", "Item": { "id": { "N": "7" }, "row": { "S": "B" } } });
    node.deploy("replace", &[task("dynamodb:putItem", &other)]);
    node.run("replace:1", &json!({})).unwrap();
    let events = || node.node.tiebeam(&["events", "--kind", "cluster.item-replaced", "--output", "json"]).1;
    poll_until(events, |events| events.contains("replace:1/S0.1"));
    node.deploy("drop", &[task("dynamodb:deleteItem", &json!({ "TableName": "seats", "Key": key }))]);
    node.run("drop:1", &json!({})).unwrap();
    node.run("sell:3", &json!({})).unwrap();

    let mut scan = task("aws-sdk:dynamodb:scan", &json!({ "TableName": "seats" }));
    scan["End"] = json!(true);
    let scan = node.file("scan.json", &json!({ "StartAt": "S", "States": { "S": scan } }).to_string());
    node.expect(&["workflow", "deploy", &scan], 1, "which serves only dynamodb:getItem");
}

/// A retry runs the last task again with its idempotency key, as a takeover does.
#[test]
fn repeated_task_changes_its_item_once_and_only_such_a_task_keeps_its_receipt() {
    let node = BoundNode::start("");
    node.bind("bindings.dynamodb.to.key = '{name}/{Key.id}'");
    let update = json!({
        "TableName": "sums",
        "Key": { "id": { "S": "a" } },
        "UpdateExpression": "ADD n :one",
        "ExpressionAttributeValues": { ":one": { "N": "1" } },
    });
    let add = task("dynamodb:updateItem", &update);
    let mut add_and_fail = add.clone();
    add_and_fail["OutputPath"] = json!("$.missing");
    node.deploy("fail", &[add.clone(), add_and_fail]);
    node.run("fail:1", &json!({})).unwrap_err();
    node.node.run_ok(&["workflow", "retry", "fail:1"]);
    poll_until(|| node.node.tiebeam(&["workflow", "list", "--status", "failed"]).1, |failed| failed.contains("fail:1"));
    node.deploy("add", &[add]);
    node.run("add:1", &json!({})).unwrap();
    node.expect(&["kv", "get", "sums/a"], 0, r#""n":{"N":"3"}"#);
    let prefix = "tiebeam/bindings/receipts/";
    poll_until(|| node.node.tiebeam(&["kv", "list", prefix]).1, |receipts| receipts.matches(prefix).count() == 1);
}

fn distributed_map(reader: &Value, state: &Value) -> Value {
    let processor = json!({ "ProcessorConfig": { "Mode": "DISTRIBUTED" }, "StartAt": "A", "States": { "A": state } });
    json!({ "Type": "Map", "ItemReader": reader, "ItemProcessor": processor })
}

/// The file is larger than an event of the journal, and its iterations have more events than a history.
#[test]
fn map_reads_a_large_file_and_writes_its_results() {
    let mut node = BoundNode::start("");
    let bucket = node.bind_bucket();
    let rows: String = (0..13_000).map(|row| format!("{row};Zürich Hauptbahnhof\r\n")).collect();
    bucket.put("in/rows.csv", format!("\u{feff}n;town\r\n{rows}"));
    let reader = json!({
        "Resource": "arn:aws:states:::s3:getObject",
        "Parameters": { "Bucket": "in", "Key.$": "$.key" },
        "ReaderConfig": { "InputType": "CSV", "CSVHeaderLocation": "FIRST_ROW", "CSVDelimiter": "SEMICOLON" },
    });
    let mut map = distributed_map(&reader, &json!({ "Type": "Pass", "OutputPath": "$.n", "End": true }));
    map["ResultWriter"] = json!({
        "Resource": "arn:aws:states:::s3:putObject",
        "Parameters": { "Bucket": "out", "Prefix": "runs" },
        "WriterConfig": { "Transformation": "COMPACT", "OutputType": "JSONL" },
    });
    node.deploy("rows", &[map]);
    let error = node.run("rows:missing", &json!({ "key": "none.csv" })).unwrap_err();
    assert!(error.starts_with("States.ItemReaderFailed") && error.contains("none.csv"), "{error}");
    let output = node.run("rows:1", &json!({ "key": "rows.csv" })).unwrap();
    let read = |key: &Value| bucket.get(&format!("out/{}", key.as_str().unwrap()));
    let manifest: Value = serde_json::from_str(&read(&output["ResultWriterDetails"]["Key"])).unwrap();
    let expected: String = (0..13_000).map(|row| format!("\"{row}\"\n")).collect();
    assert!(read(&manifest["ResultFiles"]["SUCCEEDED"][0]["Key"]) == expected, "{manifest}");

    // A replay reads the journal, not the file.
    bucket.put("in/rows.csv", "");
    node.process = None;
    node.process = Some(node.site.start(&node.node.text()));
    assert!(node.node.run_ok(&["workflow", "history", "rows:1"]).contains("MapRunSucceeded"));
}

#[test]
fn keys_keep_all_their_slashes() {
    let node = BoundNode::start("");
    let bucket = node.bind_bucket();
    let states = [
        task("aws-sdk:s3:putObject", &json!({ "Bucket": "b", "Key": "in//a/", "Body": [3] })),
        task_into("page", "aws-sdk:s3:listObjectsV2", &json!({ "Bucket": "b" })),
        task("aws-sdk:s3:getObject", &json!({ "Bucket": "b", "Key.$": "$.page.Contents[0].Key" })),
    ];
    node.deploy("slashes", &states);
    assert_eq!(node.run("slashes:1", &json!({})).unwrap()["Body"], "[3]");
    assert_eq!(bucket.get("b/in//a/"), "[3]");
}

#[test]
fn tasks_write_list_read_and_delete_objects() {
    let node = BoundNode::start("");
    let bucket = node.bind_bucket();
    bucket.put("b/in/1.json", "[1,2]");
    let object = json!({ "Bucket": "b", "Key": "in/2.json" });
    let reader = json!({
        "Resource": "arn:aws:states:::s3:listObjectsV2",
        "Parameters": { "Bucket": "b", "Prefix": "in/" },
        "ReaderConfig": { "InputType": "JSON", "Transformation": "LOAD_AND_FLATTEN" },
    });
    let mut map = distributed_map(&reader, &json!({ "Type": "Succeed" }));
    map["ResultPath"] = json!("$.items");
    let mut missing = task("aws-sdk:s3:getObject", &object);
    missing["Catch"] = json!([{ "ErrorEquals": ["S3.NoSuchKeyException"], "ResultPath": null, "Next": "S6" }]);
    let states = [
        task("aws-sdk:s3:putObject", &json!({ "Bucket": "b", "Key": "in/2.json", "Body": [3] })),
        map,
        task_into("page", "aws-sdk:s3:listObjectsV2", &json!({ "Bucket": "b" })),
        task_into("read", "aws-sdk:s3:getObject", &object),
        task_into("deleted", "aws-sdk:s3:deleteObject", &object),
        missing,
        json!({ "Type": "Pass", "Parameters": { "all.$": "States.Array($.items, $.page.IsTruncated, $.read.Body)" } }),
    ];
    node.deploy("objects", &states);
    assert_eq!(node.run("objects:1", &json!({})), Ok(json!({ "all": [[1, 2, 3], true, "[3]"] })));
}

#[test]
fn listed_items_have_their_time_in_seconds() {
    let node = BoundNode::start("");
    let bucket = node.bind_bucket();
    bucket.put("b/1.json", "[]");
    let reader = json!({ "Resource": "arn:aws:states:::s3:listObjectsV2", "Parameters": { "Bucket": "b" } });
    node.deploy("times", &[distributed_map(&reader, &json!({ "Type": "Succeed", "InputPath": "$.LastModified" }))]);
    assert_eq!(node.run("times:1", &json!({})), Ok(json!([784_111_777])));
}
