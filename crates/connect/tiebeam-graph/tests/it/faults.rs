//! What a call does when its server fails.

use std::time::Duration;

use futures::future::try_join_all;
use serde_json::{Value, json};
use tiebeam_graph::{GraphError, Graphs, Query};
use tiebeam_metrics::Scrape;
use tiebeam_workflow::StepError;

use crate::mock::{COMMIT, Fault, HELLO, Mock, PULL, RUN};
use crate::settings::{Memory, PASSWORD};

const DEADLOCK: Fault = Fault::Fail("Neo.TransientError.Transaction.DeadlockDetected");
const SYNTAX: Fault = Fault::Fail("Neo.ClientError.Statement.SyntaxError");
const UNAUTHORIZED: Fault = Fault::Fail("Neo.ClientError.Security.Unauthorized");

#[tokio::test]
async fn deadlocks_and_connections_that_break_before_the_commit_are_retried() {
    let faults = [(RUN, DEADLOCK), (PULL, Fault::Close), (COMMIT, DEADLOCK)];
    let mock = Mock::start(faults, None).await;
    assert_eq!(mock.graph("30s").query::<Value>("Q").await, Ok(vec![json!({ "n": 7 })]));
    assert_eq!([RUN, COMMIT].map(|kind| mock.requests(kind).len()), [4, 2]);
}

#[tokio::test]
async fn unconfirmed_commit_is_repeated_only_by_an_idempotent_handle() {
    for fault in [Fault::Close, Fault::Fail("Neo.DatabaseError.Transaction.TransactionCommitFailed")] {
        let mock = Mock::start([(COMMIT, fault); 2], None).await;
        let graph = mock.graph("30s");
        let error = graph.run("Q").await.unwrap_err();
        assert!(matches!(error, GraphError::UnknownCommit(_)) && !error.is_retryable(), "{error}");
        assert!(matches!(StepError::from(error), StepError::Transient(_)), "a step must be compensated");
        assert_eq!(mock.requests(COMMIT).len(), 1);
        assert_eq!(graph.idempotent().run("Q").await, Ok(()));
        assert_eq!(mock.requests(COMMIT).len(), 3);
    }
}

#[tokio::test]
async fn error_after_an_unconfirmed_commit_does_not_claim_that_nothing_happened() {
    let mock = Mock::start([(COMMIT, Fault::Close), (RUN, SYNTAX)], None).await;
    let result = mock.graph("30s").idempotent().run("Q").await;
    assert!(matches!(result, Err(GraphError::UnknownCommit(_))), "{result:?}");
}

#[tokio::test]
async fn timeout_closes_its_connection_and_tells_whether_the_commit_was_sent() {
    let mock = Mock::start([(PULL, Fault::Stall), (COMMIT, Fault::Stall)], None).await;
    let graph = mock.graph("2s");
    assert_eq!(graph.query::<Value>("Q").await, Err(GraphError::Timeout(Duration::from_secs(2))));
    mock.wait_for_open_connections(0).await;
    assert_eq!(graph.run("Q").await, Err(GraphError::UnknownCommit("no answer within 2s".to_owned())));
    mock.wait_for_open_connections(0).await;
    assert_eq!(graph.query::<Value>("Q").await, Ok(vec![json!({ "n": 7 })]));
}

#[tokio::test]
async fn dropped_call_closes_its_connection_so_that_its_locks_are_free() {
    let mock = Mock::start([], None).await;
    let graph = mock.graph("30s");
    let has_run = &tokio::sync::Notify::new();
    let call = graph.transaction(|transaction| async move {
        transaction.run("Q").await?;
        has_run.notify_one();
        std::future::pending::<Result<(), _>>().await
    });
    tokio::select! { _ = call => unreachable!(), () = has_run.notified() => {} }
    mock.wait_for_open_connections(0).await;
    assert_eq!(mock.requests(COMMIT).len(), 0);
}

#[tokio::test]
async fn refusals_are_not_repeated_and_cost_neither_the_connection_nor_the_breaker() {
    let mock = Mock::start([(RUN, SYNTAX); 30], None).await;
    let graph = mock.graph("30s");
    for _ in 0..30 {
        let error = graph.run("Q").await.unwrap_err();
        assert!(matches!(error, GraphError::Refused { .. }), "{error}");
        assert!(matches!(StepError::from(error), StepError::Permanent(_)));
    }
    assert_eq!([HELLO, RUN].map(|kind| mock.requests(kind).len()), [1, 30]);
}

#[tokio::test]
async fn transaction_that_ignores_a_failed_statement_is_not_committed() {
    let mock = Mock::start([(RUN, SYNTAX)], None).await;
    let graph = mock.graph("30s");
    let result = graph.transaction(|transaction| async move { Ok(transaction.run("Q").await.is_ok()) }).await;
    assert!(matches!(result, Err(GraphError::Refused { .. })), "{result:?}");
    assert_eq!(mock.requests(COMMIT).len(), 0);
}

#[tokio::test]
async fn breaker_opens_with_the_cause_and_a_new_password_applies_at_once() {
    let mock = Mock::start([(HELLO, UNAUTHORIZED); 5], None).await;
    let settings = Memory::with_database(json!({ "url": mock.url(), "user": "ada", "password": PASSWORD }));
    settings.set(PASSWORD, "sesame");
    let graphs = Graphs::new(settings.clone());
    for _ in 0..5 {
        assert_eq!(graphs.get("db").ping().await, Err(GraphError::Login("no ***".to_owned())));
    }
    let error = graphs.get("db").ping().await.unwrap_err().to_string();
    assert!(error.contains("refused the login: no ***; circuit breaker is open"), "{error}");
    assert_eq!(mock.requests(HELLO).len(), 5);
    assert!(metrics(&graphs).contains("tiebeam_graph_up{database=\"db\"} 0"));
    settings.set(PASSWORD, "rotated");
    assert_eq!(graphs.get("db").ping().await, Ok(()));
    assert!(mock.requests(HELLO)[5].contains("rotated"));
    assert!(metrics(&graphs).contains("tiebeam_graph_up{database=\"db\"} 1"));
}

#[tokio::test]
async fn pool_keeps_its_limit_and_closes_what_is_unused_or_no_longer_named() {
    let mock = Mock::start([], None).await;
    let settings = Memory::with_database(json!({ "url": mock.url(), "connections": 3 }));
    let graphs = Graphs::new(settings.clone());
    let graph = graphs.get("db");
    try_join_all((0..200).map(|_| graph.run("Q"))).await.unwrap();
    assert_eq!([HELLO, COMMIT].map(|kind| mock.requests(kind).len()), [3, 200]);
    graphs.check().await;
    graphs.check().await;
    mock.wait_for_open_connections(1).await;
    settings.clear();
    graphs.check().await;
    mock.wait_for_open_connections(0).await;
    let error = graph.ping().await.unwrap_err().to_string();
    assert!(error.starts_with("there is no setting tiebeam/secrets/graphs/db; hint"), "{error}");
}

#[tokio::test]
async fn parameter_that_bolt_cannot_express_is_not_sent() {
    let mock = Mock::start([], None).await;
    let deep = (0..65).fold(json!(1), |inner, _| json!([inner]));
    for (value, problem) in [(json!(u64::MAX), "above 9223372036854775807"), (deep, "at most 64 levels")] {
        let error = mock.graph("30s").run(Query::new("Q").param("x", value)).await.unwrap_err().to_string();
        assert!(error.starts_with("parameter $x can't be sent") && error.ends_with(problem), "{error}");
    }
    assert_eq!(mock.requests(RUN).len(), 0);
}

fn metrics(graphs: &Graphs) -> String {
    let mut scrape = Scrape::default();
    graphs.measure(&mut scrape);
    scrape.into_text()
}
