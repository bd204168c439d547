//! Reads records for Kafka's consumers, and waits for some if there are none.
//!
//! Batches are never cut: a consumer gets the one that holds its offset whole, and skips the earlier records.

use std::collections::HashSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures::stream::{self, FuturesUnordered};
use futures::{FutureExt, StreamExt};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::{AbortedTransaction, FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::{FetchRequest, FetchResponse, ProducerId};
use tiebeam_topics::Offset;
use tiebeam_topics::catalog::PartitionMeta;
use tiebeam_topics::fetch::FETCH_WAIT_MAX;
use tiebeam_topics::partition::{AbortedRange, Isolation};
use tiebeam_world::now;
use tokio::sync::OwnedSemaphorePermit;

use crate::broker::Broker;
use crate::frames::shrink;
use crate::offsets::isolation_of;

/// The most bytes of records in an answer. The last batch may exceed it. Larger limits of clients are lowered to it.
const ANSWER_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Partitions that are read at the same time for one answer.
const PARTITIONS_AT_ONCE: usize = 8;

/// How often a fetch looks for records at another node if it may not wait there.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A consumer's request for a partition, with the records found so far.
struct PartitionFetch {
    partition: Result<PartitionMeta, ResponseError>,
    offset: i64,
    bytes_max: usize,
    isolation: Isolation,
    found: Fetched,
}

#[derive(Clone, Default)]
struct Fetched {
    bytes: Bytes,
    /// The offset after the last record of `bytes`.
    next: Option<Offset>,
    /// The end of the partition.
    end: Option<Offset>,
    /// The first record that is kept, if that is known.
    start: Option<Offset>,
    /// The last stable offset, if that is known.
    stable: Option<Offset>,
    /// The aborted transactions that have one of the batches.
    aborted: Vec<AbortedRange>,
}

impl Broker {
    /// Returns the answer, and the permit for its memory.
    pub(crate) async fn fetch(&self, request: FetchRequest) -> (FetchResponse, Option<OwnedSemaphorePermit>) {
        // This listener never begins a session, so the client's session belongs to another broker.
        if request.session_id != 0 {
            let code = ResponseError::FetchSessionIdNotFound.code();
            return (FetchResponse::default().with_error_code(code), None);
        }

        let wait = Duration::from_millis(u64::try_from(request.max_wait_ms).unwrap_or(0)).min(FETCH_WAIT_MAX);
        let deadline = now() + wait;
        let bytes_max = usize::try_from(request.max_bytes).unwrap_or(0).clamp(1, ANSWER_BYTES_MAX);
        let bytes_min = usize::try_from(request.min_bytes).unwrap_or(0).min(bytes_max);
        let isolation = isolation_of(request.isolation_level);

        let mut topics = Vec::with_capacity(request.topics.len());
        let mut wanted = Vec::new();
        let mut seen = HashSet::new();
        for FetchTopic { topic, partitions, .. } in request.topics {
            for partition in &partitions {
                let FetchPartition { partition: index, fetch_offset: offset, partition_max_bytes, .. } = *partition;
                let bytes_max = usize::try_from(partition_max_bytes).unwrap_or(0).clamp(1, bytes_max);
                // Repeating a partition must not multiply the reads that wait at the same time.
                let partition = if seen.insert((topic.clone(), index)) {
                    self.partition(&topic, index).await
                } else {
                    Err(ResponseError::InvalidRequest)
                };
                wanted.push(PartitionFetch { partition, offset, bytes_max, isolation, found: Fetched::default() });
            }
            topics.push((topic, partitions));
        }

        let mut memory = self.fetch_memory.acquire(bytes_max).await;
        self.read_all(&mut wanted, bytes_max).await;
        while size(&wanted) < bytes_min && wanted.iter().all(|wanted| wanted.partition.is_ok()) && now() < deadline {
            // This request may wait long for records, so it releases the memory that it doesn't use.
            shrink(&mut memory, size(&wanted));
            self.wait_for_more(&mut wanted, deadline.since(now())).await;
        }

        shrink(&mut memory, size(&wanted));
        self.counters.fetched_bytes.fetch_add(size(&wanted) as u64, Ordering::Relaxed);

        let mut wanted = wanted.into_iter();
        let answers = topics.into_iter().map(|(topic, partitions)| {
            let partitions = partitions.iter().zip(&mut wanted).map(|(asked, wanted)| answer(asked.partition, wanted));
            FetchableTopicResponse::default().with_topic(topic).with_partitions(partitions.collect())
        });
        (FetchResponse::default().with_responses(answers.collect()), Some(memory))
    }

    /// Reads available records in the order of the request until the answer is full.
    async fn read_all(&self, wanted: &mut [PartitionFetch], bytes_max: usize) {
        let reads: Vec<_> = wanted.iter().map(|wanted| self.read_now(wanted).boxed()).collect();
        let mut reads = stream::iter(reads).buffered(PARTITIONS_AT_ONCE);
        let mut results = Vec::new();
        let mut bytes = 0;
        while let Some(found) = reads.next().await {
            bytes += found.as_ref().map_or(0, |found| found.bytes.len());
            results.push(found);
            if bytes >= bytes_max {
                break;
            }
        }
        drop(reads);
        for (wanted, result) in wanted.iter_mut().zip(results) {
            wanted.add_result(result);
        }
    }

    async fn read_now(&self, wanted: &PartitionFetch) -> Result<Fetched, ResponseError> {
        match &wanted.partition {
            Ok(partition) => {
                let read = self.read(partition, wanted.offset, wanted, Duration::ZERO);
                self.topics.unless_offline(partition, read).await.unwrap_or(Err(ResponseError::NotLeaderOrFollower))
            }
            Err(code) => Err(*code),
        }
    }

    /// Waits until one of the partitions has new records.
    async fn wait_for_more(&self, wanted: &mut [PartitionFetch], wait: Duration) {
        let polls = wanted.iter().enumerate().filter_map(|(at, wanted)| {
            let partition = wanted.partition.as_ref().ok()?;
            let offset = wanted.found.next.map_or(wanted.offset, |next| next.get() as i64);
            Some(async move { (at, self.read_next(partition, offset, wanted, wait).await) })
        });
        let mut polls: FuturesUnordered<_> = polls.collect();
        let mut first = None;
        while let Some((at, result)) = polls.next().await {
            if result.as_ref().map_or(true, |found| !found.bytes.is_empty()) {
                first = Some((at, result));
                break;
            }
        }
        drop(polls);
        if let Some((at, result)) = first {
            wanted[at].add_result(result);
        }
    }

    /// Waits for a record, at the partition's leader if that is possible.
    async fn read_next(
        &self,
        partition: &PartitionMeta,
        offset: i64,
        wanted: &PartitionFetch,
        wait: Duration,
    ) -> Result<Fetched, ResponseError> {
        let (_, leader) = self.topics.replicas(partition);
        let is_local = leader == Some(self.brokers.me());
        let permit = self.remote_waits.try_acquire();
        if is_local || permit.is_ok() {
            let _permit = permit.ok().filter(|_| !is_local);
            return self.read(partition, offset, wanted, wait).await;
        }
        let deadline = now() + wait;
        loop {
            tiebeam_world::sleep(POLL_INTERVAL.min(deadline.since(now()))).await;
            let found = self.read(partition, offset, wanted, Duration::ZERO).await?;
            if !found.bytes.is_empty() || now() >= deadline {
                return Ok(found);
            }
        }
    }

    /// Reads a partition from `offset` on, and waits for a record at most for `wait`.
    async fn read(
        &self,
        partition: &PartitionMeta,
        offset: i64,
        wanted: &PartitionFetch,
        wait: Duration,
    ) -> Result<Fetched, ResponseError> {
        let from = u64::try_from(offset).ok().and_then(Offset::new).ok_or(ResponseError::OffsetOutOfRange)?;
        let mut reader = self.topics.reader(partition, wanted.bytes_max as u32);
        let is_upgraded = self.is_upgraded(FETCH_WAIT_MAX).await.map_err(|_| ResponseError::NotLeaderOrFollower)?;
        if is_upgraded {
            reader.read_log(wanted.isolation);
        }

        let mut batches = reader.fetch_next_encoded(from, wait).await.map_err(|error| {
            tracing::debug!(%error, "partition can't be read for a Kafka client");
            ResponseError::NotLeaderOrFollower
        })?;
        if reader.trimmed().is_some() {
            tracing::debug!(group = %partition.group, offset, "fetch refused: the records at its offset were deleted");
            return Err(ResponseError::OffsetOutOfRange);
        }

        let end = reader.end();
        if batches.is_empty() && end.is_some_and(|end| from > end) {
            // The replica may only lag behind, so the offset can still be valid.
            let extent = self.topics.extent(partition).await.map_err(|_| ResponseError::NotLeaderOrFollower)?;
            if from > extent.end {
                tracing::debug!(
                    group = %partition.group,
                    offset,
                    end = %extent.end,
                    "fetch refused: its offset is beyond the end"
                );
                return Err(ResponseError::OffsetOutOfRange);
            }
        }

        let next = batches.last().map(|batch| batch.end_offset());
        // A restore leaves empty batches in place of markers and aborted records, and kafka-go panics at two in a row.
        // A client needs only the last one, to get past it.
        batches.retain(|batch| batch.records_count() > 0 || Some(batch.end_offset()) == next);
        let bytes = match &batches[..] {
            [only] => only.bytes().clone(),
            many => {
                let mut bytes = BytesMut::with_capacity(many.iter().map(|batch| batch.bytes().len()).sum());
                for batch in many {
                    bytes.extend_from_slice(batch.bytes());
                }
                bytes.freeze()
            }
        };

        let status = is_upgraded.then(|| reader.status());
        Ok(Fetched {
            bytes,
            next,
            end: end.max(status.map(|status| status.watermarks.end)).max(next).max(Some(from)),
            start: status.map(|status| status.watermarks.start),
            stable: status.map(|status| status.watermarks.stable),
            aborted: status.map(|status| status.aborted.clone()).unwrap_or_default(),
        })
    }
}

impl PartitionFetch {
    fn add_result(&mut self, result: Result<Fetched, ResponseError>) {
        match result {
            Ok(more) if self.found.bytes.is_empty() => self.found = more,
            Ok(more) => {
                let mut bytes = BytesMut::with_capacity(self.found.bytes.len() + more.bytes.len());
                bytes.extend_from_slice(&self.found.bytes);
                bytes.extend_from_slice(&more.bytes);
                let mut aborted = std::mem::take(&mut self.found.aborted);
                aborted.extend(&more.aborted);
                let next = more.next.or(self.found.next);
                let stable = more.stable.max(self.found.stable);
                self.found = Fetched { bytes: bytes.freeze(), next, stable, aborted, ..more };
            }
            // The answer has the records found before. If the error persists, the next fetch reports it.
            Err(code) if self.found.bytes.is_empty() => self.partition = Err(code),
            Err(_) => {}
        }
    }
}

fn size(wanted: &[PartitionFetch]) -> usize {
    wanted.iter().map(|wanted| wanted.found.bytes.len()).sum()
}

fn answer(partition: i32, wanted: PartitionFetch) -> PartitionData {
    let data = PartitionData::default().with_partition_index(partition);
    match wanted.partition {
        Ok(_) => {
            let end = wanted.found.end.map_or(wanted.offset, |end| end.get() as i64);
            let start = wanted.found.start.map_or(-1, |start| start.get() as i64);
            let stable = wanted.found.stable.map_or(end, |stable| stable.get() as i64);
            let data = data.with_high_watermark(end).with_last_stable_offset(stable).with_log_start_offset(start);
            let aborted = (wanted.isolation == Isolation::ReadCommitted).then(|| aborted_list(wanted.found.aborted));
            data.with_aborted_transactions(aborted).with_records(Some(wanted.found.bytes))
        }
        Err(code) => data.with_error_code(code.code()).with_high_watermark(-1).with_records(Some(Bytes::new())),
    }
}

/// Lists each transaction once, in the order of their first offsets.
fn aborted_list(mut ranges: Vec<AbortedRange>) -> Vec<AbortedTransaction> {
    ranges.sort_by_key(|range| range.first);
    ranges.dedup();
    let entry = |range: AbortedRange| {
        let entry = AbortedTransaction::default().with_producer_id(ProducerId(range.producer));
        entry.with_first_offset(range.first.get() as i64)
    };
    ranges.into_iter().map(entry).collect()
}
