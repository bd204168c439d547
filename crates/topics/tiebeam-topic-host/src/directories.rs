//! The directories in which a core keeps the segments of its partitions.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tiebeam_cluster::Cluster;
use tiebeam_kv::{Kv, KvError};
use tiebeam_storage::disk::{Disk, DiskLock, MemoryDisk, Space};
use tiebeam_subsystem::{InvalidValue, Section};
use tiebeam_topics::hosting::{Copier, PartitionStore, TOPICS_DIR};
use tiebeam_wire::NodeId;

use crate::catalog::DIRECTORIES;
use crate::volume::Volume;

/// Keeps other nodes out of a directory. No topic can have this name.
const LOCK_FILE: &str = "tiebeam+lock";

/// Has an empty file for each name of a directory that the node has used. It is in the data directory.
const USED_DIR: &str = "directories";

/// The lowest rate at which segments are copied, in bytes a second.
const COPY_RATE_MIN: u64 = 1024 * 1024;

/// The least memory for topics, in bytes. Their log alone may take a third of it.
const MEMORY_BYTES_MIN: u64 = 64 * 1024 * 1024;

/// The pause before the names are written again, while the key store can't be reached.
const ANNOUNCE_PAUSE: Duration = Duration::from_secs(1);

/// Where a core keeps the records of topics.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct TopicsSection {
    /// Further directories for segments, such as `{ cold = "/mnt/cold/tiebeam" }`. A topic chooses one by its name.
    pub directories: BTreeMap<String, PathBuf>,
    /// How fast the core copies segments from other replicas, for all its new, lagging and damaged replicas together.
    /// At least 1 MiB. It must exceed the rate at which their topics grow.
    pub copy_bytes_per_second: u64,
    /// Memory that all topics with `storage=memory` may take together, at least 64 MiB.
    pub memory_bytes: u64,
}

impl Default for TopicsSection {
    fn default() -> Self {
        Self {
            directories: BTreeMap::new(),
            copy_bytes_per_second: 100 * 1024 * 1024,
            memory_bytes: 1024 * 1024 * 1024,
        }
    }
}

impl Section for TopicsSection {
    fn check(&self) -> Result<(), InvalidValue> {
        if self.copy_bytes_per_second < COPY_RATE_MIN {
            let value = self.copy_bytes_per_second.to_string();
            let reason = format!("expected at least {COPY_RATE_MIN}");
            return Err(InvalidValue::new("topics.copy_bytes_per_second", value, reason));
        }
        if self.memory_bytes < MEMORY_BYTES_MIN {
            let reason = format!("expected at least {MEMORY_BYTES_MIN}");
            return Err(InvalidValue::new("topics.memory_bytes", self.memory_bytes.to_string(), reason));
        }

        for (name, path) in &self.directories {
            let invalid =
                |reason| InvalidValue::new("topics.directories", format!("{name} = {}", path.display()), reason);
            if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
                return Err(invalid("expected a name of letters, digits, hyphens and underscores"));
            }
            if !path.is_absolute() {
                return Err(invalid("expected an absolute path"));
            }
        }
        Ok(())
    }
}

/// A directory of the configuration can't be used.
#[derive(Debug, thiserror::Error)]
#[error(
    "directory {} of topics.directories can't be used; hint: it must be writable, and this node's own",
    dir.display()
)]
pub struct DirectoryError {
    dir: PathBuf,
    source: io::Error,
}

/// The directories of a core. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Directories {
    stores: Arc<BTreeMap<Volume, Store>>,
    /// The disk of [`Volume::Memory`].
    pub(crate) memory: Arc<dyn Disk>,
    pub(crate) copier: Copier,
}

#[derive(Debug)]
struct Store {
    partitions: PartitionStore,
    disk: Arc<dyn Disk>,
    /// A directory on the volume that exists.
    root: PathBuf,
}

/// Keeps other nodes out of a core's directories. After it is dropped, this node writes no more segments.
#[derive(Debug)]
pub struct DirectoryGuard {
    directories: Directories,
    _locks: Vec<Box<dyn DiskLock>>,
}

impl DirectoryGuard {
    /// Returns the directories.
    #[must_use]
    pub fn directories(&self) -> Directories {
        self.directories.clone()
    }
}

impl Drop for DirectoryGuard {
    fn drop(&mut self) {
        self.directories.all().for_each(|store| store.close(|_| true));
    }
}

impl Directories {
    /// Creates and locks the directories of `section`, beside the one in `data_dir`.
    ///
    /// # Errors
    /// [`DirectoryError`] with the first one that can't be used.
    pub fn open(
        disk: &Arc<dyn Disk>,
        data_dir: &Path,
        section: &TopicsSection,
        cluster: &Cluster,
    ) -> Result<DirectoryGuard, DirectoryError> {
        let copier = Copier::new(Arc::new(cluster.clone()), section.copy_bytes_per_second);
        let store = |disk: &Arc<dyn Disk>, root: &Path, dir: PathBuf| {
            let partitions = PartitionStore::new(Arc::clone(disk), dir, copier.clone());
            Store { partitions, disk: Arc::clone(disk), root: root.to_owned() }
        };
        let memory: Arc<dyn Disk> = Arc::new(MemoryDisk::new(section.memory_bytes));
        let mut stores = BTreeMap::from([
            (Volume::Data, store(disk, data_dir, data_dir.join(TOPICS_DIR))),
            (Volume::Memory, store(&memory, Path::new("/"), Path::new("/").join(TOPICS_DIR))),
        ]);
        let mut locks = Vec::new();
        for (name, dir) in &section.directories {
            let lock = lock_directory(&**disk, &data_dir.join(USED_DIR), name, dir);
            locks.push(lock.map_err(|source| DirectoryError { dir: dir.clone(), source })?);
            stores.insert(Volume::Directory(name.clone()), store(disk, dir, dir.clone()));
        }
        Ok(DirectoryGuard { directories: Self { stores: Arc::new(stores), memory, copier }, _locks: locks })
    }

    /// Returns the directory on `volume`.
    pub(crate) fn find(&self, volume: &Volume) -> io::Result<&PartitionStore> {
        let unknown = || format!("this node has no {volume}; hint: add it to topics.directories");
        let store = self.stores.get(volume).ok_or_else(|| io::Error::new(io::ErrorKind::NotFound, unknown()))?;
        Ok(&store.partitions)
    }

    pub(crate) fn all(&self) -> impl Iterator<Item = &PartitionStore> {
        self.stores.values().map(|store| &store.partitions)
    }

    /// Returns the space of each volume that reports it. Blocks.
    pub(crate) fn spaces(&self) -> impl Iterator<Item = (Volume, Space)> {
        self.stores.iter().filter_map(|(volume, store)| Some((volume.clone(), store.disk.space(&store.root).ok()?)))
    }

    /// Returns the path of each volume's directory, and `memory` for that in memory.
    pub(crate) fn paths(&self) -> impl Iterator<Item = (Volume, String)> {
        let path = |volume: &Volume, root: &Path| match volume {
            Volume::Data => root.join(TOPICS_DIR).display().to_string(),
            Volume::Memory => "memory".to_owned(),
            Volume::Directory(_) => root.display().to_string(),
        };
        self.stores.iter().map(move |(volume, store)| (volume.clone(), path(volume, &store.root)))
    }

    /// Returns how many bytes the data directory lacks to copy `batch_bytes` from the log to segments. Blocks.
    pub(crate) fn lack_for_migration(&self, batch_bytes: u64) -> u64 {
        self.stores.get(&Volume::Data).map_or(0, |store| lack_for_migration(&*store.disk, &store.root, batch_bytes))
    }

    /// Writes the names to the key store, so that a topic is only created if its cores have its directory. Never
    /// returns.
    pub(crate) async fn announce(self, kv: Kv, node: NodeId) {
        let key = format!("{DIRECTORIES}{}", node.0);
        let names: String = self.stores.keys().filter_map(Volume::name).flat_map(|name| [name, "\n"]).collect();
        let write = async || -> Result<(), KvError> {
            if kv.get(&key).await?.map(|pair| pair.value).unwrap_or_default() != names {
                kv.put(&key, names.clone()).await?;
            }
            Ok(())
        };
        while let Err(error) = write().await {
            tracing::debug!(%error, "names of the directories can't be written, trying again");
            tiebeam_world::sleep(ANNOUNCE_PAUSE).await;
        }
        std::future::pending().await
    }
}

/// Locks the directory `name` at `dir`. Refuses one that was used before and has lost its lock file: an empty mount
/// point would hide the segments, and take new ones.
fn lock_directory(disk: &dyn Disk, used: &Path, name: &str, dir: &Path) -> io::Result<Box<dyn DiskLock>> {
    let lock_file = dir.join(LOCK_FILE);
    if disk.open(&used.join(name)).is_ok() && disk.open(&lock_file).is_err_and(|e| e.kind() == io::ErrorKind::NotFound)
    {
        let hint = format!("mount its volume, or create the file {} if the volume is new", lock_file.display());
        return Err(io::Error::other(format!("it isn't the directory that this node has used; hint: {hint}")));
    }
    disk.create_dir(dir)?;
    let lock = disk.lock(&lock_file)?;
    disk.sync_dir(dir)?;
    disk.create_dir(used)?;
    disk.create(&used.join(name))?;
    disk.sync_dir(used).map(|()| lock)
}

fn lack_for_migration(disk: &dyn Disk, data_dir: &Path, batch_bytes: u64) -> u64 {
    let spare = disk.space(data_dir).map_or(u64::MAX, Space::spare_bytes);
    if batch_bytes <= spare {
        return 0;
    }
    // The batches are smaller than they were if the log is compacted.
    let log = data_dir.join("wal");
    let size = |name: &String| disk.open(&log.join(name)).and_then(|file| file.len()).unwrap_or(0);
    let log_bytes = disk.list(&log).map_or(u64::MAX, |names| names.iter().map(size).sum());
    batch_bytes.min(log_bytes).saturating_sub(spare)
}

#[cfg(test)]
mod tests {
    use tiebeam_storage::disk::RealDisk;

    use super::*;

    #[test]
    fn directory_whose_volume_is_gone_is_refused_until_it_is_declared_new() {
        let root = tempfile::tempdir().unwrap();
        let used = root.path().join("used");
        let cold = root.path().join("cold");
        let open = || lock_directory(&RealDisk, &used, "cold", &cold).map(drop);
        open().and_then(|()| open()).unwrap();
        std::fs::remove_file(cold.join(LOCK_FILE)).unwrap();
        assert!(open().unwrap_err().to_string().contains("mount its volume"));
        std::fs::write(cold.join(LOCK_FILE), "").unwrap();
        open().unwrap();
    }

    #[test]
    fn migration_needs_room_beyond_the_reserve_for_the_batches_in_the_log() {
        let disk = MemoryDisk::new(1_000);
        disk.create("/node/wal/1".as_ref()).unwrap().write_at(&[0; 600], 0).unwrap();
        let lacks = [150, 500, 9_000].map(|bytes| lack_for_migration(&disk, "/node".as_ref(), bytes));
        assert_eq!(lacks, [0, 350, 450]);
    }
}
