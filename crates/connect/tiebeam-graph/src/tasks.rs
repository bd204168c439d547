//! Does the tasks of workflows whose resource is `graph:NAME`.

use futures::future::BoxFuture;
use serde::Deserialize;
use serde_json::Map;
use tiebeam_states::failure::names;
use tiebeam_states::value::Value;
use tiebeam_workflow::limits::STEP_BYTES_MAX;
use tiebeam_workflow::{TaskCall, TaskError, TaskRunner, graph_database};

use crate::error::GraphError;
use crate::graph::Graph;
use crate::graphs::Graphs;
use crate::query::Query;
use crate::transaction::Transaction;

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase", expecting = "an object with a Statement")]
struct Input {
    statement: Option<String>,
    parameters: Option<Map<String, serde_json::Value>>,
    statements: Option<Vec<Statement>>,
    #[serde(default)]
    idempotent: bool,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "PascalCase", expecting = "an object with a Statement")]
struct Statement {
    statement: String,
    parameters: Option<Map<String, serde_json::Value>>,
}

/// The statements of a task, which share a transaction.
enum Queries {
    One(Query),
    Many(Vec<Query>),
}

impl TaskRunner for Graphs {
    fn run(&self, task: TaskCall) -> BoxFuture<'static, Result<Value, TaskError>> {
        let graph = self.get(graph_database(&task.resource).unwrap_or_default());
        Box::pin(async move { run(graph, &task).await.map_err(|error| task_error(&error)) })
    }
}

async fn run(graph: Graph, task: &TaskCall) -> Result<Value, GraphError> {
    let invalid = |problem: String| GraphError::Invalid(format!("input of the task: {problem}"));
    let input = serde_json::to_value(&task.input).map_err(|error| invalid(error.to_string()))?;
    let input: Input = serde_path_to_error::deserialize(input).map_err(|error| invalid(error.to_string()))?;

    let query = |Statement { statement, parameters }| {
        let query = Query::new(statement).param("idempotency_key", &task.key);
        parameters.into_iter().flatten().fold(query, |query, (name, value)| query.param(name, value))
    };
    let queries = &match (input.statement, input.parameters, input.statements) {
        (Some(statement), parameters, None) => Queries::One(query(Statement { statement, parameters })),
        (None, None, Some(statements)) => Queries::Many(statements.into_iter().map(query).collect()),
        _ => return Err(invalid("expected either Statement with optional Parameters, or Statements".to_owned())),
    };

    let graph = if input.idempotent { graph.idempotent() } else { graph };
    graph.transaction(|transaction| queries.run(transaction)).await
}

impl Queries {
    async fn run(&self, transaction: Transaction) -> Result<Value, GraphError> {
        match self {
            Self::One(query) => rows(&transaction, query).await.and_then(fitting),
            Self::Many(queries) => {
                let mut results = Vec::new();
                let all = |results: &[Value]| fitting(Value::object([("Results", results.to_vec().into())]));
                for query in queries {
                    results.push(rows(&transaction, query).await?);
                    all(&results)?;
                }
                all(&results)
            }
        }
    }
}

async fn rows(transaction: &Transaction, query: &Query) -> Result<Value, GraphError> {
    Ok(Value::object([("Rows", transaction.query::<Value>(query.clone()).await?.into())]))
}

/// The journal must have room for the result, or the task would fail after its commit.
fn fitting(result: Value) -> Result<Value, GraphError> {
    let too_large = GraphError::ResultTooLarge { limit: STEP_BYTES_MAX, unit: "bytes" };
    if result.encoded_len() > STEP_BYTES_MAX { Err(too_large) } else { Ok(result) }
}

fn task_error(error: &GraphError) -> TaskError {
    let name = match error {
        GraphError::Refused { .. } => "Graph.Refused",
        GraphError::UnknownCommit(_) => "Graph.UnknownCommit",
        GraphError::ResultTooLarge { .. } => names::DATA_LIMIT_EXCEEDED,
        _ if error.is_retryable() => "Graph.Unavailable",
        _ => "Graph.Invalid",
    };
    TaskError::new(name, error.to_string())
}
