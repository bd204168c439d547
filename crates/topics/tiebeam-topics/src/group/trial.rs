//! Tells a bad record from an outage when no record of another key can show that the target works.
//!
//! The records behind it are tried in order. If one succeeds, those before it become dead letters, so the target still
//! takes the records of the key in order. If none does, all go on waiting.
//!
//! An outage that ends during a trial makes good records dead letters. So trials are rare, and the rarer the longer the
//! waiting record takes to fail.

use std::sync::Arc;

use futures::FutureExt;

use super::attempt::{Attempt, Failed, Outcome};
use super::context::Context;
use super::delivery::Delivery;
use crate::Offset;
use crate::batch::Record;

/// The most records that fail in one trial, beside the waiting one.
const FAILURES_MAX: usize = 3;

impl Context {
    /// Tries the `followers` of the record at `offset`, which has just failed.
    pub(super) fn trial(self: &Arc<Self>, offset: Offset, waiting: Failed, followers: Vec<Record>) -> Attempt {
        let context = Arc::clone(self);
        async move { (offset, Outcome::Tried { done: context.try_followers(waiting, followers).await }) }.boxed()
    }

    /// Returns the offsets of the records that are done afterwards.
    async fn try_followers(&self, waiting: Failed, followers: Vec<Record>) -> Vec<Offset> {
        let Self { topic, group, .. } = self;
        let partition = waiting.delivery.partition;
        let mut failed = vec![waiting];
        let mut done = Vec::new();

        for record in followers {
            let delivery = Delivery { record, partition, attempt: 1 };
            let (offset, outcome) = self.handle(delivery.offset, topic.clone(), delivery, Vec::new(), None).await;
            match outcome {
                Outcome::Failed(failure) => {
                    let is_outage = failure.is_outage();
                    failed.push(failure);
                    if is_outage || failed.len() > FAILURES_MAX {
                        break;
                    }
                }
                Outcome::Handled(handled) if handled.has_reached_target => {
                    tracing::debug!(topic, group, partition, %offset, "trial succeeded, so the records before are bad");
                    for failure in &failed {
                        self.publish_letter(failure).await;
                        done.push(failure.delivery.offset);
                    }
                    done.push(offset);
                    return done;
                }
                // The handler has left the record out.
                _ => done.push(offset),
            }
        }

        tracing::debug!(topic, group, partition, failures = failed.len(), "trial found no sign that the target works");
        done
    }
}
