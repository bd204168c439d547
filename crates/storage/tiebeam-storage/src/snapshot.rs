//! Snapshots of groups. Each is one file, written under a temporary name and then renamed, so a reader finds a complete
//! one or none.

mod draft;
mod header;
mod reader;

use std::collections::BTreeMap;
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

/// The number of locks for the files of groups. A commit holds one while it syncs, so groups should rarely share it.
const SHARDS: usize = 32;

/// The numbers of the snapshots of groups, in ascending order.
type Numbers = BTreeMap<GroupId, Vec<u64>>;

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
        /// The call that failed, as a verb such as `create` or `sync`.
        operation: &'static str,
        /// The file or directory.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The file is damaged. An older snapshot is not used instead.
    #[error(
        "snapshot {} of group {group} is corrupt; hint: tiebeam storage repair sets the node's data aside, \
         and the node gets back only what other replicas have",
        path.display()
    )]
    Corrupt {
        /// The group whose replica can't start from this snapshot.
        group: GroupId,
        /// The damaged snapshot, which stays on the disk.
        path: PathBuf,
    },
    /// The file was written by another version of this program.
    #[error("snapshot {} has format version {found}, this program reads version {supported}", path.display())]
    Version {
        /// The snapshot that this program can't read.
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
/// file, and gets its name and number when it is complete. The directory is listed only once, so no other store may
/// write to it meanwhile.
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
    shards: [Mutex<Numbers>; SHARDS],
    /// The result of [`SnapshotStore::checkpoints`].
    checkpoints: Mutex<Option<SnapshotStore>>,
    /// The number of temporary files created so far.
    temporary: AtomicU64,
}

impl Names {
    fn lock(&self, group: GroupId) -> MutexGuard<'_, Numbers> {
        lock(&self.shards[(group.0 % SHARDS as u64) as usize])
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
        let mut opened = lock(&self.names.checkpoints);
        if let Some(store) = &*opened {
            return Ok(store.clone());
        }
        let store = Self::open_at(self.dir.with_file_name(CHECKPOINTS_DIR), Arc::clone(&self.disk))?;
        Ok(opened.insert(store).clone())
    }

    /// Returns the disk and the directory of the snapshots. Files that snapshots refer to belong in a subdirectory.
    #[must_use]
    pub fn location(&self) -> (&Arc<dyn Disk>, &Path) {
        (&self.disk, &self.dir)
    }

    fn open_at(dir: PathBuf, disk: Arc<dyn Disk>) -> Result<Self, SnapshotError> {
        let store = Self { dir, disk, names: Arc::default() };
        store.disk.create_dir(&store.dir).map_err(io_error("create directory", &store.dir))?;
        // Names are listed in ascending order, and their numbers have a fixed width.
        for name in store.disk.list(&store.dir).map_err(io_error("list", &store.dir))? {
            if name.ends_with(".tmp") {
                let path = store.dir.join(name);
                store.disk.remove(&path).map_err(io_error("remove", &path))?;
            } else if let Some((group, number)) = parse_name(&name) {
                store.names.lock(group).entry(group).or_default().push(number);
            }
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
        let names = self.names.lock(group);
        names.get(&group).and_then(|numbers| numbers.last()).map(|number| self.reader(group, *number)).transpose()
    }

    /// Verifies all stored snapshots of `group`, and returns the size of the newest one's data.
    ///
    /// # Errors
    /// Fails as [`SnapshotStore::latest`] does.
    pub fn verify(&self, group: GroupId) -> Result<Option<u64>, SnapshotError> {
        let mut newest = None;
        let mut part = vec![0; PART_BYTES];
        let numbers = self.names.lock(group).get(&group).cloned().unwrap_or_default();
        for number in numbers {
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
        let mut names = self.names.lock(group);
        let Some(numbers) = names.get_mut(&group) else { return Ok(()) };
        self.remove_oldest(group, numbers, numbers.len())?;
        self.disk.sync_dir(&self.dir).map_err(io_error("sync", &self.dir))?;
        names.remove(&group);
        Ok(())
    }

    /// Removes the first `count` of a group's snapshots from the disk and from `numbers`.
    fn remove_oldest(&self, group: GroupId, numbers: &mut Vec<u64>, count: usize) -> Result<(), SnapshotError> {
        for _ in 0..count {
            let path = self.path(group, numbers[0]);
            match self.disk.remove(&path) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(io_error("remove", &path)(error)),
                _ => numbers.remove(0),
            };
        }
        Ok(())
    }

    fn reader(&self, group: GroupId, number: u64) -> Result<SnapshotReader, SnapshotError> {
        SnapshotReader::open(&*self.disk, group, number, self.path(group, number))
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

/// Returns the group and the number in the name of a snapshot's file.
fn parse_name(name: &str) -> Option<(GroupId, u64)> {
    let (group, number) = name.strip_suffix(".snap")?.split_once('-')?;
    Some((GroupId(group.parse().ok()?), number.parse().ok()?))
}

fn io_error(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> SnapshotError {
    let path = path.to_owned();
    move |source| SnapshotError::Io { operation, path, source }
}
