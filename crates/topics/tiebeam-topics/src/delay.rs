//! Delayed records: they wait in a topic of their own, and enter the topic that they are for when they are due.
//!
//! Each partition of that topic is a queue in which every record waits equally long. So only the oldest record of a
//! queue needs a timer, and memory doesn't depend on how many wait.
//!
//! | Partition | Holds a record for |
//! |---|---|
//! | 0 | no time: its leader adds the delay to the cluster's time, so the publisher's clock doesn't matter |
//! | 1 | 1 s, or until the record is due |
//! | 2 to 10 | 4 s, 16 s, and so on up to 3 days |
//!
//! A record that leaves a queue and isn't due moves to the longest queue that it has time for. It is deleted from the
//! old queue after the next one, or its topic, has acknowledged it. A crash in between repeats it and never loses it.
//!
//! A record waits on while its topic is full, and becomes a dead letter if its topic refuses the record itself.

mod letters;
mod release;
mod schedule;

use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_wire::ClusterVersion;

pub use self::letters::letter_topic;
use self::schedule::{INTAKE, Schedule};
pub use self::schedule::{QUEUES, REFUSED_QUEUE};
use crate::batch::Record;
use crate::catalog::{TOPIC_NAME_BYTES_MAX, TopicError};
use crate::client::check_publishable;
use crate::internal::{InternalTopic, Owner};
use crate::item::ItemId;
use crate::{PublishError, TimestampLimits, Topics};

/// The longest delay of a record; a longer one is refused.
pub const DELAY_MAX: Duration = Duration::from_hours(366 * 24);

/// Begins the name of a topic in which delayed records wait. The rest names the topic that they are for.
const PREFIX: &str = InternalTopic::DELAYED_PREFIX;

/// How long a node may take to tell the cluster's version.
const VERSION_TIMEOUT: Duration = Duration::from_secs(15);

/// Returns the name of the topic in which the delayed records of `topic` wait.
#[must_use]
pub fn delay_topic(topic: &str) -> String {
    format!("{PREFIX}{topic}")
}

/// Returns the topic whose delayed records wait in `topic`; `None` for an ordinary topic.
#[must_use]
pub fn target_of(topic: &str) -> Option<&str> {
    topic.strip_prefix(PREFIX)
}

impl Topics {
    /// Publishes a record that enters `topic` after `delay`, by the cluster's clock. Returns when the record is on the
    /// disks of a majority of replicas.
    ///
    /// No reader sees the record earlier, and it holds up no other record. It gets its offset when it is due, and its
    /// timestamp too unless it has one, which must be within the topic's limits at that time. Records that are due
    /// within a second of each other may change their order. A record may enter the topic twice if a node fails while
    /// it moves the record. Both copies then have the same [idempotency key](Topics::idempotency_key).
    ///
    /// # Errors
    /// [`PublishError`] says whether the record may be kept nevertheless.
    pub async fn publish_delayed(
        &self,
        topic: &str,
        record: impl Into<Record> + Send,
        delay: Duration,
    ) -> Result<(), PublishError> {
        self.publish_all_delayed(topic, vec![(None, record.into())], delay).await
    }

    /// Publishes records with the same delay, each to the given partition or to that of its key. Otherwise as
    /// [`Topics::publish_delayed`].
    ///
    /// # Errors
    /// [`PublishError`] says whether some records may be kept nevertheless.
    pub fn publish_all_delayed<'a>(
        &'a self,
        topic: &'a str,
        records: Vec<(Option<u32>, Record)>,
        delay: Duration,
    ) -> BoxFuture<'a, Result<(), PublishError>> {
        self.publish_all_delayed_for(None, topic, records, delay)
    }

    /// As [`Topics::publish_all_delayed`]. A `request` is recognised as by [`Topics::publish_all_once`].
    ///
    /// # Errors
    /// [`PublishError`] says whether some records may be kept nevertheless.
    #[doc(hidden)]
    pub fn publish_all_delayed_for<'a>(
        &'a self,
        request: Option<ItemId>,
        topic: &'a str,
        mut records: Vec<(Option<u32>, Record)>,
        delay: Duration,
    ) -> BoxFuture<'a, Result<(), PublishError>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            if delay > DELAY_MAX {
                return Err(PublishError::Delay(delay));
            }

            // A record may enter its topic twice, so its place there can't identify it.
            if self.has_item_ids().await? {
                for (_, record) in &mut records {
                    ItemId::carried_by(record).unwrap_or_else(ItemId::random).attach(record);
                }
            }

            // The topic would refuse such records when they are due, and nobody could be told then.
            self.check_may_write(topic)?;
            let target = self.entry(topic).await?;
            let time_ms = delay.as_micros().div_ceil(1_000) as i64;
            let now_ms = self.timestamp_ms().await?;
            let limits = TimestampLimits::of(&target.settings, || now_ms + time_ms);
            for (number, (partition, record)) in records.iter().enumerate() {
                check_publishable(&target, number, *partition, record, limits.filter(|_| record.timestamp_ms > 0))?;
            }
            self.check_schemas(&target, &records).await?;

            let queues = self.find_or_create_queues(topic).await?;
            let scheduled = records.into_iter().map(|(partition, record)| {
                let schedule = Schedule { time_ms, timestamp_ms: record.timestamp_ms, partition };
                (Some(INTAKE), schedule.attach(record))
            });
            let topics = self.acting_for(Owner::Delays);
            match request {
                Some(request) => topics.publish_all_once(&queues, scheduled.collect(), request).await.map(drop),
                None => topics.publish_all(&queues, scheduled.collect()).await.map(drop),
            }
        })
    }

    /// Returns the name of the topic in which the delayed records of `topic` wait.
    async fn find_or_create_queues(&self, topic: &str) -> Result<String, PublishError> {
        let queues = delay_topic(topic);
        let name_bytes_max = TOPIC_NAME_BYTES_MAX - PREFIX.len();
        if topic.len() > name_bytes_max {
            let reason = format!("topic {topic} can't have delayed records: its name is over {name_bytes_max} bytes");
            return Err(TopicError::Invalid(reason).into());
        }
        match self.entry(&queues).await {
            Ok(found) if found.meta.partitions.len() == QUEUES as usize => {}
            // An earlier release didn't reserve the name.
            Ok(_) => {
                let reason = format!("topic {queues} can't hold delayed records; hint: tiebeam topic delete {queues}");
                return Err(TopicError::Invalid(reason).into());
            }
            Err(TopicError::NotFound(_)) => self.create_queues(topic).await?,
            Err(error) => return Err(error.into()),
        }
        Ok(queues)
    }

    async fn create_queues(&self, topic: &str) -> Result<(), PublishError> {
        let version = self.inner.client.cluster_version(VERSION_TIMEOUT).await;
        // Nodes of an earlier version would keep the records forever.
        version
            .map_err(|error| TopicError::Unavailable(error.into()))?
            .require(ClusterVersion::V3, "delaying records")?;
        let replicas = self.admin().replication(topic).await?;
        Ok(self.create(&delay_topic(topic), QUEUES).replicas(replicas).await.map(drop)?)
    }

    /// Deletes the records that wait for a deleted topic, so that a new topic of its name doesn't get them.
    pub(crate) async fn delete_queues(&self, topic: &str) -> Result<(), TopicError> {
        let deleted = match self.find_latest(topic).await {
            // The queues aren't looked up first, since that fails while they are being restored.
            Err(TopicError::NotFound(_)) => self.admin().delete(&delay_topic(topic)).await,
            found => found.map(drop),
        };
        match deleted {
            Err(TopicError::NotFound(_)) => Ok(()),
            deleted => deleted,
        }
    }
}
