use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::future::join_all;
use futures::stream::FuturesUnordered;

use super::offline::OFFLINE;
use super::{Cursor, Start, Topics};
use crate::batch::{Record, RecordBatch};
use crate::catalog::{PartitionMeta, TopicError, TopicMeta};
use crate::fetch::leader_request::{self, LeaderRequest, PageAnswer, PageRequest};
use crate::fetch::{FETCH_WAIT_MAX, FetchClient};
use crate::partition::Watermarks;
use crate::settings::Storage;
use crate::{Offset, Position};

/// How long a replica may take to apply a record that its leader has acknowledged.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);

/// How long a page looks for a leader that answers with the records. A query and a fetch follow, which get more time.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// The least number of bytes to fetch from a partition at a time.
const FETCH_BYTES_MIN: usize = 64 * 1024;

/// A page, and for each partition the deleted offsets that it has skipped.
type PageWithLosses = (Page, BTreeMap<u32, Range<Offset>>);

/// How much to read at a time, and how long to wait for it.
#[derive(Clone, Debug)]
pub struct ReadOptions {
    /// Most records of a page. Default 1,000.
    pub records_max: usize,
    /// About how many bytes of keys and values a page has at most; one record comes whatever its size. Default 1 MiB.
    pub bytes_max: usize,
    /// How long to wait if there is nothing to read, at most 30 s. Default: not at all.
    pub wait: Duration,
}

impl Default for ReadOptions {
    fn default() -> Self {
        Self { records_max: 1_000, bytes_max: 1024 * 1024, wait: Duration::ZERO }
    }
}

/// Records of a topic, and the cursor of the next page.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// Partition and record; records of a partition are in order.
    pub records: Vec<(u32, Record)>,
    /// The cursor of the next page.
    pub next: Cursor,
}

/// Why a topic can't be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The topic can't be looked up, or there is none.
    #[error(transparent)]
    Topic(#[from] TopicError),
    /// The topic has no such partition.
    #[error("topic {topic} has no partition {partition}: it has {partitions}, counted from 0")]
    Partition {
        /// The topic that was to be read.
        topic: String,
        /// The number that the caller or its cursor has named; it is `partitions` or higher.
        partition: u32,
        /// How many there are.
        partitions: usize,
    },
    /// Partitions don't answer, and the others have nothing to read. Trying again can help.
    #[error("partition {partition} of {topic} can't be read: {reason}")]
    Unavailable {
        /// The topic that was to be read.
        topic: String,
        /// The first partition that didn't answer.
        partition: u32,
        /// The partition's error.
        reason: String,
    },
}

impl ReadError {
    /// Returns whether the same request can succeed later.
    #[must_use]
    pub const fn is_retryable(&self) -> bool {
        match self {
            Self::Topic(error) => error.is_retryable(),
            Self::Unavailable { .. } => true,
            _ => false,
        }
    }
}

impl Topics {
    /// Returns a cursor that begins at `start`, for all partitions of a topic or for `partition` alone.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn cursor<'a>(
        &'a self,
        topic: &'a str,
        start: Start,
        partition: Option<u32>,
    ) -> BoxFuture<'a, Result<Cursor, ReadError>> {
        Box::pin(async move {
            let meta = self.find(topic).await?;
            let partitions = match partition {
                None => 0..meta.partitions.len() as u32,
                Some(partition) => {
                    partition_of(&meta, partition)?;
                    partition..partition + 1
                }
            };

            let all = |offset: Offset| Cursor(partitions.clone().map(|partition| (partition, offset)).collect());
            match start {
                Start::Beginning => Ok(all(Offset::ZERO)),
                Start::Offset(offset) => Ok(all(offset)),
                Start::Cursor(mut cursor) => {
                    cursor.0.retain(|number, _| partition.is_none_or(|partition| partition == *number));
                    cursor.0.keys().try_for_each(|partition| partition_of(&meta, *partition).map(drop))?;
                    Ok(cursor)
                }
                Start::End => {
                    let ends = partitions.map(async |partition| {
                        let marks = self.watermarks_for_read(partition_of(&meta, partition)?, Offline::Skip).await;
                        let marks = marks.map_err(|reason| unavailable(topic, partition, reason))?;
                        Ok::<_, ReadError>((partition, marks.stable))
                    });
                    let ends: Result<BTreeMap<_, _>, _> = join_all(ends).await.into_iter().collect();
                    ends.map(Cursor)
                }
            }
        })
    }

    /// Reads the records from `cursor` on, up to the limits of one page. Every record that was acknowledged before is
    /// seen, unless it lies behind the first record of an open transaction.
    ///
    /// A partition that doesn't answer is left out as long as others have something to read. It doesn't delay them once
    /// it is known to be offline.
    ///
    /// If the records at the cursor were deleted, the page begins with the oldest one. That logs a warning, except at
    /// offset 0, which stands for the beginning. [`Topics::read_with_losses`] tells the caller instead.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn read<'a>(
        &'a self,
        topic: &'a str,
        cursor: &'a Cursor,
        options: &'a ReadOptions,
    ) -> BoxFuture<'a, Result<Page, ReadError>> {
        Box::pin(async move {
            let (page, lost) = self.read_with_losses(topic, cursor, options).await?;
            for (partition, offsets) in lost {
                if offsets.start > Offset::ZERO {
                    tracing::warn!(topic, partition, ?offsets, "records at the cursor were deleted unread, skipping");
                }
            }
            Ok(page)
        })
    }

    /// As [`Topics::read`], and also returns the offsets that the page skips because they were deleted, by partition.
    /// Gaps from compaction or transactions among the kept records don't count.
    ///
    /// # Errors
    /// [`ReadError`].
    pub fn read_with_losses<'a>(
        &'a self,
        topic: &'a str,
        cursor: &'a Cursor,
        options: &'a ReadOptions,
    ) -> BoxFuture<'a, Result<PageWithLosses, ReadError>> {
        Box::pin(async move {
            tiebeam_world::consume_budget().await;
            match self.read_page(topic, cursor, options, Offline::Skip).await {
                // There is nothing to delay, and the partition may be about to return.
                Err(ReadError::Unavailable { reason, .. }) if reason == OFFLINE && options.wait.is_zero() => {
                    self.read_page(topic, cursor, options, Offline::Await).await
                }
                result => result,
            }
        })
    }

    async fn watermarks_for_read(&self, partition: &PartitionMeta, offline: Offline) -> Result<Watermarks, String> {
        let asked = self.watermarks(partition);
        match offline {
            Offline::Skip => self.unless_offline(partition, asked).await.unwrap_or_else(|| Err(OFFLINE.to_owned())),
            Offline::Await => asked.await,
        }
    }

    /// Asks the leader for the watermarks together with the records. Returns `None` if that fails for any reason.
    async fn ask_for_page(&self, partition: &PartitionMeta, request: PageRequest) -> Option<PageAnswer> {
        // The request travels as a proposal. A node that has lost its files may still read.
        if !self.inner.client.may_propose() {
            return None;
        }

        let route = partition.route();
        let request = LeaderRequest::Page(request);
        let sent = self.unless_offline(partition, request.send(&self.inner.client, &route, LEADER_TIMEOUT)).await?;
        let sent = sent.inspect_err(|error| tracing::debug!(%error, "no page has come, querying the leader"));

        let page = leader_request::decode(&sent.ok()??.reply);
        if page.is_none() {
            tracing::debug!(group = %route.group, "replica has sent no page, querying the leader");
        }
        page
    }

    /// Reads the records that a partition has from a position on, within a number of bytes and of records.
    async fn read_partition(
        &self,
        topic: &TopicMeta,
        Position { partition, offset }: Position,
        limits: (usize, usize),
        offline: Offline,
    ) -> Result<Fetched, ReadError> {
        let meta = partition_of(topic, partition)?;
        let (bytes_max, records_max) = limits;
        let request = PageRequest {
            offset,
            bytes_max: bytes_max.try_into().unwrap_or(u32::MAX),
            records_max: records_max as u64,
        };

        let PageAnswer { watermarks, batches } = match self.ask_for_page(meta, request).await {
            Some(answer) => answer,
            None => {
                let watermarks = self.watermarks_for_read(meta, offline).await;
                let watermarks = watermarks.map_err(|reason| unavailable(&topic.name, partition, reason))?;
                PageAnswer { watermarks, batches: Bytes::new() }
            }
        };

        // Such a cursor is from before a restart that has emptied the topic.
        let is_outdated = offset > watermarks.end && self.settings(&topic.name).await?.storage == Storage::Memory;
        let start = watermarks.start;
        let from = if is_outdated { start } else { start.max(offset) };
        if from >= watermarks.stable {
            return Ok(Fetched { partition, start, from, records: Vec::new() });
        }

        let position = Position { partition, offset: from };
        if let Some(batches) = self.page_reader(meta, limits).decode_from_leader(batches, from).await {
            let fetched = Fetched::of(&batches, position, start, records_max);
            if !fetched.records.is_empty() {
                return Ok(fetched);
            }
        }

        let fetched = self.fetch_records(topic, position, CATCH_UP_TIMEOUT, limits).await?;
        // An empty page would tell the caller that it has seen all acknowledged records.
        if fetched.records.is_empty() && fetched.from < watermarks.stable && records_max > 0 {
            let reason = format!("the replica that answered doesn't have offset {} yet", fetched.from);
            return Err(unavailable(&topic.name, partition, reason));
        }
        Ok(Fetched { start: fetched.start.max(start), ..fetched })
    }

    /// Reads each partition's share of a page with `records_max` records.
    async fn read_shares(
        &self,
        topic: &TopicMeta,
        cursor: &Cursor,
        (bytes_max, records_max): (usize, usize),
        offline: Offline,
    ) -> Vec<Result<Fetched, ReadError>> {
        let positions = cursor.0.iter().map(|(&partition, &offset)| Position { partition, offset });
        let read = |position, records| self.read_partition(topic, position, (bytes_max, records), offline);

        // Only the partitions with records share the page. This is enough if at least half of them have some.
        let guess = records_max.div_ceil(cursor.0.len().div_ceil(2).max(1));
        let results = join_all(positions.map(|position| read(position, guess))).await;

        let filled = results.iter().flatten().filter(|fetched| !fetched.records.is_empty()).count();
        let share = records_max / filled.max(1);
        if share <= guess {
            return results;
        }

        let complete = |result: Result<Fetched, ReadError>| async move {
            let mut fetched = result?;
            if let Some(last) = fetched.records.last().filter(|_| fetched.records.len() == guess) {
                let offset = last.offset.advance(1);
                let more = read(Position { partition: fetched.partition, offset }, share - guess).await;

                // Whatever has failed or was deleted meanwhile is for the next page to report.
                if let Ok(more) = more
                    && more.start <= offset
                    && more.from >= offset
                {
                    fetched.records.extend(more.records);
                }
            }
            Ok(fetched)
        };
        join_all(results.into_iter().map(complete)).await
    }

    fn page_reader(&self, partition: &PartitionMeta, (bytes_max, records_max): (usize, usize)) -> FetchClient {
        let mut reader = self.reader(partition, bytes_max.try_into().unwrap_or(u32::MAX));
        // What the page has no room for would be decoded again for the next one.
        reader.decoded_bytes_max = reader.decoded_bytes_max.min(bytes_max);
        reader.records_wanted = records_max as u64;
        reader
    }

    /// Fetches the records from a position on, within a number of bytes and of records.
    async fn fetch_records(
        &self,
        topic: &TopicMeta,
        position: Position,
        wait: Duration,
        limits: (usize, usize),
    ) -> Result<Fetched, ReadError> {
        let (_, records_max) = limits;
        let mut reader = self.page_reader(partition_of(topic, position.partition)?, limits);
        let batches = reader.fetch_next(position.offset, wait).await;
        let batches = batches.map_err(|error| unavailable(&topic.name, position.partition, error.to_string()))?;
        Ok(Fetched::of(&batches, position, reader.trimmed().unwrap_or_default(), records_max))
    }

    /// As [`Topics::fetch_records`], but markers and aborted records don't end the wait.
    async fn await_records(
        &self,
        topic: &TopicMeta,
        Position { partition, mut offset }: Position,
        wait: Duration,
        limits: (usize, usize),
    ) -> Result<Fetched, ReadError> {
        let deadline = tiebeam_world::now() + wait.min(FETCH_WAIT_MAX);
        let mut start = Offset::ZERO;
        loop {
            let left = deadline.since(tiebeam_world::now());
            let fetched = self.fetch_records(topic, Position { partition, offset }, left, limits).await?;
            start = start.max(fetched.start);
            if !fetched.records.is_empty() || fetched.from <= offset {
                return Ok(Fetched { start, ..fetched });
            }
            offset = fetched.from;
        }
    }

    fn read_page<'a>(
        &'a self,
        topic: &'a str,
        cursor: &'a Cursor,
        options: &'a ReadOptions,
        offline: Offline,
    ) -> BoxFuture<'a, Result<PageWithLosses, ReadError>> {
        Box::pin(async move {
            let meta = self.find(topic).await?;
            cursor.0.keys().try_for_each(|partition| partition_of(&meta, *partition).map(drop))?;

            let bytes_max = (options.bytes_max / cursor.0.len().max(1)).max(FETCH_BYTES_MIN);
            let limits = (bytes_max, options.records_max);
            let available = self.read_shares(&meta, cursor, limits, offline).await;

            // The cursor skips deleted records also if no record follows them yet.
            let mut next = cursor.clone();
            let mut lost = BTreeMap::new();
            let mut found = Vec::new();
            let mut failed = None;
            for result in available {
                match result {
                    Ok(Fetched { partition, start, from, records }) => {
                        lost.extend(deleted_at(cursor, partition, start));
                        next.0.insert(partition, from);
                        if !records.is_empty() {
                            found.push((partition, records));
                        }
                    }
                    Err(error) => failed = failed.or(Some(error)),
                }
            }

            if found.is_empty() && !options.wait.is_zero() {
                let mut polls = FuturesUnordered::new();
                for (&partition, &offset) in &next.0 {
                    polls.push(self.await_records(&meta, Position { partition, offset }, options.wait, limits));
                }
                while let Some(result) = polls.next().await {
                    match result {
                        Ok(fetched) if fetched.records.is_empty() => {}
                        Ok(Fetched { partition, start, records, .. }) => {
                            lost.extend(deleted_at(cursor, partition, start));
                            found.push((partition, records));
                            break;
                        }
                        Err(error) => failed = failed.or(Some(error)),
                    }
                }
            }

            match failed {
                Some(error) if found.is_empty() => Err(error),
                _ => Ok((page(found, &next, options), lost)),
            }
        })
    }
}

/// What a read does with a partition that is known to be offline.
#[derive(Clone, Copy)]
enum Offline {
    Skip,
    Await,
}

/// The records that a replica returned.
struct Fetched {
    partition: u32,
    /// The records before this offset are known to be deleted.
    start: Offset,
    /// The requested offset, or a later one if there is no record before that.
    from: Offset,
    records: Vec<Record>,
}

impl Fetched {
    /// Takes up to `records_max` records of `batches` from a position on, in a partition that begins at `start`.
    fn of(
        batches: &[RecordBatch],
        Position { partition, offset }: Position,
        start: Offset,
        records_max: usize,
    ) -> Self {
        let mut records =
            batches.iter().flat_map(RecordBatch::records).skip_while(|record| record.offset < offset).peekable();
        let mut from = start.max(offset);
        if records.peek().is_none() {
            from = batches.last().map_or(from, RecordBatch::end_offset);
        }

        // A batch may have many more records than fit into the page.
        Self { partition, start, from, records: records.take(records_max).collect() }
    }
}

/// Returns the offsets from `cursor` to the `start` of a partition, if there are any.
fn deleted_at(cursor: &Cursor, partition: u32, start: Offset) -> Option<(u32, Range<Offset>)> {
    let offset = *cursor.0.get(&partition)?;
    (offset < start).then_some((partition, offset..start))
}

/// Makes a page with an equal share of records from each partition, and moves the cursor past them.
fn page(mut found: Vec<(u32, Vec<Record>)>, cursor: &Cursor, options: &ReadOptions) -> Page {
    let mut page = Page { records: Vec::new(), next: cursor.clone() };
    let share = (options.records_max / found.len().max(1)).max(1);

    // Begins with a random partition, since a page that is full early leaves the last ones out.
    let first = (tiebeam_world::random() % found.len().max(1) as u64) as usize;
    found.rotate_left(first);

    let mut bytes = 0;

    for (partition, records) in found {
        for record in records.into_iter().take(share) {
            bytes += [&record.key, &record.value].into_iter().flatten().map(|field| field.len()).sum::<usize>();
            if page.records.len() >= options.records_max.max(1) || bytes > options.bytes_max && !page.records.is_empty()
            {
                return page;
            }

            page.next.0.insert(partition, record.offset.advance(1));
            page.records.push((partition, record));
        }
    }
    page
}

fn partition_of(topic: &TopicMeta, partition: u32) -> Result<&PartitionMeta, ReadError> {
    let partitions = &topic.partitions;
    let topic = &topic.name;
    let missing = || ReadError::Partition { topic: topic.clone(), partition, partitions: partitions.len() };
    partitions.get(partition as usize).ok_or_else(missing)
}

fn unavailable(topic: &str, partition: u32, reason: String) -> ReadError {
    ReadError::Unavailable { topic: topic.to_owned(), partition, reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(partition: u32, records: u64, bytes: usize) -> (u32, Vec<Record>) {
        let record = |n| Record { offset: Offset::ZERO.advance(n), ..Record::new(vec![0; bytes]) };
        (partition, (0..records).map(record).collect())
    }

    fn cursor(partitions: u32) -> Cursor {
        Cursor((0..partitions).map(|partition| (partition, Offset::ZERO)).collect())
    }

    /// Fails if a busy partition could keep the others out of a page, or if the cursor skipped a record that is not in
    /// it.
    #[test]
    fn partitions_share_a_page_and_the_cursor_follows() {
        let options = ReadOptions { records_max: 10, ..ReadOptions::default() };
        let page = page(vec![found(0, 100, 1), found(2, 100, 1)], &cursor(3), &options);
        assert_eq!(page.records.len(), 10);
        assert_eq!(page.next.to_string(), "0:5,1:0,2:5");
    }

    #[test]
    fn page_keeps_to_its_byte_limit_but_has_at_least_one_record() {
        let options = ReadOptions { bytes_max: 100, ..ReadOptions::default() };
        assert_eq!(page(vec![found(0, 3, 1_000)], &cursor(1), &options).next.to_string(), "0:1");
        assert_eq!(page(vec![found(0, 9, 40)], &cursor(1), &options).next.to_string(), "0:2");
        assert_eq!(page(Vec::new(), &cursor(1), &options).next, cursor(1));
    }
}
