//! Turns the writes of a batch into records with checksums. For a backlog, another thread does so during the sync of
//! the batch before.

use std::thread::JoinHandle;

use tiebeam_wire::GroupId;

use crate::format::{Batch, BatchBuilder, RecordKind};
use crate::wal::entry::{Location, SplitEntry};
use crate::wal::write::Change;

/// Where a batch begins. Its records are valid only there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct BatchPosition {
    pub(super) segment: u64,
    pub(super) offset: u64,
    pub(super) number: u64,
}

impl BatchPosition {
    /// Starts a batch here, and reuses the memory of `buffer`.
    pub(super) fn begin(self, buffer: Vec<u8>) -> BatchBuilder {
        BatchBuilder::new(self.segment, self.offset, self.number, buffer)
    }

    /// Returns the position behind `batch`, which begins here.
    pub(super) const fn behind(self, batch: &Batch) -> Self {
        Self { segment: self.segment, offset: self.offset + batch.len(), number: self.number + 1 }
    }
}

/// The records of a batch.
pub(super) struct EncodedBatch {
    pub(super) bytes: Batch,
    /// The locations of its entries, in order.
    pub(super) locations: Vec<Location>,
}

impl EncodedBatch {
    pub(super) fn new<'a>(
        position: BatchPosition,
        changes: impl Iterator<Item = (GroupId, &'a Change)>,
        buffer: Vec<u8>,
    ) -> Self {
        let mut records = position.begin(buffer);
        let mut locations = Vec::new();
        for (group, change) in changes {
            push(&mut records, group, change, &mut locations);
        }

        for location in &mut locations {
            location.segment = position.segment;
        }
        Self { bytes: records.finish_shared(), locations }
    }
}

/// The next batch, which a thread of its own encodes. Its writes are still in the queue, so this may just be dropped.
pub(super) struct PreparedBatch {
    position: BatchPosition,
    writes: usize,
    thread: JoinHandle<EncodedBatch>,
}

impl PreparedBatch {
    /// Starts to encode `changes` for `position`. Returns `None` if no thread can be started.
    pub(super) fn start(position: BatchPosition, changes: Vec<(GroupId, Change)>, buffer: Vec<u8>) -> Option<Self> {
        let writes = changes.len();
        let encode =
            move || EncodedBatch::new(position, changes.iter().map(|(group, change)| (*group, change)), buffer);

        // Starting a thread costs little beside copying a full batch.
        match std::thread::Builder::new().name("wal-encoder".to_owned()).spawn(encode) {
            Ok(thread) => Some(Self { position, writes, thread }),
            Err(error) => {
                tracing::debug!(%error, "no thread can be started, so the writer encodes its next batch itself");
                None
            }
        }
    }

    /// Waits for the records of the batch, which has `writes`. Returns `None` if they don't belong at `position`,
    /// because the writer has started a segment or written records of its own since.
    pub(super) fn finish(self, position: BatchPosition, writes: usize) -> Option<EncodedBatch> {
        assert_eq!(self.writes, writes, "a full batch doesn't change while it is queued");
        let encoded = self.thread.join().ok()?;
        (self.position == position).then_some(encoded)
    }
}

fn push(records: &mut BatchBuilder, group: GroupId, change: &Change, locations: &mut Vec<Location>) {
    match change {
        // Replacements are written after this batch, because only then is it known which entries exist.
        Change::Barrier | Change::Replace(_) => {}
        Change::Append { entries, checksums, blobs, blob_locations } => {
            let mut blobs = blobs.iter().zip(blob_locations).peekable();
            let mut checksums = checksums.iter().peekable();
            for entry in entries {
                let SplitEntry { index, head, body } = entry;
                let offset = if let Some((_, blob)) = blobs.next_if(|((of, _), _)| of == index) {
                    records.push(RecordKind::EntryWithBlob, group, *index, &blob.encode_with(head, body))
                } else if let Some((_, checksum)) = checksums.next_if(|(of, _)| of == index) {
                    records.push_shared(group, *index, head, body.clone(), *checksum)
                } else {
                    records.push(RecordKind::Entry, group, *index, body)
                };

                locations.push(Location {
                    segment: 0,
                    offset: u32::try_from(offset).expect("a segment and a write are at most 1 GiB each"),
                    length: u32::try_from(entry.len()).expect("a write is at most 1 GiB"),
                });
            }
        }
        Change::State(slot, value) => _ = records.push(RecordKind::State, group, u64::from(slot.number()), value),
        Change::Truncate { after } => _ = records.push(RecordKind::Truncate, group, *after, b""),
        Change::Purge { upto, value } => _ = records.push(RecordKind::Purge, group, *upto, value),
        Change::Remove => _ = records.push(RecordKind::Remove, group, 0, b""),
    }
}
