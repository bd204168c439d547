//! One call of the handler, and what follows from its outcome.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_resilience::Outcome as Health;
use tiebeam_world::error_chain;

use super::breaker::Call;
use super::context::Context;
use super::dead_letter;
use super::delivery::Delivery;
use super::permanent_error::is_permanent;
use super::window::{Failure, Window};
use crate::Offset;

/// Work on a record. It returns the record's offset in the window, which differs from the delivery's for a dead letter.
pub(super) type Attempt = BoxFuture<'static, (Offset, Outcome)>;

/// The result of handling a record.
pub(super) enum Outcome {
    /// It is done, with this many of its followers.
    Handled(usize),
    Failed(Delivery, String),
    FailedPermanently(Delivery, String),
    /// It failed in what the circuit breaker takes for an outage, which says little about the record.
    FailedInOutage(Delivery, String),
}

impl Context {
    /// Calls the handler with a record and its followers. A panic or a timeout counts as a failure.
    pub(super) fn handle(
        &self,
        offset: Offset,
        delivery: Delivery,
        followers: Vec<Delivery>,
        call: Option<Call>,
    ) -> Attempt {
        let (handler, counters) = (Arc::clone(&self.handler), Arc::clone(&self.counters));
        let timeout = self.options.handler_timeout;
        async move {
            let (first, offered) = (delivery.clone(), followers.len());
            let handled = AssertUnwindSafe(async move { handler(first, followers).await }).catch_unwind();
            let result = tiebeam_world::timeout(timeout, handled).await;
            let has_panicked = matches!(result, Ok(Err(_)));
            let done = if let Ok(Ok(Ok(done))) = result { done.min(offered) } else { 0 };
            let (health, error) = match result {
                Ok(Ok(Ok(_))) => (Health::Success, String::new()),
                Ok(Ok(Err(error))) if is_permanent(&*error) => (Health::Ignored, error_chain(&*error)),
                Ok(Ok(Err(error))) => (Health::Failure, error_chain(&*error)),
                Ok(Err(panic)) => {
                    (Health::Failure, format!("handler panicked: {}", tiebeam_world::panic_message(&*panic)))
                }
                Err(_) => (Health::Failure, format!("handler took longer than {timeout:?}")),
            };
            let is_counted = call.is_none_or(|call| call.finish(health, tiebeam_world::now()));
            let counter = if health == Health::Success { &counters.handled } else { &counters.failed };
            counter.fetch_add(1 + done as u64, Ordering::Relaxed);
            let outcome = match health {
                Health::Success => Outcome::Handled(done),
                Health::Ignored => Outcome::FailedPermanently(delivery, error),
                Health::Failure if is_counted || has_panicked => Outcome::Failed(delivery, error),
                Health::Failure => Outcome::FailedInOutage(delivery, error),
            };
            (offset, outcome)
        }
        .boxed()
    }

    /// Applies an outcome to the window. If the record has no further attempt, returns the future that publishes it as
    /// a dead letter.
    pub(super) fn conclude(self: &Arc<Self>, window: &mut Window, offset: Offset, outcome: Outcome) -> Option<Attempt> {
        let (delivery, error, retries) = match outcome {
            Outcome::Handled(followers) => {
                window.finish_batch(offset, followers);
                return None;
            }
            Outcome::Failed(..) | Outcome::FailedInOutage(..) if window.split_batch() && window.put_back(offset) => {
                return None;
            }
            Outcome::FailedInOutage(..) if window.put_back(offset) => return None,
            Outcome::Failed(delivery, error) | Outcome::FailedInOutage(delivery, error) => {
                (delivery, error, &self.options.retries[..])
            }
            Outcome::FailedPermanently(delivery, error) => (delivery, error, &[][..]),
        };
        let failure = window.fail(offset, tiebeam_world::now(), retries);
        tracing::info!(
            topic = self.topic, group = self.group, partition = delivery.partition, offset = %delivery.offset,
            attempt = delivery.attempt, error, ?failure, "record was not handled"
        );
        (failure == Failure::Exhausted).then(|| {
            let context = Arc::clone(self);
            async move {
                dead_letter::publish(&context.letters(), &delivery, &error).await;
                context.counters.dead_letters.fetch_add(1, Ordering::Relaxed);
                (offset, Outcome::Handled(0))
            }
            .boxed()
        })
    }
}
