//! Copies a topic to a sink.

use std::sync::Arc;
use std::time::Duration;

use futures::future::try_join_all;
use tiebeam_kv_client::{Epoch, EpochCause};
use tiebeam_topics::batch::{BATCH_HEADER_BYTES, Record};
use tiebeam_topics::catalog::{PartitionMeta, TopicMeta};
use tiebeam_topics::schema::{EncodedPart, RecordPart};
use tiebeam_topics::{Cursor, Offset, Page, ReadOptions};
use tiebeam_wire::ClusterVersion;
use tiebeam_world::lock;
use tokio::sync::{mpsc, watch};

use crate::context::{BridgeContext, group};
use crate::error::BridgeError;
use crate::exports::Resend;
use crate::retries::Step;
use crate::sink::{Origin, Outbound, Rejection, Sink};

/// The records of one read. The number is high because records that were fetched beyond it are fetched again.
const PAGE: ReadOptions = ReadOptions { records_max: 20_000, bytes_max: 4 * 1024 * 1024, wait: Duration::from_secs(1) };

/// The most records of one write. Offsets are committed without delay once that many were written.
const WRITE_RECORDS_MAX: usize = 2_000;

/// The least time from a small page to the next read. Each read costs the cores several requests for each partition.
const LINGER: Duration = Duration::from_millis(50);

/// How long an offset may wait for later ones, with which it shares a commit.
const COMMIT_DELAY: Duration = Duration::from_millis(200);

/// How long a partition may take to store an offset.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(20);

/// Writes the committed records of `topic` to `sink` until the bridge is stopped, each at least once and in the order
/// of its partition. Rejected records become dead letters, which a redrive writes to `sink` too.
/// The bridge's [`group`] holds the position.
///
/// # Errors
/// If the sink or the topic fails, or the topic was deleted.
pub async fn export(context: &BridgeContext, topic: &str, sink: &dyn Sink) -> Result<(), BridgeError> {
    let found = context.topics.find_latest(topic).await;
    let incarnation = incarnation(&found.map_err(|error| BridgeError::new("topic can't be read", &error))?);
    let epoch = context.kv.epoch().await.map_err(|error| BridgeError::new("epoch can't be read", &error))?;
    let recovery = last_recovery(epoch);
    let export = Export { context, topic: topic.into(), group: group(&context.name), incarnation, recovery };

    let (pages, read) = mpsc::channel(1);
    let (written, to_commit) = mpsc::channel(1);
    let (end, ended) = watch::channel(());
    // Reading the next page and committing the last one don't hold up the sink. Each step ends after the one before,
    // so that the offsets of all written records are committed, also after an error.
    let write = async {
        let result = export.write_all(sink, read, written).await;
        drop(end);
        result
    };
    let (read, written, committed) = tokio::join!(export.read_all(pages, ended), write, export.commit_all(to_commit));
    written.and(committed).and(read)
}

/// Raft groups are never used again, so the first one identifies this incarnation of the topic.
fn incarnation(topic: &TopicMeta) -> u64 {
    topic.partitions.first().map_or(0, |partition| partition.group.0)
}

fn last_recovery(epoch: Option<Epoch>) -> u64 {
    epoch.filter(|epoch| epoch.cause == EpochCause::Recovery).map_or(0, |epoch| epoch.number)
}

/// Returns the [`Origin::incarnation`]. After a recovery, new records may have the offsets of lost ones, which a sink
/// has written.
const fn for_sink(incarnation: u64, recovery: u64) -> u64 {
    incarnation ^ recovery.rotate_left(32)
}

struct Export<'a> {
    context: &'a BridgeContext,
    topic: Arc<str>,
    group: String,
    incarnation: u64,
    /// The epoch of the last recovery, or 0.
    recovery: u64,
}

/// Records that were written.
struct Span {
    from: Cursor,
    to: Cursor,
    records: usize,
}

/// A write that has failed after its first `done` records.
struct WriteFailure {
    done: usize,
    error: BridgeError,
}

impl Span {
    /// Returns the span of the first `records` of a page that begins at `from`.
    fn of(from: Cursor, records: &[Outbound]) -> Self {
        let mut to = from.clone();
        for Outbound { origin, record } in records {
            to.0.extend(origin.as_ref().map(|origin| (origin.partition, record.offset.advance(1))));
        }
        Self { from, to, records: records.len() }
    }

    fn extend(&mut self, later: Self) {
        for (partition, offset) in later.from.0 {
            self.from.0.entry(partition).or_insert(offset);
        }
        self.to = later.to;
        self.records += later.records;
    }
}

/// Divides a page that begins at `from` into those of single writes, and returns each with its beginning.
fn split(mut from: Cursor, page: Page) -> Vec<(Cursor, Page)> {
    let mut records = page.records.into_iter();
    let mut parts = Vec::new();
    while records.len() > WRITE_RECORDS_MAX {
        let records: Vec<_> = records.by_ref().take(WRITE_RECORDS_MAX).collect();
        let mut next = from.clone();
        next.0.extend(records.iter().map(|(partition, record)| (*partition, record.offset.advance(1))));
        parts.push((std::mem::replace(&mut from, next.clone()), Page { records, next }));
    }

    if from != page.next {
        parts.push((from, Page { records: records.collect(), next: page.next }));
    }
    parts
}

/// Returns whether a page has records, but so few that no partition has a backlog. One that has fills its share of the
/// page.
fn is_small(page: &Page) -> bool {
    let share = PAGE.bytes_max / page.next.0.len().max(1);
    let bytes: usize = page.records.iter().map(|(_, record)| size(record)).sum();
    (1..WRITE_RECORDS_MAX).contains(&page.records.len()) && bytes < share / 4
}

/// Returns about how many bytes a record takes of a fetch, if it has a batch of its own.
fn size(record: &Record) -> usize {
    let mut bytes = BATCH_HEADER_BYTES + record.headers.iter().map(|header| header.key.len()).sum::<usize>();
    let values = record.headers.iter().map(|header| &header.value);
    for field in values.chain([&record.key, &record.value]).flatten() {
        bytes += field.len();
    }
    bytes
}

impl Export<'_> {
    async fn partitions(&self) -> Result<Vec<PartitionMeta>, BridgeError> {
        match self.context.topics.find(&self.topic).await {
            Ok(topic) if incarnation(&topic) == self.incarnation => Ok(topic.partitions),
            Ok(_) => Err(BridgeError(format!("topic {} was deleted and created again", self.topic))),
            Err(error) => Err(BridgeError::new("topic can't be read", &error)),
        }
    }

    async fn read_all(
        &self,
        pages: mpsc::Sender<(Cursor, Page)>,
        mut ended: watch::Receiver<()>,
    ) -> Result<(), BridgeError> {
        let mut cursor = Cursor::default();
        loop {
            let page = tokio::select! {
                _ = ended.changed() => return Ok(()),
                page = self.read(&mut cursor) => page?,
            };

            let next_read = is_small(&page).then(|| tiebeam_world::now() + LINGER);
            let from = std::mem::replace(&mut cursor, page.next.clone());
            for part in split(from, page) {
                if pages.send(part).await.is_err() {
                    return Ok(());
                }
            }
            if let Some(next_read) = next_read {
                tiebeam_world::sleep_until(next_read).await;
            }
        }
    }

    /// Adds the partitions that `cursor` lacks, and reads from there.
    async fn read(&self, cursor: &mut Cursor) -> Result<Page, BridgeError> {
        let topics = &self.context.topics;
        let partitions = self.partitions().await?;
        let new = (0..).zip(&partitions).skip(cursor.0.len()).map(async |(number, partition)| {
            let offset = topics.committed_offset(partition, &self.group).await;
            let failed = |reason| BridgeError(format!("partition {number} of {} doesn't answer: {reason}", self.topic));
            match offset.map_err(failed)? {
                Some(offset) => Ok::<_, BridgeError>((number, offset)),
                None => Ok((number, topics.watermarks(partition).await.map_err(failed)?.start)),
            }
        });
        let new: Vec<_> = new.collect();
        let new = try_join_all(new).await?;
        if !new.is_empty() {
            tracing::debug!(
                bridge = self.context.name,
                topic = &*self.topic,
                offsets = ?new,
                "export begins to read partitions"
            );
        }
        cursor.0.extend(new);

        let page = topics.read(&self.topic, cursor, &PAGE).await;
        let page = page.map_err(|error| BridgeError::new("topic can't be read", &error))?;
        if last_recovery(self.context.kv.known_epoch()) > self.recovery {
            return Err(BridgeError("the cluster was recovered, so the position is read again".to_owned()));
        }
        self.report_deleted(&partitions, cursor, &page).await?;
        Ok(page)
    }

    /// Leaves a dead letter without a value for each partition in which `page` has skipped deleted records. From
    /// cluster version 4 on, the partition reports them itself, as for all its readers.
    async fn report_deleted(
        &self,
        partitions: &[PartitionMeta],
        from: &Cursor,
        page: &Page,
    ) -> Result<(), BridgeError> {
        if self.context.topics.cluster_version(COMMIT_TIMEOUT).await.map_err(BridgeError)? >= ClusterVersion::V4 {
            return Ok(());
        }

        let mut firsts = page.next.0.clone();
        firsts.extend(page.records.iter().rev().map(|(number, record)| (*number, record.offset)));
        // Compaction and transactions leave gaps too.
        for ((number, offset), partition) in from.0.iter().zip(partitions) {
            let Some(first) = firsts.get(number).filter(|first| *first > offset) else { continue };
            let marks = self.context.topics.watermarks(partition).await;
            let start =
                marks.map_err(|reason| BridgeError(format!("topic can't be read: {reason}")))?.start.min(*first);

            if start > *offset {
                let reason =
                    format!("{} records from here on were deleted before they were copied", start.since(*offset));
                let notice = Record { offset: *offset, timestamp_ms: -1, ..Record::default() };
                self.context.dead_letter(&self.topic, *number, notice, &reason).await;
            }
        }
        Ok(())
    }

    async fn write_all(
        &self,
        sink: &dyn Sink,
        mut pages: mpsc::Receiver<(Cursor, Page)>,
        written: mpsc::Sender<Span>,
    ) -> Result<(), BridgeError> {
        let mut broken = sink.broken();
        let mut resends = self.context.progress.exports.register(&self.topic);
        loop {
            let page = tokio::select! {
                biased;
                () = self.context.stopped() => None,
                error = &mut broken => return Err(error),
                Some(Resend { records, done }) = resends.recv() => {
                    self.write(sink, &records).await.map_err(|failure| failure.error)?;
                    // An error means that the run is ending.
                    let _ = done.send(());
                    continue;
                }
                page = pages.recv() => page,
            };

            let Some((from, Page { records, next })) = page else { return Ok(()) };
            let span = Span { from, to: next, records: records.len() };
            let incarnation = for_sink(self.incarnation, self.recovery);
            let outbound = records.into_iter().map(|(partition, record)| {
                let origin = Origin { topic: Arc::clone(&self.topic), incarnation, partition };
                Outbound { origin: Some(origin), record }
            });

            let outbound: Vec<_> = outbound.collect();
            if let Err(WriteFailure { done, error }) = self.write(sink, &outbound).await {
                // An error means that no commit succeeds. The next run on this node skips these records all the same.
                let _ = written.send(Span::of(span.from, &outbound[..done])).await;
                return Err(error);
            }
            if written.send(span).await.is_err() {
                return Ok(());
            }
        }
    }

    async fn write(&self, sink: &dyn Sink, records: &[Outbound]) -> Result<(), WriteFailure> {
        let retries = &self.context.progress.retries;
        let mut done = 0;
        let mut last = &records[..0];
        while done < records.len() {
            let step = lock(retries).next_step(&records[done..], last);
            match step {
                Step::Skip(count) => {
                    let bridge = &self.context.name;
                    tracing::debug!(
                        bridge,
                        topic = &*self.topic,
                        count,
                        "skipping records that a failed run has written"
                    );
                    done += count;
                }
                Step::Write(count) => {
                    last = &records[done..done + count.min(WRITE_RECORDS_MAX)];
                    let written = self.write_first(sink, last).await;
                    if written.is_err() {
                        tracing::debug!(
                            bridge = self.context.name,
                            topic = &*self.topic,
                            count = last.len(),
                            first_offset = %last[0].record.offset,
                            "write failed, so the next run repeats its records in smaller parts"
                        );
                        lock(retries).note_failure(&records[..done], last);
                    }
                    done += written.map_err(|error| WriteFailure { done, error })?;
                }
            }
        }

        lock(retries).forget(records);
        Ok(())
    }

    /// Writes as many of `records` as can be decoded at once, and returns their number.
    async fn write_first(&self, sink: &dyn Sink, records: &[Outbound]) -> Result<usize, BridgeError> {
        let decoded = if sink.needs_json() { Some(self.decode(records).await?) } else { None };
        let written = decoded.as_deref().unwrap_or(records);
        let rejections = sink.write(written).await?;
        self.settle(&records[..written.len()], rejections).await;
        Ok(written.len())
    }

    /// Returns the first records, with the values that have a registered schema as JSON.
    async fn decode(&self, records: &[Outbound]) -> Result<Vec<Outbound>, BridgeError> {
        let values =
            records.iter().map(|outbound| EncodedPart::of(&self.topic, &outbound.record, RecordPart::Value)).collect();
        let decoded = self.context.topics.schemas().decode(values).await;
        let decoded = decoded.map_err(|error| BridgeError(error.to_string()))?;
        let with_json = |(mut outbound, json): (Outbound, Option<_>)| {
            outbound.record.value = json.or(outbound.record.value);
            outbound
        };
        Ok(records.iter().cloned().zip(decoded).map(with_json).collect())
    }

    /// Counts the written records, and makes dead letters of the rejected ones.
    async fn settle(&self, records: &[Outbound], rejections: Vec<Rejection>) {
        self.context.progress.copied(records.len().saturating_sub(rejections.len()) as u64);
        for Rejection { index, reason } in rejections {
            let Outbound { origin, record } = &records[index];
            let partition = origin.as_ref().map_or(0, |origin| origin.partition);
            self.context.dead_letter(&self.topic, partition, record.clone(), &reason).await;
        }
    }

    async fn commit_all(&self, mut written: mpsc::Receiver<Span>) -> Result<(), BridgeError> {
        while let Some(mut span) = written.recv().await {
            let gather = async {
                while span.records < WRITE_RECORDS_MAX
                    && let Some(later) = written.recv().await
                {
                    span.extend(later);
                }
            };
            // At the timeout, the commit has what there is.
            let _ = tiebeam_world::timeout(COMMIT_DELAY, gather).await;

            let Span { from, to, .. } = span;
            let partitions = self.partitions().await?;
            let mut commits = Vec::new();
            for ((number, offset), partition) in to.0.iter().zip(&partitions) {
                let before = from.0.get(number).copied();
                if before != Some(*offset) {
                    let expected = before.filter(|before| *before != Offset::ZERO);
                    let topics = &self.context.topics;
                    commits.push(topics.commit_offset(partition, &self.group, expected, *offset, COMMIT_TIMEOUT));
                }
            }

            try_join_all(commits).await.map_err(|error| BridgeError::new("position can't be stored", &error))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cursor(offsets: &[u64]) -> Cursor {
        Cursor((0..).zip(offsets.iter().map(|offset| Offset::ZERO.advance(*offset))).collect())
    }

    #[test]
    fn sinks_keep_their_positions_until_a_recovery() {
        assert_eq!([0, 1, 2].map(|recovery| for_sink(40, recovery)), [40, 0x1_0000_0028, 0x2_0000_0028]);
    }

    #[test]
    fn each_part_of_a_page_ends_behind_its_own_records() {
        let record =
            |partition, offset| (partition, Record { offset: Offset::ZERO.advance(offset), ..Record::default() });
        let records = (10..3_010).map(|offset| record(1, offset)).chain((0..1_500).map(|offset| record(0, offset)));
        let parts = split(cursor(&[0, 10, 5]), Page { records: records.collect(), next: cursor(&[1_500, 3_010, 7]) });
        let parts: Vec<_> = parts.into_iter().map(|(from, page)| (from, page.records.len(), page.next)).collect();
        let expected = [
            (cursor(&[0, 10, 5]), 2_000, cursor(&[0, 2_010, 5])),
            (cursor(&[0, 2_010, 5]), 2_000, cursor(&[1_000, 3_010, 5])),
            (cursor(&[1_000, 3_010, 5]), 500, cursor(&[1_500, 3_010, 7])),
        ];
        assert_eq!(parts, expected);
    }

    #[test]
    fn page_without_records_is_kept_only_if_it_moves_the_cursor() {
        let parts = |next| split(cursor(&[1]), Page { records: Vec::new(), next: cursor(&[next]) }).len();
        assert_eq!((parts(1), parts(2)), (0, 1));
    }

    /// Fails if the pause after a page would slow the copy of a backlog down.
    #[test]
    fn page_is_small_only_if_no_partition_can_have_a_backlog() {
        let page = |partitions: usize, records: usize, value_bytes: usize| Page {
            records: vec![(0, Record::new(vec![0; value_bytes])); records],
            next: cursor(&vec![0; partitions]),
        };
        assert!(is_small(&page(3, 200, 300)));
        assert!(!is_small(&page(100, 200, 300)), "it is about the share of one partition");
        assert!(!is_small(&page(64, 700, 16)), "the headers of their batches may have filled the fetch");
        assert!(!is_small(&page(3, 1, 1_000_000)));
        assert!(!is_small(&page(3, WRITE_RECORDS_MAX, 1)));
        assert!(!is_small(&page(3, 0, 0)), "that read has waited already");
    }

    #[test]
    fn span_of_a_failed_write_ends_behind_the_records_that_were_written() {
        let outbound = |(partition, offset)| Outbound {
            origin: Some(Origin { topic: "orders".into(), incarnation: 1, partition }),
            record: Record { offset: Offset::ZERO.advance(offset), ..Record::default() },
        };
        let span = Span::of(cursor(&[1, 5, 9]), &[(0, 1), (0, 3), (2, 9)].map(outbound));
        assert_eq!((span.to, span.records), (cursor(&[4, 5, 10]), 3));
    }

    #[test]
    fn span_begins_where_each_of_its_partitions_began() {
        let mut span = Span { from: cursor(&[1]), to: cursor(&[2]), records: 1 };
        span.extend(Span { from: cursor(&[2, 5]), to: cursor(&[3, 6]), records: 2 });
        assert_eq!((span.from, span.to, span.records), (cursor(&[1, 5]), cursor(&[3, 6]), 3));
    }
}
