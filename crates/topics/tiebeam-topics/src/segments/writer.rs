//! Adds batches to a segment, and recovers one after a crash.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use tiebeam_storage::BLOB_OWNER_BYTES;
use tiebeam_storage::disk::{DiskFile, is_shortage};

use super::files::{Files, INDEX, LOG, SegmentId};
use super::index::{ENTRY_BYTES, Entry, Header};
use super::segment::{Segment, State};
use crate::Offset;
use crate::batch::{BATCH_HEADER_BYTES, StoredBatch};

/// How many bytes are collected for one write.
const BUFFER_BYTES: usize = 256 * 1024;

/// Adds batches to a segment. They are durable after [`SegmentWriter::sync`], and can be read after
/// [`SegmentWriter::finish`].
#[derive(Debug)]
pub(super) struct SegmentWriter {
    /// The segment with the new batches.
    pub(super) segment: Segment,
    /// The number of entries that the index had before.
    blocks_before: u64,
    file: Arc<dyn DiskFile>,
    /// The last batches, which aren't written yet.
    buffer: Vec<u8>,
    /// The new entries of the index.
    entries: Vec<u8>,
    /// Where the current block begins.
    block_start: u64,
    block_bytes_min: u64,
}

impl SegmentWriter {
    /// Continues `segment`, whose batches are in `file`.
    pub(super) fn new(segment: Segment, file: Arc<dyn DiskFile>, block_bytes_min: u64) -> Self {
        let blocks_before = segment.blocks;
        let block_start = segment.whole.bytes;
        Self { segment, blocks_before, file, buffer: Vec::new(), entries: Vec::new(), block_start, block_bytes_min }
    }

    /// Adds the batch that follows the last one.
    pub(super) fn push(&mut self, batch: &StoredBatch) -> io::Result<()> {
        self.check_follows(batch)?;
        batch.write_to(&mut self.buffer);
        self.count(batch);
        if self.buffer.len() >= BUFFER_BYTES { self.flush() } else { Ok(()) }
    }

    /// Adds the batch that follows the last one and is in the file already, by writing its base offset.
    pub(super) fn push_in_place(&mut self, batch: &StoredBatch) -> io::Result<()> {
        self.check_follows(batch)?;
        let base: [u8; BLOB_OWNER_BYTES] = batch.base.get().to_be_bytes();
        self.file.write_at(&base, self.segment.whole.bytes)?;
        self.count(batch);
        Ok(())
    }

    fn check_follows(&self, batch: &StoredBatch) -> io::Result<()> {
        if batch.base != self.segment.end() {
            let reason = format!("batch at offset {} doesn't follow offset {}", batch.base, self.segment.end());
            return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
        }
        Ok(())
    }

    /// Makes the batches durable, but not the name of a new file.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        self.flush()?;
        if tiebeam_world::mutation("segment-without-sync") { Ok(()) } else { self.file.sync_data() }
    }

    /// Writes the index. The batches must be in the file `.log`, and synced.
    pub(super) fn finish(mut self, files: &Files) -> io::Result<Segment> {
        self.end_block();
        let path = files.path(self.segment.id, INDEX);
        if self.blocks_before > 0 {
            files.disk.open(&path)?.write_at(&self.entries, (1 + self.blocks_before) * ENTRY_BYTES)?;
            return Ok(self.segment);
        }
        // An index proves that its segment is durable, and that includes the name.
        files.disk.sync_dir(&files.dir)?;
        let mut index = Vec::new();
        self.segment.header.write_to(&mut index);
        index.extend(self.entries);
        files.disk.create(&path)?.write_at(&index, 0)?;
        Ok(self.segment)
    }

    fn count(&mut self, batch: &StoredBatch) {
        let Entry { bytes, max_timestamp_ms, .. } = self.segment.whole;
        let bytes = bytes + batch.bytes.len() as u64;
        let max_timestamp_ms = max_timestamp_ms.max(batch.max_timestamp_ms());
        self.segment.whole = Entry { end: batch.end(), bytes, max_timestamp_ms };
        // The index then tells exactly how many bytes are compacted.
        if bytes - self.block_start >= self.block_bytes_min || batch.end() == self.segment.header.compacted_to {
            self.end_block();
        }
    }

    fn end_block(&mut self) {
        if self.segment.whole.bytes > self.block_start {
            self.segment.whole.write_to(&mut self.entries);
            self.segment.blocks += 1;
            self.block_start = self.segment.whole.bytes;
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        if !self.buffer.is_empty() {
            self.file.write_at(&self.buffer, self.segment.whole.bytes - self.buffer.len() as u64)?;
            self.buffer.clear();
        }
        Ok(())
    }
}

/// Opens a segment, and indexes the intact batches that its index lacks.
pub(super) fn recover(files: &Files, id: SegmentId, block_bytes_min: u64) -> io::Result<Segment> {
    let file = files.disk.open(&files.path(id, LOG))?;
    match Segment::from_index(files, id) {
        Ok(indexed) if indexed.whole.bytes <= file.len()? => index_rest(files, indexed, file, block_bytes_min),
        Err(error) if is_shortage(&error) => Err(error),
        _ => rebuild_index(files, id, block_bytes_min),
    }
}

/// Reads a whole segment, and writes a new index of its batches up to the first damaged one.
pub(super) fn rebuild_index(files: &Files, id: SegmentId, block_bytes_min: u64) -> io::Result<Segment> {
    let file = files.disk.open(&files.path(id, LOG))?;
    let header = Header { created_ms: tiebeam_world::wall_clock_ms(), compacted_to: Offset::ZERO };
    index_rest(files, Segment::empty(id, header), file, block_bytes_min)
}

/// Bytes after the intact batches stay, and seal the segment. They are usually a torn write, which the log repeats, but
/// may be damaged records that no other replica has.
fn index_rest(files: &Files, indexed: Segment, file: Arc<dyn DiskFile>, block_bytes_min: u64) -> io::Result<Segment> {
    let len = file.len()?;
    let mut writer = SegmentWriter::new(indexed, Arc::clone(&file), block_bytes_min);
    while let Some(batch) = batch_after(&*file, writer.segment.whole, len)? {
        writer.count(&batch);
    }
    // A process that was killed has left its last batches in the page cache.
    let segment =
        if writer.segment == indexed { indexed } else { writer.sync().and_then(|()| writer.finish(files))? };
    let is_open = segment.whole.bytes == len && segment.header.compacted_to == Offset::ZERO;
    Ok(Segment { state: if is_open { State::Open } else { State::Sealed }, ..segment })
}

/// Reads all batches of `segment` without its index.
pub(super) fn verify(files: &Files, segment: &Segment) -> io::Result<()> {
    let file = files.disk.open(&files.path(segment.id, LOG))?;
    let mut read = Entry::start(segment.base());
    while read.end < segment.end() {
        let damaged = || io::Error::new(io::ErrorKind::InvalidData, format!("batch at offset {} is damaged", read.end));
        let batch = batch_after(&*file, read, segment.whole.bytes)?.ok_or_else(damaged)?;
        read.end = batch.end();
        read.bytes += batch.bytes.len() as u64;
    }
    Ok(())
}

/// Reads the batch that follows `before` in a file of `len` bytes; `None` if there is no intact one.
fn batch_after(file: &dyn DiskFile, before: Entry, len: u64) -> io::Result<Option<StoredBatch>> {
    let read = |size: usize| -> io::Result<Bytes> {
        let mut bytes = vec![0; (size as u64).min(len - before.bytes) as usize];
        file.read_at(&mut bytes, before.bytes).map(|()| bytes.into())
    };
    let header = read(BATCH_HEADER_BYTES)?;
    match StoredBatch::size(&header).filter(|_| header.starts_with(&before.end.get().to_be_bytes())) {
        Some(size) => Ok(StoredBatch::take_verified(&mut read(size)?)),
        None => Ok(None),
    }
}
