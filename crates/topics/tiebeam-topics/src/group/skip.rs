//! Makes a dead letter of a record at an operator's request.
//!
//! The member that has the record takes no part, so this also works while there is none. A member finds the record
//! among the done ones of the partition when it next asks.

use std::time::Duration;

use futures::future::BoxFuture;
use tiebeam_wire::ClusterVersion;

use super::dead_letter::dead_letter_topic;
use super::delivery::Delivery;
use super::letters::DeadLetters;
use crate::batch::Record;
use crate::catalog::{PartitionMeta, TopicError};
use crate::partition::{CommitDone, CommitReply};
use crate::{Cursor, GroupError, Offset, Position, ReadError, ReadOptions, Topics};

/// How long each step may take.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The number of attempts to note the record while a member moves the group's offset.
const ATTEMPTS: u32 = 5;

/// The error in the dead letter.
const REASON: &str = "an operator has skipped the record";

impl Topics {
    /// Makes a dead letter of a record that waits in a group, so that the later records of its key continue. A member
    /// notices this within seconds; an attempt that it begins until then may still succeed.
    ///
    /// `dead_letters` is the group's [`ConsumeOptions::dead_letter_topic`](super::ConsumeOptions::dead_letter_topic).
    ///
    /// # Errors
    /// [`GroupError`]; [`GroupError::NotSkipped`] if the record doesn't wait. After an error that allows a retry, the
    /// letter may be stored although the record still waits.
    pub fn skip_record<'a>(
        &'a self,
        topic: &'a str,
        group: &'a str,
        position: Position,
        dead_letters: Option<&'a str>,
    ) -> BoxFuture<'a, Result<(), GroupError>> {
        Box::pin(async move {
            self.group(topic, group).await?;
            let name = dead_letters.map_or_else(|| dead_letter_topic(topic, group), str::to_owned);
            self.check_may_write(&name)?;

            let version =
                self.cluster_version(TIMEOUT).await.map_err(|reason| TopicError::Unavailable(reason.into()))?;
            version.require(ClusterVersion::V5, "skipping a record")?;

            let meta = self.find_latest(topic).await?;
            let Position { partition, .. } = position;
            let partitions = meta.partitions.len();
            let missing = ReadError::Partition { topic: topic.to_owned(), partition, partitions };
            let stored_in = meta.partitions.get(partition as usize).ok_or(missing)?;

            let skip = Skip { topics: self, topic, group, position, stored_in };
            skip.run(self.dead_letters(&name, group)).await
        })
    }
}

struct Skip<'a> {
    topics: &'a Topics,
    topic: &'a str,
    group: &'a str,
    position: Position,
    stored_in: &'a PartitionMeta,
}

impl Skip<'_> {
    async fn run(&self, letters: DeadLetters) -> Result<(), GroupError> {
        self.check_reader().await?;
        let generation = self.topics.generation(self.stored_in).await.map_err(|error| self.unavailable(&error))?;
        let committed = self.check_open().await?;
        let delivery = Delivery { record: self.read().await?, partition: self.position.partition, attempt: 0 };

        // The letter comes first, so that an interruption loses nothing.
        let published = tiebeam_world::timeout(TIMEOUT, letters.publish(self.topic, &delivery, REASON)).await;
        published.map_err(|_| TopicError::Unavailable(format!("{} takes no dead letter", letters.name).into()))?;
        letters.mark_topic().await;

        self.note_as_done(generation, committed).await
    }

    /// Refuses the readers that would get the record all the same.
    async fn check_reader(&self) -> Result<(), GroupError> {
        let has_state = self.topics.has_state(self.stored_in, self.group).await;
        if has_state.map_err(|error| self.unavailable(&error))? {
            return Err(self.refusal("it keeps state, so it finishes records in order"));
        }
        if self.topics.inner.coordinator.has_announced_members(self.topic, self.group).await? {
            return Err(self.refusal("its members are Kafka's clients; hint: stop them, and run tiebeam group reset"));
        }
        Ok(())
    }

    /// Returns the group's offset, unless the group has finished the record.
    async fn check_open(&self) -> Result<Offset, GroupError> {
        let committed = self.topics.committed_offset(self.stored_in, self.group).await;
        let committed = committed.map_err(|reason| self.unavailable(&reason))?.unwrap_or_default();
        let done = self.topics.done_records(self.stored_in, self.group).await;
        let done = done.map_err(|error| self.unavailable(&error))?;

        if self.position.offset < committed || done.contains(self.position.offset) {
            return Err(self.refusal("it has finished that record"));
        }
        Ok(committed)
    }

    async fn read(&self) -> Result<Record, GroupError> {
        let Position { partition, offset } = self.position;
        let extent = self.topics.extent(self.stored_in).await.map_err(|reason| self.unavailable(&reason))?;

        if (extent.start..extent.end).contains(&offset) {
            let options = ReadOptions { records_max: 1, ..ReadOptions::default() };
            let mut page = self.topics.read(self.topic, &Cursor([(partition, offset)].into()), &options).await?;
            if let Some((_, record)) = page.records.pop().filter(|(_, record)| record.offset == offset) {
                return Ok(record);
            }
        }
        Err(self.refusal("there is no record at that offset"))
    }

    /// Leaves the group's offset as it is, since a member's next commit would otherwise conflict.
    async fn note_as_done(&self, generation: u64, mut committed: Offset) -> Result<(), GroupError> {
        let Position { partition, offset } = self.position;
        let topic = self.topic.to_owned();

        for _ in 0..ATTEMPTS {
            let done = (offset..offset.advance(1)).into();
            let consumer = self.group.to_owned();
            let command = CommitDone { consumer, generation, expected: committed, next: committed, done };
            let reply = self.topics.propose(self.stored_in, command.encode(), TIMEOUT).await;
            match reply.map_err(|reason| self.unavailable(&reason))? {
                CommitReply::Committed => return Ok(()),
                CommitReply::Conflict { offset } => committed = offset,
                CommitReply::Invalid { reason } => return Err(GroupError::Partition { topic, partition, reason }),
            }
        }
        Err(GroupError::Conflict { topic, partition, offset: committed })
    }

    fn refusal(&self, reason: &'static str) -> GroupError {
        GroupError::NotSkipped { group: self.group.to_owned(), position: self.position, reason }
    }

    fn unavailable(&self, reason: &dyn std::fmt::Display) -> GroupError {
        let Position { partition, .. } = self.position;
        GroupError::Unavailable { topic: self.topic.to_owned(), partition, reason: reason.to_string() }
    }
}
