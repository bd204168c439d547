//! Creates, changes and deletes a queue.
//!
//! Partition 0 decides whether the queue exists, and its options. The others have copies, so that they work without it.
//! A new queue is pending in partition 0 until all others have their copies, so an interrupted creation leaves no
//! queue.

use futures::FutureExt;
use futures::future::BoxFuture;
use tiebeam_wire::ClusterVersion;

use super::Queue;
use super::error::QueueError;
use super::options::{DELIVERIES_MAX, QueueOptions, lease_ms, within};
use super::source::{Source, ask_each};
use crate::catalog::TopicError;
use crate::delay::target_of;
use crate::group::GroupStart;
use crate::partition::{Change, Definition, QueueReply};
use crate::settings::Storage;

impl Queue {
    /// Creates the queue with its dead-letter topic. If the queue exists, changes the options that are set.
    ///
    /// From cluster version 4 on, a new queue inherits the unfinished dead letters of a deleted one with its name.
    ///
    /// # Errors
    /// [`QueueError`]; [`QueueError::Invalid`] for a topic in memory. After a timeout a new queue may not exist yet,
    /// and changed options may apply only in some partitions. Calling this again does the rest.
    pub fn create(&self, options: QueueOptions) -> BoxFuture<'_, Result<(), QueueError>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            let lease_ms = lease_ms(options.lease)?;
            let deliveries_max =
                options.deliveries_max.map(|max| within("limit of deliveries", max, 1..=DELIVERIES_MAX));
            let deliveries_max = deliveries_max.transpose()?;

            self.check().await?;
            let partitions = Source::of_topic(self.topics.find_latest(&self.topic).await?, &self.name);
            let first = partitions.first().ok_or_else(|| TopicError::NotFound(self.topic.to_string()))?;
            self.check_topic().await?;
            self.dead_letters().create_topic(&self.topic).await?;

            let partitions_at_end = if options.start == GroupStart::End { partitions.len() as u32 } else { 0 };
            let reply = self.propose(first, Change::Define { lease_ms, deliveries_max, partitions_at_end }).await?;
            let QueueReply::Defined(definition) = reply else { return Err(self.unexpected(first, &reply)) };
            self.copy_to_others(definition).await?;

            if !definition.is_pending {
                return Ok(());
            }
            match self.propose(first, Change::Complete { created_ms: definition.created_ms }).await? {
                QueueReply::Done => Ok(()),
                other => Err(self.unexpected(first, &other)),
            }
        })
    }

    /// Refuses a topic that can't have queues.
    async fn check_topic(&self) -> Result<(), QueueError> {
        let reason = if let Some(target) = target_of(&self.topic) {
            format!("is internal; hint: create the queue on {target}")
        } else if self.topics.config(&self.topic).await?.settings().storage == Storage::Memory {
            "is in memory, so a restart would delete the queue; hint: use a durable topic, or a group".to_owned()
        } else {
            return Ok(());
        };
        Err(QueueError::Invalid(format!("topic {} {reason}", self.topic)))
    }

    /// Copies the definition of partition 0 to the other partitions, and to those of the dead letters.
    async fn copy_to_others(&self, definition: Definition) -> Result<(), QueueError> {
        // This applies only if no deleted queue has left its state, which says which of its letters are finished.
        let start = if definition.is_pending { GroupStart::End } else { GroupStart::Beginning };
        let definition = Definition { is_pending: false, ..definition };
        let others = self.latest_sources().await?.into_iter().skip(1);
        let (letters, partitions): (Vec<_>, Vec<_>) = others.partition(Source::has_letters);
        // The letters come first, so that no job fails before their start is fixed.
        for sources in [letters, partitions] {
            let copied = ask_each(&sources, |source| self.adopt(source, definition, start).boxed()).await;
            copied.into_iter().collect::<Result<(), _>>()?;
        }
        Ok(())
    }

    /// Deletes the queue with its leases. The topic's records and the dead-letter topic stay.
    ///
    /// # Errors
    /// [`QueueError`]. Some partitions may have deleted it then; calling this again deletes the rest.
    pub fn delete(&self) -> BoxFuture<'_, Result<(), QueueError>> {
        Box::pin(async move {
            self.check().await?;
            let sources = self.latest_sources().await?;
            let Some((first, others)) = sources.split_first() else { return Err(self.not_found()) };
            // After an interrupted deletion only other partitions have the queue.
            if !self.is_in_any(std::slice::from_ref(first)).await? && !self.is_in_any(others).await? {
                return Err(self.not_found());
            }
            // Otherwise a worker would copy the definition back to the others.
            self.propose(first, Change::Delete).await?;
            let deleted = ask_each(others, |source| self.propose(source, Change::Delete).boxed()).await;
            deleted.into_iter().try_for_each(|reply| reply.map(drop))
        })
    }

    async fn is_in_any(&self, sources: &[Source]) -> Result<bool, QueueError> {
        let found = ask_each(sources, |source| source.summaries(&self.topics.inner.client).boxed()).await;
        found.into_iter().try_fold(false, |is_found, found| Ok(is_found | !found?.queues.is_empty()))
    }

    /// Makes jobs of the queue's dead letters again, and returns their number. Each has all its deliveries, and no
    /// other queue or group sees it. The letters stay in their topic; the next call sends only newer ones.
    ///
    /// # Errors
    /// [`QueueError`].
    pub fn redrive(&self) -> BoxFuture<'_, Result<u64, QueueError>> {
        Box::pin(self.change_letters(Change::Redrive))
    }

    /// Gives up the queue's present dead letters, also those of a redrive that no worker has taken yet. Returns their
    /// number. They stay in their topic until its retention deletes them.
    ///
    /// # Errors
    /// [`QueueError`].
    pub fn discard_dead_letters(&self) -> BoxFuture<'_, Result<u64, QueueError>> {
        Box::pin(async move {
            self.require(ClusterVersion::V5, "discarding the dead letters of a queue").await?;
            self.change_letters(Change::Discard).await
        })
    }

    /// Proposes `change` to each partition of the dead letters, and returns the number of letters that it has affected.
    async fn change_letters(&self, change: Change) -> Result<u64, QueueError> {
        self.check().await?;
        let definition = self.definition().await?;

        let mut count = 0;
        for source in self.latest_sources().await?.iter().filter(|source| source.has_letters()) {
            // The dead-letter topic may have been deleted and created again.
            self.adopt(source, definition, GroupStart::Beginning).await?;
            match self.propose(source, change.clone()).await? {
                QueueReply::Redriven(letters) | QueueReply::Discarded(letters) => count += letters,
                other => return Err(self.unexpected(source, &other)),
            }
        }
        Ok(count)
    }

    /// Gives the queue to a partition that was added after it.
    pub(super) async fn copy_definition_to(&self, source: &Source) -> Result<(), QueueError> {
        self.adopt(source, self.definition().await?, GroupStart::Beginning).await
    }

    pub(super) async fn definition(&self) -> Result<Definition, QueueError> {
        let sources = Source::of_topic(self.topics.find(&self.topic).await?, &self.name);
        let found = sources.first().ok_or_else(|| self.not_found())?.summaries(&self.topics.inner.client).await?;
        let definition = found.queues.first().map(|(_, queue)| queue.definition);
        definition.filter(|definition| !definition.is_pending).ok_or_else(|| self.not_found())
    }

    /// Copies `definition` to `source`. A dead-letter partition that lacks the queue begins at `letters`.
    async fn adopt(&self, source: &Source, definition: Definition, letters: GroupStart) -> Result<(), QueueError> {
        let at_end = if source.has_letters() {
            letters == GroupStart::End
        } else {
            source.partition < definition.partitions_at_end
        };
        self.propose(source, Change::Adopt { definition, at_end }).await.map(drop)
    }
}
