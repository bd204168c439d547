//! Snapshots of groups. Each is one file, written under a temporary name and then renamed, so a reader finds a complete
//! one or none.

mod draft;
mod header;
mod reader;

use std::fmt;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::Bytes;
use tiebeam_wire::GroupId;
use tiebeam_world::lock;

pub use self::draft::SnapshotDraft;
pub use self::reader::SnapshotReader;
use crate::disk::{Disk, is_shortage};

/// The directory of [`SnapshotStore::checkpoints`].
pub(crate) const CHECKPOINTS_DIR: &str = "checkpoints";

/// How many bytes are written before each sync. The log shares the disk, and its next sync has to wait for these
/// writes.
const PART_BYTES: usize = 4 * 1024 * 1024;

/// A saved snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// Metadata of the owner; opaque here.
    pub meta: Bytes,
    /// The state; opaque here.
    pub data: Bytes,
}

/// Errors of saving and reading snapshots.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// The operating system returned an error. After a failed save, the previous snapshot is still the newest.
    #[error("{operation} failed for {}", path.display())]
    Io {
        /// The failed operation.
        operation: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The file is damaged. An older snapshot is not used instead.
    #[error(
        "snapshot {} of group {group} is corrupt; hint: tiebeam storage repair sets the node's data aside, \
         so that the node restores it from the other replicas",
        path.display()
    )]
    Corrupt {
        /// The group.
        group: GroupId,
        /// The file.
        path: PathBuf,
    },
    /// The file was written by another version of this program.
    #[error("snapshot {} has format version {found}, this program reads version {supported}", path.display())]
    Version {
        /// The file.
        path: PathBuf,
        /// The format version of the file.
        found: u32,
        /// The format version that this program reads.
        supported: u32,
    },
}

impl SnapshotError {
    /// Returns whether the operating system only lacked disk space, file handles or memory, so that a retry may succeed
    /// later.
    #[must_use]
    pub fn is_shortage(&self) -> bool {
        matches!(self, Self::Io { source, .. } if is_shortage(source))
    }
}

/// Stores the snapshots of all groups of a node in the directory `snapshots`. Cheap to clone.
///
/// All methods block. Clones can be used concurrently, even for the same group: each snapshot is written to its own
/// file, and gets its name and number when it is complete.
#[derive(Clone)]
pub struct SnapshotStore {
    dir: PathBuf,
    disk: Arc<dyn Disk>,
    names: Arc<Names>,
}

/// The state that clones of a store share.
#[derive(Debug, Default)]
struct Names {
    /// Locked while files get their final names or are removed.
    changing: Mutex<()>,
    /// The number of temporary files created so far.
    temporary: AtomicU64,
}

impl Names {
    fn lock(&self) -> MutexGuard<'_, ()> {
        lock(&self.changing)
    }
}

impl SnapshotStore {
    /// Opens the store in the data directory `dir`, which [`crate::Wal`] has locked, and removes incomplete files.
    ///
    /// # Errors
    /// Returns [`SnapshotError::Io`].
    pub fn open(dir: impl AsRef<Path>, disk: Arc<dyn Disk>) -> Result<Self, SnapshotError> {
        Self::open_at(dir.as_ref().join("snapshots"), disk)
    }

    /// Opens the store of the same node for states that only this node uses. They are in the directory `checkpoints`;
    /// the two stores share no files.
    ///
    /// # Errors
    /// Returns [`SnapshotError::Io`].
    pub fn checkpoints(&self) -> Result<Self, SnapshotError> {
        Self::open_at(self.dir.with_file_name(CHECKPOINTS_DIR), Arc::clone(&self.disk))
    }

    fn open_at(dir: PathBuf, disk: Arc<dyn Disk>) -> Result<Self, SnapshotError> {
        let store = Self { dir, disk, names: Arc::default() };
        store.disk.create_dir(&store.dir).map_err(io_error("create directory", &store.dir))?;
        for name in store.list()?.iter().filter(|name| name.ends_with(".tmp")) {
            let path = store.dir.join(name);
            store.disk.remove(&path).map_err(io_error("remove", &path))?;
        }
        Ok(store)
    }

    /// Saves a snapshot, and keeps the previous one. The snapshot is durable when this returns.
    ///
    /// # Errors
    /// Returns [`SnapshotError::Io`]. The previous snapshot is then still the newest, unless only the last step failed:
    /// then either may be.
    pub fn save(&self, group: GroupId, meta: &[u8], data: &[u8]) -> Result<(), SnapshotError> {
        let mut draft = self.begin(group, meta)?;
        draft.write(data)?;
        draft.commit(|_| true)?;
        Ok(())
    }

    /// Starts a snapshot that is written in parts; see [`SnapshotDraft`].
    ///
    /// # Errors
    /// Returns [`SnapshotError::Io`].
    pub fn begin(&self, group: GroupId, meta: &[u8]) -> Result<SnapshotDraft, SnapshotError> {
        SnapshotDraft::create(self.clone(), group, meta)
    }

    /// Returns the newest snapshot of `group`; `None` if there is none.
    ///
    /// # Errors
    /// Returns [`SnapshotError::Corrupt`] or [`SnapshotError::Version`] with the file's path, or [`SnapshotError::Io`].
    pub fn latest(&self, group: GroupId) -> Result<Option<Snapshot>, SnapshotError> {
        let Some(mut reader) = self.read_latest(group)? else { return Ok(None) };
        let bytes = usize::try_from(reader.len()).map_err(io::Error::other).map_err(io_error("read", &reader.path))?;
        let mut data = vec![0; bytes];
        let mut filled = 0;
        while filled < bytes {
            filled += reader.read(&mut data[filled..])?;
        }
        reader.finish()?;
        Ok(Some(Snapshot { meta: reader.meta, data: data.into() }))
    }

    /// Opens the newest snapshot of `group` for reading in parts; `None` if there is none. It stays readable when newer
    /// snapshots replace it.
    ///
    /// # Errors
    /// Fails as [`SnapshotStore::latest`] does.
    pub fn read_latest(&self, group: GroupId) -> Result<Option<SnapshotReader>, SnapshotError> {
        let _names = self.names.lock();
        self.numbers(group)?.last().map(|number| self.reader(group, *number)).transpose()
    }

    /// Verifies all stored snapshots of `group`, and returns the size of the newest one's data.
    ///
    /// # Errors
    /// Fails as [`SnapshotStore::latest`] does.
    pub fn verify(&self, group: GroupId) -> Result<Option<u64>, SnapshotError> {
        let mut newest = None;
        let mut part = vec![0; PART_BYTES];
        for number in self.numbers(group)? {
            let mut reader = self.reader(group, number)?;
            while reader.read(&mut part)? > 0 {}
            reader.finish()?;
            newest = Some(reader.len());
        }
        Ok(newest)
    }

    /// Removes all snapshots of `group`.
    ///
    /// # Errors
    /// Returns [`SnapshotError::Io`]. Some snapshots may remain.
    pub fn remove(&self, group: GroupId) -> Result<(), SnapshotError> {
        let _names = self.names.lock();
        for number in self.numbers(group)? {
            let path = self.path(group, number);
            self.disk.remove(&path).map_err(io_error("remove", &path))?;
        }
        self.disk.sync_dir(&self.dir).map_err(io_error("sync", &self.dir))
    }

    fn reader(&self, group: GroupId, number: u64) -> Result<SnapshotReader, SnapshotError> {
        SnapshotReader::open(&*self.disk, group, number, self.path(group, number))
    }

    /// Returns the numbers of a group's snapshots in ascending order.
    fn numbers(&self, group: GroupId) -> Result<Vec<u64>, SnapshotError> {
        let prefix = format!("{:020}-", group.0);
        let number = |name: &String| name.strip_prefix(&prefix)?.strip_suffix(".snap")?.parse().ok();
        // Names are listed in ascending order and have a fixed width.
        Ok(self.list()?.iter().filter_map(number).collect())
    }

    fn list(&self) -> Result<Vec<String>, SnapshotError> {
        self.disk.list(&self.dir).map_err(io_error("list", &self.dir))
    }

    fn path(&self, group: GroupId, number: u64) -> PathBuf {
        self.dir.join(format!("{:020}-{number:020}.snap", group.0))
    }
}

impl fmt::Debug for SnapshotStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SnapshotStore").field("dir", &self.dir).finish_non_exhaustive()
    }
}

fn io_error(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> SnapshotError {
    let path = path.to_owned();
    move |source| SnapshotError::Io { operation, path, source }
}
