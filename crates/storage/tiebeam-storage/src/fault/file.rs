use std::io;

use super::{FileId, MemDisk, Operation};
use crate::disk::DiskFile;

/// The contents of a file.
#[derive(Clone, Debug, Default)]
pub(super) struct Content {
    visible: Vec<u8>,
    durable: Vec<u8>,
    /// The changes since the last sync, in order.
    changes: Vec<Change>,
}

#[derive(Clone, Debug)]
pub(super) enum Change {
    Write { offset: usize, bytes: Vec<u8> },
    Truncate(usize),
}

impl Change {
    pub(super) fn apply(&self, content: &mut Vec<u8>) {
        match self {
            Self::Write { offset, bytes } => write(content, *offset, bytes),
            Self::Truncate(len) => content.resize(*len, 0),
        }
    }
}

/// Writes `bytes` at `offset`. A gap before it is filled with zeros.
pub(super) fn write(content: &mut Vec<u8>, offset: usize, bytes: &[u8]) {
    if content.len() < offset {
        content.resize(offset, 0);
    }
    let (overwriting, appended) = bytes.split_at(bytes.len().min(content.len() - offset));
    content[offset..offset + overwriting.len()].copy_from_slice(overwriting);
    content.extend_from_slice(appended);
}

impl Content {
    pub(super) fn durable(bytes: Vec<u8>) -> Self {
        Self { visible: bytes.clone(), durable: bytes, changes: Vec::new() }
    }

    pub(super) fn visible(&self) -> &[u8] {
        &self.visible
    }

    /// Returns the durable bytes and the changes since then.
    pub(super) fn durable_and_changes(&self) -> (&[u8], &[Change]) {
        (&self.durable, &self.changes)
    }

    pub(super) fn flip_bit(&mut self, bit: usize) {
        self.visible[bit / 8] ^= 1 << (bit % 8);
        if let Some(byte) = self.durable.get_mut(bit / 8) {
            *byte ^= 1 << (bit % 8);
        }
    }

    fn change(&mut self, change: Change) {
        change.apply(&mut self.visible);
        self.changes.push(change);
    }

    fn sync(&mut self, fails: bool) {
        for change in self.changes.drain(..).filter(|_| !fails) {
            change.apply(&mut self.durable);
        }
    }
}

#[derive(Debug)]
pub(super) struct MemFile {
    disk: MemDisk,
    id: FileId,
}

impl MemFile {
    pub(super) const fn new(disk: MemDisk, id: FileId) -> Self {
        Self { disk, id }
    }

    fn operate(&self, operation: Operation, act: impl FnOnce(&mut Content, bool) -> io::Result<()>) -> io::Result<()> {
        let id = self.id;
        self.disk.lock().operate(operation, |inner, fails| {
            act(inner.files.get_mut(&id).expect("a file lives as long as the disk"), fails)
        })
    }

    /// Returns how many more bytes fit on the disk.
    fn room(&self) -> u64 {
        let inner = self.disk.lock();
        let used: usize = inner.names.values().filter_map(|id| Some(inner.files.get(id)?.visible.len())).sum();
        inner.bytes_max.map_or(u64::MAX, |max| max.saturating_sub(used as u64))
    }

    fn read<T>(&self, read: impl FnOnce(&Content) -> io::Result<T>) -> io::Result<T> {
        let inner = self.disk.lock();
        inner.check_power()?;
        read(inner.files.get(&self.id).expect("a file lives as long as the disk"))
    }
}

impl DiskFile for MemFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let offset = usize::try_from(offset).map_err(io::Error::other)?;
        let room = self.room();
        self.operate(Operation::Write, |content, fails| {
            let grows = (offset + bytes.len()).saturating_sub(content.visible.len()) as u64;
            let full = grows > room;
            // A failing write usually writes some of its bytes.
            let written = if fails || full { bytes.len() / 2 } else { bytes.len() };
            content.change(Change::Write { offset, bytes: bytes[..written].to_vec() });
            if full { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
        })
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let offset = usize::try_from(offset).map_err(io::Error::other)?;
        self.read(|content| {
            let bytes = content.visible.get(offset..offset + buffer.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
            buffer.copy_from_slice(bytes);
            Ok(())
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        self.operate(Operation::SyncData, |content, fails| {
            content.sync(fails);
            Ok(())
        })
    }

    fn len(&self) -> io::Result<u64> {
        self.read(|content| Ok(content.visible.len() as u64))
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        let len = usize::try_from(len).map_err(io::Error::other)?;
        self.operate(Operation::Truncate, |content, fails| {
            if !fails {
                content.change(Change::Truncate(len));
            }
            Ok(())
        })
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        let room = self.room();
        let len = usize::try_from(len).map_err(io::Error::other)?;
        self.operate(Operation::Reserve, |content, fails| {
            let grows = len.saturating_sub(content.visible.len());
            if grows as u64 > room {
                return Err(io::ErrorKind::StorageFull.into());
            }
            if grows > 0 && !fails {
                content.change(Change::Truncate(len));
            }
            Ok(())
        })
    }
}
