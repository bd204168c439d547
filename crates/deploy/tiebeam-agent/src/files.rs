//! Downloads the files of programs, and keeps them while they are assigned, so that instances restart without cores.
//!
//! ```text
//! files/HASH/manifest       the hashes of the parts, in JSON
//! files/HASH/INDEX          a part
//! files/HASH/unpacked/      a directory for each version, so that none gets what another has written
//! ```
//!
//! Each run of the node checks the parts and unpacks them again. So the unpacked files need no sync and no checksum.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use tiebeam_cluster::Cluster;
use tiebeam_cluster::ConfinedEdges as _;
use tiebeam_files::{FileStore, FilesError, Manifest, PARTS_IN_FLIGHT_MAX, StoredArchive, read_through_core};
use tiebeam_world::{blocking_io, lock, now, sleep};

use crate::disk::{create_readable_dir, remove_dir, write_private};
use crate::error::PrepareError;
use crate::host::Host;
use crate::instance::Instance;

const FILES_DIR: &str = "files";
const MANIFEST_FILE: &str = "manifest";
const UNPACKED_DIR: &str = "unpacked";

/// For how long a request to the cores is repeated before the start of the instance fails.
const RETRY_TIME_MAX: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// How many sweeps an archive without an assignment survives. Instances return after a restart or a roll-back.
const UNASSIGNED_SWEEPS_MAX: u32 = 10;

/// The directories into which an archive is unpacked, each with a value that its users share. The lock is held while
/// the files of the archive change.
type Unpacked = Arc<tokio::sync::Mutex<BTreeMap<PathBuf, Arc<()>>>>;

/// The archives that this run of the node has used, by hash.
#[derive(Default)]
pub(crate) struct FileCache {
    archives: Mutex<BTreeMap<String, Unpacked>>,
    unassigned_sweeps: Mutex<BTreeMap<String, u32>>,
}

/// The files of an instance. They stay while this value exists.
pub(crate) struct Files {
    dir: PathBuf,
    _archive: Unpacked,
    _in_use: Arc<()>,
}

impl FileCache {
    fn entry(&self, sha256: &str) -> Unpacked {
        Arc::clone(lock(&self.archives).entry(sha256.to_owned()).or_default())
    }

    /// Removes the archives in `root` that aren't in use, and haven't been `assigned` for a while.
    fn sweep(&self, root: &Path, assigned: &BTreeSet<String>) -> io::Result<()> {
        let earlier = std::mem::take(&mut *lock(&self.unassigned_sweeps));
        for dir in fs::read_dir(root)? {
            let sha256 = dir?.file_name().to_string_lossy().into_owned();
            if assigned.contains(&sha256) || !Manifest::is_hash(&sha256) {
                continue;
            }

            let sweeps = earlier.get(&sha256).map_or(1, |sweeps| sweeps + 1);
            lock(&self.unassigned_sweeps).insert(sha256.clone(), sweeps);
            if sweeps <= UNASSIGNED_SWEEPS_MAX {
                continue;
            }

            let entry = self.entry(&sha256);
            let Ok(mut unpacked) = entry.try_lock() else { continue };
            // The map has one reference, and this loop the other.
            if Arc::strong_count(&entry) == 2 {
                tracing::debug!(%sha256, "removing files that no assignment has needed for a while");
                unpacked.clear();
                remove_dir(&root.join(sha256))?;
            }
        }

        lock(&self.archives).retain(|sha256, entry| assigned.contains(sha256) || Arc::strong_count(entry) > 1);
        Ok(())
    }
}

impl Files {
    /// Returns the absolute path of their directory.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }
}

/// Makes the files of an instance available, if its spec has any.
pub(crate) async fn fetch(instance: &Instance) -> Result<Option<Files>, PrepareError> {
    let Some(files) = &instance.spec.files else { return Ok(None) };
    let files = Box::pin(provide(instance, &files.sha256)).await;
    files.map(Some).map_err(|error| PrepareError::Files { error })
}

/// Removes the archives that the node no longer needs. Never returns.
pub(crate) async fn remove_unused(host: Arc<Host>) {
    loop {
        sleep(SWEEP_INTERVAL).await;
        let Some(file) = host.assignments.borrow().clone() else { continue };
        let assigned = file.assigned.into_iter().filter_map(|assigned| Some(assigned.spec.files?.sha256)).collect();
        let host = Arc::clone(&host);
        if let Err(error) = blocking_io(move || host.files.sweep(&host.services_dir().join(FILES_DIR), &assigned)).await
            && error.kind() != io::ErrorKind::NotFound
        {
            tracing::warn!(%error, "unused files of deployments can't be removed; trying again");
        }
    }
}

/// Downloads and unpacks an archive for the instance's version, unless that is unpacked already. Unpacking removes the
/// archive's copies that no instance uses.
async fn provide(instance: &Instance, sha256: &str) -> io::Result<Files> {
    if !Manifest::is_hash(sha256) {
        return Err(io::Error::other("files.sha256 is no hash"));
    }

    let root = std::path::absolute(instance.host.services_dir())?.join(FILES_DIR).join(sha256);
    let (revision, version) = instance.running().version_id();
    let dir = root.join(UNPACKED_DIR).join(format!("{revision}-{version}"));
    let archive = instance.host.files.entry(sha256);

    instance.set_preparing(Some("preparing its files".to_owned()));
    let mut unpacked = Arc::clone(&archive).lock_owned().await;
    if let Some(in_use) = unpacked.get(&dir) {
        return Ok(Files { dir, _archive: archive, _in_use: Arc::clone(in_use) });
    }

    let count = download(instance, &root, sha256).await?;
    instance.set_preparing(Some("unpacking its files".to_owned()));
    // The thread keeps the lock, because it goes on if this future is dropped.
    let unpack = move || {
        unpacked.retain(|_, in_use| Arc::strong_count(in_use) > 1);
        for other in fs::read_dir(root.join(UNPACKED_DIR))? {
            let other = other?.path();
            if !unpacked.contains_key(&other) {
                remove_dir(&other)?;
            }
        }

        let mut parts = Parts { root, indexes: 0..count, current: None };
        tiebeam_files::unpack(&mut parts, &dir).inspect_err(|_| drop(remove_dir(&dir)))?;
        let in_use = Arc::clone(unpacked.entry(dir.clone()).or_default());
        Ok(Files { dir, _archive: archive, _in_use: in_use })
    };
    blocking_io(unpack).await
}

/// Downloads the parts that are missing or damaged, and returns the number of all parts.
async fn download(instance: &Instance, root: &Path, sha256: &str) -> io::Result<usize> {
    let dir = root.to_owned();
    let hash = sha256.to_owned();
    let cached = blocking_io(move || {
        create_readable_dir(&dir.join(UNPACKED_DIR))?;
        Ok(intact_parts(&dir, &hash))
    });
    let cached = cached.await?;
    if !cached.is_empty() && !cached.contains(&false) {
        return Ok(cached.len());
    }

    tracing::debug!(%instance, sha256, "downloading files, since parts are missing or damaged");
    let store = FileStore::new(&instance.host.context.kv, &instance.host.clients.topics);
    let archive: StoredArchive = retry(|| store.get(sha256)).await?;
    if archive.manifest().sha256() != sha256 {
        return Err(io::Error::other("the stored archive has another hash"));
    }
    save(root.join(MANIFEST_FILE), serde_json::to_vec(archive.manifest())?.into()).await?;

    let count = archive.manifest().parts().len();
    let missing: Vec<usize> = (0..count).filter(|index| cached.get(*index) != Some(&true)).collect();
    let intact = count - missing.len();
    let cluster = &instance.host.context.cluster;
    let downloads = stream::iter(missing).map(|index| download_part(cluster, &store, &archive, root, index));
    let mut downloads = downloads.buffer_unordered(PARTS_IN_FLIGHT_MAX);
    for saved in intact..count {
        instance.set_preparing(Some(format!("downloading its files: {}%", saved * 10 / count * 10)));
        downloads.next().await.transpose()?;
    }
    Ok(count)
}

async fn download_part(
    cluster: &Cluster,
    store: &FileStore,
    archive: &StoredArchive,
    root: &Path,
    index: usize,
) -> io::Result<()> {
    let part = if cluster.is_confined(cluster.node()) {
        retry(|| read_through_core(cluster, archive.manifest(), index)).await?
    } else {
        retry(|| store.read(archive, index)).await?
    };
    save(root.join(index.to_string()), part).await
}

/// Returns for each part whether it is on the disk with the right hash; nothing if the manifest isn't.
fn intact_parts(root: &Path, sha256: &str) -> Vec<bool> {
    let manifest = serde_json::from_slice::<Manifest>(&fs::read(root.join(MANIFEST_FILE)).unwrap_or_default());
    let Some(manifest) = manifest.ok().filter(|manifest| manifest.sha256() == sha256) else { return Vec::new() };
    let is_intact =
        |index: usize| fs::read(root.join(index.to_string())).is_ok_and(|part| manifest.has_part(index, &part));
    (0..manifest.parts().len()).map(is_intact).collect()
}

async fn save(path: PathBuf, bytes: Bytes) -> io::Result<()> {
    blocking_io(move || write_private(&path, &bytes, None)).await
}

async fn retry<T, F: Future<Output = Result<T, FilesError>>>(request: impl Fn() -> F) -> io::Result<T> {
    // The time counts from the first failure, since a part may wait long for its turn on a slow link.
    let mut first_failure = None;
    loop {
        let result = request().await;
        let failing_since = *first_failure.get_or_insert_with(now);
        match result {
            Err(error @ FilesError::Unavailable(_)) if now().since(failing_since) < RETRY_TIME_MAX => {
                tracing::debug!(%error, "files can't be downloaded, retrying");
                sleep(RETRY_PAUSE).await;
            }
            result => return result.map_err(io::Error::other),
        }
    }
}

/// Reads the parts of an archive one after the other.
struct Parts {
    root: PathBuf,
    indexes: std::ops::Range<usize>,
    current: Option<File>,
}

impl Read for Parts {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        loop {
            let count = self.current.as_mut().map_or(Ok(0), |part| part.read(buffer))?;
            if count > 0 || buffer.is_empty() {
                return Ok(count);
            }
            let Some(index) = self.indexes.next() else { return Ok(0) };
            self.current = Some(File::open(self.root.join(index.to_string()))?);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn damaged_part_or_manifest_does_not_count_as_cached() {
        let dir = tempfile::tempdir().unwrap();
        let manifest = Manifest::of(&mut b"abc".as_slice()).unwrap();
        fs::write(dir.path().join("manifest"), serde_json::to_vec(&manifest).unwrap()).unwrap();
        for (part, is_intact) in [("abd", false), ("abc", true)] {
            fs::write(dir.path().join("0"), part).unwrap();
            assert_eq!(intact_parts(dir.path(), &manifest.sha256()), [is_intact]);
        }
        assert!(intact_parts(dir.path(), &"a".repeat(64)).is_empty());
    }

    #[test]
    fn sweep_keeps_archives_that_are_assigned_or_in_use() {
        let dir = tempfile::tempdir().unwrap();
        let hashes = ["a", "b", "c"].map(|digit| digit.repeat(64));
        for hash in &hashes {
            fs::create_dir(dir.path().join(hash)).unwrap();
        }
        let cache = FileCache::default();
        let _in_use = cache.entry(&hashes[1]);
        for _ in 0..=UNASSIGNED_SWEEPS_MAX {
            assert!(dir.path().join(&hashes[2]).exists());
            cache.sweep(dir.path(), &BTreeSet::from([hashes[0].clone()])).unwrap();
        }
        assert_eq!(hashes.map(|hash| dir.path().join(hash).exists()), [true, true, false]);
    }
}
