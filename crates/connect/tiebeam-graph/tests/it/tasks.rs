//! The tasks of definitions.

use serde_json::{Value, json};
use tiebeam_graph::Graphs;
use tiebeam_states::definition::Resource;
use tiebeam_workflow::{TaskCall, TaskRunner};

use crate::mock::{COMMIT, Fault, Mock, RUN};
use crate::queries::column;
use crate::settings::{Memory, arcadedb};

/// Returns the result of a task, or the name of its error.
async fn run(graphs: &Graphs, resource: &str, input: Value) -> Result<Value, String> {
    let resource = Resource::new(resource);
    let input = serde_json::from_value(input).unwrap();
    let task =
        TaskCall { key: "i/1".to_owned(), state: "S".into(), attempt: 1, resource, input, timeout_seconds: None };
    graphs.run(task).await.map(|result| json!(result)).map_err(|error| error.error)
}

#[tokio::test]
async fn errors_have_names_that_tell_whether_a_retry_is_safe() {
    let refusal = (RUN, Fault::Fail("Neo.ClientError.Statement.SyntaxError"));
    let faults = [refusal, (COMMIT, Fault::Close), (COMMIT, Fault::Close)].into_iter().chain([(RUN, Fault::Close); 5]);
    let mock = Mock::start(faults, None).await;
    let graphs = Graphs::new(Memory::with_database(json!({ "url": mock.url() })));
    for input in [json!([]), json!({}), json!({ "Statement": "Q", "Statements": [] }), json!({ "Query": "Q" })] {
        assert_eq!(run(&graphs, "graph:db", input).await.unwrap_err(), "Graph.Invalid");
    }
    let plain = || json!({ "Statement": "Q" });
    assert_eq!(run(&graphs, "graph:other", plain()).await.unwrap_err(), "Graph.Invalid");
    assert_eq!(run(&graphs, "graph:db", plain()).await.unwrap_err(), "Graph.Refused");
    assert_eq!(run(&graphs, "graph:db", plain()).await.unwrap_err(), "Graph.UnknownCommit");
    assert_eq!(run(&graphs, "graph:db", plain()).await.unwrap_err(), "Graph.UnknownCommit");
    assert_eq!(run(&graphs, "graph:db", plain()).await.unwrap_err(), "Graph.Unavailable");
}

#[tokio::test]
async fn idempotent_task_repeats_an_unconfirmed_commit() {
    let mock = Mock::start([(COMMIT, Fault::Close)], None).await;
    let graphs = Graphs::new(Memory::with_database(json!({ "url": mock.url() })));
    let result = run(&graphs, "graph:db", json!({ "Statement": "Q", "Idempotent": true })).await;
    assert_eq!(result, Ok(json!({ "Rows": [{ "n": 7 }] })));
}

#[tokio::test]
async fn statements_of_a_task_commit_together_and_only_if_the_journal_takes_their_result() {
    skip_without_server!();
    let graphs = arcadedb();
    let create = json!({ "Statement": "CREATE (:Task {key: $idempotency_key})" });
    let echo = |text: &str| json!({ "Statement": "RETURN $text AS n", "Parameters": { "text": text } });
    let task = async |second: Value| run(&graphs, "graph:db", json!({ "Statements": [create, second] })).await;
    assert_eq!(task(json!({ "Statement": "RETURN" })).await.unwrap_err(), "Graph.Refused");
    assert_eq!(task(echo(&"x".repeat(256 * 1024))).await.unwrap_err(), "States.DataLimitExceeded");
    assert_eq!(task(echo("a")).await, Ok(json!({ "Results": [{ "Rows": [] }, { "Rows": [{ "n": "a" }] }] })));
    assert_eq!(column(&graphs.get("db"), "MATCH (t:Task) RETURN t.key AS n").await, json!(["i/1"]));
}
