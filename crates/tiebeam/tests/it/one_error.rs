//! `?` converts each error into that of its area and into `tiebeam::Error`, which keep its advice on retries.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use tiebeam::actors::ActorError;
use tiebeam::cache::LoadError;
use tiebeam::durable::DurableError;
use tiebeam::guard::{BreakerOpen, BulkheadFull, GuardError};
use tiebeam::supervisor::ChildError;
use tiebeam::telemetry::QueryError;
use tiebeam::topics::{self, PermanentError, ProcessError, PublishError, TopicError};
use tiebeam::workflow::{self, Registry, Status, TestKit, Wf};
use tiebeam::{CallError, Error, ExitReason, Node, System, kv};

/// Returns whether the error is retryable, and whether its request may have been done.
fn advice(error: impl Into<Error>) -> (bool, bool) {
    let error = error.into();
    (error.is_retryable(), error.may_have_been_done())
}

#[derive(Debug)]
struct CheckoutError(CallError);

impl fmt::Display for CheckoutError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("checkout failed")
    }
}

impl std::error::Error for CheckoutError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        Some(&self.0)
    }
}

#[test]
fn advice_survives_each_conversion() {
    assert_eq!(advice(CallError::Timeout), (true, true));
    assert_eq!(advice(ActorError::from(CallError::Overloaded)), (true, false));
    assert_eq!(advice(ChildError::Call(CallError::Timeout)), (true, true));
    assert_eq!(advice(topics::Error::from(TopicError::NotFound("orders".to_owned()))), (false, false));
    assert_eq!(advice(topics::Error::from(TopicError::Unavailable("no leader".into()))), (true, true));
}

#[test]
fn durable_actor_with_an_error_of_its_own_keeps_its_advice() {
    assert_eq!(advice(DurableError::<u8>::NoAnswer("late".to_owned())), (true, true));
    assert_eq!(advice(DurableError::<u8>::Unavailable("no code".to_owned())), (true, false));
    assert!(!Error::from(DurableError::Refused(7_u8)).is_retryable());
}

#[test]
fn error_of_an_application_has_the_advice_of_its_source() {
    let error = Error::from(CheckoutError(CallError::Overloaded));
    assert_eq!(error.to_string(), "checkout failed");
    assert_eq!(format!("{error:?}"), format!("checkout failed: {}", CallError::Overloaded));
    assert_eq!(error.downcast_ref(), Some(&CallError::Overloaded));
    assert_eq!(advice(error), (true, false));

    assert_eq!(advice(Error::new("sold out")), (false, true));
}

#[test]
fn call_that_a_guard_has_refused_or_ended_is_retryable() {
    let second = Duration::from_secs(1);
    assert_eq!(advice(GuardError::<String>::from(BreakerOpen { retry_in: second })), (true, false));
    assert_eq!(advice(GuardError::<String>::from(BulkheadFull { waited_max: second })), (true, false));
    assert_eq!(advice(GuardError::<String>::Timeout(second)), (true, true));
    assert_eq!(advice(GuardError::Call("declined")), (false, true));
}

#[test]
fn failed_load_has_the_advice_of_its_cause() {
    let failed = LoadError::Failed(Arc::new(CallError::Overloaded));
    assert_eq!(advice(failed.clone()), (true, false));
    assert!(kv::Error::from(failed.clone()).is_retryable());
    assert_eq!(Error::from(failed).downcast_ref(), Some(&CallError::Overloaded));

    assert_eq!(advice(LoadError::Failed(Arc::new(fmt::Error))), (false, true));
}

#[test]
fn query_of_metrics_without_an_answer_is_retryable() {
    let node = serde_json::from_str(r#"{"node": "edge-1", "reason": "no connection"}"#).unwrap();
    assert_eq!(advice(QueryError::NoAnswer(node)), (true, false));
    assert_eq!(advice(QueryError::UnknownNode("edge-9".to_owned())), (false, false));
}

#[tokio::test]
async fn joining_a_node_that_has_not_started_is_retryable() {
    let dir = tempfile::tempdir().unwrap();
    assert_eq!(advice(Node::builder().join(dir.path()).start().await.unwrap_err()), (true, false));
    assert_eq!(advice(Node::builder().in_memory().set("zone", 1).start().await.unwrap_err()), (false, false));
}

struct Unwilling;

#[tiebeam::actor]
impl Unwilling {
    fn init() -> Result<Self, ActorError> {
        Err(ExitReason::Normal.into())
    }
}

#[tokio::test]
async fn init_exits_with_the_reason_that_its_error_holds() {
    assert_eq!(System::local().spawn::<Unwilling>(()).await.err(), Some(ExitReason::Normal));
}

#[test]
fn permanent_error_stays_permanent_for_a_consumer() {
    let boxed = ProcessError::from(Error::from(PermanentError::new("malformed")));
    assert!(boxed.is::<PermanentError>());
}

#[tokio::test(flavor = "multi_thread")]
async fn different_requests_of_an_area_share_its_error() -> tiebeam::Result<()> {
    let node = Node::builder().in_memory().start().await?;
    let topics = node.handle().topics();

    let announce = async || -> Result<(), topics::Error> {
        topics.create("orders", 1).await?;
        topics.publish("refunds", "one pear").await?;
        Ok(())
    };
    let error = announce().await.unwrap_err();
    assert!(matches!(error, topics::Error::Publish(_)), "{error}");
    assert!(!error.is_retryable() && !error.may_have_been_done());
    assert!(Error::from(error).downcast_ref::<PublishError>().is_some());

    node.stop().await;
    Ok(())
}

#[tiebeam::workflow]
async fn parse(wf: Wf, text: String) -> tiebeam::Result<u32> {
    let trimmed: String = wf.call_with("trim", &text, async |_, text| Ok(text.trim().to_owned())).await?;
    Ok(trimmed.parse()?)
}

#[tokio::test(start_paused = true)]
async fn workflow_returns_the_error_of_the_application() -> Result<(), workflow::Error> {
    let kit = TestKit::start(Registry::new().with(PARSE)).await;
    assert_eq!(kit.workflows().start(&PARSE, "good", &" 7".to_owned()).await?.result().await?, 7);

    let bad = kit.workflows().start(&PARSE, "bad", &"seven".to_owned()).await?;
    assert!(!workflow::Error::from(bad.result().await.unwrap_err()).is_retryable());
    let view = kit.workflows().status("bad").await?.unwrap();
    assert_ne!(view.status, Status::Completed);
    assert_eq!(view.error, "invalid digit found in string");
    Ok(())
}
