//! Stores the dead letters of every kind of reader: groups, queues, routes, bridges, flows and outboxes.

use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_resilience::Backoff;
use tiebeam_wire::ClusterVersion;
use tiebeam_world::error_chain;

use super::dead_letter::{self, HEADERS_BYTES_MAX, VALUE_OMITTED_HEADER};
use super::delivery::Delivery;
use crate::batch::{
    BATCH_BYTES_MAX, BATCH_HEADER_BYTES, HEADERS_MAX, LARGE_BATCH_BYTES_MAX, PLAIN_HEADERS_MAX, PushError, Record,
};
use crate::catalog::{Mode, TopicError};
use crate::item::ItemId;
use crate::settings::SettingChanges;
use crate::{Position, PublishError, Topics};

/// Pauses between attempts to publish a dead letter.
const RETRY: Backoff = Backoff { first: Duration::from_millis(200), max: Duration::from_secs(10) };

/// How long a node may take to name the cluster's version.
const VERSION_TIMEOUT: Duration = Duration::from_secs(15);

/// Stands for the source of a reader that is no group of a topic in this cluster.
pub(super) const NO_SOURCE: &str = "*";

/// The dead letters of one reader. Several readers may share a dead-letter topic.
#[derive(Clone, Debug)]
pub struct DeadLetters {
    pub(super) topics: Topics,
    /// The dead-letter topic.
    pub(super) name: String,
    /// The value of [`GROUP_HEADER`](super::GROUP_HEADER).
    pub(super) reader: String,
    /// The topic after which the offsets of a redrive are named, or [`NO_SOURCE`].
    pub(super) source: String,
    origins: Origins,
}

/// Selects letters by the topic in which their records failed.
#[derive(Clone, Debug)]
enum Origins {
    Source,
    AllExcept(Vec<String>),
}

#[doc(hidden)]
impl Topics {
    /// Returns the letters of `reader` in the dead-letter topic `name`, which need not exist yet.
    #[must_use]
    pub fn dead_letters(&self, name: &str, reader: &str) -> DeadLetters {
        DeadLetters {
            topics: self.clone(),
            name: name.to_owned(),
            reader: reader.to_owned(),
            source: NO_SOURCE.to_owned(),
            origins: Origins::AllExcept(Vec::new()),
        }
    }

    /// Calls [`DeadLetters::publish`] for a record that `group` can't move from or to `topic`.
    pub fn publish_dead_letter<'a>(
        &'a self,
        (topic, group): (&'a str, &'a str),
        dead_letters: &'a str,
        failed: &'a Delivery,
        error: &'a str,
    ) -> BoxFuture<'a, ()> {
        Box::pin(async move { self.dead_letters(dead_letters, group).publish(topic, failed, error).await })
    }
}

impl DeadLetters {
    /// Selects the letters that come from `topic`. They are sent again independently of the reader's others.
    #[must_use]
    pub fn of_source(self, topic: &str) -> Self {
        Self { source: topic.to_owned(), origins: Origins::Source, ..self }
    }

    /// Also selects the letters from all topics that aren't among the reader's `current` sources.
    #[must_use]
    pub fn with_former_sources(self, current: &[&str]) -> Self {
        let others = current.iter().filter(|topic| **topic != self.source).map(|topic| (*topic).to_owned()).collect();
        Self { origins: Origins::AllExcept(others), ..self }
    }

    /// Returns whether a record of the dead-letter topic is one of these letters.
    pub(crate) fn contains(&self, letter: &Record) -> bool {
        let Some(origin) = dead_letter::origin_topic(letter) else { return false };
        let is_selected = match &self.origins {
            Origins::Source => origin == self.source,
            Origins::AllExcept(others) => others.iter().all(|other| other != origin),
        };
        is_selected && dead_letter::reader(letter) == Some(&self.reader)
    }

    /// Stores a record that failed in, or on its way to, the topic `origin`. Creates the dead-letter topic, and raises
    /// its size limit, if the letter needs that. Retries until it succeeds, since the record would be lost otherwise.
    pub fn publish<'a>(&'a self, origin: &'a str, failed: &'a Delivery, error: &'a str) -> BoxFuture<'a, ()> {
        Box::pin(async move {
            let mut attempt = 0_u32;
            let position = loop {
                match self.try_publish(origin, failed, error).await {
                    Ok(position) => break position,
                    Err(error) => tracing::warn!(
                        topic = self.name,
                        error = error_chain(&error),
                        "dead letter can't be published, trying again"
                    ),
                }
                tiebeam_world::sleep(RETRY.delay(attempt, tiebeam_world::random())).await;
                attempt = attempt.saturating_add(1);
            };

            tracing::warn!(
                topic = origin, group = self.reader, partition = failed.partition, offset = %failed.offset, error,
                "record went to {}, offset {}", self.name, position.offset
            );
        })
    }

    /// Publishes a dead letter, and creates its topic or raises the topic's limit if need be. A letter that is still
    /// too large loses its value and the user's headers, and then its key.
    async fn try_publish(&self, origin: &str, failed: &Delivery, error: &str) -> Result<Position, PublishError> {
        let version = self.topics.cluster_version(VERSION_TIMEOUT).await;
        let version = version.map_err(|reason| TopicError::Unavailable(reason.into()))?;
        let headers_max = if version >= ClusterVersion::V3 { HEADERS_MAX } else { PLAIN_HEADERS_MAX };
        let mut failed = failed.clone();
        if version >= ClusterVersion::V5 {
            self.keep_identity(origin, &mut failed).await?;
        }
        let mut letter = dead_letter::letter(origin, &self.reader, &failed, error, headers_max);

        let mut is_shortened = false;
        loop {
            match self.topics.publish(&self.name, letter.clone()).await {
                Err(PublishError::Topic(TopicError::NotFound(_))) => self.create_topic(origin).await?,
                Err(PublishError::Record { source: PushError::TooLarge { size, .. }, .. })
                    if BATCH_HEADER_BYTES + size <= LARGE_BATCH_BYTES_MAX
                        && self.raise_limit(BATCH_HEADER_BYTES + size).await? => {}
                // The letter exceeds a limit that can't be raised.
                Err(PublishError::Record { .. }) if !is_shortened => {
                    is_shortened = true;
                    letter.value = None;
                    letter.headers.retain(|header| header.key.starts_with("tiebeam-"));
                    letter = letter.with_header(VALUE_OMITTED_HEADER, "true");
                }
                // The key alone exceeds it.
                Err(PublishError::Record { .. }) if letter.key.is_some() => letter.key = None,
                result => return result,
            }
        }
    }

    /// Lets a record that was read from `origin` keep its idempotency keys if that topic is deleted before the redrive.
    async fn keep_identity(&self, origin: &str, failed: &mut Delivery) -> Result<(), TopicError> {
        if self.source == NO_SOURCE || ItemId::carried_by(failed).is_some() {
            return Ok(());
        }

        match self.topics.entry(origin).await {
            Ok(entry) => entry.note_incarnation(failed.partition, &mut failed.record),
            Err(TopicError::NotFound(_)) => tracing::debug!(topic = origin, "source of a dead letter is deleted"),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Lets the topic take a batch of `bytes`. Returns false if the cluster's version allows no other limit.
    async fn raise_limit(&self, bytes: usize) -> Result<bool, TopicError> {
        let bytes_max = bytes.next_power_of_two().min(LARGE_BATCH_BYTES_MAX);
        let settings = SettingChanges::new().set("max.message.bytes", bytes_max);
        match self.topics.admin().alter_settings(&self.name, settings, Mode::Apply).await {
            Ok(_) => Ok(true),
            Err(TopicError::Setting(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// Creates the dead-letter topic unless it exists, with the replicas of `origin` and with room for its records.
    pub(crate) async fn create_topic(&self, origin: &str) -> Result<(), TopicError> {
        let (replicas, batch_bytes_max) = match self.topics.entry(origin).await {
            Ok(entry) => (self.topics.admin().replication(origin).await?, entry.settings.batch_bytes_max),
            Err(TopicError::NotFound(_)) => (None, BATCH_BYTES_MAX),
            Err(error) => return Err(error),
        };

        let mut creation = self.topics.create(&self.name, 1).replicas(replicas);
        if batch_bytes_max > BATCH_BYTES_MAX {
            let bytes_max = (batch_bytes_max + HEADERS_BYTES_MAX).min(LARGE_BATCH_BYTES_MAX);
            creation = creation.set("max.message.bytes", bytes_max);
        }

        match creation.await {
            Ok(_) | Err(TopicError::Exists(_)) => Ok(()),
            Err(error) => Err(error),
        }
    }
}
