//! A partition's state as bytes: `[version]`, then frames `[length u32 le][codec bytes]`.
//!
//! The state takes many frames, since the codec limits a value to 16 MiB, and 64 consumers may keep 64 MiB.

use bytes::BufMut;
use serde::{Deserialize, Serialize};
use tiebeam_wire::codec::DecodeError;

use super::Partition;
use super::aborted::AbortedRanges;
use super::command::{self, Counters};
use super::consumers::{ConsumerState, Consumers};
use super::index::{Chunk, Index};
use super::producer_states::ProducerStates;
use super::producers::{Producer, Producers};
use super::queues::{QueueState, Queues};
use crate::Offset;

/// Version of the framing; the contents of frames have the commands' version. No partition ever wrote version 1.
const FORMAT: u8 = 2;

/// The version with one more frame after the head: the offset before which records were deleted. It is only used if
/// there is such an offset, so that earlier versions can read all other snapshots.
const FORMAT_WITH_DELETED: u8 = 3;

/// The version with that offset, and with one more frame after each chunk: its time of arrival. It is only used if a
/// chunk has such a time, which takes a command of cluster version 3.
const FORMAT_WITH_ARRIVALS: u8 = 4;

/// The version of a partition that uses segments: as the one before, with the offset of the last batch after that of
/// the deletion, and with chunks that have no steps.
const FORMAT_WITH_SEGMENTS: u8 = 5;

/// The version of a partition with queues: a frame with their number, one for each, and then one of the other versions.
const FORMAT_WITH_QUEUES: u8 = 6;

/// The version of a partition that has had a [`Produce`](super::Produce) with a producer: a frame with the numbers of
/// producers, open transactions and aborted ranges, one for each of these, and then one of the other versions.
const FORMAT_WITH_TRANSACTIONS: u8 = 7;

/// The version of a partition that knows the epochs of its leaders: a frame with them, one with those that
/// consumers have committed, and then one of the other versions.
const FORMAT_WITH_EPOCHS: u8 = 8;

/// The version of a partition whose readers have lost records, which takes a command of cluster version 4: a frame
/// with the losses, and then one of the other versions.
const FORMAT_WITH_LOSSES: u8 = 9;

/// The version of a partition with a compaction point, which takes a command of cluster version 4: a frame with that
/// offset, and then one of the other versions.
const FORMAT_WITH_COMPACTION_POINT: u8 = 10;

/// The version of a partition whose consumers have finished records beyond their offsets, which takes a command of
/// cluster version 5: a frame with the number of these consumers, one for each, and then one of the other versions.
const FORMAT_WITH_DONE_RECORDS: u8 = 11;

#[derive(Serialize, Deserialize)]
struct Head {
    counters: Counters,
    end: Offset,
    last_index: u64,
    next_producer_id: i64,
    chunks: u32,
    producers: u32,
    consumers: u32,
}

pub(super) fn write(partition: &Partition) -> Vec<u8> {
    let Partition {
        index,
        producers,
        producer_states,
        aborted,
        epochs,
        consumers,
        committed_epochs,
        queues,
        losses,
        counters,
        deleted_before,
        compaction_point,
        local: _,
    } = partition;

    let (next_producer_id, parts) = producers.parts();
    let head = Head {
        counters: *counters,
        end: index.end(),
        last_index: index.last_index(),
        next_producer_id,
        chunks: index.chunks().len() as u32,
        producers: producers.count(),
        consumers: consumers.parts().len() as u32,
    };
    let format = inner_format(index, *deleted_before);

    let mut bytes = Vec::new();
    write_done_records(&mut bytes, consumers);
    if *compaction_point > Offset::ZERO {
        bytes.push(FORMAT_WITH_COMPACTION_POINT);
        put(&mut bytes, compaction_point);
    }
    if !losses.is_empty() {
        bytes.push(FORMAT_WITH_LOSSES);
        put(&mut bytes, losses);
    }
    if !epochs.is_empty() || !committed_epochs.is_empty() {
        bytes.push(FORMAT_WITH_EPOCHS);
        put(&mut bytes, epochs);
        put(&mut bytes, committed_epochs);
    }
    write_transactions(&mut bytes, producer_states, aborted);
    if !queues.0.is_empty() {
        bytes.push(FORMAT_WITH_QUEUES);
        put(&mut bytes, &(queues.0.len() as u32));
        queues.0.iter().for_each(|queue| put(&mut bytes, &queue));
    }

    bytes.push(format);
    put(&mut bytes, &head);
    if format != FORMAT {
        put(&mut bytes, deleted_before);
    }
    if let Some(last_batch) = index.segmented_last() {
        put(&mut bytes, &last_batch);
    }

    for chunk in index.chunks() {
        put(&mut bytes, chunk);
        if format >= FORMAT_WITH_ARRIVALS {
            put(&mut bytes, &chunk.arrived_ms);
        }
    }

    parts.for_each(|producer| put(&mut bytes, &producer));
    consumers.parts().for_each(|consumer| put(&mut bytes, &consumer));
    bytes
}

fn write_done_records(bytes: &mut Vec<u8>, consumers: &Consumers) {
    let done = consumers.done();
    if !done.is_empty() {
        bytes.push(FORMAT_WITH_DONE_RECORDS);
        put(bytes, &(done.len() as u32));
        done.iter().for_each(|consumer| put(bytes, &consumer));
    }
}

fn write_transactions(bytes: &mut Vec<u8>, producer_states: &ProducerStates, aborted: &AbortedRanges) {
    let ProducerStates { by_id, open, uses } = producer_states;
    if !by_id.is_empty() {
        bytes.push(FORMAT_WITH_TRANSACTIONS);
        put(bytes, &(uses, [by_id.len(), open.len(), aborted.0.len()].map(|count| count as u32)));
        by_id.iter().for_each(|producer| put(bytes, &producer));
        open.iter().for_each(|transaction| put(bytes, &transaction));
        aborted.0.iter().for_each(|range| put(bytes, range));
    }
}

/// Returns the oldest format that can hold the index.
fn inner_format(index: &Index, deleted_before: Offset) -> u8 {
    if index.segmented_last().is_some() {
        FORMAT_WITH_SEGMENTS
    } else if index.chunks().iter().any(|chunk| chunk.arrived_ms.is_some()) {
        FORMAT_WITH_ARRIVALS
    } else if deleted_before > Offset::ZERO {
        FORMAT_WITH_DELETED
    } else {
        FORMAT
    }
}

pub(super) fn read(bytes: &[u8]) -> Result<Partition, DecodeError> {
    let Some(mut rest) = bytes.strip_prefix(&[FORMAT_WITH_DONE_RECORDS]) else { return read_with_compaction(bytes) };
    let count = take(&mut rest)?;
    let done = take_all(&mut rest, count)?;
    let partition = read_with_compaction(rest)?;
    Ok(Partition { consumers: partition.consumers.with_done(done), ..partition })
}

fn read_with_compaction(bytes: &[u8]) -> Result<Partition, DecodeError> {
    let Some(mut rest) = bytes.strip_prefix(&[FORMAT_WITH_COMPACTION_POINT]) else { return read_with_losses(bytes) };
    let compaction_point = take(&mut rest)?;
    Ok(Partition { compaction_point, ..read_with_losses(rest)? })
}

fn read_with_losses(bytes: &[u8]) -> Result<Partition, DecodeError> {
    let Some(mut rest) = bytes.strip_prefix(&[FORMAT_WITH_LOSSES]) else { return read_with_epochs(bytes) };
    let losses = take(&mut rest)?;
    Ok(Partition { losses, ..read_with_epochs(rest)? })
}

fn read_with_epochs(bytes: &[u8]) -> Result<Partition, DecodeError> {
    let Some(mut rest) = bytes.strip_prefix(&[FORMAT_WITH_EPOCHS]) else { return read_with_transactions(bytes) };
    let epochs = take(&mut rest)?;
    let committed_epochs = take(&mut rest)?;
    Ok(Partition { epochs, committed_epochs, ..read_with_transactions(rest)? })
}

fn read_with_transactions(bytes: &[u8]) -> Result<Partition, DecodeError> {
    let Some(mut rest) = bytes.strip_prefix(&[FORMAT_WITH_TRANSACTIONS]) else { return read_with_queues(bytes) };
    let (uses, [producers, open, aborted]): (u64, [u32; 3]) = take(&mut rest)?;
    let by_id = take_all(&mut rest, producers)?.into_iter().collect();
    let open = take_all(&mut rest, open)?.into_iter().collect();
    let aborted = AbortedRanges(take_all(&mut rest, aborted)?);
    Ok(Partition { producer_states: ProducerStates { by_id, open, uses }, aborted, ..read_with_queues(rest)? })
}

fn read_with_queues(bytes: &[u8]) -> Result<Partition, DecodeError> {
    let Some(mut rest) = bytes.strip_prefix(&[FORMAT_WITH_QUEUES]) else { return read_without_queues(bytes) };
    let count = take(&mut rest)?;
    let queues: Vec<(String, QueueState)> = take_all(&mut rest, count)?;
    Ok(Partition { queues: Queues(queues.into_iter().collect()), ..read_without_queues(rest)? })
}

fn read_without_queues(bytes: &[u8]) -> Result<Partition, DecodeError> {
    let (format, mut rest) = bytes.split_first().ok_or(DecodeError::Empty)?;
    if !(FORMAT..=FORMAT_WITH_SEGMENTS).contains(format) {
        return Err(DecodeError::Version { found: *format, expected: FORMAT_WITH_LOSSES });
    }

    let head: Head = take(&mut rest)?;
    let deleted_before = if *format == FORMAT { Offset::ZERO } else { take(&mut rest)? };
    if deleted_before > head.end {
        return Err(DecodeError::Empty);
    }
    let last_batch = (*format == FORMAT_WITH_SEGMENTS).then(|| take(&mut rest)).transpose()?;

    let mut chunks = Vec::new();
    for _ in 0..head.chunks {
        let mut chunk: Chunk = take(&mut rest)?;
        if *format >= FORMAT_WITH_ARRIVALS {
            chunk.arrived_ms = take(&mut rest)?;
        }
        chunks.push(chunk);
    }

    let producers: Vec<(i64, Producer)> = take_all(&mut rest, head.producers)?;
    let consumers: Vec<(String, ConsumerState)> = take_all(&mut rest, head.consumers)?;
    if !rest.is_empty() {
        return Err(DecodeError::Trailing { left: rest.len() });
    }

    let index = match last_batch {
        Some(last_batch) => Index::from_segmented(chunks, head.end, head.last_index, last_batch),
        None => Index::from_parts(chunks, head.end, head.last_index),
    };
    Ok(Partition {
        index: index.ok_or(DecodeError::Empty)?,
        producers: Producers::from_parts(head.next_producer_id, producers).ok_or(DecodeError::Empty)?,
        consumers: Consumers::from_parts(consumers),
        counters: head.counters,
        deleted_before,
        ..Partition::default()
    })
}

fn put<T: Serialize>(bytes: &mut Vec<u8>, value: &T) {
    let frame = command::encode(value);
    bytes.put_u32_le(frame.len() as u32);
    bytes.extend_from_slice(&frame);
}

fn take<T: for<'de> Deserialize<'de>>(rest: &mut &[u8]) -> Result<T, DecodeError> {
    let (length, after) = rest.split_first_chunk().ok_or(DecodeError::Empty)?;
    let length = u32::from_le_bytes(*length) as usize;
    let (frame, after) = after.split_at_checked(length).ok_or(DecodeError::Empty)?;
    *rest = after;
    command::decode(frame)
}

/// The count is untrusted, so no memory is reserved for it in advance.
fn take_all<T: for<'de> Deserialize<'de>>(rest: &mut &[u8], count: u32) -> Result<Vec<T>, DecodeError> {
    let mut all = Vec::new();
    for _ in 0..count {
        all.push(take(rest)?);
    }
    Ok(all)
}
