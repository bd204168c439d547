use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};

use tiebeam_world::lock;
use tiebeam_world::shards::may_block;

use super::{Disk, DiskFile, DiskLock, Space};

/// A view of another disk that knows [which calls haven't returned](Disk::pending_call), and that can be
/// [probed](Disk::probe). A call that takes long doesn't hold up the other Raft groups of its thread.
#[derive(Debug)]
pub struct WatchedDisk {
    disk: Arc<dyn Disk>,
    calls: Arc<Calls>,
    /// Each directory in use has one. Their content has no meaning, so probes write to them.
    lock_files: Mutex<Vec<PathBuf>>,
}

/// A call of a disk that hasn't returned. It equals no other call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingCall {
    number: u64,
    /// What it does, such as `sync`.
    pub operation: &'static str,
    /// The file or directory on which it works.
    pub path: Arc<Path>,
}

impl WatchedDisk {
    /// Watches the calls that go to `disk` through the result.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk, calls: Arc::default(), lock_files: Mutex::default() }
    }

    fn wrap(&self, file: Arc<dyn DiskFile>, path: &Path) -> Arc<dyn DiskFile> {
        Arc::new(WatchedFile { file, path: path.into(), calls: Arc::clone(&self.calls) })
    }
}

impl Disk for WatchedDisk {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        self.calls.run("creation", path.into(), || self.disk.create_dir(path))
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.calls.run("creation", path.into(), || self.disk.create(path))?;
        Ok(self.wrap(file, path))
    }

    fn open(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let file = self.calls.run("opening", path.into(), || self.disk.open(path))?;
        Ok(self.wrap(file, path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.calls.run("renaming", from.into(), || self.disk.rename(from, to))
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.calls.run("creation", to.into(), || self.disk.link(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.calls.run("removal", path.into(), || self.disk.remove(path))
    }

    fn remove_dir(&self, path: &Path) -> io::Result<()> {
        self.calls.run("removal", path.into(), || self.disk.remove_dir(path))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.calls.run("listing", path.into(), || self.disk.list(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.calls.run("sync", path.into(), || self.disk.sync_dir(path))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.calls.run("measuring", path.into(), || self.disk.space(path))
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn DiskLock>> {
        let held = self.disk.lock(path)?;
        lock(&self.lock_files).push(path.to_owned());
        Ok(held)
    }

    fn pending_call(&self) -> Option<PendingCall> {
        self.calls.oldest()
    }

    fn find_lost_file(&self) -> Option<PathBuf> {
        self.disk.find_lost_file()
    }

    fn probe(&self) {
        let paths = lock(&self.lock_files).clone();
        for path in paths {
            let written = self.open(&path).and_then(|file| {
                file.write_at(b"\n", 0)?;
                file.sync_data()
            });
            if let Err(error) = written {
                tracing::debug!(path = %path.display(), %error, "disk has answered a probe with an error");
            }
        }
    }
}

/// Calls take turns among this many tables, so that the threads of several logs rarely meet at a lock.
const CALL_TABLES: usize = 8;

#[derive(Debug, Default)]
struct Calls {
    begun: AtomicU64,
    /// By number, so the oldest of each table comes first.
    pending: [Mutex<BTreeMap<u64, PendingCall>>; CALL_TABLES],
}

impl Calls {
    fn run<T>(&self, operation: &'static str, path: Arc<Path>, call: impl FnOnce() -> T) -> T {
        let number = self.begin(operation, path);
        let result = may_block(call);
        self.table_of(number).remove(&number);
        result
    }

    fn begin(&self, operation: &'static str, path: Arc<Path>) -> u64 {
        let number = self.begun.fetch_add(1, Ordering::Relaxed);
        self.table_of(number).insert(number, PendingCall { number, operation, path });
        number
    }

    fn table_of(&self, number: u64) -> MutexGuard<'_, BTreeMap<u64, PendingCall>> {
        lock(&self.pending[number as usize % CALL_TABLES])
    }

    fn oldest(&self) -> Option<PendingCall> {
        let firsts = self.pending.iter().filter_map(|table| lock(table).values().next().cloned());
        firsts.min_by_key(|call| call.number)
    }
}

#[derive(Debug)]
struct WatchedFile {
    file: Arc<dyn DiskFile>,
    path: Arc<Path>,
    calls: Arc<Calls>,
}

impl DiskFile for WatchedFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.calls.run("write", Arc::clone(&self.path), || self.file.write_at(bytes, offset))
    }

    fn write_parts_at(&self, parts: &[&[u8]], offset: u64) -> io::Result<()> {
        self.calls.run("write", Arc::clone(&self.path), || self.file.write_parts_at(parts, offset))
    }

    // Reads are too frequent to share a lock. The next probe finds a volume on which they hang.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        may_block(|| self.file.read_at(buffer, offset))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.calls.run("sync", Arc::clone(&self.path), || self.file.sync_data())
    }

    fn len(&self) -> io::Result<u64> {
        may_block(|| self.file.len())
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        self.calls.run("truncation", Arc::clone(&self.path), || self.file.truncate(len))
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        self.calls.run("allocation", Arc::clone(&self.path), || self.file.reserve(len))
    }
}
