//! Deletes records so that their partition notes the losses of its readers, and asks for those losses.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use futures::future::{BoxFuture, join, join_all, try_join};
use serde::de::DeserializeOwned;
use tiebeam_wire::ClusterVersion;

use super::Topics;
use super::offline::OFFLINE;
use crate::Offset;
use crate::batch::RecordBatch;
use crate::catalog::{PartitionMeta, TopicError, TopicMeta};
use crate::loss::{Loss, Reader, ReaderKind, Readers};
use crate::partition::{LossCommand, LossQuery, Positions, TrimReply, decode_reply};

/// How long a partition or the key store may take to answer.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the search for gaps may delay a deletion. Offsets that it hasn't reached count as records.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(5);

/// The number of gaps at which that search ends, since they all enter the log.
const GAPS_MAX: usize = 10_000;

/// About how many bytes that search reads at a time.
const FETCH_BYTES: u32 = 256 * 1024;

/// How long that search waits for a replica that lags behind, or for an open transaction.
const FETCH_WAIT: Duration = Duration::from_secs(1);

/// The losses in a partition, if it has answered.
type PartitionLosses = Option<Vec<Loss>>;

impl Topics {
    /// Returns the records of `topic` that were deleted before a reader had finished them, by partition and reader.
    /// The losses of a reader stay until it is deleted.
    ///
    /// # Errors
    /// [`TopicError`] if the topic can't be found. Partitions that don't answer are left out.
    pub fn losses<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Result<Vec<Loss>, TopicError>> {
        Box::pin(async move { Ok(self.losses_by_partition(topic).await?.into_iter().flatten().flatten().collect()) })
    }

    /// As [`Topics::losses`], with `None` for each partition that doesn't answer.
    #[doc(hidden)]
    pub fn losses_by_partition<'a>(
        &'a self,
        topic: &'a str,
    ) -> BoxFuture<'a, Result<Vec<PartitionLosses>, TopicError>> {
        Box::pin(async move {
            let meta = self.find(topic).await?;
            let mut queries = Vec::new();
            for (partition, at) in (0..).zip(&meta.partitions) {
                queries.push(self.ask_about_losses::<Vec<Loss>>(at, LossQuery::Losses { partition }));
            }
            Ok(join_all(queries).await.into_iter().map(Result::ok).collect())
        })
    }

    /// Finds the readers that have a position in any partition of `topic`, the groups that have members, and the routes
    /// and bridges that have it as a source.
    #[doc(hidden)]
    pub fn readers<'a>(&'a self, topic: &'a TopicMeta) -> BoxFuture<'a, Readers> {
        Box::pin(async move {
            let ask = |partition| self.ask_about_losses::<Positions>(partition, LossQuery::Positions);
            let groups = try_join(self.group_members(&topic.name), self.inner.coordinator.declared_groups(&topic.name));
            let groups = tiebeam_world::timeout(QUERY_TIMEOUT, groups);
            let (answers, groups) = join(join_all(topic.partitions.iter().map(ask)), groups).await;

            let mut readers = Readers::default();
            for answer in answers {
                match answer {
                    Ok(positions) => readers.known.extend(positions.readers.into_keys()),
                    Err(_) => readers.is_partial = true,
                }
            }

            match groups {
                Ok(Ok((members, declared))) => {
                    let groups = members.iter().map(|(group, _)| group).chain(&declared);
                    readers.known.extend(groups.map(|group| Reader::group(group)));
                }
                _ => readers.is_partial = true,
            }

            // Dead letters wait for a redrive, which has no position before it is requested.
            if topic.name.ends_with(".dead-letter") && readers.known.is_empty() {
                readers.known.insert(Reader { kind: ReaderKind::Redrive, name: topic.name.clone() });
            }
            readers
        })
    }

    /// As [`Topics::delete_records`], for records that readers may still need. From cluster version 4 on, the partition
    /// notes the losses of its own readers and of `readers`. It doesn't wait for a backup.
    ///
    /// # Errors
    /// A human-readable message, if there was no answer in time.
    #[doc(hidden)]
    pub fn delete_and_note_losses<'a>(
        &'a self,
        partition: &'a PartitionMeta,
        before: Offset,
        readers: &'a Readers,
        timeout: Duration,
    ) -> BoxFuture<'a, Result<Offset, String>> {
        Box::pin(async move {
            if self.cluster_version(timeout).await? < ClusterVersion::V4 {
                return self.delete_at_once(partition, before, timeout).await;
            }
            let positions: Positions = self.ask_about_losses(partition, LossQuery::Positions).await?;
            let mut readers = readers.known.clone();
            readers.retain(|reader| !positions.readers.contains_key(reader));
            let mut offsets: BTreeSet<Offset> = positions.readers.into_values().collect();
            if !readers.is_empty() {
                offsets.insert(positions.start);
            }
            let gaps = self.find_gaps(partition, &offsets, before).await;
            let command = LossCommand::Delete { before, readers, gaps }.encode();
            let reply: TrimReply = self.propose(partition, command, timeout).await?;
            Ok(reply.start)
        })
    }

    /// Notes that a redrive can't send `reader` its letter at `offset`. Does nothing before cluster version 4.
    pub(crate) fn note_skipped_letter<'a>(
        &'a self,
        partition: &'a PartitionMeta,
        reader: &'a str,
        offset: Offset,
    ) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            if self.cluster_version(QUERY_TIMEOUT).await? < ClusterVersion::V4 {
                return Ok(());
            }
            let reader = Reader { kind: ReaderKind::Redrive, name: reader.to_owned() };
            let command = LossCommand::Skipped { reader, offset }.encode();
            self.propose::<TrimReply>(partition, command, QUERY_TIMEOUT).await.map(drop)
        })
    }

    /// Returns offsets between the `positions` of readers and `before` that have no record for them, because of
    /// compaction or transactions.
    async fn find_gaps(
        &self,
        partition: &PartitionMeta,
        positions: &BTreeSet<Offset>,
        mut before: Offset,
    ) -> Vec<Range<Offset>> {
        let mut gaps = Vec::new();
        let search = async {
            // The readers that may have lost nothing come first, so that no limit ends the search before them.
            for position in positions.range(..before).rev() {
                self.add_gaps(partition, *position..before, &mut gaps).await;
                before = *position;
            }
        };
        // A slow replica must not keep retention from freeing the disks.
        let _ = tiebeam_world::timeout(SEARCH_TIMEOUT, search).await;
        gaps.truncate(GAPS_MAX);
        gaps.sort_by_key(|gap| gap.start);
        gaps
    }

    /// Adds the gaps within `offsets`. It ends at a fetch without any, so that an abandoned group doesn't make the
    /// cluster read all records of an ordinary topic.
    async fn add_gaps(&self, partition: &PartitionMeta, offsets: Range<Offset>, gaps: &mut Vec<Range<Offset>>) {
        let mut reader = self.reader(partition, FETCH_BYTES);
        let mut next = offsets.start;
        while next < offsets.end && gaps.len() < GAPS_MAX {
            let Ok(batches) = reader.fetch_next(next, FETCH_WAIT).await else { return };
            let end = batches.last().map_or(next, RecordBatch::end_offset).min(offsets.end);
            let found = gaps_within(next..end, &batches);
            if found.is_empty() {
                return;
            }
            gaps.extend(found);
            next = end;
        }
    }

    /// Returns the default if the leader is of an earlier release, which answers an unknown query with nothing.
    async fn ask_about_losses<T>(&self, partition: &PartitionMeta, query: LossQuery) -> Result<T, String>
    where
        T: DeserializeOwned + Default,
    {
        let route = partition.route();
        let query = query.encode();
        let answer = self.unless_offline(partition, self.inner.client.query(&route, &query, QUERY_TIMEOUT)).await;
        let answer = answer.ok_or(OFFLINE)?.map_err(|error| error.to_string())?;
        if answer.is_empty() { Ok(T::default()) } else { decode_reply(&answer).map_err(|error| error.to_string()) }
    }
}

/// Returns the parts of `offsets` at which `batches` have no record.
fn gaps_within(offsets: Range<Offset>, batches: &[RecordBatch]) -> Vec<Range<Offset>> {
    let records = batches.iter().flat_map(RecordBatch::records).map(|record| record.offset);
    let mut gaps = Vec::new();
    let mut expected = offsets.start;
    for offset in records.filter(|offset| offsets.contains(offset)).chain([offsets.end]) {
        if offset > expected {
            gaps.push(expected..offset);
        }
        expected = offset.advance(1);
    }
    gaps
}
