//! Reads the records of jobs, and passes the offsets that have none.

use tiebeam_world::error_chain;

use super::Queue;
use super::error::QueueError;
use super::source::Source;
use crate::Offset;
use crate::batch::Record;
use crate::fetch::record_cache::FETCH_BYTES;
use crate::group::{VALUE_OMITTED_HEADER, dead_letter};
use crate::partition::Change;

/// The result of reading the record of a job.
pub(super) enum Found {
    Record(Record),
    /// The queue has no record before this offset.
    Gap(Offset),
}

impl Source {
    /// Returns a record of this partition as a worker gets it, and its partition in the queue's topic.
    pub(super) fn original(&self, record: Record) -> (u32, Record) {
        if self.has_letters() { dead_letter::original(record) } else { (self.partition, record) }
    }
}

impl Queue {
    /// Reads the record at `offset`. If there is none, the partition skips it and all that are missing after it.
    pub(super) async fn read_or_skip(&self, source: &Source, offset: Offset) -> Result<Found, QueueError> {
        let found = self.read(source, offset).await?;
        if let Found::Gap(to) = found {
            tracing::debug!(queue = ?self, partition = source.partition, %offset, %to, "no jobs there, skipping");
            self.propose(source, Change::Skip(offset..to)).await?;
        }
        Ok(found)
    }

    /// Returns the timestamp of the first record at or after `offset`; `None` if it has none or can't be read.
    pub(super) async fn first_timestamp_ms(&self, source: &Source, offset: Offset) -> Option<i64> {
        let mut reader = self.topics.reader(&source.meta, 1);
        let fetched = self.topics.inner.queues.records.covering(&mut reader, offset).await.ok()?;
        fetched.starting_at(offset).first().map(|record| record.timestamp_ms).filter(|at_ms| *at_ms > 0)
    }

    async fn read(&self, source: &Source, offset: Offset) -> Result<Found, QueueError> {
        let mut reader = self.topics.reader(&source.meta, FETCH_BYTES);
        let fetched = self.topics.inner.queues.records.covering(&mut reader, offset).await;
        let fetched = fetched.map_err(|reason| source.unavailable(reason))?;
        let letters = source.has_letters().then(|| self.dead_letters());
        // A consumer group with the queue's name has the same dead-letter topic.
        let is_job = |record: &&Record| letters.as_ref().is_none_or(|letters| letters.contains(record));
        match fetched.starting_at(offset).iter().find(is_job) {
            Some(record) if record.offset > offset => Ok(Found::Gap(record.offset)),
            Some(letter) if source.has_letters() && letter.header(VALUE_OMITTED_HEADER).is_some() => {
                let complete = dead_letter::with_original_value(&self.topics, &source.meta, letter.clone()).await;
                let complete = complete.map_err(|error| source.unavailable(error_chain(&error)))?;
                Ok(complete.map_or(Found::Gap(offset.advance(1)), Found::Record))
            }
            Some(record) => Ok(Found::Record(record.clone())),
            None => Ok(Found::Gap(fetched.to)),
        }
    }
}
