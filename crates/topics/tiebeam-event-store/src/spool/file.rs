//! The file of the spool: a sequence of frames.
//!
//! ```text
//! [CRC-32C of the rest: u32][version: u8 = 1][length of the event: u32][stream: u64][number: u64][event]
//! ```
//!
//! Numbers are little-endian. A frame of stream 0 has no event. Its number counts the events that were dropped and not
//! reported yet, and the last such frame is valid.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes};
use tiebeam_storage::disk::{Disk, DiskFile};

const VERSION: u8 = 1;
const NAME: &str = "spool";
const DRAFT_NAME: &str = "spool.new";

/// The size of a frame without its event.
pub(super) const FRAME_BYTES: usize = 25;

/// An event with its place in its stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Frame {
    pub(super) stream: u64,
    pub(super) number: u64,
    pub(super) json: Bytes,
}

impl Frame {
    pub(super) fn write_to(&self, bytes: &mut Vec<u8>) {
        let start = bytes.len();
        bytes.put_u32_le(0);
        bytes.put_u8(VERSION);
        bytes.put_u32_le(self.json.len() as u32);
        bytes.put_u64_le(self.stream);
        bytes.put_u64_le(self.number);
        bytes.put_slice(&self.json);
        let checksum = crc32c::crc32c(&bytes[start + 4..]);
        bytes[start..start + 4].copy_from_slice(&checksum.to_le_bytes());
    }

    /// Removes the first intact frame from `bytes`, and the damaged bytes before it. Returns the number of those, and
    /// the frame unless `bytes` has none.
    ///
    /// JSON has no control characters, so the text of an event can't pass for a frame.
    pub(super) fn take_next(bytes: &mut Bytes) -> (usize, Option<Self>) {
        let mut skipped = 0;
        while !bytes.is_empty() {
            if let Some(frame) = Self::take(bytes) {
                return (skipped, Some(frame));
            }
            bytes.advance(1);
            skipped += 1;
        }
        (skipped, None)
    }

    /// Removes the first frame from `bytes`. Returns `None` if it is incomplete or damaged.
    fn take(bytes: &mut Bytes) -> Option<Self> {
        let mut header = bytes.get(..FRAME_BYTES)?;
        let checksum = header.get_u32_le();
        let version = header.get_u8();
        let end = FRAME_BYTES.checked_add(header.get_u32_le() as usize)?;
        let stream = header.get_u64_le();
        let number = header.get_u64_le();
        if version != VERSION || crc32c::crc32c(bytes.get(4..end)?) != checksum {
            return None;
        }
        Some(Self { stream, number, json: bytes.split_to(end).slice(FRAME_BYTES..) })
    }
}

#[derive(Debug)]
pub(super) struct SpoolFile {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The file and its length; `None` if frames can't be appended, so that it must be replaced.
    open: Option<(Arc<dyn DiskFile>, u64)>,
}

impl SpoolFile {
    pub(super) fn new(disk: Arc<dyn Disk>, dir: &Path) -> Self {
        Self { disk, dir: dir.to_owned(), open: None }
    }

    /// Returns up to `bytes_max` bytes of the file, or `None` if there is no file.
    pub(super) fn read(&self, bytes_max: usize) -> io::Result<Option<Bytes>> {
        let file = match self.disk.open(&self.dir.join(NAME)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            file => file?,
        };
        let mut bytes = vec![0; file.len()?.min(bytes_max as u64) as usize];
        file.read_at(&mut bytes, 0)?;
        Ok(Some(bytes.into()))
    }

    /// Returns the length of the file, or `None` if it must be replaced.
    pub(super) fn len(&self) -> Option<u64> {
        self.open.as_ref().map(|(_, len)| *len)
    }

    /// Keeps the first `kept` bytes of the file, appends `frames`, and syncs.
    pub(super) fn append(&mut self, kept: u64, frames: &[u8]) -> io::Result<()> {
        // After an error the contents are unknown.
        let (file, len) = self.open.take().ok_or(io::ErrorKind::NotFound)?;
        if kept < len {
            file.truncate(kept)?;
        }
        file.write_at(frames, kept)?;
        file.sync_data()?;
        self.open = Some((file, kept + frames.len() as u64));
        Ok(())
    }

    /// Replaces the file atomically.
    pub(super) fn replace(&mut self, frames: &[u8]) -> io::Result<()> {
        self.open = None;
        self.disk.create_dir(&self.dir)?;
        let draft = self.dir.join(DRAFT_NAME);
        let file = self.disk.create(&draft)?;
        if let Err(error) = file.write_at(frames, 0).and_then(|()| file.sync_data()) {
            // On a full disk the draft must not keep the last free bytes.
            let _ = self.disk.remove(&draft);
            return Err(error);
        }
        self.disk.rename(&draft, &self.dir.join(NAME))?;
        self.disk.sync_dir(&self.dir)?;
        self.open = Some((file, frames.len() as u64));
        Ok(())
    }
}
