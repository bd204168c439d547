//! One call of the handler, and what follows from its outcome.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_resilience::Outcome as Health;
use tiebeam_world::error_chain;

use super::breaker::{Call, Verdict};
use super::context::Context;
use super::delivery::Delivery;
use super::forward::{Handled, OutageError};
use super::permanent_error::is_permanent;
use super::window::{Evidence, Failure, Window};
use crate::Offset;

/// A quicker failure holds up no other record, so its duration doesn't change their order.
const SLOW_FAILURE: Duration = Duration::from_millis(100);

/// Work on a record. It returns the record's offset in the window, which differs from the delivery's for a dead letter.
pub(super) type Attempt = BoxFuture<'static, (Offset, Outcome)>;

/// The result of handling a record.
pub(super) enum Outcome {
    Handled(Handled),
    Failed(Failed),
    /// A trial has ended. The waiting record is among those that are `done` if it has become a dead letter.
    Tried {
        done: Vec<Offset>,
    },
}

/// An attempt that has failed.
pub(super) struct Failed {
    /// The topic of the record.
    origin: String,
    pub(super) delivery: Delivery,
    error: String,
    cause: Cause,
    pub(super) took: Duration,
    /// `None` if no circuit breaker protects the record.
    verdict: Option<Verdict>,
}

impl Failed {
    /// Returns whether the record surely isn't the cause.
    pub(super) fn is_outage(&self) -> bool {
        self.cause == Cause::Target
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Cause {
    /// The handler returned a [`PermanentError`](super::PermanentError).
    Record,
    /// The handler returned an [`OutageError`].
    Target,
    Panic,
    Unknown,
}

impl Context {
    /// Calls the handler with a record of the topic `origin`, and its followers. A panic or a timeout is a failure.
    pub(super) fn handle(
        &self,
        offset: Offset,
        origin: String,
        delivery: Delivery,
        followers: Vec<Delivery>,
        call: Option<Call>,
    ) -> Attempt {
        let handler = Arc::clone(&self.handler);
        let counters = Arc::clone(&self.counters);
        let timeout = self.options.handler_timeout;

        async move {
            let began = tiebeam_world::now();
            let offered = followers.len();
            let called = AssertUnwindSafe(async { handler(&origin, delivery.clone(), followers).await }).catch_unwind();
            let finish = |health| call?.finish(health, tiebeam_world::now());

            let (cause, error) = match tiebeam_world::timeout(timeout, called).await {
                Ok(Ok(Ok(mut handled))) => {
                    handled.followers = handled.followers.min(offered);
                    finish(if handled.has_reached_target { Health::Success } else { Health::Ignored });
                    counters.handled.fetch_add(1 + handled.followers as u64, Ordering::Relaxed);
                    return (offset, Outcome::Handled(handled));
                }
                Ok(Ok(Err(error))) if is_permanent(&*error) => (Cause::Record, error_chain(&*error)),
                Ok(Ok(Err(error))) if error.is::<OutageError>() => (Cause::Target, error_chain(&*error)),
                Ok(Ok(Err(error))) => (Cause::Unknown, error_chain(&*error)),
                Ok(Err(panic)) => {
                    (Cause::Panic, format!("handler panicked: {}", tiebeam_world::panic_message(&*panic)))
                }
                Err(_) => (Cause::Unknown, format!("handler took longer than {timeout:?}")),
            };

            let verdict = finish(if cause == Cause::Record { Health::Ignored } else { Health::Failure });
            counters.failed.fetch_add(1, Ordering::Relaxed);
            let took = tiebeam_world::now().since(began);
            (offset, Outcome::Failed(Failed { origin, delivery, error, cause, took, verdict }))
        }
        .boxed()
    }

    /// Applies an outcome to the window. Returns the work on the record that follows at once: a trial, or the
    /// publication of its dead letter.
    pub(super) fn conclude(self: &Arc<Self>, window: &mut Window, offset: Offset, outcome: Outcome) -> Option<Attempt> {
        let failed = match outcome {
            Outcome::Handled(handled) => {
                window.finish_batch(offset, handled.followers);
                if handled.has_reached_target {
                    window.note_success(offset, tiebeam_world::now());
                }
                return None;
            }
            Outcome::Tried { done } => {
                if let Some(breaker) = self.breaker.as_ref().filter(|_| !done.contains(&offset)) {
                    window.park(offset, tiebeam_world::now(), breaker.pause);
                }
                done.into_iter().for_each(|offset| window.finish(offset));
                return None;
            }
            Outcome::Failed(failed) => failed,
        };

        if failed.cause != Cause::Record && window.split_batch(offset) {
            tracing::debug!(topic = self.topic, group = self.group, %offset, "batch failed, retrying each record");
            return None;
        }

        if window.progress.is_done(offset) {
            tracing::debug!(topic = self.topic, group = self.group, %offset, "record failed, but is done meanwhile");
            window.finish_batch(offset, 0);
            return None;
        }

        let pause = self.parking_time(window, offset, &failed);
        if pause.is_some()
            && failed.cause == Cause::Unknown
            && let Some(followers) = window.begin_trial(offset, tiebeam_world::now(), failed.took)
        {
            tracing::debug!(topic = self.topic, group = self.group, %offset, "trying the records behind a waiting one");
            return Some(self.trial(offset, failed, followers));
        }

        let now = tiebeam_world::now();
        let failure = match pause {
            Some(pause) => window.park(offset, now, pause),
            None if failed.cause == Cause::Record => Failure::Exhausted,
            None => window.fail(offset, now, &self.options.retries),
        };

        let Failed { origin, delivery, error, .. } = &failed;
        tracing::info!(
            topic = origin, group = self.group, partition = delivery.partition, offset = %delivery.offset,
            attempt = delivery.attempt, error, ?failure, "record was not handled"
        );

        if failure != Failure::Exhausted {
            return None;
        }
        let context = Arc::clone(self);
        let publish_letter = async move {
            context.publish_letter(&failed).await;
            (offset, Outcome::Handled(Handled { followers: 0, has_reached_target: false }))
        };
        Some(publish_letter.boxed())
    }

    pub(super) async fn publish_letter(&self, failed: &Failed) {
        self.letters.publish(&failed.origin, &failed.delivery, &failed.error).await;
        self.letters.mark_topic().await;
        self.counters.dead_letters.fetch_add(1, Ordering::Relaxed);
    }

    /// Returns a pause if an outage may explain the failure, so that it must use up no attempt.
    fn parking_time(&self, window: &mut Window, offset: Offset, failed: &Failed) -> Option<Duration> {
        let pause = self.breaker.as_ref()?.pause;
        let Some(verdict) = failed.verdict.filter(|_| failed.cause != Cause::Record) else {
            // A dead letter that is sent again has no verdict, and waits only if the outage is certain.
            return (failed.cause == Cause::Target).then_some(pause);
        };
        // The other records get as much time as this one has taken.
        let their_turn = if failed.took < SLOW_FAILURE { Duration::ZERO } else { failed.took };
        let evidence = window.note_failure(offset, verdict, tiebeam_world::now() + their_turn);
        let may_be_good = match failed.cause {
            Cause::Record | Cause::Panic => return None,
            Cause::Target => true,
            Cause::Unknown if evidence == Evidence::Strong => return None,
            Cause::Unknown => evidence == Evidence::None,
        };
        let is_last = failed.delivery.attempt as usize > self.options.retries.len();
        (verdict.is_in_outage || is_last && may_be_good).then_some(pause)
    }
}
