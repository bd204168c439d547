//! Reads the records of a partition, from the local disk if the node has a replica, else from another node.
//!
//! Every replica serves what it has applied. Applied records are committed, so a reader of a follower sees the same
//! records as one of the leader, only later. Batches are never cut: the one that holds the requested offset is returned
//! whole, even if it exceeds the size limit.
//!
//! Readers get committed records only: none from the last stable offset on, and empty batches in place of markers and
//! of aborted records. Kafka's clients and other replicas ask for the log as it is stored.
//!
//! | Event | What the reader gets |
//! |---|---|
//! | it asks for a record that is gone | the first one that is kept |
//! | it asks beyond the end | an empty answer, after up to 30 s |
//! | a replica dies or is removed | the same offset from the next replica |
//! | a batch is damaged on disk or in transit | its checksum fails; the reader asks elsewhere and never skips it |

pub(crate) mod ahead;
mod client;
mod committed;
pub(crate) mod leader_request;
mod leader_service;
mod pages;
mod probe;
mod protocol;
mod queue_watch;
pub(crate) mod record_cache;
mod server;
mod takes;
mod transport;

use std::time::Duration;

use bytes::Bytes;
use tiebeam_log::{CommandsError, Group};
use tiebeam_wire::GroupId;

pub use self::client::{FetchClient, FetchFailed};
pub(crate) use self::committed::{find_aborted, hide};
pub use self::probe::{compacted_end, replica_end, replicated_end};
pub(crate) use self::protocol::View;
pub use self::protocol::{FetchReply, FetchRequest, LogStatus};
pub(crate) use self::queue_watch::{QUEUE_WATCH, QueueWatch, Readiness};
pub use self::server::FetchServer;
pub(crate) use self::server::LocalReplicas;
pub use self::transport::FetchTransport;
use crate::Offset;
use crate::batch::{BatchError, EncodedBatch, RecordBatch, StoredBatch, set_leader_epoch};
use crate::partition::{BatchLocation, Isolation, Partition, Source};
use crate::segments::SegmentError;

/// The most bytes of one fetch, larger limits are lowered to it. A larger batch comes alone.
pub const FETCH_BYTES_MAX: usize = 2 * crate::batch::BATCH_BYTES_MAX;

/// The factor by which the batches that a reader gets at once may exceed its limit in bytes when they are decompressed.
/// The last one may go beyond that.
const DECOMPRESSED_FACTOR_MAX: usize = 16;

/// The most batches of one fetch, so that small ones don't make the look-up long.
pub const FETCH_BATCHES_MAX: usize = 4_096;

/// The longest that a fetch waits for a record; longer waits are lowered to it.
pub const FETCH_WAIT_MAX: Duration = Duration::from_secs(30);

/// Why records can't be read from a replica.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FetchError {
    /// The log could not be read, or no longer holds the offset.
    #[error("records from offset {offset} on can't be read")]
    Log {
        /// The offset that was asked for.
        offset: Offset,
        /// The log's error.
        #[source]
        source: CommandsError,
    },
    /// The log entry that the index points to is not the expected batch.
    #[error("entry {index} of group {group} is not the batch that is indexed at offset {offset}")]
    Astray {
        /// The partition's group.
        group: GroupId,
        /// The position of the entry in the Raft log, which is no record's offset.
        index: u64,
        /// The offset of the expected batch.
        offset: Offset,
    },
    /// A batch that was valid when it was appended is damaged now.
    #[error("batch at offset {offset} of group {group} is damaged")]
    Damaged {
        /// The partition's group.
        group: GroupId,
        /// The offset of the batch.
        offset: Offset,
        /// The decoder's error.
        #[source]
        source: BatchError,
    },
    /// A segment is damaged or missing. The node copies it from another replica.
    #[error(transparent)]
    Segment(#[from] SegmentError),
    /// The reading task panicked or was aborted.
    #[error("read was aborted: {0}")]
    Aborted(tiebeam_world::TaskError),
}

/// Waits until the record at `offset` of `group` can be read here, at most for `wait`; returns the end offset by then.
pub async fn wait_past(group: &Group<Partition>, offset: Offset, wait: Duration) -> Offset {
    wait_for(group, offset, wait, Isolation::ReadCommitted).await
}

async fn wait_for(group: &Group<Partition>, offset: Offset, wait: Duration, isolation: Isolation) -> Offset {
    let grown = async {
        loop {
            // Subscribes before reading the end, so that a batch that is applied in between ends the wait.
            let applied = group.applied();
            // The state has a batch a moment before its entry counts as applied, and can be read.
            let is_readable = |at: &Partition| at.locations(offset, 1).iter().all(|batch| batch.index < applied);
            if group.read(|partition| partition.watermarks().limit(isolation) > offset && is_readable(partition)) {
                return;
            }
            group.applied_past(applied).await;
        }
    };
    // The result is the present end in both cases.
    let _ = tiebeam_world::timeout(wait.min(FETCH_WAIT_MAX), grown).await;
    group.read(Partition::end)
}

/// Reads whole batches of `group` on this node, from the one that holds `offset` on: at least one if there is any, at
/// most about `bytes_max` bytes. Each is checked again and carries its offsets. If only offsets without records
/// are left, the last batch of those is returned.
///
/// # Errors
/// [`FetchError`]; another replica may have the records.
pub async fn read_batches(
    group: &Group<Partition>,
    offset: Offset,
    bytes_max: usize,
) -> Result<Vec<RecordBatch>, FetchError> {
    let group = group.clone();
    blocking(move || {
        let mut next = offset;
        let mut skipped = None;
        loop {
            let found = read_raw(&group, next, bytes_max, View::Records)?.into_iter();
            let damaged = |offset, source| FetchError::Damaged { group: group.id(), offset, source };
            let check = |StoredBatch { base, bytes }| match EncodedBatch::new(bytes) {
                Ok(batch) => Ok(batch.with_base_offset(base)),
                Err(source) => Err(damaged(base, source)),
            };

            match skip_empty(found.map(check).collect::<Result<_, _>>()?, offset) {
                Ok(mut batches) => {
                    batches.extend(skipped.filter(|_| batches.is_empty()));
                    let decoded = RecordBatch::decode_within(batches, decoded_bytes_max(bytes_max));
                    return decoded.map_err(|source| damaged(next, source));
                }
                Err(last) => {
                    next = last.end_offset();
                    skipped = Some(last);
                }
            }
        }
    })
    .await
}

/// As [`read_batches`] for a partition without segments, but returns whole log entries: each Raft index with all its
/// batches, also those without any record.
pub(crate) async fn read_indexed(
    group: &Group<Partition>,
    offset: Offset,
    bytes_max: usize,
) -> Result<Vec<(u64, Vec<RecordBatch>)>, FetchError> {
    let group = group.clone();
    blocking(move || {
        let locations = group.read(|partition| partition.locations(offset, FETCH_BATCHES_MAX));
        let mut found = read_log(&group, &locations, bytes_max)?.into_iter().peekable();
        let mut entries = Vec::new();
        for location in locations {
            let end = location.base_offset.advance(u64::from(location.records));
            let batches = std::iter::from_fn(|| found.next_if(|batch| batch.base < end));
            let batches: Vec<RecordBatch> = batches.map(|batch| decode(&group, batch)).collect::<Result<_, _>>()?;
            if batches.is_empty() {
                break;
            }
            entries.push((location.index, batches));
        }
        Ok(entries)
    })
    .await
}

pub(crate) fn decode(
    group: &Group<Partition>,
    StoredBatch { base, bytes }: StoredBatch,
) -> Result<RecordBatch, FetchError> {
    match RecordBatch::decode_stored(bytes) {
        Ok(batch) => Ok(batch.with_base_offset(base)),
        Err(source) => Err(FetchError::Damaged { group: group.id(), offset: base, source }),
    }
}

/// Returns how much to decode of the batches that were read with the limit `bytes_max`: all, unless they compress very
/// well.
fn decoded_bytes_max(bytes_max: usize) -> usize {
    DECOMPRESSED_FACTOR_MAX * bytes_max.min(FETCH_BYTES_MAX)
}

/// Leaves out the first batches if they have no record at or after `offset`, because of a compaction or a transaction.
/// If that leaves none, the error is the last one.
fn skip_empty(batches: Vec<EncodedBatch>, offset: Offset) -> Result<Vec<EncodedBatch>, EncodedBatch> {
    let Some(last) = batches.last().cloned() else { return Ok(batches) };
    let rest: Vec<EncodedBatch> = batches.into_iter().skip_while(|batch| !batch.reaches(offset)).collect();
    if rest.is_empty() { Err(last) } else { Ok(rest) }
}

/// As [`read_batches`], but returns the concatenated bytes of the batches, ready to be sent. Their records are
/// not checked here, since the reader does that. Blocks.
fn read_bytes(
    group: &Group<Partition>,
    offset: Offset,
    bytes_max: usize,
    view: View,
) -> Result<(Bytes, LogStatus), FetchError> {
    let compaction_point = group.read(Partition::compaction_point);
    let found = read_raw(group, offset, bytes_max, view)?;
    let mut bytes = Vec::with_capacity(found.iter().map(|batch| batch.bytes.len()).sum());
    found.iter().for_each(|batch| batch.write_to(&mut bytes));

    if view != View::Records {
        group.read(|partition| write_epochs(partition, &found, &mut bytes));
    }

    // Read after the batches. If the start has moved meanwhile, the reader learns of it once too often, which is
    // harmless.
    let status = group.read(|partition| LogStatus {
        watermarks: partition.watermarks(),
        aborted: if view == View::Records { Vec::new() } else { committed::aborted_among(partition, &found) },
    });

    if group.read(Partition::compaction_point) != compaction_point {
        // The partition may have forgotten aborted transactions whose records were read before their compaction.
        return read_bytes(group, offset, bytes_max, view);
    }
    Ok((bytes.into(), status))
}

/// Writes the leader epoch of each of `batches` into their concatenated `bytes`. Stored batches have none, because
/// their bytes are on disk before their entry is committed.
fn write_epochs(partition: &Partition, batches: &[StoredBatch], mut bytes: &mut [u8]) {
    for batch in batches {
        // An empty batch may replace those of several leaders, and a client takes its epoch for that of its last
        // offset.
        let last = batch.base.advance(batch.end().since(batch.base) - 1);
        if let Some(epoch) = partition.leader_epochs().at(last) {
            set_leader_epoch(bytes, epoch);
        }
        bytes = &mut bytes[batch.bytes.len()..];
    }
}

/// Returns whether the records from `offset` on are few, and in the log's cache.
fn is_quick_to_read(group: &Group<Partition>, offset: Offset) -> bool {
    /// Limits how long a read keeps an async worker from its other tasks.
    const BYTES_MAX: usize = 256 * 1024;
    match group.read(|partition| partition.source(offset, 1)) {
        Source::Log(locations) => locations.first().is_none_or(|first| group.is_cached(first.index, BYTES_MAX)),
        Source::Segments(_) => false,
    }
}

/// A read may wait for the disk, so it must not block an async worker.
async fn blocking<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, FetchError> + Send + 'static,
) -> Result<T, FetchError> {
    tiebeam_world::blocking(read).await.map_err(FetchError::Aborted)?
}

/// Reads batches from the one that holds `offset` on, or from the first that is kept. Blocks.
fn read_raw(
    group: &Group<Partition>,
    offset: Offset,
    bytes_max: usize,
    view: View,
) -> Result<Vec<StoredBatch>, FetchError> {
    let bytes_max = bytes_max.min(FETCH_BYTES_MAX);
    let locate = || {
        group.read(|partition| {
            let source = partition.source(offset, FETCH_BATCHES_MAX);
            (source, partition.start(), partition.watermarks().limit(view.isolation()))
        })
    };

    let read = |(source, start, end): (Source, Offset, Offset)| {
        let mut batches = match source {
            _ if offset.max(start) >= end => return Ok(Vec::new()),
            Source::Segments(segments) => segments.read(offset.max(start), bytes_max)?,
            Source::Log(locations) => read_log(group, &locations, bytes_max)?,
        };

        // An entry may have several batches, and segments may be ahead of a replica that catches up.
        batches.retain(|batch| batch.end() > offset && batch.base < end);
        let mut size = 0;
        let fits = batches.iter().take_while(|batch| {
            size += batch.bytes.len();
            size <= bytes_max
        });
        batches.truncate(fits.count().max(1));

        if view == View::Records {
            hide(group, &mut batches);
        }
        Ok(batches)
    };

    loop {
        let compaction_point = group.read(Partition::compaction_point);
        // The batches may have been moved or deleted after they were located.
        let batches = read(locate()).or_else(|_: FetchError| read(locate()));
        // Otherwise their aborted transactions may have been forgotten before they were hidden.
        if group.read(Partition::compaction_point) == compaction_point {
            return batches;
        }
    }
}

/// Reads the batches of whole entries at the first of `locations`.
fn read_log(
    group: &Group<Partition>,
    locations: &[BatchLocation],
    bytes_max: usize,
) -> Result<Vec<StoredBatch>, FetchError> {
    let Some(first) = locations.first() else { return Ok(Vec::new()) };
    let commands = group.commands(first.index, bytes_max);
    let commands = commands.map_err(|source| FetchError::Log { offset: first.base_offset, source })?;
    let mut items = commands.items.into_iter();
    let mut found = Vec::new();
    for location in locations.iter().take_while(|location| location.index < commands.next) {
        // The log also has commits and repeated batches. The index contains neither.
        let command = items.find(|(index, _)| *index == location.index);
        if !command.is_some_and(|(_, command)| location.unpack(&command, &mut found)) {
            return Err(FetchError::Astray { group: group.id(), index: location.index, offset: location.base_offset });
        }
    }
    Ok(found)
}
