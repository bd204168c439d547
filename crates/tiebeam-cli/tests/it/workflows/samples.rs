//! State machines that AWS publishes, unchanged. They are in `samples.jsonl` of the folder that `ASL_CASES` names.

use std::io::Write as _;
use std::path::Path;

use serde_json::{Value, json};
use tiebeam_testkit::poll_until;

use super::bound_node::BoundNode;
use super::endpoint::Endpoint;

/// The share of the samples that must deploy. Some aren't valid in AWS either.
const DEPLOYED_OF_94_MIN: usize = 88;

/// Returns the path and the text of each sample. Without a folder of cases there are none.
fn samples() -> Option<Vec<(String, String)>> {
    let Some(folder) = std::env::var_os("ASL_CASES").filter(|folder| !folder.is_empty()) else {
        // The test runner hides what `eprintln!` writes in a test that passes.
        std::io::stderr().write_all(b"SKIPPED: the samples of AWS, since ASL_CASES names no folder\n").unwrap();
        return None;
    };
    let path = Path::new(env!("CARGO_WORKSPACE_DIR")).join(folder).join("samples.jsonl");
    let sample = |line: &str| {
        let sample: Value = serde_json::from_str(line).unwrap();
        (sample["path"].as_str().unwrap().to_owned(), sample["text"].as_str().unwrap().to_owned())
    };
    Some(std::fs::read_to_string(path).unwrap().lines().map(sample).collect())
}

/// Returns a value of the kind that the template of a sample gives to a placeholder.
fn value_of(placeholder: &str) -> String {
    match placeholder {
        "partition" | "AWSPartition" => "aws".to_owned(),
        "ActivityArn" => "arn:aws:states:us-east-1:111111111111:activity:work".to_owned(),
        "SQSSendMessageAction" => "arn:aws:states:::sqs:sendMessage.waitForTaskToken".to_owned(),
        "SNSTopicPublishAction" => "arn:aws:states:::sns:publish".to_owned(),
        "LambdaActionAction" => "arn:aws:states:::lambda:invoke".to_owned(),
        name if name.contains("Seconds") || name.contains("Time") => "60".to_owned(),
        name => name.to_owned(),
    }
}

/// Deploys a sample with `--set` for each placeholder. Returns the reason if it is refused.
fn deploy(node: &BoundNode, name: &str, text: &str) -> Result<(), String> {
    let pieces: Vec<&str> = text.split("${").collect();
    let set = pieces.windows(2).map(|pair| {
        let placeholder = pair[1].split('}').next().unwrap();
        let is_resource = pair[0].trim_end_matches(['"', ':', ' ']).ends_with("Resource");
        let value = value_of(placeholder);
        let is_function = is_resource && !value.starts_with("arn:");
        let prefix = if is_function { "arn:aws:lambda:us-east-1:111111111111:function:" } else { "" };
        format!("--set={placeholder}={prefix}{value}")
    });
    let arguments: Vec<String> = set.chain([node.file(name, text)]).collect();
    let run = |command: &[&str]| {
        let all: Vec<&str> = command.iter().copied().chain(arguments.iter().map(String::as_str)).collect();
        poll_until(|| node.node.tiebeam(&all), |(code, printed)| *code == 0 || printed.contains(&format!("/{name}:")))
    };
    let (audited, findings) = run(&["audit"]);
    let (deployed, printed) = run(&["workflow", "deploy"]);
    assert_eq!(audited, deployed, "the audit and the deployment disagree:\n{findings}\n{printed}");
    if deployed == 0 {
        Ok(())
    } else {
        Err(printed.split(&format!("/{name}:")).nth(1).unwrap().lines().take(1).collect())
    }
}

/// Prints the samples that are refused as rows of a table; `make workflow-cases` shows it.
#[test]
fn samples_deploy_with_bindings_and_substitutions() {
    let Some(samples) = samples() else { return };
    let node = BoundNode::start("");
    let mock = Endpoint::start(|_, _| (200, String::new()));
    node.bind(&format!("bindings.'*'.to.url = 'http://{}/{{service}}/{{action}}'", mock.address()));
    let outcomes = samples.iter().enumerate().map(|(at, (path, text))| (path, deploy(&node, &format!("s{at}"), text)));
    let refused: Vec<_> = outcomes.filter_map(|(path, outcome)| Some((path, outcome.err()?))).collect();
    let total = samples.len();
    let deployed = samples.len() - refused.len();
    println!("\n| {:22} | {total:5} | {deployed:6} | {:70} |", "samples.jsonl", "");
    for (path, reason) in &refused {
        println!("| {:22} | {:5} | {:6} | {path}:{reason} |", "", "", "");
    }
    assert!(deployed * 94 >= total * DEPLOYED_OF_94_MIN, "{refused:#?}");
}

/// Answers as the functions of the five samples would.
fn functions() -> Endpoint {
    Endpoint::start(|request, _| {
        let body = &request.body;
        let answer = match &*request.path {
            "/processPaymentFunction" if body["card"] == "expired" => return (402, r#"{"Error":"Expired"}"#.into()),
            "/SamplingFunctionArn" => json!({ "bucket_name": "samples", "inputprefix": "in/" }),
            "/CalculatorFunctionArn" => json!(body["Size"]),
            "/AggregatorFunctionArn" => json!(body["MapOutput"]),
            path if path.contains("SeedingFunction") => json!(["1", "2", "DONE"]),
            path => json!({ "by": path }),
        };
        (200, answer.to_string())
    })
}

#[test]
fn five_samples_run_to_their_end_against_mocks() {
    let Some(samples) = samples() else { return };
    let node = BoundNode::start("");
    let functions = functions();
    let queue = Endpoint::start(|_, _| (200, "{}".to_owned()));
    let bucket = node.bind_bucket();
    node.node.run_ok(&["topic", "create", "messages", "--partitions", "1"]);
    node.bind(&format!(
        "[bindings]
         lambda.to.url = 'http://{}/{{name}}'
         'sqs:sendMessage:SQSQueue'.to.url = 'http://{}/'
         's*s'.to.topic = 'messages'
         'dynamodb:*:ScatterGather*'.to.key = 'quotes/{{Key.requestId}}'
         'dynamodb:*:*TransferData*'.to.key = 'transfer/{{Key.MessageId}}'",
        functions.address(),
        queue.address()
    ));
    for name in [
        "saga-pattern-sam",
        "scatter-gather",
        "transfer-data-records",
        "wait-for-callback",
        "distributed-map-montecarlo",
    ] {
        let (_, text) = samples.iter().find(|(path, _)| path.starts_with(&format!("{name}/"))).unwrap();
        deploy(&node, name, text).unwrap();
    }

    node.run("saga-pattern-sam:1", &json!({})).unwrap();
    assert_eq!(node.run("saga-pattern-sam:2", &json!({ "card": "expired" })), Err("Job Failed: ".to_owned()));
    let called: Vec<String> = functions.requests().into_iter().map(|request| request.path).collect();
    assert_eq!(called[8..], ["/refundPaymentFunction", "/cancelCarRentalFunction", "/cancelFlightFunction"]);

    node.run("scatter-gather:1", &json!({ "requestDescription": "tea", "quoteProviders": ["a", "b"] })).unwrap();
    node.expect(&["kv", "list", "quotes/", "--output", "json"], 0, "/b");

    for number in 1..=2 {
        let item = json!({ "Message": { "S": format!("record {number}") } });
        node.node.run_ok(&["kv", "put", &format!("transfer/{number}"), &item.to_string()]);
    }
    assert_eq!(node.run("transfer-data-records:1", &json!({})), Ok(json!({ "List": ["DONE"] })));

    node.begin("wait-for-callback:1", &json!({}));
    let token = poll_until(|| queue.requests(), |sent| !sent.is_empty())[0].body["MessageBody"]["TaskToken"].clone();
    node.call("SendTaskSuccess", &json!({ "taskToken": token, "output": "{}" }));
    node.outcome("wait-for-callback:1").unwrap();

    for (path, content) in [("samples/in/a", "1"), ("samples/in/b", "22"), ("samples/other", "333")] {
        bucket.put(path, content);
    }
    assert_eq!(node.run("distributed-map-montecarlo:1", &json!({})), Ok(json!([1, 2])));

    let records = node.records("messages");
    let endings = records.iter().map(|record| record["value"].as_str().unwrap().rsplit(' ').next().unwrap());
    assert_eq!(endings.collect::<Vec<_>>(), ["Successful", "Failed", "1", "2", "succeeded."]);
}
