//! Reads the records of a partition, from the local log if the node has a replica, else from another node.
//!
//! Every replica serves what it has applied. Applied records are committed, so a reader of a follower sees the same
//! records as one of the leader, only later. Batches are never cut: the one that holds the requested offset is returned
//! whole, even if it exceeds the size limit.
//!
//! | Event | What the reader gets |
//! |---|---|
//! | it asks for a record that is gone | the first one that is kept |
//! | it asks beyond the end | an empty answer, after up to 30 s |
//! | a replica dies | the same offset from the next replica |
//! | a batch is damaged on disk or in transit | its checksum fails; the reader asks elsewhere and never skips it |

mod ahead;
mod client;
mod probe;
mod protocol;
mod server;

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tiebeam_log::{CommandsError, Group};
use tiebeam_wire::GroupId;

pub use self::client::{FetchClient, FetchFailed};
pub use self::probe::{replica_end, replicated_end};
pub use self::protocol::{FetchReply, FetchRequest};
pub use self::server::{FetchServer, FetchTransport};
use crate::Offset;
use crate::batch::{BatchError, RecordBatch, set_base_offset};
use crate::partition::{BatchLocation, Partition, appended_batch, appended_batches};

/// The most bytes of one fetch, larger limits are lowered to it; a single batch is at most half of it.
pub const FETCH_BYTES_MAX: usize = 2 * crate::batch::BATCH_BYTES_MAX;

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
        /// The Raft index.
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
    /// The reading task panicked or was aborted.
    #[error("read was aborted: {0}")]
    Aborted(tiebeam_world::TaskError),
}

/// Batches as they are in the log, each with its location.
type RawBatches = Vec<(BatchLocation, Bytes)>;

/// Waits until `group` holds the record at `offset` here, at most for `wait`; returns the end offset by then.
pub async fn wait_past(group: &Group<Partition>, offset: Offset, wait: Duration) -> Offset {
    let grown = async {
        loop {
            // Subscribes before reading the end, so that a batch that is applied in between ends the wait.
            let applied = group.applied();
            if group.read(Partition::end) > offset {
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
/// most about `bytes_max` bytes. Each is checked again and carries its offsets.
///
/// # Errors
/// [`FetchError`]; all but [`FetchError::Log`] with a disk that recovers are final.
pub async fn read_batches(
    group: &Group<Partition>,
    offset: Offset,
    bytes_max: usize,
) -> Result<Vec<RecordBatch>, FetchError> {
    let group = group.clone();
    blocking(move || {
        let mut next = offset;
        loop {
            let found = read_raw(&group, next, bytes_max)?.into_iter();
            let batches = found.map(|found| decode(&group, found)).collect::<Result<Vec<_>, FetchError>>()?;
            match skip_empty(batches, offset) {
                Ok(batches) => return Ok(batches),
                Err(end) => next = end,
            }
        }
    })
    .await
}

/// As [`read_batches`], but returns whole log entries: each Raft index with all its batches, also those without any
/// record.
pub(crate) async fn read_indexed(
    group: &Group<Partition>,
    offset: Offset,
    bytes_max: usize,
) -> Result<Vec<(u64, Vec<RecordBatch>)>, FetchError> {
    let group = group.clone();
    blocking(move || {
        let found = read_entries(&group, offset, bytes_max)?;
        let entry = |batches: &[(BatchLocation, Bytes)]| {
            let decoded = batches.iter().map(|found| decode(&group, found.clone()));
            Ok((batches[0].0.index, decoded.collect::<Result<_, _>>()?))
        };
        found.chunk_by(|(one, _), (next, _)| one.index == next.index).map(entry).collect()
    })
    .await
}

fn decode(group: &Group<Partition>, (location, bytes): (BatchLocation, Bytes)) -> Result<RecordBatch, FetchError> {
    match RecordBatch::decode_stored(bytes) {
        Ok(batch) => Ok(batch.with_base_offset(location.base_offset)),
        Err(source) => Err(FetchError::Damaged { group: group.id(), offset: location.base_offset, source }),
    }
}

/// Leaves out the first batches if they have no record at or after `offset`, which can be after a compaction. If that
/// leaves none, returns the offset at which to continue.
fn skip_empty(batches: Vec<RecordBatch>, offset: Offset) -> Result<Vec<RecordBatch>, Offset> {
    let Some(end) = batches.last().map(RecordBatch::end_offset) else { return Ok(batches) };
    let rest: Vec<RecordBatch> = batches.into_iter().skip_while(|batch| !batch.reaches(offset)).collect();
    if rest.is_empty() { Err(end) } else { Ok(rest) }
}

/// As [`read_batches`], but returns the concatenated bytes of the batches, ready to be sent. They are not checked here,
/// since the reader verifies the producer's checksum.
pub(crate) async fn read_bytes(
    group: &Group<Partition>,
    offset: Offset,
    bytes_max: usize,
) -> Result<Bytes, FetchError> {
    let group = group.clone();
    blocking(move || {
        let found = read_raw(&group, offset, bytes_max)?;
        let mut bytes = BytesMut::with_capacity(found.iter().map(|(_, batch)| batch.len()).sum());
        for (at, batch) in found {
            let start = bytes.len();
            bytes.extend_from_slice(&batch);
            set_base_offset(&mut bytes[start..], at.base_offset);
        }
        Ok(bytes.freeze())
    })
    .await
}

/// A read may wait for the disk, so it must not block an async worker.
async fn blocking<T: Send + 'static>(
    read: impl FnOnce() -> Result<T, FetchError> + Send + 'static,
) -> Result<T, FetchError> {
    tiebeam_world::blocking(read).await.map_err(FetchError::Aborted)?
}

/// Reads batches from the one that holds `offset` on, which may be in the middle of an entry.
fn read_raw(group: &Group<Partition>, offset: Offset, bytes_max: usize) -> Result<RawBatches, FetchError> {
    let found = read_entries(group, offset, bytes_max)?.into_iter();
    let wanted = found.skip_while(|(at, _)| at.base_offset.advance(u64::from(at.records)) <= offset);
    let mut size = 0;
    let fits = |(_, batch): &(BatchLocation, Bytes)| {
        size += batch.len();
        size == batch.len() || size <= bytes_max.min(FETCH_BYTES_MAX)
    };
    Ok(wanted.take_while(fits).collect())
}

/// Reads the batches of whole entries, from the entry that holds `offset` on.
fn read_entries(group: &Group<Partition>, offset: Offset, bytes_max: usize) -> Result<RawBatches, FetchError> {
    let bytes_max = bytes_max.min(FETCH_BYTES_MAX);
    let locations = group.read(|partition| partition.locations(offset, FETCH_BATCHES_MAX));
    let Some(first) = locations.first() else { return Ok(Vec::new()) };
    let commands = group.commands(first.index, bytes_max).map_err(|source| FetchError::Log { offset, source })?;
    let mut locations = locations.into_iter().peekable();
    let (mut found, mut size) = (Vec::new(), 0);
    // The log also has commits and repeated batches. The index contains neither.
    for (index, command) in commands.items {
        let Some(location) = locations.next_if(|location| location.index == index) else { continue };
        size += command.len().saturating_sub(1);
        if size > bytes_max && !found.is_empty() {
            return Ok(found);
        }
        if let Some(batch) = appended_batch(&command).filter(|b| b.len() >= crate::batch::BATCH_HEADER_BYTES) {
            found.push((location, batch));
            continue;
        }
        let mut base_offset = location.base_offset;
        let is_indexed = |batches: &Vec<(u32, Bytes)>| {
            batches.iter().map(|(records, _)| u64::from(*records)).sum::<u64>() == u64::from(location.records)
        };
        let batches = appended_batches(&command).and_then(Result::ok).filter(is_indexed);
        let misdirected = || FetchError::Astray { group: group.id(), index, offset: base_offset };
        for (records, batch) in batches.ok_or_else(misdirected)? {
            found.push((BatchLocation { index, base_offset, records }, batch));
            base_offset = base_offset.advance(u64::from(records));
        }
    }
    // The log was read up to `next`, so a remaining location before it means that the index is wrong.
    match locations.peek() {
        Some(lost) if lost.index < commands.next => {
            Err(FetchError::Astray { group: group.id(), index: lost.index, offset: lost.base_offset })
        }
        _ => Ok(found),
    }
}
