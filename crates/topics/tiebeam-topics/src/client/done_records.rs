//! Reads which records a consumer has finished beyond its offset, and the lags that follow from that.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::de::DeserializeOwned;

use super::{CommitError, Topics};
use crate::Offset;
use crate::catalog::PartitionMeta;
use crate::offset_ranges::OffsetRanges;
use crate::partition::{DoneQuery, Extent, decode_reply};

/// How long a partition may take to answer.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The numbers of records that are open for the consumers of one partition.
#[derive(Debug)]
pub(crate) struct Lags<'a> {
    extent: &'a Extent,
    with_done_records: BTreeMap<String, u64>,
}

impl Lags<'_> {
    /// Returns the lag of `consumer`, which has committed `offset`.
    pub(crate) fn at(&self, consumer: &str, offset: Offset) -> u64 {
        let following = self.extent.end.since(offset.max(self.extent.start));
        self.with_done_records.get(consumer).map_or(following, |open| following.min(*open))
    }

    /// Returns the lag of `consumer`. Before its first commit, all kept records count.
    pub(crate) fn of(&self, consumer: &str) -> u64 {
        let committed = self.extent.consumers.iter().find(|(name, _)| name == consumer);
        self.at(consumer, committed.map_or(Offset::ZERO, |(_, offset)| *offset))
    }
}

impl Topics {
    /// Returns the records beyond the offset of `consumer` that it has finished.
    pub(crate) async fn done_records(
        &self,
        partition: &PartitionMeta,
        consumer: &str,
    ) -> Result<OffsetRanges, CommitError> {
        self.ask_about_done(partition, &DoneQuery::Ranges { consumer: consumer.to_owned() }).await
    }

    /// Returns the number that a commit must name for the records that are read from now on.
    pub(crate) async fn generation(&self, partition: &PartitionMeta) -> Result<u64, CommitError> {
        self.ask_about_done(partition, &DoneQuery::Generation).await
    }

    /// Returns the lags in a partition that has `extent`. If it doesn't answer, done records count as open.
    pub(crate) async fn lags<'a>(&self, partition: &PartitionMeta, extent: &'a Extent) -> Lags<'a> {
        let mut lags = Lags { extent, with_done_records: BTreeMap::new() };
        if extent.consumers.iter().any(|(_, offset)| *offset < extent.end) {
            match self.ask_about_done(partition, &DoneQuery::Lags).await {
                Ok(found) => lags.with_done_records = found,
                Err(error) => tracing::debug!(group = %partition.group, %error, "lags may include done records"),
            }
        }
        lags
    }

    async fn ask_about_done<T>(&self, partition: &PartitionMeta, query: &DoneQuery) -> Result<T, CommitError>
    where
        T: DeserializeOwned + Default,
    {
        let answer = self.inner.client.query(&partition.route(), &query.encode(), TIMEOUT).await?;
        // A leader of an earlier release keeps no done records, and answers an unknown query with nothing.
        if answer.is_empty() {
            return Ok(T::default());
        }
        decode_reply(&answer).map_err(|error| CommitError::Unavailable(error.to_string()))
    }
}
