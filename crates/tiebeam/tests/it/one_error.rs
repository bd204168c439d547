//! `?` converts each error into that of its area and into `tiebeam::Error`, which keep its advice on retries.

use std::fmt;

use tiebeam::actor::ActorError;
use tiebeam::durable::DurableError;
use tiebeam::supervisor::ChildError;
use tiebeam::topics::{self, PermanentError, ProcessError, TopicError};
use tiebeam::workflow::{self, Registry, Status, TestKit, Wf};
use tiebeam::{CallError, Error, Node};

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
