//! The interface for groups that forward records to a target, as routes do.

use std::sync::Arc;

use futures::future::BoxFuture;

use super::delivery::Delivery;
use super::letters::DeadLetters;
use crate::consumer::ProcessError;

/// Handles a record of the named topic, and any number of the records that follow it in its batch.
pub type Handler =
    Arc<dyn Fn(&str, Delivery, Vec<Delivery>) -> BoxFuture<'static, Result<Handled, ProcessError>> + Send + Sync>;

/// The handler of a member, with the way in which it gets records and the place for those that fail.
#[derive(Clone)]
#[expect(clippy::exhaustive_structs, reason = "further choices belong to the options of the group")]
pub struct Forwarder {
    /// Gets another topic than the group's only with a dead letter of a former source.
    pub handler: Handler,
    /// Whether the handler gets followers.
    pub batching: Batching,
    /// Takes the place of [`ConsumeOptions::dead_letter_topic`](super::ConsumeOptions::dead_letter_topic).
    pub letters: DeadLetters,
}

/// How a [`Handler`] gets its records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Batching {
    /// Each record comes alone.
    Single,
    /// A record comes with some that follow it. A partition has one call at a time, and its records without a key keep
    /// their order as if they shared one.
    ///
    /// After a [`PermanentError`](super::PermanentError), the first record becomes a dead letter. After any other
    /// failure, each record of the batch comes alone, with all its attempts. Records also come alone while an earlier
    /// one waits for a retry.
    Ordered,
}

/// The success of a [`Handler`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_structs, reason = "each handler has to answer all of it")]
pub struct Handled {
    /// How many of the first followers are done too. The others come again.
    pub followers: usize,
    /// False if the records were left out, which doesn't show that the target works.
    pub has_reached_target: bool,
}

/// An error that the record surely didn't cause. With a circuit breaker it never makes a dead letter, even if other
/// records succeed meanwhile.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
#[expect(clippy::exhaustive_structs, reason = "it only marks a message")]
pub struct OutageError(pub String);

impl std::fmt::Debug for Forwarder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Forwarder").field("batching", &self.batching).finish_non_exhaustive()
    }
}
