//! The files of one replica: `snapshots/rows/GROUP-ID.rows`.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, Weak};

use bytes::Bytes;
use tiebeam_storage::SnapshotStore;
use tiebeam_storage::disk::{Disk, DiskFile};
use tiebeam_wire::{GroupId, checksum};
use tiebeam_world::lock;

use crate::manifest::{FileInfo, Manifest};

/// How many bytes are read or written at once. Each part is synced, because the log's next sync waits for all bytes
/// that the disk hasn't written yet.
pub(crate) const PART_BYTES: usize = 1024 * 1024;

/// Creates, copies and removes the files of one replica's store. All methods block. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Files {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    group: GroupId,
    /// A file is in use for as long as a store, a merge or a download has it open.
    open: Arc<Mutex<BTreeMap<u64, Weak<OpenFile>>>>,
}

#[derive(Debug)]
pub(crate) struct OpenFile {
    pub(crate) id: u64,
    path: PathBuf,
    file: Arc<dyn DiskFile>,
}

/// A file that is being written from its beginning to its end.
#[derive(Clone, Debug)]
pub(crate) struct Draft {
    pub(crate) file: Arc<OpenFile>,
    pub(crate) written: FileInfo,
}

/// A file that is being copied from another replica. It is in use until this is dropped.
#[derive(Clone, Debug)]
pub struct Download {
    draft: Draft,
    wanted: FileInfo,
}

impl Files {
    /// Returns the files of `group`, which are beside its snapshots.
    #[must_use]
    pub fn new(snapshots: &SnapshotStore, group: GroupId) -> Self {
        let (disk, dir) = snapshots.location();
        Self { disk: Arc::clone(disk), dir: dir.join("rows"), group, open: Arc::default() }
    }

    /// Removes the files that aren't in use. Call this only while the store of the newest snapshot is open.
    ///
    /// # Errors
    /// The error of the disk.
    pub fn remove_unused(&self) -> io::Result<()> {
        let mut open = lock(&self.open);
        open.retain(|_, file| file.strong_count() > 0);
        let names = match self.disk.list(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            names => names?,
        };
        let prefix = format!("{:020}-", self.group.0);
        let id_of = |name: &String| u64::from_str_radix(name.strip_prefix(&prefix)?.strip_suffix(".rows")?, 16).ok();
        let mut unused = names.iter().filter_map(id_of).filter(|id| !open.contains_key(id));
        unused.try_for_each(|id| self.disk.remove(&self.path(id)))
    }

    /// Returns the next part of the file `id` from `offset` on, for the [`Download`] of another replica.
    ///
    /// # Errors
    /// The error of the disk; [`io::ErrorKind::NotFound`] if a merge has replaced the file.
    pub fn read_part(&self, id: u64, offset: u64) -> io::Result<Bytes> {
        let file = self.open(id)?;
        let left = file.len()?.saturating_sub(offset);
        Ok(file.read(offset, left.min(PART_BYTES as u64) as usize)?.into())
    }

    /// Begins to copy a file. The download is complete at once if this replica has the file.
    ///
    /// # Errors
    /// The error of the disk.
    pub fn download(&self, wanted: FileInfo) -> io::Result<Download> {
        let in_use = lock(&self.open).get(&wanted.id).and_then(Weak::upgrade);
        let draft = match in_use {
            // A download writes the last part only if the checksum is right.
            Some(file) if file.len()? == wanted.bytes => {
                file.file.sync_data().map_err(at(&file.path))?;
                Draft { file, written: wanted }
            }
            // An earlier download may still be writing this file, so the same bytes are written without a truncation.
            Some(file) => Draft::new(file),
            None => self.check_room(wanted.bytes).and_then(|()| self.create(wanted.id))?,
        };
        Ok(Download { draft, wanted })
    }

    /// Verifies all files that the newest snapshot of `group` names, and returns their size.
    ///
    /// # Errors
    /// The error of the disk, or [`io::ErrorKind::InvalidData`]. Both name the file.
    pub fn verify_newest(snapshots: &SnapshotStore, group: GroupId) -> io::Result<u64> {
        let Some(snapshot) = snapshots.latest(group).map_err(io::Error::other)? else { return Ok(0) };
        let (Manifest(all), _) = Manifest::split(&snapshot.data).map_err(io::Error::other)?.unwrap_or_default();
        let files = Self::new(snapshots, group);
        all.into_iter().map(|info| files.verify(info).map(|()| info.bytes)).sum()
    }

    /// Reads a whole file, and compares it with its size and checksum.
    pub(crate) fn verify(&self, info: FileInfo) -> io::Result<()> {
        self.open(info.id)?.verify(info)
    }

    /// Refuses a file of `bytes` if it would take more than half of the free space, which the log needs too.
    pub(crate) fn check_room(&self, bytes: u64) -> io::Result<()> {
        match self.dir.parent().and_then(|dir| self.disk.space(dir).ok()) {
            Some(space) if space.free_bytes / 2 < bytes => {
                let why =
                    format!("a file of {bytes} bytes would take more than half of the {} free bytes", space.free_bytes);
                Err(io::Error::new(io::ErrorKind::StorageFull, format!("{why}; hint: free space on this node's disk")))
            }
            _ => Ok(()),
        }
    }

    /// Creates an empty file whose name is durable.
    pub(crate) fn create(&self, id: u64) -> io::Result<Draft> {
        let path = self.path(id);
        let mut open = lock(&self.open);
        let created = self.disk.create_dir(&self.dir).and_then(|()| self.disk.create(&path));
        let file = created.and_then(|file| self.disk.sync_dir(&self.dir).map(|()| file)).map_err(at(&path))?;
        let file = Arc::new(OpenFile { id, path, file });
        open.insert(id, Arc::downgrade(&file));
        Ok(Draft::new(file))
    }

    pub(crate) fn open(&self, id: u64) -> io::Result<Arc<OpenFile>> {
        let path = self.path(id);
        let mut open = lock(&self.open);
        if let Some(file) = open.get(&id).and_then(Weak::upgrade) {
            return Ok(file);
        }
        let file = Arc::new(OpenFile { id, file: self.disk.open(&path).map_err(at(&path))?, path });
        open.insert(id, Arc::downgrade(&file));
        Ok(file)
    }

    fn path(&self, id: u64) -> PathBuf {
        self.dir.join(format!("{:020}-{id:016x}.rows", self.group.0))
    }
}

impl OpenFile {
    pub(crate) fn read(&self, offset: u64, bytes: usize) -> io::Result<Vec<u8>> {
        let mut read = vec![0; bytes];
        self.file.read_at(&mut read, offset).map_err(at(&self.path))?;
        Ok(read)
    }

    pub(crate) fn len(&self) -> io::Result<u64> {
        self.file.len().map_err(at(&self.path))
    }

    pub(crate) fn corrupt(&self) -> io::Error {
        let hint =
            "tiebeam storage repair sets the node's data aside, and the node gets back only what other replicas have";
        io::Error::new(io::ErrorKind::InvalidData, format!("{} is corrupt; hint: {hint}", self.path.display()))
    }

    fn verify(&self, info: FileInfo) -> io::Result<()> {
        let bytes = self.len()?;
        let mut found = 0;
        for offset in (0..bytes).step_by(PART_BYTES) {
            found = checksum::extend(found, &self.read(offset, (bytes - offset).min(PART_BYTES as u64) as usize)?);
        }
        if (bytes, found) == (info.bytes, info.checksum) { Ok(()) } else { Err(self.corrupt()) }
    }
}

impl Draft {
    fn new(file: Arc<OpenFile>) -> Self {
        Self { written: FileInfo { id: file.id, bytes: 0, checksum: 0 }, file }
    }

    /// Appends `part`, and makes it durable.
    pub(crate) fn append(&mut self, part: &[u8]) -> io::Result<()> {
        let OpenFile { file, path, .. } = &*self.file;
        file.write_at(part, self.written.bytes).and_then(|()| file.sync_data()).map_err(at(path))?;
        self.written.bytes += part.len() as u64;
        self.written.checksum = checksum::extend(self.written.checksum, part);
        Ok(())
    }
}

impl Download {
    /// Returns the offset of the next part, or `None` if the file is complete and durable.
    #[must_use]
    pub fn next_offset(&self) -> Option<u64> {
        (self.draft.written != self.wanted).then_some(self.draft.written.bytes)
    }

    /// Returns the offsets of all parts that are missing, so that they can be requested ahead.
    pub fn missing_offsets(&self) -> impl Iterator<Item = u64> + use<> {
        // An empty file with a wrong checksum has a part too, which `append` then refuses.
        let end = self.wanted.bytes;
        self.next_offset().into_iter().flat_map(move |next| (next..end.max(next + 1)).step_by(PART_BYTES))
    }

    /// Appends the next part.
    ///
    /// # Errors
    /// The error of the disk, or [`io::ErrorKind::InvalidData`] if the parts aren't the wanted file. Begin again then.
    pub fn append(&mut self, part: &[u8]) -> io::Result<()> {
        let FileInfo { id, bytes, checksum } = self.wanted;
        let end = self.draft.written.bytes + part.len() as u64;
        let is_wrong_end = end == bytes && checksum::extend(self.draft.written.checksum, part) != checksum;
        if part.is_empty() || end > bytes || is_wrong_end {
            let why = format!("the other replica's file {id:016x} is corrupt; hint: run tiebeam storage check there");
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        self.draft.append(part)
    }
}

/// Adds the file's name to an error.
fn at(path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| io::Error::new(error.kind(), format!("{}: {error}", path.display()))
}
