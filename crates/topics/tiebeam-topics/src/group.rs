//! Consumer groups: programs that share the partitions of a topic and handle its records one by one.
//!
//! ```text
//! coordinator: which partitions are this member's
//!   └─ worker per partition: fetch ─▶ window ─▶ handler ─▶ commit to the partition's own log
//!                                       ▲          │ failed
//!                                       └─ retry ◀─┴─▶ attempts are used up: dead-letter topic
//! ```
//!
//! # Contract
//!
//! - Each record is handled at least once by each group. It is delivered again if its member dies, or loses the
//!   partition, before the record is committed. A commit includes the records that are done behind a waiting one.
//! - Records with equal keys are handled in order, retries included. Records without a key have no order among
//!   themselves once [`ConsumeOptions::concurrency`] is more than 1, or one of them failed.
//! - A record that fails waits for its retry while others go on; then it goes to the dead-letter topic of the group.
//!   After a [`PermanentError`] it goes there at once. [`Topics::redrive`] sends it to the group again.
//! - A record that waits holds up only the later ones of its key. [`Topics::skip_record`] makes it a dead letter.
//! - While a member's circuit breaker is open, it handles no records; see [`Topics::with_breaker`].
//! - When a partition moves to another member, the old one takes no new records, finishes those in progress, commits,
//!   and only then releases the partition.
//!
//! The number of attempts is only in memory, so it starts from 0 with another member.

mod attempt;
mod breaker;
mod committer;
mod context;
mod coordinator;
pub(crate) mod dead_letter;
mod delivery;
mod forward;
mod growth;
mod letters;
mod member;
mod options;
mod permanent_error;
mod progress;
mod redrive;
mod skip;
mod source;
mod trial;
mod window;
mod worker;
mod worker_error;

use std::future::Future;
use std::sync::Arc;

use futures::{FutureExt, TryFutureExt};
pub use tiebeam_resilience::BreakerConfig;
use tiebeam_world::Task;
use tokio::sync::watch;

use self::breaker::GroupBreaker;
use self::context::Context;
pub use self::coordinator::{AnnouncedMember, Assignment, Coordinator, JoinError, Member};
#[doc(hidden)]
pub use self::dead_letter::origin_topic;
pub use self::dead_letter::{
    ATTEMPTS_HEADER, ERROR_HEADER, GROUP_HEADER, ORIGIN_OFFSET_HEADER, ORIGIN_PARTITION_HEADER, ORIGIN_TOPIC_HEADER,
    VALUE_OMITTED_HEADER, dead_letter_topic,
};
pub use self::delivery::Delivery;
#[doc(hidden)]
pub use self::forward::{Batching, Forwarder, Handled, Handler, OutageError};
#[doc(hidden)]
pub use self::letters::DeadLetters;
pub use self::options::{ConsumeOptions, GroupStart};
pub use self::permanent_error::PermanentError;
pub(crate) use self::permanent_error::is_permanent;
#[doc(hidden)]
pub use self::redrive::{Letter, LetterPage, REDRIVE_POLL_INTERVAL};
use crate::Topics;
use crate::catalog::{TOPIC_NAME_BYTES_MAX, TopicError};
use crate::consumer::ProcessError;

/// The longest name of a group, in bytes.
pub const GROUP_NAME_BYTES_MAX: usize = 128;

/// Why a group can't be joined. Nothing was started.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConsumeError {
    /// The topic can't be looked up, or there is none.
    #[error(transparent)]
    Topic(#[from] TopicError),
    /// The name has other characters than that of a topic, or is too long.
    #[error("group name {0:?} is not valid: 1 to {GROUP_NAME_BYTES_MAX} letters, digits, dots, hyphens or underscores")]
    Name(String),
    /// The dead-letter topic of the group would have too long a name.
    #[error(
        "dead-letter topic {0} has too long a name, the limit is {TOPIC_NAME_BYTES_MAX} bytes; \
         hint: set ConsumeOptions::dead_letter_topic"
    )]
    DeadLetterName(String),
    /// A setting of the circuit breaker is out of range.
    #[error("circuit breaker is not valid: {0}")]
    Breaker(&'static str),
    /// The group's members can't be reached. Trying again can help.
    #[error("group {group} can't be joined")]
    Join {
        /// The group that was to get a new member.
        group: String,
        /// The error of the coordinator, which keeps the members of groups.
        #[source]
        source: JoinError,
    },
}

impl ConsumeError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Topic(error) => error.is_retryable(),
            Self::Join { .. } => true,
            _ => false,
        }
    }
}

/// A member of a group that handles records until this is dropped or stopped.
///
/// Dropping it ends the handlers at once: another member gets the records in progress after a few seconds.
#[derive(Debug)]
#[must_use = "a member stops consuming when it is dropped"]
pub struct Consumption {
    stop: watch::Sender<bool>,
    task: Option<Task<()>>,
}

impl Consumption {
    /// Takes no new records, finishes those in progress, commits, and leaves the group.
    pub async fn stop(mut self) {
        self.stop.send_replace(true);
        if let Some(task) = self.task.take() {
            // An error means that the task panicked or was aborted, which the runtime reports.
            let _ = task.await;
        }
    }
}

impl Drop for Consumption {
    fn drop(&mut self) {
        if let Some(task) = &self.task {
            task.abort();
        }
    }
}

impl Topics {
    /// Returns a clone that gives each member that it starts a circuit breaker of its own, for all its partitions.
    ///
    /// While the breaker is open, the member handles no records. After [`BreakerConfig::open`] it
    /// tries single records as probes.
    ///
    /// Errors and timeouts use up a record's attempts only while other records succeed. So a record that fails alone
    /// waits, with the later ones of its key. At most once a minute the member tries a few of those, and if one succeeds,
    /// the records before it become dead letters. An outage thus makes none, unless it ends during such a trial.
    ///
    /// A panic always uses up an attempt. The breaker ignores a [`PermanentError`], and failures of dead letters that
    /// are sent again.
    #[must_use]
    pub fn with_breaker(&self, config: BreakerConfig) -> Self {
        Self { breaker: Some(config), ..self.clone() }
    }

    /// Joins `group` and calls `handler` for the records of `topic`, for one at a time in each partition.
    ///
    /// Members of one group share the topic's partitions; each group gets every record. A record counts as handled when
    /// `handler` returns `Ok`. After an error, a panic or a timeout it is tried again, as [`ConsumeOptions`] says.
    ///
    /// A handler that captures something clones it for each call, as in `move |record| bill(bank.clone(), record)`. If
    /// its function has another error type, write `async |record| Ok(bill(record).await?)`.
    ///
    /// ```no_run
    /// # async fn example(topics: tiebeam_topics::Topics) -> Result<(), Box<dyn std::error::Error>> {
    /// let billing = topics
    ///     .consume("orders", "billing", |record| async move {
    ///         println!("{:?}", record.value);
    ///         Ok(())
    ///     })
    ///     .await?;
    /// tokio::signal::ctrl_c().await?;
    /// billing.stop().await;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`ConsumeError`]; later failures are logged and retried.
    pub async fn consume<H, F>(&self, topic: &str, group: &str, handler: H) -> Result<Consumption, ConsumeError>
    where
        H: Fn(Delivery) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), ProcessError>> + Send + 'static,
    {
        self.consume_with(topic, group, ConsumeOptions::default(), handler).await
    }

    /// As [`Topics::consume`], with options.
    ///
    /// # Errors
    /// As [`Topics::consume`].
    pub async fn consume_with<H, F>(
        &self,
        topic: &str,
        group: &str,
        options: ConsumeOptions,
        handler: H,
    ) -> Result<Consumption, ConsumeError>
    where
        H: Fn(Delivery) -> F + Send + Sync + 'static,
        F: Future<Output = Result<(), ProcessError>> + Send + 'static,
    {
        let handled = Handled { followers: 0, has_reached_target: true };
        let handler: Handler = Arc::new(move |_, delivery, _| handler(delivery).map_ok(move |()| handled).boxed());
        let name = options.dead_letter_topic.clone().unwrap_or_else(|| dead_letter_topic(topic, group));
        let letters = self.dead_letters(&name, group).of_source(topic);
        self.join_group(topic, group, options, Forwarder { handler, batching: Batching::Single, letters }).await
    }

    /// As [`Topics::consume_with`], for a [`Forwarder`].
    ///
    /// # Errors
    /// As [`Topics::consume`].
    #[doc(hidden)]
    pub async fn join_group(
        &self,
        topic: &str,
        group: &str,
        mut options: ConsumeOptions,
        Forwarder { handler, batching, letters }: Forwarder,
    ) -> Result<Consumption, ConsumeError> {
        tiebeam_world::consume_budget().await;
        check_name(group)?;
        self.check_may_commit(group)?;
        self.check_may_write(&letters.name)?;
        if letters.name.len() > TOPIC_NAME_BYTES_MAX {
            return Err(ConsumeError::DeadLetterName(letters.name));
        }

        if batching == Batching::Ordered {
            options.concurrency = 1;
        }

        let topic = self.find(topic).await?;
        let partitions = topic.partitions.len() as u32;
        let counters = self.inner.counters.group(&topic.name, group);
        let attempts = options.retries.len() + 1;
        let breaker =
            self.breaker.map(|config| GroupBreaker::new(&topic.name, group, config, attempts, Arc::clone(&counters)));
        let breaker = breaker.transpose().map_err(ConsumeError::Breaker)?.map(Arc::new);

        let joined = self.inner.coordinator.join(&topic.name, group, partitions).await;
        let member = joined.map_err(|source| ConsumeError::Join { group: group.to_owned(), source })?;

        let worker = Context {
            topics: self.clone(),
            clock: self.inner.client.clock(),
            counters,
            breaker,
            first_group: topic.partitions.first().map(|first| first.group),
            topic: topic.name,
            group: group.to_owned(),
            letters,
            options,
            handler,
            batching,
            partitions,
        };

        let (stop, stopped) = watch::channel(false);
        let task = tiebeam_world::spawn(
            "topics.group",
            growth::consume_and_rejoin(member, Arc::new(worker), partitions, stopped),
        );
        Ok(Consumption { stop, task: Some(task) })
    }
}

/// Refuses names with other characters than those of topics, since the name of the dead-letter topic contains the
/// group's.
pub(crate) fn check_name(group: &str) -> Result<(), ConsumeError> {
    let legal = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'-' | b'_');
    if (1..=GROUP_NAME_BYTES_MAX).contains(&group.len()) && group.bytes().all(legal) {
        Ok(())
    } else {
        Err(ConsumeError::Name(group.to_owned()))
    }
}
